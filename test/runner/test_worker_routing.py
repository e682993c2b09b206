# SPDX-License-Identifier: Apache-2.0
"""A task worker sends its calls to the leader of its pool."""

import time

import pytest

from node_metrics import metric
from waiting import wait_until
from workers import Fleet


@pytest.mark.soak
def test_a_worker_follows_the_leader_of_its_pool(cluster, tmp_path):
    def forwarded():
        return sum(metric(node, "quorate_node_forwarded_total") for node in cluster.running())

    def is_nothing_forwarded():
        before = forwarded()
        time.sleep(3)  # several heartbeats
        return forwarded() == before

    with Fleet(cluster, tmp_path, 1):
        client = cluster.nodes[1].client(30)
        group = int(client.get("/v1/runs/none").headers["Quorate-Group"])
        for number in (2, 3):
            assert client.post("/cluster/pin", {"group": group, "node": number}).ok
            wait_until(lambda number=number: cluster.leader(group).number == number)
            wait_until(is_nothing_forwarded)
