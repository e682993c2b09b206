# SPDX-License-Identifier: Apache-2.0
"""A real Redis server, as the backing store of a cache region."""

import shutil
import subprocess
import time

import pytest
import redis

from cluster import free_port

# The checker in Debian's redis-tools is the Redis server, if it is called by that name.
REDIS = shutil.which("redis-check-rdb")


class RedisServer:
    """A Redis server that can be killed, and recovers from its append-only file on restart."""

    def __init__(self, directory):
        self.directory, self.port, self.process = directory, free_port(), None

    def start(self):
        self.process = subprocess.Popen(
            [
                "redis-server",
                "--port",
                str(self.port),
                "--dir",
                str(self.directory),
                "--save",
                "",
                "--appendonly",
                "yes",
                "--appendfsync",
                "always",
            ],
            executable=REDIS,
            stdout=subprocess.DEVNULL,
        )
        self.client = redis.Redis(port=self.port)
        for _ in range(300):
            try:
                if self.client.ping():
                    return self
            except redis.exceptions.RedisError:
                time.sleep(0.05)
        raise AssertionError("redis-server does not answer")

    def kill(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture
def server(tmp_path):
    made = RedisServer(tmp_path).start()
    yield made
    made.kill()
