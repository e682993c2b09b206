# SPDX-License-Identifier: Apache-2.0
"""Barrier: processes that wait for each other."""

import time

from ._client import Client
from ._errors import TimedOut
from ._types import Duration, Text, deadline_of, integer, not_empty


class Barrier:
    """Blocks until `parties` processes have arrived, and then resets for the next round. It counts
    arrivals in the key NAME/arrived, so clients in other languages can take part. A party that dies
    after its arrival still counts. Each party needs its own Barrier object."""

    def __init__(self, client: Client, name: Text, parties: int) -> None:
        if integer(parties, "parties") < 1:
            raise ValueError("parties must be at least 1")
        self._client, self._parties = client, parties
        self._key = not_empty(name, "the name of a barrier") + b"/arrived"
        self._arrival = 0  # the count at the arrival of this party; 0: it is not waiting

    def wait(self, timeout: Duration | None = None) -> int:
        """Waits for the other parties, and returns this party's position in the round, from 0.
        Raises TimedOut if they do not arrive. After an error, this party still counts as arrived,
        and the next call continues the wait."""
        deadline = deadline_of(timeout)
        self._arrival = self._arrival or self._client.increment(self._key)
        number = (self._arrival - 1) % self._parties
        full = self._arrival - 1 - number + self._parties
        pause = 0.002
        while self._count() < full:
            if deadline is not None and time.monotonic() >= deadline:
                raise TimedOut("the other parties have not arrived")
            time.sleep(pause)
            pause = min(pause * 2, 0.1)
        self._arrival = 0
        return number

    def _count(self) -> int:
        item = self._client.get(self._key)
        return 0 if item is None else int(item.text)
