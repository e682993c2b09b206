# SPDX-License-Identifier: Apache-2.0
"""Runs all randomized tests, long tests and measurements, up to a time limit.

The parts run one after the other, the cheap ones first. If time is left, those that take a seed are
repeated with new seeds. The exit code is 1 if a part failed, or if none finished.
"""

import argparse
import collections
import ctypes
import itertools
import os
import pathlib
import re
import secrets
import shlex
import signal
import subprocess
import sys
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent
SECONDS_TO_STOP = 15  # from the interrupt until processes are killed
PR_SET_CHILD_SUBREAPER = 36

# Each part is a shell command. The regular expression `failure` finds individual failures in its
# output, and `repeat` is the command that reproduces one. Without a match, the report shows
# `command`.
Part = collections.namedtuple("Part", "about command failure repeat", defaults=(None, None))
UNIT_TEST = r"^(?:FAILED +|(?:FAIL|CRASH|TIMEOUT) | *\d+/\d+ Test +#\d+: (?=.*\*\*\*[FET]))(\S+)"
BLACK_BOX_TEST = r"^(?:FAILED|ERROR) (test/.*?)(?: - .*)?$"
WITH_THREADS = "QUORATE_LOOP_IO_THREADS=2 ./dev pytest"
BENCHES = "core kv lock queue embedded services redundancy"
FUZZED = (
    "coherence|http|kv|listener|meta|node|os|programs_quorate_backup|programs_runner_plan|"
    "programs_worker|raft|redis|resp|rpc|server|service|state|test_fuzz|verb|wal"
)
PARTS = {
    "sim": Part(
        "every plan of the simulator, with fresh seeds",
        "./dev sim --full --first {seed}",
        r"^FAILED seed (\d+) plan (\w+)",
        "./dev sim --seed {} --plan {}",
    ),
    "raft": Part(
        "random histories of Raft, with fresh seeds",
        "RAFT_SEED={seed} RAFT_SEEDS=1000 ./dev test raft random_histories",
    ),
    "seeds": Part(
        "the unit tests that feed random bytes and commands, with fresh seeds",
        f"QUORATE_SEED={{seed}} ./dev test '^({FUZZED})'",
        UNIT_TEST,
        "QUORATE_SEED={seed} ./dev test {}",
    ),
    "unit": Part(
        "the unit tests with the label soak, such as those of Lua under valgrind",
        "./dev test --soak",
        UNIT_TEST,
        "./dev test --soak {}",
    ),
    "kills": Part(
        "a streaming job while its workers, leaders and broker are killed",
        "./dev kills --count 25 --seed {seed}",
    ),
    "verify": Part(
        "power cuts, damaged files and other faults, judged by Porcupine",
        "./dev verify --minutes 3",
    ),
    "black-box": Part(
        "the black-box tests with the mark soak: loads, Kafka and other peers",
        "./dev pytest --soak",
        BLACK_BOX_TEST,
        "./dev pytest --soak {}",
    ),
    "threads": Part(
        "the black-box tests of the gate, with I/O threads",
        WITH_THREADS,
        BLACK_BOX_TEST,
        WITH_THREADS + " {}",
    ),
    "web": Part(
        "the browser tests with large data and all accessibility checks", "SOAK=1 ./dev web"
    ),
    "site": Part(
        "no page of the documentation may be cut off, or load from another host",
        "./dev docs --test",
    ),
    "benches": Part(
        "each bench in its quick form",
        f"trap exit INT; status=0; for name in {BENCHES}; do "
        "./dev bench $name --quick --dir build/bench-data || "
        '{ status=1; echo "FAILED bench $name"; }; done; exit $status',
        r"^FAILED bench (\w+)",
        "./dev bench {} --quick",
    ),
    "cost": Part("no request may cost 2 % more than in the last release", "./dev bench cost"),
    "commands": Part(
        "no Redis command may cost much more than in Valkey, at any size",
        "./dev bench commands",
        r"^FAILED command ([A-Z_ ]+):",
        "./dev bench commands {}",
    ),
    "fuzzers": Part(
        "each coverage-guided fuzzer, for a minute",
        "./dev fuzz",
        r"^FAILED fuzzer (\w+)",
        "./dev fuzz {}",
    ),
    "coverage": Part("the unit tests must execute 90 % of each pure folder", "./dev coverage"),
    "alone": Part("each source and each header compiled alone", "./dev build alone"),
    "asan": Part(
        "the unit tests under the address and undefined-behaviour sanitizers",
        "./dev test --preset asan",
        UNIT_TEST,
        "./dev test --preset asan {}",
    ),
    "asan-nodes": Part(
        "the black-box tests of the gate under the same sanitizers",
        "./dev pytest --preset asan",
        BLACK_BOX_TEST,
        "./dev pytest --preset asan {}",
    ),
    "mutants": Part(
        "the simulator must catch each deliberate bug",
        "./dev sim --mutants",
        r"^(\w+) .* SURVIVED$",
        "./dev sim --mutants --mutant {}",
    ),
    "tsan": Part(
        "the unit tests under the thread sanitizer",
        "./dev test --preset tsan",
        UNIT_TEST,
        "./dev test --preset tsan {}",
    ),
    "tsan-nodes": Part(
        "the black-box tests of the gate, with I/O threads, under that sanitizer",
        WITH_THREADS + " --preset tsan",
        BLACK_BOX_TEST,
        WITH_THREADS + " --preset tsan {}",
    ),
    "suites": Part("the test suites of other projects, by quorate test", "./dev suites"),
    "redis": Part(
        "programs for Redis: flows, their own tests, and jobs during a few failovers",
        "./dev suites redis --jobs 2000 --faults 4 --server Quorate",
        r"^FAILED (redis-\S+) --part (\w+)",
        "./dev suites {} --part {}",
    ),
    "tcl": Part("Redis's own tests, against three nodes", "./dev suites tcl"),
    "long": Part(
        "the black-box tests of the gate, with longer loops",
        "QUORATE_LONG=1 ./dev pytest",
        BLACK_BOX_TEST,
        "QUORATE_LONG=1 ./dev pytest {}",
    ),
}

Run = collections.namedtuple("Run", "name result seconds repeats log")


def children():
    pids = []
    for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            parent = stat.read_text(errors="replace").rpartition(")")[2].split()[1]
        except OSError, IndexError:
            continue
        if int(parent) == os.getpid():
            pids.append(int(stat.parent.name))
    return pids


def reap():
    """Reaps the children that have exited. Returns their exit codes by process id."""
    ended = {}
    try:
        while (child := os.waitpid(-1, os.WNOHANG))[0]:
            ended[child[0]] = os.waitstatus_to_exitcode(child[1])
    except ChildProcessError:
        pass
    return ended


def kill_descendants():
    """This process is a subreaper, so it inherits all orphans, even those in their own session."""
    while pids := children():
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


class Soak:
    def __init__(self, parts, seconds, folder):
        self.parts = parts
        self.folder = folder
        self.seconds_to_stop = min(SECONDS_TO_STOP, seconds / 4)
        self.end = time.monotonic() + seconds - self.seconds_to_stop
        self.runs = []

    def stop(self, *_):
        self.end = 0

    def is_over(self):
        return time.monotonic() >= self.end

    def execute(self, command, log):
        """Returns the exit code, or None if the time limit was reached first."""
        with open(log, "w") as output:
            process = subprocess.Popen(
                ["bash", "-c", command],
                cwd=ROOT,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        while (code := reap().get(process.pid)) is None and not self.is_over():
            time.sleep(0.1)
        if code is None:
            # After an interrupt, tests stop their clusters and report what has failed so far.
            os.killpg(process.pid, signal.SIGINT)
            limit = time.monotonic() + self.seconds_to_stop
            while children() and time.monotonic() < limit:
                time.sleep(0.1)
                reap()
        kill_descendants()
        process.poll()
        return code

    def run_part(self, name):
        part = self.parts[name]
        seed = str(1 + secrets.randbelow(10**9))
        command = part.command.replace("{seed}", seed)
        log = self.folder / f"{len(self.runs) + 1:03}-{name}.log"
        print(f"soak: {name}: {part.about}", flush=True)
        begin = time.monotonic()
        code = self.execute(command, log)
        repeats = []
        if code != 0 and part.failure:
            found = re.finditer(part.failure, log.read_text(errors="replace"), re.MULTILINE)
            repeats = [
                part.repeat.format(*map(shlex.quote, each.groups()), seed=seed) for each in found
            ]
        repeats = list(dict.fromkeys(repeats)) or ([command] if code else [])
        result = "FAILED" if repeats else "passed" if code == 0 else "unfinished"
        self.runs.append(Run(name, result, time.monotonic() - begin, repeats, log))
        print(f"soak: {name}: {result} after {self.runs[-1].seconds:.0f} s", flush=True)
        print(self.failures_of(self.runs[-1]), end="", flush=True)

    def run(self):
        for name in self.parts:
            if not self.is_over():
                self.run_part(name)
        # A part that has failed is not run again: a broken build would fill the disk with logs.
        seeded = [name for name, part in self.parts.items() if "{seed}" in part.command]
        for name in itertools.cycle(seeded):
            if self.is_over() or all(self.result_of(each) == "FAILED" for each in seeded):
                break
            if self.result_of(name) != "FAILED":
                self.run_part(name)

    def result_of(self, name):
        results = [run.result for run in self.runs if run.name == name]
        return next(
            (each for each in ("FAILED", "passed", "unfinished") if each in results), "not reached"
        )

    @staticmethod
    def failures_of(run):
        lines = [f"  repeat: {command}\n" for command in run.repeats]
        return "".join([*lines, f"  log:    {run.log}\n"]) if lines else ""

    def report(self):
        """Prints the summary, and returns the number of parts with each result."""
        print(f"\n==== soak: the logs are in {self.folder}")
        for name in self.parts:
            runs = [run for run in self.runs if run.name == name]
            passes = sum(run.result == "passed" for run in runs)
            print(
                f"{self.result_of(name):<12}{sum(run.seconds for run in runs):6.0f} s  {name}"
                + (f" ({passes} rounds passed)" if passes > 1 else "")
            )
        for run in self.runs:
            print(f"FAILED {run.name}\n{self.failures_of(run)}" if run.repeats else "", end="")
        counts = collections.Counter(map(self.result_of, self.parts))
        print(
            f"{counts['passed']} passed, {counts['FAILED']} failed, "
            f"{counts['unfinished']} unfinished, {counts['not reached']} not reached"
        )
        return counts


def parse_arguments():
    parts = "\n".join(f"  {name:<11}{part.about}" for name, part in PARTS.items())
    parser = argparse.ArgumentParser(
        prog="./dev soak",
        description=__doc__,
        epilog=f"parts:\n{parts}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--minutes", type=float, default=60, metavar="N", help="default: 60")
    parser.add_argument(
        "--complete", action="store_true", help="also fail if the time is too short for a part"
    )
    parser.add_argument("--spent", type=int, default=0, help=argparse.SUPPRESS)  # seconds of set-up
    arguments = parser.parse_intermixed_args()
    for name in arguments.parts:
        if name not in PARTS:
            parser.error(f"no such part: {name} (there are: {', '.join(PARTS)})")
    return arguments


def main():
    arguments = parse_arguments()
    folder = ROOT / "build/soak" / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    folder.mkdir(parents=True)
    soak = Soak(
        {name: PARTS[name] for name in arguments.parts or PARTS},
        arguments.minutes * 60 - arguments.spent,
        folder,
    )
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, soak.stop)
    print(f"soak: at most {arguments.minutes:g} minutes; the logs are in {folder}", flush=True)
    soak.run()
    counts = soak.report()
    needed = len(soak.parts) if arguments.complete else 1
    return 1 if counts["FAILED"] or counts["passed"] < needed else 0


if __name__ == "__main__":
    sys.exit(main())
