# SPDX-License-Identifier: Apache-2.0
"""Runs one job framework unchanged. `./dev suites redis` runs the others, and failovers."""
import socket
import sys
import time

from redis_flows import SOURCES, flow_complaint
from redis_servers import Nodes, connect, wait


def test_rq_runs_plain_delayed_and_failing_jobs(directory, tmp_path):
    with Nodes(directory) as nodes:
        complaint = flow_complaint([sys.executable, SOURCES / "with_rq.py"], nodes.ports, tmp_path)
        assert not complaint, complaint


def test_blpop_puts_the_element_back_if_the_client_disconnects_mid_reply(directory):
    with Nodes(directory) as nodes, socket.socket() as worker:
        client = connect(nodes.ports[0])
        client.rpush("jobs", "arrives", "x" * 100_000)
        assert client.blpop("jobs") == (b"jobs", b"arrives")
        client.close()
        worker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)  # too small for the response
        worker.connect(("127.0.0.1", nodes.ports[0]))
        worker.sendall(b"BLPOP jobs 0\r\n")
        assert worker.recv(1) == b"*"
        worker.close()
        assert wait(lambda: client.lrange("jobs", 0, -1), "it is lost", 60) == [b"x" * 100_000]


def test_a_blocking_command_waits_for_its_whole_timeout(directory):
    keys = [f"{{tag}}{number}" for number in range(30_000)]
    with Nodes(directory) as nodes:
        client = connect(nodes.ports[0])
        for name, send in {
            "pipelined": client.pipeline(False).blpop("a", 0.5).blpop("b", 0.5).execute,
            "many lists": lambda: client.blpop(keys, 1),
            "many streams": lambda: client.xread(dict.fromkeys(keys[:16_000], "$"), block=1_000),
        }.items():
            begun = time.monotonic()
            assert not any(send() or ())
            assert time.monotonic() - begun >= 1, name
