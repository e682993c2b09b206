# SPDX-License-Identifier: Apache-2.0
"""Task functions that misbehave in various ways, and a `python -m quorate.worker` that runs
them."""
import asyncio
import contextlib
import ctypes
import os
import pathlib
import signal
import subprocess
import sys
import time

from locking import PACKAGE, nodes_of, quorate


@contextlib.contextmanager
def worker_of(cluster, *words):
    paths = os.pathsep.join([PACKAGE, os.path.dirname(__file__)])
    command = ["setpriv", "--pdeathsig", "KILL", sys.executable, "-m", "quorate.worker", *words,
               "--node", ",".join(nodes_of(cluster))]
    with subprocess.Popen(command, env={**os.environ, "PYTHONPATH": paths},
                          start_new_session=True) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for(path):
    while not os.path.exists(path):
        time.sleep(0.02)


@quorate.task
def echo(*args, **kwargs):
    return args, kwargs


@quorate.task
def total(numbers, after_file=None):
    if after_file:
        wait_for(after_file)
    return sum(numbers)


@quorate.task
async def double(number):
    await asyncio.sleep(0)
    return 2 * number


@quorate.task
def where():
    attempt = quorate.current_task()
    return os.getpid(), attempt.run, attempt.place


@quorate.task
def say(lines):
    print("first")
    subprocess.run(["sh", "-c", r"printf 'a child: \377\n' >&2"], check=True)
    sys.stdout.write("filler\n" * lines)
    ctypes.CDLL(None).printf(b"C at last")


@quorate.task
def crash(how):
    print("last words")
    {"exit": lambda: os._exit(9), "quit": lambda: os._exit(0), "segv": lambda: ctypes.string_at(0),
     "group": lambda: os.killpg(0, signal.SIGKILL),
     "keeper": lambda: (os.kill(os.getppid(), signal.SIGKILL), time.sleep(600))}[how]()


@quorate.task
def hold_the_interpreter(seconds, pids=None):
    """Holds the GIL. First starts an orphan in its own session, which tries to escape cleanup."""
    if pids:
        escaped = subprocess.check_output(
            "env -i setsid sleep 600 >/dev/null 2>&1 & echo $!", shell=True, text=True)
        pathlib.Path(pids + ".new").write_text(f"{os.getpid()} {escaped}")
        os.rename(pids + ".new", pids)
    ctypes.PyDLL(None).sleep(seconds)
    return "done"


class Declined(Exception):
    """Like many library exceptions, it cannot be reconstructed from its `args`."""

    def __init__(self, card, code):
        super().__init__(f"{card} was declined")
        self.code = code


@quorate.task(retries=2, retry_on=ConnectionError)
def raise_error(kind):
    raise {"declined": Declined("visa", 51), "connection": ConnectionResetError(104, "reset"),
           "hidden": type("Hidden", (Exception,), {})("nobody can import it")}[kind]


@quorate.task
def fan_out(count):
    return [future.result() for future in [double.submit(number) for number in range(count)]]
