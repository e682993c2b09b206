# SPDX-License-Identifier: Apache-2.0
"""Overload of the CPU or the network must only increase latency, and not cause failures."""

import contextlib
import os
import selectors
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from client import Lost
from cluster import Cluster
from network import Network
from node_metrics import changes_of_leaders
from redis_link import command
from stopwatch import slowness

CLIENTS = 500
COMMANDS = 250  # per client, in one pipeline
ROUNDS = 5
SECONDS = 90

MEGABYTE = "x" * (1 << 20)
GREAT_CLIENTS = 32
GREAT_SECONDS = 10


class Crowd:
    """Clients that each send a whole pipeline, and repeat it when all responses have arrived."""

    def __init__(self, port, clients=CLIENTS):
        self.selector = selectors.DefaultSelector()
        self.answers = b"+OK\r\n" * COMMANDS
        for number in range(clients):
            client = socket.create_connection(("127.0.0.1", port), timeout=10)
            batch = b"".join(command("SET", f"busy:{number}:{at}", "x") for at in range(COMMANDS))
            self.selector.register(client, selectors.EVENT_READ, [client, batch, b"", 0])
        self.busy = clients

    def send(self, state):
        state[2], state[3] = b"", state[3] + 1
        state[0].sendall(state[1])

    def run(self, until):
        for key in list(self.selector.get_map().values()):
            self.send(key.data)
        while self.busy and time.monotonic() < until:
            for key, _ in self.selector.select(1):
                self.take(key.data)
        self.selector.close()

    def take(self, state):
        state[2] += state[0].recv(1 << 16)
        assert self.answers.startswith(state[2]), state[2][-100:]
        if len(state[2]) < len(self.answers):
            return
        if state[3] < ROUNDS:
            self.send(state)
            return
        self.selector.unregister(state[0])
        state[0].close()
        self.busy -= 1


class Passer:
    """A client that keeps sending small requests while the crowd is running."""

    def __init__(self, port, crowd):
        self.client = socket.create_connection(("127.0.0.1", port), timeout=SECONDS)
        self.crowd = crowd
        self.took = []
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self):
        while self.crowd.busy:
            begun = time.monotonic()
            self.client.sendall(b"PING\r\n")
            assert self.client.recv(100) == b"+PONG\r\n"
            self.took.append(time.monotonic() - begun)
            time.sleep(0.01)

    def late(self):
        self.thread.join()
        return sorted(self.took)[len(self.took) * 9 // 10]


def under_load(cluster):
    """Returns the leader changes, and the 90th percentile latency of small requests as a fraction
    of one round of the crowd."""
    before = changes_of_leaders(cluster)
    crowd = Crowd(cluster.nodes[1].resp)
    passer = Passer(cluster.nodes[1].resp, crowd)
    begun = time.monotonic()
    crowd.run(begun + SECONDS)
    round_took = (time.monotonic() - begun) / ROUNDS
    assert crowd.busy == 0
    return changes_of_leaders(cluster) - before, passer.late() / round_took


def scaled_timeouts():
    """Scales the election timeouts by the factor by which other load slows the machine down."""
    factor = slowness()
    return {
        f"consensus.election_timeout_{name}": f"{round(usual * factor)}ms"
        for name, usual in (("min", 150), ("max", 300))
    }


@pytest.fixture
def scaled_cluster(directory, keep):
    with Cluster(directory, settings=scaled_timeouts()) as made:
        yield made.start()
        keep(made)


@pytest.mark.soak
def test_a_hundred_thousand_commands_at_once_block_no_leader_or_client(scaled_cluster):
    """A node that read all pending input before sending anything would lose a dozen leaders in each
    run, and delay other clients by a fifth of a round. A correct node loses leaders only if the
    machine stalls, which does not happen three times in a row."""
    cluster = scaled_cluster.wait_settled()
    attempts = []
    for _ in range(3):
        changes, late = under_load(cluster)
        cluster.wait_healthy()
        if changes < 8 and late < 0.1:
            return
        attempts.append((changes, late))
    pytest.fail(f"{attempts}")


def flood(nodes, seconds):
    """Keeps the send buffers of 300 connections full, and returns the responses per second."""
    requests = b"".join(command("SET", f"key{number}", "x" * 200) for number in range(1_000))
    links = {
        socket.create_connection(("127.0.0.1", node.resp), 30): memoryview(requests)
        for node in nodes
        for _ in range(300 // len(nodes))
    }
    responses, end = 0, time.monotonic() + seconds
    with contextlib.ExitStack() as stack:
        for link in links:
            stack.enter_context(link).setblocking(False)
        while time.monotonic() < end:
            for link, unsent in links.items():
                with contextlib.suppress(ConnectionError, BlockingIOError):
                    links[link] = unsent[link.send(unsent) :] or memoryview(requests)
                with contextlib.suppress(ConnectionError, BlockingIOError):
                    responses += link.recv(1 << 20).count(b"+OK")
            time.sleep(0.02)
    return responses / seconds


@pytest.mark.soak
@pytest.mark.unsanitized
def test_overload_is_not_blamed_on_the_disk_and_moves_no_leaders(directory, keep):
    """Three nodes share one core, and get as many writes as they will read."""
    with Cluster(directory, settings={"consensus.preset": "production"}) as cluster:
        for node in cluster.nodes.values():
            node.wrapper = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))]
        before = changes_of_leaders(cluster.start().wait_settled())
        rate = flood(cluster.running(), 60)
        changes = changes_of_leaders(cluster) - before
        blamed = changes_of_leaders(cluster, "slow_disk_transfers")
        print(f"{rate:.0f} writes a second; leader changes: {changes}; for a slow disk: {blamed}")
        assert changes <= 3 and blamed == 0
        keep(cluster)


@pytest.fixture
def slow_cluster(directory, keep):
    """A cluster on a 100 Mbit/s network, where sending a large value takes 0.1 s."""
    with Network(3) as network:
        for number in (1, 2, 3):
            made = subprocess.run(
                [
                    "tc",
                    "-n",
                    network.namespace(number),
                    "qdisc",
                    "add",
                    "dev",
                    "eth0",
                    "root",
                    "tbf",
                    "rate",
                    "100mbit",
                    "burst",
                    "64kb",
                    "latency",
                    "50ms",
                ],
                capture_output=True,
                text=True,
                timeout=30,
                check=False,
            )
            if made.returncode != 0:
                pytest.skip(f"unsupported here: cannot slow the network: {made.stderr.strip()}")
        with Cluster(directory, network=network, settings=scaled_timeouts()) as started:
            yield started.start()
            keep(started)


def terms(cluster):
    return {group["id"]: group["term"] for group in cluster.nodes[1].status(30)["groups"]}


@pytest.mark.soak
def test_large_values_from_many_clients_cause_no_election(slow_cluster):
    slow_cluster.wait_healthy()
    before = terms(slow_cluster)
    end = time.monotonic() + GREAT_SECONDS
    written = []

    def put(number):
        client = slow_cluster.nodes[number % 3 + 1].client(30)
        while time.monotonic() < end:
            try:
                if client.put(f"/v1/kv/great-{number}", MEGABYTE).ok:
                    written.append(number)
            except Lost:
                pass  # the request timed out in the queue

    threads = [threading.Thread(target=put, args=(number,)) for number in range(GREAT_CLIENTS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    after = terms(slow_cluster)
    elections = sum(after[group] - before[group] for group in after)
    # Heartbeats queued behind the values would cause about 30 elections. Balancing may cause a few.
    assert elections <= 5
    assert len(written) > GREAT_CLIENTS
    slow_cluster.wait_healthy()


def test_many_clients_with_large_values_all_get_their_responses(steady):
    """A smaller version of both loads, without limits on latency or elections."""
    crowd = Crowd(steady.nodes[1].resp, clients=40)

    def put(number):
        client = steady.nodes[number % 3 + 1].client(60)
        return client.insist("PUT", f"/v1/kv/great-{number}", MEGABYTE).ok

    with ThreadPoolExecutor(6) as threads:
        written = threads.map(put, range(12))
        crowd.run(time.monotonic() + SECONDS)
        assert all(written) and crowd.busy == 0
    steady.wait_healthy()
