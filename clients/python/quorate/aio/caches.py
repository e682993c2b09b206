# SPDX-License-Identifier: Apache-2.0
"""Caches for asyncio. The methods are documented in ../caches.py."""

import asyncio
import time
from typing import TYPE_CHECKING, Any
from collections.abc import Awaitable, Callable, Iterable, Mapping

from ..errors import PreconditionFailed, TimedOut, Unavailable, UnknownOutcome
from ..keys import Options, expiry
from ..nodes import Nodes
from ..regions import Region
from ..types import Item, Text, many, seconds, to_bytes
from .connected import Connected

if TYPE_CHECKING:
    from typing import Unpack


class Cache(Connected):
    """quorate.Cache with coroutines for methods. The tasks of an event loop may share it."""

    def __init__(
        self, region: str = "default", nodes: Nodes = None, **options: Unpack[Options]
    ) -> None:
        super().__init__(nodes, options)
        self._region = Region(region, self._keys)

    async def get(self, key: Text) -> bytes | None:
        return await self._transport.ask(self._region.get(key))

    async def get_item(self, key: Text) -> Item | None:
        return await self._transport.ask(self._region.get_item(key))

    async def put(self, key: Text, value: Text, *, ttl: float | None = None) -> int:
        return await self._transport.ask(self._region.put(key, value, ttl))

    async def delete(self, *keys: Text) -> int:
        return await self._transport.ask(self._region.delete(keys)) if keys else 0

    async def cas(self, key: Text, value: Text, version: int, *, ttl: float | None = None) -> bool:
        return await self._transport.ask(self._region.cas(key, value, version, ttl))

    async def cas_many(
        self, items: Mapping[Any, tuple[Text, int]], *, ttl: float | None = None
    ) -> list[bool]:
        return await self._transport.ask(self._region.cas_many(items, ttl)) if items else []

    async def get_many(self, keys: Iterable[Text]) -> dict[bytes, bytes]:
        keys = many(keys, "keys")
        return await self._transport.ask(self._region.get_many(keys)) if keys else {}

    async def put_many(self, items: Mapping[Any, Text], *, ttl: float | None = None) -> int:
        return await self._transport.ask(self._region.put_many(items, ttl)) if items else 0

    async def invalidate(self, prefix: Text) -> int:
        return await self._transport.ask(self._region.invalidate(prefix))

    async def get_or_load(
        self,
        key: Text,
        loader: Callable[[], Awaitable[Text]],
        *,
        ttl: float | None = None,
        lease: float = 10.0,
    ) -> bytes:
        expiry(ttl)  # validates the TTL before other clients start to wait for this load
        end = time.monotonic() + self._settings.timeout + seconds(lease)
        while time.monotonic() < end:
            try:
                found = await self._transport.ask(self._region.load(key, lease, lease), lease + 5)
            except Unavailable, UnknownOutcome:  # ask again for the right to load the key
                await asyncio.sleep(0.05)
                continue
            if found.value is not None:
                return found.value
            if found.number:
                value = await loader()
                try:
                    await self._transport.ask(self._region.store(key, value, found.number, ttl))
                    return to_bytes(value)
                except PreconditionFailed:
                    pass  # the key was written or deleted meanwhile, so the value is stale
        raise TimedOut(f"{key!r} could not be loaded in time")

    async def stats(self) -> dict[str, Any]:
        return await self._transport.ask(self._region.info())

    async def drop(self, *, force: bool = False) -> None:
        await self._transport.ask(self._region.drop(force))

    async def configure(self, **settings: Any) -> bool:
        return await self._transport.ask(self._region.configure(settings))
