# SPDX-License-Identifier: Apache-2.0
"""Runs one function of a script for the stream engine, with the standard library only.

process.h describes the messages, and kernel/functions.h the columns in them. In Apache Flink,
flink/java/PythonProcess.java sends the same messages.
"""

import array
import bisect
import collections
import collections.abc
import datetime
import decimal
import heapq
import itertools
import json
import linecache
import os
import pickle
import signal
import struct
import sys
import textwrap
import threading
import time
import traceback
import types
import urllib.parse

# The error text in the status of a job is limited to 4 KiB.
TRACEBACK_CHARACTERS = 3000
ROW_CHARACTERS = 300
GENERATOR_FLAG = 0x20
BATCH_ROWS = 2048
PROGRESS_SECONDS = 0.25
END_OF_TIME = 2**63 - 1
# The cache of a keyed function holds between one and two times this many keys.
CACHED_KEYS = 25_000
# A key with more entries or bytes is saved entry by entry.
SMALL_KEY_ENTRIES, SMALL_KEY_BYTES = 16, 1024

NUMBERS = {
    "TINYINT": "b",
    "SMALLINT": "h",
    "INTEGER": "i",
    "BIGINT": "q",
    "UTINYINT": "B",
    "USMALLINT": "H",
    "UINTEGER": "I",
    "UBIGINT": "Q",
    "FLOAT": "f",
    "DOUBLE": "d",
}
CONTAINERS = (dict, list, tuple, bytearray)
EPOCH = datetime.datetime(1970, 1, 1)
ZONED_EPOCH = EPOCH.replace(tzinfo=datetime.UTC)
MICROSECOND = datetime.timedelta(microseconds=1)
EXACT = decimal.Context(prec=100, rounding=decimal.ROUND_HALF_UP)


class Bytes:
    """Reads a message sequentially."""

    def __init__(self, message):
        self.view, self.at = memoryview(message), 0

    def take(self, size):
        self.at += size
        return self.view[self.at - size : self.at]

    def numbers(self, code, count):
        return self.take(count * struct.calcsize(code)).cast(code).tolist()


def pieces(whole, lengths):
    ends = list(itertools.accumulate(lengths))
    return [whole[begin:end] for begin, end in zip([0] + ends, ends)]


def require(values, *kinds):
    for kind in set(map(type, values)):
        if not issubclass(kind, kinds):
            raise TypeError(f"expected {kinds[0].__name__}, not {kind.__name__}")


def detached(value):
    """Returns a copy that shares no mutable object with the value."""
    if isinstance(value, dict):
        return {
            name: detached(one) if isinstance(one, CONTAINERS) else one
            for name, one in value.items()
        }
    if isinstance(value, (list, tuple)):
        return [detached(one) if isinstance(one, CONTAINERS) else one for one in value]
    return bytes(value) if isinstance(value, bytearray) else value


def detached_flat(value):
    return value.copy() if type(value) is dict else detached(value)


class Column:
    """Encodes and decodes a column. Subclasses handle the non-NULL values of one type."""

    # Copies a result as soon as it is returned: results are encoded per batch, and the function
    # may modify an object before then. None if the values are immutable.
    detach = None

    def read(self, source, count):
        if source.take(1)[0] == 0:
            return self.read_values(source, count)
        marks = bytes(source.take(count))
        values = iter(self.read_values(source, sum(marks)))
        return [next(values) if mark else None for mark in marks]

    def write(self, values):
        valid = [value for value in values if value is not None]
        if len(valid) == len(values):
            return b"\0" + self.write_values(valid)
        return b"\1" + bytes([value is not None for value in values]) + self.write_values(valid)


class Numbers(Column):
    def __init__(self, code):
        self.code = code

    def read_values(self, source, count):
        return source.numbers(self.code, count)

    def write_values(self, values):
        return array.array(self.code, values).tobytes()


class Times(Numbers):
    """Nearly every stream has such a column, so it avoids a function call for each value."""

    def __init__(self, epoch):
        super().__init__("q")
        self.epoch = epoch

    def read_values(self, source, count):
        epoch = self.epoch
        return [epoch + MICROSECOND * micros for micros in super().read_values(source, count)]

    def write_values(self, values):
        require(values, datetime.datetime)
        spans = [one - (EPOCH if one.utcoffset() is None else ZONED_EPOCH) for one in values]
        return super().write_values([span // MICROSECOND for span in spans])


class WideNumbers(Column):
    def __init__(self, size):
        self.size = size

    def read_values(self, source, count):
        return [int.from_bytes(source.take(self.size), "little", signed=True) for _ in range(count)]

    def write_values(self, values):
        return b"".join([int.to_bytes(one, self.size, "little", signed=True) for one in values])


class Texts(Column):
    def __init__(self, is_binary):
        self.is_binary = is_binary
        self.detach = detached if is_binary else None

    def read_values(self, source, count):
        lengths = source.numbers("I", count)
        whole = bytes(source.take(sum(lengths)))
        if self.is_binary:
            return pieces(whole, lengths)
        if whole.isascii():
            return pieces(whole.decode(), lengths)
        return [piece.decode() for piece in pieces(whole, lengths)]

    def write_values(self, values):
        require(values, *((bytes, bytearray) if self.is_binary else (str,)))
        if not self.is_binary and (whole := "".join(values)).isascii():
            return array.array("I", map(len, values)).tobytes() + whole.encode()
        encoded = values if self.is_binary else list(map(str.encode, values))
        return array.array("I", map(len, encoded)).tobytes() + b"".join(encoded)


class Lists(Column):
    def __init__(self, element):
        self.element, self.detach = element, detached

    def read_values(self, source, count):
        lengths = source.numbers("I", count)
        return pieces(self.element.read(source, sum(lengths)), lengths)

    def write_values(self, values):
        require(values, list, tuple)
        elements = list(itertools.chain.from_iterable(values))
        return array.array("I", map(len, values)).tobytes() + self.element.write(elements)


class Structs(Column):
    def __init__(self, fields):
        self.fields = fields
        self.detach = detached if any(one.detach for one in fields.values()) else detached_flat
        # A dict literal is three times as fast as dict(zip()).
        names = [f"v{i}" for i in range(len(fields))]
        items = ", ".join(f"{field!r}: {name}" for field, name in zip(fields, names))
        self.make = eval(f"lambda {', '.join(names)}: {{{items}}}")

    def read_values(self, source, count):
        return list(map(self.make, *[field.read(source, count) for field in self.fields.values()]))

    def write_values(self, values):
        require(values, dict)
        unknown = set().union(*values).difference(self.fields)
        if unknown:
            raise TypeError(f"the type has no field {unknown.pop()!r}, only {list(self.fields)}")
        return b"".join(
            [
                field.write(list(map(dict.get, values, itertools.repeat(name))))
                for name, field in self.fields.items()
            ]
        )


class Converted(Column):
    """A type that is encoded as another type, with conversions in both directions."""

    def __init__(self, kept, load, store, detach=None):
        self.kept, self.load, self.store, self.detach = kept, load, store, detach

    def read_values(self, source, count):
        return list(map(self.load, self.kept.read_values(source, count)))

    def write_values(self, values):
        return self.kept.write_values(list(map(self.store, values)))


def store_boolean(value):
    if value not in (True, False):
        raise TypeError(f"expected bool, not {type(value).__name__}")
    return int(value)


def store_map(value):
    if None in dict.keys(value):
        raise TypeError("a key of a MAP must not be None")
    return [{"key": key, "value": one} for key, one in value.items()]


def decimals(size, width, scale):
    def store(value):
        scaled = EXACT.scaleb(decimal.Decimal(str(value)), scale)
        number = int(scaled)
        if number != scaled or abs(number) >= 10**width:
            raise OverflowError(f"{value} does not fit into DECIMAL({width}, {scale})")
        return number

    return Converted(WideNumbers(size), lambda number: EXACT.scaleb(number, -scale), store)


def uuids():
    import uuid  # slow, and seldom needed

    return Converted(
        WideNumbers(16),
        lambda number: uuid.UUID(int=number + 2**127),
        lambda value: uuid.UUID(str(value)).int - 2**127,
    )


COLUMNS = {
    "BOOLEAN": lambda: Converted(Numbers("B"), bool, store_boolean),
    "HUGEINT": lambda: WideNumbers(16),
    "DECIMAL": decimals,
    "UUID": uuids,
    "VARCHAR": lambda: Texts(False),
    "BLOB": lambda: Texts(True),
    "JSON": lambda: Converted(
        Texts(False),
        json.loads,
        json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode,
        detached,
    ),
    "DATE": lambda: Converted(
        Numbers("i"),
        lambda days: EPOCH.date() + datetime.timedelta(days),
        lambda day: datetime.date.toordinal(day) - EPOCH.toordinal(),
    ),
    "TIMESTAMP": lambda: Times(EPOCH),
    "TIMESTAMPTZ": lambda: Times(ZONED_EPOCH),
    "LIST": lambda element: Lists(column_of(element)),
    "STRUCT": lambda fields: Structs(
        {urllib.parse.unquote(name): column_of(kind) for name, kind in fields.items()}
    ),
    "MAP": lambda key, value: Converted(
        Lists(Structs({"key": column_of(key), "value": column_of(value)})),
        lambda pairs: {pair["key"]: pair["value"] for pair in pairs},
        store_map,
        detached,
    ),
}


def column_of(kind):
    return Numbers(NUMBERS[kind[0]]) if kind[0] in NUMBERS else COLUMNS[kind[0]](*kind[1:])


def shown(error):
    """Returns the traceback, without the frames of this program and of the job builder."""
    report = traceback.TracebackException.from_exception(error)
    report.stack[:] = [
        frame
        for frame in report.stack
        if frame.filename != "<string>" and not frame.name.startswith("_step_")
    ]
    return "".join(report.format()).rstrip()[-TRACEBACK_CHARACTERS:]


class Failed(Exception):
    """An error whose text is sent to the engine unchanged."""


def text_of(error):
    return str(error) if isinstance(error, Failed) else shown(error)


def hashable(key):
    """Returns a value that is equal for equal SQL values, and can be the key of a dict."""
    if isinstance(key, dict):
        return tuple(sorted([(repr(name), hashable(one)) for name, one in key.items()]))
    if isinstance(key, list):
        return tuple(map(hashable, key))
    return key if key == key else (float, "NaN")


class Function:
    def __init__(self, description):
        self.result, *self.parameters = map(column_of, description["signature"])
        self.on_error = description["on_error"] or "fail"
        self.takes_lists = description["takes_lists"]
        self.is_step, self.key = description["is_step"], description["key"]
        self.failures, self.first_failure, self.errors = 0, "", {}
        # These change whenever a call returns. Appending to a list is cheaper than counting.
        self.calls, self.values = 0, []
        self.threads = None
        if description["concurrency"] > 1:
            import concurrent.futures

            self.threads = concurrent.futures.ThreadPoolExecutor(description["concurrency"])
        if self.on_error == "return":
            self.result = self.result.fields["value"]
        self.module = self.load(description)
        self.call = function = self.module[description["name"]]
        self.detach = self.result.detach
        if getattr(getattr(function, "__code__", None), "co_flags", 0) & GENERATOR_FLAG:
            is_list = isinstance(self.result, Lists) and not self.takes_lists
            given = self.result.element if is_list else self.result
            detach, self.detach = given.detach or (lambda value: value), None
            self.call = lambda *arguments: list(map(detach, function(*arguments)))

    @staticmethod
    def load(description):
        """Runs the source so that tracebacks show the line numbers of the script, and returns its
        global variables."""
        name, script = description["name"], description["script"]
        source = "\n" * (description["line"] - 1) + textwrap.dedent(description["source"])
        linecache.cache[script] = (len(source), None, source.splitlines(True), script)
        module = sys.modules["quorate_function"] = types.ModuleType("quorate_function")
        exec(compile(source, script, "exec"), vars(module))
        if not callable(vars(module).get(name)):
            raise Failed(f"its source must define the function: def {name}(...)")
        return vars(module)

    def progress(self):
        return self.calls, len(self.values)

    def respond(self, request):
        self.failures, self.first_failure = 0, ""
        result = self.execute(Bytes(request))
        first = self.first_failure.encode(errors="replace")
        return struct.pack("=BII", 0, self.failures, len(first)) + first + result

    def read_arguments(self, source):
        count = source.numbers("I", 1)[0]
        return [parameter.read(source, count) for parameter in self.parameters], count

    def execute(self, source):
        return self.evaluate(*self.read_arguments(source))

    def evaluate(self, columns, count):
        """Returns the encoded results."""
        self.failures, self.first_failure, self.errors = 0, "", {}
        values = self.call_lists(columns, count) if self.takes_lists else None
        if values is None:
            values = (self.call_concurrently if self.threads else self.call_rows)(columns, count)
        encoded = self.encode(self.result, values, lambda row: [one[row] for one in columns])
        if self.on_error != "return":
            return encoded
        return b"\0" + encoded + Texts(False).write(list(map(self.errors.get, range(count))))

    def call_lists(self, columns, count):
        """Calls the function with whole columns. Unless errors end the job, a failure returns None,
        and the caller retries row by row. The function then gets copies, which it may modify."""
        retries = self.on_error != "fail"
        try:
            return self.call_with(list(map(detached if retries else list, columns)), count)
        except Exception:
            if retries:
                return None
            raise

    def call_with(self, columns, count):
        values = self.call(*columns)
        values = values.tolist() if hasattr(values, "tolist") else values
        values = list(map(self.detach, values) if self.detach else values)
        if len(values) != count:
            raise ValueError(f"the function got {count} rows, and returned {len(values)} values")
        return values

    def call_rows(self, columns, count):
        def call_one(*row):
            return self.call_with([[value] for value in row], 1)[0]

        call = call_one if self.takes_lists else self.call
        calls = map(call, *columns) if columns else itertools.starmap(call, [()] * count)
        calls = map(self.detach, calls) if self.detach else calls
        values = self.values = []
        while len(values) < count:
            try:
                values.extend(calls)  # keeps the values before an exception
                if len(values) < count:
                    raise RuntimeError("the function raised StopIteration")
            except Exception as error:
                self.fail(error, [column[len(values)] for column in columns], len(values))
                values.append(None)
        return values

    def call_concurrently(self, columns, count):
        """One thread makes all calls for a key, in the order of their rows."""
        arguments = list(zip(*columns)) if columns else [()] * count
        rows_by_key, values, errors = {}, [None] * count, {}
        for row, given in enumerate(arguments):
            key = row if self.key is None else hashable(given[self.key])
            rows_by_key.setdefault(key, []).append(row)

        def call_in_order(rows):
            for row in rows:
                if errors and self.on_error == "fail":
                    return
                try:
                    value = self.call(*arguments[row])
                    values[row] = self.detach(value) if self.detach else value
                except Exception as error:
                    errors[row] = error
                self.calls += 1

        list(self.threads.map(call_in_order, rows_by_key.values()))
        for row in sorted(errors):
            self.fail(errors[row], arguments[row], row)
        return values

    def encode(self, column, values, arguments_of):
        try:
            return column.write(values)
        except Exception:
            pass
        for row, value in enumerate(values):
            try:
                column.write([value])
            except Exception as error:
                wanted = "columns of the step" if self.is_step else "type after RETURNS"
                self.fail(
                    Failed(
                        f"its result {repr(value)[:ROW_CHARACTERS]} does not fit the "
                        f"{wanted}: {error}"
                    ),
                    arguments_of(row),
                    row,
                )
                values[row] = None
        return column.write(values)

    def fail(self, error, arguments, row=None):
        """Handles a failed call as the option on_error says."""
        if self.on_error == "return":
            text = str(error) if isinstance(error, Failed) else f"{type(error).__name__}: {error}"
            self.errors[row] = text.encode(errors="replace").decode()
            return
        self.failures += 1
        if self.failures == 1:
            listed = ", ".join(map(repr, arguments))[:ROW_CHARACTERS]
            self.first_failure = f"{text_of(error)}\nThe arguments were: {listed}"
        if self.on_error == "fail":
            raise Failed(
                self.first_failure
                + (
                    '\nTo drop such rows, create the job with on_error="skip"'
                    if self.is_step
                    else "\nTo get NULL for such rows, create the function WITH (on_error = 'skip')"
                )
            )


def id_of(key):
    """Returns equal texts for equal SQL values. Checkpoints have them, so they must not change."""
    if isinstance(key, dict):
        fields = sorted([f"{id_of(name)}:{id_of(one)}" for name, one in key.items()])
        return "{" + ",".join(fields) + "}"
    if isinstance(key, list):
        return "[" + ",".join(map(id_of, key)) + "]"
    if isinstance(key, bool) or isinstance(key, float) and key.is_integer():
        return ascii(int(key))
    return ascii(key) if isinstance(key, (str, int, bytes)) else str(key)


class Parts:
    """Assigns a part to each entry of a large key. An entry is (False, name) or (True, time)."""

    def __init__(self):
        self.numbers = {}  # by entry: the number of its part, and its rank in the order of the dict
        self.changed = {}  # by number: the entry, or None if the part is free now
        self.free, self.count, self.next_rank = [], 1, 0

    def touch(self, entry):
        if entry not in self.numbers:
            if not self.free:
                self.free.append(self.count)
                self.count += 1
            self.numbers[entry] = self.free.pop(), self.next_rank
            self.next_rank += 1
        self.changed[self.numbers[entry][0]] = entry

    def remove(self, entry):
        self.free.append(self.numbers.pop(entry)[0])
        self.changed[self.free[-1]] = None


class KeyState(collections.abc.MutableMapping):
    """The state of one key. The function sees it as a dict. Times are microseconds since 1970."""

    __slots__ = ("id", "key", "entries", "timers", "last_call", "parts")
    IMMUTABLE = frozenset((int, float, str, bytes, bool, type(None), datetime.datetime))

    def __init__(self, key_id, key):
        self.id, self.key, self.entries, self.last_call = key_id, key, {}, 0
        self.timers = []  # sorted
        self.parts = None  # None while the key is small

    def __getitem__(self, name):
        value = self.entries[name]
        if self.parts and type(value) not in self.IMMUTABLE:  # the function may modify it in place
            self.parts.touch((False, name))
        return value

    def __setitem__(self, name, value):
        self.entries[name] = value
        if self.parts:
            self.parts.touch((False, name))

    def __delitem__(self, name):
        del self.entries[name]
        if self.parts:
            self.parts.remove((False, name))

    def __contains__(self, name):
        return name in self.entries

    def __iter__(self):
        return iter(self.entries)

    def __len__(self):
        return len(self.entries)

    def __repr__(self):
        return repr(self.entries)

    def clear(self):
        for name in list(self.entries):
            del self[name]

    def _change_timer(self, due, is_set):
        at = bisect.bisect_left(self.timers, due)
        if is_set != (self.timers[at : at + 1] == [due]):
            self.timers[at : at + (not is_set)] = [due] * is_set
            if self.parts:
                (self.parts.touch if is_set else self.parts.remove)((True, due))

    def _load(self, parts):
        self.key, self.last_call, *small = pickle.loads(parts[0])
        if small:
            self.entries, self.timers = small
            return
        large = self.parts = Parts()
        large.count = len(parts)
        large.free = [number for number, part in enumerate(parts) if not part]
        used = [(*pickle.loads(one), number) for number, one in enumerate(parts) if number and one]
        for rank, is_timer, name, value, number in sorted(used):
            large.numbers[is_timer, name], large.next_rank = (number, rank), rank + 1
            if is_timer:
                self.timers.append(name)
            else:
                self.entries[name] = value
        self.timers.sort()

    def _save(self):
        """Returns the key as the response `done` has it."""
        size, count, changed = len(self.entries) + len(self.timers), 0, []
        if size == 0:
            self.parts = None
        elif self.parts is None and size <= SMALL_KEY_ENTRIES:
            whole = self._pickled((self.key, self.last_call, self.entries, self.timers))
            count, changed = 1, [(0, whole)]
        if size > 0 and (not changed or size > 1 and len(changed[0][1]) > SMALL_KEY_BYTES):
            changed = self._changed_parts()
            count = self.parts.count
        time = self.timers[0] if self.timers else self.last_call
        saved = [
            struct.pack("=I", len(self.id)),
            self.id.encode(),
            struct.pack("=?qII", bool(self.timers), time, count, len(changed)),
        ]
        for number, part in changed:
            saved += struct.pack("=II", number, len(part)), part
        return b"".join(saved)

    def _changed_parts(self):
        if self.parts is None:
            self.parts = Parts()
            for name in self.entries:
                self.parts.touch((False, name))
            for due in self.timers:
                self.parts.touch((True, due))
        changed = [(0, self._pickled((self.key, self.last_call)))]
        for number, entry in self.parts.changed.items():
            changed.append(
                (
                    number,
                    b""
                    if entry is None
                    else self._pickled(
                        (
                            self.parts.numbers[entry][1],
                            *entry,
                            None if entry[0] else self.entries[entry[1]],
                        )
                    ),
                )
            )
        self.parts.changed = {}
        return changed

    def _pickled(self, fields):
        try:
            return pickle.dumps(fields, 4)
        except Exception:
            for name, value in self.entries.items():
                try:
                    pickle.dumps((name, value), 4)
                except Exception as error:
                    raise Failed(f"state[{name!r}] cannot be pickled: {error}") from None
            raise


class Context:
    """The last argument of a keyed function: `key`, `state`, `time`, and the timers of the key."""

    __slots__ = ("key", "state", "_now", "_function")

    def __init__(self, function):
        self._function = function

    def __repr__(self):
        return f"<key {self.key!r} at {self.time}>"

    @property
    def time(self):
        return EPOCH + MICROSECOND * self._now

    def set_timer(self, when):
        function, due = self._function, self._micros(when)
        if function.on_timer is None:
            raise Failed("set_timer() needs a function on_timer")
        if not function.has_ended:
            self.state._change_timer(due, True)

    def cancel_timer(self, when):
        self.state._change_timer(self._micros(when), False)

    @staticmethod
    def _micros(when):
        require([when], datetime.datetime)
        return (when - (EPOCH if when.utcoffset() is None else ZONED_EPOCH)) // MICROSECOND


class KeyedFunction(Function):
    """A function with state and timers for each key (operators/keyed_function.h)."""

    def __init__(self, description):
        super().__init__(description)
        self.parameters[0] = Numbers("q")  # the event time
        self.on_row, self.on_timer = self.module[description["name"]], self.module.get("on_timer")
        self.context, self.now = Context(self), -END_OF_TIME
        self.recent, self.older = {}, {}  # the cached keys, by id
        self.has_ended = False  # no row will follow, so timers must not set new ones for ever
        # The other fields belong to the current request `process`.
        self.until, self.ttl, self.is_last = 0, 0, False
        self.rows, self.used, self.missing, self.rows_by_id = [], {}, [], {}
        self.timers = []  # a heap of (time, id), in which entries may be outdated
        self.results = []  # (time, value, arguments)

    def execute(self, source):
        return (self.upgrade, self.begin, self.load_keys)[source.take(1)[0]](source)

    @staticmethod
    def read_list(source, is_binary=False):
        return Texts(is_binary).read_values(source, source.numbers("I", 1)[0])

    def upgrade(self, source):
        """Converts the state of 0.2.0: a pickle for each value, timer and time of the last call."""
        states = {}
        for _, key, kind, name, value in sorted(map(self.unpickle, self.read_list(source, True))):
            key_id = id_of(key)
            if key_id not in states:
                states[key_id] = KeyState(key_id, key)
            if kind == 0:
                states[key_id][name] = value
            elif kind == 1:
                states[key_id]._change_timer(name, True)
            else:
                states[key_id].last_call = value
            self.calls += 1
        return self.done(states, [-1] * len(states))

    def unpickle(self, entry):
        self.calls += 1
        return pickle.loads(entry)

    def begin(self, source):
        self.until, self.ttl, self.is_last = struct.unpack("=qq?", source.take(17))
        if len(self.recent) > CACHED_KEYS:
            self.recent, self.older = {}, self.recent
        for key_id in self.read_list(source):
            self.recent.pop(key_id, None)
            self.older.pop(key_id, None)
        rows_by_id = self.rows_by_id = dict.fromkeys(self.read_list(source), -1)
        columns = self.read_arguments(source)[0] if source.at < len(source.view) else [[], []]
        keys = columns[1]
        ids = list(map(ascii if set(map(type, keys)) <= {int, str} else id_of, keys))
        rows_by_id.update(zip(ids, itertools.count()))
        self.rows, self.used, self.missing = zip(ids, *columns), {}, []
        for key_id, row in rows_by_id.items():
            state = self.recent.get(key_id)
            if state is None and (state := self.older.pop(key_id, None)) is None:
                state = KeyState(key_id, detached(keys[row]) if row >= 0 else None)
                self.missing.append(state)
            self.used[key_id] = self.recent[key_id] = state
        if not self.missing:
            return self.process()
        ids = [state.id for state in self.missing]
        return (
            struct.pack("=BI", 0, len(ids))
            + Texts(False).write_values(ids)
            + Numbers("i").write_values(map(rows_by_id.get, ids))
        )

    def load_keys(self, source):
        counts = source.numbers("I", len(self.missing))
        for state, parts in zip(self.missing, pieces(self.read_list(source, True), counts)):
            if parts:
                state._load(parts)
                self.calls += 1
        return self.process()

    def process(self):
        self.timers = sorted(
            [
                (state.timers[0], key_id)
                for key_id, state in self.used.items()
                if state.timers and state.timers[0] < self.until
            ]
        )
        for key_id, now, key, *arguments in self.rows:
            if self.timers:
                self.fire_timers(now)
            state = self.used[key_id]
            if self.ttl and state.last_call < now - self.ttl and not state.timers:
                state.clear()
            self.invoke(self.on_row, now, state, key, arguments)
        self.has_ended = self.is_last
        self.fire_timers(self.until)
        return self.done(self.used, self.rows_by_id.values())

    def fire_timers(self, before):
        while self.timers and self.timers[0][0] < before:
            due, key_id = heapq.heappop(self.timers)
            state = self.used[key_id]
            if state.timers[:1] != [due]:
                continue
            if self.on_timer is None:
                raise Failed("its state has timers, so it needs a function on_timer")
            state._change_timer(due, False)
            # A timer that was set for the past fires at the time of the call that set it.
            self.invoke(self.on_timer, max(due, self.now), state, detached(state.key), ())

    def invoke(self, function, now, state, key, arguments):
        context, detach = self.context, self.result.element.detach
        context.key, context.state = key, state
        context._now = self.now = state.last_call = now
        try:
            self.results += [
                (now, detach(one) if detach else one, arguments)
                for one in function(*arguments, context) or ()
            ]
        except Exception as error:
            self.fail(error, (*arguments, context))
        if state.timers and state.timers[0] < self.until:
            heapq.heappush(self.timers, (state.timers[0], state.id))
        self.calls += 1

    def done(self, states, row_indexes):
        parts = [struct.pack("=BI", 1, len(states)), Numbers("i").write_values(row_indexes)]
        results, self.results = self.results, []
        for state in states.values():
            parts.append(state._save())
            self.calls += 1
        for begin in range(0, len(results), BATCH_ROWS):
            times, values, arguments = zip(*results[begin : begin + BATCH_ROWS])
            parts += [
                struct.pack("=I", len(times)),
                Numbers("q").write(times),
                self.encode(self.result.element, list(values), arguments.__getitem__),
            ]
        return b"".join(parts)


def confine():
    """Makes this process die with the engine, and denies it the memory of other processes.

    A process in a Landlock domain cannot trace or inspect processes outside, even as root. Since
    version 6 it cannot signal them either. A domain needs a rule for files; ours allows all.
    """
    try:
        import ctypes
    except ImportError:
        return
    libc = ctypes.CDLL(None)

    def call(function, *arguments):
        return function(*[ctypes.c_long(one) if type(one) is int else one for one in arguments])

    set_death_signal, no_new_privileges = 1, 38
    create_ruleset, add_rule, restrict_self = 444, 445, 446
    ask_version, path_beneath, move_files, scope_signal = 1, 1, 1 << 13, 1 << 1
    call(libc.prctl, set_death_signal, int(signal.SIGKILL), 0, 0, 0)
    call(libc.prctl, no_new_privileges, 1, 0, 0, 0)
    version = call(libc.syscall, create_ruleset, None, 0, ask_version)
    rules = struct.pack("QQQ", move_files, 0, scope_signal if version >= 6 else 0)
    ruleset = call(libc.syscall, create_ruleset, rules, len(rules), 0)
    if ruleset >= 0:
        root = os.open("/", os.O_PATH)
        call(libc.syscall, add_rule, ruleset, path_beneath, struct.pack("=Qi", move_files, root), 0)
        call(libc.syscall, restrict_self, ruleset, 0)
        os.close(root)
        os.close(ruleset)


class Connection:
    """The channel to the engine (process.h). Java can only pass the standard streams."""

    def __init__(self):
        if sys.argv[1:] == ["--stdio"]:
            requests, responses = os.dup(0), os.dup(1)
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(2, 1)
        else:
            os.set_inheritable(3, False)
            requests = responses = 3
        self.requests = open(requests, "rb", closefd=False)
        self.responses = open(responses, "wb", closefd=False)
        self.lock = threading.Lock()
        self.is_awaited = False  # the engine waits for a response

    def receive(self):
        head = self.requests.read(8)
        self.is_awaited = True
        return head and self.requests.read(struct.unpack("Q", head)[0])

    def respond(self, response):
        with self.lock:
            self.is_awaited = False
            self.send(response)

    def send(self, message):
        self.responses.write(struct.pack("Q", len(message)) + message)
        self.responses.flush()

    def report_progress(self, function):
        """Runs on a thread of its own."""
        last = None
        while True:
            time.sleep(PROGRESS_SECONDS)
            with self.lock:
                if self.is_awaited and function.progress() != last:
                    self.send(b"")
                last = function.progress()


def main():
    confine()
    engine, function = Connection(), None
    while request := engine.receive():
        try:
            if function is None:
                description = json.loads(request)
                function = (KeyedFunction if description["is_keyed"] else Function)(description)
                threading.Thread(
                    target=engine.report_progress, args=[function], daemon=True
                ).start()
                response = bytes(9)
            else:
                response = function.respond(request)
        except BaseException as error:  # also sys.exit()
            response = b"\1" + text_of(error).encode(errors="replace")
        engine.respond(response)


if __name__ == "__main__":
    main()
