# SPDX-License-Identifier: Apache-2.0
"""A client that waits is served alike at every node, and is told when its node is cut off."""

import binascii
import itertools
import resource
import time

import pytest
import redis

from cluster import GROUPS, STEADY, Cluster
from machine import Machine, build
from usage import cpu_seconds
from waiting import wait_until

SETTINGS = {**STEADY, "cluster.replication": 3, "cluster.partitions": 1}
KEYS_GROUP = 1
_numbers = itertools.count()


def connect(node):
    return redis.Redis(port=node.resp, socket_timeout=120, protocol=2, retry=None)


def send(node, *words):
    connection = connect(node).connection_pool.make_connection()
    connection.send_command(*words)
    return connection


def watch(node, path):
    events = node.client(120).stream(path)
    assert next(event for event in events if event["type"] != "lock")["type"] == "ready"
    return events


def group_of(name):
    return 1 + binascii.crc_hqx(name.encode(), 0) % 16384 * GROUPS // 16384


def name_in(group):
    return next(name for name in (f"name{n}" for n in _numbers) if group_of(name) == group)


def roles(cluster):
    """The leader, a follower and the node without a replica of the group of the keys."""
    leader = cluster.wait_settled(120).leader(KEYS_GROUP)
    followers = [node for node in cluster.followers(KEYS_GROUP) if node.has_replica(KEYS_GROUP)]
    [without] = [node for node in cluster.running() if not node.has_replica(KEYS_GROUP)]
    return {"leader": leader, "follower": followers[0], "other": followers[1], "without": without}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("waiters"), 4, SETTINGS) as cluster:
        yield roles(cluster.start())


@pytest.fixture
def own_nodes(directory, keep):
    with Cluster(directory, 4, SETTINGS) as cluster:
        yield roles(cluster.start())
        keep(cluster)


def test_an_idle_watch_ends_when_its_keyspace_is_dropped(nodes):
    name, client = name_in(KEYS_GROUP), nodes["leader"].client(60)
    assert client.post("/v1/keyspaces", {"name": name, "partitions": GROUPS}).ok
    watches = [
        watch(node, f"/v1/kv:watch?keyspace={name}&prefix={n}")
        for node in nodes.values()
        for n in range(3)
    ]
    assert client.call("DELETE", f"/v1/keyspaces/{name}").ok
    for events in watches:
        assert next(event for event in events if "error" in event)["error"]["code"] == "not_found"


def test_the_first_send_after_a_change_of_partitions_succeeds(nodes):
    name, producer = name_in(KEYS_GROUP), connect(nodes["without"])
    producer.execute_command("QUEUE.PRODUCE", name, "first")
    producer.execute_command("QUEUE.PURGE", name)
    connect(nodes["leader"]).execute_command("QUEUE.CONFIGURE", name, "PARTITIONS", 3)
    producer.execute_command("QUEUE.PRODUCE", name, "second")
    assert b"second" in producer.execute_command("QUEUE.CONSUME", name, "WAIT", 60_000)[0]


def test_at_the_memory_limit_every_node_overwrites_a_value(own_nodes):
    client = connect(own_nodes["leader"])
    client.mset({"small": "12345", **{f"large{n}": bytes(range(256)) * 2_000 for n in range(10)}})
    client.config_set("maxmemory", 2_000_000)

    def is_refused(node):
        try:
            return not connect(node).set(name_in(KEYS_GROUP), "x")
        except redis.OutOfMemoryError:
            return True

    for node in own_nodes.values():
        wait_until(lambda node=node: is_refused(node))
        assert connect(node).set("small", "abcde")
        assert node.client(60).put("/v1/kv/small", b"edcba").ok
        with pytest.raises(redis.OutOfMemoryError):
            connect(node).set("small", "abcdef")


def test_consumers_receive_from_other_partitions_while_partition_0_has_no_leader(directory, keep):
    with Cluster(directory, 5, SETTINGS) as cluster:
        cluster.start()
        replicas = {
            group: {node for node in cluster.running() if node.has_replica(group)}
            for group in range(1, GROUPS + 1)
        }
        dead = next(
            set(pair)
            for pair in itertools.combinations(replicas[1], 2)
            if any(len(nodes - set(pair)) > 1 for nodes in replicas.values())
        )
        name, producer = name_in(1), connect(next(iter(dead)))
        producer.execute_command("QUEUE.CONFIGURE", name, "PARTITIONS", GROUPS)
        for number in range(10 * GROUPS):
            producer.execute_command("QUEUE.PRODUCE", name, number)
        cluster.wait_caught_up()
        for node in dead:
            node.kill()
        for node in cluster.running():
            assert connect(node).execute_command("QUEUE.CONSUME", name, "WAIT", 60_000)
        keep(cluster)


def test_waiting_clients_are_served_at_a_follower_whose_disk_hangs(directory, keep, timed):
    with Cluster(directory, settings={**SETTINGS, "cluster.groups": 1}) as cluster:
        shim = build(directory)
        machines = {node: Machine(node, shim) for node in cluster.nodes.values()}
        cluster.start()
        node, other = cluster.followers(KEYS_GROUP)
        client = connect(other)
        client.execute_command("LOCK.ACQUIRE", "lock", "EXCLUSIVE", "holder", "LEASE", 600_000)
        tracking = redis.Redis(port=node.resp, socket_timeout=120, protocol=3, retry=None)
        tracker = tracking.connection_pool.make_connection()
        for command in ("CLIENT", "TRACKING", "ON"), ("GET", "key"):
            tracker.send_command(*command)
            tracker.read_response()
        subscriber = send(node, "SUBSCRIBE", "channel")
        subscriber.read_response()
        keys = watch(node, "/v1/kv:watch?prefix=key")
        locks = watch(node, "/v1/locks:watch?name=lock")
        blocked = [
            send(node, "BLPOP", "list", 0),
            send(node, "QUEUE.CONSUME", "q", "WAIT", 600_000),
            send(node, "LOCK.ACQUIRE", "lock", "EXCLUSIVE", "waiter", "WAIT", 600_000),
        ]
        wait_until(lambda: other.client(60).get("/v1/locks/lock").json()["waiter_count"] == 1)

        machines[node].make_syncs_take(3_600)
        for number in range(400):  # more entries than the leader sends without an acknowledgement
            client.set("ballast", number)
        if node.status(10) is None:
            pytest.skip("unsupported here: without io_uring, a node hangs with its disk")
        begun = time.monotonic()
        for command in (
            ("SET", "key", 1),
            ("PUBLISH", "channel", "m"),
            ("RPUSH", "list", "e"),
            ("QUEUE.PRODUCE", "q", "m"),
            ("LOCK.RELEASE", "lock", "holder"),
        ):
            client.execute_command(*command)
        assert tracker.can_read(120) and subscriber.read_response()[2] == b"m"
        assert all(connection.read_response() for connection in blocked)
        assert next(event for event in keys if event["type"] == "put")["key"] == "key"
        assert any("waiter" in str(event.get("holders")) for event in locks)
        assert not timed or time.monotonic() - begun < 15
        keep(cluster)


def test_all_waits_end_at_nodes_that_hear_from_no_leader(own_nodes):
    survivors = [own_nodes["follower"], own_nodes["without"]]
    client = connect(own_nodes["leader"])
    client.set("old", "value")
    client.execute_command("LOCK.ACQUIRE", "lock", "EXCLUSIVE", "holder", "LEASE", 600_000)
    http_client = own_nodes["leader"].client(60)
    assert http_client.post("/v1/runs/run/tasks", {"tasks": [{"name": "task"}]}).ok
    watches, closed, failed, runs = [], [], [], []
    for node in survivors:
        runs.append(node.client(120).stream("/v1/runs/run/follow"))
        watches += [watch(node, "/v1/kv:watch"), watch(node, "/v1/locks:watch?name=other")]
        tracking = send(node, "CLIENT", "TRACKING", "ON")
        assert tracking.read_response() == b"OK"
        closed += [
            tracking,
            send(node, "BLPOP", "list", 0),
            send(node, "XREAD", "BLOCK", 0, "STREAMS", "stream", "$"),
        ]
        failed += [
            send(node, "QUEUE.CONSUME", name_in(KEYS_GROUP), "WAIT", 600_000),
            send(node, "LOCK.ACQUIRE", "lock", "EXCLUSIVE", node.number, "WAIT", 600_000),
        ]
    wait_until(lambda: http_client.get("/v1/locks/lock").json()["waiter_count"] == 2)
    time.sleep(1)
    for node in own_nodes.values():
        node.pause()
    # One at a time, so that the survivor has no majority in any group.
    for at, node in enumerate(survivors):
        node.resume()
        for events in [*watches[2 * at : 2 * at + 2], runs[at]]:
            assert next(event for event in events if "error" in event)["error"]["retry"] == "safe"
        for connection in closed[3 * at : 3 * at + 3]:
            with pytest.raises(redis.ConnectionError):
                connection.read_response()
        for connection in failed[2 * at : 2 * at + 2]:
            with pytest.raises(redis.ResponseError):
                connection.read_response()
        assert node.client(60).get("/v1/kv:watch").status == 503
        if node is own_nodes["follower"]:
            assert connect(node).execute_command("READ", "EVENTUAL", "GET", "old") == b"value"
        node.kill()


@pytest.fixture
def one_group(directory):
    """The node without a replica, and the leader, of a cluster whose data is in one group."""
    with Cluster(directory, 4, {**SETTINGS, "cluster.groups": 1}) as cluster:
        cluster.start()
        time.sleep(5)  # for the balancing of leaders
        [node] = [node for node in cluster.running() if not node.has_replica(1)]
        yield node, cluster.leader()


@pytest.mark.soak
def test_idle_waiters_cost_little_at_a_node_without_a_replica_and_at_the_leader(one_group):
    """`pytest -m soak -s` prints the shares of a core, also beside writes to other keys."""
    each, seconds = 2_000, 10
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    node, leader = one_group
    client, waiters = connect(leader), []

    def shares(pause):
        measured, end = (node, leader), time.monotonic() + seconds
        before = [cpu_seconds(each.process) for each in measured]
        while time.monotonic() < end:
            client.set("other", "x")
            time.sleep(pause)
        return [
            round((cpu_seconds(each.process) - start) / seconds, 3)
            for each, start in zip(measured, before)
        ]

    base = shares(seconds)
    print("\nwithout waiters: idle", base, "beside writes", shares(0.005))
    for _ in range(each):
        name = name_in(KEYS_GROUP)
        client.execute_command("LOCK.ACQUIRE", name, "EXCLUSIVE", "holder", "LEASE", 600_000)
        waiters += [
            send(node, "LOCK.ACQUIRE", name, "EXCLUSIVE", name, "WAIT", 600_000),
            send(node, "QUEUE.CONSUME", name, "WAIT", 600_000),
            send(node, "BLPOP", name, 0),
            watch(node, f"/v1/kv:watch?prefix={name}/"),
            watch(node, f"/v1/kv:watch?prefix={name}."),
        ]
    time.sleep(3)
    idle = shares(seconds)
    print(len(waiters), "waiters: idle", idle, "beside writes", shares(0.005))
    assert not any(waiter.can_read() for waiter in waiters if hasattr(waiter, "can_read"))
    assert max(idle) <= 0.02
