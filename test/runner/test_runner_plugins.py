# SPDX-License-Identifier: Apache-2.0
"""Common pytest plugins have the same effect as with `pytest -n 2`.

The plugins are in a separate virtualenv, because they would affect all other tests.
"""

import html
import json
import re
import subprocess
import sys
from xml.etree import ElementTree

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


# These plugins allow a parallel run without being in the runner's list of safe plugins.
ACCEPTED = (
    "pytest==9.2.0 Faker==40.92.0 langsmith==0.19.0 requests-mock==1.12.1 respx==0.23.1 "
    "time-machine==3.6.0 typeguard==4.8.0 pytest-env==1.12.0 pytest-json-ctrf==0.6.5 "
    "pytest-json-report==1.5.0 pytest-repeat==0.9.4 pytest-socket==0.8.1 pytest-split==0.11.0 "
    "pytest-unordered==0.8.0"
)
# Each test passes for the parameter 1, and fails for 2.
USES_OF_ACCEPTED = """
import datetime, os, socket, time
import httpx, pytest, requests, shop
from pytest_unordered import unordered
pytestmark = pytest.mark.parametrize("n", [1, 2])
def test_faker(faker, n): assert faker.random_int(n, n) == 1
@pytest.mark.langsmith
def test_langsmith(n): assert n == 1
def test_requests_mock(requests_mock, n):
    requests_mock.get("http://shop.test/1")
    requests.get(f"http://shop.test/{n}")
def test_respx(respx_mock, n):
    respx_mock.get("http://shop.test/1")
    httpx.get(f"http://shop.test/{n}")
@pytest.mark.time_machine(datetime.datetime(2001, 6, 1, tzinfo=datetime.UTC))
def test_time_machine(n): assert time.gmtime().tm_year == 2000 + n
def test_typeguard(n): shop.price(1 if n == 1 else "two")
def test_env(n): assert os.environ["STAGE"] == "x" * n
@pytest.mark.repeat(2)
def test_repeat(n): assert n == 1
def test_socket(n): assert n == 1 or socket.socket()
def test_unordered(n): assert [2, 1] == unordered([n, 2])
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    return python_with(PACKAGES, tmp_path_factory.mktemp("plugins"))


@pytest.fixture(scope="module")
def python_with_accepted(tmp_path_factory):
    return python_with(ACCEPTED, tmp_path_factory.mktemp("accepted"))


def python_with(packages, folder):
    subprocess.run([sys.executable, "-m", "venv", folder], check=True)
    subprocess.run(
        [folder / "bin/pip", "install", "-q", "--no-compile", *packages.split()], check=True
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


def take_junit(folder):
    cases = list(ElementTree.parse(folder / "own.xml").iter("testcase"))
    (folder / "own.xml").unlink()
    return sorted((one.get("classname"), one.get("name"), [x.tag for x in one]) for one in cases)


@pytest.mark.parametrize(
    "words, is_parallel",
    [
        ([], True),
        (["--splits=3", "--group=2"], True),
        (["--json-report", "--ctrf=ctrf.json", "--store-durations"], False),
    ],
)
def test_accepted_plugins_give_the_outcomes_of_plain_pytest(
    anywhere, python_with_accepted, words, is_parallel
):
    anywhere.write(
        "pytest.ini",
        "[pytest]\naddopts = --disable-socket --typeguard-packages=shop --junitxml=own.xml\n"
        "env =\n  STAGE=x\n  LANGSMITH_TEST_TRACKING=false\n",
    )
    anywhere.write("shop.py", "def price(count: int): pass\n")
    for name in "ab":
        anywhere.write(f"test_{name}.py", USES_OF_ACCEPTED)
    subprocess.run([python_with_accepted, "-m", "pytest", *words], cwd=anywhere.folder, check=False)
    expected = take_junit(anywhere.folder)
    assert expected and all(bool(tags) == ("[2" in name) for _, name, tags in expected)
    anywhere.run("pytest", "--python", python_with_accepted, "-n2", "--", *words, code=1)
    assert ("single pytest process" not in anywhere.last.stderr) == is_parallel
    assert take_junit(anywhere.folder) == expected
