# SPDX-License-Identifier: Apache-2.0
"""Configures a preset and builds targets in it, showing progress and the remaining time.

Two builds must not use one folder at the same time, so each takes a lock. A background build has a
low priority and could hold that lock for very long. It therefore stops when another build is
waiting, and resumes afterwards.
"""

import argparse
import fcntl
import functools
import os
import pathlib
import re
import select
import signal
import subprocess
import sys
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent
MARK = "ninja finished: "
WARNING = re.compile(r":\d+: warning: ")
# The estimated cost of an object file is this constant plus the size of the project files that it
# includes. Sources count several times, because code is generated for all of their functions.
OBJECT_BYTES = 64_000
SOURCE_WEIGHT = 8
BOOST_BYTES = 800_000  # the additional cost of a library or precompiled header of Boost
SECONDS_BETWEEN_LINES = 20  # if the output is not a terminal
SECONDS_TO_MEASURE = 20  # a shorter build has probably taken its objects from ccache


class Interrupted(Exception):
    """A build in the background has stopped because another build waits."""


def say(text):
    print(f"dev: {text}", file=sys.stderr, flush=True)


def try_lock(file):
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


class Turn:
    """The lock on a build folder. Foreground builds also hold a shared lock on `wanted`, which
    tells a background build to yield."""

    def __init__(self, folder, in_background):
        folder.mkdir(parents=True, exist_ok=True)
        self.lock = open(folder / "dev.lock", "w")
        self.wanted = open(folder / "dev.wanted", "w")
        self.folder = folder
        self.in_background = in_background

    def __enter__(self):
        if not self.in_background:
            fcntl.flock(self.wanted, fcntl.LOCK_SH)
        while self.must_yield():
            time.sleep(0.5)
        if not try_lock(self.lock):
            say(f"waiting for another build in {self.folder.relative_to(ROOT)}")
            fcntl.flock(self.lock, fcntl.LOCK_EX)
        return self

    def __exit__(self, *error):
        self.lock.close()
        self.wanted.close()

    def must_yield(self):
        if not self.in_background:
            return False
        is_free = try_lock(self.wanted)
        fcntl.flock(self.wanted, fcntl.LOCK_UN)
        return not is_free


def lines_of(command, turn):
    """Yields the output of a command line by line, and None while it is silent."""
    process = subprocess.Popen(
        command,
        cwd=ROOT,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env={**os.environ, "NINJA_STATUS": MARK},
    )
    rest = b""
    try:
        while not turn.must_yield():
            if not select.select([process.stdout], [], [], 0.5)[0]:
                yield None
                continue
            more = os.read(process.stdout.fileno(), 65536)
            *lines, rest = (rest + more).split(b"\n")
            yield from (line.decode(errors="replace") for line in lines)
            if not more:
                if process.wait() != 0:
                    raise subprocess.CalledProcessError(process.returncode, command)
                return
        raise Interrupted
    finally:
        # Ninja stops its compilers and removes incomplete files. Keep the lock until it has exited.
        process.terminate()
        process.communicate()


def quietly(command, turn):
    """Returns the lines that a command prints. They are shown only if it fails."""
    lines = []
    try:
        for line in lines_of(command, turn):
            lines += [] if line is None else [line]
    except subprocess.CalledProcessError:
        print("\n".join(lines), file=sys.stderr)
        raise
    return lines


def configure(folder, duckdb, turn):
    """Runs CMake if needed. Ninja detects most changes, but not a new preset or DuckDB prefix."""
    stamp = folder / "dev.configured"
    before = stamp.read_text() if stamp.exists() else ""
    previous = before.partition("\n")[0]
    duckdb = duckdb or (previous if os.path.isdir(previous) else "")
    wanted = f"{duckdb}\n{(ROOT / 'CMakePresets.json').read_text()}"
    if wanted == before and (folder / "build.ninja").exists():
        quietly(["ninja", "-C", folder, "build.ninja"], turn)
        return
    say(f"configuring {folder.relative_to(ROOT)}")
    stamp.unlink(missing_ok=True)
    command = ["cmake", "--preset", folder.name, f"-DQUORATE_DUCKDB={duckdb}"]
    # If the compiler has changed, CMake forgets all other variables, including the sanitizer.
    if any("cache to be deleted" in line for line in quietly(command, turn)):
        quietly(command, turn)
    stamp.write_text(wanted)


@functools.cache
def read_source(path):
    """Returns the size of a file, and the project files that it includes."""
    text = path.read_text(errors="replace") if path.is_file() else ""
    places = (path.parent, ROOT / "src", ROOT / "clients/cpp", ROOT)
    candidates = [
        place / name
        for name in re.findall(r'^#include "(.*)"', text, re.MULTILINE)
        for place in places
    ]
    return len(text), [found.resolve() for found in candidates if found.is_file()]


def cost_of(source):
    seen, pending = {source}, [source]
    while pending:
        new = set(read_source(pending.pop())[1]) - seen
        seen |= new
        pending += new
    return OBJECT_BYTES + sum(
        read_source(path)[0] * (SOURCE_WEIGHT if path.suffix == ".cc" else 1) for path in seen
    )


def plan(folder, targets, turn):
    """Returns the estimated cost of each pending compilation, indexed by Ninja's description."""
    # A dry run of build.ninja itself would end with the step that checks CMake's globs.
    (folder / "plan.ninja").write_text("include build.ninja\n")
    lines = quietly(["ninja", "-C", folder, "-f", "plan.ninja", "-n", *targets], turn)
    rules = (folder / "build.ninja").read_text()
    sources = dict(re.findall(r"^build (\S+): CXX_COMPILER\S* (\S+)", rules, re.MULTILINE))
    return {
        line: cost_of(folder / sources.get(line.split()[-1], "")) + BOOST_BYTES * ("boost" in line)
        for line in lines
        if line.startswith(MARK + "Building")
    }


class Progress:
    def __init__(self, title, costs, now, speed=None):
        """`speed` is the cost per second that an earlier build has measured, if there was one."""
        self.title = title
        self.speed = speed
        self.warnings = 0
        self.pending = dict(costs)
        self.total = sum(costs.values())
        self.count = len(costs)
        self.begin = self.advanced = now
        self.shown = now - SECONDS_BETWEEN_LINES
        self.is_terminal = sys.stderr.isatty()

    def text(self, now):
        share = 1 - sum(self.pending.values()) / self.total
        text = (
            f"dev: building {self.title}: {share:.0%} "
            f"({self.count - len(self.pending)} of {self.count})"
        )
        if self.speed and share < 0.5:
            left = sum(self.pending.values()) / self.speed
        elif share >= 0.03 and self.pending and now - self.begin >= 5:
            left = (self.advanced - self.begin) * (1 - share) / share
        else:
            return text
        # The estimate counts down between results, but never reaches zero, since it may be too low.
        return f"{text}, about {in_words(max(left - (now - self.advanced), left / 2, 1))} left"

    def take(self, line, now):
        if line is not None and line.startswith(MARK):
            if self.pending.pop(line, None):
                self.advanced = now
        elif line is not None and not line.startswith(("ninja: Entering", "ninja: no work")):
            self.warnings += bool(WARNING.search(line))
            self.clear()
            print(line, file=sys.stderr, flush=True)
        if self.count and self.is_terminal:
            print(f"\r{self.text(now)}\x1b[K", end="", file=sys.stderr, flush=True)
        elif self.count and now - self.shown >= SECONDS_BETWEEN_LINES:
            self.shown = now
            print(self.text(now), file=sys.stderr, flush=True)

    def clear(self):
        if self.count and self.is_terminal:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)


def in_words(seconds):
    return f"{seconds:.0f} s" if seconds < 100 else f"{seconds / 60:.0f} min"


def build(arguments):
    folder = ROOT / "build" / arguments.preset
    with Turn(folder, arguments.background) as turn:
        configure(folder, arguments.duckdb and os.path.abspath(arguments.duckdb), turn)
        speed_file = folder / "dev.speed"
        speed = float(speed_file.read_text() or 0) if speed_file.exists() else None
        progress = Progress(
            " ".join(arguments.targets),
            plan(folder, arguments.targets, turn),
            time.monotonic(),
            speed,
        )
        try:
            command = ["ninja", "-C", folder, "-j", arguments.jobs, *arguments.targets]
            for line in lines_of(command, turn):
                progress.take(line, time.monotonic())
        finally:
            progress.clear()
        if progress.count:
            seconds = time.monotonic() - progress.begin
            say(f"built {progress.title} in {in_words(seconds)}")
            if seconds >= SECONDS_TO_MEASURE:
                speed_file.write_text(str(progress.total / seconds))
    # This replaces -Werror, with which the gate could not share cached objects with other builds.
    # ccache repeats the warnings of a cached compilation.
    if progress.warnings and os.environ.get("QUORATE_WARNINGS_FAIL"):
        return "dev: the compiler has printed warnings, which fail the gate"
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("preset")
    parser.add_argument("targets", nargs="+")
    parser.add_argument("--jobs", default="1")
    parser.add_argument("--duckdb", default="", help="DuckDB's prefix; default: the last one used")
    parser.add_argument("--background", action="store_true", help="yield to every other build")
    arguments = parser.parse_args()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    while True:
        try:
            return build(arguments)
        except Interrupted:
            say("paused for another build")
        except subprocess.CalledProcessError:
            return f"dev: the build of {' '.join(arguments.targets)} failed"
        except KeyboardInterrupt:
            return 130


if __name__ == "__main__":
    sys.exit(main())
