# SPDX-License-Identifier: Apache-2.0
"""Caches for asyncio. The methods are documented in ../_caches.py."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Self, Unpack

from .._errors import Error, PreconditionFailed, TimedOut, Unavailable, UnknownOutcome
from .._info import CacheInfo
from .._keys import ClientOptions
from .._nodes import Nodes
from .._regions import CacheOptions, Region
from .._types import Duration, Item, Text, as_list, expiry, positive_seconds, to_bytes
from ._connected import Connected


class Cache(Connected):
    """quorate.Cache with coroutines for methods. The tasks of an event loop may share it."""

    def __init__(
        self, region: str = "default", nodes: Nodes = None, **options: Unpack[ClientOptions]
    ) -> None:
        super().__init__(nodes, options)
        self._bind(region)

    def _bind(self, region: str) -> Self:
        self._region = Region(region, self._keys)
        return self

    async def get(self, key: Text) -> bytes | None:
        return await self._transport.send(self._region.get(key))

    async def get_item(self, key: Text) -> Item | None:
        return await self._transport.send(self._region.get_item(key))

    async def put(self, key: Text, value: Text, *, ttl: Duration | None = None) -> int:
        return await self._transport.send(self._region.put(key, value, ttl))

    async def delete(self, *keys: Text) -> int:
        return await self._transport.send(self._region.delete(keys)) if keys else 0

    async def cas(
        self, key: Text, value: Text, version: int, *, ttl: Duration | None = None
    ) -> bool:
        return await self._transport.send(self._region.cas(key, value, version, ttl))

    async def cas_many(
        self, items: Mapping[Any, tuple[Text, int]], *, ttl: Duration | None = None
    ) -> list[bool]:
        return await self._transport.send(self._region.cas_many(items, ttl)) if items else []

    async def get_many(self, keys: Iterable[Text]) -> dict[bytes, bytes]:
        keys = as_list(keys, "keys")
        return await self._transport.send(self._region.get_many(keys)) if keys else {}

    async def put_many(self, items: Mapping[Any, Text], *, ttl: Duration | None = None) -> int:
        return await self._transport.send(self._region.put_many(items, ttl)) if items else 0

    async def invalidate(self, prefix: Text) -> int:
        return await self._transport.send(self._region.invalidate(prefix))

    async def get_or_load(
        self,
        key: Text,
        loader: Callable[[], Awaitable[Text]],
        *,
        ttl: Duration | None = None,
        lease: Duration = 10.0,
    ) -> bytes:
        expiry(ttl)  # validates the TTL before other clients start to wait for this load
        lease = positive_seconds(lease, "lease")
        end, wait = time.monotonic() + self._settings.timeout + lease, 0.0
        failure: Error = TimedOut(f"{key!r} could not be loaded in time")
        while time.monotonic() < end:
            try:
                found = await self._transport.send(self._region.load(key, lease, wait), wait + 5)
            except (Unavailable, UnknownOutcome) as error:  # ask again for the right to load
                failure = Unavailable(str(error))
                await asyncio.sleep(0.05)
                continue
            if found.value is not None:
                return found.value
            failure, wait = TimedOut(f"{key!r} could not be loaded in time"), lease
            if found.token:
                value = await self._run_loader(key, loader, found.token)
                # If the key was written or deleted meanwhile, the value is stale.
                with contextlib.suppress(PreconditionFailed):
                    await self._transport.send(self._region.store(key, value, found.token, ttl))
                    return value
        raise failure

    async def _run_loader(
        self, key: Text, loader: Callable[[], Awaitable[Text]], token: int
    ) -> bytes:
        """If the loader fails, the next client need not wait for the lease of this load."""
        try:
            return to_bytes(await loader())
        except BaseException:
            with contextlib.suppress(Error):
                await asyncio.shield(self._transport.send(self._region.abandon_load(key, token)))
            raise

    async def info(self) -> CacheInfo:
        return await self._transport.send(self._region.info())

    async def delete_region(self, *, force: bool = False) -> None:
        await self._transport.send(self._region.delete_region(force))

    async def configure(self, **settings: Unpack[CacheOptions]) -> bool:
        return await self._transport.send(self._region.configure(settings))
