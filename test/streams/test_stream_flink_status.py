# SPDX-License-Identifier: Apache-2.0
"""In a real Apache Flink, a job neither loses input nor stands still without saying so."""

import datetime
import os
import signal
import sys
import time

import pytest

from flink_site import BEGIN, WITHIN, new_topic, site
from quorate import streams
from stream_cluster import quorate, status, submit
from waiting import wait_until

assert site
pytestmark = pytest.mark.soak


def start(site, columns, steps, rows, *options, **source_options):
    """Returns the name of the job and of its topic. The name of its sink ends with _out."""
    topic = new_topic(site, rows)
    site.broker.create(f"{topic}_out")
    site.submit(topic, script_of(site, topic, columns, steps, **source_options), *options)
    return topic


def script_of(site, topic, columns, steps, **options):
    job = streams.Job(topic)
    steps(job.source(topic, columns, **options, **site.kafka)).sink(f"{topic}_out", **site.kafka)
    return job.sql()


def ids(begin, end):
    return [{"id": n} for n in range(begin, end)]


def wait_for_rows(site, topic, count):
    assert site.wait(topic, lambda: sum(site.rows(f"{topic}_out").values()) >= count)


def failure_of(site, name):
    wait_until(lambda: status(site.cluster, name)["state"] == "failed", WITHIN)
    return status(site.cluster, name)


def test_a_job_that_is_cancelled_without_a_worker_stops_when_one_arrives(site):
    topic = start(site, {"id": int}, lambda rows: rows, ids(0, 100))
    wait_for_rows(site, topic, 100)
    site.workers.running[0].terminate()
    site.workers.running.pop().wait()
    assert quorate(site.cluster, "cancel", topic, "--wait", "0").returncode != 0
    site.workers.start("--python", sys.executable)
    site.cancel(topic)
    assert "/completed/" in status(site.cluster, topic)["url"]


def test_a_job_that_is_cancelled_before_its_first_run_takes_the_id_of_that_run(site):
    topic = new_topic(site, [])
    script = script_of(site, topic, {"id": int}, lambda rows: rows)
    os.kill(site.flink.job_manager.pid, signal.SIGSTOP)
    try:
        submit(site.cluster, site.directory, topic, script, "--runner", site.runner)
        site.wait(topic, lambda: status(site.cluster, topic)["attempt"])
        site.workers.running[0].terminate()
        site.workers.running.pop().wait()
    finally:
        os.kill(site.flink.job_manager.pid, signal.SIGCONT)
    assert quorate(site.cluster, "cancel", topic, "--wait", "0").returncode != 0
    site.workers.start("--python", sys.executable)
    site.cancel(topic)
    assert [job for job in site.flink.ask("/jobs/overview")["jobs"] if topic in job["name"]]


@pytest.mark.parametrize("cause", ["expired", "created again"])
def test_a_job_fails_if_its_input_is_gone(site, cause):
    topic = start(site, {"id": int}, lambda rows: rows, ids(0, 100))
    wait_for_rows(site, topic, 100)
    site.cancel(topic)
    if cause == "created again":
        site.broker.create_again(topic, 2)
    site.send(topic, ids(100, 1000))
    if cause == "expired":
        site.broker.expire(topic, 300)
    assert quorate(site.cluster, "resume", topic).returncode == 0
    said = "has deleted messages" if cause == "expired" else "was deleted and created again"
    assert said in failure_of(site, topic)["error"]
    assert len(site.rows(f"{topic}_out")) == 100


def test_an_exception_in_a_function_fails_the_job_at_once(site):
    topic = start(
        site, {"id": int}, lambda rows: rows.map(lambda row: {"id": 1 // row["id"]}), ids(0, 1)
    )
    seen = failure_of(site, topic)
    assert "ZeroDivisionError" in seen["error"] and seen["failures"] == 1
    job = "/jobs/" + seen["url"].split("/")[-2]
    assert len(site.flink.ask(job + "/exceptions")["exceptionHistory"]["entries"]) == 1


def test_a_job_that_keeps_restarting_shows_its_failures_and_a_stall(site):
    topic = start(site, {"id": int}, lambda rows: rows, ["no JSON"])
    seen = site.wait(topic, lambda: (now := status(site.cluster, topic)).get("stalled_on") and now)
    assert "restarts" in seen["stalled_on"] and seen["failures"] > 0
    site.cancel(topic)


def count_by_window(rows):
    return rows.key_by(lambda row: "all").window(streams.tumble(10)).aggregate(n=streams.count())


TIMED = {"time": "at", "timestamps": "ms"}


def test_status_names_the_partition_that_holds_event_time_back(site):
    topic = start(site, {"at": datetime.datetime}, count_by_window, [{"at": BEGIN}] * 2, **TIMED)
    site.send(topic, [{"at": BEGIN + 600_000}], partitions=1)
    seen = site.wait(topic, lambda: (now := status(site.cluster, topic)).get("stalled_on") and now)
    assert f"the partition {topic}-1" in seen["stalled_on"] and seen["event_time_ms"] == BEGIN - 1
    site.send(topic, [{"at": BEGIN + 600_000}] * 2)
    assert site.wait(topic, lambda: not status(site.cluster, topic).get("stalled_on"))
    site.cancel(topic)


def test_an_event_from_the_future_does_not_make_the_others_late(site):
    def events(ahead):
        return [{"id": ahead, "at": int(time.time() + ahead) * 1000}] * 2

    topic = start(
        site,
        {"id": int, "at": datetime.datetime},
        lambda rows: rows.key_by("id").process(lambda row, _: [row]),
        events(-30) + events(3600) + events(-20),
        **TIMED,
    )
    wait_for_rows(site, topic, 2)
    site.send(topic, events(-10) + events(0))
    wait_for_rows(site, topic, 6)
    assert sorted(row[0] for row in site.rows(f"{topic}_out")) == [-30, -20, -10]
    site.cancel(topic)


def test_a_total_starts_empty_if_its_key_function_has_changed(site):
    """Only the code of a function changes, so Flink itself would restore the total."""

    def totals(key):
        return lambda rows: rows.key_by(key).aggregate(n=streams.count(), name="totals")

    def send_and_expect(row):
        site.send(topic, [{"user": "2", "shop": "7"}])
        assert site.wait(topic, lambda: len(site.broker.read(f"{topic}_out")) > seen)
        assert row in site.rows(f"{topic}_out")
        return len(site.broker.read(f"{topic}_out"))

    columns = {"user": str, "shop": str}
    topic = start(site, columns, totals(lambda row: row["user"]), [{"user": "7", "shop": "1"}] * 2)
    site.wait(topic, lambda: site.rows(f"{topic}_out") == {("7", 2): 1})
    site.cancel(topic)
    seen = len(site.broker.read(f"{topic}_out"))
    submit(
        site.cluster,
        site.directory,
        topic,
        script_of(site, topic, columns, totals(lambda row: row["shop"])),
        "--from",
        topic,
        "--runner",
        site.runner,
        "--drop-state",
        "totals",
    )
    seen = send_and_expect(("7", 1))
    site.cancel(topic)
    assert quorate(site.cluster, "resume", topic).returncode == 0
    send_and_expect(("7", 2))
    assert ("7", 1) not in site.rows(f"{topic}_out")
    site.cancel(topic)
