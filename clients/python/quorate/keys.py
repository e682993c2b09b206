# SPDX-License-Identifier: Apache-2.0
"""The requests and response parsers for keys. The blocking and asyncio clients share them."""

import json
import os
from typing import Any, Generic, TypedDict, TypeVar, cast
from collections.abc import Callable, Iterable, Mapping
from urllib.parse import urlencode

from .calls import Call, Connecting
from .errors import PreconditionFailed
from .http import Answer
from .types import (
    Change,
    Condition,
    Fence,
    Finding,
    Item,
    Rated,
    Scanning,
    Text,
    TxnResult,
    duration,
    fence_query,
    many,
    put_bytes,
    segment,
    take_bytes,
    to_bytes,
    whole,
)

T = TypeVar("T")
D = TypeVar("D")
Query = dict[str, Any]

READS = ("linearizable", "follower", "bounded", "eventual")


class Reading(TypedDict, total=False):
    """How a client reads, and in which keyspace it works."""

    keyspace: str | None
    consistency: str | None  # one of READS; linearizable by default
    bound: float | None  # seconds, with "bounded"


class Options(Connecting, Reading, total=False):
    """How a client connects and reads."""


def split(options: Options) -> tuple[Reading, Connecting]:
    reading = {name: value for name, value in options.items() if name in Reading.__optional_keys__}
    connecting = {name: value for name, value in options.items() if name not in reading}
    return cast(Reading, reading), cast(Connecting, connecting)


def expiry(ttl: float | None, keep_ttl: bool = False) -> Query:
    if ttl is not None and keep_ttl:
        raise ValueError("ttl and keep_ttl exclude each other")
    return {"ttl": duration(ttl)} if ttl is not None else {"keep_ttl": "true"} if keep_ttl else {}


def only(given: Mapping[str, Any], known: Iterable[str]) -> None:
    unknown = set(given) - set(known)
    if unknown:
        raise TypeError(f"no such option: {min(unknown)}")


class Keys:
    def __init__(self, how: Reading) -> None:
        consistency, bound = how.get("consistency"), how.get("bound")
        if consistency is not None and consistency not in READS:
            raise ValueError(f"consistency must be one of {', '.join(READS)}")
        if (consistency == "bounded") != (bound is not None):
            raise ValueError("bound, in seconds, goes with consistency='bounded'")
        keyspace = how.get("keyspace")
        self._writes: Query = {} if keyspace is None else {"keyspace": keyspace}
        self._reads = dict(self._writes)
        if consistency is not None:
            self._reads["consistency"] = consistency
        if bound is not None:
            self._reads["bound"] = duration(bound)

    # ---- one key --------------------------------------------------------------------------------

    def get(self, key: Text, default: D) -> Call[Item | D]:
        call: Call[Item | D] = self.read(
            "GET",
            _path(key),
            lambda answer: default if answer.status == 404 else _string(Item.of(answer.json())),
        )
        call.headers["Accept"] = "application/json"
        call.may_miss = True
        return call

    def put(self, key: Text, value: Text, query: Query, condition: Condition) -> Call[int]:
        return self.write(
            "PUT",
            _path(key),
            _number("version"),
            {**query, **_condition(condition)},
            to_bytes(value),
        )

    def delete(self, key: Text, condition: Condition) -> Call[bool]:
        return self.write("DELETE", _path(key), _any_of_them, _condition(condition))

    def touch(self, key: Text, query: Query) -> Call[bool]:
        call = self.write("POST", _path(key) + "/touch", _any_of_them, query)
        call.may_miss = True
        return call

    def increment(self, key: Text, by: int, query: Query) -> Call[int]:
        return self.write(
            "POST", _path(key) + "/increment", _number("value"), {"by": whole(by, "by"), **query}
        )

    def append(self, key: Text, value: Text, fence: Fence | None) -> Call[int]:
        return self.write(
            "POST", _path(key) + "/append", _number("bytes"), fence_query(fence), to_bytes(value)
        )

    def set_range(self, key: Text, offset: int, value: Text, fence: Fence | None) -> Call[int]:
        query = {"offset": whole(offset, "offset"), **fence_query(fence)}
        return self.write(
            "POST", _path(key) + "/set_range", _number("bytes"), query, to_bytes(value)
        )

    def elements(self, key: Text) -> Pages[Any]:
        def get(more: Query, parse: Callable[[Answer], list[Any]]) -> Call[list[Any]]:
            call = self.read("GET", path, parse, query={"limit": 1000, **more})
            call.headers["Accept"] = "application/json"
            call.may_miss = True
            return call

        path = _path(key)
        return Pages(get, _element_page)

    # ---- many keys ------------------------------------------------------------------------------

    def put_many(
        self, items: Mapping[Any, Text], ttl: float | None, fence: Fence | None
    ) -> Call[int]:
        rows = [
            {**put_bytes(put_bytes({}, "key", key), "value", value), **expiry(ttl)}
            for key, value in items.items()
        ]
        return self.write_json("put_many", {"items": rows}, _number("count"), fence_query(fence))

    def get_many(self, keys: Iterable[Text]) -> Call[list[Item | None]]:
        return self.read_json(
            "get_many",
            _keys(keys),
            lambda answer: [
                None if row is None else Item.of(row) for row in answer.json()["items"]
            ],
        )

    def delete_many(self, keys: Iterable[Text], fence: Fence | None) -> Call[int]:
        return self.write_json("delete_many", _keys(keys), _number("count"), fence_query(fence))

    def touch_many(self, keys: Iterable[Text], ttl: float | None) -> Call[int]:
        body = {**_keys(keys), **({"persist": True} if ttl is None else {"ttl": duration(ttl)})}
        return self.write_json("touch_many", body, _number("count"))

    def delete_range(self, prefix: Text, fence: Fence | None) -> Call[tuple[int, bool]]:
        """The result is the number of deleted keys, and whether more remain."""
        return self.write_json(
            "delete_range",
            put_bytes({}, "prefix", prefix),
            lambda answer: (answer.json()["count"], answer.json()["more"]),
            fence_query(fence),
        )

    def scan(
        self, prefix: Text, start: Text | None, end: Text | None, how: Scanning
    ) -> Pages[Item]:
        only(how, Scanning.__optional_keys__)
        if start is None and end is None:
            body = put_bytes({}, "prefix", prefix)
        else:
            body = put_bytes({}, "start", b"" if start is None else start)
            if end is not None:
                put_bytes(body, "end", end)
        body.update(
            {
                "limit": how.get("page", 1000),
                "reverse": bool(how.get("reverse")),
                "keys_only": bool(how.get("keys_only")),
            }
        )
        return self._items("scan", body)

    # ---- indexes, transactions, limits ----------------------------------------------------------

    def create_index(self, index: str, field: str, unique: bool) -> Call[bool]:
        body = {"index": index, "field": field, "unique": unique}
        return self.write_json("create_index", body, _changed)

    def drop_index(self, index: str) -> Call[bool]:
        return self.write_json("drop_index", {"index": index}, _changed)

    def indexes(self) -> Call[list[dict[str, Any]]]:
        return self.read("GET", "/v1/kv:indexes", lambda answer: list(answer.json()["indexes"]))

    def find(self, index: str, how: Finding) -> Pages[Item]:
        only(how, Finding.__optional_keys__)
        body = {name.rstrip("_"): value for name, value in how.items() if name != "page"}
        body.update({"index": index, "limit": how.get("page", 1000)})
        return self._items("find", body)

    def txn(
        self,
        compare: Iterable[Any],
        then: Iterable[Any],
        otherwise: Iterable[Any],
        fence: Fence | None,
    ) -> Call[TxnResult]:
        body = {
            "compare": many(compare, "compare"),
            "then": many(then, "then"),
            "else": many(otherwise, "otherwise"),
        }
        return self.write_json("txn", body, _txn_result, fence_query(fence))

    def rate_limit(self, name: Text, bucket: Mapping[str, int], period: float) -> Call[Rated]:
        body = {**put_bytes({}, "name", name), **bucket, "period": duration(period)}
        return self.write_json("rate_limit", body, _rated)

    def stats(self) -> Call[dict[str, Any]]:
        return self.read("GET", "/v1/kv:stats", json_of)

    def watch(self, prefix: Text, cursor: str | None) -> Call[Any]:
        query = {"prefix": to_bytes(prefix), **({} if cursor is None else {"after": cursor})}
        return Call("GET", _with(self._writes, "/v1/kv:watch", query), parse=json_of)

    # ---- requests -------------------------------------------------------------------------------

    def write(
        self,
        method: str,
        path: str,
        parse: Callable[[Answer], T],
        query: Query | None = None,
        body: bytes | None = None,
    ) -> Call[T]:
        return Call(method, _with(self._writes, path, query or {}), body, once_only(), parse=parse)

    def read(
        self,
        method: str,
        path: str,
        parse: Callable[[Answer], T],
        body: bytes | None = None,
        query: Query | None = None,
    ) -> Call[T]:
        # Without a level, a node with `minority_reads` could return a stale value of a key.
        level: Query = {"consistency": "linearizable"} if path.startswith("/v1/kv") else {}
        call = Call(method, _with({**level, **self._reads}, path, query or {}), body, parse=parse)
        call.reads = True
        return call

    def write_json(
        self,
        verb: str,
        body: Mapping[str, Any],
        parse: Callable[[Answer], T],
        query: Query | None = None,
    ) -> Call[T]:
        return self.write("POST", "/v1/kv:" + verb, parse, query, json.dumps(body).encode())

    def read_json(
        self, verb: str, body: Mapping[str, Any], parse: Callable[[Answer], T]
    ) -> Call[T]:
        return self.read("POST", "/v1/kv:" + verb, parse, json.dumps(body).encode())

    def _items(self, verb: str, body: Mapping[str, Any]) -> Pages[Item]:
        return Pages(lambda more, parse: self.read_json(verb, {**body, **more}, parse), _item_page)


class Pages(Generic[T]):
    """A paginated result: call next_call() until it returns None. `read` returns the rows of a
    page, and the query for the next page if there is one."""

    def __init__(
        self,
        get: Callable[[Query, Callable[[Answer], list[T]]], Call[list[T]]],
        read: Callable[[Answer], tuple[list[T], Query | None]],
    ) -> None:
        self._get, self._read = get, read
        self._next: Query | None = {}

    def next_call(self) -> Call[list[T]] | None:
        return None if self._next is None else self._get(self._next, self._take)

    def _take(self, answer: Answer) -> list[T]:
        rows, self._next = self._read(answer)
        return rows


class Changes:
    """Tracks the cursor of a watch across reconnects, so that each change is delivered once."""

    def __init__(self, after: str | None) -> None:
        self._after, self.cursor = after, after

    def take(self, event: Mapping[str, Any]) -> Change | None:
        """Returns the Change for an event, or None if the event only advances the cursor."""
        resumed = event["type"] == "ready" and self.cursor not in (None, self._after)
        self.cursor = event["cursor"]
        if resumed or event["type"] == "progress":
            return None
        key, previous = take_bytes(event, "key"), take_bytes(event, "previous")
        return Change(
            event["type"],
            event["cursor"],
            key,
            take_bytes(event, "value"),
            None if previous is None else Item(key or b"", previous),
            event.get("revision", 0),
            event.get("key_type", "string"),
            event.get("count", 0),
            event.get("value_omitted", False),
        )


def once_only() -> dict[str, str]:
    """Returns headers with a new idempotency key."""
    return {"Idempotency-Key": os.urandom(16).hex()}


def _string(item: Item) -> Item:
    if item.type != "string":
        raise PreconditionFailed(
            f"the key holds a {item.type}; read it with elements()", reason="wrong_type"
        )
    return item


def json_of(answer: Answer) -> Any:
    return answer.json()


def _with(common: Query, path: str, query: Query) -> str:
    query = {**query, **common}
    return f"{path}?{urlencode(query)}" if query else path


def _path(key: Text) -> str:
    return "/v1/kv/" + segment(key, "the key")


def _keys(keys: Iterable[Text]) -> dict[str, Any]:
    return {"keys": [put_bytes({}, "key", key) for key in keys]}


def _number(name: str) -> Callable[[Answer], int]:
    return lambda answer: cast(int, answer.json()[name])


def _any_of_them(answer: Answer) -> bool:
    return answer.status != 404 and answer.json()["count"] > 0


def _changed(answer: Answer) -> bool:
    return bool(answer.json()["changed"])


def _item_page(answer: Answer) -> tuple[list[Item], Query | None]:
    page = answer.json()
    resume = take_bytes(page, "resume")
    return (
        [Item.of(row) for row in page["items"]],
        None if resume is None else put_bytes({}, "resume", resume),
    )


def _element_page(answer: Answer) -> tuple[list[Any], Query | None]:
    if answer.status == 404:
        return [], None
    page = answer.json()
    if "elements" not in page:
        raise PreconditionFailed("the key holds a string; read it with get()", reason="wrong_type")
    return (
        [_element(row) for row in page["elements"]],
        {"cursor": page["next"]} if "next" in page else None,
    )


def _element(row: Mapping[str, Any]) -> Any:
    if "fields" in row:
        return row["id"], dict(map(_element, row["fields"]))
    value, field = take_bytes(row, "value"), take_bytes(row, "field")
    if field is not None:
        return field, value
    return (value, float(row["score"])) if "score" in row else value


def _txn_result(answer: Answer) -> TxnResult:
    result = answer.json()
    return TxnResult(result["held"], result["answers"])


def _rated(answer: Answer) -> Rated:
    result = answer.json()
    return Rated(
        result["allowed"],
        result["tokens_left"],
        result["retry_after_ms"] / 1000,
        result["full_after_ms"] / 1000,
    )


def _condition(given: Condition) -> Query:
    only(given, Condition.__optional_keys__)
    query = fence_query(given.get("fence"))
    conditions = [name for name in given if name != "fence"]
    if len(conditions) > 1:
        raise ValueError("one condition at most")
    if "if_value" in given:
        return put_bytes(query, "if_value", given["if_value"])
    for name, value in given.items():
        if name in ("if_absent", "if_present") and value:
            query[name] = "true"
        elif name in ("if_version", "if_modified"):
            query[name] = whole(value, name)
    return query
