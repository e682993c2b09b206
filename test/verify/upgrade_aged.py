# SPDX-License-Identifier: Apache-2.0
"""The history that ./dev verify upgrade --aged gives a cluster before its upgrade.

Releases have differed in how they store or expire each of these objects. During the upgrade, the
workloads of the endurance run use the cluster, and compare every response with their ledgers.
"""

import concurrent.futures
import contextlib
import importlib.util
import itertools
import os
import pathlib
import random
import socket
import sys
import threading

import redis

from cluster import BINARY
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
    Workload,
    expect,
)
from endurance_run import STEP_SECONDS, Daemon, check_restore, run_cli
from spill import SPILL_EVERYTHING, spilled_bytes
from upgrade_waiters import Waiters
from verify_clients import fields_of

# As by default, the keys are in one partition, and the log may grow long.
AGED_SETTINGS = {"cluster.partitions": 1, **SPILL_EVERYTHING}


def python_client_of(server):
    """Imports the Python client from the source tree in which this server was built."""
    source = pathlib.Path(server).parents[2] / "clients/python/quorate/__init__.py"
    spec = importlib.util.spec_from_file_location("previous_quorate", source)
    sys.modules[spec.name] = library = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(library)
    # These are the names in 0.4.0.
    library.Queue.produce, library.Queue.consume = library.Queue.send, library.Queue.receive
    return library


def run_pipeline(node, commands):
    with redis.Redis(port=node.resp, password=node.token, socket_timeout=120, protocol=2) as client:
        batch = client.pipeline(transaction=False)
        for command in commands:
            batch.execute_command(*command)
        return batch.execute()


class Queues:
    """Many are empty, and one has a setting."""

    COUNT = 20_000

    def __init__(self, node):
        # The names share a slot, so that the commands can be pipelined.
        run_pipeline(
            node,
            [
                ("QUEUE.PRODUCE", f"{{reply}}:{number}", "x", "TTL", 1)
                for number in range(self.COUNT)
            ],
        )
        run_pipeline(node, [("QUEUE.CONFIGURE", "configured", "DELIVERIES", 7)])

    def check_stored(self, connection):
        expect("the configured queue", connection.call("QUEUE.PEEK", "configured"), [])


class SpilledMessages:
    """A node keeps 64 MiB of bodies in memory, and the rest in files."""

    COUNT, BODY_BYTES = 10_000, 8 << 10

    def __init__(self, node):
        run_pipeline(
            node, [("QUEUE.PRODUCE", "backlog", self._body(number)) for number in range(self.COUNT)]
        )

    def check_stored(self, connection):
        number, after = 0, 0
        while page := connection.call("QUEUE.PEEK", "backlog", "AFTER", after, "COUNT", 100):
            for message in map(fields_of, page):
                expect(f"message {number}", message[b"body"], self._body(number))
                number, after = number + 1, message[b"id"]
        expect("the length of the backlog", number, self.COUNT)

    def _body(self, number):
        return random.Random(number).randbytes(self.BODY_BYTES)


class Fences:
    """Fences that were set through Redis commands and through HTTP, in one database."""

    COUNT, TOKEN = 2_000, 5
    SAMPLES = range(0, COUNT, 100)
    WRITES = ("SET", "order", "x"), ("QUEUE.PRODUCE", "orders", "x", "TTL", 1)

    def __init__(self, node, database):
        self.database = database
        run_pipeline(
            node,
            [
                ("SELECT", database),
                *(
                    ("FENCE", self._name(number), self.TOKEN, *write)
                    for write in self.WRITES
                    for number in range(self.COUNT)
                ),
            ],
        )
        for number in self.SAMPLES:
            expect("the status of a put", self._put(node, f"http{number}", self.TOKEN), 200)

    def check_stored(self, connection):
        connection = connection.in_database(self.database)
        for number, write in itertools.product(self.SAMPLES, self.WRITES):
            self._check_refused(connection, number, write)

    def check_both_interfaces(self, node):
        """After the upgrade, each fence stops a former holder through both interfaces."""
        connection = Connection([node], 0, database=self.database)
        for suffix in (*self.SAMPLES, *(f"http{number}" for number in self.SAMPLES)):
            self._check_refused(connection, suffix, self.WRITES[0])
            expect(
                "the status of a put with an old token",
                self._put(node, suffix, self.TOKEN - 1),
                412,
            )

    def _name(self, suffix):
        return f"order:{self.database}:{suffix}"

    def _put(self, node, suffix, token):
        keyspace = f"db{self.database}" if self.database else "default"
        path = f"/v1/kv/order?keyspace={keyspace}&fence={self._name(suffix)}={token}"
        with contextlib.closing(node.client(60)) as client:
            return client.insist("PUT", path, b"x").status

    def _check_refused(self, connection, suffix, write):
        try:
            reply = connection.call("FENCE", self._name(suffix), self.TOKEN - 1, *write)
        except redis.ResponseError as error:
            reply = str(error).split()[0]
        expect(f"the reply to {write[0]} with an old token", reply, "PRECONDITION")


class Tasks:
    """Every other run has ended. The others wait for a worker."""

    RUNS = 2_000

    def __init__(self, node):
        self.runs = [f"run{number}" for number in range(self.RUNS)]
        run_pipeline(node, [("TASK.SUBMIT", run, "task", run, "LAST") for run in self.runs])
        run_pipeline(node, [("TASK.CANCEL", run) for run in self.runs[1::2]])

    def check_stored(self, connection):
        for number, run in enumerate(self.runs):
            found = fields_of(connection.call("TASK.INFO", run))
            expect(f"the state of {run}", found[b"state"], (b"sealed", b"ended")[number % 2])

    def finish(self, node):
        """Acts as a worker, which must get each waiting task once."""
        client, payloads = node.client(60), []
        worker = client.put("/v1/workers/last", '{"cpu": 100, "lease": "5m"}').json()
        while tasks := client.post(
            "/v1/workers/last/take",
            {"instance": worker["instance"], "number": len(payloads) + 1, "limit": 100},
        ).json()["tasks"]:
            payloads += [task["payload"] for task in tasks]
            assert client.post(
                "/v1/attempts/report",
                {"results": [{"attempt": task["attempt"], "verdict": "passed"} for task in tasks]},
            ).ok
        expect("the list of tasks", sorted(payloads), sorted(self.runs[::2]))


class Users:
    """Each user keeps exactly the permissions that its rules gave it in the old release."""

    RULES = {
        "reader": "~mine:* +@read",
        "writer": "~mine:* +@read +@write",
        "careful": "~* +@all -@dangerous",
    }
    # The users that may run each command.
    ALLOWED = {
        "GET mine:a": {"reader", "writer", "careful"},
        "GET theirs": {"careful"},
        "DEL mine:a": {"writer", "careful"},
        "EVAL return(redis.call('get','mine:a')) 0": {"reader", "writer", "careful"},
        "EVAL return(redis.call('del','mine:a')) 0": {"writer", "careful"},
        "SORT mine:a": {"reader", "writer"},
        "ACL USERS": set(),
    }

    def __init__(self, connection):
        for name, rules in self.RULES.items():
            connection.call("ACL", "SETUSER", name, "on", f">password-of-{name}", *rules.split())
        self.check_stored(connection)

    def check_stored(self, connection):
        logins = {
            name: connection.with_login(username=name, password=f"password-of-{name}")
            for name in self.RULES
        }
        for line, allowed in self.ALLOWED.items():
            found = {name for name, login in logins.items() if self._may_run(login, line)}
            expect(f"the set of users that may run {line}", found, allowed)

    def _may_run(self, connection, line):
        try:
            connection.call(*line.split())
        except redis.ResponseError as error:
            is_denied_in_script = "The user executing the script can't" in str(error)
            if is_denied_in_script or isinstance(error, redis.exceptions.NoPermissionError):
                return False
            raise
        return True


class Fractions(Workload):
    """A script stores a Lua number as text. That has 17 digits until the upgrade is finalized,
    whichever release leads, and then the fewest that identify the number. Stored text stays."""

    SCRIPT = """
        local price = ARGV[1] / 100
        redis.call('RPUSH', KEYS[1], price)
        redis.call('ZADD', KEYS[2], price, ARGV[1])
        return redis.call('LINDEX', KEYS[1], -1)"""

    def __init__(self, connection):
        super().__init__("fractions")
        self.connection, self.texts = connection, []
        self.shortened = 0  # the number of texts that the old release would have made longer

    def execute(self, number):
        cents = 100 * number + 99
        text = self.connection.once("EVAL", self.SCRIPT, 2, "prices", "scores", cents).decode()
        long, short = f"{cents / 100:.17g}", repr(cents / 100)
        self.shortened += text != long
        expect("the text of a price", text, short if self.shortened else long)
        self.texts.append(text)

    def check_stored(self, connection):
        stored = connection.call("LRANGE", "prices", 0, -1)
        expect("the list of prices", [text.decode() for text in stored], self.texts)
        scores = connection.call("ZRANGE", "scores", 0, -1, "WITHSCORES")[1::2]
        expect("the list of scores", [*map(float, scores)], [*map(float, self.texts)])


class Commands(Workload):
    """The clients of both releases take turns to run a command on a task worker."""

    POOL = "--pool", "commands"

    def __init__(self, binaries, environment):
        super().__init__("commands")
        self.binaries, self.environment = binaries, environment

    def execute(self, number):
        output = run_cli(
            "exec",
            *self.POOL,
            "--wait",
            f"{STALLED_AFTER}s",
            "--",
            "echo",
            f"step {number}",
            environment=self.environment,
            binary=self.binaries[number % len(self.binaries)],
        )
        expect("the output of the command", output, f"step {number}\n")


class SmallWrites:
    """Each is a log entry of its own. A node takes a snapshot after 100,000."""

    COUNT = 250_000

    def __init__(self, node):
        with socket.create_connection(("127.0.0.1", node.resp), 120) as link:
            link.send(f"AUTH {node.token}\r\n".encode())
            expect("the reply to AUTH", link.recv(100), b"+OK\r\n")
            for number in range(1, self.COUNT + 1):
                link.send(b"INCR small\r\n")
                expect("the counter of small writes", link.recv(100), b":%d\r\n" % number)

    def check_stored(self, connection):
        expect("the counter of small writes", int(connection.call("GET", "small")), self.COUNT)


class AgedCluster:
    """Ages a running cluster of the release `old`, which must be in its source tree, beside its
    stream engine. The cluster has access control, and QUORATE_TOKEN must be its root token."""

    def __init__(self, cluster, old):
        self.cluster, self.old, self.directory = cluster, old, cluster.directory
        self.nodes = list(cluster.nodes.values())
        addresses = ",".join(f"127.0.0.1:{node.http}" for node in self.nodes)
        self.environment = {**os.environ, "QUORATE_NODES": addresses}
        self._run_old(*VolatileKeys.CREATE)
        self.jobs = [StreamJob(self.connect(0)), KeyedStreamJob(self.connect(1))]
        self.fractions, library = Fractions(self.connect(2)), python_client_of(old)
        self.workloads = [
            *self.jobs,
            self.fractions,
            Backlog(self.connect(0)),
            Keys("keys", self.connect(1)),
            Locks(self.connect(2)),
            Queue(addresses, library),
            Cache([*map(self.connect, range(3))], addresses, library),
            VolatileKeys([self.connect(home, "pages") for home in range(3)]),
        ]
        self.waiters = Waiters(self.nodes)
        self.stopping, self.loads = threading.Event(), []
        self.worker = self._start_jobs()
        self.commands = Commands((old, BINARY), self.environment)
        state = self.directory / "task-worker"
        self.task_worker = Daemon(
            ["worker", *Commands.POOL, "--dir", state],
            self.environment,
            state,
            state.with_suffix(".log"),
            old,
        )
        first = self.nodes[0]
        self.tasks = Tasks(first)
        self.fences = [Fences(first, database) for database in (0, 1, 15)]
        self.objects = [Queues(first), SpilledMessages(first), self.tasks, *self.fences]
        self.objects.append(Users(self.connect(0)))
        self._check_old_files("backup.qb", "backup")
        # A backup takes snapshots, so the small writes must come after the archive's base backup.
        self._check_old_files("archive", "backup", "follow", "--once")
        self.objects.append(SmallWrites(first))
        self._check_old_files("archive", "backup", "follow", "--once")
        self._wait_for_spilling()

    def connect(self, home, keyspace=None):
        return Connection(self.nodes, home, keyspace)

    def __enter__(self):
        """Starts the workloads."""

        def repeat(workload):
            while not self.stopping.wait(STEP_SECONDS):
                workload.step()

        workloads = [*self.workloads, self.commands]
        pool = concurrent.futures.ThreadPoolExecutor(len(workloads))
        self.loads = [pool.submit(repeat, workload) for workload in workloads]
        return self

    def __exit__(self, *_):
        self.stopping.set()
        concurrent.futures.wait(self.loads)
        self.worker.kill()
        self.task_worker.kill()

    def check_after_roll(self):
        """Also makes a node write snapshots, which the other release then has to read."""
        for load in self.loads:
            if load.done():
                load.result()
        self._wait_for_jobs()
        expect("the number of prices with fewer digits", self.fractions.shortened, 0)
        self._wait_for_spilling()
        for home in range(3):
            self._check_objects(home)
        node = random.choice(self.nodes)
        run_cli("backup", os.devnull, "--node", f"127.0.0.1:{node.http}", binary=node.binary)

    def check_after_finalize(self, new):
        """A job that started over would repeat its sums, which its workload detects."""
        self._wait_for_jobs()
        self.worker.kill()
        self.worker.binary = new
        self.worker.start()
        self._wait_for_jobs()
        self._wait_for_jobs()
        self.stopping.set()
        for load in self.loads:
            load.result()
        for job in self.jobs:
            job.wait_for_sums(job.steps)
        self.worker.kill()
        assert self.fractions.shortened, "scripts still store 17 digits"
        self._wait_for_spilling()
        self.objects += self.workloads
        for home in range(3):
            self._check_objects(home)
        for fences, node in zip(self.fences, self.nodes):
            fences.check_both_interfaces(node)
        archive = self.directory / "archive"
        run_cli("backup", "follow", "--once", archive, environment=self.environment)
        check_restore(archive, self.objects, self.directory / "restored")
        self.tasks.finish(self.nodes[0])
        print(
            f"all aged objects are intact, also in the archive of both releases; the stream jobs "
            f"have written each of {sum(job.windows for job in self.jobs)} sums once; "
            f"{self.waiters.served} waiting clients were served; the old task worker has run "
            f"{self.commands.steps} commands; {self.fractions.shortened} of {self.fractions.steps} "
            "prices have fewer digits"
        )

    def _start_jobs(self):
        checkpoints = self.directory / "checkpoints"
        checkpoints.mkdir()
        for job in self.jobs:
            script = self.directory / f"{job.SUMS}.sql"
            script.write_text(job.SCRIPT)
            self._run_old("stream", "submit", script, "--interval", "1s")
        ports = ",".join(f"127.0.0.1:{node.resp}" for node in self.nodes)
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
            self.old,
        )

    def _wait_for_jobs(self):
        """Waits for the sums of the windows that are open now."""
        windows = {job: job.steps // job.WINDOW for job in self.jobs}
        self.cluster.wait(
            lambda: next(
                (f"the {job.NAME} has stalled" for job in self.jobs if job.windows <= windows[job]),
                "",
            )
        )

    def _wait_for_spilling(self):
        least = 0.9 * Backlog.LENGTH * Backlog.JOB_BYTES
        self.cluster.wait(
            lambda: [
                f"the backlog of node {node.number} is not on disk"
                for node in self.nodes
                if spilled_bytes(node) < least
            ]
        )

    def _check_old_files(self, name, *command):
        """The old release writes a backup or an archive, and this build restores it."""
        for workload in self.workloads * 35:
            workload.step()
        for job in self.jobs:
            job.wait_for_sums(job.steps)
        self._run_old(*command, self.directory / name)
        check_restore(
            self.directory / name, self.objects + self.workloads, self.directory / "restored"
        )
        print(f"this build has restored the old release's {name}", flush=True)

    def _run_old(self, *words):
        run_cli(*words, environment=self.environment, binary=self.old)

    def _check_objects(self, home):
        for each in self.objects:
            each.check_stored(self.connect(home))
