# SPDX-License-Identifier: Apache-2.0
"""The code that runs in other people's interpreters works with Python 3.11, the oldest that they
may have (docs/decisions/checks.md). Everything else needs the current Python."""

import datetime
import importlib.metadata
import json
import os
import pathlib
import runpy

import pytest

from cluster import BINARY, STEADY, Cluster
from containers import require, run
from quorate import streams
from redis_flows import cached
from runner import Project, outcomes
from stream_engine import NEEDS_ENGINE, ROOT


@pytest.fixture(scope="module")
def python():
    """An interpreter that has pytest, but not our client."""
    require("micromamba")
    pins = [f"{name}=={importlib.metadata.version(name)}" for name in ("pytest", "pytest-xdist")]
    folder = cached(
        "oldest-python",
        [],
        "micromamba create -q -y -p ./env -c conda-forge python=3.11",
        f"env/bin/python -m pip install -q {' '.join(pins)}",
    )
    return folder / "env/bin/python"


def test_the_pytest_plugins_run_tests_and_a_controller(python, tmp_path):
    project = Project(tmp_path)
    project.write(
        "conftest.py",
        "def pytest_configure_node(node): node.workerinput['a'] = 1\n"
        "def pytest_testnodedown(node): pass  # only this hook starts a controller\n",
    )
    project.write(
        "test_a.py",
        "import sys\n"
        "def test_version(): assert sys.version_info[:2] == (3, 11)\n"
        "def test_input(request): assert request.config.workerinput['a'] == 1\n"
        "def test_wrong(): assert False\n",
    )
    results = project.run("pytest", "--python", python, "-n1", code=1)
    assert sorted(outcomes(results).values()) == ["failed", "passed", "passed"]


def count_searches(row, context):
    context.state["n"] = context.state.get("n", 0) + 1
    context.set_timer(context.time + datetime.timedelta(seconds=1))
    yield {"n": context.state["n"]}


def on_timer(context):
    yield {"n": -context.state["n"]}


@NEEDS_ENGINE
def test_a_stream_job_gives_the_same_rows_as_with_the_current_python(python, tmp_path):
    examples = runpy.run_path(ROOT / "clients/python/examples/stream_jobs.py")
    view = {"url": "https://shop.example/search?q=tea", "millis": 700, "at": "2026-01-01 10:00:03"}
    (tmp_path / "views").write_text(f"{json.dumps(view)}\n" * 2)
    job = streams.Job("views")
    columns = {"url": str, "millis": int, "at": datetime.datetime}
    views = job.source("views", columns, time="at", connector="file", path=tmp_path / "views")
    by_url = views.key_by("url")
    results = {name: examples[name](views) for name in ("slow", "latency", "words")}
    results["timers"] = by_url.process(count_searches, {"n": int}, on_timer=on_timer)
    results["reduced"] = by_url.window(streams.tumble(60)).reduce(lambda first, second: second)
    for name, stream in results.items():
        stream.sink(name, connector="file", path=name)
    (tmp_path / "job.sql").write_text(job.sql())

    def rows_with(interpreter, folder):
        folder.mkdir()
        run(BINARY, "stream", "run", "--python", interpreter, tmp_path / "job.sql", cwd=folder)
        return {name: sorted((folder / name).read_text().splitlines()) for name in results}

    expected = rows_with("python3", tmp_path / "current")
    assert all(expected.values()) and rows_with(python, tmp_path / "oldest") == expected


def test_the_script_of_the_chart_finds_the_number_of_a_new_node(python, directory, tmp_path):
    (tmp_path / "token").write_text("unused")
    with Cluster(directory, count=1, settings=STEADY) as cluster:
        program = (
            (ROOT / "deploy/helm/quorate/membership.py").read_text().partition("if __name__")[0]
            + f"DATA, TOKEN_FILE = pathlib.Path('{tmp_path}'), '{tmp_path}/token'\n"
            + f"print(node_number(3, ['127.0.0.1:{cluster.start().nodes[1].http}']))"
        )
        environment = {"PATH": f"{pathlib.Path(BINARY).parent}:{os.environ['PATH']}"}
        environment |= {"RELEASE": "db", "NAMESPACE": "shop"}
        assert run(python, "-c", program, env=environment) == "4\n"
