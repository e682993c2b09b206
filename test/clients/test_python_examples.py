# SPDX-License-Identifier: Apache-2.0
"""The examples of the Python client run, and both they and the package pass the type check."""

import asyncio
import itertools
import os
import pathlib
import re
import runpy
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import STEADY, Cluster
from locking import PACKAGE, nodes_of, quorate

from quorate import aio  # locking.py sets sys.path  # isort: skip

EXAMPLES = pathlib.Path(PACKAGE) / "examples"


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("examples") / "cluster", settings=STEADY) as made:
        yield made.start()


def start(cluster, program, *arguments):
    nodes = ",".join(nodes_of(cluster))
    environment = {**os.environ, "PYTHONPATH": PACKAGE, "QUORATE_NODES": nodes}
    return subprocess.Popen(
        [sys.executable, str(EXAMPLES / program), *arguments],
        text=True,
        stdout=subprocess.PIPE,
        env=environment,
        preexec_fn=interruptible,
    )


def interruptible():
    """Restores SIGINT, which a shell ignores if it runs the tests in the background."""
    signal.signal(signal.SIGINT, signal.default_int_handler)


def test_the_package_and_its_examples_pass_strict_mypy(tmp_path):
    """mypy --strict accepts the examples and the package, and finds a mistake in a program."""
    wrong = tmp_path / "wrong.py"
    wrong.write_text('import quorate\nprint(quorate.Client(tokn="x").put("a", "b", if_new=True))\n')
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "mypy",
            "--strict",
            "--cache-dir",
            tmp_path,
            PACKAGE + "/quorate",
            EXAMPLES,
            wrong,
        ],
        capture_output=True,
        text=True,
        timeout=300,
        env={**os.environ, "MYPYPATH": PACKAGE},
    )
    errors = [line for line in done.stdout.splitlines() if ": error:" in line]
    assert len(errors) == 2 and all("wrong.py:2: " in error for error in errors), done.stdout


def test_the_code_of_the_readme_runs(shared, monkeypatch, tmp_path):
    """Runs all code blocks in order."""

    async def first_change(*arguments):
        async for change in watch_async(*arguments):
            yield change
            return

    watch, watch_async = quorate.Client.watch, aio.Client.watch  # real watches never end
    monkeypatch.setattr(quorate.Client, "watch", lambda *given: itertools.islice(watch(*given), 1))
    monkeypatch.setattr(aio.Client, "watch", first_change)
    page = re.sub(
        r"127\.0\.0\.1:800(\d)",
        lambda port: nodes_of(shared)[int(port[1]) - 1],
        (EXAMPLES.parent / "README.md").read_text(),
    )
    blocks = re.findall(r"^```python\n(.*?)^```$", page, re.M | re.S)
    program = tmp_path / "readme.py"  # a stream job needs the source of its functions
    program.write_text("".join(blocks))
    names = runpy.run_path(str(program), {"build": list, "read_from_database": str, "resize": str})
    asyncio.run(names["main"]())


def test_the_web_session_example_logs_users_in(shared, monkeypatch):
    from fastapi import testclient as testing  # pylint: disable=import-outside-toplevel

    monkeypatch.setenv("QUORATE_NODES", ",".join(nodes_of(shared)))
    monkeypatch.syspath_prepend(str(EXAMPLES))
    import sessions  # pylint: disable=import-error,import-outside-toplevel

    with testing.TestClient(sessions.app) as web:
        assert web.get("/me").status_code == 401
        assert web.post("/login", json={"user": "ada"}).json() == {"user": "ada"}
        assert web.get("/me").json() == {"user": "ada"}
        assert web.post("/logout").status_code == 200
        assert web.get("/me").status_code == 401
        # Send them concurrently: on a slow machine, the bucket would refill between sequential
        # requests.
        with ThreadPoolExecutor(20) as threads:
            responses = list(threads.map(web.get, ["/me"] * 100))
        refused = [response for response in responses if response.status_code == 429]
        assert refused and int(refused[0].headers["retry-after"]) >= 1


def test_the_web_order_example_never_sells_more_than_its_stock(shared, monkeypatch):
    from fastapi import testclient as testing  # pylint: disable=import-outside-toplevel

    monkeypatch.setenv("QUORATE_NODES", ",".join(nodes_of(shared)))
    app = runpy.run_path(str(EXAMPLES / "orders.py"))["app"]
    with quorate.Client(timeout=30) as db, testing.TestClient(app) as web:
        db.put("stock/tea", "5")
        with ThreadPoolExecutor(8) as threads:
            codes = [each.status_code for each in threads.map(web.post, ["/orders/tea"] * 8)]
        assert sorted(codes) == [200] * 5 + [409] * 3
        assert db.queue("shipments").info().waiting == 5


def test_the_worker_example_processes_messages_and_reports_failures(shared):
    with quorate.Queue("mails", nodes_of(shared), timeout=30) as mails:
        number, broken = mails.produce_many(["ada@example.org", "nobody"])
        worker = start(shared, "worker.py")
        assert {worker.stdout.readline(), worker.stdout.readline()} == {
            f"mail {number} to ada@example.org\n",
            f"mail {broken} failed: 'nobody' is not an address\n",
        }
        worker.send_signal(signal.SIGTERM)
        worker.communicate(timeout=30)
        assert worker.returncode == 0
        stats = mails.info()
        assert (stats.waiting + stats.delayed, stats.in_flight) == (1, 0)


def test_the_cron_example_fails_over_when_its_leader_is_killed(shared):
    """Runs two instances. One leads, and the other takes over when the leader is killed."""
    first = start(shared, "cron.py", "0.1")
    assert [first.stdout.readline() for _ in range(3)][2] == "report 1\n"
    second = start(shared, "cron.py", "0.1")
    assert second.stdout.readline() == "waiting to lead\n"
    first.kill()
    # It may have reported nothing more. communicate() would skip what readline() has buffered.
    last = int(("report 1\n" + first.stdout.read()).split()[-1])
    first.wait()
    assert second.stdout.readline().startswith("leader ")
    assert int(second.stdout.readline().split()[-1]) in (last + 1, last + 2)
    second.send_signal(signal.SIGINT)
    second.communicate(timeout=30)
    assert second.returncode == 0
