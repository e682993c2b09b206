# SPDX-License-Identifier: Apache-2.0
"""The synchronization system with the MESI cache: its coherence test, and a node failure.

    python3 examples/mesi_walk.py [SECONDS_BETWEEN_STEPS]

The script starts a cluster, and walks one key through the MESI states. With a pause of 3 seconds,
the console shows each step too. Then it kills a node while a lock is held and a queue has messages.
"""

import sys
import time

from local_cluster import NODES, LocalCluster, wait_for
import quorate  # local_cluster has added it to the path

REGION, KEY = "mesi-walk", "key"
MESSAGES = 100
LEGEND = """\
  M  modified: the only copy, which is not saved yet     S  shared: several nodes have a copy
  E  exclusive: the only copy, which is saved            I  invalid: the node has no copy
"""
DIFFERENCE = """
The report gives M to the node that writes. Quorate gives it to the key's leader, which orders all
writes, so that the crash of the writer's node cannot lose the value. The leader saves the value
by itself, and a node has a copy only after a read. So the report's last step takes three here.
"""


class Walk:
    """The key's leader plays the report's first node, so the columns begin with it."""

    def __init__(self, cluster, pause):
        self.pause = pause
        self.caches = {
            node: quorate.Cache(REGION, [cluster.address(node)], timeout=60) for node in NODES
        }
        self.caches[1].configure(write_back=3600)
        self.caches[1].put(KEY, "old")
        leader = next(node for node, state in self.states().items() if state == "M")
        self.order = [leader, *(node for node in NODES if node != leader)]

    def states(self):
        return {
            n.node: "M" if n.modified else "E" if n.exclusive else "S" if n.shared else "I"
            for n in self.caches[1].info().nodes
        }

    def show(self, step, in_report):
        states = self.states()
        print(f"{step:22}", *(f"{states[node]:^7}" for node in self.order), "", in_report)
        time.sleep(self.pause)

    def read(self, node, in_report):
        def has_copy():  # a leader allows copies only after it has logged their lease
            return self.caches[node].get(KEY) and self.states()[node] != "I"

        wait_for("a copy", has_copy)
        self.show(f"node {node} reads", in_report)

    def save(self):
        self.caches[1].configure(write_back=0.01)
        wait_for("the value to be saved", lambda: "M" not in self.states().values())
        self.caches[1].configure(write_back=3600)  # the next write stays modified

    def run(self):
        first, second, third = self.order
        print(f"One key of a write-back cache. Node {first} is its leader.\n{LEGEND}")
        print(f"{'':22}", *(f"node {node} " for node in self.order), " in the report")
        self.save()
        self.read(first, "E I I")
        self.read(second, "S S I")
        self.caches[third].put(KEY, "new")
        self.show(f"node {third} writes", "I I M")
        self.save()
        self.show("the value is saved", "-")
        self.read(second, "-")
        self.read(third, "S S S")
        print(DIFFERENCE)


def survive_a_crash(cluster):
    def acquire(node, client):
        return cluster.call(
            node,
            "/api/lock/acquire",
            {"resource_id": "printer", "client_id": client, "lock_type": "exclusive", "timeout": 0},
        )

    assert acquire(1, "ada")["success"]
    for number in range(MESSAGES):
        cluster.call(1, "/api/queue/enqueue", {"queue_name": "jobs", "message": number})
    cluster.call(1, "/api/cache/put", {"key": "theme", "value": "blue"})
    print(f"Ada has locked the printer, enqueued {MESSAGES} messages, and cached theme=blue.")
    victim = cluster.leader_for("/v1/queues/jobs")
    cluster.kill(f"node {victim}")
    node = next(node for node in NODES if node != victim)
    print(f"Killed node {victim}, the leader of the queue. At node {node}:")

    assert not acquire(node, "bob")["success"]
    [holder] = cluster.call(node, "/api/lock/status/printer")["holders"]
    print(f"  bob does not get the lock, because {holder} still holds it")
    received = []
    while message := cluster.call(node, "/api/queue/dequeue", {"queue_name": "jobs"})["message"]:
        cluster.call(node, "/api/queue/ack", {"message_id": message["message_id"]})
        received.append(message["payload"])
    assert received == list(range(MESSAGES)), received
    print(f"  all {len(received)} messages are delivered, in their order")
    print(f"  the cache has theme={cluster.call(node, '/api/cache/get/theme')['value']}")


if __name__ == "__main__":
    with LocalCluster() as started:
        print(f"It shows the states at http://{started.address(1)}/ui/cache/{REGION}\n")
        Walk(started, pause=float(sys.argv[1]) if len(sys.argv) > 1 else 0).run()
        survive_a_crash(started)
