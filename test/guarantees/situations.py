# SPDX-License-Identifier: Apache-2.0
"""The situations in which each guarantee is tested (docs/guarantees.md).

A situation has three dimensions: the role of the client's node, the shape of the cluster, and the
kind of keyspace. Each class below changes one of them, and proves that its change has held. A
combination inherits from one class of each dimension. Some situations also have a fault.
"""

import contextlib
import functools
import itertools
import json
import os
import random
import re
import signal
import subprocess
import threading
import time
import types
import uuid

import pytest
import redis

from access import ROOT, secured
from backing_store import RedisServer
from cluster import BINARY, STEADY, Cluster
from loop_disk import Disk, cut_power
from machine import Machine, build
from membership import children, wait_until_spread
from network import Network, inside
from spill import SPILL_EVERYTHING, spilled_bytes
from waiting import wait_until

RESPONSE_WITHIN = 60
# The contract's limit for a node that is cut off, or whose disk hangs.
FAULTY_RESPONSE_WITHIN = 15
ERRORS_MAX = 10  # in one test
CHANGE_WITHIN = 300
# The roles of nodes are those in this group.
GROUP = 1
_numbers = itertools.count()


class Refused(Exception):
    """A request has failed with an error that allows a retry, or a watch has ended."""


class Rejected(Exception):
    """A request has failed with any other error."""


ERRORS = Refused, redis.ConnectionError, redis.ResponseError


def allows_retry(error):
    if isinstance(error, redis.exceptions.ClusterDownError):  # redis-py removes this code
        return True
    return not isinstance(error, redis.ResponseError) or bool(
        re.match("BUSY|TIMEOUT|UNKNOWN", str(error))
    )


def escape(path):
    return path.replace("{", "%7B").replace("}", "%7D")


def raise_error(response):
    if error := response.get("error"):
        raise (Rejected if error["retry"] == "no" else Refused)(error["message"])
    return response


def cluster_of(node):
    """Stands for a cluster in a helper that should know only this node."""
    return types.SimpleNamespace(nodes={node.number: node})


class Situation:
    """The default: three nodes, a durable keyspace, and a client at a follower. `node` is the
    client's node, and `peer` another one that stays in the majority."""

    name = "default"
    count = 3
    settings = {**STEADY, "cluster.groups": 1, "cluster.partitions": 1}
    keyspace_options = {}
    keyspace, region = "app", "later"
    token = None
    may_refuse = False  # whether a fault has begun, so that requests may fail
    faulty_node = None  # the node that the fault affects

    def __init__(self, directory):
        self.directory = directory
        self.resources = contextlib.ExitStack()  # of the cluster
        self.cleanup = contextlib.ExitStack()  # of one test
        self.cluster = self.store = self.node = self.peer = None
        self.first_term = self.last_term = None  # when the nodes were chosen, and after the change
        self.longest_round = self.errors = self.events = 0
        self.has_begun_change = False

    # ---- what tests use -------------------------------------------------------------------------

    def new_name(self):
        """Returns a name for a key, lock, queue or pool. Keys with this prefix share a group."""
        return f"{{n{next(_numbers)}}}"

    def new_queue(self):
        return self.new_name()

    def reaching(self, node):
        """Sockets and processes that are created in this context can reach the node."""
        return inside(node.namespace) if node.namespace else contextlib.nullcontext()

    def timeout_at(self, node):
        return FAULTY_RESPONSE_WITHIN if node is self.faulty_node else RESPONSE_WITHIN

    def redis(self, node, protocol=2, token=None):
        with self.reaching(node):
            client = redis.Redis(
                port=node.resp,
                socket_timeout=self.timeout_at(node),
                retry=None,
                single_connection_client=True,
                decode_responses=True,
                protocol=protocol,
                password=token or self.token,
            )
        self.cleanup.callback(client.close)
        client.execute_command("KV.USE", self.keyspace)
        return client

    @functools.cached_property
    def here(self):
        """A connection to the client's node. It is replaced after an error."""
        return self.redis(self.node)

    @functools.cached_property
    def there(self):
        """A connection to the peer. It is replaced after an error."""
        return self.redis(self.peer)

    def forget_connections(self):
        for name in "here", "there":
            vars(self).pop(name, None)

    def http(self, node, token=None):
        client = self.cleanup.enter_context(contextlib.closing(node.client(self.timeout_at(node))))
        if token:
            client.headers["Authorization"] = f"Bearer {token}"
        return client

    def call(self, node, request, **body):
        """Returns the JSON response to a request such as "GET /v1/locks/a". After an error that a
        fault explains, it retries at the peer, with the same idempotency key."""
        headers = {"Idempotency-Key": uuid.uuid4().hex} if self.faulty_node else {}
        while True:
            with (
                self.allowing_errors(),
                contextlib.closing(node.client(self.timeout_at(node))) as client,
            ):
                text = json.dumps(body) if body else None
                return raise_error(client.call(*escape(request).split(), text, headers).json())
            node = self.peer

    def watch(self, node, path, token=None):
        """Returns the events of a watch, without those that only report progress."""
        lines = self.http(node, token).stream(escape(path))

        def next_event():
            deadline = time.monotonic() + self.timeout_at(node)
            for event in map(raise_error, lines):
                if event["type"] != "progress":
                    return event
                assert time.monotonic() < deadline, "the watch reports progress, but no event"
            raise Refused("the watch has ended")

        return iter(next_event, None)

    def run(self, node, *words):
        """Runs the command line, and returns its output."""
        token = ["--token", self.token] if self.token else []
        with self.reaching(node):
            done = subprocess.run(
                [BINARY, *words, "--node", f"127.0.0.1:{node.http}", *token],
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
            )
        if done.returncode != 0:
            raise (Refused if done.returncode in (3, 4) else Rejected)(done.stdout + done.stderr)
        return done.stdout

    def saved_value(self, node, key):
        """Returns what the backing of `region` has."""
        return self.store.client.get(key)

    def rounds(self, count=10):
        """Yields at least `count` numbers. The situation begins to change after the first two, and
        the rounds go on until it has changed."""
        deadline = time.monotonic() + CHANGE_WITHIN
        for number in itertools.count():
            assert time.monotonic() < deadline, "the situation does not change"
            if number == 2:
                self.begin_change_once()
            if number >= count and self.has_changed():
                break
            begun = time.monotonic()
            yield number
            self.longest_round = max(self.longest_round, time.monotonic() - begun)
        self.last_term = self.group()["term"]

    @contextlib.contextmanager
    def changing(self):
        """Replaces rounds() in a test that does one thing while the situation changes."""
        self.begin_change_once()
        yield
        wait_until(self.has_changed)
        self.last_term = self.group()["term"]

    def begin_change_once(self):
        if not self.has_begun_change:
            self.has_begun_change = True
            self.begin_change()

    @contextlib.contextmanager
    def allowing_errors(self):
        """Ends its block at an error that a fault explains. The outcome of the failed request is
        unknown, and the client moves to a healthy node. Silence is never allowed."""
        try:
            yield
        except ERRORS as error:
            self.errors += 1
            if not self.may_refuse or not allows_retry(error) or self.errors > ERRORS_MAX:
                raise
            print(f"going on after {error!r}")
            self.forget_connections()
            if self.node is self.faulty_node:
                self.node = self.other_node()

    def other_node(self):
        return next(
            node for node in self.cluster.running() if node not in (self.peer, self.faulty_node)
        )

    @classmethod
    def has_events(cls):
        """Whether a test must also cause the event that it is about, and count it in `events`."""
        return cls.name in ("default", "failover")

    def is_cut_off(self, node):
        """Whether the situation cuts this node off, now or later."""
        return False

    def group(self, group=GROUP):
        return self.peer.status(30)["groups"][group]

    def leader(self):
        return self.cluster.leader(GROUP)

    def leader_of(self, key):
        slot = redis.crc.key_slot(key.encode())
        port = next(
            leader[1]
            for first, last, leader, *_ in self.redis(self.peer).execute_command("KV.SLOTS")
            if first <= slot <= last
        )
        return next(node for node in self.cluster.running() if node.resp == port)

    def transfer_leaderships(self):
        def transfer(group):
            row = self.group(group)
            heir = next(voter for voter in row["voters"] if voter != row["leader"])
            return self.http(self.peer).post("/cluster/transfer", {"group": group, "to": heir}).ok

        for group in range(1, self.settings["cluster.groups"] + 1):
            wait_until(lambda group=group: transfer(group))

    @contextlib.contextmanager
    def after_a_crash(self):
        """Kills the leader, and as many other nodes as the cluster may lose. Yields a survivor."""
        self.heal()
        leader = self.leader()
        nodes = sorted(
            self.cluster.running(),
            key=lambda node: (node is not leader, not node.has_replica(GROUP)),
        )
        victims = nodes[: (self.settings.get("cluster.replication", self.count) - 1) // 2]
        for node in victims:
            node.kill()
        try:
            yield nodes[-1]
        finally:
            for node in victims:
                node.start()
            self.wait_ready()

    @contextlib.contextmanager
    def separating(self, leader):
        """Keeps the leader from responding for a while. Yields a node of the majority."""
        self.heal()
        pids = [leader.process.pid, *children(leader)]
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        try:
            yield next(node for node in (self.node, self.peer) if node is not leader)
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        self.wait_ready()

    # ---- the steps of a situation ---------------------------------------------------------------

    def start(self):
        self.store = RedisServer(self.directory).start()
        self.resources.callback(self.store.kill)
        self.cluster = self.resources.enter_context(self.make_cluster())
        self.start_nodes(self.cluster)
        self.wait_ready()
        self.populate(self.cluster.nodes[1])

    def make_cluster(self, **options):
        return Cluster(self.directory / "cluster", self.count, self.settings, **options)

    def start_nodes(self, cluster):
        for node in cluster.nodes.values():
            node.token = self.token
            node.start()

    def wait_ready(self):
        self.cluster.wait_caught_up()

    def populate(self, node):
        self.create_keyspace(node)
        self.call(node, f"PUT /v1/caches/{self.region}", write_back="10ms", **self.backing())

    def backing(self):
        return {"backing": "redis", "redis": f"redis://127.0.0.1:{self.store.port}"}

    def create_keyspace(self, node):
        self.call(node, "POST /v1/keyspaces", name=self.keyspace, **self.keyspace_options)

    def arrange(self):
        """Prepares the next test."""
        self.peer = self.leader()
        self.first_term, self.last_term = self.group()["term"], None
        self.longest_round = self.errors = self.events = 0
        self.has_begun_change = False
        self.forget_connections()
        self.choose_nodes()

    def choose_nodes(self):
        self.node = next(
            node
            for node in self.cluster.running()
            if node is not self.peer and node.has_replica(GROUP)
        )

    def begin_change(self):
        pass

    def has_changed(self):
        return True

    def heal(self):
        """Ends the fault, if there is one."""

    def kept_roles(self):
        """The balancer may move a leader at any time. Such a test does not count."""
        assert self.last_term, "the test has used neither rounds() nor changing()"
        return self.last_term == self.first_term

    def prove(self):
        """Fails unless the situation has held during the test."""
        assert len(self.cluster.running()) == self.count

    def reset(self):
        """Undoes the change."""


class Secured(Situation):
    """The tests of access control add this to each situation."""

    token = ROOT

    def __init__(self, directory):
        super().__init__(directory)
        self.settings = {**self.settings, **secured(directory)}


class LosesPower(Situation):
    """The test of lost writes adds this. Each node has its own disk."""

    def make_cluster(self, **options):
        if os.geteuid() != 0:
            pytest.skip("unsupported here: only root can cut the power of a disk")
        self.disks = {}
        for number in range(1, self.count + 1):
            self.disks[number] = Disk(self.directory / f"disk{number}", "ext4")
            self.resources.callback(self.disks[number].image.unlink)
            self.resources.callback(self.disks[number].unmount)
        data = {number: disk.path / "data" for number, disk in self.disks.items()}
        return super().make_cluster(data=data, **options)

    @contextlib.contextmanager
    def after_a_crash(self):
        cut_power({node: self.disks[node.number] for node in self.cluster.nodes.values()})
        self.events += 1
        self.start_nodes(self.cluster)
        self.wait_ready()
        yield self.node


# ---- the role of the client's node --------------------------------------------------------------


class Leads(Situation):
    name = "leader"

    def choose_nodes(self):
        super().choose_nodes()
        self.node, self.peer = self.peer, self.node


class ThreeReplicas(Situation):
    """The cluster has more nodes than replicas, and the client's node is one without."""

    def __init__(self, directory):
        super().__init__(directory)
        self.count = max(self.count, 4)
        self.settings = {**self.settings, "cluster.replication": 3}

    def choose_nodes(self):
        self.node = wait_until(
            lambda: next(
                (node for node in self.cluster.running() if not node.has_replica(GROUP)), None
            )
        )

    def is_voter(self):
        return self.node.number in self.group()["voters"]

    def set_replication(self, count):
        self.call(self.peer, "POST /cluster/replication", replicas=count)


class HasNoReplica(ThreeReplicas):
    name = "no replica"

    def prove(self):
        super().prove()
        assert not self.node.has_replica(GROUP)


class ReceivesReplica(ThreeReplicas):
    name = "arriving"

    def start(self):
        super().start()
        client = self.redis(self.leader())
        client.execute_command("KV.USE", "default")
        for number in range(30):  # so that the copy takes a while
            client.set(f"ballast{number}", os.urandom(1 << 20))

    def begin_change(self):
        assert not self.node.has_replica(GROUP)
        self.set_replication(5)

    def has_changed(self):
        return self.is_voter()

    def reset(self):
        super().reset()
        self.set_replication(3)
        wait_until(lambda: not self.node.has_replica(GROUP))


class LosesReplica(ThreeReplicas):
    name = "leaving"

    def choose_nodes(self):
        super().choose_nodes()
        self.set_replication(5)
        wait_until(self.is_voter)

    def begin_change(self):
        assert self.node.has_replica(GROUP)
        self.set_replication(3)

    def has_changed(self):
        is_spared = len(self.group()["voters"]) == 3 and self.is_voter()
        return is_spared or not self.node.has_replica(GROUP)

    def kept_roles(self):
        """With several groups, another node may lose its replica instead."""
        return super().kept_roles() and not self.is_voter()


# ---- faults -------------------------------------------------------------------------------------


class Fault(Situation):
    """The client must get the right result, or an error. It must not wait for ever."""

    is_active = False

    def choose_nodes(self):
        super().choose_nodes()
        self.faulty_node = self.node

    def begin_change(self):
        self.may_refuse = self.is_active = True
        self.begin_fault()

    def begin_fault(self):
        raise NotImplementedError

    def end_fault(self):
        """Also proves that the fault has taken effect."""
        raise NotImplementedError

    def heal(self):
        if self.is_active:
            self.is_active = False
            self.end_fault()
            self.wait_ready()

    def prove(self):
        assert self.may_refuse, "the fault has not begun"
        self.heal()
        super().prove()

    def reset(self):
        super().reset()
        self.may_refuse = False


class LosesLeader(Fault):
    def choose_nodes(self):
        super().choose_nodes()
        self.faulty_node, self.peer = self.peer, self.node
        self.node = self.other_node()

    def begin_change(self):
        self.has_hit_leader = self.group()["leader"] == self.faulty_node.number
        super().begin_change()

    def has_changed(self):
        return self.group()["leader"] not in (0, None, self.faulty_node.number)

    def kept_roles(self):
        return self.has_hit_leader


class Failover(LosesLeader):
    """The leader is killed while requests are in flight. The client is at a follower."""

    name = "failover"

    def begin_fault(self):
        self.killer = threading.Timer(random.uniform(0, 0.003), self.faulty_node.kill)
        self.killer.start()

    def end_fault(self):
        self.killer.join()
        if not self.faulty_node.running:
            self.faulty_node.start()


class IsCutOff(Fault):
    name = "cut off"
    network = None

    def make_cluster(self, **options):
        self.network = self.resources.enter_context(Network(self.count))
        return super().make_cluster(network=self.network, **options)

    def backing(self):
        return {}  # a keyspace, because the nodes' networks have no Redis server

    def saved_value(self, node, key):
        answer = self.http(node).get(f"/v1/kv/{key}?keyspace={self.region}.saved")
        return answer.body if answer.ok else None

    def is_cut_off(self, node):
        return node is self.faulty_node

    def begin_fault(self):
        self.network.isolate(self.faulty_node.number)

    def end_fault(self):
        wait_until(lambda: not self.faulty_node.ready())
        self.network.heal()

    @contextlib.contextmanager
    def separating(self, leader):
        yield self.peer
        self.heal()


class LeaderIsCutOff(LosesLeader, IsCutOff):
    name = "leader cut off"

    def choose_nodes(self):
        super().choose_nodes()
        self.node = self.faulty_node


class DiskHangs(Fault):
    """The client's node is a follower that can no longer append to its log."""

    name = "hung disk"

    def make_cluster(self, **options):
        cluster, shim = super().make_cluster(**options), build(self.directory)
        self.machines = {node: Machine(node, shim) for node in cluster.nodes.values()}
        return cluster

    def begin_fault(self):
        if "engine=uring" not in self.faulty_node.log_text():
            pytest.skip("unsupported here: without io_uring, a node hangs with its disk")
        machine, client = self.machines[self.faulty_node], self.redis(self.peer)
        # A node waits for the syncs of a very fast disk in its event loop, and would hang with
        # them, which the guarantees name as an exception. It stops doing so after a slow sync.
        machine.make_syncs_take(0.05)
        for number in range(10):
            client.set("ballast", number)
            time.sleep(0.02)
        machine.make_syncs_take(3_600)
        for number in range(400):  # more entries than the leader sends without an acknowledgement
            client.set("ballast", number)
        assert self.faulty_node.status(10), "the node hangs with its disk"

    def end_fault(self):
        wait_until(lambda: "has not completed a write" in self.faulty_node.status(30)["ready_why"])
        self.machines[self.faulty_node].make_syncs_take(0)
        self.faulty_node.kill()
        self.faulty_node.start()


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
        node = self.cluster.running()[0]
        leader = wait_until(lambda: node.status(30)["groups"][GROUP]["leader"])
        return self.cluster.nodes[leader % 1000]

    def choose_nodes(self):
        self.node = next(node for node in self.cluster.running() if node is not self.peer)

    def prove(self):
        super().prove()
        assert len(self.node.status(30)["nodes"]) == 2 * self.count


class Restored(Situation):
    """The source of the backup had higher terms, and had used the backing of its cache."""

    name = "restored"

    def populate(self, node):
        backup = self.directory / "backup.qb"
        with Cluster(self.directory / "source", 1, self.settings) as source:
            only = source.nodes[1]
            for _ in range(10):
                only.kill()
                self.start_nodes(source)
                source.wait_healthy()
            super().populate(only)
            self.call(only, "PUT /v1/kv/source", value="backup")
            self.redis(only).execute_command("CACHE.PUT", self.region, "key", "old")
            wait_until(lambda: self.saved_value(only, "key") == b"old")
            self.run(only, "backup", backup)
        self.run(node, "restore", backup)

    def prove(self):
        super().prove()
        assert self.http(self.peer).get("/v1/kv/source").ok


class Upgrading(Situation):
    """Only the client's node runs this release. QUORATE_OLD_BINARY has the previous one."""

    name = "upgrading"

    def make_cluster(self, **options):
        if "QUORATE_OLD_BINARY" not in os.environ:
            pytest.skip("unsupported here: QUORATE_OLD_BINARY is not set")
        cluster = super().make_cluster(**options)
        for node in cluster.nodes.values():
            node.binary = os.environ["QUORATE_OLD_BINARY"]
        return cluster

    def start(self):
        super().start()
        self.peer = self.leader()
        # By then, the leader is the one that the balancer prefers.
        wait_until(lambda: self.leader().status(30)["groups"][GROUP]["leader_uptime_seconds"] > 4)
        self.node = self.cluster.followers(GROUP)[0]
        self.node.stop()
        self.node.binary = BINARY
        self.node.start()
        self.wait_ready()

    def arrange(self):
        while self.leader() is self.node:
            self.transfer_leaderships()
        super().arrange()

    def choose_nodes(self):
        pass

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
    """Queues have partitions too."""

    name = "partitions"
    keyspace_options = {"partitions": 4}
    settings = {**Situation.settings, "cluster.groups": 4}

    def new_queue(self):
        name = self.new_name()
        self.call(self.peer, f"PUT /v1/queues/{name}", partitions=4)
        return name


class Recreated(KeyspaceKind):
    """The keyspace was used and dropped before. So were the queue, the lock and the run that belong
    to each new name."""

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
        name = super().new_name()
        node = self.peer if self.may_refuse else self.node
        self.call(node, f"POST /v1/queues/{name}/produce", messages=[{"body": "old", "id": "0"}])
        self.call(node, f"DELETE /v1/queues/{name}/messages")
        self.call(node, f"DELETE /v1/queues/{name}")
        self.call(node, f"POST /v1/locks/{name}/acquire", owner=name)
        self.call(node, f"POST /v1/locks/{name}/release", owner=name)
        self.call(node, "PUT /v1/runs/run", pool=name)
        self.call(node, "POST /v1/runs/run/cancel", pool=name)
        self.call(node, f"DELETE /v1/runs/run?pool={name}")
        return name


class Spilled(KeyspaceKind):
    """Every node moves every value out of memory immediately."""

    name = "spilled"

    def __init__(self, directory):
        super().__init__(directory)
        self.settings = {**self.settings, **SPILL_EVERYTHING}

    def rounds(self, count=10):
        for number in super().rounds(count):
            with self.allowing_errors():
                self.fill_block()
            yield number

    def fill_block(self):
        """The latest values reach their file only when their block is full."""
        self.call(self.peer, f"PUT /v1/kv/ballast{next(_numbers)}", value=os.urandom(2_048).hex())

    def prove(self):
        super().prove()
        wait_until(lambda: self.fill_block() or spilled_bytes(self.leader()) > 0)


ROLES = Leads, HasNoReplica, LosesReplica, ReceivesReplica, IsCutOff
FAULTS = Failover, LeaderIsCutOff, DiskHangs
SHAPES = FiveNodes, SeveralProcesses, Restored, Upgrading
KEYSPACES = Volatile, LocalReads, Partitioned, Recreated, Spilled
SITUATIONS = Situation, *ROLES, *FAULTS, *SHAPES, *KEYSPACES


def combine(*kinds):
    names = [kind.name for kind in kinds if "name" in vars(kind)]
    return type("Combination", kinds, {"name": " + ".join(names)})


def draw_combination():
    """QUORATE_SITUATION names the combination instead. The other shapes choose the client's node
    themselves."""
    if names := os.environ.get("QUORATE_SITUATION"):
        return combine(*(kind for kind in SITUATIONS if kind.name in names.split(" + ")))
    return combine(*map(random.SystemRandom().choice, (ROLES, (FiveNodes, Restored), KEYSPACES)))
