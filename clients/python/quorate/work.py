# SPDX-License-Identifier: Apache-2.0
"""Runs of tasks: what is submitted, what comes back, and the calls. Both twins use this."""
from __future__ import annotations

import inspect
import json
from dataclasses import dataclass, field
from typing import (Any, Callable, Dict, Generic, Iterable, List, Mapping, Optional, Sequence,
                    Tuple, TypedDict, TypeVar, Union, overload)
from urllib.parse import quote

from .calls import Call
from .http import Answer
from .keys import Keys, json_of, only
from .types import Text, duration, put_bytes, take_bytes, to_bytes

T = TypeVar("T")
R = TypeVar("R")

# Of one request: more tasks than that go in several.
BATCH = 1000


class Needs(TypedDict, total=False):
    """What a task needs, and how it is treated. Times are in seconds."""
    cpu: int                       # processors (1)
    memory: int                    # bytes (0)
    slots: Mapping[str, int]       # other things, as workers name them: {"gpu": 1}
    locks: Sequence[str]           # no two tasks with the same lock run at a time
    labels: Sequence[str]          # only a worker that has all of these runs it
    alone: bool                    # its worker runs nothing else meanwhile
    after: Sequence[int]           # places of tasks that must have ended
    after_success: Sequence[int]   # places of tasks that must have succeeded
    expected: float                # how long it takes: the longest starts first
    time_limit: float              # it is ended after so long; only commands and `async def`
    retries: int                   # repeat it so many times if it fails


class Plan(TypedDict, total=False):
    """How a run is treated. Times are in seconds."""
    priority: int                  # 0 to 9; runs with a larger one go first (5)
    weight: int                    # share of the workers among runs of one priority (10)
    failures_max: int              # cancel the rest after so many failed tasks
    time_limit: float              # cancel the run after this time
    retries: int                   # repeat a failed task so many times (0)
    backoff: float                 # pause before a repetition, doubled each time
    keep: float                    # forget the run so long after its end (a day)
    suite: str                     # remember durations under this name


_TIMES = ("expected", "time_limit", "backoff", "keep")


@dataclass(frozen=True)
class Work:
    """A task to submit: `Task.of()` and `command()` make them."""
    name: str
    payload: Mapping[str, Any]
    needs: Needs = field(default_factory=Needs)


def command(*words: str, name: Optional[str] = None, **needs: Any) -> Work:
    """A program and its arguments, which a `quorate worker` runs. Needs as for @task."""
    only(needs, Needs.__optional_keys__)
    return Work(name or " ".join(words), {"command": list(words)}, Needs(**needs))  # type: ignore


def check_time_limit(function: Callable[..., Any], limit: Optional[float]) -> None:
    """Refuses a time limit that a worker could not enforce."""
    if limit and not inspect.iscoroutinefunction(function):
        raise ValueError("time_limit needs an `async def` function or a command, because Python "
                         "cannot stop a thread")


class Task(Generic[R]):
    """A function that workers can run. To call it runs it here, as before."""

    def __init__(self, function: Callable[..., R], name: str, needs: Needs) -> None:
        check_time_limit(function, needs.get("time_limit"))
        self.function, self.name, self.needs = function, name, needs
        self.__doc__ = function.__doc__

    def __call__(self, *args: Any, **kwargs: Any) -> R:
        return self.function(*args, **kwargs)

    @property
    def label(self) -> str:
        """Workers that know the function have this label."""
        return "task:" + self.name

    def of(self, *args: Any, **kwargs: Any) -> Work:
        """A call of the function, for Run.submit(). The arguments must be JSON."""
        needs = Needs(**self.needs)
        needs["labels"] = [*needs.get("labels", ()), self.label]
        return Work(self.name, {"function": self.name, "args": args, "kwargs": kwargs}, needs)


@overload
def task(function: Callable[..., R]) -> Task[R]: ...


@overload
def task(function: None = None, *, name: Optional[str] = None,
         **needs: Any) -> Callable[[Callable[..., R]], Task[R]]: ...


def task(function: Optional[Callable[..., R]] = None, *, name: Optional[str] = None,
         **needs: Any) -> Union[Task[R], Callable[[Callable[..., R]], Task[R]]]:
    """Makes a function a Task: @task, or @task(retries=2, cpu=4). Client and worker know it by its
    name."""
    only(needs, Needs.__optional_keys__)

    def make(made: Callable[..., R]) -> Task[R]:
        return Task(made, name or made.__name__, Needs(**needs))  # type: ignore[typeddict-item]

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

    @property
    def passed(self) -> bool:
        return self.verdict in ("passed", "skipped", "expected_failure", "unexpected_pass")

    @property
    def value(self) -> Any:
        """What the function returned; ValueError if it did not."""
        if self.verdict != "passed":
            raise ValueError(f"task {self.place} ({self.name}): {self.verdict}: {self.message}")
        return json.loads(self.output) if self.output else None

    @classmethod
    def of(cls, row: Mapping[str, Any]) -> TaskResult:
        return cls(row["task"], _text(row, "name"), row["state"], row["verdict"],
                   _text(row, "message"), take_bytes(row, "output") or b"",
                   row.get("duration_ms", 0) / 1000, _text(row, "worker"), row["tries"],
                   row.get("flaky", False), row["sequence"])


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
    """Options as the API has them."""
    row: Dict[str, Any] = {name: duration(value) if name in _TIMES else value
                           for name, value in options.items()}
    if "slots" in row:
        row["slots"] = [{"name": name, "count": count} for name, count in row["slots"].items()]
    return {name: list(value) if isinstance(value, tuple) else value for name, value in row.items()}


class Runs:
    """The calls on the runs of a pool."""

    def __init__(self, pool: Text, keys: Keys) -> None:
        self._pool, self._keys = to_bytes(pool), keys

    def submit(self, run: Text, works: Sequence[Work], last: bool, plan: Plan) -> Call[int]:
        """The place of the first of them."""
        rows = [{**shown(work.needs), "name": work.name,
                 **put_bytes({}, "payload", json.dumps(work.payload))} for work in works]
        body = {"tasks": rows, "last": last, **shown(plan)}
        return self.post(_path(run, "tasks"), body, lambda answer: int(answer.json()["first"]))

    def cancel(self, run: Text, places: Iterable[int], reason: str) -> Call[int]:
        return self.post(_path(run, "cancel"), {"tasks": list(places), "reason": reason},
                         lambda answer: int(answer.json()["count"]))

    def drop(self, run: Text) -> Call[None]:
        return self._keys.write("DELETE", _path(run), lambda _: None, {"pool": self._pool})

    def info(self, run: Text) -> Call[Dict[str, Any]]:
        return self.get(_path(run), {}, json_of)

    def results(self, run: Text, which: str,
                after: int) -> Call[Tuple[List[TaskResult], Optional[int]]]:
        """A page, and behind which place the next one begins."""
        return self.get(_path(run, "tasks"), {"which": which, "after": after, "details": "true"},
                        _page)

    def end(self, run: Text, wait: float) -> Call[Optional[RunEnd]]:
        return self.get(_path(run, "end"), {"wait": duration(wait)}, _end)

    def ends(self, run: Text, after: int, wait: float) -> Call[Tuple[List[TaskResult], bool]]:
        """Tasks that ended after that sequence, and whether these are the last."""
        query = {"after": after, "only_ends": "true", "wait": duration(wait)}
        return self.get(_path(run, "events"), query, lambda answer: (
            [TaskResult.of(row) for row in answer.json()["tasks"]], answer.json()["ended"]))

    def workers(self) -> Call[List[Dict[str, Any]]]:
        return self.get("/v1/workers", {}, lambda answer: list(answer.json()["workers"]))

    # ---- what workers say -----------------------------------------------------------------------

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
