#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Prints the processor time that three nodes spend on a message of the Python client.

50 producers and 100 consumers share 10 queues, as threads and then as asyncio tasks. To measure
another release, set QUORATE_BINARY, and put its client into PYTHONPATH.
"""

import argparse
import asyncio
import concurrent.futures
import pathlib
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "test/support"), str(ROOT / "clients/python")]

import quorate  # noqa: E402
from cluster import Cluster  # noqa: E402
from quorate import aio  # noqa: E402
from usage import cpu_seconds  # noqa: E402

BODY = "x" * 1024
QUEUES, PRODUCERS, CONSUMERS = 10, 5, 10  # the last two for each queue


def with_threads(nodes, end, acks_each):
    def produce(queue):
        while time.monotonic() < end:
            queue.produce(BODY)

    def consume(queue):
        batch = []
        while batch or not all(each.done() for each in producers) or queue.info().waiting:
            batch = queue.consume(limit=10, wait=1, **{} if acks_each else {"ack": batch})
            for message in batch if acks_each else ():
                message.ack()

    queues = [quorate.Queue(f"threads-{number}", nodes) for number in range(QUEUES)]
    with concurrent.futures.ThreadPoolExecutor(QUEUES * (PRODUCERS + CONSUMERS)) as pool:
        producers = [pool.submit(produce, queue) for queue in queues * PRODUCERS]
        for each in producers + [pool.submit(consume, queue) for queue in queues * CONSUMERS]:
            each.result()
    return [queue.info() for queue in queues]


async def with_tasks(nodes, end, acks_each):
    async def produce(queue):
        while time.monotonic() < end:
            await queue.produce(BODY)

    async def consume(queue):
        batch = []
        while batch or not producers.done() or (await queue.info()).waiting:
            batch = await queue.consume(limit=10, wait=1, **{} if acks_each else {"ack": batch})
            for message in batch if acks_each else ():
                await message.ack()

    queues = [aio.Queue(f"tasks-{number}", nodes) for number in range(QUEUES)]
    producers = asyncio.gather(*map(produce, queues * PRODUCERS))
    await asyncio.gather(producers, *map(consume, queues * CONSUMERS))
    return [await queue.info() for queue in queues]


def seconds_of_nodes(cluster):
    return sum(cpu_seconds(node.process) for node in cluster.running())


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument(
        "--ack-each",
        action="store_true",
        help="call message.ack() instead of passing `ack` to consume()",
    )
    options = parser.parse_args()
    loads = {"threads": with_threads, "asyncio": lambda *given: asyncio.run(with_tasks(*given))}
    with (
        tempfile.TemporaryDirectory(dir=".") as folder,
        Cluster(pathlib.Path(folder, "cluster").resolve()) as cluster,
    ):
        nodes = [f"{node.host}:{node.http}" for node in cluster.start().wait_settled().running()]
        for name, load in loads.items():
            before = seconds_of_nodes(cluster)
            queues = load(nodes, time.monotonic() + options.seconds, options.ack_each)
            used = seconds_of_nodes(cluster) - before
            sent = sum(each.produced for each in queues)
            if any(not each.produced == each.delivered == each.acknowledged for each in queues):
                sys.exit(f"not every message was delivered once and acknowledged: {queues}")
            print(f"{name}: {used * 1e6 / sent:.0f} us for each of {sent} messages")


if __name__ == "__main__":
    main()
