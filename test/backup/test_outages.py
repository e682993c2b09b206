# SPDX-License-Identifier: Apache-2.0
"""Follows the recovery procedures of docs/operations and docs/guide step by step."""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import time

import pytest

from backups import contents, http_to, run
from cluster import BINARY, GROUPS, Cluster, free_port

EXAMPLES = pathlib.Path(__file__).resolve().parents[2] / "clients/python/examples"
ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")


def fill(cluster):
    with http_to(cluster) as http:
        items = [{"key": f"k{n}", "value": f"value {n}"} for n in range(2_000)]
        assert http.post("/v1/kv:put_many", json={"items": items}).is_success
        assert http.post("/v1/keyspaces", json={"name": "orders"}).is_success
        assert http.put("/v1/kv/1?keyspace=orders", content=b"an order").is_success
        assert http.post(
            "/v1/queues/mails/produce", json={"messages": [{"body": "welcome ada"}]}
        ).is_success
        assert http.put("/access/users/ada", json={"password": "correct horse"}).is_success


def leads_the_meta_group(node):
    return node.status(60)["groups"][0]["role"] == "leader"


def test_the_data_of_one_surviving_node_is_restored_into_a_new_cluster(directory, tmp_path, keep):
    """Two of three disks are lost. Their nodes restart empty, and must not create a new cluster."""
    rescue = str(tmp_path / "rescue.qb")
    with Cluster(f"{directory}/old") as cluster:
        cluster.start()
        fill(cluster)
        expected = contents(cluster), contents(cluster, "orders")
        cluster.wait_healthy()
        left, *lost = cluster.nodes.values()
        for node in lost:
            node.kill()
            shutil.rmtree(node.data)
        # A leader that has not stepped down yet would send them its cluster map, and their error
        # messages would be less specific.
        cluster.wait(lambda: "it leads yet" if leads_the_meta_group(left) else "")
        for node in lost:
            node.start()
        cluster.wait(
            lambda: (
                ""
                if all(
                    "Do not delete" in (node.status() or {"ready_why": ""})["ready_why"]
                    for node in lost
                )
                else "no warning"
            )
        )
        cluster.wait(lambda: "it serves" if left.ready() else "")
        address = f"127.0.0.1:{left.http}"
        seen = subprocess.run(
            [BINARY, "cluster", "status", "--node", address],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert seen.returncode == 3 and "A majority is permanently lost" in seen.stdout, seen
        seen = subprocess.run(
            [BINARY, "cluster", "status", "--node", f"127.0.0.1:{lost[0].http}"],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert "does not know the members" in seen.stdout and "upgrade" not in seen.stdout, seen
        done = run(cluster, "backup", rescue, "--survivor")
        assert done.returncode == 2 and b"name it with --node" in done.stderr, done
        done = subprocess.run(
            [BINARY, "backup", rescue, "--survivor", "--node", address],
            capture_output=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        keep(cluster)
    with Cluster(f"{directory}/new") as cluster:
        cluster.start()
        done = run(cluster, "restore", rescue)
        assert done.returncode == 0, done.stderr
        assert (contents(cluster), contents(cluster, "orders")) == expected
        done = run(cluster, "queue", "consume", "mails")
        assert b"welcome ada" in done.stdout, done
        with http_to(cluster) as http:
            assert [user["name"] for user in http.get("/access/users").json()["users"]] == ["ada"]
        keep(cluster)


def test_deleted_keys_are_restored_into_a_live_cluster(cluster, tmp_path):
    fill(cluster)
    night = str(tmp_path / "night.qb")
    assert run(cluster, "backup", night).returncode == 0
    with http_to(cluster) as http:
        for key in ("k17", "k170"):
            assert http.delete(f"/v1/kv/{key}").is_success
        for key in ("k171", "k5", "new"):
            assert http.put(f"/v1/kv/{key}", content=b"since then").is_success
    now = contents(cluster)
    done = run(cluster, "restore", night)
    assert done.returncode == 1 and b"--prefix" in done.stderr, done
    done = run(cluster, "restore", night, "--prefix", "k17")
    assert done.returncode == 0 and b"2 stored, 109 kept" in done.stdout, done
    assert contents(cluster) == {**now, "k17": ("value 17", True), "k170": ("value 170", True)}
    done = run(cluster, "restore", night, "--prefix", "k171", "--force")
    assert done.returncode == 0 and contents(cluster)["k171"] == ("value 171", True), done
    assert contents(cluster)["k5"] == ("since then", True)
    done = run(cluster, "restore", night, "--prefix", "nothing")
    assert done.returncode == 1 and b"no key began with 'nothing'" in done.stderr, done
    done = run(cluster, "restore", night, "--prefix", "1", "--keyspace", "orders")
    assert b"0 stored, 1 kept" in done.stdout, done


@pytest.mark.soak
def test_nodes_that_joined_later_restart_after_all_addresses_have_changed(cluster):
    """No founding node is left, so only cluster.nodes has the addresses of the others."""
    client = cluster.nodes[1].client()
    assert client.insist("PUT", "/v1/kv/before", "x").ok
    client.close()
    for number in (4, 5, 6):
        cluster.join(number)
        cluster.wait_healthy()
        done = run(cluster, "cluster", "delete-node", str(number - 3))
        assert done.returncode == 0, done.stderr
        cluster.wait(lambda old=cluster.nodes[number - 3]: "it runs yet" if old.running else "")
        cluster.forget(number - 3)
        cluster.wait_healthy()
    for node in cluster.nodes.values():
        assert node.stop() == 0
        node.raft = free_port()
    for node in cluster.nodes.values():
        node.configure(
            {"nodes": [n.address for n in cluster.nodes.values()], "groups": GROUPS},
            cluster.settings,
        )
        node.start()
    cluster.wait_healthy()
    client = cluster.nodes[5].client()
    assert client.insist("GET", "/v1/kv/before").body == b"x"
    client.close()


@pytest.mark.soak
def test_the_cron_example_survives_an_outage(directory):
    with Cluster(directory, count=1) as cluster:
        node = cluster.start().nodes[1]
        job = subprocess.Popen(
            [sys.executable, EXAMPLES / "cron.py", "0.1"],
            stdout=subprocess.PIPE,
            text=True,
            env={
                **os.environ,
                "PYTHONPATH": str(EXAMPLES.parent),
                "QUORATE_NODES": f"127.0.0.1:{node.http}",
            },
        )
        try:
            reads_until(job, "report 3")
            node.kill()
            reads_until(job, "no longer the leader")
            node.start()
            reads_until(job, "report")
        finally:
            job.kill()
            job.communicate()


def reads_until(process, begin):
    while not (line := process.stdout.readline()).startswith(begin):
        assert line, f"it has ended before it said {begin!r}"


class Secured:
    """Nodes set up as in docs/guide/production.md, and the operator's command line."""

    def __init__(self, directory, count=1):
        self.certs = pathlib.Path(directory) / "certs"
        token = pathlib.Path(directory) / "root.token"
        token.write_text("r" * 48 + "\n")
        token.chmod(0o600)
        numbers = [str(number) for number in range(1, count + 1)]
        assert self.run("certs", "node", *numbers, "--dir", str(self.certs)).returncode == 0
        self.cluster = Cluster(
            f"{directory}/cluster",
            count=count,
            settings={
                "tls.directory": str(self.certs),
                "access.control": True,
                "access.root_token_file": str(token),
            },
        )
        self.node = self.cluster.nodes[1]
        nodes = ",".join(f"127.0.0.1:{node.http}" for node in self.cluster.nodes.values())
        self.environment = {
            **os.environ,
            "QUORATE_NODES": nodes,
            "QUORATE_TLS_AUTHORITY": str(self.certs / "ca.pem"),
            "QUORATE_TOKEN": "r" * 48,
        }

    def run(self, *words):
        return subprocess.run(
            [BINARY, *words],
            capture_output=True,
            text=True,
            timeout=60,
            env=getattr(self, "environment", None),
            check=False,
        )

    def wait(self, *words, until, within=60):
        end = time.monotonic() + within
        while not until(done := self.run(*words)):
            assert time.monotonic() < end, done
            time.sleep(0.1)


@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
def test_a_job_runs_in_a_cluster_with_tls_and_access_control(directory, tmp_path):
    secured = Secured(directory)
    script = tmp_path / "count.sql"
    script.write_text("""
      CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 3);
      CREATE TABLE seen (n BIGINT) WITH (connector = 'keys');
      INSERT INTO seen SELECT n FROM numbers;""")
    with secured.cluster:
        secured.node.start()
        secured.wait("kv", "put", "a", "1", until=lambda done: done.returncode == 0)
        with open(tmp_path / "worker.log", "wb") as log:
            worker = subprocess.Popen(
                [
                    "setpriv",
                    "--pdeathsig",
                    "KILL",
                    BINARY,
                    "stream",
                    "worker",
                    "--cluster",
                    f"127.0.0.1:{secured.node.resp}",
                ],
                stdout=log,
                stderr=log,
                env=secured.environment,
            )
        try:
            submitted = secured.run("stream", "submit", str(script))
            assert submitted.returncode == 0, submitted
            secured.wait("kv", "get", "seen:2", until=lambda done: done.returncode == 0)
            assert json.loads(secured.run("kv", "get", "seen:2").stdout) == {"n": 2}
        finally:
            worker.kill()
            worker.wait()


@pytest.mark.skipif(shutil.which("openssl") is None, reason="not on this machine: openssl")
def test_an_expired_certificate_is_reported_as_expired(directory):
    secured = Secured(directory)
    for words in (
        "req -new -key node-1.key -subj /CN=node-1 -out request "
        "-addext subjectAltName=IP:127.0.0.1",
        "x509 -req -in request -copy_extensions copy -CA ca.pem -CAkey ca.key "
        "-days 0 -out node-1.pem",
    ):
        subprocess.run(
            ["openssl", *words.split()],
            check=True,
            timeout=60,
            capture_output=True,
            cwd=secured.certs,
        )
    time.sleep(2)  # until it has expired; OpenSSL 3.5 refuses a negative number of days
    with secured.cluster:
        secured.node.start()
        secured.cluster.wait(lambda: "" if "listen" in secured.node.log_text() else "it starts")
        assert "has expired: other nodes and clients refuse it" in secured.node.log_text()
        done = secured.run("cluster", "status")
        assert "certificate has expired" in done.stderr and "quorate certs" in done.stderr, done


def test_a_new_ca_replaces_a_ca_whose_key_is_lost(directory):
    """Takes three rolling restarts, during which the cluster stays available."""
    secured = Secured(directory, count=3)
    new = pathlib.Path(directory) / "new"
    assert secured.run("certs", "node", "1", "2", "3", "--dir", str(new)).returncode == 0
    authority = secured.certs / "ca.pem"
    with secured.cluster as cluster:
        for node in cluster.nodes.values():
            node.start()
        secured.wait("kv", "put", "round", "0", until=lambda done: done.returncode == 0)
        for number in (1, 2, 3):
            if number == 1:
                authority.write_text(authority.read_text() + (new / "ca.pem").read_text())
            elif number == 2:
                for file in new.glob("node-*"):
                    shutil.copy(file, secured.certs)
            else:
                shutil.copy(new / "ca.pem", authority)
            for node in cluster.nodes.values():
                assert node.stop() == 0
                assert secured.run("kv", "put", "round", str(number)).returncode == 0
                node.start()
                secured.wait(
                    "cluster",
                    "status",
                    "--node",
                    f"127.0.0.1:{node.http}",
                    until=lambda done: "is ready" in done.stdout,
                )
        assert secured.run("kv", "get", "round").stdout == "3"
