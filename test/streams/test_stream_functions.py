# SPDX-License-Identifier: Apache-2.0
"""Each function of DuckDB that works on an ordinary table also works on a stream."""

import json

import pytest

from stream_engine import NEEDS_ENGINE, run

pytestmark = NEEDS_ENGINE

SAMPLES = {
    "VARCHAR": "'year'",
    "BLOB": "'ab'",
    "BOOLEAN": "true",
    "DOUBLE": "0.5",
    "FLOAT": "0.5",
    "DATE": "'2026-01-02'",
    "TIMESTAMP": "'2026-01-02 03:04:05'",
    "TIME": "'03:04:05'",
    "TIMESTAMP WITH TIME ZONE": "'2026-01-02 03:04:05'",
    "INTERVAL": "'1 day'",
    "BIT": "'101'",
    "JSON": """'{"a": 1}'""",
    "UUID": "'01890a5d-ac96-774b-bcce-b302099a8057'",
    "INTEGER[]": "[2, 1]",
    "VARCHAR[]": "['a', 'b']",
    "DOUBLE[]": "[0.5, 1]",
    "FLOAT[]": "[0.5, 1]",
    "BOOLEAN[]": "[true]",
    "BIGINT[]": "[1]",
    "DOUBLE[3]": "[1, 2, 3]",
    "FLOAT[3]": "[1, 2, 3]",
    "MAP(INTEGER, INTEGER)": "MAP {1: 2}",
    "STRUCT(a INTEGER)": "{a: 1}",
    **dict.fromkeys(
        [
            "TINYINT",
            "SMALLINT",
            "INTEGER",
            "BIGINT",
            "HUGEINT",
            "UTINYINT",
            "USMALLINT",
            "UINTEGER",
            "UBIGINT",
            "DECIMAL",
        ],
        "1",
    ),
}
TYPES = list(SAMPLES)
# The types of the columns for generic parameters. Macros declare no types, so several are tried.
GENERIC = {
    "ANY[]": "INTEGER[]",
    "T[]": "INTEGER[]",
    "DOUBLE[ANY]": "DOUBLE[3]",
    "FLOAT[ANY]": "FLOAT[3]",
    "STRUCT": "STRUCT(a INTEGER)",
    "MAP(K, V)": "MAP(INTEGER, INTEGER)",
}
UNTYPED = ["INTEGER[]", "INTEGER", "VARCHAR"]
VALUES = ", ".join(f"{value}::{kind}" for kind, value in SAMPLES.items())
COLUMNS = ", ".join(f"c{number} {kind}" for number, kind in enumerate(TYPES))
# The rate makes the stream unbounded for the planner.
STREAM = f"""CREATE TABLE t ({COLUMNS}) WITH (connector = 'generator', rows = 2,
             rows_per_second = 1000, values = '{VALUES.replace("'", "''")}');"""
TABLE = f"CREATE TABLE t ({COLUMNS}); INSERT INTO t VALUES ({VALUES}), ({VALUES});"
# These are refused on purpose, act on the process, or need statistics of a whole table.
LEFT_OUT = {"nextval", "currval", "current_query", "error", "sleep_ms", "bitstring_agg"}


def calls_of(directory):
    done = run(
        directory,
        """
        CREATE TABLE f AS SELECT function_name AS name, min(parameter_types) AS types
          FROM duckdb_functions() WHERE function_type IN ('scalar', 'aggregate', 'macro')
          GROUP BY name;
        FROM f ORDER BY name;""",
    )
    assert done.returncode == 0, done.stderr
    for function in map(json.loads, done.stdout.splitlines()):
        kinds = [GENERIC.get(kind, kind) for kind in function["types"]]
        for other in UNTYPED if set(kinds) - set(TYPES) else UNTYPED[:1]:
            columns = [f"c{TYPES.index(kind if kind in TYPES else other)}" for kind in kinds]
            if function["name"] not in LEFT_OUT and not function["name"].startswith("__"):
                yield f'SELECT "{function["name"]}"({", ".join(columns)})::VARCHAR FROM t;'


def failures_of(directory, calls):
    """Returns the errors of the calls that fail on the stream but not on the table."""
    done = run(directory, STREAM + "".join(calls))
    if done.returncode == 0:
        return []
    if len(calls) > 1:
        return [error for call in calls for error in failures_of(directory, [call])]
    is_valid = run(directory, f"{TABLE} CREATE TABLE result AS {calls[0]}").returncode == 0
    return [f"{calls[0]} {done.stderr}"] if is_valid else []


@pytest.mark.soak
def test_every_function_runs_on_a_stream(tmp_path):
    calls, failures = list(calls_of(tmp_path)), []
    assert len(calls) > 700
    for begin in range(0, len(calls), 4):
        failures += failures_of(tmp_path, calls[begin : begin + 4])
    assert not failures, "\n".join(failures)
