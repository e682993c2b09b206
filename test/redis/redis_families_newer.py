# SPDX-License-Identifier: Apache-2.0
"""The commands and options that came after Redis 7.0, for redis_random.py. They are compared only
if the installed Redis has them."""
from redis_families import WORDS, near, page, pairs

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


POOLS = {**WORDS, "fields": fields(1), "pairs": fields(2), "id": ["1-1", "1-2", "2-0", "3-7"]}
TIME = "EX seconds | PX millis | EXAT second | PXAT milli"
CONDITION = "[ NX | XX | GT | LT | GT | LT | 'other ]"
COMPARISON = "( IFEQ | IFNE ) text | ( IFDEQ | IFDNE ) digest"
COUNTED_PAIRS = "( 1 | 2 key value | 3 key value key value ) key value"
DIGESTS = {"": "2d06800538d394c2", "v": "f7042be43fb80714", "7": "06eed105b82285fa"}
DIGEST_OPERANDS = [*DIGESTS.values(), DIGESTS["v"].upper(), "z" * 16]
ALL_FIELDS = "FIELDS 13 " + " ".join(["member"] * 13)

FAMILIES = {
    "field_ttls": (POOLS, [
        *["HSET key ( member value ) ..."] * 3, "( HSET | HDEL ) key many", "HDEL key member ...",
        "HINCRBY key member integer", "HLEN key", ("HGETALL key", pairs),
        *(f"! {command} {CONDITION} FIELDS fields [ XX ]" for command in (
            "HEXPIRE key seconds", "HPEXPIRE key millis", "HEXPIREAT key second",
            "HPEXPIREAT key milli")),
        "HPEXPIREAT 'fixed 7000000000500 FIELDS fields ; HSET 'fixed member 1 ; "
        "( HEXPIRETIME | HPEXPIRETIME ) 'fixed FIELDS fields",
        "! HEXPIREAT key second ( FIELDS ( 0 | 2 | 'x ) member | NX NX FIELDS | 'x 1 member )",
        ("( HTTL | HEXPIRETIME ) key FIELDS fields", each_near(1000)),
        (f"( HPTTL | HPEXPIRETIME ) key {ALL_FIELDS}", each_near(1_000_000)),
        "( HPERSIST | HGETDEL ) key FIELDS fields", "HGETEX key [ PERSIST ] FIELDS fields",
        f"! HGETEX key ( {TIME} ) FIELDS fields [ PERSIST | EX ]",
        "HSETEX key [ FNX | FXX ] [ KEEPTTL ] FIELDS pairs",
        *[f"! HSETEX key [ FNX | FXX ] ( {TIME} ) FIELDS pairs [ FXX | KEEPTTL ]"] * 2,
        ("! HSCAN key 0 [ MATCH pattern ] NOVALUES COUNT 100000", page(1)),
        "RENAME key key", "COPY key key REPLACE", "! EXPIRE key seconds", "SET key value",
        "DEL key",
    ]),
    "conditions": ({**WORDS, "text": [*DIGESTS], "digest": DIGEST_OPERANDS}, [
        *["SET key text"] * 3, "! EXPIRE key seconds", "SADD key member", "DIGEST key",
        "! SETRANGE key ( count | far ) letters", "APPEND key run ; DIGEST =key",
        f"DELEX key [ {COMPARISON} ]", f"DELEX key ( {COMPARISON} )",
        f"! SET key text ( {COMPARISON} ) [ GET | KEEPTTL | {TIME} ]",
        f"! SET key text ( {COMPARISON} | NX | XX | GET ) ...",
        # With GET and a malformed digest, Redis sends two replies.
        f"SET key text ( {COMPARISON} )", f"! GETEX key ( {COMPARISON} )",
        f"MSETEX {COUNTED_PAIRS} [ NX | XX | KEEPTTL ]",
        f"! MSETEX {COUNTED_PAIRS} [ NX | XX ] ( {TIME} )",
        f"! MSETEX {COUNTED_PAIRS} ( NX | XX | KEEPTTL | GET | PERSIST | IFNE 1 | {TIME} ) ...",
    ]),
    "bit_operators": (WORDS, [
        "SET key ( bits | letters )", "APPEND key ( bits | run )", "! SETRANGE key far letters",
        *["BITOP ( DIFF | DIFF1 | ANDOR | ONE | 'diff ) key key ..."] * 4, "GET key",
        "! EXPIRE key seconds", "SADD key member", "DEL key",
    ]),
    "additions": (POOLS, [
        "SET key value", "! SET key value [ XX ] IFEQ value [ GET | KEEPTTL | EX seconds ]",
        "SET key value ; SET =key 'new IFEQ =value ; GET =key", "DEL key",
        "! ZADD key count member", "( ZRANK | ZREVRANK ) key member [ WITHSCORE ]",
        # The stream is deleted, because XINFO of a newer Redis has more fields than ours.
        "XADD 'x id 'f 'v ; XADD 'x id 'g 'w ; XDEL 'x id ... ; "
        "XREAD [ COUNT 2 ] STREAMS 'x ( key | 'x ) + ( + | 0 ) ; DEL 'x",
    ]),
}
CONTENTS = {"hash": [("! HPEXPIRETIME =key FIELDS 4 'a 'b 1 'm7", each_near(1_000_000))]}
