# SPDX-License-Identifier: Apache-2.0
"""Caches: values that every node serves from its own memory, and that are never stale. The asyncio
version is aio/caches.py."""

import time
from typing import TYPE_CHECKING, Any
from collections.abc import Callable, Iterable, Mapping

from .connected import Connected
from .errors import PreconditionFailed, TimedOut, Unavailable, UnknownOutcome
from .keys import Options, expiry
from .nodes import Nodes
from .regions import Region
from .types import Item, Text, many, seconds, to_bytes

if TYPE_CHECKING:
    from typing import Unpack


class Cache(Connected):
    """A named region of the cache. It takes the options of `Client`, and threads may share it.

    with quorate.Cache("users", nodes) as users:
        user = users.get_or_load("7", lambda: read_from_database(7), ttl=600)
    """

    def __init__(
        self, region: str = "default", nodes: Nodes = None, **options: Unpack[Options]
    ) -> None:
        super().__init__(nodes, options)
        self._region = Region(region, self._keys)

    def get(self, key: Text) -> bytes | None:
        """Returns the newest value, or None."""
        return self._transport.ask(self._region.get(key))

    def get_item(self, key: Text) -> Item | None:
        """Returns the newest value with its version, which cas() needs; or None."""
        return self._transport.ask(self._region.get_item(key))

    def put(self, key: Text, value: Text, *, ttl: float | None = None) -> int:
        """Returns the version of the value. `ttl` is in seconds, and defaults to the TTL of the
        region."""
        return self._transport.ask(self._region.put(key, value, ttl))

    def delete(self, *keys: Text) -> int:
        """Returns the number of keys that existed."""
        return self._transport.ask(self._region.delete(keys)) if keys else 0

    def cas(self, key: Text, value: Text, version: int, *, ttl: float | None = None) -> bool:
        """Stores the value if the key still has this version. Version 0 means that the key must not
        exist."""
        return self._transport.ask(self._region.cas(key, value, version, ttl))

    def cas_many(
        self, items: Mapping[Any, tuple[Text, int]], *, ttl: float | None = None
    ) -> list[bool]:
        """Calls cas() for each item of {key: (value, version)}, and returns which of them were
        stored."""
        return self._transport.ask(self._region.cas_many(items, ttl)) if items else []

    def get_many(self, keys: Iterable[Text]) -> dict[bytes, bytes]:
        """Returns the values of the keys that exist."""
        keys = many(keys, "keys")
        return self._transport.ask(self._region.get_many(keys)) if keys else {}

    def put_many(self, items: Mapping[Any, Text], *, ttl: float | None = None) -> int:
        return self._transport.ask(self._region.put_many(items, ttl)) if items else 0

    def invalidate(self, prefix: Text) -> int:
        """Deletes all values whose keys begin with the prefix; returns how many there were."""
        return self._transport.ask(self._region.invalidate(prefix))

    def get_or_load(
        self,
        key: Text,
        loader: Callable[[], Text],
        *,
        ttl: float | None = None,
        lease: float = 10.0,
    ) -> bytes:
        """Returns the cached value, or calls `loader` and stores its result. Only one client in the
        cluster loads a key at a time; the others wait for its value, or until its `lease` (in
        seconds) expires. Raises TimedOut after the timeout of this cache plus `lease`."""
        expiry(ttl)  # validates the TTL before other clients start to wait for this load
        end = time.monotonic() + self._settings.timeout + seconds(lease)
        while time.monotonic() < end:
            try:
                found = self._transport.ask(self._region.load(key, lease, lease), lease + 5)
            except Unavailable, UnknownOutcome:  # ask again for the right to load the key
                time.sleep(0.05)
                continue
            if found.value is not None:
                return found.value
            if found.number:
                value = loader()
                try:
                    self._transport.ask(self._region.store(key, value, found.number, ttl))
                    return to_bytes(value)
                except PreconditionFailed:
                    pass  # the key was written or deleted meanwhile, so the value is stale
        raise TimedOut(f"{key!r} could not be loaded in time")

    def stats(self) -> dict[str, Any]:
        """Returns the settings of the region, and the statistics of each node."""
        return self._transport.ask(self._region.info())

    def drop(self, *, force: bool = False) -> None:
        """Removes the settings of the region, but not its saved values. `force` discards values
        that write_back cannot save."""
        self._transport.ask(self._region.drop(force))

    def configure(self, **settings: Any) -> bool:
        """Sets entries_max, bytes_max, eviction ("s3-fifo" or "lru"), ttl ("10m"), backing
        ("keyspace", "none" or "redis"), backing_keyspace, redis or write_back ("1s"); returns
        whether the region is new."""
        return self._transport.ask(self._region.configure(settings))
