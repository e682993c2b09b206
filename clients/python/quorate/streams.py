# SPDX-License-Identifier: Apache-2.0
"""Jobs over streams of events, written in Python (docs/reference/streams-python.md).

A job is a graph of nodes, which is compiled to an SQL script. Consecutive Python steps are fused
into one SQL function. A node that calls Python and has several readers becomes a materialized view,
so that it runs once for each row.
"""

import collections
import datetime
import inspect
import itertools
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass, replace
from typing import IO, Any, Protocol, TypedDict, Unpack

from ._errors import JobFailed
from ._info import JobStatus
from ._jobs import SubmittedJob, listed_names
from ._keys import ClientOptions
from ._nodes import Nodes
from ._shipping import LOADER, modifies_row, source_of

__all__ = [
    "Aggregate",
    "Context",
    "Job",
    "JobFailed",
    "JobStatus",
    "KeyedStream",
    "Stream",
    "SubmittedJob",
    "Window",
    "apply",
    "avg",
    "count",
    "hop",
    "max",
    "min",
    "session",
    "sum",
    "tumble",
]

Row = dict[str, Any]
Kind = type | str  # a Python type, or the name of an SQL type
Columns = Mapping[str, Kind]
Length = float | datetime.timedelta  # a number is seconds

_TYPES = {
    str: "VARCHAR",
    int: "BIGINT",
    float: "DOUBLE",
    bool: "BOOLEAN",
    bytes: "BLOB",
    datetime.datetime: "TIMESTAMP",
    datetime.date: "DATE",
}
# Steps carry the event time beside the row, so that a function need not return it.
_TIME = '"_time"'
_NO_ROW = "if row is None: raise TypeError('map() needs a row, and got None')"
_STEPS = {
    "map": ["row = {}(row)", _NO_ROW],
    "filter": ["if not {}(row): {skip}"],
    "flat_map": ["for row in {}(row):"],
    "key": ["row = dict(row, key={}(row))"],
    "text_key": ["row = dict(row, key=_step_key({}(row)))"],
}
# Helpers for the generated code. A step may modify its row, so each step gets its own copy.
_HELPERS = (
    LOADER
    + """\
import datetime as _step_times
def _step_reduce(function, rows):
    import functools
    row = functools.reduce(function, rows)
    if row is None: raise TypeError('reduce() needs a row, and got None')
    return row
def _step_copy(value, _nested=(dict, list, tuple, set, bytearray),
               _plain=frozenset((str, int, float, bool, bytes, None.__class__,
                                 _step_times.datetime, _step_times.date))):
    if value.__class__ is dict:
        for one in value.values():
            if one.__class__ not in _plain:
                break
        else:
            return value.copy()
        return {name: _step_copy(one) if isinstance(one, _nested) else one
                for name, one in value.items()}
    if value.__class__ is list:
        return [_step_copy(one) if isinstance(one, _nested) else one for one in value]
    import copy
    return copy.deepcopy(value)
def _step_key(key):
    if key is None or isinstance(key, str):
        return key
    kind = key.__class__.__name__
    kind = '"JSON"' if isinstance(key, (tuple, list, dict)) else kind
    raise TypeError(f"the key {key!r} is no str; write key_by(function, kind={kind})")
"""
)


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _listed(names: Iterable[str], table: str = "") -> str:
    return ", ".join(table + _quoted(name) for name in names)


def _type_of(kind: Kind) -> str:
    if isinstance(kind, str):
        return kind
    if kind not in _TYPES:
        raise TypeError(f"{kind!r} is no type of a column; write one of SQL, such as 'VARCHAR[]'")
    return _TYPES[kind]


def _typed(columns: Columns) -> dict[str, str]:
    if not columns or "_time" in columns:
        raise ValueError("a stream must have columns, and none of the name _time")
    return {name: _type_of(kind) for name, kind in columns.items()}


def _declared(columns: Mapping[str, str]) -> str:
    return ", ".join(f"{_quoted(name)} {kind}" for name, kind in columns.items())


def _packed(columns: Iterable[str]) -> str:
    return f"struct_pack({_listed(columns)})"


def _with(options: Mapping[str, Any]) -> str:
    texts = {
        name: str(value).lower() if isinstance(value, bool) else str(value)
        for name, value in options.items()
    }
    return (
        "WITH ("
        + ", ".join(name + " = '" + text.replace("'", "''") + "'" for name, text in texts.items())
        + ")"
    )


def _seconds(length: Length) -> float:
    return length.total_seconds() if isinstance(length, datetime.timedelta) else length


def _interval(length: Length) -> str:
    span = length if isinstance(length, datetime.timedelta) else datetime.timedelta(seconds=length)
    return f"INTERVAL '{span // datetime.timedelta(microseconds=1)} microseconds'"


@dataclass(frozen=True)
class Window:
    """Made by tumble(), hop() or session()."""

    function: str
    lengths: tuple[Length, ...]


def tumble(size: Length) -> Window:
    return Window("tumble", (size,))


def hop(slide: Length, size: Length) -> Window:
    """Returns hopping windows of this size, which start at intervals of `slide`."""
    return Window("hop", (slide, size))


def session(gap: Length) -> Window:
    """Returns session windows: the rows of a key that are at most `gap` apart."""
    return Window("session", (gap,))


@dataclass(frozen=True)
class Aggregate:
    """Made by count(), sum(), avg(), min(), max() or apply()."""

    function: str | Callable[[list[Row]], Any]
    column: str | None = None
    kind: str | None = None  # None: the type of the column


def count() -> Aggregate:
    return Aggregate("count", kind="BIGINT")


def sum(column: str) -> Aggregate:
    return Aggregate("sum", column)


def avg(column: str) -> Aggregate:
    return Aggregate("avg", column, "DOUBLE")


def min(column: str) -> Aggregate:
    return Aggregate("min", column)


def max(column: str) -> Aggregate:
    return Aggregate("max", column)


def apply(function: Callable[[list[Row]], Any], returns: Kind) -> Aggregate:
    """Aggregates with a function that gets all rows of a group, in event-time order. The job keeps
    these rows until their window closes, whereas the other aggregates keep only a number."""
    return Aggregate(function, kind=_type_of(returns))


class Context(Protocol):
    """The last argument of the functions of KeyedStream.process(), valid during the call."""

    key: Any  # the value of the key column, or a dict if there are several
    state: MutableMapping[Any, Any]  # the state of the key; names and values must be picklable
    time: datetime.datetime  # the event time of the row or timer

    def set_timer(self, when: datetime.datetime) -> None:
        """Makes the job call on_timer once event time has passed `when`. A key has at most one
        timer for each time."""

    def cancel_timer(self, when: datetime.datetime) -> None:
        """Removes the key's timer for this time, if it has one."""


@dataclass(frozen=True)
class _Code:
    """A copy of a user's function, and the step that calls it."""

    step: str  # map, filter, and so on
    source: str
    label: str  # names the step in errors and in the status: "map parse (sales.py:12)"
    fingerprint: str  # lets the engine notice that an edit has changed a key: "key_by#1f3a"
    ordered_fingerprint: str  # the same, but it also depends on the order of each dict


def _code_of(step: str, function: Any) -> _Code:
    if not callable(function):
        raise TypeError(f"{step}() needs a function, not {function!r}")
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_filename == __file__:
        frame = frame.f_back
    place = f"{os.path.basename(frame.f_code.co_filename)}:{frame.f_lineno}" if frame else ""
    name = getattr(function, "__name__", "")
    method = "key_by" if "key" in step else step
    label = method + (f" {name}" if name.isidentifier() else "")
    source, unordered, ordered = source_of(function)
    # The engine assumes that a filter changes no key.
    role = "map" if step == "filter" and modifies_row(function) else method
    label = f"{label} ({place})".replace("'", "")
    return _Code(step, source, label, f"{method}#{unordered}", f"{role}#{ordered}")


@dataclass(frozen=True, eq=False)
class _Node:
    """Rows that the script computes: by a Python step over its only input, or by a query."""

    number: int  # unique in the job, and independent of the nodes that are added later
    columns: Mapping[str, str]
    has_time: bool
    inputs: tuple[_Node, ...] = ()
    code: _Code | None = None
    query: Callable[..., str] = str  # gets the names of the inputs
    needs: tuple[str, ...] = ()  # the statements that create its table or its functions
    concurrency: int = 1  # how many calls of `code` may run at once
    ordered_by: tuple[str, ...] = ()  # the calls for equal values of these columns run in order
    name: str | None = None  # the name of its view, by which the engine finds its state

    def calls_python(self) -> bool:
        return (
            self.code is not None
            or any(one.startswith("CREATE FUNCTION") for one in self.needs)
            or any(one.calls_python() for one in self.inputs)
        )


class _Script:
    """Writes the statements that compute some nodes."""

    def __init__(self, job: Job, results: Iterable[_Node]) -> None:
        self.statements: list[str] = []
        self._job = job
        self._names: dict[_Node, str] = {}
        self._readers: dict[_Node, int] = collections.Counter()
        for node in results:
            self._count(node)

    def select(self, node: _Node) -> str:
        return f"SELECT {_listed(node.columns)} FROM {self._view(node)}"

    def _count(self, node: _Node) -> None:
        self._readers[node] += 1
        for one in node.inputs if self._readers[node] == 1 else ():
            self._count(one)

    def _view(self, node: _Node) -> str:
        if node not in self._names:
            query = self._steps(node) if node.code else node.query(*map(self._view, node.inputs))
            is_shared = (
                self._readers[node] > 1
                and node.calls_python()
                and node not in self._job._keeps_failures
            )
            kind = "MATERIALIZED VIEW" if is_shared else "VIEW"
            self._names[node] = _quoted(node.name) if node.name else f"step_{node.number}"
            self.statements += [*node.needs, f"CREATE {kind} {self._names[node]} AS {query};"]
        return self._names[node]

    def _may_fuse(self, node: _Node) -> bool:
        return node.concurrency == 1 and node not in self._job._keeps_failures

    def _steps(self, last: _Node) -> str:
        """Returns a query that runs this step, and those before it that nothing else reads, in one
        call of Python."""
        steps, given = [last], last.inputs[0]
        while (
            given.code is not None
            and self._readers[given] == 1
            and self._may_fuse(last)
            and self._may_fuse(given)
        ):
            steps.insert(0, given)
            given = given.inputs[0]
        table, codes = self._view(given), [step.code for step in steps if step.code]
        is_list = any(code.step == "flat_map" for code in codes)
        name, time = f"_step_{last.number}", f", {_TIME}" if last.has_time else ""
        parameters, arguments = f"given STRUCT({_declared(given.columns)})", _packed(given.columns)
        result = f"STRUCT({_declared(last.columns)}){'[]' if is_list else ''}"
        options: dict[str, Any] = {"concurrency": last.concurrency} if last.concurrency > 1 else {}
        if last.concurrency > 1 and last.ordered_by:
            kind, key = _key_of(given.columns, last.ordered_by)
            parameters, arguments = f"{parameters}, row_key {kind}", f"{arguments}, {key}"
            options["key"] = "row_key"
        call = f"{name}({arguments})"
        if last in self._job._keeps_failures:
            result, options["on_error"] = f"STRUCT(value {result}, error VARCHAR)", "return"
        self.statements.append(
            self._job._function(
                name, f"({parameters}) RETURNS {result}", _body_of(steps, is_list), codes, **options
            )
        )
        if last in self._job._keeps_failures:
            calls = f"step_{last.number}_calls"
            self.statements.append(
                f"CREATE MATERIALIZED VIEW {calls} AS SELECT *, {call} AS _outcome FROM {table};"
            )
            table, call = calls, "(_outcome).value"
        return _rows_of(f"unnest({call})" if is_list else call, last.columns, time, table)


def _body_of(steps: Sequence[_Node], is_list: bool) -> list[str]:
    """Returns the lines of a function that passes its argument `row` through these steps."""
    body, depth = [], 0
    for number, node in enumerate(steps):
        step = node.code.step if node.code else ""
        body += [
            "    " * depth + line.format(f"_call_{number}", skip="continue" if depth else "return")
            for line in _STEPS[step]
        ]
        depth += step == "flat_map"
        if step in ("map", "flat_map") and number + 1 < len(steps):
            # An omitted column is None in the next step, as it is if the steps are not fused.
            # If the row has an unknown key, that would hide a misspelt column.
            empty = dict.fromkeys(node.columns)
            body += [
                "    " * depth + line
                for line in (
                    "row = _step_copy(row)",
                    f"if isinstance(row, dict) and len(row) < {len(empty)} "
                    f"and row.keys() < {empty!r}.keys():",
                    f"    row = dict({empty!r}, **row)",
                )
            ]
    return [*body, "    " * depth + ("yield dict.copy(row)" if is_list else "return row")]


def _rows_of(struct: str, columns: Iterable[str], time: str, table: str) -> str:
    """Returns a query for the fields of `struct`, without the rows for which it is NULL."""
    values = ", ".join(f"_made.{_quoted(name)} AS {_quoted(name)}" for name in columns)
    return (
        f"SELECT {values}{time} FROM (SELECT {struct} AS _made{time} FROM {table}) "
        "WHERE _made IS NOT NULL"
    )


def _key_of(columns: Mapping[str, str], keys: Sequence[str]) -> tuple[str, str]:
    """Returns the SQL type and the expression of one value that holds these key columns."""
    if len(keys) == 1:
        return columns[keys[0]], _quoted(keys[0])
    return f"STRUCT({_declared({key: columns[key] for key in keys})})", _packed(keys)


def _engine_beside(program: str) -> str | None:
    found = shutil.which(program)
    beside = os.path.dirname(os.path.realpath(found)) if found else None
    return shutil.which("quorate-stream", path=beside) or shutil.which("quorate-stream")


def _check(engine: str, inputs: list[tuple[str, bytes]], runner: str | None) -> None:
    sized = [word for name, text in inputs for word in (name, str(len(text)))]
    words = ["check-flink", *sized, runner] if runner else ["check-scripts", *sized]
    done = subprocess.run(
        [engine, *words],
        input=b"".join([text for _, text in inputs]),
        capture_output=True,
        check=False,
    )
    if done.returncode == 1:
        raise JobFailed(done.stderr.decode(errors="replace").strip())


class RunOptions(TypedDict, total=False):
    """The rarer options of Job.run()."""

    drop_state: Sequence[str]  # the steps and sources that may lose their state
    keep_state: Sequence[str]  # the steps whose key or fixed table was only rewritten
    program: str  # the path of `quorate`


class SubmitOptions(ClientOptions, total=False):
    """The options of Job.submit(), besides those of the connection."""

    interval: Length  # the time between checkpoints
    drop_state: Sequence[str]  # with `state_of`: the steps and sources that may lose their state
    keep_state: Sequence[str]  # with `state_of`: the steps whose key was only rewritten
    runner: str  # "flink=URL" runs the job in Apache Flink
    check: bool  # False submits the job without a check
    program: str  # the stream engine is looked for beside this program


class Job:
    """A stream job. With `on_error="fail"`, an exception in a function ends the job; with "skip",
    the row is dropped. `timeout` is the number of seconds that one call of a function may take."""

    def __init__(self, name: str, *, on_error: str = "fail", timeout: int = 60) -> None:
        self.name = name
        self._options = {"on_error": on_error, "timeout": timeout}
        self._numbers = itertools.count(1)
        self._results: list[tuple[_Node, str]] = []  # each with the SQL in front of its query
        self._keeps_failures: set[_Node] = set()  # the steps for which failures() was called

    def source(
        self,
        name: str,
        columns: Columns,
        *,
        time: str | None = None,
        delay: Length = 0,
        **options: Any,
    ) -> Stream:
        """Declares a source. `time` is the event-time column, and `delay` is how late an event may
        arrive. The options are those of an SQL table, for example connector="kafka",
        brokers="db1:9092"."""
        typed = _typed(columns)
        if time is not None:
            options["watermark"] = f"{_quoted(time)} - {_interval(delay)}"
        stamp = "" if time is None else f", {_quoted(time)} AS {_TIME}"
        plain = {one: re.split(r"(?i)\sAS\s*\(", kind)[0] for one, kind in typed.items()}
        return Stream(
            self,
            _Node(
                next(self._numbers),
                plain,
                time is not None,
                query=lambda: f"SELECT *{stamp} FROM {_quoted(name)}",
                needs=(f"CREATE TABLE {_quoted(name)} ({_declared(typed)}) {_with(options)};",),
            ),
        )

    def sql(self) -> str:
        """Returns the script, which `quorate stream` can explain, validate, run or submit."""
        return self._script(self._results)

    def run(
        self,
        *,
        checkpoints: str | os.PathLike[str] | None = None,
        interval: Length | None = None,
        parallel: int = 1,
        cluster: str | None = None,
        **options: Unpack[RunOptions],
    ) -> None:
        """Runs the job on this machine until its sources end, and raises JobFailed if it fails.
        `interval` is the time between checkpoints. `cluster` has the Redis addresses of the cluster
        with its keys and queues."""
        program, drop_state = options.pop("program", "quorate"), options.pop("drop_state", ())
        keep_state = options.pop("keep_state", ())
        if options:
            raise TypeError(f"run() has no option {', '.join(options)}")
        given = {
            "checkpoints": checkpoints,
            "parallel": parallel,
            "cluster": cluster,
            "drop-state": listed_names(drop_state) or None,
            "keep-state": listed_names(keep_state) or None,
            "interval": None if interval is None else round(_seconds(interval) * 1000),
        }
        words = [
            str(word)
            for name, value in given.items()
            if value is not None
            for word in (f"--{name}", value)
        ]
        self._execute(self.sql(), program, words, None)

    def submit(
        self,
        nodes: Nodes = None,
        *,
        pool: str = "default",
        parallel: int = 1,
        state_of: str | None = None,
        savepoint: int | None = None,
        **options: Unpack[SubmitOptions],
    ) -> SubmittedJob:
        """Submits the job to a cluster, whose workers must allow Python. It starts from the newest
        checkpoint or the given `savepoint` of the job `state_of`, if that is set. A job may replace
        itself in this way while it runs.

        If the stream engine is installed, it checks the job first. An invalid job, or an edit that
        would lose state, raises JobFailed."""
        script = self.sql()
        interval, program = options.pop("interval", None), options.pop("program", "quorate")
        runner, drop_state = options.pop("runner", None), options.pop("drop_state", ())
        check, keep_state = options.pop("check", True), options.pop("keep_state", ())
        connection: ClientOptions = options
        job = SubmittedJob(self.name, nodes, pool=pool, **connection)
        if check and (engine := _engine_beside(program)):
            facts = job._facts(state_of, savepoint, drop_state, keep_state)
            _check(engine, [(self.name, script.encode()), *facts], runner)
        job.submit(
            script,
            parallel=parallel,
            state_of=state_of,
            savepoint=savepoint,
            drop_state=drop_state,
            keep_state=keep_state,
            runner=runner,
            interval=None if interval is None else _seconds(interval),
        )
        return job

    def _script(self, results: Sequence[tuple[_Node, str]]) -> str:
        script = _Script(self, [node for node, _ in results])
        for node, head in results:
            query = script.select(node)
            script.statements.append(f"{head}{query};")
        return "\n".join(script.statements) + "\n"

    def _execute(
        self, script: str, program: str, words: list[str], output: IO[bytes] | None
    ) -> None:
        paths = os.pathsep.join(path for path in sys.path if path)  # the same modules as here
        with tempfile.TemporaryDirectory() as folder:
            path = pathlib.Path(folder, "job.sql")
            path.write_text(script, encoding="utf-8")
            with subprocess.Popen(
                [program, "stream", "run", "--python", sys.executable, *words, str(path)],
                stdout=output,
                stderr=subprocess.PIPE,
                text=True,
                errors="replace",
                env={**os.environ, "PYTHONPATH": paths},
            ) as run:
                last: collections.deque[str] = collections.deque(maxlen=100)
                try:
                    for line in run.stderr or ():
                        sys.stderr.write(line)
                        last.append(line)
                except BaseException:
                    run.kill()
                    raise
        if run.returncode != 0:
            raise JobFailed("".join(last).strip() or f"exit code {run.returncode}")

    def _function(
        self, name: str, signature: str, body: list[str], codes: list[_Code], **options: Any
    ) -> str:
        """Returns the statement that creates a function. `body` gets its arguments as `row` and
        `other`, and calls the codes as _call_0, _call_1 and so on."""
        calls = "".join(f"_call_{number} = {code.source}\n" for number, code in enumerate(codes))
        if codes[-1].step == "on_timer":
            calls += f"on_timer = _call_{len(codes) - 1}\n"
        lines = "".join(f"    {one}\n" for one in body)
        source = (
            f"# fingerprints: {' '.join(code.fingerprint for code in codes)}\n"
            f"# with the order of dicts: {' '.join(code.ordered_fingerprint for code in codes)}\n"
            f"{_HELPERS}{calls}def {name}(row, other=None):\n{lines}"
        )
        quote = "$python$"
        while quote in source:
            quote = quote[:-1] + "_$"
        options = {**self._options, **options, "step": ", ".join(code.label for code in codes)}
        return (
            f"CREATE FUNCTION {name}{signature} LANGUAGE python {_with(options)} "
            f"AS {quote}\n{source}{quote};"
        )


@dataclass(frozen=True)
class Stream:
    """A stream of rows, each a dict with the same columns. Transformations return a new stream."""

    _job: Job
    _node: _Node
    _keys: tuple[str, ...] = ()  # the columns by which the rows were grouped

    @property
    def columns(self) -> Mapping[str, str]:
        """The names of the columns, with their SQL types."""
        return self._node.columns

    @property
    def has_time(self) -> bool:
        return self._node.has_time

    def map(
        self,
        function: Callable[[Row], Row],
        columns: Columns | None = None,
        *,
        concurrency: int = 1,
    ) -> Stream:
        """Transforms each row. Pass `columns` if the result has different columns. `concurrency`
        is the number of threads that call the function; the results keep the order of the rows."""
        return self._then("map", function, columns, concurrency)

    def flat_map(
        self,
        function: Callable[[Row], Iterable[Row]],
        columns: Columns | None = None,
        *,
        concurrency: int = 1,
    ) -> Stream:
        """Transforms each row into any number of rows."""
        return self._then("flat_map", function, columns, concurrency)

    def failures(self) -> Stream:
        """Yields the rows on which the last step has failed, with the additional column "error".
        These failures then do not end the job."""
        step = self._node
        if step.code is None:
            raise ValueError("failures() must follow map(), flat_map() or filter() with a function")
        given = step.inputs[0].columns
        if "error" in given:
            raise ValueError("failures() adds the column error, which the step's input already has")
        self._job._keeps_failures.add(step)
        time = f", {_TIME}" if self.has_time else ""
        return self._of(
            lambda name: (
                f"SELECT {_listed(given)}, (_outcome).error AS error{time} "
                f"FROM {name}_calls WHERE (_outcome).error IS NOT NULL"
            ),
            {**given, "error": "VARCHAR"},
            self.has_time,
        )

    def filter(self, condition: Callable[[Row], Any] | str) -> Stream:
        """Keeps the rows for which a function is true. An SQL condition also works, and is much
        faster."""
        if not isinstance(condition, str):
            return self._then("filter", condition, None)
        return replace(
            self._of(
                lambda rows: f"SELECT * FROM {rows} WHERE {condition}", self.columns, self.has_time
            ),
            _keys=self._keys,
        )

    def key_by(self, *keys: str | Callable[[Row], Any], kind: Kind = str) -> KeyedStream:
        """Groups by columns, or by a function. The function's result has the type `kind`, and
        becomes the column "key". For a tuple, use kind="JSON"."""
        if len(keys) == 1 and not isinstance(keys[0], str):
            step = "text_key" if kind is str else "key"
            return KeyedStream(self._then(step, keys[0], {**self.columns, "key": kind}), ("key",))
        return KeyedStream(self, tuple(self._column(key) for key in keys))

    def window(self, window: Window) -> KeyedStream:
        """Groups all rows of each window."""
        return self.key_by().window(window)

    def union(self, *others: Stream) -> Stream:
        """Yields the rows of all these streams, which must have the same columns. The result has
        an event time if all of them have one."""
        for other in others:
            if other._job is not self._job or dict(other.columns) != dict(self.columns):
                raise ValueError(
                    "a union needs streams of the same job with the columns "
                    f"{dict(self.columns)}, and got {dict(other.columns)}"
                )
        has_time = all(one.has_time for one in (self, *others))
        values = _listed(self.columns) + (f", {_TIME}" if has_time else "")
        return self._of(
            lambda *tables: " UNION ALL ".join(f"SELECT {values} FROM {one}" for one in tables),
            self.columns,
            has_time,
            others,
        )

    def join(
        self,
        other: Stream,
        on: str | Sequence[str],
        *,
        within: Length | None = None,
        suffix: str = "_right",
        name: str | None = None,
    ) -> Stream:
        """Yields a row for each pair whose columns `on` are equal, and whose event times are at
        most `within` apart. Without `within`, the job keeps all rows. If both streams have another
        column with the same name, the right one gets the suffix. The result has the event time of
        the left row. `name` identifies the step's state when the job is edited."""
        keys = [other._column(self._column(key)) for key in ([on] if isinstance(on, str) else on)]
        if other._job is not self._job or not keys:
            raise ValueError("a join needs a stream of the same job, and at least one column")
        conditions = [f"l.{_quoted(key)} = r.{_quoted(key)}" for key in keys]
        if within is not None:
            self._need_time("within")
            other._need_time("within")
            conditions.append(
                f"r.{_TIME} BETWEEN l.{_TIME} - {_interval(within)} "
                f"AND l.{_TIME} + {_interval(within)}"
            )
        columns, values = dict(self.columns), [_listed(self.columns, "l.")]
        for column, kind in other.columns.items():
            if column not in keys:
                renamed = column + suffix if column in self.columns else column
                if renamed in columns:
                    raise ValueError(f"both streams have {renamed}; choose another suffix")
                columns[renamed] = kind
                values.append(f"r.{_quoted(column)} AS {_quoted(renamed)}")
        values += [f"l.{_TIME}"] if self.has_time else []
        return self._of(
            lambda left, right: (
                f"SELECT {', '.join(values)} FROM {left} AS l JOIN "
                f"{right} AS r ON {' AND '.join(conditions)}"
            ),
            columns,
            self.has_time,
            [other],
        )._named(name)

    def sink(self, name: str, **options: Any) -> None:
        """Writes the rows to a table with these options, for example connector="keys". In keys,
        hashes and sorted sets, the result of an aggregate is named by its keys."""
        is_named = options.get("connector") in ("keys", "hash", "sorted_set")
        key = f", PRIMARY KEY ({_listed(self._keys)})" if is_named and self._keys else ""
        self._job._results.append(
            (
                self._node,
                f"CREATE TABLE {_quoted(name)} ({_declared(self.columns)}{key}) "
                f"{_with(options)};\nINSERT INTO {_quoted(name)} ",
            )
        )

    def print(self) -> None:
        """Writes the rows to standard output when the job runs on this machine."""
        self._job._results.append((self._node, ""))

    def collect(self, *, program: str = "quorate") -> list[Row]:
        """Runs only this stream, on this machine, and returns its rows as decoded JSON: times,
        dates and bytes are strings."""
        with tempfile.TemporaryFile() as output:
            self._job._execute(self._job._script([(self._node, "")]), program, [], output)
            output.seek(0)
            return [json.loads(line) for line in output]

    def _then(
        self,
        step: str,
        function: Callable[[Row], Any],
        columns: Columns | None,
        concurrency: int = 1,
        ordered_by: tuple[str, ...] = (),
    ) -> Stream:
        if not isinstance(concurrency, int) or concurrency < 1:
            raise ValueError(f"concurrency must be a positive int, not {concurrency!r}")
        node = _Node(
            next(self._job._numbers),
            self.columns if columns is None else _typed(columns),
            self.has_time,
            (self._node,),
            _code_of(step, function),
            concurrency=concurrency,
            ordered_by=ordered_by,
        )
        has_keys = step != "flat_map" and all(key in node.columns for key in self._keys)
        return Stream(self._job, node, self._keys if has_keys else ())

    def _of(
        self,
        query: Callable[..., str],
        columns: Mapping[str, str],
        has_time: bool,
        others: Iterable[Stream] = (),
    ) -> Stream:
        inputs = tuple(one._node for one in (self, *others))
        return Stream(
            self._job, _Node(next(self._job._numbers), columns, has_time, inputs, query=query)
        )

    def _named(self, name: str | None) -> Stream:
        if name is not None and not re.fullmatch(r"(?!step_\d)[A-Za-z_]\w*", name):
            raise ValueError(f"the name of a step must be an identifier, and not step_N: {name!r}")
        return replace(self, _node=replace(self._node, name=name))

    def _column(self, name: object) -> str:
        if not isinstance(name, str) or name not in self.columns:
            raise ValueError(f"the stream has no column {name!r}, only {list(self.columns)}")
        return name

    def _need_time(self, what: str) -> None:
        if not self.has_time:
            raise ValueError(f"{what} needs an event time: a source with time=, and no aggregate")


@dataclass(frozen=True)
class KeyedStream:
    """Groups of rows."""

    _rows: Stream
    _keys: tuple[str, ...]
    _window: Window | None = None

    def window(self, window: Window) -> KeyedStream:
        self._rows._need_time("a window")
        if window.function == "session" and not self._keys:
            raise ValueError("sessions need a key: call key_by() before")
        return replace(self, _window=window)

    def map(
        self,
        function: Callable[[Row], Row],
        columns: Columns | None = None,
        *,
        concurrency: int = 1,
    ) -> Stream:
        """Like Stream.map(), but the calls for one key run one after the other."""
        return self._single_rows("map")._then("map", function, columns, concurrency, self._keys)

    def flat_map(
        self,
        function: Callable[[Row], Iterable[Row]],
        columns: Columns | None = None,
        *,
        concurrency: int = 1,
    ) -> Stream:
        """Like Stream.flat_map(), but the calls for one key run one after the other."""
        return self._single_rows("flat_map")._then(
            "flat_map", function, columns, concurrency, self._keys
        )

    def process(
        self,
        function: Callable[[Row, Context], Iterable[Row] | None],
        columns: Columns | None = None,
        *,
        on_timer: Callable[[Context], Iterable[Row] | None] | None = None,
        name: str | None = None,
    ) -> Stream:
        """Calls the function for each row in event-time order, with the state and the timers of
        its key. Both functions yield or return any number of rows. `name` identifies the step's
        state when the job is edited."""
        rows = self._single_rows("process")
        rows._need_time("process()")
        codes = [_code_of("process", function)]
        if on_timer is not None:
            codes.append(_code_of("on_timer", on_timer))
        made = rows.columns if columns is None else _typed(columns)
        step, (kind, key) = f"_step_{next(rows._job._numbers)}", _key_of(rows.columns, self._keys)
        definition = rows._job._function(
            step,
            f"(row_time TIMESTAMP, row_key {kind}, given STRUCT({_declared(rows.columns)})) "
            f"RETURNS STRUCT({_declared(made)})[]",
            ["return _call_0(row, other)"],
            codes,
            keyed=True,
        )
        call = f"unnest({step}({_TIME}, {key}, {_packed(rows.columns)}))"
        result = rows._of(lambda table: _rows_of(call, made, f", {_TIME}", table), made, True)
        return Stream(rows._job, replace(result._node, needs=(definition,)))._named(name)

    def aggregate(self, **aggregates: Aggregate | str) -> Stream:
        """Yields a row for each group, with its keys, window_start, window_end and these columns.
        Without a window, the row of a key is updated as events arrive. name="..." names the step,
        as in process()."""
        name: str | None = None
        needs: list[str] = []
        values = {}
        for column, one in aggregates.items():
            if isinstance(one, Aggregate):
                values[column] = self._value_of(one, needs)
            elif column == "name":
                name = one
            else:
                raise TypeError(f"{column} must be an aggregate such as count(), not {one!r}")
        return self._group(values, needs)._named(name)

    def reduce(self, function: Callable[[Row, Row], Row], *, name: str | None = None) -> Stream:
        """Yields a row for each group, by combining its rows pairwise in event-time order. The job
        keeps all rows of a group until its window closes, as for apply()."""
        needs: list[str] = []
        kind = f"STRUCT({_declared(self._rows.columns)})"
        call = self._call(_code_of("reduce", function), "_step_reduce(_call_0, row)", kind, needs)
        groups = self._group({"_made": (call, kind)}, needs)._named(name)
        columns = {**groups.columns, **self._rows.columns}
        del columns["_made"]
        values = ", ".join(
            _quoted(one) if one in groups.columns else f"_made.{_quoted(one)} AS {_quoted(one)}"
            for one in columns
        )
        reduced = groups._of(
            lambda rows: f"SELECT {values} FROM {rows} WHERE _made IS NOT NULL", columns, False
        )
        return replace(reduced, _keys=self._keys)

    def _single_rows(self, step: str) -> Stream:
        if self._window is not None or not self._keys:
            raise ValueError(f"{step}() must follow key_by() with a key, and no window")
        return self._rows

    def _group(self, aggregates: Mapping[str, tuple[str, str]], needs: list[str]) -> Stream:
        """`aggregates` has an expression and a type for each column that is computed."""
        rows, window = self._rows, self._window
        columns = {key: rows.columns[key] for key in self._keys}
        before, after = "", ""  # the name of the input
        if window is not None:
            columns.update(window_start="TIMESTAMP", window_end="TIMESTAMP")
            arguments = [_TIME, *map(_interval, window.lengths)]
            if window.function == "session":
                arguments.append(_packed(self._keys) if self._keys[1:] else _listed(self._keys))
            before, after = f"{window.function}(", f", {', '.join(arguments)})"
        values = [_quoted(name) for name in columns]
        after += f" GROUP BY {', '.join(values)}" if values else ""
        for name, (value, kind) in aggregates.items():
            if name in columns:
                raise ValueError(f"the result has a column {name} already")
            columns[name] = kind
            values.append(f"CAST({value} AS {kind}) AS {_quoted(name)}")
        groups = rows._of(
            lambda table: f"SELECT {', '.join(values)} FROM {before}{table}{after}", columns, False
        )
        return Stream(rows._job, replace(groups._node, needs=tuple(needs)), self._keys)

    def _call(self, code: _Code, expression: str, kind: str, needs: list[str]) -> str:
        """Adds a function over all rows of a group to `needs`, and returns its call."""
        rows = self._rows
        name = f"_step_{next(rows._job._numbers)}"
        needs.append(
            rows._job._function(
                name,
                f"(given STRUCT({_declared(rows.columns)})[]) RETURNS {kind}",
                [f"return {expression}"],
                [code],
            )
        )
        order = f" ORDER BY {_TIME}" if rows.has_time else ""
        return f"{name}(list({_packed(rows.columns)}{order}))"

    def _value_of(self, aggregate: Aggregate, needs: list[str]) -> tuple[str, str]:
        """Returns the SQL expression of an aggregate, and its type."""
        rows = self._rows
        if not isinstance(aggregate.function, str):
            kind, code = str(aggregate.kind), _code_of("apply", aggregate.function)
            return self._call(code, "_call_0(row)", kind, needs), kind
        if aggregate.column is None:
            return f"{aggregate.function}(*)", str(aggregate.kind)
        kind = aggregate.kind or rows.columns[rows._column(aggregate.column)]
        if aggregate.function == "sum":  # a sum could overflow a narrow type
            kind = re.sub(r"(?i)^(TINYINT|SMALLINT|INTEGER|INT)$", "BIGINT", kind)
            kind = re.sub(r"(?i)^(DECIMAL|NUMERIC)\s*\(\s*\d+", "DECIMAL(38", kind)
        return f"{aggregate.function}({_quoted(rows._column(aggregate.column))})", kind
