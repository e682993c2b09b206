# SPDX-License-Identifier: Apache-2.0
"""Random edits of random jobs. An accepted edit must give the rows of a model in plain Python, in
which each step keeps its own state, and the edit applies from the next row."""

import collections
import copy
import dataclasses
import datetime
import itertools
import random
import re
import sys
import types

import pytest

from quorate import streams
from stream_cluster import Workers
from stream_engine import ENGINE, NEEDS_ENGINE
from stream_python import BEGIN
from stream_redis import add, client, cluster
from waiting import wait_until

pytestmark = NEEDS_ENGINE
assert client and cluster  # fixtures

ROW = {"user": str, "shop": str, "amount": int}
ROW_KEYS = ("user", "shop")
WINDOW_SECONDS = 5
# Users and shops have the same names, so a step with the wrong key would find state.
KEYS = {
    "user": "user",
    "shop": "shop",
    "f(user)": lambda row: row["user"],
    "g(user)": lambda row: str(row["user"]),
    "f(shop)": lambda row: row["shop"],
}
REWRITTEN_KEYS = {"f(user)": "g(user)", "g(user)": "f(user)"}
# The ways in which a job may compute the columns user and shop. Each has the variants 0 and 1.
ORIGINS = ("lookup", "zone", "map", "order")
TABLES = """CREATE TABLE names0 AS FROM (VALUES ('1', '1'), ('2', '2'), ('3', '3')) t(id, name);
CREATE TABLE names1 AS FROM (VALUES ('1', '2'), ('2', '3'), ('3', '1')) t(id, name);
"""


def with_origin(rows, origin, variant):
    """Variant 1 rotates the names in SQL, and swaps user and shop in Python."""
    names = ["shop", "user"] if variant else ["user", "shop"]
    order = dict.fromkeys(names)
    if origin == "map":
        return rows.map(lambda row: {**row, "user": row[names[0]], "shop": row[names[1]]})
    if origin == "order":
        return rows.map(lambda row: {**row, **dict(zip(ROW_KEYS, [row[one] for one in order]))})
    if origin == "lookup":
        query = (
            'SELECT r.* REPLACE (u.name AS "user", s.name AS shop) FROM {} AS r '
            f'JOIN names{variant} u ON u.id = r."user" JOIN names{variant} s ON s.id = r.shop'
        )
    else:
        shift = f"hour(timezone('UTC', \"at\")) - {BEGIN.hour} - 1"
        values = [f'(("{one}"::INT + {shift}) % 3 + 1)::VARCHAR AS "{one}"' for one in ROW_KEYS]
        query = f"SELECT * REPLACE ({', '.join(values)}) FROM {{}}"
    return rows._of(query.format, rows.columns, True)


def apply_origin(row, origin):
    """The model of variant 1. Variant 0 changes nothing."""
    if origin in ("map", "order"):
        return {**row, "user": row["shop"], "shop": row["user"]}
    return {**row, **{one: str(int(row[one]) % 3 + 1) for one in ROW_KEYS}}


class JobWithPrelude(streams.Job):
    prelude = ""

    def sql(self):
        return self.prelude + super().sql()


def summing(weight):
    def running_sum(row, context):
        context.state["n"] = (context.state.get("n", 0) + weight * row["amount"]) % 1009
        yield {"user": row["user"], "shop": row["shop"], "amount": context.state["n"]}

    return running_sum


def counting(weight):
    def running_count(row, context):
        context.state["n"] = context.state.get("n", 0) + weight
        yield {
            "user": row["user"],
            "shop": row["shop"],
            "amount": context.state["n"] + row["amount"],
        }

    return running_count


@dataclasses.dataclass
class Step:
    kind: object  # summing or counting; only the last step can be "total" or "window"
    key: str
    weight: int
    name: str = None
    state: dict = dataclasses.field(default_factory=dict)
    waiting: list = dataclasses.field(default_factory=list)
    identity: int = dataclasses.field(default_factory=itertools.count().__next__)

    def run(self, rows, watermark):
        """Returns the new rows of a keyed function, or all current rows of an aggregate."""
        self.waiting += [
            (row["time"], row["shop" if "shop" in self.key else "user"], row) for row in rows
        ]
        due = sorted(one for one in self.waiting if one[0] < watermark or self.kind == "total")
        self.waiting = [one for one in self.waiting if one not in due]
        if callable(self.kind):
            return [
                {**made, "time": time}
                for time, key, row in due
                for made in self.kind(self.weight)(
                    row, types.SimpleNamespace(state=self.state.setdefault(key, {}))
                )
            ]
        for time, key, row in due:
            end = (time // WINDOW_SECONDS + 1) * WINDOW_SECONDS if self.kind == "window" else 0
            self.state[key, end] = self.state.get((key, end), 0) + row["amount"]
        return [(key, total) for (key, end), total in self.state.items() if end <= watermark]


@dataclasses.dataclass
class Model:
    steps: list
    sources: list
    origins: dict = dataclasses.field(default_factory=dict)  # the variant of each
    minimum: int = 0
    filter_kind: str = None
    factor: int = None
    fields: int = 0
    copies: int = 0
    sink: int = 0
    output: list = dataclasses.field(default_factory=list)

    def job(self, name):
        job = JobWithPrelude(name)
        job.prelude = TABLES + "SET TimeZone = 'Etc/GMT-1';" * self.origins.get("zone", 0)
        columns = {**{f"field{n}": int for n in range(self.fields)}, **ROW, "at": datetime.datetime}
        rows, *others = (
            job.source(name + source, columns, time="at", connector="stream")
            for source in self.sources
        )
        rows = rows.union(*others) if others else rows
        for origin, variant in self.origins.items():
            rows = with_origin(rows, origin, variant)
        minimum, factor = self.minimum, self.factor
        if self.filter_kind == "SQL":
            rows = rows.filter(f"amount >= {minimum}")
        elif self.filter_kind == "Python":
            rows = rows.filter(lambda row: row["amount"] >= minimum)
        if factor:
            rows = rows.map(lambda row: {**row, "amount": factor * row["amount"]})
        for step in self.steps:
            for number in range(self.copies if step is self.steps[-1] else 0):
                rows.sink(f"{name}_copy{number}", connector="stream")
            keyed, named = rows.key_by(KEYS[step.key]), {"name": step.name} if step.name else {}
            if callable(step.kind):
                rows = keyed.process(step.kind(step.weight), ROW, **named)
            else:
                window = streams.tumble(WINDOW_SECONDS)
                keyed = keyed.window(window) if step.kind == "window" else keyed
                rows = keyed.aggregate(amount=streams.sum("amount"), **named)
        rows.sink(f"{name}_out{self.sink}", connector="stream", stream=f"{name}_out")
        return job

    def code_before_steps(self):
        """Returns, for each step, everything before it that may decide its key."""
        code, found = [self.origins, self.factor], {}
        for step in self.steps:
            found[step.identity] = list(code)
            code.append((step.kind, step.key, step.weight))
        return found

    def run(self, rows, watermark):
        for origin, variant in self.origins.items():
            rows = [apply_origin(row, origin) if variant else row for row in rows]
        rows = [
            {**row, "amount": row["amount"] * (self.factor or 1)}
            for row in rows
            if row["amount"] >= self.minimum
        ]
        for step in self.steps:
            rows = step.run(rows, watermark)
        if callable(self.steps[-1].kind):
            rows = self.output + [(row["user"], row["amount"]) for row in rows]
        self.output = rows


class Editor:
    """Each edit changes the model. It returns the options of a submission that must be accepted,
    or else whether the edit may be accepted. It returns None if it does not apply to the job. If
    the code before a step has changed, the submission also needs the suggested --keep-state."""

    def __init__(self, chance):
        self.chance, self.numbers = chance, itertools.count(1)

    def new_step(self, kinds):
        number = next(self.numbers)
        return Step(
            self.chance.choice(kinds),
            self.chance.choice(list(KEYS)),
            number,
            self.chance.choice([None, f"s{number}"]),
        )

    def new_model(self, seed):
        origins = {origin: 0 for bit, origin in enumerate(ORIGINS) if not seed >> bit & 1}
        steps = [self.new_step([summing, counting]) for _ in range(self.chance.randrange(3))]
        return Model([*steps, self.new_step([summing, "total", "window"])], ["_a"], origins)

    def step_of(self, model, is_wanted):
        return self.chance.choice([*filter(is_wanted, model.steps)] or [None])

    def edit_filter(self, model):
        model.filter_kind = self.chance.choice(["SQL", "Python"])
        model.minimum = self.chance.randrange(5)
        return {}

    def edit_map(self, model):
        model.factor = self.chance.choice([None, 2, 3])
        return {}

    @staticmethod
    def switch_variant(model, origin):
        if origin not in model.origins:
            return None
        model.origins[origin] ^= 1
        return {}

    def edit_fixed_table(self, model):
        return self.switch_variant(model, "lookup")

    def edit_time_zone(self, model):
        return self.switch_variant(model, "zone")

    def edit_key_in_map(self, model):
        return self.switch_variant(model, "map")

    def edit_order_of_dict(self, model):
        return self.switch_variant(model, "order")

    def edit_field(self, model):
        model.fields += 1
        return {}

    def edit_new_sink(self, model):
        model.copies += 1
        return {}

    def edit_renamed_sink(self, model):
        model.sink += 1
        return {}

    def edit_new_source(self, model):
        model.sources.insert(self.chance.randrange(2), f"_b{next(self.numbers)}")
        return {}

    def edit_body(self, model):
        if step := self.step_of(model, lambda one: callable(one.kind)):
            step.weight = next(self.numbers)
            return self.has_unnamed_twin(model, step) and not step.name or {}
        return None

    def edit_new_step(self, model):
        step = self.new_step([summing, counting])
        model.steps.insert(self.chance.randrange(len(model.steps)), step)
        return self.has_unnamed_twin(model, step) and not step.name or {}

    def edit_twin(self, model):
        if step := self.step_of(model, lambda one: callable(one.kind) and not one.name):
            model.steps.insert(
                model.steps.index(step), Step(step.kind, step.key, next(self.numbers))
            )
            return False
        return None

    def edit_swap(self, model):
        if len(model.steps) > 2:
            model.steps[:2] = model.steps[1::-1]
            return True
        return None

    def edit_first_name(self, model):
        if step := self.step_of(model, lambda one: not one.name):
            step.name = f"s{next(self.numbers)}"
            return {}
        return None

    def edit_key(self, model):
        step = self.chance.choice(model.steps)
        step.key = {"user": "shop", "shop": "user", "f(shop)": "f(user)"}.get(step.key, "f(shop)")
        if step.name and callable(step.kind) and self.chance.randrange(2):
            step.state, step.waiting = {}, []
            return {"drop_state": [step.name]}
        return False

    def edit_rewritten_key(self, model):
        if step := self.step_of(model, lambda one: one.name and one.key in REWRITTEN_KEYS):
            step.key = REWRITTEN_KEYS[step.key]
            return {"keep_state": [step.name]}
        return None

    @staticmethod
    def has_unnamed_twin(model, step):
        return any(
            one.kind is step.kind and one is not step and not one.name for one in model.steps
        )


EDITS = [name for name in vars(Editor) if name.startswith("edit_")]


def current_rows(client, name):
    rows = collections.Counter()
    for _, row in client.xrange(f"{name}_out"):
        key = next(row[column] for column in ("key", "user", "shop") if column in row)
        rows[key, int(row["amount"])] += -1 if row.get("_deleted") == "true" else 1
    return +rows


def send_and_check(client, job, model, chance, turn):
    """Each source gets rows with times of its own."""
    rows = [
        {
            "user": chance.choice("123"),
            "shop": chance.choice("123"),
            "time": 24 * turn + n,
            "amount": chance.randrange(10),
        }
        for n in range(24)
    ]
    for number, source in enumerate(model.sources):
        add(
            client,
            job.name + source,
            [
                {**row, "at": str(BEGIN + datetime.timedelta(seconds=row["time"]))}
                for row in rows[number :: len(model.sources)]
            ],
        )
    model.run(rows, rows[-len(model.sources)]["time"])

    def has_right_rows():
        status = job.status()
        assert status.state != "failed", status.error
        return status.rows == 24 * (turn + 1) and current_rows(
            client, job.name
        ) == collections.Counter(model.output)

    wait_until(has_right_rows)


def submit_edit(nodes, name, model, edited, options):
    """An edit that may change a key must be refused, and be accepted with the suggested option."""

    def submit(**more):
        edited.job(name).submit(
            nodes, interval=0.02, state_of=name, program=str(ENGINE), **{**options, **more}
        ).close()

    before, now = model.code_before_steps(), edited.code_before_steps()
    if all(now[step] == code for step, code in before.items()):
        return submit()
    with pytest.raises(streams.JobFailed) as refusal:
        submit()
    if not (suggested := re.search(r"--keep-state (\S+)", str(refusal.value))):
        raise refusal.value
    return submit(keep_state=[*options.get("keep_state", []), *suggested[1].split(",")])


def check_random_edits(nodes, client, seed):
    """Returns how often each outcome has occurred."""
    chance, name, outcomes = random.Random(seed), f"job{seed}", collections.Counter()
    editor = Editor(chance)
    model = editor.new_model(seed)
    job = model.job(name).submit(nodes, interval=0.02, check=False)
    send_and_check(client, job, model, chance, 0)
    for edit in chance.sample(EDITS, len(EDITS)):
        edited = copy.deepcopy(model)
        if (verdict := getattr(editor, edit)(edited)) is None:
            continue
        is_allowed = isinstance(verdict, dict)
        print(
            f"seed {seed}: {edit} {verdict} gives",
            [(step.kind, step.key, step.name) for step in edited.steps],
        )
        try:
            if verdict is False:
                edited.job(name).submit(nodes, state_of=name, program=str(ENGINE)).close()
            else:
                submit_edit(nodes, name, model, edited, verdict if is_allowed else {})
        except streams.JobFailed as refusal:
            assert not is_allowed and "cannot continue from" in str(refusal), str(refusal)
            outcomes["refused"] += 1
            continue
        assert verdict is not False, "the edit was accepted"
        model = edited
        outcomes["allowed" if is_allowed else "optional"] += 1
        send_and_check(client, job, model, chance, outcomes["allowed"] + outcomes["optional"])
    job.cancel()
    job.close()
    return outcomes


@pytest.fixture
def nodes(tmp_path, cluster):
    with Workers(cluster, tmp_path) as workers:
        workers.start("--python", sys.executable)
        yield f"127.0.0.1:{cluster.running()[0].http}"


def test_unnamed_steps_from_one_function_keep_their_state_if_they_change_places(nodes, client):
    model = Model([Step(summing, "user", 1), Step(summing, "user", 2)], ["_a"])
    with model.job("twins").submit(nodes) as job:
        send_and_check(client, job, model, random.Random(0), 0)
        swapped = dataclasses.replace(model, steps=model.steps[::-1])
        submit_edit(nodes, "twins", model, swapped, {})
        send_and_check(client, job, swapped, random.Random(1), 1)


@pytest.mark.soak
def test_an_accepted_edit_gives_the_rows_of_the_model(nodes, client):
    seeds = range(16)
    outcomes = sum(
        (check_random_edits(nodes, client, seed) for seed in seeds), collections.Counter()
    )
    print(dict(outcomes))
    assert outcomes["allowed"] >= len(seeds) * len(EDITS) // 2 and outcomes["refused"] > 0
