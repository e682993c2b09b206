#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench memory: the resident memory of one node beside one Redis, for each type of value.

Each row starts both servers, loads the same data, and waits until the resident size has settled.
It includes all buffers of a server that has done work, less the size of the empty server.
"""

import argparse
import contextlib
import json
import pathlib
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / folder) for folder in ("test/support", "test/redis/helpers")]

from cluster import BINARY, Cluster  # noqa: E402
from redis_servers import RedisProcess, connect, wait  # noqa: E402
from usage import cpu_seconds, resident  # noqa: E402

WORDS = [b"red", b"green", b"yellow", b"purple", b"orange", b"silver", b"black", b"white"]
SETTLED_SECONDS = 3
# docs/reference/sizing.md promises this for a million keys. The ratio to Redis has no limit,
# because it depends on how long before the crash each server happened to take a snapshot.
REPLAY_SECONDS_MAX = 10


def command(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


def numbers(count):
    return random.sample(range(100_000), count)


def pairs(members):
    return [word for member in members for word in (random.randrange(10**6), f"member:{member}")]


def sidekiq_job(number):
    """Returns the command with which Sidekiq 7 enqueues a job."""
    now = 1_800_000_000 + number / 1_000 + random.random() / 1_000
    job = {
        "retry": True,
        "queue": "default",
        "args": [number, "welcome"],
        "class": "MailJob",
        "jid": random.randbytes(12).hex(),
        "created_at": now,
        "enqueued_at": now + 1e-4,
    }
    return "LPUSH", "queue:default", json.dumps(job, separators=(",", ":"))


def bullmq_job(number):
    """Returns the commands with which BullMQ 5 stores a waiting job. Its stream of events is left
    out, because BullMQ trims it to a fixed length."""
    job, is_second = divmod(number, 2)
    if is_second:
        return "LPUSH", "bull:mail:wait", job
    return (
        "HSET",
        f"bull:mail:{job}",
        "name",
        "welcome",
        "data",
        f'{{"user":{job}}}',
        "opts",
        '{"attempts":0}',
        "timestamp",
        1_800_000_000_000 + job,
        "delay",
        0,
        "priority",
        0,
    )


# Each row has the function that returns command number n, the number of commands, the keys or
# elements that a command adds, and the highest acceptable ratio.
ROWS = {
    "string of 200 B": (lambda n: ("SET", f"string:{n}", bytes(200), "EX", 86400), 10**6, 1, 1.2),
    "set of 5 words": (lambda n: ("SADD", f"words:{n}", *random.sample(WORDS, 5)), 10**6, 1, 1.2),
    "set of 10 integers": (lambda n: ("SADD", f"ids:{n}", *numbers(10)), 10**6, 1, 1.2),
    "list of 10 numbers": (lambda n: ("RPUSH", f"list:{n}", *numbers(10)), 10**6, 1, 1.2),
    "sorted set of 10": (lambda n: ("ZADD", f"top:{n}", *pairs(numbers(10))), 500_000, 1, 1.2),
    "element of a huge list, 60 B": (
        lambda n: ("RPUSH", "list", *[b"element %052d" % n] * 20),
        200_000,
        20,
        1.3,
    ),
    "entry of a huge stream, 3 fields": (
        lambda n: (
            "XADD",
            "stream",
            "*",
            "user",
            f"user:{n % 9973}",
            "action",
            "checkout",
            "amount",
            f"{n % 997}.99",
        ),
        3 * 10**6,
        1,
        1.3,
    ),
    "member of a huge sorted set": (
        lambda n: ("ZADD", "board", *pairs(range(20 * n, 20 * n + 20))),
        100_000,
        20,
        1.6,
    ),
    "waiting job of Sidekiq": (sidekiq_job, 10**6, 1, 1.2),
    "waiting job of BullMQ": (bullmq_job, 2 * 10**6, 0.5, 1.2),
}


def send_all(port, request):
    """Sends the commands in one pipeline, and fails if one of them gets an error."""
    with socket.create_connection(("127.0.0.1", port)) as link:
        sender = threading.Thread(target=link.sendall, args=(request + command("ECHO", "done"),))
        sender.start()
        tail = b"\n"
        while not tail.endswith(b"done\r\n"):
            received = link.recv(1 << 20)
            if not received or b"\n-" in tail + received:
                raise SystemExit(
                    f"bench: a command failed: {received[received.find(b'-') :][:200]}"
                )
            tail = (tail + received)[-8:]
        sender.join()


def settled_bytes(server):
    """Returns the resident size, once it has not fallen for a few seconds."""
    lowest, since = None, time.monotonic()
    while time.monotonic() < since + SETTLED_SECONDS:
        size = resident(server)
        if lowest is None or size < lowest * 0.995:
            lowest, since = size, time.monotonic()
        time.sleep(0.1)
    return size


@contextlib.contextmanager
def both_servers(*redis_settings):
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(pathlib.Path(directory) / "cluster", count=1) as cluster,
    ):
        peer = RedisProcess(directory, ['save ""', *redis_settings])
        try:
            yield cluster.start().running()[0], peer
        finally:
            peer.kill()


def compare(make, count, each):
    """Returns the bytes for each key or element, of Quorate and of Redis."""
    request = b"".join(command(*make(number)) for number in range(count))
    with both_servers() as servers:
        sizes = []
        for server in servers:
            empty = settled_bytes(server)
            send_all(server.resp, request)
            sizes.append((settled_bytes(server) - empty) / (count * each))
        assert len({connect(server.resp).dbsize() for server in servers}) == 1
    return sizes


def fragment(count):
    """Returns the resident bytes for each byte of live data, of Quorate and of Redis.

    Each round writes values of another size, and deletes nine in ten of them at random."""
    requests, live_bytes, live_keys = [], 0, 0
    for size in (200, 400, 600, 800):
        keys = [b"key:%d:%d" % (size, number) for number in range(count * 200 // size)]
        requests += [command("SET", key, random.randbytes(size)) for key in keys]
        random.shuffle(keys)
        kept = len(keys) // 10
        requests += [command("DEL", key) for key in keys[kept:]]
        live_bytes += sum(len(key) + size for key in keys[:kept])
        live_keys += kept
    with both_servers() as servers:
        ratios = []
        for server in servers:
            empty = settled_bytes(server)
            send_all(server.resp, b"".join(requests))
            assert connect(server.resp).dbsize() == live_keys
            ratios.append((settled_bytes(server) - empty) / live_bytes)
    return ratios


def mixed_keys(count):
    makers = [make for make, *_ in list(ROWS.values())[:5]] + [lambda n: bullmq_job(2 * n)]
    return b"".join(command(*makers[n % len(makers)](n)) for n in range(count))


def restart(count, from_snapshot):
    """Returns the processor seconds of a start with `count` keys, of Quorate and of Redis.

    Either both servers write a snapshot before they are killed, or both recover from the last
    automatic snapshot and the log after it. Redis then needs its append-only file."""
    request = mixed_keys(count)
    with both_servers(f"appendonly {'no' if from_snapshot else 'yes'}") as (node, peer):
        for server in node, peer:
            send_all(server.resp, request)
        if from_snapshot:
            subprocess.run(snapshot_command(node), check=True, capture_output=True)
            connect(peer.resp).save()
        seconds = []
        for server in node, peer:
            settled_bytes(server)
            server.kill()
            server.start()
            wait(lambda it=server: connect(it.resp).dbsize() == count, "keys are missing")
            seconds.append(cpu_seconds(server.process))
    return seconds


def snapshot_command(node):
    """A backup makes the node write a snapshot."""
    return [BINARY, "backup", "/dev/null", "--node", f"127.0.0.1:{node.http}"]


def pauses_during(port, work):
    """Runs `work`, and returns the sorted latencies of concurrent writes, in seconds."""
    seconds, client = [], connect(port)
    worker = threading.Thread(target=work)
    worker.start()
    while worker.is_alive():
        begun = time.monotonic()
        client.set("bystander", 1)
        seconds.append(time.monotonic() - begun)
        time.sleep(0.005)
    return sorted(seconds)


def fill_one_node(gigabytes):
    """Loads keys of 200 B into one keyspace, and reports its memory, a snapshot and a restart."""
    settings = {"cluster.partitions": 1, "memory.state_max": f"{int(gigabytes * 1_200)}MiB"}
    template = b"*3\r\n$3\r\nSET\r\n$20\r\nkey:%016d\r\n$200\r\n" + b"v" * 200 + b"\r\n"
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(pathlib.Path(directory), count=1, settings=settings) as cluster,
    ):
        node, count = cluster.start().running()[0], 0
        while connect(node.resp).info("memory")["used_memory"] < gigabytes * 1e9:
            send_all(node.resp, b"".join(template % n for n in range(count, count + 200_000)))
            count += 200_000
        print(f"{count} keys; resident: {settled_bytes(node) / 1e9:.2f} GB", flush=True)
        with subprocess.Popen(snapshot_command(node)) as backup:
            pauses = pauses_during(node.resp, backup.wait)
        print(
            f"a bystander's writes during a snapshot: p99 {pauses[len(pauses) * 99 // 100]:.3f} "
            f"s, longest {pauses[-1]:.3f} s",
            flush=True,
        )
        node.kill()
        begun = time.monotonic()
        node.start()
        wait(node.ready, "the node does not start", within=3_600)
        print(
            f"restart: {time.monotonic() - begun:.0f} s, {cpu_seconds(node.process):.0f} s of "
            f"processor time; resident: {settled_bytes(node) / 1e9:.2f} GB"
        )
        assert connect(node.resp).dbsize() == count + 1
        assert backup.returncode == 0, "the backup has failed"


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--quick",
        action="store_true",
        help="use a tenth of the data; buffers then distort the ratios",
    )
    parser.add_argument(
        "--only",
        nargs="+",
        default=[""],
        metavar="TEXT",
        help="run only the rows that contain one of these texts",
    )
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="save results to FILE")
    parser.add_argument(
        "--gigabytes",
        type=float,
        metavar="N",
        help="instead, fill one node with N GB; time a snapshot and a restart",
    )
    options = parser.parse_args()
    if options.gigabytes:
        return fill_one_node(options.gigabytes)

    def is_chosen(name):
        return any(text in name for text in options.only)

    divisor = 10 if options.quick else 1
    with both_servers() as (_, peer):
        print(
            f"{'resident bytes':34}{'Quorate':>9}"
            f"{'Redis ' + connect(peer.resp).info()['redis_version']:>14}"
            f"{'ratio':>7}{'limit':>7}"
        )
    misses, figures = 0, {}
    for name, (make, count, each, limit) in ROWS.items():
        if is_chosen(name):
            ours, theirs = compare(make, count // divisor, each)
            misses += ours / theirs > limit
            figures[name] = {"bytes": round(ours), "peer_bytes": round(theirs)}
            print(f"{name:34}{ours:9.0f}{theirs:14.0f}{ours / theirs:7.2f}{limit:7}", flush=True)
    if is_chosen(name := "live byte, after deletions"):
        ours, theirs = fragment(500_000 // divisor)
        misses += ours > 3
        print(f"{name:34}{ours:9.1f}{theirs:14.1f}{'':7}{3:7}")
    if is_chosen(name := "restart from a snapshot, seconds"):
        ours, theirs = restart(10**6 // divisor, from_snapshot=True)
        misses += ours / theirs > 1.3
        print(f"{name:34}{ours:9.2f}{theirs:14.2f}{ours / theirs:7.2f}{1.3:7}")
    if is_chosen(name := "restart after a crash, seconds"):
        ours, theirs = restart(10**6 // divisor, from_snapshot=False)
        misses += ours > REPLAY_SECONDS_MAX
        print(f"{name:34}{ours:9.2f}{theirs:14.2f}{ours / theirs:7.2f}{REPLAY_SECONDS_MAX:5} s")
    if options.json:
        options.json.write_text(json.dumps(figures))
    return 1 if misses and not options.quick else 0


if __name__ == "__main__":
    sys.exit(main())
