# SPDX-License-Identifier: Apache-2.0
"""The requests and response parsers for queues. The blocking and asyncio clients share them."""

import json
from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Generic, TypedDict, TypeVar, cast
from collections.abc import Callable, Iterable, Mapping, Sequence

from .calls import Call
from .http import Answer
from .keys import Keys, Pages, Query, json_of, only
from .types import Fence, Text, duration, fence_query, many, put_bytes, segment, take_bytes

T = TypeVar("T")
Q = TypeVar("Q")

_PEEKED_AT_ONCE = 100


class Sending(TypedDict, total=False):
    key: Text  # messages of one key come in order, one at a time
    headers: Mapping[str, str]
    priority: int  # 0 to 9
    delay: float  # seconds
    ttl: float  # seconds
    id: Text  # deduplication id: later messages with it are ignored


class Sent(Sending, total=False):
    """A message with its body, as send_many() takes it."""

    body: Text


class Configuration(TypedDict, total=False):
    """Settings of a queue; those that are not given stay as they are."""

    partitions: int  # can be set only while the queue is empty
    lease: float  # seconds
    deliveries_max: int
    ttl: float  # seconds
    dedup_window: float  # seconds
    messages_max: int
    bytes_max: int
    drops_oldest: bool
    paused: bool
    fence_lifetime: float  # seconds


@dataclass(frozen=True)
class Delivery(Generic[Q]):
    """The fields of a received message."""

    queue: Q = field(repr=False)
    receipt: str
    id: int
    body: bytes
    key: bytes | None = None
    headers: dict[str, str] = field(default_factory=dict)
    priority: int = 0
    deliveries: int = 1

    @property
    def text(self) -> str:
        return self.body.decode()


@dataclass(frozen=True)
class Peeked:
    """A message that was read by peek(), and remains in its queue."""

    state: str  # waiting, delayed, in_flight or dead
    id: int
    body: bytes
    key: bytes | None = None
    headers: dict[str, str] = field(default_factory=dict)
    priority: int = 0
    deliveries: int = 0

    @property
    def text(self) -> str:
        return self.body.decode()


class Messages:
    """The calls on one queue."""

    def __init__(self, name: Text, keys: Keys) -> None:
        self._keys = keys
        self._path = "/v1/queues/" + segment(name, "the name of a queue")

    def send(self, messages: Iterable[Text | Sent], fence: Fence | None) -> Call[list[int]]:
        rows = [_row(message) for message in messages]
        return self._post(
            "produce", {"messages": rows}, fence, lambda answer: list(answer.json()["ids"])
        )

    def receive(
        self, limit: int, wait: float, lease: float | None, fence: Fence | None, ack: list[str]
    ) -> Call[tuple[list[dict[str, Any]], bool]]:
        """The result has the fields of each Delivery, and whether a receipt of `ack` was stale.
        Messages that are lost with a connection are delivered again after their lease, so this call
        has no idempotency key and is sent once."""
        body: dict[str, Any] = {"limit": limit, "wait": duration(wait)}
        if lease is not None:
            body["lease"] = duration(lease)
        if ack:
            body["ack"] = ack
        call = self._post("consume", body, fence, _deliveries)
        del call.headers["Idempotency-Key"]
        call.once = True
        return call

    def settle(
        self, verb: str, receipts: Sequence[str], fence: Fence | None, **fields: Any
    ) -> Call[list[str]]:
        """The result lists the stale receipts."""
        return self._post(
            verb,
            {"receipts": list(receipts), **fields},
            fence,
            lambda answer: list(answer.json()["stale"]),
        )

    def merge_sends(self, parts: list[Sequence[Any]]) -> Call[list[list[int] | None]]:
        def split(answer: Answer) -> list[list[int] | None]:
            ids = iter(answer.json()["ids"])
            return [[next(ids) for _ in part] for part in parts]

        rows = [_row(message) for part in parts for message in part]
        return self._post("produce", {"messages": rows}, None, split)

    def merge_acks(self, parts: list[Sequence[Any]]) -> Call[list[list[str] | None]]:
        receipts = [receipt for part in parts for receipt in part]
        return self._post(
            "ack",
            {"receipts": receipts},
            None,
            lambda answer: _stale_by_part(parts, answer.json()["stale"]),
        )

    def peek(self, dead: bool) -> Pages[Peeked]:
        query = {"limit": _PEEKED_AT_ONCE, **_only_dead(dead)}
        return Pages(
            lambda more, parse: self._keys.read(
                "GET", self._path + "/messages", parse, query={**query, **more}
            ),
            _peeked_page,
        )

    def redrive(self) -> Call[int]:
        return self._post("redrive", {}, None, _count)

    def purge(self, dead: bool) -> Call[int]:
        return self._keys.write("DELETE", self._path + "/messages", _count, _only_dead(dead))

    def drop(self) -> Call[None]:
        return self._keys.write("DELETE", self._path, lambda _: None)

    def configure(self, settings: Configuration) -> Call[bool]:
        """The result is True if the queue was created."""
        only(settings, Configuration.__optional_keys__)
        times = ("lease", "ttl", "dedup_window", "fence_lifetime")
        row = {
            name: duration(cast(float, value)) if name in times else value
            for name, value in dict(settings).items()
        }
        return self._keys.write(
            "PUT",
            self._path,
            lambda answer: bool(answer.json()["created"]),
            body=json.dumps(row).encode(),
        )

    def partitions(self) -> Call[list[dict[str, Any]]]:
        return self._keys.read(
            "GET", self._path + "/partitions", lambda answer: list(answer.json()["partitions"])
        )

    def stats(self) -> Call[dict[str, Any]]:
        return self._keys.read("GET", self._path, json_of)

    def _post(
        self, verb: str, body: Mapping[str, Any], fence: Fence | None, parse: Callable[[Answer], T]
    ) -> Call[T]:
        return self._keys.write(
            "POST", f"{self._path}/{verb}", parse, fence_query(fence), json.dumps(body).encode()
        )


def batch_of(messages: Iterable[Text | Sent]) -> list[Text | Sent]:
    if isinstance(messages, Mapping):  # the names of its fields would be sent as bodies
        raise TypeError(f"messages must be a list, not one {type(messages).__name__}")
    return many(messages, "messages")


def selects_partition(message: Text | Sent) -> bool:
    """Such a message is not merged with others, because their batch could fail halfway."""
    return isinstance(message, dict) and bool(message.get("key") or message.get("id"))


def _only_dead(dead: bool) -> Query:
    return {"dead": "true"} if dead else {}


def _count(answer: Answer) -> int:
    return int(answer.json()["count"])


def _fields(row: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "id": row["id"],
        "body": take_bytes(row, "body"),
        "key": take_bytes(row, "key"),
        "headers": row.get("headers", {}),
        "priority": row["priority"],
        "deliveries": row["deliveries"],
    }


def _deliveries(answer: Answer) -> tuple[list[dict[str, Any]], bool]:
    body = answer.json()
    rows = [{"receipt": row["receipt"], **_fields(row)} for row in body["messages"]]
    return rows, "stale" in body


def _stale_by_part(parts: list[Sequence[str]], stale: list[str]) -> list[list[str] | None]:
    """Returns the stale receipts of each part, or None if it has no others. If a receipt was given
    twice, its first use counts."""
    valid = Counter(receipt for part in parts for receipt in part) - Counter(stale)
    own = [[receipt for receipt in part if not valid.pop(receipt, 0)] for part in parts]
    return [each if len(each) < len(part) else None for each, part in zip(own, parts)]


def _peeked_page(answer: Answer) -> tuple[list[Peeked], Query | None]:
    page = answer.json()
    found = [Peeked(row["state"], **_fields(row)) for row in page["messages"]]
    return found, {"after": found[-1].id} if found and page["more"] else None


def _row(message: Text | Sent) -> dict[str, Any]:
    if not isinstance(message, dict):
        return put_bytes({}, "body", message)
    only(message, Sent.__optional_keys__)
    given: Mapping[str, Any] = message
    row = {name: given[name] for name in ("headers", "priority") if given.get(name) is not None}
    for name in ("body", "key", "id"):
        if given.get(name) is not None:
            put_bytes(row, name, given[name])
    for name in ("delay", "ttl"):
        if given.get(name) is not None:
            row[name] = duration(given[name])
    return row
