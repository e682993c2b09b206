# SPDX-License-Identifier: Apache-2.0
"""quorate test pytest: verdicts, fixtures that stay alive, and processes that die."""

import signal
import subprocess
import sys

import pytest

from cluster import BINARY
from runner import Project, outcomes
from waiting import wait_until

PYTHON = ("--python", sys.executable)


@pytest.fixture
def project(tmp_path):
    made = Project(tmp_path)
    made.write("pytest.ini", "[pytest]\naddopts = -ra\nmarkers = slow\n")
    return made


def test_each_pytest_outcome_maps_to_a_verdict(project):
    project.write(
        "test_all.py",
        """
import pytest
def test_passes(): pass
def test_fails():
    number = 1
    assert number == 2
def test_skips(): pytest.skip("no gpu")
@pytest.mark.xfail(reason="known")
def test_xfails(): assert 0
@pytest.mark.xfail
def test_xpasses(): pass
@pytest.mark.xfail(strict=True)
def test_xpasses_strictly(): pass
@pytest.fixture
def broken(): raise RuntimeError("setup")
def test_has_a_broken_fixture(broken): pass
@pytest.fixture
def ends_badly():
    yield
    raise RuntimeError("teardown")
def test_has_a_broken_teardown(ends_badly): pass
@pytest.mark.parametrize("value", ["a::b", "c/d"])
def test_has_parameters(value): pass
class TestClass:
    def test_method(self): pass
""",
    )
    project.write("test_module_skipped.py", "import pytest\npytest.importorskip('nowhere')\n")
    project.write("test_not_importable.py", "import nowhere\n")
    project.write("pkg/__init__.py", "")
    project.write("pkg/test_in_package.py", "def test_one(): pass\n")
    results = project.run("pytest", *PYTHON, code=1)
    assert outcomes(results) == {
        "test_all.py::test_passes": "passed",
        "test_all.py::test_fails": "failed",
        "test_all.py::test_skips": "skipped",
        "test_all.py::test_xfails": "expected failure",
        "test_all.py::test_xpasses": "unexpected pass",
        "test_all.py::test_xpasses_strictly": "failed",
        "test_all.py::test_has_a_broken_fixture": "failed",
        "test_all.py::test_has_a_broken_teardown": "failed",
        "test_all.py::test_has_parameters[a::b]": "passed",
        "test_all.py::test_has_parameters[c/d]": "passed",
        "test_all.py::TestClass::test_method": "passed",
        "test_module_skipped.py": "skipped",
        "test_not_importable.py": "failed",
        "pkg/test_in_package.py::test_one": "passed",
    }
    failed = results["test_all.py::test_fails"]
    assert failed["place"] == "test_all.py:6"
    assert "assert 1 == 2" in failed["message"]
    assert ">       assert number == 2" in failed["detail"]
    assert results["test_all.py::test_skips"]["message"] == "no gpu"


CRASH = """
import os, signal, time
def test_before(): pass
def test_culprit():
    {}
def test_after(): pass
"""


@pytest.mark.parametrize(
    "code, outcome, limit",
    [
        ("os._exit(0)", "crashed", "60s"),
        pytest.param(
            "os.kill(os.getpid(), signal.SIGSEGV)", "crashed", "60s", marks=pytest.mark.soak
        ),
        ("time.sleep(60)", "timed out", "3s"),
    ],
)
def test_a_crash_or_hang_fails_only_the_test_that_caused_it(project, code, outcome, limit):
    project.write("test_crash.py", CRASH.format(code))
    results = project.run("pytest", *PYTHON, "--timeout", limit, code=1)
    assert outcomes(results) == {
        "test_crash.py::test_before": "passed",
        "test_crash.py::test_culprit": outcome,
        "test_crash.py::test_after": "passed",
    }
    if outcome == "timed out":  # pytest has shown where it hung
        assert "test_crash.py" in results["test_crash.py::test_culprit"]["output"]


def test_a_killed_test_runs_once_more(project):
    project.write(
        "test_kill.py",
        CRASH.format(
            "if not os.path.exists('x'): open('x', 'w'); os.kill(os.getpid(), signal.SIGKILL)"
        ),
    )
    results = project.run("pytest", *PYTHON, code=0)
    assert set(outcomes(results).values()) == {"passed"}


@pytest.mark.parametrize("flags, code", [(("--deadline", "3s"), 4), ((), 130)])
def test_a_run_stopped_during_collection_is_not_reported_as_an_empty_suite(project, flags, code):
    project.write("conftest.py", "import time\nopen('begun', 'w').close()\ntime.sleep(600)\n")
    project.write("test_it.py", "def test_it(): pass\n")
    running = subprocess.Popen(
        [BINARY, "test", "pytest", *PYTHON, *flags],
        cwd=project.folder,
        env=project.environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    if not flags:
        wait_until(lambda: (project.folder / "begun").exists(), 120)
        running.send_signal(signal.SIGINT)
    output = running.communicate(timeout=60)[0]
    assert running.returncode == code, output
    assert "found no tests" not in output
    assert "no tests have been run" in project.call("results").stderr


@pytest.mark.soak
def test_a_file_that_crashes_on_import_is_reported_as_crashed(project):
    project.write("test_import.py", "import os\nos._exit(3)\n")
    project.write("test_other.py", "def test_one(): pass\n")
    done = project.call("pytest", *PYTHON, "-n1")
    assert done.returncode == 3 and "while it collected the tests" in done.stdout
    results = project.run("pytest", *PYTHON, "-n1", "--lazy", code=1)
    assert outcomes(results) == {"test_import.py": "crashed", "test_other.py::test_one": "passed"}


def test_fixtures_stay_alive_between_files(project):
    project.write(
        "conftest.py",
        """
import os, pytest
def note(text):
    with open("log", "a") as log: log.write(text + "\\n")
@pytest.fixture(scope="session")
def session(worker):
    note("session begins"); yield; note("session ends")
@pytest.fixture(scope="session")
def worker(): return os.environ["PYTEST_XDIST_WORKER"]
@pytest.fixture(scope="module")
def module(): note("module begins"); yield; note("module ends")
""",
    )
    for name in "abc":
        project.write(
            f"test_{name}.py",
            "def test_1(session, module): pass\ndef test_2(session, module): pass\n",
        )
    project.write("test_bb.py", "import pytest\npytest.skip('x', allow_module_level=True)\n")
    results = project.run("pytest", *PYTHON, "-n1", code=0)
    assert len(results) == 7
    log = (project.folder / "log").read_text().splitlines()
    assert log == ["session begins", *["module begins", "module ends"] * 3, "session ends"]


def test_pytest_arguments_select_the_tests(project, rounds):
    project.write(
        "test_a.py",
        "import pytest\ndef test_x(): pass\ndef test_y(): pass\n"
        "@pytest.mark.slow\ndef test_z(): pass\n",
    )
    project.write("test_b.py", "def test_x(): pass\n")
    rows = [
        (["-k", "test_x"], {"test_a.py::test_x", "test_b.py::test_x"}),
        (["-m", "slow"], {"test_a.py::test_z"}),
        (["test_b.py", "test_a.py::test_y"], {"test_b.py::test_x", "test_a.py::test_y"}),
        (["--lazy", "-k", "not test_x"], {"test_a.py::test_y", "test_a.py::test_z"}),
    ]
    for words, expected in rows[: rounds(len(rows))]:
        assert set(project.run("pytest", *PYTHON, *words, code=0)) == expected, words
    wrong = project.call("pytest", *PYTHON, "--no-such-option")
    assert wrong.returncode == 2 and "--no-such-option" in wrong.stdout
    assert project.call("pytest", *PYTHON, "-k", "nothing").returncode == 2


@pytest.mark.soak
def test_failed_tests_can_be_rerun_and_retries_detect_flaky_tests(project):
    project.write(
        "test_a.py",
        """
import os
def test_good(): pass
def test_bad(): assert os.path.exists("repaired")
def test_flaky():
    if not os.path.exists("x"):
        open("x", "w"); assert 0
""",
    )
    results = project.run("pytest", *PYTHON, "--retries", "1", code=1)
    assert outcomes(results) == {
        "test_a.py::test_good": "passed",
        "test_a.py::test_bad": "failed",
        "test_a.py::test_flaky": "flaky",
    }
    assert results["test_a.py::test_bad"]["attempts"] == 2
    assert "test_a.py::test_flaky" in project.call("flaky").stdout
    project.write("repaired", "")
    again = project.call("--last-failed")
    assert again.returncode == 0 and "1 passed" in again.stdout
    assert "No test failed" in project.call("--last-failed").stdout


@pytest.mark.soak
def test_the_failures_of_an_earlier_run_run_again(project):
    project.write("test_a.py", "def test_1(): assert 0\ndef test_2(): pass\n")
    project.write("test_b.py", "def test_1(): assert 0\n")
    project.run("pytest", *PYTHON, "test_a.py", code=1)
    project.run("pytest", *PYTHON, "test_b.py", code=1)
    again = project.run("--last-failed", "1", code=1)
    assert outcomes(again) == {"test_a.py::test_1": "failed"}


@pytest.mark.soak
def test_splitting_a_slow_file_across_processes_also_runs_newly_added_tests(project):
    slow = "import time\n" + "".join(f"def test_{n}(): time.sleep(0.2)\n" for n in range(6))
    project.write("test_slow.py", slow)
    assert len(project.run("pytest", *PYTHON, "-n2", code=0)) == 6
    # No test ends until two processes have started one, however slowly the second starts.
    project.write(
        "conftest.py",
        """
import glob, os, time
def pytest_runtest_setup():
    open(f"begun-{os.getpid()}", "w").close()
    end = time.monotonic() + 30
    while len(glob.glob("begun-*")) < 2 and time.monotonic() < end: time.sleep(0.02)
""",
    )
    project.write("test_slow.py", slow + "def test_new(): pass\n")
    results = project.run("pytest", *PYTHON, "-n2", "--divide", code=0)
    assert len(results) == 7
    assert {each["slot"] for each in results.values()} == {1, 2}


@pytest.mark.soak
def test_a_report_has_the_beginning_and_the_end_of_a_long_output(project):
    project.write(
        "test_loud.py",
        """
def test_loud():
    print("begin")
    for _ in range(20_000): print("x" * 99)
    print("end")
    assert 0
""",
    )
    output = project.run("pytest", *PYTHON, code=1)["test_loud.py::test_loud"]["output"]
    assert "begin\nxxx" in output and "xxx\nend\n" in output and "assert 0" in output
    assert "characters left out" in output and len(output) < 100_000


@pytest.mark.soak
def test_an_interrupted_run_can_be_resumed(project):
    for name in "abcd":
        project.write(
            f"test_{name}.py", f"def test_1(): assert {name != 'b'}\ndef test_2(): pass\n"
        )
    first = project.run("pytest", *PYTHON, "-n1", "-x", code=1)
    assert outcomes(first) == {
        "test_a.py::test_1": "passed",
        "test_a.py::test_2": "passed",
        "test_b.py::test_1": "failed",
        "test_b.py::test_2": "not run",
        "test_c.py": "not run",
        "test_d.py": "not run",
    }
    rest = project.call("rerun", "--junit", "all.xml")
    assert 'tests="8" failures="1"' in (project.folder / "all.xml").read_text()
    assert "5 passed" in rest.stdout
    for done in (rest, project.call("rerun")):
        assert done.returncode == 1 and "test_b.py::test_1" in done.stderr, done.stdout
    assert len(project.run("rerun", code=1)) == 8
    assert outcomes(project.run("--last-failed", code=1)) == {"test_b.py::test_1": "failed"}


@pytest.mark.parametrize("place", ["test", pytest.param("session", marks=pytest.mark.soak)])
def test_a_rerun_reports_a_failure_from_the_pytest_sessionfinish_hook(project, place):
    project.write(
        "conftest.py",
        """
import os, pathlib, signal, time
def stop(place):
    if os.path.exists(place):
        os.remove(place)
        os.kill(os.getppid(), signal.SIGINT)
        time.sleep(600)
passed = set()
def pytest_runtest_logreport(report): passed.add(report.nodeid)
def pytest_runtest_setup(item):
    if item.name == "test_b": stop("test")
def pytest_sessionfinish(session):
    if not hasattr(session.config, "workerinput") and "test_a.py::test_a" in passed:
        stop("session")
        session.exitstatus = 1
""",
    )
    project.write("test_a.py", "def test_a(): pass\ndef test_b(): pass\n")
    project.write(place, "")
    project.run("pytest", "-j1", code=130)
    assert outcomes(project.run("rerun", code=1))["pytest session"] == "failed"
