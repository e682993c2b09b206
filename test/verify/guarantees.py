# SPDX-License-Identifier: Apache-2.0
"""Tests every guarantee of docs/guarantees.md in every situation, and prints the table. The exit
code is 1 if a cell has failed."""
import argparse
import os
import pathlib
import re
import sys

import pytest

HERE = pathlib.Path(__file__).resolve().parent
PAGE = HERE.parents[1] / "docs/guarantees.md"
BEGIN, END = "<!-- ./dev verify guarantees --publish writes this -->\n", "<!-- end -->\n"
LAST_RELEASE = "aa94c305a0b70d2aae5be29ef28dba96ce455cda"  # 0.2.0


class Table:
    """A plugin that collects the outcome of each test."""

    def __init__(self):
        self.cells, self.reasons = {}, {}

    def pytest_runtest_logreport(self, report):
        test, situation = re.search(r"::test_(\w+)\[(.+)\]", report.nodeid).groups()
        row = self.cells.setdefault(test.replace("_", " "), {})
        if report.failed:
            row[situation] = "**FAILED**"
        elif report.skipped:
            reason = report.longrepr[2].rpartition(": ")[2]
            row[situation] = f"({self.reasons.setdefault(reason, len(self.reasons) + 1)})"
        elif report.when == "call":
            row[situation] = "✓"

    def text(self):
        situations = list(next(iter(self.cells.values())))
        rows = [["test", *situations], ["---"] * (1 + len(situations)),
                *([test, *map(row.get, situations)] for test, row in self.cells.items())]
        reasons = "; ".join(f"({number}) {reason}" for reason, number in self.reasons.items())
        return ("".join(f"| {' | '.join(row)} |\n" for row in rows) +
                f"\nA guarantee does not apply where {reasons}.\n")


def main():
    parser = argparse.ArgumentParser(prog="./dev verify guarantees", description=__doc__)
    parser.add_argument("--old", type=pathlib.Path, help="the server of the previous release")
    parser.add_argument("--publish", action="store_true", help="write the table into the page")
    options = parser.parse_args()
    if options.old is None:
        from upgrade import build_commit
        options.old = build_commit(LAST_RELEASE, "release")
    os.environ["QUORATE_OLD_BINARY"] = str(options.old.resolve())
    table = Table()
    code = pytest.main([str(HERE.parent / "guarantees"), "-q", "-rN", "--tb=short", "-m", "", "-k",
                        "not random"], [table])
    print("\n" + table.text())
    if options.publish and code == 0:
        head, _, rest = PAGE.read_text().partition(BEGIN)
        PAGE.write_text(f"{head}{BEGIN}\n{table.text()}\n{END}{rest.partition(END)[2]}")
    return min(code, 1)


if __name__ == "__main__":
    sys.exit(main())
