# SPDX-License-Identifier: Apache-2.0
"""Nodes that start with wrong clocks: no request is applied twice, and keys expire on time."""

import contextlib
import time

import pytest
import redis

from cluster import Cluster
from machine import Machine, build

HOUR = 3600


@pytest.fixture
def start(directory, keep):
    """Provides a function that starts n nodes, and returns the cluster and each node's Machine."""
    made = []

    def make(count):
        cluster = Cluster(directory, count=count)
        made.append(cluster)
        shim = build(directory)
        return cluster, {n.number: Machine(n, shim) for n in cluster.nodes.values()}

    yield make
    for cluster in made:
        keep(cluster)
        cluster.__exit__(None)


def repeat_all(node, keys):
    """Sends increments and messages with their idempotency keys, as if for the first time. Returns
    the resulting contents of each counter and queue."""
    client = node.client(30)
    for i in range(keys):
        key = {"Idempotency-Key": f"key-{i}"}
        for path, body, headers in (
            (f"/v1/kv/count-{i}/increment", "", key),
            (f"/v1/queues/jobs-{i}/produce", '{"messages": [{"body": "work"}]}', key),
            (f"/v1/queues/named-{i}/produce", '{"messages": [{"body": "work", "id": "a"}]}', {}),
        ):
            answer = client.call("POST", path, body, headers)
            assert answer.ok, answer
    with redis.Redis(port=node.resp) as resp:
        for i in range(keys):
            resp.execute_command("ONCE", f"once-{i}", "INCR", f"resp-{i}")
    counts = [
        int(client.get(f"/v1/kv/{name}-{i}").body)
        for name in ("count", "resp")
        for i in range(keys)
    ]
    waiting = [
        client.get(f"/v1/queues/{name}-{i}").json()["waiting"]
        for name in ("jobs", "named")
        for i in range(keys)
    ]
    client.close()
    return counts + waiting


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("ahead", [HOUR, -HOUR, 24 * HOUR])
def test_retries_are_deduplicated_after_a_restart_with_wrong_clocks(start, count, ahead):
    cluster, of = start(count)
    cluster.start()
    once = [1] * 16
    assert repeat_all(cluster.nodes[1], 4) == once
    for node in cluster.nodes.values():
        node.kill()
    for machine in of.values():
        machine.set_clock_ahead(ahead)
    for node in cluster.nodes.values():
        node.start()
    cluster.wait_healthy()
    assert repeat_all(cluster.nodes[1], 4) == once


def keys_there(node, keys):
    client = node.client(30)
    found = [key for key in keys if client.get(f"/v1/kv/{key}").ok]
    client.close()
    return found


def test_keys_expire_on_time_although_one_clock_is_ahead(start):
    """Covers both cases: that node leads when the keys are written, or becomes leader later."""
    cluster, of = start(3)
    of[1].set_clock_ahead(HOUR)
    cluster.start()
    client = cluster.nodes[1].client(30)
    long = [f"long-{i}" for i in range(30)]
    short = [f"short-{i}" for i in range(30)]
    for key in long:
        assert client.put(f"/v1/kv/{key}?ttl=10m", "x").ok
    for key in short:
        assert client.put(f"/v1/kv/{key}?ttl=8s", "x").ok
    ends = time.monotonic() + 8 * 9 / 8
    client.close()
    cluster.nodes[1].kill()
    time.sleep(max(0.0, ends + 1 - time.monotonic()))
    cluster.wait(lambda: "" if cluster.nodes[2].ready() else "no leader")
    assert keys_there(cluster.nodes[2], short) == []
    assert keys_there(cluster.nodes[2], long) == long

    # The node restarts, still with a wrong clock, and takes over.
    cluster.nodes[1].start()
    cluster.wait_healthy()
    cluster.nodes[2].kill()
    cluster.wait(lambda: "" if cluster.nodes[1].ready() else "no leader")
    client = cluster.nodes[1].client(30)
    assert client.insist("PUT", "/v1/kv/new?ttl=10m", "x").ok
    client.close()
    assert keys_there(cluster.nodes[1], long) == long


@pytest.mark.parametrize("count", [1, 3])
def test_absolute_expiry_times_are_refused_after_a_reboot_into_the_past(start, count):
    """The nodes adopt the new time, but the timestamps of the groups continue from the old one."""
    cluster, of = start(count)
    first = cluster.start().nodes[1]
    client = redis.Redis(port=first.resp, protocol=2, retry=None)
    client.set("k", "old")

    def expect_refusal_of_first_command():
        deadline = time.monotonic() + 60
        with pytest.raises(redis.ResponseError, match="absolute expiry"):
            while time.monotonic() < deadline:
                with contextlib.suppress(redis.ConnectionError, redis.TimeoutError):
                    return client.expireat("k", int(time.time()) - HOUR + 600)
                time.sleep(0.002)

    for node in cluster.nodes.values():
        node.kill()
        (node.data / "clock").unlink(missing_ok=True)
        of[node.number].set_clock_ahead(-HOUR)
    for node in reversed(cluster.nodes.values()):
        node.start()
    expect_refusal_of_first_command()
    first.kill()
    first.start()
    expect_refusal_of_first_command()
    assert first.client(30).get("/v1/kv/k").body == b"old"
