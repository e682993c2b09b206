# SPDX-License-Identifier: Apache-2.0
"""quorate server --processes N: several nodes behind one configuration and one set of ports."""

import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time

import pytest
import redis

from cluster import BINARY, Cluster
from load import Load
from membership import children, start_machines, wait_until_spread


def test_a_killed_process_is_restarted_and_a_lost_machine_is_tolerated(directory):
    with Cluster(directory, settings={"processes": 2}) as cluster:
        start_machines(cluster, 2)
        first, second = cluster.nodes[1], cluster.nodes[2]
        with Load(cluster) as load:
            for pid in children(first):
                os.kill(pid, signal.SIGKILL)
                cluster.wait(lambda: "" if len(children(first) - {pid}) == 2 else "one is missing")
                wait_until_spread(cluster, 2)
                load.wait_acknowledged(20)
            orphans = children(second)
            second.kill()
            load.wait_acknowledged(20)
            cluster.wait(lambda: "a process outlives the first" if any(map(runs, orphans)) else "")
            second.start()
            wait_until_spread(cluster, 2)
        load.verify()
        assert first.log_text().count("starts again in a second") == 2
        stopped = children(first)
        assert first.stop() == 0 and not any(map(runs, stopped))


def test_a_machine_that_has_lost_its_data_joins_again(directory):
    with Cluster(directory, settings={"processes": 2}) as cluster:
        start_machines(cluster, 2)
        node = cluster.nodes[3]
        for _ in range(3):  # the second process races with the first one
            assert node.stop() == 0
            shutil.rmtree(node.data)
            node.start()
            cluster.wait(lambda: "" if node.ready() or not node.running else "it is not ready")
            assert "already_exists" not in node.log_text()


def test_a_stopped_process_does_not_delay_the_metrics(directory, timed):
    with Cluster(directory, count=1, settings={"processes": 2}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "it is not ready")
        client = node.client(30)
        # The connection stays with the process that has accepted it.
        other = 1002 - client.get("/cluster/status").json()["node"]
        os.kill(int(re.search(rf" node={other} pid=(\d+)", node.log_text())[1]), signal.SIGSTOP)
        time.sleep(0.4)  # its heartbeats are overdue, but its link has not timed out yet
        begun = time.monotonic()
        assert b"quorate_node_groups{node=" in client.get("/metrics").body
        assert not timed or time.monotonic() - begun < 0.25


def runs(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes() != b""  # empty for a zombie
    except OSError:
        return False


def test_metrics_scans_and_client_ids_are_consistent_across_processes_on_one_port(directory):
    with Cluster(directory, settings={"processes": 2}) as cluster:
        start_machines(cluster, 2)
        node = cluster.nodes[1]

        def scraped():
            text = node.client(30).get("/metrics").body.decode()
            assert text.count("# TYPE quorate_node_groups gauge") == 1
            found = set(re.findall(r'^quorate_node_groups\{node="(\d+)"\}', text, re.M))
            return "" if found == {"1", "1001"} else f"the metrics are those of {found}"

        cluster.wait(scraped)
        keys = {f"key{number}".encode() for number in range(200)}
        with redis.Redis(port=node.resp, socket_timeout=60) as client:
            for key in keys:
                client.set(key, 1)
        cursor, seen = None, set()
        while cursor != 0:  # like a connection pool: each page uses another connection
            with redis.Redis(port=node.resp, socket_timeout=60) as client:
                cursor, page = client.scan(cursor or 0, count=5)
            seen.update(page)
        assert seen == keys
        ids = []
        for _ in range(40):
            with redis.Redis(port=node.resp, socket_timeout=60) as client:
                ids.append(client.client_id())
        assert len(set(ids)) == len(ids) and {each // 10**10 for each in ids} == {1, 1001}


def ask(connection, *words):
    connection.send_command(*words)
    return connection.read_response()


def connect_to_process(node, number):
    """Returns a connection that the process with this node number has accepted, and its id."""
    for _ in range(200):
        connection = redis.Connection(port=node.resp, socket_timeout=60)
        if (client_id := ask(connection, "CLIENT", "ID")) // 10**10 == number:
            return connection, client_id
        ask(connection, "QUIT")
        connection.disconnect()
    pytest.fail(f"process {number} accepts no connection")


def test_client_kill_and_unblock_reach_the_other_processes(directory):
    with Cluster(directory, count=1, settings={"processes": 2}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "it is not ready")
        admin, _ = connect_to_process(node, 1)
        for form, reply in (("ID {id}", 1), ("ADDR {address}", 1), ("{address}", b"OK")):
            other, other_id = connect_to_process(node, 1001)
            address = re.search(r" addr=(\S+)", ask(other, "CLIENT", "INFO").decode())[1]
            words = form.format(id=other_id, address=address).split()
            assert ask(admin, "CLIENT", "KILL", *words) == reply
            with pytest.raises(redis.ConnectionError):
                other.read_response()
        assert ask(admin, "CLIENT", "KILL", "ID", other_id) == 0
        with pytest.raises(redis.ResponseError, match="No such client"):
            ask(admin, "CLIENT", "KILL", address)

        other, other_id = connect_to_process(node, 1001)
        subscribers = [connect_to_process(node, number)[0] for number in (1, 1001, 1001)]
        for subscriber in subscribers:
            subscriber.send_command("SUBSCRIBE", "channel")
            assert subscriber.can_read(60)
        assert ask(admin, "CLIENT", "KILL", "USER", "default", "TYPE", "pubsub") == 3

        assert ask(admin, "CLIENT", "UNBLOCK", other_id) == 0
        other.send_command("BLPOP", "list", 0)
        cluster.wait(
            lambda: (
                ""
                if ask(admin, "CLIENT", "UNBLOCK", other_id, "ERROR") == 1
                else "the client is not blocked"
            )
        )
        with pytest.raises(redis.ResponseError, match="UNBLOCKED"):
            other.read_response()
        with pytest.raises(redis.ResponseError, match="to node 1001.*use RESP3"):
            ask(admin, "CLIENT", "TRACKING", "ON", "REDIRECT", other_id)

        os.kill(int(re.search(r" node=1001 pid=(\d+)", node.log_text())[1]), signal.SIGSTOP)
        with pytest.raises(redis.ResponseError, match="has not confirmed"):
            ask(admin, "CLIENT", "KILL", "TYPE", "normal")
        node.kill()


def test_client_kill_closes_a_connection_on_another_node_by_its_id(cluster):
    with redis.Redis(port=cluster.nodes[1].resp, socket_timeout=60) as admin:
        other = redis.Connection(port=cluster.nodes[2].resp, socket_timeout=60)
        assert admin.client_kill_filter(_id=2 * 10**10 + ask(other, "CLIENT", "ID")) == 1
        with pytest.raises(redis.ConnectionError):
            other.read_response()


def test_the_process_count_can_be_lowered_only_after_a_removal(directory, timed):
    with Cluster(directory, count=1, settings={"processes": 4}) as cluster:
        node = cluster.nodes[1]
        configuration = node.directory / "quorate.conf"

        def start(processes):
            configuration.write_text(
                re.sub(r"processes = \d", f"processes = {processes}", configuration.read_text())
            )
            node.start()

        def wait_for(processes):
            cluster.wait(
                lambda: (
                    ""
                    if node.ready() and len(children(node)) == processes
                    else f"{len(children(node))} processes run, or one is not ready"
                )
            )

        start(4)
        wait_for(4)
        assert not timed or "directory of this node is new" not in node.log_text()
        assert node.stop() == 0
        start(3)
        assert node.process.wait(60) == 2 and "which needs processes = 4" in node.log_text()
        start(4)
        wait_for(4)
        node.client(30).insist("DELETE", "/cluster/nodes/3001")
        wait_for(3)
        for processes in 4, 3:
            assert node.stop() == 0
            start(processes)
            wait_for(3)
        assert node.log_text().count("was removed from the cluster, so it is not started") == 1
        assert node.stop() == 0
        shutil.rmtree(node.data / "process-3")
        for _ in range(2):  # the process joins with a new number, and keeps that number
            start(4)
            wait_for(4)
            assert {
                each["id"] for each in node.status()["nodes"] if each["state"] != "removed"
            } == {1, 1001, 2001, 67001}
            assert node.stop() == 0
        start(3)
        assert node.process.wait(60) == 2 and "belongs to node 67001" in node.log_text()


def test_a_removed_process_leaves_the_shared_ports_at_once(directory):
    with Cluster(directory, count=1, settings={"processes": 4}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if node.ready() else "it is not ready")
        node.client(30).insist("DELETE", "/cluster/nodes/3001")
        cluster.wait(
            lambda: (
                ""
                if re.search("node was removed| removed node=", node.log_text())
                else "the process has not learned of its removal"
            )
        )
        for _ in range(40):
            assert node.client(30).insist("GET", "/cluster/status").json()["node"] != 3001


def test_the_certificate_and_token_of_a_machine_serve_all_its_processes(directory, tmp_path):
    subprocess.run(
        [BINARY, "certs", "node", "1", "--dir", str(tmp_path)],
        check=True,
        timeout=60,
        capture_output=True,
    )
    token = tmp_path / "root.token"
    token.write_text("r" * 48)
    token.chmod(0o600)
    settings = {
        "processes": 3,
        "tls.directory": str(tmp_path),
        "access.control": True,
        "access.root_token_file": str(token),
    }
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        (node.data / "process-66").mkdir(parents=True)  # as if process 2 had joined again
        node.start()

        def look():
            done = subprocess.run(
                [
                    BINARY,
                    "cluster",
                    "status",
                    "--node",
                    f"127.0.0.1:{node.http}",
                    "--token",
                    f"@{token}",
                    "--tls-authority",
                    str(tmp_path / "ca.pem"),
                ],
                capture_output=True,
                text=True,
                timeout=60,
            )
            active = re.findall(r"^(\d+)\*? +active +yes +yes", done.stdout, re.M)
            return "" if active == ["1", "1001", "66001"] else done.stdout + done.stderr

        cluster.wait(look)


def test_a_node_refuses_to_start_if_another_server_listens_on_its_port(directory):
    with Cluster(directory, count=1, settings={"processes": 2}) as cluster:
        node = cluster.nodes[1]
        with socket.create_server(("127.0.0.1", node.resp), reuse_port=True):
            node.start()
            assert node.process.wait(60) != 0
        assert "in use" in node.log_text()
