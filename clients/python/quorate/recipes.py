# SPDX-License-Identifier: Apache-2.0
"""What is built of locks: read-write locks, semaphores, elections, barriers."""
from __future__ import annotations

import time
from typing import TYPE_CHECKING, Optional, Tuple

from .client import Client
from .errors import LeaseLost, NotFound, TimedOut
from .held import Held
from .locks import LockSession
from .types import Fencing, Text, deadline_of, take_bytes, to_bytes, whole

if TYPE_CHECKING:
    from typing_extensions import Self


class ReadWriteLock:
    """Readers together, or one writer; a writer that waits is not starved by readers."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session, self._name = session, name

    def read(self, *, wait: Optional[float] = None) -> Held:
        return self._session.acquire(self._name, shared=True, wait=wait)

    def write(self, *, wait: Optional[float] = None) -> Held:
        return self._session.acquire(self._name, wait=wait)


class Semaphore:
    """At most `limit` permits are out, over all processes. All users must give the same limit."""

    def __init__(self, session: LockSession, name: Text, limit: int) -> None:
        self._session, self._name, self._limit = session, name, limit

    def acquire(self, permits: int = 1, *, wait: Optional[float] = None) -> Held:
        return self._session.acquire_permits(self._name, limit=self._limit, permits=permits,
                                             wait=wait)


class Election(Fencing):
    """One of many candidates leads: the one that holds the lock. Its token is its term. A leader
    writes with fence=election, so that a deposed one changes nothing."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session, self._name = session, name
        self._held: Optional[Held] = None

    def campaign(self, *, wait: Optional[float] = None) -> int:
        """Waits to be elected and returns the term. A leader that calls it again keeps its term."""
        before = self._held
        if before is not None:
            before.who = self._session.caller().who  # an election may go from thread to thread
        self._held = self._session.acquire(self._name, wait=wait)
        if before is not None:
            before.release()
        return self._held.token

    @property
    def term(self) -> Optional[int]:
        """Grows with each leader; None for a candidate that does not lead."""
        held = self._held
        return None if held is None or held.lost else held.token

    @property
    def is_leader(self) -> bool:
        return self.term is not None

    def check(self) -> None:
        """Raises LeaseLost if this candidate does not lead, or no longer."""
        self._elected().check()

    @property
    def fence(self) -> Tuple[Text, int, int]:
        """Lock, token and domain; LeaseLost for a candidate that was not elected."""
        return self._elected().fence

    def _elected(self) -> Held:
        if self._held is None:
            raise LeaseLost(f"{self._session.owner} does not lead {self._name!r}")
        return self._held

    def resign(self) -> None:
        if self._held is not None:
            held, self._held = self._held, None
            held.release()

    def leader(self) -> Optional[Tuple[str, int]]:
        """(owner, term) of the current leader, or None."""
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
    """Nobody goes on before `parties` have arrived, from any language; then it begins again.
    `client`: a Client, in whose key NAME/arrived it counts. A party that arrives and dies has
    arrived. Each party has a Barrier of its own."""

    def __init__(self, client: Client, name: Text, parties: int) -> None:
        if whole(parties, "parties") < 1:
            raise ValueError("parties must be at least 1")
        self._client, self._parties = client, parties
        self._key = to_bytes(name) + b"/arrived"
        self._arrival = 0  # the count at the arrival of this party; 0: it is not waiting

    def wait(self, timeout: Optional[float] = None) -> int:
        """The number of this party in its round, from 0; TimedOut if the others do not arrive.
        After an error this party still counts as arrived, and the next call goes on waiting."""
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
