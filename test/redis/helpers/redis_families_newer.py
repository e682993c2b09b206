# SPDX-License-Identifier: Apache-2.0
"""The commands and options that came after Redis 7.0, for redis_random.py. They are compared only
if the installed Redis has them."""

from redis_families import WORDS, near, page, pairs
from redis_families_7_4 import same_counters
from redis_families_ordered import LONG_STREAMS, STREAMS, same_info

REDIS_MIN = (8, 8)
# Quorate quotes at most 128 bytes of an unknown argument in its error, and Redis all of it.
SHORT_VALUES = [value for value in WORDS["value"] if len(str(value)) <= 128]


def fields(width):
    """Returns a pool of the words after FIELDS: a count, and as many fields, or pairs."""

    def draw(chance):
        count = chance.choice((1, 1, 2, 3, 5))
        pools = (WORDS["member"], SHORT_VALUES)[:width]
        return [count, *(chance.choice(pool) for _ in range(count) for pool in pools)]

    return draw


def each_near(most):
    return lambda ours, theirs: len(*ours) == len(*theirs) and near(most)(*ours, *theirs)


def counted_ids(draw_id, most):
    def draw(chance):
        count = chance.randint(1, most)
        return [count, *(draw_id(chance) for _ in range(count))]

    return draw


def same_claims(ours, theirs):
    """An entry is idle for less than an hour, unless XCLAIM has made it older."""

    def rounded(reply):
        match reply:
            case [bytes(entry), list(values), int(idle), int(deliveries)]:
                return [entry, values, idle >= 3_600_000, deliveries]
            case list():
                return [*map(rounded, reply)]
        return reply

    return rounded(ours) == rounded(theirs)


POLICY = "( KEEPREF | DELREF | ACKED | ACKED )"
GROUP_STEPS = [
    # A group orders the deliveries of one millisecond like Redis only from its first CLAIM on.
    *[
        (
            "XGROUP CREATE key group ( 0 | $ ) MKSTREAM ; "
            "XREADGROUP GROUP =group consumer COUNT 3 STREAMS =key > ; "
            "XREADGROUP GROUP =group consumer COUNT 2 CLAIM 0 STREAMS =key >",
            same_claims,
        )
    ]
    * 2,
    *[
        (
            "! XREADGROUP GROUP group consumer [ COUNT count ] CLAIM idle [ NOACK ] "
            "STREAMS ( key > | key > | key id | key key > ( > | 0 ) )",
            same_claims,
        )
    ]
    * 4,
    "! XREADGROUP GROUP group consumer COUNT count [ NOACK ] STREAMS key ( > | id )",
    "! XCLAIM key group consumer 0 id ... [ IDLE 7200000 | TIME 1 ] [ FORCE ] JUSTID",
    "! XAUTOCLAIM key group consumer idle id COUNT 3",
    "XACK key group id ...",
    "! XGROUP ( DELCONSUMER key group consumer | DESTROY key 'gg | SETID key group id )",
    f"XDELEX key [ {POLICY} ] IDS ids",
    *[f"XACKDEL key group [ {POLICY} ] IDS ids"] * 2,
    f"XTRIM key ( MAXLEN length | MINID id ) {POLICY}",
    ("! XINFO STREAM key FULL COUNT 0", same_info),
]
POOLS = {**WORDS, "fields": fields(1), "pairs": fields(2), "id": ["1-1", "1-2", "2-0", "3-7"]}
TIME = "EX seconds | PX millis | EXAT second | PXAT milli"
CONDITION = "[ NX | XX | GT | LT | GT | LT | 'other ]"
COMPARISON = "( IFEQ | IFNE ) text | ( IFDEQ | IFDNE ) digest"
COUNTED_PAIRS = "( 1 | 2 key value | 3 key value key value ) key value"
DIGESTS = {"": "2d06800538d394c2", "v": "f7042be43fb80714", "7": "06eed105b82285fa"}
DIGEST_OPERANDS = [*DIGESTS.values(), DIGESTS["v"].upper(), "z" * 16]
ALL_FIELDS = "FIELDS 13 " + " ".join(["member"] * 13)

FAMILIES = {
    "field_ttls": (
        POOLS,
        [
            *["HSET key ( member value ) ..."] * 3,
            "( HSET | HDEL ) key many",
            "HDEL key member ...",
            "HINCRBY key member integer",
            "HLEN key",
            ("HGETALL key", pairs),
            *(
                f"! {command} {CONDITION} FIELDS fields [ XX ]"
                for command in (
                    "HEXPIRE key seconds",
                    "HPEXPIRE key millis",
                    "HEXPIREAT key second",
                    "HPEXPIREAT key milli",
                )
            ),
            "HPEXPIREAT 'fixed 7000000000500 FIELDS fields ; HSET 'fixed member 1 ; "
            "( HEXPIRETIME | HPEXPIRETIME ) 'fixed FIELDS fields",
            "! HEXPIREAT key second ( FIELDS ( 0 | 2 | 'x ) member | NX NX FIELDS | 'x 1 member )",
            ("( HTTL | HEXPIRETIME ) key FIELDS fields", each_near(1000)),
            (f"( HPTTL | HPEXPIRETIME ) key {ALL_FIELDS}", each_near(1_000_000)),
            "( HPERSIST | HGETDEL ) key FIELDS fields",
            "HGETEX key [ PERSIST ] FIELDS fields",
            f"! HGETEX key ( {TIME} ) FIELDS fields [ PERSIST | EX ]",
            "HSETEX key [ FNX | FXX ] [ KEEPTTL ] FIELDS pairs",
            *[f"! HSETEX key [ FNX | FXX ] ( {TIME} ) FIELDS pairs [ FXX | KEEPTTL ]"] * 2,
            ("! HSCAN key 0 [ MATCH pattern ] NOVALUES COUNT 100000", page(1)),
            "RENAME key key",
            "COPY key key REPLACE",
            "! EXPIRE key seconds",
            "SET key value",
            "DEL key",
        ],
    ),
    "conditions": (
        {**WORDS, "text": [*DIGESTS], "digest": DIGEST_OPERANDS},
        [
            *["SET key text"] * 3,
            "! EXPIRE key seconds",
            "SADD key member",
            "DIGEST key",
            "! SETRANGE key ( count | far ) letters",
            "APPEND key run ; DIGEST =key",
            f"DELEX key [ {COMPARISON} ]",
            f"DELEX key ( {COMPARISON} )",
            f"! SET key text ( {COMPARISON} ) [ GET | KEEPTTL | {TIME} ]",
            # Redis 8.8 lets NX or XX follow a condition. Later versions and Quorate do not.
            f"! SET key text [ ( NX | XX | GET ) ... ] [ ( {COMPARISON} | GET ) ... ]",
            # With GET and a malformed digest, Redis sends two replies.
            f"SET key text ( {COMPARISON} )",
            f"! GETEX key ( {COMPARISON} )",
            f"MSETEX {COUNTED_PAIRS} [ NX | XX | KEEPTTL ]",
            f"! MSETEX {COUNTED_PAIRS} [ NX | XX ] ( {TIME} )",
            f"! MSETEX {COUNTED_PAIRS} ( NX | XX | KEEPTTL | GET | PERSIST | IFNE 1 | {TIME} ) ...",
        ],
    ),
    "bounded_counters": (
        {**WORDS, "decimal": ["0", "1", "-2.5", "0.125", "1e3", "-7", "x"]},
        [
            *[
                "INCREX key [ BYINT integer ] [ LBOUND integer ] [ UBOUND integer ] [ SATURATE ] "
                "[ PERSIST ]"
            ]
            * 3,
            f"! INCREX key [ UBOUND integer ] [ {TIME} ] [ ENX ] [ PERSIST ]",
            "! INCREX key ( BYINT 1 | BYFLOAT 'x | LBOUND 0 | SATURATE | ENX | PX 9000000 ) ...",
            *[
                "! INCREX 'real BYFLOAT ( decimal | 'inf ) [ LBOUND ( decimal | '-inf ) ] "
                "[ UBOUND ( decimal | 'inf ) ] [ SATURATE ] [ EX seconds [ ENX ] ]"
            ]
            * 3,
            "! SET 'real ( decimal | 'inf )",
            "SET key ( integer | value )",
            "! EXPIRE key seconds",
            "SADD key member",
            "DEL key",
        ],
    ),
    "bit_operators": (
        WORDS,
        [
            "SET key ( bits | letters )",
            "APPEND key ( bits | run )",
            "! SETRANGE key far letters",
            *["BITOP ( DIFF | DIFF1 | ANDOR | ONE | 'diff ) key key ..."] * 4,
            "GET key",
            "! EXPIRE key seconds",
            "SADD key member",
            "DEL key",
        ],
    ),
    "stream_counters": (
        STREAMS[0],
        [
            "XADD key 1-* 'f 'v",
            "XGROUP CREATE key group ( id | 0 | $ ) MKSTREAM [ ENTRIESREAD count ]",
            "XGROUP SETID key group ( id | 0 | $ ) ENTRIESREAD count",
            "! XREADGROUP GROUP group consumer COUNT 2 STREAMS key >",
            *[("XINFO GROUPS key", same_counters)] * 2,
        ],
    ),
    "stream_references": (
        {**STREAMS[0], "ids": counted_ids(STREAMS[0]["id"], 6)},
        [
            *GROUP_STEPS,
            *["XADD key 1-* 'f 'v ; XADD =key id 'f 'v ; XADD =key new_id ACKED 1"] * 6,
            f"! XADD key ( {POLICY} | NOMKSTREAM | MAXLEN length | MINID id ) ... new_id 'f 'v",
            f"( XDELEX key | XACKDEL key group ) ( {POLICY} | IDS ids ) ...",
            "! ( XREAD CLAIM 0 | XREADGROUP GROUP 'g 'c CLAIM 'x ) STREAMS key >",
            "! ( DEL key | SET 's1 1 )",
        ],
    ),
    "long_stream_references": (
        {
            **STREAMS[0],
            **LONG_STREAMS[0],
            "id": lambda chance: f"3-{chance.randrange(300)}",
            "ids": counted_ids(lambda chance: f"3-{chance.randrange(300)}", 40),
        },
        [
            *GROUP_STEPS,
            *["XADD key 3-* name word ; XADD key 3-* 'f 1 ; XADD key 3-* 'f 2"] * 8,
            f"! XADD key {POLICY} MAXLEN length 3-* name word",
        ],
    ),
    "additions": (
        POOLS,
        [
            "SET key value",
            "! SET key value [ XX ] IFEQ value [ GET | KEEPTTL | EX seconds ]",
            "SET key value ; SET =key 'new IFEQ =value ; GET =key",
            "DEL key",
            "! ZADD key count member",
            "( ZRANK | ZREVRANK ) key member [ WITHSCORE ]",
            "XADD 'x id 'f 'v ; XADD 'x id 'g 'w ; XDEL 'x id ... ; "
            "XREAD [ COUNT 2 ] STREAMS 'x ( key | 'x ) + ( + | 0 ) ; DEL 'x",
        ],
    ),
}
CONTENTS = {"hash": [("! HPEXPIRETIME =key FIELDS 4 'a 'b 1 'm7", each_near(1_000_000))]}
