# SPDX-License-Identifier: Apache-2.0
"""Runs the examples of the guide against a test cluster.

The C++ examples are compiled by the ctest test examples.guide.
"""
import concurrent.futures
import re

import pytest

import page_checker
from cluster import STEADY, Cluster
from guide import ROOT, at, blocks, run_commands
from workers import Fleet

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
    if failure := first_failure(page, tmp_path):
        pytest.fail(failure, pytrace=False)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    usual = {**STEADY, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("guide") / "cluster", settings=usual) as made:
        yield made.start()


# Code blocks without a language are shell commands, and run in order. Blocks that need other
# machines or never finish are marked as text.
@pytest.mark.parametrize("page", ["backup", "cluster", "observability", "../operations/failures",
                                  "../reports/originals-details"])
def test_every_command_of_the_guide_works(shared, tmp_path, page):
    said = run_commands(shared, tmp_path, page, "quorate kv delete-range --all")
    for shown in SHOWN.get(page, []):
        assert shown in said


SHOWN = {"../reports/originals-details": ["LEADER UPTIME", '"job_id":']}


def test_the_python_examples_for_tasks_work(shared, tmp_path, capsys):
    with Fleet(shared, tmp_path, 1):
        exec(at(shared, blocks("python", "tasks")[0]), {})  # pylint: disable=exec-used
    lines = capsys.readouterr().out.splitlines()
    assert "echo reading 0.png passed on w1" in lines and lines[3] == "passed"
    said = run_commands(shared, tmp_path, "tasks")
    for shown in ("reading 2.png", "thumbnails-retry-", "audit ok", '"outcome":"passed"'):
        assert shown in said
