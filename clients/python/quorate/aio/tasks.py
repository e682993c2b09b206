# SPDX-License-Identifier: Apache-2.0
"""Tasks for asyncio. The methods are documented in ../tasks.py."""

import asyncio
import time
from typing import TYPE_CHECKING, Any, TypeVar
from collections.abc import AsyncIterator, Callable

from ..calls import Call
from ..errors import TimedOut, Unavailable, UnknownOutcome
from ..keys import Options
from ..nodes import Nodes
from ..types import Text, deadline_of
from ..work import BATCH, Plan, RunEnd, Runs, TaskResult, Work
from .connected import Connected

if TYPE_CHECKING:
    from typing import Unpack

T = TypeVar("T")

_WAIT = 20.0


class Run:
    """A named run, as returned by Tasks.run(). The cluster creates it with its first task."""

    def __init__(self, tasks: Tasks, name: Text, plan: Plan) -> None:
        self._tasks, self.name, self._plan = tasks, name, plan

    async def submit(self, *works: Work, last: bool = False) -> list[int]:
        places: list[int] = []
        for begin in range(0, max(len(works), 1), BATCH):
            part = works[begin : begin + BATCH]
            call = self._tasks.calls.submit(
                self.name, part, last and begin + BATCH >= len(works), self._plan
            )
            first = await self._tasks.ask(call)
            places += range(first, first + len(part))
        return places

    async def wait(self, timeout: float | None = None) -> RunEnd:
        deadline = deadline_of(timeout)
        while True:
            left = _WAIT if deadline is None else min(deadline - time.monotonic(), _WAIT)
            wait = max(left, 0)
            end = await self._tasks.linger(lambda: self._tasks.calls.end(self.name, wait), wait)
            if end is not None:
                return end
            if left <= 0:
                raise TimedOut("the run has not ended")

    async def results(self, which: str = "all") -> AsyncIterator[TaskResult]:
        after: int | None = 0
        while after is not None:
            page, after = await self._tasks.ask(self._tasks.calls.results(self.name, which, after))
            for result in page:
                yield result

    async def follow(self) -> AsyncIterator[TaskResult]:
        after, is_over = 0, False
        while not is_over:
            seen = after
            page, is_over = await self._tasks.linger(
                lambda: self._tasks.calls.ends(self.name, seen, _WAIT), _WAIT
            )
            for result in page:
                after = result.sequence
                yield result

    async def info(self) -> dict[str, Any]:
        return await self._tasks.ask(self._tasks.calls.info(self.name))

    async def configure(self, **plan: Unpack[Plan]) -> None:
        await self._tasks.ask(self._tasks.calls.configure(self.name, plan))
        self._plan = {**self._plan, **plan}

    async def cancel(self, *places: int, reason: str = "") -> int:
        return await self._tasks.ask(self._tasks.calls.cancel(self.name, places, reason))

    async def retry(self, *places: int) -> Run:
        name = await self._tasks.ask(self._tasks.calls.retry(self.name, places))
        return Run(self._tasks, name, {})

    async def drop(self) -> None:
        await self._tasks.ask(self._tasks.calls.drop(self.name))


class Tasks(Connected):
    """quorate.Tasks with coroutines for methods. The tasks of an event loop may share it."""

    def __init__(
        self, nodes: Nodes = None, *, pool: Text = "default", **options: Unpack[Options]
    ) -> None:
        super().__init__(nodes, options)
        self.calls = Runs(pool, self._keys)

    def run(self, name: Text, **plan: Unpack[Plan]) -> Run:
        return Run(self, name, plan)

    async def runs(
        self, prefix: Text = b"", *, which: str = "all", limit: int = BATCH
    ) -> list[dict[str, Any]]:
        return await self.ask(self.calls.runs(prefix, which, limit))

    async def drain(self, worker: str, *, undo: bool = False) -> int:
        return await self.ask(self.calls.drain(worker, undo))

    async def workers(self) -> list[dict[str, Any]]:
        return await self.ask(self.calls.workers())

    async def ask(self, call: Call[T]) -> T:
        return await self._transport.ask(call)

    async def linger(self, make: Callable[[], Call[T]], wait: float) -> T:
        end = time.monotonic() + wait + self._settings.timeout
        while True:
            call = make()
            call.once = True
            try:
                return await self._transport.ask(call, wait + self._settings.timeout)
            except Unavailable, UnknownOutcome:
                if time.monotonic() > end:
                    raise
            await asyncio.sleep(0.05)
