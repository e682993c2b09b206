# SPDX-License-Identifier: Apache-2.0
"""Starts `quorate worker` processes, and runs commands on them."""

import json
import os
import pathlib
import signal
import subprocess
import time
import urllib.request

from cluster import BINARY

ENDS_WITHIN = 60.0


def nodes_of(cluster):
    return ",".join(f"127.0.0.1:{node.http}" for node in cluster.nodes.values())


class Worker:
    """One worker with its own directory. It can be restarted after it has exited."""

    def __init__(self, cluster, directory, name, *flags, lease="2s"):
        self.name, self.directory = name, pathlib.Path(directory)
        self.command = [
            "setpriv",
            "--pdeathsig",
            "KILL",
            BINARY,
            "worker",
            "--name",
            name,
            "--dir",
            str(self.directory),
            "--node",
            nodes_of(cluster),
            "--lease",
            lease,
            *flags,
        ]
        self.log = self.directory / f"{name}.log"
        self.process = None

    def start(self):
        self.directory.mkdir(parents=True, exist_ok=True)
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                self.command, stdout=log, stderr=log, stdin=subprocess.DEVNULL
            )
        return self

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait(ENDS_WITHIN)

    def stop(self):
        """Stops the worker gracefully, as a supervisor would, and returns its exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(ENDS_WITHIN)


class Fleet:
    """The workers of one cluster. A context manager that stops them all on exit."""

    def __init__(self, cluster, directory, count=2, *flags):
        self.cluster, self.directory = cluster, pathlib.Path(directory)
        flags = flags or ("--cpu", "2")
        self.workers = [
            Worker(cluster, self.directory / "workers", f"w{number}", *flags)
            for number in range(1, count + 1)
        ]
        self.environment = {**os.environ, "QUORATE_NODES": nodes_of(cluster)}

    def __enter__(self):
        # Workers that an earlier test killed stay listed, and get tasks, until their leases expire.
        earlier = self.instances()
        for worker in self.workers:
            worker.start()
        self.wait_for_workers(earlier)
        return self

    def __exit__(self, kind, *_):
        for worker in self.workers:
            worker.kill()
            if kind is not None:
                print(f"---- {worker.name}\n" + worker.log.read_text(errors="replace")[-4000:])

    def hide(self, folder):
        """Makes this folder appear empty to the workers, as if they ran on another machine."""
        rights = [] if os.geteuid() == 0 else ["--map-root-user"]
        for worker in self.workers:
            worker.command = [
                "unshare",
                *rights,
                "--mount",
                "sh",
                "-c",
                'mount -t tmpfs none "$0" && exec "$@"',
                str(folder),
                *worker.command,
            ]
        return self

    def get(self, path):
        node = self.cluster.running()[0]
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http}{path}", timeout=10) as answer:
            return json.load(answer)

    def ended_tasks(self):
        """Returns the number of finished tasks of all runs, or 0 if no node responds."""
        try:
            runs = self.get("/v1/runs")["runs"]
        except OSError:
            return 0
        living = ("blocked", "waiting", "running")
        return sum(run["tasks"] - sum(run[state] for state in living) for run in runs)

    def instances(self):
        listed = self.get("/v1/workers")["workers"]
        return {(worker["pool"], worker["name"], worker["instance"]) for worker in listed}

    def wait_for_workers(self, besides=frozenset()):
        deadline = time.monotonic() + ENDS_WITHIN
        while len(self.instances() - besides) < len(self.workers):
            assert time.monotonic() < deadline, "the workers do not register"
            time.sleep(0.05)

    def start_exec(self, *words):
        return subprocess.Popen(
            [BINARY, "exec", *map(str, words)],
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def exec(self, *words, cwd=None, **variables):
        return subprocess.run(
            [BINARY, "exec", *map(str, words)],
            capture_output=True,
            text=True,
            env={**self.environment, **variables},
            cwd=cwd,
            timeout=60,
            check=False,
        )


def processes_with(text):
    """Returns the pids of the processes whose command line contains `text`."""
    found = []
    for entry in pathlib.Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and text in (entry / "cmdline").read_text():
                found.append(int(entry.name))
        except OSError:  # the process has exited
            continue
    return found
