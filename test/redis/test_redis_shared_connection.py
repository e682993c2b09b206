# SPDX-License-Identifier: Apache-2.0
"""Pipelined transactions on one connection to a follower: the cases that need real nodes. The
others are in src/resp/client/shared_batch_test.cc."""

import json
import re

import pytest

from cluster import Cluster
from redis_random import ONE_GROUP, Connection, encoded, parsed
from waiting import wait_until

MEBIBYTE = 1 << 20


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("shared") / "cluster", settings=ONE_GROUP) as made:
        yield made.start()
        made.wait_healthy()  # also compares the replicas


@pytest.fixture
def connection(shared):
    made = Connection(shared.followers()[0].resp)
    with made.socket:
        yield made


def send(connection, *transactions):
    """Semicolons separate the commands of a transaction. Returns a function that waits for the
    replies of the EXECs."""
    queued = [["MULTI", *each.split(";"), "EXEC"] for each in transactions]
    connection.socket.sendall(encoded([line.encode().split() for each in queued for line in each]))
    return lambda: [parsed([connection.receive() for _ in each][-1]) for each in queued]


def test_transactions_share_entries_of_the_log(shared, connection):
    def entries():
        return sum(row["commit"] for row in shared.leader().status(60)["groups"][1:])

    before = entries()
    assert send(connection, *["INCR a;INCR b"] * 200)() == [[n, n] for n in range(1, 201)]
    assert entries() - before < 100


def test_scripts_in_one_batch_may_use_all_slots_of_their_partition(shared, connection):
    body = json.dumps({"name": "halves", "partitions": 2})
    assert shared.nodes[1].client(30).insist("POST", "/v1/keyspaces", body).status < 300
    wait_until(lambda: connection.ask("KV.USE halves") == "+OK")
    scripts = [f"EVAL return(redis.call('INCR',KEYS[1])) 1 key{n}" for n in range(100)]
    assert send(connection, *scripts)() == [[1]] * len(scripts)


def test_a_killed_script_undoes_only_its_own_transaction(shared, connection):
    endless = "EVAL while(true)do(tostring)(1)end 0"
    replies = send(connection, "INCR killed", f"INCR killed;{endless};INCR killed", "INCR killed")
    killer = Connection(shared.leader().resp)
    with killer.socket:
        wait_until(lambda: "long_command" in shared.leader().log_text())
        killer.ask("SCRIPT KILL")  # or the script's time has run out
    before, killed, after = replies()
    assert (before, after) == ([1], [2]) and killed.endswith("it was undone")


def test_only_a_transaction_without_writes_may_have_a_large_reply(connection):
    assert connection.ask(f"SETRANGE large {6 * MEBIBYTE - 1} x") == 6 * MEBIBYTE
    reads = "GET large;GET large;GET large"
    before, read, written, after = send(
        connection, "INCR count", reads, reads + ";INCR count", "INCR count"
    )()
    assert (before, after) == ([1], [2]) and written.startswith("-TOOLARGE ")
    assert [len(value) for value in read] == [6 * MEBIBYTE] * 3


def test_the_replies_of_its_neighbours_do_not_count_against_a_transaction(connection):
    for key, size in ("small", 900_000), ("first", 7_500_000), ("second", 7_500_000):
        assert connection.ask(f"SETRANGE {key} {size - 1} x") == size
    _, large = send(connection, "GETDEL small", "GETDEL first;GETDEL second")()
    assert [len(value) for value in large] == [7_500_000] * 2


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_the_quota_of_a_volatile_keyspace_applies_to_each_transaction(shared, connection, policy):
    body = json.dumps({"name": policy, "volatile": True, "keys_max": 2})
    assert shared.nodes[1].client(30).insist("POST", "/v1/keyspaces", body).status < 300
    wait_until(lambda: connection.ask(f"KV.USE {policy}") == "+OK")
    assert connection.ask(f"CONFIG SET maxmemory-policy {policy}") == "+OK"
    first, second, third = send(connection, "INCR a;INCR b", "INCR a;INCR c", "INCR d;DEL b")()
    if policy == "noeviction":
        assert (first, third) == ([1, 1], [1, 1]) and second.startswith("-OOM ")
        assert connection.ask("MGET a b c d") == [b"1", None, None, b"1"]
    else:
        assert (first, second, third[0]) == ([1, 1], [2, 1], 1)
        wait_until(lambda: connection.ask("DBSIZE") <= 2)


def test_exec_and_the_log_name_an_error_that_redis_does_not_have(shared, connection):
    value = "v" * (4 * MEBIBYTE)
    refused, unknown = send(connection, f"SET k {value};" * 4 + "NOSUCH", "NOSUCH")()
    assert refused.startswith("-EXECABORT Transaction discarded because of: TOOLARGE a transaction")
    assert unknown == "-EXECABORT Transaction discarded because of previous errors."
    (oversized,) = send(connection, "SET k " + value * 5)()
    assert oversized.startswith("-EXECABORT Transaction discarded because of: TOOLARGE a command")
    logs = "".join(node.log_text() for node in shared.running())
    assert re.search(r'transaction_refused client=\S+ reason="TOOLARGE a transaction', logs)
