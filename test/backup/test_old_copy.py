# SPDX-License-Identifier: Apache-2.0
"""A node's whole machine is restored from an old snapshot, including its data directory.

Raft cannot tolerate that: writes that a majority had acknowledged may be lost. The cluster must
report it, and continue with equal replicas.
"""

import re
import shutil

KEYS = 40


def put_all(node, prefix):
    client = node.client(30)
    for i in range(KEYS):
        assert client.insist("PUT", f"/v1/kv/{prefix}-{i}", "x").ok
    client.close()


def count_there(node, prefix):
    client = node.client(30)
    found = sum(client.insist("GET", f"/v1/kv/{prefix}-{i}").ok for i in range(KEYS))
    client.close()
    return found


def copy_of(node):
    """Copies the data directory of a stopped node."""
    copy = node.directory / "copy"
    shutil.copytree(node.data, copy)
    return copy


def put_back(node, copy):
    shutil.rmtree(node.data)
    shutil.copytree(copy, node.data)


def why_of(node):
    """Returns why the node is not ready, or "" if it cannot report that yet."""
    return (node.status() or {}).get("ready_why") or ""


def test_writes_lost_to_an_old_disk_copy_are_reported_and_replicas_converge(cluster):
    one, two, three = cluster.nodes.values()
    put_all(one, "before")
    one.kill()
    copy = copy_of(one)
    one.start()
    cluster.wait_healthy()
    three.kill()
    put_all(one, "lost")  # nodes 1 and 2 acknowledge
    one.kill()
    two.kill()
    put_back(one, copy)
    one.start()
    three.start()
    put_all(one, "after")  # the loss cannot be detected yet
    two.start()
    cluster.wait(
        lambda: (
            ""
            if not two.ready() and "older copy" in why_of(two)
            else "node 2 does not say what was lost"
        )
    )
    cluster.wait_healthy()
    assert " diverged " in two.log_text()
    metrics = two.client().get("/metrics").body.decode()
    assert int(re.search(r"^quorate_node_replicas_diverged_total (\d+)$", metrics, re.M)[1]) > 0
    assert count_there(two, "before") == count_there(two, "after") == KEYS
    put_all(three, "later")
    one.kill()
    assert count_there(two, "later") == KEYS


def test_an_old_disk_copy_on_one_of_three_nodes_loses_no_write(cluster):
    one, two, _ = cluster.nodes.values()
    put_all(one, "before")
    one.kill()
    copy = copy_of(one)
    one.start()
    put_all(two, "since")
    cluster.wait_healthy()
    one.kill()
    put_back(one, copy)
    one.start()
    cluster.wait_healthy()
    assert count_there(one, "before") == count_there(one, "since") == KEYS
