# SPDX-License-Identifier: Apache-2.0
"""Client: the keys and values of a cluster. The asyncio version is aio/client.py."""

import time
from typing import TYPE_CHECKING, Any, TypeVar, overload
from collections.abc import Generator, Iterable, Iterator, Mapping

from . import listings
from .calls import Lost, Watchdog
from .connected import Connected
from .errors import Unavailable
from .keys import Changes, Options, expiry
from .listings import Quota
from .nodes import Nodes
from .types import (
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

if TYPE_CHECKING:
    from typing import Unpack

D = TypeVar("D")


class Client(Connected):
    """A client that fails over between the nodes of a cluster. It keeps a pool of connections, and
    threads may share it.

    `nodes` is "host:port,host:port" or a list of addresses; use https://host:port for TLS. The
    default is the variable QUORATE_NODES, or 127.0.0.1:8001. The `consistency` of reads is
    linearizable, follower, eventual, or bounded with `bound` in seconds.

    The client retries a write until it knows the outcome, and the write is applied at most once.
    After UnknownOutcome the write may have been applied; after any other error it was not.
    """

    def __init__(self, nodes: Nodes = None, **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self._ask = self._transport.ask

    # ---- one key --------------------------------------------------------------------------------

    @overload
    def get(self, key: Text) -> Item | None: ...

    @overload
    def get(self, key: Text, default: D) -> Item | D: ...

    def get(self, key: Text, default: Any = None) -> Any:
        """Returns the Item, or `default` if there is no such key."""
        return self._ask(self._keys.get(key, default))

    def put(
        self,
        key: Text,
        value: Text,
        *,
        ttl: float | None = None,
        keep_ttl: bool = False,
        **condition: Unpack[Condition],
    ) -> int:
        """Returns the new version. You can give one condition: if_absent=True, if_present=True,
        if_version=N, if_modified=REVISION or if_value=... If it does not hold, the call raises
        AlreadyExists, NotFound or PreconditionFailed.

        `fence` is a held lock, an Election, or a pair (lock, token). The call raises LeaseLost if
        this process knows that it has lost the lock, and PreconditionFailed if a later holder has
        written to the key's group."""
        return self._ask(self._keys.put(key, value, expiry(ttl, keep_ttl), condition))

    def delete(self, key: Text, **condition: Unpack[Condition]) -> bool:
        """Returns True if the key existed. Conditions and `fence` work as for put()."""
        return self._ask(self._keys.delete(key, condition))

    def exists(self, key: Text) -> bool:
        return self.get(key) is not None

    def expire(self, key: Text, ttl: float) -> bool:
        """Sets the TTL of the key in seconds. Returns True if the key exists."""
        return self._ask(self._keys.touch(key, expiry(ttl)))

    def persist(self, key: Text) -> bool:
        """Removes the TTL of the key. Returns True if it had one."""
        return self._ask(self._keys.touch(key, {"persist": "true"}))

    def increment(
        self, key: Text, by: int = 1, *, ttl: float | None = None, fence: Fence | None = None
    ) -> int:
        """Returns the new number; a missing key counts as 0."""
        return self._ask(self._keys.increment(key, by, {**expiry(ttl), **fence_query(fence)}))

    def append(self, key: Text, value: Text, *, fence: Fence | None = None) -> int:
        """Returns the new length."""
        return self._ask(self._keys.append(key, value, fence))

    def set_range(self, key: Text, offset: int, value: Text, *, fence: Fence | None = None) -> int:
        """Overwrites a part, fills a gap before it with zeros, and returns the new length."""
        return self._ask(self._keys.set_range(key, offset, value, fence))

    def elements(self, key: Text) -> Iterator[Any]:
        """Reads a collection that Redis clients have written: the values of a list or set, (value,
        score) of a sorted set, (field, value) of a hash, (id, fields) of a stream. It reads in
        pages, so it may skip or repeat elements of a key that changes meanwhile."""
        return self._pages(self._keys.elements(key))

    # ---- many keys ------------------------------------------------------------------------------

    def put_many(
        self, items: Mapping[Any, Text], *, ttl: float | None = None, fence: Fence | None = None
    ) -> int:
        """Writes a mapping of keys to values, and returns the number written. With a fence, all
        keys of a batch must be in one group (use a {tag})."""
        return self._ask(self._keys.put_many(items, ttl, fence)) if items else 0

    def get_many(self, keys: Iterable[Text]) -> list[Item | None]:
        """Returns the items in the order of the keys, with None for a key that does not exist."""
        keys = many(keys, "keys")
        return self._ask(self._keys.get_many(keys)) if keys else []

    def delete_many(self, keys: Iterable[Text], *, fence: Fence | None = None) -> int:
        """Returns how many existed."""
        keys = many(keys, "keys")
        return self._ask(self._keys.delete_many(keys, fence)) if keys else 0

    def touch_many(self, keys: Iterable[Text], ttl: float | None = None) -> int:
        """Sets the TTL of the keys in seconds, or removes it if `ttl` is None. Returns the number
        of keys that exist."""
        keys = many(keys, "keys")
        return self._ask(self._keys.touch_many(keys, ttl)) if keys else 0

    def scan(
        self,
        prefix: Text = b"",
        *,
        start: Text | None = None,
        end: Text | None = None,
        **how: Unpack[Scanning],
    ) -> Iterator[Item]:
        """Yields the items with the prefix, or from `start` up to but excluding `end`, in key
        order. The options are `reverse`, `keys_only` and `page`, the number of items per request
        (1000)."""
        return self._pages(self._keys.scan(prefix, start, end, how))

    def delete_prefix(self, prefix: Text, *, fence: Fence | None = None) -> int:
        """Deletes all keys with the prefix, and returns their number. This is not atomic: a key
        that is written meanwhile may or may not be deleted."""
        total, has_more = 0, True
        while has_more:
            count, has_more = self._ask(self._keys.delete_range(prefix, fence))
            total += count
        return total

    # ---- indexes --------------------------------------------------------------------------------

    def create_index(self, index: str, field: str, *, unique: bool = False) -> bool:
        """Creates an index on a field of JSON values ("user.age"), and builds it in the background.
        Returns True if it is new, and False if it exists with the same settings."""
        return self._ask(self._keys.create_index(index, field, unique))

    def drop_index(self, index: str) -> bool:
        """Removes the index. Returns True if it existed."""
        return self._ask(self._keys.drop_index(index))

    def indexes(self) -> list[dict[str, Any]]:
        """Returns a dictionary for each index, with index, field, unique, state and entries."""
        return self._ask(self._keys.indexes())

    def find(self, index: str, **how: Unpack[Finding]) -> Iterator[Item]:
        """Yields items in the order of an indexed field. Select them by `equals`, or by a lower
        bound (`from_` or `above`) and an upper bound (`to` or `below`). `reverse`, `keys_only` and
        `page` work as for scan()."""
        return self._pages(self._keys.find(index, how))

    # ---- transactions, limits, watches ----------------------------------------------------------

    def txn(
        self,
        compare: Iterable[Mapping[str, Any]] = (),
        then: Iterable[Mapping[str, Any]] = (),
        otherwise: Iterable[Mapping[str, Any]] = (),
        *,
        fence: Fence | None = None,
    ) -> TxnResult:
        """Atomically compares keys and then runs one of two lists of operations. The dictionaries
        have the format of the HTTP route. All keys must be in one group (use a {tag})."""
        return self._ask(self._keys.txn(compare, then, otherwise, fence))

    def rate_limit(
        self, name: Text, *, burst: int, tokens: int, period: float, cost: int = 1
    ) -> Rated:
        """Takes `cost` tokens from a bucket of `burst` that gains `tokens` per `period` seconds."""
        bucket = {"burst": burst, "tokens": tokens, "cost": cost}
        return self._ask(self._keys.rate_limit(name, bucket, period))

    def stats(self) -> dict[str, Any]:
        return self._ask(self._keys.stats())

    def watch(self, prefix: Text = b"", *, after: str | None = None) -> Generator[Change]:
        """Yields the changes of keys with the prefix, each once and in order, indefinitely. The
        first event is "ready". The watch survives failovers, and raises Unavailable only after
        `timeout` seconds without any node. `after` is the cursor of a Change from which to resume;
        the watch raises PreconditionFailed if the cluster no longer has the history since then."""
        changes, watchdog = Changes(after), Watchdog(self._settings.timeout)
        while True:
            try:
                for event in self._transport.lines(self._keys.watch(prefix, changes.cursor)):
                    watchdog.reset()
                    change = changes.take(event)
                    if change is not None:
                        yield change
                        watchdog.reset()
            except (Lost, Unavailable) as error:
                watchdog.failed(error)
            time.sleep(0.05)

    # ---- keyspaces and listings ------------------------------------------------------------------

    def create_keyspace(
        self, name: str, *, partitions: int = 1, volatile: bool = False, **quota: Unpack[Quota]
    ) -> dict[str, Any]:
        """Creates a keyspace and returns its settings; raises AlreadyExists if the name is taken.
        Use it with Client(keyspace=name). The options are `keys_max`, `bytes_max`,
        `compress_above` and `local_reads`. A `volatile` keyspace loses its keys in a failover."""
        return self._ask(listings.create_keyspace(name, partitions, volatile, quota))

    def configure_keyspace(self, name: str, **quota: Unpack[Quota]) -> dict[str, Any]:
        """Changes the settings that are given, and returns all. None removes a limit."""
        return self._ask(listings.configure_keyspace(name, quota))

    def drop_keyspace(self, name: str) -> None:
        """Removes the keyspace with all its keys."""
        self._ask(listings.drop_keyspace(name))

    def keyspace(self, name: str) -> dict[str, Any]:
        """Returns the settings of the keyspace, and its numbers of "keys" and "bytes"."""
        return self._ask(listings.keyspace(name))

    def keyspaces(self) -> Iterator[dict[str, Any]]:
        """Lists all keyspaces with their settings, sorted by name."""
        return self._pages(listings.keyspaces())

    def queues(self, prefix: Text = b"") -> Iterator[dict[str, Any]]:
        """Lists the queues with their counts, sorted by name."""
        return self._pages(listings.queues(prefix))

    def caches(self) -> Iterator[dict[str, Any]]:
        """Lists the cache regions that have settings."""
        return self._pages(listings.caches())

    def jobs(self, prefix: Text = b"") -> list[dict[str, Any]]:
        """Lists the stream jobs of all pools, sorted by name."""
        return self._ask(listings.jobs(prefix))
