# SPDX-License-Identifier: Apache-2.0
"""Materialized views that other queries read, the order of joins, and the functions of DuckDB."""

import collections
import json
import re
import subprocess

import pytest

from stream_engine import ENGINE, NEEDS_ENGINE, rows, run

pytestmark = NEEDS_ENGINE

EVENTS = """CREATE TABLE e (n BIGINT, t TIMESTAMP) WITH (connector = 'generator', watermark = 't',
              rows = 3000, rows_per_second = {}, values = 'n, make_timestamp(n * 10000)');"""
QUERIES = """
  CREATE {0} VIEW twice AS SELECT unnest([n, -n]) AS n, t FROM e WHERE n % 3 > 0;
  CREATE {0} VIEW totals AS SELECT abs(n) % 7 AS k, count(*) AS c FROM twice GROUP BY k;
  CREATE TABLE a (second BIGINT, n BIGINT) WITH (connector = 'file', path = 'a');
  CREATE TABLE b (n BIGINT) WITH (connector = 'file', path = 'b');
  CREATE TABLE c (c BIGINT, keys BIGINT) WITH (connector = 'file', path = 'c');
  INSERT INTO a SELECT epoch(window_end), count(*) FROM tumble(twice, t, INTERVAL 1 SECOND)
    GROUP BY window_end;
  INSERT INTO b SELECT l.n FROM twice l JOIN twice r
    ON l.n = r.n + 1 AND r.t BETWEEN l.t - INTERVAL 1 SECOND AND l.t;
  INSERT INTO c SELECT c, count(*) FROM totals GROUP BY c;"""


def results_in(directory):
    counts = collections.Counter()
    for name in "abc":
        for row in map(json.loads, (directory / name).read_text().splitlines()):
            counts[(name, *list(row.values())[:2])] += -1 if row.get("_deleted") else 1
    return {row: count for row, count in counts.items() if count}


@pytest.mark.parametrize("parallel", ["1", "2"])
def test_a_materialized_view_matches_a_plain_view_despite_kills(tmp_path, parallel):
    rows(run(tmp_path, EVENTS.format(0) + QUERIES.format("")))
    expected = results_in(tmp_path)
    (tmp_path / "job.sql").write_text(EVENTS.format(1500) + QUERIES.format("MATERIALIZED"))
    command = [
        ENGINE,
        "run",
        "--checkpoints",
        "state",
        "--interval",
        "20",
        "--parallel",
        parallel,
        "job.sql",
    ]
    for seconds in (0.5, 1, 120):
        try:
            done = subprocess.run(
                command, cwd=tmp_path, timeout=seconds, capture_output=True, text=True, check=False
            )
        except subprocess.TimeoutExpired:
            continue
        assert done.returncode == 0 and not done.stderr, done.stderr
    assert results_in(tmp_path) == expected


@pytest.mark.parametrize(
    "old, new, said",
    [
        ("n % 2 AS k", "(n % 2)::VARCHAR AS k", "the step o has changed"),
        ("'file', path = 'o'", "'stdout'", "the table o has changed its connector"),
    ],
)
def test_a_checkpoint_is_refused_after_a_view_or_connector_has_changed(tmp_path, old, new, said):
    script = (
        EVENTS.format(0)
        + """
        CREATE MATERIALIZED VIEW v AS SELECT n % 2 AS k FROM e;
        CREATE MATERIALIZED VIEW o WITH (connector = 'file', path = 'o') AS
          SELECT k, count(*) AS n FROM v GROUP BY k;"""
    )
    for text, code in [(script, 0), (script, 0), (script.replace(old, new), 1)]:
        (tmp_path / "job.sql").write_text(text)
        done = subprocess.run(
            [ENGINE, "run", "--checkpoints", "state", "job.sql"],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert done.returncode == code, done.stderr
    assert said in done.stderr


def test_a_materialized_view_is_computed_once(tmp_path):
    done = run(
        tmp_path,
        EVENTS.format(0)
        + """
        CREATE MATERIALIZED VIEW v AS SELECT uuid() AS id FROM e;
        SELECT count(*) FROM v JOIN v AS w USING (id);""",
    )
    assert rows(done) == [(3000,)]


@pytest.mark.parametrize(
    "script, said",
    [
        ("CREATE MATERIALIZED VIEW v AS FROM e;", "no query reads the materialized view v"),
        ("CREATE MATERIALIZED VIEW v AS FROM e; INSERT INTO v FROM e;", "only its own query"),
        ("CREATE OR REPLACE MATERIALIZED VIEW v AS FROM e;", "syntax error"),
    ],
)
def test_an_invalid_materialized_view_is_refused(tmp_path, script, said):
    done = run(tmp_path, EVENTS.format(0) + script)
    assert done.returncode == 1 and said in done.stderr, done.stderr


def test_inner_joins_are_ordered_to_avoid_a_cross_product(tmp_path):
    tables = "".join(
        f"CREATE TABLE {name} ({columns}) WITH (connector = 'generator', rows = 50, "
        f"values = '{values}');"
        for name, columns, values in [
            ("users", "id INT", "n"),
            ("items", "id INT", "n * 2"),
            ("orders", "u INT, i INT", "n, n"),
        ]
    )
    for joined in (
        "users u, items i, orders o WHERE",
        "users u CROSS JOIN items i JOIN orders o ON",
    ):
        query = f"SELECT * FROM {joined} o.u = u.id AND o.i = i.id AND u.id + i.id > 0;"
        plan = run(tmp_path, tables + "EXPLAIN " + query).stdout
        joins = [line for line in plan.splitlines() if "join" in line]
        assert len(joins) == 2 and all(" = " in line for line in joins), plan
        assert rows(run(tmp_path, tables + query)) == [(n,) * 4 for n in range(2, 50, 2)]


@pytest.mark.parametrize("command", ["run", "validate", "check-scripts"])
def test_a_join_of_streams_without_an_equality_gets_a_warning(tmp_path, command):
    queries = [
        "FROM e a, e b",
        "FROM e a JOIN e b ON a.n < b.n",
        "FROM e a JOIN e b USING (n)",
        "FROM e, range(3)",
        "FROM e a JOIN e b ON b.t BETWEEN a.t AND a.t + INTERVAL 1 SECOND",
        "FROM e WHERE n > (SELECT avg(n) FROM e)",
        "FROM e a LEFT JOIN e b ON a.n < b.n",
    ]
    script = (
        "CREATE TABLE e (n BIGINT, t TIMESTAMP) WITH (connector = 'generator', rows = 1, "
        "rows_per_second = 99, watermark = 't', values = 'n, make_timestamp(n)');"
    )
    for number, query in enumerate(queries):
        script += (
            f"\nCREATE MATERIALIZED VIEW v{number} "
            f"WITH (connector = 'file', path = 'v{number}') AS {query};"
        )
    (tmp_path / "job.sql").write_text(script)
    size = [str(len(script))] * (command == "check-scripts")  # `submit` calls this command
    done = subprocess.run(
        [ENGINE, command, "job.sql", *size],
        input=script,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=True,
    )
    assert re.findall(r"job.sql:(\d+):1: warning: a join", done.stderr) == ["2", "3", "8"]


@pytest.mark.parametrize(
    "call, said",
    [
        ("current_query()", "cannot call current_query()"),
        ("bitstring_agg(n)", "BITSTRING_AGG(col, min, max)"),
    ],
)
def test_a_function_that_cannot_run_on_a_stream_says_so(tmp_path, call, said):
    done = run(tmp_path, EVENTS.format(0) + f"SELECT {call} FROM e")
    assert done.returncode == 1 and said in done.stderr, done.stderr


def test_functions_that_look_up_the_catalogue_run_on_a_stream(tmp_path):
    done = run(
        tmp_path,
        """CREATE TABLE e (l INT[]) WITH (connector = 'stdin');
        SELECT list_sort(l), list_reverse_sort(l), list_grade_up(l) FROM e;
        SELECT histogram(l[1])::VARCHAR FROM e;""",
        '{"l": [2, 3, 1]}',
    )
    assert done.returncode == 0, done.stderr
    assert [list(json.loads(line).values()) for line in done.stdout.splitlines()] == [
        [[1, 2, 3], [3, 2, 1], [3, 1, 2]],
        ["{2=1}"],
    ]


def test_gaps_are_filled_with_the_previous_row_of_their_key(tmp_path):
    events = [("a", 1, 0), ("b", 2, 1), ("a", None, 3), ("b", 4, 2), ("a", 5, 4.5)]
    text = "".join(json.dumps(dict(zip("knt", event))) + "\n" for event in events)
    script = """CREATE TABLE e (k VARCHAR, n INT, t TIMESTAMP)
      WITH (connector = 'stdin', timestamps = 's', watermark = 't - INTERVAL 2 SECOND');
      SELECT k, n, epoch(fill_time), is_filled FROM gap_fill(e, t, INTERVAL 1 SECOND, k);"""
    done = run(tmp_path, script, text)
    found = [tuple(json.loads(line).values()) for line in done.stdout.splitlines()]
    assert len(found) == 8 and set(found) == {
        ("a", 1, 1, True),
        ("a", 1, 2, True),
        ("a", None, 4, True),
        *((*event, False) for event in events),
    }, done.stderr
    assert "must be positive" in run(tmp_path, script.replace("1 SECOND", "0 SECOND"), text).stderr
