#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench backlog: three nodes with a memory limit of 128 MiB hold a backlog that is ten times
as large, with the default settings for spilling.

    bullmq, sidekiq, celery, rq
            the real library fills the nodes until it is refused, and drains them through ten kills
    heap    the peak heap of a node in a fill, a snapshot, a replay, a transfer and a restore
    cpu     the CPU time of the nodes to fill and drain a list, against the same data in memory
    reads   the reads that wait for the disk, after the page cache was dropped
    random  the cost of reads and overwrites of random keys, if five sixths of them are on disk
    stalls  the longest PING while commands read from a disk that needs 1 ms for each read

Every job has a checksum, and results are not kept. The disk needs 25 GB of free space.
"""

import argparse
import contextlib
import itertools
import multiprocessing
import os
import pathlib
import random
import re
import shutil
import subprocess
import tempfile
import threading
import time

import redis
from valkey import ROOT

# valkey.py has added the folders of these modules to the path.
from cluster import BINARY, Cluster
from machine import Machine, build
from node_metrics import changes_of_leaders, metric
from redis_flows import FRAMEWORKS, Program
from redis_servers import wait
from spill import drop_page_cache, limit_memory, spilled_bytes
from usage import cpu_seconds

MIB = 1 << 20
JOB_BYTES, BATCH, KILLS = 2_048, 256, 10
NOISE = random.Random(0).randbytes(MIB)
LIBRARIES = "bullmq", "sidekiq", "celery", "rq"
WITHIN = 600
# BullMQ takes up to 90 s to queue a job again whose worker has lost the reply that contained it.
IDLE_SECONDS_MAX = 120


def report(name, value):
    print(f"{name:58}{value}", flush=True)


def connect(node):
    return redis.Redis(port=node.resp, protocol=2, socket_timeout=WITHIN, retry=None)


def job(number):
    begin = number * 7_919 % (MIB - JOB_BYTES)
    return b"%08d" % number + NOISE[begin : begin + JOB_BYTES - 8]


def push(client, count):
    for first in range(0, count, BATCH):
        client.lpush("jobs", *map(job, range(first, first + BATCH)))


def drain(client, count):
    for first in range(0, count, BATCH):
        assert client.rpop("jobs", BATCH) == list(map(job, range(first, first + BATCH)))


def heap_bytes(pid):
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"RssAnon:\s+(\d+)", status)[1]) << 10


def disk_read_bytes(pid):
    counters = pathlib.Path(f"/proc/{pid}/io").read_text()
    return int(re.search(r"^read_bytes: (\d+)", counters, re.M)[1])


def watch_pings(port, stop, longest):
    client = redis.Redis(port=port, protocol=2, socket_timeout=WITHIN, retry=None)
    client.ping()
    longest.value = 0
    while not stop.wait(0.001):
        begun = time.monotonic()
        client.ping()
        longest.value = max(longest.value, time.monotonic() - begun)


class Bench:
    def __init__(self, options, directory):
        self.limit, self.directory = options.memory * MIB, pathlib.Path(directory)
        self.count = 10 * self.limit // JOB_BYTES // BATCH * BATCH
        self.cgroup = options.cgroup

    def cluster(self, count=3, limit=None, name="nodes"):
        settings = {"cluster.partitions": 1, "memory.state_max": limit or self.limit}
        cluster = Cluster(self.directory / name, count, settings)
        for node in cluster.nodes.values() if self.cgroup and not limit else ():
            limit_memory(node, self.cgroup / f"{name}{node.number}", 2 * self.limit)
        return cluster

    def library(self, name):
        folder = self.directory / name
        folder.mkdir()
        environment = {"WITHOUT_FORK": "1", "WITHOUT_RESULTS": "1", "BATCH": "100"}
        with (
            self.cluster() as cluster,
            Program(FRAMEWORKS[name](), folder, **environment) as program,
        ):
            nodes = list(cluster.start().nodes.values())
            ports = [node.resp for node in nodes]
            program.start("fill", ports).wait()
            output = (folder / "fill.log").read_text()
            assert "maxmemory" in output, output[-2_000:]
            jobs = set(re.findall(r"^\+(job\d+)$", output, re.M))
            memory = connect(nodes[0]).info("memory")
            backlog = (memory["used_memory"] + memory["spilled_bytes"]) / self.limit
            report(f"{name}: backlog in memory limits", f"{backlog:.1f} ({len(jobs)} jobs)")
            for first in range(len(ports)):
                program.supervise_worker(ports[first:])
            self.drain_through_kills(cluster, program, len(jobs))
            runs = program.runs()
            missing = jobs - runs.keys()
            # RQ does not queue a job again whose worker has lost its connection.
            stored = len(connect(nodes[0]).keys("rq:job:*"))
            report(
                f"{name}: jobs lost or damaged in a drain with {KILLS} kills",
                max(0, len(missing) - stored) + runs["damaged"],
            )
            if stored:
                report(f"{name}: jobs that are stored, but have not run", min(stored, len(missing)))

    @staticmethod
    def drain_through_kills(cluster, program, count):
        """Every second kill hits the leader. The drain has ended when no job runs any more."""
        kills, done, progressed_at = 0, 0, time.monotonic()
        while done < count and time.monotonic() - progressed_at < IDLE_SECONDS_MAX:
            time.sleep(2 + count / 100_000)
            now_done = len(set((program.directory / "ran").read_bytes().split()))
            if now_done > done:
                done, progressed_at = now_done, time.monotonic()
            if kills < KILLS and done >= count * (kills + 1) // (2 * KILLS):
                victim = cluster.followers()[0] if kills % 2 else cluster.leader()
                victim.kill()
                victim.start()
                cluster.wait_caught_up(WITHIN)
                kills, progressed_at = kills + 1, time.monotonic()
        assert kills == KILLS, f"the drain has ended after {kills} kills{program.logs()}"

    @contextlib.contextmanager
    def reporting_heap(self, phase, processes):
        """`processes` returns the processes to watch."""
        peak, stop = [0], threading.Event()

        def watch():
            while not stop.wait(0.02):
                for process in processes():
                    with contextlib.suppress(OSError, TypeError, AttributeError):  # it has ended
                        peak[0] = max(peak[0], heap_bytes(process.pid))

        watcher = threading.Thread(target=watch, daemon=True)
        watcher.start()
        yield
        stop.set()
        watcher.join()
        report(f"peak heap in {phase}, in memory limits", f"{peak[0] / self.limit:.2f}")

    def heap(self):
        backup = self.directory / "backup.qb"
        with self.cluster() as cluster:
            nodes = cluster.start().nodes

            def servers():
                return [node.process for node in nodes.values()]

            with self.reporting_heap("a fill", servers):
                push(connect(nodes[1]), self.count)
            with self.reporting_heap("a snapshot and a backup", servers):
                self.take_snapshot(cluster)
                subprocess.run(
                    [BINARY, "backup", backup, "--force", "--node", f"127.0.0.1:{nodes[1].http}"],
                    check=True,
                    capture_output=True,
                )
            for phase in ("a replay", "a transfer"):
                node = cluster.followers()[0]
                node.kill()
                if phase == "a transfer":
                    shutil.rmtree(node.data)
                with self.reporting_heap(phase, servers):
                    node.start()
                    cluster.wait_healthy(WITHIN)
                report(
                    f"CPU seconds of {phase} for each GB",
                    f"{cpu_seconds(node.process) / (self.count * JOB_BYTES / 1e9):.1f}",
                )
        with self.cluster(1) as cluster:
            node = cluster.start().nodes[1]
            restore = subprocess.Popen(
                [BINARY, "restore", backup, "--node", f"127.0.0.1:{node.http}"],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            with self.reporting_heap("a restore", lambda: [node.process, restore]):
                assert restore.wait() == 0
            drain(connect(node), self.count)
        backup.unlink()

    @staticmethod
    def take_snapshot(cluster):
        """Lets the log grow until every node has taken a snapshot."""

        def counts():
            return [
                metric(node, "quorate_node_snapshots_taken_total") for node in cluster.running()
            ]

        client, before = connect(cluster.leader()), counts()
        while any(now == then for now, then in zip(counts(), before)):
            for _ in range(16):
                client.set("ballast", NOISE[: MIB // 4])
        client.delete("ballast")

    def cpu(self):
        seconds = []
        for limit in (None, 20 * self.limit):
            with self.cluster(limit=limit) as cluster:
                client = connect(cluster.start().leader())
                push(client, self.count)
                assert (spilled_bytes(cluster.nodes[1]) == 0) == bool(limit)
                drain(client, self.count)
                cluster.wait_healthy(WITHIN)
                seconds.append(sum(cpu_seconds(node.process) for node in cluster.running()))
        report(
            "CPU time to fill and drain, against the same in memory",
            f"{seconds[0] / seconds[1]:.2f} ({seconds[0]:.1f} s, {seconds[1]:.1f} s)",
        )

    @staticmethod
    @contextlib.contextmanager
    def reporting_reads(node, name, divisor=1):
        def blocking_reads():
            time.sleep(0.2)  # for the next update of the metrics
            return metric(node, "quorate_state_blocking_reads_total")

        drop_page_cache(node)
        before = blocking_reads()
        yield
        report(f"blocking reads for {name}", f"{(blocking_reads() - before) / divisor:.2f}")

    def reads(self):
        folder, count = self.directory / "reads", 5_000
        folder.mkdir()
        with (
            self.cluster(1) as cluster,
            Program(FRAMEWORKS["sidekiq"](), folder, BATCH="100") as program,
        ):
            node = cluster.start().nodes[1]
            client = connect(node)
            self.set_strings(client, count)
            fill = program.start("fill", [node.resp])
            wait(lambda: spilled_bytes(node) > self.limit, "nothing has spilled", WITHIN)
            fill.terminate()
            with self.reporting_reads(node, "SCAN, EXISTS, TTL and LLEN"):
                keys = list(client.scan_iter("key*", 1_000))
                assert len(keys) == count == client.exists(*keys) and client.llen("queue:default")
                assert {client.ttl(key) for key in keys} == {-1}
            with self.reporting_reads(node, "100 jobs of Sidekiq", count / 100):
                worker = program.start("work", [node.resp])
                wait(lambda: len(program.runs()) >= count, "the jobs have not run", WITHIN)
                worker.terminate()

    @staticmethod
    def set_strings(client, count, prefix="key"):
        """They are written in random order, so that no two neighbours are adjacent on disk."""
        with client.pipeline(transaction=False) as pipeline:
            for number in random.Random(0).sample(range(count), count):
                pipeline.set(f"{prefix}{number}", os.urandom(JOB_BYTES))
            pipeline.execute()

    def random(self):
        """The page cache is dropped before each row, and a row reads too few keys to refill it."""
        count, size = 5 * self.limit // 1_000, 1_000
        with self.cluster(1) as cluster:
            node = cluster.start().nodes[1]
            client, numbers = connect(node), random.sample(range(count), count)
            for batch in itertools.batched(numbers, BATCH):
                client.mset({f"key{number}": job(number)[:size] for number in batch})
            for name in ("GET", "SET"):
                sample = random.sample(numbers, count // 50)
                drop_page_cache(node)
                seconds, read = cpu_seconds(node.process), disk_read_bytes(node.process.pid)
                for batch in itertools.batched(sample, 100):
                    values = [job(number)[:size] for number in batch]
                    pipeline = client.pipeline(transaction=False)
                    for number, value in zip(batch, values):
                        pipeline.execute_command(name, f"key{number}", *[value] * (name == "SET"))
                    assert pipeline.execute() == (values if name == "GET" else [True] * len(batch))
                micros = (cpu_seconds(node.process) - seconds) / len(sample) * 1e6
                kibibytes = (disk_read_bytes(node.process.pid) - read) / len(sample) / 1_024
                report(
                    f"a random {name} of 1 KB: CPU time, and bytes read from disk",
                    f"{micros:.0f} us, {kibibytes:.1f} KiB",
                )

    def stalls(self):
        cluster, shim = self.cluster(), build(self.directory)
        machines = [Machine(node, shim) for node in cluster.nodes.values()]
        with cluster:
            leader = cluster.start().wait_settled().leader()
            client, keys = connect(leader), [f"key{number}" for number in range(2_000)]
            self.set_strings(client, 4_000)
            self.set_strings(client, 2_000, "expiring")
            expires_at = int(time.time()) + 60
            for number in range(2_000):
                client.expireat(f"expiring{number}", expires_at)
            client.rpush("list", *map(job, range(4_000)))
            client.config_set("maxmemory", 8 * MIB)
            wait(
                lambda: all(spilled_bytes(node) > 15 * MIB for node in cluster.running()),
                "the values have not spilled",
            )
            client.config_set("maxmemory", 0)
            for machine in machines:
                machine.make_cold_reads_take(0.001)
            elections = changes_of_leaders(cluster)
            script = "for n = 2000, 3999 do assert(redis.call('get', 'key' .. n)) end"
            for name, action in {
                "MGET": lambda: all(client.mget(keys)),
                "LREM": lambda: client.lrem("list", 0, "missing") == 0,
                "a script": lambda: client.eval(script, 0) is None,
                "a snapshot": lambda: self.take_snapshot(cluster) or True,
                "mass expiry": lambda: wait(lambda: client.dbsize() == 4_001, "no expiry"),
            }.items():
                self.report_stall(cluster, leader, name, action)
            report("elections with the slow disk", changes_of_leaders(cluster) - elections)

    @staticmethod
    def report_stall(cluster, node, name, action):
        for each in cluster.running():
            drop_page_cache(each)
        stop, longest = multiprocessing.Event(), multiprocessing.Value("d", -1)
        pinger = multiprocessing.Process(target=watch_pings, args=(node.resp, stop, longest))
        pinger.start()
        wait(lambda: longest.value >= 0, "no PING")
        before = metric(node, "quorate_state_blocking_reads_total")
        assert action(), name
        stop.set()
        pinger.join()
        reads = metric(node, "quorate_state_blocking_reads_total") - before
        report(
            f"longest turn with 1 ms for each read, in {name}",
            f"{longest.value * 1_000:.0f} ms ({reads} blocking reads)",
        )


def main():
    parts = *LIBRARIES, "heap", "cpu", "reads", "random", "stalls"
    parser = argparse.ArgumentParser(
        prog="./dev bench backlog",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--only", nargs="+", choices=parts, default=parts, metavar="PART")
    parser.add_argument(
        "--quick",
        dest="memory",
        action="store_const",
        const=24,
        default=128,
        help="use a memory limit of 24 MiB, which says nothing about the heap",
    )
    parser.add_argument(
        "--cgroup",
        type=pathlib.Path,
        metavar="DIRECTORY",
        help="run each node in a child of this memory control group, which allows "
        "it twice its memory limit",
    )
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    options = parser.parse_args()
    options.dir.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=options.dir.resolve()) as directory:
        bench = Bench(options, directory)
        for part in options.only:
            if part in LIBRARIES:
                bench.library(part)
            else:
                getattr(bench, part)()


if __name__ == "__main__":
    main()
