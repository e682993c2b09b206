# SPDX-License-Identifier: Apache-2.0
"""A task worker sends its calls to the leader of its pool."""

import re
import subprocess

import pytest

from waiting import wait_until
from workers import Fleet


def ports_in_use(process):
    sockets = subprocess.check_output(["ss", "-Htnp", "state", "established"], text=True)
    return {*map(int, re.findall(rf":(\d+) +users:.*pid={process.pid},", sockets))}


@pytest.mark.soak
def test_a_worker_follows_the_leader_of_its_pool(cluster, tmp_path):
    """The worker begins at node 1."""
    with Fleet(cluster, tmp_path, 1) as fleet:
        client = cluster.nodes[1].client(30)
        group = int(client.get("/v1/runs/none").headers["Quorate-Group"])
        for leader in (cluster.nodes[2], cluster.nodes[3]):
            assert client.post("/cluster/pin", {"group": group, "to": leader.number}).ok
            wait_until(lambda port=leader.http: port in ports_in_use(fleet.workers[0].process), 30)
