# SPDX-License-Identifier: Apache-2.0
"""Measures how long other clients wait for a small write while a test loads the cluster.

The clients run in a separate process, so that the test's own Python code cannot delay them.
"""

import json
import select
import socket
import subprocess
import sys
import time

PAUSE = 0.002  # between a response and the next request
TIMEOUT = 60


class Bystanders:
    """A context manager that runs one client per node, each writing a small key in a loop.
    Afterwards, `longest` is the highest latency in seconds. The keys have the hash tag {t}, because
    clients that share a Raft group with an expensive command wait longest."""

    def __init__(self, nodes):
        ports = [str(node.http) for node in nodes]
        self.command = [sys.executable, __file__, *ports]
        self.process, self.longest = None, None

    def __enter__(self):
        self.process = subprocess.Popen(
            self.command, stdin=subprocess.PIPE, text=True, stdout=subprocess.PIPE
        )
        assert self.process.stdout.readline() == "begun\n"
        return self

    def __exit__(self, kind, *_):
        output, _ = self.process.communicate(timeout=2 * TIMEOUT)
        if kind is None:
            waits = json.loads(output)
            assert all(wait["count"] > 0 for wait in waits), waits
            self.longest = max(wait["longest"] for wait in waits)


class _Client:
    def __init__(self, port):
        self.link = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT)
        self.link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.request = (
            f"PUT /v1/kv/bystander{port}%7Bt%7D HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx"
        ).encode()
        self.received, self.begun, self.longest, self.count = b"", 0.0, 0.0, 0

    def send(self):
        self.received, self.begun = b"", time.monotonic()
        self.link.sendall(self.request)

    def wait(self):
        return time.monotonic() - self.begun

    def take(self):
        """Returns whether the response is complete. A failure counts as the maximum latency."""
        piece = self.link.recv(1 << 16)
        assert piece, "the node hung up"
        self.received += piece
        head, _, body = self.received.partition(b"\r\n\r\n")
        if not body:
            return False
        is_done = head.startswith((b"HTTP/1.1 200", b"HTTP/1.1 201"))
        if not is_done:
            print(f"a bystander got {body[:200]}", file=sys.stderr)
        self.longest = max(self.longest, self.wait() if is_done else TIMEOUT)
        self.count += 1
        return True


def main(ports):
    clients = {}
    poll = select.poll()
    poll.register(sys.stdin, select.POLLIN | select.POLLHUP)
    for port in ports:
        client = _Client(int(port))
        clients[client.link.fileno()] = client
        poll.register(client.link, select.POLLIN)
        client.send()
    print("begun", flush=True)
    while True:
        ready = [number for number, _ in poll.poll()]
        if sys.stdin.fileno() in ready:
            break
        answered = [clients[number] for number in ready if clients[number].take()]
        if answered:
            time.sleep(PAUSE)
        for client in answered:
            client.send()
    # A request that is still pending counts with the time that it has waited so far.
    print(
        json.dumps(
            [
                {"longest": max(each.longest, each.wait()), "count": each.count}
                for each in clients.values()
            ]
        )
    )


if __name__ == "__main__":
    main(sys.argv[1:])
