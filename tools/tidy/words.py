# SPDX-License-Identifier: Apache-2.0
"""Identifiers must use standard technical terms, and `?:` must not replace an `if` statement."""

import functools
import re

from tidy import cpp

# Everyday words that once stood for a technical term, and the terms to use instead.
RETIRED = {
    "breath|breathe|breathes|breathing": "yield",
    "trial|trials|tried": "speculation, attempt",
    "lane|lanes": "pipeline, outbox",
    "look|looks|looked|looking|glance|glances": "read, query, peek, poll",
    "patience": "timeout",
    "chance|chances": "random, probability",
    "fault|faults": "error",
    "figures": "metrics, stats",
    "door|doors": "transport, backend, frontend",
    "spot|spots": "handle, position",
    "shelf|shelves": "rows",
    "roll": "subscriptions, list",
    "debt|debts": "pending",
    "harvest": "result",
    "moment|moments": "time, context",
    "tend|tends|tending": "cleanup",
    "news": "change, event",
    "notice|notices": "notification",
    "deed|deeds": "action",
    "edge|edges": "frontend, connector",
    "most": "max",
    "anew": "again, reset",
    "course": "state, status",
    "beaten": "heartbeat",
    "hopeless": "fatal",
    "weather": "environment error",
}
INSTEAD = {word: terms for words, terms in RETIRED.items() for word in words.split("|")}
# Standard phrases that contain a retired word, and are allowed.
STANDARD = re.compile(r"(?:^|_)(?:look(?:s|ed)?_(?:up|like)|at_most|roll_(?:back|over))(?=_|$)")
STANDARD_IN = {
    "fault": re.compile(r"programs/sim/|bench/"),  # an injected failure
    # An edge of the wait-for graph.
    "edge": re.compile(r"src/service/lock/|programs/sim/workloads/|.*/(busy_locks|limits)\."),
}
# A mutant is named by its row in the simulator's table.
NO_IDENTIFIERS = re.compile(r"\bMUTANT\(\w+\)|^#.*", re.M)
IDENTIFIER = re.compile(r"\b[A-Za-z_]\w*")
TEST_NAME = re.compile(r"^(?:(?:TYPED_)?TEST\w*\(\w+,\s*| *(?:async )?def (?=test_))(\w+)", re.M)
WITHOUT_SUBJECT = re.compile(r"(?:test_)?(?:what|whatever|who|whoever|whom|of)_")
WITHOUT_OBJECT = re.compile(r"(?<!return)(?<!&&)(?<=[\w>&*]) (?:\w+::)?(?:take|settle)\(")
CONDITIONAL_STATEMENT = re.compile(r"[?:]\s+void\((?!\)\), \.\.\.)")


def check_file(file):
    if file.is_cpp:
        code = NO_IDENTIFIERS.sub("", cpp.without_comments(file.text))
        yield from _check_retired_words(file, code, IDENTIFIER)
        yield from _check_test_subjects(file, code)
        yield from _check_constructs(file, code)
    elif file.suffix == ".py":
        yield from _check_retired_words(file, file.text, TEST_NAME)
        yield from _check_test_subjects(file, file.text)


def _check_retired_words(file, code, pattern):
    for name in set(pattern.findall(code)):
        for word in _retired_words(name):
            exempt = STANDARD_IN.get(word.removesuffix("s"))
            if exempt and exempt.match(file.path):
                continue
            at = re.search(rf"\b{name}\b", code).start()
            yield file.finding(
                code.count("\n", 0, at) + 1,
                "words",
                f'{name}: instead of "{word}", say {INSTEAD[word]}',
            )


def _check_test_subjects(file, code):
    for match in TEST_NAME.finditer(code):
        if WITHOUT_SUBJECT.match(match.group(1)):
            yield file.finding(
                code.count("\n", 0, match.start()) + 1,
                "words",
                f"{match.group(1)}: begin with the subject of the test",
            )


def _check_constructs(file, code):
    for pattern, advice in (
        (WITHOUT_OBJECT, "say what the function does, and to what"),
        (CONDITIONAL_STATEMENT, "use if, not ?:, for a statement"),
    ):
        for match in pattern.finditer(code):
            yield file.finding(
                code.count("\n", 0, match.start()) + 1,
                "words",
                f"{' '.join(match.group().split())}: {advice}",
            )


@functools.cache
def _retired_words(name):
    snake = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name).lower()
    return [word for word in STANDARD.sub("", snake).split("_") if word in INSTEAD]
