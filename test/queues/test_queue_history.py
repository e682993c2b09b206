# SPDX-License-Identifier: Apache-2.0
"""Queues and messages of the past cost no processor time, disk or descriptors. With -s, the tests
print their figures."""

import concurrent.futures
import os
import re
import time

import pytest
import redis

from cluster import STEADY, Cluster
from machine import Machine, build
from node_metrics import metric

MB = 1_000_000
MONTH_MILLIS = 30 * 86_400_000


def connect(node):
    return redis.Redis(port=node.resp, protocol=3, socket_timeout=120)


def idle_percent(node):
    """Returns the share of a core that the node uses in the quietest of a few seconds."""
    cpu_clock = (~node.process.pid << 3) | 2  # as clock_getcpuclockid() computes it
    shares = []
    for _ in range(4):
        cpu, wall = time.clock_gettime(cpu_clock), time.monotonic()
        time.sleep(1)
        shares.append((time.clock_gettime(cpu_clock) - cpu) / (time.monotonic() - wall))
    return 100 * min(shares)


def create_queues(node, count):
    """Every other queue is empty, because its message expires. The names share a slot, so that
    the commands can be pipelined."""
    batch = connect(node).pipeline(transaction=False)
    for number in range(count):
        batch.execute_command(
            "QUEUE.PRODUCE", f"{{reply}}:{number}", "x", *(("TTL", 1) if number % 2 else ())
        )
    batch.execute()


@pytest.mark.unsanitized
@pytest.mark.parametrize("count", [20_000, pytest.param(80_000, marks=pytest.mark.soak)])
def test_idle_queues_cost_no_processor_time(directory, count):
    with Cluster(directory, count=1, settings=STEADY) as cluster:
        node = cluster.start().nodes[1]
        new = idle_percent(node)
        create_queues(node, count)
        assert metric(node, "quorate_queue_queues") == count
        used = idle_percent(node)
        print(f"\nidle: {new:.2f} % of a core when new, {used:.2f} % with {count} queues")
        assert used - new < 1


def test_an_unused_queue_is_removed_and_a_waiting_consumer_gets_the_next_message(directory):
    with Cluster(directory, count=1, settings=STEADY) as cluster:
        node = cluster.nodes[1]
        machine = Machine(node, build(directory))
        cluster.start()
        client = connect(node)
        client.execute_command("QUEUE.CONFIGURE", "configured")
        client.execute_command("QUEUE.PRODUCE", "reply", "first")
        [first] = client.execute_command("QUEUE.CONSUME", "reply")
        assert client.execute_command("QUEUE.ACK", "reply", first[b"receipt"]) == 1
        with concurrent.futures.ThreadPoolExecutor() as pool:
            waiting = pool.submit(
                connect(node).execute_command, "QUEUE.CONSUME", "reply", "WAIT", 3_600_000
            )
            cluster.wait(lambda: "queue.consume" not in str(client.client_list()) and "no wait")
            machine.sleep(31 * 60)
            machine.set_clock_ahead(31 * 60)
            cluster.wait(lambda: metric(node, "quorate_queue_queues") != 1 and "the queue stays")
            assert metric(node, "quorate_queue_produced_total") == 1
            assert client.execute_command("QUEUE.PRODUCE", "reply", "second") == first[b"id"]
            [second] = waiting.result()
        assert second[b"body"] == b"second"
        with pytest.raises(redis.ResponseError, match="stale"):
            client.execute_command("QUEUE.ACK", "reply", first[b"receipt"])
        assert client.execute_command("QUEUE.ACK", "reply", second[b"receipt"]) == 1


# In each round, large messages pass through the queue, and a small one stays.
@pytest.mark.parametrize(
    "rounds, large_messages", [(900, 2), pytest.param(8_300, 16, marks=pytest.mark.soak)]
)
def test_a_few_old_messages_pin_neither_disk_nor_descriptors(directory, rounds, large_messages):
    with Cluster(directory, count=1, settings=STEADY) as cluster:
        node = cluster.start().nodes[1]
        client = connect(node)

        def descriptors():
            return len(os.listdir(f"/proc/{node.process.pid}/fd"))

        def open_spill_files():
            paths = (f"/proc/{node.process.pid}/fd/{fd}" for fd in range(200))
            return sum(bool(re.search(r"/spill/\d", os.path.realpath(path))) for path in paths)

        def spill_bytes():
            return sum(path.stat().st_blocks * 512 for path in (node.data / "spill").iterdir())

        large = b"x" * 62_500
        for _ in range(rounds):
            batch = client.pipeline(transaction=False)
            for _ in range(large_messages):
                batch.execute_command("QUEUE.PRODUCE", "jobs", large, "TTL", 1)
            # It comes last, so that it pins their block before they can expire.
            batch.execute_command("QUEUE.PRODUCE", "jobs", "s" * 100, "DELAY", MONTH_MILLIS)
            batch.execute()
        cluster.wait(lambda: "" if (node.data / "spill").exists() else "nothing has spilled")
        cluster.wait(lambda: spill_bytes() > rounds * 2 * 4_096 and f"{spill_bytes()} bytes stay")
        print(
            f"\nafter {rounds * large_messages * len(large) // MB} MB: {spill_bytes() // MB} MB "
            f"in spill files, {descriptors()} open descriptors"
        )
        assert open_spill_files() <= 4  # two files, each also open for direct I/O
        messages = client.execute_command("QUEUE.PEEK", "jobs", "COUNT", rounds)
        assert [message[b"body"] for message in messages] == [b"s" * 100] * rounds
