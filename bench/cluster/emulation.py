# SPDX-License-Identifier: Apache-2.0
"""Clusters of Quorate and Valkey in which each node has an emulated core (emulated_core.c)."""

import contextlib
import mmap
import os
import pathlib
import struct
import subprocess
import tempfile
import time

import redis

import machine
from cluster import STEADY, Cluster, free_port
from waiting import wait_until

# All sizes must use the same slowdown, because it affects the CPU caches. Nine saturated nodes then
# need a little more than half of a real core.
SLOWDOWN = 16
# While a cluster grows or balances its leaders, its clocks run fast, which saves waiting.
FAST_FORWARD = 1 / 3
# With this slowdown, the clocks stand practically still.
FROZEN = 1e9
SLOTS = 16384
_PERIOD = struct.Struct("qqd")
_SOURCE = pathlib.Path(__file__).resolve().with_name("emulated_core.c")


class Cores:
    """Sets the speed of all processes that were started with `environment`."""

    def __init__(self, directory):
        # The file is in memory, because a store to a mapped file on a disk may wait for a sync.
        self._file = tempfile.NamedTemporaryFile(dir="/dev/shm")
        self._file.truncate(mmap.PAGESIZE)
        self._control = mmap.mmap(self._file.fileno(), mmap.PAGESIZE)
        self._current, self._period = 0, (0, 0, 1.0)
        self.set_slowdown(1)
        self.environment = {
            "LD_PRELOAD": str(machine.build(directory, _SOURCE)),
            "EMULATED_CORE_CONTROL": self._file.name,
        }

    def set_slowdown(self, slowdown):
        real_begin, emulated_begin, previous = self._period
        now = time.monotonic_ns()
        self._period = now, emulated_begin + int((now - real_begin) / previous), slowdown
        self._current = 1 - self._current
        _PERIOD.pack_into(self._control, 8 + self._current * _PERIOD.size, *self._period)
        self._control[0] = self._current

    @contextlib.contextmanager
    def slowed(self, slowdown):
        self.set_slowdown(slowdown)
        try:
            yield
        finally:
            self.set_slowdown(1)


class EmulatedCluster(Cluster):
    def __init__(self, directory, count, groups, partitions):
        settings = {
            **STEADY,
            "cluster.groups": groups,
            "cluster.partitions": partitions,
            "storage.segment_bytes": "16MiB",
        }
        super().__init__(directory, count, settings)
        self.cores = Cores(directory)
        for node in self.nodes.values():
            node.environment.update(self.cores.environment)

    def grow(self, count):
        """Starts the nodes up to this number, and waits until no replica or leader moves."""
        with self.cores.slowed(FAST_FORWARD):
            if not self.running():
                self.start()
            for number in range(len(self.nodes) + 1, count + 1):
                node = self.prepare(number)
                node.environment.update(self.cores.environment)
                node.start()
            previous, unchanged_polls = None, 0

            def is_settled():
                nonlocal previous, unchanged_polls
                placement = self._placement()
                unchanged_polls = unchanged_polls + 1 if placement == previous else 0
                previous = placement
                return placement is not None and unchanged_polls >= 10

            wait_until(is_settled, 180, 0.2)

    def freeze(self):
        """Stops the nodes and their clocks, so that they use no CPU and notice no pause."""
        for node in self.nodes.values():
            node.pause()
        time.sleep(0.02)  # a node that still ran at this slowdown would sleep for hours
        self.cores.set_slowdown(FROZEN)

    def thaw(self):
        self.cores.set_slowdown(1)
        for node in self.nodes.values():
            node.resume()

    def _placement(self):
        """Returns the leader and the voters of each group, or None while some are missing."""
        status = self.nodes[1].status()
        if status is None or sum(row["ready"] for row in status["nodes"]) < len(self.nodes):
            return None
        groups = status["groups"][1:]
        if any(row["learners"] or not row["leader"] for row in groups):
            return None
        if {voter for row in groups for voter in row["voters"]} != set(self.nodes):
            return None
        return [(row["leader"], row["voters"]) for row in groups]


class ValkeyCluster(contextlib.ExitStack):
    """A Valkey Cluster without replicas, which syncs each write."""

    def __init__(self, directory, count):
        super().__init__()
        self._directory = pathlib.Path(directory)
        self._directory.mkdir()
        self.cores = Cores(directory)
        self.ports = [free_port() for _ in range(count)]

    def start(self):
        bus_ports = [free_port() for _ in self.ports]
        clients = [self._start_node(*ports) for ports in zip(self.ports, bus_ports)]
        for number, client in enumerate(clients):
            first, end = (SLOTS * at // len(clients) for at in (number, number + 1))
            client.execute_command("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
            for port, bus_port in zip(self.ports[:number], bus_ports):
                client.execute_command("CLUSTER", "MEET", "127.0.0.1", port, bus_port)
        for client in clients:
            wait_until(lambda client=client: _is_cluster_up(client))
            client.config_set("hz", 1)  # its periodic work follows a clock that is not emulated

    def _start_node(self, port, bus_port):
        folder = self._directory / str(port)
        folder.mkdir()
        flags = f"--port {port} --cluster-port {bus_port} --cluster-enabled yes --bind 127.0.0.1"
        flags += " --appendonly yes --appendfsync always --logfile log"
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", "valkey-server", *flags.split(), "--save", ""],
            cwd=folder,
            env=os.environ | self.cores.environment,
        )
        self.callback(process.wait)
        self.callback(process.kill)
        client = self.enter_context(redis.Redis("127.0.0.1", port))
        wait_until(lambda: _responds(client))
        return client


def _responds(client):
    try:
        return client.ping()
    except redis.ConnectionError:
        return False


def _is_cluster_up(client):
    return b"cluster_state:ok" in client.execute_command("CLUSTER", "INFO")
