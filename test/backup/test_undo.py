# SPDX-License-Identifier: Apache-2.0
"""A flush or drop can be found and undone without the loss of later writes. A restored cluster
says that it has no archive."""
import json
import re

import pytest
import redis

from backups import catch_up, moment, run
from cluster import Cluster
from node_metrics import largest_sample as metric
from waiting import wait_until

SETTINGS = {"cluster.partitions": 1}


@pytest.fixture
def single(directory, keep):
    with Cluster(f"{directory}/source", count=1, settings=SETTINGS) as made:
        yield made.start()
        keep(made)


def say(cluster, *words):
    done = run(cluster, *map(str, words))
    assert done.returncode == 0, done.stderr
    return done.stdout.decode()


def database(cluster, number=0):
    return redis.Redis(port=cluster.nodes[1].resp, db=number, decode_responses=True,
                       socket_timeout=60)


def time_before(cluster, action):
    def find():
        events = say(cluster, "cluster", "events")
        return re.search(rf"sent {re.escape(action)} .*--at (\S+)", events)
    return wait_until(find)[1]


def test_missing_undoes_a_flush_and_keeps_later_writes(single, tmp_path):
    first, second = database(single), database(single, 1)
    say(single, "keyspace", "create", "billing")
    say(single, "kv", "put", "--keyspace", "billing", "gone", "1")
    say(single, "queue", "produce", "mails", "invoice")
    first.mset({"user:1": "ada", "orders": 100})
    first.rpush("jobs", "old")
    second.hset("page:1", "html", "x")
    library = "#!lua name=f\nredis.register_function('f', function() return %d end)"
    first.function_load(library % 1)
    catch_up(single, tmp_path)
    first.flushall()
    first.rpush("jobs", "new")
    first.function_load(library % 2, replace=True)
    say(single, "kv", "delete", "--keyspace", "billing", "gone")
    say(single, "queue", "consume", "mails", "--ack")
    catch_up(single, tmp_path)
    restore = ("restore", tmp_path, "--at", time_before(single, "flushall in default"))

    for flags in (), ("--dry-run",), ("--keyspace", "default"):
        refused = run(single, *map(str, restore), *flags)
        assert refused.returncode == 1 and b"Use --missing" in refused.stderr
    assert run(single, *map(str, restore), "--missing", "--force").returncode == 2
    forced = say(single, *restore, "--force", "--dry-run")
    assert "overwrite default jobs\n" in forced and "write 1 key to billing\n" in forced
    assert "queue mails\n" in forced and "5 stored, 1 of them overwritten" in forced
    assert say(single, *restore, "--missing", "--dry-run").startswith(
        "keep default jobs\nwrite 1 key to db1\nwrite 2 keys to default\ndry run")
    assert (first.keys(), second.keys()) == (["jobs"], [])

    summary = json.loads(say(single, *restore, "--missing", "--json"))
    assert (summary["stored"], summary["existing"]) == (3, [{"keyspace": "default", "key": "jobs"}])
    assert first.mget("user:1", "orders") == ["ada", "100"]
    assert first.lrange("jobs", 0, -1) == ["new"] and first.fcall("f", 0) == 2
    assert second.hgetall("page:1") == {"html": "x"}
    assert run(single, "kv", "get", "--keyspace", "billing", "gone").returncode == 1
    assert "invoice" not in say(single, "queue", "peek", "mails")


def test_missing_brings_back_a_dropped_keyspace_with_its_settings(single, tmp_path):
    assert single.nodes[1].client(60).post("/v1/keyspaces", {"name": "shop", "keys_max": 9}).ok
    say(single, "kv", "put", "--keyspace", "shop:db3", "a", "1")
    catch_up(single, tmp_path)
    assert single.nodes[1].client(60).call("DELETE", "/v1/keyspaces/shop").ok
    catch_up(single, tmp_path)
    restore = ("restore", str(tmp_path), "--keyspace", "shop", "--missing", "--at",
               time_before(single, "DELETE /v1/keyspaces/shop"))
    assert "write 1 key to shop:db3" in say(single, *restore, "--dry-run")
    assert "shop" not in say(single, "keyspace", "list")
    assert b"fences" in run(single, *restore).stderr
    assert say(single, "kv", "get", "--keyspace", "shop:db3", "a") == "1"
    assert single.nodes[1].client(60).get("/v1/keyspaces/shop").json()["keys_max"] == 9


def test_flushes_in_scripts_and_transactions_and_drops_are_events(single):
    client = database(single, 2)
    client.flushdb()
    client.eval("return redis.call('flushall')", 0)
    client.pipeline().flushdb().execute()
    client.execute_command("QUEUE.PRODUCE", "mails", "x")
    client.execute_command("QUEUE.PURGE", "mails")
    say(single, "queue", "delete", "mails")
    for action in ("flushdb in db2", "flushall in default", "flushdb in default",
                   "queue.purge mails", "DELETE /v1/queues/mails"):
        assert time_before(single, action)


@pytest.mark.parametrize("ending", ["follow", "forget"])
def test_a_restored_cluster_warns_until_it_has_an_archive(single, directory, tmp_path, ending):
    say(single, "kv", "put", "a", "1")
    say(single, "backup", tmp_path / "before.qb")
    catch_up(single, tmp_path / "old")
    say(single, "backup", tmp_path / "after.qb")
    with Cluster(f"{directory}/target", count=1, settings=SETTINGS) as target:
        node = target.start().nodes[1]
        source = tmp_path / ("old" if ending == "follow" else "after.qb")
        assert "write 1 key to default" in say(target, "restore", source, "--dry-run")
        say(target, "restore", tmp_path / "before.qb")
        moment(target)
        assert metric(node, "quorate_archive_missing") == 0
        say(target, "restore", source, "--force")
        wait_until(lambda: metric(node, "quorate_archive_missing") == 1)
        assert "point-in-time recovery is off" in say(target, "cluster", "status")
        name = "missing"
        if ending == "follow":
            name = re.search(r"under the name (\w+)", catch_up(target, tmp_path / "new"))[1]
        say(target, "backup", "forget", name)
        wait_until(lambda: metric(node, "quorate_archive_lag_seconds") is None)
        wait_until(lambda: metric(node, "quorate_archive_missing") == 0)
        assert "point-in-time" not in say(target, "cluster", "status")
