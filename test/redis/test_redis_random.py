# SPDX-License-Identifier: Apache-2.0
"""Redis and a cluster get the same random commands; their replies, notifications and keys agree."""
import random

import pytest

from cluster import Cluster
from redis_random import ONE_GROUP, Comparison, load_families, real_redis


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    directory = tmp_path_factory.mktemp("random")
    with Cluster(directory / "nodes", settings=ONE_GROUP) as cluster, real_redis(directory) as port:
        yield cluster.start().nodes[2].resp, port
        cluster.wait_healthy()  # which compares the replicas


@pytest.mark.parametrize("family", [*load_families()[0], "all"])
def test_random_commands_agree_with_redis(ports, family, rounds):
    """CI runs one round of each family, which is about a thousand commands."""
    names = None if family == "all" else [family]
    Comparison(ports, random.getrandbits(32), names).run(rounds(50_000))
