# SPDX-License-Identifier: Apache-2.0
"""Runs one cluster for a long time under applications and faults, and writes a report with a plot.

It needs root. The exit code is 1 if a write is lost, if a process ends or a workload stalls, if the
archive does not restore, or if memory, disk or descriptors grow.
docs/reports/verify.md has the method.
"""

import argparse
import hashlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tarfile
import time

sys.path += [
    str(pathlib.Path(__file__).resolve().parents[1] / folder)
    for folder in ("support", "redis/helpers")
]

from endurance_report import Report
from redis_flows import FRAMEWORKS
from verify import ISOLATED, describe_machine, output_of

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# Celery, RQ and dramatiq can drop or strand a job if a connection breaks, whatever the server does.
JOB_FRAMEWORKS = ("sidekiq", "bullmq", "huey")
# A run hangs if it takes this many seconds more than 1.1 times its duration.
OVERTIME_MAX = 1_200


def find_programs(directory):
    """Returns the server, the folder of the Python client, and a description of their origin."""
    if binary := os.environ.get("QUORATE_BINARY"):
        return (
            pathlib.Path(binary).resolve(),
            ROOT / "clients/python",
            "`QUORATE_BINARY`, **not from the packages**",
        )
    packages = pathlib.Path(os.environ.get("QUORATE_PACKAGES") or ROOT / "build/package")
    if not (packages / "SHA256SUMS").exists():
        subprocess.run([ROOT / "dev", "package", packages], check=True)
    for package in packages.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", package, directory], check=True)
    [wheel] = packages.glob("*.whl")
    shutil.unpack_archive(wheel, directory / "python", "zip")
    with tarfile.open(packages / f"quorate-{wheel.name.split('-')[1]}.tar.gz") as sources:
        commit = sources.pax_headers["comment"]
    return (
        directory / "usr/bin/quorate",
        directory / "python",
        f"the Debian packages and the wheel of commit {commit[:8]}",
    )


def create_results(name, results):
    if subprocess.run([*ISOLATED, "true"], check=False).returncode != 0:
        sys.exit(f"{name}: partitions need root, and the right to create namespaces")
    if results.exists():
        sys.exit(f"{name}: {results} exists; --results must name a new directory")
    results.mkdir(parents=True)


def run_isolated(name, results, binary, python_path, seconds_max):
    """Runs the script that executes the plan in `results`, in new namespaces."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORATE_")}
    environment.update(QUORATE_BINARY=str(binary), PYTHONPATH=os.pathsep.join(python_path))
    script = HERE / f"{name}_run.py"
    try:
        subprocess.run(
            ["setpriv", "--pdeathsig", "KILL", *ISOLATED, sys.executable, script, results],
            env=environment,
            check=False,
            timeout=seconds_max,
            process_group=0,
        )
    except subprocess.TimeoutExpired:
        print(f"{name}: the run hangs")
    except KeyboardInterrupt:
        print(f"{name}: interrupted")


def read_journal(name, results):
    """Returns the plan and the events of a run."""
    if not (results / "journal.jsonl").exists():
        sys.exit(f"{name}: {results} has no results")
    *lines, _unfinished = (results / "journal.jsonl").read_text().split("\n")
    return json.loads((results / "plan.json").read_text()), list(map(json.loads, lines))


def run(results, minutes):
    create_results("endurance", results)
    binary, client, origin = find_programs(results / "programs")
    digest = hashlib.sha256(binary.read_bytes()).hexdigest()
    plan = {
        "minutes": minutes,
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "server": f"{output_of(binary, 'version')}, SHA-256 {digest[:16]}, from {origin}",
        "machine": describe_machine(),
        "frameworks": {name: FRAMEWORKS[name]() for name in JOB_FRAMEWORKS},
    }
    (results / "plan.json").write_text(json.dumps(plan, default=str))
    print(f"endurance: {plan['server']}\nendurance: the logs are in {results}", flush=True)
    seconds_max = 1.1 * minutes * 60 + OVERTIME_MAX
    run_isolated("endurance", results, binary, [str(client), *sys.path], seconds_max)


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="./dev verify endurance",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--minutes",
        type=float,
        default=90,
        metavar="N",
        help="how long to run (90); with 0, only write the report of --results",
    )
    parser.add_argument(
        "--results",
        type=lambda text: pathlib.Path(text).resolve(),
        metavar="DIR",
        default=ROOT / "build/endurance" / time.strftime("%Y%m%d-%H%M%S"),
        help="the directory for logs and results (a new one in build/endurance)",
    )
    parser.add_argument(
        "--publish", action="store_true", help="also write the report into docs/reports/verify.md"
    )
    return parser.parse_args()


def main():
    arguments = parse_arguments()
    results = arguments.results
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    if arguments.minutes > 0:
        run(results, arguments.minutes)
    report = Report(*read_journal("endurance", results))
    print(f"\n{report.verdict()}\nThe report is {results / 'report.md'}")
    report.write(results)
    if arguments.publish:
        report.publish(ROOT / "docs")
    if report.failures():
        return 1
    for pattern in ("programs", "archive", "whole-archive", "cluster/node*/data"):
        for folder in list(results.glob(pattern)):
            shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
