# SPDX-License-Identifier: Apache-2.0
"""The commands of src/redis/plain for redis_random.py, which explains the templates.

The steps avoid the known differences from Redis: empty key names, strings over 8 MiB, times after
the year 9999, floating-point rounding of sums, the cardinality that Redis caches in a HyperLogLog,
and NUL bytes in SORT ALPHA. Also, a SET with an expiry in the past sends no event "new".
"""

import itertools

MOST = 2**63 - 1


# ---- judges -------------------------------------------------------------------------------------


def alike(view):
    """Returns a judge that compares the replies after transforming them with `view`."""
    return lambda ours, theirs: view(*ours) == view(*theirs)


def in_order(reply, width=1):
    if not isinstance(reply, list):
        return reply
    return sorted(repr(reply[at : at + width]) for at in range(0, len(reply), width))


def unordered(ours, theirs):
    return [*map(in_order, ours)] == [*map(in_order, theirs)]


def near(most):
    """Returns a judge that allows times to differ by `most`, as they are not read together."""
    return lambda ours, theirs: all(
        a == b or min(a, b) > 0 and abs(a - b) <= most for a, b in zip(ours, theirs)
    )


def flat(reply):
    return [word for part in reply for word in flat(part)] if isinstance(reply, list) else [reply]


def drawing(width, may_repeat):
    """Returns a judge for a step that reads all elements, and then a random sample."""

    def view(everything, drawn):
        if isinstance(drawn, str) or drawn in (None, []):
            return drawn
        words = in_order(flat(drawn), width)
        return (
            len(words),
            {*words} <= {*in_order(everything, width)},
            may_repeat or len({*words}) == len(words),
            [isinstance(part, list) for part in drawn] if isinstance(drawn, list) else None,
        )

    return alike(view)


def popping(_copied, before, popped, after, _deleted):
    if not isinstance(before, list) or popped is None:
        return in_order(before), popped, in_order(after)
    return len(flat(popped)), in_order(flat(popped) + after), in_order(before)


def page(width):
    return alike(lambda reply: (reply[0], in_order(reply[1], width)))


pairs = alike(lambda reply: in_order(reply, 2))
# Redis preserves the order and the compact encoding only while a key has never been large.
anything = alike(lambda *replies: None)

# ---- words --------------------------------------------------------------------------------------

SERIAL = itertools.count()
CROWD = [b"%d" % number for number in range(2500)]  # too many for a sparse HyperLogLog


def seconds(chance):
    """Returns times that are hours apart, so that the timing of a command does not matter."""
    if chance.random() < 0.15:
        return chance.choice([0, -1, "x", "1.5", MOST, -MOST, -MOST - 1])
    return (next(SERIAL) * 7919 % 99991 + 1) * 10_000


def millis(chance):
    time = seconds(chance)
    return time * 1000 if isinstance(time, int) and 0 < time < MOST else time


def text(letters, most):
    return lambda chance: bytes(chance.choices(letters, k=chance.randint(0, most)))


def many(chance):
    first = chance.randrange(300)
    form = chance.choice([b"%d", b"m%d"])
    return [form % (first + number) for number in range(chance.choice([10, 10, 20, 140, 560]))]


WORDS = {
    "value": [
        "",
        "a",
        "hello",
        "0",
        "1",
        "-7",
        "10",
        "007",
        "1.5",
        MOST,
        -MOST - 1,
        " 1",
        b"\x00\xff\r\n",
        "v" * 50,
        "w" * 1500,
    ],
    "member": ["", "a", "b", "c", "ab", "1", "2", "-3", "10", "01", "m7", "200", b"\xff\x00"],
    "integer": [0, 1, -1, 5, 1000, MOST, -MOST - 1],
    "index": [0, 0, 1, 2, 3, 7, 8, 9, 63, 64, 100, 700, -1, -1, -2, -3, -9, -100, MOST, -MOST - 1],
    "count": [0, 1, 2, 3, 10, 1000],
    "negative": [-1, -2, -20],
    "fraction": [
        "0",
        "1",
        "-2.5",
        "0.125",
        "1e3",
        "+.5",
        "5.",
        "0x10",
        "1E-0",
        "inf",
        "-inf",
        "nan",
        "",
        " 1",
        "1 ",
        "x",
        "1e",
    ],
    "pattern": ["*", "k*", "?", "[a-b]*", "[^k]*", "*1", "\\a", "m?", ""],
    "seconds": seconds,
    "millis": millis,
    "second": [7_000_000_000, 7_000_000_001, 8_000_000_000, 0, -1, "x", MOST],
    "milli": [7_000_000_000_000, 7_000_000_000_499, 7_000_000_000_500, 0, -1, "x"],
    "many": many,
    "letters": text(b"abc", 14),
    "bits": text(b"\x00\x00\x00\xff\xff\xff\x10\xfe", 4),
    "run": lambda chance: chance.choice([b"\0", b"\xff"]) * chance.randrange(40),
    "bit": [0, 1],
    "offset": [0, 1, 7, 8, 13, 64, 100, 1000, 2**32],
    "width": ["i1", "u1", "i5", "u5", "i8", "u8", "i32", "u63", "i63", "i64", "u64", "i0", "I8"],
    "place": [0, 1, 7, 60, "#0", "#1", "#3", "#-1", "#"],
    "operand": [0, 1, -1, 15, 16, -17, 127, 128, 255, 256, 2**62, -(2**61), MOST],
    "far": lambda chance: chance.choice([0, 4_000, 8_100, 20_000]) + chance.randrange(200),
    "farbit": lambda chance: chance.choice([0, 32_700, 65_000, 160_000]) + chance.randrange(600),
    "sketch": ["p1", "p2", "p3"],
    "elements": lambda chance: [chance.random() for _ in range(chance.choice([1, 1, 5, 50, 600]))],
    "crowd": lambda _: CROWD,
    "number": [1, 2, 3, 10, -4, "2.5", "1e1", "inf"],
    "whole": [1, 2, 3, 10, -4, 100, MOST, -MOST - 1],
    "source": ["s1", "s2", "s3"],
    "fetched": ["#", "w*", "h*->f", "h*->", "h*", "none", "k*"],
}
TIME = "EX seconds | PX millis | EXAT second | PXAT milli"
SCAN = "[ MATCH pattern ] COUNT 100000 [ MATCH pattern | COUNT 0 | COUNT 'x | TYPE 'set | MATCH ]"
SORT = "[ ASC | DESC ] [ LIMIT index index ] [ GET fetched ] ... [ STORE key ]"
MIXED = ["SET key value", "HSET key member value", "SADD key member ...", "DEL key"]

STEPS = {
    "strings": [
        "SET key value [ NX | XX | GET | KEEPTTL ] ...",
        f"SET key value [ NX | XX | GET | KEEPTTL | {TIME} ] ... ; GET =key",
        f"SET key value ( {TIME} ) ; EXISTS =key",
        f"! GETEX key [ PERSIST | NX | {TIME} ] ...",
        "SET key value ; ( SET =key value | GETEX =key ) ( EXAT | PXAT ) 1 ; EXISTS =key",
        "! SETEX key seconds value",
        "! PSETEX key millis value",
        "SETNX key value",
        "GET key",
        "GETSET key value",
        "GETDEL key",
        "MGET key ...",
        "( MSET | MSETNX ) ( key value ) ...",
        "( INCR | DECR ) key",
        "( INCRBY | DECRBY ) key integer",
        "APPEND key value",
        "STRLEN key",
        "SET key fraction KEEPTTL ; INCRBYFLOAT =key fraction ; INCRBYFLOAT =key fraction",
        "! INCRBYFLOAT key 'x",
        "( GETRANGE | SUBSTR ) key index index",
        "SETRANGE key ( 0 | 3 | 60 | -1 | 536870912 ) value",
        "MSET 'a letters 'b letters ; LCS 'a ( 'b | 'b | 'a | 'none ) "
        "[ IDX | IDX | LEN | WITHMATCHLEN | MINMATCHLEN count ] ...",
        "LCS key 'a [ IDX ]",
        *MIXED,
    ],
    "keys": [
        "( DEL | UNLINK | EXISTS | TOUCH ) key ...",
        "TYPE key",
        "PERSIST key",
        *(
            f"! {command} [ NX | XX | GT | LT | GT | LT | 'other ] [ XX | LT ]"
            for command in (
                "EXPIRE key seconds",
                "PEXPIRE key millis",
                "EXPIREAT key second",
                "PEXPIREAT key milli",
            )
        ),
        "! EXPIRE key seconds",
        ("( TTL | EXPIRETIME ) key", near(1000)),
        ("( PTTL | PEXPIRETIME ) key", near(1_000_000)),
        "PERSIST key ; PEXPIREAT =key milli ; EXPIRETIME =key ; PEXPIRETIME =key",
        "( RENAME | RENAMENX ) key key",
        "COPY key key [ REPLACE | DB db ] ...",
        "MOVE key ( db | db | 16 | 2147483648 )",
        "! SELECT ( 0 | 0 | 0 | db | 16 | 'x )",
        "DBSIZE",
        ("KEYS pattern", unordered),
        (f"! SCAN 0 {SCAN}", page(1)),
        ("KEYS * ; RANDOMKEY", drawing(1, False)),
        "! FLUSHDB ( SYNC 'x | 'x )",
        "SET key value ; OBJECT ENCODING =key",
        "DEL key ; SADD =key ( member | many ) ; OBJECT ENCODING =key",
        "DEL key ; HSET =key member value ; OBJECT ENCODING =key",
        "OBJECT FREQ key",
        ("OBJECT REFCOUNT key", anything),
        ("MEMORY USAGE key [ SAMPLES count ]", anything),
        "HSET key many",
        *MIXED[:3] * 3,
    ],
    "hashes": [
        *["( HSET | HMSET ) key ( member value ) ..."] * 3,
        "HSET key many",
        "HDEL key many",
        "HSETNX key member value",
        "HDEL key member ...",
        "HINCRBY key member integer",
        "HSET key member fraction ; HINCRBYFLOAT =key =member fraction",
        "HDEL key member ; HINCRBYFLOAT =key =member fraction",
        "( HGET | HEXISTS | HSTRLEN ) key member",
        "HMGET key member ...",
        "HLEN key",
        ("HGETALL key", pairs),
        ("( HKEYS | HVALS ) key", unordered),
        (f"! HSCAN key ( 0 | 0 | 'x ) {SCAN}", page(2)),
        "HSET 'small member member ; HDEL 'small member ; ( HGETALL | HKEYS | HVALS ) 'small",
        ("HKEYS key ; HRANDFIELD =key [ count ]", drawing(1, False)),
        ("HKEYS key ; HRANDFIELD =key negative", drawing(1, True)),
        ("HGETALL key ; HRANDFIELD =key ( count | negative ) WITHVALUES", drawing(2, True)),
        "! HRANDFIELD key ( 'x | 1 'x | -9223372036854775808 | 4611686018427387904 WITHVALUES )",
        "SET key value",
        "DEL key ...",
    ],
    "sets": [
        *["SADD key member ..."] * 3,
        "( SADD | SREM ) key many",
        "SREM key member ...",
        "SMOVE key key member",
        "SCARD key",
        "SISMEMBER key member",
        "SMISMEMBER key member ...",
        ("SMEMBERS key", unordered),
        ("( SINTER | SUNION | SDIFF ) key ...", unordered),
        "( SINTERSTORE | SUNIONSTORE | SDIFFSTORE ) key key ...",
        "SINTERCARD ( 1 key | 2 key key | 3 key key key ) [ LIMIT count ]",
        (f"! SSCAN key ( 0 | 0 | 'x ) {SCAN}", page(1)),
        "SADD 'whole whole ; SREM 'whole whole ; ( SMEMBERS 'whole | SSCAN 'whole 0 COUNT 1 )",
        ("SMEMBERS key ; SRANDMEMBER =key [ count ]", drawing(1, False)),
        ("SMEMBERS key ; SRANDMEMBER =key negative", drawing(1, True)),
        (
            "COPY key 'pop ; SMEMBERS 'pop ; SPOP 'pop [ count ] ; SMEMBERS 'pop ; PEXPIRE 'pop 0",
            alike(popping),
        ),
        "! ( SPOP | SRANDMEMBER ) key ( 0 | 'x | 1 1 | -9223372036854775808 )",
        "SET key value",
        "DEL key ...",
    ],
    "bits": [
        "SET key bits",
        "APPEND key ( bits | run )",
        "SETBIT key offset bit",
        "GETBIT key offset",
        "! BITCOUNT key [ index index [ BIT | BYTE ] ]",
        "! BITPOS key bit [ index [ index [ BIT | BYTE ] ] ]",
        "BITOP ( AND | OR | XOR | NOT ) key key ...",
        "BITFIELD_RO key [ GET width place ] ...",
        *[
            "( BITFIELD | BITFIELD | BITFIELD_RO ) key ( GET width place | OVERFLOW ( WRAP | SAT | "
            "FAIL ) | ( SET | INCRBY ) width place operand ) ..."
        ]
        * 2,
        "GET key",
        *MIXED[2:],
    ],
    "large_strings": [
        "! SETRANGE key far ( value | run )",
        "APPEND key ( value | run )",
        "STRLEN key",
        "! SETBIT key farbit bit",
        "GETBIT key farbit",
        "GETRANGE key far ( far | index )",
        "! BITFIELD key ( GET width farbit | OVERFLOW ( SAT | FAIL ) | "
        "( SET | INCRBY ) width farbit operand ) ...",
        "! BITCOUNT key [ far far | farbit farbit BIT ]",
        "! BITPOS key bit [ far | farbit farbit BIT ]",
        "PERSIST key",
        "! EXPIRE key seconds",
        "BITOP ( AND | OR | XOR | NOT ) key key ...",
        "( RENAME | COPY ) key key",
        "GETDEL key",
    ],
    "hyperloglogs": [
        "! PFADD sketch [ elements ]",
        "! PFADD sketch member ...",
        "! PFCOUNT sketch ...",
        "! PFMERGE sketch [ sketch | sketch | key ] ...",
        "! PFCOUNT key sketch",
        "! DEL sketch",
        "PFADD 'few member ; GET 'few",
        "PFADD 'dense crowd ; PFADD 'dense elements ; GET 'dense ; PFCOUNT 'dense sketch",
        "COPY sketch 'bad ; ( APPEND 'bad bits | SETRANGE 'bad ( 0 | 4 ) 'x ) ; "
        "PFCOUNT 'bad 'bad ; DEL 'bad",
        *MIXED,
    ],
    "sort": [
        "RPUSH ( 's1 | key ) ( number | number | member ) ...",
        "! SADD 's2 number ...",
        "! ZADD 's3 ( whole number ) ...",
        "DEL source",
        "SET 'w1 number",
        "SET 'w2 member",
        "HSET ( 'h1 | 'h2 | 'h3 ) 'f number",
        *[f"! SORT source [ ALPHA ] {SORT}"] * 2,
        f"! SORT_RO ( source [ ALPHA ] | key ) {SORT}",
        "SORT key [ LIMIT 0 5 ] [ ALPHA STORE key ]",
        f"! SORT source BY ( 'w* | 'h*->f ) {SORT}",
        f"! SORT ( 's1 | 's3 ) BY 'none {SORT}",
        f"! SORT 's2 BY 'none {SORT} STORE key",
        "! SORT 's1 BY ( 'w* | 'h*->f ) ALPHA [ DESC ] [ GET fetched ]",
    ],
}
FAMILIES = {name: (WORDS, steps) for name, steps in STEPS.items()}

CONTENTS = {
    "any": ["! TYPE =key", ("! PEXPIRETIME =key", near(1_000_000))],
    "string": [("! GET =key", alike(lambda value: value.startswith(b"HYLL") or value))],
    "hash": [("! HGETALL =key", pairs)],
    "set": [("! SMEMBERS =key", unordered)],
    "list": ["! LRANGE =key 0 -1"],
    "zset": ["! ZRANGE =key 0 -1 WITHSCORES"],
    "stream": ["! XRANGE =key - +"],
}
