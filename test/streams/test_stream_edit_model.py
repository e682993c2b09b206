# SPDX-License-Identifier: Apache-2.0
"""Random edits of random jobs. An accepted edit must give the rows of a model in plain Python, in
which each step keeps its own state, and the edit applies from the next row."""

import collections
import copy
import dataclasses
import datetime
import itertools
import random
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
    minimum: int = 0
    filter_kind: str = None
    factor: int = None
    fields: int = 0
    copies: int = 0
    sink: int = 0
    output: list = dataclasses.field(default_factory=list)

    def job(self, name):
        job = streams.Job(name)
        columns = {**{f"field{n}": int for n in range(self.fields)}, **ROW, "at": datetime.datetime}
        rows, *others = (
            job.source(name + source, columns, time="at", connector="stream")
            for source in self.sources
        )
        rows = rows.union(*others) if others else rows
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

    def run(self, rows, watermark):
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
    or else whether the edit may be accepted. It returns None if it does not apply to the job."""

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

    def new_model(self):
        steps = [self.new_step([summing, counting]) for _ in range(self.chance.randrange(3))]
        return Model([*steps, self.new_step([summing, "total", "window"])], ["_a"])

    def step_of(self, model, is_wanted):
        return self.chance.choice([*filter(is_wanted, model.steps)] or [None])

    def edit_filter(self, model):
        model.filter_kind = self.chance.choice(["SQL", "Python"])
        model.minimum = self.chance.randrange(5)
        return {}

    def edit_map(self, model):
        model.factor = self.chance.choice([None, 2, 3])
        return {}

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


def check_random_edits(nodes, client, seed):
    """Returns how often each outcome has occurred."""
    chance, name, outcomes = random.Random(seed), f"job{seed}", collections.Counter()
    editor = Editor(chance)
    model = editor.new_model()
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
            edited.job(name).submit(
                nodes,
                interval=0.02,
                state_of=name,
                program=str(ENGINE),
                **verdict if is_allowed else {},
            ).close()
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
    for turn in range(2):
        with model.job("twins").submit(nodes, state_of="twins" if turn else None) as job:
            send_and_check(client, job, model, random.Random(turn), turn)
        model.steps.reverse()


@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 16), marks=pytest.mark.soak)])
def test_an_accepted_edit_gives_the_rows_of_the_model(nodes, client, seeds):
    outcomes = sum(
        (check_random_edits(nodes, client, seed) for seed in seeds), collections.Counter()
    )
    print(dict(outcomes))
    assert outcomes["allowed"] >= len(seeds) * len(EDITS) // 2 and outcomes["refused"] > 0
