# SPDX-License-Identifier: Apache-2.0
"""Runs stream jobs against a Kafka broker."""

import subprocess

import pytest

from cluster import BINARY
from kafka_broker import Broker


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """One broker for all tests, because Java starts slowly. Each test uses its own topics."""
    with Broker(tmp_path_factory.mktemp("broker") / "kafka") as started:
        yield started


def run(directory, script, *options):
    (directory / "job.sql").write_text(script)
    return subprocess.run(
        [BINARY, "stream", "run", *options, "job.sql"],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
