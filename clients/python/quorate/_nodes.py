# SPDX-License-Identifier: Apache-2.0
"""The addresses of a cluster's nodes, and the choice among them."""

import math
import os
import re
import time
from collections.abc import Iterable
from typing import Any, NamedTuple

from ._leaders import Home, Leaders

# None stands for the variable QUORATE_NODES or, if that is not set, for 127.0.0.1:8001.
type Nodes = str | Iterable[str] | None

_ADDRESS = re.compile(r"(?:(https?)://)?(\[[0-9A-Fa-f:.%\w]+\]|[\w.-]+):([0-9]{1,5})/?", re.ASCII)
# A client looks for the address of a leader after this many calls that could not go to theirs, and
# at most once in this many seconds. A short script thus opens no further connection.
_MISSES_BEFORE_SEARCH = 8
_SEARCH_INTERVAL = 10.0
_AVOIDED_CHECK_INTERVAL = 2.0  # seconds


class Node(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def _parse(text: object) -> tuple[str | None, Node]:
    match = _ADDRESS.fullmatch(text.strip()) if isinstance(text, str) else None
    if match is None or not 0 < int(match[3]) < 65536:
        raise ValueError(
            f"{text!r} is not the address of a node: it must be HOST:PORT, "
            "http://HOST:PORT or https://HOST:PORT"
        )
    return match[1], Node(match[2].strip("[]"), int(match[3]))


def parse_nodes(given: Nodes, tls: bool, tls_by_default: bool = False) -> tuple[list[Node], bool]:
    """Returns the nodes, and whether they use TLS. `tls` is True if the client's options require
    it. `tls_by_default` applies to addresses without a scheme."""
    if given is None:
        given = os.environ.get("QUORATE_NODES") or "127.0.0.1:8001"
    texts = [text for text in given.split(",") if text.strip()] if isinstance(given, str) else given
    parsed = [_parse(text) for text in texts]
    if not parsed:
        raise ValueError("nodes must name at least one HOST:PORT")
    schemes = {scheme for scheme, _ in parsed if scheme is not None}
    if len(schemes) > 1:
        raise ValueError("nodes must be all http:// or all https://")
    if tls and "http" in schemes:
        raise ValueError("nodes are given as http://, and other options ask for TLS: use https://")
    return [node for _, node in parsed], tls or ("https" in schemes if schemes else tls_by_default)


def advertised_nodes(status: Any) -> list[Node]:
    """Returns the HTTP addresses in a response to GET /cluster/status."""
    texts = [row["http"] for row in status["nodes"] if row["alive"]]
    return [_parse(text)[1] for text in texts if _ADDRESS.fullmatch(text)]


class Route:
    """Chooses the node for each attempt; all threads of a client share it.

    A call goes to its leader once that node has identified itself at an address. All other calls,
    and all retries, go to `node`. The first thread to see a failure there moves all of them to the
    next configured or discovered node; a race at worst skips one. A node that has not responded is
    avoided until it does. Without `may_discover`, no response can direct a password to another
    address."""

    def __init__(self, nodes: list[Node], may_discover: bool = False) -> None:
        self.configured = nodes
        self._nodes, self._position = list(nodes), 0  # discovered nodes are appended
        self.node = nodes[0]
        self.awaits_first_node = len(nodes) > 1  # see _health.FirstChecks
        self.cluster = "any"  # the cluster id sent with requests; other clusters reject them
        self._cluster_ids: dict[Node, str] = {}
        self._has_choice = may_discover or len(nodes) > 1
        self._leaders = Leaders()
        self._addresses: dict[str, Node] = {}  # by node id
        # Discovery must not wait, because it also finds the nodes to fail over to.
        self._misses = _MISSES_BEFORE_SEARCH if may_discover else 0
        self._searched = -math.inf
        self._avoided: dict[Node, float] = {}  # with the time of the next health check

    def begin_at(self, node: Node) -> None:
        """Ends the wait for the first node."""
        self._position, self.node = self._nodes.index(node), node
        self.awaits_first_node = False

    def node_for(self, home: Home | None) -> Node:
        """Returns the node for the first attempt of a call."""
        leader = None if home is None else self._leaders.of(home)
        return self._address_of(leader) or self.node

    def note_leader(self, home: Home | None, group: str | None, leader: str | None) -> bool:
        """Records the group and the node that have executed a call. Returns True if the caller
        should now ask the nodes for their ids, and pass them to identify()."""
        if home is None or group is None or leader is None or not self._has_choice:
            return False
        if leader == "0":  # no single node has executed it
            return False
        self._leaders.record(home, group, leader)
        if self._address_of(leader) is not None:
            return False
        self._misses += 1
        now = time.monotonic()
        if self._misses < _MISSES_BEFORE_SEARCH or now < self._searched + _SEARCH_INTERVAL:
            return False
        self._misses, self._searched = 0, now
        return True

    def identify(self, node: Node, node_id: str) -> None:
        self._addresses[node_id] = node
        if node not in self._nodes:
            self._nodes.append(node)

    def _address_of(self, node_id: str | None) -> Node | None:
        node = self._addresses.get(node_id or "")
        return None if node in self._avoided else node

    def learn(self, node: Node, cluster: str | None) -> None:
        """Pins the cluster id from the first response. If a majority of the nodes later report
        another id, that cluster has replaced the first one, for example after a restore."""
        if not cluster or self._cluster_ids.get(node) == cluster or node not in self.configured:
            return
        self._cluster_ids[node] = cluster
        agreeing = list(self._cluster_ids.values()).count(cluster)
        if self.cluster == "any" or 2 * agreeing > len(self.configured):
            self.cluster = cluster

    def leave(self, node: Node) -> None:
        """Moves all calls away from `node`, unless another thread has already done so."""
        for node_id, address in self._addresses.copy().items():
            if address == node:
                self._leaders.forget(node_id)
        if self.node == node:
            self._position = self._positions_by_preference()[0]
            self.node = self._nodes[self._position]

    def avoid(self, node: Node) -> None:
        self._avoided[node] = time.monotonic() + _AVOIDED_CHECK_INTERVAL

    def restore(self, node: Node) -> None:
        self._avoided.pop(node, None)

    def claim_checks(self) -> list[Node]:
        """Returns the avoided nodes whose health the caller should now check."""
        now = time.monotonic()
        due = [node for node, check_at in self._avoided.copy().items() if check_at <= now]
        for node in due:
            self.avoid(node)
        return due

    def alternatives(self, node: Node) -> list[Node]:
        """Returns the other nodes, in the order in which calls would move to them."""
        preferred = (self._nodes[position] for position in self._positions_by_preference())
        return [other for other in preferred if other != node]

    def has_usable_alternative(self, node: Node) -> bool:
        return any(other not in self._avoided for other in self.alternatives(node))

    def _positions_by_preference(self) -> list[int]:
        """They begin after the current one, and the avoided nodes come last."""
        count, current = len(self._nodes), self._position
        positions = ((current + step) % count for step in range(1, count + 1))
        return sorted(positions, key=lambda position: self._nodes[position] in self._avoided)
