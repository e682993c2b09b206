# SPDX-License-Identifier: Apache-2.0
"""The cases of ./dev bench commands: at least one for each Redis command of the command table.

A case is a template for a request. These names in it are replaced:

    {key}      a value of the measured size     {at}      the position of one of its elements
    {other}    a value that overlaps it by half {member}  that element; in a stream, it has {id}
    {few}      a value with ten elements        {new}     an element that it does not have
    {target}   a key that does not exist        {end}     the position 9 elements after {at}
    {size}     the number of elements or bytes  {text}    a string of that size
    {serial}   the number of the request        {place}   the longitude and latitude of {member}
"""

import dataclasses
import functools
import hashlib
import itertools
import random

ELEMENTS = (10, 1_000, 100_000)
BYTES = (100, 10_000, 1_000_000)
FUTURE = 4_000_000_000  # in seconds since 1970
COPY, DELETE_TARGET = "COPY {key} {target}", "DEL {target}"
REFILL = "REFILL"  # instead of a command: create the values again


def exactly(replies):
    return replies


def in_any_order(replies):
    return sorted(replies.split())


def by_length(replies):
    """For replies with times, random elements or rounded numbers."""
    return replies.count(b"\n")


def by_success(_):
    """For replies that depend on a server's data structures. Errors are always detected."""


@dataclasses.dataclass(frozen=True)
class Case:
    """Only `request` is measured. With `before` and `after`, it must leave the value's size as it
    was. Those two may have several commands, separated by semicolons."""

    request: str
    after: str = ""
    before: str = ""
    compare: object = exactly
    is_whole: bool = False  # it visits or replaces the whole value, so a round sends one for each
    blocks: bool = False  # each request has its own connection, like a worker that waits for jobs
    frees: bool = False  # the measurement includes freeing the value in the background

    def is_of(self, command):
        return any(f"{part.strip()} ".startswith(f"{command} ") for part in self.request.split(";"))


whole = functools.partial(Case, is_whole=True)
storing = functools.partial(whole, after=DELETE_TARGET)
trimming = functools.partial(storing, before=COPY)
blocking = functools.partial(Case, blocks=True, compare=in_any_order)


@dataclasses.dataclass(frozen=True)
class Kind:
    """A kind of value. `add` and then `element` for each element make the command that fills it."""

    name: str
    add: str
    element: str
    length: str
    cases: list
    sizes: tuple = ELEMENTS
    elements_per_command: int = 1_000
    finish: str = ""


@functools.cache
def text(size):
    """Compresses about as well as JSON."""
    numbers = random.Random(size)
    return "".join(f'"item":{numbers.randrange(10**8):08},' for _ in range(size // 16 + 1))[:size]


def element_names(at):
    """The places form a grid with a distance of about 1 km."""
    return {
        "at": at,
        "end": at + 9,
        "member": f"member:{at:06}",
        "new": f"member:{at:06}+",
        "id": f"{at + 1}-1",
        "place": f"{10 + at % 300 / 100:.2f} {10 + at // 300 / 100:.2f}",
    }


def each(names, arguments, make=Case, container="", **options):
    return [make(f"{container} {name} {arguments}".strip(), **options) for name in names.split()]


ANY_TYPE = [
    *each("DEL UNLINK", "{target}", whole, before=COPY, frees=True),
    storing(COPY),
    *each("RENAME RENAMENX", "{key} {target}", whole, after="RENAME {target} {key}"),
    whole("MOVE {key} 1", "SELECT 1; MOVE {key} 0; SELECT 0"),
    *each("EXISTS TOUCH TYPE", "{key}"),
    Case("EXPIRE {key} 9000{serial}", "PERSIST {key}"),
    whole("PERSIST {key}", before="EXPIRE {key} 9000"),
    Case("MEMORY USAGE {key}", compare=by_length),
    Case("OBJECT ENCODING {key}", compare=by_length),
]

RESET = "SET {key} {text}"
STRINGS = [
    *ANY_TYPE,
    *each("PEXPIRE EXPIREAT", "{key} 4{serial:09}", after="PERSIST {key}"),
    Case("PEXPIREAT {key} 4{serial:012}", "PERSIST {key}"),
    *each(
        "TTL PTTL EXPIRETIME PEXPIRETIME",
        "{key}",
        before="EXPIRE {key} 9000",
        after="PERSIST {key}",
        compare=by_length,
    ),
    Case("OBJECT REFCOUNT {key}"),
    *each("GET MGET", "{key}", whole),
    *each("SET GETSET MSET", "{key} {text}", whole),
    *each("SETNX MSETNX", "{target} {text}", storing),
    *each("SETEX PSETEX", "{key} 9000000 {text}", whole, after="PERSIST {key}"),
    whole("MSETEX 1 {key} {text} EX 9000000", "PERSIST {key}"),
    whole("GETEX {key} EX 9000", "PERSIST {key}"),
    whole("GETDEL {key}", RESET),
    whole("DELIFEQ {key} {text}", RESET),
    Case("STRLEN {key}"),
    *each("GETRANGE SUBSTR", "{key} {at} {end}"),
    whole("LCS {key} {few} LEN"),
    Case("GETBIT {key} {at}"),
    Case("BITFIELD_RO {key} GET u8 #{at}"),
    whole("BITCOUNT {key}"),
    Case("BITCOUNT {key} {at} {end}"),
    Case("BITPOS {key} 1 {at}"),
    storing("BITOP XOR {target} {key} {other}"),
    Case("APPEND {key} {member}", RESET),
    Case("SETRANGE {key} {at} x", RESET),
    Case("SETBIT {key} {at} 1", RESET),
    Case("BITFIELD {key} INCRBY u8 #{at} 1", RESET),
]

KEYS = [
    *each("INCR DECR", "{member}"),
    *each("INCRBY DECRBY INCRBYFLOAT", "{member} 5"),
    Case("DBSIZE"),
    Case("RANDOMKEY", compare=by_length),
    Case("SCAN 0", compare=by_success),
    whole("KEYS *7", compare=in_any_order),
    *each("FLUSHDB FLUSHALL", "SYNC", whole, after=REFILL),
]

HYPERLOGLOGS = [
    Case("PFCOUNT {key}", compare=by_length),
    whole("PFCOUNT {key} {other}", compare=by_length),
    storing("PFMERGE {target} {key} {other}"),
    Case("PFADD {target} new:{serial}", DELETE_TARGET, COPY, by_length),
]

FIELD = "FIELDS 1 {member}"
HSET, HPERSIST = "HSET {key} {member} {at}", f"HPERSIST {{key}} {FIELD}"
HEXPIRE = f"HEXPIRE {{key}} 9000 {FIELD}"
HASHES = [
    *each("HGET HEXISTS HSTRLEN", "{key} {member}"),
    Case("HMGET {key} {member} {new}"),
    Case("HLEN {key}"),
    *each("HGETALL HKEYS HVALS", "{key}", whole, compare=in_any_order),
    Case("HSCAN {key} 0", compare=by_success),
    Case("HRANDFIELD {key}", compare=by_length),
    Case("HRANDFIELD {key} 5 WITHVALUES", compare=by_length),
    *each("HSET HMSET HINCRBY HINCRBYFLOAT", "{key} {member} {serial}"),
    *each("HSET HSETNX", "{key} {new} 1", after="HDEL {key} {new}"),
    Case("HDEL {key} {member}", HSET),
    Case(f"HGETDEL {{key}} {FIELD}", HSET),
    *ANY_TYPE,
    *each("HEXPIRE HPEXPIRE HEXPIREAT", f"{{key}} {FUTURE} {FIELD}", after=HPERSIST),
    Case(f"HPEXPIREAT {{key}} {FUTURE}000 {FIELD}", HPERSIST),
    Case(f"HGETEX {{key}} EX 9000 {FIELD}", HPERSIST),
    Case(f"HSETEX {{key}} EX 9000 {FIELD} 1", HPERSIST),
    Case(HPERSIST, before=HEXPIRE),
    *each(
        "HTTL HPTTL HEXPIRETIME HPEXPIRETIME",
        f"{{key}} {FIELD}",
        before=HEXPIRE,
        after=HPERSIST,
        compare=by_length,
    ),
]

LPUSH, RPUSH = "LPUSH {key} {new}", "RPUSH {key} {new}"
LISTS = [
    Case("LLEN {key}"),
    Case("LINDEX {key} {at}"),
    Case("LRANGE {key} {at} {end}"),
    whole("LRANGE {key} 0 -1"),
    whole("LPOS {key} {member} COUNT 0"),
    *each("SORT SORT_RO", "{key} ALPHA DESC", whole),
    Case("LSET {key} {at} {new}", "LSET {key} {at} {member}"),
    whole("LINSERT {key} BEFORE {member} {new}", "LREM {key} 1 {new}"),
    whole("LREM {key} 0 {new}", before="LINSERT {key} BEFORE {member} {new}"),
    *each("LPUSH LPUSHX", "{key} {new}", after="LTRIM {key} -{size} -1"),
    *each("RPUSH RPUSHX", "{key} {new}", after="LREM {key} -1 {new}"),
    Case("LTRIM {key} 1 -1", before=LPUSH),
    Case("LPOP {key}", before=LPUSH),
    Case("RPOP {key}", before=RPUSH),
    Case("LMPOP 1 {key} LEFT", before=LPUSH),
    Case("RPOPLPUSH {key} {target}", DELETE_TARGET, RPUSH),
    Case("LMOVE {key} {target} RIGHT LEFT", DELETE_TARGET, RPUSH),
    blocking("BLPOP {key} 1", before=LPUSH),
    blocking("BRPOP {key} 1", before=RPUSH),
    blocking("BLMPOP 1 1 {key} LEFT", before=LPUSH),
    blocking("BRPOPLPUSH {key} {target} 1", DELETE_TARGET, RPUSH),
    blocking("BLMOVE {key} {target} RIGHT LEFT 1", DELETE_TARGET, RPUSH),
    trimming("LTRIM {target} 0 4"),
    *ANY_TYPE,
]

SETS = [
    Case("SCARD {key}"),
    Case("SISMEMBER {key} {member}"),
    Case("SMISMEMBER {key} {member} {new}"),
    whole("SMEMBERS {key}", compare=in_any_order),
    Case("SSCAN {key} 0", compare=by_success),
    Case("SRANDMEMBER {key}", compare=by_length),
    Case("SRANDMEMBER {key} 5", compare=by_length),
    *each("SINTER SUNION SDIFF", "{key} {other}", whole, compare=in_any_order),
    Case("SINTER {key} {few}", compare=in_any_order),
    whole("SINTERCARD 2 {key} {other}"),
    *each("SINTERSTORE SUNIONSTORE SDIFFSTORE", "{target} {key} {other}", storing),
    Case("SADD {key} {new}", "SREM {key} {new}"),
    Case("SREM {key} {member}", "SADD {key} {member}"),
    Case("SMOVE {key} {target} {member}", "SMOVE {target} {key} {member}"),
    *ANY_TYPE,
    # This comes last, because the servers remove different members.
    Case("SPOP {key}", "SADD {key} new:{serial}", compare=by_length),
]

ZADD = "ZADD {key} {at} {member}"
LOWEST, HIGHEST = "ZADD {key} -1 {new}", "ZADD {key} {size} {new}"
SORTED_SETS = [
    Case("ZCARD {key}"),
    *each("ZSCORE ZMSCORE ZRANK ZREVRANK", "{key} {member}"),
    Case("ZCOUNT {key} {at} +inf"),
    *each("ZRANGE ZREVRANGE ZRANGEBYSCORE", "{key} {at} {end} WITHSCORES"),
    Case("ZREVRANGEBYSCORE {key} {at} -inf LIMIT 0 10"),
    whole("ZRANGE {key} 0 -1 WITHSCORES"),
    storing("ZRANGESTORE {target} {key} 0 -1"),
    Case("ZSCAN {key} 0", compare=by_success),
    Case("ZRANDMEMBER {key}", compare=by_length),
    *each("ZINTER ZUNION ZDIFF ZINTERCARD", "2 {key} {other}", whole),
    Case("ZINTER 2 {key} {few}"),
    *each("ZINTERSTORE ZUNIONSTORE ZDIFFSTORE", "{target} 2 {key} {other}", storing),
    Case("ZADD {key} {at} {new}", "ZREM {key} {new}"),
    Case("ZINCRBY {key} 2.5 {member}", ZADD),
    Case("ZREM {key} {member}", ZADD),
    Case("ZREMRANGEBYSCORE {key} {at} {at}", ZADD),
    *each("ZREMRANGEBYSCORE ZREMRANGEBYRANK", "{target} 5 {size}", trimming),
    Case("ZREMRANGEBYRANK {key} 0 0", before=LOWEST),
    Case("ZPOPMIN {key}", before=LOWEST),
    Case("ZPOPMAX {key}", before=HIGHEST),
    Case("ZMPOP 1 {key} MIN", before=LOWEST),
    blocking("BZPOPMIN {key} 1", before=LOWEST),
    blocking("BZPOPMAX {key} 1", before=HIGHEST),
    blocking("BZMPOP 1 1 {key} MIN", before=LOWEST),
    *ANY_TYPE,
]

EQUAL_SCORES = [
    Case("ZLEXCOUNT {key} [{member} +"),
    Case("ZRANGEBYLEX {key} [{member} + LIMIT 0 10"),
    Case("ZREVRANGEBYLEX {key} [{member} - LIMIT 0 10"),
    Case("ZREMRANGEBYLEX {key} [{member} [{member}", "ZADD {key} 0 {member}"),
    trimming("ZREMRANGEBYLEX {target} [member:000005 +"),
]

PLACES = [
    Case("GEOADD {key} {place} {new}", "ZREM {key} {new}"),
    Case("GEOPOS {key} {member}", compare=by_length),
    Case("GEOHASH {key} {member}"),
    Case("GEODIST {key} {member} member:000000 km"),
    *each("GEORADIUS GEORADIUS_RO", "{key} {place} 2 km", compare=in_any_order),
    *each("GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO", "{key} {member} 2 km", compare=in_any_order),
    Case("GEOSEARCH {key} FROMLONLAT {place} BYBOX 3 3 km ASC", compare=in_any_order),
    Case("GEOSEARCHSTORE {target} {key} FROMMEMBER {member} BYRADIUS 2 km", DELETE_TARGET),
]

# All entries are pending in the group `busy`.
GROUP, NO_GROUP = "XGROUP CREATE {key} new 0", "XGROUP DESTROY {key} new"
READ_ALL = f"{GROUP}; XREADGROUP GROUP new reader STREAMS {{key}} >"
XADD = "XADD {key} 9000000-* field {new}"
STREAMS = [
    Case("XLEN {key}"),
    Case("XRANGE {key} {id} + COUNT 10"),
    Case("XREVRANGE {key} {id} - COUNT 10"),
    whole("XRANGE {key} - +"),
    Case("XREAD COUNT 10 STREAMS {key} {at}-1"),
    Case("XREADGROUP GROUP new reader COUNT 10 STREAMS {key} >", NO_GROUP, GROUP),
    Case("XPENDING {key} busy"),
    Case("XPENDING {key} busy {id} + 10", compare=by_length),
    Case("XCLAIM {key} busy second 0 {id}", "XCLAIM {key} busy reader 0 {id}"),
    Case("XAUTOCLAIM {key} busy reader 0 {id} COUNT 10"),
    Case("XACK {key} busy {id}", "XCLAIM {key} busy reader 0 {id} FORCE"),
    Case("XINFO STREAM {key}", compare=by_length),
    Case("XINFO GROUPS {key}"),
    Case("XINFO CONSUMERS {key} busy", compare=by_length),
    Case("XGROUP CREATE {key} {new} 0", "XGROUP DESTROY {key} {new}"),
    Case("XGROUP SETID {key} new {id}", NO_GROUP, GROUP),
    Case("XGROUP CREATECONSUMER {key} busy {new}", "XGROUP DELCONSUMER {key} busy {new}"),
    whole("XGROUP DELCONSUMER {key} new reader", NO_GROUP, READ_ALL),
    whole(NO_GROUP, before=READ_ALL),
    *ANY_TYPE,
    Case("XDEL {target} {id}", DELETE_TARGET, COPY),
    trimming("XTRIM {target} MAXLEN 5"),
    # These come last, because they change the ids.
    Case("XSETID {key} 8000000-{serial}"),
    Case(XADD, "XTRIM {key} MAXLEN {size}"),
    Case("XADD {key} MAXLEN {size} 9000000-* field {new}"),
]

KINDS = [
    Kind("string", RESET, "", "STRLEN {key}", STRINGS, sizes=BYTES),
    Kind("database", "MSET", "{member} {at}", "DBSIZE", KEYS),
    Kind("HyperLogLog", "PFADD {key}", "{member}", "", HYPERLOGLOGS),
    Kind("hash", "HSET {key}", "{member} {at}", "HLEN {key}", HASHES),
    Kind("list", "RPUSH {key}", "{member}", "LLEN {key}", LISTS),
    Kind("set", "SADD {key}", "{member}", "SCARD {key}", SETS),
    Kind("sorted set", "ZADD {key}", "{at} {member}", "ZCARD {key}", SORTED_SETS),
    Kind("sorted set", "ZADD {key}", "0 {member}", "ZCARD {key}", EQUAL_SCORES),
    Kind("geo", "GEOADD {key}", "{place} {member}", "ZCARD {key}", PLACES),
    Kind(
        "stream",
        "XADD {key}",
        "{id} field {member}",
        "XLEN {key}",
        STREAMS,
        elements_per_command=1,
        finish="XGROUP CREATE {key} busy 0; XREADGROUP GROUP busy reader STREAMS {key} >",
    ),
]
# The first three only modify another command. The others are errors with the default settings.
UNMEASURED = {"FENCE", "ONCE", "READ", "OBJECT FREQ", "OBJECT IDLETIME"}
# Valkey 9.1 does not have these.
UNMEASURED |= {"DELEX", "DIGEST", "INCREX", "XACKDEL", "XDELEX", "CLIENT MAINT_NOTIFICATIONS"}


SCRIPT = "return(redis.call('get',KEYS[1]))"
SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()
LIBRARY = (
    "#!lua\\sname=bench\\nredis.register_function{{function_name='f',flags={{'no-writes'}},"
    "callback=function(keys)return(redis.call('get',keys[1]))end}}"
)
LOAD_LIBRARY = f"FUNCTION LOAD REPLACE {LIBRARY}"
# The commands of connections, Pub/Sub, scripts and transactions. Only their latency is measured. A
# request may be a sequence of commands, and must leave its connection as it was. In a word, \\s
# stands for a space and \\n for a newline.
OTHERS = Kind(
    "string",
    RESET,
    "",
    "",
    [
        Case("PING"),
        Case("ECHO hello"),
        Case("SELECT 0"),
        Case("HELLO 2"),
        Case("RESET"),
        Case("AUTH default any"),
        *each("ID GETNAME INFO LIST GETREDIR TRACKINGINFO UNPAUSE", "", container="CLIENT"),
        Case("CLIENT SETNAME bench"),
        Case("CLIENT SETINFO lib-name bench"),
        Case("CLIENT REPLY ON"),
        Case("CLIENT NO-EVICT OFF"),
        Case("CLIENT NO-TOUCH OFF"),
        Case("CLIENT PAUSE 0"),
        Case("CLIENT KILL ID 1{serial:09}"),
        Case("CLIENT UNBLOCK 1{serial:09}"),
        Case("CLIENT TRACKING ON OPTIN; CLIENT CACHING YES; CLIENT TRACKING OFF"),
        *(
            Case(f"{kind}SUBSCRIBE {{target}}; {kind}UNSUBSCRIBE {{target}}")
            for kind in ("", "P", "S")
        ),
        *each("PUBLISH SPUBLISH", "{target} hello"),
        *each("CHANNELS SHARDCHANNELS NUMSUB SHARDNUMSUB", "{target}", container="PUBSUB"),
        Case("PUBSUB NUMPAT"),
        Case("MULTI; SET {key} {text}; GET {key}; EXEC"),
        Case("MULTI; SET {key} {text}; DISCARD"),
        Case("WATCH {key}; UNWATCH"),
        *each("EVAL EVAL_RO", f"{SCRIPT} 1 {{key}}"),
        *each("EVALSHA EVALSHA_RO", f"{SHA} 1 {{key}}", before=f"SCRIPT LOAD {SCRIPT}"),
        Case(f"SCRIPT LOAD {SCRIPT}"),
        Case(f"SCRIPT EXISTS {SHA}"),
        Case("SCRIPT FLUSH"),
        *each("FCALL FCALL_RO", "f 1 {key}", before=LOAD_LIBRARY),
        *each("LIST STATS DUMP FLUSH", "", container="FUNCTION"),
        Case(f"{LOAD_LIBRARY}; FUNCTION DELETE bench"),
    ],
    sizes=BYTES,
)
# QUIT ends its connection, the two KILL commands need a running script, and RESTORE a binary dump.
UNMEASURED |= {"QUIT", "SCRIPT KILL", "FUNCTION KILL", "FUNCTION RESTORE"}
OTHER_CATEGORIES = {b"@connection", b"@pubsub", b"@scripting", b"@transaction"}


def redis_commands(client, is_wanted):
    """Asks a node for its commands. Names with a dot are Quorate's own."""
    connection = client.connection_pool.get_connection()
    connection.send_command("COMMAND")
    rows = itertools.chain.from_iterable(row[9] or [row] for row in connection.read_response())
    names = {
        name.decode().upper().replace("|", " ")
        for name, _, flags, _, _, _, categories, *_ in rows
        if is_wanted({*flags, *categories})
    }
    return {name for name in names if "." not in name and not name.endswith(" HELP")} - UNMEASURED


def data_commands(client):
    """Returns the commands that read or write keys. A script costs as much as its commands."""
    return redis_commands(
        client, lambda labels: {b"readonly", b"write"} & labels and b"@scripting" not in labels
    )


def other_commands(client):
    return redis_commands(client, lambda labels: OTHER_CATEGORIES & labels)


def commands_without_a_case(commands):
    return sorted(
        command
        for command in commands
        if not any(case.is_of(command) for kind in [*KINDS, OTHERS] for case in kind.cases)
    )
