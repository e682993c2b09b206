# SPDX-License-Identifier: Apache-2.0
"""Checks each #include against the layer table in docs/internals/layers.md.

A layer is a folder with a row in the table, plus its subfolders that have no row of their own.
A row of the kind "part" lists subfolders of one layer, lowest first.
declarations.py compares the table with the CMake files.

python3 -m tidy.layers FOLDER <TABLE_FILE prints the layer with which a folder is compiled.
"""

import dataclasses
import re
import sys

from tidy.tree import Finding

INCLUDE = re.compile(r'^[ \t]*#[ \t]*include[ \t]*"([^"]+)"', re.MULTILINE)
ANY_INCLUDE = re.compile(r'^[ \t]*#[ \t]*include[ \t]*[<"]([^>"]+)[>"]', re.MULTILINE)
TABLE_FILE = "docs/internals/layers.md"
PUBLIC_HEADERS = "clients/include/quorate"


@dataclasses.dataclass
class Row:
    may_include: list
    tests_also: list
    libraries: list
    kinds: list
    line: int

    @property
    def pure(self):
        return "pure" in self.kinds

    @property
    def is_part(self):
        return "part" in self.kinds


class Table:
    """The table whose header is: folders | may include | tests also | libraries | kind."""

    def __init__(self, text):
        self.rows = {}
        self.findings = []
        inside = False
        for number, line in enumerate(text.splitlines(), 1):
            cells = [re.findall(r"[^`, ]+", cell) for cell in line.split("|")[1:-1]]
            if line.startswith("| folders | may include |"):
                inside = True
            elif not line.startswith("|"):
                inside = False
            elif inside and not line.startswith("|---"):
                self._add(cells[0], Row(*cells[1:5], number))
        if not self.rows:
            self.findings.append(Finding(TABLE_FILE, 1, "layers", "the layer table is missing"))

    def _add(self, folders, row):
        prefix = folders.pop(0) if folders[0].endswith("/") else ""
        folders = [prefix + folder for folder in folders if folder != "<"]
        for number, folder in enumerate(folders):
            if row.is_part:
                row = dataclasses.replace(row, may_include=folders[:number])
            if self.rows.setdefault(folder, row) is not row:
                self.findings.append(
                    Finding(TABLE_FILE, row.line, "layers", f"{folder} has a row already")
                )

    def find(self, folder):
        """Returns the layer of a folder and its row, or (None, None)."""
        while folder:
            for name in (folder, pattern_of(folder)):
                if name in self.rows:
                    return folder, self.rows[name]
            folder = folder.rpartition("/")[0]
        return None, None

    def allows(self, source, target, in_test):
        layer, row = self.find(source)
        other, _ = self.find(target)
        if in_test or not row.is_part or self._whole_of(layer) != self._whole_of(other):
            layer, other = self._whole_of(layer), self._whole_of(other)
            _, row = self.find(layer)
        allowed = [layer, "base"] + row.may_include
        allowed += ["testing"] + row.tests_also if in_test else []
        allowed += [layer.rpartition("/")[0]] if ".." in allowed else []
        return other is not None and (other in allowed or pattern_of(other) in allowed)

    def unit_of(self, folder):
        """Returns the layer with which a folder is compiled."""
        return self._whole_of(self.find(folder)[0]) or folder

    def _whole_of(self, layer):
        """Returns the layer to which a part belongs, and any other layer unchanged."""
        _, row = self.find(layer)
        return self._whole_of(layer.rpartition("/")[0]) if row and row.is_part else layer


def pattern_of(folder):
    return re.sub(r"^service/[a-z]+", "service/*", folder)


def check_file(file, table):
    if not is_layered(file):
        return
    if table.find(file.folder)[0] is None:
        yield file.finding(1, "layers", f"the layer table has no row for {file.folder}")
        return
    for match in INCLUDE.finditer(file.text):
        line = file.text.count("\n", 0, match.start()) + 1
        yield from _check_include(file, table, line, match.group(1))


def check_own_headers(files):
    """A source must include its own header first.

    Compiling x.cc then proves that x.h is self-contained. The target `headers` checks the rest.
    """
    headers = {file.path for file in files if file.is_header}
    for file in files:
        header = file.path[: -len(".cc")] + ".h"
        if file.suffix != ".cc" or header not in headers or file.is_test:
            continue
        first = ANY_INCLUDE.search(file.text)
        if first is None or not ("/" + header).endswith("/" + first.group(1)):
            line = file.text.count("\n", 0, first.start()) + 1 if first else 1
            name = re.sub(r"^(src|clients/include)/", "", header)
            yield file.finding(line, "headers", f'"{name}" comes first: it must compile alone')


def is_layered(file):
    roots = ("src/", "programs/", "clients/", "bench/", "test/")
    return file.is_cpp and file.path.startswith(roots)


def _check_include(file, table, line, target):
    folder = PUBLIC_HEADERS if target.startswith("quorate/") else target.rpartition("/")[0]
    if not folder or ".." in target:
        yield file.finding(line, "layers", f'"{target}": name the path from src/')
    elif not table.allows(file.folder, folder, file.is_test):
        where = "tests of " if file.is_test else ""
        yield file.finding(
            line, "layers", f'{where}{file.folder} may not include {folder} ("{target}")'
        )


if __name__ == "__main__":
    print(Table(sys.stdin.read()).unit_of(sys.argv[1]))
