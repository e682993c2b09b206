# SPDX-License-Identifier: Apache-2.0
"""Tests on a cluster get the client's code and interpreter, and only the variables they need."""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
from xml.etree import ElementTree

import pytest

from cluster import BINARY
from runner import outcomes
from tool_fixtures import node, project, remote
from workers import Fleet, nodes_of

__all__ = ["node", "project", "remote"]  # imported fixtures

PYTEST = ("pytest", "--python", sys.executable)
PASSING = "def test_it(): pass\n"
PRICE = "import shop\ndef test_it(): assert shop.PRICE == 2\n"
# Runs pytest as if the interpreter of a worker were another one.
OTHER_PYTHON = f"""#!{sys.executable}
import os, sys, pytest
if "QUORATE_WORKER" in os.environ:
    sys.implementation.name = "otherpy"
sys.exit(pytest.main(sys.argv[3:]))
"""
# A build backend that needs no other package. The version comes from git, as with hatch-vcs.
BACKEND = """
import os, subprocess, zipfile
def build_wheel(folder, *_, **__):
    version = os.getenv("PRETEND_VERSION") or subprocess.check_output(["git", "tag"]).decode()[:-1]
    name = f"shop-{version}"
    with zipfile.ZipFile(f"{folder}/{name}-py3-none-any.whl", "w") as wheel:
        wheel.write("src/shop.py", "shop.py")
        metadata = f"Metadata-Version: 2.1\\nName: shop\\nVersion: {version}\\n"
        wheel.writestr(f"{name}.dist-info/METADATA", metadata)
        wheel.writestr(f"{name}.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\n")
        wheel.writestr(f"{name}.dist-info/RECORD", "")
    return f"{name}-py3-none-any.whl"
"""


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def on_workers(remote, path):
    """Returns a hidden path as each worker sees it."""
    return [pathlib.Path(f"/proc/{one.process.pid}/root{path}") for one in remote.fleet.workers]


def package(name, version):
    return {f"{name}-{version}.dist-info/METADATA": f"Name: {name}\nVersion: {version}\n"}


def refusal_of(remote, *words):
    done = remote.call(*words)
    assert done.returncode == 3 and "No worker in the pool" in done.stdout, done.stdout
    return done.stdout


def test_a_worker_with_another_interpreter_is_refused(remote):
    remote.write("test_a.py", PASSING)
    python = remote.write("python", OTHER_PYTHON)
    python.chmod(0o755)
    said = refusal_of(remote, "pytest", "--python", python, "-j1")
    assert "runs pytest with otherpy 3." in said and "the client uses cpython 3." in said


@pytest.mark.soak
def test_a_worker_with_other_modules_packages_or_plugins_is_refused(remote):
    site = remote.folder.with_name("site")
    remote.environment["PYTHONPATH"] = str(site)
    remote.write("test_a.py", PRICE)
    write_files(site, {"shop.py": "PRICE = 3", **package("tax", 2), **package("rare", 1)})
    for folder in on_workers(remote, site):
        plugin = {"mute-1.dist-info/entry_points.txt": "[pytest11]\nmute = shop\n"}
        packages = {**package("tax", 1), **package("mute", 1), **package("harmless", 1)}
        write_files(folder, {"shop.py": "PRICE = 2", **packages, **plugin})
    said = refusal_of(remote, *PYTEST)
    assert f"the modules in {site} are missing or differ" in said
    assert "tax is 1 here, but 2 on the client" in said and "rare is missing here" in said
    assert "the client lacks the plugin mute" in said and "harmless" not in said


@pytest.mark.soak
def test_a_worker_with_other_modules_in_a_path_that_the_project_adds_is_refused(remote):
    folders = [remote.folder.with_name(name) for name in ("by_ini", "by_conftest")]
    for folder in folders:
        write_files(folder, {"shop.py": "PRICE = 3"})
        for copy in on_workers(remote, folder):
            write_files(copy, {"shop.py": "PRICE = 2"})
    remote.write("test_a.py", PRICE)
    remote.write("pytest.ini", "[pytest]\npythonpath = ../by_ini\n")
    remote.write("conftest.py", "import sys\nsys.path += ['../by_conftest', '..']\n")
    said = refusal_of(remote, *PYTEST, "-j1")
    assert set(re.findall(r"the modules in (\S+)", said)) == set(map(str, folders))


def test_the_flag_env_of_a_suite_is_not_lost(project):
    project.write("test_a.py", PASSING)
    done = project.call(*PYTEST, "--env", "QA_STAGE")
    assert done.returncode == 2 and "put it after --" in done.stderr, done.stderr


def make_environment(folder, source):
    """Returns the commands for a virtual environment with this pytest and the project."""
    site = f"{folder}/lib/python3.{sys.version_info.minor}/site-packages"
    return (
        f"{sys.executable} -m venv --without-pip {folder} && "
        f"echo 'import site; site.addsitedir(\"{pathlib.Path(pytest.__file__).parents[1]}\")' "
        f"> {site}/outer.pth && {sys.executable} -m pip -q --python {folder} install {source}"
    )


@pytest.fixture
def shop(remote):
    """A project that must be installed."""
    build = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    files = {"pyproject.toml": build, "backend.py": BACKEND, "src/shop.py": "PRICE = 2"}
    write_files(remote.folder, {**files, "test_a.py": PRICE, ".gitignore": "env\n"})
    commands = "git init -q && git -c user.name=a -c user.email=a@b commit -qm a --allow-empty"
    subprocess.run(commands + " && git tag 1.0", shell=True, cwd=remote.folder, check=True)
    return remote


@pytest.mark.soak
def test_a_stale_installation_of_the_project_is_refused(shop):
    folder = shop.folder.with_name("env")
    words = ["pytest", "--python", folder / "bin/python"]
    subprocess.run(make_environment(folder, shop.folder), shell=True, check=True)
    for copy in on_workers(shop, folder):
        shutil.copytree(folder, copy, symlinks=True)
        write_files(copy / f"lib/python3.{sys.version_info.minor}/site-packages", package("x", 1))
    shop.run(*words, code=0)
    shop.write("src/shop.py", "PRICE = 3")
    subprocess.run(make_environment(folder, shop.folder), shell=True, check=True)
    shop.run(*words, "--local", code=1)
    assert "shop is 1.0 (files " in refusal_of(shop, *words)


@pytest.mark.soak
def test_the_environment_of_a_set_up_is_accepted_with_a_version_that_replaces_git(shop):
    setup = make_environment("env", ".")
    subprocess.run(setup, shell=True, cwd=shop.folder, check=True)
    shop.write("setup.sh", setup)
    shop.write("quorate-test.json", '{"setup": "sh setup.sh", "keep": ["env"]}')
    words = ["pytest", "--python", "env/bin/python"]
    shop.environment["PRETEND_VERSION"] = "2.0"
    assert "send it with --env" in refusal_of(shop, *words)
    shop.run(*words, "--env", "PRETEND_VERSION", code=0)


def test_only_standard_and_named_variables_reach_the_cluster(remote, node):
    names = ["CI", "DEPLOY_KEY", "BY_FLAG", "BY_FILE_1", "HOME"]
    remote.environment.update({name: f"/value-of-{name}" for name in names})
    remote.write("quorate-test.json", '{"env": ["BY_FILE_*"]}')
    remote.write("tests", "env; exit 1\n")

    def received(*words):
        (result,) = remote.run("commands", "tests", *words, code=1).values()
        return {name for name in names if f"{name}=/value-of-" in result["output"]}

    assert received("--env", "BY_FLAG") == {"CI", "BY_FLAG", "BY_FILE_1"}
    assert "withheld from the tests; to send one: --env NAME" in remote.last.stdout
    files = [path for path in node.nodes[1].data.rglob("*") if path.is_file()]
    assert any(b"value-of-BY_FLAG" in path.read_bytes() for path in files)
    assert not any(b"value-of-DEPLOY_KEY" in path.read_bytes() for path in files)
    for words in (["--env", "all"], ["--local"]):
        assert received(*words) == set(names) and "withheld" not in remote.last.stdout


def test_labels_select_a_worker(remote):
    remote.write("tests", "".join(f"test {n}\n" for n in range(8)))
    results = remote.run("commands", "tests", "--labels", "w2,linux", code=0)
    assert {each["worker"] for each in results.values()} == {"w2"}
    assert "1 worker with 1 slot" in remote.last.stdout and "withheld" not in remote.last.stdout
    done = remote.call("commands", "tests", "--labels", "gpu", "--deadline", "1ms")
    assert done.returncode == 4 and "has none with these labels" in done.stdout


@pytest.mark.soak
def test_each_pytest_process_has_its_own_name_and_the_home_of_its_worker(remote, tmp_path):
    """Both files wait for each other, so they run on different workers."""
    for name, other in ("ab", "ba"):
        remote.write(
            f"test_{name}.py",
            f"""
import os, pathlib, time
def test_it():
    seen = [os.environ[one] for one in ("PYTEST_XDIST_WORKER", "PYTEST_XDIST_WORKER_COUNT", "HOME")]
    pathlib.Path("{tmp_path}/{name}").write_text(" ".join(seen))
    while not os.path.exists("{tmp_path}/{other}"): time.sleep(0.05)
""",
        )
    remote.environment["HOME"] = "/home/of-the-client"
    remote.run(*PYTEST, code=0)
    seen = sorted((tmp_path / name).read_text().split() for name in "ab")
    assert [one[:2] for one in seen] == [["gw0", "2"], ["gw1", "2"]]
    assert all(os.access(one[2], os.W_OK) for one in seen)


@pytest.mark.parametrize("slots", ["-j1", pytest.param("-j2", marks=pytest.mark.soak)])
def test_pytest_writes_its_own_junit_report(remote, tmp_path, slots):
    remote.write(
        "test_a.py",
        "def test_error(missing): pass\ndef test_ticket(record_property): record_property('a', 1)",
    )
    remote.run(*PYTEST, slots, "--junitxml", tmp_path / "out/own.xml", code=1)
    cases = ElementTree.parse(tmp_path / "out/own.xml").iter("testcase")
    assert [[part.tag for part in case] for case in cases] == [["error"], ["properties"]]
    assert not list(remote.folder.glob("*.xml"))


@pytest.mark.soak
def test_only_the_deadline_limits_the_teardown_of_a_session(remote):
    text = (
        "import time, pytest\n@pytest.fixture(scope='session')\ndef slow(): yield; time.sleep({})\n"
    )
    remote.write("test_a.py", text.format(45) + "def test_it(slow): pass\n")
    assert outcomes(remote.run(*PYTEST, code=0)) == {"test_a.py::test_it": "passed"}
    remote.write("test_a.py", text.format(9999) + "def test_it(slow): pass\n")
    assert remote.call(*PYTEST, "--deadline", "15s").returncode == 4
    assert [worker.stop() for worker in remote.fleet.workers] == [0, 0]


@pytest.mark.skipif(os.geteuid() != 0, reason="unsupported here: only root can change its account")
@pytest.mark.parametrize("has_home", [True, False])
def test_a_worker_with_its_own_account_keeps_its_caches(project, node, has_home):
    """The project is below the path of the worker's home directory, as with equal accounts."""
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)
        program = shutil.copy(BINARY, folder)
        (folder / "workers").mkdir()
        (folder / "workers").chmod(0o777)
        project.folder = folder / "home/project"
        project.write("tests", "mkdir ~/warm\n")
        project.environment.update(QUORATE_NODES=nodes_of(node), HOME="/root")
        fleet = Fleet(node, folder, 1)
        (worker,) = fleet.workers
        account = ["--reuid=65534", "--regid=65534", "--clear-groups"]
        home = f"HOME={folder}/{'home' if has_home else 'missing'}"
        worker.command = ["env", home, "setpriv", *account, *worker.command[1:]]
        worker.command[worker.command.index(BINARY)] = program
        with fleet.hide(folder / "home"):
            project.run("commands", "tests", code=0)
            (result,) = project.run("commands", "tests", code=1).values()
            assert "File exists" in result["output"]
