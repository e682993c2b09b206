# SPDX-License-Identifier: Apache-2.0
"""If the disks of a majority are nearly full, the nodes refuse only the writes that add data. A
node with a full disk exits and says why. The others continue, and the node recovers when it is
restarted with free space."""

import contextlib
import os
import pathlib
import shutil
import subprocess
import time

import pytest
import redis

from client import Lost, NotSent
from cluster import BINARY
from disks import small_cluster, small_disks
from load import Load
from waiting import wait_until

__all__ = ["small_disks"]  # imported fixture


def fill(place):
    """Fills the disk, and returns the file that takes up the space."""
    ballast = pathlib.Path(place) / "ballast"
    descriptor = os.open(ballast, os.O_WRONLY | os.O_CREAT)
    try:
        for size in (1 << 20, 1 << 12):
            while True:
                try:
                    os.write(descriptor, bytes(size))
                except OSError:
                    break
    finally:
        os.close(descriptor)
    return ballast


def start_with_large_value(cluster):
    cluster.start().nodes[1].client(30).insist("PUT", "/v1/kv/large", bytes(1 << 20))


def exhaust(cluster, nodes):
    """Writes more than the logs have preallocated, until most nodes with full disks have exited;
    without a majority, nothing is written to the rest. It overwrites a value, which is not
    refused."""

    def look():
        if 2 * sum(not node.running for node in nodes) > len(nodes):
            return ""
        for node in cluster.running()[:1]:
            with contextlib.closing(node.client(5)) as client, contextlib.suppress(NotSent, Lost):
                client.put("/v1/kv/large?timeout=1s", bytes(1 << 20))
        return "they go on with full disks"

    cluster.wait(look)
    for node in (each for each in nodes if not each.running):
        assert node.process.returncode == 1, "a failure that a restart may mend"
        assert "No space left on device" in node.log_text()


def start_failed(cluster):
    """Restarts the nodes that have exited, as a supervisor would."""
    for node in cluster.nodes.values():
        if not node.running:
            assert node.process.returncode == 1, node.log_text()[-1000:]
            node.start()


def test_a_node_with_a_full_disk_comes_back_when_there_is_room(directory, small_disks, keep):
    with small_cluster(directory, {3: small_disks[2]}) as cluster:
        start_with_large_value(cluster)
        with Load(cluster) as load:
            load.wait_acknowledged(20)
            ballast = fill(small_disks[2])
            exhaust(cluster, [cluster.nodes[3]])
            load.wait_acknowledged(50)  # the others go on
            ballast.unlink()
            start_failed(cluster)
            load.wait_acknowledged(20)
        cluster.wait_healthy()
        load.verify()
        keep(cluster)


def test_a_cluster_whose_disks_are_all_full_comes_back_when_there_is_room(
    directory, small_disks, keep
):
    with small_cluster(directory, dict(enumerate(small_disks, 1))) as cluster:
        start_with_large_value(cluster)
        with Load(cluster) as load:
            load.wait_acknowledged(20)
            ballasts = [fill(place) for place in small_disks]
            exhaust(cluster, cluster.nodes.values())
            for _ in range(3):  # starting on a full disk may fail, but must not damage data
                start_failed(cluster)
                time.sleep(1)
            for ballast in ballasts:
                ballast.unlink()
            cluster.wait(lambda: start_failed(cluster) or cluster.complaint(reached={}))
            load.wait_acknowledged(20)
        cluster.wait_healthy()
        load.verify()
        keep(cluster)


def is_refused(client, key):
    try:
        client.set(key, os.urandom(32 << 10))
        return False
    except redis.OutOfMemoryError as error:
        assert "disk space" in str(error) and "memory" not in str(error)
        return True


def test_one_nearly_full_disk_stops_no_writes(directory, small_disks, keep):
    disk = small_disks[0]
    with small_cluster(directory, {1: disk}) as cluster:
        nodes = cluster.start().nodes.values()
        clients = [redis.Redis(port=node.resp, socket_timeout=60) for node in nodes]
        (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - (5 << 20)))
        warning = "The disk of node 1 is nearly full"
        for node in nodes:
            wait_until(lambda node=node: warning in str(node.status()["warnings"]))
        for number in range(240):  # more than the disk has left, so the log must be compacted
            client = clients[number % 3]
            assert not is_refused(client, f"key-{number}")
            client.delete(f"key-{number}")
            # On a fast host, the writes would fill the disk between two compactions.
            wait_until(lambda: shutil.disk_usage(disk).free > 2 << 20)
        cluster.wait_healthy()
        keep(cluster)


@pytest.mark.parametrize("small", [(1, 2, 3), (2, 3)], ids=["all", "others"])
def test_nearly_full_disks_refuse_only_writes_that_add_data(directory, small_disks, keep, small):
    with small_cluster(directory, {n: small_disks[n - 1] for n in small}) as cluster:
        node = cluster.start().nodes[1]
        client = redis.Redis(port=node.resp, socket_timeout=60)
        keys = []
        refusals = 0
        while refusals < 20:  # the first refusals end when the log has been compacted
            assert len(keys) < 1000, "more than the disks can hold was accepted"
            if is_refused(client, f"key-{len(keys)}"):
                refusals += 1
                time.sleep(0.1)
            else:
                keys.append(f"key-{len(keys)}")
                refusals = 0
                time.sleep(0.005)
        assert "nearly full" in node.log_text()
        assert any("The disk of node 2 is nearly full" in w for w in node.status()["warnings"])
        for _ in range(400):  # more than the reserve, so the log must be compacted meanwhile
            client.set(keys[0], os.urandom(32 << 10))
            time.sleep(0.01)
        assert all(len(client.get(key)) == 32 << 10 for key in keys)
        subprocess.run(
            [BINARY, "backup", f"{directory}/backup.qb", "--node", f"127.0.0.1:{node.http}"],
            check=True,
            timeout=120,
        )
        assert sum(client.delete(key) for key in keys) == len(keys)
        cluster.wait(lambda: "growth is still refused" if is_refused(client, "new") else "")
        assert all(each.running for each in cluster.nodes.values())
        keep(cluster)
