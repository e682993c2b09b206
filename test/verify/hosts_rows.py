# SPDX-License-Identifier: Apache-2.0
"""The rows of ./dev verify hosts: one client of each kind, with its ledger.

A row's progress() changes whenever its client has completed something. Our clients run as programs
with default options, which know all nodes, exit on any error, and print one number on each line:

    calls NAME   increments the key NAME ten times a second, and prints the result
    watch NAME   prints each new value of the key NAME
    wait NAME    waits for messages of the queue NAME, prints them, and acknowledges them
"""

import collections
import contextlib
import functools
import math
import pathlib
import subprocess
import sys
import types

import redis

from cluster import BINARY
from endurance_clients import STALLED_AFTER, Connection, Keys, StreamJob, Workload, expect
from endurance_run import Daemon, check_restore, run_cli
from redis_failover import Producer
from redis_flows import Program, end_group
from redis_servers import wait
from verify_servers import Defect

HERE = pathlib.Path(__file__).resolve().parent
CPP_CLIENT = pathlib.Path(BINARY).with_name("hosts-client")
# The longest pause in seconds of an ordinary call, and of a client that waits or uses HAProxy.
CALL_BOUND, WAIT_BOUND = 7, 15
STEP_SECONDS = 0.1
TICKS = "ticks"  # the name of a key and of a channel


class BystanderConnection(Connection):
    """Stays away from the victim, so that a row's input adds only an election to its pause."""

    CALLS_MAX = math.inf

    def __init__(self, site):
        super().__init__(site.nodes, 0)
        self._site = site

    def retry(self, command_at):
        if self._site.nodes[self._current] is self._site.victim:
            self._move_to(self._current + 1)
        return super().retry(command_at)

    def _move_to(self, index):
        is_victim = self._site.nodes[index % len(self._links)] is self._site.victim
        super()._move_to(index + is_victim)


class BalancedConnection(Connection):
    """Has no timeout, and keeps its connection, so that only HAProxy can move it."""

    CALLS_MAX, SOCKET_TIMEOUT = math.inf, None

    def __init__(self, site):
        balancer = types.SimpleNamespace(client_host="127.0.0.1", resp=site.port, token=None)
        super().__init__([balancer], 0)

    def _is_transient(self, error):
        return isinstance(error, redis.OutOfMemoryError) or super()._is_transient(error)


class Ticks(Workload):
    """The input of watches, consumers and the subscriber: each gets the number of every step."""

    def __init__(self, site):
        super().__init__(TICKS)
        self.connection, self.queues = BystanderConnection(site), []

    def execute(self, number):
        expect("the number of ticks", self.connection.once("INCR", TICKS), number)
        self.connection.call("PUBLISH", TICKS, number)
        for queue in self.queues:
            self.connection.once("QUEUE.PRODUCE", queue, number)


class Row:
    """A subclass has progress(), and check(), which compares the results with the ledger after the
    load has stopped. check() raises Defect, and may return a remark for the report."""

    bound = WAIT_BOUND
    process = None  # its exit fails the row
    step = None  # if set, a thread calls it until the load stops

    def __init__(self, site, name):
        self.site, self.name = site, name
        self.directory = site.directory / name
        self.directory.mkdir()

    def start_daemon(self, *words):
        log = self.directory / "log"
        self.process = Daemon(words, self.site.environment, self.directory, log).process


# ---- Redis clients behind HAProxy ---------------------------------------------------------------


class RedisClient(Row):
    def __init__(self, site, name):
        super().__init__(site, name)
        self.keys = Keys(name, BalancedConnection(site))
        self.step = self.keys.step
        site.archived_workloads.append(self.keys)

    def progress(self):
        return self.keys.steps

    def check(self):
        for home in range(len(self.site.nodes)):
            self.keys.check_stored(Connection(self.site.nodes, home))


class Celery(Row):
    JOBS_PER_SECOND = 4
    # A job whose worker lost its connection returns after the visibility timeout of 15 s.
    DRAIN_SECONDS = 40

    def __init__(self, site, name):
        super().__init__(site, name)
        self.program = Program(site.celery, self.directory, WITHOUT_RESULTS="yes")
        self.program.supervise_worker([site.port])
        self.producer = Producer(self.program, [site.port], self.JOBS_PER_SECOND)
        self.producer.goal, self.process = math.inf, self.producer.process

    def progress(self):
        return (self.directory / "ran").stat().st_size

    def check(self):
        """Celery can drop a job when a connection breaks, whatever the server does."""

        def missing():
            return self.producer.acknowledged - self.program.runs().keys()

        self.producer.stop()
        with contextlib.suppress(TimeoutError):
            wait(lambda: not missing(), "jobs are missing", self.DRAIN_SECONDS)
        count = len(self.producer.acknowledged)
        return f"Celery ran {count - len(missing()):,} of its {count:,} acknowledged jobs."


class Subscriber(Row):
    """Must get every message in order until it is disconnected. A retried PUBLISH may repeat."""

    def __init__(self, site, name):
        super().__init__(site, name)
        self.link = redis.Connection(port=site.port, protocol=2, socket_timeout=None, retry=None)
        self.is_subscribed, self.previous, self.count = False, None, 0

    def step(self):
        try:
            if not self.is_subscribed:
                self.link.send_command("SUBSCRIBE", TICKS)
                self.link.read_response()
                self.is_subscribed, self.previous = True, None
            while self.link.can_read():
                self._record(int(self.link.read_response()[2]))
        except redis.RedisError:
            self.link.disconnect()
            self.is_subscribed = False

    def _record(self, number):
        if self.previous is not None and number > self.previous + 1:
            raise Defect(f"the message {number} follows the message {self.previous}")
        self.previous, self.count = max(number, self.previous or 0), self.count + 1

    def progress(self):
        return self.count

    def check(self):
        wait(lambda: self.step() or self.previous == self.site.ticks.steps, "no last message", 30)


# ---- our clients --------------------------------------------------------------------------------


class ClientProgram(Row):
    """`command_of` gets the site, a mode and a name, and returns the command."""

    def __init__(self, site, name, command_of):
        super().__init__(site, name)
        self.output = self.directory / "output"
        with open(self.output, "w") as output, open(self.directory / "log", "w") as log:
            self.process = subprocess.Popen(
                command_of(site, self.MODE, TICKS if self.MODE == "watch" else name),
                env=site.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=log,
                process_group=0,
            )

    def progress(self):
        return self.output.stat().st_size

    def numbers(self):
        *lines, _unfinished = self.output.read_text().split("\n")
        return [int(line.split()[-1]) for line in lines]


class Calls(ClientProgram):
    MODE, bound = "calls", CALL_BOUND

    def check(self):
        end_group(self.process)
        numbers = self.numbers()
        expect("the sequence of results", numbers, [*range(1, len(numbers) + 1)])
        self.check_stored(BystanderConnection(self.site), len(numbers))

    def check_stored(self, connection, count):
        stored = int(connection.call("GET", self.name))
        if stored not in (count, count + 1):  # the last call may have been interrupted
            raise Defect(f"the counter is {stored} after {count} increments")


class ElixirCalls(Calls):
    """Concord has no increment, so its program stores a key for each number."""

    def check_stored(self, connection, count):
        keys = [f"{self.name}:{number}" for number in range(1, count + 1)]
        expect("the number of keys", connection.call("EXISTS", *keys), count)


class Watch(ClientProgram):
    MODE = "watch"

    def check(self):
        last = self.site.ticks.steps
        wait(lambda: last in self.numbers(), "the last change is missing", STALLED_AFTER)
        numbers = self.numbers()
        expect("the sequence of changes", numbers, [*range(numbers[0], last + 1)])


class Consumer(ClientProgram):
    MODE = "wait"

    def __init__(self, site, name, command_of):
        super().__init__(site, name, command_of)
        site.ticks.queues.append(name)

    def check(self):
        produced = set(range(1, self.site.ticks.steps + 1))
        wait(lambda: set(self.numbers()) == produced, "messages are missing", STALLED_AFTER)


def cpp_command(site, mode, name):
    return [CPP_CLIENT, mode, name, *site.redis_addresses]


def python_command(kind, _site, mode, name):
    return [sys.executable, HERE / "hosts_client.py", kind, mode, name]


def elixir_command(_site, _mode, name):
    return ["elixir", "--erl", "+S 1 +sbwt none", HERE / "hosts_client.exs", name]


def shell_command(_site, mode, name):
    """Each call is a new process, which knows nothing about the failures of the earlier ones."""
    script = {
        "calls": 'while "$0" kv incr "$1"; do sleep 0.2; done',
        "watch": 'exec "$0" kv watch "$1"',
        "wait": 'while "$0" queue consume "$1" --ack --limit 100 --wait 1m --lease 10s; do :; done',
    }[mode]
    return ["sh", "-c", script, BINARY, name]


# ---- workers and the archiver -------------------------------------------------------------------


class TaskWorker(Row):
    bound = CALL_BOUND

    def __init__(self, site, name):
        super().__init__(site, name)
        self.start_daemon("worker", "--name", name, "--dir", self.directory, "--cpu", "2")
        self.count, self.ran = 0, self.directory / "ran"

    def step(self):
        others = [node for node in self.site.nodes if node is not self.site.victim]
        nodes = ",".join(f"{node.host}:{node.http}" for node in others)
        script = f"echo {self.count} >> {self.ran}"
        run_cli(
            "exec", "--node", nodes, "--", "sh", "-c", script, environment=self.site.environment
        )
        self.count += 1

    def progress(self):
        return self.count

    def check(self):
        ran = [*map(int, self.ran.read_text().split())]
        expect("the sequence of tasks that ran", ran, [*range(self.count)])


class ShortWindowJob(StreamJob):
    WINDOW = 2
    SCRIPT = StreamJob.SCRIPT.replace(f"{StreamJob.WINDOW} SECOND", f"{WINDOW} SECOND")


class StreamWorker(Row):
    bound = CALL_BOUND

    def __init__(self, site, name):
        super().__init__(site, name)
        script = self.directory / "sums.sql"
        script.write_text(ShortWindowJob.SCRIPT)
        run_cli("stream", "submit", script, "--interval", "200ms", environment=site.environment)
        self.start_daemon("stream", "worker", "--checkpoints", self.directory)
        self.job = ShortWindowJob(BystanderConnection(site))
        self.step = self.job.step
        site.archived_workloads.append(self.job)

    def progress(self):
        return self.job.windows

    def check(self):
        self.job.wait_for_sums(self.job.steps)
        self.job.check_stored(self.job.connection)
        starts = (self.directory / "log").read_text().count("runs sums")
        expect("the number of starts of the job", starts, 1)


class Archiver(Row):
    bound = CALL_BOUND

    def __init__(self, site, name):
        super().__init__(site, name)
        self.archive = self.directory / "archive"
        self.start_daemon("backup", "follow", self.archive)

    def progress(self):
        """This file has the time up to which the archive is complete."""
        with contextlib.suppress(FileNotFoundError):
            return (self.archive / "archived").read_bytes()

    def check(self):
        self.process.kill()
        self.process.wait()
        run_cli("backup", "follow", self.archive, "--once", environment=self.site.environment)
        check_restore(self.archive, self.site.archived_workloads, self.directory / "restored")


RowKind = collections.namedtuple("RowKind", "title bound make")


def _row(title, row_class, **options):
    return RowKind(title, row_class.bound, functools.partial(row_class, **options))


def _client_rows(name, title, command_of):
    return {
        f"{name}-calls": _row(f"{title}: calls", Calls, command_of=command_of),
        f"{name}-watch": _row(f"{title}: a watch", Watch, command_of=command_of),
        f"{name}-wait": _row(f"{title}: a waiting consumer", Consumer, command_of=command_of),
    }


# The archiver comes last, because its check needs the final data of the other rows.
ROWS = {
    "redis": _row("A Redis client behind HAProxy", RedisClient),
    "celery": _row("Celery behind HAProxy", Celery),
    "subscriber": _row("A subscriber behind HAProxy", Subscriber),
    **_client_rows("cpp", "C++", cpp_command),
    **_client_rows("python", "Python", functools.partial(python_command, "blocking")),
    **_client_rows("asyncio", "Python with asyncio", functools.partial(python_command, "asyncio")),
    "elixir": _row("Elixir: calls", ElixirCalls, command_of=elixir_command),
    **_client_rows("cli", "The command line", shell_command),
    "task-worker": _row("A task worker", TaskWorker),
    "stream-worker": _row("A stream worker", StreamWorker),
    "archiver": _row("The archiver", Archiver),
}
