# SPDX-License-Identifier: Apache-2.0
"""Recipes that build on locks: read-write locks, semaphores, elections and barriers."""

import time
from typing import TYPE_CHECKING

from .client import Client
from .errors import LeaseLost, NotFound, TimedOut
from .held import Held
from .locks import LockSession
from .types import Fencing, Text, deadline_of, take_bytes, to_bytes, whole

if TYPE_CHECKING:
    from typing import Self


class ReadWriteLock:
    """Allows several readers or one writer. Readers do not starve a waiting writer."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session, self._name = session, name

    def read(self, *, wait: float | None = None) -> Held:
        return self._session.acquire(self._name, shared=True, wait=wait)

    def write(self, *, wait: float | None = None) -> Held:
        return self._session.acquire(self._name, wait=wait)


class Semaphore:
    """Allows at most `limit` permits across all processes. All users must give the same limit."""

    def __init__(self, session: LockSession, name: Text, limit: int) -> None:
        self._session, self._name, self._limit = session, name, limit

    def acquire(self, permits: int = 1, *, wait: float | None = None) -> Held:
        return self._session.acquire_permits(
            self._name, limit=self._limit, permits=permits, wait=wait
        )


class Election(Fencing):
    """Elects one leader among several candidates: the one that holds the lock. Its token is its
    term. A leader should write with fence=election, so that its writes fail once it is deposed."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session, self._name = session, name
        self._held: Held | None = None

    def campaign(self, *, wait: float | None = None) -> int:
        """Waits to be elected and returns the term. A leader that calls it again keeps its term."""
        before = self._held
        if before is not None:
            before.who = self._session.caller().who  # an election may move between threads
        self._held = self._session.acquire(self._name, wait=wait)
        if before is not None:
            before.release()
        return self._held.token

    @property
    def term(self) -> int | None:
        """The term, which increases with each leader; None if this candidate is not the leader."""
        held = self._held
        return None if held is None or held.lost else held.token

    @property
    def is_leader(self) -> bool:
        return self.term is not None

    def check(self) -> None:
        """Raises LeaseLost unless this candidate is the leader."""
        self._elected().check()

    @property
    def fence(self) -> tuple[Text, int, int]:
        """Returns the lock, token and domain. Raises LeaseLost if this candidate was not
        elected."""
        return self._elected().fence

    def _elected(self) -> Held:
        if self._held is None:
            raise LeaseLost(f"{self._session.owner} does not lead {self._name!r}")
        return self._held

    def resign(self) -> None:
        if self._held is not None:
            held, self._held = self._held, None
            held.release()

    def leader(self) -> tuple[str, int] | None:
        """Returns (owner, term) of the current leader, or None."""
        try:
            holders = self._session.info(self._name)["holders"]
        except NotFound:
            return None
        if not holders:
            return None
        owner = take_bytes(holders[0], "owner") or b""
        return owner.decode(errors="replace"), holders[0]["token"]

    def __enter__(self) -> Self:
        self.campaign()
        return self

    def __exit__(self, *_: object) -> None:
        self.resign()


class Barrier:
    """Blocks until `parties` processes have arrived, and then resets for the next round. It counts
    arrivals in the key NAME/arrived, so clients in other languages can take part. A party that dies
    after its arrival still counts. Each party needs its own Barrier object."""

    def __init__(self, client: Client, name: Text, parties: int) -> None:
        if whole(parties, "parties") < 1:
            raise ValueError("parties must be at least 1")
        self._client, self._parties = client, parties
        self._key = to_bytes(name) + b"/arrived"
        self._arrival = 0  # the count at the arrival of this party; 0: it is not waiting

    def wait(self, timeout: float | None = None) -> int:
        """Waits for the other parties, and returns this party's position in the round, from 0.
        Raises TimedOut if they do not arrive. After an error, this party still counts as arrived,
        and the next call continues the wait."""
        deadline = deadline_of(timeout)
        self._arrival = self._arrival or self._client.increment(self._key)
        number = (self._arrival - 1) % self._parties
        full = self._arrival - 1 - number + self._parties
        pause = 0.002
        while self._count() < full:
            if deadline is not None and time.monotonic() >= deadline:
                raise TimedOut("the other parties have not arrived")
            time.sleep(pause)
            pause = min(pause * 2, 0.1)
        self._arrival = 0
        return number

    def _count(self) -> int:
        item = self._client.get(self._key)
        return 0 if item is None else int(item.text)
