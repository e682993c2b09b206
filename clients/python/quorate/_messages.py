# SPDX-License-Identifier: Apache-2.0
"""The requests and response parsers for queues. The blocking and asyncio clients share them."""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict

from ._calls import Call
from ._http import Response
from ._info import QueueInfo, QueuePartition, decode, decode_list
from ._keys import Keys, Pages, Query
from ._types import (
    Duration,
    Fence,
    Text,
    as_list,
    check_options,
    count_limit,
    duration,
    duration_limit,
    fence_query,
    flag,
    get_bytes,
    not_empty,
    positive,
    positive_duration,
    put_bytes,
    seconds,
    segment,
)

_PEEK_PAGE_SIZE = 100


class ProduceOptions(TypedDict, total=False):
    key: Text  # messages of one key come in order, one at a time
    headers: Mapping[str, str]
    priority: int  # 0 to 9
    delay: Duration
    ttl: Duration
    id: Text  # deduplication id: later messages with it are ignored


class NewMessage(ProduceOptions, total=False):
    """A message with its body, as produce_many() takes it."""

    body: Text


class QueueOptions(TypedDict, total=False):
    """Settings of a queue. Those that are not given stay as they are, and None removes a limit."""

    partitions: int  # can be set only while the queue is empty
    lease: Duration
    deliveries_max: int | None
    ttl: Duration | None
    dedup_window: Duration
    messages_max: int | None
    bytes_max: int | None
    drops_oldest: bool
    paused: bool
    fence_lifetime: Duration


_ENCODERS: dict[str, Callable[[object, str], object]] = {
    "partitions": positive,
    "lease": positive_duration,
    "deliveries_max": count_limit,
    "ttl": duration_limit,
    "dedup_window": positive_duration,
    "messages_max": count_limit,
    "bytes_max": count_limit,
    "drops_oldest": flag,
    "paused": flag,
    "fence_lifetime": positive_duration,
}


@dataclass(frozen=True, kw_only=True)
class Delivery[Q]:
    """The fields of a consumed message."""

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


@dataclass(frozen=True, kw_only=True)
class PeekedMessage:
    """A message that was read by peek(), and remains in its queue."""

    state: Literal["waiting", "delayed", "in_flight", "dead"]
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
        self._keys = keys.of_object(name)
        self._path = "/v1/queues/" + segment(name, "the name of a queue")

    def produce(
        self, messages: Iterable[Text | NewMessage], fence: Fence | None
    ) -> Call[list[int]]:
        rows = [_row(message) for message in messages]
        return self._post(
            "produce", {"messages": rows}, fence, lambda response: list(response.json()["ids"])
        )

    def consume(
        self,
        limit: int,
        wait: Duration,
        lease: Duration | None,
        fence: Fence | None,
        ack: list[str],
    ) -> Call[tuple[list[dict[str, Any]], bool]]:
        """The result has the fields of each Delivery, and whether a receipt of `ack` was stale.
        Messages that are lost with a connection are delivered again after their lease, so this call
        has no idempotency key and is sent once."""
        body: dict[str, Any] = {"limit": limit, "wait": duration(wait)}
        if lease is not None:
            body["lease"] = positive_duration(lease, "lease")
        if ack:
            body["ack"] = ack
        call = self._post("consume", body, fence, _deliveries)
        del call.headers["Idempotency-Key"]
        call.is_sent_once, call.may_wait = True, seconds(wait) > 0
        return call

    def send_receipts(
        self, verb: str, receipts: Sequence[str], fence: Fence | None, **fields: Any
    ) -> Call[list[str]]:
        """The result lists the stale receipts."""
        return self._post(
            verb,
            {"receipts": list(receipts), **fields},
            fence,
            lambda response: list(response.json()["stale"]),
        )

    def merge_produces(self, parts: list[Sequence[Any]]) -> Call[list[list[int] | None]]:
        def split(response: Response) -> list[list[int] | None]:
            ids = iter(response.json()["ids"])
            return [[next(ids) for _ in part] for part in parts]

        rows = [_row(message) for part in parts for message in part]
        return self._post("produce", {"messages": rows}, None, split)

    def merge_acks(self, parts: list[Sequence[Any]]) -> Call[list[list[str] | None]]:
        receipts = [receipt for part in parts for receipt in part]
        return self._post(
            "ack",
            {"receipts": receipts},
            None,
            lambda response: _stale_by_part(parts, response.json()["stale"]),
        )

    def peek(self, dead: bool) -> Pages[PeekedMessage]:
        query = {"limit": _PEEK_PAGE_SIZE, **_only_dead(dead)}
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

    def delete(self) -> Call[None]:
        return self._keys.write("DELETE", self._path, lambda _: None)

    def configure(self, settings: QueueOptions) -> Call[bool]:
        """The result is True if the queue was created."""
        check_options(settings, QueueOptions.__optional_keys__)
        row = {name: _ENCODERS[name](value, name) for name, value in settings.items()}
        return self._keys.write(
            "PUT",
            self._path,
            lambda response: bool(response.json()["created"]),
            body=json.dumps(row).encode(),
        )

    def partitions(self) -> Call[list[QueuePartition]]:
        path = self._path + "/partitions"
        return self._keys.read("GET", path, decode_list(QueuePartition, "partitions"))

    def info(self) -> Call[QueueInfo]:
        return self._keys.read(
            "GET", self._path, lambda response: decode(QueueInfo, response.json())
        )

    def _post[T](
        self,
        verb: str,
        body: Mapping[str, Any],
        fence: Fence | None,
        parse: Callable[[Response], T],
    ) -> Call[T]:
        return self._keys.write(
            "POST", f"{self._path}/{verb}", parse, fence_query(fence), json.dumps(body).encode()
        )


def batch_of(messages: Iterable[Text | NewMessage]) -> list[Text | NewMessage]:
    if isinstance(messages, Mapping):  # the names of its fields would be sent as bodies
        raise TypeError(f"messages must be a list, not one {type(messages).__name__}")
    return as_list(messages, "messages")


def selects_partition(message: Text | NewMessage) -> bool:
    """Such a message is not merged with others, because their batch could fail halfway."""
    return isinstance(message, dict) and bool(message.get("key") or message.get("id"))


def _only_dead(dead: bool) -> Query:
    return {"dead": "true"} if flag(dead, "dead") else {}


def _count(response: Response) -> int:
    return int(response.json()["count"])


def _fields(row: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "id": row["id"],
        "body": get_bytes(row, "body"),
        "key": get_bytes(row, "key"),
        "headers": row.get("headers", {}),
        "priority": row["priority"],
        "deliveries": row["deliveries"],
    }


def _deliveries(response: Response) -> tuple[list[dict[str, Any]], bool]:
    body = response.json()
    rows = [{"receipt": row["receipt"], **_fields(row)} for row in body["messages"]]
    return rows, "stale" in body


def _stale_by_part(parts: list[Sequence[str]], stale: list[str]) -> list[list[str] | None]:
    """Returns the stale receipts of each part, or None if it has no others. If a receipt was given
    twice, its first use counts."""
    valid = Counter(receipt for part in parts for receipt in part) - Counter(stale)
    own = [[receipt for receipt in part if not valid.pop(receipt, 0)] for part in parts]
    return [each if len(each) < len(part) else None for each, part in zip(own, parts)]


def _peeked_page(response: Response) -> tuple[list[PeekedMessage], Query | None]:
    page = response.json()
    found = [PeekedMessage(state=row["state"], **_fields(row)) for row in page["messages"]]
    return found, {"after": found[-1].id} if found and page["more"] else None


def _row(message: Text | NewMessage) -> dict[str, Any]:
    if not isinstance(message, dict):
        return put_bytes({}, "body", message)
    check_options(message, NewMessage.__optional_keys__)
    given: Mapping[str, Any] = message
    row = {name: given[name] for name in ("headers", "priority") if given.get(name) is not None}
    if "body" in given:
        put_bytes(row, "body", given["body"])
    for name in ("key", "id"):
        if given.get(name) is not None:
            put_bytes(row, name, not_empty(given[name], name))
    if given.get("delay") is not None:
        row["delay"] = duration(given["delay"])
    if given.get("ttl") is not None:
        row["ttl"] = positive_duration(given["ttl"], "ttl")
    return row
