# SPDX-License-Identifier: Apache-2.0
"""A new cluster chooses its replication factor, and says how many hosts it can lose."""

import pytest

from cluster import Cluster
from load import Load
from membership import ask, in_zones, start_machines, voters, wait_for_line, wait_for_status

GROWN = "The cluster can lose 1 host. 'quorate cluster set-replication 5' would raise that to 2.\n"


def wait_for_replicas(cluster, count):
    wait_for_status(
        cluster,
        lambda status: (
            status["replication"] == count
            and all(len(each) == count for each in voters(status)[1:])
        ),
    )


def grow_to_five(cluster):
    for number in 4, 5:
        cluster.join(number)
    cluster.wait_healthy()


@pytest.mark.parametrize("settings", [{}, in_zones("aabbc")], ids=["no_zones", "three_zones"])
def test_five_nodes_survive_the_loss_of_two(directory, settings):
    with Cluster(directory, count=5, settings=settings) as cluster:
        wait_for_replicas(cluster.start(), 5)
        node = cluster.nodes[5]
        wait_for_line(cluster, node, "The cluster can lose 2 hosts.\n")
        with Load(cluster) as load:
            cluster.nodes[1].kill()
            wait_for_line(cluster, node, "The cluster can lose 1 host.\n")
            cluster.nodes[2].kill()
            wait_for_line(cluster, node, "The cluster cannot lose any host now.\n")
            load.wait_acknowledged(20)
            for number in 1, 2:
                cluster.nodes[number].start()
            cluster.wait_caught_up()
        load.verify()


def test_five_nodes_keep_three_replicas_if_five_would_put_a_majority_into_one_zone(directory):
    with Cluster(directory, count=5, settings=in_zones("aaabc")) as cluster:
        wait_for_line(
            cluster,
            cluster.start().nodes[1],
            "can lose 1 host. It keeps 3 replicas, "
            "because 5 would put a majority into one zone or host.\n",
        )
        wait_for_status(
            cluster,
            lambda status: all({4, 5} < set(each) and len(each) == 3 for each in voters(status)),
        )


def test_the_replication_factor_of_the_operator_is_kept(directory):
    with Cluster(f"{directory}/set", count=5, settings={"cluster.replication": 3}) as cluster:
        wait_for_line(cluster, cluster.start().nodes[1], GROWN)
    with Cluster(f"{directory}/changed", settings={"cluster.initial_size": 5}) as cluster:
        ask(cluster.start(), "POST", "/cluster/replication", {"replicas": 3})
        grow_to_five(cluster)
        wait_for_line(cluster, cluster.nodes[1], GROWN)


def test_nodes_that_join_a_new_cluster_count_even_after_a_restart(directory):
    """In the Helm chart, three nodes create the cluster, and the others join it."""
    with Cluster(directory, settings={"cluster.initial_size": 5}) as cluster:
        for node in cluster.start().nodes.values():
            node.kill()
        grow_to_five(cluster.start())
        wait_for_replicas(cluster, 5)


def test_a_cluster_that_has_grown_keeps_three_replicas_and_names_the_command(cluster):
    grow_to_five(cluster)
    wait_for_line(cluster, cluster.nodes[1], GROWN)
    ask(cluster, "POST", "/cluster/replication", {"replicas": 5})
    wait_for_line(cluster, cluster.nodes[1], "The cluster can lose 2 hosts.\n")


def test_additional_processes_do_not_count_as_machines(directory):
    with Cluster(directory, settings={"processes": 2, "cluster.initial_size": 5}) as cluster:
        start_machines(cluster, 2)
        wait_for_line(cluster, cluster.nodes[1], "The cluster can lose 1 host.\n")
        assert cluster.nodes[1].status(30)["replication"] == 3
