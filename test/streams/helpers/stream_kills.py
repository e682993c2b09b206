#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Kills workers, leaders and the Kafka broker while a job reads and writes topics under load, and
compares what a third-party client reads with what a run without faults would have written.

    ./dev kills                 100 kills, some ten minutes
    ./dev kills --count 1000    more of them; --seed N: other moments
"""

import argparse
import collections
import json
import os
import pathlib
import random
import sys
import tempfile
import threading
import time

import redis

from cluster import Cluster
from kafka_broker import Broker
from stream_cluster import Workers, quorate, status

# The windows go to both kinds of exactly-once sinks. `parallel` changes once during the run.
JOB = """
CREATE TABLE bid (id BIGINT, auction BIGINT, price BIGINT, date_time TIMESTAMP)
  WITH (connector = 'kafka', brokers = '{brokers}', watermark = 'date_time');
CREATE TABLE dear (id BIGINT, price BIGINT) WITH (connector = 'kafka', brokers = '{brokers}');
CREATE TABLE eager (id BIGINT, price BIGINT)
  WITH (connector = 'kafka', brokers = '{brokers}', delivery = 'exactly_once_eager',
        key = 'id % 2');
CREATE TABLE hot (auction BIGINT, ended BIGINT, n BIGINT, total BIGINT)
  WITH (connector = 'kafka', brokers = '{brokers}', key = 'auction');
CREATE TABLE hot_queue (auction BIGINT, ended BIGINT, n BIGINT, total BIGINT)
  WITH (connector = 'queue');
INSERT INTO dear SELECT id, price FROM bid WHERE price % 3 = 0;
INSERT INTO eager SELECT id, price FROM bid WHERE price % 3 = 0;
INSERT INTO hot SELECT auction, epoch(window_end)::BIGINT, count(*), sum(price)::BIGINT
  FROM tumble(bid, date_time, INTERVAL 2 SECOND) GROUP BY auction, window_end;
INSERT INTO hot_queue SELECT auction, epoch(window_end)::BIGINT, count(*), sum(price)::BIGINT
  FROM tumble(bid, date_time, INTERVAL 2 SECOND) GROUP BY auction, window_end;
"""
START = 1767225600  # 2026-01-01
PARTITIONS = 2
OUTPUTS = ("dear", "eager", "hot")  # the topics that the job writes
# The victims, in rotation. A checkpoint's rows are sent again if a worker dies before the next
# checkpoint, and most kills fall into that interval.
TURNS = ("worker", "leader", "worker", "broker")


class Load(threading.Thread):
    """Produces bids at a steady rate until stop(), and then a last bid that closes all windows."""

    def __init__(self, broker):
        super().__init__(daemon=True)
        self.producer = broker.producer()
        self.stopped = threading.Event()
        self.bids = []

    def send(self, number, second, price):
        clock = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(START + second))
        self.producer.send(
            "bid",
            json.dumps(
                {"id": number, "auction": number % 11, "price": price, "date_time": clock}
            ).encode(),
            partition=number % PARTITIONS,
        )

    def run(self):
        while not self.stopped.wait(0.02):
            for _ in range(30):
                number = len(self.bids)
                self.bids.append((number, number // 500, number * 7919 % 1009))
                self.send(*self.bids[-1])

    def stop(self):
        self.stopped.set()
        self.join()
        for part in range(PARTITIONS):
            self.send(-PARTITIONS + part, 1_000_000, 1)
        self.producer.flush()
        self.producer.close()

    def expected(self):
        """Returns the rows of each table that a run without faults would write."""
        dear = [(number, price) for number, _, price in self.bids if price % 3 == 0]
        windows = collections.defaultdict(list)
        for number, second, price in self.bids:
            windows[number % 11, START + second // 2 * 2 + 2].append(price)
        hot = [(*window, len(prices), sum(prices)) for window, prices in windows.items()]
        return {"dear": dear, "eager": dear, "hot": hot, "hot_queue": hot}


class Found:
    """The rows of each table, as third-party clients read them."""

    def __init__(self, cluster, broker):
        self.cluster, self.broker = cluster, broker
        self.from_queue = []

    def read(self):
        bodies = {name: [value for _, value in self.broker.read(name)] for name in OUTPUTS}
        with redis.Redis(port=self.cluster.running()[0].resp, protocol=3) as client:
            while messages := client.execute_command("QUEUE.CONSUME", "hot_queue", "COUNT", 1000):
                client.execute_command(
                    "QUEUE.ACK", "hot_queue", *[message[b"receipt"] for message in messages]
                )
                self.from_queue += [message[b"body"] for message in messages]
        bodies["hot_queue"] = self.from_queue
        return {
            name: [tuple(json.loads(body).values()) for body in each]
            for name, each in bodies.items()
        }


def say(text):
    print(text, file=sys.stderr, flush=True)


def difference(rows, others):
    """Returns the multiset difference `rows` - `others`."""
    return list((collections.Counter(rows) - collections.Counter(others)).elements())


def kill_worker(cluster, workers, chance):
    """Kills the job's worker after its next checkpoint, so that output is in flight."""
    first = status(cluster, "bids").get("checkpoint", 0)
    deadline = time.monotonic() + 60
    while True:
        seen = status(cluster, "bids")
        busy = [
            worker
            for worker in workers.running
            if seen.get("worker", "").endswith(f"-{worker.pid}")
        ]
        if busy and seen["checkpoint"] > first:
            break
        assert time.monotonic() < deadline, seen
        time.sleep(0.05)
    workers.start()
    time.sleep(chance.uniform(0, 0.3))
    workers.running.remove(busy[0])
    busy[0].kill()
    busy[0].wait()


def kill_leader(cluster):
    """Kills the leader of the group that stores the job."""
    answer = cluster.running()[0].client().insist("GET", "/v1/jobs/bids")
    leader = cluster.leader(int(answer.headers["Quorate-Group"]))
    leader.kill()
    time.sleep(0.5)
    leader.start()
    cluster.wait_caught_up()


def run_under_kills(directory, cluster, broker, kills, seed=26):
    """Returns one line for each table with wrong rows, and the counts."""
    for topic in ("bid", *OUTPUTS):
        broker.create(topic, PARTITIONS)
    (directory / "bids.sql").write_text(JOB.format(brokers=broker.address))
    killed, chance = collections.Counter(), random.Random(seed)
    with redis.Redis(port=cluster.running()[0].resp) as client:
        # Make the queue forget message ids, as if each worker were replaced only after minutes.
        client.execute_command("QUEUE.CONFIGURE", "hot_queue", "REMEMBER", 1)
    with Workers(cluster, directory) as workers:
        workers.start()
        workers.start()
        done = quorate(cluster, "submit", str(directory / "bids.sql"), "--interval", "1s")
        assert done.returncode == 0, done.stderr
        load = Load(broker)
        load.start()
        for number in range(kills):
            time.sleep(chance.uniform(0, 1))
            if number == kills // 2:  # from now on, two threads read the topic
                assert quorate(cluster, "rescale", "bids", "2").returncode == 0
            turn = TURNS[number % len(TURNS)]
            if turn == "worker":
                kill_worker(cluster, workers, chance)
            elif turn == "leader":
                kill_leader(cluster)
            else:
                broker.kill()
                broker.start()
            killed[turn] += 1
            say(f"{number + 1} of {kills} kills, {len(load.bids):,} rows")
        load.stop()
        say("the last row is in the topic")
        expected = load.expected()
        found = Found(cluster, broker)
        deadline = time.monotonic() + 120
        now = found.read()
        while time.monotonic() < deadline and any(
            len(now[name]) < len(rows) for name, rows in expected.items()
        ):
            time.sleep(0.5)
            now = found.read()
        say("the last row is out")
        time.sleep(1)  # give duplicate rows time to appear
        now = found.read()
        seen = status(cluster, "bids")
    faults = []
    for name, rows in expected.items():
        lost, more = difference(rows, now[name]), difference(now[name], rows)
        if lost or more:
            faults.append(
                f"{name}: {len(lost)} rows are lost, as {lost[:3]}; {len(more)} are too "
                f"many, as {more[:3]}; the job: {seen}"
            )
    for key in range(PARTITIONS):
        if (ids := [one for one, _ in now["eager"] if one % PARTITIONS == key]) != sorted(ids):
            faults.append(f"eager: the rows of the key {key} are out of order")
    return faults, {
        "kills": dict(killed),
        "rows read": len(load.bids),
        "attempts": seen["attempt"],
        "rows written": sum(map(len, now.values())),
        "state": seen["state"],
    }


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=100, metavar="N", help="kills in total")
    parser.add_argument("--seed", type=int, default=26, help="of the moments")
    arguments = parser.parse_args()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="quorate-kills-"))
    begin = time.monotonic()
    (folder / "cluster").mkdir()
    with Broker(folder / "kafka") as broker, Cluster(folder / "cluster") as cluster:
        faults, numbers = run_under_kills(
            folder, cluster.start(), broker, arguments.count, arguments.seed
        )
        cluster.keeps = bool(faults)
    for name, value in numbers.items():
        print(f"{name:<13} {value}")
    print(f"{'seconds':<13} {time.monotonic() - begin:.0f}")
    print("\n".join(faults) if faults else "no row is lost, none came twice")
    return 1 if faults else 0


if __name__ == "__main__":
    os.environ.setdefault("PYTHONUNBUFFERED", "1")
    sys.exit(main())
