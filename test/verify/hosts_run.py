# SPDX-License-Identifier: Apache-2.0
"""The cluster, the faults and the measurements of ./dev verify hosts.

hosts.py starts this program in new mount and process namespaces. However it ends, the kernel then
removes its processes, its disks and its network. All results go into a journal as they arise.
"""

import collections
import contextlib
import itertools
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time

import machine
from client import Client
from cluster import free_port
from endurance_clients import STALLED_AFTER
from endurance_run import Faults, Journal
from hosts_rows import ROWS, STEP_SECONDS, Ticks
from loop_disk import run
from network import Network, inside
from node_metrics import metric
from redis_servers import Nodes, connect, haproxy_configuration, wait
from verify_servers import Defect, count_unequal

NODE_SETTINGS = {"consensus.preset": "production"}
CLIENT_HOST = 4
NETWORK_DELAY = 0.0005  # seconds in each direction
SYNC_SECONDS, SLOW_SYNC_SECONDS = 0.002, 0.05
DISK_BYTES = 256 << 20
FREE_BYTES_BELOW_RESERVE = 40 << 20  # the reserve of such a disk is at least 64 MiB
RELOAD_SECONDS = 12  # longer than hard-stop-after in haproxy.cfg
TICK_SECONDS = 0.2
SAMPLE_SECONDS = 0.05


class HostFaults(Faults):
    """Each method gets the victim, and is a context manager, which repairs its fault on exit."""

    def __init__(self, site):
        super().__init__({node: node for node in site.nodes}, site.network)
        self.site = site

    def drop_packets(self, victim):
        return self._separate(victim, range(1, CLIENT_HOST + 1))

    def cut_off(self, victim):
        return self._separate(victim, range(1, CLIENT_HOST))

    def slow_disk(self, victim):
        return self._delay_syncs(victim, SLOW_SYNC_SECONDS)

    def hang_disk(self, victim):
        return self._delay_syncs(victim, 3_600)

    @contextlib.contextmanager
    def fill_disk(self, victim):
        """Like a runaway log, the ballast also takes the space that the node frees."""
        ballast, has_ended = victim.data.with_name("ballast"), threading.Event()

        def grow(file):
            excess = shutil.disk_usage(victim.data).free - FREE_BYTES_BELOW_RESERVE
            if excess > 0:
                os.posix_fallocate(file.fileno(), ballast.stat().st_size, excess)

        def keep_growing(file):
            while not has_ended.wait(0.1):
                with contextlib.suppress(OSError):  # the node may have taken the space first
                    grow(file)

        with open(ballast, "wb") as file:
            grow(file)
            thread = threading.Thread(target=keep_growing, args=(file,))
            thread.start()
            try:
                yield
            finally:
                has_ended.set()
                thread.join()
        free, reserve = (metric(victim, f"quorate_disk_{n}_bytes") for n in ("free", "reserve"))
        if free >= reserve:
            raise Defect(f"{free} bytes were free, which is not below the reserve of {reserve}")
        ballast.unlink()

    def _separate(self, victim, hosts):
        links = itertools.permutations(hosts, 2)
        return self.partition(*(link for link in links if victim.number in link))

    @contextlib.contextmanager
    def _delay_syncs(self, victim, seconds):
        self.site.machines[victim].make_syncs_take(seconds)
        yield
        self.site.machines[victim].make_syncs_take(SYNC_SECONDS)


Fault = collections.namedtuple("Fault", "title inject")
FAULTS = {
    "killed": Fault("killed", HostFaults.kill),
    "paused": Fault("paused", HostFaults.pause),
    "dropped": Fault("packets dropped", HostFaults.drop_packets),
    "cut-off": Fault("cut off from its peers", HostFaults.cut_off),
    "slow-disk": Fault("slow disk", HostFaults.slow_disk),
    "hung-disk": Fault("hung disk", HostFaults.hang_disk),
    "full-disk": Fault("disk below its reserve", HostFaults.fill_disk),
}


class CloudNodes(Nodes):
    """Each node has its own small file system in memory."""

    def _make(self, number, data=None):
        disk = self.directory.with_name(f"disk{number}")
        disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "disk", disk)
        node = super()._make(number, disk / "data")

        def open_socket(_, seconds):
            return socket.create_connection((node.host, node.http), seconds)

        node.client = lambda timeout=5.0: Client(node.http, timeout, open_socket)
        return node


class Site:
    """Three nodes and HAProxy, and all that the rows share."""

    def __init__(self, plan, directory, network):
        self.directory, self.network, self.celery = directory, network, plan["celery"]
        self.cluster = CloudNodes(directory, NODE_SETTINGS, network=network)
        self.nodes, self.victim = self.cluster.servers, None
        shim = machine.build(directory)
        self.machines = {node: machine.Machine(node, shim) for node in self.nodes}
        for each in self.machines.values():
            each.make_syncs_take(SYNC_SECONDS)
        self.cluster.start()
        self.port = free_port()
        self.proxy = self._start_haproxy()
        self.redis_addresses = [f"{node.host}:{node.resp}" for node in self.nodes]
        self.environment = {
            **os.environ,
            "QUORATE_NODES": ",".join(f"{node.host}:{node.http}" for node in self.nodes),
            "CONCORD_NODES": ",".join(self.redis_addresses),
        }
        self.ticks = Ticks(self)
        self.archived_workloads = []  # the restored archive must agree with their ledgers

    def _start_haproxy(self):
        path = self.directory / "haproxy.cfg"
        path.write_text(haproxy_configuration(self.nodes, self.port))
        with open(self.directory / "haproxy.log", "w") as log:
            proxy = subprocess.Popen(
                ["haproxy", "-W", "-db", "-f", path],
                env={**os.environ, "QUORATE_COMPOSE": "yes"},  # turns off the TLS of its checks
                stdout=log,
                stderr=log,
            )
        wait(connect(self.port).ping, "HAProxy reaches no node")
        return proxy


class Run:
    def __init__(self, plan, site, journal):
        self.plan, self.site, self.journal = plan, site, journal
        # A row that fails is removed, and the others go on.
        self.rows = {name: ROWS[name].make(site, name) for name in plan["rows"]}
        self.progress = {name: row.progress() for name, row in self.rows.items()}
        self.progressed_at = dict.fromkeys(self.rows, time.monotonic())
        self.longest_pauses = collections.defaultdict(float)
        self.stopping = threading.Event()

    def serve(self):
        steps = [(name, row.step, STEP_SECONDS) for name, row in self.rows.items() if row.step]
        threads = [self.repeat(*each) for each in steps]
        threads.append(self.repeat("the input", self.site.ticks.step, TICK_SECONDS))
        monitor = self.repeat("the monitor", self.sample, SAMPLE_SECONDS)
        self.wait_for_progress()
        self.site.proxy.send_signal(signal.SIGUSR2)  # as `systemctl reload` does
        time.sleep(RELOAD_SECONDS)
        self.wait_for_progress()
        # A kill would close the connections that the reload has left behind, and hide a defect.
        faults = sorted(self.plan["faults"], key=lambda fault: fault != "dropped")
        for fault, number in itertools.product(faults, self.plan["victims"]):
            self.measure(fault, self.site.nodes[number - 1])
        self.stopping.set()
        for thread in [*threads, monitor]:
            thread.join(STALLED_AFTER)

    def measure(self, fault, victim):
        """The pauses include the return of the victim."""
        self.site.victim = victim
        time.sleep(1)  # the inputs leave the victim
        self.longest_pauses.clear()
        with FAULTS[fault].inject(HostFaults(self.site), victim):
            time.sleep(self.plan["seconds"])
        self.site.cluster.wait_caught_up(STALLED_AFTER)
        self.wait_for_progress()
        pauses = {name: round(self.longest_pauses[name], 1) for name in list(self.rows)}
        self.journal.write("pauses", fault=fault, victim=victim.number, pauses=pauses)
        worst = ", ".join(f"{n} {s} s" for n, s in collections.Counter(pauses).most_common(4))
        self.journal.note("fault", f"node {victim.number}, {FAULTS[fault].title}: {worst}")
        if any(map(count_unequal, self.site.nodes)):
            raise Defect("the replicas have unequal digests")

    def repeat(self, name, action, seconds):
        def loop():
            with self.journal.catching(name):
                while not self.stopping.wait(seconds):
                    action()
                return
            self.rows.pop(name, None)

        thread = threading.Thread(target=loop, daemon=True)
        thread.start()
        return thread

    def sample(self):
        for name, row in list(self.rows.items()):
            if (progress := row.progress()) != self.progress[name]:
                now = time.monotonic()
                pause = now - self.progressed_at[name]
                self.longest_pauses[name] = max(self.longest_pauses[name], pause)
                self.progress[name], self.progressed_at[name] = progress, now
            elif row.process and (code := row.process.poll()) is not None:
                self.fail_row(name, f"it has exited with code {code}")
            elif time.monotonic() > self.progressed_at[name] + STALLED_AFTER:
                self.fail_row(name, f"it has made no progress for {STALLED_AFTER} s")

    def fail_row(self, name, reason):
        self.rows.pop(name, None)
        self.journal.note("failure", f"{name}: {reason}")

    def wait_for_progress(self):
        begin = time.monotonic()
        wait(
            lambda: all(self.progressed_at[name] > begin for name in list(self.rows)),
            "the monitor has stopped",
            2 * STALLED_AFTER,
        )

    def judge(self):
        for name, row in self.rows.items():
            with self.journal.catching(f"the ledger of {name}"):
                self.journal.write("checked", row=name, remark=row.check())


def main():
    """The argument is a directory with plan.json."""
    assert os.getpid() == 1, "hosts.py must start this program"
    directory = pathlib.Path(sys.argv[1])
    plan = json.loads((directory / "plan.json").read_text())
    journal = Journal(directory / "journal.jsonl", "hosts")
    run("mount", "-t", "tmpfs", "hosts", "/run")  # for the names of network namespaces
    with (
        journal.catching("the run"),
        Network(CLIENT_HOST, NETWORK_DELAY) as network,
        inside(network.namespace(CLIENT_HOST)),
    ):
        hosts = Run(plan, Site(plan, directory, network), journal)
        hosts.serve()
        hosts.judge()
        journal.write("finished")


if __name__ == "__main__":
    main()
