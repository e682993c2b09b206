# SPDX-License-Identifier: Apache-2.0
"""The coherent cache: every node returns the newest value, whichever node wrote it, and even if
other nodes fail."""

import subprocess
import threading
import time

import httpx
import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from locking import nodes_of, quorate
from waiting import wait_for_blocked_clients


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One cluster for the tests that break nothing; each uses names of its own."""
    with Cluster(tmp_path_factory.mktemp("cache") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


def cache_of(cluster, region="default", **options):
    return quorate.Cache(region, nodes_of(cluster), **{"timeout": 30, **options})


def caches_of_each_node(cluster, region="default"):
    return [quorate.Cache(region, [node], timeout=30) for node in nodes_of(cluster)]


STATES = ("modified", "exclusive", "shared", "invalid")


def quorate_cache(cluster, *words):
    return subprocess.run(
        [BINARY, "cache", *words, "--node", ",".join(nodes_of(cluster))],
        capture_output=True,
        text=True,
        timeout=60,
    )


def test_every_node_returns_the_newest_value(shared):
    each = caches_of_each_node(shared)
    for number in range(200):
        key = f"newest-{number % 5}"
        each[number % len(each)].put(key, str(number))
        assert [cache.get(key) for cache in each] == [str(number).encode()] * len(each)
    stats = each[0].info()
    assert len(stats.nodes) == len(each)
    for cache in each:
        for _ in range(20):
            cache.get("newest-1")
    hits = [sum(node.hits for node in cache.info().nodes) for cache in each]
    assert hits[0] > 0, "the nodes read from their memory"


@pytest.mark.parametrize("ttl", [None, 600])
def test_a_key_stays_cached_while_it_is_being_written(shared, ttl):
    each = caches_of_each_node(shared, f"hot-{ttl}".lower())
    each[0].configure(entries_max=10)
    for number in range(40):
        each[number % len(each)].put("k", str(number), ttl=ttl)
        assert [cache.get("k") for cache in each] == [str(number).encode()] * len(each)
    for node in each[0].info().nodes:
        assert node.hits + node.misses == 40 and node.hits >= 20, node


def test_a_redis_write_is_visible_in_the_cache_of_every_node(shared):
    node = next(iter(shared.nodes.values()))
    with redis.Redis(port=node.resp) as client, cache_of(shared) as cache:
        each = caches_of_each_node(shared)
        for number in range(30):
            client.set("by-redis", number)
            assert [one.get("by-redis") for one in each] == [str(number).encode()] * len(each)
        client.delete("by-redis")
        assert cache.get("by-redis") is None


def test_a_stock_redis_client_can_use_the_cache_commands(shared):
    for node in shared.nodes.values():
        with redis.Redis(port=node.resp) as client:
            assert client.execute_command("CACHE.PUT", "default", "r", "1") == b"OK"
            assert client.execute_command("CACHE.GET", "default", "r") == b"1"
            assert client.execute_command("CACHE.GET", "default", "none") is None
            with pytest.raises(redis.ResponseError, match="there is no keyspace 'nope'"):
                client.execute_command("CACHE.GET", "nope", "r")
            assert client.execute_command("CACHE.CAS", "default", "r", "2") == 0
            value, version = client.execute_command("CACHE.GET", "default", "r", "VERSION")
            assert (
                value,
                client.execute_command("CACHE.CAS", "default", "r", "2", "VERSION", version),
            ) == (b"1", 1)
            _, version = client.execute_command("CACHE.GET", "default", "r", "VERSION")
            both = client.execute_command(
                "CACHE.CASMANY", "default", "r", "3", version, "none", "1", 9
            )
            assert [each[b"swapped"] for each in both] == [1, 0]
            assert client.execute_command("CACHE.PUT", "default", "r", "", "TTL", 60_000) == b"OK"
            assert client.execute_command("CACHE.PUTMANY", "default", "a", "1", "b", "2") == 2
            assert client.execute_command("CACHE.GETMANY", "default", "b", "none", "a") == [
                b"2",
                None,
                b"1",
            ]
            assert client.execute_command("CACHE.DELETE", "default", "a", "b", "r", "none") == 3


def test_a_pipeline_can_create_a_cache_region_and_use_it_at_once(shared):
    for number, node in shared.nodes.items():
        region = f"piped{number}"
        with redis.Redis(port=node.resp) as client:
            pipeline = client.pipeline(transaction=False)
            pipeline.execute_command("CACHE.CONFIGURE", region)
            pipeline.execute_command("CACHE.PUT", region, "key", "value")
            pipeline.execute_command("CACHE.GET", region, "key")
            assert pipeline.execute() == [b"OK", b"OK", b"value"]


def test_compare_and_swap_with_an_old_version_fails_after_the_key_is_recreated(shared):
    with cache_of(shared) as cache:
        version = cache.put("again", "1")
        cache.delete("again")
        cache.put("again", "2")
        assert not cache.cas("again", "stale", version)


def test_the_python_client_supports_every_cache_operation(shared):
    with cache_of(shared) as cache:
        version = cache.put("ä", b"\xff\x00")
        assert cache.get("ä") == b"\xff\x00"
        assert not cache.cas("ä", "x", version + 7)
        assert cache.cas("ä", "x", version) and cache.get("ä") == b"x"
        assert cache.get_item("none") is None
        item = cache.get_item("ä")
        assert item.value == b"x" and item.version > version
        assert cache.cas_many({"ä": ("y", item.version), "new": ("1", 0), "none": ("1", 7)}) == [
            True,
            True,
            False,
        ]
        assert cache.get_many(["ä", "new", "none"]) == {"ä".encode(): b"y", b"new": b"1"}
        assert cache.put_many({"p/1": "1", "p/2": "2", "q/1": "3"}) == 3
        assert cache.get_many(["p/2", "none", "q/1"]) == {b"p/2": b"2", b"q/1": b"3"}
        assert cache.invalidate("p/") == 2
        assert cache.get_many(["p/1", "p/2", "q/1"]) == {b"q/1": b"3"}
        assert cache.delete("q/1", "none") == 1
        odd = b"\xff\x01"
        cache.put(odd, "1")
        assert cache.get_many([odd, "none"]) == {odd: b"1"}
        assert cache.delete(odd, "none") == 1 and cache.get(odd) is None


def test_values_expire_on_every_node(shared):
    each = caches_of_each_node(shared)
    begun = time.monotonic()  # the TTL starts during the call
    each[0].put("short", "1", ttl=1.5)
    end = time.monotonic() + 1.5
    while time.monotonic() < end and all(cache.get("short") == b"1" for cache in each):
        pass
    assert time.monotonic() > begun + 0.8, "it ended too early"
    time.sleep(max(0.0, end + 0.8 - time.monotonic()))
    assert all(cache.get("short") is None for cache in each)


def test_only_one_client_in_the_cluster_loads_a_missing_key(shared):
    loads, values = [], []

    def load():
        loads.append(time.monotonic())
        time.sleep(0.3)
        return "loaded"

    def ask(node):
        with quorate.Cache("default", [node], timeout=30) as cache:
            values.append(cache.get_or_load("expensive", load))

    threads = [threading.Thread(target=ask, args=(node,)) for node in nodes_of(shared) * 5]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert len(loads) == 1
    assert values == [b"loaded"] * len(threads)


def test_the_command_line_waits_for_the_client_that_loads_a_key(shared):
    first = quorate_cache(shared, "load", "default", "by-command", "--lease", "30s")
    assert first.returncode == 1, first
    with subprocess.Popen(
        [BINARY, "cache", "load", "default", "by-command", "--node", nodes_of(shared)[1]],
        stdout=subprocess.PIPE,
        text=True,
    ) as second:
        wait_for_blocked_clients(shared.nodes.values(), 1)
        assert second.poll() is None
        stored = quorate_cache(
            shared, "store", "default", "by-command", "x", "--load", first.stdout.strip()
        )
        assert stored.returncode == 0, stored
        assert second.communicate(timeout=30) == ("x", None) and second.returncode == 0


def test_a_value_loaded_before_a_delete_is_not_stored(shared):
    with cache_of(shared) as cache:

        def load():
            answers.append(len(answers))
            if len(answers) == 1:
                cache.delete("raced")  # the source has changed
            return str(len(answers))

        answers = []
        assert cache.get_or_load("raced", load) == b"2"
        assert cache.get("raced") == b"2"


def test_the_size_limit_of_a_cache_region_applies_on_every_node(shared):
    with cache_of(shared, "small") as cache:
        assert cache.configure(entries_max=10, eviction="lru", ttl=3600)
        assert not cache.configure(entries_max=5)
        cache.put_many({f"k{number}": "v" for number in range(100)})
    for cache in caches_of_each_node(shared, "small"):
        for number in range(100):
            assert cache.get(f"k{number}") == b"v"
        stats = cache.info()
        assert (stats.settings.entries_max, stats.settings.eviction) == (5, "lru")
        assert all(node.entries <= 5 for node in stats.nodes)


def test_statistics_are_per_region_and_per_node(shared):
    with cache_of(shared, "counted") as cache, cache_of(shared, "unread") as unread:
        assert cache.configure(entries_max=10) and unread.configure(entries_max=10)
        cache.put("k", "v")
        unread.put("k", "v")
        each = caches_of_each_node(shared, "counted")
        for one in each:
            assert [one.get("k"), one.get("k")] == [b"v", b"v"]
        cache.put("k", "w")
        assert [one.get("k") for one in each] == [b"w"] * len(each)
        readers = [node for node in cache.info().nodes if node.misses]
        assert len(readers) >= len(each) - 1, "all but the leader of the key read by messages"
        for node in readers:
            assert node.hits >= 1 and node.invalidations >= 1
            assert node.messages >= 5, "two requests with responses, and a notification"
            assert all(getattr(node, state) <= node.entries for state in STATES)
        assert sum(node.messages for node in unread.info().nodes) == 0


def test_the_cli_puts_gets_and_deletes_a_cached_value(shared):
    assert quorate_cache(shared, "put", "default", "shell", "hello").stdout == "stored\n"
    assert quorate_cache(shared, "get", "default", "shell").stdout == "hello"
    told = quorate_cache(shared, "info", "default").stdout
    assert told.startswith("this keyspace has no cache settings")
    assert "HIT RATE" in told and len(told.splitlines()) == 5 + len(shared.nodes)
    assert quorate_cache(shared, "delete", "default", "shell").stdout == "deleted 1\n"
    assert quorate_cache(shared, "get", "default", "shell").returncode == 1


def test_a_key_may_have_the_name_of_an_operation(shared):
    with cache_of(shared) as cache:
        for key in "load", "delete_many":
            assert quorate_cache(shared, "put", "default", key, "1").stdout == "stored\n"
            assert cache.get(key) == b"1"
            cache.put(key, "2")
            assert quorate_cache(shared, "get", "default", key).stdout == "2"


class Watched:
    """Increments keys while a reader runs at each node. A read is stale if it returns less than a
    value that was acknowledged before it began."""

    def __init__(self, cluster):
        self.stop = threading.Event()
        self.acknowledged, self.stale, self.reads = [0] * 4, [], 0
        self.threads = [
            threading.Thread(target=self.write, args=(cache_of(cluster), key))
            for key in range(len(self.acknowledged))
        ]
        self.threads += [
            threading.Thread(target=self.read, args=(node,)) for node in nodes_of(cluster)
        ]
        for thread in self.threads:
            thread.start()

    def end(self):
        are_alive = all(thread.is_alive() for thread in self.threads)
        self.stop.set()
        for thread in self.threads:
            thread.join(60)
        assert are_alive, "an error ended a reader or a writer"

    def write(self, cache, key):
        number = 0
        while not self.stop.is_set():
            number += 1
            cache.put(f"count-{key}", str(number))
            self.acknowledged[key] = number
        cache.close()

    def read(self, node):
        with quorate.Cache("default", [node], timeout=1) as cache:
            while not self.stop.is_set():
                for key, least in enumerate(self.acknowledged):
                    self.look(cache, key, least)

    def look(self, cache, key, least):
        try:
            value = int(cache.get(f"count-{key}") or 0)
        except quorate.Error:
            return  # the node is down, or has no leader
        self.reads += 1
        if value < least:
            self.stale.append((key, value, least))


def test_no_node_returns_an_old_value_while_leaders_die(tmp_path):
    with Cluster(tmp_path / "cluster") as cluster:
        cluster.start().wait_settled()
        watched = Watched(cluster)
        for number in (1, 2, 3):
            time.sleep(1.5)
            node = cluster.nodes[number]
            if number == 2:
                node.pause()
                time.sleep(1.5)
                node.resume()
            else:
                node.kill()
                time.sleep(1.5)
                node.start()
            cluster.wait_caught_up()
        cluster.wait(
            lambda: (
                ""
                if watched.reads > 1_000 and min(watched.acknowledged) > 10
                else f"{watched.reads} reads, {watched.acknowledged} writes"
            )
        )
        watched.end()
        assert watched.stale == []


def test_a_read_through_load_succeeds_after_the_connected_node_is_killed(tmp_path):
    with Cluster(tmp_path / "cluster", settings=STEADY) as cluster:
        cluster.start().wait_settled()
        with cache_of(cluster) as cache:
            assert cache.get("k") is None  # so that a connection is open
            cluster.nodes[1].kill()
            assert cache.get_or_load("k", lambda: "loaded", lease=5) == b"loaded"


@pytest.mark.parametrize(
    "header",
    [
        {"Quorate-Fence": "lock=5"},
        {"If-Match": '"9"'},
        {"If-None-Match": "*"},
        {"Quorate-Keyspace": "other"},
    ],
)
def test_a_write_refuses_an_unsupported_condition_header(shared, header):
    with httpx.Client(base_url=f"http://127.0.0.1:{shared.nodes[1].http}", timeout=30) as http:
        for method, path, body in [
            ("PUT", "guarded", b"1"),
            ("DELETE", "guarded", b""),
            ("POST", "put_many", b'{"items":[{"key":"guarded"}]}'),
        ]:
            refused = http.request(
                method, f"/v1/caches/default/{path}", content=body, headers=header
            )
            assert refused.status_code == 400 and "does not support" in refused.text
        assert http.get("/v1/kv/guarded").status_code == 404
