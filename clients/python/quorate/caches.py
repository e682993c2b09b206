# SPDX-License-Identifier: Apache-2.0
"""Caches: values that every node returns from its own memory, never stale. The twin is
aio/caches.py."""
from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Callable, Dict, Iterable, List, Mapping, Optional, Tuple

from .connected import Connected
from .errors import PreconditionFailed, TimedOut, Unavailable, UnknownOutcome
from .keys import Options, expiry
from .nodes import Nodes
from .regions import Region
from .types import Item, Text, many, seconds, to_bytes

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Cache(Connected):
    """A region of the cache by its name. Connects as `Client` does, and threads may share it.

        with quorate.Cache("users", nodes) as users:
            user = users.get_or_load("7", lambda: read_from_database(7), ttl=600)
    """

    def __init__(self, region: str = "default", nodes: Nodes = "127.0.0.1:8001",
                 **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self._region = Region(region, self._keys)

    def get(self, key: Text) -> Optional[bytes]:
        """The newest value, or None."""
        return self._transport.ask(self._region.get(key))

    def get_item(self, key: Text) -> Optional[Item]:
        """The newest value with its version, which cas() needs; or None."""
        return self._transport.ask(self._region.get_item(key))

    def put(self, key: Text, value: Text, *, ttl: Optional[float] = None) -> int:
        """Returns the version of the value. `ttl` in seconds; by default that of the region."""
        return self._transport.ask(self._region.put(key, value, ttl))

    def delete(self, *keys: Text) -> int:
        """Returns how many there were."""
        return self._transport.ask(self._region.delete(keys)) if keys else 0

    def cas(self, key: Text, value: Text, version: int, *, ttl: Optional[float] = None) -> bool:
        """Stores the value if the key still has this version; 0: if it has no value."""
        return self._transport.ask(self._region.cas(key, value, version, ttl))

    def cas_many(self, items: Mapping[Any, Tuple[Text, int]], *,
                 ttl: Optional[float] = None) -> List[bool]:
        """Takes {key: (value, version)}, and does for each what cas() does; says which were
        stored."""
        return self._transport.ask(self._region.cas_many(items, ttl)) if items else []

    def get_many(self, keys: Iterable[Text]) -> Dict[bytes, bytes]:
        """The values of those keys that have one."""
        keys = many(keys, "keys")
        return self._transport.ask(self._region.get_many(keys)) if keys else {}

    def put_many(self, items: Mapping[Any, Text], *, ttl: Optional[float] = None) -> int:
        return self._transport.ask(self._region.put_many(items, ttl)) if items else 0

    def invalidate(self, prefix: Text) -> int:
        """Deletes all values whose keys begin with the prefix; returns how many there were."""
        return self._transport.ask(self._region.invalidate(prefix))

    def get_or_load(self, key: Text, loader: Callable[[], Text], *, ttl: Optional[float] = None,
                    lease: float = 10.0) -> bytes:
        """The value; or else what `loader` returns, which is stored. In the whole cluster only one
        client at a time loads a key; the others wait for its value, or for the end of its `lease`
        in seconds. TimedOut after the timeout of this cache and a lease."""
        expiry(ttl)  # refuses a wrong one before other clients wait for this load
        end = time.monotonic() + self._settings.timeout + seconds(lease)
        while time.monotonic() < end:
            try:
                found = self._transport.ask(self._region.load(key, lease, lease), lease + 5)
            except (Unavailable, UnknownOutcome):  # the right to load is that of the next try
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
                    pass  # somebody has written or deleted the key since: what was loaded is old
        raise TimedOut(f"{key!r} could not be loaded in time")

    def stats(self) -> Dict[str, Any]:
        """Settings of the region, and what each node keeps and did for it."""
        return self._transport.ask(self._region.info())

    def drop(self, *, force: bool = False) -> None:
        """Forgets the settings of the region; values that were saved stay. `force` gives up values
        that write_back cannot save."""
        self._transport.ask(self._region.drop(force))

    def configure(self, **settings: Any) -> bool:
        """Sets entries_max, bytes_max, eviction ("s3-fifo" or "lru"), ttl ("10m"), backing
        ("keyspace", "none" or "redis"), redis or write_back ("1s"); returns whether the region is
        new."""
        return self._transport.ask(self._region.configure(settings))
