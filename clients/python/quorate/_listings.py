# SPDX-License-Identifier: Apache-2.0
"""The requests for listings and keyspaces. The blocking and asyncio clients share them.

They concern the whole cluster, so a client's keyspace and consistency do not apply to them."""

import json
from collections.abc import Callable, Mapping
from typing import Any, TypedDict
from urllib.parse import urlencode

from ._calls import Call
from ._http import Response
from ._info import CacheSummary, JobSummary, KeyspaceInfo, QueueSummary, decode, decode_list
from ._keys import Pages, Query, idempotency_header
from ._types import Text, check_options, get_bytes, positive, prefix_query, segment


class KeyspaceOptions(TypedDict, total=False):
    """The changeable settings of a keyspace. None removes a setting."""

    keys_max: int | None
    bytes_max: int | None
    compress_above: int | None  # values of at least this size are compressed
    local_reads: bool  # every node serves repeated reads from its coherent cache


def keyspaces() -> Pages[KeyspaceInfo]:
    return pages_by_name("/v1/keyspaces", {}, KeyspaceInfo, "keyspaces")


def queues(prefix: Text | None) -> Pages[QueueSummary]:
    return pages_by_name("/v1/queues", prefix_query(prefix), QueueSummary, "queues")


def caches() -> Pages[CacheSummary]:
    return pages_by_name("/v1/caches", {}, CacheSummary, "regions", "region")


def jobs(prefix: Text | None) -> Call[list[JobSummary]]:
    path = "/v1/jobs?" + urlencode(prefix_query(prefix))
    return Call("GET", path, parse=decode_list(JobSummary, "jobs"))


def create_keyspace(
    name: str, partitions: int, volatile: bool, options: KeyspaceOptions
) -> Call[KeyspaceInfo]:
    body = {"name": name, "partitions": positive(partitions, "partitions"), **_settings(options)}
    return _write("POST", "/v1/keyspaces", {**body, "volatile": True} if volatile else body)


def configure_keyspace(name: str, options: KeyspaceOptions) -> Call[KeyspaceInfo]:
    return _write("PUT", _keyspace(name), _settings(options))


def keyspace_info(name: str) -> Call[KeyspaceInfo]:
    return Call("GET", _keyspace(name), parse=_info)


def delete_keyspace(name: str) -> Call[None]:
    return Call("DELETE", _keyspace(name), None, idempotency_header(), parse=lambda _: None)


def _settings(options: KeyspaceOptions) -> dict[str, Any]:
    check_options(options, KeyspaceOptions.__optional_keys__)
    return {
        name: value if value is None or name == "local_reads" else positive(value, name)
        for name, value in options.items()
    }


def _info(response: Response) -> KeyspaceInfo:
    return decode(KeyspaceInfo, response.json())


def _keyspace(name: str) -> str:
    return "/v1/keyspaces/" + segment(name, "the name of a keyspace")


def _write(method: str, path: str, body: Mapping[str, Any]) -> Call[KeyspaceInfo]:
    return Call(method, path, json.dumps(body).encode(), idempotency_header(), parse=_info)


def pages_by_name[T](
    path: str, query: Query, kind: type[T], field: str, name: str = "name"
) -> Pages[T]:
    """Lists the rows in `field`. Each page begins after the `name` of the previous row."""

    def read(response: Response) -> tuple[list[T], Query | None]:
        page = response.json()
        rows = page[field]
        has_more = rows and page.get("more", True)  # keyspaces end with an empty page
        after = {"after": get_bytes(rows[-1], name)} if has_more else None
        return [decode(kind, row) for row in rows], after

    def get(more: Query, parse: Callable[[Response], list[T]]) -> Call[list[T]]:
        return Call("GET", f"{path}?{urlencode(query | more)}".rstrip("?"), parse=parse)

    return Pages(get, read)
