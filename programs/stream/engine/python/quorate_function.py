# SPDX-License-Identifier: Apache-2.0
"""Runs one function of a script for the stream engine, with the standard library only.

process.h describes the messages, and engine/kernel/functions.h the columns in them. Apache Flink
loads this program too, and uses FlinkFunction.
"""
import array
import datetime
import decimal
import itertools
import json
import linecache
import os
import signal
import socket
import struct
import sys
import textwrap
import traceback
import types
import urllib.parse

# The error text in the status of a job is limited to 4 KiB.
TRACEBACK_CHARACTERS = 3000
ROW_CHARACTERS = 300
GENERATOR_FLAG = 0x20

NUMBERS = {"TINYINT": "b", "SMALLINT": "h", "INTEGER": "i", "BIGINT": "q", "UTINYINT": "B",
           "USMALLINT": "H", "UINTEGER": "I", "UBIGINT": "Q", "FLOAT": "f", "DOUBLE": "d"}
CONTAINERS = (dict, list, tuple, bytearray)
EPOCH = datetime.datetime(1970, 1, 1)
ZONED_EPOCH = EPOCH.replace(tzinfo=datetime.timezone.utc)
MICROSECOND = datetime.timedelta(microseconds=1)
EXACT = decimal.Context(prec=100, rounding=decimal.ROUND_HALF_UP)


class Bytes:
    """Reads a message sequentially."""

    def __init__(self, message):
        self.view, self.at = memoryview(message), 0

    def take(self, size):
        self.at += size
        return self.view[self.at - size:self.at]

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
        return {name: detached(one) if isinstance(one, CONTAINERS) else one
                for name, one in value.items()}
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
        return b"".join([field.write(list(map(dict.get, values, itertools.repeat(name))))
                         for name, field in self.fields.items()])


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
        if number != scaled or abs(number) >= 10 ** width:
            raise OverflowError(f"{value} does not fit into DECIMAL({width}, {scale})")
        return number
    return Converted(WideNumbers(size), lambda number: EXACT.scaleb(number, -scale), store)


def uuids():
    import uuid  # slow, and seldom needed
    return Converted(WideNumbers(16), lambda number: uuid.UUID(int=number + 2 ** 127),
                     lambda value: uuid.UUID(str(value)).int - 2 ** 127)


COLUMNS = {
    "BOOLEAN": lambda: Converted(Numbers("B"), bool, store_boolean),
    "HUGEINT": lambda: WideNumbers(16),
    "DECIMAL": decimals,
    "UUID": uuids,
    "VARCHAR": lambda: Texts(False),
    "BLOB": lambda: Texts(True),
    "JSON": lambda: Converted(Texts(False), json.loads,
                              json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode,
                              detached),
    "DATE": lambda: Converted(Numbers("i"), lambda days: EPOCH.date() + datetime.timedelta(days),
                              lambda day: datetime.date.toordinal(day) - EPOCH.toordinal()),
    "TIMESTAMP": lambda: Times(EPOCH),
    "TIMESTAMPTZ": lambda: Times(ZONED_EPOCH),
    "LIST": lambda element: Lists(column_of(element)),
    "STRUCT": lambda fields: Structs({urllib.parse.unquote(name): column_of(kind)
                                      for name, kind in fields.items()}),
    "MAP": lambda key, value: Converted(
        Lists(Structs({"key": column_of(key), "value": column_of(value)})),
        lambda pairs: {pair["key"]: pair["value"] for pair in pairs}, store_map, detached),
}


def column_of(kind):
    return Numbers(NUMBERS[kind[0]]) if kind[0] in NUMBERS else COLUMNS[kind[0]](*kind[1:])


def shown(error):
    """Returns the traceback, without the frames of this program and of the job builder."""
    report = traceback.TracebackException.from_exception(error)
    report.stack[:] = [frame for frame in report.stack if frame.filename != "<string>"
                       and not frame.name.startswith("_step_")]
    return "".join(report.format()).rstrip()[-TRACEBACK_CHARACTERS:]


class Failed(Exception):
    """An error whose text is sent to the engine unchanged."""


class Function:
    def __init__(self, description):
        self.result, *self.parameters = map(column_of, description["signature"])
        self.skips, self.takes_lists = description["skips"], description["takes_lists"]
        self.is_step = description["is_step"]
        self.failures, self.first_failure = 0, ""
        self.call = function = self.load(description)
        self.detach = self.result.detach
        if getattr(getattr(function, "__code__", None), "co_flags", 0) & GENERATOR_FLAG:
            is_list = isinstance(self.result, Lists) and not self.takes_lists
            given = self.result.element if is_list else self.result
            detach, self.detach = given.detach or (lambda value: value), None
            self.call = lambda *arguments: list(map(detach, function(*arguments)))

    @staticmethod
    def load(description):
        """Compiles the function so that tracebacks show the line numbers of the script."""
        name, script = description["name"], description["script"]
        source = "\n" * (description["line"] - 1) + textwrap.dedent(description["source"])
        linecache.cache[script] = (len(source), None, source.splitlines(True), script)
        module = sys.modules["quorate_function"] = types.ModuleType("quorate_function")
        exec(compile(source, script, "exec"), vars(module))
        if not callable(vars(module).get(name)):
            raise Failed(f"its source must define the function: def {name}(...)")
        return vars(module)[name]

    def respond(self, request):
        source = Bytes(request)
        count = source.numbers("I", 1)[0]
        columns = [parameter.read(source, count) for parameter in self.parameters]
        result = self.evaluate(columns, count)
        first = self.first_failure.encode(errors="replace")
        return struct.pack("=BII", 0, self.failures, len(first)) + first + result

    def evaluate(self, columns, count):
        """Returns the encoded results."""
        self.failures, self.first_failure = 0, ""
        values = self.call_lists(columns, count) if self.takes_lists else None
        if values is None:
            values = self.call_rows(columns, count)
        try:
            return self.result.write(values)
        except Exception:
            return self.result.write([self.checked(value, columns, row)
                                      for row, value in enumerate(values)])

    def call_lists(self, columns, count):
        """Calls the function with whole columns. With on_error = 'skip', a failure returns None,
        and the caller retries row by row. The function then gets copies, which it may modify."""
        try:
            return self.call_with(list(map(detached if self.skips else list, columns)), count)
        except Exception:
            if self.skips:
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
        values = []
        while len(values) < count:
            try:
                values.extend(calls)  # keeps the values before an exception
                if len(values) < count:
                    raise RuntimeError("the function raised StopIteration")
            except Exception as error:
                self.fail(lambda: shown(error), columns, len(values))
                values.append(None)
        return values

    def checked(self, value, columns, row):
        try:
            self.result.write([value])
            return value
        except Exception as error:
            wanted = "columns of the step" if self.is_step else "type after RETURNS"
            return self.fail(lambda: f"its result {repr(value)[:ROW_CHARACTERS]} does not fit the "
                                     f"{wanted}: {error}", columns, row)

    def fail(self, describe, columns, row):
        self.failures += 1
        if self.failures == 1:
            arguments = ", ".join(repr(column[row]) for column in columns)
            self.first_failure = f"{describe()}\nThe arguments were: {arguments[:ROW_CHARACTERS]}"
        if not self.skips:
            raise Failed(self.first_failure + (
                '\nTo drop such rows, create the job with on_error="skip"' if self.is_step else
                "\nTo get NULL for such rows, create the function WITH (on_error = 'skip')"))


def unpack(text, readers):
    """Returns the elements of a packed struct or list (flink/planner/expression.h)."""
    elements = sorted([one.partition("=") for one in text.split(",")[:-1]], key=lambda one: one[0])
    return [read(one.replace("%3D", "=").replace("%2C", ",").replace("%25", "%")) if mark else None
            for read, (_, mark, one) in zip(readers, elements)]


def pack(values, writers):
    return "".join(["," if value is None else "=%s," % write(value).replace("%", "%25")
                    .replace(",", "%2C").replace("=", "%3D")
                    for write, value in zip(writers, values)])


def write_huge(number):
    if abs(number) >= 10 ** 38:  # Flink would read it as NULL
        raise Failed(f"its result {number} has more than the 38 digits that Flink supports")
    return str(number)


TEXT_CODECS = {
    "BOOLEAN": (lambda text: text.upper() == "TRUE", str),
    "HUGEINT": (int, write_huge),
    "DOUBLE": (float, json.dumps),  # it spells NaN and Infinity as Java does
    "DECIMAL": (decimal.Decimal, "{:f}".format),
    "VARCHAR": (str, str),
    "JSON": (json.loads, json.JSONEncoder(separators=(",", ":")).encode),
    "DATE": (datetime.date.fromisoformat, str),
    "TIMESTAMP": (datetime.datetime.fromisoformat, str),
    **dict.fromkeys(["TINYINT", "SMALLINT", "INTEGER", "BIGINT"], (int, str)),
}


def text_codec(kind):
    """Returns the functions that read and write a value in the form of Flink's casts to text."""
    if kind[0] == "LIST":
        readers, writers = map(itertools.repeat, text_codec(kind[1]))
        return lambda text: unpack(text, readers), lambda values: pack(values, writers)
    if kind[0] == "STRUCT":
        names = list(map(urllib.parse.unquote, kind[1]))
        readers, writers = zip(*map(text_codec, kind[1].values()))
        return (lambda text: dict(zip(names, unpack(text, readers))),
                lambda row: pack(row.values(), writers))
    return TEXT_CODECS[kind[0]]


class FlinkFunction:
    """Calls a function for one row. The result passes through the engine's encoding, so that it is
    checked and converted by the same rules."""

    def __init__(self, description, count_skipped):
        self.label, self.count_skipped = description["label"], count_skipped
        self.has_skipped = False
        result, *parameters = map(text_codec, description["signature"])
        self.write, self.readers = result[1], [read for read, _ in parameters]
        self.function = self.reporting(Function, description)

    def __call__(self, arguments):
        """`arguments` is None for a row that must not reach the function."""
        return None if arguments is None else self.reporting(self.call, arguments)

    def call(self, arguments):
        function = self.function
        encoded = function.evaluate([[one] for one in unpack(arguments, self.readers)], 1)
        if function.failures:
            self.count_skipped()
            if not self.has_skipped:
                print(f"{self.label} has skipped a row:\n{function.first_failure}", file=sys.stderr)
            self.has_skipped = True
        value, = function.result.read(Bytes(encoded), 1)
        return None if value is None else self.write(value)

    def reporting(self, call, argument):
        try:
            return call(argument)
        except BaseException as error:  # also sys.exit()
            text = str(error) if isinstance(error, Failed) else shown(error)
        raise Failed(f"{self.label} has failed:\n{text}")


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


def main():
    confine()
    os.set_inheritable(3, False)
    engine = socket.socket(fileno=3)
    requests = engine.makefile("rb")
    function = None
    while head := requests.read(8):
        request = requests.read(struct.unpack("Q", head)[0])
        try:
            if function is None:
                function, response = Function(json.loads(request)), bytes(9)
            else:
                response = function.respond(request)
        except BaseException as error:  # also sys.exit()
            text = str(error) if isinstance(error, Failed) else shown(error)
            response = b"\1" + text.encode(errors="replace")
        engine.sendall(struct.pack("Q", len(response)) + response)


if __name__ == "__main__":
    main()
