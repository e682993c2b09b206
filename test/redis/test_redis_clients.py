# SPDX-License-Identifier: Apache-2.0
"""Runs published Redis clients in other languages against a cluster, and checks that their counters
stay correct while a leader is killed, and that they keep their state when their node restarts. A
client is skipped, with the reason, if its toolchain is not installed or its package registry is
unreachable.
"""

import contextlib
import os
import pathlib
import shutil
import subprocess
import sys

import pytest
import redis

from cluster import GROUPS, STEADY, Cluster, free_port
from redis_servers import wait

HERE = pathlib.Path(__file__).resolve().parent
SOURCES = HERE / "redis_clients"
# Downloads and build results are cached here between runs.
BUILT = pathlib.Path(os.environ.get("QUORATE_CLIENTS") or HERE.parents[1] / "build/redis_clients")
FETCH_WITHIN = 90
FETCH_TRIES = 2
# Common toolchain locations that may be missing from PATH.
TOOLS = os.pathsep.join(
    [
        os.environ.get("PATH", ""),
        "/usr/local/go/bin",
        "/usr/lib/go/bin",
        "/snap/bin",
        "/opt/maven/bin",
        "/usr/local/bin",
    ]
)
ENVIRONMENT = {**os.environ, "PATH": TOOLS}
BUILD_WITHIN = 170
# Caches why a client could not be downloaded, so that each download is tried once per run.
UNREACHED = {}
HAPROXY_CONFIG = """
global
  maxconn 100
listen redis
  bind 127.0.0.1:{port}
  timeout connect 1m
  timeout client 1h
  timeout server 1h
  option redispatch 1
  server first 127.0.0.1:{first} check inter 100ms fall 1
  server second 127.0.0.1:{second} backup
"""


def fetch(name, command, place):
    """Downloads from a package registry. Skips the test if the registry is unreachable."""
    why = ""
    for _ in range(FETCH_TRIES):
        try:
            done = subprocess.run(
                command,
                cwd=place,
                capture_output=True,
                text=True,
                timeout=FETCH_WITHIN,
                check=False,
                env=ENVIRONMENT,
            )
            if done.returncode == 0:
                return
            why = f"{command[0]} could not fetch: {(done.stderr or done.stdout).strip()[-300:]}"
        except subprocess.TimeoutExpired:
            why = f"{command[0]} fetched nothing within {FETCH_WITHIN} s"
    UNREACHED[name] = why
    pytest.skip(why)


def made(name, tools, fetching, building=()):
    """Returns a cached copy of the client's sources, built and with its dependencies."""
    missing = [tool for tool in tools if shutil.which(tool, path=TOOLS) is None]
    if missing:
        pytest.skip(f"not on this machine: {', '.join(missing)}")
    if name in UNREACHED:
        pytest.skip(UNREACHED[name])
    place = BUILT / name
    for source in (SOURCES / name).iterdir():
        target = place / source.name
        if not target.exists() or target.read_bytes() != source.read_bytes():
            place.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, target)
            (place / "made").unlink(missing_ok=True)
    if not (place / "made").exists():
        fetch(name, fetching, place)
        for command in building:
            done = subprocess.run(
                command,
                cwd=place,
                capture_output=True,
                text=True,
                timeout=BUILD_WITHIN,
                check=False,
                env=ENVIRONMENT,
            )
            assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        (place / "made").touch()
    return place


def ioredis():
    place = made("ioredis", ["node", "npm"], ["npm", "install", "--no-audit", "--no-fund"])
    return ["node", str(place / "check.js")], "io:count"


def goredis():
    place = made(
        "goredis", ["go"], ["go", "mod", "download"], [["go", "build", "-o", "check", "."]]
    )
    return [str(place / "check")], "go:count"


def jedis():
    place = made(
        "jedis",
        ["java", "javac", "mvn"],
        ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=jars"],
        [["javac", "-cp", "jars/*", "Check.java"]],
    )
    return ["java", "-cp", f"{place}/jars/*:{place}", "Check"], "java:count"


CLIENTS = [ioredis, goredis, jedis]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("clients") / "cluster") as started:
        yield started.start().wait_settled()


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["plain", "cluster"])
@pytest.mark.parametrize("client", CLIENTS)
def test_each_stock_client_runs_unchanged(client, kind, shared):
    command, _ = client()
    ports = [str(node.resp) for node in shared.nodes.values()]
    flushed = subprocess.run(
        ["redis-cli", "-p", ports[0], "flushall"], capture_output=True, timeout=30, check=True
    )
    assert flushed.stdout == b"OK\n"
    done = subprocess.run(
        [*command, "check", kind, *ports],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env=ENVIRONMENT,
    )
    assert done.stdout == "ok\n", done.stdout + done.stderr


@pytest.mark.soak
@pytest.mark.parametrize("client", CLIENTS)
def test_each_stock_client_counts_correctly_while_a_leader_is_killed(client, cluster):
    command, key = client()
    survivor = cluster.nodes[1]
    ports = [str(node.resp) for node in cluster.nodes.values()]
    process = subprocess.Popen(
        [*command, "count", "cluster", *ports],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=ENVIRONMENT,
    )
    assert process.stdout.readline() == "counting\n"
    victims = [cluster.leader(group) for group in range(1, GROUPS + 1)]
    victim = next((node for node in victims if node is not survivor), cluster.nodes[2])
    victim.kill()
    cluster.wait(lambda: "" if cluster.leader(1).running else "no leader")
    victim.start()
    # Do not wait for "healthy": under load, the replicas are never all at the same index.
    cluster.wait(lambda: "" if victim.ready() else "the killed node is not back")
    process.stdin.write("\n")
    said, _ = process.communicate(timeout=120)
    cluster.wait_healthy()
    answered, unknown = (int(word) for word in said.split())
    value = subprocess.run(
        ["redis-cli", "-p", str(survivor.resp), "get", key],
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    ).stdout
    assert answered <= int(value) <= answered + unknown


def restart_program(client):
    """Returns the command of a program that has a subscriber, a connection in database 3, and a
    client-side cache if the client has one. For each line of input, it prints the last message of
    the channel `news`, the key `database` in database 3, and the cached key `price`."""
    if client.startswith("redis-py"):
        return [sys.executable, SOURCES / "restart.py", client]
    if client in ("ioredis", "node-redis"):
        place = made("restart_js", ["node", "npm"], ["npm", "install", "--no-audit", "--no-fund"])
        return ["node", place / "restart.js", client]
    if client == "go-redis":
        place = made(
            "restart_go", ["go"], ["go", "mod", "download"], [["go", "build", "-o", "restart", "."]]
        )
        return [place / "restart"]
    place = made(
        "restart_java",
        ["java", "javac", "mvn"],
        ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=jars"],
        [["javac", "-cp", "jars/*", "Restart.java"]],
    )
    return ["java", "-cp", f"{place}/jars/*:{place}", "Restart", client]


@contextlib.contextmanager
def running(command, **options):
    with subprocess.Popen(command, text=True, env=ENVIRONMENT, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("haproxy"), reason="HAProxy is not installed")
@pytest.mark.parametrize(
    "client",
    ["redis-py", "redis-py-resp2", "ioredis", "node-redis", "go-redis", "jedis", "lettuce"],
)
def test_each_stock_client_keeps_its_state_when_its_node_restarts(client, tmp_path):
    command, port = restart_program(client), free_port()
    settings = {**STEADY, "cluster.partitions": 1, "resp.load_balancer": f"127.0.0.1:{port}"}
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path / "cluster", settings=settings))
        first, second = cluster.nodes[1], cluster.nodes[2]
        first.environment = {"QUORATE_RESP_DRAIN_TIME": "100ms"}
        cluster.start()
        (tmp_path / "haproxy.cfg").write_text(
            HAPROXY_CONFIG.format(port=port, first=first.resp, second=second.resp)
        )
        other = redis.Redis(port=second.resp)
        redis.Redis(port=second.resp, db=3).set("database", 3)

        def complaint(word):
            other.publish("news", word)
            print(file=program.stdin, flush=True)
            seen = program.stdout.readline().split()
            return "" if seen == [word, "3", word] else f"the client sees {seen}"

        def expect(word):
            other.set("price", word)
            cluster.wait(lambda: complaint(word))

        stack.enter_context(running(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"]))
        wait(redis.Redis(port=port, protocol=2).ping, "HAProxy reaches no node")
        program = stack.enter_context(
            running([*command, str(port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        expect("before")
        assert first.stop() == 0
        expect("moved")
        expect("later")  # the new connection must track the key again
