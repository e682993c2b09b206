# SPDX-License-Identifier: Apache-2.0
"""Walks one key through the MESI states on three nodes, and prints the state on each.

    PYTHONPATH=clients/python python3 examples/mesi_walk.py [SECONDS_BETWEEN_STEPS]

The console shows the same at http://127.0.0.1:8001/ui/cache/mesi-walk.
"""
import os
import sys
import time

import quorate

REGION, KEY = "mesi-walk", "key"
NODES = os.environ.get("QUORATE_NODES", "127.0.0.1:8001,127.0.0.1:8002,127.0.0.1:8003").split(",")
PAUSE = float(sys.argv[1]) if len(sys.argv) > 1 else 3
caches = [quorate.Cache(REGION, [node], timeout=60) for node in NODES]  # in the order of their ids


def states():
    nodes = sorted(caches[0].stats()["nodes"], key=lambda node: node["node"])
    return ["M" if n["modified"] else "E" if n["exclusive"] else "S" if n["shared"] else "I"
            for n in nodes]


def show(step):
    print(f"{step:22}", *states(), flush=True)
    time.sleep(PAUSE)


def read(at):
    caches[at].get(KEY)
    show(f"node {at + 1} reads")


def save():
    caches[0].configure(write_back="10ms")
    while "M" in states():
        time.sleep(0.05)
    caches[0].configure(write_back="1h")  # the next write stays Modified until the next save()


caches[0].configure(write_back="1h")
caches[0].put(KEY, "old")
home = states().index("M")  # the leader of the key
print(f"The state on nodes 1, 2 and 3. Node {home + 1} leads the key, so it holds modified values.")
second, third = (home + 1) % 3, (home + 2) % 3
while states()[second] != "S":  # a leader allows copies only after it has logged their lease
    caches[second].get(KEY)
caches[0].put(KEY, "old")
save()
read(home)
read(second)
caches[third].put(KEY, "new")
show(f"node {third + 1} writes")
save()
show("the value is saved")
read(second)
read(third)
caches[0].drop()
