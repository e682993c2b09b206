# SPDX-License-Identifier: Apache-2.0
"""Gives two clusters a short and a long history, and measures what each costs afterwards.

The two are measured in turns, and times are processor times. So other programs on the machine
affect both alike.
"""
import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import os
import pathlib
import re
import resource
import shlex
import socket
import statistics
import struct
import subprocess
import time

import redis

from cluster import BINARY, Cluster
from machine import Machine, build

FACTOR = 16
RATIO_MAX = 1.5
MIB = 1 << 20
BATCH = 500
# The longest retention period is eight days. Some objects wait for the end of another period first.
CLOCK_JUMPS = (10 * 86_400, 20 * 86_400)
# A time that seems too high after the first rounds is measured more precisely.
ROUNDS_MIN, ROUNDS_MAX = 3, 15
MEMORY_RETURN_SECONDS = 10  # a node returns freed memory to the system gradually
WATCH_REMOVAL_SECONDS = 2  # a node looks for the watches of closed connections once a second
HTTP_METHODS = ("PUT", "POST", "DELETE")
HTTP_THREADS = 8
IDLE_FIGURES = ("idle", "request")

# The count of each kind is divided by `divisor`, or by `slow_divisor`.
Form = collections.namedtuple("Form",
                              "divisor slow_divisor segment_bytes idle_seconds round_seconds")
FULL, SHORT = Form(1, 1, 64 * MIB, 5, 0.1), Form(16, 64, 16 * MIB, 2, 0.01)


@dataclasses.dataclass
class Comparison:
    """One figure after N objects and after 16 N. A difference below `noise` passes."""
    kind: str
    mode: str
    figure: str
    young: float
    old: float
    noise: float

    @property
    def ratio(self):
        return self.old / self.young if self.young else 1

    @property
    def is_judged(self):
        return self.mode == "retired" or self.figure in IDLE_FIGURES

    @property
    def fails(self):
        return self.is_judged and self.ratio > RATIO_MAX and self.old - self.young >= self.noise


def encode(words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word)
                                              for word in words)


def commands_of(step, numbers):
    words = [word.encode() for word in shlex.split(step)]
    return b"".join(encode([word.replace(b"@", b"%d" % number) for word in words])
                    for number in numbers)


class Session(contextlib.AbstractContextManager):
    """Creates and retires the objects of one kind."""

    def __init__(self, cluster, kind):
        self.cluster, self.kind, self.node = cluster, kind, cluster.nodes[1]
        self.link = redis.Connection(port=self.node.resp, socket_timeout=120, protocol=2)
        self.client = self.node.client(120)
        self.sockets = {}
        self.used = 0  # each object has a new number
        self.run(kind.prepare, [0])

    def __exit__(self, *_):
        self.link.disconnect()
        self.client.close()
        self.close_connections(list(self.sockets))

    def http(self, request, fields=None):
        return self._call(self.client, *request.split(), fields and json.dumps(fields))

    def live(self, count, retires):
        """Creates `count` objects in batches, and perhaps retires each batch."""
        end = self.used + count
        for first in range(self.used, end, BATCH):
            numbers = range(first, min(first + BATCH, end))
            if self.kind.is_connection:
                self.open_connections(numbers)
            else:
                self.run(self.kind.create, numbers)
            if retires:
                self.run(self.kind.retire, numbers)
                self.close_connections(numbers)
        self.used = end

    def run(self, steps, numbers):
        for step in steps:
            if callable(step):
                step(self, numbers)
            elif step.startswith(HTTP_METHODS):
                self._run_http(step, numbers)
            else:
                self.link.send_packed_command([commands_of(step, numbers)])
                for _ in numbers:
                    self.link.read_response()

    def open_connections(self, numbers):
        for number in numbers:
            link = socket.create_connection(("127.0.0.1", self.node.resp), 60)
            self.sockets[number] = link
            link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            for step in self.kind.create:
                link.sendall(commands_of(step, [number]))
                response = link.recv(4_096)
                assert response and not response.startswith(b"-"), (step, response)

    def close_connections(self, numbers):
        for number in numbers:
            if number in self.sockets:
                self.sockets.pop(number).close()

    def _run_http(self, step, numbers):
        def send(client, part):
            for number in part:
                self._call(client, *step.replace("@", str(number)).split(" ", 2))

        def send_apart(part):
            with contextlib.closing(self.node.client(120)) as client:
                send(client, part)
        if len(numbers) == 1:
            return send(self.client, numbers)
        with concurrent.futures.ThreadPoolExecutor(HTTP_THREADS) as pool:
            list(pool.map(send_apart, [numbers[at::HTTP_THREADS] for at in range(HTTP_THREADS)]))

    @staticmethod
    def _call(client, method, path, body=None):
        answer = client.call(method, path, body)
        assert answer.status < 300, (method, path, answer)
        return answer.json()


class Subject(contextlib.ExitStack):
    """A cluster with a history."""

    def __init__(self, directory, kinds, form):
        super().__init__()
        self.directory, self.kinds, self.form = directory, kinds, form

    def start(self):
        settings = {"storage.segment_bytes": f"{self.form.segment_bytes // MIB}MiB",
                    "storage.sync": "interval", "cluster.partitions": 1}
        self.cluster = self.enter_context(Cluster(self.directory, self.kinds[0].nodes, settings))
        self.nodes = list(self.cluster.nodes.values())
        shim = build(self.directory)
        self.machines = [Machine(node, shim) for node in self.nodes]
        self.cluster.start()
        self.sessions = {kind.name: self.enter_context(Session(self.cluster, kind))
                         for kind in self.kinds}

    def live(self, divisor, retires):
        for session in self.sessions.values():
            kind = session.kind
            count = kind.count if retires else min(kind.count, kind.idle_max)
            count //= self.form.slow_divisor if kind.is_slow else self.form.divisor
            session.live(max(1, count // divisor), retires)
            if retires:
                session.run(kind.finish, [0])
            session.client.close()  # the node would close it when its clock jumps

    def close_connections(self):
        for session in self.sessions.values():
            session.close_connections(list(session.sockets))

    def jump_clock(self, seconds):
        for machine in self.machines:
            machine.sleep(seconds)
            machine.set_clock_ahead(seconds)

    def applied(self):
        return [group.get("applied") for group in self.nodes[0].status(60)["groups"]]

    def take_snapshots(self):
        subprocess.run([BINARY, "backup", "-", "--node", f"127.0.0.1:{self.nodes[0].http}"],
                       stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=True, timeout=300)

    def cpu_seconds(self):
        # This is the clock that clock_getcpuclockid() returns for a process.
        return sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in self.nodes)

    def memory_bytes(self):
        return sum(int(re.search(r"VmRSS:\s+(\d+)", (each / "status").read_text())[1]) << 10
                   for each in self._processes())

    def descriptors(self):
        return sum(len(os.listdir(each / "fd")) for each in self._processes())

    def disk_bytes(self):
        total = 0
        for path in (path for node in self.nodes for path in node.data.rglob("*")):
            with contextlib.suppress(FileNotFoundError):
                total += path.stat().st_blocks * 512
        return total

    def request_micros(self, session):
        """The processor time for creating and retiring one more object."""
        before, count, end = self.cpu_seconds(), 0, time.monotonic() + self.form.round_seconds
        while count == 0 or time.monotonic() < end:
            session.live(1, retires=True)
            count += 1
        return (self.cpu_seconds() - before) / count * 1e6

    def restart_seconds(self):
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            node.start()
        deadline = time.monotonic() + 300
        while not all(node.ready() for node in self.nodes):
            assert time.monotonic() < deadline, "a node does not become ready"
            time.sleep(0.02)
        return self.cpu_seconds()

    def _processes(self):
        return [pathlib.Path(f"/proc/{node.process.pid}") for node in self.nodes]


def wait_until_quiet(subjects):
    """Waits until the groups have applied nothing for a second."""
    deadline, before = time.monotonic() + 300, None
    while (applied := [subject.applied() for subject in subjects]) != before:
        assert time.monotonic() < deadline, "the groups keep writing"
        before = applied
        time.sleep(1)


def compare_times(subjects, measure, *labels):
    rounds = []
    while True:
        rounds.append([measure(subject) for subject in subjects])
        found = Comparison(*labels, *(statistics.median(values) for values in zip(*rounds)), 0)
        if len(rounds) >= (ROUNDS_MAX if found.fails else ROUNDS_MIN):
            return found


def compare_at_rest(subjects, form, *labels):
    def sizes(figure, size_of, unit, noise):
        return Comparison(*labels, figure, *(size_of(each) / unit for each in subjects), noise)
    before, begun = [subject.cpu_seconds() for subject in subjects], time.monotonic()
    time.sleep(form.idle_seconds)
    shares = [100 * (subject.cpu_seconds() - start) / (time.monotonic() - begun)
              for subject, start in zip(subjects, before)]
    deadline = time.monotonic() + MEMORY_RETURN_SECONDS
    while (memory := sizes("memory", Subject.memory_bytes, MIB, 16)).fails:
        if time.monotonic() > deadline:
            break
        time.sleep(0.5)
    return [Comparison(*labels, "idle", *shares, 1), memory,
            sizes("disk", Subject.disk_bytes, MIB, 2 * form.segment_bytes / MIB),
            sizes("descriptors", Subject.descriptors, 1, 0)]


def compare_requests(subjects, kinds, mode):
    return [compare_times(subjects, lambda each: each.request_micros(each.sessions[kind.name]),
                          kind.name, mode, "request") for kind in kinds]


def compare(directory, name, kinds, mode, form):
    """Gives all these kinds the same two clusters, and returns the comparisons. `mode` is "retired"
    or "idle"."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with (Subject(pathlib.Path(directory) / "young", kinds, form) as young,
          Subject(pathlib.Path(directory) / "old", kinds, form) as old):
        subjects = (young, old)
        for subject, divisor in zip(subjects, (FACTOR, 1)):
            subject.start()
            subject.live(divisor, retires=mode == "retired")
        for seconds in CLOCK_JUMPS if mode == "retired" else ():
            for subject in subjects:
                subject.jump_clock(seconds)
            wait_until_quiet(subjects)
        for subject in subjects:
            subject.take_snapshots()
        wait_until_quiet(subjects)
        found = compare_at_rest(subjects, form, name, mode)
        found += compare_requests(subjects, [kind for kind in kinds if kind.is_connection], mode)
        # Each write gives the watches of its group a turn, which is no cost of the other kinds.
        for subject in subjects:
            subject.close_connections()
        if any(kind.is_connection for kind in kinds):
            time.sleep(WATCH_REMOVAL_SECONDS)
        others = [kind for kind in kinds if not kind.is_connection]
        found += compare_requests(subjects, others, mode)
        for subject in subjects:
            subject.take_snapshots()  # the two have not served equally many requests
        return [*found, compare_times(subjects, Subject.restart_seconds, name, mode, "restart")]


def runs_of(kinds, form):
    """Yields the name, kinds and mode of each run. In the short form, the kinds share clusters."""
    if form == SHORT:
        groups = [[kind for kind in kinds if kind.nodes == nodes]
                  for nodes in sorted({kind.nodes for kind in kinds})]
    else:
        groups = [[kind] for kind in kinds]
    for group in groups:
        name = group[0].name if len(group) == 1 else "all kinds"
        yield name, group, "retired"
        if idle := [kind for kind in group if kind.idle_max]:
            yield name, idle, "idle"
