# SPDX-License-Identifier: Apache-2.0
"""Python steps that keep state and timers, make many calls at once, fail, or are slow."""

import collections
import contextlib
import datetime
import json
import random
import statistics
import subprocess
import threading
import time

import pytest

from cluster import BINARY
from quorate import streams
from stream_engine import ENGINE, NEEDS_ENGINE, rows, run
from stream_python import BEGIN, NUMBERS, function
from waiting import wait_until

pytestmark = NEEDS_ENGINE

PAUSE = datetime.timedelta(seconds=20)


def events_of(job, directory, events, **options):
    """Returns a stream of events, each of which is (key, seconds, value)."""
    (directory / "events").write_text(
        "".join(
            json.dumps({"k": key, "at": str(BEGIN + datetime.timedelta(seconds=at)), "v": value})
            + "\n"
            for key, at, value in events
        )
    )
    return job.source(
        "events",
        {"k": int, "at": datetime.datetime, "v": int},
        time="at",
        delay=5,
        connector="file",
        path=directory / "events",
        **options,
    )


def collected(stream):
    return [tuple(row.values()) for row in stream.collect(program=BINARY)]


def add_to_burst(row, context):
    """Collects the values of a key until it pauses. It uses each kind of access to the state."""
    state = context.state
    if "due" in state:
        context.cancel_timer(state["due"])
    state["due"] = context.time + PAUSE
    context.set_timer(state["due"])
    state.setdefault("values", []).append(row["v"])
    state[row["v"] % 3, "count"] = state.get((row["v"] % 3, "count"), 0) + 1


def end_burst(context):
    values, _ = context.state.pop("values"), context.state.pop("due")
    yield {"k": context.key, "burst": f"{context.time - BEGIN} {values} {dict(context.state)}"}


def bursts_of(events):
    """Computes the same in plain Python."""
    found = []
    for key in {key for key, _, _ in events}:
        own = sorted([(at, value) for k, at, value in events if k == key], key=lambda one: one[0])
        values, counts = [], collections.Counter()
        for (at, value), (next_at, _) in zip(own, [*own[1:], (float("inf"), 0)]):
            values.append(value)
            counts[value % 3, "count"] += 1
            if next_at > at + PAUSE.seconds:
                ended = datetime.timedelta(seconds=at) + PAUSE
                found.append((key, f"{ended} {values} {dict(counts)}"))
                values = []
    return sorted(found)


def bursts(stream):
    return stream.key_by("k").process(add_to_burst, {"k": int, "burst": str}, on_timer=end_burst)


@pytest.mark.parametrize("parallel", [1, 2])
def test_a_keyed_function_sees_rows_and_timers_in_event_time_order(tmp_path, parallel):
    chance, job = random.Random(1), streams.Job("bursts")
    events = [(chance.randrange(20), n + 5 - chance.randrange(5), n) for n in range(6000)]
    bursts(events_of(job, tmp_path, events)).sink("out", connector="file", path=tmp_path / "out")
    job.run(parallel=parallel, program=BINARY)
    lines = (tmp_path / "out").read_text().splitlines()
    assert sorted(tuple(json.loads(line).values()) for line in lines) == bursts_of(events)


@pytest.mark.soak
def test_the_state_and_the_timers_of_a_keyed_function_survive_kills(tmp_path):
    """The state is large enough for incremental checkpoints. The source is too slow to end before
    the last run."""

    def start(rate):
        job = streams.Job("killed")
        events = job.source(
            "events",
            {"k": int, "at": datetime.datetime, "v": int},
            time="at",
            connector="generator",
            rows=30_000,
            rows_per_second=rate,
            values="CASE WHEN n % 2 = 0 THEN n * n % 23 ELSE n % 4001 END, "
            "TIMESTAMP '2026-01-01' + to_seconds(n), n",
        )
        bursts(events).sink("out", connector="file", path="out")
        (tmp_path / "job.sql").write_text(job.sql())
        return subprocess.Popen(
            [ENGINE, "run", "--checkpoints", "state", "--interval", "20", "job.sql"], cwd=tmp_path
        )

    out = tmp_path / "out"
    out.touch()
    for lines in (500, 2500, 4000):
        with start(8000) as process:
            wait_until(lambda least=lines: out.read_text().count("\n") >= least)
            process.kill()
    assert start(1_000_000).wait(120) == 0
    assert sorted(tuple(json.loads(line).values()) for line in out.read_text().splitlines()) == (
        bursts_of([(n % 4001 if n % 2 else n * n % 23, n, n) for n in range(30_000)])
    )


def count_rows(row, context):
    context.state["n"] = context.state.get("n", 0) + 1
    if row["v"]:
        context.set_timer(context.time + datetime.timedelta(seconds=row["v"]))
    return [{"k": context.key, "n": context.state["n"]}]


def test_the_state_of_an_idle_key_expires_unless_it_has_a_timer(tmp_path):
    events = [(1, 0, 0), (2, 1, 500), (3, 2, 0), (3, 62, 0), (1, 100, 0), (2, 101, 0), (2, 600, 0)]
    stream = events_of(streams.Job("ttl"), tmp_path, events, state_ttl="1 minute").key_by("k")
    counts = stream.process(count_rows, {"k": int, "n": int}, on_timer=lambda context: None)
    assert collected(counts) == [(1, 1), (2, 1), (3, 1), (3, 2), (1, 1), (2, 2), (2, 1)]


def tick(context):
    context.set_timer(context.time + PAUSE)
    yield {"k": context.key}


def test_windows_count_the_rows_of_timers_that_repeat_until_the_input_ends(tmp_path):
    stream = events_of(streams.Job("ticks"), tmp_path, [(1, 0, 0), (2, 130, 0)]).key_by("k")
    ticks = stream.process(lambda row, context: tick(context), {"k": int}, on_timer=tick)
    counts = ticks.window(streams.tumble(60)).aggregate(n=streams.count())
    assert [n for *_, n in collected(counts)] == [3, 3, 4]


def keep_lock(_, context):
    context.state["lock"] = threading.Lock()


@pytest.mark.parametrize(
    "step, error",
    [
        (keep_lock, r"state\['lock'\] cannot be pickled"),
        (count_rows, "needs a function on_timer"),
        (lambda row, context: [{"x": 1}], "has no field 'x'"),
        (lambda row, context: context.state["x"], "KeyError: 'x'.*<key 7 at 2026-01-01 00:00:00>"),
    ],
)
def test_an_error_of_a_keyed_function_fails_the_job(tmp_path, step, error):
    stream = events_of(streams.Job("wrong"), tmp_path, [(7, 0, 1)]).key_by("k")
    with pytest.raises(streams.JobFailed, match="(?s)" + error):
        collected(stream.process(step, {"k": int, "n": int}))


@pytest.mark.parametrize(
    "query",
    [
        "SELECT f(at, k) FROM e",
        "SELECT k, unnest(f(at, k)) FROM e",
        "SELECT unnest(f(at + INTERVAL 1 DAY, k)) FROM e",
        "SELECT unnest(f(at, k)) FROM (SELECT max(at) AS at, k FROM e GROUP BY k)",
    ],
)
def test_a_keyed_function_in_another_place_is_refused(tmp_path, query):
    done = run(
        tmp_path,
        function("f(t TIMESTAMP, k INT) RETURNS INT[]", "pass", "keyed = true")
        + "CREATE TABLE e (k INT, \"at\" TIMESTAMP) WITH (connector = 'stdin', "
        "watermark = '\"at\"');" + query.replace("at", '"at"'),
    )
    assert done.returncode == 1 and "must be called as SELECT unnest" in done.stderr, done.stderr


MEETING = """
CREATE FUNCTION meet(n BIGINT, k BIGINT) RETURNS BIGINT[] LANGUAGE python
  WITH (concurrency = 8, key = 'k') AS $$
import threading
barrier, last, threads = threading.Barrier(8), {}, set()
def meet(n, k):
    if n < 8:
        barrier.wait()
    threads.add(threading.get_ident())
    before, last[k] = last.get(k, -1), n
    return [before, len(threads)]
$$;"""


def test_concurrent_calls_overlap_up_to_their_limit_and_keep_the_order_of_a_key(tmp_path):
    """The first eight calls return only if all of them run at once."""
    done = run(tmp_path, NUMBERS.format(3000) + MEETING + "SELECT n, meet(n, n % 20) AS m FROM t")
    found = [json.loads(line) for line in done.stdout.splitlines()]
    assert [(row["n"], row["m"][0]) for row in found] == [
        (n, max(n - 20, -1)) for n in range(3000)
    ], done.stderr
    assert max(row["m"][1] for row in found) == 8


def halve(row):
    if row["v"] % 2:
        raise ValueError(f"{row['v']} is odd")
    return {**row, "v": "ten" if row["v"] == 10 else row["v"] // 2}


@pytest.mark.parametrize(
    "step",
    [
        lambda rows: rows.map(halve),
        lambda rows: rows.key_by("k").map(halve, concurrency=4),
        lambda rows: rows.flat_map(lambda row: [halve(row)], concurrency=4),
    ],
)
def test_the_rows_on_which_a_step_fails_go_to_another_sink(tmp_path, step):
    job = streams.Job("letters")
    events = events_of(job, tmp_path, [(n % 3, n, n) for n in range(12)])
    halved = step(events.map(lambda row: row))
    halved.map(lambda row: row).sink("good", connector="file", path=tmp_path / "good")
    halved.failures().sink("bad", connector="file", path=tmp_path / "bad")
    job.run(program=BINARY)
    good, bad = (
        [json.loads(line) for line in (tmp_path / name).read_text().splitlines()]
        for name in ("good", "bad")
    )
    assert [row["v"] for row in good] == [0, 1, 2, 3, 4]
    errors = {row["v"]: row["error"] for row in bad}
    assert "does not fit the columns" in errors.pop(10)
    assert errors == {n: f"ValueError: {n} is odd" for n in range(1, 12, 2)}


def test_submit_refuses_a_malformed_runner(tmp_path):
    job = streams.Job("flink")
    bursts(events_of(job, tmp_path, [])).sink("out", connector="file", path="out")
    with pytest.raises(streams.JobFailed, match="there is no runner 'http"):
        job.submit("127.0.0.1:1", runner="http://127.0.0.1:1", program=BINARY)


@pytest.mark.soak
def test_the_timeout_applies_to_each_call_and_not_to_a_batch(tmp_path):
    """The window passes all its rows on at once."""
    done = run(
        tmp_path,
        NUMBERS.format(100)
        + function("f(x BIGINT) RETURNS BIGINT", "time.sleep(0.05); return x", "timeout = 2")
        + "SELECT sum(f(n)) FROM (SELECT unnest(list(n)) AS n FROM t)",
    )
    assert rows(done) == [(4950,)]


def slow_then_stuck(row):
    while row["n"] >= 1000:
        time.sleep(1)
    time.sleep(0.01)
    return [row]


def test_a_slow_step_commits_rows_before_it_has_worked_through_a_full_batch(tmp_path):
    """The step never returns for a row in the middle of the first 2,048."""
    job, out = streams.Job("slow"), tmp_path / "out"
    numbers = job.source("numbers", {"n": int}, connector="generator", values="n", rows=3000)
    numbers.flat_map(slow_then_stuck).sink("out", connector="file", path=out)
    (tmp_path / "job.sql").write_text(job.sql())
    out.touch()
    with subprocess.Popen(
        [ENGINE, "run", "--checkpoints", "state", "--interval", "20", "job.sql"], cwd=tmp_path
    ) as process:
        try:
            wait_until(lambda: out.read_text().count("\n") >= 30)
        finally:
            process.kill()


def remember(row, context):
    """Key 0 grows large, and deletes and adds entries. The others have timers at equal times."""
    state = context.state
    state[row["v"] % 50] = state.pop(row["v"] % 50, 0) + 1
    if len(state) == 1 or context.key == 0:
        context.set_timer(BEGIN + datetime.timedelta(days=2 + len(state) % 2))


def report(context):
    yield {"k": context.key, "state": repr(list(context.state.items()))}


@pytest.mark.soak
def test_keys_that_have_left_the_cache_of_python_are_loaded_again():
    job, keys = streams.Job("many"), 55_000
    events = job.source(
        "events",
        {"k": int, "at": datetime.datetime, "v": int},
        time="at",
        connector="generator",
        rows=2 * keys,
        values=f"CASE WHEN n % {keys} < 70 THEN 0 ELSE n % {keys} END, "
        "TIMESTAMP '2026-01-01' + to_seconds(n), n",
    )
    found = collected(
        events.key_by("k").process(remember, {"k": int, "state": str}, on_timer=report)
    )
    large = repr([(n % 50, 4 if n >= 50 else 2) for n in range(20, 70)])
    assert sorted(found) == [(0, large)] * 2 + [(k, repr([(k % 50, 2)])) for k in range(70, keys)]


def test_rows_that_wait_for_the_watermark_are_checkpointed_once(tmp_path):
    """Once 100,000 rows wait, a checkpoint is much smaller than they are."""
    job, sizes = streams.Job("waiting"), {}
    columns = {"k": int, "at": datetime.datetime, "v": int}
    old, new = (
        job.source(
            name,
            columns,
            time="at",
            delay=86_400,
            connector="generator",
            **options,
            values="n, TIMESTAMP '2026-01-01' + to_milliseconds(n), n",
        )
        for name, options in [("old", {"rows": 100_000}), ("new", {"rows_per_second": 1000})]
    )
    bursts(old.union(new)).sink("out", connector="file", path="out")
    (tmp_path / "job.sql").write_text(job.sql())

    def has_small_checkpoint():
        for file in (tmp_path / "state").glob("checkpoint-*"):
            with contextlib.suppress(FileNotFoundError):
                sizes[file.name] = file.stat().st_size
        return sum(sizes.values()) > 5_000_000 and statistics.median(sizes.values()) < 500_000

    with subprocess.Popen(
        [ENGINE, "run", "--checkpoints", "state", "--interval", "100", "job.sql"], cwd=tmp_path
    ) as process:
        try:
            wait_until(has_small_checkpoint)
        finally:
            process.kill()
