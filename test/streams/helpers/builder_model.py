# SPDX-License-Identifier: Apache-2.0
"""The steps of quorate.streams in plain Python, over a list of rows, with on_error="skip"."""

import collections
import contextlib
import datetime
import functools
import sqlite3
import statistics

AGGREGATES = {"sum": sum, "min": min, "max": max, "avg": statistics.fmean}


def time_of(millis):
    return datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=millis)


def holds_in_sql(condition, row):
    numbers = {name: value for name, value in row.items() if isinstance(value, int | None)}
    columns = ", ".join(f":{name} AS {name}" for name in numbers)
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        return database.execute(f"SELECT {columns} WHERE {condition}", numbers).fetchall() != []


class Stream:
    """`events` are pairs of an event time in milliseconds and a row."""

    def __init__(self, events):
        self.events = list(events)

    def flat_map(self, function):
        made = []
        for millis, row in self.events:
            with contextlib.suppress(ArithmeticError, TypeError):
                made += [(millis, one) for one in function(row)]
        return Stream(made)

    def map(self, function, columns=None):
        return self.flat_map(lambda row: [dict.fromkeys(columns or row) | function(row)])

    def filter(self, condition):
        if isinstance(condition, str):
            condition = functools.partial(holds_in_sql, condition)
        return self.flat_map(lambda row: [row] if condition(row) else [])

    def union(self, other):
        return Stream(self.events + other.events)

    def join(self, other, on, within):
        return Stream(
            (millis, left | {f"{one}_right": right[one] for one in right if one != on})
            for millis, left in self.events
            for other_millis, right in other.events
            if left[on] is not None
            and left[on] == right[on]
            and abs(millis - other_millis) <= 1000 * within
        )

    def key_by(self, *keys, kind=str):
        if callable(keys[0]):
            return self.map(lambda row: {"key": kind(keys[0](row))} | row).key_by("key")
        groups = collections.defaultdict(list)
        for millis, row in sorted(self.events, key=lambda event: event[0]):
            groups[tuple((name, row[name]) for name in keys)].append((millis, row))
        return KeyedStream((dict(key), events) for key, events in groups.items())

    def counts(self):
        """Returns how often each row occurs, with its values as a JSON sink writes them."""

        def written(value):
            if not isinstance(value, datetime.datetime):
                return value
            return value.isoformat(" ", "microseconds").rstrip("0").rstrip(".")

        return collections.Counter(tuple(map(written, row.values())) for _, row in self.events)


def bounds_of(window, times):
    """Returns the start and the end of each window that contains one of the sorted times."""
    slide, size = 1000 * window.lengths[0], 1000 * window.lengths[-1]
    if window.function != "session":
        return {
            (begin, begin + size)
            for millis in times
            for begin in range(millis - millis % slide, millis - size, -slide)
        }
    sessions = []
    for millis in times:
        begin = sessions.pop()[0] if sessions and millis <= sessions[-1][1] else millis
        sessions.append((begin, millis + size))
    return sessions


def value_of(aggregate, rows):
    if callable(aggregate.function):
        return aggregate.function(rows)
    if aggregate.function == "count":
        return len(rows)
    values = [row[aggregate.column] for row in rows if row[aggregate.column] is not None]
    return AGGREGATES[aggregate.function](values) if values else None


class KeyedStream:
    """`groups` are pairs of the key columns and their events."""

    def __init__(self, groups):
        self.groups = list(groups)

    def window(self, window):
        return KeyedStream(
            (
                key | {"window_start": time_of(begin), "window_end": time_of(end)},
                [event for event in events if begin <= event[0] < end],
            )
            for key, events in self.groups
            for begin, end in bounds_of(window, [millis for millis, _ in events])
        )

    def aggregate(self, **aggregates):
        return self.map_groups(
            lambda rows: {name: value_of(one, rows) for name, one in aggregates.items()}
        )

    def reduce(self, function):
        return self.map_groups(lambda rows: functools.reduce(function, rows))

    def map_groups(self, function):
        return Stream(
            (None, key | function([row for _, row in events])) for key, events in self.groups
        )
