# SPDX-License-Identifier: Apache-2.0
"""The incidents of the runbook that need no network namespace, with a real Prometheus and HAProxy.
The gate has the undo of a flush (test_undo.py) and a new machine (test_init.py)."""

import contextlib
import json
import pathlib
import shutil
import socket
import subprocess
import threading

import httpx
import pytest
import redis

from alerts import RULES
from backups import catch_up, follow, run
from cluster import BINARY, STEADY, Cluster, free_port
from disks import small_cluster, small_disks
from membership import wait_until_spread
from redis_servers import HAPROXY_FILE, ROOT_TOKEN, BalancedNodes, private
from waiting import wait_until

__all__ = ["small_disks"]  # imported fixture

USER = '[user.ada]\npassword = "lovelace"\ngrants = ["writer"]'
pytestmark = [
    pytest.mark.soak,
    *(
        pytest.mark.skipif(not shutil.which(program), reason=f"{program} is not installed")
        for program in ("prometheus", "haproxy")
    ),
]


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", *map(str, command)], **options
    ) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def prometheus(cluster, folder, **scrape):
    """Yields a function that waits until exactly the given critical alerts fire."""
    port = free_port()
    targets = [f"127.0.0.1:{node.http}" for node in cluster.nodes.values()]
    (folder / "prometheus.yml").write_text(
        json.dumps(
            {
                "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
                "rule_files": [str(RULES)],
                "scrape_configs": [
                    {"job_name": "quorate", "static_configs": [{"targets": targets}], **scrape}
                ],
            }
        )
    )

    def ask(query):
        with contextlib.suppress(httpx.TransportError, ValueError):
            return httpx.get(
                f"http://127.0.0.1:{port}/api/v1/query",
                params={"query": query},
                timeout=30,
                trust_env=False,
            ).json()["data"]["result"]
        return []

    def expect(*names):
        def look():
            firing = {
                each["metric"]["alertname"].removeprefix("Quorate")
                for each in ask('ALERTS{severity="critical",alertstate="firing"}')
            }
            return "" if firing == set(names) else f"{firing} fire, not {names}"

        cluster.wait(look, 120)

    with running(
        "prometheus",
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=series",
        f"--web.listen-address=127.0.0.1:{port}",
        cwd=folder,
    ):
        wait_until(lambda: len(ask("up == 1")) == len(targets))
        yield expect


def test_an_outage_and_a_restore_without_an_archive_are_critical(cluster, tmp_path):
    assert run(cluster, "kv", "put", "a", "1").returncode == 0
    catch_up(cluster, tmp_path / "old")
    with prometheus(cluster, tmp_path) as expect:
        for number in (2, 3):
            cluster.nodes[number].kill()
        expect("NoMajority", "NoLeader")
        rescue = subprocess.run(
            [
                BINARY,
                "backup",
                tmp_path / "rescue.qb",
                "--survivor",
                "--node",
                f"127.0.0.1:{cluster.nodes[1].http}",
            ],
            timeout=120,
            check=False,
        )
        assert rescue.returncode == 0
        cluster.nodes[1].kill()
        expect("AllNodesDown")
        for node in cluster.nodes.values():
            shutil.rmtree(node.data)
        assert run(cluster.start(), "restore", tmp_path / "rescue.qb").returncode == 0
        expect("ArchiveMissing")
        assert b"new archive" in run(cluster, "backup", "follow", tmp_path / "old").stderr
        catch_up(cluster, tmp_path / "new")
        expect()
    assert run(cluster, "kv", "get", "a").stdout == b"1"


def test_a_full_disk_is_reported_as_nothing_else(directory, small_disks, tmp_path):
    with small_cluster(directory, dict(enumerate(small_disks, 1))) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=60)
        archiver = follow(cluster, tmp_path / "archive")
        with contextlib.ExitStack() as stack:
            stack.callback(archiver.kill)
            expect = stack.enter_context(prometheus(cluster, tmp_path))
            client.set("a", bytes(100_000))
            for disk in small_disks:
                (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - (3 << 20)))
            expect("DiskFull")
            with pytest.raises(redis.OutOfMemoryError, match="^command not allowed: .*disk space"):
                client.set("b", bytes(100_000))
            assert not [
                each
                for each in cluster.nodes[1].status(60)["warnings"]
                if "memory" in each or "archiver" in each
            ]
            for disk in small_disks:
                (disk / "ballast").unlink()
            expect()
            client.config_set("maxmemory", 50_000)
            expect("MemoryFull")


def test_a_certificate_near_its_end_is_critical_until_it_is_renewed(tmp_path):
    certificates = tmp_path / "certs"
    with (
        BalancedNodes(tmp_path, USER) as nodes,
        prometheus(
            nodes,
            tmp_path,
            scheme="https",
            tls_config={"ca_file": nodes.authority},
            authorization={"credentials": ROOT_TOKEN},
        ) as expect,
    ):
        lasting = (certificates / "node-1.pem").read_bytes()
        (certificates / "node-1.pem").write_bytes(
            subprocess.check_output(
                "openssl req -new -key node-1.key -subj /CN=node-1"
                " -addext subjectAltName=DNS:node-1,DNS:localhost,IP:127.0.0.1"
                " | openssl x509 -req -copy_extensions copy -CA ca.pem -CAkey ca.key -days 2",
                shell=True,
                cwd=certificates,
                timeout=60,
            )
        )
        expect("CertificateEndsNow")
        (certificates / "node-1.pem").write_bytes(lasting)
        expect()


def test_a_leaked_root_token_ends_with_a_rolling_restart(tmp_path):
    token = private(tmp_path / "root.token", "a" * 48)
    settings = {"access.control": True, "access.root_token_file": token}
    with Cluster(tmp_path / "cluster", settings=settings) as cluster:
        for secret in "a" * 48, "b" * 48:
            private(pathlib.Path(token), secret)
            for node in cluster.nodes.values():
                assert not node.running or node.stop() == 0
                node.start()
            wait_until(lambda: all(node.ready() for node in cluster.nodes.values()))
            assert run(cluster, "token", "list", "--token", secret).returncode == 0
        assert run(cluster, "token", "list", "--token", "a" * 48).returncode == 1


@pytest.mark.parametrize("processes", [1, 2])
def test_rolling_restarts_behind_haproxy_cost_redis_py_no_error(tmp_path, processes):
    nodes = BalancedNodes(tmp_path, USER, STEADY | {"processes": processes})
    nodes.wait_whole = lambda: wait_until_spread(nodes, processes)
    with nodes:
        client = redis.from_url(nodes.url("ada", "lovelace"), ssl_ca_certs=nodes.authority)
        stop, outcomes = threading.Event(), []

        def write():
            while not stop.wait(0.005):
                try:
                    outcomes.append(client.rpush("list", "x"))
                except redis.RedisError as error:
                    outcomes.append(error)

        writers = [threading.Thread(target=write) for _ in range(4)]
        for writer in writers:
            writer.start()
        try:
            wait_until(lambda: len(outcomes) > 20)
            for node in nodes.servers * 2:
                assert node.stop() == 0
                node.start()
                nodes.wait_whole()
        finally:
            stop.set()
            for writer in writers:
                writer.join()
        assert not [each for each in outcomes if isinstance(each, Exception)]
        assert client.llen("list") == len(outcomes)
        assert sum(node.log_text().count(" drain ") for node in nodes.servers) >= 2


def serve_dns(server, addresses):
    """Responds to queries for IPv4 addresses."""
    while True:
        query, client = server.recvfrom(512)
        question = query[12 : query.index(b"\0", 12) + 5]
        address = addresses.get(question[1 : 1 + question[0]].decode())
        is_found = address and question.endswith(b"\0\1\0\1")
        record = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4" + socket.inet_aton(address) if is_found else b""
        flags = b"\x81\x80" if address else b"\x81\x83"
        counts = b"\0\1\0" + bytes([bool(is_found)]) + bytes(4)
        server.sendto(query[:2] + flags + counts + question + record, client)


@pytest.mark.parametrize("name", ["moving", "localhost"])
def test_haproxy_follows_dns_and_serves_names_that_dns_lacks(directory, tmp_path, name):
    addresses, port = {"moving": "127.0.0.9"}, free_port()
    with (
        Cluster(directory, count=1, settings=STEADY) as cluster,
        socket.socket(type=socket.SOCK_DGRAM) as dns,
    ):
        node = cluster.start().nodes[1]
        dns.bind(("127.0.0.1", 0))
        threading.Thread(target=serve_dns, args=(dns, addresses), daemon=True).start()
        text = HAPROXY_FILE.read_text()
        for old, new in {
            "parse-resolv-conf": f"nameserver own 127.0.0.1:{dns.getsockname()[1]}",
            "maxconn 8000": "maxconn 400",
            "bind :7001": f"bind 127.0.0.1:{port}",
            "bind :8001": f"bind 127.0.0.1:{free_port()}",
            "db1:7001": f"{name}:{node.resp}",
            "db1:8001": f"{name}:{node.http}",
        }.items():
            text = text.replace(old, new)
        (tmp_path / "haproxy.cfg").write_text(
            "".join(
                line for line in text.splitlines(True) if "db2:" not in line and "db3:" not in line
            )
        )
        log = tmp_path / "log"
        with (
            open(log, "w") as output,
            running(
                "env",
                "QUORATE_COMPOSE=1",
                "haproxy",
                "-db",
                "-f",
                tmp_path / "haproxy.cfg",
                stdout=output,
            ),
        ):
            if name == "moving":
                wait_until(lambda: "http/node1 is DOWN" in log.read_text())
                addresses["moving"] = "127.0.0.1"

            def ping():
                with contextlib.suppress(redis.ConnectionError):
                    return redis.Redis("127.0.0.1", port, socket_timeout=10, retry=None).ping()
                return False

            wait_until(ping)
