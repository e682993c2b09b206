# SPDX-License-Identifier: Apache-2.0
"""The argument and result types of calls."""

import base64
import numbers
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, TypedDict, cast
from urllib.parse import quote

type Text = str | bytes | bytearray | memoryview
type Duration = float | timedelta  # a number is seconds
type Consistency = Literal["linearizable", "follower", "bounded", "eventual"]
type KeyType = Literal["string", "list", "set", "zset", "hash", "stream"]

_SECONDS_MAX = 1 << 32  # above the server's 100 years, and still a valid socket timeout


def to_bytes(value: Text) -> bytes:
    """Surrogate escapes are decoded, so that a binary name from a result can be passed back."""
    if isinstance(value, str):
        return value.encode(errors="surrogateescape")
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise TypeError(f"keys and values must be bytes or str, not {type(value).__name__}")


def not_empty(value: Text, name: str) -> bytes:
    """The server takes an empty string for an option that was left out, and would then use a
    default or select everything."""
    data = to_bytes(value)
    if not data:
        raise ValueError(f"{name} must not be empty")
    return data


def prefix_query(prefix: Text | None) -> dict[str, Any]:
    return {"prefix": b"" if prefix is None else not_empty(prefix, "prefix")}


def segment(name: Text, what: str) -> str:
    """Quotes a name for a URL path. An empty name would select another route."""
    return quote(not_empty(name, what), safe="")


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


def get_bytes(record: Mapping[str, Any], name: str) -> bytes | None:
    text: str | None = record.get(name)
    if text is not None:
        return text.encode()
    encoded: str | None = record.get(name + "_base64")
    return None if encoded is None else base64.b64decode(encoded)


def as_list[T](values: Iterable[T], name: str) -> list[T]:
    """Returns the values as a list. A single string is rejected, because it would be split into
    characters."""
    if isinstance(values, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"{name} must be a list, not one {type(values).__name__}")
    return list(values)


def integer(value: object, name: str) -> int:
    if isinstance(value, bool) or not isinstance(value, numbers.Integral):
        raise TypeError(f"{name} must be an int, not {value!r}")
    return int(value)


def positive(value: object, name: str) -> int:
    """The server takes 0 for "no limit" or for the default, so a computed 0 must not reach it."""
    if (number := integer(value, name)) <= 0:
        raise ValueError(f"{name} must be positive, but is {number}")
    return number


def flag(value: object, name: str) -> bool:
    if not isinstance(value, bool):
        raise TypeError(f"{name} must be True or False, not {value!r}")
    return value


def seconds(value: object) -> float:
    """Validates a Duration. Every duration that a caller passes goes through this function."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, numbers.Real):
        raise TypeError(f"a duration must be a number of seconds or a timedelta, not {value!r}")
    if not abs(cast(float, value)) < _SECONDS_MAX:  # also true of NaN
        raise ValueError(
            f"a duration must be finite and below {_SECONDS_MAX} seconds, not {value!r}"
        )
    return float(value)


def positive_seconds(value: object, name: str) -> float:
    """See positive()."""
    if (number := seconds(value)) <= 0:
        raise ValueError(f"{name} must be positive, but is {value!r}")
    return number


def milliseconds(value: object) -> int:
    """Converts a Duration to milliseconds, but never rounds down to 0."""
    if (number := seconds(value)) < 0:
        raise ValueError(f"a duration must not be negative, but is {value!r}")
    return max(round(number * 1000), 1) if number else 0


def duration(value: object) -> str:
    return f"{milliseconds(value)}ms"


def positive_duration(value: object, name: str) -> str:
    return duration(positive_seconds(value, name))


def count_limit(value: object, name: str) -> int:
    """Encodes a limit that None removes."""
    return 0 if value is None else positive(value, name)


def duration_limit(value: object, name: str) -> str:
    """Encodes a time limit that None removes."""
    return duration(0) if value is None else positive_duration(value, name)


def deadline_of(timeout: Duration | None) -> float | None:
    return None if timeout is None else time.monotonic() + seconds(timeout)


class FenceSource:
    """The base class of objects for fence=: a held lock, or an Election that was won."""

    @property
    def fence(self) -> tuple[Text, int, int]:
        """Returns the name of the lock, its token and its domain."""
        raise NotImplementedError

    def check(self) -> None:
        """Raises LeaseLost if the lock is no longer held."""
        raise NotImplementedError


# A fence can also be a tuple of a lock's name, its token and optionally its domain.
type Fence = FenceSource | tuple[Text, int] | tuple[Text, int, int]


def fence_query(given: Fence | None) -> dict[str, Any]:
    if given is None:
        return {}
    if isinstance(given, FenceSource):
        given.check()
        given = given.fence
    if not isinstance(given, tuple) or not 2 <= len(given) <= 3 or not isinstance(given[1], int):
        raise TypeError(
            "fence must be a lock that is held, an Election, or a pair of a lock's "
            f"name and its token, not {given!r}"
        )
    lock = not_empty(given[0], "the lock of a fence")
    query: dict[str, Any] = {"fence": lock + b"=%d" % positive(given[1], "a token")}
    domain = integer(given[2], "a domain") if len(given) == 3 else 0
    return {**query, "fence_domain": str(domain)} if domain else query


class Condition(TypedDict, total=False):
    """The condition of a write, of which there may be at most one, and its fence. A version or a
    revision of 0 means that the key must not exist."""

    if_absent: bool
    if_present: bool
    if_version: int
    if_modified: int
    if_value: Text
    fence: Fence | None


def condition_fields(condition: Condition) -> dict[str, Any]:
    """Returns the condition in the format of the API, without its fence."""
    check_options(condition, Condition.__optional_keys__)
    fields: dict[str, Any] = {}
    for name, value in condition.items():
        if name == "if_value":
            put_bytes(fields, name, cast(Text, value))
        elif name in ("if_version", "if_modified"):
            fields[name] = integer(value, name)
        elif name != "fence":
            if not flag(value, name):
                raise ValueError(f"{name} must be True; omit it for an unconditional write")
            fields[name] = True
    if len(fields) > 1:
        raise ValueError("a write must have at most one condition")
    return fields


def expiry(ttl: Duration | None, keep_ttl: bool = False) -> dict[str, Any]:
    if ttl is None:
        return {"keep_ttl": True} if keep_ttl else {}
    if keep_ttl:
        raise ValueError("ttl and keep_ttl exclude each other")
    return {"ttl": positive_duration(ttl, "ttl")}


def check_options(given: Mapping[str, Any], known: Iterable[str]) -> None:
    unknown = set(given) - set(known)
    if unknown:
        raise TypeError(f"no such option: {min(unknown)}")


class ScanOptions(TypedDict, total=False):
    reverse: bool
    keys_only: bool
    page_size: int  # the number of items per request (1000)


class FindOptions(ScanOptions, total=False):
    """Either `equals`, or optional bounds: `from_` or `above`, and `to` or `below`."""

    equals: Any
    from_: Any
    above: Any
    to: Any
    below: Any


@dataclass(frozen=True, kw_only=True)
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
    type: KeyType = "string"
    count: int = 0

    @property
    def text(self) -> str:
        return self.value.decode()


def item_of(record: Mapping[str, Any]) -> Item:
    ttl = record.get("ttl_ms")
    return Item(
        key=get_bytes(record, "key") or b"",
        value=cast(bytes, None if "type" in record else get_bytes(record, "value") or b""),
        version=record.get("version", 0),
        created=record.get("created", 0),
        modified=record.get("modified", 0),
        ttl=None if ttl is None else ttl / 1000,
        type=record.get("type", "string"),
        count=record.get("count", 0),
    )


@dataclass(frozen=True, kw_only=True)
class RateLimitResult:
    """The result of a rate limit. Times are in seconds."""

    allowed: bool
    tokens_left: int
    retry_after: float
    full_after: float


@dataclass(frozen=True, kw_only=True)
class Change:
    """One event of a watch."""

    kind: Literal["ready", "put", "delete", "expire", "flush"]
    cursor: str
    key: bytes | None = None
    value: bytes | None = None
    previous: Item | None = None
    revision: int = 0
    type: KeyType = "string"  # of a put, as in Item
    count: int = 0
    value_omitted: bool = False  # part of a large string has changed, and `value` is None
