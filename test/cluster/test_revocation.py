# SPDX-License-Identifier: Apache-2.0
"""A client that loses its rights can use them for a few seconds at most, however it makes the node
hold on to its requests."""

import concurrent.futures
import contextlib
import json
import os
import re
import socket
import subprocess
import time

import httpx
import pytest
import redis

from access import ROOT, secured
from cluster import BINARY, STEADY, Cluster
from crashes import record_crashes
from network import Network, open_socket_in
from redis_attacks import examples_of_all_commands, expand
from redis_random import Connection, encoded
from waiting import wait_for_blocked_clients, wait_until, wait_until_read

PASSWORD = "a long password"
BASIC = httpx.BasicAuth("ann", PASSWORD)._auth_header
WRITER = [{"rights": ["read", "write"]}]
ADMIN = [{"rights": ["read", "write", "admin"]}]
ELSEWHERE = [{"rights": ["read", "write"], "prefix": "elsewhere/"}]
# Longer than the interval of the rechecks, plus that of the sweep which starts them.
A_FEW_SECONDS = 3


@pytest.fixture
def node(directory, tmp_path, keep):
    with Cluster(directory, count=1, settings=secured(tmp_path)) as cluster:
        cluster.nodes[1].start()
        cluster.wait(lambda: "" if cluster.nodes[1].ready() else "the node is not ready")
        yield cluster.nodes[1]
        keep(cluster)


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


def set_grants(node, grants):
    """Deletes the user if `grants` is None. Otherwise the password gets a new salt, so that the
    node must check it again."""
    body = None if grants is None else {"password": PASSWORD, "grants": grants}
    httpx.request(
        "DELETE" if grants is None else "PUT",
        f"http://127.0.0.1:{node.http}/access/users/ann",
        json=body,
        timeout=30,
        headers={"Authorization": f"Bearer {ROOT}"},
    ).raise_for_status()


def send_resp(stack, node, *commands):
    link = stack.enter_context(socket.create_connection(("127.0.0.1", node.resp), 30))
    link.sendall(encoded([[b"auth", b"ann", PASSWORD.encode()]]))
    assert link.recv(5, socket.MSG_WAITALL) == b"+OK\r\n"
    link.sendall(encoded([command.encode().split() for command in commands]))
    return link


def send_http(stack, node, line, body=""):
    link = stack.enter_context(socket.create_connection(("127.0.0.1", node.http), 30))
    link.sendall(
        f"{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {BASIC}\r\n"
        f"Connection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    )
    return link


def rest_of(link, last=b"the connection is closed"):
    received = b""
    with contextlib.suppress(ConnectionError):
        while last not in received and (more := link.recv(65_536)):
            received += more
    return received


@pytest.mark.parametrize("grants", [None, ELSEWHERE], ids=["deleted", "restricted"])
def test_commands_pipelined_after_blpop_are_refused_if_access_is_revoked_meanwhile(
    node, stack, grants
):
    root = redis.Redis(port=node.resp, password=ROOT)
    root.set("key", "secret")
    set_grants(node, ADMIN)
    link = send_resp(
        stack,
        node,
        f"blpop none {A_FEW_SECONDS + 2}",
        "multi",
        "get key",
        "set key changed",
        "exec",
        "acl setuser mallory on >password-of-mallory ~*",
        "get key",
        "quit",
    )
    set_grants(node, grants)
    replies = rest_of(link)
    assert b"secret" not in replies and root.get("key") == b"secret"
    assert "mallory" not in root.acl_users()
    assert replies.startswith(b"*-1\r\n") and replies.endswith(b"+OK\r\n")


@pytest.mark.parametrize("grants", [None, ELSEWHERE], ids=["deleted", "restricted"])
def test_exec_checks_the_keys_of_its_queued_commands_again(node, stack, grants):
    root = redis.Redis(port=node.resp, password=ROOT)
    root.set("key", "secret")
    set_grants(node, WRITER)
    link = send_resp(stack, node, "multi", "getdel key")
    assert rest_of(link, b"+QUEUED\r\n") == b"+OK\r\n+QUEUED\r\n"
    set_grants(node, grants)
    time.sleep(A_FEW_SECONDS)
    with contextlib.suppress(ConnectionError):
        link.sendall(b"exec\r\nquit\r\n")
    assert b"secret" not in rest_of(link) and root.get("key") == b"secret"


def test_exec_checks_administrative_commands_again(node, stack):
    set_grants(node, ADMIN)
    link = send_resp(stack, node, "multi", "config resetstat")
    assert rest_of(link, b"+QUEUED\r\n") == b"+OK\r\n+QUEUED\r\n"
    set_grants(node, WRITER)
    time.sleep(A_FEW_SECONDS)
    link.sendall(b"exec\r\n")
    assert rest_of(link, b"\n").startswith(b"-EXECABORT Transaction discarded because of: NOPERM")


@pytest.mark.parametrize(
    "grants", [None, ELSEWHERE, ADMIN], ids=["deleted", "restricted", "extended"]
)
def test_a_wait_ends_if_its_user_loses_a_grant(node, stack, grants):
    root = redis.Redis(port=node.resp, password=ROOT)
    for name in "a", "b", "c":
        assert root.execute_command("lock.acquire", name, "exclusive", "holder")
        root.execute_command("cache.load", "default", name, "lease", 60_000)
    set_grants(node, WRITER)
    waits = [
        send_resp(stack, node, command, "quit")
        for command in (
            "queue.consume a wait 60000",
            "lock.acquire a exclusive one wait 60000",
            "cache.load default a wait 60000",
        )
    ]
    waits += [
        send_http(stack, node, *request)
        for request in (
            ("POST /v1/queues/b/consume", '{"wait":"60s"}'),
            ("POST /api/lock/acquire", '{"resource_id":"c","client_id":"3","lock_type":"shared"}'),
            ("POST /v1/locks/b/acquire", '{"owner":"two","wait":"60s"}'),
            ("POST /v1/caches/default/load", '{"key":"b","wait":"60s"}'),
        )
    ]
    wait_for_blocked_clients([node], len(waits), {"Authorization": f"Bearer {ROOT}"})
    set_grants(node, grants)
    time.sleep(A_FEW_SECONDS)
    for name in "a", "b", "c":
        root.execute_command("queue.produce", name, "secret")
        root.execute_command("lock.release", name, "holder")
        root.execute_command("cache.put", "default", name, "secret")
    for response in map(rest_of, waits):
        if grants == ADMIN:
            assert re.search(rb'secret|"token":|"success":true|^:', response)
        else:
            assert b"wait was cancelled" in response or b"permissions have changed" in response


def test_a_flood_of_logins_does_not_keep_the_streams_of_a_deleted_user_open(node, stack):
    root = redis.Redis(port=node.resp, password=ROOT)
    set_grants(node, WRITER)
    streams = [
        send_resp(stack, node, "subscribe channel"),
        send_http(stack, node, "GET /v1/kv:watch?prefix=key"),
    ]
    assert rest_of(streams[0], b":1\r\n") and rest_of(streams[1], b'"ready"')
    logins = [
        stack.enter_context(socket.create_connection(("127.0.0.1", node.resp))) for _ in range(400)
    ]
    for number, link in enumerate(logins[1:]):
        link.sendall(f"auth user-{number} guess\r\n".encode())
    set_grants(node, None)
    # The rechecks have the same credentials as this login, so they wait for its result.
    logins[0].sendall(encoded([[b"auth", b"ann", PASSWORD.encode()]]))
    time.sleep(2 * A_FEW_SECONDS)
    root.publish("channel", "secret")
    root.set("key", "secret")
    for stream in streams:
        assert b"secret" not in rest_of(stream, b"secret")


def test_a_revoked_tracking_client_gets_no_more_invalidations(node, stack):
    set_grants(node, WRITER)
    link = send_resp(stack, node, "hello 3", "client tracking on", "get key")
    assert rest_of(link, b"_\r\n")
    set_grants(node, ELSEWHERE)
    time.sleep(A_FEW_SECONDS)
    redis.Redis(port=node.resp, password=ROOT).set("key", "value")
    assert b"invalidate" not in rest_of(link, b"invalidate")


def test_a_node_that_was_cut_off_does_nothing_for_a_user_who_was_deleted_meanwhile(
    directory, tmp_path, keep, stack
):
    def ask(node, method, path, body=None, secret=BASIC):
        return node.client(60).call(method, path, body, {"Authorization": secret})

    def attack():
        responses, deadline = [], time.monotonic() + 60
        while (not responses or responses[-1].status != 401) and time.monotonic() < deadline:
            responses += [ask(*request) for request in requests]
            time.sleep(0.01)
        return responses

    network = stack.enter_context(Network(3))
    cluster = stack.enter_context(Cluster(directory, network=network, settings=secured(tmp_path)))
    first, _, cut_off = nodes = list(cluster.nodes.values())
    root = f"Bearer {ROOT}"
    for node in nodes:
        node.start()
    cluster.wait(lambda: "" if all(node.ready() for node in nodes) else "a node is not ready")
    user = json.dumps({"password": PASSWORD, "grants": ADMIN})
    assert ask(cut_off, "PUT", "/access/users/ann", user, root).ok
    assert ask(cut_off, "PUT", "/v1/kv/key", "old").ok
    cluster.wait(lambda: "" if ask(cut_off, "GET", "/v1/kv/key?consistency=eventual").ok else "no")
    network.isolate(cut_off.number)
    requests = [
        (cut_off, "PUT", "/access/users/mallory?timeout=50s", user),
        (cut_off, "PUT", "/v1/kv/written?timeout=50s", "value"),
        (cut_off, "GET", "/v1/kv/key?timeout=50s"),
        (cut_off, "GET", "/v1/kv/key?timeout=50s&consistency=follower"),
        (cut_off, "GET", "/v1/kv/key?consistency=eventual"),
    ]
    for request in ("DELETE", "/access/users/ann", None), ("PUT", "/v1/kv/key", "secret"):
        cluster.wait(lambda: "" if ask(first, *request, root).status in (200, 404) else "no leader")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        early = [pool.submit(ask, *request) for request in requests[:-1]]
        time.sleep(11)
        late = pool.submit(attack)
        with open_socket_in(cut_off.namespace)(("127.0.0.1", cut_off.resp), 60) as link:
            link.sendall(
                f'auth ann "{PASSWORD}"\r\nclient kill user ann\r\nmulti\r\nget key\r\n'
                "set written value\r\nexec\r\nquit\r\n".encode()
            )
            assert b"-CLUSTERDOWN" in rest_of(link, b"-CLUSTERDOWN")
            assert ask(cut_off, "GET", "/metrics").ok
            log = "/cluster/backup/log?group=1&after=1&through=2&survivor=true"
            assert ask(cut_off, "GET", log).status == 503
            time.sleep(0.5)
            network.heal()
            assert b"secret" not in rest_of(link)
        responses = [each.result() for each in early] + late.result()
    assert {response.body for response in responses if response.ok} == {b"old"}
    cluster.wait(lambda: "" if cut_off.ready() else "the node is not ready")
    assert ask(cut_off, "GET", "/v1/kv/written", None, root).status == 404
    assert b"mallory" not in ask(cut_off, "GET", "/access/users", None, root).body
    keep(cluster)


# An operator needs these routes during an outage. They return no stored data.
DIAGNOSTICS = {
    "/",
    "/access/self",
    "/cluster/events",
    "/cluster/live",
    "/cluster/metrics",
    "/cluster/status",
    "/docs",
    "/healthz",
    "/metrics",
    "/openapi.json",
    "/ui/assets/{name}",
    "/ui/{view}",
    "/health",
    "/api/v1/health",
    "/api/status",
    "/status",
    "/ui",
    "/ui/",
}
# These commands are diagnostics too, or only affect their own connection.
LOCAL_COMMANDS = set(
    """
    acl|genpass acl|whoami client|getname client|getredir client|id client|info client|no-touch
    client|reply client|setname client|trackinginfo command|count command|docs command|getkeys
    command|getkeysandflags command|info command|list echo hello info kv.slots kv.unwatch lastsave
    memory|stats module|list multi ping punsubscribe quit reset role select sunsubscribe time
    unsubscribe unwatch wait waitaof client|maint_notifications
""".split()
)


def commands_that_succeed(stack, node):
    """Sends an example of each Redis command. A refused command may be retried for a long time, so
    this does not wait for all replies."""
    probe = Connection(node.resp)
    with probe.socket:
        assert probe.ask(f"AUTH {ROOT}") == "+OK"
        links = {}
        for name, _, example in examples_of_all_commands(probe):
            link = send_resp(stack, node)
            link.sendall(encoded([expand(example, 1)]))
            links[link] = b"|".join(name).decode()
    wait_until_read(node.resp)
    time.sleep(1)  # a command that must be refused gets the time to succeed
    succeeded = set()
    for link, name in links.items():
        link.setblocking(False)
        with contextlib.suppress(OSError):
            if link.recv(1) not in (b"", b"-") and not name.endswith("|help"):
                succeeded.add(name)
    return succeeded


def statuses_of_all_routes(client):
    """Sends the example of each route of the API description."""

    def status_of(method, path, route):
        body = route.get("requestBody", {}).get("content", {}).get("application/json", {})
        example = body.get("example")
        if isinstance(example, dict) and "wait" in example:
            example["wait"] = "300ms"
        with client.stream(method, re.sub(r"{\w+}", "1", path), json=example) as reply:
            return reply.status_code

    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        calls = {
            (method, path): pool.submit(status_of, method, path, route)
            for path, routes in client.get("/openapi.json").json()["paths"].items()
            for method, route in routes.items()
            if path not in DIAGNOSTICS
        }
    return {name: call.result() for name, call in calls.items()}


def test_a_node_with_a_halted_meta_group_does_nothing_for_a_deleted_user(
    directory, tmp_path, keep, stack
):
    """Unlike a node that is cut off, this one can reach the leaders of all groups."""

    def client_of(node, secret):
        return stack.enter_context(
            httpx.Client(
                base_url=f"http://127.0.0.1:{node.http}",
                headers={"Authorization": secret},
                timeout=60,
            )
        )

    cluster = stack.enter_context(Cluster(directory, settings={**STEADY, **secured(tmp_path)}))
    first, _, stale = nodes = list(cluster.nodes.values())
    root, ann = client_of(first, f"Bearer {ROOT}"), client_of(stale, BASIC)
    for node in nodes:
        node.start()
    cluster.wait(lambda: "" if all(node.ready() for node in nodes) else "a node is not ready")
    set_grants(stale, ADMIN)
    cluster.wait(lambda: ann.put("/v1/lock-owners/1", json={"lease": "1h"}).is_error)
    assert stale.stop() == 0
    # The replica must halt at a command that it has not applied yet.
    cluster.wait(lambda: root.put("/v1/keyspaces/default", json={"keys_max": 9}).is_error)
    token = root.post("/access/tokens", json={"name": "mark", "grants": WRITER}).json()["token"]
    cluster.wait(lambda: client_of(first, f"Bearer {token}").get("/access/self").is_error)
    record_crashes(stale, f"0-{root.get('/cluster/status').json()['groups'][0]['applied']}-0")
    cluster.wait(lambda: root.delete("/access/users/ann").status_code not in (200, 404))
    stale.start()
    cluster.wait(lambda: "" if " halted " in stale.log_text() else "the replica runs")
    assert ann.get("/access/self").status_code == 200
    new = root.post("/access/tokens", json={"name": "new", "grants": WRITER}).json()["token"]
    assert client_of(stale, f"Bearer {new}").get("/v1/kv/key").status_code == 503
    statuses = statuses_of_all_routes(ann)
    del statuses["get", "/v1/locks:watch"], statuses["post", "/v1/kv:commands"]
    with ann.stream("GET", "/v1/locks:watch") as watch:
        assert "cannot confirm" in next(watch.iter_lines())
    assert "cannot confirm" in ann.post("/v1/kv:commands", content=encoded([[b"TYPE", b"k"]])).text
    assert not {name: status for name, status in statuses.items() if status not in (400, 503)}
    assert statuses["post", "/v1/lock-owners/{owner}/renew"] == 503
    assert list(statuses.values()).count(400) < 20, "too many examples are invalid"
    assert "cannot confirm" in ann.get("/v1/locks:busy").text
    assert b"cannot confirm" in rest_of(send_resp(stack, stale, "script kill"), b"\n")
    assert {"ping"} <= commands_that_succeed(stack, stale) <= LOCAL_COMMANDS
    keep(cluster)


def test_the_root_token_can_back_up_a_node_that_has_no_quorum(directory, tmp_path):
    with Cluster(directory, settings=secured(tmp_path)) as cluster:
        left, *_ = nodes = list(cluster.nodes.values())
        for node in nodes:
            node.start()
        cluster.wait(lambda: "" if all(node.ready() for node in nodes) else "a node is not ready")
        redis.Redis(port=left.resp, password=ROOT).set("key", "value")
        for node in nodes:
            node.kill()
        left.start()
        backup = [
            BINARY,
            "backup",
            str(tmp_path / "rescue.qb"),
            "--survivor",
            "--node",
            f"127.0.0.1:{left.http}",
        ]
        cluster.wait(
            lambda: (
                subprocess.run(
                    backup,
                    env={**os.environ, "QUORATE_TOKEN": ROOT},
                    capture_output=True,
                    check=False,
                ).returncode
                or ""
            )
        )


def test_a_read_only_user_can_block_in_xread_on_thousands_of_streams(node):
    """Such a command is too long for a query, so the leader executes it speculatively."""
    set_grants(node, [{"rights": ["read"]}])
    reader = redis.Redis(port=node.resp, username="ann", password=PASSWORD, socket_timeout=60)
    root = redis.Redis(port=node.resp, password=ROOT)
    streams = {f"s{number}": "$" for number in range(16_000)}
    begun = time.monotonic()
    assert not reader.xread(streams, block=500)
    assert time.monotonic() - begun >= 0.5
    with concurrent.futures.ThreadPoolExecutor() as pool:
        reading = pool.submit(reader.xread, streams, block=50_000)
        wait_until(lambda: reading.done() or root.info("clients")["blocked_clients"])
        root.xadd("s7", {"field": "value"}, "1-1")
        assert reading.result() == [[b"s7", [(b"1-1", {b"field": b"value"})]]]
