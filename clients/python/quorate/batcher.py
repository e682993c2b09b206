# SPDX-License-Identifier: Apache-2.0
"""Group commit for the calls of threads. The asyncio version is aio/batcher.py."""
from __future__ import annotations

import os
import threading
from concurrent import futures
from typing import Any, Generic, List, Optional, Sequence, Tuple, TypeVar

from .batch import Batch, Merge
from .calls import BatchRefused, Call
from .errors import Error, UnknownOutcome
from .transport import Transport

T = TypeVar("T")

# A batch collects calls until the previous request has completed, but at most for this many
# seconds, because that request may be retried until its timeout.
_COLLECT_MAX = 0.02


class Batcher(Generic[T]):
    """A call is sent at once if no other is in progress. Otherwise it joins the next batch, which
    the thread of its first call sends."""

    def __init__(self, transport: Transport, merge: Merge[T]) -> None:
        self._transport, self._merge = transport, merge
        self._reset()

    def _reset(self) -> None:
        self._lock = threading.Lock()
        self._newest: Optional[Tuple[Batch[T], futures.Future[List[Optional[T]]]]] = None
        self._process = os.getpid()

    def ask(self, call: Call[T], items: Sequence[Any]) -> T:
        if self._process != os.getpid():  # the other threads do not exist after a fork
            self._reset()
        own: futures.Future[List[Optional[T]]] = futures.Future()
        try:
            with self._lock:
                previous = self._newest
                if previous is None or previous[1].done() or not previous[0].add(call, items):
                    batch, results = self._newest = Batch(call, items), own
                else:
                    batch, results = previous
                position = len(batch.parts) - 1
            if results is own:
                if previous is not None and not previous[0].is_open:
                    futures.wait([previous[1]], _COLLECT_MAX)
                own.set_result(self._send(batch))
        except BaseException as error:
            if not own.done():
                own.set_exception(error if isinstance(error, Error) else UnknownOutcome(
                    "the thread that was sending the batch was interrupted"))
            raise
        result = results.result()[position]
        return self._transport.ask(call) if result is None else result

    def _send(self, batch: Batch[T]) -> List[Optional[T]]:
        with self._lock:
            call = batch.close(self._merge)
        try:
            return self._transport.ask(call)
        except BatchRefused:
            return [None] * len(batch.parts)
