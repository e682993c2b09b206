# SPDX-License-Identifier: Apache-2.0
"""Python functions in stream jobs, and jobs built with the Python client."""

import collections
import ctypes
import datetime
import json
import os
import pathlib
import random
import re
import statistics
import subprocess
import sys
import urllib.parse
import uuid

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from stream_cluster import Workers, quorate, status, wait_for
from stream_engine import NEEDS_ENGINE, ROOT, rows, run
from stream_python import BEGIN, NUMBERS, function
from waiting import wait_until

sys.path.insert(0, str(ROOT / "clients/python"))

from quorate import streams

pytestmark = NEEDS_ENGINE

# For each type: a SQL expression of n, and the value that Python must receive for n = 1.
TYPES = {
    "a BOOLEAN": ("n % 2 = 1", "True"),
    "b TINYINT": ("-(n % 129)", "-1"),
    "c UBIGINT": ("18446744073709551615 - n", "18446744073709551614"),
    "d HUGEINT": ("n::HUGEINT * -100000000000000000000", "-100000000000000000000"),
    "e DOUBLE": ("n / (n - 1)", "inf"),
    "f DECIMAL(4, 2)": ("n % 99 * -0.25", "Decimal('-0.25')"),
    "g DECIMAL(38, 3)": (
        "n + 1234567890123456789012345678901234.5",
        "Decimal('1234567890123456789012345678901235.500')",
    ),
    "h VARCHAR": ("repeat('é' || chr(0), n % 20)", r"'é\x00'"),
    "i BLOB": (r"repeat('\xFF'::BLOB, n % 20)", r"b'\xff'"),
    "j DATE": ("DATE '1969-12-30' + n::INT", "datetime.date(1969, 12, 31)"),
    "k TIMESTAMP": ("make_timestamp(-n)", "datetime.datetime(1969, 12, 31, 23, 59, 59, 999999)"),
    "l TIMESTAMP WITH TIME ZONE": (
        "to_timestamp(n)",
        "datetime.datetime(1970, 1, 1, 0, 0, 1, tzinfo=datetime.timezone.utc)",
    ),
    "m UUID": ("md5(n::VARCHAR)", "UUID('c4ca4238-a0b9-2382-0dcc-509a6f75849b')"),
    "o JSON": ("to_json({x: [n, NULL]})", "{'x': [1, None]}"),
    "p MAP(VARCHAR, INT[])": ("MAP {'k': range(n % 3), 'z': NULL}", "{'k': [0], 'z': None}"),
    'q STRUCT("x y" VARCHAR[])[]': (
        """[NULL, {"x y": [n::VARCHAR, NULL]}, {"x y": NULL}]""",
        "[None, {'x y': ['1', None]}, {'x y': None}]",
    ),
}


def test_values_of_all_types_reach_python_and_come_back(tmp_path):
    """DuckDB compares the values. The filter produces vectors with gaps."""
    whole = f"STRUCT({', '.join(TYPES)})"
    values = ", ".join(
        f"{head[0]}: CASE WHEN n % {i + 5} <> 4 THEN ({value})::{head[2:]} END"
        for i, (head, (value, _)) in enumerate(TYPES.items())
    )
    script = (
        function(f"same(x {whole}) RETURNS {whole}", "return x")
        + function(f"shown(x {whole}) RETURNS VARCHAR[]", "return [*map(repr, x.values())]")
        + NUMBERS.format(5000)
        + f"""CREATE VIEW v AS SELECT n, CASE WHEN n % 50 > 0 THEN {{{values}}} END AS x
                      FROM t WHERE n % 3 > 0;
                    SELECT count(*), count(*) FILTER (same(x) IS DISTINCT FROM x) FROM v;
                    SELECT -1, shown(x) FROM v WHERE n = 1;"""
    )
    assert rows(run(tmp_path, script)) == [(-1, [text for _, text in TYPES.values()]), (3333, 0)]


def test_batch_table_and_aggregate_functions_work(tmp_path):
    script = (
        NUMBERS.format(5000)
        + "-- CREATE FUNCTION no(x INT) RETURNS; '\n"
        + function("size(x BIGINT) RETURNS INT", "return [len(x)] * len(x)", "batch = true")
        + function("both_of(x BIGINT) RETURNS BIGINT[]", "yield from (x, -1)")
        + function("spread(x BIGINT[]) RETURNS BIGINT", "print('hi'); return max(x) - min(x)")
        + """CREATE FUNCTION twice(x) AS 2 * x;
                   SELECT max(size(n)) > 1, sum(list_sum(both_of(n))), twice(spread(list(n)))
                   FROM t"""
    )
    assert rows(run(tmp_path, script)) == [(True, 4999 * 2500 - 5000, 9998)]


@pytest.mark.parametrize("batch", ["false", "true"])
def test_only_the_rows_that_fail_are_skipped(tmp_path, batch):
    one = "[1 // (x % 7) + x, 'text', 2 ** 70][(x % 11 == 0) + (x == 22)]"
    body = f"return [{one} for x in x]" if batch == "true" else f"return {one}"
    done = run(
        tmp_path,
        NUMBERS.format(3000)
        + function("f(x BIGINT) RETURNS BIGINT", body, f"on_error = 'skip', batch = {batch}")
        + "SELECT n, f(n) FROM t",
    )
    expected = [(n, n + 1 // (n % 7) if n % 7 and n % 11 else None) for n in range(3000)]
    assert rows(done) == expected
    assert f"{sum(value is None for _, value in expected)} calls of f failed" in done.stderr
    assert done.stderr.count("ZeroDivisionError") == 1


@pytest.mark.parametrize(
    "kind, body, options",
    [
        ("BIGINT[]", "kept[0] = x; return kept", ""),
        ("JSON", "kept[0] = x; return kept", ""),
        ("STRUCT(a BIGINT[])", "kept[0] = x; return {'a': kept}", ""),
        ("BIGINT[][]", "kept[0] = x; yield kept; kept[0] = -1", ""),
        ("BIGINT[]", "for kept[0] in x: yield kept", "batch = true"),
    ],
)
def test_a_python_function_can_reuse_the_mutable_object_that_it_returns(
    tmp_path, kind, body, options
):
    definition = function(f"f(x BIGINT) RETURNS {kind}", body, options)
    done = run(
        tmp_path,
        NUMBERS.format(3)
        + definition.replace("def f", "kept = [0]\ndef f")
        + "SELECT f(n) AS r FROM t",
    )
    assert re.findall(r"-?\d", done.stdout) == ["0", "1", "2"], done.stderr


@pytest.mark.parametrize(
    "definition, said",
    [
        (
            function("f(x BIGINT) RETURNS BIGINT", "return 1 // (x - 3)"),
            r'job.sql", line 5, in f\n    return 1 // \(x - 3\).*ZeroDivisionError.*arguments '
            r"were: 3",
        ),
        (
            function("f(x BIGINT) RETURNS BIGINT", "return next(iter(range(3 - x)))"),
            "StopIteration",
        ),
        (function("f(x BIGINT) RETURNS STRUCT(a INT)", "return {'b': x}"), "has no field 'b'"),
        (function("f(x BIGINT) RETURNS VARCHAR[]", "return 'abc'"), "expected list, not str"),
        (function("f(x BIGINT) RETURNS INT", "return [1]", "batch = true"), "got 5 rows"),
        (function("f(x BIGINT) RETURNS INT", "return ("), "line 5.*SyntaxError"),
        (function("f(x BIGINT) RETURNS INT", "os.kill(os.getpid(), 11)"), "died of signal 11"),
        (
            function("f(x BIGINT) RETURNS INT", "time.sleep(999)", "timeout = 1"),
            "not returned in time",
        ),
        (
            function("f(x BIGINT) RETURNS INT", "pass", "retries = 1"),
            "2:1: .*invalid option retries",
        ),
        (
            function("f(x BIGINT) RETURNS INT", "pass", "concurrency = 2, batch = true"),
            "only one of",
        ),
        (
            function("f(x BIGINT) RETURNS INT", "pass", "concurrency = 2, key = 'y'"),
            "name a parameter",
        ),
        (
            function("f(x BIGINT) RETURNS INT", "pass", "on_error = 'return'"),
            "needs RETURNS STRUCT",
        ),
        (
            function("f(x BIGINT) RETURNS INT[]", "pass", "keyed = true"),
            "begin with the event time",
        ),
        (
            function("f(x INTERVAL) RETURNS INT", "pass"),
            "cannot receive or return the type INTERVAL",
        ),
        (function("upper(x BIGINT) RETURNS INT", "pass"), "this name already exists"),
        (
            "CREATE FUNCTION f(x INT) RETURNS INT LANGUAGE rust AS $$ $$;",
            "2:47: write CREATE FUNCTION",
        ),
        (function("f(x BIGINT) RETURNS INT", "pass") + "SELECT g(1);", "job.sql:7:8: "),
    ],
    ids=lambda value: "" if "CREATE FUNCTION f" in value or "$$" in value else value[-20:],
)
def test_an_error_in_a_function_is_reported_with_its_cause(tmp_path, definition, said):
    done = run(tmp_path, NUMBERS.format(5) + definition + "SELECT f(n) FROM t")
    assert done.returncode == 1 and re.search(said, done.stderr, re.DOTALL), done.stderr


# ---- the builder --------------------------------------------------------------------------------


def write_lines(path, objects):
    path.write_text("".join(json.dumps(one, default=str) + "\n" for one in objects))
    return path


def read_lines(path):
    return sorted(tuple(json.loads(line).values()) for line in path.read_text().splitlines())


def page_views():
    chance = random.Random(5)
    pages = ["/", "/cart?item=3"] + [f"/search?q={query}" for query in ("Tea+pot", "tea", "")]
    return [
        {
            "user": i % 9,
            "url": "https://shop.example" + chance.choice(pages),
            "millis": chance.randrange(1000),
            "at": BEGIN + datetime.timedelta(seconds=i // 10 + chance.randrange(4)),
        }
        for i in range(3000)
    ]


def results_of(name):
    """Computes the expected results of an example in plain Python."""
    groups = collections.defaultdict(list)
    for view in page_views():
        url, minute = urllib.parse.urlsplit(view["url"]), view["at"].replace(second=0)
        bounds = [str(minute + datetime.timedelta(minutes=i)) for i in (-1, 0, 1, 2)]
        if name == "words":
            for word in url.query[2:].lower().split("+") if url.query[:2] == "q=" else []:
                for window in (bounds[0::2], bounds[1::2]) if word else ():
                    groups[word, *window].append(1)
        else:
            groups[url.path, *bounds[1:3]].append(view["millis"])
    return sorted(
        {
            "slow": [
                (key[0], one / 1000) for key, some in groups.items() for one in some if one >= 500
            ],
            "latency": [
                (*key, len(some), max(some), statistics.median(some))
                for key, some in groups.items()
            ],
            "words": [(*key, len(some)) for key, some in groups.items() if len(some) > 1],
        }[name]
    )


def run_example(directory, name, *nodes):
    views = write_lines(directory / "views.json", page_views())
    subprocess.run(
        [
            sys.executable,
            ROOT / "clients/python/examples/stream_jobs.py",
            name,
            views,
            directory / "result.json",
            *nodes,
        ],
        check=True,
        timeout=300,
        env={
            **os.environ,
            "PYTHONPATH": str(ROOT / "clients/python"),
            "PATH": f"{pathlib.Path(BINARY).parent}:{os.environ['PATH']}",
        },
    )
    assert read_lines(directory / "result.json") == results_of(name)


@pytest.mark.parametrize("name", ["slow", "latency", "words"])
def test_the_example_jobs_give_the_same_results_as_plain_python(tmp_path, name):
    run_example(tmp_path, name)


def source(job, directory, name, seconds):
    events = [{"k": s % 3, "v": s, "at": BEGIN + datetime.timedelta(seconds=s)} for s in seconds]
    return job.source(
        name,
        {"k": int, "v": int, "at": datetime.datetime},
        time="at",
        connector="file",
        path=write_lines(directory / name, events),
    )


def test_streams_are_joined_and_cut_into_sessions(tmp_path):
    job = streams.Job("pairs")
    left = source(job, tmp_path, "a", range(0, 200, 2))
    right = source(job, tmp_path, "b", [s for s in range(200) if s % 50 < 20])
    pairs = left.join(right.map(lambda row: {**row, "v": -row["v"]}), on="k", within=4)
    assert sorted((row["v"], -row["v_right"]) for row in pairs.collect(program=BINARY)) == [
        (a, b) for a in range(0, 200, 2) for b in range(200) if b % 50 < 20 and b - a in (-3, 0, 3)
    ]
    sessions = (
        right.key_by("k")
        .window(streams.session(10))
        .aggregate(all=streams.apply(lambda group: [row["v"] for row in group], "BIGINT[]"))
    )
    assert sorted(row["all"] for row in sessions.collect(program=BINARY)) == [
        list(range(begin + k, begin + 20, 3)) for begin in range(0, 200, 50) for k in range(3)
    ]


def increase(row):
    row["v"] += 1
    row["l"][0] += 1
    return row


def test_each_step_gets_its_own_copy_of_a_row(tmp_path):
    stream = source(streams.Job("own"), tmp_path, "a", [1, 1])
    columns, fixed = {"v": int, "l": "BIGINT[]"}, {"v": 1, "l": [1]}
    twice = stream.flat_map(lambda row: [{"v": row["v"], "l": [1]}] * 2, columns)
    assert twice.map(increase).collect(program=BINARY) == [{"v": 2, "l": [2]}] * 4
    same = stream.map(lambda row: fixed, columns)
    assert same.map(increase).collect(program=BINARY) == [{"v": 2, "l": [2]}] * 2


def test_an_omitted_column_is_none_whether_or_not_the_steps_are_fused(tmp_path):
    stream = source(streams.Job("omitted"), tmp_path, "a", [1])
    mapped = stream.map(lambda row: {"v": 2})
    flattened = stream.flat_map(lambda row: [{"v": 2}])
    for partial in mapped, flattened:
        for given in partial, partial.filter("true"):
            seen = given.map(lambda row: {"text": repr(row)}, {"text": str}).collect(program=BINARY)
            assert seen == [{"text": "{'k': None, 'v': 2, 'at': None}"}]


def test_a_misspelt_column_fails_the_job_whether_or_not_the_steps_are_fused(tmp_path):
    misspelt = source(streams.Job("misspelt"), tmp_path, "a", [1]).map(lambda row: {"w": 2})
    for given, error in (misspelt, "KeyError: 'v'"), (misspelt.filter("true"), "no field 'w'"):
        with pytest.raises(streams.JobFailed, match=error):
            given.map(lambda row: {"v": row["v"]}, {"v": int}).collect(program=BINARY)


def test_a_key_that_is_not_a_string_needs_a_declared_type(tmp_path):
    stream = source(streams.Job("keys"), tmp_path, "a", [1, 4])

    def counts(**kind):
        keyed = stream.key_by(lambda row: (row["k"], "a"), **kind)
        return keyed.aggregate(n=streams.count()).collect(program=BINARY)

    with pytest.raises(streams.JobFailed, match=r'write key_by\(function, kind="JSON"\)'):
        counts()
    assert counts(kind="JSON") == [{"key": [1, "a"], "n": 2}]


@pytest.mark.parametrize("parallel", [1, 2])
def test_a_map_step_with_several_consumers_runs_once_per_row(tmp_path, parallel):
    job = streams.Job("shared")
    named = source(job, tmp_path, "in", range(300)).map(
        lambda row: {"id": uuid.uuid4().hex}, {"id": str}
    )
    results = {
        "a": named,
        "b": named.map(lambda row: row),
        "c": named.join(named, on="id"),
        "d": named.window(streams.tumble(100)).aggregate(id=streams.max("id")),
    }
    for name, stream in results.items():
        stream.sink(name, connector="file", path=tmp_path / name)
    job.run(parallel=parallel, program=BINARY)
    a, b, c, d = ([row[-1] for row in read_lines(tmp_path / name)] for name in results)
    assert len(set(a)) == 300 and a == b == c and len(d) == 3 and set(d) < set(a)


def test_a_windowed_reduce_over_a_union_sees_the_rows_of_both_streams_in_order(tmp_path):
    job = streams.Job("reduced")
    both = source(job, tmp_path, "a", range(0, 20, 2)).union(
        source(job, tmp_path, "b", range(1, 20, 2))
    )
    reduced = (
        both.key_by("k")
        .window(streams.tumble(10))
        .reduce(lambda left, right: {**right, "v": left["v"] * 100 + right["v"]})
    )
    assert sorted((row["k"], row["v"]) for row in reduced.collect(program=BINARY)) == [
        (0, 30609),
        (0, 121518),
        (1, 10407),
        (1, 10131619),
        (2, 20508),
        (2, 111417),
    ]


def invert(row):
    divisor = row["v"]
    return {**row, "v": 1 // divisor}


def test_errors_name_the_step_and_its_line(tmp_path):
    stream = source(streams.Job("wrong"), tmp_path, "a", [0])
    with pytest.raises(streams.JobFailed) as failed:
        stream.map(invert).collect(program=BINARY)
    said = str(failed.value)
    assert f"the step map invert (test_stream_python.py:{failed.tb.tb_lineno})" in said
    line = invert.__code__.co_firstlineno + 2
    assert f'{__file__}", line {line}, in invert\n    return {{' in said
    assert "_step" not in said and "RETURNS" not in said and 'on_error="skip"' in said


def test_a_decimal_that_python_returns_is_not_rounded(tmp_path):
    done = run(
        tmp_path,
        NUMBERS.format(1)
        + function("f(x BIGINT) RETURNS DECIMAL(4, 1)", "return 1.25")
        + "SELECT f(n) FROM t",
    )
    assert done.returncode == 1 and "does not fit" in done.stderr


DIGITS = re.compile(r"\d")


def factorial(n: int, unit=1) -> int:
    return n * factorial(n - 1) if n else unit


def test_functions_are_shipped_with_their_dependencies(tmp_path):
    stream = source(streams.Job("closures"), tmp_path, "a", range(6))
    for step in (10, 100):
        stream = stream.map(lambda row, by=step: {**row, "k": row["k"] + by})
    odd, note = {1, 3, 5}, "$python$ '"
    stream = (
        stream.filter(lambda r: r["v"] in odd)
        .filter(lambda r: r["v"] > 1)
        .map(
            lambda r: {
                "k": r["k"],
                "text": urllib.parse.quote(note)
                + "".join(one for one in DIGITS.findall(str(factorial(r["v"])))),
            },
            {"k": int, "text": str},
        )
    )
    assert stream.collect(program=BINARY) == [
        {"k": 110, "text": "%24python%24%20%276"},
        {"k": 112, "text": "%24python%24%20%27120"},
    ]


class Limit:
    most = 3


def test_the_builder_refuses_objects_that_it_cannot_serialize(tmp_path):
    stream = source(streams.Job("refused"), tmp_path, "a", range(6))
    with pytest.raises(ValueError, match="cannot be told apart"):
        stream.filter(lambda r: r["v"] > 1).filter(lambda r: r["v"] < 1).print()
    with pytest.raises(ValueError, match="Limit, which cannot be copied"):
        stream.filter(lambda r: r["v"] > Limit.most).print()
    with pytest.raises(ValueError, match="is not available"):
        stream.filter(eval("lambda r: True")).print()
    with pytest.raises(streams.JobFailed, match="needs a row, and got None"):
        stream.map(lambda r: r.update(v=1)).collect(program=BINARY)


# ---- in a cluster -------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """The worker of the default pool allows Python, and that of the pool `plain` does not."""
    directory = tmp_path_factory.mktemp("fleet")
    with (
        Cluster(directory / "cluster", settings=STEADY) as cluster,
        Workers(cluster.start(), directory) as workers,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("AWS_SECRET_ACCESS_KEY", "hush")
        workers.start("--python", sys.executable, "--memory", "400MB")
        workers.start("--pool", "plain")
        patch.undo()
        yield cluster, workers


def submit(cluster, directory, name, body, *options):
    (directory / f"{name}.sql").write_text(
        NUMBERS.format(1)
        + function("f(x BIGINT) RETURNS VARCHAR", body, "timeout = 100")
        + f"""CREATE TABLE o (v VARCHAR) WITH (connector = 'file', path = '{directory}/o');
              INSERT INTO o SELECT f(n) FROM t;"""
    )
    done = quorate(
        cluster, "submit", str(directory / f"{name}.sql"), "--failures-max", "0", *options
    )
    assert done.returncode == 0, done.stderr


def test_a_job_built_in_python_runs_in_a_cluster(tmp_path, fleet):
    run_example(tmp_path, "latency", f"127.0.0.1:{fleet[0].running()[0].http}")


def test_a_job_built_in_python_writes_composite_keys_and_shows_its_steps_in_status(fleet):
    node = fleet[0].running()[0]
    nodes = f"127.0.0.1:{node.http}"

    def sums(**options):
        job = streams.Job("sums")
        numbers = job.source(
            "numbers", {"n": int}, connector="generator", values="n", rows_per_second=100
        )
        pairs = numbers.map(lambda row: {"a": row["n"] % 2, "b": 7}, {"a": int, "b": int})
        pairs.key_by("a", "b").aggregate(n=streams.count()).sink("sums", **options)
        return job

    with pytest.raises(streams.JobFailed, match="has no option path"):
        sums(connector="keys", path="x").submit(nodes, program=BINARY)
    with (
        sums(connector="keys").submit(nodes, interval=0.05, program=BINARY) as job,
        redis.Redis(port=node.resp) as client,
    ):
        wait_until(lambda: client.get("sums:1:7"))
        text = wait_until(
            lambda: "STEP" in (said := quorate(fleet[0], "status", "sums").stdout) and said
        )
        assert "map (test_stream_python.py:" in text and "_made" not in text, text
        assert job.status().interval == 0.05
        job.cancel()


@pytest.mark.soak
def test_a_job_begins_with_a_savepoint_that_the_client_has_made(fleet):
    nodes = f"127.0.0.1:{fleet[0].running()[0].http}"
    script = """
      CREATE TABLE numbers (n BIGINT)
        WITH (connector = 'generator', values = 'n', rows_per_second = 100);
      CREATE TABLE saved (n BIGINT) WITH (connector = 'keys');
      INSERT INTO saved SELECT n FROM numbers;"""
    with streams.SubmittedJob("old", nodes) as old, streams.SubmittedJob("new", nodes) as new:
        old.submit(script)
        wait_until(lambda: old.status().checkpoint)
        kept = old.savepoint()
        wait_until(lambda: old.status().checkpoint > kept)
        old.delete_savepoint(old.savepoint())
        old.cancel()
        assert len(old.status().savepoints) == 1
        new.submit(script, state_of="old", savepoint=kept)
        wait_until(lambda: new.status().state == "running")
        new.cancel()


@pytest.mark.parametrize(
    "name, body, said",
    [
        ("raises", "raise KeyError('no such thing')", "Traceback.*line 5, in f.*no such thing"),
        ("crashes", "os.abort()", "died of signal 6"),
        ("grows", "x = b'x' * (500 << 20); time.sleep(99)", "more than 400 MiB of memory"),
    ],
)
def test_a_failing_python_function_fails_its_job_but_the_worker_survives(
    tmp_path, fleet, name, body, said
):
    cluster, workers = fleet
    submit(cluster, tmp_path, name, body)
    assert re.search(said, wait_for(cluster, name, "failed")["error"], re.DOTALL)
    assert workers.running[0].poll() is None


def test_cancelling_a_job_kills_its_hung_python_function(tmp_path, fleet):
    mark = tmp_path / "pid"
    submit(
        fleet[0],
        tmp_path,
        "hangs",
        f"os.symlink(f'/proc/{{os.getpid()}}/cwd', '{mark}'); time.sleep(999)",
    )
    wait_until(mark.exists)
    assert quorate(fleet[0], "cancel", "hangs").returncode == 0
    wait_until(lambda: not mark.exists())


def test_a_python_function_inherits_no_secrets_or_descriptors_from_its_worker(tmp_path, fleet):
    submit(
        fleet[0],
        tmp_path,
        "curious",
        "return repr([os.environ, sorted(os.listdir('/proc/self/fd'))])",
    )
    wait_for(fleet[0], "curious", "finished")
    [(found,)] = read_lines(tmp_path / "o")
    assert "hush" not in found and found.endswith("['0', '1', '2', '3', '4']]"), found


def test_a_function_cannot_read_the_memory_of_its_job(tmp_path):
    if ctypes.CDLL(None).syscall(444, None, ctypes.c_long(0), 1) < 2:
        pytest.skip("unsupported here: the kernel has no Landlock")
    done = run(
        tmp_path,
        NUMBERS.format(1)
        + function(
            "f(x BIGINT) RETURNS INT",
            "os.mkdir('d'); os.rename('job.sql', 'd/moved'); "
            "open(f'/proc/{os.getppid()}/mem', 'rb')",
        )
        + "SELECT f(n) FROM t",
    )
    assert re.search(r"PermissionError: .*/mem'", done.stderr), done.stderr


def test_a_worker_runs_no_python_unless_its_owner_allows_it(tmp_path, fleet):
    submit(fleet[0], tmp_path, "unasked", f"pass\nopen('{tmp_path}/ran', 'w')", "--pool", "plain")

    def error():
        done = quorate(fleet[0], "status", "unasked", "--pool", "plain", "--json")
        return json.loads(done.stdout).get("error")

    assert "--python" in wait_until(error)
    assert not (tmp_path / "ran").exists() and status(fleet[0], "unasked")["state"] == "unknown"
