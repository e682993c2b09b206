# SPDX-License-Identifier: Apache-2.0
"""Millions of single small writes must not slow down a restart, or the writes of other groups.
With -s, the tests print their measurements, which are processor times."""

import json
import re
import socket
import statistics
import subprocess
import tempfile
import time

import pytest
import redis

from cluster import BINARY, Cluster
from conftest import place_in_memory
from usage import cpu_seconds

LARGE = bytes(64_000)
# The size of the log alone would cause no snapshot, as in a group with 1 GB of state.
SETTINGS = {"cluster.partitions": 1, "storage.snapshot_log_bytes": "1GiB"}

pytestmark = [pytest.mark.soak, pytest.mark.unsanitized]


@pytest.fixture
def cluster(keep):
    """A single node, if possible in memory, because millions of syncs would take an hour."""
    with Cluster(tempfile.mkdtemp(dir=place_in_memory()), 1, SETTINGS) as made:
        yield made.start()
        keep(made)


def write_singly(node, count):
    with socket.create_connection(("127.0.0.1", node.resp), 120) as link:
        link.settimeout(None)  # a timeout would double the system calls
        for _ in range(count):
            link.send(b"INCR n\r\n")
            assert link.recv(100).startswith(b":")


def write_large(link, keys):
    for first in range(0, len(keys), 4):
        link.send_packed_command(
            link.pack_commands([("SET", key, LARGE) for key in keys[first : first + 4]])
        )
        for _ in keys[first : first + 4]:
            link.read_response()


def restart_seconds(cluster, node, count):
    node.kill()
    node.start()
    cluster.wait(lambda: "" if node.ready() else "the node is not ready", 300)
    assert int(redis.Redis(port=node.resp, socket_timeout=120).get("n")) == count
    return cpu_seconds(node.process)


def test_a_restart_takes_as_long_after_16_times_the_single_writes(cluster):
    node = cluster.nodes[1]
    write_large(redis.Connection(port=node.resp, socket_timeout=120), range(16_000))
    subprocess.run(
        [BINARY, "backup", "-", "--node", f"127.0.0.1:{node.http}"],
        check=True,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )  # it takes a snapshot
    seconds, written = {}, 0
    for count in (250_000, 1_000_000, 4_000_000):
        write_singly(node, count - written)
        seconds[count], written = restart_seconds(cluster, node, count), count
        print(f"restart with 1 GB of state after {count:,} single writes: {seconds[count]:.1f} s")
    assert max(seconds.values()) <= 2 * seconds[250_000]


def logged_bytes(node):
    page = node.client(60).get("/metrics").body.decode()
    return int(re.search(r"^quorate_wal_written_bytes_total (\d+)", page, re.M)[1])


@pytest.mark.parametrize("has_archive", [False, True])
def test_relocating_old_single_writes_hardly_slows_down_another_group(cluster, has_archive):
    """An archive that nobody reads makes the node keep all entries, in spite of its snapshots."""
    node = cluster.nodes[1]
    client = redis.Redis(port=node.resp, socket_timeout=120, single_connection_client=True)
    if has_archive:
        position = {"at_ms": int(time.time() * 1_000), "indexes": [0, 0]}
        assert node.client().put("/cluster/backup/archives/unread", json.dumps(position)).ok
    write_singly(node, 2_260_000)
    assert node.client().post("/v1/keyspaces", {"name": "other"}).status < 300
    client.execute_command("KV.USE", "other")
    costs = {False: [], True: []}  # of 200 writes each, by whether entries have moved meanwhile
    for _ in range(120):
        logged, seconds = logged_bytes(node), cpu_seconds(node.process)
        write_large(client.connection, [number % 10 for number in range(200)])
        seconds = cpu_seconds(node.process) - seconds
        has_moved = logged_bytes(node) - logged > 200 * (len(LARGE) + 500)
        costs[has_moved].append(seconds / 200 * 1e6)
    before, during = (statistics.mean(costs[is_moving]) for is_moving in (False, True))
    print(
        f"a write of another group: {before:.0f} us; while entries move: {during:.0f} us, "
        f"for {200 * len(costs[True]):,} writes"
    )
    assert during <= 1.5 * before
