# SPDX-License-Identifier: Apache-2.0
"""Access with missing, wrong and insufficient credentials, using Python's own TLS and HTTP."""

import base64
import contextlib
import http.client
import json
import re
import socket
import ssl
import struct
import subprocess
import time

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from access import ROOT, token_of
from checksum import crc32c
from cluster import BINARY, Cluster
from waiting import wait_until

PASSWORD = "correct horse battery"


def quorate(*words, **options):
    return subprocess.run([BINARY, *words], capture_output=True, text=True, timeout=60, **options)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    path = tmp_path_factory.mktemp("certs")
    for words in (["node", "1", "2", "3", "4"], ["client", "ops"]):
        done = quorate("certs", *words, "--dir", str(path))
        assert done.returncode == 0, done.stderr
    other = tmp_path_factory.mktemp("other")
    for words in (["node", "4"], ["client", "ops"]):
        assert quorate("certs", *words, "--dir", str(other)).returncode == 0
    return path, other


@pytest.fixture
def root_token(tmp_path):
    path = tmp_path / "root.token"
    path.write_text("r" * 48 + "\n")
    path.chmod(0o600)
    return path


def ask(node, method, path, body=None, **how):
    """Returns the status and body of one request, or None for both if the TLS handshake failed."""
    headers, context = how.get("headers"), how.get("context")
    if context is None:
        link = http.client.HTTPConnection("127.0.0.1", node.http, timeout=20)
    else:
        link = http.client.HTTPSConnection("127.0.0.1", node.http, timeout=20, context=context)
    try:
        link.request(method, path, body, headers or {})
        answer = link.getresponse()
        return answer.status, answer.read()
    except ssl.SSLError, ConnectionError, http.client.RemoteDisconnected:
        return None, None
    finally:
        link.close()


def basic(user, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def bearer(token):
    return {"Authorization": "Bearer " + token}


def trusting(authority, certificate=None):
    context = ssl.create_default_context(cafile=str(authority / "ca.pem"))
    if certificate:
        context.load_cert_chain(certificate / "client-ops.pem", certificate / "client-ops.key")
    return context


def in_the_clear(node):
    """A client without TLS immediately gets an error that says so, and nothing else."""
    status, body = ask(node, "GET", "/v1/kv/a")
    assert status == 400 and b"speaks TLS" in body, (status, body)
    done = quorate("kv", "get", "a", "--node", f"127.0.0.1:{node.http}")
    assert done.returncode == 1 and "--tls-authority" in done.stderr, done
    with redis.Redis(port=node.resp, socket_timeout=20) as client:
        with pytest.raises(redis.RedisError, match="speaks TLS"):
            client.get("a")


def check_session_resumption(node, context):
    session = None
    for is_resumed in (False, True):
        with context.wrap_socket(
            socket.create_connection(("127.0.0.1", node.resp), 60),
            server_hostname="localhost",
            session=session,
        ) as link:
            link.sendall(b"PING\r\n")
            assert (link.recv(100), link.session_reused) == (b"+PONG\r\n", is_resumed)
            session = link.session


def resp_asks(node, authority, certificate=None, tries=3):
    """Returns the response of the Redis port to a client with this certificate."""
    shown = (
        {}
        if certificate is None
        else {
            "ssl_certfile": certificate / "client-ops.pem",
            "ssl_keyfile": certificate / "client-ops.key",
        }
    )
    with redis.Redis(
        port=node.resp,
        socket_timeout=20,
        ssl=True,
        ssl_ca_certs=authority / "ca.pem",
        retry=Retry(ConstantBackoff(1), tries - 1),
        **{name: str(path) for name, path in shown.items()},
    ) as client:
        return client.get("a")


# ---- the port between nodes ---------------------------------------------------------------------


def hello(sender):
    """As in docs/formats/rpc.md."""
    text = b"QRTE" + struct.pack("<HHQQII", 8, 0, 0, 77, sender, 0)
    return text + crc32c(text)


def calls(node, greeting, authority=None, certificate=None, is_slow=False):
    """Returns what the node sends: more than its greeting, or all data until close or timeout."""
    link = socket.create_connection(("127.0.0.1", node.raft), 20)
    said = b""
    try:
        if authority is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.load_verify_locations(authority / "ca.pem")
            if certificate is not None:
                context.load_cert_chain(f"{certificate}.pem", f"{certificate}.key")
            link = context.wrap_socket(link)
        time.sleep(1.5 * is_slow)  # like an overloaded node
        link.sendall(greeting)
        link.settimeout(20 if is_slow else 2)
        while len(said) <= len(greeting) and (piece := link.recv(4096)):
            said += piece
    except OSError:  # ssl.SSLError and TimeoutError among them
        pass
    finally:
        link.close()
    return said


def check_who_may_call(node, ours, other):
    """Only a node may connect, and only under its own identity: the peer port checks no
    passwords."""
    greeting = hello(4)
    said = calls(node, greeting, ours, ours / "node-4", is_slow=True)
    assert len(said) > len(greeting), f"a node hears more than a greeting: {said!r}"
    rows = [
        ("in the clear", None, None),
        ("without a certificate", ours, None),
        ("with one of another authority", ours, other / "node-4"),
        ("with a client's", ours, ours / "client-ops"),
        ("with another node's", ours, ours / "node-1"),
    ]
    for what, authority, certificate in rows:
        said = calls(node, greeting, authority, certificate)
        assert len(said) <= len(greeting), f"{what}: {said!r}"


def test_tls_admits_only_clients_with_a_trusted_certificate(directory, certificates):
    ours, other = certificates
    settings = {"tls.directory": str(ours), "tls.clients": "required"}
    with Cluster(directory, settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.start()
        known = trusting(ours, ours)
        wait_until(
            lambda: all(
                ask(node, "GET", "/readyz", context=known)[0] == 200
                for node in cluster.nodes.values()
            )
        )
        first, last = cluster.nodes[1], cluster.nodes[3]
        assert ask(first, "PUT", "/v1/kv/a", b"1", context=known)[0] == 200
        assert ask(last, "GET", "/v1/kv/a", context=known) == (200, b"1")
        in_the_clear(first)
        metrics = ask(first, "GET", "/metrics", context=known)[1].decode()
        expiry = metrics.split("\nquorate_tls_certificate_expiry_timestamp_seconds ")[1].split()[0]
        assert int(expiry) > time.time() + 800 * 86_400
        assert ask(first, "GET", "/v1/kv/a", context=trusting(ours))[0] is None, "no certificate"
        stranger = trusting(ours)
        stranger.load_cert_chain(other / "client-ops.pem", other / "client-ops.key")
        assert ask(first, "GET", "/v1/kv/a", context=stranger)[0] is None, "another authority"
        refused = quorate(
            "kv",
            "get",
            "a",
            "--node",
            f"127.0.0.1:{first.http}",
            "--tls-authority",
            str(ours / "ca.pem"),
        )
        assert refused.returncode == 1 and "certificate" in refused.stderr, refused
        assert resp_asks(first, ours, ours) == b"1"
        check_session_resumption(first, known)
        for certificate in (None, other):
            with pytest.raises(redis.ConnectionError):
                resp_asks(first, ours, certificate, tries=1)
        check_who_may_call(first, ours, other)
        assert all(node.running for node in cluster.nodes.values())


def test_programs_skip_an_address_that_the_certificate_does_not_name(directory, certificates):
    """127.1 leads to the same node as 127.0.0.1."""
    authority = ["--tls-authority", str(certificates[0] / "ca.pem")]
    with Cluster(directory, count=1, settings={"tls.directory": str(certificates[0])}) as cluster:
        node = cluster.nodes[1]
        node.start()
        http = [*authority, "--node", f"127.1:{node.http},127.0.0.1:{node.http}"]
        wait_until(lambda: quorate("kv", "put", "k", "v", *http).returncode == 0, 120)

        def watch_sees_a_change():
            watch = [BINARY, "kv", "watch", "k", "--count", "1", *http]
            with subprocess.Popen(watch, stdout=subprocess.DEVNULL) as watcher:
                while watcher.poll() is None:
                    quorate("kv", "put", "k", "v", *http)
            return watcher.returncode == 0

        wait_until(watch_sees_a_change, 120)

        def export_error(*hosts):
            nodes = ",".join(f"{host}:{node.resp}" for host in hosts)
            words = ["stream", "export", "absent", "--cluster", nodes, *authority]
            return quorate(*words, cwd=directory).stderr

        wait_until(lambda: "there is no job" in export_error("127.1", "127.0.0.1"), 120)
        wait_until(lambda: "hostname mismatch" in export_error("127.1", "127.0.1"), 120)


def test_both_client_ports_end_tls_with_close_notify(directory, certificates):
    with Cluster(directory, count=1, settings={"tls.directory": str(certificates[0])}) as cluster:
        node, context = cluster.nodes[1], trusting(certificates[0])
        context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
        node.start()
        wait_until(lambda: ask(node, "GET", "/readyz", context=context)[0] == 200)
        for port, request, reply in (
            (node.resp, b"QUIT\r\n", b"+OK"),
            (node.http, b"GET /healthz HTTP/1.0\r\n\r\n", b"HTTP/1.1 200"),
        ):
            with context.wrap_socket(
                socket.create_connection(("127.0.0.1", port), 60),
                server_hostname="localhost",
                suppress_ragged_eofs=False,
            ) as link:
                link.sendall(request)
                assert link.makefile("rb").read().startswith(reply)


def test_killing_tls_clients_with_unread_requests_does_not_crash_a_node(directory, certificates):
    """CVE-2026-56684 and CVE-2026-23479 free a client that has pending data, or is being woken."""
    with Cluster(directory, count=1, settings={"tls.directory": str(certificates[0])}) as cluster:
        node, context = cluster.nodes[1], trusting(certificates[0])
        node.start()
        wait_until(lambda: ask(node, "GET", "/readyz", context=context)[0] == 200)
        killer = redis.Redis(port=node.resp, ssl=True, ssl_ca_certs=certificates[0] / "ca.pem")
        with contextlib.ExitStack() as stack:
            for _ in range(10):
                plain = socket.create_connection(("127.0.0.1", node.resp), 60)
                link = context.wrap_socket(plain, server_hostname="localhost")
                stack.enter_context(link).sendall(b"BLPOP jobs 0\r\n" + b"PING\r\n" * 5_000)
            wait_until(lambda: killer.info("clients")["blocked_clients"] == 10)
            batch = killer.pipeline(transaction=False).rpush("jobs", *range(5))
            assert batch.client_kill_filter(_type="normal").execute() == [5, 10]
            wait_until(lambda: killer.info("clients")["blocked_clients"] == 0)


def test_a_page_of_another_site_cannot_load_a_value_as_a_script(directory):
    with Cluster(directory, count=1) as cluster:
        node = cluster.start().nodes[1]
        assert ask(node, "PUT", "/v1/kv/a", b"leak(1)")[0] == 200
        for path in ("/v1/kv/a", "/v1/kv/absent", "/v1/kv:watch?prefix=a", "/docs"):
            link = http.client.HTTPConnection("127.0.0.1", node.http, timeout=60)
            link.request("GET", path)
            headers = link.getresponse().headers
            link.close()
            assert headers.get_all("X-Content-Type-Options") == ["nosniff"], path
            assert headers.get_all("Cross-Origin-Resource-Policy") == ["same-origin"], path


@pytest.mark.parametrize("port, remedy", [("resp", "access.control"), ("raft", "tls.directory")])
@pytest.mark.parametrize("command", [["server"], ["config", "check"]], ids=" ".join)
def test_a_port_beyond_loopback_without_authentication_is_refused(command, port, remedy, tmp_path):
    # No host has this address, which is reserved for documentation.
    done = quorate(*command, "--data", tmp_path / "data", f"--{port}-listen", "192.0.2.1:7001")
    assert done.returncode == 2 and not (tmp_path / "data").exists()
    assert remedy in done.stderr and "access.trust_network = true" in done.stderr, done.stderr


def test_any_token_can_read_the_metrics(directory, root_token):
    """The guide gives Prometheus a grant that matches no data."""
    settings = {"access.control": True, "access.root_token_file": str(root_token)}
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.token = ROOT
        cluster.start()
        token = bearer(token_of(node, "metrics", "--grant", "reader:lock:nothing/"))
        assert ask(node, "GET", "/metrics", headers=token)[0] == 200
        assert ask(node, "GET", "/v1/kv/a", headers=token)[0] == 403


def revoke_and_look_back(first, last, token):
    root = bearer("r" * 48)
    never = {"name": "never", "ttl": "0s", "grants": [{"rights": ["read"]}]}
    assert ask(first, "POST", "/access/tokens", json.dumps(never), headers=root)[0] == 400
    link = http.client.HTTPConnection("127.0.0.1", last.http, timeout=60)
    link.request("GET", "/v1/kv:watch?prefix=app/", headers=token)
    watch = link.getresponse()
    assert json.loads(watch.readline())["type"] == "ready"
    assert ask(first, "DELETE", "/access/tokens/ci", headers=root)[0] == 200
    wait_until(lambda: ask(last, "GET", "/v1/kv/app/1", headers=token)[0] == 401)
    end = json.loads(watch.read().splitlines()[-1])  # the stream ends by itself
    assert end["error"]["code"] == "permission_denied"
    head = json.loads(ask(last, "GET", "/access/audit", headers=root)[1])
    wait_until(lambda: quorate("audit", "verify", str(last.data / "audit.log")).returncode == 0)
    changes = (last.data / "audit.log").read_text()
    log = (last.data / "audit_rejected.log").read_text()
    assert head["chain"] in changes and '"caller":"ada"' not in changes
    assert PASSWORD not in changes + log and "r" * 48 not in changes + log
    assert '"caller":"ada"' in log and "/access/users/ada" in log
    logs = [path.read_text() for node in (first, last) for path in node.data.glob("audit*.log")]
    assert any('"action":"resp ' in each for each in logs)
    tampered = last.directory / "tampered.log"
    tampered.write_text(log.replace('"caller":"ada"', '"caller":"eve"', 1))
    assert quorate("audit", "verify", str(tampered)).returncode == 1
    tampered.write_text(log.split("\n", 1)[1])
    cut = quorate("audit", "verify", str(tampered))
    assert cut.returncode == 1 and "line 1 is missing" in cut.stderr, cut
    assert quorate("audit", "verify", str(last.data), "--contains", head["chain"]).returncode == 0


def asks_in_one_breath(node):
    """A command pipelined after AUTH must not be rejected while the password is being verified."""
    with socket.create_connection(("127.0.0.1", node.resp), 20) as link:
        link.sendall(f'AUTH ada "{PASSWORD}"\r\nKV.USE default\r\nGET app/1\r\nGET b\r\n'.encode())
        said = b""
        while said.count(b"\r\n") < 5:
            said += link.recv(4096)
        assert said.startswith(b"+OK\r\n+OK\r\n$1\r\nx\r\n-NOPERM"), said


def says(node, *commands):
    """Sends the commands to the Redis port one by one, and returns the last reply."""
    with socket.create_connection(("127.0.0.1", node.resp), 20) as link:
        told = link.makefile("rb")
        for words in commands:
            text = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
            link.sendall(f"*{len(words)}\r\n{text}".encode())
            said = told.readline()
            if said.startswith(b"$"):
                said = told.readline()
        return said.decode().strip()


def check_redis_port(node, token):
    """Tries missing, wrong and insufficient credentials."""
    asks_in_one_breath(node)
    sends_much_as_a_stranger(node)
    ada, ci = ("AUTH", "ada", PASSWORD), ("AUTH", token)
    call, claim = ("LOCK.CALL", "any"), '{"owner":"app/me","locks":[{"name":"app/1"}]}'
    rows = [
        # what, commands, error
        ("no credentials", [("GET", "app/1")], "Authentication required"),
        ("no credentials, all", [("INFO",)], "Authentication required"),
        ("no credentials, a lock", [("LOCK.LIST",)], "Authentication required"),
        ("a wrong password", [("AUTH", "ada", "wrong")], "invalid username-password"),
        ("... and goes on", [("AUTH", "ada", "wrong"), ("GET", "b")], "Authentication required"),
        ("a wrong token", [("AUTH", "qt_ci_" + "0" * 64)], "invalid username-password"),
        ("a user of that name", [("AUTH", "eve", PASSWORD)], "invalid username-password"),
        ("by HELLO", [("HELLO", "3", "AUTH", "ada", "wrong")], "invalid username-password"),
        ("a stranger sends much", [("GET", "x" * 20_000)], "unauthenticated bulk length"),
        ("another key", [ada, ("SET", "b", "x")], "ada may not"),
        ("write only", [ada, ("GET", "drop/1")], "ada may not"),
        ("another queue", [ada, ("QUEUE.PRODUCE", "b", "x")], "ada may not"),
        ("a stranger calls a verb", [(*call, "list", "0", "{}")], "Authentication required"),
        ("all locks", [ada, (*call, "list", "0", "{}")], "ada may not"),
        ("a reader locks", [ci, (*call, "acquire", "0", claim)], "ci may not"),
        ("a writer breaks", [ada, (*call, "break", "0", '{"name":"app/1"}')], "ada may not"),
        ("a reader writes", [ci, ("SET", "app/1", "y")], "ci may not"),
        ("all keys", [ci, ("KEYS", "*")], "ci may not"),
        ("closing others", [ada, ("CLIENT", "KILL", "USER", "ci")], "only administrators"),
        ("after RESET", [ada, ("RESET",), ("GET", "app/1")], "Authentication required"),
    ]
    for what, commands, expected in rows:
        said = says(node, *commands)
        assert said.startswith("-") and expected in said, f"{what}: {said}"
    assert says(node, ci, ("GET", "app/1")) == "x"
    assert set(re.findall(r"user=(\w+)", says(node, ada, ("CLIENT", "LIST")))) == {"ada"}


def sends_much_as_a_stranger(node):
    """An unauthenticated client is rejected before its body has arrived."""
    with socket.create_connection(("127.0.0.1", node.http), 20) as link:
        link.sendall(b"PUT /v1/kv/app/1 HTTP/1.1\r\nHost: a\r\nContent-Length: 16000000\r\n\r\n")
        assert link.recv(4096).startswith(b"HTTP/1.1 401 ")


def rows_of_queues(sender):
    """More rows for the table below. The sender may only write names that begin with jobs/."""
    message = '{"messages": [{"body": "x"}]}'
    return (
        ("nobody sends", "POST", "/v1/queues/jobs/a/produce", message, {}, 401),
        ("a sender sends", "POST", "/v1/queues/jobs/a/produce", message, sender, 200),
        ("a sender consumes", "POST", "/v1/queues/jobs/a/consume", "", sender, 403),
        ("a sender looks", "GET", "/v1/queues/jobs/a/messages", None, sender, 403),
        ("a sender empties", "DELETE", "/v1/queues/jobs/a/messages", None, sender, 403),
        ("another queue", "POST", "/v1/queues/b/produce", message, sender, 403),
    )


ADA = {
    "password": PASSWORD,
    "grants": [
        {"service": "kv", "scope": "default", "prefix": "app/", "rights": ["read", "write"]},
        {"service": "kv", "prefix": "drop/", "rights": ["write"]},
        {"service": "queue", "prefix": "jobs/", "rights": ["write"]},
    ],
}


def create_user_and_token(node, root_token):
    """Creates the user ADA and a token that may only read. Returns the header of the token."""
    root = bearer("r" * 48)
    assert ask(node, "PUT", "/access/users/ada", json.dumps(ADA), headers=root)[0] == 200
    status, body = ask(
        node,
        "POST",
        "/access/tokens",
        json.dumps(
            {
                "name": "ci",
                "ttl": "1h",
                "grants": [{"service": "kv", "prefix": "app/", "rights": ["read"]}],
            }
        ),
        headers=root,
    )
    assert status == 200
    token = bearer(json.loads(body)["token"])
    listed = quorate(
        "token", "list", "--node", f"127.0.0.1:{node.http}", "--token", f"@{root_token}"
    )
    assert re.search(r"^ci  until \d{4}-\d\d-\d\dT[0-9:]{8}Z$", listed.stdout, re.M), listed
    return token


def rows_of_requests(ada, token):
    many = json.dumps({"items": [{"key": "app/1", "value": "1"}, {"key": "b", "value": "2"}]})
    scan, everything = (json.dumps({"prefix": prefix}) for prefix in ("app/", "ap"))
    return [
        # what, method, path, body, headers, status
        ("no credentials", "GET", "/v1/kv/app/1", None, {}, 401),
        ("no credentials, all", "GET", "/metrics", None, {}, 401),
        ("an empty token", "GET", "/v1/kv/app/1", None, bearer(""), 401),
        ("a wrong token", "GET", "/v1/kv/app/1", None, bearer("qt_ci_" + "0" * 64), 401),
        ("a token of nobody", "GET", "/v1/kv/app/1", None, bearer("qt_no_00"), 401),
        ("nearly the root token", "GET", "/access/users", None, bearer("r" * 47), 401),
        ("a wrong password", "GET", "/v1/kv/app/1", None, basic("ada", "wrong"), 401),
        ("a user of that name", "GET", "/v1/kv/app/1", None, basic("eve", PASSWORD), 401),
        ("not even base64", "GET", "/v1/kv/app/1", None, {"Authorization": "Basic ?"}, 401),
        ("its own key", "PUT", "/v1/kv/app/1", "x", ada, 200),
        ("another key", "PUT", "/v1/kv/b", "x", ada, 403),
        ("write only", "PUT", "/v1/kv/drop/1", "x", ada, 200),
        ("write only, read", "GET", "/v1/kv/drop/1", None, ada, 403),
        ("write only, look", "PUT", "/v1/kv/drop/1?return_previous=true", "x", ada, 403),
        *rows_of_queues(ada),
        ("a batch with one outside", "POST", "/v1/kv:put_many", many, ada, 403),
        ("a scan inside", "POST", "/v1/kv:scan", scan, token, 200),
        ("a scan beyond", "POST", "/v1/kv:scan", everything, token, 403),
        ("a watch beyond", "GET", "/v1/kv:watch?prefix=ap", None, token, 403),
        ("a reader reads", "GET", "/v1/kv/app/1", None, token, 200),
        ("a reader writes", "PUT", "/v1/kv/app/1", "y", token, 403),
        ("how much there is", "GET", "/v1/kv:stats", None, token, 403),
        ("makes itself a user", "PUT", "/access/users/ada", json.dumps(ADA), ada, 403),
        ("reads the users", "GET", "/access/users", None, ada, 403),
        ("removes a node", "DELETE", "/cluster/nodes/3?force=true", None, ada, 403),
        ("alive", "GET", "/healthz", None, {}, 200),
        ("documentation", "GET", "/docs", None, {}, 200),
        ("names of keyspaces", "GET", "/v1/keyspaces", None, token, 200),
    ]


def test_access_control_admits_only_authorized_users(directory, root_token):
    settings = {"access.control": True, "access.root_token_file": str(root_token)}
    with Cluster(directory, settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.start()
        wait_until(
            lambda: all(ask(node, "GET", "/readyz")[0] == 200 for node in cluster.nodes.values())
        )
        first, last = cluster.nodes[1], cluster.nodes[3]
        token = create_user_and_token(first, root_token)
        ada = basic("ada", PASSWORD)
        wait_until(
            lambda: all(
                ask(node, "GET", "/access/self", headers=who)[0] == 200
                for node in (first, last)
                for who in (ada, token)
            )
        )

        rows = rows_of_requests(ada, token)
        for what, method, path, body, headers, expected in rows:
            for node in (first, last):
                status, text = ask(node, method, path, body, headers=headers)
                assert status == expected, f"{what}: {status} {text!r}"
        assert ask(last, "GET", "/v1/kv/app/1", headers=ada) == (200, b"x"), "nothing was changed"
        check_redis_port(last, token["Authorization"][7:])

        revoke_and_look_back(first, last, token)
        logs = "".join(node.log_text() for node in cluster.nodes.values())
        secrets = (PASSWORD, "r" * 48, token["Authorization"][7:])
        assert not any(secret in logs for secret in secrets)


@pytest.mark.parametrize("change", ["removed", "password", "grants"])
def test_revoking_a_users_rights_affects_its_open_connections(directory, root_token, change):
    settings = {"access.control": True, "access.root_token_file": str(root_token)}
    root = bearer("r" * 48)
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        wait_until(lambda: ask(node, "GET", "/readyz")[0] == 200)

        def set_user(password, prefix):
            grants = [{"service": "kv", "prefix": prefix, "rights": ["read", "write"]}]
            body = json.dumps({"password": password, "grants": grants})
            assert ask(node, "PUT", "/access/users/ada", body, headers=root)[0] == 200

        def connect(command):
            link = socket.create_connection(("127.0.0.1", node.resp), 20)
            link.sendall(f'AUTH ada "{PASSWORD}"\r\n{command}\r\n'.encode())
            told = link.makefile("rwb", 0)
            assert told.readline() == b"+OK\r\n"
            return told

        set_user(PASSWORD, "app/")
        admin = redis.Redis(port=node.resp, password="r" * 48)
        idle, waiting = connect("PING"), connect("BLPOP app/jobs 0")
        tracking = connect("HELLO 3\r\nCLIENT TRACKING ON BCAST PREFIX app/")
        assert idle.readline() == b"+PONG\r\n"
        assert b"+OK\r\n" in iter(tracking.readline, b"")
        wait_until(lambda: admin.info("clients")["blocked_clients"] == 1)
        if change == "removed":
            assert ask(node, "DELETE", "/access/users/ada", headers=root)[0] == 200
        else:
            set_user(*{"password": (PASSWORD + "2", "app/"), "grants": (PASSWORD, "b/")}[change])
        time.sleep(1.1)  # permissions are cached for at most a second

        idle.write(b"SET app/1 x\r\n")
        assert idle.readline().startswith(b"-NO")
        admin.rpush("app/jobs", "secret")
        assert waiting.readline().startswith(b"-NOPERM")
        assert admin.llen("app/jobs") == 1
        tracking.read()  # returns once the node has closed the connection


def test_an_argument_that_resembles_an_option_does_not_hide_a_key(directory, root_token):
    """Until August 2026, Redis checked the permissions of other keys than these commands used."""
    settings = {"access.control": True, "access.root_token_file": str(root_token)}
    with Cluster(directory, count=1, settings={**settings, "cluster.partitions": 1}) as cluster:
        node = cluster.nodes[1]
        node.start()
        wait_until(lambda: ask(node, "GET", "/readyz")[0] == 200)
        root = redis.Redis(port=node.resp, password=ROOT)
        root.geoadd("mine", (1, 1, "here"))
        root.xadd("theirs", {"field": "secret"})
        for group in "mine", "streams":
            root.xgroup_create("theirs", group, 0)
        grants = ["--grant", "writer:kv:mine", "--grant", "writer:kv:limit"]
        client = redis.Redis(port=node.resp, password=token_of(node, "ada", *grants))
        for line in (
            "georadius mine 1 1 9 km store mine2 store theirs",
            "georadius mine 1 1 9 km store mine2 storedist theirs",
            "georadiusbymember mine here 9 km storedist mine2 storedist theirs",
            "sort mine alpha store limit store theirs",
            "xreadgroup group streams mine streams theirs >",
            "xreadgroup count 1 group mine streams streams theirs >",
        ):
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*line.split())
        assert client.zcard("mine") == 1 and root.type("theirs") == b"stream"


def test_a_grant_may_name_any_service(directory, root_token):
    settings = {"access.control": True, "access.root_token_file": str(root_token)}
    root = bearer("r" * 48)
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        wait_until(lambda: ask(node, "GET", "/readyz")[0] == 200)
        services = json.loads(ask(node, "GET", "/access/self", headers=root)[1])["services"]
        assert {"kv", "lock", "queue", "cache", "task", "stream"} <= set(services)

        def create(grants):
            body = json.dumps({"name": "ci", "grants": grants})
            return ask(node, "POST", "/access/tokens", body, headers=root)

        status, answer = create([{"service": "node", "rights": ["read"]}])
        assert status == 400 and ", ".join(services) in json.loads(answer)["error"]["message"]
        status, answer = create([{"scope": "shop", "rights": ["read", "write", "admin"]}])
        assert status == 400 and b"must also name its" in answer, "it would cover all"
        assert create([{"service": name, "rights": ["read"]} for name in services])[0] == 200
        made = json.loads(ask(node, "GET", "/access/tokens", headers=root)[1])["tokens"][0]
        assert [grant["service"] for grant in made["grants"]] == services


def test_the_lock_command_reports_missing_rights_on_the_owner_name(directory, root_token):
    settings = {"access.control": True, "access.root_token_file": str(root_token)}
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        wait_until(lambda: ask(node, "GET", "/readyz")[0] == 200)
        there = ["--node", f"127.0.0.1:{node.http}", "--token"]
        token = quorate(
            "token", "create", "ci", "--grant", "writer:lock:ci/", *there, f"@{root_token}"
        ).stdout.strip()
        refused = quorate("lock", "ci/a", *there, token, "--", "echo", "held")
        assert refused.returncode == 1 and "choose one with --owner NAME" in refused.stderr
        held = quorate("lock", "ci/a", "--owner", "ci/me", *there, token, "--", "echo", "held")
        assert held.stdout == "held\n", held.stderr


def test_a_root_token_that_others_may_read_is_refused(directory, root_token):
    root_token.chmod(0o644)
    done = quorate(
        "server",
        "--data",
        directory + "/d",
        "--http-listen",
        "127.0.0.1:0",
        "--raft-listen",
        "127.0.0.1:0",
        "--access-control",
        "true",
        "--access-root-token-file",
        str(root_token),
    )
    assert done.returncode != 0 and "chmod 600" in done.stderr, done


def test_a_new_node_serves_a_token_as_soon_as_it_is_ready(directory, root_token):
    settings = {"access.control": True, "access.root_token_file": str(root_token)}
    grant = {"service": "kv", "scope": "default", "prefix": "", "rights": ["read", "write"]}
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        wait_until(node.ready, pause=0.001)
        _, created = ask(
            node,
            "POST",
            "/access/tokens",
            headers=bearer("r" * 48),
            body=json.dumps({"name": "app", "ttl": "1h", "grants": [grant]}),
        )
        token = json.loads(created)["token"]
        status, body = ask(node, "PUT", "/v1/kv/a", "1", headers=bearer(token))
        assert status == 200, body
