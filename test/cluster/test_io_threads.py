# SPDX-License-Identifier: Apache-2.0
"""Clients on I/O threads: in plaintext without a login, and over TLS after one.
QUORATE_LOOP_IO_THREADS=2 runs any other test with threads."""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import signal
import socket

import pytest

from cluster import STEADY, Cluster
from secure_nodes import SecureNode, secure_cluster
from strangers import RESP, TLS

THREADED = {**STEADY, "loop.io_threads": 2}


def bulk(value):
    return b"$%d\r\n%b\r\n" % (len(value), value)


def array(*words):
    return b"*%d\r\n" % len(words) + b"".join(map(bulk, words))


class Link(contextlib.AbstractContextManager):
    def __init__(self, node, receive_buffer=None):
        self.socket = socket.socket()
        self.socket.settimeout(120)
        if receive_buffer:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        is_secure = isinstance(node, SecureNode)
        self.socket.connect((node.host, RESP if is_secure else node.resp))
        if is_secure:
            self.socket = TLS.wrap_socket(self.socket)
        self.input = self.socket.makefile("rb")
        if is_secure:
            self.expect(array(b"AUTH", node.token.encode()), b"+OK\r\n")

    def expect(self, request, response):
        self.socket.sendall(request)
        assert self.input.read(len(response)) == response

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()


@pytest.fixture(scope="module", params=["plain", "tls"])
def single(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("threads")
    if request.param == "tls":
        with secure_cluster(directory, 1, THREADED) as cluster:
            yield cluster
    else:
        with Cluster(directory, count=1, settings=THREADED) as cluster:
            yield cluster.start()


@pytest.fixture
def node(single):
    return single.nodes[1]


def thread_times(node):
    if isinstance(node, SecureNode):
        text = node.get("/metrics", headers={"Authorization": f"Bearer {node.token}"})
    else:
        with contextlib.closing(node.client(60)) as client:
            text = client.get("/metrics").body
    found = re.findall(r'thread_cpu_seconds_total{.*thread="(.*?)".*} (\S+)', text.decode())
    return {name: float(seconds) for name, seconds in found}


def test_pipelines_stay_in_order_and_use_every_thread(node):
    def count(link):
        key = os.urandom(8)
        for first in range(1, 500, 50):
            link.expect(
                (array(b"INCR", key) + array(b"GET", key)) * 50,
                b"".join(b":%d\r\n" % n + bulk(b"%d" % n) for n in range(first, first + 50)),
            )

    before = thread_times(node)
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(count, [stack.enter_context(Link(node)) for _ in range(8)]))
    after = thread_times(node)
    assert {name for name in after if after[name] > before[name]} == {"loop", "io-0", "io-1"}
    names = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/comm")
    assert {"quorate-io-0\n", "quorate-io-1\n"} <= {name.read_text() for name in names}


def test_a_slow_reader_blocks_nobody_and_gets_all_responses_after_a_half_close(node):
    value = os.urandom(1_000_000)
    with Link(node) as slow, Link(node) as second, Link(node) as third:
        slow.expect(array(b"SET", b"large", value), b"+OK\r\n")
        slow.socket.sendall(b"GET large\r\n" * 12)
        socket.socket.shutdown(slow.socket, socket.SHUT_WR)  # SSLSocket would stop decrypting
        assert slow.input.peek(1)
        for other in (second, third):
            other.expect(b"STRLEN large\r\n", b":1000000\r\n")
        assert slow.input.read(12 * len(bulk(value))) == bulk(value) * 12
        with contextlib.suppress(BrokenPipeError):  # OpenSSL answers the end with an alert
            assert slow.input.read() == b""


def test_a_blocking_pop_is_put_back_only_if_it_was_not_delivered(node):
    large = b"x" * 200_000
    with Link(node) as worker:
        worker.expect(array(b"RPUSH", b"jobs", b"small", large), b":2\r\n")
        worker.expect(b"BLPOP jobs 0\r\n", array(b"jobs", b"small"))
    with Link(node, receive_buffer=4_096) as worker:
        worker.expect(b"BLPOP jobs 0\r\n", b"*2\r\n$4\r\njobs\r\n$200000")
    with Link(node) as worker:
        worker.expect(b"BLPOP jobs 0\r\nLLEN jobs\r\n", array(b"jobs", large) + b":0\r\n")


def test_a_subscriber_outlives_a_reload_and_is_closed_by_a_shutdown(single, node):
    with Link(node) as subscriber:
        subscriber.expect(b"SUBSCRIBE c\r\n", b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n")
        node.process.send_signal(signal.SIGHUP)
        single.wait(lambda: "" if "reload" in node.log_text() else "no reload is logged")
        with Link(node) as publisher:
            publisher.expect(b"PUBLISH c hello\r\n", b":1\r\n")
        subscriber.expect(b"", array(b"message", b"c", b"hello"))
        assert node.stop() == 0
        assert subscriber.input.read() == b""
    single.start()
