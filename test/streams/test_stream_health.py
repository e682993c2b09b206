# SPDX-License-Identifier: Apache-2.0
"""A job in a cluster reports its stalls and its latency, and has room for its state."""

import sys

import redis

from cluster import STEADY, Cluster
from stream_cluster import Workers, kill_one, quorate, status, submit, wait_for
from stream_engine import NEEDS_ENGINE
from stream_python import NUMBERS, function
from waiting import wait_until

pytestmark = NEEDS_ENGINE


def test_a_stalled_job_names_the_step_that_it_waits_for(tmp_path, directory):
    """One job waits for a function on a reader thread, and the other for room in a queue."""
    gate = tmp_path / "gate"
    held = (
        NUMBERS.format(1)
        + function(
            "held(x BIGINT) RETURNS BIGINT",
            f"while not os.path.exists('{gate}'): time.sleep(0.05)",
            "timeout = 600",
        )
        + """CREATE TABLE made (n BIGINT) WITH (connector = 'queue');
                              INSERT INTO made SELECT held(n) FROM t;"""
    )
    full = """CREATE TABLE t (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 2);
              CREATE MATERIALIZED VIEW small WITH (connector = 'queue') AS FROM t;"""
    with (
        Cluster(directory, count=1, settings=STEADY) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
        redis.Redis(port=cluster.nodes[1].resp, protocol=3) as client,
    ):
        http = cluster.nodes[1].client()
        assert http.insist("PUT", "/v1/queues/small", b'{"messages_max": 1}').ok
        workers.start("--slots", "2", "--python", sys.executable)
        submit(cluster, tmp_path, "held", held, "--parallel", "2")
        submit(cluster, tmp_path, "full", full)
        for job, step in ("held", "the function held"), ("full", "the sink small"):
            for words in ("status", job), ("list", job):
                wait_until(
                    lambda words=words, step=step: (
                        f"stalled: it waits for {step}" in quorate(cluster, *words).stdout
                    ),
                    120,
                )
            wait_until(
                lambda job=job, step=step: (
                    f'stalled{{name="{job}",pool="default",step="'
                    f'{step}"}} 1' in http.get("/metrics").body.decode()
                )
            )
        gate.touch()
        client.execute_command("QUEUE.PURGE", "small")
        for job in "held", "full":
            assert "stalled_on" not in wait_for(cluster, job, "finished")


def test_the_latency_of_a_record_includes_its_wait_in_the_source(tmp_path, directory):
    """The ids of the entries say that nine were sent an hour ago, and one ten hours ago."""
    with (
        Cluster(directory, count=1, settings=STEADY) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
        redis.Redis(port=cluster.nodes[1].resp) as client,
    ):
        workers.start()
        now, hour = client.time()[0] * 1000, 3_600_000
        client.xadd("old", {"n": 0}, f"{now - 10 * hour}-0")
        for n in range(9):
            client.xadd("recent", {"n": n}, f"{now - hour}-{n}")
        submit(
            cluster,
            tmp_path,
            "copy",
            """
            CREATE TABLE old (n BIGINT) WITH (connector = 'stream');
            CREATE TABLE recent (n BIGINT) WITH (connector = 'stream');
            CREATE MATERIALIZED VIEW copy WITH (connector = 'queue') AS
              FROM old UNION ALL FROM recent;""",
        )
        http = cluster.nodes[1].client()

        def hours():
            metrics = http.get("/jobs/copy/metrics").json()
            return [round(metrics[f"latency_p{part}"] / hour) for part in (50, 95, 99)]

        wait_until(lambda: hours() == [1, 10, 10])
        assert "latency of records: p50 3" in quorate(cluster, "status", "copy").stdout


def test_a_worker_of_a_local_cluster_needs_no_option_for_a_large_state(tmp_path, directory):
    with (
        Cluster(directory, count=1, settings={**STEADY, "cluster.partitions": 1}) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        workers.start()
        submit(
            cluster,
            tmp_path,
            "ids",
            """
            CREATE TABLE events (id VARCHAR) WITH (connector = 'generator', rows_per_second = 20000,
                                                   values = 'md5((n % 20000)::VARCHAR)');
            CREATE MATERIALIZED VIEW ids WITH (connector = 'keys', key = '''last''') AS
              SELECT DISTINCT ON (id) * FROM events;""",
        )
        wait_until(lambda: status(cluster, "ids").get("rows", 0) > 20_000)
        assert list((tmp_path / "quorate/checkpoints/default/ids").iterdir())
        kill_one(workers)
        rows = status(cluster, "ids")["rows"]
        wait_until(lambda: (seen := status(cluster, "ids"))["attempt"] > 1 and seen["rows"] > rows)
