# SPDX-License-Identifier: Apache-2.0
"""A virtual network of Linux namespaces, for tests of network partitions.

Each node has its own namespace, connected to a bridge in another one. The host's network is not
touched. To cut a link in one direction, the sender gets a wrong Ethernet address for its peer, so
packets are dropped silently. Cutting both directions makes a partition.

A client connects from inside the namespace of its node, so it reaches that node over loopback
regardless of any partition.
"""

import contextlib
import ctypes
import itertools
import os
import pathlib
import socket
import subprocess
import sys

import pytest

_numbers = itertools.count(1)
_libc = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
NOBODY = "02:ff:ff:ff:ff:ff"
DELAY_SWITCH = pathlib.Path(__file__).with_name("delay_switch.py")


def _ip(*words):
    done = subprocess.run(["ip", *words], capture_output=True, text=True, timeout=30, check=False)
    if done.returncode != 0:
        raise OSError(f"ip {' '.join(words)}: {done.stderr.strip()}")


def _enter(descriptor):
    if _libc.setns(descriptor, CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")


@contextlib.contextmanager
def inside(namespace):
    """Moves the calling thread into a namespace. A socket stays in the one that created it."""
    # Open this first: the path always refers to the thread's current namespace.
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    there = os.open(f"/run/netns/{namespace}", os.O_RDONLY)
    try:
        _enter(there)
        yield
    finally:
        _enter(home)
        os.close(there)
        os.close(home)


def open_socket_in(namespace):
    """Returns a function like socket.create_connection() that connects from inside a namespace."""

    def connect(address, timeout):
        with inside(namespace):
            return socket.create_connection(address, timeout)

    return connect


class Network:
    """`count` connected namespaces. A context manager that deletes them on exit. With a `delay`,
    each packet between them takes that many seconds."""

    def __init__(self, count, delay=None):
        self.count, self._delay, self._switch = count, delay, None
        self._name = f"qt{os.getpid()}-{next(_numbers)}"
        self._made = []

    def namespace(self, number):
        return f"{self._name}-n{number}"

    @staticmethod
    def host(number):
        return f"10.199.0.{number}"

    @staticmethod
    def _ethernet(number):
        return f"02:00:00:00:00:{number:02x}"

    def __enter__(self):
        try:
            self._build()
        except OSError as error:
            self._remove()
            if os.geteuid() != 0:
                pytest.skip(f"unsupported here: only root can make network namespaces: {error}")
            pytest.skip(f"unsupported here: cannot make network namespaces: {error}")
        return self

    def __exit__(self, *_):
        self._remove()

    def _build(self):
        switch = f"{self._name}-sw"
        self._add(switch)
        _ip("-n", switch, "link", "add", "bridge", "type", "bridge")
        _ip("-n", switch, "link", "set", "bridge", "up")
        for number in range(1, self.count + 1):
            here = self.namespace(number)
            self._add(here)
            _ip(
                "-n",
                here,
                "link",
                "add",
                "eth0",
                "address",
                self._ethernet(number),
                "type",
                "veth",
                "peer",
                "name",
                f"port{number}",
                "netns",
                switch,
            )
            bridge = [] if self._delay else ["master", "bridge"]
            _ip("-n", switch, "link", "set", f"port{number}", *bridge, "up")
            _ip("-n", here, "address", "add", f"{self.host(number)}/24", "dev", "eth0")
            _ip("-n", here, "link", "set", "eth0", "up")
            _ip("-n", here, "link", "set", "lo", "up")
        self.heal()
        if self._delay:
            self._start_delay_switch(switch)

    def _start_delay_switch(self, namespace):
        command = [sys.executable, DELAY_SWITCH, str(self._delay), str(self.count)]
        with inside(namespace):
            self._switch = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *command], stdout=subprocess.PIPE
            )
        with self._switch.stdout as output:
            if not output.readline():
                raise OSError("the switch has not started")

    def _add(self, namespace):
        _ip("netns", "add", namespace)
        self._made.append(namespace)

    def _remove(self):
        if self._switch:
            self._switch.kill()
            self._switch.wait()
        for namespace in self._made:
            try:
                _ip("netns", "delete", namespace)
            except OSError as error:
                print(error)
        self._made = []

    def _point(self, source, target, ethernet):
        _ip(
            "-n",
            self.namespace(source),
            "neighbour",
            "replace",
            self.host(target),
            "lladdr",
            ethernet,
            "nud",
            "permanent",
            "dev",
            "eth0",
        )

    def drop(self, source, target):
        """Drops all packets from `source` to `target`, but not those in the other direction."""
        self._point(source, target, NOBODY)

    def split(self, *sides):
        """Drops all packets between nodes on different sides."""
        for side in sides:
            for source in side:
                for target in range(1, self.count + 1):
                    if target not in side:
                        self.drop(source, target)

    def isolate(self, number):
        self.split([number], [n for n in range(1, self.count + 1) if n != number])

    def heal(self):
        for source in range(1, self.count + 1):
            for target in range(1, self.count + 1):
                if source != target:
                    self._point(source, target, self._ethernet(target))
