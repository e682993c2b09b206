# SPDX-License-Identifier: Apache-2.0
"""A layer may be compiled as a unity build, which must not change the meaning of its sources.

The compiler reports two definitions of one name. It does not report that a name in the unnamed
namespace of one source overloads a function of the next source, or hides a name of a header there.
"""

import collections
import re

from tidy import cpp

NAMESPACE = re.compile(r"namespace ([\w:]+) \{$")
DECLARATION = re.compile(
    r"(?:class|struct|enum class|using) ([A-Z]\w*)(?: [:={f]|$)"
    r"|(?:inline |static )?const(?:expr)? [^(=]*?\b(k[A-Z]\w*)\b"
    r"|(?:\[\[\w+\]\] )?(?!using |namespace )[a-zA-Z][^(=]*[ &*](?!operator)([a-z]\w*)\("
)
Name = collections.namedtuple("Name", "space word line is_private")


def _names(file):
    """Yields the types, constants and functions that a file declares outside classes."""
    space, is_private = "", False
    code = cpp.without_comments(file.text).split("\n")
    for number, (line, whole) in enumerate(zip(code, file.lines), 1):
        if found := NAMESPACE.match(line):
            space = found.group(1)
        elif whole in ("namespace {", "}  // namespace"):
            is_private = whole == "namespace {"
        elif found := DECLARATION.match(line):
            yield Name(space, found.group(found.lastindex), number, is_private)


def _unit(file, table):
    """Returns a key that identifies the file's unity build; see cmake/layers.cmake."""
    return table.unit_of(file.folder), file.is_test


def check(files, table):
    units, shared = collections.defaultdict(list), collections.defaultdict(set)
    for file in files:
        if file.is_header:
            for name in _names(file):
                shared[name.word].add(name.space + "::")
        elif file.is_cpp and not file.stem.endswith("_main"):
            units[_unit(file, table)].append(file)
    for (folder, *_), sources in units.items():
        if folder != "clients/cpp/examples":  # each of them is a program
            yield from _check_unit(sorted(sources, key=lambda file: file.path), shared)


def _check_unit(sources, shared):
    earlier = {}  # the private names of the sources so far
    for file in sources:
        names = list(_names(file))
        own = {(name.space, name.word) for name in names}
        spaces = set(re.findall(r"^namespace ([\w:]+) \{$", file.text, re.M))
        used = set(
            re.findall(
                r"(?<![\w.>:])(k?[A-Z]\w*|[a-z]\w*(?=[(<]))", cpp.without_comments(file.text)
            )
        )
        for (space, word), (other, number) in earlier.items():
            hides = (
                space in spaces
                and word in used
                and any((space + "::").startswith(outer) for outer in shared[word])
            )
            line = other.lines[number - 1]
            is_same_alias = line.startswith("using ") and line in file.lines
            if (hides or (space, word) in own) and not is_same_alias:
                yield other.finding(
                    number, "joined", f"{word} means something else in {file.name}: rename it"
                )
        earlier.update(
            {(name.space, name.word): (file, name.line) for name in names if name.is_private}
        )
