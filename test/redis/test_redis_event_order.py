# SPDX-License-Identifier: Apache-2.0
"""Scenarios of two connections, in which the order of events must be that of a real Redis. They
run at the leader, at a follower and at a node without a replica."""

import socket

import pytest

from cluster import STEADY, Cluster
from redis_servers import OneRedis

ROUNDS = 200


class Link:
    """A connection that shows which bytes arrive together."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), 120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.ask("HELLO 3\r\nPING", b"+PONG\r\n")

    def send(self, lines):
        self.socket.sendall(lines.encode() + b"\r\n")

    def ask(self, lines, end):
        """Returns all that has arrived by the time that `end` does."""
        self.send(lines)
        received = b""
        while end not in received:
            received += (piece := self.socket.recv(1 << 20))
            assert piece
        return received


def is_invalidated(key, received):
    """A slow machine may get an invalidation of all keys instead."""
    return any(
        b"invalidate\r\n" + keys in received
        for keys in (b"*1\r\n$%d\r\n%s\r\n" % (len(key), key.encode()), b"_\r\n")
    )


def own_write(client, _, key):
    client.ask(f"CLIENT TRACKING ON\r\nGET {key}", b"_\r\n")
    return is_invalidated(key, client.ask(f"SET {key} 1", b"+OK\r\n"))


def own_write_in_a_pipeline(client, _, key):
    client.ask(f"CLIENT TRACKING ON\r\nGET {key}", b"_\r\n")
    received = client.ask(f"INCR {key}\r\nBLPOP {key}-list 0.001", b":1\r\n")
    client.ask("ECHO done", b"done\r\n")
    return is_invalidated(key, received)


def own_write_in_a_transaction(client, _, key):
    client.ask(f"CLIENT TRACKING ON\r\nGET {key}", b"_\r\n")
    return is_invalidated(key, client.ask(f"MULTI\r\nINCR {key}\r\nEXEC", b"*1\r\n:1\r\n"))


def publish_after_an_unconfirmed_subscription(
    subscriber, publisher, channel, command="PUBLISH {} hello"
):
    subscriber.send(f"SUBSCRIBE {channel}-other\r\nSUBSCRIBE {channel}")
    publisher.ask("PING", b"+PONG\r\n")  # the server has now read the other connection
    publisher.ask("PING", b"+PONG\r\n")
    receivers = publisher.ask(command.format(channel), b"\r\n")
    return receivers, receivers == b":1\r\n" and b"hello" in subscriber.ask("PING", b"hello")


def script_after_an_unconfirmed_subscription(subscriber, publisher, channel):
    return publish_after_an_unconfirmed_subscription(
        subscriber, publisher, channel, """EVAL "return redis.call('publish', '{}', 'hello')" 0"""
    )


def publish_after_reset(subscriber, publisher, channel):
    subscriber.ask(f"SUBSCRIBE {channel}", channel.encode())
    subscriber.ask("RESET", b"+RESET\r\n")
    return publisher.ask(f"PUBLISH {channel} hello", b"\r\n")


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    # With one thread, a reply proves that the node has read its other connections.
    settings = {**STEADY, "cluster.partitions": 1, "cluster.replication": 3, "loop.io_threads": 0}
    with (
        OneRedis(tmp_path_factory.mktemp("redis")) as peer,
        Cluster(tmp_path_factory.mktemp("order"), 4, settings) as cluster,
    ):
        followers = cluster.start().wait_settled(120).followers()
        has_replica = {node.has_replica(1): node.resp for node in followers}
        yield {
            "redis": peer.ports[0],
            "leader": cluster.leader().resp,
            "follower": has_replica[True],
            "without": has_replica[False],
        }


@pytest.mark.parametrize("role", ["leader", "follower", "without"])
@pytest.mark.parametrize(
    "scenario",
    [
        own_write,
        own_write_in_a_pipeline,
        own_write_in_a_transaction,
        publish_after_an_unconfirmed_subscription,
        script_after_an_unconfirmed_subscription,
        publish_after_reset,
    ],
)
def test_events_have_the_order_that_they_have_in_redis(ports, scenario, role):
    def outcomes(port, rounds):
        links = Link(port), Link(port)
        return {scenario(*links, f"{scenario.__name__}-{role}-{n}") for n in range(rounds)}

    assert outcomes(ports[role], ROUNDS) == outcomes(ports["redis"], 5)


@pytest.mark.parametrize("role", ["follower", "without"])
@pytest.mark.parametrize(
    "command", ["CACHE.PUT default {} 1", "FLUSHDB", "KV.MPUT 1 {} 1", "KV.TXN THEN 3 SET {} 1"]
)
def test_every_kind_of_write_is_invalidated_with_its_reply(ports, command, role):
    client = Link(ports[role])
    for number in range(50):
        key = f"{command.split()[0]}-{role}-{number}"
        client.ask(f"CLIENT TRACKING ON\r\nSET {key} old\r\nECHO set", b"set\r\n")
        early = client.ask(f"GET {key}", b"old\r\n")
        received = client.ask(f"{command.format(key)}\r\nECHO end", b"end\r\n")
        assert is_invalidated(key, early + received)
