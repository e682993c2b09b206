# SPDX-License-Identifier: Apache-2.0
"""The situations in which each guarantee is tested (docs/guarantees.md).

A situation has three dimensions: the role of the client's node, the shape of the cluster, and the
kind of keyspace. Each class below changes one of them, and proves that its change has held. A
combination inherits from one class of each dimension.
"""
import contextlib
import http.client
import itertools
import json
import os
import subprocess
import time

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from network import Network, inside
from test_processes import wait_until_spread
from waiting import wait_until

# A waiting client gets a result or an error well within this time, also if its node is cut off.
RESPONSE_WITHIN = 60
GROUP = 1
_numbers = itertools.count()


class Refused(Exception):
    """An HTTP request has failed with an error that allows a retry."""


class Rejected(Exception):
    """An HTTP request has failed with any other error."""


class Situation:
    """The default: three nodes, a durable keyspace, and a client at a follower. `node` is the
    client's node, and `peer` another one that stays in the majority."""
    name = "default"
    count = 3
    settings = {**STEADY, "cluster.groups": 1, "cluster.partitions": 1}
    keyspace_options = {}
    may_refuse = False

    def __init__(self, directory, store):
        self.directory, self.store = directory, store
        self.resources = contextlib.ExitStack()  # of the cluster
        self.connections = contextlib.ExitStack()  # of one test
        self.cluster = self.node = self.peer = None
        self.keyspace, self.region = "app", "later"
        self.longest_round = 0

    # ---- what tests use -------------------------------------------------------------------------

    def new_name(self):
        """Returns a name for a key, lock, queue or run. Keys with this prefix share a partition."""
        return f"{{n{next(_numbers)}}}"

    def redis(self, node, protocol=2):
        with self._reaching(node):
            client = redis.Redis(port=node.resp, socket_timeout=RESPONSE_WITHIN, retry=None,
                                 single_connection_client=True, decode_responses=True,
                                 protocol=protocol)
        self.connections.callback(client.close)
        client.execute_command("KV.USE", self.keyspace)
        return client

    def call(self, node, request, **body):
        """Returns the JSON response to a request such as "GET /v1/locks/a"."""
        with contextlib.closing(self._send(node, request, body)) as link:
            return self._check(json.load(link.getresponse()))

    def stream(self, node, path):
        """Returns the events of a watch, without those that only report progress."""
        link = self.connections.enter_context(contextlib.closing(self._send(node, "GET " + path)))
        lines = link.getresponse()

        def next_event():
            deadline = time.monotonic() + RESPONSE_WITHIN
            while (event := self._check(json.loads(lines.readline())))["type"] == "progress":
                assert time.monotonic() < deadline, "the watch reports progress, but no event"
            return event
        return iter(next_event, None)

    def rounds(self, count=10):
        """Yields at least `count` numbers, and goes on while the situation changes."""
        for number in itertools.count():
            if number == 2:
                self.begin_change()
            if number >= count and self.has_changed():
                return
            begun = time.monotonic()
            yield number
            self.longest_round = max(self.longest_round, time.monotonic() - begun)

    def leader(self):
        return self.cluster.leader(GROUP)

    def transfer_leadership(self):
        leader = self.leader()
        heir = next(node for node in self.cluster.running()
                    if node is not leader and node.has_replica(GROUP))
        wait_until(lambda: leader.client(30).post("/cluster/transfer",
                                                  {"group": GROUP, "to": heir.number}).ok)

    @contextlib.contextmanager
    def without_a_minority(self):
        """Kills the leader, and as many other nodes as the cluster may lose. Yields a survivor."""
        leader = self.leader()
        nodes = sorted(self.cluster.running(),
                       key=lambda node: (node is not leader, not node.has_replica(GROUP)))
        victims = nodes[:(self.settings.get("cluster.replication", self.count) - 1) // 2]
        for node in victims:
            node.kill()
        try:
            yield nodes[-1]
        finally:
            for node in victims:
                node.start()
            self.wait_ready()

    def _reaching(self, node):
        return inside(node.namespace) if node.namespace else contextlib.nullcontext()

    def _send(self, node, request, body=None):
        link = http.client.HTTPConnection("127.0.0.1", node.http, timeout=RESPONSE_WITHIN)
        with self._reaching(node):
            link.request(*request.replace("{", "%7B").replace("}", "%7D").split(),
                         json.dumps(body) if body else None)
        return link

    @staticmethod
    def _check(response):
        if error := response.get("error"):
            raise (Rejected if error["retry"] == "no" else Refused)(error["message"])
        return response

    # ---- the steps of a situation ---------------------------------------------------------------

    def start(self):
        self.cluster = self.resources.enter_context(self.make_cluster(self.directory / "cluster"))
        for node in self.cluster.nodes.values():
            node.start()
        self.wait_ready()
        self.populate(self.cluster.nodes[1])

    def make_cluster(self, directory, **options):
        return Cluster(directory, self.count, self.settings, **options)

    def wait_ready(self):
        self.cluster.wait_caught_up()

    def populate(self, node):
        self.create_keyspace(node)
        self.call(node, f"PUT /v1/caches/{self.region}", backing="redis",
                  redis=f"redis://127.0.0.1:{self.store.port}", write_back="10ms")

    def create_keyspace(self, node):
        self.call(node, "POST /v1/keyspaces", name=self.keyspace, **self.keyspace_options)

    def arrange(self):
        """Chooses the nodes for the next test."""
        self.peer = self.leader()
        self.node = next(node for node in self.cluster.running()
                         if node is not self.peer and node.has_replica(GROUP))

    def begin_change(self):
        pass

    def has_changed(self):
        return True

    def prove(self):
        """Fails unless the situation has held during the test."""
        assert all(node.running for node in self.cluster.nodes.values()), "a node has stopped"

    def reset(self):
        self.connections.close()
        self.longest_round = 0


# ---- the role of the client's node --------------------------------------------------------------

class Leads(Situation):
    name = "leader"

    def arrange(self):
        super().arrange()
        self.node, self.peer = self.peer, self.node


class HasNoReplica(Situation):
    name = "no replica"

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.count = max(self.count, 4)
        self.settings = {**self.settings, "cluster.replication": 3}

    def arrange(self):
        self.peer = self.leader()
        self.node = wait_until(lambda: next(
            (node for node in self.cluster.running() if not node.has_replica(GROUP)), None))

    def is_voter(self):
        groups = self.leader().status(30)["groups"]
        return self.node.number in next(row for row in groups if row["id"] == GROUP)["voters"]

    def set_replication(self, count):
        self.call(self.peer, "POST /cluster/replication", replicas=count)


class ReceivesReplica(HasNoReplica):
    name = "arriving"

    def start(self):
        super().start()
        with redis.Redis(port=self.leader().resp) as client:  # so that the copy takes a while
            for number in range(30):
                client.set(f"ballast{number}", os.urandom(1 << 20))

    def begin_change(self):
        self.set_replication(5)

    def has_changed(self):
        return self.is_voter()

    def reset(self):
        super().reset()
        self.set_replication(3)
        wait_until(lambda: not self.node.has_replica(GROUP))


class LosesReplica(HasNoReplica):
    name = "leaving"

    def arrange(self):
        super().arrange()
        self.set_replication(5)
        wait_until(self.is_voter)

    def begin_change(self):
        self.set_replication(3)

    def has_changed(self):
        return not self.node.has_replica(GROUP)

    def reset(self):
        super().reset()
        self.set_replication(3)


class IsCutOff(Situation):
    """The client must get the right result, or an error. It must not wait for ever."""
    name = "cut off"
    network = None

    def make_cluster(self, directory, **options):
        self.network = self.resources.enter_context(Network(self.count))
        return super().make_cluster(directory, network=self.network, **options)

    def begin_change(self):
        self.network.isolate(self.node.number)
        self.may_refuse = True

    def prove(self):
        super().prove()
        wait_until(lambda: not self.node.ready())

    def reset(self):
        super().reset()
        self.may_refuse = False
        self.network.heal()
        self.wait_ready()


# ---- the shape of the cluster -------------------------------------------------------------------

class FiveNodes(Situation):
    name = "five nodes"
    count = 5


class SeveralProcesses(Situation):
    """Each connection goes to any process of its machine."""
    name = "processes"
    settings = {**Situation.settings, "processes": 2, "cluster.groups": 4}

    def wait_ready(self):
        wait_until_spread(self.cluster, 2)

    def leader(self):
        rows = self.cluster.running()[0].status(30)["groups"]
        leader = next(row for row in rows if row["id"] == GROUP)["leader"]
        return self.cluster.nodes[leader % 1000]

    def arrange(self):
        self.peer, self.node = self.cluster.running()[:2]


class Restored(Situation):
    """The source of the backup had higher terms, and had used its cache's backing store."""
    name = "restored"

    def populate(self, node):
        backup = self.directory / "backup.qb"
        with Cluster(self.directory / "source", 1, self.settings) as source:
            for _ in range(10):
                source.nodes[1].kill()
                source.start()
            super().populate(source.nodes[1])
            self.redis(source.nodes[1]).execute_command("CACHE.PUT", self.region, "key", "old")
            wait_until(lambda: self.store.client.get("key") == b"old")
            self._run(source.nodes[1], "backup", backup)
        self._run(node, "restore", backup)

    def _run(self, node, *words):
        with self._reaching(node):
            subprocess.run([BINARY, *words, "--node", f"127.0.0.1:{node.http}"], check=True,
                           stdout=subprocess.DEVNULL)


class Upgrading(Situation):
    """Only the client's node runs this release. QUORATE_OLD_BINARY has the previous one."""
    name = "upgrading"

    def make_cluster(self, directory, **options):
        if "QUORATE_OLD_BINARY" not in os.environ:
            pytest.skip("unsupported here: QUORATE_OLD_BINARY is not set")
        cluster = super().make_cluster(directory, **options)
        for node in cluster.nodes.values():
            node.binary = os.environ["QUORATE_OLD_BINARY"]
        return cluster

    def arrange(self):
        super().arrange()
        if self.node.binary != BINARY:
            self.node.stop()
            self.node.binary = BINARY
            self.node.start()
            self.wait_ready()

    def prove(self):
        super().prove()
        assert self.node.status(30)["upgrade"] == "in_progress"


# ---- the kind of keyspace -----------------------------------------------------------------------

class KeyspaceKind(Situation):
    def prove(self):
        super().prove()
        found = self.call(self.peer, f"GET /v1/keyspaces/{self.keyspace}")
        assert self.keyspace_options.items() <= found.items()


class Volatile(KeyspaceKind):
    name = "volatile"
    keyspace_options = {"volatile": True}


class LocalReads(KeyspaceKind):
    name = "local reads"
    keyspace_options = {"local_reads": True}


class Partitioned(KeyspaceKind):
    name = "partitions"
    keyspace_options = {"partitions": 4}
    settings = {**Situation.settings, "cluster.groups": 4}


class Recreated(KeyspaceKind):
    """The keyspace, and the queue that has each new name, were used and dropped before."""
    name = "recreated"

    def arrange(self):
        super().arrange()
        self.redis(self.node).set("key", "old")
        self.call(self.peer, f"DELETE /v1/keyspaces/{self.keyspace}")
        self.create_keyspace(self.peer)
        wait_until(self._is_empty)

    def _is_empty(self):
        with contextlib.suppress(redis.ResponseError):
            return self.redis(self.node).get("key") is None
        return False

    def new_name(self):
        name, client = super().new_name(), self.redis(self.node)
        client.execute_command("QUEUE.PRODUCE", name, "old")
        client.execute_command("QUEUE.PURGE", name)
        client.execute_command("QUEUE.DROP", name)
        return name


ROLES = Leads, HasNoReplica, LosesReplica, ReceivesReplica, IsCutOff
SHAPES = FiveNodes, SeveralProcesses, Restored, Upgrading
KEYSPACES = Volatile, LocalReads, Partitioned, Recreated
SITUATIONS = Situation, *ROLES, *SHAPES, *KEYSPACES


def combine(*kinds):
    return type("Combination", kinds, {"name": " + ".join(kind.name for kind in kinds)})
