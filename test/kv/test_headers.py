# SPDX-License-Identifier: Apache-2.0
"""Every route obeys or refuses each header that guards a write or selects data."""

import re

import httpx
import pytest

from cluster import Cluster

# Each header with an invalid value, and a part of the error of a route that reads it.
HEADERS = {
    "Quorate-Keyspace": ("nowhere", "keyspace"),
    "Quorate-Fence": ("no token", "fence"),
    "Quorate-Ttl": ("soon", "ttl"),
    "Quorate-Consistency": ("strong", "consistency"),
    "Quorate-Bound": ("soon", "bound"),
    "Quorate-Key-Space": ("default", "Quorate-Key-Space"),
    "If-Match": ("no tag", "If-Match"),
    "If-None-Match": ("no tag", "If-None-Match"),
    "If-Unmodified-Since": ("Thu, 01 Jan 1970 00:00:00 GMT", "If-Unmodified-Since"),
}


@pytest.fixture(scope="module")
def http(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("headers") / "cluster", count=1) as cluster:
        node = cluster.start().nodes[1]
        node.client().insist("PUT", "/v1/kv/1", b"1")
        with httpx.Client(base_url=f"http://127.0.0.1:{node.http}", timeout=30) as client:
            yield client


@pytest.mark.parametrize("header", HEADERS)
def test_every_route_refuses_an_invalid_or_unsupported_option_header(http, header):
    value, part = HEADERS[header]
    ignoring = []
    paths = http.get("/openapi.json").json()["paths"]
    assert len(paths) > 80
    for path, methods in paths.items():
        for method, operation in methods.items():
            if header == "If-None-Match" and method == "get":
                continue  # the full response is always correct
            query = {"offset": 0 for each in operation["parameters"] if each["name"] == "offset"}
            with http.stream(
                method, re.sub(r"\{\w+\}", "1", path), params=query, headers={header: value}
            ) as response:
                if response.is_success or part.lower() not in response.read().decode().lower():
                    ignoring.append(f"{method} {path}")
    assert not ignoring


def test_a_ttl_header_is_applied_and_a_duplicate_keyspace_header_is_refused(http):
    assert http.put("/v1/caches/default/a", content="1", headers={"Quorate-Ttl": "1h"}).is_success
    assert http.get("/v1/kv/a?meta").json()["ttl_ms"] > 3_000_000
    twice = [("Quorate-Keyspace", "default"), ("Quorate-Keyspace", "db1")]
    assert http.get("/v1/kv/a", headers=twice).status_code == 400
