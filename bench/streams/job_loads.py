# SPDX-License-Identifier: Apache-2.0
"""Prepares topics for examples/benchmark_jobs.py, submits its jobs, and sums their results."""

import itertools
import json

import benchmark_jobs
import pipeline
from quorate import streams
from stream_cluster import status
from waiting import wait_until

KEYS = 100


def fill_backlog(broker, count):
    broker.create("backlog")
    producer = pipeline.producer_of(broker.address)
    for number in range(count):
        millis = number * 1000 // pipeline.EVENTS_PER_SECOND
        record = {"id": number, "key": f"k{number % KEYS}", "value": number, "timestamp": millis}
        producer.produce("backlog", json.dumps(record))
        if number % 50_000 == 0:
            producer.flush()
    producer.flush()


def sum_of(brokers, topic, count):
    rows = itertools.islice(pipeline.messages_of(brokers, topic), count)
    return sum(row.get("total", row.get("value")) for row in rows)


def submit(cluster, broker, name, delivery="at_least_once", runner=None):
    """The records of the stateless jobs are those of pipeline.py, with their due time."""
    broker.create(f"{name}_in")
    broker.create(f"{name}_out")
    source, sink = benchmark_jobs.tables_of(broker.address, f"{name}_in", f"{name}_out", delivery)
    if name == "stateful":
        job = benchmark_jobs.job_of(name, source, sink)
    else:
        job = streams.Job(name)
        rows = job.source("records", {"id": int, "value": int, "due": int}, **source)
        benchmark_jobs.simple(rows).sink("result", **sink)
    submitted = benchmark_jobs.submit(job, f"127.0.0.1:{cluster.nodes[1].http}", runner)
    wait_until(lambda: status(cluster, name).get("checkpoint", 0) > bool(runner), 600)
    return submitted
