# SPDX-License-Identifier: Apache-2.0
"""The three benchmark jobs of the stream processing platform.

    export PYTHONPATH=clients/python
    python3 examples/benchmark_jobs.py simple <<< '{"id": 7, "value": 7, "timestamp": 1000}'
    python3 examples/benchmark_jobs.py stateful <<< '{"key": "a", "value": 7, "timestamp": 1000}'
    python3 examples/benchmark_jobs.py simple|stateful|chained BROKERS NODES [DELIVERY [RUNNER]]

The last form submits the job to a cluster, which needs a `quorate stream worker --python python3`.
The job reads the Kafka topic bench-NAME-input, and writes bench-NAME-output; for the chained job,
NAME is throughput. DELIVERY is at_least_once (the default), exactly_once or exactly_once_eager.
With a RUNNER such as flink=http://127.0.0.1:8083, the job runs in Apache Flink with a parallelism
of 4. Its windows then need at least 4 partitions, all with records.
"""

import datetime
import sys

from quorate import streams

# The timestamp stays a number of milliseconds, from which a consumer can compute the latency.
COLUMNS = {"id": int, "value": int, "timestamp": float}
KEYED_COLUMNS = {"key": str, "value": int, "timestamp": datetime.datetime}


def double(row):
    return {**row, "value": row["value"] * 2}


def simple(rows):
    return rows.map(double).filter(lambda row: row["id"] % 10 > 0)


def stateful(rows):
    keyed = rows.key_by(lambda row: row["key"])
    return keyed.window(streams.tumble(10)).aggregate(total=streams.sum("value"))


def chained(rows):
    """Consecutive steps are fused into one call of Python."""
    return simple(rows).map(double).filter(lambda row: row["value"] >= 0)


def job_of(name, source, sink):
    job = streams.Job(name)
    if name == "stateful":
        rows = job.source("records", KEYED_COLUMNS, time="timestamp", timestamps="ms", **source)
    else:
        rows = job.source("records", COLUMNS, **source)
    {"simple": simple, "stateful": stateful, "chained": chained}[name](rows).sink("result", **sink)
    return job


def tables_of(brokers, source, target, delivery="at_least_once"):
    """Returns the options of the source and of the sink. By default, librdkafka delays a message by
    5 ms, and Nagle's algorithm by up to 40 ms."""
    settings = "socket.nagle.disable=true"
    kafka = {"connector": "kafka", "brokers": brokers}
    return (
        {**kafka, "topic": source, "settings": settings},
        {**kafka, "topic": target, "delivery": delivery, "settings": f"linger.ms=0;{settings}"},
    )


def submit(job, nodes, runner=None):
    return job.submit(nodes, runner=runner, parallel=4) if runner else job.submit(nodes)


def main(name, brokers=None, nodes=None, delivery="at_least_once", runner=None):
    if brokers is None:
        job_of(name, {"connector": "stdin"}, {"connector": "stdout"}).run()
        return
    topic = "bench-throughput" if name == "chained" else f"bench-{name}"
    tables = tables_of(brokers, f"{topic}-input", f"{topic}-output", delivery)
    submit(job_of(name, *tables), nodes, runner).close()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 4, 5, 6):
        sys.exit(__doc__)
    main(*sys.argv[1:])
