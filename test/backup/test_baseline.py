# SPDX-License-Identifier: Apache-2.0
"""Every build opens the data directory, the backup and the archive that the baseline wrote.

An archive in testdata has those files, and what the baseline answered about its data. Record it
once, when the formats are frozen: run this file with QUORATE_BINARY set to the baseline's server.
"""
import ast
import hashlib
import pathlib
import pprint
import shutil
import sys
import tarfile
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
sys.path += [str(HERE.parent / folder) for folder in ("support", "redis", "docs")]

import pytest

import baseline
import machine
from cluster import Cluster
from test_archive import catch_up
from test_backup import SHAPES, acquire, http_to, run
from test_redis_moving import FAR, LIBRARY, assert_same, everything, send

RECORDED = HERE / "testdata/baseline.tar.xz"
SETTINGS = {"storage.segment_bytes": "1MiB"}
SCRIPT = b"return 7"
YEAR = 365 * 86_400

pytestmark = pytest.mark.skipif(not baseline.EXISTS, reason=baseline.SKIP_REASON)


def write_keys(port, part):
    commands = [("SCRIPT", "LOAD", SCRIPT), ("FUNCTION", "LOAD", "REPLACE", LIBRARY)]
    for db, size in (0, 3), (5, 700):  # the compact encodings, and those with rows
        words = [f"element {number}" for number in range(size)]
        numbered = [word for pair in enumerate(words) for word in pair]
        commands += [
            ("SELECT", db), ("SET", f"{part}text", "x" * size * 10, "PXAT", FAR),
            ("RPUSH", f"{part}list", *words), ("SADD", f"{part}set", *words),
            ("HSET", f"{part}hash", *numbered), ("ZADD", f"{part}zset", *numbered),
            ("PFADD", f"{part}visitors", *words), f"PEXPIREAT {part}list {FAR}",
            *(("XADD", f"{part}stream", f"{n + 1}-0", "f", word) for n, word in enumerate(words)),
            f"XGROUP CREATE {part}stream group 0",
            f"XREADGROUP GROUP group ada COUNT 2 STREAMS {part}stream >"]
    send(port, *commands)


def write_services(cluster, http, part):
    messages = [{"body": f"of a {n}", "key": "a", "headers": {"n": str(n)}} for n in range(3)]
    grant = {"prefix": f"{part}/", "rights": ["read"]}
    for method, path, body in [
            ("POST", "/v1/keyspaces", {"name": part, "keys_max": 100}),
            ("POST", f"/v1/kv:create_index?keyspace={part}", {"index": "names", "field": "name"}),
            ("PUT", f"/v1/kv/user?keyspace={part}", {"name": "bob"}),
            ("PUT", f"/v1/kv/user?keyspace={part}", {"name": "ada"}),
            ("PUT", f"/v1/queues/{part}", {"deliveries_max": 2}),
            ("POST", f"/v1/queues/{part}/produce", {"messages": messages}),
            ("PUT", f"/v1/caches/{part}", {"entries_max": 7}),
            ("POST", f"/v1/jobs/{part}/submit", {"script": "SELECT 1"}),
            ("PUT", f"/access/users/{part}", {"password": "correct horse", "grants": [grant]})]:
        response = http.request(method, path, json=body)
        assert response.is_success, response.text
    send(cluster.nodes[1].resp, f"KV.USE {part}", "SELECT 2", "RPUSH list a b")
    assert run(cluster, "runs", "submit", part, stdin=b"true\n").returncode == 0
    return acquire(http, part, "ada").json()["token"]


def observe(cluster):
    """Returns the data that every restore keeps, and the data that a restore keeps only if it
    installs the images of the groups."""
    def fields(items, *names):
        return [[item[name] for name in names] for item in items]

    port = cluster.nodes[1].resp
    copied, installed = everything(port), {}
    copied["script"] = send(port, ("EVALSHA", hashlib.sha1(SCRIPT).hexdigest(), 0))
    with http_to(cluster) as http:
        copied["users"] = fields(http.get("/access/users").json()["users"], "name")
        for part in "early", "late":
            items = http.post(f"/v1/kv:scan?keyspace={part}", json={}).json()["items"]
            found = run(cluster, "kv", "find", "names", "ada", "--keyspace", part).stdout
            messages = http.get(f"/v1/queues/{part}/messages").json()["messages"]
            copied[part] = [fields(items, "key", "value"), b"user" in found,
                            send(port, f"KV.USE {part}", "SELECT 2", "LRANGE list 0 -1"),
                            http.get(f"/v1/keyspaces/{part}").json()["keys_max"],
                            fields(messages, "id", "key", "body", "headers"),
                            http.get(f"/v1/caches/{part}").json()["entries_max"],
                            http.get(f"/v1/jobs/{part}").json()["script"]]
            installed[part] = [fields(items, "version"), http.get(f"/v1/runs/{part}").status_code]
    return copied, installed


def record(directory):
    """The early part of the data ends up in snapshots, and the late part in the log after them."""
    files = directory / "files"
    files.mkdir()
    with Cluster(directory / "cluster", count=1, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        # The files are years old from the start, so that the test does not change as time passes.
        machine.Machine(node, machine.build(directory)).set_clock_ahead(-3 * YEAR)
        with http_to(cluster.start()) as http:
            for part in "early", "late":
                write_keys(node.resp, part)
                token = write_services(cluster, http, part)
                catch_up(cluster, files / "archive")
        copied, installed = observe(cluster)
        node.pause()
        shutil.copytree(node.data, files / "data")  # as a crash would leave it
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
def files(tmp_path):
    shutil.unpack_archive(RECORDED, tmp_path / "files")
    return tmp_path / "files"


def assert_has_the_data(cluster, files, is_copied=False):
    copied, installed, token = ast.literal_eval((files / "answers").read_text())
    seen = observe(cluster)
    assert_same(seen[0], copied)
    assert is_copied or seen[1] == installed
    with http_to(cluster) as http:
        assert acquire(http, "late", "ada").json()["token"] >= token


def test_a_node_opens_a_data_directory_of_the_baseline_release(directory, files):
    with Cluster(directory, count=1, settings=SETTINGS, data={1: files / "data"}) as cluster:
        assert_has_the_data(cluster.start(), files)
        exported = run(cluster, "kv", "export", "--format", "resp")  # without the newer commands
        assert exported.returncode == 0 and b"earlyhash" in exported.stdout, exported.stderr
        assert run(cluster, "cluster", "upgrade", "finalize").returncode == 0
        cluster.nodes[1].kill()
        assert_has_the_data(cluster.start(), files)


@SHAPES
@pytest.mark.parametrize("name", ["all.qb", "archive"])
def test_a_backup_of_the_baseline_release_is_restored(directory, files, name, shape):
    with Cluster(directory, count=1, settings=shape) as cluster:
        cluster.start()
        for command in "verify", "restore":
            done = run(cluster, "backup", command, str(files / name))
            assert done.returncode == 0, done
        assert_has_the_data(cluster, files, is_copied=bool(shape))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        record(pathlib.Path(scratch))
