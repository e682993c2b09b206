# SPDX-License-Identifier: Apache-2.0
"""When Flink pays: the same jobs in the built-in engine, in the runner, and in Flink's own SQL.

The times include the start of each job. For Flink, they are those of one warm task manager and its
Python processes. The jobs in SQL take turns, and each figure is a median.
"""
import datetime
import json
import os
import pathlib
import resource
import statistics
import sys
import time
import urllib.request

import flink
import slow_paths
from cluster import STEADY, Cluster
from quorate import streams
from test_stream_cluster import Workers, quorate, status

SQL_ROWS = ("runner_engine", "runner_sql", "runner_by_hand", "runner_ratio", "runner_duckdb")
PYTHON_ROWS = ("runner_python", "runner_python_engine")
RATE = "rows/cpu-s"
WARM_UP_RUNS = 2
PYTHON_SHARE = 5  # the jobs in Python read a fifth of the messages
LOAD = """CREATE TABLE made (n BIGINT) WITH (connector = 'generator', values = 'n', rows = {count});
CREATE MATERIALIZED VIEW {topic} WITH ({kafka}) AS SELECT md5(n::VARCHAR) AS event_id,
  n % 9973 AS uid, '/p/' || n % 500 AS page, 'https://search.example/?q=red+shoes' AS referrer,
  'Mozilla/5.0 (X11; Linux x86_64; rv:121.0) Gecko/20100101 Firefox/121.0' AS agent,
  ['DE', 'US', 'JP', 'BR'][n % 4 + 1] AS country, n % 900 AS ms, 1772323200000 + n AS t
  FROM made;"""
OURS = """CREATE TABLE views (uid BIGINT, page VARCHAR, country VARCHAR, ms BIGINT, t TIMESTAMP)
  WITH ({kafka}, stop = 'latest', timestamps = 'ms', watermark = 't - INTERVAL 5 SECOND');
CREATE MATERIALIZED VIEW {out} WITH ({kafka}) AS
  SELECT window_end, country, count(*) AS n, sum(ms) AS ms, max(uid) AS uid
  FROM tumble(views, t, INTERVAL 1 MINUTE) WHERE {condition} GROUP BY ALL;"""
BY_HAND = """CREATE TABLE v (uid BIGINT, page STRING, country STRING, ms BIGINT, t BIGINT,
  r AS TO_TIMESTAMP_LTZ(t, 3), WATERMARK FOR r AS r - INTERVAL '5' SECOND) WITH ({kafka},
  'topic' = 'views', 'scan.startup.mode' = 'earliest-offset',
  'scan.bounded.mode' = 'latest-offset');
CREATE TABLE o (window_end TIMESTAMP(3), country STRING, n BIGINT, ms BIGINT, uid BIGINT)
  WITH ({kafka}, 'topic' = '{out}', 'sink.delivery-guarantee' = 'exactly-once',
  'sink.transactional-id-prefix' = '{out}', 'properties.transaction.timeout.ms' = '900000');
INSERT INTO o SELECT window_end, country, count(*), sum(ms), max(uid)
  FROM TABLE(TUMBLE(TABLE v, DESCRIPTOR(r), INTERVAL '1' MINUTE)) WHERE page <> '/health'
  GROUP BY window_start, window_end, country"""


def ask(url, body=None):
    request = urllib.request.Request(url, body and json.dumps(body).encode(),
                                     {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=flink.JOB_WITHIN) as response:
        return json.load(response)


def ticks_in_session(session):
    """Returns the processor time of each process in a session."""
    ticks = {}
    for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = path.read_text().rsplit(")", 1)[1].split()
        except OSError:
            continue
        if int(fields[3]) == session:
            ticks[path] = int(fields[11]) + int(fields[12])
    return ticks


def double(row):
    return {**row, "ms": row["ms"] * 2}


class Contest:
    """Each method that runs a job takes the name of its sink, and returns its processor seconds."""

    def __init__(self, directory, broker, apache, cluster):
        self.directory, self.broker, self.apache, self.cluster = directory, broker, apache, cluster
        self.gateway = apache.gateway()
        self.kafka = f"connector = 'kafka', brokers = '{broker.address}'"
        self.runs = 0

    def run(self, method, script_of=None):
        """Returns the seconds, and the sum of the column ms in the result."""
        self.runs += 1
        out = f"out{self.runs}"
        self.broker.create(out)
        seconds = method(out, script_of and script_of(out))
        return seconds, sum(json.loads(value)["ms"] for _, value in self.broker.read(out))

    def fill(self, topic, count):
        self.broker.create(topic)
        slow_paths.seconds_of(self.directory,
                              LOAD.format(topic=topic, count=count, kafka=self.kafka))

    def sql(self, condition):
        return lambda out: OURS.format(kafka=self.kafka, out=out, condition=condition)

    def python(self, out):
        job, kafka = streams.Job(out), {"connector": "kafka", "brokers": self.broker.address}
        views = job.source("few", {"uid": int, "ms": int, "t": datetime.datetime}, time="t",
                           timestamps="ms", stop="latest", **kafka)
        views.map(double).filter(lambda row: row["uid"] % 10 == 0).sink(out, **kafka)
        return job.sql()

    def in_engine(self, _, script):
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        slow_paths.seconds_of(self.directory, script)
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before

    def in_runner(self, out, script):
        (self.directory / f"{out}.sql").write_text(script)
        done = quorate(self.cluster, "submit", self.directory / f"{out}.sql", "--runner",
                       f"flink={self.gateway}", "--interval", "1s", "--failures-max", "0")
        assert done.returncode == 0, done.stderr
        return self.seconds_of_next_job(lambda: status(self.cluster, out)["state"] == "failed")

    def by_hand(self, out, _):
        kafka = (f"'connector' = 'kafka', 'properties.bootstrap.servers' = '{self.broker.address}',"
                 " 'format' = 'json'")
        sessions = self.gateway + "/v1/sessions"
        settings = {"parallelism.default": "1", "execution.checkpointing.interval": "1 s"}
        session = sessions + "/" + ask(sessions, {"properties": settings})["sessionHandle"]
        for statement in BY_HAND.format(kafka=kafka, out=out).split(";"):
            handle = ask(session + "/statements", {"statement": statement})["operationHandle"]
            operation = f"{session}/operations/{handle}/status"
            while statement.lstrip().startswith("CREATE") and ask(operation)["status"] in (
                    "INITIALIZED", "PENDING", "RUNNING"):
                time.sleep(0.1)
        return self.seconds_of_next_job(lambda: ask(operation)["status"] == "ERROR")

    def seconds_of_next_job(self, has_failed):
        """Python's processes end with the job, so their times are sampled while it runs."""
        session, jobs = self.apache.managers[0].pid, self.apache.finished_jobs()
        before, ticks = ticks_in_session(session), {}
        deadline = time.monotonic() + flink.JOB_WITHIN
        while self.apache.finished_jobs() == jobs:
            assert not has_failed() and time.monotonic() < deadline, "a job in Flink has failed"
            time.sleep(0.5)
            ticks |= ticks_in_session(session)
        used = sum(now - before.get(one, 0) for one, now in ticks.items())
        return used / os.sysconf("SC_CLK_TCK")


def measure(report, directory, broker, count):
    with flink.Flink(directory / "runner") as apache, \
            Cluster(directory / "runner_cluster", 1, settings=STEADY) as cluster, \
            Workers(cluster.start(), directory) as workers:
        workers.start("--python", sys.executable)
        contest = Contest(directory, broker, apache, cluster)
        if report.wants(*SQL_ROWS):
            compare_sql(report, contest, count)
        if report.wants(*PYTHON_ROWS):
            compare_python(report, contest, count // PYTHON_SHARE)


def compare_sql(report, contest, count):
    def add(name, what, runs):
        seconds = statistics.median(one for one, _ in runs)
        proof = "as the sum of a column", sum(found for _, found in runs), total * len(runs)
        report.add(name, count / seconds, (RATE, None), what, proof)
        return seconds, proof

    contest.fill("views", count)
    total = sum(n % 900 for n in range(count))
    plain = contest.sql("page <> '/health'")
    add("runner_engine", "a filter and a count by minute over JSON of 250 bytes, in the engine",
        [contest.run(contest.in_engine, plain) for _ in range(3)])
    turns = [(contest.run(contest.in_runner, plain), contest.run(contest.by_hand))
             for _ in range(WARM_UP_RUNS + 3)][WARM_UP_RUNS:]
    ours, proof = add("runner_sql", "the same script in Flink", [turn[0] for turn in turns])
    theirs, _ = add("runner_by_hand", "the same job in Flink's SQL", [turn[1] for turn in turns])
    report.add("runner_ratio", ours / theirs, ("ratio", 1.5),
               "the processor time of the script in Flink, against that of Flink's SQL", proof)
    if report.wants("runner_duckdb"):
        regex = contest.sql("NOT regexp_matches(page, '^/(health|ready)$')")
        add("runner_duckdb", "the script in Flink, with a filter that DuckDB computes",
            [contest.run(contest.in_runner, regex) for _ in range(2)][1:])


def compare_python(report, contest, count):
    contest.fill("few", count)
    doubled = sum(n % 900 * 2 for n in range(count) if n % 9973 % 10 == 0)
    for name, method, what in (("runner_python_engine", contest.in_engine, "the engine"),
                               ("runner_python", contest.in_runner, "Flink")):
        if report.wants(name):
            seconds, found = contest.run(method, contest.python)
            report.add(name, count / seconds, (RATE, None),
                       f"map and filter in Python over {count:,} such messages, in {what}",
                       ("as the sum of a column", found, doubled))
