# SPDX-License-Identifier: Apache-2.0
"""Server setups for applications: three nodes, one Redis, or Redis with a replica and Sentinel.

Each is a context manager. `ports` are for plain clients, and `sentinels` for Sentinel clients. The
`servers` can be killed, started, paused and resumed.
"""
import contextlib
import pathlib
import signal
import subprocess
import time

import redis

from cluster import STEADY, WITH_SENTINEL, Cluster, free_port

# One partition, as by default, so that a script can use any keys. The rest saves processor time.
SETTINGS = {"cluster.partitions": 1, "storage.segment_bytes": "4MiB", "loop.spin": "0s"}


def connect(port):
    return redis.Redis("127.0.0.1", port, protocol=2, socket_timeout=10, retry=None)


def wait(is_done, what, within=120):
    deadline = time.monotonic() + within
    while time.monotonic() < deadline:
        with contextlib.suppress(redis.RedisError):
            if found := is_done():
                return found
        time.sleep(0.2)
    raise TimeoutError(f"after {within} s: {what}")


class Nodes(Cluster):
    name = "Quorate"

    def __init__(self, directory, settings=STEADY, first_port=None):
        self.first_port = first_port
        super().__init__(pathlib.Path(directory) / "cluster", 3,
                         {**SETTINGS, **WITH_SENTINEL, **settings})
        self.servers = list(self.nodes.values())
        self.ports = [node.resp for node in self.servers]
        self.sentinels = [node.sentinel for node in self.servers]

    def _make(self, number, data=None):
        node = super()._make(number, data)
        if number == 1 and self.first_port:
            node.resp = self.first_port
        return node

    def __enter__(self):
        return self.start()

    def wait_whole(self):
        self.wait_caught_up()


class RedisProcess:
    def __init__(self, directory, lines, *options, port=None, program="redis-server"):
        self.resp, self.options, self.program = port or free_port(), options, program
        self.directory = pathlib.Path(directory) / f"redis{self.resp}"
        self.directory.mkdir()
        (self.directory / "redis.conf").write_text(
            "\n".join([f"port {self.resp}", "bind 127.0.0.1", "logfile log", *lines, ""]))
        self.start()

    def start(self):
        self.process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", self.program,
                                         "./redis.conf", *self.options], cwd=self.directory)
        wait(connect(self.resp).ping, "Redis does not answer")

    @property
    def running(self):
        return self.process.poll() is None

    def kill(self):
        self.process.kill()
        self.process.wait()

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)


class OneRedis:
    name = "Redis"

    def __init__(self, directory, first_port=None):
        self.servers = [RedisProcess(directory, ['save ""'], port=first_port)]
        self.ports = [self.servers[0].resp] * 3

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.servers[0].kill()


class ReplicatedRedis:
    """Both servers sync every write to disk. The Sentinels are never killed or paused."""
    name = "Redis"

    def __init__(self, directory):
        durable = ['save ""', "appendonly yes", "appendfsync always", "repl-diskless-sync-delay 0"]
        first = RedisProcess(directory, durable)
        self.servers = [first, RedisProcess(directory,
                                            [*durable, f"replicaof 127.0.0.1 {first.resp}"])]
        wait(lambda: connect(first.resp).info()["connected_slaves"], "there is no replica")
        watching = [f"sentinel monitor mymaster 127.0.0.1 {first.resp} 2",
                    "sentinel down-after-milliseconds mymaster 2000",
                    "sentinel failover-timeout mymaster 10000"]
        self.watchers = [RedisProcess(directory, watching, "--sentinel") for _ in range(3)]
        self.sentinels = [watcher.resp for watcher in self.watchers]

    def __enter__(self):
        self.wait_whole()
        return self

    def __exit__(self, *_):
        for process in self.servers + self.watchers:
            process.kill()

    def is_whole(self):
        roles = {server.resp: connect(server.resp).info("replication") for server in self.servers}
        views = [connect(port).sentinel_master("mymaster") for port in self.sentinels]
        return (any(role.get("master_link_status") == "up" for role in roles.values())
                and all(view["flags"] == roles[view["port"]]["role"] == "master"
                        and view["num-slaves"] == 1 and view["num-other-sentinels"] == 2
                        for view in views))

    def wait_whole(self):
        wait(self.is_whole, "Redis has no master with a replica")
