# SPDX-License-Identifier: Apache-2.0
"""Calls and their retry policy. This module does no I/O, so both clients share it."""

import base64
import json
import os
import random
import ssl
import time
from collections.abc import Callable, Iterator
from typing import Any, Protocol, Self, TypedDict

from ._errors import (
    Error,
    PermissionDenied,
    QuotaExceeded,
    TooLarge,
    Unauthenticated,
    Unavailable,
    UnknownOutcome,
    error_of,
)
from ._http import Reader, Response, request
from ._leaders import Home
from ._nodes import Node, Nodes, Route, parse_nodes
from ._types import Duration, flag, positive_seconds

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
WATCH_READ_TIMEOUT = 45.0

# A node may give these errors before it looks up the idempotency key. They then say nothing about
# the earlier attempts of a call.
_BEFORE_DEDUPLICATION = (QuotaExceeded, Unauthenticated, PermissionDenied)


class ConnectionOptions(TypedDict, total=False):
    """How a client connects. The defaults of `token`, `user`, `password` and `tls_authority` are
    QUORATE_TOKEN, QUORATE_USER, QUORATE_PASSWORD and QUORATE_TLS_AUTHORITY."""

    timeout: Duration  # for a call, including all retries (10 s)
    attempt_timeout: Duration  # for one attempt (5 s)
    discover: bool  # send calls also to leaders that are not in `nodes` (False)
    token: str
    user: str
    password: str
    tls: bool  # use TLS even without the files below, with the system's CAs
    tls_authority: str  # file with the CA certificates for the nodes
    tls_certificate: str  # file with the client certificate
    tls_key: str  # file with the key of that certificate


class Call[T]:
    """A request, and how its response is read."""

    __slots__ = (
        "method",
        "path",
        "body",
        "headers",
        "parse",
        "home",
        "is_sent_once",
        "may_wait",
        "is_probe",
        "reads",
        "may_miss",
        "age",
        "may_split",
        "may_have_executed",
    )

    def __init__(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
        *,
        parse: Callable[[Response], T],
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
        self.home: Home | None = None  # selects the leader; None if any node serves the call
        self.is_sent_once = False  # never retried by the transport
        self.may_wait = False  # it waits for an event, such as a free lock
        self.is_probe = False  # a health check, which causes no further ones
        self.reads = method == "GET"
        self.may_miss = False  # "no such key" is a normal response, not an error
        self.age = 0.0  # seconds since an earlier call with the same key was sent
        self.may_split = False  # a batch that no attempt has executed; see BatchRefused
        self.may_have_executed = False  # an earlier attempt may have taken effect

    def at(self, home: Home | None) -> Self:
        self.home = home
        return self

    def note_loss(self, lost: ConnectionLost) -> None:
        self.may_have_executed |= lost.sent and not self.reads


class BatchRefused(Exception):
    """A batch has had no effect, and its parts may succeed if they are sent one by one."""


class ConnectionLost(Exception):
    """The connection broke. `sent`: the node may have acted on the request. `silent`: the node did
    not respond in time."""

    def __init__(self, sent: bool, why: object, *, silent: bool = False) -> None:
        super().__init__(str(why))
        self.sent, self.silent = sent, silent


class CertificateRejected(ConnectionLost):
    """The client does not trust the certificate at one address."""

    def __init__(self, why: object) -> None:
        super().__init__(False, why)


class _UntrustedNodes:
    """The addresses whose certificates one call or one watch has rejected."""

    def __init__(self, route: Route) -> None:
        self._route = route
        self._nodes: set[Node] = set()

    def is_final(self, node: Node, error: Exception) -> bool:
        """Records a failure. Returns True if no configured address has a trusted certificate."""
        if not isinstance(error, CertificateRejected):
            self._nodes.discard(node)
            return False
        self._nodes.add(node)
        return self._nodes.issuperset(self._route.configured)


class Settings:
    """The validated options of a client."""

    def __init__(self, nodes: Nodes, options: ConnectionOptions) -> None:
        unknown = set(options) - ConnectionOptions.__optional_keys__
        if unknown:
            raise TypeError(f"no such option: {min(unknown)}")
        for name in ("tls_authority", "tls_certificate", "tls_key"):
            if options.get(name) == "":
                raise ValueError(f"{name} must not be empty")
        authority, certificate = options.get("tls_authority"), options.get("tls_certificate")
        if options.get("tls_key") and not certificate:
            raise ValueError("tls_key requires tls_certificate")
        requires_tls = bool(options.get("tls") or authority or certificate)
        if "tls_authority" not in options:
            authority = os.environ.get("QUORATE_TLS_AUTHORITY") or None
        self.nodes, secure = parse_nodes(
            nodes, requires_tls, bool(authority) and options.get("tls", True)
        )
        self.timeout = positive_seconds(options.get("timeout", 10.0), "timeout")
        self.attempt_timeout = positive_seconds(
            options.get("attempt_timeout", 5.0), "attempt_timeout"
        )
        self.may_discover = flag(options.get("discover", False), "discover")
        self.tls: ssl.SSLContext | None = None
        if secure:
            self.tls = ssl.create_default_context(cafile=authority)
            if certificate:
                self.tls.load_cert_chain(certificate, options.get("tls_key"))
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


def _authorization(options: ConnectionOptions) -> str:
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
        "_attempt_timeout",
        "_pause",
        "_last_error",
        "_attempt_min",
        "_untrusted",
    )

    def __init__(
        self, call: Call[Any], settings: Settings, route: Route, timeout: float | None
    ) -> None:
        self._call, self._route, self._attempt_timeout = call, route, settings.attempt_timeout
        self._begun = time.monotonic()
        timeout = settings.timeout if timeout is None else timeout
        self._deadline, self._attempt_min = self._begun + timeout, min(_ATTEMPT_MIN, timeout / 4)
        self._pause = _PAUSE_FIRST
        call.may_have_executed = False
        self._last_error: Error | None = None
        self._untrusted: _UntrustedNodes | None = None  # most calls never need it
        if call.age:
            call.headers["Idempotency-Age"] = str(int(call.age * 1000))

    def begin_attempt(self) -> float:
        """Returns the timeout of the next attempt in seconds. The node is sent a slightly shorter
        one, so that its error arrives before the client gives up."""
        self._call.headers["Quorate-Cluster"] = self._route.cluster
        left = max(self._deadline - time.monotonic(), self._attempt_min)  # a pause may have overrun
        timeout = max(left if self._call.is_sent_once else min(left, self._attempt_timeout), 0.001)
        if not self._call.is_sent_once and "timeout=" not in self._call.path:
            at_node = timeout - min(timeout / 5, 0.5)
            self._call.headers["Quorate-Timeout"] = f"{max(1, int(at_node * 1000))}ms"
        return timeout

    def spare_time(self) -> float:
        """Returns for how many seconds the next attempt may be delayed."""
        return self._deadline - self._attempt_min - time.monotonic()

    def has_succeeded(self, node: Node, response: Response) -> bool:
        """Records a response. If this returns False, the transport must call failed()."""
        self._route.learn(node, response.header("quorate-cluster"))
        if has_succeeded := is_success(self._call, response):
            self._route.restore(node)
        return has_succeeded

    def failed(self, node: Node, outcome: Response | ConnectionLost) -> float:
        last = (
            self._after_loss(node, outcome)
            if isinstance(outcome, ConnectionLost)
            else self._after_error(node, outcome)
        )
        self._route.leave(node)
        spare = self.spare_time()
        if spare <= 0:
            raise UnknownOutcome(str(last)) if self._call.may_have_executed else last
        pause = min(self._pause * random.uniform(0.5, 1), spare)
        self._pause = min(self._pause * 2, _PAUSE_MAX)
        # The age lets the cluster reject a retry whose key it has forgotten, instead of applying it
        # twice. That is not needed if no attempt has had an effect.
        if self._call.may_have_executed or self._call.age:
            age = int((self._call.age + time.monotonic() + pause - self._begun) * 1000)
            self._call.headers["Idempotency-Age"] = str(age)
        return pause

    def final_error(self, error: Error) -> Error:
        """Returns the error to raise after an attempt that must not be retried."""
        if self._call.may_have_executed and isinstance(error, _BEFORE_DEDUPLICATION):
            return UnknownOutcome(str(error))
        return error

    def _after_loss(self, node: Node, lost: ConnectionLost) -> Error:
        # An earlier error from a node is more informative than a lost connection.
        last = self._last_error or Unavailable(
            f"{node}: {lost}", reason=None if lost.sent else "cannot_connect"
        )
        self._call.note_loss(lost)
        self._route.avoid(node)
        self._untrusted = self._untrusted or _UntrustedNodes(self._route)
        if self._untrusted.is_final(node, lost):
            raise self.final_error(Unauthenticated(f"{node}: {lost}")) from lost
        if isinstance(lost, CertificateRejected):
            self._last_error = last
        elif self._call.is_sent_once:
            self._route.leave(node)
            raise UnknownOutcome(str(lost)) if self._call.may_have_executed else last from lost
        return last

    def _after_error(self, node: Node, response: Response) -> Error:
        last, retry = error_and_retry(response)
        self._call.may_have_executed |= retry == "with_key"
        if (
            self._call.may_split
            and not self._call.may_have_executed
            and not isinstance(last, (Unavailable, UnknownOutcome))
        ):
            raise BatchRefused from last
        if self._call.is_sent_once and last.code in (Unavailable.code, UnknownOutcome.code):
            self._route.leave(node)
        if retry == "with_key" and self._call.is_sent_once and not isinstance(last, UnknownOutcome):
            raise UnknownOutcome(str(last)) from last
        if retry == "no" or self._call.is_sent_once:
            raise self.final_error(last)
        self._last_error = last
        return last


def is_forgotten(error: Error) -> bool:
    """Returns True if the cluster has forgotten the idempotency key, so that no retry can determine
    the outcome."""
    return error.reason == "forgotten"


def is_success(call: Call[Any], response: Response) -> bool:
    if response.status < 400:
        return True
    return (
        response.status == 404
        and call.may_miss
        and error_and_retry(response)[0].reason == "no_such_key"
    )


def error_and_retry(response: Response) -> tuple[Error, str]:
    """Returns the error of a response, and the server's advice on retrying it."""
    return _parse_error(response.body, response.status)


def _parse_error(body: bytes, status: int) -> tuple[Error, str]:
    try:
        error = json.loads(body)["error"]
        parsed = error_of(error["code"], error["message"], error.get("details"))
        parsed.reason = error.get("reason")
        return parsed, error.get("retry", "no")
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
                raise _parse_error(line, 200)[0]
            yield event

    def _split(self, data: bytes) -> list[bytes]:
        self.complete = self._reader.feed(data)
        response = self._reader.response
        if response is None:
            return []
        if response.status >= 400:
            if self.complete:
                raise error_and_retry(response)[0]
            return []
        received = response.body if self.complete else self._reader.take()
        if b"\n" not in received:
            self._rest += received
            return []
        *lines, self._rest = (self._rest + received).split(b"\n")
        return [line for line in lines if line.strip()]


class Watch[T](Protocol):
    """The state of a watch across its connections."""

    def next_call(self) -> Call[Any]:
        """Returns the request for a new connection."""

    def events_of(self, line: dict[str, Any]) -> list[T]:
        """Returns the events that the caller sees for a line from the node."""


class Watchdog:
    """Limits how long a watch keeps reconnecting without hearing from any node."""

    def __init__(self, route: Route, timeout: float) -> None:
        self._route, self._timeout, self._untrusted = route, timeout, _UntrustedNodes(route)
        self._failing_since: float | None = None

    def reset(self) -> None:
        if self._failing_since is not None:
            self._failing_since, self._untrusted = None, _UntrustedNodes(self._route)

    def failed(self, node: Node, error: Exception) -> None:
        """Raises Unavailable if no node has responded within the timeout after a failure, and
        Unauthenticated if no node has a trusted certificate."""
        self._route.avoid(node)
        if self._untrusted.is_final(node, error):
            raise Unauthenticated(f"{node}: {error}") from error
        if self._failing_since is None:
            self._failing_since = time.monotonic()
        if time.monotonic() - self._failing_since > self._timeout:
            raise Unavailable(str(error)) from error
