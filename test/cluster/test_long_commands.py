# SPDX-License-Identifier: Apache-2.0
"""A long command is named while it runs."""
import contextlib
import re
import socket
import subprocess

import pytest
import redis

from cluster import BINARY, STEADY, Cluster

ONE_PARTITION = {**STEADY, "cluster.partitions": 1}
# Long enough for the nodes to report the command, and for the test to react.
SECONDS = 3


@pytest.fixture
def three(directory, keep):
    with Cluster(directory, settings=ONE_PARTITION) as made:
        yield made.start()
        keep(made)


def client_of(node):
    return redis.Redis(port=node.resp, socket_timeout=120)


def long_command(node):
    """Stores a sorted set, and returns a write that takes about SECONDS on this machine."""
    client = client_of(node)
    client.zadd("z", {f"member-{number}": number for number in range(20_000)})
    copies, took = 1, 0
    while took < SECONDS / 30:
        copies *= 2
        begun = processor_seconds(node)
        client.zunionstore("probe", ["z"] * copies)
        took = processor_seconds(node) - begun
    copies = int(copies * SECONDS / took)
    return f"ZUNIONSTORE union {copies}{' z' * copies}\r\n".encode()


def processor_seconds(node):
    with open(f"/proc/{node.process.pid}/schedstat", encoding="ascii") as file:
        return int(file.read().split()[0]) / 1e9


@contextlib.contextmanager
def sent(node, command):
    """Sends a command without waiting for its reply. Yields the address of the client."""
    with socket.create_connection(("127.0.0.1", node.resp)) as connection:
        connection.sendall(command)
        yield "%s:%d" % connection.getsockname()


def wait_for_line(cluster, node, text, after=0):
    cluster.wait(lambda: "" if text in node.log_text()[after:] else f"no line has {text!r}", 120)


def metrics_of(node):
    return node.client(30).get("/metrics").body.decode()


def cluster_status(node):
    return subprocess.run([BINARY, "cluster", "status", "--node", f"127.0.0.1:{node.http}"],
                          capture_output=True, text=True, timeout=60, check=False).stdout


def test_a_long_command_and_its_client_are_named(three):
    own, other = three.followers()
    with sent(own, long_command(own)) as address:
        wait_for_line(three, own, " long_command group=1 command=zunionstore ")
        assert re.search(rf'^quorate_node_long_command_ms{{group="1",command="zunionstore",'
                         rf'client="{address}",user=""}} \d{{3,}}$', metrics_of(own), re.M)
        assert re.search(rf"age_ms=\d{{3,}} client={address} ", own.log_text())
        named = re.compile(rf"Node {own.number} has been running 'zunionstore' in group 1 for "
                           rf"\d+ ms, for the client {address}")
        three.wait(lambda: "" if named.search(cluster_status(other)) else "it is not in the status")
        wait_for_line(three, own, " long_command_ended group=1 ")
    three.wait(lambda: "still shown" if "long_command_ms" in metrics_of(own) else "")
    links_down = re.findall(r"^quorate_net_links_down_total (\d+)", metrics_of(own), re.M)
    assert links_down == ["0"], "a long command must not break the links between nodes"


def test_a_long_script_is_named(three):
    leader = three.leader()
    with sent(leader, b'EVAL "while true do end" 0\r\n') as address:
        wait_for_line(three, leader, f"client={address} ")
    assert " long_command group=1 command=eval " in leader.log_text()
