# SPDX-License-Identifier: Apache-2.0
"""Tasks for asyncio. The methods are documented in ../_tasks.py."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable
from typing import Self, Unpack

from .._calls import Call
from .._errors import Error, TimedOut, Unavailable, UnknownOutcome
from .._info import RunInfo, WorkerInfo
from .._keys import ClientOptions
from .._nodes import Nodes
from .._runs import (
    BATCH_SIZE,
    WAIT_PER_REQUEST,
    RunFilter,
    RunOptions,
    RunResult,
    Runs,
    Task,
    TaskFilter,
    TaskResult,
)
from .._types import Duration, Text, as_list, deadline_of
from ._connected import Connected


class Run:
    """A named run, as returned by Tasks.run(). The cluster creates it with its first task."""

    def __init__(self, tasks: Tasks, name: Text, options: RunOptions) -> None:
        self._tasks, self._name, self._options = tasks, name, options
        self._calls, self._send = tasks._calls, tasks._transport.send

    @property
    def name(self) -> Text:
        return self._name

    async def submit(self, *tasks: Task, last: bool = False) -> list[int]:
        numbers: list[int] = []
        for begin in range(0, max(len(tasks), 1), BATCH_SIZE):
            part = tasks[begin : begin + BATCH_SIZE]
            is_last = last and begin + BATCH_SIZE >= len(tasks)
            try:
                first = await self._send(
                    self._calls.submit(self._name, part, is_last, self._options)
                )
            except Error as error:
                if numbers:
                    raise UnknownOutcome(f"{begin} tasks were added, and then: {error}") from error
                raise
            numbers += range(first, first + len(part))
        return numbers

    async def wait(self, timeout: Duration | None = None) -> RunResult:
        deadline = deadline_of(timeout)
        while True:
            left = WAIT_PER_REQUEST if deadline is None else deadline - time.monotonic()
            wait = min(max(left, 0), WAIT_PER_REQUEST)
            result = await self._long_poll(self._calls.wait(self._name, wait), wait)
            if result is not None:
                return result
            if left <= 0:
                raise TimedOut("the run has not ended")

    async def results(self, which: TaskFilter = "all") -> AsyncIterator[TaskResult]:
        after: int | None = 0
        while after is not None:
            page, after = await self._send(self._calls.results(self._name, which, after))
            for result in page:
                yield result

    async def follow(self) -> AsyncIterator[TaskResult]:
        after, has_ended = 0, False
        while not has_ended:
            page, has_ended = await self._long_poll(
                self._calls.follow(self._name, after), WAIT_PER_REQUEST
            )
            for result in page:
                after = result.sequence
                yield result

    async def info(self) -> RunInfo:
        return await self._send(self._calls.info(self._name))

    async def configure(self, **options: Unpack[RunOptions]) -> None:
        await self._send(self._calls.configure(self._name, options))
        self._options = {**self._options, **options}

    async def cancel_all(self, *, reason: str = "") -> int:
        return await self._send(self._calls.cancel(self._name, [], reason))

    async def cancel(self, numbers: Iterable[int], *, reason: str = "") -> int:
        numbers = as_list(numbers, "numbers")
        return await self._send(self._calls.cancel(self._name, numbers, reason)) if numbers else 0

    async def retry(self, numbers: Iterable[int]) -> Run:
        return Run(self._tasks, await self._send(self._calls.retry(self._name, numbers)), {})

    async def delete(self) -> None:
        await self._send(self._calls.delete(self._name))

    async def _long_poll[T](self, call: Call[T], wait: float) -> T:
        timeout = wait + self._tasks._settings.timeout
        end = time.monotonic() + timeout
        while True:
            try:
                return await self._send(call, timeout)
            except Unavailable, UnknownOutcome:
                if time.monotonic() > end:
                    raise
            await asyncio.sleep(0.05)


class Tasks(Connected):
    """quorate.Tasks with coroutines for methods. The tasks of an event loop may share it."""

    def __init__(
        self, nodes: Nodes = None, *, pool: Text = "default", **options: Unpack[ClientOptions]
    ) -> None:
        super().__init__(nodes, options)
        self._bind(pool)

    def _bind(self, pool: Text) -> Self:
        self._calls = Runs(pool, self._keys)
        return self

    def run(self, name: Text, **options: Unpack[RunOptions]) -> Run:
        return Run(self, name, options)

    async def runs(
        self, prefix: Text | None = None, *, which: RunFilter = "all", limit: int = BATCH_SIZE
    ) -> list[RunInfo]:
        return await self._transport.send(self._calls.runs(prefix, which, limit))

    async def drain(self, worker: str, *, undo: bool = False) -> int:
        return await self._transport.send(self._calls.drain(worker, undo))

    async def workers(self) -> list[WorkerInfo]:
        return await self._transport.send(self._calls.workers())
