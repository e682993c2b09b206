# SPDX-License-Identifier: Apache-2.0
"""Keyspaces are placed on purpose, every node shows the same placement, and pins hold."""

import concurrent.futures
import json
import subprocess

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from waiting import wait_until


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """Each of its four nodes lacks a replica of some groups."""
    settings = {**STEADY, "cluster.groups": 12, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("placement") / "cluster", 4, settings) as made:
        for node in made.nodes.values():
            node.start()
        wait_until(lambda: all(node.ready() for node in made.nodes.values()))
        yield made


def quorate(node, *words, code=0):
    done = subprocess.run(
        [BINARY, *map(str, words), "--node", f"127.0.0.1:{node.http}"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == code, done
    return done.stdout + done.stderr


def status(node):
    """The exit code is 3 in the moment of a transfer, when the group has no leader."""
    done = subprocess.run(
        [BINARY, "cluster", "status", "--node", f"127.0.0.1:{node.http}"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode in (0, 3) and "MAY STOP" in done.stdout, done
    return done.stdout


def placements(node):
    rows = map(json.loads, quorate(node, "keyspace", "list", "--json").splitlines())
    return {row["name"]: row["placement"] for row in rows}


def test_simultaneous_creations_spread_and_all_nodes_show_the_same_placement(shared):
    nodes = list(shared.nodes.values())
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda n: quorate(nodes[n % 4], "keyspace", "create", f"jobs-{n}"), range(8)))
    assert len({partition["group"] for (partition,) in placements(nodes[0]).values()}) == 9
    with redis.Redis(port=nodes[0].resp, single_connection_client=True) as client:
        for command in (
            ("KV.USE", "jobs-3"),
            ("SET", "a", "x" * 999),
            ("SELECT", 9),
            ("SET", "b", "x" * 1_999),
        ):
            client.execute_command(*command)
    wait_until(lambda: all(placements(node) == placements(nodes[0]) for node in nodes[1:]))
    for node in nodes:
        assert "jobs-3 (3.0 kB)" in quorate(node, "cluster", "status", "--groups")
        assert "3.0 kB" in quorate(node, "keyspace", "list")
    (partition,) = placements(nodes[1])["jobs-3"]
    assert (partition["keys"], partition["bytes"]) == (2, 3_000)
    wait_until(
        lambda: (
            placements(nodes[1])["jobs-3"][0]["leader"] == shared.leader(partition["group"]).number
        )
    )


def test_an_operator_names_the_groups_of_a_keyspace(shared):
    node = shared.nodes[1]
    quorate(node, "keyspace", "create", "named", "--group", "7,1")
    assert [partition["group"] for partition in placements(node)["named"]] == [1, 7]
    for flags in (["13"], ["0"], ["2,2"], ["2", "--partitions", 2]):
        assert "group" in quorate(node, "keyspace", "create", "wrong", "--group", *flags, code=1)


def test_a_pinned_leader_returns_after_a_transfer_unless_it_has_volatile_keys(shared):
    node = shared.nodes[1]
    voters = node.status()["groups"][12]["voters"]
    first, second = [number for number in voters if number != shared.leader(12).number]
    (outsider,) = set(shared.nodes) - set(voters)
    assert "is not a voter" in quorate(node, "cluster", "pin", 12, outsider, code=1)
    quorate(node, "cluster", "pin", 12, first)
    wait_until(lambda: f"12 is pinned to node {first}\n" in status(node))
    assert "balancer may undo" in quorate(node, "cluster", "transfer", 12, second)
    wait_until(lambda: shared.leader(12).number == second)
    wait_until(lambda: shared.leader(12).number == first)

    quorate(node, "keyspace", "create", "pages", "--volatile", "--group", 12)
    quorate(node, "cluster", "transfer", 12, second)
    wait_until(lambda: "volatile keys keep its leader" in status(node))
    quorate(node, "keyspace", "delete", "pages")
    wait_until(lambda: shared.leader(12).number == first)
    quorate(node, "cluster", "pin", 12, "none")
    wait_until(lambda: "pinned" not in status(node))


def test_a_pin_whose_replica_has_moved_to_a_new_node_is_reported(directory):
    with Cluster(directory, 1, {**STEADY, "cluster.groups": 2, "cluster.replication": 1}) as grown:
        node = grown.start().nodes[1]
        for group in 1, 2:
            quorate(node, "cluster", "pin", group, 1)
        grown.join(2)
        (lost,) = wait_until(
            lambda: [
                group["id"]
                for group in node.status()["groups"]
                if group["id"] and group["voters"] == [2]
            ]
        )
        warning = f"group {lost} is pinned to node 1, but the pin does not hold"
        said = quorate(node, "cluster", "rebalance")
        assert warning in said and said.count("pinned") == 1
        assert "does not hold" in quorate(node, "cluster", "pin", lost, 1, code=1)
        quorate(node, "cluster", "pin", lost, 2)
        wait_until(lambda: "pinned" not in quorate(node, "cluster", "rebalance"))
