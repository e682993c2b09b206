# SPDX-License-Identifier: Apache-2.0
"""Nodes whose wall clock jumps while they run, and nodes with a slow disk."""

import re
import subprocess
import time

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from load import Load
from machine import Machine, build
from node_metrics import metric

HOUR = 3600
TRANSFERS = "quorate_node_slow_disk_transfers_total"

on_both_engines = pytest.mark.parametrize("machines", ["uring", "plain"], indirect=True)


@pytest.fixture
def machines(directory, keep, request):
    """A cluster, and the machine of each node by its number."""
    engine = getattr(request, "param", "uring")
    with Cluster(directory, settings={"storage.engine": engine}) as cluster:
        shim = build(directory)
        of = {n.number: Machine(n, shim) for n in cluster.nodes.values()}
        yield cluster.start(), of
        keep(cluster)


def ttl_ms(client, key):
    answer = client.get(f"/v1/kv/{key}?meta=true")
    return answer.json().get("ttl_ms") if answer.ok else None


def clock_offset(node):
    return metric(node, "quorate_node_clock_offset_seconds")


class Lifetime:
    """A key with a TTL. Each read is checked against the actual times of its request and response,
    so the test works on a machine of any speed."""

    def __init__(self, client, key, seconds):
        self.client, self.key, self.seconds = client, key, seconds
        self.earliest = time.monotonic() + seconds
        assert client.put(f"/v1/kv/{key}?ttl={seconds}s", "x").ok
        self.latest = time.monotonic() + seconds

    def lives(self):
        """Returns whether the key exists. The TTL may be off by an eighth, plus the latencies."""
        asked = time.monotonic()
        status = self.client.get(f"/v1/kv/{self.key}").status
        answered = time.monotonic()
        if status == 404:
            assert answered > self.earliest - self.seconds / 8, "ended more than an eighth early"
        else:
            assert status == 200, status
            assert asked < self.latest + self.seconds / 4, "lives on after its end"
        return status == 200


def notice(cluster, of, ahead):
    """Sets all clocks, and waits until each node has detected its jump."""
    for machine in of.values():
        machine.set_clock_ahead(ahead)
    for node in cluster.nodes.values():
        cluster.wait(
            lambda n=node: (
                ""
                if (abs(clock_offset(n)) > HOUR) == (ahead != 0)
                else "the node has not noticed its clock"
            )
        )


def accepts_absolute_expiry(client):
    try:
        return client.set("probe", "x", exat=2**33)
    except redis.ResponseError as error:
        assert "absolute expiry times are refused" in str(error)
        return False


@pytest.mark.parametrize("ahead", [2 * HOUR, -2 * HOUR])
def test_absolute_expiry_times_are_refused_after_a_majority_of_clocks_jumped(machines, ahead):
    cluster, of = machines
    node = cluster.nodes[1]
    client = redis.Redis(port=node.resp, protocol=2)
    client.set("k", "old")
    client.hset("h", "f", "old")
    assert client.execute_command("ONCE", "first", "INCR", "n") == 1

    of[1].set_clock_ahead(ahead)
    cluster.wait(lambda: "" if abs(clock_offset(node)) > HOUR else "the jump is not noticed")
    time.sleep(1)
    assert accepts_absolute_expiry(client), "one wrong clock must be outvoted"

    notice(cluster, of, ahead)
    cluster.wait(lambda: "EXAT is still accepted" if accepts_absolute_expiry(client) else "")
    at = int(time.time()) + ahead + 60
    lines = f"""SET k new EXAT {at}; GETEX k PXAT {at}000; EXPIREAT k {at}; PEXPIREAT k {at}000
        HEXPIREAT h {at} FIELDS 1 f; HGETEX h EXAT {at} FIELDS 1 f; KV.PUT k new EXAT {at}
        HSETEX h EXAT {at} FIELDS 1 f new; KV.INCR n 1 EXAT {at}; KV.MPUT 1 k new EXAT {at}
        EVAL redis.call('set','k','new')redis.pcall('expireat','k',{at}) 1 k"""
    for line in re.split("[;\n]", lines):
        with pytest.raises(redis.ResponseError, match="absolute expiry"):
            client.execute_command(*line.split())
    with pytest.raises(redis.ResponseError, match="absolute expiry"):
        client.pipeline().set("k", "new").expireat("k", at).execute()
    answer = node.client(30).post(
        "/v1/kv:put_many", {"items": [{"key": "k", "value": "new", "expires_at_ms": at * 1000}]}
    )
    assert answer.status == 503 and b"absolute expiry" in answer.body
    assert (client.get("k"), client.ttl("k"), client.hget("h", "f")) == (b"old", -1, b"old")
    assert client.execute_command("ONCE", "first", "INCR", "n") == 1
    assert client.expire("k", 600)
    assert metric(node, "quorate_node_clock_skewed") == 1

    notice(cluster, of, 0)
    cluster.wait(lambda: "" if accepts_absolute_expiry(client) else "EXAT is still refused")
    cluster.wait_healthy()


def test_a_key_whose_expiry_time_is_refused_is_not_restored(machines, tmp_path):
    """The key must not appear with the TTL of the temporary key under which it was built."""
    cluster, of = machines
    node = cluster.nodes[1]
    client = redis.Redis(port=node.resp, protocol=2)
    client.pipeline().hset("h", "f", "old").expire("h", 720 * HOUR).execute()
    arguments = [tmp_path / "night.qb", "--node", f"127.0.0.1:{node.http}"]
    subprocess.run([BINARY, "backup", *arguments], check=True, timeout=120)
    client.hset("h", "f", "new")
    notice(cluster, of, 2 * HOUR)
    cluster.wait(lambda: "EXAT is still accepted" if accepts_absolute_expiry(client) else "")
    done = subprocess.run(
        [BINARY, "restore", *arguments, "--prefix", "h", "--force"],
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert client.ttl("h") > 719 * HOUR and client.hget("h", "f") == b"new"
    assert done.returncode == 1 and "absolute expiry" in done.stdout + done.stderr
    assert not client.keys("*quorate-restore*")


@pytest.mark.parametrize("ahead", [2 * HOUR, -2 * HOUR])
def test_a_clock_jump_expires_no_key_early_or_much_too_late(machines, ahead):
    cluster, of = machines
    client = cluster.nodes[1].client(30)
    with Load(cluster) as load:
        for seconds in (4, 16, 64):
            keys = [Lifetime(client, f"clock-{seconds}-{i}", seconds) for i in range(8)]
            begun = time.monotonic()
            for key in keys:  # in all groups
                assert client.put(f"/v1/kv/{key.key}-long?ttl=1h", "long").ok
            notice(cluster, of, ahead)
            load.wait_acknowledged(50)
            for key in keys:
                left = ttl_ms(client, f"{key.key}-long") / 1000
                passed = time.monotonic() - begun
                assert HOUR - passed * 9 / 8 - 1 < left <= HOUR
            if all([key.lives() for key in keys]):
                break
            notice(cluster, of, 0)  # the machine was too slow to observe the expiry
        while any([key.lives() for key in keys]):
            time.sleep(0.02)
        load.wait_acknowledged(50)
    cluster.wait_healthy()
    load.verify()


def put_takes(cluster):
    begun = time.monotonic()
    assert cluster.nodes[1].client(30).put("/v1/kv/timed", "x").ok
    return time.monotonic() - begun


@on_both_engines
@pytest.mark.parametrize("who", ["leader", "follower"])
def test_writes_continue_while_one_disk_takes_100_ms_per_sync(machines, who):
    """With the plain storage engine, each sync blocks the loop. That exceeds the election timeout,
    so other nodes take over."""
    cluster, of = machines
    with Load(cluster) as load:
        load.wait_acknowledged(20)
        node = cluster.leader() if who == "leader" else cluster.followers()[0]
        of[node.number].make_syncs_take(0.1)
        load.wait_acknowledged(100)
        of[node.number].make_syncs_take(0)
        load.wait_acknowledged(50)
    cluster.wait_healthy()
    load.verify()


@pytest.mark.parametrize("engine", ["uring", "plain"])
def test_a_leader_with_a_slow_disk_transfers_leadership(directory, keep, engine):
    with Cluster(directory, settings={**STEADY, "storage.engine": engine}) as cluster:
        shim = build(directory)
        of = {node.number: Machine(node, shim) for node in cluster.nodes.values()}
        check_hand_over(cluster.start(), of)
        keep(cluster)


def check_hand_over(cluster, of):
    slow = cluster.leader()
    client = cluster.followers()[0].client(30)

    def look():
        took = []
        for number in range(20):  # enough keys to reach every group
            begun = time.monotonic()
            client.insist("PUT", f"/v1/kv/key-{number}", "x")
            took.append(time.monotonic() - begun)
        led = [group["id"] for group in slow.status(30)["groups"] if group.get("role") == "leader"]
        late = sorted(took)[-3]
        return f"it leads {led}, and writes take {late:.3f} s" if led or late > 0.05 else ""

    of[slow.number].make_syncs_take(0.1)
    cluster.wait(look)
    transfers = metric(slow, TRANSFERS)
    assert transfers > 0
    end = time.monotonic() + 5  # longer than balancing waits before it moves a leader back
    while time.monotonic() < end:
        look()
    assert metric(slow, TRANSFERS) == transfers and " slow_disk groups=" in slow.log_text()


@on_both_engines
def test_leaders_do_not_move_if_all_disks_are_slow(machines):
    cluster, of = machines
    with Load(cluster) as load:
        load.wait_acknowledged(20)
        for machine in of.values():
            machine.make_syncs_take(0.05)
        load.wait_acknowledged(100)
        assert put_takes(cluster) >= 0.05, "the engine's syncs are not as slow as they should be"
        assert not any(metric(node, TRANSFERS) for node in cluster.nodes.values())
        for machine in of.values():
            machine.make_syncs_take(0)
        load.wait_acknowledged(50)
    cluster.wait_healthy()
    load.verify()


def test_a_frozen_disk_is_reported(machines):
    cluster, of = machines
    node = cluster.followers()[0]
    client = cluster.leader().client(30)
    named = f"the disk of {node.data} has not completed a write for"
    # A sync of a disk that has always been fast would block the loop.
    for seconds in 0.01, 10:
        of[node.number].make_syncs_take(seconds)
        for _ in range(5):
            client.insist("PUT", "/v1/kv/key", "x")
            time.sleep(0.05)
    cluster.wait(lambda: "" if named in node.log_text() else "the log does not name the disk", 15)
    assert named in node.client().get("/readyz").body.decode()


def test_a_step_back_of_all_clocks_is_logged(machines):
    cluster, of = machines
    for machine in of.values():
        machine.set_clock_ahead(-HOUR)
    for node in cluster.nodes.values():
        cluster.wait(
            lambda: (
                ""
                if re.search(r" clock step_ms=-3(599|600)\d{3} ", node.log_text())
                else "the step is not logged"
            ),
            15,
        )
