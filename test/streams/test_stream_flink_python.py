# SPDX-License-Identifier: Apache-2.0
"""Jobs with Python give the same rows in a real Apache Flink, and keep their state there."""

import collections
import datetime
import json
import pathlib
import random
import sys
import time
import urllib.parse

import pytest

import builder_model
from cluster import BINARY
from flink_site import (
    BEGIN,
    SMALL_MANAGERS,
    WITHIN,
    assert_same_rows,
    bounded,
    new_topic,
    open_site,
    refusal_of,
    site,
)
from stream_cluster import quorate, status, submit
from stream_engine import NEEDS_ENGINE
from waiting import wait_until

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / one) for one in ("clients/python", "clients/python/examples", "examples")]
import benchmark_jobs  # noqa: E402
import kafka_examples  # noqa: E402
import stream_jobs  # noqa: E402
from quorate import streams  # noqa: E402

pytestmark = NEEDS_ENGINE
assert site  # a fixture

KAFKA = {"connector": "kafka", "brokers": "kafka:9092"}
COLUMNS = {"id": int, "k": str, "n": int, "x": float, "t": datetime.datetime}


def function(signature, body, options="on_error = 'fail'"):
    return (
        f"CREATE FUNCTION {signature} LANGUAGE python WITH ({options}) AS $$\n"
        f"def {signature.split('(')[0]}(*v): {body}\n$$;\n"
    )


def random_stream(chance, rows):
    """Returns a few random steps over rows with COLUMNS."""
    steps = [
        lambda s, c: s.map(lambda row: {**row, "n": (row["n"] or 0) * c, "x": row["id"] / 8}),
        lambda s, c: s.map(lambda row: {"id": row["id"], "k": f"{row['k']},%2C="[:c]}),
        lambda s, c: s.map(lambda row: {**row, "n": 12 // row["n"]}),  # it fails on some rows
        lambda s, c: s.filter(lambda row: row["id"] % c > 0),
        lambda s, c: s.filter(f"id % {c} <> 1"),
        lambda s, c: s.flat_map(lambda row: [row] * (row["id"] % c)),
        lambda s, c: s.union(s.filter(f"n < {c}")),
        lambda s, c: s.join(rows, on="k", within=c).map(
            lambda row: {"id": row["id"], "k": row["k"], "n": row["id_right"]}, COLUMNS
        ),
    ]
    stream = rows
    for step in chance.choices(steps, k=chance.randint(1, 3)):
        stream = step(stream, chance.randint(2, 4))
    if chance.random() < 0.25:
        return stream
    groups = chance.choice(
        [
            stream.key_by("k"),
            stream.key_by("k", "n"),
            stream.key_by(lambda row: row["id"] % 3, kind=int),
        ]
    )
    if window := chance.choice([None, streams.tumble(10), streams.hop(5, 10), streams.session(3)]):
        groups = groups.window(window)
    return chance.choice(
        [
            groups.aggregate(rows=streams.count(), total=streams.sum("n"), last=streams.max("t")),
            groups.aggregate(mean=streams.avg("x")).filter(lambda row: row["mean"] != 1),
            groups.aggregate(
                ids=streams.apply(lambda group: str([one["id"] for one in group]), str)
            ),
            groups.reduce(lambda left, right: max(left, right, key=repr)),
        ]
    )


def events_in(job, topic, kafka):
    return job.source(
        "events", COLUMNS, time="t", delay=1, timestamps="ms", topic=topic, idle=3600, **kafka
    )


def random_job(seeds, kafka, source="events", prefix=""):
    job = streams.Job("random", on_error="skip")
    rows = events_in(job, source, kafka)
    for seed in seeds:
        random_stream(random.Random(seed), rows).sink(f"{prefix}{seed}", **kafka)
    return job


@pytest.mark.parametrize("count", [5, pytest.param(200, marks=pytest.mark.soak)])
def test_random_jobs_of_the_builder_are_accepted(count):
    refusals = {seed: refusal_of(random_job([seed], KAFKA).sql()) for seed in range(count)}
    assert not {seed: refusal for seed, refusal in refusals.items() if refusal}


@pytest.mark.parametrize("name", ["simple", "stateful", "chained"])
def test_the_example_benchmark_jobs_are_accepted(name):
    assert not refusal_of(benchmark_jobs.job_of(name, KAFKA, KAFKA).sql())


@pytest.mark.parametrize("name", kafka_examples.EXAMPLES)
def test_the_examples_for_kafka_are_accepted(name):
    assert not refusal_of(kafka_examples.job_of(name, KAFKA["brokers"]).sql())


@pytest.mark.parametrize(
    "result, query, said",
    [
        ("DOUBLE[]", "SELECT count(*) FROM e GROUP BY f(n)", "a key of the type DOUBLE[]"),
        ("INT", "SELECT [f(i) FOR i IN [n]] FROM e", "the expression list_apply("),
    ],
)
def test_a_value_of_python_that_flink_cannot_handle_is_refused(result, query, said):
    topic = "WITH (connector = 'kafka', brokers = 'kafka:9092')"
    assert f"does not support {said}" in refusal_of(
        function(f"f(n INT) RETURNS {result}", "pass")
        + f"CREATE TABLE e (n INT) {topic}; CREATE MATERIALIZED VIEW v {topic} AS {query};"
    )


def events():
    """NULL is written as a missing field."""
    rows = [
        {
            "id": i,
            "k": ["a", "b,=%25 é😀", "", None][i % 7 % 4],
            "n": [1, 2, 0, None, -3][i % 5],
            "x": i / 4 - 3,
            "t": BEGIN + 700 * i,
        }
        for i in range(60)
    ]
    return [{name: value for name, value in row.items() if value is not None} for row in rows]


def model_events():
    return builder_model.Stream(
        (row["t"], dict.fromkeys(COLUMNS) | row | {"t": builder_model.time_of(row["t"])})
        for row in events()
    )


def check_random_jobs(site, seeds):
    accepted = [seed for seed in seeds if not refusal_of(bounded(random_job([seed], KAFKA).sql()))]
    name = new_topic(site, events())
    found = assert_same_rows(
        site,
        name,
        lambda prefix: bounded(random_job(accepted, site.kafka, name, prefix).sql()),
        accepted,
    )
    for seed, rows in found.items():
        assert rows == random_stream(random.Random(seed), model_events()).counts(), seed
    print(f"seeds {seeds}: all {len(accepted)} accepted jobs were right")
    assert sum(map(bool, found.values())) > len(seeds) // 2


@pytest.mark.soak
def test_random_jobs_of_the_builder_give_the_same_rows(site):
    first = random.randrange(1 << 28)
    check_random_jobs(site, range(first, first + 15))


@pytest.mark.soak
def test_windows_over_the_rows_of_other_windows_give_the_same_rows(site):
    windows = [
        "tumble({}, t, INTERVAL 2 SECOND)",
        "hop({}, t, INTERVAL 1 SECOND, INTERVAL 3 SECOND)",
    ]
    queries = [
        f"""WITH a AS (SELECT k, {column} AS t FROM {inner.format("e")})
                   SELECT k, count(*) AS n, window_end FROM {outer.format("a")} GROUP BY ALL"""
        for inner in windows
        for outer in windows
        for column in ("t", "window_end")
    ]
    name = new_topic(site, events())

    def script_of(prefix):
        return f"""CREATE TABLE e (k VARCHAR, t TIMESTAMP) WITH ({site.topic}, topic = '{name}',
            timestamps = 'ms', idle = 3600, stop = 'latest', watermark = 't');""" + "".join(
            f"CREATE MATERIALIZED VIEW {prefix}{number} WITH ({site.topic}) AS {query};"
            for number, query in enumerate(queries)
        )

    assert all(assert_same_rows(site, name, script_of, range(len(queries))).values())


@pytest.mark.soak
def test_sessions_by_several_keys_give_the_same_rows(site):
    name = new_topic(site, events())

    def sessions(rows):
        return rows.key_by("k", "n").window(streams.session(8)).aggregate(total=streams.sum("id"))

    def script_of(prefix):
        job = streams.Job(name)
        sessions(events_in(job, name, site.kafka)).sink(prefix + "sessions", **site.kafka)
        return bounded(job.sql())

    found = assert_same_rows(site, name, script_of, ["sessions"])
    assert found["sessions"] == sessions(model_events()).counts()


@pytest.mark.soak
def test_the_examples_of_the_guide_give_the_same_rows(site):
    name = new_topic(
        site,
        [
            {
                "url": f"https://shop.example/{['cart', 'search?q=Tea+cake'][i % 3 % 2]}",
                "millis": 37 * i,
                "at": f"2026-01-01T12:0{i // 10}:{i % 10}0+02:00",
            }
            for i in range(40)
            if i % 10 < 6
        ],
    )
    sinks = ["slow", "latency", "words"]

    def script_of(prefix):
        job = streams.Job(name)
        views = job.source(
            name,
            {"user": int, "url": str, "millis": int, "at": datetime.datetime},
            time="at",
            delay=5,
            idle=3600,
            **site.kafka,
        )
        for sink in sinks:
            getattr(stream_jobs, sink)(views).sink(prefix + sink, **site.kafka)
        return bounded(job.sql())

    assert all(assert_same_rows(site, name, script_of, sinks).values())


TYPES = "b BOOLEAN, h HUGEINT, x DOUBLE, m DECIMAL(12, 8), k VARCHAR, d DATE, t TIMESTAMP"
TYPES += ", r BLOB, p MAP(BIGINT, VARCHAR), z TIMESTAMPTZ, u UUID"
VALUES = "n > 0, id::HUGEINT, x / 3e9, n::DECIMAL(12, 8), k, t::DATE, t"
VALUES += ", encode(k || '\\'), MAP {id: k}, t::TIMESTAMPTZ, md5(k)::UUID"
FUNCTIONS = (
    function(f"shown({TYPES}) RETURNS VARCHAR", "return repr(v)")
    + function(f"same({TYPES}) RETURNS STRUCT({TYPES})", "return dict(zip('bhxmkdtrpzu', v))")
    + function("share(n BIGINT) RETURNS BIGINT", "return 12 // v[0]")
    + function(
        "narrow(n BIGINT) RETURNS TINYINT",
        "return [1, 300, 'x', 1.5][v[0] % 5]",
        "on_error = 'skip'",
    )
    + function("letters(k VARCHAR) RETURNS VARCHAR[]", "yield from [*(v[0] or ''), None, '']")
    + function("twice(n BIGINT) RETURNS DOUBLE", "return [2 * n for n in v[0]]", "batch = true")
    + function("seven() RETURNS INT", "return 7")
)
CALLS = {
    "arguments": f"SELECT shown({VALUES}) AS v FROM e",
    "results": f"SELECT s.* FROM (SELECT same({VALUES}) AS s FROM e)",
    "guarded": "SELECT id, CASE WHEN n = 0 THEN 0 WHEN n > -9 THEN share(n) END AS v FROM e",
    "filtered": "SELECT id FROM e WHERE n <> 0 AND share(n) > 6",
    "skipped": "SELECT id, narrow(id) AS v, seven() AS w FROM e",
    "lists": "SELECT id, unnest(letters(k)) AS v FROM e",
    "windows": "SELECT narrow(id) AS v, window_end, sum(twice(id)) AS total "
    "FROM tumble(e, t, INTERVAL 10 SECOND) GROUP BY v, window_end",
    "sessions": "SELECT k, window_end, sum(twice(id)) AS total "
    "FROM session(e, t, INTERVAL 2 SECOND, k) GROUP BY k, window_end",
    "updates": "SELECT k, twice(count(*)) AS v FROM e GROUP BY k",
}


@pytest.mark.soak
def test_types_nulls_and_errors_behave_as_in_the_native_engine(site):
    name = new_topic(site, events())

    def script_of(prefix):
        return (
            FUNCTIONS
            + bounded(f"""
          CREATE TABLE e (id BIGINT, k VARCHAR, n BIGINT, x DOUBLE, t TIMESTAMP)
            WITH ({site.topic}, topic = '{name}', timestamps = 'ms', idle = 3600, watermark = 't');
          """)
            + "".join(
                f"CREATE MATERIALIZED VIEW {prefix}{sink} WITH ({site.topic}) AS {query};"
                for sink, query in CALLS.items()
            )
        )

    assert all(assert_same_rows(site, name, script_of, CALLS).values())


@pytest.mark.soak
def test_ordinary_json_is_read_as_in_the_native_engine(site):
    times = [
        "10:00:01+02:00",
        "13:30:02.123456+05:30",
        "04:30:03.5-0330",
        "07:00:04-01",
        "08:00:05Z",
        "08:00:06.123456789+00:00",
        "07:30:17-00:30",
    ]
    name = new_topic(
        site,
        [
            "{}",
            '{"other": {"k": 1, "N": 2}, "text": "\\"n\\": 1"}',
            '{"N": 1, "n": 2}',
            r'{"k": {"\u00e9": ["\/\ud83d\ude00\u003c\u0022\"\n\\u00e9\\", "1.50"]}}',
            '{"k": [1.5, 100, 2.0, 0.30000000000000004, 0.00001, 123456789012.5, -0.0]}',
            {"é": 5},
            *({"t": f"2026-01-01T{one}", "n": 1} for one in times),
        ],
    )
    queries = {
        "rows": "FROM e",
        "pairs": "SELECT a.t, b.n FROM e a JOIN e b ON a.n = b.n AND "
        "b.t BETWEEN a.t AND a.t + INTERVAL 2 SECOND",
    }
    for window, more in {"tumble": "", "hop": ", INTERVAL 20 SECOND"}.items():
        queries[window] = (
            f"SELECT window_end, count(*) AS n FROM {window}(e, t, "
            f"INTERVAL 10 SECOND{more}) GROUP BY ALL"
        )

    def script_of(prefix):
        return bounded(f"""CREATE TABLE e (k VARCHAR, n INT, "é" INT, t TIMESTAMP)
            WITH ({site.topic}, topic = '{name}', idle = 3600, watermark = 't');""") + "".join(
            f"CREATE MATERIALIZED VIEW {prefix}{sink} WITH ({site.topic}) AS {query};"
            for sink, query in queries.items()
        )

    assert all(assert_same_rows(site, name, script_of, queries).values())


@pytest.mark.soak
def test_a_step_runs_once_for_all_of_its_readers(site):
    name = new_topic(site, events())
    job = streams.Job(name)
    rows = job.source(
        name, COLUMNS, time="t", timestamps="ms", stop="latest", idle=3600, **site.kafka
    )
    drawn = rows.flat_map(lambda row: [{"n": random.getrandbits(60)}], {"n": int})
    again = drawn.map(lambda row: {"n": random.getrandbits(60)})
    readers = [
        drawn.union(drawn.filter("n >= 0")),
        again,
        again.join(again, on="n", within=1),
        drawn.union(again).key_by("n").window(streams.tumble(10)).aggregate(),
    ]
    for number, reader in enumerate(readers):
        reader.sink(f"sink{number}", topic=f"{name}_out", **site.kafka)
    site.broker.create(f"{name}_out")
    with job.submit(site.node, runner=site.runner, program=BINARY) as submitted:
        submitted.wait(WITHIN)
    counts = collections.Counter(json.loads(row)["n"] for _, row in site.broker.read(f"{name}_out"))
    assert list(counts.values()) == [3] * 120, counts


def expected_of(name, records):
    """Computes a job of examples/benchmark_jobs.py in plain Python."""

    def shown(millis):
        return str(builder_model.time_of(millis))

    if name != "stateful":
        return {
            (one["id"], one["value"] * (2 if name == "simple" else 4), one["timestamp"]): 1
            for one in records
            if one["id"] % 10 and (name == "simple" or one["value"] >= 0)
        }
    totals = collections.Counter()
    for one in records:
        begin = one["timestamp"] // 10_000 * 10_000
        totals[one["key"], shown(begin), shown(begin + 10_000)] += one["value"]
    return {(*key, total): 1 for key, total in totals.items()}


@pytest.mark.soak
@pytest.mark.parametrize("name", ["simple", "stateful", "chained"])
def test_a_benchmark_job_is_exact_although_a_task_manager_is_killed(site, name):
    records = [
        {"id": i, "key": f"k{i % 100}", "value": i % 97 - 9, "timestamp": BEGIN + i // 150 * 1000}
        for i in range(6000)
    ]
    expected = expected_of(name, records)
    source, local, sink = ({**site.kafka, "topic": f"t{time.time_ns()}_{i}"} for i in range(3))
    for table in (source, local, sink):
        site.broker.create(table["topic"], 4)
    benchmark_jobs.job_of(name, {**source, "idle": 3600}, sink).submit(
        site.node, runner=site.runner, parallel=4, interval=3, program=BINARY
    ).close()
    job = site.job_of(name)
    site.checkpoints(name, job, 1)  # Python has started
    site.send(source["topic"], records[:2000], 4)
    assert site.wait(name, lambda: status(site.cluster, name)["rows"] == 2000)
    assert site.wait(name, lambda: status(site.cluster, name)["rows_per_second"])
    # Each of the four subtasks has read one partition.
    vertex = f"{job}/vertices/{site.flink.ask(job)['vertices'][0]['id']}"
    assert len({one["taskmanager-id"] for one in site.flink.ask(vertex)["subtasks"]}) == 2
    metric = next(
        one["id"]
        for one in site.flink.ask(vertex + "/subtasks/metrics")
        if one["id"].startswith("AsyncCorrelate") and one["id"].endswith(".numRecordsIn")
    )
    assert site.flink.ask(f"{vertex}/subtasks/metrics?get={urllib.parse.quote(metric)}")[0]["min"]
    written = len(site.broker.read(sink["topic"], "read_uncommitted"))
    site.send(source["topic"], records[2000:4000], 4)
    wait_until(lambda: len(site.broker.read(sink["topic"], "read_uncommitted")) > written, WITHIN)
    site.flink.replace_manager()
    site.send(source["topic"], records[4000:], 4)
    benchmark_jobs.job_of(name, {**source, "stop": "latest"}, local).run(program=BINARY)
    site.send(source["topic"], [{**records[0], "timestamp": BEGIN + 99_000}] * 4, 4)
    found = site.result(name, job, lambda: site.rows(sink["topic"]), expected)
    assert site.wait(name, lambda: site.counts(job)["restored"])
    assert site.flink.ask(job + "/exceptions")["exceptionHistory"]["entries"]
    assert site.wait(name, lambda: not status(site.cluster, name).get("error"))
    site.cancel(name)
    assert found == site.rows(local["topic"]) == expected


def numbers_in(directory):
    return sorted(
        json.loads(line)["n"]
        for path in directory.glob("part-*")
        for line in path.read_text().splitlines()
    )


@pytest.mark.soak
def test_a_file_sink_is_exact_if_a_failure_follows_the_end_of_its_input(site):
    """The second query keeps the job running, until `cancel` takes a checkpoint. Flink may take an
    earlier one despite the long interval, even before the first row."""
    name = new_topic(site, [])
    source, sink = site.directory / f"{name}.json", site.directory / name
    source.write_text('{"n":1}\n{"n":2}\n')
    site.broker.create(f"{name}_out")
    submit(
        site.cluster,
        site.directory,
        name,
        f"""
      CREATE TABLE lines (n BIGINT) WITH (connector = 'file', path = '{source}');
      CREATE MATERIALIZED VIEW copy WITH (connector = 'file', path = '{sink}') AS FROM lines;
      CREATE TABLE {name} (n BIGINT) WITH ({site.topic});
      CREATE MATERIALIZED VIEW {name}_out WITH ({site.topic}) AS FROM {name};""",
        "--runner",
        site.runner,
        "--interval",
        "1h",
    )

    def has_written(since):
        """Also counts hidden files. A restart writes one again if a checkpoint has it."""
        return numbers_in(sink) or any(
            file.st_size >= source.stat().st_size and file.st_mtime >= since
            for file in map(pathlib.Path.stat, sink.glob("*"))
        )

    def has_restarted():  # until then, Flink refuses a savepoint
        return all(
            task["status"] == "FINISHED"
            or (task["status"] == "RUNNING" and task["start-time"] >= killed_at * 1000)
            for task in site.flink.ask(job)["vertices"]
        )

    job = site.job_of(name)
    assert site.wait(name, lambda: has_written(since=0))
    killed_at = time.time()
    for manager in list(site.flink.managers):
        site.flink.replace_manager(manager)
    if numbers_in(sink):
        seen_at = time.time() * 1000
        assert site.wait(name, lambda: site.counts(job)["completed"])  # Flink caches its responses
        assert any(
            one["status"] == "COMPLETED" and one["latest_ack_timestamp"] <= seen_at
            for one in site.flink.ask(job + "/checkpoints")["history"]
        )
    assert site.wait(name, lambda: has_written(since=killed_at) and has_restarted())
    site.cancel(name)
    assert numbers_in(sink) == [1, 2]


def script_with_state(site, name, has_file):
    """Returns a job with sums, a join and windows, whose function fails for the number 35."""
    return (
        function("checked(n BIGINT) RETURNS BIGINT", "return v[0] + 0 // (v[0] - 35)")
        + f"""
      CREATE TABLE {name} (n BIGINT, t TIMESTAMP)
        WITH ({site.topic}, timestamps = 's', watermark = 't', idle = 3600);
      CREATE MATERIALIZED VIEW e AS SELECT checked(n) AS n, t FROM {name};
      CREATE MATERIALIZED VIEW {name}_sums WITH ({site.topic}, key = 'k')
        AS SELECT n % 3 AS k, sum(n) AS total FROM e GROUP BY k;
      CREATE MATERIALIZED VIEW {name}_pairs WITH ({site.topic})
        AS SELECT b.n FROM e a JOIN e b ON a.n + 10 = b.n;
      CREATE MATERIALIZED VIEW {name}_windows WITH ({site.topic}) AS SELECT count(*) AS n
        FROM tumble(e, t, INTERVAL 35 SECOND) GROUP BY window_end;"""
        + has_file
        * f"""
      CREATE MATERIALIZED VIEW copy WITH (connector = 'file', path = '{site.directory / name}')
        AS SELECT n FROM e;"""
    )


@pytest.mark.soak
@pytest.mark.parametrize("has_file", [False, True])
def test_a_job_keeps_its_state_when_it_is_resumed_rescaled_or_repaired(site, has_file):
    name, sent = new_topic(site, []), []
    script = script_with_state(site, name, has_file)
    for sink in ("sums", "pairs", "windows"):
        site.broker.create(f"{name}_{sink}")

    def send():
        sent.extend(range(len(sent), len(sent) + 10))
        site.send(name, [{"n": n, "t": 35 + n} for n in sent[-10:]])

    def check(parallel):
        job = site.job_of(name, parallel)
        expected = [
            {str(k): (k, sum(sent[k::3])) for k in range(3)},
            {(n,): 1 for n in sent[10:]},
            {(35,): 1} if len(sent) > 35 else {},
        ]
        assert expected == site.result(
            name,
            job,
            lambda: [site.rows(f"{name}_{sink}") for sink in ("sums", "pairs", "windows")],
            expected,
        )
        return site.flink.ask(job + "/checkpoints")["latest"]["restored"]

    runner = site.runner + ",state=rocksdb"
    site.submit(name, script, "--failures-max", "0", runner=runner)
    send()
    check(2)
    site.cancel(name)
    send()
    assert quorate(site.cluster, "resume", name, "--parallel", "1").returncode == 0
    assert "savepoint-" in check(1)["external_path"]
    assert quorate(site.cluster, "rescale", name, "4").returncode == 0
    site.job_of(name, 4)
    send()
    assert "savepoint-" in check(4)["external_path"]
    send()
    wait_until(lambda: status(site.cluster, name)["state"] == "failed", WITHIN)
    error = status(site.cluster, name)["error"]
    assert "ZeroDivisionError" in error and "The arguments were: 35" in error, error
    # The repair changes the function from which two steps compute their keys.
    repair = (
        script.replace("0 //", "0 *"),
        "--from",
        name,
        "--keep-state",
        f"{name}_pairs,{name}_sums",
    )
    submit(site.cluster, site.directory, name, *repair, "--runner", site.runner)
    wait_until(lambda: "Submit it with ,state=rocksdb" in str(status(site.cluster, name)), WITHIN)
    site.submit(name, *repair, runner=runner)
    assert "chk-" in check(2)["external_path"]
    copied = site.result(
        name, site.job_of(name), lambda: numbers_in(site.directory / name), sent * has_file
    )
    site.cancel(name)
    assert copied == sent * has_file


@pytest.mark.soak
def test_the_state_in_rocksdb_is_twice_the_memory_of_the_task_managers(tmp_path):
    """Each key keeps 32 KiB of random text. Every 100th key is read again at the end."""
    keys, memory = 70_000, 2 * 512 << 20
    with open_site(tmp_path, SMALL_MANAGERS) as small:
        name = new_topic(small, [{"id": i, "size": 24_576} for i in range(keys)])
        small.broker.create("repeated")
        job = small.submit(
            name,
            function(
                "noise(size INT) RETURNS VARCHAR",
                "import base64, os; return base64.b64encode(os.urandom(v[0])).decode()",
            )
            + f"""
          CREATE TABLE {name} (id INT, size INT) WITH ({small.topic});
          CREATE MATERIALIZED VIEW repeated WITH ({small.topic}) AS SELECT id,
            length(max(noise(size))) AS n FROM {name} GROUP BY id HAVING count(*) = 2;""",
            "--failures-max",
            "0",
            runner=small.runner + ",state=rocksdb",
        )
        small.send(name, [{"id": i, "size": 0} for i in range(99, keys, 100)])
        expected = {(i, 32_768): 1 for i in range(99, keys, 100)}
        assert small.wait(name, lambda: len(small.rows("repeated")) == len(expected))
        small.checkpoints(name, job, 2)
        size = status(small.cluster, name)["state_bytes"]
        print(f"{size >> 20} MiB of state in task managers with {memory >> 20} MiB together")
        assert small.rows("repeated") == expected and size >= 2 * memory
