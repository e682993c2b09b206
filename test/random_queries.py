# SPDX-License-Identifier: Apache-2.0
"""Random queries over random events, each with the rows that SQLite computes in one batch.

A query is a chain of steps. Each step is written twice: as a view or CTE for the stream engine, and
as a table in SQLite, where times are milliseconds. All steps have the integers k and v, and some of
the columns in TIMES. Events are out of order, but never late, so both results must be equal.
"""
import collections
import random
import sqlite3

EVENTS = 30
DISORDER_MS = 2000
ROWS_MAX = 400  # a larger step is not joined or windowed again
WINDOW = ["window_start", "window_end"]
TIMES = ["t", *WINDOW, "old_start", "old_end"]

Step = collections.namedtuple("Step", "name times")


def listed(*parts):
    return ", ".join(name for part in parts for name in part)


def floor(time, length):
    return f"({time} - ({time} % {length} + {length}) % {length})"


def interval(length):
    return f"INTERVAL {length} MILLISECOND"


class RandomQuery:
    """`script` is for the stream engine, and `rows` is what it must write, in any order."""

    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.batch = sqlite3.connect(":memory:")
        self.steps = []
        self.may_forget = True  # no join needs an old row, other than the newest one of a key
        begin = self.chance.choice([-9000, 1_700_000_000_000])
        events = {name: self.make_events(name, begin) for name in "ab"}
        self.fixed = self.add("SELECT 0 AS k, 5 AS v UNION ALL SELECT 1, 6 UNION ALL SELECT 1, 7",
                              [])
        last = self.chain(self.chance.randint(2, 4))
        self.rows = self.batch.execute(
            f"SELECT {listed('kv', last.times)} FROM {last.name}").fetchall()
        self.batch.close()
        self.script = "".join(self.table(*one) for one in events.items()) + self.query(last)

    def make_events(self, name, begin):
        """Times are unique, so that an ASOF join has only one result."""
        chance = self.chance
        times = [begin + 500 * tick for tick in chance.sample(range(2 * EVENTS), EVENTS)]
        times.sort(key=lambda time: time + chance.randrange(DISORDER_MS))
        events = [(chance.choice([0, 1, 2, 3, None]), chance.choice([*range(9), None]), time)
                  for time in times]
        self.batch.execute(f"CREATE TABLE {name} (k, v, t)")
        self.batch.executemany(f"INSERT INTO {name} VALUES (?, ?, ?)", events)
        return events

    def table(self, name, events):
        """At this rate each event is a batch of its own, so that time advances between them."""
        k, v, t = (str(list(column)).replace("None", "NULL") + "[n + 1]" for column in zip(*events))
        keep = "keep = '3 seconds', " if self.may_forget else ""
        return (f"CREATE TABLE {name} (k BIGINT, v BIGINT, t TIMESTAMP) WITH ({keep}"
                f"connector = 'generator', rows = {EVENTS}, rows_per_second = 1000,\n"
                f"  watermark = 't - {interval(DISORDER_MS)}',\n"
                f"  values = '{k},\n  {v},\n  epoch_ms({t})');\n")

    def query(self, last):
        columns = listed("kv", [f"epoch_ms({time}) AS {time}" for time in last.times])
        if self.chance.random() < 0.7:
            head = "".join(f"CREATE VIEW {name} AS {text};\n" for name, text in self.steps)
        else:
            head = "WITH " + ",\n".join(f"{name} AS ({text})" for name, text in self.steps) + "\n"
        return f"{head}SELECT {columns} FROM {last.name};\n"

    def add(self, text, times, batch_text=None):
        name = f"s{len(self.steps)}"
        self.steps.append((name, text))
        self.batch.execute(f"CREATE TABLE {name} AS {batch_text or text}")
        return Step(name, times)

    def chain(self, length):
        """Most chains begin with a window, because other steps tend to wait for the end."""
        step = Step(self.chance.choice("ab"), ["t"])
        windows = [self.tumble, self.hop, self.session]
        for _ in range(length):
            kinds = [self.filter, self.distinct, self.rank, self.group, self.group]
            if self.batch.execute(f"SELECT count(*) FROM {step.name}").fetchone()[0] < ROWS_MAX:
                kinds += [self.join, self.join, self.union]
                kinds += [self.subquery] if self.chance.random() < 0.3 else []
                if "t" in step.times:
                    kinds += [self.as_of] * 2 + windows * (12 if step.times == ["t"] else 1)
            step = self.chance.choice(kinds)(step)
        return step

    def some(self, columns):
        return [column for column in columns if self.chance.random() < 0.7]

    def keys(self, step):
        return self.some(["k", *(time for time in step.times if time != "t")]) or ["k"]

    def condition(self, step):
        by_time = [f"t >= {time}" for time in step.times if time != "t" and "t" in step.times]
        return self.chance.choice(["v > 2", "k <> 1", "k IS NULL OR v % 2 = 0", *by_time])

    def filter(self, step):
        times = self.some(step.times)
        return self.add(
            f"SELECT {listed('kv', times)} FROM {step.name} WHERE {self.condition(step)}", times)

    def distinct(self, step):
        times = self.some(step.times)
        return self.add(f"SELECT DISTINCT {listed(['k', 'v % 2 AS v'], times)} FROM {step.name}",
                        times)

    def rank(self, step):
        rank = f"rank() OVER (PARTITION BY {listed(self.keys(step))} ORDER BY v NULLS FIRST)"
        return self.add(f"SELECT {listed('kv', step.times)} FROM "
                        f"(SELECT *, {rank} AS place FROM {step.name}) WHERE place < 3", step.times)

    def group(self, step):
        keys = self.keys(step)
        functions = [("count(*)",) * 2, ("sum(v)",) * 2, ("count(DISTINCT v)",) * 2,
                     ("min(v) FILTER (WHERE v > 3)",) * 2, ("quantile_disc(v, 1)", "max(v)")]
        functions += [(f"max(epoch_ms({time}))", f"max({time})") for time in step.times[-1:]]
        times = [key for key in keys if key != "k"]
        key = "k" if "k" in keys else "count(k) AS k"
        ours, theirs = (f"SELECT {listed([key, f'CAST({function} AS BIGINT) AS v'], times)} "
                        f"FROM {step.name} GROUP BY {listed(keys)}"
                        for function in self.chance.choice(functions))
        return self.add(ours, times, theirs)

    def window(self, step, call, begin, end, rows="{}"):
        """The columns of an earlier window get other names, or are replaced."""
        old = []
        if set(WINDOW) <= set(step.times) and self.chance.random() < 0.7:
            old = ["old_start", "old_end"]
            step = self.add("SELECT k, v, t, window_start AS old_start, window_end AS old_end "
                            f"FROM {step.name}", ["t", *old])
        return self.add(
            f"SELECT {listed('kvt', WINDOW, old)} FROM {call.format(step.name)}",
            ["t", *WINDOW, *old],
            f"SELECT {listed('kvt', [f'{begin} AS window_start', f'{end} AS window_end'], old)} "
            f"FROM {rows.format(step.name)}")

    def tumble(self, step):
        size = self.chance.choice([2000, 3000, 4000, 4000])
        return self.window(step, f"tumble({{}}, t, {interval(size)})", floor("t", size),
                           f"{floor('t', size)} + {size}")

    def hop(self, step):
        slide, size = self.chance.choice([(2000, 4000), (2000, 6000), (1000, 3000)])
        shifts = " UNION ALL ".join(f"SELECT {shift} AS shift" for shift in range(0, size, slide))
        begin = f"{floor('t', slide)} - shift"
        return self.window(step, f"hop({{}}, t, {interval(slide)}, {interval(size)})", begin,
                           f"{begin} + {size}", f"{{}}, ({shifts}) WHERE t IS NOT NULL")

    def session(self, step):
        gap = self.chance.choice([1500, 3000])
        by_time = "OVER (PARTITION BY k ORDER BY t)"
        one = "OVER (PARTITION BY k, number)"
        rows = (f"(SELECT *, sum(is_first) {by_time} AS number FROM (SELECT *, "
                f"coalesce(t - lag(t) {by_time} > {gap}, 1) AS is_first FROM {{}}))")
        return self.window(step, f"session({{}}, t, {interval(gap)}, k)", f"min(t) {one}",
                           f"max(t) {one} + {gap}", rows)

    def other(self):
        return self.fixed if self.chance.random() < 0.2 else self.chain(self.chance.randint(0, 2))

    def join(self, step):
        other = self.chance.choice([self.other, self.other, lambda: self.group(step)])()
        common = [time for time in step.times if time in other.times]
        windows = [time for time in common if time != "t"]
        keys = self.some(windows or common) + self.some(["k"]) or ["k"]
        kind = self.chance.choice(["", "", "LEFT", "LEFT", "RIGHT", "FULL"])
        side, times = self.chance.choice([("x", step.times), ("y", other.times)])
        columns = listed(["x.k AS k", "coalesce(x.v, 0) + y.v AS v"],
                         [f"{side}.{time} AS {time}" for time in times])
        self.may_forget = False
        return self.add(f"SELECT {columns} FROM {step.name} x {kind} JOIN {other.name} y ON " +
                        " AND ".join(f"x.{key} = y.{key}" for key in keys), times)

    def as_of(self, step):
        right = Step(self.chance.choice("ab"), ["t"])
        right = self.add(f"SELECT * FROM {right.name} WHERE {self.condition(right)}", ["t"])
        comparison = self.chance.choice([">=", ">=", ">", "<=", "<"])
        kind = self.chance.choice(["", "LEFT"])
        keys = self.chance.choice(["", "x.k = y.k AND ", "x.k % 2 = y.k % 2 AND "])
        matches = f"{keys}x.t {comparison} y.t"
        columns = listed(["x.k AS k", "y.v AS v"], [f"x.{time} AS {time}" for time in step.times])
        nearest = "max" if ">" in comparison else "min"
        return self.add(
            f"SELECT {columns} FROM {step.name} x ASOF {kind} JOIN {right.name} y ON {matches}",
            step.times,
            f"SELECT {columns} FROM {step.name} x {kind} JOIN {right.name} y ON y.t = "
            f"(SELECT {nearest}(y.t) FROM {right.name} y WHERE {matches})")

    def union(self, step):
        other = self.other()
        times = [time for time in step.times if time in other.times]
        return self.add(" UNION ALL ".join(f"SELECT {listed('kv', times)} FROM {one.name}"
                                           for one in (step, other)), times)

    def subquery(self, step):
        other = self.other().name
        condition = self.chance.choice([
            f"v IN (SELECT v FROM {other})",
            f"NOT EXISTS (SELECT 1 FROM {other} y WHERE y.k = x.k AND y.v > x.v)",
            f"v < (SELECT max(y.v) FROM {other} y JOIN {self.fixed.name} z ON y.k = z.k "
            "WHERE y.k = x.k)"])
        self.may_forget = False
        return self.add(f"SELECT * FROM {step.name} x WHERE {condition}", step.times)
