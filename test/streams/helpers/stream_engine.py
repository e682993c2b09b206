# SPDX-License-Identifier: Apache-2.0
"""Runs a stream job without a cluster, and reads its output."""

import collections
import json
import pathlib
import random
import subprocess
import time

import pytest

from cluster import BINARY

ROOT = pathlib.Path(__file__).resolve().parents[3]
TESTDATA = ROOT / "test/streams/testdata"
ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")
NEEDS_ENGINE = pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")


def run(directory, script, text=""):
    (directory / "job.sql").write_text(script)
    return subprocess.run(
        [BINARY, "stream", "run", "job.sql"],
        cwd=directory,
        input=text,
        capture_output=True,
        text=True,
        timeout=120,
    )


def rows(done):
    assert done.returncode == 0, done.stderr
    return sorted(tuple(json.loads(line).values()) for line in done.stdout.splitlines())


def current_rows(lines):
    """Applies a changelog. Fails if it retracts a row that does not exist."""
    rows = collections.Counter()
    for line in lines:
        row = json.loads(line)
        count = -1 if row.pop("_deleted", False) else 1
        rows[tuple(row.values())] += count
        assert rows[tuple(row.values())] >= 0, line
    return +rows


def newest_checkpoint(directory):
    return sorted(path.name for path in directory.glob("state/*"))


def kill_after_a_checkpoint(directory, start):
    before = newest_checkpoint(directory)
    with start() as job:
        while job.poll() is None and newest_checkpoint(directory) == before:
            time.sleep(0.01)
        time.sleep(random.random() * 0.15)
        job.kill()
