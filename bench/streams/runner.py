# SPDX-License-Identifier: Apache-2.0
"""When Flink pays: the same jobs in the built-in engine, in the runner, and in Flink's own SQL.

The times include the start of each job. For Flink, they are those of the job manager, and of one
warm task manager with its Python processes. The jobs in SQL take turns, and each figure is a
median. The jobs in Python are long, so that their start matters little.
"""

import datetime
import functools
import json
import multiprocessing
import os
import pathlib
import resource
import statistics
import sys
import time
import urllib.request

import flink
import pipeline
import slow_paths
from cluster import STEADY, Cluster
from quorate import streams
from stream_cluster import Workers, quorate, status
from waiting import wait_until

SQL_ROWS = ("runner_engine", "runner_sql", "runner_by_hand", "runner_ratio", "runner_duckdb")
PYTHON_ROWS = ("runner_python", "runner_keyed", "runner_uncached", "runner_latency")
RATE = "rows/cpu-s"
WARM_UP_RUNS = 2
# The keys of the keyed job. Python caches 50,000 at most.
KEYS = {"runner_keyed": 20_000, "runner_uncached": 600_000}
LOAD = """CREATE TABLE made (n BIGINT) WITH (connector = 'generator', values = 'n', rows = {count});
CREATE MATERIALIZED VIEW {topic} WITH ({kafka}) AS SELECT md5(n::VARCHAR) AS event_id,
  {uid} AS uid, '/p/' || n % 500 AS page, 'https://search.example/?q=red+shoes' AS referrer,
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
    request = urllib.request.Request(
        url, body and json.dumps(body).encode(), {"Content-Type": "application/json"}
    )
    with urllib.request.urlopen(request, timeout=flink.JOB_WITHIN) as response:
        return json.load(response)


def seconds_of(process):
    """Returns the processor time of a process, and of its children that have ended."""
    fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def double(row):
    return {**row, "ms": row["ms"] * 2}


def on_view_with(pause):
    """Sums the views of a user until a pause."""

    def on_view(row, context):
        state = context.state
        if "due" in state:
            context.cancel_timer(state["due"])
        state["due"], state["ms"] = context.time + pause, state.get("ms", 0) + row["ms"]
        context.set_timer(state["due"])

    return on_view


def on_pause(context):
    yield {"uid": context.key, "ms": context.state["ms"]}
    context.state.clear()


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

    def fill(self, topic, count, uid="n % 9973"):
        self.broker.create(topic)
        slow_paths.seconds_of(
            self.directory, LOAD.format(topic=topic, count=count, kafka=self.kafka, uid=uid)
        )

    def sql(self, condition):
        return lambda out: OURS.format(kafka=self.kafka, out=out, condition=condition)

    def python(self, topic, steps):
        def script_of(out):
            job, kafka = streams.Job(out), {"connector": "kafka", "brokers": self.broker.address}
            steps(
                job.source(
                    topic,
                    {"uid": int, "ms": int, "t": datetime.datetime},
                    time="t",
                    delay=2,
                    timestamps="ms",
                    stop="latest",
                    **kafka,
                )
            ).sink(out, **kafka)
            return job.sql()

        return script_of

    def in_engine(self, _, script, engine=slow_paths.ENGINE):
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        slow_paths.seconds_of(self.directory, script, engine)
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before

    def submit(self, out, script):
        (self.directory / f"{out}.sql").write_text(script)
        done = quorate(
            self.cluster,
            "submit",
            self.directory / f"{out}.sql",
            "--runner",
            f"flink={self.gateway}" + ",state=rocksdb" * ("keyed = " in script),
            "--interval",
            "1s",
            "--failures-max",
            "0",
        )
        assert done.returncode == 0, done.stderr

    def in_runner(self, out, script):
        self.submit(out, script)
        return self.seconds_of_next_job(lambda: status(self.cluster, out)["state"] == "failed")

    def by_hand(self, out, _):
        kafka = (
            f"'connector' = 'kafka', 'properties.bootstrap.servers' = '{self.broker.address}',"
            " 'format' = 'json'"
        )
        sessions = self.gateway + "/v1/sessions"
        settings = {"parallelism.default": "1", "execution.checkpointing.interval": "1 s"}
        session = sessions + "/" + ask(sessions, {"properties": settings})["sessionHandle"]
        for statement in BY_HAND.format(kafka=kafka, out=out).split(";"):
            handle = ask(session + "/statements", {"statement": statement})["operationHandle"]
            operation = f"{session}/operations/{handle}/status"
            while statement.lstrip().startswith("CREATE") and ask(operation)["status"] in (
                "INITIALIZED",
                "PENDING",
                "RUNNING",
            ):
                time.sleep(0.1)
        return self.seconds_of_next_job(lambda: ask(operation)["status"] == "ERROR")

    def seconds_of_next_job(self, has_failed):
        processes = [self.apache.job_manager, *self.apache.managers]
        before, jobs = sum(map(seconds_of, processes)), self.apache.finished_jobs()
        deadline = time.monotonic() + flink.JOB_WITHIN
        while self.apache.finished_jobs() == jobs:
            assert not has_failed() and time.monotonic() < deadline, "a job in Flink has failed"
            time.sleep(0.5)
        time.sleep(0.5)  # Python's processes end
        return sum(map(seconds_of, processes)) - before


def measure(report, directory, broker, count, old_engine):
    """The jobs in SQL read `count` messages, and those in Python two or four times as many."""
    with (
        flink.Flink(directory / "runner") as apache,
        Cluster(directory / "runner_cluster", 1, settings=STEADY) as cluster,
        Workers(cluster.start(), directory) as workers,
    ):
        workers.start("--python", sys.executable)
        contest = Contest(directory, broker, apache, cluster)
        if report.wants(*SQL_ROWS):
            compare_sql(report, contest, count)
        if report.wants("runner_python"):
            compare_python(report, contest, 4 * count)
        for name in filter(report.wants, KEYS):
            compare_keyed(report, contest, name, 2 * count, old_engine)
        if report.wants("runner_latency"):
            measure_latency(report, contest)


def compare_sql(report, contest, count):
    def add(name, what, runs):
        seconds = statistics.median(one for one, _ in runs)
        proof = "as the sum of a column", sum(found for _, found in runs), total * len(runs)
        report.add(name, count / seconds, (RATE, None), what, proof)
        return seconds, proof

    contest.fill("views", count)
    total = sum(n % 900 for n in range(count))
    plain = contest.sql("page <> '/health'")
    add(
        "runner_engine",
        "a filter and a count by minute over JSON of 250 bytes, in the engine",
        [contest.run(contest.in_engine, plain) for _ in range(3)],
    )
    turns = [
        (contest.run(contest.in_runner, plain), contest.run(contest.by_hand))
        for _ in range(WARM_UP_RUNS + 3)
    ][WARM_UP_RUNS:]
    ours, proof = add("runner_sql", "the same script in Flink", [turn[0] for turn in turns])
    theirs, _ = add("runner_by_hand", "the same job in Flink's SQL", [turn[1] for turn in turns])
    report.add(
        "runner_ratio",
        ours / theirs,
        ("ratio", 1.5),
        "the processor time of the script in Flink, against that of Flink's SQL",
        proof,
    )
    if report.wants("runner_duckdb"):
        regex = contest.sql("NOT regexp_matches(page, '^/(health|ready)$')")
        add(
            "runner_duckdb",
            "the script in Flink, with a filter that DuckDB computes",
            [contest.run(contest.in_runner, regex) for _ in range(2)][1:],
        )


def compare_in_turn(report, name, what, runs, proof):
    """`runs` has the results of Contest.run() by the suffix of their row. `proof` has the number of
    messages, and the expected sum."""
    count, expected = proof
    for suffix, (seconds, found) in runs.items():
        place = {"": "Flink", "_engine": "the engine", "_old": "the engine of --old"}[suffix]
        report.add(
            name + suffix,
            count / seconds,
            (RATE, None),
            f"{what}, {count:,} messages, in {place}",
            ("as a sum", found, expected),
        )


def compare_python(report, contest, count):
    def steps(views):
        return views.map(double).filter(lambda row: row["uid"] % 10 == 0)

    contest.fill("few", count // 20)
    contest.fill("many", count)
    short = [contest.run(contest.in_runner, contest.python("few", steps)) for _ in range(2)]
    runs = {
        "_engine": contest.run(contest.in_engine, contest.python("many", steps)),
        "": contest.run(contest.in_runner, contest.python("many", steps)),
    }
    proof = count, sum(n % 900 * 2 for n in range(count) if n % 9973 % 10 == 0)
    compare_in_turn(report, "runner_python", "map and filter in Python", runs, proof)
    report.add(
        "runner_python_steady",
        (count - count // 20) / (runs[""][0] - short[-1][0]),
        (RATE, None),
        "the same without its start",
        ("as a sum", runs[""][1], proof[1]),
    )


def compare_keyed(report, contest, name, count, old_engine):
    """A user's views are on average as many milliseconds apart as there are users."""

    def steps(views):
        pause = datetime.timedelta(milliseconds=KEYS[name] * 3 // 4)
        return views.key_by("uid").process(
            on_view_with(pause), {"uid": int, "ms": int}, on_timer=on_pause
        )

    contest.fill(name, count, f"(hash(n) % {KEYS[name]})::BIGINT")
    script_of = contest.python(name, steps)
    runs = {"_engine": contest.run(contest.in_engine, script_of)}
    if old_engine:
        runs["_old"] = contest.run(
            functools.partial(contest.in_engine, engine=old_engine), script_of
        )
    runs[""] = contest.run(contest.in_runner, script_of)
    compare_in_turn(
        report,
        name,
        f"state and a timer for {KEYS[name]:,} keys",
        runs,
        (count, sum(n % 900 for n in range(count))),
    )


def measure_latency(report, contest, count=600):
    """The events are sent one by one, 20 each second. The first third is not counted."""
    brokers = contest.broker.address
    job, kafka = streams.Job("latency"), {"connector": "kafka", "brokers": brokers}
    for topic in ("latency_in", "latency_out"):
        contest.broker.create(topic)
    job.source("latency_in", {"id": int, "value": int, "due": int}, **kafka).map(
        pipeline.double
    ).filter(pipeline.is_kept).sink("latency_out", **kafka)
    contest.submit("latency", job.sql())
    wait_until(
        lambda: (
            status(contest.cluster, "latency").get("state_bytes", 0) > 0
            and status(contest.cluster, "latency")["checkpoint"] > 3
        ),
        flink.JOB_WITHIN,
    )
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        receiving = pool.apply_async(
            pipeline.receive, (brokers, "latency_out", count, "read_uncommitted")
        )
        producer = pipeline.producer_of(brokers)
        for number in range(count):
            time.sleep(0.05)
            pipeline.produce(
                producer, "latency_in", {"id": number, "value": number, "due": time.time_ns()}
            )
        producer.flush()
        delays = [delay for number, delay in receiving.get(120).items() if number >= count // 3]
    quorate(contest.cluster, "cancel", "latency")
    report.add(
        "runner_latency",
        statistics.median(delays),
        ("ms", 100),
        "the median latency of map and filter in Flink, to uncommitted rows",
        ("rows", len(delays), count * 6 // 10),
    )
