# SPDX-License-Identifier: Apache-2.0
"""The connection pool for asyncio. The blocking version is ../transport.py."""

import asyncio
import ssl
import time
from typing import Any, TypeVar, cast
from collections.abc import AsyncIterator

from ..calls import (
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
from ..errors import Unauthenticated
from ..http import Answer, Reader
from ..nodes import Node, Route

T = TypeVar("T")

_IDLE_MOST = 64
# Backpressure: reading pauses when this many bytes are buffered.
_BUFFER_BYTES_MAX = 1 << 20


class Link(asyncio.Protocol):
    """A connection. It belongs to one task until it is back in the pool."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.is_open = True
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._came = bytearray()
        self._error: Exception | None = None
        self._waiter: asyncio.Future[None] | None = None

    # ---- called by the event loop ----------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._came += data
        if len(self._came) > _BUFFER_BYTES_MAX and self._transport is not None:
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
        return self.is_open and not self._came

    def send(self, data: bytes) -> None:
        if self._transport is None or not self.is_open:
            raise ConnectionError("the connection was closed")
        self._transport.write(data)

    async def is_readable(self, seconds: float) -> bool:
        """Waits up to `seconds`, and returns True if there is data or the connection is closed."""
        if self._came or not self.is_open:
            return True
        self._waiter = self._loop.create_future()
        timer = self._loop.call_later(seconds, self._wake)
        try:
            await self._waiter
        finally:
            timer.cancel()
            self._waiter = None
        return bool(self._came) or not self.is_open

    async def receive(self, seconds: float) -> bytes:
        """Returns the received bytes, or b"" if the peer has closed the connection."""
        if not await self.is_readable(max(seconds, 0.001)):
            raise TimeoutError("the node did not respond in time")
        if not self._came and self._error is not None:
            raise self._error
        data = bytes(self._came)
        self._came.clear()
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
        self._settings, self._route = settings, Route(settings.nodes)
        self._idle: list[Link] = []
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closed = False
        self.follows_leader = False  # for a client whose writes all go to one group
        self._search: asyncio.Task[None] | None = None

    def close(self) -> None:
        """Closes the idle connections. Calls still work, but connections are no longer reused."""
        self._closed = True
        if self._search is not None and not self._search.get_loop().is_closed():
            self._search.cancel()
        while self._idle:
            self._idle.pop().close()

    async def ask(self, call: Call[T], timeout: float | None = None) -> T:
        """Returns the result. Raises the server's error, Unavailable or UnknownOutcome."""
        retry = Retry(call, self._settings, self._route, timeout)
        while True:
            node = self._route.node
            try:
                answer = await self._try(node, call, retry.begin_attempt())
                self._route.learn(node, answer.header("quorate-cluster"))
                if is_good(call, answer):
                    if self.follows_leader and not call.reads:
                        self._note_leader(answer.header("quorate-node"))
                    return call.parse(answer)
                pause = retry.failed(node, answer)
            except Lost as lost:
                pause = retry.failed(node, lost)
            await asyncio.sleep(pause)

    async def lines(self, call: Call[Any]) -> AsyncIterator[Any]:
        """Yields the events of a stream from a dedicated connection. Raises Lost if that breaks;
        the next stream then uses another node."""
        node, lines, silence = self._route.node, Lines(), self._settings.try_timeout
        link: Link | None = None
        is_over = True
        try:
            link = await self._connect(node, silence)
            link.send(self._settings.request(call, node))
            while not lines.complete:
                for event in lines.feed(await link.receive(silence)):
                    yield event
                silence = WATCH_SILENCE
        except GeneratorExit, asyncio.CancelledError:  # the caller has stopped reading
            is_over = False
            raise
        except (TimeoutError, OSError) as error:
            raise Lost(True, error) from error
        finally:
            if link is not None:
                link.close()
            if is_over:
                self._route.leave(node)

    async def _try(self, node: Node, call: Call[Any], timeout: float) -> Answer:
        link, sent = self._idle_link(node), False
        if link is not None:
            try:
                return await self._exchange(link, call, timeout)
            except Lost as lost:
                if call.once or lost.silent:
                    raise
                sent, call.may_split = lost.sent, False
        # The server may have closed the idle connection, so try a new one. This is safe, because
        # the call is a read or has an idempotency key.
        try:
            return await self._exchange(await self._connect(node, timeout), call, timeout)
        except Lost as lost:
            lost.sent = lost.sent or sent
            raise

    def _idle_link(self, node: Node) -> Link | None:
        loop = asyncio.get_running_loop()
        if loop is not self._loop:  # as when a program calls asyncio.run() more than once
            self._loop = loop
            while self._idle:
                self._idle.pop().close()
        while self._idle:
            link = self._idle.pop()
            if link.is_clean and link.node == node:
                return link
            link.close()
        return None

    async def _connect(self, node: Node, timeout: float) -> Link:
        making = asyncio.get_running_loop().create_connection(
            lambda: Link(node), node.host, node.port, ssl=self._settings.tls
        )
        try:
            _, link = await asyncio.wait_for(making, min(timeout, self._settings.try_timeout))
            return link
        except ssl.SSLCertVerificationError as error:
            raise Unauthenticated(f"{node}: {error}") from error
        except (TimeoutError, OSError) as error:
            raise Lost(False, str(error) or "no connection in time") from error

    async def _exchange(self, link: Link, call: Call[Any], timeout: float) -> Answer:
        """Sends the request and reads the response. The connection is reused only after a complete
        response. After any interruption, such as a cancelled task, the next caller would otherwise
        read this call's response."""
        is_clean, deadline = False, time.monotonic() + timeout
        try:
            link.send(self._settings.request(call, link.node))
            if call.once:
                await self._wait_in_hope(link, deadline)
            reader = Reader()
            while not reader.feed(await link.receive(deadline - time.monotonic())):
                pass
            answer = reader.answer
            assert answer is not None
            is_clean = (answer.header("connection") or "").lower() != "close"
            return answer
        except TimeoutError as error:
            raise Lost(True, error, silent=True) from error
        except OSError as error:
            raise Lost(True, error) from error
        finally:
            if is_clean and not self._closed and len(self._idle) < _IDLE_MOST:
                self._idle.append(link)
            else:
                link.close()

    async def _wait_in_hope(self, link: Link, deadline: float) -> None:
        """Waits until there is a response to read. A suspended node or a machine without power
        leaves its connections open, so the node's health is probed meanwhile."""
        silences = 0
        while (left := deadline - time.monotonic()) > 0:
            if await link.is_readable(min(left, PROBE_INTERVAL)):
                return
            silences = 0 if await self._probe(link.node) else silences + 1
            if silences == PROBES_MAX:
                raise OSError("the node has given no sign of life for too long")

    async def _probe(self, node: Node) -> Answer | None:
        try:
            link = await self._connect(node, PROBE_TIMEOUT)
            return await self._exchange(link, probe_of(self._route), PROBE_TIMEOUT)
        except Lost, Unauthenticated:
            return None

    def _note_leader(self, leader: str | None) -> None:
        """The search runs in the background, so that an unresponsive node delays no call."""
        if leader is not None and not self._closed and self._route.note_leader(leader):
            self._search = asyncio.create_task(self._find_leader(leader))

    async def _find_leader(self, leader: str) -> None:
        for node in self._settings.nodes:
            answer = await self._probe(node)
            if answer is not None and answer.header("quorate-node") == leader:
                self._route.follow(node, leader)
                return
