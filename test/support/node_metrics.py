# SPDX-License-Identifier: Apache-2.0
"""Reads the Prometheus metrics of a node."""

import contextlib
import json
import re


def metrics_of(node):
    with contextlib.closing(node.client(30)) as client:
        return client.get("/metrics").body.decode()


def metric(node, name):
    """Returns the value of a metric that has no labels, and must exist."""
    return json.loads(re.search(rf"^{name} (\S+)$", metrics_of(node), re.M)[1])


def largest_sample(node, name):
    """Returns the largest value of a metric among all its labels, or None if it is absent."""
    samples = re.findall(rf"^{name}(?:{{.*}})? (\S+)$", metrics_of(node), re.M)
    return max(map(float, samples), default=None)


def changes_of_leaders(cluster, kind="leader_changes"):
    """Returns the leader changes that the nodes have observed."""
    return sum(metric(node, f"quorate_node_{kind}_total") for node in cluster.nodes.values())
