# SPDX-License-Identifier: Apache-2.0
"""The requests and response parsers for caches. The blocking and asyncio clients share them."""

import base64
import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypedDict

from ._calls import Call
from ._http import Response
from ._info import Backing, CacheInfo, Eviction, decode
from ._keys import Keys, home_of_body
from ._leaders import home_of
from ._types import (
    Duration,
    Item,
    Text,
    check_options,
    duration,
    duration_limit,
    expiry,
    get_bytes,
    integer,
    not_empty,
    positive,
    positive_duration,
    put_bytes,
    seconds,
    segment,
    to_bytes,
)


class CacheOptions(TypedDict, total=False):
    """Settings of a region. Those that are not given stay as they are."""

    entries_max: int  # for each node
    bytes_max: int  # for each node
    eviction: Eviction
    ttl: Duration | None  # for values that are stored without a TTL; None removes it
    backing: Backing
    backing_keyspace: str
    redis: str  # the URL of the backing store
    write_back: Duration  # the delay before a write is saved; with 0 it is saved first


_ENCODERS: dict[str, Callable[[object, str], object]] = {
    "entries_max": positive,
    "bytes_max": positive,
    "ttl": duration_limit,
    "write_back": lambda value, _: duration(value),
}


@dataclass(frozen=True)
class LoadResult:
    """The result of load(): the value, or a token that grants the right to store one, or neither
    after a timeout."""

    value: bytes | None = None
    token: int = 0


class Region:
    """The calls on one region."""

    def __init__(self, name: str, keys: Keys) -> None:
        self._name, self._keys = name, keys
        self._path = "/v1/caches/" + segment(name, "the name of a region")

    def get(self, key: Text) -> Call[bytes | None]:
        call: Call[bytes | None] = self._keys.read(
            "GET",
            self._path_of(key),
            lambda response: None if response.status == 404 else bytes(response.body),
        )
        call.may_miss = True
        return call

    def get_item(self, key: Text) -> Call[Item | None]:
        def item_of(response: Response) -> Item | None:
            if response.status == 404:
                return None
            version = int(response.header("quorate-version") or 0)
            return Item(key=to_bytes(key), value=bytes(response.body), version=version)

        call: Call[Item | None] = self._keys.read("GET", self._path_of(key), item_of)
        call.may_miss = True
        return call

    def put(self, key: Text, value: Text, ttl: Duration | None) -> Call[int]:
        return self._keys.write(
            "PUT", self._path_of(key), _field("version"), expiry(ttl), to_bytes(value)
        ).at(home_of(to_bytes(key), to_bytes(self._name)))

    def delete(self, keys: Iterable[Text]) -> Call[int]:
        return self._post("delete_many", _keys_of(keys), _field("count"))

    def cas(self, key: Text, value: Text, version: int, ttl: Duration | None) -> Call[bool]:
        body = {"version": integer(version, "version"), **expiry(ttl)}
        return self._post(
            "cas", put_bytes(put_bytes(body, "key", key), "value", value), _field("swapped")
        )

    def cas_many(
        self, items: Mapping[Any, tuple[Text, int]], ttl: Duration | None
    ) -> Call[list[bool]]:
        rows = [
            {
                **put_bytes(
                    put_bytes({"version": integer(version, "version")}, "key", key), "value", value
                ),
                **expiry(ttl),
            }
            for key, (value, version) in items.items()
        ]
        return self._post(
            "cas_many",
            {"items": rows},
            lambda response: [result["swapped"] for result in response.json()["results"]],
        )

    def get_many(self, keys: Iterable[Text]) -> Call[dict[bytes, bytes]]:
        call = self._post("get_many", _keys_of(keys), _entries)
        call.reads = True
        return call.at(None)  # any node serves its cached values

    def put_many(self, items: Mapping[Any, Text], ttl: Duration | None) -> Call[int]:
        rows = [
            {**put_bytes(put_bytes({}, "key", key), "value", value), **expiry(ttl)}
            for key, value in items.items()
        ]
        return self._post("put_many", {"items": rows}, _field("count"))

    def invalidate(self, prefix: Text) -> Call[int]:
        return self._post(
            "invalidate", put_bytes({}, "prefix", not_empty(prefix, "prefix")), _field("count")
        )

    def load(self, key: Text, lease: Duration, wait: Duration) -> Call[LoadResult]:
        body = {"lease": positive_duration(lease, "lease"), "wait": duration(wait)}
        call = self._post("load", put_bytes(body, "key", key), _load_result)
        # Each attempt must get a new result, because only the last one holds the right to load.
        del call.headers["Idempotency-Key"]
        call.is_sent_once, call.may_wait = True, seconds(wait) > 0
        return call

    def store(self, key: Text, value: Text, token: int, ttl: Duration | None) -> Call[int]:
        body = {"load": token, **expiry(ttl)}
        return self._post(
            "store", put_bytes(put_bytes(body, "key", key), "value", value), _field("version")
        )

    def abandon_load(self, key: Text, token: int) -> Call[bool]:
        """Gives up the right to store a value. The token is the revision of a placeholder in the
        region's keyspace."""
        return Keys({"keyspace": self._name}).delete(key, {"if_modified": token})

    def info(self) -> Call[CacheInfo]:
        return self._keys.read(
            "GET", self._path, lambda response: decode(CacheInfo, response.json())
        )

    def configure(self, settings: CacheOptions) -> Call[bool]:
        check_options(settings, CacheOptions.__optional_keys__)
        row = {
            name: _ENCODERS[name](value, name) if name in _ENCODERS else value
            for name, value in settings.items()
        }
        return self._keys.write("PUT", self._path, _field("created"), {}, json.dumps(row).encode())

    def delete_region(self, force: bool) -> Call[None]:
        return self._keys.write(
            "DELETE", self._path, lambda _: None, {"force": "true"} if force else {}
        )

    def _path_of(self, key: Text) -> str:
        quoted = segment(key, "the key")
        if quoted[0].islower():  # otherwise a key such as "load" would select that operation
            quoted = f"%{ord(quoted[0]):X}{quoted[1:]}"
        return f"{self._path}/{quoted}"

    def _post[T](
        self, verb: str, body: Mapping[str, Any], parse: Callable[[Response], T]
    ) -> Call[T]:
        return self._keys.write(
            "POST", f"{self._path}/{verb}", parse, {}, json.dumps(body).encode()
        ).at(home_of_body(body, to_bytes(self._name)))


def _field(name: str) -> Callable[[Response], Any]:
    return lambda response: response.json()[name]


def _keys_of(keys: Iterable[Text]) -> dict[str, list[str]]:
    """Encodes the keys as text if all are valid UTF-8, and otherwise as base64."""
    data = [to_bytes(key) for key in keys]
    try:
        return {"keys": [key.decode() for key in data]}
    except UnicodeDecodeError:
        return {"keys_base64": [base64.b64encode(key).decode() for key in data]}


def _entries(response: Response) -> dict[bytes, bytes]:
    return {
        get_bytes(row, "key") or b"": get_bytes(row, "value") or b""
        for row in response.json()["entries"]
    }


def _load_result(response: Response) -> LoadResult:
    row = response.json()
    return LoadResult(get_bytes(row, "value") if row["found"] else None, row.get("load", 0))
