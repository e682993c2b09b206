# SPDX-License-Identifier: Apache-2.0
"""The latency from a Kafka topic through a map and a filter to another topic.

A Python job with a sink that delivers at least once is compared with a bare consumer and producer
that do the same. Each runs alone, one after the other, with the same broker and load. The load, the
bare program and the final consumer are separate processes. Like the engine, they use librdkafka.
"""

import json
import multiprocessing
import sys
import time

from cluster import Cluster
from quorate import streams
from stream_cluster import Workers, status
from waiting import wait_until

EVENTS_PER_SECOND = 10_000
WARM_UP_SECONDS = 3
# Without these settings, librdkafka delays each message by 5 ms, and Nagle's algorithm by up to 40.
PROMPT = {"linger.ms": 0, "socket.nagle.disable": True}


def double(row):
    return {**row, "value": row["value"] * 2}


def is_kept(row):
    return row["id"] % 10 > 0


def producer_of(brokers):
    import confluent_kafka

    return confluent_kafka.Producer(
        {
            "bootstrap.servers": brokers,
            "enable.idempotence": True,
            "delivery.report.only.error": True,
            **PROMPT,
        }
    )


def produce(producer, topic, row):
    producer.produce(topic, json.dumps(row))
    if row["id"] % 10 == 9:
        producer.poll(0)  # delivered messages fill the producer's queue until it is polled


def messages_of(brokers, topic, isolation="read_committed"):
    import confluent_kafka

    consumer = confluent_kafka.Consumer(
        {
            "bootstrap.servers": brokers,
            "group.id": topic,
            "isolation.level": isolation,
            "enable.auto.commit": False,
            "socket.nagle.disable": True,
            "fetch.queue.backoff.ms": 10,
        }
    )
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    while True:
        # Waits for one message, and then takes all that have arrived.
        messages = consumer.consume(1, 1) + consumer.consume(1000, 0)
        values = [message.value() for message in messages if not message.error()]
        yield from json.loads(b"[%b]" % b",".join(values))


def send(brokers, topic, count, rate=EVENTS_PER_SECOND):
    """Each event has the time at which it was due, so a sender that falls behind hides no delay."""
    producer, begin = producer_of(brokers), time.time_ns() + 1_000_000_000
    for number in range(count):
        due = begin + number // 10 * 10_000_000_000 // rate
        if (early := due - time.time_ns()) > 0:
            time.sleep(early / 1e9)
        produce(producer, topic, {"id": number, "value": number, "due": due})
    producer.flush()


def relay(brokers, source, target):
    producer = producer_of(brokers)
    for row in filter(is_kept, map(double, messages_of(brokers, source))):
        produce(producer, target, row)


def receive(brokers, topic, count, isolation="read_committed"):
    """Returns the milliseconds that each correct row took, by its id."""
    delays = {}
    for row in messages_of(brokers, topic, isolation):
        if row["value"] == 2 * row["id"] and is_kept(row):
            delays.setdefault(row["id"], (time.time_ns() - row["due"]) / 1e6)
        if len(delays) == count * 9 // 10:
            break
    return delays


def p99_of(pool, brokers, name, seconds):
    """Returns the latency, and the proof for the report."""
    count = (WARM_UP_SECONDS + seconds) * EVENTS_PER_SECOND
    receiving = pool.apply_async(receive, (brokers, f"{name}_out", count))
    pool.apply(send, (brokers, f"{name}_in", count))
    delays = sorted(
        delay
        for number, delay in receiving.get(120).items()
        if number >= WARM_UP_SECONDS * EVENTS_PER_SECOND
    )
    proof = ("rows", len(delays), seconds * EVENTS_PER_SECOND * 9 // 10)
    return delays[len(delays) * 99 // 100], proof


def measure(report, directory, broker, seconds):
    for name in ("warm", "bare", "job"):
        broker.create(f"{name}_in")
        broker.create(f"{name}_out")
    processes = multiprocessing.get_context("spawn")
    for name, length in (("warm", 1), ("bare", seconds)):  # the first run warms up the broker
        with processes.Pool(3) as pool:
            pool.apply_async(relay, (broker.address, f"{name}_in", f"{name}_out"))
            bare, bare_proof = p99_of(pool, broker.address, name, length)
    (directory / "pipeline").mkdir()
    with (
        processes.Pool(2) as pool,
        Cluster(directory / "pipeline", count=1) as cluster,
        Workers(cluster.start(), directory) as workers,
    ):
        workers.start("--python", sys.executable)
        kafka = {"connector": "kafka", "brokers": broker.address}
        job = streams.Job("pipeline")
        rows = job.source(
            "job_in",
            {"id": int, "value": int, "due": int},
            settings="socket.nagle.disable=true",
            **kafka,
        )
        rows.map(double).filter(is_kept).sink(
            "job_out",
            delivery="at_least_once",
            settings="linger.ms=0; socket.nagle.disable=true",
            **kafka,
        )
        job.submit(f"127.0.0.1:{cluster.nodes[1].http}").close()
        wait_until(lambda: status(cluster, "pipeline").get("checkpoint"))
        ours, proof = p99_of(pool, broker.address, "job", seconds)
    what = "10,000 events a second from Kafka through map and filter in Python to Kafka"
    report.add("pipeline_p99", ours, ("ms", 50), what + ", at least once", proof)
    report.add(
        "pipeline_bare_p99",
        bare,
        ("ms", None),
        "the same by a bare consumer and producer",
        bare_proof,
    )
    report.add("pipeline_ratio", ours / bare, ("times", 2), "the first against the second", proof)
