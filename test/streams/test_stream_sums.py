# SPDX-License-Identifier: Apache-2.0
"""Sums and counts over large groups of a changing table, which are not recomputed at a change."""

import contextlib
import json
import random
import sqlite3
import subprocess
import threading

import pytest

from stream_engine import ENGINE, NEEDS_ENGINE, current_rows
from usage import cpu_seconds

pytestmark = NEEDS_ENGINE

COLUMNS = "id BIGINT PRIMARY KEY, k VARCHAR, n BIGINT, m DECIMAL(9, 2)"


@contextlib.contextmanager
def changing_table(directory, query):
    """Yields the process, and a function that sends changes and waits for an expected result."""
    (directory / "job.sql").write_text(
        f"CREATE TABLE t ({COLUMNS}) WITH (connector = 'stdin', changes = 'upsert'); {query}"
    )
    lines = []
    with subprocess.Popen(
        [ENGINE, "run", "job.sql"],
        cwd=directory,
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as job:

        def send(changes, expected):
            job.stdin.write("".join(json.dumps(one) + "\n" for one in changes))
            job.stdin.flush()
            while (found := current_rows(lines)) != dict.fromkeys(expected, 1):
                lines.append(job.stdout.readline())
                assert lines[-1], f"the result is {found}, not {expected}"

        timeout = threading.Timer(120, job.kill)
        timeout.start()
        try:
            yield job, send
        finally:
            timeout.cancel()
            job.kill()


@pytest.mark.parametrize("key, group_by", [("k", "GROUP BY k"), ("0", "")])
def test_incremental_sums_match_sqlite_after_each_change(tmp_path, key, group_by):
    query = (
        f"SELECT {key}, count(*), count(m), sum(n), sum(m), sum(n) FILTER (WHERE id < 2) "
        f"FROM t {group_by}"
    )
    chance, batch = random.Random(1), sqlite3.connect(":memory:")
    batch.execute(f"CREATE TABLE t ({COLUMNS})")
    steps = [
        (range(9000), 0),
        *[([number % 3], 0.3) for number in range(40)],
        *[(chance.sample(range(9000), 900), 0.2) for _ in range(8)],
        (range(9000), 1),
        ([1], 0),
    ]
    with changing_table(tmp_path, query) as (_, send):
        for ids, deleted_share in steps:
            changes = [
                {
                    "id": i,
                    "k": chance.choice(["a", None]),
                    "n": chance.randint(-2, 2),
                    "m": chance.choice([None, 0, 0.25, -0.25]) if i < 3 else None,
                    "_deleted": chance.random() < deleted_share,
                }
                for i in ids
            ]
            batch.executemany("REPLACE INTO t VALUES (:id, :k, :n, :m)", changes)
            batch.executemany("DELETE FROM t WHERE id = :id AND :_deleted", changes)
            send(changes, batch.execute(query).fetchall())


def test_updating_one_row_does_not_recompute_the_sum_of_its_whole_group(tmp_path):
    """The hash makes each row expensive. Recomputing would cost more than loading the table."""
    count = 20_000
    query = "SELECT sum(n), count(sha256(repeat(k, 1000))) FROM t"
    with changing_table(tmp_path, query) as (job, send):
        send([{"id": i, "k": str(i), "n": 1} for i in range(count)], [(count, count)])
        loading = cpu_seconds(job)
        for i in range(15):
            send([{"id": i, "k": "a", "n": 2}], [(count + i + 1, count)])
        assert cpu_seconds(job) - loading < loading


def test_removed_rows_stay_removed_after_a_restart(tmp_path):
    (tmp_path / "job.sql").write_text("""
      CREATE TABLE e (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 40000,
                                      rows_per_second = 15000);
      CREATE MATERIALIZED VIEW total WITH (connector = 'file', path = 'total') AS
        SELECT sum(n), count(*) FROM (SELECT max(n) AS n FROM e GROUP BY n % 8000);""")
    command = [ENGINE, "run", "--checkpoints", "state", "--interval", "20", "job.sql"]
    for _ in range(4):
        with contextlib.suppress(subprocess.TimeoutExpired):
            subprocess.run(command, cwd=tmp_path, check=True, timeout=0.9)
    subprocess.run(command, cwd=tmp_path, check=True, timeout=120)
    lines = (tmp_path / "total").read_text().splitlines()
    assert current_rows(lines) == {(sum(range(32000, 40000)), 8000): 1}
