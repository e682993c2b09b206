# SPDX-License-Identifier: Apache-2.0
"""The cases of ./dev verify age: one for each kind of object that a client can create.

A step is a Redis command, an HTTP request ("METHOD /path BODY"), or a function that gets the
session and a range of numbers. In a text, @ stands for the number of the object.
"""

import dataclasses
import json
import resource

MANY, FEW = 80_000, 320
HOUR_MS = 3_600_000
# The idle objects of a kind with a limit leave room for the requests that are measured.
ROOM = 16
# This is the limit of watches. A node keeps up to half of its descriptors for other purposes.
CONNECTIONS = min(10_000, resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 2) - ROOM


@dataclasses.dataclass(frozen=True)
class Kind:
    name: str
    # The parts of the server that only this case, or this one first, fills. See test_age.py.
    covers: str
    create: tuple
    retire: tuple = ()  # without any, the objects are retired by the passing of time
    prepare: tuple = ()  # once, before the first object
    finish: tuple = ()  # once, after the last object was retired
    count: int = MANY
    idle_max: int = MANY  # how many can exist at once
    is_connection: bool = False  # each object has a connection, and is retired by closing that
    nodes: int = 1
    is_slow: bool = False  # the short form creates fewer of them


def key_kind(name, covers, *create):
    return Kind(name, covers, create, (f"DEL {create[0].split()[1]}",))


def connection_kind(name, covers, *create):
    """The write is there to show whether these connections make other clients more expensive."""
    return Kind(
        name,
        covers,
        create,
        ("SET unrelated @",),
        idle_max=CONNECTIONS,
        is_connection=True,
        is_slow=True,
    )


def acknowledge_all(session, numbers):
    left = len(numbers)
    while left:
        messages = session.http("POST /v1/queues/jobs/consume", {"limit": min(left, 1_000)})
        receipts = [message["receipt"] for message in messages["messages"]]
        session.http("POST /v1/queues/jobs/ack", {"receipts": receipts})
        left -= len(receipts) or left


def kill_messages(session, numbers):
    messages = session.http("POST /v1/queues/dead/consume", {"limit": len(numbers)})["messages"]
    session.http("POST /v1/queues/dead/nack", {"receipts": [each["receipt"] for each in messages]})


def run_tests(session, numbers):
    """Each batch is a run of the same suite of tests."""
    run = f"tests{numbers[0]}"
    worker = f"/v1/workers/{run}"
    instance = session.http(f"PUT {worker}", {"pool": "tests", "cpu": 1_000})
    session.http(
        f"POST /v1/runs/{run}/tasks",
        {
            "pool": "tests",
            "suite": "suite",
            "shared": "x",
            "last": True,
            "tasks": [{"name": f"test{index}"} for index in range(len(numbers))],
        },
    )
    for number in range(1, len(numbers) + 1):
        tasks = session.http(
            f"POST {worker}/take",
            {"pool": "tests", "instance": instance["instance"], "number": number, "limit": 1_000},
        )
        if not tasks["tasks"]:
            break
        session.http(
            "POST /v1/attempts/report",
            {
                "pool": "tests",
                "results": [
                    {"attempt": task["attempt"], "verdict": "passed"} for task in tasks["tasks"]
                ],
            },
        )
    session.http(f"DELETE {worker}?pool=tests")


def run_jobs(session, numbers):
    """Each job gets a checkpoint and a savepoint."""
    for number in numbers:
        name, pool = f"job{number}", {"pool": "jobs"}
        worker = f"/v1/stream-workers/{name}"
        session.http(f"POST /v1/jobs/{name}/submit", {"script": "SELECT 1", **pool})
        (job,) = session.http(f"POST {worker}/take", {"slots": 1, "lease": "1h", **pool})["jobs"]
        session.http(
            f"POST {worker}/complete",
            {"job": name, "token": job["token"], "number": 1, "state": "x", **pool},
        )
        session.http(f"POST /v1/jobs/{name}/savepoint", pool)


def add_users(session, numbers):
    """A node hashes one password at a time, so concurrent requests could time out."""
    for number in numbers:
        session.http(f"PUT /access/users/user{number}", {"password": "a password"})


def transfer_leaderships(session, numbers):
    for _ in numbers:

        def term():
            return session.node.status()["groups"][1]["term"]

        before = term()

        def transfer():
            if term() > before:
                return ""
            target = session.cluster.followers()[0].number
            session.node.client().post("/cluster/transfer", {"group": 1, "to": target})
            return "" if term() > before else "the leader has not changed"

        session.cluster.wait(transfer)


def body(**fields):
    return json.dumps(fields)


LIBRARY = "\"#!lua name=f@\nredis.register_function('f@', function() return 1 end)\""
KINDS = (
    key_kind(
        "strings",
        "kv.kKey string generic bitmap hyperloglog transactions /v1/kv /api/v1",
        "SET string:@ x",
    ),
    key_kind("hashes", "hash", "HSET hash:@ a x", f"HPEXPIRE hash:@ {HOUR_MS} FIELDS 1 a"),
    key_kind("lists", "list", "RPUSH list:@ x"),
    key_kind("sets", "set", "SADD set:@ x"),
    key_kind("sorted-sets", "sorted-set geo", "ZADD sorted:@ 1 x"),
    Kind("members", "kv.kRow kv.kCleanupTask", ("ZADD board @ member@",), finish=("DEL board",)),
    Kind("expiring-keys", "", (f"SET expiring:@ x PX {HOUR_MS}",)),
    Kind(
        "consumer-groups",
        "stream",
        ("XGROUP CREATE events g@ 0", "XREADGROUP GROUP g@ c@ STREAMS events >"),
        ("XGROUP DESTROY events g@",),
        prepare=("XADD events * a b",),
    ),
    Kind(
        "scripts", "scripting", ("SCRIPT LOAD 'return @'",), finish=("SCRIPT FLUSH",), is_slow=True
    ),
    Kind(
        "functions", "", (f"FUNCTION LOAD {LIBRARY}",), ("FUNCTION DELETE f@",), count=10_000 - ROOM
    ),
    Kind(
        "subscriptions",
        "pubsub",
        ("SUBSCRIBE channel:@",),
        ("UNSUBSCRIBE channel:@",),
        idle_max=65_536 - ROOM,
        is_slow=True,
    ),
    Kind("rate-limits", "kv.kBucket kv", (f"KV.LIMIT limit:@ 1 1 {HOUR_MS}",)),
    Kind("fences", "", ("FENCE order:@ 5 SET fenced x",), is_slow=True),
    Kind("idempotency-keys", "", ("ONCE id@ INCR counter",), is_slow=True),
    Kind(
        "indexed-keys",
        "kv.kIndex",
        ("SET indexed:@ '{\"n\":@}'",),
        ("DEL indexed:@",),
        prepare=(
            f"POST /v1/keyspaces {body(name='indexed')}",
            "KV.USE indexed",
            "KV.CREATEINDEX numbers n",
        ),
    ),
    Kind(
        "keyspaces",
        "kv.kKeyspaceMeta /v1/keyspaces",
        (f"POST /v1/keyspaces {body(name='space@', keys_max=9)}",),
        ("DELETE /v1/keyspaces/space@",),
        is_slow=True,
    ),
    connection_kind("connections", "connection", "CLIENT TRACKING ON", "GET tracked:@"),
    connection_kind("watches", "", "KV.WATCH PREFIX watched:@"),
    Kind(
        "locks",
        "lock /v1/locks /v1/lock-owners /lock /unlock /api/lock",
        (f"LOCK.ACQUIRE lock:@ EXCLUSIVE owner:@ LEASE {HOUR_MS}",),
        ("LOCK.RELEASE lock:@ owner:@",),
    ),
    Kind(
        "queues",
        "queue queue.kQueue queue.kCounters queue.kRemovedCounts /v1/queues "
        "/queue/produce /api/queue",
        ("QUEUE.PRODUCE reply:@ x",),
        ("QUEUE.PURGE reply:@",),
    ),
    Kind(
        "messages",
        "queue.kMessage queue.kDeliveryState queue.kDedup",
        ("QUEUE.PRODUCE jobs x KEY key@ ID id@",),
        (acknowledge_all,),
    ),
    Kind(
        "dead-letters",
        "queue.kDead",
        ("QUEUE.PRODUCE dead x", kill_messages),
        prepare=("QUEUE.CONFIGURE dead DELIVERIES 1",),
        finish=("DELETE /v1/queues/dead/messages?dead=true",),
    ),
    Kind(
        "queue-writers", "queue.kWriter", ("QUEUE.APPEND rows writer@ 1 x",), ("QUEUE.PURGE rows",)
    ),
    Kind(
        "queue-fences",
        "queue.kFenceWatermark",
        ("FENCE order:@ 5 QUEUE.PRODUCE fenced x",),
        ("QUEUE.PURGE fenced",),
    ),
    Kind(
        "runs",
        "task task.kRun task.kTotals /v1/runs /api/tasks",
        ("TASK.SUBMIT run@ task payload LAST",),
        ("TASK.CANCEL run@",),
    ),
    Kind(
        "tasks",
        "task.kTask task.kSharedData task.kTestHistory task.kUnfitWorker /v1/attempts",
        (run_tests,),
    ),
    Kind(
        "workers",
        "task.kWorker /v1/workers /api/workers /workers",
        (f"TASK.REGISTER worker@ POOL pool@ LEASE {HOUR_MS}",),
        ("TASK.LEAVE worker@ POOL pool@",),
        idle_max=10_000 - ROOM,
    ),
    Kind(
        "stream-jobs",
        "stream.kJob stream.kSpec stream.kCheckpoint stream.kSavepoint "
        "stream.kReport stream.kWorker stream.kTotals /v1/jobs /jobs /jobs/submit "
        "/v1/stream-workers",
        (run_jobs,),
        (
            "STREAM.CANCEL job@ POOL jobs",
            "STREAM.LEAVE job@ POOL jobs",
            "STREAM.DROP job@ POOL jobs",
        ),
        count=FEW,
    ),
    Kind(
        "cache-regions",
        "cache /v1/caches /cache /api/cache",
        ("CACHE.CONFIGURE region@", "CACHE.PUT region@ key x", "CACHE.GET region@ key"),
        ("CACHE.DROP region@", "DELETE /v1/keyspaces/region@"),
        count=FEW,
    ),
    Kind(
        "cached-values",
        "",
        ("CACHE.PUT pages key@ x", "CACHE.GET pages key@"),
        ("CACHE.DELETE pages key@",),
        prepare=("CACHE.CONFIGURE pages",),
    ),
    Kind(
        "users",
        "/access/users",
        (add_users,),
        ("DELETE /access/users/user@",),
        count=FEW,
        is_slow=True,
    ),
    Kind(
        "tokens",
        "/access/tokens",
        (f"POST /access/tokens {body(name='token@')}",),
        ("DELETE /access/tokens/token@",),
        idle_max=10_000 - ROOM,
        is_slow=True,
    ),
    Kind("elections", "/cluster/transfer", (transfer_leaderships,), count=FEW, idle_max=0, nodes=3),
)


def expiring(name, *create, **fields):
    """A second case for a kind, whose objects expire instead of being deleted."""
    return Kind(f"expiring-{name}", "", create, **{"idle_max": 0, "is_slow": True, **fields})


def expiring_key(name, create):
    return expiring(name, create, f"PEXPIRE {create.split()[1]} {HOUR_MS}")


# The kinds above that are missing here cannot expire, or are already left to expire.
KINDS += (
    expiring_key("hashes", "HSET old-hash:@ a x"),
    expiring_key("lists", "RPUSH old-list:@ x"),
    expiring_key("sets", "SADD old-set:@ x"),
    expiring_key("sorted-sets", "ZADD old-sorted:@ 1 x"),
    expiring_key("streams", "XADD old-stream:@ * a b"),
    expiring("fields", "HSET old-fields f@ x", f"HPEXPIRE old-fields {HOUR_MS} FIELDS 1 f@"),
    expiring(
        "indexed-keys",
        f"SET old:@ '{{\"n\":@}}' PX {HOUR_MS}",
        prepare=(
            f"POST /v1/keyspaces {body(name='old')}",
            "KV.USE old",
            "KV.CREATEINDEX numbers n",
        ),
    ),
    expiring("locks", "LOCK.ACQUIRE old:@ EXCLUSIVE old:@ LEASE 1000"),
    expiring("messages", "QUEUE.PRODUCE old x KEY key@ TTL 1000"),
    expiring("workers", "TASK.REGISTER old@ POOL old@ LEASE 1000", count=10_000 - ROOM),
    expiring(
        "cached-values",
        f"CACHE.PUT old-pages key@ x TTL {HOUR_MS}",
        "CACHE.GET old-pages key@",
        prepare=("CACHE.CONFIGURE old-pages",),
    ),
    expiring("tokens", f"POST /access/tokens {body(name='old@', ttl='10ms')}"),
)

# The parts of the server that need no case, and why.
EXEMPT = {
    "server": "commands for operators, and users",
    "cluster": "views of the cluster",
    "task.kRetainedLock": "it ends by itself after one lease of a replaced worker",
    "/v1/redis": "it runs Redis commands, which have their own cases",
    "/cluster/backup": "a backup ends by itself, and an archive is one record of an operator",
    "/cluster/backups": "likewise",
    "/cluster/restore": "a restore ends by itself",
    "/cluster/nodes": "a cluster can have only 256 nodes in its life",
    "/cluster/leaders": "a setting",
    "/cluster/pin": "a setting",
    "/cluster/rebalance": "a command for operators",
    "/cluster/replication": "a setting",
    "/cluster/upgrade": "a setting",
}
