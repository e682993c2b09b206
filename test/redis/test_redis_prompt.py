# SPDX-License-Identifier: Apache-2.0
"""POST /v1/redis, the console's prompt, is a client of the Redis port like any other."""

import json
import socket

import httpx
import pytest
import redis

from cluster import STEADY, Cluster

ROOT = "r" * 48
WRITER = {"service": "kv", "rights": ["read", "write"]}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Access control is off."""
    settings = {**STEADY, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("open") / "cluster", settings=settings) as made:
        yield made.start()


@pytest.fixture
def follower(cluster):
    return cluster.followers()[0]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    path = tmp_path_factory.mktemp("secured")
    (path / "root.token").write_text(ROOT)
    (path / "root.token").chmod(0o600)
    settings = {
        "access.control": True,
        "access.root_token_file": str(path / "root.token"),
        "cluster.partitions": 1,
    }
    with Cluster(path / "cluster", count=1, settings=settings) as made:
        made.nodes[1].start()
        made.wait(lambda: "" if made.nodes[1].ready() else "the node is not ready")
        yield made.nodes[1]


def send(node, method, path, token=None, **options):
    headers = options.pop("headers", {}) | ({"Authorization": f"Bearer {token}"} if token else {})
    return httpx.request(
        method, f"http://127.0.0.1:{node.http}{path}", headers=headers, timeout=60, **options
    )


def prompt(node, line, token=None, **options):
    return send(node, "POST", "/v1/redis", token, content=line, **options)


def create_token(node, name, *grants):
    created = send(node, "POST", "/access/tokens", ROOT, json={"name": name, "grants": grants})
    return created.json()["token"]


def reply_of_the_port(node, line, token):
    with socket.create_connection(("127.0.0.1", node.resp), timeout=60) as connection:
        connection.sendall(f"AUTH {token}\r\n{line}\r\nQUIT\r\n".encode())
        return connection.makefile("rb").read()[len("+OK\r\n") : -len("+OK\r\n")]


def audit_lines(node, user):
    text = "".join((node.data / name).read_text() for name in ("audit.log", "audit_rejected.log"))
    return [line for line in map(json.loads, text.splitlines()) if line["caller"] == user]


def test_a_command_is_quoted_as_in_redis_cli_and_returns_its_reply(follower):
    assert prompt(follower, 'RPUSH list "a b" "\\xff\\r\\n" \'\'\n').content == b":3\r\n"
    assert prompt(follower, "LRANGE list 0 -1").content == (
        b"*3\r\n$3\r\na b\r\n$3\r\n\xff\r\n\r\n$0\r\n\r\n"
    )
    assert prompt(follower, "GET list").content.startswith(b"-WRONGTYPE")
    assert prompt(follower, "XREAD STREAMS absent 0").content == b"*-1\r\n"
    assert prompt(follower, "SET long " + "x" * 60_000).content == b"+OK\r\n"


@pytest.mark.parametrize(
    "body",
    ["", 'SET bad "1', "SET bad 1\nSET bad 2", "*3\r\n$3\r\nSET\r\n$3\r\nbad\r\n$1\r\n1\r\n"],
)
def test_a_body_that_is_not_one_command_changes_nothing(follower, body):
    assert prompt(follower, body).status_code == 400
    assert prompt(follower, "EXISTS bad").content == b":0\r\n"


def test_a_command_runs_in_the_chosen_keyspace_or_not_at_all(follower):
    assert prompt(follower, "SET place 3", params={"keyspace": "db3"}).content == b"+OK\r\n"
    assert prompt(follower, "SET place 4", params={"keyspace": "absent"}).status_code == 404
    assert redis.Redis(port=follower.resp, db=3).get("place") == b"3"
    assert redis.Redis(port=follower.resp).get("place") is None


def test_commands_that_need_a_lasting_connection_are_refused(follower):
    for line in [
        "subscribe a",
        "PSUBSCRIBE *",
        "SSUBSCRIBE a",
        "MONITOR",
        "MULTI",
        "WATCH a",
        "SELECT 1",
        "KV.USE db1",
        "KV.WATCH",
        "BLPOP a 0",
        "BZPOPMIN a 0",
        "HELLO 3",
        "XREAD BLOCK 0 STREAMS a $",
        "AUTH a b",
        "CLIENT REPLY OFF",
        "client tracking on",
    ]:
        response = prompt(follower, line)
        assert response.status_code == 400 and "lasting connection" in response.text, line


def test_a_large_reply_arrives_whole_or_is_refused(follower):
    client = redis.Redis(port=follower.resp)
    client.setrange("large", 5_999_999, "x")
    element = b"$6000000\r\n" + bytes(5_999_999) + b"x\r\n"
    assert prompt(follower, "MGET large large").content == b"*2\r\n" + 2 * element
    assert prompt(follower, "MGET large large large").json()["error"]["code"] == "too_large"


def test_a_waiting_command_ends_with_its_request_and_leaves_no_connection(cluster, follower):
    def expect_clients(count):
        cluster.wait(lambda: prompt(follower, "CLIENT LIST").text.count("id=") != count)

    def expect_waiters(count):
        cluster.wait(
            lambda: len(send(follower, "GET", "/v1/locks/door").json()["waiters"]) != count
        )

    send(follower, "POST", "/v1/locks/door/acquire", json={"owner": "ada", "lease": "1h"})
    line = b"LOCK.ACQUIRE door EXCLUSIVE bob WAIT 600000"
    with socket.create_connection(("127.0.0.1", follower.http)) as connection:
        connection.sendall(
            b"POST /v1/redis HTTP/1.1\r\nHost: localhost\r\n"
            b"Content-Length: %d\r\n\r\n%s" % (len(line), line)
        )
        expect_waiters(1)
    expect_waiters(0)
    expect_clients(1)


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example"},
        {"Origin": "null"},
        {"Origin": "http://127.0.0.1:1"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
        # After DNS rebinding, the browser takes the node for the site of the page.
        {"Host": "evil.example", "Origin": "http://evil.example", "Sec-Fetch-Site": "same-origin"},
    ],
)
def test_a_foreign_page_cannot_run_a_command_without_access_control(follower, headers):
    assert prompt(follower, "SET forged 1", headers=headers).status_code == 403
    assert send(follower, "GET", "/v1/redis", content="SET forged 1").status_code == 405
    assert prompt(follower, "EXISTS forged").content == b":0\r\n"


def test_a_command_needs_valid_credentials(secured):
    token = create_token(secured, "revoked", WRITER)
    assert prompt(secured, "PING", token).content == b"+PONG\r\n"
    send(secured, "DELETE", "/access/tokens/revoked", ROOT).raise_for_status()
    for wrong in (None, "qt_wrong", token):
        assert prompt(secured, "SET stranger 1", wrong).status_code == 401
    assert prompt(secured, "EXISTS stranger", ROOT).content == b":0\r\n"


def test_a_user_with_a_password_gets_its_home_keyspace(secured):
    send(secured, "POST", "/v1/keyspaces", ROOT, json={"name": "shop"}).raise_for_status()
    user = {"password": "a long password", "grants": [WRITER | {"scope": "shop"}]}
    send(secured, "PUT", "/access/users/ann", ROOT, json=user).raise_for_status()
    login = ("ann", user["password"])
    assert prompt(secured, "SET home 1", auth=login).content == b"+OK\r\n"
    assert prompt(secured, "GET home", ROOT, params={"keyspace": "shop"}).content == b"$1\r\n1\r\n"
    denied = prompt(secured, "SET home 1", auth=login, params={"keyspace": "default"})
    assert denied.content.startswith(b"-NOPERM")


SCRIPT = 'EVAL "return redis.call(unpack(ARGV))" 0'
LINES = [
    "GET app:1",
    "SET app:1 x",
    "SET other x",
    "KEYS *",
    "FLUSHDB",
    f"{SCRIPT} SET other x",
    f"{SCRIPT} FLUSHALL",
    "READ EVENTUAL SORT_RO app:2",
    "SCRIPT FLUSH",
    "ACL USERS",
    "CLIENT KILL ID 999999",
    "CONFIG SET maxmemory 0",
    "LOCK.BREAK door",
]


@pytest.mark.parametrize(
    "name, grant, denials_min",
    [
        ("reader", {"service": "kv", "rights": ["read"]}, 7),
        ("prefix", WRITER | {"prefix": "app:"}, 7),
        ("careful", WRITER | {"deny": ["dangerous"]}, 7),
        ("writer", WRITER, 3),
    ],
)
def test_rights_denials_and_the_audit_log_are_those_of_the_port(secured, name, grant, denials_min):
    replies, logs = [], []
    for user, run in (
        (f"{name}-port", reply_of_the_port),
        (f"{name}-prompt", lambda *arguments: prompt(*arguments).content),
    ):
        token = create_token(secured, user, grant)
        prompt(secured, "FLUSHALL", ROOT)
        replies.append(
            [run(secured, line, token).replace(user.encode(), b"USER") for line in LINES]
        )
        lines = audit_lines(secured, user)
        assert all(line["peer"].startswith("127.0.0.1:") for line in lines)
        logs.append([(line["action"], line["outcome"]) for line in lines])
    assert replies[0] == replies[1] and logs[0] == logs[1]
    assert [outcome for _, outcome in logs[1]].count("403") >= denials_min
    assert (("resp flushdb", "403") in logs[1]) == (name != "writer")
    assert name != "writer" or ("resp flushdb default", "requested") in logs[1]


def test_a_node_without_a_redis_port_runs_no_command(directory):
    with Cluster(directory, count=1, settings={"resp.listen": ""}) as made:
        assert "no Redis port" in prompt(made.start().nodes[1], "PING").text


@pytest.mark.parametrize(
    "line, advice",
    [
        ("BGSAVE", "quorate backup"),
        ("dump a", "quorate kv export"),
        ("SWAPDB 0 1", "MOVE"),
        ("JSON.GET a", "modules"),
        ("MODULE LOAD a", "modules"),
    ],
)
def test_an_unsupported_command_names_an_alternative(follower, line, advice):
    with pytest.raises(redis.ResponseError, match=f"^unknown (sub)?command .*{advice}"):
        redis.Redis(port=follower.resp).execute_command(*line.split())
