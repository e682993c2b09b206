# SPDX-License-Identifier: Apache-2.0
"""Queries that are hard to plan must give the right rows, or be rejected."""

import json
import os
import subprocess
import time

import pytest
import redis

from cluster import BINARY, Cluster
from stream_engine import ENGINE, NEEDS_ENGINE, current_rows, kill_after_a_checkpoint
from stream_plans import FIVE, HOP, engine, run, table

pytestmark = NEEDS_ENGINE


def is_live(directory, script):
    """Returns whether the script emits final rows before its input ends."""
    steps = engine(directory, script, "explain").stdout
    return "(when the input ends)" not in steps and "(emits updates and deletions)" not in steps


TEN = "tumble(a, t, INTERVAL 10 SECOND)"
BIG = f"WITH c AS (SELECT n, t, window_end AS big FROM {TEN}) "
OVER_BIG = "tumble(c, t, INTERVAL 5 SECOND)"
# The session of key 0 lasts from second 0 to 18. The session of key 1 starts at the same time, and
# ends immediately.
SESSIONS = (
    "WITH c AS (SELECT 0 AS k, t FROM a WHERE n < 19 UNION ALL "
    "SELECT 1, t FROM a WHERE n = 0), "
    "s AS (FROM session(c, t, INTERVAL 2 SECOND, k)) "
)

# The query, whether it gives final rows before the input ends, and its rows.
QUERIES = {
    "left join with a subquery": (
        "SELECT n FROM a LEFT JOIN (SELECT DISTINCT n FROM a) USING (n)",
        False,
        [(n,) for n in range(20)],
    ),
    "join with a subquery": (
        "SELECT n FROM a JOIN (SELECT DISTINCT n FROM a) USING (n)",
        True,
        [(n,) for n in range(20)],
    ),
    "join with a materialized CTE": (
        "WITH c AS MATERIALIZED (SELECT 3 AS n) SELECT n FROM a JOIN c USING (n)",
        True,
        [(3,)],
    ),
    "join with a fixed subquery": (
        "SELECT n FROM a JOIN (WITH c AS MATERIALIZED (SELECT 3 AS n) SELECT DISTINCT n FROM c) "
        "USING (n)",
        True,
        [(3,)],
    ),
    "window join with a median": (
        f"SELECT n FROM {FIVE} x JOIN (SELECT window_end, median(n) AS m FROM {FIVE} GROUP BY ALL) "
        "y ON x.window_end = y.window_end AND n = m",
        True,
        [(2,), (7,), (12,), (17,)],
    ),
    "window join with a rank": (
        f"SELECT x.n FROM {TEN} x JOIN (FROM {TEN} QUALIFY rank() OVER (PARTITION BY window_end "
        "ORDER BY n) = 1) y USING (window_end, n)",
        True,
        [(0,), (10,)],
    ),
    "window join with unnest": (
        f"SELECT x.n FROM {TEN} x JOIN (SELECT window_end, unnest([n, n + 1]) AS n FROM {TEN} "
        "WHERE n % 10 = 3) y USING (window_end, n)",
        True,
        [(3,), (4,), (13,), (14,)],
    ),
    "group by the optional side of a join": (
        f"SELECT count(*) FROM {FIVE} x LEFT JOIN (FROM {FIVE} WHERE n = 0) y "
        "ON x.window_end = y.window_end GROUP BY y.window_end",
        False,
        [(5,), (15,)],
    ),
    "ASOF join that looks forward": (
        "SELECT x.n FROM a x ASOF JOIN (FROM a WHERE n = 15) y ON x.t <= y.t",
        False,
        [(n,) for n in range(16)],
    ),
    "ASOF join by another column": (
        "SELECT x.n, epoch(x.t) FROM a x ASOF JOIN (SELECT 19 - n AS n FROM a WHERE n = 19) y "
        "ON x.n >= y.n",
        False,
        [(n, n) for n in range(20)],
    ),
    "ASOF join with closed windows": (
        f"SELECT n, m FROM a x ASOF JOIN (SELECT window_end, max(n) AS m FROM {TEN} GROUP BY ALL) "
        "ON t >= window_end",
        True,
        [(n, 9) for n in range(10, 20)],
    ),
    "group by two windows": (
        BIG + f"SELECT epoch(big), epoch(window_end), count(*) FROM {OVER_BIG} "
        "GROUP BY big, window_end",
        True,
        [(10, 5, 5), (10, 10, 5), (20, 15, 5), (20, 20, 5)],
    ),
    "rank by the outer of two windows": (
        BIG + f"SELECT n, epoch(window_end) FROM {OVER_BIG} "
        "QUALIFY rank() OVER (PARTITION BY big ORDER BY n) = 1",
        True,
        [(0, 5), (10, 15)],
    ),
    "window over a view with a window": (
        f"CREATE VIEW c AS FROM {TEN}; CREATE VIEW d AS FROM {OVER_BIG}; "
        "SELECT epoch(window_start), epoch(window_end), count(*) "
        "FROM tumble(d, t, INTERVAL 15 SECOND) GROUP BY window_start, window_end",
        True,
        [(0, 15, 15), (15, 30, 5)],
    ),
    "window over the columns of a window": (
        f"WITH c AS (FROM {TEN}) SELECT epoch(window_end), count(*) FROM {OVER_BIG} "
        "GROUP BY window_end",
        True,
        [(5, 5), (10, 5), (15, 5), (20, 5)],
    ),
    "sliding windows of two sizes": (
        " UNION ALL ".join(
            f"SELECT count(*) FROM {HOP.format(size)} GROUP BY window_start" for size in (20, 30)
        ),
        True,
        [(10,)] * 4 + [(20,)] * 3,
    ),
    "function of a sliding window's begin": (
        f"SELECT epoch(window_end), epoch(max(window_start)) FROM {HOP.format(20)} "
        "GROUP BY window_end",
        True,
        [(10, -10), (20, 0), (30, 10)],
    ),
    "sessions by their begin": (
        SESSIONS + "SELECT count(*) FROM s GROUP BY window_start",
        False,
        [(20,)],
    ),
    "sessions by their begin and key": (
        SESSIONS + "SELECT count(*) FROM s GROUP BY window_start, k",
        True,
        [(1,), (19,)],
    ),
    "partition of sessions by their begin": (
        SESSIONS + "SELECT count(*) OVER (PARTITION BY window_start) FROM s",
        False,
        [(20,)] * 20,
    ),
    "intersection with a collation": (
        "SELECT lower(x) FROM (SELECT ('A' || n) COLLATE NOCASE AS x FROM a WHERE n < 2 "
        "INTERSECT SELECT 'a' || n FROM a)",
        False,
        [("a0",), ("a1",)],
    ),
    "subquery over a stream for each fixed row": (
        "SELECT k, c FROM range(3) r(k), LATERAL (SELECT count(*) AS c FROM a WHERE n < k)",
        False,
        [(0, 0), (1, 1), (2, 2)],
    ),
    "window before a session": (
        BIG + "SELECT count(*), count(window_end) FROM session(c, t, INTERVAL 2 SECOND, n < 12) "
        "GROUP BY big",
        False,
        [(10, 10), (10, 10)],
    ),
}


@pytest.mark.parametrize("name", QUERIES)
def test_each_query_gives_the_expected_rows(tmp_path, name):
    query, live, rows = QUERIES[name]
    assert run(tmp_path, table() + query) == rows
    assert is_live(tmp_path, table() + query) == live


def test_a_session_window_without_event_time_is_refused_during_planning(tmp_path):
    done = engine(
        tmp_path,
        table() + "WITH c AS (FROM a ORDER BY n LIMIT 5) FROM session(c, t, INTERVAL 1 SECOND, n)",
        "explain",
    )
    assert done.stderr.startswith("job.sql:2:1: a session must use the event"), done.stderr


def test_an_as_of_join_keeps_the_newest_row_of_each_key(tmp_path):
    script = (
        table(rows=60, options="rows_per_second = 200, keep = '2 seconds'")
        + """
        SELECT x.n, y.n AS m FROM a x ASOF JOIN (FROM a WHERE n < 4) y
          ON x.n % 2 = y.n % 2 AND x.t >= y.t"""
    )
    assert run(tmp_path, script) == [(n, min(n, 2 + n % 2)) for n in range(60)]


def test_chained_joins_lose_no_matches_when_the_first_join_lags(tmp_path):
    """The first join is slow and has long pauses, while the second is fast."""
    script = (
        table("n, epoch_ms(n)", 30_000, "keep = '1 second'")
        + """
        SELECT count(*) FROM a x JOIN a y ON x.n % 5 = y.n % 5 AND x.t - y.t = INTERVAL 0 SECOND
          JOIN (FROM a WHERE n % 100 = 0) z ON y.t = z.t"""
    )
    assert run(tmp_path, script) == [(300,)]


def test_a_row_before_1970_can_be_late(tmp_path):
    script = table("n, epoch_ms([-500, 500, -400][n + 1])", 3, "rows_per_second = 0")
    assert run(
        tmp_path,
        script + "SELECT sum(n + 1) FROM tumble(a, t, INTERVAL 1 SECOND) GROUP BY window_end",
    ) == [(1,), (2,)]


def test_a_row_is_not_late_while_one_of_its_sliding_windows_is_open(tmp_path):
    script = (
        table("n, epoch_ms([25000, 15000, 5000][n + 1])", 3)
        + f"""
        SELECT n FROM a_late;
        SELECT max(n) FROM {HOP.format(20)} GROUP BY window_end HAVING median(n) < 0"""
    )
    assert run(tmp_path, script) == [(2,)]


def test_a_join_needs_no_more_memory_for_a_longer_backlog(tmp_path):
    def megabytes(rows):
        (tmp_path / "job.sql").write_text(
            table("n, epoch_ms(n)", rows, "keep = '2 seconds'")
            + "SELECT x.n FROM a x JOIN a y ON x.n = y.n AND y.t BETWEEN x.t AND x.t + INTERVAL 1 "
            "SECOND"
        )
        with subprocess.Popen(
            [ENGINE, "bench", "job.sql"], cwd=tmp_path, stdout=subprocess.DEVNULL
        ) as job:
            _, status, usage = os.wait4(job.pid, 0)
        assert status == 0
        return usage.ru_maxrss / 1024

    assert megabytes(1_200_000) < megabytes(200_000) + 40


def test_a_job_resumes_with_changed_table_options_but_not_a_new_time_column(tmp_path):
    def script(options):
        return (
            "CREATE TABLE a (n BIGINT, t TIMESTAMP, u TIMESTAMP) "
            f"WITH (connector = 'file', path = 'a.json', {options}); SELECT n FROM a"
        )

    (tmp_path / "a.json").write_text('{"n": 1}\n')
    state = ("--checkpoints", "state")
    assert run(tmp_path, script("watermark = 't'"), *state) == [(1,)]
    changed = "watermark = 't - INTERVAL 1 SECOND', on_error = 'skip', keep = '1 hour'"
    run(tmp_path, script(changed), *state)
    done = engine(tmp_path, script("watermark = 'u'"), "run", *state)
    assert "the table a has changed since the checkpoint" in done.stderr


def test_a_generator_resumed_at_another_rate_emits_each_row_once(tmp_path):
    def script(rate):
        return (
            table(rows=5000, options=f"rows_per_second = {rate}")
            + "CREATE TABLE b (n BIGINT) WITH (connector = 'file', path = 'b.json');"
            "INSERT INTO b SELECT n FROM a"
        )

    written = tmp_path / "b.json"
    (tmp_path / "job.sql").write_text(script(20))
    with subprocess.Popen(
        [ENGINE, "run", "--checkpoints", "state", "--interval", "20", "job.sql"], cwd=tmp_path
    ) as job:
        while job.poll() is None and not (written.exists() and written.stat().st_size > 20):
            time.sleep(0.02)
        job.kill()
    run(tmp_path, script(0), "--checkpoints", "state")
    assert sorted(json.loads(line)["n"] for line in written.read_text().splitlines()) == list(
        range(5000)
    )


@pytest.mark.parametrize(
    "query, is_refused",
    [
        ("SELECT n FROM clicks ORDER BY n", True),
        ("SELECT n FROM clicks_late ORDER BY n", True),
        ("SELECT count(*) FROM clicks", False),
        ("SELECT n FROM clicks JOIN (SELECT max(n) AS n FROM a) USING (n)", False),
    ],
)
def test_submit_refuses_a_query_that_never_gives_a_row(tmp_path, query, is_refused):
    """There is no cluster, so a script that passes the check fails with another error."""
    (tmp_path / "job.sql").write_text(
        table()
        + f"""\
        CREATE TABLE clicks (n BIGINT, t TIMESTAMP) WITH (connector = 'queue', watermark = 't');
        CREATE TABLE counts (n BIGINT) WITH (connector = 'keys');
        INSERT INTO counts {query}"""
    )
    done = subprocess.run(
        [BINARY, "stream", "submit", "job.sql", "--node", "127.0.0.1:1", "--timeout", "100ms"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == (1 if is_refused else 3), done.stderr
    assert done.stderr.startswith("job.sql:4:9: this query emits rows only") == is_refused


@pytest.mark.parametrize("batches", [3, 12])
def test_the_backlog_of_a_partitioned_queue_is_not_dropped_as_late(
    tmp_path, directory, keep, batches
):
    """Batches go round-robin to four partitions, so three batches leave one partition empty."""
    size = 1000
    (tmp_path / "job.sql").write_text("""
        CREATE TABLE clicks (t TIMESTAMP)
          WITH (connector = 'queue', timestamps = 's', watermark = 't');
        SELECT count(*) AS n FROM tumble(clicks, t, INTERVAL 500 SECOND) GROUP BY window_end""")
    with Cluster(directory, count=1) as cluster:
        node = cluster.start().running()[0]
        with redis.Redis(port=node.resp) as client:
            client.execute_command("QUEUE.CONFIGURE", "clicks", "PARTITIONS", 4)
            for first in range(0, size * batches, size):
                client.execute_command(
                    "QUEUE.PRODUCEMANY",
                    "clicks",
                    *[f'{{"t": {t}}}' for t in range(first, first + size)],
                )
        with subprocess.Popen(
            ["timeout", "60", ENGINE, "run", "--cluster", f"127.0.0.1:{node.resp}", "job.sql"],
            cwd=tmp_path,
            stdout=subprocess.PIPE,
            text=True,
        ) as job:
            try:
                for _ in range(size * batches // 500 - 1):  # the last window stays open
                    assert job.stdout.readline() == '{"n":500}\n'
            finally:
                job.terminate()
        keep(cluster)


@pytest.mark.parametrize("rate", [0, 200])
@pytest.mark.parametrize(
    "query, count",
    [
        ("FROM session(a, t, INTERVAL 1 DAY, n % 2)", 2),
        ("SELECT count(*) FROM tumble(c, t, INTERVAL 1 DAY)", 15),
        ("FROM a x JOIN (FROM a WHERE t IS NOT NULL) y ON x.n = y.n WHERE x.t IS NULL", 2),
    ],
)
def test_a_job_reports_how_many_rows_have_a_null_event_time(tmp_path, query, count, rate):
    script = table(
        "n, CASE WHEN n < 18 THEN epoch_ms(n) END",
        options=f"rows_per_second = {rate}, keep = '1 day'",
    )
    done = engine(
        tmp_path,
        script + "WITH c AS (SELECT y.t FROM a x LEFT JOIN "
        "(SELECT n - 5 AS n, t FROM a WHERE n < 10) y USING (n)) " + query,
        "run",
    )
    assert done.returncode == 0 and f"{count} rows are in no window" in done.stderr, done.stderr


KEYED = (
    "CREATE TABLE b (k BIGINT PRIMARY KEY, v BIGINT) WITH (connector = 'stdout');"
    "CREATE TABLE slow (n BIGINT, t TIMESTAMP) WITH (connector = 'generator', rows = 20, "
    "watermark = 't - INTERVAL 12 SECOND', values = 'n, epoch_ms(n * 1000)');"
    "INSERT INTO b "
)
LAST = "SELECT {} AS k, max(n) AS v FROM tumble({}, t, INTERVAL 5 SECOND) GROUP BY window_end"


@pytest.mark.parametrize("rate", [0, 200])
@pytest.mark.parametrize(
    "query, values",
    [
        (
            f"SELECT k, v FROM ({LAST.format(0, 'a')}) LEFT JOIN range(10) ON v = range",
            [4, 9, 14, 19],
        ),
        (
            f"{LAST.format(0, 'a')} HAVING v % 2 = 1 UNION ALL {LAST.format(0, 'slow')} HAVING v "
            "% 2 = 0",
            [4, 9, 14, 19],
        ),
    ],
)
def test_the_last_window_of_a_key_is_written_last(tmp_path, query, values, rate):
    done = engine(tmp_path, table(options=f"rows_per_second = {rate}") + KEYED + query, "run")
    assert [json.loads(line)["v"] for line in done.stdout.splitlines()] == values, done.stderr


@pytest.mark.parametrize("value, rows", [("max(n)", 2100), ("median(n)", 50)])
def test_sessions_that_close_together_are_written_in_order_of_their_end(tmp_path, value, rows):
    script = table("n, epoch_ms(n)", rows, "rows_per_second = 0").replace(
        "'t'", "'t - INTERVAL 1 DAY'"
    )
    done = engine(
        tmp_path,
        script + KEYED + f"SELECT 0, {value} FROM "
        "session(a, t, INTERVAL 1 MILLISECOND, n % 7) GROUP BY window_end",
        "run",
    )
    assert [json.loads(line)["v"] for line in done.stdout.splitlines()] == list(range(rows))


@pytest.mark.parametrize(
    "query, error",
    [
        (
            "WITH c AS (SELECT n, t, unnest([1, 2]) AS j FROM a) SELECT 0, j FROM "
            "session(c, t, INTERVAL 1 DAY, j) GROUP BY window_end, j",
            "two rows of the result",
        ),
        (
            f"SELECT k, v FROM ({LAST.format(0, 'a')}) JOIN range(2) ON true",
            "two rows of the result",
        ),
        (f"{LAST.format(0, 'a')} UNION ALL {LAST.format(0, 'slow')}", "two rows of the result"),
        (f"{LAST.format(0, 'a')} UNION ALL SELECT 1, n FROM a", "have no common order"),
    ],
)
def test_rows_with_the_same_key_and_window_end_fail_the_job(tmp_path, query, error):
    done = engine(tmp_path, table() + KEYED + query, "run")
    assert done.returncode == 1 and error in done.stderr, done.stderr


def test_a_union_with_one_slow_input_loses_no_window_across_restarts(tmp_path):
    script = (
        table(options="rows_per_second = 1000")
        + KEYED
        + f"{LAST.format(0, 'a')} UNION ALL {LAST.format(1, 'slow')}"
    )
    script = script.replace("'stdout'", "'file', path = 'b'").replace(
        "'t - INTERVAL 12 SECOND'", "'t', rows_per_second = 10"
    )
    (tmp_path / "job.sql").write_text(script)
    command = [
        ENGINE,
        "run",
        "--parallel",
        "1",
        "job.sql",
        "--checkpoints",
        "state",
        "--interval",
        "50",
    ]
    for _ in range(4):
        kill_after_a_checkpoint(tmp_path, lambda: subprocess.Popen(command, cwd=tmp_path))
    subprocess.run(command, cwd=tmp_path, timeout=300, check=True)
    assert sorted(current_rows((tmp_path / "b").read_text().splitlines()).elements()) == [
        (k, v) for k in (0, 1) for v in (4, 9, 14, 19)
    ]


@pytest.mark.parametrize(
    "rest",
    [
        "JOIN fixed ON n = x",
        "WHERE n IN (FROM fixed)",
        "LEFT JOIN fixed ON n = x AND x % 2 = 0",
        "WHERE EXISTS (FROM fixed WHERE x > n)",
        "ASOF JOIN fixed ON -n >= -x",
    ],
)
def test_a_join_with_a_static_table_preserves_the_order_of_events(tmp_path, rest):
    done = engine(
        tmp_path,
        table(options="rows_per_second = 0")
        + "CREATE TABLE fixed AS SELECT 9999 - range AS x FROM range(10000);"
        + KEYED
        + "SELECT 0, n FROM a "
        + rest,
        "run",
    )
    assert [json.loads(line)["v"] for line in done.stdout.splitlines()] == list(range(20))


def test_a_correlated_subquery_leaves_the_comma_joins_beside_it_their_equalities(tmp_path):
    script = (
        table("n, epoch_ms(n)", 20, "rows_per_second = 10000")
        + """
        SELECT x.n FROM a x, a y, a z WHERE x.n = y.n AND y.n = z.n
          AND y.t = (SELECT max(t) FROM a d WHERE d.n = x.n)"""
    )
    done = engine(tmp_path, script, "explain")
    assert done.returncode == 0 and "no equality" not in done.stderr
    assert run(tmp_path, script) == [(n,) for n in range(20)]
