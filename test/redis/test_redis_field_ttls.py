# SPDX-License-Identifier: Apache-2.0
"""The leader removes expired fields of hashes, and every node reports that to its clients."""

import pytest

from cluster import Cluster
from redis_random import ONE_GROUP, Connection, parsed


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("fields") / "nodes", settings=ONE_GROUP) as cluster:
        yield cluster.start().nodes
        cluster.wait_healthy()  # also compares the replicas


def test_expired_fields_are_removed_with_notifications(nodes):
    listener, writer = Connection(nodes[1].resp), Connection(nodes[2].resp)
    with listener.socket, writer.socket:
        assert writer.ask("CONFIG SET notify-keyspace-events Khg") == "+OK"
        listener.ask("SUBSCRIBE __keyspace@0__:h")
        assert writer.ask("HSETEX h PX 50 FIELDS 2 a 1 b 2") == 1
        events = [parsed(listener.receive())[2] for _ in range(4)]
        assert events == [b"hset", b"hexpire", b"hexpired", b"del"]
        assert writer.ask("EXISTS h") == 0


@pytest.mark.parametrize("number", [1, 2, 3])
def test_noloop_tracking_sends_no_invalidation_for_a_clients_own_kv_commands(nodes, number):
    client, other = Connection(nodes[number].resp), Connection(nodes[1].resp)
    with client.socket, other.socket:
        client.ask("HELLO 3")
        assert client.ask(f"CLIENT TRACKING ON BCAST PREFIX {number} NOLOOP") == "+OK"
        for command in ("PUT @ 1", "INCR @ 1", "TXN THEN 3 SET @ 1", "DEL @"):
            assert "invalidate" not in str(client.ask("KV." + command.replace("@", f"{number}own")))
        for command in ("MPUT 1 @ 1", "MTOUCH 600000 @", "MDEL @"):
            assert client.ask("KV." + command.replace("@", f"{number}own")) == 1
        other.ask(f"KV.PUT {number}other 1")
        assert parsed(client.receive()) == [b"invalidate", [b"%dother" % number]]


@pytest.mark.parametrize("number", [1, 2, 3])
def test_noloop_tracking_sends_an_invalidation_when_a_hash_field_expires(nodes, number):
    client, key = Connection(nodes[number].resp), f"tracked{number}"
    with client.socket:
        client.ask("HELLO 3")
        assert client.ask("CLIENT TRACKING ON NOLOOP") == "+OK"
        for count in range(1, 51):
            assert client.ask(f"HINCRBY {key} n 1") == count
            assert client.ask(f"HGET {key} n") == b"%d" % count
        assert client.ask(f"HPEXPIRE {key} 50 FIELDS 1 n") == [1]
        assert parsed(client.receive()) == [b"invalidate", [key.encode()]]


def test_noloop_tracking_refuses_batch_writes_if_there_are_several_partitions(directory):
    with Cluster(directory, count=1, settings={"cluster.partitions": 2}) as cluster:
        client = Connection(cluster.start().nodes[1].resp)
        with client.socket:
            assert client.ask("CLIENT TRACKING ON NOLOOP") == "+OK"
            for command in ("KV.MPUT 2 a 1 b 1", "ONCE x KV.MPUT 1 a 1", "KV.MDEL a b"):
                assert str(client.ask(command)).startswith("-ERR with NOLOOP")
            assert client.ask("DBSIZE") == 0
