# SPDX-License-Identifier: Apache-2.0
"""A copy follows its source in each direction: from Redis, to Redis, and between keyspaces."""

import contextlib
import random
import re
import shlex
import shutil
import signal
import subprocess
import time

import pytest

from backups import run
from cluster import BINARY, STEADY, Cluster, free_port
from guide import blocks
from redis_data import FAR, LIBRARY, assert_same, every_kind, everything, send, writing
from redis_random import real_redis
from redis_servers import RedisProcess, redis_8_8, valkey_9_1
from waiting import wait_until
from workers import nodes_of

DIRECTIONS = pytest.mark.parametrize("direction", ["import", "export"])


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    settings = {**STEADY, "cluster.partitions": 1}
    with Cluster(tmp_path_factory.mktemp("following") / "cluster", settings=settings) as made:
        yield made.start()


@pytest.fixture
def ours(shared):
    send(shared.nodes[1].resp, "FLUSHALL", "FUNCTION FLUSH")
    return shared


@contextlib.contextmanager
def following(cluster, *words):
    """Yields the process once its first copy is complete."""
    with subprocess.Popen(
        [BINARY, *words, "--node", nodes_of(cluster)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            said = []
            assert any(
                "Stop the writers" in line or said.append(line) for line in process.stdout
            ), said
            yield process
        finally:
            process.kill()


def finish(process, code=0):
    process.send_signal(signal.SIGTERM)
    said = process.stdout.read()
    assert process.wait() == code and ("both sides are the same" in said) == (code == 0), said
    return said


def ends(direction, ours_port, other_port):
    """Returns the ports of the source and the target, and the words of the command."""
    ports = (other_port, ours_port) if direction == "import" else (ours_port, other_port)
    return *ports, ("kv", direction, f"redis://127.0.0.1:{other_port}", "--follow")


def catch_up(source, target, first=()):
    """Waits for a whole round of copying that has begun after this call."""
    for _ in range(2):
        value = send(source, *first, "INCR marker")[-1]
        wait_until(lambda value=value: send(target, "GET marker") == [b"%d" % value])


def busy_step(n):
    return [
        ("INCR", "{w}count"),
        ("RPUSH", "{w}list", n),
        ("LTRIM", "{w}list", -50, -1),
        ("XADD", "{w}log", "MAXLEN", 700, "*", "n", n),
        ("XREADGROUP", "GROUP", "g", n % 3, "COUNT", 1, "STREAMS", "{w}log", ">"),
    ]


BUSY_STREAM = [*[("XADD", "{w}log", "*", "n", 0)] * 600, "XGROUP CREATE {w}log g 0"]


def export_under_writes(ours, port):
    source = ours.nodes[2].resp
    send(source, *every_kind(), "SELECT 0", *BUSY_STREAM)
    with contextlib.ExitStack() as writers:
        writers.enter_context(writing(source, busy_step))
        with following(ours, *ends("export", source, port)[2]) as process:
            assert re.search(
                r"\d.* behind; the final pause would now take about \d", process.stdout.readline()
            )
            writers.close()
            send(
                source,
                "DEL many:7",
                "SELECT 6",
                "SET late 1",
                "FUNCTION FLUSH",
                ("FUNCTION", "LOAD", LIBRARY.replace("shop", "late")),
            )
            finish(process)
    assert_same(everything(port), everything(source))


def test_an_export_follows_a_keyspace_into_redis_and_reports_its_lag(ours, tmp_path):
    with real_redis(tmp_path) as new:
        export_under_writes(ours, new)


@pytest.mark.skipif(not shutil.which("micromamba"), reason="it needs micromamba to fetch them")
@pytest.mark.parametrize("program", [valkey_9_1, pytest.param(redis_8_8, marks=pytest.mark.soak)])
def test_an_export_follows_a_keyspace_into_a_newer_server(ours, tmp_path, program):
    server = RedisProcess(tmp_path, ['save ""'], program=program())
    try:
        send(ours.nodes[1].resp, "HSET ttls a 1 b 2", f"HPEXPIREAT ttls {FAR} FIELDS 1 b")
        export_under_writes(ours, server.resp)
        assert send(server.resp, "HPEXPIRETIME ttls FIELDS 2 a b") == [[-1, FAR]]
    finally:
        server.kill()


def test_an_export_overwrites_only_on_request_and_refuses_what_it_cannot_do(ours, tmp_path):
    send(ours.nodes[1].resp, "SET a ours", "SELECT 5", "SET b ours")
    with (
        real_redis(tmp_path) as new,
        real_redis(tmp_path, "--databases", "2") as small,
        real_redis(
            tmp_path, "--cluster-enabled", "yes", "--cluster-port", str(free_port())
        ) as shard,
    ):
        send(new, "MSET a theirs extra 1")
        for port, flags, error in (
            (new, [], b"the key a of database 0 of Redis exists"),
            (new, ["--follow"], b"use --mirror"),
            (new, ["--prefix", "a"], b"--prefix"),
            (new, ["--force"], b"'extra': it exists only in Redis"),
            (small, [], b"Redis has no database 5"),
            (shard, [], b"Redis Cluster"),
            (ours.nodes[2].resp, ["--mirror"], b"refers to the target"),
        ):
            done = run(ours, "kv", "export", f"redis://127.0.0.1:{port}", *flags)
            assert done.returncode != 0 and error in done.stderr, done
        assert b"requires an export to redis" in run(ours, "kv", "export", "--follow").stderr
        assert run(ours, "kv", "export", f"redis://127.0.0.1:{new}", "--mirror").returncode == 0
        assert_same(everything(new), everything(ours.nodes[1].resp))
        done = run(ours, "kv", "export", f"redis://127.0.0.1:{small}/1", "--keyspace", "db5")
        assert done.returncode == 0 and send(small, "DBSIZE", "SELECT 1", "KEYS *")[::2] == [
            0,
            [b"b"],
        ], done


@DIRECTIONS
def test_a_change_in_the_target_is_a_difference(ours, tmp_path, direction):
    with real_redis(tmp_path) as other:
        source, target, words = ends(direction, ours.nodes[1].resp, other)
        send(source, "MSET kept 1 changed 1")
        with following(ours, *words) as process:
            send(target, "SET changed 2", "SELECT 4", "SET added 1")
            said = finish(process, code=1)
    assert "'changed'" in said and "'added'" in said and "'kept'" not in said, said


def test_the_verdict_counts_each_key_once(ours, tmp_path):
    with real_redis(tmp_path) as old:
        source, target, words = ends("import", ours.nodes[1].resp, old)
        send(source, "MSET kept 1 gone 1")
        send(target, "SET extra 1")
        with following(ours, *words, "--mirror", "--force") as process:
            catch_up(source, target, ["DEL gone", "INCR kept"])
            assert "ok, 2 keys copied, 1 deleted;" in finish(process)


def entries(key, count, text="a"):
    return [f"XADD {key} {n}-1 f {text if n == count // 2 else 'a'}" for n in range(1, count + 1)]


def xadd_calls(port):
    found = re.search(rb"cmdstat_xadd:calls=(\d+)", send(port, "INFO commandstats")[0])
    return int(found[1])


@DIRECTIONS
def test_only_the_changes_of_a_stream_are_copied_again(ours, tmp_path, direction):
    with real_redis(tmp_path) as other:
        source, target, words = ends(direction, ours.nodes[1].resp, other)
        send(
            source,
            *entries("s", 1_500),
            "XGROUP CREATE s g 0",
            "XGROUP CREATE s old 0",
            "XREADGROUP GROUP g ada COUNT 9 STREAMS s >",
            "XDEL s 2-1",
        )

        def version_of_copy():
            """Changes if the stream is copied whole."""
            if direction == "export":
                return xadd_calls(target) // 1_000
            return ours.nodes[1].client().get("/v1/kv/s?limit=1").json()["created"]

        with following(ours, *words) as process:
            before = version_of_copy()
            for commands in (
                ["XADD s 2000-1 f new", "XTRIM s MINID 5", f"PEXPIREAT s {FAR}"],
                ["XDEL s 20-1 1400-1", "XADD s 2001-1 f new", "XDEL s 2001-1"],
                ["XREADGROUP GROUP g bob COUNT 3 STREAMS s >", "XDEL s 11-1"],
            ):
                send(source, "MULTI", *commands, "EXEC")
                catch_up(source, target)
            send(
                source,
                "PERSIST s",
                "XACK s g 1-1 6-1",
                "XCLAIM s g eve 0 10-1",
                "XGROUP DELCONSUMER s g bob",
                "XGROUP DESTROY s old",
                "XGROUP CREATE s new $",
            )
            finish(process)
        assert version_of_copy() == before
        assert_same(everything(target), everything(source))


@DIRECTIONS
@pytest.mark.parametrize(
    "commands",
    [
        ["DEL s", *entries("s", 200, "other")],
        ["RENAME spare s"],
        ["XTRIM s MAXLEN 0", "XSETID s 0-0 ENTRIESADDED 0", *entries("s", 200, "other")],
        [
            "XADD s 300-1 f a",
            "XGROUP CREATE s g 200-1",
            "XREADGROUP GROUP g c STREAMS s >",
            "XDEL s 300-1",
        ],
        [
            f"PEXPIREAT s {FAR}",
            "XGROUP CREATE s g 0",
            "XDEL s 199-1 200-1",
            "XSETID s 200-1 MAXDELETEDID 0-1",
            "XSETID s 198-1 ENTRIESADDED 198",
            "XADD s 199-1 f other",
            "XADD s 200-1 f a",
        ],
    ],
    ids=["deleted", "renamed", "emptied", "pending", "rewound"],
)
def test_a_stream_is_copied_whole_if_its_changes_do_not_suffice(
    ours, tmp_path, direction, commands
):
    with real_redis(tmp_path) as other:
        source, target, words = ends(direction, ours.nodes[1].resp, other)
        send(source, *entries("s", 200), *entries("spare", 200, "other"))
        with following(ours, *words) as process:
            send(source, "MULTI", *commands, "EXEC")
            finish(process)
        assert_same(everything(target), everything(source))
        assert (send(source, "PEXPIRETIME s") == [FAR]) == (str(FAR) in commands[0])


@DIRECTIONS
def test_an_xsetid_of_an_earlier_round_cannot_hide_an_entry(ours, tmp_path, direction):
    with real_redis(tmp_path) as other:
        source, target, words = ends(direction, ours.nodes[1].resp, other)
        send(source, *entries("s", 200), "XSETID s 1000-0")
        with following(ours, *words) as process:
            send(source, "XSETID s 200-1")
            catch_up(source, target)
            catch_up(source, target)
            send(source, "MULTI", "XADD s 500-1 f a", "XADD s 1001-1 f a", "XDEL s 5-1", "EXEC")
            finish(process)
        assert_same(everything(target), everything(source))


@DIRECTIONS
def test_the_final_pause_writes_only_the_streams_that_differ(ours, tmp_path, direction):
    def count_writes():
        if direction == "export":
            return re.search(rb"rdb_changes_since_last_save:(\d+)", send(target, "INFO")[0])[1]
        return ours.nodes[1].client().get("/v1/keyspaces/default/changes").json()["revision"]

    with real_redis(tmp_path) as other:
        source, target, words = ends(direction, ours.nodes[1].resp, other)
        for key in (f"s{number}" for number in range(30)):
            send(
                source,
                *entries(key, 120 if key == "s0" else 4),
                f"XGROUP CREATE {key} g 0",
                f"XGROUP CREATE {key} idle $",
                f"XREADGROUP GROUP g ada COUNT 2 STREAMS {key} >",
            )
        with following(ours, *words) as process:
            before = count_writes()
            finish(process)
        assert count_writes() == before
        with following(ours, *words, "--mirror") as process:
            send(
                source,
                "XACK s0 g 1-1",
                "XACK s1 g 2-1",
                "XCLAIM s2 g eve 0 1-1",
                "XCLAIM s3 g ada 0 1-1 IDLE 3600000 JUSTID",
                "XGROUP SETID s4 g 3-1",
                "XGROUP CREATECONSUMER s5 idle bob",
                "XGROUP DESTROY s6 idle",
                "XSETID s7 9-9",
                "XREADGROUP GROUP g ada STREAMS s8 0",
            )
            finish(process)
        assert_same(everything(target), everything(source))
        assert send(target, "XPENDING s3 g IDLE 3000000 - + 9") != [[]]


@pytest.mark.soak
@DIRECTIONS
def test_random_changes_of_a_stream_arrive(ours, tmp_path, direction):
    seed = random.getrandbits(32)
    chance = random.Random(seed)

    def step(n):
        some, name = f"{chance.randrange(1, 600 + n)}-1", chance.choice("abc")
        return [
            ("XADD", "s", f"{600 + n}-1", "f", n),
            chance.choice(
                [
                    ("XDEL", "s", some),
                    ("XTRIM", "s", "MAXLEN", 500),
                    ("XACK", "s", "g", some),
                    ("XREADGROUP", "GROUP", "g", name, "COUNT", 9, "STREAMS", "s", ">"),
                    ("XCLAIM", "s", "g", name, 0, some),
                    ("XGROUP", "CREATECONSUMER", "s", "g", n % 9),
                    ("XGROUP", "DELCONSUMER", "s", "g", chance.choice([name, *range(9)])),
                ]
            ),
        ]

    with real_redis(tmp_path) as other:
        source, target, words = ends(direction, ours.nodes[1].resp, other)
        for _ in range(10):
            send(source, "FLUSHALL", *entries("s", 600), "XGROUP CREATE s g 0")
            with contextlib.ExitStack() as writers:
                writers.enter_context(writing(source, step))
                with following(ours, *words, "--mirror") as process:
                    process.stdout.readline()
                    writers.close()
                    finish(process)
            assert everything(target) == everything(source), seed


@pytest.mark.parametrize(
    "flags, uses_url",
    [
        pytest.param([], False, marks=pytest.mark.soak),
        (["--partitions", "3"], False),
        pytest.param(["--partitions", "3"], True, marks=pytest.mark.soak),
    ],
)
def test_the_guide_gives_a_keyspace_in_use_more_partitions(ours, flags, uses_url):
    create, copy = (
        shlex.split(line, comments=True)[1:]
        for line in blocks("text", "redis-moving")[-1].splitlines()
    )
    port, old, new = ours.nodes[3].resp, ("KV.USE", "shop"), ("KV.USE", "shop2")
    for name in ("shop", "shop2"):
        run(ours, "keyspace", "delete", name)
    assert run(ours, "keyspace", "create", "shop", *flags).returncode == 0
    send(port, old, *every_kind(), "SELECT 0", *BUSY_STREAM, "SET foo 1", "SET bar 2")
    assert run(ours, *create).returncode == 0
    with contextlib.ExitStack() as writers:
        writers.enter_context(writing(port, busy_step, first=old))
        with following(ours, *copy, *[f"redis://127.0.0.1:{port}"] * uses_url) as process:
            send(port, old, "DEL foo", "SELECT 7", "MSET {a}late 1 {a}later 2")
            writers.close()
            finish(process)
    for db in (0, 3, 7, 15):
        ids = [("KV.USE", f"{name}:db{db}" if db else name) for name in ("shop", "shop2")]
        assert_same(everything(port, first=ids[1]), everything(port, first=ids[0]))
    with pytest.raises(Exception, match="hash to the same slot"):
        send(port, new, "MGET foo bar")


def test_mirroring_one_database_of_a_keyspace_leaves_the_other_databases_alone(ours):
    send(ours.nodes[1].resp, "SELECT 3", "SET a 1")
    assert run(ours, "kv", "import", "--source-keyspace", "db3", "--mirror").returncode == 0
    assert list(everything(ours.nodes[1].resp)) == [(0, b"a"), (3, b"a")]


def test_an_export_of_a_volatile_keyspace_starts_again_when_it_is_emptied(ours, tmp_path):
    assert run(ours, "keyspace", "create", "pages", "--volatile", "--group", "4").returncode == 0
    port, first = ours.nodes[1].resp, ("KV.USE", "pages")
    send(port, first, "SET lost 1")
    with (
        real_redis(tmp_path) as new,
        following(ours, *ends("export", port, new)[2], "--keyspace", "pages") as process,
    ):
        catch_up(port, new, [first])
        successor = ours.followers(4)[0]
        assert run(ours, "cluster", "transfer", "4", str(successor.number)).returncode == 0
        wait_until(lambda: ours.leader(4) is successor)
        assert "copying everything again" in finish(process)
        assert send(new, "DBSIZE") == [0]


def test_data_moves_in_and_out_again_although_leaders_are_killed(ours, tmp_path):
    def move(direction, other):
        leader = ours.leader()
        source, _, words = ends(direction, ours.followers()[0].resp, other)
        with contextlib.ExitStack() as writers:
            writers.enter_context(writing(source, busy_step))
            with following(ours, *words) as process:
                leader.kill()
                count = int(send(source, "GET {w}count")[0])
                wait_until(lambda: int(send(source, "GET {w}count")[0]) > count + 50)
                writers.close()
                finish(process)
        leader.start()
        ours.wait_healthy()

    with real_redis(tmp_path) as old, real_redis(tmp_path) as new:
        send(old, *BUSY_STREAM, "SET {w}count 0")
        move("import", old)
        assert_same(everything(ours.nodes[1].resp), everything(old))
        move("export", new)
        assert_same(everything(new), everything(ours.nodes[1].resp))


# 267,000 keys in 270 MB. ARGV[1] is random text.
FILL_SHOP = """
local function text(size)
  local at = math.random(#ARGV[1] - size)
  return ARGV[1]:sub(at, at + size - 1)
end
for n = 1, 200000 do redis.call('SET', 'session:' .. n, text(500), 'EX', 86400) end
for n = 1, 45000 do redis.call('HSET', 'user:' .. n, 'mail', text(20), 'visits', n) end
for n = 1, 10000 do
  redis.call('HEXPIRE', 'user:' .. n, 86400, 'FIELDS', 1, 'mail')
  redis.call('SADD', 'tags:' .. n, text(4), text(4), text(4), text(4))
  redis.call('RPUSH', 'recent:' .. n, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10)
end
for n = 1, 100000 do redis.call('RPUSH', 'jobs', text(200)) end
for n = 1, 300000 do
  redis.call('ZADD', 'scores', math.random(1000000), 'player:' .. n)
  redis.call('XADD', 'events', n .. '-1', 'user', n, 'data', text(100))
end
redis.call('XGROUP', 'CREATE', 'events', 'billing', 0)
redis.call('XREADGROUP', 'GROUP', 'billing', 'ada', 'COUNT', 1000, 'STREAMS', 'events', '>')
redis.call('SELECT', 1)
for n = 1, 2000 do redis.call('SET', 'page:' .. n, text(30000), 'EX', 86400) end
"""


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("micromamba"), reason="it needs micromamba to fetch Redis")
@pytest.mark.parametrize("busy", ["stream", "sorted_set"])
def test_the_final_pause_is_a_small_share_of_the_first_copy(directory, tmp_path, busy):
    """Run it with -s for the figures. A busy sorted set is copied whole, so it has no bound."""

    def step(n):
        return [
            ("INCR", "steps"),
            ("SET", f"session:{n * 7919 % 220_000}", n, "PXAT", FAR),
            ("HINCRBY", f"user:{n * 7919 % 45_000}", "visits", 1),
            ("XADD", "events", f"{300_000 + n}-1", "user", n),
            *[("ZINCRBY", "scores", 1, f"player:{n}")] * (busy == "sorted_set"),
        ]

    def move(direction, other):
        """Returns the share, and the writer's steps."""
        source, _, words = ends(direction, cluster.nodes[1].resp, other)
        before = int(send(source, "GET steps")[0] or 0)
        with contextlib.ExitStack() as writers:
            writers.enter_context(writing(source, lambda n: step(before + n)))
            begun = time.monotonic()
            with following(cluster, *words) as process:
                first_copy = time.monotonic() - begun
                assert "behind" in process.stdout.readline()
                writers.close()
                stopped = time.monotonic()
                finish(process)
                pause = time.monotonic() - stopped
        print(
            f"\n{direction}, busy {busy}: first copy {first_copy:.1f} s, pause {pause:.2f} s, "
            f"share {pause / first_copy:.3f}"
        )
        return pause / first_copy, range(before + 1, int(send(source, "GET steps")[0]) + 1)

    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(
            Cluster(directory, settings={**STEADY, "cluster.partitions": 1})
        ).start()
        old, new = (
            RedisProcess(tmp_path, ['save ""', "enable-debug-command yes"], program=redis_8_8())
            for _ in range(2)
        )
        stack.callback(old.kill)
        stack.callback(new.kill)
        send(old.resp, ("EVAL", FILL_SHOP, 0, random.Random(1).randbytes(1 << 20).hex()))
        print(re.search(rb"used_memory_human:\S+", send(old.resp, "INFO memory")[0])[0].decode())
        share_in, _ = move("import", old.resp)
        share_out, steps = move("export", new.resp)
        send(old.resp, *(command for n in steps for command in step(n)))
        assert send(new.resp, "DEBUG DIGEST") == send(old.resp, "DEBUG DIGEST")
    assert busy == "sorted_set" or max(share_in, share_out) <= 0.1
