# SPDX-License-Identifier: Apache-2.0
"""The results of listings and of calls such as info(), and their decoder.

A field is read from the JSON field of the same name. A float is a number of seconds, which the API
gives in milliseconds. The API omits many fields that are zero or empty. Later releases may add
fields, and values of the Literal types.
"""

import dataclasses
import functools
import typing
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Literal

from ._http import Response
from ._types import get_bytes

type LockMode = Literal["exclusive", "shared", "permits"]
type Eviction = Literal["s3-fifo", "lru"]
type Backing = Literal["keyspace", "none", "redis"]
type Outcome = Literal["none", "passed", "failed", "cancelled", "timed_out"]


def named(key: str) -> Any:
    """Declares a field that has another name in the API. With "", a nested result is read from the
    same object."""
    return dataclasses.field(metadata={"key": key})


def _limit() -> Any:
    """Declares a field that is None if the API gives 0."""
    return dataclasses.field(metadata={"is_limit": True})


def decode[T](kind: type[T], row: Mapping[str, Any]) -> T:
    values = {}
    for field, hint in _fields_of(typing.cast(Any, kind)):
        value = _decode_field(hint, row, field.metadata.get("key", field.name))
        values[field.name] = None if field.metadata.get("is_limit") and not value else value
    return kind(**values)


def decode_list[T](kind: type[T], key: str) -> Callable[[Response], list[T]]:
    return lambda response: [decode(kind, row) for row in response.json()[key]]


@functools.cache
def _fields_of(kind: Any) -> list[tuple[dataclasses.Field[Any], Any]]:
    hints = typing.get_type_hints(kind)
    return [(field, hints[field.name]) for field in dataclasses.fields(kind)]


def _decode_field(hint: Any, row: Mapping[str, Any], key: str) -> Any:
    if isinstance(hint, typing.TypeAliasType):
        hint = hint.__value__
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if type(None) in arguments:
        is_given = any(row.get(key + suffix) is not None for suffix in ("", "_ms", "_base64"))
        return _decode_field(arguments[0], row, key) if is_given else None
    if origin is list:
        (kind,) = arguments
        items = row.get(key, [])
        return items if kind in (int, str) else [decode(kind, item) for item in items]
    if hint is str or origin is Literal:
        return (get_bytes(row, key) or b"").decode(errors="surrogateescape")
    if hint is bytes:
        return get_bytes(row, key) or b""
    if hint is float:
        return row.get(key + "_ms", 0) / 1000
    if hint is datetime:
        return datetime.fromtimestamp(row.get(key + "_ms", 0) / 1000, UTC)
    if hint in (int, bool):
        return row.get(key, hint())
    return decode(hint, row[key] if key else row)


# ---- keys ---------------------------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class IndexInfo:
    name: str = named("index")
    field: str
    unique: bool
    state: Literal["building", "ready", "failed", "dropping"]
    entries: int


@dataclass(frozen=True, kw_only=True)
class KeyStats:
    keys: int
    bytes: int
    expiring: int  # the number of keys with a TTL
    saved_bytes: int  # by compression


@dataclass(frozen=True, kw_only=True)
class KeyspaceInfo:
    name: str
    partitions: int | None = _limit()  # None: as many as there are groups
    keys_max: int | None = _limit()
    bytes_max: int | None = _limit()
    compress_above: int | None = _limit()
    volatile: bool
    local_reads: bool
    keys: int | None  # `keys` and `bytes` are set only by keyspace_info()
    bytes: int | None


# ---- locks --------------------------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class LockHolder:
    owner: str
    mode: LockMode
    count: int  # permits, or how often the owner has entered the lock
    token: int


@dataclass(frozen=True, kw_only=True)
class LockWaiter:
    owner: str
    mode: LockMode
    permits: int


@dataclass(frozen=True, kw_only=True)
class LockInfo:
    """The holders of a lock, and its waiters in queue order. Both lists may be truncated."""

    limit: int  # the permits of a semaphore, of which `used` are in use
    used: int
    holder_count: int
    waiter_count: int
    holders: list[LockHolder]
    waiters: list[LockWaiter]


@dataclass(frozen=True, kw_only=True)
class LockState:
    name: str
    mode: LockMode
    limit: int
    used: int
    holder_count: int = named("holders")
    waiter_count: int = named("waiters")
    owner: str  # the first holder
    token: int  # the largest token of the holders


@dataclass(frozen=True, kw_only=True)
class LockEvent:
    """One event of a watch of locks."""

    kind: Literal["lock", "free", "ready"]
    name: str | None = None  # not set for "ready"
    state: LockState | None = None  # set only for "lock"


# ---- queues -------------------------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class QueueCounts:
    """The first five fields describe the present, and the others are totals."""

    waiting: int
    delayed: int
    in_flight: int
    dead: int
    bytes: int
    produced: int
    delivered: int
    redelivered: int
    acknowledged: int
    expired: int
    died: int
    dropped: int


@dataclass(frozen=True, kw_only=True)
class QueueSettings:
    partitions: int
    lease: float
    deliveries_max: int | None = _limit()
    ttl: float | None = _limit()
    dedup_window: float
    messages_max: int | None = _limit()
    bytes_max: int | None = _limit()
    drops_oldest: bool
    paused: bool
    fence_lifetime: float | None = _limit()


@dataclass(frozen=True, kw_only=True)
class QueueInfo(QueueCounts):
    settings: QueueSettings
    oldest_age: float | None


@dataclass(frozen=True, kw_only=True)
class QueueSummary(QueueCounts):
    name: str
    paused: bool


@dataclass(frozen=True, kw_only=True)
class QueuePartition(QueueCounts):
    partition: int
    group: int
    node: int  # the leader of the group


# ---- caches -------------------------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class CacheSettings:
    entries_max: int
    bytes_max: int
    eviction: Eviction
    ttl: float | None = _limit()
    backing: Backing
    backing_keyspace: str | None = _limit()
    redis: str | None = _limit()
    write_back: float


@dataclass(frozen=True, kw_only=True)
class CacheUsage:
    """One node's statistics for a region. The last four fields count the entries by MESI state."""

    node: int
    entries: int
    bytes: int
    hits: int
    misses: int
    evictions: int
    invalidations: int
    messages: int
    modified: int
    exclusive: int
    shared: int
    invalid: int


@dataclass(frozen=True, kw_only=True)
class CacheInfo:
    settings: CacheSettings = named("")
    nodes: list[CacheUsage]


@dataclass(frozen=True, kw_only=True)
class CacheSummary:
    name: str = named("region")
    settings: CacheSettings = named("")


# ---- tasks --------------------------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class RunCounts:
    """The numbers of a run's tasks by state or verdict, and the numbers of their attempts."""

    blocked: int
    waiting: int
    running: int
    passed: int
    skipped: int
    failed: int
    lost: int
    cancelled: int
    not_run: int
    flaky: int
    attempts: int
    attempts_lost: int
    superseded: int


@dataclass(frozen=True, kw_only=True)
class RunInfo:
    name: str
    state: Literal["open", "sealed", "ended"]
    outcome: Outcome
    reason: str  # why it was cancelled
    priority: int
    weight: int
    tasks: int
    counts: RunCounts = named("")
    created_at: datetime
    ended_at: datetime | None


@dataclass(frozen=True, kw_only=True)
class WorkerInfo:
    name: str
    cpu: int
    cpu_used: int
    memory: int
    memory_used: int
    labels: list[str]
    draining: bool
    running: int
    done: int
    failed: int


# ---- stream jobs --------------------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class JobSummary:
    name: str
    pool: str
    state: Literal["waiting", "running", "stopping", "finished", "failed", "cancelled"]
    worker: str
    failures: int
    error: str
    checkpoint: int  # the number of the newest checkpoint; 0 before the first
    rows: int
    rows_per_second: int
    lag: int | None  # the number of rows that the sources have not delivered yet, if known
    late: int
    skipped: int


@dataclass(frozen=True, kw_only=True)
class JobStatus(JobSummary):
    savepoints: list[int]
    interval: float
    parallel: int
