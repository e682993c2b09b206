# SPDX-License-Identifier: Apache-2.0
"""A job framework runs unchanged. `./dev suites redis` has all the others, and failovers."""
import sys

from redis_flows import SOURCES, flow_complaint
from redis_servers import Nodes


def test_rq_runs_plain_delayed_and_failing_jobs(directory, tmp_path):
    with Nodes(directory) as nodes:
        complaint = flow_complaint([sys.executable, SOURCES / "with_rq.py"], nodes.ports, tmp_path)
        assert not complaint, complaint
