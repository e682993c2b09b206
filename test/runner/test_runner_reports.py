# SPDX-License-Identifier: Apache-2.0
"""Reports of `quorate test` for other programs, and its exit codes."""

import os
import re
import xml.etree.ElementTree

import pytest

from runner import Project

TESTS = r"""{"name": "suite.passes", "command": "true"}
{"name": "suite.fails", "command": "printf '<\\033[1m&\\001\\377'; exit 1"}
{"name": "suite.flaky", "command": "mkdir once && exit 1; true"}
{"name": "suite.skips", "command": "echo no gpu; exit 77"}
{"name": "suite.crashes", "command": "kill -SEGV $$"}
{"name": "suite.hangs", "command": "sleep 9", "timeout": 0.2}
{"name": "<&\">", "command": "true"}
"""

# The intersection of the Jenkins (junit-10) and Surefire schemas. For each element: required
# attributes, optional attributes, children in order, and whether it may have text.
ATTEMPT = ({"type"}, {"message"}, ["stackTrace", "system-out", "system-err"], False)
ELEMENTS = {
    "testsuite": (
        {"name", "tests", "failures", "errors", "skipped"},
        {"time", "group"},
        ["properties", "testcase"],
        False,
    ),
    "properties": (set(), set(), ["property"], False),
    "property": ({"name", "value"}, set(), [], False),
    "testcase": (
        {"name", "time"},
        {"classname", "group"},
        [
            "failure",
            "rerunFailure",
            "flakyFailure",
            "skipped",
            "error",
            "rerunError",
            "flakyError",
            "system-out",
            "system-err",
        ],
        False,
    ),
    "failure": ({"type"}, {"message"}, [], True),
    "error": ({"type"}, {"message"}, [], True),
    "skipped": (set(), {"message"}, [], True),
    "rerunFailure": ATTEMPT,
    "flakyFailure": ATTEMPT,
    "stackTrace": (set(), set(), [], True),
    "system-out": (set(), set(), [], True),
}


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def problems_of(element, path=""):
    path += "/" + element.tag
    if element.tag not in ELEMENTS:
        return [f"{path} is unknown"]
    needed, possible, order, has_text = ELEMENTS[element.tag]
    names = set(element.attrib)
    found = [f"{path} lacks {name}" for name in needed - names]
    found += [f"{path} must not have {name}" for name in names - needed - possible]
    if "time" in names and not re.fullmatch(r"\d+(\.\d{1,3})?", element.get("time")):
        found.append(f"{path} has the time {element.get('time')}")
    if not has_text and (element.text or "").strip():
        found.append(f"{path} must not have text")
    places = [order.index(child.tag) if child.tag in order else -1 for child in element]
    if -1 in places or places != sorted(places):
        found.append(f"{path} has {[child.tag for child in element]}")
    return found + [each for child in element for each in problems_of(child, path)]


def test_jenkins_and_surefire_accept_the_junit_report(project):
    project.write("tests", TESTS)
    assert project.call("commands", "tests", "--retries", "1", "--junit", "a.xml").returncode == 1
    suite = xml.etree.ElementTree.parse(project.folder / "a.xml").getroot()
    assert not problems_of(suite)
    assert {name: suite.get(name) for name in ("tests", "failures", "errors", "skipped")} == {
        "tests": "7",
        "failures": "3",
        "errors": "0",
        "skipped": "1",
    }
    cases = {case.get("name"): [child.tag for child in case] for case in suite.iter("testcase")}
    assert cases == {
        "passes": [],
        "fails": ["failure", "rerunFailure"],
        "flaky": ["flakyFailure"],
        "skips": ["skipped"],
        "crashes": ["failure", "rerunFailure"],
        "hangs": ["failure", "rerunFailure"],
        '<&">': [],
    }


@pytest.mark.parametrize(
    "code, tests, flags, said",
    [
        (0, "true\nexit 77\n", [], "1 passed, 1 skipped"),
        (1, "true\nfalse\n", [], "1 failed, 1 passed"),
        (2, "# none\n", [], "found no tests"),
        (2, "true\n", ["--slots", "many"], "--slots must be"),
        (3, "true\n", ["--junit", "no/such/folder/a.xml"], "cannot write no/such/folder/a.xml"),
        (4, "true\nsleep 30\n", ["--deadline", "1s"], "The run has reached its time limit"),
    ],
)
def test_each_outcome_of_a_run_has_its_exit_code(project, code, tests, flags, said):
    project.write("tests", tests)
    done = project.call("commands", "tests", "-j1", *flags)
    assert done.returncode == code, done.stdout + done.stderr
    assert said in done.stdout + done.stderr


def test_a_runner_setup_error_exits_with_3(project):
    project.write("tests", "false\n")
    project.environment["TMPDIR"] = os.fspath(project.folder / "missing")
    done = project.call("commands", "tests")
    assert done.returncode == 3 and "cannot make a temporary folder" in done.stderr
