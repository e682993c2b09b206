# SPDX-License-Identifier: Apache-2.0
"""Tasks and threads make random calls on locks, fences and conditional writes. Tasks are cancelled
and clients closed at random, while the nodes of the cluster are killed and paused."""

import asyncio
import collections
import contextlib
import random
import threading
import time

from locking import nodes_of, quorate
from waiting import wait_until

from quorate import aio  # locking.py sets sys.path  # isort: skip

LOCKS = ["lock/0", "lock/1"]
OPTIONS = {"timeout": 1, "attempt_timeout": 0.5, "lock_lease": 2}


class History:
    """The results that the callers have seen."""

    def __init__(self):
        self._mutex = threading.Lock()
        self._guards = collections.defaultdict(list)
        self.written_tokens = dict.fromkeys(LOCKS, 0)
        self.applied, self.unknown = collections.Counter(), collections.Counter()
        self.events = collections.Counter()

    def add_guard(self, guard):
        with self._mutex:
            holders = [other for other in self._guards[guard.fence[0]] if not other.lost]
            assert not holders or guard.lost, "two holders"
            self._guards[guard.fence[0]] = [*holders, guard]
            self.events["acquired"] += 1

    @contextlib.contextmanager
    def fenced_write(self, lock, token):
        is_stale = self.written_tokens[lock] > token
        with self._mutex:
            self.events["stale write"] += is_stale
        yield
        assert not is_stale, "a former holder has overwritten its successor's value"
        with self._mutex:
            self.written_tokens[lock] = max(self.written_tokens[lock], token)

    @contextlib.contextmanager
    def increment(self, key):
        """Records the outcome of a write that adds 1 to the key."""
        is_applied = is_unknown = False
        try:
            yield
            is_applied = True
        except quorate.UnknownOutcome, asyncio.CancelledError:
            is_unknown = True
            raise
        finally:
            with self._mutex:
                self.applied[key] += is_applied
                self.unknown[key] += is_unknown
                self.events["swapped"] += is_applied

    def check_counters(self, db):
        for key, applied in self.applied.items():
            value = int(item.text) if (item := db.get(key)) else 0
            assert value >= applied, f"{key} has lost an update"
            assert value <= applied + self.unknown[key], f"{key} has a write that has failed"


class RandomTask:
    def __init__(self, db, history, seed):
        self.db, self.history, self.random = db, history, random.Random(seed)
        self.former_fence = None

    async def run(self, stop):
        calls = [self.use_lock, self.use_lock, self.compare_and_swap, self.write_with_former_fence]
        while not stop.is_set():
            call = asyncio.create_task(self.random.choice(calls)())
            if self.random.random() < 0.3:
                await asyncio.sleep(self.random.random() / 50)
                while call.cancel():  # as anyio does, also during the cleanup
                    await asyncio.sleep(0)
            with contextlib.suppress(quorate.Error, asyncio.CancelledError):
                await call
            self.history.events["cancelled"] += call.cancelled()

    async def use_lock(self):
        async with self.db.lock(self.random.choice(LOCKS), wait=self.random.random() / 5) as guard:
            self.history.add_guard(guard)
            self.former_fence = guard.fence
            await self.write_with_former_fence()

    async def write_with_former_fence(self):
        if self.former_fence is not None:
            with self.history.fenced_write(*self.former_fence[:2]):
                await self.db.put(self.former_fence[0], "value", fence=self.former_fence)

    async def compare_and_swap(self):
        """The callers move on to a new key together, so they often race to create it."""
        key = f"swap/{self.history.events['swapped'] // 2}"
        item = await self.db.get(key, quorate.Item(key=b"", value=b"0"))
        with self.history.increment(key):
            await self.db.put(key, str(int(item.text) + 1), if_modified=item.modified)


def lock_in_thread(db, history, seed, stop):
    """Closing the client also takes the lock from the other thread that uses it."""
    chosen = random.Random(seed)
    while not stop.is_set():
        with contextlib.suppress(quorate.Error), db.lock(chosen.choice(LOCKS), wait=0.1) as guard:
            history.add_guard(guard)
            if chosen.random() < 0.1:
                db.close()
                assert guard.lost
                history.events["closed"] += 1
            with history.fenced_write(*guard.fence[:2]):
                db.put(guard.fence[0], "value", fence=guard.fence)


def disrupt(cluster, history, count, stop):
    chosen, nodes = random.Random(0), list(cluster.nodes.values())
    for number in range(count):
        time.sleep(chosen.random())
        node = nodes[number % len(nodes)]
        halt, resume = (node.pause, node.resume) if number % 2 else (node.kill, node.start)
        halt()
        time.sleep(chosen.random() * 3)
        resume()
    kinds = ("acquired", "stale write", "swapped", "cancelled", "closed")
    # A leaked lock stops the progress.
    wait_until(lambda: stop.is_set() or all(history.events[kind] >= 5 for kind in kinds))
    stop.set()


def test_locks_fences_and_conditions_hold_while_nodes_are_killed_and_paused(cluster, rounds):
    nodes, history, stop = nodes_of(cluster), History(), threading.Event()

    async def work(blocking, patient):
        async with aio.Client(nodes, **OPTIONS) as db:
            try:
                await asyncio.gather(
                    *(RandomTask(db, history, seed).run(stop) for seed in range(4)),
                    *(
                        asyncio.to_thread(lock_in_thread, blocking, history, seed, stop)
                        for seed in range(2)
                    ),
                    asyncio.to_thread(disrupt, cluster, history, 2 * rounds(3), stop),
                )
            finally:
                stop.set()
            # The clients are still open and renew their leases, so a leaked lock would stay held.
            for name in LOCKS:
                with patient.lock(name, wait=60):
                    pass

    with quorate.Client(nodes, **OPTIONS) as blocking, quorate.Client(nodes, timeout=60) as patient:
        asyncio.run(asyncio.wait_for(work(blocking, patient), 500))
        history.check_counters(patient)
    print(dict(history.events))
