# SPDX-License-Identifier: Apache-2.0
"""Locks, queues and the cache under Locust, with the six operations of system C.

    locust -f examples/bc_locustfile.py --host http://127.0.0.1:8001 \\
        --headless --users 50 --spawn-rate 10 --run-time 30s

The weights are the request counts that C has published. With PAUSE=0, the users never pause.
"""
import os
import random
import uuid

from locust import FastHttpUser, between, task

RESOURCES, QUEUES, KEYS = 100, 10, 100
PAUSE_MAX = float(os.environ.get("PAUSE", 1))  # seconds
# Locust may stop a user that has just acquired a lock, which then stays held until its lease
# expires. Each run has its own names, so that the next one does not wait for that.
RUN = uuid.uuid4().hex[:8]


class Client(FastHttpUser):
    wait_time = between(PAUSE_MAX / 10, PAUSE_MAX)

    def on_start(self):
        self.owner = uuid.uuid4().hex

    @task(433)
    def lock_and_unlock(self):
        claim = {"resource": f"{RUN}-{random.randrange(RESOURCES)}", "client_id": self.owner}
        if self.client.post("/lock", json=claim).status_code == 200:
            self.client.post("/unlock", json=claim)

    @task(422)
    def produce(self):
        self.client.post(f"/queue/produce/queue-{random.randrange(QUEUES)}", data="message",
                         name="/queue/produce")

    @task(119)
    def consume(self):
        self.client.get(f"/queue/consume/queue-{random.randrange(QUEUES)}", name="/queue/consume")

    @task(78)
    def put(self):
        self.client.post("/cache", json={"key": f"key-{random.randrange(KEYS)}",
                                         "value": {"writer": self.owner}})

    @task(747)
    def get(self):
        with self.client.get(f"/cache/key-{random.randrange(KEYS)}", name="/cache",
                             catch_response=True) as response:
            if response.status_code == 404:
                response.success()  # the key has not been written yet
