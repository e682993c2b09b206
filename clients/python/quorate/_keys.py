# SPDX-License-Identifier: Apache-2.0
"""The requests and response parsers for keys. The blocking and asyncio clients share them."""

import copy
import json
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, TypedDict, cast, get_args
from urllib.parse import unquote_to_bytes, urlencode

from ._calls import Call, ConnectionOptions
from ._errors import PreconditionFailed
from ._http import Response
from ._info import IndexInfo, KeyStats, decode, decode_list
from ._leaders import Home, home_of
from ._txn import Compare, Op, TxnResult, txn_body, txn_result
from ._types import (
    Change,
    Condition,
    Consistency,
    Duration,
    Fence,
    FindOptions,
    Item,
    RateLimitResult,
    ScanOptions,
    Text,
    as_list,
    check_options,
    condition_fields,
    duration,
    expiry,
    fence_query,
    get_bytes,
    integer,
    item_of,
    not_empty,
    positive,
    positive_duration,
    prefix_query,
    put_bytes,
    segment,
    to_bytes,
)

type Query = dict[str, Any]

_CONSISTENCIES = get_args(Consistency.__value__)


class ReadOptions(TypedDict, total=False):
    """How a client reads, and in which keyspace it works."""

    keyspace: str | None
    consistency: Consistency | None  # linearizable by default
    bound: Duration | None  # with "bounded"


class ClientOptions(ConnectionOptions, ReadOptions, total=False):
    """How a client connects and reads."""


def split(options: ClientOptions) -> tuple[ReadOptions, ConnectionOptions]:
    reading = {
        name: value for name, value in options.items() if name in ReadOptions.__optional_keys__
    }
    connecting = {name: value for name, value in options.items() if name not in reading}
    return cast(ReadOptions, reading), cast(ConnectionOptions, connecting)


class Keys:
    def __init__(self, options: ReadOptions) -> None:
        consistency, bound = options.get("consistency"), options.get("bound")
        if consistency is not None and consistency not in _CONSISTENCIES:
            raise ValueError(f"consistency must be one of {', '.join(_CONSISTENCIES)}")
        if (consistency == "bounded") != (bound is not None):
            raise ValueError("bound must be given if and only if consistency is 'bounded'")
        keyspace = options.get("keyspace")
        self._writes: Query = (
            {} if keyspace is None else {"keyspace": not_empty(keyspace, "keyspace")}
        )
        self._reads = dict(self._writes)
        if consistency is not None:
            self._reads["consistency"] = consistency
        if bound is not None:
            self._reads["bound"] = duration(bound)
        self._keyspace = to_bytes(keyspace or "default")
        self._reads_at_leader = consistency in (None, "linearizable")
        self._object_home: Home | None = None

    def of_object(self, name: Text) -> Keys:
        """Returns a copy whose calls go to the leader of a queue or a pool."""
        keys = copy.copy(self)
        keys._object_home = home_of(to_bytes(name))
        return keys

    # ---- one key --------------------------------------------------------------------------------

    def get[D](self, key: Text, default: D) -> Call[Item | D]:
        call: Call[Item | D] = self.read(
            "GET",
            _path(key),
            lambda response: (
                default if response.status == 404 else _string(item_of(response.json()))
            ),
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
        return self.write("DELETE", _path(key), _has_count, _condition(condition))

    def touch(self, key: Text, query: Query) -> Call[bool]:
        call = self.write("POST", _path(key) + "/touch", _has_count, query)
        call.may_miss = True
        return call

    def increment(self, key: Text, by: int, query: Query) -> Call[int]:
        return self.write(
            "POST", _path(key) + "/increment", _number("value"), {"by": integer(by, "by"), **query}
        )

    def append(self, key: Text, value: Text, fence: Fence | None) -> Call[int]:
        return self.write(
            "POST", _path(key) + "/append", _number("bytes"), fence_query(fence), to_bytes(value)
        )

    def set_range(self, key: Text, offset: int, value: Text, fence: Fence | None) -> Call[int]:
        query = {"offset": integer(offset, "offset"), **fence_query(fence)}
        return self.write(
            "POST", _path(key) + "/set_range", _number("bytes"), query, to_bytes(value)
        )

    def elements(self, key: Text) -> Pages[Any]:
        def get(more: Query, parse: Callable[[Response], list[Any]]) -> Call[list[Any]]:
            call = self.read("GET", path, parse, query={"limit": 1000, **more})
            call.headers["Accept"] = "application/json"
            call.may_miss = True
            return call

        path = _path(key)
        return Pages(get, _element_page)

    # ---- many keys ------------------------------------------------------------------------------

    def put_many(
        self, items: Mapping[Any, Text], ttl: Duration | None, fence: Fence | None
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
            lambda response: [
                None if row is None else item_of(row) for row in response.json()["items"]
            ],
        )

    def delete_many(self, keys: Iterable[Text], fence: Fence | None) -> Call[int]:
        return self.write_json("delete_many", _keys(keys), _number("count"), fence_query(fence))

    def touch_many(self, keys: Iterable[Text], change: Query) -> Call[int]:
        return self.write_json("touch_many", _keys(keys) | change, _number("count"))

    def delete_range(self, prefix: Text, fence: Fence | None) -> Call[tuple[int, bool]]:
        """The result is the number of deleted keys, and whether more remain."""
        return self.write_json(
            "delete_range",
            put_bytes({}, "prefix", not_empty(prefix, "prefix")),
            lambda response: (response.json()["count"], response.json()["more"]),
            fence_query(fence),
        )

    def scan(
        self, prefix: Text | None, start: Text | None, end: Text | None, options: ScanOptions
    ) -> Pages[Item]:
        """The server accepts a prefix or a range. Their intersection is a range."""
        check_options(options, ScanOptions.__optional_keys__)
        body = {
            "limit": _page_size(options),
            "reverse": bool(options.get("reverse")),
            "keys_only": bool(options.get("keys_only")),
        }
        common: bytes = prefix_query(prefix)["prefix"]
        if start is None and end is None:
            return self._items("scan", put_bytes(body, "prefix", common))
        first = max(common, b"" if start is None else to_bytes(start))
        ends = [] if end is None else [not_empty(end, "end")]
        if stem := common.rstrip(b"\xff"):
            ends.append(stem[:-1] + bytes([stem[-1] + 1]))
        if ends:
            first = min(first, *ends)  # an empty intersection is an empty range
            put_bytes(body, "end", min(ends))
        return self._items("scan", put_bytes(body, "start", first))

    # ---- indexes, transactions, limits ----------------------------------------------------------

    def create_index(self, index: str, field: str, unique: bool) -> Call[bool]:
        body = {"index": index, "field": field, "unique": unique}
        return self.write_json("create_index", body, _changed)

    def delete_index(self, index: str) -> Call[bool]:
        return self.write_json("drop_index", {"index": index}, _changed)

    def indexes(self) -> Call[list[IndexInfo]]:
        return self.read("GET", "/v1/kv:indexes", decode_list(IndexInfo, "indexes"))

    def find(self, index: str, options: FindOptions) -> Pages[Item]:
        check_options(options, FindOptions.__optional_keys__)
        body = {name.rstrip("_"): value for name, value in options.items() if name != "page_size"}
        body.update({"index": index, "limit": _page_size(options)})
        return self._items("find", body)

    def txn(
        self,
        compare: Iterable[Compare],
        then: Iterable[Op],
        otherwise: Iterable[Op],
        fence: Fence | None,
    ) -> Call[TxnResult]:
        then, otherwise = as_list(then, "then"), as_list(otherwise, "otherwise")
        return self.write_json(
            "txn",
            txn_body(as_list(compare, "compare"), then, otherwise),
            lambda response: txn_result(response.json(), then, otherwise),
            fence_query(fence),
        )

    def rate_limit(
        self, name: Text, bucket: Mapping[str, int], period: Duration
    ) -> Call[RateLimitResult]:
        body = {
            **put_bytes({}, "name", name),
            **{field: positive(number, field) for field, number in bucket.items()},
            "period": positive_duration(period, "period"),
        }
        return self.write_json("rate_limit", body, _rate_limit_result)

    def stats(self) -> Call[KeyStats]:
        return self.read("GET", "/v1/kv:stats", lambda response: decode(KeyStats, response.json()))

    def watch(self, prefix: Text | None, after: str | None) -> KeyWatch:
        if after is not None:
            not_empty(after, "after")
        return KeyWatch(self._writes | prefix_query(prefix), after)

    # ---- requests -------------------------------------------------------------------------------

    def write[T](
        self,
        method: str,
        path: str,
        parse: Callable[[Response], T],
        query: Query | None = None,
        body: bytes | None = None,
    ) -> Call[T]:
        target = _with(self._writes, path, query or {})
        return Call(method, target, body, idempotency_header(), parse=parse).at(self._home_of(path))

    def read[T](
        self,
        method: str,
        path: str,
        parse: Callable[[Response], T],
        body: bytes | None = None,
        query: Query | None = None,
    ) -> Call[T]:
        # Without a level, a node with `minority_reads` could return a stale value of a key.
        level: Query = {"consistency": "linearizable"} if path.startswith("/v1/kv") else {}
        call = Call(method, _with({**level, **self._reads}, path, query or {}), body, parse=parse)
        call.reads = True
        return call.at(self._home_of(path) if self._reads_at_leader else None)

    def write_json[T](
        self,
        verb: str,
        body: Mapping[str, Any],
        parse: Callable[[Response], T],
        query: Query | None = None,
    ) -> Call[T]:
        call = self.write("POST", "/v1/kv:" + verb, parse, query, json.dumps(body).encode())
        return call.at(home_of_body(body, self._keyspace))

    def read_json[T](
        self, verb: str, body: Mapping[str, Any], parse: Callable[[Response], T]
    ) -> Call[T]:
        call = self.read("POST", "/v1/kv:" + verb, parse, json.dumps(body).encode())
        return call.at(home_of_body(body, self._keyspace) if self._reads_at_leader else None)

    def _home_of(self, path: str) -> Home | None:
        if not path.startswith("/v1/kv"):
            return self._object_home
        if not path.startswith("/v1/kv/"):
            return Home(self._keyspace, 0, is_exact=False)
        return home_of(unquote_to_bytes(path.split("/")[3]), self._keyspace)

    def _items(self, verb: str, body: Mapping[str, Any]) -> Pages[Item]:
        return Pages(lambda more, parse: self.read_json(verb, {**body, **more}, parse), _item_page)


class Pages[T]:
    """A paginated result: call next_call() until it returns None. `read` returns the rows of a
    page, and the query for the next page if there is one."""

    def __init__(
        self,
        get: Callable[[Query, Callable[[Response], list[T]]], Call[list[T]]],
        read: Callable[[Response], tuple[list[T], Query | None]],
    ) -> None:
        self._get, self._read = get, read
        self._next: Query | None = {}

    def next_call(self) -> Call[list[T]] | None:
        return None if self._next is None else self._get(self._next, self._take)

    def at(self, home: Home) -> Pages[T]:
        """Returns the same pages, which are read from the leader of `home`."""
        return Pages(lambda more, parse: self._get(more, parse).at(home), self._read)

    def _take(self, response: Response) -> list[T]:
        rows, self._next = self._read(response)
        return rows


class KeyWatch:
    """Tracks the cursor of a watch across reconnects, so that each change is delivered once."""

    def __init__(self, query: Query, after: str | None) -> None:
        self._query, self._cursor, self._is_ready = query, after, False

    def next_call(self) -> Call[Any]:
        after = {} if self._cursor is None else {"after": self._cursor}
        return Call("GET", _with(self._query, "/v1/kv:watch", after), parse=json_of)

    def events_of(self, line: dict[str, Any]) -> list[Change]:
        self._cursor = line["cursor"]
        if line["type"] == "progress" or (line["type"] == "ready" and self._is_ready):
            return []
        self._is_ready = True
        key, previous = get_bytes(line, "key"), get_bytes(line, "previous")
        change = Change(
            kind=line["type"],
            cursor=line["cursor"],
            key=key,
            value=get_bytes(line, "value"),
            previous=None if previous is None else Item(key=key or b"", value=previous),
            revision=line.get("revision", 0),
            type=line.get("key_type", "string"),
            count=line.get("count", 0),
            value_omitted=line.get("value_omitted", False),
        )
        return [change]


def idempotency_header() -> dict[str, str]:
    """Returns headers with a new idempotency key."""
    return {"Idempotency-Key": os.urandom(16).hex()}


def home_of_body(body: Mapping[str, Any], keyspace: bytes) -> Home:
    """Returns the home of the first key in a request, or else that of its prefix."""
    homes = (home_of(key, keyspace) for key in _keys_in(body))
    if (first := next(homes, None)) is None:
        return home_of(get_bytes(body, "prefix") or b"", keyspace)._replace(is_exact=False)
    return first._replace(is_exact=all(home == first for home in homes))


def _keys_in(body: Mapping[str, Any]) -> Iterator[bytes]:
    if key := get_bytes(body, "key") or get_bytes(body, "name"):
        yield key
    for field in ("keys", "items", "compare", "then", "else"):
        for row in body.get(field, ()):
            yield from [row.encode()] if isinstance(row, str) else _keys_in(row)


def _string(item: Item) -> Item:
    if item.type != "string":
        raise PreconditionFailed(
            f"the key holds a {item.type}; read it with elements()", reason="wrong_type"
        )
    return item


def json_of(response: Response) -> Any:
    return response.json()


def _with(common: Query, path: str, query: Query) -> str:
    query = {name: "true" if value is True else value for name, value in (query | common).items()}
    return f"{path}?{urlencode(query)}" if query else path


def _path(key: Text) -> str:
    return "/v1/kv/" + segment(key, "the key")


def _keys(keys: Iterable[Text]) -> dict[str, Any]:
    return {"keys": [put_bytes({}, "key", key) for key in keys]}


def _number(name: str) -> Callable[[Response], int]:
    return lambda response: cast(int, response.json()[name])


def _has_count(response: Response) -> bool:
    return response.status != 404 and response.json()["count"] > 0


def _changed(response: Response) -> bool:
    return bool(response.json()["changed"])


def _item_page(response: Response) -> tuple[list[Item], Query | None]:
    page = response.json()
    resume = get_bytes(page, "resume")
    return (
        [item_of(row) for row in page["items"]],
        None if resume is None else put_bytes({}, "resume", resume),
    )


def _element_page(response: Response) -> tuple[list[Any], Query | None]:
    if response.status == 404:
        return [], None
    page = response.json()
    if "elements" not in page:
        raise PreconditionFailed("the key holds a string; read it with get()", reason="wrong_type")
    return (
        [_element(row) for row in page["elements"]],
        {"cursor": page["next"]} if "next" in page else None,
    )


def _element(row: Mapping[str, Any]) -> Any:
    if "fields" in row:
        return row["id"], dict(map(_element, row["fields"]))
    value, field = get_bytes(row, "value"), get_bytes(row, "field")
    if field is not None:
        return field, value
    return (value, float(row["score"])) if "score" in row else value


def _rate_limit_result(response: Response) -> RateLimitResult:
    return decode(RateLimitResult, response.json())


def _page_size(options: ScanOptions) -> int:
    return positive(options.get("page_size", 1000), "page_size")


def _condition(condition: Condition) -> Query:
    return condition_fields(condition) | fence_query(condition.get("fence"))
