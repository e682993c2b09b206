# SPDX-License-Identifier: Apache-2.0
"""Reads the Prometheus metrics of a node."""
import re


def metrics_of(node):
    return node.client(30).get("/metrics").body.decode()


def changes_of_leaders(cluster, metric="leader_changes"):
    """Returns the leader changes that the nodes have observed."""
    total = 0
    for node in cluster.nodes.values():
        page = node.client(30).get("/metrics").body.decode()
        total += int(re.search(rf"^quorate_node_{metric}_total (\d+)", page, re.M)[1])
    return total
