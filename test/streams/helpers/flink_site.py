# SPDX-License-Identifier: Apache-2.0
"""Runs a job in Flink and in Quorate's own engine, and compares the results."""

import collections
import contextlib
import json
import re
import subprocess
import sys
import time

import pytest

import kafka_broker
from cluster import STEADY, Cluster
from stream_cluster import Workers, quorate, status, submit
from stream_engine import ENGINE, ROOT
from waiting import wait_until

sys.path.append(str(ROOT / "bench/streams"))
import flink

WITHIN = 1800  # seconds; only a job that hangs takes this long
# A result is final if it has not changed during this many checkpoints.
QUIET_CHECKPOINTS = 10
# Most code of these short jobs runs only a few times.
JAVA_OPTIONS = ["-XX:TieredStopAtLevel=1"]
# Splitting generated code into short methods would take most of the time to plan a job.
# A busy task manager may miss many heartbeats. A killed one is noticed by its closed connection.
SETTINGS = """
table.generated-code.max-length: 150000
taskmanager.numberOfTaskSlots: 2
taskmanager.load-balance.mode: SLOTS
heartbeat.interval: 2 s
heartbeat.timeout: 600 s
pekko.ask.timeout: 600 s
taskmanager.memory.managed.size: 256m
taskmanager.memory.network.min: 256m
taskmanager.memory.network.max: 256m
taskmanager.memory.segment-size: 4kb
taskmanager.memory.jvm-metaspace.size: 384m
"""


def frozen(value):
    """Makes a JSON value hashable."""
    if isinstance(value, dict):
        return tuple((name, frozen(one)) for name, one in value.items())
    return tuple(map(frozen, value)) if isinstance(value, list) else value


class Site:
    """Kafka, Flink, and a cluster with a worker that submits jobs to Flink."""

    def __init__(self, directory, stack, settings=""):
        self.directory = directory
        subprocess.run(
            [
                "openssl",
                "req",
                "-x509",
                "-newkey",
                "rsa:2048",
                "-nodes",
                "-subj",
                "/CN=k",
                "-addext",
                "subjectAltName=IP:127.0.0.1",
                "-keyout",
                "broker.pem",
                "-out",
                "broker.pem",
            ],
            cwd=directory,
            check=True,
            capture_output=True,
        )
        pem = (directory / "broker.pem").read_text()
        (directory / "ca.pem").write_text(pem[pem.index("-----BEGIN CERTIFICATE") :])
        self.broker = stack.enter_context(
            kafka_broker.Broker(directory / "kafka", directory / "broker.pem")
        )
        self.flink = stack.enter_context(
            flink.Flink(directory / "flink", 2, SETTINGS + settings, JAVA_OPTIONS)
        )
        self.runner = f"flink={self.flink.gateway()}"
        self.cluster = stack.enter_context(Cluster(directory / "cluster", 1, settings=STEADY))
        self.workers = stack.enter_context(Workers(self.cluster.start(), directory))
        self.workers.start("--python", sys.executable)
        self.node = f"127.0.0.1:{self.cluster.nodes[1].http}"
        self.kafka = {"connector": "kafka", "brokers": self.broker.address}
        self.producer = self.broker.producer()
        self.topic = f"connector = 'kafka', brokers = '{self.broker.address}'"

    def submit(self, name, script, *options, runner=None):
        submit(
            self.cluster,
            self.directory,
            name,
            script,
            "--runner",
            runner or self.runner,
            "--parallel",
            "2",
            "--interval",
            "3s",
            *options,
        )
        return self.job_of(name)

    def job_of(self, name, parallel=""):
        """Waits until the job has started, and returns its path in Flink's API."""

        def path():
            url = status(self.cluster, name).get("url")
            job = url and "/jobs/" + url.split("/")[-2]
            return job and self.flink.ask(job)["name"].endswith(str(parallel)) and job

        return self.wait(name, path)

    def wait(self, name, is_done):
        deadline = time.monotonic() + WITHIN
        while not (done := is_done()) and time.monotonic() < deadline:
            seen = status(self.cluster, name)
            assert seen["state"] != "failed", seen["error"]
            time.sleep(1)
        return done

    def counts(self, job):
        return self.flink.ask(job + "/checkpoints")["counts"]

    def checkpoints(self, name, job, count):
        """Waits until this many more checkpoints are complete."""
        before = self.counts(job)["completed"]
        assert self.wait(name, lambda: self.counts(job)["completed"] >= before + count)

    def result(self, name, job, read, expected):
        """Returns what `read` finds, once that is as expected or has stopped changing."""
        found, quiet = read(), 0
        while found != expected and quiet < QUIET_CHECKPOINTS:
            self.checkpoints(name, job, 1)
            before, found = found, read()
            quiet = quiet + 1 if found == before else 0
        return found

    def cancel(self, name):
        assert (
            quorate(self.cluster, "cancel", name, "--wait", f"{WITHIN}s", within=WITHIN).returncode
            == 0
        )
        wait_until(lambda: self.flink.free_slots() == self.flink.slots, within=WITHIN)

    def send(self, topic, rows, partitions=2):
        for number, row in enumerate(rows):
            text = row if isinstance(row, str) else json.dumps(row)
            self.producer.send(topic, text.encode(), partition=number % partitions)
        self.producer.flush()

    def rows(self, topic):
        """Returns the current rows of a changelog, or of a topic with keys."""
        rows, newest = collections.Counter(), {}
        for key, value in self.broker.read(topic):
            if key is None:
                row = json.loads(value)
                count = -1 if row.pop("_deleted", False) else 1
                rows[tuple(map(frozen, row.values()))] += count
            else:
                newest[key.decode()] = value and tuple(map(frozen, json.loads(value).values()))
        return {key: row for key, row in [*rows.items(), *newest.items()] if row}


@contextlib.contextmanager
def open_site(directory, settings=""):
    try:
        flink.fetch()
    except flink.Missing as lack:
        pytest.skip(str(lack))
    with contextlib.ExitStack() as stack:
        yield Site(directory, stack, settings)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with open_site(tmp_path_factory.mktemp("flink")) as opened:
        yield opened


def assert_same_rows(site, name, script_of, sinks, shown=dict):
    """Runs a job over the current messages in both engines. `script_of` gets a prefix for sinks.
    The results are compared after they have passed through `shown`."""
    for engine in ("local", "flink"):
        for sink in sinks:
            site.broker.create(f"{name}_{engine}_{sink}")
    (site.directory / "local.sql").write_text(script_of(f"{name}_local_"))
    subprocess.run(
        [ENGINE, "run", "--python", sys.executable, site.directory / "local.sql"],
        check=True,
        timeout=WITHIN,
    )
    site.submit(name, script_of(f"{name}_flink_"), "--failures-max", "0")
    assert site.wait(name, lambda: status(site.cluster, name)["state"] == "finished")
    found = {
        sink: (site.rows(f"{name}_local_{sink}"), site.rows(f"{name}_flink_{sink}"))
        for sink in sinks
    }
    wrong = {sink: rows for sink, rows in found.items() if shown(rows[0]) != shown(rows[1])}
    assert not wrong, wrong
    return {sink: rows[0] for sink, rows in found.items()}


def new_topic(site, rows):
    name = f"t{time.time_ns()}"
    site.broker.create(name, 2)
    site.send(name, rows)
    return name


def refusal_of(script):
    """Returns the first line of what `submit` says about a script for Flink, or nothing."""
    done = subprocess.run(
        [ENGINE, "check-flink", "job.sql", str(len(script.encode()))],
        input=script,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode in (0, 1), script + done.stderr
    return re.sub(r".*?job\.sql:\d+:\d+: ", "", done.stderr.split("\n")[0]) * done.returncode


BEGIN = 1_700_000_000_000


def bounded(script):
    return script.replace("watermark = ", "stop = 'latest', watermark = ")


SMALL_MANAGERS = """
taskmanager.numberOfTaskSlots: 1
taskmanager.memory.process.size: 512m
taskmanager.memory.managed.size: 128m
taskmanager.memory.network.min: 16m
taskmanager.memory.network.max: 16m
taskmanager.memory.segment-size: 32kb
taskmanager.memory.jvm-metaspace.size: 128m
taskmanager.memory.jvm-overhead.min: 48m
taskmanager.memory.framework.heap.size: 64m
taskmanager.memory.framework.off-heap.size: 64m
"""
