# SPDX-License-Identifier: Apache-2.0
"""Jobs give the same rows in a real Apache Flink with two task managers.

To run more random queries, with a first seed and a number of jobs:
PYTHONPATH=test/support:test/streams/helpers python test/streams/test_stream_flink.py SEED JOBS
"""

import collections
import contextlib
import itertools
import json
import pathlib
import random
import subprocess
import sys
import tempfile
import time

import httpx
import pytest
import redis

from flink_site import JAVA_OPTIONS, WITHIN, Site, new_topic, refusal_of, site
from random_queries import Events, RandomQuery
from stream_cluster import quorate, status, submit
from stream_engine import ENGINE, NEEDS_ENGINE, rows as rows_of, run
from waiting import wait_until

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "bench/streams"))
import flink

pytestmark = NEEDS_ENGINE
assert site  # a fixture

QUERIES_PER_JOB = 50


class FlinkEvents(Events):
    """The events are in topics with two partitions. For every fourth seed, b is a file."""

    BEGINS = [1_700_000_000_000]

    def __init__(self, seed, directory, topic):
        self.directory, self.topic = directory, topic
        self.files = [] if seed % 4 else [f"events_b_{seed}", f"kept_b_{seed}"]
        super().__init__(seed, 0, has_late=False, partitions=2)
        self.tables = self.tables.replace("changes.json", f"{directory}/changes_{seed}")
        (directory / f"changes_{seed}").write_text(self.changes)
        for name in self.files:
            (directory / name).write_text("\n".join(itertools.chain(*self.queues.pop(name))))

    def source(self, name):
        return (
            f"connector = 'file', path = '{self.directory}/{name}'"
            if name in self.files
            else f"{self.topic}, idle = 3600"
        )

    def sink(self, _):
        return self.topic


@pytest.mark.parametrize(
    "query, said",
    [
        ("SELECT k COLLATE nocase AS k FROM e EXCEPT SELECT k FROM e", "a collation in EXCEPT"),
        (
            "WITH c AS (FROM e LIMIT 3) SELECT a.k, b.n FROM c a JOIN c b USING (id)",
            "LIMIT without",
        ),
        ("SELECT k, count(*) AS n FROM e GROUP BY k LIMIT 3 OFFSET 1", "OFFSET without ORDER BY"),
        ("SELECT unnest([id, n]) FROM (FROM e LIMIT 3)", "LIMIT without ORDER BY over e"),
        ("SELECT unnest([id, n]) FROM (FROM e ORDER BY k LIMIT 3)", "LIMIT with possible ties"),
        ("SELECT unnest([id, n]) FROM (SELECT DISTINCT ON (k) * FROM e)", "DISTINCT ON with"),
        (
            "SELECT unnest([id, r]) FROM (SELECT id, row_number() OVER (ORDER BY k) AS r FROM e)",
            "a window function with possible ties",
        ),
        (
            "SELECT unnest([s, s]) FROM (SELECT string_agg(k, '-') AS s FROM e)",
            "string_agg() over e",
        ),
        (f"FROM e WHERE n < {10**38}", "the value 1000"),
        ("SELECT random() * n FROM e", "the expression (random() * "),
        ("SELECT get_key(k) FROM e", "get_key()"),
        ("SELECT count(*) FROM e GROUP BY [x]", "a key of the type DOUBLE[]"),
        ("FROM e ORDER BY [n] LIMIT 1", "an order by the type INTEGER[]"),
        ("SELECT i FROM e JOIN range(99999) r(i) ON i = id", "a fixed table of more than 1 MiB"),
        ("SELECT i FROM e JOIN range(33) r(i) ON i < id", "a join with more than 32 rows"),
        (
            "SELECT (SELECT max(n) FROM e WHERE k = a.k GROUP BY id) FROM e a",
            "a correlated subquery",
        ),
    ],
)
def test_a_query_that_flink_would_get_wrong_is_refused(query, said):
    topic = "WITH (connector = 'kafka', brokers = 'kafka:9092')"
    assert f"does not support {said}" in refusal_of(
        f"CREATE TABLE e ({COLUMNS}) {topic}; CREATE MATERIALIZED VIEW v {topic} AS {query};"
    )


def check_random_job(site, seed, refusals):
    """Returns how many queries were accepted. In the middle of its input, the job loses a task
    manager if the seed is odd, and is otherwise cancelled, and resumed with another parallelism."""
    events = FlinkEvents(seed, site.directory, site.topic)
    queries = []
    for number in range(QUERIES_PER_JOB):
        query = RandomQuery(events, f"result_{seed}_{number}")
        refusal = refusal_of(events.tables + query.script)
        refusals += [refusal] if refusal else []
        queries += [] if refusal else [query]
    for topic in [*events.queues, *(query.name for query in queries)]:
        site.broker.create(topic, 2 if topic in events.queues else 1)
    name = f"random{seed}"
    job = site.submit(name, events.tables + "".join(query.script for query in queries))
    for half in (0, 1):
        for topic, batches in events.queues.items():
            rows = [json.loads(line) for batch in batches for line in batch]
            site.send(topic, rows[16:] if half else rows[:16])
        if half and seed % 2:
            site.flink.replace_manager()
            assert site.wait(name, lambda: site.counts(job)["restored"])
        elif half:
            site.cancel(name)
            assert quorate(site.cluster, "resume", name, "--parallel", "1").returncode == 0
            job = site.job_of(name, 1)
        site.checkpoints(name, job, 3 if half else 2)

    def wrong():
        return [
            f"{query.script}has {found}\nnot {expected}"
            for query in queries
            for expected in [dict(collections.Counter(query.rows))]
            if (found := site.rows(query.name)) != expected
        ]

    differences = site.result(name, job, wrong, [])
    site.cancel(name)
    assert not differences, f"seed {seed}:\n" + "\n\n".join(differences)
    print(
        f"seed {seed}: all {len(queries)} accepted queries of {QUERIES_PER_JOB} were right"
        + ", with a killed task manager" * (seed % 2),
        flush=True,
    )
    return len(queries)


@pytest.mark.soak
def test_random_queries_give_correct_results_or_are_refused(site):
    first = random.randrange(1 << 28)
    accepted = sum(check_random_job(site, seed, []) for seed in range(first, first + 4))
    assert accepted > QUERIES_PER_JOB


COLUMNS = "id BIGINT, k VARCHAR, n INT, x DOUBLE, m DECIMAL(10, 2), t TIMESTAMP"
VALUES = """n + 1, n * id, -n, n / 2, n // 2, n % 3, abs(n), x / n, x * 2 - 1, round(x), floor(x),
  ceil(x), x::BIGINT, m * 3, m * m, m + n, round(m), floor(m), m::INT, m::DOUBLE, n::VARCHAR,
  k || 'it''s é', length(k), lower(k), k LIKE 'a%', k LIKE '%b', k LIKE '%''%', k < 'b', k = 'a',
  n IN (1, 2, NULL), n NOT IN (1, 2), n BETWEEN 1 AND 3, n IS DISTINCT FROM 2, coalesce(n, 7),
  nullif(n, 2), CASE WHEN n > 0 THEN 'a' ELSE 'long' END, NOT (n > 1 OR x < 0), t,
  year(t), month(t), day(t), hour(t), minute(t), second(t), t::DATE, date_trunc('hour', t),
  epoch_ms(t), epoch_ms(id), t + INTERVAL 36 HOUR, t - INTERVAL 1500 MILLISECOND,
  t > TIMESTAMP '2026-01-01 10:00:09.0005', k < 'Ａ'"""
VIEWS = """CREATE VIEW whole AS FROM e WHERE id % 3 > 0;
  CREATE VIEW twice AS FROM e UNION ALL SELECT * REPLACE (-id AS id) FROM e;
  CREATE TABLE names AS SELECT i::INT AS n, 'name ' || i AS name FROM range(32) r(i);"""
# Each query has the options of its sink.
QUERIES = {
    "values": ("", f"SELECT {VALUES} FROM e WHERE id < 50"),
    "history": (
        "",
        "SELECT u, year(u), day(u), hour(u), second(u), u::DATE, epoch_ms(u), "
        "date_trunc('hour', u) FROM (SELECT epoch_ms(id * -987654321987) AS u FROM e)",
    ),
    "zeros": ("", "SELECT x * 0, count(*) FROM e GROUP BY ALL"),
    "named": (
        "",
        "SELECT id, name, n NOT IN (SELECT n FROM names WHERE n < 2) "
        "FROM e LEFT JOIN names USING (n)",
    ),
    "ties": (
        "",
        "SELECT id, lag(id, 2, 99) OVER w, lag(t) OVER w, dense_rank() OVER v, rank() "
        "OVER v FROM twice WINDOW w AS (PARTITION BY k ORDER BY t, id), "
        "v AS (ORDER BY t)",
    ),
    "as_of": ("", "SELECT a.id, b.* FROM e a ASOF LEFT JOIN e b ON a.n = b.n AND a.t > b.t"),
    "matches": (
        "",
        "SELECT id, v FROM e LEFT JOIN (VALUES (1, 'x'), (1, 'y'), (2, NULL)) f(n, v) "
        "USING (n) UNION ALL VALUES (-1, 'z')",
    ),
    "earlier": (
        "",
        "SELECT id, avg(m) OVER (PARTITION BY k ORDER BY t "
        "ROWS BETWEEN 3 PRECEDING AND 1 PRECEDING) FROM e",
    ),
    "next": ("", "SELECT k, lead(k) OVER (ORDER BY sum(id), k) FROM e GROUP BY k"),
    "joined": ("", "SELECT k, string_agg(k, '-') FROM e GROUP BY k"),
    "totals": (
        ", key = 'k'",
        "SELECT k, sum(n) AS total, avg(n), sum(m), max(t), "
        "bool_or(n > 2) FROM e WHERE k > '' GROUP BY ALL "
        "HAVING count(*) < 4 OR k > 'a'",
    ),
    "top": (", key = 'id'", "SELECT id, x FROM e ORDER BY x DESC, id LIMIT 3"),
    "winner": ("", "SELECT DISTINCT ON (k) k, id FROM e ORDER BY n, id"),
    "nothing": ("", "SELECT count(*), sum(n) FROM e WHERE id < 0"),
    "sliding": (
        "",
        "SELECT k, window_start, count(DISTINCT n) FROM hop(e, t, INTERVAL 5 SECOND, "
        "INTERVAL 10 SECOND) GROUP BY ALL",
    ),
    "sessions": (
        "",
        "SELECT k, date_trunc('second', window_end), count(*) "
        "FROM session(whole, t, INTERVAL 7 SECOND, k) GROUP BY k, window_end",
    ),
    "best": (
        "",
        "WITH c AS (SELECT k, window_end, sum(id) AS s "
        "FROM tumble(e, t, INTERVAL 10 SECOND) GROUP BY ALL) FROM c "
        "QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY s DESC, k) = 1",
    ),
    "ranks": (
        "",
        "FROM (SELECT id, rank() OVER (PARTITION BY window_end ORDER BY n % 2) AS place "
        "FROM tumble(e, t, INTERVAL 10 SECOND)) WHERE place < 5",
    ),
    "nested": (
        "",
        "WITH c AS (SELECT window_end AS u, count(*) AS s "
        "FROM tumble(e, t, INTERVAL 5 SECOND) GROUP BY ALL) SELECT window_end, max(s), "
        "count(*) FROM tumble(c, u, INTERVAL 10 SECOND) GROUP BY ALL",
    ),
    "running": (
        "",
        "SELECT id, sum(n) OVER (PARTITION BY k ORDER BY t "
        "RANGE INTERVAL 12 SECOND PRECEDING) FROM whole",
    ),
    "first": ("", "SELECT id FROM e QUALIFY row_number() OVER (PARTITION BY k ORDER BY t) = 1"),
    "kept": ("", "SELECT a.id, b.id, a.t, b.t FROM e a JOIN e b ON a.id = b.id + 1"),
    "members": (
        "",
        "SELECT id, n IN (SELECT n FROM e WHERE id < 2), n NOT IN (SELECT n FROM e "
        "WHERE id < 4), n IN (SELECT n FROM e WHERE id < 0) FROM e",
    ),
    "scalars": (
        "",
        "SELECT id, (SELECT count(*) FROM e WHERE n = a.n + 1), "
        "(SELECT max(id) FROM e WHERE k < a.k) FROM e a",
    ),
    "unpaid": (
        "",
        "SELECT id FROM e a WHERE NOT EXISTS (FROM e b WHERE b.n = a.n AND b.id > a.id "
        "AND b.t BETWEEN a.t AND a.t + INTERVAL 7 SECOND)",
    ),
}


@pytest.mark.soak
def test_flink_over_tls_gives_the_same_results_as_the_native_engine(site):
    """The reference is the engine itself, which reads the same topic."""
    site.broker.create("e", 2)
    site.send(
        "e",
        [
            {
                "id": i,
                "k": ["a", "a ", "ΟΔΟΣ İb", "😀'", "", None][i % 11 % 6],
                "n": [1, 2, -7, None, 3, 0][i % 6],
                "x": i * 0.25 - 3,
                "m": i * 0.25 - 2.5,
                "t": f"2026-01-01T10:00:{i:02}" + [".000750Z", "", ".5"][i % 3],
            }
            for i in range(44)
        ],
    )
    secure = f"""connector = 'kafka', brokers = '{site.broker.secure_address}', settings =
      'security.protocol=SASL_SSL; sasl.mechanism=PLAIN; sasl.username=job; sasl.password=secret;
       ssl.ca.location={site.directory}/ca.pem'"""

    def script(prefix):
        text = f"""CREATE TABLE e ({COLUMNS}) WITH ({secure}, stop = 'latest', idle = 3600,
                     keep = '1 minute', watermark = 't - INTERVAL 1 SECOND');"""
        text += VIEWS
        for name, (options, query) in QUERIES.items():
            site.broker.create(prefix + name)
            text += f"CREATE MATERIALIZED VIEW {prefix}{name} WITH ({secure}{options}) "
            text += f"AS {query};\n"
        return text

    (site.directory / "local.sql").write_text(script("local_"))
    subprocess.run([ENGINE, "run", site.directory / "local.sql"], check=True, timeout=WITHIN)
    site.submit("same", script("flink_"))
    assert site.wait("same", lambda: status(site.cluster, "same")["state"] == "finished")
    for name in QUERIES:
        assert site.rows("flink_" + name) == site.rows("local_" + name) != {}, name

    (site.directory / "copy.sql").write_text(f"""
      CREATE TABLE totals (k VARCHAR PRIMARY KEY, total BIGINT)
        WITH ({site.topic}, topic = 'flink_totals', changes = 'upsert', stop = 'latest');
      CREATE MATERIALIZED VIEW total WITH (connector = 'keys', value = 'total') AS FROM totals;""")
    port = site.cluster.nodes[1].resp
    subprocess.run(
        [ENGINE, "run", "--cluster", f"127.0.0.1:{port}", site.directory / "copy.sql"],
        check=True,
        timeout=WITHIN,
    )
    with redis.Redis(port=port, decode_responses=True) as client:
        assert {key: int(client.get(key)) for key in client.keys("total:*")} == {
            f"total:{key}": row[1] for key, row in site.rows("local_totals").items()
        }


@pytest.mark.soak
def test_change_events_replace_rows_by_their_key(site):
    site.broker.create("changes")
    site.broker.create("current")
    site.producer.send("changes", key=b'{"id": 2}')
    for operation, before, after in [
        ("r", None, 1),
        ("c", None, 2),
        ("c", None, 2),
        ("u", 1, 3),
        ("c", None, 4),
        ("d", 4, None),
        ("c", None, 5),
    ]:
        event = json.dumps(
            {
                "op": operation,
                "before": before and {"id": before},
                "after": after and {"id": after, "m": "M"},
            }
        )
        if operation == "u":
            event = f'{{"schema": {{"fields": [{{"op": 1}}]}}, "payload": {event}}}'
        event = event.replace('"before": null, ', "") if after == 5 else event
        site.producer.send("changes", event.replace('"M"', "1234567890123456.01").encode())
    site.producer.send("changes", key=b'{"schema": {}, "payload": {"id": 4}}')
    site.producer.send("changes", key=b'{"id": 5}').get()  # compaction has removed its delete event
    job = site.submit(
        "changes",
        f"""
      CREATE TABLE changes (id BIGINT PRIMARY KEY, m DECIMAL(18, 2), unused INT)
        WITH ({site.topic}, format = 'debezium');
      CREATE MATERIALIZED VIEW current WITH ({site.topic}, key = 'id')
        AS SELECT id, m - floor(m) AS cents FROM changes WHERE m > 0;""",
    )
    expected = {"2": (2, 0.01), "3": (3, 0.01)}
    site.result("changes", job, lambda: site.rows("current"), expected)
    site.cancel("changes")
    assert site.rows("current") == expected


@pytest.mark.soak
def test_an_idle_partition_does_not_keep_windows_open(site):
    script = ""
    for name, idle in [("brief", 1), ("patient", 3600)]:
        site.broker.create(name, 2)
        site.broker.create(f"{name}_out")
        for second in (11, 12, 25):
            site.send(name, [{"t": second}])  # the second partition stays empty
        script += f"""
          CREATE TABLE {name} (t TIMESTAMP)
            WITH ({site.topic}, timestamps = 's', watermark = 't', idle = {idle});
          CREATE MATERIALIZED VIEW {name}_out WITH ({site.topic}) AS SELECT count(*) AS n
            FROM tumble({name}, t, INTERVAL 10 SECOND) GROUP BY window_end;"""
    job = site.submit("idle", script)
    site.result("idle", job, lambda: site.rows("brief_out"), {(2,): 1})
    site.checkpoints("idle", job, 3)
    site.cancel("idle")
    assert (site.rows("brief_out"), site.rows("patient_out")) == ({(2,): 1}, {})


@pytest.mark.soak
def test_a_slow_partition_loses_no_rows_and_status_explains_the_wait(site):
    def send(partition, *seconds):
        for second in seconds:
            site.producer.send("slow", b'{"t": %d}' % second, partition=partition).get()

    site.broker.create("slow", 2)
    site.broker.create("slow_out")
    send(0, 11, 25)
    job = site.submit(
        "slow",
        f"""
      CREATE TABLE slow (t TIMESTAMP) WITH ({site.topic}, timestamps = 's', watermark = 't');
      CREATE MATERIALIZED VIEW slow_out WITH ({site.topic}) AS SELECT count(*) AS n
        FROM tumble(slow, t, INTERVAL 10 SECOND) GROUP BY window_end;""",
    )

    def status_says(text):
        return text in quorate(site.cluster, "status", "slow").stdout

    site.checkpoints("slow", job, 4)
    assert site.rows("slow_out") == {}
    assert site.result("slow", job, lambda: status_says("event time has not started"), True)
    send(1, 12, 26)
    assert site.result("slow", job, lambda: site.rows("slow_out"), {(2,): 1}) == {(2,): 1}
    send(1, 13)
    assert site.result("slow", job, lambda: status_says("late or have no event time: 1,"), True)
    assert not status_says("event time has not started")
    site.cancel("slow")


@pytest.mark.soak
def test_status_says_that_a_job_lacks_slots_and_a_rescale_starts_it(site):
    name = new_topic(site, [{"n": 7}])
    site.broker.create(f"{name}_out")
    submit(
        site.cluster,
        site.directory,
        name,
        f"""
      CREATE TABLE {name} (n INT) WITH ({site.topic});
      CREATE MATERIALIZED VIEW {name}_out WITH ({site.topic}, key = 'n')
        AS SELECT n, count(*) FROM {name} GROUP BY n;""",
        "--runner",
        site.runner,
        "--parallel",
        str(site.flink.slots + 1),
    )
    assert "free task slots" in site.wait(name, lambda: status(site.cluster, name).get("error"))
    assert quorate(site.cluster, "rescale", name, "2").returncode == 0
    assert site.wait(name, lambda: site.rows(f"{name}_out")) == {"7": (7, 1)}
    assert site.wait(name, lambda: not status(site.cluster, name).get("error"))
    site.cancel(name)


@pytest.mark.soak
@pytest.mark.parametrize("seconds, total", [(1, 2), (3600, 3)])
def test_a_running_sum_resets_when_its_state_ttl_expires(site, seconds, total):
    name = f"ttl{seconds}"
    site.broker.create(name)
    site.broker.create(f"{name}_out")
    site.submit(
        name,
        f"""
      CREATE TABLE {name} ({COLUMNS})
        WITH ({site.topic}, timestamps = 's', watermark = 't', state_ttl = '{seconds} seconds');
      CREATE MATERIALIZED VIEW {name}_out WITH ({site.topic}, key = 'k')
        AS SELECT k, sum(n) AS total FROM {name} GROUP BY k;""",
    )
    site.send(name, [{"k": "a", "n": 1, "t": 1}])
    first = site.wait(name, lambda: site.rows(f"{name}_out"))
    time.sleep(2)
    site.send(name, [{"k": "a", "n": 2, "t": 3}])
    site.wait(name, lambda: site.rows(f"{name}_out") != first)
    site.cancel(name)
    assert [first, site.rows(f"{name}_out")] == [{"a": ("a", 1)}, {"a": ("a", total)}]


@pytest.mark.soak
def test_flink_formats_json_in_a_text_column_like_the_native_engine(site):
    """Flink keeps the spelling of a float, so these are spelled as the engine does it."""
    chance = random.Random(1)
    floats = [10 ** chance.uniform(-3, 12) for _ in range(2000)]
    values = [
        '{"b": 1.5, "a": [0, -0.0, true]}',
        "1.50",
        '""',
        '[{"a": null, "A": {"a": {}}}, {"a": 123456789012345678901234567890}]',
        r'{"a:\"": "é \n/😀:\\u"}',
        r'"\u00e9\u001f\u007f\/\ud83d\ude00\u003a\\"',
        json.dumps(floats + [2.0**n for n in range(-9, 23)]),
        json.dumps('{"a": 1, "a": 2}' * 5000),
    ]
    path = site.directory / "texts.json"
    path.write_text("".join(f'{{"o": {{"k": "}}"}}, "k": {value}}}\n\n' for value in values))
    source = f"CREATE TABLE e (k VARCHAR) WITH (connector = 'file', path = '{path}');"
    site.broker.create("texts")
    site.submit("texts", source + f"CREATE MATERIALIZED VIEW texts WITH ({site.topic}) AS FROM e;")
    assert site.wait("texts", lambda: status(site.cluster, "texts")["state"] == "finished")
    assert site.rows("texts") == dict.fromkeys(rows_of(run(site.directory, source + "FROM e")), 1)


def error_of(site, options, row, value, failures_max=0):
    """Waits until a job over one message has failed, and returns the errors that Flink has seen."""
    name = f"bad{time.time_ns()}"
    site.broker.create(name, 2)
    site.broker.create(f"{name}_out")
    job = site.submit(
        name,
        f"""
      CREATE TABLE {name} ({COLUMNS}{", PRIMARY KEY (id)" * ("debezium" in options)})
        WITH ({site.topic}, {options});
      CREATE MATERIALIZED VIEW {name}_out WITH ({site.topic})
        AS SELECT {value} AS v FROM {name};""",
        "--failures-max",
        str(failures_max),
    )
    site.send(name, [row])
    try:
        wait_until(lambda: status(site.cluster, name)["state"] == "failed", within=WITHIN)
    finally:
        quorate(site.cluster, "cancel", name)
    assert not site.broker.read(f"{name}_out", "read_uncommitted"), "a wrong row was written"
    return str(site.flink.ask(job + "/exceptions")["exceptionHistory"]["entries"])


@pytest.mark.soak
def test_a_job_that_keeps_failing_is_reported_as_failed(site):
    assert "2026-02-30 10:00:00 does not fit" in error_of(
        site, "format = 'json'", {"t": "2026-02-30 10:00:00"}, "t", failures_max=2
    )


@pytest.mark.soak
@pytest.mark.parametrize(
    "row, said",
    [
        ({"id": None}, "has the whole key"),
        ({"k": "__debezium_unavailable_value"}, "unchanged value"),
    ],
)
def test_a_change_event_without_a_value_fails_the_job(site, row, said):
    event = {"op": "c", "before": None, "after": {"id": 1, **row}}
    assert said in error_of(site, "format = 'debezium'", event, "k")


@pytest.mark.soak
@pytest.mark.parametrize(
    "row, value, said",
    [
        ({"id": 1 << 62}, "id * 2", "long overflow"),
        ({"id": 1 << 31}, "id::INT", "2147483648 does not fit"),
        ({"m": 99.96}, "m::DECIMAL(3, 1)", "does not fit the type DECIMAL(3,1)"),
        ({"id": 1 << 62}, "id::HUGEINT * id * id", "does not fit the type HUGEINT"),
        ({"x": "NaN"}, "max(x) OVER (ORDER BY t)", "cannot use NaN"),
        ({"k": "seven"}, "k::INT", "Could not convert string"),
        ({"n": 1.5}, "n", "1.5 does not fit"),
        ({"m": "1.00000000000000000001"}, "m", "does not fit"),
        ({"t": None}, "count(*) OVER (ORDER BY t)", "needs an event time"),
        ({"t": -5}, "count(*) OVER (ORDER BY t)", "after the start of 1970"),
        ({"t": 1.0005}, "count(*) OVER (ORDER BY t)", "in whole milliseconds"),
    ],
)
def test_a_value_that_flink_would_get_wrong_fails_the_job(site, row, value, said):
    assert said in error_of(site, "timestamps = 's', watermark = 't'", {"t": 1, **row}, value)


@pytest.mark.soak
def test_a_message_with_a_duplicate_field_fails_the_job(site):
    assert "k occurs twice" in error_of(site, "format = 'json'", '{"k": "a", "k": "b"}', "k")


@pytest.mark.soak
def test_the_local_flink_detects_a_killed_task_manager_and_replaces_it(site, tmp_path):
    """The timeout for heartbeats is too long to be the cause."""

    def managers():
        return {one["id"] for one in local.ask("/taskmanagers")["taskmanagers"]}

    assert site  # skips this test without Flink
    with flink.Flink(
        tmp_path, 1, flink.LOCAL_SETTINGS + "heartbeat.timeout: 1 d\n", JAVA_OPTIONS
    ) as local:
        killed, begin = managers(), time.monotonic()
        local.managers[0].kill()
        wait_until(lambda: not managers() & killed, within=WITHIN)
        print(f"Flink has noticed after {time.monotonic() - begin:.1f} s")
        local.replace_dead_managers()
        wait_until(lambda: local.free_slots() == local.slots, within=WITHIN)


@pytest.mark.soak
def test_the_local_flink_accepts_no_upload_from_a_web_page(site, tmp_path):
    assert site  # skips this test without Flink
    with flink.Flink(tmp_path, 1, flink.LOCAL_SETTINGS, JAVA_OPTIONS) as local:
        response = httpx.post(
            f"http://127.0.0.1:{local.rest}/jars/upload",
            files={"jarfile": ("any.jar", b"")},
            headers={"Origin": "https://attacker.example"},
            timeout=WITHIN,
        )
        assert response.status_code == 400 and "POST request not allowed" in response.text
        allowed = httpx.get(f"http://127.0.0.1:{local.rest}/overview", timeout=WITHIN).headers
        assert allowed["Access-Control-Allow-Origin"] != "*"


def main(first, jobs):
    refusals = []
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        made = Site(pathlib.Path(directory), stack)
        right = sum(check_random_job(made, seed, refusals) for seed in range(first, first + jobs))
    print(f"{right} of {jobs * QUERIES_PER_JOB} queries were accepted, and all of them were right")
    for reason, count in collections.Counter(one[:80] for one in refusals).most_common():
        print(f"{count:5} {reason}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
