# SPDX-License-Identifier: Apache-2.0
"""Speaks the Redis protocol without a client library."""

import socket

import pytest


class Link:
    """A raw connection that returns replies and pushes in order. Errors start with "-"."""

    def __init__(self, node, *commands, port=None):
        self.socket = socket.create_connection(("127.0.0.1", port or node.resp), 60)
        self.file = self.socket.makefile("rb")
        for command in commands:
            said = self.ask(command)
            assert not str(said).startswith("-"), said

    def send(self, *commands):
        self.socket.sendall("".join(f"{command}\r\n" for command in commands).encode())

    def read(self):
        line = self.file.readline().decode()
        if not line:
            raise ConnectionError("closed")
        kind, rest = line[0], line[1:-2]
        if kind == "_" or kind in "$*" and rest == "-1":
            return None
        if kind in "$=":
            return self.file.read(int(rest) + 2)[:-2].decode()
        if kind in "*>~%":
            return [self.read() for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return int(rest) if kind == ":" else rest if kind == "+" else "-" + rest

    def ask(self, command):
        self.send(command)
        return self.read()

    def read_to_the_end(self):
        with pytest.raises(ConnectionError):
            while True:
                self.read()

    def close(self):
        self.file.close()
        self.socket.close()


def until(cluster, link, command, expected):
    cluster.wait(lambda: "" if (said := link.ask(command)) == expected else f"{command}: {said}")


def command(*words):
    parts = [f"*{len(words)}\r\n"] + [f"${len(word)}\r\n{word}\r\n" for word in words]
    return "".join(parts).encode()
