# SPDX-License-Identifier: Apache-2.0
"""The C++ client while nodes are killed, and its interoperation with the Python client.

The example program transfers money between accounts in transactions, and watches the accounts. It
exits with 0 only if each transfer was applied once and observed once.
"""

import pathlib
import subprocess
import time

import pytest
import redis

from cluster import BINARY
from locking import nodes_of, quorate

EXAMPLES = pathlib.Path(BINARY).parent / "clients/cpp/examples"
SECONDS = 12
ENDS_WITHIN = 120


def example(name):
    program = EXAMPLES / f"example-{name}"
    assert program.exists(), f"cmake --build {EXAMPLES.parents[2]} --target example-{name}"
    return str(program)


def move_money(cluster, seconds):
    """Returns how many leaders were killed meanwhile."""
    command = [example("ledger"), "-", str(seconds)]
    command += [f"127.0.0.1:{node.resp}" for node in cluster.nodes.values()]
    end = time.monotonic() + seconds
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        kills = 0
        while time.monotonic() < end - 2:
            # The group of the accounts is unknown here, so kill the leader of each group in turn.
            victim = cluster.leader(group=1 + kills % 4)
            victim.kill()
            kills += 1
            time.sleep(0.5)
            victim.start()
            cluster.wait_caught_up()
        said, _ = process.communicate(timeout=ENDS_WITHIN)
    assert process.returncode == 0 and "ledger: ok" in said, said
    print(f"{kills} leaders killed; {said.strip()}")
    return kills


def test_each_transfer_is_applied_and_watched_once_while_leaders_are_killed(cluster, rounds):
    seconds, kills = rounds(SECONDS, quick=4), min(2, rounds(2))
    while move_money(cluster, seconds) < kills:  # nodes restart slowly on a slow machine
        seconds *= 2


def test_python_and_cpp_clients_share_a_barrier_of_the_same_name(cluster):
    address = f"127.0.0.1:{cluster.nodes[1].resp}"
    with (
        subprocess.Popen(
            [example("barrier"), "-", address, "start", "2"], stdout=subprocess.PIPE, text=True
        ) as other,
        quorate.Client(nodes_of(cluster)) as client,
    ):
        mine = quorate.Barrier(client, "start", parties=2).wait(timeout=ENDS_WITHIN)
        said, _ = other.communicate(timeout=ENDS_WITHIN)
    assert sorted([mine, int(said)]) == [0, 1]


def test_the_lock_call_command_refuses_bad_arguments_and_a_wrong_cluster_id(cluster):
    node = cluster.nodes[1]
    identity = node.status()["cluster"].encode()
    claim = '{"owner":"a","locks":[{"name":"x"}]}'
    with redis.Redis(port=node.resp, protocol=2) as client:
        said, answer = client.execute_command("LOCK.CALL", "any", "acquire", 7, claim)
        assert said == identity and answer[:3] == [b"granted", 1, b"token"]
        assert node.client().insist("GET", "/v1/locks/x?domain=7").ok
        for words, error in [
            (("0" * 16, "acquire", 7, claim), "another cluster"),
            ((identity, "heartbeat", 7, "{}"), "no such lock operation"),
            ((identity, "acquire", "seven", claim), "domain"),
            ((identity, "acquire", 7, "{"), "JSON"),
            ((identity, "acquire", 7, claim.replace('"a"', '"b"')), "not free"),
        ]:
            with pytest.raises(redis.RedisError, match=error):
                client.execute_command("LOCK.CALL", *words)
