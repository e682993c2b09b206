# SPDX-License-Identifier: Apache-2.0
"""Redis and a cluster get the same random commands; their replies, notifications and keys agree."""

import pathlib
import random
import re
import runpy
import shutil

import pytest

from cluster import Cluster
from redis_families_7_4 import FAMILIES as CHANGED
from redis_families_newer import FAMILIES as NEWER
from redis_random import (
    ONE_GROUP,
    Comparison,
    Connection,
    encoded,
    load_families,
    real_redis,
    run_all,
    version_at,
)
from redis_servers import connect, redis_7_0, redis_7_4, redis_8_8


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    """One node spills every value, one none, and one from a random size on."""
    directory = tmp_path_factory.mktemp("random")
    percents = random.sample([0, 1, 75], 3)
    print("storage.spill_memory_percent of each node:", percents)
    memory_limit = f"{random.randint(256, 1_024)}MiB"
    settings = {
        **ONE_GROUP,
        "memory.state_max": memory_limit,
        "storage.spill_memory_percent": lambda number: percents[number - 1],
    }
    with Cluster(directory / "nodes", settings=settings) as cluster, real_redis(directory) as port:
        yield cluster.start().nodes[2].resp, port
        cluster.wait_healthy()  # also compares the replicas


@pytest.fixture(scope="module")
def ports_7_0(ports, tmp_path_factory):
    if version_at(ports[1])[:2] == (7, 0):
        yield ports
        return
    if not shutil.which("micromamba"):
        pytest.skip("Redis 7.0 cannot be fetched without micromamba")
    with real_redis(tmp_path_factory.mktemp("redis"), program=redis_7_0()) as port:
        yield ports[0], port


@pytest.mark.parametrize("family", [*load_families((7, 0))[0], "all"])
def test_random_commands_agree_with_redis(ports_7_0, family, rounds):
    """CI runs one round of each family, which is about a thousand commands."""
    names = None if family == "all" else [family]
    Comparison(ports_7_0, random.getrandbits(32), names).run(rounds(50_000))


@pytest.fixture(scope="module")
def ports_7_4(ports, tmp_path_factory):
    if not shutil.which("micromamba"):
        pytest.skip("Redis 7.4 cannot be fetched without micromamba")
    with real_redis(tmp_path_factory.mktemp("redis"), program=redis_7_4()) as port:
        yield ports[0], port


@pytest.mark.parametrize("family", CHANGED)
def test_commands_changed_since_redis_7_0_agree_with_redis_7_4(ports_7_4, family, rounds):
    Comparison(ports_7_4, random.getrandbits(32), [family]).run(rounds(50_000, 3_000))


@pytest.mark.parametrize("protocol", [2, 3])
def test_prices_and_times_have_the_digits_of_redis_7_4(ports_7_4, protocol):
    chance = random.Random(1)
    numbers = [
        *(str(chance.randrange(-(10**7), 10**7) / 100) for _ in range(150)),
        *(str(round(1799490000 + chance.random() * 1000, 3)) for _ in range(150)),
        *(f"{digits}e{power}" for digits in ("1", "-25", "12345678") for power in range(-16, 15)),
        *"0 1e19 4611686018427387904 12345678901230000000 1e308 5e-324 inf -inf".split(),
    ]
    script = (
        "local number = tonumber(ARGV[1]) redis.call('set', 'k', number) "
        "return {redis.call('get', 'k'), redis.call('zscore', 'z', ARGV[1]), {double = number}, "
        "tostring(number), number < 1e300 and number > -1e300 and cjson.encode(number)}"
    )
    commands = [f"HELLO {protocol}".split(), ["FLUSHALL"]]
    for number in numbers:
        commands += [["ZINCRBY", "z", number, number], ["EVAL", script, "0", number]]
    commands += map(
        str.split, ["ZRANGE z 0 -1 WITHSCORES", "ZUNION 1 z WITHSCORES", "ZPOPMAX z 1000"]
    )
    commands.append(["EVAL", "return redis.call('incrby', 'zero', -tonumber('0'))", "0"])
    commands = [[word.encode() for word in words] for words in commands]
    ours, theirs = (run_all(port, commands)[1:] for port in ports_7_4)
    for words, our_reply, their_reply in zip(commands[1:], ours, theirs, strict=True):
        assert our_reply == their_reply, words


def large_collection(chance, key, command, element):
    """The sizes are around the limits of the compact forms and of a batch of rows."""
    size, padding = chance.choice((100, 129, 257, 600, 1_500)), "x" * chance.choice((0, 0, 300))
    elements = (
        element.format(member=f"m{number}{padding}", score=number % 50)
        for number in chance.sample(range(2_000), size)
    )
    return f"DEL {key}", f"{command} {key} {' '.join(elements)}"


def bulk_commands(chance):
    def span(size):
        return "{} {}".format(*sorted(chance.choices(range(size), k=2)))

    for key in "ab":
        yield from large_collection(chance, f"s{key}", "SADD", "{member}")
        yield from large_collection(chance, f"z{key}", "ZADD", "{score} {member}")
    for name in ("UNION", "INTER", "DIFF"):
        yield from (
            f"S{name}STORE s sa sb",
            "SORT s ALPHA",
            f"Z{name} 2 za zb WITHSCORES",
            f"Z{name}STORE z 3 za zb sa",
            "ZRANGE z 0 -1 WITHSCORES",
        )
    for change in (
        f"ZREMRANGEBYRANK z {span(600)}",
        f"ZREMRANGEBYSCORE z {span(50)}",
        f"ZRANGESTORE z z {span(600)} REV",
    ):
        # ZRANGE reads the rows by score, and ZUNION those by member.
        yield from ("COPY za z REPLACE", change, "ZRANGE z 0 -1", "ZUNION 1 z WITHSCORES")
    yield from large_collection(chance, "la", "RPUSH", "{member} {score}")
    for change in ("LLEN l", "LREM l 0 7", "LPUSH l a b c"):
        yield from (
            "COPY la l REPLACE",
            change,
            f"LTRIM l {span(chance.choice((4, 1_200)))}",
            "LRANGE l 0 -1",
            "LINDEX l 70",
        )
    yield from ("DEL x", "XGROUP CREATE x g 0 MKSTREAM")
    yield from (f"XADD x {number} field {number}" for number in range(1, 600))
    for consumer in "abca":
        yield f"XREADGROUP GROUP g {consumer} COUNT {chance.choice((9, 270))} STREAMS x >"
    for change in (
        "XGROUP DELCONSUMER x g a",
        f"XTRIM x MINID {chance.randrange(400)}",
        f"XTRIM x MAXLEN {chance.randrange(200)}",
        "XGROUP DELCONSUMER x g b",
        "XGROUP DESTROY x g",
        "XGROUP CREATE x g 0",
    ):
        yield from (change, "XLEN x", "XRANGE x - +", "XPENDING x g")


def test_bulk_changes_of_large_collections_agree_with_redis_7_4(ports_7_4, rounds):
    comparison = Comparison(ports_7_4, random.getrandbits(32), with_events=False)
    with comparison.servers[0].socket, comparison.servers[1].socket:
        for _ in range(rounds(200, 10)):
            comparison.send_lines(*bulk_commands(comparison.chance))


def test_every_command_has_a_case_in_the_benchmark(ports):
    bench = runpy.run_path(pathlib.Path(__file__).parents[2] / "bench/kv/command_cases.py")
    client = connect(ports[0])
    commands = bench["data_commands"](client) | bench["other_commands"](client)
    assert {"GET", "FLUSHDB", "XINFO STREAM", "SUBSCRIBE", "EXEC", "CLIENT ID"} < commands
    assert bench["commands_without_a_case"](commands | {"XNEW"}) == ["XNEW"]


def counters(server):
    """Returns and resets the hits, the misses, and the calls and failures of each command."""
    info = server.ask("INFO stats commandstats")
    server.ask("CONFIG RESETSTAT")
    calls = re.findall(rb"cmdstat_(?!info|config)(\S+):calls=(\d+),\S*failed_calls=(\d+)", info)
    return re.findall(rb"keyspace_(?:hits|misses):\d+", info), sorted(calls)


def test_info_counters_match_redis_7_4_after_each_command(ports_7_4):
    script = (
        "eval",
        "redis.call('getex', 'a') redis.pcall('lpop', 'a') redis.call('get', 'b') "
        "redis.call('object', 'encoding', 'a') redis.call('get', 'a')",
        "0",
    )
    lines = """set a 1; getex a; getex b; getset a 2; set a 3 get; set c 1; copy a c replace
        getdel c; bitop and c a b; bitfield a get u1 0; bitfield c set u1 0 1; memory usage a
        sadd s 1 2; sunionstore t s b; sort s by w* store l; sort_ro s get w*; object encoding s
        sinterstore t s b
        zadd z 1 x; zunion 2 z s; zinterstore y 2 z b; zrangestore y z 0 1; pfmerge p b
        geoadd g 1 1 x; georadius g 1 1 1 km store y; xadd x 1 f v; xgroup create x g 0
        xreadgroup group g c streams x >; xclaim x g d 0 1; xautoclaim x g c 0 0; xack x g 1"""
    comparison = Comparison(ports_7_4, 0, with_events=False)
    ours, theirs = comparison.servers
    with ours.socket, theirs.socket:
        counters(ours), counters(theirs)
        for words in [*map(str.split, re.split("[;\n]", lines)), script]:
            for server in comparison.servers:
                server.socket.sendall(encoded([[word.encode() for word in words]]))
                assert not server.receive().startswith(b"-"), words
            assert counters(ours) == counters(theirs), words


@pytest.mark.parametrize("family", load_families((7, 4))[0])
def test_hit_and_miss_counters_match_redis_7_4_for_random_commands(ports_7_4, family, rounds):
    """Leaves out the two differences that the guide names: SCAN, and commands that fail."""
    comparison = Comparison(ports_7_4, random.getrandbits(32), [family], with_events=False)
    ours, theirs = comparison.servers
    with ours.socket, theirs.socket:
        counters(ours), counters(theirs)
        for step in comparison.chance.choices(comparison.families[0], k=rounds(5_000, 100)):
            commands = step.commands(comparison.chance)
            for server in comparison.servers:
                server.socket.sendall(encoded(commands))
            failures = [
                [server.receive().startswith(b"-") for _ in commands]
                for server in comparison.servers
            ]
            if failures[0] != failures[1]:
                comparison.send_lines("FLUSHALL")  # the data may differ now
            counted = counters(ours)[0], counters(theirs)[0]
            if not any(map(any, failures)) and commands[0][0] != b"SCAN":
                assert counted[0] == counted[1], commands


def command_table(port):
    """Returns the arity, the key positions, and the flags by which clients route a command."""
    flags = {"+write", "+readonly", "+denyoom", "+fast", "+blocking", "+movablekeys", "+pubsub"}
    connection = Connection(port)
    with connection.socket:
        rows = [row for top in connection.ask("COMMAND") for row in (top, *top[9])]
    return {
        row[0]: (row[1], row[3:6], flags & {*row[2]}, row[3] and "+noscript" in row[2])
        for row in rows
    }


def test_command_metadata_matches_redis_7_4(ports_7_4):
    ours, theirs = map(command_table, ports_7_4)
    different = {name for name in ours.keys() & theirs.keys() if ours[name] != theirs[name]}
    assert different == {b"wait", b"waitaof"}  # ours never block


@pytest.fixture(scope="module")
def ports_8_8(ports, tmp_path_factory):
    if not shutil.which("micromamba"):
        pytest.skip("Redis 8.8 cannot be fetched without micromamba")
    with real_redis(tmp_path_factory.mktemp("redis"), program=redis_8_8()) as port:
        # Otherwise the result of MAXLEN with ACKED depends on where Redis's blocks of entries end.
        connect(port).config_set("stream-node-max-entries", 1)
        yield ports[0], port


@pytest.mark.parametrize("family", NEWER)
def test_the_commands_after_redis_7_0_agree_with_a_current_redis(ports_8_8, family, rounds):
    seed = rounds(random.getrandbits(32), 1)
    Comparison(ports_8_8, seed, [family]).run(rounds(50_000, 2_000))


def test_the_metadata_of_newer_commands_matches_a_current_redis(ports_7_4, ports_8_8):
    ours, theirs = map(command_table, ports_8_8)
    newer = (ours.keys() & theirs.keys()) - command_table(ports_7_4[1]).keys()
    assert b"msetex" in newer
    assert {name: ours[name] for name in newer} == {name: theirs[name] for name in newer}
