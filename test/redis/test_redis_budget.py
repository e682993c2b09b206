# SPDX-License-Identifier: Apache-2.0
"""Tests the budget of a log entry. Small requests that would need hours of work or gigabytes of
memory fail with TOOLARGE and change nothing, while large ordinary commands still fit.

Each test prints the processor time and the memory that its command took (pytest -s)."""

import contextlib
import time

import pytest
import redis

from cluster import IS_SANITIZED, STEADY, Cluster
from usage import cpu_seconds, most_resident, resident

SECONDS_MAX = 10
EXTRA_BYTES_MAX = 1 << 30
MILLION = 1_000_000
LONG_NAME = "n" * 4096
ONE_PARTITION = {**STEADY, "cluster.partitions": 1}


@pytest.fixture
def single(directory, keep):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as made:
        yield made.start()
        keep(made)


@pytest.fixture
def three(directory, keep):
    with Cluster(directory, settings=ONE_PARTITION) as made:
        yield made.start()
        keep(made)


def client_of(node):
    return redis.Redis(port=node.resp, socket_timeout=300)


@contextlib.contextmanager
def measured(node, name, timed=True):
    with open(f"/proc/{node.process.pid}/clear_refs", "w", encoding="ascii") as file:
        file.write("5")  # resets the peak of the resident memory
    bytes_before, seconds_before = resident(node), cpu_seconds(node.process)
    begun = time.monotonic()
    yield
    seconds = cpu_seconds(node.process) - seconds_before
    extra = most_resident(node) - bytes_before
    print(
        f"\n{name}: {seconds:.2f} s of processor time in {time.monotonic() - begun:.2f} s, "
        f"at most {extra >> 20} MiB more memory"
    )
    assert IS_SANITIZED or extra < EXTRA_BYTES_MAX  # shadow memory can triple the resident size
    assert not timed or seconds < SECONDS_MAX


def fill(client, command, words_of, count):
    for begin in range(0, count, 10_000):
        numbers = range(begin, min(count, begin + 10_000))
        client.execute_command(*command, *(word for n in numbers for word in words_of(n)))


def scattered(number):
    return number * 7919 % 1_000_003


def transaction(client, commands):
    pipeline = client.pipeline()
    for words in commands:
        pipeline.execute_command(*words)
    return pipeline.execute()


# ---- requests over the budget: each function prepares the keys, and returns the request ----------


def copies_in_multi(client):
    client.rpush("l", bytes(8 << 20))
    return lambda: transaction(client, [("COPY", "l", "d", "REPLACE")] * 400)


def repeated_claims(client):
    client.xadd("x", {"f": "v"}, id="0-1")
    client.xgroup_create("x", LONG_NAME, 0)
    return lambda: client.execute_command(
        "XCLAIM", "x", LONG_NAME, LONG_NAME, 0, *["0-1"] * 400_000, "FORCE", "JUSTID"
    )


def deliveries_to_long_names(client):
    for _ in range(40):
        transaction(client, [("XADD", "x", "*", "f", "v")] * 1_000)
    client.xgroup_create("x", LONG_NAME, 0)
    return lambda: client.xreadgroup(LONG_NAME, LONG_NAME, {"x": ">"})


def union_of_a_long_member(client):
    client.zadd("z", {"m" * (1 << 20): 1})
    return lambda: client.zunionstore("d", ["z"] * 10_000)


def subsequences_in_txn(client):
    client.set("t", "0" * 11_400)
    return lambda: client.execute_command("KV.TXN", *["THEN", 4, "LCS", "t", "t", "LEN"] * 10_000)


def repeated_union(client):
    fill(client, ["ZADD", "z"], lambda n: (scattered(n), n), 50_000)
    return lambda: client.zunionstore("d", ["z"] * 10_000)


def repeated_intersection(client):
    fill(client, ["ZADD", "z"], lambda n: (scattered(n), n), 50_000)
    return lambda: client.zinterstore("d", ["z"] * 10_000)


def repeated_bitop(client):
    client.set("b", bytes(8 << 20))
    return lambda: client.bitop("XOR", "d", *["b"] * 2_000)


def repeated_sketch(client):
    fill(client, ["PFADD", "h"], lambda n: (n,), 20_000)
    return lambda: client.pfmerge("d", *["h"] * 500_000)


def scans_in_multi(client):
    fill(client, ["ZADD", "z"], lambda n: (scattered(n), n), MILLION)
    return lambda: transaction(client, [("SET", "d", 1)] + [("ZINTERCARD", 1, "z")] * 10_000)


def unions_in_multi(client):
    fill(client, ["ZADD", "z"], lambda n: (scattered(n), n), MILLION)
    return lambda: transaction(client, [("ZUNIONSTORE", "d", 1, "z")] * 100)


def sorts_in_multi(client):
    fill(client, ["RPUSH", "l"], lambda n: (f"{scattered(n):040}",), MILLION)
    return lambda: transaction(client, [("SORT", "l", "ALPHA", "LIMIT", 0, 1, "STORE", "d")] * 100)


MEMORY_BOMBS = [copies_in_multi, repeated_claims, deliveries_to_long_names, union_of_a_long_member]
TIME_BOMBS = [
    subsequences_in_txn,
    repeated_union,
    repeated_intersection,
    repeated_bitop,
    repeated_sketch,
    scans_in_multi,
    unions_in_multi,
    sorts_in_multi,
]


def expect_refusal(cluster, bomb, timed):
    node = cluster.running()[0]
    client = client_of(node)
    request = bomb(client)
    with measured(node, bomb.__name__, timed), pytest.raises(redis.ResponseError, match="TOOLARGE"):
        request()
    assert not client.exists("d")
    assert client.set("after", 1)


@pytest.mark.parametrize("bomb", MEMORY_BOMBS)
def test_a_command_that_would_need_gigabytes_of_memory_is_refused(single, bomb, timed):
    expect_refusal(single, bomb, timed)


@pytest.mark.soak
@pytest.mark.parametrize("bomb", TIME_BOMBS)
def test_a_command_that_would_run_for_hours_is_refused(single, bomb):
    expect_refusal(single, bomb, timed=True)


@pytest.mark.unsanitized
def test_keys_that_were_chosen_to_collide_cost_no_more_than_others(single):
    # A block that ends with this word makes hash64() forget the bytes before it. The key follows a
    # prefix in the table, so all alignments are tried.
    erasing = (0xA0761D6478BD642F).to_bytes(8, "little")
    node = single.nodes[1]
    before = cpu_seconds(node.process)
    for padding in range(16):
        client_of(node).mset(
            {
                b"%016d" % n + b"x" * padding + erasing + b"y" * 16: b""
                for n in range(40_000 if padding == 7 else 4_000)
            }
        )
    assert cpu_seconds(node.process) - before < 2


@pytest.mark.soak
@pytest.mark.unsanitized
def test_a_transaction_refused_as_too_expensive_stays_unapplied_after_a_restart(three):
    client = client_of(three.running()[0])
    client.set("t", "0" * 11_400)
    with pytest.raises(redis.ResponseError, match="TOOLARGE.*work"):
        client.execute_command(
            "KV.TXN", "THEN", 3, "SET", "d", 1, *["THEN", 4, "LCS", "t", "t", "LEN"] * 100
        )
    three.wait_caught_up()
    node = three.running()[0]
    node.kill()
    node.start()
    three.wait_healthy()
    three.wait_caught_up()
    assert not client_of(node).exists("d")


# ---- ordinary work -------------------------------------------------------------------------------


@pytest.mark.soak
@pytest.mark.parametrize(
    "words, reply",
    [
        ("ZUNIONSTORE d 2 z z", MILLION),
        ("ZINTERSTORE d 2 z z", MILLION),
        ("COPY z d", 1),
        ("SORT z ALPHA STORE d", MILLION),
        ("ZREMRANGEBYRANK z 1 -1", MILLION - 1),
    ],
)
def test_a_command_on_a_million_elements_fits_into_the_budget(single, words, reply):
    node = single.running()[0]
    client = client_of(node)
    fill(client, ["ZADD", "z"], lambda n: (scattered(n), f"{n:067}"), MILLION)
    with measured(node, words):
        assert client.execute_command(*words.split()) == reply


@pytest.mark.soak
def test_a_transaction_can_flush_two_million_keys_and_trim_a_million_elements(single):
    node = single.running()[0]
    client = client_of(node)
    fill(client, ["RPUSH", "l"], lambda n: (f"{n:070}",), MILLION)
    with measured(node, "LTRIM"):
        assert client.ltrim("l", -1, -1)
    fill(client, ["MSET"], lambda n: (n, 1), 2 * MILLION)
    with measured(node, "FLUSHALL in MULTI"):
        assert transaction(client, [("FLUSHALL",), ("DBSIZE",)]) == [True, 0]


@pytest.mark.soak
def test_ten_million_elements_or_keys_can_be_deleted(single):
    node = single.running()[0]
    client = client_of(node)
    fill(client, ["RPUSH", "l"], lambda n: (n,), 10 * MILLION)
    with measured(node, "DEL"):
        assert client.delete("l") == 1
    fill(client, ["MSET"], lambda n: (n, 1), 10 * MILLION)
    with measured(node, "FLUSHALL", timed=False):  # spans many log entries
        assert client.flushall()
    assert client.dbsize() == 0
