# SPDX-License-Identifier: Apache-2.0
"""Online backups and their restore into another cluster; export and import."""

import json
import os
import subprocess
import threading
import time

import pytest
import redis

from backups import SHAPES, acquire, contents, http_to, run
from cluster import BINARY, STEADY, Cluster
from proxy import Proxy
from spill import NO_SPILLING
from workers import nodes_of


def versions(cluster):
    with http_to(cluster) as http:
        items = http.post("/v1/kv:scan", json={"prefix": "k", "limit": 500}).json()["items"]
    return [(item["key"], item["version"]) for item in items]


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("source") / "cluster", settings=STEADY) as made:
        made.start()
        with http_to(made) as http:
            for begin in range(0, 20_000, 5_000):
                items = [
                    {"key": f"k{n}", "value": f"value {n}"} for n in range(begin, begin + 5_000)
                ]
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


@SHAPES
def test_a_backup_made_under_load_is_restored_into_another_cluster(
    source, directory, tmp_path, shape
):
    """Each key has a value from the start of the backup or later. Unchanged keys match exactly."""
    stop, tried = threading.Event(), {}

    def write():
        with http_to(source) as http:
            number = 0
            while not stop.is_set():
                key = f"busy{len(shape)}-{number % 500}"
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
    with Cluster(directory, count=1, settings=shape) as target:
        target.start()
        restored = run(target, "restore", path)
        assert restored.returncode == 0, restored.stderr
        assert (b"copied key by key" in restored.stderr) == bool(shape)
        assert shape or versions(target) == versions(source)
        before, after = contents(source), contents(target)
        quiet = {k: v for k, v in before.items() if not k.startswith("busy")}
        assert {k: v for k, v in after.items() if not k.startswith("busy")} == quiet
        assert all(
            int(value) <= tried[key]
            for key, (value, _) in after.items()
            if key.startswith(f"busy{len(shape)}-")
        )
        assert contents(target, "orders") == contents(source, "orders")
        said = json.loads(run(target, "keyspace", "info", "orders", "--json").stdout)
        assert said["keys_max"] == 100
        said = json.loads(run(target, "keyspace", "info", "full", "--json").stdout)
        assert (said["keys"], said["keys_max"]) == (5, 2), "a smaller quota deletes nothing"
        indexes = run(target, "kv", "indexes", "--keyspace", "orders", "--json").stdout
        index = json.loads(indexes)["indexes"][0]
        assert (index["index"], index["field"], index["unique"]) == ("names", "name", True)
        with http_to(target) as http:  # as after a restore that was interrupted
            assert http.put("/v1/keyspaces/orders", json={"keys_max": 0}).is_success
        again = run(target, "restore", path, "--keyspace", "orders", "--force")
        assert again.returncode == 0, again.stderr
        said = json.loads(run(target, "keyspace", "info", "orders", "--json").stdout)
        assert said["keys_max"] == 100


def fill_queue(http):
    """Creates messages in every state that a queue has. Returns a receipt that is in flight."""
    settings = {"lease": "10m", "deliveries_max": 2, "messages_max": 5, "dedup_window": "1h"}
    assert http.put("/v1/queues/jobs", json=settings).is_success
    dying = {"body_base64": "/wA=", "headers": {"type_base64": "/w==", "kind": "image"}}
    assert http.post("/v1/queues/jobs/produce", json={"messages": [dying]}).is_success
    for _ in range(2):
        taken = http.post("/v1/queues/jobs/consume", json={}).json()["messages"][0]
        assert http.post("/v1/queues/jobs/nack", json={"receipts": [taken["receipt"]]}).is_success
    messages = [{"body": f"of a {n}", "key": "a"} for n in range(3)]
    messages += [
        {"body": "urgent", "priority": 9, "id": "upload-1"},
        {"body": "later", "delay": "1h", "ttl": "2h"},
    ]
    assert http.post("/v1/queues/jobs/produce", json={"messages": messages}).is_success
    urgent = http.post("/v1/queues/jobs/consume", json={}).json()["messages"][0]
    assert urgent["body"] == "urgent"  # and it is in flight when the backup is made
    return urgent["receipt"]


def messages_in(http, dead=False):
    page = http.get("/v1/queues/jobs/messages", params={"limit": 100, "dead": dead}).json()
    kept = ("id", "key", "priority", "deliveries", "headers", "body", "body_base64")
    return [{name: message.get(name) for name in kept} for message in page["messages"]]


@SHAPES
def test_restored_queues_continue_from_their_saved_state(source, directory, tmp_path, shape):
    path = str(tmp_path / "queues.qb")
    with http_to(source) as http:
        receipt = fill_queue(http)
        try:
            assert run(source, "backup", path).returncode == 0
            before = http.get("/v1/queues/jobs").json()
            living, dead = messages_in(http), messages_in(http, dead=True)
        finally:
            for which in ("false", "true"):  # a queue with messages must not be dropped
                assert http.delete(f"/v1/queues/jobs/messages?dead={which}").is_success
            assert http.delete("/v1/queues/jobs").is_success
    with Cluster(directory, count=1, settings=shape) as target:
        target.start()
        restored = run(target, "restore", path)
        assert restored.returncode == 0, restored.stderr
        assert b", 1 queue, " in restored.stdout
        with http_to(target) as http:
            if not shape:  # the message is still in flight, and its consumer can nack it
                assert http.post("/v1/queues/jobs/nack", json={"receipts": [receipt]}).is_success
            after = http.get("/v1/queues/jobs").json()
            assert after["settings"] == before["settings"]
            assert (messages_in(http), messages_in(http, dead=True)) == (living, dead)
            assert (after["waiting"], after["delayed"], after["dead"]) == (4, 1, 1)
            again = {"messages": [{"body": "urgent", "id": "upload-1"}]}
            said = http.post("/v1/queues/jobs/produce", json=again).json()
            assert said == {"ids": [5], "known": 1}, "ids are remembered"
            full = http.post(
                "/v1/queues/jobs/produce", json={"messages": [{"body": "one too many"}]}
            )
            assert full.status_code == 429, "limits are back"
            taken = http.post("/v1/queues/jobs/consume", json={"limit": 10}).json()["messages"]
            assert [each["body"] for each in taken] == ["urgent", "of a 0"], "a key is in order"
            receipts = {"receipts": [each["receipt"] for each in taken]}
            assert http.post("/v1/queues/jobs/ack", json=receipts).is_success
            assert http.post(
                "/v1/queues/jobs/produce", json={"messages": [{"body": "new"}]}
            ).json()["ids"] == [7]
        refused = run(target, "restore", path)
        assert refused.returncode == 1 and b"not empty" in refused.stderr
        assert run(target, "restore", path, "--force", "--no-queues").returncode == 0


def fill_partitions(http, keys, each):
    """Fills a queue of three partitions with ordered keys, deduplication ids and a dead letter."""
    settings = {"partitions": 3, "dedup_window": "1h", "deliveries_max": 1}
    assert http.put("/v1/queues/split", json=settings).is_success
    assert http.post("/v1/queues/split/produce", json={"messages": [{"body": "dies"}]}).is_success
    taken = http.post("/v1/queues/split/consume", json={}).json()["messages"][0]
    assert http.post("/v1/queues/split/nack", json={"receipts": [taken["receipt"]]}).is_success
    messages = [
        {"body": f"{key} {number} " + "x" * 200, "key": f"k{key}", "id": f"{key}-{number}"}
        for number in range(each)
        for key in range(keys)
    ]
    assert http.post("/v1/queues/split/produce", json={"messages": messages}).is_success
    return messages


@pytest.mark.parametrize("groups", [4, 2])
def test_a_queue_can_be_restored_into_fewer_partitions(source, directory, tmp_path, groups):
    path, keys, each = str(tmp_path / "split.qb"), 20, 10
    with http_to(source) as http:
        messages = fill_partitions(http, keys, each)
        try:
            assert run(source, "backup", path).returncode == 0
            ids = [
                one["id"]
                for one in http.get("/v1/queues/split/messages?limit=1000").json()["messages"]
            ]
        finally:
            for which in ("false", "true"):
                assert http.delete(f"/v1/queues/split/messages?dead={which}").is_success
            assert http.delete("/v1/queues/split").is_success
    with Cluster(
        directory, count=1, settings={"cluster.groups": groups, "cluster.partitions": groups}
    ) as target:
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
            while taken := http.post("/v1/queues/split/consume", json={"limit": 50}).json()[
                "messages"
            ]:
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
    for content in (bytes(damaged), whole[:-20], whole[: len(whole) // 2], b""):
        path.write_bytes(content)
        assert run(source, "backup", "verify", str(path)).returncode == 1
    path.write_bytes(damaged)
    with Cluster(directory, count=1) as target:
        target.start()
        assert run(target, "restore", str(path)).returncode == 1
        assert not contents(target)


def test_keys_round_trip_through_export_and_import(source, directory, tmp_path):
    path = tmp_path / "keys.jsonl"
    assert run(source, "kv", "export", str(path), "--prefix", "k1").returncode == 0
    assert path.stat().st_mode & 0o777 == 0o600
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    assert sorted(line["key"] for line in lines) == sorted(
        f"k{n}" for n in range(20_000) if str(n).startswith("1")
    )
    everything = run(source, "kv", "export").stdout
    with Cluster(directory, count=1) as target:
        target.start()
        done = run(target, "kv", "import", "-", stdin=everything)
        assert done.returncode == 0, done.stderr
        assert contents(target) == contents(source)
        wrong = run(target, "kv", "import", "-", stdin=b'{"key":"a","value":"1"}\n{}\n')
        assert wrong.returncode == 2 and b"line 2" in wrong.stderr
        for line, why in [
            (b'{"key":"b","value":"1","tttl":"1h"}', b"unknown field 'tttl'"),
            (b'{"key":"b","value":1}', b"'value' must be a string"),
            (b'{"key":"b","value":"1","expires_at_ms":"5"}', b"a positive integer"),
            (b'{"key":"a","gone":false}', b"'gone' must be true"),
            (b'{"key":"a","value":"1","gone":true}', b"only one of"),
            (b'{"key":"b"}', b"has no value"),
            (b'{"value":"1"}', b"needs a key"),
            (b'["b"]', b"not a JSON object"),
        ]:
            wrong = run(target, "kv", "import", "-", stdin=b'{"key":"a","value":"1"}\n\n' + line)
            assert wrong.returncode == 2 and b"line 3: " in wrong.stderr and why in wrong.stderr
        assert run(target, "kv", "get", "b").returncode == 1
        done = run(target, "kv", "import", "-", stdin=b'{"key":"b","value":"1","ttl":"1h"}\n')
        assert done.returncode == 0, done.stderr
        left = json.loads(run(target, "kv", "ttl", "b", "--json").stdout)["ttl_ms"]
        assert 3_500_000 < left <= 3_600_000


def test_a_backup_goes_through_pipes_but_not_to_a_url(source, directory, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for command in "backup create", "backup follow", "backup verify", "restore":
        done = run(source, *command.split(), "s3://bucket/monday.qb")
        assert done.returncode == 2 and b"not a local path" in done.stderr, done
    assert run(source, "backup", "follow", "-").returncode == 2
    backup = run(source, "backup", "-")
    assert backup.returncode == 0 and backup.stderr.startswith(b"ok, "), backup.stderr
    assert len(backup.stdout) < sum(len(k) + len(v) for k, (v, _) in contents(source).items())
    assert run(source, "backup", "verify", "-", stdin=backup.stdout).returncode == 0
    os.mkfifo("pipe")
    with subprocess.Popen([BINARY, "backup", "verify", "pipe"]) as reader:
        assert run(source, "backup", "create", "pipe").returncode == 0
    assert reader.returncode == 0 and os.listdir() == ["pipe"]
    with Cluster(directory, count=1) as target:
        assert run(target.start(), "restore", "-", stdin=backup.stdout[:-1]).returncode == 1
        assert not contents(target)
        done = run(target, "restore", "-", stdin=backup.stdout)
        assert done.returncode == 0 and contents(target) == contents(source), done


@SHAPES
def test_fencing_tokens_keep_increasing_after_a_restore(directory, tmp_path, shape):
    """That includes the tokens of a cluster that was restored from the same backup before."""
    path, tokens = str(tmp_path / "locks.qb"), []
    for number in range(3):
        with Cluster(f"{directory}/{number}", count=1, settings=shape if number else {}) as cluster:
            with http_to(cluster.start()) as http:
                if number == 0:
                    tokens.append(acquire(http, "held", "ada").json()["token"])
                    assert run(cluster, "runs", "submit", "night", stdin=b"true\n").returncode == 0
                    assert run(cluster, "backup", path).returncode == 0
                else:
                    assert run(cluster, "restore", path).returncode == 0
                if not shape:
                    assert not acquire(http, "held", "bob").is_success
                    assert http.get("/v1/runs/night").is_success
                tokens += [acquire(http, f"l{each}", "eve").json()["token"] for each in range(3)]
    assert tokens == sorted(set(tokens)) and tokens[-1] < 2**53


def test_a_restore_survives_the_loss_of_a_node_and_every_replica_gets_it(
    source, directory, tmp_path
):
    path = str(tmp_path / "all.qb")
    assert run(source, "backup", path).returncode == 0
    with Cluster(directory) as target:
        victim = target.start().leader()
        with http_to(target) as http:
            assert http.get("/v1/caches/default/k1").status_code == 404
        killer = threading.Timer(0.05, victim.kill)
        killer.start()
        done = run(target, "restore", path)
        killer.join()
        assert done.returncode == 0, done
        victim.start()
        target.wait_caught_up()
        with http_to(target) as http:
            assert http.get("/v1/caches/default/k1").content == b"value 1"
        for node in target.running():
            node.kill()
        assert contents(target.start()) == contents(source)


def test_a_write_during_a_restore_is_not_lost(directory):
    def step(name, **more):
        return http.post(f"/cluster/restore/{name}", params={"restore": 7, "group": group}, **more)

    with Cluster(directory, count=1) as cluster, http_to(cluster.start()) as http:
        group = http.delete("/v1/kv/a").headers["Quorate-Group"]
        assert step("begin").is_success
        assert http.put("/v1/kv/a", content=b"1").is_success
        assert step("commit").json()["error"]["code"] == "already_exists"
        assert http.get("/v1/kv/a").content == b"1"


def test_a_backup_that_does_not_fit_into_memory_changes_nothing(directory, tmp_path):
    path = str(tmp_path / "large.qb")
    with Cluster(f"{directory}/large", count=1) as large, http_to(large.start()) as http:
        for number in range(96):
            assert http.put(f"/v1/kv/{number}", content=os.urandom(1 << 20)).is_success
        assert run(large, "backup", path).returncode == 0
    with Cluster(f"{directory}/small", 1, {**NO_SPILLING, "memory.state_max": "16MiB"}) as small:
        done = run(small.start(), "restore", path)
        assert done.returncode == 1 and b"does not fit" in done.stderr, done
        assert not contents(small)
        # The node accepts writes as soon as it has measured its memory again.
        small.wait(lambda: "" if run(small, "kv", "put", "a", "1").returncode == 0 else "refused")


@pytest.mark.soak
def test_a_node_without_a_replica_forwards_a_backup_and_a_restore(directory, tmp_path):
    path, sparse = str(tmp_path / "all.qb"), {**STEADY, "cluster.replication": 1}
    items = [{"key": f"k{n}", "value": os.urandom(500).hex()} for n in range(8_000)]
    with Cluster(f"{directory}/source", settings=sparse) as cluster:
        with http_to(cluster.start()) as http:
            assert http.post("/v1/kv:put_many", json={"items": items}).is_success
            assert run(cluster, "backup", "follow", f"{tmp_path}/archive", "--once").returncode == 0
            assert http.post("/v1/kv:delete_range", json={"prefix": "k1"}).is_success
        assert run(cluster, "backup", "follow", f"{tmp_path}/archive", "--once").returncode == 0
        assert run(cluster, "backup", path).returncode == 0
        expected = contents(cluster)
    for number, backup in enumerate((path, f"{tmp_path}/archive")):
        with Cluster(f"{directory}/{number}", settings=sparse) as target:
            assert run(target.start(), "restore", backup).returncode == 0
            assert contents(target) == expected


def test_a_restore_wakes_blocked_clients_and_disconnects_subscribers(directory, tmp_path):
    path = str(tmp_path / "all.qb")
    with Cluster(directory, count=1, settings={"cluster.partitions": 1}) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=30, retry=None)
        client.rpush("jobs", "restored")
        assert run(cluster, "backup", path).returncode == 0
        client.mset({number: 1 for number in range(1_000)})
        client.flushall()
        subscriber, worker = (client.connection_pool.make_connection() for _ in range(2))
        subscriber.send_command("SUBSCRIBE", "news")
        subscriber.read_response(push_request=True)
        worker.send_command("BLPOP", "jobs", 0)
        cluster.wait(lambda: "" if client.info()["blocked_clients"] else "no client is blocked")
        assert run(cluster, "restore", path).returncode == 0
        assert client.blpop("other", 0.01) is None
        assert worker.read_response() == [b"jobs", b"restored"]
        with pytest.raises(redis.ConnectionError):  # so that it subscribes again
            subscriber.read_response()


def test_a_restore_of_one_keyspace_raises_the_fencing_tokens_too(source, directory, tmp_path):
    path = str(tmp_path / "all.qb")
    assert run(source, "backup", path).returncode == 0
    with Cluster(directory, count=1) as target, http_to(target.start()) as http:
        begun = time.time()
        assert run(target, "restore", path, "--keyspace", "orders").returncode == 0
        assert acquire(http, "any", "ada").json()["token"] > (begun - 60) * 1e6


def test_a_live_restore_handles_expiring_fields_and_new_keys(directory, tmp_path):
    path, count = str(tmp_path / "all.qb"), 4_000
    with Cluster(directory, count=1, settings={"cluster.partitions": 1}) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=30)
        with client.pipeline(transaction=False) as batch:
            for number in range(count):  # one hash expires in every millisecond
                batch.hset(f"h{number}", "f", 1).hpexpire(f"h{number}", number + 1, "f")
                batch.execute_command("SADD" if number % 2 else "SET", f"k{number}", "old")
            batch.execute()
        assert run(cluster, "backup", path).returncode == 0
        client.flushall()
        done = run(cluster, "restore", path, "--prefix", "h")
        assert b"could not be restored" not in done.stderr, done
        with subprocess.Popen(
            [BINARY, "restore", path, "--prefix", "k", "--json", "--node", nodes_of(cluster)],
            stdout=subprocess.PIPE,
        ) as restore:
            created = sum(client.setnx(f"k{n * 7 % count}", "new") for n in range(count))
            said = json.load(restore.stdout)
        assert (said["stored"], said["kept"]) == (count - created, created)


@pytest.mark.parametrize("options", [[], ["--prefix", "k"]], ids=["whole", "copied"])
def test_a_restore_does_not_count_expired_keys_as_stored(directory, tmp_path, options):
    path = str(tmp_path / "all.qb")
    with Cluster(directory, count=1, settings={"cluster.partitions": 1}) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=30)
        client.pipeline().set("k1", 1).sadd("k2", 1).set("k3", 1, ex=3).execute()
        client.pipeline().hset("k4", "f", 1).hexpire("k4", 3, "f").execute()
        assert run(cluster, "backup", path).returncode == 0
        cluster.wait(lambda: "" if client.dbsize() == 2 else "the keys have not expired")
        client.flushall()
        done = run(cluster, "restore", path, "--json", *options)
        # Expired fields are invisible at once, but their hash exists until the leader removes it.
        assert client.get("k3") is None and client.hget("k4", "f") is None
        cluster.wait(lambda: "the hash has not been removed" if b"k4" in client.keys() else "")
        assert json.loads(done.stdout)["stored"] == len(client.keys()) == 2, done
        assert json.loads(done.stdout)["expired"] == 2


def test_a_restore_with_shifted_ttls_keeps_a_maximal_field_expiry_unchanged(directory, tmp_path):
    path, latest = str(tmp_path / "all.qb"), 2**46 - 1
    with Cluster(directory, count=1, settings={"cluster.partitions": 1}) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=30)
        client.pipeline().hset("h", "f", 1).hpexpireat("h", latest, "f").execute()
        assert run(cluster, "backup", path).returncode == 0
        client.flushall()
        assert run(cluster, "restore", path, "--shift-ttls").returncode == 0
        assert client.hpexpiretime("h", "f") == [latest]


class Interfering(Proxy):
    """Calls `before(path, body)` for each request. Once that returns True, all are rejected."""

    def __init__(self, node, before):
        super().__init__(node)
        self.before = before

    def serve(self, client, body):
        self.works = self.works and not self.before(client.path, body)
        super().serve(client, body)

    def restore(self, *words):
        return subprocess.run(
            [BINARY, "restore", *words, "--node", self.address],
            capture_output=True,
            timeout=120,
            check=False,
        )


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_restore_fails_if_a_partly_restored_key_is_evicted(directory, tmp_path, is_cut_off):
    path, pushes = str(tmp_path / "all.qb"), []
    with Cluster(directory, count=1) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=30)
        client.rpush("list", *[b"x" * 100_000] * 40)
        assert run(cluster, "backup", path).returncode == 0
        client.flushall()

        def evict(_, body):
            if b"RPUSH" in body:
                pushes.append(body)
                if len(pushes) == 2:
                    client.flushall()
            return is_cut_off and len(pushes) == 3

        with Interfering(cluster.nodes[1], evict) as proxy:
            done = proxy.restore(path, "--prefix", "list")
        assert done.returncode != 0 and (is_cut_off or b"key was evicted" in done.stderr), done
        assert [client.ttl(key) > 0 for key in client.keys()] == [True] * is_cut_off


def test_a_restore_says_what_is_missing_or_incomplete(source, directory, tmp_path):
    path, commits = str(tmp_path / "all.qb"), []
    assert run(source, "backup", path).returncode == 0
    with Cluster(directory, count=1) as target:
        done = run(target.start(), "restore", path, "--keyspace", "orders", "--prefix", "k")
        assert b"create it first" in done.stderr, done

        def is_second_commit(route, _):
            commits.append("/commit" in route)
            return sum(commits) == 2

        with Interfering(target.nodes[1], is_second_commit) as proxy:
            done = proxy.restore(path)
        assert done.returncode == 4 and b"may have a part of the backup" in done.stderr, done


def test_a_slow_restore_shows_its_progress(source):
    with subprocess.Popen(
        [BINARY, "restore", "-", "--node", nodes_of(source)],
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as restore:
        restore.stdin.write(bytes(2_000_000))
        time.sleep(5.1)
        assert b"reading the backup: 2.0 MB\n" in restore.communicate()[1]


def test_a_misspelt_backup_subcommand_gets_a_suggestion_and_writes_no_file(
    source, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    done = run(source, "backup", "verfy")
    assert done.returncode == 2 and b"did you mean verify?" in done.stderr, done
    assert os.listdir() == []


@pytest.mark.soak
def test_a_restore_that_meets_the_memory_limit_leaves_no_temporary_key(directory, tmp_path):
    path = str(tmp_path / "all.qb")
    with Cluster(directory, 1, {**NO_SPILLING, "cluster.partitions": 1}) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=30)
        for _ in range(120):
            client.rpush("list", *(os.urandom(8_000) for _ in range(100)))
        assert run(cluster, "backup", path).returncode == 0
        client.config_set("maxmemory", "16mb")

        def wait_for_warning(is_shown):
            cluster.wait(
                lambda: (
                    ""
                    if is_shown == (b"memory limit" in run(cluster, "cluster", "status").stdout)
                    else "wrong status"
                )
            )

        wait_for_warning(True)
        client.flushall()
        wait_for_warning(False)
        done = run(cluster, "restore", path, "--prefix", "list", "--timeout", "2s")
        assert client.keys() == []
        assert done.returncode == 4 and b"the restore is incomplete" in done.stderr, done


def test_a_backup_starts_again_if_its_node_loses_the_snapshots(directory, tmp_path):
    requests = []

    def restart_once(path, _):
        if path.startswith("/cluster/backup/snapshot"):
            requests.append(path)
            if len(requests) == 1:
                cluster.nodes[1].kill()
                cluster.start()
        return False

    with Cluster(directory, count=1) as cluster:
        assert run(cluster.start(), "kv", "put", "key", "value").returncode == 0
        with Interfering(cluster.nodes[1], restart_once) as proxy:
            subprocess.run(
                [
                    BINARY,
                    "backup",
                    tmp_path / "all.qb",
                    "--node",
                    proxy.address,
                    "--timeout",
                    "60s",
                ],
                timeout=120,
                check=True,
            )
        assert len(requests) > 1
        assert run(cluster, "backup", "verify", tmp_path / "all.qb").returncode == 0


@pytest.mark.soak
def test_a_slow_backup_keeps_its_snapshots_on_all_nodes(directory):
    with Cluster(directory, settings={**STEADY, "cluster.replication": 1}) as cluster:
        with http_to(cluster.start()) as http:
            for number in range(160):
                assert http.put(f"/v1/kv/{number}", content=os.urandom(1 << 20)).is_success
        with subprocess.Popen(
            [BINARY, "backup", "-", "--node", nodes_of(cluster)], stdout=subprocess.PIPE
        ) as backup:
            for _ in range(620):  # the first group takes longer than the timeout of the nodes
                backup.stdout.read(32 << 10)
                time.sleep(1)
            backup.stdout.read()
        assert backup.returncode == 0
