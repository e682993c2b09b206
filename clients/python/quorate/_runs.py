# SPDX-License-Identifier: Apache-2.0
"""The types and requests for runs of tasks. The blocking and asyncio clients share them."""

import json
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict, Unpack

from ._calls import Call
from ._errors import TaskFailed, TooLarge
from ._http import Response
from ._info import Outcome, RunCounts, RunInfo, WorkerInfo, decode, decode_list, named
from ._keys import Keys
from ._types import (
    Duration,
    Text,
    as_list,
    check_options,
    duration,
    get_bytes,
    not_empty,
    positive,
    positive_duration,
    prefix_query,
    put_bytes,
    segment,
)

# The maximum number of tasks per request.
BATCH_SIZE = 1000
# The time for which one request waits for a run, in seconds.
WAIT_PER_REQUEST = 20.0
_PAYLOAD_BYTES_MAX = 256 << 10  # the limit of the cluster
_OUTPUT_BYTES_MAX = 16 << 20  # after decompression; `quorate worker` stores no more

type TaskFilter = Literal["failed", "flaky", "waiting", "running", "ended", "all"]
type RunFilter = Literal["running", "failed", "passed", "cancelled", "all"]
type Verdict = Literal[
    "none",
    "passed",
    "skipped",
    "expected_failure",
    "unexpected_pass",
    "failed",
    "crashed",
    "timed_out",
    "lost",
    "cancelled",
    "not_run",
]


class TaskOptions(TypedDict, total=False):
    """The requirements of a task, and how it is treated."""

    cpu: int  # CPUs (1)
    memory: int  # bytes (0)
    slots: Mapping[str, int]  # other resources, by the workers' names for them: {"gpu": 1}
    locks: Sequence[str]  # no two tasks with the same lock run at a time
    labels: Sequence[str]  # only a worker that has all of these runs it
    alone: bool  # its worker runs nothing else meanwhile
    after: Sequence[int]  # numbers of the tasks that must have ended
    after_success: Sequence[int]  # numbers of the tasks that must have succeeded
    expected: Duration  # expected duration; the longest task starts first
    time_limit: Duration  # the task is killed after this time
    retries: int  # number of retries after a failure


class CommandOptions(TaskOptions, total=False):
    env: Mapping[str, str]  # environment variables
    cwd: str  # the working directory on the worker
    input: Text  # the standard input


class RunOptions(TypedDict, total=False):
    """The settings of a run."""

    priority: int  # 0 to 9; runs with a higher priority go first (5)
    weight: int  # share of the workers among runs of one priority (10)
    failures_max: int  # cancel the run after this many failed tasks
    time_limit: Duration  # cancel the run after this time
    retries: int  # number of retries for a failed task (0)
    backoff: Duration  # pause before a retry, doubled each time
    keep: Duration  # delete the run this long after its end (a day)
    suite: str  # record durations under this name
    seal_after: Duration  # end the run after it has been idle for this long


_ENCODERS: dict[str, Callable[[Any, str], object]] = {
    **dict.fromkeys(("expected", "backoff"), lambda value, _: duration(value)),
    **dict.fromkeys(("time_limit", "keep", "seal_after"), positive_duration),
    **dict.fromkeys(("locks", "labels", "after", "after_success"), as_list),
    "failures_max": positive,
    "slots": lambda slots, _: [{"name": name, "count": count} for name, count in slots.items()],
}


def _encode(options: Mapping[str, Any], known: Iterable[str]) -> dict[str, Any]:
    check_options(options, known)
    return {
        name: _ENCODERS[name](value, name) if name in _ENCODERS else value
        for name, value in options.items()
    }


class Task:
    """A task to submit. `payload` is any value that JSON can represent, and the worker interprets
    it. Use command() for a `quorate worker`, and this class for your own workers."""

    def __init__(self, name: str, payload: object, **options: Unpack[TaskOptions]) -> None:
        encoded = json.dumps(payload, separators=(",", ":"), allow_nan=False)
        if len(encoded) > _PAYLOAD_BYTES_MAX:
            raise TooLarge(
                f"the payload of {name} has {len(encoded)} bytes, and must have "
                f"at most {_PAYLOAD_BYTES_MAX}: store its data, and pass where they are"
            )
        self._row = _encode(options, TaskOptions.__optional_keys__)
        self._row |= {"name": name, "payload": encoded}

    @property
    def name(self) -> str:
        return str(self._row["name"])


def command(*words: str, name: str | None = None, **options: Unpack[CommandOptions]) -> Task:
    """Returns a task that runs a program with arguments on a `quorate worker`."""
    if not words:
        raise ValueError("the command must not be empty")
    payload: dict[str, Any] = {"command": list(words)}
    if "env" in options:
        payload["environment"] = dict(options.pop("env"))
    if "cwd" in options:
        payload["folder"] = not_empty(options.pop("cwd"), "cwd").decode()
    if "input" in options:
        put_bytes(payload, "input", options.pop("input"))
    task_options: TaskOptions = options
    return Task(name or " ".join(words), payload, **task_options)


@dataclass(frozen=True, kw_only=True)
class TaskResult:
    """A task of a run, and how it ended."""

    number: int = named("task")  # its position in the run, from 1
    name: str
    state: Literal["blocked", "delayed", "waiting", "running", "ended"]
    verdict: Verdict
    exit_code: int = named("code")
    message: str
    duration: float  # seconds
    worker: str
    attempts: int = named("tries")
    flaky: bool
    sequence: int  # the order in which the tasks have ended
    wait_reason: str = named("why")
    _output: bytes = field(repr=False, metadata={"key": "output"})
    _value: bytes = field(repr=False, metadata={"key": "value"})

    @property
    def passed(self) -> bool:
        return self.verdict in ("passed", "skipped", "expected_failure", "unexpected_pass")

    @property
    def output(self) -> bytes:
        """The task's standard output and error. The middle of a long output is left out."""
        if not self._output.startswith(b"\x1f\x8b"):
            return self._output
        try:
            return zlib.decompressobj(wbits=31).decompress(self._output, _OUTPUT_BYTES_MAX)
        except zlib.error:  # another kind of worker may report any bytes
            return self._output

    @property
    def value(self) -> Any:
        """The JSON value that the worker has reported. Raises TaskFailed unless the task has passed
        and has a value."""
        title = f"task {self.number} ({self.name})"
        if self.verdict == "passed" and self._value:
            return json.loads(self._value)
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


@dataclass(frozen=True, kw_only=True)
class RunResult:
    outcome: Outcome
    counts: RunCounts = named("")

    @property
    def passed(self) -> bool:
        return self.outcome == "passed"


class Runs:
    """The calls on the runs of a pool."""

    def __init__(self, pool: Text, keys: Keys) -> None:
        self._pool, self._keys = not_empty(pool, "pool"), keys.of_object(pool)

    def submit(
        self, run: Text, tasks: Sequence[Task], last: bool, options: RunOptions
    ) -> Call[int]:
        """The result is the number of the first task."""
        body = {"tasks": [task._row for task in tasks], "last": last}
        body |= _encode(options, RunOptions.__optional_keys__)
        return self._post(_path(run, "tasks"), body, _number("first"))

    def cancel(self, run: Text, numbers: list[int], reason: str) -> Call[int]:
        """Without numbers, it cancels the whole run."""
        body = {"tasks": [positive(number, "a number") for number in numbers], "reason": reason}
        return self._post(_path(run, "cancel"), body, _number("count"))

    def retry(self, run: Text, numbers: Iterable[int]) -> Call[bytes]:
        """The result is the name of the new run."""
        tasks = [positive(number, "a number") for number in as_list(numbers, "numbers")]
        if not tasks:
            raise ValueError("numbers must not be empty")
        return self._post(
            _path(run, "retry"),
            {"tasks": tasks},
            lambda response: get_bytes(response.json(), "run") or b"",
        )

    def configure(self, run: Text, options: RunOptions) -> Call[None]:
        body = self._body(_encode(options, RunOptions.__optional_keys__))
        return self._keys.write("PUT", _path(run), lambda _: None, None, body)

    def delete(self, run: Text) -> Call[None]:
        return self._keys.write("DELETE", _path(run), lambda _: None, {"pool": self._pool})

    def info(self, run: Text) -> Call[RunInfo]:
        return self._get(_path(run), {}, lambda response: decode(RunInfo, response.json()))

    def results(
        self, run: Text, which: TaskFilter, after: int
    ) -> Call[tuple[list[TaskResult], int | None]]:
        """The result is a page, and the number after which the next page begins, if any."""
        query = {
            "which": not_empty(which, "which"),
            "after": after,
            "limit": BATCH_SIZE,
            "details": True,
        }
        return self._get(_path(run, "tasks"), query, _page)

    def wait(self, run: Text, wait: float) -> Call[RunResult | None]:
        return _waiting(self._get(_path(run, "end"), {"wait": duration(wait)}, _run_result))

    def follow(self, run: Text, after: int) -> Call[tuple[list[TaskResult], bool]]:
        """The result has the tasks that ended after the sequence number `after`, and whether they
        are the last of the run."""
        query = {
            "after": after,
            "only_ends": True,
            "values": True,
            "wait": duration(WAIT_PER_REQUEST),
        }
        return _waiting(
            self._get(
                _path(run, "events"),
                query,
                lambda response: (_tasks_of(response), response.json()["ended"]),
            )
        )

    def runs(self, prefix: Text | None, which: RunFilter, limit: int) -> Call[list[RunInfo]]:
        query = prefix_query(prefix) | {
            "which": not_empty(which, "which"),
            "limit": positive(limit, "limit"),
        }
        return self._get("/v1/runs", query, decode_list(RunInfo, "runs")).at(None)  # all groups

    def drain(self, worker: str, undo: bool) -> Call[int]:
        path = f"/v1/workers/{segment(worker, 'the name of a worker')}/drain"
        return self._post(path, {"undo": undo}, _number("running"))

    def workers(self) -> Call[list[WorkerInfo]]:
        return self._get("/v1/workers", {}, decode_list(WorkerInfo, "workers")).at(None)

    def _post[T](
        self, path: str, body: Mapping[str, Any], parse: Callable[[Response], T]
    ) -> Call[T]:
        return self._keys.write("POST", path, parse, None, self._body(body))

    def _get[T](
        self, path: str, query: Mapping[str, Any], parse: Callable[[Response], T]
    ) -> Call[T]:
        return self._keys.read("GET", path, parse, query={"pool": self._pool, **query})

    def _body(self, body: Mapping[str, Any]) -> bytes:
        return json.dumps(put_bytes(dict(body), "pool", self._pool)).encode()


_tasks_of = decode_list(TaskResult, "tasks")


def _path(run: Text, verb: str = "") -> str:
    return "/v1/runs/" + segment(run, "the name of a run") + ("/" + verb if verb else "")


def _waiting[T](call: Call[T]) -> Call[T]:
    call.is_sent_once = call.may_wait = True
    return call


def _number(name: str) -> Callable[[Response], int]:
    return lambda response: int(response.json()[name])


def _page(response: Response) -> tuple[list[TaskResult], int | None]:
    page = response.json()
    return [decode(TaskResult, row) for row in page["tasks"]], page["next"] if page[
        "more"
    ] else None


def _run_result(response: Response) -> RunResult | None:
    row = response.json()
    return decode(RunResult, row) if row["ended"] else None
