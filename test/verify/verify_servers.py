# SPDX-License-Identifier: Apache-2.0
"""The systems that ./dev verify tests, and their disks."""

import contextlib
import os
import pathlib

import redis

import machine
from cluster import Cluster, Node
from network import inside
from node_metrics import metric
from redis_servers import SETTINGS
from verify_clients import OPTIONS, Clients

# The smallest sizes that a node accepts, so that it often starts a segment and takes a snapshot.
SMALL_FILES = {
    "storage.segment_bytes": "1MiB",
    "storage.snapshot_log_bytes": "1MiB",
    "storage.snapshot_state_percent": 10,
}


class Defect(Exception):
    """The system has crashed, is stuck, or has replicas that differ."""


def count_unequal(node):
    """A follower compares its digest with the leader's, and counts until it is restarted."""
    return metric(node, "quorate_node_checksum_mismatches_total")


class Quorate(Cluster):
    workloads = tuple(Clients.PAUSES)
    outage_seconds = (0.1, 1.2)  # from shorter than an election to several elections

    def __init__(self, directory, settings, network, data):
        super().__init__(directory, 3, {**SETTINGS, **SMALL_FILES, **settings}, network, data)
        shim = machine.build(directory)
        self.machines = {node: machine.Machine(node, shim) for node in self.nodes.values()}

    @staticmethod
    def connect(node):
        return redis.Redis("127.0.0.1", node.resp, **OPTIONS)

    def complaint(self, voters=None, reached=None):
        for node in self.nodes.values():
            if not node.running:
                raise Defect(f"node {node.number} has ended with code {node.process.returncode}")
        found = super().complaint(voters, reached)
        # A later fault could wipe the replica that differs, so report the difference now.
        if reached is not None and "unequal state" in found:
            raise Defect(found)
        return found

    def wait_whole(self, within):
        self.wait_caught_up(within)

    def engine(self):
        """Returns the I/O engine that the processes really use."""
        links = []
        for path in pathlib.Path(f"/proc/{self.nodes[1].process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                links.append(os.readlink(path))
        return "uring" if "anon_inode:[io_uring]" in links else "plain"


class ValkeyProcess(Node):
    def __init__(self, number, directory, network, data=None):
        super().__init__(number, directory, network.host(number), network.namespace(number), data)
        self.options = []

    def write_configuration(self, lines):
        self.data.mkdir(exist_ok=True)
        common = [f"port {self.resp}", f"bind {self.host}", "protected-mode no", f"dir {self.data}"]
        (self.directory / "valkey.conf").write_text("\n".join([*common, *lines, ""]))

    def command(self):
        return ["valkey-server", str(self.directory / "valkey.conf"), *self.options]

    def ask(self, *command):
        with inside(self.namespace), redis.Redis(self.host, self.resp, **OPTIONS) as client:
            return client.execute_command(*command)


class Valkey:
    """A primary and two replicas, with a Sentinel on each machine. The Sentinels and the
    configuration files are harmed only by partitions."""

    workloads = ("lists",)
    outage_seconds = (0.1, 5.0)  # from shorter than a failover to longer than one
    SAFE = [
        'save ""',
        "appendonly yes",
        "appendfsync always",
        "min-replicas-to-write 1",
        "min-replicas-max-lag 1",
        "repl-diskless-sync-delay 0",
    ]

    def __init__(self, directory, _settings, network, data):
        self.nodes = {n: ValkeyProcess(n, directory, network, data[n]) for n in (1, 2, 3)}
        self.sentinels = [ValkeyProcess(n, directory / "sentinels", network) for n in self.nodes]
        self.machines = {}
        first = f"{self.nodes[1].host} {self.nodes[1].resp}"
        for number, node in self.nodes.items():
            node.write_configuration(self.SAFE + [f"replicaof {first}"] * (number > 1))
        for sentinel in self.sentinels:
            sentinel.options = ["--sentinel"]
            sentinel.write_configuration(
                [
                    f"sentinel monitor main {first} 2",
                    "sentinel down-after-milliseconds main 2000",
                    "sentinel failover-timeout main 10000",
                ]
            )

    def start(self):
        for process in [*self.nodes.values(), *self.sentinels]:
            process.start()

    def connect(self, node):
        local = self.sentinels[node.number - 1]
        sentinel = redis.Sentinel([(local.host, local.resp)], sentinel_kwargs=OPTIONS)
        return sentinel.master_for("main", **OPTIONS)

    def leader(self):
        port = self.sentinels[0].ask("SENTINEL MASTER", "main")["port"]
        return next(node for node in self.nodes.values() if node.resp == port)

    def wait_whole(self, within):
        Cluster.wait(self, self._complaint, within)

    def _complaint(self):
        try:
            primary = self.leader()
            views = [sentinel.ask("SENTINEL MASTER", "main") for sentinel in self.sentinels]
            roles = {node: node.ask("INFO", "replication") for node in self.nodes.values()}
        except redis.RedisError as error:
            return str(error)
        if any(
            (view["flags"], view["port"], view["num-slaves"], view["num-other-sentinels"])
            != ("master", primary.resp, 2, 2)
            for view in views
        ):
            return "the Sentinels do not agree"
        if roles.pop(primary).get("min_slaves_good_slaves") != 2 or any(
            role.get("master_link_status") != "up" for role in roles.values()
        ):
            return "a replica does not follow the primary"
        return ""
