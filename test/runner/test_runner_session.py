# SPDX-License-Identifier: Apache-2.0
"""`quorate test pytest` must fail whenever pytest fails: sessions, plugins and whole files."""

import os
import subprocess
import sys

import pytest

from runner import outcomes
from session_fixtures import node, project, remote

__all__ = ["node", "project", "remote"]  # imported fixtures

PYTEST = ("pytest", "--python", sys.executable, "-n1")

# A plugin that works like pytest-cov: the workers measure, and the controller checks the total.
COUNTING = """
import pytest
seen = []
def pytest_configure_node(node): node.workerinput["weight"] = 2
def pytest_runtest_call(item): seen.append(item.config.workerinput["weight"])
def pytest_testnodedown(node): seen.extend(node.workeroutput["seen"])
def pytest_sessionfinish(session):
    if hasattr(session.config, "workerinput"):
        session.config.workeroutput["seen"] = seen
    elif sum(seen) < 6:
        session.exitstatus = 1
def pytest_terminal_summary(terminalreporter):
    passed = terminalreporter.stats.get("passed", [])
    terminalreporter.write_line(f"weight {sum(seen)} of {len(passed)}")
"""
IN_ORDER = """
import time
made = []
def test_create(): time.sleep(0.1); made.append(1)
def test_read(): time.sleep(0.2); assert made.pop()
"""
WITH_PROCESS_ID = """
import os, pytest
@pytest.mark.parametrize("process", [os.getpid()])
"""


@pytest.fixture(params=["project", pytest.param("remote", marks=pytest.mark.soak)])
def anywhere(request):
    return request.getfixturevalue(request.param)


def test_a_crashed_test_stays_crashed_if_the_retry_cannot_find_it(project):
    project.write("test_a.py", WITH_PROCESS_ID + "def test_bad(process): os._exit(0)\n")
    assert list(outcomes(project.run(*PYTEST, "--retries", "1", code=1)).values()) == ["crashed"]


def test_two_tests_with_one_id_both_count(project):
    project.write("test_a.py", "once = [1]\ndef test_it(): once.pop()\n")
    results = project.run(*PYTEST, "--keep-duplicates", "test_a.py", "test_a.py", code=1)
    assert outcomes(results) == {"test_a.py::test_it": "passed", "test_a.py::test_it #2": "failed"}


def test_xdist_controller_hooks_exchange_data_with_workers_and_can_fail_the_run(anywhere):
    anywhere.write("conftest.py", COUNTING)
    anywhere.write("test_a.py", "import warnings\ndef test_it(): warnings.warn('too old')\n")
    anywhere.write("test_b.py", "def test_it(): pass\n")
    done = anywhere.call(*PYTEST)
    assert done.returncode == 1 and "weight 4 of 2" in done.stdout, done.stdout
    assert "UserWarning: too old" in done.stdout and "FAILED   pytest session" in done.stdout
    anywhere.write("test_c.py", "def test_it(): pass\n")
    done = anywhere.call("--last-failed")
    assert done.returncode == 0 and "weight 6 of 3" in done.stdout, done.stdout


LEAKING = """
import pytest
@pytest.fixture(scope="session")
def server():
    yield
    raise RuntimeError("has leaked")
"""


@pytest.mark.soak
def test_a_session_runs_again_if_its_process_is_lost(project):
    project.write("conftest.py", LEAKING + COUNTING)
    for fixture, code, said in (("", 0, "weight 6 of 3"), ("server", 1, "has leaked")):
        project.write(
            "test_a.py",
            f"""
import os
def test_before({fixture}): pass
def test_killed_once():
    if not os.path.exists("killed{code}"):
        open("killed{code}", "w"); os.kill(os.getpid(), 9)
def test_after(): pass
""",
        )
        done = project.call(*PYTEST)
        assert done.returncode == code and said in done.stdout, done.stdout
        assert "Repeating 1 test:" in done.stdout


def test_a_session_runs_again_if_its_worker_is_lost(remote, tmp_path):
    """The test passes, and then its worker dies during the teardown of the session."""
    remote.write(
        "conftest.py",
        f"""
import os, pytest
@pytest.fixture(scope="session")
def server():
    yield
    if not os.path.exists("{tmp_path}/killed"):
        open("{tmp_path}/killed", "w"); os.kill(os.getppid(), 9); os.kill(os.getpid(), 9)
    raise RuntimeError("has leaked")
""",
    )
    remote.write("test_a.py", "def test_it(server): pass\n")
    results = remote.run(*PYTEST, code=1)
    assert outcomes(results) == {"test_a.py::test_it": "passed", "fixtures of session 1": "failed"}
    assert "has leaked" in results["fixtures of session 1"]["message"]
    assert remote.call("audit").returncode == 0


def test_a_sessionfinish_hook_in_a_worker_process_can_fail_the_run(anywhere):
    anywhere.write(
        "conftest.py",
        """
leaks = []
def pytest_runtest_call(item): leaks.append(item.name)
def pytest_sessionfinish(session):
    if leaks:
        print("has leaked:", *leaks)
        session.exitstatus = 1
""",
    )
    anywhere.write("test_a.py", "def test_it(): pass\n")
    done = anywhere.call(*PYTEST)
    assert done.returncode == 1 and "has leaked: test_it" in done.stdout, done.stdout


def test_collect_only_and_conflicting_options_run_no_test(project):
    project.write("test_a.py", "def test_it(): open('ran', 'w')\n")
    done = project.call(*PYTEST, "--collect-only", "-q")
    assert done.returncode == 0 and "test_a.py::test_it" in done.stdout
    done = project.call(*PYTEST, "--dist", "loadfile", "--divide")
    assert done.returncode == 2 and "--divide would separate" in done.stdout
    assert not (project.folder / "ran").exists()


@pytest.mark.soak
def test_each_process_imports_all_files_and_grouped_tests_share_a_process(anywhere):
    anywhere.write("test_a.py", IN_ORDER)
    group = "import pytest, sys\npytestmark = pytest.mark.xdist_group('one')\n"
    anywhere.write("test_b.py", group + "def test_it(): sys.filled = True\n")
    anywhere.write("test_c.py", group + "def test_it(): assert sys.filled\n")
    anywhere.write(
        "test_d.py",
        WITH_PROCESS_ID + "def test_it(process):\n"
        "    assert {'test_a', 'test_e'} < set(os.sys.modules)\n",
    )
    anywhere.write("test_e.py", "")
    for _ in range(2):  # the second run uses the recorded durations
        assert list(outcomes(anywhere.run(*PYTEST, "-n2", code=0)).values()) == ["passed"] * 5


@pytest.mark.soak
def test_a_remote_run_includes_submodules_parent_configuration_and_session_hooks(remote):
    """The project has a submodule, and its configuration is above the current folder."""
    remote.write("conftest.py", COUNTING)
    remote.write("pytest.ini", "[pytest]\npython_functions = check_*\n")
    remote.write("vendor/data", "")
    remote.write("tests/test_a.py", "def check_it(): open('../vendor/data')\n")
    remote.write("tests/test_b.py", WITH_PROCESS_ID + "def check_it(process): pass\n")
    for words in (
        "init -q",
        "-C vendor init -q",
        "-C vendor add data",
        "-C vendor -c user.name=a -c user.email=a@b commit -q -m a",
        "add vendor",
    ):
        subprocess.run(["git", *words.split()], cwd=remote.folder, check=True, capture_output=True)
    remote.folder /= "tests"
    done = remote.call(*PYTEST)
    assert done.returncode == 1 and "weight 4 of 2" in done.stdout, done.stdout
    assert "1 failed, 2 passed" in done.stdout and "FAILED   pytest session" in done.stdout
    assert "incomplete" not in done.stdout and "had other parameters on the workers" in done.stdout


def test_shards_agree_if_a_plugin_shuffles_the_files(project):
    project.write("conftest.py", "def pytest_collection_modifyitems(items):\n    items.reverse()\n")
    for name in "ab":
        project.write(f"test_{name}.py", "def test_it(): pass\n")
    assert list(project.run(*PYTEST, "--shard", "1/2", code=0)) == ["test_a.py::test_it"]


@pytest.mark.parametrize("file", ["conftest.py", pytest.param("test_a.py", marks=pytest.mark.soak)])
def test_a_worker_with_a_broken_pytest_is_excluded_from_the_run(remote, tmp_path, file):
    """The first worker that gets the file is the broken one."""
    remote.write("test_a.py", "def test_it(): pass\n")
    remote.write(
        file,
        f"""
import os
def test_it(): pass
if "QUORATE_WORKER" in os.environ and not os.path.exists("{tmp_path}/broken"):
    open("{tmp_path}/broken", "w").write(os.environ["QUORATE_WORKER"])
    raise OSError("no" + " disk")
""",
    )
    (result,) = remote.run(*PYTEST, code=0).values()
    broken = (tmp_path / "broken").read_text()
    assert f"Excluding worker {broken}: " in remote.last.stdout
    assert "OSError: no disk" in remote.last.stdout
    assert result["worker"] != broken


@pytest.mark.soak
def test_a_worker_that_lacks_a_pytest_plugin_is_excluded_from_the_run(remote):
    """The plugin is installed in a folder that git ignores."""
    remote.write("site/ours.py", "")
    remote.write("site/ours-1.dist-info/METADATA", "Name: ours\nVersion: 1\n")
    remote.write("site/ours-1.dist-info/entry_points.txt", "[pytest11]\nours = ours\n")
    remote.write(".gitignore", "site\n")
    remote.write("quorate-test.json", '{"omit": ["site"]}')
    remote.write("test_a.py", "def test_it(): pass\n")
    subprocess.run(["git", "init", "-q"], cwd=remote.folder, check=True)
    remote.environment["PYTHONPATH"] = str(remote.folder / "site")
    done = remote.call(*PYTEST)
    assert os.geteuid() != 0 or "lacks the plugins ours" in done.stdout, done.stdout


@pytest.mark.soak
def test_a_cluster_sets_up_the_fixtures_of_a_module_once(remote, tmp_path):
    for name in "abc":
        remote.write(
            f"test_{name}.py",
            f"""
import pytest
@pytest.fixture(scope="module")
def module(): open("{tmp_path}/setups", "a").write(".")
@pytest.mark.parametrize("number", range(12))
def test_it(module, number): pass
""",
        )
    for runs in (1, 2):
        remote.run(*PYTEST, code=0)
        assert len((tmp_path / "setups").read_text()) == 3 * runs


# ---- plugins that only the soak installs --------------------------------------------------------


@pytest.mark.soak
def test_coverage_is_merged_across_processes_and_checked_against_the_threshold(anywhere):
    anywhere.write("m.py", "".join(f"def {name}():\n    return 1\n" for name in "abcd"))
    for name in "abc":
        anywhere.write(f"test_{name}.py", f"import m\ndef test_it(): m.{name}()\n")
    for threshold, code in ((87, 0), (100, 1)):
        done = anywhere.call(
            *PYTEST, "-n2", "--cov=m", f"--cov-fail-under={threshold}", "--cov-report=xml"
        )
        assert done.returncode == code and "Total coverage: 87.50%" in done.stdout, done.stdout
        assert 'lines-covered="7"' in (anywhere.folder / "coverage.xml").read_text()


@pytest.mark.soak
def test_the_rerunfailures_plugin_retries_a_failed_test(anywhere):
    anywhere.write("test_a.py", "tries = []\ndef test_it(): tries.append(1); assert tries[1:]\n")
    assert outcomes(anywhere.run(*PYTEST, "--reruns", "1", code=0)) == {
        "test_a.py::test_it": "passed"
    }
