# SPDX-License-Identifier: Apache-2.0
"""The Python clients' rows of ./dev verify hosts. hosts_rows.py describes the modes.

hosts_client.py blocking|asyncio calls|watch|wait NAME
"""

import asyncio
import sys
import time

import quorate
from quorate import aio

CONSUME = {"limit": 100, "wait": 60, "lease": 10}


def run_blocking(mode, name):
    client, queue, messages = quorate.Client(), quorate.Queue(name), []
    while mode == "calls":
        print(client.increment(name))
        time.sleep(0.1)
    while mode == "wait":
        for message in (messages := queue.consume(ack=messages, **CONSUME)):
            print(message.text)
    for change in client.watch(name):
        if change.kind == "put":
            print(change.value.decode())


async def run_asyncio(mode, name):
    client, queue, messages = aio.Client(), aio.Queue(name), []
    while mode == "calls":
        print(await client.increment(name))
        await asyncio.sleep(0.1)
    while mode == "wait":
        for message in (messages := await queue.consume(ack=messages, **CONSUME)):
            print(message.text)
    async for change in client.watch(name):
        if change.kind == "put":
            print(change.value.decode())


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    if sys.argv[1] == "asyncio":
        asyncio.run(run_asyncio(*sys.argv[2:]))
    else:
        run_blocking(*sys.argv[2:])
