# SPDX-License-Identifier: Apache-2.0
"""Spilled message bodies count as state, and a restore spills them as a node does."""

import os
import subprocess
import sys
import tempfile

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from node_metrics import metric

MIB = 1 << 20
BODY_BYTES, MESSAGES = 16 << 10, 11_200
BACKLOG_BYTES = BODY_BYTES * MESSAGES  # a node keeps 64 MiB of these 175 MiB in memory
# The log of a backlog is as large as its state, so at 100 % a few bytes would decide on a snapshot.
SETTINGS = {**STEADY, "storage.segment_bytes": "1MiB", "storage.snapshot_state_percent": 120}
# The peak of a child includes the memory of its parent at the fork, so the parent must be small.
PRINT_PEAK_KIB = (
    "import resource, subprocess, sys; subprocess.run(sys.argv[1:], check=True); "
    "print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)"
)


def body_of(number):
    return b"%08d" % number * (BODY_BYTES // 8)


def connect(node):
    return redis.Redis(port=node.resp, protocol=2, socket_timeout=120)


@pytest.fixture(scope="module")
def source(request):
    """A cluster of one node with the backlog."""
    with (
        tempfile.TemporaryDirectory(dir=request.config.place) as directory,
        Cluster(directory, 1, SETTINGS) as cluster,
    ):
        client = connect(cluster.start().nodes[1])
        for first in range(0, MESSAGES, 50):
            client.execute_command(
                "QUEUE.PRODUCEMANY", "jobs", *map(body_of, range(first, first + 50))
            )
        yield cluster


def test_a_growing_backlog_takes_no_snapshot_while_its_log_is_no_larger_than_its_state(source):
    assert metric(source.nodes[1], "quorate_node_snapshots_taken_total") == 0


def test_the_disk_reserve_has_room_for_a_snapshot_of_the_spilled_bodies(source):
    node = source.nodes[1]
    for_log = min(66 * MIB, metric(node, "quorate_disk_bytes") // 4)
    source.wait(
        lambda: (
            metric(node, "quorate_disk_reserve_bytes") < for_log + BACKLOG_BYTES
            and "the reserve is too small"
        )
    )


@pytest.fixture(scope="module")
def backup(source):
    path = source.directory / "backup.qb"
    subprocess.run(
        [BINARY, "backup", path, "--node", f"127.0.0.1:{source.nodes[1].http}"],
        check=True,
        timeout=300,
    )
    return path


def restore(backup, directory, temporary_directory, *options):
    """Restores into a new node and checks its messages. Returns the peak memory and stderr."""
    with Cluster(f"{directory}/target", 1, STEADY) as cluster:
        node = cluster.start().nodes[1]
        done = subprocess.run(
            [
                sys.executable,
                "-c",
                PRINT_PEAK_KIB,
                BINARY,
                "restore",
                backup,
                *options,
                "--node",
                f"127.0.0.1:{node.http}",
            ],
            env={**os.environ, "TMPDIR": temporary_directory},
            text=True,
            capture_output=True,
            timeout=300,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        client = connect(node)
        for first in range(0, MESSAGES, 50):
            messages = client.execute_command("QUEUE.CONSUME", "jobs", "COUNT", 50)
            bodies = [fields[fields.index(b"body") + 1] for fields in messages]
            assert bodies == list(map(body_of, range(first, first + 50)))
    return int(done.stdout.split()[-1]) << 10, done.stderr


@pytest.mark.unsanitized
@pytest.mark.parametrize(
    "options",
    [[], pytest.param(["--shift-ttls"], marks=pytest.mark.soak)],
    ids=["images", "key_by_key"],
)
def test_a_restore_needs_no_more_memory_than_a_node(backup, directory, options):
    peak_bytes, _ = restore(backup, directory, directory, *options)
    print(f"the restore needed {peak_bytes // MIB} MiB")
    assert peak_bytes < BACKLOG_BYTES / 2
    assert os.listdir(directory) in ([], ["target"])


@pytest.mark.soak
def test_a_restore_without_a_temporary_directory_warns_and_uses_memory(backup, directory):
    _, errors = restore(backup, directory, f"{directory}/missing")
    assert errors.count("set TMPDIR") == 1
