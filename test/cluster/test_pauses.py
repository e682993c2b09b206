# SPDX-License-Identifier: Apache-2.0
"""Processes that are suspended for longer than a lease, and resume without noticing."""

import contextlib
import http.client
import socket
import time

import pytest
import redis

from load import Load
from waiting import wait_until

LEASES_OVER = 1.0  # elections start 150 to 300 ms after the last heartbeat


@pytest.mark.parametrize("who", ["leader", "follower"])
def test_pausing_a_node_for_longer_than_its_lease_loses_no_write(cluster, rounds, who):
    with Load(cluster) as load:
        for _ in range(rounds(4)):
            load.wait_acknowledged(20)
            node = cluster.leader() if who == "leader" else cluster.followers()[0]
            node.pause()
            time.sleep(LEASES_OVER)
            load.wait_acknowledged(10)  # the others go on
            node.resume()
            load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_a_leader_that_resumes_after_a_pause_serves_no_stale_read(cluster, rounds):
    """The hardest case for a lease: the read is already in the old leader's socket when it
    resumes."""
    for i in range(rounds(5, quick=2)):
        key = f"/v1/kv/sleeper-{i}"
        leader = cluster.leader()
        other = next(n for n in cluster.running() if n is not leader)
        assert other.client().put(key, "old").ok
        leader.pause()
        asker = http.client.HTTPConnection("127.0.0.1", leader.http, timeout=120)
        try:
            asker.request("GET", key)
            assert other.client(10).insist("PUT", key, "new").ok
        finally:
            leader.resume()
        with contextlib.closing(asker):
            response = asker.getresponse()
            assert response.read() == b"new" or response.status != 200
        cluster.wait_healthy()


def test_pausing_all_nodes_at_once_loses_no_write(cluster):
    with Load(cluster) as load:
        load.wait_acknowledged(20)
        for node in cluster.nodes.values():
            node.pause()
        time.sleep(LEASES_OVER)
        for node in cluster.nodes.values():
            node.resume()
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_flushall_is_repeated_if_the_link_to_the_leader_breaks(steady):
    leader = steady.leader()
    client = redis.Redis(port=steady.followers()[0].resp, socket_timeout=60)
    client.set("key", "value")
    leader.pause()  # a link that is silent for a second is closed
    try:
        assert client.flushall() and client.dbsize() == 0
    finally:
        leader.resume()


def send_and_hang_up(connection, request):
    with connection:
        connection.sendall(request)


def test_a_node_that_resumes_drops_the_commands_of_clients_that_have_hung_up(cluster):
    node = cluster.followers()[0]
    other = redis.Redis(port=cluster.leader().resp, socket_timeout=60)
    other.rpush("jobs", "a", "b", "c")

    def connect(port=node.resp):
        return socket.create_connection(("127.0.0.1", port), 60)

    gone, patient = connect(), connect()
    for connection in gone, patient:
        connection.sendall(b"PING\r\n")
        assert connection.recv(100) == b"+PONG\r\n"
    node.pause()
    send_and_hang_up(gone, b"LPOP jobs\r\n")
    send_and_hang_up(connect(), b"LPOP jobs\r\n")  # only the kernel has accepted this one
    send_and_hang_up(connect(node.http), b"DELETE /v1/kv/jobs HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
    patient.sendall(b"LPOP jobs\r\n")
    time.sleep(3.2)
    node.resume()
    with patient:
        assert patient.recv(100) == b"$1\r\na\r\n"
    cluster.wait_healthy()
    assert other.lrange("jobs", 0, -1) == [b"b", b"c"]

    def is_served_without_a_pause():
        send_and_hang_up(connect(), b"SET fired 1\r\n")
        return other.get("fired")

    wait_until(is_served_without_a_pause)
