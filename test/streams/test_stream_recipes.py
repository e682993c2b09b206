# SPDX-License-Identifier: Apache-2.0
"""Well-known stream processing recipes must emit their rows while the input is still open. The
expected rows come from DuckDB, which runs each recipe on ordinary tables."""

import json
import os
import random
import subprocess
import time

from stream_engine import ENGINE, NEEDS_ENGINE, current_rows
from stream_recipes import ARROYO, COOKBOOK

pytestmark = NEEDS_ENGINE

COLUMNS = (
    "kind VARCHAR, id BIGINT, customer BIGINT, item VARCHAR, amount BIGINT, note VARCHAR, "
    "tags VARCHAR[], t TIMESTAMP"
)
STREAMS = f"""
CREATE TABLE events ({COLUMNS}) WITH (connector = 'stdin', watermark = 't - INTERVAL 5 SECOND');
CREATE TABLE arrivals (id BIGINT, came TIMESTAMP AS (_arrival))
  WITH (connector = 'file', path = 'arrivals', watermark = 'came');
CREATE TABLE customers (id BIGINT PRIMARY KEY, city VARCHAR, age BIGINT)
  WITH (connector = 'file', path = 'changes.json', format = 'debezium');
"""
TABLES = f"""
CREATE TABLE events ({COLUMNS});
COPY events FROM 'events.json';
CREATE TABLE customers AS FROM 'customers.json';
"""
SHARED = """
CREATE VIEW orders AS SELECT * EXCLUDE (kind) FROM events WHERE kind = 'order';
CREATE VIEW payments AS SELECT id, customer, amount, t FROM events WHERE kind = 'payment';
CREATE VIEW prices AS SELECT item, amount, t FROM events WHERE kind = 'price';
CREATE TABLE tags AS FROM (VALUES ('a', 'gift'), ('b', 'urgent')) AS t(tag, meaning);
CREATE FUNCTION with_tax(amount BIGINT) RETURNS BIGINT LANGUAGE python AS $$
def with_tax(amount):
    return amount * 119 // 100
$$;
"""


def lines_of(rows):
    return "".join(json.dumps(row) + "\n" for row in rows)


def make_events():
    """Five minutes of slightly out-of-order events. The second-to-last closes all windows, and the
    last is late."""
    events = []
    for tick in range(600):
        kind = random.choice(["order"] * 3 + ["payment", "price"])
        events.append(
            {
                "kind": kind,
                "id": tick - random.randrange(60) * (kind == "payment"),
                "customer": random.randrange(12),
                "item": random.choice(["tea", "jam", "oil", "rye"]),
                "amount": random.randrange(100),
                "note": f"{random.choice(['web', 'app'])}/{tick}",
                "tags": random.sample("abc", random.randrange(3)),
                "t": f"2020-01-01 10:{tick // 120:02}:{tick % 120 / 2:04.1f}",
            }
        )
    order = {id(event): tick + random.randrange(8) for tick, event in enumerate(events)}
    events.sort(key=lambda event: order[id(event)])
    return events + [{"t": "2021-01-01 00:00:00"}, {"id": -1, "t": "2019-01-01 00:00:00"}]


def make_changes():
    rows, changes = {}, []
    for _ in range(60):
        key = random.randrange(12)
        before = rows.pop(key, None)
        if before is None or random.random() < 0.8:
            rows[key] = {"id": key, "city": random.choice("xyz"), "age": random.randrange(20, 40)}
        operation = "c" if before is None else "u" if key in rows else "d"
        changes.append({"op": operation, "before": before, "after": rows.get(key)})
    return changes, rows.values()


def script_of(recipes, prefix, version):
    """Returns a script that writes each result row as one string."""
    script = ""
    for number, recipe in enumerate(recipes.values()):
        *views, query = (recipe if isinstance(recipe, str) else recipe[version]).split(";")
        script += "".join(f"{view};\n" for view in views) + (
            f"CREATE TABLE {prefix}{number} (row VARCHAR) WITH (connector = 'file', "
            f"path = '{prefix}{number}');\n"
            f"INSERT INTO {prefix}{number} SELECT row(*COLUMNS(*))::VARCHAR FROM ({query});\n"
        )
    return script


def rows_in(path):
    text = path.read_text() if path.exists() else ""
    return current_rows(text[: text.rfind("\n") + 1].splitlines())


def test_each_recipe_gives_correct_results_while_its_input_is_open(tmp_path):
    assert (len(COOKBOOK), len(ARROYO)) == (31, 30)
    recipes = {name: recipe for name, recipe in (COOKBOOK | ARROYO).items() if recipe}
    events = make_events()
    changes, customers = make_changes()
    for name, rows in {"events": events, "changes": changes, "customers": customers}.items():
        (tmp_path / f"{name}.json").write_text(lines_of(rows))
    (tmp_path / "batch.sql").write_text(TABLES + SHARED + script_of(recipes, "batch", 1))
    subprocess.run([ENGINE, "run", "batch.sql"], cwd=tmp_path, check=True, timeout=300)
    expected = [rows_in(tmp_path / f"batch{number}") for number in range(len(recipes))]
    assert all(expected)

    os.mkfifo(tmp_path / "arrivals")
    (tmp_path / "live.sql").write_text(STREAMS + SHARED + script_of(recipes, "live", 0))
    with (
        open(os.open(tmp_path / "arrivals", os.O_RDWR), "w", encoding="utf-8") as arrivals,
        subprocess.Popen(
            [ENGINE, "run", "live.sql"], cwd=tmp_path, stdin=subprocess.PIPE, text=True
        ) as job,
    ):
        try:
            arrivals.write(lines_of(one for one in events if one.get("kind") == "order"))
            arrivals.flush()
            job.stdin.write(lines_of(events))
            job.stdin.flush()
            deadline = time.monotonic() + 120
            while wrong := [
                name
                for number, name in enumerate(recipes)
                if rows_in(tmp_path / f"live{number}") != expected[number]
            ]:
                assert job.poll() is None and time.monotonic() < deadline, wrong
                time.sleep(0.2)
        finally:
            job.kill()
    print(f"{len(recipes)} of 61 recipes are live and right")
