# SPDX-License-Identifier: Apache-2.0
"""Queues: a message is delivered until a consumer acknowledges it. The asyncio version is
aio/_queues.py."""

import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Self, Unpack

from ._batcher import Batcher
from ._connected import Connected
from ._errors import Error, Unavailable, UnknownOutcome
from ._info import QueueInfo, QueuePartition
from ._keys import ClientOptions
from ._messages import (
    Delivery,
    Messages,
    NewMessage,
    PeekedMessage,
    ProduceOptions,
    QueueOptions,
    batch_of,
    selects_partition,
)
from ._nodes import Nodes
from ._types import Duration, Fence, Text, as_list, duration, positive_duration, seconds


class Message(Delivery["Queue"]):
    """A consumed message. It is delivered again unless you ack() it before its lease expires."""

    def ack(self, *, fence: Fence | None = None) -> None:
        """Acknowledges the message. Raises LeaseLost if another consumer has received it since, or
        if the lock of the fence is lost. Raises PreconditionFailed if a later holder of that lock
        has used this queue."""
        self.queue.ack(self.receipt, fence=fence)

    def nack(self, *, delay: Duration = 0, fence: Fence | None = None) -> None:
        """Returns the message to the queue, to be delivered again after `delay`."""
        self.queue._send_receipts("nack", [self.receipt], fence, delay=duration(delay))

    def extend(self, lease: Duration, *, fence: Fence | None = None) -> None:
        """Extends the lease to `lease` from now."""
        encoded = positive_duration(lease, "lease")
        self.queue._send_receipts("extend", [self.receipt], fence, lease=encoded)


class Queue(Connected):
    """A named queue, which is created by its first message. It takes the options of `Client`, and
    threads may share it. Concurrent calls of produce() share a request, and so do those of ack().

        with quorate.Queue("jobs", nodes) as jobs:
            jobs.produce("resize 4711", key="user-7")
            for message in jobs.consume(wait=20):
                work(message.text)
                message.ack()
    """

    def __init__(self, name: Text, nodes: Nodes = None, **options: Unpack[ClientOptions]) -> None:
        super().__init__(nodes, options)
        self._bind(name)

    def _bind(self, name: Text) -> Self:
        self._messages = Messages(name, self._keys)
        self._produces = Batcher(self._transport, self._messages.merge_produces)
        self._acks = Batcher(self._transport, self._messages.merge_acks)
        return self

    def produce(
        self, body: Text, *, fence: Fence | None = None, **options: Unpack[ProduceOptions]
    ) -> int:
        """Adds a message and returns its number. Messages with the same `key` are delivered in
        order, one at a time. `headers` is a mapping of strings, and `priority` is 0 to 9. A message
        with an `id` that was used before is ignored as a duplicate."""
        return self.produce_many([{"body": body, **options}], fence=fence)[0]

    def produce_many(
        self, messages: Iterable[Text | NewMessage], *, fence: Fence | None = None
    ) -> list[int]:
        """Adds all messages or none. Each is a body, or a dictionary with "body" and the options
        of produce()."""
        messages = batch_of(messages)
        if not messages:
            return []
        call = self._messages.produce(messages, fence)
        if fence is not None or any(map(selects_partition, messages)):
            return self._transport.send(call)
        return self._produces.send(call, messages)

    def consume(
        self,
        limit: int = 1,
        *,
        wait: Duration = 0,
        lease: Duration | None = None,
        fence: Fence | None = None,
        ack: Iterable[Message] = (),
    ) -> list[Message]:
        """Returns up to `limit` messages, or an empty list if none arrives within `wait`.
        The same request first acknowledges the messages in `ack`, and skips those whose receipts
        are stale."""
        timeout, end = self._settings.timeout, time.monotonic() + seconds(wait)
        receipts = [message.receipt for message in as_list(ack, "ack")]
        last_error: Error | None = None
        while True:
            left = max(end - time.monotonic(), 0)
            call = self._messages.consume(limit, left, lease, fence, receipts)
            try:
                rows, has_stale = self._transport.send(call, left + timeout)
                if rows or not has_stale:
                    return [Message(queue=self, **fields) for fields in rows]
                receipts = []  # a stale receipt has ended the wait early
            except (Unavailable, UnknownOutcome) as error:  # lost messages return after their lease
                if not isinstance(last_error, UnknownOutcome):
                    last_error = error
                if time.monotonic() > end + timeout:
                    raise last_error from None
                time.sleep(0.05)

    def ack(self, *receipts: str, fence: Fence | None = None) -> list[str]:
        """Acknowledges messages, and returns the stale receipts. Raises LeaseLost if all are
        stale."""
        if not receipts:
            return []
        if fence is not None:
            return self._send_receipts("ack", receipts, fence)
        return self._acks.send(self._messages.send_receipts("ack", receipts, None), receipts)

    def peek(self, *, dead: bool = False) -> Iterator[PeekedMessage]:
        """Yields the messages without consuming them; with `dead`, the dead ones instead."""
        return self._pages(self._messages.peek(dead))

    def redrive(self) -> int:
        """Moves all dead messages to the end of the queue, and returns their number."""
        return self._transport.send(self._messages.redrive())

    def purge(self, *, dead: bool = False) -> int:
        """Removes all messages, or only the dead ones; returns how many."""
        return self._transport.send(self._messages.purge(dead))

    def delete(self) -> None:
        """Deletes the queue and its settings. Raises PreconditionFailed if it has messages."""
        self._transport.send(self._messages.delete())

    def configure(self, **settings: Unpack[QueueOptions]) -> bool:
        """Changes settings, and creates the queue if necessary. Returns True if it was created.
        `partitions` spreads the queue over several groups, and can be set only while it is
        empty."""
        return self._transport.send(self._messages.configure(settings))

    def partitions(self) -> list[QueuePartition]:
        """Returns the location and the counts of each partition."""
        return self._transport.send(self._messages.partitions())

    def info(self) -> QueueInfo:
        """Returns the settings and counts. Raises NotFound if the queue does not exist yet."""
        return self._transport.send(self._messages.info())

    def _send_receipts(
        self, verb: str, receipts: Sequence[str], fence: Fence | None, **fields: str
    ) -> list[str]:
        return self._transport.send(self._messages.send_receipts(verb, receipts, fence, **fields))
