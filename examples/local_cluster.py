# SPDX-License-Identifier: Apache-2.0
"""A temporary cluster of three nodes, for the examples that kill a node or a worker."""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[1]
QUORATE = shutil.which("quorate") or str(ROOT / "build/release/quorate")
NODES = (1, 2, 3)
PATIENCE_SECONDS = 120
sys.path.append(str(ROOT / "clients/python"))


def wait_for(what, condition):
    """Returns the first true result of condition()."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (result := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.05)
    return result


class LocalCluster:
    def __init__(self):
        # No other cluster uses this loopback address, so the ports are free.
        self.host = f"127.2.{os.getpid() // 250 % 250}.{os.getpid() % 250 + 1}"
        self.folder = None
        self._processes = {}
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def __enter__(self):
        if not os.path.exists(QUORATE):
            sys.exit("quorate is not built yet; run ./dev up")
        subprocess.run([QUORATE, "--version"], stdout=subprocess.DEVNULL, check=True)
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="quorate-example-"))
        peers = ",".join(f"{node}={self.host}:910{node}" for node in NODES)
        try:
            for node in NODES:
                self._spawn(
                    f"node {node}",
                    {},
                    "server",
                    "--node",
                    node,
                    "--cluster-nodes",
                    peers,
                    "--data",
                    self.folder / str(node),
                    "--storage-segment-bytes",
                    "1MiB",
                    "--http-listen",
                    self.address(node),
                    "--resp-listen",
                    self.redis_address(node),
                    "--raft-listen",
                    f"{self.host}:910{node}",
                )
            wait_for("the nodes to start", lambda: all(map(self._is_ready, NODES)))
        except BaseException:
            self.__exit__()
            raise
        print(f"Started three nodes. Their console is at http://{self.address(1)}", flush=True)
        return self

    def __exit__(self, *_):
        for name in reversed(list(self._processes)):
            self.kill(name)
        shutil.rmtree(self.folder, ignore_errors=True)

    def address(self, node):
        return f"{self.host}:810{node}"

    def redis_address(self, node):
        return f"{self.host}:710{node}"

    def start(self, name, *arguments):
        """Runs a quorate command in the background, as a client of this cluster."""
        variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "QUORATE_NODES": ",".join(map(self.address, NODES)),
        }
        self._spawn(name, variables, *arguments)

    def kill(self, name):
        """Sends SIGKILL to "node N", or to a command of start()."""
        process = self._processes.pop(name)
        process.kill()
        process.wait()

    def call(self, node, path, body=None):
        """Sends a GET, or a POST if there is a body, and returns the JSON of the response."""
        data = body.encode() if isinstance(body, str) else body and json.dumps(body).encode()
        with self._open(node, path, data) as response:
            return json.load(response)

    def leader_for(self, path):
        """Returns the node that leads the group of the data at this path of Quorate's own API."""
        with self._open(1, path) as response:
            return int(response.headers["Quorate-Node"])

    def _open(self, node, path, data=None):
        return self._opener.open(f"http://{self.address(node)}{path}", data)

    def _is_ready(self, node):
        if self._processes[f"node {node}"].poll() is not None:
            sys.exit((self.folder / f"node {node}.log").read_text())
        try:
            self._open(node, "/readyz").close()
        except urllib.error.URLError, ConnectionError:
            return False
        return True

    def _spawn(self, name, variables, *arguments):
        with open(self.folder / f"{name}.log", "wb") as log:
            self._processes[name] = subprocess.Popen(
                [QUORATE, *map(str, arguments)], env=variables, stdout=log, stderr=log
            )
