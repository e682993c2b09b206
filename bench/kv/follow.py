#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench follow: how long writers must stop for `kv import --follow`, against a full import.

Redis has a million keys of mixed types, and gets 2,000 writes a second. The target is one node.
"""
import argparse
import signal
import subprocess
import time

from backup import Sequence, quorate
from memory import both_servers, mixed_keys, send_all
from cluster import BINARY
from redis_servers import connect

WRITES_PER_SECOND, MUST = 2_000, 0.1


def values(client, keys):
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.get(key)
    return pipeline.execute()


def seconds_of_full_import(request):
    with both_servers() as (node, source):
        send_all(source.resp, request)
        begun = time.monotonic()
        quorate(node, "kv", "import", f"redis://127.0.0.1:{source.resp}")
        return time.monotonic() - begun


def seconds_without_writers(request, sequence):
    """The writers stop as soon as the import allows it, which is when it is furthest behind."""
    with both_servers() as (node, source):
        send_all(source.resp, request)
        with sequence.writing(source.resp, WRITES_PER_SECOND):
            process = subprocess.Popen(
                [BINARY, "kv", "import", f"redis://127.0.0.1:{source.resp}", "--follow", "--node",
                 f"127.0.0.1:{node.http}"], stderr=subprocess.PIPE, text=True)
            assert any("Stop the writers" in line for line in process.stderr), "the import failed"
        begun = time.monotonic()
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate()
        seconds = time.monotonic() - begun
        assert process.returncode == 0, errors
        ours, theirs = connect(node.resp), connect(source.resp)
        assert ours.dbsize() == theirs.dbsize()
        for key in range(0, sequence.keys, 1_000):
            keys = [f"seq:{number:09}" for number in range(key, key + 1_000)]
            assert values(ours, keys) == values(theirs, keys)
        return seconds


def main():
    parser = argparse.ArgumentParser(prog="./dev bench follow", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="use 20,000 keys instead of a million")
    count = 20_000 if parser.parse_args().quick else 1_000_000
    request, sequence = mixed_keys(count), Sequence(count // 10, 100)
    full, stop = seconds_of_full_import(request), seconds_without_writers(request, sequence)
    print(f"writers stop for {stop:.2f} s instead of {full:.1f} s: {stop / full:.3f}; must {MUST}; "
          f"checked: the number of keys, and the result of {sequence.acknowledged} writes")


if __name__ == "__main__":
    main()
