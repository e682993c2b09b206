# SPDX-License-Identifier: Apache-2.0
"""The OpenAPI document matches the server, and a client generated from it works."""

import json
import os
import pathlib
import re
import subprocess
import venv

import httpx
import pytest
import redis

from access import ROOT, secured
from cluster import Cluster
from waiting import wait_until

GENERATOR = "openapi-python-client==0.29.1"
COMMITTED = pathlib.Path(__file__).resolve().parents[2] / "docs/openapi.json"

# A user's program for the generated client. It runs in the generator's virtual environment.
SESSION = """
import io
import sys
from quorate_client import Client
from quorate_client.api.keys_and_values import (
    get_v1_keyspaces_name, get_v1_kv_key, get_v1_kvstats, post_v1_keyspaces,
    post_v1_kv_key_increment, post_v1_kvdelete_many, post_v1_kvget_many, post_v1_kvput_many,
    post_v1_kvscan, put_v1_kv_key)
from quorate_client.models import (
    PostV1KeyspacesBody, PostV1KvdeleteManyBody, PostV1KvgetManyBody, PostV1KvputManyBody,
    PostV1KvscanBody)
from quorate_client.types import File

with Client(base_url=sys.argv[1]) as client:
    body = File(payload=io.BytesIO(b"hello"), mime_type="application/octet-stream")
    put = put_v1_kv_key.sync(key="greeting", client=client, body=body)
    assert put.version == 1, put
    item = get_v1_kv_key.sync(key="greeting", client=client, accept="application/json")
    assert (item.value, item.version, item.expires_at_ms) == ("hello", 1, None), item
    assert post_v1_kv_key_increment.sync(key="n", client=client, by=5).value == 5
    many = PostV1KvputManyBody.from_dict(
        {"items": [{"key": f"k{n}", "value": str(n)} for n in range(10)]})
    assert post_v1_kvput_many.sync(client=client, body=many).count == 10
    page = post_v1_kvscan.sync(client=client, body=PostV1KvscanBody(prefix="k", limit=3))
    assert [each.key for each in page.items] == ["k0", "k1", "k2"] and page.resume == "k2", page
    page = post_v1_kvscan.sync(client=client, body=PostV1KvscanBody(
        prefix="k", limit=3, resume=page.resume))
    assert [each.key for each in page.items] == ["k3", "k4", "k5"], page
    found = post_v1_kvget_many.sync(client=client, body=PostV1KvgetManyBody(
        keys=["greeting", "nowhere"]))
    assert [each and each.value for each in found.items] == ["hello", None], found
    made = post_v1_keyspaces.sync(client=client, body=PostV1KeyspacesBody.from_dict(
        {"name": "generated", "keys_max": 10}))
    assert (made.name, made.keys_max, made.bytes_max) == ("generated", 10, None), made
    said = get_v1_keyspaces_name.sync(name="nowhere", client=client)
    assert said.error.code == "not_found" and said.error.retry == "no", said
    gone = post_v1_kvdelete_many.sync(client=client, body=PostV1KvdeleteManyBody.from_dict(
        {"keys": [f"k{n}" for n in range(10)]}))
    assert gone.count == 10
    assert get_v1_kvstats.sync(client=client).keys == 2
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """A virtual environment with the generator and the dependencies of generated clients."""
    path = tmp_path_factory.mktemp("venv")
    venv.create(path, with_pip=True)
    python = path / "bin" / "python"
    try:
        done = subprocess.run(
            [python, "-m", "pip", "install", "--quiet", "--retries", "1", GENERATOR],
            capture_output=True,
            text=True,
            timeout=150,
            check=False,
        )
    except subprocess.TimeoutExpired:
        pytest.skip(f"{GENERATOR} cannot be had: pip fetched nothing in time")
    if done.returncode != 0:
        lines = done.stderr.strip().splitlines()
        pytest.skip(f"{GENERATOR} cannot be had: {lines[-1] if lines else 'pip failed'}")
    return python


@pytest.mark.soak
def test_a_generated_client_works(directory, python, tmp_path):
    with Cluster(directory, count=1) as cluster:
        cluster.start()
        url = f"http://127.0.0.1:{cluster.nodes[1].http}"
        document = tmp_path / "openapi.json"
        document.write_bytes(httpx.get(f"{url}/openapi.json", timeout=30).content)
        assert json.loads(document.read_text())["openapi"].startswith("3.")
        made = subprocess.run(
            [
                python.parent / "openapi-python-client",
                "generate",
                "--path",
                document,
                "--output-path",
                tmp_path / "client",
                "--meta",
                "none",
                "--overwrite",
            ],
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert made.returncode == 0, made.stdout + made.stderr
        assert "will not be generated" not in made.stdout + made.stderr, made.stdout + made.stderr
        (tmp_path / "client").rename(tmp_path / "quorate_client")
        ran = subprocess.run(
            [python, "-c", SESSION, url],
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
            env={**os.environ, "PYTHONPATH": str(tmp_path)},
        )
        assert ran.returncode == 0, ran.stderr


def complaint(schema, value, place="answer"):
    """Returns how the value violates the schema, or "". Supports the OpenAPI subset that we use."""
    kinds = {"object": dict, "array": list, "string": str, "boolean": bool, "integer": int}
    if value is None:
        return "" if schema.get("nullable") or "type" not in schema else f"{place} is null"
    if "type" in schema and not isinstance(value, kinds.get(schema["type"], object)):
        return f"{place} is {type(value).__name__}, not {schema['type']}"
    parts = []
    if isinstance(value, dict):
        parts = [
            (schema.get("properties", {}).get(name, {}), each, f"{place}.{name}")
            for name, each in value.items()
        ]
    elif isinstance(value, list):
        parts = [(schema.get("items", {}), each, f"{place}[]") for each in value]
    return next(filter(None, (complaint(*part) for part in parts)), "")


def test_the_committed_openapi_file_matches_the_server(directory):
    """Makes API changes visible in diffs. `QUORATE_REWRITE=1 ./dev pytest` updates the file."""
    with Cluster(directory, count=1) as cluster:
        cluster.start()
        document = httpx.get(f"http://127.0.0.1:{cluster.nodes[1].http}/openapi.json", timeout=30)
    actual = json.dumps(document.json(), indent=1, ensure_ascii=False) + "\n"
    if os.environ.get("QUORATE_REWRITE") == "1":
        COMMITTED.write_text(actual)
    assert COMMITTED.read_text().splitlines() == actual.splitlines()


def create_one_object_of_each_kind(http):
    """Names them all "1". Returns the URLs of the routes that need other arguments."""

    def ask(method, path, **body):
        return http.request(method, path, json=body).raise_for_status().json()

    ask("POST", "/v1/keyspaces", name="1")
    for path in "/v1/kv/1", "/v1/caches/1/1":
        http.put(path, content="{}").raise_for_status()
    ask("POST", "/v1/kv:create_index", index="1", field="a")
    ask("PUT", "/access/users/1", password="a long password", grants=[{"rights": ["read"]}])
    ask("POST", "/access/tokens", name="1", grants=[{"rights": ["read"]}])
    ask("POST", "/v1/locks/1/acquire", owner="1", lease="1h")
    for _ in range(2):  # one of the routes consumes a message
        ask("POST", "/v1/queues/1/produce", messages=[{"body": "x"}])
    ask("PUT", "/v1/workers/1", lease="1h")
    ask("POST", "/v1/runs/1/tasks", suite="1", tasks=[{"name": "1", "payload": "{}"}], last=True)
    ask("POST", "/v1/jobs/1/submit", script="SELECT 1")
    (job,) = ask("POST", "/v1/stream-workers/1/take", slots=1, lease="1m")["jobs"]
    ask("POST", "/v1/stream-workers/1/complete", job="1", token=job["token"], number=1, state="x")
    ask("POST", "/api/tasks/submit", task_id="1")
    wait_until(lambda: http.post("/cluster/backup/open?backup=1&group=1").json()["ready"])
    return {
        "/cluster/backup/snapshot": "/cluster/backup/snapshot?backup=1&group=1",
        "/cluster/backup/log": "/cluster/backup/log?group=0&after=1&through=2",
    }


def test_responses_match_their_schemas(directory, tmp_path):
    """Every GET route must succeed, except the endless streams and the console's files, which have
    no single content type. The console's internal /cluster/history needs seconds of traffic."""
    with Cluster(directory, count=1, settings=secured(tmp_path)) as cluster:
        node = cluster.nodes[1]
        node.start()
        wait_until(node.ready)
        with httpx.Client(
            base_url=f"http://127.0.0.1:{node.http}",
            timeout=30,
            headers={"Authorization": f"Bearer {ROOT}"},
            follow_redirects=True,
        ) as http:
            targets = create_one_object_of_each_kind(http)
            for path, methods in http.get("/openapi.json").json()["paths"].items():
                content = "get" in methods and methods["get"]["responses"]["200"]["content"]
                if (
                    not content
                    or "text/event-stream" in content
                    or path.startswith(("/ui/assets", "/cluster/history"))
                ):
                    continue
                answer = http.get(targets.get(path) or re.sub(r"\{\w+\}", "1", path))
                assert answer.status_code == 200, (path, answer.text)
                kind = answer.headers["Content-Type"].split(";")[0]
                assert kind in content, (path, kind)
                if kind == "application/json":
                    assert complaint(content[kind]["schema"], answer.json()) == "", path


def test_the_openapi_schemas_list_all_fields_of_key_reads_and_comparisons(directory):
    def schema(part):
        return part["content"]["application/json"]["schema"]

    with Cluster(directory, count=1) as cluster:
        node = cluster.start().nodes[1]
        with redis.Redis(port=node.resp, socket_timeout=30) as client:
            client.hset("hash", mapping=dict.fromkeys(map(str, range(300)), 1))
            client.set("bytes", b"\xff", ex=100)
        with httpx.Client(base_url=f"http://127.0.0.1:{node.http}", timeout=30) as http:
            paths = http.get("/openapi.json").json()["paths"]
            found = http.post("/v1/kv:get_many", json={"keys": ["bytes", "missing"]}).json()
            described = schema(paths["/v1/kv:get_many"]["post"]["responses"]["200"])
            assert complaint(described, found) == ""
            for key in "hash", "bytes":
                item = http.get(f"/v1/kv/{key}", headers={"Accept": "application/json"}).json()
                assert set(item) <= set(
                    schema(paths["/v1/kv/{key}"]["get"]["responses"]["200"])["properties"]
                )
            said = http.post("/v1/kv:txn", json={"compare": [{"no such": 1}]}).json()["error"]
            compare = schema(paths["/v1/kv:txn"]["post"]["requestBody"])["properties"]["compare"]
            assert set(said["message"].split("known here: ")[1].split(", ")) == set(
                compare["items"]["properties"]
            )


def test_the_server_refuses_parameters_outside_their_openapi_bounds(directory):
    """The server rejects values outside the bounds of the schema."""
    wrong = {
        "consistency": "strong",
        "timeout": "soon",
        "ttl": "-1s",
        "limit": -1,
        "offset": -1,
        "when": "now",
        "format": "xml",
    }
    with Cluster(directory, count=1) as cluster, httpx.Client(timeout=30) as http:
        cluster.start()
        url = f"http://127.0.0.1:{cluster.nodes[1].http}"
        document = http.get(f"{url}/openapi.json").json()
        bounded = [
            (method, path, each["name"], each["schema"])
            for path, methods in document["paths"].items()
            for method, operation in methods.items()
            for each in operation["parameters"]
            if each["in"] == "query" and each["name"] in wrong
        ]
        assert len(bounded) >= 50
        keys = [
            each["schema"]
            for methods in document["paths"].values()
            for operation in methods.values()
            for each in operation["parameters"]
            if each["name"] == "Idempotency-Key"
        ]
        assert keys and all((key["minLength"], key["maxLength"]) == (1, 256) for key in keys)
        for key, status in (("k" * 256, 200), ("k" * 257, 400)):
            assert (
                http.put(
                    f"{url}/v1/kv/a", content="x", headers={"Idempotency-Key": key}
                ).status_code
                == status
            )
        for method, path, name, schema in bounded:
            assert {"enum", "pattern", "minimum"} & set(schema), (path, name)
            said = http.request(
                method, url + re.sub(r"\{\w+\}", "1", path), params={name: wrong[name]}
            )
            assert said.status_code == 400, (method, path, name, said.text)


def test_the_description_lists_every_field_of_a_request_body(directory):
    """The error for an unknown field lists the known fields, which must match the schema."""
    checked = 0
    with Cluster(directory, count=1) as cluster, httpx.Client(timeout=30) as http:
        cluster.start()
        url = f"http://127.0.0.1:{cluster.nodes[1].http}"
        document = http.get(f"{url}/openapi.json").json()
        for path, methods in document["paths"].items():
            for method, operation in methods.items():
                body = operation.get("requestBody", {"content": {}})["content"]
                if "application/json" not in body:
                    continue
                answer = http.request(
                    method, url + re.sub(r"\{\w+\}", "1", path), json={"no such": 1}
                )
                said = answer.json()["error"]["message"]
                assert answer.status_code == 400 and "known here: " in said, (path, said)
                known = set(said.split("known here: ")[1].split(", "))
                described = set(body["application/json"]["schema"]["properties"])
                described -= {f"{name}_base64" for name in described - known}
                assert known == described, path
                checked += 1
    assert checked >= 25
