# SPDX-License-Identifier: Apache-2.0
"""Helpers for the lock tests: the Python client, and the command line for a given cluster."""

import pathlib
import subprocess
import sys

from cluster import BINARY

PACKAGE = str(pathlib.Path(__file__).resolve().parents[2] / "clients/python")
sys.path.insert(0, PACKAGE)

import quorate  # noqa: E402

__all__ = ["PACKAGE", "quorate", "command_of", "nodes_of", "quorate_lock"]


def nodes_of(cluster):
    return [f"127.0.0.1:{node.http}" for node in cluster.nodes.values()]


def command_of(cluster, *words):
    """Returns the command `quorate lock WORDS`, with the node addresses inserted before "--"."""
    command = [BINARY, "lock", *words]
    at = command.index("--") if "--" in command else len(command)
    command[at:at] = ["--node", ",".join(nodes_of(cluster))]
    return command


def quorate_lock(cluster, *words, **options):
    return subprocess.run(
        command_of(cluster, *words), capture_output=True, text=True, timeout=60, **options
    )
