# SPDX-License-Identifier: Apache-2.0
"""Each random query that the stream engine accepts gives the rows of a batch run in SQLite.

One job runs many queries, because to start the engine costs more than a query. To repeat a job, or
to run many:

    export PYTHONPATH=test/support:test/streams/helpers
    python test/streams/test_stream_random.py FIRST_SEED JOBS
"""

import collections
import contextlib
import itertools
import pathlib
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time

import redis

from cluster import STEADY, Cluster
from random_queries import Events, RandomQuery
from stream_engine import ENGINE, NEEDS_ENGINE, current_rows, kill_after_a_checkpoint

pytestmark = NEEDS_ENGINE
QUERIES_PER_JOB = 20
REFUSALS = re.compile(
    r"job\.sql:(\d+):\d+: (a (window|session) must use the event time|"
    "this window needs a stream|this query cannot process the updates)"
)
# `submit` rejects these queries, and `run` warns about them at startup.
SILENT = re.compile(r"job\.sql:(\d+):\d+: this query emits rows only when its input ends")
# At a low row rate, time advances between single rows. At a high rate, the rows form a backlog.
# Without a rate, the tables are complete from the start. With partitions, the sources are queues.
Mode = collections.namedtuple("Mode", "rate threads kills partitions", defaults=[1, 0, 0])
BACKLOG = 1_000_000
CHEAP = [Mode(BACKLOG), Mode(0), Mode(BACKLOG, partitions=4)]
# The gate runs one job in each of these modes.
QUICK = [Mode(200), Mode(BACKLOG, threads=2, kills=1, partitions=2), *CHEAP]
PACED = [
    Mode(60),
    Mode(60, kills=3),
    Mode(60, threads=2),
    Mode(40, threads=2, kills=2),
    Mode(200, partitions=3),
]
MODES = QUICK + PACED + CHEAP * 3 + [Mode(BACKLOG)] * 4


class Job:
    """The queries of one seed, and the process that runs them."""

    def __init__(self, directory, seed, node):
        self.directory, self.seed, self.node = directory, seed, node
        self.mode = mode = MODES[seed % len(MODES)]
        # With several threads or partitions, the watermark lags, so lateness is not exact.
        self.events = Events(
            seed, mode.rate, mode.threads == 1 and not mode.partitions, mode.partitions
        )
        self.queries = [RandomQuery(self.events, f"result_{n}") for n in range(QUERIES_PER_JOB)]
        self.events.batch.close()
        self.command = [ENGINE, "run", "--parallel", str(mode.threads), "job.sql"]
        self.command += ["--checkpoints", "state", "--interval", "50"] if mode.kills else []
        self.command += ["--cluster", f"127.0.0.1:{node.resp}"] if mode.partitions else []
        directory.mkdir()
        (directory / "changes.json").write_text(self.events.changes)

    def check(self):
        """Fails if a query crashes or gives wrong rows. Returns the accepted queries."""
        with redis.Redis(port=self.node.resp) as client:
            for queue in self.events.queues:
                client.execute_command("QUEUE.CONFIGURE", queue, "PARTITIONS", self.mode.partitions)
            if self.mode.rate == BACKLOG:
                self.send(client, 0)
            while errors := self.run(client):
                refusal = REFUSALS.search(errors)
                assert refusal, f"seed {self.seed}: {errors}"
                self.queries.remove(self.query_at(refusal[1]))
            assert not self.difference(), f"seed {self.seed}: {self.difference()}"
        return self.judged()

    def query_at(self, line):
        before = "\n".join(self.script().splitlines()[: int(line)])
        return self.queries[before.count("CREATE TABLE result_") - 1]

    def judged(self):
        silent = [*map(self.query_at, SILENT.findall((self.directory / "errors").read_text()))]
        return [query for query in self.queries if query not in silent]

    def script(self):
        return self.events.tables + "".join(query.script for query in self.queries)

    def send(self, client, pause):
        for batches in itertools.zip_longest(*self.events.queues.values()):
            for queue, batch in zip(self.events.queues, batches):
                if batch:
                    client.execute_command("QUEUE.PRODUCEMANY", queue, *batch)
            time.sleep(pause)

    @contextlib.contextmanager
    def process(self):
        with (
            open(self.directory / "errors", "w") as errors,
            subprocess.Popen(self.command, cwd=self.directory, stderr=errors) as job,
        ):
            try:
                yield job
            finally:
                job.kill()

    def run(self, client):
        """Returns the errors. Each kill comes soon after a checkpoint of its process."""
        (self.directory / "job.sql").write_text(self.script())
        for _ in range(self.mode.kills):
            kill_after_a_checkpoint(self.directory, self.process)
        with self.process() as job:
            if self.mode.partitions and self.follow(job, client):
                return ""
            return job.wait(300) and ((self.directory / "errors").read_text() or "it has crashed")

    def follow(self, job, client):
        """A job that reads queues never ends. Waits until its rows have been correct for a while,
        or until a timeout, and returns whether the job is still running."""

        def runs_until(is_done):
            end = time.monotonic() + 120
            while job.poll() is None and not is_done() and time.monotonic() < end:
                time.sleep(0.1)
            return job.poll() is None

        last = self.directory / self.queries[-1].name
        if not runs_until(last.exists):
            return False
        if self.mode.rate != BACKLOG:
            self.send(client, 5 / self.mode.rate)
        right = collections.deque([False] * 5, maxlen=5)
        return runs_until(lambda: right.append(not self.difference()) or all(right))

    def difference(self):
        for query in self.judged():
            lines = (self.directory / query.name).read_text().split("\n")[:-1]
            found, expected = current_rows(lines), collections.Counter(query.rows)
            if found != expected:
                return f"{query.script}\nmissing {expected - found}\ntoo many {found - expected}"
        return ""


def check_jobs(directory, first, count):
    """Returns the queries that were right."""
    right = []
    with Cluster(directory / "cluster", count=1, settings=STEADY) as cluster:
        node = cluster.start().running()[0]
        for seed in range(first, first + count):
            right += Job(directory / str(seed), seed, node).check()
            shutil.rmtree(directory / str(seed))
    return right


def test_random_queries_give_correct_results_or_are_refused(tmp_path, rounds):
    jobs = rounds(200, quick=len(QUICK))
    right = check_jobs(tmp_path, random.randrange(1 << 28) * len(MODES), jobs)
    assert len(right) > 0.8 * jobs * QUERIES_PER_JOB


def main(first, jobs):
    directory = tempfile.mkdtemp()
    right = check_jobs(pathlib.Path(directory), first, jobs)
    shutil.rmtree(directory)
    print(
        f"{len(right)} queries were right, {sum(bool(query.rows) for query in right)} of them "
        f"with rows; {jobs * QUERIES_PER_JOB - len(right)} were refused"
    )


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
