# SPDX-License-Identifier: Apache-2.0
"""Keeps the pods of the chart and the members of the cluster in step. The templates embed it.

    start-node FLAG...   chooses the number of this pod's node, and becomes the server
    check-scale          fails if REPLICAS pods are too few for the members of the cluster

RELEASE and NAMESPACE name the release. SEEDS has the HTTP addresses of its first three pods.
"""

import contextlib
import itertools
import json
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import time

FOUNDERS = 3
# A node number is never reused, so pod 3 runs node 4, after its removal node 104, and so on.
# The template of the certificate has the same step.
NUMBER_STEP = 100
# A pod that is not a founder listens on this port while it waits with an empty volume.
EMPTY_VOLUME_PORT = 9002
DATA = pathlib.Path("/data")
TOKEN_FILE = "/private/root.token"


def start_node(flags):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 would ignore the signal
    # The files of a secret are readable by the group, but the token file must be private.
    pathlib.Path(TOKEN_FILE).touch(0o600)
    pathlib.Path(TOKEN_FILE).write_bytes(pathlib.Path("/root-token/token").read_bytes())
    pod, seeds = os.environ["HOSTNAME"], os.environ["SEEDS"].split(",")
    ordinal = int(pod.rpartition("-")[2])
    domain = seeds[0].partition(".")[2].partition(":")[0]
    later_pods = [
        f"{os.environ['RELEASE']}-{each}.{domain}"
        for each in range(FOUNDERS, int(os.environ["QUORATE_CLUSTER_INITIAL_SIZE"]))
    ]
    number = node_number(ordinal, seeds[:ordinal] + seeds[ordinal + 1 :], later_pods)
    host = f"{pod}.{domain}"
    os.environ.update(
        QUORATE_NODE=str(number),
        QUORATE_RAFT_ADVERTISE=f"{host}:9001",
        QUORATE_HTTP_ADVERTISE=f"{host}:8001",
        QUORATE_RESP_ADVERTISE=f"{host}:7001",
    )
    if number <= FOUNDERS:
        os.environ["QUORATE_CLUSTER_NODES"] = ",".join(
            f"{each}={seed.partition(':')[0]}:9001,http={seed}"
            for each, seed in enumerate(seeds, 1)
        )
    else:
        os.environ["QUORATE_CLUSTER_JOIN"] = ",".join(seeds)
    os.execvp("quorate", ["quorate", "server", *flags])


def node_number(ordinal, peers, later_pods=()):
    """A volume keeps its number. An empty one gets the pod's first number that is not removed."""
    record, is_empty = DATA / "node-number", not (DATA / "wal").exists()
    if not is_empty:
        status = cluster_status(peers, "--token", f"@{TOKEN_FILE}")
    elif ordinal < FOUNDERS:
        status = wait_for_cluster(
            peers,
            lambda: all(map(has_empty_volume, later_pods)),
            "waiting for a ready node, or for all pods to start empty",
        )
    else:
        with listen_on_all_addresses(EMPTY_VOLUME_PORT):
            status = wait_for_cluster(
                peers, lambda: False, "waiting until one of the first three nodes is ready"
            )
    removed = {node["id"] for node in status.get("nodes", []) if node["state"] == "removed"}
    if is_empty:
        number = next(n for n in itertools.count(ordinal + 1, NUMBER_STEP) if n not in removed)
        with open(record, "w", encoding="ascii") as file:
            print(number, file=file, flush=True)
            os.fsync(file.fileno())
        return number
    number = int(record.read_text()) if record.exists() else ordinal + 1
    if number in removed:  # the server notices that too, and exits when no group needs it
        pod = f"{os.environ['RELEASE']}-{ordinal}"
        say(
            f"The volume of this pod belongs to node {number}, which was removed from the cluster.",
            "Lower 'replicas', or delete the volume to run a new node in this pod:",
            kubectl(f"delete --wait=false pvc/data-{pod} pod/{pod}"),
        )
    return number


def wait_for_cluster(peers, may_found, message):
    """Returns the status of the cluster, or {} if this pod may help to found a new one. The servers
    ask only the other founders, so they would miss the data of a later pod that is down."""
    while not (status := cluster_status(peers, "--token", f"@{TOKEN_FILE}")) and not may_found():
        say(message)
        time.sleep(2)
    return status


def listen_on_all_addresses(port):
    """Nobody accepts the connections. The backlog holds more than can arrive before a restart."""
    has_ipv6 = socket.has_dualstack_ipv6()
    return socket.create_server(
        ("", port),
        family=socket.AF_INET6 if has_ipv6 else socket.AF_INET,
        backlog=socket.SOMAXCONN,
        dualstack_ipv6=has_ipv6,
    )


def has_empty_volume(host):
    with contextlib.suppress(OSError), socket.create_connection((host, EMPTY_VOLUME_PORT), 3):
        return True
    return False


def check_scale():
    """Returns the lines that explain a refusal, or none."""
    replicas, current = int(os.environ["REPLICAS"]), int(os.environ.get("CURRENT_REPLICAS", "0"))
    release = os.environ["RELEASE"]
    notes = [
        "To skip this check, upgrade with --set scaleCheck=false, or roll back with --no-hooks.",
        "A refused rollback stays pending, and blocks upgrades. To cancel it:",
        kubectl(f"delete secret -l owner=helm,name={release},status=pending-rollback"),
    ]
    if not (status := cluster_status(os.environ["SEEDS"].split(","))):
        if replicas >= current:  # this may be the rollback that repairs the cluster
            return []
        return [f"Refusing replicas={replicas}: no ready node says who the members are.", *notes]
    stranded = [
        node["id"]
        for node in status["nodes"]
        if node["state"] != "removed"
        and (found := re.match(rf"{re.escape(release)}-(\d+)\.", node["raft"]))
        and int(found[1]) >= replicas
        # After 'kubectl scale', a higher value can still stop pods.
        and (replicas <= current or node["alive"] == "yes")
    ]
    if not stranded:
        return []
    commands = [f"set-replication {replicas}"] if status["replication"] > replicas else []
    commands += [f"delete-node {number}" for number in stranded]
    return [
        f"Refusing replicas={replicas}: it would stop members of the cluster. Remove them:",
        *(
            kubectl(f"exec {release}-0 -- quorate cluster {command} --token @{TOKEN_FILE}")
            for command in commands
        ),
        "Try again when 'quorate cluster status' no longer lists them.",
        *notes,
    ]


def cluster_status(addresses, *flags):
    """Returns the status from the first ready node, or {}. Other nodes may list former members."""
    for address in addresses:
        # The command also fails if some group has no leader, but then it still prints the status.
        done = subprocess.run(
            [
                "quorate",
                "cluster",
                "status",
                "--json",
                "--timeout",
                "3s",
                "--node",
                address,
                *flags,
            ],
            capture_output=True,
            check=False,
        )
        if done.stdout.startswith(b"{") and (status := json.loads(done.stdout)).get("ready"):
            return status
    return {}


def kubectl(command):
    return f"  kubectl -n {os.environ['NAMESPACE']} {command}"


def say(*lines):
    print(*lines, sep="\n", file=sys.stderr, flush=True)


if __name__ == "__main__":
    if sys.argv[1] == "start-node":
        start_node(sys.argv[2:])
    elif refusal := check_scale():
        sys.exit("\n".join(refusal))
