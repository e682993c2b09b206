# SPDX-License-Identifier: Apache-2.0
"""The HTTP parser and the retry logic of the Python client, tested without a server."""

import json
import types

import pytest

from locking import quorate

from quorate import _calls as calls
from quorate._calls import Lines
from quorate._http import HEAD_BYTES_MAX, Response, ProtocolError, Reader
from quorate._health import check_timeout, monitor_of
from quorate._nodes import Node, Route

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
RESPONSES = [
    (b"HTTP/1.1 200 OK\r\ncontent-LENGTH: 5\r\nX: y\r\n\r\nhello", 200, b"hello"),
    (b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", 404, b""),
    (b"HTTP/1.1 204 No Content\r\n\r\n", 204, b""),
    (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx", 200, b"x"),
    (CHUNKED + b"3\r\nabc\r\nA;x=y\r\n\r\n34567890\r\n0\r\n\r\n", 200, b"abc\r\n34567890"),
    (CHUNKED + b"1\r\nz\r\n0\r\nTrailer: t\r\n\r\n", 200, b"z"),
]


@pytest.mark.parametrize("data, status, body", RESPONSES)
def test_a_response_is_parsed_correctly_however_its_bytes_are_split(data, status, body):
    for size in range(1, len(data) + 1):
        reader = Reader()
        pieces = [data[at : at + size] for at in range(0, len(data), size)]
        assert [reader.feed(piece) for piece in pieces] == [False] * (len(pieces) - 1) + [True]
        assert (reader.response.status, reader.response.body) == (status, body)


def test_header_names_are_case_insensitive():
    reader = Reader()
    reader.feed(b"HTTP/1.1 421 X\r\nQUORATE-leader: Host:8001 \r\nContent-Length: 0\r\n\r\n")
    assert reader.response.header("Quorate-Leader") == "Host:8001"
    assert reader.response.header("leader") is None


@pytest.mark.parametrize(
    "data",
    [
        b"+PONG\r\n\r\n\r\n",
        b"HTTP/1.1 abc\r\n\r\n",
        b"x" * (HEAD_BYTES_MAX + 1),
        b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\ntoo much",
        CHUNKED + b"zz\r\n",
        CHUNKED + b"-1\r\n",
        CHUNKED + b"3\r\nabcdef\r\n",
    ],
)
def test_a_malformed_response_is_refused(data):
    with pytest.raises(ProtocolError):
        Reader().feed(data)


def test_a_response_that_ends_early_is_refused():
    for data, _, _ in RESPONSES:
        for length in range(1, len(data)):
            reader = Reader()
            reader.feed(data[:length])
            with pytest.raises(ProtocolError):
                reader.feed(b"")


def test_json_lines_split_across_http_chunks_are_reassembled():
    lines = Lines()
    assert list(lines.feed(CHUNKED + b'8\r\n{"a":1}\n\r\n4\r\n{"a"\r\n')) == [{"a": 1}]
    assert list(lines.feed(b"6\r\n:2}\n\n\n\r\n")) == [{"a": 2}]
    assert not list(lines.feed(b"0\r\n\r\n"))
    assert lines.complete


def test_threads_fail_over_together_from_a_dead_node():
    first, second, third = nodes = [Node("a", port) for port in (1, 2, 3)]
    route = Route(nodes)
    route.leave(first)
    route.leave(first)  # another thread reports the same failure later
    assert route.node == second
    route.leave(second)
    assert route.node == third
    route.leave(third)
    assert route.node == first


def test_calls_avoid_a_silent_node_until_it_responds_again():
    first, second, third = nodes = [Node("a", port) for port in (1, 2, 3)]
    route, visited = Route(nodes), []
    route.avoid(first)
    for _ in range(4):
        route.leave(route.node)
        visited.append(route.node)
    assert visited == [second, third, second, third]
    route.restore(first)
    route.leave(third)
    assert route.node == first


def test_a_call_that_is_sent_once_needs_three_consecutive_failed_checks_to_leave_its_node():
    first, second = nodes = [Node("a", port) for port in (1, 2)]
    ready, unready, silent = Response(200, b""), Response(503, b""), None
    call = calls.Call("POST", "/", parse=bool)
    retried = monitor_of(call, Route(nodes), first)
    assert [*map(retried.record, [ready, silent, unready])] == [None, second, second]
    call.is_sent_once = True
    single = monitor_of(call, Route(nodes), first)
    checks = [silent, silent, ready, silent, unready, silent]
    assert [*map(single.record, checks)] == [None] * 5 + [second]
    assert not single.is_dead() and not retried.is_dead()


def test_the_check_of_another_node_ends_with_the_attempt(monkeypatch):
    monkeypatch.setattr(calls.time, "monotonic", lambda: 100.0)
    assert [*map(check_timeout, [105.0, 100.25, 99.0])] == [1.0, 0.25, 0.001]


def tries(monkeypatch, timeout, outcome_of, oversleeps=0.0):
    """Retries a write on a simulated clock until it raises. `outcome_of` takes the timeout of an
    attempt, and returns its duration and outcome."""
    now = [0.0]
    monkeypatch.setattr(calls, "time", types.SimpleNamespace(monotonic=lambda: now[0]))
    settings = calls.Settings(["127.0.0.1:1"], {})
    route = Route(settings.nodes)
    retry = calls.Retry(calls.Call("PUT", "/", parse=bool), settings, route, timeout)
    while True:
        took, outcome = outcome_of(retry.begin_attempt())
        now[0] += took
        assert now[0] <= timeout + oversleeps
        now[0] += retry.failed(route.node, outcome) + oversleeps


def full(timeout):
    """Simulates a node that takes 50 ms to reject a request."""
    if timeout < 0.05:
        return timeout, calls.ConnectionLost(True, "no response", silent=True)
    error = {"code": "resource_exhausted", "message": "the queue is full", "retry": "safe"}
    return 0.05, Response(429, b"", json.dumps({"error": error}).encode())


@pytest.mark.parametrize("oversleeps", [0, 0.7])
def test_a_retry_just_before_the_deadline_does_not_hide_earlier_errors(monkeypatch, oversleeps):
    for tenths in range(3, 100):
        with pytest.raises(quorate.ResourceExhausted):
            tries(monkeypatch, tenths / 10, full, oversleeps)


def test_an_attempt_without_a_response_leaves_the_outcome_unknown(monkeypatch):
    outcomes = [full(0.01), full(1)]
    with pytest.raises(quorate.UnknownOutcome):
        tries(monkeypatch, 3, lambda timeout: outcomes.pop() if outcomes else full(timeout))
