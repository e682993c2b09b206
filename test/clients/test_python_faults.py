# SPDX-License-Identifier: Apache-2.0
"""The Python client after a lost response, or after an error that a node gives without executing
the request. The faults are injected at the connection, and all other requests reach a real node."""

import asyncio
import json
import types
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import STEADY, Cluster
from locking import nodes_of, quorate
from waiting import wait_until

from quorate import _async_transport, _calls, _lock_owner, _transport, aio  # isort: skip

# No lease expires during a test, so a lock is free only if it was released.
LONG = {"timeout": 60, "lock_lease": 3600}
LOST = "the request is executed, and its response is lost"


def refusal(status, code, retry="safe", reason=None):
    error = {"code": code, "message": code, "retry": retry, "reason": reason}
    body = json.dumps({"error": error}).encode()
    return types.SimpleNamespace(status=status, body=body, header=lambda _: None)


UNAUTHENTICATED = refusal(401, "unauthenticated", "no")
DENIED = refusal(403, "permission_denied", "no")


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("faults") / "cluster", count=1, settings=STEADY) as made:
        yield nodes_of(made.start())


@pytest.fixture
def db(nodes):
    with quorate.Client(nodes, **LONG) as client:
        yield client


@pytest.fixture
def observer(nodes):
    with quorate.LockSession(nodes, timeout=60, lease=3600) as session:
        yield session


@pytest.fixture
def faults(monkeypatch):
    """Maps a part of a path to the outcomes of the next requests that have it."""
    planned = {}
    blocking, awaiting = _transport.Transport._exchange, _async_transport.Transport._exchange

    def outcome_of(call):
        return next((f.pop(0) for part, f in planned.items() if f and part in call.path), None)

    def exchange(self, connection, call, timeout):
        if (outcome := outcome_of(call)) not in (None, LOST):
            connection.socket.close()
            return outcome
        return lose(blocking(self, connection, call, timeout), outcome)

    async def exchange_async(self, connection, call, timeout):
        if (outcome := outcome_of(call)) not in (None, LOST):
            connection.close()
            return outcome
        return lose(await awaiting(self, connection, call, timeout), outcome)

    def lose(response, outcome):
        if outcome is LOST:
            raise _calls.ConnectionLost(True, LOST)
        return response

    monkeypatch.setattr(_transport.Transport, "_exchange", exchange)
    monkeypatch.setattr(_async_transport.Transport, "_exchange", exchange_async)
    return planned


def test_a_write_that_a_pooled_connection_has_sent_has_an_unknown_outcome(db, nodes, faults):
    async def increment():
        async with aio.Client(nodes, **LONG) as client:
            await client.get("counter")
            await client.increment("counter")

    db.get("counter")
    for write in (lambda: db.increment("counter"), lambda: asyncio.run(increment())):
        faults["increment"] = [LOST, refusal(503, "unavailable"), UNAUTHENTICATED]
        with pytest.raises(quorate.UnknownOutcome):
            write()
    assert db.get("counter").text == "2"


@pytest.mark.parametrize("error", [refusal(429, "resource_exhausted"), UNAUTHENTICATED, DENIED])
def test_a_lock_is_released_if_the_retry_of_its_lost_acquire_is_refused(
    db, observer, faults, error
):
    db.lock("keeps the owner alive").acquire()
    faults["/acquire"] = [LOST, error, error]
    with pytest.raises(quorate.Error):
        db.lock("retried").acquire()
    wait_until(lambda: not list(observer.locks("retried")))


def test_a_thread_sends_no_acquire_until_the_lost_one_of_another_thread_is_undone(
    nodes, observer, faults
):
    """The cluster keeps only the last wait of an owner, so a new one could hide a grant."""
    with quorate.LockSession(nodes, timeout=60, lease=3600) as session:
        faults["first/acquire"] = [LOST, DENIED, *[refusal(503, "unavailable")] * 5]
        with pytest.raises(quorate.Error):
            session.acquire("first")
        with ThreadPoolExecutor(1) as other:
            second = other.submit(session.acquire, "second").result(60)
        assert not list(observer.locks("first"))
        second.release()


@pytest.mark.parametrize("reason", ["overloaded", None])
@pytest.mark.parametrize("wait", [0, 600])
def test_an_overloaded_node_neither_makes_a_lock_busy_nor_grants_it_twice(
    db, observer, faults, wait, reason
):
    timeout = refusal(504, "timeout", reason=reason)
    faults["/acquire"] = [LOST, timeout] if wait else [timeout]
    with db.lock("overloaded", wait=wait):
        pass
    assert not list(observer.locks("overloaded"))


@pytest.mark.parametrize("error", [UNAUTHENTICATED, DENIED])
def test_a_release_that_is_not_authorized_is_retried(db, observer, faults, error):
    db.lock("keeps the owner alive").acquire()
    with db.lock("unauthorized"):
        faults["/release"] = [error]
    wait_until(lambda: not list(observer.locks("unauthorized")))


def test_a_waiter_whose_lease_expires_in_an_outage_gets_unavailable(db, faults, monkeypatch):
    outage = faults["/acquire"] = [refusal(503, "unavailable")] * 2
    clock = _lock_owner.now
    monkeypatch.setattr(_lock_owner, "now", lambda: clock() + (0 if outage else 7200))
    with pytest.raises(quorate.Unavailable):
        db.lock("outage").acquire()
