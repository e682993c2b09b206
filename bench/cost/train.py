#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The training load for profile-guided optimization (./dev build optimized).

It uses each service on one node and on three. A node writes its profile when it exits.
"""
import pathlib
import subprocess
import tempfile

from cost import ROWS, Cluster, Requests

COMMANDS = "set,get,incr,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin"
ROUNDS = 3


def train(cluster):
    for node in cluster.running()[:2]:
        for load in (["-n", "5000"], ["-n", "10000", "-P", "16"]):
            subprocess.run(["redis-benchmark", "-p", str(node.resp), "-t", COMMANDS, "-r", "100000",
                            "-d", "100", "-q", *load], check=True, stdout=subprocess.DEVNULL)
    requests = Requests(cluster.nodes[1])
    for name, row in ROWS.items():
        for number in range(ROUNDS * row.requests):
            getattr(requests, name)(number)


def main():
    for count in (1, 3):
        with tempfile.TemporaryDirectory() as folder, Cluster(pathlib.Path(folder), count) as nodes:
            train(nodes.start())
            assert [node.stop() for node in nodes.running()] == [0] * count


if __name__ == "__main__":
    main()
