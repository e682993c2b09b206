# SPDX-License-Identifier: Apache-2.0
"""Joins with the row that a changing table had at the time of an event."""

import collections
import datetime
import json
import random
import subprocess

import pytest

from stream_engine import ENGINE, NEEDS_ENGINE, rows, run

pytestmark = NEEDS_ENGINE

PRICES = """CREATE TABLE prices (item INT PRIMARY KEY, price BIGINT, since TIMESTAMP)
              WITH (connector = 'file', path = 'prices', watermark = 'since', {});"""
ORDERS = """CREATE TABLE orders (id BIGINT, item BIGINT, t TIMESTAMP)
              WITH (connector = 'generator', rows = 3000, rows_per_second = {}, watermark = 't',
                    values = 'n, n % 7, epoch_ms(n * 10)');"""
DEBEZIUM = "format = 'debezium', timestamps = 'ms'"
AS_OF = "prices FOR SYSTEM_TIME AS OF o.t AS p ON o.item = p.item"
FORMS = {
    "ms": lambda time: time,
    "s": lambda time: time / 1000,
    "us": lambda time: time * 1000,
    "zoned": lambda time: datetime.datetime.fromtimestamp(time / 1000, datetime.UTC).isoformat(),
}


def write(directory, lines):
    (directory / "prices").write_text("".join(json.dumps(line) + "\n" for line in lines))


def make_changes(directory, form="ms"):
    """Returns the price at each order. Many changes of a key have the same time."""
    chance, table, lines, changes = random.Random(1), {}, [], []
    for time in sorted(chance.randrange(600) * 50 for _ in range(2500)):
        item = chance.randrange(6)
        before = table.pop(item, None)
        if before is None or chance.random() < 0.7:
            table[item] = {"item": item, "price": len(lines), "since": FORMS[form](time)}
        lines.append(
            {
                "op": "u" if item in table else "d",
                "before": before,
                "after": table.get(item),
                "source": {"ts_ms": time},
            }
        )
        changes.append((time, item, table.get(item, {}).get("price")))
    write(directory, lines)
    prices, expected = {}, {}
    for order in range(3000):
        while changes and changes[0][0] <= order * 10:
            _, item, prices[item] = changes.pop(0)
        expected[order] = prices.get(order % 7)
    return expected


@pytest.mark.parametrize(
    "form, join, is_kept",
    [
        ("ms", f"JOIN {AS_OF}", lambda price: price is not None),
        ("zoned", f"JOIN {AS_OF} WHERE price % 2 = 1", lambda price: (price or 0) % 2),
        ("s", f"JOIN {AS_OF} AND price % 2 = 0", lambda price: price is not None and not price % 2),
        ("ms", f"JOIN {AS_OF} AND price >= o.id - o.id + 900", lambda price: (price or 0) >= 900),
        ("us", "ASOF LEFT JOIN prices p ON o.item = p.item AND o.t >= since", lambda price: True),
        (
            "ms",
            "LEFT JOIN prices for system_time as of t on o.item = prices.item",
            lambda price: True,
        ),
    ],
)
def test_an_event_joins_the_row_version_that_was_valid_at_its_time(tmp_path, form, join, is_kept):
    expected = make_changes(tmp_path, form)
    found = rows(
        run(
            tmp_path,
            PRICES.format(DEBEZIUM.replace("'ms'", f"'{form}'"))
            + ORDERS.format(0)
            + f"SELECT id, price FROM orders o {join};",
        )
    )
    assert sorted(found) == [(order, price) for order, price in expected.items() if is_kept(price)]


@pytest.mark.parametrize(
    "left, key, first",
    [("(FROM orders ORDER BY id DESC LIMIT 900)", "p.item", 2100), ("orders", "abs(p.item)", 0)],
)
def test_a_temporal_join_that_emits_retractions_has_the_correct_final_result(
    tmp_path, left, key, first
):
    expected, found = make_changes(tmp_path), collections.Counter()
    right = AS_OF.replace("p.item", key)
    done = run(
        tmp_path,
        PRICES.format(DEBEZIUM)
        + ORDERS.format(10_000)
        + f"SELECT id, price FROM {left} o LEFT JOIN {right};",
    )
    assert done.returncode == 0, done.stderr
    for row in map(json.loads, done.stdout.splitlines()):
        found[row["id"], row["price"]] += -1 if row.get("_deleted") else 1
    assert found == collections.Counter(list(expected.items())[first:])


def test_a_temporal_join_on_a_non_key_column_returns_all_matching_rows(tmp_path):
    write(
        tmp_path,
        [
            {"item": item, "price": price, "since": since}
            for item, price, since in [(0, 1, 0), (1, 1, 50), (0, 9, 100), (1, 9, 200)]
        ],
    )
    query = (
        PRICES.format("changes = 'upsert', timestamps = 'ms'")
        + ORDERS.format(0)
        + "SELECT id FROM orders o {} o.item = price;"
    )
    found = rows(run(tmp_path, query.format("JOIN prices FOR SYSTEM_TIME AS OF t ON")))
    assert sorted(found) == [(1,), (8,), (8,), (15,)]
    assert "PRIMARY KEY" in run(tmp_path, query.format("ASOF JOIN prices ON t >= since AND")).stderr


@pytest.mark.parametrize("parallel", ["1", "2"])
def test_a_temporal_join_stays_correct_despite_kills_and_short_retention(tmp_path, parallel):
    expected = make_changes(tmp_path)
    (tmp_path / "job.sql").write_text(
        PRICES.format(DEBEZIUM + ", keep = '1 second'")
        + ORDERS.format(2000)
        + f"""
        CREATE VIEW priced AS SELECT id, price FROM orders o LEFT JOIN {AS_OF} AND price % 3 > 0;
        CREATE MATERIALIZED VIEW out WITH (connector = 'file', path = 'out') AS FROM priced;"""
    )
    for seconds in (0.6, 0.9, 120):
        try:
            subprocess.run(
                [
                    ENGINE,
                    "run",
                    "--checkpoints",
                    "state",
                    "--interval",
                    "20",
                    "--parallel",
                    parallel,
                    "job.sql",
                ],
                cwd=tmp_path,
                timeout=seconds,
                check=True,
            )
        except subprocess.TimeoutExpired:
            continue
    found = [tuple(json.loads(line).values()) for line in (tmp_path / "out").read_text().split()]
    assert sorted(found) == [
        (order, price if price and price % 3 else None) for order, price in expected.items()
    ]


def test_a_change_with_an_earlier_time_still_replaces_the_row(tmp_path):
    write(
        tmp_path,
        [
            {"item": 0, "price": 1, "since": 100},
            {"item": 0, "price": 2, "since": 50},
            {"item": 0, "since": 200, "_deleted": True},
            {"item": 0, "_deleted": True},
        ],
    )
    assert rows(
        run(
            tmp_path,
            PRICES.format("changes = 'upsert', timestamps = 'ms'")
            + ORDERS.format(0)
            + f"SELECT id, price, epoch_ms(since) FROM orders o JOIN {AS_OF};",
        )
    ) == [(14, 2, 50)]


def test_a_temporal_join_by_arrival_time_does_not_match_deleted_rows(tmp_path):
    write(
        tmp_path, [{"item": 0, "price": 1}, {"item": 1, "price": 2}, {"item": 0, "_deleted": True}]
    )
    found = rows(
        run(
            tmp_path,
            """
      CREATE TABLE prices (item INT PRIMARY KEY, price BIGINT, since AS (_arrival))
        WITH (connector = 'file', path = 'prices', watermark = 'since', changes = 'upsert');"""
            + ORDERS.format(0).replace("epoch_ms(n * 10)", "DATE ''2200-01-01''")
            + f"""
      CREATE TABLE out (price BIGINT) WITH (connector = 'stdout');
      INSERT INTO out WITH priced AS (SELECT price FROM orders o JOIN {AS_OF}) FROM priced;""",
        )
    )
    assert found == [(2,)] * 429


@pytest.mark.parametrize(
    "options, change, join, said",
    [
        ("", {"item": 0, "_deleted": True}, AS_OF, "no timestamp of its own"),
        ("", {"item": 0, "since": 5, "_deleted": True}, AS_OF, "no timestamp of its own"),
        ("", {"item": 1}, AS_OF, "no timestamp of its own"),
        ("", {"item": 1}, AS_OF + " AND random() < price", "each column of the PRIMARY KEY"),
        ("", {"item": 1}, AS_OF.replace("o.t", "now()"), "the event time of the left table"),
        ("", {"item": 1}, AS_OF.replace("prices", "orders"), "needs a changing table"),
        ("watermark = 'since', ", {"item": 1}, AS_OF, "needs a changing table"),
    ],
)
def test_a_join_without_a_defined_result_is_refused(tmp_path, options, change, join, said):
    write(tmp_path, [{"item": 0, "price": 1, "since": 5}, change])
    done = run(
        tmp_path,
        PRICES.format("changes = 'upsert', timestamps = 'ms'").replace(options, "")
        + ORDERS.format(0)
        + f"SELECT id FROM orders o JOIN {join};",
    )
    assert done.returncode == 1 and said in done.stderr, done.stderr
