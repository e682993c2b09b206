# SPDX-License-Identifier: Apache-2.0
"""Concurrent calls that share one request. This module does no I/O, so both clients share it."""

from collections.abc import Callable, Sequence
from typing import Any

from ._calls import Call

# Builds one call from the items of several. Its result has an element for each of these calls. None
# means that the call has had no effect, and must be sent by itself to get its own result or error.
type Merge[T] = Callable[[list[Sequence[Any]]], Call[list[T | None]]]

# A larger batch would save little. Its response must also be short enough for the cluster to keep
# it for retries.
_ITEMS_MAX = 1000
_BYTES_MAX = 64 << 10


class Batch[T]:
    """The items of each call, in order of arrival."""

    def __init__(self, call: Call[T], items: Sequence[Any]) -> None:
        self.is_open = True
        self.parts = [items]
        self.cancelled = 0  # the number of parts whose callers no longer wait
        self._first, self._items, self._bytes = call, len(items), len(call.body or b"")

    def add(self, call: Call[T], items: Sequence[Any]) -> bool:
        """Returns False if the call needs a new batch."""
        count, size = self._items + len(items), self._bytes + len(call.body or b"")
        if not self.is_open or count > _ITEMS_MAX or size > _BYTES_MAX:
            return False
        self.parts.append(items)
        self._items, self._bytes = count, size
        return True

    def close(self, merge: Merge[T]) -> Call[list[T | None]]:
        """Returns the call for all parts."""
        self.is_open, first = False, self._first
        if len(self.parts) == 1:
            single: Call[list[T | None]] = Call(
                first.method,
                first.path,
                first.body,
                first.headers,
                parse=lambda response: [first.parse(response)],
            )
            return single.at(first.home)
        call = merge(self.parts)
        call.may_split = True
        return call
