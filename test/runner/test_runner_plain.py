# SPDX-License-Identifier: Apache-2.0
"""With a plugin or hook that is not known to be safe in parallel, one plain pytest runs."""

import subprocess
import sys

import pytest

from runner import outcomes
from session_fixtures import node, project, remote

__all__ = ["node", "project", "remote"]  # imported fixtures

PYTEST = ("pytest", "--python", sys.executable)
PASSING = "def test_it(): pass\n"
LEAKS = """
leaks = []
def pytest_runtest_teardown(item): leaks.append(item)
def pytest_sessionfinish(session):
    if leaks and not hasattr(session.config, "workerinput"):
        session.exitstatus = 1
"""
REGISTERED = """
class Check:
    ran = False
    def pytest_runtest_call(self): self.ran = True
    def pytest_sessionfinish(self, session):
        session.exitstatus = int(self.ran and not hasattr(session.config, "workerinput"))
def pytest_configure(config): config.pluginmanager.register(Check())
"""
# An installed plugin that turns its check off under pytest-xdist, as pytest-benchmark does.
INSTALLED = {
    "gate.py": "import os\ndef pytest_runtest_call():\n"
    "    assert 'PYTEST_XDIST_WORKER' in os.environ\n",
    "gate-1.dist-info/METADATA": "Name: pytest-gate\nVersion: 1\n",
    "gate-1.dist-info/entry_points.txt": "[pytest11]\ngate = gate\n",
}
# The same plugin as a package, which asks for pytest-xdist in a module without hooks.
PACKAGE = {
    **INSTALLED,
    "gate/__init__.py": "from gate import util\ndef pytest_runtest_call(): assert util.IS_OFF\n",
    "gate/util.py": "import os\nIS_OFF = 'PYTEST_XDIST_WORKER' in os.environ\n",
}
MORE_FAILING_PROJECTS = [
    (
        {"conftest.py": "import pytest\ndef pytest_collection(): raise pytest.UsageError('x')"},
        "the hook pytest_collection in conftest.py",
    ),
    (
        {"conftest.py": "import pytest\ndef pytest_runtestloop(): pytest.exit('x', 1)"},
        "the hook pytest_runtestloop",
    ),
    ({"deep/er/conftest.py": LEAKS, "deep/er/test_b.py": PASSING}, "in deep/er/conftest.py"),
    ({"conftest.py": REGISTERED}, "the hook pytest_sessionfinish"),
    ({"ours.py": LEAKS, "test_b.py": "pytest_plugins = ['ours']"}, "in ours.py"),
    (PACKAGE, "the plugin pytest-gate"),
]


@pytest.mark.parametrize(
    "files, said",
    [
        ({"conftest.py": LEAKS}, "the hook pytest_sessionfinish"),
        (INSTALLED, "the plugin pytest-gate"),
        *[pytest.param(*case, marks=pytest.mark.soak) for case in MORE_FAILING_PROJECTS],
    ],
)
def test_a_run_fails_whenever_plain_pytest_would_fail(project, files, said):
    for name, text in {"test_a.py": PASSING, **files}.items():
        project.write(name, text)
    assert (
        subprocess.run(
            [sys.executable, "-m", "pytest"],
            cwd=project.folder,
            check=False,
            env=project.environment,
            capture_output=True,
        ).returncode
        != 0
    )
    done = project.call(*PYTEST, "-n2")
    assert done.returncode == 1 and said in done.stderr, done.stdout + done.stderr
    assert "cannot run in parallel" not in done.stdout


@pytest.mark.soak
def test_the_suggested_option_keeps_a_run_parallel(project):
    for name, text in {"test_a.py": PASSING, **INSTALLED}.items():
        project.write(name, text)
    assert "pass -p no:gate" in project.call(*PYTEST, "-n2").stderr
    done = project.call(*PYTEST, "-n2", "-p", "no:gate")
    assert done.returncode == 0 and "single pytest process" not in done.stderr, done.stderr


@pytest.mark.soak
def test_the_hooks_of_an_installed_plugin_decide_unless_it_is_declared_safe(project):
    for name, text in {"test_a.py": PASSING, **INSTALLED}.items():
        project.write(name, text)
    project.write("gate.py", "def pytest_runtest_setup(): pass\n")
    done = project.call(*PYTEST, "-n1")
    assert done.returncode == 0 and "single pytest process" not in done.stderr, done.stderr
    project.write("gate.py", "def pytest_runtest_logreport(): pass\n")
    summary = project.call(*PYTEST, "-n1").stdout.splitlines()[-1]
    assert "in one process, because the plugin pytest-gate is" in summary
    project.write("quorate-test.json", '{"safe_plugins": ["pytest_gate"]}')
    done = project.call(*PYTEST, "-n1")
    assert done.returncode == 0 and "single pytest process" not in done.stderr, done.stderr


@pytest.mark.soak
def test_a_run_with_one_slot_uses_a_single_plain_pytest_process(project):
    project.write(
        "test_a.py",
        """
import os, pytest
def test_leaks(): os.environ["LEAKED"] = "1"
def test_is_plain(request):
    assert not hasattr(request.config, "workerinput")
    assert not {"PYTEST_XDIST_WORKER", "PYTEST_PLUGINS", "QUORATE_PYTEST"} & set(os.environ)
@pytest.mark.xfail
def test_known(): assert 0
""",
    )
    project.write(
        "test_b.py",
        "import os\ndef test_clean(): assert 'LEAKED' not in os.environ\n"
        "def test_exits(): os._exit(0)\n",
    )
    project.write("test_c.py", "import pytest\npytest.importorskip('nowhere')\n")
    assert outcomes(project.run(*PYTEST, "-j1", code=1)) == {
        "test_a.py::test_leaks": "passed",
        "test_a.py::test_is_plain": "passed",
        "test_a.py::test_known": "expected failure",
        "test_b.py::test_clean": "failed",
        "test_b.py::test_exits": "crashed",
        "test_c.py": "skipped",
        "pytest session": "failed",
    }
    assert len(project.run(*PYTEST, "-j1", "test_a.py", code=0)) == 3
    assert len(project.run(*PYTEST, "-j1", "-k", "leaks", "test_a.py", "--", "-n2", code=0)) == 1


@pytest.mark.soak
def test_a_test_file_outside_the_pytest_rootdir_is_run(project):
    project.write("config/pytest.ini", "[pytest]\n")
    project.write("tests/test_a.py", PASSING + "def test_bad(): assert 0\n")
    results = project.run(*PYTEST, "--", "-c", "config/pytest.ini", "tests/test_a.py", code=1)
    assert sorted(outcomes(results).values()) == ["failed", "passed"]


@pytest.mark.soak
def test_pyargs_may_name_a_module_outside_the_root_folder(project):
    project.write("config/pytest.ini", "[pytest]\n")
    project.write("package/__init__.py", "")
    project.write("package/test_a.py", PASSING + "def test_bad(): assert 0\n")
    results = project.run(
        *PYTEST, "--", "-c", "config/pytest.ini", "--pyargs", "package.test_a", code=1
    )
    assert sorted(outcomes(results).values()) == ["failed", "passed"]


@pytest.mark.soak
def test_plain_pytest_on_a_worker_finds_the_configuration_in_a_parent_folder(remote):
    remote.write("pytest.ini", "[pytest]\npython_functions = check_*\n")
    remote.write("tests/deep/conftest.py", LEAKS)
    remote.write("tests/deep/test_a.py", "def check_it(): pass\n")
    subprocess.run(["git", "init", "-q"], cwd=remote.folder, check=True)
    remote.folder /= "tests"
    assert outcomes(remote.run(*PYTEST, code=1)) == {
        "tests/deep/test_a.py::check_it": "passed",
        "pytest session": "failed",
    }


@pytest.mark.parametrize("slots", ["-j1", pytest.param("-j2", marks=pytest.mark.soak)])
def test_tests_do_not_inherit_environment_variables_from_the_worker(remote, slots):
    remote.write(
        "test_a.py",
        "import os, pytest\n@pytest.mark.skipif('QUICK' in os.environ, "
        "reason='')\ndef test_it(): assert 0\n",
    )
    assert outcomes(remote.run(*PYTEST, slots, code=1)) == {"test_a.py::test_it": "failed"}
