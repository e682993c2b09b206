# SPDX-License-Identifier: Apache-2.0
"""In a real Apache Flink, a job keeps its keyed state and its position through faults and edits.

These tests also pin the internals of Flink that programs/stream/flink/java/Executor.java lists.
"""

import collections
import datetime
import json
import os
import pathlib
import random
import shutil
import signal
import sys
import threading
import time
import types

import pytest

from cluster import BINARY
from flink_site import (
    BEGIN,
    SMALL_MANAGERS,
    WITHIN,
    assert_same_rows,
    bounded,
    new_topic,
    open_site,
    site,
)
from quorate import streams
from stream_cluster import quorate, status, submit
from stream_edits import EDITS, edited_job, expected_rows
from stream_engine import ROOT
from waiting import wait_until

sys.path.append(str(ROOT / "examples"))
import kafka_examples

assert site
pytestmark = pytest.mark.soak

EVENT = {"id": int, "amount": int, "at": datetime.datetime}
ALERT = {"id": int, "kind": str, "amount": int, "at": datetime.datetime}


def events_in(job, site, topic, **options):
    return job.source(
        "events",
        EVENT,
        time="at",
        delay=5,
        timestamps="ms",
        topic=topic,
        **{"idle": 3600, **site.kafka, **options},
    )


def on_order(row, context):
    """The first event of an id is an order, and the others pay it."""
    state = context.state
    if "open" not in state:
        state["open"], state["due"] = row["amount"], context.time + datetime.timedelta(seconds=20)
        context.set_timer(state["due"])
    elif (left := state["open"] - row["amount"]) > 0:
        state["open"] = left
    else:
        yield {"id": context.key, "kind": "paid", "amount": -left, "at": context.time}
        context.cancel_timer(state["due"])
        state.clear()


def on_unpaid(context):
    yield {"id": context.key, "kind": "unpaid", "amount": context.state["open"], "at": context.time}
    context.state.clear()


def on_amount(row, context):
    """The state has many entries, and a timer for each of them."""
    context.state[context.time] = row["amount"]
    context.set_timer(context.time + datetime.timedelta(seconds=30))


def on_old_amount(context):
    oldest = context.state.pop(context.time - datetime.timedelta(seconds=30), 0)
    yield {"id": context.key, "kind": str(len(context.state)), "amount": oldest, "at": context.time}


def ledger_job(site, topic, prefix, **options):
    """Two keyed steps in a row, a window after them, and a step with large keys."""
    job = streams.Job(topic)
    events = events_in(job, site, topic, **options)
    orders = events.key_by("id").process(on_order, ALERT, on_timer=on_unpaid)
    orders.sink(prefix + "orders", **site.kafka)
    again = (
        orders.filter("kind = 'unpaid'")
        .key_by("amount")
        .process(
            on_amount,
            ALERT,
            on_timer=(
                lambda context: [
                    {"id": context.key, "kind": "due", "amount": 1, "at": context.time}
                ]
            ),
        )
    )
    again.window(streams.tumble(10)).aggregate(n=streams.count()).sink(
        prefix + "windows", **site.kafka
    )
    events.key_by(lambda row: row["id"] % 50, kind=int).process(
        on_amount, ALERT, on_timer=on_old_amount
    ).sink(prefix + "amounts", **site.kafka)
    return job


def python_processes(site):
    return [
        int(child)
        for manager in site.flink.managers
        for children in pathlib.Path(f"/proc/{manager.pid}/task").glob("*/children")
        for child in children.read_text().split()
    ]


@pytest.mark.parametrize("options", ["", ",state=rocksdb"])
def test_keyed_state_is_exact_through_kills_and_a_rescale(site, options):
    chance, topic, sinks = random.Random(1), new_topic(site, []), ["orders", "windows", "amounts"]
    rows = [
        {
            "id": n // 8 + chance.randrange(300),
            "amount": chance.randrange(1, 40),
            "at": BEGIN + 10 * n,
        }
        for n in range(24_000)
    ]
    rows.sort(key=lambda row: row["at"] + chance.randrange(3000))
    for sink in sinks:
        site.broker.create(f"{topic}_{sink}")
        site.broker.create(f"{topic}_local_{sink}")
    site.submit(
        topic,
        ledger_job(site, topic, f"{topic}_").sql(),
        "--parallel",
        "1",
        runner=site.runner + options,
    )

    def rescale():
        assert quorate(site.cluster, "rescale", topic, "2").returncode == 0
        site.job_of(topic, 2)

    faults = [
        lambda: os.kill(python_processes(site)[0], signal.SIGKILL),
        rescale,
        site.flink.replace_manager,
        lambda: None,
    ]
    for turn, fault in enumerate(faults):
        site.send(topic, rows[turn * 6000 :][:3000])
        site.checkpoints(topic, site.job_of(topic), 2)
        site.send(topic, rows[turn * 6000 + 3000 :][:3000])
        fault()
    site.send(topic, [{"id": -1, "amount": 1, "at": BEGIN + 3_600_000}] * 2)
    ledger_job(site, topic, f"{topic}_local_", stop="latest").run(program=BINARY)

    def results(prefix):
        """The engine's input ends, so it also processes the last two events."""
        return [
            {
                row: count
                for row, count in site.rows(prefix + sink).items()
                if "2023-11-14 23" not in str(row)
            }
            for sink in sinks
        ]

    expected = results(f"{topic}_local_")
    found = site.result(topic, site.job_of(topic), lambda: results(f"{topic}_"), expected)
    site.cancel(topic)
    assert found == expected and all(len(one) > 20 for one in expected)


def count_rows(_, context):
    context.state["n"] = context.state.get("n", 0) + 1
    yield {"n": context.state["n"], "at": context.time}


def test_keys_late_rows_and_expiry_behave_as_in_the_native_engine(site):
    """Equal keys must reach the same subtask, however they are spelled."""
    spellings = ["1", "1.0", "true", '{"a": 1, "b": [2]}', '{"b": [2.0], "a": 1}', "null", '"1"']
    topic = new_topic(
        site,
        [
            f'{{"j": {spellings[n % 7]}, "x": {["0.0", "-0.0", "1.5", "null"][n % 4]}, '
            f'"k": "é{n % 3}", "at": {"null" if n == 5 else BEGIN + 1000 * (n + n // 20 * 60)}}}'
            for n in range(100)
        ],
    )
    keys = {"json": ["j"], "float": ["x"], "struct": ["j", "x", "k"]}

    def script_of(prefix):
        job = streams.Job(topic)
        rows = job.source(
            topic,
            {"j": "JSON", "x": float, "k": str, "at": datetime.datetime},
            time="at",
            delay=500,
            timestamps="ms",
            state_ttl="30 seconds",
            **site.kafka,
        )
        for sink, key in keys.items():
            rows.key_by(*key).process(count_rows, {"n": int, "at": datetime.datetime}).sink(
                prefix + sink, **site.kafka
            )
        return bounded(job.sql())

    found = assert_same_rows(site, topic, script_of, keys)
    assert max(n for n, _ in found["float"]) == 10


def test_everyday_edits_of_a_running_job_keep_its_keyed_state(site):
    topic = new_topic(site, [])
    for sink in (f"{topic}_out", f"{topic}_copy"):
        site.broker.create(sink)

    def script(edits):
        text = edited_job("process", None, edits).sql().replace("stream = 'out'", "topic = 'out'")
        text = text.replace("connector = 'stream'", site.topic).replace("'out'", f"'{topic}_out'")
        return text.replace('"copy"', f"{topic}_copy").replace('"payments"', topic)

    # Each edit meets a row that waits for the watermark.
    for turn, count in enumerate([0, 4, 7, len(EDITS)]):
        before = status(site.cluster, topic).get("url")
        submit(
            site.cluster,
            site.directory,
            topic,
            script(EDITS[:count]),
            "--runner",
            site.runner,
            *["--from", topic] * bool(turn),
        )
        site.wait(
            topic,
            lambda: (
                (status(site.cluster, topic).get("url") or "").split("/")[-2:]
                not in ([""], (before or "").split("/")[-2:])
            ),
        )
        numbers = range(3 * turn + 1, 3 * turn + 4)
        site.send(
            topic,
            [
                {"card": card, "amount": n, "shops": ["x", None], "at": f"2026-01-01 10:00:{n:02}"}
                for n in numbers
                for card in "ab"
            ],
        )
        expected = expected_rows("process", numbers[-1])
        assert expected == site.result(
            topic,
            site.job_of(topic),
            lambda: sorted(
                row[1:2]
                for row, n in site.rows(f"{topic}_out").items()
                for _ in range(n)
                if row[0] == "a"
            ),
            expected,
        )
    site.cancel(topic)


def test_a_job_resumes_from_its_newest_checkpoint_after_a_restart_of_flink(site):
    topic = new_topic(site, [])
    site.broker.create(f"{topic}_out")
    script = f"""CREATE TABLE {topic} (k VARCHAR) WITH ({site.topic});
      CREATE MATERIALIZED VIEW {topic}_out WITH ({site.topic})
        AS SELECT k, count(*) AS n FROM {topic} GROUP BY k;"""

    def send_and_check(total):
        site.send(topic, [{"k": "a"}] * 10)
        assert site.wait(topic, lambda: site.rows(f"{topic}_out") == {("a", total): 1})

    def restart_flink(while_down):
        """No worker runs meanwhile, so that its record is outdated."""
        job = site.job_of(topic)
        site.checkpoints(topic, job, 1)
        worker = site.workers.running.pop()
        worker.kill()
        site.checkpoints(topic, job, 2)
        site.flink.restart()
        while_down(site.flink.directory / "checkpoints" / job.split("/")[-1])
        site.workers.start("--python", sys.executable)

    site.submit(topic, script)
    send_and_check(10)
    restart_flink(lambda folder: None)
    send_and_check(20)
    moved = site.directory / "moved"
    restart_flink(lambda folder: shutil.move(folder, moved))
    wait_until(lambda: status(site.cluster, topic)["state"] == "failed", WITHIN)
    error = status(site.cluster, topic)["error"]
    assert "no complete checkpoint" in error and ",checkpoint=PATH" in error, error
    submit(
        site.cluster,
        site.directory,
        topic,
        script,
        "--from",
        topic,
        "--runner",
        f"{site.runner},checkpoint=file://{moved}/",
    )
    send_and_check(30)
    assert quorate(site.cluster, "rescale", topic, "3").returncode == 0
    site.job_of(topic, 3)
    send_and_check(40)
    site.cancel(topic)


def copy_script(site, topic, options):
    return f"""CREATE TABLE {topic} (n BIGINT) WITH ({site.topic}, {options});
      CREATE MATERIALIZED VIEW {topic}_out WITH ({site.topic}) AS FROM {topic};"""


def test_a_job_without_state_moves_to_flink_under_load_without_a_gap_or_a_duplicate(site):
    topic, stop, sent = new_topic(site, []), threading.Event(), []
    site.broker.create(f"{topic}_out")

    def produce():
        while not stop.wait(0.01):
            sent.append(len(sent))
            site.send(topic, [{"n": sent[-1]}] * 2)

    group, producer = f"settings = 'group.id={topic}'", threading.Thread(target=produce)
    producer.start()
    try:
        # Each job in the engine is a chance to stop between a sink's commit and that of the group.
        for turn in range(15):
            script = copy_script(site, topic, group + ", start = 'group'" * bool(turn))
            submit(site.cluster, site.directory, f"{topic}_{turn}", script, "--interval", "20ms")
            site.wait(
                f"{topic}_{turn}",
                lambda name=f"{topic}_{turn}": status(site.cluster, name).get("checkpoint", 0) > 5,
            )
            assert quorate(site.cluster, "cancel", f"{topic}_{turn}").returncode == 0
        job = site.submit(topic, script)
        site.checkpoints(topic, job, 1)
    finally:
        stop.set()
        producer.join()
    expected = {(n,): 2 for n in sent}
    assert site.result(topic, job, lambda: site.rows(f"{topic}_out"), expected) == expected
    assert site.wait(
        topic, lambda: site.broker.lag_of(topic) == dict.fromkeys((0, 1), (len(sent), 0))
    )
    site.cancel(topic)


def test_a_job_starts_at_a_time_and_refuses_an_unknown_group(site):
    topic = new_topic(site, [])
    site.broker.create(f"{topic}_out")
    for n in range(5):  # the second partition has only an old message
        site.producer.send(
            topic, b'{"n": %d}' % n, partition=int(n == 0), timestamp_ms=BEGIN + 1000 * n
        ).get()
    site.submit(topic, copy_script(site, topic, "start = '2023-11-14 22:13:23', stop = 'latest'"))
    assert site.wait(topic, lambda: status(site.cluster, topic)["state"] == "finished")
    assert site.rows(f"{topic}_out") == {(3,): 1, (4,): 1}
    submit(
        site.cluster,
        site.directory,
        f"{topic}_typo",
        copy_script(site, topic, "start = 'group', settings = 'group.id=typo'"),
        "--runner",
        site.runner,
    )
    wait_until(lambda: status(site.cluster, f"{topic}_typo")["state"] == "failed", WITHIN)
    assert "the consumer group has no offset" in status(site.cluster, f"{topic}_typo")["error"]


def test_timers_follow_the_clock_unless_the_broker_is_down(site):
    topic = new_topic(site, [])
    site.broker.create(f"{topic}_out")
    job = streams.Job(topic)
    events_in(job, site, topic, follow_clock=True).key_by("id").process(
        on_order, ALERT, on_timer=on_unpaid
    ).sink(f"{topic}_out", **site.kafka)

    def alerts():
        return sorted(row[:2] for row in site.rows(f"{topic}_out"))

    # The last offset of each partition is the marker of a transaction.
    producer = site.broker.producer(transactional_id=topic)
    producer.init_transactions()
    producer.begin_transaction()
    for order, partition in ((1, 0), (2, 1), (2, 1)):
        producer.send(
            topic, json.dumps({"id": order, "amount": 5, "at": BEGIN}).encode(), partition=partition
        )
    producer.commit_transaction()
    path = site.submit(topic, job.sql())
    assert site.wait(topic, lambda: alerts() == [(1, "unpaid"), (2, "paid")])

    def watermark():
        vertex = f"{path}/vertices/{site.flink.ask(path)['vertices'][-1]['id']}"
        return min([int(one["value"]) for one in site.flink.ask(vertex + "/watermarks")] or [0])

    site.wait(topic, lambda: watermark() > BEGIN)
    site.broker.kill()
    killed_at = time.time() * 1000
    time.sleep(25)
    stopped_at = watermark()
    site.broker.start()
    assert stopped_at < killed_at
    assert site.wait(topic, lambda: watermark() > killed_at)
    site.cancel(topic)


def test_windows_by_arrival_close_without_further_events(site):
    topic = new_topic(site, [{"n": n} for n in range(100)])
    site.broker.create(f"{topic}_out")
    site.submit(
        topic,
        f"""
      CREATE TABLE {topic} (n INT, t TIMESTAMP AS (_arrival)) WITH ({site.topic}, watermark = 't');
      CREATE MATERIALIZED VIEW {topic}_out WITH ({site.topic}) AS SELECT count(*) AS n, window_end
        FROM tumble({topic}, t, INTERVAL 1 SECOND) GROUP BY ALL;""",
        "--parallel",
        "3",
    )
    assert site.wait(topic, lambda: sum(n for n, _ in site.rows(f"{topic}_out")) == 100)
    site.cancel(topic)


def meet_others(row):
    """Returns only if 20 calls run at once, which the first batches are too small for."""
    barrier = vars(threading).setdefault("barrier", threading.Barrier(20))
    try:
        barrier.wait(0.5)
    except threading.BrokenBarrierError:
        barrier.reset()
        return {"id": row["id"], "has_met": False}
    return {"id": row["id"], "has_met": True}


def test_concurrent_calls_and_dead_letters_behave_as_in_the_native_engine(site):
    topic = new_topic(site, [{"id": n} for n in range(400)])
    job = streams.Job(topic)
    met = job.source(topic, {"id": int}, stop="latest", **site.kafka).map(
        meet_others, {"id": int, "has_met": bool}, concurrency=20
    )
    checked = met.map(lambda row: {**row, "id": row["id"] // random.randrange(2)})
    for rows, sink in ((checked, f"{topic}_good"), (checked.failures(), f"{topic}_bad")):
        site.broker.create(sink)
        rows.sink(sink, **site.kafka)
    with job.submit(site.node, runner=site.runner, program=BINARY) as submitted:
        submitted.wait(WITHIN)
    good, bad = (collections.Counter(site.rows(f"{topic}_{sink}")) for sink in ("good", "bad"))
    assert sorted(row[0] for row in (good + bad).elements()) == list(range(400))
    assert good and {row[2].split(":")[0] for row in bad} == {"ZeroDivisionError"}
    assert any(row[1] for row in good)


def test_a_function_that_hangs_is_reported_as_a_stall_and_times_out(site):
    topic = new_topic(site, [{"n": 1}])
    site.broker.create(f"{topic}_out")
    job = streams.Job(topic, timeout=60)
    job.source(topic, {"n": int}, **site.kafka).map(lambda row: time.sleep(3600)).sink(
        f"{topic}_out", **site.kafka
    )
    site.submit(topic, job.sql(), "--failures-max", "0")
    assert site.wait(
        topic,
        lambda: "stalled: it waits for Flink" in quorate(site.cluster, "status", topic).stdout,
    )
    wait_until(lambda: status(site.cluster, topic)["state"] == "failed", WITHIN)
    assert "If one call needs more than 60 s" in status(site.cluster, topic)["error"]
    wait_until(lambda: not python_processes(site))


def keep_noise(row, context):
    if "noise" in context.state:
        yield {"id": context.key, "size": len(context.state["noise"])}
    else:
        context.state["noise"] = os.urandom(16 << 10)


def test_keyed_state_in_rocksdb_exceeds_the_memory_of_the_task_managers(tmp_path):
    keys, memory = 80_000, 2 * 512 << 20
    with open_site(tmp_path, SMALL_MANAGERS) as small:
        topic = new_topic(small, [])
        small.broker.create("repeated")
        job = streams.Job(topic)
        rows = job.source(
            topic, {"id": int, "t": "TIMESTAMP AS (_arrival)"}, time="t", **small.kafka
        )
        rows.key_by("id").process(keep_noise, {"id": int, "size": int}).sink(
            "repeated", **small.kafka
        )
        small.submit(
            topic, job.sql(), "--failures-max", "0", runner=small.runner + ",state=rocksdb"
        )
        small.send(topic, [{"id": i} for i in range(keys)] + [{"id": 0}] * 2)
        assert small.wait(topic, lambda: status(small.cluster, topic)["rows"] == keys + 2)
        small.cancel(topic)  # after this, Python has no key in its cache
        assert quorate(small.cluster, "resume", topic).returncode == 0
        small.send(topic, [{"id": i} for i in range(99, keys, 100)])
        expected = {(0, 16 << 10): 2, **{(i, 16 << 10): 1 for i in range(99, keys, 100)}}
        assert small.wait(topic, lambda: small.rows("repeated") == expected)
        small.checkpoints(topic, small.job_of(topic), 2)
        size = status(small.cluster, topic)["state_bytes"]
        print(f"{size >> 20} MiB of state in task managers with {memory >> 20} MiB together")
        assert size > memory


# Flink cannot import the example. The functions of this module are sent with the job.
REMEMBERED_IDS = kafka_examples.REMEMBERED_IDS
first_of_id = types.FunctionType(kafka_examples.first_of_id.__code__, globals())


def first_of_id_when_full(row, context):
    """Saves the test the ten million events that would fill the users."""
    if not context.state:
        context.state.update(dict.fromkeys(map(str, range(REMEMBERED_IDS)), True))
    return first_of_id(row, context)


def test_the_deduplication_keeps_its_checkpoints_with_1000_full_users(site):
    topic, users = new_topic(site, []), 1000
    site.broker.create(f"{topic}_out")
    job = streams.Job(topic)
    job.source(
        topic,
        {"user": int, "event_id": str, "event": str, "t": "TIMESTAMP AS (_arrival)"},
        time="t",
        **site.kafka,
    ).key_by("user").process(first_of_id_when_full, {"event": str}).sink(
        f"{topic}_out", **site.kafka
    )
    path = site.submit(
        topic, job.sql(), "--failures-max", "0", runner=site.runner + ",state=rocksdb"
    )
    for first in range(0, users, 50):
        site.send(topic, [{"user": user, "event_id": "0"} for user in range(first, first + 50)])
        site.checkpoints(topic, path, 1)
    site.checkpoints(topic, path, 1)
    for turn in range(10):  # each user sends one new id, and one that it remembers
        site.send(
            topic,
            [
                {"user": user, "event_id": name, "event": f"{user} {name}"}
                for user in range(users)
                for name in (f"new{turn}", "9999")
            ],
        )
        site.checkpoints(topic, path, 1)
    assert site.wait(topic, lambda: len(site.rows(f"{topic}_out")) == 10 * users)
    history = [
        one
        for one in site.flink.ask(path + "/checkpoints")["history"]
        if one["status"] == "COMPLETED"
    ]
    print(
        f"{history[0]['state_size'] >> 20} MiB of state; the last checkpoints took",
        [one["end_to_end_duration"] for one in history],
        "ms",
    )
    assert site.counts(path)["failed"] <= 1  # the first one may come before the tasks run
    site.cancel(topic)
