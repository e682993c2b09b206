# SPDX-License-Identifier: Apache-2.0
"""A real Kafka broker on this machine, which can be killed and started again."""

import importlib.util
import subprocess

import pytest

from cluster import free_port
from kafka_server import START_WITHIN, Missing, Server

# Only the soak installs the client, but the gate imports this file too, when it collects the tests.
if importlib.util.find_spec("kafka"):
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition
    from kafka.admin import KafkaAdminClient, NewTopic
    from kafka.errors import KafkaError

SECURE = """
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_ssl.plain.sasl.jaas.config=\\
  org.apache.kafka.common.security.plain.PlainLoginModule required user_job="secret";
ssl.keystore.type=PEM
ssl.keystore.location={}
"""
# By default, the reconnect backoff grows to 30 s.
PATIENCE = {"reconnect_backoff_max_ms": 500}


class Broker(Server):
    """With `certificate`, a PEM file that also has the key, there is a second address. It needs
    TLS, the user "job" and the password "secret". Skips the test if Kafka cannot be downloaded."""

    def __init__(self, directory, certificate=None):
        self.secure_address = certificate and f"127.0.0.1:{free_port()}"
        try:
            super().__init__(
                directory,
                None,
                certificate and f"SASL_SSL://{self.secure_address}",
                SECURE.format(certificate) if certificate else "",
            )
        except Missing as lack:
            pytest.skip(str(lack))

    def is_ready(self):
        if not super().is_ready():
            return False
        try:
            KafkaAdminClient(bootstrap_servers=self.address, **PATIENCE).close()
            return True
        except KafkaError, OSError:
            return False

    def create(self, topic, partitions=1):
        admin = KafkaAdminClient(bootstrap_servers=self.address)
        admin.create_topics([NewTopic(topic, partitions, 1)])
        admin.close()

    def create_again(self, topic, partitions=1):
        admin = KafkaAdminClient(bootstrap_servers=self.address)
        admin.delete_topics([topic])
        admin.close()
        self.create(topic, partitions)

    def expire(self, topic, offset, partitions=2):
        """Deletes the messages before this offset."""
        admin = KafkaAdminClient(bootstrap_servers=self.address)
        admin.delete_records({TopicPartition(topic, part): offset for part in range(partitions)})
        admin.close()

    def consumer_groups(self, *words):
        """Returns the output of Kafka's tool kafka-consumer-groups."""
        return subprocess.check_output(
            [
                *self.java,
                "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
                "--bootstrap-server",
                self.address,
                *words,
            ],
            text=True,
            timeout=START_WITHIN,
        )

    def lag_of(self, group):
        """Returns the committed offset and the lag of each partition."""
        lines = map(str.split, self.consumer_groups("--describe", "--group", group).splitlines())
        return {int(line[2]): (int(line[3]), int(line[5])) for line in lines if line[:1] == [group]}

    def producer(self, **options):
        """Returns an idempotent producer, which sends no duplicates when the broker is killed."""
        return KafkaProducer(
            bootstrap_servers=self.address, enable_idempotence=True, **PATIENCE, **options
        )

    def read(self, topic, isolation="read_committed"):
        """Returns all current messages of the topic as (key, value)."""
        return [(message.key, message.value) for message in self.messages(topic, isolation)]

    def messages(self, topic, isolation="read_committed"):
        consumer = KafkaConsumer(
            bootstrap_servers=self.address, isolation_level=isolation, enable_auto_commit=False
        )
        parts = [TopicPartition(topic, part) for part in consumer.partitions_for_topic(topic)]
        consumer.assign(parts)
        consumer.seek_to_beginning()
        ends = consumer.end_offsets(parts)
        found = []
        while any(consumer.position(part) < ends[part] for part in parts):
            for messages in consumer.poll(timeout_ms=500).values():
                found += messages
        consumer.close()
        return found
