# SPDX-License-Identifier: Apache-2.0
"""The subset of HTTP/1.1 that the client needs. This module does no I/O."""

import json
from collections.abc import Mapping
from typing import Any

HEAD_BYTES_MAX = 64 << 10


class ProtocolError(OSError):
    """The peer does not speak HTTP, or has closed the connection in the middle of a response."""


class Response:
    """A response: its status, its body, and headers by name."""

    __slots__ = ("status", "body", "_head", "_names")

    def __init__(self, status: int, head: bytes, body: bytes = b"") -> None:
        self.status, self.body = status, body
        self._head, self._names = head, head.lower()

    def header(self, name: str) -> str | None:
        """Returns a header. It is searched on demand, because most calls need only one or two."""
        at = self._names.find(b"\r\n%s:" % name.lower().encode())
        if at < 0:
            return None
        at += len(name) + 3
        end = self._head.find(b"\r\n", at)
        return self._head[at : end if end >= 0 else None].strip().decode("latin-1")

    def json(self) -> Any:
        return json.loads(self.body)


class Reader:
    """An incremental parser for one response. Call feed() until it returns True. `response` is set
    once the headers are complete; a stream reads the body in pieces with take()."""

    __slots__ = ("response", "_buffer", "_pieces", "_left", "_chunked")

    def __init__(self) -> None:
        self.response: Response | None = None
        self._buffer = bytearray()
        self._pieces: list[bytes] = []
        self._left = -1  # remaining body bytes; -1: until the connection closes
        self._chunked = False

    def feed(self, data: bytes) -> bool:
        """Returns True if the response is complete. Empty `data` means that the peer has closed the
        connection."""
        if not data:
            return self._end()
        if self.response is None:
            if self._buffer:
                self._buffer += data
                data = bytes(self._buffer)
            end = data.find(b"\r\n\r\n")
            if end < 0:
                if len(data) > HEAD_BYTES_MAX:
                    raise ProtocolError("the head of the response is too long")
                self._buffer[:] = data
                return False
            self._buffer.clear()
            self._begin(data[:end])
            data = data[end + 4 :]
            if self.response is None:  # it was an interim response (1xx)
                return self.feed(data) if data else False
        return self._take_chunks(data) if self._chunked else self._take_bytes(data)

    def take(self) -> bytes:
        """Returns the part of the body that has arrived since the last call."""
        taken = b"".join(self._pieces)
        self._pieces.clear()
        return taken

    def _begin(self, head: bytes) -> None:
        if not head.startswith(b"HTTP/1.") or not head[9:12].isdigit():
            raise ProtocolError(f"this is not HTTP: {head[:40]!r}")
        response = Response(int(head[9:12]), head)
        if response.status < 200:
            return
        length = response.header("content-length")
        if response.status in (204, 304):
            self._left = 0
        elif length is not None:
            if not length.isdigit():
                raise ProtocolError(f"Content-Length: {length[:40]!r}")
            self._left = int(length)
        else:
            self._chunked = (response.header("transfer-encoding") or "").lower() == "chunked"
        self.response = response

    def _end(self) -> bool:
        if self.response is None or self._chunked or self._left > 0:
            raise ProtocolError("the connection was closed")
        return self._finish()

    def _finish(self) -> bool:
        assert self.response is not None
        self.response.body = self.take()
        return True

    def _take_bytes(self, data: bytes) -> bool:
        if self._left >= 0:
            if len(data) > self._left:
                raise ProtocolError("more came than the response is long")
            self._left -= len(data)
        self._pieces.append(data)
        return self._left == 0 and self._finish()

    def _take_chunks(self, data: bytes) -> bool:
        buffer = self._buffer
        buffer += data
        at, complete = 0, False
        while (end := buffer.find(b"\r\n", at)) >= 0:
            size = _size_of(bytes(buffer[at:end]))
            if size == 0:
                complete = buffer.find(b"\r\n\r\n", end) >= 0  # trailers may come first
                break
            if len(buffer) < end + size + 4:
                break
            if buffer[end + 2 + size : end + size + 4] != b"\r\n":
                raise ProtocolError("a chunk is longer than it says")
            self._pieces.append(bytes(buffer[end + 2 : end + 2 + size]))
            at = end + size + 4
        del buffer[:at]
        return complete and self._finish()


def _size_of(line: bytes) -> int:
    """Parses the size line of a chunk."""
    digits = line.partition(b";")[0].strip()
    if not digits.isalnum():  # int() would take a sign, too
        raise ProtocolError("a chunk without a length")
    try:
        return int(digits, 16)
    except ValueError:
        raise ProtocolError("a chunk without a length") from None


def request(
    method: str, path: str, headers: Mapping[str, str], fixed: str, body: bytes | None
) -> bytes:
    """Encodes a request. `fixed` has the header lines that are the same for every request."""
    lines = [f"{method} {path} HTTP/1.1\r\n{fixed}"]
    lines += [f"{name}: {value}\r\n" for name, value in headers.items()]
    if body is None:
        lines.append("\r\n")
        return "".join(lines).encode("latin-1")
    lines.append(f"Content-Length: {len(body)}\r\n\r\n")
    return "".join(lines).encode("latin-1") + body
