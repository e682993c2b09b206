# SPDX-License-Identifier: Apache-2.0
"""Redis and a cluster get the same random commands; their replies, notifications and keys agree."""
import random

import pytest

from cluster import STEADY, Cluster
from redis_random import Comparison, load_families, real_redis


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    directory = tmp_path_factory.mktemp("random")
    with Cluster(directory / "cluster", settings=STEADY) as cluster, real_redis(directory) as port:
        yield cluster.start().wait_settled().followers()[0].resp, port
        cluster.wait_caught_up()


@pytest.mark.parametrize("family", [*load_families()[0], "all"])
def test_random_commands_agree_with_redis(ports, family, rounds):
    names = None if family == "all" else [family]
    Comparison(ports, random.getrandbits(32), names).run(rounds(50_000, quick=1_500))
