# SPDX-License-Identifier: Apache-2.0
"""Takes backups and archives with the command line, and reads what a cluster holds."""

import json
import os
import subprocess
import time

import httpx
import pytest

from cluster import BINARY
from waiting import wait_until
from workers import nodes_of


def run(cluster, *words, stdin=None):
    return subprocess.run(
        [BINARY, *words, "--node", nodes_of(cluster)],
        input=stdin,
        capture_output=True,
        timeout=120,
        check=False,
    )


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


# With another number of groups, a restore copies the data instead of installing the images.
SHAPES = pytest.mark.parametrize("shape", [{}, {"cluster.groups": 5}], ids=["installed", "copied"])


def acquire(http, name, owner):
    return http.post(f"/v1/locks/{name}/acquire", json={"owner": owner, "lease": "5m"})


def follow(cluster, directory, *flags, environment=None):
    """Starts an archiver that runs until it is killed."""
    return subprocess.Popen(
        [BINARY, "backup", "follow", str(directory), *flags, "--node", nodes_of(cluster)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env={**os.environ, **(environment or {})},
    )


def catch_up(cluster, directory, *flags):
    done = run(cluster, "backup", "follow", str(directory), "--once", *flags)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.decode()


def write(http, method, path, **more):
    """Retries until the write gets a response, since a leader may be failing."""
    headers = {"Idempotency-Key": os.urandom(8).hex()}
    end = time.monotonic() + 60
    while True:
        answer = http.request(method, path, headers=headers, **more)
        if answer.status_code == 200:
            return answer.json()
        assert answer.json()["error"]["retry"] != "no", answer.text
        assert time.monotonic() < end, answer.text
        time.sleep(0.05)


def moment(cluster):
    """Returns a time after all acknowledged writes and before all later ones."""
    with http_to(cluster) as http:

        def now():
            return write(http, "GET", "/cluster/backup/position")["at_ms"]

        # The clocks of the leaders may differ a little.
        at_ms = now() + 20
        wait_until(lambda: now() > at_ms + 20)
    return f"@{at_ms // 1000}.{at_ms % 1000:03}"


def wait_until_archived(cluster, archive, at):
    """An archiver is still running, so the archive may end in the middle of a change."""

    def is_there():
        said = run(cluster, "backup", "verify", str(archive), "--json").stdout.splitlines()
        return said and json.loads(said[-1])["to_ms"] >= float(at[1:]) * 1000

    wait_until(is_there)


def call(http, request, **body):
    response = http.request(*request.split(), json=body or None)
    assert response.is_success, (request, response.text)
    return response.json()
