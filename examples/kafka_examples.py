# SPDX-License-Identifier: Apache-2.0
"""Counterparts of the stream processing platform's five examples, with the same Kafka topics and
consumer groups.

    export PYTHONPATH=clients/python
    python3 examples/kafka_examples.py NAME BROKERS [NODES [RUNNER]]

NAME is simple_pipeline, word_count, windowed_aggregation, stateful_deduplication or stream_join.
With NODES, the job is submitted to that cluster, which needs a
`quorate stream worker --python python3`. Otherwise it runs on this machine, with checkpoints in the
folder NAME. The jobs deliver at least once, because the platform's Kafka client would pass the
markers of transactions on as messages. With a RUNNER such as flink=http://127.0.0.1:8083, the job
runs in Apache Flink. kafka_samples.py sends input to a job, and shows its output.
"""

import datetime
import sys

from quorate import streams

DELAY_SECONDS = 5  # how far events may be out of order
REMEMBERED_IDS = 10_000  # for each user


class Topics:
    """Connects a job to topics. `options` are added to each source."""

    def __init__(self, name, brokers, **options):
        self.job, self.options = streams.Job(name), options
        self.kafka = {"connector": "kafka", "brokers": brokers}

    def read(self, topic, group, columns, **options):
        return self.job.source(
            topic, columns, settings=f"group.id={group}", **self.kafka, **self.options, **options
        )

    def write(self, topic, rows, **options):
        rows.sink(topic, delivery="at_least_once", **self.kafka, **options)


def simple_pipeline(topics):
    """Copies messages of any content, with their keys."""
    messages = topics.read(
        "input-data",
        "simple-pipeline-group",
        {"body": bytes, "name": "BLOB AS (_key)"},
        format="raw",
    )
    topics.write("output-data", messages, format="raw", key="name", value="body")


def word_count(topics):
    """Finds the words that occur more than five times within ten seconds."""
    lines = topics.read(
        "input-text",
        "word-count-group",
        {"line": str, "sent": "TIMESTAMP AS (_timestamp)"},
        format="text",
        time="sent",
        delay=DELAY_SECONDS,
    )
    words = lines.flat_map(words_of, {"word": str})
    counts = words.key_by("word").window(streams.tumble(10)).aggregate(n=streams.count())
    topics.write("word-count-output", counts.filter("n > 5"))


def words_of(row):
    return [{"word": word} for word in (row["line"] or "").lower().split()]


def windowed_aggregation(topics):
    """Computes the mean temperature of each sensor over 30 seconds, every ten seconds."""
    readings = topics.read(
        "sensor-data",
        "windowed-agg-group",
        {"sensor_id": str, "temperature": float, "timestamp": datetime.datetime},
        time="timestamp",
        timestamps="ms",
        delay=DELAY_SECONDS,
    )
    windows = readings.key_by("sensor_id").window(streams.hop(10, 30))
    topics.write(
        "sensor-aggregates",
        windows.aggregate(temperature=streams.avg("temperature"), count=streams.count()),
    )


def stateful_deduplication(topics):
    """Passes an event on, with all its fields, unless its user has sent the same id recently."""
    events = topics.read(
        "user-events",
        "dedup-group",
        {
            "event": str,
            "user_id": "VARCHAR AS (event ->> 'user_id')",
            "event_id": "VARCHAR AS (event ->> 'event_id')",
            "arrived": "TIMESTAMP AS (_arrival)",
        },
        format="text",
        time="arrived",
    )
    topics.write(
        "unique-events",
        events.key_by("user_id").process(first_of_id, {"event": str}),
        format="text",
    )


def first_of_id(row, context):
    seen = context.state  # like any dict, it keeps the order of insertion
    if row["event_id"] not in seen:
        seen[row["event_id"]] = True
        if len(seen) > REMEMBERED_IDS:
            del seen[next(iter(seen))]
        yield {"event": row["event"]}


def stream_join(topics):
    """Pairs each click with the impressions of its ad within five minutes."""
    timed = {"time": "timestamp", "timestamps": "ms", "delay": DELAY_SECONDS}
    clicks = topics.read(
        "ad-clicks",
        "join-clicks-group",
        {"user_id": str, "ad_id": str, "timestamp": datetime.datetime},
        **timed,
    )
    impressions = topics.read(
        "ad-impressions",
        "join-impressions-group",
        {"ad_id": str, "timestamp": datetime.datetime},
        **timed,
    )
    pairs = clicks.join(impressions, on="ad_id", within=300, suffix="_shown")
    topics.write(
        "click-attribution",
        pairs.map(
            attribution_of,
            {
                "user_id": str,
                "ad_id": str,
                "click_timestamp": int,
                "impression_timestamp": int,
                "time_to_click_ms": int,
            },
        ),
    )


def attribution_of(pair):
    clicked, shown = (
        round(pair[name].replace(tzinfo=datetime.UTC).timestamp() * 1000)
        for name in ("timestamp", "timestamp_shown")
    )
    return {
        "user_id": pair["user_id"],
        "ad_id": pair["ad_id"],
        "click_timestamp": clicked,
        "impression_timestamp": shown,
        "time_to_click_ms": clicked - shown,
    }


EXAMPLES = {
    one.__name__: one
    for one in (
        simple_pipeline,
        word_count,
        windowed_aggregation,
        stateful_deduplication,
        stream_join,
    )
}


def job_of(name, brokers, **source_options):
    topics = Topics(name, brokers, **source_options)
    EXAMPLES[name](topics)
    return topics.job


def main(name, brokers, nodes=None, runner=None):
    if nodes is None:
        job_of(name, brokers).run(checkpoints=name)
    else:
        job_of(name, brokers).submit(nodes, runner=runner).close()


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4, 5) or sys.argv[1] not in EXAMPLES:
        sys.exit(__doc__)
    main(*sys.argv[1:])
