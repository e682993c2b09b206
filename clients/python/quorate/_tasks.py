# SPDX-License-Identifier: Apache-2.0
"""Tasks: runs of tasks for the workers of a cluster. The asyncio version is aio/_tasks.py."""

import time
from collections.abc import Iterable, Iterator
from typing import Self, Unpack

from ._calls import Call
from ._connected import Connected
from ._errors import Error, TimedOut, Unavailable, UnknownOutcome
from ._info import RunInfo, WorkerInfo
from ._keys import ClientOptions
from ._nodes import Nodes
from ._runs import (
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
from ._types import Duration, Text, as_list, deadline_of


class Run:
    """A named run, as returned by Tasks.run(). The cluster creates it with its first task."""

    def __init__(self, tasks: Tasks, name: Text, options: RunOptions) -> None:
        self._tasks, self._name, self._options = tasks, name, options
        self._calls, self._send = tasks._calls, tasks._transport.send

    @property
    def name(self) -> Text:
        return self._name

    def submit(self, *tasks: Task, last: bool = False) -> list[int]:
        """Adds tasks, and returns their numbers in the run. `last` seals the run, so that it ends
        when all its tasks have ended."""
        numbers: list[int] = []
        for begin in range(0, max(len(tasks), 1), BATCH_SIZE):
            part = tasks[begin : begin + BATCH_SIZE]
            is_last = last and begin + BATCH_SIZE >= len(tasks)
            try:
                first = self._send(self._calls.submit(self._name, part, is_last, self._options))
            except Error as error:
                if numbers:
                    raise UnknownOutcome(f"{begin} tasks were added, and then: {error}") from error
                raise
            numbers += range(first, first + len(part))
        return numbers

    def wait(self, timeout: Duration | None = None) -> RunResult:
        """Waits for the end of the run. Raises TimedOut after `timeout`."""
        deadline = deadline_of(timeout)
        while True:
            left = WAIT_PER_REQUEST if deadline is None else deadline - time.monotonic()
            wait = min(max(left, 0), WAIT_PER_REQUEST)
            result = self._long_poll(self._calls.wait(self._name, wait), wait)
            if result is not None:
                return result
            if left <= 0:
                raise TimedOut("the run has not ended")

    def results(self, which: TaskFilter = "all") -> Iterator[TaskResult]:
        """Yields the tasks in the order of their numbers."""
        after: int | None = 0
        while after is not None:
            page, after = self._send(self._calls.results(self._name, which, after))
            yield from page

    def follow(self) -> Iterator[TaskResult]:
        """Yields each task when it ends, with its value but not its output, until the run has
        ended."""
        after, has_ended = 0, False
        while not has_ended:
            page, has_ended = self._long_poll(
                self._calls.follow(self._name, after), WAIT_PER_REQUEST
            )
            for result in page:
                after = result.sequence
                yield result

    def info(self) -> RunInfo:
        """Returns the state and counts. Raises NotFound if the run does not exist yet."""
        return self._send(self._calls.info(self._name))

    def configure(self, **options: Unpack[RunOptions]) -> None:
        """Changes settings of the run, for example its priority, or creates it without tasks."""
        self._send(self._calls.configure(self._name, options))
        self._options = {**self._options, **options}

    def cancel_all(self, *, reason: str = "") -> int:
        """Cancels the whole run. Returns the number of tasks that had not ended."""
        return self._send(self._calls.cancel(self._name, [], reason))

    def cancel(self, numbers: Iterable[int], *, reason: str = "") -> int:
        """Cancels these tasks. Returns how many of them had not ended."""
        numbers = as_list(numbers, "numbers")
        return self._send(self._calls.cancel(self._name, numbers, reason)) if numbers else 0

    def retry(self, numbers: Iterable[int]) -> Run:
        """Runs finished tasks again as a new run, and returns that run."""
        return Run(self._tasks, self._send(self._calls.retry(self._name, numbers)), {})

    def delete(self) -> None:
        """Deletes a run that has ended, so that its name is free."""
        self._send(self._calls.delete(self._name))

    def _long_poll[T](self, call: Call[T], wait: float) -> T:
        """Sends a call that blocks for up to `wait` seconds, and repeats it at another node if the
        connection is lost."""
        timeout = wait + self._tasks._settings.timeout
        end = time.monotonic() + timeout
        while True:
            try:
                return self._send(call, timeout)
            except Unavailable, UnknownOutcome:
                if time.monotonic() > end:
                    raise
            time.sleep(0.05)


class Tasks(Connected):
    """The runs of a pool of workers. Connects as `Client` does, and threads may share it.

    with quorate.Tasks(nodes) as tasks:
        run = tasks.run("thumbnails")
        run.submit(*(quorate.command("shrink", path) for path in paths), last=True)
        print(run.wait().outcome)
        for result in run.results():
            print(result.name, result.verdict)
    """

    def __init__(
        self, nodes: Nodes = None, *, pool: Text = "default", **options: Unpack[ClientOptions]
    ) -> None:
        super().__init__(nodes, options)
        self._bind(pool)

    def _bind(self, pool: Text) -> Self:
        self._calls = Runs(pool, self._keys)
        return self

    def run(self, name: Text, **options: Unpack[RunOptions]) -> Run:
        """Returns a handle for the run with this name, which need not exist yet. The options are
        sent with each submission."""
        return Run(self, name, options)

    def runs(
        self, prefix: Text | None = None, *, which: RunFilter = "all", limit: int = BATCH_SIZE
    ) -> list[RunInfo]:
        """Returns the latest runs of the pool, newest first."""
        return self._transport.send(self._calls.runs(prefix, which, limit))

    def drain(self, worker: str, *, undo: bool = False) -> int:
        """Gives the worker no more tasks; returns how many it still runs."""
        return self._transport.send(self._calls.drain(worker, undo))

    def workers(self) -> list[WorkerInfo]:
        return self._transport.send(self._calls.workers())
