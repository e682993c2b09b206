# SPDX-License-Identifier: Apache-2.0
"""The parts of the lock classes that the blocking and the asyncio client share."""

import asyncio
import contextvars
import functools
import threading
import weakref
from collections.abc import Callable, Coroutine
from types import FrameType
from typing import Any, Self, TypedDict

from ._calls import ConnectionOptions, Settings
from ._errors import LeaseLost
from ._lease_thread import Work, spawn
from ._lock_calls import LockDomain, LockRequest
from ._lock_owner import Grant, Owner, OwnerPool, Transports
from ._types import Duration, FenceSource, Text, to_bytes


class _Caller:
    """A thread or an asyncio task, within one context. Frameworks such as FastAPI run each request
    in its own context, so two requests are different callers even in one thread of a pool."""

    def __init__(self, runner: object) -> None:
        self.runner = weakref.ref(runner)

    def has_ended(self) -> bool:
        runner = self.runner()
        if isinstance(runner, asyncio.Task):
            return runner.done()
        return runner not in threading.enumerate()


_caller: contextvars.ContextVar[_Caller] = contextvars.ContextVar("quorate_caller")


def current_caller() -> _Caller:
    try:
        task = asyncio.current_task()
    except RuntimeError:  # no event loop is running
        task = None
    runner, caller = task or threading.current_thread(), _caller.get(None)
    if caller is None or caller.runner() is not runner:  # a new task inherits its creator's context
        _caller.set(caller := _Caller(runner))
    return caller


def undo_grant(grant: Grant) -> None:
    grant.owner.release_in_background(grant)


def undo_guard(guard: GuardBase) -> None:
    undo_grant(guard._grant)


class GuardBase(FenceSource):
    def __init__(self, grant: Grant) -> None:
        self._grant, grant.guard = grant, weakref.ref(self)

    @property
    def token(self) -> int:
        """The fencing token. An upgrade changes it. For several locks, it is that of the first."""
        return self._grant.tokens[to_bytes(self._grant.request.names[0])]

    @property
    def fence(self) -> tuple[Text, int, int]:
        """The name of the lock, its token and its domain. A release does not change them."""
        return self._grant.request.names[0], self.token, self._grant.owner.domain.number

    @property
    def lost(self) -> bool:
        """True once another owner may hold the lock: it was released or broken, its session was
        closed, or the lease may have expired."""
        return self._grant.loss() is not None

    def check(self) -> None:
        """Raises LeaseLost if the lock is lost. Call it before each step that cannot be undone."""
        if loss := self._grant.loss():
            raise loss

    def _enter(self) -> Self:
        """A `with` block refers to its guard. If the guard disappears before the release, a signal
        has interrupted the entry or the exit of the block."""
        self._grant.needs_guard = lambda: True
        return self

    def _begin_release(self) -> Work[None] | None:
        """Marks the locks as released, and returns the work for the lease thread, if any. That work
        raises LeaseLost if a lock had been lost."""
        grant = self._grant
        if grant.owner.is_inherited:
            return None
        was_released, loss = grant.is_release_requested, grant.loss()
        grant.is_released = grant.is_release_requested = True

        async def release() -> None:
            was_held = await grant.owner.release(grant)
            if not was_released and (loss or not was_held):
                raise loss or LeaseLost(f"the lock was taken from {grant.owner.name}")

        return release


class LockBase[Guard: GuardBase]:
    def __init__(self, owners: OwnerPool, request: LockRequest) -> None:
        self._owners, self._request = owners, request
        # These are in the order of acquisition. Single operations on a list are thread-safe.
        self._acquired: list[Grant] = []  # by acquire()
        self._entered: list[tuple[FrameType, Guard]] = []  # by a `with` statement in that frame

    def _acquisition(self, guard_type: type[Guard], *, is_block: bool) -> Work[Guard]:
        """The lease thread creates the guard, because no signal can interrupt it there."""
        caller = current_caller()

        async def acquire() -> Guard:
            guard = guard_type(grant := await self._owners.acquire(caller, self._request))
            if is_block:
                return guard._enter()
            grant.needs_guard = caller.has_ended
            self._acquired = [each for each in self._acquired if not each.is_released] + [grant]
            return guard

        return acquire

    def _last_acquired(self) -> Grant:
        caller = current_caller()
        for grant in reversed(self._acquired):
            if grant.caller is caller and not grant.is_release_requested:
                return grant
        raise RuntimeError("this thread or task has not acquired the lock")

    def _pop_entered(self, frame: FrameType) -> Guard:
        """A `with` block in a generator may be left by another thread or task than the one that has
        entered it, but its frame stays the same. An ExitStack changes the frame instead."""
        entries, caller = self._entered.copy(), current_caller()
        candidates = (
            [entry for entry in entries if entry[0] is frame][-1:]
            or [entry for entry in entries if entry[1]._grant.caller is caller][-1:]
            or entries
        )
        if len(candidates) != 1:
            raise RuntimeError("this thread or task has not entered the lock")
        self._entered.remove(candidates[0])
        return candidates[0][1]


class OwnerOptions(TypedDict, total=False):
    owner: str | None
    join: bool
    on_lost: Callable[[], object] | None
    domain: int


class SessionOptions(ConnectionOptions, OwnerOptions, total=False):
    """The connection options of a Client, plus the options for the owner."""


def connection_options(options: SessionOptions) -> Any:
    return {
        name: value for name, value in options.items() if name not in OwnerOptions.__optional_keys__
    }


class SessionOwner:
    """The owner of a LockSession, with its own connections."""

    def __init__(self, settings: Settings, lease: Duration, options: SessionOptions) -> None:
        name, self._join = options.get("owner"), options.get("join", False)
        if self._join and name is None:
            raise ValueError("join requires owner")
        self._transports = Transports(settings, lease)
        self.owner = Owner(self._transports, LockDomain(options.get("domain", 0)), name)
        self.owner.on_lost = options.get("on_lost")
        self.owner.session = weakref.ref(self)

    async def open(self) -> None:
        try:
            await self.owner.open(self._join)
        except BaseException:
            self._transports.close()
            raise

    async def close(self) -> None:
        await self.owner.close()
        self._transports.close()

    def undo_open(self, _: None) -> None:
        spawn(self.close())

    def bind[A, T](
        self, method: Callable[[Owner, object, A], Coroutine[Any, Any, T]], argument: A
    ) -> Work[T]:
        """Returns the work that calls a method of the owner for the current caller."""
        if self.owner.is_inherited:
            raise RuntimeError("this LockSession was opened by the parent process: open another")
        return functools.partial(method, self.owner, current_caller(), argument)


class ElectionBase[Guard: GuardBase](FenceSource):
    def __init__(self, name: Text) -> None:
        self._name = name
        self._guard: Guard | None = None
        self._depth = 0  # the number of nested `with` blocks

    @property
    def term(self) -> int | None:
        """The term, which increases with each leader; None if this candidate is not the leader."""
        guard = self._guard
        return None if guard is None or guard.lost else guard.token

    @property
    def is_leader(self) -> bool:
        return self.term is not None

    @property
    def fence(self) -> tuple[Text, int, int]:
        """The lock, token and domain. Raises LeaseLost if this candidate was not elected."""
        return self._elected().fence

    def check(self) -> None:
        """Raises LeaseLost unless this candidate is the leader."""
        self._elected().check()

    def _own_guard(self) -> Guard | None:
        """Returns the guard of the last campaign, unless another thread or task still uses it."""
        guard = self._guard
        if guard is None or guard._grant.caller is current_caller():
            return guard
        if self._depth or not guard.lost:
            raise RuntimeError(
                "another thread or task leads with this Election: each needs its own Election and "
                "LockSession"
            )
        return guard

    def _leave_block(self) -> Guard | None:
        """Returns the guard to release, if the outermost block ends."""
        self._depth -= 1
        return None if self._depth else self._pop_guard()

    def _pop_guard(self) -> Guard | None:
        guard, self._guard = self._guard, None
        return guard

    def _elected(self) -> Guard:
        if (guard := self._guard) is None:
            raise LeaseLost(f"this candidate does not lead {self._name!r}")
        return guard
