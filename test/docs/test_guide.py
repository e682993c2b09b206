# SPDX-License-Identifier: Apache-2.0
"""Runs the examples of the guide against a test cluster.

The C++ examples are compiled by the ctest test examples.guide.
"""
import concurrent.futures
import re
import sys
import threading

import pytest

import kafka_server
import page_checker
from cluster import STEADY, Cluster
from guide import ROOT, at, blocks, run_commands

sys.path.insert(0, str(ROOT / "clients/python"))

import quorate  # noqa: E402  (the path must be set first)

CHECKS = {str(page.relative_to(ROOT)): found[1]
          for page in sorted([ROOT / "README.md", *ROOT.glob("docs/*/*.md")])
          if (found := re.search(r"^<!-- check: (\S+) -->$", page.read_text(), re.M))}
# Pages mostly wait, for leases and elections, so the gate runs several at a time.
PAGES_AT_A_TIME = 4
SMALL_NODES = {"QUORATE_STORAGE_SEGMENT_BYTES": "1MiB"}


def pages_checked_in(place):
    return [page for page, check in CHECKS.items() if check == place]


def first_failure(page, folder):
    return next(page_checker.failures_of(ROOT / page, folder, SMALL_NODES), None)


@pytest.fixture(scope="module")
def gate_results(request, tmp_path_factory):
    """Starts all pages of the gate that were selected."""
    pages = [item.callspec.params["page"] for item in request.session.items
             if "gate_results" in item.fixturenames]
    with concurrent.futures.ThreadPoolExecutor(PAGES_AT_A_TIME) as pool:
        yield {page: pool.submit(first_failure, page, tmp_path_factory.mktemp("page"))
               for page in pages}


@pytest.mark.parametrize("page", pages_checked_in("gate"))
def test_a_page_shows_the_real_output_of_its_commands(own_network, gate_results, page):
    if failure := gate_results[page].result():
        pytest.fail(failure, pytrace=False)


@pytest.mark.soak
@pytest.mark.parametrize("page", pages_checked_in("soak"))
def test_a_page_that_needs_more_than_a_cluster_shows_the_real_output(own_network, tmp_path, page):
    if "kafka_server.py" in (ROOT / page).read_text():
        try:
            kafka_server.jars()  # the page cannot download Kafka, because it has its own network
        except kafka_server.Missing as lack:
            pytest.skip(str(lack))
    if failure := first_failure(page, tmp_path):
        pytest.fail(failure, pytrace=False)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    usual = {**STEADY, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("guide") / "cluster", settings=usual) as made:
        yield made.start()


# Code blocks without a language are shell commands, and run in order. Blocks that need other
# machines or never finish are marked as text.
@pytest.mark.parametrize("page", ["cache", "cli", "http", "kv", "locks",
                                  "queues", "redis",
                                  "../reports/originals-details", "switching", "volatile"])
def test_every_command_of_the_guide_works(shared, tmp_path, page):
    (tmp_path / "backup.sh").write_text("#!/bin/sh\necho backed up under $QUORATE_LOCK_TOKEN\n")
    (tmp_path / "backup.sh").chmod(0o700)
    said = run_commands(shared, tmp_path, page, "quorate kv delete-range --all")
    for shown in SHOWN.get(page, []):
        assert shown in said


SHOWN = {"../reports/originals-details": ["LEADER UPTIME", '"job_id":'],
         "switching": ["denied_conflict", '"unlocked"'],
         "cache": ["blue"],
         "locks": ["backed up under ", '"granted":true', '"left":0'],
         "queues": ["acknowledged 1", '{"done":1,"stale":[]}'],
         "kv": ["allowed\n", '"value":1']}


def test_the_python_examples_for_queues_work(shared, capsys):
    first, fencing = blocks("python", "queues")
    exec(at(shared, first), {})  # pylint: disable=exec-used
    assert capsys.readouterr().out == "resize 4711\n"
    names = {}
    exec(at(shared, fencing), names)  # pylint: disable=exec-used
    assert names["message"].text == "resize 4712"


def test_the_python_examples_for_the_cache_work(shared, capsys):
    names = {}
    for block in blocks("python", "cache"):
        exec(at(shared, block), names)  # pylint: disable=exec-used
    assert capsys.readouterr().out == "b'blue'\n"
    assert names["user"] == b"read from the database"


def test_the_python_examples_for_locks_work(shared):
    fencing, recipes = blocks("python")
    names = {}
    exec(at(shared, fencing), names)  # pylint: disable=exec-used
    assert names["held"].token > 0
    assert quorate.Client(names["nodes"]).get("report/text").text == "..."

    def come():
        with quorate.Client(names["nodes"], timeout=60) as client:
            quorate.Barrier(client, "start", parties=3).wait(60)

    others = [threading.Thread(target=come) for _ in range(2)]
    for other in others:
        other.start()
    lost = []
    names["stop"] = lambda: lost.append(True)
    exec(recipes, names)  # pylint: disable=exec-used
    for other in others:
        other.join(60)
        assert not other.is_alive()
    assert not lost
