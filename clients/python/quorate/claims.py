# SPDX-License-Identifier: Apache-2.0
"""Claims: requests for locks, which may have to be retried while they wait."""

import json
import time
from typing import Any
from collections.abc import Callable, Mapping

from .calls import Call
from .keys import json_of, once_only
from .types import duration

# Leases are measured with a clock that keeps running while the machine sleeps.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def now() -> float:
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


Holds = dict[bytes, dict[str, Any]]  # by lock name, in the format of the owner's route


class Claim:
    """An acquire or upgrade that is safe to retry under its idempotency key. `token_in` returns its
    token if the owner's holds show that it was granted, and otherwise 0. `is_upgrade` marks an
    upgrade, which is idempotent by itself."""

    def __init__(
        self,
        path: str,
        body: Mapping[str, Any],
        wait: float,
        token_in: Callable[[Holds], int],
        is_upgrade: bool = False,
    ) -> None:
        self._path, self._body, self.token_in = path, body, token_in
        self._is_upgrade = is_upgrade
        self.begin(wait)

    def begin(self, wait: float, ticket: int = 0) -> None:
        """Starts over with a new key. `ticket` is the wait that the claim continues, or 0."""
        self.wait, self._headers, self._sent = wait, once_only(), 0.0
        self._continued = {"ticket": ticket} if ticket and not self._is_upgrade else {}

    def call(self, **more: Any) -> Call[Any]:
        body = {**self._body, "wait": duration(self.wait), **self._continued, **more}
        call = Call(
            "POST", self._path, json.dumps(body).encode(), dict(self._headers), parse=json_of
        )
        call.once = not more
        if self._sent:
            call.age = now() - self._sent
        self._sent = self._sent or now()
        return call
