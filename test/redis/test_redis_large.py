# SPDX-License-Identifier: Apache-2.0
"""Large responses, transactions and requests work at every node. Redis judges the responses.

The soak test prints how long other clients wait during a read of 128 MiB, and how much memory the
nodes need for it (pytest -s)."""

import concurrent.futures
import contextlib
import socket
import time
import types
import zlib

import pytest
import redis

from cluster import STEADY, Cluster
from redis_random import real_redis
from usage import most_resident, resident

MIB = 1 << 20
END = b"$7\r\nthe end\r\n"


def encoded(*commands):
    words = [command.split() if isinstance(command, str) else command for command in commands]
    return b"".join(redis.Connection().pack_commands(words))


def request(port, *commands):
    link = socket.create_connection(("127.0.0.1", port), timeout=120)
    link.sendall(encoded(*commands, ("ECHO", "the end")))
    return link


def summary(link):
    """Reads all responses, and returns their size, checksum and last bytes."""
    size, checksum, tail = 0, 0, b""
    with link:
        while not tail.endswith(END):
            piece = link.recv(MIB)
            assert piece, "the connection was closed"
            size, checksum = size + len(piece), zlib.crc32(piece, checksum)
            tail = (tail + piece[-400:])[-400:]
    return size - len(END), checksum, tail.removesuffix(END)


def ask(port, *commands):
    return summary(request(port, *commands))


def client_of(node):
    return redis.Redis(port=node.resp, protocol=2, socket_timeout=120, retry=None)


def roles_in(cluster, judge):
    """Names the nodes by their roles in the first partition, which has the hash tag {b}."""
    leader = cluster.leader()
    voters = next(row["voters"] for row in leader.status()["groups"] if row["id"] == 1)
    return types.SimpleNamespace(
        leader=leader,
        judge=judge,
        cluster=cluster,
        follower=next(node for node in cluster.followers() if node.number in voters),
        no_replica=next(node for node in cluster.running() if node.number not in voters),
    )


@contextlib.contextmanager
def four_nodes(directory):
    with Cluster(directory / "cluster", 4, STEADY) as cluster, real_redis(directory) as judge:
        yield roles_in(cluster.start(), judge)


def write_to_both(nodes, *commands):
    assert ask(nodes.leader.resp, *commands) == ask(nodes.judge, *commands)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with four_nodes(tmp_path_factory.mktemp("large")) as made:
        write_to_both(
            made,
            ("HSET", "{b}hash", "f", b"h" * MIB),
            ("SET", "{b}text", b"t" * MIB),
            *[("XADD", "{b}stream", n, "f", bytes([n]) * MIB) for n in range(1, 18)],
        )
        yield made


def read_of(mebibytes):
    return "HMGET {b}hash" + " f" * mebibytes


@pytest.mark.parametrize("role", ["leader", "follower", "no_replica"])
@pytest.mark.parametrize(
    "commands",
    [
        ["XRANGE {b}stream - +"],
        ["XREAD BLOCK 0 STREAMS {b}stream 0"],
        [
            "WATCH {b}missing",
            "MULTI",
            *["GET {b}text"] * 17,
            "LLEN {b}text",
            "TYPE {b}hash",
            "EXEC",
        ],
        ["MULTI", read_of(9), "UNWATCH", read_of(9), "EXEC"],
        ["SET {b}n 0", read_of(16), "INCR {b}n", "GET other", read_of(17), "INCR {b}n"],
    ],
    ids=["alone", "blocking", "transaction", "transaction_in_parts", "between_writes"],
)
def test_a_response_that_is_larger_than_a_frame_equals_that_of_redis(nodes, role, commands):
    expected = ask(nodes.judge, *commands)
    assert expected[0] > 16 * MIB
    assert ask(getattr(nodes, role).resp, *commands) == expected


def test_a_transaction_whose_whole_response_does_not_fit_is_undone(nodes):
    client = client_of(nodes.follower)
    for _ in range(16):
        client.xadd("{b}undone", {"field": bytes(MIB)})
    for commands in ["XREAD STREAMS {b}undone 0"], ["GET {b}undone"] * 10_001:
        assert (
            b"-TOOLARGE" in ask(nodes.follower.resp, "MULTI", *commands, "DEL {b}undone", "EXEC")[2]
        )
        assert client.xlen("{b}undone") == 16


def test_the_error_beyond_the_limit_names_the_paging_command_and_is_counted(nodes):
    node = nodes.no_replica
    assert ask(node.resp, read_of(129))[2] == (
        b"-TOOLARGE the response would have more than "
        b"128 MiB; read the hash in pages with HSCAN\r\n"
    )
    assert b"\nquorate_resp_too_large_total 1\n" in node.client().get("/metrics").body
    script = ("EVAL_RO", "return redis.call('xrange', KEYS[1], '-', '+')", 1, "{b}stream")
    assert b"more than 15 MiB" in ask(node.resp, script)[2]


def test_a_slow_reader_gets_a_consistent_response_and_does_not_block_writes(nodes):
    expected = ask(nodes.judge, read_of(128))
    slow = request(nodes.follower.resp, read_of(128))
    assert slow.recv(1, socket.MSG_PEEK) == b"*"
    write_to_both(nodes, ("HSET", "{b}hash", "f", b"i" * MIB))
    assert summary(slow) == expected


@pytest.mark.soak
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_read_waits_for_the_memory_of_a_client_that_has_stopped_reading(nodes, role):
    stuck = request(getattr(nodes, role).resp, read_of(128))
    assert stuck.recv(1, socket.MSG_PEEK) == b"*"
    assert ask(nodes.follower.resp, read_of(128)) == ask(nodes.judge, read_of(128))
    with pytest.raises((AssertionError, ConnectionError)):
        summary(stuck)


def test_keys_can_list_more_than_fits_into_a_frame(nodes):
    client = client_of(nodes.follower)
    keys = [b"{b}long%04000d" % n for n in range(4_400)]
    for part in keys[:2_200], keys[2_200:]:
        client.mset(dict.fromkeys(part, ""))
    assert sorted(client.keys("{b}long*")) == keys


@pytest.mark.soak
@pytest.mark.unsanitized
def test_a_transaction_can_watch_and_set_more_keys_than_one_batch_has(nodes):
    keys = [f"{{b}}{n:017}" for n in range(100_000)]
    client = client_of(nodes.follower)
    with client.pipeline() as pipe:
        for key in keys:
            pipe.set(key, "v" * 64)
        assert pipe.execute() == [True] * len(keys)
    watch, change = ("WATCH", *keys[:40_000]), ("SET", keys[39_999], "changed")
    assert ask(nodes.follower.resp, watch, "MULTI", change, "EXEC")[2].endswith(b"*1\r\n+OK\r\n")
    assert ask(nodes.follower.resp, watch, change, "MULTI", change, "EXEC")[2].endswith(b"*-1\r\n")


def test_an_oversized_request_gets_its_error(nodes):
    huge = ("HSET", "{b}huge", "f", bytes(40 * MIB))
    lines = ask(nodes.leader.resp, "MULTI", "SET {b}huge 1", huge, "EXEC", "EXISTS {b}huge")[2]
    assert [line.split()[0] for line in lines.splitlines()] == [
        b"+OK",
        b"+QUEUED",
        b"-TOOLARGE",
        b"-EXECABORT",
        b":0",
    ]
    with socket.create_connection(("127.0.0.1", nodes.leader.http), timeout=30) as link:
        link.sendall(
            b"PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b"
            % (40 * MIB, huge[-1])
        )
        assert link.recv(100).startswith(b"HTTP/1.1 413")


# ---- the cost of the largest read ----------------------------------------------------------------


def longest_wait(node, key, reading):
    client, longest = client_of(node), 0
    while not reading.done():
        begun = time.monotonic()
        client.incr(key)
        longest = max(longest, time.monotonic() - begun)
        time.sleep(0.005)
    return longest


def measure_read(nodes, node, command):
    """Returns the response, the longest waits in the same and in another partition, and the
    largest growth of a node's memory."""
    before = {}
    for each in nodes.leader, node:
        with open(f"/proc/{each.process.pid}/clear_refs", "w", encoding="ascii") as file:
            file.write("5")  # resets the peak of the resident memory
        before[each] = resident(each)
    with concurrent.futures.ThreadPoolExecutor(5) as pool:
        reading = pool.submit(ask, node.resp, command)
        waits = [
            [pool.submit(longest_wait, each, key, reading) for each in before]
            for key in ("{b}counter", "{a}counter")
        ]
    same, other = (max(each.result() for each in partition) for partition in waits)
    return reading.result(), same, other, max(most_resident(n) - before[n] for n in before)


@pytest.mark.soak
@pytest.mark.unsanitized
@pytest.mark.parametrize(
    "count, add, words_of, read",
    [
        (16, "RPUSH", lambda n: [bytes([n]) * 8 * MIB], "LRANGE {b}k 0 -1"),
        (4 * MIB, "RPUSH", lambda n: [b"e%024d" % n], "LRANGE {b}k 0 -1"),
        (2 * MIB, "ZADD", lambda n: [n * 7919 % 1_000_003, b"m%056d" % n], "ZRANGE {b}k 0 -1"),
    ],
    ids=["few_large", "many_small", "sorted_set"],
)
def test_a_read_of_128_mib_takes_little_time_and_memory(tmp_path, count, add, words_of, read):
    with four_nodes(tmp_path) as nodes:
        step = max(1, count // 256)
        for begin in range(0, count, step):
            words = [word for n in range(begin, begin + step) for word in words_of(n)]
            write_to_both(nodes, (add, "{b}k", *words))
        nodes.cluster.wait_caught_up()
        roles = roles_in(nodes.cluster.wait_settled(), nodes.judge)  # a busy disk moves leaders
        expected = ask(nodes.judge, read)
        assert expected[0] >= 128 * MIB
        is_cheap = True
        for role in "leader", "follower", "no_replica":
            response, same, other, extra = measure_read(roles, getattr(roles, role), read)
            assert response == expected
            print(
                f"\n{read.split()[0]} of {count} elements, {role}: others wait {same:.3f} s in "
                f"the same partition, {other:.3f} s in another; "
                f"extra memory {extra / expected[0]:.2f} times the response"
            )
            is_cheap = is_cheap and same <= 1 and other <= 0.2 and extra <= 2 * expected[0]
        assert is_cheap
