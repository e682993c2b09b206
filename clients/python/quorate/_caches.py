# SPDX-License-Identifier: Apache-2.0
"""Caches: values that every node serves from its own memory, and that are never stale. The asyncio
version is aio/_caches.py."""

import contextlib
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Self, Unpack

from ._connected import Connected
from ._errors import Error, PreconditionFailed, TimedOut, Unavailable, UnknownOutcome
from ._info import CacheInfo
from ._keys import ClientOptions
from ._nodes import Nodes
from ._regions import CacheOptions, Region
from ._types import Duration, Item, Text, as_list, expiry, positive_seconds, to_bytes


class Cache(Connected):
    """A named region of the cache. It takes the options of `Client`, and threads may share it.

    with quorate.Cache("users", nodes) as users:
        user = users.get_or_load("7", lambda: read_from_database(7), ttl=600)
    """

    def __init__(
        self, region: str = "default", nodes: Nodes = None, **options: Unpack[ClientOptions]
    ) -> None:
        super().__init__(nodes, options)
        self._bind(region)

    def _bind(self, region: str) -> Self:
        self._region = Region(region, self._keys)
        return self

    def get(self, key: Text) -> bytes | None:
        """Returns the newest value, or None."""
        return self._transport.send(self._region.get(key))

    def get_item(self, key: Text) -> Item | None:
        """Returns the newest value with its version, which cas() needs; or None."""
        return self._transport.send(self._region.get_item(key))

    def put(self, key: Text, value: Text, *, ttl: Duration | None = None) -> int:
        """Returns the version of the value. `ttl` defaults to the TTL of the region."""
        return self._transport.send(self._region.put(key, value, ttl))

    def delete(self, *keys: Text) -> int:
        """Returns the number of keys that existed."""
        return self._transport.send(self._region.delete(keys)) if keys else 0

    def cas(self, key: Text, value: Text, version: int, *, ttl: Duration | None = None) -> bool:
        """Stores the value if the key still has this version. Version 0 means that the key must not
        exist."""
        return self._transport.send(self._region.cas(key, value, version, ttl))

    def cas_many(
        self, items: Mapping[Any, tuple[Text, int]], *, ttl: Duration | None = None
    ) -> list[bool]:
        """Calls cas() for each item of {key: (value, version)}, and returns which of them were
        stored."""
        return self._transport.send(self._region.cas_many(items, ttl)) if items else []

    def get_many(self, keys: Iterable[Text]) -> dict[bytes, bytes]:
        """Returns the values of the keys that exist."""
        keys = as_list(keys, "keys")
        return self._transport.send(self._region.get_many(keys)) if keys else {}

    def put_many(self, items: Mapping[Any, Text], *, ttl: Duration | None = None) -> int:
        return self._transport.send(self._region.put_many(items, ttl)) if items else 0

    def invalidate(self, prefix: Text) -> int:
        """Deletes all values whose keys begin with the prefix; returns how many there were."""
        return self._transport.send(self._region.invalidate(prefix))

    def get_or_load(
        self,
        key: Text,
        loader: Callable[[], Text],
        *,
        ttl: Duration | None = None,
        lease: Duration = 10.0,
    ) -> bytes:
        """Returns the cached value, or calls `loader` and stores its result. Only one client in the
        cluster loads a key at a time; the others wait for its value, or until its `lease`
        expires. Raises TimedOut after the timeout of this cache plus `lease`."""
        expiry(ttl)  # validates the TTL before other clients start to wait for this load
        lease = positive_seconds(lease, "lease")
        end, wait = time.monotonic() + self._settings.timeout + lease, 0.0
        failure: Error = TimedOut(f"{key!r} could not be loaded in time")
        while time.monotonic() < end:
            try:
                found = self._transport.send(self._region.load(key, lease, wait), wait + 5)
            except (Unavailable, UnknownOutcome) as error:  # ask again for the right to load
                failure = Unavailable(str(error))
                time.sleep(0.05)
                continue
            if found.value is not None:
                return found.value
            failure, wait = TimedOut(f"{key!r} could not be loaded in time"), lease
            if found.token:
                value = self._run_loader(key, loader, found.token)
                # If the key was written or deleted meanwhile, the value is stale.
                with contextlib.suppress(PreconditionFailed):
                    self._transport.send(self._region.store(key, value, found.token, ttl))
                    return value
        raise failure

    def _run_loader(self, key: Text, loader: Callable[[], Text], token: int) -> bytes:
        """If the loader fails, the next client need not wait for the lease of this load."""
        try:
            return to_bytes(loader())
        except BaseException:
            with contextlib.suppress(Error):
                self._transport.send(self._region.abandon_load(key, token))
            raise

    def info(self) -> CacheInfo:
        """Returns the settings of the region, and the statistics of each node."""
        return self._transport.send(self._region.info())

    def delete_region(self, *, force: bool = False) -> None:
        """Removes the settings of the region, but not its saved values. `force` discards values
        that write_back cannot save."""
        self._transport.send(self._region.delete_region(force))

    def configure(self, **settings: Unpack[CacheOptions]) -> bool:
        """Changes settings, and creates the region if necessary. Returns True if it was created."""
        return self._transport.send(self._region.configure(settings))
