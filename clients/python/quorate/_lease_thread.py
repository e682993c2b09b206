# SPDX-License-Identifier: Apache-2.0
"""The one background thread that acquires, renews and releases all locks of the process.

It runs its own event loop. So blocking and asyncio callers share one implementation of the lock
protocol, a wait costs no thread, and a caller that is blocked or cancelled can neither lose a lease
nor interrupt a release.
"""

import asyncio
import contextvars
import os
import socket
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

type Work[T] = Callable[[], Coroutine[Any, Any, T]]
type Undo[T] = Callable[[T], object]

_LOOKUPS_MAX = 2


class _EventLoop(asyncio.SelectorEventLoop):
    """The standard loop resolves names in a ThreadPoolExecutor. That refuses all work once the main
    thread has returned, although other threads may still hold locks."""

    def __init__(self) -> None:
        super().__init__()
        self._lookups = asyncio.Semaphore(_LOOKUPS_MAX)
        self.tasks: set[asyncio.Task[Any]] = set()  # a loop has only weak references to them
        self.thread = threading.Thread(target=self.run_forever, daemon=True, name="quorate-leases")

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        def look_up() -> None:
            try:
                result.set_result(socket.getaddrinfo(host, port, **options))
            except Exception as error:
                result.set_exception(error)

        async with self._lookups:
            result = _running_future()
            threading.Thread(target=look_up, daemon=True, name="quorate-lookup").start()
            return await asyncio.wrap_future(result)


# By process id. A forked child keeps its parent's loop, because closing that would remove the
# parent's sockets from the epoll instance that both share.
_loops: dict[int, _EventLoop] = {}
_starting: dict[int, threading.Lock] = {}


def _loop() -> _EventLoop:
    process = os.getpid()
    if process not in _loops:
        with _starting.setdefault(process, threading.Lock()):
            if process not in _loops:
                loop = _EventLoop()
                loop.thread.start()
                _loops[process] = loop
    return _loops[process]


def _running_future() -> Future[Any]:
    """Returns a future that cannot be cancelled."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


def spawn[T](coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task. REQUIRES: the caller runs in the lease thread."""
    loop = _loop()
    task = loop.create_task(coroutine, context=contextvars.Context())
    loop.tasks.add(task)
    task.add_done_callback(loop.tasks.discard)
    return task


class _Job[T]:
    def __init__(self, work: Work[T], undo: Undo[T] | None) -> None:
        self._work, self._undo, self._loop = work, undo, _loop()
        self._task: asyncio.Task[T] | None = None
        self.result: Future[T] = _running_future()

    def start(self) -> None:
        self._loop.call_soon_threadsafe(self._spawn)

    def abandon(self) -> None:
        """Tells the job that its caller will not use the result."""
        if self._undo is not None:
            self._loop.call_soon_threadsafe(self._cancel, self._undo)

    def _spawn(self) -> None:
        self._task = spawn(self._work())
        self._task.add_done_callback(self._report)

    def _report(self, task: asyncio.Task[T]) -> None:
        if task.cancelled():
            return
        if (error := task.exception()) is not None:
            self.result.set_exception(error)
        else:
            self.result.set_result(task.result())

    def _cancel(self, undo: Undo[T]) -> None:
        def undo_success(task: asyncio.Task[T]) -> None:
            if not task.cancelled() and task.exception() is None:
                undo(task.result())

        if self._task is not None:
            self._task.cancel()
            self._task.add_done_callback(undo_success)


def run[T](work: Work[T], undo: Undo[T] | None = None) -> T:
    """Runs `work` in the lease thread, and waits for its result.

    Without `undo`, the work is completed even if the caller is interrupted. With it, the work is
    cancelled; if it has already succeeded, `undo` is called in the lease thread with its result."""
    job = _Job(work, undo)
    try:
        job.start()
        # The garbage collector may close a generator that holds a lock: in any thread, and also
        # when the interpreter has already stopped the lease thread.
        if threading.current_thread() is _loop().thread or sys.is_finalizing():
            raise RuntimeError("this finalizer cannot wait for the lease thread")
        return job.result.result()
    except BaseException:
        job.abandon()
        raise


async def run_async[T](work: Work[T], undo: Undo[T] | None = None) -> T:
    """Like run(). The work is started before the first point at which the task can be cancelled."""
    job = _Job(work, undo)
    try:
        job.start()
        return await asyncio.wrap_future(job.result)
    except BaseException:
        job.abandon()
        raise
