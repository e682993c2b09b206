# SPDX-License-Identifier: Apache-2.0
"""Moves three nodes from the previous release to this build and back, many times, under load and
with kills. While the releases are mixed, the nodes lead in turn and execute random Redis commands.
At the end it upgrades them, finalizes the upgrade, and uses the new commands.

The exit code is 1 if an acknowledged write is lost, if replicas have unequal digests, or if the
clients had to pause for too long. docs/reference/upgrades.md explains the procedure.
"""

import argparse
import contextlib
import itertools
import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
import uuid

sys.path += [
    str(pathlib.Path(__file__).resolve().parents[1] / folder)
    for folder in ("support", "redis/helpers", "../clients/python")
]

import redis
from access import ROOT as ROOT_TOKEN, secured
from cluster import BINARY, STOP_WITHIN, Cluster
from endurance_run import run_cli
from locking import nodes_of, quorate
from network import Network
from redis_random import ONE_GROUP, load_families, parsed, random_commands, run_all
from upgrade_aged import AGED_SETTINGS, AgedCluster
from verify_servers import count_unequal

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PAUSE_SECONDS_MAX = 2.0
WRITERS = 3
# With small logs, each release also has to read the snapshots of the other.
SETTINGS = {"storage.snapshot_log_bytes": "1MiB", "storage.segment_bytes": "1MiB"}
# An election would lose unsaved values.
STEADY = {"consensus.election_timeout_min": "2s", "consensus.election_timeout_max": "3s"}
SCRIPT = "redis.call('zadd', KEYS[1], ARGV[1], ARGV[1]); return redis.call('incr', KEYS[2])"
RANDOM_KEYSPACE = "random"  # keeps the random commands away from the keys that have a ledger
DATABASE_COUNT = 16
FINALIZE = "quorate cluster upgrade finalize"
# The Redis commands that this build's format level adds. Each has the commands that prepare its key
# `k`, and its reply: {"DELEX k IFEQ v": ("SET k v", 1)}.
NEW_COMMANDS = {"INCREX k": ("SET k 1", [2, 1])}


def build_previous_release(*targets):
    """Builds the commit that the file `baseline` names, and returns the path of its server."""
    commit = (HERE / "baseline").read_text().strip()
    tree = ROOT / "build/baseline" / commit
    if not (tree / "dev").exists():
        tree.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(
            ["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=True
        ).stdout
        subprocess.run(["tar", "-x"], input=archive, cwd=tree, check=True)
    # Release 0.4.0 lacks this flag; cmake/compiler.cmake explains it.
    environment = {**os.environ, "LDFLAGS": "-fno-link-libatomic"}
    for target in targets:
        subprocess.run(["./dev", "build", target], cwd=tree, env=environment, check=True)
    return tree / "build/release/quorate"


def find_old_server(options):
    if options.old:
        return options.old.resolve()
    if options.aged:
        return build_previous_release("release", "stream")
    return build_previous_release("release")


def connect(node):
    return redis.Redis(
        port=node.resp, password=node.token, socket_timeout=30, retry=None, decode_responses=True
    )


def run_at(node, commands):
    login = [[b"AUTH", node.token.encode()]] if node.token else []
    return run_all(node.resp, login + commands)[len(login) :]


def try_new_commands(node):
    def last_reply(lines):
        return parsed(run_at(node, [line.encode().split() for line in lines.split(";")])[-1])

    return [last_reply(f"DEL k; {setup}; {line}") for line, (setup, _) in NEW_COMMANDS.items()]


def in_random_context(words):
    """Returns commands that execute `words` alone, in a transaction or in a script. After ONCE,
    every replica stores the reply, which is then a part of its digest."""
    once = [b"ONCE", uuid.uuid4().hex.encode()]
    return random.choice(
        (
            [once + words],
            [[b"MULTI"], words, [b"DEL", b"missing"], [b"EXEC"]],
            [once + [b"EVAL", b"return redis.call(unpack(ARGV))", b"0", *words]],
        )
    )


def reply_within(replies):
    """Returns the reply to the random command, given all replies to its context."""
    if len(replies) == 1:
        return replies[0]
    _, queued, _, executed = replies
    return queued if queued.startswith(b"-") else executed.removeprefix(b"*2\r\n")


def run_random_commands(node, keyspace="default"):
    """Sends the commands and transactions in one pipeline, and returns one reply per command. The
    families use the same keys for different types, so they are spread over the databases."""
    pipeline, spans = [[b"KV.USE", keyspace.encode()]], []
    for number, family in enumerate(load_families()[0]):
        pipeline.append([b"SELECT", b"%d" % (number % DATABASE_COUNT)])
        for context in map(in_random_context, random_commands(random, 12, family)):
            spans.append(slice(len(pipeline), len(pipeline) + len(context)))
            pipeline += context
    replies = run_at(node, pipeline)
    assert replies[0] == b"+OK\r\n", replies[0]
    return [reply_within(replies[span]) for span in spans]


def errors_among(replies):
    errors = [reply for reply in replies if reply.startswith(b"-")]
    assert len(errors) < len(replies) / 2, f"most commands have failed: {errors[:3]}"
    return errors


def transfer_leaderships(cluster, heir):
    def look():
        others = [row["id"] for row in heir.status(30)["groups"] if row.get("role") != "leader"]
        with contextlib.closing(heir.client(30)) as client:
            for group in others:
                client.post("/cluster/transfer", {"group": group, "to": heir.number})
        return f"node {heir.number} does not lead the groups {others}" if others else ""

    cluster.wait(look)


def compare_releases(binaries, rounds):
    """Fails if the replicas of a new cluster differ after random commands, with or without a
    shortage of memory. The nodes lead in turn."""
    with Cluster(tempfile.mkdtemp(prefix="quorate-upgrade-"), settings=ONE_GROUP) as cluster:
        nodes, replies = list(cluster.nodes.values()), {"1gb": [], "1": []}
        for node, binary in zip(nodes, binaries):
            node.binary = str(binary)
        cluster.start()
        with connect(nodes[0]) as client:
            for turn, limit in itertools.product(range(rounds), ("1gb", "1gb", "1")):
                transfer_leaderships(cluster, nodes[turn % len(nodes)])
                client.config_set("maxmemory", limit)
                for node in nodes:
                    replies[limit] += run_random_commands(node)
                cluster.wait_healthy()
                assert not any(map(count_unequal, nodes)), "the replicas have unequal digests"
        errors = errors_among(replies["1gb"])
        assert any(reply.startswith(b"-OOM") for reply in replies["1"])
        print(
            f"both releases agree on {len(replies['1gb'])} commands, of which {len(errors)} "
            f"failed, and on {len(replies['1'])} more without memory"
        )


class Writer(threading.Thread):
    """Adds the numbers 0, 1, 2, ... to keys of every type, through any node that responds."""

    def __init__(self, number, nodes):
        super().__init__(daemon=True)
        self.nodes, self.tag = nodes, f"{{{number}}}"
        self.acknowledged = []
        self.errors = []
        self.longest_pause = 0.0
        self.must_stop = False

    def write(self, client, number):
        batch = client.pipeline(transaction=number % 2 == 0)
        batch.set(f"{self.tag}string{number % 1000}", "v" * 300, px=500)
        batch.hset(self.tag + "hash", number, number).sadd(self.tag + "set", number)
        batch.rpush(self.tag + "list", number).xadd(self.tag + "stream", {"n": number})
        batch.execute()
        self.use_consumer_group(client, number)
        client.eval(SCRIPT, 2, self.tag + "zset", self.tag + "count", number)

    def use_consumer_group(self, client, number):
        """Only the digests judge these commands, so some may fail."""
        key, batch = self.tag + "group", client.pipeline(transaction=False)
        old, consumer = max(number - random.randrange(8), 1), f"c{random.randrange(4)}"
        for command in (
            f"XGROUP CREATE {key} g 0 MKSTREAM",
            f"XADD {key} MAXLEN 9 {number} f v",
            *random.sample(
                [
                    f"XREADGROUP GROUP g {consumer} COUNT 2 STREAMS {key} >",
                    f"XCLAIM {key} g {consumer} 0 {old}",
                    f"XACK {key} g {old}",
                    f"XAUTOCLAIM {key} g {consumer} 0 0",
                    f"XDEL {key} {old}",
                    f"XSETID {key} {old}",
                    f"XGROUP DELCONSUMER {key} g {consumer}",
                ],
                3,
            ),
        ):
            batch.execute_command(*command.split())
        batch.execute(raise_on_error=False)

    def run(self):
        client, number, last = connect(random.choice(self.nodes)), 0, time.monotonic()
        while not self.must_stop:
            number += 1
            try:
                self.write(client, number)
                self.acknowledged.append(str(number))
            except redis.RedisError as error:
                if not isinstance(error, (redis.ConnectionError, redis.TimeoutError)):
                    self.errors.append(str(error))
                client.close()
                client = connect(random.choice(self.nodes))
            self.longest_pause = max(self.longest_pause, time.monotonic() - last)
            if self.acknowledged[-1:] == [str(number)]:
                last = time.monotonic()
            time.sleep(0.01)

    def count_lost(self, client):
        entries, first = [], "-"
        while page := client.xrange(self.tag + "stream", first, count=10_000):
            entries += [fields["n"] for _, fields in page]
            first = "(" + page[-1][0]
        stored = [
            entries,
            client.hkeys(self.tag + "hash"),
            client.smembers(self.tag + "set"),
            client.lrange(self.tag + "list", 0, -1),
            client.zrange(self.tag + "zset", 0, -1),
        ]
        return sum(len(set(self.acknowledged) - set(numbers)) for numbers in stored)


def check_graceful_upgrade_of_write_back(old):
    values = {b"key%d" % number: b"%d" % number for number in range(200)}
    with Cluster(tempfile.mkdtemp(prefix="quorate-upgrade-"), settings=STEADY) as cluster:
        upgrades = Upgrades(cluster, old, BINARY)
        with quorate.Cache("drafts", nodes_of(cluster), timeout=30) as cache:
            cache.configure(write_back=3600)
            cluster.wait_settled()
            cache.put_many(values)
            for node in upgrades.nodes:
                upgrades.restart(node, upgrades.new, kills=False)
            assert cache.get_many(values) == values, "unsaved values are lost"
    print("a graceful upgrade has kept the unsaved values of a write-back region", flush=True)


def switch_release(cluster, binary):
    for node in cluster.nodes.values():
        assert node.stop() == 0
        node.binary = str(binary)
        node.start()
        cluster.wait_healthy()


def check_upgrade_on_a_trusted_network(old):
    """The Raft ports are beyond loopback. Both releases start with the variable that allows this,
    which Node.start() sets in a network namespace."""
    if os.geteuid() != 0:
        print("skipped the upgrade on a trusted network: only root can make network namespaces")
        return
    directory = tempfile.mkdtemp(prefix="quorate-upgrade-")
    with Network(3) as network, Cluster(directory, network=network) as cluster:
        first = cluster.nodes[1]
        first.environment["QUORATE_ACCESS_TRUST_NETWORK"] = "false"
        first.start()
        assert first.process.wait(STOP_WITHIN) == 2 and "trust_network" in first.log_text()
        first.environment.clear()
        for node in cluster.nodes.values():
            node.binary = str(old)
        cluster.start()
        with contextlib.closing(first.client(30)) as client:
            assert client.insist("PUT", "/v1/kv/a", b"kept").ok
        for binary in BINARY, old:
            switch_release(cluster, binary)
            with contextlib.closing(first.client(30)) as client:
                assert client.insist("GET", "/v1/kv/a").body == b"kept"
    print("a cluster on a trusted network has been upgraded and rolled back", flush=True)


def check_denial_of_scripts(old):
    """A reader of the old release keeps its scripts, and a denial must wait for `finalize`."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix="quorate-upgrade-"))
    with Cluster(directory, count=1, settings=secured(directory)) as cluster:
        node = cluster.nodes[1]
        node.binary, node.token = str(old), ROOT_TOKEN

        def run_as(user, password, line):
            words = [[b"AUTH", user.encode(), password.encode()], line.encode().split()]
            return run_all(node.resp, words)[-1]

        def add_reader(name):
            return run_as("default", ROOT_TOKEN, f"ACL SETUSER {name} on >password ~* +@read")

        cluster.start()
        assert add_reader("earlier") == b"+OK\r\n"
        switch_release(cluster, BINARY)
        assert FINALIZE.encode() in add_reader("later")
        run_cli(*FINALIZE.split()[1:], "--node", f"127.0.0.1:{node.http}", "--token", ROOT_TOKEN)
        cluster.wait(lambda: "" if add_reader("later") == b"+OK\r\n" else "the denial is refused")
        assert run_as("earlier", "password", "EVAL return(1) 0") == b":1\r\n"
        assert run_as("later", "password", "EVAL return(1) 0").startswith(b"-NOPERM")
        assert b"+@read +@scripting" in run_as("default", ROOT_TOKEN, "ACL GETUSER earlier")
    print("scripts can be denied only after the upgrade, and older users keep them", flush=True)


class Upgrades:
    def __init__(self, cluster, old, new):
        self.cluster, self.old, self.new = cluster, str(old), str(new)
        self.nodes = list(cluster.nodes.values())
        self.unequal = self.kills = self.lost = self.random_commands = 0
        self.waiting_at = lambda _: contextlib.nullcontext()
        for node in self.nodes:
            node.binary = self.old
        cluster.start()
        run_cli(
            "keyspace",
            "create",
            RANDOM_KEYSPACE,
            "--node",
            f"127.0.0.1:{self.nodes[0].http}",
            binary=self.old,
        )
        self.writers = [Writer(number, self.nodes) for number in range(WRITERS)]

    def wait_until_all_may_stop(self):
        """The guide tells the operator to wait for this, at a node of either release."""
        self.cluster.wait(
            lambda: [
                f"node {asked.number} says of node {each['id']}: {each['may_stop_why']}"
                for asked in self.nodes
                for each in asked.status(30)["nodes"]
                if not each["may_stop"]
            ]
        )

    def restart(self, node, binary, kills):
        self.wait_until_all_may_stop()
        self.unequal += count_unequal(node)
        with self.waiting_at([other for other in self.nodes if other is not node]):
            node.process.send_signal(signal.SIGKILL if kills else signal.SIGTERM)
            node.process.wait(STOP_WITHIN)
            self.kills += kills
            node.binary = binary
            node.start()
            self.cluster.wait_caught_up()

    def roll(self, binary):
        """Replaces one node after the other. In between, a node is killed and keeps its release."""
        for node in random.sample(self.nodes, len(self.nodes)):
            self.restart(node, binary, kills=random.random() < 0.5)
            self.check_new_commands_are_refused()
            if any(other.binary != binary for other in self.nodes):
                self.lead_in_turn()
            if random.random() < 0.3:
                victim = random.choice(self.nodes)
                self.restart(victim, victim.binary, kills=True)

    def lead_in_turn(self):
        """Under each leader, clients wait at all nodes, and all nodes get random commands."""
        for leader in self.nodes:
            with self.waiting_at(self.nodes):
                transfer_leaderships(self.cluster, leader)
                for node in self.nodes:
                    replies = run_random_commands(node, RANDOM_KEYSPACE)
                    self.random_commands += len(replies) - len(errors_among(replies))

    def finalize(self):
        return subprocess.run(
            [self.new, *FINALIZE.split()[1:], "--node", f"127.0.0.1:{self.nodes[0].http}"],
            text=True,
            check=False,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def check_new_commands_are_refused(self):
        """An old node lets a new option into the log, where the new replicas must refuse it too."""
        for node in self.nodes:
            for reply in map(str, try_new_commands(node)):
                assert reply.startswith("-ERR"), reply
                assert (FINALIZE in reply) == (node.binary == self.new), reply

    def upgrade_for_good(self):
        first, last = self.nodes[0], self.nodes[-1]
        old_level = first.status(30)["format_level"]
        self.restart(first, self.new, kills=False)
        is_newer = first.status(30)["nodes"][0]["format_level"] > old_level
        assert is_newer, "this build has the format level of the old release"
        assert first.status(30)["upgrade"] == "in_progress"
        assert "runs an older release" in self.finalize().stdout
        self.roll(self.new)
        self.cluster.wait(lambda: "" if first.status(30)["upgrade"] == "ready" else "not ready")
        with self.waiting_at(self.nodes):
            assert (done := self.finalize()).returncode == 0, done.stdout
            self.cluster.wait(
                lambda: (
                    any(node.status(30)["format_level"] == old_level for node in self.nodes)
                    and "the old level is active"
                )
            )
        for node in self.nodes:
            replies = try_new_commands(node)
            assert replies == [reply for _, reply in NEW_COMMANDS.values()], replies
        self.check_refused_downgrade(last)

    def check_refused_downgrade(self, node):
        def files():
            """Every start removes the spill files, whose bodies are in the log or a snapshot."""
            return {
                path: path.read_bytes()
                for path in node.data.rglob("*")
                if path.is_file() and path.name != "crashes" and path.parent.name != "spill"
            }

        self.unequal += count_unequal(node)
        node.stop()
        before = files()
        node.binary = self.old
        node.start()
        assert node.process.wait(STOP_WITHIN) == 3 and "has been upgraded" in node.log_text()
        assert files() == before, "the old release has changed the data directory"
        node.binary = self.new
        node.start()
        self.cluster.wait_caught_up()

    def run(self, cycles, aged):
        if aged:
            self.waiting_at = aged.waiters.waiting_at
        for writer in self.writers:
            writer.start()
        for cycle in range(1, cycles + 1):
            for binary in self.new, self.old:
                self.roll(binary)
                if aged:
                    aged.check_after_roll()
            print(f"cycle {cycle} of {cycles}: {self.summary()}", flush=True)
        self.upgrade_for_good()
        for writer in self.writers:
            writer.must_stop = True
            writer.join()
        if aged:
            aged.check_after_finalize(self.new)
        self.cluster.wait_healthy()  # fails if the digests of the replicas differ
        for node in self.nodes:
            self.unequal += count_unequal(node)
        with connect(self.nodes[0]) as client:
            self.lost = sum(writer.count_lost(client) for writer in self.writers)

    def longest_pause(self):
        return max(writer.longest_pause for writer in self.writers)

    def summary(self):
        return (
            f"{sum(len(writer.acknowledged) for writer in self.writers)} rounds of writes, "
            f"{self.random_commands} random commands, {self.kills} kills, "
            f"{self.unequal} unequal digests, longest pause {self.longest_pause():.2f} s"
        )


def main():
    parser = argparse.ArgumentParser(prog="./dev verify upgrade", description=__doc__)
    parser.add_argument("--cycles", type=int, default=30, help="from old to new and back (30)")
    parser.add_argument("--old", type=pathlib.Path, help="the server of the previous release")
    parser.add_argument(
        "--aged", action="store_true", help="first give the cluster a long history and stream jobs"
    )
    options = parser.parse_args()
    old = find_old_server(options)
    compare_releases((old, BINARY, old), options.cycles)
    compare_releases((BINARY, old, BINARY), options.cycles)
    check_graceful_upgrade_of_write_back(old)
    check_upgrade_on_a_trusted_network(old)
    check_denial_of_scripts(old)
    directory = pathlib.Path(tempfile.mkdtemp(prefix="quorate-upgrade-"))
    settings = {**AGED_SETTINGS, **secured(directory)} if options.aged else SETTINGS
    with Cluster(directory, settings=settings) as cluster:
        if options.aged:
            os.environ["QUORATE_TOKEN"] = ROOT_TOKEN
            for node in cluster.nodes.values():
                node.token = ROOT_TOKEN
        upgrades = Upgrades(cluster, old, BINARY)
        with AgedCluster(cluster, old) if options.aged else contextlib.nullcontext() as aged:
            upgrades.run(options.cycles, aged)
        errors = [error for writer in upgrades.writers for error in writer.errors]
        cluster.keeps = bool(
            upgrades.lost
            or upgrades.unequal
            or errors
            or upgrades.longest_pause() > PAUSE_SECONDS_MAX
        )
    print(
        f"{'FAILED' if cluster.keeps else 'passed'}: {upgrades.summary()}, "
        f"{upgrades.lost} lost writes, {len(errors)} errors",
        *errors[:3],
        sep="\n  ",
    )
    return 1 if cluster.keeps else 0


if __name__ == "__main__":
    sys.exit(main())
