# SPDX-License-Identifier: Apache-2.0
"""Sends valid commands of every kind to every kind of keyspace, while leaders move and keyspaces
are changed, dropped and created again. No node may stop, and the replicas must stay equal."""

import collections
import concurrent.futures
import contextlib
import json
import random
import threading

from client import Lost, NotSent
from cluster import GROUPS
from redis_attacks import SLOW_SCRIPTS
from redis_random import Connection, Difference, Step, encoded, load_families

KEYSPACES = {
    "durable": {},
    "local": {"local_reads": True},
    "volatile": {"volatile": True},
    "volatile-local": {"volatile": True, "local_reads": True},
}
QUOTAS = (20_000, 2_000_000)
CLIENTS = 2 * len(KEYSPACES)
PIPELINES_PER_FAULT = 40
FAILURES = (b"-INTERNAL", b"-CORRUPT")
POOLS = {
    "short": [1, 2, 10, 50],
    "large": ["x" * 3000, "y" * 3000],
    "policy": ["allkeys-lru", "allkeys-lfu", "volatile-ttl", "noeviction"],
    "number": lambda chance: chance.randrange(10_000),
}
# The comparison with Redis lacks these steps, because their results depend on time or on Quorate.
OWN_STEPS = [
    "SET key large [ PX short ]",
    "SET number large PX short",
    "PEXPIRE key short",
    "GET key",
    "HSET key 'f large ; HPEXPIRE key short FIELDS 1 'f",
    "MSET '{k}a large '{k}b large ; LCS '{k}a '{k}b LEN",
    "( BLPOP | BZPOPMIN ) key 0.01",
    "XREAD BLOCK short STREAMS key '$",
    "( FLUSHALL | FLUSHDB ) [ ASYNC ]",
    "WATCH key",
    "CONFIG SET 'maxmemory-policy policy",
    "CONFIG SET 'notify-keyspace-events KEA",
    "CLIENT TRACKING ( ON | ON BCAST | OFF )",
    "PUBLISH key large",
    "ONCE number INCR key",
    "READ ( FOLLOWER | EVENTUAL | BOUNDED short ) GET key",
    "KV.PUT key large",
    "KV.GET key",
    "WAIT 2 short",
    "SCRIPT ( FLUSH | KILL )",
]


def expiring_keys(chance):
    """As in a cache, some key is always about to expire."""
    return [
        [b"SET", b"%d" % chance.randrange(10_000), b"v", b"PX", b"%d" % chance.randint(1, 300)]
        for _ in range(10)
    ]


class Fuzzer:
    def __init__(self, cluster):
        self.cluster = cluster
        self.shared_steps = [step for family in load_families()[0].values() for step in family]
        self.own_steps = [Step("!" + entry, POOLS) for entry in OWN_STEPS]
        self.answered = threading.Semaphore(0)  # counts the pipelines that have had all replies
        self.replies = collections.Counter()  # by keyspace and first byte
        self.is_stopped = False

    def pipeline(self, chance):
        if chance.random() < 0.1:
            return [[b"EVAL", chance.choice(SLOW_SCRIPTS), b"1", b"{k}set"]]
        steps = [
            chance.choice(chance.choice((self.shared_steps, self.own_steps)))
            for _ in range(chance.choice((1, 4, 20)))
        ]
        commands = [words for step in steps for words in step.commands(chance)]
        if chance.random() < 0.1:
            return [[b"MULTI"], *commands, [b"EXEC"]]
        if chance.random() < 0.1:
            return [[b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *it] for it in commands]
        return commands

    def run_client(self, keyspace, chance):
        """Like a client library, it goes on at another node when its connection breaks."""
        while not self.is_stopped:
            with contextlib.suppress(OSError, Difference):
                connection = Connection(chance.choice(list(self.cluster.nodes.values())).resp)
                with connection.socket:
                    connection.ask(f"HELLO {chance.choice((2, 3))}")
                    if connection.ask(f"KV.USE {keyspace}") == "+OK":
                        self.use_connection(connection, keyspace, chance)

    def use_connection(self, connection, keyspace, chance):
        while not self.is_stopped and chance.random() < 0.98:
            commands = [*self.pipeline(chance), *expiring_keys(chance), [b"ECHO", b"the end"]]
            connection.socket.sendall(encoded(commands))
            while (reply := connection.receive()) != b"$7\r\nthe end\r\n":
                assert not reply.startswith(FAILURES), reply
                self.replies[keyspace, reply[:1]] += 1
            self.answered.release()

    def call(self, method, path, body=None):
        client = random.choice(self.cluster.running()).client(60)
        with contextlib.closing(client), contextlib.suppress(NotSent, Lost):
            answer = client.insist(method, path, body and json.dumps(body))
            assert answer.status != 500, answer

    def create(self, name, partitions=1):
        self.call(
            "POST",
            "/v1/keyspaces",
            {"name": name, "partitions": partitions, "bytes_max": QUOTAS[-1], **KEYSPACES[name]},
        )

    def move_leader(self, _):
        self.call(
            "POST",
            "/cluster/transfer",
            {"group": random.randint(1, GROUPS), "to": random.randint(1, 3)},
        )

    def create_again(self, name):
        self.call("DELETE", f"/v1/keyspaces/{name}")
        self.create(name, random.choice((1, 1, 2)))

    def change_quota(self, name):
        self.call("PUT", f"/v1/keyspaces/{name}", {"bytes_max": random.choice(QUOTAS)})

    def wait_for_pipelines(self, clients):
        for _ in range(PIPELINES_PER_FAULT):
            while not self.answered.acquire(timeout=0.1):
                self.check(clients)
        self.check(clients)

    def check(self, clients):
        for node in self.cluster.nodes.values():
            assert node.running, f"node {node.number} has stopped: {node.log_text()[-500:]}"
        for client in clients:
            if client.done():
                client.result()


def test_valid_commands_stop_no_node_while_leaders_move_and_keyspaces_change(cluster, rounds):
    fuzzer = Fuzzer(cluster)
    for name in KEYSPACES:
        fuzzer.create(name)
    faults = [fuzzer.move_leader, fuzzer.move_leader, fuzzer.create_again, fuzzer.change_quota]
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        clients = [
            pool.submit(fuzzer.run_client, name, random.Random(random.random()))
            for name in [*KEYSPACES] * (CLIENTS // len(KEYSPACES))
        ]
        try:
            for number in range(rounds(2_000, quick=12)):
                fuzzer.wait_for_pipelines(clients)
                faults[number % len(faults)](random.choice(list(KEYSPACES)))
        finally:
            fuzzer.is_stopped = True
    fuzzer.check(clients)
    cluster.wait_caught_up()
    for name in KEYSPACES:
        assert fuzzer.replies[name, b"+"] + fuzzer.replies[name, b":"] > 0, fuzzer.replies
