# SPDX-License-Identifier: Apache-2.0
"""Blocked clients are woken promptly and cheaply, even at a node without a replica of their
group."""

import concurrent.futures
import itertools
import json
import re
import time
import urllib.request

import pytest
import redis

from cluster import Cluster

# Without a notification, a node polls once per second, so each round would take the rest of that
# second.
QUIET, PROMPT = 0.3, 0.35
READS_PER_SECOND = 60


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """Each group has a replica on only one of the two nodes, so the other must forward requests."""
    with Cluster(tmp_path_factory.mktemp("pair"), 2, {"cluster.replication": 1}) as cluster:
        yield cluster.start()


def post(node, path, **body):
    response = node.client(60).post(path, body)
    assert response.ok, response
    return response.json()


def events(node, path):
    stream = urllib.request.urlopen(f"http://127.0.0.1:{node.http}{path}", timeout=60)
    lines = (line for line in map(json.loads, stream) if line["type"] != "progress")
    assert next(lines)["type"] == "ready"
    return lines


# Each kind returns two functions: one that waits for a change, and one that makes it.


def queue(node, name):
    return (
        lambda: post(node, f"/v1/queues/{name}/consume", wait="50s")["messages"][0],
        lambda: post(node, f"/v1/queues/{name}/produce", messages=[{"body": "x"}]),
    )


def lock(node, name):
    name += str(node.number)  # all locks of a domain are in one group
    takers, holders = itertools.count(), itertools.count()

    def take():
        return post(
            node,
            f"/v1/locks/{name}/acquire",
            owner=f"{name}-{next(takers)}",
            wait="50s",
            lease="5m",
        )["token"]

    take()
    return take, lambda: post(node, f"/v1/locks/{name}/release", owner=f"{name}-{next(holders)}")


def key_watch(node, name):
    lines = events(node, f"/v1/kv:watch?prefix=%7B{name}%7D")
    return lines.__next__, lambda: node.client(60).put(f"/v1/kv/%7B{name}%7D", "v")


def lock_watch(node, name):
    name += str(node.number)
    lines, verbs = events(node, f"/v1/locks:watch?name={name}"), itertools.count()
    return (
        lines.__next__,
        lambda: (
            post(node, f"/v1/locks/{name}/release", owner=name)
            if next(verbs) % 2
            else post(node, f"/v1/locks/{name}/acquire", owner=name, lease="5m")
        ),
    )


def blocked_pop(node, name):
    client = redis.Redis(port=node.resp, socket_timeout=60)
    return lambda: client.blpop(name, 50)[1], lambda: client.rpush(name, "x")


def subscriber(node, name):
    client = redis.Redis(port=node.resp, socket_timeout=60)
    subscription = client.pubsub()
    subscription.subscribe(name)
    messages = subscription.listen()
    assert next(messages)["type"] == "subscribe"
    return messages.__next__, lambda: client.publish(name, "x")


KINDS = [queue, lock, key_watch, lock_watch, blocked_pop, subscriber]


def seconds_until_woken(pool, wait, change):
    waiting = pool.submit(wait)
    time.sleep(QUIET)
    assert not waiting.done(), waiting.result()
    change()
    begin = time.monotonic()
    assert waiting.result()
    return time.monotonic() - begin


def reads_served(cluster):
    pages = "".join(node.client(30).get("/metrics").body.decode() for node in cluster.running())
    return sum(map(float, re.findall(r"^quorate_node_reads_\w+_total\S* (\S+)", pages, re.M)))


@pytest.mark.parametrize("number", [1, 2])
def test_blocked_clients_wake_promptly_without_frequent_polling(pair, number):
    def is_prompt(calls):
        # The first round is not aligned with the polling interval.
        seconds_until_woken(pool, *calls)
        return any(seconds_until_woken(pool, *calls) < PROMPT for _ in range(8))

    clients = {kind.__name__: kind(pair.nodes[number], kind.__name__) for kind in KINDS}
    with concurrent.futures.ThreadPoolExecutor(2 * len(KINDS)) as pool:
        prompt = dict(zip(clients, pool.map(is_prompt, clients.values())))
        waits = [pool.submit(wait) for wait, _ in clients.values()]
        time.sleep(QUIET)
        begin, before = time.monotonic(), reads_served(pair)
        time.sleep(2)
        rate = (reads_served(pair) - before) / (time.monotonic() - begin)
        for _, change in clients.values():
            change()
        assert all(each.result() for each in waits)
    assert [name for name in prompt if not prompt[name]] == []
    print(rate)
    assert rate < READS_PER_SECOND
