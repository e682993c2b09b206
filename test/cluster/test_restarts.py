# SPDX-License-Identifier: Apache-2.0
"""Rolling restarts with SIGTERM, while clients continue."""

import concurrent.futures
import contextlib
import http.client
import shutil
import signal
import subprocess
import time

import pytest
import redis

from cluster import GROUPS, Cluster, free_port
from load import Load
from network import Network
from node_metrics import metric

pytestmark = pytest.mark.disk


def test_a_rolling_restart_under_load_loses_no_write(cluster, rounds):
    with Load(cluster) as load:
        for _ in range(rounds(2)):
            for node in cluster.nodes.values():
                load.wait_acknowledged(10)
                assert node.stop() == 0
                node.start()
                cluster.wait_caught_up()
    cluster.wait_healthy()
    load.verify()


def test_a_graceful_stop_loses_no_write_and_exits_with_0(cluster):
    with Load(cluster) as load:
        load.wait_acknowledged(100)
        for node in cluster.nodes.values():
            assert node.stop() == 0
    for node in cluster.nodes.values():
        node.start()
    cluster.wait_healthy()
    load.verify()


def test_a_stopping_leader_transfers_leadership(cluster, timed):
    """A graceful stop transfers leadership, so no client waits for an election timeout."""
    leader = cluster.leader()
    client = next(n for n in cluster.running() if n is not leader).client(30)
    begin = time.monotonic()
    assert leader.stop() == 0
    assert client.insist("PUT", "/v1/kv/after", "x").ok
    assert not timed or time.monotonic() - begin < 10
    client.close()


def test_a_second_signal_stops_a_node_at_once(cluster):
    """After the first signal, the node waits for a pending request that cannot reach a majority."""
    leader = cluster.leader()
    for node in cluster.followers():
        node.pause()
    asking = http.client.HTTPConnection("127.0.0.1", leader.http)
    asking.request("PUT", "/v1/kv/a", "x")
    leader.process.send_signal(signal.SIGTERM)
    cluster.wait(lambda: "" if " stop leads=" in leader.log_text() else "it does not stop")
    assert leader.stop() == 0
    assert 'stop how="at once"' in leader.log_text()
    asking.close()


def test_a_cluster_restarts_after_all_addresses_have_changed(cluster):
    """The configuration files have the new addresses, but the cluster map in the log has the old
    ones."""
    client = cluster.nodes[1].client()
    assert client.insist("PUT", "/v1/kv/before", "x").ok
    client.close()
    for node in cluster.nodes.values():
        assert node.stop() == 0
    for node in cluster.nodes.values():
        node.raft = free_port()
    born = {"nodes": [n.address for n in cluster.nodes.values()], "groups": GROUPS}
    for node in cluster.nodes.values():
        node.configure(born, cluster.settings)
    cluster.nodes[1].start()
    cluster.nodes[2].start()
    cluster.wait(
        lambda: (
            ""
            if all(cluster.nodes[number].ready() for number in (1, 2))
            else "two of three do not serve"
        )
    )
    cluster.nodes[3].start()
    cluster.wait_healthy()
    client = cluster.nodes[3].client()
    assert client.insist("GET", "/v1/kv/before").body == b"x"
    client.close()


@pytest.mark.parametrize("engine", ["uring", "plain"])
def test_a_node_logs_the_storage_engine_that_it_uses(directory, engine):
    with Cluster(directory, count=1, settings={"storage.engine": engine}) as cluster:
        node = cluster.start().nodes[1]
        files = subprocess.run(
            ["ls", "-l", f"/proc/{node.process.pid}/fd"],
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        ).stdout
        assert f" engine={'uring' if '[io_uring]' in files else 'plain'} " in node.log_text()


def test_a_single_node_restarts_with_its_data(directory):
    with Cluster(directory, count=1) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        client = node.client()
        for i in range(50):
            assert client.put(f"/v1/kv/k{i}", f"v{i}").ok
        client.close()
        node.kill()
        node.start()
        cluster.wait_healthy()
        client = node.client()
        assert [client.get(f"/v1/kv/k{i}").body for i in range(50)] == [
            f"v{i}".encode() for i in range(50)
        ]
        client.close()
        assert node.stop() == 0


class OneMachine(Network):
    """All nodes share one namespace, and reach each other at an address other than loopback."""

    def __init__(self):
        super().__init__(1)

    def namespace(self, number):
        return super().namespace(1)

    @staticmethod
    def host(number):
        return Network.host(1)


def test_a_wiped_bootstrap_node_recovers_its_data_from_the_other_nodes(directory):
    """Its configuration still declares it the first node of a new cluster."""
    with OneMachine() as machine, Cluster(directory, count=1, network=machine) as cluster:
        cluster.start()
        first = cluster.nodes[1]
        for number in (2, 3):
            cluster.join(number)
        cluster.wait_healthy()
        client = first.client()
        for i in range(50):
            assert client.insist("PUT", f"/v1/kv/k{i}", b"v").ok
        client.close()
        first.kill()
        shutil.rmtree(first.data)
        first.start()
        client = first.client()
        assert all(client.insist("GET", f"/v1/kv/k{i}").body == b"v" for i in range(50))
        client.close()
        cluster.wait_healthy()


@pytest.mark.soak
def test_slow_commands_trigger_a_snapshot_before_replay_gets_slow(directory):
    with Cluster(directory, count=1, settings={"cluster.partitions": 1}) as cluster:
        node = cluster.start().nodes[1]
        client = redis.Redis(port=node.resp)
        client.sadd("source", *range(20_000))
        deadline = time.monotonic() + 20
        while node.status()["groups"][1]["first"] <= 1:
            assert time.monotonic() < deadline, "no log was cut"
            client.sinterstore("copy", "source", "source")


def test_a_node_restarts_from_a_snapshot_that_many_small_commands_have_triggered(directory):
    count = 200_000
    # The change history makes the state larger than this log, so the ratio must be small.
    settings = {"storage.snapshot_log_bytes": "1MiB", "storage.snapshot_state_percent": 10}
    with Cluster(directory, count=1, settings=settings) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        subprocess.run(
            [
                "redis-benchmark",
                "-p",
                str(node.resp),
                "-n",
                str(count),
                "-P",
                "200",
                "-c",
                "8",
                "-q",
                "INCR",
                "counter",
            ],
            check=True,
            timeout=300,
            stdout=subprocess.DEVNULL,
        )
        cluster.wait(
            lambda: (
                ""
                if any(group["first"] > 1 for group in node.status()["groups"])
                else "no log was cut"
            )
        )
        node.kill()
        node.start()
        cluster.wait_healthy()
        client = node.client()
        assert client.get("/v1/kv/counter").body == str(count).encode()
        client.close()


@pytest.mark.soak
def test_an_election_takes_no_node_out_of_service(cluster):
    for attempt in range(4):  # on a busy machine, an election may exceed the grace period
        leader = cluster.leader()
        others = [n for n in cluster.running() if n is not leader]
        before = [n.log_text().count(" unready ") for n in others]
        leader.pause()
        cluster.leader(within=60)
        leader.resume()
        cluster.wait_healthy()
        if [n.log_text().count(" unready ") for n in others] == before:
            break
    else:
        raise AssertionError("an election made nodes unready")


def test_a_lost_majority_takes_a_node_out_of_service(cluster):
    keeper, *gone = cluster.nodes.values()
    for node in gone:
        node.kill()
    cluster.wait(lambda: "" if not keeper.ready() else "it says that it serves")
    assert "has no leader" in keeper.status()["ready_why"]
    for node in gone:
        node.start()
    cluster.wait_healthy()


def test_a_group_without_a_majority_leaves_the_other_groups_in_service(directory, keep, timed):
    settings = {"cluster.replication": 3, "cluster.groups": 10, "cluster.partitions": 10}
    with Cluster(directory, 5, settings) as cluster:
        cluster.start()
        groups = cluster.nodes[1].status(30)["groups"][1:]
        gone = set(groups[0]["voters"][:2])
        survivors = [node for number, node in cluster.nodes.items() if number not in gone]
        for number in gone:
            cluster.nodes[number].kill()

        def all_ready():
            return "" if all(node.ready() for node in survivors) else "a survivor is not ready"

        def write(node, key):
            with contextlib.closing(node.client(60)) as client:
                return client.put(f"/v1/kv/{key}?timeout=6s", "value").ok

        with concurrent.futures.ThreadPoolExecutor(90) as pool:
            results = list(pool.map(write, survivors * 30, range(90)))
        assert True in results and False in results
        cluster.wait(all_ready, 5 if timed else 60)  # a timeout would make a node unready for 10 s
        status = survivors[0].status(30)
        assert not all(group["leader"] for group in status["groups"])
        assert not any(node["may_stop"] for node in status["nodes"] if node["id"] not in gone)
        cluster.wait(
            lambda: (
                ""
                if all(metric(node, "quorate_node_groups_leaderless") for node in survivors)
                else "a node would raise no alert"
            )
        )

        # The last voter of the broken group becomes ready after a restart, too.
        last_voter = cluster.nodes[groups[0]["voters"][2]]
        last_voter.kill()
        others = [node for node in survivors if node is not last_voter]
        cluster.wait(lambda: "a minority is ready" if any(node.ready() for node in others) else "")
        last_voter.start()
        cluster.wait(all_ready)
        keep(cluster)


def test_damage_found_at_startup_is_reported_and_repaired(cluster):
    client = cluster.nodes[1].client()
    for number in range(20):
        assert client.insist("PUT", f"/v1/kv/key-{number}", b"a value to be damaged").ok
    node = cluster.followers()[0]
    cluster.wait_healthy()
    assert node.status()["start_damages"] == 0
    node.kill()
    segments = [
        path
        for path in (node.data / "wal").iterdir()
        if b"a value to be damaged" in path.read_bytes()
    ]
    content = segments[0].read_bytes()
    segments[0].write_bytes(content.replace(b"a value to be damaged", b"a value to be DAMAGED", 1))
    node.start()
    cluster.wait_healthy()
    assert node.status()["start_damages"] == 1
    assert b"\nquorate_node_startup_corruptions 1\n" in node.client().get("/metrics").body
    assert " recovery note=" in node.log_text()


def test_a_missing_log_is_reported_and_rebuilt(cluster):
    node = cluster.followers()[0]
    node.kill()
    shutil.rmtree(node.data / "wal")
    node.start()
    cluster.wait_healthy()
    assert node.status()["start_damages"] == 1
    assert "its log is gone" in node.log_text()
