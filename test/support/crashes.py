# SPDX-License-Identifier: Apache-2.0
"""Helpers for the tests of commands that run for long, or that crash a node."""

import contextlib
import socket
import struct

import redis

from checksum import crc32c
from cluster import STEADY

ONE_PARTITION = {**STEADY, "cluster.partitions": 1}


def client_of(node):
    return redis.Redis(port=node.resp, socket_timeout=120)


@contextlib.contextmanager
def sent(node, command, port=None):
    """Sends a command without waiting for its reply. Yields the address of the client."""
    with socket.create_connection(("127.0.0.1", port or node.resp)) as connection:
        connection.sendall(command)
        yield "{}:{}".format(*connection.getsockname())


def wait_for_line(cluster, node, text, after=0):
    cluster.wait(lambda: "" if text in node.log_text()[after:] else f"no line has {text!r}", 120)


def record_crashes(node, number):
    """Makes a stopped node believe that it has crashed three times in this command."""
    group, index, position = map(int, number.split("-"))
    with open(node.data / "crashes", "r+b") as file:  # see docs/formats/directory.md
        file.seek(8 + 40 * group)
        file.write(struct.pack("<QQII", 0, index, position, 3))


def skip_file(node, number, kind="skip"):
    stem = f"{kind}-{number}"
    return node.data / f"{stem}.{int.from_bytes(crc32c(stem.encode()), 'little')}"


def restart(nodes):
    for node in nodes:
        assert node.stop() == 0
        node.start()
