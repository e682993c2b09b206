# SPDX-License-Identifier: Apache-2.0
"""The HTTP client of Quorate: Client for keys, LockSession for locks, Queue, Cache and Tasks.
quorate.aio has the same classes for asyncio."""

from .caches import Cache
from .client import Client
from .errors import (
    AlreadyExists,
    Corrupted,
    Deadlock,
    Error,
    InvalidArgument,
    LeaseLost,
    NotFound,
    PermissionDenied,
    PreconditionFailed,
    QuotaExceeded,
    ResourceExhausted,
    TaskFailed,
    TimedOut,
    TooLarge,
    Unauthenticated,
    Unavailable,
    UnknownOutcome,
)
from .held import Held
from .locks import LockSession
from .messages import Peeked
from .queues import Message, Queue
from .recipes import Barrier, Election, ReadWriteLock, Semaphore
from .tasks import Run, Tasks
from .types import Change, Item, Rated, TxnResult
from .work import RunEnd, TaskResult, Work, command

__all__ = [
    "Cache",
    "Client",
    "Error",
    "AlreadyExists",
    "Change",
    "Corrupted",
    "Deadlock",
    "InvalidArgument",
    "Item",
    "Barrier",
    "Election",
    "Held",
    "LeaseLost",
    "LockSession",
    "Message",
    "Queue",
    "ReadWriteLock",
    "Run",
    "RunEnd",
    "Semaphore",
    "TaskResult",
    "Peeked",
    "TaskFailed",
    "Tasks",
    "Work",
    "command",
    "NotFound",
    "PermissionDenied",
    "PreconditionFailed",
    "QuotaExceeded",
    "Rated",
    "ResourceExhausted",
    "TimedOut",
    "TooLarge",
    "TxnResult",
    "Unauthenticated",
    "Unavailable",
    "UnknownOutcome",
]
__version__ = "0.4.0"
