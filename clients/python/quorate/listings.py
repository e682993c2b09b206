# SPDX-License-Identifier: Apache-2.0
"""The requests for listings and keyspaces. The blocking and asyncio clients share them.

They concern the whole cluster, so a client's keyspace and consistency do not apply to them."""

import json
from typing import Any, TypedDict
from collections.abc import Callable, Mapping
from urllib.parse import urlencode

from .calls import Call
from .http import Answer
from .keys import Pages, Query, json_of, once_only, only
from .types import Text, segment, take_bytes, to_bytes

Row = dict[str, Any]


class Quota(TypedDict, total=False):
    """The changeable settings of a keyspace. None removes a setting."""

    keys_max: int | None
    bytes_max: int | None
    compress_above: int | None  # values of at least this size are compressed
    local_reads: bool  # every node serves repeated reads from its coherent cache


def keyspaces() -> Pages[Row]:
    return _by_name("keyspaces", "keyspaces", "name", {})


def queues(prefix: Text) -> Pages[Row]:
    return _by_name("queues", "queues", "name", {"prefix": to_bytes(prefix)})


def caches() -> Pages[Row]:
    return _by_name("caches", "regions", "region", {})


def jobs(prefix: Text) -> Call[list[Row]]:
    return Call(
        "GET",
        "/v1/jobs?" + urlencode({"prefix": to_bytes(prefix)}),
        parse=lambda answer: list(answer.json()["jobs"]),
    )


def create_keyspace(name: str, partitions: int, volatile: bool, quota: Quota) -> Call[Row]:
    only(quota, Quota.__optional_keys__)
    body = {"name": name, "partitions": partitions, **quota}
    return _write("POST", "/v1/keyspaces", {**body, "volatile": True} if volatile else body)


def configure_keyspace(name: str, quota: Quota) -> Call[Row]:
    only(quota, Quota.__optional_keys__)
    return _write("PUT", _keyspace(name), quota)


def keyspace(name: str) -> Call[Row]:
    return Call("GET", _keyspace(name), parse=json_of)


def drop_keyspace(name: str) -> Call[None]:
    return Call("DELETE", _keyspace(name), None, once_only(), parse=lambda _: None)


def _keyspace(name: str) -> str:
    return "/v1/keyspaces/" + segment(name, "the name of a keyspace")


def _write(method: str, path: str, body: Mapping[str, Any]) -> Call[Row]:
    return Call(method, path, json.dumps(body).encode(), once_only(), parse=json_of)


def _by_name(route: str, field: str, name: str, query: Query) -> Pages[Row]:
    def read(answer: Answer) -> tuple[list[Row], Query | None]:
        page = answer.json()
        rows = page[field]
        has_more = rows and page.get("more", True)  # keyspaces end with an empty page
        return rows, {"after": take_bytes(rows[-1], name)} if has_more else None

    def get(more: Query, parse: Callable[[Answer], list[Row]]) -> Call[list[Row]]:
        return Call("GET", f"/v1/{route}?{urlencode({**query, **more})}".rstrip("?"), parse=parse)

    return Pages(get, read)
