# SPDX-License-Identifier: Apache-2.0
"""Every option is obeyed or refused, and no value is rounded on its way in or out."""

import csv
import json
import subprocess

import pytest

from cluster import BINARY
from stream_engine import NEEDS_ENGINE, rows, run

pytestmark = NEEDS_ENGINE

STDIN = "CREATE TABLE e (n BIGINT) WITH (connector = 'stdin');"


def refusal(directory, script, text=""):
    done = run(directory, script, text)
    assert done.returncode == 1, done.stdout
    return done.stderr


@pytest.mark.parametrize(
    "options, said",
    [
        ("connector = 'file', path = 's3://bucket/out', rotate = '1 minute'", "is a URL"),
        ("connector = 'stdout', timestamps = 'ms'", "has no option timestamps"),
        ("connector = 'file', path = 'o', timestamps = 'ms'", "timestamps is for sources"),
        ("connector = 'file', path = 'o', on_error = 'skip'", "on_error is for sources"),
        ("connector = 'file', path = 'o', header = 'false'", "needs format = 'csv'"),
        ("connector = 'kafka', brokers = 'b:1', topic = ''", "must not be empty"),
        ("connector = 'kafka', brokers = 'b:1', start = 'latest'", "start is for sources"),
    ],
)
def test_a_sink_refuses_an_option_that_it_would_ignore(tmp_path, options, said):
    script = f"{STDIN} CREATE TABLE o (n BIGINT) WITH ({options}); INSERT INTO o FROM e;"
    assert said in refusal(tmp_path, script)
    assert [path.name for path in tmp_path.iterdir()] == ["job.sql"]


@pytest.mark.parametrize(
    "options, said",
    [
        ("key = 'n'", "key is for sinks"),
        ("settings = 'isolation.level=read_uncommitted'", "isolation.level cannot be changed"),
    ],
)
def test_a_source_refuses_an_option_that_it_would_ignore(tmp_path, options, said):
    assert said in refusal(
        tmp_path,
        "CREATE TABLE t (n BIGINT) WITH (connector = 'kafka', "
        f"brokers = '127.0.0.1:1', {options}); FROM t;",
    )


@pytest.mark.parametrize(
    "kind, value", [("BLOB", r"a\x00\xFF"), ("STRUCT(parts BLOB[])", {"parts": [r"\x5C"]})]
)
def test_a_source_reads_bytes_as_a_sink_writes_them(tmp_path, kind, value):
    done = run(tmp_path, STDIN.replace("BIGINT", kind) + "FROM e;", json.dumps({"n": value}))
    assert json.loads(done.stdout) == {"n": value}


def test_local_checkpoints_cannot_be_in_s3(tmp_path):
    (tmp_path / "job.sql").write_text("SELECT 1")
    done = subprocess.run(
        [BINARY, "stream", "run", "--checkpoints", "s3://b/c", "job.sql"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1 and "is a URL" in done.stderr


def test_a_header_of_csv_quotes_its_names(tmp_path):
    rows(
        run(
            tmp_path,
            STDIN
            + """
        CREATE TABLE o ("a,b" BIGINT, "c""d" BIGINT)
          WITH (connector = 'file', path = 'o.csv', format = 'csv');
        INSERT INTO o SELECT n, n FROM e;""",
            '{"n": 1}',
        )
    )
    assert list(csv.reader((tmp_path / "o.csv").read_text().splitlines())) == [
        ["a,b", 'c"d'],
        ["1", "1"],
    ]


VALUES = [  # a type, the values that fit with their text in SQL, and those that do not
    (
        "BIGINT",
        {"2.0": "2", "1e2": "100", "-30": "-30", "9007199254740993.0": "9007199254740993"},
        ["1.6", "0.4", "15e-1", "true", "9.007199254740993e15"],
    ),
    ("VARCHAR", {one: one for one in ["1.50", "1e3", "0.1234567890123456789012"]}, []),
    ("DECIMAL(18, 2)", {"1234567890123456.01": "1234567890123456.01"}, ["1234567890123456.011"]),
    ("DOUBLE", {"1": "1.0"}, ["true"]),
    ("DECIMAL(6, 2)", {"1.250": "1.25", "125e-2": "1.25"}, ["1.005", "1e-3"]),
    ("BOOLEAN", {"true": "true", "1": "true"}, ["5"]),
    (
        "DATE",
        {'"2026-01-02"': "2026-01-02", '"2026-01-02 00:00:00"': "2026-01-02"},
        ['"2026-01-02 10:00:00"'],
    ),
]


@pytest.mark.parametrize("form", ["json", "nested", "csv"])
def test_a_source_rejects_numbers_that_it_would_have_to_round(tmp_path, form):
    script, expected = "", []
    for number, (kind, fitting, others) in enumerate(VALUES):
        line = {"json": '{{"v": {}}}\n', "nested": '{{"v": [{{"w": {}}}]}}\n', "csv": "{}\n"}[form]
        (tmp_path / f"t{number}").write_text("".join(map(line.format, [*fitting, *others])))
        kind, value = (f"STRUCT(w {kind})[]", "v[1].w") if form == "nested" else (kind, "v")
        options = ", format = 'csv', header = 'false'" if form == "csv" else ""
        script += f"""CREATE TABLE t{number} (v {kind})
                        WITH (connector = 'file', path = 't{number}', on_error = 'skip'{options});
                      SELECT {number}, {value}::VARCHAR FROM t{number};
                      SELECT {number}, 'skipped' FROM t{number}_skipped;"""
        expected += [(number, text) for text in [*fitting.values(), *["skipped"] * len(others)]]
    assert rows(run(tmp_path, script)) == sorted(expected)


def test_a_fraction_in_an_integer_column_fails_the_job(tmp_path):
    said = refusal(tmp_path, STDIN + "SELECT sum(n) FROM e", '{"n": 1}\n{"n": 1.6}')
    assert "standard input:2: the value 1.6 does not fit its column" in said


@pytest.mark.parametrize(
    "insert",
    [
        "INSERT INTO o SELECT 'k', {} FROM e",
        "INSERT INTO o (v, k) SELECT {}, 'k' FROM e",
        "INSERT INTO o BY NAME SELECT {} AS v, 'k' AS k FROM e",
        "WITH c AS (SELECT 'k', {} FROM e) INSERT INTO o FROM c",
    ],
)
def test_a_sink_rejects_numbers_that_it_would_have_to_round(tmp_path, insert):
    script = STDIN + "CREATE TABLE o (k VARCHAR, v BIGINT) WITH (connector = 'stdout');" + insert
    assert "the value 1.5 does not fit the column v" in refusal(
        tmp_path, script.format("n / 2"), '{"n": 3}'
    )
    assert rows(run(tmp_path, script.format("n / 2"), '{"n": 4}')) == [("k", 2)]
    assert rows(run(tmp_path, script.format("(n / 4)::BIGINT"), '{"n": 3}')) == [("k", 1)]


@pytest.mark.parametrize("options, hour", [("", 8), (", timestamps = 'text'", 10)])
def test_a_time_zone_offset_is_applied_by_default(tmp_path, options, hour):
    script = f"""CREATE TABLE e (t TIMESTAMP) WITH (connector = 'stdin'{options});
                 SELECT hour(t) FROM e"""
    assert rows(run(tmp_path, script, '{"t": "2026-01-01T10:00:00+02:00"}')) == [(hour,)]
    assert rows(run(tmp_path, script, '{"t": "2026-01-01T10:00:00Z"}')) == [(10,)]


def test_a_debezium_placeholder_for_an_unavailable_value_fails_the_job(tmp_path):
    event = json.dumps({"op": "u", "after": {"id": 1, "text": "__debezium_unavailable_value"}})
    script = "CREATE TABLE t ({}) WITH (connector = 'stdin', format = 'debezium'); FROM t"
    assert "REPLICA IDENTITY FULL" in refusal(
        tmp_path, script.format("id INT PRIMARY KEY, text VARCHAR"), event
    )
    assert rows(run(tmp_path, script.format("id INT PRIMARY KEY"), event)) == [(1,)]


def test_a_set_statement_takes_effect_and_must_precede_the_first_stream(tmp_path):
    setting, query = "SET integer_division = true;", "SELECT n / 2 AS half FROM e;"
    assert json.loads(run(tmp_path, setting + STDIN + query, '{"n": 7}').stdout) == {"half": 3}
    assert "before the first stream" in refusal(tmp_path, STDIN + setting + query)
