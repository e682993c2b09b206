# SPDX-License-Identifier: Apache-2.0
"""A job framework runs unchanged. `./dev suites redis` has all the others, and failovers."""
import sys

from redis_flows import SOURCES, flow_complaint


def test_rq_runs_plain_delayed_and_failing_jobs(steady, tmp_path):
    ports = [node.resp for node in steady.nodes.values()]
    complaint = flow_complaint([sys.executable, SOURCES / "with_rq.py"], ports, tmp_path)
    assert not complaint, complaint
