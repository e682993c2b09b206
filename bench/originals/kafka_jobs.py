# SPDX-License-Identifier: Apache-2.0
"""The stream platform's loads: the jobs of examples/benchmark_jobs.py, between Kafka topics."""

import datetime
import itertools
import json
import multiprocessing
import os
import sys
import time

import benchmark_jobs
import flink
import measure as stream_bench
import pipeline
from cluster import Cluster
from job_loads import KEYS, fill_backlog, submit, sum_of
from kafka_broker import Broker
from stream_cluster import Workers, status

RATE = pipeline.EVENTS_PER_SECOND
WINDOW_SECONDS = 10  # as in benchmark_jobs.stateful
TIMEOUT_SECONDS = 120
# Flink's four Java processes and their Python processes share the machine with the load.
FLINK_RATE, FLINK_WARM_UP_SECONDS = 1_000, 30
FLINK_SETTINGS = "taskmanager.numberOfTaskSlots: 2"


def percentiles(name, delays):
    delays = sorted(delays)
    return {f"{name}_p{part}": delays[len(delays) * part // 100] for part in (50, 95, 99)}


def measure_rates(broker, pool, directory, count):
    """Each job reads a backlog. The times include the start of the engine and of Python."""
    fill_backlog(broker, count)
    kept = sum(number for number in range(count) if number % 10)
    figures, windows = {}, count // RATE // WINDOW_SECONDS
    for name, rows, total in (
        ("simple", count * 9 // 10, 2 * kept),
        ("stateful", windows * KEYS, sum(range(count))),
        ("chained", count * 9 // 10, 4 * kept),
    ):
        broker.create(name)
        source, sink = benchmark_jobs.tables_of(broker.address, "backlog", name)
        job = benchmark_jobs.job_of(name, {**source, "stop": "latest"}, sink)
        begin, cpu = time.monotonic(), sum(os.times()[2:4])
        job.run(checkpoints=directory / name)
        figures[f"{name}_rate"] = count / (time.monotonic() - begin)
        figures[f"{name}_per_cpu"] = count / (sum(os.times()[2:4]) - cpu)
        found = pool.apply_async(sum_of, (broker.address, name, rows)).get(TIMEOUT_SECONDS)
        assert found == total, f"the results of {name} add up to {found}, not to {total}"
    return figures


def delays_of(broker, pool, name, seconds, after_warm_up=lambda: None):
    """Returns the milliseconds from when each record was due until its result was read. It fails
    unless every result arrives."""
    count = (pipeline.WARM_UP_SECONDS + seconds) * RATE
    receiving = pool.apply_async(pipeline.receive, (broker.address, f"{name}_out", count))
    sending = pool.apply_async(pipeline.send, (broker.address, f"{name}_in", count))
    time.sleep(pipeline.WARM_UP_SECONDS + 1.5)  # the sender starts after one second
    after_warm_up()
    sending.get()
    return [
        delay
        for number, delay in receiving.get(TIMEOUT_SECONDS).items()
        if number >= pipeline.WARM_UP_SECONDS * RATE
    ]


def send_windows(brokers, begin, windows):
    """Sends records in real time from `begin` on. Event time starts two seconds before the end of a
    window, and goes on until just after the end of the last one."""
    producer = pipeline.producer_of(brokers)
    for number in range(round((2.5 + (windows - 1) * WINDOW_SECONDS) * RATE)):
        millis = number * 1000 // RATE
        if (early := begin + millis / 1000 - time.time()) > 0:
            time.sleep(early)
        if number % 100 == 0:
            producer.poll(0)
        producer.produce(
            "stateful_in",
            json.dumps(
                {
                    "key": f"k{number % KEYS}",
                    "value": 1,
                    "timestamp": (WINDOW_SECONDS - 2) * 1000 + millis,
                }
            ),
        )
    producer.flush()


def receive_windows(brokers, begin, windows):
    """Returns the milliseconds from the end of each window until its results were read."""
    delays = []
    for row in itertools.islice(pipeline.messages_of(brokers, "stateful_out"), windows * KEYS):
        ended = datetime.datetime.fromisoformat(row["window_end"] + "+00:00").timestamp()
        seconds = ended - (WINDOW_SECONDS - 2)
        delays.append((time.time() - begin - seconds) * 1000)
        assert row["total"] == min(seconds, WINDOW_SECONDS) * RATE // KEYS, row
    return delays


def delays_by_isolation(broker, pool, name, seconds, load=(RATE, pipeline.WARM_UP_SECONDS)):
    """Two consumers read the same results, and only one of them waits for commits."""
    rate, warm_up = load
    count, figures = (warm_up + seconds) * rate, {}
    receiving = {
        level: pool.apply_async(
            pipeline.receive, (broker.address, f"{name}_out", count, f"read_{level}")
        )
        for level in ("uncommitted", "committed")
    }
    pool.apply(pipeline.send, (broker.address, f"{name}_in", count, rate))
    for level, delays in receiving.items():
        figures |= percentiles(
            f"{name}_{level}",
            [
                delay
                for number, delay in delays.get(TIMEOUT_SECONDS).items()
                if number >= warm_up * rate
            ],
        )
    return figures


def measure_flink(directory, quick):
    figures, load = {}, (FLINK_RATE, FLINK_WARM_UP_SECONDS)
    with (
        Broker(directory / "kafka") as broker,
        multiprocessing.get_context("spawn").Pool(3) as pool,
        flink.Flink(directory / "flink", 2, FLINK_SETTINGS) as managers,
        Cluster(directory / "cluster", 1) as cluster,
        Workers(cluster.start(), directory) as workers,
    ):
        workers.start("--python", sys.executable)
        runner = f"flink={managers.gateway()}"
        for delivery in ("at_least_once", "exactly_once"):
            with submit(cluster, broker, f"flink_{delivery}", delivery, runner) as job:
                figures |= delays_by_isolation(broker, pool, job.name, 8 if quick else 60, load)
                job.cancel()
    return figures


def measure_latencies(broker, pool, directory, quick):
    with Cluster(directory / "cluster") as cluster, Workers(cluster.start(), directory) as workers:
        workers.start("--python", sys.executable)
        with submit(cluster, broker, "stateful") as job:
            arguments = broker.address, time.time() + 1, 2 if quick else 12
            receiving = pool.apply_async(receive_windows, arguments)
            pool.apply(send_windows, arguments)
            figures = percentiles("stateful", receiving.get(TIMEOUT_SECONDS))
            job.cancel()
        with submit(cluster, broker, "simple") as job:
            figures |= percentiles("simple", delays_of(broker, pool, "simple", 8 if quick else 60))
            job.cancel()
        for name, delivery in (("exact", "exactly_once"), ("eager", "exactly_once_eager")):
            with submit(cluster, broker, name, delivery) as job:
                figures |= delays_by_isolation(broker, pool, name, 8 if quick else 60)
                job.cancel()
        with submit(cluster, broker, "killed"):
            workers.start("--python", sys.executable)
            delays = delays_of(broker, pool, "killed", 2, workers.running[0].kill)
            figures["recovery"] = max(delays) / 1000
            assert status(cluster, "killed")["worker"].endswith(f"-{workers.running[1].pid}")
    return figures


def measure(directory, quick):
    processes = multiprocessing.get_context("spawn")
    with Broker(directory / "kafka") as broker, processes.Pool(3) as pool:
        print("the rates of the three jobs", flush=True)
        figures = measure_rates(broker, pool, directory, 200_000 if quick else 2_000_000)
        print("their latencies, and a killed worker", flush=True)
        figures |= measure_latencies(broker, pool, directory, quick)
        print("the latency of a bare consumer and producer", flush=True)
        broker.create("bare_in")
        broker.create("bare_out")
        pool.apply_async(pipeline.relay, (broker.address, "bare_in", "bare_out"))
        figures |= percentiles("bare", delays_of(broker, pool, "bare", 3 if quick else 60))
    return {f"kafka_{name}": value for name, value in figures.items()}


def measure_checkpoints(directory, quick):
    keys, changes = 12_000_000, 6_000_000 if quick else 36_000_000
    script = (stream_bench.ROOT / "bench/streams/large_state.sql").read_text()
    text = stream_bench.engine(
        directory,
        "bench",
        script.replace("36000000", str(changes)),
        options=stream_bench.kept(directory, 1000),
    )
    print(text)
    assert stream_bench.figure(text, "rows in") == keys + changes
    millis = stream_bench.figure(text.split("complete after")[1], "ms on average")
    return {"checkpoint_seconds": millis / 1000}
