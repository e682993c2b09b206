# SPDX-License-Identifier: Apache-2.0
"""The base class of the asyncio clients. The blocking version is ../_connected.py."""

from collections.abc import AsyncIterator
from typing import Self

from .._async_transport import Transport
from .._calls import Settings
from .._keys import ClientOptions, Keys, Pages, split
from .._nodes import Nodes


class Connected:
    """A client that owns its connections until close() or the end of an `async with` block."""

    def __init__(self, nodes: Nodes, options: ClientOptions) -> None:
        read_options, connection_options = split(options)
        self._keys = Keys(read_options)
        self._settings = Settings(nodes, connection_options)
        self._transport = Transport(self._settings)
        self._owns_transport = True

    @classmethod
    def _sharing(cls, client: Connected) -> Self:
        """Returns an object that uses the connections of `client`, but not its keyspace."""
        shared = cls.__new__(cls)
        shared._keys, shared._settings = Keys({}), client._settings
        shared._transport, shared._owns_transport = client._transport, False
        return shared

    async def close(self) -> None:
        if self._owns_transport:
            self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _pages[T](self, pages: Pages[T]) -> AsyncIterator[T]:
        while (call := pages.next_call()) is not None:
            for row in await self._transport.send(call):
                yield row
