# SPDX-License-Identifier: Apache-2.0
"""Locks for asyncio. The methods are documented in ../_locks.py."""

import contextlib
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterable
from typing import Any, Self, Unpack

from .. import _lease_thread as lease_thread
from .._errors import LeaseLost, NotFound
from .._info import LockEvent, LockHolder, LockInfo, LockState
from .._lock_calls import LockRequest, lock_request, many_request, permits_request, upgrade_request
from .._lock_guards import (
    ElectionBase,
    GuardBase,
    LockBase,
    SessionOptions,
    SessionOwner,
    connection_options,
    undo_grant,
    undo_guard,
)
from .._lock_owner import Owner
from .._nodes import Nodes
from .._types import Duration, Text
from ._connected import Connected


class LockGuard(GuardBase):
    """The asyncio version of quorate.LockGuard."""

    async def release(self) -> None:
        if (work := self._begin_release()) is not None:
            await lease_thread.run_async(work)

    async def __aenter__(self) -> Self:
        return self._enter()

    async def __aexit__(self, kind: object, *_: object) -> None:
        with contextlib.nullcontext() if kind is None else contextlib.suppress(LeaseLost):
            await self.release()


class Lock(LockBase[LockGuard]):
    """The asyncio version of quorate.Lock."""

    async def acquire(self) -> LockGuard:
        return await self._new_guard(is_block=False)

    async def release(self) -> None:
        await LockGuard(self._last_acquired()).release()

    async def __aenter__(self) -> LockGuard:
        frame = sys._getframe(1)
        self._entered.append((frame, guard := await self._new_guard(is_block=True)))
        return guard

    async def __aexit__(self, kind: object, *_: object) -> None:
        await self._pop_entered(sys._getframe(1)).__aexit__(kind)

    async def _new_guard(self, *, is_block: bool) -> LockGuard:
        return await lease_thread.run_async(
            self._acquisition(LockGuard, is_block=is_block), undo_guard
        )


class Acquiring:
    """A request for locks. Use `async with session.acquire("x") as guard`, or await it."""

    def __init__(self, session: SessionOwner, request: LockRequest) -> None:
        self._session, self._request = session, request
        self._guards: list[LockGuard] = []

    async def _acquire(self) -> LockGuard:
        work = self._session.bind(Owner.acquire, self._request)
        return LockGuard(await lease_thread.run_async(work, undo_grant))

    def __await__(self) -> Generator[Any, None, LockGuard]:
        return self._acquire().__await__()

    async def __aenter__(self) -> LockGuard:
        self._guards.append(await self._acquire())
        return self._guards[-1]

    async def __aexit__(self, kind: object, *_: object) -> None:
        await self._guards.pop().__aexit__(kind)


class LockSession(Connected):
    """The asyncio version of quorate.LockSession. Each task needs its own session. Open it with
    `async with LockSession(nodes) as session`."""

    def __init__(
        self, nodes: Nodes = None, *, lease: Duration = 10.0, **options: Unpack[SessionOptions]
    ) -> None:
        super().__init__(nodes, connection_options(options))
        self._session = SessionOwner(self._settings, lease, options)
        self._owner = self._session.owner
        self._is_open = False

    async def __aenter__(self) -> Self:
        if not self._is_open:
            await lease_thread.run_async(self._session.open, self._session.undo_open)
            self._is_open = True
        return self

    @property
    def owner(self) -> str:
        return self._owner.name

    @property
    def lost(self) -> bool:
        return self._owner.loss() is not None

    async def close(self) -> None:
        await super().close()
        if self._is_open and not self._owner.is_inherited:
            self._owner.is_closed = True
            await lease_thread.run_async(self._session.close)

    def acquire(
        self, name: Text, *, shared: bool = False, wait: Duration | None = None
    ) -> Acquiring:
        return self._acquire(lock_request(name, shared, wait))

    def acquire_many(
        self, names: Iterable[Text], *, shared: Iterable[Text] = (), wait: Duration | None = None
    ) -> Acquiring:
        return self._acquire(many_request(names, shared, wait))

    def acquire_permits(
        self, name: Text, *, limit: int, permits: int = 1, wait: Duration | None = None
    ) -> Acquiring:
        return self._acquire(permits_request(name, limit, permits, wait))

    async def upgrade(self, name: Text, *, wait: Duration | None = None) -> int:
        work = self._session.bind(Owner.upgrade, upgrade_request(name, wait))
        return await lease_thread.run_async(work, undo=lambda _: None)

    async def downgrade(self, name: Text) -> int:
        return await lease_thread.run_async(self._session.bind(Owner.downgrade, name))

    def _acquire(self, request: LockRequest) -> Acquiring:
        if not self._is_open:
            raise RuntimeError("open the session first: async with LockSession(nodes) as session")
        return Acquiring(self._session, request)

    # ---- the locks of all owners ----------------------------------------------------------------

    async def info(self, name: Text) -> LockInfo:
        return await self._transport.send(self._owner.domain.info(name))

    def locks(self, prefix: Text | None = None) -> AsyncIterator[LockState]:
        return self._pages(self._owner.domain.locks(prefix))

    async def break_lock(self, name: Text, owner: str | None = None) -> int:
        return int(
            (await self._transport.send(self._owner.domain.break_lock(name, owner)))["count"]
        )

    def watch(self, prefix: Text | None = None) -> AsyncGenerator[LockEvent]:
        return self._transport.watch(self._owner.domain.watch(prefix))


class ReadWriteLock:
    """The asyncio version of quorate.ReadWriteLock."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session, self._name = session, name

    def read(self, *, wait: Duration | None = None) -> Acquiring:
        return self._session.acquire(self._name, shared=True, wait=wait)

    def write(self, *, wait: Duration | None = None) -> Acquiring:
        return self._session.acquire(self._name, wait=wait)


class Semaphore:
    """The asyncio version of quorate.Semaphore."""

    def __init__(self, session: LockSession, name: Text, limit: int) -> None:
        self._session, self._name, self._limit = session, name, limit

    def acquire(self, permits: int = 1, *, wait: Duration | None = None) -> Acquiring:
        return self._session.acquire_permits(
            self._name, limit=self._limit, permits=permits, wait=wait
        )


class Election(ElectionBase[LockGuard]):
    """The asyncio version of quorate.Election."""

    def __init__(self, session: LockSession, name: Text) -> None:
        super().__init__(name)
        self._session = session

    async def campaign(self, *, wait: Duration | None = None) -> int:
        request = lock_request(self._name, False, wait)
        if (term := self.term) is not None:
            return term
        return await self._campaign(request)

    async def _campaign(self, request: LockRequest) -> int:
        if (guard := self._own_guard()) is not None:
            if not guard.lost:
                return guard.token
            with contextlib.suppress(LeaseLost):
                await guard.release()
        self._guard = guard = await self._session._acquire(request)
        return guard.token

    async def resign(self) -> None:
        if (guard := self._pop_guard()) is not None:
            with contextlib.suppress(LeaseLost):
                await guard.release()

    async def leader(self) -> LockHolder | None:
        try:
            return next(iter((await self._session.info(self._name)).holders), None)
        except NotFound:
            return None

    async def __aenter__(self) -> Self:
        await self._campaign(lock_request(self._name, False, None))
        self._depth += 1
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        if (guard := self._leave_block()) is not None:
            await guard.__aexit__(kind)
