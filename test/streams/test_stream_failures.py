# SPDX-License-Identifier: Apache-2.0
"""Stream jobs with full sinks, suspended workers and lost files."""

import datetime
import json
import pathlib
import signal
import subprocess
import time

import pytest
import redis
from quorate import Client

from cluster import BINARY, Cluster
from stream_cluster import (
    QUERY,
    SOURCE,
    TABLES,
    Workers,
    processes_of,
    produce,
    quorate,
    send,
    status,
    submit,
    undisturbed,
    wait_for,
)
from stream_engine import NEEDS_ENGINE
from waiting import wait_until

pytestmark = NEEDS_ENGINE

# Each row has its own key, so that the state grows to several megabytes.
MANY = """
CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 300000,
                                      rows_per_second = 50000);
CREATE TABLE total (keys BIGINT, n HUGEINT)
  WITH (connector = 'keys', key = '''total''', value = 'keys || '' '' || n');
INSERT INTO total SELECT count(*), sum(n) FROM (SELECT n, count(*) FROM numbers GROUP BY n);"""


@pytest.mark.parametrize("seconds", [1, pytest.param(12, marks=pytest.mark.soak)])
def test_a_full_keyspace_applies_backpressure_to_a_job(tmp_path, directory, keep, seconds):
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        http = f"127.0.0.1:{cluster.running()[0].http}"
        change = [BINARY, "keyspace", "configure", "default", "--node", http, "--keys-max"]
        subprocess.run([*change, "20"], check=True, timeout=60)
        submit(
            cluster,
            tmp_path,
            "numbers",
            """
            CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n',
                                                  rows = 100);
            CREATE TABLE out (n BIGINT) WITH (connector = 'keys');
            INSERT INTO out SELECT n FROM numbers;""",
            "--failures-max",
            "1",
        )
        seen = wait_until(lambda: (now := status(cluster, "numbers")).get("error") and now)
        assert "quota" in seen["error"] and "table out" in seen["error"], seen
        time.sleep(seconds)  # 12 s is enough for several retries
        seen = status(cluster, "numbers")
        assert seen["state"] in ("waiting", "running") and seen["failures"] == 0, seen
        subprocess.run([*change, "none"], check=True, timeout=60)
        wait_for(cluster, "numbers", "finished")
        with redis.Redis(port=cluster.running()[0].resp) as client:
            assert all(client.get(f"out:{n}") for n in range(100))
        keep(cluster)


def test_jobs_start_although_the_seed_node_of_their_worker_is_down(tmp_path, directory, keep):
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        cluster.wait_settled()  # so that each node leads a group: clients learn the leaders
        given = cluster.nodes[1]
        workers.nodes = f"127.0.0.1:{given.resp}"
        workers.start()
        for name in ("before", "after"):
            submit(
                cluster,
                tmp_path,
                name,
                f"""
                CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n',
                                                      rows = 10);
                CREATE TABLE {name} (n BIGINT) WITH (connector = 'keys');
                INSERT INTO {name} SELECT n FROM numbers;""",
            )
            wait_for(cluster, name, "finished")
            given.kill()
        keep(cluster)


@pytest.mark.parametrize("records", [2, pytest.param(8, marks=pytest.mark.soak)])
def test_a_job_passes_records_while_the_first_node_of_its_worker_is_paused(
    tmp_path, directory, keep, records
):
    script = """
        CREATE TABLE input (n BIGINT) WITH (connector = 'queue');
        CREATE TABLE output (n BIGINT) WITH (connector = 'queue');
        INSERT INTO output SELECT n FROM input;"""
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(cluster, tmp_path, "copy", script)
        others = [f"127.0.0.1:{cluster.nodes[number].http}" for number in (2, 3)]
        with Client(others, timeout=60) as db:
            for number in range(records):
                db.queue("input").produce(json.dumps({"n": number}))
                [message] = db.queue("output").consume(wait=120, lease=3600)
                assert json.loads(message.text) == {"n": number}
                cluster.nodes[1].pause()
        if records > 2:  # on the busy machines of the gate, a lease may expire for other reasons
            assert status(cluster, "copy")["attempt"] == 1
        cluster.nodes[1].resume()
        keep(cluster)


@pytest.mark.soak  # on the busy machines of the gate, a lease may expire for other reasons
def test_a_worker_keeps_its_lease_while_it_reports_crashes_to_a_paused_node(
    tmp_path, directory, keep
):
    """The reports go to the leader of the pool, which is the paused node."""
    script = SOURCE.format(events=10**9, rate=1)
    script += "CREATE TABLE output (price BIGINT) WITH (connector = 'queue');"
    script += "INSERT INTO output SELECT price FROM bid;"
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start("--slots", "4")
        for job in "survivor", "a", "b", "c":
            submit(cluster, tmp_path, job, script)
            wait_for(cluster, job, "running")
        wait_until(lambda: len(processes_of(workers.running[0])) == 5)
        survivor, *victims = processes_of(workers.running[0])[1:]
        response = cluster.nodes[1].client().get("/v1/jobs/survivor")
        leader = cluster.nodes[int(response.headers["Quorate-Node"])]
        leader.pause()
        send(victims, signal.SIGKILL)
        time.sleep(4)
        leader.resume()
        cluster.wait_healthy()
        assert survivor in processes_of(workers.running[0])
        assert status(cluster, "survivor")["attempt"] == 1
        keep(cluster)


@pytest.mark.soak  # it measures a time
def test_the_job_of_a_dead_worker_resumes_within_two_seconds_while_the_first_node_is_paused(
    tmp_path, directory, keep
):
    script = """
        CREATE TABLE input (n BIGINT) WITH (connector = 'queue');
        CREATE TABLE output (n BIGINT) WITH (connector = 'keys');
        INSERT INTO output SELECT n FROM input;"""
    with Cluster(directory) as cluster, Workers(cluster.start(), tmp_path) as workers:
        with Client(f"127.0.0.1:{cluster.nodes[2].http}", timeout=60) as db:

            def pass_record(number):
                db.queue("input").produce(json.dumps({"n": number}))
                wait_until(lambda: db.exists(f"output:{number}"))

            workers.start()
            submit(cluster, tmp_path, "copy", script)
            pass_record(1)
            workers.start()
            cluster.nodes[1].pause()
            time.sleep(8)  # both workers have left the paused node by then
            pass_record(2)
            send(processes_of(workers.running[0]), signal.SIGKILL)
            killed_at = time.monotonic()
            pass_record(3)
            took = time.monotonic() - killed_at
        print(f"the job resumed after {took:.1f} s")
        assert took < 2
        cluster.nodes[1].resume()
        keep(cluster)


@pytest.mark.soak
def test_a_stale_job_process_cannot_corrupt_the_output_file_of_its_successor(
    tmp_path, directory, keep
):
    events = 20_000
    hot, _ = undisturbed(tmp_path, events)
    expected = sorted((tmp_path / "hot.json").read_text().splitlines())
    assert len(expected) == len(hot)
    script = (
        SOURCE.format(events=events, rate=2000)
        + TABLES.replace(
            "WITH (connector = 'keys', key = '''hot:'' || ended || '':'' || auction', value = 'n')",
            f"WITH (connector = 'file', path = '{tmp_path}/out.json')",
        )
        + QUERY
    )
    assert "out.json" in script
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start()
        submit(cluster, tmp_path, "bids", script)
        suspended = []
        for attempt in range(1, 4):
            before = status(cluster, "bids").get("checkpoint", 0)
            wait_until(lambda at=before: status(cluster, "bids").get("checkpoint", 0) > at + 2)
            assert (tmp_path / "out.json").exists()
            pids = processes_of(workers.running[-1])
            send(pids, signal.SIGSTOP.value)
            workers.start()
            wait_until(lambda at=attempt: status(cluster, "bids").get("attempt", 0) > at)
            seen = status(cluster, "bids")["checkpoint"]
            wait_until(lambda at=seen: status(cluster, "bids")["checkpoint"] > at)
            # Resume only the job. Its worker would kill it, so the worker stays suspended.
            suspended.append(pids)
            send(pids[1:], signal.SIGCONT.value)
        wait_for(cluster, "bids", "finished")
        for pids in suspended:
            send(pids, signal.SIGCONT.value)
            # The stale job ends. The worker's other child is a spare process, which stays.
            wait_until(lambda at=pids: not all(pathlib.Path(f"/proc/{pid}").exists() for pid in at))
        assert sorted((tmp_path / "out.json").read_text().splitlines()) == expected
        keep(cluster)


def test_checkpoints_of_a_removed_job_are_deleted(tmp_path, directory, keep):
    place = tmp_path / "checkpoints"
    other = place / "default" / "of-another-cluster" / "12-9"
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start("--checkpoints", str(place))
        other.parent.mkdir(parents=True)
        other.touch()
        submit(cluster, tmp_path, "many", MANY)
        wait_until(lambda: list(place.glob("default/many/*/*-part")))
        assert quorate(cluster, "cancel", "many").returncode == 0
        assert quorate(cluster, "delete", "many").returncode == 0
        wait_until(lambda: not (place / "default" / "many").exists())
        assert other.exists()
        keep(cluster)


@pytest.mark.soak
def test_clusters_that_share_a_checkpoint_folder_keep_separate_files(tmp_path, directory, keep):
    """Both clusters have a job with the same name, and need its files for a restart."""
    place = tmp_path / "checkpoints"
    (tmp_path / "other").mkdir()
    with (
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
        Cluster(tmp_path / "cluster", count=1) as other,
        Workers(other.start(), tmp_path / "other") as others,
    ):
        for one, its in ((cluster, workers), (other, others)):
            its.start("--checkpoints", str(place))
            submit(one, tmp_path, "many", MANY)
            wait_until(lambda at=one: status(at, "many").get("checkpoint", 0) > 4)
        others.running[0].kill()  # another worker resumes its job below
        assert quorate(cluster, "cancel", "many").returncode == 0
        assert quorate(cluster, "delete", "many").returncode == 0
        wait_until(lambda: len(list(place.glob("default/many/*"))) == 1)
        others.start("--checkpoints", str(place))
        seen = wait_for(other, "many", "finished")
        assert seen["attempt"] > 1 and seen["failures"] == 0, seen
        with redis.Redis(port=other.running()[0].resp, decode_responses=True) as client:
            assert client.get("total") == f"300000 {sum(range(300000))}"
        keep(cluster)


def test_a_resubmitted_job_leaves_no_files_behind(tmp_path, directory, keep):
    place = tmp_path / "checkpoints"
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start("--checkpoints", str(place))
        submit(cluster, tmp_path, "many", MANY)
        wait_until(lambda: list(place.glob("default/many/*/*-part")))
        (first,) = place.glob("default/many/*")
        savepoint = quorate(cluster, "savepoint", "many").stdout.split()[1]
        assert quorate(cluster, "cancel", "many").returncode == 0
        submit(cluster, tmp_path, "many", MANY, "--from", "many")
        wait_for(cluster, "many", "finished")
        time.sleep(11)  # a worker checks every ten seconds
        assert list(first.glob("*-part")), "the savepoint needs them"
        assert quorate(cluster, "savepoint", "many", "--delete", savepoint).returncode == 0
        wait_until(lambda: not first.exists())
        assert list(place.glob("default/many/*"))
        keep(cluster)


def test_a_job_waits_for_the_files_of_its_checkpoint(tmp_path, directory, keep):
    place, away = tmp_path / "checkpoints", tmp_path / "away"
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        workers.start("--checkpoints", str(place))
        submit(cluster, tmp_path, "many", MANY)
        wait_until(lambda: len(list(place.glob("default/many/*/*-part"))) > 1)
        victim = workers.running.pop()
        victim.kill()
        victim.wait()
        place.rename(away)  # as if the disk was not mounted
        workers.start("--checkpoints", str(place))
        seen = wait_until(lambda: (now := status(cluster, "many")).get("error") and now)
        assert str(place) in seen["error"] and "No such file" in seen["error"], seen
        assert seen["state"] in ("waiting", "running"), seen
        for path in [path for path in away.rglob("*") if path.is_file()]:
            back = place / path.relative_to(away)
            back.parent.mkdir(parents=True, exist_ok=True)  # an attempt may have recreated it
            path.rename(back)
        wait_for(cluster, "many", "finished")
        with redis.Redis(port=cluster.running()[0].resp, decode_responses=True) as client:
            assert client.get("total") == f"300000 {sum(range(300000))}"
        keep(cluster)


# A busy job reads the partitions one after the other, so one may be a few seconds ahead.
CLICKS = """
CREATE TABLE clicks (seen TIMESTAMP)
  WITH (connector = 'queue', watermark = 'seen - INTERVAL 10 SECOND');
CREATE TABLE counts (ended BIGINT, n BIGINT)
  WITH (connector = 'keys', key = '''count:'' || ended', value = 'n');
INSERT INTO counts SELECT epoch(window_end)::BIGINT, count(*)
  FROM tumble(clicks, seen, INTERVAL 10 SECOND) GROUP BY window_end;"""
START = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)


def clicks(begin, end):
    """Returns fifty clicks per second of event time."""
    return [
        {"seen": (START + datetime.timedelta(milliseconds=20 * number)).strftime("%F %T.%f")}
        for number in range(begin, end)
    ]


def expect_all_counted(client, count):
    wait_until(lambda: client.execute_command("QUEUE.INFO", "clicks")["waiting"] == 0)
    produce(client, "clicks", clicks(count * 10, count * 10 + 1))  # closes all windows
    expected = {
        f"count:{int(START.timestamp()) + 10 * window}": "500"
        for window in range(1, count // 500 + 1)
    }
    wait_until(lambda: len(client.keys("count:*")) >= len(expected))
    assert {key: client.get(key) for key in client.keys("count:*")} == expected


def wait_until_taken(client, count):
    wait_until(lambda: client.execute_command("QUEUE.INFO", "clicks")["in_flight"] >= count)


@pytest.mark.parametrize("partitions", [pytest.param(1, marks=pytest.mark.soak), 2])
def test_a_stale_job_process_cannot_consume_the_messages_of_its_successor(
    tmp_path, directory, keep, partitions
):
    """Such messages would be redelivered to the next attempt after their windows have closed."""
    with (
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
        redis.Redis(port=cluster.running()[0].resp, protocol=3, decode_responses=True) as client,
    ):
        workers.start()
        submit(cluster, tmp_path, "clicks", CLICKS, "--interval", "8s")
        wait_until(lambda: status(cluster, "clicks")["state"] == "running")
        # The job polls the queue, even while it is being created.
        wait_until(lambda: "cmdstat_queue.consume" in client.info("commandstats"))
        client.execute_command("QUEUE.CONFIGURE", "clicks", "PARTITIONS", partitions)
        produce(client, "clicks", clicks(0, 1_000))
        # The job would learn that it was replaced only at its next checkpoint, after 8 s.
        wait_until(lambda: status(cluster, "clicks").get("checkpoint"))
        pids = processes_of(workers.running[-1])
        send(pids, signal.SIGSTOP.value)
        workers.start()
        wait_until(lambda: status(cluster, "clicks").get("attempt", 0) >= 2)
        # Resume only the job. Its worker would kill it, so the worker stays suspended.
        send(pids[1:], signal.SIGCONT.value)
        produce(client, "clicks", clicks(1_000, 6_000))
        expect_all_counted(client, 6_000)
        assert status(cluster, "clicks")["failures"] == 0
        keep(cluster)


def test_a_resubmitted_job_waits_for_messages_leased_by_its_predecessor(tmp_path, directory, keep):
    with (
        Cluster(directory, count=1) as cluster,
        Workers(cluster.start(), tmp_path) as workers,
        redis.Redis(port=cluster.running()[0].resp, protocol=3, decode_responses=True) as client,
    ):
        workers.start()
        submit(cluster, tmp_path, "clicks", CLICKS, "--interval", "60s")
        produce(client, "clicks", clicks(0, 500))
        wait_until_taken(client, 500)
        assert quorate(cluster, "cancel", "clicks").returncode == 0
        assert quorate(cluster, "delete", "clicks").returncode == 0
        submit(cluster, tmp_path, "clicks", CLICKS)
        produce(client, "clicks", clicks(500, 1_500))
        expect_all_counted(client, 1_500)
        keep(cluster)
