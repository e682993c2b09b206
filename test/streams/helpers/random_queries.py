# SPDX-License-Identifier: Apache-2.0
"""Random queries over random events, each with the rows that SQLite computes in one batch.

A query is a chain of steps. Each step is written twice: as a view or CTE for the stream engine, and
as a table in SQLite, where times are milliseconds. All steps have the integers k and v, and some of
the columns t, window_start, window_end, old_start and old_end.

The events of a and b are out of order, but never late. Some events of `tardy` are late, and the
SQLite query omits them. The table `changing` has upserts and deletions.

The events come from generators, or from queues with partitions. A queue does not end, so its last
messages have a much later time, and a view leaves them out.
"""

import collections
import json
import random
import sqlite3

EVENTS = 30
DISORDER_MS = 2000
ROWS_MAX = 200  # a larger step is not joined or windowed again
LAST_KEY = 99
WINDOW = ["window_start", "window_end"]

# `is_timely`: t is still an event time, as session windows require.
Step = collections.namedtuple("Step", "name times is_timely", defaults=[False])


def listed(*parts):
    return ", ".join(name for part in parts for name in part)


def floor(time, length):
    return f"({time} - ({time} % {length} + {length}) % {length})"


def interval(length):
    return f"INTERVAL ({length}) MILLISECOND"


class Events:
    """`tables` declares them for the stream engine, and `batch` has them in SQLite. With
    partitions, `queues` has the messages that the caller must send to each queue."""

    BEGINS = [-9000, 1_700_000_000_000]

    def __init__(self, seed, rate, has_late, partitions=0):
        self.chance = random.Random(seed)
        self.seed, self.rate, self.partitions, self.queues = seed, rate, partitions, {}
        self.batch = sqlite3.connect(":memory:")
        self.steps = 0
        begin = self.chance.choice(self.BEGINS)
        self.tables = ""
        for name in ("events_a", "events_b", "tardy"):
            disorder = 4 * DISORDER_MS if name == "tardy" and has_late else DISORDER_MS
            events = self.make(name, begin, disorder)
            self.tables += self.table(name, events, "")
            if name != "tardy":
                self.tables += self.table(
                    name.replace("events", "kept"), events, "keep = '3 seconds', "
                )
        fixed = (
            "CREATE TABLE fixed AS SELECT 0 AS k, 5 AS v UNION ALL SELECT 1, 6 "
            "UNION ALL SELECT 1, 7;\n"
        )
        self.batch.execute(fixed)
        self.changes = self.make_changes()
        self.tables += fixed + (
            "CREATE TABLE changing (id BIGINT PRIMARY KEY, k BIGINT, v BIGINT) "
            "WITH (connector = 'file', path = 'changes.json', format = 'debezium');\n"
        )

    def values(self):
        return self.chance.choice([0, 1, 2, 3, None]), self.chance.choice([*range(9), None])

    def make(self, name, begin, disorder):
        """Times are unique, so that an ASOF join has only one result."""
        times = [begin + 500 * tick for tick in self.chance.sample(range(2 * EVENTS), EVENTS)]
        times.sort(key=lambda time: time + self.chance.randrange(disorder))
        events = [(*self.values(), time) for time in times]
        self.batch.execute(f"CREATE TABLE {name} (k, v, t, watermark)")
        self.batch.executemany(
            f"INSERT INTO {name} VALUES (?, ?, ?, ?)",
            [(*event, max(times[: i + 1]) - DISORDER_MS) for i, event in enumerate(events)],
        )
        return events

    def make_changes(self):
        rows, lines = {}, []
        for _ in range(EVENTS):
            key = self.chance.randrange(12)
            before = rows.pop(key, None)
            if before is None or self.chance.random() < 0.7:
                rows[key] = dict(zip(["id", "k", "v"], (key, *self.values())))
            operation = "c" if before is None else "u" if key in rows else "d"
            lines.append(json.dumps({"op": operation, "before": before, "after": rows.get(key)}))
        self.batch.execute("CREATE TABLE changing (k, v)")
        self.batch.executemany("INSERT INTO changing VALUES (:k, :v)", rows.values())
        return "\n".join(lines) + "\n"

    def table(self, name, events, options):
        columns = (
            f"(k BIGINT, v BIGINT, t TIMESTAMP) WITH ({options}"
            f"watermark = 't - INTERVAL {DISORDER_MS} MILLISECOND',\n"
        )
        if self.partitions:
            queue = f"{name}_{self.seed}"
            self.queues[queue] = self.batches(events)
            return (
                f"CREATE TABLE {queue} {columns}  {self.source(queue)}, timestamps = 'ms');\n"
                f"CREATE VIEW {name} AS FROM {queue} WHERE k IS DISTINCT FROM {LAST_KEY};\n"
            )
        k, v, t = (str(list(column)).replace("None", "NULL") + "[n + 1]" for column in zip(*events))
        return (
            f"CREATE TABLE {name} {columns}"
            f"  connector = 'generator', rows = {EVENTS}, rows_per_second = {self.rate},\n"
            f"  values = '{k},\n  {v},\n  epoch_ms({t})');\n"
        )

    def source(self, _):
        return "connector = 'queue'"

    def sink(self, name):
        return f"connector = 'file', path = '{name}'"

    def batches(self, events):
        """Batches are assigned round-robin, so large batches make a partition lag."""
        cuts = sorted(self.chance.sample(range(1, EVENTS), self.chance.choice([1, 3, 10, 29])))
        batches = [events[begin:end] for begin, end in zip([0, *cuts], [*cuts, EVENTS])]
        batches += [[(LAST_KEY, 0, events[0][2] + 3_600_000)]] * self.partitions
        return [[json.dumps(dict(zip("kvt", event))) for event in batch] for batch in batches]


class RandomQuery:
    """`script` writes into the file `name`, which must then have `rows`, in any order."""

    def __init__(self, events, name):
        self.events, self.chance, self.batch = events, events.chance, events.batch
        self.name = name
        self.steps = []
        self.may_forget = True  # no join needs an old row, other than the newest one of a key
        last = self.chain(self.chance.randint(1, 4))
        self.rows = self.batch.execute(
            f"SELECT {listed('kv', last.times)} FROM {last.name}"
        ).fetchall()
        for step, _ in self.steps:
            self.batch.execute(f"DROP TABLE {step}")
        self.script = self.query(last)
        if self.may_forget:
            self.script = self.script.replace("events_", "kept_")

    def query(self, last):
        types = listed(f"{one} BIGINT" for one in [*"kv", *last.times])
        table = f"CREATE TABLE {self.name} ({types}) WITH ({self.events.sink(self.name)});\n"
        insert = f"INSERT INTO {self.name} "
        if self.chance.random() < 0.3:
            head = "".join(f"CREATE VIEW {name} AS {text};\n" for name, text in self.steps) + insert
        else:
            head = insert + "WITH " + ",\n".join(f"{name} AS ({text})" for name, text in self.steps)
        columns = listed("kv", [f"epoch_ms({time})" for time in last.times])
        return f"{table}{head}\nSELECT {columns} FROM {last.name};\n"

    def add(self, text, times, batch_text=None, is_timely=False):
        self.events.steps += 1
        name = f"s{self.events.steps}"
        self.steps.append((name, text))
        self.batch.execute(f"CREATE TABLE {name} AS {batch_text or text}")
        return Step(name, times, is_timely and "t" in times)

    def stream(self):
        return Step(self.chance.choice(["events_a", "events_b"]), ["t"], True)

    def chain(self, length):
        step = self.chance.choice([self.stream] * 10 + [self.late, lambda: Step("changing", [])])()
        for _ in range(length):
            kinds = [
                self.filter,
                self.distinct,
                self.rank,
                self.group,
                self.group,
                self.top,
                self.chance.choice([self.rollup, self.limit, self.unnest, self.newest]),
            ]
            if self.batch.execute(f"SELECT count(*) FROM {step.name}").fetchone()[0] < ROWS_MAX:
                kinds += [self.join, self.join, self.set_operation, self.subquery]
                if "t" in step.times:
                    windows = [self.tumble, self.hop] + [self.session] * step.is_timely
                    kinds += [
                        self.as_of,
                        self.interval_join,
                        self.interval_join,
                        self.over,
                        self.over,
                    ] + windows * (2 if step.times == ["t"] else 1)
                elif set(WINDOW) & set(step.times):
                    kinds += [self.window_as_time] * 2
            step = self.chance.choice(kinds)(step)
        return step

    def some(self, columns):
        return [column for column in columns if self.chance.random() < 0.7]

    def keys(self, step):
        return self.some(["k", *(time for time in step.times if time != "t")]) or ["k"]

    def condition(self, step):
        by_time = [f"t >= {time}" for time in step.times if time != "t" and "t" in step.times]
        return self.chance.choice(["v > 2", "k <> 1", "k IS NULL OR v % 2 = 0", *by_time])

    def order(self, step, first):
        """Returns a total order: rows that tie in it are identical."""
        return listed(f"{one} NULLS LAST" for one in [first, "v", "k", *step.times])

    def late(self):
        size = self.chance.choice([2000, 4000])
        begin = floor("t", size)
        return self.add(
            f"SELECT k, sum(v)::BIGINT AS v, {listed(WINDOW)} "
            f"FROM tumble(tardy, t, {interval(size)}) GROUP BY ALL",
            WINDOW,
            f"SELECT k, sum(v) AS v, {begin} AS window_start, {begin} + {size} AS window_end "
            f"FROM tardy WHERE {begin} + {size} > watermark GROUP BY 1, 3",
        )

    def filter(self, step):
        times = self.some(step.times)
        return self.add(
            f"SELECT {listed('kv', times)} FROM {step.name} WHERE {self.condition(step)}",
            times,
            is_timely=step.is_timely,
        )

    def unnest(self, step):
        rest = listed("k", step.times)
        text = self.chance.choice(
            [
                f"SELECT unnest([v, k]) AS v, {rest} FROM {step.name}",
                f"SELECT w AS v, {rest} FROM {step.name}, unnest([v, k]) u(w)",
            ]
        )
        return self.add(
            text,
            step.times,
            " UNION ALL ".join(f"SELECT {one} AS v, {rest} FROM {step.name}" for one in "vk"),
            step.is_timely,
        )

    def distinct(self, step):
        times = self.some(step.times)
        return self.add(
            f"SELECT DISTINCT {listed(['k', 'v % 2 AS v'], times)} FROM {step.name}", times
        )

    def rank(self, step):
        function = self.chance.choice(["rank", "dense_rank", "row_number"])
        first = self.chance.choice(["v", "v DESC", *step.times[:1], *step.times[:1]])
        order = self.order(step, first) if function == "row_number" else f"{first} NULLS LAST"
        keys = self.chance.choice(["", *[f"PARTITION BY {listed(self.keys(step))}"] * 3])
        value, condition = self.chance.choice(
            [("v", "< 3"), ("v", "= 1"), ("place", "<= 2"), ("v", "> 1")]
        )
        return self.add(
            f"SELECT {listed(['k', f'{value} AS v'], step.times)} FROM (SELECT *, "
            f"{function}() OVER ({keys} ORDER BY {order}) AS place FROM {step.name}) "
            f"WHERE place {condition}",
            step.times,
        )

    def newest(self, step):
        columns, order = listed("kv", step.times), self.order(step, "v DESC")
        return self.add(
            f"SELECT DISTINCT ON (k) {columns} FROM {step.name} ORDER BY {order}",
            step.times,
            f"SELECT {columns} FROM (SELECT *, row_number() OVER (PARTITION BY k "
            f"ORDER BY {order}) AS place FROM {step.name}) WHERE place = 1",
        )

    def over(self, step):
        keys = self.chance.choice(["", "PARTITION BY k"])
        rows = f"{keys} ORDER BY t NULLS LAST, v NULLS LAST, k NULLS LAST"
        times = f"{keys} ORDER BY t NULLS LAST"
        calls = self.chance.choices(
            [
                f"lag(v) OVER ({rows})",
                f"lag(v, 3, 0) OVER ({rows})",
                f"lead(v) OVER ({rows})",
                f"sum(v) OVER ({rows} ROWS 2 PRECEDING)",
                f"count(*) OVER ({times})",
                f"max(v) OVER ({rows} ROWS BETWEEN 4 PRECEDING AND 2 PRECEDING)",
                f"sum(v) OVER ({times} RANGE {{}} PRECEDING)",
                f"row_number() OVER ({rows})",
                f"count(v) OVER ({times} RANGE BETWEEN {{}} PRECEDING AND CURRENT ROW)",
                "sum(v) OVER (PARTITION BY k)",
            ],
            k=self.chance.choice([1, 1, 2]),
        )
        # Two window functions could order tied rows differently.
        calls = calls[:1] + [call for call in calls[1:] if rows not in call]
        text = f"SELECT k, CAST({' + '.join(calls)} AS BIGINT) AS v, t FROM {step.name}"
        return self.add(text.replace("{}", interval(2500)), ["t"], text.replace("{}", "2500"))

    def top(self, step):
        limit = self.chance.choice(["1", "5", "12", "4 OFFSET 2"])
        first = self.chance.choice(["v DESC", "k", *step.times])
        return self.add(
            f"SELECT {listed('kv', step.times)} FROM {step.name} "
            f"ORDER BY {self.order(step, first)} LIMIT {limit}",
            step.times,
        )

    def limit(self, step):
        limit = self.chance.choice(["7", "20 OFFSET 5"])
        return self.add(
            f"SELECT 1 AS k, count(*) AS v FROM (SELECT * FROM {step.name} LIMIT {limit})", []
        )

    def group(self, step):
        keys = self.keys(step) if self.chance.random() < 0.85 else []
        functions = [
            ("count(*)",) * 2,
            ("sum(v)",) * 2,
            ("count(DISTINCT v)",) * 2,
            ("min(v) FILTER (WHERE v > 3)",) * 2,
            ("quantile_disc(v, 1)", "max(v)"),
            ("sum(DISTINCT v) FILTER (WHERE v < 7) + count(v)",) * 2,
            (
                "length(string_agg(v || ' and some text', ''))",
                "length(group_concat(v || ' and some text', ''))",
            ),
            ("list_max(list(v))", "max(v)"),
        ]
        functions += [
            (f"max(epoch_ms({time}) % 9973 + 9973)", f"max({time} % 9973 + 9973)")
            for time in step.times[-1:]
        ]
        times = [key for key in keys if key != "k"]
        key = "k" if "k" in keys else "count(k) % 4 AS k"
        having = self.chance.choice(["", "", " HAVING count(*) % 3 > 0"])
        groups = f"GROUP BY {listed(keys)}{having}" if keys else ""
        ours, theirs = (
            f"SELECT {listed([key, f'CAST({function} AS BIGINT) AS v'], times)} "
            f"FROM {step.name} {groups}"
            for function in self.chance.choice(functions)
        )
        return self.add(ours, times, theirs)

    def rollup(self, step):
        times = [key for key in self.keys(step) if key != "k"]
        select = f"SELECT {listed(['{} AS k', 'count(v) AS v'], times)} FROM {step.name} "
        return self.add(
            select.format("k") + f"GROUP BY {listed(times, ['ROLLUP (k)'])}",
            times,
            select.format("k")
            + f"GROUP BY {listed(times, 'k')} UNION ALL "
            + select.format("NULL")
            + (f"GROUP BY {listed(times)}" if times else ""),
        )

    def window_as_time(self, step):
        time = self.chance.choice([time for time in step.times if time in WINDOW])
        step = self.add(f"SELECT k, v, {time} AS t FROM {step.name}", ["t"])
        return self.chance.choice([self.tumble, self.hop, self.over])(step)

    def window(self, step, call, begin, end, rows="{}"):
        """The columns of an earlier window are renamed or replaced."""
        old = []
        if set(WINDOW) <= set(step.times) and self.chance.random() < 0.7:
            old = ["old_start", "old_end"]
            step = self.add(
                "SELECT k, v, t, window_start AS old_start, window_end AS old_end "
                f"FROM {step.name}",
                ["t", *old],
            )
        return self.add(
            f"SELECT {listed('kvt', WINDOW, old)} FROM {call.format(step.name)}",
            ["t", *WINDOW, *old],
            f"SELECT {listed('kvt', [f'{begin} AS window_start', f'{end} AS window_end'], old)} "
            f"FROM {rows.format(step.name)}",
        )

    def tumble(self, step):
        size = self.chance.choice([2000, 3000, 4000, 4000])
        return self.window(
            step,
            f"tumble({{}}, t, {interval(size)})",
            floor("t", size),
            f"{floor('t', size)} + {size}",
            "{} WHERE t IS NOT NULL",
        )

    def hop(self, step):
        slide, size = self.chance.choice([(2000, 4000), (2000, 6000), (1000, 3000)])
        shifts = " UNION ALL ".join(f"SELECT {shift} AS shift" for shift in range(0, size, slide))
        begin = f"{floor('t', slide)} - shift"
        return self.window(
            step,
            f"hop({{}}, t, {interval(slide)}, {interval(size)})",
            begin,
            f"{begin} + {size}",
            f"{{}}, ({shifts}) WHERE t IS NOT NULL",
        )

    def session(self, step):
        gap = self.chance.choice([1500, 3000])
        by_time = "OVER (PARTITION BY k ORDER BY t)"
        one = "OVER (PARTITION BY k, number)"
        rows = (
            f"(SELECT *, sum(is_first) {by_time} AS number FROM (SELECT *, "
            f"coalesce(t - lag(t) {by_time} > {gap}, 1) AS is_first FROM {{}}))"
        )
        return self.window(
            step,
            f"session({{}}, t, {interval(gap)}, k)",
            f"min(t) {one}",
            f"max(t) {one} + {gap}",
            rows,
        )

    def other(self):
        if self.chance.random() < 0.2:
            return Step("fixed", [])
        return self.chain(self.chance.choice([0, 0, 1, 2]))

    def join(self, step):
        other = self.chance.choice([self.other, self.other, lambda: self.group(step)])()
        common = [time for time in step.times if time in other.times]
        windows = [time for time in common if time != "t"]
        keys = self.some(windows or common) + self.some(["k"]) or ["k"]
        condition = " AND ".join(
            [f"x.{key} = y.{key}" for key in keys]
            + self.chance.choice([[], [], ["x.v <= y.v"], ["x.v + y.v > 4"]])
        )
        join = self.chance.choice(
            [
                "JOIN {} y ON",
                ", {} y WHERE",
                "LEFT JOIN {} y ON",
                "LEFT JOIN {} y ON",
                "RIGHT JOIN {} y ON",
                "FULL JOIN {} y ON",
            ]
        )
        side, times = self.chance.choice([("x", step.times), ("y", other.times)])
        self.may_forget = False
        return self.add(
            f"SELECT {self.pair(side, times)} FROM {step.name} x "
            f"{join.format(other.name)} {condition}",
            times,
        )

    @staticmethod
    def pair(side, times):
        return listed(
            ["x.k AS k", "coalesce(x.v, 9) + coalesce(y.v, 20) AS v"],
            [f"{side}.{time} AS {time}" for time in times],
        )

    def interval_join(self, step):
        other = self.stream().name
        lower = self.chance.choice([-3000, -500, 0, 1000])
        upper = lower + self.chance.choice([0, 1500, 4000])
        near = self.chance.choice(["", "x.k = y.k AND "]) + "y.t BETWEEN x.t + {} AND x.t + {}"
        side, times = self.chance.choice([("x", step.times), ("y", ["t"])])
        text = f"SELECT {self.pair(side, times)} FROM {step.name} x "
        if self.chance.random() < 0.3:
            times = step.times
            text = (
                f"SELECT {listed('kv', times)} FROM {step.name} x WHERE "
                f"{self.chance.choice(['', 'NOT'])} EXISTS "
                f"(SELECT 1 FROM {other} y WHERE {near})"
            )
        else:
            text += f"{self.chance.choice(['', 'LEFT', 'RIGHT', 'FULL'])} JOIN {other} y ON {near}"
        self.may_forget = False
        return self.add(
            text.format(interval(lower), interval(upper)), times, text.format(lower, upper)
        )

    def as_of(self, step):
        right = self.stream()
        right = self.add(f"SELECT k, v, t FROM {right.name} WHERE {self.condition(right)}", ["t"])
        comparison = self.chance.choice([">=", ">=", ">=", ">", ">", "<="])
        kind = self.chance.choice(["", "LEFT"])
        keys = self.chance.choice(["", "x.k = y.k AND ", "x.k % 2 = y.k % 2 AND "])
        matches = f"{keys}x.t {comparison} y.t"
        columns = listed(["x.k AS k", "y.v AS v"], [f"x.{time} AS {time}" for time in step.times])
        nearest = "max" if ">" in comparison else "min"
        return self.add(
            f"SELECT {columns} FROM {step.name} x ASOF {kind} JOIN {right.name} y ON {matches}",
            step.times,
            f"SELECT {columns} FROM {step.name} x {kind} JOIN {right.name} y ON y.t = "
            f"(SELECT {nearest}(y.t) FROM {right.name} y WHERE {matches})",
            step.is_timely and ">" in comparison,
        )

    def set_operation(self, step):
        other = self.other()
        times = [time for time in step.times if time in other.times]
        operation = self.chance.choice([" UNION ALL "] * 3 + [" UNION ", " EXCEPT ", " INTERSECT "])
        return self.add(
            operation.join(
                f"SELECT {listed('kv', times)} FROM {one.name}" for one in (step, other)
            ),
            times,
        )

    def subquery(self, step):
        other = self.other()
        same = " AND ".join(
            f"y.{key} = x.{key}"
            for key in self.some([time for time in step.times if time in other.times]) or ["k"]
        )
        rows = f"FROM {other.name} y WHERE {same}"
        condition = self.chance.choice(
            [
                f"v IN (SELECT v FROM {other.name})",
                f"v IN (SELECT y.v {rows})",
                f"k NOT IN (SELECT v FROM {other.name} WHERE v > 2 OR k = 1)",
                f"v NOT IN (SELECT y.v {rows})",
                f"v > (SELECT min(v) FROM {other.name})",
                f"NOT EXISTS (SELECT 1 {rows} AND y.v > x.v)",
                f"k = 1 OR EXISTS (SELECT 1 {rows})",
                f"v >= (SELECT count(*) {rows})",
                f"v < (SELECT max(y.v) FROM {other.name} y JOIN fixed z ON y.k = z.k WHERE {same})",
            ]
        )
        self.may_forget = False
        return self.add(
            f"SELECT {listed('kv', step.times)} FROM {step.name} x WHERE {condition}", step.times
        )
