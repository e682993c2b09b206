# SPDX-License-Identifier: Apache-2.0
"""Many clients race for the tokens of one rate limit while leaders are killed."""

import threading
import time
import uuid

import pytest

from client import Lost, NotSent

CLIENTS = 64
WITHIN = 120.0  # timeout of a request, generous for a busy machine
# The clients may take a fixed number of tokens around each kill, with a short pause between
# requests, so that they are active when the kill happens. The bucket therefore lasts through all
# kills on a machine of any speed. At the end, the clients race for the remaining tokens.
AROUND_A_KILL = 2_000
PACE = 0.2


def take(client, name, burst, key):
    # At one token per day, the bucket does not refill during the test.
    bucket = {"name": name, "burst": burst, "tokens": 1, "period": "1d"}
    return client.post("/v1/kv:rate_limit", bucket, {"Idempotency-Key": key})


class Race:
    """Limits how many tokens the clients may request, until `free` is set."""

    def __init__(self):
        self.free, self._permits = threading.Event(), threading.Semaphore(0)

    def allow(self, count):
        self._permits.release(count)

    def enter(self):
        self.free.wait(PACE)
        while not self.free.is_set() and not self._permits.acquire(timeout=PACE):
            pass


class Racer(threading.Thread):
    """Takes tokens until the bucket is empty. A request without a response is retried with the same
    idempotency key, so that every token taken is also counted."""

    def __init__(self, cluster, number, limit, race):
        super().__init__()
        self.cluster, self.limit, self.race = cluster, limit, race
        self.number, self.allowed, self.refused, self.error = number, 0, 0, None

    def run(self):
        client = self._connect(0)
        try:
            while not self.refused:
                self.race.enter()
                key, attempt, deadline = uuid.uuid4().hex, 0, time.monotonic() + WITHIN
                while (answer := self._ask(client, key)) is None:
                    attempt += 1
                    assert time.monotonic() < deadline, "no answer"
                    time.sleep(0.05)
                    client.close()
                    client = self._connect(attempt)
                if answer["allowed"]:
                    self.allowed += 1
                else:
                    self.refused += 1
        except Exception as error:  # reported later by the test's own thread
            self.error = repr(error)
        finally:
            client.close()

    def _connect(self, attempt):
        nodes = self.cluster.running() or list(self.cluster.nodes.values())
        return nodes[(self.number + attempt) % len(nodes)].client()

    def _ask(self, client, key):
        try:
            answer = take(client, *self.limit, key)
        except Lost, NotSent:
            return None
        if answer.ok:
            return answer.json()
        assert answer.retry in ("safe", "with_key"), answer
        return None


@pytest.mark.parametrize(
    "kills, burst",
    [
        pytest.param(1, 2_500, id="one_leader_killed"),
        pytest.param(0, 3_000, id="calm", marks=pytest.mark.soak),
        pytest.param(3, 12_000, id="leaders_killed", marks=pytest.mark.soak),
    ],
)
def test_64_racing_clients_get_exactly_the_tokens_in_the_bucket(cluster, kills, burst):
    limit = ("limit-" + uuid.uuid4().hex[:6], burst)
    first = take(cluster.nodes[1].client(30), *limit, uuid.uuid4().hex)
    assert first.ok and first.json()["allowed"], first
    group = int(first.headers["Quorate-Group"])
    race = Race()
    racers = [Racer(cluster, number, limit, race) for number in range(CLIENTS)]
    for racer in racers:
        racer.start()
    try:
        for _ in range(kills):
            race.allow(AROUND_A_KILL)
            taken = sum(r.allowed for r in racers)
            cluster.wait(
                lambda: "" if sum(r.allowed for r in racers) > taken + 100 else "no progress"
            )
            victim = cluster.leader(group)
            victim.kill()
            time.sleep(0.5)
            victim.start()
        assert not any(r.refused for r in racers), "the bucket was empty before the last kill"
    finally:
        race.free.set()
    for racer in racers:
        racer.join(2 * WITHIN)
        assert not racer.is_alive(), "a client hangs"
    assert [r.error for r in racers] == [None] * CLIENTS
    assert sum(r.allowed for r in racers) == burst - 1
    assert all(r.refused == 1 for r in racers)
