# SPDX-License-Identifier: Apache-2.0
"""A long command is named while it runs. If nodes keep dying in it, they halt its group, and the
procedures of docs/operations/failures.md get that group running again."""

import concurrent.futures
import contextlib
import random
import re
import select
import shlex
import shutil
import signal
import socket
import threading
import time

import httpx
import pytest
import redis

from access import ROOT, secured, token_of
from cluster import IS_SANITIZED, STEADY, Cluster
from crashes import ONE_PARTITION, client_of, restart, sent, skip_file, wait_for_line
from membership import quorate, unwrapped
from node_metrics import metrics_of
from usage import loop_seconds
from waiting import wait_until_read

# Long enough for a node to report the command, and for the test to react.
SECONDS = 1.2
MEMBERS = 500
# A union of about 6,100 copies exceeds the budget, which a fast machine uses up in half a second.
COPIES_MAX = 5_800
STARTED = " long_command group=1 command=zunionstore "
ENDED = " long_command_ended group=1 command=zunionstore "


@pytest.fixture
def three(directory, keep):
    with Cluster(directory, settings=ONE_PARTITION) as made:
        yield made.start()
        keep(made)


def long_command(node, seconds=SECONDS, target="union"):
    """Stores a sorted set, and returns a write that takes about this much processor time, or as
    much as its budget allows. A test that waits for its report must use throttled()."""
    client = client_of(node)
    client.zadd("z", {f"member-{number}": number for number in range(MEMBERS)})
    copies, took = 1, 0
    # A sanitizer adds a large fixed cost, which would distort a short probe.
    while took < (0.2 if IS_SANITIZED else 0.05):
        copies *= 2
        begun = loop_seconds(node)
        # As a transaction, the probe has another name in the log.
        client.pipeline().zunionstore("probe", ["z"] * copies).execute()
        took = loop_seconds(node) - begun
    copies = min(int(copies * seconds / took), COPIES_MAX)
    words = ["ZUNIONSTORE", target, copies] + ["z"] * copies
    return b"".join(redis.Connection().pack_command(*words))


@contextlib.contextmanager
def throttled(*nodes):
    """Lets the nodes run a fifth of the time, so that a command is long on a fast machine too."""
    done = threading.Event()

    def throttle():
        while not done.is_set():
            for number, seconds in (signal.SIGSTOP, 0.02), (signal.SIGCONT, 0.005):
                for node in nodes:
                    node.process.send_signal(number)
                time.sleep(seconds)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(throttle)
        try:
            yield
        finally:
            done.set()
            running.result()


def links_down(node):
    return re.search(r"^quorate_net_links_down_total (\d+)", metrics_of(node), re.M)[1]


def cluster_status(node):
    return unwrapped(quorate(node, "cluster", "status").stdout)


def test_a_long_command_is_reported_with_its_client(three):
    own, other = three.followers()
    before = links_down(own)
    with sent(own, long_command(own, 2 * SECONDS)) as address, throttled(*three.running()):
        wait_for_line(three, own, STARTED)
        assert re.search(
            rf'^quorate_node_long_command_seconds{{group="1",command="zunionstore",'
            rf'client="{address}",user=""}} [\d.]+$',
            metrics_of(own),
            re.M,
        )
        assert re.search(rf"age_ms=\d{{3,}} client={address} ", own.log_text())
        named = re.compile(
            rf"Node {own.number} has been running 'zunionstore' in group 1 for "
            rf"\d+ ms, for the client {address}"
        )
        three.wait(lambda: "" if named.search(cluster_status(other)) else "it is not in the status")
    wait_for_line(three, own, ENDED)
    three.wait(lambda: "still shown" if "long_command_seconds" in metrics_of(own) else "")
    assert links_down(own) == before, "a long command must not break the links between nodes"


def test_the_leader_logs_a_slow_forwarded_script_with_its_client_address(three):
    leader = three.leader()
    with sent(three.followers()[0], b'EVAL "while true do end" 0\r\n') as address:
        wait_for_line(three, leader, f"client={address} ")
    assert " long_command group=1 command=eval " in leader.log_text()


def test_status_and_metrics_report_the_cause_of_a_write_stall(three):
    leader, follower = three.leader(), three.followers()[0]
    warning = f"Writes are slow on node {leader.number}: they wait for a running script (script)."
    with sent(leader, b'EVAL "while true do end" 0\r\n' * 3):
        three.wait(lambda: "" if warning in cluster_status(follower) else "it is not in the status")
        assert re.search(
            r'^quorate_node_write_stall_seconds_total{reason="script"} [1-9][\d.]*$',
            metrics_of(leader),
            re.M,
        )


@pytest.mark.soak
def test_a_slow_http_command_is_logged_with_its_client_address(directory):
    members = (word for number in range(500_000) for word in (number * 7_919 % 100_003, number))
    body = b"".join(redis.Connection().pack_command("ZADD", "z", *members))
    head = b"POST /v1/kv:commands HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n"
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        with sent(node, head % len(body) + body, node.http) as address, throttled(node):
            wait_for_line(cluster, node, " long_command ")
        assert f" client={address} " in node.log_text()


def test_killing_a_client_drops_the_rest_of_its_pipeline(three):
    node = three.leader()
    client = client_of(node)
    with sent(node, b'EVAL "while true do end" 0\r\n' * 50) as address:
        wait_for_line(three, node, f"client={address} ")
        client.client_kill(address)
    with contextlib.suppress(redis.ResponseError):  # it may have timed out
        client.script_kill()
    client.set("after", 1)
    length = len(node.log_text())
    for _ in range(3):
        client.incr("after")
    assert " long_command " not in node.log_text()[length:]


def test_long_commands_of_many_clients_do_not_pile_up_in_the_log(directory, keep):
    count = 30
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        client = client_of(node)
        command = long_command(node, target="union-??")
        with contextlib.ExitStack() as stack:
            for number in range(count):
                stack.enter_context(sent(node, command.replace(b"??", b"%02d" % number)))
                time.sleep(0.01)  # commands that arrive together would share an entry anyway
            client.client_kill_filter(_type="normal", skipme=True)

        def backlog():
            group = node.status()["groups"][1]
            return "" if group["applied"] == group["last"] else "the log is not applied yet"

        cluster.wait(backlog, 300)
        assert client.set("after", 1)
        assert 1 <= len(client.keys("union-*")) <= count / 3
        keep(cluster)


def test_a_write_overtakes_the_queued_scripts_of_other_clients(three):
    leader, node = three.leader(), three.followers()[0]
    started = " long_command group=1 command=eval_ro "
    with contextlib.ExitStack() as stack:
        for _ in range(5):
            stack.enter_context(sent(node, b'EVAL_RO "while true do end" 0\r\n'))
        wait_for_line(three, leader, started)
        assert client_of(node).incr("counter") == 1
        assert leader.log_text().count(started) <= 2  # the second may have just begun


@pytest.mark.parametrize("users", ["two users", "one user"])
def test_a_script_overtakes_the_queued_endless_scripts(directory, tmp_path, keep, users):
    started = " long_command group=1 command=eval_ro "
    with Cluster(directory, count=1, settings={**STEADY, **secured(tmp_path)}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        token = token_of(node, "other", "--grant", "reader") if users == "two users" else ROOT
        with contextlib.ExitStack() as stack:
            for number in range(6):
                # A second user does not get more turns by sending different scripts.
                source = f"while true do end -- {number if users == 'two users' else ''}"
                request = f'AUTH {token}\r\nEVAL_RO "{source}" 0\r\n'
                stack.enter_context(sent(node, request.encode()))
            wait_for_line(cluster, node, started)
            client = redis.Redis(port=node.resp, password=ROOT, socket_timeout=120)
            assert client.eval("return redis.call('incr', 'counter')", 0) == 1
            assert node.log_text().count(" long_command_ended ") <= 1
        keep(cluster)


def test_a_transaction_that_only_reads_stays_out_of_the_log(three):
    leader = three.leader()
    client = client_of(three.followers()[0])
    client.zadd("z", {f"member-{number}": number for number in range(20_000)})
    last = leader.status()["groups"][1]["last"]
    for read, expected in ("2 zcard z", 20_000), ("4 zintercard 2 z z", 20_000):
        held, _, replies = client.execute_command(f"KV.TXN IF z EXISTS THEN {read}")
        assert held and replies == [expected]
    assert leader.status()["groups"][1]["last"] == last


@pytest.mark.parametrize("command", ["SORT list", "ONCE id KV.TXN THEN 2 llen list"])
def test_commands_of_a_read_only_user_run_only_on_the_leader(directory, tmp_path, keep, command):
    with Cluster(directory, count=1, settings={**STEADY, **secured(tmp_path)}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        root = redis.Redis(port=node.resp, password=ROOT)
        root.rpush("list", 2, 1)
        reader = redis.Redis(port=node.resp, password=token_of(node, "other", "--grant", "reader"))
        assert reader.execute_command(command)[-1] in (b"2", [2])
        metrics = node.client(30).get("/metrics", headers={"Authorization": f"Bearer {ROOT}"})
        assert "\nquorate_node_speculations_total 1\n" in metrics.body.decode()
        keep(cluster)


def test_a_read_does_not_wait_for_all_slow_reads_of_other_clients(directory, keep):
    """Each slow read is first attempted as a query, and so waits in the same queue as a GET."""
    count = 60
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        client = client_of(node)
        client.zadd("z", {f"member-{number}": number for number in range(20_000)})

        def slow_reads():
            return int(re.search(r"\nquorate_node_speculations_total (\d+)", metrics_of(node))[1])

        with contextlib.ExitStack() as stack:
            stack.enter_context(sent(node, b'EVAL_RO "while true do end" 0\r\n'))
            wait_for_line(cluster, node, " long_command ")
            before = slow_reads()
            for _ in range(count):
                stack.enter_context(sent(node, b"ZINTERCARD 200" + b" z" * 200 + b"\r\n"))
            wait_until_read(node.resp)
            assert client.zcard("z") == 20_000
            assert slow_reads() - before <= 3
        keep(cluster)


@pytest.mark.parametrize("has_users", [True, False])
def test_a_read_overtakes_a_backlog_of_slow_reads(directory, tmp_path, keep, has_users):
    """The reads queue up behind a script. Each is just fast enough to be served as a query."""
    count, members = 800, 6_000
    settings = {**STEADY, **secured(tmp_path)} if has_users else ONE_PARTITION
    with Cluster(directory, count=1, settings=settings) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        client = redis.Redis(port=node.resp, password=has_users and ROOT, socket_timeout=120)
        client.zadd("z", {f"member-{number}": number for number in range(members)})
        hello = f"AUTH {token_of(node, 'other', '--grant', 'reader')}" if has_users else "SELECT 0"
        flood = [
            stack.enter_context(socket.create_connection(("127.0.0.1", node.resp)))
            for _ in range(count)
        ]
        for connection in flood:
            connection.sendall(f"{hello}\r\n".encode())
            assert connection.recv(100) == b"+OK\r\n"
        flood.pop().sendall(b'EVAL_RO "while true do end" 0\r\n')
        wait_for_line(cluster, node, " long_command group=1 command=eval_ro ")
        answered = select.poll()
        for connection in flood:
            answered.register(connection, select.POLLIN)
            connection.sendall(b"ZINTERCARD 2 z z\r\n")
        wait_until_read(node.resp)
        # With users, even the same command overtakes.
        assert (client.zintercard(2, ["z", "z"]) if has_users else client.zcard("z")) == members
        assert len(answered.poll(0)) < count * 3 / 4
        keep(cluster)


@pytest.mark.parametrize(
    "kind", ["slow", "large", pytest.param("compressed", marks=pytest.mark.soak)]
)
def test_an_http_read_overtakes_the_same_reads_of_another_user(directory, tmp_path, keep, kind):
    """Slow reads queue up at the leader, and large ones at the node that has received them. The
    compressed ones need no group, and queue up in the HTTP server."""

    def request_of(token):
        return (
            f"{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
            f"Accept-Encoding: gzip\r\nContent-Length: {len(body)}\r\n\r\n"
        ).encode() + body

    count, line, body = 100, "GET /v1/kv/large", b""
    if kind == "slow":
        count, line = 800, "POST /v1/kv:commands"
        body = b"".join(redis.Connection().pack_command("HSCAN hash 0 COUNT 6000 MATCH *x"))
    elif kind == "compressed":
        count, line = 800, "GET /v1/kv/text?consistency=eventual"
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, settings={**STEADY, **secured(tmp_path)}))
        nodes = cluster.nodes.values()
        for node in nodes:
            node.start()
        cluster.wait(lambda: "" if all(node.ready() for node in nodes) else "a node is not ready")
        client = redis.Redis(port=node.resp, password=ROOT, socket_timeout=120)
        client.hset("hash", mapping={f"field-{number}": "" for number in range(6_000)})
        client.set("large", b"v" * 2_000_000)
        client.set("text", random.randbytes(100_000).hex())
        flooder, other = (token_of(node, name, "--grant", "reader") for name in ("one", "two"))
        stack.enter_context(sent(node, f'AUTH {ROOT}\r\nEVAL "while true do end" 0\r\n'.encode()))
        cluster.wait(lambda: "" if any(" long_command " in n.log_text() for n in nodes) else "none")
        follower = next(node for node in nodes if " long_command " not in node.log_text())
        answered = select.poll()
        for token in [flooder] * count + [other]:
            if token == other:
                wait_until_read(follower.http)
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", follower.http)))
            answered.register(connection, select.POLLIN)
            connection.sendall(request_of(token))
        with contextlib.suppress(redis.ResponseError):  # it may have timed out
            client.script_kill()
        assert connection.recv(12) == b"HTTP/1.1 200"
        assert len(answered.poll(0)) < count * 3 / 4
        keep(cluster)


def test_a_queued_http_request_fails_if_its_token_is_revoked_meanwhile(directory, tmp_path, keep):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, count=1, settings=secured(tmp_path)))
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        client = redis.Redis(port=node.resp, password=ROOT)
        client.set("text", random.randbytes(100_000).hex())
        token = token_of(node, "other", "--grant", "writer")
        rest = (
            f" HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
            "Accept-Encoding: gzip\r\nContent-Length: 0\r\n\r\n"
        )
        for line in ["GET /v1/kv/text?consistency=eventual"] * 500 + ["PUT /v1/kv/late"]:
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.http)))
            connection.sendall((line + rest).encode())
        root = {"Authorization": f"Bearer {ROOT}"}
        httpx.delete(
            f"http://127.0.0.1:{node.http}/access/tokens/other", headers=root, verify=False
        ).raise_for_status()  # loading certificates would take too long
        assert connection.recv(12) in (b"HTTP/1.1 401", b"HTTP/1.1 429")
        assert not client.exists("late")
        keep(cluster)


@pytest.mark.unsanitized
def test_no_response_is_dropped_if_a_follower_is_slower_than_its_leader(three):
    """The responses are three times as large as the send queue of a link."""
    three.wait_settled()
    leader, follower = three.leader(), three.followers()[0]
    client_of(leader).set("key", b"v" * 500_000)
    with contextlib.ExitStack() as stack:
        connections = [
            stack.enter_context(socket.create_connection(("127.0.0.1", follower.resp)))
            for _ in range(400)
        ]
        leader.pause()
        for connection in connections:
            connection.sendall(b"GET key\r\n")
        wait_until_read(follower.resp)
        follower.pause()
        leader.resume()
        time.sleep(0.5)  # the fault: the follower does not read the responses
        follower.resume()
        for connection in connections:
            assert connection.recv(9, socket.MSG_WAITALL) == b"$500000\r\n"
            connection.close()


def test_pipelined_reads_of_the_local_replica_do_not_block_other_clients(directory, keep):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, count=1, settings=ONE_PARTITION))
        node = cluster.start().nodes[1]
        client = client_of(node)
        client.zadd("z", {f"member-{number}": number for number in range(6_000)})
        flood = [
            stack.enter_context(socket.create_connection(("127.0.0.1", node.resp)))
            for _ in range(30)
        ]
        node.status()  # the node has now accepted the connections
        node.pause()
        for connection in flood:
            connection.sendall(b"READ EVENTUAL ZINTERCARD 2 z z\r\n" * 30)
        before = loop_seconds(node)
        node.resume()
        assert client.ping()
        waited = loop_seconds(node) - before
        for connection in flood:
            assert connection.recv(7 * 30, socket.MSG_WAITALL) == b":6000\r\n" * 30
        assert waited < (loop_seconds(node) - before) / 2
        keep(cluster)


def test_lease_renewals_delayed_by_a_slow_script_still_keep_the_lease_alive(directory, keep):
    with Cluster(directory, count=1, settings={**ONE_PARTITION, "cluster.groups": 1}) as cluster:
        node = cluster.start().nodes[1]
        http = node.client(30)
        for owner in "alive", "dead":
            assert http.put(f"/v1/lock-owners/{owner}", b'{"lease":"3s"}').status == 200
        with sent(node, b'EVAL "while true do end" 0\r\n'):
            end = time.monotonic() + 4  # of the script's five seconds
            while time.monotonic() < end:
                http.post("/v1/lock-owners/alive/renew?timeout=200ms")
        cluster.wait(lambda: "" if http.get("/v1/lock-owners/dead").status == 404 else "it lives")
        assert http.get("/v1/lock-owners/alive").status == 200
        keep(cluster)


def test_a_node_is_not_ready_after_a_write_has_timed_out(directory, keep):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        put = b"PUT /v1/kv/key?timeout=6s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv"
        with sent(node, b'EVAL "while true do end" 0\r\n'):
            wait_for_line(cluster, node, " long_command ")
            with sent(node, put, node.http):
                # The node answers this request after it has read the put. The put's timeout then
                # passes while the node is paused.
                assert node.status()["ready"]
                node.pause()
                time.sleep(6.5)
                node.resume()
                wait_for_line(cluster, node, "a request to group 1 has timed out")
        assert not node.status()["ready"]
        cluster.wait_healthy(60)
        keep(cluster)


def test_a_node_is_not_ready_after_a_read_has_timed_out(directory):
    """Each kind of read gets a node of its own. The timeouts pass while the nodes are paused."""
    with contextlib.ExitStack() as stack:
        clusters = []
        for request in (
            b"KV.GET key\r\n",
            b"WATCH key\r\n",
            b"SCAN 0\r\n",
            b"GET http://localhost/v1/queues HTTP/1.1\r\nHost: localhost\r\n\r\n",
            b"GET /v1/kv/key HTTP/1.1\r\nHost: localhost\r\n\r\n",
        ):
            cluster = Cluster(f"{directory}/{len(clusters)}", count=1, settings=ONE_PARTITION)
            clusters.append(stack.enter_context(cluster))
            node = cluster.start().nodes[1]
            if b"queues" in request:  # it must count even if its user has kept the group busy
                with pytest.raises(redis.ResponseError):
                    client_of(node).eval("while true do end", 0)
            stack.enter_context(sent(node, long_command(node, 2 * SECONDS)))
            with throttled(node):
                wait_for_line(cluster, node, STARTED)
                port = node.http if b"HTTP" in request else node.resp
                stack.enter_context(sent(node, request, port))
                for _ in range(5):  # on another I/O thread, a request may overtake the read
                    assert node.status()["ready"]
            node.pause()
        time.sleep(10.5)
        for cluster in clusters:
            node = cluster.nodes[1]
            node.resume()
            cluster.wait(lambda: "" if "has timed out" in str(node.status(60)) else "no timeout")
            node.kill()


def test_a_node_stays_ready_after_a_wait_for_a_lock_has_timed_out(directory, keep):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        http = node.client(60)
        assert http.post("/v1/locks/lock/acquire", {"owner": "a"}).status == 200
        answer = http.post("/v1/locks/lock/acquire", {"owner": "b", "wait": "5500ms"})
        assert b"did not become free" in answer.body and node.ready()
        keep(cluster)


@pytest.mark.parametrize(
    "role, scripts",
    [
        ("writer", "different"),
        pytest.param("writer", "equal", marks=pytest.mark.soak),
        pytest.param("reader", "different", marks=pytest.mark.soak),
    ],
)
def test_timeouts_caused_by_a_read_only_users_own_scripts_leave_the_node_ready(
    directory, tmp_path, keep, role, scripts
):
    with Cluster(directory, count=1, settings={**STEADY, **secured(tmp_path)}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        token = token_of(node, "other", "--grant", role)
        with contextlib.ExitStack() as stack:
            connections = [
                stack.enter_context(socket.create_connection(("127.0.0.1", node.resp)))
                for _ in range(4)
            ]
            for connection in connections:
                connection.sendall(f"AUTH {token}\r\n".encode())
                assert connection.recv(100) == b"+OK\r\n"
            idle = connections
            # Each connection repeats its script until a call fails without having run.
            for _ in range(10):
                for connection in idle:
                    source = f"while true do end -- {'' if scripts == 'equal' else time.time_ns()}"
                    connection.sendall(f'EVAL_RO "{source}" 0\r\n'.encode())
                idle = select.select(connections, [], [], 60)[0]
                if failures := {connection.recv(1_000)[:5] for connection in idle} - {b"-ERR "}:
                    break
            # After a timeout, the node closes the connection.
            assert failures == {b"-BUSY" if scripts == "equal" else b""}
            assert node.ready() == (role == "reader" or scripts == "equal")
        keep(cluster)


@pytest.mark.soak
def test_a_node_is_not_ready_after_a_script_times_out_behind_other_users_scripts(
    directory, tmp_path, keep
):
    with Cluster(directory, count=1, settings={**STEADY, **secured(tmp_path)}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "the node is not ready")
        own, *others = (token_of(node, f"user{n}", "--grant", "reader") for n in range(7))
        with contextlib.ExitStack() as stack:
            for token in others:
                request = f'AUTH {token}\r\nEVAL_RO "while true do end" 0\r\n'
                stack.enter_context(sent(node, request.encode()))
                wait_for_line(cluster, node, " long_command ")
            wait_until_read(node.resp)
            connection = redis.Connection(port=node.resp, password=own, socket_timeout=60)
            connection.send_command("EVAL_RO", "return 1", 0)
            with pytest.raises(redis.RedisError):
                connection.read_response()
            assert not node.ready()
        keep(cluster)


@pytest.mark.soak
@pytest.mark.parametrize("connections", [3, 30])
def test_no_request_fails_on_a_ready_node_while_long_writes_saturate_it(three, connections):
    """With few long writes, all other requests must succeed. With many, they may fail."""
    command = long_command(three.leader(), 1)
    end = time.monotonic() + 60

    def send_long_writes():
        while time.monotonic() < end:
            with socket.create_connection(("127.0.0.1", three.leader().resp)) as connection:
                connection.sendall(command)
                connection.recv(100)

    def readiness_after_failures(node, *words):
        connection = redis.Connection(port=node.resp, socket_timeout=60)
        readiness = []
        while time.monotonic() < end:
            try:
                connection.send_command(*words)
                connection.read_response()
            except redis.RedisError:
                readiness.append(node.client(30).get("/readyz").status)
        return readiness

    requests = [("GET", "n"), ("EVAL", "return redis.call('incr', 'n')", 0)]
    requests += [("INCR", "n")] if connections > 3 else [("SET", "key", 1)]
    with concurrent.futures.ThreadPoolExecutor(connections + 9) as pool:
        load = [pool.submit(send_long_writes) for _ in range(connections)]
        others = [
            pool.submit(readiness_after_failures, node, *words)
            for node in three.nodes.values()
            for words in requests
        ]
        assert {status for other in others for status in other.result()} == (
            {503} if connections > 3 else set()
        )
        assert not any(each.result() for each in load)


def test_a_leader_is_not_ready_while_it_replays_its_log(directory, keep):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        with sent(node, long_command(node)), throttled(node):
            wait_for_line(cluster, node, STARTED)
            node.kill()
        length = len(node.log_text())
        node.start()
        reasons = set()

        def look():
            status = node.status()
            reasons.add(status and status["ready_why"])
            if status and status["ready"]:
                assert status["groups"][1]["applied"] == status["groups"][1]["last"]
                return ""
            return "it is not ready"

        cluster.wait(look, 120)
        assert any("still replaying its log (entries left: " in (why or "") for why in reasons)
        assert ' loading step="reading the log" percent=0' in node.log_text()[length:]

        def take_snapshot():
            opened = node.client().post("/cluster/backup/open?backup=1&group=1")
            return "" if opened.json().get("ready") else "no snapshot"

        cluster.wait(take_snapshot)
        restart([node])
        wait_for_line(cluster, node, ' loading step="loading snapshots" ')
        keep(cluster)


@pytest.mark.soak
@pytest.mark.parametrize("how", ["kill", "stop"])
def test_a_node_that_replays_its_log_does_not_succeed_the_leader(three, how):
    leader, (replaying, healthy) = three.leader(), three.followers()
    client, begun = client_of(leader), loop_seconds(leader)
    client.zadd("z", {number: number for number in range(10_000)})
    while loop_seconds(leader) - begun < SECONDS:  # a longer replay would cause a snapshot
        client.zunionstore("copy", ["z"])
    client.close()  # a stopping leader would wait for this connection until the replay is over
    three.wait_caught_up()
    replaying.kill()
    replaying.start()
    with throttled(replaying):
        three.wait(lambda: "" if "still replaying" in str(replaying.status()) else "no replay")
        time.sleep(0.3)  # for its next heartbeat
        getattr(leader, how)()
        assert three.leader() is healthy


def crash_twice(cluster, nodes):
    """Kills the nodes twice in the same command, as the kernel would if memory ran out. Returns the
    number of the command."""
    first = nodes[0]
    client_of(first).set("before", "kept")
    command = long_command(first, 2 * SECONDS)  # it must still run when the nodes are killed
    cluster.wait_healthy()
    lengths = [len(node.log_text()) for node in nodes]
    with sent(first, command):
        for _ in range(2):
            with throttled(*cluster.running()):
                for node, length in zip(nodes, lengths):
                    wait_for_line(cluster, node, STARTED, length)
            for node in nodes:
                node.kill()
            lengths = [len(node.log_text()) for node in nodes]
            for node in nodes:
                node.start()
    for node in nodes:
        wait_for_line(cluster, node, " halted group=1 ")
    return re.search(
        r"crashed 2 times while it applied command (\S+) \(zunionstore\)", first.log_text()
    )[1]


@pytest.mark.soak
def test_a_halted_group_is_reported_and_resumes_after_a_skip(three):
    nodes = list(three.nodes.values())
    number = crash_twice(three, nodes)
    for node in nodes:
        for command in ("GET", "before"), ("SET", "after", 1):
            with pytest.raises(redis.ResponseError, match="INTERNAL group 1 is halted"):
                client_of(node).execute_command(*command)
        assert "quorate_node_groups_halted 1\n" in metrics_of(node)
    status = cluster_status(nodes[0])
    assert "group 1 is halted on this node" in status and "Start the missing nodes" not in status
    locks = [
        nodes[0].client(30).post(f"/v1/locks/lock/acquire?domain={n}", {"owner": "a"})
        for n in range(12)
    ]
    assert {answer.status for answer in locks} == {200, 500}, "the other groups must serve"
    # The other groups can still lose their majority, which needs a different remedy.
    for node in nodes[1:]:
        assert node.stop() == 0
    both = re.compile("group 1 is halted on this node.*Start the missing nodes", re.S)
    three.wait(lambda: "" if both.search(cluster_status(nodes[0])) else "it gives no advice", 30)
    assert nodes[0].stop() == 0
    for node in nodes:
        saved = node.data / f"command-{number}.txt"
        assert saved.name in node.log_text()
        saved.unlink()  # the node must save the command again when it skips it
        (node.data / re.search(r"Its skip file is named ([\w.-]+)", node.log_text())[1]).touch()
        node.start()
    three.wait_healthy()
    client = client_of(nodes[0])
    assert client.get("before") == b"kept" and not client.exists("union")
    # The saved command is enough to repeat the write.
    *comments, line = (nodes[0].data / f"command-{number}.txt").read_bytes().splitlines()
    assert comments == [b"# zunionstore", b"# keyspace id 0, database 0"]
    assert client.execute_command(*shlex.split(line.decode())) == MEMBERS
    # A replica without the file must not meet the command again.
    for node in nodes:
        three.wait(
            lambda: (
                ""
                if node.status()["groups"][1]["first"] > int(number.split("-")[1])
                else "the command is still in the log"
            )
        )
    rebuild(three, three.followers()[0])
    assert not any("diverged" in node.log_text() for node in nodes)


def rebuild(cluster, node):
    assert node.stop() == 0
    shutil.rmtree(node.data)
    node.start()
    cluster.wait_healthy(120)


def test_a_restart_retries_the_command_that_halted_a_group(directory, keep):
    with Cluster(directory, count=1, settings=ONE_PARTITION) as cluster:
        node = cluster.start().nodes[1]
        crash_twice(cluster, [node])
        assert "cannot be skipped" not in node.log_text()
        length = len(node.log_text())
        restart([node])
        with throttled(node):
            wait_for_line(cluster, node, STARTED, length)
        wait_for_line(cluster, node, ENDED, length)
        cluster.wait_healthy()
        assert client_of(node).zcard("union") == MEMBERS
        keep(cluster)


@pytest.mark.soak
def test_a_single_halted_replica_forwards_requests_and_can_be_rebuilt(three):
    node = three.followers()[0]
    number = crash_twice(three, [node])
    wait_for_line(three, three.leader(), ENDED)
    assert client_of(node).zcard("union") == MEMBERS
    skip_file(node, number).touch()
    restart([node])
    wait_for_line(three, node, "may have completed the command earlier")
    rebuild(three, node)
