# SPDX-License-Identifier: Apache-2.0
"""The cluster, the faults and the measurements of ./dev verify endurance.

endurance.py starts this program in new mount and process namespaces. However it ends, the kernel
then removes its processes and its network. All results go into a journal as they arise.
"""

import collections
import contextlib
import itertools
import json
import math
import os
import pathlib
import re
import shutil
import subprocess
import sys
import threading
import time
import traceback

import access
from cluster import BINARY, Cluster
from endurance_clients import (
    STALLED_AFTER,
    Backlog,
    Cache,
    Connection,
    KeyedStreamJob,
    Keys,
    Locks,
    Queue,
    StreamJob,
    VolatileKeys,
)
from loop_disk import run
from network import Network, inside
from redis_servers import ROOT_TOKEN, SETTINGS, BalancedNodes
from redis_together import Application, declaration
from spill import SPILL_EVERYTHING, spilled_bytes
from verify_servers import Defect, count_unequal

# With small logs, the disk use reaches its bound within minutes, even at a moderate load.
NODE_SETTINGS = {
    "consensus.preset": "production",
    "loop.io_threads": 2,
    "storage.snapshot_log_bytes": "1MiB",
    **SPILL_EVERYTHING,
}
STEP_SECONDS = 0.2
# Seconds. A long outage outlasts the 10 s for which a node waits for a leader.
SHORT, LONG = 4, 12
INTERVAL_MIN, INTERVAL_MAX = 15, 180

# A fault has a method of Faults, and the arguments for it. A restart would hide a leak, so node 1
# is never restarted, and the archiver and the stream worker only at the beginning.
Fault = collections.namedtuple("Fault", "name method arguments seconds")
FIRST_FAULTS = [
    Fault("kill the stream worker", "kill", ["stream worker"], SHORT),
    Fault("kill the archiver and node 3", "kill", ["node 3", "archiver"], SHORT),
]
FAULTS = [
    Fault("isolate node 1", "partition", [(1, 2), (2, 1), (1, 3), (3, 1)], LONG),
    Fault("kill node 2", "kill", ["node 2"], SHORT),
    Fault("pause node 3", "pause", ["node 3"], LONG),
    Fault("drop the packets from node 2", "partition", [(2, 1), (2, 3)], SHORT),
    Fault("kill nodes 2 and 3", "kill", ["node 2", "node 3"], LONG),
    Fault("pause node 1", "pause", ["node 1"], SHORT),
    Fault("wipe node 3", "wipe", ["node 3"], SHORT),
    Fault("isolate node 2", "partition", [(2, 1), (1, 2), (2, 3), (3, 2)], LONG),
    Fault("cut the link of nodes 1 and 3", "partition", [(1, 3), (3, 1)], SHORT),
    Fault("restart node 2 gracefully", "restart", ["node 2"], SHORT),
]
LAST_FAULT = Fault(
    "kill everything", "kill", ["node 1", "node 2", "node 3", "archiver", "stream worker"], SHORT
)


def schedule(seconds):
    """Returns pairs of a time and a fault. The last third repeats the faults of the middle third,
    so that their peaks are comparable."""
    third = seconds / 3
    count = int(max(1, third // INTERVAL_MAX, min(len(FAULTS), third // INTERVAL_MIN)))
    faults = [*itertools.islice(itertools.chain(FIRST_FAULTS, itertools.cycle(FAULTS)), 2 * count)]
    return [
        ((index + 0.25) * third / count, fault)
        for index, fault in enumerate(faults + faults[count:])
    ]


def run_cli(*words, environment=None, binary=BINARY):
    done = subprocess.run(
        [binary, *words],
        env=environment,
        text=True,
        check=False,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    if done.returncode != 0:
        raise Defect(f"quorate {' '.join(map(str, words))}: {done.stdout}")
    return done.stdout


def check_restore(archive, workloads, directory):
    """Restores an archive into a new cluster, and compares that with the ledgers."""
    run_cli("backup", "verify", archive)
    directory.mkdir()
    with Cluster(directory, 1, {**SETTINGS, **access.secured(directory)}) as cluster:
        node = cluster.nodes[1]
        node.token = access.ROOT
        cluster.start()
        target = "--node", f"127.0.0.1:{node.http}", "--token", node.token
        run_cli("restore", archive, *target, "--timeout", "60s")
        for workload in workloads:
            workload.check_stored(Connection([node], 0))


def process_usage(pid):
    """Returns the peak memory since the last call, and the descriptors, including the children."""
    usage, folder = collections.Counter(), pathlib.Path(f"/proc/{pid}")
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        if peak := re.search(r"VmHWM:\s*(\d+)", (folder / "status").read_text()):
            usage.update(memory=int(peak[1]) << 10, descriptors=len(os.listdir(folder / "fd")))
            (folder / "clear_refs").write_text("5")  # resets the peak
        for thread in (folder / "task").iterdir():
            for child in (thread / "children").read_text().split():
                usage.update(process_usage(child))
    return usage


def disk_usage(directory):
    sizes = {}  # by inode, because a file may be renamed meanwhile
    for folder, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                status = os.stat(os.path.join(folder, name))
                sizes[status.st_ino] = status.st_blocks * 512
    return sum(sizes.values())


class Daemon:
    """A command that runs beside the cluster, and keeps its files in `data`."""

    def __init__(self, words, environment, data, log, binary=BINARY):
        self.words, self.environment, self.data, self.log = words, environment, data, log
        self.binary = binary
        self.start()

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", self.binary, *self.words],
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def kill(self):
        self.process.kill()
        self.process.wait()


class Faults:
    """Each method is a context manager, which repairs its fault on exit."""

    def __init__(self, programs, network):
        self.programs, self.network = programs, network

    @contextlib.contextmanager
    def kill(self, *names):
        for name in names:
            self.programs[name].kill()
        yield
        for name in names:
            self.programs[name].start()

    @contextlib.contextmanager
    def wipe(self, name):
        with self.kill(name):
            shutil.rmtree(self.programs[name].data)
            yield

    @contextlib.contextmanager
    def restart(self, name):
        if code := self.programs[name].stop():
            raise Defect(f"{name} has stopped with code {code}")
        yield
        self.programs[name].start()

    @contextlib.contextmanager
    def pause(self, name):
        self.programs[name].pause()
        yield
        self.programs[name].resume()

    @contextlib.contextmanager
    def partition(self, *links):
        for source, target in links:
            self.network.drop(source, target)
        yield
        self.network.heal()


class Journal:
    """One line of JSON for each event. Threads may share it."""

    def __init__(self, path, name="endurance"):
        self.name = name
        self.file, self.begin = open(path, "ab", buffering=0), time.monotonic()
        self.has_failure = False

    def now(self):
        return time.monotonic() - self.begin

    def write(self, kind, **fields):
        event = {"kind": kind, "at": round(self.now(), 2), **fields}
        self.file.write(json.dumps(event).encode() + b"\n")

    def note(self, kind, text):
        self.write(kind, text=text)
        print(
            f"{self.name}: {time.strftime('%T')}, minute {self.now() / 60:.1f}: {kind}: {text}",
            flush=True,
        )

    @contextlib.contextmanager
    def catching(self, subject):
        """Records an exception of the body as a failure, and suppresses it."""
        try:
            yield
        except Exception as error:
            self.has_failure = True
            self.note("failure", f"{subject}: {error!r}")
            traceback.print_exc()


class Run:
    def __init__(self, plan, directory, nodes, journal):
        self.seconds, self.directory = plan["minutes"] * 60, directory
        self.nodes, self.journal = nodes, journal
        self.archive, self.whole_archive = directory / "archive", directory / "whole-archive"
        self.whole_archive.mkdir()
        self.addresses = ",".join(f"{node.host}:{node.http}" for node in nodes.servers)
        self.environment = {
            **os.environ,
            "QUORATE_NODES": self.addresses,
            "QUORATE_TOKEN": ROOT_TOKEN,
            "QUORATE_TLS_AUTHORITY": nodes.authority,
        }
        self.programs = {f"node {node.number}": node for node in nodes.servers}
        self.programs |= {"archiver": self.start_archiver(), "stream worker": self.start_job()}
        self.applications = [
            Application(name, command, nodes, directory / name)
            for name, command in plan["frameworks"].items()
        ]
        credentials = {"tls_authority": nodes.authority, "token": ROOT_TOKEN}
        run_cli(*VolatileKeys.CREATE, environment=self.environment)
        self.jobs = [StreamJob(self.connect(0)), KeyedStreamJob(self.connect(2))]
        self.workloads = [
            *(Keys(f"keys {home + 1}", self.connect(home)) for home in range(3)),
            Backlog(self.connect(0)),
            Locks(self.connect(1)),
            Queue(self.addresses, **credentials),
            *self.jobs,
            Cache([*map(self.connect, range(3))], self.addresses, **credentials),
            VolatileKeys([self.connect(home, "pages") for home in range(3)]),
        ]
        self.stopping = threading.Event()
        self.progress = {}  # for each workload, its count and the time at which that last changed

    def connect(self, home, keyspace=None):
        return Connection(
            self.nodes.servers,
            home,
            keyspace,
            ssl_ca_certs=self.nodes.authority,
            password=ROOT_TOKEN,
        )

    def start_archiver(self):
        """The archive reaches its full size within the first third."""
        period = math.ceil(self.seconds / 18)
        return Daemon(
            [
                "backup",
                "follow",
                self.archive,
                "--base-every",
                f"{period}s",
                "--keep",
                f"{3 * period}s",
            ],
            self.environment,
            self.archive,
            self.directory / "archiver.log",
        )

    def start_job(self):
        checkpoints = self.directory / "checkpoints"
        checkpoints.mkdir()
        for job in StreamJob, KeyedStreamJob:
            script = self.directory / f"{job.SUMS}.sql"
            script.write_text(job.SCRIPT)
            run_cli("stream", "submit", script, "--interval", "1s", environment=self.environment)
        ports = ",".join(f"{node.host}:{node.resp}" for node in self.nodes.servers)
        return Daemon(
            [
                "stream",
                "worker",
                "--cluster",
                ports,
                "--checkpoints",
                checkpoints,
                "--slots",
                "2",
                "--python",
                sys.executable,
            ],
            self.environment,
            checkpoints,
            self.directory / "stream-worker.log",
        )

    # ---- under load

    def serve(self):
        for application in self.applications:
            application.wait_for(1)
            application.producer.goal = math.inf
        self.journal.begin = time.monotonic()
        threads = [self.repeat(each.name, each.step, STEP_SECONDS) for each in self.workloads]
        threads.append(self.repeat("the monitor", self.sample, 1))
        for at, fault in [*schedule(self.seconds), (self.seconds, LAST_FAULT)]:
            self.supervise_until(lambda: self.journal.now() >= at)
            self.inject(fault)
        before = self.counts()
        self.supervise_until(
            lambda: all(
                count > before[name] + StreamJob.WINDOW for name, count in self.counts().items()
            )
        )
        self.stopping.set()
        for thread in threads:
            thread.join()
        for application in self.applications:
            application.producer.stop()

    def repeat(self, name, action, seconds):
        def loop():
            with self.journal.catching(name):
                while not self.stopping.is_set():
                    due = time.monotonic() + seconds
                    action()
                    self.stopping.wait(due - time.monotonic())

        thread = threading.Thread(target=loop, daemon=True)
        thread.start()
        return thread

    def inject(self, fault):
        self.check_digests()
        self.journal.note("fault", fault.name)
        with getattr(Faults(self.programs, self.nodes.network), fault.method)(*fault.arguments):
            time.sleep(fault.seconds)
        self.nodes.wait_caught_up(STALLED_AFTER)
        self.journal.write("recovered")

    def supervise_until(self, is_done):
        while not self.journal.has_failure:
            self.check_processes()
            if is_done():
                return
            time.sleep(0.5)
        raise Defect("stopped after the first failure")

    def check_processes(self):
        for name, program in self.programs.items():
            if (code := program.process.poll()) is not None:
                raise Defect(f"{name} has ended with code {code}")
        for application in self.applications:
            if application.restarts():
                raise Defect(f"the worker of {application.name} has ended")
        if "died of signal" in self.programs["stream worker"].log.read_text():
            raise Defect("the stream job has crashed")

    def check_digests(self):
        if any(map(count_unequal, self.nodes.servers)):
            raise Defect("the replicas have unequal digests")

    def counts(self):
        """Returns the steps of each workload, and the jobs that each framework has run."""
        jobs = {
            each.name: (each.directory / "ran").stat().st_size // len("job-0000001\n")
            for each in self.applications
        }
        return {each.name: each.steps for each in self.workloads} | jobs

    def sample(self):
        counts, now = self.counts(), self.journal.now()
        usage = {
            name: {**process_usage(each.process.pid), "disk": disk_usage(each.data)}
            for name, each in self.programs.items()
        }
        latencies = {
            each.name: [each.latencies.popleft() for _ in range(len(each.latencies))]
            for each in self.workloads
        }
        self.journal.write("sample", counts=counts, usage=usage, latencies=latencies)
        self.link_archive()
        for name, count in counts.items():
            previous, since = self.progress.get(name, (None, now))
            if count != previous:
                self.progress[name] = count, now
            elif now - since > STALLED_AFTER:
                raise Defect(f"{name} has made no progress for {STALLED_AFTER} s")

    def link_archive(self):
        """Preserves the first base backup and all log files, which the archiver deletes later."""
        files = list(self.archive.glob("log-*.ql"))
        if not any(self.whole_archive.glob("base-*.qb")):
            files += sorted(self.archive.glob("base-*.qb"))[:1]
        for file in files:
            with contextlib.suppress(FileExistsError, FileNotFoundError):
                os.link(file, self.whole_archive / file.name)

    # ---- after the load

    def judge(self):
        for application in self.applications:
            with self.check(f"every job of {application.name} has run"), application:
                if complaint := application.check().complaint:
                    raise Defect(complaint)
        with self.check("every node agrees with the ledger"):
            for job in self.jobs:
                job.wait_for_sums(job.steps)
            for workload, home in itertools.product(self.workloads, range(3)):
                workload.check_stored(self.connect(home))
        with self.check("the backlog is on disk"):
            for node in self.nodes.servers:
                if spilled_bytes(node) < 0.9 * Backlog.LENGTH * Backlog.JOB_BYTES:
                    raise Defect(f"node {node.number} has spilled {spilled_bytes(node)} bytes")
        self.check_processes()
        self.programs["stream worker"].kill()
        self.programs["archiver"].kill()
        with self.check("the replicas are equal"):
            self.nodes.wait_healthy(STALLED_AFTER)
            self.check_digests()
        with self.check("the archive restores"):
            run_cli("backup", "follow", self.archive, "--once", environment=self.environment)
            check_restore(self.archive, self.workloads, self.directory / "restored")
        with self.check("the first base backup and the whole log restore"):
            self.link_archive()
            shutil.copy(self.archive / "archived", self.whole_archive)
            check_restore(self.whole_archive, self.workloads, self.directory / "whole-restored")

    @contextlib.contextmanager
    def check(self, claim):
        with self.journal.catching(f"the check that {claim}"):
            yield
            self.journal.note("checked", claim)


def main():
    """The argument is a directory with plan.json."""
    assert os.getpid() == 1, "endurance.py must start this program"
    directory = pathlib.Path(sys.argv[1])
    plan = json.loads((directory / "plan.json").read_text())
    journal = Journal(directory / "journal.jsonl")
    run("mount", "-t", "tmpfs", "endurance", "/run")  # for the names of network namespaces
    os.environ["NO_RESULTS"] = "yes"  # huey would keep the result of each job for ever
    with journal.catching("the run"), Network(4) as network, inside(network.namespace(4)):
        declarations = "".join(map(declaration, plan["frameworks"]))
        nodes = BalancedNodes(directory, declarations, NODE_SETTINGS, network).start()
        endurance = Run(plan, directory, nodes, journal)
        endurance.serve()
        endurance.judge()
        journal.write("finished")


if __name__ == "__main__":
    main()
