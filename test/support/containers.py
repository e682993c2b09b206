# SPDX-License-Identifier: Apache-2.0
"""Podman with its own storage and configuration, for tests that run containers as root."""

import json
import os
import pathlib
import resource
import shutil
import subprocess
import tempfile
import time

import pytest

WITHIN = 180  # seconds; generous, because a busy machine starts containers slowly


def run(*command, **options):
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(
        list(map(str, command)),
        text=True,
        timeout=1800,
        capture_output=True,
        check=False,
        **options,
    )
    assert done.returncode == 0, f"{done.args}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def eventually(action, expected=None):
    """Repeats the action until it succeeds and, if that is given, returns the expected value."""
    deadline = time.monotonic() + WITHIN
    while True:
        try:
            result = action()
            assert expected is None or result == expected
            return result
        except Exception:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


def require(*programs):
    if missing := [name for name in programs if not shutil.which(name)]:
        pytest.skip(f"{', '.join(missing)} must be in PATH; see docs/releasing.md")


class Podman:
    """A context manager, which removes all containers and images on exit."""

    def __init__(self):
        require("podman", "runc")
        if os.geteuid() != 0:
            pytest.skip("only root can run these containers")
        # Not below tmp_path, because the paths of Podman's sockets must be short.
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="qp"))
        # Podman's default limits may exceed ours, which a process in a container cannot raise.
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        (self.folder / "containers.conf").write_text(f"""
            [containers]
            default_ulimits = ["nofile={files}:{files}", "nproc=8192:8192"]
            log_driver = "k8s-file"
            [network]
            network_backend = "netavark"
            network_config_dir = "{self.folder}/networks"
            [engine]
            runtime = "runc"
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            tmp_dir = "{self.folder}/tmp"
            """)
        self.command = [
            "env",
            f"CONTAINERS_CONF={self.folder}/containers.conf",
            "podman",
            "--root",
            f"{self.folder}/root",
            "--runroot",
            f"{self.folder}/run",
            "--storage-driver",
            "overlay",
        ]

    def __call__(self, *words, **options):
        return run(*self.command, *words, **options)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.remove_containers()
        self("rmi", "--all", "--force")
        subprocess.run(["umount", self.folder / "root/overlay"], capture_output=True, check=False)
        shutil.rmtree(self.folder, ignore_errors=True)

    def print_logs(self):
        for container in json.loads(self("ps", "--all", "--format", "json")):
            print("----", container["Names"], container["State"], flush=True)
            subprocess.run([*self.command, "logs", "--tail", "30", container["Id"]], check=False)

    def remove_containers(self):
        self("rm", "--all", "--force", "--time", "0", "--volumes")
