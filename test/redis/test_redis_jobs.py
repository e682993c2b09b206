# SPDX-License-Identifier: Apache-2.0
"""Runs job frameworks unchanged. `./dev suites redis` runs more of them, and failovers."""

import re
import socket
import sys
import time

import pytest

from cluster import STEADY
from redis_flows import FLOW_WITHIN, FRAMEWORKS, SOURCES, Program, flow_complaint
from redis_servers import Nodes, connect, wait


def test_rq_runs_plain_delayed_and_failing_jobs(directory, tmp_path):
    with Nodes(directory) as nodes:
        complaint = flow_complaint([sys.executable, SOURCES / "with_rq.py"], nodes.ports, tmp_path)
        assert not complaint, complaint


# RQ frees nothing while it keeps its results, so the last eighth of its limit must hold those and
# the group's history of changes, which grows to 4 MiB.
@pytest.mark.soak
@pytest.mark.parametrize(
    "name, mebibytes", [("bullmq", 16), ("celery", 16), ("rq", 64), ("sidekiq", 16)]
)
def test_workers_that_start_later_drain_a_backlog_that_has_filled_the_nodes(
    directory, tmp_path, name, mebibytes
):
    settings = {**STEADY, "memory.state_max": f"{mebibytes}MiB", "storage.spill_max": "8MiB"}
    with (
        Nodes(directory, settings) as nodes,
        Program(FRAMEWORKS[name](), tmp_path, WITHOUT_FORK="1") as program,
    ):
        nodes.put_follower_first()
        program.start("fill", nodes.ports).wait(FLOW_WITHIN)
        output = (tmp_path / "fill.log").read_text()
        assert "maxmemory" in output, program.logs()
        client = connect(nodes.ports[0])
        full = client.info("memory")["used_memory"]
        assert full > (mebibytes << 20) * 0.8
        jobs = set(re.findall(r"^\+(job\d+)$", output, re.M))
        for first in (1, 2):
            program.supervise_worker(nodes.ports[first:])
        while left := len(jobs - program.runs().keys()):
            wait(
                lambda: program.restarts() or len(jobs - program.runs().keys()) < left,
                f"{left} of {len(jobs)} jobs have not run{program.logs()}",
                60,
            )
            assert not program.restarts(), program.logs()
            time.sleep(1)
        print(
            f"{len(jobs)} jobs; {full} bytes before the drain, and",
            client.info("memory")["used_memory"],
            "after it",
        )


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
