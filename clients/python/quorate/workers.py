# SPDX-License-Identifier: Apache-2.0
"""TaskWorker: runs tasks that are functions of this program, or pickled calls."""
from __future__ import annotations

import base64
import contextlib
import json
import logging
import math
import os
import pickle
import queue
import socket
import threading
import time
import traceback
from dataclasses import dataclass
from typing import (TYPE_CHECKING, Any, Callable, Dict, Iterable, List, Mapping, Optional, Sequence,
                    Set, Tuple)

from . import values
from .calls import Call, Settings
from .errors import (Error, LeaseLost, NotFound, ResourceExhausted, TaskFailed, Unavailable,
                     UnknownOutcome)
from .executor import connected
from .keys import Keys, Options, split
from .nodes import Nodes
from .slots import Outcome, Slot
from .transport import Transport
from .types import Text, duration, many, put_bytes, take_bytes
from .work import BATCH, Errors, Runs, Task, complete, shown

if TYPE_CHECKING:
    from typing_extensions import Unpack

_WAIT = 20.0
_BEAT = 1.0
_PAUSE = 0.1
_MESSAGE_MOST = 4 << 10
# Transient errors, which are retried.
_PASSING = (Unavailable, UnknownOutcome, ResourceExhausted)
_LOG = logging.getLogger("quorate")


class WorkerOptions(Options, total=False):
    """How a worker connects, and what it offers."""
    name: str                      # must be unique per process (host and process id)
    pool: Text                     # the pool whose tasks it runs ("default")
    cpu: int                       # how many tasks it runs at a time (processors of the machine)
    memory: int                    # bytes that its tasks may ask for together (no limit)
    slots: Mapping[str, int]       # other resources that tasks may request: {"gpu": 2}
    labels: Sequence[str]          # labels that tasks may require, besides the functions
    lease: float                   # it expires after this many seconds without a heartbeat (10)
    pickle: bool                   # also run any code that an Executor sends (no)
    initializer: Callable[[], object]  # called in each child process before its first task


@dataclass(frozen=True)
class Attempt:
    """The attempt of a task that this process runs."""
    run: str
    place: int
    name: str
    tries: int                     # attempts before this one
    worker: str


@dataclass(frozen=True)
class _Job:
    attempt: Attempt
    payload: bytes
    inputs: List[bytes]            # the encoded values of other tasks


_current: Optional[Attempt] = None


def current_task() -> Optional[Attempt]:
    """Returns the attempt that this process is running, or None outside a task. `run` and `place`
    are the same for all attempts of a task."""
    return _current


class TaskWorker:
    """Runs tasks until stop() is called, `cpu` of them at a time, each in a child process.

        worker = quorate.TaskWorker([resize], nodes)
        signal.signal(signal.SIGTERM, lambda *_: worker.stop())
        worker.run()

    The children are forks of this process at the start of run(), without its connections. If this
    process dies, they are killed, and its tasks run elsewhere after `lease` seconds. So a function
    may run twice, but only one result counts. After stop(), a result that cannot be reported within
    `lease` seconds is dropped.
    """

    def __init__(self, tasks: Iterable[Task[Any]], nodes: Nodes = "127.0.0.1:8001",
                 **options: Unpack[WorkerOptions]) -> None:
        if not hasattr(os, "fork"):
            raise NotImplementedError("a TaskWorker needs a system with fork(), such as Linux")
        self.name = options.pop("name", f"{socket.gethostname()}-{os.getpid()}")
        self._cpu = options.pop("cpu", os.cpu_count() or 1)
        self._lease = options.pop("lease", 10.0)
        self._functions = _Functions(tasks, options.pop("pickle", False),
                                     options.pop("initializer", None))
        labels = many(options.pop("labels", ()), "labels")
        self._offer = shown({"cpu": self._cpu, "lease": duration(self._lease),
                             "memory": options.pop("memory", 0), "slots": options.pop("slots", {}),
                             "labels": [*labels, *self._functions.labels()]})
        pool = options.pop("pool", "default")
        nodes = nodes if isinstance(nodes, str) else list(nodes)
        self._functions.cluster = {"nodes": nodes, "pool": pool, **options}
        reading, connecting = split(options)
        self._calls = Runs(pool, Keys(reading))
        self._settings = Settings(nodes, connecting)
        self._transport = Transport(self._settings)
        self._stopping, self._ended = threading.Event(), threading.Event()
        # Leases with the names of their runs; None ends a thread.
        self._leases: queue.SimpleQueue[Optional[Tuple[Dict[str, Any], str]]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._held: Set[str] = set()           # attempts whose results are not acknowledged
        self._unwanted: Set[str] = set()       # attempts that the last heartbeat said to stop
        self._instance = 0                     # set once a take has reported what it holds
        self._takes = 0

    def stop(self) -> None:
        """Stops taking tasks; run() returns when the running ones have ended. A signal handler may
        call this."""
        self._stopping.set()
        self._transport.interrupt()

    def run(self) -> None:
        with contextlib.ExitStack() as stack:
            stack.callback(self._transport.close)
            slots = []
            for _ in range(self._cpu):  # before any thread starts, since a fork inherits locks
                slots.append(Slot(self._functions.perform))
                stack.callback(slots[-1].close)
            instance = self._register()
            stack.callback(self._leave)
            stack.callback(self._ended.set)
            threading.Thread(target=self._beat, args=(slots,), name="quorate-beat",
                             daemon=True).start()
            threads = [threading.Thread(target=self._serve, args=(slot,), name="quorate-slot",
                                        daemon=True) for slot in slots]
            for thread in threads:
                thread.start()
            try:
                self._take_all(instance)
            finally:
                self._stopping.set()
                self._take_no_more()
                for _ in threads:
                    self._leases.put(None)
                for thread in threads:
                    thread.join()

    # ---- the thread of run() --------------------------------------------------------------------

    def _register(self) -> int:
        return self._transport.ask(self._calls.register(self.name, self._offer))

    def _leave(self) -> None:
        with contextlib.suppress(Error):  # otherwise its lease expires
            self._transport.ask(self._calls.leave(self.name), self._lease)

    def _take_all(self, instance: int) -> None:
        while not self._stopping.is_set():
            try:
                instance = instance or self._register()
                last = self._take(instance, push=True)
                self._instance = instance
                # A periodic take also requeues attempts that were leased but never arrived here.
                until = time.monotonic() + _WAIT
                while time.monotonic() < until and not self._stopping.is_set():
                    last = self._receive(last)
            except (NotFound, LeaseLost):
                instance = 0
            except _PASSING:
                self._stopping.wait(_PAUSE)

    def _take(self, instance: int, push: bool) -> int:
        """Reports the held attempts, and turns push mode on or off. Returns the number of the last
        lease."""
        self._takes += 1
        with self._lock:
            held = list(self._held)
        call = self._calls.worker(self.name, "take", {
            "instance": instance, "number": self._takes, "limit": 0, "held": held, "push": push})
        return int((self._wait_for(call, 0) if push else
                    self._transport.ask(call, self._lease))["last"])

    def _receive(self, after: int) -> int:
        taken = self._wait_for(self._calls.worker(self.name, "next", {
            "instance": self._instance, "after": after, "wait": duration(_WAIT)}), _WAIT)
        runs = {str(run["run"]): take_bytes(run, "name") or b"" for run in taken["runs"]}
        for lease in taken["tasks"]:
            with self._lock:
                self._held.add(lease["attempt"])
            self._leases.put((lease, runs[lease["attempt"].split("-")[0]].decode(errors="replace")))
        return max(after, int(taken["last"]))

    def _wait_for(self, call: Call[Dict[str, Any]], wait: float) -> Dict[str, Any]:
        """Makes one attempt, which stop() interrupts. The next take recovers from a lost
        response."""
        del call.headers["Idempotency-Key"]
        call.once, call.stop = True, self._stopping
        return self._transport.ask(call, wait + self._settings.timeout)

    def _take_no_more(self) -> None:
        """Returns the tasks that have not started, including those in a response that stop()
        interrupted. Other workers can then run them without waiting for this worker to exit."""
        with self._lock, contextlib.suppress(queue.Empty):
            while (waiting := self._leases.get_nowait()) is not None:
                self._held.discard(waiting[0]["attempt"])
        with contextlib.suppress(Error):  # otherwise they are requeued when this worker leaves
            self._take(self._instance, push=False)

    # ---- a thread for each slot -----------------------------------------------------------------

    def _serve(self, slot: Slot) -> None:
        while (next_one := self._leases.get()) is not None:
            attempt, begun = next_one[0]["attempt"], time.monotonic()
            try:
                outcome = self._do(slot, *next_one)
            except (OSError, *_PASSING) as error:  # a failure of the worker, not of the task
                outcome = Outcome("lost", _message_of(error))
            except Exception as error:  # pylint: disable=broad-except
                outcome = Outcome("failed", _message_of(error))
            result = {"attempt": attempt, "verdict": outcome.verdict, "message": outcome.message,
                      "duration": duration(time.monotonic() - begun), "code": outcome.code,
                      "output_size": outcome.output_size, "final": outcome.is_final}
            put_bytes(put_bytes(result, "output", outcome.output), "value", outcome.value)
            self._report(result)
            with self._lock:
                self._held.discard(attempt)

    def _do(self, slot: Slot, lease: Mapping[str, Any], run: str) -> Outcome:
        payload = take_bytes(lease, "payload") or b""
        inputs = self._inputs_of(json.loads(payload))
        if lease["attempt"] in self._unwanted:
            return Outcome("lost", "it was stopped")
        name = (take_bytes(lease, "name") or b"").decode(errors="replace")
        attempt = Attempt(run, int(lease["attempt"].split("-")[1]), name, lease["tries"], self.name)
        return slot.run(lease["attempt"], _Job(attempt, payload, inputs),
                        lease.get("time_limit_ms", 0) / 1000)

    def _inputs_of(self, work: Mapping[str, Any]) -> List[bytes]:
        """Fetches the inputs of a call. Each is either a value, or the position of a task in the
        call's run."""
        inputs = work.get("inputs", ())
        missing, found = {each for each in inputs if isinstance(each, int)}, {}
        while missing:
            first, count = min(missing), 1
            while first + count in missing and count < BATCH:
                count += 1
            page, _ = self._transport.ask(self._calls.results(work["run"], "all", first - 1, count))
            found.update({result.place: result.encoded for result in page if result.passed})
            if not found.get(first):
                raise TaskFailed(f"task {first} of the run {work['run']} has no value")
            missing -= {place for place in range(first, first + count) if found.get(place)}
        return [found[each] if isinstance(each, int) else take_bytes(each, "value") or b""
                for each in inputs]

    def _report(self, result: Mapping[str, Any]) -> None:
        give_up_at = math.inf
        while time.monotonic() < give_up_at:
            if self._stopping.is_set():
                give_up_at = min(give_up_at, time.monotonic() + self._lease)
            try:
                self._transport.ask(self._calls.report([result]), self._lease)
                return
            except _PASSING:
                time.sleep(_PAUSE)
            except Error as error:
                _LOG.warning("the cluster refuses the result of %s: %s", result["attempt"], error)
                if self._stopping.wait(_BEAT):
                    return

    # ---- the heartbeat thread --------------------------------------------------------------------

    def _beat(self, slots: Sequence[Slot]) -> None:
        while not self._ended.wait(min(_BEAT, self._lease / 4)):
            # The instance is read first. Before its first take, it would be told to stop all its
            # attempts.
            instance = self._instance
            with self._lock:
                held = list(self._held)
            with contextlib.suppress(Error):  # if the worker is lost, run() registers it again
                if instance:
                    beat = self._calls.worker(self.name, "beat",
                                              {"instance": instance, "held": held})
                    self._stop_all(self._transport.ask(beat, self._lease)["stop"], slots)

    def _stop_all(self, attempts: Sequence[str], slots: Sequence[Slot]) -> None:
        """Stops the attempts. Those that never arrived are reported, too, because they keep their
        resources until then."""
        self._unwanted = set(attempts)
        with self._lock:
            here = self._unwanted & self._held
        for attempt in here:
            for slot in slots:
                slot.stop(attempt)
        absent = [{"attempt": each, "verdict": "lost"} for each in self._unwanted - here]
        if absent:
            self._transport.ask(self._calls.report(absent[:BATCH]), self._lease)


class _Functions:
    """The functions that a worker may run. perform() is called in its child processes."""

    def __init__(self, tasks: Iterable[Task[Any]], may_unpickle: bool,
                 initializer: Optional[Callable[[], object]]) -> None:
        self._tasks: Dict[str, Task[Any]] = {}
        for task in tasks:
            if not isinstance(task, Task):
                raise TypeError(f"{task!r} is no task: put @quorate.task above it")
            if self._tasks.setdefault(task.name, task).function is not task.function:
                raise ValueError(f"two functions are called {task.name}: give one @task(name=...)")
        if may_unpickle:
            values.cloudpickle()
        elif not self._tasks:
            raise ValueError("a worker must have a task, or accept pickled calls")
        self._may_unpickle, self._initializer = may_unpickle, initializer
        self.cluster: Dict[str, Any] = {}      # the cluster for tasks that its tasks submit
        self._is_ready = False

    def labels(self) -> List[str]:
        named = [task.label for task in self._tasks.values()]
        return [*named, values.PICKLE_LABEL] if self._may_unpickle else named

    def perform(self, job: _Job) -> Outcome:
        global _current  # pylint: disable=global-statement
        _current = job.attempt
        pickled = False
        retry_on: Errors = BaseException
        try:
            self._prepare()
            pickled = "pickle" in json.loads(job.payload) and self._may_unpickle
            function, args, kwargs = self._decode(job, pickled)
            retry_on = function.retry_on if isinstance(function, Task) else retry_on
            value = values.encode_value(complete(function(*args, **kwargs)), pickled)
            return Outcome("passed", value=value)
        except BaseException as error:  # pylint: disable=broad-except  # also of sys.exit()
            if pickled and isinstance(error, pickle.PicklingError) and "__main__" in str(error):
                error.args = (f"{error}. The main program is not on the worker: what a call gives "
                              "to pickle or multiprocessing must be in a module that it has",)
            with contextlib.suppress(Exception):  # the task may have closed its output
                traceback.print_exc()
            return Outcome("failed", _message_of(error), values.encode_error(error, pickled),
                           is_final=not isinstance(error, retry_on))

    def _prepare(self) -> None:
        if not self._is_ready:
            connected(**self.cluster)
            if self._initializer is not None:
                self._initializer()
            self._is_ready = True

    def _decode(self, job: _Job, pickled: bool) -> Any:
        if pickled:
            call = base64.b64decode(json.loads(job.payload)["pickle"])
            return values.unpickle_call(call, job.inputs)
        inputs = [values.decode_value(data, may_unpickle=False) for data in job.inputs]
        work = values.from_json(job.payload, inputs)
        if "pickle" in work:
            raise PermissionError("this worker does not accept pickled calls")
        if work.get("function") not in self._tasks:
            raise LookupError(f"this worker has no function {work.get('function')!r}")
        return self._tasks[work["function"]], work.get("args", ()), work.get("kwargs", {})


def _message_of(error: BaseException) -> str:
    """Formats an error as valid UTF-8. It may contain a file name that is not, which the cluster
    would reject."""
    text = f"{type(error).__name__}: {values.text_of(error)}".encode(errors="backslashreplace")
    return text[:_MESSAGE_MOST].decode(errors="ignore")
