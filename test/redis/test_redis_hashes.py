# SPDX-License-Identifier: Apache-2.0
"""Sends the same commands to a cluster and to Redis with redis-py, and compares the responses.
Covers hashes, and unusual arguments of other commands."""

import random
import shutil
import subprocess
import time
from contextlib import nullcontext

import pytest
import redis

from cluster import STEADY, Cluster, free_port

WRONG = "WRONGTYPE"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("hashes") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


@pytest.fixture(scope="module")
def redis_port(tmp_path_factory):
    # redis-check-rdb is the same binary as the server, and argv[0] selects the mode. Debian's
    # redis-tools has it, so we need not install redis-server, which would start a service.
    program = shutil.which("redis-check-rdb")
    port = free_port()
    words = [
        "redis-server",
        "--port",
        str(port),
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--dir",
        str(tmp_path_factory.mktemp("redis")),
    ]
    with subprocess.Popen(words, executable=program, stdout=subprocess.DEVNULL) as server:
        with redis.Redis(port=port) as client:
            end = time.monotonic() + 60
            while True:
                try:
                    client.ping()
                    break
                except redis.ConnectionError:
                    assert time.monotonic() < end and server.poll() is None, "redis-server is gone"
                    time.sleep(0.05)
        yield port
        server.terminate()


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def pair(cluster, redis_port, request):
    """Clients of Quorate (at a node that leads only some keys) and of Redis, both flushed."""
    options = {"protocol": request.param, "socket_timeout": 20}
    with (
        redis.Redis(port=cluster.nodes[2].resp, **options) as ours,
        redis.Redis(port=redis_port, **options) as theirs,
    ):
        ours.flushall()
        theirs.flushall()
        yield ours, theirs


def said(client, words):
    try:
        return client.execute_command(*words)
    except redis.ResponseError as error:
        return f"{type(error).__name__}: {error}"


def same(pair, *lines):
    begun = time.monotonic()
    for line in lines:
        words = line.split(" ") if isinstance(line, str) else line
        ours, theirs = (said(client, words) for client in pair)
        # TTL is rounded to seconds, so two consecutive calls can differ when they straddle a
        # rounding boundary.
        if words[0] == "TTL" and min(ours, theirs) > 0:
            assert abs(ours - theirs) <= int(time.monotonic() - begun + 0.5), words
        else:
            assert ours == theirs, words


def test_every_command_answers_as_redis_does(pair):
    same(
        pair,
        "HSET h a 1 b 2",
        "HSET h b 3 c 4 c 5",
        "HSET h a",
        "HSET h a 1 b",
        "HMSET h d 5 e 6",
        "HMSET h d",
        "HSETNX h a 9",
        "HSETNX h f 7",
        "HGET h a",
        "HGET h x",
        "HGET none a",
        "HMGET h a x b",
        "HMGET none a",
        "HGETALL h",
        "HGETALL none",
        "HKEYS h",
        "HVALS h",
        "HLEN h",
        "HLEN none",
        "HEXISTS h a",
        "HEXISTS h x",
        "HSTRLEN h c",
        "HSTRLEN h x",
        "HSTRLEN none x",
        "HSCAN h 0",
        "HSCAN h 0 MATCH [ab]",
        "HSCAN h 0 MATCH x* COUNT 5",
        "HSCAN h 0 COUNT 0",
        "HSCAN h 0 MATCH",
        "HSCAN h x",
        "HSCAN none 0",
        "HRANDFIELD none",
        "HRANDFIELD none 2",
        "HRANDFIELD h 0",
        "HRANDFIELD h 100",
        "HRANDFIELD h 100 WITHVALUES",
        "HRANDFIELD h 1 VALUES",
        "HRANDFIELD h x",
        "HDEL h a x b",
        "HDEL h a",
        "HDEL none a",
        "HGETALL h",
        "TYPE h",
        "OBJECT ENCODING h",
        "EXISTS h",
        "HDEL h c d e f",
        "EXISTS h",
        "TYPE h",
        ["HSET", "h", "", "", b"\x00\xff", b"\r\n"],
        "HGETALL h",
    )


UNUSUAL_COMMANDS = (
    "SET k v",
    "SET k",
    "SET k v EX abc",
    "SET k v EX 0",
    "SET k v EX 10 PX 10",
    "SET k v KEEPTTL EX 10",
    "SET k v NX XX",
    "SET k v BAD",
    "SET k v EX 9223372036854775807",
    "SET k w XX GET",
    "SET none w XX GET",
    "SETEX k 0 v",
    "SETEX k x v",
    "PSETEX k 0 v",
    "GETEX k EX 0",
    "GETEX k PERSIST EX 10",
    "GETEX k BAD",
    "MSET a 1 b",
    "MSETNX y",
    "SET n 10",
    "INCRBY n 05",
    "INCRBY n +5",
    "INCRBY n -0",
    "INCRBY n 9223372036854775808",
    "DECRBY n -9223372036854775808",
    "INCRBY n 9223372036854775807",
    ["SET", "m", " 5"],
    "INCR m",
    "SET m 00",
    "INCR m",
    "INCRBYFLOAT n 1e3",
    "INCRBYFLOAT n abc",
    "APPEND p abcdef",
    "GETRANGE p -3 -1",
    "GETRANGE p 5 1",
    "GETRANGE p -1 -5",
    "GETRANGE p -100 100",
    "SETRANGE p -1 x",
    "SETRANGE p 10 z",
    "GET p",
    "SETRANGE none 5 ",
    "SETRANGE p 536870912 x",
    "EXPIRE k 100 NX XX",
    "EXPIRE k 100 GT LT",
    "EXPIRE k 100 BAD",
    "EXPIRE k 100",
    "EXPIRE k 50 GT",
    "EXPIRE k 200 GT",
    "EXPIRE k 300 LT",
    "TTL k",
    "EXPIRE none 10",
    "EXPIRE k 9223372036854775807",
    "PEXPIREAT k -9223372036854775808",
    "EXISTS k",
    "SET k v",
    "EXPIRE k -9223372036854775808",
    "EXISTS k",
    "RENAME none k",
    "COPY k k",
    "COPY k c DB x",
    "SCAN x",
    "SCAN 0 COUNT 0",
    "SCAN 0 COUNT x",
    "SCAN 0 BAD x",
    "MEMORY USAGE k SAMPLES -1",
    "OBJECT ENCODING k",
    "OBJECT BAD k",
    "NOSUCH a b",
    "nosuch " + "a" * 130 + " b",
    "CONFIG BAD",
    "CONFIG SET nosuch 1",
    "WAIT x 0",
    "CLIENT KILL ID x",
    "SELECT x",
    "PING a b",
    "FLUSHALL BAD",
)


def test_unusual_arguments_get_the_same_replies_as_in_redis(pair):
    same(pair, *UNUSUAL_COMMANDS)


def test_numeric_fields_behave_as_in_redis(pair):
    same(
        pair,
        "HINCRBY n f 5",
        "HINCRBY n f -7",
        "HINCRBY n f x",
        "HINCRBY n f 1.5",
        "HINCRBY n f 9223372036854775808",
        "HSET n g 9223372036854775807 t text e",
        "HSET n g 9223372036854775807 t text",
        "HINCRBY n g 1",
        "HINCRBY n t 1",
        "HINCRBYFLOAT n d 10.5",
        "HINCRBYFLOAT n d -0.5",
        "HINCRBYFLOAT n d 0.25",
        "HINCRBYFLOAT n t 1",
        "HINCRBYFLOAT n d x",
        "HINCRBYFLOAT n f 1",
        "HGETALL n",
    )


def test_keys_of_another_type_are_refused_and_left_unchanged(pair):
    same(
        pair,
        "SET s text",
        "HSET s a 1",
        "HSETNX s a 1",
        "HGET s a",
        "HMGET s a",
        "HGETALL s",
        "HKEYS s",
        "HVALS s",
        "HLEN s",
        "HEXISTS s a",
        "HSTRLEN s a",
        "HDEL s a",
        "HINCRBY s a 1",
        "HINCRBYFLOAT s a 1",
        "HSCAN s 0",
        "HRANDFIELD s",
        "HRANDFIELD s 2",
        "GET s",
        "HSET h a 1",
        "GET h",
        "GETSET h x",
        "SET h x GET",
        "SET h x XX GET",
        "SET h x NX GET",
        "SETNX h x",
        "GETDEL h",
        "GETEX h EX 5",
        "STRLEN h",
        "GETRANGE h 0 1",
        "SETRANGE h 0 x",
        "APPEND h x",
        "INCR h",
        "DECRBY h 2",
        "INCRBYFLOAT h 1",
        "MGET h",
        "TTL h",
        "HGETALL h",
        "SET h x",
        "TYPE h",
        "HGET h a",
    )
    assert WRONG in said(pair[0], ["HGET", "h", "a"])


def test_generic_key_commands_work_on_a_hash(pair):
    same(
        pair,
        "HSET {t}h a 1 b 2",
        "TYPE {t}h",
        "EXPIRE {t}h 100",
        "TTL {t}h",
        "HSET {t}h c 3",
        "TTL {t}h",
        "PERSIST {t}h",
        "TTL {t}h",
        "COPY {t}h {t}i",
        "RENAME {t}h {t}j",
        "RENAMENX {t}j {t}i",
        "HGETALL {t}i",
        "HGETALL {t}j",
        "EXISTS {t}h {t}i {t}j",
        "SCAN 0 COUNT 1000 MATCH {t}i TYPE hash",
        "DEL {t}i {t}j",
        "DBSIZE",
    )
    ours = pair[0]
    ours.hset("h", "a", 1)
    ours.set("s", 1)
    assert list(ours.scan_iter(count=1000, _type="hash")) == [b"h"]
    assert list(ours.scan_iter(count=1000, _type="string")) == [b"s"]
    ours.pexpire("h", 1)
    time.sleep(0.1)
    assert ours.hgetall("h") == {} and ours.exists("h") == 0


def test_hash_commands_work_in_transactions(pair):
    for client in pair:
        with client.pipeline(transaction=True) as pipe:
            pipe.watch("t")
            pipe.multi()
            pipe.hset("t", mapping={"a": 1, "b": 2}).hget("t", "a").hincrby("t", "a", 4)
            pipe.hgetall("t").hdel("t", "b").hlen("t").hscan("t").hexists("t", "b")
            assert pipe.execute() == [
                2,
                b"1",
                5,
                {b"a": b"5", b"b": b"2"},
                1,
                1,
                (0, {b"a": b"5"}),
                False,
            ]
        with client.pipeline(transaction=True) as pipe:
            pipe.watch("t")
            client.hset("t", "a", "changed")
            pipe.multi()
            pipe.hset("t", "a", "never")
            with pytest.raises(redis.WatchError):
                pipe.execute()
        assert client.hget("t", "a") == b"changed"


@pytest.mark.parametrize(
    "change, stands",
    ((["EXPIRE", "k", 100], False), (["PERSIST", "k"], True), (["GETEX", "k", "EX", 9], False)),
)
def test_a_new_expiry_time_counts_as_a_change_of_a_watched_key(pair, change, stands):
    for client in pair:
        client.set("k", 1)
        with client.pipeline(transaction=True) as pipe:
            pipe.watch("k")
            client.execute_command(*change)
            pipe.multi()
            pipe.get("k")
            with nullcontext() if stands else pytest.raises(redis.WatchError):
                assert pipe.execute() == [b"1"]


def test_several_keys_are_set_together_inside_a_transaction(pair):
    for client in pair:
        with client.pipeline(transaction=True) as pipe:
            pipe.msetnx({"{t}a": 1, "{t}b": 2}).msetnx({"{t}c": 3, "{t}b": 4})
            pipe.mget("{t}a", "{t}b", "{t}c").msetnx({"{t}c": 5})
            assert pipe.execute() == [True, False, [b"1", b"2", None], True]


def test_random_changes_leave_the_same_hashes_as_in_redis(pair):
    chance = random.Random(5)
    for _ in range(400):
        key, field = f"h{chance.randrange(4)}", f"f{chance.randrange(12)}"
        same(
            pair,
            chance.choice(
                [
                    ["HSET", key, field, chance.randrange(100)],
                    ["HDEL", key, field],
                    ["HINCRBY", key, field, chance.randrange(-5, 5)],
                    ["HGET", key, field],
                    ["HSETNX", key, field, "7"],
                    ["HGETALL", key],
                    ["HLEN", key],
                ]
            ),
        )


def test_hrandfield_and_hscan_return_existing_fields(pair):
    ours = pair[0]
    fields = {f"f{n}".encode(): str(n).encode() for n in range(50)}
    ours.hset("h", mapping=fields)
    assert ours.hrandfield("h") in fields
    some = ours.hrandfield("h", 20)
    assert len(set(some)) == 20 and set(some) <= set(fields)
    assert len(ours.hrandfield("h", -120)) == 120
    assert len({tuple(ours.hrandfield("h", 5)) for _ in range(20)}) > 1
    assert dict(ours.hscan_iter("h")) == fields


def test_a_counter_in_a_hash_loses_nothing_to_races(cluster):
    clients = [redis.Redis(port=node.resp, socket_timeout=20) for node in cluster.running()]
    clients[0].delete("race")
    pipes = [client.pipeline(transaction=False) for client in clients]
    for pipe in pipes:
        for _ in range(200):
            pipe.hincrby("race", "n", 1)
    answers = sorted(value for pipe in pipes for value in pipe.execute())
    assert answers == list(range(1, 1 + 200 * len(clients)))
    told = cluster.nodes[1].client().get("/v1/kv/race").json()
    assert told["type"] == "hash" and told["elements"] == [
        {"field": "n", "value": str(200 * len(clients))}
    ]
