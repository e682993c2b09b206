# SPDX-License-Identifier: Apache-2.0
"""Each random query that the stream engine accepts gives the rows of a batch run in SQLite."""
import collections
import json
import pathlib
import random
import subprocess

import pytest

from cluster import BINARY
from random_queries import RandomQuery

ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")
pytestmark = pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")

# The generator also puts windows where the event time is gone, for example after a join.
REFUSALS = ("goes by the event time of its source", "this window needs a stream")


def is_accepted(directory, seed):
    """Fails if the query of this seed crashes or gives wrong rows."""
    query = RandomQuery(seed)
    (directory / "job.sql").write_text(query.script)
    threads = "2" if seed % 4 == 0 else "1"
    done = subprocess.run([ENGINE, "run", "--parallel", threads, "job.sql"], cwd=directory,
                          capture_output=True, text=True, timeout=120, check=False)
    if done.returncode == 1 and not done.stdout and any(one in done.stderr for one in REFUSALS):
        return False
    about = f"the query of seed {seed}, with --parallel {threads}:\n{query.script}"
    assert (done.returncode, done.stderr) == (0, ""), about
    found = [tuple(json.loads(line).values()) for line in done.stdout.splitlines()]
    assert collections.Counter(found) == collections.Counter(query.rows), about
    return True


def test_random_queries_are_right_or_refused(tmp_path, rounds):
    seeds = [random.randrange(1 << 32) for _ in range(rounds(1000, quick=30))]
    accepted = [is_accepted(tmp_path, seed) for seed in seeds]
    assert sum(accepted) > len(accepted) / 2
