#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench tail: the latency of SET while something else happens. All servers sync every write.

  snapshot  across a snapshot, beside Valkey's across a log rewrite. Both hold a million keys, and
            get 5,000 requests a second, of which half are writes
  stalls    under that load, while one node's disk stalls for 20 ms twice a second: the leader's
            against a follower's
  readers   of 500 writes a second beside 50 clients that read as fast as they can, against Valkey

The load is an open loop: a request's latency counts from the time at which it was due.
"""

import argparse
import collections
import concurrent.futures
import gc
import itertools
import pathlib
import random
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import time

from valkey import ROOT, ROWS, benchmark, connect, cpu_seconds, quorate, valkey, wait

sys.path.append(str(ROOT / "bench"))

import machine
from results import save_plot

PLOT = ROOT / "docs/images/tail.svg"
Load = collections.namedtuple("Load", "keys rate seconds write_share")
SNAPSHOT_LOAD = Load(1_000_000, 5_000, 20, 0.5)
STALL_LOAD = Load(20_000, 5_000, 3, 0.5)
WRITER_LOAD = Load(20_000, 500, 2, 1)
CONNECTIONS = 50
SNAPSHOT_AT = 5
STALL_SECONDS, STALL_INTERVAL = 0.02, 0.5
VALUE = b"$100\r\n" + b"v" * 100 + b"\r\n"
SET = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n" + VALUE
GET = b"*2\r\n$3\r\nGET\r\n$16\r\nkey:%012d\r\n"


def open_loop(port, load):
    """Returns the due time in seconds and the latency in milliseconds of each SET, and the longest
    delay of the load generator itself. Request n uses connection n modulo CONNECTIONS."""
    gc.disable()
    total = load.rate * load.seconds
    is_write = [random.random() < load.write_share for _ in range(total)]
    links = [socket.create_connection(("127.0.0.1", port)) for _ in range(CONNECTIONS)]
    poller, awaited, received = select.epoll(), {}, {}
    for number, link in enumerate(links):
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        poller.register(link, select.EPOLLIN)
        awaited[link.fileno()], received[link.fileno()] = number, b""
    writes, sent, answered, own_delay, begin = [], 0, 0, 0, time.monotonic()
    while answered < total:
        while sent < total and (delay := time.monotonic() - begin - sent / load.rate) >= 0:
            request = SET if is_write[sent] else GET
            links[sent % CONNECTIONS].sendall(request % random.randrange(load.keys))
            sent, own_delay = sent + 1, max(own_delay, delay)
        assert time.monotonic() < begin + load.seconds + 30, "the server does not respond"
        # The timeout of epoll itself has a resolution of only a millisecond.
        select.select([poller], [], [], -delay if sent < total else 1)
        for descriptor, _ in poller.poll(0):
            number = awaited[descriptor]
            data = received[descriptor] + links[number % CONNECTIONS].recv(1 << 16)
            while data and len(data) >= len(reply := b"+OK\r\n" if is_write[number] else VALUE):
                assert data.startswith(reply), data
                if is_write[number]:
                    due = number / load.rate
                    writes.append((due, (time.monotonic() - begin - due) * 1e3))
                data, number, answered = data[len(reply) :], number + CONNECTIONS, answered + 1
            awaited[descriptor], received[descriptor] = number, data
    return sorted(writes), own_delay * 1e3


def take_snapshot(node):
    """Opening a backup makes the leader write a snapshot."""

    def snapshots():
        return set((node.data / "snapshots").iterdir())

    before, client, query = snapshots(), node.client(), f"?backup={random.getrandbits(31)}&group=1"
    wait(
        lambda: client.call("POST", "/cluster/backup/open" + query).json().get("ready"),
        "no snapshot",
    )
    assert client.call("POST", "/cluster/backup/close" + query).status < 300
    assert snapshots() - before, "the node has reused an old snapshot"


def wait_for_rewrite(server):
    client = connect(server.resp)
    wait(lambda: not client.info("persistence")["aof_rewrite_in_progress"], "no end of the rewrite")
    assert client.info("persistence")["aof_last_bgrewrite_status"] == "ok"


def rewrite_log(server):
    wait_for_rewrite(server)
    connect(server.resp).bgrewriteaof()
    wait_for_rewrite(server)


def run(server, load, disturb):
    """Returns the samples of open_loop(), and the figures of the run. `disturb` is called
    meanwhile, with a function that returns whether the load has ended."""
    before = cpu_seconds(server.process)
    with concurrent.futures.ProcessPoolExecutor(1) as pool:
        running = pool.submit(open_loop, server.resp, load)
        disturb(running.done)
        writes, own_delay = running.result()
    latencies = [latency for _, latency in writes]
    per_mille = statistics.quantiles(latencies, n=1_000)
    return writes, {
        "p50": per_mille[499],
        "p99": per_mille[989],
        "p99.9": per_mille[998],
        "max": max(latencies),
        "generator's delay": own_delay,
        "% of a core": (cpu_seconds(server.process) - before) / load.seconds * 100,
    }


def draw_plot(runs):
    from matplotlib.figure import Figure

    image = Figure((9, 3.4), layout="constrained")
    panels = image.subplots(1, len(runs), sharey=True)
    for axes, (name, results) in zip(panels, runs.items()):
        for writes, _ in results:
            slowest = {
                begin: max(latency for _, latency in part)
                for begin, part in itertools.groupby(writes, lambda write: int(write[0] * 4) / 4)
            }
            axes.plot(slowest.keys(), slowest.values(), color="C0", alpha=0.5, linewidth=1)
        axes.axvline(SNAPSHOT_AT, color="black", linestyle=":", label="snapshot or rewrite begins")
        axes.set(title=f"{name}, {len(results)} runs", xlabel="seconds", yscale="log")
        axes.yaxis.set_major_formatter("{x:g}")
        axes.grid(alpha=0.3)
    panels[0].set_ylabel("slowest SET in 250 ms, in ms")
    panels[0].legend(loc="upper right")
    save_plot(image, PLOT)


def print_figures(title, figures):
    print(
        f"{title:18}",
        "  ".join(f"{name} {value:6.2f}" for name, value in figures.items()),
        flush=True,
    )


def medians(rows):
    return {name: statistics.median(row[name] for row in rows) for name in rows[0]}


def fill(server, load):
    row = ROWS["set_pipelined"]._replace(
        requests=load.keys, command=["SET", "key:__rand_int__", "v" * 100]
    )
    benchmark(server, row, "--sequential", "-r", str(load.keys))


def compare(count, measurements):
    """Calls two measurements in turn, prints their ratios, and returns the runs of each."""
    runs = {name: [] for name in measurements}
    for _ in range(count):
        for name, measure in measurements.items():
            runs[name].append(measure())
            print_figures(name, runs[name][-1][1])
    for name, results in runs.items():
        print_figures(f"median of {name}", medians([figures for _, figures in results]))
    print_figures(
        "median ratio",
        medians(
            [
                {name: one[name] / other[name] for name in one}
                for (_, one), (_, other) in zip(*runs.values())
            ]
        ),
    )
    return runs


def snapshot_case(directory, options):
    def across(server, snapshot):
        def disturb(has_ended):
            time.sleep(SNAPSHOT_AT)
            snapshot(server)
            assert not has_ended(), "the snapshot has outlasted the load"

        return lambda: run(server, SNAPSHOT_LOAD, disturb)

    with quorate(directory) as ours, valkey(directory, 0) as theirs:
        for server in ours, theirs:
            fill(server, SNAPSHOT_LOAD)
        wait_for_rewrite(theirs)
        runs = compare(
            options.runs,
            {"Quorate": across(ours, take_snapshot), "Valkey": across(theirs, rewrite_log)},
        )
    if options.plot:
        draw_plot(runs)


def stalls_case(directory, options):
    def with_stalls_at(node):
        def disturb(has_ended):
            while not has_ended():
                node.machine.make_syncs_take(STALL_SECONDS)
                time.sleep(STALL_SECONDS / 4)  # long enough for one sync to begin
                node.machine.make_syncs_take(0)
                time.sleep(STALL_INTERVAL - STALL_SECONDS / 4)

        return lambda: run(leader, STALL_LOAD, disturb)

    def prepare_node(node):
        node.machine = machine.Machine(node, shim)

    shim = machine.build(directory)
    with quorate(directory, prepare_node=prepare_node) as leader:
        fill(leader, STALL_LOAD)
        compare(
            options.runs,
            {"leader": with_stalls_at(leader), "follower": with_stalls_at(leader.followers[0])},
        )


def readers_case(directory, options):
    def beside_readers(server):
        def commands():
            return connect(server.resp).info("stats")["total_commands_processed"]

        with subprocess.Popen(
            [
                "valkey-benchmark",
                "-p",
                str(server.resp),
                "-c",
                "50",
                "-l",
                "-r",
                str(WRITER_LOAD.keys),
                "-n",
                "1000000000",
                "-q",
                "-t",
                "get",
            ],
            stdout=subprocess.DEVNULL,
        ) as readers:
            try:
                before = commands()
                writes, figures = run(server, WRITER_LOAD, lambda _: None)
                figures["reads a ms"] = (commands() - before) / WRITER_LOAD.seconds / 1_000
                assert readers.poll() is None, "the readers have failed"
            finally:
                readers.kill()
        return writes, figures

    with quorate(directory) as ours, valkey(directory, 0) as theirs:
        for server in ours, theirs:
            fill(server, WRITER_LOAD)
        compare(
            options.runs,
            {"Quorate": lambda: beside_readers(ours), "Valkey": lambda: beside_readers(theirs)},
        )


CASES = {"snapshot": snapshot_case, "stalls": stalls_case, "readers": readers_case}


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench tail",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES, metavar="CASE")
    parser.add_argument("--runs", type=int, default=10)
    parser.add_argument("--plot", action="store_true", help=f"write {PLOT.relative_to(ROOT)}")
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    options = parser.parse_args()
    options.dir.mkdir(parents=True, exist_ok=True)
    for name in options.only:
        print(f"{name}: latencies of SET in milliseconds")
        with tempfile.TemporaryDirectory(dir=options.dir.resolve()) as directory:
            CASES[name](directory, options)


if __name__ == "__main__":
    main()
