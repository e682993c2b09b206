# SPDX-License-Identifier: Apache-2.0
"""TaskWorker: runs the tasks that are functions of this program."""
from __future__ import annotations

import asyncio
import inspect
import json
import math
import os
import socket
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from typing import (TYPE_CHECKING, Any, Awaitable, Dict, Iterable, List, Mapping, Optional,
                    Sequence, Set, Tuple)

from .calls import Call, Settings
from .errors import (Error, LeaseLost, NotFound, ResourceExhausted, Unavailable,
                     UnknownOutcome)
from .keys import Keys, Options, split
from .nodes import Nodes
from .transport import Transport
from .types import Text, duration, take_bytes
from .work import Runs, Task, check_time_limit

if TYPE_CHECKING:
    from typing_extensions import Unpack

_WAIT = 20.0
_BEAT = 1.0
_OUTPUT_MOST = 64 << 10
_MESSAGE_MOST = 4 << 10
_RESULTS_MOST = 1000
_REPORT_MOST = 4 << 20
# A later report of the same results may succeed after these.
_PASSING = (Unavailable, UnknownOutcome, ResourceExhausted)


class WorkerOptions(Options, total=False):
    """How a worker connects, and what it offers."""
    name: str                      # another one for each process (host and process id)
    pool: Text                     # whose tasks it runs ("default")
    cpu: int                       # how many tasks it runs at a time (processors of the machine)
    labels: Sequence[str]          # what tasks may ask for, beside the functions
    lease: float                   # seconds of silence after which it is lost (10)


class TaskWorker:
    """Runs tasks until stop() is called, `cpu` of them at a time, in threads.

        worker = quorate.TaskWorker([resize], nodes)
        signal.signal(signal.SIGTERM, lambda *_: worker.stop())
        worker.run()

    If the process dies, its tasks run elsewhere after `lease` seconds: a function may run twice,
    but its result counts once. An `async def` function runs in an event loop of its own, and is
    cancelled at its `time_limit`; other functions cannot have one. After stop(), results that the
    cluster does not take for `lease` seconds are given up.
    """

    def __init__(self, tasks: Iterable[Task[Any]], nodes: Nodes = "127.0.0.1:8001",
                 **options: Unpack[WorkerOptions]) -> None:
        self._tasks = {task.name: task for task in tasks}
        self.name = options.pop("name", f"{socket.gethostname()}-{os.getpid()}")
        self._cpu = options.pop("cpu", os.cpu_count() or 1)
        self._lease = options.pop("lease", 10.0)
        self._offer = {"cpu": self._cpu, "lease": duration(self._lease), "labels": [
            *options.pop("labels", ()), *(task.label for task in self._tasks.values())]}
        pool = options.pop("pool", "default")
        reading, connecting = split(options)
        self._calls = Runs(pool, Keys(reading))
        self._settings = Settings(nodes, connecting)
        self._transport = Transport(self._settings)
        self._stopping = threading.Event()
        self._changed = threading.Condition()  # guards what follows
        self._held: Set[str] = set()           # attempts whose results are not acknowledged
        self._running = 0
        self._results: List[Dict[str, Any]] = []
        self._instance = 0
        self._give_up_at = math.inf            # known once all tasks have ended

    def stop(self) -> None:
        """Takes no more tasks; run() returns when those under way have ended. May be called by a
        signal handler."""
        self._stopping.set()
        self._transport.interrupt()

    def run(self) -> None:
        self._register()
        teller = threading.Thread(target=self._tell, name="quorate-worker", daemon=True)
        teller.start()
        try:
            self._take_all()
        finally:
            with self._changed:
                self._give_up_at = time.monotonic() + self._lease
                self._changed.notify_all()
        teller.join()
        try:
            left = self._give_up_at - time.monotonic()
            self._transport.ask(self._calls.leave(self.name), max(left, _BEAT))
        except Error:
            pass  # it is lost by itself after its lease
        self._transport.close()

    # ---- the main thread ------------------------------------------------------------------------

    def _take_all(self) -> None:
        number = 0
        with ThreadPoolExecutor(self._cpu) as threads:
            while not self._stopping.is_set():
                free = self._wait_for_room()
                number += 1
                for lease in self._take(number, free) if free else []:
                    with self._changed:
                        self._running += 1
                    threads.submit(self._do, lease)
            self._take_no_more(number + 1)

    def _take_no_more(self, number: int) -> None:
        """stop() may have cut off a response that had tasks. Other workers get them now, instead of
        when the last task of this one has ended."""
        try:
            self._transport.ask(self._call_to_take(number, 0), self._lease)
        except Error:
            pass  # they come back when this worker leaves, or is lost

    def _register(self) -> None:
        self._instance = self._transport.ask(self._calls.register(self.name, self._offer))

    def _wait_for_room(self) -> int:
        with self._changed:
            self._changed.wait_for(lambda: self._running < self._cpu, timeout=0.2)
            return self._cpu - self._running

    def _take(self, number: int, free: int) -> List[Dict[str, Any]]:
        try:
            if not self._instance:
                self._register()
            leases = self._ask_for_tasks(number, free)
        except (NotFound, LeaseLost):
            self._instance = 0
            return []
        except (Unavailable, UnknownOutcome):
            self._stopping.wait(0.1)
            return []
        with self._changed:
            self._held.update(lease["attempt"] for lease in leases)
        return leases

    def _ask_for_tasks(self, number: int, free: int) -> List[Dict[str, Any]]:
        call = self._call_to_take(number, free)
        call.once, call.stop = True, self._stopping
        return list(self._transport.ask(call, _WAIT + self._settings.timeout)["tasks"])

    def _call_to_take(self, number: int, free: int) -> Call[Dict[str, Any]]:
        with self._changed:
            held = list(self._held)
        call: Call[Dict[str, Any]] = self._calls.worker(self.name, "take", {
            "instance": self._instance, "number": number, "limit": free, "held": held,
            "wait": duration(_WAIT if free else 0)})
        del call.headers["Idempotency-Key"]  # what is lost on its way is given back by the next one
        return call

    # ---- one task, in a thread of its own -------------------------------------------------------

    def _do(self, lease: Mapping[str, Any]) -> None:
        begun = time.monotonic()
        limit = lease.get("time_limit_ms", 0) / 1000 or None
        verdict, message, output = self._call(take_bytes(lease, "payload") or b"", limit)
        if limit and time.monotonic() - begun >= limit:  # also if it could not be cancelled
            verdict, message = "timed_out", f"it did not end within {limit:g} s"
        result: Dict[str, Any] = {"attempt": lease["attempt"], "verdict": verdict,
                                  "duration": duration(time.monotonic() - begun),
                                  "message": message, "output": output, "output_size": len(output)}
        with self._changed:
            self._running -= 1
            self._results.append(result)
            self._changed.notify_all()

    def _call(self, payload: bytes, limit: Optional[float]) -> Tuple[str, str, str]:
        try:
            work = json.loads(payload)
            task = self._tasks[work["function"]]
            check_time_limit(task.function, limit)
            value = task(*work["args"], **work["kwargs"])
            if inspect.isawaitable(value):
                value = asyncio.run(_within(value, limit))
            output = json.dumps(value)
            if len(output) > _OUTPUT_MOST:
                raise ValueError(f"the result has {len(output)} bytes; at most {_OUTPUT_MOST} are "
                                 "kept: store it, and return where it is")
            return "passed", "", output
        except BaseException as error:  # pylint: disable=broad-except  # also of sys.exit()
            message = _sendable(f"{type(error).__name__}: {error}")[:_MESSAGE_MOST]
            trace = _sendable(traceback.format_exc())[-_OUTPUT_MOST:]
            return "failed", message.decode(errors="ignore"), trace.decode(errors="ignore")

    def _report(self, results: List[Dict[str, Any]]) -> None:
        self._transport.ask(self._calls.report(results), self._lease)
        with self._changed:
            del self._results[:len(results)]
            self._held.difference_update(result["attempt"] for result in results)

    # ---- a thread that tells results, and that the worker is alive ------------------------------

    def _tell(self) -> None:
        beat_at = 0.0
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._results or self._give_up_at < math.inf,
                                       timeout=_BEAT)
                results, is_over = _first(self._results), self._give_up_at < math.inf
                if is_over and (not results or time.monotonic() >= self._give_up_at):
                    return
            try:
                if results:
                    self._report(results)
                if time.monotonic() >= beat_at:
                    self._transport.ask(self._calls.worker(
                        self.name, "beat", {"instance": self._instance}), self._lease)
                    beat_at = time.monotonic() + min(_BEAT, self._lease / 3)
            except Error as error:
                if is_over and not isinstance(error, _PASSING):
                    return  # the cluster would refuse the results again
                if isinstance(error, (NotFound, LeaseLost)):
                    beat_at = time.monotonic() + _BEAT  # the next take registers again
                time.sleep(0.1)


async def _within(value: Awaitable[Any], limit: Optional[float]) -> Any:
    return await asyncio.wait_for(value, limit)


def _sendable(text: str) -> bytes:
    """A message may name a file whose name is no UTF-8. The cluster would refuse it."""
    return text.encode(errors="backslashreplace")


def _first(results: List[Dict[str, Any]]) -> List[Dict[str, Any]]:
    """As many as one request may have."""
    count = size = 0
    while count < min(len(results), _RESULTS_MOST) and size < _REPORT_MOST:
        size += results[count]["output_size"]
        count += 1
    return results[:count]
