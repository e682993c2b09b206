#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs queries that are drawn at random from the tests of RisingWave and ksqlDB.

Each case is converted by the rules below, which change only connectors and dialect, and is compared
with the rows that its own project expects. A function that has another name or other
arguments counts as refused unless a rule or a macro maps it. The rules were written for the cases
of seed 1 and of a second sample, so use another seed to see how unknown queries fare.
Both projects have their own licences: clone them elsewhere.
"""
import argparse
import base64
import collections
import datetime
import json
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
# `make` writes the input files into a directory, and returns the script. `is_right` gets its rows.
Case = collections.namedtuple("Case", "name make is_right")
# The reasons why cases have other rows, by the start of their names.
EMPTY_GROUP = "ksqlDB keeps a group without rows, with the count 0"
NULL_GROUP = "ksqlDB drops the rows whose group is NULL"
ONE_WINDOW = "the test expects only one of three windows, and the end of our input closes all"
DIFFERENCES = {
    "watermark_ttl.slt: ttl_mv": "the table ignores old changes, which the conversion does not do",
    "bug_fixes/panic_on_interval": "24 hours equal 1 day, so DISTINCT may return either",
    "timestamp-extractor.json: source bigint": "ksqlDB drops a message with a time before 1970",
    "group-by.json: field with re-key (table": EMPTY_GROUP,
    "group-by.json: function (table": EMPTY_GROUP,
    "group-by.json: arithmetic binary expression with projection in-order": EMPTY_GROUP,
    "group-by.json: json field (stream": NULL_GROUP,
    "math.json: log-custom-base": "ksqlDB returns NaN for the bases 0 and 1, and DuckDB the limit",
    "session-windows.json: session start": "the conversion does not read a result as a topic",
    "topk-group-by.json: topk double struct protobuf": "Protobuf writes NULL as an empty string",
    "suppress.json: should include out of order": ONE_WINDOW,
    "suppress.json: should support final results for tumbling windows": ONE_WINDOW,
    "suppress.json: should support final results for session windows":
        "the conversion drops the grace period, and the end of our input closes all windows",
    "count.json: should count back to zero": EMPTY_GROUP,
    "multi-col-keys.json: group by one col table with tombstones": EMPTY_GROUP,
    "joins.json: stream stream left join - rekey": "ksqlDB also pads a row whose match comes later",
    "collect-set.json: collect_set with limit": "a setting of the server limits the set",
    "bug_fixes/issue_11915": "generate_series() as a value is a list in DuckDB, and not rows",
    "temporal_filter.slt: mv1": "the conversion omits an UPDATE with RETURNING",
    "append_only_agg.slt: maxs": "RisingWave prints the same bytes in hexadecimal",
    "watermark_ttl_append_only_rowid": "the conversion omits the watermark, which drops late rows",
    "time.json: not equal": "a comparison with NULL is false in ksqlDB, and NULL in SQL"}


class Refused(Exception):
    """The engine has rejected a script."""


def run(directory, script):
    """Returns the current rows of the script's result."""
    (directory / "job.sql").write_text(DIALECT + script)
    done = subprocess.run([ENGINE, "run", "job.sql"], cwd=directory,
                          capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode in (0, 1), f"the engine has crashed: {script}"
    if done.returncode:
        raise Refused(done.stderr.strip().split("\n")[0])
    rows = []
    for row in map(json.loads, done.stdout.splitlines()):
        (rows.remove if row.pop("_deleted", False) else rows.append)(row)
    return rows


def rewritten(text, rules):
    for pattern, replacement in rules:
        text = re.sub(pattern, replacement, text, flags=FLAGS)
    return text


def split(text):
    """Splits a list at the commas that are outside of brackets."""
    parts, depth = [""], 0
    for letter in text:
        depth += (letter in "(<[") - (letter in ")>]")
        parts += [""] if letter == "," and depth == 0 else []
        parts[-1] += "" if letter == "," and depth == 0 else letter
    return [part.strip() for part in parts if part.strip()]


def write_lines(path, rows):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


def normal(value):
    """Makes equal values equal, whichever system has printed them."""
    if isinstance(value, dict):
        return sorted((key.lower(), normal(one)) for key, one in value.items() if one is not None)
    if isinstance(value, list):
        return [normal(one) for one in value]
    if isinstance(value, bool) or value is None:
        return {True: "t", False: "f", None: "NULL"}[value]
    try:
        return f"{float(value) + 0:.9g}"
    except ValueError:
        return {"true": "t", "false": "f"}.get(value, value)


# ---- RisingWave: a case is the last query of a test on each materialized view

def gap_fill(call):
    """Our function repeats the previous row. RisingWave's has a strategy for each column."""
    table, time, step, *rest = split(call[1])
    rest = [re.fullmatch(r"(\w+)\((.*)\)", one).groups() for one in rest]
    keys = next((names for kind, names in rest if kind.upper() == "PARTITION_BY"), "0")
    null = "if(is_filled, NULL, {0})"
    forms = {"LOCF": "{0}", "PARTITION_BY": "{0}", "KEEPNULL": f"{null} AS {{0}}",
             "INTERPOLATE": f"fill({null}) OVER (PARTITION BY {keys} ORDER BY fill_time) AS {{0}}"}
    named = ", ".join([time, *(names for _, names in rest)])
    columns = [f"fill_time AS {time}", *(forms[kind.upper()].format(names) for kind, names in rest),
               null.format(f"COLUMNS(* EXCLUDE ({named}))") + r' AS "\0"']
    return f"(SELECT {', '.join(columns)} FROM gap_fill({table}, {time}, {step}, row({keys})))"


# The expected rows of these tests depend on settings of a session or of a stored table.
RISINGWAVE_OTHERS = (r"on conflict|with version column|\balter\s|set (time ?zone|\w*strict)|"
                     "create database")
RISINGWAVE_RULES = [
    (r"to_timestamp\(('[^']*'), 'YYYY-MM-DD HH24:MI:SS'\)", r"\1::TIMESTAMPTZ"),
    (r"(select (\w+)\([^()]*\) within group \([^()]*\)) from", r"\1 AS \2 FROM"),
    (r"\bgap_fill\(((?:[^()]|\([^()]*\))*)\)", gap_fill),
    (r"(view \w+) with \(refresh[^()]*\)", r"\1"),
    (r"\* (from \w+ \w+(?: all)?) corresponding by \(([^()]*)\) select \*", r"\2 \1 SELECT \2"),
    (r"\)\s*with\s*\(\s*appendonly.*", ")"),
    (r"\bjsonb\b", "JSON"), (r"\b(numeric|decimal)\b(?!\s*\()", "DECIMAL(28, 10)"),
    (r"\bfloat\b(?!\s*\()", "DOUBLE"), *[(r"\bstruct\s*<([^<>]*)>", r"STRUCT(\1)")] * 3,
    (r"\bemit on window close\b", "/* closed */"), (r"create materialized view", "CREATE VIEW"),
    (r"(from\s+(\w+)\s.*?system_time as of) proctime\(\)", r"\1 \2._time"),
    (r"(order by [\w.]+ desc)(?!\s+nulls)", r"\1 NULLS FIRST"),
    (r"\b(first|last)_value(\([^()]*order by[^()]*\))(?!\s*over)", r"\1\2")]


def risingwave_script(directory, statements, query):
    """The statements run on ordinary tables. Their differences become the changes of a source."""
    views = {
        found[1].lower(): text
        for text in statements if (found := re.match(
            rf"create (?:materialized )?view (?:if not exists )?{NAME}", text, FLAGS))
    }
    used = query
    for name in reversed(views):
        used += " " + views[name] if re.search(rf"\b{re.escape(name)}\b", used, FLAGS) else ""
    script = ""
    for text in statements:
        table = re.match(
            rf"create table (?:if not exists )?{NAME}\s*\((.*)\)",
            re.split(r"\)\s*(?:append only|with\b|on conflict)", text,
                     flags=FLAGS)[0].rstrip("); \n") + ")", FLAGS)
        if table and re.search(rf"\b{re.escape(table[1])}\b", used, FLAGS):
            columns = table[2] + ")" * (table[2].count("(") - table[2].count(")"))
            script += risingwave_table(directory, table[1], columns, statements, used)
    return script + "".join(f"{text};\n" for text in views.values() if text in used) + query


def risingwave_table(directory, name, columns, statements, used):
    columns = [one for one in split(columns) if not re.match("watermark", one, FLAGS)]
    has_key = re.search("primary key", str(columns), FLAGS)
    writes = {step: text for step, text in enumerate(statements)
              if re.match(rf"(insert into|update|delete from)\s+{re.escape(name)}\b", text, FLAGS)}
    script = f"CREATE TABLE {name} ({', '.join(columns)});"
    for step, text in writes.items():
        script += re.sub("^insert", "INSERT OR REPLACE" if has_key else "INSERT", text, flags=FLAGS)
        script += f"; CREATE TABLE step{step} AS SELECT {step} AS _step, rowid AS _id, * "
        script += f"FROM {name}; FROM step{step};"
    steps, changes, before = run(directory, script) if writes else [], [], {}
    for step in writes:
        after = {row["_id"]: {**row, "_step": 0} for row in steps if row["_step"] == step}
        changes += [{
            "_id": key,
            **row, "_deleted": True,
            "_time": step
        } for key, row in before.items() if key not in after]
        changes += [{**row, "_time": step} for key, row in after.items() if before.get(key) != row]
        before = after
    for step, text in enumerate(statements):  # a new view processes the earlier rows only now
        if text in used and f" {name}._time" in text:
            changes = [{**row, "_time": max(row["_time"], step)} for row in changes]
    write_lines(directory / name, changes)
    is_changing = len(changes) > len(before)
    if "._time" in used:  # processing time becomes the number of the statement
        columns += ["_id BIGINT PRIMARY KEY"] * (is_changing and not has_key)
        return (
            f"CREATE TABLE {name} ({', '.join(columns)}, _time TIMESTAMP) "
            f"WITH (connector = 'file', path = '{name}', timestamps = 's', watermark = '_time'" +
            ", changes = 'upsert'" * bool(has_key or is_changing) + ");\n")
    time = re.search(r"(?:tumble|hop)\s*\(\s*\w+\s*,\s*(?:\w+\.)?(\w+)", used, FLAGS)
    columns = [rewritten(one, [(r"\b(primary key|not null|default)\b.*", "")]) for one in columns]
    is_timed = time and any(one.replace('"', "").split()[:1] == [time[1]] for one in columns)
    options = f", watermark = '{time[1]} - INTERVAL 36500 DAY'" if is_timed else ""
    return (
        f"CREATE TABLE {name}_rows (_id BIGINT {'PRIMARY KEY' * is_changing}, "
        f"{', '.join(filter(None, columns))}) WITH (connector = 'file', path = '{name}'{options}" +
        ", changes = 'upsert'" * is_changing +
        f");\nCREATE VIEW {name} AS SELECT * EXCLUDE (_id) FROM {name}_rows;\n")


def words_of(value):
    text = re.sub(r"\(empty\)|[][{}(),\"]|[+]00(:00)?\b", " ", value) if isinstance(value,
                                                                                    str) else None
    if isinstance(value, (list, dict)):
        values = value.values() if isinstance(value, dict) else value
        return [word for one in values for word in words_of(one)]
    return [normal(value)] if text is None else [normal(word) for word in text.split()]


def risingwave_is_right(found, wanted, statements):
    """The end of our input closes all windows. A test of closed windows expects only some."""
    found, wanted = (collections.Counter(tuple(words_of(row)) for row in rows)
                     for rows in (found, wanted))
    return found == wanted or ("/* closed */" in str(statements) and found >= wanted)


def risingwave_cases(root):
    for path in sorted((root / RISINGWAVE).rglob("*.slt")):
        statements, cases, test = [], {}, re.sub(r"(?m)^#.*\n", "", path.read_text())
        for block in [] if re.search(RISINGWAVE_OTHERS, test, FLAGS) else re.split(
                r"\n\s*\n", test):
            head, _, body = block.strip().partition("\n")
            text, _, rows = body.partition("\n----")
            text = rewritten(text.strip().rstrip(";"), RISINGWAVE_RULES)
            if dropped := re.match(rf"drop (?:materialized )?\w+ (?:if exists )?{NAME}", text,
                                   FLAGS):
                own = rf"(create \w+|insert into|update|delete from)\s+{re.escape(dropped[1])}\b"
                statements = [one for one in statements if not re.match(own, one, FLAGS)]
            elif head.startswith("statement ok"):
                statements = statements + [text]
            elif head.startswith("query") and "error" not in head and rows.strip():
                source = re.search(rf"\bfrom\s+{NAME}", text, FLAGS)
                view = source and next((one for one in statements if re.match(
                    rf"create view {re.escape(source[1])}\b", one, FLAGS)), None)
                if view:
                    query = re.sub(r"\border by [^()]*$(?<!limit)", lambda found: found[0] * (
                        "limit" in found[0].lower()), text, flags=FLAGS)
                    cases[view] = (source[1], statements, query, rows.strip().splitlines())
        for name, known, query, rows in cases.values():
            yield Case(
                f"{path.relative_to(root / RISINGWAVE)}: {name}",
                lambda directory, all=known, last=query: risingwave_script(directory, all, last),
                lambda found, wanted=rows, all=known: risingwave_is_right(found, wanted, all))


# ---- ksqlDB: a case is a test that has input and output messages, and declares its columns

KSQL_ADD, KSQL_SUB = "(unit, n, t) AS t + n * unit", "(unit, n, t) AS t - n * unit"
KSQL_VALUES = "coalesce(list(x ORDER BY i) FILTER (x IS NOT NULL OR NOT skips), [])"
KSQL_UNIQUE = "list_filter({0}, lambda e, i: list_position({0}, e) = i)"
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
    "stddev_sample": "(x) AS stddev_samp(x)", "correlation": "(x, y) AS corr(x, y)",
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
    "timeadd": KSQL_ADD, "timestampadd": KSQL_ADD, "timesub": KSQL_SUB, "timestampsub": KSQL_SUB,
    "dateadd": "(unit, n, t) AS (t + n * unit)::DATE",
    "datesub": "(unit, n, t) AS (t - n * unit)::DATE",
    "substring": "(s, i) AS s[i:], (s, i, n) AS s[i:][:n]",
    "regexp_extract": "(p, s, n := 0) AS regexp_extract_all(s, p, n)[1]",
    "array_except": "(a, b) AS if(b IS NULL, NULL, list_filter(a, lambda x, i: "
                    "list_position(a, x) = i AND list_position(b, x) IS NULL))",
    "array_min": "(a) AS list_min(a)", "array_max": "(a) AS list_max(a)",
    "map_union": "(a, b) AS map_concat(a, b)", "as_map": "(a, b) AS map(a, b)",
    "extractjsonfield": "(s, path) AS json_extract_string(s, path)",
    "json_array_contains": "(s, x) AS list_contains(json_extract(s, '$[*]'), to_json(x))",
    "to_json_string": "(x) AS coalesce(to_json(x)::VARCHAR, 'null')"}
KSQL_NESTED = r"(?:[^()]|\((?:[^()]|\([^()]*\))*\))*"


def ksql_millis(found):
    """ksqlDB reads the start of a time as that time, if it is compared with ROWTIME or a bound."""
    if not re.search("ROWTIME|WINDOW(START|END)", found.string, FLAGS):
        return found[0]
    time = found[1] + "0000-01-01T00:00:00"[len(found[1]):]
    return f"epoch_ms(TIMESTAMPTZ '{time}{found[2] or 'Z'}')"


KSQL_RULES = [
    (r"'(\d{4}(?:-\d\d){0,2}(?:T[\d:.]*)?)([-+][\d:]+)?'", ksql_millis),
    *[(rf"\bMAP ?\((?=[^,]*:=)({KSQL_NESTED})\)", lambda found: "MAP {" + ", ".join(
        one.replace(":=", ": ", 1) for one in split(found[1])) + "}")] * 2,
    (rf"\bREDUCE\((\w+), ({KSQL_NESTED}?), (\(\w+, ?\w+\) =>{KSQL_NESTED})\)",
     r"list_reduce(\1, \3, \2)"),
    ("`", '"'), (r"\bEMIT (CHANGES|FINAL)|,?\s*(GRACE PERIOD|RETENTION) \d+ \w+", ""),
    (r"\bPARTITION BY\b.*", ""), (r"->(?=\S)", "."), (r"\bBYTES\b", "BLOB"),
    (r"\bWINDOWSTART\b", "epoch_ms(window_start)"), (r"\bWINDOWEND\b", "epoch_ms(window_end)"),
    (r"\b(\w+\.)?ROWTIME\b", r"epoch_ms(\1_time)"), (r"\bCAST\(", "TRY_CAST("),
    (r"\bCOUNT_DISTINCT\(", "count(DISTINCT "),
    (r"\bEXPLODE\(", "unnest("), (r"\bAS_VALUE\(", "("),
    (r"\b((?:\w+_BY_OFFSET|TOPK|COLLECT_LIST|COLLECT_SET)\()", r"\1_number, "),
    (r"\b((?:TIME|DATE|TIMESTAMP)(?:ADD|SUB)\()(\w+)", r"\1INTERVAL 1 \2"),
    (r"(?:\(([\w, ]+)\)|(\w+)) *=>", r"lambda \1\2:"), (r"\bTRANSFORM\(", "list_transform("),
    (rf"\b({'|'.join(KSQL_MACROS)}) ?\(", r"ksql_\1("),
    (r"\bSTRUCT\((?=\w+ *:=)", "struct_pack("),
    (r"FROM (\w+)( \w+)? WINDOW TUMBLING \( *SIZE (\d+ \w+) *\)(.*GROUP BY)",
     r"FROM tumble(\1, _time, INTERVAL \3)\2\4 window_start, window_end,"),
    (r"FROM (\w+)( \w+)? WINDOW HOPPING \( *SIZE (\d+ \w+), *ADVANCE BY (\d+ \w+) *\)(.*GROUP BY)",
     r"FROM hop(\1, _time, INTERVAL \4, INTERVAL \3)\2\5 window_start, window_end,"),
    (r"FROM (\w+)( \w+)? WINDOW SESSION \( *(\d+ \w+) *\)(.*GROUP BY) (\w+)",
     r"FROM session(\1, _time, INTERVAL \3, \5)\2\4 window_start, window_end, \5")
]
# These files test the formats of messages, which are a matter of the connector.
KSQL_OTHERS = r"avro|protobuf|json(_sr)?$|delimited|serdes|kafka$|format|schema|header|row-offset"
KSQL_TIMES = {"DATE": ("days", "%F"), "TIME": ("milliseconds", "%T.%f")}
KSQL_TYPES = [(r"\bARRAY\s*<([^<>]*)>", r"\1[]"), (r"\b(MAP|STRUCT)\s*<([^<>]*)>", r"\1(\2)")] * 4
KSQL_SOURCE = rf"CREATE (?:SOURCE )?(STREAM|TABLE) {NAME}\s*\((.*)\)\s*WITH\s*\((.*)\)"
KSQL_QUERY = rf"CREATE (STREAM|TABLE) {NAME}\s*(?:WITH\s*\(.*?\)\s*)?AS\s+(SELECT.*)"
KSQL_SIDE = r"(\w+)(?: (?:AS )?(?!(?:ON|WITHIN|LEFT|INNER|FULL|RIGHT|OUTER|JOIN)\b)(\w+))?"


def ksql_value(kind, value):
    """ksqlDB's messages have bytes in base64, and dates and times as numbers."""
    if isinstance(value, list):
        return [ksql_value(kind.removesuffix("[]"), one) for one in value]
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
    kinds = {one.split()[0].strip('"').upper(): one.split()[1].upper() for one in columns}
    if isinstance(value, str) and re.search("DELIMITED", options, FLAGS) and is_wrapped:
        value = {name: part or None for name, part in zip(kinds, value.split(","))}
    value = value if isinstance(value, dict) and is_wrapped else dict(zip(kinds, [value]))
    return {name.upper(): ksql_value(kinds[name.upper()], one) for name, one in value.items()
            if name.upper() in kinds}


def ksql_source(directory, test, declaration):
    kind, name, columns, options = declaration.groups()
    options = options.replace("{FORMAT}", test.get("format", [""])[0])
    topic = re.search(r"kafka_topic\s*=\s*'(.*?)'", options, FLAGS)
    time = re.search(r"\bTIMESTAMP\s*=\s*'(\w+)'", options.upper())
    columns = [
        rewritten(one, KSQL_TYPES + [("`", '"'), (r"\bBYTES\b", "BLOB")]) for one in split(columns)
    ]
    keys = [one for one in columns if re.search(r"\bKEY$", one, FLAGS)]
    values = [one for one in columns if one not in keys]
    is_table = kind.upper() == "TABLE"
    is_wrapped = not re.search(r"WRAP_SINGLE_VALUE\W+false", options, FLAGS)
    bounds = ["start", "end"] * ("WINDOW_TYPE" in options.upper())
    rows = []
    for number, message in enumerate(test["inputs"]):
        key, value = message.get("key"), message.get("value")
        if not topic or message["topic"] != topic[1] or (key if is_table else value) is None:
            continue
        row = {**ksql_fields(keys, key, len(keys) > 1, options),
               **ksql_fields(values, value, is_wrapped, options),
               **{f"window_{one}": message.get("window", {}).get(one) for one in bounds}}
        own = str(time and row.get(time[1]))
        millis = int(own) if own.isdigit() else message.get("timestamp", 0)
        rows.append({**row, "_number": number, "_time": millis + number / 1000,
                     "_deleted": value is None})
    write_lines(directory / name, rows)
    columns = [re.sub(r"\b(PRIMARY )?KEY$", "", one, flags=FLAGS) for one in columns]
    columns += ["_number BIGINT", "_time TIMESTAMP", *(f"window_{one} TIMESTAMP" for one in bounds)]
    columns += [f"PRIMARY KEY ({', '.join(one.split()[0] for one in keys)})"] * is_table
    return (
        f"CREATE TABLE {name} ({', '.join(columns)}) WITH (connector = 'file', path = '{name}', "
        "timestamps = 'ms', watermark = '_time - INTERVAL 1 DAY'" +
        ", changes = 'upsert'" * is_table + ");\n")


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
    text = rewritten(re.sub(r"\s+", " ", text), KSQL_TYPES + KSQL_RULES)
    return re.sub(rf"\bJOIN {KSQL_SIDE}(?: WITHIN (\(.*?\)|\d+ \w+))? +ON ", join, text,
                  flags=FLAGS)


def ksql_script(directory, test):
    script, tables = "", set()
    for text in (one.strip().rstrip(";") for one in test["statements"]):
        found = re.match(KSQL_QUERY, text, FLAGS)
        source = None if found else re.match(KSQL_SOURCE, text, FLAGS)
        script += (f"CREATE VIEW {found[2]} AS {ksql_query(found[3], tables)};\n" if found
                   else ksql_source(directory, test, source))
        tables |= {(found or source)[2].upper()} if (found
                                                     or source)[1].upper() == "TABLE" else set()
    script += "SELECT ksql_as_base64(COLUMNS(*)) " * ("BYTES" in str(test["statements"]).upper())
    macros = "".join(f"CREATE MACRO ksql_{name}{body};\n" for name, body in KSQL_MACROS.items()
                     if f"ksql_{name}(" in script.lower())
    return macros + script + f"FROM {found[2]};"


def as_numbers(value):
    """Replaces dates and times by the numbers that ksqlDB writes for them."""
    if isinstance(value, (dict, list)):
        return ({key: as_numbers(one) for key, one in value.items()} if isinstance(value, dict)
                else [as_numbers(one) for one in value])
    if not isinstance(value, str) or not re.fullmatch(r"(\d{4}-\d\d-\d\d)? ?(\d\d:\d\d:[\d.]+)?",
                                                      value) or not value.strip():
        return value
    length = datetime.datetime.fromisoformat(value if "-" in
                                             value else f"1970-01-01 {value}") - EPOCH
    return length // datetime.timedelta(milliseconds=1) if ":" in value else length.days


def ksql_is_right(test, found):
    """A message must have the values of a row. Its key is a matter of the sink."""
    last = re.match(KSQL_QUERY, test["statements"][-1].strip(), FLAGS)
    messages = [one for one in test["outputs"] if one["topic"] == test["outputs"][-1]["topic"]]
    if last[1].upper() == "TABLE":
        messages = {
            json.dumps([one.get("key"), one.get("window")]): one
            for one in messages
        }.values()
    wanted = [as_numbers(one["value"]) for one in messages if one.get("value") is not None]
    left = [
        collections.Counter(str(normal(one)) for one in as_numbers(row).values()) for row in found
    ]
    needs = [
        collections.Counter(
            str(normal(one)) for one in (value.values() if isinstance(value, dict) else value.
                                         split(",") if isinstance(value, str) else [value])
            if one not in (None, "")) for value in wanted
    ]
    owners = {}

    def assign(need, tried):
        """Finds a row for a message, and moves other messages to other rows if necessary."""
        for number, row in enumerate(left):
            if number not in tried and not need - row:
                tried.add(number)
                if number not in owners or assign(owners[number], tried):
                    owners[number] = need
                    return True
        return False
    return len(needs) == len(left) and all(assign(need, set()) for need in needs)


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
            if (test.get("inputs") and test.get("outputs") and "expectedException" not in test
                    and None not in kinds and kinds[-1] and not re.search(KSQL_OTHERS, path.stem)):
                yield Case(f"{path.name}: {test['name']}",
                           lambda directory, one=test: ksql_script(directory, one),
                           lambda found, one=test: ksql_is_right(one, found))


def verdict_of(case, keep):
    with tempfile.TemporaryDirectory() as made:
        directory = pathlib.Path(made)
        try:
            found = run(directory, case.make(directory))
        except Refused as refusal:
            return "refused", str(refusal)
        script = (directory / "job.sql").read_text() * keep
        if case.is_right(found):
            return "right", ""
        reason = next((why for name, why in DIFFERENCES.items() if case.name.startswith(name)),
                      f"not explained: {found}")
        return "different", f"{reason}\n{script}".strip()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("risingwave", type=pathlib.Path,
                        help="a clone of risingwavelabs/risingwave")
    parser.add_argument("ksql", type=pathlib.Path, help="a clone of confluentinc/ksql")
    parser.add_argument("--count", type=int, default=150, help="two thirds are from RisingWave")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scripts", action="store_true",
                        help="print the script if the rows differ")
    options = parser.parse_args()
    chance, verdicts = random.Random(options.seed), collections.Counter()
    for suite, cases, count in (("RisingWave", risingwave_cases(options.risingwave),
                                 options.count * 2 // 3), ("ksqlDB", ksql_cases(options.ksql),
                                                           options.count // 3)):
        for case in chance.sample(list(cases), count):
            verdict, detail = verdict_of(case, options.scripts)
            verdicts[suite, verdict] += 1
            if verdict != "right":
                print(f"{verdict}: {suite}, {case.name}: {detail}", flush=True)
    for (suite, verdict), count in sorted(verdicts.items()):
        print(f"{suite:12} {verdict:10} {count}")


if __name__ == "__main__":
    main()
