#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench cost: counts the instructions and allocations that one node needs per request.

The node runs under callgrind, which counts user-space instructions. Its clocks stand still, so no
timer fires, and the counts do not depend on the speed of the host. One client sends one request at
a time. The run fails if a count is more than 2 % above that of the previous release, which it
builds with the same compiler.
"""

import argparse
import collections
import http.client
import json
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import time

sys.path += [
    str(pathlib.Path(__file__).resolve().parents[2] / "test" / folder)
    for folder in ("support", "redis/helpers", "verify")
]

import machine
from cluster import BINARY, Cluster
from redis_servers import connect
from upgrade import build_previous_release

ROOT = pathlib.Path(__file__).resolve().parents[2]
GROWTH_MAX = 1.02
ROUNDS = 3  # the minimum is reported, since a new log segment only adds work
VALUE = "v" * 100
BULK_KEYS = 500
PIPELINE = 16
LISTED_TASKS = 1000
LISTED_TASK = {
    "type": "benchmark",
    "model": "bert-base-uncased",
    "hardware": "cuda",
    "batch_sizes": [1, 2, 4, 8],
    "priority": 1,
    "worker_requirements": {"capabilities": ["cuda"]},
}
ALLOCATORS = {
    "malloc",
    "calloc",
    "realloc",
    "aligned_alloc",
    "posix_memalign",
    "operator new",
    "operator new[]",
}  # jemalloc's operators do not call malloc
# With small segments, the node finishes preparing the next one early.
SETTINGS = {"storage.engine": "plain", "storage.segment_bytes": "4MiB"}
# A request costs fewer instructions if it arrives before the node sleeps. This pause makes the node
# sleep every time.
PAUSE = 0.001


class Requests:
    """Each method sends the request of one row, and fails unless the node has executed it."""

    def __init__(self, node):
        self.redis = connect(node.resp)
        self.http = socket.create_connection(("127.0.0.1", node.http), timeout=60)

    def call(self, method, path, body=None):
        """Sends headers and body in one write, so that the node always needs exactly one read."""
        text = body if body is VALUE else json.dumps(body)
        if body is None:
            text = ""
        self.http.sendall(
            f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nAccept-Encoding: "
            f"identity\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()
        )
        with http.client.HTTPResponse(self.http) as response:
            response.begin()
            assert response.status < 300, response.read()
            return json.load(response)

    def set(self, number):
        assert self.redis.set(f"key:{number % 100}", VALUE)

    def get(self, number):
        assert self.redis.get(f"key:{number % 100}") == VALUE.encode()

    def pipelined_set(self, number):
        pipeline = self.redis.pipeline(transaction=False)
        for each in range(PIPELINE):
            pipeline.set(f"key:{(number + each) % 100}", VALUE)
        assert all(pipeline.execute())

    def lpush(self, number):
        assert self.redis.lpush("list", f"{number:016}") == number + 1

    def lpop(self, _):
        assert self.redis.lpop("list")

    def http_put(self, number):
        assert self.call("PUT", f"/v1/kv/key:{number % 100}", VALUE)["version"]

    def bulk_put(self, number):
        items = [{"key": f"{{b}}{number}:{each}", "value": VALUE} for each in range(BULK_KEYS)]
        assert self.call("POST", "/v1/kv:put_many", {"items": items})["count"] == BULK_KEYS

    def lock(self, _):
        assert self.call("POST", "/v1/locks/door/acquire", {"owner": "me"})["token"]
        self.call("POST", "/v1/locks/door/release", {"owner": "me"})

    def message(self, _):
        self.call("POST", "/v1/queues/jobs/produce", {"messages": [{"body": VALUE}]})
        (message,) = self.call("POST", "/v1/queues/jobs/consume", {})["messages"]
        assert self.call("POST", "/v1/queues/jobs/ack", {"receipts": [message["receipt"]]})["done"]

    def cache_put(self, number):
        assert self.call("PUT", f"/v1/caches/default/line:{number % 100}", VALUE)["version"]

    def cache_get(self, number):
        assert self.redis.execute_command("CACHE.GET", "default", f"line:{number % 100}")

    def task(self, number):
        if number == 0:
            self.call("PUT", "/v1/workers/one", {"cpu": 1, "lease": "10m"})
        self.call("POST", "/v1/runs/run/tasks", {"tasks": [{"name": f"t{number}"}]})
        (task,) = self.call("POST", "/v1/workers/one/take", {"number": number + 1})["tasks"]
        results = [{"attempt": task["attempt"], "verdict": "passed"}]
        said = self.call("POST", "/v1/attempts/report", {"results": results})
        assert said["fates"] == ["counted"]

    def task_list(self, number):
        for each in range(LISTED_TASKS if number == 0 else 0):
            self.call("POST", "/api/tasks/submit", {"task_id": f"task-{each}", **LISTED_TASK})
        assert len(self.call("GET", f"/api/tasks?limit={LISTED_TASKS}")["tasks"]) == LISTED_TASKS


# The measured cost is divided by `parts`.
Row = collections.namedtuple("Row", "about requests parts", defaults=(300, 1))
ROWS = {
    "set": Row("SET of 100 bytes"),
    "get": Row("GET"),
    "pipelined_set": Row(f"SET in a pipeline of {PIPELINE}", 100, PIPELINE),
    "lpush": Row("LPUSH"),
    "lpop": Row("LPOP"),
    "http_put": Row("put over HTTP"),
    "bulk_put": Row(f"a key in a put of {BULK_KEYS}", 5, BULK_KEYS),
    "lock": Row("a lock: acquire, release", 150),
    "message": Row("a message: produce, consume, ack", 100),
    "cache_put": Row("a put into the cache, over HTTP"),
    "cache_get": Row("CACHE.GET"),
    "task": Row("a task: submit, take, report", 100),
    "task_list": Row(f"a list of {LISTED_TASKS:,} tasks", 3),
}


def read_profile(path):
    """Returns the numbers of instructions and allocations in a callgrind output file.

    Allocations are counted as executions of the first instruction of an allocator.
    """
    text = path.read_text(errors="replace")
    entries = {
        address
        for name, address in re.findall(r"^cfn=([^(\n]+).*\ncalls=\d+ (\w+)", text, re.MULTILINE)
        if name in ALLOCATORS
    }
    allocations = 0
    for name, body in re.findall(r"^fn=([^(\n]+).*\n((?:.+\n)*)", text, re.MULTILINE):
        if name in ALLOCATORS:
            own = re.findall(r"^(0x\w+) (\d+)$", re.sub(r"calls=.*\n.*\n", "", body), re.MULTILINE)
            allocations += sum(int(count) for address, count in own if address in entries)
    return {
        "instructions": int(re.search(r"^(?:summary|totals): (\d+)", text, re.MULTILINE)[1]),
        "allocations": allocations,
    }


def measure(node, requests, name, folder):
    def control(*arguments):
        subprocess.run(
            ["vgdb", f"--pid={node.process.pid}", *arguments], check=True, capture_output=True
        )

    row, send, rounds = ROWS[name], getattr(requests, name), []
    for first in range(0, (1 + ROUNDS) * row.requests, row.requests):
        control("zero")
        for number in range(first, first + row.requests):
            send(number)
            time.sleep(PAUSE)
        control("dump")
        (profile,) = folder.glob("profile.*")
        rounds.append(read_profile(profile))
        profile.rename(folder / f"{name}.callgrind")
    return {
        figure: round(min(each[figure] for each in rounds[1:]) / row.requests / row.parts, 1)
        for figure in rounds[0]
    }


def measure_all(binary, names, folder):
    with Cluster(folder / "cluster", 1, SETTINGS) as cluster:
        node = cluster.nodes[1]
        node.binary = str(binary)
        cluster.start()  # time must pass to found the cluster
        node.stop()
        machine.Machine(node, machine.build(folder)).stop_clocks()
        node.wrapper = [
            "valgrind",
            "--tool=callgrind",
            "--compress-strings=no",
            "--compress-pos=no",
            "--dump-instr=yes",
            "--dump-line=no",
            f"--callgrind-out-file={folder}/profile",
        ]
        cluster.start()
        requests = Requests(node)
        return {name: measure(node, requests, name, folder) for name in names}


def report(figures, baseline):
    """Prints the table, and returns the results that exceed their limit."""
    grown = []
    print(f"{'(in brackets: against the baseline)':36}{'instructions':>22}{'allocations':>22}")
    for name, row in figures.items():
        line = f"{ROWS[name].about:36}"
        for figure, value in row.items():
            before = baseline[name][figure]
            line += f"{value:13,.1f} " + (f"({value / before:5.3f}) " if before else " " * 8)
            if value > before * GROWTH_MAX:
                grown.append(f"{name}: {value:,} {figure} instead of {before:,}")
        print(line)
    return grown


def main():
    parser = argparse.ArgumentParser(prog="./dev bench cost", description=__doc__)
    parser.add_argument("--old", type=pathlib.Path, help="the server of the previous release")
    parser.add_argument("--without", default="", metavar="ROW,ROW", help=", ".join(ROWS))
    parser.add_argument(
        "--profiles",
        type=pathlib.Path,
        metavar="FOLDER",
        help="save each row's profiles in FOLDER/old and FOLDER/new, for callgrind_annotate",
    )
    options = parser.parse_args()
    names = [name for name in ROWS if name not in options.without.split(",")]
    old = options.old.resolve() if options.old else build_previous_release("release")
    with tempfile.TemporaryDirectory() as scratch:
        folder = (options.profiles or pathlib.Path(scratch)).resolve()
        baseline = measure_all(old, names, folder / "old")
        figures = measure_all(BINARY, names, folder / "new")
    if grown := report(figures, baseline):
        sys.exit("bench cost: more than 2 % above the baseline:\n  " + "\n  ".join(grown))


if __name__ == "__main__":
    main()
