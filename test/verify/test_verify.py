# SPDX-License-Identifier: Apache-2.0
"""./dev verify can fail: its models reject errors that are planted in recorded histories, and its
report never calls a run passed that has lost a write or left something out."""

import copy
import shutil

import pytest

from redis_servers import Nodes, wait
from verify_clients import Clients, build_checker, judge
from verify_report import UNSYNCED, WORKLOADS, Report
from verify_servers import Quorate


@pytest.fixture(scope="module")
def checker(tmp_path_factory):
    if not shutil.which("go"):
        pytest.skip("not on this machine: go")
    return build_checker(tmp_path_factory.mktemp("checker"))


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    def has_enough():
        return all(
            len(clients.histories.get(name, ())) >= 12
            for name in ("lists:0", "lists:large-0", "pops", "queue", "lock:lock-0")
        )

    with Nodes(tmp_path_factory.mktemp("verify")) as nodes:
        with Clients(nodes.servers, Quorate.connect) as clients:
            with clients.hurry("large"):
                wait(lambda: len(clients.histories.get("lists:large-0", ())) >= 12, "large values")
            wait(has_enough, "the clients do not go on")
            clients.finish()
    return clients


def first(operations, kind):
    return next(each for each in operations if each["kind"] == kind)


def afterwards(operations, **fields):
    """Adds an operation that begins after all others have ended."""
    time = max(each["end"] for each in operations) + 1
    operations.append({**fields, "begin": time, "end": time})


def last_read(operations):
    return operations[-1]["steps"]


def lose_an_append(operations):
    last_read(operations)[0]["values"].pop()


def repeat_an_append(operations):
    values = last_read(operations)[0]["values"]
    values.append(values[-1])


def swap_two_appends(operations):
    values = last_read(operations)[0]["values"]
    values[0], values[-1] = values[-1], values[0]


def read_an_old_state(operations):
    afterwards(operations, steps=[{"kind": "tail", "key": "list-0-0", "values": []}])


def show_half_of_a_transaction(operations):
    """Each list alone is linearizable, since the read overlaps the transaction."""
    one, other = last_read(operations)[:2]
    afterwards(operations, steps=[{**one, "values": one["values"] + ["new"]}, other])
    operations.append(
        {
            **operations[-1],
            "steps": [
                {
                    "kind": "append",
                    "key": each["key"],
                    "value": "new",
                    "length": len(each["values"]) + 1,
                }
                for each in (one, other)
            ],
        }
    )


def corrupt_a_value(operations):
    last_read(operations)[0]["values"] = ["corrupt"]


def lose_a_message(operations):
    value = first(operations, "send")["value"]
    operations[:] = [
        each for each in operations if each["kind"] == "send" or each.get("value") != value
    ]


def invent_a_message(operations):
    first(operations, "send")["value"] = "another"
    first(operations, "send")["end"] = None


def deliver_again(operations):
    afterwards(operations, kind="receive", value=first(operations, "send")["value"])


def drop_before_the_acknowledgement(operations):
    operations.remove(first(operations, "acknowledge"))


def grant_twice(operations):
    operations.remove(first(operations, "release"))


def repeat_a_token(operations):
    token = max(each.get("token", 0) for each in operations)
    afterwards(operations, kind="acquire", value="late", token=token)


def forget_a_holder(operations):
    afterwards(operations, kind="acquire", value="late", token=1 << 60)
    afterwards(operations, kind="release refused", value="late")


def make_outcomes_unknown(operations):
    for each in operations[:3]:
        each["end"] = None


def add_an_unknown_write_without_effect(operations):
    operations.append(
        {
            "begin": 0,
            "end": None,
            "steps": [{"kind": "append", "key": "list-0-0", "value": "never"}],
        }
    )


def test_the_checker_accepts_histories_recorded_from_a_real_cluster(checker, recorded):
    assert set(judge(checker, recorded.histories).values()) == {"passed"}
    assert not recorded.lost()


@pytest.mark.parametrize(
    "name, plant, verdict",
    [
        ("lists:0", lose_an_append, "violated"),
        ("lists:0", repeat_an_append, "violated"),
        ("lists:0", swap_two_appends, "violated"),
        ("lists:0", read_an_old_state, "violated"),
        ("lists:0", show_half_of_a_transaction, "violated"),
        ("lists:0", make_outcomes_unknown, "passed"),
        ("lists:0", add_an_unknown_write_without_effect, "passed"),
        ("lists:large-0", corrupt_a_value, "violated"),
        ("pops", lose_a_message, "violated"),
        ("pops", invent_a_message, "violated"),
        ("pops", deliver_again, "passed"),
        ("queue", lose_a_message, "violated"),
        ("queue", invent_a_message, "violated"),
        ("queue", deliver_again, "violated"),
        ("queue", drop_before_the_acknowledgement, "violated"),
        ("lock:lock-0", grant_twice, "violated"),
        ("lock:lock-0", repeat_a_token, "violated"),
        ("lock:lock-0", forget_a_holder, "violated"),
    ],
)
def test_a_tampered_history_gets_the_expected_verdict(checker, recorded, name, plant, verdict):
    operations = copy.deepcopy(recorded.histories[name])
    plant(operations)
    assert judge(checker, {name: operations}) == {name: verdict}


def test_the_checker_reports_undecided_when_it_times_out(checker):
    operations = [
        {"begin": 0, "end": None, "steps": [{"kind": "append", "key": "a", "value": str(n)}]}
        for n in range(30)
    ]
    operations.append(
        {"begin": 1, "end": 2, "steps": [{"kind": "read", "key": "a", "values": ["nobody's"]}]}
    )
    assert judge(checker, {"lists:0": operations}, "50ms") == {"lists:0": "undecided"}


def session(name="ext4, uring", lost=0, missing=None, **changes):
    counts = {"answered": 100, "violated": lost}
    return {
        "name": name,
        "is_control": name == UNSYNCED,
        "directory": "session-1",
        "defect": None,
        "run": {"missing": missing or {}},
        "not_passed": {},
        "workloads": dict.fromkeys(WORKLOADS, counts),
        "rounds": [{"fault": "power cut", "lost": lost, "cuts": [{"nodes": 3}]}],
        **changes,
    }


@pytest.mark.parametrize(
    "tested, control_lost, word",
    [
        (session(), 1, "Passed"),
        (session(), 0, "FAILED"),
        (session(lost=1), 1, "FAILED"),
        (session(not_passed={"pops": "undecided"}), 1, "FAILED"),
        (session(defect="stuck"), 1, "FAILED"),
        (session(workloads={}), 1, "FAILED"),
        (session(missing={"xfs": "no such file system"}), 1, "Incomplete"),
    ],
)
def test_the_verdict_depends_on_the_test_and_its_control_run(tested, control_lost, word):
    assert Report([tested, session(UNSYNCED, control_lost)]).verdict().startswith(f"**{word}:")
