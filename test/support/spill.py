# SPDX-License-Identifier: Apache-2.0
"""Inspects the values that a node has moved to disk."""

import contextlib
import os
import pathlib
import subprocess

from cluster import BINARY
from node_metrics import metric

NO_SPILLING = {"storage.spill_max": 0}
SPILL_EVERYTHING = {"storage.spill_memory_percent": 0}


def spilled_bytes(node):
    return metric(node, "quorate_state_spilled_bytes")


def spill_files(node):
    return sorted((node.data / "spill").glob("*"))


def drop_page_cache(node):
    """Makes the next read of each spilled value wait for the disk."""
    for path in spill_files(node):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def restart(cluster):
    """Kills the cluster's only node and starts it again. Fails at once if the process ends."""
    node = cluster.nodes[1]
    node.kill()
    node.start()
    cluster.wait(lambda: node.running and not node.ready() and "the node is not ready", 600)
    assert node.running, f"the start has ended with status {node.process.returncode}"


def restart_from_snapshot(cluster):
    """A backup makes the node take snapshots."""
    address = f"127.0.0.1:{cluster.nodes[1].http}"
    subprocess.run([BINARY, "backup", os.devnull, "--node", address], check=True, timeout=600)
    restart(cluster)


def own_memory_cgroup():
    """Returns the memory control group of this process if it can have children, or else None."""
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        group = pathlib.Path(f"/sys/fs/cgroup/{controllers}{path}")
        delegated = group / "cgroup.subtree_control"
        has_memory = controllers == "memory" or (
            delegated.exists() and "memory" in delegated.read_text().split()
        )
        if has_memory and os.access(group, os.W_OK):
            return group
    return None


def limit_memory(node, group, limit):
    """Runs the node in the control group `group`, which is created with this limit in bytes."""
    group.mkdir(exist_ok=True)
    next(group.glob("memory.max"), group / "memory.limit_in_bytes").write_text(str(limit))
    node.wrapper = ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh"]
