#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench valkey: compares three nodes with Valkey, under Valkey's own load generator.

All servers sync every write to disk, except that Valkey syncs once a second in the row
set_everysec. On separate machines the leader limits the rate, so the table compares the processor
time of that process with that of one Valkey. The servers take turns, and the result is the median
of the ratios of these pairs, because the speed of a machine drifts.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import csv
import functools
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import types
import unittest.mock

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / folder) for folder in ("test/support", "test/redis/helpers")]

import machine  # noqa: E402
from cluster import BINARY, STEADY, Cluster, free_port  # noqa: E402
from redis_servers import RedisProcess, RootClient, connect, wait  # noqa: E402
from usage import cpu_seconds, loop_seconds  # noqa: E402

RATE_LIMITER = (
    "local count = redis.call('incr', KEYS[1]) "
    "if count == 1 then redis.call('expire', KEYS[1], 60) end return count"
)
SET, GET = "SET key:__rand_int__ __data__".split(), "GET key:__rand_int__".split()
EVAL = ["EVAL", RATE_LIMITER, "1", "limit:__rand_int__"]
KEYS = 100_000
# `target` is the highest acceptable ratio for the optimized build. With I/O threads, only the time
# of the main thread counts. The clients of a `spread` row are divided among the three nodes.
# `sync_ms` is added to each sync of every server, to emulate the disk of a cloud.
Row = collections.namedtuple(
    "Row",
    "pipeline requests command target io_threads tls spread clients appendfsync sync_ms",
    defaults=("-", 0, False, False, 50, "always", 0),
)
ROWS = {
    "set": Row(1, 40_000, SET, 1.35),
    "set_pipelined": Row(16, 240_000, SET, 0.9),
    "get": Row(1, 60_000, GET, 1.05),
    "get_pipelined": Row(16, 480_000, GET, 0.85),
    "set_ex_pipelined": Row(16, 160_000, [*SET, "EX", "3600"], 0.9),
    "hset_pipelined": Row(16, 160_000, "HSET hash:__rand_int__ field __data__".split(), 1.0),
    "lpush_pipelined": Row(16, 160_000, "LPUSH list __data__".split(), 1.0),
    "lrange_100": Row(1, 10_000, "LRANGE list 0 99".split(), 1.0),
    "zadd_pipelined": Row(16, 112_000, "ZADD zset __rand_int__ m:__rand_int__".split(), 1.0),
    "xadd_pipelined": Row(16, 112_000, "XADD stream * field __data__".split(), 1.0),
    "eval": Row(1, 25_000, EVAL, 1.55),
    "eval_pipelined": Row(16, 48_000, EVAL, 1.2),
    "set_spread": Row(1, 39_000, SET, 1.35, spread=True),
    "get_spread": Row(1, 60_000, GET, 1.05, spread=True),
    "set_one_client": Row(1, 4_000, SET, clients=1),
    "set_everysec": Row(1, 120_000, SET, appendfsync="everysec"),
    "set_cloud_disk": Row(1, 30_000, SET, sync_ms=2),
    "set_threads": Row(1, 40_000, SET, 1.1, io_threads=1),
    "get_threads": Row(1, 60_000, GET, 0.7, io_threads=1),
    "get_tls_threads": Row(1, 30_000, GET, 0.4, io_threads=1, tls=True),
}
DURABLE = ['save ""', "appendonly yes", "appendfsync always", "repl-diskless-sync-delay 0"]


def certificates(directory):
    folder = pathlib.Path(directory) / "certs"
    if not folder.exists():
        for number in "123":
            subprocess.run(
                [
                    BINARY,
                    "certs",
                    "node",
                    number,
                    "--hosts",
                    "localhost,127.0.0.1",
                    "--dir",
                    folder,
                ],
                check=True,
                capture_output=True,
            )
    return folder


@contextlib.contextmanager
def quorate(directory, io_threads=0, tls=False, prepare_node=lambda node: None):
    """Starts three nodes, and yields the leader. Its attribute `followers` has the others."""
    settings = {**STEADY, "cluster.partitions": 1}
    if io_threads:
        settings["loop.io_threads"] = io_threads
    if tls:
        settings["tls.directory"] = str(certificates(directory))
    with Cluster(pathlib.Path(directory) / "cluster", 3, settings) as cluster:
        if tls:
            authority = certificates(directory) / "ca.pem"
            for node in cluster.nodes.values():
                node.client = functools.partial(RootClient, node.http, authority)
        for node in cluster.nodes.values():
            prepare_node(node)
        cluster.start().wait_settled()
        leader = cluster.leader()
        leader.followers = cluster.followers()
        yield leader
        assert cluster.leader() is leader, "the leader has changed, so a follower was measured"


@contextlib.contextmanager
def valkey(directory, replicas, tls=False, appendfsync="always", environment=()):
    with contextlib.ExitStack() as stack:

        def start(*lines):
            settings = [*DURABLE, f"appendfsync {appendfsync}", *lines]
            with unittest.mock.patch.dict(os.environ, environment):
                server = RedisProcess(directory, settings, program="valkey-server")
            stack.callback(server.kill)
            return server

        primary = start()
        for _ in range(replicas):
            replica = connect(start(f"replicaof 127.0.0.1 {primary.resp}").resp)
            wait(lambda it=replica: it.info()["master_link_status"] == "up", "no replication")
        if tls:
            client, primary.resp = connect(primary.resp), free_port()
            client.config_set(
                "tls-cert-file",
                f"{certificates(directory)}/node-1.pem",
                "tls-key-file",
                f"{certificates(directory)}/node-1.key",
                "tls-auth-clients",
                "no",
                "tls-port",
                primary.resp,
            )
        yield primary


def benchmark(server, row, *options):
    """Returns the rate of requests. valkey-benchmark fails on any error."""
    output = subprocess.check_output(
        [
            "valkey-benchmark",
            "--csv",
            "-p",
            str(server.resp),
            "-c",
            str(row.clients),
            "-P",
            str(row.pipeline),
            "-n",
            str(row.requests),
            "-r",
            str(KEYS),
            "-d",
            "64",
            *["--tls", "--insecure"] * row.tls,
            *options,
            "--",
            *row.command,
        ],
        text=True,
        timeout=300,
    )
    return round(float(list(csv.reader(output.splitlines()))[-1][-7]))


def spread_benchmark(server, row):
    """Runs a generator for each node, or three for Valkey's primary. The slowest sets the rate."""
    targets = [server, *getattr(server, "followers", [server, server])]
    part = row._replace(requests=row.requests // len(targets))
    with concurrent.futures.ThreadPoolExecutor(len(targets)) as pool:
        return len(targets) * min(pool.map(lambda each: benchmark(each, part, "-c", "17"), targets))


def run_row(server, row):
    def seconds():
        return {"cpu_us": cpu_seconds(server.process), "main_thread_us": loop_seconds(server)}

    before = seconds()
    result = {"per_second": (spread_benchmark if row.spread else benchmark)(server, row)}
    for name, after in seconds().items():
        result[name] = round((after - before[name]) / row.requests * 1e6, 2)
    return result


def slow_disk(directory, millis):
    """Returns the environment of a process whose syncs take longer."""
    if not millis:
        return {}
    process = types.SimpleNamespace(directory=pathlib.Path(directory), environment={})
    machine.Machine(process, machine.build(directory)).make_syncs_take(millis / 1000)
    # The shim can delay io_uring's syncs only roughly. The plain engine syncs as Valkey does.
    return {**process.environment, "QUORATE_STORAGE_ENGINE": "plain"}


def measure(directory, row, options):
    """Returns the results of each run, by server. Each row gets new servers."""
    disk = slow_disk(directory, row.sync_ms)
    with (
        quorate(directory, row.io_threads, row.tls, lambda it: it.environment.update(disk)) as ours,
        valkey(directory, options.replicas, row.tls, row.appendfsync, disk) as theirs,
    ):
        for server in ours, theirs:  # the reads need data
            benchmark(server, row._replace(pipeline=16, requests=KEYS, command=SET), "--sequential")
            benchmark(server, ROWS["lpush_pipelined"]._replace(requests=800, tls=row.tls))
        runs = [(run_row(ours, row), run_row(theirs, row)) for _ in range(options.runs)]
        if length := {"LPUSH": "LLEN list", "XADD": "XLEN stream"}.get(row.command[0]):
            assert connect(ours.resp).execute_command(length) >= options.runs * row.requests
    # A client waits for a sync in each round trip, which bounds the rate on a slow disk.
    rate_max = max(run["per_second"] for pair in runs for run in pair)
    assert rate_max * row.sync_ms <= 1000 * row.clients * row.pipeline, "the syncs were not delayed"
    return dict(zip(("quorate", "valkey"), zip(*runs)))


def print_row(name, row, runs):
    def median(server, figure):
        return statistics.median(run[figure] for run in runs[server])

    counted = "main_thread_us" if row.io_threads else "cpu_us"
    ratios = [ours[counted] / theirs["cpu_us"] for ours, theirs in zip(*runs.values())]
    print(
        f"{name:20}{median('quorate', 'cpu_us'):9.2f}{median('quorate', 'main_thread_us'):13.2f}"
        f"{median('valkey', 'cpu_us'):8.2f}{statistics.median(ratios):7.2f}{row.target:>8}"
        f"  {min(ratios):.2f} to {max(ratios):.2f}",
        flush=True,
    )


def main():
    parser = argparse.ArgumentParser(prog="./dev bench valkey", description=__doc__)
    parser.add_argument(
        "--only", nargs="+", choices=ROWS, default=ROWS, metavar="ROW", help=", ".join(ROWS)
    )
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument(
        "--replicas",
        type=int,
        default=0,
        help="give Valkey replicas; its primary does not wait for them",
    )
    parser.add_argument("--quick", action="store_true", help="send a tenth of the requests")
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="save results to FILE")
    options = parser.parse_args()
    options.dir.mkdir(parents=True, exist_ok=True)
    print("median microseconds   Quorate  main thread  Valkey  ratio  target  range")
    figures = {}
    for name in options.only:
        row = ROWS[name]._replace(requests=ROWS[name].requests // (10 if options.quick else 1))
        with tempfile.TemporaryDirectory(
            dir=options.dir.resolve(), ignore_cleanup_errors=True
        ) as directory:
            figures[name] = measure(directory, row, options)
        print_row(name, row, figures[name])
    if options.json:
        options.json.write_text(json.dumps(figures))


if __name__ == "__main__":
    main()
