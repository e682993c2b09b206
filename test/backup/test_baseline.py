# SPDX-License-Identifier: Apache-2.0
"""This build opens the data directory, the backup and the archive that the previous release wrote.

testdata/baseline.tar.xz has those files, and what that release answered about its data. To record
it, delete it, and run this file with QUORATE_BINARY set to the server of that release.

testdata/level1.tar.xz has the same files at format level 1, and must never be recorded again. A
cluster of the previous release may still hold such records, so its backups must stay readable.
"""

import ast
import hashlib
import pathlib
import pprint
import shutil
import sys
import tarfile
import tempfile

sys.path += [
    str(pathlib.Path(__file__).resolve().parents[1] / folder)
    for folder in ("support", "redis/helpers")
]

import pytest

import machine
from backups import SHAPES, acquire, call, catch_up, http_to, run
from cluster import STOP_WITHIN, Cluster
from redis_data import FAR, LIBRARY, assert_same, connect, everything, send

HERE = pathlib.Path(__file__).resolve().parent
RECORDED = HERE / "testdata/baseline.tar.xz"
AT_LEVEL_1 = HERE / "testdata/level1.tar.xz"
SETTINGS = {"storage.segment_bytes": "1MiB"}
SCRIPT = b"return 7"
YEAR = 365 * 86_400
PARTS = "early", "late"


def write_keys(port, part):
    commands = [
        ("SCRIPT", "LOAD", SCRIPT),
        ("FUNCTION", "LOAD", "REPLACE", LIBRARY),
        "CONFIG SET notify-keyspace-events Eg",
        "CONFIG SET maxmemory 1gb",
        "CONFIG SET fence-lifetime 86400",
        f"MSETEX 1 {part}newer v NX",
        f"SETRANGE {part}large 10000 end",
        f"APPEND {part}large more",
        *(f"SET {part}renewed v PXAT {FAR + later}" for later in range(3)),
        f"ONCE {part} INCR {part}count",
        f"KV.LIMIT {part} 100 1 1000",
        ("EVAL", "return redis.call('incr', KEYS[1])", 1, f"{part}count"),
        ("PFADD", f"{part}dense", *range(3_000)),
    ]
    for db, size in (0, 3), (5, 700):  # the compact encodings, and those with rows
        words = [f"element {number}" for number in range(size)]
        numbered = [word for pair in enumerate(words) for word in pair]
        commands += [
            ("SELECT", db),
            ("SET", f"{part}text", "x" * size * 10, "PXAT", FAR),
            ("RPUSH", f"{part}list", *words),
            ("SADD", f"{part}set", *words),
            ("HSET", f"{part}hash", *numbered),
            ("ZADD", f"{part}zset", *numbered),
            ("PFADD", f"{part}visitors", *words),
            f"PEXPIREAT {part}list {FAR}",
            *(("XADD", f"{part}stream", f"{n + 1}-0", "f", word) for n, word in enumerate(words)),
            f"XGROUP CREATE {part}stream group 0",
            f"XREADGROUP GROUP group ada COUNT 2 STREAMS {part}stream >",
            f"XDEL {part}stream 2-0",
            f"HPEXPIREAT {part}hash {FAR} FIELDS 1 1",
            ("SADD", f"{part}numbers", *range(size)),
            ("RPUSH", "garbage", *words),
            "BLPOP garbage 1",
            "DEL garbage",
        ]
    send(port, *commands)


def write_locks(http, part):
    """Returns the fencing token of the lock that is named after the part."""
    call(http, f"POST /v1/locks/{part}-pool/acquire", owner="bob", lease="5m", permits=1, limit=3)
    call(http, f"POST /v1/locks/{part}-file/acquire", owner="bob", mode="shared")
    call(
        http,
        f"POST /v1/locks/{part}-file/acquire",
        owner=part,
        lease="5m",
        wait="5m",
        background=True,
    )
    return acquire(http, part, "ada").json()["token"]


def write_keyspace(http, part, token):
    call(http, "POST /v1/keyspaces", name=part, keys_max=100, compress_above=256)
    call(http, f"POST /v1/kv:create_index?keyspace={part}", index="names", field="name")
    call(http, f"POST /v1/kv:create_index?keyspace={part}", index="ids", field="id", unique=True)
    call(http, f"PUT /v1/kv/user?keyspace={part}", name="bob")
    call(http, f"PUT /v1/kv/user?keyspace={part}&fence={part}={token}", name="ada", id=7)
    call(http, f"PUT /v1/kv/compressed?keyspace={part}", text="again " * 200)
    call(http, "POST /v1/keyspaces", name="dropped")
    call(http, "DELETE /v1/keyspaces/dropped")


def write_queues(http, part, token):
    path = f"/v1/queues/{part}"
    call(http, f"PUT {path}", deliveries_max=1)
    call(
        http,
        f"POST {path}/produce?fence={part}={token}",
        messages=[
            {"body": "long" * 1_000 * n, "key": "a", "headers": {"n": str(n)}, "id": str(n)}
            for n in range(3)
        ],
    )
    (dead,) = call(http, f"POST {path}/consume", limit=1)["messages"]
    call(http, f"POST {path}/nack", receipts=[dead["receipt"]])
    # The messages of this queue change with time, so they are loaded but not compared.
    call(http, f"PUT {path}-busy", partitions=2)
    call(
        http,
        f"POST {path}-busy/produce",
        messages=[
            {"body": "in flight", "priority": 3},
            {"body": "later", "delay": "1h", "ttl": "2h"},
        ],
    )
    assert call(http, f"POST {path}-busy/consume", lease="5m", wait="5s")["messages"]
    call(http, f"POST {path}-busy/append", writer="job", first=1, bodies=["appended"])


def write_tasks(http, part):
    """No worker has the label of the second task, so the run never ends and is never removed."""

    def take(number):
        taken = call(
            http,
            f"POST /v1/workers/{part}/take",
            instance=instance,
            number=number,
            limit=1,
            wait="5s",
        )
        return taken["tasks"][0]["attempt"]

    instance = call(http, f"PUT /v1/workers/{part}", cpu=1, lease="5m", labels=[part])["instance"]
    call(
        http,
        f"POST /v1/runs/{part}/tasks",
        suite=part,
        shared="for all",
        retries=1,
        last=True,
        tasks=[
            {"name": "flaky", "payload": "a", "labels": [part]},
            {"name": "waiting", "labels": ["none"]},
            {"name": "returned", "labels": [part], "after": [1]},
        ],
    )
    for number, verdict in (1, "failed"), (2, "passed"):
        call(
            http,
            "POST /v1/attempts/report",
            results=[
                {"attempt": take(number), "verdict": verdict, "duration": "1s", "output": verdict}
            ],
        )
    call(http, "POST /v1/attempts/return", attempts=[take(3)], unfit=True, reason="no compiler")


def write_job(http, part):
    worker = f"/v1/stream-workers/{part}"
    call(http, f"POST /v1/jobs/{part}/submit", script="SELECT 1")
    (job,) = call(http, f"POST {worker}/take", slots=1, lease="5m")["jobs"]
    for number in 1, 2:
        call(
            http,
            f"POST {worker}/complete",
            job=part,
            token=job["token"],
            number=number,
            state=f"state {number}",
            rows=5,
            sources=[{"name": "orders", "rows": 5}],
        )
        call(http, f"POST /v1/jobs/{part}/savepoint")


def write_services(cluster, http, part):
    """Writes the kinds of records in docs/formats, and returns a fencing token."""
    token = write_locks(http, part)
    write_keyspace(http, part, token)
    send(cluster.nodes[1].resp, f"KV.USE {part}", "SELECT 2", "RPUSH list a b")
    write_queues(http, part, token)
    write_tasks(http, part)
    write_job(http, part)
    call(http, f"PUT /v1/caches/{part}-cache", entries_max=7, backing="keyspace")
    http.put(f"/v1/caches/{part}-cache/page", content="cached").raise_for_status()
    call(http, f"PUT /v1/caches/{part}-backed", write_back="1s")
    call(http, "POST /v1/keyspaces", name=f"{part}-volatile", volatile=True)
    grants = [{"prefix": f"{part}/", "rights": ["read"]}]
    call(http, f"PUT /access/users/{part}", password="correct horse", grants=grants)
    call(http, "POST /access/tokens", name=part, grants=grants)
    return token


def fields(items, *names):
    return [[item[name] for name in names] for item in items]


def observe_part(cluster, http, part):
    def get(path):
        return call(http, f"GET /v1/{path}")

    port = cluster.nodes[1].resp
    items = call(http, f"POST /v1/kv:scan?keyspace={part}", limit=10)["items"]
    field_ttls = f"HPEXPIRETIME {part}hash FIELDS 2 0 1"
    return [
        fields(items, "key", "value"),
        b"user" in run(cluster, "kv", "find", "names", "ada", "--keyspace", part).stdout,
        send(port, field_ttls, "SELECT 5", field_ttls),
        send(port, f"KV.USE {part}", "SELECT 2", "LRANGE list 0 -1"),
        fields([get(f"keyspaces/{part}")], "keys_max", "compress_above"),
        *(
            fields(
                get(f"queues/{part}/messages?dead={dead}")["messages"],
                "id",
                "key",
                "body",
                "headers",
            )
            for dead in ("false", "true")
        ),
        get(f"caches/{part}-cache")["entries_max"],
        http.get(f"/v1/caches/{part}-cache/page").raise_for_status().text,
        get(f"jobs/{part}")["script"],
    ]


def observe(cluster):
    """Returns the data that every restore keeps."""
    port = cluster.nodes[1].resp
    data = everything(port)
    data["script"] = send(port, ("EVALSHA", hashlib.sha1(SCRIPT).hexdigest(), 0))
    with http_to(cluster) as http:
        for kind in "users", "tokens":
            data[kind] = fields(call(http, f"GET /access/{kind}")[kind], "name")
        return data | {part: observe_part(cluster, http, part) for part in PARTS}


def observe_installed(cluster):
    """Returns the data that a restore keeps only if it installs the images of the groups."""
    with http_to(cluster) as http:
        return {
            part: [
                fields(
                    call(http, f"POST /v1/kv:scan?keyspace={part}", limit=10)["items"], "version"
                ),
                fields(
                    call(http, f"GET /v1/runs/{part}/tasks?details=true&limit=2")["tasks"],
                    "name",
                    "state",
                    "verdict",
                ),
                fields(call(http, f"GET /v1/suites/{part}/tests")["tests"], "name"),
                *(
                    call(http, f"GET /v1/jobs/{part}/state?savepoint={number}")["state"]
                    for number in (0, *call(http, f"GET /v1/jobs/{part}")["savepoints"])
                ),
            ]
            for part in PARTS
        }


def record(directory):
    """The early part of the data ends up in snapshots, and the late part in the log after them."""
    files = directory / "files"
    files.mkdir()
    with Cluster(directory / "cluster", count=1, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        # The files are years old from the start, so that the test does not change as time passes.
        machine.Machine(node, machine.build(directory)).set_clock_ahead(-3 * YEAR)
        with http_to(cluster.start()) as http, connect(node.resp).pubsub() as subscriber:
            for part in PARTS:
                subscriber.subscribe(part)
                write_keys(node.resp, part)
                token = write_services(cluster, http, part)
                catch_up(cluster, files / "archive")
        copied, installed = observe(cluster), observe_installed(cluster)
        node.pause()
        shutil.copytree(node.data, files / "data")  # as a crash would leave it
        (files / "data/clock").unlink()  # it is valid only until this machine reboots
        node.resume()
        assert run(cluster, "backup", str(files / "all.qb")).returncode == 0
    (files / "answers").write_text(pprint.pformat((copied, installed, token)))

    def without_owner(entry):
        entry.uname = entry.gname = ""
        return entry

    RECORDED.parent.mkdir(exist_ok=True)
    with tarfile.open(RECORDED, "x:xz") as archive:
        archive.add(files, ".", filter=without_owner)


@pytest.fixture
def files(tmp_path, request):
    shutil.unpack_archive(getattr(request, "param", RECORDED), tmp_path / "files")
    return tmp_path / "files"


def assert_has_the_data(cluster, files, is_copied=False):
    copied, installed, token = ast.literal_eval((files / "answers").read_text())
    assert_same(observe(cluster), copied)
    assert is_copied or observe_installed(cluster) == installed
    with http_to(cluster) as http:
        assert acquire(http, "late", "ada").json()["token"] >= token


def test_a_node_opens_a_data_directory_of_the_baseline_release(directory, files):
    with Cluster(directory, count=1, settings=SETTINGS, data={1: files / "data"}) as cluster:
        assert_has_the_data(cluster.start(), files)
        port = cluster.nodes[1].resp
        exported = run(cluster, "kv", "export", "--format", "resp")
        assert exported.returncode == 0 and b"earlyhash" in exported.stdout, exported.stderr
        assert cluster.nodes[1].status()["upgrade"] == "ready"
        count = send(port, "ONCE retried INCR visits")
        assert run(cluster, "cluster", "upgrade", "finalize").returncode == 0
        assert send(port, "ONCE retried INCR visits") == count
        assert send(port, "GETDEL visits") == [b"1"]
        cluster.nodes[1].kill()
        assert_has_the_data(cluster.start(), files)


@pytest.mark.parametrize("files", [AT_LEVEL_1], indirect=True, ids=["level 1"])
def test_a_node_refuses_a_directory_of_an_older_level_and_changes_nothing(directory, files):
    def contents():
        return {path: path.is_file() and path.read_bytes() for path in node.data.rglob("*")}

    with Cluster(directory, count=1, settings=SETTINGS, data={1: files / "data"}) as cluster:
        node = cluster.nodes[1]
        before = contents()
        node.start()
        assert node.process.wait(STOP_WITHIN) == 3
        assert "run release 0.4.0 on all nodes, then 'quorate cluster upgrade" in node.log_text()
        assert contents() == before


def test_an_archive_of_the_baseline_release_continues_across_an_upgrade(directory, files):
    with Cluster(f"{directory}/old", count=1, settings=SETTINGS, data={1: files / "data"}) as old:
        assert run(old.start(), "cluster", "upgrade", "finalize").returncode == 0
        send(old.nodes[1].resp, "SET newer value")
        assert "base:" not in catch_up(old, files / "archive", "--base-every", "36500d")
    with Cluster(f"{directory}/new", count=1) as new:
        done = run(new.start(), "restore", str(files / "archive"))
        assert done.returncode == 0, done
        assert send(new.nodes[1].resp, "GETDEL newer") == [b"value"]
        assert_has_the_data(new, files)


@SHAPES
@pytest.mark.parametrize("name", ["all.qb", "archive"])
@pytest.mark.parametrize("files", [RECORDED, AT_LEVEL_1], indirect=True, ids=lambda path: path.name)
def test_a_backup_of_the_baseline_release_is_restored(directory, files, name, shape):
    with Cluster(directory, count=1, settings=shape) as cluster:
        cluster.start()
        for command in ["backup", "verify"], ["restore"]:
            done = run(cluster, *command, str(files / name))
            assert done.returncode == 0, done
        assert_has_the_data(cluster, files, is_copied=bool(shape))
        assert cluster.nodes[1].status()["upgrade"] == "finalized", "the level must not fall"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        record(pathlib.Path(scratch))
