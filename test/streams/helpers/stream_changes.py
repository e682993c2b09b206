# SPDX-License-Identifier: Apache-2.0
"""Random changes of a table, as the input of a job."""

import json
import random
import sqlite3


def change_events(count):
    """Records random changes with SQLite triggers. Returns the events and the final table."""
    database, chance = sqlite3.connect(":memory:"), random.Random(count)
    database.execute("CREATE TABLE t (id, shop, amount, PRIMARY KEY (id, shop))")
    database.execute("CREATE TABLE log (event)")
    row = "json_object('id', {0}.id, 'shop', {0}.shop, 'amount', {0}.amount)".format
    for verb, op, before, after in (
        ("INSERT", "c", "NULL", row("new")),
        ("UPDATE", "u", row("old"), row("new")),
        ("DELETE", "d", row("old"), "NULL"),
    ):
        database.execute(f"""CREATE TRIGGER on_{op} AFTER {verb} ON t BEGIN INSERT INTO log VALUES
            (json_object('before', {before}, 'after', {after}, 'op', '{op}')); END""")
    for _ in range(count):
        database.execute(
            chance.choice(
                [
                    "INSERT OR IGNORE INTO t VALUES (:id, :shop, :n)",
                    "UPDATE t SET amount = nullif(:n, 7) WHERE id = :id",
                    "UPDATE OR IGNORE t SET id = :n WHERE id = :id AND shop = :shop",
                    "DELETE FROM t WHERE id = :id AND shop = :shop",
                ]
            ),
            {"id": chance.randrange(40), "shop": chance.choice('a"é'), "n": chance.randrange(40)},
        )
    return (
        [json.loads(event) for (event,) in database.execute("SELECT * FROM log")],
        sorted(database.execute("SELECT * FROM t"), key=str),
    )


def upserts_of(events):
    """Converts the events to (key, row) pairs. A deletion has no row."""
    for event in events:
        old, new = [
            row and {"id": row["id"], "shop": row["shop"]}
            for row in (event["before"], event["after"])
        ]
        if old and old != new:
            yield old, None
        if new:
            yield new, event["after"]


CHANGING = """CREATE TABLE t (id BIGINT, shop VARCHAR, amount BIGINT, PRIMARY KEY (id, shop))
  WITH ({}); SELECT * FROM t;"""


def table_after(done):
    assert done.returncode == 0, done.stderr
    table = {}
    for row in map(json.loads, done.stdout.splitlines()):
        table[row["id"], row["shop"]] = row
    return sorted(
        ((*key, row["amount"]) for key, row in table.items() if not row.get("_deleted")), key=str
    )
