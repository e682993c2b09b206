# SPDX-License-Identifier: Apache-2.0
"""Raw messages, consumer groups, silent topics and eager delivery, with a real Kafka broker."""

import contextlib
import http.server
import io
import json
import re
import subprocess
import sys
import threading
import time

import pytest

from cluster import BINARY, Cluster
from stream_cluster import Workers, kill_one, quorate, status, submit
from stream_engine import ROOT, rows
from stream_kafka import broker, run
from waiting import wait_until

assert broker  # a fixture
pytestmark = pytest.mark.soak

BEGIN_MILLIS = 1_767_225_600_000


def kafka(broker, more=""):
    return f"WITH (connector = 'kafka', brokers = '{broker.address}'{more})"


def send(broker, topic, values, **fields):
    with contextlib.closing(broker.producer()) as producer:
        for value in values:
            producer.send(topic, json.dumps(value).encode(), **fields)
        producer.flush()


def numbers_in(broker, topic, isolation="read_committed"):
    return [json.loads(value)["n"] for _, value in broker.read(topic, isolation)]


@pytest.fixture
def jobs(tmp_path, directory):
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        yield cluster, workers


@pytest.mark.parametrize("delivery", ["exactly_once", "at_least_once"])
def test_raw_messages_are_copied_with_their_key_headers_and_time(tmp_path, broker, delivery):
    source, target = f"raw_{delivery}", f"copy_{delivery}"
    sent = [
        (b"\\x41", bytes(range(256)), [("", b""), ("a,:", "é\\".encode())], BEGIN_MILLIS),
        (None, b"", [], 1),
        (b"", None, [("b", b"\xff\0")], BEGIN_MILLIS + 1),
    ]
    broker.create(source)
    broker.create(target)
    producer = broker.producer()
    for key, value, headers, millis in sent:
        producer.send(source, value, key, headers, timestamp_ms=millis)
    producer.flush()
    options = (
        f", delivery = '{delivery}', format = 'raw', key = 'k', value = 'v', headers = 'h', "
        "timestamp = 't'"
    )
    done = run(
        tmp_path,
        f"""
        CREATE TABLE {source} (v BLOB, k AS (_key), h AS (_headers), t AS (_timestamp))
          {kafka(broker, ", format = 'raw', stop = 'latest'")};
        CREATE MATERIALIZED VIEW {target} {kafka(broker, options)} AS FROM {source};""",
        "--checkpoints",
        "state",
        "--parallel",
        "2",
    )
    assert done.returncode == 0, done.stderr
    assert [
        (one.key, one.value, one.headers, one.timestamp) for one in broker.messages(target)
    ] == sent


def test_the_guide_decodes_avro_with_the_schemas_of_a_registry(tmp_path, broker):
    import fastavro

    fields = [{"name": "customer", "type": "string"}, {"name": "amount", "type": "double"}]
    schemas = {
        1: {"type": "record", "name": "Order", "fields": fields},
        258: {
            "type": "record",
            "name": "Order",
            "fields": [{"name": "note", "type": "string"}, *fields],
        },
    }

    class Registry(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            schema = schemas[int(self.path.removeprefix("/schemas/ids/"))]
            self.wfile.write(json.dumps({"schema": json.dumps(schema)}).encode())

    producer = broker.producer()
    for topic in "orders", "decoded", "undecoded":
        broker.create(topic)
    for number, schema in schemas.items():
        body = io.BytesIO()
        fastavro.schemaless_writer(body, schema, {"customer": "é", "amount": number, "note": "x"})
        producer.send("orders", b"\0" + number.to_bytes(4, "big") + body.getvalue())
    producer.send("orders", b"{}")
    producer.flush()
    guide = (ROOT / "docs/reference/streams-sources.md").read_text()
    (program,) = [one for one in re.findall(r"```python\n(.*?)```", guide, re.S) if "avro" in one]
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Registry) as registry:
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        (tmp_path / "orders.py").write_text(
            program.replace("localhost:9092", broker.address)
            .replace("localhost:8081", f"127.0.0.1:{registry.server_port}")
            .replace('format="raw", **', 'format="raw", stop="latest", **')
            .replace("job.run()", f"job.run(program={str(BINARY)!r})")
        )
        subprocess.run(
            [sys.executable, "orders.py"],
            cwd=tmp_path,
            check=True,
            timeout=120,
            env={"PYTHONPATH": ROOT / "clients/python"},
        )
        registry.shutdown()
    assert [json.loads(value) for _, value in broker.read("decoded")] == [
        {"customer": "é", "amount": 1},
        {"customer": "é", "amount": 258},
    ]
    (undecoded,) = broker.messages("undecoded")
    assert undecoded.value == b"{}" and b"ValueError" in dict(undecoded.headers)["error"]


@pytest.mark.parametrize("readers", ["1", "2"])
def test_the_tools_of_kafka_show_the_lag_of_a_job(tmp_path, broker, readers):
    topic = f"watched{readers}"
    broker.create(topic, 2)
    for partition in 0, 1:
        send(broker, topic, [{"n": n} for n in range(10 + partition)], partition=partition)
    options = f", stop = 'latest', settings = 'group.id={topic}'"
    script = f"CREATE TABLE {topic} (n INT) {kafka(broker, options)}; FROM {topic}"
    done = run(tmp_path, script, "--checkpoints", "state", "--parallel", readers)
    assert len(rows(done)) == 21 and done.stderr == ""
    send(broker, topic, [{"n": 100}] * 3, partition=1)
    assert broker.lag_of(topic) == {0: (10, 0), 1: (11, 3)}

    script = script.replace("stop =", "start = 'group', stop =")
    assert rows(run(tmp_path, script, "--parallel", readers)) == [(100,)] * 3
    misspelt = run(tmp_path, script.replace("group.id=", "group.id=x"), "--parallel", readers)
    assert misspelt.returncode == 1 and "group has no offset" in misspelt.stderr


def test_a_job_starts_from_a_time(tmp_path, broker):
    """The second partition has no message since that time."""
    broker.create("timed", 2)
    for n, partition in enumerate([1, 0, 0, 0]):
        send(broker, "timed", [{"n": n}], partition=partition, timestamp_ms=BEGIN_MILLIS + n * 1000)
    options = ", stop = 'latest', start = '2026-01-01 01:00:02+01'"
    assert rows(
        run(tmp_path, f"CREATE TABLE timed (n INT) {kafka(broker, options)}; FROM timed")
    ) == [(2,), (3,)]


@pytest.mark.parametrize("readers", ["1", "2"])
def test_a_silent_topic_with_the_option_idle_does_not_hold_back_alerts(
    tmp_path, broker, jobs, readers
):
    """Only the first 30 payments are confirmed. The last ones are too recent for an alert."""
    paid, confirmed, alerts = (f"{name}{readers}" for name in ("paid", "confirmed", "alerts"))
    for topic in paid, confirmed, alerts:
        broker.create(topic)
    timed = kafka(broker, ", timestamps = 'ms', watermark = 't - INTERVAL 1 SECOND', idle = 2")
    events = [{"n": n, "t": BEGIN_MILLIS + n // 10 * 1000} for n in range(320)]
    send(broker, confirmed, events[:30])
    submit(
        jobs[0],
        tmp_path,
        alerts,
        f"""
        CREATE TABLE {paid} (n BIGINT, t TIMESTAMP) {timed};
        CREATE TABLE {confirmed} (n BIGINT, t TIMESTAMP) {timed};
        CREATE MATERIALIZED VIEW {alerts} {kafka(broker)} AS SELECT n FROM {paid} p WHERE NOT EXISTS
          (FROM {confirmed} c WHERE c.n = p.n AND c.t BETWEEN p.t AND p.t + INTERVAL 2 SECOND);""",
        "--parallel",
        readers,
    )
    for begin in range(0, len(events), 40):
        send(broker, paid, events[begin : begin + 40])
        time.sleep(0.5)
    wait_until(lambda: sorted(numbers_in(broker, alerts)) == list(range(30, 280)))


def test_a_job_without_a_broker_says_that_it_waits_for_its_source(tmp_path, broker, jobs):
    cluster, _ = jobs
    broker.create("lost")
    submit(
        cluster,
        tmp_path,
        "lost",
        f"""CREATE TABLE lost (n INT) {kafka(broker)};
           CREATE MATERIALIZED VIEW found WITH (connector = 'queue') AS FROM lost;""",
    )
    wait_until(lambda: status(cluster, "lost").get("checkpoint"))
    broker.kill()
    try:
        wait_until(lambda: status(cluster, "lost").get("stalled_on") == "the source lost")
    finally:
        broker.start()
    wait_until(lambda: "stalled_on" not in status(cluster, "lost"))


def test_all_attempts_of_a_job_count_their_rows_in_one_consumer_group(tmp_path, broker, jobs):
    cluster, workers = jobs
    broker.create("once_in")
    broker.create("once")
    submit(
        cluster,
        tmp_path,
        "once",
        f"""CREATE TABLE once_in (n INT) {kafka(broker)};
           CREATE MATERIALIZED VIEW once {kafka(broker)} AS FROM once_in;""",
    )
    for n in range(3):
        send(broker, "once_in", [{"n": n}])
        wait_until(lambda last=n: numbers_in(broker, "once") == list(range(last + 1)))
        kill_one(workers)
    assert len(re.findall("quorate-once-", broker.consumer_groups("--list"))) == 1


def test_an_eager_sink_sends_rows_before_their_checkpoint(tmp_path, broker, jobs):
    """At first, checkpoints are an hour apart. The later ones come after the transaction has timed
    out. The first rows of an attempt get a checkpoint at once."""
    cluster, workers = jobs
    broker.create("eager_in")
    broker.create("eager")
    script = f"""CREATE TABLE eager_in (n INT) {kafka(broker)};
        CREATE MATERIALIZED VIEW eager {kafka(broker, ", delivery = 'exactly_once_eager'")}
          AS FROM eager_in;"""
    submit(cluster, tmp_path, "eager", script, "--interval", "1h")
    for n in range(3):
        send(broker, "eager_in", [{"n": n}])
        wait_until(
            lambda last=n: numbers_in(broker, "eager", "read_uncommitted") == list(range(last + 1))
        )
        wait_until(lambda: numbers_in(broker, "eager") == [0])
    kill_one(workers)
    wait_until(lambda: numbers_in(broker, "eager") == [0, 1, 2], 50)  # before the timeout
    assert numbers_in(broker, "eager", "read_uncommitted") == [0, 1, 2, 1, 2]

    assert quorate(cluster, "cancel", "eager").returncode == 0
    script = script.replace("_eager'", "_eager', settings = 'transaction.timeout.ms=1000'")
    submit(cluster, tmp_path, "eager", script, "--from", "eager", "--interval", "15s")
    for n in 3, 4:
        send(broker, "eager_in", [{"n": n}])
        wait_until(lambda last=n: numbers_in(broker, "eager") == list(range(last + 1)))
    assert numbers_in(broker, "eager", "read_uncommitted")[-2:] == [4, 4]
    assert status(cluster, "eager")["attempt"] == 1
