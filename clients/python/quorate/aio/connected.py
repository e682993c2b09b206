# SPDX-License-Identifier: Apache-2.0
"""The base class of the asyncio clients. The blocking version is ../connected.py."""

from typing import TYPE_CHECKING, TypeVar
from collections.abc import AsyncIterator

from ..calls import Settings
from ..keys import Keys, Options, Pages, split
from ..nodes import Nodes
from .transport import Transport

if TYPE_CHECKING:
    from typing import Self

T = TypeVar("T")


class Connected:
    """A client that owns its connections until close() or the end of an `async with` block."""

    def __init__(self, nodes: Nodes, options: Options) -> None:
        reading, connecting = split(options)
        self._keys = Keys(reading)
        self._settings = Settings(nodes, connecting)
        self._transport = Transport(self._settings)

    async def close(self) -> None:
        self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _pages(self, pages: Pages[T]) -> AsyncIterator[T]:
        while (call := pages.next_call()) is not None:
            for row in await self._transport.ask(call):
                yield row
