# SPDX-License-Identifier: Apache-2.0
"""The requests for locks. This module does no I/O."""

import json
import math
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from ._calls import Call
from ._info import LockEvent, LockInfo, LockState, decode
from ._keys import Pages, Query, idempotency_header, json_of
from ._leaders import home_of
from ._listings import pages_by_name
from ._types import (
    Duration,
    Text,
    as_list,
    duration,
    flag,
    get_bytes,
    integer,
    milliseconds,
    not_empty,
    positive,
    prefix_query,
    put_bytes,
    segment,
)

# Leases are measured with a clock that keeps running while the host sleeps.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
# The longest wait that the cluster accepts, in seconds. A longer one takes several requests.
_WAIT_MAX = 86_400.0


def now() -> float:
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


@dataclass(frozen=True)
class LockRequest:
    """The validated arguments of an acquire or an upgrade."""

    names: list[Text]
    path: str
    body: Mapping[str, Any]
    wait: float  # seconds; may be infinite
    count: int = 1  # the permits, or 1
    is_upgrade: bool = False


def lock_request(name: Text, shared: bool, wait: Duration | None) -> LockRequest:
    body = {"mode": "shared" if flag(shared, "shared") else "exclusive"}
    return LockRequest([name], lock_path(name, "/acquire"), body, _wait_of(wait))


def many_request(
    names: Iterable[Text], shared: Iterable[Text], wait: Duration | None
) -> LockRequest:
    names, shared = as_list(names, "names"), as_list(shared, "shared")
    items = [put_bytes({}, "name", name) for name in names]
    items += [put_bytes({"mode": "shared"}, "name", name) for name in shared]
    if not items:
        raise ValueError("the list of locks must not be empty")
    return LockRequest([*names, *shared], "/v1/locks:acquire", {"locks": items}, _wait_of(wait))


def permits_request(name: Text, limit: int, permits: int, wait: Duration | None) -> LockRequest:
    body = {"permits": positive(permits, "permits"), "limit": positive(limit, "limit")}
    return LockRequest([name], lock_path(name, "/acquire"), body, _wait_of(wait), permits)


def upgrade_request(name: Text, wait: Duration | None) -> LockRequest:
    return LockRequest([name], lock_path(name, "/upgrade"), {}, _wait_of(wait), is_upgrade=True)


def lock_path(name: Text, verb: str = "") -> str:
    return "/v1/locks/" + segment(name, "the name of a lock") + verb


def _wait_of(wait: Duration | None) -> float:
    return math.inf if wait is None else milliseconds(wait) / 1000


class LockDomain:
    """Builds the calls on the locks of one domain."""

    def __init__(self, number: int) -> None:
        self.number = integer(number, "domain")
        self._query: Query = {"domain": number} if number else {}
        self._home = home_of(b"%d" % self.number)

    def read(self, path: str, query: Query | None = None) -> Call[Any]:
        return Call("GET", self._url(path, query), parse=json_of).at(self._home)

    def write(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Call[Any]:
        data = b"" if body is None else json.dumps(body).encode()
        call = Call(method, self._url(path), data, idempotency_header(), parse=json_of)
        return call.at(self._home)

    def info(self, name: Text) -> Call[LockInfo]:
        return Call(
            "GET",
            self._url(lock_path(name)),
            parse=lambda response: decode(LockInfo, response.json()),
        ).at(self._home)

    def locks(self, prefix: Text | None) -> Pages[LockState]:
        query = self._query | prefix_query(prefix)
        return pages_by_name("/v1/locks", query, LockState, "locks").at(self._home)

    def break_lock(self, name: Text, owner: str | None) -> Call[Any]:
        body = {} if owner is None else put_bytes({}, "owner", not_empty(owner, "owner"))
        return self.write("POST", lock_path(name, "/break"), body)

    def watch(self, prefix: Text | None) -> LockWatch:
        return LockWatch(self._url("/v1/locks:watch", prefix_query(prefix) | {"format": "lines"}))

    def _url(self, path: str, query: Query | None = None) -> str:
        return f"{path}?{urlencode(self._query | (query or {}))}".rstrip("?")


class AcquireAttempt:
    """An acquire or upgrade under one idempotency key, which makes it safe to send again."""

    def __init__(self, domain: LockDomain, owner: str, request: LockRequest) -> None:
        self._domain, self._owner, self._request = domain, owner, request
        self.restart(request.wait)

    def restart(self, wait: float, ticket: int = 0) -> None:
        """Starts over with a new key. `ticket` is the wait that the request continues, or 0."""
        self.wait, self._headers = min(wait, _WAIT_MAX), idempotency_header()
        self.first_sent_at: float | None = None
        self._body = put_bytes(
            {**self._request.body, "wait": duration(self.wait)}, "owner", self._owner
        )
        if not self._request.is_upgrade:  # an upgrade is idempotent by itself
            self._body["lease"] = 0  # an owner that has expired must not be created again
            if ticket:
                self._body["ticket"] = ticket

    def call(self, *, in_background: bool = False) -> Call[Any]:
        """In the background, the node responds immediately: with the token, or with a ticket."""
        body = self._body | {"background": True} if in_background else self._body
        call = self._domain.write("POST", self._request.path, body)
        call.headers = dict(self._headers)
        call.is_sent_once = not in_background
        call.may_wait = self.wait > 0 and not in_background
        if self.first_sent_at is None:
            self.first_sent_at = now()
        else:
            call.age = now() - self.first_sent_at
        return call


class LockWatch:
    """Tracks the locks that a watch has reported, to report only differences after a reconnect."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._reported: dict[str, LockState] = {}
        self._seen: set[str] = set()  # on this connection, which begins with all locks in use

    def next_call(self) -> Call[Any]:
        self._seen = set()
        return Call("GET", self._url, parse=json_of)

    def events_of(self, line: dict[str, Any]) -> list[LockEvent]:
        name = (get_bytes(line, "name") or b"").decode(errors="surrogateescape")
        if line["type"] == "ready":
            freed = [self._free(known) for known in list(self._reported) if known not in self._seen]
            return [*freed, LockEvent(kind="ready")]
        if line["type"] == "free":
            return [self._free(name)]
        if line["type"] != "lock":
            return []
        self._seen.add(name)
        previous, state = self._reported.get(name), decode(LockState, line)
        self._reported[name] = state
        return [] if state == previous else [LockEvent(kind="lock", name=name, state=state)]

    def _free(self, name: str) -> LockEvent:
        self._reported.pop(name, None)
        return LockEvent(kind="free", name=name)
