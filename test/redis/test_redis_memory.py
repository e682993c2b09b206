# SPDX-License-Identifier: Apache-2.0
"""Tests the memory limit: maxmemory, eviction, and the commands that still work at the limit."""

import subprocess
import time

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from node_metrics import metric
from redis_random import real_redis
from spill import NO_SPILLING
from waiting import wait_until

MIB = 1 << 20
ONE_PARTITION = {**STEADY, **NO_SPILLING, "cluster.partitions": 1}
VALUE = "v" * 900


def connect(port):
    """Returns a client that does not convert replies."""
    client = redis.Redis(port=port, protocol=2, socket_timeout=60, single_connection_client=True)
    client.response_callbacks.clear()
    return client


def reply_to(client, *words):
    try:
        return client.execute_command(*words)
    except redis.OutOfMemoryError:
        return "OOM"
    except redis.ResponseError as error:
        return str(error)


def write_mebibytes(client, prefix, count):
    for batch in range(count):
        client.mset({f"{prefix}{batch}:{number}": VALUE for number in range(1_100)})


def shrink_a_follower(cluster):
    """Restarts a follower with a limit of 24 MiB, and returns it."""
    cluster.start().wait_settled()
    small = cluster.followers(1)[0]
    small.stop()
    with (small.directory / "quorate.conf").open("a") as config:
        config.write('[memory]\nstate_max = "24MiB"\n')
    small.start()
    cluster.wait_healthy()
    return small


def test_a_full_node_makes_the_others_refuse_writes_too(directory):
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        small = shrink_a_follower(cluster)
        other = next(node for node in cluster.running() if node is not small)
        client = connect(other.resp)
        with pytest.raises(redis.OutOfMemoryError):
            write_mebibytes(client, "key", 200)
        assert f"node {small.number} is over its limit" in other.log_text()
        assert reply_to(client, "FLUSHALL") == b"OK"
        cluster.wait(lambda: "" if reply_to(client, "SET", "a", "b") == b"OK" else "still refused")


@pytest.mark.soak
def test_memory_pressure_evicts_cache_keys_to_make_room_for_other_keyspaces(directory):
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        small = shrink_a_follower(cluster)
        client = redis.Redis(port=small.resp, socket_timeout=60)
        assert client.config_set("maxmemory-policy", "allkeys-lfu")
        client.set("hot", VALUE)
        for step in range(10):
            client.mget(["hot"] * 500)
            write_mebibytes(client, f"cache{step}-", 4)

        def is_within_limit():
            memory = client.info("memory")
            assert memory["maxmemory"] == 24 * MIB == metric(small, "quorate_state_max_bytes")
            return "" if memory["used_memory"] <= 24 * MIB else f"{memory['used_memory']} are used"

        cluster.wait(is_within_limit)
        keys = client.dbsize()
        assert keys > 7_000, "only what is needed is evicted"
        assert client.exists("hot")
        cluster.wait(
            lambda: (
                ""
                if client.info("stats")["evicted_keys"] + client.dbsize() == 44_001
                else "the count of evicted keys is wrong"
            )
        )

        assert small.client(30).post("/v1/keyspaces", {"name": "jobs"}).ok
        jobs = connect(small.resp)
        jobs.execute_command("KV.USE", "jobs")
        write_mebibytes(jobs, "job", 5)
        cluster.wait(is_within_limit)
        assert jobs.dbsize() == 5_500 and client.dbsize() < keys
        assert "evicted" in small.log_text() and "are refused" not in small.log_text()
        cluster.wait_healthy()


def test_config_set_maxmemory_reaches_all_nodes_and_survives_a_restart(directory):
    with Cluster(directory, settings={**ONE_PARTITION, "memory.state_max": "64MiB"}) as cluster:
        one, _, three = cluster.start().nodes.values()

        def all_have(limit):
            return (
                ""
                if all(
                    redis.Redis(port=node.resp).config_get("maxmemory") == {"maxmemory": str(limit)}
                    for node in cluster.running()
                )
                else f"not every node has the limit {limit}"
            )

        client = connect(one.resp)
        assert reply_to(client, "CONFIG", "SET", "maxmemory", "100mb") == b"OK"
        cluster.wait(lambda: all_have(100 * MIB))
        assert "has room for at most" in reply_to(client, "CONFIG", "SET", "maxmemory", "999999gb")
        three.kill()
        three.start()
        cluster.wait_healthy()
        cluster.wait(lambda: all_have(100 * MIB))
        assert reply_to(client, "CONFIG", "SET", "maxmemory", "0") == b"OK"
        cluster.wait(lambda: all_have(64 * MIB))


def test_a_limit_beyond_the_memory_of_the_machine_is_lowered(directory):
    with Cluster(directory, count=1, settings={"memory.state_max": "16000GiB"}) as cluster:
        node = cluster.start().nodes[1]
        with open("/proc/meminfo") as info:
            machine = int(info.readline().split()[1]) * 1024
        assert redis.Redis(port=node.resp).info("memory")["maxmemory"] < machine
        assert "the limit was lowered" in node.log_text()


ADD = " redis.call('xadd', 'events', '*', 'job', string.rep('x', 100)) return 1"
LIKE_REDIS = [
    *(("CONFIG", "SET", "maxmemory", size) for size in ("-1", "1tb", "1.5mb", "mb1")),
    ("CONFIG", "SET", "maxmemory-policy", "sometimes"),
    *(
        command
        for size in ("50m", "50MB", "70000k", "70000kb", "60000000b", "1")
        for command in (("CONFIG", "SET", "maxmemory", size), ("CONFIG", "GET", "maxmemory"))
    ),
    *(
        tuple(line.split())
        for line in (
            "SET new x",
            "RPUSH waiting x",
            "INCR count",
            "XADD stream * a b",
            "HSET job a b",
            "LPOP waiting",
            "BRPOP waiting 1",
            "ZPOPMIN delayed",
            "BZPOPMIN delayed 1",
            "EXPIRE job 100",
            "PERSIST job",
            "XREADGROUP GROUP workers me STREAMS stream >",
            "XAUTOCLAIM stream workers you 0 0 JUSTID",
            "XACK stream workers 1-1",
            "LREM waiting 1 c",
            "HDEL job old",
            "GET new",
        )
    ),
    *(
        ("EVAL", script + ADD, 0)
        for script in (
            "",
            "redis.call('llen', 'waiting')",
            "redis.call('lpop', 'waiting')",
            "redis.call('del', 'missing')",
            "#!lua flags=allow-oom\n",
            "#!lua\nredis.call('lpop', 'waiting')",
        )
    ),
    ("CONFIG", "SET", "maxmemory", "0"),
    ("SET", "new", "x"),
]


def test_at_maxmemory_pops_succeed_and_other_writes_are_refused_as_in_redis(directory):
    with (
        Cluster(f"{directory}/cluster", count=1, settings=ONE_PARTITION) as cluster,
        real_redis(directory) as port,
    ):
        ours, theirs = connect(cluster.start().nodes[1].resp), connect(port)
        for line in (
            "RPUSH waiting a b c d e f g h i j k l m n",
            "ZADD delayed 1 a 2 b 3 c",
            "HSET job old 1 kept 1",
            "XADD stream 1-1 a b",
            "XGROUP CREATE stream workers 0",
        ):
            assert reply_to(ours, *line.split()) == reply_to(theirs, *line.split())
        for words in LIKE_REDIS:
            assert reply_to(ours, *words) == reply_to(theirs, *words), words

        # Redis refuses these.
        assert reply_to(ours, "CONFIG", "SET", "maxmemory", "1") == b"OK"
        for line in (
            "LMOVE waiting active LEFT RIGHT",
            "RPOPLPUSH waiting active",
            "BLMOVE waiting active LEFT RIGHT 1",
            "BRPOPLPUSH waiting active 1",
        ):
            assert isinstance(reply_to(ours, *line.split()), bytes), line
        assert reply_to(ours, "EVAL", "redis.call('rpoplpush', 'waiting', 'active')" + ADD, 0) == 1

        # Redis 7.0 does not have these.
        assert reply_to(ours, *"XCLAIM stream workers me 0 1-1 FORCE JUSTID".split()) == [b"1-1"]
        claimed = reply_to(ours, *"XREADGROUP GROUP workers you CLAIM 0 STREAMS stream >".split())
        assert "1-1" in str(claimed)
        assert reply_to(ours, *"XDELEX stream ACKED IDS 1 1-1".split()) == [2]
        assert reply_to(ours, *"XACKDEL stream workers IDS 1 1-1".split()) == [1]
        assert reply_to(ours, *"XTRIM events MAXLEN 0 DELREF".split()) > 0


def run_cli(node, *words):
    subprocess.run([BINARY, *words, "--node", f"127.0.0.1:{node.http}"], check=True, timeout=120)


def check_only_pushes_are_refused(port):
    client = connect(port)
    wait_until(lambda: reply_to(client, "RPUSHX", "missing", "x") == "OOM")
    with pytest.raises(redis.OutOfMemoryError, match="seven eighths"):
        client.rpush("jobs", "x")
    for line in (
        "LPUSH jobs x",
        "LPUSHX jobs x",
        "LINSERT jobs BEFORE job x",
        f"ONCE id{port} RPUSH jobs x",
        "KV.TXN THEN 3 RPUSH jobs x",
    ):
        assert reply_to(client, *line.split()) == "OOM", line
    for line in (
        "SET new x",
        "HSET hash a b",
        "ZADD zset 1 a",
        "XADD results * a b",
        "LSET jobs 0 job",
        "LMOVE jobs active LEFT LEFT",
        "RPOPLPUSH active jobs",
    ):
        client.execute_command(*line.split())
    assert client.eval("return redis.call('rpush', KEYS[1], 'x')", 1, f"scripted{port}") == 1

    before, push, after = (
        client.pipeline(transaction=False)
        .incr(port)
        .rpush("jobs", "x")
        .incr(port)
        .execute(raise_on_error=False)
    )
    assert (before, type(push), after) == (1, redis.OutOfMemoryError, 2)
    with pytest.raises(redis.OutOfMemoryError):
        client.pipeline().incr(port).rpush("jobs", "x").execute()
    assert client.pipeline().incr(port).lrange("jobs", 0, -1).execute() == [3, [b"job"]]


def test_every_node_refuses_pushes_from_seven_eighths_of_the_limit_on(directory):
    with Cluster(directory, 4, {**ONE_PARTITION, "cluster.replication": 3}) as cluster:
        leader = cluster.start().wait_settled(120).leader()
        assert not all(node.has_replica(1) for node in cluster.running())
        client, early = connect(leader.resp), connect(leader.resp)
        client.rpush("jobs", "job")
        run_cli(leader, "backup", f"{directory}/backup.qb")
        write_mebibytes(client, "key", 16)
        client.config_set("maxmemory", "1gb")  # measures the memory at once
        used = metric(leader, "quorate_state_bytes")
        client.config_set("maxmemory", int(used / 0.82))
        assert reply_to(early, "MULTI") == b"OK"
        assert reply_to(early, "RPUSH", "jobs", "x") == b"QUEUED"

        client.config_set("maxmemory", int(used / 0.93))
        assert "seven eighths" in reply_to(early, "EXEC")
        for node in cluster.running():
            check_only_pushes_are_refused(node.resp)
            assert "so pushes onto lists are refused" in node.log_text()
        assert any("near its memory limit" in warning for warning in leader.status()["warnings"])
        client.delete("jobs")
        run_cli(leader, "restore", f"{directory}/backup.qb", "--missing")
        assert client.lrange("jobs", 0, -1) == [b"job"]

        client.config_set("maxmemory-policy", "allkeys-lru")  # evictable keys do not count
        for other in [connect(node.resp) for node in cluster.running()]:
            wait_until(lambda at=other: reply_to(at, "RPUSH", "jobs", "x") != "OOM")
        cluster.wait_healthy()


def test_allow_oom_scripts_fail_once_the_memory_reserve_is_used_up(directory):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        client = connect(cluster.start().nodes[1].resp)
        assert reply_to(client, "CONFIG", "SET", "maxmemory", "1") == b"OK"
        script = "#!lua flags=allow-oom\nreturn redis.call('set', KEYS[1], ARGV[1])"
        with pytest.raises(redis.OutOfMemoryError):
            for number in range(200):
                client.eval(script, 1, number, "v" * MIB)
        assert client.dbsize() > 20


@pytest.mark.parametrize(
    "line",
    [
        pytest.param("LMOVE jobs NAME LEFT LEFT", marks=pytest.mark.soak),
        pytest.param("ONCE ID LMOVE jobs NAME LEFT LEFT", marks=pytest.mark.soak),
        "KV.LIMIT NAME 9 1 1000000",
        pytest.param("XAUTOCLAIM stream group NAME 0 0 JUSTID", marks=pytest.mark.soak),
    ],
)
def test_commands_that_store_new_names_fail_once_the_memory_reserve_is_used_up(directory, line):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        client = connect(cluster.start().nodes[1].resp)
        client.execute_command("RPUSH", "jobs", *range(30_000))
        for setup in (
            "XADD stream 1-1 a b",
            "XGROUP CREATE stream group 0",
            "XREADGROUP GROUP group first STREAMS stream >",
            "CONFIG SET maxmemory 1",
        ):
            client.execute_command(*setup.split())
        with pytest.raises(redis.OutOfMemoryError):
            for number in range(25_000):
                words = line.replace("NAME", f"{number:04000}").replace("ID ", f"id{number} ", 1)
                client.execute_command(*words.split())
        assert number > 2_000
        assert reply_to(client, "LPOP", "jobs") != "OOM"


@pytest.mark.soak
def test_a_restart_evicts_no_keys_after_maxmemory_was_raised(directory):
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        client = connect(cluster.start().nodes[1].resp)
        client.execute_command("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        for limit in ("10mb", "100mb"):
            client.execute_command("CONFIG", "SET", "maxmemory", limit)
            time.sleep(1.5)  # the previous eviction target expires
            write_mebibytes(client, limit, 20)
        keys = client.dbsize()
        for node in cluster.running():
            node.kill()
        cluster.start()
        time.sleep(1.5)
        assert connect(cluster.nodes[1].resp).dbsize() == keys


def test_a_write_succeeds_at_once_after_the_limit_was_raised(directory):
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        client = connect(cluster.start().nodes[1].resp)
        write_mebibytes(client, "key", 2)
        client.execute_command("CONFIG", "SET", "maxmemory", "1mb")
        for other in [connect(node.resp) for node in cluster.running()]:
            wait_until(lambda at=other: reply_to(at, "APPEND", "grows", "x") == "OOM")
        time.sleep(0.5)  # several heartbeat intervals: the nodes exchange their shortages
        client.execute_command("CONFIG", "SET", "maxmemory", "100mb")
        assert reply_to(client, "SET", "new", "value") == b"OK"


def test_fences_that_fill_the_memory_are_named_and_outlive_a_shorter_lifetime(directory):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        client = redis.Redis(port=node.resp, socket_timeout=60)
        assert client.config_get("fence-lifetime") == {"fence-lifetime": "604800"}
        batch = client.pipeline(transaction=False)
        for number in range(5_000):
            batch.execute_command("FENCE", f"{number}:{'x' * 200}", 5, "SET", "key", "value")
        batch.execute()
        client.flushall()
        client.config_set("maxmemory", "1mb")
        for refused in (
            lambda: client.set("new", 1),
            lambda: client.rpush("list", 1),
            lambda: client.eval("return redis.call('set', 'new', 1)", 0),
        ):
            with pytest.raises(redis.ResponseError, match="5000 fences .* SET fence-lifetime"):
                refused()
        assert "5000 fences" in node.client(30).put("/v1/kv/new", "1").body.decode()
        info = client.info("memory")
        assert info["fences"] == metric(node, 'quorate_service_fences{service="kv"}') == 5_000
        assert 2 * MIB < info["used_memory_fences"] < info["used_memory"]

        client.config_set("maxmemory", 0)
        with pytest.raises(redis.ResponseError, match="between 1 and"):
            client.config_set("fence-lifetime", 0)
        client.config_set("fence-lifetime", 1)
        node.kill()
        cluster.start()
        client = redis.Redis(port=node.resp, db=3, socket_timeout=60)
        client.execute_command("FENCE", "short", 5, "SET", "key", "value")
        cluster.wait(
            lambda: (
                reply_to(client, "FENCE", "short", 4, "GET", "key") != b"value"
                and "the short fence is still there"
            )
        )
        cluster.wait(lambda: client.info("memory")["fences"] != 5_000 and "a short fence is left")
        client = redis.Redis(port=node.resp, socket_timeout=60)
        assert "fenced off" in reply_to(client, "FENCE", f"0:{'x' * 200}", 4, "GET", "key")
