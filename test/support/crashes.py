# SPDX-License-Identifier: Apache-2.0
"""Helpers for the tests of commands that run for long, or that crash a node."""

import contextlib
import os
import pathlib
import re
import resource
import signal
import socket
import struct
import subprocess

import redis

from checksum import crc32c
from cluster import STEADY
from waiting import wait_until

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


def without_core_file(process):
    resource.prlimit(process.pid, resource.RLIMIT_CORE, (0, 0))
    return process


def _sleeps_with_crash_handler(process):
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    caught = int(re.search(r"^SigCgt:\s*(\w+)", status, re.M)[1], 16)
    return "State:\tS" in status and caught >> (signal.SIGSEGV - 1) & 1


def check_crash_report(command, folder):
    """Crashes a program while it waits for its input file, which is appended to the command. That
    is a pipe without a writer, so the program cannot get past opening it."""
    pipe = folder / "input"
    os.mkfifo(pipe)
    with subprocess.Popen([*command, pipe], stderr=subprocess.PIPE, text=True) as process:
        try:
            wait_until(lambda: _sleeps_with_crash_handler(process))
            without_core_file(process).send_signal(signal.SIGSEGV)
            report = process.communicate(timeout=60)[1]
        finally:
            process.kill()
            pipe.unlink()
    assert process.returncode == -signal.SIGSEGV
    heading = rf"{pathlib.Path(command[0]).name} [\d.]+ crashed: signal=SIGSEGV "
    own_frame = r" (quorate|\(anonymous namespace\))::"
    assert re.match(rf"{heading}.*{own_frame}.* main\n", report, re.S), report
