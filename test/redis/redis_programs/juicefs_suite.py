# SPDX-License-Identifier: Apache-2.0
"""Clones a data set with JuiceFS. A clone needs a mount, so this needs access to /dev/fuse."""

import concurrent.futures
import os
import subprocess
import time

import pytest

JUICEFS = ["juicefs", "--no-agent"]
URL = "redis://127.0.0.1:6379/0"
FILES = 1_000
# A few bytes in each chunk of 64 MiB give a sparse file the metadata of a full one.
OFFSETS = [chunk << 26 for chunk in range(5)]


@pytest.fixture
def volume(tmp_path):
    folder = tmp_path / "volume"
    subprocess.run([*JUICEFS, "format", "--bucket", tmp_path / "blocks", URL, "files"], check=True)
    with subprocess.Popen(
        [
            "setpriv",
            "--pdeathsig",
            "TERM",
            *JUICEFS,
            "mount",
            "--no-usage-report",
            "--backup-meta",
            "0",
            "--cache-dir",
            "memory",
            URL,
            folder,
        ]
    ) as mount:
        while not folder.is_mount():
            assert mount.poll() is None, "JuiceFS cannot mount the volume"
            time.sleep(0.2)
        yield folder
        subprocess.run(["umount", "--lazy", folder], check=True)


def write(path):
    with open(path, "wb") as file:
        for offset in OFFSETS:
            os.pwrite(file.fileno(), path.name.encode(), offset)


def is_intact(path):
    name = path.name.encode()
    with open(path, "rb") as file:
        return all(os.pread(file.fileno(), len(name), offset) == name for offset in OFFSETS)


def test_a_folder_of_large_files_can_be_cloned(volume):
    """JuiceFS sends 12 commands for each of these files, all in one MULTI."""
    source, target = volume / "source", volume / "target"
    source.mkdir()
    with concurrent.futures.ThreadPoolExecutor(16) as threads:
        list(threads.map(write, (source / str(number) for number in range(FILES))))
        subprocess.run([*JUICEFS, "clone", source, target], check=True)
        assert sum(threads.map(is_intact, target.iterdir())) == FILES
    subprocess.run([*JUICEFS, "fsck", URL], check=True)
