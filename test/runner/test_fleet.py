# SPDX-License-Identifier: Apache-2.0
"""`quorate test` on workers gives the verdicts of a local run, even if processes are killed."""

import json
import os
import re
import shutil
import signal
import subprocess
import time

import pytest

from cluster import BINARY, Cluster
from fleet_faults import run_while_processes_die
from gtest_program import VERDICTS, program
from runner import Project, outcomes
from stopwatch import Stopwatch
from waiting import wait_until
from workers import Fleet, nodes_of, processes_with

__all__ = ["program"]  # imported fixture

PYTEST = """
import os, time, pytest

@pytest.fixture(scope="session")
def session():
    yield os.getpid()

@pytest.mark.parametrize("n", range({count}))
def test_number(n, session):
    time.sleep(float(os.environ.get("PAUSE", "0")))
    assert n != 3

@pytest.mark.skip("not today")
def test_skipped(): pass

@pytest.mark.xfail
def test_expected(): assert 0
"""


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster") / "cluster", 1) as made:
        yield made.start()


@pytest.fixture
def project(shared, tmp_path):
    """A project whose tests run on two workers."""
    made = Project(tmp_path / "project")
    made.folder.mkdir()
    made.environment["QUORATE_NODES"] = nodes_of(shared)
    with Fleet(shared, tmp_path, 2) as made.fleet:
        yield made


def test_a_command_list_has_the_same_verdicts_on_workers_as_locally(project):
    project.write(
        "tests",
        """true
exit 77
echo why; exit 3
{"name": "here", "command": "test $(basename $PWD) = project"}
{"name": "slow", "command": "sleep 9", "timeout": 0.3}
{"name": "one", "command": "mkdir l && sleep 0.2 && rmdir l", "needs": {"lock": "l"}}
{"name": "two", "command": "mkdir l && sleep 0.2 && rmdir l", "needs": {"lock": "l"}}
""",
    )
    expected = {
        "true": "passed",
        "exit 77": "skipped",
        "echo why; exit 3": "failed",
        "here": "passed",
        "slow": "timed out",
        "one": "passed",
        "two": "passed",
    }
    results = project.run("commands", "tests", code=1)
    assert outcomes(results) == expected
    assert {each["worker"] for each in results.values()} <= {"w1", "w2"}
    assert results["echo why; exit 3"]["output"] == "why\n"
    assert outcomes(project.run("commands", "tests", "--local", code=1)) == expected
    shown = project.call("commands", "tests").stdout
    assert re.search(r"7 tests, 2 workers with 4 slots", shown), shown
    assert re.search(r"FAIL echo why; exit 3 \(\d+\.\d+ s on w[12]\)", shown), shown


def test_a_flaky_test_is_distinguished_from_a_failed_one(project):
    project.write("tests", "mkdir x && exit 1; true\nfalse\n")
    done = project.call(
        "commands", "tests", "--retries", "1", "--junit", "a.xml", "--html", "a.html"
    )
    assert done.returncode == 1
    assert re.search(r"FLAKY mkdir x", done.stdout), done.stdout
    assert re.search(r"failed on w[12], passed on w[12]", done.stdout), done.stdout
    assert "1 failed, 1 passed, 1 of them flaky" in done.stdout
    assert "<flakyFailure" in (project.folder / "a.xml").read_text()
    page = (project.folder / "a.html").read_text()
    assert page.count("<rect") == 4 and 'class="worker">w' in page
    assert "mkdir x" in project.call("flaky").stdout
    assert outcomes(project.run("--last-failed", code=1)) == {"false": "failed"}


@pytest.mark.skipif(not shutil.which("ctest"), reason="there is no ctest")
def test_tests_that_share_a_fixture_run_on_one_machine(project):
    project.write(
        "build/CTestTestfile.cmake",
        f"""
add_test(up "sh" "-c" "echo $QUORATE_WORKER > where; sleep 1000 & echo $! > server")
add_test(a "sh" "-c" "grep -x $QUORATE_WORKER where && kill -0 $(cat server)")
add_test(b "sh" "-c" "grep -x $QUORATE_WORKER where && kill -0 $(cat server)")
add_test(down "sh" "-c" "kill $(cat server)")
add_test(other "true")
set_tests_properties(up PROPERTIES FIXTURES_SETUP f)
set_tests_properties(a b PROPERTIES FIXTURES_REQUIRED f)
set_tests_properties(down PROPERTIES FIXTURES_CLEANUP f)
set_tests_properties(up a b down PROPERTIES WORKING_DIRECTORY "{project.folder}/build")
""",
    )
    results = project.run("ctest", "build", code=0)
    assert outcomes(results) == dict.fromkeys(["up", "a", "b", "down", "other"], "passed")


def test_gtest_has_the_same_verdicts_on_workers_as_locally(project, program):
    assert outcomes(project.run("gtest", program, code=1)) == VERDICTS


@pytest.mark.soak
def test_pytest_has_the_same_verdicts_on_workers_as_locally(project):
    project.write("tests/test_a.py", PYTEST.format(count=20))
    project.write("tests/test_broken.py", "import no_such_module\n")
    project.write(
        "tests/test_not_here.py", "import pytest\npytest.importorskip('no_such_module')\n"
    )
    here = outcomes(project.run("pytest", "--local", code=1))
    there = project.run("pytest", code=1)
    assert outcomes(there) == here
    assert len(here) == 24 and here["tests/test_a.py::test_number[3]"] == "failed"
    assert "assert 3 != 3" in there["tests/test_a.py::test_number[3]"]["detail"]
    assert "assert 3 != 3" in project.call("output", "tests/test_a.py::test_number[3]").stdout
    again = project.run("--last-failed", code=1)
    assert set(again) == {name for name, outcome in here.items() if outcome == "failed"}


@pytest.mark.soak
def test_a_failure_names_the_package_that_a_worker_lacks(project, tmp_path):
    """Only the first import succeeds, which is the one that lists the tests."""
    project.write(
        "test_a.py",
        f"""
import os, pytest
if os.path.exists("{tmp_path}/listed"):
    pytest.importorskip("rare")
os.mkdir("{tmp_path}/listed")
def test_it(): pass
""",
    )
    results = project.run("pytest", code=1)
    assert "could not import 'rare'" in results["test_a.py::test_it"]["message"]


@pytest.mark.soak
def test_a_session_fixture_that_fails_in_teardown_fails_the_run(project):
    project.write(
        "test_a.py",
        """
import pytest
@pytest.fixture(scope="session")
def server():
    yield
    raise RuntimeError("it has lost a connection")
def test_it(server): pass
""",
    )
    assert "failed" in outcomes(project.run("pytest", "--local", code=1)).values()
    results = project.run("pytest", code=1)
    assert outcomes(results) == {"test_a.py::test_it": "passed", "fixtures of session 1": "failed"}
    assert "it has lost a connection" in results["fixtures of session 1"]["message"]


def test_the_audit_confirms_that_no_test_was_lost_or_counted_twice(project):
    project.write("tests", "".join(f"test {n} != 7\n" for n in range(50)))
    assert project.call("commands", "tests").returncode == 1
    del project.environment["QUORATE_NODES"]  # the run knows its cluster
    done = project.call("audit")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "no test was lost, and none was counted twice" in done.stdout
    assert "50 tasks submitted" in done.stdout and "50 tests in the report" in done.stdout


def test_truncated_test_output_can_be_fetched_in_full_from_the_worker(project):
    project.write("tests", "seq 100000; exit 1\n")
    results = project.run("commands", "tests", code=1)
    assert "bytes left out" in results["seq 100000; exit 1"]["output"]
    del project.environment["QUORATE_NODES"]  # the run knows its cluster
    project.fleet.wait_for_workers()  # a worker whose lease briefly expired has no address
    whole = project.call("output", "seq 100000; exit 1").stdout
    assert whole == "".join(f"{number}\n" for number in range(1, 100001))


def test_the_project_folder_does_not_reveal_the_secret_key_of_the_run(project):
    project.write("tests", "ls .quorate-*; cat .quorate-*; exit 1\n")
    results = project.run("commands", "tests", code=1)
    output = next(iter(results.values()))["output"]
    assert re.fullmatch(r"\.quorate-[0-9a-f]+\n", output), output
    (stored,) = (project.folder / "cache").rglob("run-*.json")
    key = json.loads(stored.read_text())["key"]
    assert key and key[:8] not in output


def test_a_run_times_out_at_its_deadline_even_without_workers(shared, tmp_path):
    project = Project(tmp_path)
    project.environment["QUORATE_NODES"] = nodes_of(shared)
    project.write("tests", "true\n")
    done = project.call("commands", "tests", "--pool", "empty", "--deadline", "1s", timeout=30)
    assert done.returncode == 4, done.stdout + done.stderr


def test_nothing_is_submitted_after_a_batch_was_refused(project):
    too_long = json.dumps({"name": "x" * 2000, "command": "true"})
    project.write("tests", too_long + "\n" + "".join(f"test {n}\n" for n in range(2500)))
    done = project.call("commands", "tests")
    assert done.returncode == 3, done.stdout + done.stderr
    assert all(run["tasks"] < 500 for run in project.fleet.get("/v1/runs")["runs"])


@pytest.fixture
def distant(shared, tmp_path):
    """A project whose folder is hidden from its workers."""
    if os.geteuid() != 0:
        pytest.skip("unsupported here: only root can hide a folder from the workers")
    hidden = tmp_path / "hidden"
    made = Project(hidden / "project")
    made.folder.mkdir(parents=True)
    made.environment["QUORATE_NODES"] = nodes_of(shared)
    with Fleet(shared, tmp_path, 2).hide(hidden) as made.fleet:
        yield made


def test_project_files_are_copied_to_workers_without_a_shared_file_system(distant):
    subprocess.run(["git", "init", "-q"], cwd=distant.folder, check=True)
    distant.write(".gitignore", "ignored\ncache\nreport.jsonl\n")
    distant.write("ignored", "")
    distant.write("quorate-test.json", '{"omit": ["ignored", "cache"]}')
    distant.write("data", "one\n")
    distant.write("tool/check.sh", "#!/bin/sh\ntest $1 = $2\n").chmod(0o755)
    distant.write("large", "x" * 9_000_000)
    (distant.folder / "link").symlink_to("data")
    distant.write(
        "tests",
        f"""tool/check.sh 1 1
tool/check.sh 1 2
tool/check.sh $PWD {distant.folder}
grep one link && test $(wc -c < large) = 9000000
test ! -e ignored
echo two >> data && test $(wc -l < data) = 2
""",
    )
    for _ in range(2):  # the second time, the workers have cached the files
        results = distant.run("commands", "tests", code=1)
        assert [name for name, result in results.items() if result["outcome"] != "passed"] == [
            "tool/check.sh 1 2"
        ]
        assert {result["worker"] for result in results.values()} <= {"w1", "w2"}
    assert (distant.folder / "data").read_text() == "one\n", "a test has changed the client's file"


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("ctest"), reason="there is no ctest")
def test_build_outputs_and_python_modules_are_copied_to_workers(distant):
    distant.write("build/program", "#!/bin/sh\ntest -f $(dirname $0)/library.so\n").chmod(0o755)
    distant.write("build/library.so", "")
    distant.write("build/part.o", "")
    distant.write(
        "build/CTestTestfile.cmake",
        f"""
add_test(program "{distant.folder}/build/program")
add_test(lean "test" "!" "-e" "{distant.folder}/build/part.o")
""",
    )
    distant.write(".gitignore", "build\n")
    subprocess.run(["git", "init", "-q"], cwd=distant.folder, check=True)
    assert outcomes(distant.run("ctest", "build", code=0)) == {
        "program": "passed",
        "lean": "passed",
    }
    distant.write("quorate-test.json", '{"omit": ["build"]}')
    distant.write("helper.py", "answer = 42\n")
    distant.write("test_it.py", "import helper\ndef test_it(): assert helper.answer == 42\n")
    assert outcomes(distant.run("pytest", code=0)) == {"test_it.py::test_it": "passed"}


def test_sigint_stops_the_tests_on_all_workers(project):
    project.write("tests", "".join(f"sleep {98760 + n}\n" for n in range(6)))
    running = subprocess.Popen(
        [BINARY, "test", "commands", "tests"],
        cwd=project.folder,
        env=project.environment,
        stdout=subprocess.PIPE,
        text=True,
    )
    wait_until(lambda: processes_with("sleep\x009876"), 120)
    running.send_signal(signal.SIGINT)
    output = running.communicate(timeout=60)[0]
    assert running.returncode == 130 and "quorate test rerun" in output
    wait_until(lambda: not processes_with("sleep\x009876"))


@pytest.mark.soak
def test_processes_that_tests_leave_behind_end_with_the_run(project, tmp_path):
    mark = f"{tmp_path}/daemon"
    project.write(
        "test_a.py",
        f"""
import subprocess
def test_it(): subprocess.Popen(["setsid", "sh", "-c", "sleep 1000; : {mark}"])
""",
    )
    assert outcomes(project.run("pytest", code=0)) == {"test_a.py::test_it": "passed"}
    assert not processes_with(mark)


@pytest.mark.soak
def test_a_rerun_includes_the_files_that_an_interrupted_run_had_not_collected(project):
    slow = "import os, time\nwhile not os.path.exists('go'): time.sleep(0.05)\n"
    project.write("test_a.py", "def test_a(): pass\n")
    project.write("test_b.py", slow + "def test_b(): assert 0\n")
    project.write("test_c.py", "def test_c(): pass\n")
    running = subprocess.Popen(
        [BINARY, "test", "pytest", "--lazy"],
        cwd=project.folder,
        env=project.environment,
        stdout=subprocess.PIPE,
        text=True,
    )
    ended = project.fleet.ended_tasks()
    wait_until(lambda: project.fleet.ended_tasks() > ended, 120)
    running.send_signal(signal.SIGINT)
    assert "1 of 3 ran" in running.communicate(timeout=60)[0] and running.returncode == 130
    project.write("go", "")
    assert outcomes(project.run("rerun", code=1)) == {
        "test_a.py::test_a": "passed",
        "test_b.py::test_b": "failed",
        "test_c.py::test_c": "passed",
    }


@pytest.mark.parametrize(
    "command", [["test", "commands", "tests"], ["test", "pytest"], ["exec", "--", "sleep", "98750"]]
)
def test_sigint_stops_the_client_promptly_when_the_cluster_is_down(
    directory, tmp_path, command, timed
):
    project = Project(tmp_path / "project")
    project.folder.mkdir()
    project.write("tests", "sleep 98750\n")
    project.write("test_a.py", "import time\ndef test_it(): time.sleep(98750)\n")
    with Cluster(directory, 1) as cluster:
        cluster.start()
        project.environment["QUORATE_NODES"] = nodes_of(cluster)
        with Fleet(cluster, tmp_path, 1) as fleet:
            running = subprocess.Popen(
                [BINARY, *command],
                cwd=project.folder,
                env=project.environment,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            wait_until(lambda: fleet.get("/v1/workers")["workers"][0]["running"], 120)
            for node in cluster.nodes.values():
                node.kill()
            time.sleep(0.5)
            with Stopwatch() as watch:
                running.send_signal(signal.SIGINT)
                output = running.communicate(timeout=60)[0]
            assert not timed or watch.seconds < 2.5, output
            assert running.returncode == 130, output
            assert "the cluster does not respond" in output.lower()


@pytest.mark.parametrize("tool", ["commands", pytest.param("pytest", marks=pytest.mark.soak)])
def test_each_test_has_one_result_while_nodes_and_workers_are_killed(
    directory, tmp_path, rounds, tool
):
    project = Project(tmp_path / "project")
    project.folder.mkdir()
    count = rounds(200, quick=40)
    is_full = count > 40
    pace = (0.5, 2.0, 1_000) if is_full else (0.1, 0.2, 2)
    project.write("tests", "".join(f"sleep ${{PAUSE:-0}}; test {n} != 7\n" for n in range(count)))
    project.write("test_a.py", PYTEST.format(count=count // 2))
    project.write("test_b.py", PYTEST.format(count=count // 2))
    words = ["commands", "tests"] if tool == "commands" else ["pytest", "--divide"]
    expected = outcomes(project.run(*words, "--local", code=1))
    words += ["--env", "PAUSE"]
    with Cluster(directory, 3) as cluster:
        cluster.start()
        project.environment.update(QUORATE_NODES=nodes_of(cluster), PAUSE="0.4")
        with Fleet(cluster, tmp_path, 3) as fleet:
            results, kills = run_while_processes_die(project, words, fleet, count, pace)
            assert outcomes(results) == expected
            assert kills >= (4 if is_full else 2)  # nodes and workers, alternately
            cluster.wait_healthy()
            done = project.call("audit")
            assert done.returncode == 0, done.stdout + done.stderr
            print(f"{kills} kills\n{done.stdout}")
