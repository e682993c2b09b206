# SPDX-License-Identifier: Apache-2.0
"""The Client for asyncio. The methods are documented in ../client.py."""

import asyncio
from typing import TYPE_CHECKING, Any, TypeVar, overload
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Mapping

from .. import listings
from ..calls import Lost, Watchdog
from ..errors import Unavailable
from ..keys import Changes, Options, expiry
from ..listings import Quota
from ..nodes import Nodes
from ..types import (
    Change,
    Condition,
    Fence,
    Finding,
    Item,
    Rated,
    Scanning,
    Text,
    TxnResult,
    fence_query,
    many,
)
from .connected import Connected

if TYPE_CHECKING:
    from typing import Unpack

D = TypeVar("D")


class Client(Connected):
    """The asyncio version of quorate.Client, with the same methods, options and errors. The tasks
    of one event loop may share it."""

    def __init__(self, nodes: Nodes = None, **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self._ask = self._transport.ask

    @overload
    async def get(self, key: Text) -> Item | None: ...

    @overload
    async def get(self, key: Text, default: D) -> Item | D: ...

    async def get(self, key: Text, default: Any = None) -> Any:
        return await self._ask(self._keys.get(key, default))

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        ttl: float | None = None,
        keep_ttl: bool = False,
        **condition: Unpack[Condition],
    ) -> int:
        return await self._ask(self._keys.put(key, value, expiry(ttl, keep_ttl), condition))

    async def delete(self, key: Text, **condition: Unpack[Condition]) -> bool:
        return await self._ask(self._keys.delete(key, condition))

    async def exists(self, key: Text) -> bool:
        return await self.get(key) is not None

    async def expire(self, key: Text, ttl: float) -> bool:
        return await self._ask(self._keys.touch(key, expiry(ttl)))

    async def persist(self, key: Text) -> bool:
        return await self._ask(self._keys.touch(key, {"persist": "true"}))

    async def increment(
        self, key: Text, by: int = 1, *, ttl: float | None = None, fence: Fence | None = None
    ) -> int:
        query = {**expiry(ttl), **fence_query(fence)}
        return await self._ask(self._keys.increment(key, by, query))

    async def append(self, key: Text, value: Text, *, fence: Fence | None = None) -> int:
        return await self._ask(self._keys.append(key, value, fence))

    async def set_range(
        self, key: Text, offset: int, value: Text, *, fence: Fence | None = None
    ) -> int:
        return await self._ask(self._keys.set_range(key, offset, value, fence))

    def elements(self, key: Text) -> AsyncIterator[Any]:
        return self._pages(self._keys.elements(key))

    async def put_many(
        self, items: Mapping[Any, Text], *, ttl: float | None = None, fence: Fence | None = None
    ) -> int:
        return await self._ask(self._keys.put_many(items, ttl, fence)) if items else 0

    async def get_many(self, keys: Iterable[Text]) -> list[Item | None]:
        keys = many(keys, "keys")
        return await self._ask(self._keys.get_many(keys)) if keys else []

    async def delete_many(self, keys: Iterable[Text], *, fence: Fence | None = None) -> int:
        keys = many(keys, "keys")
        return await self._ask(self._keys.delete_many(keys, fence)) if keys else 0

    async def touch_many(self, keys: Iterable[Text], ttl: float | None = None) -> int:
        keys = many(keys, "keys")
        return await self._ask(self._keys.touch_many(keys, ttl)) if keys else 0

    def scan(
        self,
        prefix: Text = b"",
        *,
        start: Text | None = None,
        end: Text | None = None,
        **how: Unpack[Scanning],
    ) -> AsyncIterator[Item]:
        """async for item in db.scan("user:"): ..."""
        return self._pages(self._keys.scan(prefix, start, end, how))

    async def delete_prefix(self, prefix: Text, *, fence: Fence | None = None) -> int:
        total, has_more = 0, True
        while has_more:
            count, has_more = await self._ask(self._keys.delete_range(prefix, fence))
            total += count
        return total

    async def create_index(self, index: str, field: str, *, unique: bool = False) -> bool:
        return await self._ask(self._keys.create_index(index, field, unique))

    async def drop_index(self, index: str) -> bool:
        return await self._ask(self._keys.drop_index(index))

    async def indexes(self) -> list[dict[str, Any]]:
        return await self._ask(self._keys.indexes())

    def find(self, index: str, **how: Unpack[Finding]) -> AsyncIterator[Item]:
        """async for item in db.find("ages", above=17): ..."""
        return self._pages(self._keys.find(index, how))

    async def txn(
        self,
        compare: Iterable[Mapping[str, Any]] = (),
        then: Iterable[Mapping[str, Any]] = (),
        otherwise: Iterable[Mapping[str, Any]] = (),
        *,
        fence: Fence | None = None,
    ) -> TxnResult:
        return await self._ask(self._keys.txn(compare, then, otherwise, fence))

    async def rate_limit(
        self, name: Text, *, burst: int, tokens: int, period: float, cost: int = 1
    ) -> Rated:
        bucket = {"burst": burst, "tokens": tokens, "cost": cost}
        return await self._ask(self._keys.rate_limit(name, bucket, period))

    async def stats(self) -> dict[str, Any]:
        return await self._ask(self._keys.stats())

    async def watch(
        self, prefix: Text = b"", *, after: str | None = None
    ) -> AsyncGenerator[Change]:
        """async for change in db.watch("user:"): ..."""
        changes, watchdog = Changes(after), Watchdog(self._settings.timeout)
        while True:
            try:
                async for event in self._transport.lines(self._keys.watch(prefix, changes.cursor)):
                    watchdog.reset()
                    change = changes.take(event)
                    if change is not None:
                        yield change
                        watchdog.reset()
            except (Lost, Unavailable) as error:
                watchdog.failed(error)
            await asyncio.sleep(0.05)

    async def create_keyspace(
        self, name: str, *, partitions: int = 1, volatile: bool = False, **quota: Unpack[Quota]
    ) -> dict[str, Any]:
        return await self._ask(listings.create_keyspace(name, partitions, volatile, quota))

    async def configure_keyspace(self, name: str, **quota: Unpack[Quota]) -> dict[str, Any]:
        return await self._ask(listings.configure_keyspace(name, quota))

    async def drop_keyspace(self, name: str) -> None:
        await self._ask(listings.drop_keyspace(name))

    async def keyspace(self, name: str) -> dict[str, Any]:
        return await self._ask(listings.keyspace(name))

    def keyspaces(self) -> AsyncIterator[dict[str, Any]]:
        return self._pages(listings.keyspaces())

    def queues(self, prefix: Text = b"") -> AsyncIterator[dict[str, Any]]:
        return self._pages(listings.queues(prefix))

    def caches(self) -> AsyncIterator[dict[str, Any]]:
        return self._pages(listings.caches())

    async def jobs(self, prefix: Text = b"") -> list[dict[str, Any]]:
        return await self._ask(listings.jobs(prefix))
