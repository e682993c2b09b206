# SPDX-License-Identifier: Apache-2.0
"""The figures that the five systems have published, each with the name of our counterpart."""

import dataclasses
import operator

LOWER, HIGHER = operator.le, operator.ge


@dataclasses.dataclass
class Row:
    what: str
    # The name of a figure, in which {} stands for the column. Or a function and several such names,
    # from which the value is derived.
    ours: object
    published: tuple  # by column; a cell without a published figure stays empty
    better: object = LOWER  # None: the figures are shown, but they are not comparable
    cause: str = ""  # shown if a published figure is missed

    @property
    def label(self):
        return self.what + " (derived)" * isinstance(self.ours, tuple)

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
        """Returns (column, ours, published) for each column that has a published figure. Ours is
        None if it has not been measured."""
        return [
            (column, row.value(figures, column), published)
            for column, published in zip(self.columns, row.published)
            if published is not None
        ]


def nodes(*counts):
    return {count: f"{count} node{'s' * (count > 1)}" for count in counts}


def named(pattern, *columns):
    return {column: pattern.format(column) for column in columns}


def percent_more(value, base):
    return 100 * (value / base - 1)


ONE = {"": "Quorate (published)"}
SYNC = "waits for a sync of the disk"
CORES = "all nodes and the load share the cores"
SOCKET = "each call crosses a socket"

CONCORD = {
    "concord-writes": Table(
        "embedded in C++, synced",
        nodes(1, 3, 5, 7),
        [
            Row("put, median, µs", "synced_{}_put_p50", (190, 780, 1250, 1750), cause=SYNC),
            Row("delete, median, µs", "synced_{}_delete_p50", (180, 750, 1200), cause=SYNC),
            Row("touch, median, µs", "synced_{}_touch_p50", (200, 800, 1300), cause=SYNC),
            Row("get at the leader, median, µs", "synced_{}_get_p50", (35, 35, 35)),
            Row(
                "puts a second; ours have 4,096 calls in flight",
                "synced_{}_single_rate",
                (5_300_000, 1_300_000, 800_000, 570_000),
                HIGHER,
                "the published rates appear to be a unit error",
            ),
        ],
    ),
    "concord-uses": Table(
        "embedded in C++, three nodes",
        ONE,
        [
            Row(
                "linearizable get at a follower, median, µs",
                "reads_3_follower_idle_get_p50",
                (35,),
                cause="it takes a round trip to the leader",
            ),
            Row(
                "eventual get at a follower, median, µs; Concord's is an estimate",
                "reads_3_follower_idle_eventual_p50",
                (5,),
            ),
            Row("update a session, median, µs", "synced_3_put_ttl_p50", (2000,), cause=SYNC),
            Row(
                "check a rate limit, median, µs; ours is one call instead of a get and a put",
                "synced_3_rate_limit_p50",
                (5000,),
                cause=SYNC,
            ),
            Row(
                "10,000 sessions, operations a second; we chose 30 % writes and 128 callers",
                "synced_3_sessions_rate",
                (200_000,),
                HIGHER,
                CORES,
            ),
            Row(
                "their p99.9, µs; ours at a tenth of Concord's rate, as the median of 15 windows",
                "tail_synced_3_sessions_p999",
                (5000,),
            ),
            Row(
                "speed-up by batches; we chose 100 keys",
                (operator.truediv, "synced_3_batch100_rate", "synced_3_batch1_rate"),
                (20,),
                None,
            ),
        ],
    ),
    "concord-failures": Table(
        "three server processes, with the coordinator's load",
        ONE,
        [
            Row(
                "failover, s; our election timeout is 150 to 300 ms, and Concord's is 5 s",
                "failover_3_killed_gap",
                (5.5,),
            ),
            Row(
                "the same, plus the restart and catch-up of the node, s",
                (operator.add, "failover_3_killed_gap", "failover_3_killed_back"),
                (7,),
            ),
        ],
    ),
    "concord-elixir": Table(
        "the Elixir client over sockets, three nodes",
        ONE,
        [
            *(
                Row(f"{what}, median, µs", f"elixir_{name}_p50", (published,), cause=SOCKET)
                for name, what, published in (
                    ("session_update", "update a session", 2000),
                    ("session_read", "read a session", 500),
                    ("flag", "check a feature flag", 35),
                    ("rate_limit", "check a rate limit", 5000),
                )
            ),
            Row(
                "10,000 sessions, operations a second; we chose 30 % writes and 1,000 processes",
                "elixir_sessions_rate",
                (200_000,),
                HIGHER,
                CORES,
            ),
        ],
    ),
}

# The columns are 1, 3, 5, 7 and 9 nodes. bench/cluster/scaling.py compares the last four.
MESI_RATES = {
    "locks": (2500, 1200, 1800, 2100, 2300),
    "queue": (4000, 6500, 10_200, 13_800, 16_500),
    "cache": (15_000, 8000, 12_500, 16_200, 18_900),
}
MESI = {
    "mesi-rate": Table(
        "operations a second",
        nodes(1, 3),
        [
            Row(what, f"nodes{{}}_saturated_{service}_rate", MESI_RATES[service], HIGHER, CORES)
            for service, what in (
                ("locks", "locks; we count an acquire and a release as two"),
                ("queue", "messages; ours are enqueued, delivered and acknowledged"),
                ("cache", "cache; we chose keys by Zipf 0.99"),
            )
        ],
    ),
    "mesi-latency": Table(
        "latency at the published rates, ms",
        nodes(1, 3),
        [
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
                "cache hit, mean; ours includes the misses",
                "nodes{}_paced_cache_read",
                (None, 0.8),
                cause=CORES,
            ),
        ],
    ),
    "mesi-stages": Table(
        "mean, ms; ours with one client, the report's under load",
        {"lock": "acquire", "enqueue": "enqueue"},
        [
            Row("network; ours is an empty HTTP request", "nodes1_stage_http", (1.2, 0.8), None),
            Row(
                "local work; ours is one node less the network",
                (operator.sub, "nodes1_stage_{}", "nodes1_stage_http"),
                (1.3, 0.7),
                None,
            ),
            Row(
                "replication; ours is three nodes less one",
                (operator.sub, "nodes3_stage_{}", "nodes1_stage_{}"),
                (5.8, 0.6),
                None,
            ),
        ],
    ),
    "mesi-cache": Table(
        "cache, three nodes",
        ONE,
        [
            Row(
                "hit rate, %; ours at the followers, with reads by Zipf 1.25 and uniform writes",
                "nodes3_hits_implied_125_share",
                (85,),
                None,
            ),
            Row(
                "invalidations per 100 operations",
                "nodes3_hits_implied_125_invalidations",
                (1,),
                None,
            ),
            Row(
                "messages per 100 operations; ours include the fetches",
                "nodes3_hits_implied_125_messages",
                (2,),
                None,
            ),
        ],
    ),
    "mesi-states": Table(
        "cache entries, %",
        named("{}", "modified", "exclusive", "shared", "invalid"),
        [Row("ours without `--write-back`", "nodes3_hits_implied_125_{}", (12, 23, 58, 7), None)],
    ),
    "mesi-usage": Table(
        "the busiest of three nodes; the report has one figure for all loads",
        named("{}", *MESI_RATES),
        [
            Row(f"{what}, {how}", f"nodes3_{load}_{{}}_{name}", (published,) * 3, None)
            for name, what, both in (
                ("cpu", "% of a core", (35, 68)),
                ("memory", "MB", (512, 890)),
                ("sent", "kB/s sent (ours: only to nodes)", (11_000, 42_000)),
            )
            for load, how, published in zip(
                ("paced", "saturated"),
                ("average; ours at the published rate", "peak; ours at saturation"),
                both,
            )
        ],
    ),
    "mesi-failure": Table(
        "queues, when one of three nodes is killed",
        ONE,
        [
            Row("recovery, s; ours is the longest pause of a queue", "nodes3_failure_gap", (1.2,)),
            Row("lost messages", "nodes3_failure_lost", (0,)),
            Row(
                "node down: messages a second",
                "nodes3_failure_down_saturated_rate",
                (4200,),
                HIGHER,
                CORES,
            ),
            Row(
                "node down: enqueue at the published rate, ms",
                "nodes3_failure_down_paced_mean",
                (8.5,),
                cause=SYNC,
            ),
            Row("restart until caught up, s", "nodes3_failure_back", (2.5,)),
            Row(
                "afterwards: messages a second",
                "nodes3_failure_after_saturated_rate",
                (6450,),
                HIGHER,
                CORES,
            ),
            Row(
                "afterwards: enqueue at 6,500 a second, ms",
                "nodes3_failure_after_paced_mean",
                (2.3,),
                cause=CORES,
            ),
            Row(
                "a partition is detected, s; we pause the leader, under the coordinator's load",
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
    "locust-usage": Table(
        "the busiest node",
        ONE,
        [
            Row("% of a core", "locust cpu", (40,), None),
            Row("memory, MB", "locust memory", (180,)),
            Row("Mbit/s; ours only to other nodes", "locust mbit", (6,), None),
        ],
    ),
}

COORDINATOR_QUERIES = (3.2, 3.5, 3.8), (15_400, 42_800, 68_500)
COORDINATOR_OPERATIONS = (
    ("register", "register a worker", (5.2, 12.8, 18.4), (5120, 4280, 3850)),
    ("submit", "submit a task", (8.7, 17.5, 26.2), (3960, 3320, 2980)),
    ("update", "update a status", (4.1, 9.8, 14.7), (6250, 5240, 4720)),
    ("lookup", "query, if it returns one task", *COORDINATOR_QUERIES),
    ("full_list", "query, if it returns 1,000 tasks", *COORDINATOR_QUERIES),
)
COORDINATOR_CAUSES = {"full_list": "each response has 1,000 tasks"}
COORDINATOR_LOADS = (
    (0, "idle", (2, 3, 4), (None, 5, 8, 11)),
    (100, "light load; we chose 100 tasks a second", (15, 18, 20), (None, 120, 180, 240)),
    (1000, "medium load; we chose 1,000", (30, 35, 40), (None, 450, 720, 980)),
    (3000, "heavy load; we chose 3,000", (70, 75, 80), (None, 1800, 2900, 3800)),
)
COORDINATOR = {
    "coordinator-latency": Table(
        "latency, ms; ours is the median at 1,000 operations or 100 lists a second",
        nodes(1, 3, 5),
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
        "operations a second; we chose 50 clients",
        nodes(1, 3, 5),
        [
            Row(
                what,
                f"operations_{{}}_{name}_rate",
                published,
                HIGHER,
                COORDINATOR_CAUSES.get(name, CORES),
            )
            for name, what, _, published in COORDINATOR_OPERATIONS
        ],
    ),
    "coordinator-failover": Table(
        "seconds",
        nodes(3, 5, 7),
        [
            Row("failover: the leader is killed", "failover_{}_killed_gap", (2.4, 2.6, 2.8)),
            Row(
                "failover: a partition; we pause the leader",
                "failover_{}_paused_gap",
                (3.1, 3.5, 3.9),
            ),
            Row(
                "failover: the largest minority is killed",
                "failover_{}_minority_gap",
                (4.2, 4.8, 5.5),
            ),
            Row("recovery: one node restarts", "failover_{}_killed_back", (4.2, 4.5)),
            Row(
                "recovery of the database; we restart all nodes from their disks",
                "recovery_{}_all_back",
                (12.8, 13.5),
            ),
            Row("recovery: full state sync", "recovery_{}_empty_back", (18.5, 24.2)),
            Row(
                "recovery from a split brain; ours is a paused leader that continues",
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
                    f"CPU, % (ours: of one core), {load}", f"usage_{{}}_{rate}_cpu", published, None
                )
                for rate, load, published, _ in COORDINATOR_LOADS
            ),
            *(
                Row(
                    f"kB/s (ours: to other nodes), {load}",
                    f"usage_{{}}_{rate}_sent",
                    published,
                    None if rate else LOWER,
                    "nodes exchange heartbeats every 50 ms",
                )
                for rate, load, _, published in COORDINATOR_LOADS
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
        "three nodes; we chose the round-trip times, and write keys",
        {2: "one region, 2 ms", 30: "US, 30 ms", 70: "global, 70 ms"},
        [
            Row("latency, ms", "r{}_write", (15.2, 42.5, 98.7), None),
            Row("operations a second; we chose 256 clients", "r{}_rate", (3850, 1860, 820), None),
            Row("failover, s", "r{}_failover", (2.4, 5.8, 12.3), None),
        ],
    ),
    "coordinator-clients": Table(
        "response time, ms; ours is the median of submissions",
        named("{:,} clients", 100, 500, 1000, 5000, 10_000),
        [
            Row("3 nodes", "clients_3_{}_p50", (28.5, 62.3, 124.8, 582.4, 1248.6), cause=CORES),
            Row("5 nodes", "clients_5_{}_p50", (32.1, 58.7, 105.3, 385.6, 712.9), cause=CORES),
        ],
    ),
    "coordinator-batches": Table(
        "% more than without batches; ours with one client",
        named("batches of {}", 10, 50, 100, 500),
        [
            Row(what, (percent_more, f"batch_3_{{}}_{name}", f"batch_3_1_{name}"), published, None)
            for what, name, published in (
                ("throughput", "rate", (65, 210, 340, 420)),
                ("latency", "p50", (5, 12, 18, 35)),
            )
        ],
    ),
}

STREAMS = {
    "streams-rate": Table(
        "exactly once; ours on one worker, from a backlog",
        named("{}", "simple", "stateful", "chained"),
        [
            Row(
                "records a second", "kafka_exact_{}_rate", (45_000, 30_000, 100_000), HIGHER, CORES
            ),
            Row(
                "records a second for each core; ours per CPU second, without the broker",
                "kafka_exact_{}_per_cpu",
                (50_000, 50_000, 50_000),
                HIGHER,
                "Python handles each record, and the time includes the start",
            ),
        ],
    ),
    "streams-latency": Table(
        "Kafka to Kafka, ms; we chose 10,000 records a second",
        named("p{}", 50, 95, 99),
        [
            Row(
                "map and filter, exactly once; our checkpoints are 200 ms apart instead of 10 s",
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
            Row(
                "window of 10 s; ours is at least once, from the end of the window",
                "kafka_stateful_p{}",
                (None, None, 50),
                cause=CORES,
            ),
        ],
    ),
    "streams-failures": Table(
        "seconds",
        ONE,
        [
            Row(
                "a checkpoint; ours is the mean of incremental ones, as the state grows to 1.6 GB",
                "checkpoint_seconds",
                (1,),
            ),
            Row(
                "recovery, exactly once; ours is a record's longest delay, with a spare worker",
                "kafka_exact_recovery",
                (10,),
            ),
        ],
    ),
}

TABLES = CONCORD | MESI | LOCUST | COORDINATOR | STREAMS

# The table of the README: the system, the measurement, its unit, its cell (the table, the start of
# the row, and the column), and how our measurement differs from the document's.
README_ROWS = [
    (
        "Concord",
        "Write latency",
        " µs",
        ("concord-writes", "put,", 3),
        "Embedded in C++, with three nodes in one process",
    ),
    (
        "MESI report",
        "Lock operations per second",
        "",
        ("mesi-rate", "locks", 3),
        "An acquire and a release count as two",
    ),
    (
        "Locust report",
        "Mean response time",
        " ms",
        ("locust-routes", "mean", "Aggregated"),
        "Loopback instead of Docker's network",
    ),
    (
        "Coordinator",
        "Tasks submitted per second",
        "",
        ("coordinator-rate", "submit a task", 3),
        "50 clients; the document does not say how many it had",
    ),
    (
        "Stream platform",
        "Records per second, exactly once",
        "",
        ("streams-rate", "records a second", "simple"),
        "One worker reads a backlog; the document's figure is from a sample report",
    ),
]
# The README names each of these rows if Quorate misses one of its figures.
README_MISSES = [
    ("Concord's write rate (which appears to be a unit error)", "concord-writes", "puts a second"),
    ("the coordinator's query rate", "coordinator-rate", "query, if it returns one"),
    (
        "the stream platform's latency with exactly-once results",
        "streams-latency",
        "map and filter",
    ),
]
