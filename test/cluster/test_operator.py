# SPDX-License-Identifier: Apache-2.0
"""An operator can rely on what a node reports."""

import concurrent.futures
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
import urllib.request

import pytest
import redis

from cluster import BINARY, IS_SANITIZED, STEADY, Cluster
from locking import quorate
from node_metrics import metric
from spill import NO_SPILLING

VALUES = 48
VALUE_BYTES = 1_000_000


def test_a_wiped_node_is_ready_only_when_another_node_can_safely_stop(cluster):
    one, two, three = cluster.nodes.values()
    client = one.client(30)
    for number in range(VALUES):
        assert client.insist("PUT", f"/v1/kv/{number}", "x" * VALUE_BYTES).ok
    three.kill()
    shutil.rmtree(three.data)
    three.start()
    while not three.ready():  # no sleep, to catch the instant when it becomes ready
        assert three.running
    two.kill()
    assert client.insist("PUT", "/v1/kv/after", "x").ok, "nodes 1 and 3 are a majority"


def test_a_node_that_is_far_behind_is_ready_only_when_it_has_caught_up(cluster):
    one, _, three = cluster.nodes.values()
    three.kill()
    client = one.client(30)
    for number in range(VALUES):
        assert client.insist("PUT", f"/v1/kv/{number}", "x" * VALUE_BYTES).ok
    wanted = {group["id"]: group["applied"] for group in one.status()["groups"]}
    three.start()
    while not three.ready():
        assert three.running
    assert all(group["applied"] >= wanted[group["id"]] for group in three.status()["groups"])


def test_status_shows_which_nodes_may_stop_and_the_log_shows_dead_nodes(cluster):
    one = cluster.nodes[1]

    def may_stop(expected):
        said = [node["id"] for node in one.status()["nodes"] if node["may_stop"]]
        return "" if said == expected else f"these may stop: {said}"

    cluster.wait(lambda: may_stop([1, 2, 3]))
    cluster.nodes[3].kill()
    cluster.wait(lambda: may_stop([3]))
    shown = subprocess.run(
        [BINARY, "cluster", "status", "--node", f"127.0.0.1:{one.http}"],
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    assert "MAY STOP" in shown and "node 3 is not ready: it does not respond" in shown
    cluster.wait(lambda: "" if " peer node=3 " in one.log_text() else "the log has no line for it")


def test_no_other_node_may_stop_right_after_one_was_stopped(cluster):
    def may_stop():
        return [node["id"] for node in cluster.nodes[1].status()["nodes"] if node["may_stop"]]

    three = cluster.nodes[3].process
    cluster.wait(lambda: "" if may_stop() == [1, 2, 3] else "not all nodes may stop")
    three.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, three.pid, os.WSTOPPED)
    said = may_stop()
    three.send_signal(signal.SIGCONT)
    assert 1 not in said and 2 not in said


def test_sighup_loads_a_new_certificate_and_keeps_the_old_one_if_that_is_bad(directory, tmp_path):
    def make_certificate():
        subprocess.run([BINARY, "certs", "node", "1", "--dir", tmp_path], check=True)
        return ssl.PEM_cert_to_DER_cert((tmp_path / "node-1.pem").read_text())

    def served():
        with trust.wrap_socket(
            socket.create_connection(("127.0.0.1", node.http)), server_hostname="127.0.0.1"
        ) as link:
            return link.getpeercert(binary_form=True)

    def hang_up(line):
        node.process.send_signal(signal.SIGHUP)
        cluster.wait(lambda: "" if line in node.log_text() else "the log has no line for it")

    first = make_certificate()
    trust = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    with Cluster(directory, count=1, settings={"tls.directory": str(tmp_path)}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if " ready" in node.log_text() else "the node is not ready")
        (tmp_path / "node-1.pem").write_text("another file, which the node has not loaded")
        hang_up("nothing was reloaded")
        assert served() == first
        subprocess.run([BINARY, "certs", "node", "2", "--dir", tmp_path], check=True)
        for ending in ("pem", "key"):
            (tmp_path / f"node-2.{ending}").replace(tmp_path / f"node-1.{ending}")
        hang_up("does not name node-1")
        assert served() == first
        with urllib.request.urlopen(f"https://127.0.0.1:{node.http}/metrics", context=trust) as got:
            expiry = re.search(
                r"^quorate_tls_certificate_expiry_timestamp_seconds (\d+)$",
                got.read().decode(),
                re.M,
            )
        assert expiry and int(expiry[1]) > time.time() + 800 * 86_400
        (tmp_path / "node-1.pem").unlink()
        (tmp_path / "node-1.key").unlink()
        second = make_certificate()
        hang_up("reload certificate=")
        assert served() == second != first


def test_a_queue_at_the_memory_limit_refuses_messages_while_keys_and_locks_work(directory):
    with Cluster(directory, count=1, settings={"memory.state_max": "32MiB"}) as cluster:
        node = cluster.start().nodes[1]
        client = node.client(60)
        batch = {"messages": [{"body": "m" * 40}] * 1_000}
        for _ in range(2_000):
            if not (answer := client.post("/v1/queues/backlog/produce", batch)).ok:
                break
        assert "short of memory" in answer.body.decode()
        assert client.put("/v1/kv/small", "x").ok
        assert client.post("/v1/locks/deploy/acquire", {"owner": "a"}).ok
        assert client.call("DELETE", "/v1/queues/backlog/messages").ok
        assert client.insist("POST", "/v1/queues/backlog/produce", json.dumps(batch)).ok


@pytest.mark.soak
def test_at_the_limit_a_value_may_shrink_and_freed_memory_returns_to_the_system(directory):
    with Cluster(directory, 1, {**NO_SPILLING, "memory.state_max": "192MiB"}) as cluster:
        node = cluster.start().nodes[1]
        client = redis.Redis(port=node.resp)
        assert client.info("memory")["maxmemory"] == 192 << 20
        text = "^command not allowed when used memory > 'maxmemory'.*short of memory"
        with pytest.raises(redis.OutOfMemoryError, match=text):
            for batch in range(2_000):
                client.mset({f"{{{batch}}}{number}": "v" * 500 for number in range(1_000)})
        assert client.set("{0}0", "shorter")
        less = metric(node, "quorate_process_resident_bytes") - (64 << 20)
        client.flushall()
        if not IS_SANITIZED:  # a sanitizer replaces jemalloc
            cluster.wait(
                lambda: (
                    ""
                    if metric(node, "quorate_process_resident_bytes") < less
                    else "the process has kept its memory"
                )
            )


@pytest.mark.unsanitized
def test_responses_with_large_values_reuse_freed_memory(directory):
    """With a page fault for each page of each response, such reads take three times as long."""
    with Cluster(directory, count=1) as cluster:
        node = cluster.start().nodes[1]
        client, value, faults = redis.Redis(port=node.resp), bytes(8 << 20), []
        client.set("large", value)
        for _ in range(20):
            before = page_faults(node)
            assert client.mget("large") == [value]
            faults.append(page_faults(node) - before)
        assert min(faults) < len(value) // 4096 // 2


def page_faults(node):
    with open(f"/proc/{node.process.pid}/stat", encoding="ascii") as file:
        return int(file.read().rpartition(")")[2].split()[7])


def test_writers_are_slowed_down_when_snapshots_fall_behind(directory):
    """Snapshots fall behind because each turn of the loop writes a batch from every writer, but
    only one small piece of a snapshot."""
    with Cluster(directory, count=1, settings={"storage.snapshot_log_bytes": "1MiB"}) as cluster:
        node = cluster.start().nodes[1]
        is_over = threading.Event()

        def write(number):
            client = redis.Redis(port=node.resp, socket_timeout=60)
            count = 0
            while not is_over.is_set():
                count += 1
                assert client.set(f"{{a}}{number}-{count % 8}", "v" * 400_000)

        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            writers = [pool.submit(write, number) for number in range(8)]
            try:
                cluster.wait(lambda: "" if "throttled" in node.log_text() else "nobody is slowed")
            finally:
                is_over.set()
            for writer in writers:
                writer.result()
        assert metric(node, "quorate_node_throttled_seconds_total") > 0


def test_a_client_does_not_fail_over_to_another_cluster(directory):
    with Cluster(f"{directory}/a", count=1) as ours, Cluster(f"{directory}/b", count=1) as other:
        mine, foreign = ours.start().nodes[1], other.start().nodes[1]
        assert mine.status()["cluster"] != foreign.status()["cluster"]
        foreign.pause()  # on a busy host, the clients could otherwise take `mine` for silent
        client = quorate.Client([f"127.0.0.1:{node.http}" for node in (mine, foreign)], timeout=1)
        worker = subprocess.Popen(
            [
                BINARY,
                "worker",
                "--dir",
                f"{directory}/worker",
                "--lease",
                "2s",
                "--node",
                f"127.0.0.1:{mine.http},127.0.0.1:{foreign.http}",
            ],
            stderr=subprocess.DEVNULL,
        )
        try:
            ours.wait(lambda: "" if mine.client().get("/v1/workers").json()["workers"] else "none")
            ours.wait(lambda: tried(client))
            foreign.resume()
            mine.kill()
            assert tried(client)
            # The worker connects, and is rejected.
            other.wait(
                lambda: (
                    ""
                    if re.search(
                        r'status="5xx"\} [1-9]\d', foreign.client().get("/metrics").body.decode()
                    )
                    else "nobody has come"
                )
            )
            assert not foreign.client().get("/v1/workers").json()["workers"]
            assert foreign.client().get("/v1/kv/k").status == 404
        finally:
            worker.kill()
            worker.wait()


def test_a_program_does_not_begin_in_another_cluster_that_responds_sooner(directory):
    with (
        Cluster(f"{directory}/a", settings=STEADY) as ours,
        Cluster(f"{directory}/b", count=1, settings=STEADY) as other,
    ):
        foreign = other.start().nodes[1]
        listed = [ours.start().nodes[1], foreign, ours.nodes[2], ours.nodes[3]]
        nodes = ",".join(f"127.0.0.1:{node.http}" for node in listed)
        for _ in range(15):
            put = [BINARY, "kv", "put", "k", "1", "--node", nodes, "--timeout", "2m"]
            subprocess.run(put, check=True, capture_output=True, timeout=180)
            with quorate.Client(nodes, timeout=120) as client:
                client.put("k", "1")
        assert foreign.client().get("/v1/kv/k").status == 404


def tried(client):
    """Tries a write, and returns its error or ""."""
    try:
        client.put("k", "v")
        return ""
    except quorate.Error as error:
        return str(error)


@pytest.mark.soak
def test_a_bulk_loader_delays_other_writers_by_half_a_second_at_most(steady):
    """Also prints the constants of docs/reference/sizing.md."""
    node, keys, value = steady.leader(), 900_000, b"v" * 200
    load = b"".join(
        b"*2001\r\n$4\r\nMSET\r\n"
        + b"".join(
            b"$9\r\n{a}%06d\r\n$200\r\n%s\r\n" % (key, value) for key in range(first, first + 1_000)
        )
        for first in range(0, keys, 1_000)
    )
    done = []
    pipe = ["redis-cli", "-p", str(node.resp), "--pipe"]
    loader = threading.Thread(
        target=lambda: done.append(
            subprocess.run(pipe, input=load, capture_output=True, check=False)
        )
    )
    loader.start()
    writer, longest = redis.Redis(port=node.resp), 0.0
    while loader.is_alive():
        begun = time.monotonic()
        writer.set("{a}other", "x")
        longest = max(longest, time.monotonic() - begun)
        time.sleep(0.01)
    assert b"errors: 0" in done[0].stdout and writer.dbsize() == keys + 1
    memory = metric(node, "quorate_process_resident_bytes")
    state = int(metric(node, "quorate_state_bytes"))
    disk = sum(path.stat().st_size for path in node.data.rglob("*") if path.is_file())
    node.kill()
    node.start()
    steady.wait(lambda: "" if node.ready() else "the node is not ready")
    restart = metric(node, "quorate_process_cpu_seconds_total")
    print(
        f"\nlongest write {longest:.2f} s; {keys * 209 >> 20} MiB of data take {state >> 20} MiB "
        f"of state, {memory >> 20} MiB of memory, {disk >> 20} MiB of disk, and "
        f"{restart:.1f} s of processor time at a restart"
    )
    assert longest < 0.5


def test_the_uptime_of_a_leader_starts_again_after_a_failover(steady):
    old = steady.wait_settled().leader()
    other = next(node for node in steady.running() if node is not old)

    def group():
        return other.status(30)["groups"][1]

    steady.wait(lambda: "" if group().get("leader_uptime_seconds", 0) >= 3 else "no uptime", 30)
    with redis.Redis(port=other.resp) as client:
        assert client.info("replication")["quorate_leader_uptime_in_seconds"] >= 3
    begin, term = time.monotonic(), group()["term"]
    old.kill()
    steady.wait(lambda: "" if group()["term"] > term and group()["leader"] else "no new leader")
    assert group().get("leader_uptime_seconds", 0) <= time.monotonic() - begin
