# SPDX-License-Identifier: Apache-2.0
"""Kafka topics as sources and sinks, with a real broker, checked by a third-party client."""

import collections
import contextlib
import json
import os
import subprocess
import time

import pytest

from cluster import Cluster
from conftest import LONG
from guide import check_kafka_examples
from stream_changes import CHANGING, change_events, table_after, upserts_of
from stream_cluster import Workers, kill_one, quorate, status, submit
from stream_engine import ENGINE, NEEDS_ENGINE, ROOT
from stream_kafka import broker, run
from stream_kills import run_under_kills
from stream_redis import age_checkpoints
from waiting import wait_until

__all__ = ["broker"]  # imported fixture

pytestmark = NEEDS_ENGINE


@pytest.mark.soak
def test_rows_go_into_a_topic_and_come_out_of_it(tmp_path, broker):
    broker.create("prices", 3)
    written = run(
        tmp_path,
        f"""
        CREATE TABLE prices (item BIGINT, price BIGINT, seen TIMESTAMP)
          WITH (connector = 'kafka', brokers = '{broker.address}', key = 'item',
                value = 'CASE WHEN price > 0 THEN price || '' of '' || item END');
        CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 5000);
        INSERT INTO prices SELECT n % 10, n % 7, TIMESTAMP '2026-01-01' FROM numbers;""",
    )
    assert written.returncode == 0, written.stderr
    expected = [
        (b"%d" % (n % 10), b"%d of %d" % (n % 7, n % 10) if n % 7 else None) for n in range(5000)
    ]
    assert sorted(broker.read("prices"), key=str) == sorted(expected, key=str)

    broker.create("visits", 3)
    producer = broker.producer()
    for i in range(6000):  # each partition is in order, but one lags far behind
        seen = f"2026-01-01 {i // 3600:02}:{i // 60 % 60:02}:{i % 60:02}"
        producer.send(
            "visits", json.dumps({"page": i % 5, "seen": seen}).encode(), partition=i // 2000
        )
    producer.send("visits", None, key=b"gone", partition=0)
    producer.flush()
    read = run(
        tmp_path,
        f"""
        CREATE TABLE visits (page BIGINT, seen TIMESTAMP)
          WITH (connector = 'kafka', brokers = '{broker.address}', stop = 'latest',
                watermark = 'seen');
        SELECT page, epoch(window_end)::BIGINT // 600 % 6 AS ten, count(*) AS n
        FROM tumble(visits, seen, INTERVAL 10 MINUTE) GROUP BY page, window_end;""",
    )
    assert read.returncode == 0, read.stderr
    counted = collections.Counter()
    for line in read.stdout.splitlines():
        row = json.loads(line)
        counted[row["page"], row["ten"]] += row["n"]
    assert counted == collections.Counter((i % 5, (i // 600 + 1) % 6) for i in range(6000))
    assert read.stderr == "", "no row is late because its partition is behind"


@pytest.mark.soak
def test_a_job_waits_for_its_topic_and_delivers_at_least_once(tmp_path, directory, keep, broker):
    """In the end the checkpoints are an hour apart, so the sink cannot be waiting for one."""
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        script = f"""
          CREATE TABLE later (n BIGINT) WITH (connector = 'kafka', brokers = '{broker.address}');
          CREATE TABLE soon (n BIGINT)
            WITH (connector = 'kafka', brokers = '{broker.address}', delivery = 'at_least_once');
          INSERT INTO soon FROM later;"""
        broker.create("soon")
        workers.start()
        submit(cluster, tmp_path, "copy", script)
        wait_until(
            lambda: "waits until the topic later" in quorate(cluster, "status", "copy").stdout
        )
        producer = broker.producer()

        def pass_through(numbers):
            for n in numbers:
                producer.send("later", b'{"n":%d}' % n)
            producer.flush()
            wait_until(
                lambda: (
                    {b'{"n":%d}' % n for n in range(numbers.stop)}
                    == {value for _, value in broker.read("soon")}
                )
            )

        pass_through(range(1000))
        assert status(cluster, "copy")["attempt"] == 1
        assert quorate(cluster, "cancel", "copy").returncode == 0
        submit(cluster, tmp_path, "copy", script, "--from", "copy", "--interval", "1h")
        pass_through(range(1000, 2000))
        kill_one(workers)
        pass_through(range(2000, 3000))
        assert len(broker.read("soon")) > 3000
        keep(cluster)


@pytest.mark.soak
@pytest.mark.parametrize("readers", ["1", "2"])
def test_a_burst_after_a_pause_loses_no_rows(tmp_path, directory, broker, readers):
    name, producer = f"burst{readers}", broker.producer()
    broker.create(name, 3)  # the last partition stays empty
    broker.create(f"{name}_out")
    kafka = f"connector = 'kafka', brokers = '{broker.address}'"
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            name,
            f"""
          CREATE TABLE {name} (t TIMESTAMP) WITH ({kafka}, timestamps = 's', watermark = 't');
          CREATE MATERIALIZED VIEW {name}_out WITH ({kafka}) AS SELECT count(*) AS n
            FROM tumble({name}, t, INTERVAL 10 SECOND) GROUP BY window_end;""",
            "--parallel",
            readers,
        )
        wait_until(lambda: status(cluster, name).get("checkpoint"))
        for partition, pause in (0, 8), (1, 1):
            time.sleep(pause)
            for second in range(31):
                producer.send(name, b'{"t": %d}' % second, partition=partition)
            producer.flush()
        wait_until(lambda: len(broker.read(f"{name}_out")) == 3)
        assert {value for _, value in broker.read(f"{name}_out")} == {b'{"n":20}'}


TABLE = "CREATE TABLE t (a BIGINT) WITH (connector = 'kafka', {}); SELECT * FROM t;"


def test_the_error_names_a_missing_or_unknown_kafka_option(tmp_path):
    missing = run(tmp_path, TABLE.format("topic = 'x'"))
    assert missing.returncode == 1 and "needs the option brokers" in missing.stderr
    setting = run(tmp_path, TABLE.format("brokers = '127.0.0.1:1', settings = 'a.b=1'"))
    assert setting.returncode == 1 and '"a.b"' in setting.stderr, setting.stderr


@pytest.mark.soak
def test_a_bounded_read_of_a_missing_topic_fails_with_the_topic_name(tmp_path, broker):
    """Only a source without an end waits for its topic."""
    unknown = run(
        tmp_path, TABLE.format(f"brokers = '{broker.address}', topic = 'nowhere', stop = 'latest'")
    )
    assert unknown.returncode == 1 and "topic nowhere" in unknown.stderr, unknown.stderr


@pytest.mark.soak
def test_each_row_is_written_once_whichever_process_is_killed(tmp_path, directory, keep, broker):
    """`./dev kills` is a longer version of this test."""
    with Cluster(directory) as cluster:
        faults, seen = run_under_kills(tmp_path, cluster.start(), broker, 160 if LONG else 8)
        assert not faults, faults
        assert seen["state"] == "running" and seen["attempts"] > seen["kills"]["worker"], seen
        keep(cluster)


@pytest.mark.soak
def test_kafka_message_metadata_can_be_read_as_columns(tmp_path, broker):
    broker.create("parts", 2)
    producer = broker.producer()
    producer.send(
        "parts",
        b"{}",
        key=b"k",
        partition=1,
        timestamp_ms=1767225600123,
        headers=[("a", b"old"), ("b", b"\xff"), ("a", "é".encode())],
    )
    producer.send("parts", b"oops", partition=1)
    producer.send("parts", b'{"n": 2}', partition=1, timestamp_ms=1767225600456)
    producer.flush()
    done = run(
        tmp_path,
        f"""
        CREATE TABLE parts (n INT, k AS (_key), t AS (_timestamp), h AS (_headers),
                            p AS (_partition), o AS (_offset))
          WITH (connector = 'kafka', brokers = '{broker.address}', stop = 'latest',
                on_error = 'skip', watermark = 't');
        FROM parts; SELECT place, line FROM parts_skipped;""",
    )
    assert [tuple(json.loads(line).values()) for line in done.stdout.splitlines()] == [
        (None, "k", "2026-01-01 00:00:00.123", {"a": "é", "b": r"\xFF"}, 1, 0),
        (2, None, "2026-01-01 00:00:00.456", {}, 1, 2),
        ("parts[1]:1", "oops"),
    ], done.stderr


@pytest.mark.soak
def test_tombstones_delete_rows(tmp_path, broker):
    """The delete events are omitted, as after a log compaction."""
    events, table = change_events(3000)
    producer = broker.producer()
    for topic, option in (("plain", "changes = 'upsert'"), ("events", "format = 'debezium'")):
        broker.create(topic, 3)
        for key, row in upserts_of(events):
            value = (
                {"amount": row["amount"]}
                if row and topic == "plain"
                else row and {"op": "u", "before": None, "after": row}
            )
            producer.send(topic, value and json.dumps(value).encode(), json.dumps(key).encode())
        producer.flush()
        assert (
            table_after(
                run(
                    tmp_path,
                    CHANGING.format(
                        f"connector = 'kafka', brokers = '{broker.address}', topic = '{topic}', "
                        f"stop = 'latest', {option}"
                    ),
                )
            )
            == table
        )
    broker.create("single")
    for key, value in ((b"1", b'{"shop": "a"}'), (b'"2"', b'{"id": 2}'), (b"2", None)):
        producer.send("single", value, key)
    producer.flush()
    assert table_after(
        run(
            tmp_path,
            CHANGING.replace("id, shop)", "id)").format(
                f"connector = 'kafka', brokers = '{broker.address}', topic = 'single', stop = "
                "'latest', changes = 'upsert'"
            ),
        )
    ) == [(1, "a", None)]


@pytest.mark.soak
def test_a_topic_gets_the_upserts_and_tombstones_of_a_result(tmp_path, broker):
    """A key leaves the result with its 40th row, which only the first seven keys get."""
    broker.create("counts")
    done = run(
        tmp_path,
        f"""
        CREATE TABLE numbers (n BIGINT)
          WITH (connector = 'generator', values = 'n', rows = 397, rows_per_second = 200);
        CREATE TABLE counts (k BIGINT PRIMARY KEY, n BIGINT)
          WITH (connector = 'kafka', brokers = '{broker.address}');
        INSERT INTO counts SELECT n % 10, count(*) FROM numbers GROUP BY 1 HAVING count(*) < 40;""",
        "--checkpoints",
        "state",
        "--interval",
        "100",
    )
    assert done.returncode == 0, done.stderr
    assert dict(broker.read("counts")) == {
        b"%d" % k: b'{"k":%d,"n":39}' % k if k >= 7 else None for k in range(10)
    }


@pytest.mark.soak
def test_resuming_from_an_old_checkpoint_writes_no_duplicates_to_kafka(tmp_path, broker):
    """The brokers have no offset for the second topic, as if it had expired."""

    def run_job(options):
        return run(
            tmp_path,
            f"""
          CREATE MATERIALIZED VIEW old WITH (connector = 'kafka', brokers = '{broker.address}'
            {options}) AS FROM range(5) t(n);""",
            "--checkpoints",
            "state",
            "--interval",
            "3600000",
        )

    broker.create("old")
    broker.create("expired")
    assert run_job("").returncode == 0
    age_checkpoints(tmp_path / "state", 8)
    assert "if_unconfirmed" in run_job(", topic = 'expired'").stderr
    assert run_job("").returncode == 0
    assert len(broker.read("old")) == 5 and not broker.read("expired")


@pytest.mark.soak
@pytest.mark.parametrize(
    "topic, said", [("shortened", "has deleted messages"), ("replaced", "was created again")]
)
def test_a_job_names_the_reason_why_its_offset_is_gone(tmp_path, broker, topic, said):
    def send(count):
        with contextlib.closing(broker.producer()) as producer:
            for number in range(count):
                producer.send(topic, b'{"n": %d}' % number).get()

    broker.create(topic)
    send(10)
    with Cluster(tmp_path / "cluster", 1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "copy",
            f"""
          CREATE TABLE {topic} (n INT) WITH (connector = 'kafka', brokers = '{broker.address}');
          CREATE MATERIALIZED VIEW copy WITH (connector = 'stream') AS FROM {topic};""",
        )
        wait_until(lambda: status(cluster, "copy")["rows"] == 10)
        assert quorate(cluster, "cancel", "copy").returncode == 0
        if topic == "replaced":
            broker.create_again(topic)
        send(5)
        if topic == "shortened":
            broker.expire(topic, 12, 1)
        assert quorate(cluster, "resume", "copy").returncode == 0
        wait_until(lambda: status(cluster, "copy")["state"] == "failed")
        assert said in status(cluster, "copy")["error"]


@pytest.mark.soak
def test_the_commands_of_the_guide_run_the_five_examples(tmp_path, broker):
    with Cluster(tmp_path / "cluster", 1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start("--python", "python3", "--slots", "5")
        variables = {
            "PATH": f"{ENGINE.parent}:{os.environ['PATH']}",
            "BROKERS": broker.address,
            "PYTHONPATH": "clients/python",
            "NODES": f"127.0.0.1:{cluster.nodes[1].http}",
        }
        check_kafka_examples(
            lambda script: subprocess.check_output(
                ["sh", "-ec", script], cwd=ROOT, env={**os.environ, **variables}, text=True
            )
        )
