# SPDX-License-Identifier: Apache-2.0
"""Fills a node with a random mix of data, in a control group of twice its memory limit. The kernel
kills the node if a start or a command needs more memory than that."""

import contextlib
import itertools
import os
import random
import time

import pytest
import redis

from cluster import GROUPS, STEADY, Cluster
from node_metrics import metric
from spill import (
    drop_page_cache,
    limit_memory,
    own_memory_cgroup,
    restart,
    restart_from_snapshot,
    spilled_bytes,
)
from usage import most_resident
from waiting import wait_until

pytestmark = [pytest.mark.soak, pytest.mark.unsanitized]

MIB = 1 << 20
LIMIT = 128 * MIB
# No reply is larger than a request may be, which is less than a quarter of the limit.
REPLY_BYTES, REPLY_VALUES = 6 * MIB, 4_000
NOISE = random.Random(0).randbytes(MIB).hex()
KEYSPACES = [f"space{number}" for number in range(GROUPS)]


class Dataset:
    """Numbered values of one type and size, in a random keyspace."""

    def __init__(self, node, total_bytes):
        self.node, self.keyspace = node, random.choice(KEYSPACES)
        self.name = type(self).__name__.lower()
        self.size = random.choice((1_000, 2_000, 10_000) if total_bytes > LIMIT else (700, 1_500))
        self.count = int(total_bytes) // self.size
        self.reply_count = min(REPLY_VALUES, REPLY_BYTES // self.size, self.count // 2)

    def value(self, number):
        begin = number * 7_919 % MIB
        return f"{number}:{NOISE[begin : begin + self.size]}"[: self.size]

    def connect(self):
        client = redis.Redis(
            port=self.node.resp,
            protocol=2,
            socket_timeout=300,
            retry=None,
            decode_responses=True,
            single_connection_client=True,
        )
        client.execute_command("KV.USE", self.keyspace)
        return client

    def post(self, verb, **body):
        with contextlib.closing(self.node.client(300)) as client:
            response = client.post(f"/v1/kv:{verb}?keyspace={self.keyspace}", body)
        assert response.ok, response
        return response.json()

    def fill(self):
        with self.connect() as client:
            for numbers in itertools.batched(range(self.count), 128):
                wait_until(lambda numbers=numbers: self.is_accepted(client, numbers))

    def is_accepted(self, client, numbers):
        """A producer may be refused until the node has spilled."""
        with contextlib.suppress(redis.OutOfMemoryError):
            self.add(client, numbers)
            return True
        return False

    def check_reads(self, is_cold=False):
        """Each function of readers() returns the values with the numbers that it is paired with."""
        with self.connect() as client:
            for numbers, read in self.readers(client):
                if is_cold:
                    drop_page_cache(self.node)
                before = cold_reads(self.node)
                assert read() == list(map(self.value, numbers))
                assert cold_reads(self.node) - before <= 2 * len(numbers) + 100


class Strings(Dataset):
    def key(self, number):
        return f"string:{number:08}"

    def add(self, client, numbers):
        client.mset({self.key(number): self.value(number) for number in numbers})

    def readers(self, client):
        numbers = random.sample(range(self.count), self.reply_count)
        keys = list(map(self.key, numbers))
        yield numbers, lambda: client.mget(keys)
        yield numbers, lambda: client.execute_command("READ", "EVENTUAL", "MGET", *keys)
        yield (
            numbers,
            lambda: client.eval("return redis.call('mget', unpack(KEYS))", len(keys), *keys),
        )
        yield numbers, lambda: values_of(self.post("get_many", keys=keys))
        yield range(500), lambda: values_of(self.post("scan", prefix="string:", limit=500))

    def remove(self, client):
        for numbers in itertools.batched(range(self.count // 2), 10_000):
            assert client.delete(*map(self.key, numbers)) == len(numbers)
        wait_until(lambda: not self.post("delete_range", prefix="string:").get("more"))
        assert not client.exists(self.key(self.count - 1))


class List(Dataset):
    def add(self, client, numbers):
        client.rpush(self.name, *map(self.value, numbers))

    def readers(self, client):
        yield range(self.reply_count), lambda: client.lrange(self.name, 0, self.reply_count - 1)

    def remove(self, client):
        assert client.ltrim(self.name, -1, -1)
        assert client.lrange(self.name, 0, -1) == [self.value(self.count - 1)]


class Hash(Dataset):
    def add(self, client, numbers):
        client.hset(self.name, mapping={number: self.value(number) for number in numbers})

    def readers(self, client):
        numbers = random.sample(range(self.count), self.reply_count)
        yield numbers, lambda: client.hmget(self.name, numbers)

    def remove(self, client):
        assert client.hdel(self.name, *range(self.count)) == self.count


class Stream(Dataset):
    def add(self, client, numbers):
        script = (
            "for _, value in ipairs(ARGV) do redis.call('xadd', KEYS[1], '*', 'value', value) end"
        )
        client.eval(script, 1, self.name, *map(self.value, numbers))

    def readers(self, client):
        def read():
            return [entry["value"] for _, entry in client.xrange(self.name, count=self.reply_count)]

        yield range(self.reply_count), read

    def remove(self, client):
        assert client.xtrim(self.name, 1, approximate=False) == self.count - 1


class SortedSet(Dataset):
    """Its members cannot spill."""

    def add(self, client, numbers):
        client.zadd(self.name, {self.value(number): number for number in numbers})

    def readers(self, client):
        yield range(100), lambda: client.zrange(self.name, 0, 99)

    def remove(self, client):
        assert client.delete(self.name) == 1


def values_of(response):
    return [item["value"] for item in response["items"]]


def cold_reads(node):
    time.sleep(0.3)  # for the next update of the metrics
    return metric(node, "quorate_state_cold_reads_total")


@pytest.fixture
def cluster(directory):
    if (parent := own_memory_cgroup()) is None:
        pytest.skip("unsupported here: cannot create a memory control group")
    group = parent / f"quorate-test-{os.getpid()}"
    try:
        with Cluster(directory, 1, {**STEADY, "memory.state_max": LIMIT}) as made:
            limit_memory(made.nodes[1], group, 2 * LIMIT)
            yield made.start()
    finally:
        group.rmdir()


@pytest.fixture
def datasets(cluster):
    node = cluster.nodes[1]
    with contextlib.closing(node.client(60)) as client:
        for name in KEYSPACES:
            assert client.post("/v1/keyspaces", {"name": name, "partitions": 1}).ok
    shares = {List: (2, 2.5), Strings: (0.6, 0.9), Hash: (0.1, 0.3), Stream: (0.1, 0.3)}
    made = [kind(node, random.uniform(*share) * LIMIT) for kind, share in shares.items()]
    random.shuffle(made)
    # A sorted set stores each member twice. Its keyspace is the one that is loaded last.
    made.append(SortedSet(node, random.uniform(0.28, 0.3) * LIMIT))
    made[-1].keyspace = KEYSPACES[-1]
    for dataset in made:
        dataset.fill()
    assert spilled_bytes(node) > 2 * LIMIT
    return made


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_a_full_node_starts_again_in_the_same_memory(cluster, datasets, policy):
    for dataset in datasets:
        with dataset.connect() as client:
            client.config_set("maxmemory-policy", policy)
    for start in random.sample((restart, restart_from_snapshot), 2):
        start(cluster)
        assert most_resident(cluster.nodes[1]) < 1.5 * LIMIT
    for dataset in datasets:
        dataset.check_reads()


def test_the_largest_reads_cost_in_proportion_to_their_size(datasets):
    for dataset in datasets:
        dataset.check_reads(is_cold=True)


def test_new_ttls_of_large_cold_strings_need_no_memory_for_their_values(cluster):
    """The leader rolls a script back before it applies its effects, so each key changes often."""
    keys = [f"{{tag}}{number}" for number in range(3 * LIMIT // MIB)]
    script = (
        "for _, key in ipairs(KEYS) do redis.call('persist', key) end "
        "for _, key in ipairs(KEYS) do redis.call('expire', key, 9000) end"
    )
    with redis.Redis(port=cluster.nodes[1].resp, socket_timeout=300, retry=None) as client:
        for key in keys:
            client.set(key, NOISE[:MIB], ex=3_000)
        try:
            client.eval(script, 200, *keys[:200])
            renewed = keys[:200]
        except redis.ResponseError as error:  # on a slow machine; that rolls the script back too
            assert "more than 5 seconds" in str(error)
            renewed = []
        assert [key for key in keys if client.ttl(key) > 3_000] == renewed
        assert min(map(client.ttl, keys)) > 0
        assert client.get(keys[0]).decode() == NOISE[:MIB]
    restart(cluster)


def test_the_largest_removals_need_no_memory_for_the_cold_values(cluster, datasets):
    for dataset in random.sample(datasets, len(datasets)):
        with dataset.connect() as client:
            dataset.remove(client)
    restart(cluster)
