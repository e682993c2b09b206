# SPDX-License-Identifier: Apache-2.0
"""A node with a full disk exits and says why. The others continue, and the node recovers when it is
restarted with free space."""
import itertools
import os
import pathlib
import subprocess
import time

import pytest

from client import Lost, NotSent
from cluster import Cluster
from load import Load

DISK = "24m"


@pytest.fixture
def small_disks(tmp_path):
    """One tmpfs for each node. Mounting them requires root."""
    places = [tmp_path / f"disk{number}" for number in (1, 2, 3)]
    mounted = []
    for place in places:
        place.mkdir()
        done = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK}", "tmpfs", str(place)],
                              capture_output=True, text=True, timeout=30, check=False)
        if done.returncode == 0:
            mounted.append(place)
    if len(mounted) == len(places):
        yield places
    for place in mounted:
        subprocess.run(["umount", "--lazy", str(place)], timeout=30, check=True)
    if len(mounted) < len(places):
        pytest.skip(f"no file system may be mounted here (root can): {done.stderr.strip()}")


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


def small_cluster(directory, disks):
    return Cluster(directory, settings={"storage.segment_bytes": "1MiB"},
                   data={number: place / "data" for number, place in disks.items()})


def exhaust(cluster, nodes):
    """Writes more than the logs have preallocated, until the nodes with full disks have exited."""
    client = cluster.nodes[1].client(5)
    numbers = itertools.count()

    def look():
        if all(not node.running for node in nodes):
            return ""
        try:
            client.put(f"/v1/kv/large-{next(numbers)}?timeout=1s", bytes(1 << 20))
        except (NotSent, Lost):
            pass  # this node or the majority has exited
        return "they go on with full disks"
    cluster.wait(look)
    client.close()
    for node in nodes:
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
        cluster.start()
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


def test_a_cluster_whose_disks_are_all_full_comes_back_when_there_is_room(directory, small_disks,
                                                                          keep):
    with small_cluster(directory, dict(enumerate(small_disks, 1))) as cluster:
        cluster.start()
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
