# SPDX-License-Identifier: Apache-2.0
"""Another project's test suite has the same verdicts as locally, even if processes are killed."""

import pathlib
import subprocess
import sys
import tarfile
import time

import pytest

from cluster import Cluster
from fleet_faults import run_while_processes_die
from runner import Project, outcomes
from workers import Fleet, nodes_of

SUITES = pathlib.Path(__file__).resolve().parents[2] / "build/suites"
ATTRS = "attrs-26.2.0"
# Fewer Hypothesis examples halve the run time. Its deadline would fail tests on a busy machine.
PROFILE = """from hypothesis import settings
settings.register_profile("quick", max_examples=5, deadline=None)
"""


@pytest.fixture
def attrs(tmp_path):
    """The sources of attrs, with 1,386 tests. The download is cached."""
    pytest.importorskip("hypothesis")
    archive = SUITES / f"{ATTRS}.tar.gz"
    if not archive.exists():
        SUITES.mkdir(parents=True, exist_ok=True)
        done = subprocess.run(
            [
                sys.executable,
                "-m",
                "pip",
                "download",
                "--quiet",
                "--no-deps",
                "--no-binary",
                "attrs",
                "--dest",
                SUITES,
                ATTRS.replace("-", "=="),
            ],
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        if done.returncode != 0:
            pytest.skip("there is no package index: " + done.stderr[-200:])
    with tarfile.open(archive) as files:
        files.extractall(tmp_path, filter="data")
    (tmp_path / ATTRS / "conftest.py").write_text(PROFILE)
    return Project(tmp_path / ATTRS)


@pytest.mark.soak
def test_a_suite_survives_kills_every_few_seconds(directory, tmp_path, attrs):
    words = ["pytest", "--python", sys.executable, "--hypothesis-profile=quick", "tests"]
    began = time.monotonic()
    expected = outcomes(attrs.run(*words, "--local"))
    most = min(3.0, (time.monotonic() - began) / 6)  # so that there is time for some kills
    assert len(expected) > 1_000
    with Cluster(directory, 3) as cluster:
        cluster.start()
        attrs.environment["QUORATE_NODES"] = nodes_of(cluster)
        with Fleet(cluster, tmp_path, 2) as fleet:
            results, kills = run_while_processes_die(attrs, words, fleet, 1, (most / 3, most, 6))
            assert outcomes(results) == expected
            assert kills >= 2  # a node and a worker
            cluster.wait_healthy()
            done = attrs.call("audit")
            assert done.returncode == 0, done.stdout + done.stderr
            print(f"{kills} kills\n{done.stdout}")
