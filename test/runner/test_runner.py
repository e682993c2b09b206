# SPDX-License-Identifier: Apache-2.0
"""quorate test: programs, lists, reports, terminals and signals."""

import os
import pty
import re
import shutil
import signal
import time
import xml.etree.ElementTree

import pytest

from cluster import BINARY
from gtest_program import VERDICTS, program
from runner import Project, outcomes
from stopwatch import Stopwatch
from waiting import wait_until

__all__ = ["program"]  # imported fixture


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_each_test_of_a_gtest_program_gets_its_verdict(project, program):
    project.environment["GTEST_TOTAL_SHARDS"] = "2"
    project.environment["GTEST_SHARD_INDEX"] = "0"
    for flags in ([], ["--alone"]):
        results = project.run("gtest", program, "-j2", *flags, code=1)
        assert outcomes(results) == VERDICTS
        assert results["suite.fails"]["place"].endswith("a.cc:7")
    chosen = project.run("gtest", program, "--gtest_filter=*passes", code=0)
    assert set(chosen) == {"suite.passes"}


def test_cases_that_ctest_discovered_share_a_process(project, program):
    shutil.copy(program, project.folder / "a_test")
    tests = "".join(
        f"add_test([=[{name}]=] {project.folder}/a_test --gtest_filter={name} "
        "--gtest_also_run_disabled_tests)\n"
        f"set_tests_properties([=[{name}]=] PROPERTIES SKIP_REGULAR_EXPRESSION "
        "[==[\\[  SKIPPED \\]]==])\n"
        for name in VERDICTS
        if "DISABLED" not in name
    )
    project.write("build/CTestTestfile.cmake", tests)
    results = project.run("ctest", "build", code=1)
    expected = {name: each for name, each in VERDICTS.items() if "DISABLED" not in name}
    # ctest checks only the exit code of each test, so exit(0) counts as a pass.
    assert outcomes(results) == {**expected, "suite.exits": "passed"}


def test_a_list_of_commands_runs_as_tests(project):
    project.write(
        "tests",
        """# comment
true
exit 77
{"name": "json", "command": ["sh", "-c", "test $A-$PWD = 1-/usr"], "env": {"A": "1"}, "cwd": "/usr"}
{"name": "slow", "command": "sleep 9", "timeout": 0.3}
{"name": "one", "command": "mkdir l && sleep 0.2 && rmdir l", "needs": {"lock": "l"}}
{"name": "two", "command": "mkdir l && sleep 0.2 && rmdir l", "needs": {"lock": "l"}}
""",
    )
    assert outcomes(project.run("commands", "tests", "-j4", code=1)) == {
        "true": "passed",
        "exit 77": "skipped",
        "json": "passed",
        "slow": "timed out",
        "one": "passed",
        "two": "passed",
    }
    project.write("wrong", 'true\n{"comand": "x"}\n')
    done = project.call("commands", "wrong")
    assert done.returncode == 2 and "line 2: comand is unknown" in done.stderr


def test_junit_and_html_reports_are_written(project):
    project.write(
        "tests",
        '{"name": "bad", "command": "printf \'<\\\\033[1m&\\\\001\'; exit 1"}\n'
        '{"name": "flaky", "command": "mkdir x && exit 1; true"}\ntrue\n',
    )
    done = project.call(
        "commands", "tests", "--retries", "1", "--junit", "a.xml", "--html", "a.html"
    )
    assert done.returncode == 1
    suite = xml.etree.ElementTree.parse(project.folder / "a.xml").getroot()
    assert suite.tag == "testsuite"
    assert (suite.get("tests"), suite.get("failures"), suite.get("errors")) == ("3", "1", "0")
    cases = {each.get("name"): each for each in suite.iter("testcase")}
    assert [each.tag for each in cases["bad"]] == ["failure", "rerunFailure"]
    assert [each.tag for each in cases["flaky"]] == ["flakyFailure"]
    assert "<&" in cases["bad"].find("failure").text
    page = (project.folder / "a.html").read_text()
    assert page.count("<rect") == 5 and "http" not in page


def test_the_results_of_earlier_runs_can_be_shown(project):
    assert project.call("results").returncode == 2
    project.write("tests", "true\necho why; false\n")
    project.call("commands", "tests")
    shown = project.call("results", "--failed").stdout
    assert "run 1" in shown and "1 failed, 1 passed" in shown and "    why" in shown
    path = project.call("results", "--json").stdout.strip()
    assert len(open(path, encoding="utf-8").readlines()) == 2


def test_fail_fast_starts_no_more_tests(project):
    project.write("tests", "".join(f"exit 1 # {n}\n" for n in range(9)))
    results = project.run("commands", "tests", "-j1", "--fail-fast=2", code=1)
    assert sorted(outcomes(results).values()) == ["failed"] * 2 + ["not run"] * 7


def test_the_deadline_ends_the_run(project, timed):
    project.write("tests", "sleep 300\nsleep 301\n")
    begin = time.monotonic()
    results = project.run("commands", "tests", "-j1", "--deadline", "1s", code=4)
    assert time.monotonic() - begin < (10 if timed else 200)
    assert set(outcomes(results).values()) == {"not run"}


def test_wrong_usage_says_what_is_wrong(project):
    rows = [
        (["pyest"], "did you mean pytest?"),
        (["ctest"], "not the build tree"),
        (["commands", "x", "--shard", "3/2"], "--shard must be"),
        (["gtest"], "needs the path"),
        (["commands", "x", "--slots", "many"], "--slots must be"),
        (["commands", "x"], "cannot read x"),
        (["gtest", "/bin/true"], "does not list its tests"),
    ]
    for words, error in rows:
        done = project.call(*words)
        assert done.returncode == 2 and error in done.stderr, (words, done.stderr)


# ---- a terminal ---------------------------------------------------------------------------------


class Terminal:
    """`quorate test` in a terminal of 80 columns."""

    def __init__(self, project, *words):
        pid, self.descriptor = pty.fork()
        if pid == 0:
            os.chdir(project.folder)
            os.execve(
                BINARY,
                [BINARY, "test", *words],
                {**project.environment, "TERM": "xterm", "COLUMNS": "80"},
            )
        self.pid = pid
        self.text = ""

    def read_until(self, pattern, timeout=30):
        end = time.monotonic() + timeout
        while not re.search(pattern, self.text):
            assert time.monotonic() < end, self.text
            self.text += os.read(self.descriptor, 65536).decode()

    def wait(self):
        try:
            while more := os.read(self.descriptor, 65536):
                self.text += more.decode()
        except OSError:  # the other side is closed
            pass
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def test_the_terminal_keeps_failures_and_clears_the_progress_bar(project):
    project.write("tests", "echo reason; exit 3\nuntil [ -e seen ]; do sleep 0.05; done\n")
    terminal = Terminal(project, "commands", "tests", "-j2")
    terminal.read_until("1 of 2, 1 failed")
    project.write("seen", "")
    assert terminal.wait() == 1
    assert "2 tests, 2 slots on this host" in terminal.text
    assert "━" in terminal.text and "1 of 2, 1 failed" in terminal.text
    last = terminal.text[terminal.text.rindex("\x1b[J") :]
    assert "1 failed, 1 passed" in last and "━" not in last
    assert "again" in last and "quorate test --last-failed" in last


@pytest.mark.parametrize("first, interrupts", [("true", 1), ("trap '' INT", 2)])
def test_an_interrupt_stops_the_tests(project, first, interrupts, timed):
    project.write("tests", "".join(f"{first}; mkdir begun{n}; sleep 30\n" for n in (1, 2, 3)))
    terminal = Terminal(project, "commands", "tests", "-j2")
    terminal.read_until("begun2; sleep 30")
    wait_until(lambda: len(list(project.folder.glob("begun*"))) >= 2, 120)
    with Stopwatch() as watch:
        os.kill(terminal.pid, signal.SIGINT)
        terminal.read_until("Stopping 2 tests. Press Ctrl-C again to kill them.")
        if interrupts == 2:
            os.kill(terminal.pid, signal.SIGINT)
        assert terminal.wait() == 130
    assert not timed or watch.seconds < 2.5, "the second one does not wait for the grace"
    assert "0 of 3 ran" in terminal.text and "quorate test rerun" in terminal.text
