# SPDX-License-Identifier: Apache-2.0
"""Common pytest plugins have the same effect as with `pytest -n 2`.

The plugins are in a separate virtualenv, because they would affect all other tests.
"""

import html
import json
import re
import subprocess
import sys

import pytest

from runner import outcomes
from tool_fixtures import anywhere, node, project, remote

__all__ = ["anywhere", "node", "project", "remote"]  # imported fixtures

pytestmark = pytest.mark.soak

PACKAGES = (
    "pytest==9.2.0 pytest-xdist==3.9.0 Django==6.1.4 pytest-django==4.14.0 syrupy==7.0.4 "
    "pytest-asyncio==1.5.0 pytest-timeout==2.4.0 pytest-randomly==5.1.0 pytest-html==4.2.0 "
    "pytest-cov==7.1.0 pytest-rerunfailures==16.7 hypothesis==6.179.0"
)
MODEL = """
import pytest
from django.db import models
class {0}(models.Model):
    class Meta: app_label = "app"
@pytest.mark.django_db
def test_it(): {0}.objects.create()
def test_without_access(): {0}.objects.create()
"""
SNAPSHOTS = (
    "# serializer version: 1\n# name: test_same\n  1\n# ---\n# name: test_other\n  2\n# ---\n"
)
FILES = {
    "pytest.ini": "[pytest]\nDJANGO_SETTINGS_MODULE = settings\npythonpath = .\n",
    "settings.py": "INSTALLED_APPS = ['app']\n"
    "DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3'}}\n",
    "app/__init__.py": "",
    "app/models.py": "",
    "test_a.py": MODEL.format("A"),
    "test_b.py": MODEL.format("B"),
    "test_c.py": """
import asyncio, random, time, pytest
from hypothesis import given, settings, strategies
tries = []
@pytest.mark.asyncio
@pytest.mark.parametrize("value", [0, 1])
async def test_async(value): assert await asyncio.sleep(0, value)
@pytest.mark.timeout(0.2, func_only=True)
def test_timeout(): time.sleep(600)
@pytest.mark.flaky(reruns=1)
def test_rerun(): tries.append(1); assert tries[1:]
@pytest.mark.flaky(reruns=1)
def test_rerun_in_vain(): assert 0
@pytest.mark.parametrize("value", [random.random()])
def test_seed(value): pass
@settings(database=None, deadline=None, max_examples=9)
@given(strategies.booleans())
def test_property(value): assert value
""",
    "test_d.py": "def test_same(snapshot): assert snapshot == 1\n"
    "def test_other(snapshot): assert snapshot == 3\n",
    "__snapshots__/test_d.ambr": SNAPSHOTS,
}


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    folder = tmp_path_factory.mktemp("plugins")
    subprocess.run([sys.executable, "-m", "venv", folder], check=True)
    subprocess.run(
        [folder / "bin/pip", "install", "-q", "--no-compile", *PACKAGES.split()], check=True
    )
    return folder / "bin/python"


def take_page(folder):
    """Returns the results of each test in the page of pytest-html."""
    text = (folder / "page.html").read_text()
    (folder / "page.html").unlink()
    tests = json.loads(html.unescape(re.search(r'data-jsonblob="([^"]*)"', text)[1]))["tests"]
    return {name: [each["result"] for each in results] for name, results in tests.items()}


def judge(made, python, *words):
    return subprocess.run(
        [python, "-m", "pytest", "-n2", *words],
        cwd=made.folder,
        check=False,
        capture_output=True,
        text=True,
        env=made.environment,
    )


def test_verdicts_and_the_html_report_match_plain_pytest(anywhere, python):
    for name, text in FILES.items():
        anywhere.write(name, text)
    words = ["--html=page.html", "--randomly-seed=7"]
    assert judge(anywhere, python, *words).returncode == 1
    page = take_page(anywhere.folder)
    results = anywhere.run("pytest", "--python", python, "-n2", "--", *words, code=1)
    assert outcomes(results) == {name: each[-1].lower() for name, each in page.items()}
    assert list(outcomes(results).values()).count("passed") == 6
    assert take_page(anywhere.folder) == page


@pytest.mark.parametrize(
    "test, words, said",
    [
        ("def test_same(snapshot): assert snapshot == 1", [], "1 snapshot unused"),
        (
            "import time\ndef test_it(): time.sleep(600)",
            ["--timeout=1", "--timeout-method=thread"],
            "",
        ),
        (
            "def test_it(): pass\ndef unused():\n    return",
            ["--cov=.", "--cov-fail-under=100", "--snapshot-warn-unused"],
            "100% not reached",
        ),
    ],
)
def test_a_plugin_can_fail_the_run(anywhere, python, test, words, said):
    anywhere.write("test_d.py", test)
    anywhere.write("__snapshots__/test_d.ambr", SNAPSHOTS)
    for done in (
        judge(anywhere, python, *words),
        anywhere.call("pytest", "--python", python, "-n2", "--", *words),
    ):
        assert done.returncode == 1 and said in done.stdout, done.stdout
