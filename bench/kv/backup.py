#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench backup: what a backup and a restore cost, and whether they keep up with writers.

Without options, it compares one node with Redis on a million keys of mixed types. The other modes
write a numbered sequence of values meanwhile, and check every key after the restore.
"""

import argparse
import contextlib
import os
import pathlib
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from memory import both_servers, mixed_keys, send_all, settled_bytes
from cluster import BINARY, STEADY, Cluster
from redis_servers import connect, wait
from usage import cpu_seconds

NOISE = random.Random(1).randbytes(1 << 19).hex().encode()  # compresses to about a half
BATCH = 100


def quorate(node, *words):
    """Runs a quorate subcommand, and returns its CPU time in seconds."""
    process = subprocess.Popen(
        [BINARY, *map(str, words), "--node", f"127.0.0.1:{node.http}"], stdout=sys.stderr
    )
    _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        raise SystemExit(f"bench: quorate {words[0]} failed")
    return usage.ru_utime + usage.ru_stime


class Sequence:
    """Write number n sets the key n % keys, so any prefix of the writes gives a known state."""

    def __init__(self, keys, value_bytes):
        self.keys, self.value_bytes, self.acknowledged = keys, value_bytes, 0

    def value(self, number):
        begin = number * 7_919 % (len(NOISE) - self.value_bytes)
        return b"%016d" % number + NOISE[begin : begin + self.value_bytes - 16]

    def write(self, port, is_over, per_second=None):
        first, begun = self.acknowledged, time.monotonic()
        head = b"*3\r\n$3\r\nSET\r\n$13\r\nseq:%%09d\r\n$%d\r\n" % self.value_bytes
        with socket.create_connection(("127.0.0.1", port)) as link, link.makefile("rb") as replies:
            while not is_over():
                numbers = range(self.acknowledged, self.acknowledged + BATCH)
                link.sendall(
                    b"".join(head % (n % self.keys) + self.value(n) + b"\r\n" for n in numbers)
                )
                if (said := replies.read(5 * BATCH)) != b"+OK\r\n" * BATCH:
                    os._exit(print(f"bench: a write failed: {said[:200]}") or 1)
                self.acknowledged += BATCH
                if per_second:
                    due = begun + (self.acknowledged - first) / per_second
                    time.sleep(max(due - time.monotonic(), 0))

    @contextlib.contextmanager
    def writing(self, port, per_second=None):
        stop = threading.Event()
        writer = threading.Thread(target=self.write, args=(port, stop.is_set, per_second))
        writer.start()
        try:
            yield
        finally:
            stop.set()
            writer.join()

    def check(self, port, at_least):
        """Fails unless the keys are the result of a prefix with at least this many writes."""
        client, numbers = connect(port), []
        for begin in range(0, self.keys, 1_000):
            keys = range(begin, min(begin + 1_000, self.keys))
            for value in client.mget([b"seq:%09d" % key for key in keys]):
                numbers.append(int(value[:16]))
                assert value == self.value(numbers[-1]), numbers[-1]
        count = max(numbers) + 1
        assert count >= at_least, f"{at_least - count} acknowledged writes are missing"
        assert all(
            number == count - 1 - (count - 1 - key) % self.keys
            for key, number in enumerate(numbers)
        ), "the keys are not from one moment"
        print(f"all {self.keys} keys are as they were after write {count}")


def seconds_of(server, work):
    before = cpu_seconds(server.process)
    return (work() or 0) + cpu_seconds(server.process) - before


def compare_with_redis(count, folder):
    path = folder / "mixed.qb"
    with both_servers() as (node, peer), Cluster(folder / "target", count=1) as target:
        request = mixed_keys(count)
        for server in node, peer:
            send_all(server.resp, request)
            settled_bytes(server)
        connect(node.resp).set("string:0", bytes(200))  # so that no existing snapshot is new enough
        backup = seconds_of(node, lambda: quorate(node, "backup", path, "--force"))
        save = seconds_of(peer, lambda: connect(peer.resp).save() and None)
        fresh = target.start().nodes[1]
        restore = seconds_of(fresh, lambda: quorate(fresh, "restore", path))
        assert connect(fresh.resp).dbsize() == count
        peer.kill()
        peer.start()
        wait(lambda: connect(peer.resp).dbsize() == count, "keys are missing")
        rows = [
            ("processor seconds of a backup", backup, save, 1.5),
            ("processor seconds of a restore", restore, cpu_seconds(peer.process), 2),
        ]
        print(f"{'':34}{'Quorate':>9}{'Redis':>9}{'ratio':>7}{'limit':>7}")
        for name, ours, theirs, limit in rows:
            print(f"{name:34}{ours:9.2f}{theirs:9.2f}{ours / theirs:7.2f}{limit:7}", flush=True)
        sequence, rates = Sequence(100_000, 1_000), {"with": [0, 0], "without": [0, 0]}
        with sequence.writing(node.resp):
            wait(lambda: sequence.acknowledged > sequence.keys, "the writer is stuck")
            for name in ["with", "without"] * 3:
                first, begun = sequence.acknowledged, time.monotonic()
                if name == "with":
                    quorate(node, "backup", path, "--force")
                else:
                    time.sleep(rates["with"][1] - rates["without"][1])
                rates[name][0] += sequence.acknowledged - first
                rates[name][1] += time.monotonic() - begun
        during, before = (writes / seconds for writes, seconds in rates.values())
        print(
            f"writes of 1 KB a second: {during:.0f} during a backup, {before:.0f} without; "
            f"ratio {during / before:.2f}, at least 0.7"
        )
        return (
            all(ours / theirs <= limit for _, ours, theirs, limit in rows)
            and during / before >= 0.7
        )


def restore_and_check(folder, backup, sequence, at_least, settings):
    with Cluster(folder / "target", count=1, settings=settings) as target:
        node, begun = target.start().nodes[1], time.monotonic()
        quorate(node, "restore", backup)
        print(f"the restore took {time.monotonic() - begun:.0f} s", flush=True)
        sequence.check(node.resp, at_least)


def large(gigabytes, folder):
    settings = {"cluster.partitions": 1, "memory.state_max": f"{int(gigabytes * 1_500)}MiB"}
    sequence = Sequence(int(gigabytes * 1e9 / 4_000), 4_000)
    with (
        tempfile.TemporaryDirectory(dir=folder) as place,
        Cluster(pathlib.Path(place), count=1, settings=settings) as source,
    ):
        node = source.start().nodes[1]
        assert connect(node.resp).ping()
        sequence.write(node.resp, lambda: sequence.acknowledged >= sequence.keys)
        with sequence.writing(node.resp, per_second=2_500):
            time.sleep(1)
            at_least, begun = sequence.acknowledged, time.monotonic()
            quorate(node, "backup", folder / "large.qb", "--force")
            seconds = time.monotonic() - begun
        print(
            f"the backup took {seconds:.0f} s, with "
            f"{(sequence.acknowledged - at_least) * 4e-3 / seconds:.1f} MB of writes a second"
        )
    restore_and_check(folder, folder / "large.qb", sequence, at_least, settings)


def under_writes(folder):
    """Compares backups of 100 MB from three nodes, idle and under 8 MB of writes a second."""
    settings, path = {**STEADY, "cluster.partitions": 1}, folder / "loaded.qb"
    sequence, idle, loaded = Sequence(50_000, 2_000), [], []

    def backup_seconds():
        begun = time.monotonic()
        quorate(node, "backup", path, "--force")
        return time.monotonic() - begun

    with Cluster(folder / "source", settings=settings) as source:
        node = source.start().wait_settled().leader()
        sequence.write(node.resp, lambda: sequence.acknowledged >= sequence.keys)
        for _ in range(3):
            connect(node.resp).incr("rounds")  # so that no existing snapshot is new enough
            idle.append(backup_seconds())
            with sequence.writing(node.resp, per_second=4_000):
                time.sleep(2)
                at_least = sequence.acknowledged
                loaded.append(backup_seconds())
                rate = (sequence.acknowledged - at_least) * 2e-3 / loaded[-1]
            print(f"idle {idle[-1]:.1f} s; under {rate:.1f} MB/s {loaded[-1]:.1f} s", flush=True)
    restore_and_check(folder, path, sequence, at_least, settings)
    ratio = statistics.median(loaded) / statistics.median(idle)
    print(f"ratio of the medians {ratio:.2f}, at most 4")
    return ratio <= 4


def stopped_archiver(seconds, folder):
    settings, archive = {**STEADY, "cluster.partitions": 1}, folder / "archive"
    sequence = Sequence(100_000, 1_000)
    with Cluster(folder / "source", settings=settings) as source:
        node = source.start().nodes[1]
        sequence.write(node.resp, lambda: sequence.acknowledged >= sequence.keys)
        with sequence.writing(node.resp, per_second=5_000):
            quorate(node, "backup", "follow", archive, "--once")
            first = sequence.acknowledged
            time.sleep(seconds)
            at_least, begun = sequence.acknowledged, time.monotonic()
            quorate(node, "backup", "follow", archive, "--once")  # fails after a gap
            print(
                f"the archiver copied the {(at_least - first) / 1e6:.2f} GB of {seconds:.0f} s "
                f"in {time.monotonic() - begun:.0f} s",
                flush=True,
            )
    assert len(list(archive.glob("base-*"))) == 1
    restore_and_check(folder, archive, sequence, at_least, settings)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--quick", action="store_true", help="use a tenth of the keys")
    parser.add_argument(
        "--gigabytes",
        type=float,
        metavar="N",
        help="back up and restore N GB; needs 2.5 times as much memory",
    )
    parser.add_argument(
        "--stop-archiver",
        type=float,
        metavar="SECONDS",
        help="stop an archiver for this long, under 5 MB of writes a second",
    )
    parser.add_argument("--under-writes", action="store_true", help=under_writes.__doc__)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        folder = pathlib.Path(directory)
        if options.under_writes:
            return 0 if under_writes(folder) else 1
        if options.gigabytes:
            large(options.gigabytes, folder)
        elif options.stop_archiver:
            stopped_archiver(options.stop_archiver, folder)
        elif not compare_with_redis(100_000 if options.quick else 10**6, folder):
            return 0 if options.quick else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
