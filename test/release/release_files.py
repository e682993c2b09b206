# SPDX-License-Identifier: Apache-2.0
"""The release files, and a workload for the workers in their image.

QUORATE_PACKAGES names a directory that ./dev package has written. Without it, they are built.
"""

import os
import pathlib
import sys

import pytest

from cluster import BINARY
from containers import eventually, run

ROOT = pathlib.Path(__file__).resolve().parents[2]
ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")
# This job needs Python in the stream worker.
STREAM_JOB = """
CREATE FUNCTION twice(amount BIGINT) RETURNS BIGINT LANGUAGE python AS $$
def twice(amount):
    return 2 * amount
$$;
CREATE TABLE orders (customer VARCHAR, amount BIGINT) WITH (connector = 'queue');
CREATE TABLE totals (customer VARCHAR, total BIGINT) WITH (connector = 'keys', value = 'total');
INSERT INTO totals SELECT customer, sum(twice(amount)) FROM orders GROUP BY customer;
"""
# The job needs this setting, which a worker with only the role writer may not change.
PREPARE_QUEUE = "queue configure orders --deliveries-max 0"


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    if given := os.environ.get("QUORATE_PACKAGES"):
        return pathlib.Path(given).resolve()
    made = tmp_path_factory.mktemp("packages")
    run("cmake", "--build", pathlib.Path(BINARY).parent, "--target", "quorate-archive")
    run(ROOT / "tools/package", BINARY, made, env={**os.environ, "PYTHON": sys.executable})
    return made


def use_workers(shell):
    """Runs a task and a stream job. `shell` runs a script in a container that reaches the nodes."""
    assert shell("timeout 120 quorate exec -- id -u") == "700\n"
    shell("""quorate queue produce orders '{"customer":"ada","amount":4}'""")
    shell("cat >/tmp/totals.sql; quorate stream submit /tmp/totals.sql", input=STREAM_JOB)
    eventually(lambda: shell("quorate kv get totals:ada"), "8")
