# SPDX-License-Identifier: Apache-2.0
"""Commands that delete or overwrite data, or that report a recovery, meet an empty source, the
wrong keyspace or name, an interruption and a repetition. docs/internals/cli.md lists them all."""

import json
import types

import pytest

from backups import run
from cluster import STEADY, Cluster
from interruptions import interrupt_after
from node_metrics import largest_sample as metric
from redis_data import LIBRARY, assert_same, everything, send
from redis_random import real_redis

SETTINGS = {**STEADY, "cluster.partitions": 1}
KEYS = [f"RPUSH list:{number} a b" for number in range(10)]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("destructive") / "cluster", 1, SETTINGS) as made:
        yield made.start()


def operator_of(cluster):
    def say(line, code=0, stdin=None):
        done = run(cluster, *line.split(), stdin=stdin)
        assert done.returncode == code, done
        return (done.stdout + done.stderr).decode()

    return types.SimpleNamespace(say=say, node=cluster.nodes[1], port=cluster.nodes[1].resp)


@pytest.fixture
def ours(shared):
    send(shared.nodes[1].resp, "FLUSHALL", "FUNCTION FLUSH")
    return operator_of(shared)


@pytest.fixture(params=["import", "export"])
def copy(request, ours, tmp_path):
    with real_redis(tmp_path) as other:
        source, target = (other, ours.port) if request.param == "import" else (ours.port, other)
        yield types.SimpleNamespace(
            source=source, target=target, line=f"kv {request.param} redis://127.0.0.1:{other}"
        )


def test_a_mirror_deletes_the_majority_of_keys_only_with_force(ours, copy):
    send(copy.target, "SELECT 5", *KEYS, ("FUNCTION", "LOAD", LIBRARY))
    before = everything(copy.target)
    for flags in "", "--follow", "--dry-run":
        assert "would delete 10 of the 10 keys" in ours.say(f"{copy.line} --mirror {flags}", 1)
    send(copy.source, *KEYS, "SELECT 5", *KEYS[:4])
    assert "would delete 6 of the 10 keys" in ours.say(f"{copy.line} --mirror", 1)
    assert everything(copy.target) == before
    assert "6 deleted" in ours.say(f"{copy.line} --mirror --force")
    send(copy.source, "DEL list:0")
    assert "1 deleted" in ours.say(f"{copy.line} --mirror")
    assert "deleted" not in ours.say(f"{copy.line} --mirror")
    assert_same(everything(copy.target), everything(copy.source))


@pytest.mark.parametrize(
    "add", ["RPUSH k {}", "SADD k {}", "HSET k {} v", "ZADD k 1 {}", "XADD k {} f v"]
)
def test_a_mirror_deletes_the_majority_of_elements_only_with_force(ours, copy, add):
    send(copy.target, "SELECT 2", *map(add.format, range(1, 11)))
    before = everything(copy.target)
    send(copy.source, "SELECT 2", "SET k other-type")
    assert "would delete 10 of the 10 elements" in ours.say(f"{copy.line} --mirror", 1)
    send(copy.source, "SELECT 2", "DEL k", add.format(1))
    assert "would delete 9 of the 10 elements" in ours.say(f"{copy.line} --mirror --follow", 1)
    assert everything(copy.target) == before
    send(copy.source, "SELECT 2", *map(add.format, range(2, 6)))
    assert "both sides are the same" in ours.say(f"{copy.line} --mirror")


def test_a_mirror_deletes_the_majority_of_libraries_only_with_force(ours, copy):
    send(copy.target, ("FUNCTION", "LOAD", LIBRARY))
    assert "would delete 1 of the 1 function libraries" in ours.say(f"{copy.line} --mirror", 1)
    assert send(copy.target, "FUNCTION LIST") != [[]]
    assert "1 libraries deleted" in ours.say(f"{copy.line} --mirror --force")


def test_the_dry_run_of_a_copy_counts_and_changes_nothing(ours, copy):
    send(copy.source, *KEYS, ("FUNCTION", "LOAD", LIBRARY))
    send(copy.target, "RPUSH list:0 x", "RPUSH list:1 x", "SET extra x")
    before = everything(copy.target)
    assert "exists, so nothing was copied" in ours.say(f"{copy.line} --dry-run", 1)
    assert (
        "nothing changed: 10 keys copied, 2 of them overwritten, 1 only in the target, "
        "1 libraries copied\n"
    ) in ours.say(f"{copy.line} --force --dry-run")
    planned = json.loads(ours.say(f"{copy.line} --mirror --follow --dry-run --json"))
    assert everything(copy.target) == before
    done = json.loads(ours.say(f"{copy.line} --mirror --json"))
    assert all(planned[name] == done[name] for name in ("copied", "deleted", "libraries"))


def test_a_copy_needs_its_keyspace_and_an_empty_source_overwrites_nothing(ours, copy):
    send(copy.target, *KEYS)
    before = everything(copy.target)
    assert "no keyspace" in ours.say(f"{copy.line} --mirror --force --keyspace wrong", 1)
    assert "10 could not be copied or differ" in ours.say(f"{copy.line} --force", 1)
    assert everything(copy.target) == before


def test_an_interrupted_copy_is_completed_by_a_mirror(ours, copy):
    send(copy.source, *KEYS, "SELECT 1", *KEYS)
    interrupt_after(ours.node, copy.line.split(), b"list:9")
    assert "both sides are the same" in ours.say(f"{copy.line} --mirror")
    assert_same(everything(copy.target), everything(copy.source))


def test_files_are_imported_and_exported_as_a_dry_run_and_again(ours, tmp_path):
    lines, path = b'{"key":"a","value":"new"}\n{"key":"b","gone":true}\n', tmp_path / "keys"
    send(ours.port, "MSET a old b old")
    assert "nothing changed: 1 stored, 1 deleted" in ours.say("kv import --dry-run", stdin=lines)
    assert "line 3" in ours.say("kv import --dry-run", 2, stdin=lines + b"{}")
    assert "ok, 0 stored" in ours.say("kv import", stdin=b"")
    path.write_bytes(lines)
    for flags in "", "--dry-run":
        for verb in "import", "export":
            assert "no keyspace" in ours.say(f"kv {verb} {path} --keyspace wrong {flags}", 1)
    assert "nothing changed: 2 exported" in ours.say(f"kv export {path} --dry-run")
    interrupt_after(ours.node, ["kv", "export", path, "--keyspace", "default"], b"kv:scan")
    assert path.read_bytes() == lines and send(ours.port, "MGET a b") == [[b"old", b"old"]]
    interrupt_after(ours.node, ["kv", "import", path], b"put_many")
    for _ in range(2):
        ours.say(f"kv import {path}")
        assert send(ours.port, "MGET a b") == [[b"new", None]]


def test_a_backup_replaces_a_file_only_with_force_and_only_when_it_is_complete(ours, tmp_path):
    path = tmp_path / "night.qb"
    ours.say(f"backup {path}")
    older = path.read_bytes()
    send(ours.port, *KEYS)
    assert metric(ours.node, "quorate_backup_completed_timestamp_seconds")
    assert "add --force to replace it" in ours.say(f"backup {path}", 1)
    interrupt_after(ours.node, ["backup", path, "--force"], b"/backup/open")
    assert path.read_bytes() == older
    ours.say(f"backup {path} --force")
    assert path.read_bytes() != older and ours.say(f"backup verify {path}")


def test_a_restore_of_keys_from_an_empty_or_wrong_source_fails(ours, tmp_path):
    (tmp_path / "nothing.qb").touch()
    ours.say(f"backup {tmp_path}/empty.qb")
    send(ours.port, *KEYS)
    before = everything(ours.port)
    for flags in "--missing", "--prefix list", "--prefix list --force":
        line = f"restore {tmp_path}/empty.qb {flags} --keyspace"
        assert "no key" in ours.say(f"{line} default", 1)
        assert "no keyspace wrong" in ours.say(f"{line} wrong", 1)
    assert "0 stored" in ours.say(f"restore {tmp_path}/empty.qb --force")
    for verb in "restore", "backup verify":
        assert "not a Quorate backup" in ours.say(f"{verb} {tmp_path}/nothing.qb", 1)
        ours.say(f"{verb} {tmp_path}", 1)
    assert everything(ours.port) == before


@pytest.mark.parametrize("flags", ["--prefix list", "--keyspace default --force", "--force"])
def test_an_interrupted_restore_of_keys_is_completed_by_a_repetition(ours, tmp_path, flags):
    send(ours.port, *KEYS)
    before = everything(ours.port)
    ours.say(f"backup {tmp_path}/keys.qb")
    send(ours.port, "DEL list:1 list:2")
    line = f"restore {tmp_path}/keys.qb {flags}"
    interrupt_after(ours.node, line.split(), b"RPUSH")
    assert send(ours.port, "KEYS *quorate-restore*") != [[]]
    for _ in range(2):
        ours.say(line)
        assert everything(ours.port) == before


def test_a_whole_restore_survives_an_interruption_and_a_dry_run(ours, directory, tmp_path):
    send(ours.port, *KEYS)
    line = f"restore {tmp_path}/all.qb"
    ours.say(f"backup {tmp_path}/all.qb")
    with Cluster(directory, 1, SETTINGS) as made:
        fresh = operator_of(made.start())
        interrupt_after(fresh.node, line.split(), b"/restore/load")
        assert everything(fresh.port) == {}

        def step(name):
            return fresh.node.client(60).post(f"/cluster/restore/{name}?restore=7&group=1", None)

        assert step("begin").ok
        assert "nothing changed: 10 stored" in fresh.say(f"{line} --dry-run")
        assert step("cancel").ok, "the dry run has replaced the running restore"
        fresh.say(line)
        for flags in "", "--dry-run":
            assert "is not empty" in fresh.say(f"{line} {flags}", 1)
        assert everything(fresh.port) == everything(ours.port)


# Each row has the commands that make an object, the deletion, and the results of its first and its
# second run. "{}" is the name of the object.
DELETIONS = [
    (
        ["keyspace create {}", "kv put a 1 --keyspace {}"],
        "kv delete a --keyspace {}",
        "1 deleted",
        "0 deleted",
    ),
    (
        ["keyspace create {}", "kv put a 1 --keyspace {}"],
        "kv delete-range --all --keyspace {}",
        "1 deleted",
        "0 deleted",
    ),
    (
        ["keyspace create {}", "kv create-index i f --keyspace {}"],
        "kv delete-index i --keyspace {}",
        "ok",
        "no such index",
    ),
    (["keyspace create {}"], "keyspace delete {}", "dropped", "not_found"),
    (["queue produce {} x"], "queue purge {}", "removed 1", "removed 0"),
    (["queue produce {} x"], "queue redrive {}", "sent again: 0", "sent again: 0"),
    (["queue produce {} x", "queue purge {}"], "queue delete {}", "removed", "not_found"),
    (["cache configure {}", "cache put {} k v"], "cache delete {} k", "deleted 1", "deleted 0"),
    (["cache configure {}", "cache put {} k v"], "cache invalidate {} k", "deleted 1", "deleted 0"),
    (["cache configure {}"], "cache delete-region {}", "removed", "not_found"),
]


@pytest.mark.parametrize("setup, line, first, second", DELETIONS, ids=[row[1] for row in DELETIONS])
def test_a_deletion_touches_only_its_object_and_says_when_it_repeats(
    ours, setup, line, first, second
):
    prefix = "-".join(line.split()[:2])
    names = [f"{prefix}-{number}" for number in range(2)]
    for name in names:
        for step in setup:
            ours.say(step.format(name))
    assert "not_found" in ours.say(line.format(prefix), 1)
    for name in names:
        assert first in ours.say(line.format(name))
        assert second in ours.say(line.format(name), 1 if second == "not_found" else 0)


def test_an_interrupted_deletion_of_a_range_is_completed_by_a_repetition(ours):
    send(ours.port, "SET b 1", *[f"SET a{number} 1" for number in range(10_005)])
    interrupt_after(ours.node, "kv delete-range a".split(), b"delete_range")
    (left,) = send(ours.port, "KEYS a*")
    assert left and ours.say("kv delete-range a") == f"{len(left)} deleted\n"
    assert send(ours.port, "KEYS *") == [[b"b"]]


@pytest.mark.parametrize(
    "line",
    [
        "stream delete wrong",
        "stream savepoint wrong --delete 1",
        "runs delete wrong",
        "workers delete wrong",
        "user delete wrong",
        "token delete wrong",
        "backup forget wrong",
        "cluster delete-node 7 --force",
        "kv reset-fence lock --keyspace wrong",
        "queue reset-fence wrong lock",
    ],
)
def test_the_deletion_of_an_unknown_object_fails(ours, line):
    assert "not_found" in ours.say(line, 1)
