# SPDX-License-Identifier: Apache-2.0
"""Decides when an attempt leaves its node. This module does no I/O, so both clients share it.

A paused node, or a host without power, leaves its connections open. So an attempt that gets no
response checks the health of its node. It is aborted if that node fails a check which another node
passes. A node that is only slow with this request passes, and if all nodes are overloaded, no other
node does. clients/http/http_client.cc follows the same rules.
"""

import collections
import time
from typing import Any, NamedTuple

from ._calls import Call
from ._http import Response
from ._nodes import Node, Route, advertised_nodes

CHECK_TIMEOUT = 1.0  # seconds
# For this long, only the first address counts. As long as its node responds in time, all programs
# with the same list therefore begin in the same cluster.
_HEAD_START = 0.05  # seconds
# The connect timeout, including TLS, while there is another node to try.
_CONNECT_TIMEOUT = 2.0
# A call that is sent once, or a watch, leaves a node that has not responded to this many checks.
_SILENT_CHECKS_MAX = 3


class CheckPolicy(NamedTuple):
    interval: float  # seconds before the first check, and between checks
    failures_max: int  # consecutive failed checks, after which the client asks another node
    is_long_running: bool  # it has no short timeout, so it also ends after _SILENT_CHECKS_MAX


# One failed check is enough only if the caller cannot notice a retry. Other calls could lose their
# messages until the lease expires, or their place among the waiters of a lock.
_RETRIED_CALL = CheckPolicy(interval=0.5, failures_max=1, is_long_running=False)
_SINGLE_CALL = CheckPolicy(interval=0.5, failures_max=3, is_long_running=True)
_WAITING_CALL = CheckPolicy(interval=2.0, failures_max=3, is_long_running=True)
WATCH = CheckPolicy(interval=1.0, failures_max=1, is_long_running=True)


def check_of(route: Route) -> Call[Any]:
    """Returns the request that shows whether a node can serve calls."""
    return Call("GET", "/readyz", headers={"Quorate-Cluster": route.cluster}, parse=Response.json)


def identity_query_of(route: Route) -> Call[Any]:
    """Returns the request whose response names the node, in the header Quorate-Node."""
    return Call("GET", "/healthz", headers={"Quorate-Cluster": route.cluster}, parse=Response.json)


def status_query_of(route: Route) -> Call[Any]:
    """Returns the request whose response has the addresses of all nodes."""
    headers = {"Quorate-Cluster": route.cluster}
    return Call("GET", "/cluster/status", headers=headers, parse=Response.json)


def discovered_nodes(status: Response | None) -> list[Node]:
    return advertised_nodes(status.json()) if status is not None and status.status == 200 else []


def id_of(identity: Response | None) -> str | None:
    """A node of another cluster has no id, because it rejects the request."""
    return identity.header("quorate-node") if identity is not None and is_ready(identity) else None


def is_ready(response: Response | None) -> bool:
    return response is not None and response.status == 200


def check_timeout(deadline: float) -> float:
    """Returns the timeout of a check that must not prolong an attempt beyond its deadline."""
    return max(min(CHECK_TIMEOUT, deadline - time.monotonic()), 0.001)


def connect_timeout(route: Route, node: Node, attempt_timeout: float) -> float:
    if route.has_usable_alternative(node):
        return min(attempt_timeout, _CONNECT_TIMEOUT)
    return attempt_timeout


class FirstChecks:
    """Chooses the node for the first call, so that it is not sent to a silent address. Unless the
    first node responds within its head start, all others are checked at once. The fastest of them
    must not simply win, because its address may have been reassigned to another cluster.
    clients/http/first_node.h follows the same rule."""

    def __init__(self, route: Route, call_timeout: float) -> None:
        self._route, self._nodes, self._started = route, list(dict.fromkeys(route.configured)), 0
        self._deadline = time.monotonic() + call_timeout / 4
        self._clusters: dict[Node, str] = {}  # of the nodes that have responded; "" if unknown
        self._failed: set[Node] = set()

    def next_step(self) -> tuple[list[Node], float] | None:
        """Returns the nodes to check in the background, and for how many seconds to wait for any
        result. Returns None once the transport should call finish()."""
        node, left = self._choice(), self._deadline - time.monotonic()
        if self._is_final(node) or len(self._failed) == len(self._nodes) or left <= 0:
            return None
        is_first = self._started == 0
        due = self._nodes[:1] if is_first else self._nodes[self._started :]
        self._started += len(due)
        for node in due:
            self._route.avoid(node)
        return due, min(left, _HEAD_START) if is_first else left

    def record(self, node: Node, response: Response | None) -> None:
        if response is None:
            self._failed.add(node)
        else:
            self._route.restore(node)
            self._clusters[node] = response.header("quorate-cluster") or ""

    def finish(self) -> None:
        node = self._choice()
        self._route.learn(node, self._clusters.get(node))
        self._route.begin_at(node)

    def _choice(self) -> Node:
        """Returns a node of the cluster to which most addresses belong, or else the first node that
        has not failed."""
        for cluster in filter(None, self._clusters.copy().values()):
            members = [node for node in self._nodes if self._clusters.get(node) == cluster]
            if 2 * len(members) > len(self._nodes):
                return members[0]
        return next((node for node in self._nodes if node not in self._failed), self._nodes[0])

    def _is_final(self, choice: Node) -> bool:
        """Unless it is the first address, a choice is not final while the pending checks could give
        another cluster a majority."""
        clusters = self._clusters.copy()
        if choice not in clusters:
            return False
        rivals = collections.Counter(filter(None, clusters.values()))
        del rivals[clusters[choice]]
        pending = len(self._nodes) - len(clusters) - len(self._failed)
        is_contested = 2 * (max(rivals.values(), default=0) + pending) > len(self._nodes)
        return choice == self._nodes[0] or not is_contested


class HealthMonitor:
    """The health checks of one attempt, or of one connection of a watch."""

    __slots__ = ("interval", "_policy", "_route", "_node", "_failures", "_silences")

    def __init__(self, policy: CheckPolicy, route: Route, node: Node) -> None:
        self.interval, self._policy, self._route, self._node = policy.interval, policy, route, node
        self._failures = self._silences = 0

    def should_check(self) -> bool:
        return self._policy.is_long_running or bool(self._route.alternatives(self._node))

    def record(self, response: Response | None) -> Node | None:
        """Records a check of the attempt's node. Returns the node to compare it with, if any. That
        is only one, because the response of the attempt is not read meanwhile."""
        has_failed = response is None or response.status == 503
        self._failures = self._failures + 1 if has_failed else 0
        self._silences = self._silences + 1 if response is None else 0
        excess = self._failures - self._policy.failures_max
        if excess < 0 or not (others := self._route.alternatives(self._node)):
            return None
        return others[excess % len(others)]

    def is_dead(self) -> bool:
        """Returns True if the attempt must end even though no other node is ready."""
        return self._policy.is_long_running and self._silences >= _SILENT_CHECKS_MAX


def monitor_of(call: Call[Any], route: Route, node: Node) -> HealthMonitor | None:
    if call.is_probe:
        return None
    if not call.is_sent_once:
        return HealthMonitor(_RETRIED_CALL, route, node)
    return HealthMonitor(_WAITING_CALL if call.may_wait else _SINGLE_CALL, route, node)
