# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of examples/, apart from those whose whole result the README shows.

The one in C++ is the ctest test examples.embedded_shop.
"""

import json
import os
import pathlib
import re
import subprocess
import sys

import pytest

from cluster import BINARY

ROOT = pathlib.Path(__file__).resolve().parents[2]
LOCUST = ROOT / "build/venv-locust/bin/locust"


def output_of(*command, stdin="", **environment):
    path = f"{pathlib.Path(BINARY).parent}:{LOCUST.parent}:{os.environ['PATH']}"
    done = subprocess.run(
        command,
        cwd=ROOT / "examples",
        input=stdin,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PYTHONPATH": str(ROOT / "clients/python"), **environment, "PATH": path},
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_mesi_example_prints_the_expected_cache_states(directory):
    said = output_of(sys.executable, "mesi_walk.py", TMPDIR=directory)
    steps = re.findall(r"^(?:node|the value).*? +([MESI]) +([MESI]) +([MESI]) ", said, re.M)
    assert list(map("".join, steps)) == ["EII", "SSI", "MII", "EII", "SSI", "SSS"], said
    assert "Killed node" in said and "all 100 messages" in said


@pytest.mark.skipif(not LOCUST.exists(), reason="./dev pytest installs Locust")
def test_the_locust_load_test_loses_no_message_in_a_crash(directory):
    said = output_of(sys.executable, "locust_report.py", "3", TMPDIR=directory)
    assert "Killed node" in said and " 0 were lost" in said


@pytest.mark.soak
def test_the_data_of_the_concord_example_survives_the_crash_of_its_leader(directory):
    said = output_of("elixir", "concord_failover.exs", TMPDIR=directory)
    assert "all 1000 sessions" in said and "allowed, allowed, rate limited" in said


needs_streams = pytest.mark.skipif(
    not pathlib.Path(BINARY).with_name("quorate-stream").exists(), reason="run ./dev build stream"
)


def results_of(job, records):
    text = "".join(json.dumps(record) + "\n" for record in records)
    lines = output_of(sys.executable, "benchmark_jobs.py", job, stdin=text).splitlines()
    return [json.loads(line) for line in lines]


@needs_streams
@pytest.mark.parametrize("job, factor", [("simple", 2), ("chained", 4)])
def test_a_stateless_benchmark_job_keeps_the_timestamp_as_a_number(job, factor):
    records = [
        {"id": n, "value": n, "timestamp": millis}
        for n, millis in enumerate([0, 1_767_225_600_123, 1_767_225_600_123.25])
    ]
    assert results_of(job, records) == [
        {**record, "value": factor * record["value"]} for record in records[1:]
    ]


@needs_streams
def test_the_stateful_benchmark_job_sums_by_key_and_window():
    records = [
        {"key": key, "value": n, "timestamp": n * 50}
        for key, n in (("a", 1), ("b", 2), ("a", 101), ("a", 201))
    ]
    assert sorted((row["key"], row["total"]) for row in results_of("stateful", records)) == [
        ("a", 102),
        ("a", 201),
        ("b", 2),
    ]
