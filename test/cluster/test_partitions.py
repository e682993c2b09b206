# SPDX-License-Identifier: Apache-2.0
"""Network partitions. Clients can always reach all nodes, so an isolated node also receives
requests, and must not return stale data."""

import os
import pathlib
import subprocess
import sys
import time

import pytest

from client import Lost
from cluster import BINARY, Cluster
from load import Load
from network import Network

CUT = 1.5  # seconds: several elections


@pytest.fixture
def network():
    here = os.readlink("/proc/thread-self/ns/net")
    with Network(3) as made:
        yield made
    assert os.readlink("/proc/thread-self/ns/net") == here, "a client did not come back"


@pytest.fixture
def cluster(directory, network, keep):
    with Cluster(directory, network=network) as made:
        yield made.start()
        keep(made)


def others(node):
    return [n for n in (1, 2, 3) if n != node.number]


def test_the_majority_continues_when_the_leader_is_isolated(cluster, network, rounds):
    with Load(cluster) as load:
        for _ in range(rounds(3)):
            load.wait_acknowledged(20)
            network.isolate(cluster.leader().number)
            time.sleep(CUT)
            load.wait_acknowledged(10)  # the majority goes on
            network.heal()
            load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_a_follower_is_cut_off_and_comes_back_without_an_election_storm(cluster, network):
    def term(node):
        return next(g["term"] for g in node.status(30)["groups"] if g["id"] == 1)

    follower = cluster.followers(group=1)[0]
    with Load(cluster) as load:
        load.wait_acknowledged(20)
        network.isolate(follower.number)
        away = term(follower)
        time.sleep(3 * CUT)
        load.wait_acknowledged(10)
        # With pre-vote, an isolated node does not raise its term at each of about 20 election
        # timeouts, so it cannot depose the leader on its return. A leadership transfer just before
        # the cut may raise it once.
        assert term(follower) <= away + 1
        before = term(cluster.leader())
        network.heal()
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    # Balancing and a busy machine may move leaders a few times.
    assert term(cluster.leader()) <= before + 8
    load.verify()


def test_no_write_is_acknowledged_without_a_majority(cluster, network):
    client = cluster.nodes[1].client(20)
    assert client.insist("PUT", "/v1/kv/k", "before").ok
    network.split([1], [2], [3])
    time.sleep(CUT)
    for node in cluster.nodes.values():
        asker = node.client(20)
        for attempt in (
            lambda c: c.put("/v1/kv/k?timeout=1s", "during"),
            lambda c: c.get("/v1/kv/k?timeout=1s"),
        ):
            try:
                assert not attempt(asker).ok
            except Lost:
                pass
        asker.close()
    network.heal()
    cluster.wait_healthy()
    client.close()
    assert cluster.nodes[2].client(20).insist("PUT", "/v1/kv/k", "after").ok


@pytest.mark.parametrize("way", ["out", "in"])
def test_writes_continue_after_a_one_way_partition_of_the_leader(cluster, network, rounds, way):
    """The leader can only receive, or only send. In both cases the others must elect a new leader,
    or it must step down."""
    with Load(cluster) as load:
        for _ in range(rounds(2)):
            load.wait_acknowledged(20)
            leader = cluster.leader()
            for other in others(leader):
                network.drop(*((leader.number, other) if way == "out" else (other, leader.number)))
            time.sleep(CUT)
            load.wait_acknowledged(10)
            network.heal()
            load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_writes_continue_when_two_of_three_nodes_cannot_reach_each_other(cluster, network):
    """Two nodes cannot reach each other, but the third reaches both."""
    with Load(cluster) as load:
        for gap in [(1, 2), (2, 3), (1, 3)]:
            load.wait_acknowledged(20)
            network.drop(*gap)
            network.drop(*reversed(gap))
            time.sleep(CUT)
            load.wait_acknowledged(10)
            network.heal()
    cluster.wait_healthy()
    load.verify()


def test_all_leaders_move_to_the_node_that_reaches_both_ends_of_a_broken_link(cluster, network):
    def leaders():
        return [(group["leader"], group["term"]) for group in cluster.nodes[3].status(30)["groups"]]

    def changes():
        before = leaders()
        time.sleep(4)  # long enough for the balancer to act
        return "" if leaders() == before and all(node == 3 for node, _ in before) else str(before)

    cluster.wait_settled()
    network.drop(1, 2)
    network.drop(2, 1)
    cluster.wait(changes)
    for node in cluster.nodes.values():
        cluster.wait(lambda: "" if node.ready() else f"node {node.number} is not ready")
        client = node.client(20)
        assert all(client.insist("PUT", f"/v1/kv/k{number}", "v").ok for number in range(20))
        client.close()
    cluster.wait(lambda: [row for row in cluster.nodes[3].status(30)["nodes"] if not row["ready"]])
    status = cluster.nodes[3].status(30)
    assert not status["nodes"][2]["may_stop"]
    assert any("Node 1 cannot reach" in warning for warning in status["warnings"])
    network.heal()
    cluster.wait(lambda: "" if len({node for node, _ in leaders()}) == 3 else "not balanced")


def test_a_flapping_link_loses_no_write(cluster, network, rounds):
    with Load(cluster) as load:
        for turn in range(rounds(12, quick=5)):
            network.isolate(turn % 3 + 1)
            time.sleep(0.15 + 0.05 * (turn % 5))
            network.heal()
            time.sleep(0.2)
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_killing_an_isolated_leader_loses_no_write(cluster, network):
    with Load(cluster) as load:
        load.wait_acknowledged(20)
        leader = cluster.leader()
        network.isolate(leader.number)
        time.sleep(CUT)
        load.wait_acknowledged(10)
        leader.kill()
        network.heal()
        leader.start()
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


# A script that keeps recording its token and the time. SIGTERM ends it normally.
GUARDED = r"""
import os, sys, time
token = os.environ["QUORATE_LOCK_TOKEN"]
end = time.monotonic() + float(sys.argv[2])
with open(sys.argv[1], "a", buffering=1) as seen:
    while time.monotonic() < end:
        seen.write(f"{token} {time.monotonic()}\n")
        time.sleep(0.005)
"""


def guarded(node, seen, lasts):
    """Runs `quorate lock` in this node's namespace, with only this node's address."""
    command = [
        "ip",
        "netns",
        "exec",
        node.namespace,
        BINARY,
        "lock",
        "cut",
        "--lease",
        "3s",
        "--grace",
        "500ms",
        "--wait",
        "60s",
        "--node",
        f"127.0.0.1:{node.http}",
        "--",
        sys.executable,
        "-c",
        GUARDED,
        str(seen),
        str(lasts),
    ]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def stamps_of(seen):
    """Returns the times at which each token was used, ordered by token."""
    times = {}
    for line in seen.read_text().splitlines():
        token, at = line.split()
        times.setdefault(int(token), []).append(float(at))
    return [times[token] for token in sorted(times)]


@pytest.mark.parametrize("leads", [True, False])
def test_a_partitioned_lock_holder_stops_before_the_next_holder_starts(
    cluster, network, leads, tmp_path
):
    """The lock holder and the only node that it knows are partitioned from the others."""
    seen = pathlib.Path(tmp_path) / "seen"
    client = cluster.nodes[1].client(10)
    group = int(client.insist("GET", "/v1/locks:stats").headers["Quorate-Group"])
    client.close()
    leader = cluster.leader(group)
    cut = leader if leads else next(n for n in cluster.nodes.values() if n is not leader)
    other = cluster.nodes[others(cut)[0]]
    first = guarded(cut, seen, 120)
    second = None
    try:
        cluster.wait(lambda: "" if seen.exists() and seen.read_text() else "nobody has the lock")
        time.sleep(1)
        network.isolate(cut.number)
        second = guarded(other, seen, 1)
        said, _ = first.communicate(timeout=60)
        assert first.returncode == 5 and "lost" in said, (first.returncode, said)
        said, _ = second.communicate(timeout=90)
        assert second.returncode == 0, (second.returncode, said)
    finally:
        for process in (first, second):
            if process is not None and process.poll() is None:
                process.kill()
    before, after = stamps_of(seen)
    assert before[-1] < after[0], f"two held it for {before[-1] - after[0]:.3f} s"
    assert after[0] - before[-1] < 20, "the lock was held by nobody for long"
    network.heal()
    cluster.wait_healthy()
