# SPDX-License-Identifier: Apache-2.0
"""A real Kafka broker on this machine, which can be killed and started again."""
import importlib.util
import os
import pathlib
import shutil
import socket
import subprocess
import time

import pytest

from cluster import free_port

# Only the soak installs the client, but the gate imports this file too, when it collects the tests.
if importlib.util.find_spec("kafka"):
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition
    from kafka.admin import KafkaAdminClient, NewTopic
    from kafka.errors import KafkaError

HERE = pathlib.Path(__file__).resolve().parent
# Downloads are cached here between runs.
FETCHED = pathlib.Path(os.environ.get("QUORATE_KAFKA") or HERE.parents[1] / "build/kafka")
FETCH_WITHIN = 170
START_WITHIN = 240  # seconds; Java can take a minute to start on a very busy machine
POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>quorate.test</groupId><artifactId>kafka</artifactId><version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>4.4.0</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>kafka-tools</artifactId>
      <version>4.4.0</version>
    </dependency>
  </dependencies>
</project>
"""

PROPERTIES = """
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}{more}
advertised.listeners=PLAINTEXT://127.0.0.1:{port}{more}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL
log.dirs={directory}/data
log.retention.ms=-1
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
broker.session.timeout.ms=2000
broker.heartbeat.interval.ms=200
"""
SECURE = """
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_ssl.plain.sasl.jaas.config=\\
  org.apache.kafka.common.security.plain.PlainLoginModule required user_job="secret";
ssl.keystore.type=PEM
ssl.keystore.location={}
"""
# By default, the reconnect backoff grows to 30 s.
PATIENCE = {"reconnect_backoff_max_ms": 500}


def jars():
    """Returns the location of the broker's jars. Skips the test if they cannot be downloaded."""
    missing = [tool for tool in ("java", "mvn") if shutil.which(tool) is None]
    if missing:
        pytest.skip(f"not on this machine: {', '.join(missing)}")
    if not (FETCHED / "made").exists() or (FETCHED / "made").read_text() != POM:
        FETCHED.mkdir(parents=True, exist_ok=True)
        (FETCHED / "pom.xml").write_text(POM)
        try:
            done = subprocess.run(
                ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=jars",
                 "-DincludeScope=runtime"],
                cwd=FETCHED, capture_output=True, text=True, timeout=FETCH_WITHIN, check=False)
        except subprocess.TimeoutExpired:
            pytest.skip(f"mvn fetched nothing within {FETCH_WITHIN} s")
        if done.returncode != 0:
            pytest.skip(f"mvn could not fetch Kafka: {done.stdout.strip()[-300:]}")
        (FETCHED / "made").write_text(POM)
    return FETCHED / "jars"


class Broker:
    """With `certificate`, a PEM file that also has the key, there is a second address. It needs
    TLS, the user "job" and the password "secret"."""

    def __init__(self, directory, certificate=None):
        self.java = ["java", "-Xms256m", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
                     "-cp", f"{jars()}/*"]
        self.port, controller = free_port(), free_port()
        self.address = f"127.0.0.1:{self.port}"
        directory.mkdir()
        self.properties = directory / "server.properties"
        self.secure_address = certificate and f"127.0.0.1:{free_port()}"
        self.properties.write_text(PROPERTIES.format(
            port=self.port, controller=controller, directory=directory,
            more=f",SASL_SSL://{self.secure_address}" if certificate else "")
            + (SECURE.format(certificate) if certificate else ""))
        self.log = open(directory / "log", "ab")
        self.process = None
        subprocess.run([*self.java, "kafka.tools.StorageTool", "format", "-t",
                        "MkU3OEVBNTcwNTJENDM2Qg", "-c", self.properties], check=True,
                       timeout=START_WITHIN, stdout=self.log, stderr=self.log)

    def start(self):
        self.process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *self.java, "kafka.Kafka", self.properties],
            stdout=self.log, stderr=self.log)
        deadline = time.monotonic() + START_WITHIN
        while True:
            try:
                socket.create_connection(("127.0.0.1", self.port), 1).close()
                KafkaAdminClient(bootstrap_servers=self.address, **PATIENCE).close()
                return self
            except (KafkaError, OSError):
                assert self.process.poll() is None and time.monotonic() < deadline, "no broker"
                time.sleep(0.1)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.kill()
        self.log.close()

    def create(self, topic, partitions=1):
        admin = KafkaAdminClient(bootstrap_servers=self.address)
        admin.create_topics([NewTopic(topic, partitions, 1)])
        admin.close()

    def consumer_groups(self, *words):
        """Returns the output of Kafka's tool kafka-consumer-groups."""
        return subprocess.check_output(
            [*self.java, "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
             "--bootstrap-server", self.address, *words], text=True, timeout=START_WITHIN)

    def lag_of(self, group):
        """Returns the committed offset and the lag of each partition."""
        lines = map(str.split, self.consumer_groups("--describe", "--group", group).splitlines())
        return {int(line[2]): (int(line[3]), int(line[5])) for line in lines if line[:1] == [group]}

    def producer(self, **options):
        """Returns an idempotent producer, which sends no duplicates when the broker is killed."""
        return KafkaProducer(bootstrap_servers=self.address, enable_idempotence=True, **PATIENCE,
                             **options)

    def read(self, topic, isolation="read_committed"):
        """Returns all current messages of the topic as (key, value)."""
        return [(message.key, message.value) for message in self.messages(topic, isolation)]

    def messages(self, topic, isolation="read_committed"):
        consumer = KafkaConsumer(bootstrap_servers=self.address, isolation_level=isolation,
                                 enable_auto_commit=False)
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
