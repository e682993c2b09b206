# SPDX-License-Identifier: Apache-2.0
"""Disks that are small enough for a test to fill them."""

import subprocess

import pytest

from cluster import Cluster

DISK = "24m"


@pytest.fixture
def small_disks(tmp_path):
    """One tmpfs for each node. Mounting them requires root."""
    places = [tmp_path / f"disk{number}" for number in (1, 2, 3)]
    mounted = []
    for place in places:
        place.mkdir()
        done = subprocess.run(
            ["mount", "-t", "tmpfs", "-o", f"size={DISK}", "tmpfs", str(place)],
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )
        if done.returncode == 0:
            mounted.append(place)
    if len(mounted) == len(places):
        yield places
    for place in mounted:
        subprocess.run(["umount", "--lazy", str(place)], timeout=30, check=True)
    if len(mounted) < len(places):
        pytest.skip(f"unsupported here: cannot mount (root can): {done.stderr.strip()}")


def small_cluster(directory, disks):
    return Cluster(
        directory,
        settings={"storage.segment_bytes": "1MiB"},
        data={number: place / "data" for number, place in disks.items()},
    )
