# SPDX-License-Identifier: Apache-2.0
"""The continuous archive restores any point in time, even if nodes or archivers are killed."""
import json
import os
import signal
import subprocess
import time
import types

import pytest

from cluster import BINARY, STEADY, Cluster
from machine import Machine, build
from test_backup import contents, http_to, nodes_of, run


def follow(cluster, directory, *flags, environment=None):
    """Starts an archiver that runs until it is killed."""
    return subprocess.Popen(
        [BINARY, "backup", "follow", str(directory), *flags, "--node", nodes_of(cluster)],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env={**os.environ, **(environment or {})})


def catch_up(cluster, directory, *flags):
    done = run(cluster, "backup", "follow", str(directory), "--once", *flags)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.decode()


def wait_for(look, seconds=60):
    end = time.monotonic() + seconds
    while not look():
        assert time.monotonic() < end, "it did not come"
        time.sleep(0.05)


def write(http, method, path, **more):
    """Retries until the write gets a response, since a leader may be failing."""
    headers = {"Idempotency-Key": os.urandom(8).hex()}
    end = time.monotonic() + 60
    while True:
        answer = http.request(method, path, headers=headers, **more)
        if answer.status_code == 200:
            return answer.json()
        assert answer.json()["error"]["retry"] != "no", answer.text
        assert time.monotonic() < end, answer.text
        time.sleep(0.05)


def group_time(http, group):
    """Returns the time of the group's leader and its revision, which `--at` refers to."""
    told = http.post("/v1/kv:trail", json={"group": group, "after": 0, "limit": 1})
    if told.status_code == 200:
        return told.json()["at_ms"], told.json()["revision"]
    page = http.post("/v1/kv:dump", json={"group": group}).json()
    return page["at_ms"], page["revision"]


def moment(cluster):
    """Returns a time after all acknowledged writes and before all later ones, and a cursor."""
    with http_to(cluster) as http:
        groups = len(http.get("/cluster/status").json()["groups"]) - 1
        told = [group_time(http, group) for group in range(1, groups + 1)]
        at_ms = max(at for at, _ in told)
        wait_for(lambda: all(group_time(http, group)[0] > at_ms for group in range(1, groups + 1)))
    cursor = ",".join(f"{n + 1}:{revision}" for n, (_, revision) in enumerate(told))
    return f"@{at_ms // 1000}.{at_ms % 1000:03}", cursor


def restored(directory, archive, *flags):
    """Restores into a new cluster, and returns the contents of both keyspaces and the indexes."""
    with Cluster(directory, count=1) as target:
        target.start()
        done = run(target, "restore", str(archive), *flags)
        assert done.returncode == 0, done.stderr
        indexes = json.loads(run(target, "kv", "indexes", "--json").stdout)["indexes"]
        has_orders = run(target, "keyspace", "status", "orders").returncode == 0
        return {"default": contents(target),
                "orders": contents(target, "orders") if has_orders else None,
                "indexes": sorted((i["index"], i["field"], i["unique"]) for i in indexes)}


def state(cluster):
    indexes = json.loads(run(cluster, "kv", "indexes", "--json").stdout)["indexes"]
    has_orders = run(cluster, "keyspace", "status", "orders").returncode == 0
    return {"default": contents(cluster),
            "orders": contents(cluster, "orders") if has_orders else None,
            "indexes": sorted((i["index"], i["field"], i["unique"]) for i in indexes)}


@pytest.fixture
def source(directory):
    with Cluster(directory + "/source", settings=STEADY) as made:
        yield made.start()


def wait_until_archived(cluster, archive, at):
    """An archiver is still running, so the archive may end in the middle of a change."""
    def is_there():
        said = run(cluster, "backup", "verify", str(archive), "--json").stdout.splitlines()
        return said and json.loads(said[-1])["to_ms"] >= float(at[1:]) * 1000
    wait_for(is_there)


def first_writes(http):
    items = [{"key": f"k{n}", "value": f"{{\"n\":{n}}}"} for n in range(2_000)]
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


def test_every_moment_is_restored_though_archiver_and_leader_are_killed(source, directory,
                                                                       tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        first_writes(http)
        archiver = follow(source, archive)
        try:
            wait_for(lambda: list(archive.glob("base-*.qb")))
            moments = [(*moment(source), state(source))]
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
            moments.append((*moment(source), state(source)))
            last_writes(later)
            moments.append((*moment(source), state(source)))
            archiver.send_signal(signal.SIGKILL)
            archiver.wait()
            later.close()
        catch_up(source, archive)
    assert run(source, "backup", "verify", str(archive)).returncode == 0
    assert len({json.dumps(each, sort_keys=True) for *_, each in moments}) == 3
    for number, (at, cursor, expected) in enumerate(moments):
        for flag in (at, cursor):
            found = restored(f"{directory}/target{number}", archive, "--at", flag)
            assert found == expected, (number, flag)
    assert restored(f"{directory}/newest", archive) == moments[-1][2]


def test_one_keyspace_alone_comes_back_by_its_revision(source, directory, tmp_path):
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
                wrong = run(source, "restore", str(archive), "--at", f"{number}:1",
                            "--keyspace", "orders")
                assert wrong.returncode in (1, 2), wrong
                break
        refused = run(source, "restore", str(archive), "--at", f"{group}:{revision}",
                      "--keyspace", "orders")
        assert refused.returncode == 1 and b"not empty" in refused.stderr
        write(http, "DELETE", "/v1/keyspaces/orders")
        done = run(source, "restore", str(archive), "--at", f"{group}:{revision}",
                   "--keyspace", "orders")
        assert done.returncode == 0, done.stderr
        assert contents(source, "orders") == {"a": ("2", True)}


def test_an_archiver_that_fell_behind_begins_a_new_base_and_says_so(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/%7Bone%7Da", content=b"before")
        catch_up(source, archive)
        before, _ = moment(source)
        catch_up(source, archive)
        for _ in range(20):  # in one group, and more than its history holds
            write(http, "PUT", "/v1/kv/%7Bone%7Dbig", content=os.urandom(2_000_000))
        write(http, "PUT", "/v1/kv/%7Bone%7Da", content=b"between")
        between, _ = moment(source)
        write(http, "DELETE", "/v1/kv/%7Bone%7Dbig")
        said = catch_up(source, archive)
        assert "behind" in said and "new base" in said
        after, _ = moment(source)
        catch_up(source, archive)
    verified = run(source, "backup", "verify", str(archive))
    assert verified.returncode == 1 and b"up to" in verified.stderr
    assert restored(f"{directory}/before", archive, "--at", before)["default"] == {
        "{one}a": ("before", True)}
    assert restored(f"{directory}/after", archive, "--at", after)["default"] == {
        "{one}a": ("between", True)}
    refused = run(source, "restore", str(archive), "--at", between, "--force")
    assert refused.returncode == 1, refused
    assert b"are missing" in refused.stderr or b"up to" in refused.stderr


def test_an_archive_keeps_its_period_and_removes_what_is_older(source, directory, tmp_path):
    archive, moments = tmp_path / "archive", []
    with http_to(source) as http:
        for number in range(8):
            catch_up(source, archive, "--keep", "5s", "--base-every", "1s")
            write(http, "PUT", "/v1/kv/a", content=str(number))
            moments.append(moment(source)[0])
            time.sleep(1)  # so that the next run takes a new base backup
    # This time is within the retention period, although it is older than the newest base backup.
    kept = restored(f"{directory}/kept", archive, "--at", moments[-2])
    assert kept["default"] == {"a": ("6", True)}
    refused = run(source, "restore", str(archive), "--at", moments[0], "--force")
    assert refused.returncode == 1 and b"begins" in refused.stderr, refused


def test_great_values_make_no_hole(source, directory, tmp_path):
    """Each write exceeds the 4 MiB of history that a group keeps for smaller changes."""
    archive = tmp_path / "archive"
    values = [os.urandom(8 * 1024 * 1024) for _ in range(3)]
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/%7Bone%7Da", content=b"small")
        catch_up(source, archive)
        for value in values[:2]:
            write(http, "PUT", "/v1/kv/%7Bone%7Dbig", content=value)
        between, _ = moment(source)
        write(http, "PUT", "/v1/kv/%7Bone%7Dbig", content=values[2])
        assert "behind" not in catch_up(source, archive)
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
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8M", "tmpfs", str(place)],
                      stderr=subprocess.DEVNULL, check=False).returncode != 0:
        pytest.skip("this user cannot mount a file system")
    yield place
    subprocess.run(["umount", str(place)], check=True)


def wait_for_word(archiver, word):
    for line in archiver.stdout:
        if line.startswith(word):
            return
    raise AssertionError(f"the archiver ended without saying {word}")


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
            at, _ = moment(source)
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


def test_what_a_failed_sync_may_have_lost_is_asked_for_again(source, directory, tmp_path):
    archive = tmp_path / "archive"
    place = types.SimpleNamespace(directory=tmp_path, environment={})
    machine = Machine(place, build(tmp_path))
    with http_to(source) as http:
        archiver = follow(source, archive, environment=place.environment)
        try:
            wait_for_word(archiver, b"base")
            time.sleep(1.5)  # its first changes are synced
            machine.make_syncs_fail()
            last = max(archive.glob("changes-*"))
            durable = last.stat().st_size
            write(http, "PUT", "/v1/kv/during", content=b"1")
            wait_for_word(archiver, b"waiting")
            time.sleep(1.5)  # the archiver has read the sizes of its files
            os.truncate(last, durable)  # simulates a power failure: only synced data is left
            machine.make_syncs_fail(False)
            wait_for_word(archiver, b"following")
            write(http, "PUT", "/v1/kv/after", content=b"2")
            at, _ = moment(source)
            expected = state(source)
            wait_until_archived(source, archive, at)
        finally:
            archiver.send_signal(signal.SIGTERM)
            archiver.wait()
    assert restored(f"{directory}/target", archive, "--at", at) == expected


def test_damage_is_named_and_what_needs_it_is_not_restored(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/a", content=b"1")
        catch_up(source, archive)
        write(http, "PUT", "/v1/kv/a", content=b"2")
        early, _ = moment(source)
        catch_up(source, archive)
        write(http, "PUT", "/v1/kv/a", content=b"3")
        catch_up(source, archive)
    changes = sorted(archive.glob("changes-*.ql"))
    middle = next(path for path in changes if b'"value":"2"' in path.read_bytes())
    last = next(path for path in changes if b'"value":"3"' in path.read_bytes())
    whole = middle.read_bytes()
    for content in (whole.replace(b'"value":"2"', b'"value":"9"'), whole[:len(whole) // 2]):
        middle.write_bytes(content)
        for flags in (["--at", early], []):
            refused = run(source, "restore", str(archive), "--force", *flags)
            assert refused.returncode == 1, refused
            assert middle.name.encode() in refused.stderr, refused.stderr
        verified = run(source, "backup", "verify", str(archive))
        assert verified.returncode == 1 and middle.name.encode() in verified.stderr
    middle.write_bytes(whole)
    assert run(source, "backup", "verify", str(archive)).returncode == 0
    whole = last.read_bytes()
    third = whole[:len(whole) // 3]
    for content in (third, third.ljust(len(whole), b"\0"), None):
        last.write_bytes(content) if content else last.unlink()
        for words in (["backup", "verify"], ["restore", "--force"]):
            refused = run(source, *words, str(archive))
            assert refused.returncode == 1 and b"are missing" in refused.stderr, refused
    assert restored(f"{directory}/early", archive, "--at", early)["default"] == {"a": ("2", True)}
    middle.unlink()
    assert b"Starting a new base" in run(source, "backup", "follow", str(archive), "--once").stdout
    assert restored(f"{directory}/again", archive)["default"] == {"a": ("3", True)}


def test_two_archivers_do_not_share_a_directory_nor_two_clusters_an_archive(source, directory,
                                                                           tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        first_writes(http)
    archiver = follow(source, archive)
    try:
        wait_for(lambda: list(archive.glob("base-*.qb")))
        second = run(source, "backup", "follow", str(archive), "--once")
        assert second.returncode == 1 and b"another archiver" in second.stderr
    finally:
        archiver.send_signal(signal.SIGTERM)
        assert archiver.wait(timeout=60) == 0
    with Cluster(f"{directory}/other", count=1) as other:
        other.start()
        wrong = run(other, "backup", "follow", str(archive), "--once")
        assert wrong.returncode == 1 and b"is the archive of cluster" in wrong.stderr, wrong


def test_ends_may_be_as_far_away_as_they_were(source, directory, tmp_path):
    archive = tmp_path / "archive"
    with http_to(source) as http:
        write(http, "PUT", "/v1/kv/lasts", content=b"1")
        catch_up(source, archive)
        write(http, "PUT", "/v1/kv/ends?ttl=4s", content=b"1")
        at, _ = moment(source)
        catch_up(source, archive)
        wait_for(lambda: http.get("/v1/kv/ends").status_code == 404)
        catch_up(source, archive)
    kept = restored(f"{directory}/kept", archive, "--at", at)["default"]
    assert kept == {"lasts": ("1", True)}
    with Cluster(f"{directory}/shifted", count=1) as target:
        target.start()
        done = run(target, "restore", str(archive), "--at", at, "--shift-ends", "--json")
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout)["stored"] == 2


def test_a_lost_end_stays_visible_until_there_is_a_new_base(source, tmp_path):
    catch_up(source, tmp_path)
    (tmp_path / "archived").unlink()
    # Directories with the temporary names of the next bases end the archiver before it has one.
    obstacles = [tmp_path / f"base-{number:08}.qb.part" / "obstacle" for number in range(2, 9)]
    for obstacle in obstacles:
        obstacle.mkdir(parents=True)
    assert run(source, "backup", "follow", str(tmp_path), "--once").returncode != 0
    assert run(source, "backup", "verify", str(tmp_path)).returncode == 1
    for obstacle in obstacles:
        os.removedirs(obstacle)
    catch_up(source, tmp_path)
    assert run(source, "backup", "verify", str(tmp_path)).returncode == 0
