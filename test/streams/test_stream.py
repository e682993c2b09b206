# SPDX-License-Identifier: Apache-2.0
"""Compares the output of `quorate stream run` with that of other SQL engines."""

import os
import sqlite3
import subprocess

import pytest

from cluster import BINARY
from stream_engine import NEEDS_ENGINE, rows, run

pytestmark = NEEDS_ENGINE
BID = """CREATE TABLE bid (auction BIGINT, bidder BIGINT, price BIGINT, date_time TIMESTAMP)
  WITH (connector = 'stdin', watermark = 'date_time - INTERVAL 4 SECOND');\n"""


@pytest.fixture(scope="module")
def bids():
    """Some minutes of bids, up to three seconds out of order; times are in milliseconds."""
    made = []
    for i in range(20000):
        time = 1767225610000 + i * 5 - (i * 7919 % 3000)
        made.append((i * i % 97, i % 1009, i * 7919 % 100003, time))
    return made


@pytest.fixture(scope="module")
def lines(bids):
    return "".join(
        f'{{"auction":{a},"bidder":{b},"price":{p},"extra":"x","date_time":"{stamp(t)}"}}\n'
        for a, b, p, t in bids
    )


def stamp(time):
    clock = time // 1000 % 86400
    return f"2026-01-01 {clock // 3600:02}:{clock // 60 % 60:02}:{clock % 60:02}.{time % 1000:03}"


def oracle(bids, query):
    database = sqlite3.connect(":memory:")
    database.create_function("stamp", 1, lambda time: stamp(time).removesuffix(".000"))
    database.execute("CREATE TABLE bid (auction INT, bidder INT, price INT, time INT)")
    database.executemany("INSERT INTO bid VALUES (?, ?, ?, ?)", bids)
    return sorted(database.execute(query).fetchall())


# Each query is written for the stream engine, and as a batch query for SQLite.
QUERIES = {
    "q0": ("SELECT auction, bidder, price FROM bid", "SELECT auction, bidder, price FROM bid"),
    "q1": (
        "SELECT auction, (0.908 * price)::DOUBLE FROM bid",
        "SELECT auction, round(0.908 * price, 3) FROM bid",
    ),
    "q2": (
        "SELECT auction, price FROM bid WHERE auction % 23 = 0 AND price > 7",
        "SELECT auction, price FROM bid WHERE auction % 23 = 0 AND price > 7",
    ),
    "tumble": (
        """SELECT auction, window_end, count(*), max(price)
                  FROM tumble(bid, date_time, INTERVAL 10 SECOND) GROUP BY ALL""",
        """SELECT auction, stamp(time / 10000 * 10000 + 10000), count(*), max(price)
                  FROM bid GROUP BY 1, 2""",
    ),
}


@pytest.mark.parametrize("name", QUERIES)
def test_query_results_match_a_reference_engine(name, tmp_path, bids, lines):
    ours, theirs = QUERIES[name]
    expected = oracle(bids, theirs)
    assert expected
    assert rows(run(tmp_path, BID + ours, lines)) == expected


def test_the_first_window_is_written_while_the_input_is_open(tmp_path, bids):
    (tmp_path / "job.sql").write_text(
        BID + "SELECT count(*) FROM tumble(bid, date_time, INTERVAL 1 SECOND) GROUP BY window_end"
    )
    with subprocess.Popen(
        [BINARY, "stream", "run", "job.sql"],
        cwd=tmp_path,
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as job:
        for second in (0, 0, 6):
            job.stdin.write(f'{{"date_time": "2026-01-01 00:00:0{second}"}}\n')
        job.stdin.flush()
        assert job.stdout.readline() == '{"count_star()":2}\n'
        job.stdin.close()
        assert job.stdout.readline() == '{"count_star()":1}\n'


# More such pairs, for operators that buffer rows.
MORE = {
    "session": (
        """SELECT bidder, count(*), sum(price)
                   FROM session(bid, date_time, INTERVAL 6 SECOND, bidder)
                   GROUP BY bidder, window_end""",
        """WITH fresh AS (SELECT *, CASE WHEN time - lag(time) OVER
                     (PARTITION BY bidder ORDER BY time) <= 6000 THEN 0 ELSE 1 END AS fresh
                     FROM bid),
                   numbered AS (SELECT *, sum(fresh) OVER (PARTITION BY bidder ORDER BY time)
                     AS number FROM fresh)
                   SELECT bidder, count(*), sum(price) FROM numbered GROUP BY bidder, number""",
    ),
    "join": (
        """SELECT a.bidder, a.price, b.price FROM bid a JOIN bid b ON a.bidder = b.auction
                AND b.date_time BETWEEN a.date_time AND a.date_time + INTERVAL 1 SECOND""",
        """SELECT a.bidder, a.price, b.price FROM bid a JOIN bid b ON a.bidder = b.auction
                AND b.time BETWEEN a.time AND a.time + 1000""",
    ),
}


@pytest.mark.parametrize("name", MORE)
def test_sessions_and_joins_match_a_reference_engine(name, tmp_path, bids, lines):
    ours, theirs = MORE[name]
    # Keeping rows for longer than the join's time range must not change the result.
    table = BID.replace("watermark =", "keep = '10 seconds', watermark =")
    assert rows(run(tmp_path, table + ours, lines)) == oracle(bids, theirs)


def test_late_rows_go_to_a_table_of_their_own(tmp_path):
    events = "".join(
        f'{{"auction": {i}, "date_time": "2026-01-01 00:00:{second:02}"}}\n'
        for i, second in enumerate([1, 12, 15, 3, 16, 9])
    )
    done = run(
        tmp_path,
        BID
        + """
        CREATE TABLE late (auction BIGINT) WITH (connector = 'file', path = 'late.json');
        INSERT INTO late SELECT auction FROM bid_late;
        SELECT count(*) FROM tumble(bid, date_time, INTERVAL 10 SECOND) GROUP BY window_end;
        """,
        events,
    )
    assert rows(done) == [(1,), (3,)]
    assert "2 rows came after their window was closed" in done.stderr
    assert (tmp_path / "late.json").read_text() == '{"auction":3}\n{"auction":5}\n'


def test_validate_refuses_queries_that_cannot_run_on_an_endless_stream(tmp_path):
    def validate(query):
        (tmp_path / "job.sql").write_text(BID + query)
        return subprocess.run(
            [BINARY, "stream", "validate", "job.sql"],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=60,
        )

    tumble = "SELECT count(*) FROM tumble(bid, date_time, INTERVAL 1 SECOND) GROUP BY window_end"
    assert validate(tumble).returncode == 0
    assert "only when the input ends" in validate("FROM bid ORDER BY price").stderr
    for call in ("random()", "now()"):
        done = validate(f"SELECT price, {call} FROM bid")
        assert done.returncode == 1 and f"because of {call}" in done.stderr


def test_a_terminal_shows_provisional_results(tmp_path):
    (tmp_path / "job.sql").write_text("""
        CREATE TABLE ticks (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 3000,
                                            rows_per_second = 1000);
        SELECT count(*) AS ticks FROM ticks;""")
    done = subprocess.run(
        ["script", "-qec", f"{BINARY} stream run job.sql", "/dev/null"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
    )
    counts = [int(line) for line in done.stdout.split() if line.isdigit()]
    assert len(counts) > 2 and counts == sorted(counts) and counts[-1] == 3000


def test_errors_give_their_position_in_the_script(tmp_path):
    done = run(tmp_path, BID + "SELECT auction,\n  nosuch\nFROM bid")
    assert done.returncode == 1
    assert "job.sql:4:3: " in done.stderr and "\n    nosuch\n    ^" in done.stderr
    done = run(tmp_path, BID + "SELECT price FROM bid", '{"price": 1}\n\n{"price": "much"}\n')
    assert done.returncode == 1
    assert "standard input:3: " in done.stderr and '{"price": "much"}' in done.stderr
    done = run(tmp_path, BID.replace("'stdin'", "'kafkaa'"))
    assert (
        "job.sql:1:1: table bid: the option connector cannot be 'kafkaa'; it can be stdin"
        in done.stderr
    )
    done = run(tmp_path, BID + "UPDATE bid SET price = 0")
    assert done.returncode == 1 and "job.sql:3:1: bid is a stream" in done.stderr
    done = run(tmp_path, "CREATE TABLE side AS SELECT 1 AS n; UPDATE side SET n = 2; FROM side")
    assert done.stdout == '{"n":2}\n', done.stderr


def test_a_sql_script_cannot_read_the_token_from_the_process_environment(tmp_path):
    script = "SELECT content LIKE '%hush%' AS found FROM read_text('/proc/self/environ');"
    (tmp_path / "job.sql").write_text(script)
    done = subprocess.run(
        [BINARY, "stream", "run", "job.sql"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=120,
        env=os.environ | {"QUORATE_TOKEN": "hush"},
    )
    assert rows(done) == [(False,)]
