# SPDX-License-Identifier: Apache-2.0
"""The types and requests for runs of tasks. The blocking and asyncio clients share them."""

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypedDict, TypeVar
from collections.abc import Callable, Iterable, Mapping, Sequence
from urllib.parse import quote

from .calls import Call
from .errors import TaskFailed, TooLarge
from .http import Answer
from .keys import Keys, json_of, only
from .types import Text, duration, many, put_bytes, take_bytes, to_bytes, whole
from .values import BYTES_MOST, from_json, to_json

if TYPE_CHECKING:
    from typing import Unpack

T = TypeVar("T")

# The maximum number of tasks per request.
BATCH = 1000


class Needs(TypedDict, total=False):
    """What a task needs, and how it is treated. Times are in seconds."""

    cpu: int  # processors (1)
    memory: int  # bytes (0)
    slots: Mapping[str, int]  # other resources, by the workers' names for them: {"gpu": 1}
    locks: Sequence[str]  # no two tasks with the same lock run at a time
    labels: Sequence[str]  # only a worker that has all of these runs it
    alone: bool  # its worker runs nothing else meanwhile
    after: Sequence[int]  # positions of the tasks that must have ended
    after_success: Sequence[int]  # positions of the tasks that must have succeeded
    expected: float  # expected duration; the longest task starts first
    time_limit: float  # the task is killed after this time
    retries: int  # number of retries after a failure


class Plan(TypedDict, total=False):
    """The settings of a run. Times are in seconds."""

    priority: int  # 0 to 9; runs with a higher priority go first (5)
    weight: int  # share of the workers among runs of one priority (10)
    failures_max: int  # cancel the run after this many failed tasks
    time_limit: float  # cancel the run after this time
    retries: int  # number of retries for a failed task (0)
    backoff: float  # pause before a retry, doubled each time
    keep: float  # remove the run this long after its end (a day)
    suite: str  # record durations under this name
    seal_after: float  # end the run after it has been idle for this long


_TIMES = ("expected", "time_limit", "backoff", "keep", "seal_after")
_LISTS = ("locks", "labels", "after", "after_success")


@dataclass(frozen=True)
class Work:
    """A task to submit. Its worker interprets the payload; see `command()`."""

    name: str
    payload: Mapping[str, Any]
    needs: Needs = field(default_factory=Needs)

    def row(self) -> dict[str, Any]:
        """Returns the task in the format of the API."""
        payload = json.dumps(to_json(dict(self.payload)), separators=(",", ":"))
        if len(payload) > BYTES_MOST:
            raise TooLarge(
                f"the payload of {self.name} has {len(payload)} bytes, and must have "
                f"at most {BYTES_MOST}: store its data, and pass where they are"
            )
        return {**shown(self.needs), "name": self.name, "payload": payload}


def command(*words: str, name: str | None = None, **needs: Unpack[Needs]) -> Work:
    """Returns a task that runs a program with arguments on a `quorate worker`."""
    only(needs, Needs.__optional_keys__)
    return Work(name or " ".join(words), {"command": list(words)}, needs)


@dataclass(frozen=True)
class TaskResult:
    """A task of a run, and how it ended."""

    place: int
    name: str
    state: str  # blocked, delayed, waiting, running or ended
    verdict: str  # passed, skipped, failed, crashed, timed_out, lost, ...
    message: str
    output: bytes
    seconds: float
    worker: str
    tries: int
    flaky: bool
    sequence: int
    why: str  # why it is waiting
    encoded: bytes = field(repr=False)  # the value that its worker has reported

    @property
    def passed(self) -> bool:
        return self.verdict in ("passed", "skipped", "expected_failure", "unexpected_pass")

    @property
    def value(self) -> Any:
        """The decoded value. Raises TaskFailed unless the task has passed and has a value."""
        title = f"task {self.place} ({self.name})"
        if self.verdict == "passed" and self.encoded:
            return from_json(self.encoded)
        if self.verdict == "passed":
            raise TaskFailed(
                f"{title} has passed without a value: it is a command, or the cluster "
                "had no room for it",
                self.verdict,
            )
        if self.state != "ended":
            raise TaskFailed(f"{title} has not ended", self.verdict)
        raise TaskFailed(
            f"{title}: {self.verdict}" + (self.message and f": {self.message}"), self.verdict
        )

    @classmethod
    def of(cls, row: Mapping[str, Any]) -> TaskResult:
        return cls(
            row["task"],
            _text(row, "name"),
            row["state"],
            row["verdict"],
            _text(row, "message"),
            take_bytes(row, "output") or b"",
            row.get("duration_ms", 0) / 1000,
            _text(row, "worker"),
            row["tries"],
            row.get("flaky", False),
            row["sequence"],
            _text(row, "why"),
            take_bytes(row, "value") or b"",
        )


def _text(row: Mapping[str, Any], name: str) -> str:
    return (take_bytes(row, name) or b"").decode(errors="replace")


@dataclass(frozen=True)
class RunEnd:
    outcome: str  # passed, failed, cancelled or timed_out
    counts: dict[str, int]

    @property
    def passed(self) -> bool:
        return self.outcome == "passed"


def shown(options: Mapping[str, Any]) -> dict[str, Any]:
    """Converts options to the format of the API."""
    row: dict[str, Any] = {
        name: duration(value) if name in _TIMES else value for name, value in options.items()
    }
    if "slots" in row:
        row["slots"] = [{"name": name, "count": count} for name, count in row["slots"].items()]
    return {name: many(value, name) if name in _LISTS else value for name, value in row.items()}


class Runs:
    """The calls on the runs of a pool."""

    def __init__(self, pool: Text, keys: Keys) -> None:
        self._pool, self._keys = to_bytes(pool), keys

    def submit(self, run: Text, works: Sequence[Work], last: bool, plan: Plan) -> Call[int]:
        """The result is the position of the first task."""
        body = {"tasks": [work.row() for work in works], "last": last, **shown(plan)}
        return self.post(_path(run, "tasks"), body, lambda answer: int(answer.json()["first"]))

    def cancel(self, run: Text, places: Iterable[int], reason: str) -> Call[int]:
        body = {"tasks": list(places), "reason": reason}
        return self.post(_path(run, "cancel"), body, lambda answer: int(answer.json()["count"]))

    def retry(self, run: Text, places: Iterable[int]) -> Call[bytes]:
        """The result is the name of the new run."""
        return self.post(
            _path(run, "retry"),
            {"tasks": list(places)},
            lambda answer: take_bytes(answer.json(), "run") or b"",
        )

    def configure(self, run: Text, plan: Plan) -> Call[None]:
        only(plan, Plan.__optional_keys__)
        return self._keys.write("PUT", _path(run), lambda _: None, None, self._body(shown(plan)))

    def drop(self, run: Text) -> Call[None]:
        return self._keys.write("DELETE", _path(run), lambda _: None, {"pool": self._pool})

    def info(self, run: Text) -> Call[dict[str, Any]]:
        return self.get(_path(run), {}, json_of)

    def results(
        self, run: Text, which: str, after: int
    ) -> Call[tuple[list[TaskResult], int | None]]:
        """The result is a page, and the position after which the next page begins, if any."""
        query = {"which": which, "after": after, "limit": BATCH, "details": "true"}
        return self.get(_path(run, "tasks"), query, _page)

    def end(self, run: Text, wait: float) -> Call[RunEnd | None]:
        return self.get(_path(run, "end"), {"wait": duration(wait)}, _end)

    def ends(self, run: Text, after: int, wait: float) -> Call[tuple[list[TaskResult], bool]]:
        """The result has the tasks that ended after the sequence number `after`, and whether they
        are the last of the run."""
        query = {"after": after, "only_ends": "true", "values": "true", "wait": duration(wait)}
        return self.get(
            _path(run, "events"),
            query,
            lambda answer: (
                [TaskResult.of(row) for row in answer.json()["tasks"]],
                answer.json()["ended"],
            ),
        )

    def runs(self, prefix: Text, which: str, limit: int) -> Call[list[dict[str, Any]]]:
        query = {"prefix": to_bytes(prefix), "which": which, "limit": whole(limit, "limit")}
        return self.get("/v1/runs", query, lambda answer: list(answer.json()["runs"]))

    def drain(self, worker: str, undo: bool) -> Call[int]:
        return self.post(
            f"/v1/workers/{quote(worker, safe='')}/drain",
            {"undo": undo},
            lambda answer: int(answer.json()["running"]),
        )

    def workers(self) -> Call[list[dict[str, Any]]]:
        return self.get("/v1/workers", {}, lambda answer: list(answer.json()["workers"]))

    # ---- requests -------------------------------------------------------------------------------

    def post(self, path: str, body: Mapping[str, Any], parse: Callable[[Answer], T]) -> Call[T]:
        return self._keys.write("POST", path, parse, None, self._body(body))

    def get(self, path: str, query: Mapping[str, Any], parse: Callable[[Answer], T]) -> Call[T]:
        return self._keys.read("GET", path, parse, query={"pool": self._pool, **query})

    def _body(self, body: Mapping[str, Any]) -> bytes:
        return json.dumps(put_bytes(dict(body), "pool", self._pool)).encode()


def _path(run: Text, verb: str = "") -> str:
    return "/v1/runs/" + quote(to_bytes(run), safe="") + ("/" + verb if verb else "")


def _page(answer: Answer) -> tuple[list[TaskResult], int | None]:
    page = answer.json()
    rows = [TaskResult.of(row) for row in page["tasks"]]
    return rows, page["next"] if page["more"] else None


def _end(answer: Answer) -> RunEnd | None:
    end = answer.json()
    counts = {name: count for name, count in end.items() if name not in ("ended", "outcome")}
    return RunEnd(end["outcome"], counts) if end["ended"] else None
