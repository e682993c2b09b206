# SPDX-License-Identifier: Apache-2.0
"""Online backups and their restore into another cluster; export and import."""
import json
import os
import subprocess
import threading

import httpx
import pytest

from cluster import BINARY, STEADY, Cluster


def nodes_of(cluster):
    return ",".join(f"127.0.0.1:{n.http}" for n in cluster.nodes.values())


def run(cluster, *words, stdin=None):
    return subprocess.run([BINARY, *words, "--node", nodes_of(cluster)], input=stdin,
                          capture_output=True, timeout=120, check=False)


def http_to(cluster):
    node = cluster.running()[0]
    return httpx.Client(base_url=f"http://127.0.0.1:{node.http}", timeout=30)


def contents(cluster, keyspace="default"):
    """Returns every key with its value and whether it has a TTL, using the server's paged
    listing."""
    found, resume = {}, None
    with http_to(cluster) as http:
        while True:
            query = {"limit": 5_000, **({"resume": resume} if resume else {})}
            page = http.post(f"/v1/kv:scan?keyspace={keyspace}", json=query).json()
            for item in page["items"]:
                key = item.get("key") or item["key_base64"]
                value = item["value"] if "value" in item else item["value_base64"]
                found[key] = (value, item["expires_at_ms"] is None)
            resume = page.get("resume")
            if not resume:
                return found


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("source") / "cluster", settings=STEADY) as made:
        made.start()
        with http_to(made) as http:
            for begin in range(0, 20_000, 5_000):
                items = [{"key": f"k{n}", "value": f"value {n}"}
                         for n in range(begin, begin + 5_000)]
                assert http.post("/v1/kv:put_many", json={"items": items}).status_code == 200
            http.put("/v1/kv/%FF%00", content=b"\xfe")
            http.put("/v1/kv/ends?ttl=1h", content=b"x")
            http.post("/v1/keyspaces", json={"name": "orders", "keys_max": 100})
            http.put("/v1/kv/k1?keyspace=orders", content=b"of orders")
            full = {"items": [{"key": f"f{n}", "value": "1"} for n in range(5)]}
            http.post("/v1/keyspaces", json={"name": "full"})
            assert http.post("/v1/kv:put_many?keyspace=full", json=full).is_success
            assert http.put("/v1/keyspaces/full", json={"keys_max": 2}).is_success
            declared = {"index": "names", "field": "name", "unique": True}
            assert http.post("/v1/kv:create_index?keyspace=orders", json=declared).is_success
        yield made


def test_a_backup_made_under_load_is_restored_into_another_cluster(source, directory, tmp_path):
    """Each key has a value from the start of the backup or later. Unchanged keys match exactly."""
    stop, tried = threading.Event(), {}

    def write():
        with http_to(source) as http:
            number = 0
            while not stop.is_set():
                key = f"busy{number % 500}"
                tried[key] = number
                assert http.put(f"/v1/kv/{key}", content=str(number)).status_code == 200
                number += 1
    writer = threading.Thread(target=write)
    writer.start()
    path = str(tmp_path / "all.qb")
    try:
        done = run(source, "backup", path)
    finally:
        stop.set()
        writer.join()
    assert done.returncode == 0, done.stderr
    assert run(source, "backup", "verify", path).returncode == 0
    refused = run(source, "restore", path)
    assert refused.returncode == 1 and b"not empty" in refused.stderr
    with Cluster(directory, count=1) as target:
        target.start()
        restored = run(target, "restore", path)
        assert restored.returncode == 0, restored.stderr
        before, after = contents(source), contents(target)
        quiet = {k: v for k, v in before.items() if not k.startswith("busy")}
        assert {k: v for k, v in after.items() if not k.startswith("busy")} == quiet
        assert all(int(value) <= tried[key] for key, (value, _) in after.items()
                   if key.startswith("busy"))
        assert contents(target, "orders") == contents(source, "orders")
        said = json.loads(run(target, "keyspace", "status", "orders", "--json").stdout)
        assert said["keys_max"] == 100
        said = json.loads(run(target, "keyspace", "status", "full", "--json").stdout)
        assert (said["keys"], said["keys_max"]) == (5, 2), "a smaller quota deletes nothing"
        indexes = run(target, "kv", "indexes", "--keyspace", "orders", "--json").stdout
        index = json.loads(indexes)["indexes"][0]
        assert (index["index"], index["field"], index["unique"]) == ("names", "name", True)
        with http_to(target) as http:  # as after a restore that was interrupted
            assert http.put("/v1/keyspaces/orders", json={"keys_max": 0}).is_success
        again = run(target, "restore", path, "--keyspace", "orders", "--force")
        assert again.returncode == 0, again.stderr
        said = json.loads(run(target, "keyspace", "status", "orders", "--json").stdout)
        assert said["keys_max"] == 100


def fill_queue(http):
    """Creates messages in every state that a queue has."""
    settings = {"lease": "10m", "deliveries_max": 2, "messages_max": 5, "dedup_window": "1h"}
    assert http.put("/v1/queues/jobs", json=settings).is_success
    dying = {"body_base64": "/wA=", "headers": {"type_base64": "/w==", "kind": "image"}}
    assert http.post("/v1/queues/jobs/produce", json={"messages": [dying]}).is_success
    for _ in range(2):
        taken = http.post("/v1/queues/jobs/consume", json={}).json()["messages"][0]
        assert http.post("/v1/queues/jobs/nack",
                         json={"receipts": [taken["receipt"]]}).is_success
    messages = [{"body": f"of a {n}", "key": "a"} for n in range(3)]
    messages += [{"body": "urgent", "priority": 9, "id": "upload-1"},
                 {"body": "later", "delay": "1h", "ttl": "2h"}]
    assert http.post("/v1/queues/jobs/produce", json={"messages": messages}).is_success
    urgent = http.post("/v1/queues/jobs/consume", json={}).json()["messages"][0]
    assert urgent["body"] == "urgent"  # and it is in flight when the backup is made


def messages_in(http, dead=False):
    page = http.get("/v1/queues/jobs/messages", params={"limit": 100, "dead": dead}).json()
    kept = ("id", "key", "priority", "deliveries", "headers", "body", "body_base64")
    return [{name: message.get(name) for name in kept} for message in page["messages"]]


def test_queues_go_on_where_they_were(source, directory, tmp_path):
    path = str(tmp_path / "queues.qb")
    with http_to(source) as http:
        fill_queue(http)
        try:
            said = run(source, "backup", path)
            assert b", 1 queue with 6 messages in " in said.stdout, said
            said = run(source, "backup", "verify", path, "--json")
            assert json.loads(said.stdout)["messages"] == 6
            before = http.get("/v1/queues/jobs").json()
            living, dead = messages_in(http), messages_in(http, dead=True)
        finally:
            for which in ("false", "true"):  # a queue with messages must not be dropped
                assert http.delete(f"/v1/queues/jobs/messages?dead={which}").is_success
            assert http.delete("/v1/queues/jobs").is_success
    with Cluster(directory, count=1) as target:
        target.start()
        restored = run(target, "restore", path)
        assert restored.returncode == 0, restored.stderr
        assert b", 1 queue with 6 messages\n" in restored.stdout
        with http_to(target) as http:
            after = http.get("/v1/queues/jobs").json()
            assert after["settings"] == before["settings"]
            assert (messages_in(http), messages_in(http, dead=True)) == (living, dead)
            assert (after["waiting"], after["delayed"], after["dead"]) == (4, 1, 1)
            again = {"messages": [{"body": "urgent", "id": "upload-1"}]}
            said = http.post("/v1/queues/jobs/produce", json=again).json()
            assert said == {"ids": [5], "known": 1}, "ids are remembered"
            full = http.post("/v1/queues/jobs/messages", content=b"one too many")
            assert full.status_code == 429, "limits are back"
            taken = http.post("/v1/queues/jobs/consume", json={"limit": 10}).json()["messages"]
            assert [each["body"] for each in taken] == ["urgent", "of a 0"], "a key is in order"
            receipts = {"receipts": [each["receipt"] for each in taken]}
            assert http.post("/v1/queues/jobs/ack", json=receipts).is_success
            assert http.post("/v1/queues/jobs/messages", content=b"new").json()["ids"] == [7]
        refused = run(target, "restore", path)
        assert refused.returncode == 1 and b"not empty" in refused.stderr
        assert run(target, "restore", path, "--force", "--no-queues").returncode == 0


def fill_partitions(http, keys, each):
    """Fills a queue of three partitions with ordered keys, deduplication ids and a dead letter."""
    settings = {"partitions": 3, "dedup_window": "1h", "deliveries_max": 1}
    assert http.put("/v1/queues/split", json=settings).is_success
    assert http.post("/v1/queues/split/messages", content=b"dies").is_success
    taken = http.post("/v1/queues/split/consume", json={}).json()["messages"][0]
    assert http.post("/v1/queues/split/nack", json={"receipts": [taken["receipt"]]}).is_success
    messages = [{"body": f"{key} {number} " + "x" * 200, "key": f"k{key}", "id": f"{key}-{number}"}
                for number in range(each) for key in range(keys)]
    assert http.post("/v1/queues/split/produce", json={"messages": messages}).is_success
    return messages


@pytest.mark.parametrize("groups", [4, 2])
def test_a_queue_in_partitions_comes_back_also_into_fewer(source, directory, tmp_path, groups):
    path, keys, each = str(tmp_path / "split.qb"), 20, 10
    with http_to(source) as http:
        messages = fill_partitions(http, keys, each)
        try:
            said = run(source, "backup", path)
            assert f", 1 queue with {keys * each + 1} messages in ".encode() in said.stdout, said
            ids = [one["id"] for one in http.get("/v1/queues/split/messages?limit=1000")
                   .json()["messages"]]
        finally:
            for which in ("false", "true"):
                assert http.delete(f"/v1/queues/split/messages?dead={which}").is_success
            assert http.delete("/v1/queues/split").is_success
    with Cluster(directory, count=1, settings={"cluster.groups": groups,
                                               "cluster.partitions": groups}) as target:
        target.start()
        restored = run(target, "restore", path)
        assert restored.returncode == 0, restored.stderr
        with http_to(target) as http:
            queue = http.get("/v1/queues/split").json()
            assert queue["settings"]["partitions"] == min(3, groups)
            assert (queue["waiting"], queue["dead"]) == (keys * each, 1)
            if groups >= 3:
                now = http.get("/v1/queues/split/messages?limit=1000").json()["messages"]
                assert [one["id"] for one in now] == ids, "messages keep their numbers"
            said = http.post("/v1/queues/split/produce", json={"messages": messages}).json()
            assert said["known"] == len(messages), "ids are remembered"
            seen = {key: [] for key in range(keys)}
            while taken := http.post("/v1/queues/split/consume",
                                     json={"limit": 50}).json()["messages"]:
                for message in taken:
                    key, number, _ = message["body"].split()
                    seen[int(key)].append(int(number))
                receipts = {"receipts": [message["receipt"] for message in taken]}
                assert http.post("/v1/queues/split/ack", json=receipts).is_success
            assert all(numbers == list(range(each)) for numbers in seen.values()), seen


def test_a_damaged_backup_is_not_restored_at_all(source, directory, tmp_path):
    path = tmp_path / "damaged.qb"
    assert run(source, "backup", str(path)).returncode == 0
    whole = path.read_bytes()
    damaged = bytearray(whole)
    damaged[len(whole) // 2] ^= 1
    for content in (bytes(damaged), whole[:-20], whole[:len(whole) // 2], b""):
        path.write_bytes(content)
        assert run(source, "backup", "verify", str(path)).returncode == 1
    path.write_bytes(damaged)
    with Cluster(directory, count=1) as target:
        target.start()
        assert run(target, "restore", str(path)).returncode == 1
        assert not contents(target)


def test_export_and_import_are_each_other_turned_round(source, directory, tmp_path):
    path = tmp_path / "keys.jsonl"
    assert run(source, "kv", "export", str(path), "--prefix", "k1").returncode == 0
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    assert sorted(line["key"] for line in lines) == sorted(
        f"k{n}" for n in range(20_000) if str(n).startswith("1"))
    everything = run(source, "kv", "export").stdout
    with Cluster(directory, count=1) as target:
        target.start()
        done = run(target, "kv", "import", "-", stdin=everything)
        assert done.returncode == 0, done.stderr
        assert contents(target) == contents(source)
        wrong = run(target, "kv", "import", "-", stdin=b'{"key":"a","value":"1"}\n{}\n')
        assert wrong.returncode == 2 and b"line 2" in wrong.stderr
        for line, why in [(b'{"key":"b","value":"1","tttl":"1h"}', b"unknown field 'tttl'"),
                          (b'{"key":"b","value":1}', b"'value' must be a string"),
                          (b'{"key":"b","value":"1","expires_at_ms":"5"}', b"a positive integer"),
                          (b'{"key":"a","gone":false}', b"'gone' must be true"),
                          (b'{"key":"a","value":"1","gone":true}', b"only one of"),
                          (b'{"key":"b"}', b"has no value"),
                          (b'{"value":"1"}', b"needs a key"),
                          (b'["b"]', b"not a JSON object")]:
            wrong = run(target, "kv", "import", "-", stdin=b'{"key":"a","value":"1"}\n\n' + line)
            assert wrong.returncode == 2 and b"line 3: " in wrong.stderr and why in wrong.stderr
        assert run(target, "kv", "get", "b").returncode == 1
        done = run(target, "kv", "import", "-", stdin=b'{"key":"b","value":"1","ttl":"1h"}\n')
        assert done.returncode == 0, done.stderr
        left = json.loads(run(target, "kv", "ttl", "b", "--json").stdout)["ttl_ms"]
        assert 3_500_000 < left <= 3_600_000


def test_a_backup_refuses_what_is_not_a_local_file(source, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for command in "create", "follow", "verify", "restore":
        for target in "-", "s3://bucket/monday.qb":
            done = run(source, "backup", command, target, *["--once"][:command == "follow"])
            assert done.returncode == 2 and b"not a local path" in done.stderr, done
    os.mkfifo("pipe")
    done = run(source, "backup", "create", "pipe")
    assert done.returncode == 1 and b"not a regular file" in done.stderr, done
    assert os.listdir() == ["pipe"] and (tmp_path / "pipe").is_fifo()
