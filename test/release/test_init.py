# SPDX-License-Identifier: Apache-2.0
"""`quorate init` generates a working secure cluster, whose nodes load renewed certificates."""

import contextlib
import os
import pathlib
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time

import pytest
import redis

from cluster import BINARY, HEALTHY_WITHIN, SETTINGS, Cluster


def quorate(*words, **options):
    return subprocess.run(
        [BINARY, *map(str, words)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        env={},
        **options,
    )


def certificate_at(host, port, authority, name=None):
    """Connects as strictly as Python 3.13 does by default, and returns the node's certificate."""
    trust = ssl.create_default_context(cafile=authority)
    trust.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection((host, port), 30) as plain:
        with trust.wrap_socket(plain, server_hostname=name or host) as link:
            return link.getpeercert(binary_form=True)


def flags_for(folder):
    """Returns the flags that use a node's files in place, instead of from /etc/quorate."""
    return [
        "--config",
        folder / "quorate.conf",
        "--data",
        folder / "data",
        "--tls-directory",
        folder,
        "--access-root-token-file",
        folder / "root.token",
    ]


@contextlib.contextmanager
def running(folder):
    settings = [
        f"--{key.replace('.', '-').replace('_', '-')}={value}" for key, value in SETTINGS.items()
    ]
    with subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", BINARY, "server", *flags_for(folder), *settings]
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def eventually(action, errors=(redis.RedisError,)):
    deadline = time.monotonic() + HEALTHY_WITHIN
    while True:
        try:
            return action()
        except errors:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def own_hosts(count):
    """The generated ports are fixed, so each test process uses its own loopback addresses."""
    return [
        f"127.{100 + os.getpid() // 256 % 100}.{os.getpid() % 256}.{n + 1}" for n in range(count)
    ]


def check_status_of_incomplete_cluster(made):
    status = subprocess.run(
        ["sh", "-c", '. "$1/client.env" && "$0" cluster status', BINARY, made],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    ).stdout.replace("\n  ", " ")
    assert "still waits for node 3" in status
    assert "upgrade" not in status and "majority" not in status


def test_the_printed_url_reaches_a_cluster_with_tls_and_access_control(directory):
    hosts = own_hosts(3)
    made = pathlib.Path(directory) / "it's a cluster"
    done = quorate("init", f"{hosts[0]},db1.example", *hosts[1:], "--dir", made)
    assert done.returncode == 0, done.stderr
    url, authority = done.stdout.strip(), str(made / "ca.pem")
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(running(made / f"node-{n}")) for n in (1, 2)]
        eventually(lambda: check_status_of_incomplete_cluster(made), errors=AssertionError)
        nodes.append(stack.enter_context(running(made / "node-3")))
        clients = [
            redis.Redis.from_url(
                url.replace(hosts[0], host), ssl_ca_certs=authority, ssl_check_hostname=True
            )
            for host in hosts
        ]
        assert eventually(lambda: clients[0].set("greeting", "hello"))
        for client in clients:
            assert eventually(lambda client=client: client.get("greeting")) == b"hello"
        with pytest.raises(redis.AuthenticationError):
            redis.Redis(hosts[0], 7001, ssl=True, ssl_ca_certs=authority, retry=None).get("a")
        assert certificate_at(hosts[0], 8001, authority, "db1.example")
        with pytest.raises(ssl.SSLCertVerificationError):
            certificate_at(hosts[1], 8001, authority, "db1.example")
        nodes[0].kill()
        script = '. "$1/client.env" && "$0" kv get greeting --timeout 60s'
        assert subprocess.check_output(["sh", "-c", script, BINARY, made], timeout=90) == b"hello"


def test_each_node_gets_valid_settings_and_only_its_own_secrets(tmp_path):
    done = quorate(
        "init",
        "db1.example,10.0.0.1",
        "10.0.0.2",
        "fd00::3",
        "--hosts",
        "redis.example,*.redis.example",
        cwd=tmp_path,
    )
    made = tmp_path / "quorate-cluster"
    token = (made / "root.token").read_text().strip()
    assert done.stdout == f"rediss://default:{token}@db1.example:7001\n"
    assert token not in done.stderr
    assert made.stat().st_mode & 0o077 == 0
    for number, listen, names in [
        (1, "0.0.0.0", "DNS:db1.example IP Address:10.0.0.1"),
        (2, "0.0.0.0", "IP Address:10.0.0.2"),
        (3, "[::]", "IP Address:FD00:0:0:0:0:0:0:3"),
    ]:
        folder = made / f"node-{number}"
        assert {path.name for path in folder.iterdir()} == {
            "quorate.conf",
            "install",
            "root.token",
            "ca.pem",
            f"node-{number}.pem",
            f"node-{number}.key",
        }
        checked = quorate("config", "check", *flags_for(folder))
        assert (checked.returncode, checked.stderr) == (0, "")
        assert f'listen = "{listen}:7001"' in (folder / "quorate.conf").read_text()
        assert 'load_balancer = "redis.example:7001"' in (folder / "quorate.conf").read_text()
        shown = quorate("certs", "list", "--dir", folder).stdout
        assert f"{names} DNS:redis.example DNS:*.redis.example " in shown
    checked = quorate("config", "check", *flags_for(folder), "--resp-advertise", "db9:7001")
    assert checked.returncode == 0 and "is not valid for db9," in checked.stderr
    (folder / "root.token").chmod(0o644)
    (folder / "node-3.key").unlink()
    checked = quorate("config", "check", *flags_for(folder))
    assert checked.returncode == 2
    assert "root.token is accessible to other users" in checked.stderr
    assert "node-3.key" in checked.stderr


@pytest.mark.parametrize(
    "words",
    [
        ["db1:7001"],
        ["10.0.0.256"],
        ["db1", "DB1"],
        ["0.0.0.0"],
        ["*.example"],
        ["db1", "127.0.0.1"],
        ["db1", ""],
        ['db"1'],
        ["db1", "--hosts", "a b"],
        ["db1", "--hosts", "lb:0"],
        ["db1", "--hosts", "lb:65536"],
        ["db1", "--hosts", "lb,b:1"],
        ["--dir", "here"],
    ],
    ids=" ".join,
)
def test_hosts_that_cannot_work_are_refused_before_anything_is_written(tmp_path, words):
    done = quorate("init", *words, cwd=tmp_path)
    assert (done.returncode, done.stdout, list(tmp_path.iterdir())) == (2, "", [])
    assert "See: quorate help init" in done.stderr


def test_no_certificate_can_pose_as_another_node(tmp_path):
    for words in (
        ["init", "node-2", "node-3", "node-1"],
        ["certs", "client", "node-1"],
        ["certs", "node", "1", "--hosts", "NODE-2"],
    ):
        done = quorate(*words, cwd=tmp_path)
        assert done.returncode != 0 and "pose as that node" in done.stderr
    assert quorate("init", "node-1", "node-2", "node-3", cwd=tmp_path).returncode == 0


def test_an_existing_cluster_is_never_overwritten(tmp_path):
    assert quorate("init", "db1", cwd=tmp_path).returncode == 0
    key = (tmp_path / "quorate-cluster/ca.key").read_text()
    done = quorate("init", "db1", cwd=tmp_path)
    assert done.returncode == 1 and "it exists" in done.stderr
    assert (tmp_path / "quorate-cluster/ca.key").read_text() == key


def test_a_certificate_for_a_host_with_a_port_is_refused(tmp_path):
    done = quorate("certs", "node", "1", "--hosts", "db1:7001", cwd=tmp_path)
    assert done.returncode == 1 and "without a port" in done.stderr


def test_a_node_warns_of_a_certificate_from_another_authority(directory, tmp_path):
    for name in "own", "foreign":
        assert quorate("certs", "node", "1", "--dir", tmp_path / name).returncode == 0
    shutil.copy(tmp_path / "own/ca.pem", tmp_path / "foreign")
    settings = {"tls.directory": str(tmp_path / "foreign")}
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        warning = f"other nodes refuse the certificate {tmp_path}/foreign/node-1.pem"
        cluster.wait(lambda: "" if warning in node.log_text() else "no warning")


def test_a_node_loads_renewed_certificates_without_a_signal(directory, tmp_path):
    authority, mounted = tmp_path / "authority", tmp_path / "secret"
    names = ("ca.pem", "node-1.pem", "node-1.key")

    def issue(version):
        assert quorate("certs", "node", "1", "--dir", authority).returncode == 0
        (mounted / version).mkdir(parents=True)
        shutil.copy(authority / "ca.pem", mounted / version)
        for name in names[1:]:
            (authority / name).rename(mounted / version / name)
        return ssl.PEM_cert_to_DER_cert((mounted / version / "node-1.pem").read_text())

    def swap_as_kubernetes_does(version):
        (mounted / "..new").symlink_to(version)
        (mounted / "..new").rename(mounted / "..data")

    def served():
        return {
            certificate_at("127.0.0.1", port, authority / "ca.pem")
            for port in (node.http, node.resp)
        }

    first, second, third = issue("first"), issue("second"), issue("third")
    swap_as_kubernetes_does("first")
    for name in names:
        (mounted / name).symlink_to(f"..data/{name}")
    with Cluster(directory, count=1, settings={"tls.directory": str(mounted)}) as cluster:
        node = cluster.nodes[1]
        node.start()
        assert eventually(served, OSError) == {first}
        swap_as_kubernetes_does("second")
        cluster.wait(lambda: "" if served() == {second} else "the new link was ignored")
        # The files are overwritten in place, and the key arrives late.
        shutil.copy(mounted / "third/node-1.pem", mounted / "node-1.pem")
        cluster.wait(lambda: "" if "nothing was reloaded" in node.log_text() else "no warning")
        assert served() == {second}
        shutil.copy(mounted / "third/node-1.key", mounted / "node-1.key")
        cluster.wait(lambda: "" if served() == {third} else "the new files were ignored")


def as_operator(made, command):
    return subprocess.run(
        ["sh", "-c", f'. "$1/client.env" && {command}', BINARY, made],
        capture_output=True,
        text=True,
        timeout=90,
        check=False,
    )


def test_an_added_machine_joins_with_the_shared_names_and_settings(directory):
    hosts, made = own_hosts(3), pathlib.Path(directory) / "cluster"
    assert quorate("init", "--add", hosts[2], "--dir", made).returncode == 1
    quorate(
        "init",
        f"{hosts[0]},db1.example",
        hosts[1],
        "--hosts",
        "redis.example:6379,other.example",
        "--dir",
        made,
    )
    for wrong in [hosts[0]], [hosts[2], "--node", "2"], [hosts[2], "db4"]:
        assert quorate("init", "--add", *wrong, "--dir", made).returncode == 2
    assert quorate("init", "--add", hosts[2], "--dir", made).stdout == f"{made}/node-3\n"
    shown = quorate("certs", "list", "--dir", made / "node-3").stdout
    assert "DNS:redis.example" in shown and "DNS:other.example" in shown and "db1" not in shown
    assert 'load_balancer = "redis.example:6379"' in (made / "node-3/quorate.conf").read_text()
    assert f"{hosts[2]}:8001" in (made / "client.env").read_text()
    with running(made / "node-1"), running(made / "node-2"), running(made / "node-3"):
        done = as_operator(
            made, f'QUORATE_NODES=https://{hosts[2]}:8001/ "$0" kv put a 1 --timeout 60s'
        )
        assert done.returncode == 0, done.stderr
        assert "https://" in as_operator(made, f'"$0" kv get a --node http://{hosts[2]}').stderr


def test_an_added_machine_gets_the_settings_of_the_others_and_a_replacement_the_zone(directory):
    made = pathlib.Path(directory) / "cluster"
    quorate("init", "db1", "db2", "db3", "--dir", made)
    for number in 1, 2, 3:
        path = made / f"node-{number}/quorate.conf"
        text = path.read_text()
        for old, new in (
            ('"production"', '"global"  # far apart'),
            ("# processes", "processes"),
            ("[tls]", '[tls]\nclients = "required"'),
            (":8001", ":8443"),
            ('# zone = "eu-1a"', f'zone = "z{number}"'),
            ("0.0.0.0:9001", f"10.0.0.{number}:9001"),
        ):
            text = text.replace(old, new)
        path.write_text(text)

    def add(number, *words):
        done = quorate("init", "--add", *words, "--dir", made)
        assert done.returncode == 0, done.stderr
        return done.stderr, (made / f"node-{number}/quorate.conf").read_text()

    said, text = add(4, "10.0.0.4", "--replace", "2", "--hosts", "redis.example")
    for line in (
        "node = 4",
        'zone = "z2"',
        "processes = 4",
        'clients = "required"',
        'preset = "global"  # far apart',
        'advertise = "10.0.0.4:8443"',
        'listen = "0.0.0.0:8443"',
        'listen = "10.0.0.4:9001"',
        'load_balancer = "redis.example:7001"',
        'join = ["db1:8443",\n        "db3:8443"]',
    ):
        assert f"\n{line}" in text
    assert "db2" not in text and "nodes" not in text and "'zone'" not in said
    said, text = add(5, "db5")
    assert "Set its 'zone'" in said and "\nzone" not in text and 'clients = "required"' in text
    assert "db5:8443" in (made / "client.env").read_text()


def test_a_replacement_takes_the_name_of_a_lost_machine_and_its_place_in_the_files(directory):
    hosts, made = own_hosts(4), pathlib.Path(directory) / "cluster"
    quorate("init", *hosts[:3], "--dir", made)

    def add(host, *flags):
        return quorate("init", "--add", host, *flags, "--dir", made)

    with running(made / "node-1"), running(made / "node-2"):
        with running(made / "node-3"):
            assert as_operator(made, '"$0" kv put a 1 --timeout 60s').returncode == 0
        assert "--replace" in add(hosts[2]).stderr
        assert add(hosts[2], "--replace", "7").returncode == 2
        assert add(hosts[2], "--replace", "3").stdout == f"{made}/node-4\n"
        done = as_operator(made, '"$0" cluster delete-node 3 --force --timeout 60s')
        assert done.returncode == 0, done.stderr
        with running(made / "node-4"):
            done = as_operator(made, f'"$0" kv get a --node {hosts[2]}:8001 --timeout 60s')
            assert done.stdout == "1", done.stderr
    assert add(hosts[3], "--node", "3").returncode == 2
    assert add(hosts[3], "--replace", "4").stdout == f"{made}/node-5\n"
    for path in "client.env", "node-5/quorate.conf":
        assert f"{hosts[2]}:" not in (made / path).read_text()


def test_the_current_hosts_can_start_a_new_cluster_after_a_replacement(directory):
    *lost, fourth = own_hosts(4)
    made = pathlib.Path(directory) / "made"
    assert quorate("init", *lost, "--dir", made).returncode == 0
    assert quorate("init", "--add", fourth, "--replace", 1, "--dir", made).returncode == 0
    before = (made / "node-2/quorate.conf").read_text()
    refused = quorate("init", "--recover", *lost, "--dir", made)
    assert refused.returncode == 2 and "with --add first" in refused.stderr
    assert (made / "node-2/quorate.conf").read_text() == before
    done = quorate("init", "--recover", lost[1], fourth, "--dir", made)
    assert done.returncode == 0 and (made / "node-3/replaced").exists(), done
    after = (made / "node-2/quorate.conf").read_text()
    (old_id,), (new_id,) = (re.findall("^id = .*", text, re.M) for text in (before, after))
    assert old_id != new_id and before.split("[tls]")[1] == after.split("[tls]")[1]
    with running(made / "node-2"), running(made / "node-4"):
        client = redis.Redis.from_url(done.stdout.strip(), ssl_ca_certs=str(made / "ca.pem"))
        assert eventually(lambda: client.set("greeting", "hello"))


def test_a_host_that_a_recovery_has_left_out_can_be_added_again(tmp_path):
    made = tmp_path / "made"
    for words in "db1 db2 db3", "--recover db1 db2", "--add db3", "--recover db1 db2 db3":
        done = quorate("init", *words.split(), "--dir", made)
        assert done.returncode == 0, done
    assert "node-4  to  db3" in done.stderr


def test_a_reload_says_that_a_changed_root_token_needs_a_restart(directory, tmp_path):
    token = tmp_path / "root.token"
    token.touch(0o600)
    token.write_text("a" * 48)
    settings = {"access.control": True, "access.root_token_file": str(token)}
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "not ready")
        node.process.send_signal(signal.SIGHUP)
        cluster.wait(lambda: "" if " reload " in node.log_text() else "no reload")
        assert "root token has changed" not in node.log_text()
        token.write_text("b" * 48)
        node.process.send_signal(signal.SIGHUP)
        cluster.wait(lambda: "" if "root token has changed" in node.log_text() else "no warning")


def test_expired_tokens_disappear_and_new_ones_warn_without_access_control(directory):
    with Cluster(directory, count=1) as cluster:
        node = cluster.start().nodes[1]
        address = ("--node", f"http://127.0.0.1:{node.http}")
        added = quorate("user", "add", "ada", "--password-stdin", *address, input="a password")
        assert "--replace" in quorate("user", "add", "ada", *address).stderr
        assert added.returncode == 0 and "access control is off" in added.stderr
        for name, ttl in ("brief", "50ms"), ("lasting", "1h"):
            assert quorate("token", "create", name, "--ttl", ttl, *address).returncode == 0
        cluster.wait(lambda: "brief" in quorate("token", "list", *address).stdout)
        assert b"\nquorate_cluster_users_and_tokens 2\n" in node.client(60).get("/metrics").body
