# SPDX-License-Identifier: Apache-2.0
"""Runs the arm64 server under emulation, alone and beside native nodes.

./dev verify arm64 builds it, and sets QUORATE_ARM64_BINARY.
"""

import os
import pathlib
import random
import re
import shutil

import pytest

from cluster import GROUPS, Cluster
from membership import quorate
from node_metrics import metric
from redis_random import ONE_GROUP, random_commands, run_all

ARM64 = os.environ.get("QUORATE_ARM64_BINARY")
CONSOLE = pathlib.Path(__file__).resolve().parents[2] / "web/dist"
pytestmark = [pytest.mark.soak, pytest.mark.skipif(not ARM64, reason="run ./dev verify arm64")]


def test_the_arm64_server_serves_the_files_of_the_console(directory):
    names = re.findall(r'"(.*)"', (CONSOLE / "assets.inc").read_text())
    with Cluster(directory, count=1) as cluster:
        cluster.nodes[1].binary = ARM64
        client = cluster.start().nodes[1].client(30)
        served = {name: client.get(f"/ui/assets/{name}").body for name in names}
        client.close()
    assert names and [name for name in names if served[name] != (CONSOLE / name).read_bytes()] == []


def test_replicas_of_both_architectures_have_equal_digests(directory):
    """wait_healthy() compares the digests. Each architecture also checks the other's checksums, in
    messages and in the log."""
    with Cluster(directory, settings=ONE_GROUP) as cluster:
        cluster.nodes[1].binary = ARM64
        cluster.start()
        for leader in (1, 2):
            move_leaders(cluster, leader)
            for _ in range(10):
                run_all(cluster.nodes[1].resp, random_commands(random, 500))
            cluster.wait_healthy()
        for node in cluster.nodes.values():
            assert metric(node, "quorate_node_checksum_mismatches_total") == 0
            assert metric(node, "quorate_node_replicas_diverged_total") == 0
            node.kill()
        # Each architecture opens a directory of the other, and an arm64 node is rebuilt.
        cluster.nodes[1].binary = cluster.nodes[2].binary
        cluster.nodes[2].binary = cluster.nodes[3].binary = ARM64
        shutil.rmtree(cluster.nodes[3].data)
        cluster.start()
        assert [node.status(30)["start_damages"] for node in cluster.nodes.values()] == [0, 0, 0]


def move_leaders(cluster, number):
    groups = range(1, GROUPS + 1)
    for group in groups:
        assert quorate(cluster.nodes[2], "cluster", "pin", str(group), str(number)).returncode == 0
    cluster.wait(
        lambda: (
            ""
            if {cluster.leader(group).number for group in groups} == {number}
            else "the leaders have not moved"
        )
    )
