# SPDX-License-Identifier: Apache-2.0
"""Tests tidy on small trees with one violation each, and on a clean tree."""

import pathlib
import sys
import tempfile
import unittest.mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))

from tidy import check, cpp, declarations, formatting, hooks, layers, services, tree

MARKER = "todo".upper()  # tidy checks this file too
LICENCE = "// SPDX-License-Identifier: Apache-2.0\n"
PYTHON = "# SPDX-License-Identifier: Apache-2.0\n"
TABLE = """# The layer table
| folders | may include | tests also | libraries | kind |
|---|---|---|---|---|
| `base`, `raft`, `service/*` | | | | pure |
| `env`, `testing`, `clients/include/quorate` | | | | |
| `node` | env, raft, service/* | | | |
| `node/` `storage` < `storage/cache` < `request` | | | | part |
| `service/*/frontend` | .., env | node | boost | cold |
"""
HEADER = LICENCE + "// A thing.\n#pragma once\n\n"
LOG = LICENCE + '#include "raft/log.h"\n'
CLEAN = {
    "docs/internals/layers.md": TABLE,
    "clients/include/quorate/version.h": HEADER,
    "src/base/ids.h": HEADER + "#include <cstdint>\n\nnamespace quorate { struct Id {}; }\n",
    "src/env/clock.h": HEADER + '#include "base/ids.h"\n',
    "src/raft/log.h": HEADER + '#include "base/ids.h"\n\nclass Log {};\n',
    "src/raft/log.cc": LOG,
    "src/raft/choices.cc": LICENCE + "void f() {\n  RETURN_IF_ERROR(g(a ? 1 : 2, b ? 3 : 4));\n"
    "  p.x = a ? x : 0;\n}\n",
    "src/raft/log_test.cc": LICENCE + '#include <gtest/gtest.h>\n#include "raft/log.h"\n'
    '#include "testing/script.h"\n\n'
    "TEST(log, a_gap_is_refused) { check(); }\n",
    "src/node/node.cc": LICENCE + '#include "raft/log.h"\n#include "service/kv/state.h"\n',
    "src/node/placement.cc": LICENCE + '#include "node/request/pacer.h"\n',
    "src/node/request/pacer.h": HEADER + '#include "node/storage/log.h"\n#include "raft/log.h"\n',
    "src/node/storage/cache/page.h": HEADER + '#include "node/storage/log.h"\n#include "env/a.h"\n',
    "src/node/storage/log_test.cc": LICENCE + '#include "node/node.h"\n',
    "src/service/kv/frontend/http_test.cc": LICENCE + '#include "node/request/pacer.h"\n',
    "src/service/kv/state.h": HEADER + '#include "base/ids.h"\n',
    "src/testing/script.h": HEADER,
    "test/test_keys.py": PYTHON + 'PROJECT = """\nimport test_keys\n"""\n',
}


def nested(levels):
    opening = "".join("if (a) {\n" for _ in range(levels))
    return LICENCE + "void f(bool a) {\n" + opening + "g();\n" + "}\n" * levels + "}\n"


def long_function(lines):
    return LICENCE + "void f() {\n" + "  g();\n" * (lines - 2) + "}\n"


# Each row has a title, a file, its text, and the expected finding.
FAULTS = [
    (
        "raft includes env",
        "src/raft/votes.cc",
        LICENCE + '#include "env/clock.h"\n',
        'src/raft/votes.cc:2: raft may not include env ("env/clock.h") [layers]',
    ),
    (
        "base includes raft",
        "src/base/bits.cc",
        LICENCE + '#include "raft/log.h"\n',
        'src/base/bits.cc:2: base may not include raft ("raft/log.h") [layers]',
    ),
    (
        "code includes what is for tests",
        "src/raft/votes.cc",
        LICENCE + '#include "testing/script.h"\n',
        'src/raft/votes.cc:2: raft may not include testing ("testing/script.h") [layers]',
    ),
    (
        "a test includes a foreign layer",
        "src/raft/log_test.cc",
        LICENCE + '#include "node/node.h"\n',
        'src/raft/log_test.cc:2: tests of raft may not include node ("node/node.h") [layers]',
    ),
    (
        "an include by a short name",
        "src/raft/votes.cc",
        LICENCE + '#include "log.h"\n',
        'src/raft/votes.cc:2: "log.h": name the path from src/ [layers]',
    ),
    (
        "an include by a path upwards",
        "src/raft/votes.cc",
        LICENCE + '#include "../env/clock.h"\n',
        'src/raft/votes.cc:2: "../env/clock.h": name the path from src/ [layers]',
    ),
    (
        "an include with odd blanks",
        "src/raft/votes.cc",
        LICENCE + ' #  include "env/clock.h"\n',
        'src/raft/votes.cc:2: raft may not include env ("env/clock.h") [layers]',
    ),
    (
        "a header that is not the first that its source includes",
        "src/raft/log.cc",
        LICENCE + '#include <string>\n\n#include "raft/log.h"\n',
        'src/raft/log.cc:2: "raft/log.h" comes first: it must compile alone [headers]',
    ),
    (
        "a source that does without its header",
        "src/raft/log.cc",
        LICENCE,
        'src/raft/log.cc:1: "raft/log.h" comes first: it must compile alone [headers]',
    ),
    (
        "a folder that no row has",
        "src/gossip/gossip.cc",
        LICENCE,
        "src/gossip/gossip.cc:1: the layer table has no row for gossip [layers]",
    ),
    (
        "a public header that shows an inner layer",
        "clients/include/quorate/store.h",
        HEADER + '#include "node/node.h"\n',
        "clients/include/quorate/store.h:5: clients/include/quorate may not include node "
        '("node/node.h") [layers]',
    ),
    (
        "an inner layer that includes the public face",
        "src/raft/votes.cc",
        LICENCE + '#include "quorate/store.h"\n',
        "src/raft/votes.cc:2: raft may not include clients/include/quorate "
        '("quorate/store.h") [layers]',
    ),
    (
        "a service includes another one",
        "src/service/lock/wait.cc",
        LICENCE + '#include "service/kv/state.h"\n',
        "src/service/lock/wait.cc:2: service/lock may not include service/kv "
        '("service/kv/state.h") [layers]',
    ),
    (
        "a machine includes its API",
        "src/service/kv/expiry.cc",
        LICENCE + '#include "service/kv/frontend/http.h"\n',
        "src/service/kv/expiry.cc:2: service/kv may not include service/kv/frontend "
        '("service/kv/frontend/http.h") [layers]',
    ),
    (
        "an API includes a foreign machine",
        "src/service/lock/frontend/http.cc",
        LICENCE + '#include "service/kv/state.h"\n',
        "src/service/lock/frontend/http.cc:2: service/lock/frontend may not include service/kv "
        '("service/kv/state.h") [layers]',
    ),
    (
        "a subfolder has the row of its parent",
        "src/raft/votes/count.cc",
        LICENCE + '#include "env/clock.h"\n',
        'src/raft/votes/count.cc:2: raft/votes may not include env ("env/clock.h") [layers]',
    ),
    (
        "a part includes a higher part",
        "src/node/storage/log.cc",
        LICENCE + '#include "node/request/pacer.h"\n',
        "src/node/storage/log.cc:2: node/storage may not include node/request "
        '("node/request/pacer.h") [layers]',
    ),
    (
        "a part includes its parent",
        "src/node/storage/log.cc",
        LICENCE + '#include "node/node.h"\n',
        'src/node/storage/log.cc:2: node/storage may not include node ("node/node.h") [layers]',
    ),
    (
        "a lower layer includes a part",
        "src/raft/votes.cc",
        LICENCE + '#include "node/storage/log.h"\n',
        'src/raft/votes.cc:2: raft may not include node/storage ("node/storage/log.h") [layers]',
    ),
    (
        "no layer table",
        "docs/internals/layers.md",
        "# The layer table\n",
        "docs/internals/layers.md:1: the layer table is missing [layers]",
    ),
    (
        "two rows for one folder",
        "docs/internals/layers.md",
        TABLE + "| `raft` | env | | | pure |\n",
        f"docs/internals/layers.md:{TABLE.count(chr(10)) + 1}: raft has a row already [layers]",
    ),
    (
        "a second way to start a process",
        "src/node/votes.cc",
        LICENCE + "int pid = ::fork();\n",
        "src/node/votes.cc:2: use system::Subprocess [system]",
    ),
    (
        "a signal handler",
        "src/node/votes.cc",
        LICENCE + "auto old = std::signal(SIGINT, stop);\n",
        "src/node/votes.cc:2: use system::StopSignal [system]",
    ),
    (
        "a second way to replace a file",
        "src/node/votes.cc",
        LICENCE + "int e = ::rename(a, b);\n",
        "src/node/votes.cc:2: use system::AtomicFileWriter [system]",
    ),
    (
        "a parser of sizes",
        "src/node/votes.cc",
        LICENCE + 'bool is_large = unit == "GiB";\n',
        "src/node/votes.cc:2: use parse_size() [system]",
    ),
    (
        "a parser of durations",
        "src/node/votes.cc",
        LICENCE + 'Unit units[] = {{"ms", 1}};\n',
        "src/node/votes.cc:2: use parse_duration() [system]",
    ),
    (
        "a parser of addresses",
        "src/node/votes.cc",
        LICENCE + "int colon = address.rfind(':');\n",
        "src/node/votes.cc:2: use parse_address() [system]",
    ),
    (
        "a second formatter",
        "src/node/votes.cc",
        LICENCE + 'auto text = std::format("{}", 1);\n',
        "src/node/votes.cc:2: use str_format() [system]",
    ),
    (
        "a second time format",
        "src/node/votes.cc",
        LICENCE + "auto* utc = gmtime_r(&seconds, &parts);\n",
        "src/node/votes.cc:2: use format_utc() [system]",
    ),
    (
        "a table of hex digits",
        "src/node/votes.cc",
        LICENCE + 'char digit = "0123456789abcdef"[bits];\n',
        "src/node/votes.cc:2: use hex() or hex_digit() [system]",
    ),
    (
        "a term as a token",
        "src/node/votes.cc",
        LICENCE + "auto token = Token(term.value());\n",
        "src/node/votes.cc:2: use state::TokenSource [system]",
    ),
    (
        "a refusal known by its words",
        "src/node/votes.cc",
        LICENCE + "bool b = s.message() == k;\n",
        "src/node/votes.cc:2: compare the Reason of a Status, not its message [errors]",
    ),
    (
        "a hand-made lifetime flag",
        "src/node/votes.cc",
        LICENCE + "std::shared_ptr<bool> alive;\n",
        "src/node/votes.cc:2: use ObjectLifetime from base/lifetime.h [lifetime]",
    ),
    (
        "a clock in a pure folder",
        "src/raft/votes.cc",
        LICENCE + "#include <chrono>\n",
        "src/raft/votes.cc:2: <chrono> in a pure folder [pure]",
    ),
    (
        "a thread in a pure folder",
        "src/service/kv/expiry.cc",
        LICENCE + "#include <thread>\n",
        "src/service/kv/expiry.cc:2: <thread> in a pure folder [pure]",
    ),
    (
        "an atomic in a pure folder",
        "src/base/bits.cc",
        LICENCE + "#include <atomic>\n",
        "src/base/bits.cc:2: <atomic> in a pure folder [pure]",
    ),
    (
        "a socket in a pure folder",
        "src/raft/votes.cc",
        LICENCE + "#include <sys/socket.h>\n",
        "src/raft/votes.cc:2: <sys/socket.h> is not the C++ library's [pure]",
    ),
    (
        "system_clock in a pure folder",
        "src/raft/votes.cc",
        LICENCE + "auto f() { return std::chrono::system_clock::now(); }\n",
        "src/raft/votes.cc:2: a clock in a pure folder [pure]",
    ),
    (
        "floating point in a machine",
        "src/service/kv/state.h",
        HEADER + "struct S { double load; };\n",
        "src/service/kv/state.h:5: floating point in a pure folder [pure]",
    ),
    (
        "a pointer as a key",
        "src/raft/log.h",
        HEADER + "std::map<const Peer*, int> peers;\n",
        "src/raft/log.h:5: a pointer as a key in a pure folder [pure]",
    ),
    (
        "thread_local in a pure folder",
        "src/raft/votes.cc",
        LICENCE + "thread_local int x;\n",
        "src/raft/votes.cc:2: a global in a pure folder [pure]",
    ),
    (
        "the environment in a pure folder",
        "src/raft/votes.cc",
        LICENCE + 'auto x = std::getenv("A");\n',
        "src/raft/votes.cc:2: the world outside in a pure folder [pure]",
    ),
    (
        "a retired word",
        "src/node/votes.cc",
        LICENCE + "int kReadPatience;  // patience\n",
        'src/node/votes.cc:2: kReadPatience: instead of "patience", say timeout [words]',
    ),
    (
        "a retired word in a test",
        "src/node/node_test.cc",
        LICENCE + "TEST(node, starts_anew) {}\n",
        'src/node/node_test.cc:2: starts_anew: instead of "anew", say again, reset [words]',
    ),
    (
        "a retired word in a Python test",
        "test/test_a.py",
        "#" + LICENCE[2:] + "def test_starts_anew(door): pass\n",
        'test/test_a.py:2: test_starts_anew: instead of "anew", say again, reset [words]',
    ),
    (
        "a test without a subject",
        "src/node/node_test.cc",
        LICENCE + "TEST(node, who_waits) {}\n",
        "src/node/node_test.cc:2: who_waits: begin with the subject of the test [words]",
    ),
    (
        "a Python test without a subject",
        "test/test_a.py",
        "#" + LICENCE[2:] + "def test_what_is_left(): pass\n",
        "test/test_a.py:2: test_what_is_left: begin with the subject of the test [words]",
    ),
    (
        "a function without an object",
        "src/node/votes.cc",
        LICENCE + "void Votes::take() {}\n",
        "src/node/votes.cc:2: Votes::take(: say what the function does, and to what [words]",
    ),
    (
        "?: as a statement",
        "src/node/votes.cc",
        LICENCE + "void f() { a ? g() : void(h()); }\n",
        "src/node/votes.cc:2: : void(: use if, not ?:, for a statement [words]",
    ),
    (
        "?: that skips a call",
        "src/raft/votes.cc",
        LICENCE + "void f() { RETURN_IF_ERROR(a() ? g() : Status()); }\n",
        "src/raft/votes.cc:2: use if, not ?:, in RETURN_IF_ERROR [conditions]",
    ),
    (
        "?: that keeps a value if false",
        "src/raft/votes.cc",
        LICENCE + "void f() { p->x = a ? 1 : p->x; }\n",
        "src/raft/votes.cc:2: use if, not ?:, to assign only in one case [conditions]",
    ),
    (
        "?: that keeps a value if true",
        "src/raft/votes.cc",
        LICENCE + "void f() { x = a ? x : g(1, 2); }\n",
        "src/raft/votes.cc:2: use if, not ?:, to assign only in one case [conditions]",
    ),
    (
        "a chain of ?:",
        "src/raft/votes.cc",
        LICENCE + "void f() { g(a ? h(1, 2) : b ? 3 : 4); }\n",
        "src/raft/votes.cc:2: use if, not ?:, for more than two cases [conditions]",
    ),
    (
        "a test file imports from another",
        "test/test_locks.py",
        PYTHON + "from test_keys import PROJECT\n",
        "test/test_locks.py:2: test_keys is a test file: move the shared code into a module "
        "[imports]",
    ),
    (
        "a benchmark imports a test file",
        "bench/locks.py",
        PYTHON + "def main():\n    import os, test_keys\n",
        "bench/locks.py:3: test_keys is a test file: move the shared code into a module [imports]",
    ),
    (
        "a function of 71 lines",
        "src/node/node.cc",
        long_function(71),
        "src/node/node.cc:2: f has 71 lines > 70 [size]",
    ),
    (
        "five levels of nesting",
        "src/node/node.cc",
        nested(5),
        "src/node/node.cc:2: f has 5 levels of nesting > 4 [size]",
    ),
    (
        "six parameters",
        "src/node/node.cc",
        LICENCE + "void f(int a, int b, std::map<int, int> c, int d, int e, int g) {}\n",
        "src/node/node.cc:2: f has 6 parameters > 5 [size]",
    ),
    (
        "six parameters of a declaration",
        "src/node/group.h",
        HEADER + "class A {\n public:\n  void F(int a, int b, int c, int d, int e, int g);\n};\n",
        "src/node/group.h:7: F has 6 parameters > 5 [size]",
    ),
    (
        "six parameters of a lambda",
        "src/node/node.cc",
        LICENCE + "void f() {\n"
        "  auto g = [](int a, int b, int c, int d, int e, int h) { return a; };\n}\n",
        "src/node/node.cc:3: lambda has 6 parameters > 5 [size]",
    ),
    (
        "a source file of 1501 lines",
        "src/node/node.cc",
        LICENCE + "\n" * 1500,
        "src/node/node.cc:1: 1501 lines > 1500 [size]",
    ),
    (
        "a header of 1501 lines",
        "src/node/group.h",
        HEADER + "int a;\n" * 1497,
        "src/node/group.h:1: 1501 lines > 1500 [size]",
    ),
    (
        "a test file of 1501 lines",
        "src/node/node_test.cc",
        LICENCE + "\n" * 1500,
        "src/node/node_test.cc:1: 1501 lines > 1500 [size]",
    ),
    (
        "a transcript of 201 lines",
        "src/raft/testdata/vote.txt",
        "\n" * 201,
        "src/raft/testdata/vote.txt:1: 201 lines > 200 [size]",
    ),
    (
        "a line of 101 columns",
        "src/node/node.cc",
        LICENCE + "//" + "x" * 99 + "\n",
        "src/node/node.cc:2: 101 columns > 100 [size]",
    ),
    ("a long page of rules", "STYLE.md", "\n" * 251, "STYLE.md:1: 251 lines > 250 [size]"),
    (
        "a long function in Python",
        "tools/x.py",
        LICENCE.replace("//", "#") + "def f():\n" + "    g()\n" * 70,
        "tools/x.py:2: f has 71 lines > 70 [size]",
    ),
    (
        "no licence",
        "src/node/node.cc",
        "int a;\n",
        "src/node/node.cc:1: the first line must be: " + LICENCE.strip() + " [opening]",
    ),
    (
        "no licence in a script",
        "tools/x.py",
        "a = 1\n",
        "tools/x.py:1: the first line must be: # SPDX-License-Identifier: Apache-2.0 [opening]",
    ),
    (
        "no pragma once",
        "src/node/group.h",
        LICENCE + "// A thing.\n",
        "src/node/group.h:1: #pragma once is missing [opening]",
    ),
    (
        "a header that does not say what it is",
        "src/node/group.h",
        LICENCE + "#pragma once\n",
        "src/node/group.h:2: a header says what it is, below the licence line [opening]",
    ),
    (
        "a Manager",
        "src/node/group.h",
        HEADER + "class GroupManager {};\n",
        "src/node/group.h:5: GroupManager: a name that says nothing [names]",
    ),
    (
        "a Data",
        "src/node/group.h",
        HEADER + "struct GroupData {};\n",
        "src/node/group.h:5: GroupData: a name that says nothing [names]",
    ),
    (
        "a util file",
        "src/node/util.h",
        HEADER,
        "src/node/util.h:1: util.h: a name that says nothing [names]",
    ),
    (
        "a test that is no sentence",
        "src/node/node_test.cc",
        LICENCE + "TEST(node, StartsUp) {}\n",
        "src/node/node_test.cc:2: StartsUp: a test is a sentence in snake_case [names]",
    ),
    (
        "something unfinished",
        "src/node/node.cc",
        LICENCE + f"// {MARKER}: finish\n",
        f"src/node/node.cc:2: {MARKER}: finish it or leave it out [names]",
    ),
    (
        "a comment without a subject",
        "src/service/lock/wait.cc",
        LICENCE + "int a;  // of the last poll\n// Of one who waits.\nint b;\n",
        'src/service/lock/wait.cc:3: "Of one who waits. ...": name the subject first [comments]',
    ),
    (
        "a file that opens without a subject",
        "src/node/node.cc",
        LICENCE + "// What a node does.\n",
        'src/node/node.cc:2: "What a node does. ...": name the subject first [comments]',
    ),
    (
        "a comment names a file that is gone",
        "src/node/node.cc",
        LICENCE + "// See raft/log.h, log.cc and raft/votes.h.\n",
        "src/node/node.cc:2: there is no file raft/votes.h [references]",
    ),
    (
        "a function that nothing uses",
        "src/node/group.h",
        HEADER + "void called();\nint left() { called(); }\n",
        "src/node/group.h:6: nothing uses left [references]",
    ),
    (
        "a link that leads nowhere",
        "docs/a.md",
        "See [b](b.md#part).\n",
        "docs/a.md:1: b.md#part leads nowhere [links]",
    ),
    (
        "a link to a heading that is not there",
        "docs/a.md",
        "# The `first` part\n```\n# No heading\n```\n[a](a.md#the-first-part),\n[b](#no-heading)\n",
        "docs/a.md:6: #no-heading leads nowhere [links]",
    ),
]

ITERATED = "struct S { std::unordered_map<Id, std::vector<int>> peers_; };\n"
ORDER_FAULTS = [
    "for (const auto& [id, p] : peers_) use(p);",
    "for (auto& entry : state.peers_) {\n}",
    "for (auto& entry :\n     this->peers_) {\n}",
    "auto first = peers_.begin();",
    "std::sort(peers_.cbegin(), x);",
]

# Valid constructs that must not cause a finding.
INNOCENT = [
    (
        "five parameters",
        "void f(int a, int b, int c, int d, std::map<int, std::pair<int, int>> e) {}",
    ),
    ("four levels", nested(4)[len(LICENCE) :]),
    ("a function of 70 lines", long_function(70)[len(LICENCE) :]),
    ("else-if chains do not nest", "void f() {\n" + "if (a) {\n} else " * 9 + "if (b) {\n}\n}\n"),
    ("standard terms", "void look_up(int at_most, int lookup);\n"),
    ("initializers do not nest", "void f() { A a{{{{{{1}}}}}}; g({{{{{1}}}}}); }"),
    ("a table of many rows", "const Row kRows[] = {\n" + "    {1, 2, 3, 4, 5, 6},\n" * 90 + "};\n"),
    (
        "banned words in a comment",
        "// std::mutex, TEST(a, B), GroupManager, class GroupData\n"
        'auto names = "std::mutex GroupManager GroupData";\n',
    ),
    (
        "member initializers are no bodies",
        "A::A(int a)\n    : a_{a}, b_(a), c_{1, 2, 3, 4, 5, 6, 7} {\n}\n",
    ),
    ("braces in strings", 'auto a = "{{{{{{{";\nauto b = R"x(}}}")x";\nauto c = \'{\';\n'),
    (
        "both branches of a condition",
        "void f() {\n#if A\n  if (a) {\n#else\n  if (b) {\n#endif\n  }\n}\n",
    ),
]


class Tidy(unittest.TestCase):
    def findings(self, changes):
        """Returns the findings for the clean tree with these files replaced (None: removed)."""
        with tempfile.TemporaryDirectory() as root:
            for path, text in (CLEAN | changes).items():
                if text is None:
                    continue
                target = pathlib.Path(root) / path
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_text(text, encoding="utf-8")
            findings, files = check.inspect(root)
            self.assertGreater(files, 0)
            return [str(finding) for finding in findings]

    def test_a_clean_tree_passes(self):
        self.assertEqual(self.findings({}), [])

    def test_each_violation_is_found_and_nothing_else(self):
        for title, path, text, expected in FAULTS:
            with self.subTest(title):
                found = self.findings({path: text})
                if title == "no layer table":
                    self.assertIn(expected, found)
                else:
                    self.assertEqual(found, [expected])

    def test_iterating_an_unordered_container_is_found_across_the_file_pair(self):
        for code in ORDER_FAULTS:
            with self.subTest(code):
                found = self.findings(
                    {
                        "src/raft/log.h": HEADER + ITERATED,
                        "src/raft/log.cc": LOG + f"void f() {{\n{code}\n}}\n",
                    }
                )
                self.assertEqual(
                    found, ["src/raft/log.cc:4: iterates the unordered container peers_ [pure]"]
                )

    def test_an_alias_of_an_unordered_container_is_seen_through(self):
        alias = HEADER + "using Peers = std::unordered_map<int, int>;\nPeers peers_;\n"
        loop = LOG + "void f() { for (auto& peer : peers_) g(peer); }\n"
        found = self.findings({"src/raft/log.h": alias, "src/raft/log.cc": loop})
        self.assertEqual(len(found), 1)

    def test_a_lookup_in_an_unordered_container_is_allowed(self):
        code = LOG + "void f() { if (peers_.find(a) != peers_.end()) g(peers_[a]); }\n"
        self.assertEqual(
            self.findings({"src/raft/log.h": HEADER + ITERATED, "src/raft/log.cc": code}), []
        )

    def test_an_api_may_include_its_machine_and_is_not_pure(self):
        text = LICENCE + '#include <thread>\n#include "service/kv/state.h"\n'
        self.assertEqual(self.findings({"src/service/kv/frontend/resp/client.cc": text}), [])

    def test_a_definition_is_no_use_of_a_function(self):
        files = {
            "src/raft/log.h": HEADER + "class Log {\n  void cut();\n};\n",
            "src/raft/log.cc": LOG + "void Log::cut() {}\n",
        }
        self.assertEqual(self.findings(files), ["src/raft/log.h:6: nothing uses cut [references]"])

    def test_a_quoted_identifier_must_be_in_the_code(self):
        code = LICENCE + 'int lease_;\nauto option = "keep // `text`";\nvoid cut<int>(LogRun);\n'
        files = {
            "src/node/a.cc": code + "// gone, Gone\n",
            "tools/a.py": "#" + LICENCE[2:] + "wait()\n",
        }
        rows = [
            ("`gone`", "gone"),
            ("`cut(gone)`", "gone"),
            ("gone()", "gone()"),
            ("gone<M>()", "gone()"),
            ("option()", "option()"),
            ("Log::gone", "gone"),
            ("Gone::cut", "Gone"),
            ("gone->cut", "gone"),
            ("kGone", "kGone"),
            ("gone_", "gone_"),
            ("GoneType", "GoneType"),
            ("gone, `option`, `keep`, `log_test`, cut(), wait(), Log::cut, lease_", None),
            ("LogRuns, gone_*, `gone-<n>`, *_gone(), lua_close()", None),
        ]
        for text, name in rows:
            with self.subTest(text):
                found = self.findings(files | {"src/node/b.cc": f"{LICENCE}int b;  // {text}\n"})
                message = f"src/node/b.cc:2: {name} is nowhere in the code [references]"
                self.assertEqual(found, [message] if name else [])

    def test_a_quoted_identifier_in_the_internal_docs_must_be_in_the_code(self):
        page = "# A\nGone, `Log`,\n`gone_test`\n"
        self.assertEqual(
            self.findings({"docs/internals/a.md": page, "docs/a.md": page}),
            ["docs/internals/a.md:3: gone_test is nowhere in the code [references]"],
        )

    def test_the_formatter_leaves_lists_tables_and_diagrams_alone(self):
        style = (pathlib.Path(__file__).resolve().parents[1] / ".clang-format").read_text()
        for start in ("  indented", "a  column", "- item", "1. item", "a --> b", "Prose"):
            with self.subTest(start):
                text = f"{LICENCE}// {start}{' word' * 20}\n"
                found = self.findings({".clang-format": style, "src/node/a.cc": text})
                rules = [each.split()[-1] for each in found if each.startswith("src/node/a.cc")]
                self.assertEqual(rules, ["[format]", "[size]"] if start == "Prose" else ["[size]"])

    def test_a_file_local_name_must_not_affect_other_sources_of_a_unity_build(self):
        def source(private):
            return (
                LICENCE
                + "namespace quorate::raft {\nnamespace {\n"
                + private
                + "\n}  // namespace\n}\n"
            )

        header = {"src/base/sizes.h": HEADER + "namespace quorate {\nconstexpr int kMax = 1;\n}\n"}
        rows = [
            ("void show(long a) {}", "void show(int a) {}", "show"),
            ("constexpr int kMax = 2;", "int limit() { return kMax; }", "kMax"),
            ("constexpr int kMax = 2;", "int limit() { return quorate::kMax; }", None),
            ("using Clock = int;", "using Clock = int;", None),
        ]
        for first, second, word in rows:
            with self.subTest(second):
                files = header | {"src/raft/a.cc": source(first), "src/raft/b.cc": source(second)}
                found = f"src/raft/a.cc:4: {word} means something else in b.cc: rename it [joined]"
                self.assertEqual(self.findings(files), [found] if word else [])

    def test_the_format_is_checked(self):
        style = {".clang-format": "BasedOnStyle: Google\nSortIncludes: false\n"}
        found = self.findings(
            style
            | {
                "src/node/a.cc": LICENCE + "int a;\nint  b;\n",
                "src/node/b.cc": LICENCE + "int a;\n",
            }
        )
        self.assertEqual(
            [each for each in found if each.startswith(("src/node/a", "src/node/b"))],
            ["src/node/a.cc:3: the format differs: run ./dev format --all [format]"],
        )

    def test_ruff_checks_the_python_files_and_their_format(self):
        files = {"ruff.toml": '[lint]\nselect = ["F"]\n', "tools/c.py": PYTHON + "c = 1\n"}
        files |= {"tools/a.py": PYTHON + "import os\n", "tools/b.py": PYTHON + "b  = 1\n"}
        self.assertEqual(
            self.findings(files),
            [
                "tools/a.py:2: F401: `os` imported but unused [ruff]",
                "tools/b.py:2: the format differs: run ./dev format --all [format]",
            ],
        )

    def test_another_version_of_a_formatter_is_refused(self):
        with unittest.mock.patch.dict(formatting.VERSIONS, ruff="0.1"):
            self.assertEqual(
                self.findings({"ruff.toml": ""}),
                ["ruff.toml:1: ruff 0.1 is not in PATH: run ./dev tidy [format]"],
            )

    def test_purity_rules_apply_only_to_pure_folders(self):
        text = LICENCE + "#include <thread>\ndouble load;\n"
        self.assertEqual(self.findings({"src/node/node.cc": text}), [])

    def test_the_readme_of_a_folder_of_docs_leads_to_every_page(self):
        pages = {"docs/formats/README.md": "- [a](a.md)\n", "docs/formats/a.md": "# A\n"}
        self.assertEqual(self.findings(pages), [])
        self.assertEqual(
            self.findings(pages | {"docs/formats/b.md": "# B\n"}),
            ["docs/formats/README.md:1: b.md is not in the list [links]"],
        )

    def test_each_mutant_has_a_row_and_each_row_a_mutant(self):
        rows = LICENCE + 'constexpr MutantSpec kTable[] = {\n    {"votes_twice", "a"},\n};\n'
        tree = {
            "docs/internals/layers.md": TABLE + "| `programs/sim` | | | | |\n",
            "programs/sim/mutants.cc": rows,
        }
        code = LICENCE + "// See MUTANT(name).\nbool f() { return MUTANT(votes_twice); }\n"
        self.assertEqual(self.findings(tree | {"src/raft/votes.cc": code}), [])
        other = code.replace("votes_twice", "never_votes")
        self.assertEqual(
            self.findings(tree | {"src/raft/votes.cc": other}),
            [
                "programs/sim/mutants.cc:3: votes_twice is nowhere in the code [mutants]",
                "src/raft/votes.cc:3: never_votes has no row in programs/sim/mutants.cc [mutants]",
            ],
        )

    def test_a_type_has_one_definition_in_its_namespace(self):
        space = "namespace quorate::cli {\n\n"
        here = HEADER + space + "class Copy {\n};\n\n}\n"
        unnamed = LICENCE + space + "namespace {\n\nclass Copy {\n};\n\n}  // namespace\n\n}\n"
        self.assertEqual(self.findings({"src/raft/a.h": here, "src/node/b.cc": unnamed}), [])
        self.assertEqual(
            self.findings({"src/node/a.h": here, "src/raft/b.h": here}),
            ["src/raft/b.h:7: quorate::cli::Copy is also in src/node/a.h [names]"],
        )

    def test_the_layer_table_must_equal_the_declarations_of_cmake(self):
        page = (
            TABLE.partition("| `base`")[0] + "| `raft` | | | | pure |\n"
            "| `node` | raft | | zstd | |\n| `node/storage` | | | | part |\n"
        )
        nothing = dict.fromkeys(
            ["DEPENDS", "TEST_DEPENDS", "LIBRARIES", "SUBFOLDERS", "PARTS", *declarations.KINDS], ""
        )

        def differences(folders=(), **changes):
            node = {"DEPENDS": "raft", "LIBRARIES": "zstd", "PARTS": "storage"} | changes
            text = "\n".join(
                "\t".join([name, *map("=".join, (nothing | options).items())])
                for name, options in (("node", node), ("raft", {"PURE": "TRUE"}))
            )
            return list(
                declarations.differences(
                    declarations.parse(text), layers.Table(page), {"node", *folders}
                )
            )

        self.assertEqual(differences(), [])
        self.assertEqual(
            differences(DEPENDS="raft;os"), ['node, column "may include": only CMake has os']
        )
        self.assertEqual(
            differences(LIBRARIES=""), ['node, column "libraries": only the table has zstd']
        )
        self.assertEqual(differences(COLD="TRUE"), ['node, column "kind": only CMake has cold'])
        self.assertEqual(
            differences(PARTS=""),
            ["the table has a row for node/storage, which CMake does not declare"],
        )
        self.assertEqual(
            differences(["node/new"]),
            ["no quorate_layer() names the folder node/new, so it is not built"],
        )

    def test_a_verb_must_list_or_call_each_of_its_methods(self):
        verb = (
            "struct Take {\n"
            "  static constexpr Verb kVerb = {.hooks = {.error = true}};\n"
            "  static void fields(auto& self, auto& io) {}\n"
            "  [[nodiscard]] size_t bytes() const { return 1; }\n"
            "  FieldError error() const { return check(bytes()); }\n"
            "%s};\n"
        )
        misspelled = verb % "  void needs(auto& needs) const {}  // see needs()\n"
        self.assertEqual(list(hooks.unknown_methods(verb % "")), [])
        self.assertEqual(
            list(hooks.unknown_methods(misspelled)),
            [(6, "Take::needs() is not in Verb::hooks, and Take does not call it")],
        )
        self.assertEqual(list(hooks.unknown_methods(misspelled.replace("kVerb", "kOther"))), [])

    def test_generic_code_names_no_service(self):
        rows = [
            ("src/node/node.cc", '#include "service/lock/state.h"', True),
            ("src/node/node.cc", "auto id = service::ServiceId::kLock;", True),
            ("src/node/node.cc", "namespace lock = service::lock;", True),
            ("src/node/node.cc", "int a;  // as ServiceId::kLock", False),
            ("src/node/node_test.cc", '#include "service/lock/state.h"', False),
            ("src/service/lock/frontend/http.cc", '#include "service/lock/state.h"', False),
            ("src/server/services/all_services.cc", '#include "service/lock/state.h"', False),
            ("src/server/console/busy_locks_handler.cc", '#include "service/lock/state.h"', False),
            ("src/server/console/sampler.cc", '#include "service/lock/state.h"', True),
            ("programs/cli/lock.cc", '#include "service/lock/state.h"', True),
        ]
        for path, code, is_found in rows:
            with self.subTest(path + ": " + code), tempfile.TemporaryDirectory() as root:
                numbers = "enum class ServiceId {\n  kNode = 0,\n  kKv = 1,\n  kLock = 2,\n};\n"
                for name, text in ((services.NUMBERS, numbers), (path, code)):
                    target = pathlib.Path(root) / name
                    target.parent.mkdir(parents=True, exist_ok=True)
                    target.write_text(text, encoding="utf-8")
                files = tree.all_files(root)
                self.assertEqual(bool(list(services.check(files))), is_found)

    def test_generated_and_built_files_are_exempt(self):
        self.assertEqual(
            self.findings(
                {"src/raft/gen/table.cc": "x" * 200, "build/dev/src/raft/x.cc": "x" * 200}
            ),
            [],
        )

    def test_valid_code_causes_no_finding(self):
        for title, code in INNOCENT:
            with self.subTest(title):
                self.assertEqual(self.findings({"src/node/node.cc": LICENCE + code}), [])


class Cpp(unittest.TestCase):
    def names_of(self, code):
        return [(f.name, f.parameters, f.depth) for f in cpp.functions_of(code)]

    def test_functions_are_distinguished_from_types_and_values(self):
        rows = [
            ("int f() { return 1; }", [("f", 0, 0)]),
            ("int f(void);", [("f", 0, 0)]),
            (
                "namespace a::b {\nclass C : public D {\n public:\n  C(int a) : a_{a} {}\n};\n}",
                [("C", 1, 0)],
            ),
            ("template <class T, int N = 3>\nT f(Array<T, N> a, T b) { return b; }", [("f", 2, 0)]),
            ("bool operator==(const A& a, const A& b) { return true; }", [("==", 2, 0)]),
            ("struct A { void operator()(int a) const { } };", [(")", 1, 0)]),
            ("auto f(int a) -> Result<int> { return a; }", [("f", 1, 0)]),
            ("std::function<void(int, int)> callback_;", []),
            ("static_assert(a, b);", []),
            ("enum class E : int { kA, kB };", []),
            ("TEST(a, b) { if (c) { for (;;) { } } }", [("TEST", 2, 2)]),
            ("void f(Options o = {}, int a = g(1, 2)) { }", [("f", 2, 0)]),
            ("void f() { run([&](int a) { if (a) { } }); }", [("f", 0, 2), ("lambda", 1, 0)]),
            ("void f() { struct Row { int a; void g() { } }; }", [("f", 0, 0), ("g", 0, 0)]),
        ]
        for code, expected in rows:
            with self.subTest(code):
                self.assertEqual(sorted(self.names_of(code)), sorted(expected))

    def test_unbalanced_code_does_not_crash_the_scanner(self):
        for code in ("void f() {", "}}}", "class A { void f(", "(((", "#", '"', 'R"(', "/*"):
            with self.subTest(code):
                cpp.functions_of(code)


if __name__ == "__main__":
    unittest.main()
