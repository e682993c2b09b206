# SPDX-License-Identifier: Apache-2.0
"""Compares examples/kafka_examples.py with plain Python, in the engine and in a real Flink."""

import collections
import datetime
import json
import random
import statistics
import subprocess
import sys

import pytest

from cluster import BINARY
from flink_site import WITHIN, site
from stream_engine import ENGINE, NEEDS_ENGINE, ROOT

sys.path[:0] = [str(ROOT / "clients/python"), str(ROOT / "examples")]

import kafka_examples  # noqa: E402

pytestmark = NEEDS_ENGINE
assert site  # a fixture

BEGIN_MILLIS = 1_767_225_600_000
CHANCE = random.Random(5)


def times(count, step):
    """Returns times in milliseconds that are out of order by up to four seconds."""
    return [BEGIN_MILLIS + 4000 + i * step - CHANCE.randrange(4000) for i in range(count)]


def text_of(millis):
    return str(datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=millis))


def results(site, name, inputs, output):
    """`inputs` has the arguments of each message to send, by topic. Returns the engine's messages,
    after it has checked that Flink appends the same ones."""
    for topic, messages in inputs.items():
        site.broker.create(topic)
        for message in messages:
            site.producer.send(topic, **message)
    site.producer.flush()
    site.broker.create(output)
    job = kafka_examples.job_of(name, site.broker.address, stop="latest")
    job.run(checkpoints=site.directory / name, program=BINARY)
    found = site.broker.read(output)
    with job.submit(site.node, runner=site.runner, program=BINARY) as submitted:
        submitted.wait(WITHIN)
    assert collections.Counter(site.broker.read(output)[len(found) :]) == collections.Counter(found)
    return found


def as_messages(events):
    return [{"value": json.dumps(event).encode()} for event in events]


def rows_of(messages):
    return sorted(tuple(json.loads(value).values()) for _, value in messages)


@pytest.mark.parametrize("name", kafka_examples.EXAMPLES)
def test_each_example_can_be_submitted(name):
    script = kafka_examples.job_of(name, "127.0.0.1:1").sql().encode()
    subprocess.run([ENGINE, "check-scripts", name, str(len(script))], input=script, check=True)


@pytest.mark.soak
def test_the_simple_pipeline_copies_each_message(site):
    sent = [(CHANCE.randbytes(i % 5), CHANCE.randbytes(i % 50)) for i in range(3000)]
    inputs = {"input-data": [{"key": key, "value": value} for key, value in sent]}
    assert results(site, "simple_pipeline", inputs, "output-data") == sent


@pytest.mark.soak
def test_the_word_count_finds_the_frequent_words_of_each_window(site):
    words = ["Tea,", "tea,", '"cake"', "Früh", "{", *map(str, range(40))]
    lines = [(time, " ".join(CHANCE.choices(words, k=time % 4))) for time in times(2000, 50)]
    counts = collections.Counter(
        (word.lower(), time // 10_000 * 10_000) for time, line in lines for word in line.split()
    )
    inputs = {
        "input-text": [{"value": line.encode(), "timestamp_ms": time} for time, line in lines]
    }
    found = rows_of(results(site, "word_count", inputs, "word-count-output"))
    assert found == sorted(
        (word, text_of(begin), text_of(begin + 10_000), n)
        for (word, begin), n in counts.items()
        if n > 5
    )
    assert 0 < len(found) < len(counts)


@pytest.mark.soak
def test_the_windowed_aggregation_averages_each_sliding_window(site):
    events = [
        {
            "sensor_id": f"s{CHANCE.randrange(5)}",
            "temperature": CHANCE.randrange(160) / 4,
            "timestamp": time,
        }
        for time in times(2000, 100)
    ]
    windows = collections.defaultdict(list)
    for event in events:
        for back in range(3):
            begin = (event["timestamp"] // 10_000 - back) * 10_000
            windows[event["sensor_id"], begin].append(event["temperature"])
    found = results(
        site, "windowed_aggregation", {"sensor-data": as_messages(events)}, "sensor-aggregates"
    )
    assert rows_of(found) == sorted(
        (sensor, text_of(begin), text_of(begin + 30_000), statistics.fmean(values), len(values))
        for (sensor, begin), values in windows.items()
    )


@pytest.mark.soak
def test_the_deduplication_remembers_the_last_ids_of_each_user(site):
    events = [
        {"user_id": f"u{n % 2}", "event_id": CHANCE.randrange(15_000), "more": {"n": n}}
        for n in range(60_000)
    ]
    recent, expected = collections.defaultdict(dict), []
    for event in events:
        if event["event_id"] not in (ids := recent[event["user_id"]]):
            expected.append(event)
            ids[event["event_id"]] = True
            if len(ids) > kafka_examples.REMEMBERED_IDS:
                del ids[next(iter(ids))]
    found = results(
        site, "stateful_deduplication", {"user-events": as_messages(events)}, "unique-events"
    )
    assert [json.loads(value) for _, value in found] == expected


@pytest.mark.soak
def test_the_stream_join_pairs_clicks_with_impressions(site):
    clicks = [
        {"user_id": f"u{n}", "ad_id": f"a{CHANCE.randrange(50)}", "timestamp": time}
        for n, time in enumerate(times(500, 4000))
    ]
    shown = [{"ad_id": f"a{CHANCE.randrange(50)}", "timestamp": time} for time in times(2000, 1000)]
    inputs = {"ad-clicks": as_messages(clicks), "ad-impressions": as_messages(shown)}
    assert rows_of(results(site, "stream_join", inputs, "click-attribution")) == sorted(
        (*click.values(), one["timestamp"], click["timestamp"] - one["timestamp"])
        for click in clicks
        for one in shown
        if click["ad_id"] == one["ad_id"] and abs(click["timestamp"] - one["timestamp"]) <= 300_000
    )
