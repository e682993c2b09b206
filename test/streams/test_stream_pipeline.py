# SPDX-License-Identifier: Apache-2.0
"""An end-to-end procedure of a Kafka pipeline: submit three Python jobs before their topics exist,
produce and consume with kafka-python-ng, read the metrics, and kill the worker."""

import collections
import datetime
import json
import subprocess
import sys

import pytest

from cluster import Cluster
from kafka_broker import Broker
from quorate import streams
from stream_cluster import Workers, status
from stream_engine import NEEDS_ENGINE
from waiting import wait_until

pytestmark = NEEDS_ENGINE

RECORDS = 10_000
BEGIN_MILLIS = 1_767_225_600_000
# This client has the same module name as the one of the other tests, so it runs in a subprocess.
CLIENT = "kafka-python-ng==2.2.3"
PRODUCER = f"""
import json, sys, kafka
producer = kafka.KafkaProducer(bootstrap_servers=sys.argv[1],
                               value_serializer=lambda value: json.dumps(value).encode())
for i in range(int(sys.argv[2]), int(sys.argv[3])):
    producer.send("input", {{"id": i, "value": i, "timestamp": {BEGIN_MILLIS} + i * 10}})
producer.flush()
"""
CONSUMER = """
import json, sys, kafka
seen = set()
for message in kafka.KafkaConsumer(sys.argv[2], bootstrap_servers=sys.argv[1], group_id=None,
                                   value_deserializer=json.loads, auto_offset_reset="earliest"):
    seen.add(json.dumps(message.value))
    if len(seen) == int(sys.argv[3]):
        break
print("\\n".join(seen))
"""


def double(row):
    return {"id": row["id"], "value": row["value"] * 2}


def simple(rows):
    return rows.map(double, {"id": int, "value": int}).filter(lambda row: row["id"] % 10 > 0)


def stateful(rows):
    keyed = rows.key_by(lambda row: row["id"] % 4, kind=int)
    return keyed.window(streams.tumble(10)).aggregate(total=streams.sum("value"))


def chained(rows):
    return simple(rows).map(double).filter("value >= 0")


def submit(steps, broker, nodes):
    job = streams.Job(steps.__name__)
    kafka = {"connector": "kafka", "brokers": broker.address}
    rows = job.source(
        "input",
        {"id": int, "value": int, "timestamp": datetime.datetime},
        time="timestamp",
        timestamps="ms",
        **kafka,
    )
    steps(rows).sink(steps.__name__, delivery="at_least_once", **kafka)
    job.submit(nodes).close()


@pytest.mark.soak
def test_three_jobs_from_topic_to_topic_survive_their_worker(tmp_path, directory, keep):
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", "--target", tmp_path / "client", CLIENT],
        check=True,
    )
    with (
        Broker(tmp_path / "kafka") as broker,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):

        def client(program, *words):
            return subprocess.run(
                [sys.executable, "-c", program, broker.address, *map(str, words)],
                env={"PYTHONPATH": tmp_path / "client"},
                check=True,
                timeout=240,
                stdout=subprocess.PIPE,
                text=True,
            ).stdout

        def consume(topic, count):
            return [json.loads(line) for line in client(CONSUMER, topic, count).splitlines()]

        workers.start("--slots", "3", "--python", sys.executable)
        for steps in (simple, stateful, chained):
            submit(steps, broker, f"127.0.0.1:{cluster.nodes[1].http}")
            wait_until(lambda job=steps.__name__: status(cluster, job).get("checkpoint"))
        client(PRODUCER, 0, RECORDS // 2)
        wait_until(lambda: status(cluster, "simple")["rows"] > 0)
        workers.running[0].kill()
        workers.start("--slots", "3", "--python", sys.executable)
        client(PRODUCER, RECORDS // 2, RECORDS + 1)  # the last record closes the last window

        kept = [i for i in range(RECORDS) if i % 10]
        for topic, factor in (("simple", 2), ("chained", 4)):
            assert {row["id"]: row["value"] for row in consume(topic, len(kept))} == {
                i: i * factor for i in kept
            }
        totals = collections.Counter()
        for i in range(RECORDS):
            totals[i % 4, i // 1000] += i
        assert sorted(row["total"] for row in consume("stateful", 40)) == sorted(totals.values())
        http = cluster.nodes[1].client()
        wait_until(lambda: status(cluster, "simple")["rows"] == RECORDS + 1)
        assert http.get("/jobs/simple/metrics").json()["records_processed"] == RECORDS + 1
        wait_until(lambda: "quorate_stream_job_rows_total" in http.get("/metrics").body.decode())
        keep(cluster)
