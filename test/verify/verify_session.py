# SPDX-License-Identifier: Apache-2.0
"""One session of ./dev verify: a new cluster under load gets one fault after the other, and then
Porcupine judges what the clients saw.

verify.py starts this program in new mount and process namespaces, if it may. However the program
ends, the kernel then removes its processes, mounts, loop devices and network namespaces.
"""

import collections
import contextlib
import ctypes
import json
import os
import pathlib
import random
import re
import shutil
import sys
import time

import pytest
import redis

from loop_disk import Disk, cut_power, run
from network import Network
from verify_clients import Clients, judge
from verify_servers import Defect, Quorate, Valkey

# A fault has a method of Session, its share of the rounds, and what it needs from the machine.
Fault = collections.namedtuple("Fault", "method weight needs")
FAULTS = {
    "kill": Fault("kill", 1, None),
    "pause": Fault("pause", 1, None),
    "partition": Fault("partition", 1, "network"),
    "clock jump": Fault("jump_clock", 1, None),
    "wiped disk": Fault("wipe", 1, None),
    "flipped bits": Fault("flip_bits", 4, None),
    "truncated file": Fault("truncate", 3, None),
    "power cut": Fault("cut_under_load", 7, "disks"),
    "power cut, aimed at a snapshot": Fault("cut_snapshot", 4, "disks"),
    "power cut, aimed at recovery": Fault("cut_recovery", 3, "disks"),
    "power cut, aimed at a rebuild": Fault("cut_rebuild", 1, "disks"),
}
AIM_WITHIN = 3.0
IO_URING_SETUP = 425


def poll(is_done, within):
    """Polls often enough to observe states that last only milliseconds."""
    deadline = time.monotonic() + within
    while not is_done() and time.monotonic() < deadline:
        time.sleep(0.001)


def last_start(node):
    """Returns what the latest process of a node has logged."""
    with open(node.log, "rb") as log:
        log.seek(node.log_offset)
        return log.read().decode(errors="replace")


def has_file(node, suffix):
    with contextlib.suppress(FileNotFoundError):
        return any(name.endswith(suffix) for name in os.listdir(node.data / "snapshots"))
    return False


def activities(node):
    """Returns what a node was doing when it stopped, according to its files and its log."""
    log = last_start(node)
    found = {
        "writing a snapshot": has_file(node, ".new"),
        "receiving a snapshot": has_file(node, ".part"),
        "recovering its log": " start " in log and " open " not in log,
        "catching up": " open " in log and " ready " not in log,
    }
    return {name for name, is_true in found.items() if is_true}


class Session:
    def __init__(self, plan, system, network, disks):
        self.plan, self.system, self.network, self.disks = plan, system, network, disks
        self.nodes = list(system.nodes.values())
        self.clients = Clients(self.nodes, system.connect, system.workloads)
        self.rounds = []
        self.is_quorate = isinstance(system, Quorate)
        for node in self.nodes:
            node.log_offset = 0

    def run(self):
        """Returns the defect that ended the session early, or None."""
        with self.clients:
            try:
                self.run_rounds()
            except (Defect, AssertionError, redis.RedisError) as error:  # Cluster.wait() asserts
                return str(error)
            finally:
                for node in self.nodes:
                    node.kill()
        return None

    def run_rounds(self):
        deck = [name for name, weight in self.plan["faults"].items() for _ in range(weight)]
        end = time.monotonic() + self.plan["seconds"]
        while time.monotonic() < end:
            if len(self.rounds) % len(deck) == 0:
                random.shuffle(deck)
            self.run_round(deck[len(self.rounds) % len(deck)])
        self.clients.finish(self.plan["timeout"])
        if self.is_quorate:
            self.system.wait_healthy(self.plan["timeout"])  # compares all replicas

    def run_round(self, fault):
        self.clients.round = len(self.rounds)
        self.rounds.append({"fault": fault, "begin": time.time(), "cuts": []})
        # A slow sync widens the time in which a write that was acknowledged too early is at risk.
        for machine in self.system.machines.values():
            machine.make_syncs_take(random.choice([0, 0.001, 0.004]))
        if self.plan["settings"].get("storage.sync") == "never":
            # Otherwise the first cut destroys the cluster, and lost writes cannot be counted.
            run("sync", "--file-system", *(disk.path for disk in self.disks.values()))
        self.wait_for_transactions(3)
        time.sleep(random.uniform(0, 0.2))
        getattr(self, FAULTS[fault].method)()
        self.wait_whole()
        self.clients.read_lists(f"lists:{self.clients.round}")

    def wait_whole(self):
        begin = time.monotonic()
        self.system.wait_whole(self.plan["timeout"])
        self.rounds[-1].setdefault("seconds_to_recover", round(time.monotonic() - begin, 2))

    def wait_for_transactions(self, count):
        goal, deadline = self.clients.transactions + count, time.monotonic() + self.plan["timeout"]
        while self.clients.transactions < goal:
            if time.monotonic() > deadline:
                raise Defect(f"no transaction has succeeded for {self.plan['timeout']} s")
            time.sleep(0.02)

    def victim(self):
        node = self.system.leader() if random.random() < 0.5 else random.choice(self.nodes)
        self.rounds[-1]["node"] = node.number
        return node

    def one_or_all(self):
        return self.nodes if random.random() < 0.6 else [self.victim()]

    def outage(self):
        time.sleep(random.uniform(*self.system.outage_seconds))

    @staticmethod
    def start(nodes):
        for node in nodes:
            node.log_offset = node.log.stat().st_size
            node.start()

    # ---- processes, network and clocks

    def kill(self):
        nodes = self.one_or_all()
        for node in nodes:
            node.kill()
        self.outage()
        self.start(nodes)

    def pause(self):
        node = self.victim()
        node.pause()
        self.outage()
        node.resume()

    def partition(self):
        number = self.victim().number
        others = [node.number for node in self.nodes if node.number != number]
        shape = self.rounds[-1]["shape"] = random.choice(["alone", "alone", "one way", "one link"])
        for other in others[:1] if shape == "one link" else others:
            self.network.drop(number, other)
            if shape != "one way":
                self.network.drop(other, number)
        self.outage()
        self.network.heal()

    def jump_clock(self):
        machine = self.system.machines[self.victim()]
        machine.set_clock_ahead(random.choice([-1, 1]) * random.choice([2, 600, 200_000]))
        self.outage()
        machine.set_clock_ahead(0)

    # ---- damage: always on one node, and the round ends only when that node is repaired

    def wipe(self):
        node = self.victim()
        node.kill()
        shutil.rmtree(node.data)
        self.start([node])
        return node

    def flip_bits(self):
        def change(content, used):
            for bit in random.sample(range(used * 8), random.choice([1, 1, 8])):
                content[bit // 8] ^= 1 << bit % 8

        self.damage(change)

    def truncate(self):
        def change(content, used):
            del content[random.choice([0, random.randrange(used), random.randrange(used)]) :]

        self.damage(change)

    def damage(self, change):
        node = self.victim()
        node.kill()
        known = set(re.findall(r" recovery note=(.*)", last_start(node)))
        path, kind = self.choose_file(node)
        content = bytearray(path.read_bytes())
        change(content, len(content.rstrip(b"\0")) or len(content))
        # If the node is not repaired, these two files show what was done to it.
        shutil.copy(path, node.directory / "before-damage")
        (node.directory / "after-damage").write_bytes(content)
        with open(path, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        record = self.rounds[-1]["damage"] = {"file": path.name, "kind": kind, "outcome": "defect"}
        self.start([node])
        poll(lambda: not node.running or " open " in last_start(node), self.plan["timeout"])
        if is_refused := not node.running and node.process.returncode in (1, 3):
            record["why"] = last_start(node).splitlines()[-1]
            shutil.rmtree(node.data)
            self.start([node])
        self.wait_whole()
        # A note about the log is repeated by each start until the segment is freed, and a kill
        # alone may leave a torn write. Neither shows that this damage was found.
        notes = [
            note
            for note in re.findall(r" recovery note=(.*)", last_start(node))
            if "snapshot" in note or (note not in known and "the log ends" not in note)
        ]
        if is_refused:
            record["outcome"] = "refused"
        elif notes or (kind == "identity" and path.read_bytes() != content):
            record["outcome"] = "repaired"
        else:
            record["outcome"] = "unreported"

    @staticmethod
    def choose_file(node):
        def files(*patterns):
            return sorted(
                path
                for pattern in patterns
                for path in node.data.glob(pattern)
                if path.stat().st_size and path.suffix not in (".new", ".part")
            )

        segments = files("wal/segment-*")
        choices = [
            ("newest segment", segments[-1:], 7),
            ("older segment", segments[:-1], 5),
            ("snapshot", files("snapshots/*"), 5),
            ("identity", files("identity*"), 2),
            ("other", files("wal/spare-*", "clock", "version"), 1),
        ]
        kind, paths, _ = random.choices(
            choices, [weight if paths else 0 for _, paths, weight in choices]
        )[0]
        return random.choice(paths), kind

    # ---- power cuts

    def cut(self, nodes):
        """Cuts the power of these nodes together, and mounts what is left on their disks."""
        for node in nodes:
            if not node.running:
                raise Defect(f"node {node.number} has ended with code {node.process.returncode}")
            node.pause()
        during = set().union(*map(activities, nodes)) if self.is_quorate else ()
        cut_power({node: self.disks[node.number] for node in nodes})
        self.rounds[-1]["cuts"].append({"nodes": len(nodes), "during": sorted(during)})

    def restore_power(self, nodes):
        """Sometimes two nodes must serve before the third returns, so that the third disk cannot
        hide the loss of a write that only it has stored."""
        nodes = random.sample(nodes, len(nodes))
        if len(nodes) == 1:
            time.sleep(random.choice([0, self.system.outage_seconds[1] / 2]))
        elif self.plan["serves_with_two"] and random.random() < 0.5:
            self.start([nodes.pop(), nodes.pop()])
            # Each client may still be about to count a transaction from before the cut.
            self.wait_for_transactions(len(self.nodes) + 1)
        self.start(nodes)

    def cut_under_load(self, restores_power=True):
        nodes = self.one_or_all()
        with self.clients.hurry("lists"):
            time.sleep(random.uniform(0.01, 0.04))
        self.cut(nodes)
        if restores_power:
            self.restore_power(nodes)
        return nodes

    def cut_snapshot(self):
        nodes = self.one_or_all()
        with self.clients.hurry("large"):
            poll(lambda: any(has_file(node, ".new") for node in nodes), AIM_WITHIN)
            time.sleep(random.choice([0, random.uniform(0, 0.02)]))
        self.cut(nodes)
        self.restore_power(nodes)

    def cut_recovery(self):
        """The power fails again while the nodes recover from the first cut."""
        nodes = self.cut_under_load(restores_power=False)
        self.start(nodes)
        poll(lambda: " start " in last_start(nodes[-1]), AIM_WITHIN)
        time.sleep(random.uniform(0, random.choice([0.01, 0.03, 0.3])))
        self.cut(nodes)
        self.restore_power(nodes)

    def cut_rebuild(self):
        node = self.wipe()
        poll(lambda: has_file(node, ".part") or " ready " in last_start(node), AIM_WITHIN)
        self.cut([node])
        self.start([node])


def summarize(session):
    histories = session.clients.histories
    verdicts = judge(session.plan["checker"], histories, f"{session.plan['timeout']}s")
    for operation in session.clients.lost():
        record = session.rounds[operation["round"]]
        record["lost"] = record.get("lost", 0) + 1
    counts = collections.defaultdict(collections.Counter)
    for name, operations in histories.items():
        workload = "large" if "large" in name else name.split(":")[0]
        counts[workload].update("answered" if each["end"] else "unknown" for each in operations)
        counts[workload][verdicts[name]] += 1
        received = [each["value"] for each in operations if each["kind"] == "receive"]
        counts[workload]["duplicates"] += len(received) - len(set(received))
    return {
        "workloads": counts,
        "not_passed": {name: each for name, each in verdicts.items() if each != "passed"},
    }


def run_session(plan, directory, memory):
    disks, data = {}, {number: directory / f"data{number}" for number in (1, 2, 3)}
    if plan["filesystem"]:
        disks = {number: Disk(memory / f"disk{number}", plan["filesystem"]) for number in data}
        data = {number: disk.path / "data" for number, disk in disks.items()}
    with Network(3) if plan["network"] else contextlib.nullcontext() as network:
        kind = Valkey if plan["system"] == "valkey" else Quorate
        system = kind(directory, plan["settings"], network, data)
        system.start()
        system.wait_whole(plan["timeout"])
        if kind is Quorate and system.engine() != plan["settings"]["storage.engine"]:
            raise OSError(f"the nodes use the engine {system.engine()}")
        session = Session(plan, system, network, disks)
        result = {"defect": session.run(), "rounds": session.rounds}
    result.update(summarize(session))
    if result["defect"] or result["not_passed"] or any("lost" in each for each in session.rounds):
        (directory / "histories.json").write_text(json.dumps(dict(session.clients.histories)))
        for number in disks:
            shutil.copytree(data[number], directory / f"data{number}")
    return result


def probe(memory):
    """Returns the prerequisites of faults that this machine lacks, each with the reason."""

    def make_network():
        with Network(1):
            pass

    def make_ring():
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.syscall(IO_URING_SETUP, 1, ctypes.create_string_buffer(256)) < 0:
            raise OSError(os.strerror(ctypes.get_errno()))

    attempts = {"uring": make_ring}
    if memory:
        attempts.update(
            network=make_network,
            ext4=lambda: Disk(memory / "a", "ext4").shut_down(),
            xfs=lambda: Disk(memory / "b", "xfs").shut_down(),
        )
    missing = {}
    for name, attempt in attempts.items():
        try:
            attempt()
        except (OSError, pytest.skip.Exception) as error:
            missing[name] = str(error)
    return missing


def main():
    """The argument is a directory with plan.json. The result goes into result.json beside it."""
    directory = pathlib.Path(sys.argv[1])
    plan, memory = json.loads((directory / "plan.json").read_text()), None
    sys.setswitchinterval(0.001)  # the clients must not delay a precisely timed power cut
    random.seed(plan.get("seed"))
    if os.getpid() == 1:
        # The images and the names of network namespaces exist only in this mount namespace.
        run("mount", "-t", "tmpfs", "-o", "size=4g", "verify", "/run")
        memory = pathlib.Path("/run", directory.name)
        memory.mkdir()
    result = run_session(plan, directory, memory) if plan else probe(memory)
    (directory / "result.json").write_text(json.dumps(result))


if __name__ == "__main__":
    main()
