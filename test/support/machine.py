# SPDX-License-Identifier: Apache-2.0
"""What a test does to the machine of one node: its wall clock, how long its disk takes to sync, and
how long it has slept.
A shim before the C library does it (shims/machine.c), for that process alone.
"""
import functools
import mmap
import pathlib
import shutil
import struct
import subprocess
import tempfile

import pytest

SOURCE = pathlib.Path(__file__).resolve().parent / "shims/machine.c"


@functools.cache
def _compiled():
    compiler = next((c for c in ("cc", "gcc", "g++") if shutil.which(c)), None)
    if compiler is None:
        pytest.skip("not on this machine: a C compiler")
    with tempfile.TemporaryDirectory() as directory:
        target = pathlib.Path(directory) / "machine.so"
        subprocess.run([compiler, "-x", "c", "-O1", "-Wall", "-Werror", "-shared", "-fPIC", "-o",
                        target, SOURCE, "-ldl"], check=True, timeout=60)
        return target.read_bytes()


def build(directory):
    """Puts the compiled shim into a directory, and returns its path."""
    target = pathlib.Path(directory) / "machine.so"
    target.write_bytes(_compiled())
    return target


class Machine:
    """The machine of one node, or of another process that has a directory and an environment.
    Before: it is not started yet."""

    def __init__(self, node, shim):
        path = node.directory / "machine"
        path.write_bytes(bytes(32))
        with open(path, "r+b") as file:
            self.control = mmap.mmap(file.fileno(), 32)
        node.environment.update(LD_PRELOAD=str(shim), SHIM_CONTROL=str(path))

    def set_clock_ahead(self, seconds):
        self.control[0:8] = struct.pack("<q", int(seconds * 1_000_000))

    def make_syncs_take(self, seconds):
        self.control[8:16] = struct.pack("<q", int(seconds * 1_000_000))

    def sleep(self, seconds):
        """It has slept so long by now, and its clocks tell it as Linux does."""
        self.control[16:24] = struct.pack("<q", int(seconds * 1_000_000))

    def make_syncs_fail(self, fail=True):
        """Those by fsync(), which nodes use for directories alone."""
        self.control[24:32] = struct.pack("<q", int(fail))
