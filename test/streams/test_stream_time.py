# SPDX-License-Identifier: Apache-2.0
"""Event time on a quiet source and with wrong clocks, and which rows are late."""

import datetime
import json
import random
import subprocess
import time

import pytest

from stream_cluster import Workers, quorate, status, submit
from stream_engine import ENGINE, NEEDS_ENGINE, rows, run
from stream_kafka import broker
from stream_python import BEGIN
from stream_redis import add, client, cluster
from waiting import wait_until

pytestmark = NEEDS_ENGINE
assert broker and client and cluster  # fixtures

COUNTS = "SELECT count(*) AS n FROM tumble(e, t, INTERVAL 10 SECOND) GROUP BY window_end"
KEYED = """CREATE FUNCTION f(t TIMESTAMP, k BIGINT, n BIGINT) RETURNS BIGINT[] LANGUAGE python
WITH (keyed = true) AS $$
def f(n, context):
    return [n]
$$;"""


def source(options="connector = 'stdin'", delay=0):
    return (
        f"CREATE TABLE e (n BIGINT, t TIMESTAMP) WITH ({options}, "
        f"watermark = 't - INTERVAL {delay} SECOND');"
    )


def events(seconds, begin=None):
    """Returns a row for each of these distances from `begin`, or from now."""
    begin = begin or datetime.datetime.now(datetime.UTC).replace(tzinfo=None)
    return [
        {"n": n, "t": str(begin + datetime.timedelta(seconds=one))} for n, one in enumerate(seconds)
    ]


def lines(made):
    return "".join(json.dumps(row) + "\n" for row in made)


@pytest.mark.parametrize("connector", ["stream", pytest.param("queue", marks=pytest.mark.soak)])
def test_the_clock_closes_a_window_after_the_backlog(tmp_path, cluster, client, connector):
    backlog = events([n // 1000 for n in range(5000)], BEGIN)
    if connector == "stream":
        add(client, "e", backlog)
    for row in backlog if connector == "queue" else ():
        client.execute_command("QUEUE.PRODUCE", "e", json.dumps(row))
    with Workers(cluster, tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "quiet",
            source(f"connector = '{connector}', follow_clock = true", 3600)
            + f"CREATE MATERIALIZED VIEW out WITH (connector = 'stream') AS {COUNTS};",
        )
        wait_until(lambda: client.xlen("out"))
        assert [row for _, row in client.xrange("out")] == [{"n": "5000"}]
        assert "event time is 1 h" in quorate(cluster, "status", "quiet").stdout


@pytest.mark.soak
def test_the_watermark_of_a_topic_follows_the_clock_only_while_its_broker_responds(
    tmp_path, cluster, client, broker
):
    def lag():
        return status(cluster, "quiet").get("event_time_lag_ms", 10**9)

    broker.create("e", 3)
    producer = broker.producer()
    for row in events([n // 10_000 for n in range(50_000)], BEGIN):
        producer.send("e", json.dumps(row).encode())
    producer.flush()
    with Workers(cluster, tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "quiet",
            source(f"connector = 'kafka', brokers = '{broker.address}', follow_clock = true")
            + f"CREATE MATERIALIZED VIEW out WITH (connector = 'stream') AS {COUNTS};",
        )
        wait_until(lambda: client.xlen("out") and lag() < 3000)
        assert [row for _, row in client.xrange("out")] == [{"n": "50000"}]
        broker.kill()
        time.sleep(6)
        assert lag() > 5000
        broker.start()
        wait_until(lambda: lag() < 3000)


def test_the_option_follow_clock_needs_a_constant_delay(tmp_path):
    for options in "", ", watermark = 'date_trunc(''hour'', t)'":
        done = run(
            tmp_path,
            "CREATE TABLE e (t TIMESTAMP) WITH (connector = 'stdin', "
            f"follow_clock = true{options}); FROM e;",
        )
        assert done.returncode == 1 and "needs a watermark with a constant delay" in done.stderr


@pytest.mark.parametrize(
    "offset, seconds, late",
    [
        (0, [-60, 3600, -30, 7200, 600, -20], []),
        (0, [3600, -60, -30], []),
        (0, [3600, 3601, -60, -30], []),
        (7200, [0] * 100 + [30, 31, 2], [(102,)]),
        (7200, [0] * 100 + [1, 3600, 2, 540, 3], []),
    ],
)
def test_future_times_advance_the_watermark_only_if_all_are_ahead(tmp_path, offset, seconds, late):
    script = source() + "SELECT n FROM e_late; SELECT n FROM (FROM e ORDER BY t) WHERE n < 0;"
    assert rows(run(tmp_path, script, lines(events([offset + one for one in seconds])))) == late


def test_a_restarted_job_remembers_that_its_times_were_correct(tmp_path, cluster, client):
    def send(workers, *seconds):
        workers.start()
        add(client, "e", events(seconds))

    with Workers(cluster, tmp_path) as workers:
        send(workers, -900, -800)
        submit(
            cluster,
            tmp_path,
            "restarted",
            source("connector = 'stream'")
            + f"CREATE MATERIALIZED VIEW out WITH (connector = 'stream') AS {COUNTS};",
        )
        wait_until(lambda: client.xlen("out") == 1)
    with Workers(cluster, tmp_path) as workers:
        send(workers, 18_000, 18_000, -700, -700, -700, -600)
        wait_until(lambda: client.xlen("out") >= 3)
        assert [row["n"] for _, row in client.xrange("out")] == ["1", "1", "3"]


def test_the_status_and_a_metric_say_that_event_time_is_ahead(tmp_path, cluster, client):
    add(client, "e", events([9000] * 100))
    with Workers(cluster, tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "ahead",
            source("connector = 'stream'")
            + f"CREATE MATERIALIZED VIEW out WITH (connector = 'stream') AS {COUNTS};",
        )
        wait_until(lambda: " min ahead of the clock" in quorate(cluster, "status", "ahead").stdout)
        wait_until(
            lambda: (
                'watermark_ahead_seconds{name="ahead",pool="default"} 8'
                in cluster.running()[0].client().get("/metrics").body.decode()
            )
        )


@pytest.mark.parametrize(
    "query",
    [
        KEYED + "SELECT unnest(f(t, 0, n)) FROM e",
        KEYED + "SELECT unnest(f(t, 0, n)) FROM (SELECT t, unnest([n]) AS n FROM e)",
        "SELECT n FROM (FROM e ORDER BY t)",
        "SELECT n FROM (FROM e ORDER BY t); SELECT n FROM e WHERE n < 0",
        "SELECT a.n FROM e a JOIN e b ON a.n = b.n AND b.t BETWEEN a.t AND a.t + INTERVAL 1 HOUR",
    ],
)
def test_exactly_the_rows_behind_the_watermark_are_dropped_and_reported(tmp_path, query):
    chance = random.Random(1)
    seconds = [n + chance.randrange(8) for n in range(300)]
    late = [n for n in range(1, 300) if seconds[n] < max(seconds[:n]) - 2]
    done = run(
        tmp_path,
        source(delay=2) + query + "; SELECT -n FROM e_late;",
        lines(events(seconds, BEGIN)),
    )
    assert rows(done) == sorted([(-n if n in late else n,) for n in range(300)])
    assert 20 < len(late) < 200


def test_the_sessions_of_late_rows_do_not_depend_on_the_batches(tmp_path):
    """A generator with a rate has small batches."""

    def sessions(rate):
        options = (
            f"connector = 'generator', rows = 400, rows_per_second = {rate}, "
            "values = 'n % 7, epoch_ms(1000 * (n + n * n * 7919 % 37))'"
        )
        (tmp_path / "job.sql").write_text(
            source(options) + "SELECT n, window_start, count(*) FROM "
            "session(e, t, INTERVAL 9 SECOND, n) GROUP BY n, window_start, window_end"
        )
        return rows(
            subprocess.run(
                [ENGINE, "run", "job.sql"],
                cwd=tmp_path,
                capture_output=True,
                text=True,
                check=False,
            )
        )

    assert sessions(0) == sessions(1000)


def test_a_file_that_grows_after_the_job_has_finished_is_reported(tmp_path):
    (tmp_path / "job.sql").write_text(source("connector = 'file', path = 'e'") + "SELECT n FROM e")
    for count in 1, 1, 2:
        (tmp_path / "e").write_text(lines(events(range(count), BEGIN)))
        done = subprocess.run(
            [ENGINE, "run", "--checkpoints", "state", "job.sql"],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0 and ("e has grown" in done.stderr) == (count == 2)
