#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""./dev bench streams: measures the stream engine, and Apache Flink in the same run.

Rates are rows per CPU second, summed over all threads, so other load barely affects them. Latencies
need an idle machine.
"""

import argparse
import json
import os
import pathlib
import platform
import re
import resource
import shutil
import subprocess
import sys
import tempfile
import threading
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
sys.path[:0] = [
    str(ROOT / folder)
    for folder in (
        "bench/streams",
        "examples",
        "test/support",
        "test/streams/helpers",
        "clients/python",
    )
]

import flink  # noqa: E402
import kafka_broker  # noqa: E402
import pipeline  # noqa: E402
import pytest  # noqa: E402
import redis  # noqa: E402
import runner  # noqa: E402
import slow_paths  # noqa: E402
from cluster import SETTINGS, STEADY, Cluster  # noqa: E402
from quorate import Queue, streams  # noqa: E402
from stream_cluster import Workers, quorate, status  # noqa: E402
from waiting import wait_until  # noqa: E402

BINARY = os.environ.get("QUORATE_BINARY") or ROOT / "build/release/quorate"
ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")
QUERIES = ROOT / "bench/streams/nexmark"
RATE = "rows/cpu-s"
COLUMNS = """(auction BIGINT, bidder BIGINT, price BIGINT, channel VARCHAR, url VARCHAR,
             date_time TIMESTAMP{}, extra VARCHAR{}) WITH"""
# 46 of 50 events are bids. 50,000 events per second of event time, as in the official benchmark.
NEXMARK = """(connector = 'nexmark', kind = 'bid', events = {events},
              events_per_second = {density}, watermark = 'date_time - INTERVAL 4 SECOND'{more});"""

# Auctions do not change, and event time is real time.
AUCTIONS = """CREATE TABLE bid (auction BIGINT, date_time TIMESTAMP)
  WITH (connector = 'generator', rows = {rows}, rows_per_second = {rate},
        watermark = 'date_time - INTERVAL 4 SECOND',
        values = '(hash(n) >> 33)::BIGINT % 10000,
                  make_timestamp(1767225600000000 + n * 1000000 // {rate})');"""

FLINK_TABLE = f"""CREATE TABLE bid {
    COLUMNS.format(
        "(3)",
        '''
  , WATERMARK FOR date_time AS date_time - INTERVAL '4' SECOND''',
    )
} (
  'connector' = 'kafka', 'topic' = 'bid', 'properties.bootstrap.servers' = '{{brokers}}',
  'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset',
  'format' = 'json', 'json.timestamp-format.standard' = 'SQL');
"""
FLINK_JOBS = {
    "q0": """CREATE TABLE out_q0 (auction BIGINT, bidder BIGINT, price BIGINT,
  date_time TIMESTAMP(3), extra VARCHAR) WITH ('connector' = 'blackhole');
INSERT INTO out_q0 SELECT auction, bidder, price, date_time, extra FROM bid;""",
    "q5": """CREATE TABLE out_q5 (auction BIGINT, num BIGINT) WITH ('connector' = 'blackhole');
INSERT INTO out_q5 SELECT AuctionBids.auction, AuctionBids.num FROM (
  SELECT auction, count(*) AS num, window_start AS starttime, window_end AS endtime
  FROM TABLE(HOP(TABLE bid, DESCRIPTOR(date_time), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
  GROUP BY auction, window_start, window_end) AS AuctionBids
JOIN (
  SELECT max(CountBids.num) AS maxn, CountBids.starttime, CountBids.endtime FROM (
    SELECT count(*) AS num, window_start AS starttime, window_end AS endtime
    FROM TABLE(HOP(TABLE bid, DESCRIPTOR(date_time), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
    GROUP BY auction, window_start, window_end) AS CountBids
  GROUP BY CountBids.starttime, CountBids.endtime) AS MaxBids
ON AuctionBids.starttime = MaxBids.starttime AND AuctionBids.endtime = MaxBids.endtime
   AND AuctionBids.num >= MaxBids.maxn;""",
}
SUMS = "SELECT customer, sum(amount) FROM orders GROUP BY customer;"
OUR_SUMS = """CREATE TABLE totals (customer BIGINT PRIMARY KEY, total BIGINT)
  WITH (connector = 'stdout');
INSERT INTO totals """
FLINK_SUMS = """SET 'table.exec.mini-batch.enabled' = 'true';
SET 'table.exec.mini-batch.allow-latency' = '1 s';
SET 'table.exec.mini-batch.size' = '5000';
CREATE TABLE orders (customer BIGINT, amount BIGINT) WITH (
  'connector' = 'kafka', 'topic' = 'orders', 'properties.bootstrap.servers' = '{brokers}',
  'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset',
  'format' = 'json');
CREATE TABLE totals (customer BIGINT, total BIGINT) WITH ('connector' = 'blackhole');
INSERT INTO totals """


class Report:
    """Writes the same report format as the other benches; see bench/common/report.h."""

    def __init__(self, only):
        self.only = only
        self.facts = {
            "processor": platform.processor() or platform.machine(),
            "cores": str(os.cpu_count()),
            "kernel": platform.release(),
            "flink": flink.VERSION,
        }
        self.rows = []
        print("bench streams: SQL over events")
        for name, value in self.facts.items():
            print(f"  {name:24} {value}")
        print(f"\n{'id':18} {'value':>14} {'unit':10} {'bar':>14}  {'ok':4} what")

    def wants(self, *ids):
        return any(one.startswith(tuple(self.only.split(","))) for one in ids)

    def add(self, name, value, target, what, proof):
        """`target` is the unit and the target value. `proof` shows that the work was done: a plural
        noun, the number found, and the number expected."""
        unit, bar = target
        things, found, expected = proof
        if found != expected or expected == 0:
            sys.exit(f"bench: FAILED: {name}: {found} {things}, but {expected} were expected")
        if not self.wants(name):
            return
        lower = unit not in (RATE, "rows/s", "speedup")
        ok = bar is None or (value <= bar if lower else value >= bar)
        sign = "" if bar is None else "<=" if lower else ">="
        figure_of = f"{value:,.0f}" if value >= 1000 else f"{value:.3g}"
        wanted = "none" if bar is None else f"{bar:,}"
        judged = "yes" if ok else "NO"
        print(
            f"{name:18} {figure_of:>14} {unit:10} {sign:>3}{wanted:>11}  {judged:4} {what}",
            flush=True,
        )
        self.rows.append(
            {
                "id": name,
                "what": what,
                "value": value,
                "unit": unit,
                "bar": bar,
                "better": "lower" if lower else "higher",
                "ok": ok,
                "note": "",
                "proof": f"{found} {things}",
            }
        )


def engine(directory, command, *scripts, options=(), program=ENGINE):
    """Runs the engine on SQL strings and files, and returns its output."""
    paths = []
    for number, script in enumerate(scripts):
        if isinstance(script, str):
            (directory / f"script{number}.sql").write_text(script)
            script = directory / f"script{number}.sql"
        paths.append(script)
    shutil.rmtree(directory / "state", ignore_errors=True)
    done = subprocess.run(
        [program, command, *options, *paths],
        cwd=directory,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        sys.exit(f"bench: quorate stream {command} failed: {done.stderr}")
    return done.stdout


def figure(text, pattern):
    return float(re.search(r"([\d.e+-]+) " + pattern, text)[1])


def rows_read(text, expected):
    return "rows read", int(figure(text, "rows in")), expected


def bids(events, density=50_000, more=""):
    return f"CREATE TABLE bid {COLUMNS.format('', '')} " + NEXMARK.format(
        events=events, density=density, more=more
    )


def kept(directory, interval):
    return ["--checkpoints", directory / "state", "--interval", str(interval)]


def measure_kafka(report, directory, events, options):
    """Both engines read the same JSON topics, and discard their output."""
    with kafka_broker.Broker(directory / "kafka") as broker:
        if report.wants("pipeline_p99", "pipeline_bare_p99", "pipeline_ratio"):
            pipeline.measure(report, directory, broker, 60 if events > 500_000 else 2)
        jobs = {}  # Flink's jobs, each with the number of rows that it reads
        if report.wants("kafka_q0", "kafka_q5", "flink_q0", "flink_q5"):
            measure_nexmark(report, directory, broker, events, options)
            table = FLINK_TABLE.format(brokers=broker.address)
            jobs = {query: (table + job, events * 46 // 50) for query, job in FLINK_JOBS.items()}
        if report.wants("kafka_sum", "flink_sum"):
            jobs["sum"] = measure_sums(report, directory, broker, events), events
        if jobs := {query: job for query, job in jobs.items() if report.wants(f"flink_{query}")}:
            measure_flink(report, directory, jobs, options.runs)


def measure_nexmark(report, directory, broker, events, options):
    broker.create("bid")
    topic = f"connector = 'kafka', brokers = '{broker.address}', topic = 'bid'"
    filling = bids(events).replace("TABLE bid", "TABLE made")
    engine(
        directory,
        "run",
        f"{filling} CREATE TABLE bid {COLUMNS.format('', '')} ({topic});"
        "INSERT INTO bid SELECT * FROM made;",
    )
    table = (
        f"CREATE TABLE bid {COLUMNS.format('', '')} ({topic}, stop = 'latest',"
        " watermark = 'date_time - INTERVAL 4 SECOND');"
    )
    for query, bar in (("q0", 900_000), ("q5", 800_000)) * options.runs:
        turns = [(f"kafka_{query}", ENGINE, bar)]
        turns += [(f"kafka_{query}_old", options.old, None)] if options.old else []
        for name, program, target in turns if report.wants(f"kafka_{query}") else []:
            text = engine(
                directory,
                "bench",
                table,
                QUERIES / f"{query}.sql",
                options=kept(directory, 1000),
                program=program,
            )
            report.add(
                name,
                figure(text, "rows per CPU second"),
                (RATE, target),
                f"{query} of Nexmark, from a Kafka topic of JSON",
                proof=rows_read(text, events * 46 // 50),
            )


def measure_sums(report, directory, broker, events):
    """Returns the same job for Flink, which may batch changes for a second, as Quorate does."""
    broker.create("orders")
    keys = min(events // 2, 1_000_000)
    topic = f"""CREATE TABLE orders (customer BIGINT, amount BIGINT)
      WITH (connector = 'kafka', brokers = '{broker.address}'"""
    table = topic + ", stop = 'latest');"
    engine(
        directory,
        "run",
        f"""{topic}); CREATE TABLE made (n BIGINT)
      WITH (connector = 'generator', values = 'n', rows = {events});
      INSERT INTO orders SELECT n * 7919 % {keys}, n % 100 FROM made;""",
    )
    if report.wants("kafka_sum"):
        text = engine(directory, "bench", table + OUR_SUMS + SUMS, options=kept(directory, 1000))
        report.add(
            "kafka_sum",
            figure(text, "rows per CPU second"),
            (RATE, None),
            f"a running sum over {keys:,} keys, from a Kafka topic of JSON",
            proof=rows_read(text, events),
        )
    return FLINK_SUMS.format(brokers=broker.address) + SUMS


def measure_flink(report, directory, jobs, runs):
    try:
        with flink.Flink(directory / "flink") as cluster:
            cluster.run(next(iter(jobs.values()))[0])  # warms up the JVM
            for query, (job, rows) in [*jobs.items()] * runs:
                before = cluster.finished_jobs()
                report.add(
                    f"flink_{query}",
                    rows / cluster.run(job),
                    (RATE, None),
                    f"the same in Apache Flink {flink.VERSION}, only its task manager",
                    proof=(
                        "jobs that have read their topic to its end",
                        cluster.finished_jobs() - before,
                        1,
                    ),
                )
    except flink.Missing as lack:
        print(f"Apache Flink is not measured: {lack}")


def measure_memory(report, directory, events):
    """Returns the throughput in rows per second of wall time."""
    text = engine(
        directory, "bench", bids(events), QUERIES / "q5.sql", options=kept(directory, 200)
    )
    report.add(
        "memory_q5",
        figure(text.split("without them")[-1], "rows per CPU second"),
        (RATE, 8_000_000),
        "q5 from a generator, whose own time is not counted, with checkpoints every 200 ms on disk",
        proof=rows_read(text, events * 46 // 50),
    )
    return int(figure(text, "rows in") / figure(text, "s, "))


def measure_latency(report, directory, rate, seconds):
    """Uses the conditions of Hazelcast Jet's published benchmark, with the keys of Nexmark."""
    tables = {
        "latency": (
            AUCTIONS.format(rows=rate * seconds, rate=rate),
            rate * seconds,
            f"q5 over 10,000 auctions, {rate:,} bids a second, half of what it can",
        ),
        "latency_new": (
            bids(rate * seconds, rate, f", rows_per_second = {rate}"),
            rate * seconds * 46 // 50,
            f"the same with {rate * 3 // 46:,} new auctions a second, as Nexmark has "
            "them: a window that closes has millions of groups",
        ),
    }
    for name, (table, rows, what) in tables.items():
        if report.wants(f"{name}_p99", f"{name}_p999"):
            text = engine(
                directory, "bench", table, QUERIES / "q5.sql", options=kept(directory, 200)
            )
            report.add(
                f"{name}_p99",
                figure(text, r"ms \(p99\)"),
                ("ms", 10),
                f"{what}; from the generator to the sink",
                proof=rows_read(text, rows),
            )
            report.add(
                f"{name}_p999",
                figure(text, r"ms \(p99.9\)"),
                ("ms", 30),
                f"{what}; from the generator to the sink",
                proof=rows_read(text, rows),
            )


def measure_state(report, directory):
    text = engine(
        directory, "bench", ROOT / "bench/streams/large_state.sql", options=kept(directory, 1000)
    )
    what = "1.6 GB of state, of which up to 5 % have changed"
    proof = rows_read(text, 48_000_000)
    report.add(
        "checkpoint",
        figure(text.split("complete after")[1], "ms on average"),
        ("ms", 1000),
        "a checkpoint on average, with the first ones, which hold all; " + what,
        proof,
    )
    report.add(
        "checkpoint_pause",
        figure(text, "ms at most, and was complete"),
        ("ms", 5),
        "the job stops for it at most; " + what,
        proof,
    )


BEATS = """
CREATE TABLE numbers (n BIGINT)
  WITH (connector = 'generator', values = 'n', rows_per_second = 1000);
CREATE TABLE last (n BIGINT) WITH (connector = 'keys', key = '''beat''', value = 'n');
INSERT INTO last SELECT n FROM numbers;
"""


def measure_kills(report, directory, kills):
    """Measures how long a job on three nodes produces no results after a kill."""
    (directory / "beats.sql").write_text(BEATS)
    (directory / "cluster").mkdir()
    gaps, went_on = [], 0
    with Cluster(directory / "cluster") as cluster, Workers(cluster.start(), directory) as workers:
        workers.start()
        workers.start()
        done = quorate(cluster, "submit", str(directory / "beats.sql"))
        assert done.returncode == 0, done.stderr
        client = redis.Redis(port=cluster.running()[0].resp)
        while len(gaps) < kills:
            time.sleep(1)
            worker = status(cluster, "beats").get("worker", "")
            busy = [one for one in workers.running if worker.endswith(f"-{one.pid}")]
            if not busy or client.get("beat") is None:
                continue
            workers.running.remove(busy[0])
            busy[0].kill()
            killed, before = time.monotonic(), client.get("beat")
            while (after := client.get("beat")) == before:
                assert time.monotonic() < killed + 120, "the results do not go on"
                time.sleep(0.005)
            gaps.append(time.monotonic() - killed)
            went_on += after is not None
            busy[0].wait()
            workers.start()
        client.close()
    report.add(
        "worker_killed",
        max(gaps),
        ("s", 2),
        f"a worker is killed: until the results go on, the longest of {kills}",
        proof=("kills after which a new result was read", went_on, kills),
    )


PYTHON_CALL = """
CREATE FUNCTION cost(item VARCHAR, n BIGINT) RETURNS BIGINT LANGUAGE python AS $$
def cost(item, n):
    return len(item) + n
$$;
CREATE TABLE t (item VARCHAR, n BIGINT)
  WITH (connector = 'generator', rows = {rows}, values = '''item '' || n % 10, n');
SELECT sum(cost(item, n)) AS total FROM t;
"""


def measure_python(report, directory, rows):
    """The time includes both the engine and Python, and their startup."""
    job = streams.Job("steps")
    events = job.source(
        "t",
        {"n": int, "kind": str, "text": str},
        connector="generator",
        rows=rows,
        values="n, 'kind ' || n % 10, repeat('x', 80) || n",
    )
    (
        events.map(lambda row: {**row, "kind": row["kind"].upper()})
        .filter(lambda row: row["kind"] != "KIND 0")
        .key_by()
        .aggregate(total=streams.count())
        .print()
    )
    jobs = {
        "python_call": (
            PYTHON_CALL.format(rows=rows),
            6 * rows + rows * (rows - 1) // 2,
            "a function in Python of a text and a number",
        ),
        "python_steps": (
            job.sql(),
            rows * 9 // 10,
            "map and filter of the Python client, over rows of 100 bytes",
        ),
    }
    for name, (script, total, what) in jobs.items():
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        text = engine(directory, "run", script, options=["--python", sys.executable])
        took = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
        report.add(
            name,
            rows / took,
            (RATE, 200_000),
            what + "; both processes count",
            proof=("as the total", json.loads(text.splitlines()[-1])["total"], total),
        )


TOTALS = (
    """
CREATE TABLE orders (customer BIGINT, amount BIGINT) WITH (connector = 'queue', queue = '{name}');
CREATE TABLE {name} (customer BIGINT, total BIGINT) WITH (connector = 'keys', value = 'total');
INSERT INTO {name} """
    + SUMS
)
CUSTOMERS = 100  # each batch has one order per customer
BATCHES_PER_SECOND = 100


def delays_of(queue, total, batches):
    """Returns, for each batch, the seconds from its scheduled time until total() includes it."""
    orders = [json.dumps({"customer": one, "amount": 1}) for one in range(CUSTOMERS)]
    queue.produce_many(orders)
    wait_until(lambda: total() == 1)
    due = [time.monotonic() + i / BATCHES_PER_SECOND for i in range(batches)]

    def send(moments):
        for moment in moments:
            time.sleep(max(moment - time.monotonic(), 0))
            queue.produce_many(orders)

    senders = [threading.Thread(target=send, args=(due[i::4],)) for i in range(4)]
    for sender in senders:
        sender.start()
    delays = []
    while len(delays) < batches:
        assert time.monotonic() < due[-1] + 60, "the totals are not complete"
        seen = total() - 1
        delays += [time.monotonic() - moment for moment in due[len(delays) : seen]]
        time.sleep(0.002)
    for sender in senders:
        sender.join()
    return sorted(delays)


def measure_freshness(report, directory, batches):
    """Measures the latency from a queue to keys, in a cluster of three nodes."""
    (directory / "totals").mkdir()
    with Cluster(directory / "totals") as cluster, Workers(cluster.start(), directory) as workers:
        workers.start()
        node = cluster.running()[0]
        for name, interval, bar in (("fresh", "200ms", 400), ("fresh_fast", "20ms", 100)):
            (directory / f"{name}.sql").write_text(TOTALS.format(name=name))
            done = quorate(cluster, "submit", directory / f"{name}.sql", "--interval", interval)
            assert done.returncode == 0, done.stderr
            with (
                Queue(name, f"127.0.0.1:{node.http}") as queue,
                redis.Redis(port=node.resp) as keys,
            ):

                def total(customer=CUSTOMERS - 1):
                    return int(keys.get(f"{name}:{customer}") or 0)

                delays = delays_of(queue, total, batches)
                wait_until(lambda: all(total(one) > batches for one in range(CUSTOMERS)))
                proof = (
                    "events in the totals",
                    sum(map(total, range(CUSTOMERS))),
                    (batches + 1) * CUSTOMERS,
                )
            quorate(cluster, "cancel", name)
            report.add(
                f"{name}_p99",
                delays[len(delays) * 99 // 100] * 1000,
                ("ms", bar),
                "10,000 events a second enter a queue: until the total with an event can be "
                f"read as a key, with checkpoints every {interval}",
                proof,
            )


def measure_start(report, directory, times):
    script = "CREATE TABLE t (a BIGINT) WITH (connector = 'stdin'); SELECT a + 1 AS b FROM t;"
    (directory / "first.sql").write_text(script)
    took, right = [], 0
    for _ in range(times):
        begin = time.monotonic()
        with subprocess.Popen(
            [ENGINE, "run", "first.sql"],
            cwd=directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as process:
            process.stdin.write(b'{"a": 1}\n')
            process.stdin.flush()
            right += process.stdout.readline() == b'{"b":2}\n'
            took.append(time.monotonic() - begin)
            process.stdin.close()
    report.add(
        "first_result",
        min(took),
        ("s", 0.2),
        "from the start of the program",
        proof=("right results", right, times),
    )


def measure_slow_paths(report, directory, options):
    if report.wants("keyed_rate", "keyed_history"):
        slow_paths.measure_history(report, directory, 300_000, 1 if options.quick else 3)
    if report.wants("concurrent_calls"):
        slow_paths.measure_concurrency(report, directory, 10_000 if options.quick else 30_000)
    backlog = report.wants("backlog_chained_old", "backlog_sql_old")
    eager = report.wants("eager_p50_ratio", "eager_p99_ratio")
    if not backlog and not eager:
        return
    with kafka_broker.Broker(directory / "slow_paths") as broker:
        if backlog:
            slow_paths.measure_backlog(
                report, directory, broker, 200_000 if options.quick else 2_000_000, options.old
            )
        if eager:
            slow_paths.measure_eager_delivery(report, directory, broker, 2 if options.quick else 8)


def measure_all(report, directory, options):
    def sized(full, quick, smallest):
        return smallest if options.smallest else quick if options.quick else full

    events = sized(4_000_000, 500_000, 5_000)
    if report.wants("first_result"):
        measure_start(report, directory, sized(5, 5, 1))
    if report.wants("worker_killed"):
        measure_kills(report, directory, sized(5, 5, 1))
    latency = report.wants("latency_p99", "latency_p999", "latency_new_p99", "latency_new_p999")
    if latency or report.wants("memory_q5"):
        rate = measure_memory(report, directory, events * 5) // 100 * 50  # a multiple of 50 events
    if latency:
        measure_latency(report, directory, sized(rate, rate, 1_000), sized(30, 12, 1))
    if report.wants("checkpoint", "checkpoint_pause") and sized(True, False, False):
        measure_state(report, directory)
    if report.wants("python_call", "python_steps"):
        measure_python(report, directory, events)
    if report.wants("fresh_p99", "fresh_fast_p99"):
        measure_freshness(report, directory, sized(2_000, 500, 4))
    if options.smallest:
        return
    try:
        measure_slow_paths(report, directory, options)
        if report.wants(
            "kafka_q0",
            "kafka_q5",
            "kafka_sum",
            "flink_q0",
            "flink_q5",
            "flink_sum",
            "pipeline_p99",
            "pipeline_bare_p99",
            "pipeline_ratio",
        ):
            measure_kafka(report, directory, events, options)
        if report.wants(*runner.SQL_ROWS, *runner.PYTHON_ROWS):
            with kafka_broker.Broker(directory / "runner_kafka") as broker:
                runner.measure(report, directory, broker, min(events, 500_000), options.old)
    except pytest.skip.Exception as lack:
        print(f"Kafka is not measured: {lack}")
    except flink.Missing as lack:
        print(f"Apache Flink is not measured: {lack}")


def main():
    parser = argparse.ArgumentParser(prog="./dev bench streams", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="fewer events; skip the large state")
    parser.add_argument(
        "--smallest",
        action="store_true",
        help="run a smoke test; skip the large state, Kafka and Flink",
    )
    parser.add_argument(
        "--only",
        default="",
        metavar="ID",
        help="run only rows whose id has one of these comma-separated prefixes",
    )
    parser.add_argument(
        "--runs",
        type=int,
        default=1,
        help="number of runs of Nexmark from Kafka, in Quorate and in Flink",
    )
    parser.add_argument(
        "--old",
        type=os.path.abspath,
        metavar="PROGRAM",
        help="another quorate-stream, which runs the jobs that read Kafka by turns",
    )
    parser.add_argument("--json", metavar="FILE", help="also write the results to FILE")
    parser.add_argument("--dir", type=os.path.abspath, help="parent folder for the data")
    options = parser.parse_args()
    report = Report(options.only)
    if options.smallest:
        SETTINGS.update({**STEADY, "storage.segment_bytes": "1MiB"})
    with tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=options.dir) as made:
        measure_all(report, pathlib.Path(made), options)
    if options.json:
        pathlib.Path(options.json).write_text(
            json.dumps({"bench": "streams", "machine": report.facts, "rows": report.rows}, indent=1)
            + "\n"
        )


if __name__ == "__main__":
    main()
