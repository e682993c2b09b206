# SPDX-License-Identifier: Apache-2.0
"""Tests the routes of the five original systems (src/compat), each time at several nodes."""

import concurrent.futures
import datetime
import json
import os
import pathlib
import pickle
import subprocess
import time

import httpx
import pytest
import redis

from cluster import STEADY, Cluster
from waiting import wait_until
from workers import Worker

ROOT = pathlib.Path(__file__).resolve().parents[2]
VALUES = [
    "1.50",
    "123456789012345678901234567890",
    "null",
    "false",
    "[]",
    '"12"',
    '""',
    r'{"value": [1, {"a": "},\":\\"}], "b": "é"}',
]


def connect(node, **options):
    return httpx.Client(base_url=f"http://127.0.0.1:{node.http}", timeout=60, **options)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    settings = {**STEADY, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("compat") / "cluster", settings=settings) as made:
        yield made.start().wait_settled()


@pytest.fixture(scope="module")
def nodes(shared):
    """Clients for the leader of the keys, and for its two followers."""
    clients = [connect(node) for node in (shared.leader(), *shared.followers())]
    yield clients
    for client in clients:
        client.close()


def ok(response):
    assert response.status_code == 200, response.text
    return response.json()


def post(client, path, **fields):
    return ok(client.post(path, json=fields))


# ---- routes of several systems ------------------------------------------------------------------


@pytest.mark.parametrize("value", VALUES)
def test_a_value_or_message_comes_back_as_the_json_that_was_sent(nodes, value):
    def send(method, path, fields):
        ok(nodes[1].request(method, path, content=f" {{{fields}\n{value} }} "))

    send("PUT", "/api/v1/kv/json", r'"v\u0061lue" :')
    assert f'"value":{value}}}' in nodes[2].get("/api/v1/kv/json").text
    send("POST", "/api/cache/put", '"key":"b:,","value":')
    assert f'"value":{value},' in nodes[2].get("/api/cache/get/b:,").text
    send("POST", "/cache", '"key":"c:,","value":')
    assert f'"value":{value},' in nodes[2].get("/cache/c:,").text
    send("POST", "/api/queue/enqueue", '"queue_name":"json-b","message":')
    dequeued = nodes[2].post("/api/queue/dequeue", json={"queue_name": "json-b"})
    assert f'"payload":{value},' in dequeued.text
    send("POST", "/queue/produce", '"queue_name":"json-c","message":')
    assert f'"message":{value}}}' in nodes[2].get("/queue/consume/json-c").text


def test_the_status_routes_show_the_meta_group_and_respond_without_a_quorum(cluster):
    def roles():
        statuses = [ok(connect(node).get("/api/status")) for node in cluster.running()]
        leaders = [each["node_id"] for each in statuses if each["role"] == "LEADER"]
        views = {(each["current_leader"], each["term"]) for each in statuses}
        return len(views) == 1 and leaders == [min(views)[0]] and min(views)

    leader, term = wait_until(roles)
    assert leader == f"node-{cluster.leader(group=0).number}"
    health = ok(connect(cluster.leader(group=0)).get("/health"))
    assert (health["node_id"], health["role"], health["term"]) == (leader, "leader", term)
    assert abs(health["timestamp"] - time.time()) < 600
    cluster.leader(group=0).kill()
    wait_until(lambda: (seen := roles()) and seen[0] != leader and seen[1] > term)
    cluster.running()[0].kill()
    alone = connect(cluster.running()[0])
    wait_until(lambda: ok(alone.get("/health"))["status"] == "degraded")
    assert ok(alone.get("/api/v1/health"))["status"] == "degraded"
    wait_until(lambda: ok(alone.get("/api/status"))["current_leader"] is None)
    assert ok(alone.get("/status"))["status"] == "running" and ok(alone.get("/cluster/metrics"))


def test_every_route_checks_the_rights_of_a_token_or_api_key(directory, tmp_path):
    root = "qt_" + "r" * 40
    (tmp_path / "token").write_text(root)
    (tmp_path / "token").chmod(0o600)
    settings = {**STEADY, "access.control": True, "access.root_token_file": str(tmp_path / "token")}
    with Cluster(directory, count=1, settings=settings) as single:
        node = single.nodes[1]
        node.start()
        wait_until(node.ready)
        admin = connect(node, headers={"X-API-Key": root})
        ok(admin.put("/access/users/nobody", json={"password": "no rights at all", "grants": []}))
        strangers = connect(node), connect(node, headers={"X-API-Key": root + "x"})
        nobody = connect(node, auth=("nobody", "no rights at all"))
        allowed = set()
        for path, methods in ok(admin.get("/openapi.json"))["paths"].items():
            for method, route in methods.items():
                if not route["tags"][0].startswith("Compatibility"):
                    continue
                url = path.replace("{", "").replace("}", "")
                bodies = route.get("requestBody", {}).get("content", {}).values()
                example = next((each["example"] for each in bodies), None)
                body = example if isinstance(example, (str, type(None))) else json.dumps(example)
                expected = 200 if path.endswith("/health") else 401
                for client in strangers:
                    assert client.request(method, url, content=body).status_code == expected, path
                if nobody.request(method, url, content=body).status_code != 403:
                    allowed.add(path)
        assert allowed == {"/health", "/api/v1/health", "/api/status", "/status"}
        assert set(ok(nobody.get("/status"))) == {"status", "version", "uptime"}


# ---- Concord -------------------------------------------------------------------------------------


def test_concord_stores_values_with_ttls(nodes):
    one, two, three = nodes
    assert ok(one.put("/api/v1/kv/a:1", json={"value": {"n": 1}, "ttl": 3000})) == {"status": "ok"}
    assert ok(two.get("/api/v1/kv/a:1")) == {"status": "ok", "data": {"value": {"n": 1}}}
    assert 2000 < ok(two.get("/api/v1/kv/a:1?with_ttl=true"))["data"]["ttl"] <= 3001
    post(three, "/api/v1/kv/a:1/touch", ttl=9000)
    assert 8000 < ok(two.get("/api/v1/kv/a:1/ttl"))["data"]["ttl"] <= 9001
    ok(one.put("/api/v1/kv/a:1", json={"value": 2}))
    assert ok(two.get("/api/v1/kv/a:1/ttl"))["data"] == {"ttl": None}
    ok(three.delete("/api/v1/kv/a:1"))
    for missing in (one.get("/api/v1/kv/a:1"), one.post("/api/v1/kv/a:1/touch", json={"ttl": 1})):
        assert (missing.status_code, missing.json()["status"]) == (404, "error")
    for body in ({}, {"value": 1, "ttl": 0}, {"value": 1, "tll": 5}):
        assert one.put("/api/v1/kv/a:1", json=body).status_code == 400, body
    status = ok(three.get("/api/v1/status"))["data"]
    assert status["cluster"]["members"] == ["node-1", "node-2", "node-3"]
    assert status["storage"]["size"] == ok(three.get("/v1/kv:stats"))["keys"]


def test_concord_has_batches_and_a_list(shared, nodes):
    one, two, three = nodes
    operations = [{"key": "!1", "value": True, "ttl": 6000}, {"key": "!2", "value": 42}]
    assert post(one, "/api/v1/kv/bulk", operations=operations)["data"] == {"!1": "ok", "!2": "ok"}
    touches = [{"key": "!2", "ttl": 900}, {"key": "!none", "ttl": 900}]
    assert post(two, "/api/v1/kv/bulk/touch", operations=touches)["data"] == {
        "!2": "ok",
        "!none": "not_found",
    }
    found = post(three, "/api/v1/kv/bulk/get", keys=["!1", "!2", "!none"], with_ttl=True)["data"]
    assert found["!1"]["value"] is True and found["!1"]["ttl"] > 901 >= found["!2"]["ttl"]
    assert found["!none"] == {"status": "error", "error": "not_found"}
    redis.Redis(port=shared.nodes[1].resp).set("!3", "not JSON")
    assert ok(two.get("/api/v1/kv?limit=3"))["data"] == {"!1": True, "!2": 42, "!3": "not JSON"}
    post(two, "/api/v1/kv/bulk/delete", keys=["!1", "!3", "!none"])
    assert [key for key in ok(two.get("/api/v1/kv"))["data"] if key < '"'] == ["!2"]
    many = [{"key": f"!{number}!", "value": 1} for number in range(501)]
    for refused, status in ((many, 413), (many[:1] * 2, 400), ([], 400), ([*many[:1], 1], 400)):
        assert one.post("/api/v1/kv/bulk", json={"operations": refused}).status_code == status
    assert one.get("/api/v1/kv/!0!").status_code == 404


@pytest.mark.soak
def test_the_elixir_example_defines_the_functions_of_concord(shared):
    redis.Redis(port=shared.nodes[1].resp).set("foreign", "not a term")
    ports = [1, shared.followers()[0].resp]  # nothing listens at the first
    variables = {
        "CONCORD_NODES": ",".join(f"127.0.0.1:{port}" for port in ports),
        "EXPECTED_LEADER": f"127.0.0.1:{shared.wait_settled().leader().resp}",
    }
    subprocess.run(
        ["elixir", "-r", "examples/concord.exs", "test/compat/concord_test.exs"],
        cwd=ROOT,
        env={**os.environ, **variables},
        timeout=300,
        check=True,
    )


@pytest.mark.soak
def test_the_elixir_example_moves_to_the_leader(shared):
    leader = shared.wait_settled().leader()
    ports = [shared.followers()[0].resp, 1, leader.resp]
    program = f"""
        Enum.find(1..600, fn _ ->
          Process.sleep(100)
          {{:ok, info}} = Concord.Pool.request(nil, [["INFO", "server"]], 60_000)
          info =~ "tcp_port:{leader.resp}"
        end) || System.halt(1)"""
    subprocess.run(
        ["elixir", "-r", "examples/concord.exs", "-e", program],
        cwd=ROOT,
        env={**os.environ, "CONCORD_NODES": ",".join(f"127.0.0.1:{port}" for port in ports)},
        timeout=300,
        check=True,
    )


# ---- the synchronization system with the MESI cache ----------------------------------------------


def test_the_mesi_system_waits_for_a_conflicting_lock(nodes):
    def acquire(node, client, kind, timeout):
        return post(
            node,
            "/api/lock/acquire",
            resource_id="b",
            client_id=client,
            lock_type=kind,
            timeout=timeout,
        )["success"]

    def release(client):
        return post(nodes[1], "/api/lock/release", resource_id="b", client_id=client)["success"]

    def status():
        return ok(nodes[1].get("/api/lock/status/b"))

    assert status() == {"resource_id": "b", "holders": [], "waiting_count": 0}
    assert acquire(nodes[0], "ada", "shared", 30.0) and acquire(nodes[1], "bob", "shared", 0)
    assert not acquire(nodes[2], "eve", "exclusive", 0.1) and not release("eve")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiter = pool.submit(acquire, nodes[2], "eve", "exclusive", 50)
        wait_until(lambda: status()["waiting_count"] == 1)
        assert (status()["lock_type"], status()["holders"]) == ("shared", ["ada", "bob"])
        assert release("ada") and release("bob") and waiter.result()
    assert (status()["lock_type"], status()["holders"]) == ("exclusive", ["eve"])
    wait_until(
        lambda: (
            ok(nodes[0].get("/api/status"))["lock_manager"]
            == {"total_locks": 1, "waiting_count": 0}
        )
    )
    assert release("eve") and not release("eve")


def test_the_mesi_system_acknowledges_a_message_by_its_id_alone(nodes):
    name = "b:jobs/é"

    def dequeue():
        return post(nodes[1], "/api/queue/dequeue", queue_name=name, consumer_id="ada")

    assert dequeue() == {"success": False, "message": None}
    assert post(nodes[0], "/api/queue/enqueue", queue_name=name, message={"n": 1})["message_id"]
    message = dequeue()["message"]
    assert (message["payload"], message["retries"]) == ({"n": 1}, 0)
    assert dequeue()["message"] is None
    acks = [
        post(nodes[2], "/api/queue/ack", message_id=each)["success"]
        for each in ("1", message["message_id"] + "x", *[message["message_id"]] * 2)
    ]
    assert acks == [False, False, True, False]
    assert ok(nodes[0].get(f"/v1/queues/{name}"))["acknowledged"] == 1


def test_the_mesi_system_invalidates_a_cached_value_on_all_nodes(nodes):
    post(nodes[0], "/api/cache/put", key="b", value="old")
    before = ok(nodes[1].get("/api/cache/stats"))
    wait_until(lambda: ok(nodes[1].get("/api/cache/get/b"))["state"] == "S")
    wait_until(
        lambda: (
            ok(nodes[1].get("/api/cache/get/b"))["value"] == "old"
            and ok(nodes[1].get("/api/cache/stats"))["hits"] > before["hits"]
        )
    )
    stats = ok(nodes[1].get("/api/cache/stats"))
    assert stats["hit_rate"] == pytest.approx(stats["hits"] / (stats["hits"] + stats["misses"]))
    assert 0 < stats["size"] <= stats["capacity"]
    post(nodes[2], "/api/cache/invalidate", key="b")
    assert [node.get("/api/cache/get/b").status_code for node in nodes] == [404] * 3


# ---- the synchronization system with the Locust test ---------------------------------------------


def test_the_locust_system_denies_a_conflicting_lock_at_once(nodes):
    def lock(owner, mode):
        return post(nodes[1], "/lock", resource="c", owner=owner, mode=mode)["data"]

    def unlock(owner):
        return post(nodes[2], "/unlock", resource="c", owner=owner)["data"]["status"]

    def listed():
        return ok(nodes[0].get("/locks"))["locks"].get("c")

    assert lock("ada", "X") == {"status": "granted", "resource": "c", "owner": "ada"}
    assert ok(nodes[0].get("/v1/lock-owners/ada"))["lease_ms"] == 86_400_000
    denied = lock("bob", "S")
    assert (denied["status"], denied["waiting_on"]) == ("denied_conflict", ["ada"])
    assert listed() == {"mode": "X", "owners": ["ada"]}
    assert lock("ada", "X")["status"] == "granted"  # one unlock still releases it
    assert [unlock(owner) for owner in ("bob", "ada", "ada")] == [
        "unlock_failed",
        "unlocked",
        "unlock_failed",
    ]
    assert [lock(owner, "S")["status"] for owner in ("ada", "bob")] == ["granted", "granted_shared"]
    assert lock("eve", "X")["waiting_on"] == listed()["owners"] == ["ada", "bob"]
    assert unlock("ada") == unlock("bob") == "unlocked" and listed() is None
    refused = nodes[0].post("/lock", json={"resource": "c", "owner": "ada", "mode": "shared"})
    assert (refused.status_code, refused.json()["success"]) == (400, False)


def test_the_locust_system_delivers_a_message_once(nodes):
    post(nodes[0], "/queue/produce", queue_name="c", message={"n": 1})
    ok(nodes[1].post("/queue/produce/c", content="plain text"))
    assert nodes[0].head("/queue/consume/c").status_code == 405
    metrics = ok(nodes[2].get("/queue/metrics"))
    assert metrics["queues"]["c"] == {"depth": 2}
    assert metrics["total_queues"] == len(metrics["queues"])
    first, second, third = (node.get("/queue/consume/c") for node in nodes)
    assert ok(first) == {"success": True, "message": {"n": 1}}
    assert ok(second)["message"] == "plain text"
    assert (third.status_code, third.json()["success"]) == (404, False)
    assert ok(nodes[0].get("/v1/queues/c"))["in_flight"] == 0


def test_the_locust_system_says_whether_a_value_came_from_the_cache(shared, nodes):
    assert post(nodes[0], "/cache", key="c", value=1) == {"success": True, "key": "c", "value": 1}
    assert ok(nodes[1].get("/cache/c")) == {
        "key": "c",
        "value": 1,
        "source": "redis",
        "node_id": f"node-{shared.followers()[0].number}",
    }
    wait_until(lambda: ok(nodes[1].get("/cache/c"))["source"] == "cache")
    post(nodes[2], "/cache/c", value="new")
    assert ok(nodes[1].get("/cache/c"))["value"] == "new"
    assert ok(nodes[2].delete("/cache/c")) == {"success": True, "key": "c"}
    missing = nodes[1].get("/cache/c")
    assert missing.status_code == 404 and missing.json()["message"]


def test_the_locust_system_shows_its_hit_rate_in_per_cent(nodes):
    post(nodes[0], "/cache", key="counted", value=1)
    wait_until(lambda: ok(nodes[1].get("/cache/counted"))["source"] == "cache")
    metrics = ok(nodes[1].get("/cache/metrics"))["metrics"]
    assert metrics["total_requests"] == metrics["hits"] + metrics["misses"]
    assert metrics["hits"] > 0 and metrics["current_size"] <= metrics["capacity"]
    assert metrics["hit_rate"] == pytest.approx(
        100 * metrics["hits"] / metrics["total_requests"], abs=0.01
    )


def test_the_locust_system_counts_the_cache_reads_of_the_leader(nodes):
    def counts():
        metrics = ok(nodes[0].get("/cache/metrics"))["metrics"]
        return metrics["hits"], metrics["misses"]

    post(nodes[0], "/cache", key="led", value=1)
    hits, misses = counts()
    assert [ok(nodes[0].get("/cache/led"))["source"] for _ in range(3)] == ["cache"] * 3
    assert nodes[0].get("/cache/never-written").status_code == 404
    assert counts() == (hits + 3, misses + 1)


# ---- the test coordinator ------------------------------------------------------------------------


class Coordinator:
    def __init__(self, cluster):
        self.client = connect(cluster.followers()[0])
        self.takes = 0

    def submit(self, **fields):
        return post(self.client, "/api/tasks", type="test", **fields)["task_id"]

    def listed(self, query):
        return [task["task_id"] for task in ok(self.client.get("/api/tasks?" + query))["tasks"]]

    def run_next(self, worker, verdict="passed"):
        """Lets the worker run one task, and returns the id of that task, or None."""
        self.takes += 1
        for task in post(self.client, f"/v1/workers/{worker}/take", number=self.takes)["tasks"]:
            result = {
                "attempt": task["attempt"],
                "verdict": verdict,
                "value": '{"ms": 12}',
                "duration": "1500ms",
            }
            post(self.client, "/v1/attempts/report", results=[result])
            return task["name"]
        return None


def test_the_coordinator_runs_tasks_by_priority_and_never_a_cancelled_one(steady):
    d = Coordinator(steady)
    low, normal, high, cancelled = [
        d.submit(**fields) for fields in ({"priority": 0}, {}, {"priority": 9}, {"priority": 10})
    ]
    post(d.client, f"/api/tasks/{cancelled}/cancel")
    assert d.client.post(f"/api/tasks/{cancelled}/cancel").status_code == 412
    assert d.client.post("/api/tasks/unknown/cancel").status_code == 404
    assert d.client.post("/api/tasks//cancel").status_code in (400, 404, 405)
    assert d.listed("status=pending&limit=2") == [low, normal]
    assert post(d.client, "/api/workers/register", worker_id="w")["worker_id"] == "w"
    assert [d.run_next("w", verdict) for verdict in ("passed", "failed", "passed", "passed")] == [
        high,
        normal,
        low,
        None,
    ]
    assert [d.listed(f"status={status}") for status in ("completed", "failed", "cancelled")] == [
        [low, high],
        [normal],
        [cancelled],
    ]
    assert d.listed("status=cancelled&limit=1") == [cancelled], "it reads on after a full page"
    task = ok(d.client.get(f"/api/tasks/{high}"))
    times = [
        datetime.datetime.fromisoformat(task.pop(name)).timestamp()
        for name in ("created", "started", "ended")
    ]
    assert times == sorted(times) and abs(times[0] - time.time()) < 600
    assert task == {
        "task_id": high,
        "status": "completed",
        "worker_id": "w",
        "type": "test",
        "priority": 9,
        "result": {"ms": 12},
        "execution_time_seconds": 1.5,
    }
    results = ok(d.client.get("/task_results"))["results"]
    assert [(each["task_id"], each["status"], each["result"]) for each in results] == [
        (low, "completed", {"ms": 12}),
        (normal, "failed", {"ms": 12}),
        (high, "completed", {"ms": 12}),
    ]
    assert ok(d.client.get("/statistics")) == {
        "tasks_pending": 0,
        "tasks_completed": 2,
        "tasks_failed": 1,
        "tasks_created": 4,
        "workers_active": 1,
    }
    wait_until(
        lambda: (
            ok(d.client.get("/status"))["tasks"]
            == {"total": 4, "pending": 0, "running": 0, "completed": 2, "failed": 1, "cancelled": 1}
        )
    )
    retried = [
        d.client.post("/api/tasks", json={"type": "a"}, headers={"Idempotency-Key": "k"})
        for _ in range(2)
    ]
    assert d.listed("status=pending") == [ok(retried[0])["task_id"]] == [ok(retried[1])["task_id"]]


def test_quorate_worker_runs_the_coordinators_tasks_with_a_command_and_no_others(steady, directory):
    d = Coordinator(steady)
    own = {"task_id": "own", "command": {"name": "benchmark"}, "priority": 9}
    post(d.client, "/api/tasks", **own)
    d.submit(task_id="plain", priority=8)
    commands = [
        d.submit(command='test "$A $PWD" = "b /"', folder="/", environment={"A": "b"}, **fields)
        for fields in (
            {"task_id": "named"},
            {"priority": 2},
            {"requirements": {"hardware": ["linux"]}},
            {"file": "model.bin", "format": "json", "config": {"a": 1}},
        )
    ]
    worker = Worker(steady, directory, "shell").start()
    try:
        wait_until(lambda: len(ok(d.client.get("/task_results"))["results"]) >= len(commands))
        assert [
            (each["task_id"], each["status"], each.get("error"))
            for each in ok(d.client.get("/task_results"))["results"]
        ] == [(task, "completed", None) for task in commands]
        assert "has no command" in ok(d.client.get("/api/tasks/plain"))["why"]
        retry = post(d.client, "/v1/runs/tasks/retry", tasks=[3])["run"]
        wait_until(lambda: ok(d.client.get(f"/v1/runs/{retry}"))["outcome"] == "passed")
        post(d.client, "/api/workers/register", worker_id="w")
        [task] = post(d.client, "/v1/workers/w/take", number=1)["tasks"]
        assert json.loads(task["payload"]) == own
    finally:
        worker.kill()


def test_the_coordinator_gives_a_drained_worker_no_task(steady):
    d = Coordinator(steady)
    assert ok(d.client.get("/statistics"))["tasks_created"] == 0
    for name in ("old", "new"):
        post(d.client, "/api/workers/register", worker_id=name)
    post(d.client, "/api/workers/status", worker_id="new", hardware_metrics={"cpu_percent": 7})
    assert ok(d.client.post("/workers/old/drain")) == {"status": "ok", "running": 0}
    assert d.client.post("/workers/unknown/drain").status_code == 404
    task = d.submit()
    assert ok(d.client.get("/system_metrics")) == {
        "workers": [{"id": "new", "hardware_metrics": {"cpu_percent": 7}}, {"id": "old"}],
        "more": False,
        "coordinator": {"queue_length": 1},
    }
    assert [each["status"] for each in ok(d.client.get("/workers"))["workers"]] == [
        "idle",
        "draining",
    ]
    assert [d.run_next("old"), d.run_next("new")] == [None, task]


def test_the_coordinator_copies_only_valid_fields_of_a_payload(steady):
    """Quorate's own API can add a task with any payload to the same run."""
    d = Coordinator(steady)
    d.submit(task_id="first", status="invented", sizes=[1, {"a": "}"}])
    payloads = [r'{"st\u0061tus": "invented", "kept": 1.50}', '{"a": 1},{"b": 2}', '{"a": x}', "{"]
    post(
        d.client,
        "/v1/runs/tasks/tasks",
        tasks=[{"name": str(at), "payload": each} for at, each in enumerate(payloads)],
    )
    tasks = ok(d.client.get("/api/tasks"))["tasks"]
    assert {task.pop("status") for task in tasks} == {"pending"}
    assert [
        {name: task[name] for name in task if name not in ("why", "created")} for task in tasks
    ] == [
        {"task_id": "first", "type": "test", "sizes": [1, {"a": "}"}]},
        {"task_id": "0", "kept": 1.5},
        {"task_id": "1"},
        {"task_id": "2"},
        {"task_id": "3"},
    ]


def test_the_coordinator_matches_numeric_requirements_with_registered_capabilities(steady):
    d = Coordinator(steady)
    workers = {
        "bare": ["cuda"],
        "small": {"hardware": ["cuda"], "memory_gb": 7.9},
        "old": {"hardware": ["cuda"], "memory_gb": 64, "cuda_compute": 8.5},
        "cpu": {"hardware": ["cpu"], "memory_gb": 64, "cuda_compute": 9},
        "fits": {
            "hardware": ["cuda"],
            "memory": {"total_gb": 8},
            "gpu": {"name": "x", "cuda_compute": "8.6"},
        },
    }
    for name, capabilities in workers.items():
        post(
            d.client,
            "/api/workers/register",
            worker_id=name,
            host="h",
            port=9000,
            capabilities=capabilities,
        )
    task = d.submit(
        requirements={"hardware": ["cuda"], "min_memory_gb": 8, "min_cuda_compute": 8.6}
    )
    assert [d.run_next(name) for name in workers] == [None] * 4 + [task]
    task = d.submit(requirements={"min_memory_gb": 8})
    assert [d.run_next(name) for name in ("bare", "small", "old")] == [None, None, task]
    for requirements in ({"device": "a100"}, {"min_memory_gb": "much"}, {"hardware": "cuda"}, []):
        assert d.client.post("/api/tasks", json={"requirements": requirements}).status_code == 400
    post(d.client, "/api/workers/status", worker_id="small", status="busy", cpu_usage=80.5)
    listed = ok(d.client.get("/api/workers"))
    assert listed["workers"] == [listed[name] for name in sorted(workers)]
    assert listed["small"] == {
        "worker_id": "small",
        "status": "busy",
        "host": "h",
        "hostname": "h",
        "port": 9000,
        "cpu_usage": 80.5,
        "capabilities": workers["small"],
        "capabilities_summary": {"hardware": ["cuda"], "memory_gb": pytest.approx(7.9)},
    }


# ---- the stream platform -------------------------------------------------------------------------


def test_the_stream_platform_refuses_a_file_that_is_not_sql_text(nodes):
    job = datetime.date.today()
    pickles = [pickle.dumps(each, protocol) for each in ({}, job) for protocol in range(6)]
    for content in (*pickles, b"SELECT 1\0", "SELECT 1".encode("utf-16")):
        refused = nodes[1].post("/jobs/submit", files={"job_file": ("job.pkl", content)})
        assert refused.status_code == 400 and "job.sql()" in refused.json()["detail"], content
    unknown = nodes[1].post("/jobs/submit", files={"job_file": b"SELECT 1"}, data={"slots": "2"})
    assert unknown.status_code == 400 and ok(nodes[2].get("/jobs")) == []


def check_totals_of_one_worker_and_job(client):
    assert ok(client.get("/taskmanagers")) == [
        {"task_manager_id": "w", "status": "ACTIVE", "total_slots": 4, "available_slots": 3}
    ]
    totals = {
        "total_task_managers": 1,
        "active_task_managers": 1,
        "total_slots": 4,
        "available_slots": 3,
        "utilization": 0.25,
        "total_jobs": 1,
        "running_jobs": 1,
    }
    wait_until(lambda: totals.items() < ok(client.get("/cluster/metrics")).items())


def test_the_stream_platform_follows_a_job_from_its_upload_to_its_cancellation(steady):
    """The test plays the stream worker, so that it knows each figure."""
    one, two = (connect(node) for node in steady.followers())
    upload = {"job_file": ("job.sql", b"SELECT 1")}
    job = ok(one.post("/jobs/submit", files=upload))["job_id"]
    assert ok(two.get(f"/jobs/{job}/status"))["status"] == "CREATED"
    assert ok(two.get(f"/jobs/{job}/checkpoints")) == {
        "latest_checkpoint_id": None,
        "checkpoints": [],
        "savepoints": [],
    }
    (taken,) = post(one, "/v1/stream-workers/w/take", slots=4, lease="10m")["jobs"]

    def checkpoint(number):
        post(
            one,
            "/v1/stream-workers/w/complete",
            job=job,
            token=taken["token"],
            number=number,
            state="s",
            rows=500 * number,
            blocked=25,
            checkpoint_time="12ms",
        )

    checkpoint(1)
    savepoint = post(two, f"/jobs/{job}/savepoint")["checkpoint_id"]
    checkpoint(2)
    listed = ok(two.get(f"/jobs/{job}/checkpoints"))
    assert [each["checkpoint_id"] for each in listed["checkpoints"]] == [2]
    assert listed["savepoints"] == [savepoint]
    post(
        one,
        "/v1/stream-workers/w/report",
        job=job,
        token=taken["token"],
        latency_p50="1ms",
        latency_p95="2ms",
        latency_p99="3ms",
    )
    metrics = ok(two.get(f"/jobs/{job}/metrics"))
    assert metrics.pop("throughput") >= 0 and metrics == {
        "job_id": job,
        "records_processed": 1000,
        "checkpoints_completed": 2,
        "backpressure": 0.25,
        "last_checkpoint_duration": 12,
        "latency_p50": 1,
        "latency_p95": 2,
        "latency_p99": 3,
    }
    check_totals_of_one_worker_and_job(two)
    assert [(each["job_id"], each["status"]) for each in ok(two.get("/jobs"))] == [(job, "RUNNING")]
    cancelled = post(one, f"/jobs/{job}/cancel?with_savepoint=true")
    assert cancelled["status"] == "CANCELED"
    assert ok(two.get(f"/v1/jobs/{job}"))["savepoints"] == [savepoint, cancelled["checkpoint_id"]]
    status = ok(two.get(f"/jobs/{job}/status"))
    assert status["status"] == "CANCELED" and status["start_time"] <= status["end_time"]
    assert two.get("/jobs/unknown/status").status_code == 404
    runner = "flink=http://127.0.0.1:1"
    ok(one.post("/jobs/submit?name=large", files=upload, data={"runner": runner}))
    assert ok(two.get("/v1/jobs/large"))["runner"] == runner
