# SPDX-License-Identifier: Apache-2.0
"""The settings and tokens of a cluster with access control."""

import subprocess

from cluster import BINARY

ROOT = "r" * 48


def secured(path):
    (path / "root.token").write_text(ROOT)
    (path / "root.token").chmod(0o600)
    return {
        "access.control": True,
        "access.root_token_file": str(path / "root.token"),
        "cluster.partitions": 1,
    }


def token_of(node, name, *flags):
    done = subprocess.run(
        [
            BINARY,
            "token",
            "create",
            name,
            *flags,
            "--token",
            ROOT,
            "--node",
            f"127.0.0.1:{node.http}",
        ],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    return done.stdout.strip()
