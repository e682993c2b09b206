# SPDX-License-Identifier: Apache-2.0
"""The serialization of the arguments, return values and exceptions of tasks.

A function that workers know by name uses JSON, in which an object such as {"$date": "..."} stands
for a type that JSON lacks. Decoding JSON runs no code from the sender. Any other callable is
pickled, and so are its results. Unpickling does run code from the sender, so the decoding functions
take an explicit permission.

A definition is a class or a function that a worker cannot import, such as one from the main
program. A call carries a copy of each definition under a token. The copies are used only for that
call. Its result contains only the tokens, which the client maps back to the originals.
"""
from __future__ import annotations

import base64
import builtins
import collections
import concurrent.futures
import contextlib
import datetime
import decimal
import functools
import importlib
import io
import json
import pathlib
import pickle
import reprlib
import sys
import traceback
import types
import uuid
import weakref
import zlib
from typing import Any, Callable, Dict, List, Mapping, Optional, Sequence, Tuple

from .errors import TaskFailed

# The limit of the cluster for a call, and for a value.
BYTES_MOST = 256 << 10
# Pickled code runs only in the version of Python that has compiled it.
PICKLE_LABEL = f"pickle:{sys.version_info.major}.{sys.version_info.minor}"

_SUMMARY_MOST = 256
# The maximum characters of an exception's text and traceback. Each may take twelve bytes in JSON,
# and both together must fit into BYTES_MOST.
_TEXT_MOST = 4_000
_TRACEBACK_MOST = 16_000
# The maximum size of one attribute of an exception, in bytes.
_PART_MOST = 32 << 10
# The first byte of zlib's format. No JSON begins with it.
_PICKLED = b"x"

# The futures among the arguments of a call, in order. None means that futures are not allowed.
Inputs = Optional[List[Any]]
# Classes and functions by their tokens.
Definitions = Dict[str, Any]

_CACHED = type(functools.lru_cache(abs))
_GROUP: Any = getattr(builtins, "BaseExceptionGroup", ())  # since Python 3.11


def _clock(tag: str, kind: Any) -> Tuple[str, Any, Callable[[Any], Any], Callable[[Any], Any]]:
    """Returns the entry of _TYPES for a time. It appends `fold`, which ISO 8601 cannot express:
    whether an ambiguous local time is the second occurrence."""
    mark = " fold"
    return (tag, kind, lambda value: kind.isoformat(value) + mark * value.fold,
            lambda text: kind.fromisoformat(text.removesuffix(mark)).replace(
                fold=int(text.endswith(mark))))


# The tag, type, encoder and decoder of each type. A subclass must come before its base.
_TYPES: Tuple[Tuple[str, Any, Callable[[Any], Any], Callable[[Any], Any]], ...] = (
    ("$tuple", tuple, list, tuple),
    ("$set", set, list, set),
    ("$frozenset", frozenset, list, frozenset),
    ("$dict", dict, lambda value: [list(item) for item in value.items()], dict),
    ("$bytes", bytes, lambda value: base64.b64encode(value).decode(), base64.b64decode),
    _clock("$datetime", datetime.datetime),
    ("$date", datetime.date, datetime.date.isoformat, datetime.date.fromisoformat),
    _clock("$time", datetime.time),
    ("$timedelta", datetime.timedelta, lambda span: [span.days, span.seconds, span.microseconds],
     lambda parts: datetime.timedelta(*parts)),
    ("$decimal", decimal.Decimal, str, decimal.Decimal),
    ("$uuid", uuid.UUID, str, uuid.UUID),
    ("$path", pathlib.Path, str, pathlib.Path))
_READERS = {tag: read for tag, _, _, read in _TYPES}


# ---- JSON ---------------------------------------------------------------------------------------

def to_json(value: Any, inputs: Inputs = None) -> Any:
    """Converts the value to JSON types. As in the json module, a subclass becomes its base."""
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, list):
        return [to_json(item, inputs) for item in value]
    if isinstance(value, dict) and all(isinstance(key, str) and key[:1] != "$" for key in value):
        return {key: to_json(item, inputs) for key, item in value.items()}
    if isinstance(value, concurrent.futures.Future):
        return {"$input": _add_input(value, inputs)}
    for tag, kind, write, _ in _TYPES:
        if isinstance(value, kind):
            return {tag: to_json(write(value), inputs)}
    raise TypeError(f"a {type(value).__qualname__} cannot be an argument or the value of a named "
                    "task: use the types of JSON, or one of "
                    + ", ".join(tag[1:] for tag in _READERS if tag != "$dict"))


def from_json(text: bytes, inputs: Sequence[Any] = ()) -> Any:
    def read(record: Dict[str, Any]) -> Any:
        if len(record) != 1:
            return record
        (tag, content), = record.items()
        if tag == "$input":
            return inputs[content]
        return _READERS[tag](content) if tag in _READERS else record

    return json.loads(text, object_hook=read)


def _add_input(future: Any, inputs: Inputs) -> int:
    if inputs is None:
        raise TypeError("a future can only be an argument of submit() or map()")
    inputs.append(future)
    return len(inputs) - 1


# ---- pickle -------------------------------------------------------------------------------------

def cloudpickle() -> Any:
    """Returns the module that pickles a function of the main program with its code."""
    try:
        return importlib.import_module("cloudpickle")
    except ImportError as error:
        raise ImportError("a function without @quorate.task travels by cloudpickle: "
                          "pip install cloudpickle") from error


# A client maps the definitions that it has sent to tokens and back. A worker maps its copies to
# tokens.
_TOKENS: weakref.WeakKeyDictionary[Any, str] = weakref.WeakKeyDictionary()
_ORIGINALS: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()
_COPIES: weakref.WeakKeyDictionary[Any, str] = weakref.WeakKeyDictionary()


def pickle_call(call: Tuple[Any, Sequence[Any], Mapping[str, Any]], inputs: List[Any],
                definitions: Definitions) -> bytes:
    """Pickles a call, and fills `inputs` and `definitions`. The caller must keep `definitions`
    alive until it has decoded the result."""
    try:
        # The definitions come last, when the pickler has met them all.
        return _pickle((call, definitions), inputs, definitions, call[0])
    except Exception as error:
        for function in reversed(definitions.values()):
            _blame_global(function, error)
        _blame_global(call[0], error)
        raise


def _blame_global(function: Any, error: Exception) -> None:
    for name in function.__code__.co_names if isinstance(function, types.FunctionType) else ():
        value = function.__globals__.get(name)
        try:
            _pickle(None if callable(value) else value, [], {})
        except Exception as again:  # pylint: disable=broad-except
            if str(again) == str(error):
                raise pickle.PicklingError(
                    f"{function.__qualname__} uses the global variable {name}, which cannot travel "
                    f"({error}): move it to a module that the workers have, and use it as "
                    f"module.{name}") from error


def unpickle_call(data: bytes, inputs: Sequence[bytes]) -> Any:
    call, definitions = _Unpickler(data, {}, inputs).load()
    _COPIES.update({copy: token for token, copy in definitions.items()})
    return call


def _pickle(value: Any, inputs: Inputs = None, definitions: Optional[Definitions] = None,
            called: Any = None) -> bytes:
    """Pickles a call, or the result of a task if `definitions` is not given."""
    file = io.BytesIO()
    _pickler_class()(file, inputs, definitions, called).dump(value)
    return zlib.compress(file.getbuffer(), 1)


@functools.lru_cache(maxsize=None)
def _pickler_class() -> Any:
    base = cloudpickle().Pickler

    def reduce_code(code: types.CodeType) -> Any:
        """cloudpickle leaves out the name of the file, which a traceback needs."""
        return _code_of, (*base.dispatch_table[types.CodeType](code), code.co_filename)

    class Pickler(base):  # type: ignore[misc, valid-type]
        dispatch_table = collections.ChainMap({types.CodeType: reduce_code}, base.dispatch_table)

        def __init__(self, file: io.BytesIO, inputs: Inputs, definitions: Optional[Definitions],
                     called: Any) -> None:
            super().__init__(file)
            self._inputs, self._definitions, self._called = inputs, definitions, called

        def persistent_id(self, value: Any) -> Any:
            if isinstance(value, concurrent.futures.Future):
                # The future's value may contain tokens, so their definitions are sent, too.
                return _add_input(value, self._inputs), dict(getattr(value, "_definitions", {}))
            if self._definitions is None and issubclass(type(value),
                                                        (type, types.FunctionType, _CACHED)):
                return _COPIES.get(value)
            return None

        def reducer_override(self, value: Any) -> Any:
            if type(value) is _CACHED and (value.__module__ == "__main__"
                                           or "<" in getattr(value, "__qualname__", "<")):
                reduced = _cached, (value.__wrapped__, value.cache_parameters())
            elif (reduced := super().reducer_override(value)) is NotImplemented or len(reduced) < 3:
                return reduced  # pickled by name
            elif isinstance(value, type):
                reduced = _anew(value, *reduced)
            # The called lambda gets no token. Otherwise each call of a chain would carry the
            # lambdas of all earlier calls.
            is_passing = (value is self._called and isinstance(value, types.FunctionType)
                          and "<" in value.__qualname__)
            if self._definitions is not None and not is_passing:
                token = _TOKENS.setdefault(value, uuid.uuid4().hex)
                self._definitions[token] = _ORIGINALS[token] = value
            return reduced

    return Pickler


def _anew(kind: type, make: Callable[..., type], args: Sequence[Any], *rest: Any) -> Any:
    """Removes cloudpickle's tracking id from its recipe for a class. With the id, a process that
    already has the class would reuse it and overwrite its attributes."""
    first, second, third, members, *more, _, extra = args
    if vars(kind).get("__slots__") and not more:  # keeps the original's instance layout
        members = {**members, "__slots__": vars(kind)["__slots__"]}
    return make, (first, second, third, members, *more, None, extra), *rest


def _cached(function: Callable[..., Any], parameters: Mapping[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)


def _code_of(make: Callable[..., types.CodeType], args: Sequence[Any], file: str) -> types.CodeType:
    return make(*args).replace(co_filename=file)


class _Unpickler(pickle.Unpickler):
    def __init__(self, data: bytes, definitions: Mapping[str, Any],
                 inputs: Sequence[bytes] = ()) -> None:
        super().__init__(io.BytesIO(zlib.decompress(data)))
        self._definitions, self._inputs = definitions, inputs

    def persistent_load(self, pid: Any) -> Any:
        if not isinstance(pid, str):
            index, definitions = pid
            return decode_value(self._inputs[index], True, definitions)
        if pid not in self._definitions:
            raise pickle.UnpicklingError("the value needs a class or a function of the program "
                                         "that has made the call")
        return self._definitions[pid]

    def find_class(self, module: str, name: str, /) -> Any:
        if module == "__main__":  # __main__ is a different program in this process
            raise pickle.UnpicklingError(f"{name} of the main program travels only by its name: "
                                         "move it to a module that client and workers have")
        return super().find_class(module, name)


# ---- values -------------------------------------------------------------------------------------

def encode_value(value: Any, pickled: bool) -> bytes:
    data = _pickle(value) if pickled else json.dumps(to_json(value)).encode()
    if len(data) > BYTES_MOST:
        raise ValueError(f"the value of the task has {len(data)} bytes, and must have at most "
                         f"{BYTES_MOST}: store it, and return where it is")
    return data


def decode_value(data: bytes, may_unpickle: bool,
                 definitions: Mapping[str, Any] = _ORIGINALS) -> Any:
    if not data.startswith(_PICKLED):
        return from_json(data)
    if not may_unpickle:
        raise pickle.UnpicklingError("the value is pickled: only a pickled call, or the Executor "
                                     "that has made it, unpickles a value")
    return _Unpickler(data, definitions).load()


def summary(args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Formats the arguments for display, in one short line."""
    words = [_BRIEF.repr(value) for value in args[:20]]
    words += [f"{name}={_BRIEF.repr(value)}" for name, value in list(kwargs.items())[:20]]
    line = ", ".join(words).replace("\n", " ").encode(errors="backslashreplace")
    if len(line) > _SUMMARY_MOST or max(len(args), len(kwargs)) > 20:
        line = line[:_SUMMARY_MOST - 3] + b"..."
    return line.decode(errors="ignore")


class _Brief(reprlib.Repr):
    def __init__(self) -> None:
        super().__init__()
        self.maxlevel, self.maxstring, self.maxother = 3, 80, 80

    def repr1(self, x: Any, level: int) -> str:
        if isinstance(x, concurrent.futures.Future):
            return f"<task {getattr(x, 'place', 0) or 'to come'}>"
        try:
            return super().repr1(x, level)
        except Exception:  # pylint: disable=broad-except  # a number too long to print, say
            return "..."


_BRIEF = _Brief()


# ---- exceptions ---------------------------------------------------------------------------------

class RemoteTraceback(Exception):
    """The cause of an exception that a task has raised: its traceback at the worker."""

    def __init__(self, where: str, tb: str) -> None:
        super().__init__(where, tb)
        self.where, self.tb = where, tb

    def __str__(self) -> str:
        return f"{self.where}\n{self.tb.rstrip()}"


def text_of(error: BaseException) -> str:
    try:
        return str(error)[:_TEXT_MOST]
    except Exception:  # pylint: disable=broad-except
        return "<str() of the exception has failed>"


def encode_error(error: BaseException, pickled: bool) -> bytes:
    return json.dumps(_record_of(error, pickled, _TRACEBACK_MOST)).encode()


def _record_of(error: BaseException, pickled: bool, traceback_most: int) -> Dict[str, Any]:
    """Encodes an exception in several forms. Many exceptions do not survive their own __reduce__(),
    because their constructors take other arguments than they pass on, or because they hold
    unserializable values. So one form has only the class and the serializable arguments and
    attributes."""
    def travels(value: Any) -> bool:
        with contextlib.suppress(Exception):
            return len(encode_value(value, pickled)) <= _PART_MOST
        return False

    kind = type(error) if pickled else [type(error).__module__, type(error).__qualname__]
    state = {name: value for name, value in vars(error).items() if travels(value)}
    forms: Dict[str, Callable[[], Any]] = {
        "parts": lambda: (kind, error.args if travels(error.args) else (text_of(error),), state),
        "whole": lambda: error if pickled else (kind, error.__reduce__()[1], state)}
    if isinstance(error, _GROUP):
        share = traceback_most // len(error.exceptions) + 1
        forms = {"group": lambda: (kind, error.message, state, [
            _record_of(each, pickled, share) for each in error.exceptions]), **forms}
    lines = traceback.format_exception(type(error), error, error.__traceback__)
    record = {"text": text_of(error), "traceback": "".join(lines)[-traceback_most:]}
    for name, make in forms.items():
        with contextlib.suppress(Exception):
            more = {**record, name: base64.b64encode(encode_value(make(), pickled)).decode()}
            if len(json.dumps(more)) <= BYTES_MOST:
                record = more
    return record


def decode_error(data: bytes, may_unpickle: bool, where: str,
                 otherwise: BaseException) -> BaseException:
    """Rebuilds the exception of a task, or returns `otherwise` if its class is not known here."""
    try:
        return _error_of(json.loads(data), may_unpickle, where, otherwise)
    except (ValueError, TypeError, KeyError):
        return otherwise  # a worker in another language uses its own format


def _error_of(record: Mapping[str, Any], may_unpickle: bool, where: str,
              otherwise: BaseException) -> BaseException:
    text, cause = record["text"], RemoteTraceback(where, record["traceback"])

    def form(name: str) -> Any:
        return decode_value(base64.b64decode(record[name]), may_unpickle)

    def group(kind: Any, message: str, state: Dict[str, Any], records: List[Any]) -> Any:
        members = [_error_of(each, may_unpickle, where, TaskFailed(each["text"]))
                   for each in records]
        made = _GROUP.__new__(kind if isinstance(kind, type) else _find_class(*kind), message,
                              members)
        vars(made).update(state)
        return made

    error = otherwise
    builds: List[Callable[[], BaseException]] = [
        lambda: group(*form("group")), lambda: _whole(form("whole")),
        lambda: _assembled(*form("parts")), lambda: _assembled(*form("parts"), text=text)]
    for build in builds:
        with contextlib.suppress(Exception):
            built = build()
            # printing reads this; it fails on some partial objects
            getattr(built, "__notes__", None)
            if text_of(built) == text:
                error = built
                break
    error.__cause__ = cause
    return error


def _whole(form: Any) -> BaseException:
    if isinstance(form, BaseException):
        return form
    kind, args, state = form
    error: BaseException = _find_class(*kind)(*args)
    vars(error).update(state)
    return error


def _assembled(kind: Any, args: Tuple[Any, ...], state: Dict[str, Any], *,
               text: Optional[str] = None) -> BaseException:
    """Builds an exception without calling its constructor. If `text` is given, the result is of a
    subclass that returns it from str(), for classes whose methods need a missing attribute."""
    if not isinstance(kind, type):
        kind = _find_class(*kind)
    if text is not None:
        members = {"__str__": lambda _: text, "__getattr__": object.__getattribute__,
                   "__module__": kind.__module__}
        kind = type(kind.__name__, (kind,), members)
    error: BaseException = kind.__new__(kind, *args)
    error.args = args
    vars(error).update(state)
    return error


def _find_class(module: str, name: str) -> Any:
    """Finds an exception class by name. For safety, it imports nothing and accepts only subclasses
    of Exception."""
    found: Any = sys.modules[module]
    for part in name.split("."):
        found = vars(found)[part]
    if not issubclass(found, Exception):
        raise TypeError(f"{name} is no exception")
    return found
