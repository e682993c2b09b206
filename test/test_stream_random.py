# SPDX-License-Identifier: Apache-2.0
"""Each random query that the stream engine accepts gives the rows of a batch run in SQLite.

One job runs many queries, because to start the engine costs more than a query. To repeat a job, or
to run many: python test/test_stream_random.py FIRST_SEED JOBS
"""
import collections
import json
import pathlib
import random
import re
import subprocess
import sys
import tempfile
import time

import pytest

from cluster import BINARY
from random_queries import Events, RandomQuery

ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")
pytestmark = pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")

QUERIES_PER_JOB = 20
REFUSALS = re.compile(r"job\.sql:(\d+):\d+: (a (window|session) goes by the event time|"
                      "this window needs a stream|this query cannot follow a changing table)")
# Rows per second, threads, kills. At a low rate time advances between single rows, at a high one
# they are a backlog, and without a rate the tables are complete. The last two cost a third as much.
KINDS = [(60, 1, 0), (60, 1, 3), (60, 2, 0), (40, 2, 2), (200, 1, 0), (1_000_000, 1, 0), (0, 1, 0)]
MODES = KINDS + [KINDS[4]] + KINDS[5:] * 2 + [KINDS[5]] * 4


def current_rows(lines):
    """Applies a change log. Fails if it takes back a row that is not there."""
    rows = collections.Counter()
    for line in lines:
        row = json.loads(line)
        count = -1 if row.pop("_deleted", False) else 1
        rows[tuple(row.values())] += count
        assert rows[tuple(row.values())] >= 0, line
    return +rows


def newest_checkpoint(directory):
    return sorted(path.name for path in directory.glob("state/*"))


def run(directory, threads, kills):
    """Each kill comes soon after a checkpoint of the process that it ends."""
    command = [ENGINE, "run", "--parallel", str(threads), "job.sql"]
    command += ["--checkpoints", "state", "--interval", "50"] if kills else []
    for _ in range(kills):
        before = newest_checkpoint(directory)
        with subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL) as job:
            while job.poll() is None and newest_checkpoint(directory) == before:
                time.sleep(0.01)
            time.sleep(random.random() * 0.15)
            job.kill()
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=300,
                          check=False)


def check_job(directory, seed):
    """Fails if a query crashes or gives wrong rows. Returns those that were not refused."""
    rate, threads, kills = MODES[seed % len(MODES)]
    events = Events(seed, rate, has_late=threads == 1)  # threads see time a little later
    queries = [RandomQuery(events, f"result_{number}") for number in range(QUERIES_PER_JOB)]
    events.batch.close()
    directory.mkdir()
    (directory / "changes.json").write_text(events.changes)
    while True:
        script = events.tables + "".join(query.script for query in queries)
        (directory / "job.sql").write_text(script)
        done = run(directory, threads, kills)
        if not (refusal := REFUSALS.match(done.stderr)):
            break
        before = "\n".join(script.splitlines()[:int(refusal[1])])
        del queries[before.count("CREATE TABLE result_") - 1]
    assert done.returncode == 0, f"seed {seed}: {done.stderr}"
    for query in queries:
        found = current_rows((directory / query.name).read_text().splitlines())
        expected = collections.Counter(query.rows)
        assert found == expected, (f"seed {seed}: {query.script}\nmissing {expected - found}\n"
                                   f"too many {found - expected}")
    return queries


def test_random_queries_are_right_or_refused(tmp_path, rounds):
    first = random.randrange(1 << 28) * len(MODES)
    jobs = rounds(200, quick=len(KINDS))
    seeds = range(first, first + jobs)
    accepted = sum(len(check_job(tmp_path / str(seed), seed)) for seed in seeds)
    assert accepted > 0.8 * jobs * QUERIES_PER_JOB


def main(first, jobs):
    right = with_rows = 0
    for seed in range(first, first + jobs):
        with tempfile.TemporaryDirectory() as directory:
            queries = check_job(pathlib.Path(directory) / "job", seed)
        right += len(queries)
        with_rows += sum(bool(query.rows) for query in queries)
    print(f"{right} queries were right, {with_rows} of them with rows; "
          f"{jobs * QUERIES_PER_JOB - right} were refused")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
