# SPDX-License-Identifier: Apache-2.0
"""Busy leaders move, followers serve reads, and consumers do not race for a message."""

import binascii
import concurrent.futures
import contextlib
import functools
import itertools
import json
import queue
import re
import socket
import subprocess
import threading
import time

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from node_metrics import metric
from waiting import wait_until

GROUPS = 12
MESSAGES = 20


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One of its four nodes has no replica of each group."""
    settings = {**STEADY, "cluster.groups": GROUPS, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("load") / "cluster", 4, settings) as made:
        for node in made.nodes.values():
            node.start()
        wait_until(lambda: all(node.ready() for node in made.nodes.values()))
        yield made


def groups_of(node):
    return wait_until(lambda: node.status(30))["groups"]


def name_in(group):
    """Returns a number, because it must also serve as a lock domain."""
    slots = range(group["slot_begin"], group["slot_end"])
    return next(n for n in itertools.count(1) if binascii.crc_hqx(b"%d" % n, 0) % 16384 in slots)


@contextlib.contextmanager
def repeating(actions):
    """Calls each action again and again in its own thread. An exception fails the test."""
    stop = threading.Event()

    def repeat(action):
        while not stop.is_set():
            action()

    with concurrent.futures.ThreadPoolExecutor(len(actions)) as pool:
        futures = [pool.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            stop.set()
        for future in futures:
            future.result()


class Messages:
    """A message takes three commands: produce, consume and ack."""

    commands = 3
    path = "/v1/queues/jobs"

    def __init__(self, node):
        self.client = node.client(60)

    def send(self, verb, body):
        return self.client.insist("POST", f"{self.path}/{verb}", json.dumps(body))

    def put(self):
        return self.send("produce", {"messages": [{"body": "x"}]}).ok

    def take(self):
        answer = self.send("consume", {"wait": "1s", "lease": "5s"})
        messages = answer.json()["messages"] if answer.ok else []
        for message in messages:
            self.send("ack", {"receipts": [message["receipt"]]})
        return messages


class PartitionedMessages(Messages):
    path = "/v1/queues/partitioned"

    def __init__(self, node):
        super().__init__(node)
        assert self.client.insist("PUT", self.path, json.dumps({"partitions": 3})).ok


class Elements:
    """An element takes a push and a pop. The next pop of a connection acknowledges the last."""

    commands = 2

    def __init__(self, node):
        self.client = redis.Redis(port=node.resp, socket_timeout=60)

    def put(self):
        with contextlib.suppress(redis.RedisError):
            return self.client.rpush("jobs", "x")

    def take(self):
        with contextlib.suppress(redis.RedisError):
            return self.client.blpop(["other", "jobs"], 1)


@contextlib.contextmanager
def consumers_at(nodes, kind):
    """Yields a queue that gets an item for each delivery."""
    deliveries, clients = queue.Queue(), [kind(node) for node in nodes]
    with repeating([lambda each=each: each.take() and deliveries.put(1) for each in clients]):
        yield deliveries
    for each in clients:
        each.client.close()


@pytest.mark.parametrize("kind", [Messages, PartitionedMessages, Elements])
def test_consumers_at_all_nodes_cause_no_useless_commands(shared, kind):
    nodes = list(shared.nodes.values())
    producer = kind(nodes[0])

    def count_commands():
        return sum(metric(node, "quorate_node_commands_applied_total") for node in nodes)

    def commands_per_message():
        before = count_commands()
        for _ in range(MESSAGES):
            wait_until(producer.put, 120)
            deliveries.get(timeout=120)
            time.sleep(0.01)
        return (count_commands() - before) / MESSAGES

    # A leader that has stalled has no lease, and logs all commands. So one good round is enough.
    with contextlib.closing(producer.client), consumers_at(nodes, kind) as deliveries:
        wait_until(lambda: commands_per_message() <= kind.commands + 0.3, 120)


def test_a_node_without_a_replica_spreads_follower_reads_over_the_followers(shared):
    def are_spread():
        group = groups_of(shared.nodes[1])[1]
        (outsider,) = set(shared.nodes) - set(group["voters"])
        with contextlib.closing(shared.nodes[outsider].client(60)) as client:
            assert client.insist("PUT", "/v1/kv/spread", value := str(time.monotonic())).ok
            answers = [client.get("/v1/kv/spread?consistency=follower") for _ in range(4)]
        assert all(answer.body.decode() == value for answer in answers if answer.ok)
        servers = {int(answer.headers["Quorate-Node"]) for answer in answers if answer.ok}
        return servers == set(group["voters"]) - {group["leader"]}

    wait_until(lambda: len(groups_of(shared.nodes[1])[1]["voters"]) == 3)
    wait_until(are_spread, 120)


def test_every_node_shows_the_load_of_a_group(shared):
    def shows_load(node):
        words = [BINARY, "cluster", "status", "--groups", "--node", f"127.0.0.1:{node.http}"]
        text = subprocess.run(words, capture_output=True, text=True, timeout=60, check=False).stdout
        rows = [line for line in text.splitlines() if re.match(r"1 +0-", line)]
        return rows and "/s " in rows[0] and " 0/s " not in rows[0]

    def write():
        client.insist("PUT", "/v1/kv/busy", "x")
        time.sleep(0.02)

    with contextlib.closing(shared.nodes[1].client(60)) as client, repeating([write]):
        for node in shared.nodes.values():
            wait_until(lambda node=node: shows_load(node), 120, 0.2)
    wait_until(lambda: groups_of(shared.nodes[2])[1].get("requests_per_second") == 0, 120, 0.2)


@pytest.mark.soak
def test_a_paused_node_delays_no_message(shared):
    nodes = list(shared.nodes.values())
    slot = binascii.crc_hqx(b"jobs", 0) % 16384
    (group,) = [
        each for each in groups_of(nodes[0]) if each["slot_begin"] <= slot < each["slot_end"]
    ]
    leader = shared.nodes[group["leader"]]
    paused, other = (shared.nodes[number] for number in group["voters"] if number != leader.number)
    producer = Messages(leader)
    with contextlib.closing(producer.client), consumers_at([paused, other], Messages) as deliveries:
        time.sleep(0.3)
        paused.pause()
        try:
            for _ in range(MESSAGES):
                producer.put()
                deliveries.get(timeout=0.1)
        finally:
            paused.resume()


@pytest.mark.soak
def test_busy_leaders_move_without_an_error_and_come_to_rest(tmp_path):
    def leaders():
        return [groups_of(first)[group["id"]]["leader"] for group in busy]

    def use(client, name, owner):
        lock, jobs = f"/v1/locks/door/%s?domain={name}", f"/v1/queues/{name}/%s"
        for path, body in [
            (lock % "acquire", {"owner": owner, "wait": "10s"}),
            (lock % "release", {"owner": owner}),
            (jobs % "produce", {"messages": [{"body": "x"}]}),
            (jobs % "consume", {"wait": "10s", "lease": "10m"}),
        ]:
            assert (answer := client.post(path, body)).ok, (path, answer)

    def flood(name):
        """One request at a time would be too slow in Python to reach the balancer's minimum."""
        start = f"POST /v1/queues/%7B{name}%7Dempty/consume HTTP/1.1\r\nHost: 127.0.0.1\r\n"
        with socket.create_connection(("127.0.0.1", first.http), 60) as link:
            link.sendall(
                f"{start}\r\n".encode() * 199 + f"{start}Connection: close\r\n\r\n".encode()
            )
            with link.makefile("rb") as responses:
                assert responses.read().count(b"HTTP/1.1 200") == 200

    with Cluster(tmp_path, 3, {**STEADY, "cluster.groups": GROUPS}) as cluster:
        first = cluster.start().nodes[1]
        wait_until(lambda: sum(group["leader"] == 1 for group in groups_of(first)[1:]) == 4)
        time.sleep(8)
        busy = [group for group in groups_of(first)[1:] if group["leader"] == 1][:3]
        users = [
            (node.client(60), name_in(group), f"{group['id']}-at-{node.number}")
            for group in busy
            for node in cluster.nodes.values()
        ]
        floods = [functools.partial(flood, name_in(group)) for group in busy] * 4
        with repeating([functools.partial(use, *user) for user in users] + floods):
            wait_until(lambda: set(leaders()) == set(cluster.nodes), 120, 1)
            spread = leaders()
            time.sleep(45)
            assert leaders() == spread
        for client, *_ in users:
            client.close()
