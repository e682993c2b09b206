# SPDX-License-Identifier: Apache-2.0
"""Clients of a standalone Redis work on a default cluster, without a {tag} in their keys."""

import asyncio

import aiocache
import flask
import flask_caching
import pytest
import redis
import redis.cluster
from dogpile.cache import make_region

from cluster import STEADY, Cluster
from redis_random import parsed, run_all


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(
        tmp_path_factory.mktemp("plain") / "cluster",
        settings={**STEADY, "cluster.groups": 12, "cluster.partitions": 1},
    ) as made:
        yield made.start().wait_settled()


@pytest.fixture(params=[1, 2, 3], ids=["node1", "node2", "node3"])
def port(shared, request):
    """Every node accepts every command, whether it is the leader or not."""
    port = shared.nodes[request.param].resp
    redis.Redis(port=port).flushall()
    return port


def test_a_pipeline_of_redis_py_is_one_transaction(port):
    client = redis.Redis(port=port, decode_responses=True)
    with client.pipeline() as pipe:
        pipe.set("user:1", "ada").set("cart:9", "3 items").incr("visits").mget("user:1", "cart:9")
        assert pipe.execute() == [True, True, 1, ["ada", "3 items"]]
    assert client.mset({f"key:{n}": n for n in range(100)})
    assert client.mget([f"key:{n}" for n in range(100)]) == [str(n) for n in range(100)]
    assert client.exists("user:1", "cart:9", "none") == 2
    assert client.rename("user:1", "somebody") and client.delete("somebody", "cart:9") == 2


def test_a_blocked_consumer_claims_an_entry_once_it_is_idle_enough(port):
    *_, reply = run_all(
        port,
        [
            line.split()
            for line in (
                b"XGROUP CREATE jobs g 0 MKSTREAM",
                b"XADD jobs 1-1 f v",
                b"XREADGROUP GROUP g crashed CLAIM 300 STREAMS jobs >",
                b"XREADGROUP GROUP g rescuer CLAIM 300 BLOCK 0 STREAMS jobs >",
            )
        ],
    )
    [[_, [[entry, _, idle, deliveries]]]] = parsed(reply)
    assert (entry, deliveries) == (b"1-1", 1) and idle >= 300


def test_xreadgroup_and_flushall_need_few_log_entries(shared, port):
    def entries_of(action):
        def applied():
            return next(row["applied"] for row in leader.status()["groups"] if row["id"] == 1)

        leader = shared.leader()
        before = applied()
        action()
        return applied() - before

    client = redis.Redis(port=port, protocol=2)
    client.xgroup_create("events", "group", mkstream=True)
    pipe = client.pipeline(transaction=False)
    for number in range(40):
        client.xadd("events", {"number": number})
        pipe.xreadgroup("group", "reader", {"events": ">"}, count=1)
    assert 0 < entries_of(pipe.execute) < 10
    assert client.xpending("events", "group")["pending"] == 40
    assert (
        entries_of(
            lambda: [client.xreadgroup("group", "reader", {"events": ">"}) for _ in range(40)]
        )
        < 10
    )
    assert entries_of(client.flushall) < 10


@pytest.mark.soak
def test_django_caches_many_keys_at_once(port):
    import django  # only the soak installs it
    from django.conf import settings

    if not settings.configured:
        settings.configure(CACHES={"default": {}})
        django.setup()
    from django.core.cache.backends.redis import RedisCache

    cache = RedisCache(f"redis://127.0.0.1:{port}", {})
    assert cache.set_many({"a": 1, "b": "two", "c": [3]}, timeout=60) == []
    assert cache.get_many(["a", "b", "c", "d"]) == {"a": 1, "b": "two", "c": [3]}
    cache.delete_many(["a", "b"])
    assert cache.get_many(["a", "b", "c"]) == {"c": [3]}


def test_flask_caching_clears_its_prefix(port):
    app = flask.Flask("shop")
    cache = flask_caching.Cache(
        app,
        config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_PORT": port, "CACHE_KEY_PREFIX": "shop:"},
    )
    with app.app_context():
        assert cache.set_many({"a": 1, "b": 2}) and cache.get_many("a", "b") == [1, 2]
        assert cache.clear() and cache.get_many("a", "b") == [None, None]


def test_aiocache_and_dogpile_can_get_many_keys_at_once(port):
    async def go():
        cache = aiocache.RedisCache(endpoint="127.0.0.1", port=port)
        async with cache.client:  # cache.close() calls a deprecated method of redis-py
            await cache.multi_set([("a", "1"), ("b", "2")])
            return await cache.multi_get(["a", "b", "c"])

    assert asyncio.run(go()) == ["1", "2", None]
    region = make_region().configure("dogpile.cache.redis", arguments={"port": port})
    region.set_multi({"x": 1, "y": 2})
    assert region.get_multi(["x", "y"]) == [1, 2]


@pytest.fixture(scope="module")
def as_cluster(tmp_path_factory):
    settings = {**STEADY, "cluster.partitions": 1, "resp.cluster": True}
    with Cluster(tmp_path_factory.mktemp("plain") / "cluster", settings=settings) as made:
        yield made.start().wait_settled()


def test_a_cluster_client_counts_and_scans_each_key_once(as_cluster):
    nodes = [redis.cluster.ClusterNode("127.0.0.1", n.resp) for n in as_cluster.running()]
    with redis.cluster.RedisCluster(startup_nodes=nodes, decode_responses=True) as client:
        for number in range(50):
            client.set(f"k{number}", number)
        assert client.dbsize() == 50
        assert sorted(client.scan_iter()) == sorted(f"k{n}" for n in range(50))
        assert len(list(client.scan_iter())) == 50
