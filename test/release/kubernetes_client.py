# SPDX-License-Identifier: Apache-2.0
"""The application in the client pod of test_kubernetes.py. Each command ends by printing JSON.

write LIST      appends numbers until standard input is closed; prints the acknowledged ones
jobs FOLDER     does the same with Celery jobs, and also prints those that have not run
read LIST...    prints the numbers in each list
nodes           prints the run ids of the nodes that 20 new connections reach
pods NAME...    prints the names of these pods by the run ids of their nodes
"""

import contextlib
import itertools
import json
import os
import pathlib
import select
import subprocess
import sys
import time

import celery
import kombu.exceptions
import redis

URL = os.environ["URL"]
SOCKET_TIMEOUT = 5
# Celery searches for jobs that a worker has taken but not acknowledged every 100 s.
JOBS_RUN_WITHIN = 240

app = celery.Celery("jobs", broker=URL)
app.conf.task_acks_late = True
app.conf.broker_transport_options = {"visibility_timeout": 15, "socket_timeout": SOCKET_TIMEOUT}


@app.task(name="touch")
def touch(path):
    pathlib.Path(path).touch()


def connect(url=URL):
    return redis.Redis.from_url(url, socket_timeout=SOCKET_TIMEOUT)


def keep_ledger(send):
    """Calls send(1), send(2) and so on. The first line of output says that the load has begun."""
    acknowledged, errors, times = [], [], []
    for number in itertools.count(1):
        try:
            send(number)
            acknowledged.append(number)
            times.append(time.monotonic())
            if len(acknowledged) == 1:
                print("writing", flush=True)
        except (redis.RedisError, kombu.exceptions.OperationalError) as error:
            errors.append(repr(error))
        if select.select([sys.stdin], [], [], 0.05)[0]:
            break
    pauses = [after - before for before, after in itertools.pairwise([*times, time.monotonic()])]
    return {"acknowledged": acknowledged, "errors": errors, "pause": max(pauses)}


def write(key):
    client = connect()
    return keep_ledger(lambda number: client.rpush(key, number))


def jobs(folder):
    os.mkdir(folder)
    command = [sys.executable, "-m", "celery", "-A", "kubernetes_client", "worker", "-c", "2"]
    with subprocess.Popen(command, stdout=sys.stderr) as worker, contextlib.ExitStack() as stack:
        stack.callback(worker.terminate)
        touch.delay(f"{folder}/0")
        assert not wait_for_jobs(folder, [0]), "the worker does not start"
        ledger = keep_ledger(lambda number: touch.delay(f"{folder}/{number}"))
        return {**ledger, "not_run": wait_for_jobs(folder, ledger["acknowledged"])}


def wait_for_jobs(folder, numbers):
    deadline = time.monotonic() + JOBS_RUN_WITHIN
    while numbers and time.monotonic() < deadline:
        time.sleep(1)
        numbers = [number for number in numbers if not os.path.exists(f"{folder}/{number}")]
    return numbers


def read(*keys):
    return {key: [int(number) for number in connect().lrange(key, 0, -1)] for key in keys}


def nodes():
    return sorted({connect().info("server")["run_id"] for _ in range(20)})


def pods(*names):
    urls = {name: URL.replace("@quorate.", f"@{name}.quorate-nodes.") for name in names}
    return {connect(url).info("server")["run_id"]: name for name, url in urls.items()}


if __name__ == "__main__":
    COMMANDS = {"write": write, "jobs": jobs, "read": read, "nodes": nodes, "pods": pods}
    print(json.dumps(COMMANDS[sys.argv[1]](*sys.argv[2:])))
