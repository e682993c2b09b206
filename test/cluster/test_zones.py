# SPDX-License-Identifier: Apache-2.0
"""Zone failures, nodes that stay down, and reads in a minority partition."""

import contextlib
import re
import socket

import pytest
import redis

from cluster import Cluster
from load import Load
from membership import in_zones, quorate, voters, wait_for_line, wait_for_status
from node_metrics import metrics_of


def test_nine_nodes_keep_every_group_available_when_any_zone_fails(directory):
    zones = "aaabbbccc"
    settings = {**in_zones(zones), "cluster.replication": 3}
    with Cluster(directory, count=9, settings=settings) as cluster:
        cluster.start()
        wait_for_status(
            cluster,
            lambda status: (
                not status["warnings"]
                and all(
                    2 * [zones[voter - 1] for voter in each].count(zone) < len(each)
                    for each in voters(status)
                    for zone in "abc"
                )
            ),
        )
        cluster.wait_healthy()
        with Load(cluster) as load:
            for zone in "abc":
                lost = [node for node in cluster.nodes.values() if zones[node.number - 1] == zone]
                for node in lost:
                    node.kill()
                for group in range(len(cluster.running()[0].status(30)["groups"])):
                    cluster.leader(group)
                load.wait_acknowledged(20)
                for node in lost:
                    node.start()
                cluster.wait_caught_up()
        load.verify()


def test_a_zone_that_holds_a_majority_is_reported_until_a_third_zone_joins(directory):
    with Cluster(directory, settings=in_zones("aabc")) as cluster:
        node = cluster.start().nodes[3]
        wait_for_line(
            cluster, node, "WARNING: If zone a fails, groups 0,1,2,3,4 will have no majority."
        )
        assert 'quorate_groups_at_risk{zone="a",host=""} 5' in metrics_of(node)
        cluster.join(4)
        wait_for_status(
            cluster,
            lambda status: (
                not status["warnings"]
                and all(len(each) == 3 and {3, 4} < set(each) for each in voters(status))
            ),
        )
        cluster.wait(
            lambda: "it is exposed" if "quorate_groups_at_risk" in metrics_of(node) else ""
        )


def test_leaders_move_to_the_first_preferred_zone_that_is_alive(directory):
    def led_by(*numbers):
        return lambda status: {group["leader"] for group in status["groups"][1:]} == set(numbers)

    def prefer(zones):  # a node reports its zone shortly after it is ready
        cluster.wait(lambda: quorate(cluster.nodes[1], "cluster", "set-leader-zones", zones).stderr)

    with Cluster(directory, settings=in_zones("abc")) as cluster:
        cluster.start()
        prefer("c,b")
        wait_for_status(cluster, led_by(3))
        wait_for_status(cluster, lambda status: status["groups"][0]["leader"] == 3)
        wait_for_line(cluster, cluster.nodes[1], "leaders prefer c, then b")
        mistyped = cluster.nodes[1].client(30).insist("POST", "/cluster/leaders", '{"zones":["d"]}')
        assert b"no node is in the zone 'd'" in mistyped.body, mistyped
        cluster.nodes[3].kill()
        wait_for_status(cluster, led_by(2))
        wait_for_status(cluster, lambda status: status["groups"][0]["leader"] == 2)
        cluster.nodes[3].start()
        prefer("any")
        wait_for_status(cluster, led_by(1, 2, 3))


@pytest.mark.soak
def test_replicas_move_off_a_dead_node_and_back_when_it_returns(directory):
    def holds(status):
        return sum(4 in each for each in voters(status))

    with Cluster(directory, count=4, settings={"cluster.replace_after": "1s"}) as cluster:
        wait_for_status(cluster.start(), lambda status: holds(status) > 0)
        with Load(cluster) as load:
            cluster.nodes[4].kill()
            wait_for_status(
                cluster, lambda status: all(sorted(each) == [1, 2, 3] for each in voters(status))
            )
            wait_for_line(cluster, cluster.nodes[1], "node 4 was down too long")
            cluster.nodes[3].kill()  # half of the groups would otherwise lose their majority
            load.wait_acknowledged(20)
            cluster.nodes[3].start()
            cluster.nodes[4].start()
            wait_for_status(cluster, lambda status: holds(status) > 0)
            cluster.wait_caught_up()
        load.verify()


def assert_strict_reads_fail(node):
    for method, path, body in (
        ("GET", "/v1/kv/a?consistency=linearizable&", None),
        ("GET", "/v1/caches/default/a?", None),
        ("GET", "/v1/queues/a?", None),
    ):
        assert node.client(30).call(method, path + "timeout=200ms", body).status >= 500, path
    done = quorate(node, "kv", "get", "a", "--timeout", "300ms")
    assert (done.returncode, done.stdout) == (3, "")
    for words in b"READ LINEARIZABLE GET a", b"READ LINEARIZABLE KV.GET a", b"CACHE.GET default a":
        with socket.create_connection(("127.0.0.1", node.resp), timeout=0.3) as link:
            link.sendall(words + b"\r\n")
            with contextlib.suppress(TimeoutError):
                assert link.recv(100)[:1] in (b"", b"-"), words


def test_a_minority_serves_reads_only_if_configured_and_marks_them_stale(directory):
    def reads(node):
        return node.client(30).get("/v1/kv/a?timeout=500ms")

    settings = {"cluster.replication": 5, "consensus.minority_reads": lambda number: number == 1}
    with Cluster(directory, count=5, settings=settings) as cluster:
        cluster.start().nodes[1].client().insist("PUT", "/v1/kv/a", b"1")
        cluster.wait_healthy()
        for number in 3, 4, 5:
            cluster.nodes[number].kill()

        def look():
            answer = reads(cluster.nodes[1])
            marked = answer.body == b"1" and answer.headers["Quorate-Possibly-Old"] == "true"
            return "" if marked else f"node 1 responds {answer} {answer.headers}"

        cluster.wait(look)
        concord = cluster.nodes[1].client(30).get("/api/v1/kv/a")
        assert concord.json()["data"] == {"value": 1} and concord.headers["Quorate-Possibly-Old"]
        with redis.Redis(port=cluster.nodes[1].resp, socket_timeout=30) as client:
            assert client.get("a") == b"1"
        with socket.create_connection(("127.0.0.1", cluster.nodes[1].resp), timeout=0.5) as link:
            link.sendall(b"KV.TXN IF a VALUE = 1 THEN 2 GET a\r\n")
            with contextlib.suppress(TimeoutError):
                assert link.recv(1) == b"-", "a condition was checked against stale data"
        assert_strict_reads_fail(cluster.nodes[1])
        assert reads(cluster.nodes[2]).status >= 500  # although it can reach node 1
        assert cluster.nodes[1].client(30).put("/v1/kv/a?timeout=500ms", b"2").status >= 500


def test_large_messages_are_compressed_only_between_zones(directory):
    def saved(node):
        return int(re.search(r"^quorate_net_saved_bytes_total (\d+)", metrics_of(node), re.M)[1])

    value = b"the same words again " * 10_000
    for zones in "abc", "aaa":
        settings = {"raft.compress": True, **in_zones(zones)}
        with Cluster(f"{directory}/{zones}", settings=settings) as cluster:
            wait_for_status(cluster.start(), lambda status: all(n["zone"] for n in status["nodes"]))
            cluster.wait_healthy()
            cluster.nodes[1].client().insist("PUT", "/v1/kv/a", value)
            cluster.wait_healthy()
            for node in cluster.nodes.values():
                assert node.client(30).get("/v1/kv/a?consistency=eventual").body == value
            total = sum(map(saved, cluster.nodes.values()))
            assert total > 1.9 * len(value) if zones == "abc" else total == 0
