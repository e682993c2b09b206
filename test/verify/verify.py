# SPDX-License-Identifier: Apache-2.0
"""Checks on real processes that no acknowledged write is lost, and writes a report with a plot.

Power cuts and partitions need root. The exit code is 1 if Quorate fails, if a history is undecided,
or if the control without syncs loses nothing. docs/reports/verify.md explains the method.
"""

import argparse
import collections
import hashlib
import json
import os
import pathlib
import platform
import re
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import time

sys.path += [
    str(pathlib.Path(__file__).resolve().parents[1] / folder)
    for folder in ("support", "redis/helpers")
]

import verify_report
from cluster import BINARY
from verify_clients import build_checker
from verify_session import FAULTS

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# An interruption loses the sessions that are running, and a session's state grows with its length.
SESSION_SECONDS = 100
# Seconds until a cluster counts as stuck, or a history as undecided. Controls are expected to fail.
TIMEOUT, CONTROL_TIMEOUT = 120, 45
SESSIONS_OF_A_CONTROL = 3
ISOLATED = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
# Valkey promises nothing about damaged files, and the shim does not reach its clock.
VALKEY_FAULTS = {"kill": 1, "pause": 1, "partition": 1, "power cut": 1}


def output_of(*command):
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


class Launcher:
    """Starts sessions, each in a directory and in namespaces of its own."""

    def __init__(self, results):
        self.results = results
        attempt = subprocess.run([*ISOLATED, "true"], capture_output=True, text=True, check=False)
        self.refusal = attempt.stderr.strip() if attempt.returncode else None

    def start(self, plan):
        directory = self.results / f"session-{secrets.token_hex(4)}"
        directory.mkdir()
        (directory / "plan.json").write_text(json.dumps(plan))
        command = [
            "setpriv",
            "--pdeathsig",
            "KILL",
            *([] if self.refusal else ISOLATED),
            sys.executable,
            HERE / "verify_session.py",
            directory,
        ]
        with open(directory / "log", "w") as log:
            process = subprocess.Popen(
                command,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            )
        return process, directory

    def probe(self):
        """Returns the prerequisites of faults that this machine lacks, each with the reason."""
        process, directory = self.start({})
        if process.wait() != 0:
            sys.exit((directory / "log").read_text())
        missing = json.loads((directory / "result.json").read_text())
        shutil.rmtree(directory)
        if self.refusal:
            missing |= dict.fromkeys(["ext4", "xfs", "network"], f"needs root ({self.refusal})")
        if not shutil.which("valkey-server"):
            missing["valkey"] = "valkey-server is not in PATH, and micromamba did not fetch it"
        return missing


def make_plans(missing):
    """Returns the plans of the clusters under test, and those of the controls."""
    filesystems = [name for name in ("ext4", "xfs") if name not in missing]
    engines = [name for name in ("uring", "plain") if name not in missing]
    available = {None: True, "disks": bool(filesystems), "network": "network" not in missing}
    faults = {name: fault.weight for name, fault in FAULTS.items() if available[fault.needs]}
    common = {"system": "quorate", "faults": faults, "network": available["network"]}
    tested = [
        {
            **common,
            "name": f"{filesystem or 'no own disk'}, {engine}",
            "timeout": TIMEOUT,
            "filesystem": filesystem,
            "settings": {"storage.engine": engine},
            "is_control": False,
            "serves_with_two": True,
        }
        for filesystem in filesystems or [None]
        for engine in engines
    ]
    controls = []
    if filesystems:
        control = {
            **tested[0],
            "is_control": True,
            "serves_with_two": False,
            "timeout": CONTROL_TIMEOUT,
        }
        controls.append(
            {
                **control,
                "name": verify_report.UNSYNCED,
                "settings": {**control["settings"], "storage.sync": "never"},
            }
        )
        if available["network"] and "valkey" not in missing:
            version = re.search(r"v=(\S+)", output_of("valkey-server", "--version"))[1]
            controls.append(
                {
                    **control,
                    "name": f"Valkey {version}",
                    "system": "valkey",
                    "faults": VALKEY_FAULTS,
                }
            )
    return tested, controls


def describe_machine():
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    return (
        f"{os.cpu_count()} cores of {model[1] if model else platform.machine()}, "
        f"Linux {platform.release()}"
    )


def describe_server(commit):
    commit = commit or output_of(
        "git", "-C", ROOT, "describe", "--always", "--dirty", "--exclude=*"
    )
    digest = hashlib.sha256(pathlib.Path(BINARY).read_bytes()).hexdigest()
    return f"{output_of(BINARY, 'version')}, commit {commit or 'unknown'}, SHA-256 {digest[:16]}"


def describe_run(arguments, missing):
    return {
        "command": re.sub(
            r"(?<=--results[ =])\S+", "DIR", shlex.join(["./dev", "verify", *sys.argv[1:]])
        ),
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "missing": missing,
        "server": describe_server(arguments.commit),
        "machine": describe_machine(),
    }


def collect(plan, directory, run):
    """Appends the result of a session to the journal, and keeps its files only if it failed."""
    try:
        result = json.loads((directory / "result.json").read_text())
    except FileNotFoundError:
        last_line = (directory / "log").read_text().strip().rpartition("\n")[2]
        result = {
            "defect": f"the session did not finish: {last_line}",
            "rounds": [],
            "workloads": {},
            "not_passed": {},
        }
    session = {
        "name": plan["name"],
        "is_control": plan["is_control"],
        "seed": plan["seed"],
        "directory": directory.name,
        "run": run,
        **result,
    }
    with open(directory.parent / "sessions.jsonl", "a") as journal:
        print(json.dumps(session), file=journal)
    problem = verify_report.problem_of(session)
    if not problem:
        shutil.rmtree(directory)
    print(
        f"verify: {'control: ' if plan['is_control'] else ''}{plan['name']}: "
        f"{len(result['rounds'])} rounds: "
        + (f"{problem}; see {directory}" if problem else "passed"),
        flush=True,
    )


def run_sessions(arguments):
    """Runs one session of each plan at a time, until the time is over."""
    if not shutil.which("go"):
        sys.exit("verify: go is not installed, and the checker is written in Go")
    launcher = Launcher(arguments.results)
    missing = launcher.probe()
    for line in verify_report.omissions(missing):
        print(f"verify: NOT TESTED: {line}", flush=True)
    run, checker = describe_run(arguments, missing), str(build_checker(arguments.results))
    plans = sum(make_plans(missing), [])
    end, running, started = time.monotonic() + arguments.minutes * 60, {}, collections.Counter()
    try:
        while True:
            seconds = min(SESSION_SECONDS, end - time.monotonic())
            for plan in plans:
                name = plan["name"]
                is_enough = plan["is_control"] and started[name] >= SESSIONS_OF_A_CONTROL
                if name not in running and not is_enough and (seconds > 15 or not started[name]):
                    plan = {
                        **plan,
                        "seconds": max(seconds, 1),
                        "checker": checker,
                        "seed": secrets.randbelow(10**9),
                    }
                    running[name] = plan, *launcher.start(plan)
                    started[name] += 1
            if not running:
                return
            time.sleep(0.5)
            for name, (plan, process, directory) in list(running.items()):
                if process.poll() is not None:
                    del running[name]
                    collect(plan, directory, run)
    except KeyboardInterrupt:
        print("verify: interrupted; the unfinished sessions do not count")
    finally:
        for _, process, directory in running.values():
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            shutil.rmtree(directory, ignore_errors=True)


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="./dev verify",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--minutes",
        type=float,
        default=4,
        metavar="N",
        help="how long to inject faults (4); with 0, only write the report",
    )
    parser.add_argument(
        "--results",
        type=lambda text: pathlib.Path(text).resolve(),
        metavar="DIR",
        default=ROOT / "build/verify" / time.strftime("%Y%m%d-%H%M%S"),
        help="add to the results in this directory (a new one in build/verify)",
    )
    parser.add_argument("--commit", help="the commit from which QUORATE_BINARY was built (HEAD)")
    parser.add_argument(
        "--publish", action="store_true", help="also write the report into docs/reports/verify.md"
    )
    return parser.parse_args()


def main():
    arguments = parse_arguments()
    arguments.results.mkdir(parents=True, exist_ok=True)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    if arguments.minutes > 0:
        run_sessions(arguments)
    journal = arguments.results / "sessions.jsonl"
    if not journal.exists():
        sys.exit("verify: no session has finished")
    report = verify_report.Report(list(map(json.loads, journal.read_text().splitlines())))
    report.write(arguments.results)
    if arguments.publish:
        report.publish(ROOT / "docs")
    print(f"\n{report.verdict()}\nThe report is {arguments.results / 'report.md'}")
    return 1 if report.failures() else 0


if __name__ == "__main__":
    sys.exit(main())
