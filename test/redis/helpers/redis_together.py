# SPDX-License-Identifier: Apache-2.0
"""Runs applications on one cluster at once while nodes are killed, and then checks their data.

Each application gets only a URL of the load balancer with its own user, and the CA's certificate.
"""

import collections
import contextlib
import math
import time

from redis_failover import FAULT_SECONDS, Producer, drain
from redis_flows import FLOW_WITHIN, FRAMEWORKS, STORES, Program
from redis_servers import BalancedNodes, wait

APPLICATIONS = {
    **STORES,
    **{name: FRAMEWORKS[name] for name in ("sidekiq", "bullmq", "celery", "asynq", "huey")},
}
CACHE, CACHE_BYTES = "django-cache", 1 << 20
ITEMS_PER_SECOND = 2
ITEMS_BETWEEN_KILLS = 3  # at least, for each application

Outcome = collections.namedtuple("Outcome", "acknowledged refused missing complaint")


def declaration(name):
    quota = f'bytes_max = {CACHE_BYTES}\neviction = "allkeys-lru"\n' if name == CACHE else ""
    role = "admin" if name == "spring-session" else "writer"  # it runs CONFIG SET
    return (
        f'[keyspace.{name}]\n{quota}[user.{name}]\npassword = "{name}-password"\n'
        f'keyspace = "{name}"\ngrants = ["{role}"]\n'
    )


class Application(Program):
    def __init__(self, name, command, nodes, directory):
        directory.mkdir()
        # The load must not starve the nodes, which normally have their own machines.
        super().__init__(
            ["nice", *command],
            directory,
            URL=nodes.url(name, f"{name}-password"),
            SSL_CERT_FILE=nodes.authority,
            NODE_EXTRA_CA_CERTS=nodes.authority,
        )
        self.name, self.ports = name, [nodes.port]
        self.client = nodes.connect(name, f"{name}-password")
        if name in FRAMEWORKS:
            self.supervise_worker(self.ports)
        self.producer = Producer(self, self.ports, ITEMS_PER_SECOND)
        self.producer.goal = 1
        self.command = command  # the check runs after the load, and needs no `nice`

    def wait_for(self, count):
        def has_stored():
            assert self.producer.process.poll() is None, f"{self.name} has exited{self.logs()}"
            return len(self.producer.acknowledged) >= count

        wait(has_stored, f"{self.name} makes no progress", FLOW_WITHIN)

    def check(self):
        acknowledged, complaint = self.producer.acknowledged, ""
        if self.name in FRAMEWORKS:
            drain(self, self.client, acknowledged)
        elif self.start("check", self.ports).wait(FLOW_WITHIN) != 0:
            complaint = f"its check has failed{self.logs()}"
        missing = acknowledged - self.runs().keys()
        if self.name == CACHE:
            size = self.client.info("memory")["used_memory_dataset"]
            if not missing or missing == acknowledged or not CACHE_BYTES / 2 < size <= CACHE_BYTES:
                complaint += f"it holds {size} bytes, and has evicted {len(missing)} items"
        elif missing:
            complaint += f"these are missing: {sorted(missing)[:20]}"
        return Outcome(len(acknowledged), self.producer.refused, missing, complaint)


def run(names, directory, kills):
    """Returns the Outcome of each application."""
    commands = {name: APPLICATIONS[name]() for name in names}
    with (
        BalancedNodes(directory, "".join(map(declaration, names))) as nodes,
        contextlib.ExitStack() as stack,
    ):
        running = []
        for name, command in commands.items():
            running.append(stack.enter_context(Application(name, command, nodes, directory / name)))
            running[-1].wait_for(1)
        for each in running:
            each.producer.goal = math.inf
        for number in range(kills):
            victim = nodes.servers[number % len(nodes.servers)]
            victim.kill()
            time.sleep(FAULT_SECONDS)
            victim.start()
            nodes.wait_whole()
            for each, count in [(each, len(each.producer.acknowledged)) for each in running]:
                each.wait_for(count + ITEMS_BETWEEN_KILLS)
        for each in running:
            each.producer.stop()
        # The workers end first. On a busy machine, they would slow down the start of the other
        # applications' checks so much that these exceed their connect timeouts.
        outcomes = {}
        for each in sorted(running, key=lambda each: each.name not in FRAMEWORKS):
            outcomes[each.name] = each.check()
            each.close()
        nodes.wait_whole()
        return outcomes
