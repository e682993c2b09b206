#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench valkey: compares three nodes with Valkey, under Valkey's own load generator.

Valkey runs alone, and with two replicas. All servers sync every write to disk, but Valkey's primary
does not wait for its replicas. On separate machines the leader or the primary limits the rate, so
the table compares the processor time of that process.
"""
import argparse
import contextlib
import csv
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / folder) for folder in ("test/support", "test/redis")]

from cluster import STEADY, Cluster  # noqa: E402
from redis_servers import RedisProcess, connect, wait  # noqa: E402

RATE_LIMITER = ("local count = redis.call('incr', KEYS[1]) "
                "if count == 1 then redis.call('expire', KEYS[1], 60) end return count")
# The pipeline depth, the number of requests, the command, and the highest acceptable ratio to one
# Valkey. The reads use the data of the rows before them.
ROWS = {
    "set": (1, 40_000, "SET key:__rand_int__ __data__".split(), 1.1),
    "set_pipelined": (16, 240_000, "SET key:__rand_int__ __data__".split(), 1.0),
    "get": (1, 60_000, "GET key:__rand_int__".split(), 1.0),
    "get_pipelined": (16, 480_000, "GET key:__rand_int__".split(), 1.0),
    "hset_pipelined": (16, 160_000, "HSET hash:__rand_int__ field __data__".split(), 1.0),
    "lpush_pipelined": (16, 160_000, "LPUSH list __data__".split(), 1.1),
    "lrange_100": (1, 10_000, "LRANGE list 0 99".split(), 1.0),
    "zadd_pipelined": (16, 112_000, "ZADD zset __rand_int__ m:__rand_int__".split(), 1.4),
    "xadd_pipelined": (16, 112_000, "XADD stream * field __data__".split(), 1.1),
    "eval": (1, 25_000, ["EVAL", RATE_LIMITER, "1", "limit:__rand_int__"], 1.4),
}
DURABLE = ['save ""', "appendonly yes", "appendfsync always", "repl-diskless-sync-delay 0"]


@contextlib.contextmanager
def quorate(directory):
    with Cluster(pathlib.Path(directory) / "cluster", 3,
                 {**STEADY, "cluster.partitions": 1}) as cluster:
        cluster.start().wait_settled()
        yield cluster.leader()


@contextlib.contextmanager
def valkey(directory, replicas):
    with contextlib.ExitStack() as stack:
        def start(*lines):
            server = RedisProcess(directory, [*DURABLE, *lines], program="valkey-server")
            stack.callback(server.kill)
            return server
        primary = start()
        for _ in range(replicas):
            replica = connect(start(f"replicaof 127.0.0.1 {primary.resp}").resp)
            wait(lambda it=replica: it.info()["master_link_status"] == "up", "no replication")
        yield primary


SERVERS = {"quorate": quorate, "valkey": lambda directory: valkey(directory, 0),
           "replicated": lambda directory: valkey(directory, 2)}


def processor_seconds(server):
    threads = pathlib.Path(f"/proc/{server.process.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def run_row(server, pipeline, requests, command):
    """Returns the rate and the processor time of a request. valkey-benchmark fails on any error."""
    before = processor_seconds(server)
    output = subprocess.check_output(
        ["valkey-benchmark", "--csv", "-p", str(server.resp), "-c", "50", "-P", str(pipeline),
         "-n", str(requests), "-r", "100000", "-d", "64", "--", *command], text=True, timeout=300)
    return {"per_second": round(float(list(csv.reader(output.splitlines()))[-1][-7])),
            "cpu_us": round((processor_seconds(server) - before) / requests * 1e6, 2)}


def measure(directory, runs, divisor):
    """Returns the results of each run, by row and server. The servers take turns."""
    figures = {row: {name: [] for name in SERVERS} for row in ROWS}
    for _ in range(runs):
        for name, make in SERVERS.items():
            with tempfile.TemporaryDirectory(dir=directory) as made, make(made) as server:
                for row, (pipeline, requests, command, _) in ROWS.items():
                    figures[row][name].append(
                        run_row(server, pipeline, requests // divisor, command))
                client = connect(server.resp)
                assert client.llen("list") >= ROWS["lpush_pipelined"][1] // divisor
                assert client.xlen("stream") >= ROWS["xadd_pipelined"][1] // divisor
    return figures


def main():
    parser = argparse.ArgumentParser(prog="./dev bench valkey", description=__doc__)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--quick", action="store_true", help="send a tenth of the requests")
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="save results to FILE")
    options = parser.parse_args()
    options.dir.mkdir(parents=True, exist_ok=True)
    figures = measure(options.dir.resolve(), options.runs, 10 if options.quick else 1)
    print(f"{'median microseconds':20}{'Quorate':>9}{'Valkey':>8}{'ratio':>7}{'target':>8}"
          f"{'replicated Valkey':>19}{'ratio':>7}")
    for row, (*_, target) in ROWS.items():
        ours, alone, replicated = (statistics.median(run["cpu_us"] for run in runs)
                                   for runs in figures[row].values())
        print(f"{row:20}{ours:9.2f}{alone:8.2f}{ours / alone:7.2f}{target:8}{replicated:19.2f}"
              f"{ours / replicated:7.2f}")
    if options.json:
        options.json.write_text(json.dumps(figures))


if __name__ == "__main__":
    main()
