# SPDX-License-Identifier: Apache-2.0
"""A job keeps its state through edits and releases, and never drops it without being told to."""

import datetime
import json
import os
import re
import shutil
import subprocess
import sys

import pytest

from checksum import crc32c
from cluster import BINARY
from quorate import streams
from quorate._shipping import source_of
from stream_cluster import Workers, quorate, status
from stream_edits import EDITS, edited_job, expected_rows
from stream_engine import ENGINE, NEEDS_ENGINE, TESTDATA, ROOT
from stream_python import BEGIN
from stream_redis import add, client, cluster
from waiting import wait_until

pytestmark = NEEDS_ENGINE
assert client and cluster  # fixtures

NUMBERS = "CREATE TABLE t (k BIGINT, n BIGINT, m BIGINT) WITH (connector = 'stream');\n"


@pytest.fixture(scope="module")
def workers(cluster, tmp_path_factory):
    with Workers(cluster, tmp_path_factory.mktemp("workers")) as made:
        made.start("--slots", "2", "--python", sys.executable)
        yield made


def result_rows(client):
    found = []
    for _, row in client.xrange("out"):
        values = (int(row["n"]),) if "n" in row else (int(row["amount"]), int(row["amount_right"]))
        (found.remove if row.get("_deleted") == "true" else found.append)(values)
    return sorted(found)


@pytest.mark.parametrize(
    "kind, name",
    [
        ("join", "pairs"),
        *[
            pytest.param(*case, marks=pytest.mark.soak)
            for case in [
                ("process", None),
                ("process", "sums"),
                ("join", None),
                ("total", None),
                ("total", "sums"),
                ("window", None),
                ("window", "sums"),
                ("apply", None),
                ("apply", "sums"),
            ]
        ],
    ],
)
def test_everyday_edits_of_a_running_job_keep_its_state(cluster, client, workers, kind, name):
    nodes = f"127.0.0.1:{cluster.running()[0].http}"
    for turn in range(len(EDITS) + 1):
        job = edited_job(kind, name, EDITS[:turn]).submit(
            nodes, state_of="cards" if turn else None, interval=0.02, check=False
        )
        add(
            client,
            "payments",
            [
                {
                    "card": "a",
                    "amount": n,
                    "shops": '["x", null]',
                    "at": str(BEGIN + datetime.timedelta(seconds=n)),
                }
                for n in range(3 * turn + 1, 3 * turn + 4)
            ],
        )
        wait_until(
            lambda job=job, last=3 * turn + 3: (
                job.status().state == "failed"
                or job.status().rows > 0
                and result_rows(client) == expected_rows(kind, last)
            )
        )
        assert job.status().state != "failed", (EDITS[turn - 1], job.status().error)


def submit_sql(cluster, directory, query, *options):
    (directory / "sums.sql").write_text(NUMBERS + query)
    return quorate(cluster, "submit", str(directory / "sums.sql"), "--interval", "20ms", *options)


def totals(view="totals", key="k", value="sum(n)", more=""):
    return (
        f"CREATE VIEW {view} AS SELECT {key} AS id, {value} AS total FROM t GROUP BY ALL;"
        f"CREATE MATERIALIZED VIEW out WITH (connector = 'keys', value = 'total') "
        f"AS FROM {view};{more}"
    )


def test_an_edit_that_would_lose_state_is_refused(tmp_path, cluster, client, workers):
    """The state is large enough to be in a file, which the submitter does not read."""

    def send(total):
        add(client, "t", [{"k": 0, "n": 1, "m": 0}])
        wait_until(lambda: client.get("out:0") == str(total))

    assert submit_sql(cluster, tmp_path, totals()).returncode == 0
    add(client, "t", [{"k": k, "n": 1} for k in range(8000)])
    send(2)
    http = cluster.running()[0].client()
    wait_until(lambda: "place" in http.get("/v1/jobs/sums/state").json())
    for query, reason in [
        (totals(key="m"), "has changed"),
        (totals(value="max(n)"), "has changed"),
        (totals(view="other"), "was removed or renamed"),
    ]:
        done = submit_sql(cluster, tmp_path, query, "--from", "sums")
        assert done.returncode == 1 and f"the step totals {reason}" in done.stderr, done.stderr
        assert "--drop-state totals" in done.stderr
    script = NUMBERS + totals(value="max(n)")
    with pytest.raises(streams.JobFailed, match="the step totals was removed"):
        job = streams.Job("sums")
        job.source("t", {"k": int}, connector="stream").sink("copy", connector="stream")
        job.submit(f"127.0.0.1:{cluster.running()[0].http}", state_of="sums", program=str(ENGINE))
    send(3)
    assert status(cluster, "sums")["attempt"] == 1

    assert http.post("/v1/jobs/sums/submit", {"script": script, "from": "sums"}).ok
    wait_until(lambda: status(cluster, "sums")["state"] == "failed")
    assert "the step totals has changed" in status(cluster, "sums")["error"]
    assert quorate(cluster, "resume", "sums").returncode == 0
    send(4)

    done = submit_sql(
        cluster, tmp_path, totals(value="2 * count(*)"), "--from", "sums", "--drop-state", "totals"
    )
    assert done.returncode == 0, done.stderr
    send(2)


# Each view has a text for $, an edit that changes what its state means, and the reason.
KEY, TABLE = "computes its key differently", "holds results of a fixed table that has changed"
KEYED = "(SELECT $ AS g, * FROM e)"
MEANINGS = {
    "alias": (f"SELECT g, count(*) FROM {KEYED} GROUP BY g", "k", "n", KEY),
    "swapped": (
        "SELECT g, h, count(*) FROM (SELECT $ FROM e) GROUP BY g, h",
        "k AS g, n AS h",
        "n AS g, k AS h",
        KEY,
    ),
    "lambdas": (
        f"SELECT g, count(*) FROM {KEYED} GROUP BY g",
        "list_apply([k], lambda x: x + 1)",
        "list_apply([k], lambda x: x + 2)",
        KEY,
    ),
    "branch": (
        "SELECT g, count(*) FROM (SELECT k AS g FROM e UNION ALL SELECT $ FROM t) GROUP BY g",
        "k",
        "n",
        KEY,
    ),
    "joined": (f"SELECT g FROM {KEYED} JOIN t ON g = t.k", "k", "n", KEY),
    "outer_joined": (f"SELECT g, t.m FROM {KEYED} LEFT JOIN t ON g = t.k", "k", "n", KEY),
    "sessions": (
        f"WITH a AS {KEYED} SELECT g, window_end, count(*) "
        "FROM session(a, seen, INTERVAL 1 SECOND, g) GROUP BY ALL",
        "k",
        "n",
        KEY,
    ),
    "distincts": (f"SELECT DISTINCT g FROM {KEYED}", "k", "n", KEY),
    "ranks": (
        f"SELECT row_number() OVER (PARTITION BY g ORDER BY seen) FROM {KEYED}",
        "k + 1",
        "k + 2",
        KEY,
    ),
    "looked_up": (
        "SELECT region, count(*) FROM e JOIN shops ON e.$ = shops.k GROUP BY region",
        "k",
        "n",
        KEY,
    ),
    "banded": (
        "SELECT r, count(*) FROM e JOIN (VALUES (1, 2)) f(k, r) ON e.$ < f.k GROUP BY r",
        "k",
        "n",
        KEY,
    ),
    "scalar": (
        f"SELECT g, count(*) FROM {KEYED} GROUP BY g".replace(
            "$", "(SELECT max(region) FROM shops WHERE shops.k = e.$)"
        ),
        "k",
        "n",
        KEY,
    ),
    "member": (
        "SELECT g, count(*) FROM (SELECT $ IN (SELECT k FROM shops) AS g FROM e) GROUP BY g",
        "k",
        "n",
        KEY,
    ),
    "other_table": (
        "SELECT region, max(n) FROM e JOIN $ USING (k) GROUP BY region",
        "shops",
        "depots",
        KEY,
    ),
    "keyed_result": (
        "WITH a AS (SELECT unnest(spread(seen, k, $)) AS r FROM e) "
        "SELECT g, count(*) FROM (SELECT r.g AS g FROM a) GROUP BY g",
        "k",
        "n",
        KEY,
    ),
    "unnested": ("SELECT g, count(*) FROM e, unnest([k, $]) u(g) GROUP BY g", "1", "2", KEY),
    "ranged": ("SELECT g, count(*) FROM e, range($) u(g) GROUP BY g", "k", "n", KEY),
    "limited": (
        "SELECT count(s) FROM (SELECT k, max(n) AS s FROM e GROUP BY k) JOIN "
        "(FROM range(3) f(k) ORDER BY k $ LIMIT 1) USING (k)",
        "ASC",
        "DESC",
        TABLE,
    ),
    "listed": (
        "SELECT r, sum(s) FROM (SELECT k, sum(n) AS s FROM e GROUP BY k) "
        "JOIN (VALUES (1, $)) f(k, r) USING (k) GROUP BY r",
        "1",
        "2",
        TABLE,
    ),
    "fixed_side": (
        "SELECT r, n FROM (VALUES (1, $)) f(k, r) LEFT JOIN e USING (k)",
        "1",
        "2",
        TABLE,
    ),
}
DEFINITIONS = """
CREATE FUNCTION f(k BIGINT) RETURNS BIGINT LANGUAGE python AS $$f = lambda k: k % 20$$;
CREATE MACRO slot(k, n) AS k % 40;
CREATE TABLE e (k BIGINT, n BIGINT, seen TIMESTAMP, c BIGINT AS (k % 10),
                by_macro AS (slot(k, n)), by_call AS (f(k)))
  WITH (connector = 'stream', watermark = 'seen');
CREATE MATERIALIZED VIEW shared AS SELECT k % 30 AS g FROM e;
CREATE TABLE shops (k BIGINT, region VARCHAR);
CREATE TABLE depots (k BIGINT, region VARCHAR);
CREATE FUNCTION spread(t TIMESTAMP, k BIGINT, v BIGINT) RETURNS STRUCT(g BIGINT)[] LANGUAGE python
  WITH (keyed = 'true') AS $$spread = lambda v, context: [{"g": v}]$$;
CREATE VIEW computed AS SELECT c, count(*) FROM e GROUP BY c;
CREATE VIEW expanded AS SELECT by_macro, count(*) FROM e GROUP BY by_macro;
CREATE VIEW derived AS SELECT by_call, count(*) FROM e GROUP BY by_call;
CREATE VIEW called AS SELECT g, count(*) FROM (SELECT f(k) AS g FROM e) GROUP BY g;
CREATE VIEW viewed AS SELECT g, count(*) FROM shared GROUP BY g;
CREATE VIEW sums AS SELECT k, sum(n) AS s FROM e GROUP BY k;
CREATE VIEW regions AS SELECT region, sum(s) FROM sums JOIN shops USING (k) GROUP BY region;
"""


@pytest.mark.soak
def test_an_edit_that_changes_what_state_means_is_refused(tmp_path, cluster, client, workers):
    def script(is_edited):
        text = DEFINITIONS + "".join(
            f"CREATE VIEW {view} AS {query.replace('$', texts[is_edited])};\n"
            for view, (query, *texts) in MEANINGS.items()
        )
        text += "".join(
            f"CREATE MATERIALIZED VIEW {view}_out WITH (connector = 'stream') AS FROM {view};\n"
            for view in reasons
        )
        text += "INSERT INTO shops VALUES (1, 'north');"
        return (
            text.replace("k % ", "n % ").replace("k: n", "k: -k").replace("north", "south")
            if is_edited
            else text
        )

    reasons = {
        "computed": KEY,
        "called": KEY,
        "viewed": KEY,
        "regions": TABLE,
        "expanded": KEY,
        "derived": KEY,
        **{view: case[-1] for view, case in MEANINGS.items()},
    }
    assert submit_sql(cluster, tmp_path, script(False)).returncode == 0
    add(client, "e", [{"k": 1, "n": 1, "seen": str(BEGIN)}])
    wait_until(lambda: (seen := status(cluster, "sums"))["rows"] or seen.get("error"))
    assert not status(cluster, "sums").get("error")
    done = submit_sql(cluster, tmp_path, script(True), "--from", "sums")
    assert not [
        view
        for view, reason in reasons.items()
        if not re.search(f"step {view}(_out)? {reason}", done.stderr)
    ], done.stderr
    assert quorate(cluster, "cancel", "sums").returncode == 0
    done = submit_sql(cluster, tmp_path, "-- a comment\n" + script(False), "--from", "sums")
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    "column", ["t TIMESTAMP, k AS (hour(timezone('UTC', t)))", "k TIMESTAMPTZ"]
)
def test_the_last_time_zone_of_a_script_may_change_the_keys_of_a_source(tmp_path, column):
    def run(zone):
        (tmp_path / "job.sql").write_text(
            f"CREATE TABLE i ({column}) WITH (connector = 'file', path = 'in.json');"
            "CREATE MATERIALIZED VIEW out WITH (connector = 'file', path = 'out.json') "
            f"AS SELECT k, count(*) AS n FROM i GROUP BY k; SET TimeZone = '{zone}';"
        )
        command = [ENGINE, "run", "--checkpoints", "state", "job.sql"]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    (tmp_path / "in.json").write_text("{}\n")
    assert run("UTC").returncode == 0
    assert "now:    in Asia/Tokyo" in run("Asia/Tokyo").stderr


def test_a_filter_that_modifies_its_row_may_change_a_key(tmp_path):
    def run(column):
        def has_key(row):
            row["k"] = row[column]
            return True

        job = streams.Job("cards")
        rows = job.source(
            "i", {"k": str, "shop": str}, connector="file", path=f"{tmp_path}/in.json"
        )
        counts = rows.filter(has_key).key_by("k").aggregate(n=streams.count(), name="sums")
        counts.sink("out", connector="file", path=f"{tmp_path}/out.json")
        job.run(checkpoints=tmp_path / "state", program=str(BINARY))

    (tmp_path / "in.json").write_text("{}\n")
    run("k")
    with pytest.raises(streams.JobFailed, match="--keep-state sums"):
        run("shop")


def test_a_harmless_rewrite_of_a_key_keeps_the_state(tmp_path, cluster, client, workers):
    assert submit_sql(cluster, tmp_path, totals()).returncode == 0
    add(client, "t", [{"k": 7, "n": 1}])
    wait_until(lambda: client.get("out:7") == "1")
    rewritten, options = totals(key="abs(k)"), ("--from", "sums", "--keep-state", "other,totals")
    assert "--keep-state totals" in submit_sql(cluster, tmp_path, rewritten, *options[:2]).stderr
    assert "has changed" in submit_sql(cluster, tmp_path, totals(value="max(n)"), *options).stderr
    assert submit_sql(cluster, tmp_path, rewritten, *options).returncode == 0
    add(client, "t", [{"k": 7, "n": 1}])
    wait_until(lambda: client.get("out:7") == "2")


@pytest.mark.parametrize("parallel", [pytest.param(1, marks=pytest.mark.soak), 2])
@pytest.mark.parametrize("kind", ["process", "window"])
def test_the_older_rows_of_a_new_source_are_late(cluster, client, workers, kind, parallel):
    def submit(sources, more="", **options):
        job = streams.Job("cards")
        rows, *others = (
            job.source(
                name,
                {"card": str, "amount": int, "at": datetime.datetime},
                time="at",
                connector="stream",
            )
            for name in sources
        )
        keyed = (rows.union(*others) if others else rows).key_by("card")
        rows = (
            keyed.process(lambda row, _: [row])
            if kind == "process"
            else keyed.window(streams.tumble(5)).aggregate(n=streams.count())
        )
        rows.sink("out", connector="stream")
        submitted.submit(job.sql() + more, interval=0.02, parallel=parallel, **options)

    for source, times in (("a", range(11)), ("b", range(5, 13))):
        add(
            client,
            source,
            [{"card": "x", "at": str(BEGIN + datetime.timedelta(seconds=n))} for n in times],
        )
    with streams.SubmittedJob("cards", f"127.0.0.1:{cluster.running()[0].http}") as submitted:
        submit("a")
        wait_until(lambda: client.xlen("out") == (10 if kind == "process" else 2))
        submit(
            "ab",
            "CREATE MATERIALIZED VIEW late WITH (connector = 'stream') AS FROM b_late;",
            state_of="cards",
        )
        wait_until(lambda: submitted.status().rows == 19 and client.xlen("late") == 5)
        assert submitted.status().late == 5


@pytest.mark.parametrize("parallel", [1, 2])
def test_a_new_window_gets_the_older_rows_of_a_new_source(cluster, client, workers, parallel):
    def script(sources):
        job, columns = streams.Job("cards"), {"card": str, "at": datetime.datetime}
        rows, *others = (
            job.source(name, columns, time="at", connector="stream") for name in sources
        )
        for sink, one in zip(["out", "own"], [rows.union(*others) if others else rows, *others]):
            counts = one.window(streams.tumble(5)).aggregate(n=streams.count(), name=sink + "_n")
            counts.sink(sink, connector="stream")
        return job.sql()

    def send(source, times):
        rows = [{"card": "x", "at": str(BEGIN + datetime.timedelta(seconds=n))} for n in times]
        add(client, source, rows)

    def counts(sink):
        return [int(row["n"]) for _, row in client.xrange(sink)]

    edited = (
        script("ab") + "CREATE MATERIALIZED VIEW late WITH (connector = 'stream') AS FROM b_late;"
    )
    with streams.SubmittedJob("cards", f"127.0.0.1:{cluster.running()[0].http}") as job:
        send("a", range(11))
        job.submit(script("a"), interval=0.02, parallel=parallel)
        wait_until(lambda: counts("out") == [5, 5])
        send("b", range(6))
        job.submit(edited, interval=0.02, parallel=parallel, state_of="cards")
        wait_until(lambda: counts("own") == [5] and client.xlen("late") == 6)
        job.submit(edited, interval=0.02, parallel=parallel, state_of="cards")  # still catching up
        send("b", range(6, 16))
        send("a", [15])
        wait_until(lambda: len(counts("own")) == len(counts("out")) == 3)
        assert (counts("own"), counts("out")) == ([5, 5, 5], [5, 5, 6])
        wait_until(lambda: client.xlen("late") == 10)


def test_a_script_of_the_previous_release_accepts_only_its_own_program(cluster, client, workers):
    """That release wrote no fingerprints that cover the order of a dict."""

    def program(column):
        job, columns = streams.Job("cards"), {column: "k", "amount": "amount"}
        rows = job.source("sales", {"user": str, "shop": str, "amount": int}, connector="stream")
        rows = rows.map(
            lambda row: {new: row[old] for old, new in columns.items()}, {"k": str, "amount": int}
        )
        rows.key_by("k").aggregate(n=streams.count(), name="sums").sink("out", connector="stream")
        return job

    nodes = f"127.0.0.1:{cluster.running()[0].http}"
    old_script, removed = re.subn("# with the order of dicts: .*\n", "", program("user").sql())
    assert removed == 1
    with streams.SubmittedJob("cards", nodes) as job:
        add(client, "sales", [{"user": "a", "shop": "b", "amount": 1}])
        job.submit(old_script, interval=0.02)
        wait_until(lambda: client.xlen("out") == 1)
    with pytest.raises(streams.JobFailed, match="--keep-state sums"):
        program("shop").submit(nodes, state_of="cards", program=str(ENGINE))
    program("user").submit(nodes, state_of="cards", program=str(ENGINE)).close()


@pytest.mark.skipif(sys.version_info < (3, 15), reason="lazy imports need Python 3.15")
def test_a_step_may_use_a_lazy_import(tmp_path):
    (tmp_path / "job.py").write_text("""
lazy import json
lazy import urllib.parse
lazy from fractions import Fraction
from quorate._shipping import LOADER, source_of
def step(text): return json.dumps(urllib.parse.quote(str(Fraction(text))))
first = source_of(step)
exec(LOADER)
assert eval(first[0])("2/4") == step("2/4") == '"1/2"' and source_of(step) == first""")
    environment = {"PYTHONPATH": str(ROOT / "clients/python")}
    subprocess.run([sys.executable, tmp_path / "job.py"], env=environment, check=True)


def test_the_fingerprint_of_a_function_is_the_same_in_every_python(tmp_path):
    """Checkpoints contain these fingerprints. QUORATE_PYTHONS may name further interpreters."""
    (tmp_path / "job.py").write_text("""
import datetime, fractions, operator, os, pathlib, re, urllib.parse
from quorate._shipping import source_of
SHOPS, WORD, DAY = {"a", "b", "c", "d"}, re.compile("[a-z]+"), datetime.date(2026, 1, 1)
DAY = [DAY, re.I, pathlib.Path("/a/b"), fractions.Fraction(1, 3), datetime.timezone.utc,
       urllib.parse.urlsplit, os.path.normpath, WORD.search]
def key(row, first=operator.itemgetter(0), *, width=3):
    'A docstring.'
    for name, value in [(one, row[one]) for one in row if one in SHOPS]:
        yield f"{first(name)!r:>{width}}{value[1:]}", WORD, DAY, lambda: None
print(*source_of(key)[1:])""")
    for seed, python in enumerate([sys.executable] * 2 + os.getenv("QUORATE_PYTHONS", "").split()):
        assert "7952b3bc470a 7952b3bc470a\n" == subprocess.check_output(
            [python, tmp_path / "job.py"],
            text=True,
            env={"PYTHONPATH": str(ROOT / "clients/python"), "PYTHONHASHSEED": str(seed)},
        )


def test_the_order_of_a_dict_counts_unless_it_is_only_used_for_lookups():
    def fingerprints(table):
        functions = [
            lambda row: table[row] if row in table else table.get(None),
            lambda row: [table[row], *table],
            lambda row: table.keys(),
        ]
        return [source_of(one)[2] for one in functions]

    def changes(*tables):
        return [before != now for before, now in zip(*map(fingerprints, tables))]

    first, second = {"a": 1, 2: 2}, {2: 2, "a": 1}
    assert changes(first, second) == [False, True, True]
    assert changes({"a": first}, {"a": second}) == [True, True, True]


def test_the_fingerprint_of_a_method_depends_on_its_object():
    def fingerprint(method):
        return source_of(lambda row: method(row["url"]))[1]

    methods = [re.compile("a").search, re.compile("b").search, {"a": 1}.get, {"a": 2}.get]
    assert len(set(map(fingerprint, methods * 2))) == len(methods)


def test_submit_status_and_cancel_say_what_is_in_the_way(tmp_path, cluster, client):
    http = cluster.running()[0].client()
    assert http.post("/v1/keyspaces", {"name": "pages", "volatile": True}).ok
    done = submit_sql(cluster, tmp_path, totals().replace("'keys'", "'keys', keyspace = 'pages'"))
    assert done.returncode == 1 and "table out is in a volatile keyspace" in done.stderr
    done = submit_sql(cluster, tmp_path, totals(), "--pool", "far")
    assert done.returncode == 0 and "quorate stream worker --pool far" in done.stderr
    for command in "status", "cancel":
        done = quorate(cluster, command, "sums")
        assert done.returncode == 1 and "try --pool far" in done.stderr
    for options, hint in [
        ((), "not completed a checkpoint"),
        (("--savepoint", "7"), "no such savepoint"),
    ]:
        done = submit_sql(
            cluster,
            tmp_path,
            totals(),
            "--pool",
            "far",
            "--from",
            "sums",
            *options,
            "--name",
            "next",
        )
        assert done.returncode == 1 and hint in done.stderr
    for command in "cancel", "delete":
        assert quorate(cluster, command, "sums", "--pool", "far").returncode == 0


@pytest.mark.parametrize("job", ["release-0.4.0", "release-0.3.0", "release-0.2.0"])
def test_a_job_resumes_from_a_checkpoint_of_an_earlier_release(tmp_path, job):
    """A cluster of the previous release may hold older checkpoints, such as savepoints."""

    def results_of(folder, *options):
        script = (folder / "job.sql").read_text().replace("second = 40", "second = 100000")
        (folder / "job.sql").write_text(script)
        subprocess.run([ENGINE, "run", *options, "job.sql"], cwd=folder, check=True, timeout=120)
        return sorted(json.dumps(json.loads(line)) for line in (folder / "out.json").open())

    saved = TESTDATA / job
    resumed, fresh = (shutil.copytree(saved, tmp_path / name) for name in ("resumed", "fresh"))
    assert results_of(resumed, "--checkpoints", "state") == results_of(fresh)
    assert (resumed / "out.json").read_text().startswith((saved / "out.json").read_text())


@pytest.mark.parametrize("job", ["release-0.3.0-joins", "release-0.2.0-joins"])
def test_a_checkpoint_with_an_old_plan_of_joins_is_refused_before_any_write(tmp_path, job):
    def files():
        return {
            path: path.read_bytes()
            for path in folder.rglob("*")
            if path.is_file() and path.name != "lock"
        }

    def run(*options):
        return subprocess.run(
            [ENGINE, "run", "--checkpoints", "state", *options, "job.sql"],
            cwd=folder,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    folder = shutil.copytree(TESTDATA / job, tmp_path / "job")
    script = folder / "job.sql"
    script.write_text(script.read_text().replace("second = 40", "second = 100000"))
    before = files()
    refused = run()
    assert refused.returncode == 1 and files() == before
    assert "run the job with release 0.3.0" in refused.stderr
    assert "--drop-state out" in refused.stderr
    assert run("--drop-state", "out").returncode == 0


@pytest.mark.soak
@pytest.mark.parametrize("queries, is_portable", [(1, True), (3, False)])
def test_only_keyed_state_loads_with_another_duckdb(tmp_path, queries, is_portable):
    saved = TESTDATA / "release-0.3.0/job.sql"
    script = "INSERT".join(saved.read_text().split("INSERT")[: queries + 1])
    command = [ENGINE, "run", "--checkpoints", "state", "job.sql"]
    out = tmp_path / "out.json"
    (tmp_path / "job.sql").write_text(script)
    with subprocess.Popen(command, cwd=tmp_path) as job:
        wait_until(
            lambda: any(
                int(one.name.split("-")[1].split(".")[0]) > 4
                for one in tmp_path.glob("state/checkpoint-*")
            )
        )
        job.kill()
    for path in tmp_path.glob("state/checkpoint-*"):
        body = path.read_bytes()[4:]
        body = body[:2] + body[2 : 2 + body[1]].upper() + body[2 + body[1] :]  # DuckDB's version
        path.write_bytes(crc32c(body) + body)
    (tmp_path / "job.sql").write_text(script.replace("second = 40", "second = 100000"))
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    if not is_portable:
        assert done.returncode == 1 and "DuckDB" in done.stderr, done.stderr
        return
    assert done.returncode == 0, done.stderr
    resumed = out.read_text()
    subprocess.run([ENGINE, "run", "job.sql"], cwd=tmp_path, check=True)
    assert resumed and sorted(resumed.splitlines()) == sorted(out.read_text().splitlines())
