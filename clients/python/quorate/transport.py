# SPDX-License-Identifier: Apache-2.0
"""The connection pool for threads. The asyncio version is aio/transport.py."""

import os
import selectors
import socket
import ssl
import threading
import time
import weakref
from typing import Any, TypeVar
from collections.abc import Iterator

from .calls import (
    PROBE_INTERVAL,
    PROBE_TIMEOUT,
    PROBES_MAX,
    WATCH_SILENCE,
    Call,
    Retry,
    Lines,
    Lost,
    Settings,
    is_good,
    probe_of,
)
from .errors import Unauthenticated
from .http import Answer, Reader
from .nodes import Node, Route

T = TypeVar("T")

_IDLE_MOST = 64
# A connection that was idle for this many seconds is checked before use, because the peer may have
# closed it.
_IDLE_TRUSTED = 1.0
_RECEIVE_BYTES = 64 << 10


class Link:
    """A connection. It belongs to one thread until it is back in the pool."""

    __slots__ = ("node", "socket", "used")

    def __init__(self, node: Node, connected: socket.socket) -> None:
        self.node, self.socket, self.used = node, connected, 0.0

    def is_readable(self, seconds: float) -> bool:
        if isinstance(self.socket, ssl.SSLSocket) and self.socket.pending():
            return True
        with selectors.DefaultSelector() as selector:  # select() is limited to 1,024 descriptors
            selector.register(self.socket, selectors.EVENT_READ)
            return bool(selector.select(seconds))


class Transport:
    """Any number of threads may share it. Each call has exclusive use of one connection."""

    def __init__(self, settings: Settings) -> None:
        self._settings, self._route = settings, Route(settings.nodes)
        self._idle: list[Link] = []  # needs no lock: append() and pop() are atomic
        self._waiting: set[Link] = set()
        self._closed = False
        self.follows_leader = False  # for a client whose writes all go to one group
        _TRANSPORTS.add(self)

    def close(self) -> None:
        """Closes the idle connections. Calls still work, but connections are no longer reused."""
        self._closed = True
        self.forget()

    def forget(self) -> None:
        while self._idle:
            try:
                self._idle.pop().socket.close()
            except IndexError:  # another thread took the last one
                return

    def interrupt(self) -> None:
        """Interrupts the blocking calls of other threads. Set their `stop` event first."""
        for link in list(self._waiting):
            try:
                link.socket.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass  # it is closed already

    def ask(self, call: Call[T], timeout: float | None = None) -> T:
        """Returns the result. Raises the server's error, Unavailable or UnknownOutcome."""
        retry = Retry(call, self._settings, self._route, timeout)
        while True:
            node = self._route.node
            try:
                answer = self._try(node, call, retry.begin_attempt())
                self._route.learn(node, answer.header("quorate-cluster"))
                if is_good(call, answer):
                    if self.follows_leader and not call.reads:
                        self._note_leader(answer.header("quorate-node"))
                    return call.parse(answer)
                pause = retry.failed(node, answer)
            except Lost as lost:
                pause = retry.failed(node, lost)
            time.sleep(pause)

    def lines(self, call: Call[Any]) -> Iterator[Any]:
        """Yields the events of a stream from a dedicated connection. Raises Lost if that breaks;
        the next stream then uses another node."""
        node, is_over = self._route.node, True
        try:
            yield from self._stream(node, call)
        except GeneratorExit:  # the caller has stopped reading; the node is fine
            is_over = False
            raise
        finally:
            if is_over:
                self._route.leave(node)

    def _stream(self, node: Node, call: Call[Any]) -> Iterator[Any]:
        link, lines = self._connect(node, self._settings.try_timeout), Lines()
        try:
            link.socket.sendall(self._settings.request(call, node))
            while not lines.complete:
                yield from lines.feed(link.socket.recv(_RECEIVE_BYTES))
                link.socket.settimeout(WATCH_SILENCE)
        except OSError as error:
            raise Lost(True, error) from error
        finally:
            link.socket.close()

    def _try(self, node: Node, call: Call[Any], timeout: float) -> Answer:
        link, sent = self._idle_link(node), False
        if link is not None:
            try:
                return self._exchange(link, call, timeout)
            except Lost as lost:
                if call.once or lost.silent:
                    raise
                sent, call.may_split = lost.sent, False
        # The server may have closed the idle connection, so try a new one. This is safe, because
        # the call is a read or has an idempotency key.
        try:
            return self._exchange(self._connect(node, timeout), call, timeout)
        except Lost as lost:
            lost.sent = lost.sent or sent
            raise

    def _idle_link(self, node: Node) -> Link | None:
        while self._idle:
            try:
                link = self._idle.pop()
            except IndexError:
                return None
            if link.node == node and (
                time.monotonic() - link.used < _IDLE_TRUSTED or not link.is_readable(0)
            ):
                return link
            link.socket.close()
        return None

    def _connect(self, node: Node, timeout: float) -> Link:
        timeout = min(timeout, self._settings.try_timeout)
        try:
            connected = socket.create_connection(node, timeout)
        except OSError as error:
            raise Lost(False, error) from error
        try:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._settings.tls is not None:
                connected = self._settings.tls.wrap_socket(connected, server_hostname=node.host)
        except ssl.SSLCertVerificationError as error:
            connected.close()
            raise Unauthenticated(f"{node}: {error}") from error
        except OSError as error:
            connected.close()
            raise Lost(False, error) from error
        return Link(node, connected)

    def _exchange(self, link: Link, call: Call[Any], timeout: float) -> Answer:
        """Sends the request and reads the response. The connection is reused only after a complete
        response. After any interruption, such as a signal, the next caller would otherwise read
        this call's response."""
        is_clean, deadline = False, time.monotonic() + timeout
        try:
            link.socket.settimeout(timeout)
            link.socket.sendall(self._settings.request(call, link.node))
            if call.once:
                self._waiting.add(link)  # before `stop` is checked, so that interrupt() finds it
                self._wait_in_hope(link, call, deadline)
            reader = Reader()
            while not reader.feed(link.socket.recv(_RECEIVE_BYTES)):
                link.socket.settimeout(max(deadline - time.monotonic(), 0.001))
            answer = reader.answer
            assert answer is not None
            is_clean = (answer.header("connection") or "").lower() != "close"
            return answer
        except TimeoutError as error:
            raise Lost(True, "the node did not respond in time", silent=True) from error
        except OSError as error:
            raise Lost(True, error) from error
        finally:
            self._waiting.discard(link)
            if is_clean and not self._closed and len(self._idle) < _IDLE_MOST:
                link.used = time.monotonic()
                self._idle.append(link)
            else:
                link.socket.close()

    def _wait_in_hope(self, link: Link, call: Call[Any], deadline: float) -> None:
        """Waits until there is a response to read. A suspended node or a machine without power
        leaves its connections open, so the node's health is probed meanwhile."""
        silences = 0
        if call.stop is not None and call.stop.is_set():
            raise OSError("the caller has given up")
        while (left := deadline - time.monotonic()) > 0:
            if link.is_readable(min(left, PROBE_INTERVAL)):
                return
            silences = 0 if self._probe(link.node) else silences + 1
            if silences == PROBES_MAX:
                raise OSError("the node has given no sign of life for too long")

    def _probe(self, node: Node) -> Answer | None:
        try:
            link = self._connect(node, PROBE_TIMEOUT)
            return self._exchange(link, probe_of(self._route), PROBE_TIMEOUT)
        except Lost, Unauthenticated:
            return None

    def _note_leader(self, leader: str | None) -> None:
        """The search runs in the background, so that an unresponsive node delays no call."""
        if leader is not None and not self._closed and self._route.note_leader(leader):
            threading.Thread(target=self._find_leader, args=(leader,), daemon=True).start()

    def _find_leader(self, leader: str) -> None:
        for node in self._settings.nodes:
            answer = self._probe(node)
            if answer is not None and answer.header("quorate-node") == leader:
                self._route.follow(node, leader)
                return


_TRANSPORTS: weakref.WeakSet[Transport] = weakref.WeakSet()


def _after_fork() -> None:
    """Drops the inherited connections, on which a child would read its parent's responses."""
    for transport in _TRANSPORTS:
        transport.forget()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
