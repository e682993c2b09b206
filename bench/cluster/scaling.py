#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures what a cluster gains when it grows from 3 to 5, 7 and 9 nodes, with an emulated core for
each node. Valkey Cluster is the control. It takes about eleven minutes, and needs an idle host.
"""

import argparse
import concurrent.futures
import contextlib
import json
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time

sys.path += [str(pathlib.Path(__file__).resolve().parents[1] / name) for name in ("", "originals")]

import scaling_report
from cluster import BINARY, Cluster
from emulation import FAST_FORWARD, SLOWDOWN, EmulatedCluster, ValkeyCluster
from recording import Conditions
from results import busy_percent
from scaling_report import RECIPE_GROUPS
from usage import cpu_seconds, loop_seconds

# Real seconds. A run first fills the caches at full speed, and then settles at the emulated speed.
FULL_SPEED_SECONDS, SETTLING_SECONDS, WINDOW_SECONDS = 0.2, 0.5, 1.5
# Emulated seconds under load, in which the balancer moves leaders twice.
BALANCING_SECONDS = 50
# The clients and objects of each load on three nodes, from the MESI report.
CLIENTS = {"locks": 100, "queues": 150, "cache": 200, "set": 50}
LOCKS, QUEUES_PER_NODE = 50, 3
LOW_RATE = 300  # messages a second
COUNTERS = {
    "forwards": "node_forwarded_total",
    "entries": "node_entries_applied_total",
    "syncs": "wal_syncs_total",
    "commands": "node_proposals_total",
}


# ---- one run ------------------------------------------------------------------------------------


def read_counters(cluster):
    """Returns the totals of all nodes, which are asked at the same time."""

    def metrics_of(node):
        with contextlib.closing(node.client(60)) as client:
            return client.get("/metrics").body.decode()

    with concurrent.futures.ThreadPoolExecutor(len(cluster.nodes)) as pool:
        text = "\n".join(pool.map(metrics_of, cluster.nodes.values()))
    return {
        name: sum(map(float, re.findall(rf"^quorate_{metric}(?:{{.*}})? (\S+)$", text, re.M)))
        for name, metric in COUNTERS.items()
    }


def observe_window(cluster):
    """Waits for one window. Returns the growth of the counters, and how many nodes' worth of work
    the cluster has done, if the busiest node counts as one."""
    end = time.monotonic() + WINDOW_SECONDS
    nodes = cluster.nodes.values()
    cpu_before, before = [*map(loop_seconds, nodes)], read_counters(cluster)
    time.sleep(max(end - time.monotonic(), 0))
    used = [loop_seconds(node) - earlier for node, earlier in zip(nodes, cpu_before)]
    after = read_counters(cluster)
    return {name: after[name] - before[name] for name in COUNTERS}, sum(used) / max(used)


def figures_of(per_real_second, slowdown, counts, busy_nodes):
    operations = per_real_second * WINDOW_SECONDS
    per_operation = {name: round(count / operations, 3) for name, count in counts.items()}
    rate = round(per_real_second * slowdown)
    return {"per_second": rate, "busy_nodes": round(busy_nodes, 2), **per_operation}


@contextlib.contextmanager
def started_load(cluster, flags, warm_up, duration):
    addresses = ",".join(f"127.0.0.1:{node.http}" for node in cluster.nodes.values())
    command = f"bench {flags} --node {addresses} --json --developer-name queue"
    command += f" --timeout {10 * SLOWDOWN}s"
    command += f" --warm-up {warm_up * 1000:.0f}ms --duration {duration * 1000:.0f}ms"
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen([BINARY, *command.split()], text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for_line(process, beginning):
    skipped = ""
    for line in process.stderr:
        if line.startswith(beginning):
            return
        skipped += line
    sys.exit(f"bench scaling: the load has failed: {skipped}")


def result_of(process):
    output, errors = process.communicate()
    if process.returncode != 0:
        sys.exit(f"bench scaling: the load has failed: {errors}{output}")
    [load] = json.loads(output)["runs"][0]["loads"]
    if load["errors"] or load["unknown_outcomes"]:
        sys.exit(f"bench scaling: requests have failed: {output}")
    return load


def run_load(cluster, flags, slowdown=SLOWDOWN):
    """Runs a load of `quorate bench`. Its setup and its checks run at full speed."""
    warm_up = FULL_SPEED_SECONDS + SETTLING_SECONDS
    with started_load(cluster, flags, warm_up, WINDOW_SECONDS) as process:
        wait_for_line(process, "warming up")
        time.sleep(FULL_SPEED_SECONDS)
        with cluster.cores.slowed(slowdown):
            wait_for_line(process, "measuring")
            observed = observe_window(cluster)
        return figures_of(result_of(process)["per_second"], slowdown, *observed)


@contextlib.contextmanager
def started_sets(cores, ports, clients, flags):
    """Runs a valkey-benchmark for each port. Yields a function that returns their rate since the
    cores have settled, from the progress that they print four times a second."""
    with contextlib.ExitStack() as stack:
        outputs = []
        for number, port in enumerate(ports):
            share = len(range(number, clients, len(ports)))
            command = f"valkey-benchmark -t set -d 100 -r 2000 -n 10000000 -q -p {port} -c {share}"
            outputs.append(stack.enter_context(tempfile.TemporaryFile("a+")))
            process = stack.enter_context(
                subprocess.Popen([*command.split(), *flags], stdout=outputs[-1])
            )
            stack.callback(process.kill)
        time.sleep(FULL_SPEED_SECONDS)
        stack.enter_context(cores.slowed(SLOWDOWN))
        time.sleep(SETTLING_SECONDS)
        skipped = [len(progress_in(output)) for output in outputs]
        yield lambda: sum(
            statistics.mean(progress_in(output)[count:]) for output, count in zip(outputs, skipped)
        )


def progress_in(output):
    output.seek(0)
    return [float(rate) for rate in re.findall(r"SET: rps=([\d.]+) ", output.read())]


def run_sets(cluster, clients, is_sharded):
    """A cluster client finds the leaders. Other clients are spread over all nodes."""
    ports = [node.resp for node in cluster.nodes.values()]
    ports, flags = (ports[:1], ["--cluster"]) if is_sharded else (ports, [])
    with started_sets(cluster.cores, ports, clients, flags) as read_rate:
        observed = observe_window(cluster)
        return figures_of(read_rate(), SLOWDOWN, *observed)


def run_control(valkey, clients):
    with started_sets(valkey.cores, valkey.ports[:1], clients, ["--cluster"]) as read_rate:
        time.sleep(WINDOW_SECONDS)
        return {"per_second": round(read_rate() * SLOWDOWN)}


def run_recipe(cluster, load, scale):
    """The load has `scale` times the clients and objects that it has on three nodes."""
    clients = round(CLIENTS[load] * scale)
    if load == "set":
        return run_sets(cluster, clients, is_sharded=True)
    queues = round(3 * QUEUES_PER_NODE * scale)
    spread = {
        "locks": f"--partitions all --objects {round(LOCKS * scale)}",
        "queues": f"--partitions {queues} --objects {queues}",
        "cache": "--partitions all",
    }
    return run_load(cluster, f"{load} --route leader --clients {clients} {spread[load]}")


# ---- the parts ----------------------------------------------------------------------------------


class Benchmark(contextlib.ExitStack):
    """Prepares all clusters first, and then measures every row once in each round. The speed of a
    shared host changes for many seconds at a time, which would otherwise shift a whole row."""

    def __init__(self, options, directory):
        super().__init__()
        self.options, self.directory = options, pathlib.Path(directory)
        self.sizes = (3, 9) if options.quick else scaling_report.SIZES
        self.measurements = []

    def add(self, row, nodes, run, *arguments):
        self.measurements.append((row, nodes, run, arguments))

    def run_rounds(self):
        """Returns the runs, by the name of the row and the number of nodes."""
        rows = {}
        for number in range(1, self.options.runs + 1):
            for row, nodes, run, arguments in self.measurements:
                figures = run(*arguments)
                rows.setdefault(row, {}).setdefault(str(nodes), []).append(figures)
                text = ", ".join(f"{name} {value:g}" for name, value in figures.items())
                print(f"round {number}: {row}, {nodes} nodes: {text}", file=sys.stderr)
        return rows

    @contextlib.contextmanager
    def prepared_cluster(self, name, size, groups, partitions, founders=3):
        """Yields a cluster that has grown to its size. It is then frozen between its runs."""
        cluster = EmulatedCluster(self.directory / f"{name}{size}", founders, groups, partitions)
        self.enter_context(cluster)
        cluster.grow(founders)
        if size > founders:
            cluster.grow(size)
        yield cluster
        cluster.freeze()

    def add_on(self, cluster, row, run, *arguments):
        def run_thawed():
            cluster.thaw()
            figures = run(cluster, *arguments)
            cluster.freeze()
            return figures

        self.add(row, len(cluster.nodes), run_thawed)

    def prepare_control(self):
        for size in self.sizes:
            valkey = self.enter_context(ValkeyCluster(self.directory / f"valkey{size}", size))
            valkey.start()
            self.add("control", size, run_control, valkey, round(CLIENTS["set"] * size / 3))

    def prepare_defaults(self):
        for size in self.sizes:
            with self.prepared_cluster("defaults", size, groups=12, partitions=1) as cluster:
                seconds = BALANCING_SECONDS * FAST_FORWARD
                with started_load(cluster, "queues", 0.1, seconds) as process:
                    with cluster.cores.slowed(FAST_FORWARD):
                        result_of(process)
            self.add_on(cluster, "direct_queues", run_load, "queues --route leader")
            if size in (3, 9):
                for load in ("queues", "locks", "cache"):
                    self.add_on(cluster, f"default_{load}", run_load, f"{load} --route any")
                self.add_on(cluster, "default_set", run_sets, CLIENTS["set"], False)
            if size == 3:
                self.add_on(cluster, "spread_locks", run_load, "locks --route any --partitions all")
                flags = f"queues --route any --rate {LOW_RATE}"
                self.add_on(cluster, "low_rate", run_load, flags, 1)

    def prepare_recipe(self):
        for size in self.sizes:
            with self.prepared_cluster("recipe", size, RECIPE_GROUPS, RECIPE_GROUPS) as cluster:
                for load in CLIENTS:
                    self.add_on(cluster, f"recipe_{load}", run_recipe, load, size / 3)
                    if size == 3:
                        self.add_on(cluster, f"crowded_{load}", run_recipe, load, 3)

    def prepare_reads(self):
        """A cluster that is created with five nodes has five replicas."""
        with self.prepared_cluster("reads", 5, groups=12, partitions=1, founders=5) as cluster:
            for consistency in ("bounded", "follower"):
                flags = f"tasks --only query --objects 50 --route any --consistency {consistency}"
                self.add_on(cluster, f"{consistency}_reads", run_load, flags)

    def prepare_lists(self):
        """Both releases run at full speed, and take turns."""
        if self.options.previous is None:
            return
        nodes = []
        for name, binary in (("current", BINARY), ("previous", self.options.previous)):
            cluster = self.enter_context(Cluster(self.directory / name, 1))
            cluster.nodes[1].binary = binary
            nodes.append(cluster.start().nodes[1])
            submit_tasks(nodes[-1])
        self.add("lists", 1, compare_lists, *nodes)


def submit_tasks(node):
    task = {"type": "benchmark", "model": "bert-base-uncased", "batch_sizes": [1, 2, 4, 8]}
    with contextlib.closing(node.client(60)) as client:
        for number in range(1000):
            assert client.post("/api/tasks/submit", {"task_id": f"task-{number}", **task}).ok


def compare_lists(current, previous):
    def cpu_seconds_of(node):
        before = cpu_seconds(node.process)
        with contextlib.closing(node.client(60)) as client:
            assert all(client.get("/api/tasks?limit=1000").ok for _ in range(200))
        return cpu_seconds(node.process) - before

    return {"ratio": round(cpu_seconds_of(current) / cpu_seconds_of(previous), 3)}


PARTS = ("control", "defaults", "recipe", "reads", "lists")


def measure(options):
    busy = busy_percent()
    options.dir.mkdir(parents=True, exist_ok=True)
    conditions = Conditions(options.dir, options.quick)
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as directory,
        Benchmark(options, directory) as benchmark,
    ):
        for part in options.only or PARTS:
            getattr(benchmark, f"prepare_{part}")()
        rows = benchmark.run_rounds()
    conditions.calibrate()
    results = {**conditions.describe(), "busy_percent_before": busy}
    return results | {"slowdown": SLOWDOWN, "runs": options.runs, "rows": rows}


def main():
    parser = argparse.ArgumentParser(prog="./dev bench scaling", description=__doc__)
    add = parser.add_argument
    add("--runs", type=int, choices=range(1, 100), metavar="N", help="default: 5")
    add("--quick", action="store_true", help="one run, with 3 and 9 nodes")
    add("--only", nargs="+", choices=PARTS, help="measure only these parts")
    add("--previous", metavar="PROGRAM", help="the last release, to compare the cost of task lists")
    add("--dir", type=pathlib.Path, default=scaling_report.ROOT / "build/bench-data")
    add("--json", type=pathlib.Path, metavar="FILE", help="write all runs to this file")
    add("--write", action="store_true", help="record the results, and update the pages and plots")
    add("--redraw", action="store_true", help="only update these from the recorded results")
    options = parser.parse_args()
    options.runs = options.runs or (1 if options.quick else 5)
    if options.write and (options.only or options.quick):
        parser.error("--write needs all parts and all sizes")
    results = json.loads(scaling_report.RESULTS.read_text()) if options.redraw else measure(options)
    if options.json:
        options.json.write_text(scaling_report.json_of(results))
    print(scaling_report.report_of(results))
    if scaling_report.is_void(results):
        sys.exit("bench scaling: the run is void, because the control has gained too little")
    if options.write or options.redraw:
        scaling_report.publish(results)


if __name__ == "__main__":
    main()
