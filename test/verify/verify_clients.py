# SPDX-License-Identifier: Apache-2.0
"""The workloads of ./dev verify: clients that use redis-py and record their responses.

The client library never repeats a command. An operation that has certainly failed is left out of
the history, and one with an unknown outcome has no end. checker/models.go has the rules.
"""

import collections
import contextlib
import itertools
import json
import pathlib
import random
import subprocess
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from network import inside

# The timeout is longer than any fault, and than the 10 s for which a node waits for a leader.
OPTIONS = {
    "protocol": 2,
    "socket_timeout": 30,
    "socket_connect_timeout": 2,
    "retry": Retry(NoBackoff(), 0),
}
# These errors promise that nothing was done.
REFUSALS = ("CLUSTERDOWN", "BUSY", "TIMEOUT", "LEASELOST", "NOREPLICAS")
# Seconds. An element that a failed node has popped returns within 10 s.
DRAINED_WITHIN = 60
LIST_KEYS, LARGE_KEYS, LARGE_BYTES, LOCKS = 3, 8, 64 << 10, 2
LOCK_LEASE_MS, MESSAGE_LEASE_MS = 3_600_000, 1_000
NOISE = random.Random(1).randbytes(2 * LARGE_BYTES)
SCRIPT = """
local replies = {}
for i, key in ipairs(KEYS) do
  if ARGV[i] == '' then replies[i] = redis.call('LRANGE', key, -3, -1)
  else replies[i] = redis.call('RPUSH', key, ARGV[i]) end
end
return replies"""


def build_checker(directory):
    program = pathlib.Path(directory) / "checker"
    subprocess.run(
        ["go", "build", "-buildvcs=false", "-o", program, "."],
        check=True,
        cwd=pathlib.Path(__file__).parent / "checker",
    )
    return program


def judge(checker, histories, timeout="60s"):
    """Returns Porcupine's verdict for each history, by name."""
    text = "\n".join(
        json.dumps({"model": name.split(":")[0], "operations": operations})
        for name, operations in histories.items()
    )
    done = subprocess.run(
        [checker, "-timeout", timeout], input=text, stdout=subprocess.PIPE, text=True, check=True
    )
    return dict(zip(histories, done.stdout.split(), strict=True))


def is_refusal(error):
    if isinstance(error, redis.ResponseError):
        return isinstance(error, redis.ReadOnlyError) or any(w in str(error) for w in REFUSALS)
    return isinstance(error.__context__, ConnectionRefusedError)


def fields_of(reply):
    return dict(zip(reply[::2], reply[1::2]))


def large_value(name):
    """Returns bytes that cannot be compressed, and that can be computed again from their name."""
    offset = int(name) % LARGE_BYTES
    return name.encode() + b":" + NOISE[offset : offset + LARGE_BYTES]


def name_of(value):
    name, is_large, _ = value.partition(b":")
    if is_large and not (name.isdigit() and value == large_value(name.decode())):
        return "corrupt"
    return name.decode(errors="replace")


class Clients:
    """One thread for each workload and node. A context manager that stops them on exit."""

    # The mean pause between the operations of one thread, in seconds.
    PAUSES = {"lists": 0.05, "large": 0.3, "pops": 0.12, "queue": 0.15, "lock": 0.15}

    def __init__(self, nodes, connect, workloads=tuple(PAUSES)):
        """connect(node) returns a client for a program on the machine of that node."""
        self.nodes, self.connect, self.workloads = list(nodes), connect, workloads
        self.histories = collections.defaultdict(list)  # by "model:name"
        self.round = 0  # each round has its own lists, which keeps their histories short
        self.transactions = 0  # counts only acknowledged transactions
        self._names = map(str, itertools.count(1))
        self._abandoned = set()  # owners that may hold a lock after a lost response
        self._hurries = {workload: threading.Event() for workload in workloads}
        self._draining, self._stopped = threading.Event(), threading.Event()
        self._is_drained = False
        self._errors = []
        self._threads = [
            threading.Thread(target=self._run, args=(workload, node), daemon=True)
            for workload in workloads
            for node in self.nodes
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._stop()
        self._drop_unread_replacements()

    @contextlib.contextmanager
    def hurry(self, workload):
        """Runs a workload without pauses, so that writes are in flight during a fault."""
        self._hurries[workload].set()
        try:
            yield
        finally:
            self._hurries[workload].clear()

    def read_lists(self, name):
        """Reads all lists of a history in one transaction."""
        keys = sorted({step["key"] for each in self.histories[name][:] for step in each["steps"]})
        with self._client(self.nodes[0]) as client:
            for attempts_left in reversed(range(20)):
                try:
                    return self._transact(client, name, [{"kind": "read", "key": k} for k in keys])
                except redis.RedisError:
                    if not attempts_left:
                        raise
                    time.sleep(0.5)

    def finish(self, within=DRAINED_WITHIN):
        """Receives all remaining messages, stops the clients, and reads every list again."""
        self._draining.set()
        deadline = time.monotonic() + within
        while self._undelivered() and time.monotonic() < deadline:
            time.sleep(0.2)
        self._stop()
        # A message may have been sent while the clients stopped, so this thread goes on alone.
        with self._client(self.nodes[0]) as client:
            while self._undelivered() and time.monotonic() < deadline:
                with contextlib.suppress(redis.RedisError):
                    self._pops(client)
                    self._queue(client)
        for name in self.histories:
            if name.startswith("lists:"):
                self.read_lists(name)
            elif name in ("pops", "queue"):
                self._record_response(name, time.monotonic_ns(), kind="drained")
        self._is_drained = True

    def lost(self):
        """Returns the acknowledged transactions that miss an append in the last read of their
        lists, and the messages that were never delivered. The verdict does not depend on this."""
        found = self._undelivered() if self._is_drained else []
        for operations in self.histories.values():
            answered = [each for each in operations if each["end"] and each.get("steps")]
            reads = [each for each in answered if each["steps"][0]["kind"] == "read"]
            for read in reads[-1:]:
                kept = {value for step in read["steps"] for value in step["values"]}
                found += [
                    each
                    for each in answered
                    if each["end"] < read["begin"]
                    and any(
                        step["kind"] == "append" and step["value"] not in kept
                        for step in each["steps"]
                    )
                ]
        return found

    def _stop(self):
        self._stopped.set()
        for thread in self._threads:
            thread.join()
        if self._errors:
            raise self._errors[0]

    def _undelivered(self):
        found = []
        for name, last_kind in (("pops", "receive"), ("queue", "acknowledge")):
            operations = list(self.histories.get(name, ()))
            done = {each["value"] for each in operations if each["kind"] == last_kind}
            found += [
                each
                for each in operations
                if each["kind"] == "send" and each["end"] and each["value"] not in done
            ]
        return found

    def _drop_unread_replacements(self):
        """A large write with an unknown outcome that nobody has read cannot change the verdict, but
        it doubles the work of the search."""
        for name, operations in self.histories.items():
            if name.startswith("lists:large"):
                read = {
                    value for each in operations for value in each["steps"][0].get("values", ())
                }
                operations[:] = [
                    each
                    for each in operations
                    if each["end"] or each["steps"][0].get("value") in read
                ]

    @contextlib.contextmanager
    def _client(self, node):
        with inside(node.namespace) if node.namespace else contextlib.nullcontext():
            with self.connect(node) as client:
                yield client

    def _run(self, workload, node):
        operate, is_connected = getattr(self, f"_{workload}"), False
        with self._client(node) as client:
            while not self._stopped.is_set():
                try:
                    is_connected = is_connected or client.ping()
                    operate(client)
                    if not (self._draining.is_set() and workload in ("pops", "queue")):
                        self._hurries[workload].wait(random.uniform(0, 2 * self.PAUSES[workload]))
                except redis.RedisError:
                    is_connected = False
                    client.connection_pool.disconnect()
                    time.sleep(0.15)
                except Exception as error:  # a response of an unexpected form
                    self._errors.append(error)
                    return

    @contextlib.contextmanager
    def _record(self, history, **fields):
        """Records the operation that the body executes."""
        operation = {**fields, "round": self.round, "begin": time.monotonic_ns(), "end": None}
        try:
            yield operation
        except redis.RedisError as error:
            if not is_refusal(error):
                self.histories[history].append({**operation, "error": str(error)})
            raise
        self.histories[history].append({**operation, "end": time.monotonic_ns()})

    def _record_response(self, history, begin, **fields):
        """Records an operation that only counts if it has a response."""
        self.histories[history].append(
            {**fields, "round": self.round, "begin": begin, "end": time.monotonic_ns()}
        )

    def _lists(self, client):
        number, steps = self.round, []
        for _ in range(random.randint(2, 4)):
            key = f"list-{number}-{random.randrange(LIST_KEYS)}"
            if random.random() < 0.6:
                steps.append({"kind": "append", "key": key, "value": next(self._names)})
            else:
                steps.append({"kind": "tail", "key": key})
        self._transact(client, f"lists:{number}", steps, random.choice(["multi", "lua"]))
        self.transactions += 1

    def _large(self, client):
        """Large values fill the log, so that the nodes often take snapshots."""
        key = f"large-{random.randrange(LARGE_KEYS)}"
        step = {"kind": "read", "key": key}
        if random.random() < 0.7:
            step = {"kind": "replace", "key": key, "value": next(self._names)}
        self._transact(client, f"lists:{key}", [step])

    def _transact(self, client, history, steps, kind="multi"):
        with self._record(history, kind=kind, steps=steps):
            if kind == "lua":
                replies = client.eval(
                    SCRIPT,
                    len(steps),
                    *(step["key"] for step in steps),
                    *(step.get("value", "") for step in steps),
                )
            else:
                replies = self._multi(client, steps)
        for step, reply in zip(steps, replies):
            if step["kind"] == "append":
                step["length"] = reply
            elif step["kind"] != "replace":
                step["values"] = [name_of(value) for value in reply]

    @staticmethod
    def _multi(client, steps):
        pipeline = client.pipeline(transaction=True)
        for step in steps:
            if step["kind"] == "append":
                pipeline.rpush(step["key"], step["value"])
            elif step["kind"] == "replace":
                pipeline.delete(step["key"]).rpush(step["key"], large_value(step["value"]))
            else:
                pipeline.lrange(step["key"], -3 if step["kind"] == "tail" else 0, -1)
        return pipeline.execute()

    def _should_send(self):
        """A backlog grows in some rounds. In the others it runs out, so that consumers block."""
        return not self._draining.is_set() and random.random() < (0.8, 0.3, 0.3)[self.round % 3]

    def _pops(self, client):
        if self._should_send():
            with self._record("pops", kind="send", value=next(self._names)) as operation:
                client.rpush("jobs", operation["value"])
            return
        begin = time.monotonic_ns()
        if popped := client.blpop(["jobs"], 0.2):
            self._record_response("pops", begin, kind="receive", value=name_of(popped[1]))

    def _queue(self, client):
        if self._should_send():
            with self._record("queue", kind="send", value=next(self._names)) as operation:
                client.execute_command("QUEUE.PRODUCE", "mails", operation["value"])
            return
        begin = time.monotonic_ns()
        for reply in client.execute_command(
            "QUEUE.CONSUME", "mails", "LEASE", MESSAGE_LEASE_MS, "WAIT", 200
        ):
            message = fields_of(reply)
            value = name_of(message[b"body"])
            self._record_response("queue", begin, kind="receive", value=value)
            with self._record("queue", kind="acknowledge", value=value):
                client.execute_command("QUEUE.ACK", "mails", message[b"receipt"])

    def _lock(self, client):
        """A grant whose response was lost is not recorded. That only makes the lock appear free for
        longer than it was."""
        lock, owner = f"lock-{random.randrange(LOCKS)}", f"owner-{next(self._names)}"
        begin = time.monotonic_ns()
        try:
            token = client.execute_command(
                "LOCK.ACQUIRE", lock, "EXCLUSIVE", owner, "LEASE", LOCK_LEASE_MS, "WAIT", 200
            )
        except redis.RedisError:
            self._abandoned.add(owner)
            raise
        if token is None:
            info = fields_of(client.execute_command("LOCK.INFO", lock) or [])
            for holder in info.get(b"holders", ()):
                if (name := fields_of(holder)[b"owner"].decode()) in self._abandoned:
                    client.execute_command("LOCK.RELEASE", lock, name)
            return
        self._record_response(f"lock:{lock}", begin, kind="acquire", value=owner, token=token)
        time.sleep(random.uniform(0, self.PAUSES["lock"]))
        self._release(client, lock, owner)

    def _release(self, client, lock, owner):
        """Retries the release until it gets a response. All attempts count as one operation, which
        begins with the first attempt that may have been executed."""
        is_in_doubt = False
        while True:
            if not is_in_doubt:
                begin = time.monotonic_ns()
            try:
                client.execute_command("LOCK.RELEASE", lock, owner)
                kind = "release"
                break
            except redis.RedisError as error:
                if str(error).startswith(("NOTFOUND", "LEASELOST")):
                    kind = "release" if is_in_doubt else "release refused"
                    break
                is_in_doubt = is_in_doubt or not is_refusal(error)
            if self._stopped.wait(0.15):
                self.histories[f"lock:{lock}"].append(
                    {"kind": "release", "value": owner, "begin": begin, "end": None}
                )
                return
        self._record_response(f"lock:{lock}", begin, kind=kind, value=owner)
