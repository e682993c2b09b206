# SPDX-License-Identifier: Apache-2.0
"""Jobs over streams of events, written in Python (docs/guide/streams-python.md).

A job is compiled to an SQL script. Consecutive Python steps are fused into one SQL function.
"""
from __future__ import annotations

import collections
import datetime
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass, replace
from typing import (IO, TYPE_CHECKING, Any, Callable, Dict, Iterable, List, Mapping, Optional,
                    Sequence, Tuple, Union)

from .jobs import JobFailed, SubmittedJob
from .keys import Options
from .nodes import Nodes
from .shipping import Module

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["Aggregate", "Job", "JobFailed", "KeyedStream", "Stream", "SubmittedJob", "Window",
           "apply", "avg", "count", "hop", "max", "min", "session", "sum", "tumble"]

Row = Dict[str, Any]
Kind = Union[type, str]  # a Python type, or the name of an SQL type
Columns = Mapping[str, Kind]
Length = Union[float, datetime.timedelta]  # a number is seconds

_TYPES = {str: "VARCHAR", int: "BIGINT", float: "DOUBLE", bool: "BOOLEAN", bytes: "BLOB",
          datetime.datetime: "TIMESTAMP", datetime.date: "DATE"}
# Steps carry the event time beside the row, so that a function need not return it.
_TIME = '"_time"'
_NO_ROW = "if row is None: raise TypeError('map() needs a row, and got None')"
_STEPS = {"map": ["row = {}(row)", _NO_ROW], "filter": ["if not {}(row): {skip}"],
          "flat_map": ["for row in {}(row):"], "key": ["row = dict(row, key={}(row))"],
          "text_key": ["row = dict(row, key=_step_key({}(row)))"]}
# Helpers for the generated code. A step may modify its row, so each step gets its own copy.
_HELPERS = """\
def _step_copy(value, _nested=(dict, list, tuple, set, bytearray),
               _plain=frozenset((str, int, float, bool, bytes, None.__class__))):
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


def _typed(columns: Columns) -> Dict[str, str]:
    if not columns or "_time" in columns:
        raise ValueError("a stream must have columns, and none of the name _time")
    return {name: _type_of(kind) for name, kind in columns.items()}


def _declared(columns: Mapping[str, str]) -> str:
    return ", ".join(f"{_quoted(name)} {kind}" for name, kind in columns.items())


def _packed(columns: Iterable[str]) -> str:
    return f"struct_pack({_listed(columns)})"


def _with(options: Mapping[str, Any]) -> str:
    texts = {name: str(value).lower() if isinstance(value, bool) else str(value)
             for name, value in options.items()}
    return "WITH (" + ", ".join(name + " = '" + text.replace("'", "''") + "'"
                                for name, text in texts.items()) + ")"


def _interval(length: Length) -> str:
    span = length if isinstance(length, datetime.timedelta) else datetime.timedelta(seconds=length)
    return f"INTERVAL '{span // datetime.timedelta(microseconds=1)} microseconds'"


@dataclass(frozen=True)
class Window:
    """Made by tumble(), hop() or session()."""
    function: str
    lengths: Tuple[Length, ...]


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
    function: Union[str, Callable[[List[Row]], Any]]
    column: Optional[str] = None
    kind: Optional[str] = None  # None: the type of the column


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


def apply(function: Callable[[List[Row]], Any], returns: Kind) -> Aggregate:
    """Aggregates with a function that gets all rows of a group, in event-time order. The job keeps
    these rows until their window closes, whereas the other aggregates keep only a number."""
    return Aggregate(function, kind=_type_of(returns))


class Job:
    """A stream job. With `on_error="fail"`, an exception in a function ends the job; with "skip",
    the row is dropped. `timeout` is the number of seconds that a step may take for a batch of up to
    2,048 rows."""

    def __init__(self, name: str, *, on_error: str = "fail", timeout: int = 60) -> None:
        self.name = name
        self._options = {"on_error": on_error, "timeout": timeout}
        self._statements: List[str] = []

    def source(self, name: str, columns: Columns, *, time: Optional[str] = None,
               delay: Length = 0, **options: Any) -> Stream:
        """Declares a source. `time` is the event-time column, and `delay` is how late an event may
        arrive. The options are those of an SQL table, for example connector="kafka",
        brokers="db1:9092"."""
        typed = _typed(columns)
        if time is not None:
            options["watermark"] = f"{_quoted(time)} - {_interval(delay)}"
        self._statements.append(
            f"CREATE TABLE {_quoted(name)} ({_declared(typed)}) {_with(options)};")
        stamp = "" if time is None else f", {_quoted(time)} AS {_TIME}"
        plain = {one: re.split(r"(?i)\sAS\s*\(", kind)[0] for one, kind in typed.items()}
        view = self._view(f"SELECT *{stamp} FROM {_quoted(name)}")
        return Stream(self, view, plain, plain, has_time=time is not None)

    def sql(self) -> str:
        """The script, which `quorate stream` can explain, validate, run or submit."""
        return "\n".join(self._statements) + "\n"

    def run(self, *, checkpoints: Union[str, os.PathLike[str], None] = None, parallel: int = 1,
            cluster: Optional[str] = None, program: str = "quorate") -> None:
        """Runs the job on this machine until its sources end, and raises JobFailed if it fails.
        `cluster` has the Redis addresses of the cluster with its keys and queues."""
        given = {"checkpoints": checkpoints, "parallel": parallel, "cluster": cluster}
        words = [str(word) for name, value in given.items() if value is not None
                 for word in (f"--{name}", value)]
        self._execute(self.sql(), program, words, None)

    def submit(self, nodes: Nodes = "127.0.0.1:8001", *, pool: str = "default", parallel: int = 1,
               state_of: Optional[str] = None, savepoint: Optional[int] = None,
               **options: Unpack[Options]) -> SubmittedJob:
        """Submits the job to a cluster, whose workers must allow Python. It starts from the newest
        checkpoint or the given `savepoint` of the job `state_of`, if that is set."""
        job = SubmittedJob(self.name, nodes, pool=pool, **options)
        job.submit(self.sql(), parallel=parallel, state_of=state_of, savepoint=savepoint)
        return job

    def _execute(self, script: str, program: str, words: List[str],
                 output: Optional[IO[bytes]]) -> None:
        paths = os.pathsep.join(path for path in sys.path if path)  # the same modules as here
        with tempfile.TemporaryDirectory() as folder:
            path = pathlib.Path(folder, "job.sql")
            path.write_text(script, encoding="utf-8")
            with subprocess.Popen([program, "stream", "run", "--python", sys.executable, *words,
                                   str(path)], stdout=output, stderr=subprocess.PIPE, text=True,
                                  errors="replace", env={**os.environ, "PYTHONPATH": paths}) as run:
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

    def _view(self, query: str) -> str:
        name = f"step_{len(self._statements)}"
        self._statements.append(f"CREATE VIEW {name} AS {query};")
        return name

    def _function(self, signature: str, body: List[str], functions: Mapping[str, Any]) -> str:
        """`body` gets its argument as `row`, and calls the functions by their names."""
        name = f"python_{len(self._statements)}"
        module = Module()
        for called, function in functions.items():
            module.add(called, function)
        source = (module.text() + _HELPERS + f"def {name}(row):\n"
                  + "".join(f"    {one}\n" for one in body))
        quote = "$python$"
        while quote in source:
            quote = quote[:-1] + "_$"
        self._statements.append(f"CREATE FUNCTION {name}{signature} LANGUAGE python "
                                f"{_with(self._options)} AS {quote}\n{source}{quote};")
        return name


@dataclass(frozen=True)
class Stream:
    """A stream of rows, each a dict with the same columns. Transformations return a new stream."""
    _job: Job
    _table: str
    _given: Mapping[str, str]  # the columns of the table
    columns: Mapping[str, str]  # the columns after the steps, with their SQL types
    has_time: bool
    _steps: Tuple[Tuple[str, Callable[[Row], Any]], ...] = ()

    def map(self, function: Callable[[Row], Row], columns: Optional[Columns] = None) -> Stream:
        """Transforms each row. Pass `columns` if the result has different columns."""
        return self._then("map", function, columns)

    def flat_map(self, function: Callable[[Row], Iterable[Row]],
                 columns: Optional[Columns] = None) -> Stream:
        """Transforms each row into any number of rows."""
        return self._then("flat_map", function, columns)

    def filter(self, condition: Union[Callable[[Row], Any], str]) -> Stream:
        """Keeps the rows for which a function is true. An SQL condition also works, and is much
        faster."""
        if not isinstance(condition, str):
            return self._then("filter", condition, None)
        return self._of(f"SELECT * FROM {self._view()} WHERE {condition}", self.columns,
                        self.has_time)

    def key_by(self, *keys: Union[str, Callable[[Row], Any]], kind: Kind = str) -> KeyedStream:
        """Groups by columns, or by a function. The function's result has the type `kind`, and
        becomes the column "key". For a tuple, use kind="JSON"."""
        if len(keys) == 1 and not isinstance(keys[0], str):
            step = "text_key" if kind is str else "key"
            return KeyedStream(self._then(step, keys[0], {**self.columns, "key": kind}), ("key",))
        return KeyedStream(self, tuple(self._column(key) for key in keys))

    def window(self, window: Window) -> KeyedStream:
        """Groups all rows of each window."""
        return self.key_by().window(window)

    def join(self, other: Stream, on: Union[str, Sequence[str]], *,
             within: Optional[Length] = None, suffix: str = "_right") -> Stream:
        """Yields a row for each pair whose columns `on` are equal, and whose event times are at
        most `within` apart. Without `within`, the job keeps all rows. If both streams have another
        column with the same name, the right one gets the suffix. The result has the event time of
        the left row."""
        keys = [other._column(self._column(key)) for key in ([on] if isinstance(on, str) else on)]
        if other._job is not self._job or not keys:
            raise ValueError("a join needs a stream of the same job, and at least one column")
        conditions = [f"l.{_quoted(key)} = r.{_quoted(key)}" for key in keys]
        if within is not None:
            self._need_time("within")
            other._need_time("within")
            conditions.append(f"r.{_TIME} BETWEEN l.{_TIME} - {_interval(within)} "
                              f"AND l.{_TIME} + {_interval(within)}")
        columns, values = dict(self.columns), [_listed(self.columns, "l.")]
        for name, kind in other.columns.items():
            if name not in keys:
                renamed = name + suffix if name in self.columns else name
                if renamed in columns:
                    raise ValueError(f"both streams have {renamed}; choose another suffix")
                columns[renamed] = kind
                values.append(f"r.{_quoted(name)} AS {_quoted(renamed)}")
        values += [f"l.{_TIME}"] if self.has_time else []
        return self._of(f"SELECT {', '.join(values)} FROM {self._view()} AS l JOIN "
                        f"{other._view()} AS r ON {' AND '.join(conditions)}", columns,
                        self.has_time)

    def sink(self, name: str, **options: Any) -> None:
        """Writes the rows to a table with these options, for example connector="keys"."""
        query = self._query()
        self._job._statements += [
            f"CREATE TABLE {_quoted(name)} ({_declared(self.columns)}) {_with(options)};",
            f"INSERT INTO {_quoted(name)} {query};"]

    def print(self) -> None:
        """Writes the rows to standard output when the job runs on this machine."""
        query = self._query()
        self._job._statements.append(query + ";")

    def collect(self, *, program: str = "quorate") -> List[Row]:
        """Runs only this stream, on this machine, and returns its rows as decoded JSON: times,
        dates and bytes are strings."""
        query = self._query()
        script = [one for one in self._job._statements if one.startswith("CREATE")]
        with tempfile.TemporaryFile() as output:
            self._job._execute("\n".join([*script, query]), program, [], output)
            output.seek(0)
            return [json.loads(line) for line in output]

    def _then(self, step: str, function: Callable[[Row], Any],
              columns: Optional[Columns]) -> Stream:
        if not callable(function):
            raise TypeError(f"{step}() needs a function, not {function!r}")
        return replace(self, columns=self.columns if columns is None else _typed(columns),
                       _steps=(*self._steps, (step, function)))

    def _of(self, query: str, columns: Mapping[str, str], has_time: bool) -> Stream:
        return Stream(self._job, self._job._view(query), columns, columns, has_time)

    def _column(self, name: object) -> str:
        if not isinstance(name, str) or name not in self.columns:
            raise ValueError(f"the stream has no column {name!r}, only {list(self.columns)}")
        return name

    def _need_time(self, what: str) -> None:
        if not self.has_time:
            raise ValueError(f"{what} needs an event time: a source with time=, and no aggregate")

    def _query(self) -> str:
        return f"SELECT {_listed(self.columns)} FROM {self._view()}"

    def _view(self) -> str:
        """The name of a view with these rows. All steps so far run in one call of Python."""
        if not self._steps:
            return self._table
        is_list = any(step == "flat_map" for step, _ in self._steps)
        body, functions, depth = [], {}, 0
        for number, (step, function) in enumerate(self._steps, 1):
            name = f"_{step}_{number}"
            functions[name] = function
            body += ["    " * depth + line.format(name, skip="continue" if depth else "return")
                     for line in _STEPS[step]]
            depth += step == "flat_map"
            if step in ("map", "flat_map") and number < len(self._steps):
                body.append("    " * depth + "row = _step_copy(row)")
        body.append("    " * depth + ("yield dict.copy(row)" if is_list else "return row"))
        called = self._job._function(
            f"(given STRUCT({_declared(self._given)})) "
            f"RETURNS STRUCT({_declared(self.columns)}){'[]' if is_list else ''}", body, functions)
        call = f"{called}({_packed(self._given)})"
        time = f", {_TIME}" if self.has_time else ""
        values = ", ".join(f"made.{_quoted(name)} AS {_quoted(name)}" for name in self.columns)
        return self._job._view(
            f"SELECT {values}{time} FROM (SELECT {f'unnest({call})' if is_list else call} AS made"
            f"{time} FROM {self._table}) WHERE made IS NOT NULL")


@dataclass(frozen=True)
class KeyedStream:
    """Groups of rows."""
    _rows: Stream
    _keys: Tuple[str, ...]
    _window: Optional[Window] = None

    def window(self, window: Window) -> KeyedStream:
        self._rows._need_time("a window")
        if window.function == "session" and not self._keys:
            raise ValueError("sessions need a key: call key_by() before")
        return replace(self, _window=window)

    def aggregate(self, **aggregates: Aggregate) -> Stream:
        """A row for each group: its keys, window_start and window_end, and these columns. Without
        a window, the row of a key is updated as events come."""
        rows, table = self._rows, self._rows._view()
        columns = {key: rows.columns[key] for key in self._keys}
        if self._window is not None:
            columns.update(window_start="TIMESTAMP", window_end="TIMESTAMP")
            arguments = [table, _TIME, *map(_interval, self._window.lengths)]
            if self._window.function == "session":
                arguments.append(_packed(self._keys) if self._keys[1:] else _listed(self._keys))
            table = f"{self._window.function}({', '.join(arguments)})"
        values = [_quoted(name) for name in columns]
        groups = f" GROUP BY {', '.join(values)}" if values else ""
        for name, aggregate in aggregates.items():
            if name in columns:
                raise ValueError(f"the result has a column {name} already")
            value, columns[name] = self._value_of(aggregate)
            values.append(f"CAST({value} AS {columns[name]}) AS {_quoted(name)}")
        return rows._of(f"SELECT {', '.join(values)} FROM {table}{groups}", columns, False)

    def _value_of(self, aggregate: Aggregate) -> Tuple[str, str]:
        """An expression and its type."""
        rows = self._rows
        if not isinstance(aggregate.function, str):
            called = rows._job._function(
                f"(given STRUCT({_declared(rows.columns)})[]) RETURNS {aggregate.kind}",
                ["return _apply(row)"], {"_apply": aggregate.function})
            order = f" ORDER BY {_TIME}" if rows.has_time else ""
            return f"{called}(list({_packed(rows.columns)}{order}))", str(aggregate.kind)
        if aggregate.column is None:
            return f"{aggregate.function}(*)", str(aggregate.kind)
        kind = aggregate.kind or rows.columns[rows._column(aggregate.column)]
        if aggregate.function == "sum":  # a sum could overflow a narrow type
            kind = re.sub(r"(?i)^(TINYINT|SMALLINT|INTEGER|INT)$", "BIGINT", kind)
            kind = re.sub(r"(?i)^(DECIMAL|NUMERIC)\s*\(\s*\d+", "DECIMAL(38", kind)
        return f"{aggregate.function}({_quoted(rows._column(aggregate.column))})", kind
