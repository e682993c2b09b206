# SPDX-License-Identifier: Apache-2.0
"""Simulates a wrong or stopped clock, a slow disk or a system suspend for a single process.

A preloaded library (shims/machine.c) intercepts the calls to the C library.
"""

import functools
import mmap
import pathlib
import shutil
import struct
import subprocess
import tempfile
import time

import pytest

SOURCE = pathlib.Path(__file__).resolve().parent / "shims/machine.c"


@functools.cache
def _compiled(source):
    compiler = next((c for c in ("cc", "gcc", "g++") if shutil.which(c)), None)
    if compiler is None:
        pytest.skip("not on this machine: a C compiler")
    with tempfile.TemporaryDirectory() as directory:
        target = pathlib.Path(directory) / "machine.so"
        subprocess.run(
            [
                compiler,
                "-x",
                "c",
                "-O1",
                "-Wall",
                "-Werror",
                "-shared",
                "-fPIC",
                "-o",
                target,
                source,
                "-ldl",
            ],
            check=True,
            timeout=60,
        )
        return target.read_bytes()


def build(directory, source=SOURCE):
    """Puts a compiled shim into a directory, and returns its path."""
    target = pathlib.Path(directory) / f"{source.stem}.so"
    target.write_bytes(_compiled(source))
    return target


class Machine:
    """The simulated machine of a node, or of another process with a directory and an environment.
    REQUIRES: the process has not been started."""

    def __init__(self, node, shim):
        path = node.directory / "machine"
        path.write_bytes(bytes(56))
        with open(path, "r+b") as file:
            self.control = mmap.mmap(file.fileno(), 56)
        node.environment.update(LD_PRELOAD=str(shim), SHIM_CONTROL=str(path))

    def set_clock_ahead(self, seconds):
        self.control[0:8] = struct.pack("<q", int(seconds * 1_000_000))

    def make_syncs_take(self, seconds):
        self.control[8:16] = struct.pack("<q", int(seconds * 1_000_000))

    def make_cold_reads_take(self, seconds):
        """Applies to spill files, in whole milliseconds."""
        self.control[32:40] = struct.pack("<q", int(seconds * 1_000_000))

    def sleep(self, seconds):
        """Sets the total time spent in suspend. The clocks report it as they do on Linux."""
        self.control[16:24] = struct.pack("<q", int(seconds * 1_000_000))

    def stop_clocks(self):
        """From now on, no time passes for the process, so its timers never fire."""
        clocks = time.CLOCK_BOOTTIME, time.CLOCK_REALTIME
        self.control[40:56] = struct.pack(
            "<qq", *(time.clock_gettime_ns(c) // 1000 for c in clocks)
        )

    def make_syncs_fail(self, fail=True):
        """Makes fsync() fail. Nodes call it only for directories."""
        self.control[24:32] = struct.pack("<q", int(fail))
