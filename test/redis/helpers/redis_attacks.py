# SPDX-License-Identifier: Apache-2.0
"""Expensive calls of every Redis command, and limits for what they may cost a node."""

import pathlib
import time

from usage import loop_seconds

SECONDS_MAX = 10
BLOCKED_SECONDS_MAX = 0.2
EXTRA_BYTES_MAX = 1 << 30
EXAMPLES = pathlib.Path(__file__).parents[2] / "fuzz/testdata/commands.list"


def expand(example, count):
    """Repeats the groups of an example; commands.list explains the notation."""
    words, group = [], None
    for word in example:
        if word == b"[":
            group = []
        elif word == b"]":
            words += [
                each.replace(b"%", b"%d" % number) if len(each) < 20 else each
                for number in range(1, count + 1)
                for each in group
            ]
            group = None
        else:
            word = b"%d" % count if word == b"#" else word.replace(b"~", b" ")
            (words if group is None else group).append(word)
    return words


def examples_of_all_commands(probe):
    """Yields a name, an arity and an example. A name has one word, or two for a subcommand."""
    lines = EXAMPLES.read_bytes().splitlines()
    listed = [line.split() for line in lines if line and not line.startswith(b"#")]
    for row in (row for command in probe.ask("COMMAND") for row in command[9] or [command]):
        name, arity = row[0].split(b"|"), row[1]
        generic = name + [b"1"] * (abs(arity) - len(name))
        if arity < 0:
            # The last required argument is the one that repeats, so that the example is valid.
            generic = [*generic[: max(len(name), len(generic) - 1)], b"[", b"1", b"]"]
        for example in [each for each in listed if each[: len(name)] == name] or [generic]:
            yield name, arity, example


def longest_block(node, probe, is_done, quiet_probes):
    """Sends PINGs until `is_done` or the node is idle. Returns the most time between two."""
    longest, quiet, last = 0, 0, loop_seconds(node)
    while quiet < quiet_probes and not is_done():
        time.sleep(0.002)
        assert probe.ask("PING") == "+PONG"
        before, last = last, loop_seconds(node)
        longest = max(longest, last - before)
        quiet = quiet + 1 if last - before < 0.001 else 0
    return longest


# Each of these runs longer than its time slice, so that it pauses.
SLOW_SCRIPTS = [
    b"for i = 1, 2000000 do end return 1",
    b"for i = 1, 3000 do redis.call('set', '{k}' .. i, i, 'px', i % 200 + 1) end",
    b"for i = 1, 5000 do redis.pcall('sadd', KEYS[1], i) end error('undo')",
]
