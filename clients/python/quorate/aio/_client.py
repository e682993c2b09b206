# SPDX-License-Identifier: Apache-2.0
"""The Client for asyncio. The methods are documented in ../_client.py."""

from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Mapping
from typing import Any, Unpack, overload

from .. import _lease_thread as lease_thread
from .. import _listings as listings
from .._errors import Error, UnknownOutcome
from .._info import CacheSummary, IndexInfo, JobSummary, KeyspaceInfo, KeyStats, QueueSummary
from .._keys import ClientOptions
from .._listings import KeyspaceOptions
from .._lock_calls import lock_request
from .._lock_owner import OwnerPool
from .._nodes import Nodes
from .._txn import Compare, Op, TxnResult
from .._types import (
    Change,
    Condition,
    Duration,
    Fence,
    FindOptions,
    Item,
    RateLimitResult,
    ScanOptions,
    Text,
    as_list,
    expiry,
    fence_query,
    positive_duration,
)
from ._caches import Cache
from ._connected import Connected
from ._locks import Lock
from ._queues import Queue
from ._tasks import Tasks


class Client(Connected):
    """The asyncio version of quorate.Client, with the same methods, options and errors. The tasks
    of one event loop may share it."""

    def __init__(
        self, nodes: Nodes = None, *, lock_lease: Duration = 10.0, **options: Unpack[ClientOptions]
    ) -> None:
        super().__init__(nodes, options)
        self._send = self._transport.send
        self._owners = OwnerPool(self._settings, lock_lease)

    async def close(self) -> None:
        await super().close()
        if self._owners.mark_closed():
            await lease_thread.run_async(self._owners.close)

    # ---- locks, queues, caches and tasks --------------------------------------------------------

    def lock(self, name: Text, *, shared: bool = False, wait: Duration | None = None) -> Lock:
        return Lock(self._owners, lock_request(name, shared, wait))

    def queue(self, name: Text) -> Queue:
        return Queue._sharing(self)._bind(name)

    def cache(self, region: str = "default") -> Cache:
        return Cache._sharing(self)._bind(region)

    def tasks(self, pool: Text = "default") -> Tasks:
        return Tasks._sharing(self)._bind(pool)

    @overload
    async def get(self, key: Text) -> Item | None: ...

    @overload
    async def get[D](self, key: Text, default: D) -> Item | D: ...

    async def get(self, key: Text, default: Any = None) -> Any:
        return await self._send(self._keys.get(key, default))

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        **condition: Unpack[Condition],
    ) -> int:
        return await self._send(self._keys.put(key, value, expiry(ttl, keep_ttl), condition))

    async def delete(self, key: Text, **condition: Unpack[Condition]) -> bool:
        return await self._send(self._keys.delete(key, condition))

    async def exists(self, key: Text) -> bool:
        return await self.get(key) is not None

    async def touch(self, key: Text, ttl: Duration) -> bool:
        return await self._send(self._keys.touch(key, {"ttl": positive_duration(ttl, "ttl")}))

    async def persist(self, key: Text) -> bool:
        return await self._send(self._keys.touch(key, {"persist": True}))

    async def increment(
        self, key: Text, by: int = 1, *, ttl: Duration | None = None, fence: Fence | None = None
    ) -> int:
        query = {**expiry(ttl), **fence_query(fence)}
        return await self._send(self._keys.increment(key, by, query))

    async def append(self, key: Text, value: Text, *, fence: Fence | None = None) -> int:
        return await self._send(self._keys.append(key, value, fence))

    async def set_range(
        self, key: Text, offset: int, value: Text, *, fence: Fence | None = None
    ) -> int:
        return await self._send(self._keys.set_range(key, offset, value, fence))

    def elements(self, key: Text) -> AsyncIterator[Any]:
        return self._pages(self._keys.elements(key))

    async def put_many(
        self, items: Mapping[Any, Text], *, ttl: Duration | None = None, fence: Fence | None = None
    ) -> int:
        return await self._send(self._keys.put_many(items, ttl, fence)) if items else 0

    async def get_many(self, keys: Iterable[Text]) -> list[Item | None]:
        keys = as_list(keys, "keys")
        return await self._send(self._keys.get_many(keys)) if keys else []

    async def delete_many(self, keys: Iterable[Text], *, fence: Fence | None = None) -> int:
        keys = as_list(keys, "keys")
        return await self._send(self._keys.delete_many(keys, fence)) if keys else 0

    async def touch_many(self, keys: Iterable[Text], ttl: Duration) -> int:
        keys, change = as_list(keys, "keys"), {"ttl": positive_duration(ttl, "ttl")}
        return await self._send(self._keys.touch_many(keys, change)) if keys else 0

    async def persist_many(self, keys: Iterable[Text]) -> int:
        keys = as_list(keys, "keys")
        return await self._send(self._keys.touch_many(keys, {"persist": True})) if keys else 0

    def scan(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        **options: Unpack[ScanOptions],
    ) -> AsyncIterator[Item]:
        """async for item in db.scan("user:"): ..."""
        return self._pages(self._keys.scan(prefix, start, end, options))

    async def delete_prefix(self, prefix: Text, *, fence: Fence | None = None) -> int:
        total, has_more = 0, True
        while has_more:
            try:
                count, has_more = await self._send(self._keys.delete_range(prefix, fence))
            except Error as error:
                if total:
                    raise UnknownOutcome(f"{total} keys were deleted, and then: {error}") from error
                raise
            total += count
        return total

    async def create_index(self, index: str, field: str, *, unique: bool = False) -> bool:
        return await self._send(self._keys.create_index(index, field, unique))

    async def delete_index(self, index: str) -> bool:
        return await self._send(self._keys.delete_index(index))

    async def indexes(self) -> list[IndexInfo]:
        return await self._send(self._keys.indexes())

    def find(self, index: str, **options: Unpack[FindOptions]) -> AsyncIterator[Item]:
        """async for item in db.find("ages", above=17): ..."""
        return self._pages(self._keys.find(index, options))

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        then: Iterable[Op] = (),
        otherwise: Iterable[Op] = (),
        *,
        fence: Fence | None = None,
    ) -> TxnResult:
        return await self._send(self._keys.txn(compare, then, otherwise, fence))

    async def rate_limit(
        self, name: Text, *, burst: int, tokens: int, period: Duration, cost: int = 1
    ) -> RateLimitResult:
        bucket = {"burst": burst, "tokens": tokens, "cost": cost}
        return await self._send(self._keys.rate_limit(name, bucket, period))

    async def stats(self) -> KeyStats:
        return await self._send(self._keys.stats())

    def watch(
        self, prefix: Text | None = None, *, after: str | None = None
    ) -> AsyncGenerator[Change]:
        """async for change in db.watch("user:"): ..."""
        return self._transport.watch(self._keys.watch(prefix, after))

    async def create_keyspace(
        self,
        name: str,
        *,
        partitions: int = 1,
        volatile: bool = False,
        **options: Unpack[KeyspaceOptions],
    ) -> KeyspaceInfo:
        return await self._send(listings.create_keyspace(name, partitions, volatile, options))

    async def configure_keyspace(
        self, name: str, **options: Unpack[KeyspaceOptions]
    ) -> KeyspaceInfo:
        return await self._send(listings.configure_keyspace(name, options))

    async def delete_keyspace(self, name: str) -> None:
        await self._send(listings.delete_keyspace(name))

    async def keyspace_info(self, name: str) -> KeyspaceInfo:
        return await self._send(listings.keyspace_info(name))

    def keyspaces(self) -> AsyncIterator[KeyspaceInfo]:
        return self._pages(listings.keyspaces())

    def queues(self, prefix: Text | None = None) -> AsyncIterator[QueueSummary]:
        return self._pages(listings.queues(prefix))

    def caches(self) -> AsyncIterator[CacheSummary]:
        return self._pages(listings.caches())

    async def jobs(self, prefix: Text | None = None) -> list[JobSummary]:
        return await self._send(listings.jobs(prefix))
