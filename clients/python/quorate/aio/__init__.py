# SPDX-License-Identifier: Apache-2.0
"""Quorate for asyncio: the classes of `quorate`, with coroutines for methods.

async with aio.Client("127.0.0.1:8001") as db:
    await db.put("greeting", "hello")
"""

from ._caches import Cache
from ._client import Client
from ._locks import Election, Lock, LockGuard, LockSession, ReadWriteLock, Semaphore
from ._queues import Message, Queue
from ._tasks import Run, Tasks

__all__ = [
    "Cache",
    "Client",
    "Election",
    "Lock",
    "LockGuard",
    "LockSession",
    "Message",
    "Queue",
    "ReadWriteLock",
    "Run",
    "Semaphore",
    "Tasks",
]
