# SPDX-License-Identifier: Apache-2.0
"""Fuzzes every command that a node lists, with random arguments, in pipelines and transactions,
from clients that disconnect at random. No node may crash."""

import contextlib
import random
import socket

from cluster import STEADY, Cluster
from redis_random import Connection, encoded

WORDS = [
    b"k1",
    b"k2",
    b"{k1}x",
    b"0",
    b"0",
    b"1",
    b"1",
    b"2",
    b"-1",
    b"100",
    b"0.001",
    b"*",
    b"$",
    b"+",
    b"-",
    b">",
    b"",
    b"on",
    b"nx",
    b"count",
    b"left",
    b"min",
    b"streams",
    b"group",
    b"keyspace",
    b"pops",
    b"once",
    b"maxmemory-policy",
    b"notify-keyspace-events",
    b"return redis.call('get', 'k1')",
    b"9223372036854775807",
]


def commands_of(port):
    """Returns the name and the arity of each command and subcommand."""
    connection = Connection(port)
    with connection.socket:
        listed = connection.ask("COMMAND")
    return [(each[0].split(b"|"), each[1]) for whole in listed for each in whole[9] or [whole]]


def noise(chance, commands):
    """Favours a few commands, so that they interact with each other."""
    favourites = chance.sample(commands, 4)
    sent = []
    for _ in range(12):
        burst = []
        for _ in range(chance.randint(1, 5)):
            name, arity = chance.choice(chance.choice((favourites, commands)))
            count = abs(arity) - len(name) + (chance.randrange(4) if arity < 0 else 0)
            burst += [[*name, *chance.choices(WORDS, k=count)]] * chance.choice((1, 1, 2))
        sent += [[b"MULTI"], *burst, [b"EXEC"]] if chance.random() < 0.4 else burst
    return encoded(sent)


def send_and_leave(port, data):
    with socket.create_connection(("127.0.0.1", port)) as link, contextlib.suppress(OSError):
        link.settimeout(0.02)
        link.sendall(data)
        while link.recv(1 << 16):
            pass


def test_no_sequence_of_commands_stops_a_node(directory, rounds):
    with Cluster(directory, settings=STEADY) as cluster:
        cluster.start().wait_settled()
        ports = [node.resp for node in cluster.nodes.values()]
        commands = commands_of(ports[0])
        for name, arity in commands:
            twice = [[*name, *[b"pops"] * (abs(arity) - len(name))]] * 2
            with contextlib.closing(Connection(random.choice(ports)).socket) as link:
                link.sendall(encoded([[b"MULTI"], *twice, [b"EXEC"]]))
        for _ in range(rounds(5_000, quick=100)):
            send_and_leave(random.choice(ports), noise(random, commands))
        cluster.wait_healthy()
        assert len(cluster.running()) == 3
