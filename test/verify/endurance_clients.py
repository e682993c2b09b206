# SPDX-License-Identifier: Apache-2.0
"""The workloads of ./dev verify endurance, each with its ledger.

A workload executes numbered steps, and repeats each write under one idempotency key until it is
acknowledged. So the number of steps determines every response and all stored data, and the ledger
needs no history. A step checks the old data that it removes, which keeps the live data bounded.
"""

import collections
import contextlib
import functools
import random
import reprlib
import time
import uuid

import quorate
import redis

from verify_clients import OPTIONS, fields_of
from verify_servers import Defect

# Seconds without progress after which a run fails. This is ten times the longest fault.
STALLED_AFTER = 120


def expect(subject, found, expected):
    if found != expected:
        raise Defect(
            f"{subject} is {reprlib.repr(found)}, but the ledger has {reprlib.repr(expected)}"
        )


def latest(number, count):
    """Returns the last `count` of the steps 1 to `number`."""
    return range(max(1, number - count + 1), number + 1)


class Connection:
    """A Redis connection that fails over. It often reconnects to its home node, so that all nodes
    keep their clients, and so that a leak for each connection shows."""

    CALLS_MAX, SOCKET_TIMEOUT = 50, 2
    TRANSIENT = ("CLUSTERDOWN", "BUSY", "TIMEOUT", "UNKNOWN")

    def __init__(self, nodes, home, keyspace=None, database=0, **credentials):
        def select_keyspace(link):
            link.on_connect()
            link.send_command("KV.USE", keyspace)
            link.read_response()

        options = {
            **OPTIONS,
            "socket_timeout": self.SOCKET_TIMEOUT,
            "db": database,
            **credentials,
            "redis_connect_func": select_keyspace if keyspace else None,
        }
        self._links = [
            (redis.SSLConnection if "ssl_ca_certs" in credentials else redis.Connection)(
                host=node.client_host, port=node.resp, **{"password": node.token, **options}
            )
            for node in nodes
        ]
        self._home = self._current = home % len(nodes)
        self._calls = 0
        self.in_database = functools.partial(Connection, nodes, home, keyspace, **credentials)
        self.with_login = functools.partial(Connection, nodes, home, keyspace, database)

    def call(self, *command):
        return self.retry(lambda _: command)

    def once(self, *command, prefix=()):
        key = uuid.uuid4().hex
        return self.retry(lambda age: (*prefix, "ONCE", key, "AGE", int(age * 1000), *command))

    def retry(self, command_at):
        """`command_at` gets the seconds since the first attempt, and returns the command."""
        self._calls += 1
        if self._calls % self.CALLS_MAX == 0:
            self._move_to(self._home)
        begin = time.monotonic()
        while True:
            link, age = self._links[self._current], time.monotonic() - begin
            try:
                link.send_command(*command_at(age))
                return link.read_response()
            except redis.RedisError as error:
                if age > STALLED_AFTER or not self._is_transient(error):
                    raise
            self._move_to(self._current + 1)
            time.sleep(0.1)

    def _is_transient(self, error):
        return str(error).startswith(self.TRANSIENT) or isinstance(
            error, (redis.ConnectionError, redis.TimeoutError, redis.exceptions.ClusterDownError)
        )

    def _move_to(self, index):
        self._links[self._current].disconnect()
        self._current = index % len(self._links)


class Workload:
    """A subclass has execute(number), and check_stored(connection), which compares a cluster with
    the ledger and changes nothing. Both raise Defect."""

    def __init__(self, name):
        self.name, self.steps = name, 0
        self.latencies = collections.deque()  # in milliseconds; the sampler removes them

    def step(self):
        self.execute(self.steps + 1)
        self.steps += 1

    def timed(self, write, *arguments, **options):
        begin = time.monotonic()
        response = write(*arguments, **options)
        self.latencies.append(round((time.monotonic() - begin) * 1000, 2))
        return response


class Keys(Workload):
    """A script adds a string, a list element and a key that expires, and removes the oldest."""

    KEPT, VALUE_BYTES = 150, 8 << 10
    SCRIPT = """
        local number = redis.call('INCR', KEYS[1])
        if redis.call('RPUSH', KEYS[2], number) > tonumber(ARGV[1]) then
          redis.call('LPOP', KEYS[2])
        end
        redis.call('SET', KEYS[3], ARGV[2])
        redis.call('DEL', KEYS[4])
        redis.call('SET', KEYS[5], number, 'EX', 10)
        return number"""

    def __init__(self, name, connection):
        super().__init__(name)
        self.connection = connection

    def execute(self, number):
        self._check_list(self.connection)
        if (oldest := number - self.KEPT) > 0:
            self._check_value(self.connection, oldest)
        keys = [f"{self.name}:{key}" for key in ("count", "list", number, oldest, f"ttl:{number}")]
        count = self.timed(
            self.connection.once,
            "EVAL",
            self.SCRIPT,
            len(keys),
            *keys,
            self.KEPT,
            self._value(number),
        )
        expect("the counter", count, number)

    def check_stored(self, connection):
        expect("the counter", connection.call("GET", f"{self.name}:count"), b"%d" % self.steps)
        self._check_list(connection)
        for number in latest(self.steps, self.KEPT):
            self._check_value(connection, number)

    def _check_list(self, connection):
        stored = connection.call("LRANGE", f"{self.name}:list", 0, -1)
        expect("the list", [*map(int, stored)][::-1], [*latest(self.steps, self.KEPT)][::-1])

    def _check_value(self, connection, number):
        key = f"{self.name}:{number}"
        expect(key, connection.call("GET", key), self._value(number))

    def _value(self, number):
        return random.Random(f"{self.name}:{number}").randbytes(self.VALUE_BYTES)


class Backlog(Workload):
    """A long list of jobs. Each step pushes one at its tail, and pops one from its head."""

    LENGTH, JOB_BYTES, PAGE = 10_000, 2 << 10, 500

    def __init__(self, connection):
        super().__init__("backlog")
        self.connection = connection
        for first in range(0, self.LENGTH, self.PAGE):
            connection.once("RPUSH", "jobs", *self._jobs(first, self.PAGE))

    def execute(self, number):
        length = self.timed(
            self.connection.once, "RPUSH", "jobs", *self._jobs(self.LENGTH + self.steps, 1)
        )
        expect("the length of the backlog", length, self.LENGTH + 1)
        expect("the oldest job", [self.connection.once("LPOP", "jobs")], self._jobs(self.steps, 1))

    def check_stored(self, connection):
        expect("the length of the backlog", connection.call("LLEN", "jobs"), self.LENGTH)
        for first in range(0, self.LENGTH, self.PAGE):
            page = connection.call("LRANGE", "jobs", first, first + self.PAGE - 1)
            expect(f"the page of jobs at {first}", page, self._jobs(self.steps + first, self.PAGE))

    def _jobs(self, first, count):
        return [
            random.Random(number).randbytes(self.JOB_BYTES)
            for number in range(first, first + count)
        ]


class Locks(Workload):
    """Each step hands a lock to a new owner, which holds it until the next step."""

    ACQUIRE = ("LOCK.ACQUIRE", "lock", "EXCLUSIVE")
    LEASE_MS = 24 * 3_600_000  # the last owner must still hold the lock after the restores

    def __init__(self, connection):
        super().__init__("locks")
        self.connection, self.token = connection, 0

    def execute(self, number):
        once = self.connection.once
        if number > 1:
            expect(
                "the token of a second holder",
                self.connection.call(*self.ACQUIRE, f"rival-{number}", "LEASE", 1_000, "WAIT", 20),
                None,
            )
            once("LOCK.RELEASE", "lock", f"owner-{number - 1}")
        # A delayed request of a rival may get the lock now, until its lease expires.
        while not (
            token := self.timed(once, *self.ACQUIRE, f"owner-{number}", "LEASE", self.LEASE_MS)
        ):
            time.sleep(0.1)
        if token <= self.token:
            raise Defect(f"the token {token} follows the token {self.token}")
        self.token = token
        count = once("INCR", "fenced", prefix=("FENCE", "lock", token))
        expect("the fenced counter", count, number)

    def check_stored(self, connection):
        expect("the fenced counter", connection.call("GET", "fenced"), b"%d" % self.steps)
        holders = fields_of(connection.call("LOCK.INFO", "lock") or []).get(b"holders", [])
        expect(
            "the holder",
            [fields_of(each)[b"owner"] for each in holders],
            [b"owner-%d" % self.steps],
        )


class Queue(Workload):
    """All messages have one key, so they must arrive in order. A backlog meets every fault."""

    BACKLOG = 50

    def __init__(self, addresses, library=quorate, **credentials):
        super().__init__("queue")
        self.library = library
        self.queue = library.Queue("mails", addresses, timeout=STALLED_AFTER, **credentials)

    def execute(self, number):
        self.timed(self.queue.produce, str(number), key="all")
        while number > self.BACKLOG:
            for message in self.queue.consume(wait=1, lease=3):
                expect("the next message", int(message.text), number - self.BACKLOG)
                with contextlib.suppress(self.library.LeaseLost):  # the message must come again
                    message.ack()
                    return

    def check_stored(self, connection):
        messages = connection.call("QUEUE.PEEK", "mails", "COUNT", 2 * self.BACKLOG)
        expect(
            "the backlog",
            [int(fields_of(each)[b"body"]) for each in messages],
            [*latest(self.steps, self.BACKLOG)],
        )


class Cache(Workload):
    """Every node reads a key before it is overwritten, and must not return that copy afterwards."""

    KEYS = 50

    def __init__(self, readers, addresses, library=quorate, **credentials):
        super().__init__("cache")
        self.readers = readers
        self.cache = library.Cache("default", addresses, timeout=STALLED_AFTER, **credentials)

    def execute(self, number):
        if number > self.KEYS:
            self._check_value(self.readers, number - self.KEYS)
        self.timed(self.cache.put, f"cached:{number % self.KEYS}", str(number))
        self._check_value(self.readers, number)

    def check_stored(self, connection):
        for number in latest(self.steps, self.KEYS):
            self._check_value([connection], number)

    def _check_value(self, readers, number):
        key = f"cached:{number % self.KEYS}"
        for reader in readers:
            expect(key, reader.call("CACHE.GET", "default", key), b"%d" % number)


class VolatileKeys(Workload):
    """A volatile keyspace with local reads may lose a value, but must never return an old one.

    A new leader forgets the idempotency keys, so each attempt writes a value of its own. An attempt
    without a response may take effect at any later time."""

    CREATE = ("keyspace", "create", "pages", "--volatile", "--local-reads", "on")
    KEYS, VALUE_BYTES = 50, 16 << 10

    def __init__(self, connections):
        super().__init__("volatile keys")
        self.connections = connections
        self.acknowledged, self.unacknowledged = {}, collections.defaultdict(list)

    def execute(self, number):
        key = f"page:{number % self.KEYS}"

        def attempt(_):
            self.unacknowledged[key].append(random.randbytes(self.VALUE_BYTES))
            return "SET", key, self.unacknowledged[key][-1]

        self._read_everywhere(key)
        # A keyspace that lost every value would stall this loop, which fails the run.
        while True:
            self.timed(self.connections[number % len(self.connections)].retry, attempt)
            self.acknowledged[key] = self.unacknowledged[key].pop()
            if all(self._read_everywhere(key)):
                return

    def check_stored(self, connection):
        for key in self.acknowledged:
            self._checked(key, connection.call("CACHE.GET", "pages", key))

    def _read_everywhere(self, key):
        return [self._checked(key, each.call("GET", key)) for each in self.connections]

    def _checked(self, key, value):
        if value is not None and value not in self.unacknowledged[key]:
            expect(key, value, self.acknowledged.get(key))
        return value


class StreamJob(Workload):
    """Event n happens in second n. The job must write the sum of each window exactly once."""

    WINDOW, KEPT = 10, 500
    NAME, EVENTS, SUMS = "stream job", "events", "sums"
    SCRIPT = f"""
        CREATE TABLE events (n BIGINT, happened TIMESTAMP AS (make_timestamp(n * 1000000)))
          WITH (connector = 'stream', watermark = 'happened');
        CREATE TABLE sums (total BIGINT) WITH (connector = 'stream', maxlen = {KEPT});
        INSERT INTO sums SELECT sum(n)::BIGINT
          FROM tumble(events, happened, INTERVAL {WINDOW} SECOND) GROUP BY window_end;"""

    def __init__(self, connection):
        super().__init__(self.NAME)
        self.connection, self.position = connection, "0"
        self.windows = 0  # the sums of all earlier windows have arrived
        self.early = set()  # the sums of later windows; those that close together have no order

    def execute(self, number):
        # Waiting keeps unread events from being trimmed, and makes a stalled job fail the run.
        self.wait_for_sums(number - self.KEPT // 2)
        self.timed(self.connection.once, "XADD", self.EVENTS, "MAXLEN", self.KEPT, "*", "n", number)

    def wait_for_sums(self, number):
        """Waits for the windows that the events up to `number` have closed."""
        deadline = time.monotonic() + STALLED_AFTER
        while self._read_sums() < (number - 1) // self.WINDOW:
            if time.monotonic() > deadline:
                raise Defect(f"the {self.NAME} has not written the sum of window {self.windows}")
            time.sleep(0.2)

    def check_stored(self, connection):
        def numbers(key):
            return [int(fields[1]) for _, fields in connection.call("XRANGE", key, "-", "+")]

        expect("the stream of events", numbers(self.EVENTS), [*latest(self.steps, self.KEPT)])
        stored = numbers(self.SUMS)
        for total in map(self._sum, range(self.windows)[-self.KEPT // 2 :]):
            expect(f"the number of rows with the sum {total}", stored.count(total), 1)

    def _read_sums(self):
        due = set(map(self._sum, range(self.windows, self.steps // self.WINDOW)))
        entries = self.connection.call("XRANGE", self.SUMS, f"({self.position}", "+")
        for entry, (_, total) in entries:
            if int(total) not in due - self.early:
                raise Defect(f"the sum {int(total)} is wrong or repeated")
            self.early.add(int(total))
            self.position = entry.decode()
        while self._sum(self.windows) in self.early:
            self.early.remove(self._sum(self.windows))
            self.windows += 1
        return self.windows

    def _sum(self, window):
        return sum(range(window * self.WINDOW, (window + 1) * self.WINDOW))


class KeyedStreamJob(StreamJob):
    """Computes the same sums in Python. Each window is a key, whose timer writes its sum."""

    NAME, EVENTS, SUMS = "keyed stream job", "keyed_events", "keyed_sums"
    SCRIPT = f"""
        CREATE FUNCTION add_up(t TIMESTAMP, k BIGINT, n BIGINT) RETURNS BIGINT[] LANGUAGE python
        WITH (keyed = true) AS $$
        import datetime

        def add_up(n, context):
            context.state["sum"] = context.state.get("sum", 0) + n
            rest = {StreamJob.WINDOW - 1} - n % {StreamJob.WINDOW}
            context.set_timer(context.time + datetime.timedelta(seconds=rest))

        def on_timer(context):
            yield context.state.pop("sum")
        $$;
        CREATE TABLE {EVENTS} (n BIGINT, happened TIMESTAMP AS (make_timestamp(n * 1000000)))
          WITH (connector = 'stream', watermark = 'happened');
        CREATE TABLE {SUMS} (total BIGINT) WITH (connector = 'stream', maxlen = {StreamJob.KEPT});
        INSERT INTO {SUMS}
          SELECT unnest(add_up(happened, n // {StreamJob.WINDOW}, n)) FROM {EVENTS};"""
