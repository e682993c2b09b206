# SPDX-License-Identifier: Apache-2.0
"""The Locust test of the Distributed Synchronization System: locks, queues and the cache.

    locust -f examples/locustfile.py --host http://127.0.0.1:8001 \\
        --headless --users 50 --spawn-rate 10 --run-time 30s

The weights are the request counts of that system's report. With PAUSE=0, the users never pause.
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
    wait_time = between(PAUSE_MAX / 2, PAUSE_MAX)

    def on_start(self):
        self.owner = uuid.uuid4().hex

    @task(433)
    def lock_and_unlock(self):
        claim = {"resource": f"{RUN}-{random.randrange(RESOURCES)}", "owner": self.owner}
        response = self.client.post("/lock", json={**claim, "mode": "X"})
        if response.status_code == 200 and response.json()["data"]["status"] == "granted":
            self.client.post("/unlock", json=claim)

    @task(422)
    def produce(self):
        self.client.post(
            "/queue/produce",
            json={
                "queue_name": f"queue-{random.randrange(QUEUES)}",
                "message": {"sender": self.owner},
            },
        )

    @task(119)
    def consume(self):
        self.get_or_miss(f"/queue/consume/queue-{random.randrange(QUEUES)}", "/queue/consume")

    @task(78)
    def put(self):
        self.client.post(
            "/cache", json={"key": f"key-{random.randrange(KEYS)}", "value": {"writer": self.owner}}
        )

    @task(747)
    def get(self):
        self.get_or_miss(f"/cache/key-{random.randrange(KEYS)}", "/cache")

    def get_or_miss(self, path, name):
        with self.client.get(path, name=name, catch_response=True) as response:
            if response.status_code == 404:
                response.success()  # the queue is empty, or the key has not been written yet
