# SPDX-License-Identifier: Apache-2.0
"""The continuous archive restores any point in time, even if nodes or archivers are killed."""

import json
import os
import shutil
import signal
import subprocess
import time
import types

import pytest

from backups import catch_up, contents, follow, http_to, moment, run, wait_until_archived, write
from cluster import STEADY, Cluster
from machine import Machine, build
from node_metrics import largest_sample as metric
from membership import unwrapped
from waiting import wait_until


def restored(directory, archive, *flags):
    """Restores into a new cluster, and returns the contents of both keyspaces and the indexes."""
    with Cluster(directory, count=1) as target:
        target.start()
        done = run(target, "restore", str(archive), *flags)
        assert done.returncode == 0, done.stderr
        indexes = json.loads(run(target, "kv", "indexes", "--json").stdout)["indexes"]
        has_orders = run(target, "keyspace", "info", "orders").returncode == 0
        return {
            "default": contents(target),
            "orders": contents(target, "orders") if has_orders else None,
            "indexes": sorted((i["index"], i["field"], i["unique"]) for i in indexes),
        }


def state(cluster):
    indexes = json.loads(run(cluster, "kv", "indexes", "--json").stdout)["indexes"]
    has_orders = run(cluster, "keyspace", "info", "orders").returncode == 0
    return {
        "default": contents(cluster),
        "orders": contents(cluster, "orders") if has_orders else None,
        "indexes": sorted((i["index"], i["field"], i["unique"]) for i in indexes),
    }


@pytest.fixture
def source(directory):
    with Cluster(directory + "/source", settings=STEADY) as made:
        yield made.start()


def first_writes(http):
    items = [{"key": f"k{n}", "value": f'{{"n":{n}}}'} for n in range(2_000)]
    write(http, "POST", "/v1/kv:put_many", json={"items": items})
    write(http, "PUT", "/v1/kv/ends?ttl=1h", content=b"x")
    write(http, "PUT", "/v1/kv/%FF%00", content=b"\xfe")
    write(http, "POST", "/v1/kv:create_index", json={"index": "numbers", "field": "n"})


def later_writes(http):
    for n in range(100):
        write(http, "DELETE", f"/v1/kv/k{n}")
        write(http, "PUT", f"/v1/kv/k{n + 100}", content=f"changed {n}")
    write(http, "POST", "/v1/kv/ends/touch?persist=true")
    write(http, "POST", "/v1/kv/k200/touch?ttl=1h")
    write(http, "POST", "/v1/keyspaces", json={"name": "orders", "keys_max": 50})
    write(http, "PUT", "/v1/kv/o1?keyspace=orders", content=b"of orders")
    write(http, "POST", "/v1/kv:drop_index", json={"index": "numbers"})
    write(http, "POST", "/v1/kv:create_index", json={"index": "names", "field": "name"})


def last_writes(http):
    write(http, "POST", "/v1/kv:delete_range", json={"prefix": "k1"})
    write(http, "DELETE", "/v1/keyspaces/orders")
    write(http, "PUT", "/v1/kv/k3", content=b"the last")


def test_point_in_time_restore_survives_archiver_and_leader_kills(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        first_writes(http)
        archiver = follow(source, archive)
        try:
            wait_until(lambda: list(archive.glob("base-*.qb")))
            moments = [(moment(source), state(source))]
            archiver.send_signal(signal.SIGKILL)
            archiver.wait()
            archiver = follow(source, archive)
            leader = source.leader()
            leader.kill()
            leader.start()
            source.wait_healthy()
        finally:
            later = http_to(source)
            later_writes(later)
            moments.append((moment(source), state(source)))
            last_writes(later)
            moments.append((moment(source), state(source)))
            archiver.send_signal(signal.SIGKILL)
            archiver.wait()
            later.close()
        catch_up(source, archive)
    assert run(source, "backup", "verify", str(archive)).returncode == 0
    assert len({json.dumps(each, sort_keys=True) for _, each in moments}) == 3
    for number, (at, expected) in enumerate(moments):
        assert restored(f"{directory}/target{number}", archive, "--at", at) == expected, number
    assert restored(f"{directory}/newest", archive) == moments[-1][1]


def test_a_single_keyspace_is_restored_to_a_revision(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        write(http, "POST", "/v1/keyspaces", json={"name": "orders"})
        write(http, "PUT", "/v1/kv/a?keyspace=orders", content=b"1")
        catch_up(source, archive)
        answer = http.put("/v1/kv/a?keyspace=orders", content=b"2")
        revision, group = answer.json()["revision"], answer.headers["Quorate-Group"]
        write(http, "PUT", "/v1/kv/a?keyspace=orders", content=b"3")
        catch_up(source, archive)
        for number in range(1, 100):  # a write to another group does not advance this keyspace
            if str(number) != group:
                wrong = run(
                    source, "restore", str(archive), "--at", f"{number}:1", "--keyspace", "orders"
                )
                assert wrong.returncode in (1, 2), wrong
                break
        refused = run(
            source, "restore", str(archive), "--at", f"{group}:{revision}", "--keyspace", "orders"
        )
        assert refused.returncode == 1 and b"not empty" in refused.stderr
        write(http, "DELETE", "/v1/keyspaces/orders")
        done = run(
            source, "restore", str(archive), "--at", f"{group}:{revision}", "--keyspace", "orders"
        )
        assert done.returncode == 0, done.stderr
        assert contents(source, "orders") == {"a": ("2", True)}
        catch_up(source, archive, "--base-every", "1s")
        for at, code, value in ((revision + 1, 0, "3"), (revision - 1, 0, "1"), (10**6, 1, "1")):
            done = run(
                source, "restore", str(archive), "--at", str(at), "--keyspace", "orders", "--force"
            )
            assert done.returncode == code, done
            assert contents(source, "orders") == {"a": (value, True)}
    whole = restored(f"{directory}/whole", archive, "--at", f"{group}:{revision}")
    assert whole["orders"] == {"a": ("2", True)}


def overwrite_through_snapshots(cluster, megabytes):
    """Writes to one group, until every node has replaced that log with snapshots."""
    taken = {node: metric(node, "quorate_node_snapshots_taken_total") for node in cluster.running()}
    with http_to(cluster) as http:
        for written in range(400):
            write(http, "PUT", "/v1/kv/%7Bone%7Dbig", content=os.urandom(500_000))
            if written >= megabytes * 2 and all(
                metric(node, "quorate_node_snapshots_taken_total") > before + 1
                for node, before in taken.items()
            ):
                break
        else:
            pytest.fail("the nodes take no snapshots")
        write(http, "DELETE", "/v1/kv/%7Bone%7Dbig")


@pytest.mark.soak
def test_the_cluster_keeps_the_log_for_an_archiver_also_across_restarts(directory, tmp_path):
    archive = tmp_path / "archive"
    with Cluster(
        f"{directory}/source", settings={**STEADY, "storage.snapshot_log_bytes": "1MiB"}
    ) as source:
        name = catch_up(source.start(), archive).split("the name ")[1].split()[0]
        assert not any(  # a base backup must not hide that the nightly backup is overdue
            metric(node, "quorate_backup_completed_timestamp_seconds") for node in source.running()
        )
        run(source, "kv", "put", "{one}a", "between")
        between = moment(source)
        run(source, "kv", "put", "{one}a", "after")
        overwrite_through_snapshots(source, 12)
        for node in source.running():
            assert metric(node, "quorate_backup_log_bytes") > 4e6
            assert metric(node, "quorate_archive_lag_seconds") is not None
            node.kill()
        overwrite_through_snapshots(source.start(), 8)
        assert "base" not in catch_up(source, archive)
        wait_until(
            lambda: all(metric(node, "quorate_backup_log_bytes") == 0 for node in source.running())
        )
        assert run(source, "backup", "forget", name).returncode == 0
        assert run(source, "backup", "forget", name).returncode == 1
        overwrite_through_snapshots(source, 8)
        wait_until(lambda: metric(source.running()[0], "quorate_backup_log_bytes") == 0)
    assert restored(f"{directory}/between", archive, "--at", between)["default"] == {
        "{one}a": ("between", True)
    }


def test_exceeding_the_log_retention_limit_is_reported_as_a_gap(directory, tmp_path):
    archive = tmp_path / "archive"
    limits = {"storage.snapshot_log_bytes": "1MiB", "storage.backup_log_max": "3MiB"}
    with Cluster(f"{directory}/source", count=1, settings=limits) as source:
        node = source.start().nodes[1]
        run(source, "kv", "put", "{one}a", "before")
        catch_up(source, archive)
        before = moment(source)
        catch_up(source, archive)
        run(source, "kv", "put", "{one}a", "between")
        between = moment(source)
        overwrite_through_snapshots(source, 12)
        wait_until(lambda: metric(node, "quorate_backup_log_drops_total") > 0)
        assert "storage.backup_log_max is exceeded" in node.log_text()
        assert "no longer has all the log" in unwrapped(run(source, "cluster", "status").stdout)
        done = run(source, "backup", "follow", str(archive), "--once")
        assert done.returncode == 1 and b"gap" in done.stderr and b"base:" in done.stdout, done
        wait_until(lambda: metric(node, "quorate_archive_gap_timestamp_seconds") > 0)
        after = moment(source)
        catch_up(source, archive)
        verified = run(source, "backup", "verify", str(archive))
        assert verified.returncode == 1 and b"has a gap" in verified.stderr
        assert verified.stdout.count(b"intact") == 2
        refused = run(source, "restore", str(archive), "--at", between, "--force")
        assert refused.returncode == 1 and b"has a gap" in refused.stderr, refused
    for at, value in (before, "before"), (after, "between"):
        assert restored(f"{directory}/{value}", archive, "--at", at)["default"] == {
            "{one}a": (value, True)
        }


def begin_to_replace_the_only_node(source):
    """Returns once the removal of node 1 waits for an archive."""
    wait_until(source.join(2).ready)
    wait_until(lambda: run(source, "cluster", "delete-node", "1").returncode == 0)

    def is_waiting():
        status = source.nodes[2].status(30)
        assert status["nodes"][0]["state"] != "removed", "the removal did not wait"
        return all(group["voters"] == [2] for group in status["groups"]) and any(
            "The removal of node 1 from" in each for each in status["warnings"]
        )

    wait_until(is_waiting)


def is_first_node_removed(source):
    return source.nodes[2].status(30)["nodes"][0]["state"] == "removed"


ONE_REPLICA = {**STEADY, "cluster.replication": 1, "storage.snapshot_log_bytes": "1MiB"}


@pytest.mark.parametrize("group", ["data", "meta"])
def test_the_last_replica_with_the_log_of_an_archive_stays_until_it_is_copied(
    directory, tmp_path, group
):
    archive = tmp_path / "archive"
    with Cluster(f"{directory}/source", count=1, settings=ONE_REPLICA) as source:
        run(source.start(), "kv", "put", "{one}a", "before")
        catch_up(source, archive)
        if group == "data":
            run(source, "kv", "put", "{one}a", "between")
        else:
            run(source, "token", "create", "shop", "--grant", "reader")
        between = moment(source)
        # A backup takes snapshots, so a new replica does not receive the log before them.
        assert run(source, "backup", str(tmp_path / "all.qb")).returncode == 0
        begin_to_replace_the_only_node(source)
        # The archiver must also find the log through the node that lacks it.
        done = run(
            types.SimpleNamespace(nodes={2: source.nodes[2]}),
            "backup",
            "follow",
            str(archive),
            "--once",
        )
        assert done.returncode == 0 and b"base" not in done.stdout, done
        wait_until(lambda: is_first_node_removed(source))
        source.forget(1)
        assert "base" not in catch_up(source, archive)
    assert restored(f"{directory}/between", archive, "--at", between)["default"] == {
        "{one}a": ("between" if group == "data" else "before", True)
    }


@pytest.mark.parametrize("end", ["forget", "force"])
def test_the_operator_can_end_the_wait_of_a_removal_for_an_archive(directory, tmp_path, end):
    with Cluster(directory, count=1, settings=ONE_REPLICA) as source:
        name = catch_up(source.start(), tmp_path / "archive").split("the name ")[1].split()[0]
        run(source, "kv", "put", "{one}a", "between")
        assert run(source, "backup", str(tmp_path / "all.qb")).returncode == 0
        begin_to_replace_the_only_node(source)
        assert f"quorate backup forget {name}" in unwrapped(run(source, "cluster", "status").stdout)
        if end == "forget":
            run(source, "backup", "forget", name)
        else:
            run(source, "cluster", "delete-node", "1", "--force")
        wait_until(lambda: is_first_node_removed(source))
        source.forget(1)
        source.wait_healthy()


def test_a_removal_does_not_wait_for_log_that_was_dropped(directory, tmp_path):
    settings = {**ONE_REPLICA, "storage.backup_log_max": "3MiB"}
    with Cluster(directory, count=1, settings=settings) as source:
        catch_up(source.start(), tmp_path / "archive")
        catch_up(source, tmp_path / "archive")  # gets past the snapshots of the base backup
        overwrite_through_snapshots(source, 12)
        wait_until(lambda: metric(source.nodes[1], "quorate_backup_log_drops_total") > 0)
        wait_until(source.join(2).ready)
        wait_until(lambda: run(source, "cluster", "delete-node", "1").returncode == 0)
        wait_until(lambda: is_first_node_removed(source))


def test_a_removal_does_not_wait_if_a_node_that_stays_has_the_log(source, tmp_path):
    catch_up(source, tmp_path / "archive")
    with http_to(source) as http:
        first_writes(http)
    for node in source.running():  # a backup takes snapshots on the node that serves it
        run(types.SimpleNamespace(nodes={0: node}), "backup", str(tmp_path / f"{node.number}.qb"))
    source.join(4)
    wait_until(lambda: any(group["leader"] == 4 for group in source.nodes[2].status(30)["groups"]))
    wait_until(lambda: run(source, "cluster", "delete-node", "1").returncode == 0)
    wait_until(lambda: is_first_node_removed(source))
    source.forget(1)
    assert "base" not in catch_up(source, tmp_path / "archive")


@pytest.mark.parametrize("writes_since", [0, 30])
def test_an_archive_detects_that_its_cluster_has_lost_writes(directory, tmp_path, writes_since):
    archive = tmp_path / "archive"
    with Cluster(f"{directory}/source", count=1) as source:
        node = source.start().nodes[1]
        catch_up(source, archive)
        assert node.stop() == 0
        shutil.copytree(node.data, tmp_path / "copy")
        with http_to(source.start()) as http:
            for _ in range(5):
                write(http, "PUT", "/v1/kv/a", content=b"lost")
        catch_up(source, archive)
        assert node.stop() == 0
        shutil.rmtree(node.data)
        shutil.copytree(tmp_path / "copy", node.data)
        with http_to(source.start()) as http:
            for _ in range(writes_since):  # these writes and the archive's reports reuse indexes
                write(http, "PUT", "/v1/kv/a", content=b"other")
                write(http, "PUT", "/cluster/backup/archives/other", json={"indexes": []})
        done = run(source, "backup", "follow", str(archive), "--once")
        assert done.returncode == 1 and b"has lost writes" in done.stderr, done
        assert restored(f"{directory}/target", archive)["default"] == contents(source)


def test_an_archive_removes_data_older_than_its_retention_period(source, directory, tmp_path):
    archive, moments = tmp_path / "archive", []
    with http_to(source) as http:
        for number in range(8):
            catch_up(source, archive, "--keep", "5s", "--base-every", "1s")
            write(http, "PUT", "/v1/kv/a", content=str(number))
            moments.append(moment(source))
            time.sleep(1)  # so that the next run takes a new base backup
    # This time is within the retention period, although it is older than the newest base backup.
    kept = restored(f"{directory}/kept", archive, "--at", moments[-2])
    assert kept["default"] == {"a": ("6", True)}
    refused = run(source, "restore", str(archive), "--at", moments[0], "--force")
    assert refused.returncode == 1 and b"begins" in refused.stderr, refused


def test_retention_keeps_an_older_base_backup_if_the_newest_is_damaged(source, directory, tmp_path):
    archive = tmp_path / "archive"
    value = os.urandom(500_000).hex()  # so that the damage is in data, which a start does not read
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/a", content=value)
    for _ in range(2):
        catch_up(source, archive, "--base-every", "1s")
        time.sleep(1.1)
    newest = max(archive.glob("base-*"))
    damaged = bytearray(newest.read_bytes())
    damaged[len(damaged) // 2] ^= 1
    newest.write_bytes(damaged)
    assert "damaged" in catch_up(source, archive, "--keep", "1s")
    assert restored(f"{directory}/target", archive)["default"]["a"] == (value, True)


def test_the_largest_values_are_archived(source, directory, tmp_path):
    archive = tmp_path / "archive"
    values = [os.urandom(8 * 1024 * 1024) for _ in range(3)]
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/%7Bone%7Da", content=b"small")
        catch_up(source, archive)
        for value in values[:2]:
            write(http, "PUT", "/v1/kv/%7Bone%7Dbig", content=value)
        between = moment(source)
        write(http, "PUT", "/v1/kv/%7Bone%7Dbig", content=values[2])
        assert "gap" not in catch_up(source, archive)
    assert run(source, "backup", "verify", str(archive)).returncode == 0
    with Cluster(f"{directory}/between", count=1) as target:
        target.start()
        done = run(target, "restore", str(archive), "--at", between)
        assert done.returncode == 0, done.stderr
        with http_to(target) as http:
            assert http.get("/v1/kv/%7Bone%7Dbig").content == values[1]


@pytest.fixture
def small_disk(tmp_path):
    """An 8 MB tmpfs. Mounting it requires root."""
    place = tmp_path / "small"
    place.mkdir()
    if (
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", "size=8M", "tmpfs", str(place)],
            stderr=subprocess.DEVNULL,
            check=False,
        ).returncode
        != 0
    ):
        pytest.skip("unsupported here: this user cannot mount a file system")
    yield place
    subprocess.run(["umount", str(place)], check=True)


def wait_for_word(archiver, word):
    for line in archiver.stdout:
        if line.startswith(word):
            return
    raise AssertionError(f"the archiver ended without saying {word}")


def test_an_archive_has_no_gap_while_the_disk_of_its_cluster_is_nearly_full(directory, small_disk):
    with Cluster(
        f"{directory}/source",
        count=1,
        data={1: small_disk / "data"},
        settings={"storage.segment_bytes": "1MiB"},
    ) as source:
        node = source.start().nodes[1]
        archiver = follow(source, f"{directory}/archive")
        try:
            wait_for_word(archiver, b"base")
            with http_to(source) as http:
                write(http, "PUT", "/v1/kv/key", content=b"0")
                (small_disk / "filler").write_bytes(
                    bytes(shutil.disk_usage(small_disk).free - (1 << 20))
                )
                wait_until(lambda: "nearly full" in node.log_text())
                end = time.monotonic() + 5  # the node compacts its log every second
                while time.monotonic() < end:
                    write(http, "PUT", "/v1/kv/key", content=b"1")
                    time.sleep(0.005)
            wait_until_archived(source, f"{directory}/archive", moment(source))
        finally:
            archiver.send_signal(signal.SIGTERM)
            said = archiver.communicate()[0]
        assert b"gap" not in said


def test_an_archive_has_no_hole_where_its_disk_was_full(source, directory, small_disk):
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/before", content=b"1")
        archiver = follow(source, small_disk)
        try:
            wait_for_word(archiver, b"base")
            filler = small_disk / "filler"
            with pytest.raises(OSError), filler.open("wb", buffering=0) as file:
                while True:
                    file.write(bytes(4096))
            for number in range(3):
                write(http, "PUT", f"/v1/kv/during{number}", content=b"x" * 20_000)
            wait_for_word(archiver, b"waiting")
            filler.unlink()
            write(http, "PUT", "/v1/kv/after", content=b"2")
            at = moment(source)
            expected = state(source)
            wait_for_word(archiver, b"following")
            # No other archiver fetches the changes that this one failed to write.
            wait_until_archived(source, small_disk, at)
        finally:
            archiver.send_signal(signal.SIGTERM)
            archiver.wait()
    verified = run(source, "backup", "verify", str(small_disk))
    assert verified.returncode == 0, verified.stderr
    assert restored(f"{directory}/target", small_disk, "--at", at) == expected


def test_entries_are_fetched_again_after_a_failed_sync(source, directory, tmp_path):
    archive = tmp_path / "archive"
    place = types.SimpleNamespace(directory=tmp_path, environment={})
    machine = Machine(place, build(tmp_path))
    with http_to(source) as http:
        archiver = follow(source, archive, environment=place.environment)
        try:
            wait_for_word(archiver, b"base")
            wait_until_archived(source, archive, moment(source))
            machine.make_syncs_fail()
            last = max(archive.glob("log-*"))
            durable = last.stat().st_size
            write(http, "PUT", "/v1/kv/during", content=b"1")
            wait_for_word(archiver, b"waiting")
            changed = archive.stat().st_mtime_ns
            wait_until(lambda: archive.stat().st_mtime_ns > changed)  # it has tried a new file
            os.truncate(last, durable)  # simulates a power failure: only synced data is left
            machine.make_syncs_fail(False)
            wait_for_word(archiver, b"following")
            write(http, "PUT", "/v1/kv/after", content=b"2")
            at = moment(source)
            expected = state(source)
            wait_until_archived(source, archive, at)
        finally:
            archiver.send_signal(signal.SIGTERM)
            archiver.wait()
    assert restored(f"{directory}/target", archive, "--at", at) == expected


def test_damage_is_reported_and_fails_the_restores_that_it_affects(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/a", content=b"1")
        catch_up(source, archive)
        write(http, "PUT", "/v1/kv/a", content=b"2")
        early = moment(source)
        catch_up(source, archive)
        write(http, "PUT", "/v1/kv/a", content=b"3")
        catch_up(source, archive)
    *_, middle, last = sorted(archive.glob("log-*.ql"))
    whole = middle.read_bytes()
    half = len(whole) // 2
    for content in (whole[:half] + bytes([whole[half] ^ 1]) + whole[half + 1 :], whole[:half]):
        middle.write_bytes(content)
        for words in (
            ["restore", "--force", "--at", early],
            ["restore", "--force"],
            ["backup", "verify"],
        ):
            refused = run(source, *words, str(archive))
            assert refused.returncode == 1 and middle.name.encode() in refused.stderr, refused
    middle.write_bytes(whole)
    assert run(source, "backup", "verify", str(archive)).returncode == 0
    whole = last.read_bytes()
    third = whole[: len(whole) // 3]
    for content in (third, third.ljust(len(whole), b"\0"), None):
        last.write_bytes(content) if content else last.unlink()
        for words in (["backup", "verify"], ["restore", "--force"]):
            refused = run(source, *words, str(archive))
            assert refused.returncode == 1 and b"has a gap" in refused.stderr, refused
    assert restored(f"{directory}/early", archive, "--at", early)["default"] == {"a": ("2", True)}
    assert b"Starting a new base" in run(source, "backup", "follow", str(archive), "--once").stdout
    assert restored(f"{directory}/again", archive)["default"] == {"a": ("3", True)}


def test_an_archive_refuses_a_second_archiver_and_a_second_cluster(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        first_writes(http)
    archiver = follow(source, archive)
    try:
        wait_until(lambda: list(archive.glob("base-*.qb")))
        second = run(source, "backup", "follow", str(archive), "--once")
        assert second.returncode == 1 and b"another archiver" in second.stderr
    finally:
        archiver.send_signal(signal.SIGTERM)
        assert archiver.wait(timeout=60) == 0
    with Cluster(f"{directory}/other", count=1) as other:
        other.start()
        wrong = run(other, "backup", "follow", str(archive), "--once")
        assert wrong.returncode == 1 and b"is the archive of another cluster" in wrong.stderr, wrong


def test_a_restore_can_preserve_the_remaining_ttls(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/lasts", content=b"1")
        catch_up(source, archive)
        write(http, "PUT", "/v1/kv/ends?ttl=4s", content=b"1")
        at = moment(source)
        catch_up(source, archive)
        wait_until(lambda: http.get("/v1/kv/ends").status_code == 404)
        catch_up(source, archive)
    kept = restored(f"{directory}/kept", archive, "--at", at)["default"]
    assert kept == {"lasts": ("1", True)}
    with Cluster(f"{directory}/shifted", count=1) as target:
        target.start()
        done = run(target, "restore", str(archive), "--at", at, "--shift-ttls", "--json")
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout)["stored"] == 2


def test_an_archive_without_its_end_marker_needs_a_restore_point(source, directory, tmp_path):
    run(source, "kv", "put", "a", "1")
    catch_up(source, tmp_path)
    at = moment(source)
    catch_up(source, tmp_path)
    (tmp_path / "archived").unlink()
    for words in ["backup", "verify"], ["restore", "--force"]:
        refused = run(source, *words, str(tmp_path))
        assert refused.returncode == 1 and b"'archived' is missing" in refused.stderr, refused
    assert restored(f"{directory}/named", tmp_path, "--at", at)["default"] == {"a": ("1", True)}
    assert run(source, "backup", "follow", str(tmp_path), "--once").returncode == 1
    catch_up(source, tmp_path)
    assert restored(f"{directory}/newest", tmp_path)["default"] == {"a": ("1", True)}


def test_a_lost_archive_tail_is_reported_until_the_next_base_backup(source, directory, tmp_path):
    run(source, "kv", "put", "a", "1")
    catch_up(source, tmp_path)
    (tmp_path / "archived").unlink()
    # Directories with the temporary names of the next base backups make the archiver fail after it
    # has written a new file `archived`, as if it had been killed during the base backup.
    obstacles = [tmp_path / f"base-{number:08}.qb.part" / "obstacle" for number in range(2, 20)]
    for obstacle in obstacles:
        obstacle.mkdir(parents=True)
    failed = run(source, "backup", "follow", str(tmp_path), "--once")
    assert failed.returncode != 0 and b"base-" in failed.stderr, failed
    assert (tmp_path / "archived").exists() and len(list(tmp_path.glob("base-*.qb"))) == 1
    for words in ["backup", "verify"], ["restore", "--force"]:
        refused = run(source, *words, str(tmp_path))
        assert refused.returncode == 1 and b"has a gap" in refused.stderr, refused
    for obstacle in obstacles:
        os.removedirs(obstacle)
    catch_up(source, tmp_path)
    assert restored(f"{directory}/newest", tmp_path)["default"] == {"a": ("1", True)}
