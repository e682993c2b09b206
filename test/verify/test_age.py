# SPDX-License-Identifier: Apache-2.0
"""The short form of ./dev verify age, and the check that each kind of object has a case there."""

import json
import pathlib
import random
import re

import pytest
import redis

from age_kinds import EXEMPT, KINDS, Kind
from age_run import SHORT, Comparison, compare_all, runs_of
from cluster import Cluster

ROOT = pathlib.Path(__file__).resolve().parents[2]


def record_kinds():
    """Such as "queue.kDead", for the records that the state machines store."""
    for header in (ROOT / "src").rglob("*.h"):
        text = re.sub(r"//.*", "", header.read_text())
        if found := re.search(r"enum class RecordKind\b[^{;]*{(.*?)}", text, re.S):
            service = re.search(r"^namespace (?:\w+::)*(\w+) {", text, re.M)[1]
            yield from (f"{service}.{name}" for name in re.findall(r"\bk[A-Z]\w*", found[1]))


def http_resources():
    """Such as "/v1/queues", for the paths that accept changes."""
    for path, methods in json.loads((ROOT / "docs/openapi.json").read_text())["paths"].items():
        if set(methods) - {"get", "head"}:
            yield re.match(r"(/[\w-]+){1,2}", path)[0]


def command_groups(directory):
    with Cluster(directory, count=1) as cluster:
        link = redis.Connection(port=cluster.start().nodes[1].resp, socket_timeout=60, protocol=2)
        link.send_command("COMMAND", "DOCS")
        commands = link.read_response()[1::2]
    return {fields[fields.index(b"group") + 1].decode() for fields in commands}


def test_each_kind_of_object_has_a_case(directory):
    parts = {*record_kinds(), *http_resources(), *command_groups(directory)}
    known = {part for kind in KINDS for part in kind.covers.split()} | set(EXEMPT)
    assert not parts - known, "add a case for these to age_kinds.py"
    assert not known - parts, "age_kinds.py names parts that no longer exist"


def leak(session, numbers):
    """Deletes nothing, and walks over all keys."""
    session.run(("KEYS *missing",), numbers[:1])


@pytest.mark.soak
@pytest.mark.unsanitized
def test_no_cost_grows_with_the_number_of_objects_except_for_a_deliberate_leak(directory):
    leaking = Kind("leak", "", (f"SET leak:@ {random.randbytes(4_000).hex()}",), (leak,))
    runs = [*runs_of(KINDS, SHORT), ("leak", [leaking], "retired")]
    failures = [
        each for found in compare_all(directory, runs, SHORT) for each in found if each.fails
    ]
    assert not [each for each in failures if each.kind != "leak"]
    assert {"memory", "request"} <= {each.figure for each in failures}


@pytest.mark.parametrize(
    "mode, figure, old, fails",
    [
        ("retired", "memory", 30, False),
        ("retired", "memory", 35, False),
        ("retired", "memory", 36, True),
        ("idle", "memory", 900, False),
        ("idle", "idle", 36, True),
    ],
)
def test_a_cost_fails_if_both_its_ratio_and_its_difference_are_too_large(mode, figure, old, fails):
    assert Comparison("kind", mode, figure, 20, old, noise=16).fails == fails
    assert not Comparison("kind", mode, figure, 200, 300, noise=16).fails
