# SPDX-License-Identifier: Apache-2.0
"""Queues: a message is delivered until a consumer acknowledges it. The asyncio version is
aio/queues.py."""

import time
from typing import TYPE_CHECKING, Any
from collections.abc import Iterable, Iterator

from .batcher import Batcher
from .connected import Connected
from .errors import Unavailable, UnknownOutcome
from .keys import Options
from .messages import (
    Configuration,
    Delivery,
    Messages,
    Peeked,
    Sending,
    Sent,
    batch_of,
    selects_partition,
)
from .nodes import Nodes
from .types import Fence, Text, duration, many, seconds

if TYPE_CHECKING:
    from typing import Unpack


class Message(Delivery["Queue"]):
    """A received message. It is delivered again unless you ack() it before its lease expires."""

    def ack(self, *, fence: Fence | None = None) -> None:
        """Acknowledges the message. Raises LeaseLost if another consumer has received it since, or
        if the lock of the fence is lost. Raises PreconditionFailed if a later holder of that lock
        has used this queue."""
        self.queue.ack(self.receipt, fence=fence)

    def nack(self, *, delay: float = 0, fence: Fence | None = None) -> None:
        """Returns the message to the queue, to be delivered again after `delay` seconds."""
        self.queue.settle("nack", self.receipt, fence=fence, delay=duration(delay))

    def extend(self, lease: float, *, fence: Fence | None = None) -> None:
        """Extends the lease to `lease` seconds from now."""
        self.queue.settle("extend", self.receipt, fence=fence, lease=duration(lease))


class Queue(Connected):
    """A named queue, which is created by its first message. It takes the options of `Client`, and
    threads may share it. Their concurrent sends share a request, and so do their acknowledgements.

        with quorate.Queue("jobs", nodes) as jobs:
            jobs.send("resize 4711", key="user-7")
            for message in jobs.receive(wait=20):
                work(message.text)
                message.ack()
    """

    def __init__(self, name: Text, nodes: Nodes = None, **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self._messages = Messages(name, self._keys)
        self._transport.follows_leader = True
        self._sends = Batcher(self._transport, self._messages.merge_sends)
        self._acks = Batcher(self._transport, self._messages.merge_acks)

    def send(self, body: Text, *, fence: Fence | None = None, **options: Unpack[Sending]) -> int:
        """Sends a message and returns its number. Messages with the same `key` are delivered in
        order, one at a time. `headers` is a mapping of strings, `priority` is 0 to 9, and `delay`
        and `ttl` are in seconds. A message with an `id` that was sent before is ignored as a
        duplicate."""
        return self.send_many([{"body": body, **options}], fence=fence)[0]

    def send_many(
        self, messages: Iterable[Text | Sent], *, fence: Fence | None = None
    ) -> list[int]:
        """Sends all messages or none. Each is a body, or a dictionary with "body" and the options
        of send()."""
        messages = batch_of(messages)
        if not messages:
            return []
        call = self._messages.send(messages, fence)
        if fence is not None or any(map(selects_partition, messages)):
            return self._transport.ask(call)
        return self._sends.ask(call, messages)

    def receive(
        self,
        limit: int = 1,
        *,
        wait: float = 0,
        lease: float | None = None,
        fence: Fence | None = None,
        ack: Iterable[Message] = (),
    ) -> list[Message]:
        """Returns up to `limit` messages, or an empty list if none arrives within `wait` seconds.
        The same request first acknowledges the messages in `ack`, and skips those whose receipts
        are stale."""
        timeout, end = self._settings.timeout, time.monotonic() + seconds(wait)
        receipts = [message.receipt for message in many(ack, "ack")]
        while True:
            left = max(end - time.monotonic(), 0)
            call = self._messages.receive(limit, left, lease, fence, receipts)
            try:
                rows, has_stale = self._transport.ask(call, left + timeout)
                if rows or not has_stale:
                    return [Message(self, **fields) for fields in rows]
                receipts = []  # a stale receipt has ended the wait early
            except Unavailable, UnknownOutcome:  # lost messages return after their lease
                if time.monotonic() > end + timeout:
                    raise
                time.sleep(0.05)

    def ack(self, *receipts: str, fence: Fence | None = None) -> list[str]:
        """Acknowledges messages, and returns the stale receipts. Raises LeaseLost if all are
        stale."""
        if fence is not None:
            return self.settle("ack", *receipts, fence=fence)
        return self._acks.ask(self._messages.settle("ack", receipts, None), receipts)

    def peek(self, *, dead: bool = False) -> Iterator[Peeked]:
        """Yields the messages without consuming them; with `dead`, the dead ones instead."""
        return self._pages(self._messages.peek(dead))

    def redrive(self) -> int:
        """Moves all dead messages to the end of the queue, and returns their number."""
        return self._transport.ask(self._messages.redrive())

    def purge(self, *, dead: bool = False) -> int:
        """Removes all messages, or only the dead ones; returns how many."""
        return self._transport.ask(self._messages.purge(dead))

    def drop(self) -> None:
        """Removes the queue and its settings. Raises PreconditionFailed if it has messages."""
        self._transport.ask(self._messages.drop())

    def configure(self, **settings: Unpack[Configuration]) -> bool:
        """Changes settings, and creates the queue if necessary. Returns True if it was created.
        `partitions` spreads the queue over several groups, and can be set only while it is
        empty."""
        return self._transport.ask(self._messages.configure(settings))

    def partitions(self) -> list[dict[str, Any]]:
        """Returns the location ("group", "node") and the counts ("waiting", ...) of each
        partition."""
        return self._transport.ask(self._messages.partitions())

    def stats(self) -> dict[str, Any]:
        """Returns the settings and counts. Raises NotFound if the queue does not exist yet."""
        return self._transport.ask(self._messages.stats())

    def settle(
        self, verb: str, *receipts: str, fence: Fence | None = None, **fields: str
    ) -> list[str]:
        """Sends an ack, nack or extend for the receipts, and returns the stale ones."""
        return self._transport.ask(self._messages.settle(verb, receipts, fence, **fields))
