# SPDX-License-Identifier: Apache-2.0
"""The serialization of the payloads and values of tasks.

Both are JSON, in which an object such as {"$date": "..."} stands for a type that JSON lacks.
Decoding runs no code from the sender.
"""

import base64
import datetime
import decimal
import json
import pathlib
import uuid
from typing import Any
from collections.abc import Callable

# The limit of the cluster for a payload, and for a value.
BYTES_MOST = 256 << 10


def _clock(tag: str, kind: Any) -> tuple[str, Any, Callable[[Any], Any], Callable[[Any], Any]]:
    """Returns the entry of _TYPES for a time. It appends `fold`, which ISO 8601 cannot express:
    whether an ambiguous local time is the second occurrence."""
    mark = " fold"
    return (
        tag,
        kind,
        lambda value: kind.isoformat(value) + mark * value.fold,
        lambda text: kind.fromisoformat(text.removesuffix(mark)).replace(
            fold=int(text.endswith(mark))
        ),
    )


# The tag, type, encoder and decoder of each type. A subclass must come before its base.
_TYPES: tuple[tuple[str, Any, Callable[[Any], Any], Callable[[Any], Any]], ...] = (
    ("$tuple", tuple, list, tuple),
    ("$set", set, list, set),
    ("$frozenset", frozenset, list, frozenset),
    ("$dict", dict, lambda value: [list(item) for item in value.items()], dict),
    ("$bytes", bytes, lambda value: base64.b64encode(value).decode(), base64.b64decode),
    _clock("$datetime", datetime.datetime),
    ("$date", datetime.date, datetime.date.isoformat, datetime.date.fromisoformat),
    _clock("$time", datetime.time),
    (
        "$timedelta",
        datetime.timedelta,
        lambda span: [span.days, span.seconds, span.microseconds],
        lambda parts: datetime.timedelta(*parts),
    ),
    ("$decimal", decimal.Decimal, str, decimal.Decimal),
    ("$uuid", uuid.UUID, str, uuid.UUID),
    ("$path", pathlib.Path, str, pathlib.Path),
)
_READERS = {tag: read for tag, _, _, read in _TYPES}


def to_json(value: Any) -> Any:
    """Converts the value to JSON types. As in the json module, a subclass becomes its base."""
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, list):
        return [to_json(item) for item in value]
    if isinstance(value, dict) and all(isinstance(key, str) and key[:1] != "$" for key in value):
        return {key: to_json(item) for key, item in value.items()}
    for tag, kind, write, _ in _TYPES:
        if isinstance(value, kind):
            return {tag: to_json(write(value))}
    raise TypeError(
        f"a {type(value).__qualname__} cannot be in the payload of a task: "
        "use the types of JSON, or one of "
        + ", ".join(tag[1:] for tag in _READERS if tag != "$dict")
    )


def from_json(text: bytes) -> Any:
    def read(record: dict[str, Any]) -> Any:
        if len(record) != 1:
            return record
        ((tag, content),) = record.items()
        return _READERS[tag](content) if tag in _READERS else record

    return json.loads(text, object_hook=read)
