# SPDX-License-Identifier: Apache-2.0
"""Tests every guarantee of docs/guarantees.md in every situation, and prints the table. The exit
code is 1 if a cell has failed, or could not run."""

import argparse
import datetime
import os
import pathlib
import re
import sys

import pytest

from verify_report import replace_section, table

HERE = pathlib.Path(__file__).resolve().parent
PAGE = HERE.parents[1] / "docs/guarantees.md"
BEGIN = "<!-- ./dev verify guarantees --publish writes this -->\n"
PASSED, FAILED, NOT_RUN = "✓", "**FAILED**", "**NOT RUN**"


def cell_of(test_id):
    test, situation = re.search(r"::test_(\w+)\[(.+)\]", test_id).groups()
    return test.replace("_", " "), situation


class Results:
    """A plugin that collects the outcome of each test."""

    def __init__(self):
        self.rows, self.situations, self.reasons = {}, {}, {}

    def pytest_xdist_node_collection_finished(self, ids):
        """The results arrive in any order, so the table gets that of the collection."""
        for test, situation in map(cell_of, ids):
            self.rows.setdefault(test, {})
            self.situations.setdefault(situation)

    def pytest_runtest_logreport(self, report):
        test, situation = cell_of(report.nodeid)
        row = self.rows[test]
        if report.failed:
            row[situation] = FAILED
        elif report.skipped and (reason := report.longrepr[2].partition("does not apply: ")[2]):
            row[situation] = f"({self.reasons.setdefault(reason, len(self.reasons) + 1)})"
        elif report.skipped:
            row[situation] = NOT_RUN
        elif report.when == "call":
            row[situation] = PASSED

    def count(self, outcome):
        return sum(list(row.values()).count(outcome) for row in self.rows.values())

    def text(self):
        rows = [
            [test, *(row.get(name, "") for name in self.situations)]
            for test, row in self.rows.items()
        ]
        reasons = "".join(f"{number}. {reason}.\n" for reason, number in self.reasons.items())
        return (
            f"On {datetime.date.today()}, {self.count(PASSED)} cells passed, and "
            f"{self.count(FAILED)} failed. A number says why a test does not apply.\n\n"
            f"{table(['test', *self.situations], rows)}\n{reasons}"
        )


def main():
    parser = argparse.ArgumentParser(prog="./dev verify guarantees", description=__doc__)
    parser.add_argument("--old", type=pathlib.Path, help="the server of the previous release")
    parser.add_argument("--publish", action="store_true", help="write the table into the page")
    options = parser.parse_args()
    if options.old is None:
        from upgrade import build_previous_release

        options.old = build_previous_release("release")
    os.environ["QUORATE_OLD_BINARY"] = str(options.old.resolve())
    results = Results()
    # Most of the time is spent waiting for timeouts, so three situations run side by side.
    code = pytest.main(
        [
            str(HERE.parent / "guarantees"),
            "-v",
            "-rN",
            "--tb=short",
            "-m",
            "",
            "-k",
            "not random and not the_page",
            "-n",
            "3",
            "--dist",
            "loadgroup",
        ],
        [results],
    )
    print("\n" + results.text())
    if code != 0 or results.count(NOT_RUN) > 0:
        return 1
    if options.publish:
        replace_section(PAGE, BEGIN, f"\n{results.text()}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
