# SPDX-License-Identifier: Apache-2.0
"""The argument and result types of calls."""

import base64
import numbers
import time
from dataclasses import dataclass, field
from typing import Any, TypedDict, TypeVar, Union, cast
from collections.abc import Iterable, Mapping
from urllib.parse import quote

T = TypeVar("T")
Text = Union[str, bytes, bytearray, memoryview]

_SECONDS_MAX = 1 << 32  # above the server's 100 years, and still a valid socket timeout


def to_bytes(value: Text) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise TypeError(f"keys and values must be bytes or str, not {type(value).__name__}")


def segment(name: Text, what: str) -> str:
    """Quotes a name for a URL path. An empty name is rejected, because it would select another
    route."""
    data = to_bytes(name)
    if not data:
        raise ValueError(f"{what} must not be empty")
    return quote(data, safe="")


def put_bytes(record: dict[str, Any], name: str, value: Text) -> dict[str, Any]:
    """Stores bytes as text if possible, and otherwise as base64. Long values always use base64,
    because JSON escapes could inflate them."""
    data = to_bytes(value)
    try:
        if len(data) > 1 << 20:
            raise UnicodeError
        record[name] = data.decode()
    except UnicodeError:
        record[name + "_base64"] = base64.b64encode(data).decode()
    return record


def take_bytes(record: Mapping[str, Any], name: str) -> bytes | None:
    text: str | None = record.get(name)
    if text is not None:
        return text.encode()
    encoded: str | None = record.get(name + "_base64")
    return None if encoded is None else base64.b64decode(encoded)


def many(values: Iterable[T], name: str) -> list[T]:
    """Returns the values as a list. A single string is rejected, because it would be split into
    characters."""
    if isinstance(values, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"{name} must be a list, not one {type(values).__name__}")
    return list(values)


def whole(value: object, name: str) -> int:
    if isinstance(value, bool) or not isinstance(value, numbers.Integral):
        raise TypeError(f"{name} must be an int, not {value!r}")
    return int(value)


def seconds(value: object) -> float:
    """Validates a time in seconds. Every time that a caller passes goes through this function."""
    if isinstance(value, bool) or not isinstance(value, numbers.Real):
        raise TypeError(f"a time must be a number of seconds, not {value!r}")
    if not abs(cast(float, value)) < _SECONDS_MAX:  # also true of NaN
        raise ValueError(f"a time must be finite and below {_SECONDS_MAX} seconds, not {value!r}")
    return float(value)


def milliseconds(value: float) -> int:
    """Converts seconds to milliseconds, but never rounds down to 0, which can mean "no limit"."""
    if seconds(value) < 0:
        raise ValueError(f"a time must not be negative, but is {value!r}")
    return max(round(float(value) * 1000), 1) if value else 0


def duration(value: float) -> str:
    return f"{milliseconds(value)}ms"


def deadline_of(timeout: float | None) -> float | None:
    return None if timeout is None else time.monotonic() + seconds(timeout)


class Fencing:
    """The base class of objects for fence=: a held lock, or an Election that was won."""

    @property
    def fence(self) -> tuple[Text, int, int]:
        """Returns the name of the lock, its token and its domain."""
        raise NotImplementedError

    def check(self) -> None:
        """Raises LeaseLost if the lock is no longer held."""
        raise NotImplementedError


# A fence can also be a tuple of a lock's name, its token and optionally its domain.
Fence = Union[Fencing, tuple[Text, int], tuple[Text, int, int]]


def fence_query(given: Fence | None) -> dict[str, Any]:
    if given is None:
        return {}
    if isinstance(given, Fencing):
        given.check()
        given = given.fence
    if not isinstance(given, tuple) or not 2 <= len(given) <= 3 or not isinstance(given[1], int):
        raise TypeError(
            "fence must be a lock that is held, an Election, or a pair of a lock's "
            f"name and its token, not {given!r}"
        )
    query: dict[str, Any] = {"fence": to_bytes(given[0]) + b"=%d" % whole(given[1], "a token")}
    domain = whole(given[2], "a domain") if len(given) == 3 else 0
    return {**query, "fence_domain": str(domain)} if domain else query


class Condition(TypedDict, total=False):
    """The condition of a write, of which there may be at most one, and its fence."""

    if_absent: bool
    if_present: bool
    if_version: int
    if_modified: int
    if_value: Text
    fence: Fence | None


class Scanning(TypedDict, total=False):
    reverse: bool
    keys_only: bool
    page: int  # how many items are fetched at once (1000)


class Finding(Scanning, total=False):
    """Either `equals`, or optional bounds: `from_` or `above`, and `to` or `below`."""

    equals: Any
    from_: Any
    above: Any
    to: Any
    below: Any


@dataclass(frozen=True)
class Item:
    """A key with its value and metadata."""

    key: bytes
    value: bytes  # empty where only keys were asked for
    version: int = 0
    created: int = 0
    modified: int = 0
    ttl: float | None = None
    # The result of Redis's TYPE. A list, set, zset, hash or stream has a count of elements, and its
    # value is None. get() fails for such a key, but the calls on many keys return it.
    type: str = "string"
    count: int = 0

    @property
    def text(self) -> str:
        return self.value.decode()

    @classmethod
    def of(cls, record: Mapping[str, Any]) -> Item:
        ttl = record.get("ttl_ms")
        value = None if "type" in record else take_bytes(record, "value") or b""
        return cls(
            take_bytes(record, "key") or b"",
            cast(bytes, value),
            record.get("version", 0),
            record.get("created", 0),
            record.get("modified", 0),
            None if ttl is None else ttl / 1000,
            record.get("type", "string"),
            record.get("count", 0),
        )


@dataclass(frozen=True)
class Rated:
    """The result of a rate limit. Times are in seconds."""

    allowed: bool
    tokens_left: int
    retry_after: float
    full_after: float


@dataclass(frozen=True)
class TxnResult:
    succeeded: bool  # the comparisons held, and `then` was executed
    results: list[dict[str, Any]] = field(default_factory=list)


@dataclass(frozen=True)
class Change:
    """One event of a watch: "ready", "put", "delete", "expire", "flush" or "progress"."""

    kind: str
    cursor: str
    key: bytes | None = None
    value: bytes | None = None
    previous: Item | None = None
    revision: int = 0
    type: str = "string"  # of a put, as in Item
    count: int = 0
    value_omitted: bool = False  # part of a large string has changed, and `value` is None
