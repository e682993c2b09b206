#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench shared_connection: the rate of 50 callers on one ioredis connection, at the leader of
three nodes and at one Redis.

All servers sync every write to disk. They take turns, and the result is the median of the ratios of
these pairs, because the speed of a machine drifts.
"""

import argparse
import contextlib
import json
import pathlib
import statistics
import subprocess
import tempfile

from valkey import DURABLE, ROOT, quorate

from redis_flows import node  # valkey.py has added its folder to the path
from redis_servers import RedisProcess


def main():
    parser = argparse.ArgumentParser(prog="./dev bench shared_connection", description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--quick", action="store_true", help="measure for 0.5 s instead of 3 s")
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="save results to FILE")
    options = parser.parse_args()
    options.dir.mkdir(parents=True, exist_ok=True)
    program = node(pathlib.Path(__file__).resolve().with_suffix(".js"))()

    def rate(server, kind):
        seconds = "0.5" if options.quick else "3"
        return int(subprocess.check_output([*program, str(server.resp), seconds, kind]))

    figures = {}
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir.resolve()))
        ours, theirs = stack.enter_context(quorate(directory)), RedisProcess(directory, DURABLE)
        stack.callback(theirs.kill)
        print("median a second  Quorate    Redis  ratio  range")
        for kind in ("multi", "incr"):
            runs = [(rate(ours, kind), rate(theirs, kind)) for _ in range(options.runs)]
            figures[kind] = dict(zip(("quorate", "redis"), zip(*runs)))
            rates = "".join(f"{statistics.median(each):9.0f}" for each in zip(*runs))
            ratios = [first / second for first, second in runs]
            print(
                f"{kind:15}{rates}{statistics.median(ratios):7.2f}"
                f"  {min(ratios):.2f} to {max(ratios):.2f}",
                flush=True,
            )
    if options.json:
        options.json.write_text(json.dumps(figures))


if __name__ == "__main__":
    main()
