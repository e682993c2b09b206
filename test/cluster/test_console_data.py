# SPDX-License-Identifier: Apache-2.0
"""Tests the data behind the console's charts: the traffic of each service, and the histories."""

import json
import re

import httpx
import pytest

from cluster import STEADY, Cluster
from waiting import wait_until

ROOT_TOKEN = "qt_" + "r" * 40
ADMIN = {"Authorization": f"Bearer {ROOT_TOKEN}"}
# The paths that access no data of a service. The Redis port counts the commands of /v1/redis.
WITHOUT_SERVICE = re.compile(
    r"/(cluster/.*|access/.*|ui.*|docs|openapi.json|metrics|readyz|healthz"
    r"|health|status|api/status|api/v1/(health|status)|v1/redis|)"
)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """Each group has one replica, so that two nodes lack any given queue partition or job."""
    folder = tmp_path_factory.mktemp("console")
    (folder / "token").write_text(ROOT_TOKEN)
    (folder / "token").chmod(0o600)
    settings = {
        **STEADY,
        "access.control": True,
        "access.root_token_file": str(folder / "token"),
        "cluster.replication": 1,
    }
    with Cluster(folder / "cluster", settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.start()
        wait_until(lambda: all(node.ready() for node in cluster.nodes.values()))
        yield [
            httpx.Client(base_url=f"http://127.0.0.1:{node.http}", headers=ADMIN, timeout=60)
            for node in cluster.nodes.values()
        ]


def post(node, path, **fields):
    return node.post(path, json=fields).raise_for_status().json()


def traffic_history(node):
    with node.stream("GET", "/cluster/live") as response:
        snapshot = next(line for line in response.iter_lines() if line.startswith("data:"))
    return json.loads(snapshot[5:])["history"]["seconds"]["services"]


def points_of(node, service, name, **more):
    query = {"service": service, "name": name, **more}
    return node.get("/cluster/history", params=query).json().get("points", {})


def test_every_data_route_names_its_service_and_its_kind_in_the_metrics(nodes):
    routes = {}
    for path, methods in nodes[0].get("/openapi.json").json()["paths"].items():
        for method in methods:
            routes[f"{method.upper()} {path}"] = path
            nodes[0].request(method, re.sub("[{}]", "", path), headers={"Authorization": "Bearer"})
    labels = {
        route.replace("...", ""): (service, kind)
        for route, service, kind in re.findall(
            r'http_request_seconds_count{route="([^"]*)",service="(\w+)",kind="(\w+)"}',
            nodes[0].get("/metrics").text,
        )
    }
    assert [
        route
        for route, path in routes.items()
        if (route in labels) == bool(WITHOUT_SERVICE.fullmatch(path))
    ] == []
    assert (
        labels.items()
        >= {
            "PUT /api/v1/kv/{key}": ("kv", "write"),
            "POST /api/v1/kv/bulk/get": ("kv", "read"),
            "POST /v1/kv:scan": ("kv", "read"),
            "POST /lock": ("lock", "write"),
            "POST /api/lock/acquire": ("lock", "blocking"),
            "GET /cache/{key}": ("cache", "read"),
            "GET /queue/consume/{queue}": ("queue", "write"),
            "POST /api/tasks": ("task", "write"),
            "POST /v1/queues/{queue}/consume": ("queue", "blocking"),
            "POST /v1/workers/{worker}/beat": ("task", "read"),
            "POST /jobs/submit": ("stream", "write"),
        }.items()
    )


def test_the_history_has_the_traffic_and_the_cache_hits_of_the_originals_routes(nodes):
    def has_hits():
        for node in nodes:
            post(node, "/cache", key="k", value=1)
            node.get("/cache/k").raise_for_status()
        cache = traffic_history(nodes[0])["cache"]
        return any(cache.get("hits", ())) and any(cache["p99"])

    wait_until(has_hits)


def test_every_node_has_the_history_of_a_partitioned_queue_and_of_a_job(nodes):
    nodes[0].put("/v1/queues/orders", json={"partitions": 3}).raise_for_status()
    nodes[0].post("/jobs/submit?name=sums", content="SELECT 1").raise_for_status()
    [job] = post(nodes[0], "/v1/stream-workers/w/take", lease="10m")["jobs"]
    post(
        nodes[0],
        "/v1/stream-workers/w/complete",
        job="sums",
        token=job["token"],
        number=1,
        state="s",
        checkpoint_time="12ms",
    )
    messages = [{"body": "x", "key": str(key)} for key in range(30)]

    def has_histories(node):
        post(nodes[0], "/v1/queues/orders/produce", messages=messages)
        queue = points_of(node, "queue", "orders")
        sums = points_of(node, "stream", "sums", pool="default")
        return any(queue.get("produced", ())) and 12 in sums.get("checkpoint_ms", ())

    wait_until(lambda: all(map(has_histories, nodes)))
    waiting = nodes[0].get("/v1/queues/orders").json()["waiting"]
    wait_until(
        lambda: all(points_of(node, "queue", "orders")["ready"][-1] == waiting for node in nodes)
    )
    assert nodes[0].get("/cluster/history?service=queue&name=unused").status_code == 404
    assert nodes[0].get("/cluster/history?name=orders").status_code == 400
    nodes[0].put("/access/users/nobody", json={"password": "no rights at all", "grants": []})
    assert (
        nodes[0]
        .get("/cluster/history?service=queue&name=orders", auth=("nobody", "no rights at all"))
        .status_code
        == 403
    )
