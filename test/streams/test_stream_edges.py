# SPDX-License-Identifier: Apache-2.0
"""Computed columns, arrival time, skipped lines, changing tables, lookups and rotating files."""

import collections
import csv
import json
import os
import random
import subprocess
import sys
import time

import pytest
import redis

from cluster import STEADY, Cluster
from stream_changes import CHANGING, change_events, table_after, upserts_of
from stream_cluster import Workers, quorate, submit, wait_for
from stream_engine import ENGINE, NEEDS_ENGINE, ROOT, rows, run
from waiting import wait_until

sys.path.insert(0, str(ROOT / "clients/python"))

from quorate import Client, Queue

pytestmark = NEEDS_ENGINE


def start(directory, script, *options, **how):
    (directory / "job.sql").write_text(script)
    return subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", ENGINE, "run", *options, "job.sql"], cwd=directory, **how
    )


@pytest.mark.parametrize(
    "options, text",
    [
        (
            "",
            '{"n": 1, "ms": 1000}\n{"ms": 12000, "n": 2, "t": "no column"}\n{"ms": 500, "n": 3}\n',
        ),
        (", format = 'csv'", "ms,n\n1000,1\n12000,2\n500,3\n"),
    ],
)
def test_a_computed_column_can_be_the_event_time(tmp_path, options, text):
    done = run(
        tmp_path,
        f"""
        CREATE TABLE e (s AS (ms // 1000), n BIGINT, t TIMESTAMP AS (epoch_ms(s * 1000)), ms BIGINT)
          WITH (connector = 'stdin', watermark = 't'{options});
        SELECT second(window_end), sum(n) FROM tumble(e, t, INTERVAL 10 SECOND) GROUP BY window_end;
        SELECT -1, n FROM e_late;""",
        text,
    )
    assert rows(done) == [(-1, 3), (10, 1), (20, 2)]


@pytest.mark.parametrize(
    "table, said",
    [
        ("(a INT, t AS (now())) WITH (connector = 'stdin')", "write AS (_arrival)"),
        (
            "(a INT, t AS (_arrival + INTERVAL 1 DAY)) WITH (connector = 'stdin')",
            "column of its own",
        ),
        ("(a INT, b AS (c), c AS (a)) WITH (connector = 'stdin')", "table t, column b"),
        ("(p STRUCT(a INT), b AS (p.a)) WITH (connector = 'stdin')", "like this: (payload).sent"),
        ("(t AS (_arrival)) WITH (connector = 'stdin')", "column that is not computed"),
        ("(a INT, k AS (_key)) WITH (connector = 'stdin')", "is message metadata"),
        ("(a INT) WITH (connector = 'stdin', format = 'debezium')", "needs a PRIMARY KEY"),
        (
            "(a INT) WITH (connector = 'file', path = 'x', format = 'parquet')",
            "rotate = '1 minute'",
        ),
        (
            "(a STRUCT(t TIMESTAMP)) WITH (connector = 'stdin', timestamps = 'ms')",
            "inside the column",
        ),
        (
            "(a INTERVAL[]) WITH (connector = 'file', path = 'x', format = 'parquet', rotate = "
            "'1 hour')",
            "cannot hold every INTERVAL",
        ),
        ("(a INT) WITH (connector = 'file', path = 'x', rotate = '1 hour')", "it is write-only"),
        (
            "(a INT) WITH (connector = 'file', path = 'x', rotate = '1 hour', partition_by = 'a, "
            "b')",
            "unknown column: b",
        ),
    ],
)
def test_an_invalid_table_definition_is_refused_with_a_reason(tmp_path, table, said):
    done = run(tmp_path, f"CREATE TABLE t {table}; FROM t;")
    assert done.returncode == 1 and said in done.stderr, done.stderr


def test_a_window_by_arrival_time_closes_while_the_input_is_silent(tmp_path):
    with start(
        tmp_path,
        """
        CREATE TABLE e (n BIGINT, t AS (_arrival)) WITH (connector = 'stdin', watermark = 't');
        SELECT sum(n) AS n, epoch(window_end) AS ended
        FROM tumble(e, t, INTERVAL 200 MILLISECOND) GROUP BY window_end;""",
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        bufsize=0,
    ) as job:
        for n in (1, 2):
            before = time.time()
            job.stdin.write(b'{"n": %d}\n' % n)
            row = json.loads(job.stdout.readline())
            assert row["n"] == n and before < row["ended"] <= time.time()


def test_malformed_input_lines_go_to_the_table_of_skipped_lines(tmp_path):
    lines = [
        b'{"n": %d}' % n if n % 9 else [b"oops", b'{"n": "\xff"}', b'{"n": -1}'][n % 27 // 9]
        for n in range(1, 3000)
    ]
    (tmp_path / "in").write_bytes(b"\n".join(lines))
    done = run(
        tmp_path,
        """
        CREATE TABLE e (n BIGINT, positive AS (n::UBIGINT))
          WITH (connector = 'file', path = 'in', on_error = 'skip');
        SELECT n, NULL FROM e;
        SELECT place[4:]::INT, line FROM e_skipped WHERE error <> '';""",
    )
    assert rows(done) == [
        (n, None if n % 9 else line.replace(b"\xff", rb"\xFF").decode())
        for n, line in enumerate(lines, 1)
    ]


def test_the_timestamps_option_applies_to_every_timestamp_type(tmp_path):
    at, utc = "2026-01-01T10:00:00+02:00", "2026-01-01 08:00:00"
    script = """CREATE TABLE e (s TIMESTAMP_S, ms TIMESTAMP_MS, ns TIMESTAMP_NS{})
                  WITH (connector = 'stdin', timestamps = '{}'); FROM e;"""
    nested = """, x STRUCT("a TIMESTAMP," TIMESTAMP[], m MAP(VARCHAR, TIMESTAMP_MS),
                           e ENUM('TIMESTAMP'))"""
    line = {
        "s": at,
        "ms": at,
        "ns": at.replace("+", ".123456789+"),
        "x": {"a TIMESTAMP,": [at], "m": {"k": at}, "e": "TIMESTAMP"},
    }
    assert rows(run(tmp_path, script.format(nested, "zoned"), json.dumps(line))) == [
        (utc, utc, utc + ".123456789", {"a TIMESTAMP,": [utc], "m": {"k": utc}, "e": "TIMESTAMP"})
    ]
    line = dict.fromkeys(("s", "ms", "ns"), 1767254400000)
    assert rows(run(tmp_path, script.format("", "ms"), json.dumps(line))) == [(utc, utc, utc)]


def test_a_json_null_line_is_not_a_row(tmp_path):
    done = run(
        tmp_path,
        "CREATE TABLE e (n INT) WITH (connector = 'stdin', on_error = 'skip');FROM e;",
        'null\n{"n": 1}\n null\n',
    )
    assert rows(done) == [(1,)] and "2 lines of e could not be read" in done.stderr


def test_csv_with_one_column_is_read_as_it_was_written(tmp_path):
    table = "CREATE TABLE c (a VARCHAR) WITH (connector = 'file', path = 'c', format = 'csv');"
    text = "".join(f'{{"a":{json.dumps(a)}}}\n' for a in (None, "x\r", None, "", None))
    assert (
        rows(
            run(
                tmp_path,
                table + "CREATE TABLE e (a VARCHAR) WITH (connector = 'stdin');"
                "INSERT INTO c FROM e;",
                text,
            )
        )
        == []
    )
    assert run(tmp_path, table + "FROM c;").stdout == text


@pytest.mark.parametrize("options", ["", ", rotate = '1 hour'"])
def test_numbers_that_json_cannot_represent_are_written_as_strings(tmp_path, options):
    columns = "(v DOUBLE, l STRUCT(nan FLOAT)[], j JSON, t VARCHAR)"
    lines = [
        {"v": v, "l": [{"nan": one}], "j": [one], "t": 'NaN \\" inf\1'}
        for v, one in [
            ("Infinity", 1.5),
            (0.1, "-Infinity"),
            ("NaN", "NaN"),
            (None, None),
            (1e300, 2.0),
        ]
    ]
    assert (
        rows(
            run(
                tmp_path,
                f"""
        CREATE TABLE e {columns} WITH (connector = 'stdin');
        CREATE TABLE o {columns} WITH (connector = 'file', path = 'o'{options});
        INSERT INTO o SELECT v, l, to_json([l[1].nan]), t FROM e;""",
                "\n".join(map(json.dumps, lines)),
            )
        )
        == []
    )
    paths = sorted(visible(tmp_path / "o")) if options else [tmp_path / "o"]
    assert [json.loads(line) for path in paths for line in path.read_text().splitlines()] == lines


@pytest.mark.parametrize("other", ["./o", "d/../o", "link", "hard"])
def test_two_sinks_whose_paths_resolve_to_the_same_file_are_refused(tmp_path, other):
    (tmp_path / "d").mkdir()
    (tmp_path / "link").symlink_to("o")
    if other == "hard":
        (tmp_path / "o").touch()
        os.link(tmp_path / "o", tmp_path / "hard")
    done = run(
        tmp_path,
        f"""
        CREATE TABLE e (n INT) WITH (connector = 'stdin');
        CREATE TABLE a (n INT) WITH (connector = 'file', path = 'o');
        CREATE TABLE b (n INT) WITH (connector = 'file', path = '{other}');
        INSERT INTO a FROM e; INSERT INTO b FROM e;""",
    )
    assert done.returncode == 1 and "which table a writes" in done.stderr, done.stderr


def test_a_job_refuses_to_resume_if_its_input_file_was_rewritten(tmp_path):
    def attempt(numbers):
        (tmp_path / "in").write_text("".join(f'{{"n": {n}}}\n' for n in numbers))
        with start(
            tmp_path,
            "CREATE TABLE e (n INT) WITH (connector = 'file', path = 'in');"
            "SELECT n FROM e WHERE n = 10000;",
            "--checkpoints",
            "state",
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        ) as job:
            return job.stderr.read(), job.wait()

    first = list(range(10000, 20000))
    assert attempt(first)[1] == 0
    for other in (
        [99999] + first[1:],
        first[:-1] + [99999, 1],
        first[:-1],
        first[:5000] + [99999] + first[5001:],
    ):
        said, code = attempt(other)
        assert code == 1 and "in no longer matches the checkpoint" in said, said
    assert attempt(first + [1])[1] == 0


# ---- changing tables ----------------------------------------------------------------------------


@pytest.mark.parametrize("form", ["debezium", "envelope", "upsert"])
def test_change_events_reproduce_the_table_of_the_source_database(tmp_path, form):
    events, table = change_events(6000)
    lines = {
        "debezium": [*events, None],
        "envelope": [{"schema": {"fields": []}, "payload": event} for event in events],
        "upsert": [row or {**key, "_deleted": True} for key, row in upserts_of(events)],
    }[form]
    option = "changes = 'upsert'" if form == "upsert" else "format = 'debezium'"
    assert (
        table_after(
            run(
                tmp_path,
                CHANGING.format(f"connector = 'stdin', {option}"),
                "".join(json.dumps(line) + "\n" for line in lines),
            )
        )
        == table
    )


@pytest.mark.parametrize(
    "line, said",
    [
        ('{"op": "t"}', 'operation "t"'),
        ('{"id": 1, "shop": "a"}', "not a Debezium change event"),
        ('{"op": "d", "before": null}', "in the field 'before'"),
        ('{"op": "c", "after": {"id": 1}}', "the key shop is missing"),
    ],
)
def test_a_debezium_event_without_row_data_fails_the_job(tmp_path, line, said):
    done = run(tmp_path, CHANGING.format("connector = 'stdin', format = 'debezium'"), line)
    assert done.returncode == 1 and said in done.stderr and "input:1" in done.stderr, done.stderr


@pytest.mark.parametrize("before", [1, 2046, 2047])
def test_an_invalid_update_event_is_skipped_as_a_whole(tmp_path, before):
    """An update consists of two rows, which may be at the end of a batch."""

    def row(number, amount=1):
        return {"id": number, "shop": "a", "amount": amount}

    events = [{"op": "c", "after": row(n)} for n in range(before)]
    events.append({"op": "u", "before": row(0), "after": row(-1, "x")})
    (tmp_path / "in").write_text("".join(json.dumps(event) + "\n" for event in events))
    assert table_after(
        run(
            tmp_path,
            CHANGING.format(
                "connector = 'file', path = 'in', format = 'debezium', on_error = 'skip'"
            ),
        )
    ) == sorted(((n, "a", 1) for n in range(before)), key=str)


def test_a_delete_event_evaluates_only_the_computed_columns_of_the_primary_key(tmp_path):
    done = run(
        tmp_path,
        """
        CREATE TABLE t (n INT, v INT, twice AS (2 * n), t AS (to_timestamp(v)::TIMESTAMP),
          amount AS (coalesce(v::VARCHAR, 'no')::INT), id AS (twice + 1), shop AS ('a'),
          PRIMARY KEY (id, shop))
          WITH (connector = 'stdin', changes = 'upsert', watermark = 't');
        SELECT id, shop, amount FROM t;""",
        '{"n": 1, "v": 5}\n{"n": 2, "v": 6}\n{"n": 1, "_deleted": true}\n',
    )
    assert table_after(done) == [(5, "a", 6)]


# ---- files that rotate --------------------------------------------------------------------------


def visible(directory):
    shown = list(directory.glob("[!.]*"))
    return [file for path in shown for file in (visible(path) if path.is_dir() else [path])]


def numbers_in(directory, form):
    if form == "parquet":
        return [
            n
            for (n,) in rows(
                run(
                    directory,
                    f"""
            CREATE TABLE found AS FROM '{directory}/*.parquet'; SELECT n FROM found""",
                )
            )
        ]
    read = csv.DictReader if form == "csv" else lambda lines: map(json.loads, lines)
    return sorted(
        int(row["n"])
        for path in directory.glob(f"*.{form}")
        for row in read(path.read_text().splitlines())
    )


@pytest.mark.parametrize(
    "form, parallel, kills",
    [
        ("parquet", 1, 5),
        ("json", 2, 2),
        ("csv", 1, 0),
        pytest.param("parquet", 2, 150, marks=pytest.mark.soak),
    ],
)
def test_each_row_is_in_one_file_whenever_the_job_is_killed(tmp_path, form, parallel, kills):
    """A reader removes the files immediately. Arrival-time windows also count each row once."""
    count, chance = 1000 * (kills + 1), random.Random(kills)
    script = f"""
        CREATE TABLE t (n BIGINT, t AS (_arrival)) WITH (connector = 'generator', values = 'n',
          rows = {count}, rows_per_second = 4000, watermark = 't');
        CREATE TABLE o (n BIGINT, odd BOOLEAN) WITH (connector = 'file', path = 'out',
          format = '{form}', rotate = '30 milliseconds', partition_by = 'odd');
        CREATE TABLE counts (n BIGINT) WITH (connector = 'file', path = 'counts');
        INSERT INTO o SELECT n, true FROM t WHERE n % 2 = 1;
        INSERT INTO o SELECT n, false FROM t WHERE n % 2 = 0;
        INSERT INTO counts SELECT count(*) FROM tumble(t, t, INTERVAL 70 MILLISECOND)
          GROUP BY window_end;"""
    taken = tmp_path / "taken"
    taken.mkdir()
    for left in range(kills, -2, -1):  # the last run finds all work done
        with start(
            tmp_path,
            script,
            "--checkpoints",
            "state",
            "--interval",
            "10",
            "--parallel",
            str(parallel),
        ) as job:
            while left > 0 and job.poll() is None and not visible(tmp_path / "out"):
                time.sleep(0.005)
            if left > 0:
                time.sleep(chance.uniform(0, 0.05))
                job.kill()
            assert job.wait() in ((0, -9) if left > 0 else (0,))
        for path in visible(tmp_path / "out"):
            target = taken / f"{path.parent.name.removeprefix('odd=')}-{path.name}"
            assert not target.exists()
            path.rename(target)
    assert numbers_in(taken, form) == list(range(count))
    counts = (tmp_path / "counts").read_text().splitlines()
    assert sum(json.loads(line)["n"] for line in counts) == count


def test_parquet_keeps_all_digits_of_a_sum(tmp_path):
    assert (
        rows(
            run(
                tmp_path,
                f"""
        CREATE TABLE t (n BIGINT) WITH (connector = 'generator', values = '{2**53 + 1}',
                                        rows = 1);
        CREATE TABLE o (n HUGEINT, l UHUGEINT[])
          WITH (connector = 'file', path = 'o', format = 'parquet', rotate = '1 hour');
        INSERT INTO o SELECT sum(n), [sum(n)] FROM t;""",
            )
        )
        == []
    )
    assert rows(
        run(
            tmp_path,
            "CREATE TABLE p AS FROM 'o/*.parquet'; SELECT n::VARCHAR, l[1]::VARCHAR FROM p",
        )
    ) == [(str(2**53 + 1),) * 2]


def test_parquet_refuses_a_number_of_39_digits(tmp_path):
    done = run(
        tmp_path,
        f"""
        CREATE TABLE t (n HUGEINT) WITH (connector = 'generator', values = '{10**38}', rows = 1);
        CREATE TABLE o (n HUGEINT)
          WITH (connector = 'file', path = 'o', format = 'parquet', rotate = '1 hour');
        INSERT INTO o FROM t;""",
    )
    assert done.returncode == 1 and f"{10**38} to DECIMAL(38,0)" in done.stderr, done.stderr
    assert not visible(tmp_path / "o")


def test_pending_output_keeps_its_old_schema_when_a_job_resumes_with_a_new_one(tmp_path):
    script = """
        CREATE TABLE t (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 30,
                                        rows_per_second = {});
        CREATE TABLE o ({}) WITH (connector = 'file', path = 'out', rotate = '100 years');
        INSERT INTO o SELECT n FROM t;"""
    options = ("--checkpoints", "state", "--interval", "10")
    with start(tmp_path, script.format(1, "a BIGINT"), *options) as job:
        wait_until(lambda: list(tmp_path.glob("out/.*.rows")))
        job.kill()
    assert start(tmp_path, script.format(0, "b VARCHAR"), *options).wait() == 0
    old, new = sorted(
        (
            [json.loads(line) for line in path.read_text().splitlines()]
            for path in visible(tmp_path / "out")
        ),
        key=str,
    )
    assert old + new == [{"a": n} if n < len(old) else {"b": str(n)} for n in range(30)]


# ---- in a cluster -------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    directory = tmp_path_factory.mktemp("fleet")
    with (
        Cluster(directory / "cluster", settings=STEADY) as cluster,
        Workers(cluster.start(), directory) as workers,
    ):
        workers.start("--slots", "2", "--memory", "400MB")
        yield cluster


def test_a_job_can_read_message_metadata_and_look_up_keys(tmp_path, fleet):
    submit(
        fleet,
        tmp_path,
        "parts",
        f"""
        CREATE TABLE asks (n BIGINT, k AS (_key), via AS (_headers['via']), sent AS (_timestamp))
          WITH (connector = 'queue');
        CREATE TABLE o (n BIGINT, k VARCHAR, via VARCHAR, sent DOUBLE, name VARCHAR)
          WITH (connector = 'file', path = '{tmp_path}/o', rotate = '100 milliseconds');
        INSERT INTO o SELECT n, k, via, epoch(sent), get_key('user:' || k) ->> 'name' FROM asks;""",
    )

    def written():
        found = {
            row.pop("n"): row
            for path in visible(tmp_path / "o")
            for row in map(json.loads, path.read_text().splitlines())
        }
        return collections.defaultdict(dict, found)

    node = f"127.0.0.1:{fleet.running()[0].http}"
    with Client(node) as keys, Queue("asks", node) as asks:
        for n, (key, name) in enumerate([("7", "first"), ("7", "second"), ("8", None)]):
            keys.put("user:7", json.dumps({"name": name or "third"}))
            asks.produce(json.dumps({"n": n}), key=key, headers={"via": "é"})
            row = wait_until(lambda: written()[n])
            assert abs(row.pop("sent") - time.time()) < 300
            assert row == {"k": key, "via": "é", "name": name}
    assert quorate(fleet, "cancel", "parts").returncode == 0


def test_key_lookups_return_the_right_value_for_each_row_of_a_large_batch(tmp_path, fleet):
    node = fleet.running()[0]
    with Client(f"127.0.0.1:{node.http}") as keys:
        keys.put_many({f"square:{n}": str(n * n) for n in range(0, 1000, 2)})
    with start(
        tmp_path,
        """
        CREATE TABLE t (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 3000);
        SELECT get_key('square:' || nullif(n % 1000, 2))::INT AS v FROM t;""",
        "--cluster",
        f"127.0.0.1:{node.resp}",
        stdout=subprocess.PIPE,
    ) as job:
        assert [json.loads(line)["v"] for line in job.stdout] == 3 * [
            None if n % 2 or n == 2 else n * n for n in range(1000)
        ]


def test_a_lookup_of_a_key_that_holds_a_hash_fails_the_job(tmp_path, fleet):
    port = fleet.running()[0].resp
    with redis.Redis(port=port) as keys:
        keys.hset("fields", "a", "b")
    with start(
        tmp_path,
        """
        CREATE TABLE t (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 1);
        SELECT get_key('fields') FROM t;""",
        "--cluster",
        f"127.0.0.1:{port}",
        stderr=subprocess.PIPE,
        text=True,
    ) as job:
        assert "the key fields holds a hash" in job.stderr.read() and job.wait() == 1


def test_a_job_fails_at_the_memory_limit_of_its_worker(tmp_path, fleet):
    submit(
        fleet,
        tmp_path,
        "large",
        f"""
        CREATE TABLE t (k VARCHAR, t TIMESTAMP) WITH (connector = 'generator', watermark = 't',
          values = 'repeat(''x'', 2000) || n, TIMESTAMP ''2026-01-01''', rows = 1000000);
        CREATE TABLE o (n BIGINT) WITH (connector = 'file', path = '{tmp_path}/o');
        INSERT INTO o SELECT count(*) FROM tumble(t, t, INTERVAL 1 DAY) GROUP BY k, window_end;""",
        "--failures-max",
        "0",
        "--interval",
        "1h",
    )
    assert "memory" in wait_for(fleet, "large", "failed")["error"]
