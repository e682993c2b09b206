# SPDX-License-Identifier: Apache-2.0
"""Clients at every node that look for stale values, while a test injects faults.

Every SET writes a new value. So once a client has seen a value, and a later operation has seen
another value or none, the first value must never be seen again.
"""

import bisect
import collections
import contextlib
import itertools
import random
import threading
import time

import redis

from network import inside
from waiting import wait_until

KEYS = [f"page:{number}" for number in range(4)]
Sighting = collections.namedtuple("Sighting", "begin end value node")


def use(node, keyspace, timeout=60, **options):
    """Returns a client that does not retry, and whose connections all use the keyspace."""

    def on_connect(connection):
        connection.on_connect()
        connection.send_command("KV.USE", keyspace)
        connection.read_response()

    return redis.Redis(
        port=node.resp,
        socket_timeout=timeout,
        redis_connect_func=on_connect,
        retry=None,
        **{"protocol": 2, **options},
    )


def find_stale(sightings):
    """Returns three sightings of a key that show a value returning, or None."""
    sightings = sorted(sightings, key=lambda each: each.begin)
    by_value = collections.defaultdict(list)
    for each in sightings:
        by_value[each.value].append(each)
    by_value.pop(None, None)
    for same in by_value.values():
        first, last = min(same, key=lambda each: each.end), same[-1]
        bounds = (
            bisect.bisect(sightings, at, key=lambda each: each.begin)
            for at in (first.end, last.begin)
        )
        for other in sightings[slice(*bounds)]:
            if other.value != first.value and other.end < last.begin:
                return first, other, last
    return None


class StalenessCheck:
    """A context manager that runs two clients at each node, and checks their results on exit."""

    def __init__(self, cluster, keyspace):
        self.keyspace, self.values, self.writes = keyspace, itertools.count(), 0
        self.sightings = {key: [] for key in KEYS}
        self.stopped = threading.Event()
        # A client that only reads is never stuck in a write, so it notices a deposed leader.
        self.threads = [
            threading.Thread(target=self.run, args=(node, write_share))
            for node in cluster.nodes.values()
            for write_share in (0, 0.2)
        ]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        for sightings in self.sightings.values():
            assert kind is not None or find_stale(sightings) is None

    def wait_for_writes(self, count=40):
        goal = self.writes + count
        wait_until(lambda: self.writes >= goal)

    def run(self, node, write_share):
        with inside(node.namespace) if node.namespace else contextlib.nullcontext():
            client = use(node, self.keyspace, timeout=2)
            while not self.stopped.wait(0.002):
                with contextlib.suppress(redis.RedisError):
                    begin = time.monotonic()
                    operation = self.write if random.random() < write_share else self.read
                    for key, value in operation(client).items():
                        self.sightings[key].append(
                            Sighting(begin, time.monotonic(), value, node.number)
                        )

    def write(self, client):
        key, value = random.choice(KEYS), b"%d" % next(self.values)
        client.set(key, value)
        self.writes += 1
        return {key: value}

    @staticmethod
    def read(client):
        keys = random.sample(KEYS, random.choice((1, 1, 3)))
        return dict(zip(keys, client.mget(keys) if len(keys) > 1 else [client.get(*keys)]))
