# SPDX-License-Identifier: Apache-2.0
"""The figures that the five systems have published, each with the name of our counterpart."""

import dataclasses
import itertools
import operator

LOWER, HIGHER = operator.le, operator.ge


@dataclasses.dataclass
class Row:
    what: str
    # The name of a figure, in which {} stands for the column. Or a function and several such names,
    # from which the value is derived.
    ours: object
    published: tuple = ()  # by column
    better: object = LOWER  # None: the figures are shown, but they are not comparable
    cause: str = ""  # shown if a published figure is missed

    @property
    def label(self):
        is_derived = isinstance(self.ours, tuple) or self.ours.endswith("per_cpu")
        return self.what + " (derived)" * is_derived

    def sources(self, column):
        names = self.ours[1:] if isinstance(self.ours, tuple) else [self.ours]
        return [name.format(column) for name in names]

    def value(self, figures, column):
        derive = self.ours[0] if isinstance(self.ours, tuple) else float
        values = [figures.get(name) for name in self.sources(column)]
        return None if None in values else derive(*values)


@dataclasses.dataclass
class Table:
    title: str
    columns: dict  # headings, by the text that replaces {}
    rows: list

    def cells(self, row, figures):
        """Returns (column, ours, published) for each column. A missing figure is None."""
        return [
            (column, row.value(figures, column), published)
            for column, published in itertools.zip_longest(self.columns, row.published)
        ]


def nodes(*counts):
    return {count: f"{count} node{'s' * (count > 1)}" for count in counts}


def named(pattern, *columns):
    return {column: pattern.format(column) for column in columns}


def rate_of_core(micros):
    return 1e6 / micros


ONE = {"": "Quorate (published)"}
SYNC = "waits for a sync of the disk"
CORES = "all nodes and the load share the cores"
SOCKET = "each call crosses a socket"
MODES = (("unsynced", CORES), ("synced", SYNC))

CONCORD_LATENCIES = {
    "put": (190, 780, 1250, 1750),
    "delete": (180, 750, 1200),
    "touch": (200, 800, 1300),
}
CONCORD_READS = (
    ("eventual", "get, eventual, like Concord's", 35),
    ("get", "get, linearizable", None),
    ("cached", "get through the cache, never stale", None),
    ("bounded", "get, at most 100 ms stale", None),
    ("future", "get_future, which always uses the node's thread", None),
)
CONCORD_READERS = {
    "1_leader": "single node",
    "3_leader": "leader of 3",
    "3_follower": "follower of 3",
}
CONCORD = {
    "concord-latency": Table(
        "embedded in C++: median latency, µs",
        nodes(1, 3, 5, 7),
        [
            *(
                Row(f"{verb}, {mode}", f"{mode}_{{}}_{verb}_p50", published, cause=cause)
                for mode, cause in MODES
                for verb, published in CONCORD_LATENCIES.items()
            ),
            Row("one sync of this disk, without Quorate", "bare_sync"),
        ],
    ),
    "concord-reads": Table(
        "embedded in C++: median latency, µs",
        CONCORD_READERS,
        [
            *(
                Row(what + beside, f"reads_{{}}_{load}_{name}_p50", (published,) * 3)
                for load, beside in (("idle", ""), ("writing", ", with a concurrent writer"))
                for name, what, published in CONCORD_READS
            ),
            *(
                Row(
                    f"get, linearizable, with a concurrent writer: {part}",
                    f"reads_{{}}_writing_get_{part}",
                )
                for part in ("mean", "p99")
            ),
        ],
    ),
    "concord-local": Table(
        "embedded in C++: at a follower of 3, µs",
        named("{}", "p50", "mean", "p99"),
        [
            Row("get with local reads, never stale", "local_3_follower_idle_get_{}"),
            Row("the same, with a concurrent writer", "local_3_follower_writing_get_{}"),
        ],
    ),
    "concord-rate": Table(
        "embedded in C++: keys written a second",
        nodes(1, 3, 5, 7),
        [
            *(
                Row(f"{what}, {mode}", f"{mode}_{{}}_{load}_rate", better=HIGHER)
                for load, what in (("bulk", "500 keys in a call"), ("single", "one key in a call"))
                for mode, _ in MODES
            ),
            Row("500 keys in a call, synced, per CPU second", "synced_{}_bulk_per_cpu"),
            Row("one key in a call, synced, per CPU second", "synced_{}_single_per_cpu"),
        ],
    ),
    "concord-uses": Table(
        "embedded in C++: three nodes",
        named("{}", "unsynced", "synced"),
        [
            Row("update a session, µs", "{}_3_put_ttl_p50", (2000, 2000), cause=SYNC),
            Row("put at a follower, µs", "{}_3_follower_put_p50"),
            Row("check a rate limit, µs", "{}_3_rate_limit_p50", (5000, 5000), cause=SYNC),
            Row(
                "10,000 sessions: operations a second",
                "{}_3_sessions_rate",
                (200_000, 200_000),
                HIGHER,
                CORES,
            ),
            Row("the same per CPU second", "{}_3_sessions_per_cpu"),
            Row(
                "p99.9 at 20,000 a second, a tenth of Concord's rate, µs",
                "tail_{}_3_sessions_p999",
                (5000, 5000),
            ),
            Row("p99.9 of one sync of this disk, without Quorate, µs", "tail_bare_p999"),
            Row(
                "speed-up by batches of 100",
                (operator.truediv, "{}_3_batch100_rate", "{}_3_batch1_rate"),
                (20, 20),
                None,
            ),
        ],
    ),
    "concord-elixir": Table(
        "the Elixir client: three nodes, synced",
        ONE,
        [
            *(
                Row(
                    f"{what}, one process, median, µs",
                    f"elixir_{name}_p50",
                    (published,),
                    cause=SOCKET,
                )
                for name, what, published in (
                    ("session_update", "update a session", 2000),
                    ("session_read", "read a session", 500),
                    ("flag", "check a feature flag", 35),
                    ("rate_limit", "check a rate limit", 5000),
                )
            ),
            Row(
                "10,000 sessions, 1,000 processes: operations a second",
                "elixir_sessions_rate",
                (200_000,),
                HIGHER,
                CORES,
            ),
            Row("feature flags, 1,000 processes: checks a second", "elixir_flag_rate"),
            Row("rate limits, 1,000 processes: checks a second", "elixir_rate_limit_rate"),
            Row("connections of these 1,000 processes", "elixir_connections"),
        ],
    ),
    "concord-failures": Table(
        "three nodes",
        ONE,
        [
            Row("the leader is killed: until the next write, s", "failover_3_killed_gap", (5.5,)),
            Row(
                "the same, plus its restart and catch-up, s",
                (operator.add, "failover_3_killed_gap", "failover_3_killed_back"),
                (7,),
            ),
        ],
    ),
}

MESI_RATES = {
    "locks": (2500, 1200, 1800, 2100, 2300),
    "queue": (4000, 6500, 10_200, 13_800, 16_500),
    "cache": (15_000, 8000, 12_500, 16_200, 18_900),
}
MESI = {
    "mesi-rate": Table(
        "operations a second; up to 3 replicas",
        nodes(1, 3, 5, 7, 9),
        [
            Row(
                service + " plus unlocks" * (service == "locks"),
                f"nodes{{}}_saturated_{service}_rate",
                published,
                HIGHER,
                CORES,
            )
            for service, published in MESI_RATES.items()
        ],
    ),
    "mesi-saturated": Table(
        "latency at these rates, ms; up to 3 replicas",
        nodes(1, 3, 5, 7, 9),
        [
            *(
                Row(f"acquire a lock, {part}", f"nodes{{}}_saturated_locks_{part}")
                for part in ("p50", "p90", "p99")
            ),
            Row("enqueue, mean", "nodes{}_saturated_queue_mean"),
            Row("cache read, mean", "nodes{}_saturated_cache_read"),
        ],
    ),
    "mesi-latency": Table(
        "latency below saturation, ms",
        nodes(1, 3),
        [
            *(
                Row(
                    f"{service}: at this rate a second",
                    f"nodes{{}}_paced_{service}_rate",
                    published[:2],
                    None,
                )
                for service, published in MESI_RATES.items()
            ),
            Row("acquire a lock, mean", "nodes{}_paced_locks_mean", (3.2, 8.3), cause=CORES),
            *(
                Row(
                    f"acquire a lock, {part}",
                    f"nodes{{}}_paced_locks_{part}",
                    (None, published),
                    cause=CORES,
                )
                for part, published in (("p50", 7.2), ("p90", 12.5), ("p99", 15.8))
            ),
            Row("enqueue, mean", "nodes{}_paced_queue_mean", (1.5, 2.1), cause=CORES),
            Row("dequeue, mean", "nodes{}_paced_queue_dequeue", (None, 3.4), cause=CORES),
            Row(
                "cache read, mean, against the report's hits",
                "nodes{}_paced_cache_read",
                (None, 0.8),
                cause="ours includes misses, and waits for writes in progress",
            ),
            Row(
                "the same, against the mean of the report's hits and misses, which we derived",
                "nodes{}_paced_cache_read",
                (None, 2.56),
                None,
            ),
        ],
    ),
    "mesi-stages": Table(
        "one client, mean, ms",
        {"lock": "acquire", "enqueue": "enqueue"},
        [
            Row("network and HTTP", "nodes1_stage_http", (1.2, 0.8), None),
            Row(
                "local log, sync and state",
                (operator.sub, "nodes1_stage_{}", "nodes1_stage_http"),
                (1.3, 0.7),
                None,
            ),
            Row(
                "replication",
                (operator.sub, "nodes3_stage_{}", "nodes1_stage_{}"),
                (5.8, 0.6),
                None,
            ),
            Row("total on three nodes", "nodes3_stage_{}", (8.3, 2.1), None),
        ],
    ),
    "mesi-cache": Table(
        "cache, three nodes",
        ONE,
        [
            Row(
                "hit rate with popular reads and uniform writes, %",
                "nodes3_hits_implied_125_share",
                (85,),
                HIGHER,
            ),
            Row(
                "invalidations per 100 operations",
                "nodes3_hits_implied_125_invalidations",
                (1,),
                None,
            ),
            Row(
                "messages per 100 operations; the report does not count fetches",
                "nodes3_hits_implied_125_messages",
                (2,),
                None,
            ),
            *(
                Row(f"{state} entries, %", f"nodes3_hits_implied_125_{state}", (published,), None)
                for state, published in (
                    ("modified", 12),
                    ("exclusive", 23),
                    ("shared", 58),
                    ("invalid", 7),
                )
            ),
        ],
    ),
    "mesi-hits": Table(
        "hit rate, %",
        {skew: f"Zipf {skew / 100:g}" for skew in (0, 50, 80, 99, 120, 140, 160)},
        [
            Row("20 % writes", "nodes3_hits_mixed_{}_share"),
            Row("an ideal LRU that updates", "nodes3_hits_mixed_{}_ideal_updating"),
            Row("an ideal LRU that invalidates", "nodes3_hits_mixed_{}_ideal_invalidating"),
            Row("only reads", "nodes3_hits_reads_{}_share"),
        ],
    ),
    "mesi-usage": Table(
        "the busiest of three nodes",
        named("{}", *MESI_RATES),
        [
            Row(f"{what}, {how}", f"nodes3_{load}_{{}}_{name}", (published,) * 3, None)
            for name, what, both in (
                ("cpu", "% of a core", (35, 68)),
                ("memory", "MB", (512, 890)),
                ("sent", "kB/s to other nodes", (11_000, 42_000)),
            )
            for load, how, published in zip(
                ("paced", "saturated"), ("below saturation", "saturated"), both
            )
        ],
    ),
    "mesi-failure": Table(
        "queues, when one of three nodes is killed",
        ONE,
        [
            Row("longest pause of a queue, s", "nodes3_failure_gap", (1.2,)),
            Row("lost messages", "nodes3_failure_lost", (0,), None),
            Row("messages that were delivered twice", "nodes3_failure_duplicates"),
            Row(
                "node down: messages a second",
                "nodes3_failure_down_saturated_rate",
                (4200,),
                HIGHER,
                CORES,
            ),
            Row("node down: enqueue, ms", "nodes3_failure_down_paced_mean", (8.5,), cause=SYNC),
            Row(
                "node down: at this rate a second", "nodes3_failure_down_paced_rate", (4200,), None
            ),
            Row("restart until caught up, s", "nodes3_failure_back", (2.5,)),
            Row(
                "afterwards: messages a second",
                "nodes3_failure_after_saturated_rate",
                (6450,),
                HIGHER,
                CORES,
            ),
            Row("afterwards: enqueue, ms", "nodes3_failure_after_paced_mean", (2.3,), cause=CORES),
            Row(
                "afterwards: at this rate a second",
                "nodes3_failure_after_paced_rate",
                (6450,),
                None,
            ),
            Row(
                "a silent leader is replaced (the coordinator's load), s",
                "failover_3_paused_gap",
                (3.5,),
            ),
        ],
    ),
}

LOCUST_ROUTES = named(
    "{}",
    "GET /cache",
    "POST /cache",
    "POST /lock",
    "POST /unlock",
    "POST /queue/produce",
    "GET /queue/consume",
) | {"Aggregated": "all"}
LOCUST = {
    "locust-routes": Table(
        "by route",
        LOCUST_ROUTES,
        [
            Row("mean, ms", "locust {} mean", (3, 6, 38, 59, 8, 5, 22), cause=SYNC),
            Row("minimum, ms", "locust {} min", (1, 2, 8, 10, 2, 1, 1), cause=SYNC),
            Row(
                "maximum, ms",
                "locust {} max",
                (15, 22, 95, 101, 28, 18, 101),
                cause="a single request, probably delayed because Locust shares the cores",
            ),
            Row(
                "requests a second",
                "locust {} rate",
                (25.06, 2.62, 14.53, 14.53, 14.16, 3.93, 74.83),
                None,
            ),
            Row("failures", "locust {} failures", (0,) * 7, None),
        ],
    ),
    "locust-percentiles": Table(
        "latency, ms",
        named("p{}", 50, 75, 90, 95, 99),
        [Row("all routes", "locust Aggregated p{}", (18, 28, 38, 45, 68))],
    ),
    "locust-time": Table(
        "requests a second",
        {end: f"{end - 5} to {end} s" for end in range(5, 35, 5)},
        [Row("all routes", "locust rate until {}", (72.4, 75.8, 76.2, 74.1, 73.9, 75.3), None)],
    ),
    "locust-nodes": Table(
        "one node against three",
        nodes(1, 3),
        [
            Row("requests a second, without pauses", "locust unpaused {}", (200, 74.83), None),
            Row("lock, one client, ms", "nodes{}_stage_lock", (5, 38), None),
            Row("produce, one client, ms", "nodes{}_stage_enqueue", (2, 5), None),
            Row("cache hit, one client, ms", "nodes{}_stage_hit", (0.5, 3), None),
            Row("first read of a key, one client, ms", "nodes{}_stage_miss", (None, 12), None),
        ],
    ),
    "locust-usage": Table(
        "the busiest node",
        ONE,
        [
            Row("% of a core", "locust cpu", (40,), None),
            Row("memory, MB", "locust memory", (180,)),
            Row("Mbit/s to other nodes", "locust mbit", (6,), None),
        ],
    ),
}

COORDINATOR_QUERIES = (3.2, 3.5, 3.8), (15_400, 42_800, 68_500)
COORDINATOR_OPERATIONS = (
    ("register", "register a worker", (5.2, 12.8, 18.4), (5120, 4280, 3850)),
    ("submit", "submit a task", (8.7, 17.5, 26.2), (3960, 3320, 2980)),
    ("update", "update a status", (4.1, 9.8, 14.7), (6250, 5240, 4720)),
    ("lookup", "query one task, consistency=follower", *COORDINATOR_QUERIES),
    ("full_list", "list 1,000 tasks, as the coordinator's benchmark does", *COORDINATOR_QUERIES),
)
COORDINATOR_CAUSES = {"full_list": "each response has 1,000 tasks"}
COORDINATOR_LOADS = (
    (0, (2, 3, 4), (None, 5, 8, 11)),
    (100, (15, 18, 20), (None, 120, 180, 240)),
    (1000, (30, 35, 40), (None, 450, 720, 980)),
    (3000, (70, 75, 80), (None, 1800, 2900, 3800)),
)
COORDINATOR = {
    "coordinator-latency": Table(
        "median latency below saturation, ms",
        nodes(1, 3, 5, 7),
        [
            Row(
                what,
                f"operations_{{}}_{name}_paced",
                published,
                cause=COORDINATOR_CAUSES.get(name, CORES),
            )
            for name, what, published, _ in COORDINATOR_OPERATIONS
        ],
    ),
    "coordinator-rate": Table(
        "operations a second",
        nodes(1, 3, 5, 7),
        [
            *(
                Row(
                    what,
                    f"operations_{{}}_{name}_rate",
                    published,
                    HIGHER,
                    COORDINATOR_CAUSES.get(name, CORES),
                )
                for name, what, _, published in COORDINATOR_OPERATIONS
            ),
            Row("one task: CPU time of the busiest node, µs", "operations_{}_lookup_busiest"),
            Row(
                "one task, with a core for each node",
                (rate_of_core, "operations_{}_lookup_busiest"),
                COORDINATOR_QUERIES[1],
                None,
            ),
        ],
    ),
    "coordinator-failover": Table(
        "failover, s",
        nodes(3, 5, 7),
        [
            Row("leader killed", "failover_{}_killed_gap", (2.4, 2.6, 2.8)),
            Row("leader cut off", "failover_{}_paused_gap", (3.1, 3.5, 3.9)),
            Row("largest minority killed", "failover_{}_minority_gap", (4.2, 4.8, 5.5)),
        ],
    ),
    "coordinator-recovery": Table(
        "recovery, s",
        nodes(3, 5),
        [
            Row("one node restarts", "failover_{}_killed_back", (4.2, 4.5)),
            Row("all nodes restart from their disks", "recovery_{}_all_back", (12.8, 13.5)),
            Row("full state sync of an empty node", "recovery_{}_empty_back", (18.5, 24.2)),
            Row(
                "a paused leader continues; the coordinator heals a split brain",
                "failover_{}_paused_back",
                (8.3, 10.7),
                None,
            ),
        ],
    ),
    "coordinator-usage": Table(
        "the busiest node",
        nodes(1, 3, 5, 7),
        [
            *(
                Row(
                    f"% of a core at {rate:,} tasks a second",
                    f"usage_{{}}_{rate}_cpu",
                    published,
                    None,
                )
                for rate, published, _ in COORDINATOR_LOADS
            ),
            *(
                Row(
                    f"kB/s to other nodes at {rate:,} tasks a second",
                    f"usage_{{}}_{rate}_sent",
                    published,
                    None if rate else LOWER,
                    "nodes exchange heartbeats every 50 ms",
                )
                for rate, _, published in COORDINATOR_LOADS
            ),
            *(
                Row(f"MB with {tasks:,} tasks", f"memory_{{}}_{tasks}_resident", published)
                for tasks, published in (
                    (0, (180, 210, 240)),
                    (1000, (320, 350, 380)),
                    (10_000, (780, 820, 850)),
                    (100_000, (2400, 2600, 2700)),
                )
            ),
        ],
    ),
    "coordinator-regions": Table(
        "three nodes",
        named("{} ms apart", 2, 30, 70),
        [
            Row("latency of a write, ms", "r{}_write", (15.2, 42.5, 98.7), None),
            Row("writes a second, 256 clients", "r{}_rate", (3850, 1860, 820), None),
            Row("failover, s", "r{}_failover", (2.4, 5.8, 12.3), None),
        ],
    ),
    "coordinator-clients": Table(
        "median response time, ms",
        named("{:,} clients", 100, 500, 1000, 5000, 10_000),
        [
            Row("3 nodes", "clients_3_{}_p50", (28.5, 62.3, 124.8, 582.4, 1248.6), cause=CORES),
            Row("5 nodes", "clients_5_{}_p50", (32.1, 58.7, 105.3, 385.6, 712.9), cause=CORES),
        ],
    ),
    "coordinator-batches": Table(
        "one client",
        named("batches of {}", 1, 10, 50, 100, 500),
        [
            Row("tasks a second", "batch_3_{}_rate"),
            Row(
                "latency, ms, against the published 17.5 ms plus its percentage",
                "batch_3_{}_p50",
                (17.5, 18.4, 19.6, 20.7, 23.6),
                None,
            ),
        ],
    ),
    "coordinator-pool": Table(
        "at the leader",
        named("{} connections", 10, 50, 100),
        [
            Row("queries a second", "pool_3_{}_rate"),
            Row("queries per CPU second", "pool_3_{}_per_cpu"),
        ],
    ),
    "coordinator-compaction": Table(
        "a snapshot after",
        named("{} MiB of log", 1, 2, 10) | {1024: "1 GiB"},
        [
            Row("snapshots per 100,000 writes", "compaction_1_{}_snapshots", (20, 10, 2, 0), None),
            Row("memory, MB", "compaction_1_{}_memory"),
            Row("CPU time of a write, µs (derived)", "compaction_1_{}_cpu"),
        ],
    ),
}

STREAMS = {
    "streams-latency": Table(
        "Kafka to Kafka, ms",
        named("p{}", 50, 95, 99),
        [
            Row("map and filter", "kafka_simple_p{}", (12, 28, 45), cause=CORES),
            Row("window of 10 s", "kafka_stateful_p{}", (None, None, 50), cause=CORES),
            Row("bare consumer and producer, without Quorate", "kafka_bare_p{}"),
        ],
    ),
    "streams-exact": Table(
        "map and filter, exactly once, ms",
        named("p{}", 50, 95, 99),
        [
            Row(
                "a consumer that does not wait for commits, like the platform's",
                "kafka_exact_uncommitted_p{}",
                (12, 28, 45),
                cause="by default, a row is sent only after its checkpoint",
            ),
            Row(
                "the same with the eager sink",
                "kafka_eager_uncommitted_p{}",
                (12, 28, 45),
                cause=CORES,
            ),
            Row("a consumer that reads only committed rows", "kafka_exact_committed_p{}"),
            Row("the same with the eager sink", "kafka_eager_committed_p{}"),
        ],
    ),
    "streams-flink": Table(
        "map and filter in Flink, ms",
        named("p{}", 50, 95, 99),
        [
            Row("at least once", "flink_at_least_once_uncommitted_p{}"),
            Row(
                "exactly once, a consumer like the platform's", "flink_exactly_once_uncommitted_p{}"
            ),
            Row("exactly once, only committed rows", "flink_exactly_once_committed_p{}"),
        ],
    ),
    "streams-rate": Table(
        "records",
        named("{}", "simple", "stateful", "chained"),
        [
            Row("a second", "kafka_{}_rate", (45_000, 30_000, 100_000), HIGHER, CORES),
            Row(
                "per CPU second",
                "kafka_{}_per_cpu",
                (50_000, 50_000, 50_000),
                HIGHER,
                "Python handles each record, and the time includes the start",
            ),
        ],
    ),
    "streams-failures": Table(
        "seconds",
        ONE,
        [
            Row(
                "an incremental checkpoint, while the state grows to 1.6 GB and changes; mean",
                "checkpoint_seconds",
                (1,),
            ),
            Row("a worker is killed: the longest delay of a record", "kafka_recovery", (10,)),
        ],
    ),
}

TABLES = CONCORD | MESI | LOCUST | COORDINATOR | STREAMS

# The cells that the overview repeats, by heading: the table, the start of the row, and the column.
HEADLINES = {
    "concord": {
        "embedded in C++: put, µs": ("concord-latency", "put, synced", 3),
        "eventual get at a follower, µs": ("concord-reads", "get, eventual", "3_follower"),
        "the same, linearizable": ("concord-reads", "get, linearizable", "3_follower"),
        "the same, cached": ("concord-reads", "get through the cache", "3_follower"),
        "the same, with local reads": ("concord-local", "get with local reads", "p50"),
        "p99.9, µs": ("concord-uses", "p99.9 at", "synced"),
    },
    "mesi": {
        "locks plus unlocks a second": ("mesi-rate", "locks", 3),
        "messages a second": ("mesi-rate", "queue", 3),
        "enqueue at the published rate, ms": ("mesi-latency", "enqueue", 3),
        "cache operations a second": ("mesi-rate", "cache", 3),
        "hit rate with uniform writes, %": ("mesi-cache", "hit rate with popular reads", ""),
        "failover of a queue, s": ("mesi-failure", "longest pause", ""),
    },
    "locust": {
        "mean, ms": ("locust-routes", "mean", "Aggregated"),
        "p99, ms": ("locust-percentiles", "all routes", 99),
        "lock, ms": ("locust-routes", "mean", "POST /lock"),
        "consume, ms": ("locust-routes", "mean", "GET /queue/consume"),
        "memory, MB": ("locust-usage", "memory", ""),
    },
    "coordinator": {
        "tasks submitted a second": ("coordinator-rate", "submit a task", 3),
        "status updates a second": ("coordinator-rate", "update a status", 3),
        "queries of one task a second, never stale": ("coordinator-rate", "query one task", 3),
        "lists a second": ("coordinator-rate", "list", 3),
        "failover, s": ("coordinator-failover", "leader killed", 3),
        "MB with 100,000 tasks": ("coordinator-usage", "MB with 100,000", 3),
    },
    "streams": {
        "records a second, at least once": ("streams-rate", "a second", "simple"),
        "the same with windows": ("streams-rate", "a second", "stateful"),
        "p99, at least once, ms": ("streams-latency", "map and filter", 99),
        "p99, exactly once, ms": ("streams-exact", "a consumer that does not wait", 99),
        "the same, eager": ("streams-exact", "the same with the eager sink", 99),
        "recovery, s": ("streams-failures", "a worker is killed", ""),
    },
}

# The table of the README: the system, the measurement, its unit, and the cell, as in HEADLINES.
README_ROWS = [
    (
        "Concord",
        "Write latency (Quorate embedded in C++)",
        " µs",
        ("concord-latency", "put, synced", 3),
    ),
    ("MESI report", "Lock operations per second", "", ("mesi-rate", "locks", 3)),
    ("MESI report", "Queue messages per second", "", ("mesi-rate", "queue", 3)),
    ("Locust report", "Mean response time", " ms", ("locust-routes", "mean", "Aggregated")),
    ("Coordinator", "Tasks submitted per second", "", ("coordinator-rate", "submit a task", 3)),
    (
        "Coordinator",
        "Failover after a leader crash",
        " s",
        ("coordinator-failover", "leader killed", 3),
    ),
    (
        "Stream platform",
        "Records per second (Quorate: at least once)",
        "",
        ("streams-rate", "a second", "simple"),
    ),
]
# The paragraphs of the README on published figures that Quorate misses, each with its cell.
README_LOSSES = [
    (
        "**Concord's write rate.** The document gives 1.3 million writes per second on three "
        "nodes. Our embedded C++ library reaches {ours}, with 4,096 calls in flight. We suspect "
        "a unit error in the document, because one write every 780 µs is about 1,300 per second.",
        ("concord-rate", "one key in a call, synced", 3),
    ),
    (
        "**Queues on five or more nodes.** On nine, the MESI report reaches {theirs} messages per "
        "second. Quorate reaches {ours}, with all nine nodes sharing two cores. We have not yet "
        "measured a cluster on separate hosts, but have [emulated one](docs/guide/growing.md).",
        ("mesi-rate", "queue", 9),
    ),
    (
        "**Task lists.** The coordinator answers {theirs} queries per second. Quorate answers "
        "{ours} when each query returns 1,000 tasks, as in the coordinator's benchmark.",
        ("coordinator-rate", "list", 3),
    ),
    (
        "**Exactly-once latency.** The stream platform reports a p99 of {theirs} ms. Ours is "
        "{ours} ms, because by default Quorate holds each result until the next checkpoint.",
        ("streams-exact", "a consumer that does not wait", 99),
    ),
]
