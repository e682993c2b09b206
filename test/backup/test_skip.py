# SPDX-License-Identifier: Apache-2.0
"""What happens to later writes and to archives if the operator skips an acknowledged command.
test/cluster/test_long_commands.py tests how a group halts and runs again."""
import pytest
import redis

from cluster import STEADY, Cluster
from test_archive import catch_up
from test_backup import run


@pytest.fixture
def single(directory, keep):
    with Cluster(directory, count=1, settings={**STEADY, "cluster.partitions": 1}) as made:
        yield made.start()
        keep(made)


def client_of(cluster):
    return redis.Redis(port=cluster.nodes[1].resp, socket_timeout=60)


def increment(cluster, key):
    return client_of(cluster).eval("return redis.call('incr', KEYS[1])", 1, key)


def write_to_skip(cluster):
    """Sends a write, and returns the name of the file that skips it."""
    assert client_of(cluster).mset({"skipped-1": 1, "skipped-2": 2, "skipped-3": 3})
    return f"skip-1-{cluster.nodes[1].status()['groups'][1]['last']}-0"


def restart(cluster, skip_file=None):
    node = cluster.nodes[1]
    node.kill()
    if skip_file:
        (node.data / skip_file).write_text("accept-loss\n")
    node.start()
    cluster.wait_healthy()


def restored_keys(directory, backup):
    with Cluster(directory, count=1) as target:
        done = run(target.start(), "restore", str(backup))
        assert done.returncode == 0, done.stderr
        client = client_of(target)
        return {key: client.get(key) for key in client.keys()}


def test_later_scripts_keep_their_writes_and_a_failed_condition_is_saved(single, directory):
    skip_file = write_to_skip(single)
    assert [increment(single, "counter") for _ in range(3)] == [1, 2, 3]
    client = client_of(single)
    revision = str(client.execute_command("KV.TXN THEN 3 set watched 1")[1])
    client.transaction(lambda both: (both.multi(), both.set("conditional", 1)), "watched")
    assert run(single, "kv", "del", "watched", "--if-modified", revision).returncode == 0
    restart(single, skip_file)
    assert sorted(client_of(single).keys()) == [b"counter", b"watched"]
    saved = [path.read_text() for path in single.nodes[1].data.glob("command-*.txt")]
    skipped, conditional, deletion = sorted((text.splitlines()[-1] for text in saved),
                                            key=lambda line: ("watched" in line, line))
    assert skipped == '"MSET" "skipped-1" "1" "skipped-2" "2" "skipped-3" "3"'
    assert conditional == '"SET" "conditional" "1"' and '"watched"' in deletion
    assert any('# has a condition on the key "watched"\n' in text for text in saved)
    clear = b"".join(redis.Connection().pack_command("CONFIG", "SET", "_skipped", ""))
    assert single.nodes[1].client().call("POST", "/v1/kv:commands", clear).status == 400
    # No revision is issued twice, or a stale condition could hold.
    assert client_of(single).execute_command("KV.TXN THEN 3 set new 1")[1] > int(revision) + 10
    assert run(single, "backup", f"{directory}/all.qb").returncode == 0
    assert restored_keys(f"{directory}/target", f"{directory}/all.qb")[b"counter"] == b"3"
    assert increment(single, "counter") == 4
    restart(single)
    assert increment(single, "counter") == 5


@pytest.mark.parametrize("archived", ["in the log", "in the base"])
def test_an_archive_with_the_skipped_command_gets_a_new_base(single, directory, tmp_path, archived):
    if archived == "in the log":
        catch_up(single, tmp_path)
    skip_file = write_to_skip(single)
    catch_up(single, tmp_path)
    restart(single, skip_file)
    assert increment(single, "counter") == 1
    gap = run(single, "backup", "follow", str(tmp_path), "--once")
    assert gap.returncode == 1 and b"a command was skipped" in gap.stdout + gap.stderr, gap
    assert increment(single, "counter") == 2
    catch_up(single, tmp_path)
    keys = restored_keys(f"{directory}/target", tmp_path)
    assert keys[b"counter"] == b"2" and sorted(keys) == sorted(client_of(single).keys())


def test_an_archive_that_ends_before_the_skipped_command_continues(single, directory, tmp_path):
    catch_up(single, tmp_path)
    skip_file = write_to_skip(single)
    assert increment(single, "counter") == 1
    restart(single, skip_file)
    assert increment(single, "counter") == 2
    catch_up(single, tmp_path)
    assert restored_keys(f"{directory}/target", tmp_path) == {b"counter": b"2"}
