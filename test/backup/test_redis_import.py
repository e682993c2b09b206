# SPDX-License-Identifier: Apache-2.0
"""The verdict of an import from Redis is true: with keys on one side only, with TTLs of fields,
while the writers still run, and from an RDB file."""

import contextlib
import json
import os
import random
import shutil
import signal
import subprocess

import pytest

from backups import run
from cluster import BINARY, STEADY, Cluster, free_port
from newer_redis import newer_redis
from redis_data import FAR, LIBRARY, assert_same, every_kind, everything, send, writing
from redis_random import real_redis
from redis_servers import RedisProcess, valkey_9_1
from waiting import wait_until


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("import") / "cluster", 1, STEADY) as made:
        yield made.start()


@pytest.fixture
def ours(shared):
    send(shared.nodes[1].resp, "FLUSHALL", "FUNCTION FLUSH")
    return shared


def start_import(cluster, *words, **options):
    return subprocess.Popen(
        [BINARY, "kv", "import", *words, "--node", f"127.0.0.1:{cluster.nodes[1].http}"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        **options,
    )


@contextlib.contextmanager
def following(cluster, port, *flags):
    """Yields a function that finishes the import, once its first copy is complete."""
    with start_import(cluster, f"redis://127.0.0.1:{port}", "--follow", *flags) as process:

        def finish():
            process.send_signal(signal.SIGINT)
            said = process.stdout.read() + process.stderr.read()
            return process.wait(), said

        try:
            assert any("Stop the writers" in line for line in process.stderr)
            yield finish
        finally:
            process.kill()


def test_an_import_reports_keys_missing_from_redis_and_mirror_mode_deletes_them(ours, tmp_path):
    port = ours.nodes[1].resp
    with real_redis(tmp_path, "--databases", "4") as old:
        url = f"redis://127.0.0.1:{old}"
        send(old, "RPUSH jobs pay-4711", "SET other 1", ("FUNCTION", "LOAD", LIBRARY))
        assert run(ours, "kv", "import", url).returncode == 0
        send(old, "LPOP jobs", "FUNCTION FLUSH")
        send(port, "SELECT 2", "SET two 1", "SELECT 9", "SET nine 1")
        done = run(ours, "kv", "import", url, "--force")
        assert done.returncode == 1 and b"the same" not in done.stdout, done
        for name in (b"'jobs'", b"'two'", b"'nine'", b"library shop"):
            assert name + b": it exists only in Quorate" in done.stderr, done
        assert b"use --mirror" in run(ours, "kv", "import", url, "--follow").stderr
        done = run(ours, "kv", "import", url, "--mirror", "--force", "--json")
        assert done.returncode == 0 and json.loads(done.stdout)["deleted"] == 3, done
        assert list(everything(port)) == [(0, b"other")]


def test_an_import_names_the_keys_with_properties_that_quorate_lacks(ours, tmp_path):
    with real_redis(tmp_path) as old:
        many = " ".join(f"m{number}" for number in range(1_200))
        send(old, "SADD admins ada guest", f"SADD large {many} guest", "SADD users ada")
        send(old, "MSET licence 1 plain 1")
        with newer_redis(old, expiring_members=[b"guest"], blessed_keys=[b"licence"]) as port:
            done = run(ours, "kv", "import", f"redis://127.0.0.1:{port}")
    assert done.returncode == 1 and b"3 could not be copied or differ" in done.stdout, done
    assert b"'admins': its members have TTLs" in done.stderr, done
    assert b"'large': its members have TTLs" in done.stderr, done
    assert b"'licence': it was copied without the protection of BLESS" in done.stderr, done
    assert sorted(send(ours.nodes[1].resp, "KEYS *")[0]) == [b"licence", b"plain", b"users"]


@pytest.mark.parametrize("version", ["7.10.0", "8.8.9", "8.12.2", "10.0.0"])
def test_an_import_warns_about_a_source_that_is_newer_than_our_tests(ours, tmp_path, version):
    with real_redis(tmp_path) as old, newer_redis(old, version.encode()) as port:
        done = run(ours, "kv", "import", f"redis://127.0.0.1:{port}")
    is_newer = version in ("8.12.2", "10.0.0")
    assert done.returncode == 0, done
    assert (f"warning: Redis {version} is newer".encode() in done.stderr) == is_newer, done


def test_a_database_is_not_imported_into_itself(ours):
    port = ours.nodes[1].resp
    send(port, "RPUSH jobs a b")
    done = run(ours, "kv", "import", f"redis://127.0.0.1:{port}", "--mirror")
    assert done.returncode != 0 and b"refers to the target" in done.stderr, done
    done = run(ours, "kv", "import", f"redis://127.0.0.1:{port}/0", "--keyspace", "db1")
    assert done.returncode == 0 and list(everything(port)) == [(0, b"jobs"), (1, b"jobs")], done


def test_mirroring_one_database_does_not_delete_function_libraries(ours, tmp_path):
    send(ours.nodes[1].resp, ("FUNCTION", "LOAD", LIBRARY))
    with real_redis(tmp_path) as old:
        done = run(
            ours, "kv", "import", f"redis://127.0.0.1:{old}", "--keyspace", "db3", "--mirror"
        )
    assert done.returncode == 0 and send(ours.nodes[1].resp, "FUNCTION LIST") != [[]], done


def test_a_continuous_import_fails_if_a_copied_key_is_deleted_from_the_target(ours, tmp_path):
    with real_redis(tmp_path) as old:
        send(old, "MSET kept 1 evicted 1", "SELECT 1", "SET other 1")
        with following(ours, old) as finish:
            send(ours.nodes[1].resp, "DEL evicted")
            code, said = finish()
    assert code == 1 and "'evicted'" in said and "'kept'" not in said, said


def test_all_databases_move_into_one_keyspace(ours, tmp_path):
    assert run(ours, "keyspace", "create", "shop").returncode == 0
    with real_redis(tmp_path) as old:
        send(old, "SET a 0", "SELECT 15", "SET a 15")
        send(ours.nodes[1].resp, "SET unrelated 1")
        done = run(
            ours, "kv", "import", f"redis://127.0.0.1:{old}", "--keyspace", "shop", "--mirror"
        )
        assert done.returncode == 0, done
    assert send(ours.nodes[1].resp, "DBSIZE", "KV.USE shop", "GET a", "SELECT 15", "GET a") == [
        1,
        b"OK",
        b"0",
        b"OK",
        b"15",
    ]


def test_mirroring_one_redis_cluster_shard_keeps_the_keys_of_other_shards(ours, tmp_path):
    with real_redis(
        tmp_path,
        "--cluster-enabled",
        "yes",
        "--cluster-port",
        str(free_port()),
        "--cluster-require-full-coverage",
        "no",
    ) as old:
        send(old, "CLUSTER ADDSLOTSRANGE 0 8191")
        wait_until(lambda: b"cluster_state:ok" in send(old, "CLUSTER INFO")[0])
        send(old, "SET bar 1")
        send(ours.nodes[1].resp, "SET foo elsewhere", "SET {bar}gone 1")
        done = run(ours, "kv", "import", f"redis://127.0.0.1:{old}", "--mirror", "--force")
        assert done.returncode == 0, done
    assert sorted(send(ours.nodes[1].resp, "KEYS *")[0]) == [b"bar", b"foo"]


@pytest.mark.skipif(not shutil.which("micromamba"), reason="it needs micromamba to fetch Valkey")
def test_the_ttls_of_hash_fields_are_copied_or_reported_as_unsupported(ours, tmp_path):
    port = ours.nodes[1].resp
    server = RedisProcess(tmp_path, ['save ""'], program=valkey_9_1())
    try:
        send(
            server.resp,
            "HSET small a 1 b 2",
            f"HPEXPIREAT small {FAR} FIELDS 1 b",
            "HSET no a 1",
            ("HSET", "large", *range(6_000)),
            f"HPEXPIREAT large {FAR} FIELDS 2 0 5998",
        )
        done = run(ours, "kv", "import", f"redis://127.0.0.1:{server.resp}")
    finally:
        server.kill()
    if send(port, "COMMAND INFO hpexpireat") == [[None]]:
        assert done.returncode == 1 and send(port, "KEYS *") == [[b"no"]], done
        assert done.stderr.count(b"its fields have TTLs") == 2, done
    else:
        assert done.returncode == 0, done
        assert send(
            port, "HPEXPIRETIME small FIELDS 2 a b", "HPEXPIRETIME large FIELDS 3 0 2 5998"
        ) == [[-1, FAR], [FAR, -1, FAR]]


def random_writes(number):
    chance = random.Random(number)
    key = chance.randrange(300)
    return [
        ("SELECT", chance.choice([0, 3, 4 + number // 100 % 5])),
        ("INCR", f"n{key}"),
        ("DEL", f"many:{key}", f"n{chance.randrange(300)}"),
        ("RPUSH", "queue", number),
        ("PEXPIREAT", f"n{key // 2}", FAR),
        ("SADD", f"s{key}", number),
    ]


def test_a_continuous_import_detects_swapdb_despite_config_resetstat(ours, tmp_path):
    with real_redis(tmp_path) as old:
        send(old, "CONFIG RESETSTAT", "SET a 1", "SELECT 1", "SET a 2")
        with following(ours, old) as finish:
            send(old, "MULTI", "SWAPDB 0 1", "CONFIG RESETSTAT", "EXEC")
            code, said = finish()
        assert code == 0, said
        assert_same(everything(ours.nodes[1].resp), everything(old))


@pytest.mark.parametrize(
    "event",
    [
        "PING",
        pytest.param("FLUSHDB", marks=pytest.mark.soak),
        pytest.param("SWAPDB 0 3", marks=pytest.mark.soak),
    ],
)
def test_a_continuous_import_has_all_changes_when_it_ends(ours, tmp_path, event):
    with real_redis(tmp_path) as old, contextlib.ExitStack() as writers:
        send(old, *every_kind())
        writers.enter_context(writing(old, random_writes))
        with following(ours, old) as finish:
            send(old, "SET marker 1")
            wait_until(lambda: send(ours.nodes[1].resp, "GET marker") == [b"1"])
            writers.close()
            # Redis reports none of these changes as the change of a key.
            send(old, "XACK stream busy 4-0", "XGROUP SETID stream idle 0", "FUNCTION FLUSH", event)
            if event == "PING":
                send(old, ("FUNCTION", "LOAD", LIBRARY.replace("shop", "late")))
            code, said = finish()
        assert code == 0 and "both sides are the same" in said, said
        assert_same(everything(ours.nodes[1].resp), everything(old))


def test_a_continuous_import_reports_keys_that_it_cannot_copy(ours, tmp_path):
    with real_redis(tmp_path) as old:
        send(old, ("SET", "deleted", b"x" * (9 << 20)))
        with following(ours, old) as finish:
            send(old, "DEL deleted", ("SET", "large", b"x" * (9 << 20)), ("SET", "k" * 5_000, 1))
            code, said = finish()
    assert code == 1 and "2 could not be copied" in said and "'large'" in said, said


def test_an_import_warns_of_a_collection_that_is_too_large_for_some_responses(ours, tmp_path):
    with real_redis(tmp_path) as old:
        send(old, "RPUSH short x", *[("RPUSH", "long", b"x" * (1 << 20))] * 16)
        with start_import(ours, f"redis://127.0.0.1:{old}") as process:
            said = process.communicate()[1]
    assert process.returncode == 0 and "short" not in said, said
    assert "key 'long': warning: it has 16 MiB" in said


def test_a_continuous_import_fails_if_it_misses_changes(ours, tmp_path):
    with real_redis(tmp_path) as old, following(ours, old) as finish:
        send(old, "CLIENT KILL TYPE pubsub", "SET missed 1")
        code, said = finish()
    assert code != 0 and "the same" not in said, said


def test_an_rdb_file_is_imported_through_an_installed_redis_server(ours, tmp_path):
    def attempt(path):
        with start_import(
            ours,
            path,
            env={**os.environ, "PATH": str(tmp_path / "bin"), "TMPDIR": str(tmp_path / "bin")},
        ) as process:
            said = "".join(process.communicate())
            return process.returncode, said

    (tmp_path / "bin").mkdir()
    with real_redis(tmp_path) as old:
        send(old, *every_kind(), "SAVE")
        expected = everything(old)
    saved = (tmp_path / "dump.rdb").read_bytes()
    code, said = attempt(tmp_path / "dump.rdb")
    assert code != 0 and "redis-server: it is not installed" in said, said
    (tmp_path / "bin/redis-server").symlink_to(shutil.which("redis-check-rdb"))
    (tmp_path / "cut.rdb").write_bytes(saved[:-1_000])
    code, said = attempt(tmp_path / "cut.rdb")
    assert code != 0 and "cannot load the file" in said, said
    code, said = attempt(tmp_path / "dump.rdb")
    assert code == 0 and "both sides are the same" in said, said
    assert_same(everything(ours.nodes[1].resp), expected)
    assert (tmp_path / "dump.rdb").read_bytes() == saved
    assert os.listdir(tmp_path / "bin") == ["redis-server"]
