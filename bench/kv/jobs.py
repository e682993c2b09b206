#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench jobs: jobs per second of BullMQ and Sidekiq, from the first enqueue to the last run.

Four producers and two workers alternate between the leader of three nodes and one Redis with
appendfsync always. The target ratio is 0.6, multiplied by the ratio for SET if that is below 1.
"""
import argparse
import contextlib
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / folder) for folder in ("bench", "test/support", "test/redis")]

from cluster import BINARY, WITH_SENTINEL, Cluster  # noqa: E402
from redis_flows import FRAMEWORKS, Program  # noqa: E402
from redis_servers import RedisProcess, connect, wait  # noqa: E402
from results import report_of  # noqa: E402

PRODUCERS, WORKERS, MUST = 4, 2, 0.6
LINE = b"job-%07d\n"


class Jobs:
    """The processes of one framework against one server. Each job appends a line to a file."""

    def __init__(self, program, port):
        self.program, self.count = program, 0
        self.ran = program.directory / "ran"
        for _ in range(WORKERS):
            program.start("work", [port])
        self.producers = [program.start("produce", [port], stdin=subprocess.PIPE)
                          for _ in range(PRODUCERS)]

    def per_second(self, jobs):
        """Returns the throughput. The bench fails if a job is rejected, lost or run twice."""
        first, self.count = self.count, self.count + jobs
        begun = time.monotonic()
        for number, producer in enumerate(self.producers):  # the lines must fit into the pipes
            producer.stdin.writelines(LINE % job
                                      for job in range(first + number, self.count, PRODUCERS))
            producer.stdin.flush()
        while self.ran.stat().st_size < self.count * len(LINE % 0):
            assert time.monotonic() < begun + 120, f"jobs are missing{self.program.logs()}"
            time.sleep(0.005)
        took = time.monotonic() - begun
        assert self.program.runs() == {(LINE % job).decode().strip(): 1
                                       for job in range(self.count)}, "a job ran twice"
        return jobs / took


def compare(name, directory, ports, options):
    """Returns the median rate at each port."""
    jobs, rounds = (200, 1) if options.quick else (3_000, 3)
    with contextlib.ExitStack() as stack:
        sides = []
        for port in ports:
            connect(port).flushall()
            (folder := directory / f"{name}-{port}").mkdir()
            sides.append(Jobs(stack.enter_context(Program(FRAMEWORKS[name](), folder)), port))
        for side in sides:
            side.per_second(jobs // 2)  # warm-up
        rates = [[side.per_second(jobs) for side in sides] for _ in range(rounds)]
    return [statistics.median(each) for each in zip(*rates)]


def main():
    parser = argparse.ArgumentParser(prog="./dev bench jobs", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="200 jobs instead of 3 times 3,000")
    parser.add_argument("--dir", type=pathlib.Path, default=ROOT / "build/bench-data")
    options = parser.parse_args()
    [of_set] = report_of(BINARY, "bench", "redis", "--only", "set", "--dir", options.dir,
                         *["--quick"] * options.quick)["rows"]
    factor = min(of_set["value"], 1)
    with tempfile.TemporaryDirectory(dir=options.dir.resolve()) as made, \
            Cluster(pathlib.Path(made, "cluster"), 3,
                    {"cluster.partitions": 1, **WITH_SENTINEL}) as cluster:
        redis = RedisProcess(made, ['save ""', "appendonly yes", "appendfsync always"])
        node = connect(cluster.start().wait_settled().running()[0].sentinel)
        for name in ("bullmq", "sidekiq"):
            leader = wait(lambda: node.sentinel_master("mymaster")["port"], "there is no leader")
            ours, theirs = compare(name, pathlib.Path(made), [leader, redis.resp], options)
            ratio, bar = ours / theirs, MUST * factor
            print(f"{name:18} {ratio:14.3f} {'x':10} {'>=':>3} {bar:10.3f}  "
                  f"{'yes' if ratio >= bar else 'NO':4} jobs; must {MUST} x {factor:.2f}; "
                  f"{ours:.0f}/s against {theirs:.0f}/s; checked: each job ran once", flush=True)
        redis.kill()


if __name__ == "__main__":
    main()
