# SPDX-License-Identifier: Apache-2.0
"""Held: what a LockSession returns for a lock."""

from typing import TYPE_CHECKING

from .errors import Error, LeaseLost
from .types import Fencing, Text, to_bytes

if TYPE_CHECKING:
    from typing import Self

    from .locks import LockSession


class Held(Fencing):
    """A held lock, which is also a context manager. Pass `token` with every write under the lock.
    An upgrade changes the token. For several locks, it is the token of the first."""

    def __init__(
        self, session: LockSession, names: list[Text], tokens: dict[bytes, int], count: int = 1
    ) -> None:
        self._session, self._names, self._count = session, names, count
        # The session's thread updates these after an upgrade or a break.
        self._tokens = tokens
        self._broken: set[bytes] = set()
        self._old: set[bytes] = set()  # known to be broken from the token of a later grant
        self._released = False
        self.who: object = None  # the thread, or task, that may enter the lock again

    @property
    def token(self) -> int:
        return self._tokens[to_bytes(self._names[0])]

    @property
    def fence(self) -> tuple[Text, int, int]:
        return self._names[0], self.token, self._session.domain

    @property
    def lost(self) -> bool:
        """True once another owner may hold the lock: it was released or broken, or the lease may
        have expired."""
        return self._released or self._session.lost or bool(self._broken or self._old)

    def check(self) -> None:
        """Raises LeaseLost if it is lost. Call it before each step that cannot be undone."""
        if self._session.lost:
            raise LeaseLost(f"the lease of {self._session.owner} is over")
        if self._released:
            raise LeaseLost(f"{self._session.owner} has released the lock")
        if self._broken or self._old:
            raise LeaseLost(f"somebody took the lock from {self._session.owner}")

    def release(self) -> None:
        """Releases the lock. Further calls have no effect."""
        if self._released or self._session.is_inherited:
            return
        was_lost = self.lost
        self._released = True
        # A broken lock is not released, because a later Held of this owner may hold it again.
        gone = self._broken | self._old
        self._session.forget(self, gone, self._count)
        refusal: Error | None = None
        for name in self._names:
            if to_bytes(name) not in gone:
                try:
                    self._session.release(name, self._count, quiet=was_lost)
                except Error as error:  # the remaining locks must still be released
                    refusal = refusal or error
        if refusal is not None:
            raise refusal

    # Updates from the session. The caller must hold the session's _guard.

    def covers(self, name: bytes) -> bool:
        return name in self._tokens

    def learn_token(self, name: bytes, token: int) -> None:
        if name in self._tokens and name not in self._broken | self._old:
            self._tokens[name] = token

    def learn_grant(self, names: dict[bytes, int], token: int) -> None:
        """Re-entering a lock returns its current token, so a larger token proves that the lock was
        taken away in between."""
        self._old |= {name for name in names if self._tokens.get(name, token) < token}

    def learn_held(self, held: dict[bytes, int], upgrading: bytes | None) -> bool:
        """Compares with `held`, the owner's locks according to the cluster, and returns True if it
        finds a newly broken lock. A larger token belongs to a later hold."""
        lost = {
            name
            for name, token in self._tokens.items()
            if name not in held or (held[name] > token and name != upgrading)
        }
        is_news = bool(lost - self._broken)
        self._broken |= lost
        return is_news

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()
