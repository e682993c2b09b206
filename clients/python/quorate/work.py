# SPDX-License-Identifier: Apache-2.0
"""The types and requests for runs of tasks. The blocking and asyncio clients share them."""
from __future__ import annotations

import asyncio
import inspect
import json
from dataclasses import dataclass, field
from typing import (TYPE_CHECKING, Any, Awaitable, Callable, Coroutine, Dict, Generic, Iterable,
                    List, Literal, Mapping, Optional, Sequence, Tuple, Type, TypedDict, TypeVar,
                    Union, cast, overload)
from urllib.parse import quote

from .calls import Call
from .errors import TaskFailed, TooLarge
from .http import Answer
from .keys import Keys, json_of, only
from .types import Text, duration, many, put_bytes, take_bytes, to_bytes, whole
from .values import BYTES_MOST, Inputs, decode_error, decode_value, summary, to_json

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .executor import Future

T = TypeVar("T")
R = TypeVar("R")

# The maximum number of tasks per request.
BATCH = 1000

Errors = Union[Type[BaseException], Tuple[Type[BaseException], ...]]
# Dependencies: positions in a named run, or futures.
Others = Sequence[Union[int, "Future[Any]"]]
AFTER: Tuple[Literal["after", "after_success"], ...] = ("after", "after_success")


class Needs(TypedDict, total=False):
    """What a task needs, and how it is treated. Times are in seconds."""
    cpu: int                       # processors (1)
    memory: int                    # bytes (0)
    slots: Mapping[str, int]       # other resources, by the workers' names for them: {"gpu": 1}
    locks: Sequence[str]           # no two tasks with the same lock run at a time
    labels: Sequence[str]          # only a worker that has all of these runs it
    alone: bool                    # its worker runs nothing else meanwhile
    after: Others                  # tasks that must have ended
    after_success: Others          # tasks that must have succeeded
    expected: float                # expected duration; the longest task starts first
    time_limit: float              # the task is killed after this time
    retries: int                   # number of retries after a failure


class Plan(TypedDict, total=False):
    """The settings of a run. Times are in seconds."""
    priority: int                  # 0 to 9; runs with a higher priority go first (5)
    weight: int                    # share of the workers among runs of one priority (10)
    failures_max: int              # cancel the run after this many failed tasks
    time_limit: float              # cancel the run after this time
    retries: int                   # number of retries for a failed task (0)
    backoff: float                 # pause before a retry, doubled each time
    keep: float                    # remove the run this long after its end (a day)
    suite: str                     # record durations under this name
    seal_after: float              # end the run after it has been idle for this long


_TIMES = ("expected", "time_limit", "backoff", "keep", "seal_after")
_LISTS = ("locks", "labels", *AFTER)


@dataclass(frozen=True)
class Work:
    """A task to submit: `Task.of()` and `command()` make them."""
    name: str
    payload: Mapping[str, Any]
    needs: Needs = field(default_factory=Needs)
    arguments: str = ""            # for display

    def row(self) -> Dict[str, Any]:
        """Returns the task in the format of the API."""
        payload = json.dumps(self.payload, separators=(",", ":"))
        if len(payload) > BYTES_MOST:
            raise TooLarge(f"the call of {self.name} has {len(payload)} bytes, and must have at "
                           f"most {BYTES_MOST}: store its data, and pass where they are")
        return {**shown(self.needs), "name": self.name, "arguments": self.arguments,
                "payload": payload}


def command(*words: str, name: Optional[str] = None, **needs: Any) -> Work:
    """Returns a task that runs a program with arguments on a `quorate worker`. `needs` is as for
    @task."""
    only(needs, Needs.__optional_keys__)
    return Work(name or " ".join(words), {"command": list(words)}, Needs(**needs))  # type: ignore


class Task(Generic[R]):
    """A function that workers can run. Calling it directly runs it locally."""

    def __init__(self, function: Callable[..., R], name: str, needs: Needs,
                 retry_on: Errors = BaseException) -> None:
        self.function, self.name, self.needs, self.retry_on = function, name, needs, retry_on
        self.__doc__ = function.__doc__

    def __call__(self, /, *args: Any, **kwargs: Any) -> R:
        return self.function(*args, **kwargs)

    @property
    def label(self) -> str:
        """Workers that know the function have this label."""
        return "task:" + self.name

    @overload
    def submit(self: Task[Coroutine[Any, Any, T]], /, *args: Any, **kwargs: Any) -> Future[T]: ...

    @overload
    def submit(self, /, *args: Any, **kwargs: Any) -> Future[R]: ...

    def submit(self, /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Calls the function on a worker of the cluster that was set by connect()."""
        from .executor import connected  # pylint: disable=import-outside-toplevel  # a cycle
        return connected().submit(self, *args, **kwargs)

    def using(self, **needs: Unpack[Needs]) -> Task[R]:
        """Returns a copy with other needs: shrink.using(cpu=4, after=[first]).submit(path)."""
        only(needs, Needs.__optional_keys__)
        return Task(self.function, self.name, {**self.needs, **needs}, self.retry_on)

    def of(self, /, *args: Any, **kwargs: Any) -> Work:
        """Returns a call of the function, for Run.submit()."""
        work = self.work(args, kwargs, None)
        if not all(isinstance(other, int) for kind in AFTER for other in work.needs.get(kind, ())):
            raise TypeError("a task of a named run must name others by their places")
        return work

    def work(self, args: Sequence[Any], kwargs: Mapping[str, Any], inputs: Inputs) -> Work:
        """Returns a call whose arguments may be futures, which are appended to `inputs`."""
        payload = {"function": self.name, "args": to_json(list(args), inputs),
                   "kwargs": to_json(dict(kwargs), inputs)}
        return Work(self.name, payload, with_label(self.needs, self.label), summary(args, kwargs))


def complete(value: Any) -> Any:
    """Returns the result of a function, and awaits it first if the function is `async def`."""
    async def wait(awaitable: Awaitable[Any]) -> Any:
        return await awaitable

    return asyncio.run(wait(value)) if inspect.isawaitable(value) else value


def with_label(needs: Needs, label: str) -> Needs:
    return {**needs, "labels": [*many(needs.get("labels", ()), "labels"), label]}


@overload
def task(function: Callable[..., R]) -> Task[R]: ...


@overload
def task(function: None = None, *, name: Optional[str] = None, retry_on: Errors = BaseException,
         **needs: Any) -> Callable[[Callable[..., R]], Task[R]]: ...


def task(function: Optional[Callable[..., Any]] = None, *, name: Optional[str] = None,
         retry_on: Errors = BaseException, **needs: Any) -> Any:
    """Turns a function into a Task: @task, or @task(retries=2, cpu=4). Client and worker identify
    it by its name. Only the exceptions in `retry_on` cause a retry."""
    only(needs, Needs.__optional_keys__)
    for kind in retry_on if isinstance(retry_on, tuple) else (retry_on,):
        if not (isinstance(kind, type) and issubclass(kind, BaseException)):
            raise TypeError("retry_on must be a class of exceptions, or a tuple of them")

    def make(made: Callable[..., Any]) -> Task[Any]:
        return Task(made, name or made.__name__, cast(Needs, needs), retry_on)

    return make if function is None else make(function)


@dataclass(frozen=True)
class TaskResult:
    """A task of a run, and how it ended."""
    place: int
    name: str
    state: str                     # blocked, delayed, waiting, running or ended
    verdict: str                   # passed, skipped, failed, crashed, timed_out, lost, ...
    message: str
    output: bytes
    seconds: float
    worker: str
    tries: int
    flaky: bool
    sequence: int
    why: str                       # why it is waiting
    encoded: bytes = field(repr=False)  # its encoded return value or exception

    @property
    def passed(self) -> bool:
        return self.verdict in ("passed", "skipped", "expected_failure", "unexpected_pass")

    @property
    def value(self) -> Any:
        """The return value of the function. Raises its exception, or TaskFailed."""
        return self.decode(may_unpickle=False)

    def decode(self, *, may_unpickle: bool) -> Any:
        """Like `value`. Set `may_unpickle` only if you trust the worker to run code in this
        process."""
        title = f"task {self.place} ({self.name})"
        if self.verdict == "passed" and self.encoded:
            return decode_value(self.encoded, may_unpickle)
        if self.verdict == "passed":
            raise TaskFailed(f"{title} has passed without a value: it is a command, or the cluster "
                             "had no room for it", self.verdict)
        if self.state != "ended":
            raise TaskFailed(f"{title} has not ended", self.verdict)
        failed = TaskFailed(f"{title}: {self.verdict}" + (self.message and f": {self.message}"),
                            self.verdict)
        where = f"{title} on {self.worker}"
        raise decode_error(self.encoded, may_unpickle, where, failed) if self.encoded else failed

    @classmethod
    def of(cls, row: Mapping[str, Any]) -> TaskResult:
        return cls(row["task"], _text(row, "name"), row["state"], row["verdict"],
                   _text(row, "message"), take_bytes(row, "output") or b"",
                   row.get("duration_ms", 0) / 1000, _text(row, "worker"), row["tries"],
                   row.get("flaky", False), row["sequence"], _text(row, "why"),
                   take_bytes(row, "value") or b"")


def _text(row: Mapping[str, Any], name: str) -> str:
    return (take_bytes(row, name) or b"").decode(errors="replace")


@dataclass(frozen=True)
class RunEnd:
    outcome: str                   # passed, failed, cancelled or timed_out
    counts: Dict[str, int]

    @property
    def passed(self) -> bool:
        return self.outcome == "passed"


def shown(options: Mapping[str, Any]) -> Dict[str, Any]:
    """Converts options to the format of the API."""
    row: Dict[str, Any] = {name: duration(value) if name in _TIMES else value
                           for name, value in options.items()}
    if "slots" in row:
        row["slots"] = [{"name": name, "count": count} for name, count in row["slots"].items()]
    return {name: many(value, name) if name in _LISTS else value for name, value in row.items()}


class Runs:
    """The calls on the runs of a pool."""

    def __init__(self, pool: Text, keys: Keys) -> None:
        self._pool, self._keys = to_bytes(pool), keys

    def submit(self, run: Text, works: Sequence[Work], last: bool, plan: Plan) -> Call[int]:
        """The result is the position of the first task."""
        return self.add(run, [work.row() for work in works], {"last": last, **shown(plan)})

    def add(self, run: Text, rows: Sequence[Mapping[str, Any]],
            more: Mapping[str, Any]) -> Call[int]:
        body = {"tasks": rows, **more}
        return self.post(_path(run, "tasks"), body, lambda answer: int(answer.json()["first"]))

    def cancel(self, run: Text, places: Iterable[int], reason: str,
               unstarted: bool = False) -> Call[int]:
        body = {"tasks": list(places), "reason": reason, "unstarted": unstarted}
        return self.post(_path(run, "cancel"), body, lambda answer: int(answer.json()["count"]))

    def retry(self, run: Text, places: Iterable[int]) -> Call[bytes]:
        """The result is the name of the new run."""
        return self.post(_path(run, "retry"), {"tasks": list(places)},
                         lambda answer: take_bytes(answer.json(), "run") or b"")

    def configure(self, run: Text, plan: Plan) -> Call[None]:
        only(plan, Plan.__optional_keys__)
        return self._keys.write("PUT", _path(run), lambda _: None, None, self._body(shown(plan)))

    def drop(self, run: Text) -> Call[None]:
        return self._keys.write("DELETE", _path(run), lambda _: None, {"pool": self._pool})

    def info(self, run: Text) -> Call[Dict[str, Any]]:
        return self.get(_path(run), {}, json_of)

    def results(self, run: Text, which: str, after: int,
                limit: int = BATCH) -> Call[Tuple[List[TaskResult], Optional[int]]]:
        """The result is a page, and the position after which the next page begins, if any."""
        query = {"which": which, "after": after, "limit": limit, "details": "true"}
        return self.get(_path(run, "tasks"), query, _page)

    def end(self, run: Text, wait: float) -> Call[Optional[RunEnd]]:
        return self.get(_path(run, "end"), {"wait": duration(wait)}, _end)

    def ends(self, run: Text, after: int, wait: float) -> Call[Tuple[List[TaskResult], bool]]:
        """The result has the tasks that ended after the sequence number `after`, and whether they
        are the last of the run."""
        query = {"after": after, "only_ends": "true", "values": "true", "wait": duration(wait)}
        return self.get(_path(run, "events"), query, lambda answer: (
            [TaskResult.of(row) for row in answer.json()["tasks"]], answer.json()["ended"]))

    def runs(self, prefix: Text, which: str, limit: int) -> Call[List[Dict[str, Any]]]:
        query = {"prefix": to_bytes(prefix), "which": which, "limit": whole(limit, "limit")}
        return self.get("/v1/runs", query, lambda answer: list(answer.json()["runs"]))

    def drain(self, worker: str, undo: bool) -> Call[int]:
        return self.post(f"/v1/workers/{quote(worker, safe='')}/drain", {"undo": undo},
                         lambda answer: int(answer.json()["running"]))

    def workers(self) -> Call[List[Dict[str, Any]]]:
        return self.get("/v1/workers", {}, lambda answer: list(answer.json()["workers"]))

    # ---- the requests of workers -----------------------------------------------------------------

    def worker(self, name: str, verb: str, body: Mapping[str, Any]) -> Call[Dict[str, Any]]:
        return self.post(f"/v1/workers/{quote(name, safe='')}/{verb}", body, json_of)

    def register(self, name: str, body: Mapping[str, Any]) -> Call[int]:
        return self._keys.write("PUT", "/v1/workers/" + quote(name, safe=""),
                                lambda answer: int(answer.json()["instance"]), None,
                                self._body(body))

    def leave(self, name: str) -> Call[None]:
        return self._keys.write("DELETE", "/v1/workers/" + quote(name, safe=""), lambda _: None,
                                {"pool": self._pool})

    def report(self, results: Sequence[Mapping[str, Any]]) -> Call[None]:
        return self.post("/v1/attempts/report", {"results": list(results)}, lambda _: None)

    # ---- requests -------------------------------------------------------------------------------

    def post(self, path: str, body: Mapping[str, Any], parse: Callable[[Answer], T]) -> Call[T]:
        return self._keys.write("POST", path, parse, None, self._body(body))

    def get(self, path: str, query: Mapping[str, Any], parse: Callable[[Answer], T]) -> Call[T]:
        return self._keys.read("GET", path, parse, query={"pool": self._pool, **query})

    def _body(self, body: Mapping[str, Any]) -> bytes:
        return json.dumps(put_bytes(dict(body), "pool", self._pool)).encode()


def _path(run: Text, verb: str = "") -> str:
    return "/v1/runs/" + quote(to_bytes(run), safe="") + ("/" + verb if verb else "")


def _page(answer: Answer) -> Tuple[List[TaskResult], Optional[int]]:
    page = answer.json()
    rows = [TaskResult.of(row) for row in page["tasks"]]
    return rows, page["next"] if page["more"] else None


def _end(answer: Answer) -> Optional[RunEnd]:
    end = answer.json()
    counts = {name: count for name, count in end.items() if name not in ("ended", "outcome")}
    return RunEnd(end["outcome"], counts) if end["ended"] else None
