# SPDX-License-Identifier: Apache-2.0
"""A command is skipped only if no acknowledged write is lost. Otherwise a backup can end before it.
test/cluster/test_long_commands.py tests the other procedures for a halted group."""

import pathlib
import re
import resource
import shutil
import signal
import time

import pytest
import redis

from backups import catch_up, run
from cluster import Cluster
from crashes import (
    ONE_PARTITION,
    client_of,
    record_crashes,
    restart,
    sent,
    skip_file,
    wait_for_line,
)
from node_metrics import metrics_of
from waiting import wait_until

# A start reads a whole log segment into memory, which must fit below the limit of limit_memory().
SETTINGS = {**ONE_PARTITION, "storage.segment_bytes": "1MiB"}
TOO_LARGE = b"".join(
    [b"MULTI\r\n", *(b"SETRANGE k%d 8000000 x\r\n" % n for n in range(6)), b"EXEC\r\n"]
)


@pytest.fixture
def three(directory, keep):
    with Cluster(directory, settings=SETTINGS) as made:
        for node in made.nodes.values():
            # Otherwise jemalloc maps memory far ahead, and limit_memory() would come too late.
            node.environment["MALLOC_CONF"] = "retain:false,dirty_decay_ms:0"
        yield made.start()
        keep(made)


def limit_memory(node):
    """From now on, TOO_LARGE crashes the node."""
    with open(f"/proc/{node.process.pid}/status", encoding="ascii") as status:
        limit = int(re.search(r"VmData:\s+(\d+)", status.read())[1]) * 1024 + (24 << 20)
    resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (limit, limit))
    node.wrapper = ["prlimit", f"--data={limit}"]


def supervise_until_halted(cluster, nodes):
    """Restarts crashed nodes until all have halted the group. Returns the command's number."""

    def look():
        for node in nodes:
            if not node.running:
                assert node.process.wait() == -signal.SIGABRT
                node.start()
        return "" if all(" halted " in node.log_text() for node in nodes) else "a replica runs"

    cluster.wait(look, 120)
    return re.search(r"crashed 2 times while it applied command (\S+)", nodes[0].log_text())[1]


def restart_with_skip_file(nodes, number):
    for node in nodes:
        skip_file(node, number).touch()
    restart(nodes)


def increment(node):
    return client_of(node).eval("return redis.call('incr', KEYS[1])", 1, "counter")


def restored_keys(directory, backup):
    with Cluster(f"{directory}/target", count=1) as target:
        done = run(target.start(), "restore", str(backup))
        assert done.returncode == 0, done.stderr
        client = client_of(target.nodes[1])
        return {key: client.get(key) for key in client.keys()}


@pytest.mark.unsanitized
def test_a_command_that_crashes_all_nodes_is_skipped_once_all_agree(three, directory, tmp_path):
    nodes = list(three.nodes.values())
    catch_up(three, tmp_path)
    assert increment(nodes[0]) == 1
    for node in nodes:
        limit_memory(node)
    with sent(three.leader(), TOO_LARGE):
        number = supervise_until_halted(three, nodes)
    restart_with_skip_file(nodes[:2], number)
    wait_for_line(three, nodes[0], "is not skipped: node 3 has not been restarted with the file")
    nodes[2].kill()
    wait_for_line(three, nodes[0], "is not skipped: node 3 does not respond")
    skip_file(nodes[2], number).touch()
    nodes[2].start()
    three.wait_healthy()
    assert increment(nodes[0]) == 2
    assert all(skip_file(node, number, "skipped").exists() for node in nodes)
    # The decision must outlast the knowledge on which it was based.
    for node in nodes:
        node.kill()
        node.wrapper = []
        node.start()
    three.wait_healthy()
    catch_up(three, tmp_path)
    assert restored_keys(directory, tmp_path) == {b"counter": b"2"}


@pytest.mark.unsanitized
def test_a_rebuilt_replica_does_not_apply_a_skipped_command_that_is_still_in_the_log(three):
    *others, rebuilt = nodes = list(three.nodes.values())
    for node in nodes:
        limit_memory(node)
    with sent(three.leader(), TOO_LARGE):
        number = supervise_until_halted(three, nodes)
    for node in nodes:
        node.wrapper = []
    restart_with_skip_file(others, number)
    for node in others:
        wait_for_line(three, node, "is not skipped")
        (node.data / "snapshots").rename(node.data / "hidden")  # now every snapshot fails
    restart_with_skip_file([rebuilt], number)
    three.wait_healthy()
    assert rebuilt.stop() == 0
    shutil.rmtree(rebuilt.data)
    rebuilt.start()
    three.wait(lambda: "" if rebuilt.status() else "it does not respond")
    wait_until(lambda: 'quorate_node_retries_total{work="snapshot"}' in metrics_of(others[0]))
    time.sleep(3)  # the replica must not catch up in the meantime
    assert increment(others[0]) == 1
    assert rebuilt.status()["groups"][1]["applied"] < int(number.split("-")[1])
    for node in others:
        (node.data / "hidden").rename(node.data / "snapshots")
    three.wait_healthy(120)
    assert client_of(rebuilt).execute_command("READ EVENTUAL MGET counter k0") == [b"1", None]
    assert "diverged" not in rebuilt.log_text()


@pytest.mark.unsanitized
@pytest.mark.parametrize(
    "fate",
    [
        pytest.param("stopped", marks=pytest.mark.soak),
        "killed",
        pytest.param("wiped", marks=pytest.mark.soak),
        pytest.param("restored from a copy", marks=pytest.mark.soak),
    ],
)
def test_a_majority_cannot_skip_a_command_that_one_node_has_acknowledged(three, tmp_path, fate):
    three.wait_settled()
    leader, followers = three.leader(), three.followers()
    if fate == "restored from a copy":
        assert leader.stop() == 0
        shutil.copytree(leader.data, tmp_path / "copy")
        leader.start()
        three.wait_settled()
        assert three.leader() is leader
    for node in followers:
        limit_memory(node)
    with sent(leader, TOO_LARGE):
        number = supervise_until_halted(three, followers)
    assert increment(leader) == 1
    if fate == "stopped":
        assert leader.stop() == 0
    else:
        leader.kill()
    if fate == "wiped":
        shutil.rmtree(leader.data)
        leader.data.mkdir()
    elif fate == "restored from a copy":
        shutil.rmtree(leader.data)
        shutil.copytree(tmp_path / "copy", leader.data)
    skip_file(leader, number).touch()
    restart_with_skip_file(followers, number)
    leader.start()
    reason = re.compile(f"is not skipped: node {leader.number} (may have completed|has no replica)")
    three.wait(lambda: "" if all(reason.search(node.log_text()) for node in followers) else "none")
    for node in three.nodes.values():
        skip_file(node, number).unlink()
        node.wrapper = []
    restart(three.nodes.values())
    three.wait_healthy(120)
    assert increment(leader) == 2 and client_of(leader).strlen("k5") == 8_000_001


def test_a_node_refuses_to_start_with_a_mistyped_skip_file(directory, keep):
    """Each of these names would otherwise halt the group or skip a command without a vote."""
    with Cluster(directory, count=1, settings=SETTINGS) as cluster:
        node = cluster.start().nodes[1]
        assert node.stop() == 0
        right = skip_file(node, "1-57-0").name
        guide = (pathlib.Path(__file__).parents[2] / "docs/operations/failures.md").read_text()
        example = re.search(r"touch DATA/(skip[\w.-]+)", guide)[1]
        for name in (
            "skip-1-57-0",
            right.replace("57", "75", 1),
            right[:-1],
            example,
            "skipped-1-57-0",
            right.replace("skip", "skipped"),
        ):
            (node.data / name).touch()
            node.start()
            assert node.process.wait(60) != 0
            assert f"the file {name} in the data directory has an invalid" in node.log_text()
            (node.data / name).unlink()
        keep(cluster)


def test_a_backup_can_save_the_state_before_an_unskippable_crashing_command(directory, keep):
    def backup(before):
        return run(cluster, "backup", f"{directory}/rescue.qb", "--before", before)

    with Cluster(directory, count=1, settings=SETTINGS) as cluster:
        node = cluster.start().nodes[1]
        # Writes that arrive together share a log entry.
        connections = [redis.Connection(port=node.resp) for _ in range(3)]
        for connection in connections:
            connection.send_command("PING")
            connection.read_response()
        entry = node.status()["groups"][1]["last"] + 1
        node.pause()
        for connection in connections:
            connection.send_command("INCR", "counter")
        node.resume()
        assert sorted(connection.read_response() for connection in connections) == [1, 2, 3]
        assert increment(node) == 4
        assert b"is not halted" in backup(f"1-{entry}-2").stderr
        restart_with_skip_file([node], f"1-{entry}-2")
        wait_for_line(cluster, node, "is not skipped: node 1 may have completed")
        assert b"is halted only by the file skip-" in backup(f"1-{entry}-2").stderr
        assert node.stop() == 0
        skip_file(node, f"1-{entry}-2").unlink()
        record_crashes(node, f"1-{entry}-2")
        node.start()
        wait_for_line(cluster, node, "crashed 3 times")
        for wrong, error in (
            (f"1-{entry}-3", b"is not halted"),
            ("1-2", b"such as 1-57-0"),
            (f"1-{entry}-1", b"halted at the later command"),
            (f"1-{entry + 1}-0", b"is not halted"),
            ("99-1-0", b"no group 99"),
        ):
            refused = backup(wrong)
            assert refused.returncode != 0 and error in refused.stderr, refused
        done = backup(f"1-{entry}-2")
        assert done.returncode == 0 and b"even if they were acknowledged" in done.stderr, done
        assert restored_keys(directory, f"{directory}/rescue.qb") == {b"counter": b"2"}
        # A node that was restarted during a backup does not know the backup's id.
        page = node.client(30).get(
            f"/cluster/backup/log?backup=1&group=1&after={entry - 1}"
            f"&through={entry}&before=1-{entry}-2"
        )
        assert page.body.count(b"counter") == 2
        keep(cluster)


def test_a_backup_cannot_end_before_a_command_that_another_replica_applies(three, directory):
    nodes = list(three.nodes.values())
    three.wait_settled()
    numbers = []
    for expected in 1, 2:
        assert increment(nodes[0]) == expected
        numbers.append(f"1-{three.leader().status()['groups'][1]['last']}-0")
    assert increment(nodes[0]) == 3
    three.wait_caught_up()
    for node in nodes:
        node.kill()
    for node, number in zip(nodes, [numbers[0], numbers[0], numbers[1]]):
        record_crashes(node, number)
        node.start()
    for node in nodes:
        wait_for_line(three, node, " halted group=1 ")
    words = ["backup", f"{directory}/rescue.qb", "--before"]
    three.wait(lambda: "it fails" if run(three, *words, numbers[1]).returncode else "")
    assert restored_keys(directory, f"{directory}/rescue.qb") == {b"counter": b"1"}
    refused = run(three, "backup", f"{directory}/short.qb", "--before", numbers[0])
    assert refused.returncode != 0
    assert f"node 3 has halted at the later command {numbers[1]}" in refused.stderr.decode()
    nodes[2].kill()
    done = run(three, "backup", f"{directory}/short.qb", "--before", numbers[0])
    assert done.returncode == 0 and b"Node 3 was not asked" in done.stderr
    nodes[1].kill()
    del three.nodes[2], three.nodes[3]
    done = run(three, "backup", f"{directory}/alone.qb", "--before", numbers[0], "--survivor")
    assert done.returncode == 0 and done.stderr.count(b"was not asked") == 2, done


def test_a_backup_succeeds_when_commands_crash_both_the_meta_and_a_data_group(three, directory):
    nodes = list(three.nodes.values())
    three.wait_settled()
    assert run(three, "keyspace", "create", "late").returncode == 0
    assert increment(nodes[0]) == 1 and increment(nodes[0]) == 2
    numbers = [f"{n}-{three.leader(n).status()['groups'][n]['last']}-0" for n in (0, 1)]
    three.wait_caught_up()
    for node in nodes:
        node.kill()
    for node in nodes:
        for number in numbers:
            record_crashes(node, number)
        node.start()
    words = ["backup", f"{directory}/rescue.qb", "--before", ",".join(numbers)]
    three.wait(lambda: "it fails" if run(three, *words).returncode else "")
    assert restored_keys(directory, f"{directory}/rescue.qb") == {b"counter": b"1"}
