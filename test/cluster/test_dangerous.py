# SPDX-License-Identifier: Apache-2.0
"""A grant can deny dangerous commands, and the audit log records the destructive ones, however
they are sent."""

import contextlib
import json
import socket
import subprocess
import time

import httpx
import pytest
import redis

from access import ROOT, secured, token_of
from cluster import BINARY, STEADY, Cluster
from waiting import wait_until

LIBRARY = (
    "#!lua name=any\n"
    "redis.register_function('run', function(_, all) return redis.call(unpack(all)) end)"
)
SCRIPT = "return redis.call(unpack(ARGV))"
FLUSHES = [("FLUSHALL",), ("FLUSHDB",)]
ON_KEYS = [*FLUSHES, ("KEYS", "*"), ("SORT", "list"), ("SORT_RO", "list")]
ON_SCRIPTS = [("SCRIPT", "FLUSH"), ("FUNCTION", "FLUSH"), ("FUNCTION", "RESTORE", "x", "FLUSH")]
ROUTES = {"/v1/kv:delete_range": {"all": True}, "/v1/caches/default/invalidate": {"prefix": "l"}}


def in_multi(client, words):
    return client.pipeline().execute_command(*words).execute()


WAYS = {
    "plain": lambda client, words: client.execute_command(*words),
    "multi": in_multi,
    "script": lambda client, words: client.eval(SCRIPT, 0, *words),
    "function": lambda client, words: client.fcall("run", 0, *words),
    "script_in_multi": lambda client, words: in_multi(client, ("EVAL", SCRIPT, 0, *words)),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    path = tmp_path_factory.mktemp("dangerous")
    with Cluster(path / "cluster", count=1, settings=secured(path)) as cluster:
        cluster.nodes[1].start()
        cluster.wait(lambda: "" if cluster.nodes[1].ready() else "the node is not ready")
        yield cluster.nodes[1]


def connect(node, token):
    client = redis.Redis(port=node.resp, password=token, socket_timeout=30)
    client.function_load(LIBRARY, replace=True)
    return client


def post(node, token, path, body):
    return httpx.post(
        f"http://127.0.0.1:{node.http}{path}",
        json=body,
        timeout=30,
        headers={"Authorization": f"Bearer {token}"},
    )


def audit_log(node):
    return "".join((node.data / name).read_text() for name in ("audit.log", "audit_rejected.log"))


def audited(node, user, outcome="requested"):
    lines = map(json.loads, audit_log(node).splitlines())
    lines = [line for line in lines if (line["caller"], line["outcome"]) == (user, outcome)]
    assert all(line["peer"].startswith("127.0.0.1:") for line in lines)
    return [line["action"] for line in lines]


def test_a_denied_command_cannot_be_reached_by_another_route(node):
    token = token_of(node, "careful", "--grant", "writer:kv:", "--deny", "dangerous")
    client = connect(node, token)
    client.rpush("list", 1)
    attempts = [(way, words) for way in WAYS.values() for words in ON_KEYS]
    attempts += [(WAYS[name], words) for name in ("plain", "multi") for words in ON_SCRIPTS]
    attempts += [
        (WAYS["plain"], words)
        for words in (
            ("FLUSHALL", "ASYNC"),
            ("FLUSHDB", "ASYNC"),
            ("CACHE.INVALIDATE", "default", "l"),
            ("KV.TXN", "THEN", 2, "SORT", "list"),
            ("READ", "EVENTUAL", "SORT_RO", "list"),
            ("ONCE", "id", "EVAL", SCRIPT, 0, "FLUSHALL"),
        )
    ]
    for way, words in attempts:
        with pytest.raises(redis.ResponseError, match="no permissions|can't run|may not"):
            way(client, words)
    for path, body in ROUTES.items():
        assert post(node, token, path, body).status_code == 403
    assert client.eval("return redis.acl_check_cmd('flushall')", 0) is None
    assert list(client.scan_iter()) == [b"list"] and client.delete("list") == 1
    assert "flushall default" not in " ".join(audited(node, "careful"))


@pytest.mark.parametrize("command", ["FLUSHALL", "FLUSHDB"])
@pytest.mark.parametrize("mode", ["SYNC", "ASYNC"])
def test_a_flush_needs_the_right_to_write_every_key(node, command, mode):
    writer, partial = (
        redis.Redis(
            port=node.resp,
            socket_timeout=30,
            password=token_of(
                node, f"{command}-{mode}-{prefix}".lower(), "--grant", f"writer:kv:{prefix}"
            ),
        )
        for prefix in ("", "a")
    )
    writer.set("a", 1)
    with pytest.raises(redis.exceptions.NoPermissionError):
        partial.execute_command(command, mode)
    assert writer.exists("a")
    writer.execute_command(command, mode)
    assert not writer.exists("a")


def test_another_grant_does_not_override_a_denial(node):
    grants = [
        {"rights": ["read", "write"]},
        {"service": "kv", "prefix": "a", "rights": ["read"], "deny": ["dangerous"]},
    ]
    token = post(node, ROOT, "/access/tokens", {"name": "mixed", "grants": grants}).json()["token"]
    with pytest.raises(redis.exceptions.NoPermissionError):
        connect(node, token).flushall()
    listed = httpx.get(
        f"http://127.0.0.1:{node.http}/access/tokens",
        timeout=30,
        headers={"Authorization": f"Bearer {ROOT}"},
    ).json()["tokens"]
    assert next(each for each in listed if each["name"] == "mixed")["grants"][1] == grants[1]


@pytest.mark.parametrize("way", WAYS)
def test_a_flush_is_audited(node, way):
    client = connect(node, token_of(node, way, "--grant", "writer:kv:"))
    for words in ON_KEYS:
        WAYS[way](client, words)
    where = {"plain": "", "multi": " in a transaction"}.get(way, " in a script")
    assert audited(node, way) == [f"resp flushall default{where}", f"resp flushdb default{where}"]


def test_the_equivalents_of_a_flush_are_audited(node):
    token = token_of(node, "other", "--grant", "writer:kv:")
    for path, body in ROUTES.items():
        assert post(node, token, path, body).is_success
    client = connect(node, token)
    client.execute_command("CACHE.INVALIDATE", "default", "l")
    client.function_flush()
    assert audited(node, "other") == [f"POST {path}" for path in ROUTES] + [
        "resp cache.invalidate default",
        "resp function|flush default",
    ]


def test_the_audit_log_omits_the_old_database_after_select_in_a_transaction(node):
    client = connect(node, token_of(node, "selects", "--grant", "writer:kv:"))
    client.execute_command("SELECT", 3)
    client.pipeline().execute_command("SELECT", 5).flushdb().execute()
    assert audited(node, "selects") == ["resp flushdb default in a transaction"]


def test_every_denial_is_audited(node):
    token = token_of(node, "narrow", "--grant", "writer:kv:mine:")
    client = redis.Redis(port=node.resp, password=token, socket_timeout=30)
    denied = [
        ("GET", "a"),
        ("KEYS", "*"),
        ("SCAN", 0),
        ("DBSIZE",),
        ("KV.SCAN",),
        ("CACHE.INVALIDATE", "default", "a"),
        ("EVAL", SCRIPT, 0, "GET", "a"),
    ]
    for words in denied:
        with pytest.raises(redis.ResponseError):
            client.execute_command(*words)
    expected = [f"resp {words[0].lower()}" for words in denied]
    expected.insert(-1, "resp get default in a script")
    assert audited(node, "narrow", "403") == expected


def test_a_denial_that_a_script_catches_is_audited(node):
    token = token_of(node, "probes", "--grant", "writer:kv:mine:")
    client = redis.Redis(port=node.resp, password=token, socket_timeout=30)
    client.eval("redis.pcall('get', 'a') redis.pcall('get', 'mine:a')", 0)
    client.execute_command("KV.TXN", "THEN", 4, "EVAL", "redis.pcall('del', 'a')", 1, "mine:a")
    assert audited(node, "probes", "403") == [
        f"resp {name} default in a script" for name in ("get", "del")
    ]


def test_the_queued_scripts_of_a_deleted_user_do_not_run(node):
    root = connect(node, token_of(node, "manager", "--grant", "admin"))
    root.execute_command("ACL", "SETUSER", "leaver", "on", ">a-long-password", "~*", "+@all")
    # The node pauses these scripts while their large replies are not read.
    script = b"""EVAL "redis.call('incr', 'runs') return string.rep('x', 2e6)" 0\r\n"""
    with socket.create_connection(("127.0.0.1", node.resp), 60) as leaver:
        leaver.sendall(b"AUTH leaver a-long-password\r\n" + script * 100 + b"QUIT\r\n")
        replies = leaver.makefile("rb")
        assert [replies.readline(), replies.readline()] == [b"+OK\r\n", b"$2000000\r\n"]
        root.execute_command("ACL", "DELUSER", "leaver")
        time.sleep(1.1)  # a connection checks its user once a second
        with contextlib.suppress(ConnectionResetError):
            replies.read()
    assert int(root.getdel("runs")) < 100


def test_a_flood_of_requests_neither_fills_the_audit_log_nor_hides_a_flush(tmp_path):
    with Cluster(tmp_path / "cluster", count=1, settings=secured(tmp_path)) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        token = token_of(node, "flood", "--grant", "admin")
        client = redis.Redis(port=node.resp, password=token, socket_timeout=60)
        batch = client.pipeline(transaction=False)
        for number in range(5_000):
            batch.execute_command("QUEUE.DROP", number)
        batch.flushall().execute(raise_on_error=False)
        lines = [
            line["action"]
            for line in map(json.loads, (node.data / "audit_started.log").read_text().splitlines())
            if line["outcome"] == "started"
        ]
        assert 1_000 < len(lines) < 1_200 and lines[-1].startswith("resp flushall")
        assert audited(node, "flood") == ["resp flushall default"]


def send_invalid_requests(node, token):
    """The node rejects each of these before it checks the rights, some only after a lookup."""
    node.token = token
    name = "x" * 1_000
    with contextlib.closing(node.client(30)) as client:
        assert client.call("DELETE", f"/v1/queues/{name}?unknown=1").status == 400
        assert client.post("/v1/kv:delete_range?unknown=1", {"all": True}).status == 400
        assert client.post("/v1/kv:delete_range?keyspace=absent", {"all": True}).status == 404
    with redis.Redis(port=node.resp, password=token, socket_timeout=60) as client:
        for words in (["QUEUE.DROP", name], ["LOCK.CALL", "any", "drop", "absent", "{"]):
            with pytest.raises(redis.ResponseError):
                client.execute_command(*words)


def test_an_invalid_request_of_an_administrator_is_not_logged_as_a_change(node):
    token = token_of(node, "clumsy", "--grant", "admin")
    assert post(node, token, "/access/tokens", {}).status_code == 400
    assert post(node, token, "/v1/kv:delete_range?unknown=1", {}).status_code == 400
    with pytest.raises(redis.ResponseError):
        connect(node, token).execute_command("QUEUE.DROP", "x" * 5_000)
    assert "clumsy" not in (node.data / "audit.log").read_text()
    assert audited(node, "clumsy", "400") == ["POST /access/tokens", "POST /v1/kv:delete_range"]
    assert len(audited(node, "clumsy", "refused")) == 1


def test_a_reader_cannot_multiply_its_lines_by_using_many_addresses(node):
    token = token_of(node, "roamer", "--grant", "reader:kv:")
    began = time.time()
    for host in range(1, 21):
        with httpx.Client(transport=httpx.HTTPTransport(local_address=f"127.0.3.{host}")) as client:
            client.post(
                f"http://127.0.0.1:{node.http}/v1/kv:commands",
                headers={"Authorization": f"Bearer {token}"},
                timeout=30,
            ).raise_for_status()
    assert 1 <= audit_log(node).count('"caller":"roamer"') <= 2 + (time.time() - began) // 60


def test_reading_the_data_through_the_backup_routes_is_audited(node, tmp_path):
    token = token_of(node, "copier", "--grant", "admin")
    there = ["--token", token, "--node", f"127.0.0.1:{node.http}"]
    began = time.time()
    with httpx.Client(
        base_url=f"http://127.0.0.1:{node.http}/cluster/backup",
        headers={"Authorization": f"Bearer {token}"},
        timeout=30,
    ) as client:
        last = client.get("/position").json()["indexes"][0]
        for _ in range(20):
            client.get(f"/log?group=0&after={last - 1}&through={last}").raise_for_status()
    subprocess.run([BINARY, "backup", tmp_path / "all.qb", *there], check=True, timeout=120)
    served = audited(node, "copier", "served")
    routes = [
        "POST /cluster/backup/open",
        "GET /cluster/backup/snapshot",
        "GET /cluster/backup/log",
    ]
    assert set(served) == set(routes)
    assert served.count(routes[-1]) <= 2 + (time.time() - began) // 60


def test_rejected_requests_cannot_push_a_change_out_of_a_small_audit_log(tmp_path):
    settings = {**secured(tmp_path), "access.audit_log_max": "1MiB"}
    with Cluster(tmp_path / "cluster", count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        token = token_of(node, "reader", "--grant", "reader:kv:")
        lock_token = token_of(node, "locker", "--grant", "writer:lock:")
        changes = (node.data / "audit.log").read_text()
        assert "POST /access/tokens" in changes
        reader = redis.Redis(port=node.resp, password=token, socket_timeout=60)
        for words in (
            ["FLUSHALL"],
            ["FUNCTION", "FLUSH"],
            ["QUEUE.DROP", "q"],
            ["CACHE.INVALIDATE", "default", "l"],
            ["KV.DROPINDEX", "i"],
        ):
            with pytest.raises(redis.exceptions.NoPermissionError):
                reader.execute_command(*words)
        for path, body in ROUTES.items():
            assert post(node, token, path, body).status_code == 403
        assert len(audited(node, "reader", "403")) == 7
        for _ in range(60):
            assert post(node, "wrong", f"/v1/queues/{'x' * 1_000}/redrive", {}).status_code == 401
        assert (node.data / "audit.log").read_text() == changes

        for each in (token, lock_token):
            send_invalid_requests(node, each)
        assert (node.data / "audit.log").read_text() == changes

        node.token = ROOT
        with contextlib.closing(node.client(30)) as root:
            for number in range(1_000):  # the log has the encoded path, so the lines are long
                assert root.put(f"/v1/queues/{number}{'%78' * 250}", {}).ok

        def verify():
            return subprocess.run(
                [BINARY, "audit", "verify", node.data],
                capture_output=True,
                text=True,
                timeout=60,
                check=False,
            )

        node.stop()
        assert sum(path.stat().st_size for path in node.data.glob("audit*.log")) <= 1 << 20
        assert verify().returncode == 0 and "lines 1 to" not in verify().stdout
        rejected = node.data / "audit_rejected.log"
        rejected.write_text(rejected.read_text().replace('"node":1', '"node":2', 1))
        assert verify().returncode == 1


def test_a_command_that_its_group_rejects_is_not_logged_as_a_change(node):
    token = token_of(node, "misses", "--grant", "admin")
    commands = [
        ("QUEUE.DROP", "absent"),
        ("CACHE.INVALIDATE", "absent", "a"),
        ("LOCK.CALL", "any", "release", "absent", '{"name": "a"}'),
        ("KV.CREATEINDEX", "", ""),
        ("FLUSHALL", "SOON"),
        ("SCRIPT", "FLUSH", "SOON"),
        ("FUNCTION", "RESTORE", "garbage"),
        ("CONFIG", "SET", "maxmemory-policy", "none"),
        ("CONFIG", "SET", "maxmemory-policy", "none", "timeout", "0"),
        ("SLOWLOG", "GET", "some"),
        ("ACL", "SETUSER", "ada", "unknown-rule"),
        ("CLIENT", "KILL", "127.0.0.1:1"),
        ("CLIENT", "NO-EVICT", "perhaps"),
    ]
    with redis.Redis(port=node.resp, password=token, socket_timeout=60) as client:
        for words in commands:
            with pytest.raises(redis.ResponseError):
                client.execute_command(*words)
        with client.pipeline() as transaction, pytest.raises(redis.WatchError):
            transaction.watch("watched")
            client.set("watched", 1)
            transaction.multi()
            transaction.flushall().execute()
    assert post(node, token, "/v1/kv:delete_range", {"all": True, "limit": -1}).status_code == 400
    assert '"misses"' not in (node.data / "audit.log").read_text()
    assert "resp queue.drop absent" in (node.data / "audit_started.log").read_text()


@pytest.mark.parametrize("way", WAYS)
def test_an_invalid_flush_is_not_logged_as_a_change(node, way):
    user = f"invalid_{way}"
    client = connect(node, token_of(node, user, "--grant", "writer:kv:"))
    with pytest.raises(redis.ResponseError):
        WAYS[way](client, ("FLUSHALL", "SOON"))
    assert not audited(node, user)
    assert len(audited(node, user, "refused")) == 1


def test_each_command_of_a_transaction_is_logged_with_its_own_outcome(node):
    client = connect(node, token_of(node, "batches", "--grant", "admin"))
    outcomes = {
        "FLUSHALL SOON": "refused",
        "FLUSHDB": "requested",
        "CLIENT NO-EVICT perhaps": "refused",
        "FLUSHDB SOON": "refused",
        "CONFIG RESETSTAT": "requested",
        "CLIENT KILL 127.0.0.1:1": "refused",
        "CLIENT UNBLOCK 0": "requested",
    }
    transaction = client.pipeline()
    for line in outcomes:
        transaction.execute_command(*line.split())
    replies = transaction.execute(raise_on_error=False)
    assert [isinstance(reply, redis.ResponseError) for reply in replies] == [
        outcome == "refused" for outcome in outcomes.values()
    ]
    for outcome, names in (
        ("requested", ["flushdb", "config|resetstat", "client|unblock"]),
        ("refused", ["flushall", "client|no-evict", "flushdb", "client|kill"]),
    ):
        assert audited(node, "batches", outcome) == [
            f"resp {name} default in a transaction" for name in names
        ]


def test_a_script_that_flushes_after_an_invalid_flush_is_logged_as_a_change(node):
    client = connect(node, token_of(node, "twice", "--grant", "writer:kv:"))
    client.eval("redis.pcall('flushall', 'soon') redis.call('flushall')", 0)
    assert audited(node, "twice") == ["resp flushall default in a script"]


def test_a_flush_is_logged_as_a_change_even_if_its_client_has_gone(node):
    token = token_of(node, "hasty", "--grant", "writer:kv:")
    client = connect(node, token)
    client.set("a", 1)
    with socket.create_connection(("127.0.0.1", node.resp), 60) as hasty:
        hasty.sendall(f"AUTH {token}\r\n".encode())
        assert hasty.recv(5) == b"+OK\r\n"
        hasty.sendall(b"FLUSHALL\r\n")
    wait_until(lambda: audited(node, "hasty") == ["resp flushall default"], 60)
    assert not client.exists("a")


def test_a_request_for_an_unknown_keyspace_is_not_logged_as_a_change_at_any_node(tmp_path):
    """A follower of the meta group learns only from the leader that a keyspace does not exist."""
    with Cluster(tmp_path / "cluster", settings={**STEADY, **secured(tmp_path)}) as cluster:
        for node in cluster.nodes.values():
            node.token = ROOT
        token = token_of(cluster.start().nodes[1], "writer", "--grant", "writer:kv:mine")
        for node in cluster.nodes.values():
            for path in "/v1/kv:delete_range?keyspace=absent", "/v1/caches/absent/invalidate":
                assert post(node, token, path, {"prefix": "mine"}).status_code in (403, 404)
            with (
                redis.Redis(port=node.resp, password=token, socket_timeout=60) as client,
                pytest.raises(redis.ResponseError),
            ):
                client.execute_command("CACHE.INVALIDATE", "absent", "mine")
            assert not audited(node, "writer")
            assert audit_log(node).count('"caller":"writer"') == 3


def test_a_denial_in_a_script_of_a_transaction_is_audited(node):
    token = token_of(node, "nested", "--grant", "writer:kv:mine:")
    client = redis.Redis(port=node.resp, password=token, socket_timeout=30)
    client.pipeline().get("mine:a").eval(SCRIPT, 0, "GET", "a").execute(raise_on_error=False)
    assert audited(node, "nested", "403") == ["resp get default in a script", "resp eval"]


def test_a_script_whose_reply_is_lost_is_audited(tmp_path):
    with Cluster(tmp_path / "cluster", count=2, settings={**secured(tmp_path), **STEADY}) as pair:
        for each in pair.nodes.values():
            each.start()
        for each in pair.nodes.values():
            pair.wait(lambda each=each: "" if each.ready() else "a node is not ready")
        client = redis.Redis(port=pair.nodes[1].resp, password=ROOT, socket_timeout=120, retry=None)
        client.set("key", 1)
        pair.nodes[2].pause()
        with pytest.raises(redis.ConnectionError):
            client.eval(SCRIPT, 0, "FLUSHALL")
        assert audited(pair.nodes[1], "root") == [
            "resp a script in default with an unknown outcome"
        ]


def test_administration_is_audited(node):
    client = connect(node, ROOT)
    client.config_set("notify-keyspace-events", "")
    client.client_list()
    assert audited(node, "root") == ["resp config|set notify-keyspace-events", "resp client|list"]


def test_a_token_that_is_sent_as_a_user_name_is_not_logged(node):
    with pytest.raises(redis.AuthenticationError):
        redis.Redis(port=node.resp, username=ROOT, password="x", socket_timeout=30).ping()
    assert set(audited(node, "", "refused")) == {"resp auth"} and ROOT not in audit_log(node)
