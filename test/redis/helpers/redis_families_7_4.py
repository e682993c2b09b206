# SPDX-License-Identifier: Apache-2.0
"""The commands whose effects or errors differ between Redis 7.0 and 7.4, for redis_random.py."""

from redis_families import WORDS
from redis_families_ordered import STREAMS, timeless

REDIS_MIN = (7, 4)


def without_negative_lag(reply):
    if not isinstance(reply, list):
        return reply
    return [
        max(each, 0) if before == b"lag" and each else without_negative_lag(each)
        for before, each in zip([None, *reply], reply)
    ]


def same_counters(ours, theirs):
    return timeless(ours) == timeless(without_negative_lag(theirs))


# Redis 7.4 does not cap ENTRIESREAD, so redis_families_newer.py compares its larger values.
UNCAPPED_STEPS = [
    step.replace("ENTRIESREAD count", "ENTRIESREAD 0") if isinstance(step, str) else step
    for step in STREAMS[1]
]


FAMILIES = {
    "stream_groups": (
        STREAMS[0],
        [
            *UNCAPPED_STEPS,
            "XSETID key id [ ENTRIESADDED length ] [ MAXDELETEDID id ]",
            "XREAD [ COUNT count ] STREAMS ( key ( id | $ | > ) | key key id id )",
            *["XREADGROUP GROUP group consumer [ COUNT count ] [ NOACK ] STREAMS key ( > | id )"]
            * 3,
            "XREADGROUP GROUP group consumer [ NOACK ] STREAMS key key ( > | id | $ ) >",
            "! XCLAIM key group consumer idle id ... [ ( FORCE | JUSTID | IDLE 7200000 | TIME 1 | "
            "RETRYCOUNT count | LASTID id | TIME 'x | IDLE ) ... JUSTID ] [ FORCE ]",
            "! XAUTOCLAIM key group consumer ( idle | 'x ) bound [ COUNT count ] [ JUSTID ]",
            *[("XINFO ( STREAM key FULL | GROUPS key | CONSUMERS key group )", same_counters)] * 3,
        ],
    ),
    "argument_errors": (
        WORDS,
        [
            "SET key bits",
            "! RPUSH key 'a",
            "DEL key",
            "BITCOUNT key [ index index [ BIT | BYTE ] ]",
            "BITPOS key bit [ index [ index [ BIT | BYTE ] ] ]",
            "LPOS key 'a RANK 1",
            "( ZRANK | ZREVRANK ) key 'a [ WITHSCORE ]",
            "! ( BLPOP | BZPOPMIN | BRPOPLPUSH key ) key ( 'inf | '1e30 )",
            "! BLMOVE key key LEFT RIGHT ( 'inf | '1e30 )",
            "! ( BLMPOP ( 'inf | '1e30 ) 1 key LEFT | BZMPOP ( 'inf | '1e30 ) 1 key MIN )",
        ],
    ),
}
