# SPDX-License-Identifier: Apache-2.0
"""Server setups for applications: three nodes, one Redis, or Valkey with replicas and Sentinel.

Each is a context manager. `ports` are for plain clients, and `sentinels` for Sentinel clients. The
`servers` can be killed, started, paused and resumed.
"""

import contextlib
import functools
import pathlib
import signal
import socket
import ssl
import subprocess
import time

import redis

from client import Client
from cluster import BINARY, STEADY, WITH_SENTINEL, Cluster, free_port
from redis_flows import conda

HAPROXY_FILE = pathlib.Path(__file__).resolve().parents[3] / "deploy/haproxy/haproxy.cfg"
ROOT_TOKEN = "r" * 48
# One partition, as by default, so that a script can use any keys. The rest saves processor time.
SETTINGS = {"cluster.partitions": 1, "storage.segment_bytes": "4MiB"}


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

    def __init__(self, directory, settings=STEADY, first_port=None, network=None):
        self.first_port = first_port
        super().__init__(
            pathlib.Path(directory) / "cluster",
            3,
            {**SETTINGS, **WITH_SENTINEL, **settings},
            network,
        )
        self.servers = list(self.nodes.values())
        self.ports = [node.resp for node in self.servers]
        self.sentinels = [node.sentinel for node in self.servers]

    def _make(self, number, data=None):
        node = super()._make(number, data)
        if self.network:
            node.client_host = node.host
        if number == 2 and self.first_port:  # balancing gives the keys' group to node 1
            node.resp = self.first_port
        return node

    def __enter__(self):
        return self.start()

    def wait_whole(self):
        self.wait_caught_up()

    def put_follower_first(self):
        """Two of three clients reach a follower of the keys' group, so `ports` begins with one."""
        leader = self.wait_settled().leader()
        assert leader.resp != self.first_port, "the node with the fixed port must be a follower"
        self.ports.sort(key=lambda port: port == leader.resp)


def private(path, text):
    path.write_text(text)
    path.chmod(0o600)
    return str(path)


class RootClient(Client):
    """Uses TLS and the root token."""

    def __init__(self, port, authority, timeout=5.0, host="127.0.0.1"):
        context = ssl.create_default_context(cafile=authority)
        super().__init__(
            port,
            timeout,
            lambda _, seconds: context.wrap_socket(
                socket.create_connection((host, port), seconds), server_hostname="localhost"
            ),
        )

    def call(self, method, path, body=None, headers=None):
        return super().call(
            method, path, body, {"Authorization": f"Bearer {ROOT_TOKEN}", **(headers or {})}
        )


def haproxy_configuration(nodes, port):
    """Returns the file of deploy/ with these nodes. Redis clients connect to `port` on loopback."""
    replacements = {
        "maxconn 8000": "maxconn 400",  # for the usual limit of 1,024 descriptors
        "parse-resolv-conf": "nameserver unused 127.0.0.1:9",
        "bind :7001": f"bind 127.0.0.1:{port}",
        "bind :8001": f"bind 127.0.0.1:{free_port()}",
    }
    for node in nodes:
        replacements[f"db{node.number}:7001"] = f"{node.client_host}:{node.resp}"
        replacements[f"db{node.number}:8001"] = f"{node.client_host}:{node.http}"
    text = HAPROXY_FILE.read_text()
    for old, new in replacements.items():
        text = text.replace(old, new)
    return text


class BalancedNodes(Nodes):
    """Three nodes with TLS and access control, behind the HAProxy configuration of deploy/. With
    a `network`, the caller must be inside its fourth namespace."""

    def __init__(self, directory, declarations, settings=STEADY, network=None):
        certificates = directory / "certs"
        for number in "123":
            hosts = "localhost,127.0.0.1" + (f",{network.host(number)}" if network else "")
            subprocess.run(
                [BINARY, "certs", "node", number, "--hosts", hosts, "--dir", certificates],
                check=True,
                capture_output=True,
            )
        super().__init__(
            directory,
            {
                **settings,
                "tls.directory": str(certificates),
                "access.control": True,
                "access.root_token_file": private(directory / "root.token", ROOT_TOKEN),
                "declarations": private(directory / "declarations.conf", declarations),
            },
            network=network,
        )
        self.authority, self.port = str(certificates / "ca.pem"), free_port()
        for node in self.servers:
            node.client = functools.partial(
                RootClient, node.http, self.authority, host=node.client_host
            )
        text = haproxy_configuration(self.servers, self.port)
        text = text.replace("/etc/haproxy/quorate-ca.pem", self.authority)
        (self.directory / "haproxy.cfg").write_text(text)

    def start(self):
        for node in self.servers:
            node.start()
        wait(lambda: all("declared" in node.log_text() for node in self.servers), "no users", 300)
        self.wait_whole()
        with open(self.directory / "haproxy.log", "w") as log:
            self.proxy = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", "haproxy", "-db", "-f", "haproxy.cfg"],
                cwd=self.directory,
                stdout=log,
                stderr=log,
            )
        wait(self.connect("", ROOT_TOKEN).ping, "HAProxy reaches no node")
        return self

    def __exit__(self, *error):
        self.proxy.kill()
        self.proxy.wait()
        super().__exit__(*error)

    def url(self, user, password):
        return f"rediss://{user}:{password}@localhost:{self.port}/0"

    def connect(self, user, password):
        return redis.from_url(
            self.url(user, password),
            ssl_ca_certs=self.authority,
            protocol=2,
            socket_timeout=10,
            retry=None,
        )


class RedisProcess:
    def __init__(self, directory, lines, *options, port=None, program="redis-server"):
        self.resp, self.options, self.program = port or free_port(), options, program
        self.directory = pathlib.Path(directory) / f"redis{self.resp}"
        self.directory.mkdir()
        (self.directory / "redis.conf").write_text(
            "\n".join([f"port {self.resp}", "bind 127.0.0.1", "logfile log", *lines, ""])
        )
        self.start()

    def start(self):
        self.process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", self.program, "./redis.conf", *self.options],
            cwd=self.directory,
        )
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


def redis_7_0():
    return conda("redis-server=7.0.12") / "bin/redis-server"


def redis_7_4():
    return conda("redis-server=7.4.7") / "bin/redis-server"


def redis_8_8():
    return conda("redis-server=8.8.0") / "bin/redis-server"


def valkey_9_1():
    return conda("valkey-server=9.1.0") / "bin/valkey-server"


class OneRedis:
    name = "Redis"

    def __init__(self, directory, first_port=None):
        self.servers = [RedisProcess(directory, ['save ""'], port=first_port, program=redis_7_4())]
        self.ports = [self.servers[0].resp] * 3

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.servers[0].kill()


class ReplicatedValkey:
    """A primary and two replicas, tuned for safety. All sync every write to disk. A primary refuses
    writes if no replica has responded for a second, which is before the Sentinels replace it. The
    Sentinels are never killed or paused."""

    name = "Valkey"

    def __init__(self, directory):
        start = functools.partial(RedisProcess, directory, program=valkey_9_1())
        safe = [
            'save ""',
            "appendonly yes",
            "appendfsync always",
            "repl-diskless-sync-delay 0",
            "min-replicas-to-write 1",
            "min-replicas-max-lag 1",
        ]
        first = start(safe)
        self.servers = [
            first,
            *(start([*safe, f"replicaof 127.0.0.1 {first.resp}"]) for _ in range(2)),
        ]
        wait(lambda: connect(first.resp).info()["connected_slaves"] == 2, "a replica is missing")
        watching = [
            f"sentinel monitor mymaster 127.0.0.1 {first.resp} 2",
            "sentinel down-after-milliseconds mymaster 2000",
            "sentinel failover-timeout mymaster 10000",
        ]
        self.watchers = [start(watching, "--sentinel") for _ in range(3)]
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
        return sum(role.get("master_link_status") == "up" for role in roles.values()) == 2 and all(
            view["flags"] == roles[view["port"]]["role"] == "master"
            and view["num-slaves"] == 2
            and view["num-other-sentinels"] == 2
            for view in views
        )

    def wait_whole(self):
        wait(self.is_whole, "Valkey has no primary with two replicas")
