# SPDX-License-Identifier: Apache-2.0
"""Tasks: runs of tasks for the workers of a cluster. The asyncio version is aio/tasks.py."""

import time
from typing import TYPE_CHECKING, Any, TypeVar
from collections.abc import Callable, Iterator

from .calls import Call
from .connected import Connected
from .errors import TimedOut, Unavailable, UnknownOutcome
from .keys import Options
from .nodes import Nodes
from .types import Text, deadline_of
from .work import BATCH, Plan, RunEnd, Runs, TaskResult, Work

if TYPE_CHECKING:
    from typing import Unpack

T = TypeVar("T")

_WAIT = 20.0


class Run:
    """A named run, as returned by Tasks.run(). The cluster creates it with its first task."""

    def __init__(self, tasks: Tasks, name: Text, plan: Plan) -> None:
        self._tasks, self.name, self._plan = tasks, name, plan

    def submit(self, *works: Work, last: bool = False) -> list[int]:
        """Adds tasks, and returns their positions in the run. `last` seals the run, so that it ends
        when all its tasks have ended."""
        places: list[int] = []
        for begin in range(0, max(len(works), 1), BATCH):
            part = works[begin : begin + BATCH]
            call = self._tasks.calls.submit(
                self.name, part, last and begin + BATCH >= len(works), self._plan
            )
            first = self._tasks.ask(call)
            places += range(first, first + len(part))
        return places

    def wait(self, timeout: float | None = None) -> RunEnd:
        """Waits for the end of the run. Raises TimedOut after `timeout` seconds."""
        deadline = deadline_of(timeout)
        while True:
            left = _WAIT if deadline is None else min(deadline - time.monotonic(), _WAIT)
            wait = max(left, 0)
            end = self._tasks.linger(lambda: self._tasks.calls.end(self.name, wait), wait)
            if end is not None:
                return end
            if left <= 0:
                raise TimedOut("the run has not ended")

    def results(self, which: str = "all") -> Iterator[TaskResult]:
        """Yields the tasks in the order of their positions. `which` is failed, flaky, waiting,
        running, ended or all."""
        after: int | None = 0
        while after is not None:
            page, after = self._tasks.ask(self._tasks.calls.results(self.name, which, after))
            yield from page

    def follow(self) -> Iterator[TaskResult]:
        """Yields each task when it ends, with its value but not its output, until the run has
        ended."""
        after, is_over = 0, False
        while not is_over:
            seen = after
            page, is_over = self._tasks.linger(
                lambda: self._tasks.calls.ends(self.name, seen, _WAIT), _WAIT
            )
            for result in page:
                after = result.sequence
                yield result

    def info(self) -> dict[str, Any]:
        """Returns the state and counts. Raises NotFound if the run does not exist yet."""
        return self._tasks.ask(self._tasks.calls.info(self.name))

    def configure(self, **plan: Unpack[Plan]) -> None:
        """Changes settings of the run, for example its priority, or creates it without tasks."""
        self._tasks.ask(self._tasks.calls.configure(self.name, plan))
        self._plan = {**self._plan, **plan}

    def cancel(self, *places: int, reason: str = "") -> int:
        """Cancels these tasks, or all; returns how many had not ended."""
        return self._tasks.ask(self._tasks.calls.cancel(self.name, places, reason))

    def retry(self, *places: int) -> Run:
        """Runs finished tasks again as a new run, and returns that run."""
        return Run(self._tasks, self._tasks.ask(self._tasks.calls.retry(self.name, places)), {})

    def drop(self) -> None:
        """Removes a run that has ended, so that its name is free."""
        self._tasks.ask(self._tasks.calls.drop(self.name))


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
        self, nodes: Nodes = None, *, pool: Text = "default", **options: Unpack[Options]
    ) -> None:
        super().__init__(nodes, options)
        self.calls = Runs(pool, self._keys)

    def run(self, name: Text, **plan: Unpack[Plan]) -> Run:
        """Returns a handle for the run with this name, which need not exist yet. The plan is sent
        with each submission."""
        return Run(self, name, plan)

    def runs(
        self, prefix: Text = b"", *, which: str = "all", limit: int = BATCH
    ) -> list[dict[str, Any]]:
        """Returns the latest runs of the pool, newest first. `which` is running, failed, passed,
        cancelled or all."""
        return self.ask(self.calls.runs(prefix, which, limit))

    def drain(self, worker: str, *, undo: bool = False) -> int:
        """Gives the worker no more tasks; returns how many it still runs."""
        return self.ask(self.calls.drain(worker, undo))

    def workers(self) -> list[dict[str, Any]]:
        return self.ask(self.calls.workers())

    def ask(self, call: Call[T]) -> T:
        """Sends a call. Runs use this."""
        return self._transport.ask(call)

    def linger(self, make: Callable[[], Call[T]], wait: float) -> T:
        """Sends a call that blocks for up to `wait` seconds, and repeats it at another node if the
        connection is lost."""
        end = time.monotonic() + wait + self._settings.timeout
        while True:
            call = make()
            call.once = True
            try:
                return self._transport.ask(call, wait + self._settings.timeout)
            except Unavailable, UnknownOutcome:
                if time.monotonic() > end:
                    raise
            time.sleep(0.05)
