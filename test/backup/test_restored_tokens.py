# SPDX-License-Identifier: Apache-2.0
"""Tokens, fences and receipts after a restore, whose cluster has lower terms than the source."""

from backing_store import server
from backups import SHAPES, call, http_to, run
from cluster import Cluster
from waiting import wait_until

__all__ = ["server"]  # imported fixture


def raise_terms(cluster, count):
    for _ in range(count):
        cluster.nodes[1].kill()
        cluster.start()


def write_caches(http, store, value):
    for region in "plain", "later", "outside":
        assert http.put(f"/v1/caches/{region}/key", content=value).is_success, region
        assert http.get(f"/v1/caches/{region}/key").text == value
    assert store.client.get("key") == value.encode()
    wait_until(lambda: http.get("/v1/kv/key?keyspace=later.saved").text == value)


def take_tokens(http, name):
    """Returns the numbers that must increase."""
    lock = call(http, f"POST /v1/locks/{name}/acquire", owner="ada", lease="5m")
    call(http, f"PUT /v1/kv/guarded?fence=any={lock['token']}", value=name)
    permit = call(http, f"POST /v1/locks/{name}-pool/acquire", owner="ada", permits=1, limit=2)
    worker = call(http, f"PUT /v1/workers/{name}", lease="5m", labels=[name])
    call(http, f"POST /v1/runs/{name}/tasks", last=True, tasks=[{"name": "t", "labels": [name]}])
    (task,) = call(http, f"POST /v1/workers/{name}/take", number=1, wait="20s", **worker)["tasks"]
    call(
        http,
        "POST /v1/attempts/report",
        results=[{"attempt": task["attempt"], "verdict": "passed"}],
    )
    call(http, f"POST /v1/jobs/{name}/submit", script="SELECT 1")
    (job,) = call(http, f"POST /v1/stream-workers/{name}/take", slots=1, lease="5m")["jobs"]
    call(
        http,
        f"POST /v1/stream-workers/{name}/complete",
        job=name,
        token=job["token"],
        number=1,
        state="state",
    )
    return {
        "lock": lock["token"],
        "permit": permit["token"],
        "worker": worker["instance"],
        "attempt": int(task["attempt"].split("-")[2]),
        "job": job["token"],
    }


def take_receipt(http):
    call(http, "POST /v1/queues/orders/produce", messages=[{"body": "order"}])
    (message,) = call(http, "POST /v1/queues/orders/consume", lease="5m", wait="20s")["messages"]
    call(http, "POST /v1/queues/orders/ack", receipts=[message["receipt"]])
    return message["receipt"]


@SHAPES
def test_every_service_takes_writes_after_a_restore_from_higher_terms(
    directory, tmp_path, shape, server
):
    """The second restore is from a restored cluster. Each source continues after its backup."""
    tokens, receipts = [], []

    def write(cluster):
        name = f"round{len(tokens)}"
        with http_to(cluster) as http:
            write_caches(http, server, name)
            tokens.append(take_tokens(http, name))
            receipts.append(take_receipt(http))

    for number in range(3):
        with Cluster(f"{directory}/{number}", count=1, settings=shape if number else {}) as cluster:
            with http_to(cluster.start()) as http:
                if number == 0:
                    call(http, "PUT /v1/caches/plain", backing="none")
                    call(http, "PUT /v1/caches/later", write_back="10ms")
                    call(
                        http,
                        "PUT /v1/caches/outside",
                        backing="redis",
                        redis=f"redis://127.0.0.1:{server.port}",
                    )
                else:
                    assert run(cluster, "restore", tmp_path / f"{number - 1}.qb").returncode == 0
                    write(cluster)
            if number < 2:
                raise_terms(cluster, 3)
                write(cluster)
                assert run(cluster, "backup", tmp_path / f"{number}.qb").returncode == 0
                raise_terms(cluster, 1)
                write(cluster)
    for kind in tokens[0]:
        numbers = [each[kind] for each in tokens]
        assert numbers == sorted(set(numbers)) and numbers[-1] < 2**53, kind
    assert len(set(receipts)) == len(receipts)


def test_volatile_revisions_are_not_reused_after_a_restore_in_the_same_term(directory, tmp_path):
    with Cluster(directory, count=1) as cluster, http_to(cluster.start()) as http:
        call(http, "POST /v1/keyspaces", name="memory", volatile=True)
        assert run(cluster, "backup", tmp_path / "backup.qb").returncode == 0
        before = call(http, "PUT /v1/kv/key?keyspace=memory", value=1)["revision"]
        call(http, "DELETE /v1/keyspaces/memory")
        restored = run(cluster, "restore", tmp_path / "backup.qb")
        assert restored.returncode == 0 and b"key by key" not in restored.stderr
        assert call(http, "PUT /v1/kv/key?keyspace=memory", value=2)["revision"] > before
