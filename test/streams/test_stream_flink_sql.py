# SPDX-License-Identifier: Apache-2.0
"""Everyday SQL and messy messages give the same rows in a real Apache Flink as in the engine."""

import collections
import json
import random
import subprocess

import pytest

from flink_site import WITHIN, assert_same_rows, new_topic, refusal_of, site
from stream_cluster import status
from stream_engine import ENGINE, NEEDS_ENGINE

pytestmark = NEEDS_ENGINE
assert site  # a fixture

BEGIN = 1_772_323_200_000
COLUMNS = """id BIGINT, s VARCHAR, number VARCHAR, day VARCHAR, doc VARCHAR, x DOUBLE, f FLOAT,
  m DECIMAL(10, 2), t TIMESTAMP, u TIMESTAMP, d STRUCT(a BIGINT, geo STRUCT(lat DOUBLE)),
  l VARCHAR[], k VARCHAR AS (_key), sent AS (_timestamp)"""
FIXED = """CREATE TABLE fixed AS
  SELECT i AS id, i * 2 AS v, 'é"' || i AS name FROM range(200) r(i);"""
WINDOW = "FROM tumble(e, t, INTERVAL 1 MINUTE) GROUP BY window_end"
SLIDING = "OVER (PARTITION BY id % 3 ORDER BY t RANGE INTERVAL 20 SECOND PRECEDING)"

# The functions of the table in kernel/flink/expression.cc, with arguments at their limits.
MAPPED = [
    "upper(s), lower(s), trim(s), length(s), md5(s), concat(s, '-', s), s || '-'",
    "substr(s, 1, 3), substr(s, id % 9 - 4), substring(s, id % 17 - 8, id % 7 - 3)",
    "left(s, id % 9 - 4), right(s, id % 9 - 4), replace(s, 'a', 'b'), replace(s, '', 'b')",
    "s LIKE 'a%', ends_with(s, 'y'), s > 'Ａ', coalesce(s, 'none'), greatest(s, 'b')",
    "round(x, 2), round(x, -1), round(x), round(m, 1), round(m, -1), round(-m), ceil(m), abs(x)",
    "sqrt(x), ln(x), log10(x), exp(x / 9), greatest(x, 0), least(id, 9, NULL), least(t, u)",
    "CASE WHEN x > 1 THEN 1 ELSE 0 END, sqrt(x) > 2, sqrt(x) = sqrt(x), x IN (0, 1.5), f, f > 1",
    "(id - 30) // 7, (id - 30) % 7, m * m - id, TRY_CAST(id * 3 AS TINYINT), t::VARCHAR",
    "date_diff('second', t, u), date_diff('day', u, t), epoch(t), epoch_ms(u) - epoch_ms(t)",
    "dayofweek(u), hour(t), date_trunc('day', u), epoch_us(u), u::DATE::TIMESTAMP",
    "d.a, d.geo, {'a': id, 'b': [x, NULL], 'c': {'t': t, 'm': m}}, l, k, epoch_ms(sent) > 0",
]
# DuckDB computes these inside Flink.
UNMAPPED = [
    "split_part(s, '/', 2), regexp_extract(s, '[0-9]+'), regexp_matches(s, '^a'), "
    "regexp_replace(s, 'a', 'b'), s LIKE '/p/%/buy', s ILIKE 'a%', power(x, 2), x::VARCHAR",
    "number::BIGINT, TRY_CAST(s AS DOUBLE), doc ->> '$.a', doc::JSON -> 'b', hash(id), u - t",
    "strftime(t, '%Y-%m-%d'), strptime(day, '%d.%m.%Y'), u::VARCHAR::TIMESTAMP, "
    "date_trunc('month', u), u + INTERVAL 1 MONTH, to_timestamp(id), u::TIME, encode(s)",
    "[upper(one) || id FOR one IN l IF one > ''], list_sum([d.a, id]), MAP {id: x}, l[1], "
    "l = ['a'], (id, s)",
    "CASE WHEN s SIMILAR TO '[0-9]+' THEN s::INT END",
]
AGGREGATES = """count(DISTINCT s), sum(x), avg(x), stddev(x), var_pop(m), median(x),
  approx_count_distinct(s), arg_max(s, t), arg_min(d, u), first(s ORDER BY t DESC, id),
  last(x ORDER BY s, id), string_agg(s, '>' ORDER BY t), list(DISTINCT id % 4 ORDER BY id % 4),
  quantile_cont(m, [0.1, 0.9]) FILTER (id % 2 = 0), count_if(x > 50), sum(DISTINCT id % 5),
  corr(x, id), max(l), histogram(id % 2), median(x) FILTER (id < 0), count_if(d.a > 999)"""
QUERIES = [
    *(f"SELECT id, {values} FROM e" for values in MAPPED + UNMAPPED),
    f"SELECT window_end, {AGGREGATES} {WINDOW}",
    f"SELECT window_end, approx_quantile(id // 100 + 0.5, 0.99) {WINDOW}",
    "SELECT id % 3 AS g, median(x), arg_max(s, t), stddev_pop(x) FROM e GROUP BY g",
    "SELECT median(x), stddev(x), arg_max(s, t) FROM e WHERE id < 0",
    "SELECT window_end, split_part(s, '/', 2) AS p, stddev(x), median(id) FROM hop(e, t, "
    "INTERVAL 30 SECOND, INTERVAL 1 MINUTE) WHERE regexp_matches(s, 'a|b') GROUP BY ALL",
    "SELECT k, window_end, max(reverse(s)), first(s ORDER BY t), median(x) "
    "FROM session(e, t, INTERVAL 9 SECOND, k) GROUP BY k, window_end",
    f"SELECT id, avg(x) {SLIDING}, sum(CASE WHEN id < 3 THEN 1e30 ELSE x END) {SLIDING}, "
    f"median(x) {SLIDING}, first_value(s) {SLIDING} FROM e",
    "SELECT id, last_value(s IGNORE NULLS) OVER (PARTITION BY k ORDER BY t ROWS 2 PRECEDING), "
    "lag(d) OVER (PARTITION BY k ORDER BY t) FROM e",
    "SELECT id, unnest(l) FROM e",
    "SELECT window_end, one, count(*) FROM (SELECT window_end, unnest(l) AS one "
    "FROM tumble(e, t, INTERVAL 1 MINUTE)) WHERE one <> 'a' GROUP BY ALL",
    "SELECT id FROM (FROM e WHERE s SIMILAR TO '[0-9]+') WHERE s::INT > 1",
    "SELECT l, count(*) FROM e GROUP BY l",
    "SELECT a.id, b.id FROM e a LEFT JOIN e b ON a.k = b.k AND b.t BETWEEN a.t AND "
    "a.t + INTERVAL 9 SECOND AND levenshtein(a.s, b.s) > 3",
    "SELECT a.id, b.id FROM e a JOIN (FROM e WHERE s ILIKE '%A%') b ON a.k[2] = b.k[-1] "
    "WHERE levenshtein(a.s, b.s) > 7",
    "SELECT e.id, v, name FROM e JOIN fixed ON fixed.id = e.id * 4",
    "SELECT d.a IN (SELECT id FROM fixed), d.a IN (SELECT nullif(v, 4) FROM fixed), id FROM e",
    "SELECT window_end, count(name) FROM tumble(e, t, INTERVAL 1 MINUTE) w "
    "LEFT JOIN fixed ON w.id = v AND name LIKE '%1%' GROUP BY ALL",
    "SELECT e.id, name FROM e FULL JOIN fixed USING (id)",
]


def to_nine_digits(rows):
    def rounded(value):
        if isinstance(value, tuple):
            return tuple(map(rounded, value))
        return float(f"{value:.9g}") if isinstance(value, float) else value

    counts = collections.Counter()
    for row, count in rows.items():
        counts[rounded(row)] += count
    return counts


def views(topic, prefix, queries):
    return "".join(
        f"CREATE MATERIALIZED VIEW {prefix}{number} WITH ({topic}) AS {query};\n"
        for number, query in enumerate(queries)
    )


def everyday_script(topic, source, prefix, queries):
    return (
        FIXED
        + f"""CREATE TABLE e ({COLUMNS}) WITH ({topic}, topic = '{source}', idle = 3600,
      stop = 'latest', on_error = 'skip', timestamps = 'ms', settings = 'client.id=shop',
      watermark = 't - INTERVAL 5 SECOND');"""
        + views(topic, prefix, queries)
    )


def everyday_topic(site):
    chance = random.Random(1)
    texts = ["a", " Ab ", "/p/7/buy", "12", "ΟΔΟΣ İß😀y\u00a0", "", None, "it's \"\\\n"]
    name = new_topic(site, ['{"id": 5, "d": {', '{"id": 1.5}', "[]"])
    for i in range(70):
        row = {
            "id": i,
            "s": texts[i % 8],
            "number": f" {i}",
            "day": f"{i % 28 + 1}.02.2026",
            "doc": {"a": f"é{i}", "b": [i, None]},
            "x": chance.uniform(-20, 90),
            "f": chance.random() * 2,
            "m": f"{chance.uniform(-99, 99):.2f}",
            "t": BEGIN + 2_345 * i,
            "u": chance.randrange(-BEGIN, BEGIN) + 0.5,
            "d": {"a": i * 5 if i % 4 else None, "geo": {"lat": chance.uniform(-90, 90)}},
            "l": texts[i % 5 : i % 9],
        }
        row = {
            key: value for key, value in row.items() if key in ("id", "t") or chance.random() < 0.9
        }
        site.producer.send(name, json.dumps(row).encode(), b"k%d" % (i % 7 % 4), partition=i % 2)
    site.producer.flush()
    return name


def test_everyday_sql_is_accepted():
    topic = "connector = 'kafka', brokers = 'kafka:9092'"
    assert not refusal_of(everyday_script(topic, "e", "v", QUERIES))


@pytest.mark.soak
def test_everyday_sql_gives_the_same_rows(site):
    name = everyday_topic(site)
    found = assert_same_rows(
        site,
        name,
        lambda prefix: everyday_script(site.topic, name, prefix, QUERIES),
        range(len(QUERIES)),
        to_nine_digits,
    )
    assert not [QUERIES[number] for number, rows in found.items() if not rows]


MESSY_COLUMNS = """id BIGINT, "user" STRUCT(geo STRUCT(country VARCHAR, lat DOUBLE)), n TINYINT,
  items STRUCT(sku VARCHAR, qty BIGINT)[], tags MAP(VARCHAR, INT), j JSON, b BOOLEAN, day DATE,
  t TIMESTAMP, z TIMESTAMPTZ, m DECIMAL(20, 2), x DOUBLE, code UUID, big UBIGINT, s VARCHAR,
  c INT AS (s::INT), pause INTERVAL"""
MESSY_FIELDS = {
    "user": [
        '{"geo": {"lat": 84.41104803876607, "Country": "DE"}}',
        '{"geo": null}',
        "{}",
        "5",
        '{"geo": {"lat": "north"}}',
        '{"geo": []}',
    ],
    "items": ['[{"sku": "a", "qty": 2}, {"qty": 3}, null]', "[]", "{}", '[{"qty": 1.5}]'],
    "n": ["1.0", '"7"', "1e2", "128", "1.5", "true", '"x"', "[1]", '""', "1e999999999"],
    "N": ["3"],
    "tags": ['{"a": 1, "b": null}', '{"a": "x"}', "[]"],
    "j": ['{"a": [1, "é"]}', '"text"', "7"],
    "b": ["true", "0", '"false"', "2", '"maybe"'],
    "day": ['"2026-02-28"', '"2026-02-30"', '"2026-02"', '"2026-02-28 10:00:00"', '"2026/1/2"'],
    "t": [
        '"2026-01-01T10:00:00.123456789+05:30"',
        '"2026-01-01 10:00"',
        '"2026-01-01"',
        "17",
        '"2026-01-01 10:00:00 America/New_York"',
        '"2026-02-30 10:00:00"',
    ],
    "z": ['"2026-01-01T10:00:00-03"'],
    "m": ["1234567890123456.01", '"1.5"', "1.005", "1e18"],
    "x": ["0.30000000000000004", "1e-320", '"NaN"', '"-inf"', "true", '"1f"', "-0.0"],
    "code": ['"A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"', '"a0eebc999c0b4ef8bb6d6bb9bd380a11"', '"a"'],
    "big": ["18446744073709551615", "18446744073709551616", "-1"],
    "s": ["12", '"x"'],
    "pause": ['"90 minutes"', '"soon"'],
}


@pytest.mark.soak
def test_the_same_messages_are_read_or_skipped(site):
    fields = [f'"{name}": {value}' for name, values in MESSY_FIELDS.items() for value in values]
    name = new_topic(
        site,
        [
            *(f'{{"id": {i}, {field}}}' for i, field in enumerate(fields)),
            '{"id": -1, "user": {',
            '{"id": -2} {}',
            "null",
            "7",
            "",
            "\0\0\0\0{}",
        ],
    )
    site.producer.send(name, b'{"id": -3, "s": "\xff"}').get()
    queries = [
        "FROM m",
        """SELECT id, coalesce("user".geo.country, '?') AS country,
      coalesce(list_sum([i.qty for i in items]), 0)::BIGINT AS qty FROM m""",
    ]
    found = assert_same_rows(
        site,
        name,
        lambda prefix: (
            f"""CREATE TABLE m ({MESSY_COLUMNS}) WITH ({site.topic},
          topic = '{name}', stop = 'latest', on_error = 'skip');"""
            + views(site.topic, prefix, queries)
        ),
        range(2),
    )
    assert len(fields) // 3 < len(found[0]) < len(fields) * 2 // 3


@pytest.mark.soak
def test_upserts_replace_and_delete_rows(site):
    name = new_topic(site, [])
    for key, value in [
        ("1", {"x": 1e30}),
        ('{"id": 2}', {"x": 2}),
        (None, {"id": 3, "x": 0.1}),
        ('"4"', {"x": 4}),
        ("1", {"id": 9, "x": 0.2}),
        ("2", None),
        ("x", {"x": 7}),
        (None, {"id": 4, "_deleted": True}),
        (None, {"x": 8}),
        ("5", {"x": 5}),
        ('{"schema": {}, "payload": {"id": 5}}', None),
    ]:
        site.producer.send(
            name, value and json.dumps(value).encode(), key and key.encode(), partition=0
        )
    site.producer.flush()
    options = (
        f"{site.topic}, topic = '{name}', changes = 'upsert', stop = 'latest', on_error = 'skip'"
    )
    queries = ["FROM a", "SELECT sum(x), median(x) FROM a", "FROM b"]
    found = assert_same_rows(
        site,
        name,
        lambda prefix: (
            f"""
      CREATE TABLE a (id BIGINT PRIMARY KEY, x DOUBLE, y AS (x + 1)) WITH ({options});
      CREATE TABLE b (x DOUBLE, k INT AS (_key), PRIMARY KEY (k)) WITH ({options});"""
            + views(site.topic, prefix, queries)
        ),
        range(3),
    )
    assert found[0] == {(1, 0.2, 1.2): 1, (3, 0.1, 1.1): 1}


@pytest.mark.soak
def test_text_and_bytes_keep_their_keys_times_and_headers(site):
    name = new_topic(site, [])
    for i, (key, value) in enumerate(
        [(b"k", 'é "\\'.encode()), (b"\xff'", b"\0\xfe\\x41"), (None, b""), (b"gone", None)]
    ):
        site.producer.send(name, value, key, [("a", b"\xfe"), ("b", b"x")][:i], 0, BEGIN + i * 700)
    site.producer.flush()
    sinks = {
        "copy": (
            "format = 'raw', value = 'body', key = 'k', headers = 'h', timestamp = 't'",
            "FROM bytes",
        ),
        "loud": (
            "format = 'text', value = 'upper(line)', key = 'k || o', timestamp = 't'",
            "FROM lines",
        ),
        "json": (
            "key = 'n', timestamp = 'window_end'",
            "SELECT window_end, count(*) AS n, max(h['b']) AS b, min(body) AS body "
            "FROM tumble(bytes, t, INTERVAL 1 SECOND) GROUP BY ALL",
        ),
    }

    def script(engine):
        source = f"{site.topic}, topic = '{name}', stop = 'latest'"
        text = f"""
          CREATE TABLE bytes (body BLOB, k AS (_key), h AS (_headers), t AS (_timestamp))
            WITH ({source}, format = 'raw', watermark = 't');
          CREATE TABLE lines (line VARCHAR, k AS (_key), o AS (_offset), t AS (_timestamp))
            WITH ({source}, format = 'text', on_error = 'skip');"""
        for sink, (options, query) in sinks.items():
            site.broker.create(f"{name}_{engine}_{sink}")
            text += (
                f"CREATE MATERIALIZED VIEW {name}_{engine}_{sink} "
                f"WITH ({site.topic}, {options}) AS {query};"
            )
        return text

    def messages(topic):
        return sorted(
            (one.timestamp, one.key, one.value, sorted(one.headers))
            for one in site.broker.messages(topic)
        )

    (site.directory / "local.sql").write_text(script("local"))
    subprocess.run([ENGINE, "run", site.directory / "local.sql"], check=True, timeout=WITHIN)
    site.submit(name, script("flink"), "--failures-max", "0")
    assert site.wait(name, lambda: status(site.cluster, name)["state"] == "finished")
    for sink in sinks:
        assert messages(f"{name}_flink_{sink}") == messages(f"{name}_local_{sink}") != []
    assert messages(f"{name}_flink_copy") == messages(name)
    assert status(site.cluster, name)["rows"] == 8


@pytest.mark.soak
def test_a_job_waits_for_a_topic_that_does_not_exist_yet(site):
    site.broker.create("awaited_out")
    job = site.submit(
        "awaited",
        f"""CREATE TABLE "awaited.1" (n INT) WITH ({site.topic});
      CREATE MATERIALIZED VIEW awaited_out WITH ({site.topic}) AS FROM "awaited.1";""",
        "--failures-max",
        "0",
    )
    site.checkpoints("awaited", job, 2)
    for topic, n in (("awaited-1", 1), ("awaited.1", 2)):
        site.broker.create(topic)
        site.send(topic, [{"n": n}], 1)
    assert site.wait("awaited", lambda: site.rows("awaited_out")) == {(2,): 1}
    site.cancel("awaited")
