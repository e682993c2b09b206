# SPDX-License-Identifier: Apache-2.0
"""Tests FLUSHALL and FLUSHDB. src/kv/machine/flush_test.cc covers the time in which the
flushed keys are still in memory."""

import json
import pathlib
import subprocess
import time

import httpx
import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from waiting import wait_until


def connect(node, **options):
    return redis.Redis(port=node.resp, socket_timeout=60, **{"protocol": 2, **options})


def raw_connection(node, *words, **options):
    """Returns a connection that has sent one command, and has not read the reply."""
    connection = connect(node, **options).connection_pool.make_connection()
    connection.send_command(*words)
    return connection


def fill(client, count):
    for first in range(0, count, 10_000):
        client.execute_command(
            "KV.MPUT",
            10_000,
            *(word for key in range(first, first + 10_000) for word in (b"old:%d" % key, b"v")),
        )


def wait_until_freed(node, within=60):
    client = connect(node)
    wait_until(lambda: client.info("memory")["lazyfree_pending_objects"] == 0, within)


def quorate(cluster, *words):
    nodes = ",".join(f"127.0.0.1:{node.http}" for node in cluster.running())
    subprocess.run([BINARY, *words, "--node", nodes], timeout=120, check=True)


def test_only_later_writes_survive_a_failover_a_restart_and_a_backup(cluster):
    def check():
        for node in cluster.running():
            client = connect(node)
            assert (client.dbsize(), client.get("old:1"), client.get("old:2")) == (1, b"new", None)
            assert list(client.scan_iter()) == client.keys() == [client.randomkey()] == [b"old:1"]
            assert connect(node, db=5).exists("list") == 0

    client = connect(cluster.followers()[0])
    fill(client, 100_000)
    connect(cluster.nodes[1], db=5).rpush("list", *range(1_000))
    assert client.flushall(asynchronous=True) and client.set("old:1", "new")
    cluster.leader().kill()
    backup = str(pathlib.Path(cluster.directory) / "flushed.qb")
    quorate(cluster, "backup", backup)
    check()
    for node in cluster.running():
        node.kill()
    cluster.start()
    check()
    for node in cluster.running():
        wait_until_freed(node)
    assert connect(cluster.nodes[1]).flushall(asynchronous=True)
    quorate(cluster, "restore", backup)
    check()


def test_flushdb_leaves_other_databases_and_keyspaces_alone(steady):
    node = steady.followers()[0]
    quorate(steady, "keyspace", "create", "shop", "--partitions", "3")
    first, second = connect(node), connect(node, db=1)
    shop = connect(node, single_connection_client=True)
    shop.execute_command("KV.USE", "shop")
    for client in (first, second, shop):
        for key in range(20):
            client.set(key, "value")
    assert second.flushdb(asynchronous=True)
    assert [client.dbsize() for client in (first, second, shop)] == [20, 0, 20]
    assert shop.flushall(asynchronous=True)
    assert [client.dbsize() for client in (first, second, shop)] == [20, 0, 0]
    pipeline = first.pipeline(transaction=False)
    assert pipeline.set("a", 1).flushdb(True).set("b", 2).keys().execute()[-1] == [b"b"]


def test_a_flush_reaches_transactions_watches_tracking_readers_and_cached_copies(steady):
    node, other = steady.followers()
    client = connect(node)
    client.set("key", "value")
    client.xgroup_create("events", "group", mkstream=True)
    transaction = connect(node).pipeline()
    transaction.watch("key")
    tracker = raw_connection(node, "CLIENT", "TRACKING", "ON", protocol=3)
    tracker.send_command("GET", "key")
    assert [tracker.read_response() for _ in range(2)] == [b"OK", b"value"]
    tracker._parser.set_invalidation_push_handler(lambda message: message)
    reader = raw_connection(
        node, "XREADGROUP", "GROUP", "group", "reader", "BLOCK", 0, "STREAMS", "events", ">"
    )
    wait_until(lambda: client.info("clients")["blocked_clients"])
    for _ in range(3):
        assert client.execute_command("CACHE.GET", "default", "key") == b"value"
    url = f"http://127.0.0.1:{node.http}/v1/kv:watch?prefix=ke"
    with httpx.stream("GET", url, timeout=60) as watch:
        events = (json.loads(line)["type"] for line in watch.iter_lines())
        assert next(events) == "ready"
        assert connect(other).flushall(asynchronous=True)
        assert client.execute_command("CACHE.GET", "default", "key") is None
        assert next(event for event in events if event != "progress") == "flush"
    assert tracker.read_response(push_request=True) == [b"invalidate", None]
    with pytest.raises(redis.ResponseError, match="UNBLOCKED|NOGROUP"):
        reader.read_response()
    transaction.multi()
    with pytest.raises(redis.WatchError):
        transaction.set("key", "late").execute()


@pytest.mark.parametrize("count, size", [(50_000, 1), (100, 1 << 20)])
def test_a_plain_flush_is_one_event_and_replies_when_the_memory_is_free(directory, count, size):
    with Cluster(directory, count=1, settings={**STEADY, "cluster.partitions": 1}) as cluster:
        node = cluster.start().nodes[1]
        client = connect(node)
        if size == 1:
            fill(client, count)
        for key in range(count if size > 1 else 0):
            client.set(key, b"v" * size)
        with httpx.stream("GET", f"http://127.0.0.1:{node.http}/v1/kv:watch", timeout=60) as watch:
            events = (json.loads(line)["type"] for line in watch.iter_lines())
            assert next(events) == "ready"
            pipeline = client.pipeline(transaction=False).flushall()
            pipeline.config_set("maxmemory", "1gb")  # measures the memory at once
            assert pipeline.info("memory").execute()[-1]["lazyfree_pending_objects"] == 0
            assert next(event for event in events if event != "progress") == "flush"


def test_a_keyspace_with_an_index_is_flushed_in_steps(steady):
    node = steady.nodes[1]
    assert node.client().post("/v1/kv:create_index", {"index": "n", "field": "n"}).ok
    client = connect(node)
    client.set("a", '{"n":1}')
    assert client.flushall(asynchronous=True) and client.dbsize() == 0
    assert node.client().get("/v1/kv:indexes").json()["indexes"][0]["entries"] == 0


@pytest.mark.soak
def test_sixteen_million_keys_are_flushed_at_once_and_freed_in_the_background(directory):
    with Cluster(directory, count=1, settings=STEADY) as cluster:
        client = connect(cluster.start().nodes[1])
        fill(client, 16_000_000)
        used = client.info("memory")["used_memory"]
        begin = time.monotonic()
        assert client.flushall(asynchronous=True)
        reply_seconds = time.monotonic() - begin
        assert client.dbsize() == 0 and client.scan() == (0, [])
        wait_until(lambda: client.info("memory")["lazyfree_pending_objects"])
        latencies = []
        while client.info("memory")["lazyfree_pending_objects"]:
            sent = time.monotonic()
            client.set("new", "value")
            latencies.append(time.monotonic() - sent)
            time.sleep(0.01)
        left = client.info("memory")["used_memory"]
        print(
            f"replied in {reply_seconds * 1e3:.1f} ms; {used >> 20} MiB became {left >> 20} MiB "
            f"in {time.monotonic() - begin:.0f} s; slowest SET {max(latencies) * 1e3:.0f} ms"
        )
        assert reply_seconds < 1 and left < used / 4
