# SPDX-License-Identifier: Apache-2.0
"""Amplification attacks ("bombs"): small requests that cause much work or memory use.

Any client with access to one key can send them, alone or over many connections. Other clients must
barely be delayed, no leader may change, and the memory of the nodes must stay bounded.
"""

import contextlib
import gzip
import json
import math
import os
import selectors
import socket
import time

import pytest

from bystander import Bystanders
from cluster import STEADY, Cluster
from node_metrics import changes_of_leaders
from redis_link import command
from spill import NO_SPILLING
from stopwatch import Stopwatch, slowness
from usage import most_resident, resident
from waiting import wait_until, wait_until_read

BIG = 8 << 20
# The memory limit allows for a few large values, their history, and 256 MiB of unread responses per
# protocol. Without protection, each bomb needs several times as much.
RESIDENT_MAX = 2_000 << 20
# The maximum latency of other clients, in seconds. QUORATE_IDLE declares that the machine runs
# nothing else, not even other tests; then the documented limit applies.
WAIT_MAX = 0.1 if "QUORATE_IDLE" in os.environ else 1.0
# Other load may spoil one measurement, but a node that is too slow fails all of them.
MEASUREMENTS = 3
# After a stall of one second, nodes consider each other dead: pending requests get unknown
# outcomes, and leaders may change. Such a measurement says nothing about the bomb.
PAUSE_MAX = 0.7
# Longer election timeouts than the default, so that the test passes on a busy machine.
CALM = {"consensus.election_timeout_min": "5s", "consensus.election_timeout_max": "8s"}
SECONDS = 2


def longest_wait(cluster, during):
    """Returns the highest latency of other clients while `during` runs, and shortly afterwards."""
    with Bystanders(cluster.running()) as clients:
        until = time.monotonic() + SECONDS
        during(cluster)
        time.sleep(max(0.0, until - time.monotonic()))
    return clients.longest


def connect(node):
    return socket.create_connection(("127.0.0.1", node.resp), timeout=30)


def connect_http(node):
    return socket.create_connection(("127.0.0.1", node.http), timeout=60)


def resp(node, *commands, lines=1):
    """Sends the commands, returns the first bytes of the replies, and closes the connection."""
    with connect(node) as link:
        link.sendall(b"".join(command(*words) for words in commands))
        text = b""
        while text.count(b"\r\n") < lines:
            piece = link.recv(1 << 16)
            if not piece:
                break
            text += piece
        return text


def request(method, path, body=b"", headers=()):
    head = [f"{method} {path} HTTP/1.1", "Host: a", f"Content-Length: {len(body)}", *headers]
    return "\r\n".join(head).encode() + b"\r\n\r\n" + body


def post(node, path, body):
    """Compresses the body, so that the request is small."""
    with connect_http(node) as link:
        link.sendall(
            request(
                "POST",
                path,
                gzip.compress(body.encode()),
                ["Content-Encoding: gzip", "Connection: close"],
            )
        )
        return link.recv(1 << 16)


# ---- verbs --------------------------------------------------------------------------------------

# Each replica copies the value, or changes it in place.
COPYING = {
    "APPEND": ("APPEND", "{t}big", ""),
    "COPY": ("COPY", "{t}big", "{t}copy", "REPLACE"),
    "EXPIRE": ("EXPIRE", "{t}big", "1000"),
    "SETRANGE": ("SETRANGE", "{t}big", "0", "x"),
}
# The value is in the response.
TELLING = {
    "GET": ("GET", "{t}big"),
    "GETEX": ("GETEX", "{t}big", "PERSIST"),
    "GETRANGE": ("GETRANGE", "{t}big", "0", "-1"),
    "KV.GET": ("KV.GET", "{t}big"),
    "KV.MGET": ("KV.MGET", "{t}big"),
    "KV.SCAN": ("KV.SCAN", "PREFIX", "{t}"),
    "MGET": ("MGET", "{t}big"),
}
KEY = "/v1/kv/%7Bt%7Dbig"
HTTP_COPYING = {
    "append": ("POST", f"{KEY}/append"),
    "set_range": ("POST", f"{KEY}/set_range?offset=0", b"x"),
    "touch": ("POST", f"{KEY}/touch?ttl=1000s"),
    "touch in a txn": (
        "POST",
        "/v1/kv:txn",
        b'{"then":[{"op":"touch","key":"{t}big","ttl":"1000s"}]}',
    ),
}
HTTP_TELLING = {
    "get": ("GET", KEY),
    "get in a txn": ("POST", "/v1/kv:txn", b'{"then":[{"op":"get","key":"{t}big"}]}'),
    "get_many": ("POST", "/v1/kv:get_many", b'{"keys":["{t}big"]}'),
    "scan": ("POST", "/v1/kv:scan", b'{"prefix":"{t}"}'),
}


# ---- one client ---------------------------------------------------------------------------------


def in_a_multi(*commands):
    def send(cluster):
        for node in cluster.running():
            queued = [("MULTI",), *commands, ("EXEC",)]
            resp(node, *queued, lines=len(queued))

    return send


def in_a_txn(*operations):
    def send(cluster):
        for node in cluster.running():
            post(node, "/v1/kv:txn", json.dumps({"then": list(operations)}))

    return send


def apart(first, second):
    """Returns writes that cannot be merged into one change, as adjacent ones are."""
    return [each for pair in zip(first, second) for each in pair]


COPIES = [("COPY", "{t}big", f"{{t}}copy{at}") for at in range(600)]
FEW_COPIES = COPIES[:2]  # the most that are allowed
RANGES = [("SETRANGE", "{t}big", "0", "x")] * 1000
APPENDS = [("APPEND", "{t}small", "x")] * 1000
FIELDS = ["f"] * 10_000
HTTP_RANGES = [{"op": "set_range", "key": "{t}big", "offset": 0, "value": "x"}] * 1000
HTTP_APPENDS = [{"op": "append", "key": "{t}small", "value": "x"}] * 1000


def pipelined(words):
    """One connection per node sends the command repeatedly, without waiting for responses."""

    def send(cluster):
        links = [connect(node) for node in cluster.running()]
        for link in links:
            link.sendall(command(*words) * 50)
        for link in links:
            received = b""
            while received.count(b"\r\n") < 50:
                received += link.recv(1 << 16)
            assert b"-" not in received, received[:200]
            link.close()

    return send


def unread(open_link, message):
    """One connection per node requests much data, and never reads the responses."""

    def send(cluster):
        links = [open_link(node) for node in cluster.running()]
        for link in links:
            link.sendall(message * 1000)
        time.sleep(SECONDS)
        for link in links:
            link.close()

    return send


def cached(region, *settings):
    """A short request that reads one value many times."""

    def send(cluster):
        node = cluster.running()[0]
        assert (
            resp(
                node,
                ("CACHE.CONFIGURE", region, *settings),
                ("CACHE.PUT", region, "{t}big", "x" * BIG),
                lines=2,
            )
            == b"+OK\r\n" * 2
        )
        keys = json.dumps({"keys": ["{t}big"] * 10_000})
        for node in cluster.running():
            assert b" 413 " in post(node, f"/v1/caches/{region}/get_many", keys)[:20]

    return send


def hashed(*words):
    """A short request that reads one hash field many times."""

    def send(cluster):
        resp(cluster.running()[0], ("HSET", "{t}hash", "f", "x" * (BIG // 9)))
        for node in cluster.running():
            assert b"-TOOLARGE" in resp(node, words)

    return send


def compared(cluster):
    """A pattern that matches partially at every offset of a long name."""
    resp(cluster.running()[0], ("HSET", "{t}names", "a" * (BIG // 9), ""))
    for node in cluster.running():
        assert (
            resp(node, ("HSCAN", "{t}names", "0", "MATCH", "*" + "a" * 250 + "b"), lines=4)
            == b"*2\r\n$1\r\n0\r\n*0\r\n"
        )


# ---- many clients --------------------------------------------------------------------------------


class Asker:
    """One of many ordinary clients. Its request may be rejected, but must have a known outcome."""

    def __init__(self, open_link, node, message):
        self.link, self.head = open_link(node), b""
        # The node may reject it early.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self.link.sendall(message)

    def take(self, buffer):
        """Returns whether the response is complete, which the node signals by closing."""
        try:
            size = self.link.recv_into(buffer)
        except ConnectionResetError:
            self.link.close()
            return True
        self.head += bytes(buffer[: min(size, 1024 - len(self.head))])
        if size > 0:
            return False
        self.link.close()
        assert self.head, "the node hung up"
        assert not self.head.startswith(
            (b"-UNKNOWN", b"-ERR", b"HTTP/1.1 4")
        ) or self.head.startswith(b"HTTP/1.1 429"), self.head
        assert b"unknown_outcome" not in self.head, self.head
        return True


def crowd(open_link, message, clients=30, rounds=2):
    """Many clients per node send the message, and repeat it as soon as they have a response."""

    def send(cluster):
        buffer = bytearray(1 << 20)
        left = [node for node in cluster.running() for _ in range(clients)] * rounds
        busy = 0
        with selectors.DefaultSelector() as selector:
            while left or busy > 0:
                while left and busy < clients * len(cluster.running()):
                    asker = Asker(open_link, left.pop(), message)
                    selector.register(asker.link, selectors.EVENT_READ, asker)
                    busy += 1
                ready = selector.select(30)
                assert ready, "no response"
                for key, _ in ready:
                    link = key.fileobj
                    descriptor = link.fileno()
                    if key.data.take(buffer):
                        selector.unregister(descriptor)
                        busy -= 1

    return send


def redis_crowd(words):
    return crowd(connect, command(*words) + command("QUIT"))


def http_crowd(method, path, body=b""):
    return crowd(connect_http, request(method, path, body, ["Connection: close"]))


# ---- clients that are notified ------------------------------------------------------------------


def watched(open_watch):
    """A hundred idle watchers of a key that changes twice."""

    def send(cluster):
        node = cluster.running()[0]
        links = [open_watch(node) for _ in range(100)]
        wait_until_read(links[0].getpeername()[1])
        for _ in range(2):
            resp(node, ("SET", "{t}big", "y" * BIG))
        time.sleep(SECONDS)
        for link in links:
            link.close()

    return send


def watch_lines(node):
    link = connect_http(node)
    link.sendall(request("GET", "/v1/kv:watch?prefix=%7Bt%7D"))
    return link


def watch_resp(node):
    link = connect(node)
    link.sendall(command("KV.WATCH", "PREFIX", "{t}"))
    return link


# ---- decompression and parsing -------------------------------------------------------------------


def zeros(path, name):
    def send(cluster):
        body = '{"' + name + '":[' + "0," * ((15 << 20) // 2) + "0]}"
        packed = request("POST", path, gzip.compress(body.encode()), ["Content-Encoding: gzip"])
        for _ in range(3):
            links = [connect_http(node) for node in cluster.running()]
            for link in links:
                link.sendall(packed)
            for link in links:
                assert b" 413 " in link.recv(1 << 16)[:20]
                link.close()

    return send


# ---- tasks --------------------------------------------------------------------------------------


def submit(client, run, tasks):
    answer = client.post(f"/v1/runs/{run}/tasks", {"tasks": tasks})
    assert answer.ok, answer


def idle_workers(cluster):
    """Each waiting worker is matched against the requirements of all tasks."""
    node = cluster.running()[0]
    client = node.client(30)
    run = f"needs{time.monotonic_ns()}"
    submit(client, run, [{"name": "t", "labels": [f"none-{at}"]} for at in range(1_000)])
    links = []
    for at in range(500):
        assert client.put(f"/v1/workers/w{at}", b'{"lease":"60s"}').ok
        links.append(connect_http(node))
        links[-1].sendall(request("POST", f"/v1/workers/w{at}/take", b'{"wait":"30s"}'))
    time.sleep(SECONDS)
    for link in links:
        link.close()
    # Make room for the next measurement: a pool limits the number of distinct requirements.
    assert client.post(f"/v1/runs/{run}/cancel", {}).ok


def many_followers(cluster):
    """All tasks of a run depend on the same thousand tasks."""
    client = cluster.running()[0].client(30)
    run = f"first{time.monotonic_ns()}"
    submit(client, run, [{"name": "t"} for _ in range(1_000)])
    others = list(range(1, 1_001))
    for _ in range(30):
        submit(client, run, [{"name": "t", "after_success": others} for _ in range(100)])
    assert client.post(f"/v1/runs/{run}/cancel", {"tasks": [1]}).ok


def cancelled_runs(cluster):
    """Cancelling each run takes a thousand steps."""
    client = cluster.running()[0].client(30)
    runs = [f"run{time.monotonic_ns()}-{at}" for at in range(30)]
    for run in runs * 3:
        submit(client, run, [{"name": "t"}] * 1_000)
    for run in runs:
        assert client.post(f"/v1/runs/{run}/cancel", {}).ok


# ---- all of them --------------------------------------------------------------------------------

KINDS = {
    "transactions": {
        "copy in a MULTI": in_a_multi(*COPIES),
        "few copies in a MULTI": in_a_multi(*FEW_COPIES),
        "setrange in a MULTI": in_a_multi(*RANGES),
        "setrange between appends": in_a_multi(*apart(RANGES, APPENDS)),
        "set_range in a txn": in_a_txn(*HTTP_RANGES),
        "set_range between appends in a txn": in_a_txn(*apart(HTTP_RANGES, HTTP_APPENDS)),
    },
    "pipelined copies": {name: pipelined(words) for name, words in COPYING.items()},
    "unread values": {
        **{name: unread(connect, command(*words)) for name, words in TELLING.items()},
        **{
            f"{name} by HTTP": unread(connect_http, request(*parts))
            for name, parts in HTTP_TELLING.items()
        },
    },
    "copies by a crowd": {
        **{name: redis_crowd(words) for name, words in COPYING.items()},
        **{f"{name} by HTTP": http_crowd(*parts) for name, parts in HTTP_COPYING.items()},
    },
    "values of a crowd": {
        "SET": redis_crowd(("SET", "{t}big", "x" * BIG)),
        "SET of less": redis_crowd(("SET", "{t}less", "x" * (BIG // 5))),
        "put by HTTP": http_crowd("PUT", KEY, b"x" * BIG),
    },
    "values to a crowd": {
        **{name: redis_crowd(words) for name, words in TELLING.items()},
        **{f"{name} by HTTP": http_crowd(*parts) for name, parts in HTTP_TELLING.items()},
    },
    "caches": {"with a log": cached("logged"), "without a log": cached("plain", "BACKING", "none")},
    "hashes": {
        "HMGET": hashed("HMGET", "{t}hash", *FIELDS),
        "HRANDFIELD": hashed("HRANDFIELD", "{t}hash", "-10000", "WITHVALUES"),
        "HSCAN": compared,
        "KV.TXN": hashed("KV.TXN", "THEN", "10002", "HMGET", "{t}hash", *FIELDS),
    },
    "watchers": {"by HTTP": watched(watch_lines), "by RESP": watched(watch_resp)},
    "JSON": {"many keys": zeros("/v1/kv:get_many", "keys"), "a txn": zeros("/v1/kv:txn", "then")},
    "tasks": {
        "idle workers": idle_workers,
        "tasks that wait for many": many_followers,
        "cancelled runs": cancelled_runs,
    },
}


@pytest.fixture(scope="module")
def bombed(tmp_path_factory):
    """One cluster receives all kinds of bombs, as it would in production."""
    with Cluster(tmp_path_factory.mktemp("bombs") / "cluster", settings=CALM) as made:
        yield made.start().wait_settled()


@pytest.fixture(name="calm")
def calm_cluster(bombed, request):
    yield bombed
    if request.node.failed:
        bombed.keeps = True
        bombed.print_logs()
        bombed.wait_settled()  # so that the next kind is not blamed for this one


def disturbance(cluster, bomb):
    """Returns the latency of other clients in seconds, scaled to an idle machine."""
    slow = slowness()  # measured first, to exclude the load of the bomb itself
    changes = changes_of_leaders(cluster)
    wait = longest_wait(cluster, bomb) / slow
    assert changes_of_leaders(cluster) == changes, "the bomb ended a leadership"
    return wait


def measure(cluster, bomb):
    """Like disturbance(), but returns a value above the limit if the machine stalled."""
    with Stopwatch() as watch:
        try:
            return disturbance(cluster, bomb)
        except AssertionError as error:
            if watch.pause < PAUSE_MAX:
                raise
            print(f"the machine stood still for {watch.pause:.1f} s: {error}")
    cluster.wait_settled()
    return math.inf


@pytest.mark.soak
@pytest.mark.parametrize("kind", KINDS)
def test_an_expensive_request_does_not_stall_other_clients(calm, kind):
    assert resp(calm.running()[0], ("SET", "{t}big", "x" * BIG)) == b"+OK\r\n"
    waits = {}
    for name, bomb in KINDS[kind].items():
        for _ in range(MEASUREMENTS):
            waits[name] = measure(calm, bomb)
            print(f"{kind}, {name}: others wait {waits[name] * 1000:.0f} ms at most")
            if waits[name] < WAIT_MAX:
                break
        used = [resident(node) for node in calm.running()]
        assert max(used) < RESIDENT_MAX, (name, used)
    assert max(waits.values()) < WAIT_MAX, waits


# One bomb of each kind, and small crowds.
FEW = {
    "transactions": KINDS["transactions"]["copy in a MULTI"],
    "pipelined copies": KINDS["pipelined copies"]["EXPIRE"],
    "unread values": KINDS["unread values"]["GET"],
    "copies by a crowd": crowd(connect, command(*COPYING["COPY"]) + command("QUIT"), 5),
    "values of a crowd": crowd(
        connect_http, request("PUT", KEY, b"x" * BIG, ["Connection: close"]), 5
    ),
    "values to a crowd": crowd(connect, command(*TELLING["GET"]) + command("QUIT"), 5),
    "caches": KINDS["caches"]["with a log"],
    "hashes": KINDS["hashes"]["HMGET"],
    "watchers": KINDS["watchers"]["by RESP"],
    "JSON": KINDS["JSON"]["many keys"],
    "tasks": KINDS["tasks"]["cancelled runs"],
}


@pytest.mark.parametrize("kind", KINDS)
def test_a_node_survives_an_expensive_request_with_bounded_memory(directory, kind):
    with Cluster(directory, count=1) as made:
        node = made.start().nodes[1]
        assert resp(node, ("SET", "{t}big", "x" * BIG)) == b"+OK\r\n"
        FEW[kind](made)
        assert node.client(60).insist("PUT", "/v1/kv/after", "x").ok
        assert most_resident(node) < RESIDENT_MAX


@pytest.mark.unsanitized
@pytest.mark.parametrize(
    "words",
    [("KV.GET", "big"), pytest.param(("LRANGE", "list", "0", "-1"), marks=pytest.mark.soak)],
)
def test_memory_stays_bounded_when_many_clients_do_not_read_their_responses(directory, words):
    with Cluster(directory, count=1) as made, contextlib.ExitStack() as stack:
        node = made.start().nodes[1]
        assert resp(node, ("SET", "big", "x" * BIG)) == b"+OK\r\n"
        assert resp(node, ("RPUSH", "list", "x" * (7 << 20), "x" * (7 << 20))) == b":2\r\n"
        before = resident(node)
        links = [stack.enter_context(connect(node)) for _ in range(300)]

        # On a slow machine, the first reads can time out before their responses reach the limit.
        def flood():
            for link in links:
                with contextlib.suppress(ConnectionError):
                    link.sendall(command(*words) * 10)
            time.sleep(6)
            return "" if most_resident(node) > 256 << 20 else "below the limit"

        made.wait(flood)
        # The limit is 256 MiB, and the buffers have spare capacity.
        assert most_resident(node) - before < 700 << 20
        assert resp(node, ("PING",)) == b"+PONG\r\n"


def test_transaction_size_limits_do_not_apply_to_a_forwarded_pipeline(steady):
    """A forwarded pipeline travels as one transaction, but must not get its limits."""
    assert resp(steady.running()[0], ("SET", "{t}big", "x" * BIG)) == b"+OK\r\n"
    copies = [("COPY", "{t}big", f"{{t}}{at}", "REPLACE") for at in range(14)]
    for node in steady.running():
        assert resp(node, *copies, lines=len(copies)) == b":1\r\n" * len(copies)


@pytest.mark.soak
def test_a_node_low_on_memory_refuses_only_writes_that_add_data(directory, keep):
    with Cluster(directory, 3, {**STEADY, **NO_SPILLING, "memory.state_max": "128MiB"}) as made:
        node = made.start().running()[0]
        client = node.client(30)
        value = "x" * (1 << 20)
        answer = None
        for at in range(400):
            answer = client.put(f"/v1/kv/big{at}", value + str(at))
            if not answer.ok:
                break
            time.sleep(0.02)
        assert answer.status == 429 and answer.retry == "safe", answer
        assert client.get("/v1/kv/big0").body.decode() == value + "0"
        assert resp(node, ("SET", "small", "x")).startswith(b"-OOM")
        script = ("EVAL", "return redis.call(ARGV[1], KEYS[1], 'x')", "1")
        assert resp(node, (*script, "small", "set")).startswith(b"-OOM")
        assert resp(node, (*script, "big0", "set")) == b"+OK\r\n"
        assert client.post("/v1/locks/a/acquire", {"owner": "me", "lease": "10s"}).ok
        for gone in range(at):
            assert client.call("DELETE", f"/v1/kv/big{gone}").ok
        wait_until(lambda: client.put("/v1/kv/small", "x").ok)
        keep(made)


def test_a_large_value_is_not_copied_for_each_watcher(directory):
    with Cluster(directory, count=1) as cluster:
        node = cluster.start().nodes[1]
        node.client().insist("PUT", KEY, b"")
        links = [watch_resp(node) for _ in range(100)]
        assert all(b"ready" in link.recv(100) for link in links)
        assert resp(node, ("SET", "{t}big", "y" * BIG)) == b"+OK\r\n"
        before = resident(node)
        # The first watcher gets the whole event. The others do not read.
        with links[0].makefile("rb") as stream:
            assert b"y" * BIG + b"\r\n" in iter(stream.readline, b"")
            assert stream.readline() == b":2\r\n"
        time.sleep(1.5)
        assert most_resident(node) - before < 10 * BIG
        for link in links:
            link.close()


@pytest.mark.unsanitized
def test_a_large_value_is_not_copied_for_each_http_watcher(directory):
    with Cluster(directory, count=1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.start().nodes[1]
        links = [stack.enter_context(watch_lines(node)) for _ in range(100)]
        streams = [stack.enter_context(link.makefile("rb")) for link in links]
        assert all(any(b'"ready"' in line for line in stream) for stream in streams)
        before = resident(node)
        assert resp(node, ("SET", "{t}big", "y" * BIG)) == b"+OK\r\n"
        # Each watcher reads only the start of the event, so the node must keep the rest.
        for stream in streams:
            assert any(b"yyyy" in piece for piece in iter(stream.read1, b""))
        # A copy for each watcher would need 100 * BIG.
        assert most_resident(node) - before < 30 * BIG
