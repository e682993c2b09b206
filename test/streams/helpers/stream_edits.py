# SPDX-License-Identifier: Apache-2.0
"""A job with state, the edits that it must survive, and its expected output."""

import datetime

from quorate import streams

EDITS = [
    "body",
    "on_timer",
    "field",
    "column",
    "Python before",
    "SQL before",
    "map after",
    "filter after",
    "second sink",
    "renamed sink",
]


def count(row, context):
    context.state["n"] = context.state.get("n", 0) + row["amount"]
    yield {"card": context.key, "n": context.state["n"]}


def count_again(row, context):
    context.state["n"] = row["amount"] + context.state.get("n", 0)
    return [{"card": context.key, "n": context.state["n"]}]


def edited_job(kind, name, edits):
    job = streams.Job("cards")
    columns = {
        "card": str,
        **({"shops": "VARCHAR[]"} if "field" in edits else {}),
        "amount": int,
        "at": datetime.datetime,
    }
    rows = source = job.source("payments", columns, time="at", connector="stream")
    if "Python before" in edits:
        rows = rows.filter(lambda row: row["amount"] > 0)
    if "SQL before" in edits:
        rows = rows.filter("amount > 0")
    named = {"name": name} if name else {}
    if kind == "process":
        rows = rows.key_by("card").process(
            count_again if "body" in edits else count,
            {"card": str, "n": int},
            on_timer=(lambda context: None) if "on_timer" in edits else None,
            **named,
        )
    elif kind == "join":
        rows = rows.join(source, "card", within=3, **named)
    else:
        keyed = rows.key_by("card")
        keyed = keyed.window(streams.tumble(4)) if kind != "total" else keyed
        rows = keyed.aggregate(
            n=streams.sum("amount")
            if kind != "apply"
            else streams.apply(lambda group: sum(row["amount"] for row in group), int),
            **named,
        )
    if "column" in edits:
        rows = rows.map(lambda row: {**row, "why": None}, {**rows.columns, "why": str})
    if "map after" in edits:
        rows = rows.map(lambda row: row)
    if "filter after" in edits:
        rows = rows.filter("card IS NOT NULL")
    if "second sink" in edits:
        rows.sink("copy", connector="stream")
    rows.sink("results" if "renamed sink" in edits else "out", connector="stream", stream="out")
    return job


def expected_rows(kind, last):
    """Event n has the amount n and the time n."""
    if kind == "process":
        return [(n * (n + 1) // 2,) for n in range(1, last)]
    if kind == "join":
        return [(a, b) for a in range(1, last + 1) for b in range(1, last + 1) if abs(a - b) <= 3]
    if kind == "total":
        return [(last * (last + 1) // 2,)]
    return [(sum(range(begin, begin + 4)),) for begin in range(0, last - 3, 4)]
