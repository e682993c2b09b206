# SPDX-License-Identifier: Apache-2.0
"""Locks, sessions and recipes for threads. The asyncio version is aio/_locks.py."""

import contextlib
import sys
from collections.abc import Generator, Iterable, Iterator
from typing import Self, Unpack

from . import _lease_thread as lease_thread
from ._connected import Connected
from ._errors import LeaseLost, NotFound
from ._info import LockEvent, LockHolder, LockInfo, LockState
from ._lock_calls import LockRequest, lock_request, many_request, permits_request, upgrade_request
from ._lock_guards import (
    ElectionBase,
    GuardBase,
    LockBase,
    SessionOptions,
    SessionOwner,
    connection_options,
    undo_grant,
    undo_guard,
)
from ._lock_owner import Owner
from ._nodes import Nodes
from ._types import Duration, Text


class LockGuard(GuardBase):
    """A held lock, which is also a context manager. Pass it as `fence` with each write under the
    lock."""

    def release(self) -> None:
        """Releases the lock, and raises LeaseLost if it had been lost before. Further calls have no
        effect. If no node responds, the release is completed in the background."""
        if (work := self._begin_release()) is not None:
            lease_thread.run(work)

    def __enter__(self) -> Self:
        return self._enter()

    def __exit__(self, kind: object, *_: object) -> None:
        """An exception of the block takes precedence over LeaseLost."""
        with contextlib.nullcontext() if kind is None else contextlib.suppress(LeaseLost):
            self.release()


class Lock(LockBase[LockGuard]):
    """A named lock, as returned by Client.lock(). Threads may share the object.

        with db.lock("report", wait=30) as guard:
            db.put("report/text", "...", fence=guard)

    Each thread and each asyncio task is its own owner, so it excludes the others and may re-enter
    the lock. Entering raises LockBusy if the lock does not become free in time, and Deadlock if
    waiting would deadlock. Leaving raises LeaseLost if the lock was lost meanwhile.
    """

    def acquire(self) -> LockGuard:
        """Acquires the lock for the calling thread. If that thread exits and nothing refers to the
        guard, the lock is released. Do not call it through run_in_executor(): two tasks may get the
        same thread, and then both hold the lock. Use quorate.aio instead."""
        return self._new_guard(is_block=False)

    def release(self) -> None:
        """Undoes the last acquire() of this thread; see LockGuard.release()."""
        LockGuard(self._last_acquired()).release()

    def __enter__(self) -> LockGuard:
        frame = sys._getframe(1)
        self._entered.append((frame, guard := self._new_guard(is_block=True)))
        return guard

    def __exit__(self, kind: object, *_: object) -> None:
        self._pop_entered(sys._getframe(1)).__exit__(kind)

    def _new_guard(self, *, is_block: bool) -> LockGuard:
        return lease_thread.run(self._acquisition(LockGuard, is_block=is_block), undo_guard)


class LockSession(Connected):
    """One owner of locks, which lives until it is closed. It is a context manager. Use it if you
    need more than Client.lock(): a named owner, semaphores, elections or upgrades.

    `lease` is how long the owner keeps its locks after its last renewal, and thus how long others
    wait if this process dies. `on_lost` is called in a new thread when a lock is lost: after each
    break, which the session notices within a third of the lease, and a last time when the lease
    expires by the local clock or according to the cluster. You can also poll `lost` on the session
    and on its locks.

    A session is for one thread, because an owner waits for one lock at a time and may re-enter its
    locks. A thread that requests a lock held by another thread of the same session gets a
    RuntimeError.

    `owner` sets the name of the owner. If another session has that name, the call raises
    AlreadyExists, because the two would share their locks; a dead process keeps its name until its
    lease expires. With `join=True`, the session deliberately shares the name and the locks of the
    other one. When the owner ends, it ends for both.
    """

    def __init__(
        self, nodes: Nodes = None, *, lease: Duration = 10.0, **options: Unpack[SessionOptions]
    ) -> None:
        super().__init__(nodes, connection_options(options))
        self._session = SessionOwner(self._settings, lease, options)
        self._owner = self._session.owner
        lease_thread.run(self._session.open, self._session.undo_open)

    @property
    def owner(self) -> str:
        return self._owner.name

    @property
    def lost(self) -> bool:
        """True once the session is closed or its lease may have expired, and with it all locks."""
        return self._owner.loss() is not None

    def close(self) -> None:
        """Releases all locks. If no node responds, they become free when the lease expires."""
        super().close()
        if not self._owner.is_inherited:
            self._owner.is_closed = True
            lease_thread.run(self._session.close)

    def acquire(
        self, name: Text, *, shared: bool = False, wait: Duration | None = None
    ) -> LockGuard:
        """Acquires the lock. `wait` limits how long it waits for another holder; by default there
        is no limit. Raises LockBusy if the lock does not become free in time, and Deadlock if
        waiting would deadlock."""
        return self._acquire(lock_request(name, shared, wait))

    def acquire_many(
        self, names: Iterable[Text], *, shared: Iterable[Text] = (), wait: Duration | None = None
    ) -> LockGuard:
        """Acquires `names` exclusively and `shared` in shared mode, all or none. Clients that take
        all their locks with one such call do not deadlock."""
        return self._acquire(many_request(names, shared, wait))

    def acquire_permits(
        self, name: Text, *, limit: int, permits: int = 1, wait: Duration | None = None
    ) -> LockGuard:
        """Acquires `permits` of a semaphore that has `limit` permits in total."""
        return self._acquire(permits_request(name, limit, permits, wait))

    def upgrade(self, name: Text, *, wait: Duration | None = None) -> int:
        """Converts a shared lock to an exclusive one, ahead of all waiters. Returns the new token,
        which later writes must use; LockGuard.token changes, too."""
        work = self._session.bind(Owner.upgrade, upgrade_request(name, wait))
        return lease_thread.run(work, undo=lambda _: None)

    def downgrade(self, name: Text) -> int:
        """Converts an exclusive lock to a shared one, and keeps the token."""
        return lease_thread.run(self._session.bind(Owner.downgrade, name))

    def _acquire(self, request: LockRequest) -> LockGuard:
        return LockGuard(lease_thread.run(self._session.bind(Owner.acquire, request), undo_grant))

    # ---- the locks of all owners ----------------------------------------------------------------

    def info(self, name: Text) -> LockInfo:
        """Returns the holders and waiters. Raises NotFound if there are none."""
        return self._transport.send(self._owner.domain.info(name))

    def locks(self, prefix: Text | None = None) -> Iterator[LockState]:
        """Yields the locks in use, sorted by name."""
        return self._pages(self._owner.domain.locks(prefix))

    def break_lock(self, name: Text, owner: str | None = None) -> int:
        """Takes the lock from all its holders, or from one, without their consent. Use it only if
        you know that they are dead. Returns the number of holders that lost it."""
        return int((self._transport.send(self._owner.domain.break_lock(name, owner)))["count"])

    def watch(self, prefix: Text | None = None) -> Generator[LockEvent]:
        """Yields an event of the kind "lock" for each lock in use, then "ready". After that it
        yields "lock" whenever a lock has changed, and "free" when it is no longer in use.
        Intermediate states may be skipped. The watch survives failovers, and raises Unavailable
        only after `timeout` without any node."""
        return self._transport.watch(self._owner.domain.watch(prefix))


class ReadWriteLock:
    """Allows several readers or one writer. Readers do not starve a waiting writer."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session, self._name = session, name

    def read(self, *, wait: Duration | None = None) -> LockGuard:
        return self._session.acquire(self._name, shared=True, wait=wait)

    def write(self, *, wait: Duration | None = None) -> LockGuard:
        return self._session.acquire(self._name, wait=wait)


class Semaphore:
    """Allows at most `limit` permits across all processes. All users must give the same limit."""

    def __init__(self, session: LockSession, name: Text, limit: int) -> None:
        self._session, self._name, self._limit = session, name, limit

    def acquire(self, permits: int = 1, *, wait: Duration | None = None) -> LockGuard:
        return self._session.acquire_permits(
            self._name, limit=self._limit, permits=permits, wait=wait
        )


class Election(ElectionBase[LockGuard]):
    """Elects one leader among several candidates: the one that holds the lock. Its token is its
    term. A leader should write with fence=election, so that its writes fail once it is deposed. A
    `with` block waits to be elected, and raises LeaseLost at its end if the leader was deposed.
    Blocks may be nested. While one thread leads, another that enters gets a RuntimeError."""

    def __init__(self, session: LockSession, name: Text) -> None:
        super().__init__(name)
        self._session = session

    def campaign(self, *, wait: Duration | None = None) -> int:
        """Waits to be elected and returns the term. A leader that calls it again keeps its term."""
        request = lock_request(self._name, False, wait)
        if (term := self.term) is not None:
            return term
        return self._campaign(request)

    def _campaign(self, request: LockRequest) -> int:
        if (guard := self._own_guard()) is not None:
            if not guard.lost:
                return guard.token
            with contextlib.suppress(LeaseLost):
                guard.release()
        self._guard = guard = self._session._acquire(request)
        return guard.token

    def resign(self) -> None:
        if (guard := self._pop_guard()) is not None:
            with contextlib.suppress(LeaseLost):
                guard.release()

    def leader(self) -> LockHolder | None:
        """Returns the current leader, whose token is its term, or None."""
        try:
            return next(iter((self._session.info(self._name)).holders), None)
        except NotFound:
            return None

    def __enter__(self) -> Self:
        self._campaign(lock_request(self._name, False, None))
        self._depth += 1
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        if (guard := self._leave_block()) is not None:
            guard.__exit__(kind)
