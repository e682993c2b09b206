# SPDX-License-Identifier: Apache-2.0
"""Common patterns of Redis programs work for a client that is connected to a follower."""

import concurrent.futures
import re

import pytest
import redis

from cluster import STEADY, Cluster
from waiting import wait_until

DELETE_BY_PATTERN = """
local cursor, deleted = '0', 0
repeat
  local page = redis.call('scan', cursor, 'match', ARGV[1], 'count', 1000)
  cursor = page[1]
  if #page[2] > 0 then deleted = deleted + redis.call('unlink', unpack(page[2])) end
until cursor == '0'
return deleted"""
# The cursor passes through a Lua number, as in many scripts.
ONE_PAGE = "return redis.call('scan', tostring(tonumber(ARGV[1])), 'count', 7)"


def connect(node, **options):
    return redis.Redis(port=node.resp, socket_timeout=120, protocol=2, **options)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    settings = {**STEADY, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("followers"), settings=settings) as cluster:
        yield cluster.start().wait_settled(120)


@pytest.fixture
def client(nodes):
    with connect(nodes.followers()[0]) as made:
        made.flushall()
        yield made


def last_index(cluster):
    return next(
        group["applied"] for group in cluster.leader().status(30)["groups"] if group["id"] == 1
    )


def test_pipelined_subscriptions_share_log_entries_and_miss_no_message(nodes, client):
    before, subscriber = last_index(nodes), client.connection_pool.make_connection()
    commands = [("SUBSCRIBE", f"room:{number}") for number in range(500)]
    commands += [("UNSUBSCRIBE", "room:0"), ("SUBSCRIBE", "room:0"), ("UNSUBSCRIBE", "room:1")]
    subscriber.send_packed_command([b"".join(subscriber.pack_commands(commands))])
    counts = [subscriber.read_response()[2] for _ in range(503)]
    assert counts == [*range(1, 501), 499, 500, 499]
    assert last_index(nodes) - before < 50
    publisher = connect(nodes.followers()[1])
    assert [publisher.publish(f"room:{number}", "hi") for number in (0, 1, 499)] == [1, 0, 1]
    assert [subscriber.read_response()[1] for _ in range(2)] == [b"room:0", b"room:499"]
    subscriber.disconnect()


def test_a_script_deletes_keys_page_by_page(client):
    client.mset({f"{kind}:{number}": 1 for kind in ("page", "user") for number in range(10_000)})
    assert client.eval(DELETE_BY_PATTERN, 0, "*ge:*1") == 1_000
    assert client.eval(DELETE_BY_PATTERN, 0, "page:*") == 9_000
    assert client.dbsize() == 10_000


def test_the_cursor_of_a_script_works_in_later_scripts_or_is_refused(nodes, client):
    client.mset({f"key:{number}": 1 for number in range(30)})
    cursor, keys = client.eval(ONE_PAGE, 0, 0)
    first_cursor = cursor
    while cursor != b"0":
        client.delete(*keys[-7:])
        cursor, page = connect(nodes.followers()[1]).eval(ONE_PAGE, 0, cursor)
        keys += page
    assert sorted(keys) == sorted(b"key:%d" % number for number in range(30))
    for call in (
        lambda: client.eval(ONE_PAGE, 0, 12345),
        lambda: client.scan(int(first_cursor)),
        lambda: connect(nodes.leader(), db=1).eval(ONE_PAGE, 0, first_cursor),
        lambda: client.pipeline().set("a", 1).scan(int(first_cursor)).execute(),
    ):
        with pytest.raises(redis.ResponseError, match="invalid cursor"):
            call()


@pytest.mark.parametrize("position", [">", "0"])
def test_a_backlog_in_one_stream_does_not_starve_the_next(client, position):
    for stream, count in ("bulk", 20), ("urgent", 1):
        client.xgroup_create(stream, "group", 0, mkstream=True)
        for _ in range(count):
            client.xadd(stream, {"value": "x" * 1_000_000})
        while position == "0" and client.xreadgroup("group", "reader", {stream: ">"}):
            pass
    page = dict(client.xreadgroup("group", "reader", {"bulk": position, "urgent": position}))
    assert (len(page[b"bulk"]), len(page[b"urgent"])) == (13, 1)


def test_the_error_for_draining_a_large_list_names_a_remedy_that_works(client):
    for _ in range(2):
        client.rpush("jobs", *["x" * 1_000_000] * 8)
    with pytest.raises(redis.ResponseError, match="more than 15 MiB.*LPOP with a count"):
        client.pipeline().lrange("jobs", 0, -1).delete("jobs").execute()
    assert [len(client.lpop("jobs", 1_000)) for _ in range(2)] == [14, 2]


def test_wait_counts_the_followers_that_have_a_write(nodes, client):
    client.set("key", 1)
    assert (client.wait(2, 0), client.wait(5, 0)) == (2, 2)
    wait_until(lambda: client.info("replication")["connected_slaves"] == 2)
    paused = nodes.followers()[1]
    paused.pause()
    try:
        client.set("key", 2)
        assert client.wait(2, 100) == 1
        assert client.pipeline().wait(2, 0).execute() == [1], "WAIT must not wait inside MULTI"
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(client.execute_command, "WAITAOF", 1, 2, 0)
            wait_until(lambda: client.info("clients")["blocked_clients"] == 1)
            paused.resume()
            assert waiting.result() == [1, 2]
    finally:
        paused.resume()


def test_tools_find_what_redis_reports(nodes, client):
    run_ids = {str(connect(node).info("server")["run_id"]) for node in nodes.running()}
    assert len(run_ids) == 3 and all(re.fullmatch("(?!0{8})[0-9a-f]{40}", id) for id in run_ids)
    assert "redis_git_sha1" in client.info("server")
    assert client.command_getkeys("EVAL", "return 1", 0) == []
    assert client.command_getkeysandflags("SORT", "a", "STORE", "b") == [
        [b"a", [b"RO", b"access"]],
        [b"b", [b"OW", b"update"]],
    ]
    client.config_set("slowlog-log-slower-than", 0)
    client.ping()
    assert client.slowlog_get(1)[0]["command"] == b"PING"
    client.config_set("slowlog-log-slower-than", 10_000)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        client.client_pause(120_000, all=False)
        writing = pool.submit(client.set, "key", 1)
        wait_until(lambda: client.info("clients")["blocked_clients"] == 1)
        client.client_unpause()
        assert writing.result()
