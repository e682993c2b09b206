# SPDX-License-Identifier: Apache-2.0
"""Changes the members of a cluster, and waits until the replicas are placed."""

import pathlib
import subprocess

from client import Lost, NotSent
from cluster import BINARY


def ask(cluster, method, path, body=None):
    """Requests a membership change from any node, and retries if that is temporarily rejected."""
    last = []

    def look():
        client = cluster.running()[0].client(30)
        try:
            last[:] = [client.post(path, body) if method == "POST" else client.call(method, path)]
        except (NotSent, Lost) as error:  # all these requests are idempotent
            return f"{method} {path}: {error}"
        finally:
            client.close()
        return "" if last[0].ok else f"{method} {path}: {last[0]}"

    cluster.wait(look)
    return last[0].json()


def children(node):
    pid = node.process.pid
    return {
        int(each) for each in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    }


def wait_until_spread(cluster, processes):
    """Waits until all processes are members, and every group can survive the loss of one
    machine."""
    wanted = {number + 1000 * at for number in cluster.nodes for at in range(processes)}

    def look():
        statuses = [node.status() if node.ready() else None for node in cluster.nodes.values()]
        for status in statuses:
            if status is None:
                return "a machine is not ready"
            active = {n["id"] for n in status["nodes"] if n["alive"] and n["state"] == "active"}
            if active != wanted:
                return f"the nodes are {status['nodes']}"
            voters = [group["voters"] for group in status["groups"]]
            if {voter for each in voters for voter in each} != wanted or any(
                2 * [voter % 1000 for voter in each].count(number) >= len(each)
                for each in voters
                for number in cluster.nodes
            ):
                return f"the voters are {voters}"
        return ""

    cluster.wait(look)


def start_machines(cluster, processes):
    for node in cluster.nodes.values():
        node.start()
    wait_until_spread(cluster, processes)


def quorate(node, *words):
    return subprocess.run(
        [BINARY, *words, "--node", f"127.0.0.1:{node.http}"],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def in_zones(names):
    """The zone of each node is a letter of `names`."""
    return {"zone": lambda number: names[number - 1]}


def wait_for_status(cluster, holds):
    def look():
        status = cluster.running()[0].status()
        return "" if status and holds(status) else f"the status is {status}"

    cluster.wait(look)


def unwrapped(status):
    """Joins the lines of `quorate cluster status` that were too long for its width."""
    return (status if isinstance(status, str) else status.decode()).replace("\n  ", " ")


def wait_for_line(cluster, node, line):
    """The command fails while a group has no leader."""

    def look():
        shown = unwrapped(quorate(node, "cluster", "status").stdout)
        return "" if line in shown else shown or "there is no status"

    cluster.wait(look)


def voters(status):
    return [group["voters"] for group in status["groups"]]
