# SPDX-License-Identifier: Apache-2.0
"""The Python client rejects invalid arguments and unsupported use instead of returning a plausible
result.

The argument tests are generated from the type hints, so they also cover methods added later.
"""

import asyncio
import collections.abc
import contextlib
import inspect
import datetime
import socket
import typing

import pytest
import redis

from cluster import STEADY, Cluster
from locking import nodes_of, quorate

from quorate import _calls, _types, aio, streams  # locking.py sets sys.path  # isort: skip

WRONG = {
    int: [1.9, True, "1", float("nan")],
    float: ["1", "10m", True, float("nan"), float("inf"), 10**400],
    list: ["ab", b"ab"],
}
# Valid arguments, by parameter name.
GOOD = {
    "key": "k",
    "name": "n",
    "value": "1",
    "body": "1",
    "keys": ["k"],
    "names": ["n"],
    "messages": ["1"],
    "items": {"k": "1"},
    "prefix": "k",
    "index": "i",
    "field": "f",
    "script": "SELECT 1",
    "worker": "w",
    "numbers": [1],
    "loader": lambda: "1",
}
REFUSED = (TypeError, ValueError, quorate.InvalidArgument)


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("refusals") / "cluster", count=1, settings=STEADY) as made:
        yield made.start()


@pytest.fixture(scope="module")
def nodes(single):
    return nodes_of(single)


@pytest.fixture
def finish():
    """Provides a function that drives the result of a blocking or async method to completion."""

    async def run(result):
        if inspect.isawaitable(result):
            return await result
        if isinstance(result, collections.abc.AsyncIterator):
            return [each async for each in result]
        return list(result) if isinstance(result, collections.abc.Iterator) else result

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        yield lambda result: loop.run_until_complete(run(result))


@pytest.fixture(params=[quorate, aio], ids=["threads", "asyncio"])
def twin(request):
    return request.param


@pytest.fixture
def opened(finish):
    """Opens a client until the end of the test."""

    def enter(client):
        if not hasattr(client, "__aenter__"):
            return stack.enter_context(client)
        finish(client.__aenter__())
        stack.callback(lambda: finish(client.__aexit__()))
        return client

    with contextlib.ExitStack() as stack:
        yield enter


def kind_of(hint):
    """The key of WRONG for a type hint, or None."""
    if hint is quorate.Duration:
        return float
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    if origin is typing.Union and inner[1:] == (type(None),):
        return kind_of(inner[0])
    if origin in (collections.abc.Iterable, collections.abc.Sequence):
        return list
    return hint if hint in (int, float) else None


def wrong_calls(function):
    """Yields each parameter, with arguments in which only that parameter is invalid."""
    hints = typing.get_type_hints(function.__init__ if inspect.isclass(function) else function)
    kinds, good = {}, {}
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind == parameter.VAR_KEYWORD:
            for options in typing.get_args(hints[name]):
                fields = typing.get_type_hints(options)
                kinds.update({field: kind_of(hint) for field, hint in fields.items()})
        elif parameter.kind != parameter.VAR_POSITIONAL:
            kinds[name] = kind_of(hints[name])
            if parameter.default is parameter.empty:
                good[name] = GOOD.get(name, 1)
    if function.__name__ == "cas_many":
        good["items"] = {"k": ("1", 0)}
    for name, kind in kinds.items():
        for value in WRONG.get(kind, ()):
            yield name, {**good, name: value}


def accepted(function, use):
    """Returns the invalid calls that the function did not reject."""
    found = []
    for name, arguments in wrong_calls(function):
        try:
            outcome = use(function(**arguments))
        except REFUSED as error:
            if "invalid literal" not in str(error):
                continue
            outcome = error
        except Exception as error:  # pylint: disable=broad-except
            outcome = error
        found.append(f"{function.__qualname__}({name}={arguments[name]!r:.9}): {outcome!r:.60}")
    return found


def test_each_client_method_refuses_invalid_number_and_list_arguments(nodes, twin, opened, finish):
    db, tasks = opened(twin.Client(nodes)), opened(twin.Tasks(nodes))
    queue, session = opened(twin.Queue("q", nodes)), opened(twin.LockSession(nodes))
    finish(queue.produce_many(["1"] * 30))
    subjects = [
        db,
        queue,
        finish(queue.consume())[0],
        opened(twin.Cache("default", nodes)),
        tasks,
        tasks.run("r"),
        session,
        twin.Semaphore(session, "s", 99),
        twin.Election(session, "e"),
        twin.ReadWriteLock(session, "w"),
        opened(streams.SubmittedJob("j", nodes)),
        quorate.Barrier(opened(quorate.Client(nodes)), "b", 1),
    ]
    methods = [
        getattr(subject, name)
        for subject in subjects
        for name, _ in inspect.getmembers(type(subject), inspect.isfunction)
        if not name.startswith("_")
    ]

    def use(result):  # the plan of a run is sent with its tasks
        return finish(result.submit() if isinstance(result, twin.Run) else result)

    assert len(methods) > 90
    assert [each for method in methods for each in accepted(method, use)] == []


def test_invalid_options_are_refused(nodes, twin, opened, monkeypatch):
    monkeypatch.setitem(GOOD, "nodes", nodes)
    for kind in (twin.Client, twin.Queue, twin.Cache, twin.Tasks):
        assert accepted(kind, opened) == []
    for name, kind in (("lease", float), ("domain", int)):
        for value in WRONG[kind]:
            with pytest.raises(REFUSED):
                opened(twin.LockSession(nodes, **{name: value}))
    run = opened(quorate.Tasks(nodes)).run("options")
    monkeypatch.setitem(GOOD, "payload", {})
    assert accepted(quorate.Task, run.submit) == []
    for wrong in (
        lambda: quorate.command("true", labels="gpu"),
        lambda: quorate.Barrier(None, "b", 1.5),
        lambda: _types.fence_query(("lock", True)),
        lambda: _types.fence_query(("lock", 1, 0.0)),
    ):
        with pytest.raises(TypeError):
            wrong()


def test_a_single_message_is_not_iterated_as_a_list_of_messages(nodes, twin, opened, finish):
    with pytest.raises(TypeError, match="messages must be a list"):
        finish(opened(twin.Queue("q", nodes)).produce_many({"body": "1"}))


def test_a_short_duration_is_not_rounded_down_to_zero():
    assert [_types.duration(each) for each in (0, 0.0001, 1.001)] == ["0ms", "1ms", "1001ms"]
    assert _types.duration(datetime.timedelta(minutes=1)) == "60000ms"
    with pytest.raises(ValueError, match="negative"):
        _types.duration(-0.0001)


def test_a_missing_keyspace_raises_not_found_but_a_missing_key_does_not(
    nodes, twin, opened, finish
):
    def reads(name):
        db, cache = opened(twin.Client(nodes, keyspace=name)), opened(twin.Cache(name, nodes))
        return [
            db.get,
            db.exists,
            db.persist,
            db.elements,
            db.delete,
            cache.get,
            cache.get_item,
            cache.delete,
            lambda key: db.touch(key, 1),
            lambda key: cache.get_many([key]),
        ]

    for read in reads("default"):
        assert not finish(read("missing"))
    for read in reads("nope"):
        with pytest.raises(quorate.NotFound, match="there is no keyspace 'nope'"):
            finish(read("missing"))


def test_reading_a_key_as_another_type_raises_a_wrong_type_error(
    single, nodes, twin, opened, finish
):
    with redis.Redis(port=single.nodes[1].resp) as client:
        client.set("string", "1")
        client.sadd("set", "1")
    db = opened(twin.Client(nodes))
    for read, key in (db.get, "set"), (db.elements, "string"):
        with pytest.raises(quorate.PreconditionFailed) as caught:
            finish(read(key))
        assert caught.value.reason == "wrong_type"


def test_a_refused_connection_raises_a_cannot_connect_error(twin, opened, finish):
    with socket.socket() as reserved:  # it does not listen, and no server can take its port
        reserved.bind(("127.0.0.1", 0))
        db = opened(twin.Client([f"127.0.0.1:{reserved.getsockname()[1]}"], timeout=0.2))
        with pytest.raises(quorate.Unavailable) as caught:
            finish(db.put("k", "1"))
    assert caught.value.reason == "cannot_connect"


def test_an_empty_name_is_refused(nodes, twin, opened, finish):
    with pytest.raises(ValueError, match="must not be empty"):
        finish(opened(twin.Cache("default", nodes)).get(""))
    with pytest.raises(ValueError, match="must not be empty"):
        finish(twin.Election(opened(twin.LockSession(nodes)), "").leader())


def test_a_zero_or_empty_argument_does_not_turn_a_check_off_or_select_everything(
    nodes, twin, opened, finish
):
    db, session = opened(twin.Client(nodes)), opened(twin.LockSession(nodes))
    queue, cache, run = db.queue("q"), db.cache(), db.tasks().run("r")
    job = opened(streams.SubmittedJob("j", nodes))
    calls = [
        lambda: twin.Client(nodes, keyspace=""),
        lambda: twin.Client(nodes, tls_authority=""),
        lambda: twin.LockSession(nodes, owner=""),
        lambda: db.put("k", "v", ttl=0),
        lambda: db.put("k", "v", if_absent=None),
        lambda: db.put("k", "v", if_version=None),
        lambda: db.put("k", "v", if_absent=False),
        lambda: db.delete("k", if_present=False),
        lambda: db.rate_limit("r", burst=1, tokens=1, period=1, cost=0),
        lambda: queue.purge(dead=None),
        lambda: db.put("k", "v", fence=("", 0)),
        lambda: db.touch_many(["k"], None),
        lambda: db.scan(""),
        lambda: db.scan(start="a", end=""),
        lambda: db.delete_prefix(""),
        lambda: db.watch(after=""),
        lambda: db.configure_keyspace("default", keys_max=0),
        lambda: db.tasks(""),
        lambda: queue.produce("m", key=""),
        lambda: queue.produce("m", id=""),
        lambda: queue.produce("m", ttl=0),
        lambda: queue.consume(lease=0),
        lambda: queue.configure(messages_max=0),
        lambda: queue.configure(ttl=0),
        lambda: cache.put("k", "v", ttl=0),
        lambda: cache.configure(ttl=0),
        lambda: session.break_lock("l", ""),
        lambda: session.acquire_permits("l", limit=2, permits=0),
        lambda: run.retry([]),
        lambda: run.configure(failures_max=0),
        lambda: quorate.command("true", time_limit=0),
        lambda: job.submit("SELECT 1", state_of="old", savepoint=0),
        lambda: job.delete_savepoint(0),
    ]
    for number, call in enumerate(calls):
        with pytest.raises((TypeError, ValueError)):
            finish(call())
            pytest.fail(f"call {number} was accepted")


def test_a_request_that_is_too_large_is_refused(nodes, twin, opened, finish):
    db, large = opened(twin.Client(nodes)), b"x" * (17 << 20)
    for write in (
        lambda: db.put("k", large),
        lambda: db.put("k", "1", if_value=large[: 1 << 20]),
        lambda: db.put("k", large[: 16 << 20]),  # the node reads this one
        lambda: opened(twin.Queue("q", nodes)).produce(large),
    ):
        with pytest.raises(quorate.TooLarge):
            finish(write())


def test_client_and_server_have_the_same_request_size_limits(single):
    def first_status(path, body_bytes):
        """Sends only the header. The node responds with 100 if it would read the body."""
        with socket.create_connection(("127.0.0.1", single.nodes[1].http), 30) as link:
            link.sendall(
                f"PUT {path} HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n"
                f"Content-Length: {body_bytes}\r\n\r\n".encode()
            )
            return int(link.recv(12, socket.MSG_WAITALL).split()[1])

    assert first_status("/v1/kv/k", _calls.BODY_BYTES_MAX) == 100
    assert first_status("/v1/kv/k", _calls.BODY_BYTES_MAX + 1) == 413
    # The node's limit includes the header fields.
    assert first_status("/v1/kv/k?if_value=".ljust(_calls.PATH_BYTES_MAX - 100, "x"), 1) == 100
    assert first_status("/v1/kv/k?if_value=".ljust(_calls.PATH_BYTES_MAX + 1, "x"), 1) == 431
