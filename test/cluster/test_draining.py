# SPDX-License-Identifier: Apache-2.0
"""A stopping node gives notice to the Redis clients that have asked for it, and only to them."""
import contextlib
import signal
import socket

import pytest

from cluster import STEADY, STOP_WITHIN, Cluster
from waiting import wait_until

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
    node.environment = {"QUORATE_RESP_DRAIN_TIME": drain_time,
                        "QUORATE_RESP_LOAD_BALANCER": balancer}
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
    with (Link(node, ASK + "none") as plain,
          Link(node, "CLIENT SETINFO LIB-NAME redis-py", ASK + "internal-ip") as python,
          Link(node, "CLIENT SETINFO LIB-NAME node-redis", ASK + "internal-ip") as javascript,
          Link(node, ASK + "none", "CLIENT MAINT_NOTIFICATIONS OFF") as other):
        node.process.terminate()
        assert plain.read_moving() == (":3", None)
        with pytest.raises(ConnectionRefusedError):
            Link(node)
        assert python.read_moving() == (":3", balancer or None)
        if balancer:
            assert javascript.read_moving() == (":3", balancer)
        assert [link.lines.read() for link in (plain, python, javascript, other)] == [""] * 4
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
