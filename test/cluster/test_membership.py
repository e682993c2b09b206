# SPDX-License-Identifier: Apache-2.0
"""Adds, removes and replaces nodes while clients write."""

import collections
import shutil
import socket
import subprocess
import threading
import time

import pytest

from cluster import BINARY, Cluster
from load import Load
from membership import ask


def remove(cluster, number):
    """Removes a node as an operator would: request it, wait for completion, stop the process."""
    ask(cluster, "DELETE", f"/cluster/nodes/{number}")
    wait_removed(cluster, number)


@pytest.mark.soak
def test_a_node_added_under_load_receives_replicas_and_no_write_is_lost(cluster):
    with Load(cluster) as load:
        load.wait_acknowledged(50)
        cluster.join(4)
        cluster.wait_caught_up()
        cluster.wait(lambda: "" if replicas(cluster, 4) >= 2 else "node 4 holds too little")
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    for group in cluster.nodes[1].status()["groups"]:
        assert len(group["voters"]) == 3 or group["id"] == 0, group
    load.verify()


def replicas(cluster, number):
    return sum("role" in g for g in (cluster.nodes[number].status() or {"groups": []})["groups"])


def test_a_node_is_added_and_removed_again_under_load(cluster, rounds):
    with Load(cluster) as load:
        for number in range(4, 4 + rounds(2)):
            load.wait_acknowledged(20)
            cluster.join(number)
            cluster.wait_caught_up()
            load.wait_acknowledged(20)
            remove(cluster, number)
            cluster.wait_caught_up()
    load.verify()


def replace(cluster, old, new):
    """Adds the new node and assigns it the old one's replicas before starting it. If it started
    first, it would get its own share of replicas."""
    node = cluster.prepare(new)
    ask(
        cluster,
        "POST",
        "/cluster/nodes",
        {"id": new, "raft": f"{node.host}:{node.raft}", "http": f"127.0.0.1:{node.http}"},
    )
    ask(cluster, "POST", f"/cluster/nodes/{old}/replace", {"with": new})
    node.start()
    wait_removed(cluster, old, new)


def wait_removed(cluster, number, *unasked):
    asked = [n for n in cluster.running() if n.number not in (number, *unasked)][0]

    def look():
        status = asked.status()
        rows = [n["state"] for n in status["nodes"] if n["id"] == number] if status else ["?"]
        return "" if rows in ([], ["removed"]) else f"node {number} is {rows}"

    cluster.wait(look)
    cluster.forget(number)


def test_every_node_is_replaced_by_a_new_one_under_load(cluster):
    """The whole cluster moves to other machines, and no client notices."""
    with Load(cluster) as load:
        for old, new in [(1, 4), (2, 5), (3, 6)]:
            load.wait_acknowledged(20)
            replace(cluster, old, new)
            cluster.wait_caught_up()
            load.wait_acknowledged(20)
    cluster.wait_healthy(voters=[4, 5, 6])
    load.verify()


def test_the_number_of_replicas_is_changed_under_load(cluster):
    def wait_for(replicas):
        def look():
            groups = [g for g in cluster.running()[0].status()["groups"] if g["id"] != 0]
            return "" if all(len(g["voters"]) == replicas for g in groups) else "not yet"

        cluster.wait(look)

    with Load(cluster) as load:
        load.wait_acknowledged(20)
        ask(cluster, "POST", "/cluster/replication", {"replicas": 1})
        wait_for(1)
        load.wait_acknowledged(20)
        ask(cluster, "POST", "/cluster/replication", {"replicas": 3})
        wait_for(3)
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_a_node_whose_directory_is_lost_is_replaced(cluster):
    with Load(cluster) as load:
        load.wait_acknowledged(100)
        lost = cluster.followers()[0]
        lost.kill()
        shutil.rmtree(lost.data)
        load.wait_acknowledged(20)
        replace(cluster, lost.number, 4)
        load.wait_acknowledged(20)
    cluster.wait_healthy(voters=list(cluster.nodes))
    load.verify()


def test_a_wiped_node_recovers_with_the_same_node_id(cluster):
    with Load(cluster) as load:
        load.wait_acknowledged(100)
        lost = cluster.followers()[0]
        lost.kill()
        shutil.rmtree(lost.data)
        load.wait_acknowledged(20)
        lost.start()
        cluster.wait_caught_up()
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_a_wiped_node_and_an_outdated_node_form_no_majority(cluster):
    away, lost, keeper = cluster.nodes.values()
    with Load(cluster) as load:
        load.wait_acknowledged(50)
        away.kill()
        load.wait_acknowledged(100)  # only the other two nodes have these writes
        keeper.kill()
        lost.kill()
        shutil.rmtree(lost.data)
        away.start()
        lost.start()
        time.sleep(5)
        keeper.start()
        cluster.wait_caught_up()
        load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


@pytest.mark.soak
def test_a_join_is_not_reported_as_an_outage(directory):
    """A node whose replica has moved away gets no heartbeats from that group, but must not report
    the group as leaderless."""
    with Cluster(directory) as cluster:
        cluster.start()
        cluster.join(4)
        # Count consecutive polls, 0.1 s apart. A clock would also count the time that the machine
        # stalled.
        leaderless, longest = collections.Counter(), 0
        for _ in range(150):
            for group in cluster.nodes[1].status()["groups"]:
                leaderless[group["id"]] = 0 if group["leader"] else leaderless[group["id"]] + 1
            longest = max(longest, *leaderless.values())
            time.sleep(0.1)
        assert longest < 20  # allows for an election on a busy machine


def test_a_joined_node_remembers_its_cluster_id_across_restarts(directory, keep):
    with Cluster(directory, settings={"cluster.id": 77}) as cluster:
        cluster.start()
        cluster.settings = {}
        node = cluster.join(4)
        cluster.wait_healthy()
        node.kill()
        node.start()
        cluster.wait_healthy()
        node.kill()
        node.environment = {"QUORATE_CLUSTER_ID": "78"}
        node.start()
        assert node.process.wait(30) == 3
        assert "belongs to cluster 77, not to cluster 78" in node.log_text()
        keep(cluster)


def test_a_removed_node_reports_its_removal_and_exits(cluster):
    node = cluster.join(4)
    cluster.wait_healthy()
    ask(cluster, "DELETE", "/cluster/nodes/4")
    cluster.wait(
        lambda: (
            ""
            if "removed" in (node.status() or {"ready_why": ""})["ready_why"]
            else "it does not say that it was removed"
        )
    )
    assert node.process.wait(60) == 0
    cluster.forget(4)
    cluster.wait_healthy()


def test_a_node_removed_while_offline_learns_of_it_when_it_returns(cluster):
    node = cluster.join(4)
    cluster.wait_healthy()
    node.kill()
    ask(cluster, "DELETE", "/cluster/nodes/4?force=true")
    cluster.running()[0].client().put("/v1/kv/a", b"1")  # the others have gone on
    node.start()
    assert node.process.wait(60) == 0
    assert 'reason="this node was removed from the cluster"' in node.log_text()
    cluster.forget(4)
    cluster.wait_healthy()


def test_a_new_node_with_a_number_that_is_taken_is_refused(cluster):
    node = cluster.prepare(4)
    node.environment = {"QUORATE_NODE": "2"}
    node.start()
    assert node.process.wait(60) == 3
    assert "node 2 exists at another address" in node.log_text()
    cluster.forget(4)
    cluster.wait_healthy()


def test_the_cluster_survives_a_node_that_dies_while_it_is_being_added(cluster):
    with Load(cluster) as load:
        load.wait_acknowledged(50)
        node = cluster.join(4)
        node.kill()
        load.wait_acknowledged(20)
        node.start()
        cluster.wait_caught_up()
    cluster.wait_healthy()
    load.verify()


def test_an_unconfirmed_membership_change_is_reported_as_an_unknown_outcome():
    """Simulates a lost majority: one node accepts the request, but no response arrives."""
    listener = socket.create_server(("127.0.0.1", 0))
    port = listener.getsockname()[1]

    def take_and_die():
        link, _ = listener.accept()
        listener.close()
        with link:
            link.recv(65536)

    node = threading.Thread(target=take_and_die)
    node.start()
    done = subprocess.run(
        [
            BINARY,
            "cluster",
            "delete-node",
            "3",
            "--force",
            "--node",
            f"127.0.0.1:{port}",
            "--timeout",
            "1",
        ],
        capture_output=True,
        text=True,
        timeout=60,
    )
    node.join()
    assert "unknown_outcome" in done.stderr and "may still take effect" in done.stderr, done


def test_the_command_line_changes_members(cluster):
    """Follows the help texts: announce, replace and start; then leaders, placement and removal."""

    def say(*words):
        asked = ",".join(f"127.0.0.1:{n.http}" for n in cluster.running())
        done = subprocess.run(
            [BINARY, "cluster", *words, "--node", asked, "--timeout", "60"],
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout

    cluster.wait_healthy()
    node = cluster.prepare(4)
    assert "4" in say("add-node", f"{node.host}:{node.raft}", "--http", f"127.0.0.1:{node.http}")
    say("replace-node", "2", "4")
    node.start()
    wait_removed(cluster, 2, 4)
    cluster.wait_healthy(voters=[1, 3, 4])
    other = cluster.followers()[0].number
    say("transfer", "1", str(other))
    cluster.wait(lambda: "" if cluster.leader().number == other else f"{other} does not lead yet")
    cluster.join(5)
    cluster.wait_healthy()
    say("rebalance")
    say("delete-node", "5")
    wait_removed(cluster, 5)
    cluster.wait_healthy(voters=[1, 3, 4])
    assert "4" in say("status")
