# SPDX-License-Identifier: Apache-2.0
"""Queues: a message is delivered until a consumer acknowledges it. The twin is aio/queues.py."""
from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Dict, Iterable, Iterator, List, Optional, Union

from .connected import Connected
from .errors import Unavailable, UnknownOutcome
from .keys import Options
from .messages import Configuration, Delivery, Messages, Peeked, Sending, Sent, batch_of
from .nodes import Nodes
from .types import Fence, Text, duration, seconds

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Message(Delivery["Queue"]):
    """A message that this consumer holds until its lease is over: ack() it, or it comes again."""

    def ack(self, *, fence: Optional[Fence] = None) -> None:
        """The work is done. LeaseLost if another consumer has received it since, or if the lock of
        the fence is lost; PreconditionFailed if a later holder of it has used this queue."""
        self.queue.ack(self.receipt, fence=fence)

    def nack(self, *, delay: float = 0, fence: Optional[Fence] = None) -> None:
        """Gives it back, for another consumer after `delay` seconds."""
        self.queue.settle("nack", self.receipt, fence=fence, delay=duration(delay))

    def extend(self, lease: float, *, fence: Optional[Fence] = None) -> None:
        """Keeps it for `lease` seconds from now on."""
        self.queue.settle("extend", self.receipt, fence=fence, lease=duration(lease))


class Queue(Connected):
    """A queue by its name; it exists from its first message on. Connects as `Client` does, and
    threads may share it.

        with quorate.Queue("jobs", nodes) as jobs:
            jobs.send("resize 4711", key="user-7")
            for message in jobs.receive(wait=20):
                work(message.text)
                message.ack()
    """

    def __init__(self, name: Text, nodes: Nodes = "127.0.0.1:8001",
                 **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self._messages = Messages(name, self._keys)

    def send(self, body: Text, *, fence: Optional[Fence] = None,
             **options: Unpack[Sending]) -> int:
        """Returns the message's number. `key`: messages of one key are delivered in order, one at a
        time; `headers`, a mapping of texts; `priority` 0 to 9; `delay` and `ttl` in seconds; `id`:
        a message whose id was sent before is not taken again."""
        return self.send_many([{"body": body, **options}], fence=fence)[0]

    def send_many(self, messages: Iterable[Union[Text, Sent]], *,
                  fence: Optional[Fence] = None) -> List[int]:
        """All or none: bodies, or dictionaries with "body" and the options of send()."""
        messages = batch_of(messages)
        return self._transport.ask(self._messages.send(messages, fence)) if messages else []

    def receive(self, limit: int = 1, *, wait: float = 0, lease: Optional[float] = None,
                fence: Optional[Fence] = None) -> List[Message]:
        """Up to `limit` messages, or none if there is none within `wait` seconds."""
        patience, end = self._settings.timeout, time.monotonic() + seconds(wait)
        while True:
            left = max(end - time.monotonic(), 0)
            call = self._messages.receive(limit, left, lease, fence)
            try:
                return [Message(self, **fields)
                        for fields in self._transport.ask(call, left + patience)]
            except (Unavailable, UnknownOutcome):  # what was lost comes again after its lease
                if time.monotonic() > end + patience:
                    raise
            time.sleep(0.05)

    def ack(self, *receipts: str, fence: Optional[Fence] = None) -> List[str]:
        """Returns the receipts that were stale; LeaseLost if all were."""
        return self.settle("ack", *receipts, fence=fence)

    def peek(self, *, dead: bool = False) -> Iterator[Peeked]:
        """Looks at the messages without taking them; with `dead`, only at the dead ones."""
        return self._pages(self._messages.peek(dead))

    def redrive(self) -> int:
        """Sends all dead messages again, behind all others; returns how many."""
        return self._transport.ask(self._messages.redrive())

    def purge(self, *, dead: bool = False) -> int:
        """Removes all messages, or only the dead ones; returns how many."""
        return self._transport.ask(self._messages.purge(dead))

    def drop(self) -> None:
        """Removes the queue with its settings; PreconditionFailed while it has messages."""
        self._transport.ask(self._messages.drop())

    def configure(self, **settings: Unpack[Configuration]) -> bool:
        """Changes settings, and makes the queue if it is not there; returns whether it did. With
        `partitions` it is split over several groups, while it is empty."""
        return self._transport.ask(self._messages.configure(settings))

    def partitions(self) -> List[Dict[str, Any]]:
        """Where each partition is ("group", "node"), and what it holds ("waiting", ...)."""
        return self._transport.ask(self._messages.partitions())

    def stats(self) -> Dict[str, Any]:
        """Settings and counts; NotFound before the first message."""
        return self._transport.ask(self._messages.stats())

    def settle(self, verb: str, *receipts: str, fence: Optional[Fence] = None,
               **fields: str) -> List[str]:
        """What ack(), nack() and extend() of messages have in common."""
        return self._transport.ask(self._messages.settle(verb, receipts, fence, **fields))
