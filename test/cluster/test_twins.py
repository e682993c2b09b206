# SPDX-License-Identifier: Apache-2.0
"""Two processes with the same node id, as when a configuration is copied to a second machine."""

import time

from client import Lost, NotSent
from cluster import GROUPS, Node
from load import Load

TRIES_FOR = 6.0


def copy_of(cluster, number):
    """Returns a node with the same settings, but with other ports and an empty data directory."""
    copied = Node(number, cluster.directory / "copy")
    born = {"nodes": [node.address for node in cluster.nodes.values()], "groups": GROUPS}
    copied.configure(born, cluster.settings)
    return copied


def acknowledges(node, key):
    client = node.client(1.0)
    try:
        return client.put(f"/v1/kv/{key}", b"lost?").ok
    except NotSent, Lost:
        return False
    finally:
        client.close()


def test_a_cloned_node_is_refused_with_a_reason_until_the_original_exits(cluster):
    first, second = cluster.nodes[2], copy_of(cluster, 2)
    try:
        with Load(cluster) as load:
            load.wait_acknowledged(20)
            second.start()
            deadline = time.monotonic() + TRIES_FOR
            while time.monotonic() < deadline:
                assert not acknowledges(second, "k")
                assert not second.ready()
                time.sleep(0.1)
            reason = "node 2 is already running as another process at 127.0.0.1:"
            assert reason in second.status()["ready_why"]
            assert f'reason="{reason}' in second.log_text()
            load.wait_acknowledged(20)
            cluster.wait_caught_up()

            first.kill()
            cluster.nodes[2] = second
            cluster.wait_caught_up()
            load.wait_acknowledged(20)
        cluster.wait_healthy()
        load.verify()
    finally:
        second.kill()
