# SPDX-License-Identifier: Apache-2.0
"""Reads how much CPU time and memory a process has used."""

import time


def cpu_seconds(process):
    """Returns the CPU time of all threads, including those that have exited."""
    # This is the clock that clock_getcpuclockid() returns for a process.
    return time.clock_gettime(~process.pid << 3 | 2)


def resident(node):
    with open(f"/proc/{node.process.pid}/statm", encoding="ascii") as file:
        return int(file.read().split()[1]) * 4096


def most_resident(node):
    with open(f"/proc/{node.process.pid}/status", encoding="ascii") as file:
        return next(int(line.split()[1]) for line in file if line.startswith("VmHWM:")) * 1024


def loop_seconds(node):
    """Returns the CPU time of the main thread, which runs the event loop."""
    with open(f"/proc/{node.process.pid}/schedstat", encoding="ascii") as file:
        return int(file.read().split()[0]) / 1e9
