# SPDX-License-Identifier: Apache-2.0
"""A flush or drop can be found and undone without the loss of later writes. A restored cluster
says that it has no archive."""

import concurrent.futures
import itertools
import json
import random
import re
import shlex
import threading

import pytest
import redis

from backups import catch_up, moment, run
from cluster import Cluster
from interruptions import interrupt_after, run_until
from node_metrics import largest_sample as metric
from redis_data import LIBRARY, everything, send
from redis_link import Link
from membership import unwrapped
from waiting import wait_until

SETTINGS = {"cluster.partitions": 1}
SHOP = ("KV.USE", "shop")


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
    return redis.Redis(
        port=cluster.nodes[1].resp, db=number, decode_responses=True, socket_timeout=60
    )


def event_of(cluster, action):
    return wait_until(
        lambda: re.search(rf"sent {re.escape(action)}\b.*", say(cluster, "cluster", "events"))
    )[0]


def undo_command(cluster, action, archive):
    """Returns the words of the command in the event, once the archive has the deletion."""
    catch_up(cluster, archive)
    command = re.search(r"quorate (restore DIR .* --at \S+)", event_of(cluster, action))[1]
    return shlex.split(command.replace("DIR", str(archive)))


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
    before = moment(single)
    first.flushall()
    first.rpush("jobs", "new")
    first.function_load(library % 2, replace=True)
    say(single, "kv", "delete", "--keyspace", "billing", "gone")
    say(single, "queue", "consume", "mails", "--ack")
    catch_up(single, tmp_path)
    restore = ("restore", tmp_path, "--at", before)

    for flags in (), ("--dry-run",), ("--keyspace", "default"):
        refused = run(single, *map(str, restore), *flags)
        assert refused.returncode == 1 and b"Use --missing" in refused.stderr
    assert run(single, *map(str, restore), "--missing", "--force").returncode == 2
    forced = say(single, *restore, "--force", "--dry-run")
    assert "overwrite default jobs\n" in forced and "write 1 key to billing\n" in forced
    assert "queue mails\n" in forced and "5 stored, 1 of them overwritten" in forced
    guessed = run(single, *map(str, restore), "--missing")
    assert guessed.returncode != 0 and b"--keyspace: default, billing" in guessed.stderr
    restore = undo_command(single, "flushall in default", tmp_path)
    assert say(single, *restore, "--dry-run").startswith(
        "keep default jobs\nwrite 1 key to db1\nwrite 2 keys to default\ndry run"
    )
    assert (first.keys(), second.keys()) == (["jobs"], [])

    summary = json.loads(say(single, *restore, "--json"))
    assert summary["keyspace"] == "default" and "warnings" not in summary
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
    restore = undo_command(single, "DELETE /v1/keyspaces/shop", tmp_path)
    assert "write 1 key to shop:db3" in say(single, *restore, "--dry-run")
    assert "shop" not in say(single, "keyspace", "list")
    assert b"fences" in run(single, *restore).stderr
    assert say(single, "kv", "get", "--keyspace", "shop:db3", "a") == "1"
    assert single.nodes[1].client(60).get("/v1/keyspaces/shop").json()["keys_max"] == 9


def write_around(port, deletion):
    """Runs `deletion` while clients write to the keyspace shop. Returns the acknowledged keys."""
    acknowledged, stop = [], threading.Event()

    def write(number):
        with redis.Redis(port=port, single_connection_client=True, socket_timeout=60) as client:
            client.execute_command(*SHOP)
            for key in (f"{number}:{n}" for n in itertools.count()):
                if stop.is_set():
                    return
                client.set(key, "new")
                acknowledged.append(key)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, number) for number in range(4)]
        try:
            wait_until(lambda: len(acknowledged) > 50)
            deletion()
        finally:
            stop.set()
    return acknowledged, [writer.exception() for writer in writers]


@pytest.mark.parametrize("command", ["FLUSHALL", "FLUSHDB ASYNC", "drop"])
def test_the_undo_keeps_the_writes_that_were_acknowledged_meanwhile(single, tmp_path, command):
    port = single.nodes[1].resp
    say(single, "keyspace", "create", "shop", "--partitions", 3, "--local-reads", "on")
    send(port, SHOP, *[f"SET {n % 4}:{n // 4} old" for n in range(20_000)])
    catch_up(single, tmp_path)
    if command == "drop":
        keys, _ = write_around(port, lambda: say(single, "keyspace", "delete", "shop"))
        action = "DELETE /v1/keyspaces/shop"
    else:
        keys, errors = write_around(port, lambda: send(port, SHOP, command))
        assert errors == [None] * 4
        action = f"{command.split()[0].lower()} in shop"
    done = run(single, *undo_command(single, action, tmp_path))
    assert b"in keyspace shop" in done.stdout and b"warning" not in done.stderr, done
    assert set(send(port, SHOP, *[("GET", key) for key in keys])[1:]) == {b"new"}
    assert send(port, SHOP, "DBSIZE")[1] >= 20_000


def test_the_undo_of_flushdb_restores_only_that_database(single, tmp_path):
    port = single.nodes[1].resp
    catch_up(single, tmp_path)
    send(
        port,
        "SET zero 1",
        "SELECT 1",
        "SET one 1",
        "SELECT 2",
        "SET two 1",
        "FLUSHDB",
        "SELECT 0",
        "SET late 1",
        "FLUSHDB",
        "SELECT 1",
        "DEL one",
    )
    say(single, *undo_command(single, "flushdb in default", tmp_path))
    assert set(everything(port)) == {(0, b"zero"), (0, b"late")}


FLUSH_SCRIPT = "return redis.call('flushdb')"


@pytest.mark.parametrize(
    "deletion",
    [
        ["SELECT 1", "MULTI", "FLUSHDB", "EXEC"],
        ["MULTI", "SELECT 1", "FLUSHDB", "SELECT 0", "EXEC"],
        ["SELECT 1", ("EVAL", FLUSH_SCRIPT, "0")],
        ["SELECT 1", "MULTI", ("EVAL", FLUSH_SCRIPT, "0"), "EXEC"],
        ["MULTI", "SELECT 1", ("EVAL", FLUSH_SCRIPT, "0"), "SELECT 0", "EXEC"],
    ],
    ids=[
        "transaction",
        "select_in_transaction",
        "script",
        "script_in_transaction",
        "select_after_script",
    ],
)
def test_the_undo_of_a_nested_flushdb_brings_back_no_finished_job(single, tmp_path, deletion):
    port = single.nodes[1].resp
    catch_up(single, tmp_path)
    send(port, "RPUSH jobs charge", "SELECT 1", "SET page 1")
    send(port, *deletion)
    send(port, "LPOP jobs")
    done = run(single, *undo_command(single, "flushdb in db1", tmp_path))
    assert done.returncode == 0 and b"warning" not in done.stderr, done
    assert set(everything(port)) == {(1, b"page")}


@pytest.mark.parametrize("prefix", ["price:", "{é} $(id) *"])
def test_the_undo_of_a_deleted_prefix_brings_back_no_finished_job(single, tmp_path, prefix):
    first, second = database(single), database(single, 1)
    first.mset({f"{prefix}1": 5, "session": 1})
    second.set(f"{prefix}2", 5)
    catch_up(single, tmp_path)
    moment(single)
    say(single, "kv", "delete-range", "--prefix", prefix)
    first.delete("session")
    second.delete(f"{prefix}2")
    say(single, *undo_command(single, "POST /v1/kv:delete_range", tmp_path))
    assert (first.keys(), second.keys()) == ([f"{prefix}1"], [])


def test_the_undo_of_a_deleted_database_brings_back_no_finished_job(single, tmp_path):
    port = single.nodes[1].resp
    send(port, "RPUSH jobs charge", "SELECT 1", "SET page 1")
    catch_up(single, tmp_path)
    moment(single)
    say(single, "kv", "delete-range", "--all", "--keyspace", "db1")
    send(port, "LPOP jobs")
    say(single, *undo_command(single, "POST /v1/kv:delete_range", tmp_path))
    assert set(everything(port)) == {(1, b"page")}


def test_an_event_has_no_command_if_none_restores_only_what_was_deleted(single, tmp_path):
    catch_up(single, tmp_path)
    script = f"redis.call('select', 3) {FLUSH_SCRIPT}"
    send(single.nodes[1].resp, "MULTI", "FUNCTION FLUSH", "EXEC", ("EVAL", script, "0"))
    say(single, "kv", "delete-range", "--start", "a", "--end", "b")
    say(single, "kv", "delete-range", "--prefix", "it's")
    say(single, "kv", "delete-range", "--prefix", "right\u202eleft")
    say(single, "kv", "delete-range", "--all")
    assert single.nodes[1].client(60).post("/v1/kv:delete_range", {"prefix": "a", "limit": 1}).ok
    flush = ("EVAL", FLUSH_SCRIPT, "0")
    send(single.nodes[1].resp, "MULTI", flush, "SELECT 1", flush, "EXEC")
    wait_until(lambda: say(single, "cluster", "events").count("docs/reference/backup.md") == 8)
    assert "quorate restore" not in say(single, "cluster", "events")


def test_the_undo_of_a_flush_in_a_transaction_is_exact_or_warns(single, tmp_path):
    port = single.nodes[1].resp
    for name in "shop", "twice", "mixed", "watched":
        say(single, "keyspace", "create", name)
    catch_up(single, tmp_path)
    flush = "MULTI", "FLUSHALL", "EXEC"
    keys, _ = write_around(port, lambda: send(port, SHOP, *flush))
    send(port, "KV.USE twice", "SET a 1", "FLUSHALL", "SET b 1", *flush)
    send(port, "KV.USE mixed", "SET a 1", "MULTI", "SET b 1", "FLUSHALL", "EXEC")
    Link(single.nodes[1], "KV.USE watched", "WATCH a", "SET a 1", *flush, "DEL a").close()
    for name, warning in (
        ("twice", b"a second flush"),
        ("mixed", b"followed other writes"),
        ("watched", b"no complete flushall"),
    ):
        assert warning in run(single, *undo_command(single, f"flushall in {name}", tmp_path)).stderr
    assert b"warning" not in run(single, *undo_command(single, "flushall in shop", tmp_path)).stderr
    assert set(send(port, SHOP, *[("GET", key) for key in keys])[1:]) == {b"new"}


def test_the_undo_says_what_it_cannot_bring_back(single, tmp_path):
    port = single.nodes[1].resp
    say(single, "keyspace", "create", "shop")
    say(single, "kv", "create-index", "names", "name", "--keyspace", "shop")
    say(single, "keyspace", "create", "pages", "--volatile")
    catch_up(single, tmp_path)
    send(port, "SET first 1", "FLUSHALL", "SET second 1", "FLUSHALL", SHOP, "SET a 1", "FLUSHALL")
    early = re.search(r"--at (\S+)", event_of(single, "flushall in shop"))[1]
    done = run(single, "restore", str(tmp_path), "--missing", "--keyspace", "shop", "--at", early)
    assert done.returncode == 1 and b"let the archiver catch up" in done.stderr, done
    for name, warning in ("default", b"a second flush"), ("shop", b"meanwhile may be missing"):
        done = run(single, *undo_command(single, f"flushall in {name}", tmp_path))
        assert b"1 stored" in done.stdout and warning in done.stderr, done
    done = run(single, "restore", str(tmp_path), "--missing", "--keyspace", "pages")
    assert done.returncode == 1 and b"volatile" in done.stderr, done
    done = run(
        single,
        "restore",
        str(tmp_path),
        "--missing",
        "--keyspace",
        "shop",
        "--at",
        early.replace("flushall", "drop"),
    )
    assert done.returncode == 1 and b"no complete drop of shop" in done.stderr, done


def drop_a_furnished_keyspace(cluster, path):
    """Returns the keyspace's state from before, and the command that restores it."""
    say(cluster, "keyspace", "create", "shop", "--keys-max", 5_000)
    say(cluster, "kv", "create-index", "mails", "mail", "--unique", "--keyspace", "shop")
    send(
        cluster.nodes[1].resp,
        SHOP,
        ("FUNCTION", "LOAD", LIBRARY),
        'SET user {"mail":"a"}',
        "CONFIG SET maxmemory-policy volatile-lru notify-keyspace-events Ex",
        *[f"HSET h{n} f {n}" for n in range(30)],
        "SELECT 3",
        "RPUSH list a",
    )
    before = state_of_shop(cluster)
    say(cluster, "backup", path)
    say(cluster, "keyspace", "delete", "shop")
    return before, ["restore", str(path), "--missing", "--keyspace", "shop"]


def state_of_shop(cluster):
    node = cluster.nodes[1]
    return {
        "keys": [everything(node.resp, first=first) for first in (SHOP, ("KV.USE", "shop:db3"))],
        "quota": node.client(60).get("/v1/keyspaces/shop").json()["keys_max"],
        "indexes": say(cluster, "kv", "indexes", "--keyspace", "shop"),
        "settings": send(
            node.resp, SHOP, "CONFIG GET maxmemory-policy", "CONFIG GET notify-keyspace-events"
        ),
    }


@pytest.mark.parametrize("count", [4, pytest.param(None, marks=pytest.mark.soak)])
def test_an_interrupted_restore_that_is_repeated_ends_in_the_same_state(single, tmp_path, count):
    before, restore = drop_a_furnished_keyspace(single, tmp_path / "shop.qb")
    code, requests = run_until(single.nodes[1], restore)
    assert code == 0 and state_of_shop(single) == before
    writes = [
        n
        for n, request in enumerate(requests)
        if not request.startswith(b"GET") and b"kv:scan" not in request
    ]
    with_temporary_keys = next(n for n in writes if b"HSET" in requests[n])
    for last in [with_temporary_keys, *random.Random(1).sample(writes, count or len(writes))]:
        say(single, "keyspace", "delete", "shop")
        code, _ = run_until(single.nodes[1], restore, lambda sent, last=last: len(sent) > last)
        assert code == -9
        say(single, *restore)
        assert state_of_shop(single) == before, requests[last]


def test_a_repeated_restore_keeps_the_settings_that_were_made_since(single, tmp_path):
    before, restore = drop_a_furnished_keyspace(single, tmp_path / "shop.qb")
    interrupt_after(single.nodes[1], restore, b"HSET")
    say(single, "keyspace", "configure", "shop", "--keys-max", 77)
    say(single, "kv", "create-index", "mails", "address", "--keyspace", "shop")
    library = LIBRARY + "\n-- newer"
    send(
        single.nodes[1].resp,
        SHOP,
        "CONFIG SET maxmemory-policy noeviction",
        ("FUNCTION", "LOAD", library),
    )
    warnings = "\n".join(json.loads(say(single, *restore, "--json"))["warnings"])
    for kept in "quota", "index mails", "maxmemory-policy", "library shop":
        assert f"shop keeps its current {kept}," in warnings
    after = state_of_shop(single)
    assert after["quota"] == 77 and "mails on address" in after["indexes"]
    assert after["keys"][0] == {**before["keys"][0], b"shop": library.encode()}
    assert "noeviction" in str(after["settings"][1])
    assert after["settings"][2] == before["settings"][2]


def test_a_repeated_restore_keeps_a_setting_that_was_cleared_since(single, tmp_path):
    _, restore = drop_a_furnished_keyspace(single, tmp_path / "shop.qb")
    say(single, *restore)
    port, name = single.nodes[1].resp, "notify-keyspace-events"
    send(port, SHOP, ("CONFIG", "SET", name, ""))
    assert f"keeps its current {name}" in say(single, *restore, "--json")
    assert send(port, SHOP, f"CONFIG GET {name}")[1][1] == b""


def test_a_keyspace_that_was_created_again_gets_its_settings_or_a_warning(single, tmp_path):
    http = single.nodes[1].client(60)
    settings = {"keys_max": 9, "compress_above": 500, "local_reads": True}
    assert http.post("/v1/keyspaces", {"name": "shop", **settings}).ok
    say(single, "kv", "put", "a", "1", "--keyspace", "shop")
    say(single, "backup", tmp_path / "shop.qb")

    def warnings_with(**chosen):
        say(single, "keyspace", "delete", "shop")
        assert http.post("/v1/keyspaces", {"name": "shop", **chosen}).ok
        said = say(
            single, "restore", tmp_path / "shop.qb", "--missing", "--keyspace", "shop", "--json"
        )
        return "\n".join(json.loads(said).get("warnings", []))

    assert warnings_with() == ""
    assert http.get("/v1/keyspaces/shop").json().items() >= settings.items()
    warnings = warnings_with(compress_above=77, partitions=2)
    assert "current compress_above" in warnings and "current number of partitions" in warnings
    assert http.get("/v1/keyspaces/shop").json()["compress_above"] == 77
    assert "shop is volatile now" in warnings_with(volatile=True)


def test_a_failed_index_leaves_nothing_else_of_a_restore_undone(single, tmp_path):
    say(single, "kv", "create-index", "mails", "mail", "--unique")
    say(single, "kv", "put", "user", '{"mail":"a"}')
    say(single, "queue", "produce", "jobs", "x")
    say(single, "backup", tmp_path / "all.qb")
    say(single, "kv", "delete-index", "mails")
    say(single, "kv", "put", "twin", '{"mail":"a"}')
    done = run(single, "restore", str(tmp_path / "all.qb"), "--force")
    assert done.returncode == 1 and b"could not be built" in done.stderr, done
    assert not single.nodes[1].client(60).get("/v1/queues/jobs").json()["settings"]["paused"]


def test_a_repeated_deletion_is_not_hidden_by_the_first(single, tmp_path):
    node = single.nodes[1]
    catch_up(single, tmp_path)
    for value in "first", "second":
        say(single, "keyspace", "create", "shop")
        send(node.resp, SHOP, f"SET a {value}")
        say(single, "keyspace", "delete", "shop")
    wait_until(lambda: say(single, "cluster", "events").count("sent DELETE") == 2)
    done = run(single, *undo_command(single, "DELETE /v1/keyspaces/shop", tmp_path))
    assert b"a second drop" in done.stderr, done
    for prefix in "ab":
        say(single, "kv", "delete-range", prefix)
    wait_until(lambda: node.log_text().count("sent POST /v1/kv:delete_range") == 2)


def test_a_restore_fails_if_its_unique_index_cannot_be_built(single, tmp_path):
    _, restore = drop_a_furnished_keyspace(single, tmp_path / "shop.qb")
    say(single, "keyspace", "create", "shop")
    say(single, "kv", "put", "twin", '{"mail":"a"}', "--keyspace", "shop")
    done = run(single, *restore)
    assert done.returncode == 1 and b"index mails of shop could not be built" in done.stderr, done


def test_deletions_are_logged_and_recommend_only_a_restore_that_helps(single, tmp_path):
    database(single, 2).flushdb()
    client = database(single, 3)
    assert "has no archive" in event_of(single, "flushdb in db2")
    catch_up(single, tmp_path)
    client.eval("return redis.call('flushall')", 0)
    client.pipeline().flushdb().execute()
    client.execute_command("QUEUE.PRODUCE", "mails", "x")
    client.execute_command("QUEUE.PURGE", "mails")
    say(single, "queue", "delete", "mails")
    say(single, "keyspace", "create", "pages", "--volatile")
    send(single.nodes[1].resp, "KV.USE pages", "FLUSHALL")
    say(single, "kv", "delete-range", "a", "--keyspace", "db4")
    for action in (
        "flushdb in db2",
        "queue.purge mails",
        "DELETE /v1/queues/mails",
        "flushall in pages",
    ):
        assert "quorate restore" not in event_of(single, action)
        wait_until(lambda action=action: f"sent {action}" in single.nodes[1].log_text())
    for action, selection in (
        ("flushall in default", "--missing --keyspace default"),
        ("flushdb in db3", "--missing --keyspace db3"),
        ("POST /v1/kv:delete_range", "--prefix a --keyspace db4"),
    ):
        command = re.search(
            rf"quorate restore DIR {selection} --at \S+Z", event_of(single, action)
        )[0]
        wait_until(lambda command=command: command in single.nodes[1].log_text())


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
        assert "point-in-time recovery is off" in unwrapped(say(target, "cluster", "status"))
        name = "missing"
        if ending == "follow":
            name = re.search(r"under the name (\w+)", catch_up(target, tmp_path / "new"))[1]
        say(target, "backup", "forget", name)
        wait_until(lambda: metric(node, "quorate_archive_lag_seconds") is None)
        wait_until(lambda: metric(node, "quorate_archive_missing") == 0)
        assert "point-in-time" not in say(target, "cluster", "status")
