# SPDX-License-Identifier: Apache-2.0
"""Cache regions in volatile keyspaces: without a backing store, backed by a real Redis, or by a
durable keyspace."""

import itertools
import select
import signal
import socket
import socketserver
import threading
import time
from contextlib import suppress

import pytest
import redis

from backing_store import server
from cluster import GROUPS, STOP_WITHIN, Cluster
from locking import nodes_of, quorate
from waiting import wait_until

__all__ = ["server"]  # imported fixture


# A leader change loses the values that are only in memory. These timeouts prevent an election when
# the machine stalls briefly.
CALM = {"consensus.election_timeout_min": "2s", "consensus.election_timeout_max": "3s"}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("backings") / "cluster", settings=CALM) as made:
        yield made.start().wait_settled()


def region(cluster, name, **settings):
    cache = quorate.Cache(name, nodes_of(cluster), timeout=30)
    assert cache.configure(**settings)
    return cache


def each_node(cluster, name):
    return [quorate.Cache(name, [node], timeout=30) for node in nodes_of(cluster)]


def test_a_region_without_a_backing_store_is_coherent_on_all_nodes(shared):
    region(shared, "plain", backing="none")
    each = each_node(shared, "plain")
    for number in range(200):
        key = f"k{number % 7}"
        each[number % len(each)].put(key, str(number))
        assert [cache.get(key) for cache in each] == [str(number).encode()] * len(each)
    assert each[0].delete("k1", "none") == 1
    assert [cache.get("k1") for cache in each] == [None] * len(each)
    assert each[1].get_or_load("k1", lambda: "loaded") == b"loaded"
    assert each[2].get_many(["k1", "k2", "none"]).keys() == {b"k1", b"k2"}
    assert each[0].invalidate("k") == 7
    assert each[1].get("k2") is None
    states = [(node.modified, node.exclusive) for node in each[0].info().nodes]
    assert len(states) == len(each) and all(modified == 0 for modified, _ in states)


def test_a_write_retried_with_the_same_idempotency_key_is_applied_once(shared):
    region(shared, "once", backing="none")
    region(shared, "once-later", write_back=1)
    nodes = [node.client() for node in shared.nodes.values()]
    for path in ("/v1/caches/once/k", "/v1/caches/once-later/k"):
        first = nodes[0].put(path, "1", {"Idempotency-Key": "first"})
        assert first.ok and nodes[1].put(path, "2").ok
        again = {"Idempotency-Key": "first", "Idempotency-Age": "1000"}
        assert nodes[2].put(path, "1", again).json() == first.json()
        assert nodes[0].get(path).body == b"2"


def test_a_retry_at_a_new_leader_does_not_bring_back_an_overwritten_value(tmp_path):
    with Cluster(tmp_path / "cluster", count=1) as cluster:
        cluster.start().wait_settled()
        region(cluster, "plain", backing="none")
        node, path, begun = cluster.nodes[1], "/v1/caches/plain/k", time.monotonic()
        assert node.client().put(path, "1", {"Idempotency-Key": "first"}).ok
        node.kill()
        node.start()
        cluster.wait_settled()
        assert node.client().put(path, "2").ok
        age = str(int((time.monotonic() - begun) * 1000))
        retry = node.client().put(path, "1", {"Idempotency-Key": "first", "Idempotency-Age": age})
        assert node.client().get(path).body == b"2"
        assert retry.json()["error"]["reason"] == "forgotten" and retry.retry == "no"


@pytest.mark.soak
def test_a_cache_without_a_backing_store_returns_no_stale_value_after_a_failover(tmp_path):
    with Cluster(tmp_path / "cluster") as cluster:
        cluster.start().wait_settled()
        region(cluster, "plain", backing="none")
        acknowledged, seen, stop = [0], [], threading.Event()

        def write():
            with quorate.Cache("plain", nodes_of(cluster), timeout=30) as cache:
                number = 0
                while not stop.is_set():
                    number += 1
                    try:
                        cache.put("count", str(number))
                    except quorate.Error:
                        continue  # the outcome may be unknown, but later writes supersede it
                    acknowledged[0] = number

        def read(node):
            with quorate.Cache("plain", [node], timeout=1) as cache:
                while not stop.is_set():
                    least = acknowledged[0]
                    try:
                        value = cache.get("count")
                    except quorate.Error:
                        continue
                    seen.append((least, least if value is None else int(value)))

        threads = [threading.Thread(target=write)]
        threads += [threading.Thread(target=read, args=(node,)) for node in nodes_of(cluster)]
        for thread in threads:
            thread.start()
        for node in cluster.nodes.values():
            time.sleep(1)
            node.kill()
            time.sleep(1)
            node.start()
            cluster.wait_caught_up()
        cluster.wait(
            lambda: (
                ""
                if len(seen) > 500 and acknowledged[0] > 50
                else f"{len(seen)} reads, {acknowledged[0]} writes"
            )
        )
        stop.set()
        for thread in threads:
            thread.join(60)
        assert [pair for pair in seen if pair[1] < pair[0]] == []


def test_values_are_stored_in_a_backing_redis_server(shared, server):
    cache = region(shared, "redis", backing="redis", redis=f"redis://127.0.0.1:{server.port}/0")
    each = each_node(shared, "redis")
    cache.put("a", "1", ttl=100)
    assert server.client.get("a") == b"1" and 0 < server.client.ttl("a") <= 100
    assert [one.get("a") for one in each] == [b"1"] * len(each)
    server.client.set("by-others", "x")
    assert [one.get("by-others") for one in each] == [b"x"] * len(each)
    server.client.set("by-others", "y")
    assert cache.invalidate("by-") == 1
    assert [one.get("by-others") for one in each] == [b"y"] * len(each)
    assert cache.delete("a") == 1 and server.client.get("a") is None
    assert not cache.cas("by-others", "z", 0)
    assert cache.cas("new", "1", 0) and server.client.get("new") == b"1"
    assert cache.info().settings.redis == f"127.0.0.1:{server.port}/0"


def test_a_stalled_backing_redis_does_not_extend_a_ttl(shared, server):
    cache = region(
        shared,
        "stalled",
        backing="redis",
        write_back=0.01,
        redis=f"redis://127.0.0.1:{server.port}/4",
    )
    client = redis.Redis(port=server.port, db=4)
    cache.put("warm", "1")
    wait_until(lambda: client.get("warm"))
    server.process.send_signal(signal.SIGSTOP)
    cache.put("login", "1", ttl=100)
    latest_expiry = time.monotonic() + 100
    time.sleep(1)
    server.process.send_signal(signal.SIGCONT)
    wait_until(lambda: client.get("login"))
    remaining = latest_expiry - time.monotonic()
    assert 0 < client.pttl("login") / 1_000 <= remaining + 0.01


def test_a_value_with_a_distant_expiry_is_loaded_from_the_backing_redis(shared, server):
    cache = region(shared, "distant", backing="redis", redis=f"redis://127.0.0.1:{server.port}/5")
    client = redis.Redis(port=server.port, db=5)
    for years in 50, 150, 300, 1_000, 7_972, 1_000_000:
        client.set(f"years{years}", "value", ex=years * 365 * 86_400)
        assert cache.get(f"years{years}") == b"value"


def test_an_oversized_value_in_the_backing_redis_fails_no_other_call(shared, server):
    cache = region(shared, "long", backing="redis", redis=f"redis://127.0.0.1:{server.port}/3")
    client = redis.Redis(port=server.port, db=3)
    most = 8 << 20
    client.set("long", b"x" * most)
    client.set("too long", b"x" * (most + 1))
    assert len(cache.get("long")) == most
    with pytest.raises(quorate.TooLarge, match="longer than 8 MiB"):
        cache.get("too long")
    cache.put("too long", "short")
    assert cache.get("too long") == b"short"


def test_a_cache_write_fails_if_the_backing_redis_database_does_not_exist(shared, server):
    region(shared, "nowhere", backing="redis", redis=f"redis://127.0.0.1:{server.port}/99")
    with quorate.Cache("nowhere", nodes_of(shared), timeout=3) as cache:
        with pytest.raises(quorate.Error, match="out of range"):
            cache.put("misplaced", "1")
    assert server.client.get("misplaced") is None


def test_cached_values_are_served_while_the_backing_redis_is_down(shared, server):
    cache = region(shared, "outage", backing="redis", redis=f"redis://127.0.0.1:{server.port}/1")
    each = each_node(shared, "outage")
    cache.put("known", "1")
    assert [one.get("known") for one in each] == [b"1"] * len(each)
    server.kill()
    # A node may not have noticed yet that its connection is closed.
    wait_until(
        lambda: all(
            node.client().get("/v1/caches/outage/unknown").status == 503
            for node in shared.nodes.values()
        )
    )
    for node in shared.nodes.values():
        client = node.client()
        for refused in (
            client.put("/v1/caches/outage/known", b"2"),
            client.get("/v1/caches/outage/unknown"),
        ):
            assert refused.status == 503 and b"Redis server at 127.0.0.1" in refused.body
        assert client.get("/v1/caches/outage/known").body == b"1"
    server.start()
    wait_until(lambda: cache.put("known", "3"))
    assert [one.get("known") for one in each] == [b"3"] * len(each)


def test_write_back_saves_values_after_a_delay(shared, server):
    cache = region(
        shared, "later", backing="redis", write_back=1, redis=f"redis://127.0.0.1:{server.port}/2"
    )
    client = redis.Redis(port=server.port, db=2)
    begun = time.monotonic()
    for number in range(50):
        cache.put("count", str(number))
    early = client.get("count"), sum(node.modified for node in cache.info().nodes)
    if time.monotonic() - begun < 0.9:
        assert early == (None, 1)
    wait_until(lambda: client.get("count") == b"49")
    wait_until(lambda: sum(node.modified for node in cache.info().nodes) == 0)
    assert cache.delete("count") == 1 and cache.get("count") is None
    wait_until(lambda: client.get("count") is None)


def test_a_graceful_stop_flushes_dirty_values(tmp_path):
    with Cluster(tmp_path / "cluster", settings=CALM) as cluster:
        cluster.start().wait_settled()
        cache = region(cluster, "later", write_back=60)
        cache.put_many({f"k{number}": str(number) for number in range(100)})
        for node in list(cluster.nodes.values())[:2]:
            node.stop()
            node.start()
            cluster.wait_healthy()
        assert len(cache.get_many([f"k{number}" for number in range(100)])) == 100


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.soak
def test_a_graceful_stop_under_writes_loses_no_acknowledged_value(tmp_path, server, count):
    acknowledged, stop = [], threading.Event()

    def write(name):
        with quorate.Cache("later", nodes_of(cluster), timeout=30) as cache:
            for batch in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                keys = [f"{name}:{batch}:{number}" for number in range(20)]
                with suppress(quorate.Error):
                    cache.put_many(dict.fromkeys(keys, "v"))
                    acknowledged.extend(keys)

    with Cluster(tmp_path / "cluster", count, CALM) as cluster:
        region(
            cluster.start().wait_settled(),
            "later",
            backing="redis",
            write_back=3600,
            redis=f"redis://127.0.0.1:{server.port}/0",
        )
        node = cluster.leader(1)
        writers = [threading.Thread(target=write, args=(name,)) for name in "abcd"]
        for writer in writers:
            writer.start()
        try:
            wait_until(lambda: len(acknowledged) > 2_000)
            assert node.stop() == 0
            node.start()
        finally:
            stop.set()
            for writer in writers:
                writer.join()
        quorate.Cache("later", nodes_of(cluster), timeout=30).delete_region()  # saves the rest
        assert server.client.exists(*acknowledged) == len(acknowledged)


def test_a_node_may_not_stop_while_its_values_cannot_be_saved(shared, server):
    def must_run():
        return {
            (node.number, each["id"])
            for node in shared.nodes.values()
            for each in node.status(30)["nodes"]
            if "write_back" in each["may_stop_why"]
        }

    server.kill()
    cache = region(
        shared,
        "unsaved",
        backing="redis",
        write_back=3600,
        redis=f"redis://127.0.0.1:{server.port}/4",
    )
    cache.put("k", "1")
    (holder,) = (each.node for each in cache.info().nodes if each.modified)
    wait_until(lambda: must_run() == {(number, holder) for number in shared.nodes})
    assert "cannot be reached" in " ".join(shared.nodes[holder].status(30)["warnings"])
    server.start()
    wait_until(lambda: not must_run())
    cache.delete_region()


@pytest.mark.soak
@pytest.mark.parametrize("action", ["stop at once", "stop when it may", "transfer"])
def test_a_large_backlog_is_saved_after_an_outage(tmp_path, server, action):
    """One node leads all groups, and so has all 300,000 unsaved values."""
    patience = {"stop_timeout": "25s"} if action == "stop at once" else {}
    with Cluster(tmp_path / "cluster", settings=CALM | patience) as cluster:
        node, groups = cluster.start().nodes[1], range(1, GROUPS + 1)

        def pin(target):
            for group in groups:
                assert node.client(30).post("/cluster/pin", {"group": group, "to": target}).ok
            wait_until(
                lambda: all(cluster.leader(group).number == target for group in groups), within=120
            )

        pin(1)
        server.kill()
        cache = region(
            cluster,
            "later",
            backing="redis",
            write_back=3600,
            redis=f"redis://127.0.0.1:{server.port}/0",
        )
        for batch in range(300):
            cache.put_many({f"{batch}:{number}": "v" * 100 for number in range(1_000)})
        assert not node.status(30)["nodes"][0]["may_stop"]
        server.start()
        if action == "stop when it may":
            wait_until(lambda: node.status(30)["nodes"][0]["may_stop"])
        if action == "transfer":
            pin(2)
        else:
            assert node.stop() == 0
        assert "lost_writes" not in node.log_text()
        assert len(server.client.keys("[0-9]*")) == 300_000


@pytest.fixture
def distant(server):
    """The URL of a relay that delays each request to the Redis server by 0.1 s."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", server.port)) as link, suppress(OSError):
                while True:
                    source = select.select([link, self.request], [], [])[0][0]
                    time.sleep(0 if source is link else 0.1)
                    if not (data := source.recv(1 << 24)):
                        return
                    (self.request if source is link else link).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        yield f"redis://127.0.0.1:{relay.server_address[1]}/0"
        relay.shutdown()


@pytest.mark.parametrize(
    "count, backlog", [(1, 0), pytest.param(3, 20_000, marks=pytest.mark.soak)]
)
def test_a_graceful_stop_under_load_saves_every_acknowledged_write(
    tmp_path, server, distant, count, backlog
):
    def write():
        with redis.Redis(port=entry.resp) as client:
            for key in itertools.takewhile(lambda _: not done.wait(0.005), itertools.count()):
                with suppress(redis.RedisError):
                    client.execute_command("CACHE.PUT", "later", f"{{a}}new{key}", 1)
                    acknowledged.append(f"{{a}}new{key}")

    with Cluster(tmp_path / "cluster", count, {**CALM, "stop_timeout": "25s"}) as cluster:
        cache = region(
            cluster.start().wait_settled(), "later", backing="redis", redis=distant, write_back=3600
        )
        acknowledged, done = [f"{{a}}{key}" for key in range(backlog + 1)], threading.Event()
        for begin in range(0, len(acknowledged), 500):
            cache.put_many(dict.fromkeys(acknowledged[begin : begin + 500], "1"))
        stopping = cluster.nodes[max(cache.info().nodes, key=lambda n: n.modified).node]
        entry = next((node for node in cluster.running() if node is not stopping), stopping)
        writer = threading.Thread(target=write)
        writer.start()
        try:
            wait_until(lambda: len(acknowledged) > backlog + 10)
            stopping.stop()
        finally:
            done.set()
            writer.join()
        for node in cluster.running():
            node.stop()
        assert server.client.exists(*acknowledged) == len(acknowledged)


def test_a_cluster_that_stops_as_a_whole_saves_its_values(tmp_path):
    """One node has all the values, and needs the others for a majority."""
    with Cluster(tmp_path / "cluster", settings=CALM) as cluster:
        cache = region(cluster.start().wait_settled(), "later", write_back=3600)
        values = {b"{a}%d" % number: b"1" for number in range(2_000)}
        cache.put_many(values)
        saving = max(cache.info().nodes, key=lambda node: node.modified).node
        nodes = sorted(cluster.running(), key=lambda node: node.number != saving)
        for node in nodes:
            node.process.send_signal(signal.SIGUSR1)
        assert [node.process.wait(STOP_WITHIN) for node in nodes] == [0, 0, 0]
        cluster.start()
        assert cache.get_many(values) == values


def test_a_keyspace_cannot_be_dropped_while_one_of_its_databases_is_a_backing(shared):
    client = shared.nodes[1].client(30)
    assert client.post("/v1/keyspaces", {"name": "shop"}).ok
    region(shared, "prices", backing_keyspace="shop:db1")
    refused = client.call("DELETE", "/v1/keyspaces/shop")
    assert refused.status == 412 and b"cache delete-region prices" in refused.body, refused


def test_a_leadership_transfer_flushes_dirty_values(steady):
    cache = region(steady.wait_settled(), "moved", write_back=60)
    values = {b"k%d" % number: b"%d" % number for number in range(2_000)}
    cache.put_many(values)
    for group in range(1, GROUPS + 1):
        leader = steady.leader(group)
        target = next(node for node in steady.nodes.values() if node is not leader)
        answer = leader.client(30).post("/cluster/transfer", {"group": group, "to": target.number})
        assert answer.ok, answer
        wait_until(lambda: steady.leader(group) is not leader)
    assert cache.get_many(values) == values


def test_only_cache_commands_can_use_a_backed_keyspace(shared):
    node = shared.nodes[2]
    with pytest.raises(quorate.Error, match="keyspace create public"):
        region(shared, "private", backing_keyspace="public")
    assert node.client(30).post("/v1/keyspaces", {"name": "public"}).ok
    region(shared, "private", backing_keyspace="public").put("k", "1")
    assert node.client().get("/v1/kv/k?keyspace=public").body == b"1"
    for refused in (
        node.client().get("/v1/kv/k?keyspace=private"),
        node.client().put("/v1/kv/k?keyspace=private", "2"),
        node.client().call("DELETE", "/v1/keyspaces/private"),
    ):
        assert refused.status in (409, 412) and b"cache" in refused.body, refused
    with redis.Redis(port=node.resp) as client, pytest.raises(redis.ResponseError, match="cache"):
        client.execute_command("KV.USE", "private")


def test_leaders_are_balanced_in_spite_of_unsaved_values(tmp_path):
    with Cluster(tmp_path / "cluster", settings=CALM) as cluster:
        cluster.start().wait_settled()
        cache = region(cluster, "later", write_back=3600)
        returning = cluster.leader(1)
        returning.stop()
        values = {b"k%d" % number: b"%d" % number for number in range(500)}
        cache.put_many(values)
        returning.start()
        wait_until(
            lambda: any(cluster.leader(group) is returning for group in range(1, GROUPS + 1)),
            within=120,
        )
        assert cache.get_many(values) == values


def test_wrong_settings_are_refused(shared):
    cache = quorate.Cache("wrong", nodes_of(shared), timeout=30)
    for settings in (
        {"backing": "redis"},
        {"backing": "redis", "redis": "localhost"},
        {"backing": "none", "write_back": 1},
        {"backing": "disk"},
    ):
        with pytest.raises(quorate.Error):
            cache.configure(**settings)
    with pytest.raises(quorate.Error):
        cache.put("a", "1")  # none of the rejected calls has created the region


def test_a_refused_redis_password_causes_no_reconnect_storm(shared):
    connected = []

    class Refusal(socketserver.BaseRequestHandler):
        def handle(self):
            connected.append(time.monotonic())
            while self.request.recv(4096):
                self.request.sendall(b"-WRONGPASS invalid username-password pair\r\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Refusal) as refusing:
        refusing.daemon_threads = True
        threading.Thread(target=refusing.serve_forever, daemon=True).start()
        address = f"redis://:wrong@127.0.0.1:{refusing.server_address[1]}/0"
        region(shared, "refused", backing="redis", redis=address)
        with quorate.Cache("refused", nodes_of(shared), timeout=3) as cache:
            with pytest.raises(quorate.Error, match="WRONGPASS"):
                cache.get("k")
        refusing.shutdown()
    assert 0 < len(connected) < 50, "three nodes, twice a second"
