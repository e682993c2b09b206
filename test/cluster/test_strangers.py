# SPDX-License-Identifier: Apache-2.0
"""Nobody without credentials can stop a cluster from `quorate init`, and connections do not keep
memory. With -s, the tests print their measurements."""

import base64
import collections
import concurrent.futures
import contextlib
import gzip
import json
import os
import pathlib
import re
import subprocess
import sys
import threading
import time

import pytest
import redis

import strangers
from cluster import STEADY, Cluster
from secure_nodes import ask, secure_cluster
from strangers import HTTP, RAFT, RESP, TLS
from usage import cpu_seconds


def memory_mib(node, field="VmRSS"):
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.search(rf"{field}:\s+(\d+)", status)[1]) // 1024


def wait_for_memory(cluster, node, mib):
    cluster.wait(lambda: "" if memory_mib(node) <= mib else f"{memory_mib(node)} > {mib} MiB", 20)


def leaderships(node):
    return [(group["leader"], group["term"]) for group in node.status()["groups"]]


def wait_for_balanced_leaders(node):
    for _ in range(12):
        before = leaderships(node)
        time.sleep(5)
        if leaderships(node) == before:
            return
    raise AssertionError("leaders still move")


def write_rate(links, seconds):
    """Keeps one INCR in flight on each connection, and returns the writes per second."""
    begun, rounds, key = time.monotonic(), 0, os.urandom(8).hex()
    while time.monotonic() < begun + seconds:
        rounds += 1
        for index, link in enumerate(links):
            link.sendall(f"INCR {key}{index}\r\n".encode())
        assert {link.recv(1_000) for link in links} == {b":%d\r\n" % rounds}
    return rounds * len(links) / (time.monotonic() - begun)


def restart(cluster, node):
    """Returns the seconds from the start of the new process until it is ready."""
    assert node.stop() == 0
    begun = time.monotonic()
    node.start()
    cluster.wait(lambda: "" if node.ready() else "the restarted node is not ready")
    return time.monotonic() - begun


@contextlib.contextmanager
def attacked(nodes, limit, addresses):
    with subprocess.Popen(
        [
            sys.executable,
            strangers.__file__,
            str(limit),
            str(addresses),
            *(node.host for node in nodes),
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as attacker:
        assert attacker.stdout.readline() == b"started\n"
        yield attacker
        for name, counts in json.loads(attacker.communicate(timeout=60)[0]).items():
            print(f"{name}: {counts}")
            assert counts["connections"] > 0


@pytest.mark.unsanitized
@pytest.mark.parametrize(
    "is_full, addresses",
    [
        pytest.param(False, 1, id="quick"),
        pytest.param(True, 1, id="one_address", marks=pytest.mark.soak),
        pytest.param(True, len(strangers.ATTACKS), id="many_addresses", marks=pytest.mark.soak),
    ],
)
def test_a_cluster_keeps_working_under_all_attacks_and_a_restart(directory, is_full, addresses):
    seconds, limit = (60, 10_000) if is_full else (2, 100)
    with (
        concurrent.futures.ThreadPoolExecutor() as pool,
        secure_cluster(directory, 3, {} if is_full else STEADY) as cluster,
    ):
        if is_full:
            wait_for_balanced_leaders(cluster.nodes[1])
        nodes = sorted(cluster.running(), key=cluster.followers().count)  # the leader is first
        restarted = nodes[-1]
        links = [node.log_in() for node in nodes if node is not restarted for _ in range(4)]
        quiet_rate = write_rate(links, seconds / 6)
        before, resident = leaderships(nodes[0]), [memory_mib(node) for node in nodes]
        begun = time.monotonic()
        with attacked(nodes, limit, addresses) as attacker:
            writes = pool.submit(write_rate, links, seconds)
            time.sleep(seconds / 2)
            ready_after = restart(cluster, restarted)
            rate = writes.result()
            exits = sum(not node.running for node in nodes)
            assert exits == 0
            for node in nodes:
                assert node.ready() and node.status()
                node.log_in().close()
            cluster.wait(
                lambda: (
                    ""
                    if "last_address=127.66." in restarted.log_text()
                    else "the attack is not logged"
                )
            )
            cores = cpu_seconds(attacker) / (time.monotonic() - begun)
        # The restarted node hands over each of its groups, and later gets it back.
        elections = sum(
            max(0, new - old - 2 * (leader == restarted.number))
            for (leader, old), (_, new) in zip(before, leaderships(nodes[0]))
        )
        growth = max(memory_mib(node, "VmHWM") - mib for node, mib in zip(nodes, resident))
        print(
            f"nodes that exit: {exits}; elections besides those of the restart: {elections}\n"
            f"write rate: {rate / quiet_rate:.2f} ({rate:.0f}/s against {quiet_rate:.0f}/s)\n"
            f"the restarted node is ready after: {ready_after:.1f} s\n"
            f"growth of a node's memory: {growth} MiB\nthe attackers used {cores:.2f} cores"
        )
        assert growth <= 256
        for node in nodes:
            assert node.log_text().count("port=raft") <= 3 + (time.monotonic() - begun) / 10
        if is_full:
            assert elections == 0 and rate >= quiet_rate / 2 and ready_after <= 15 and cores <= 0.5


def log_in_together(node, count, at_once, stack):
    def log_in():
        for _ in range(count // at_once):
            link = stack.enter_context(strangers.Link("127.0.0.1", collections.Counter()))
            yield from link.connect((node.host, RESP))
            yield from link.start_tls()
            assert (yield from link.ask(f"AUTH {node.token}\r\n".encode())) == b"+OK\r\n"

    strangers.run([log_in() for _ in range(at_once)])


@pytest.mark.soak
@pytest.mark.unsanitized
@pytest.mark.parametrize("at_once", [250, 5_000])
def test_a_storm_of_logins_causes_no_election_and_keeps_no_memory(directory, at_once):
    strangers.raise_descriptor_limit()
    with secure_cluster(directory, 3, {}) as cluster:
        wait_for_balanced_leaders(cluster.nodes[1])
        node = cluster.leader()
        before, resident, begun = leaderships(node), memory_mib(node), time.monotonic()
        with contextlib.ExitStack() as stack:
            log_in_together(node, 5_000, at_once, stack)
            print(
                f"5,000 logins: {time.monotonic() - begun:.1f} s, "
                f"from {resident} to {memory_mib(node)} MiB"
            )
        wait_for_memory(cluster, node, resident + 64)
        time.sleep(1)
        print(f"after they have closed: {memory_mib(node)} MiB")
        assert leaderships(node) == before


def guess_passwords(source, target, counts, stop):
    """A task for strangers.run(), which sends one wrong password after the other."""
    while not stop.is_set():
        with contextlib.suppress(OSError), strangers.Link(source, counts) as link:
            yield from link.connect(target)
            yield from link.start_tls()
            while not stop.is_set():
                guess = base64.b64encode(b"ada:" + os.urandom(6).hex().encode())
                request = (
                    b"AUTH ada %s\r\n"
                    if target[1] == RESP
                    else b"GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nAuthorization: Basic %s\r\n\r\n"
                )
                if not (yield from link.ask(request % guess)):
                    break
        yield time.monotonic() + 0.2


@pytest.mark.soak
@pytest.mark.unsanitized
def test_wrong_passwords_from_many_addresses_delay_no_health_check_and_no_token(directory):
    counts, stop = collections.Counter(), threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        node = stack.enter_context(secure_cluster(directory, 1, {})).nodes[1]
        stack.callback(stop.set)
        pool.submit(
            strangers.run,
            [
                guess_passwords(f"127.66.1.{address}", (node.host, port), counts, stop)
                for address in range(1, 65)
                for port in (RESP, HTTP)
            ],
        )
        slowest, end = collections.defaultdict(float), time.monotonic() + 40
        while time.monotonic() < end:
            time.sleep(0.5)
            for name, probe in (("/healthz", lambda: node.get("/healthz")), ("login", node.log_in)):
                begun = time.monotonic()
                assert probe() is not None
                slowest[name] = max(slowest[name], time.monotonic() - begun)
        print(
            f"beside {counts['responses']} wrong passwords, the slowest /healthz took "
            f"{slowest['/healthz']:.2f} s, and the slowest login {slowest['login']:.2f} s"
        )
        assert counts["responses"] >= 128 and slowest["/healthz"] <= 0.5 and slowest["login"] <= 1


def test_no_port_accepts_an_expensive_key_exchange_or_decompresses_for_a_stranger(directory):
    handshake, alert = b"\x16", b"\x15"
    with secure_cluster(directory, 1, {}) as cluster:
        node = cluster.nodes[1]
        for port in (RESP, HTTP, RAFT):
            for group, record in ((strangers.X25519, handshake), (strangers.FFDHE8192, alert)):
                with node.connect(port) as link:
                    link.sendall(strangers.client_hello(group))
                    assert link.recv(1) == record
        # A node that decompressed this body would find that it is truncated.
        assert node.get(
            "/healthz",
            body=gzip.compress(bytes(1 << 20))[:-10],
            headers={"Content-Encoding": "gzip"},
        )


def test_connections_without_a_login_are_displaced_and_time_out(directory, timed):
    limits = {"resp.connections_max": 20, "http.connections_max": 20}
    with secure_cluster(directory, 1, limits) as cluster:
        node = cluster.nodes[1]
        established = node.log_in()
        silent = [TLS.wrap_socket(node.connect(port)) for port in (RESP, HTTP) for _ in range(25)]
        assert ask(node.log_in(), "PING") == b"+PONG\r\n"
        assert node.ready() and node.status()
        for link in silent if timed else silent[:5]:
            assert link.recv(1) == b""
        assert ask(established, "PING") == b"+PONG\r\n"


@pytest.mark.unsanitized
def test_client_tracking_fits_the_memory_limit_and_returns_its_memory(directory):
    with Cluster(directory, count=1, settings={"memory.state_max": "64MiB"}) as cluster:
        node = cluster.start().nodes[1]
        resident = memory_mib(node)
        with redis.Redis("127.0.0.1", node.resp, protocol=2, socket_timeout=30) as client:
            client.execute_command("CLIENT", "TRACKING", "ON")
            for batch in range(150):
                client.mget([f"{{a}}{batch}:{index}".ljust(4_000, "x") for index in range(100)])
            assert 12 <= memory_mib(node) - resident <= 40
        wait_for_memory(cluster, node, resident + 10)
