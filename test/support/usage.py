# SPDX-License-Identifier: Apache-2.0
"""Reads how much CPU time and memory a process has used."""


def resident(node):
    with open(f"/proc/{node.process.pid}/statm", encoding="ascii") as file:
        return int(file.read().split()[1]) * 4096


def most_resident(node):
    with open(f"/proc/{node.process.pid}/status", encoding="ascii") as file:
        return next(int(line.split()[1]) for line in file if line.startswith("VmHWM:")) * 1024


def loop_seconds(node):
    with open(f"/proc/{node.process.pid}/schedstat", encoding="ascii") as file:
        return int(file.read().split()[0]) / 1e9
