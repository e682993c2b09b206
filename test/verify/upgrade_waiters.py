# SPDX-License-Identifier: Apache-2.0
"""The clients that wait at one node while ./dev verify upgrade --aged restarts another.

Each kind is a context manager. On entry, a client begins to wait at `node`. On exit, the manager
causes the event through the connection `peer`, and checks what the client gets.
"""

import concurrent.futures
import contextlib
import itertools
import json

import redis

from endurance_clients import STALLED_AFTER, Connection, expect
from verify_clients import fields_of

LONG_MS = 600_000
KINDS = []
_threads = concurrent.futures.ThreadPoolExecutor(16)


def waiter(function):
    KINDS.append(contextlib.contextmanager(function))
    return KINDS[-1]


@contextlib.contextmanager
def sent(node, *command, protocol=2):
    link = redis.Connection(
        port=node.resp, password=node.token, socket_timeout=STALLED_AFTER, protocol=protocol
    )
    link.send_command(*command)
    yield link
    link.disconnect()


@contextlib.contextmanager
def streamed(node, path):
    with contextlib.closing(node.client(STALLED_AFTER)) as client:
        yield (event for event in client.stream(path) if event.get("type") != "progress")


def post(node, path, **body):
    with contextlib.closing(node.client(STALLED_AFTER)) as client:
        answer = client.insist("POST", path, json.dumps(body))
    assert answer.ok, (path, answer)
    return answer.json()


@waiter
def blocking_pop(node, peer, name):
    with sent(node, "BLPOP", name, 0) as link:
        yield
        peer.once("RPUSH", name, "element")
        expect("the popped element", link.read_response(), [name.encode(), b"element"])


@waiter
def stream_reader(node, peer, name):
    with sent(node, "XREAD", "BLOCK", 0, "STREAMS", name, 0) as link:
        yield
        peer.once("XADD", name, "1-1", "field", "value")
        expect("the entries", link.read_response()[0][1], [[b"1-1", [b"field", b"value"]]])


@waiter
def subscriber(node, peer, name):
    with sent(node, "SUBSCRIBE", name) as link:
        link.read_response()
        yield
        expect("the number of receivers", peer.call("PUBLISH", name, "hello"), 1)
        expect("the message", link.read_response(), [b"message", name.encode(), b"hello"])


@waiter
def tracking_client(node, peer, name):
    with sent(node, "CLIENT", "TRACKING", "ON", protocol=3) as link:
        link._parser.set_invalidation_push_handler(lambda push: push)
        link.send_command("GET", name)
        expect("the replies", [link.read_response(), link.read_response()], [b"OK", None])
        yield
        peer.once("SET", name, "value")
        kind, keys = link.read_response(push_request=True)
        expect("the push", [kind, keys or [name.encode()]], [b"invalidate", [name.encode()]])


@waiter
def key_watch(node, peer, name):
    with streamed(node, f"/v1/kv:watch?prefix={name}") as events:
        expect("the first event", next(events).get("type"), "ready")
        yield
        peer.once("SET", name, "value")
        expect("the changed key", (event := next(events)).get("key", event), name)


@waiter
def lock_waiter(node, peer, name):
    token = peer.once("LOCK.ACQUIRE", name, "EXCLUSIVE", f"{name}holder", "LEASE", LONG_MS)
    with sent(node, "LOCK.ACQUIRE", name, "EXCLUSIVE", name, "WAIT", LONG_MS) as link:
        yield
        peer.once("LOCK.RELEASE", name, f"{name}holder")
        expect("a larger token", link.read_response() > token, True)


@waiter
def lock_watch(node, peer, name):
    with streamed(node, f"/v1/locks:watch?name={name}") as events:
        while next(events)["type"] != "ready":
            pass
        yield
        peer.once("LOCK.ACQUIRE", name, "EXCLUSIVE", name, "LEASE", LONG_MS)
        held = next(event for event in events if event.get("holders") or "error" in event)
        expect("the holder", [each["owner"] for each in held.get("holders", [])] or held, [name])


@waiter
def consumer(node, peer, name):
    with sent(node, "QUEUE.CONSUME", name, "WAIT", LONG_MS) as link:
        yield
        peer.once("QUEUE.PRODUCE", name, "message")
        expect("the message", fields_of(link.read_response()[0])[b"body"], b"message")


@waiter
def cache_loader(node, _, name):
    path = "/v1/caches/default"
    token = post(node, f"{path}/load", key=name, lease="10m")["load"]
    loaded = _threads.submit(post, node, f"{path}/load", key=name, wait="10m")
    yield
    post(node, f"{path}/store", key=name, value="value", load=token)
    expect("the loaded value", loaded.result().get("value"), "value")


@waiter
def task_worker_and_follower(node, _, name):
    with contextlib.closing(node.client(STALLED_AFTER)) as client:
        worker = client.insist(
            "PUT", f"/v1/workers/{name}", json.dumps({"pool": name, "lease": "10m"})
        ).json()
    post(node, "/v1/runs/run/tasks", pool=name, tasks=[{"name": "first", "labels": ["nobody"]}])
    taken = _threads.submit(
        post, node, f"/v1/workers/{name}/take", pool=name, number=1, wait="5m", **worker
    )
    with streamed(node, f"/v1/runs/run/follow?pool={name}&only_ends=true") as events:
        yield
        post(node, "/v1/runs/run/tasks", pool=name, tasks=[{"name": "second"}])
        [task] = taken.result()["tasks"]
        post(
            node,
            "/v1/attempts/report",
            pool=name,
            results=[{"attempt": task["attempt"], "verdict": "passed"}],
        )
        expect("the verdict", (event := next(events)).get("verdict", event), "passed")


class Waiters:
    def __init__(self, nodes):
        self.nodes, self.served = nodes, 0
        self._numbers = itertools.count()

    @contextlib.contextmanager
    def waiting_at(self, nodes):
        with contextlib.ExitStack() as stack:
            for kind, node in itertools.product(KINDS, nodes):
                peer = Connection(self.nodes, self.nodes.index(node) + 1)
                stack.enter_context(kind(node, peer, f"waiter{next(self._numbers)}-"))
            yield
        self.served += len(KINDS) * len(nodes)
