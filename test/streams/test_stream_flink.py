# SPDX-License-Identifier: Apache-2.0
"""A real Apache Flink runs a job, and the cluster tracks it. The stream benchmark fetches Flink."""
import json
import pathlib
import sys

import pytest

import kafka_broker
from cluster import Cluster
from test_stream_cluster import Workers, pytestmark, quorate, status, wait_until
from test_stream_jobs import FLINK, submit

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "bench/streams"))
import flink  # noqa: E402  pylint: disable=wrong-import-position

assert pytestmark  # imported to skip under the same condition


@pytest.mark.soak
@pytest.mark.skipif(not (flink.FETCHED / "made").exists(),
                    reason="./dev bench streams fetches Flink")
def test_flink_counts_what_is_in_a_topic(tmp_path, directory, keep):
    with kafka_broker.Broker(tmp_path / "kafka") as broker, \
            flink.Flink(tmp_path / "flink") as cluster_of_flink, \
            Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        for topic in ("visits", "pages"):
            broker.create(topic)
        producer = broker.producer()
        for second in range(40):
            producer.send("visits", json.dumps({
                "page": "/home" if second % 4 else "/buy", "price": 1.5,
                "seen": f"2026-01-01 10:00:{second:02}"}).encode())
        producer.flush()
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK.replace("kafka:9092", broker.address),
               "--runner", f"flink={cluster_of_flink.gateway()}")
        rows = wait_until(lambda: len(seen := broker.read("pages")) >= 12 and seen, within=120)
        counts = {(key.decode(), row["seen"][:19]): row["n"]
                  for key, value in rows for row in [json.loads(value)]}
        assert counts[("/buy", "2026-01-01 10:00:20")] == 2, counts
        assert counts[("/home", "2026-01-01 10:00:20")] == 8, counts
        assert status(cluster, "pages")["state"] == "running"
        assert quorate(cluster, "cancel", "pages").returncode == 0
        wait_until(lambda: cluster_of_flink.free_slots() == 1, within=60)
        keep(cluster)
