#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench volatile: what volatile keyspaces and local reads gain and cost, on three nodes.

  rate    of a page cache (page_cache.c) with 256 MiB, against a Redis without persistence; and the
          bytes that a node writes to its disk for each byte that is set
  beside  the latency of a small durable write, while that cache gets 3,000 requests a second
  local   the latency of a repeated GET at a follower against the leader, and that of a SET whose
          key the followers have read, with and without local reads

The measurements take turns. Each ratio is the median over the runs.
"""

import argparse
import contextlib
import csv
import functools
import json
import pathlib
import re
import statistics
import subprocess
import tempfile
import time

import redis

from valkey import ROOT, STEADY, Cluster, RedisProcess, wait

from client import Client  # valkey.py has added its folder to the path

PASSWORD = "p" * 48
KINDS = {
    "durable": 'eviction = "allkeys-lru"',
    "volatile": "volatile = true",
    "local": "local_reads = true",
    "jobs": "",
}
MEMORY = "256mb"
PACED_RATE = 3_000


class TokenClient(Client):
    def call(self, method, path, body=None, headers=None):
        return super().call(
            method, path, body, {"Authorization": f"Bearer {PASSWORD}", **(headers or {})}
        )


def login(server, user):
    return redis.Redis(port=server.resp, username=user, password=PASSWORD, protocol=2)


@contextlib.contextmanager
def three_nodes(directory):
    """Yields a cluster with a keyspace and a user for each of KINDS."""
    directory.mkdir()
    files = {
        "token": PASSWORD,
        "declarations": "".join(
            f"[keyspace.{name}]\n{setting}\n"
            f'[user.{name}]\npassword = "{PASSWORD}"\ngrants = ["writer"]\nkeyspace = "{name}"\n'
            for name, setting in KINDS.items()
        ),
    }
    for name, text in files.items():
        (directory / name).touch(0o600)
        (directory / name).write_text(text)
    settings = {
        **STEADY,
        "cluster.partitions": 1,
        "access.control": True,
        "access.root_token_file": str(directory / "token"),
        "declarations": str(directory / "declarations"),
    }
    with Cluster(directory / "cluster", 3, settings) as cluster:
        for node in cluster.nodes.values():
            node.client = functools.partial(TokenClient, node.http)
        cluster.start()
        wait(lambda: all(" declared " in node.log_text() for node in cluster.running()), "no users")
        time.sleep(5)  # for the balancing of leaders
        redis.Redis(port=node.resp, password=PASSWORD).config_set("maxmemory", MEMORY)
        yield cluster


def leader_and_followers(cluster, keyspace):
    answer = cluster.nodes[1].client(30).insist("DELETE", f"/v1/kv/none?keyspace={keyspace}")
    group = int(answer.headers["Quorate-Group"])
    return cluster.leader(group), *cluster.followers(group)


@contextlib.contextmanager
def page_cache(directory, server, user, seconds, rate=0):
    """Runs the load in the background. Yields its process, and a dict that gets its results."""
    program = directory / "page_cache"
    if not program.exists():
        subprocess.run(
            [
                "cc",
                "-O2",
                "-pthread",
                pathlib.Path(__file__).with_name("page_cache.c"),
                "-lm",
                "-o",
                program,
            ],
            check=True,
        )
    with subprocess.Popen(
        [program, *map(str, (server.resp, user, PASSWORD, seconds, rate))], stdout=subprocess.PIPE
    ) as process:
        yield process, (results := {})
        results.update(json.load(process.stdout))


def fill(directory, server, user):
    while not login(server, user).info("stats")["evicted_keys"]:
        with page_cache(directory, server, user, 2):
            pass


def bytes_written(servers):
    return sum(
        int(
            re.search(
                r"^write_bytes: (\d+)",
                pathlib.Path(f"/proc/{server.process.pid}/io").read_text(),
                re.M,
            )[1]
        )
        for server in servers
    )


def in_turn(count, measurements):
    """Prints the median of each figure, and its ratio to that of the first measurement."""
    runs = [{name: measure() for name, measure in measurements.items()} for _ in range(count)]
    first = next(iter(measurements))
    for name in measurements:
        cells = []
        for figure in runs[0][name]:
            cells.append(f"{figure} {statistics.median(run[name][figure] for run in runs):.5g}")
            if name != first and all(run[first][figure] for run in runs):
                ratio = statistics.median(run[name][figure] / run[first][figure] for run in runs)
                cells[-1] += f" ({ratio:.2f})"
        print(f"  {name:28}", "; ".join(cells), flush=True)


def rate_case(directory, options):
    def measure(server, user, servers):
        before = bytes_written(servers)
        with page_cache(directory, server, user, options.seconds) as (_, results):
            pass
        written = (bytes_written(servers) - before) / len(servers)
        assert results["hit_rate"] > 0.7, "the cache has lost its values"
        return {
            "requests a second": results["rate"],
            "hit rate": results["hit_rate"],
            "bytes written for each byte set": written / results["bytes_set"],
        }

    theirs = RedisProcess(
        directory,
        [
            'save ""',
            f"maxmemory {MEMORY}",
            "maxmemory-policy allkeys-lru",
            f"user cache on >{PASSWORD} ~* +@all",
        ],
    )
    try:
        fill(directory, theirs, "cache")
        for kind in ("volatile", "durable"):
            with three_nodes(directory / kind) as cluster:
                nodes = leader_and_followers(cluster, kind)
                fill(directory, nodes[0], kind)
                in_turn(
                    options.runs,
                    {
                        "Redis": functools.partial(measure, theirs, "cache", [theirs]),
                        f"{kind}, at the leader": functools.partial(measure, nodes[0], kind, nodes),
                        f"{kind}, at a follower": functools.partial(measure, nodes[1], kind, nodes),
                    },
                )
    finally:
        theirs.kill()


def beside_case(directory, options):
    def measure(cluster, kind):
        node, latencies = leader_and_followers(cluster, kind)[1], []
        client = login(node, "jobs")
        with page_cache(directory, node, kind, options.seconds, PACED_RATE) as (process, results):
            while process.poll() is None:
                begin = time.perf_counter()
                client.set("job", "payload")
                latencies.append((time.perf_counter() - begin) * 1e3)
                time.sleep(0.002)
        time.sleep(options.seconds / 2)  # for the snapshots that are in progress
        percentiles = statistics.quantiles(latencies, n=100)
        return {
            "p50 ms": percentiles[49],
            "p99 ms": percentiles[98],
            "requests a second of the cache": results["rate"],
        }

    with contextlib.ExitStack() as stack:
        clusters = {
            kind: stack.enter_context(three_nodes(directory / kind))
            for kind in ("durable", "volatile")
        }
        for kind, cluster in clusters.items():
            fill(directory, leader_and_followers(cluster, kind)[0], kind)
        in_turn(
            options.runs,
            {
                f"beside a {kind} cache": functools.partial(measure, cluster, kind)
                for kind, cluster in clusters.items()
            },
        )


def local_case(directory, options):
    def get(node, user):
        assert login(node, user).set("flag", "on")
        output = subprocess.check_output(
            [
                "redis-benchmark",
                "--csv",
                "-p",
                str(node.resp),
                "--user",
                user,
                "-a",
                PASSWORD,
                "-c",
                "1",
                "-n",
                str(round(options.seconds * 2_000)),
                "GET",
                "flag",
            ],
            text=True,
            stderr=subprocess.DEVNULL,
        )
        return {"µs": 1e6 / float(list(csv.reader(output.splitlines()))[-1][1])}

    def put(user):
        writer, *readers = (login(node, user) for node in leader_and_followers(cluster, user))
        latencies = []
        for number in range(round(options.seconds * 50)):
            begin = time.perf_counter()
            writer.set("flag", number)
            latencies.append((time.perf_counter() - begin) * 1e6)
            assert [int(reader.get("flag")) for reader in readers * 2] == [number] * 4
        return {"µs": statistics.median(latencies)}

    with three_nodes(directory / "local") as cluster:
        for user, title in (("durable", "default"), ("local", "local reads")):
            leader, follower, _ = leader_and_followers(cluster, user)
            in_turn(
                options.runs,
                {
                    f"GET, {title}, {role}": functools.partial(get, node, user)
                    for role, node in (("leader", leader), ("follower", follower))
                },
            )
        in_turn(
            options.runs,
            {
                "SET, default": functools.partial(put, "durable"),
                "SET, local reads": functools.partial(put, "local"),
            },
        )


CASES = {"rate": rate_case, "beside": beside_case, "local": local_case}


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench volatile",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES, metavar="CASE")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10, help="the length of one measurement")
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    options = parser.parse_args()
    options.dir.mkdir(parents=True, exist_ok=True)
    for name in options.only:
        print(f"{name}:")
        with tempfile.TemporaryDirectory(dir=options.dir.resolve()) as directory:
            CASES[name](pathlib.Path(directory), options)


if __name__ == "__main__":
    main()
