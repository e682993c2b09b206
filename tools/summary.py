# SPDX-License-Identifier: Apache-2.0
"""summary.py FOLDER [NOTE...]: prints the last lines of `./dev test`.

FOLDER/steps has a line "RESULT SECONDS NAME" for each step. A step may leave a JUnit report in
NAME.xml, or its output in NAME.log. A step without a report counts as one test.
"""

import pathlib
import re
import sys
from xml.etree import ElementTree

# How the simulator and the test runner of Node.js report a failure.
FAILURE = re.compile(r"^(?:FAILED (?=seed)|(?=NEVER REACHED)| *not ok \d+ - |✖ )(.*)", re.MULTILINE)


def read_report(path):
    """Returns the names of the tests by their outcome."""
    tests = {"passed": [], "failed": [], "skipped": []}
    try:
        cases = list(ElementTree.parse(path).iter("testcase"))
    except OSError, ElementTree.ParseError:
        cases = []
    for case in cases:
        tags = {child.tag for child in case}
        outcome = (
            "failed"
            if tags & {"failure", "error"}
            else "skipped"
            if "skipped" in tags
            else "passed"
        )
        name = f"{case.get('classname', '')}.{case.get('name')}"
        tests[outcome].append(name.removeprefix("tests.").lstrip("."))
    return tests


def summarize(folder, notes):
    table, failures = [], []
    passed = failed = 0
    for line in (folder / "steps").read_text().splitlines():
        result, seconds, step = line.split()
        tests = read_report(folder / f"{step}.xml")
        counts = ", ".join(f"{outcome}: {len(names)}" for outcome, names in tests.items() if names)
        table.append(f"{result:<8}{seconds:>5} s  {step:<12}{counts}".rstrip())
        names = tests["failed"]
        log = folder / f"{step}.log"
        if result == "FAILED" and log.exists():
            names += FAILURE.findall(log.read_text(errors="replace"))
        if result == "FAILED":
            failures += [f"FAILED {step}: {name}" for name in names] or [f"FAILED {step}"]
            failed += len(names) or 1
        passed += len(tests["passed"]) if counts else result == "ok"
    return [*table, *failures, *notes, f"{passed} passed, {failed} failed"], failed


if __name__ == "__main__":
    lines, failures = summarize(pathlib.Path(sys.argv[1]), sys.argv[2:])
    print("\n".join(lines))
    sys.exit(1 if failures else 0)
