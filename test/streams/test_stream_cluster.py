# SPDX-License-Identifier: Apache-2.0
"""Submits jobs to a cluster, kills processes, and checks the results with a Redis client."""

import json
import random
import subprocess
import time

import pytest
import redis

from cluster import BINARY, Cluster
from stream_cluster import (
    QUERY,
    SOURCE,
    TABLES,
    Workers,
    accept_tables,
    quorate,
    read_results,
    status,
    undisturbed,
    wait_for,
)
from stream_engine import NEEDS_ENGINE
from waiting import wait_until

pytestmark = NEEDS_ENGINE


def test_a_worker_finds_its_cluster_through_the_variables(tmp_path, directory, monkeypatch):
    token = tmp_path / "root.token"
    token.write_text("r" * 48 + "\n")
    token.chmod(0o600)
    settings = {"access.control": True, "access.root_token_file": str(token)}
    with (
        Cluster(directory, count=1, settings=settings) as cluster,
        Workers(cluster, tmp_path) as workers,
    ):
        cluster.nodes[1].start()
        wait_until(cluster.nodes[1].ready)
        monkeypatch.setenv("QUORATE_TOKEN", f"@{token}")
        monkeypatch.setenv("QUORATE_NODES", f"127.0.0.1:1,127.0.0.1:{cluster.nodes[1].http}")
        workers.running.append(subprocess.Popen([BINARY, "stream", "worker", "--name", "found"]))
        monkeypatch.setenv("QUORATE_NODES", "127.0.0.1:1")
        workers.start("--name", "explicit")
        wait_until(
            lambda: all(
                name in quorate(cluster, "workers").stdout for name in ("found", "explicit")
            )
        )


@pytest.mark.parametrize("kills", [pytest.param(0, marks=pytest.mark.soak), 6])
def test_results_are_the_same_whichever_process_is_killed(tmp_path, directory, keep, kills):
    events = 30_000
    hot, dear = undisturbed(tmp_path, events)
    job = tmp_path / "bids.sql"
    job.write_text(SOURCE.format(events=events, rate=3000) + TABLES + QUERY)
    chance = random.Random(kills)
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        workers.start()
        done = quorate(cluster, "submit", str(job))
        assert done.returncode == 0 and done.stdout == "bids submitted\n", done.stderr
        wait_until(lambda: status(cluster, "bids")["state"] == "running")
        for kill in range(kills):
            time.sleep(chance.uniform(0.5, 2))
            if kill % 3 == 2:
                leader = cluster.leader()
                leader.kill()
                time.sleep(0.5)
                leader.start()
                cluster.wait_caught_up()
            else:
                busy = workers.running.pop(0)
                busy.kill()
                busy.wait()
                workers.start()
        seen = wait_for(cluster, "bids", "finished")
        assert seen["attempt"] >= (2 if kills else 1)
        found_hot, found_dear = read_results(cluster)
        assert found_hot == hot
        assert found_dear == dear
        keep(cluster)


def test_jobs_can_be_listed_cancelled_and_resumed(tmp_path, directory, keep):
    (tmp_path / "slow.sql").write_text(SOURCE.format(events=10_000_000, rate=1000) + TABLES + QUERY)
    (tmp_path / "wrong.sql").write_text("SELEC 1")
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        assert quorate(cluster, "submit", str(tmp_path / "slow.sql")).returncode == 0
        assert "no worker of its pool has a free slot" in quorate(cluster, "status", "slow").stdout
        workers.start()
        wait_until(lambda: status(cluster, "slow").get("checkpoint", 0) >= 3)
        listed = quorate(cluster, "list").stdout
        assert "slow" in listed and "running" in listed
        rows = status(cluster, "slow")["rows"]
        saved = quorate(cluster, "savepoint", "slow").stdout.split()
        assert saved[0] == "savepoint"
        assert quorate(cluster, "cancel", "slow").returncode == 0
        workers.running[0].terminate()  # its job could still publish a last checkpoint
        workers.running[0].wait()
        accept_tables(cluster)
        assert quorate(cluster, "savepoint", "slow").returncode == 0
        workers.start()
        again = quorate(
            cluster, "submit", str(tmp_path / "slow.sql"), "--from", "slow", "--savepoint", saved[1]
        )
        assert again.returncode == 0, again.stderr
        assert wait_until(lambda: status(cluster, "slow").get("rows")) >= rows, "it began anew"
        quorate(cluster, "cancel", "slow")
        # An invalid script fails immediately with its position, even if only the worker checks it.
        assert quorate(cluster, "submit", str(tmp_path / "wrong.sql"), "--no-check").returncode == 0
        wait_until(lambda: status(cluster, "wrong")["state"] == "failed")
        assert "SELEC" in status(cluster, "wrong")["error"]
        keep(cluster)


ELSEWHERE = """
CREATE TABLE pages AS FROM 'only_the_worker_has_this.csv';
CREATE TABLE clicks (page VARCHAR) WITH (connector = 'queue');
CREATE TABLE known (page VARCHAR) WITH (connector = 'queue');
INSERT INTO known SELECT page FROM clicks JOIN pages USING (page);
"""
EFFECT = "COPY (SELECT 1) TO 'made_by_the_check.csv';\n"


@pytest.mark.parametrize(
    "script, error",
    [
        ("SELECT 1;\nSELEC 2;", 'job.sql:2:1: syntax error at or near "SELEC"\n  SELEC 2;\n  ^\n'),
        (
            "CREATE TABLE t (n BIGINT) WITH (connector = 'queue');\nINSERT INTO t SELECT m FROM t;",
            "job.sql:2:22: ",
        ),
        (
            "SET memory_limit = '1GB';\nDROP TABLE IF EXISTS t;\nCREATE TABLE t AS FROM u;",
            "job.sql:3:24: ",
        ),
        ("CREATE TABLE t (n BIGINT) WITH (connector = 'quue');", "job.sql:1:1: "),
        ("SELECT 1;", "job.sql:1:1: a job in a cluster has no standard output"),
        (ELSEWHERE + "SELEC 2;", "job.sql:6:1: syntax error"),
        (EFFECT + "SELEC 2;", "job.sql:2:1: syntax error"),
        (ELSEWHERE, None),
        (EFFECT + "INSERT INTO whatever SELECT 1;", None),
    ],
)
def test_submit_refuses_a_script_that_is_wrong(tmp_path, script, error):
    """There is no cluster, so a script that passed the check would fail with another error."""
    (tmp_path / "job.sql").write_text(script)
    done = subprocess.run(
        [BINARY, "stream", "submit", "job.sql", "--node", "127.0.0.1:1", "--timeout", "500ms"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    if error:
        assert done.returncode == 1 and done.stderr.startswith(error), done.stderr
    else:
        assert done.returncode == 3, done.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["job.sql"]


def test_submit_reports_the_position_of_a_query_that_can_never_emit_a_row(tmp_path):
    (tmp_path / "job.sql").write_text("""
        CREATE TABLE clicks (page VARCHAR, seen TIMESTAMP)
          WITH (connector = 'queue', watermark = 'seen');
        CREATE TABLE counts (page VARCHAR, n BIGINT) WITH (connector = 'keys');
        INSERT INTO counts SELECT page, count(*)
          FROM tumble(clicks, seen, INTERVAL 1 HOUR) GROUP BY page, window_end;
        INSERT INTO counts SELECT page, 1 FROM clicks ORDER BY page;""")
    done = subprocess.run(
        [BINARY, "stream", "submit", "job.sql", "--node", "127.0.0.1:1", "--timeout", "500ms"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.stderr.count("emits rows only when its input ends") == 1, done.stderr
    assert "job.sql:7:9: " in done.stderr and "clicks has no end" in done.stderr
    assert done.returncode == 1


def test_the_queue_output_of_a_second_run_is_not_dropped_as_a_duplicate(tmp_path, directory, keep):
    """A queue deduplicates message ids for several minutes."""
    job = tmp_path / "job.sql"
    job.write_text("""
        CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 50);
        CREATE TABLE dear (text VARCHAR) WITH (connector = 'queue', format = 'csv');
        INSERT INTO dear SELECT n || chr(10) || 'second line' FROM numbers;""")
    with Cluster(directory, count=1) as cluster:
        cluster.start()
        node = cluster.running()[0]
        for state in ("first", "second"):
            subprocess.run(
                [
                    BINARY,
                    "stream",
                    "run",
                    "--cluster",
                    f"127.0.0.1:{node.resp}",
                    "--checkpoints",
                    tmp_path / state,
                    job,
                ],
                check=True,
                timeout=60,
            )
        _, found = read_results(cluster)
        assert found == sorted([f'"{n}\nsecond line"' for n in range(50)] * 2)
        keep(cluster)


@pytest.mark.parametrize("seconds", [1, pytest.param(15, marks=pytest.mark.soak)])
def test_a_full_queue_applies_backpressure_to_a_job(tmp_path, directory, keep, seconds):
    job = tmp_path / "job.sql"
    job.write_text("""
        CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 200);
        CREATE TABLE few (n BIGINT) WITH (connector = 'queue');
        INSERT INTO few SELECT n FROM numbers;""")
    with Cluster(directory, count=1) as cluster:
        cluster.start()
        node = cluster.running()[0]
        with redis.Redis(port=node.resp, protocol=3, decode_responses=True) as client:
            client.execute_command("QUEUE.CONFIGURE", "few", "MESSAGES", 20)
            running = subprocess.Popen(
                [
                    BINARY,
                    "stream",
                    "run",
                    "--cluster",
                    f"127.0.0.1:{node.resp}",
                    "--checkpoints",
                    tmp_path / "state",
                    job,
                ]
            )
            wait_until(lambda: client.execute_command("QUEUE.INFO", "few")["waiting"])
            time.sleep(seconds)  # 15 s is longer than a client retries a call
            found = []
            deadline = time.monotonic() + 60
            while len(found) < 200 and time.monotonic() < deadline:
                taken = client.execute_command("QUEUE.CONSUME", "few", "COUNT", 20)
                found += [json.loads(message["body"])["n"] for message in taken]
                if taken:
                    client.execute_command("QUEUE.ACK", "few", *[one["receipt"] for one in taken])
            assert running.wait(30) == 0
            assert sorted(found) == list(range(200))
            assert not client.execute_command("QUEUE.CONSUME", "few", "COUNT", 20)
        keep(cluster)
