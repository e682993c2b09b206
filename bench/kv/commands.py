#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs every Redis data command on a small, a medium and a large value, and prints the processor
time of the leader of three nodes beside that of one Valkey, the worst ratio first. Both sync every
write. Then it prints the latency of every command at a follower beside that at the leader, alone
and in a pipeline. The run fails if the replies differ, or if a ratio is above its limit."""

import argparse
import collections
import math
import os
import pathlib
import re
import socket
import statistics
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / folder) for folder in ("bench", "test/support", "test/redis/helpers")]

import command_cases as cases  # noqa: E402
from cluster import STEADY, Cluster  # noqa: E402
from redis_servers import connect  # noqa: E402
from results import save_plot  # noqa: E402
from usage import cpu_seconds  # noqa: E402
from valkey import valkey  # noqa: E402

RATIO_MAX = 3
LISTED_RATIO_MAX = 10
# At most ten commands may exceed RATIO_MAX, each for a known cause.
LISTED = {
    "COPY": "each row is hashed for the digest, and noted for a rollback",
    **dict.fromkeys(
        ["DEL", "UNLINK"],
        "the value is hashed for the digest, and a large "
        "collection is freed by further log entries",
    ),
    "DELIFEQ": "the expected value goes through the log, and the stored one is hashed",
    "LTRIM": "the removed blocks are hashed, and saved for a rollback",
    **dict.fromkeys(["FLUSHDB", "FLUSHALL"], "each key is removed separately, with a watch event"),
    **dict.fromkeys(
        ["RENAME", "RENAMENX", "MOVE"],
        "a string is stored together with its key, so it is copied and hashed again",
    ),
}
FOLLOWER_RATIO_MAX = 5
# At most ten commands may exceed FOLLOWER_RATIO_MAX, each for a known cause.
SLOW_AT_A_FOLLOWER = {
    **dict.fromkeys(
        ["CLIENT TRACKING", "DBSIZE", "KEYS", "RANDOMKEY", "SCAN", "SCRIPT LOAD", "WATCH"],
        "it is not batched, so each one in a pipeline needs its own round trip",
    ),
    **dict.fromkeys(
        ["PUBLISH", "SPUBLISH"],
        "the channel has no subscriber, so the leader skips "
        "the write that a follower always asks for",
    ),
}
assert len(LISTED) <= 10 and len(SLOW_AT_A_FOLLOWER) <= 10
PIPELINE = 100
SINGLE_REQUESTS = 10  # in a round that measures the latency without a pipeline
# The number of values of each size. A pipeline is spread over them, so that it changes the size of
# a value by a tenth at most.
COPIES = {"small": 100, "medium": 10, "large": 1}
ROUNDS = 3
OUTLIER_ROUNDS = 7
STRIDE = 61_813  # a prime, so that its multiples reach every position once
# Polling for the next request would count as the cost of the last one.
SETTINGS = {**STEADY, "cluster.partitions": 1}
PLOT = ROOT / "docs/images/commands.svg"

Row = collections.namedtuple("Row", "ratio ours_us theirs_us command case kind scale size")
LatencyRow = collections.namedtuple("LatencyRow", "ratio follower_us leader_us command case depth")


class Server:
    """The connections to a server. They do not parse replies, which would take most of the time."""

    def __init__(self, server):
        self.server = server
        self.sockets = [
            socket.create_connection(("127.0.0.1", server.resp), timeout=120)
            for _ in range(PIPELINE)
        ]
        for each in self.sockets:
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def exchange(self, *pipelines):
        """Sends each pipeline on its own connection, and returns all replies."""
        for each, pipeline in zip(self.sockets, pipelines):
            each.sendall(pipeline + encode(["PING"]))
        replies = b"".join(map(receive_until_pong, self.sockets[: len(pipelines)]))
        self.check(pipelines[0], replies)
        return replies

    def latency(self, pipeline):
        """Returns the microseconds until all replies have arrived. The ECHO that marks their end
        is answered at the node itself."""
        pipeline += encode(["ECHO PONG"])
        replies, begin = bytearray(), time.perf_counter()
        self.sockets[0].sendall(pipeline)
        while not replies.endswith(b"$4\r\nPONG\r\n"):
            replies += self.sockets[0].recv(1 << 18)
        elapsed = time.perf_counter() - begin
        self.check(pipeline, replies)
        return elapsed * 1e6

    def check(self, pipeline, replies):
        error = re.search(rb"\n-[A-Z]+ .*", b"\n" + replies)
        assert not error, f"{self.server.process.args}: {pipeline[:100]}: {error[0]}"

    def seconds_when_idle(self):
        """Linux updates the processor time of a running thread only at a tick."""
        threads = list(pathlib.Path(f"/proc/{self.server.process.pid}/task").glob("*/stat"))
        while any(") R " in thread.read_text() for thread in threads):
            time.sleep(0.0002)
        return cpu_seconds(self.server.process)

    def seconds_when_freed(self):
        """Also waits until deleted values are freed. Valkey's thread for that does not pause."""
        return self.seconds_when_idle()


class Leader(Server):
    def __init__(self, cluster):
        super().__init__(cluster.leader())
        self.follower = cluster.followers()[0]

    def seconds_when_freed(self):
        """Quorate frees a large value with a series of log entries. A follower is asked whether
        they have ended, because answering costs processor time."""
        while True:
            seconds, applied = self.seconds_when_idle(), self.applied()
            time.sleep(0.02)
            if self.applied() == applied:
                return seconds

    def applied(self):
        return [group["applied"] for group in self.follower.status()["groups"]]


def receive_until_pong(connection):
    replies = bytearray()
    while not replies.endswith(b"+PONG\r\n"):
        received = connection.recv(1 << 18)
        assert received, "the server has closed the connection"
        replies += received
    return replies


def encode(commands):
    def bulk(word):
        word = word.replace("\\s", " ").replace("\\n", "\n")
        return f"${len(word)}\r\n{word}\r\n"

    return "".join(
        f"*{len(words)}\r\n" + "".join(map(bulk, words)) for words in map(str.split, commands)
    ).encode()


class Values:
    """The values of one kind and size, on both servers."""

    def __init__(self, servers, kind, size, copies):
        self.servers, self.kind, self.size = servers, kind, size
        self.copies = copies if "{key}" in kind.add else 1
        self.serial = 0

    def send(self, commands):
        for begin in range(0, len(commands), 1_000):
            requests = encode(commands[begin : begin + 1_000])
            for server in self.servers:
                server.exchange(requests)

    def fill(self, chosen):
        self.send(["FLUSHALL SYNC"])
        self.servers[0].seconds_when_freed()
        for copy in range(self.copies):
            self.create(f"key:{copy}", range(self.size))
        if any("{other}" in case.request for case in chosen):
            self.create("other", range(self.size // 2, self.size // 2 + self.size))
        if any("{few}" in case.request for case in chosen):
            self.create("few", range(10))

    def create(self, key, positions):
        kind, step = self.kind, self.kind.elements_per_command
        if not kind.element:
            self.send([kind.add.format(key=key, text=cases.text(len(positions)))])
            return
        elements = [kind.element.format_map(cases.element_names(at)) for at in positions]
        self.send(
            [
                " ".join([kind.add.format(key=key), *elements[begin : begin + step]])
                for begin in range(0, len(elements), step)
            ]
        )
        self.send_around(kind.finish, [{"key": key}])

    def next_names(self):
        self.serial += 1
        turn, copy = divmod(self.serial, self.copies)
        return {
            **cases.element_names((turn + copy) * STRIDE % self.size),
            "serial": self.serial,
            "key": f"key:{copy}",
            "target": f"target:{copy}",
            "other": "other",
            "few": "few",
            "size": self.size,
            "text": cases.text(self.size),
        }

    def send_around(self, template, batch):
        """Sends a case's `before` or `after`: for each request if it names an element, and
        otherwise once for each value."""
        if template == cases.REFILL:
            self.fill([])
        elif template:
            names_an_element = re.search("{(member|new|id|serial)}", template)
            self.send(
                [
                    command
                    for names in batch[: None if names_an_element else self.copies]
                    for command in template.format_map(names).split(";")
                ]
            )

    def run_round(self, case):
        """Returns the microseconds of a request on each server."""
        batch = [self.next_names() for _ in range(self.copies if case.is_whole else PIPELINE)]
        requests = [encode([case.request.format_map(names)]) for names in batch]
        self.send_around(case.before, batch)
        times, replies = [], []
        for server in self.servers:
            begin = server.seconds_when_idle()
            replies.append(server.exchange(*(requests if case.blocks else [b"".join(requests)])))
            end = server.seconds_when_freed() if case.frees else server.seconds_when_idle()
            times.append((end - begin) * 1e6 / len(batch))
        ours, theirs = replies
        assert case.compare(ours) == case.compare(theirs), (case, ours[:300], theirs[:300])
        self.send_around(case.after, batch)
        if case.after == cases.DELETE_TARGET:
            self.servers[0].seconds_when_freed()
        return times

    def median_round(self, case, count):
        rounds = (self.run_round(case) for _ in range(count))
        return statistics.median_low((ours / theirs, ours, theirs) for ours, theirs in rounds)

    def measure(self, case):
        """Returns the ratio and both times. A ratio above the limit is measured again after a
        pause, because a snapshot may have been running."""
        median = self.median_round(case, ROUNDS)
        if median[0] > limit_of(case, self.size):
            time.sleep(0.5)
            median = self.median_round(case, OUTLIER_ROUNDS)
        if self.kind.length:
            length = self.servers[0].exchange(encode([self.kind.length.format(key="key:0")]))
            assert length.startswith(b":%d\r" % self.size), f"{case} has left the size {length}"
        return median

    def latency_round(self, case, node, depth):
        """Returns the median microseconds that a pipeline of this depth takes at the node."""
        count = min(max(depth, SINGLE_REQUESTS), self.copies if case.is_whole else PIPELINE)
        batch = [self.next_names() for _ in range(count)]
        requests = [encode(case.request.format_map(names).split(";")) for names in batch]
        self.send_around(case.before, batch)
        times = [node.latency(b"".join(requests[at : at + depth])) for at in range(0, count, depth)]
        self.send_around(case.after, batch)
        return statistics.median(times)

    def measure_latency(self, case, follower, depth):
        """Returns the ratio and both times. A ratio above the limit is measured again after a
        pause."""
        for count in ROUNDS, OUTLIER_ROUNDS:
            rounds = [
                [self.latency_round(case, node, depth) for node in (follower, *self.servers)]
                for _ in range(count)
            ]
            median = statistics.median_low((one / other, one, other) for one, other in rounds)
            if median[0] <= FOLLOWER_RATIO_MAX:
                break
            time.sleep(0.1)
        return median


def move_to_one_core(nodes):
    """Moves this process and the nodes' event loops. Waking another core can take longer than a
    read, so otherwise a ratio of latencies would depend on where the scheduler has put them."""
    core = min(os.sched_getaffinity(0))
    for pid in 0, *(node.process.pid for node in nodes):
        os.sched_setaffinity(pid, {core})


def measure_at_follower(leader, commands):
    """Uses only small values, because the way to the leader matters most for them."""
    follower = Server(leader.follower)
    for kind in [*cases.KINDS, cases.OTHERS]:
        chosen = {
            case: name
            for case in reversed(kind.cases)
            for name in sorted(commands)
            if case.is_of(name)
        }
        values = Values([leader], kind, kind.sizes[0], COPIES["small"])
        if chosen:
            print(f"measuring at a follower: {kind.name}", file=sys.stderr)
            values.fill(chosen)
        for case, command in reversed(chosen.items()):
            for depth in 1, PIPELINE:
                median = values.measure_latency(case, follower, depth)
                yield LatencyRow(*median, command, case, depth)


def compare_subscribe_with_set(leader):
    """Prints how much longer new subscriptions take at a follower than as many writes."""
    follower = Server(leader.follower)
    follower.latency(encode(["HELLO 3"]))  # in RESP2, a subscriber may send no other commands
    for depth, count in (1, 200), (500, 9):
        ratios = []
        for _ in range(count):
            subscribing, writing, _ = (
                follower.latency(encode(template.format(at) for at in range(depth)))
                for template in ("SUBSCRIBE room:{}", "SET room:{} 1", "UNSUBSCRIBE room:{}")
            )
            ratios.append(subscribing / writing)
        print(
            f"SUBSCRIBE against SET at a follower, {depth} at a time: "
            f"{statistics.median(ratios):.2f}"
        )


def report_latencies(rows):
    """Returns whether all ratios are within the limit, or listed."""
    print(f"{'ratio':>6}{'follower, µs':>14}{'leader, µs':>12}{'pipeline':>10}  request")
    for row in rows:
        print(
            f"{row.ratio:6.2f}{row.follower_us:14.0f}{row.leader_us:12.0f}{row.depth:10}  "
            f"{row.case.request[:60]}"
        )
    print(
        f"\n{len(rows)} measurements at a follower; "
        f"the median ratio is {statistics.median(row.ratio for row in rows):.2f}"
    )
    slow = [row for row in worst_of_each_command(rows) if row.ratio > FOLLOWER_RATIO_MAX]
    for row in slow:
        if cause := SLOW_AT_A_FOLLOWER.get(row.command):
            print(f"listed: {row.command}, {row.ratio:.1f}: {cause}")
        else:
            print(f"FAILED command {row.command}: {row.ratio:.1f} times as slow at a follower")
    return all(row.command in SLOW_AT_A_FOLLOWER for row in slow)


def limit_of(case, size):
    # Valkey renames in constant time, so this ratio grows with the size of the string.
    if size == max(cases.BYTES) and any(map(case.is_of, ["RENAME", "RENAMENX"])):
        return math.inf
    return LISTED_RATIO_MAX if any(map(case.is_of, LISTED)) else RATIO_MAX


def measure(servers, commands):
    for kind in cases.KINDS:
        chosen = {case: name for case in kind.cases for name in commands if case.is_of(name)}
        if not chosen:
            continue
        for size, (scale, copies) in zip(kind.sizes, COPIES.items()):
            print(f"measuring: {kind.name} of {size:,}", file=sys.stderr)
            values = Values(servers, kind, size, copies)
            values.fill(chosen)
            for case, command in chosen.items():
                yield Row(*values.measure(case), command, case, kind.name, scale, size)


def report(rows):
    """Returns whether all ratios are within their limits."""
    print(f"{'ratio':>6}{'Quorate, µs':>13}{'Valkey, µs':>12}  {'value':24}request")
    for row in rows:
        print(
            f"{row.ratio:6.2f}{row.ours_us:13.1f}{row.theirs_us:12.1f}  "
            f"{f'{row.kind} of {row.size:,}':24}{row.case.request}"
        )
    print(
        f"\n{len(rows)} measurements of {len({row.command for row in rows})} commands; "
        f"the median ratio is {statistics.median(row.ratio for row in rows):.2f}"
    )
    for row in worst_of_each_command(rows):
        if row.command in LISTED:
            print(f"listed: {row.command}, {row.ratio:.1f}: {LISTED[row.command]}")
    failed = [row for row in rows if row.ratio > limit_of(row.case, row.size)]
    for row in worst_of_each_command(failed):
        print(
            f"FAILED command {row.command}: {row.ratio:.1f} is above {limit_of(row.case, row.size)}"
        )
    return not failed


def worst_of_each_command(rows):
    worst = {}
    for row in rows:
        worst.setdefault(row.command, row)
    return list(worst.values())


def draw(rows):
    from matplotlib.figure import Figure  # the gate does not install it

    image = Figure((10, 5.5), layout="constrained")
    panels = {
        "All cases, by type": ("kind", sorted({row.kind for row in rows}, key=str.lower)),
        "The commands with the highest ratios": (
            "command",
            [row.command for row in worst_of_each_command(rows)[:20]],
        ),
    }
    for axes, (title, (field, names)) in zip(image.subplots(1, 2, sharex=True), panels.items()):
        for at, scale in enumerate(COPIES):
            shown = [row for row in rows if row.scale == scale and getattr(row, field) in names]
            axes.plot(
                [row.ratio for row in shown],
                [names.index(getattr(row, field)) + (at - 1) * 0.22 for row in shown],
                "os^"[at],
                markersize=4,
                alpha=0.6,
                label=f"{cases.ELEMENTS[at]:,} elements or {cases.BYTES[at]:,} bytes",
            )
        axes.axvline(1, color="black", linewidth=0.8)
        axes.axvline(RATIO_MAX, color="C3", linestyle="--", label="limit, unless listed")
        axes.set(title=title, xscale="log", ylim=(len(names) - 0.5, -0.5))
        axes.set_yticks(range(len(names)), names)
        axes.xaxis.set_major_formatter("{x:g}")
        axes.set_xlabel("CPU time, Quorate / Valkey (lower is better)")
        axes.grid(alpha=0.3)
    image.legend(
        *axes.get_legend_handles_labels(), loc="outside lower center", ncols=2, frameon=False
    )
    return image


def main():
    parser = argparse.ArgumentParser(prog="./dev bench commands", description=__doc__)
    parser.add_argument(
        "only",
        nargs="*",
        type=str.upper,
        metavar="COMMAND",
        help="measure only these, for example: hset 'xinfo stream'",
    )
    parser.add_argument("--part", choices=["valkey", "follower"], help="make only this comparison")
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    parser.add_argument("--plot", action="store_true", help=f"write {PLOT.relative_to(ROOT)}")
    options = parser.parse_args()
    options.dir.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(dir=options.dir.resolve()) as directory,
        Cluster(pathlib.Path(directory, "cluster"), 3, SETTINGS) as cluster,
        valkey(directory, 0) as theirs,
    ):
        ours = Leader(cluster.start().wait_settled())
        connect(theirs.resp).config_set("auto-aof-rewrite-percentage", 0)
        client = connect(ours.server.resp)
        commands = cases.data_commands(client) | cases.other_commands(client)
        if unknown := {*options.only} - commands:
            parser.error(f"there is no case for: {', '.join(sorted(unknown))}")
        if missing := cases.commands_without_a_case(commands):
            sys.exit(f"command_cases.py has no case for {', '.join(missing)}")
        commands, rows, latencies = options.only or commands, [], []
        if options.part != "follower":
            rows = sorted(measure([ours, Server(theirs)], commands), key=lambda row: -row.ratio)
        if options.part != "valkey":
            move_to_one_core(cluster.running())
            latencies = sorted(measure_at_follower(ours, commands), key=lambda row: -row.ratio)
        if options.part != "valkey" and "SUBSCRIBE" in commands:
            compare_subscribe_with_set(ours)
    verdicts = [not rows or report(rows), not latencies or report_latencies(latencies)]
    if options.plot and rows:
        save_plot(draw(rows), PLOT)
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
