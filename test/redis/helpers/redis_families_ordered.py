# SPDX-License-Identifier: Apache-2.0
"""Random list, sorted set, geo and stream commands for redis_random.py."""

from redis_random import COMMON

GREATEST = 2**64 - 1
NUMBERS = {
    "other": COMMON["key"],
    "index": [*range(-7, 8), 0, -1, 40, -40, 2**63 - 1, -(2**63)],
    "count": [0, 1, 1, 2, 3, 5, 100, -1],
    "timeout": [0, "0.001", "1.5", "1e2", "-0.0001"],
    "bad_timeout": [-1, "-0.5", "x", "-inf", "nan", " 1", "-1e30"],
}


def counted_keys(chance):
    keys = chance.choices(COMMON["key"], k=chance.randint(1, 4))
    return [len(keys), *keys]


# ---- lists --------------------------------------------------------------------------------------

# Each blocking command follows a push, so that it does not block.
LISTS = (
    {
        **NUMBERS,
        "element": ["a", "b", "c", "d", "", "1", "x" * 300],
        "keys": counted_keys,
        "side": ["LEFT", "RIGHT", "left"],
    },
    [
        *["( LPUSH | RPUSH ) key element ..."] * 5,
        "( LPUSHX | RPUSHX ) key element ...",
        "( LPOP | RPOP ) key [ count ]",
        "LMPOP keys side [ COUNT count ]",
        "LMOVE key key side side",
        "RPOPLPUSH key key",
        "RPUSH key element ... ; ( BLPOP | BRPOP ) [ other ] =key timeout",
        "RPUSH key element ... ; BLMPOP timeout 2 other =key side [ COUNT count ]",
        "RPUSH key element ; ( BLMOVE =key other side side | BRPOPLPUSH =key other ) timeout",
        "! ( BLPOP key | BLMOVE key key side side | BRPOPLPUSH key key ) bad_timeout",
        "! BLMPOP bad_timeout keys side [ COUNT count ]",
        "LLEN key",
        "LINDEX key index",
        "LSET key index element",
        "LRANGE key index index",
        "LTRIM key ( index index | 1 -1 | 0 -2 | 0 40 )",
        *["LINSERT key ( BEFORE | AFTER ) element element"] * 4,
        "LREM key index element",
        # Redis overflows on the smallest 64-bit rank.
        "! LPOS key element [ ( RANK ( count | -2 | 'x ) | COUNT count | MAXLEN count ) ... ]",
    ],
)


def sized(chance):
    """Returns one of few values, with a size around the limit of a block (512 bytes)."""
    size = chance.choice((0, 0, 0, 0, 60, 126, 250, 509, 510, 2000))
    return "x" * size + str(chance.randrange(6))


# These lists outgrow the inline storage in their head, and shrink until they fit again.
# LINSERT and LREM split and empty blocks.
LONG_LISTS = (
    {
        **NUMBERS,
        "key": ["long1", "long2"],
        "element": sized,
        "side": ["LEFT", "RIGHT"],
        "elements": lambda chance: [sized(chance) for _ in range(chance.randrange(1, 40))],
        "numbers": lambda chance: [chance.randrange(6) for _ in range(chance.randrange(100, 300))],
        "rank": lambda chance: chance.randint(-300, 300),
        "many": [1, 2, 30, 128, 129, 400],
    },
    [
        *["! ( LPUSH | RPUSH ) key ( elements | elements | numbers )"] * 2,
        "! ( LPOP | RPOP ) key many",
        "! LMOVE key key side side",
        "! LINDEX key rank",
        "! LRANGE key rank rank",
        "! LSET key rank element",
        "! LTRIM key ( rank rank | 3 -4 | 3 -4 )",
        *["! LINSERT key ( BEFORE | AFTER ) element element"] * 2,
        "! LREM key index element",
        "! LPOS key element RANK ( 1 | 7 | -2 ) COUNT many MAXLEN many",
        "! ( COPY key key REPLACE | SORT key ALPHA LIMIT 0 many STORE key )",
    ],
)

# ---- sorted sets --------------------------------------------------------------------------------

ODD_SCORES = [
    "inf",
    "-inf",
    "+inf",
    "Infinity",
    "nan",
    "-0",
    "0x1p4",
    "1e308",
    "1e309",
    "5e-324",
    "1e-400",
    "1e17",
    "9007199254740993",
    ".5",
    "5.",
    "1e",
    "",
    " 1",
    "1 ",
]


def score(chance):
    return chance.choice(
        (
            chance.randint(-3, 6),
            chance.randint(-3, 6),
            chance.randint(-3, 6),
            chance.randint(-30, 60) / 10,
            chance.choice(ODD_SCORES),
            chance.uniform(-1, 1) * 10 ** chance.randint(-25, 25),
        )
    )


def weighted_keys(chance):
    keys = counted_keys(chance)
    return [*keys, "WEIGHTS", *(score(chance) for _ in keys[1:])]


def same_scan(ours, theirs):
    """Compares scores as numbers: in small sets, Redis prints all digits of integer scores."""

    def page(reply):
        return reply[0], sorted(zip(reply[1][::2], map(float, reply[1][1::2])))

    return page(ours[0]) == page(theirs[0])


def same_sample(ours, theirs):
    """The step's replies are those of ZRANGE WITHSCORES and ZRANDMEMBER."""

    def words(reply):
        return (
            [word for each in reply for word in words(each)] if isinstance(reply, list) else [reply]
        )

    sample = words(ours[1])
    return (
        ours[0] == theirs[0]
        and len(sample) == len(words(theirs[1]))
        and set(sample) <= set(words(ours[0]))
    )


SORTED_SETS = (
    {
        **NUMBERS,
        "keys": counted_keys,
        "weighted": weighted_keys,
        "score": score,
        "member": [*"abcdefghijkl", "", "1", "10", "aa"],
        "end": ["MIN", "MAX", "max"],
        "bound": lambda chance: chance.choice(("", "", "(")) + str(score(chance)),
    },
    [
        *["ZADD key ( score member ) ..."] * 8,
        *["ZADD key ( NX | XX | GT | LT | CH | CH | INCR ) ... ( score member ) ..."] * 3,
        "ZADD key [ NX | XX | GT | LT ] INCR score member",
        "ZINCRBY key score member",
        "SADD key member ...",
        "ZREM key member ...",
        "ZCARD key",
        "ZSCORE key member",
        "! ( ZRANK | ZREVRANK ) key member",  # Redis 7.0 has a different error for extra arguments
        "ZMSCORE key member ...",
        "( ZRANGE | ZREVRANGE ) key index index [ REV ] [ WITHSCORES ]",
        "ZRANGE key index index LIMIT count count",
        "ZRANGE key bound bound BYSCORE [ REV ] [ LIMIT count count ] [ WITHSCORES ]",
        "( ZRANGEBYSCORE | ZREVRANGEBYSCORE ) key bound bound [ WITHSCORES ] [ LIMIT count count ]",
        "ZRANGESTORE key key ( index index | bound bound BYSCORE [ LIMIT count count ] ) [ REV ]",
        "( ZCOUNT | ZREMRANGEBYSCORE ) key bound bound",
        "ZREMRANGEBYRANK key index index",
        "( ZPOPMIN | ZPOPMAX ) key [ count ]",
        "ZMPOP keys end [ COUNT count ]",
        "ZADD key 1 member ; ( BZPOPMIN | BZPOPMAX ) [ other ] =key timeout",
        "ZADD key 1 member ; BZMPOP timeout 2 other =key end [ COUNT count ]",
        "! ( BZPOPMIN key bad_timeout | BZMPOP bad_timeout keys end )",
        "( ZUNION | ZINTER ) ( keys | weighted ) [ AGGREGATE ( SUM | end ) ] [ WITHSCORES ]",
        "( ZUNIONSTORE | ZINTERSTORE ) key ( keys | weighted ) [ AGGREGATE ( SUM | end ) ]",
        "( ZDIFF | ZDIFFSTORE key ) keys [ WITHSCORES ]",
        "ZINTERCARD keys [ LIMIT count ]",
        ("! ZSCAN key 0 [ MATCH ( * | 'a* | ? ) ] COUNT ( 0 | 10000 )", same_scan),
        (
            "ZRANGE key 0 -1 WITHSCORES ; ZRANDMEMBER =key [ ( count | -9 ) [ WITHSCORES ] ]",
            same_sample,
        ),
    ],
)

# These are too large for one page of a scan, and for one node of the table.
LARGE_SORTED_SETS = (
    {
        **NUMBERS,
        "key": ["large1", "large2"],
        "member": lambda chance: chance.randrange(400),
        "pairs": lambda chance: [chance.randrange(400) for _ in range(200)],
        "rank": lambda chance: chance.randint(-200, 200),
    },
    [
        "! ZADD key pairs",
        "! ( ZRANK | ZREVRANK ) key member",
        "ZREM key member",
        "ZRANGE key ( rank rank | member member BYSCORE LIMIT count count ) [ REV ]",
        "ZCOUNT key member member",
        "! ( ZREMRANGEBYRANK key rank rank | ZREMRANGEBYSCORE key member member )",
        "! ( ZUNIONSTORE | ZINTERSTORE ) key 2 key key AGGREGATE ( MIN | MAX )",
        ("! ZSCAN key 0 MATCH *7 COUNT 10000", same_scan),
    ],
)


def limit_member(chance):
    """Integers have an encoding of their own up to 2^62, and only in their canonical form."""
    number = chance.randrange(150)
    return chance.choice(
        (
            number,
            number,
            number,
            f"m{number}",
            -number,
            f"0{number}",
            "-0",
            chance.choice((1, -1)) * 2**62 + chance.randint(-1, 1),
        )
    )


def same_members(ours, theirs):
    return sorted(ours[0]) == sorted(theirs[0])


# These cross the limits of the compact encoding, 128 members and 2 KiB, in both directions.
COMPACT_SETS = (
    {
        **NUMBERS,
        "set": ["set1", "set2"],
        "key": ["sorted1", "sorted2"],
        "member": limit_member,
        "long": lambda chance: "x" * chance.choice((500, 1000, 2030, 2040, 2048)),
        "members": lambda chance: [limit_member(chance) for _ in range(chance.randrange(1, 90))],
        "pairs": lambda chance: [
            word
            for _ in range(chance.randrange(1, 90))
            for word in (chance.randrange(5), limit_member(chance))
        ],
        "rank": lambda chance: chance.randint(-140, 140),
        "score": [0, 1, 2, 3, 4],
    },
    [
        *["! SADD set ( members | members | members | long )"] * 2,
        *["! ZADD key ( pairs | pairs | pairs | score long )"] * 2,
        "! ( SREM set members | ZREM key members | DEL ( set | key ) )",
        "! ( SMISMEMBER set | ZMSCORE key ) members",
        "! ( SMOVE set set member | ZINCRBY key 1 member | ZRANK key member )",
        ("! ( SMEMBERS set | SDIFF set set | SINTER set set )", same_members),
        "! ( SUNIONSTORE | SINTERSTORE | SDIFFSTORE ) set set set",
        "! ( ZUNIONSTORE | ZINTERSTORE | ZDIFFSTORE ) key 2 key ( key | set )",
        "! ZRANGE key ( rank rank | score score BYSCORE ) [ REV ] WITHSCORES",
        "! ( ZRANGESTORE key key rank rank | ZREMRANGEBYRANK key rank rank | ZPOPMAX key count )",
        "! SORT ( set | key ) ALPHA",
    ],
)

# Lexicographic ranges are defined only if all scores are equal, so these use separate keys.
NAMES = ["", "a", "a\0", "aa", "ab", "b", "ba", "c", "d", "e", "\xff"]
RANGES_OF_NAMES = (
    {
        **NUMBERS,
        "key": ["names1", "names2"],
        "member": NAMES,
        "bound": ["-", "+", "-", "+", "a", "", *(side + name for side in "[(" for name in NAMES)],
    },
    [
        *["! ZADD key ( 7 member ) ..."] * 3,
        "( ZRANGEBYLEX | ZREVRANGEBYLEX ) key bound bound [ LIMIT count count ]",
        "ZRANGE key bound bound BYLEX [ REV ] [ LIMIT count count | WITHSCORES ]",
        "! ZRANGESTORE key key bound bound BYLEX [ REV ] [ LIMIT count count ]",
        "( ZLEXCOUNT | ZREMRANGEBYLEX ) key bound bound",
    ],
)

# ---- geo ----------------------------------------------------------------------------------------


def place(chance):
    """Returns coordinates, mostly near a town, the date line or the limits of the map."""
    longitude, latitude = chance.choice(
        ((13, 38), (13, 38), (180, -70), (-180, -70), (0, 0), (40, 84), (-100, -85))
    )
    spread = chance.choice((0.01, 1, 1, 30))
    longitude = (longitude + chance.gauss(0, spread) + 180) % 360 - 180
    return [longitude, latitude + chance.gauss(0, spread)]


# Members at equal distances would have no defined order, so ZADD and unions get none of these keys.
PLACES = (
    {
        **NUMBERS,
        "key": ["places1", "places2"],
        "target": ["found"],
        "place": place,
        "member": [f"p{number}" for number in range(40)],
        "unit": ["M", "km", "KM", "km", "FT", "mi"],
        "size": lambda chance: (
            chance.choice((0, 1, 10, 100, 100, 1e3, 1e4, 1e6)) * chance.random() * 3
        ),
        "order": ["ASC", "DESC"],
        "with": ["WITHDIST", "WITHHASH", "WITHCOORD"],
    },
    [
        *["! GEOADD key [ NX | XX | CH | XX CH ] ( place member ) ..."] * 4,
        "GEOADD target [ NX | XX ] [ NX ] ( place | 180 85.05112878 | -180 0 ) member",
        "( GEOPOS | GEOHASH ) ( key | key | target | other ) [ member ... ]",
        "GEODIST ( key | target ) member member [ unit ]",
        "( GEORADIUS | GEORADIUS_RO ) key place size unit [ with ... ] [ order ] "
        "[ COUNT count [ ANY ] ]",
        "( GEORADIUSBYMEMBER | GEORADIUSBYMEMBER_RO ) key member size unit [ with ... ] [ order ]",
        *[
            "GEOSEARCH key ( FROMMEMBER member | FROMLONLAT place ) "
            "( BYRADIUS size unit | BYBOX size size unit ) [ with ... ] [ order ] "
            "[ COUNT count [ ANY ] ]"
        ]
        * 3,
        "GEOSEARCH key ( FROMMEMBER member | FROMLONLAT place | BYRADIUS size unit | "
        "BYBOX size size unit | ANY | STOREDIST ) ... ASC ASC",
        "! GEOSEARCHSTORE target key FROMLONLAT place BYRADIUS size unit [ STOREDIST | with ] "
        "[ COUNT count ]",
        "! ( GEORADIUS key place | GEORADIUSBYMEMBER key member ) size unit "
        "( STORE | STOREDIST ) target [ with ]",
    ],
)

# ---- streams ------------------------------------------------------------------------------------


def entry_id(chance):
    millis = chance.choice((chance.randint(0, 4), chance.randint(0, 12)))
    return chance.choice(
        (millis, *[f"{millis}-{chance.randint(0, 3)}"] * 20, f"{millis}-", f"+0{millis}")
    )


def timeless(reply):
    """Masks timestamps, idle times and radix tree sizes, which differ between the servers."""
    if not isinstance(reply, list):
        return "time" if isinstance(reply, int) and 10**12 < reply < 10**13 else reply
    hidden = (b"idle", b"inactive", b"radix-tree-keys", b"radix-tree-nodes")
    return [
        None if before in hidden else timeless(each) for before, each in zip([None, *reply], reply)
    ]


# These describe idempotent XADD and XNACK, which Quorate does not have.
FIELDS_OF_8_8 = (
    b"idmp-duration",
    b"idmp-maxsize",
    b"pids-tracked",
    b"iids-tracked",
    b"iids-added",
    b"iids-duplicates",
    b"nacked-count",
)


def without_fields_of_7_4(reply):
    """Drops the fields that Redis 7.0 lacks or miscounts. redis_families_7_4.py compares them."""
    if not isinstance(reply, list):
        return reply
    names = (b"inactive", b"active-time", b"entries-read", b"lag", *FIELDS_OF_8_8)
    return [
        without_fields_of_7_4(each)
        for before, each in zip([None, *reply], reply)
        if before not in names and each not in names
    ]


def same_info(ours, theirs):
    return timeless(without_fields_of_7_4(ours)) == timeless(without_fields_of_7_4(theirs))


def same_pending(ours, theirs):
    def without_idle_times(reply):
        return [row[:2] + row[3:] if isinstance(row, list) else row for row in reply]

    return without_idle_times(ours[0]) == without_idle_times(theirs[0])


# Unlike Redis 7.0, we create a consumer even if its command finds no entry.
WITH_CONSUMER = "XGROUP CREATECONSUMER key group consumer ; "
# An entry is idle for less than an hour, unless XCLAIM has made it older.
STREAMS = (
    {
        **NUMBERS,
        "key": ["k1", "k2", "s1"],
        "other": ["k1", "k2", "s1"],
        "id": entry_id,
        "new_id": lambda chance: f"{chance.randint(0, 12)}-*",
        "word": ["f", "g", "", "1", "v" * 200],
        "group": ["g", "g", "g", "gg"],
        "consumer": ["c", "cc", "d"],
        "idle": [0, 0, -1, 3_600_000],
        "bound": lambda chance: chance.choice(("-", "+", entry_id(chance), f"({entry_id(chance)}")),
        "edge": ["(0-0", f"({GREATEST}-{GREATEST}", f"(2-{GREATEST}", "(-", "("],
        "length": [0, 3, 8, 20, 20, -1],
        "equals": ["="],
    },
    [
        *["! XADD key ( new_id | id ) 'f word ; XADD =key 12-* ( word word ) ..."] * 3,
        *["! XADD key new_id word word"] * 3,
        "! XADD key [ NOMKSTREAM ] [ MAXLEN [ equals ] length | MINID id | LIMIT count ] "
        "new_id word ...",
        "XADD key [ NOMKSTREAM | MAXLEN 50 | MINID 0 ] ( id | 0-0 ) word word",
        f"DEL 'late ; XADD 'late {GREATEST}-{GREATEST - 2} 'f 'v ; XADD 'late * 'f 'v ; "
        "XADD 'late * 'f 'v ; XADD 'late * 'f 'v",
        "XTRIM key ( MAXLEN [ equals ] length | MINID id ) [ LIMIT count | MINID id ]",
        "XDEL key id ...",
        "XLEN key",
        "( XRANGE | XREVRANGE ) key ( bound bound | bound bound | edge edge ) [ COUNT count ]",
        "! XREAD [ COUNT count ] STREAMS ( key ( id | $ | > ) | key key id id )",
        "XADD 'waited 1-* 'f 'v ; XREAD BLOCK 0 COUNT 2 STREAMS other 'waited $ 0",
        "! XREAD BLOCK ( -1 | 1.5 ) STREAMS key id",
        *["XGROUP CREATE key group ( id | 0 | $ ) [ MKSTREAM ] [ ENTRIESREAD count ]"] * 2,
        "XGROUP SETID key group ( id | $ | - ) [ ENTRIESREAD count ]",
        "XGROUP ( CREATECONSUMER key group consumer | DELCONSUMER key group consumer | "
        "DESTROY key 'gg )",
        *[
            WITH_CONSUMER
            + "XREADGROUP GROUP =group =consumer [ COUNT count ] STREAMS =key ( > | > | id | 0 )"
        ]
        * 3,
        WITH_CONSUMER + "XGROUP CREATECONSUMER other =group =consumer ; "
        "XREADGROUP GROUP =group =consumer [ NOACK ] STREAMS =key =other ( > | id | $ ) >",
        "XACK key group id ...",
        "XPENDING key group",
        ("! XPENDING key group [ IDLE idle ] bound bound count [ consumer ]", same_pending),
        WITH_CONSUMER
        + "XCLAIM =key =group =consumer idle id ... [ ( FORCE | JUSTID | IDLE 7200000 | TIME 1 | "
        "RETRYCOUNT count | LASTID id | TIME 'x | IDLE ) ... JUSTID ] [ FORCE ]",
        WITH_CONSUMER
        + "XAUTOCLAIM =key =group =consumer ( idle | 'x ) bound [ COUNT count ] [ JUSTID ]",
        ("XINFO STREAM key [ FULL [ COUNT count ] ]", same_info),
        ("XINFO ( GROUPS key | CONSUMERS key group )", same_info),
    ],
)

# These have many blocks, whose entries differ in their names and sizes.
LONG_STREAMS = (
    {
        **NUMBERS,
        "key": ["blocks"],
        "word": sized,
        "name": ["f", "f", "f", "g", ""],
        "millis": lambda chance: f"{chance.randrange(1, 4)}-*",
        "length": [0, 5, 40, 100, 200],
        "id": lambda chance: f"{chance.randrange(1, 4)}-{chance.randrange(120)}",
        "ids": lambda chance: [f"3-{chance.randrange(120)}" for _ in range(20)],
    },
    [
        *["! XADD key millis name word ; XADD =key 3-* ( name word ) ... ; XADD =key 3-* 'f 1"] * 8,
        "! XADD key ( MAXLEN length | MINID id ) 3-* name word",
        "! XDEL key ids",
        "! XRANGE key ( id | - ) ( id | + ) [ COUNT count ]",
        "! XREVRANGE key ( id | + ) ( id | - ) [ COUNT count ]",
        "XGROUP CREATE key 'g 0 ; XGROUP CREATECONSUMER =key 'g 'c ; XGROUP CREATECONSUMER =key "
        "'g 'd",
        "! XREADGROUP GROUP 'g 'c COUNT length STREAMS key ( > | id )",
        "! XCLAIM key 'g 'd 0 ids [ FORCE ] [ JUSTID ]",
        ("! XINFO STREAM key", same_info),
    ],
)

FAMILIES = {
    "lists": LISTS,
    "long_lists": LONG_LISTS,
    "compact_sets": COMPACT_SETS,
    "sorted_sets": SORTED_SETS,
    "large_sorted_sets": LARGE_SORTED_SETS,
    "names": RANGES_OF_NAMES,
    "places": PLACES,
    "streams": STREAMS,
    "long_streams": LONG_STREAMS,
}
CONTENTS = {
    "list": ["! LRANGE =key 0 -1"],
    "zset": ["! ZRANGE =key 0 -1 WITHSCORES"],
    "stream": [("! XINFO STREAM =key FULL COUNT 0", same_info)],
}
