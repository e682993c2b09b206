# SPDX-License-Identifier: Apache-2.0
"""The parts of the lock classes that the blocking and the asyncio client share."""

import asyncio
import contextlib
import contextvars
import functools
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, TypedDict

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


_caller: contextvars.ContextVar[_Caller] = contextvars.ContextVar("quorate_caller")


def current_caller() -> object:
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


class GuardBase(FenceSource):
    def __init__(self, grant: Grant) -> None:
        self._grant, self._is_released = grant, False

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

    def _begin_release(self) -> Work[None] | None:
        """Marks the locks as released, and returns the work for the lease thread, if any. That work
        raises LeaseLost if a lock had been lost."""
        grant = self._grant
        if grant.owner.is_inherited:
            return None
        was_released, loss = self._is_released, grant.loss()
        grant.is_released = self._is_released = True

        async def release() -> None:
            was_held = await grant.owner.release(grant)
            if not was_released and (loss or not was_held):
                raise loss or LeaseLost(f"the lock was taken from {grant.owner.name}")

        return release


class LockBase[Guard: GuardBase]:
    def __init__(self, owners: OwnerPool, request: LockRequest) -> None:
        self._owners, self._request = owners, request
        # These are in the order of acquisition. Single operations on a list are thread-safe.
        self._acquired: list[Guard] = []  # by acquire()
        self._entered: list[Guard] = []  # by `with`

    def _acquisition(self) -> Work[Grant]:
        return functools.partial(self._owners.acquire, current_caller(), self._request)

    def _add_acquired(self, guard: Guard) -> Guard:
        for released in [each for each in self._acquired.copy() if each._is_released]:
            with contextlib.suppress(ValueError):  # another thread has removed it
                self._acquired.remove(released)
        self._acquired.append(guard)
        return guard

    def _last_acquired(self) -> Guard:
        own = [guard for guard in _of_caller(self._acquired) if not guard._is_released]
        if not own:
            raise RuntimeError("this thread or task has not acquired the lock")
        return own[-1]

    def _pop_entered(self) -> Guard:
        """A `with` block in a generator may be left by another thread or task than the one that has
        entered it."""
        candidates = _of_caller(self._entered)[-1:] or self._entered.copy()
        if len(candidates) != 1:
            raise RuntimeError("this thread or task has not entered the lock")
        self._entered.remove(candidates[0])
        return candidates[0]


def _of_caller[Guard: GuardBase](guards: list[Guard]) -> list[Guard]:
    caller = current_caller()
    return [guard for guard in guards.copy() if guard._grant.caller is caller]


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

    def _elected(self) -> Guard:
        if (guard := self._guard) is None:
            raise LeaseLost(f"this candidate does not lead {self._name!r}")
        return guard
