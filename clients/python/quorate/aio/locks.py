# SPDX-License-Identifier: Apache-2.0
"""Locks for asyncio: a quorate.LockSession whose calls run in a thread of their own.

The lease is renewed by a thread as well, so a briefly blocked event loop does not lose it."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, TypeVar
from collections.abc import AsyncGenerator, Callable, Generator, Sequence

from .. import locks as threaded
from .. import recipes as threaded_recipes
from ..calls import Lost, Watchdog
from ..errors import Unavailable
from ..held import Held as ThreadedHeld
from ..nodes import Nodes
from ..types import Fencing, Text
from .transport import Transport

if TYPE_CHECKING:
    from typing import Self, Unpack

T = TypeVar("T")


class Held(Fencing):
    """A lock that is held; see quorate.Held."""

    def __init__(self, session: LockSession, held: ThreadedHeld) -> None:
        self._session, self._held = session, held

    @property
    def token(self) -> int:
        return self._held.token

    @property
    def fence(self) -> tuple[Text, int, int]:
        return self._held.fence

    @property
    def lost(self) -> bool:
        return self._held.lost

    def check(self) -> None:
        self._held.check()

    async def release(self) -> None:
        await self._session.run(self._held.release)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.release()


class Acquiring:
    """A pending acquire. Use `async with session.acquire("x") as held`, or await it."""

    def __init__(self, session: LockSession, acquire: Callable[[], ThreadedHeld]) -> None:
        self._session, self._acquire = session, acquire
        self._held: Held | None = None

    async def _enter(self) -> Held:
        held = await self._session.run(self._acquire, undo=ThreadedHeld.release)
        return Held(self._session, held)

    def __await__(self) -> Generator[Any, None, Held]:
        return self._enter().__await__()

    async def __aenter__(self) -> Held:
        self._held = await self._enter()
        return self._held

    async def __aexit__(self, *_: object) -> None:
        if self._held is not None:
            await self._held.release()


class LockSession:
    """The asyncio version of quorate.LockSession. Each task needs its own session. Open it with
    `async with LockSession(nodes) as session`."""

    def __init__(
        self,
        nodes: Nodes = None,
        *,
        lease: float = 10.0,
        **options: Unpack[threaded.SessionOptions],
    ) -> None:
        self._open = lambda: threaded.LockSession(nodes, lease=lease, **options)
        self._session: threaded.LockSession | None = None
        # One thread may block on a lock; the others serve the calls that are made meanwhile.
        self._threads = ThreadPoolExecutor(4, "quorate-locks")
        self._callers = threading.local()

    async def __aenter__(self) -> Self:
        self._session = await self.run(self._open, undo=threaded.LockSession.close)
        self._session.caller = lambda: self._callers.caller
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        try:
            await self.run(self.threaded.close)
        finally:
            self._threads.shutdown(wait=False)

    @property
    def threaded(self) -> threaded.LockSession:
        if self._session is None:
            raise RuntimeError("open the session first: async with LockSession(nodes) as session")
        return self._session

    async def run(self, work: Callable[[], T], *, undo: Callable[[T], object] | None = None) -> T:
        """Runs `work` in a thread. If the task is cancelled, any wait for a lock is interrupted. If
        `work` succeeds anyway, `undo` is called with its result."""
        caller = threaded.Caller(asyncio.current_task(), stop := threading.Event())

        def begin() -> T:
            self._callers.caller = caller
            return work()

        def clean_up() -> None:
            if undo is not None and future.exception() is None:
                undo(future.result())

        future = self._threads.submit(begin)
        try:
            return await asyncio.wrap_future(future)
        except asyncio.CancelledError:
            if not future.cancelled():
                if self._session is not None:
                    self._session.interrupt(stop)
                self._threads.submit(clean_up)
            raise

    @property
    def owner(self) -> str:
        return self.threaded.owner

    @property
    def lost(self) -> bool:
        return self.threaded.lost

    def acquire(self, name: Text, *, shared: bool = False, wait: float | None = None) -> Acquiring:
        return Acquiring(self, lambda: self.threaded.acquire(name, shared=shared, wait=wait))

    def lock(self, name: Text, *, shared: bool = False, wait: float | None = None) -> Acquiring:
        return self.acquire(name, shared=shared, wait=wait)

    def acquire_many(
        self, names: Sequence[Text], *, shared: Sequence[Text] = (), wait: float | None = None
    ) -> Acquiring:
        return Acquiring(self, lambda: self.threaded.acquire_many(names, shared=shared, wait=wait))

    def acquire_permits(
        self, name: Text, *, limit: int, permits: int = 1, wait: float | None = None
    ) -> Acquiring:
        return Acquiring(
            self,
            lambda: self.threaded.acquire_permits(name, limit=limit, permits=permits, wait=wait),
        )

    async def upgrade(self, name: Text, *, wait: float | None = None) -> int:
        return await self.run(lambda: self.threaded.upgrade(name, wait=wait))

    async def downgrade(self, name: Text) -> int:
        return await self.run(lambda: self.threaded.downgrade(name))

    async def release(self, name: Text, count: int = 1, *, quiet: bool = False) -> int | None:
        return await self.run(lambda: self.threaded.release(name, count, quiet=quiet))

    async def info(self, name: Text) -> dict[str, Any]:
        return await self.run(lambda: self.threaded.info(name))

    async def locks(self, prefix: Text = b"") -> list[dict[str, Any]]:
        return await self.run(lambda: list(self.threaded.locks(prefix)))

    async def watch(self, prefix: Text = b"") -> AsyncGenerator[dict[str, Any]]:
        """async for event in session.watch("jobs/"): ..."""
        session = self.threaded
        transport = Transport(session.settings)
        states, watchdog = threaded.States(), Watchdog(session.settings.timeout)
        while True:
            try:
                states.begin()
                async for event in transport.lines(session.watch_call(prefix)):
                    watchdog.reset()
                    for seen in states.take(event):
                        yield seen
                        watchdog.reset()
            except (Lost, Unavailable) as error:
                watchdog.failed(error)
            await asyncio.sleep(0.05)

    async def break_lock(self, name: Text, owner: str | None = None) -> int:
        return await self.run(lambda: self.threaded.break_lock(name, owner))


class ReadWriteLock:
    """Allows several readers or one writer; see quorate.ReadWriteLock."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session, self._name = session, name

    def read(self, *, wait: float | None = None) -> Acquiring:
        return self._session.acquire(self._name, shared=True, wait=wait)

    def write(self, *, wait: float | None = None) -> Acquiring:
        return self._session.acquire(self._name, wait=wait)


class Semaphore:
    """Allows at most `limit` permits across all processes; see quorate.Semaphore."""

    def __init__(self, session: LockSession, name: Text, limit: int) -> None:
        self._session, self._name, self._limit = session, name, limit

    def acquire(self, permits: int = 1, *, wait: float | None = None) -> Acquiring:
        return self._session.acquire_permits(
            self._name, limit=self._limit, permits=permits, wait=wait
        )


class Election(Fencing):
    """Elects one leader among several candidates; see quorate.Election."""

    def __init__(self, session: LockSession, name: Text) -> None:
        self._session = session
        self._election = threaded_recipes.Election(session.threaded, name)

    async def campaign(self, *, wait: float | None = None) -> int:
        return await self._session.run(
            lambda: self._election.campaign(wait=wait), undo=lambda _: self._election.resign()
        )

    @property
    def term(self) -> int | None:
        return self._election.term

    @property
    def is_leader(self) -> bool:
        return self._election.is_leader

    def check(self) -> None:
        self._election.check()

    @property
    def fence(self) -> tuple[Text, int, int]:
        return self._election.fence

    async def resign(self) -> None:
        await self._session.run(self._election.resign)

    async def leader(self) -> tuple[str, int] | None:
        return await self._session.run(self._election.leader)

    async def __aenter__(self) -> Self:
        await self.campaign()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.resign()
