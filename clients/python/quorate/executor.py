# SPDX-License-Identifier: Apache-2.0
"""Executor: runs calls on the workers of a cluster, with the interface of concurrent.futures.

The calls become tasks of a run with a generated name. submit() returns when the cluster has stored
the task. A follower thread watches the run and completes the futures. The cluster seals an idle
run, so a killed client leaves none open; the next call then starts a new run.

A future among the arguments becomes a dependency in the cluster if it is a task of the same run.
Otherwise the call is held back in this process until that future is done, and is then sent with its
value.
"""
from __future__ import annotations

import asyncio
import atexit
import base64
import collections
import concurrent.futures
import contextlib
import functools
import itertools
import logging
import os
import pathlib
import sys
import threading
import time
import weakref
from typing import (TYPE_CHECKING, Any, Callable, Deque, Dict, Generator, Iterable, Iterator, List,
                    Mapping, Optional, Sequence, Set, Tuple, TypeVar, Union, cast)

from .errors import (Error, PreconditionFailed, ResourceExhausted, TaskFailed, Unavailable,
                     UnknownOutcome)
from .keys import Options, only
from .nodes import Nodes
from .tasks import Tasks
from .types import Text, deadline_of, put_bytes, whole
from .values import PICKLE_LABEL, Definitions, cloudpickle, pickle_call, summary
from .work import AFTER, BATCH, Needs, Plan, Task, TaskResult, Work, complete, shown, with_label

if TYPE_CHECKING:
    from typing_extensions import Unpack

R = TypeVar("R")

# After this many seconds without a result, the follower checks why tasks wait, or exits if no
# future is pending.
_WAIT = 5.0
# A run frees its memory only after it has ended, so a busy executor regularly starts a new one.
_TASKS_OF_RUN = 100_000
# Limits of the cluster: dependencies per task, and bytes and dependencies per request.
_OTHERS_MOST = 1000
_BATCH_BYTES, _BATCH_OTHERS = 4 << 20, 90_000
_LOG = logging.getLogger("quorate")


class Future(concurrent.futures.Future[R]):
    """The result of a call on a worker. It can also be awaited, or passed as an argument to another
    call."""

    def __init__(self, executor: Executor, work: Work, inputs: List[Future[Any]]) -> None:
        super().__init__()
        self.name = work.name
        self.run, self.place = "", 0           # identify its task once it is submitted
        self._executor, self._is_pickled = executor, "pickle" in work.payload
        self._work: Optional[Work] = work      # None once it is sent or withdrawn
        self._inputs = inputs
        self._needed = [*inputs, *cast(List[Future[Any]], work.needs.get("after_success", []))]
        self._encoded = b""                    # its encoded value
        self._definitions: Definitions = {}    # keeps alive what its value may refer to

    def cancel(self) -> bool:
        """Cancels the task in the cluster. Returns True only if it has not started and never
        will."""
        self._executor._cancel([self])
        return self.cancelled()

    def running(self) -> bool:
        """Asks the cluster whether the task is running."""
        return not self.done() and self.place != 0 and self.details().state == "running"

    def details(self) -> TaskResult:
        """Returns the current state of the task: why it waits, or its output, worker and
        attempts."""
        if not self.place:
            raise PreconditionFailed("the call was not sent to the cluster")
        tasks = self._executor._tasks
        return tasks.ask(tasks.calls.results(self.run, "all", self.place - 1, 1))[0][0]

    def __await__(self) -> Generator[Any, None, R]:
        return asyncio.wrap_future(self).__await__()

    def _has_failed(self) -> bool:
        return self.done() and (self.cancelled() or self.exception() is not None)

    def _work_in(self, run: _Run) -> Union[Work, Future[Any]]:
        """Returns the call as a task of `run`. If it depends on a future that the cluster cannot
        track and that is unfinished or has failed, returns that future instead."""
        assert self._work is not None
        if not self._needed and not self._work.needs.get("after"):
            return self._work
        needs = Needs(**self._work.needs)
        after = cast(List[Future[Any]], needs.get("after", []))
        lists: Dict[str, List[Future[Any]]] = {"after": after, "after_success": self._needed}
        for kind in AFTER:
            places = {other.place for other in lists[kind] if other.run == run.name}
            needs[kind] = followed = sorted(places)[:_OTHERS_MOST]
            # Wait for the last one first: it probably ends last, so the call is rechecked less
            # often.
            for other in lists[kind][::-1]:
                if (other.run != run.name or other.place > followed[-1]) and (
                        not other.done() or (kind == "after_success" and other._has_failed())):
                    return other
        known = set(needs["after_success"])
        inputs = [other.place if other.run == run.name and other.place in known
                  else put_bytes({}, "value", other._encoded) for other in self._inputs]
        payload = {**self._work.payload, "run": run.name, "inputs": inputs}
        return Work(self.name, payload, needs, self._work.arguments)

    def _not_run(self) -> TaskFailed:
        other = next((other for other in self._needed if other._has_failed()), None)
        error = TaskFailed(f"{self.name} was not run, because it needs "
                           f"{other.name if other else 'a task'}, which has not passed", "not_run")
        error.__cause__ = other.exception() if other and not other.cancelled() else None
        return error


class _Run:
    def __init__(self, name: str) -> None:
        self.name, self.count, self.sequence = name, 0, 0
        self.pending: Dict[int, Future[Any]] = {}  # the thread that removes a future completes it
        self.follower: Optional[threading.Thread] = None
        self.warned: Set[str] = set()


class ExecutorOptions(Options, total=False):
    """How an executor connects, and how its tasks are treated."""
    pool: Text                     # the pool that runs the calls ("default")
    prefix: str                    # prefix of run names ("python-" and the program name)
    needs: Needs                   # defaults for each call; a Task's own needs override them
    plan: Plan                     # settings of the runs, which are kept for an hour by default


class Executor(concurrent.futures.Executor):
    """A drop-in replacement for ProcessPoolExecutor. Threads may share it.

        with quorate.Executor(nodes) as executor:
            print(list(executor.map(pow, [2, 3], [10, 10])))

    A function with @task is called by name, with JSON arguments. Any other callable is pickled, and
    runs on workers that accept pickles. Its results are unpickled in this process, so you must
    trust the pool. Without `nodes`, the cluster comes from the same environment variables as for
    the command line.
    """

    def __init__(self, nodes: Optional[Nodes] = None, **options: Unpack[ExecutorOptions]) -> None:
        if isinstance(nodes, int) or "max_workers" in options:
            raise TypeError("a quorate.Executor has no max_workers: leave it out, and start each "
                            "worker with --cpu N")
        program = pathlib.Path(sys.argv[0] if sys.argv else "").stem.strip("-_")[:40]
        self._prefix = options.pop("prefix", f"python-{program}".encode(errors="replace").decode())
        self._needs = options.pop("needs", {})
        self._plan: Plan = {"keep": 3600, "seal_after": 60, **options.pop("plan", {})}
        only(self._needs, Needs.__optional_keys__)
        only(self._plan, Plan.__optional_keys__)
        cluster = environment() if nodes is None else {"nodes": nodes}
        self._tasks = Tasks(**{**cluster, **options})
        self._is_shut = False
        self._waits_at_exit = True
        self._reset()
        _EXECUTORS.add(self)

    def _reset(self) -> None:
        self._sending = threading.Lock()       # guards the run, and which futures are sent
        self._run: Optional[_Run] = None
        self._changed = threading.Condition()  # guards _unfinished
        self._unfinished: Set[Future[Any]] = set()  # until their callbacks have returned
        self._releasing = threading.Lock()
        self._released: Deque[Tuple[Future[Any], Future[Any]]] = collections.deque()

    def submit(self, fn: Callable[..., R], /, *args: Any, **kwargs: Any) -> Future[R]:
        """Returns when the task is on the disks of a majority."""
        future = self._future_of(fn, args, kwargs)
        self._begin([future])
        return future

    def map(self, fn: Callable[..., R], *iterables: Iterable[Any], timeout: Optional[float] = None,
            chunksize: int = 1) -> Iterator[R]:
        """Submits up to 1,000 calls per request. For a pickled function, `chunksize` calls form one
        task."""
        if whole(chunksize, "chunksize") < 1:
            raise ValueError("chunksize must be >= 1.")
        end = deadline_of(timeout)
        calls = zip(*iterables)
        is_chunked = chunksize > 1 and not isinstance(fn, Task)
        if is_chunked:
            chunks = iter(lambda: list(itertools.islice(calls, chunksize)), [])
            futures = [self._future_of(_Chunk(fn), chunk, {}) for chunk in chunks]
        else:
            futures = [self._future_of(fn, args, {}) for args in calls]
        try:
            self._begin(futures)
        except Error:
            self._cancel(futures)
            raise
        values = self._values_of(collections.deque(futures), end)
        return (value for chunk in values for value in chunk) if is_chunked else values

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        with self._changed:
            self._is_shut = True
            unfinished = list(self._unfinished)
        if cancel_futures:
            self._cancel(unfinished)
        with self._changed:
            self._changed.wait_for(lambda: not wait or not self._unfinished)
        with self._sending:
            follower = self._run and self._run.follower
            is_sealed = self._seal()
        if wait and follower and is_sealed:
            follower.join()
        self._tasks.close()

    # ---- sending --------------------------------------------------------------------------------

    def _future_of(self, function: Callable[..., Any], args: Sequence[Any],
                   kwargs: Mapping[str, Any]) -> Future[Any]:
        inputs: List[Any] = []
        definitions: Definitions = {}
        if isinstance(function, Task):
            needs: Needs = {**self._needs, **function.needs}
            work = function.using(**needs).work(args, kwargs, inputs)
        else:
            cloudpickle()  # a missing module raises here, instead of failing one future
            try:
                pickled = pickle_call((function, args, kwargs), inputs, definitions)
            except Exception as error:  # pylint: disable=broad-except
                failed: Future[Any] = Future(self, Work(_name_of(function), {"pickle": ""}), [])
                failed._work = None
                failed.set_exception(error)
                return failed
            work = Work(_name_of(function), {"pickle": base64.b64encode(pickled).decode()},
                        with_label(self._needs, PICKLE_LABEL), summary(args, kwargs))
        for other in itertools.chain(inputs, *(work.needs.get(kind, ()) for kind in AFTER)):
            if not isinstance(other, Future):
                raise TypeError(f"a call can only wait for a quorate.Future, not for {other!r}")
        if isinstance(function, Task) and any(other._is_pickled for other in inputs):
            raise TypeError(f"{function.name} takes JSON, not the value of a pickled call")
        future: Future[Any] = Future(self, work, inputs)
        future._definitions = definitions
        return future

    def _begin(self, futures: Sequence[Future[Any]]) -> None:
        with self._changed:
            if self._is_shut:
                raise RuntimeError("cannot schedule new futures after shutdown")
            self._unfinished.update(future for future in futures if not future.done())
        self._send(futures)

    def _send(self, futures: Sequence[Future[Any]]) -> None:
        """Submits the futures or holds them back. On an error, the unsent futures fail with it,
        too."""
        held: Dict[Future[Any], Future[Any]] = {}
        try:
            with self._sending:
                left = collections.deque(future for future in futures if future._work)
                while left:
                    self._send_batch(left, held)
        except BaseException as error:
            for future in filter(self._withdraw, futures):
                self._end(future, error)
            raise
        for future, other in held.items():
            other.add_done_callback(functools.partial(self._release, future))

    def _send_batch(self, left: Deque[Future[Any]], held: Dict[Future[Any], Future[Any]]) -> None:
        if self._run is not None and self._run.count >= _TASKS_OF_RUN:
            self._seal()
        run = self._run = self._run or _Run(f"{self._prefix.rstrip('-')}-{os.urandom(6).hex()}")
        batch: List[Future[Any]] = []
        rows: List[Dict[str, Any]] = []
        size = others = 0
        while left and len(rows) < BATCH and size < _BATCH_BYTES and others < _BATCH_OTHERS:
            future = left.popleft()
            work = future._work_in(run)
            if isinstance(work, Future):
                held[future] = work
                continue
            batch.append(future)
            rows.append(work.row())
            size += len(rows[-1]["payload"])
            others += sum(len(work.needs.get(kind, ())) for kind in AFTER)
        try:
            if batch:
                self._add(run, batch, rows)
        except PreconditionFailed:  # the run was sealed or cancelled: retry in a new one
            if run.count == 0:
                raise
            left.extendleft(reversed(batch))

    def _add(self, run: _Run, batch: List[Future[Any]], rows: List[Dict[str, Any]]) -> None:
        # A task may end before the response to its submission arrives.
        places = dict(enumerate(batch, run.count + 1))
        for place, future in places.items():
            future.run, future.place = run.name, place
        run.pending.update(places)
        try:
            more = {"first": run.count + 1, **shown(self._plan)}
            self._tasks.ask(self._tasks.calls.add(run.name, rows, more))
        except BaseException:
            self._run = None  # its number of tasks is unknown now
            for place, future in places.items():
                if run.pending.pop(place, None) is not None:
                    future.run, future.place = "", 0
            raise
        run.count += len(batch)
        for future in batch:
            future._work = None
        if run.follower is None:
            run.follower = threading.Thread(target=self._follow, args=(run,), daemon=True,
                                            name="quorate-executor")
            run.follower.start()
        with self._changed:
            self._changed.notify_all()

    def _release(self, future: Future[Any], other: Future[Any]) -> None:
        """Continues with a call that was held back until `other` was done. A failure can cascade
        along a long chain of calls, so this uses a queue instead of recursion."""
        self._released.append((future, other))
        while self._released and self._releasing.acquire(blocking=False):
            try:
                # IndexError means that another thread emptied the queue. Any other exception has
                # already been set on the future.
                with contextlib.suppress(Exception):
                    future, other = self._released.popleft()
                    if not (other._has_failed() and other in future._needed):
                        self._send([future])
                    elif self._withdraw(future):
                        self._end(future, future._not_run())
            finally:
                self._releasing.release()

    def _withdraw(self, future: Future[Any]) -> bool:
        """Returns True if the call was not sent yet. It then never will be, and the caller must
        complete its future."""
        with self._sending:
            is_here, future._work = future._work is not None and not future.place, None
            return is_here

    def _seal(self) -> bool:
        run, self._run = self._run, None
        if run is None or run.count == 0:
            return False
        try:
            seal = self._tasks.calls.add(run.name, [], {"first": run.count + 1, "last": True})
            self._tasks.ask(seal)
            return True
        except Error:
            return False  # the cluster seals it when it is idle

    # ---- ending ---------------------------------------------------------------------------------

    def _end(self, future: Future[Any], outcome: Union[TaskResult, BaseException, None]) -> None:
        """Completes a future; None cancels it. Called once per future, with no lock held."""
        try:
            if isinstance(outcome, BaseException):
                future.set_exception(outcome)
            elif outcome is None or outcome.verdict == "cancelled":
                concurrent.futures.Future.cancel(future)
                future.set_running_or_notify_cancel()  # wakes wait() and as_completed()
            elif outcome.verdict == "not_run":
                future.set_exception(future._not_run())
            else:
                _set_value(future, outcome)
        finally:
            future._inputs = future._needed = []
            with self._changed:
                self._unfinished.discard(future)
                self._changed.notify_all()

    def _cancel(self, futures: Iterable[Future[Any]]) -> None:
        sent: Dict[str, List[Future[Any]]] = {}
        for future in futures:
            if future.done():
                continue
            if self._withdraw(future):
                self._end(future, None)
            elif future.place:
                sent.setdefault(future.run, []).append(future)
        for run, those in sent.items():
            for begin in range(0, len(those), BATCH):
                with contextlib.suppress(Error):  # they may still run, so they are not cancelled
                    self._cancel_sent(run, those[begin:begin + BATCH])

    def _cancel_sent(self, run: str, futures: Sequence[Future[Any]]) -> None:
        places = [future.place for future in futures]
        call = self._tasks.calls.cancel(run, places, "", unstarted=True)
        if self._tasks.ask(call) == len(places):
            # The follower thread completes them later, but the caller must see at once that they
            # are cancelled.
            for future in futures:
                concurrent.futures.Future.cancel(future)

    def _values_of(self, futures: Deque[Future[Any]], end: Optional[float]) -> Iterator[Any]:
        try:
            while futures:
                futures[0].exception(None if end is None else end - time.monotonic())
                yield futures.popleft().result()  # keeps no reference to the value
        finally:
            self._cancel(futures)

    # ---- the follower thread of each run ---------------------------------------------------------

    def _follow(self, run: _Run) -> None:
        while True:
            lost: Optional[Exception] = None
            try:
                if self._hear(run):
                    continue
            except (Unavailable, UnknownOutcome, ResourceExhausted):
                time.sleep(0.1)  # the tasks survive any outage of the cluster
            except Exception as error:  # pylint: disable=broad-except  # the run was dropped, say
                lost = error
            with self._sending:
                if run.pending and lost is None:
                    continue
                futures, run.pending, run.follower = list(run.pending.values()), {}, None
                if lost is not None and self._run is run:
                    self._run = None
            for future in futures:
                self._end(future, None if future.cancelled() else lost)
            return

    def _hear(self, run: _Run) -> bool:
        """Completes the futures of tasks that have ended. Returns True if there were any and the
        run continues."""
        call = self._tasks.calls.ends(run.name, run.sequence, _WAIT)
        results, has_ended = self._tasks.linger(lambda: call, _WAIT)
        for result in results:
            run.sequence = result.sequence
            if (future := run.pending.pop(result.place, None)) is not None:
                self._end(future, result)
        if not results and not has_ended and run.pending:
            self._warn(run)
        return bool(results) and not has_ended

    def _warn(self, run: _Run) -> None:
        for holdup in self._tasks.run(run.name).info().get("waits", ()):
            if holdup["stuck"] and holdup.get("why") not in run.warned:
                run.warned.add(holdup.get("why"))
                _LOG.warning("tasks of the run %s wait: %s", run.name, holdup.get("why"))

    def _at_exit(self) -> None:
        """Waits until all calls are submitted, because one that is held back would be lost at
        exit."""
        with self._changed:
            self._changed.wait_for(lambda: all(future.place for future in self._unfinished))
        self.shutdown(wait=self._waits_at_exit)


def _set_value(future: Future[Any], result: TaskResult) -> None:
    future._encoded = result.encoded
    try:
        value = result.decode(may_unpickle=future._is_pickled)
    except BaseException as error:  # pylint: disable=broad-except  # the task's, also SystemExit
        future.set_exception(error.with_traceback(None))
    else:
        future.set_result(value)


class _Chunk:
    """Runs several calls of a function as one task."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.func = function

    def __call__(self, *calls: Tuple[Any, ...]) -> List[Any]:
        return [complete(self.func(*args)) for args in calls]


def _name_of(function: Any) -> str:
    while isinstance(function, (functools.partial, _Chunk)):
        function = function.func
    name = getattr(function, "__qualname__", None) or type(function).__qualname__
    return str(name).rpartition("<locals>.")[2][:200]


# ---- the cluster of Task.submit() ---------------------------------------------------------------

_EXECUTORS: weakref.WeakSet[Executor] = weakref.WeakSet()
_connected: Optional[Executor] = None


def connect(nodes: Optional[Nodes] = None, **options: Unpack[ExecutorOptions]) -> Executor:
    """Sets the cluster for Task.submit(), instead of the environment. These tasks are kept for a
    day, and the program may exit while they run."""
    global _connected  # pylint: disable=global-statement
    options["plan"] = {"keep": 86_400, **options.get("plan", {})}
    executor = Executor(nodes, **options)
    executor._waits_at_exit = False
    _connected = executor
    return executor


def connected(**otherwise: Any) -> Executor:
    return _connected or connect(**otherwise)


def environment() -> Dict[str, Any]:
    """Returns the nodes and the client options from the environment variables that the command line
    reads."""
    names = {"nodes": "QUORATE_NODES", "token": "QUORATE_TOKEN", "user": "QUORATE_USER",
             "password": "QUORATE_PASSWORD", "authority": "QUORATE_TLS_AUTHORITY"}
    found = {option: os.environ[name] for option, name in names.items() if os.environ.get(name)}
    if found.get("token", "").startswith("@"):
        found["token"] = pathlib.Path(found["token"][1:]).read_text(encoding="utf-8").strip()
    return found


@atexit.register
def _end_all() -> None:
    for executor in list(_EXECUTORS):
        executor._at_exit()


def _after_fork() -> None:
    """Resets all executors in a forked child. Their runs and futures belong to the parent."""
    for executor in _EXECUTORS:
        executor._reset()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
