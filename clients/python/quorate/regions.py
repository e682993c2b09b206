# SPDX-License-Identifier: Apache-2.0
"""The requests and response parsers for caches. The blocking and asyncio clients share them."""

import base64
import json
from dataclasses import dataclass
from typing import Any, TypeVar
from collections.abc import Callable, Iterable, Mapping

from .calls import Call
from .http import Answer
from .keys import Keys, expiry, json_of
from .types import Item, Text, duration, put_bytes, segment, take_bytes, to_bytes

T = TypeVar("T")


@dataclass(frozen=True)
class Loading:
    """The result of load(): the value, or a number that grants the right to store one, or neither
    after a timeout."""

    value: bytes | None = None
    number: int = 0


class Region:
    """The calls on one region."""

    def __init__(self, name: str, keys: Keys) -> None:
        self._keys = keys
        self._path = "/v1/caches/" + segment(name, "the name of a region")

    def get(self, key: Text) -> Call[bytes | None]:
        call: Call[bytes | None] = self._keys.read(
            "GET",
            self._path_of(key),
            lambda answer: None if answer.status == 404 else bytes(answer.body),
        )
        call.may_miss = True
        return call

    def get_item(self, key: Text) -> Call[Item | None]:
        def item_of(answer: Answer) -> Item | None:
            if answer.status == 404:
                return None
            version = int(answer.header("quorate-version") or 0)
            return Item(to_bytes(key), bytes(answer.body), version)

        call: Call[Item | None] = self._keys.read("GET", self._path_of(key), item_of)
        call.may_miss = True
        return call

    def put(self, key: Text, value: Text, ttl: float | None) -> Call[int]:
        return self._keys.write(
            "PUT", self._path_of(key), _field("version"), expiry(ttl), to_bytes(value)
        )

    def delete(self, keys: Iterable[Text]) -> Call[int]:
        return self._post("delete_many", _keys_of(keys), _field("count"))

    def cas(self, key: Text, value: Text, version: int, ttl: float | None) -> Call[bool]:
        body = {"version": version, **expiry(ttl)}
        return self._post(
            "cas", put_bytes(put_bytes(body, "key", key), "value", value), _field("swapped")
        )

    def cas_many(
        self, items: Mapping[Any, tuple[Text, int]], ttl: float | None
    ) -> Call[list[bool]]:
        rows = [
            {
                **put_bytes(put_bytes({"version": version}, "key", key), "value", value),
                **expiry(ttl),
            }
            for key, (value, version) in items.items()
        ]
        return self._post(
            "cas_many",
            {"items": rows},
            lambda answer: [result["swapped"] for result in answer.json()["results"]],
        )

    def get_many(self, keys: Iterable[Text]) -> Call[dict[bytes, bytes]]:
        call = self._post("get_many", _keys_of(keys), _entries)
        call.reads = True
        return call

    def put_many(self, items: Mapping[Any, Text], ttl: float | None) -> Call[int]:
        rows = [
            {**put_bytes(put_bytes({}, "key", key), "value", value), **expiry(ttl)}
            for key, value in items.items()
        ]
        return self._post("put_many", {"items": rows}, _field("count"))

    def invalidate(self, prefix: Text) -> Call[int]:
        return self._post("invalidate", put_bytes({}, "prefix", prefix), _field("count"))

    def load(self, key: Text, lease: float, wait: float) -> Call[Loading]:
        body = {"lease": duration(lease), "wait": duration(wait)}
        call = self._post("load", put_bytes(body, "key", key), _loading)
        # Each attempt must get a new result, because only the last one holds the right to load.
        del call.headers["Idempotency-Key"]
        call.once = True
        return call

    def store(self, key: Text, value: Text, number: int, ttl: float | None) -> Call[int]:
        body = {"load": number, **expiry(ttl)}
        return self._post(
            "store", put_bytes(put_bytes(body, "key", key), "value", value), _field("version")
        )

    def info(self) -> Call[dict[str, Any]]:
        return self._keys.read("GET", self._path, json_of)

    def configure(self, settings: Mapping[str, Any]) -> Call[bool]:
        return self._keys.write(
            "PUT", self._path, _field("created"), {}, json.dumps(settings).encode()
        )

    def drop(self, force: bool) -> Call[None]:
        return self._keys.write(
            "DELETE", self._path, lambda _: None, {"force": "true"} if force else {}
        )

    def _path_of(self, key: Text) -> str:
        quoted = segment(key, "the key")
        if quoted[0].islower():  # otherwise a key such as "load" would select that operation
            quoted = f"%{ord(quoted[0]):X}{quoted[1:]}"
        return f"{self._path}/{quoted}"

    def _post(self, verb: str, body: Mapping[str, Any], parse: Callable[[Answer], T]) -> Call[T]:
        return self._keys.write(
            "POST", f"{self._path}/{verb}", parse, {}, json.dumps(body).encode()
        )


def _field(name: str) -> Callable[[Answer], Any]:
    return lambda answer: answer.json()[name]


def _keys_of(keys: Iterable[Text]) -> dict[str, list[str]]:
    """Encodes the keys as text if all are valid UTF-8, and otherwise as base64."""
    data = [to_bytes(key) for key in keys]
    try:
        return {"keys": [key.decode() for key in data]}
    except UnicodeDecodeError:
        return {"keys_base64": [base64.b64encode(key).decode() for key in data]}


def _entries(answer: Answer) -> dict[bytes, bytes]:
    return {
        take_bytes(row, "key") or b"": take_bytes(row, "value") or b""
        for row in answer.json()["entries"]
    }


def _loading(answer: Answer) -> Loading:
    row = answer.json()
    return Loading(take_bytes(row, "value") if row["found"] else None, row.get("load", 0))
