#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The training load for profile-guided optimization (./dev build optimized).

It uses each service on one node and on three. A node writes its profile when it exits.
"""

import pathlib
import subprocess
import tempfile

from cost import ROWS, VALUE, Cluster, Requests, connect

COMMANDS = "set,get,incr,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin"
ROUNDS = 3
KEYS = 5_000  # few enough that most commands find their key, as in production
# This script resembles those of job frameworks: it reads and writes several types, and parses JSON.
SCRIPT = """
local id = redis.call('incr', KEYS[1])
redis.call('pexpire', KEYS[1], 60000)
redis.call('hset', KEYS[2], 'name', cjson.decode(ARGV[1]).name, 'id', id)
return {id, redis.call('hget', KEYS[2], 'name')}
"""
LOADS = [
    ["-t", COMMANDS],
    ["EVAL", SCRIPT, "2", "id:__rand_int__", "job:__rand_int__", '{"name": "mail"}'],
    ["SET", "key:__rand_int__", VALUE, "EX", "600"],
    ["HSET", "user:__rand_int__", "name", VALUE],
    ["ZADD", "board", "__rand_int__", "player:__rand_int__"],
    ["XADD", "events", "*", "body", VALUE],
    ["XREADGROUP", "GROUP", "readers", "one", "COUNT", "1", "STREAMS", "events", ">"],
    ["QUEUE.PRODUCE", "mails", VALUE],
]


def drain_queue(client):
    while messages := client.execute_command("QUEUE.CONSUME", "mails", "COUNT", 8):
        receipts = [message[message.index(b"receipt") + 1] for message in messages]
        assert client.execute_command("QUEUE.ACK", "mails", *receipts) == len(messages)


def train(cluster):
    connect(cluster.nodes[1].resp).xgroup_create("events", "readers", mkstream=True)
    for node in [cluster.leader(), *cluster.followers()[:1]]:
        for depth in (["-n", "5000"], ["-n", "10000", "-P", "16"]):
            for load in LOADS:
                subprocess.run(
                    [
                        "redis-benchmark",
                        "-p",
                        str(node.resp),
                        "-r",
                        str(KEYS),
                        "-d",
                        "100",
                        "-q",
                        *depth,
                        *load,
                    ],
                    check=True,
                    stdout=subprocess.DEVNULL,
                )
        drain_queue(connect(node.resp))
    requests = Requests(cluster.nodes[1])
    for name, row in ROWS.items():
        for number in range(ROUNDS * row.requests):
            getattr(requests, name)(number)


def main():
    for count in (1, 3):
        with (
            tempfile.TemporaryDirectory() as folder,
            Cluster(pathlib.Path(folder), count, {"cluster.partitions": 1}) as nodes,
        ):
            train(nodes.start())
            assert [node.stop() for node in nodes.running()] == [0] * count


if __name__ == "__main__":
    main()
