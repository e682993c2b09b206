# SPDX-License-Identifier: Apache-2.0
"""Fills a Redis or a node with every kind of value, and compares the contents of two servers."""

import contextlib
import os
import random
import threading

import redis

LIBRARY = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)"
FAR = 4_000_000_000_123  # an expiry time in the distant future


def connect(port, **options):
    """Returns a client that does not convert replies."""
    client = redis.Redis(
        port=port, protocol=2, socket_timeout=60, single_connection_client=True, **options
    )
    client.response_callbacks.clear()
    return client


def send(port, *commands):
    with connect(port) as client:
        pipe = client.pipeline(transaction=False)
        for command in commands:
            pipe.execute_command(*(command.split() if isinstance(command, str) else command))
        return pipe.execute()


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2]))


def stream_of(ask, key, with_times):
    stream = pairs(ask("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    groups = {}
    for group in map(pairs, stream[b"groups"]):
        pending = [
            (id_, owner, with_times and at, count) for id_, owner, at, count in group[b"pending"]
        ]
        consumers = {pairs(consumer)[b"name"] for consumer in group[b"consumers"]}
        groups[group[b"name"]] = (
            group[b"last-delivered-id"],
            group[b"entries-read"],
            pending,
            consumers,
        )
    names = (b"entries", b"last-generated-id", b"max-deleted-entry-id", b"entries-added")
    return [stream[name] for name in names], groups


def everything(port, with_times=False, first=()):
    """Returns each key with its type, contents and expiry time, and the function libraries."""
    with connect(port) as client:
        ask = client.execute_command
        read = {
            b"string": lambda key: ask("GET", key),
            b"list": lambda key: ask("LRANGE", key, 0, -1),
            b"set": lambda key: set(ask("SMEMBERS", key)),
            b"zset": lambda key: [
                (member, float(score))
                for member, score in pairs(ask("ZRANGE", key, 0, -1, "WITHSCORES")).items()
            ],
            b"hash": lambda key: pairs(ask("HGETALL", key)),
            b"stream": lambda key: stream_of(ask, key, with_times),
        }
        found = {}
        for db in [0] if first else range(16):
            ask(*(first or ("SELECT", db)))
            for key in ask("KEYS", "*"):
                kind = ask("TYPE", key)
                # A restore sets the remaining TTL of a string, which shifts its expiry time
                # slightly.
                end = ask("PEXPIRETIME", key) // (60_000 if kind == b"string" else 1)
                found[db, key] = (kind, read[kind](key), end)
        for library in map(pairs, ask("FUNCTION", "LIST", "WITHCODE")):
            found[library[b"library_name"]] = library[b"library_code"]
        return found


def assert_same(ours, theirs):
    """Shows only the first difference, since the contents are long."""

    def place(key):
        texts = [f"{side.get(key)}" for side in (ours, theirs)]
        at = len(os.path.commonprefix(texts))
        return key, *(text[max(at - 100, 0) : at + 100] for text in texts)

    different = [key for key in {*ours, *theirs} if ours.get(key) != theirs.get(key)]
    assert not different, [*map(place, different)]


def every_kind():
    chance = random.Random(1)

    def blob():
        return chance.randbytes(chance.choice([0, 1, 3, 20, 300]))

    commands = [("FUNCTION", "LOAD", LIBRARY)]
    for db, size in ((0, 1_234), (3, 500), (15, 2)):
        commands += [
            ("SELECT", db),
            ("SET", b"\xff\r\n\0", b""),
            ("SET", "text", blob(), "PXAT", FAR),
            ("RPUSH", "list", *(blob() for _ in range(size))),
            ("PEXPIREAT", "list", FAR + db),
            ("SADD", "set", *(blob() for _ in range(size))),
            "SADD numbers 1 2 3",
            ("HSET", "hash", *(blob() for _ in range(2 * size))),
            "HSET small b 1 a 2",
            (
                "ZADD",
                "zset",
                "-inf",
                "first",
                "inf",
                "last",
                "1e-320",
                "tiny",
                "0.1",
                "tenth",
                *(word for _ in range(size) for word in (repr(chance.gauss(0, 1e9)), blob())),
            ),
            "PFADD visitors a b c",
            "GEOADD places 13.4 52.5 berlin",
            "SETBIT bits 999 1",
            *(
                ("XADD", "stream", f"{n // 3 + 1}-{n % 3}", "f", blob(), "f", blob())
                for n in range(size + 9)
            ),
            "XGROUP CREATE stream busy 0",
            "XGROUP CREATE stream idle $",
            "XGROUP CREATECONSUMER stream idle nobody",
            f"XREADGROUP GROUP busy ada COUNT {size + 5} STREAMS stream >",
            "XCLAIM stream busy bob 0 2-1 RETRYCOUNT 7",
            "XACK stream busy 1-1",
            "XTRIM stream MINID 2",
            "XDEL stream 3-0",  # both stay pending
            "XADD trimmed 1-1 a b",
            "XGROUP CREATE trimmed new 0",
            "XREADGROUP GROUP new ada STREAMS trimmed >",
            "XTRIM trimmed MAXLEN 0",
            "XGROUP CREATE never group 0 MKSTREAM",
            f"XADD full {2**64 - 1}-{2**64 - 1} a b",
        ]
    return commands + [("SET", f"many:{n}", n) for n in range(1_100)]


@contextlib.contextmanager
def writing(port, step, first=("PING",)):
    """Runs step(1), step(2) and so on, each as a transaction."""
    stop = threading.Event()

    def write():
        with connect(port) as client:
            client.pipeline(transaction=False).execute_command(*first).execute()
            for number in range(1, 100_000):
                pipe = client.pipeline()
                for command in step(number):
                    pipe.execute_command(*command)
                pipe.execute()
                if stop.wait(0.002):
                    return

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
        assert writer.is_alive()
    finally:
        stop.set()
        writer.join()
