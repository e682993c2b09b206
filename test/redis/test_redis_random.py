# SPDX-License-Identifier: Apache-2.0
"""Redis and a cluster get the same random commands; their replies, notifications and keys agree."""
import os
import pathlib
import random
import shutil
import subprocess
import sys

import pytest

from cluster import Cluster
from redis_families_7_4 import FAMILIES as CHANGED
from redis_families_newer import FAMILIES as NEWER
from redis_random import ONE_GROUP, Comparison, Connection, load_families, real_redis
from redis_servers import redis_7_4


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    directory = tmp_path_factory.mktemp("random")
    with Cluster(directory / "nodes", settings=ONE_GROUP) as cluster, real_redis(directory) as port:
        yield cluster.start().nodes[2].resp, port
        cluster.wait_healthy()  # which compares the replicas


@pytest.mark.parametrize("family", [*load_families((7, 0))[0], "all"])
def test_random_commands_agree_with_redis(ports, family, rounds):
    """CI runs one round of each family, which is about a thousand commands."""
    names = None if family == "all" else [family]
    Comparison(ports, random.getrandbits(32), names).run(rounds(50_000))


@pytest.fixture(scope="module")
def ports_7_4(ports, tmp_path_factory):
    if not shutil.which("micromamba"):
        pytest.skip("Redis 7.4 cannot be fetched without micromamba")
    with real_redis(tmp_path_factory.mktemp("redis"), redis_7_4()) as port:
        yield ports[0], port


@pytest.mark.parametrize("family", CHANGED)
def test_the_commands_that_have_changed_agree_with_redis_7_4(ports_7_4, family, rounds):
    Comparison(ports_7_4, random.getrandbits(32), [family]).run(rounds(50_000, 3_000))


def command_table(port):
    """Returns the arity, the key positions, and the flags by which clients route a command."""
    flags = {"+write", "+readonly", "+denyoom", "+fast", "+blocking", "+movablekeys", "+pubsub"}
    connection = Connection(port)
    with connection.socket:
        rows = [row for top in connection.ask("COMMAND") for row in (top, *top[9])]
    return {row[0]: (row[1], row[3:6], flags & {*row[2]}, row[3] and "+noscript" in row[2])
            for row in rows}


def test_command_describes_the_commands_as_redis_7_4_does(ports_7_4):
    ours, theirs = map(command_table, ports_7_4)
    different = {name for name in ours.keys() & theirs.keys() if ours[name] != theirs[name]}
    assert different == {b"wait", b"waitaof"}  # ours never block


@pytest.mark.soak
@pytest.mark.parametrize("family", NEWER)
def test_the_commands_after_redis_7_0_agree_with_a_current_redis(ports, family, tmp_path):
    peers = pathlib.Path(__file__).resolve().parents[2] / "bench/peers.py"
    path = subprocess.run([sys.executable, peers, "redis"], stdout=subprocess.PIPE, text=True,
                          check=True).stdout.strip()
    if path == os.environ["PATH"]:
        pytest.skip("a current Redis cannot be fetched without micromamba")
    with real_redis(tmp_path, shutil.which("redis-server", path=path)) as port:
        Comparison((ports[0], port), random.getrandbits(32), [family]).run(50_000)
