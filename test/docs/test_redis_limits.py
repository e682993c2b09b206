# SPDX-License-Identifier: Apache-2.0
"""The guide's table of the limits of the Redis port has the numbers of the code."""

import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
SOURCES = [
    "kv/machine/redis_executor.cc",
    "base/limits.h",
    "listener/byte_budget.h",
    "resp/commands/command_spec.h",
    "resp/client/transaction.cc",
    "resp/protocol/server.h",
    "resp/client/blocked_pop.h",
]
# The beginning of each row, and the constants whose values it must show.
ROWS = {
    "one command": ["kRequestBytesMax", "kRespArgumentsMax"],
    "an inline command": ["kRespInlineBytesMax"],
    "arguments of a blocking command": ["kHandlerArgumentsMax"],
    "a pattern": ["kRedisPatternBytesMax"],
    "a set member": ["kRedisMemberBytesMax"],
    "server and connection commands in a MULTI": ["kSlowCommandsMax", "kPostCommitCommandsMax"],
    "keys of a `KV.*` command": ["kBatchItemsMax"],
    "the commands and the watched keys of a MULTI": [
        "kTransactionBytesMax",
        "kArgumentOverheadBytes",
        "kWatchedKeyBytes",
        "kHandlerCommandBytes",
    ],
    "strings that a MULTI writes": ["kKvWorkBytesMax"],
    "work and memory": [],
    "pending commands": ["kRespInFlightMax"],
    "responses that a client has not read": ["unread_bytes_max", "kBytesMax"],
    "the response to a read": ["kRedisReadReplyBytesMax"],
    "any other response": ["kRedisReplyBytesMax"],
    "the responses to the server commands": ["kRedisReplyBytesMax"],
    "commands of one `MULTI` that fail": ["kTransactionErrorsMax"],
    "the keys in one response to `SCAN`": [],
    "`SCAN` cursors": ["kRespCursorBytesMax", "kRespUsedCursorsMax"],
    "the time to receive one command": ["request_timeout"],
    "commands that are incomplete": ["kBytesMax"],
    "unread responses": ["kBytesMax"],
    "keys that blocked commands wait for": ["kPositionsMax"],
    "names set with": ["kRespNameBytesMax"],
    "connections": [],
}
# These only decide when the node pauses or starts a new batch, so no request fails because of them.
INTERNAL = {"kRespOutputBytesMax", "kRedisReadStepsMax", "kSharedTransactionBytesMax"}
CODE = "".join((ROOT / "src" / name).read_text() for name in SOURCES)


def value_of(name):
    expression = re.search(rf"\b{name} = (.*?);", CODE)[1].replace("'", "")
    expression = re.sub(r"limits::|size_t|Duration::seconds|[{}]", "", expression)
    expression = re.sub(r"k[A-Z]\w+", lambda found: str(value_of(found[0])), expression)
    return eval(expression)


def numbers_in(text):
    units = {"": 1, "KiB": 1 << 10, "MiB": 1 << 20}
    return {
        int(digits.replace(",", "")) * units[unit]
        for digits, unit in re.findall(r"(\d[\d,]*) ?(KiB|MiB)?", text)
    }


def test_each_documented_limit_matches_the_code():
    page = (ROOT / "docs/reference/redis.md").read_text()
    table = page.split("| resource | limit | when exceeded |\n|---|---|---|\n")[1].split("\n\n")[0]
    rows = [line.strip("| ").split(" | ") for line in table.splitlines()]
    assert len(rows) == len(ROWS)
    for (resource, limit, _), (beginning, names) in zip(rows, ROWS.items()):
        assert resource.startswith(beginning)
        assert {value_of(name) for name in names} <= numbers_in(limit), resource


def test_each_limit_of_the_redis_port_is_documented():
    limits = set(re.findall(r"\b(k(?:Resp|Redis)\w+Max) =", CODE))
    transaction = (ROOT / "src/resp/client/transaction.cc").read_text()
    limits |= set(re.findall(r"\b(k\w+Max) =", transaction))
    assert not limits - INTERNAL - {name for names in ROWS.values() for name in names}
