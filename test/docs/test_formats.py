# SPDX-License-Identifier: Apache-2.0
"""The documented format versions match the code, and the programs reject other versions."""

import pathlib
import random
import re
import socket
import struct
import subprocess

import pytest

from checksum import crc32c
from cluster import BINARY, STOP_WITHIN, Cluster

ROOT = pathlib.Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/formats/README.md"
ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")
CONSTANT = re.compile(r"constexpr (?:char|uint\d+_t) (k\w*(?:Version|Format|FormatLevel)) = (\d+);")
# The last versions of the development builds with format level 0. Their logs and snapshots have
# another meaning, so no later build may accept them.
OLD_DIRECTORY, OLD_BACKUP, OLD_HELLO = 15, 6, 7


def run(*words, **options):
    return subprocess.run(
        [BINARY, *map(str, words)],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        **options,
    )


def files_of(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture
def single(directory, keep):
    with Cluster(directory, count=1, settings={"storage.snapshot_log_bytes": "1MiB"}) as made:
        yield made.start()
        keep(made)


def refusal_of(node):
    """Returns the error of a node that must refuse to start and leave its snapshots unchanged."""
    before = files_of(node.data / "snapshots")
    node.start()
    assert node.process.wait(STOP_WITHIN) == 3, node.log_text()
    assert files_of(node.data / "snapshots") == before
    return "\n".join(node.log_text().splitlines()[-3:])


def test_the_formats_page_lists_each_format_version_in_the_code():
    listed = {
        ((PAGE.parent / path).resolve(), name, number)
        for number, name, path in re.findall(r"\| (\d+) \| \[(\w+)\]\((\S+)\) \|", PAGE.read_text())
    }
    found = {
        (path, name, number)
        for folder in ("src", "programs")
        for path in (ROOT / folder).rglob("*.[ch]*")
        if path.suffix in (".h", ".cc") and "_test" not in path.name
        for name, number in CONSTANT.findall(path.read_text())
    }
    assert listed == found


@pytest.mark.parametrize(
    "version, said", [(255, "by a newer version"), (OLD_DIRECTORY, "by an earlier build")]
)
def test_a_node_refuses_a_directory_of_another_version(single, version, said):
    node = single.nodes[1]
    node.stop()
    for name in ("identity", "identity.copy"):
        body = bytearray((node.data / name).read_bytes()[:-4])
        body[4] = version
        (node.data / name).write_bytes(body + crc32c(body))
    assert said in refusal_of(node)


def test_a_node_refuses_a_snapshot_of_a_later_version(single):
    node = single.nodes[1]
    client = node.client()

    def fill():
        client.put("/v1/kv/a", random.randbytes(256 << 10))
        return "" if list(node.data.glob("snapshots/snapshot-*[0-9]")) else "there is no snapshot"

    single.wait(fill)
    client.close()
    node.stop()
    for path in node.data.glob("snapshots/snapshot-*[0-9]"):
        data = bytearray(path.read_bytes())
        data[8] += 1
        data[4:8] = crc32c(data[8 : 40 + int.from_bytes(data[12:16], "little")])
        path.write_bytes(data)
    assert "a snapshot has version 2, which this release does not know" in refusal_of(node)


@pytest.mark.parametrize("version", [OLD_HELLO, 0xFFFF])
def test_a_node_refuses_a_peer_of_another_version(single, version):
    node = single.nodes[1]
    hello = b"QRTE" + struct.pack("<HHQQII", version, 0, 0, 5, 2, 1)
    with socket.create_connection((node.host, node.raft), timeout=30) as peer:
        peer.sendall(hello + crc32c(hello))
        while peer.recv(4096):  # the node sends its hello, then closes
            pass
    single.wait(lambda: "" if "another version of the protocol" in node.log_text() else "no word")


@pytest.mark.parametrize("other", [OLD_BACKUP, 255])
def test_a_backup_or_an_archive_of_another_format_is_refused(single, tmp_path, other):
    at = ["--node", f"127.0.0.1:{single.nodes[1].http}"]
    old, new = tmp_path / "base-00000001.qb", tmp_path / "base-00000002.qb"
    assert run("backup", old, *at).returncode == 0
    data = bytearray(old.read_bytes())
    data[8] = other
    new.write_bytes(data)
    for words in (
        ["backup", "verify", new],
        ["restore", new],
        ["backup", "verify", tmp_path],
        ["restore", tmp_path],
        ["backup", "follow", tmp_path],
    ):
        done = run(*words, *at)
        assert done.returncode == 1, words
        assert f"{new} has format {other}, and this release reads format" in done.stderr, words


@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
def test_a_job_refuses_a_checkpoint_of_a_later_version(tmp_path):
    (tmp_path / "job.sql").write_text("""
      CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 3);
      CREATE TABLE copy (n BIGINT) WITH (connector = 'file', path = 'copy.json');
      INSERT INTO copy SELECT n FROM numbers;""")
    words = ["stream", "run", "--checkpoints", "state", "job.sql"]
    assert run(*words, cwd=tmp_path).returncode == 0
    for path, data in files_of(tmp_path / "state").items():
        if data:
            body = bytes([data[4] + 1]) + data[5:]
            path.write_bytes(crc32c(body) + body)
    done = run(*words, cwd=tmp_path)
    assert done.returncode != 0 and "written by another release" in done.stderr, done.stderr


def test_a_worker_refuses_a_journal_of_a_later_format(single, tmp_path):
    (tmp_path / "w").mkdir()
    (tmp_path / "w/journal").write_text("format 2\n")
    done = run(
        "worker", "--dir", tmp_path, "--name", "w", "--node", f"127.0.0.1:{single.nodes[1].http}"
    )
    assert done.returncode != 0 and "journal was written by a later release" in done.stderr


def test_saved_test_results_in_a_newer_format_are_refused(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "tests.txt").write_text("true\n")
    assert run("test", "commands", "tests.txt", cwd=tmp_path).returncode == 0
    for path in tmp_path.rglob("run-*.json"):
        path.write_text(path.read_text().replace('"format":1', '"format":2'))
    done = run("test", "results", cwd=tmp_path)
    assert done.returncode != 0 and "written by a later release" in done.stderr
