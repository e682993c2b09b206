# SPDX-License-Identifier: Apache-2.0
"""Runs Python tasks of a Quorate cluster on this machine.

  python -m quorate.worker pictures mails    the functions with @quorate.task in these modules
  python -m quorate.worker --pickle          any code that a quorate.Executor sends

QUORATE_NODES names the cluster, and QUORATE_TOKEN holds a token if access is controlled.
SIGTERM or Ctrl-C: take no more tasks, and exit when those that run have ended.
A second signal ends them at once, and they run elsewhere.
"""
from __future__ import annotations

import argparse
import importlib
import os
import signal
import sys
from typing import Any, Dict, List

from .errors import Error
from .executor import environment
from .work import Task
from .workers import TaskWorker


def slots(text: str) -> Dict[str, int]:
    return {name: int(count) for name, count in (each.split("=") for each in text.split(","))}


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m quorate.worker", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter,
                                     argument_default=argparse.SUPPRESS)
    parser.add_argument("modules", nargs="*", default=[], metavar="MODULE")
    parser.add_argument("--pickle", action="store_true",
                        help="let everyone who may write to the pool run any code here")
    parser.add_argument("--node", dest="nodes", metavar="HOST:PORT,...", help="the cluster")
    parser.add_argument("--pool", help="whose tasks it runs (default)")
    parser.add_argument("--cpu", type=int, metavar="N", help="tasks at a time (all processors)")
    parser.add_argument("--labels", type=lambda text: text.split(","), action="extend",
                        metavar="NAME,...", help="what tasks may ask for")
    parser.add_argument("--slots", type=slots, metavar="NAME=N,...",
                        help="other things that tasks may need, such as gpu=2")
    parser.add_argument("--name", help="of the worker (host and process id)")
    parser.add_argument("--lease", type=float, metavar="SECONDS",
                        help="it is lost when it is silent for so long (10)")
    return parser


def main() -> None:
    parser = _parser()
    options = vars(parser.parse_args())
    tasks: List[Task[Any]] = []
    for name in options.pop("modules"):
        found = [each for each in vars(importlib.import_module(name)).values()
                 if isinstance(each, Task)]
        if not found:
            parser.error(f"the module {name} has no function with @quorate.task")
        tasks += found
    try:
        worker = TaskWorker(tasks, **{**environment(), **options})
    except (ValueError, ImportError, OSError) as error:
        parser.error(str(error))

    def stop(*_: object) -> None:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, signal.SIG_DFL)
        worker.stop()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, stop)
    print(f"{worker.name} (process {os.getpid()}) waits for tasks", flush=True)
    try:
        worker.run()
    except Error as error:
        sys.exit(f"quorate.worker: {error}")


if __name__ == "__main__":
    main()
