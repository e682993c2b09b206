# SPDX-License-Identifier: Apache-2.0
"""Concord's loads for the Elixir client: runs elixir_load.exs against the leader of three nodes."""

import os
import pathlib
import subprocess

from cluster import Cluster

FOLDER = pathlib.Path(__file__).resolve().parent
# The VM's busy waiting would take the cores from the nodes.
NO_BUSY_WAITING = "+sbwt none +sbwtdcpu none +sbwtdio none"


def measure(directory, quick):
    with Cluster(directory / "cluster") as cluster:
        leader = cluster.start().wait_settled().leader()
        output = subprocess.check_output(
            [
                "elixir",
                "--erl",
                NO_BUSY_WAITING,
                "-r",
                FOLDER.parents[1] / "examples/concord.exs",
                FOLDER / "elixir_load.exs",
                "50000" if quick else "500000",
            ],
            env={**os.environ, "CONCORD_NODES": f"127.0.0.1:{leader.resp}"},
            text=True,
        )
    print(output, end="")
    return {f"elixir_{name}": float(value) for name, value in map(str.split, output.splitlines())}
