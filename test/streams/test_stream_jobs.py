# SPDX-License-Identifier: Apache-2.0
"""Operations on stream jobs: rescaling, changing, monitoring, and running them on Flink."""

import collections
import datetime
import json
import os
import re
import subprocess
import threading
import time

import pytest
import redis

from cluster import BINARY, Cluster
from flink_gateway import Gateway
from minio_server import Minio
from quorate import TimedOut
from quorate.streams import SubmittedJob
from s3_store import Store
from stream_cluster import (
    QUERY,
    SOURCE,
    TABLES,
    Workers,
    accept_tables,
    kill_one,
    produce,
    quorate,
    read_results,
    status,
    submit,
    undisturbed,
    wait_for,
)
from stream_engine import NEEDS_ENGINE
from waiting import wait_until

pytestmark = NEEDS_ENGINE


def test_a_job_is_rescaled_while_it_runs(tmp_path, directory, keep):
    events = 30_000
    hot, dear = undisturbed(tmp_path, events)
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "bids",
            SOURCE.format(events=events, rate=3000) + TABLES + QUERY,
            "--parallel",
            "2",
        )
        wait_until(lambda: status(cluster, "bids")["state"] == "running")
        submit(
            cluster,
            tmp_path,
            "next",
            """
          CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 1);
          CREATE TABLE next (n BIGINT) WITH (connector = 'keys');
          INSERT INTO next SELECT n FROM numbers;""",
        )
        for threads in (3, 1, 4):
            before = status(cluster, "bids").get("checkpoint", 0)
            wait_until(lambda at=before: status(cluster, "bids").get("checkpoint", 0) > at + 1)
            done = quorate(cluster, "rescale", "bids", str(threads))
            assert done.returncode == 0 and done.stdout == f"{threads} threads\n", done.stderr
        wait_until(lambda: status(cluster, "bids")["state"] == "running")
        assert status(cluster, "next")["attempt"] == 0, "the job that waits does not get the slot"
        seen = wait_for(cluster, "bids", "finished")
        assert seen["parallel"] == 4 and seen["attempt"] >= 4 and seen["failures"] == 0, seen
        assert quorate(cluster, "rescale", "bids", "2").returncode != 0
        found_hot, found_dear = read_results(cluster)
        assert found_hot == hot
        assert found_dear == dear
        keep(cluster)


def test_a_job_goes_on_with_a_changed_script(tmp_path, directory, keep):
    table = "CREATE TABLE {0} (n BIGINT) WITH (connector = 'keys', key = '''{0}''', value = 'n');"
    numbers = (
        "CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', "
        "rows = 6000, rows_per_second = 1000);"
    )
    count = numbers + table.format("total") + "INSERT INTO total SELECT sum(n) FROM numbers;"
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(cluster, tmp_path, "sum", count)
        wait_until(lambda: status(cluster, "sum").get("rows"))
        assert quorate(cluster, "cancel", "sum").returncode == 0
        seen = status(cluster, "sum")
        rows = seen["rows"]
        assert seen["sources"] == [{"name": "numbers", "rows": rows}]
        done = subprocess.run(
            [
                BINARY,
                "stream",
                "export",
                "sum",
                "--to",
                tmp_path / "state",
                "--cluster",
                workers.nodes,
            ],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        (state,) = (tmp_path / "state").glob("*.parquet")
        (tmp_path / "look.sql").write_text(f"CREATE TABLE s AS FROM '{state}'; SELECT * FROM s;")
        seen = subprocess.run(
            [BINARY, "stream", "run", tmp_path / "look.sql"],
            capture_output=True,
            text=True,
            timeout=60,
            check=True,
        ).stdout
        assert str(sum(range(rows))) in seen, seen
        assert f"{sum(range(rows))}.0" not in seen, "a DOUBLE would round a large sum"
        submit(
            cluster,
            tmp_path,
            "sum",
            count
            + table.format("last")
            + "INSERT INTO last SELECT n FROM numbers WHERE n % 100 = 0;",
            "--from",
            "sum",
        )
        assert wait_until(lambda: status(cluster, "sum").get("rows")) >= rows, "it began anew"
        wait_for(cluster, "sum", "finished")
        node = cluster.running()[0]
        with redis.Redis(port=node.resp, decode_responses=True) as client:
            assert client.get("total") == str(sum(range(6000)))
            assert client.get("last") == "5900"
        keep(cluster)


def test_a_job_writes_all_its_rows_to_a_named_keyspace_despite_kills(tmp_path, directory, keep):
    """Writes are fenced as in the default keyspace, and no kill loses a row."""
    script = """
      CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 4000,
                                            rows_per_second = 1000);
      CREATE TABLE squares (n BIGINT, square BIGINT)
        WITH (connector = 'keys', keyspace = '{}', key = 'n', value = 'square');
      INSERT INTO squares SELECT n, n * n FROM numbers;"""
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        node = cluster.running()[0]
        at = ["--node", f"127.0.0.1:{node.http}"]
        subprocess.run(
            [BINARY, "keyspace", "create", "orders", "--partitions", "2", *at],
            check=True,
            timeout=60,
        )
        workers.start()
        submit(cluster, tmp_path, "squares", script.format("orders"))
        wait_until(lambda: status(cluster, "squares").get("rows"))
        kill_one(workers)
        assert wait_for(cluster, "squares", "finished")["attempt"] == 2
        found = subprocess.run(
            [BINARY, "kv", "get", "63", "--keyspace", "orders", *at],
            capture_output=True,
            text=True,
            timeout=60,
            check=True,
        )
        assert found.stdout.strip() == "3969"
        with redis.Redis(port=node.resp, decode_responses=True) as client:
            assert client.dbsize() == 0, "the default keyspace gets nothing"
            client.execute_command("KV.USE", "orders")
            assert client.dbsize() == 4000
            with pytest.raises(redis.ResponseError, match="PRECONDITION"):
                client.execute_command("FENCE", "stream/default/squares", 1, "SET", "63", "late")
        submit(cluster, tmp_path, "wrong", script.format("odrers"))
        wait_until(lambda: status(cluster, "wrong")["state"] == "failed")
        error = status(cluster, "wrong")["error"]
        assert "squares" in error and "odrers" in error, error
        keep(cluster)


# Each row has its own key, so the state is several megabytes.
LARGE_STATE = """
      CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 200000,
                                            rows_per_second = 30000);
      CREATE TABLE total (keys BIGINT, n HUGEINT)
        WITH (connector = 'keys', key = '''total''', value = 'keys || '' '' || n');
      INSERT INTO total SELECT count(*), sum(n) FROM
        (SELECT n, count(*) FROM numbers GROUP BY n);"""


def test_large_state_is_stored_in_s3(tmp_path, directory, keep):
    """Each worker is killed once."""
    with Store() as store, Cluster(directory, count=1) as cluster:
        cluster.start()
        store.page = 2  # as if there were thousands of objects
        os.environ.update(store.environment)
        try:
            with Workers(cluster, tmp_path) as workers:
                workers.start("--checkpoints", "s3://states/of/jobs")
                submit(cluster, tmp_path, "many", LARGE_STATE)
                for _ in range(2):
                    seen = store.written
                    wait_until(lambda at=seen: store.written > at + 1)
                    victim = workers.running.pop()
                    victim.kill()
                    victim.wait()
                    workers.start("--checkpoints", "s3://states/of/jobs")
                seen = wait_for(cluster, "many", "finished")
        finally:
            for name in store.environment:
                del os.environ[name]
        assert seen["attempt"] >= 3 and store.written > 4, seen
        newest = max(store.objects, key=lambda name: int(name.rsplit("/", 1)[1].split("-")[1]))
        assert all(name == newest or name.endswith("-part") for name in store.objects), (
            "checkpoints that no other one needs are removed"
        )
        with redis.Redis(port=cluster.running()[0].resp, decode_responses=True) as client:
            assert client.get("total") == f"200000 {sum(range(200000))}"
        keep(cluster)


@pytest.mark.soak
def test_checkpoints_are_stored_in_minio_with_temporary_credentials(
    tmp_path, directory, monkeypatch
):
    def stored():
        listing = minio.request("GET", "/states")
        assert listing.is_success
        return set(re.findall("<Key>(.*?)<", listing.text))

    with Minio(directory) as minio, Cluster(f"{directory}/cluster", count=1) as cluster:
        assert minio.request("PUT", "/states").is_success
        for name, value in minio.temporary_credentials().items():
            monkeypatch.setenv(name, value)
        with Workers(cluster.start(), tmp_path) as workers:
            workers.start("--checkpoints", "s3://states/jobs")
            submit(cluster, tmp_path, "many", LARGE_STATE.replace("30000", "10000"))
            first = wait_until(stored)
            wait_until(lambda: stored() - first)
            victim = workers.running.pop()
            victim.kill()
            victim.wait()
            workers.start("--checkpoints", "s3://states/jobs")
            assert wait_for(cluster, "many", "finished")["attempt"] >= 2
            with redis.Redis(port=cluster.running()[0].resp, decode_responses=True) as client:
                assert client.get("total") == f"200000 {sum(range(200000))}"
            quorate(cluster, "delete", "many")
            wait_until(lambda: not stored())


@pytest.mark.parametrize("threads", [1, 3])
def test_a_job_with_a_large_backlog_needs_no_checkpoint_folder(tmp_path, directory, keep, threads):
    """Unsent output rows are part of a checkpoint, which must fit into the cluster's log."""
    rows = 300_000
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "copy",
            f"""
            CREATE TABLE numbers (n BIGINT)
              WITH (connector = 'generator', values = 'n', rows = {rows});
            CREATE TABLE copies (n BIGINT) WITH (connector = 'queue');
            INSERT INTO copies SELECT n FROM numbers;""",
            "--parallel",
            str(threads),
        )
        seen = wait_for(cluster, "copy", "finished")
        assert seen["failures"] == 0, seen
        client = redis.Redis(port=cluster.running()[0].resp, protocol=3, decode_responses=True)
        assert client.execute_command("QUEUE.INFO", "copies")["waiting"] == rows
        keep(cluster)


FLINK = """
CREATE TABLE visits (page VARCHAR, price DOUBLE, seen TIMESTAMP)
  WITH (connector = 'kafka', brokers = 'kafka:9092', watermark = 'seen - INTERVAL 2 SECOND');
CREATE TABLE pages (page VARCHAR, price DOUBLE, n BIGINT, seen TIMESTAMP)
  WITH (connector = 'kafka', brokers = 'kafka:9092', key = 'page');
-- The windows of Flink have another form.
INSERT INTO pages SELECT page, sum(price)::DOUBLE, count(*), window_end
  FROM hop(visits, seen, INTERVAL 5 SECOND, INTERVAL '10 seconds') GROUP BY page, window_end;
"""


@pytest.mark.soak
def test_a_savepoint_keeps_the_files_that_it_needs(tmp_path, directory, keep):
    """A second job starts from the savepoint after the first has written many more checkpoints."""
    script = """
      CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n % 150000',
                                            rows = 900000, rows_per_second = 50000);
      CREATE TABLE total (keys BIGINT, n HUGEINT, most BIGINT)
        WITH (connector = 'keys', key = '''total''', value = 'keys || '' '' || n || '' '' || most');
      INSERT INTO total SELECT count(*), sum(n * times), max(times) FROM
        (SELECT n, count(*) AS times FROM numbers GROUP BY n);"""
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start("--checkpoints", str(tmp_path / "state"))
        submit(cluster, tmp_path, "many", script)
        wait_until(lambda: status(cluster, "many").get("rows", 0) > 200_000)
        savepoint = quorate(cluster, "savepoint", "many").stdout.split()[1]
        assert status(cluster, "many")["rows"] < 900_000, "the savepoint came after the result"
        wait_for(cluster, "many", "finished")
        client = redis.Redis(port=cluster.running()[0].resp, decode_responses=True)
        total = client.get("total")
        assert total.startswith("150000 ") and total.endswith(" 6")
        client.delete("total")
        accept_tables(cluster)
        submit(
            cluster,
            tmp_path,
            "again",
            script,
            "--from",
            "many",
            "--savepoint",
            savepoint,
            "--parallel",
            "3",
        )
        wait_for(cluster, "again", "finished")
        assert client.get("total") == total
        keep(cluster)


def test_submit_refuses_a_malformed_runner(tmp_path):
    (tmp_path / "pages.sql").write_text(FLINK)
    done = subprocess.run(
        [BINARY, "stream", "submit", tmp_path / "pages.sql", "--runner", "http://127.0.0.1:1"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1 and "there is no runner" in done.stderr, done.stderr


def check_refused_scripts(cluster, tmp_path, flink, start_over):
    """A job fails with the reason if the translation or Flink refuses its script."""
    submit(
        cluster,
        tmp_path,
        "pages",
        FLINK.replace("sum(", "sum(random() * "),
        "--runner",
        f"flink={flink.url}",
        "--no-check",
    )
    wait_until(lambda: status(cluster, "pages")["state"] == "failed")
    assert "does not support the expression" in status(cluster, "pages")["error"]

    flink.refuses = "SUM"
    start_over()
    wait_until(lambda: status(cluster, "pages")["state"] == "failed")
    assert "no such function" in status(cluster, "pages")["error"]


@pytest.mark.soak
def test_the_cluster_tracks_the_status_of_a_job_that_runs_in_flink(tmp_path, directory, keep):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):

        def start_over():
            accept_tables(cluster)
            quorate(cluster, "delete", "pages")
            submit(cluster, tmp_path, "pages", FLINK, "--runner", f"flink={flink.url}")

        workers.start()
        start_over()
        wait_until(lambda: flink.jobs and status(cluster, "pages").get("checkpoint"))
        # Another worker takes over tracking the same Flink job.
        kill_one(workers)
        wait_until(lambda: status(cluster, "pages")["attempt"] >= 2)
        flink.end()
        wait_for(cluster, "pages", "finished")
        # Flink would start without state, and write all rows again.
        assert quorate(cluster, "resume", "pages").returncode == 0
        wait_until(lambda: len(flink.jobs) > 1 or status(cluster, "pages")["state"] == "failed")
        assert len(flink.jobs) == 1 and "`HSET stream/mark/" in status(cluster, "pages")["error"]

        start_over()
        wait_until(lambda: len(flink.jobs) == 2 and status(cluster, "pages").get("checkpoint"))
        assert quorate(cluster, "cancel", "pages").returncode == 0
        assert flink.jobs[-1][2] == "FINISHED"

        # Soon after a forced cancellation, the cluster's job is replaced or removed.
        start_over()
        wait_until(lambda: status(cluster, "pages").get("checkpoint"))
        assert quorate(cluster, "cancel", "pages", "--force").returncode == 0
        with flink.session_lock:  # otherwise, the new job may cancel the old run first
            start_over()
            wait_until(lambda: flink.jobs[2][2] == "FINISHED")
        wait_until(lambda: status(cluster, "pages").get("checkpoint"))
        assert quorate(cluster, "cancel", "pages", "--force").returncode == 0
        assert quorate(cluster, "delete", "pages").returncode == 0
        wait_until(lambda: flink.jobs[3][2] == "FINISHED")
        start_over()
        wait_until(lambda: status(cluster, "pages").get("checkpoint"))
        wait_until(lambda: [job[2] for job in flink.jobs[2:]] == ["FINISHED"] * 2 + ["RUNNING"])

        # This job is cancelled while no worker is running.
        for worker in workers.running:
            worker.kill()
            worker.wait()
        workers.running.clear()
        assert quorate(cluster, "cancel", "pages", "--force").returncode == 0
        flink.loses = "INSERT"  # the response to the statement that starts the job
        start_over()
        workers.start()
        wait_until(lambda: status(cluster, "pages").get("checkpoint"))
        assert [job[2] for job in flink.jobs[4:]] == ["CANCELED", "RUNNING"], flink.jobs

        # Flink has also started a job for an attempt that was lost.
        flink.jobs.append(("f" * 32, flink.jobs[-1][1], "RUNNING"))
        wait_until(lambda: flink.jobs[-1][2] == "CANCELED")
        assert [job[2] for job in flink.jobs[4:]] == ["CANCELED", "RUNNING", "CANCELED"]
        assert quorate(cluster, "cancel", "pages").returncode == 0
        assert quorate(cluster, "delete", "pages").returncode == 0

        check_refused_scripts(cluster, tmp_path, flink, start_over)
        keep(cluster)


def test_cancel_waits_until_a_worker_has_stopped_the_job_in_flink(tmp_path, directory):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        runner = ("--runner", f"flink={flink.url}")
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, *runner)
        wait_until(lambda: status(cluster, "pages").get("url"))
        workers.running[0].terminate()
        workers.running.pop().wait()
        done = quorate(cluster, "cancel", "pages", "--wait", "0")
        assert done.returncode != 0 and "waits for a worker" in done.stderr, done.stderr
        assert "--force" in done.stderr and status(cluster, "pages")["state"] == "stopping"
        assert cluster.nodes[1].client().get("/jobs/pages/status").json()["status"] == "CANCELED"
        for words in (
            ["delete", "pages"],
            ["resume", "pages"],
            ["submit", tmp_path / "pages.sql", "--from", "pages", *runner],
        ):
            assert "still stopping" in quorate(cluster, *words).stderr, words
        with SubmittedJob("pages", f"127.0.0.1:{cluster.nodes[1].http}") as job:
            with pytest.raises(TimedOut):
                job.cancel(0)
            workers.start()
            job.cancel()
        assert flink.jobs[0][2] == "FINISHED" and status(cluster, "pages")["state"] == "cancelled"
        flink.jobs = [("0", "Flink has restarted", "FINISHED")]
        assert quorate(cluster, "resume", "pages").returncode == 0
        wait_until(lambda: len(flink.jobs) == 2)
        assert flink.settings["execution.state-recovery.path"] == "savepoint-1"
        flink.go_away()
        assert quorate(cluster, "cancel", "pages", "--wait", "0").returncode != 0
        assert quorate(cluster, "cancel", "pages", "--force").stdout == "cancelled\n"


def test_cancel_prevents_a_run_that_flink_is_planning_for_a_dead_worker(tmp_path, directory):
    """Flink accepts only one job with each id."""
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        flink.is_planning = True
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, "--runner", f"flink={flink.url}")
        wait_until(lambda: "RUNNING" in list(flink.results.values()))
        planned, flink.is_planning = flink.settings["$internal.pipeline.job-id"], False
        assert quorate(cluster, "cancel", "pages", "--wait", "0").returncode != 0
        kill_one(workers)
        assert quorate(cluster, "cancel", "pages").stdout == "cancelled\n"
        assert [state for _, _, state in flink.jobs] == ["CANCELED"]
        assert flink.settings["$internal.pipeline.job-id"] == planned


def test_an_edit_in_flink_may_still_drop_state_after_its_worker_has_died(tmp_path, directory):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        runner = ("--runner", f"flink={flink.url}")
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, *runner)
        wait_until(lambda: status(cluster, "pages").get("url"))
        flink.is_planning = True
        submit(
            cluster,
            tmp_path,
            "pages",
            FLINK.replace("sum(", "max("),
            *runner,
            "--from",
            "pages",
            "--drop-state",
            "pages",
        )
        wait_until(lambda: "RUNNING" in list(flink.results.values()))
        flink.is_planning = False
        flink.jobs.append(("2", flink.settings["pipeline.name"], "RUNNING"))
        assert quorate(cluster, "cancel", "pages", "--wait", "0").returncode != 0
        kill_one(workers)
        assert quorate(cluster, "cancel", "pages", "--wait", "50s").stdout == "cancelled\n"
        assert flink.jobs[1][2] == "FINISHED"


def test_cancel_stops_the_run_that_an_edit_with_an_invalid_runner_has_left(tmp_path, directory):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, "--runner", f"flink={flink.url}")
        wait_until(lambda: status(cluster, "pages").get("url"))
        assert (
            cluster.nodes[1]
            .client()
            .post(
                "/v1/jobs/pages/submit",
                {"script": FLINK, "from": "pages", "runner": f"flink={flink.url},state=rocks"},
            )
            .ok
        )
        wait_for(cluster, "pages", "failed")
        assert quorate(cluster, "cancel", "pages", "--wait", "50s").stdout == "cancelled\n"
        assert flink.jobs[0][2] == "FINISHED"


def test_restarts_in_flink_count_as_failures_and_not_as_checkpoints(tmp_path, directory):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, "--runner", f"flink={flink.url}")
        wait_until(lambda: flink.jobs)
        flink.latest[flink.jobs[0][0]] = {"completed": {"id": 1, "external_path": "chk-1"}}
        before = wait_until(lambda: (seen := status(cluster, "pages")).get("checkpoints") and seen)
        flink.error, flink.failed_at = "no broker", [900_003, 900_002, 900_001, 5]
        after = wait_until(lambda: (seen := status(cluster, "pages"))["failures"] == 3 and seen)
        assert after["checkpoint_at_ms"] == before["checkpoint_at_ms"]


def test_a_rescale_does_not_repeat_a_job_that_has_finished_in_flink(tmp_path, directory):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, "--runner", f"flink={flink.url}")
        wait_until(lambda: status(cluster, "pages").get("url"))
        flink.finishes_before_stop, flink.rows = True, 5000
        assert quorate(cluster, "rescale", "pages", "3").returncode == 0
        wait_until(
            lambda: (
                status(cluster, "pages")["state"] in ("finished", "failed") or len(flink.jobs) > 1
            )
        )
        assert (status(cluster, "pages")["state"], len(flink.jobs)) == ("finished", 1)
        assert status(cluster, "pages")["rows"] == 5000


def test_a_worker_adopts_a_run_that_flink_was_still_planning(tmp_path, directory):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        flink.has_rival = True
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, "--runner", f"flink={flink.url}")
        wait_until(lambda: status(cluster, "pages").get("url"))
        ((job, _, _),) = set(flink.jobs)
        assert len(job) == 32 and job in status(cluster, "pages")["url"]


@pytest.mark.soak
def test_a_job_in_flink_resumes_from_its_last_state(tmp_path, directory, keep):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):

        def restart(*words):
            job = f"{len(flink.jobs) + 1:032x}"
            assert quorate(cluster, *words).returncode == 0
            wait_until(lambda: job in status(cluster, "pages").get("url", ""))
            return [
                flink.settings[name]
                for name in ("execution.state-recovery.path", "parallelism.default")
            ]

        def failure():
            wait_until(lambda: status(cluster, "pages")["state"] == "failed")
            return status(cluster, "pages")["error"]

        runner = ("--runner", f"flink={flink.url},state=rocksdb")
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, *runner)
        wait_until(lambda: f"in Flink: {flink.url}/#" in quorate(cluster, "status", "pages").stdout)
        assert flink.settings["state.backend.type"] == "rocksdb"
        flink.loses = "INSERT"
        assert restart("rescale", "pages", "3") == ["savepoint-1", "3"]
        assert quorate(cluster, "cancel", "pages").returncode == 0
        assert "/completed/" in status(cluster, "pages")["url"]
        flink.jobs = [("0", "Flink has forgotten the job", "FINISHED")] * 2
        assert restart("resume", "pages", "--parallel", "2") == ["savepoint-2", "2"]

        flink.error = "Outer\n\tat a\nCaused by: no broker\n\tat b"
        wait_until(lambda: status(cluster, "pages").get("error", "").endswith("Flink: no broker"))
        flink.latest[flink.jobs[-1][0]] = {
            "completed": {"id": 7, "external_path": "chk-7", "trigger_timestamp": 6}
        }
        wait_until(lambda: not status(cluster, "pages").get("error"))
        flink.end("FAILED")
        assert "no broker" in failure()
        python = "CREATE FUNCTION f() RETURNS INT LANGUAGE python AS $$ $$;"
        submit(
            cluster, tmp_path, "new", python + FLINK, "--name", "pages", "--from", "pages", *runner
        )
        assert "Python is not allowed" in failure()
        flink.version = "2.4.0"
        submit(cluster, tmp_path, "pages", FLINK, "--from", "pages", *runner)
        assert "needs Flink 2.3.x, but the cluster runs Flink 2.4.0" in failure()
        flink.version = "2.3.0"
        assert restart("submit", tmp_path / "pages.sql", "--from", "pages", *runner)[0] == "chk-7"
        flink.jobs = [("0", "Flink has restarted", "FINISHED")] * len(flink.jobs)
        lost = f"file:///state/{len(flink.jobs):032x}/"
        wait_until(lambda: flink.settings["execution.state-recovery.path"] == lost)
        keep(cluster)


@pytest.mark.soak
def test_an_edit_that_would_lose_state_in_flink_leaves_the_run_alone(tmp_path, directory, keep):
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        workers.start()
        submit(cluster, tmp_path, "pages", FLINK, "--runner", f"flink={flink.url}")
        wait_until(lambda: status(cluster, "pages").get("url"))
        edit = (
            "submit",
            tmp_path / "pages.sql",
            "--from",
            "pages",
            "--runner",
            f"flink={flink.url}",
        )
        filtered = FLINK.replace("GROUP BY", "WHERE price > 0 GROUP BY")
        for script, said in [
            (FLINK.replace("sum(", "max("), "the step pages has changed"),
            (filtered, "only if no query changes"),
        ]:
            (tmp_path / "pages.sql").write_text(script)
            done = quorate(cluster, *edit)
            assert said in done.stderr and "--drop-state pages" in done.stderr, done.stderr
        assert status(cluster, "pages")["attempt"] == 1

        assert quorate(cluster, *edit, "--no-check").returncode == 0
        wait_until(lambda: status(cluster, "pages")["state"] == "failed")
        assert "may still run in Flink" in status(cluster, "pages")["error"]
        assert status(cluster, "pages")["script"].strip() == FLINK.strip()
        assert [state for _, _, state in flink.jobs] == ["RUNNING"]

        source = next(one for one in flink.statements if "scan.startup.mode" in one)
        assert quorate(cluster, *edit, "--drop-state", "pages").returncode == 0
        wait_until(lambda: len(flink.jobs) == 2)
        assert flink.settings["execution.state-recovery.path"] == "savepoint-1"
        assert flink.settings["execution.state-recovery.ignore-unclaimed-state"] == "true"
        assert flink.statements.count(source) == 2  # it has kept its name
        keep(cluster)


@pytest.mark.parametrize("seconds", [1, pytest.param(15, marks=pytest.mark.soak)])
def test_jobs_in_flink_outlive_an_outage_of_the_gateway(tmp_path, directory, keep, seconds):
    """A worker notices after ten seconds that the gateway does not respond."""
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        for job in ("first", "second"):
            workers.start()
            submit(cluster, tmp_path, job, FLINK, "--runner", f"flink={flink.url}")
            wait_until(lambda at=job: status(cluster, at).get("checkpoint"))
        flink.go_away()
        kill_one(workers)  # its replacement must also wait for the gateway
        time.sleep(seconds)
        for job in ("first", "second"):
            seen = status(cluster, job)
            assert seen["state"] == "running" and seen["failures"] == 0, seen
        flink.come_back()
        flink.end()
        for job in ("first", "second"):
            wait_for(cluster, job, "finished")
        assert len(flink.jobs) == 2
        keep(cluster)


def test_a_job_is_refused_if_any_part_cannot_be_translated_for_flink(tmp_path, directory, keep):
    """test_stream_flink.py checks the results in a real Flink."""
    refused = [
        ("watermark =", "settings = 'a=b', watermark =", "the Kafka setting a"),
        ("seen - INTERVAL 2 SECOND", "date_trunc(''hour'', seen)", "the watermark"),
        ("sum(price)", "max(epoch(now()))", "the expression"),
        ("page, window_end;", "ALL ORDER BY page;", "ORDER BY without LIMIT"),
        (
            "count(*)",
            "ntile(2) OVER (PARTITION BY window_end ORDER BY page)",
            "the window function",
        ),
        ("-- The", "SET TimeZone = 'Asia/Tokyo'; --", "the setting TimeZone"),
        ("-- The", "CREATE TABLE t AS FROM 'x.csv'; --", "statements that use a worker's"),
    ]
    with (
        Gateway() as flink,
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
    ):
        runner = ("--runner", f"flink={flink.url}")
        for old, new, said in refused:
            (tmp_path / "job.sql").write_text(FLINK.replace(old, new))
            done = quorate(cluster, "submit", str(tmp_path / "job.sql"), *runner)
            assert done.returncode == 1 and f"does not support {said}" in done.stderr, done.stderr
        workers.start()
        submit(
            cluster,
            tmp_path,
            "pages",
            FLINK.replace("watermark =", "idle = 9, state_ttl = '1 hour', watermark ="),
            *runner,
            "--parallel",
            "8",
            "--failures-max",
            "3",
        )
        wait_until(lambda: flink.jobs)
        statements = "\n".join(flink.statements)
        assert flink.settings["parallelism.default"] == "8"
        assert "'scan.watermark.idle-timeout' = '9 s'" in statements
        assert flink.settings["table.exec.state.ttl"] == "3615000 ms"
        restarts = "restart-strategy.exponential-delay.attempts-before-reset-backoff"
        assert flink.settings[restarts] == "3"
        assert "'quorate'" in statements and statements.count("'scan.startup.mode'") == 1
        assert "TABLE(HOP(" in statements and "'quorate-default/pages/pages'" in statements
        done = quorate(
            cluster, "submit", str(tmp_path / "pages.sql"), "--name", "other", "--from", "pages"
        )
        assert "into or out of Flink" in done.stderr
        keep(cluster)


def test_an_uploaded_script_gets_a_job_id(directory):
    with Cluster(directory, count=1) as cluster:
        url = f"127.0.0.1:{cluster.start().nodes[1].http}/jobs/submit"
        done = subprocess.run(
            ["curl", "-sF", "job_file=@-", url],
            input=FLINK,
            capture_output=True,
            text=True,
            check=True,
        )
        assert status(cluster, json.loads(done.stdout)["job_id"])["script"] == FLINK


def test_jobs_export_metrics(tmp_path, directory, keep):
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(
            cluster, tmp_path, "slow", SOURCE.format(events=10_000_000, rate=1000) + TABLES + QUERY
        )
        wait_until(lambda: status(cluster, "slow").get("checkpoint", 0) > 5)
        client = cluster.nodes[1].client()

        def metrics():
            return client.get("/jobs/slow/metrics").json()

        # After a pause of the machine, the rate is higher until the job has caught up.
        wait_until(lambda: 500 < metrics()["throughput"] < 2000)
        assert metrics()["records_processed"] > 0
        text = client.get("/metrics").body.decode()
        for name in (
            "rows_total",
            "lag_rows",
            "watermark_delay_seconds",
            "busy_ratio",
            "blocked_ratio",
            "checkpoint_duration_seconds",
            "checkpoint_bytes",
            "checkpoint_age_seconds",
        ):
            assert f'quorate_stream_job_{name}{{name="slow",pool="default"}}' in text
        assert 'quorate_stream_job_running{name="slow",pool="default"} 1' in text
        assert quorate(cluster, "cancel", "slow").returncode == 0
        assert "quorate_stream_job_rows_total{" not in client.get("/metrics").body.decode()
        client.close()
        keep(cluster)


def test_late_rows_and_skipped_lines_are_counted_in_the_metrics(tmp_path, directory, keep):
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "counts",
            """
            CREATE TABLE visits (seen TIMESTAMP)
              WITH (connector = 'queue', watermark = 'seen', on_error = 'skip');
            CREATE TABLE counts (ended TIMESTAMP, n BIGINT)
              WITH (connector = 'keys', key = 'ended', value = 'n');
            INSERT INTO counts SELECT window_end, count(*)
              FROM tumble(visits, seen, INTERVAL 10 SECOND) GROUP BY window_end;""",
        )
        client = redis.Redis(port=cluster.running()[0].resp, decode_responses=True)
        for message in (
            '{"seen": "2026-01-01 00:00:01"}',
            '{"seen": "2026-01-01 00:00:30"}',
            '{"seen": "2026-01-01 00:00:02"}',
            "no JSON",
            '{"seen": "never"}',
        ):
            client.execute_command("QUEUE.PRODUCE", "visits", message)
        wait_until(lambda: status(cluster, "counts").get("skipped") == 2)
        assert status(cluster, "counts")["late"] == 1
        wait_until(lambda: status(cluster, "counts").get("steps"))
        shown = quorate(cluster, "status", "counts").stdout
        assert shown.startswith("counts: running on "), shown
        assert "were late or have no event time: 1, lines that could not be read: 2" in shown
        assert "STEP  NAME" in shown and "0     visits" in shown, shown
        workers = [line.split() for line in quorate(cluster, "workers").stdout.splitlines()]
        assert workers[0] == ["NAME", "POOL", "JOBS", "SLOTS"]
        assert workers[1][1:] == ["default", "1", "1"] and len(workers) == 2
        web = cluster.nodes[1].client()
        text = web.get("/metrics").body.decode()
        web.close()
        for name, count in (("late_rows", 1), ("skipped_lines", 2)):
            series = f'quorate_stream_job_{name}_total{{name="counts",pool="default"}}'
            assert f"{series} {count}\n" in text
        keep(cluster)


def test_a_busy_source_does_not_hold_up_a_queue_that_was_empty(tmp_path, directory, keep):
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(
            cluster,
            tmp_path,
            "both",
            """
            CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n');
            CREATE TABLE words (word VARCHAR, seen TIMESTAMP)
              WITH (connector = 'queue', watermark = 'seen');
            CREATE TABLE seen (word VARCHAR)
              WITH (connector = 'keys', key = '''seen:'' || word', value = 'word');
            INSERT INTO seen SELECT 'many' FROM numbers WHERE n % 1000000 = 0;
            INSERT INTO seen SELECT word FROM words;""",
        )
        client = redis.Redis(port=cluster.running()[0].resp, decode_responses=True)
        wait_until(lambda: client.get("seen:many"))
        for word in ("one", "two"):
            time.sleep(0.5)  # let the job find the queue empty
            client.execute_command(
                "QUEUE.PRODUCE", "words", json.dumps({"word": word, "seen": "2026-01-01 00:00:00"})
            )
            wait_until(lambda at=word: client.get(f"seen:{at}"))
        keep(cluster)


def test_each_message_of_a_queue_counts_once(tmp_path, directory, keep):
    """Messages arrive while workers are killed. The results go into a partitioned queue.

    That queue does not remember message ids, as if each outage had lasted for minutes.
    """
    script = """
      CREATE TABLE clicks (page BIGINT, number BIGINT, seen TIMESTAMP)
        WITH (connector = 'queue', watermark = 'seen');
      CREATE TABLE counts (page BIGINT, ended BIGINT, n BIGINT)
        WITH (connector = 'keys', key = '''count:'' || ended || '':'' || page', value = 'n');
      CREATE TABLE numbers (number BIGINT) WITH (connector = 'queue');
      INSERT INTO counts SELECT page, epoch(window_end)::BIGINT, count(*)
        FROM tumble(clicks, seen, INTERVAL 10 SECOND) GROUP BY page, window_end;
      INSERT INTO numbers SELECT number FROM clicks;"""
    count = 6_000
    start = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)

    def row(number):
        seen = start + datetime.timedelta(milliseconds=20 * number)
        return {"page": number % 7, "number": number, "seen": seen.strftime("%F %T.%f")}

    expected = collections.Counter(
        f"count:{int(start.timestamp()) + (number // 500 + 1) * 10}:{number % 7}"
        for number in range(count)
    )
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        node = cluster.running()[0]
        client = redis.Redis(port=node.resp, protocol=3, decode_responses=True)
        client.execute_command("QUEUE.CONFIGURE", "numbers", "PARTITIONS", 2, "REMEMBER", 1)
        workers.start()
        workers.start()
        submit(cluster, tmp_path, "clicks", script)
        wait_until(lambda: status(cluster, "clicks")["state"] == "running")
        sender = threading.Thread(
            target=produce, args=(client, "clicks", [row(i) for i in range(count)])
        )
        sender.start()
        for _ in range(3):
            time.sleep(1.5)
            kill_one(workers)
        sender.join()
        seen = wait_until(
            lambda: (now := status(cluster, "clicks")).get("rows", 0) >= count and now
        )
        assert seen["rows"] == count and seen["attempt"] >= 2, seen
        produce(client, "clicks", [row(count * 2)])  # closes all windows

        def found():
            with redis.RedisCluster(
                host="127.0.0.1", port=node.resp, decode_responses=True
            ) as keys:
                return {key: int(keys.get(key)) for key in keys.scan_iter("count:*", count=1000)}

        wait_until(lambda: len(found()) >= len(expected))
        assert found() == expected
        numbers = []

        def are_all_there():
            while messages := client.execute_command("QUEUE.CONSUME", "numbers", "COUNT", 1000):
                numbers.extend(json.loads(message["body"])["number"] for message in messages)
            return len(numbers) > count

        wait_until(are_all_there)
        assert sorted(numbers) == [*range(count), count * 2]
        keep(cluster)
