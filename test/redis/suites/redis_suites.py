#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs programs that were written for Redis, unchanged, and prints a table for each part:

flows      a small flow of each program, on Redis and on three nodes
failover   each job framework while servers are killed and paused: three nodes, and Valkey
           with two replicas and Sentinel
together   ten applications on one cluster behind HAProxy, with TLS, while nodes are killed
tests      the programs' own test suites, whose verdicts must be the same on both

./dev suites redis                               all of it, which takes more than an hour
./dev suites redis --part flows                  three minutes
./dev suites redis-celery --jobs 500 --faults 4  one program
"""

import argparse
import collections
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import redis

import redis_failover
import redis_own_suites
import redis_together
from redis_flows import FRAMEWORKS, LIBRARIES, STORES, flow_complaint
from redis_servers import Nodes, OneRedis, ReplicatedValkey

PROGRAMS = {**FRAMEWORKS, **LIBRARIES}


def row(*cells):
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def flow(name, scratch, _):
    command, complaints = PROGRAMS[name](), []
    for kind in (OneRedis, Nodes):
        (scratch / kind.name).mkdir()
        with kind(scratch / kind.name) as servers:
            if kind is Nodes:
                servers.put_follower_first()
            complaints.append(
                flow_complaint(command, servers.ports, scratch / kind.name, name in FRAMEWORKS)
            )
    row(name, *("FAILED" if complaint else "passed" for complaint in complaints))
    return "\n".join(filter(None, complaints))


def failover(name, scratch, arguments):
    command, complaint = PROGRAMS[name](), ""
    for server in arguments.server or ("Quorate", "Valkey"):
        folder = scratch / server
        folder.mkdir()
        with Nodes(folder, {}) if server == "Quorate" else ReplicatedValkey(folder) as made:
            outcome = redis_failover.run(command, made, folder, arguments.jobs, arguments.faults)
        lost = outcome.lost
        row(
            name,
            server,
            arguments.faults,
            len(outcome.acknowledged),
            len(lost),
            len(outcome.stuck),
            len(outcome.twice),
            outcome.restarts,
        )
        if server == "Quorate":
            for job, keys in sorted(outcome.stuck.items()):
                print(f"{name}: {job} is in {', '.join(sorted(keys))}", file=sys.stderr)
        # At each fault, a worker may abandon the few jobs that it has just taken.
        if server == "Quorate" and (lost or len(outcome.stuck) > 10 * arguments.faults):
            complaint = f"lost: {sorted(lost)[:20]}, stuck: {sorted(outcome.stuck)[:20]}"
    return complaint


def together(names, scratch, arguments):
    complaints = []
    for name, outcome in redis_together.run(names.split(), scratch, arguments.faults).items():
        row(
            name,
            arguments.faults,
            outcome.acknowledged,
            outcome.refused,
            len(outcome.missing),
            "FAILED" if outcome.complaint else "passed",
        )
        if outcome.complaint:
            complaints.append(f"{name}: {outcome.complaint}")
    return "\n".join(complaints)


def tests(name, scratch, _):
    theirs, ours = (
        redis_own_suites.verdicts_on(server, name, scratch) for server in ("Redis", "Quorate")
    )
    different = {test for test in theirs.keys() | ours.keys() if theirs.get(test) != ours.get(test)}
    unexplained = sorted(different - redis_own_suites.explained(name))
    passed = [list(verdicts.values()).count("passed") for verdicts in (theirs, ours)]
    row(name, len(theirs), *passed, len(different) - len(unexplained), len(unexplained))
    if passed[0] == 0:
        return "no test passes on Redis"
    return "\n".join(
        f"{test}: {theirs.get(test)} on Redis, {ours.get(test)} on Quorate" for test in unexplained
    )


# `run` prints the rows of a program, and returns the problem or "".
Part = collections.namedtuple("Part", "run programs columns")
PARTS = {
    "flows": Part(flow, PROGRAMS, ["flow on Redis", "on Quorate"]),
    "failover": Part(
        failover,
        FRAMEWORKS,
        [
            "server",
            "faults",
            "acknowledged",
            "lost",
            "stored but not run",
            "ran twice",
            "worker restarts",
        ],
    ),
    "together": Part(
        together,
        redis_together.APPLICATIONS,
        ["kills", "acknowledged", "refused", "missing", "verdict"],
    ),
    "tests": Part(
        tests,
        redis_own_suites.SUITES,
        ["tests", "pass on Redis", "on Quorate", "explained differences", "unexplained"],
    ),
}


def parse():
    parser = argparse.ArgumentParser(
        prog="./dev suites",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    programs = {**PROGRAMS, **STORES, **redis_own_suites.SUITES}
    names = ["redis", *(f"redis-{name}" for name in programs)]
    parser.add_argument("names", nargs="+", choices=names, metavar="NAME", help=", ".join(names))
    parser.add_argument("--part", action="append", choices=PARTS, help="only this part")
    parser.add_argument("--jobs", type=int, default=10_000, help="of a failover run (10,000)")
    parser.add_argument("--faults", type=int, default=20, help="of a run with faults (20)")
    parser.add_argument(
        "--server",
        action="append",
        choices=["Quorate", "Valkey"],
        help="the failover run on only this one",
    )
    arguments = parser.parse_args()
    if not 0 < arguments.faults <= arguments.jobs:
        parser.error("there must be at least one fault, and one job for each")
    return arguments


def main():
    arguments, failures = parse(), []
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    for title in arguments.part or PARTS:
        part = PARTS[title]
        names = [name for name in part.programs if {"redis", f"redis-{name}"} & {*arguments.names}]
        if names:
            print()
            row("program", *part.columns)
            print("|---" * (1 + len(part.columns)) + "|")
        for name in [" ".join(names)] if names and part.run is together else names:
            scratch = pathlib.Path(tempfile.mkdtemp(prefix=f"quorate-{title}-"))
            try:
                complaint = part.run(name, scratch, arguments)
            except (AssertionError, OSError, redis.RedisError, subprocess.SubprocessError) as error:
                complaint = repr(error)
            if complaint:
                label = "redis" if part.run is together else f"redis-{name}"
                failures.append(
                    f"\nFAILED {label} --part {title}\n{complaint}\nthe logs are kept in {scratch}"
                )
            else:
                shutil.rmtree(scratch)
    print("\n".join(failures))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
