# SPDX-License-Identifier: Apache-2.0
"""A long command is named while it runs. If nodes keep dying in it, they halt its group, and the
procedures of docs/operations/failures.md get that group running again."""
import contextlib
import re
import shutil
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


def crash_twice(cluster, nodes):
    """Kills the nodes twice in the same command, as the kernel would if memory ran out. Returns the
    number of the command."""
    first = nodes[0]
    client_of(first).set("before", "kept")
    command = long_command(first)
    cluster.wait_healthy()
    lengths = [len(node.log_text()) for node in nodes]
    with sent(first, command):
        for _ in range(2):
            for node, length in zip(nodes, lengths):
                wait_for_line(cluster, node, " long_command group=1 ", length)
            for node in nodes:
                node.kill()
            lengths = [len(node.log_text()) for node in nodes]
            for node in nodes:
                node.start()
    for node in nodes:
        wait_for_line(cluster, node, " halted group=1 ")
    return re.search(r"crashed 2 times while it applied command (\S+) \(zunionstore\)",
                     first.log_text())[1]


def restart(nodes):
    for node in nodes:
        assert node.stop() == 0
        node.start()


def test_a_halted_group_says_so_and_runs_again_without_the_command(three):
    nodes = list(three.nodes.values())
    number = crash_twice(three, nodes)
    for node in nodes:
        for command in ("GET", "before"), ("SET", "after", 1):
            with pytest.raises(redis.ResponseError, match="INTERNAL group 1 is halted"):
                client_of(node).execute_command(*command)
        assert "quorate_node_groups_halted 1\n" in metrics_of(node)
    assert "group 1 is halted on this node" in cluster_status(nodes[0])
    locks = [nodes[0].client(30).post("/v1/locks/lock/acquire", f'{{"owner":"a","domain":{n}}}')
             for n in range(12)]
    assert {answer.status for answer in locks} == {200, 500}, "the other groups must serve"
    for node in nodes:
        (node.data / f"skip-{number}").touch()
    restart(nodes)
    three.wait_healthy()
    client = client_of(nodes[0])
    assert client.get("before") == b"kept" and not client.exists("union")
    # A replica without the file must not meet the command again.
    three.wait(lambda: "" if all("snapshots_taken_total 0" not in metrics_of(node) for node in nodes)
               else "a node has no snapshot")
    rebuild(three, three.followers()[0])
    assert not any("diverged" in node.log_text() for node in nodes)


def rebuild(cluster, node):
    assert node.stop() == 0
    shutil.rmtree(node.data)
    node.start()
    cluster.wait_healthy(120)


def test_a_restart_retries_the_command(directory, keep):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        crash_twice(cluster, [node])
        length = len(node.log_text())
        restart([node])
        wait_for_line(cluster, node, " long_command_ended ", length)
        cluster.wait_healthy()
        assert client_of(node).zcard("union") == 20_000
        keep(cluster)


def test_a_single_halted_replica_forwards_requests_and_can_be_rebuilt(three):
    node = three.followers()[0]
    crash_twice(three, [node])
    wait_for_line(three, three.leader(), " long_command_ended ")
    assert client_of(node).zcard("union") == 20_000
    rebuild(three, node)


@pytest.mark.soak
def test_replicas_that_skip_different_commands_do_not_differ_silently(three):
    node = three.followers()[0]
    (node.data / f"skip-{crash_twice(three, [node])}").touch()
    restart([node])
    wait_for_line(three, node, " diverged ")
    three.wait_healthy(120)
