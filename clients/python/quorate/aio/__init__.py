# SPDX-License-Identifier: Apache-2.0
"""Quorate for asyncio: the classes of `quorate`, with coroutines for methods.

async with aio.Client("127.0.0.1:8001") as db:
    await db.put("greeting", "hello")
"""

from .caches import Cache
from .client import Client
from .locks import Election, Held, LockSession, ReadWriteLock, Semaphore
from .queues import Message, Queue
from .tasks import Run, Tasks

__all__ = [
    "Cache",
    "Client",
    "Election",
    "Held",
    "LockSession",
    "Message",
    "Queue",
    "ReadWriteLock",
    "Run",
    "Semaphore",
    "Tasks",
]
