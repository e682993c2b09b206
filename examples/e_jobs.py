# SPDX-License-Identifier: Apache-2.0
"""The three benchmark jobs of system E, over records like {"id": 7, "value": 7, "timestamp": 1000}.

    export PYTHONPATH=clients/python
    echo '{"id": 7, "value": 7, "timestamp": 1000}' | python3 examples/e_jobs.py stateful
    python3 examples/e_jobs.py simple|stateful|chained BROKERS NODES

The second form submits the job to a cluster, which needs a `quorate stream worker --python`. The
job reads the Kafka topic bench-NAME-input, and writes bench-NAME-output.
"""
import datetime
import sys

from quorate import streams

COLUMNS = {"id": int, "value": int, "timestamp": datetime.datetime}


def double(row):
    return {**row, "value": row["value"] * 2}


def simple(rows):
    return rows.map(double).filter(lambda row: row["id"] % 10 > 0)


def stateful(rows):
    keyed = rows.key_by(lambda row: row["id"] % 100, kind=int)
    return keyed.window(streams.tumble(10)).aggregate(total=streams.sum("value"))


def chained(rows):
    """Consecutive steps are fused into one call of Python."""
    return simple(rows).map(double).filter(lambda row: row["value"] >= 0)


def job_of(name, source, sink):
    job = streams.Job(name)
    rows = job.source("records", COLUMNS, time="timestamp", timestamps="ms", **source)
    {"simple": simple, "stateful": stateful, "chained": chained}[name](rows).sink("result", **sink)
    return job


def main(name, brokers=None, nodes=None):
    if brokers is None:
        job_of(name, {"connector": "stdin"}, {"connector": "stdout"}).run()
        return
    kafka = {"connector": "kafka", "brokers": brokers}
    sink = {**kafka, "topic": f"bench-{name}-output", "delivery": "at_least_once"}
    job_of(name, {**kafka, "topic": f"bench-{name}-input"}, sink).submit(nodes).close()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 4):
        sys.exit(__doc__)
    main(*sys.argv[1:])
