# SPDX-License-Identifier: Apache-2.0
"""Inspects the values that a node has moved to disk."""

import contextlib
import os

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
