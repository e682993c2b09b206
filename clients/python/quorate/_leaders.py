# SPDX-License-Identifier: Apache-2.0
"""Learns the leader for each name from the responses. This module does no I/O.

Each response names the group and the node that have executed the call. A name belongs to a hash
slot, and a group owns a contiguous range of slots, so a few responses describe the whole map. A
wrong guess costs one hop between nodes, and its response corrects the map.
"""

import binascii
import bisect
from typing import NamedTuple

_SLOTS = 16384


class Home(NamedTuple):
    """The place of a call's data. Queues, lock domains and pools share the keyspace None."""

    keyspace: bytes | None
    slot: int
    is_exact: bool = True  # False if the call may also concern other slots


def home_of(name: bytes, keyspace: bytes | None = None) -> Home:
    """As in Redis Cluster, only the {tag} of a name counts, if it has one."""
    tag, closing, _ = name.partition(b"{")[2].partition(b"}")
    return Home(keyspace, binascii.crc_hqx(tag if tag and closing else name, 0) % _SLOTS)


class Leaders:
    """Threads may share it. A race at worst loses an update, which a later response repeats."""

    def __init__(self) -> None:
        # For each keyspace, the slots at which a guess was wrong, with their groups, in order.
        self._samples: dict[bytes | None, list[tuple[int, str]]] = {}
        self._by_group: dict[str, str] = {}

    def record(self, home: Home, group: str, leader: str) -> None:
        self._by_group[group] = leader
        # The response to a call on several partitions names any one of them. It is still a good
        # first guess, because most keyspaces have only one.
        if self._group_of(home) != group and (home.is_exact or home.keyspace not in self._samples):
            samples = [row for row in self._samples.get(home.keyspace, ()) if row[0] != home.slot]
            bisect.insort(samples, (home.slot, group))
            self._samples[home.keyspace] = samples

    def forget(self, leader: str) -> None:
        self._by_group = {
            group: other for group, other in self._by_group.copy().items() if other != leader
        }

    def of(self, home: Home) -> str | None:
        """Returns the id of the node that probably leads."""
        return self._by_group.get(self._group_of(home))

    def _group_of(self, home: Home) -> str:
        """Returns the group of the nearest sample, or an empty string."""
        samples = self._samples.get(home.keyspace)
        if not samples:
            return ""
        at = bisect.bisect_left(samples, (home.slot, ""))
        below, above = samples[max(at - 1, 0)], samples[min(at, len(samples) - 1)]
        return below[1] if home.slot - below[0] < above[0] - home.slot else above[1]
