# SPDX-License-Identifier: Apache-2.0
"""The connection pool for asyncio. The blocking version is _transport.py."""

import asyncio
import contextlib
import os
import ssl
import time
import weakref
from collections.abc import AsyncGenerator, Coroutine
from typing import Any, cast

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

# The limit keeps a large gather() from using up the descriptors of the process. Waits and watches
# do not count, because they could delay the calls that end them.
_CONNECTIONS_MAX = 64
# Further calls wait. The other connections allow a check of each of nine nodes, and a changing mix
# of leaders: if all were in use, most calls would have to replace a connection to another node.
_CALLS_MAX = 54
# Backpressure: reading pauses when this many bytes are buffered.
_BUFFER_BYTES_MAX = 1 << 20


class Connection(asyncio.Protocol):
    """A connection. It belongs to one task until it is back in the pool."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.is_open = True
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._error: Exception | None = None
        self._waiter: asyncio.Future[None] | None = None

    # ---- called by the event loop ----------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        if len(self._received) > _BUFFER_BYTES_MAX and self._transport is not None:
            self._transport.pause_reading()
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_open, self._error = False, exc
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    # ---- called by the task ----------------------------------------------------------------------

    @property
    def is_clean(self) -> bool:
        """Returns True if the connection can carry another request."""
        return self.is_open and not self._received

    def send(self, data: bytes) -> None:
        if self._transport is None or not self.is_open:
            raise ConnectionError("the connection was closed")
        self._transport.write(data)

    async def is_readable(self, seconds: float) -> bool:
        """Waits up to `seconds`, and returns True if there is data or the connection is closed."""
        if self._received or not self.is_open:
            return True
        self._waiter = self._loop.create_future()
        timer = self._loop.call_later(seconds, self._wake)
        try:
            await self._waiter
        finally:
            timer.cancel()
            self._waiter = None
        return bool(self._received) or not self.is_open

    async def receive(self, seconds: float) -> bytes:
        """Returns the received bytes, or b"" if the peer has closed the connection."""
        if not await self.is_readable(max(seconds, 0.001)):
            raise TimeoutError("the node did not respond in time")
        if not self._received and self._error is not None:
            raise self._error
        data = bytes(self._received)
        self._received.clear()
        if len(data) > _BUFFER_BYTES_MAX and self._transport is not None and self.is_open:
            self._transport.resume_reading()
        return data

    def close(self) -> None:
        self.is_open = False
        if self._transport is not None and not self._loop.is_closed():
            self._transport.abort()


class Transport:
    """Any number of tasks may share it. Each call has exclusive use of one connection."""

    def __init__(self, settings: Settings) -> None:
        self._settings, self._route = settings, Route(settings.nodes, settings.may_discover)
        self._idle: list[Connection] = []  # oldest first
        self._active: set[Call[Any]] = set()  # the calls that count against _CONNECTIONS_MAX
        self._streams: set[Connection] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._slots = asyncio.Semaphore(_CALLS_MAX)
        self._first_checks = asyncio.Lock()  # one call runs them, and the others wait for it
        self._checks: dict[Node, asyncio.Task[Response | None]] = {}  # the last of each node
        self._closed = False
        self.close_count = 0
        self._background: set[asyncio.Task[object]] = set()
        _TRANSPORTS.add(self)

    def close(self) -> None:
        """Closes the idle connections, and ends the watches. Calls still work, but connections are
        no longer reused."""
        self._closed = True
        self.close_count += 1
        for connection in list(self._streams):
            connection.close()
        for task in list(self._background):
            if not task.get_loop().is_closed():
                task.cancel()
        while self._idle:
            self._idle.pop().close()

    def drop_inherited_connections(self) -> None:
        """A forked child must not even close them. It shares the parent's epoll instance, from
        which that would remove them."""
        _INHERITED.extend([*self._idle, *self._streams])
        self._idle, self._active, self._streams, self._background = [], set(), set(), set()

    async def send[T](self, call: Call[T], timeout: float | None = None) -> T:
        """Returns the result. Raises the server's error, Unavailable or UnknownOutcome."""
        retry = Retry(call, self._settings, self._route, timeout)
        if call.may_wait:
            return await self._send(call, retry)
        self._use_running_loop()
        slots = self._slots
        try:
            async with asyncio.timeout(retry.spare_time() if slots.locked() else None):
                await slots.acquire()
        except TimeoutError:
            raise Unavailable("all connections of the client were in use") from None
        try:
            return await self._send(call, retry)
        finally:
            slots.release()

    def _use_running_loop(self) -> None:
        """A program may call asyncio.run() more than once."""
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            self._loop, self._slots = loop, asyncio.Semaphore(_CALLS_MAX)
            self._first_checks, self._checks = asyncio.Lock(), {}
            while self._idle:
                self._idle.pop().close()

    async def _send[T](self, call: Call[T], retry: Retry) -> T:
        if self._route.awaits_first_node:
            await self._await_first_node(retry.spare_time())
        node = self._route.node_for(call.home)
        while True:
            try:
                response = await self._attempt(node, call, retry.begin_attempt())
            except ConnectionLost as lost:
                self._close_idle_connections_to(node)
                pause = retry.failed(node, lost)
            else:
                if retry.has_succeeded(node, response):
                    self._note_leader(call, response)
                    return call.parse(response)
                pause = retry.failed(node, response)
            self._check_avoided_nodes()
            await asyncio.sleep(pause)
            node = self._route.node

    async def watch[T](self, watch: Watch[T]) -> AsyncGenerator[T]:
        """Yields the events of a watch until close(). If its connection breaks, it continues at
        the next node."""
        watchdog, close_count = Watchdog(self._route, self._settings.timeout), self.close_count
        if self._route.awaits_first_node:
            await self._await_first_node(self._settings.timeout)
        while self.close_count == close_count:
            node = self._route.node
            try:
                async with contextlib.aclosing(self._stream(node, watch.next_call())) as lines:
                    async for line in lines:
                        for event in watch.events_of(line):
                            yield event
                            if self.close_count != close_count:
                                return
                        watchdog.reset()
            except (ConnectionLost, Unavailable) as error:
                if self.close_count != close_count:
                    return
                watchdog.failed(node, error)
            self._route.leave(node)
            self._check_avoided_nodes()
            await asyncio.sleep(0.05)

    async def _stream(self, node: Node, call: Call[Any]) -> AsyncGenerator[Any]:
        close_count, timeout = self.close_count, self._settings.attempt_timeout
        connection, lines = await self._connect(node, timeout), Lines()
        monitor = _health.HealthMonitor(_health.WATCH, self._route, node)
        self._streams.add(connection)
        try:
            connection.send(self._settings.request(call, node))
            while not lines.complete and self.close_count == close_count:
                received = await self._receive(connection, time.monotonic() + timeout, monitor)
                for line in lines.feed(received):
                    yield line
                timeout = WATCH_READ_TIMEOUT
        except OSError as error:
            raise ConnectionLost(True, error) from error
        finally:
            self._streams.discard(connection)
            connection.close()

    async def _attempt(self, node: Node, call: Call[Any], timeout: float) -> Response:
        if not call.may_wait:
            self._active.add(call)
        try:
            return await self._exchange_with(node, call, timeout)
        finally:
            self._active.discard(call)
            self._close_excess_connections()

    async def _exchange_with(self, node: Node, call: Call[Any], timeout: float) -> Response:
        connection = self._idle_connection(node)
        if connection is not None:
            try:
                return await self._exchange(connection, call, timeout)
            except ConnectionLost as lost:
                if call.is_sent_once or lost.silent:
                    raise
                call.note_loss(lost)
                call.may_split = False
        if self._close_excess_connections():
            await asyncio.sleep(0)  # the event loop closes their sockets
        # The server may have closed the idle connection, so try a new one. This is safe, because
        # the call is a read or has an idempotency key.
        return await self._exchange(await self._connect(node, timeout), call, timeout)

    def _idle_connection(self, node: Node) -> Connection | None:
        self._use_running_loop()
        for at in reversed(range(len(self._idle))):
            if self._idle[at].node == node:
                connection = self._idle.pop(at)
                if connection.is_clean:
                    return connection
                connection.close()
        return None

    def _close_excess_connections(self) -> bool:
        """Closes the oldest idle connections beyond the limit. Returns True if there were any."""
        excess = min(len(self._idle), len(self._idle) + len(self._active) - _CONNECTIONS_MAX)
        for _ in range(excess):
            self._idle.pop(0).close()
        return excess > 0

    def _close_idle_connections_to(self, node: Node) -> None:
        while (connection := self._idle_connection(node)) is not None:
            connection.close()

    async def _connect(self, node: Node, timeout: float) -> Connection:
        making = asyncio.get_running_loop().create_connection(
            lambda: Connection(node), node.host, node.port, ssl=self._settings.tls
        )
        timeout = min(timeout, self._settings.attempt_timeout)
        timeout = _health.connect_timeout(self._route, node, timeout)
        try:
            _, connection = await asyncio.wait_for(making, timeout)
            return connection
        except ssl.SSLCertVerificationError as error:
            raise CertificateRejected(error) from error
        except (TimeoutError, OSError) as error:
            raise ConnectionLost(False, str(error) or "no connection in time") from error

    async def _exchange(self, connection: Connection, call: Call[Any], timeout: float) -> Response:
        """Sends the request and reads the response. The connection is reused only after a complete
        response. After any interruption, such as a cancelled task, the next caller would otherwise
        read this call's response."""
        is_clean, deadline = False, time.monotonic() + timeout
        try:
            connection.send(self._settings.request(call, connection.node))
            reader = Reader()
            monitor = _health.monitor_of(call, self._route, connection.node)
            while not reader.feed(await self._receive(connection, deadline, monitor)):
                pass
            response = reader.response
            assert response is not None
            is_clean = (response.header("connection") or "").lower() != "close"
            return response
        except TimeoutError as error:
            raise ConnectionLost(True, error, silent=True) from error
        except OSError as error:
            raise ConnectionLost(True, error) from error
        finally:
            if is_clean and not self._closed:
                self._idle.append(connection)
            else:
                connection.close()

    async def _receive(
        self, connection: Connection, deadline: float, monitor: _health.HealthMonitor | None
    ) -> bytes:
        """Returns the next bytes, and checks the health of the node while none arrive."""
        while True:
            left = deadline - time.monotonic()
            if monitor is None or left <= monitor.interval + _health.CHECK_TIMEOUT:
                return await connection.receive(left)
            if await connection.is_readable(monitor.interval) or await self._has_failed(
                connection.node, monitor, deadline
            ):
                return await connection.receive(0)

    async def _has_failed(
        self, node: Node, monitor: _health.HealthMonitor, deadline: float
    ) -> bool:
        if not monitor.should_check():
            return False
        other = monitor.record(await self._check(node))
        timeout = _health.check_timeout(deadline)
        return (other is not None and await self._is_ready(other, timeout)) or monitor.is_dead()

    async def _is_ready(self, node: Node, timeout: float = _health.CHECK_TIMEOUT) -> bool:
        """Checks a node, and stops avoiding it if it is ready."""
        response = await self._check(node, timeout)
        if is_ready := _health.is_ready(response):
            self._route.restore(node)
        return is_ready

    async def _check(self, node: Node, timeout: float | None = None) -> Response | None:
        """Concurrent checks of a node share one request, so that slow calls do not double the
        number of connections."""
        task = self._checks.get(node)
        if task is None or task.done():
            probe = self._probe(node, _health.check_of(self._route))
            task = self._checks[node] = self._start_in_background(probe)
        await asyncio.wait([task], timeout=timeout)
        return task.result() if task.done() and not task.cancelled() else None

    async def _probe(
        self, node: Node, call: Call[Any], timeout: float = _health.CHECK_TIMEOUT
    ) -> Response | None:
        call.is_probe = True
        try:
            return await self._attempt(node, call, timeout)
        except ConnectionLost:
            return None

    async def _await_first_node(self, call_timeout: float) -> None:
        async def check(node: Node) -> None:
            checks.record(node, await self._check(node))

        self._use_running_loop()
        async with self._first_checks:
            if not self._route.awaits_first_node:
                return
            checks = _health.FirstChecks(self._route, call_timeout)
            running: set[asyncio.Task[None]] = set()
            while step := checks.next_step():
                nodes, seconds = step
                running |= {self._start_in_background(check(node)) for node in nodes}
                done, running = await asyncio.wait(
                    running, timeout=seconds, return_when=asyncio.FIRST_COMPLETED
                )
                if any(task.cancelled() or task.exception() for task in done):
                    break  # the client was closed, or an address is malformed
            checks.finish()

    def _check_avoided_nodes(self) -> None:
        """The checks run in the background, so that a silent node delays no call."""
        for node in self._route.claim_checks():
            self._start_in_background(self._is_ready(node))

    def _start_in_background[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._background.discard)
        return task

    def _note_leader(self, call: Call[Any], response: Response) -> None:
        """The search runs in the background, so that an unresponsive node delays no call."""
        group, leader = response.header("quorate-group"), response.header("quorate-node")
        if not self._closed and self._route.note_leader(call.home, group, leader):
            self._check_avoided_nodes()
            self._start_in_background(self._identify_nodes())

    async def _identify_nodes(self) -> None:
        nodes = self._settings.nodes
        if self._settings.may_discover:
            status = await self._probe(self._route.node, _health.status_query_of(self._route))
            nodes = [*nodes, *_health.discovered_nodes(status)]
        for node in dict.fromkeys(nodes):
            identity = await self._probe(node, _health.identity_query_of(self._route))
            if node_id := _health.id_of(identity):
                self._route.identify(node, node_id)


_TRANSPORTS: weakref.WeakSet[Transport] = weakref.WeakSet()
_INHERITED: list[Connection] = []


def _after_fork() -> None:
    for transport in _TRANSPORTS:
        transport.drop_inherited_connections()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
