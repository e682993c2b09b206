# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of the README, the guide and the reference, and compares their output.

The C++ examples are compiled by the ctest test examples.guide.
"""

import concurrent.futures
import re

import pytest

import kafka_server
import page_checker
from page_checker import ROOT

CHECKS = {
    str(page.relative_to(ROOT)): found[1]
    for page in sorted([ROOT / "README.md", *ROOT.glob("docs/*/*.md")])
    if (found := re.search(r"^<!-- check: (\S+) -->$", page.read_text(), re.M))
}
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
    pages = [
        item.callspec.params["page"]
        for item in request.session.items
        if "gate_results" in item.fixturenames
    ]
    with concurrent.futures.ThreadPoolExecutor(PAGES_AT_A_TIME) as pool:
        yield {
            page: pool.submit(first_failure, page, tmp_path_factory.mktemp("page"))
            for page in pages
        }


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


def test_every_page_of_the_guide_shows_output_that_a_test_checks():
    for page in set(ROOT.glob("docs/guide/*.md")) - {ROOT / "docs/guide/README.md"}:
        check = CHECKS[str(page.relative_to(ROOT))]
        assert check in ("gate", "soak") or page.name in (ROOT / check).read_text(), page
        blocks = page_checker.blocks_of(page.read_text())
        assert any(step.output for block in blocks for step in block), page
