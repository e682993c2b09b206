# SPDX-License-Identifier: Apache-2.0
"""Loads on which a job could fall far below its usual speed: keys with a long history, slow calls,
a backlog in Kafka, and rows that wait for their transaction. Each figure is the median of several
runs, and runs that are compared alternate."""

import datetime
import multiprocessing
import statistics
import subprocess
import sys
import tempfile
import time

import benchmark_jobs
import job_loads
import pipeline
from cluster import Cluster
from quorate import streams
from stream_cluster import Workers
from stream_engine import ENGINE

CALL_SECONDS = 0.035
CHAINED_SQL = """
CREATE TABLE backlog (id BIGINT, value BIGINT, "timestamp" TIMESTAMP)
  WITH (connector = 'kafka', brokers = '{brokers}', timestamps = 'ms', stop = 'latest');
CREATE MATERIALIZED VIEW {topic} WITH (connector = 'kafka', brokers = '{brokers}',
                                       delivery = 'at_least_once') AS
  SELECT id, value * 4 AS value, "timestamp" FROM backlog WHERE id % 10 > 0;"""


def seconds_of(directory, script, engine=ENGINE):
    """Runs the script with checkpoints. The time includes the start of the engine and of Python."""
    (directory / "job.sql").write_text(script)
    begin = time.monotonic()
    subprocess.run(
        [
            engine,
            "run",
            "--python",
            sys.executable,
            "--checkpoints",
            tempfile.mkdtemp(dir=directory),
            "job.sql",
        ],
        cwd=directory,
        check=True,
    )
    return time.monotonic() - begin


def lines_of(directory, stream, job):
    """Runs the job, and returns its seconds and the number of its rows."""
    stream.sink("out", connector="file", path="out")
    return seconds_of(directory, job.sql()), (directory / "out").read_text().count("\n")


def remember(row, context):
    """The state grows with each event. Each hundredth event of a key yields a row."""
    context.state[row["id"]] = True
    if len(context.state) % 100 == 0:
        yield row


def measure_history(report, directory, events, runs):
    seconds, found = {100: [], 1000: []}, 0
    for history in [100, 1000] * runs:
        job = streams.Job("history")
        rows = job.source(
            "events",
            {"id": int, "k": int, "t": datetime.datetime},
            time="t",
            connector="generator",
            rows=events,
            values=f"n, n % {events // history}, make_timestamp(n)",
        )
        took, lines = lines_of(directory, rows.key_by("k").process(remember), job)
        seconds[history].append(took)
        found += lines
    short, long = map(statistics.median, seconds.values())
    proof = ("rows", found, 2 * runs * events // 100)
    report.add(
        "keyed_rate",
        events / long,
        ("rows/s", None),
        "a Python function with state, with 1,000 events for each key",
        proof,
    )
    report.add("keyed_history", short / long, ("speedup", 0.9), "against 100 for each key", proof)


def call_service(row):
    time.sleep(CALL_SECONDS)
    return row


def measure_concurrency(report, directory, count):
    job = streams.Job("calls")
    rows = job.source("numbers", {"n": int}, connector="generator", rows=count, values="n")
    took, lines = lines_of(directory, rows.map(call_service, concurrency=100), job)
    report.add(
        "concurrent_calls",
        count / took,
        ("rows/s", 1_500),
        "a Python step that waits 35 ms for each row, with 100 calls at once",
        ("rows", lines, count),
    )


def chained_script(brokers, topic):
    source, sink = benchmark_jobs.tables_of(brokers, "backlog", topic)
    return benchmark_jobs.job_of("chained", {**source, "stop": "latest"}, sink).sql()


def measure_backlog(report, directory, broker, count, old):
    """`old` is another build of the engine, or None."""
    job_loads.fill_backlog(broker, count)
    total = 4 * sum(number for number in range(count) if number % 10)
    for name, bar, what in (
        ("chained", 1.5, "the example's chained job"),
        ("sql", 3, "the same in SQL"),
    ):
        if not report.wants(f"backlog_{name}_old"):
            continue
        seconds, right = {ENGINE: [], **({old: []} if old else {})}, 0
        for run, engine in enumerate([*seconds] * 3):
            broker.create(topic := f"{name}_{run}")
            script = (
                chained_script(broker.address, topic)
                if name == "chained"
                else CHAINED_SQL.format(brokers=broker.address, topic=topic)
            )
            seconds[engine].append(seconds_of(directory, script, engine))
            right += job_loads.sum_of(broker.address, topic, count * 9 // 10) == total
        ours, proof = statistics.median(seconds[ENGINE]), ("right sums", right, 3 * len(seconds))
        report.add(
            f"backlog_{name}", count / ours, ("rows/s", None), f"a backlog in Kafka: {what}", proof
        )
        if old:
            report.add(
                f"backlog_{name}_old",
                statistics.median(seconds[old]) / ours,
                ("speedup", bar),
                "against the engine of --old",
                proof,
            )


def measure_eager_delivery(report, directory, broker, seconds):
    """The consumer reads uncommitted rows, as that of the stream platform does."""
    delays = {"at_least_once": [], "exactly_once_eager": []}
    count = (pipeline.WARM_UP_SECONDS + seconds) * pipeline.EVENTS_PER_SECOND
    with (
        multiprocessing.get_context("spawn").Pool(2) as pool,
        Cluster(directory / "eager") as cluster,
        Workers(cluster.start(), directory) as workers,
    ):
        workers.start("--python", sys.executable)
        for run, delivery in enumerate([*delays] * 5):
            with job_loads.submit(cluster, broker, f"eager{run}", delivery) as job:
                receiving = pool.apply_async(
                    pipeline.receive, (broker.address, f"{job.name}_out", count, "read_uncommitted")
                )
                pool.apply(pipeline.send, (broker.address, f"{job.name}_in", count))
                delays[delivery].append(
                    sorted(
                        delay
                        for number, delay in receiving.get(120).items()
                        if number >= pipeline.WARM_UP_SECONDS * pipeline.EVENTS_PER_SECOND
                    )
                )
                job.cancel()
    proof = (
        "rows",
        sum(len(run) for runs in delays.values() for run in runs),
        10 * seconds * pipeline.EVENTS_PER_SECOND * 9 // 10,
    )
    for part, bar in (50, 1.5), (99, 2):
        plain, eager = (
            statistics.median(run[len(run) * part // 100] for run in runs)
            for runs in delays.values()
        )
        report.add(
            f"eager_p{part}",
            eager,
            ("ms", None),
            "10,000 events a second from Kafka to Kafka, with exactly_once_eager",
            proof,
        )
        report.add(
            f"eager_p{part}_ratio", eager / plain, ("times", bar), "against at_least_once", proof
        )
