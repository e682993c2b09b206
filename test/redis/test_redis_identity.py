# SPDX-License-Identifier: Apache-2.0
"""Each port describes itself like a real server of one kind, and works behind a load balancer."""

import contextlib
import shutil
import time

import pytest
import redis

from cluster import STEADY, Cluster, free_port
from redis_link import Link, until
from redis_servers import BalancedNodes, RedisProcess, connect, wait

NAMES = ["shop", "mymaster"]
SETTINGS = {**STEADY, "cluster.partitions": 1, "sentinel.names": NAMES}
PROBES = [
    "ping",
    "role",
    "cluster info",
    "cluster slots",
    "cluster nodes",
    "cluster shards",
    "cluster myid",
    "cluster keyslot a",
    "cluster countkeysinslot 1",
    "readonly",
    "readwrite",
    "asking",
    "sentinel masters",
    "sentinel get-master-addr-by-name mymaster",
    "sentinel get-master-addr-by-name other",
    "sentinel master other",
    "sentinel replicas other",
    "sentinel sentinels other",
    "sentinel myid",
    "config get cluster-enabled",
    "get a",
    "select 0",
    "multi",
    "discard",
    "echo a",
    "client setname a",
    "client id",
    "dbsize",
]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("identity") / "cluster", settings=SETTINGS) as made:
        yield made.start()


@contextlib.contextmanager
def real(directory, lines, *options):
    """In Debian's redis-tools, the checker acts as the server if it is called by that name."""
    program = directory / "redis-server"
    if not program.exists():
        program.symlink_to(shutil.which("redis-check-rdb"))
    server = RedisProcess(directory, lines, *options, program=program)
    try:
        yield server
    finally:
        server.kill()


def fields(text):
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def identity(port):
    """Returns all that a client can use to choose its mode: errors as they are, and the types of
    other replies."""
    link = Link(None, port=port)
    found = {}
    for probe in PROBES:
        reply = link.ask(probe)
        is_exact = str(reply).startswith("-") or probe.startswith("config")
        found[probe] = reply if is_exact else type(reply)
    hello = link.ask("hello 2")
    found["hello"] = {
        name: value for name, value in zip(hello[::2], hello[1::2]) if name not in ("id", "version")
    }
    # Redis 8 lists its built-in vector sets as a module.
    found["hello"]["modules"] = [
        each for each in found["hello"]["modules"] if "vectorset" not in each
    ]
    found["first of role"] = link.ask("role")[0]
    info = fields(link.ask("info"))
    for name in ("redis_mode", "role", "cluster_enabled", "sentinel_masters"):
        found[name] = info.get(name)
    found["own port"] = info["tcp_port"] == str(port)
    return found


def test_a_node_with_one_partition_identifies_itself_as_standalone_redis(shared, tmp_path):
    with real(tmp_path, []) as theirs:
        for node in shared.nodes.values():
            assert identity(node.resp) == identity(theirs.resp)


@pytest.mark.parametrize(
    "settings", [{"cluster.partitions": 2}, {"cluster.partitions": 1, "resp.cluster": True}]
)
def test_a_node_in_cluster_mode_identifies_itself_as_redis_cluster(directory, tmp_path, settings):
    lines = ["cluster-enabled yes", f"cluster-port {free_port()}"]
    with Cluster(directory, count=1, settings=settings) as ours, real(tmp_path, lines) as theirs:
        link = Link(theirs, "cluster addslotsrange 0 16383")
        wait(lambda: "cluster_state:ok" in link.ask("cluster info"), "Redis has no slots")
        assert identity(ours.start().nodes[1].resp) == identity(theirs.resp)


def test_the_sentinel_port_identifies_itself_as_a_sentinel(shared, tmp_path):
    with real(tmp_path, []) as master:
        lines = [f"sentinel monitor {name} 127.0.0.1 {master.resp} 1" for name in NAMES]
        with real(tmp_path, lines, "--sentinel") as theirs:
            assert identity(shared.nodes[1].sentinel) == identity(theirs.resp)


def test_a_sentinel_has_the_configured_names_and_finds_the_other_sentinels(shared):
    sentinel = redis.Sentinel([("127.0.0.1", shared.nodes[2].sentinel)], socket_timeout=60)
    assert sentinel.master_for("shop").set("by", "sentinel")
    first = connect(shared.nodes[1].sentinel)
    assert set(first.sentinel_masters()) == set(NAMES)
    assert [each["port"] for each in first.sentinel_sentinels("shop")] == [
        shared.nodes[2].sentinel,
        shared.nodes[3].sentinel,
    ]
    assert first.info()["master0"]["name"] == "shop"


def test_a_sentinel_receives_no_messages_of_applications(shared):
    watcher = Link(None, "psubscribe *", port=shared.nodes[1].sentinel)
    assert Link(shared.nodes[1]).ask("publish +switch-master forged") == 0
    assert watcher.ask("ping") == ["pong", ""]


def test_a_client_cannot_tell_a_sentinel_about_another_master(shared):
    """CVE-2026-125944 and CVE-2026-125945 begin with a forged hello message."""
    link = Link(None, port=shared.nodes[1].sentinel)
    hello = f"192.0.2.1,26379,{'f' * 40},99,shop,192.0.2.1,6379,99"
    for request in f"publish __sentinel__:hello {hello}", "sentinel monitor shop 192.0.2.1 6379 1":
        assert link.ask(request).startswith("-"), request
    assert link.ask("sentinel get-master-addr-by-name shop")[0] == "127.0.0.1"


def test_each_page_of_a_scan_may_come_from_another_node(shared):
    links = [Link(node, "select 9") for node in shared.nodes.values()]
    keys = {f"key{number}" for number in range(100)}
    links[0].ask("mset " + " ".join(f"{key} 1" for key in keys))
    found, cursor, pages = [], None, 0
    while cursor != "0":
        cursor, page = links[pages % 3].ask(f"scan {cursor or 0} count 10")
        found, pages = found + page, pages + 1
    assert sorted(found) == sorted(keys) and pages >= 10
    assert links[0].ask("scan 12345") == "-ERR invalid cursor"


def test_the_size_limit_of_a_transaction_matches_the_guide(shared):
    client = redis.Redis(port=shared.nodes[2].resp, db=8, socket_timeout=60)
    keys = [f"file{number}" for number in range(10_000)]
    with client.pipeline() as pipe:
        pipe.watch(*keys)
        with pytest.raises(redis.ResponseError, match="watched keys must not exceed 15 MiB"):
            pipe.watch(*["k"] * 250_000)
        pipe.multi()
        for key in keys[:140]:
            pipe.set(key, b"x" * 100_000)
        assert pipe.execute() == [True] * 140
    with client.pipeline() as pipe, pytest.raises(redis.ResponseError, match="15 MiB"):
        for key in keys[:160]:
            pipe.set(key, b"x" * 100_000)
        pipe.execute()
    client.flushdb()


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("haproxy"), reason="HAProxy is not installed")
def test_one_address_with_tls_survives_the_loss_of_any_node(tmp_path, keep):
    with BalancedNodes(tmp_path, '[user.ada]\npassword = "lovelace"\ngrants = ["writer"]') as nodes:
        client = nodes.connect("ada", "lovelace")
        connection = client.client_id()
        for node in nodes.servers:
            node.pause()
        time.sleep(5)
        log = (nodes.directory / "haproxy.log").read_text()
        for node in nodes.servers:
            node.resume()
        assert "DOWN" not in log and client.client_id() == connection, "a slow node was dropped"
        for node in nodes.servers:
            wait(lambda node=node: client.set(f"before{node.number}", 1), "no write")
            node.kill()
            wait(lambda node=node: client.set(f"without{node.number}", 1), "no failover")
            node.start()
            nodes.wait_healthy()
            wait(
                lambda: (
                    (log := (nodes.directory / "haproxy.log").read_text()).count(" is UP")
                    >= log.count(" is DOWN")
                ),
                "HAProxy does not use the node again",
            )
            clients = [client, *(nodes.connect("ada", "lovelace") for _ in range(3))]
            assert len({each.info("server")["run_id"] for each in clients}) == 1
        cursor, keys = None, []
        while cursor != 0:
            client.connection_pool.disconnect()  # each page has a new connection
            cursor, page = wait(lambda at=cursor: client.scan(at or 0, count=1), "no page")
            keys += page
        assert len(keys) == 6
        keep(nodes)


@pytest.mark.parametrize("is_leader", [True, False])
def test_a_node_without_a_quorum_reports_its_role_as_replica(directory, keep, is_leader):
    with Cluster(directory, settings={"cluster.partitions": 1}) as cluster:
        cluster.start()
        last = cluster.leader() if is_leader else cluster.followers()[0]
        others = [node for node in cluster.nodes.values() if node is not last]
        link = Link(last)

        def role():
            return fields(link.ask("info replication"))["role"]

        others[0].kill()
        until(cluster, link, "set a 1", "OK")
        assert role() == "master" and link.ask("replicaof no one") == "OK"
        cluster.wait(lambda: "" if len(link.ask("role")[2]) == 1 else "ROLE lists no follower")
        assert fields(link.ask("info replication"))["connected_slaves"] == "1"
        assert link.ask("replicaof localhost 6379").startswith("-ERR")
        others[1].pause()
        cluster.wait(lambda: "" if role() == "slave" else "it is still a master")
        assert link.ask("role")[0] == "slave" and "replica" in link.ask("hello 2")
        assert fields(link.ask("info"))["master_link_status"] == "down"
        assert "majority" in link.ask("replicaof no one")
        others[1].resume()
        cluster.wait(lambda: "" if role() == "master" else "it is no master again")
        keep(cluster)
