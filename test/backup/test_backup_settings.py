# SPDX-License-Identifier: Apache-2.0
"""A restore brings back the settings and definitions of a cluster, not only its keys."""

import json
import os
import subprocess

import httpx
import pytest
import redis

from backups import SHAPES
from cluster import BINARY, Cluster
from waiting import wait_until

ROOT = "r" * 48


@pytest.fixture
def settings(tmp_path):
    """The settings of a cluster with access control."""
    path = tmp_path / "root.token"
    path.write_text(ROOT + "\n")
    path.chmod(0o600)
    return {"access.control": True, "access.root_token_file": str(path)}


def run(node, *words, token=ROOT):
    return subprocess.run(
        [BINARY, *words, "--node", f"127.0.0.1:{node.http}"],
        timeout=120,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "QUORATE_TOKEN": token},
    )


def http_to(node, **who):
    who = who or {"headers": {"Authorization": f"Bearer {ROOT}"}}
    return httpx.Client(base_url=f"http://127.0.0.1:{node.http}", timeout=30, **who)


def started(cluster):
    node = cluster.nodes[1]
    node.start()
    wait_until(node.ready)
    return node


def add_user(http, name, password, *grants):
    user = {"password": password, "grants": list(grants)}
    assert http.put(f"/access/users/{name}", json=user).is_success


@SHAPES
def test_users_and_tokens_log_in_after_a_restore(directory, tmp_path, settings, shape):
    path = str(tmp_path / "all.qb")
    orders = {"service": "kv", "scope": "orders", "prefix": "app/", "rights": ["read", "write"]}
    everything = {"prefix": "", "rights": ["read", "write", "admin"]}
    with Cluster(f"{directory}/source", 1, settings) as source:
        node = started(source)
        with http_to(node) as http:
            assert http.post("/v1/keyspaces", json={"name": "orders"}).is_success
            add_user(http, "ada", "correct horse battery", orders)
            add_user(http, "ops", "the old password", everything)
            made = {"name": "ci", "ttl": "1d", "grants": [{"prefix": "", "rights": ["read"]}]}
            token = http.post("/access/tokens", json=made).json()["token"]
            listed = [http.get(f"/access/{kind}").json() for kind in ("users", "tokens")]
            assert "hash" not in json.dumps(listed)
        wait_until(
            lambda: (
                http_to(node, auth=("ada", "correct horse battery")).get("/access/self").is_success
            )
        )
        refused = run(node, "backup", path, token=token)
        assert refused.returncode == 1 and "admin" in refused.stderr, refused
        done = run(node, "backup", path)
        assert done.returncode == 0, done
    with Cluster(f"{directory}/target", 1, {**settings, **shape}) as target:
        node = started(target)
        with http_to(node) as http:
            add_user(http, "ops", "the new password", everything)
        done = run(node, "restore", path)
        assert done.returncode == 0, done
        with http_to(node) as http:
            assert [http.get(f"/access/{kind}").json() for kind in ("users", "tokens")] == listed
        ada = http_to(node, auth=("ada", "correct horse battery"))
        wait_until(lambda: ada.put("/v1/kv/app%2F1?keyspace=orders", content=b"1").is_success)
        assert ada.get("/v1/kv/other?keyspace=orders").status_code == 403
        assert http_to(node, auth=("ada", "wrong")).get("/access/self").status_code == 401
        ci = http_to(node, headers={"Authorization": f"Bearer {token}"})
        assert ci.get("/v1/kv/other").status_code == 404
        for path_of_secrets in ("/v1/caches", "/access/users"):
            assert ci.get(path_of_secrets).status_code == 403
        assert http_to(node, auth=("ops", "the new password")).get("/access/users").is_success
        assert http_to(node, auth=("ops", "the old password")).get("/access/users").is_error
        with redis.Redis(port=node.resp, username="ada", password="correct horse battery") as link:
            assert link.get("app/1") == b"1"  # in her home keyspace
            with pytest.raises(redis.RedisError, match="may not"):
                link.get("other")
        with redis.Redis(port=node.resp, password=token) as link:
            assert link.get("app/1") is None
        with redis.Redis(port=node.resp, username="ada", password="wrong") as link:
            with pytest.raises(redis.AuthenticationError):
                link.ping()
        again = run(node, "restore", path, "--force")
        assert again.returncode == 0, again
        assert http_to(node, auth=("ops", "the new password")).get("/access/users").is_success


@SHAPES
def test_caches_and_stream_jobs_are_restored(directory, tmp_path, settings, shape):
    """Restored jobs do not start automatically, since it is unknown which rows they have
    written."""
    path = str(tmp_path / "all.qb")
    hot = {"script": "CREATE TABLE hot ...", "interval": "1s", "failures_max": 3, "parallel": 2}
    backed = {"backing": "redis", "redis": "redis://ada:secret@10.0.0.7:6379/2", "ttl": "10m"}
    with Cluster(f"{directory}/source", 1, settings) as source:
        node = started(source)
        with http_to(node) as http:
            assert http.put("/v1/caches/sessions", json=backed).is_success
            assert http.put("/v1/caches/default", json={"entries_max": 7}).is_success
            before = http.get("/v1/caches").json()
            assert http.post("/v1/jobs/hot/submit", json={**hot, "pool": "fast"}).is_success
            assert http.post("/v1/jobs/cold/submit", json={"script": "SELECT 1"}).is_success
            assert http.post("/v1/jobs/cold/cancel", json={}).is_success
        done = run(node, "backup", path)
        assert done.returncode == 0, done
    with Cluster(f"{directory}/target", 1, {**settings, **shape}) as target:
        node = started(target)
        with http_to(node) as http:
            done = run(node, "restore", path)
            assert done.returncode == 0, done
            assert ", 2 stream jobs, " in done.stdout
            assert "quorate stream resume" in done.stdout
            assert http.get("/v1/caches").json() == before
            assert before["regions"][1]["redis"] == backed["redis"]
            assert "secret" not in http.get("/v1/caches/sessions").text
            assert http.get("/v1/jobs/cold").json()["script"] == "SELECT 1"
            job = http.get("/v1/jobs/hot?pool=fast").json()
            assert job["state"] == "cancelled"
            done = run(node, "stream", "resume", "hot", "--pool", "fast")
            assert done.returncode == 0 and done.stdout == "hot submitted\n", done
            job = http.get("/v1/jobs/hot?pool=fast").json()
            assert (job["state"], job.get("error", "")) == ("waiting", "")
            assert (job["script"], job["interval_ms"], job["failures_max"], job["parallel"]) == (
                hot["script"],
                1_000,
                3,
                2,
            )
            again = run(node, "restore", path, "--force")
            assert again.returncode == 0 and "stream job" not in again.stdout, again
            assert http.get("/v1/jobs/hot?pool=fast").json()["state"] == "waiting"


@pytest.mark.parametrize("flags", [(), ("--no-queues",)], ids=["installed", "copied"])
def test_a_restore_does_not_bring_back_a_revoked_token(directory, tmp_path, settings, flags):
    path = str(tmp_path / "all.qb")
    with Cluster(directory, 1, settings) as cluster, http_to(node := started(cluster)) as http:
        for name in "leaked", "kept":
            made = {"name": name, "grants": [{"rights": ["read"]}]}
            assert http.post("/access/tokens", json=made).is_success
        assert run(node, "backup", path).returncode == 0
        assert http.delete("/access/tokens/leaked").is_success
        assert run(node, "restore", path, *flags).returncode == 0
        assert [each["name"] for each in http.get("/access/tokens").json()["tokens"]] == ["kept"]
