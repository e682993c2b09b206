# SPDX-License-Identifier: Apache-2.0
"""A Locust load that uses locks, queues and the cache through the API of older services.

The mix is the one that those services were measured with: 60 % lock and unlock pairs, 30 % messages
and 10 % cached values. Each user always connects to the same host.

    pip install locust
    locust -f bench/cluster/locust/locustfile.py --headless -u 50 -r 50 -t 30s \\
        --host http://127.0.0.1:8001,http://127.0.0.1:8002,http://127.0.0.1:8003
"""
import itertools
import random

from locust import HttpUser, between, task

NUMBERS = itertools.count()
RESOURCES, QUEUES, KEYS = 100, 10, 100


class Client(HttpUser):
    wait_time = between(0.1, 1)

    def __init__(self, environment):
        hosts = environment.host.split(",")
        self.number = next(NUMBERS)
        self.host = hosts[self.number % len(hosts)]
        super().__init__(environment)

    @task(60)
    def lock_and_unlock(self):
        claim = {"resource": f"resource-{random.randrange(RESOURCES)}",
                 "client_id": f"client-{self.number}"}
        if self.client.post("/lock", json=claim).ok:
            self.client.post("/unlock", json=claim)

    @task(15)
    def produce(self):
        self.client.post(f"/queue/produce/queue-{random.randrange(QUEUES)}", data="message",
                         name="/queue/produce")

    @task(15)
    def consume(self):
        self.client.get(f"/queue/consume/queue-{random.randrange(QUEUES)}", name="/queue/consume")

    @task(5)
    def put(self):
        self.client.post("/cache", json={"key": f"key-{random.randrange(KEYS)}", "value": "value"})

    @task(5)
    def get(self):
        key = f"key-{random.randrange(KEYS)}"
        with self.client.get(f"/cache/{key}", name="/cache/", catch_response=True) as response:
            if response.status_code == 404:
                response.success()  # the key has not been written yet
