# SPDX-License-Identifier: Apache-2.0
"""Each query of the Nexmark benchmark gives the same rows as SQLite on the same events."""

import json
import pathlib
import re
import sqlite3
import subprocess

import pytest

from cluster import BINARY
from stream_engine import NEEDS_ENGINE

pytestmark = NEEDS_ENGINE
NEXMARK = pathlib.Path(__file__).resolve().parents[2] / "bench/streams/nexmark"
EVENTS = 20000
TABLES = (NEXMARK / "tables.sql").read_text().replace("events = 100000,", f"events = {EVENTS},")
START = 1767225600000  # 2026-01-01, in milliseconds

COUNTS = """count(*), count(*) FILTER (WHERE price < 10000),
  count(*) FILTER (WHERE price >= 10000 AND price < 1000000),
  count(*) FILTER (WHERE price >= 1000000)"""
ALL_COUNTS = COUNTS + "".join(
    f""", count(DISTINCT {column}), count(DISTINCT {column}) FILTER (WHERE price < 10000),
    count(DISTINCT {column}) FILTER (WHERE price >= 10000 AND price < 1000000),
    count(DISTINCT {column}) FILTER (WHERE price >= 1000000)"""
    for column in ("bidder", "auction")
)
CLOSED = """auction JOIN bid ON auction.id = bid.auction
            AND bid.ms BETWEEN auction.ms AND auction.expires_ms"""
WINNING = f"""SELECT auction.id, category, seller, bidder, price, bid.date_time AS date_time,
  row_number() OVER (PARTITION BY auction.id ORDER BY price DESC, bid.ms) AS place FROM {CLOSED}"""
HOPS = """SELECT auction, count(*) AS bids, ms / 2000 * 2000 - 2000 * shift + 10000 AS window_end
          FROM bid JOIN (SELECT 0 AS shift UNION SELECT 1 UNION SELECT 2 UNION SELECT 3
                         UNION SELECT 4) GROUP BY 1, 3"""

ORACLE = {
    "q0": "SELECT auction, bidder, price, date_time, extra FROM bid",
    "q1": "SELECT auction, bidder, round(0.908 * price, 3), date_time, extra FROM bid",
    "q2": "SELECT auction, price FROM bid WHERE auction % 123 = 0",
    "q3": """SELECT name, city, state, auction.id FROM auction JOIN person ON seller = person.id
             WHERE category = 10 AND state IN ('OR', 'ID', 'CA')""",
    "q4": f"""SELECT category, avg(final) FROM (SELECT category, max(price) AS final FROM {CLOSED}
              GROUP BY auction.id, category) GROUP BY category""",
    "q5": f"""WITH counts AS ({HOPS}) SELECT auction, bids, stamp(window_end) FROM counts
              WHERE bids = (SELECT max(bids) FROM counts AS c
                            WHERE c.window_end = counts.window_end)""",
    "q6": f"""SELECT seller, avg(price) OVER (PARTITION BY seller ORDER BY date_time, id
              ROWS BETWEEN 9 PRECEDING AND CURRENT ROW) FROM ({WINNING}) WHERE place = 1""",
    "q7": """SELECT auction, price, bidder, date_time, extra FROM bid WHERE price =
             (SELECT max(price) FROM bid AS b WHERE b.ms / 10000 = bid.ms / 10000)""",
    "q8": """SELECT DISTINCT person.id, name, stamp(person.ms / 10000 * 10000) FROM person
             JOIN auction ON seller = person.id AND person.ms / 10000 = auction.ms / 10000""",
    "q9": f"""SELECT id, category, seller, bidder, price, date_time FROM ({WINNING})
              WHERE place = 1""",
    "q11": """WITH fresh AS (SELECT bidder, ms, CASE WHEN ms - lag(ms) OVER
                (PARTITION BY bidder ORDER BY ms) <= 10000 THEN 0 ELSE 1 END AS fresh FROM bid),
              numbered AS (SELECT *, sum(fresh) OVER (PARTITION BY bidder ORDER BY ms) AS number
                           FROM fresh)
              SELECT bidder, count(*), stamp(min(ms)), stamp(max(ms) + 10000) FROM numbered
              GROUP BY bidder, number""",
    "q13": "SELECT auction, bidder, price, date_time, 'value ' || (auction % 10000) FROM bid",
    "q14": """SELECT auction, bidder, round(0.908 * price, 3), 'night', date_time,
              length(extra) - length(replace(extra, 'c', '')) FROM bid
              WHERE 0.908 * price > 1000000 AND 0.908 * price < 50000000""",
    "q15": f"SELECT '2026-01-01', {ALL_COUNTS} FROM bid",
    "q16": f"""SELECT channel, '2026-01-01', max(substr(date_time, 12, 5)), {ALL_COUNTS}
               FROM bid GROUP BY channel""",
    "q17": f"""SELECT auction, '2026-01-01', {COUNTS}, min(price), max(price), avg(price),
               sum(price) FROM bid GROUP BY auction""",
    "q18": """SELECT auction, bidder, price, channel, url, date_time, extra FROM bid WHERE ms =
              (SELECT max(ms) FROM bid AS b WHERE b.bidder = bid.bidder
               AND b.auction = bid.auction)""",
    "q19": """SELECT * FROM (SELECT auction, bidder, price, channel, url, date_time, extra,
              row_number() OVER (PARTITION BY auction ORDER BY price DESC, ms) AS place FROM bid)
              WHERE place <= 10""",
    "q20": """SELECT auction, bidder, price, channel, url, bid.date_time, item_name, initial_bid,
              seller, category FROM bid JOIN auction ON auction = id WHERE category = 10""",
    "q21": """SELECT auction, bidder, price, channel, channel_id(channel, url) FROM bid
              WHERE channel_id(channel, url) IS NOT NULL""",
    "q22": """SELECT auction, bidder, price, channel, part(url, 3), part(url, 4), part(url, 5)
              FROM bid""",
}


def run(directory, query, *options):
    (directory / "job.sql").write_text(TABLES + query)
    done = subprocess.run(
        [BINARY, "stream", "run", *options, "job.sql"],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert done.returncode == 0 and done.stderr == "", done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def milliseconds(text):
    clock, _, rest = text[11:].partition(".")
    hours, minutes, seconds = map(int, clock.split(":"))
    return START + ((hours * 60 + minutes) * 60 + seconds) * 1000 + int((rest + "000")[:3])


def stamp(time):
    """Formats a time like the engine's JSON output, without trailing zeros."""
    seconds, rest = divmod(time - START, 1000)
    text = f"2026-01-01 {seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
    if time < START:
        text = f"2025-12-31 23:59:{seconds % 60:02}"
    return text + (f".{rest:03}".rstrip("0") if rest else "")


def channel_id(channel, url):
    known = {"apple": "0", "google": "1", "facebook": "2", "baidu": "3"}
    found = re.search("(&|^)channel_id=([^&]*)", url)
    return known.get(channel.lower()) or (found and found[2])


@pytest.fixture(scope="module")
def auctions(tmp_path_factory):
    """A SQLite database with all events of the generator."""
    directory = tmp_path_factory.mktemp("nexmark")
    database = sqlite3.connect(":memory:")
    database.create_function("stamp", 1, stamp)
    database.create_function("channel_id", 2, channel_id)
    database.create_function("part", 2, lambda url, i: (url.split("/") + [""] * 5)[i])
    for table, share in {"person": 1, "auction": 3, "bid": 46}.items():
        events = run(directory, f"SELECT * FROM {table}")
        assert len(events) == EVENTS * share // 50
        for event in events:
            event["ms"] = milliseconds(event["date_time"])
            if table == "auction":
                event["expires_ms"] = milliseconds(event["expires"])
        columns = list(events[0])
        database.execute(f"CREATE TABLE {table} ({', '.join(columns)})")
        database.executemany(
            f"INSERT INTO {table} VALUES ({', '.join('?' * len(columns))})",
            [tuple(event.values()) for event in events],
        )
    for index in ("bid(auction, bidder)", "bid(ms)", "bid(ms / 10000, price)", "auction(seller)"):
        database.execute(f'CREATE INDEX "{index}" ON {index}')
    return database


def same(rows):
    return sorted(
        tuple(round(value, 3) if isinstance(value, float) else value for value in row)
        for row in rows
    )


@pytest.mark.parametrize("name", ORACLE)
def test_query_results_match_sqlite(name, tmp_path, auctions):
    expected = same(auctions.execute(ORACLE[name]).fetchall())
    assert expected
    found = run(tmp_path, (NEXMARK / f"{name}.sql").read_text())
    assert same(row.values() for row in found) == expected


@pytest.mark.parametrize("name", ["q3", "q5", "q8", "q11", "q14", "q15", "q18"])
def test_results_are_the_same_on_several_threads(name, tmp_path, auctions):
    found = run(tmp_path, (NEXMARK / f"{name}.sql").read_text(), "--parallel", "3")
    assert same(row.values() for row in found) == same(auctions.execute(ORACLE[name]).fetchall())
