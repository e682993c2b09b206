# SPDX-License-Identifier: Apache-2.0
"""Group commit for the calls of asyncio tasks. The blocking version is ../_batcher.py."""

import asyncio
from collections.abc import Sequence
from typing import Any

from .._async_transport import Transport
from .._batch import Batch, Merge
from .._calls import BatchRefused, Call


class Batcher[T]:
    """The calls of one iteration of the event loop form a batch. A separate task sends it, so that
    cancelling one call does not affect the others."""

    def __init__(self, transport: Transport, merge: Merge[T]) -> None:
        self._transport, self._merge = transport, merge
        self._newest: tuple[Batch[T], asyncio.Task[list[T | None]]] | None = None

    async def send(self, call: Call[T], items: Sequence[Any]) -> T:
        if self._newest is None or self._newest[1].done() or not self._newest[0].add(call, items):
            batch = Batch(call, items)
            self._newest = batch, asyncio.create_task(self._send(batch))
        batch, sending = self._newest
        position = len(batch.parts) - 1
        try:
            result = (await asyncio.shield(sending))[position]
        except asyncio.CancelledError:
            batch.cancelled += 1
            if batch.cancelled == len(batch.parts):
                batch.is_open = False
                sending.cancel()
            raise
        return await self._transport.send(call) if result is None else result

    async def _send(self, batch: Batch[T]) -> list[T | None]:
        try:
            return await self._transport.send(batch.close(self._merge))
        except BatchRefused:
            return [None] * len(batch.parts)
