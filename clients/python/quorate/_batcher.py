# SPDX-License-Identifier: Apache-2.0
"""Group commit for the calls of threads. The asyncio version is aio/_batcher.py."""

import os
import threading
from collections.abc import Sequence
from concurrent import futures
from typing import Any

from ._batch import Batch, Merge
from ._calls import BatchRefused, Call
from ._errors import Error, UnknownOutcome
from ._transport import Transport

# A batch collects calls until those of the previous batch have returned, but at most for this many
# seconds, because their request may be retried until its timeout.
_COLLECT_MAX = 0.02


class _SharedBatch[T](Batch[T]):
    """The threads of a batch wake up one by one. If the first sent its next call before the others
    have returned, every second request of a busy client would carry only one call."""

    def __init__(self, call: Call[T], items: Sequence[Any]) -> None:
        super().__init__(call, items)
        self.results: futures.Future[list[T | None]] = futures.Future()
        self.returned = 0
        self.all_returned = threading.Event()


class Batcher[T]:
    """A call is sent at once if no other is in progress. Otherwise it joins the next batch, which
    the thread of its first call sends."""

    def __init__(self, transport: Transport, merge: Merge[T]) -> None:
        self._transport, self._merge = transport, merge
        self._reset()

    def _reset(self) -> None:
        self._lock = threading.Lock()
        self._newest: _SharedBatch[T] | None = None
        self._process = os.getpid()

    def send(self, call: Call[T], items: Sequence[Any]) -> T:
        if self._process != os.getpid():  # the other threads do not exist after a fork
            self._reset()
        own = _SharedBatch(call, items)
        try:
            with self._lock:
                previous = self._newest
                if previous is None or previous.results.done() or not previous.add(call, items):
                    batch = self._newest = own
                else:
                    batch = previous
                position = len(batch.parts) - 1
            if batch is own:
                if previous is not None and not previous.is_open:
                    previous.all_returned.wait(_COLLECT_MAX)
                own.results.set_result(self._send(own))
        except BaseException as error:
            if not own.results.done():
                own.results.set_exception(
                    error
                    if isinstance(error, Error)
                    else UnknownOutcome("the thread that was sending the batch was interrupted")
                )
            own.all_returned.set()
            raise
        result = batch.results.result()[position]
        with self._lock:
            batch.returned += 1
            if batch.returned == len(batch.parts):
                batch.all_returned.set()
        return self._transport.send(call) if result is None else result

    def _send(self, batch: Batch[T]) -> list[T | None]:
        with self._lock:
            call = batch.close(self._merge)
        try:
            return self._transport.send(call)
        except BatchRefused:
            return [None] * len(batch.parts)
