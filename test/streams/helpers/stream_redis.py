# SPDX-License-Identifier: Apache-2.0
"""Runs stream jobs that read and write the Redis keys of one node."""

import itertools
import json
import struct
import subprocess

import pytest
import redis

from checksum import crc32c
from cluster import BINARY, STEADY, Cluster
from stream_cluster import quorate


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("redis") / "cluster", 1, settings=STEADY) as made:
        yield made.start()


@pytest.fixture
def client(cluster):
    with redis.Redis(port=cluster.running()[0].resp, decode_responses=True) as made:
        yield made
        for job in json.loads(quorate(cluster, "list", "--json").stdout)["jobs"]:
            quorate(cluster, "cancel", job["name"])
            quorate(cluster, "delete", job["name"])
        made.flushall()


def run(cluster, directory, script, *options):
    (directory / "job.sql").write_text(script)
    return subprocess.run(
        [
            BINARY,
            "stream",
            "run",
            "--cluster",
            f"127.0.0.1:{cluster.running()[0].resp}",
            *options,
            "job.sql",
        ],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def add(client, stream, entries):
    with client.pipeline(transaction=False) as pipeline:
        for entry in entries:
            pipeline.xadd(stream, entry)
        return pipeline.execute()


SCORES = "CREATE TABLE scores (player VARCHAR, points BIGINT) WITH (connector = 'stream');"
COPY = SCORES + "CREATE MATERIALIZED VIEW copy WITH (connector = 'stream') AS FROM scores;"


def age_checkpoints(directory, days):
    """Backdates each checkpoint; its timestamp is stored after the DuckDB version."""
    for path in directory.glob("checkpoint*"):
        body = bytearray(path.read_bytes()[4:])
        length = body.index(b"\0\0") + 2  # of the timestamp and the description of the steps
        at = next(i for i in itertools.count(length) if body[i] < 128) + 1
        struct.pack_into("<q", body, at, struct.unpack_from("<q", body, at)[0] - days * 864 * 10**8)
        path.write_bytes(crc32c(body) + body)
