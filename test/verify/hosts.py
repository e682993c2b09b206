# SPDX-License-Identifier: Apache-2.0
"""Measures the longest pause of every kind of client during every fault of one host.

It needs root. The exit code is 1 if a pause exceeds its bound, if a client fails, or if a write is
lost. docs/reports/verify.md has the method.
"""

import argparse
import json
import os
import pathlib
import re
import shlex
import signal
import sys
import time

sys.path += [
    str(pathlib.Path(__file__).resolve().parents[2] / folder)
    for folder in ("test/support", "test/redis/helpers", "clients/python")
]

from cluster import BINARY
from endurance import create_results, read_journal, run_isolated
from hosts_report import Report
from hosts_rows import ROWS
from hosts_run import FAULTS
from redis_flows import FRAMEWORKS
from verify import describe_machine, describe_server

ROOT = pathlib.Path(__file__).resolve().parents[2]
VICTIMS = ("1", "2", "3")
FAULT_SECONDS = 20
RUN_SECONDS_MAX = 30 * 60


def run(arguments):
    create_results("hosts", arguments.results)
    command = shlex.join(["./dev", "verify", "hosts", *sys.argv[1:]])
    plan = {
        "rows": {n: {"title": ROWS[n].title, "bound": ROWS[n].bound} for n in arguments.rows},
        "faults": {name: FAULTS[name].title for name in arguments.faults},
        "victims": [*map(int, arguments.victims)],
        "seconds": arguments.seconds,
        "celery": FRAMEWORKS["celery"]() if "celery" in arguments.rows else None,
        "command": re.sub(r"(?<=--results[ =])\S+", "DIR", command),
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "server": describe_server(arguments.commit),
        "machine": describe_machine(),
    }
    (arguments.results / "plan.json").write_text(json.dumps(plan, default=str))
    print(f"hosts: the logs are in {arguments.results}", flush=True)
    run_isolated("hosts", arguments.results, os.path.abspath(BINARY), sys.path, RUN_SECONDS_MAX)


def add_selection(parser, flag, choices):
    """A name also selects all choices that begin with it, such as all rows of one client."""

    def select(text):
        names = tuple(text.split(","))
        for name in names:
            if not any(choice.startswith(name) for choice in choices):
                raise argparse.ArgumentTypeError(f"{name!r} is none of {', '.join(choices)}")
        return [choice for choice in choices if choice.startswith(names)]

    parser.add_argument(
        flag,
        type=select,
        default=list(choices),
        metavar="A,B",
        help=f"only those that begin with one of these names: {', '.join(choices)}",
    )


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="./dev verify hosts",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add_selection(parser, "--rows", ROWS)
    add_selection(parser, "--faults", FAULTS)
    add_selection(parser, "--victims", VICTIMS)
    parser.add_argument(
        "--seconds",
        type=float,
        default=FAULT_SECONDS,
        metavar="N",
        help="how long each fault lasts (%(default)s); with 0, only write the report of --results",
    )
    parser.add_argument(
        "--results",
        type=lambda text: pathlib.Path(text).resolve(),
        metavar="DIR",
        default=ROOT / "build/hosts" / time.strftime("%Y%m%d-%H%M%S"),
        help="the directory for logs and results (a new one in build/hosts)",
    )
    parser.add_argument("--commit", help="the commit from which QUORATE_BINARY was built (HEAD)")
    parser.add_argument(
        "--publish", action="store_true", help="also write the table into docs/reports/verify.md"
    )
    return parser.parse_args()


def main():
    arguments = parse_arguments()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    if arguments.seconds > 0:
        run(arguments)
    report = Report(*read_journal("hosts", arguments.results))
    (arguments.results / "report.md").write_text(report.text())
    print(f"\n{report.text()}The report is {arguments.results / 'report.md'}")
    if arguments.publish:
        report.publish(ROOT / "docs")
    return 1 if report.failures() else 0


if __name__ == "__main__":
    sys.exit(main())
