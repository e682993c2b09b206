# SPDX-License-Identifier: Apache-2.0
"""Shared code of the programs that store items. README.md describes their modes."""

import http.client
import http.cookies
import pathlib
import socket
import subprocess
import sys

import jobs

IS_CHECK = sys.argv[-1] == "check"
RECEIPTS = pathlib.Path("receipts")
with socket.create_server((jobs.HOST, 0)) as unused:
    PORT = unused.getsockname()[1]


def run(*command):
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=sys.stderr)


def serve(*command):
    """Starts the application, and waits until it listens on PORT."""
    server = subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", *command], stdin=subprocess.DEVNULL, stdout=sys.stderr
    )

    def is_listening():
        assert server.poll() is None, "the application has exited"
        with socket.socket() as probe:
            return probe.connect_ex((jobs.HOST, PORT)) == 0

    jobs.until(is_listening)


def request(method, path, body=None, **headers):
    """Returns the response, with its `text` and the `cookie` header for the next request."""
    connection = http.client.HTTPConnection(jobs.HOST, PORT, timeout=120)
    connection.request(
        method, path, body, {name.replace("_", "-"): value for name, value in headers.items()}
    )
    response = connection.getresponse()
    response.text, cookies = response.read().decode(), http.cookies.SimpleCookie()
    connection.close()
    for line in response.headers.get_all("Set-Cookie", []):
        cookies.load(line)
    response.cookie = "; ".join(f"{name}={each.value}" for name, each in cookies.items())
    return response


def main(store, is_intact):
    """`store(name)` returns a receipt, such as a cookie, for `is_intact(name, receipt)`."""
    if IS_CHECK:
        for line in RECEIPTS.read_text().splitlines():
            name, receipt = line.split(" ", 1)
            if is_intact(name, receipt):
                jobs.run(name)
    else:
        with RECEIPTS.open("w", buffering=1) as receipts:
            jobs.produce(lambda name: receipts.write(f"{name} {store(name)}\n"))
