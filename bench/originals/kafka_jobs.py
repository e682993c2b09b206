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
import measure as stream_bench
import pipeline
from cluster import Cluster
from job_loads import KEYS, fill_backlog, submit, sum_of
from kafka_broker import Broker
from stream_cluster import Workers, status

RATE = pipeline.EVENTS_PER_SECOND
WINDOW_SECONDS = 10  # as in benchmark_jobs.stateful
TIMEOUT_SECONDS = 120


def percentiles(name, delays):
    delays = sorted(delays)
    return {f"{name}_p{part}": delays[len(delays) * part // 100] for part in (50, 95, 99)}


def after_warm_up(receiving):
    delays = receiving.get(TIMEOUT_SECONDS)
    return [delay for number, delay in delays.items() if number >= pipeline.WARM_UP_SECONDS * RATE]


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
        source, sink = benchmark_jobs.tables_of(broker.address, "backlog", name, "exactly_once")
        job = benchmark_jobs.job_of(name, {**source, "stop": "latest"}, sink)
        begin, cpu = time.monotonic(), sum(os.times()[2:4])
        job.run(checkpoints=directory / name)
        figures[f"exact_{name}_rate"] = count / (time.monotonic() - begin)
        figures[f"exact_{name}_per_cpu"] = count / (sum(os.times()[2:4]) - cpu)
        found = pool.apply_async(sum_of, (broker.address, name, rows)).get(TIMEOUT_SECONDS)
        assert found == total, f"the results of {name} add up to {found}, not to {total}"
    return figures


def recovery_seconds(broker, pool, name, kill):
    """Returns the longest time from when a record was due until its result was committed. It fails
    unless every result arrives."""
    count = (pipeline.WARM_UP_SECONDS + 2) * RATE
    receiving = pool.apply_async(pipeline.receive, (broker.address, f"{name}_out", count))
    sending = pool.apply_async(pipeline.send, (broker.address, f"{name}_in", count))
    time.sleep(pipeline.WARM_UP_SECONDS + 1.5)  # the sender starts after one second
    kill()
    sending.get()
    return max(after_warm_up(receiving)) / 1000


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


def delays_of(broker, pool, name, seconds):
    """Returns the milliseconds from when each record was due until its result was read. Like the
    platform's consumer, this one does not wait for commits."""
    count = (pipeline.WARM_UP_SECONDS + seconds) * RATE
    receiving = pool.apply_async(
        pipeline.receive, (broker.address, f"{name}_out", count, "read_uncommitted")
    )
    pool.apply(pipeline.send, (broker.address, f"{name}_in", count))
    return after_warm_up(receiving)


def measure_latencies(broker, pool, directory, quick):
    with Cluster(directory / "cluster") as cluster, Workers(cluster.start(), directory) as workers:
        workers.start("--python", sys.executable)
        with submit(cluster, broker, "stateful") as job:
            arguments = broker.address, time.time() + 1, 2 if quick else 12
            receiving = pool.apply_async(receive_windows, arguments)
            pool.apply(send_windows, arguments)
            figures = percentiles("stateful", receiving.get(TIMEOUT_SECONDS))
            job.cancel()
        for name, delivery in (("exact", "exactly_once"), ("eager", "exactly_once_eager")):
            with submit(cluster, broker, name, delivery) as job:
                delays = delays_of(broker, pool, name, 8 if quick else 60)
                figures |= percentiles(f"{name}_uncommitted", delays)
                job.cancel()
        with submit(cluster, broker, "killed", "exactly_once"):
            workers.start("--python", sys.executable)
            kill = workers.running[0].kill
            figures["exact_recovery"] = recovery_seconds(broker, pool, "killed", kill)
            assert status(cluster, "killed")["worker"].endswith(f"-{workers.running[1].pid}")
    return figures


def measure(directory, quick):
    processes = multiprocessing.get_context("spawn")
    with Broker(directory / "kafka") as broker, processes.Pool(2) as pool:
        print("the rates of the three jobs", flush=True)
        figures = measure_rates(broker, pool, directory, 200_000 if quick else 2_000_000)
        print("their latencies, and a killed worker", flush=True)
        figures |= measure_latencies(broker, pool, directory, quick)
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
