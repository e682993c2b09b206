# SPDX-License-Identifier: Apache-2.0
"""Gives two clusters a short and a long history, and measures what each costs afterwards.

The two are measured in turns and on the same core, and times are processor times. So other programs
on the machine affect both alike.
"""

import collections
import concurrent.futures
import contextlib
import dataclasses
import functools
import itertools
import json
import os
import pathlib
import re
import resource
import shlex
import socket
import struct
import subprocess
import threading
import time

from cluster import BINARY, Cluster
from machine import Machine, build
from usage import cpu_seconds

FACTOR = 16
RATIO_MAX = 1.5
MIB = 1 << 20
BATCH = 500
# The longest retention period is eight days. Some objects wait for the end of another period first.
CLOCK_JUMPS = (10 * 86_400, 20 * 86_400)
# A time that seems too high after the first rounds is measured more precisely.
ROUNDS_MIN, ROUNDS_MAX = 3, 25
IDLE_ROUNDS_MAX = 5
MEMORY_RETURN_SECONDS = 10  # a node returns freed memory to the system gradually
CORES = itertools.cycle(os.sched_getaffinity(0))
PORTS_LOCK = threading.Lock()
HTTP_METHODS = ("PUT", "POST", "DELETE")
HTTP_PIPELINES = 32
RUNS_AT_ONCE = 4
KINDS_AT_ONCE = 3  # with more, requests time out on a busy machine
IDLE_FIGURES = ("idle", "request")

# The count of each kind is divided by `divisor`, or by `slow_divisor`.
Form = collections.namedtuple(
    "Form", "divisor slow_divisor segment_bytes idle_seconds round_seconds"
)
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


@functools.cache
def template_of(step, digits):
    words = [word.replace("@", "@" * digits).encode() for word in shlex.split(step)]
    return b"*%d\r\n" % len(words) + b"".join(
        b"$%d\r\n%s\r\n" % (len(word), word) for word in words
    )


def commands_of(step, numbers):
    texts = (b"%d" % number for number in numbers)
    return b"".join(template_of(step, len(text)).replace(b"@" * len(text), text) for text in texts)


def http_text(method, path, body=""):
    headers = f"Host: 127.0.0.1\r\nContent-Length: {len(body)}"
    return f"{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}"


def connect(port):
    return socket.create_connection(("127.0.0.1", port), 120)


class Session(contextlib.AbstractContextManager):
    """Creates and retires the objects of one kind."""

    def __init__(self, cluster, kind):
        self.cluster, self.kind, self.node = cluster, kind, cluster.nodes[1]
        self.link = connect(self.node.resp)
        self.client = self.node.client(120)
        self.sockets = {}
        self.used = 0  # each object has a new number
        self.run(kind.prepare, [0])

    def __exit__(self, *_):
        self.link.close()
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
                self._run_redis(step, numbers)

    def open_connections(self, numbers):
        links = [connect(self.node.resp) for _ in numbers]
        self.sockets.update(zip(numbers, links))
        for link in links:
            link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        for step in self.kind.create:
            for number, link in zip(numbers, links):
                link.sendall(commands_of(step, [number]))
            for link in links:
                response = link.recv(4_096)
                assert response and not response.startswith(b"-"), (step, response)

    def close_connections(self, numbers):
        for number in numbers:
            if number in self.sockets:
                self.sockets.pop(number).close()

    def _run_redis(self, step, numbers):
        """Parsing the responses would take longer than the node needs for the commands."""
        self.link.sendall(commands_of(step, numbers) + b"PING end-of-batch\r\n")
        responses = b""
        while not responses.endswith(b"end-of-batch\r\n"):
            received = self.link.recv(MIB)
            assert received, "the node has closed the connection"
            responses += received
        assert not (error := re.search(rb"^-.*", responses, re.M)), (step, error[0])

    def _run_http(self, step, numbers):
        """Sends a batch as a few pipelines, each of which ends with its connection."""
        requests = [step.replace("@", str(number)).split(" ", 2) for number in numbers]
        if len(requests) == 1:
            return self._call(self.client, *requests[0])
        with contextlib.ExitStack() as stack:
            links = [stack.enter_context(connect(self.node.http)) for _ in range(HTTP_PIPELINES)]
            for at, link in enumerate(links):
                part = (http_text(*request) for request in requests[at::HTTP_PIPELINES])
                link.sendall(("".join(part) + "GET /healthz HTTP/1.0\r\n\r\n").encode())
            responses = b"".join(link.makefile("rb").read() for link in links)
        successes = re.findall(rb"HTTP/1\.. 2", responses)
        assert len(successes) == len(requests) + HTTP_PIPELINES, (step, responses[:1_000])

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
        settings = {
            "storage.segment_bytes": f"{self.form.segment_bytes // MIB}MiB",
            "storage.sync": "interval",
            "cluster.partitions": 1,
            "http.connections_max": 100,
        }  # which leaves the descriptors to the Redis port
        with PORTS_LOCK:
            cluster = Cluster(self.directory, self.kinds[0].nodes, settings)
        self.cluster = self.enter_context(cluster)
        self.nodes = list(self.cluster.nodes.values())
        shim = build(self.directory)
        self.machines = [Machine(node, shim) for node in self.nodes]
        self.cluster.start()
        self.sessions = {
            kind.name: self.enter_context(Session(self.cluster, kind)) for kind in self.kinds
        }

    def live(self, divisor, retires):
        def live_one(session):
            kind = session.kind
            count = kind.count if retires else min(kind.count, kind.idle_max)
            count //= self.form.slow_divisor if kind.is_slow else self.form.divisor
            session.live(max(1, count // divisor), retires)
            if retires:
                session.run(kind.finish, [0])
            session.client.close()  # the node would close it when its clock jumps

        with concurrent.futures.ThreadPoolExecutor(KINDS_AT_ONCE) as pool:
            list(pool.map(live_one, self.sessions.values()))

    def pin(self, core):
        for node in self.nodes:
            os.sched_setaffinity(node.process.pid, {core})
            node.wrapper = ["taskset", "--cpu-list", str(core)]

    def jump_clock(self, seconds):
        for machine in self.machines:
            machine.sleep(seconds)
            machine.set_clock_ahead(seconds)

    def applied(self):
        return [group.get("applied") for group in self.nodes[0].status(60)["groups"]]

    def take_snapshots(self):
        subprocess.run(
            [BINARY, "backup", "-", "--node", f"127.0.0.1:{self.nodes[0].http}"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            check=True,
            timeout=300,
        )

    def cpu_seconds(self):
        return sum(cpu_seconds(node.process) for node in self.nodes)

    def memory_bytes(self):
        return sum(
            int(re.search(r"VmRSS:\s+(\d+)", (each / "status").read_text())[1]) << 10
            for each in self._processes()
        )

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
    """Other programs can only add time, so this compares the lower quartiles of the rounds."""
    rounds = []
    while True:
        rounds.append([measure(subject) for subject in subjects])
        quartiles = (sorted(times)[len(times) // 4] for times in zip(*rounds))
        found = Comparison(*labels, *quartiles, 0)
        if len(rounds) >= (ROUNDS_MAX if found.fails else ROUNDS_MIN):
            return found


def compare_at_rest(subjects, form, *labels):
    def sizes(figure, size_of, unit, noise):
        return Comparison(*labels, figure, *(size_of(each) / unit for each in subjects), noise)

    before, begun = [subject.cpu_seconds() for subject in subjects], time.monotonic()
    for _ in range(IDLE_ROUNDS_MAX):
        time.sleep(form.idle_seconds)
        shares = [
            100 * (subject.cpu_seconds() - start) / (time.monotonic() - begun)
            for subject, start in zip(subjects, before)
        ]
        if not (idle := Comparison(*labels, "idle", *shares, 1)).fails:
            break
    deadline = time.monotonic() + MEMORY_RETURN_SECONDS
    while (memory := sizes("memory", Subject.memory_bytes, MIB, 16)).fails:
        if time.monotonic() > deadline:
            break
        time.sleep(0.5)
    return [
        idle,
        memory,
        sizes("disk", Subject.disk_bytes, MIB, 2 * form.segment_bytes / MIB),
        sizes("descriptors", Subject.descriptors, 1, 0),
    ]


def compare_requests(subjects, kinds, mode):
    return [
        compare_times(
            subjects,
            lambda each: each.request_micros(each.sessions[kind.name]),
            kind.name,
            mode,
            "request",
        )
        for kind in kinds
    ]


def compare(directory, name, kinds, mode, form):
    """Gives all these kinds the same two clusters, and returns the comparisons. `mode` is "retired"
    or "idle"."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with (
        Subject(pathlib.Path(directory) / "young", kinds, form) as young,
        Subject(pathlib.Path(directory) / "old", kinds, form) as old,
    ):
        subjects, core = (young, old), next(CORES)
        for subject, divisor in zip(subjects, (FACTOR, 1)):
            subject.start()
            subject.live(divisor, retires=mode == "retired")
        for seconds in CLOCK_JUMPS if mode == "retired" else ():
            for subject in subjects:
                subject.jump_clock(seconds)
            wait_until_quiet(subjects)
        for subject in subjects:
            subject.take_snapshots()
            subject.pin(core)
        wait_until_quiet(subjects)
        found = compare_at_rest(subjects, form, name, mode)
        found += compare_requests(subjects, kinds, mode)
        if mode == "idle" and form == SHORT:
            return found
        for subject in subjects:
            subject.take_snapshots()  # the two have not served equally many requests
        return [*found, compare_times(subjects, Subject.restart_seconds, name, mode, "restart")]


def compare_all(directory, runs, form):
    """Yields the comparisons of each run. Runs wait much of the time, so several run at once."""
    # The connections of one run may take half of this process's file descriptors.
    connections_lock = threading.Lock()

    def compare_one(number, run):
        place = pathlib.Path(directory) / str(number)
        _, kinds, mode = run
        keeps_connections = mode == "idle" and any(kind.is_connection for kind in kinds)
        try:
            with connections_lock if keeps_connections else contextlib.nullcontext():
                return compare(place, *run, form)
        except Exception as error:
            error.add_note(f"in the run {run[0]}, {run[2]}")
            raise

    pool = concurrent.futures.ThreadPoolExecutor(RUNS_AT_ONCE)
    try:
        yield from pool.map(compare_one, itertools.count(), runs)
    finally:
        pool.shutdown(cancel_futures=True)


def runs_of(kinds, form):
    """Yields the name, kinds and mode of each run. In the short form, the kinds share clusters."""
    if form == SHORT:
        groups = [
            [kind for kind in kinds if kind.nodes == nodes]
            for nodes in sorted({kind.nodes for kind in kinds})
        ]
    else:
        groups = [[kind] for kind in kinds]
    for group in groups:
        name = group[0].name if len(group) == 1 else "all kinds"
        yield name, group, "retired"
        if idle := [kind for kind in group if kind.idle_max]:
            yield name, idle, "idle"
