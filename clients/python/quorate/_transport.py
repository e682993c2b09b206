# SPDX-License-Identifier: Apache-2.0
"""The connection pool for threads. The asyncio version is _async_transport.py."""

import contextlib
import os
import selectors
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Generator, Iterator
from typing import Any

from . import _health
from ._calls import (
    WATCH_READ_TIMEOUT,
    Call,
    CertificateRejected,
    ConnectionLost,
    Lines,
    Retry,
    Settings,
    Watch,
    Watchdog,
)
from ._errors import Unavailable
from ._http import Reader, Response
from ._nodes import Node, Route

_IDLE_CONNECTIONS_MAX = 64
# A connection that was idle for this many seconds is checked before use, because the peer may have
# closed it.
_IDLE_CHECK_AFTER = 1.0
_RECEIVE_BYTES = 64 << 10


class Connection:
    """A connection. It belongs to one thread until it is back in the pool."""

    __slots__ = ("node", "socket", "used")

    def __init__(self, node: Node, connected: socket.socket) -> None:
        self.node, self.socket, self.used = node, connected, 0.0

    def receive(self, seconds: float) -> bytes:
        """Returns the received bytes, or b"" if the peer has closed the connection."""
        self.socket.settimeout(seconds)
        return self.socket.recv(_RECEIVE_BYTES)

    def is_readable(self, seconds: float) -> bool:
        if isinstance(self.socket, ssl.SSLSocket) and self.socket.pending():
            return True
        with selectors.DefaultSelector() as selector:  # select() is limited to 1,024 descriptors
            selector.register(self.socket, selectors.EVENT_READ)
            return bool(selector.select(seconds))


class Transport:
    """Any number of threads may share it. Each call has exclusive use of one connection."""

    def __init__(self, settings: Settings) -> None:
        self._settings, self._route = settings, Route(settings.nodes, settings.may_discover)
        self._idle: list[Connection] = []  # oldest first; append() and remove() are atomic
        self._streams: set[Connection] = set()
        self._first_checks = threading.Lock()  # one call runs them, and the others wait for it
        self._closed = False
        self.close_count = 0
        _TRANSPORTS.add(self)

    def close(self) -> None:
        """Closes the idle connections, and ends the watches. Calls still work, but connections are
        no longer reused."""
        self._closed = True
        self.close_count += 1
        self.close_idle_connections()
        for connection in list(self._streams):
            with contextlib.suppress(OSError):  # it is closed already
                connection.socket.shutdown(socket.SHUT_RDWR)

    def close_idle_connections(self) -> None:
        for connection in self._idle.copy():
            self._close_if_idle(connection)

    def drop_inherited_connections(self) -> None:
        """A forked child would read its parent's responses, or end its parent's watches."""
        self._streams.clear()
        self._first_checks = threading.Lock()  # its holder does not exist in the child
        self.close_idle_connections()

    def send[T](self, call: Call[T], timeout: float | None = None) -> T:
        """Returns the result. Raises the server's error, Unavailable or UnknownOutcome."""
        retry = Retry(call, self._settings, self._route, timeout)
        if self._route.awaits_first_node:
            self._await_first_node(retry.spare_time())
        node = self._route.node_for(call.home)
        while True:
            try:
                response = self._attempt(node, call, retry.begin_attempt())
            except ConnectionLost as lost:
                self._close_idle_connections_to(node)
                pause = retry.failed(node, lost)
            else:
                if retry.has_succeeded(node, response):
                    self._note_leader(call, response)
                    return call.parse(response)
                pause = retry.failed(node, response)
            self._check_avoided_nodes()
            time.sleep(pause)
            node = self._route.node

    def watch[T](self, watch: Watch[T]) -> Generator[T]:
        """Yields the events of a watch until close(). If its connection breaks, it continues at
        the next node."""
        watchdog, close_count = Watchdog(self._route, self._settings.timeout), self.close_count
        if self._route.awaits_first_node:
            self._await_first_node(self._settings.timeout)
        while self.close_count == close_count:
            node = self._route.node
            try:
                for event in self._events(node, watch, watchdog):
                    yield event
                    if self.close_count != close_count:
                        return
            except (ConnectionLost, Unavailable) as error:
                if self.close_count != close_count:
                    return
                watchdog.failed(node, error)
            self._route.leave(node)
            self._check_avoided_nodes()
            time.sleep(0.05)

    def _events[T](self, node: Node, watch: Watch[T], watchdog: Watchdog) -> Iterator[T]:
        for line in self._stream(node, watch.next_call()):
            watchdog.reset()
            yield from watch.events_of(line)

    def _stream(self, node: Node, call: Call[Any]) -> Iterator[Any]:
        close_count, timeout = self.close_count, self._settings.attempt_timeout
        connection, lines = self._connect(node, timeout), Lines()
        monitor = _health.HealthMonitor(_health.WATCH, self._route, node)
        self._streams.add(connection)
        try:
            connection.socket.sendall(self._settings.request(call, node))
            while not lines.complete and self.close_count == close_count:
                yield from lines.feed(
                    self._receive(connection, time.monotonic() + timeout, monitor)
                )
                timeout = WATCH_READ_TIMEOUT
        except OSError as error:
            raise ConnectionLost(True, error) from error
        finally:
            self._streams.discard(connection)
            connection.socket.close()

    def _attempt(self, node: Node, call: Call[Any], timeout: float) -> Response:
        connection = self._idle_connection(node)
        if connection is not None:
            try:
                return self._exchange(connection, call, timeout)
            except ConnectionLost as lost:
                if call.is_sent_once or lost.silent:
                    raise
                call.note_loss(lost)
                call.may_split = False
        # The server may have closed the idle connection, so try a new one. This is safe, because
        # the call is a read or has an idempotency key.
        return self._exchange(self._connect(node, timeout), call, timeout)

    def _idle_connection(self, node: Node) -> Connection | None:
        for connection in self._idle[::-1]:
            if connection.node != node or not self._claim(connection):
                continue
            is_fresh = time.monotonic() - connection.used < _IDLE_CHECK_AFTER
            if is_fresh or not connection.is_readable(0):
                return connection
            connection.socket.close()
        return None

    def _claim(self, connection: Connection) -> bool:
        """Takes a connection out of the pool. Returns False if another thread was faster."""
        try:
            self._idle.remove(connection)
        except ValueError:
            return False
        return True

    def _close_if_idle(self, connection: Connection) -> None:
        if self._claim(connection):
            connection.socket.close()

    def _close_idle_connections_to(self, node: Node) -> None:
        for connection in self._idle.copy():
            if connection.node == node:
                self._close_if_idle(connection)

    def _connect(self, node: Node, timeout: float) -> Connection:
        timeout = min(timeout, self._settings.attempt_timeout)
        timeout = _health.connect_timeout(self._route, node, timeout)
        try:
            connected = socket.create_connection(node, timeout)
        except OSError as error:
            raise ConnectionLost(False, error) from error
        try:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._settings.tls is not None:
                connected = self._settings.tls.wrap_socket(connected, server_hostname=node.host)
        except ssl.SSLCertVerificationError as error:
            connected.close()
            raise CertificateRejected(error) from error
        except OSError as error:
            connected.close()
            raise ConnectionLost(False, error) from error
        return Connection(node, connected)

    def _exchange(self, connection: Connection, call: Call[Any], timeout: float) -> Response:
        """Sends the request and reads the response. The connection is reused only after a complete
        response. After any interruption, such as a signal, the next caller would otherwise read
        this call's response."""
        is_clean, deadline = False, time.monotonic() + timeout
        try:
            connection.socket.settimeout(timeout)
            connection.socket.sendall(self._settings.request(call, connection.node))
            reader = Reader()
            monitor = _health.monitor_of(call, self._route, connection.node)
            while not reader.feed(self._receive(connection, deadline, monitor)):
                pass
            response = reader.response
            assert response is not None
            is_clean = (response.header("connection") or "").lower() != "close"
            return response
        except TimeoutError as error:
            raise ConnectionLost(True, "the node did not respond in time", silent=True) from error
        except OSError as error:
            raise ConnectionLost(True, error) from error
        finally:
            if is_clean and not self._closed:
                connection.used = time.monotonic()
                self._idle.append(connection)
                for oldest in self._idle[:-_IDLE_CONNECTIONS_MAX]:
                    self._close_if_idle(oldest)
            else:
                connection.socket.close()

    def _receive(
        self, connection: Connection, deadline: float, monitor: _health.HealthMonitor | None
    ) -> bytes:
        """Returns the next bytes, and checks the health of the node while none arrive."""
        while True:
            left = max(deadline - time.monotonic(), 0.001)
            if monitor is None or left <= monitor.interval + _health.CHECK_TIMEOUT:
                return connection.receive(left)
            try:
                return connection.receive(monitor.interval)
            except TimeoutError as error:
                if error.errno is not None:  # the kernel has given up the connection
                    raise
            if self._has_failed(connection.node, monitor, deadline):
                return connection.receive(0.001)

    def _has_failed(self, node: Node, monitor: _health.HealthMonitor, deadline: float) -> bool:
        if not monitor.should_check():
            return False
        other = monitor.record(self._probe(node, _health.check_of(self._route)))
        timeout = _health.check_timeout(deadline)
        return (other is not None and self._is_ready(other, timeout)) or monitor.is_dead()

    def _is_ready(self, node: Node, timeout: float = _health.CHECK_TIMEOUT) -> bool:
        """Checks a node, and stops avoiding it if it is ready."""
        response = self._probe(node, _health.check_of(self._route), timeout)
        if is_ready := _health.is_ready(response):
            self._route.restore(node)
        return is_ready

    def _probe(
        self, node: Node, call: Call[Any], timeout: float = _health.CHECK_TIMEOUT
    ) -> Response | None:
        call.is_probe = True
        try:
            return self._attempt(node, call, timeout)
        except ConnectionLost:
            return None

    def _await_first_node(self, call_timeout: float) -> None:
        def check(node: Node) -> None:
            checks.record(node, self._probe(node, _health.check_of(self._route)))
            has_result.set()

        with self._first_checks:
            if not self._route.awaits_first_node:
                return
            checks, has_result = _health.FirstChecks(self._route, call_timeout), threading.Event()
            while step := checks.next_step():
                nodes, seconds = step
                for node in nodes:
                    threading.Thread(target=check, args=(node,), daemon=True).start()
                has_result.wait(seconds)
                has_result.clear()
            checks.finish()

    def _check_avoided_nodes(self) -> None:
        """The checks run in the background, so that a silent node delays no call."""
        for node in self._route.claim_checks():
            threading.Thread(target=self._is_ready, args=(node,), daemon=True).start()

    def _note_leader(self, call: Call[Any], response: Response) -> None:
        """The search runs in the background, so that an unresponsive node delays no call."""
        group, leader = response.header("quorate-group"), response.header("quorate-node")
        if not self._closed and self._route.note_leader(call.home, group, leader):
            self._check_avoided_nodes()
            threading.Thread(target=self._identify_nodes, daemon=True).start()

    def _identify_nodes(self) -> None:
        nodes = self._settings.nodes
        if self._settings.may_discover:
            status = self._probe(self._route.node, _health.status_query_of(self._route))
            nodes = [*nodes, *_health.discovered_nodes(status)]
        for node in dict.fromkeys(nodes):
            if node_id := _health.id_of(self._probe(node, _health.identity_query_of(self._route))):
                self._route.identify(node, node_id)


_TRANSPORTS: weakref.WeakSet[Transport] = weakref.WeakSet()


def _after_fork() -> None:
    for transport in _TRANSPORTS:
        transport.drop_inherited_connections()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
