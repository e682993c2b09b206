# SPDX-License-Identifier: Apache-2.0
"""Attacks that need no credentials, for test_strangers.py.

    strangers.py LIMIT ADDRESSES HOST...

Runs all attacks on the loopback HOSTs, spread over that many source ADDRESSES. Each has at most
LIMIT connections to a port. The program prints a line when the peer ports are full. When its input
ends, it prints how many connections and responses each attack had.
"""

import collections
import contextlib
import functools
import heapq
import ipaddress
import json
import random
import resource
import select
import socket
import ssl
import struct
import sys
import time

RESP, HTTP, RAFT = 7001, 8001, 9001
# The TLS code of each group, and a valid key share.
X25519 = (0x001D, b"\x09" + bytes(31))
FFDHE8192 = (0x0104, (4).to_bytes(1024, "big"))
PAGE = b"GET /openapi.json HTTP/1.1\r\nHost: x\r\nAccept-Encoding: gzip\r\n\r\n"
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE
TLS.set_ecdh_curve("prime256v1")  # the system's default may be expensive for the attacker


def client_hello(group):
    """Returns a ClientHello of TLS 1.3 that offers only this key exchange."""

    def sized(data, width=2):
        return len(data).to_bytes(width, "big") + data

    code = group[0].to_bytes(2, "big")
    # supported_groups, signature_algorithms, supported_versions and key_share of RFC 8446
    extensions = {
        10: sized(code),
        13: sized(b"\4\3"),
        43: sized(b"\3\4", 1),
        51: sized(code + sized(group[1])),
    }
    hello = (
        b"\3\3"
        + bytes(33)
        + sized(b"\x13\1")
        + b"\1\0"
        + sized(
            b"".join(kind.to_bytes(2, "big") + sized(data) for kind, data in extensions.items())
        )
    )
    return b"\x16\3\1" + sized(b"\1" + sized(hello, 3))


def raise_descriptor_limit():
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def run(tasks):
    """Runs generators until all have ended. Each yields a time to sleep until, or a file and the
    epoll event to wait for. With asyncio, the attackers would need more time than the nodes."""
    sleeping, waiting = [(0, index) for index in range(len(tasks))], {}
    with select.epoll() as poller:
        while sleeping or waiting:
            ready = []
            while sleeping and sleeping[0][0] <= time.monotonic() and len(ready) < 64:
                ready.append(heapq.heappop(sleeping)[1])
            for descriptor, _ in poller.poll(0):
                poller.unregister(descriptor)
                ready.append(waiting.pop(descriptor))
            for index in ready:
                wish = next(tasks[index], None)
                if isinstance(wish, tuple):
                    poller.register(*wish)
                    waiting[wish[0].fileno()] = index
                elif wish is not None:
                    heapq.heappush(sleeping, (wish, index))
            if not ready:
                time.sleep(0.01)


class Link(contextlib.AbstractContextManager):
    """A non-blocking connection for a task of run()."""

    def __init__(self, source, counts):
        self.counts = counts
        self.socket = socket.socket()
        self.socket.setblocking(False)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setsockopt(socket.IPPROTO_IP, 24, 1)  # IP_BIND_ADDRESS_NO_PORT
        self.socket.bind((source, 0))

    def __exit__(self, *_):
        self.socket.close()

    def connect(self, target):
        self.socket.connect_ex(target)
        yield self.socket, select.EPOLLOUT
        self.socket.getpeername()  # fails unless the socket is connected
        self.counts["connections"] += 1

    def start_tls(self):
        self.socket = TLS.wrap_socket(self.socket, do_handshake_on_connect=False)
        yield from self._retry(self.socket.do_handshake)

    def ask(self, request=b""):
        """Sends `request`, and returns the next bytes that arrive."""
        if request:
            self.socket.send(request)
        response = yield from self._retry(lambda: self.socket.recv(16_384))
        self.counts["responses"] += bool(response)
        return response

    def _retry(self, action):
        while True:
            with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError):
                return action()
            yield self.socket, select.EPOLLIN


def replay(data):
    return functools.partial(Link.ask, request=data)


def flood(make_request):
    def attack(link):
        yield from link.start_tls()
        while (yield from link.ask(make_request())):
            yield 0

    return attack


def abandon_expensive_hello(link):
    link.socket.send(client_hello(FFDHE8192))
    yield time.monotonic() + 10


def damaged_request():
    request = bytearray(random.choice([PAGE, b"*2\r\n$4\r\nAUTH\r\n$1\r\na\r\n"]))
    at = random.randrange(len(request))
    request[at : at + 1] = random.choice([b"-1", b"9" * 20, b"\r\n", b"%", b"\0", b"A" * 17_000])
    return request


# A connection is replaced when it ends, but at most once in `period` seconds.
Attack = collections.namedtuple("Attack", "hosts ports connections period action")
ATTACKS = {
    "open pages": Attack(1, [HTTP], 50, 0.5, flood(lambda: PAGE)),
    "wrong passwords": Attack(1, [RESP], 50, 0.5, flood(lambda: b"AUTH a %f\r\n" % time.time())),
    "wrong tokens": Attack(1, [RESP], 50, 0.5, flood(lambda: b"AUTH qt_a_%f\r\n" % time.time())),
    "damaged requests": Attack(1, [RESP, HTTP, RAFT], 10, 1, flood(damaged_request)),
    "replayed hellos": Attack(1, [RESP, RAFT], 500, 2, replay(client_hello(X25519))),
    "silent after TLS": Attack(1, [RESP], 1_000, 10, flood(lambda: b"")),
    "expensive hellos": Attack(3, [RESP, RAFT], 200, 10, abandon_expensive_hello),
    "silent clients": Attack(3, [RESP], 2_300, 10, replay(b"")),
    "silent peers": Attack(3, [RAFT], 300, 5, replay(b"")),
}


def repeat(attack, index, source, target, counts):
    due = time.monotonic() + attack.period * index / attack.connections
    while True:
        yield due
        due = time.monotonic() + attack.period
        with contextlib.suppress(OSError), Link(source, counts) as link:
            yield from link.connect(target)
            yield from attack.action(link)


def announce_start(counts, hosts):
    while counts["silent peers"]["connections"] < 75 * len(hosts):
        yield time.monotonic() + 0.05
    print("started", flush=True)


def exit_at_end_of_input(counts):
    yield sys.stdin, select.EPOLLIN
    print(json.dumps(counts))
    sys.exit()


def main(limit, addresses, *hosts):
    assert all(ipaddress.ip_address(host).is_loopback for host in hosts)
    counts = collections.defaultdict(collections.Counter)
    tasks = [announce_start(counts, hosts), exit_at_end_of_input(counts)]
    for number, (name, attack) in enumerate(ATTACKS.items()):
        source = f"127.66.0.{1 + number % int(addresses)}"
        tasks += [
            repeat(attack, index, source, (host, port), counts[name])
            for host in hosts[: attack.hosts]
            for port in attack.ports
            for index in range(min(attack.connections, int(limit)))
        ]
    run(tasks)


if __name__ == "__main__":
    raise_descriptor_limit()
    main(*sys.argv[1:])
