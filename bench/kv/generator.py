#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Compares `quorate bench keys` with valkey-benchmark, as load generators for the same cluster.

Both send only SET to the leader, with equal clients, keys and sizes, and without TLS. They take
turns. The CPU time is that of the whole process, so ours includes its set-up, check and clean-up.
"""

import argparse
import csv
import json
import pathlib
import resource
import statistics
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "test/support"))

from cluster import BINARY, STEADY, Cluster  # noqa: E402

CLIENTS, KEYS, VALUE_BYTES = 50, 10_000, 100
CPU_RATIO_MAX, RATE_DIFFERENCE_MAX = 2, 0.25


def run_generator(*command):
    """Returns its output and its CPU time."""
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.run(list(map(str, command)), check=True, capture_output=True, text=True)
    return output.stdout, sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before


def run_ours(node, seconds):
    """Returns the number of requests, their rate, and the CPU time of one in microseconds."""
    flags = f"--only put --clients {CLIENTS} --objects {KEYS} --size {VALUE_BYTES} --warm-up 0"
    output, cpu = run_generator(
        *(BINARY, "bench", "keys", "--json", "--node", f"127.0.0.1:{node.http}"),
        *("--duration", seconds, *flags.split()),
    )
    [put] = json.loads(output)["runs"][0]["loads"][0]["operations"]
    return put["count"], put["per_second"], cpu * 1e6 / put["count"]


def run_theirs(node, requests):
    flags = f"-t set -c {CLIENTS} -r {KEYS} -d {VALUE_BYTES} -n {requests} --csv"
    output, cpu = run_generator("valkey-benchmark", "-p", node.resp, *flags.split())
    [row] = csv.DictReader(line for line in output.splitlines() if line.startswith('"'))
    return float(row["rps"]), cpu * 1e6 / requests


def keyspace_leader(cluster):
    [default] = cluster.nodes[1].client().get("/v1/keyspaces?placement=true").json()["keyspaces"]
    return cluster.nodes[default["placement"][0]["leader"]]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--dir", default=".", help="where the nodes keep their data")
    options = parser.parse_args()
    rate_ratios, cpu_ratios = [], []
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as directory,
        Cluster(pathlib.Path(directory), count=3, settings=STEADY) as cluster,
    ):
        cluster.start()
        for _ in range(options.runs):
            requests, our_rate, our_cpu = run_ours(cluster.nodes[1], options.seconds)
            their_rate, their_cpu = run_theirs(keyspace_leader(cluster), requests)
            print(
                f"quorate bench: {our_rate:7,.0f}/s, {our_cpu:4.1f} us each;   "
                f"valkey-benchmark: {their_rate:7,.0f}/s, {their_cpu:4.1f} us each"
            )
            rate_ratios.append(our_rate / their_rate)
            cpu_ratios.append(our_cpu / their_cpu)
    rate, cpu = statistics.median(rate_ratios), statistics.median(cpu_ratios)
    print(f"median rate: {rate:.2f} times theirs (target: 1 +- {RATE_DIFFERENCE_MAX})")
    print(f"median CPU time: {cpu:.2f} times theirs (target: at most {CPU_RATIO_MAX})")
    return int(cpu > CPU_RATIO_MAX or abs(rate - 1) > RATE_DIFFERENCE_MAX)


if __name__ == "__main__":
    sys.exit(main())
