# SPDX-License-Identifier: Apache-2.0
"""Runs a local Kafka broker: for tests, for the benches, and for `./dev up --kafka`.

kafka_server.py install        downloads Kafka
kafka_server.py DIRECTORY      runs a broker on Kafka's usual port
"""

import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import time

from cluster import free_port

# Downloads are cached here between runs.
FETCHED = pathlib.Path(
    os.environ.get("QUORATE_KAFKA") or pathlib.Path(__file__).resolve().parents[2] / "build/kafka"
)
USUAL_PORT = 9092
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
FETCH_WITHIN = 900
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


class Missing(Exception):
    """Kafka cannot run on this machine. The message says why."""


def jars():
    """Downloads the broker's jars once, and returns their folder."""
    missing = [tool for tool in ("java", "mvn") if shutil.which(tool) is None]
    if missing:
        raise Missing(f"not installed: {', '.join(missing)}")
    if not (FETCHED / "made").exists() or (FETCHED / "made").read_text() != POM:
        print(f"kafka: downloading the broker into {FETCHED}", file=sys.stderr, flush=True)
        FETCHED.mkdir(parents=True, exist_ok=True)
        (FETCHED / "pom.xml").write_text(POM)
        try:
            done = subprocess.run(
                [
                    "mvn",
                    "-q",
                    "-B",
                    "dependency:copy-dependencies",
                    "-DoutputDirectory=jars",
                    "-DincludeScope=runtime",
                ],
                cwd=FETCHED,
                capture_output=True,
                text=True,
                timeout=FETCH_WITHIN,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise Missing(f"mvn fetched nothing within {FETCH_WITHIN} s") from None
        if done.returncode != 0:
            raise Missing(f"mvn could not fetch Kafka: {done.stdout.strip()[-300:]}")
        (FETCHED / "made").write_text(POM)
    return FETCHED / "jars"


class Server:
    """`listener` is a further listener, and `settings` are further lines of the configuration."""

    def __init__(self, directory, port=None, listener=None, settings=""):
        self.java = [
            "java",
            "-Xms256m",
            "-Xmx256m",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            f"{jars()}/*",
        ]
        self.port = port or free_port()
        self.address = f"127.0.0.1:{self.port}"
        directory.mkdir(exist_ok=True)
        self.properties = directory / "server.properties"
        self.properties.write_text(
            PROPERTIES.format(
                port=self.port,
                controller=free_port(),
                directory=directory,
                more=f",{listener}" if listener else "",
            )
            + settings
        )
        self.log = open(directory / "log", "ab")
        self.process = None
        subprocess.run(
            [
                *self.java,
                "kafka.tools.StorageTool",
                "format",
                "--ignore-formatted",
                "-t",
                CLUSTER_ID,
                "-c",
                self.properties,
            ],
            check=True,
            timeout=START_WITHIN,
            stdout=self.log,
            stderr=self.log,
        )

    def is_ready(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def start(self):
        self.process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *self.java, "kafka.Kafka", self.properties],
            stdout=self.log,
            stderr=self.log,
        )
        deadline = time.monotonic() + START_WITHIN
        while not self.is_ready():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise Missing(f"the broker has not started; see {self.log.name}")
            time.sleep(0.1)
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.kill()
        self.log.close()


def serve(directory):
    server = Server(directory, USUAL_PORT)
    if server.is_ready():
        raise Missing(f"another program listens at {server.address}")
    with server:
        print(f"Kafka is ready: brokers = '{server.address}'", flush=True)
        server.process.wait()
    sys.exit(f"Kafka has ended; see {server.log.name}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit())
    try:
        if sys.argv[1] == "install":
            jars()
        else:
            serve(pathlib.Path(sys.argv[1]).resolve())
    except Missing as lack:
        sys.exit(f"Kafka cannot start: {lack}")
