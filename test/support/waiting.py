# SPDX-License-Identifier: Apache-2.0
"""Waits for a condition, so that a test need not guess how long something takes."""

import contextlib
import re
import time


def wait_until(condition, within=60, pause=0.02):
    """Returns the first true result of condition(). Only a failing test waits `within` seconds."""
    deadline = time.monotonic() + within
    while not (result := condition()):
        assert time.monotonic() < deadline, f"the condition was still false after {within} s"
        time.sleep(pause)
    return result


def wait_until_read(port):
    """Waits until the local server at this port has read everything that its clients have sent."""

    def is_read():
        with open("/proc/net/tcp", encoding="ascii") as table:
            sockets = [line.split()[1:5] for line in table if suffix in line]
        return not any(
            int(queues[:8], 16)
            and remote.endswith(suffix)  # not delivered yet
            or int(queues[9:], 16)
            and local.endswith(suffix)  # not accepted or read
            for local, remote, _, queues in sockets
        )

    suffix = f":{port:04X}"
    wait_until(is_read)


def wait_for_blocked_clients(nodes, count, headers=None):
    """Waits until this many requests wait in the services of these nodes, such as their queues."""

    def blocked(node):
        with contextlib.closing(node.client(30)) as client:
            page = client.get("/metrics", headers).body.decode()
        return sum(map(int, re.findall(r"^quorate_\w+_waiting_clients (\d+)$", page, re.M)))

    wait_until(lambda: sum(map(blocked, nodes)) == count)
