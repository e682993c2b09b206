#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench python: the cost of an empty Python task, from submit to result.

Three nodes sync every write, and one worker has two processes. The same run has two baselines: a
ProcessPoolExecutor, whose calls are neither replicated nor stored, and two puts, which show the
cost of the disk and the network.
"""
import argparse
import concurrent.futures
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
PATHS = [str(ROOT / "bench/tasks"), str(ROOT / "clients/python"), str(ROOT / "test/support")]
sys.path[:0] = PATHS

import quorate  # noqa: E402
from cluster import SETTINGS, STEADY, Cluster  # noqa: E402
from workers import nodes_of  # noqa: E402


def same(number):
    return number


named = quorate.task(same)


def processor_seconds(roots):
    """Returns the CPU seconds of these processes and all their running descendants."""
    rows = {}
    for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:  # the process has exited
            continue
        rows[int(stat.parent.name)] = int(fields[1]), int(fields[11]) + int(fields[12])
    family = set(roots)
    while more := {pid for pid, (parent, _) in rows.items() if parent in family} - family:
        family |= more
    return sum(rows[pid][1] for pid in family) / os.sysconf("SC_CLK_TCK")


def measure(executor, function, count):
    assert list(executor.map(function, range(20))) == list(range(20))  # warm-up
    millis, used = [], processor_seconds([os.getpid()])
    for number in range(count):
        begun = time.perf_counter()
        value = executor.submit(function, number).result(60)
        millis.append(1000 * (time.perf_counter() - begun))
        assert value == number
    used = processor_seconds([os.getpid()]) - used
    begun = time.perf_counter()
    assert list(executor.map(function, range(2 * count))) == list(range(2 * count))
    return {"p50_ms": statistics.median(millis), "p99_ms": statistics.quantiles(millis, n=100)[-1],
            "cpu_ms": 1000 * used / count, "map_per_s": 2 * count / (time.perf_counter() - begun)}


class Puts(concurrent.futures.Executor):
    """Two sequential writes: the minimum for storing a task and its result."""

    def __init__(self, client):
        self._client = client

    def submit(self, fn, /, *args):
        future = concurrent.futures.Future()
        self._client.put("task", str(args))
        self._client.put("result", str(args))
        future.set_result(fn(*args))
        return future


def measure_cluster(directory, count):
    with Cluster(directory) as cluster:
        nodes = nodes_of(cluster.start().wait_settled())
        command = ["setpriv", "--pdeathsig", "KILL", sys.executable, "-m", "quorate.worker",
                   "python_tasks", "--pickle", "--cpu", "2", "--node", nodes]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL,
                              env={**os.environ, "PYTHONPATH": os.pathsep.join(PATHS)}) as worker:
            try:
                with quorate.Executor(nodes) as executor, quorate.Client(nodes) as client:
                    return {"two puts of a key": measure(Puts(client), same, count),
                            "Quorate, @task": measure(executor, named, count),
                            "Quorate, pickled": measure(executor, same, count)}
            finally:
                worker.terminate()


def main():
    parser = argparse.ArgumentParser(prog="./dev bench python", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="200 calls instead of 2,000")
    parser.add_argument("--smallest", action="store_true", help="run only a smoke test")
    parser.add_argument("--json", metavar="FILE", help="also write the results to FILE")
    parser.add_argument("--dir", type=lambda text: pathlib.Path(text).resolve(),
                        help="parent folder for the data of the nodes")
    options = parser.parse_args()
    count = 3 if options.smallest else 200 if options.quick else 2000
    if options.smallest:
        SETTINGS.update({**STEADY, "storage.segment_bytes": "1MiB", "loop.spin": "0s"})
    with concurrent.futures.ProcessPoolExecutor(2) as executor:
        figures = {"ProcessPoolExecutor": measure(executor, same, count)}
    if options.dir:
        options.dir.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=options.dir) as directory:
        figures.update(measure_cluster(directory, count))
    print(f"{count} calls, one at a time; processor time is that of client, nodes and worker")
    print(f"{'':22}{'p50 ms':>8}{'p99 ms':>8}{'processor ms':>14}{'map(), calls/s':>16}")
    for name, row in figures.items():
        print(f"{name:22}{row['p50_ms']:8.2f}{row['p99_ms']:8.2f}{row['cpu_ms']:14.2f}"
              f"{row['map_per_s']:16.0f}")
    if options.json:
        pathlib.Path(options.json).write_text(json.dumps(figures, indent=1) + "\n")


if __name__ == "__main__":
    main()
