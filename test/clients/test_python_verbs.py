# SPDX-License-Identifier: Apache-2.0
"""The Python client must request every route of docs/openapi.json, unless a reason is listed.

A new route fails this test until a scene uses it or WITHOUT_SCENE names it.
"""

import asyncio
import fnmatch
import json
import pathlib
import re

import httpx
import pytest
import redis

from cluster import STEADY, Cluster
from locking import nodes_of, quorate
from waiting import wait_until

from quorate import _calls, aio, streams  # locking.py sets sys.path  # isort: skip

API = json.loads((pathlib.Path(__file__).resolve().parents[2] / "docs/openapi.json").read_text())
ROUTES = [
    f"{method.upper()} {path}" for path, methods in API["paths"].items() for method in methods
]

WITHOUT_SCENE = {
    "for browsers and monitors": [
        "GET /",
        "GET /docs",
        "GET /ui*",
        "GET /openapi.json",
        "GET /healthz",
        "GET /readyz",
        "GET /metrics",
        "GET /v1/locks:busy",
        "GET /v1/locks:stats",
        "GET /v1/stream-workers",
        "GET /v1/suites/*",
        "GET /v1/runs/{run}/audit",
        "POST /v1/redis",
    ],
    "operators use the command line": ["* /access/*", "* /cluster/*", "POST /v1/*reset_fence"],
    "for the clients of other services": [
        "* /api/*",
        "* /cache*",
        "* /jobs*",
        "* /lock",
        "GET /locks",
        "POST /unlock",
        "* /queue/*",
        "GET /health",
        "GET /status",
        "GET /taskmanagers",
        "GET /task_results",
        "GET /statistics",
        "GET /system_metrics",
        "* /workers*",
    ],
    "for backups and imports": [
        "POST /v1/kv:commands",
        "GET /v1/keyspaces/*/changes",
        "POST /v1/queues/{queue}/copy",
        "POST /v1/queues/{queue}/restore",
    ],
    "for the stream engine": [
        "* /v1/stream-workers/*",
        "GET /v1/jobs/{job}/state",
        "POST /v1/queues/{queue}/append",
    ],
    "for workers": [
        "POST /v1/attempts/*",
        "DELETE /v1/workers/{worker}",
        "POST /v1/workers/{worker}/beat",
        "POST /v1/workers/{worker}/next",
        "POST /v1/workers/{worker}/take",
        "POST /v1/workers/{worker}/status",
        "PUT /v1/workers/{worker}",
    ],
    "a LockSession sends these by itself, in the background or after a failure": [
        "GET /v1/lock-owners/*",
        "POST /v1/lock-owners/*",
    ],
    "the client does the same by another route": [
        "DELETE /v1/caches/{region}/{key}",
        "GET /v1/runs/{run}/follow",
    ],
}


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("verbs") / "cluster", count=1, settings=STEADY) as made:
        yield made.start()


def names(rows):
    return [row.name for row in rows]


def keys(db, _):
    db.put_many({"a": "1", "b": "2"})
    db.put("n", "1")
    assert db.increment("n") == 2 and db.append("n", "0") == 2 and db.set_range("n", 0, "3") == 2
    assert db.touch("n", 60) and db.touch_many(["a", "b"], 60) == 2
    assert db.get("n").text == "30" and db.get_many(["a"])[0].text == "1"
    assert [item.key for item in db.scan(page_size=2)] == [b"a", b"b", b"n"]
    assert db.create_index("ages", "age") and names(db.indexes()) == ["ages"]
    wait_until(lambda: db.indexes()[0].state == "ready")
    assert not list(db.find("ages", above=17)) and db.delete_index("ages")
    assert db.txn(then=[quorate.Op.put("t", "1")]).held
    assert db.delete("n") and db.delete_many(["a"]) == 1 and db.delete_prefix("b") == 1
    assert db.rate_limit("r", burst=1, tokens=1, period=1).allowed and db.stats().keys
    assert next(db.watch()).kind == "ready"


def keyspaces(db, nodes):
    assert db.create_keyspace("orders", keys_max=1).keys_max == 1
    with pytest.raises(quorate.AlreadyExists):
        db.create_keyspace("orders")
    with quorate.Client(nodes, keyspace="orders", consistency="eventual") as orders:
        orders.put("a", "1")
        with pytest.raises(quorate.QuotaExceeded):
            orders.put("b", "2")
        assert orders.configure_keyspace("orders", keys_max=None).keys_max is None
        orders.put("b", "2")
        assert orders.keyspace_info("orders").keys == 2
        assert names(orders.keyspaces()) == ["default", "orders"]
    db.delete_keyspace("orders")


def locks(_, nodes):
    with quorate.LockSession(nodes) as session:
        with session.acquire("l", shared=True), session.acquire_many(["m", "n"]):
            assert session.upgrade("l") == session.downgrade("l")
            assert session.info("l").holders and names(session.locks()) == ["l", "m", "n"]
            assert next(session.watch("l"))
        session.acquire("broken")
        assert session.break_lock("broken") == 1


def queues(db, _):
    with db.queue("mails") as mails:
        assert mails.configure(deliveries_max=1) and len(mails.partitions()) == 1
        mails.produce_many([b"\xff", *map(str, range(150))])
        first, second = mails.consume(2)
        second.extend(60)
        second.ack()
        first.nack()
        assert [(each.state, each.body) for each in mails.peek(dead=True)] == [("dead", b"\xff")]
        assert mails.purge(dead=True) == 1
        mails.consume()[0].nack()
        assert mails.redrive() == 1 and mails.info().waiting == 149
        assert [each.text for each in mails.peek()] == [*map(str, range(2, 150)), "1"]
        assert names(db.queues("ma")) == ["mails"] and not list(db.queues("x"))
        with pytest.raises(quorate.PreconditionFailed):
            mails.delete()
        assert mails.purge() == 149
        mails.delete()
    assert not list(db.queues("mails"))


def caches(db, _):
    with db.cache("users") as users:
        assert users.configure(entries_max=100) and users.info().settings.entries_max == 100
        assert users.cas("a", "2", users.put("a", "1")) and users.get("a") == b"2"
        assert users.cas_many({"b": ("1", 0)}) == [True] and users.put_many({"c": "1"}) == 1
        assert users.get_or_load("d", lambda: "4") == users.get_many(["d"])[b"d"] == b"4"
        assert users.delete("a") == 1 and users.invalidate("b") == 1
        assert names(db.caches()) == ["users"]
        users.delete_region()
    assert not list(db.caches())


def runs(db, nodes):
    with db.tasks("mine") as tasks:
        run = tasks.run("nightly", priority=1, weight=3)
        run.submit(quorate.command("true"))
        run.configure(priority=7)
        run.submit(quorate.command("true"), last=True)
        assert (run.info().priority, run.info().weight) == (7, 3)
        assert names(tasks.runs(which="running")) == ["nightly"] and not tasks.runs("x")
        assert run.cancel([]) == 0 and run.cancel([2]) == 1
        assert run.cancel_all() == 1 and run.wait().outcome == "cancelled"
        assert len(list(run.results())) == len(list(run.follow())) == 2
        assert run.retry([1]).cancel_all() == 1
        run.delete()
        assert httpx.put(
            f"http://{nodes[0]}/v1/workers/w", json={"pool": "mine", "lease": "5m"}
        ).is_success
        for undo in (False, True):
            assert tasks.drain("w", undo=undo) == 0 and tasks.workers()[0].draining != undo


def jobs(db, nodes):
    """No worker runs these jobs. test_stream_python.py takes a savepoint of a running job."""
    with streams.SubmittedJob("sales", nodes, pool="mine") as job:
        job.submit("SELECT 1")
        job.rescale(3)
        assert job.status().parallel == 3 and names(db.jobs("sa")) == ["sales"]
        for refused in (job.savepoint, job.delete):
            with pytest.raises(quorate.PreconditionFailed):
                refused()
        job.cancel()
        job.delete()
    assert not db.jobs()


def route_of(method, target):
    def fits(route):
        pattern = re.sub(r"\\\{\w+\\\}", "[^/]+", re.escape(route))
        return re.fullmatch(pattern, f"{method} {target.partition('?')[0]}")

    found = list(filter(fits, ROUTES))
    assert found, f"the API has no route for {method} {target}"
    return min(found, key=lambda route: route.count("{"))


def test_the_client_covers_every_route_that_is_not_explicitly_exempt(single, monkeypatch):
    sent, request = [], _calls.Settings.request

    def note(settings, call, node):
        sent.append((call.method, call.path))
        return request(settings, call, node)

    monkeypatch.setattr(_calls.Settings, "request", note)
    with quorate.Client(nodes_of(single), timeout=30) as db:
        for scene in (keys, keyspaces, locks, queues, caches, runs, jobs):
            scene(db, nodes_of(single))
    missing = set(ROUTES) - {route_of(*each) for each in sent}
    patterns = [pattern for listed in WITHOUT_SCENE.values() for pattern in listed]
    excused = {pattern: fnmatch.filter(ROUTES, pattern) for pattern in patterns}
    assert [pattern for pattern, routes in excused.items() if not routes] == []
    assert sorted(missing.difference(*excused.values())) == []


def test_the_python_client_returns_the_elements_of_each_redis_collection_type(single):
    with redis.Redis(port=single.nodes[1].resp, db=1) as writer:
        writer.rpush("list", b"\xff", *range(2500))
        writer.sadd("set", "a")
        writer.zadd("zset", {"a": 1.5, "b": float("inf")})
        writer.hset("hash", b"\xfe", "")
        writer.xadd("stream", {"a": "1"}, id="5-1")
        writer.set("string", "1")
    with quorate.Client(nodes_of(single), keyspace="db1") as db:
        assert list(db.elements("list")) == [b"\xff", *(b"%d" % each for each in range(2500))]
        assert list(db.elements("set")) == [b"a"] and not list(db.elements("none"))
        assert list(db.elements("zset")) == [(b"a", 1.5), (b"b", float("inf"))]
        assert dict(db.elements("hash")) == {b"\xfe": b""}
        assert list(db.elements("stream")) == [("5-1", {b"a": b"1"})]
        with pytest.raises(quorate.PreconditionFailed):
            list(db.elements("string"))
        assert db.delete_many(item.key for item in db.scan()) == 6


def test_a_key_can_be_loaded_again_immediately_after_its_loader_has_failed(single):
    with quorate.Cache("default", nodes_of(single)) as cache:
        for _ in range(2):
            with pytest.raises(ZeroDivisionError):
                cache.get_or_load("failed", lambda: 1 / 0, lease=3600)


def test_multi_key_writes_with_a_stale_fencing_token_are_refused(single):
    with quorate.Client(nodes_of(single)) as db, quorate.LockSession(nodes_of(single)) as session:
        with session.acquire("fence") as held:
            old = held.fence
        with session.acquire("fence") as held:
            db.put_many({"{t}a": "1"}, fence=held)
        for write, what in (
            (db.put_many, {"{t}a": "2"}),
            (db.delete_many, ["{t}a"]),
            (db.delete_prefix, "{t}a"),
        ):
            with pytest.raises(quorate.PreconditionFailed):
                write(what, fence=old)
        assert db.get("{t}a").text == "1" and db.delete("{t}a")


def test_the_async_client_paginates_across_partitions(single):
    async def work():
        async with aio.Client(nodes_of(single)) as db, aio.Queue("wide", nodes_of(single)) as wide:
            await wide.configure(partitions=3)
            for number in range(120):
                await wide.produce(str(number), key=str(number))
            assert sorted([int(each.text) async for each in wide.peek()]) == list(range(120))
            assert [row.name async for row in db.queues("wi")] == ["wide"]
            assert await wide.purge() == 120
            await wide.delete()

    asyncio.run(asyncio.wait_for(work(), 120))
