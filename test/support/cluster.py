# SPDX-License-Identifier: Apache-2.0
"""Clusters of real server processes, which tests can start, stop, kill, pause and inspect.

Each node has a directory with its configuration, data and log. Nodes listen only on loopback, or
inside a network namespace that the test has created.
"""

import json
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import time

from client import Client, Lost, NotSent

BINARY = os.environ.get("QUORATE_BINARY") or str(
    pathlib.Path(__file__).resolve().parents[2] / "build/release/quorate"
)
IS_SANITIZED = pathlib.Path(BINARY).parent.name in ("asan", "tsan")
GROUPS = 4
# Generous timeouts for a busy machine. A cluster is normally healthy within two seconds.
HEALTHY_WITHIN = 60.0
STOP_WITHIN = 30.0
LOG_TAIL_LINES = 60
# Settings of every cluster, unless its test gives others. conftest.py adds those of the gate.
SETTINGS = {}
if _io_threads := os.environ.get("QUORATE_LOOP_IO_THREADS"):
    SETTINGS["loop.io_threads"] = int(_io_threads)
# Like SETTINGS, for a setting that older releases would refuse in their file.
ENVIRONMENT = {}
# For tests that never retry a request. The long timeouts prevent an election when a busy machine
# briefly deschedules a leader.
STEADY = {"consensus.election_timeout_min": "1500ms", "consensus.election_timeout_max": "2s"}
# Gives each node a Sentinel port, `node.sentinel`.
WITH_SENTINEL = {"sentinel.names": ["mymaster"]}

# Test ports are below the kernel's ephemeral range, so that a restarted node finds its port free.
# They also avoid the default ports, on which a developer may run a cluster. Each pytest-xdist
# process has its own range.
_PROCESSES = max(8, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))
_PORTS_EACH = 20_000 // _PROCESSES
_process = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % _PROCESSES
_first_port = 11_000 + _PORTS_EACH * _process
_next_port = _first_port + random.randrange(_PORTS_EACH)


def free_port():
    global _next_port
    for _ in range(1_000):
        _next_port = _first_port + (_next_port + 1 - _first_port) % _PORTS_EACH
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", _next_port))
                return _next_port
            except OSError:
                continue
    raise RuntimeError("no free port")


class Node:
    """One node: at most one process at a time."""

    def __init__(self, number, directory, host="127.0.0.1", namespace=None, data=None):
        self.number, self.host, self.namespace = number, host, namespace
        self.directory = pathlib.Path(directory) / f"node{number}"
        self.directory.mkdir(parents=True)
        self.data = pathlib.Path(data) if data else self.directory / "data"
        self.log = self.directory / "log"
        self.http, self.raft, self.resp = free_port(), free_port(), free_port()
        self.client_host = "127.0.0.1"  # where the HTTP and Redis ports listen
        self.binary = BINARY  # for the next start
        self.sentinel = free_port()  # used only if a setting of that section is given
        self.environment = {}  # added to the test's environment
        self.wrapper = []  # a command prefix that must exec the server
        self.token = None  # the access token that client() sends
        self.process = None
        self.paused = False

    @property
    def address(self):
        return f"{self.number}={self.host}:{self.raft},http={self.client_host}:{self.http}"

    def configure(self, cluster, settings):
        """Writes the configuration file. `cluster` has the settings that create or join a
        cluster."""
        sections = {
            "": {"node": self.number, "data": str(self.data)},
            "http": {"listen": f"{self.client_host}:{self.http}"},
            "resp": {"listen": f"{self.client_host}:{self.resp}"},
            "raft": {"listen": f"{self.host}:{self.raft}"},
            "cluster": cluster,
        }
        for name, value in {**SETTINGS, **settings}.items():
            section, _, key = name.rpartition(".")
            sections.setdefault(section, {})[key] = value(self.number) if callable(value) else value
        if "sentinel" in sections:
            sections["sentinel"]["listen"] = f"127.0.0.1:{self.sentinel}"
        text = ""
        for section, values in sections.items():
            text += f"[{section}]\n" if section else ""
            text += "".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items())
        (self.directory / "quorate.conf").write_text(text)

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def command(self):
        return [self.binary, "server", "--config", str(self.directory / "quorate.conf")]

    def start(self):
        assert not self.running
        # The kernel kills the node if the test dies. Each wrapper calls exec, so the pid stays the
        # same.
        command = ["setpriv", "--pdeathsig", "KILL", *self.wrapper, *self.command()]
        if self.namespace:
            # `ip netns exec` would also copy the mounts, and so keep every file system in use.
            command = ["nsenter", f"--net=/run/netns/{self.namespace}", *command]
        environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORATE_")}
        if self.namespace:  # its Raft port is beyond loopback
            environment["QUORATE_ACCESS_TRUST_NETWORK"] = "true"
        environment.update({**ENVIRONMENT, **self.environment})
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                command,
                stdout=log,
                stderr=log,
                env=environment,
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
            )
        self.paused = False

    def kill(self):
        """Sends SIGKILL. Unlike a power failure, this preserves writes in the page cache."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(STOP_WITHIN)
            self.paused = False

    def stop(self):
        """Stops the node gracefully, as a supervisor would, and returns its exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(STOP_WITHIN)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        self.paused = True

    def resume(self):
        self.process.send_signal(signal.SIGCONT)
        self.paused = False

    def client(self, timeout=5.0):
        if self.namespace:
            from network import open_socket_in

            client = Client(self.http, timeout, open_socket_in(self.namespace))
        else:
            client = Client(self.http, timeout)
        if self.token:
            client.headers["Authorization"] = f"Bearer {self.token}"
        return client

    def status(self, timeout=5.0):
        """Returns the response to GET /cluster/status, or None."""
        client = self.client(timeout)
        try:
            answer = client.get("/cluster/status")
            return answer.json() if answer.ok else None
        except NotSent, Lost:
            return None
        finally:
            client.close()

    def has_replica(self, group):
        return group in [row["id"] for row in self.status(30)["groups"] if "role" in row]

    def ready(self):
        client = self.client()
        try:
            return client.get("/readyz").ok
        except NotSent, Lost:
            return False
        finally:
            client.close()

    def log_text(self):
        return self.log.read_text(errors="replace") if self.log.exists() else ""


class Cluster:
    """Nodes 1 to n, and those that join later. A context manager that stops them all on exit."""

    def __init__(self, directory, count=3, settings=None, network=None, data=None):
        """A setting may be a function, which gets the number of each node."""
        self.directory, self.network = pathlib.Path(directory), network
        self.settings = dict(settings or {})
        self.keeps = False  # whether to keep the directory, because the test failed
        self.nodes = {}
        for number in range(1, count + 1):
            self._make(number, (data or {}).get(number))
        born = {
            "nodes": [n.address for n in self.nodes.values()],
            "groups": GROUPS,
            "partitions": GROUPS,
        }
        for node in self.nodes.values():
            node.configure(born, self.settings)

    def _make(self, number, data=None):
        # The additional processes of a node use the ports after its own, so it needs its own
        # address.
        alone = f"127.0.1.{number}" if "processes" in self.settings else "127.0.0.1"
        host = self.network.host(number) if self.network else alone
        namespace = self.network.namespace(number) if self.network else None
        self.nodes[number] = Node(number, self.directory, host, namespace, data)
        return self.nodes[number]

    def start(self):
        for node in self.nodes.values():
            node.start()
        self.wait_healthy()
        return self

    def prepare(self, number):
        """Creates and configures a new node without starting it."""
        known = [f"127.0.0.1:{n.http}" for n in self.running()]
        node = self._make(number)
        node.configure({"join": known}, self.settings)
        return node

    def join(self, number):
        """Starts a new node, which joins the running ones."""
        node = self.prepare(number)
        node.start()
        return node

    def forget(self, number):
        """Stops a node that is no longer a member, and deletes its directory."""
        node = self.nodes.pop(number)
        node.kill()
        shutil.rmtree(node.directory)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        for node in self.nodes.values():
            node.kill()
        if kind is not None or self.keeps:
            self.print_logs()
        else:
            shutil.rmtree(self.directory, ignore_errors=True)

    def print_logs(self):
        print(f"\nlogs and data are kept in {self.directory}")
        for node in self.nodes.values():
            lines = node.log_text().splitlines()
            print(f"---- node {node.number}: the last of {len(lines)} lines")
            print("\n".join(lines[-LOG_TAIL_LINES:]))

    def running(self):
        return [n for n in self.nodes.values() if n.running and not n.paused]

    def leader(self, group=1, within=HEALTHY_WITHIN):
        """Returns the leader of a group, as reported by the nodes."""
        found = []

        def look():
            for node in self.running():
                row = _group(node.status(), group)
                if row and row.get("role") == "leader":
                    found.append(node)
                    return ""
            return f"nobody leads group {group}"

        self.wait(look, within)
        return found[0]

    def wait_settled(self, within=HEALTHY_WITHIN):
        """Waits until no leader has moved for three seconds, which is longer than the pause between
        balancing moves. It counts polls instead of time, because no leader moves while the machine
        stalls."""
        deadline, seen, looks = time.monotonic() + within, None, 0
        while time.monotonic() < deadline:
            leaders = [self.leader(group).number for group in range(1, GROUPS + 1)]
            seen, looks = leaders, looks + 1 if leaders == seen else 0
            if looks >= 20 and len(set(leaders)) == len(self.nodes):
                return self
            time.sleep(0.2)
        raise AssertionError(f"leaders still move: {seen}")

    def followers(self, group=1):
        leader = self.leader(group)
        return [n for n in self.running() if n is not leader]

    def wait(self, look, within=HEALTHY_WITHIN):
        """Polls until look() returns no complaint."""
        deadline = time.monotonic() + within
        while complaint := look():
            if time.monotonic() > deadline:
                raise AssertionError(f"after {within:.0f} s: {complaint}")
            time.sleep(0.1)

    def wait_healthy(self, within=HEALTHY_WITHIN, voters=None):
        """Waits until all nodes are ready and agree on members and leaders, and all replicas are
        equal."""
        self.wait(lambda: self.complaint(voters), within)

    def wait_caught_up(self, within=HEALTHY_WITHIN):
        """Like wait_healthy(), for a cluster under write load, whose replicas are never observed at
        the same index. Once the cluster is otherwise healthy, each replica must reach the highest
        index that any replica had applied at that time."""
        goal = {}

        def look():
            reached = {}
            if found := self.complaint(reached=reached):
                return found
            for group, each in reached.items():
                goal.setdefault(group, max(each))
            late = {group: each for group, each in reached.items() if min(each) < goal[group]}
            return f"replicas are behind: {late}, wanted {goal}" if late else ""

        self.wait(look, within)

    def complaint(self, voters=None, reached=None):
        """Returns what is wrong with the cluster, or "". If `reached` is given, it receives the
        applied index of every replica, and only replicas at the same index must be equal."""
        statuses = {}
        for node in self.running():
            status = node.status()
            if status is None or not node.ready():
                why = status["ready_why"] if status else "no answer"
                return f"node {node.number} is not ready: {why}"
            statuses[node.number] = status
        if len(statuses) < len([n for n in self.nodes.values() if n.process]):
            return "a node does not run"
        for number, status in statuses.items():
            alive = {n["id"] for n in status["nodes"] if n["state"] == "active" and n["alive"]}
            if alive != set(statuses):
                return f"node {number} sees alive {sorted(alive)}, not {sorted(statuses)}"
        for group in range(len(next(iter(statuses.values()))["groups"])):
            if found := _group_complaint(group, statuses, voters):
                return f"group {group}: {found}"
            if found := _state_complaint(group, statuses, reached):
                return f"group {group}: {found}"
        return ""


def _group(status, group):
    return next((g for g in status["groups"] if g["id"] == group), None) if status else None


def _replicas(group, statuses):
    return {n: row for n, status in statuses.items() if "role" in (row := _group(status, group))}


def _group_complaint(group, statuses, voters):
    replicas = _replicas(group, statuses)
    leaders = [n for n, row in replicas.items() if row["role"] == "leader"]
    if len(leaders) != 1:
        return f"leaders are {leaders}"
    for number, row in replicas.items():
        if row["leader"] != leaders[0]:
            return f"node {number} says that {row['leader']} leads, not {leaders[0]}"
        if row["damaged"]:
            return f"node {number} has a damaged log"
    # Every node that is not a voter of the meta group follows it as a learner.
    members = replicas[leaders[0]]
    everybody = sorted(members["voters"] + members["learners"])
    if everybody != sorted(replicas) or (voters and sorted(members["voters"]) != sorted(voters)):
        return (
            f"voters are {members['voters']}, learners {members['learners']}, "
            f"replicas are on {sorted(replicas)}"
        )
    if group != 0 and members["learners"]:
        return f"{members['learners']} still learn"
    return ""


def _state_complaint(group, statuses, reached):
    replicas = _replicas(group, statuses)
    digests = {}
    for row in replicas.values():
        # Under load, a replica may be in the middle of an entry, or report no digest at all.
        if reached is None or (row["applied"] == row["commit"] and row["digest"] != "0"):
            digests.setdefault(row["applied"], set()).add(row["digest"])
    if any(len(each) > 1 for each in digests.values()):
        return f"equal index, unequal state: {replicas}"
    if reached is not None:
        reached[group] = [row["applied"] for row in replicas.values()]
        return ""
    return f"applied {sorted(digests)}" if len(digests) > 1 else ""
