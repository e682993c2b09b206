#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs queries that are drawn at random from the tests of RisingWave and ksqlDB.

Each case is converted by the rules below, which change only connectors and dialect, and is compared
with the rows that its own project expects. A function that has another name or other
arguments counts as refused unless a rule or a macro maps it. The rules were written for the cases
of the seeds 1, 2, 7, 23, 41 to 43 and of one more sample. Another seed shows how unknown queries
fare. A case with other rows runs again as a batch query over ordinary tables of DuckDB. It counts
as "different" if that gives our rows, and otherwise as "wrong".
Both projects have their own licences: clone them elsewhere.
"""

import argparse
import base64
import collections
import csv
import datetime
import decimal
import itertools
import json
import math
import os
import pathlib
import random
import re
import subprocess
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.environ.get("QUORATE_BINARY") or ROOT / "build/release/quorate"
ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")
RISINGWAVE = "e2e_test/streaming"
KSQL = "ksqldb-functional-tests/src/test/resources/query-validation-tests"
DIALECT = "SET integer_division = true; SET error_on_division_by_zero = false;\n"
EPOCH = datetime.datetime(1970, 1, 1)
FLAGS = re.IGNORECASE | re.DOTALL
NAME = r"([\w\"`.]+)"
NESTED = r"(?:[^()]|\((?:[^()]|\((?:[^()]|\([^()]*\))*\))*\))*"  # text with balanced parentheses
# `make` writes the input files into a directory, and returns the script. `is_right` gets its rows.
Case = collections.namedtuple("Case", "name make is_right")
# The reasons why cases return different rows, by the prefix of their names.
EMPTY_GROUP = "ksqlDB keeps a group without rows, with the count 0"
ONE_WINDOW = "the test expects only one of three windows, and the end of our input closes all"
OPEN_WINDOW = "the end of our input closes all windows"
DIFFERENCES = {
    "cast.json: array<bigint> to array<int>": "in ksqlDB, a cast to a smaller integer wraps around",
    "group-by.json: fields (table->table)": EMPTY_GROUP,
    "suppress.json: should suppress after a filter": ONE_WINDOW,
    "suppress.json: should emit at window end": OPEN_WINDOW,
    "suppress.json: should emit final result immediately": OPEN_WINDOW,
    "initcap.json: do initcap - PROTOBUF": "Protobuf writes NULL as an empty string",
    "joins.json: matching session-windowed": "ksqlDB also joins by the window of a message's key",
    "string.json: LCASE, UCASE, TRIM": "in ksqlDB, TRIM also removes tabs",
    "group-by.json: field with field used in function in projection (table": EMPTY_GROUP,
    "eowc/eowc_over_window.slt": "RisingWave still waits for following rows, but our input ends",
    "transform-array.json: apply transform": "in ksqlDB, NULL + 5 makes the whole list NULL",
    "multi-col-keys.json: select * from stream - with key": "the key is only in a schema registry",
    "elements.json: validate extra optional": "the schema registry adds a field",
    "bug_fixes/panic_on_interval": "24 hours equal 1 day, so DISTINCT may return either",
    "timestamp-extractor.json: source bigint": "ksqlDB drops a message with a time before 1970",
    "group-by.json: field with re-key (table": EMPTY_GROUP,
    "group-by.json: function (table": EMPTY_GROUP,
    "group-by.json: arithmetic binary expression with projection in-order": EMPTY_GROUP,
    "session-windows.json: session start": "the conversion does not read a result as a topic",
    "topk-group-by.json: topk double struct protobuf": "Protobuf writes NULL as an empty string",
    "suppress.json: should include out of order": ONE_WINDOW,
    "suppress.json: should support final results for tumbling windows": ONE_WINDOW,
    "suppress.json: should support final results for session windows": OPEN_WINDOW,
    "count.json: count table": EMPTY_GROUP,
    "collect-set.json: collect_set maps": "in DuckDB, maps with another order of keys differ",
    "count.json: should count back to zero": EMPTY_GROUP,
    "multi-col-keys.json: group by one col table with tombstones": EMPTY_GROUP,
    "collect-set.json: collect_set with limit": "a setting of the server limits the set",
}


class Refused(Exception):
    """The engine has rejected a script."""


def run(directory, script):
    """Returns the current rows of the script's result."""
    (directory / "job.sql").write_text(DIALECT + script)
    done = subprocess.run(
        [ENGINE, "run", "job.sql"],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode in (0, 1), f"the engine has crashed: {script}"
    if done.returncode:
        lines = [line for line in done.stderr.strip().split("\n") if ": warning: " not in line]
        has_hint = "syntax error" in lines[0] and not lines[-1].endswith("^")
        raise Refused(lines[0] + f". {lines[-1]}" * has_hint)
    rows = []
    for row in map(json.loads, done.stdout.splitlines()):
        (rows.remove if row.pop("_deleted", False) else rows.append)(row)
    return rows


def run_as_batch(directory, script):
    """Replaces each source by an ordinary table with its final rows, and runs the script."""

    def load(table):
        name, columns, options = table.groups()
        names = [
            re.match(r'"[^"]*"|\S+', one)[0].strip('"')
            for one in split(columns)
            if not one.upper().startswith("PRIMARY KEY")
        ]
        key = re.search(r"PRIMARY KEY \((.*?)\)|(\w+) \w+ PRIMARY KEY", columns.upper())
        key = split((key[1] or key[2]).replace('"', "")) if "upsert" in options else []
        rows, path = {}, directory / re.search("path = '(.*?)'", options)[1]
        for number, line in enumerate(path.read_text().splitlines()):
            row = {field.upper(): value for field, value in json.loads(line).items()}
            rows[str([row.get(one) for one in key] or number)] = row
        write_lines(
            directory / f"{name}.json",
            [
                {one: row.get(one.upper()) for one in names}
                for row in rows.values()
                if not row.get("_DELETED")
            ],
        )
        return f"CREATE TABLE {name} ({columns}); COPY {name} FROM '{name}.json';"

    source = rf"CREATE TABLE {NAME} \(({NESTED})\) WITH \((connector.*)\);"
    return run(directory, re.sub(source, load, script))


def rewritten(text, rules):
    for pattern, replacement in rules:
        text = re.sub(pattern, replacement, text, flags=FLAGS)
    return text


def split(text):
    """Splits a list at the commas that are outside of brackets and quotes."""
    parts, depth = [""], 0
    for token in re.findall(r"""'[^']*'|"[^"]*"|.""", text, FLAGS):
        depth += (token in "({[") - (token in ")}]")
        parts += [""] if token == "," and depth == 0 else []
        parts[-1] += "" if token == "," and depth == 0 else token
    return [part.strip() for part in parts if part.strip()]


def write_lines(path, rows):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


def normal(value):
    """Makes equal values equal, whichever system has printed them."""
    if isinstance(value, bool) or value is None:
        return {True: "t", False: "f", None: "NULL"}[value]
    try:
        number = decimal.Decimal(str(value))
        is_whole = number.is_finite() and number == int(number)
        return str(int(number)) if is_whole else f"{float(number):.9g}"
    except decimal.InvalidOperation:
        return {"true": "t", "false": "f", "null": "NULL"}.get(value, value)


# ---- RisingWave: a case is the last query of a test on each materialized view


def gap_fill(call):
    """Our function repeats the previous row. RisingWave's has a strategy for each column."""
    table, time, step, *rest = split(call[1])
    rest = [re.fullmatch(r"(\w+)\((.*)\)", one).groups() for one in rest]
    keys = next((names for kind, names in rest if kind.upper() == "PARTITION_BY"), "0")
    null = "if(is_filled, NULL, {0})"
    forms = {
        "LOCF": "{0}",
        "PARTITION_BY": "{0}",
        "KEEPNULL": f"{null} AS {{0}}",
        "INTERPOLATE": f"fill({null}) OVER (PARTITION BY {keys} ORDER BY fill_time) AS {{0}}",
    }
    named = ", ".join([time, *(names for _, names in rest)])
    columns = [
        f"fill_time AS {time}",
        *(forms[kind.upper()].format(names) for kind, names in rest),
        null.format(f"COLUMNS(* EXCLUDE ({named}))") + r' AS "\0"',
    ]
    return f"(SELECT {', '.join(columns)} FROM gap_fill({table}, {time}, {step}, row({keys})))"


def approx_percentile(call):
    """RisingWave returns the middle of the logarithmic bucket that contains the exact value."""
    share, error = [*split(call[1]), "0.01"][:2]
    base = f"((1 + {error}::DOUBLE) / (1 - {error}::DOUBLE))"
    exact = f"list_sort(list({call[2]}))[floor((count({call[2]}) - 1) * {share})::INT + 1]"
    return (
        f"if({exact} = 0, 0, sign({exact}) * 2 * pow({base}, ceil(log({base}, abs({exact})))) "
        f"/ ({base} + 1))"
    )


# The expected rows of these tests depend on settings of a session or of a stored table.
RISINGWAVE_OTHERS = (
    r"on conflict|with version column|\balter\s|set (time ?zone|\w*strict)|"
    "create database"
)
RISINGWAVE_RULES = [
    (r"(order by [^()]*) fetch first (\d+) rows with ties$", r"QUALIFY rank() OVER (\1) <= \2"),
    (
        r"\bstring_agg\((\w+), ([\w:]+)( order by [^()]*)\)",  # each row has its own separator
        r"string_agg(coalesce(\2, '') || \1, ''\3)"
        r"[length(first(coalesce(\2, '')\3) FILTER (\1 IS NOT NULL)) + 1:]",
    ),
    (r"approx_percentile\(([^()]*)\) within group \(order by (\w+)\)", approx_percentile),
    (rf"\bjsonb_agg(\({NESTED}\))", r"to_json(list\1)"),
    (
        r"\bjsonb_object_agg\((\w+), (\w+)\)",  # the keys are sorted, and the last value wins
        r"to_json(map_from_entries([(k, list(\2)[-list_position(list_reverse(list(\1)), k)]) "
        r"FOR k IN list_sort(list(DISTINCT \1))]))",
    ),
    (rf"\baggregate:(\w+)(\({NESTED}\))", r"\1(list\2)"),
    (r"\barray_(sum|min|max)\(", r"list_\1("),
    (rf"(\bselect\s(?:(?!\bfrom\b)[^()])*)(generate_series\({NESTED}\))", r"\1unnest(\2)"),
    # The order of a materialized view only says how its rows are stored.
    (r"(^create materialized view.*)\border by(?:(?!limit|fetch|offset|emit)[^()])*$", r"\1"),
    (
        r"^create index (\w+) on (\w+) ?\((\w+)\)$",
        r"CREATE VIEW \1 AS SELECT \3, * EXCLUDE (\3) FROM \2",
    ),
    (r"^((?:insert|update|delete)\b.*)\breturning\b.*", r"\1"),
    (r"to_timestamp\(('[^']*'), 'YYYY-MM-DD HH24:MI:SS'\)", r"\1::TIMESTAMPTZ"),
    (r"(select (\w+)\([^()]*\) within group \([^()]*\)) from", r"\1 AS \2 FROM"),
    (r"\bgap_fill\(((?:[^()]|\([^()]*\))*)\)", gap_fill),
    (r"(view \w+) with \(refresh[^()]*\)", r"\1"),
    (r"\* (from \w+ \w+(?: all)?) corresponding by \(([^()]*)\) select \*", r"\2 \1 SELECT \2"),
    (r"\)\s*with\s*\(\s*appendonly.*", ")"),
    (r"\bjsonb\b", "JSON"),
    (r"\b(numeric|decimal)\b(?!\s*\()", "DECIMAL(28, 10)"),
    (r"\bfloat\b(?!\s*\()", "DOUBLE"),
    *[(r"\bstruct\s*<([^<>]*)>", r"STRUCT(\1)")] * 3,
    (r"\bemit on window close\b", "/* closed */"),
    (r"create materialized view", "CREATE VIEW"),
    (r"(from\s+(\w+)\s.*?system_time as of) proctime\(\)", r"\1 \2._time"),
    (r"(order by [\w.]+ desc)(?!\s+nulls)", r"\1 NULLS FIRST"),
    (r"\b(first|last)_value(\([^()]*order by[^()]*\))(?!\s*over)", r"\1\2"),
]


def risingwave_script(directory, statements, query):
    """The statements run on ordinary tables. Their differences become the changes of a source."""
    views = {
        found[1].lower(): text
        for text in statements
        if (
            found := re.match(
                rf"create (?:materialized )?view (?:if not exists )?{NAME}", text, FLAGS
            )
        )
    }
    used = query
    for name in reversed(views):
        used += " " + views[name] if re.search(rf"\b{re.escape(name)}\b", used, FLAGS) else ""
    script = ""
    for text in statements:
        table = re.match(
            rf"create table (?:if not exists )?{NAME}\s*\((.*)\)",
            re.split(r"\)\s*(?:append only|with\b|on conflict)", text, flags=FLAGS)[0].rstrip(
                "); \n"
            )
            + ")",
            FLAGS,
        )
        if table and re.search(rf"\b{re.escape(table[1])}\b", used, FLAGS):
            columns = table[2] + ")" * (table[2].count("(") - table[2].count(")"))
            script += risingwave_table(directory, table[1], columns, statements, used)
    return script + "".join(f"{text};\n" for text in views.values() if text in used) + query


def closed_rows(name, columns, used):
    """The end of our input closes all windows, but EMIT ON WINDOW CLOSE stops at the watermark.
    Returns a filter for the input rows that the watermark has passed."""
    mark = re.search(r"watermark for (\w+) as ([^,]*)", columns, FLAGS)
    if not mark or "/* closed */" not in used:
        return ""
    size = re.search(r"tumble\([^,]*,[^,]*,([^,)]*)", used, FLAGS)
    end = f"time_bucket({size[1]}, {mark[2]})" if size else mark[2]
    return f" WHERE {mark[1]} < (SELECT max({end}) FROM {name}_rows)"


def risingwave_table(directory, name, columns, statements, used):
    closed = closed_rows(name, columns, used)
    expiry = re.search(r"watermark for \w+ as ([^,]*) with ttl", columns, FLAGS)
    columns = [one for one in split(columns) if not re.match("watermark", one, FLAGS)]
    has_key = re.search("primary key", str(columns), FLAGS)
    writes = {
        step: text
        for step, text in enumerate(statements)
        if re.match(rf"(insert into|update|delete from)\s+{re.escape(name)}\b", text, FLAGS)
    }
    script = f"CREATE TABLE {name} ({', '.join(columns)});"
    for step, text in writes.items():
        script += re.sub("^insert", "INSERT OR REPLACE" if has_key else "INSERT", text, flags=FLAGS)
        script += f"; CREATE TABLE step{step} AS SELECT {step} AS _step, rowid AS _id, * "
        script += f"FROM {name}; FROM step{step};"
    steps, changes, before = run(directory, script) if writes else [], [], {}
    for step in writes:
        after = {row["_id"]: {**row, "_step": 0} for row in steps if row["_step"] == step}
        changes += [
            {"_id": key, **row, "_deleted": True, "_time": step}
            for key, row in before.items()
            if key not in after
        ]
        changes += [{**row, "_time": step} for key, row in after.items() if before.get(key) != row]
        before = after
    for step, text in enumerate(statements):  # a new view processes the earlier rows only now
        if text in used and f" {name}._time" in text:
            changes = [{**row, "_time": max(row["_time"], step)} for row in changes]
    write_lines(directory / name, changes)
    is_changing = len(changes) > len(before)
    if "._time" in used:  # processing time becomes the number of the statement
        is_changing |= bool(re.search(rf"\b{name}\s+for system_time", used, FLAGS))
        columns += ["_id BIGINT PRIMARY KEY"] * (is_changing and not has_key)
        return (
            f"CREATE TABLE {name} ({', '.join(columns)}, _time TIMESTAMP) "
            f"WITH (connector = 'file', path = '{name}', timestamps = 's', watermark = '_time'"
            + ", changes = 'upsert'" * bool(has_key or is_changing)
            + ");\n"
        )
    times = re.findall(r"(?:tumble|hop)\s*\(\s*\w+\s*,\s*(?:\w+\.)?(\w+)", used, FLAGS)
    times = [time for time in times for one in columns if one.split()[0].strip('"') == time]
    columns = [rewritten(one, [(r"\b(primary key|not null|default)\b.*", "")]) for one in columns]
    options = f", watermark = '{times[0]} - INTERVAL 36500 DAY'" if times else ""
    options = f", watermark = $${expiry[1]}$$, state_ttl = '1 ms'" if expiry else options
    row_id = "RENAME (_id AS _row_id)" if re.search(r"\b_row_id\b", used) else "EXCLUDE (_id)"
    return (
        f"CREATE TABLE {name}_rows (_id BIGINT {'PRIMARY KEY' * is_changing}, "
        f"{', '.join(filter(None, columns))}) WITH (connector = 'file', path = '{name}'{options}"
        + ", changes = 'upsert'" * is_changing
        + f");\nCREATE VIEW {name} AS SELECT * {row_id} FROM {name}_rows{closed};\n"
    )


def words_of(value):
    """Splits a value into words, because the expected rows are text without clear delimiters
    between columns or nested values."""
    if isinstance(value, (list, dict)):
        values = value.values() if isinstance(value, dict) else value
        return [word for one in values for word in words_of(one)]
    if not isinstance(value, str):
        return [normal(value)]
    text = rewritten(
        value,
        [
            (r"\\x((?:[0-9a-f]{2})+)\b", lambda found: bytes.fromhex(found[1]).decode("latin-1")),
            (r"\(empty\)|[][{}(),\"]|[+]00(:00)?\b", " "),
        ],
    )
    return [normal(word) for word in text.split()]


def risingwave_is_right(found, wanted):
    if '{"' in str(wanted) and '":' in str(wanted):  # unlike a struct, JSON is printed with keys
        found = [
            [json.dumps(one) if isinstance(one, (list, dict)) else one for one in row.values()]
            for row in found
        ]
    return sorted(map(words_of, found)) == sorted(map(words_of, wanted))


def risingwave_cases(root):
    for path in sorted((root / RISINGWAVE).rglob("*.slt")):
        statements, cases, test = [], {}, re.sub(r"(?m)^#.*\n", "", path.read_text())
        for block in (
            [] if re.search(RISINGWAVE_OTHERS, test, FLAGS) else re.split(r"\n\s*\n", test)
        ):
            head, _, body = block.strip().partition("\n")
            text, _, rows = body.partition("\n----")
            text = rewritten(text.strip().rstrip(";"), RISINGWAVE_RULES)
            if dropped := re.match(
                rf"drop (?:materialized )?\w+ (?:if exists )?{NAME}", text, FLAGS
            ):
                own = rf"(create \w+|insert into|update|delete from)\s+{re.escape(dropped[1])}\b"
                statements = [one for one in statements if not re.match(own, one, FLAGS)]
            elif re.match(
                r"statement (ok|count)|query(?! error).*\n(insert|update|delete)\b",
                block.strip(),
                re.IGNORECASE,
            ):
                statements = statements + [text]
            elif head.startswith("query") and "error" not in head and rows.strip():
                source = re.search(rf"\bfrom\s+{NAME}", text, FLAGS)
                view = source and next(
                    (
                        one
                        for one in statements
                        if re.match(rf"create view {re.escape(source[1])}\b", one, FLAGS)
                    ),
                    None,
                )
                if view:
                    query = re.sub(
                        r"\border by [^()]*$(?<!limit)",
                        lambda found: found[0] * ("limit" in found[0].lower()),
                        text,
                        flags=FLAGS,
                    )
                    cases[view] = (source[1], statements, query, rows.strip().splitlines())
        for name, known, query, rows in cases.values():
            yield Case(
                f"{path.relative_to(root / RISINGWAVE)}: {name}",
                lambda directory, all=known, last=query: risingwave_script(directory, all, last),
                lambda found, wanted=rows: risingwave_is_right(found, wanted),
            )


# ---- ksqlDB: a case is a test that has input and output messages, and declares its columns

KSQL_ADD, KSQL_SUB = "(unit, n, t) AS t + n * unit", "(unit, n, t) AS t - n * unit"
KSQL_VALUES = "coalesce(list(x ORDER BY i) FILTER (x IS NOT NULL OR NOT skips), [])"
KSQL_UNIQUE = "list_filter({0}, lambda e, i: list_position({0}, e) = i)"
KSQL_URL = r"^(?:(\w+):)?(?://(?:[^/@]*@)?([^/:?#]*):?(\d*))?([^?#]*)\??([^#]*)#?(.*)"
# These functions of ksqlDB have another name here, or other arguments.
KSQL_MACROS = {
    "latest_by_offset": f"(i, x) AS arg_max(x, i), (i, x, skips BOOLEAN) AS ({KSQL_VALUES})[-1], "
    f"(i, x, n INT, skips := true) AS ({KSQL_VALUES})[-n:]",
    "earliest_by_offset": f"(i, x) AS arg_min(x, i), (i, x, skips BOOLEAN) AS ({KSQL_VALUES})[1], "
    f"(i, x, n INT, skips := true) AS ({KSQL_VALUES})[:n]",
    "topk": "(i, x, n) AS max(x, n), (i, x, y, n) AS "  # the earlier of two equal values is first
    "(list({sort_col: x, col0: y} ORDER BY x DESC, i) FILTER (x IS NOT NULL))[:n]",
    "topkdistinct": "(x, n) AS max(DISTINCT x, n)",
    "collect_list": "(i, x) AS list(x ORDER BY i)",
    "collect_set": "(n, x) AS " + KSQL_UNIQUE.format("list(x ORDER BY n)"),
    "stddev_sample": "(x) AS stddev_samp(x)",
    "correlation": "(x, y) AS corr(x, y)",
    "stddev_samp": "(x) AS var_samp(x)",  # despite its name
    "array_distinct": "(a) AS " + KSQL_UNIQUE.format("a"),
    "array_union": "(a, b) AS " + KSQL_UNIQUE.format("a || b"),
    "array_remove": "(a, x) AS list_filter(a, lambda e: e IS DISTINCT FROM x)",
    "slice": "(a, i, j) AS a[i:j]",
    "to_bytes": "(s, form) AS CASE form WHEN 'hex' THEN unhex(s) "
    "WHEN 'base64' THEN from_base64(s) ELSE encode(s) END",
    "from_bytes": "(b, form) AS CASE form WHEN 'hex' THEN hex(b) "
    "WHEN 'base64' THEN to_base64(b) ELSE decode(b) END",
    "as_base64": "(x BLOB) AS to_base64(x), (x BLOB[]) AS [to_base64(e) FOR e IN x], (x) AS x",
    "timeadd": KSQL_ADD,
    "timestampadd": KSQL_ADD,
    "timesub": KSQL_SUB,
    "timestampsub": KSQL_SUB,
    "dateadd": "(unit, n, t) AS (t + n * unit)::DATE",
    "datesub": "(unit, n, t) AS (t - n * unit)::DATE",
    "substring": "(s, i) AS s[i:], (s, i, n) AS s[i:][:n]",
    "regexp_extract": "(p, s, n := 0) AS regexp_extract_all(s, p, n)[1]",
    "array_except": "(a, b) AS if(b IS NULL, NULL, list_filter(a, lambda x, i: "
    "list_position(a, x) = i AND list_position(b, x) IS NULL))",
    "array_min": "(a) AS list_min(a)",
    "array_max": "(a) AS list_max(a)",
    "map_union": "(a, b) AS map_concat(a, b)",
    "as_map": "(a, b) AS map(a, b)",
    "extractjsonfield": "(s, path) AS json_extract_string(s, path)",
    "json_array_contains": "(s, x) AS list_contains(json_extract(s, '$[*]'), to_json(x))",
    "elt": "(i, a) AS a[if(i > 0, i, NULL)]",
    "field": "(x, a) AS if(x IS NULL, 0, coalesce(list_position(a, x), 0))",
    "array_join": "(a, s := ',') AS array_to_string([concat(s, coalesce(e::VARCHAR, 'null')) "
    "FOR e IN a], '')[length(concat(s)) + 1:]",
    "sum_list": "(a) AS coalesce(sum(list_sum(a)), 0)",
    "initcap": "(s) AS array_to_string([upper(w[1]) || lower(w[2:]) FOR w IN split(s, ' ')], ' ')",
    "geo_distance": "(a, b, c, d, unit := 'KM') AS if(unit ILIKE 'M%', 3959, 6371) * 2 * asin(sqrt("
    "sin(radians(c::DOUBLE - a) / 2) ** 2 + "
    "cos(radians(a)) * cos(radians(c)) * sin(radians(d::DOUBLE - b) / 2) ** 2))",
    "array_intersect": "(a, b) AS if(b IS NULL, NULL, list_filter(a, lambda x, i: "
    "list_position(a, x) = i AND list_position(b, x) IS NOT NULL))",
    "regexp_replace": "(s, p, r) AS regexp_replace(s, p, r, 'g')",
    "regexp_extract_all": "(p, s, n := 0) AS regexp_extract_all(s, p, n)",
    "sum": "(x) AS coalesce(sum(x), 0)",
    "log": "(x) AS ln(x), (b, x) AS if(b <= 0 OR b = 1, 'NaN'::DOUBLE, log(b, x))",
    "from_unixtime": "(n) AS epoch_ms(n)",
    "unix_timestamp": "(t) AS epoch_ms(t)",
    "from_days": "(n) AS DATE '1970-01-01' + n",
    "unix_date": "(d) AS d - DATE '1970-01-01'",
    "url_encode_param": "(s) AS replace(url_encode(s), '%20', '+')",
    "url_decode_param": "(s) AS url_decode(replace(s, '+', ' '))",
    **{
        f"url_extract_{part}": f"(s) AS nullif(regexp_extract(s, '{KSQL_URL}', {group}), '')"
        for group, part in enumerate(["protocol", "host", "port", "path", "query", "fragment"], 1)
    },
    "to_json_string": "(x TIMESTAMP) AS "
    "coalesce(to_json(strftime(x, '%Y-%m-%dT%H:%M:%S.%g'))::VARCHAR, 'null'), "
    "(x DATE) AS coalesce(to_json(x)::VARCHAR, 'null'), "
    "(x) AS coalesce(to_json(x)::VARCHAR, 'null')",
}


def ksql_millis(found):
    """ksqlDB completes a partial timestamp that is compared with ROWTIME or a window bound."""
    if not re.search("ROWTIME|WINDOW(START|END)", found.string, FLAGS):
        return found[0]
    time = found[1] + "0000-01-01T00:00:00"[len(found[1]) :]
    return f"epoch_ms(TIMESTAMPTZ '{time}{found[2] or 'Z'}')"


def ksql_map_call(call):
    """A function with a lambda over the keys and values of a map becomes one over its entries."""
    source, *lambdas = split(call[2])
    bodies = []
    for one in lambdas:
        key, value, body = re.fullmatch(r"\((\w+), ?(\w+)\) *=>(.*)", one).groups()
        bodies.append(
            rewritten(body, [(rf"\b{key}\b", "(_e.key)"), (rf"\b{value}\b", "(_e.value)")])
        )
    return (
        f"map_from_entries(list_{call[1]}(map_entries({source}), lambda _e: ({', '.join(bodies)})))"
    )


KSQL_RULES = [
    (rf"\b(FILTER|TRANSFORM)\((?=\w+, ?\(\w+, ?\w+\) *=>)({NESTED})\)", ksql_map_call),
    *[(rf"\b{name}\(({NESTED}?),({NESTED})\)", rf"{name}(\1, [\2])") for name in ("ELT", "FIELD")],
    (r"\bAS (\d\w*)", r'AS "\1"'),
    (r"\bOUTER JOIN(?<!(?:LEFT|IGHT|FULL) OUTER JOIN)", "FULL JOIN"),
    (r"'(\d{4}(?:-\d\d){0,2}(?:T[\d:.]*)?)([-+][\d:]+)?'", ksql_millis),
    *[
        (
            rf"\bMAP ?\((?=[^,]*:=)({NESTED})\)",
            lambda found: (
                "MAP {" + ", ".join(one.replace(":=", ": ", 1) for one in split(found[1])) + "}"
            ),
        )
    ]
    * 2,
    (rf"\bREDUCE\((\w+), ({NESTED}?), (\(\w+, ?\w+\) =>{NESTED})\)", r"list_reduce(\1, \3, \2)"),
    ("`", '"'),
    (r"\bEMIT (CHANGES|FINAL)|,?\s*(GRACE PERIOD|RETENTION) \d+ \w+", ""),
    (" ?-> ?", "."),
    (r"\bBYTES\b", "BLOB"),
    (r"\bWINDOWSTART\b", "epoch_ms(window_start)"),
    (r"\bWINDOWEND\b", "epoch_ms(window_end)"),
    (r"\b(\w+\.)?ROWTIME\b", r"epoch_ms(\1_time)"),
    (r"\bCAST\(", "TRY_CAST("),
    (r"\bCOUNT_DISTINCT\(", "count(DISTINCT "),
    (r"\bEXPLODE\(", "unnest("),
    (r"\bAS_VALUE\(", "("),
    (r"\b((?:\w+_BY_OFFSET|TOPK|COLLECT_LIST|COLLECT_SET)\()", r"\1_number, "),
    (r"\b((?:TIME|DATE|TIMESTAMP)(?:ADD|SUB)\()(\w+)", r"\1INTERVAL 1 \2"),
    (r"(?:\(([\w, ]+)\)|(\w+)) *=>", r"lambda \1\2:"),
    (r"\bTRANSFORM\(", "list_transform("),
    (rf"\b({'|'.join(KSQL_MACROS)}) ?\(", r"ksql_\1("),
    (r"\bSTRUCT\((?=\w+ *:=)", "struct_pack("),
    (
        r"FROM (\w+)( \w+)? WINDOW TUMBLING \( *SIZE (\d+ \w+) *\)(.*GROUP BY)",
        r"FROM tumble(\1, _time, INTERVAL \3)\2\4 window_start, window_end,",
    ),
    (
        r"FROM (\w+)( \w+)? WINDOW HOPPING \( *SIZE (\d+ \w+), *ADVANCE BY (\d+ \w+) *\)(.*GROUP "
        r"BY)",
        r"FROM hop(\1, _time, INTERVAL \4, INTERVAL \3)\2\5 window_start, window_end,",
    ),
    (
        r"FROM (\w+)( \w+)? WINDOW SESSION \( *(\d+ \w+) *\)(.*GROUP BY) (\w+)",
        r"FROM session(\1, _time, INTERVAL \3, \5)\2\4 window_start, window_end, \5",
    ),
]
# These files test the formats of messages, which are a matter of the connector.
KSQL_OTHERS = r"avro|protobuf|json(_sr)?$|delimited|serdes|kafka$|format|schema|header|row-offset"
KSQL_TIMES = {
    "DATE": ("days", "%F"),
    "TIME": ("milliseconds", "%T.%f"),
    "TIMESTAMP": ("milliseconds", "%F %T.%f"),
}
KSQL_TYPES = [(r"\bARRAY\s*<([^<>]*)>", r"\1[]"), (r"\b(MAP|STRUCT)\s*<([^<>]*)>", r"\1(\2)")] * 4
KSQL_SOURCE = rf"CREATE (?:SOURCE )?(STREAM|TABLE) {NAME}\s*\((.*)\)\s*WITH\s*\((.*)\)"
KSQL_QUERY = rf"CREATE (STREAM|TABLE) {NAME}\s*(?:WITH\s*\(.*?\)\s*)?AS\s+(SELECT.*)"
KSQL_SIDE = r"(\w+)(?: (?:AS )?(?!(?:ON|WITHIN|LEFT|INNER|FULL|RIGHT|OUTER|JOIN)\b)(\w+))?"


def ksql_value(kind, value):
    """ksqlDB's messages have bytes in base64, and dates and times as numbers."""
    if isinstance(value, list):
        return [ksql_value(kind.removesuffix("[]"), one) for one in value]
    if isinstance(value, dict) and kind.startswith("MAP("):
        return {key: ksql_value(split(kind[4:-1])[1], one) for key, one in value.items()}
    if isinstance(value, dict) and kind.startswith("STRUCT("):
        return ksql_fields(split(kind[7:-1]), value, True, "")
    if kind == "BLOB" and isinstance(value, str):
        return "".join(f"\\x{byte:02X}" for byte in base64.b64decode(value))
    if kind not in KSQL_TIMES or not re.fullmatch(r"-?\d+", str(value)):
        return value
    unit, form = KSQL_TIMES[kind]
    try:
        return (EPOCH + datetime.timedelta(**{unit: int(value)})).strftime(form)
    except OverflowError:  # the engine refuses the number
        return value


def ksql_fields(columns, value, is_wrapped, options):
    """Returns the fields in the key or in the value of a message."""
    parts = [
        re.match(r'("[^"]*"|\S+)\s+(.*?)(\s+PRIMARY)?(\s+KEY)?$', one.upper(), FLAGS)
        for one in columns
    ]
    kinds = {part[1].strip('"'): part[2] for part in parts}
    if isinstance(value, str) and re.search("DELIMITED", options, FLAGS) and is_wrapped:
        value = {name: part or None for name, part in zip(kinds, value.split(","))}
    value = value if isinstance(value, dict) and is_wrapped else dict(zip(kinds, [value]))
    return {
        name.upper(): ksql_value(kinds[name.upper()], one)
        for name, one in value.items()
        if name.upper() in kinds
    }


def ksql_source(directory, test, declaration):
    kind, name, columns, options = declaration.groups()
    options = options.replace("{FORMAT}", test.get("format", [""])[0])
    topic = re.search(r"kafka_topic\s*=\s*'(.*?)'", options, FLAGS)
    time = re.search(r"\bTIMESTAMP\s*=\s*'(\w+)'", options.upper())
    columns = split(rewritten(columns, KSQL_TYPES + [("`", '"'), (r"\bBYTES\b", "BLOB")]))
    keys = [one for one in columns if re.search(r"\bKEY$", one, FLAGS)]
    values = [one for one in columns if one not in keys]
    is_table = kind.upper() == "TABLE"
    is_wrapped = not re.search(r"WRAP_SINGLE_VALUE\W+false", options, FLAGS)
    bounds = ["start", "end"] * ("WINDOW_TYPE" in options.upper())
    grace = re.search(r"WINDOW \w+ ?\([^)]*GRACE PERIOD (\d+ \w+)", str(test["statements"]), FLAGS)
    rows = []
    for number, message in enumerate(test["inputs"]):
        key, value = message.get("key"), message.get("value")
        if not topic or message["topic"] != topic[1] or (key if is_table else value) is None:
            continue
        row = {
            **ksql_fields(keys, key, len(keys) > 1, options),
            **ksql_fields(values, value, is_wrapped, options),
            **{
                f"window_{one}": ksql_value("TIMESTAMP", message.get("window", {}).get(one))
                for one in bounds
            },
        }
        own = str(time and as_number(row.get(time[1])))
        millis = int(own) if own.isdigit() else message.get("timestamp", 0)
        moment = EPOCH + datetime.timedelta(milliseconds=millis, microseconds=number)
        rows.append({**row, "_number": number, "_time": str(moment), "_deleted": value is None})
    write_lines(directory / name, rows)
    # The star of a join lists the key of each side first.
    columns = keys + values if " JOIN " in str(test["statements"]).upper() else values + keys
    columns = [re.sub(r"\b(PRIMARY )?KEY$", "", one, flags=FLAGS) for one in columns]
    columns += ["_number BIGINT", "_time TIMESTAMP", *(f"window_{one} TIMESTAMP" for one in bounds)]
    if is_table and keys:
        columns.append(f"PRIMARY KEY ({', '.join(one.split()[0] for one in keys)})")
    return (
        f"CREATE TABLE {name} ({', '.join(columns)}) WITH (connector = 'file', path = '{name}', "
        f"watermark = '_time - INTERVAL {grace[1] if grace else '1 DAY'}'"
        + ", changes = 'upsert'" * is_table
        + ");\n"
    )


def ksql_join_columns(items, rest):
    """ksqlDB may prefix a column with the name of its side. ROWKEY is the key of the last join."""
    sides = [
        alias or name for name, alias in re.findall(rf"\b(?:FROM|JOIN) {KSQL_SIDE}", rest, FLAGS)
    ]
    operands = re.findall(
        r"\bON (.*?)=(.*?)(?= (?:WHERE|GROUP|LEFT|RIGHT|FULL|INNER|JOIN)\b|$)", rest, FLAGS
    )[-1]
    key = "coalesce(" + re.sub(rf"^\(({NESTED})\)$", r"\1", ",".join(operands).strip()) + ")"
    if "*" in items and (
        re.match(r".* FULL (OUTER )?JOIN (?!.* JOIN )", rest, FLAGS)
        or not any(re.fullmatch(r'[ (]*[\w."]+[ )]*', one) for one in operands)
    ):
        items = ["ROWKEY", *items]
    if " RIGHT " in rest.upper():  # the key of a padded row is not NULL
        first = next((one for one in items if one in map(str.strip, operands)), None)
        items = [f'{key} AS "{one}"' if one == first else one for one in items]
        if items == ["*"] and (left := re.fullmatch(rf"{sides[0]}\.(\w+)", operands[0].strip())):
            items = [
                f'{key} AS "{left[0]}"',
                f"{sides[0]}.* EXCLUDE ({left[1]})",
                *(f"{side}.*" for side in sides[1:]),
            ]
    return [
        rewritten(
            item,
            [
                (r"^\*$", ", ".join(f"{side}.*" for side in sides)),
                (r"(\w+)\.\*( EXCLUDE \(\w+\))?", r'COLUMNS(\g<0>) AS "\1.\\0"'),
                (r"^\w+\.\w+$", r'\g<0> AS "\g<0>"'),
                (r"^ROWKEY(_\d)?\b", key),
            ],
        )
        for item in items
    ]


def ksql_clauses(text):
    """Writes out what ksqlDB implies: the key, the window, and its rules for NULL."""
    items, rest, key = re.fullmatch(
        r"SELECT (.*?)(?<!DISTINCT)( FROM .*?)(?: PARTITION BY (.*))?", text, FLAGS
    ).groups()
    items = [
        re.sub(
            r"^(\(?[\w.]+ ?(?:[<>!=]+|(?:NOT )?BETWEEN \S+ AND) ?[^\s,]+)( AS \w+)?$",
            r"coalesce(\1, false)\2",
            item,
            flags=FLAGS,
        )
        for item in split(items)
    ]
    items += [
        one
        for one in split(key or "")
        if "*" in items and not re.fullmatch(r'\w+|"[^"]*"', one) and " JOIN " not in rest.upper()
    ]
    items = ksql_join_columns(items, rest) if " JOIN " in rest.upper() else items
    items += ["window_start"] * ("window_start, window_end," in rest)
    if group := re.fullmatch(r"(.*?)(?: WHERE (.*))?( GROUP BY (.*?)(?: HAVING .*)?)", rest, FLAGS):
        keys = split(group[4])  # the fields of a message's key are in this order
        ordered = iter(sorted((one for one in items if one in keys), key=keys.index))
        items = [next(ordered) if one in keys else one for one in items]
        start = " AND window_start >= '1970-01-01'" * (" hop(" in rest)
        rest = (
            f"{group[1]} WHERE ({group[2] or 'true'}){start}"
            + "".join(f" AND ({one}) IS NOT NULL" for one in keys)
            + group[3]
        )
    return f"SELECT {', '.join(items)}{rest}"


def ksql_eager_join(text):
    """Without a grace period, an outer join of streams pads each row that has no earlier match."""
    found = re.fullmatch(
        rf"(.* FROM {KSQL_SIDE}) (LEFT|RIGHT|FULL)(?: OUTER)? (JOIN \w+ (\w+) ON "
        r"\w+\._time BETWEEN .*?)(?: WHERE (.*))?",
        text,
        FLAGS,
    )
    if not found or len(re.findall(" JOIN | GROUP BY ", text, FLAGS)) > 1:
        return text
    head, name, alias, kind, join, right, condition = found.groups()
    left, where = alias or name, f"WHERE ({condition or 'true'})"
    return f"{head} {join} {where}" + "".join(
        f" UNION ALL {head} {side} {join} AND {other}._number < {own}._number "
        f"{where} AND {other}._number IS NULL"
        for side, own, other in [("LEFT", left, right), ("RIGHT", right, left)]
        if kind.upper() in (side, "FULL")
    )


def ksql_query(text, tables):
    """A stream is joined with a table as of its time, and with a stream within an interval."""
    first = re.search(rf"\bFROM {KSQL_SIDE}", text, FLAGS)
    left = first[2] or first[1] if first else ""

    def join(found):
        name, right = found[1], found[2] or found[1]
        if found[3]:
            before, after = (split(found[3].strip("()")) * 2)[:2]
            return (
                f"JOIN {name} {right} ON {right}._time BETWEEN {left}._time - INTERVAL {before} "
                f"- INTERVAL 999 MICROSECOND AND {left}._time + INTERVAL {after} "
                "+ INTERVAL 999 MICROSECOND AND "
            )
        is_temporal = name.upper() in tables and first[1].upper() not in tables
        return f"JOIN {name} {f'FOR SYSTEM_TIME AS OF {left}._time' * is_temporal} {right} ON "

    has_grace = "GRACE PERIOD" in text.upper()
    text = ksql_clauses(rewritten(re.sub(r"\s+", " ", text), KSQL_TYPES + KSQL_RULES))
    text = re.sub(
        rf"\bJOIN {KSQL_SIDE}(?: WITHIN (\(.*?\)|\d+ \w+))? +ON ", join, text, flags=FLAGS
    )
    return text if has_grace else ksql_eager_join(text)


def ksql_script(directory, test):
    script, tables = "", set()
    for text in (one.strip().rstrip(";") for one in test["statements"]):
        found = re.match(KSQL_QUERY, text, FLAGS)
        source = None if found else re.match(KSQL_SOURCE, text, FLAGS)
        script += (
            f"CREATE VIEW {found[2]} AS {ksql_query(found[3], tables)};\n"
            if found
            else ksql_source(directory, test, source)
        )
        tables |= (
            {(found or source)[2].upper()} if (found or source)[1].upper() == "TABLE" else set()
        )
    script += "SELECT ksql_as_base64(COLUMNS(*)) " * ("BYTES" in str(test["statements"]).upper())
    macros = "".join(
        f"CREATE MACRO ksql_{name}{body};\n"
        for name, body in KSQL_MACROS.items()
        if f"ksql_{name}(" in script.lower()
    )
    return macros + script + f"FROM {found[2]};"


def as_number(value):
    """Replaces a date or a time by the number that ksqlDB writes for it."""
    if not re.fullmatch(r"(?=\d)(\d{4}-\d\d-\d\d)? ?(\d\d:\d\d:[\d.]+)?", str(value)):
        return value
    length = datetime.datetime.fromisoformat("1970-01-01 " * ("-" not in value) + value) - EPOCH
    return length // datetime.timedelta(milliseconds=1) if ":" in value else length.days


def ksql_is_same(found, wanted):
    """A test may write a number as text, and omit a field that is NULL."""
    if isinstance(found, dict) and isinstance(wanted, dict):
        found, wanted = ({key.upper(): one[key] for key in one} for one in (found, wanted))
        return wanted.keys() <= found.keys() and all(
            ksql_is_same(found[key], wanted.get(key)) for key in found
        )
    if isinstance(found, list) and isinstance(wanted, list):
        return len(found) == len(wanted) and all(map(ksql_is_same, found, wanted))
    if isinstance(found, bool) or isinstance(wanted, bool):
        return found is wanted or json.dumps(found) == wanted
    number = as_number(found)
    if isinstance(number, (int, float)) and re.fullmatch(r"-?[\d.]+([eE][-+]?\d+)?", str(wanted)):
        return (
            math.isclose(number, float(wanted), rel_tol=1e-14)
            if isinstance(number, float)
            else number == decimal.Decimal(str(wanted))
        )
    return found == wanted


def ksql_has_fields(row, columns, value):
    """Returns true if exactly these columns make up the key or the value of a message."""
    values = [row[column] for column in columns]
    if len(values) == 1 and ksql_is_same(values[0], value):
        return True
    if isinstance(value, str):  # the format DELIMITED
        return ksql_is_same(values, [part or None for part in next(csv.reader([value]))])
    if not isinstance(value, dict):
        return value is None and values == [None] * len(values)
    names = [name.upper() for name in value]
    generated = iter(
        sorted(
            (name for name in names if re.fullmatch(r"KSQL_COL_\d+", name)),
            key=lambda name: int(name[9:]),
        )
    )
    fields = {}
    for column in columns:
        forms = [form.upper() for form in (column, column.replace(".", "_"), column.split(".")[-1])]
        name = next((form for form in forms if form in names and form not in fields), None)
        fields[name or next(generated, column)] = row[column]
    return ksql_is_same(fields, value)


def ksql_is_right(test, found):
    """Each message must equal its own row. The same columns of all rows must be the key, and all
    other columns the value. For a table, only the last message of each key counts."""
    last = re.match(KSQL_QUERY, test["statements"][-1].strip(), FLAGS)
    topics = [one["topic"] for one in test["outputs"]]
    topic = last[2].upper() if last[2].upper() in topics else topics[-1]
    messages = [one for one in test["outputs"] if one["topic"] == topic]
    if last[1].upper() == "TABLE":
        messages = {
            json.dumps([one.get("key"), one.get("window")]): one for one in messages
        }.values()
    messages = [one for one in messages if one.get("value") is not None]
    columns = [
        name
        for row in found[:1]
        for name in row
        if not re.search(r"\b(_number|_time|window_start|window_end)$", name)
    ]

    def is_message(row, keys, message):
        start = message.get("window", {}).get("start")
        return (
            ksql_has_fields(row, keys, message.get("key"))
            and ksql_has_fields(row, [one for one in columns if one not in keys], message["value"])
            and ksql_is_same(row.get("window_start", start), start)
        )

    def match_all(keys):
        rows = list(found)
        for message in messages:
            row = next((row for row in rows if is_message(row, keys, message)), None)
            if row is None:
                return False
            rows.remove(row)
        return not rows

    return any(
        match_all(keys) for size in range(5) for keys in itertools.combinations(columns, size)
    )


def ksql_cases(root):
    for path in sorted((root / KSQL).glob("*.json")):
        try:
            tests = json.loads(path.read_text())["tests"]
        except json.JSONDecodeError:  # one file has comments
            continue
        for test in tests:
            kinds = [
                bool(re.match(KSQL_QUERY, text.strip(), FLAGS))
                or (False if re.match(KSQL_SOURCE, text.strip(), FLAGS) else None)
                for text in test["statements"]
            ]
            if (
                test.get("inputs")
                and test.get("outputs")
                and "expectedException" not in test
                and None not in kinds
                and kinds[-1]
                and not re.search(KSQL_OTHERS, path.stem)
            ):
                yield Case(
                    f"{path.name}: {test['name']}",
                    lambda directory, one=test: ksql_script(directory, one),
                    lambda found, one=test: ksql_is_right(one, found),
                )


def verdict_of(case, keep):
    with tempfile.TemporaryDirectory() as made:
        directory = pathlib.Path(made)
        try:
            script = case.make(directory)
            found = run(directory, script)
        except Refused as refusal:
            return "refused", str(refusal)
        if case.is_right(found):
            return "right", ""
        reason = next(
            (why for name, why in DIFFERENCES.items() if case.name.startswith(name)),
            f"not explained: {found}",
        )
        try:
            is_same = sorted(map(str, run_as_batch(directory, script))) == sorted(map(str, found))
        except Refused as refusal:
            return "unchecked", f"{reason}; the batch query has failed: {refusal}"
        return "different" if is_same else "wrong", f"{reason}\n{script * keep}".strip()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "risingwave", type=pathlib.Path, help="a clone of risingwavelabs/risingwave"
    )
    parser.add_argument("ksql", type=pathlib.Path, help="a clone of confluentinc/ksql")
    parser.add_argument("--count", type=int, default=150, help="two thirds are from RisingWave")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--scripts", action="store_true", help="print the script if the rows differ"
    )
    options = parser.parse_args()
    chance, verdicts = random.Random(options.seed), collections.Counter()
    for suite, cases, count in (
        ("RisingWave", risingwave_cases(options.risingwave), options.count * 2 // 3),
        ("ksqlDB", ksql_cases(options.ksql), options.count // 3),
    ):
        for case in chance.sample(list(cases), count):
            verdict, detail = verdict_of(case, options.scripts)
            verdicts[suite, verdict] += 1
            if verdict != "right":
                print(f"{verdict}: {suite}, {case.name}: {detail}", flush=True)
    for (suite, verdict), count in sorted(verdicts.items()):
        print(f"{suite:12} {verdict:10} {count}")


if __name__ == "__main__":
    main()
