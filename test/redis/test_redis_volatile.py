# SPDX-License-Identifier: Apache-2.0
"""Volatile keyspaces and local reads (docs/decisions/volatile.md)."""

import itertools
import json
import os
import random
import re
import subprocess
import time

import pytest
import redis

from cluster import BINARY, GROUPS, STEADY, Cluster
from network import Network
from node_metrics import metric
from redis_random import ONE_GROUP, Comparison, real_redis, version_at
from redis_servers import ROOT_TOKEN, private, redis_7_0
from redis_staleness import Sighting, StalenessCheck, find_stale, use
from waiting import wait_until

EMPTIED = "quorate_node_volatile_partitions_emptied_total"
DROPPED = "NOTFOUND the keyspace was dropped [keyspace_dropped]"


def run(cluster, *words):
    nodes = ",".join(f"127.0.0.1:{node.http}" for node in cluster.running())
    return subprocess.run(
        [BINARY, *words, "--node", nodes], capture_output=True, text=True, timeout=120, check=False
    )


def quorate(cluster, *words):
    done = run(cluster, *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def create(cluster, name, **settings):
    body = json.dumps({"name": name, **settings})
    answer = cluster.nodes[1].client(30).insist("POST", "/v1/keyspaces", body)
    assert answer.status < 300, answer


def ask(client, *words):
    try:
        return client.execute_command(*words)
    except redis.ResponseError as error:
        return str(error)


def group_of(cluster, keyspace):
    """Returns the Raft group of a keyspace with one partition."""
    answer = cluster.running()[0].client(30).insist("DELETE", f"/v1/kv/none?keyspace={keyspace}")
    return int(answer.headers["Quorate-Group"])


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """Leaders do not move in this cluster."""
    with Cluster(tmp_path_factory.mktemp("volatile") / "cluster", settings=ONE_GROUP) as made:
        yield made.start().wait_settled()
        made.wait_healthy()  # also compares the replicas


@pytest.fixture
def pages(shared, request):
    """The name of a new volatile keyspace in the shared cluster."""
    name = f"pages{random.Random(request.node.name).getrandbits(32)}"
    create(shared, name, volatile=True)
    yield name
    quorate(shared, "keyspace", "delete", name)


def follower_of(cluster, keyspace):
    return cluster.followers(group_of(cluster, keyspace))[0]


# ---- commands -----------------------------------------------------------------------------------


@pytest.mark.parametrize("local_reads", ["off", "on"])
def test_random_commands_agree_with_redis(shared, pages, tmp_path, rounds, local_reads):
    quorate(shared, "keyspace", "configure", pages, "--local-reads", local_reads)
    with real_redis(tmp_path) as port:
        is_installed = version_at(port)[:2] == (7, 0)
    with real_redis(tmp_path, program=None if is_installed else redis_7_0()) as port:
        Comparison(
            (follower_of(shared, pages).resp, port), random.getrandbits(32), keyspace=pages
        ).run(rounds(100_000, 10_000))


def test_transactions_scripts_and_scans_work_at_every_node(shared, pages):
    clients = [use(node, pages) for node in shared.running()]
    for client, other in zip(clients, clients[1:] + clients):
        assert client.flushall() and client.mset({f"key:{n}": n for n in range(500)})
        assert len({*other.scan_iter(count=50)}) == other.dbsize() == 500
        transaction = client.pipeline()
        transaction.watch("key:1")
        other.incr("key:1")
        transaction.multi()
        with pytest.raises(redis.WatchError):
            transaction.set("key:1", "late").execute()
        digest = client.script_load("return redis.call('incrby', KEYS[1], ARGV[1])")
        assert other.evalsha(digest, 1, "key:1", 5) == 7
        assert use(shared.nodes[1], "default").get("key:1") is None
        assert other.flushall(asynchronous=True) and client.dbsize() == 0


def test_keys_expire_without_being_read(shared, pages):
    client = use(follower_of(shared, pages), pages)
    client.config_set("notify-keyspace-events", "Ex")
    subscriber = client.pubsub()
    subscriber.subscribe("__keyevent@0__:expired")
    assert subscriber.get_message(timeout=60)["type"] == "subscribe"
    client.set("key", "value", px=50)
    assert subscriber.get_message(timeout=60)["data"] == b"key"


def test_messages_blocked_pops_and_invalidations_reach_every_node(shared, pages):
    writer = use(shared.nodes[1], pages)
    for node in shared.running():
        client = use(node, pages)
        subscriber = client.pubsub()
        subscriber.subscribe(f"news{node.number}")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        assert writer.publish(f"news{node.number}", "hello") == 1
        assert subscriber.get_message(timeout=60)["data"] == b"hello"

        popper = client.connection_pool.make_connection()
        popper.send_command("BLPOP", "list", 0)
        wait_until(lambda it=client: it.info("clients")["blocked_clients"])
        writer.rpush("list", "job")
        assert popper.read_response() == [b"list", b"job"]

        tracker = use(node, pages, protocol=3).connection_pool.make_connection()
        tracker.send_packed_command(
            tracker.pack_commands([("CLIENT", "TRACKING", "ON"), ("EXISTS", "key")])
        )
        assert [tracker.read_response() for _ in range(2)] == [b"OK", 0]
        tracker._parser.set_invalidation_push_handler(lambda message: message)
        assert writer.set("key", 1) and writer.delete("key")
        assert tracker.read_response(push_request=True) == [b"invalidate", [b"key"]]


@pytest.mark.parametrize("is_volatile", [False, True])
def test_a_drop_ends_blocked_commands_and_no_read_misses_the_new_keyspace(shared, is_volatile):
    create(shared, name := f"brief-{is_volatile}".lower(), volatile=is_volatile)
    readers = [use(node, name) for node in shared.running()]
    poppers = [reader.connection_pool.make_connection() for reader in readers]
    for reader, popper in zip(readers, poppers):
        popper.send_command("BLPOP", "list", 0)
        wait_until(lambda it=reader: it.info("clients")["blocked_clients"])
    quorate(shared, "keyspace", "delete", name)
    create(shared, name, volatile=is_volatile)
    assert wait_until(lambda: ask(use(shared.nodes[1], name), "SET", "key", "new") is True)
    for reader, popper in zip(readers, poppers):
        assert ask(reader, "GET", "key") in (b"new", DROPPED)
        with pytest.raises(redis.ResponseError, match="keyspace_dropped"):
            popper.read_response()


def test_unsupported_features_get_an_error_that_says_why(shared, pages):
    node = follower_of(shared, pages)
    http, query = node.client(30), f"?keyspace={pages}"
    for answer in (
        http.get(f"/v1/kv:watch{query}&prefix=a"),
        http.post(f"/v1/kv:create_index{query}", {"index": "n", "field": "n"}),
        http.put(f"/v1/kv/key{query}&fence=lock=1", "value"),
    ):
        assert answer.status == 400 and b"a volatile keyspace does not support" in answer.body
    with pytest.raises(redis.ResponseError, match="volatile keyspace"):
        use(node, pages).waitaof(1, 0, 0)
    assert use(node, pages).wait(0, 0) == 0


def test_info_and_the_listings_say_that_a_keyspace_is_volatile(shared, pages):
    for name, is_volatile in ((pages, True), ("default", False)):
        client = use(shared.nodes[2], name)
        info = client.info("persistence")
        assert (info["volatile_keyspace"], info["aof_enabled"]) == (is_volatile, not is_volatile)
        settings = shared.nodes[2].client(30).get(f"/v1/keyspaces/{name}").json()
        assert settings["volatile"] is is_volatile
    assert re.search(rf"^{pages} +ready +volatile ", quorate(shared, "keyspace", "list"), re.M)


def test_a_keyspace_never_changes_between_durable_and_volatile(shared, pages):
    create(shared, "orders")
    client, http = use(shared.nodes[1], "orders"), shared.nodes[1].client(30)
    client.set("order", 1)
    for name, wanted in (("orders", "true"), ("default", "true"), (pages, "false")):
        answer = http.put(f"/v1/keyspaces/{name}", f'{{"volatile": {wanted}}}')
        assert b"cannot be changed" in answer.body
    assert run(shared, "keyspace", "create", "orders", "--volatile").returncode != 0
    assert "durable" in run(shared, "cache", "configure", "orders", "--backing", "none").stderr
    with pytest.raises(redis.ResponseError):
        client.config_set("appendonly", "no")
    assert client.get("order") == b"1" and not client.info("persistence")["volatile_keyspace"]


def test_a_new_region_without_a_backing_store_is_a_volatile_keyspace(shared):
    quorate(shared, "cache", "configure", "drafts", "--backing", "none")
    clients = [use(node, "drafts") for node in shared.running()]
    assert clients[0].info("persistence")["volatile_keyspace"]
    for number, writer in enumerate(clients * 3):
        writer.set("a", number)
        writer.execute_command("CACHE.PUT", "drafts", "b", number)
        for reader in clients:
            assert reader.execute_command("CACHE.GET", "drafts", "a") == b"%d" % number
            assert reader.get("b") == b"%d" % number


def test_a_url_selects_a_declared_volatile_keyspace(tmp_path):
    declarations = """
        [keyspace.cache]
        volatile = true
        local_reads = true
        [user.web]
        password = "long enough password"
        grants = ["writer"]
        keyspace = "cache"
    """
    settings = {
        "access.control": True,
        "access.root_token_file": private(tmp_path / "token", ROOT_TOKEN),
        "declarations": private(tmp_path / "declarations", declarations),
    }
    with Cluster(tmp_path / "cluster", 1, settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        wait_until(lambda: " declared " in node.log_text())
        client = redis.from_url(f"redis://web:long%20enough%20password@127.0.0.1:{node.resp}/2")
        assert client.set("page", "html") and client.get("page") == b"html"
        assert client.info("persistence")["volatile_keyspace"]


# ---- memory and disk ----------------------------------------------------------------------------


def test_a_quota_evicts_by_default_and_refuses_without_a_policy(shared, pages):
    quorate(shared, "keyspace", "configure", pages, "--keys-max", "100")
    client = use(follower_of(shared, pages), pages)
    assert client.config_get("maxmemory-policy") == {"maxmemory-policy": "allkeys-lru"}
    for key in range(500):
        client.set(key, "value")
    wait_until(lambda: 50 <= client.dbsize() <= 100)
    client.config_set("maxmemory-policy", "noeviction")
    with pytest.raises(redis.OutOfMemoryError):
        for key in range(500, 700):
            client.set(key, "value")


@pytest.mark.soak
def test_the_memory_limit_evicts_volatile_keys_and_no_durable_ones(directory):
    with Cluster(directory, settings={**ONE_GROUP, "memory.state_max": "64MiB"}) as cluster:
        create(cluster.start().wait_settled(), "pages", volatile=True)
        leader = cluster.leader(group_of(cluster, "pages"))
        durable, client = use(leader, "default"), use(follower_of(cluster, "pages"), "pages")
        durable.config_set("maxmemory-policy", "allkeys-lru")
        durable.mset({key: "v" * 10_000 for key in range(500)})
        for key in range(3_000):
            client.set(key, "v" * 50_000)
        wait_until(lambda: 32 << 20 < metric(leader, "quorate_state_bytes") <= 64 << 20)
        assert durable.dbsize() == 500 and 300 < client.dbsize() < 1_400


def test_no_value_reaches_a_disk_or_a_backup_and_the_settings_do(cluster, tmp_path):
    def is_stored(value):
        files = [
            *tmp_path.iterdir(),
            *(
                file
                for node in cluster.running()
                for file in node.data.rglob("*")
                if file.is_file()
            ),
        ]
        return any(value in file.read_bytes() for file in files)

    def check_settings_without_values(nodes):
        client = use(nodes.nodes[2], "pages")
        assert client.dbsize() == 0 and client.info("persistence")["volatile_keyspace"]
        assert client.config_get("maxmemory-policy") == {"maxmemory-policy": "allkeys-lfu"}
        assert use(nodes.nodes[2], "default").get("order") == kept

    secret, kept = os.urandom(200), os.urandom(200)
    create(cluster, "pages", volatile=True, keys_max=1_000)
    client = use(cluster.nodes[1], "pages")
    client.config_set("maxmemory-policy", "allkeys-lfu")
    assert client.set("page", secret) and client.rpush("list", secret)
    assert client.eval("return redis.call('set', 'copy', ARGV[1])", 0, secret)
    assert use(cluster.nodes[1], "default").set("order", kept)
    quorate(cluster, "backup", str(tmp_path / "all.qb"))
    assert is_stored(kept) and not is_stored(secret)

    for node in cluster.running():
        node.kill()
    check_settings_without_values(cluster.start())
    with Cluster(tmp_path / "restored") as restored:
        quorate(restored.start(), "restore", str(tmp_path / "all.qb"))
        check_settings_without_values(restored)


# ---- leaders ------------------------------------------------------------------------------------


def test_a_transfer_empties_the_partition_and_is_reported(steady):
    create(steady.wait_settled(), "pages", volatile=True)
    group, client = group_of(steady, "pages"), use(steady.nodes[1], "pages")
    first = steady.leader(group)
    for node in (steady.followers(group)[0], first):
        before = metric(node, EMPTIED)
        assert client.set("page", "html") and client.dbsize() == 1
        quorate(steady, "cluster", "transfer", str(group), str(node.number))
        wait_until(lambda it=node: "emptied keyspace=pages" in it.log_text())
        assert metric(node, EMPTIED) == before + 1 and client.dbsize() == 0
    wait_until(lambda: b"pages was emptied" in first.client().get("/cluster/events").body)


def test_balancing_leaves_the_leaders_of_volatile_partitions_alone(steady):
    def leaders():
        return [steady.leader(group).number for group in range(1, GROUPS + 1)]

    create(steady.wait_settled(), "pages", volatile=True, partitions=GROUPS)
    assert steady.nodes[3].stop() == 0
    steady.nodes[3].start()
    steady.wait_healthy()
    client, before = use(steady.nodes[1], "pages"), leaders()
    for key in range(100):
        client.set(key, "value")
    time.sleep(6)  # several pauses between balancing moves
    assert leaders() == before and 3 not in before and client.dbsize() == 100
    quorate(steady, "keyspace", "delete", "pages")
    wait_until(lambda: 3 in leaders())


def test_the_check_for_stale_values_finds_a_value_that_returns():
    old, new, late = (Sighting(2 * at, 2 * at + 1, value, 1) for at, value in enumerate("aba"))
    assert find_stale([old, new, late]) == (old, new, late)
    assert find_stale([old, new._replace(value=None), late])
    assert not find_stale([old, new._replace(end=4.5), late])


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({"volatile": True}, marks=pytest.mark.soak),
        {"volatile": True, "local_reads": True},
        pytest.param({"local_reads": True}, marks=pytest.mark.soak),
    ],
    ids="+".join,
)
def test_no_value_is_stale_across_partitions_pauses_and_crashes(directory, keep, rounds, settings):
    with Network(3) as network, Cluster(directory, network=network) as cluster:
        create(cluster.start(), "pages", **settings)
        group = group_of(cluster, "pages")
        faults = [
            (lambda node: network.isolate(node.number), lambda _: network.heal()),
            (lambda node: node.pause(), lambda node: node.resume()),
            (lambda node: node.kill(), lambda node: node.start()),
        ]
        victims = (cluster.leader, lambda it: cluster.followers(it)[0])
        with StalenessCheck(cluster, "pages") as check:
            for (inject, repair), victim in itertools.product(faults * rounds(10), victims):
                check.wait_for_writes()
                inject(node := victim(group))
                check.wait_for_writes()
                repair(node)
                cluster.wait_caught_up()
        keep(cluster)


def test_a_volatile_keyspace_works_without_leases(directory):
    with Cluster(directory, settings={**STEADY, "consensus.lease_reads": False}) as cluster:
        create(cluster.start(), "pages", volatile=True)
        with StalenessCheck(cluster, "pages") as check:
            check.wait_for_writes(200)


# ---- local reads --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "keyspace, db", [("default", 0), ("default", 3), ("flags", 0), ("flags", 3)]
)
def test_local_reads_are_served_by_a_follower_and_see_every_write(shared, keyspace, db):
    def is_local(read):
        before = metric(follower, "quorate_cache_hits_total")
        read()
        return metric(follower, "quorate_cache_hits_total") > before

    if keyspace != "default":
        create(shared, keyspace := f"{keyspace}{db}")
    follower, other = shared.followers(group_of(shared, keyspace))
    reader, writer = (
        use(node, keyspace, single_connection_client=True) for node in (follower, other)
    )
    assert reader.select(db) and writer.select(db) and writer.set("a", 0)
    name = f"{keyspace}:db{db}".removeprefix("default:") if db else keyspace
    http = follower.client(30)
    reads = [
        lambda: reader.get("a"),
        lambda: reader.mget("a", "none")[0],
        lambda: (answer := http.get(f"/v1/kv/a?keyspace={name}")).ok and answer.body or None,
    ]
    assert not any(is_local(read) for read in reads * 2)
    quorate(shared, "keyspace", "configure", keyspace, "--local-reads", "on")
    for write, value in (
        ("SET a 1", b"1"),
        ("APPEND a 2", b"12"),
        ("RENAME a b", None),
        ("EVAL redis.call('rename','b','a') 0", b"12"),
        ("MOVE a 5", None),
        ("MSET a 3 b 4", b"3"),
        ("FLUSHDB ASYNC", None),
        ("SET a 5", b"5"),
        ("PEXPIRE a 0", None),
        ("SET a 6", b"6"),
        ("FLUSHALL", None),
    ):
        for read in reads:
            wait_until(lambda it=read: is_local(it))
        writer.execute_command(*write.split())
        assert [read() for read in reads] == [value] * 3, write
    assert reader.pipeline(False).get("a").set("a", 7).get("a").execute() == [None, True, b"7"]
    writer.set("a", 8, px=300)
    wait_until(lambda: reader.get("a") is None)
    writer.rpush("a", "element")
    for _ in range(3):
        assert reader.mget("a") == [None]
        with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
            reader.get("a")
    writer.flushall()
    quorate(shared, "keyspace", "configure", keyspace, "--local-reads", "off")
    wait_until(lambda: not any(is_local(read) for read in reads))
