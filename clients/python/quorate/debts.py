# SPDX-License-Identifier: Apache-2.0
"""The pending releases of a session: locks that it could not release because no node responded."""

import threading
from collections import deque
from typing import Any
from collections.abc import Callable

from .errors import Error, ResourceExhausted, Unavailable, UnknownOutcome
from .transport import Transport

Debt = Callable[[Transport], Any]
# After these errors, the lock may still be held.
TRANSIENT = (Unavailable, UnknownOutcome, ResourceExhausted)


class Debts:
    """A queue of pending releases. Each is a function of a Transport that is retried until it no
    longer raises a transient error, so it must reuse its idempotency keys."""

    def __init__(self) -> None:
        self._owed: deque[Debt] = deque()
        self._paying = threading.Lock()

    def add(self, debt: Debt) -> None:
        self._owed.append(debt)

    def __bool__(self) -> bool:
        return bool(self._owed)

    def pay(self, transport: Transport, *, wait: bool = True) -> bool:
        """Works through the queue, and returns True if it is empty. If another thread is already
        doing so, `wait` decides between waiting for it and returning False."""
        if not self._paying.acquire(blocking=wait):
            return False
        try:
            while self._owed:
                try:
                    self._owed[0](transport)
                except TRANSIENT:
                    return False
                except Error:
                    pass  # the cluster has rejected it, so there is nothing to release
                self._owed.popleft()
            return True
        finally:
            self._paying.release()
