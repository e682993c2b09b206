# SPDX-License-Identifier: Apache-2.0
"""Calls and their retry policy. This module does no I/O, so both clients share it."""

import base64
import json
import os
import random
import ssl
import threading
import time
from typing import Any, Generic, TypedDict, TypeVar
from collections.abc import Callable, Iterator

from .errors import Error, TooLarge, Unavailable, UnknownOutcome, error_of
from .http import Answer, Reader, request
from .nodes import Node, Nodes, Route, parse_nodes
from .types import seconds

T = TypeVar("T")

# A node rejects a larger request and closes the connection while the client is still sending. That
# would look like a lost connection, so the client rejects such a request itself.
BODY_BYTES_MAX = 16 << 20
PATH_BYTES_MAX = 16 << 10

_PAUSE_FIRST = 0.01
_PAUSE_MAX = 0.5
# The minimum time for an attempt. A shorter one could time out on a healthy node, and turn a
# definite error into an unknown outcome. It is capped at a quarter of the call's timeout.
_ATTEMPT_MIN = 0.5  # seconds
# The read timeout of a stream, in seconds. The server sends keep-alives more often than this.
WATCH_SILENCE = 45.0
# Health probes during a blocking call: their interval, their timeout, and the number of consecutive
# failures after which the node is abandoned.
PROBE_INTERVAL = 2.0
PROBE_TIMEOUT = 1.0
PROBES_MAX = 3


class Connecting(TypedDict, total=False):
    """How a client connects. Times are in seconds. The defaults of `token`, `user`, `password` and
    `authority` are QUORATE_TOKEN, QUORATE_USER, QUORATE_PASSWORD and QUORATE_TLS_AUTHORITY."""

    timeout: float  # for a call, including all retries (10)
    try_timeout: float  # for one attempt (5)
    token: str
    user: str
    password: str
    authority: str  # file with the CA certificates for the nodes
    certificate: str  # file with the client certificate; `key` is its key file
    key: str
    tls: bool  # use TLS even without the files above, with the system's CAs


class Call(Generic[T]):
    """A request, and how its response is read."""

    __slots__ = (
        "method",
        "path",
        "body",
        "headers",
        "parse",
        "once",
        "reads",
        "may_miss",
        "stop",
        "age",
        "may_split",
    )

    def __init__(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
        *,
        parse: Callable[[Answer], T],
    ) -> None:
        if body is not None and len(body) > BODY_BYTES_MAX:
            raise TooLarge(
                f"the request has {len(body)} bytes, and must have at most {BODY_BYTES_MAX}"
            )
        if len(path) > PATH_BYTES_MAX:
            raise TooLarge(
                f"the URL of the request, with its key and condition, has {len(path)} "
                f"bytes, and must have at most {PATH_BYTES_MAX}"
            )
        self.method, self.path, self.body, self.parse = method, path, body, parse
        self.headers = {} if headers is None else headers
        self.once = False  # never retried by the transport; it may block for long
        self.reads = method == "GET"
        self.may_miss = False  # "no such key" is a normal response, not an error
        self.stop: threading.Event | None = None  # see Transport.interrupt()
        self.age = 0.0  # seconds since an earlier call with the same key was sent
        self.may_split = False  # a batch that no attempt has executed; see BatchRefused


class BatchRefused(Exception):
    """A batch has had no effect, and its parts may succeed if they are sent one by one."""


class Lost(Exception):
    """The connection broke. `sent`: the node may have acted on the request. `silent`: the node did
    not respond in time."""

    def __init__(self, sent: bool, why: object, *, silent: bool = False) -> None:
        super().__init__(str(why))
        self.sent, self.silent = sent, silent


class Settings:
    """The validated options of a client."""

    def __init__(self, nodes: Nodes, options: Connecting) -> None:
        unknown = set(options) - Connecting.__optional_keys__
        if unknown:
            raise TypeError(f"no such option: {min(unknown)}")
        authority, certificate = options.get("authority"), options.get("certificate")
        requires_tls = bool(options.get("tls") or authority or certificate)
        if "authority" not in options:
            authority = os.environ.get("QUORATE_TLS_AUTHORITY") or None
        self.nodes, secure = parse_nodes(
            nodes, requires_tls, bool(authority) and options.get("tls", True)
        )
        self.timeout = seconds(options.get("timeout", 10.0))
        self.try_timeout = seconds(options.get("try_timeout", 5.0))
        self.tls: ssl.SSLContext | None = None
        if secure:
            self.tls = ssl.create_default_context(cafile=authority)
            if certificate:
                self.tls.load_cert_chain(certificate, options.get("key"))
        self._fixed = _authorization(options)

    def request(self, call: Call[Any], node: Node) -> bytes:
        return request(
            call.method, call.path, call.headers, f"Host: {node}\r\n{self._fixed}", call.body
        )


def _token_of_environment() -> str:
    """Returns QUORATE_TOKEN or, if that is @FILE, the first line of the file."""
    text = os.environ.get("QUORATE_TOKEN", "")
    if not text.startswith("@"):
        return text
    with open(text[1:], encoding="ascii") as file:
        token = file.readline().strip()
    if not token:
        raise ValueError(f"QUORATE_TOKEN: {text[1:]} holds no token")
    return token


def _authorization(options: Connecting) -> str:
    token, user = options.get("token"), options.get("user")
    password = options.get("password", os.environ.get("QUORATE_PASSWORD", ""))
    if "token" not in options and "user" not in options:
        token, user = _token_of_environment(), os.environ.get("QUORATE_USER") or None
    if token:
        if not token.isascii() or not token.isprintable():
            raise ValueError("token must be printable ASCII")
        return f"Authorization: Bearer {token}\r\n"
    if user is None:
        return ""
    pair = f"{user}:{password}".encode()
    return f"Authorization: Basic {base64.b64encode(pair).decode()}\r\n"


class Retry:
    """The retry state of one call: whether to retry, at which node, and for how long.

    The transport makes the attempts. After each failure, failed() returns the backoff before the
    next attempt, or raises the final error."""

    __slots__ = (
        "_call",
        "_route",
        "_begun",
        "_deadline",
        "_try_timeout",
        "_pause",
        "_maybe_done",
        "_told",
        "_least",
    )

    def __init__(
        self, call: Call[Any], settings: Settings, route: Route, timeout: float | None
    ) -> None:
        self._call, self._route, self._try_timeout = call, route, settings.try_timeout
        self._begun = time.monotonic()
        timeout = settings.timeout if timeout is None else timeout
        self._deadline, self._least = self._begun + timeout, min(_ATTEMPT_MIN, timeout / 4)
        self._pause = _PAUSE_FIRST
        self._maybe_done = False  # an earlier attempt may have taken effect
        self._told: Error | None = None
        if call.age:
            call.headers["Idempotency-Age"] = str(int(call.age * 1000))

    def begin_attempt(self) -> float:
        """Returns the timeout of the next attempt in seconds. The node is sent a slightly shorter
        one, so that its error arrives before the client gives up."""
        self._call.headers["Quorate-Cluster"] = self._route.cluster
        left = max(self._deadline - time.monotonic(), self._least)  # a pause may have overrun
        timeout = max(left if self._call.once else min(left, self._try_timeout), 0.001)
        if not self._call.once and "timeout=" not in self._call.path:
            at_node = timeout - min(timeout / 5, 0.5)
            self._call.headers["Quorate-Timeout"] = f"{max(1, int(at_node * 1000))}ms"
        return timeout

    def failed(self, node: Node, outcome: Answer | Lost) -> float:
        last = (
            self._after_loss(node, outcome)
            if isinstance(outcome, Lost)
            else self._after_refusal(node, outcome)
        )
        self._route.leave(node)
        spare = self._deadline - self._least - time.monotonic()
        if spare <= 0:
            raise UnknownOutcome(str(last)) if self._maybe_done else last
        pause = min(self._pause * random.uniform(0.5, 1), spare)
        self._pause = min(self._pause * 2, _PAUSE_MAX)
        # The age lets the cluster reject a retry whose key it has forgotten, instead of applying it
        # twice. That is not needed if no attempt has had an effect.
        if self._maybe_done or self._call.age:
            age = int((self._call.age + time.monotonic() + pause - self._begun) * 1000)
            self._call.headers["Idempotency-Age"] = str(age)
        return pause

    def _after_loss(self, node: Node, lost: Lost) -> Error:
        # An earlier error from a node is more informative than a lost connection.
        last = self._told or Unavailable(
            f"{node}: {lost}", reason=None if lost.sent else "cannot_connect"
        )
        self._maybe_done = self._maybe_done or (lost.sent and not self._call.reads)
        if self._call.once:
            self._route.leave(node)
            raise UnknownOutcome(str(lost)) if self._maybe_done else last from lost
        return last

    def _after_refusal(self, node: Node, answer: Answer) -> Error:
        last, retry = refusal(answer)
        self._maybe_done = self._maybe_done or retry == "with_key"
        if (
            self._call.may_split
            and not self._maybe_done
            and not isinstance(last, (Unavailable, UnknownOutcome))
        ):
            raise BatchRefused from last
        if self._call.once and type(last) in (Unavailable, UnknownOutcome):
            self._route.leave(node)
        if retry == "no" or self._call.once:
            raise last  # this is final, and covers the earlier attempts too
        self._told = last
        return last


def probe_of(route: Route) -> Call[Any]:
    """Returns the request that shows whether a node is alive, and which node it is."""
    return Call("GET", "/healthz", headers={"Quorate-Cluster": route.cluster}, parse=Answer.json)


def is_forgotten(error: Error) -> bool:
    """Returns True if the cluster has forgotten the idempotency key, so that no retry can determine
    the outcome."""
    return error.reason == "forgotten"


def is_good(call: Call[Any], answer: Answer) -> bool:
    if answer.status < 400:
        return True
    return answer.status == 404 and call.may_miss and refusal(answer)[0].reason == "no_such_key"


def refusal(answer: Answer) -> tuple[Error, str]:
    """Returns the error of a response, and the server's advice on retrying it."""
    return _error_in(answer.body, answer.status)


def _error_in(body: bytes, status: int) -> tuple[Error, str]:
    try:
        error = json.loads(body)["error"]
        made = error_of(error["code"], error["message"], error.get("details"))
        made.reason = error.get("reason")
        return made, error.get("retry", "no")
    except ValueError, KeyError, TypeError:
        text = body[:200].decode(errors="replace")
        return error_of("internal", f"status {status}: {text}"), "with_key"


class Lines:
    """Parses the events of a stream, one JSON object per line."""

    def __init__(self) -> None:
        self._reader, self._rest = Reader(), b""
        self.complete = False

    def feed(self, data: bytes) -> Iterator[Any]:
        """Yields the events that `data` completes. Raises the error that ends the stream."""
        for line in self._split(data):
            event = json.loads(line)
            if "type" not in event and "error" in event:
                raise _error_in(line, 200)[0]
            yield event

    def _split(self, data: bytes) -> list[bytes]:
        self.complete = self._reader.feed(data)
        answer = self._reader.answer
        if answer is None:
            return []
        if answer.status >= 400:
            if self.complete:
                raise refusal(answer)[0]
            return []
        came = answer.body if self.complete else self._reader.take()
        if b"\n" not in came:
            self._rest += came
            return []
        *lines, self._rest = (self._rest + came).split(b"\n")
        return [line for line in lines if line.strip()]


class Watchdog:
    """Limits how long a watch keeps reconnecting without hearing from any node."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._failing_since: float | None = None

    def reset(self) -> None:
        self._failing_since = None

    def failed(self, error: Exception) -> None:
        """Raises Unavailable if no node has responded within the timeout after a failure."""
        if self._failing_since is None:
            self._failing_since = time.monotonic()
        if time.monotonic() - self._failing_since > self._timeout:
            raise Unavailable(str(error)) from error
