# SPDX-License-Identifier: Apache-2.0
"""kill -9 under load: no acknowledged write is lost, no read goes back in time, and the cluster
recovers by itself when the nodes restart."""

import time

import pytest

from load import Load

VICTIMS = {
    "the_leader": lambda cluster: [cluster.leader()],
    "a_follower": lambda cluster: cluster.followers()[:1],
    "a_majority": lambda cluster: [cluster.leader(), cluster.followers()[0]],
    "all": lambda cluster: list(cluster.nodes.values()),
}


@pytest.mark.parametrize("who", VICTIMS)
def test_repeated_kills_under_load_lose_no_write(cluster, rounds, who):
    with Load(cluster) as load:
        for _ in range(rounds(5, quick=2)):
            load.wait_acknowledged(20)
            victims = VICTIMS[who](cluster)
            for node in victims:
                node.kill()
            if len(victims) == 1:
                load.wait_acknowledged(20)  # the others go on
            else:
                time.sleep(0.3)
            for node in victims:
                node.start()
            load.wait_acknowledged(20)
    cluster.wait_healthy()
    load.verify()


def test_a_node_that_missed_much_catches_up(cluster):
    node = cluster.followers()[0]
    node.kill()
    with Load(cluster) as load:
        load.wait_acknowledged(300)
    node.start()
    cluster.wait_healthy()
    load.verify()


def test_the_client_writes_again_soon_after_the_leader_is_killed(cluster, timed):
    leader = cluster.leader()
    client = next(n for n in cluster.running() if n is not leader).client(30)
    assert client.put("/v1/kv/before", "x").ok
    leader.kill()
    begin = time.monotonic()
    for i in range(16):  # a key in every group, most likely
        assert client.insist("PUT", f"/v1/kv/after-{i}", "x").ok
    # Elections take 150 to 300 ms. The limit allows for a busy machine.
    assert not timed or time.monotonic() - begin < 10
    client.close()
