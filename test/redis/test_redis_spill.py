# SPDX-License-Identifier: Apache-2.0
"""Values move to disk when memory is short, and only the time of a request shows it."""

import contextlib
import os
import random
import shutil
import subprocess
import threading
import time

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from machine import Machine, build
from node_metrics import changes_of_leaders, metric
from spill import drop_page_cache, restart_from_snapshot, spill_files, spilled_bytes
from usage import most_resident
from waiting import wait_until

MIB = 1 << 20
LIMIT, JOB_BYTES, BATCH = 16 * MIB, 4_096, 64
SETTINGS = {
    **STEADY,
    "cluster.groups": 1,
    "cluster.partitions": 1,
    "memory.state_max": "16MiB",
    "storage.segment_bytes": "4MiB",
    "storage.snapshot_log_bytes": "8MiB",
}
WITH_SNAPSHOTS = {**SETTINGS, "storage.snapshot_state_percent": 50}


def connect(node):
    return redis.Redis(port=node.resp, protocol=2, socket_timeout=120, retry=None)


def job(number):
    return random.Random(number).randbytes(JOB_BYTES)


def push(client, mebibytes):
    """Fills the list `jobs`, and returns its length."""
    count = mebibytes * MIB // JOB_BYTES
    for first in range(0, count, BATCH):
        client.rpush("jobs", *map(job, range(first, first + BATCH)))
    return count


def push_until_refused(node):
    def measurement():
        memory = client.info("memory")
        return memory["used_memory"], memory["spilled_bytes"]

    client = connect(node)
    for first in range(0, 20 * LIMIT // JOB_BYTES, BATCH):
        before = measurement()
        try:
            client.rpush("jobs", *map(job, range(first, first + BATCH)))
        except redis.OutOfMemoryError:
            return first
        # A fast producer would overshoot these small limits between two measurements.
        wait_until(lambda: measurement() != before)
    raise AssertionError("no push was refused")


def set_strings(client, count):
    for first in range(0, count, BATCH):
        client.mset({f"key{number}": job(number) for number in range(first, first + BATCH)})


def assert_jobs(client, count):
    assert client.llen("jobs") == count
    for first in range(0, count, 1_024):
        assert client.lrange("jobs", first, first + 1_023) == list(
            map(job, range(first, min(count, first + 1_024)))
        )


def wait_until_spilled(node, mebibytes):
    wait_until(lambda: spilled_bytes(node) > mebibytes * MIB)


@pytest.mark.soak
def test_a_backlog_of_four_memory_limits_survives_kills_a_transfer_and_a_restore(directory):
    backup = f"{directory}/backup.qb"
    with Cluster(f"{directory}/source", 3, WITH_SNAPSHOTS) as cluster:
        nodes = cluster.start().nodes
        count = push(connect(nodes[1]), 64)
        wait_until(lambda: metric(nodes[1], "quorate_node_snapshots_taken_total") > 0)
        for node in nodes.values():
            node.kill()
        shutil.rmtree(nodes[3].data)
        cluster.start()
        for node in nodes.values():
            wait_until_spilled(node, 48)
            wait_until(lambda node=node: metric(node, "quorate_state_bytes") < LIMIT)
        subprocess.run(
            [BINARY, "backup", backup, "--node", f"127.0.0.1:{nodes[1].http}"],
            check=True,
            timeout=300,
        )
        client = connect(nodes[2])
        for first in range(0, count, 1_024):
            assert client.lpop("jobs", 1_024) == list(map(job, range(first, first + 1_024)))
        assert client.info("memory")["cold_reads"] > 0
        wait_until(lambda: not any(map(spill_files, nodes.values())))
    # A restore spills beyond the spill limit, and the node then refuses producers.
    with Cluster(f"{directory}/target", 1, {**SETTINGS, "storage.spill_max": "8MiB"}) as cluster:
        node = cluster.start().nodes[1]
        subprocess.run(
            [BINARY, "restore", backup, "--node", f"127.0.0.1:{node.http}"], check=True, timeout=300
        )
        assert_jobs(connect(node), count)
        wait_until_spilled(node, 40)
        assert push_until_refused(node) == 0


@pytest.mark.parametrize("spill_max", [0, 16])
def test_the_spill_limit_stops_producers_before_workers(directory, spill_max):
    with Cluster(directory, 1, {**SETTINGS, "storage.spill_max": f"{spill_max}MiB"}) as cluster:
        node = cluster.start().nodes[1]
        count = push_until_refused(node)
        assert spill_max + 11 < count * JOB_BYTES / MIB < spill_max + 16
        assert abs(spilled_bytes(node) / MIB - spill_max) <= (3 if spill_max else 0)
        client = connect(node)
        with pytest.raises(redis.OutOfMemoryError) as refusal:
            client.rpush("jobs", job(0))
        assert ("storage.spill_max" in str(refusal.value)) == (spill_max > 0)
        assert client.info("memory")["spill_file_bytes"] >= spilled_bytes(node) - MIB
        assert client.hset("worker", "job", client.lpop("jobs")) == 1
        assert client.ltrim("jobs", count // 2, -1)
        wait_until(lambda: accepts_push(client))


def test_background_spilling_stops_at_the_spill_limit(directory):
    settings = {**SETTINGS, "memory.state_max": "64MiB", "storage.spill_max": "1MiB"}
    with Cluster(directory, 1, settings) as cluster:
        node = cluster.start().nodes[1]
        client = connect(node)
        push(client, 24)
        client.config_set("maxmemory", 28 * MIB)  # three quarters are 3 MiB below the jobs
        wait_until(lambda: spilled_bytes(node) >= MIB)
        time.sleep(0.5)
        assert spilled_bytes(node) < 1.5 * MIB


def accepts_push(client):
    with contextlib.suppress(redis.OutOfMemoryError):
        return client.rpush("jobs", "one more")
    return False


def test_nothing_spills_below_three_quarters_of_the_limit_or_in_a_cache(directory):
    with Cluster(directory, 1, SETTINGS) as cluster:
        node = cluster.start().nodes[1]
        client = connect(node)
        push(client, 10)
        client.config_set("maxmemory-policy", "allkeys-lru")
        set_strings(client, 24 * MIB // JOB_BYTES)
        wait_until(lambda: client.info("stats")["evicted_keys"] > 0)
        assert not spill_files(node)


def test_a_policy_evicts_values_that_have_already_spilled(directory):
    with Cluster(directory, 1, SETTINGS) as cluster:
        node = cluster.start().nodes[1]
        client = connect(node)
        set_strings(client, 48 * MIB // JOB_BYTES)
        wait_until_spilled(node, 32)
        client.config_set("maxmemory-policy", "allkeys-lru")
        wait_until(lambda: client.dbsize() * JOB_BYTES <= LIMIT)
        # A snapshot keeps evicted values on disk for a while, which must not cause more evictions.
        wait_until(lambda: client.info("memory")["used_memory"] <= LIMIT)
        assert client.dbsize() * JOB_BYTES > LIMIT / 8  # the change history takes half of the limit


def test_a_volatile_policy_does_not_keep_a_backlog_in_memory_after_a_restart(directory):
    with Cluster(directory, 1, SETTINGS) as cluster:
        node = cluster.start().nodes[1]
        count = push(connect(node), 48)
        connect(node).config_set("maxmemory-policy", "volatile-lru")
        restart_from_snapshot(cluster)
        wait_until_spilled(node, 32)
        wait_until(lambda: accepts_push(connect(node)))
        assert connect(node).lindex("jobs", count - 1) == job(count - 1)


@pytest.mark.soak
@pytest.mark.unsanitized
def test_a_start_obeys_a_limit_that_was_lowered_at_run_time(directory):
    with Cluster(directory, 1, {**SETTINGS, "memory.state_max": "256MiB"}) as cluster:
        node = cluster.start().nodes[1]
        connect(node).config_set("maxmemory", LIMIT)
        push(connect(node), 128)
        restart_from_snapshot(cluster)
        assert most_resident(node) < 100 * MIB
        connect(node).config_set("maxmemory", 0)
        restart_from_snapshot(cluster)
        assert not spill_files(node)


def test_values_that_are_read_return_to_memory_when_the_backlog_has_gone(directory):
    with Cluster(directory, 1, SETTINGS) as cluster:
        node = cluster.start().nodes[1]
        client = connect(node)
        set_strings(client, BATCH)
        push(client, 32)
        wait_until_spilled(node, 16)
        client.delete("jobs")
        wait_until(lambda: spilled_bytes(node) <= BATCH * JOB_BYTES * 1.1)
        assert spilled_bytes(node) > 0
        keys = [f"key{number}" for number in range(BATCH)]
        wait_until(lambda: client.mget(keys) and spilled_bytes(node) == 0)
        assert client.mget(keys) == list(map(job, range(BATCH)))


@pytest.mark.disk
def test_a_weak_read_of_cold_values_needs_no_quorum(directory):
    with Cluster(directory, 3, SETTINGS) as cluster:
        node, *others = cluster.start().nodes.values()
        set_strings(connect(node), 8_192)
        cluster.wait_healthy()
        wait_until_spilled(node, 16)
        for other in others:
            other.kill()
        drop_page_cache(node)
        numbers = range(0, 4_000, 70)
        keys = [f"key{number}" for number in numbers]
        assert connect(node).execute_command("READ", "EVENTUAL", "MGET", *keys) == list(
            map(job, numbers)
        )
        wait_until(lambda: metric(node, "quorate_state_cold_reads_total") > 0)
        skip_without_disk(node)


def test_a_damaged_spill_file_ends_the_node_and_a_restart_repairs_it(directory):
    with Cluster(directory, 1, SETTINGS) as cluster:
        node = cluster.start().nodes[1]
        count = push(connect(node), 32)
        for damage in (
            lambda file: os.pwrite(file, bytes(MIB), MIB),
            lambda file: os.ftruncate(file, MIB),
        ):
            wait_until_spilled(node, 16)
            with spill_files(node)[0].open("r+b") as file:
                damage(file.fileno())
            with pytest.raises(redis.ConnectionError):
                assert_jobs(connect(node), count)
            assert node.process.wait(30) == 1
            assert "is corrupted" in node.log_text().splitlines()[-1]
            cluster.start()
        assert_jobs(connect(node), count)


def cluster_with_machines(directory, count):
    cluster, shim = Cluster(f"{directory}/nodes", count, SETTINGS), build(directory)
    return cluster, {node: Machine(node, shim) for node in cluster.nodes.values()}


def skip_without_disk(node):
    if metric(node, "quorate_state_blocking_reads_total") == 0:
        pytest.skip("unsupported here: the file system keeps all files in memory")


def test_a_node_answers_while_its_commands_wait_for_a_slow_disk(directory):
    """A node that did not yield would show no count of reads between the first and the last."""
    cluster, machines = cluster_with_machines(directory, 1)
    with cluster:
        node = cluster.start().nodes[1]
        client = connect(node)
        set_strings(client, 8_192)
        wait_until_spilled(node, 16)
        machines[node].make_cold_reads_take(0.003)
        batches = [
            [f"key{number}" for number in range(first, first + 512)]
            for first in (0, 1_024, 2_048, 3_072)
        ]
        conditions = [word for key in batches[3] for word in ("IF", key, "VALUE", "!=", "other")]
        script = "for _, key in ipairs(KEYS) do redis.call('get', key) end"
        for command in (
            ["MGET", *batches[0]],
            ["EVAL", script, 512, *batches[1]],
            ["DEL", *batches[2]],
            ["KV.TXN", *conditions, "THEN", 2, "EXISTS", "key0"],
        ):
            drop_page_cache(node)
            sender = threading.Thread(target=client.execute_command, args=command)
            sender.start()
            counts = set()
            while sender.is_alive():
                counts.add(metric(node, "quorate_state_cold_reads_total"))
            wait_until(lambda: metric(node, "quorate_state_cold_reads_total") > 0)
            skip_without_disk(node)
            assert len(counts) > 2, command[0]


@pytest.mark.soak
def test_the_other_nodes_take_over_from_a_leader_that_hangs_in_a_cold_read(directory):
    cluster, machines = cluster_with_machines(directory, 3)
    with cluster:
        count = push(connect(cluster.start().nodes[1]), 32)
        leader = cluster.leader()
        follower = cluster.followers()[0]
        wait_until_spilled(leader, 16)
        connect(leader).lindex("jobs", 2_000)
        wait_until(lambda: metric(leader, "quorate_state_cold_reads_total") > 0)
        skip_without_disk(leader)
        changes = changes_of_leaders(cluster)
        machines[leader].make_cold_reads_take(3_600)
        drop_page_cache(leader)
        with connect(leader) as client:
            link = client.connection_pool.get_connection()
            link.send_command("LINDEX", "jobs", 100)
            wait_until(lambda: follower.status()["groups"][1]["leader"] not in (0, leader.number))
            assert connect(follower).rpush("jobs", job(count)) == count + 1
            machines[leader].make_cold_reads_take(0)
            assert link.read_response() == job(100)
        cluster.wait_healthy()
        assert changes_of_leaders(cluster) > changes


@pytest.fixture
def disk_of_300_mib(tmp_path):
    if (
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", tmp_path],
            capture_output=True,
            check=False,
        ).returncode
        != 0
    ):
        pytest.skip("unsupported here: cannot mount (root can)")
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


@pytest.mark.soak
def test_the_default_limit_is_reached_before_the_disk_reserve_and_a_full_disk_loses_nothing(
    directory, disk_of_300_mib
):
    with Cluster(directory, 1, SETTINGS, data={1: disk_of_300_mib / "data"}) as cluster:
        node = cluster.start().nodes[1]
        count = push_until_refused(node)
        assert 16 * MIB < spilled_bytes(node) < 64 * MIB
        assert "the disk is nearly full" not in node.log_text()
        ballast = disk_of_300_mib / "ballast"
        with ballast.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(ballast).free - 16 * MIB)
        wait_until(lambda: "the disk is nearly full" in node.log_text())
        assert_jobs(connect(node), count)
        node.kill()
        # The restart deletes the spill files. This takes their room, so its replay cannot spill.
        shutil.rmtree(node.data / "spill")
        with ballast.open("ab") as file:
            free = shutil.disk_usage(ballast).free
            os.posix_fallocate(file.fileno(), file.tell(), free - 8 * MIB)
        cluster.start()
        assert_jobs(connect(node), count)
        wait_until(lambda: "spill files cannot be written" in node.log_text())
        ballast.unlink()
        wait_until_spilled(node, 16)
        assert_jobs(connect(node), count)
