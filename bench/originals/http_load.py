#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Sends a load of the synchronization system with the Locust test, or of the test coordinator, to
running servers, which may be Quorate or the original. Each client has one connection to one of the
URLs, and repeats one operation without a pause. A wrong response ends the run. The result is JSON;
the latencies are those of an operation's first request.
"""

import argparse
import itertools
import json
import re
import selectors
import socket
import time
import urllib.parse
import uuid

RUN = uuid.uuid4().hex[:8]  # a prefix for names, so that a run does not meet an earlier one's data
KEYS, WORKERS = 100, 1_000  # as in the originals' cache and benchmark
TIMEOUT_SECONDS = 60
LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.I)


# An operation is a generator. It yields (method, path, body), and receives the response as JSON.
def lock_and_unlock(client, _):
    claim = {"resource": f"{RUN}-{client}", "owner": f"{RUN}-{client}"}
    response = yield "POST", "/lock", {**claim, "mode": "X"}
    assert response["success"] and response["data"]["status"] == "granted", response
    response = yield "POST", "/unlock", claim
    assert response["success"] and response["data"]["status"] == "unlocked", response


def produce_and_consume(client, number):
    queue, message = f"{RUN}-{client}", {"number": number}
    response = yield "POST", "/queue/produce", {"queue_name": queue, "message": message}
    assert response["success"], response
    # The system of the Locust report may acknowledge a message before this node has it.
    for _ in range(1_000):
        if (response := (yield "GET", f"/queue/consume/{queue}", None))["success"]:
            break
    assert response["message"] == message, response


def write_cache(_, number):
    key = f"{RUN}-{number % KEYS}"
    response = yield "POST", "/cache", {"key": key, "value": f"{key}={number}"}
    assert response["success"], response


def use_cache(client, number):
    """Every fifth operation is a write. A read may be stale."""
    if number % 5 == 0:
        yield from write_cache(client, number // 5)
        return
    key = f"{RUN}-{number // 4 % KEYS}"
    response = yield "GET", f"/cache/{key}", None
    assert response.get("value", "").startswith(f"{key}="), response


def register_worker(_, number):
    worker = {"worker_id": f"worker-{number % WORKERS}", "host": "host", "port": 9000}
    response = yield "POST", "/api/workers/register", worker
    assert response["success"] and response["worker_id"] == worker["worker_id"], response


def list_workers(*_):
    response = yield "GET", "/api/workers", None
    assert response["worker-0"]["host"] == "host", response


# The operation, the number of clients, and the operations that are first run at the first URL.
LOADS = {
    "locks": (lock_and_unlock, 50, []),
    "messages": (produce_and_consume, 50, []),
    "cache": (use_cache, 200, [write_cache(0, key) for key in range(KEYS)]),
    "register": (register_worker, 50, []),
    "query": (list_workers, 50, [register_worker(0, 0)]),
}


class Client:
    def __init__(self, url, operations):
        address = urllib.parse.urlsplit(url)
        self.host, self.operations = address.netloc, operations
        self.socket = socket.create_connection((address.hostname, address.port or 80))
        self.operation, self.begun_at, self.received, self.latencies = None, None, b"", []

    def begin(self):
        """Starts the next operation. Returns False if there is none."""
        self.operation, self.begun_at = next(self.operations, None), time.monotonic()
        if self.operation is not None:
            self.send(*next(self.operation))
        return self.operation is not None

    def send(self, method, path, body):
        text = "" if body is None else json.dumps(body)
        self.socket.sendall(
            f"{method} {path} HTTP/1.1\r\nHost: {self.host}\r\nContent-Type: application/json\r\n"
            f"Content-Length: {len(text)}\r\n\r\n{text}".encode()
        )

    def receive(self):
        """Reads from the socket. Returns False when the last operation has ended."""
        data = self.socket.recv(65_536)
        assert data, "the server has closed the connection"
        self.received += data
        head, is_complete, body = self.received.partition(b"\r\n\r\n")
        if not is_complete or len(body) < int(LENGTH.search(head)[1]):
            return True
        self.received = b""
        if self.begun_at is not None:
            self.latencies.append(time.monotonic() - self.begun_at)
            self.begun_at = None
        try:
            self.send(*self.operation.send(json.loads(body.decode())))
        except StopIteration:
            return self.begin()
        return True


def run(clients):
    """Returns the seconds until all operations have ended."""
    begin = time.monotonic()
    with selectors.DefaultSelector() as selector:
        for client in filter(Client.begin, clients):
            selector.register(client.socket, selectors.EVENT_READ, client)
        while selector.get_map():
            events = selector.select(TIMEOUT_SECONDS)
            assert events, "the server does not respond"
            for key, _ in events:
                if not key.data.receive():
                    selector.unregister(key.fileobj).fileobj.close()
    return time.monotonic() - begin


def measure(load, urls, seconds):
    operation, count, preparation = LOADS[load]
    run([Client(urls[0], iter(preparation))])
    numbers = itertools.count()

    def operations_of(client):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            yield operation(client, next(numbers))

    clients = [Client(urls[at % len(urls)], operations_of(at)) for at in range(count)]
    elapsed = run(clients)
    millis = sorted(1e3 * latency for client in clients for latency in client.latencies)
    return {
        "operations": len(millis),
        "per_second": len(millis) / elapsed,
        "mean_ms": sum(millis) / len(millis),
        "p99_ms": millis[len(millis) * 99 // 100],
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("load", choices=LOADS)
    parser.add_argument(
        "urls",
        nargs="+",
        metavar="URL",
        help="the leader first. The originals accept `locks` and `register` only at their leader",
    )
    parser.add_argument("--seconds", type=float, default=4)
    print(json.dumps(measure(**vars(parser.parse_args()))))
