# SPDX-License-Identifier: Apache-2.0
"""Queues for asyncio. The methods are documented in ../queues.py."""

import asyncio
import time
from typing import TYPE_CHECKING, Any
from collections.abc import AsyncIterator, Iterable

from ..errors import Unavailable, UnknownOutcome
from ..keys import Options
from ..messages import (
    Configuration,
    Delivery,
    Messages,
    Peeked,
    Sending,
    Sent,
    batch_of,
    selects_partition,
)
from ..nodes import Nodes
from ..types import Fence, Text, duration, many, seconds
from .batcher import Batcher
from .connected import Connected

if TYPE_CHECKING:
    from typing import Unpack


class Message(Delivery["Queue"]):
    """A received message. It is delivered again unless you ack() it before its lease expires."""

    async def ack(self, *, fence: Fence | None = None) -> None:
        await self.queue.ack(self.receipt, fence=fence)

    async def nack(self, *, delay: float = 0, fence: Fence | None = None) -> None:
        await self.queue.settle("nack", self.receipt, fence=fence, delay=duration(delay))

    async def extend(self, lease: float, *, fence: Fence | None = None) -> None:
        await self.queue.settle("extend", self.receipt, fence=fence, lease=duration(lease))


class Queue(Connected):
    """quorate.Queue with coroutines for methods. The tasks of an event loop may share it."""

    def __init__(self, name: Text, nodes: Nodes = None, **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self._messages = Messages(name, self._keys)
        self._transport.follows_leader = True
        self._sends = Batcher(self._transport, self._messages.merge_sends)
        self._acks = Batcher(self._transport, self._messages.merge_acks)

    async def send(
        self, body: Text, *, fence: Fence | None = None, **options: Unpack[Sending]
    ) -> int:
        return (await self.send_many([{"body": body, **options}], fence=fence))[0]

    async def send_many(
        self, messages: Iterable[Text | Sent], *, fence: Fence | None = None
    ) -> list[int]:
        messages = batch_of(messages)
        if not messages:
            return []
        call = self._messages.send(messages, fence)
        if fence is not None or any(map(selects_partition, messages)):
            return await self._transport.ask(call)
        return await self._sends.ask(call, messages)

    async def receive(
        self,
        limit: int = 1,
        *,
        wait: float = 0,
        lease: float | None = None,
        fence: Fence | None = None,
        ack: Iterable[Message] = (),
    ) -> list[Message]:
        timeout, end = self._settings.timeout, time.monotonic() + seconds(wait)
        receipts = [message.receipt for message in many(ack, "ack")]
        while True:
            left = max(end - time.monotonic(), 0)
            call = self._messages.receive(limit, left, lease, fence, receipts)
            try:
                rows, has_stale = await self._transport.ask(call, left + timeout)
                if rows or not has_stale:
                    return [Message(self, **fields) for fields in rows]
                receipts = []  # a stale receipt has ended the wait early
            except Unavailable, UnknownOutcome:  # lost messages return after their lease
                if time.monotonic() > end + timeout:
                    raise
                await asyncio.sleep(0.05)

    async def ack(self, *receipts: str, fence: Fence | None = None) -> list[str]:
        if fence is not None:
            return await self.settle("ack", *receipts, fence=fence)
        return await self._acks.ask(self._messages.settle("ack", receipts, None), receipts)

    def peek(self, *, dead: bool = False) -> AsyncIterator[Peeked]:
        return self._pages(self._messages.peek(dead))

    async def redrive(self) -> int:
        return await self._transport.ask(self._messages.redrive())

    async def purge(self, *, dead: bool = False) -> int:
        return await self._transport.ask(self._messages.purge(dead))

    async def drop(self) -> None:
        await self._transport.ask(self._messages.drop())

    async def configure(self, **settings: Unpack[Configuration]) -> bool:
        return await self._transport.ask(self._messages.configure(settings))

    async def partitions(self) -> list[dict[str, Any]]:
        return await self._transport.ask(self._messages.partitions())

    async def stats(self) -> dict[str, Any]:
        return await self._transport.ask(self._messages.stats())

    async def settle(
        self, verb: str, *receipts: str, fence: Fence | None = None, **fields: str
    ) -> list[str]:
        return await self._transport.ask(self._messages.settle(verb, receipts, fence, **fields))
