# SPDX-License-Identifier: Apache-2.0
"""Kills a command after a chosen request, so that an interruption does not depend on timing."""

import contextlib
import socket
import subprocess
import threading

from cluster import BINARY

METHODS = (b"GET /", b"POST /", b"PUT /", b"DELETE /")


def run_until(node, words, is_last=lambda requests: False):
    """Runs the command line through a proxy. Once `is_last` is true for the requests so far, the
    node executes the last one, but the command is killed before it gets the response. Returns the
    exit code and the requests."""
    requests = []

    def pass_requests(client, server):
        with contextlib.suppress(OSError):
            while data := client.recv(1 << 20):
                if data.startswith(METHODS):
                    requests.append(b"")
                requests[-1] += data
                server.sendall(data)
            server.shutdown(socket.SHUT_WR)

    def pass_responses(client, server):
        with contextlib.suppress(OSError), client, server:
            while data := server.recv(1 << 20):
                if is_last(requests):
                    process.kill()
                    return
                client.sendall(data)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                ends = listener.accept()[0], socket.create_connection(("127.0.0.1", node.http))
                for end, work in zip(ends, (pass_requests, pass_responses)):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=work, args=ends, daemon=True).start()

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        subprocess.Popen(
            [BINARY, *map(str, words), "--node", f"127.0.0.1:{listener.getsockname()[1]}"],
            stdout=subprocess.DEVNULL,
        ) as process,
    ):
        threading.Thread(target=accept, daemon=True).start()
        try:
            return process.wait(120), requests
        finally:
            process.kill()
            listener.shutdown(socket.SHUT_RDWR)


def interrupt_after(node, words, text):
    """Kills the command after its first request that contains `text`."""
    assert run_until(node, words, lambda requests: text in requests[-1])[0] == -9
