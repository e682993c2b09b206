# SPDX-License-Identifier: Apache-2.0
"""A stopping node gives notice to the Redis clients that have asked for it, and only to them."""

import contextlib
import shutil
import signal
import socket

import pytest
import redis

from client import Lost, NotSent
from cluster import STEADY, STOP_WITHIN, Cluster
from membership import start_machines
from redis_servers import ROOT_TOKEN, BalancedNodes
from waiting import wait_until, wait_until_read

ASK = "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type "
BALANCER = "redis.example:7001"


class Link(contextlib.AbstractContextManager):
    def __init__(self, node, *commands):
        self.socket = socket.create_connection(("127.0.0.1", node.resp), 60)
        self.lines = self.socket.makefile("r")
        self.socket.sendall(b"HELLO 3\r\nPING\r\n")
        while self.lines.readline() != "+PONG\n":
            pass
        assert [self.ask(command) for command in commands] == ["+OK"] * len(commands)

    def __exit__(self, *_):
        self.lines.close()
        self.socket.close()

    def ask(self, command):
        self.socket.sendall(command.encode() + b"\r\n")
        return self.lines.readline().strip()

    def read_moving(self):
        """Returns the seconds and the address of the message."""
        head, _, name, number, seconds, address = (self.lines.readline().strip() for _ in range(6))
        assert (head, name, number[0]) == (">4", "MOVING", ":")
        return seconds, None if address == "_" else self.lines.readline().strip()


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("draining") / "cluster", settings=STEADY) as made:
        yield made.start()


def restarted(cluster, drain_time, balancer=""):
    node = cluster.nodes[3]
    node.kill()
    node.environment = {
        "QUORATE_RESP_DRAIN_TIME": drain_time,
        "QUORATE_RESP_LOAD_BALANCER": balancer,
    }
    node.start()
    cluster.wait_healthy()
    return node


def test_a_draining_node_reports_404_and_serves_until_a_second_signal(shared):
    node = restarted(shared, "1h")
    with Link(node, ASK + "none") as link:
        node.process.terminate()
        wait_until(lambda: " drain " in node.log_text())
        answer = node.client(60).get("/readyz")
        assert answer.status == 404 and b"draining" in answer.body
        with Link(node, "SET a 1"):
            assert link.ask("SET b 1") == "+OK"
        assert node.stop() == 0 and link.lines.read() == ""


@pytest.mark.parametrize("balancer", ["", BALANCER])
def test_moving_names_only_a_configured_address_and_spares_clients_that_need_one(shared, balancer):
    node = restarted(shared, "10ms", balancer)
    with (
        Link(node, ASK + "none") as plain,
        Link(node, "CLIENT SETINFO LIB-NAME redis-py", ASK + "internal-ip") as python,
        Link(node, "CLIENT SETINFO LIB-NAME node-redis", ASK + "internal-ip") as javascript,
        Link(node, ASK + "none", "CLIENT MAINT_NOTIFICATIONS OFF") as other,
    ):
        node.process.terminate()
        assert plain.read_moving() == (":3", None)
        with pytest.raises(ConnectionRefusedError):
            Link(node)
        assert python.read_moving() == (":3", balancer or None)
        if balancer:
            assert javascript.read_moving() == (":3", balancer)
        assert [link.lines.read() for link in (plain, python, javascript, other)] == [""] * 4
    assert node.process.wait(STOP_WITHIN) == 0


def test_node_redis_gets_no_moving_while_it_has_state_and_creates_none_afterwards(shared):
    node = restarted(shared, "10ms", BALANCER)
    states = ["SELECT 3", "KV.USE default", "WATCH a", "MULTI"]
    with contextlib.ExitStack() as stack:

        def connect(library, *commands):
            return stack.enter_context(
                Link(node, f"CLIENT SETINFO LIB-NAME {library}", ASK + "internal-ip", *commands)
            )

        stateful = [connect("node-redis", state) for state in states]
        subscriber, plain = connect("node-redis"), connect("node-redis(app)")
        assert subscriber.ask("SUBSCRIBE news") == ">3"
        cache, python = connect("node-redis", "CLIENT TRACKING ON"), connect("redis-py", "SELECT 3")
        creations = ["SELECT 3", "SUBSCRIBE news", "CLIENT TRACKING ON", "WATCH a"]
        late = [connect("node-redis") for _ in creations]
        node.process.terminate()
        assert plain.read_moving() == python.read_moving() == (":3", BALANCER)
        for link, command in zip(late, creations):
            assert link.read_moving()
            link.socket.sendall(f"{command}\r\nSET misplaced 1\r\n".encode())
        assert [[line[:9] for line in link.lines] for link in late] == [["-TRYAGAIN"]] * len(late)
        assert [link.lines.read() for link in stateful] == [""] * len(states)
        assert cache.lines.read().split() == [">2", "$10", "invalidate", "_"]
        assert "MOVING" not in subscriber.lines.read()
    assert node.process.wait(STOP_WITHIN) == 0


def test_moving_waits_for_a_command_in_flight_that_may_create_state(shared):
    node = restarted(shared, "10ms", BALANCER)
    with (
        Link(node, ASK + "none") as witness,
        Link(node, ASK + "none") as selecting,
        Link(shared.nodes[1]) as busy,
        Link(shared.nodes[1]) as killer,
    ):
        busy.socket.sendall(b'EVAL "while true do tostring(1) end" 1 {a}\r\n')
        wait_until_read(shared.nodes[1].resp)
        selecting.socket.sendall(b"MULTI\r\nSELECT 3\r\nINCR {a}in\r\nEXEC\r\n")
        wait_until_read(node.resp)
        node.process.terminate()
        assert witness.read_moving()
        killer.ask("SCRIPT KILL")  # or the script's time has run out
        assert "MOVING" not in selecting.lines.read()
    assert node.process.wait(STOP_WITHIN) == 0


def test_a_node_stops_at_once_if_no_client_asks_or_no_client_could_move(shared):
    node = restarted(shared, "1h")
    with Link(node) as link:
        assert link.ask(ASK + "somewhere").startswith("-ERR")
        assert link.ask("RESET") == "+RESET" and "RESP3" in link.ask(ASK + "none")
        assert node.stop() == 0
    with Link(restarted(shared, "1h"), ASK + "none"):
        node.process.send_signal(signal.SIGUSR1)
        assert node.process.wait(STOP_WITHIN) == 0
    with Link(restarted(shared, "1h"), ASK + "none"):
        for number in (1, 2):
            shared.nodes[number].kill()
        wait_until(lambda: sum(each["alive"] for each in node.status(60)["nodes"]) == 1)
        assert node.stop() == 0
    for number in (1, 2):
        shared.nodes[number].start()


def test_a_stopping_process_never_fails_the_check_of_a_sibling_that_may_be_draining(directory):
    with Cluster(directory, settings=STEADY | {"processes": 2}) as cluster:
        start_machines(cluster, 2)
        node = cluster.nodes[
            wait_until(lambda: cluster.nodes[1].status(60)["groups"][0].get("leader")) % 1000
        ]
        for other in set(cluster.nodes.values()) - {node}:
            other.kill()  # so the leader's handover takes a while
        node.process.terminate()
        wait_until(lambda: node.log_text().count(" stop ") >= 2)
        while node.running:
            with contextlib.suppress(Lost, NotSent), contextlib.closing(node.client()) as check:
                assert check.get("/readyz").status == 404


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("haproxy"), reason="HAProxy is not installed")
def test_haproxy_moves_a_sticky_source_off_a_draining_node_and_cuts_no_connection(tmp_path):
    nodes = BalancedNodes(tmp_path, '[user.ada]\npassword = "lovelace"\ngrants = ["writer"]')
    for node in nodes.servers:
        node.environment = {"QUORATE_RESP_DRAIN_TIME": "1h"}

    def node_of(client):
        return nodes.servers[nodes.ports.index(client.info("server")["tcp_port"])]

    def node_of_a_new_connection():
        with nodes.connect("", ROOT_TOKEN) as client:
            return node_of(client)

    def wait_for_haproxy(node, state):
        lines = [f"redis/{name}{node.number} is {state}" for name in ("node", "fixed")]
        wait_until(
            lambda: all(line in (nodes.directory / "haproxy.log").read_text() for line in lines)
        )

    with (
        nodes,
        redis.from_url(
            nodes.url("", ROOT_TOKEN), ssl_ca_certs=nodes.authority, protocol=3, retry=None
        ) as old,
    ):
        old.execute_command(*(ASK + "none").split())
        first, connection = node_of(old), old.client_id()
        first.process.terminate()
        wait_for_haproxy(first, "stopping")
        second = node_of_a_new_connection()
        assert second is not first
        assert (node_of(old), old.client_id()) == (first, connection)
        assert first.stop() == 0
        wait_for_haproxy(first, "DOWN")
        with nodes.connect("", ROOT_TOKEN) as moved:
            assert node_of(moved) is second
            first.start()
            wait_for_haproxy(first, "UP")
            assert node_of_a_new_connection() is second
