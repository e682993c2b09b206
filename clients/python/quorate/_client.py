# SPDX-License-Identifier: Apache-2.0
"""Client: the keys and values of a cluster. The asyncio version is aio/_client.py."""

from collections.abc import Generator, Iterable, Iterator, Mapping
from typing import Any, Unpack, overload

from . import _lease_thread as lease_thread
from . import _listings as listings
from ._caches import Cache
from ._connected import Connected
from ._errors import Error, UnknownOutcome
from ._info import CacheSummary, IndexInfo, JobSummary, KeyspaceInfo, KeyStats, QueueSummary
from ._keys import ClientOptions
from ._listings import KeyspaceOptions
from ._lock_calls import lock_request
from ._lock_owner import OwnerPool
from ._locks import Lock
from ._nodes import Nodes
from ._queues import Queue
from ._tasks import Tasks
from ._txn import Compare, Op, TxnResult
from ._types import (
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


class Client(Connected):
    """A client that fails over between the nodes of a cluster. It keeps a pool of connections, and
    threads may share it.

    `nodes` is "host:port,host:port" or a list of addresses; use https://host:port for TLS. The
    default is the variable QUORATE_NODES, or 127.0.0.1:8001. The `consistency` of reads is
    linearizable, follower, eventual, or bounded with a `bound`. `lock_lease` is how long the locks
    of lock() stay held if this process dies. A duration is a number of seconds, or a timedelta.

    The client retries a write until it knows the outcome, and the write is applied at most once.
    After UnknownOutcome the write may have been applied; after any other error it was not.
    """

    def __init__(
        self, nodes: Nodes = None, *, lock_lease: Duration = 10.0, **options: Unpack[ClientOptions]
    ) -> None:
        super().__init__(nodes, options)
        self._send = self._transport.send
        self._owners = OwnerPool(self._settings, lock_lease)

    def close(self) -> None:
        """Releases the locks of all threads, ends the watches, and closes the connections."""
        super().close()
        if self._owners.mark_closed():
            lease_thread.run(self._owners.close)

    # ---- locks, queues, caches and tasks --------------------------------------------------------

    def lock(self, name: Text, *, shared: bool = False, wait: Duration | None = None) -> Lock:
        """Returns a Lock for use in a `with` statement. `wait` limits how long it waits for another
        holder; by default there is no limit."""
        return Lock(self._owners, lock_request(name, shared, wait))

    def queue(self, name: Text) -> Queue:
        """Returns a Queue that uses the connections of this client, and need not be closed."""
        return Queue._sharing(self)._bind(name)

    def cache(self, region: str = "default") -> Cache:
        """Returns a Cache that uses the connections of this client, and need not be closed."""
        return Cache._sharing(self)._bind(region)

    def tasks(self, pool: Text = "default") -> Tasks:
        """Returns a Tasks that uses the connections of this client, and need not be closed."""
        return Tasks._sharing(self)._bind(pool)

    # ---- one key --------------------------------------------------------------------------------

    @overload
    def get(self, key: Text) -> Item | None: ...

    @overload
    def get[D](self, key: Text, default: D) -> Item | D: ...

    def get(self, key: Text, default: Any = None) -> Any:
        """Returns the Item, or `default` if there is no such key."""
        return self._send(self._keys.get(key, default))

    def put(
        self,
        key: Text,
        value: Text,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        **condition: Unpack[Condition],
    ) -> int:
        """Returns the new version. You can give one condition: if_absent=True, if_present=True,
        if_version=N, if_modified=REVISION or if_value=... If it does not hold, the call raises
        AlreadyExists, NotFound or PreconditionFailed.

        `fence` is a held lock, an Election, or a pair (lock, token). The call raises LeaseLost if
        this process knows that it has lost the lock, and PreconditionFailed if a later holder has
        written to the key's group."""
        return self._send(self._keys.put(key, value, expiry(ttl, keep_ttl), condition))

    def delete(self, key: Text, **condition: Unpack[Condition]) -> bool:
        """Returns True if the key existed. Conditions and `fence` work as for put()."""
        return self._send(self._keys.delete(key, condition))

    def exists(self, key: Text) -> bool:
        return self.get(key) is not None

    def touch(self, key: Text, ttl: Duration) -> bool:
        """Sets the TTL of the key. Returns True if the key exists."""
        return self._send(self._keys.touch(key, {"ttl": positive_duration(ttl, "ttl")}))

    def persist(self, key: Text) -> bool:
        """Removes the TTL of the key. Returns True if it had one."""
        return self._send(self._keys.touch(key, {"persist": True}))

    def increment(
        self, key: Text, by: int = 1, *, ttl: Duration | None = None, fence: Fence | None = None
    ) -> int:
        """Returns the new number; a missing key counts as 0."""
        return self._send(self._keys.increment(key, by, {**expiry(ttl), **fence_query(fence)}))

    def append(self, key: Text, value: Text, *, fence: Fence | None = None) -> int:
        """Returns the new length."""
        return self._send(self._keys.append(key, value, fence))

    def set_range(self, key: Text, offset: int, value: Text, *, fence: Fence | None = None) -> int:
        """Overwrites a part, fills a gap before it with zeros, and returns the new length."""
        return self._send(self._keys.set_range(key, offset, value, fence))

    def elements(self, key: Text) -> Iterator[Any]:
        """Reads a collection that Redis clients have written: the values of a list or set, (value,
        score) of a sorted set, (field, value) of a hash, (id, fields) of a stream. It reads in
        pages, so it may skip or repeat elements of a key that changes meanwhile."""
        return self._pages(self._keys.elements(key))

    # ---- many keys ------------------------------------------------------------------------------

    def put_many(
        self, items: Mapping[Any, Text], *, ttl: Duration | None = None, fence: Fence | None = None
    ) -> int:
        """Writes a mapping of keys to values, and returns the number written. With a fence, all
        keys of a batch must be in one group (use a {tag})."""
        return self._send(self._keys.put_many(items, ttl, fence)) if items else 0

    def get_many(self, keys: Iterable[Text]) -> list[Item | None]:
        """Returns the items in the order of the keys, with None for a key that does not exist."""
        keys = as_list(keys, "keys")
        return self._send(self._keys.get_many(keys)) if keys else []

    def delete_many(self, keys: Iterable[Text], *, fence: Fence | None = None) -> int:
        """Returns how many existed."""
        keys = as_list(keys, "keys")
        return self._send(self._keys.delete_many(keys, fence)) if keys else 0

    def touch_many(self, keys: Iterable[Text], ttl: Duration) -> int:
        """Sets the TTL of the keys, and returns the number of keys that exist."""
        keys, change = as_list(keys, "keys"), {"ttl": positive_duration(ttl, "ttl")}
        return self._send(self._keys.touch_many(keys, change)) if keys else 0

    def persist_many(self, keys: Iterable[Text]) -> int:
        """Removes the TTL of the keys, and returns the number of keys that exist."""
        keys = as_list(keys, "keys")
        return self._send(self._keys.touch_many(keys, {"persist": True})) if keys else 0

    def scan(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        **options: Unpack[ScanOptions],
    ) -> Iterator[Item]:
        """Yields the items with the prefix, from `start` up to but excluding `end`, in key order.
        The options are `reverse`, `keys_only` and `page_size`, the number of items per request
        (1000)."""
        return self._pages(self._keys.scan(prefix, start, end, options))

    def delete_prefix(self, prefix: Text, *, fence: Fence | None = None) -> int:
        """Deletes all keys with the prefix, and returns their number. This is not atomic: a key
        that is written meanwhile may or may not be deleted."""
        total, has_more = 0, True
        while has_more:
            try:
                count, has_more = self._send(self._keys.delete_range(prefix, fence))
            except Error as error:
                if total:
                    raise UnknownOutcome(f"{total} keys were deleted, and then: {error}") from error
                raise
            total += count
        return total

    # ---- indexes --------------------------------------------------------------------------------

    def create_index(self, index: str, field: str, *, unique: bool = False) -> bool:
        """Creates an index on a field of JSON values ("user.age"), and builds it in the background.
        Returns True if it is new, and False if it exists with the same settings."""
        return self._send(self._keys.create_index(index, field, unique))

    def delete_index(self, index: str) -> bool:
        """Deletes the index. Returns True if it existed."""
        return self._send(self._keys.delete_index(index))

    def indexes(self) -> list[IndexInfo]:
        return self._send(self._keys.indexes())

    def find(self, index: str, **options: Unpack[FindOptions]) -> Iterator[Item]:
        """Yields items in the order of an indexed field. Select them by `equals`, or by a lower
        bound (`from_` or `above`) and an upper bound (`to` or `below`). `reverse`, `keys_only` and
        `page_size` work as for scan()."""
        return self._pages(self._keys.find(index, options))

    # ---- transactions, limits, watches ----------------------------------------------------------

    def txn(
        self,
        compare: Iterable[Compare] = (),
        then: Iterable[Op] = (),
        otherwise: Iterable[Op] = (),
        *,
        fence: Fence | None = None,
    ) -> TxnResult:
        """Atomically compares keys and then runs one of two lists of operations. All keys must be
        in one group (use a {tag})."""
        return self._send(self._keys.txn(compare, then, otherwise, fence))

    def rate_limit(
        self, name: Text, *, burst: int, tokens: int, period: Duration, cost: int = 1
    ) -> RateLimitResult:
        """Takes `cost` tokens from a bucket of `burst` that gains `tokens` per `period`."""
        bucket = {"burst": burst, "tokens": tokens, "cost": cost}
        return self._send(self._keys.rate_limit(name, bucket, period))

    def stats(self) -> KeyStats:
        return self._send(self._keys.stats())

    def watch(self, prefix: Text | None = None, *, after: str | None = None) -> Generator[Change]:
        """Yields the changes of keys with the prefix, each once and in order, until close(). The
        first event is "ready". The watch survives failovers, and raises Unavailable only after
        `timeout` without any node. `after` is the cursor of a Change from which to resume; the
        watch raises PreconditionFailed if the cluster no longer has the history since then."""
        return self._transport.watch(self._keys.watch(prefix, after))

    # ---- keyspaces and listings ------------------------------------------------------------------

    def create_keyspace(
        self,
        name: str,
        *,
        partitions: int = 1,
        volatile: bool = False,
        **options: Unpack[KeyspaceOptions],
    ) -> KeyspaceInfo:
        """Creates a keyspace and returns its settings; raises AlreadyExists if the name is taken.
        Use it with Client(keyspace=name). The options are `keys_max`, `bytes_max`,
        `compress_above` and `local_reads`. A `volatile` keyspace loses its keys in a failover."""
        return self._send(listings.create_keyspace(name, partitions, volatile, options))

    def configure_keyspace(self, name: str, **options: Unpack[KeyspaceOptions]) -> KeyspaceInfo:
        """Changes the settings that are given, and returns all. None removes a limit."""
        return self._send(listings.configure_keyspace(name, options))

    def delete_keyspace(self, name: str) -> None:
        """Deletes the keyspace with all its keys."""
        self._send(listings.delete_keyspace(name))

    def keyspace_info(self, name: str) -> KeyspaceInfo:
        """Returns the settings of the keyspace, and its numbers of keys and bytes."""
        return self._send(listings.keyspace_info(name))

    def keyspaces(self) -> Iterator[KeyspaceInfo]:
        """Lists all keyspaces with their settings, sorted by name."""
        return self._pages(listings.keyspaces())

    def queues(self, prefix: Text | None = None) -> Iterator[QueueSummary]:
        """Lists the queues with their counts, sorted by name."""
        return self._pages(listings.queues(prefix))

    def caches(self) -> Iterator[CacheSummary]:
        """Lists the cache regions that have settings."""
        return self._pages(listings.caches())

    def jobs(self, prefix: Text | None = None) -> list[JobSummary]:
        """Lists the stream jobs of all pools, sorted by name."""
        return self._send(listings.jobs(prefix))
