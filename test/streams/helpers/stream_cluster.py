# SPDX-License-Identifier: Apache-2.0
"""Runs stream jobs on the workers of a cluster."""

import json
import os
import pathlib
import random
import subprocess
import time

import redis

from cluster import BINARY

SOURCE = """
CREATE TABLE bid (auction BIGINT, bidder BIGINT, price BIGINT, channel VARCHAR, url VARCHAR,
                  date_time TIMESTAMP, extra VARCHAR)
  WITH (connector = 'nexmark', kind = 'bid', events = {events}, events_per_second = 1000,
        rows_per_second = {rate}, watermark = 'date_time');
"""
QUERY = """
INSERT INTO hot SELECT auction, epoch(window_end)::BIGINT AS ended, count(*) AS n
  FROM tumble(bid, date_time, INTERVAL 5 SECOND) GROUP BY auction, window_end;
INSERT INTO dear SELECT auction, price FROM bid WHERE price > 50000000;
"""
TABLES = """
CREATE TABLE hot (auction BIGINT, ended BIGINT, n BIGINT)
  WITH (connector = 'keys', key = '''hot:'' || ended || '':'' || auction', value = 'n');
CREATE TABLE dear (auction BIGINT, price BIGINT) WITH (connector = 'queue');
"""
LOCAL_TABLES = """
CREATE TABLE hot (auction BIGINT, ended BIGINT, n BIGINT)
  WITH (connector = 'file', path = 'hot.json');
CREATE TABLE dear (auction BIGINT, price BIGINT) WITH (connector = 'file', path = 'dear.json');
"""


def undisturbed(directory, events):
    """Returns the output of a local run without failures."""
    script = directory / "local.sql"
    script.write_text(SOURCE.format(events=events, rate=0) + LOCAL_TABLES + QUERY)
    subprocess.run([BINARY, "stream", "run", script], cwd=directory, check=True, timeout=120)
    hot = [json.loads(line) for line in (directory / "hot.json").read_text().splitlines()]
    dear = (directory / "dear.json").read_text().splitlines()
    assert len(hot) > 100 and len(dear) > 10
    return {f"hot:{row['ended']}:{row['auction']}": str(row["n"]) for row in hot}, sorted(dear)


class Workers:
    def __init__(self, cluster, directory):
        self.nodes = ",".join(f"127.0.0.1:{node.resp}" for node in cluster.nodes.values())
        self.log = open(directory / "workers.log", "ab")
        self.environment = {"XDG_STATE_HOME": str(directory)}  # for the default of --checkpoints
        self.running = []

    def start(self, *options):
        self.running.append(
            subprocess.Popen(
                [
                    "setpriv",
                    "--pdeathsig",
                    "KILL",
                    BINARY,
                    "stream",
                    "worker",
                    "--cluster",
                    self.nodes,
                    *options,
                ],
                stdout=self.log,
                stderr=self.log,
                env={**os.environ, **self.environment},
            )
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for worker in self.running:
            worker.kill()
            worker.wait()
        self.log.close()


def quorate(cluster, *words, within=60):
    node = random.choice(cluster.running())
    return subprocess.run(
        [BINARY, "stream", *words, "--node", f"127.0.0.1:{node.http}"],
        capture_output=True,
        text=True,
        timeout=within,
        check=False,
    )


def status(cluster, job):
    done = quorate(cluster, "status", job, "--json")
    return json.loads(done.stdout) if done.returncode == 0 else {"state": "unknown"}


def wait_for(cluster, job, state, within=120):
    deadline = time.monotonic() + within
    while (seen := status(cluster, job))["state"] != state:
        assert time.monotonic() < deadline, seen
        assert seen["state"] != "failed", seen
        time.sleep(0.2)
    return seen


def accept_tables(cluster):
    """Lets a job start with a state that is older than its sinks."""
    with redis.RedisCluster(host="127.0.0.1", port=cluster.running()[0].resp) as client:
        for field in client.hkeys("stream/mark/tables"):
            client.hset("stream/mark/tables", field, "accept")


def read_results(cluster):
    """Reads the results with a standard Redis Cluster client."""
    node = cluster.running()[0]
    with redis.RedisCluster(host="127.0.0.1", port=node.resp, decode_responses=True) as client:
        keys = list(client.scan_iter("hot:*", count=1000))
        hot = {key: client.get(key) for key in keys}
        dear = []
        while messages := client.execute_command("QUEUE.CONSUME", "dear", "COUNT", 1000):
            dear += [
                dict(zip(message[::2], message[1::2]))["body"]
                if isinstance(message, list)
                else message["body"]
                for message in messages
            ]
    return hot, sorted(dear)


def submit(cluster, directory, name, script, *options):
    (directory / f"{name}.sql").write_text(script)
    done = quorate(cluster, "submit", str(directory / f"{name}.sql"), *options)
    assert done.returncode == 0, done.stderr


def kill_one(workers):
    """Kills the oldest worker, which may be running the job, and starts a replacement."""
    victim = workers.running.pop(0)
    victim.kill()
    victim.wait()
    workers.start()


def produce(client, queue, rows):
    for begin in range(0, len(rows), 50):
        with client.pipeline(transaction=False) as calls:
            for row in rows[begin : begin + 50]:
                calls.execute_command("QUEUE.PRODUCE", queue, json.dumps(row))
            calls.execute()
        time.sleep(0.05)


def processes_of(worker):
    """Returns the pids of the worker and of its jobs."""
    children = pathlib.Path(f"/proc/{worker.pid}/task/{worker.pid}/children").read_text().split()
    return [worker.pid, *map(int, children)]


def send(pids, number):
    for pid in pids:
        subprocess.run(["kill", f"-{number}", str(pid)], check=False)
