# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of examples/. The one in C++ is the ctest test examples.embedded_shop."""
import json
import os
import pathlib
import subprocess
import sys

import pytest

from cluster import BINARY, STEADY, Cluster

ROOT = pathlib.Path(__file__).resolve().parents[2]
LOCUST = ROOT / "build/venv-locust/bin/locust"


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """With a long lease, a copy stays Shared while a busy machine delays its node."""
    settings = {**STEADY, "consensus.lease": "1500ms"}
    with Cluster(tmp_path_factory.mktemp("originals") / "cluster", settings=settings) as made:
        yield made.start().wait_settled()


def output_of(*command, stdin="", **environment):
    done = subprocess.run(
        command, cwd=ROOT / "examples", input=stdin, capture_output=True, text=True, check=False,
        env={**os.environ, "PYTHONPATH": str(ROOT / "clients/python"), **environment,
             "PATH": f"{pathlib.Path(BINARY).parent}:{os.environ['PATH']}"})
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_mesi_example_prints_the_expected_cache_states(shared):
    nodes = ",".join(f"127.0.0.1:{node.http}" for node in shared.nodes.values())
    lines = output_of(sys.executable, "mesi_walk.py", "0", QUORATE_NODES=nodes).splitlines()
    assert ["".join(sorted(line.split()[-3:])) for line in lines[1:]] == [
        "EII", "ISS", "IIM", "EII", "ISS", "SSS"]


@pytest.mark.skipif(not LOCUST.exists(), reason="./dev pytest installs Locust")
def test_the_locust_load_test_has_no_failed_requests(shared):
    routes = json.loads(output_of(
        LOCUST, "-f", "locustfile.py", "--host", f"http://127.0.0.1:{shared.nodes[1].http}",
        "--headless", "--users", "20", "--spawn-rate", "20", "--run-time", "2s", "--stop-timeout",
        "60", "--json", PAUSE="0.1"))
    assert routes and not any(route["num_failures"] for route in routes)


def test_the_example_test_run_passes_although_its_coordinator_is_killed(directory):
    said = output_of("./coordinator_failover.sh", TMPDIR=directory)
    assert "killing their coordinator" in said and "20 passed" in said


needs_streams = pytest.mark.skipif(not pathlib.Path(BINARY).with_name("quorate-stream").exists(),
                                   reason="run ./dev build stream")


def results_of(job, records):
    text = "".join(json.dumps(record) + "\n" for record in records)
    lines = output_of(sys.executable, "benchmark_jobs.py", job, stdin=text).splitlines()
    return [json.loads(line) for line in lines]


@needs_streams
@pytest.mark.parametrize("job, factor", [("simple", 2), ("chained", 4)])
def test_a_stateless_benchmark_job_keeps_the_timestamp_as_a_number(job, factor):
    records = [{"id": n, "value": n, "timestamp": millis}
               for n, millis in enumerate([0, 1_767_225_600_123, 1_767_225_600_123.25])]
    assert results_of(job, records) == [{**record, "value": factor * record["value"]}
                                        for record in records[1:]]


@needs_streams
def test_the_stateful_benchmark_job_sums_by_key_and_window():
    records = [{"key": key, "value": n, "timestamp": n * 50}
               for key, n in (("a", 1), ("b", 2), ("a", 101), ("a", 201))]
    assert sorted((row["key"], row["total"]) for row in results_of("stateful", records)) == [
        ("a", 102), ("a", 201), ("b", 2)]
