# SPDX-License-Identifier: Apache-2.0
"""The commands whose effects or errors differ between Redis 7.0 and 7.4, for redis_random.py."""
from redis_families import WORDS
from redis_families_ordered import STREAMS, timeless

REDIS_MIN = (7, 4)


def same_counters(ours, theirs):
    return timeless(ours) == timeless(theirs)


FAMILIES = {
    "stream_groups": (STREAMS[0], [
        *STREAMS[1],
        "XSETID key id [ ENTRIESADDED length ] [ MAXDELETEDID id ]",
        "XREAD [ COUNT count ] STREAMS key id",
        *["XREADGROUP GROUP group consumer [ COUNT count ] [ NOACK ] STREAMS key ( > | id )"] * 3,
        "! ( XCLAIM | XAUTOCLAIM ) key group consumer idle id",
        *[("XINFO ( STREAM key FULL | GROUPS key | CONSUMERS key group )", same_counters)] * 3,
    ]),
    "argument_errors": (WORDS, [
        "SET key bits", "! RPUSH key 'a", "DEL key",
        "BITCOUNT key [ index index [ BIT | BYTE ] ]",
        "BITPOS key bit [ index [ index [ BIT | BYTE ] ] ]",
        "LPOS key 'a RANK 1", "! BLPOP key ( 'inf | '1e30 )",
    ]),
}
