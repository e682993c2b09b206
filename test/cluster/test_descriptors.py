# SPDX-License-Identifier: Apache-2.0
"""Clients cannot take the file descriptors that a node needs. A node that runs out all the same
waits until one is free."""

import concurrent.futures
import contextlib
import os
import resource
import socket
import subprocess
import time

import pytest
import redis

from cluster import BINARY, STOP_WITHIN, Cluster
from usage import cpu_seconds

LIMIT = 512
SMALL_FILES = {
    "storage.segment_bytes": "1MiB",
    "storage.snapshot_log_bytes": "1MiB",
    "storage.snapshot_state_percent": 0,
}
VALUE = os.urandom(256 * 1024)
KEYS = [f"{{one}}{number}" for number in range(16)]


def start_with_limit(cluster, hard_limit):
    node = cluster.nodes[1]
    node.wrapper = ["prlimit", f"--nofile=64:{hard_limit}"]
    node.start()
    return node


def wait_for_line(cluster, text):
    node = cluster.nodes[1]
    cluster.wait(lambda: "" if text in node.log_text() or not node.running else f"no '{text}'")
    assert node.running


def write_several_segments(client):
    for key in KEYS:
        assert client.set(key, VALUE)


def wait_for_snapshot(cluster):
    directory = cluster.nodes[1].data / "snapshots"
    cluster.wait(
        lambda: (
            ""
            if any(not path.suffix for path in directory.iterdir())
            else "no snapshot is complete"
        )
    )


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=5)


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_a_connection_leak_leaves_descriptors_for_files_and_operators(directory, tmp_path, has_tls):
    settings, flags = dict(SMALL_FILES), []
    if has_tls:
        subprocess.run([BINARY, "certs", "node", "1", "--dir", tmp_path], check=True, timeout=30)
        settings["tls.directory"] = str(tmp_path)
        flags = ["--tls-authority", tmp_path / "ca.pem"]
    with Cluster(directory, count=1, settings=settings) as cluster, contextlib.ExitStack() as stack:
        node = start_with_limit(cluster, LIMIT)
        wait_for_line(cluster, " ready ")
        client = stack.enter_context(
            redis.Redis(
                "127.0.0.1",
                node.resp,
                socket_timeout=30,
                ssl=has_tls,
                ssl_ca_certs=tmp_path / "ca.pem",
            )
        )
        clients_max = int(client.config_get("maxclients")["maxclients"])
        leaked = [stack.enter_context(connect(node.resp)) for _ in range(LIMIT + 50)]
        if has_tls:  # new connections displace those that have not begun their handshake
            assert leaked[-clients_max].recv(100) == b""
        else:
            assert leaked[-1].recv(100) == b"-ERR max number of clients reached\r\n"
        wait_for_line(cluster, "connections port=resp ")
        assert client.info("clients")["connected_clients"] == clients_max
        assert f"descriptors limit={LIMIT} " in node.log_text()
        assert f" resp_connections_max={clients_max} " in node.log_text()

        write_several_segments(client)
        wait_for_snapshot(cluster)
        subprocess.run(
            [BINARY, "cluster", "status", "--node", f"127.0.0.1:{node.http}", *flags],
            check=True,
            timeout=30,
        )
        assert "Too many open files" not in node.log_text()


def test_a_leak_at_the_http_port_locks_out_neither_operators_nor_health_checks(directory):
    with (
        Cluster(directory, count=1, settings={"http.connections_max": 50}) as cluster,
        contextlib.ExitStack() as stack,
    ):
        node = cluster.start().nodes[1]
        leaked = [stack.enter_context(connect(node.http)) for _ in range(200)]
        assert node.ready() and node.status()
        leaked[0].sendall(b"GET /healthz HTTP/1.0\r\n\r\n")
        assert b" 200 " in leaked[0].recv(100), "an established client keeps its connection"
        wait_for_line(cluster, "connections port=http ")


# The sanitizers need descriptors of their own.
@pytest.mark.unsanitized
def test_a_node_without_free_descriptors_waits_and_then_recovers(directory):
    with (
        concurrent.futures.ThreadPoolExecutor() as pool,
        Cluster(directory, count=1, settings=SMALL_FILES) as cluster,
    ):
        node = cluster.start().nodes[1]
        client = redis.Redis("127.0.0.1", node.resp, socket_timeout=30)
        assert client.set("before", "kept")
        limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        writes = pool.submit(write_several_segments, client)
        wait_for_line(cluster, "retry work=flush")
        with connect(node.resp) as waiting, connect(node.raft):
            waiting.sendall(b"PING\r\n")
            begun, used = time.monotonic(), cpu_seconds(node.process)
            wait_for_line(cluster, "waiting for a free file descriptor")
            used = cpu_seconds(node.process) - used
            assert used <= (time.monotonic() - begun) / 2, "accept() spins"
            assert not writes.done()
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)
            assert waiting.recv(100) == b"+PONG\r\n"
        writes.result()
        wait_for_snapshot(cluster)
        cluster.wait_healthy()

        client.close()
        node.kill()
        cluster.start()
        assert client.get("before") == b"kept"
        assert all(client.get(key) == VALUE for key in KEYS)
        assert "the disk" not in node.log_text()


def test_a_node_refuses_to_start_with_too_few_descriptors(directory):
    with Cluster(directory, count=1) as cluster:
        node = start_with_limit(cluster, 100)
        assert node.process.wait(STOP_WITHIN) == 3
        assert f"file descriptors is 100, but a node needs at least {LIMIT}" in node.log_text()
