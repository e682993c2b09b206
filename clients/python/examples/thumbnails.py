# SPDX-License-Identifier: Apache-2.0
"""Distributed tasks: start a worker on each machine, and submit pictures from anywhere. If a worker
dies, the others take over its tasks.

    pip install quorate-client
    export QUORATE_NODES=127.0.0.1:8001,127.0.0.1:8002
    python thumbnails.py worker &
    python thumbnails.py run holiday a.png b.png c.png
"""
import os
import signal
import sys
import time
from typing import List

import quorate

NODES = os.environ.get("QUORATE_NODES", "127.0.0.1:8001")


@quorate.task(retries=2)
def shrink(path: str, width: int) -> str:
    if not path.endswith(".png"):
        raise ValueError(f"{path} is no picture")
    time.sleep(0.05)  # the work
    return f"{path[:-4]}-{width}.png"


def work() -> None:
    worker = quorate.TaskWorker([shrink], NODES, cpu=4)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: worker.stop())  # running tasks finish first
    print(f"{worker.name} waits for tasks", flush=True)
    worker.run()


def submit(name: str, paths: List[str]) -> int:
    with quorate.Tasks(NODES) as tasks:
        run = tasks.run(name, suite="thumbnails")
        run.submit(*(shrink.of(path, 100) for path in paths), last=True)
        for result in run.follow():
            print(f"{result.verdict} on {result.worker}", flush=True)
        for result in run.results():
            print(result.value if result.passed else result.message, flush=True)
        return 0 if run.wait().passed else 1


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        work()
    else:
        sys.exit(submit(sys.argv[2], sys.argv[3:]))
