# SPDX-License-Identifier: Apache-2.0
"""Queues for asyncio. The methods are documented in ../_queues.py."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Self, Unpack

from .._errors import Error, Unavailable, UnknownOutcome
from .._info import QueueInfo, QueuePartition
from .._keys import ClientOptions
from .._messages import (
    Delivery,
    Messages,
    NewMessage,
    PeekedMessage,
    ProduceOptions,
    QueueOptions,
    batch_of,
    selects_partition,
)
from .._nodes import Nodes
from .._types import Duration, Fence, Text, as_list, duration, positive_duration, seconds
from ._batcher import Batcher
from ._connected import Connected


class Message(Delivery["Queue"]):
    """A consumed message. It is delivered again unless you ack() it before its lease expires."""

    async def ack(self, *, fence: Fence | None = None) -> None:
        await self.queue.ack(self.receipt, fence=fence)

    async def nack(self, *, delay: Duration = 0, fence: Fence | None = None) -> None:
        await self.queue._send_receipts("nack", [self.receipt], fence, delay=duration(delay))

    async def extend(self, lease: Duration, *, fence: Fence | None = None) -> None:
        encoded = positive_duration(lease, "lease")
        await self.queue._send_receipts("extend", [self.receipt], fence, lease=encoded)


class Queue(Connected):
    """quorate.Queue with coroutines for methods. The tasks of an event loop may share it."""

    def __init__(self, name: Text, nodes: Nodes = None, **options: Unpack[ClientOptions]) -> None:
        super().__init__(nodes, options)
        self._bind(name)

    def _bind(self, name: Text) -> Self:
        self._messages = Messages(name, self._keys)
        self._produces = Batcher(self._transport, self._messages.merge_produces)
        self._acks = Batcher(self._transport, self._messages.merge_acks)
        return self

    async def produce(
        self, body: Text, *, fence: Fence | None = None, **options: Unpack[ProduceOptions]
    ) -> int:
        return (await self.produce_many([{"body": body, **options}], fence=fence))[0]

    async def produce_many(
        self, messages: Iterable[Text | NewMessage], *, fence: Fence | None = None
    ) -> list[int]:
        messages = batch_of(messages)
        if not messages:
            return []
        call = self._messages.produce(messages, fence)
        if fence is not None or any(map(selects_partition, messages)):
            return await self._transport.send(call)
        return await self._produces.send(call, messages)

    async def consume(
        self,
        limit: int = 1,
        *,
        wait: Duration = 0,
        lease: Duration | None = None,
        fence: Fence | None = None,
        ack: Iterable[Message] = (),
    ) -> list[Message]:
        timeout, end = self._settings.timeout, time.monotonic() + seconds(wait)
        receipts = [message.receipt for message in as_list(ack, "ack")]
        last_error: Error | None = None
        while True:
            left = max(end - time.monotonic(), 0)
            call = self._messages.consume(limit, left, lease, fence, receipts)
            try:
                rows, has_stale = await self._transport.send(call, left + timeout)
                if rows or not has_stale:
                    return [Message(queue=self, **fields) for fields in rows]
                receipts = []  # a stale receipt has ended the wait early
            except (Unavailable, UnknownOutcome) as error:  # lost messages return after their lease
                if not isinstance(last_error, UnknownOutcome):
                    last_error = error
                if time.monotonic() > end + timeout:
                    raise last_error from None
                await asyncio.sleep(0.05)

    async def ack(self, *receipts: str, fence: Fence | None = None) -> list[str]:
        if not receipts:
            return []
        if fence is not None:
            return await self._send_receipts("ack", receipts, fence)
        return await self._acks.send(self._messages.send_receipts("ack", receipts, None), receipts)

    def peek(self, *, dead: bool = False) -> AsyncIterator[PeekedMessage]:
        return self._pages(self._messages.peek(dead))

    async def redrive(self) -> int:
        return await self._transport.send(self._messages.redrive())

    async def purge(self, *, dead: bool = False) -> int:
        return await self._transport.send(self._messages.purge(dead))

    async def delete(self) -> None:
        await self._transport.send(self._messages.delete())

    async def configure(self, **settings: Unpack[QueueOptions]) -> bool:
        return await self._transport.send(self._messages.configure(settings))

    async def partitions(self) -> list[QueuePartition]:
        return await self._transport.send(self._messages.partitions())

    async def info(self) -> QueueInfo:
        return await self._transport.send(self._messages.info())

    async def _send_receipts(
        self, verb: str, receipts: Sequence[str], fence: Fence | None, **fields: str
    ) -> list[str]:
        return await self._transport.send(
            self._messages.send_receipts(verb, receipts, fence, **fields)
        )
