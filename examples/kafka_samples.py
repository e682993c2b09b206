# SPDX-License-Identifier: Apache-2.0
"""Sends sample messages to a job of kafka_examples.py, and prints the topic with its results.

    export PYTHONPATH=clients/python
    python3 examples/kafka_samples.py NAME BROKERS

Small stream jobs on this machine write and read the topics, so no Kafka client is needed.
"""

import json
import sys
import tempfile
import time

from quorate import streams

WAIT_SECONDS = 120
NOW = int(time.time()) * 1000
# The last message of a sample has the time NOW, which closes the windows of the earlier ones.
BEFORE = NOW - 60_000
# Each example has its output topic, the number of results, and the messages of each input topic.
SAMPLES = {
    "simple_pipeline": ("output-data", 2, {"input-data": ["hello", "world"]}),
    "word_count": (
        "word-count-output",
        1,
        {"input-text": ["tea tea tea", "Tea tea tea cake", "end"]},
    ),
    "windowed_aggregation": (
        "sensor-aggregates",
        3,
        {
            "sensor-data": [
                {"sensor_id": "roof", "temperature": 20, "timestamp": BEFORE},
                {"sensor_id": "roof", "temperature": 23, "timestamp": BEFORE},
                {"sensor_id": "cellar", "temperature": 9, "timestamp": NOW},
            ]
        },
    ),
    "stateful_deduplication": (
        "unique-events",
        2,
        {
            "user-events": [
                {"user_id": "ada", "event_id": event} for event in ("login", "login", "purchase")
            ]
        },
    ),
    "stream_join": (
        "click-attribution",
        1,
        {
            "ad-impressions": [{"ad_id": "tea", "timestamp": NOW - 2000}],
            "ad-clicks": [{"user_id": "ada", "ad_id": "tea", "timestamp": NOW}],
        },
    ),
}


def send(brokers, topic, messages):
    with tempfile.NamedTemporaryFile("w") as file:
        for number, message in enumerate(messages, 1):
            text = message if isinstance(message, str) else json.dumps(message)
            print(f"{topic} <- {text}", flush=True)
            sent = NOW if number == len(messages) else BEFORE
            print(json.dumps({"text": text, "sent": sent}), file=file, flush=True)
        job = streams.Job("send")
        rows = job.source(
            "messages", {"text": str, "sent": int}, connector="file", path=file.name, format="json"
        )
        rows.sink(
            topic,
            connector="kafka",
            brokers=brokers,
            delivery="at_least_once",
            format="text",
            value="text",
            timestamp="epoch_ms(sent)",
        )
        job.run()


def read(brokers, topic):
    rows = streams.Job("read").source(
        topic, {"text": str}, connector="kafka", brokers=brokers, format="text", stop="latest"
    )
    try:
        return [row["text"] for row in rows.collect()]
    except streams.JobFailed as error:
        if "Unknown topic" not in str(error):
            raise
        return []  # the first result creates the topic


def main(name, brokers):
    output, count, inputs = SAMPLES[name]
    for topic, messages in inputs.items():
        send(brokers, topic, messages)
    deadline = time.monotonic() + WAIT_SECONDS
    time.sleep(1)
    while len(results := read(brokers, output)) < count:
        if time.monotonic() > deadline:
            sys.exit(f"{output} lacks results; see: quorate stream status {name}")
        time.sleep(1)
    for text in results:
        print(f"{output} -> {text}")


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in SAMPLES:
        sys.exit(__doc__)
    main(*sys.argv[1:])
