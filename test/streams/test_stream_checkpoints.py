# SPDX-License-Identifier: Apache-2.0
"""With --checkpoints, killing a job at any time does not change its output."""

import contextlib
import json
import random
import shutil
import signal
import statistics
import subprocess
import time

import pytest

from cluster import BINARY
from stream_engine import ENGINE, NEEDS_ENGINE, TESTDATA

pytestmark = NEEDS_ENGINE

# All kinds of operators: a filter, panes, whole windows, sessions and joins; and a file as source.
JOB = """
CREATE TABLE bid (auction BIGINT, bidder BIGINT, price BIGINT, channel VARCHAR, url VARCHAR,
                  date_time TIMESTAMP, extra VARCHAR)
  WITH (connector = 'nexmark', kind = 'bid', events = {events}, events_per_second = 1000,
        watermark = 'date_time - INTERVAL 2 SECOND', keep = '3 seconds');
CREATE TABLE visits (page BIGINT, seen TIMESTAMP)
  WITH (connector = 'file', path = 'visits.csv', format = 'csv', watermark = 'seen');
CREATE TABLE cheap (auction BIGINT, price BIGINT) WITH (connector = 'file', path = 'cheap');
CREATE TABLE hot (auction BIGINT, n BIGINT, w TIMESTAMP) WITH (connector = 'file', path = 'hot');
CREATE TABLE top (price BIGINT, w TIMESTAMP) WITH (connector = 'file', path = 'top');
CREATE TABLE busy (bidder BIGINT, n BIGINT, w TIMESTAMP) WITH (connector = 'file', path = 'busy');
CREATE TABLE pairs (a BIGINT, b BIGINT) WITH (connector = 'file', path = 'pairs');
CREATE TABLE pages (page BIGINT, n BIGINT, w TIMESTAMP)
  WITH (connector = 'file', path = 'pages', format = 'csv');
CREATE TABLE total (n BIGINT, price HUGEINT) WITH (connector = 'file', path = 'total');
CREATE TABLE urls (bidder BIGINT, auction BIGINT, n BIGINT, url VARCHAR)
  WITH (connector = 'file', path = 'urls');

INSERT INTO cheap SELECT auction, price FROM bid WHERE price < 200;
INSERT INTO hot SELECT auction, count(*), window_end
  FROM hop(bid, date_time, INTERVAL 2 SECOND, INTERVAL 6 SECOND) GROUP BY auction, window_end;
INSERT INTO top SELECT price, window_end FROM tumble(bid, date_time, INTERVAL 5 SECOND)
  QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY price DESC) <= 3;
INSERT INTO busy SELECT bidder, count(*), window_end
  FROM session(bid, date_time, INTERVAL 1 SECOND, bidder) GROUP BY bidder, window_end;
INSERT INTO pairs SELECT a.price, b.price FROM bid a JOIN bid b
  ON a.price = b.price AND b.date_time > a.date_time
  AND b.date_time < a.date_time + INTERVAL 1 SECOND;
INSERT INTO pages SELECT page, count(*), window_end
  FROM tumble(visits, seen, INTERVAL 10 SECOND) GROUP BY page, window_end;
INSERT INTO total SELECT count(*), sum(price) FROM bid;
INSERT INTO urls SELECT bidder, auction, count(*), max(url) FROM bid GROUP BY ALL;
"""
OUTPUTS = ("cheap", "hot", "top", "busy", "pairs", "pages", "total", "urls")


def prepare(directory, events):
    directory.mkdir(parents=True)
    (directory / "job.sql").write_text(JOB.format(events=events))
    with open(directory / "visits.csv", "w", encoding="ascii") as file:
        file.write("seen,page\n")
        for i in range(events // 2):
            second = i * 1000 // 500000 + i // 500
            file.write(
                f"2026-01-01 {second // 3600:02}:{second // 60 % 60:02}:{second % 60:02},"
                f"{i * 7919 % 13}\n"
            )


def start(directory, *options):
    return subprocess.Popen(
        [BINARY, "stream", "run", *options, "job.sql"],
        cwd=directory,
        stderr=subprocess.PIPE,
        text=True,
    )


def wait_for_checkpoint(state, job):
    """Blocks until a new checkpoint appears."""
    before = set(state.glob("checkpoint-*"))
    deadline = time.monotonic() + 60
    while job.poll() is None and set(state.glob("checkpoint-*")) <= before:
        assert time.monotonic() < deadline, "no checkpoint"
        time.sleep(0.002)


def outputs(directory):
    return {name: sorted((directory / name).read_text().splitlines()) for name in OUTPUTS}


def kill_again_and_again(place, events, threads, kills_max):
    """Returns the number of kills. The job resumes with a different number of threads each time."""
    prepare(place / "whole", events)
    undisturbed = start(place / "whole")
    assert undisturbed.wait(300) == 0, undisturbed.stderr.read()
    expected = outputs(place / "whole")
    assert all(len(rows) > 0 for rows in expected.values())

    killed = place / "killed"
    prepare(killed, events)
    chance = random.Random(26)
    kills = 0
    while kills < kills_max:
        job = start(
            killed,
            "--checkpoints",
            "state",
            "--interval",
            "20",
            "--parallel",
            str(1 + kills % threads),
        )
        if kills % 4 != 0:  # otherwise, kill it even before it makes progress
            wait_for_checkpoint(killed / "state", job)
        try:
            code = job.wait(chance.uniform(0, 0.1))
            assert code == 0, job.stderr.read()
            break
        except subprocess.TimeoutExpired:
            job.send_signal(signal.SIGKILL)
            job.wait()
            kills += 1
    last = start(killed, "--checkpoints", "state")
    assert last.wait(120) == 0, last.stderr.read()
    found = outputs(killed)
    for name in OUTPUTS:
        assert found[name] == expected[name], name
    # The job has finished, so a restart changes nothing.
    again = start(killed, "--checkpoints", "state")
    assert again.wait(120) == 0 and outputs(killed) == expected
    return kills


@pytest.mark.parametrize(
    "threads, events, kills",
    [
        (3, 20_000, 4),
        pytest.param(1, 60_000, 20, marks=pytest.mark.soak),
        pytest.param(3, 60_000, 20, marks=pytest.mark.soak),
    ],
)
def test_a_job_that_is_killed_again_and_again_writes_each_row_once(
    tmp_path, threads, events, kills
):
    while kill_again_and_again(tmp_path / str(events), events, threads, kills) < kills // 2:
        events *= 2  # the job finished too early on a fast machine


def test_checkpoints_are_refused_if_a_job_could_not_resume_correctly(tmp_path):
    prepare(tmp_path / "job", 1000)
    job = tmp_path / "job"
    (job / "job.sql").write_text(
        "CREATE TABLE t (a BIGINT) WITH (connector = 'stdin'); SELECT * FROM t;"
    )
    command = [BINARY, "stream", "run", "--checkpoints", "state", "job.sql"]
    pipe = subprocess.run(command, cwd=job, input='{"a": 1}\n', capture_output=True, text=True)
    assert pipe.returncode == 1 and "cannot be read again" in pipe.stderr
    (job / "rows").write_text('{"a": 1}\n{"a": 2}\n')
    with open(job / "rows", encoding="ascii") as rows:
        done = subprocess.run(command, cwd=job, stdin=rows, capture_output=True, text=True)
    assert done.returncode == 0 and done.stdout == '{"a":1}\n{"a":2}\n', done.stderr


def test_a_script_may_change_if_its_state_stays_compatible(tmp_path):
    (tmp_path / "rows").write_text("".join(f'{{"a": {i}}}\n' for i in range(10)))
    tables = (
        "CREATE TABLE t (a BIGINT) WITH (connector = 'file', path = 'rows');"
        "CREATE TABLE sum (a HUGEINT) WITH (connector = 'file', path = 'sum');"
        "CREATE TABLE big (a BIGINT) WITH (connector = 'file', path = 'big');"
    )

    def go_on(queries):
        (tmp_path / "job.sql").write_text(tables + queries)
        return subprocess.run(
            [BINARY, "stream", "run", "--checkpoints", "state", "job.sql"],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

    total = "INSERT INTO sum SELECT sum(a) FROM t;"
    assert go_on(total + "INSERT INTO big SELECT a FROM t WHERE a > 7;").returncode == 0
    assert (tmp_path / "big").read_text() == '{"a":8}\n{"a":9}\n'
    # A filter is stateless, so it may change. Finished output stays unchanged.
    changed = go_on(total + "INSERT INTO big SELECT a FROM t WHERE a > 4;")
    assert changed.returncode == 0, changed.stderr
    assert (tmp_path / "big").read_text() == '{"a":8}\n{"a":9}\n'
    refused = go_on("INSERT INTO sum SELECT max(a) FROM t;")
    assert refused.returncode == 1 and "the step sum has changed" in refused.stderr


def test_a_checkpoint_writes_only_the_changed_state(tmp_path):
    """300,000 keys are in the state, and then a few rows change some of them."""
    (tmp_path / "job.sql").write_text("""
CREATE TABLE keys (id BIGINT, seen TIMESTAMP)
  WITH (connector = 'generator', rows = 300000, watermark = 'seen',
        values = 'n, TIMESTAMP ''2026-01-01''');
CREATE TABLE changes (id BIGINT, seen TIMESTAMP)
  WITH (connector = 'generator', rows_per_second = 2000, watermark = 'seen',
        values = 'n * 7919 % 300000, TIMESTAMP ''2026-01-02''');
CREATE TABLE counts (id BIGINT, n BIGINT) WITH (connector = 'file', path = 'counts');
INSERT INTO counts SELECT id, count(*) FROM (FROM keys UNION ALL FROM changes) GROUP BY id;
""")
    sizes = {}
    deadline = time.monotonic() + 120
    with subprocess.Popen(
        [BINARY, "stream", "run", "--checkpoints", "state", "--interval", "200", "job.sql"],
        cwd=tmp_path,
    ) as job:
        while (
            max(sizes.values(), default=0) < 5_000_000
            or statistics.median(sizes.values()) > 1_000_000
        ):
            assert job.poll() is None and time.monotonic() < deadline, sizes
            for file in (tmp_path / "state").glob("checkpoint-*"):
                with contextlib.suppress(FileNotFoundError):
                    sizes[file.name] = file.stat().st_size
            time.sleep(0.01)
        job.kill()


def test_a_job_resumes_from_a_checkpoint_of_the_first_release(tmp_path):
    def results_of(folder, *options):
        script = (folder / "job.sql").read_text().replace("second = 40", "second = 100000")
        (folder / "job.sql").write_text(script)
        subprocess.run([ENGINE, "run", *options, "job.sql"], cwd=folder, check=True, timeout=120)
        changes = map(json.loads, (folder / "totals.json").read_text().splitlines())
        return (
            sorted((folder / "results.csv").read_text().splitlines()),
            {row["k"]: row for row in changes},
        )

    saved = TESTDATA / "release-0.1.0"
    resumed, fresh = (shutil.copytree(saved, tmp_path / name) for name in ("resumed", "fresh"))
    assert results_of(resumed, "--checkpoints", "state") == results_of(fresh)
    assert (resumed / "totals.json").read_text().startswith((saved / "totals.json").read_text())
