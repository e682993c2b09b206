# SPDX-License-Identifier: Apache-2.0
"""Checks file openings, names and links."""

import functools
import pathlib
import re

from tidy import cpp

LICENCE = "SPDX-License-Identifier: Apache-2.0"
BANNED_SUFFIXES = ("Manager", "Helper", "Helpers", "Util", "Utils", "Impl", "Data")
BANNED_STEMS = {"util", "utils", "helper", "helpers", "manager", "common", "misc", "impl"}
TYPE = re.compile(
    r"\b(?:class|struct|union|enum\s+class|enum|concept|using)\s+(?:\[\[.*?\]\]\s*)?"
    r"(\w+)"
)
NAMESPACE = re.compile(r"namespace ([\w:]+) \{")
UNNAMED = re.compile(r"^namespace \{\n.*?^\}  // namespace$", re.M | re.S)
DEFINITION = re.compile(r"(?:class|struct) (\w+)(?: final)?(?: :(?!:).*| \{.*)$")
TEST_CASE = re.compile(r"^(?:TEST|TEST_F|TEST_P|TYPED_TEST)\(\s*(\w+)\s*,\s*(\w+)\s*\)", re.M)
UNFINISHED = re.compile(r"\b(?:TO" "DO|FIX" "ME|XX" "X|HA" "CK)\\b")
MUTANT = re.compile(r"\bMUTANT\((\w+)\)")
MUTANT_ROW = re.compile(r"^\s*\{\"(\w+)\",", re.M)
READ_MESSAGE = re.compile(r"[.>]message\(\)\)?(?: [=!]= |\.(?:find|starts_with|ends_with)\()")
# These call other programs, whose errors can only be recognised by their text.
MEETS_OTHERS = re.compile(r"clients/|bench/|programs/(cli|worker|runner|stream)/")
# These call the member function of raft::Few, which works.
SHRINKS_FEW = ("src/raft/log.cc", "src/raft/message_test.cc")
MUTANT_TABLE = "programs/sim/mutants.cc"
LINK = re.compile(r"\]\(([^)\s]+)\)")  # the text before it may begin on an earlier line
LINK_TEXT = re.compile(r"\[([^\]]*)\]\([^)]*\)")


def check_file(file, root):
    if file.is_cpp or file.is_python or file.is_shell:
        yield from _check_opening(file)
        yield from _check_unfinished(file)
    if file.is_cpp:
        yield from _check_types(file)
        yield from _check_messages(file)
        yield from _check_shrinking(file)
        yield from _check_lifetime_flags(file)
    if file.suffix == ".md":
        yield from _check_links(file, root)


def check_twins(files):
    """A type must be defined only once in its namespace; the linker would silently merge two."""
    first = {}
    for file in files:
        if not file.is_cpp or file.path.endswith("_test.cc"):
            continue
        code = cpp.without_comments(UNNAMED.sub(_same_lines, file.text))
        inside = ""
        for number, line in enumerate(code.split("\n"), 1):
            if space := NAMESPACE.match(line):
                inside = space.group(1)
            elif (found := DEFINITION.match(line)) and inside:
                name = f"{inside}::{found.group(1)}"
                if first.setdefault(name, file.path) != file.path:
                    yield file.finding(number, "names", f"{name} is also in {first[name]}")


def _same_lines(match):
    return "\n" * match.group().count("\n")


def check_indexes(files):
    """The README of each folder in docs/ must link to every page of that folder."""
    pages = {file.path: file for file in files if file.suffix == ".md"}
    for path, page in sorted(pages.items()):
        folder = path.rsplit("/", 1)[0]
        index = pages.get(folder + "/README.md")
        if path.startswith("docs/") and index and page is not index:
            if page.name not in LINK.findall(index.text):
                yield index.finding(1, "links", f"{page.name} is not in the list")


def check_mutants(files):
    """Each MUTANT must have a row in the simulator's table of mutants, and vice versa."""
    table = next((file for file in files if file.path == MUTANT_TABLE), None)
    if table is None:
        return
    rows = {match.group(1): match.start(1) for match in MUTANT_ROW.finditer(table.text)}
    made = set()
    for file in files:
        code = cpp.without_comments(file.text) if file.is_cpp and "MUTANT(" in file.text else ""
        for match in MUTANT.finditer(re.sub(r"(?m)^#.*", "", code)):
            made.add(match.group(1))
            if match.group(1) not in rows:
                yield file.finding(
                    code.count("\n", 0, match.start()) + 1,
                    "mutants",
                    f"{match.group(1)} has no row in {MUTANT_TABLE}",
                )
    for name in sorted(rows.keys() - made):
        yield table.finding(
            table.text.count("\n", 0, rows[name]) + 1, "mutants", f"{name} is nowhere in the code"
        )


def _check_opening(file):
    lines = file.lines
    if lines and lines[0].startswith("#!"):
        lines = lines[1:]
    if not file.text.strip():
        return
    mark = "//" if file.is_cpp else "#"
    if lines[:1] != [f"{mark} {LICENCE}"]:
        yield file.finding(1, "opening", f"the first line must be: {mark} {LICENCE}")
    if file.is_header:
        if not lines[1:2] or not lines[1].startswith("//"):
            yield file.finding(2, "opening", "a header says what it is, below the licence line")
        if "#pragma once" not in lines:
            yield file.finding(1, "opening", "#pragma once is missing")


def _check_unfinished(file):
    for number, line in enumerate(file.lines, 1):
        match = UNFINISHED.search(line)
        if match:
            yield file.finding(number, "names", f"{match.group()}: finish it or leave it out")


def _check_types(file):
    if file.stem in BANNED_STEMS:
        yield file.finding(1, "names", f"{file.name}: a name that says nothing")
    code = cpp.without_comments(file.text)
    for match in TYPE.finditer(code):
        if match.group(1).endswith(BANNED_SUFFIXES):
            line = code.count("\n", 0, match.start()) + 1
            yield file.finding(line, "names", f"{match.group(1)}: a name that says nothing")
    for match in TEST_CASE.finditer(code):
        if not re.fullmatch(r"[a-z0-9_]+", match.group(2)):
            line = code.count("\n", 0, match.start()) + 1
            yield file.finding(
                line, "names", f"{match.group(2)}: a test is a sentence in snake_case"
            )


def _check_links(file, root):
    for number, line in enumerate(file.lines, 1):
        for target in LINK.findall(line):
            path, _, heading = target.partition("#")
            if "://" in target or target.startswith("mailto:"):
                continue
            page = pathlib.Path(root) / file.path
            if path:
                page = page.parent / path
            if not page.exists() or (
                heading and page.suffix == ".md" and heading not in _headings(page)
            ):
                yield file.finding(number, "links", f"{target} leads nowhere")


@functools.cache
def _headings(page):
    """Returns the anchors of the headings of a page."""
    text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.M | re.S)
    titles = (LINK_TEXT.sub(r"\1", title) for title in re.findall(r"^#+ +(.*)$", text, re.M))
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def _check_shrinking(file):
    for number, line in enumerate(file.text.splitlines(), 1):
        if re.search(r"[.>]shrink_to_fit\(", line) and file.path not in SHRINKS_FEW:
            yield file.finding(number, "shrink", "use shrink_to_fit() from base/shrink.h")


def _check_lifetime_flags(file):
    if file.is_test or file.path == "src/base/lifetime.h":
        return
    for number, line in enumerate(file.text.splitlines(), 1):
        if re.search(r"(shared|weak)_ptr<(const )?(bool|int)>", line):
            yield file.finding(number, "lifetime", "use ObjectLifetime from base/lifetime.h")


def _check_messages(file):
    if file.is_test or MEETS_OTHERS.match(file.path):
        return
    for number, line in enumerate(file.text.splitlines(), 1):
        if READ_MESSAGE.search(line):
            yield file.finding(number, "errors", "compare the Reason of a Status, not its message")
