# SPDX-License-Identifier: Apache-2.0
"""Black-box tests of queues over Redis, HTTP and Python, with killed nodes and paused workers."""

import asyncio
import concurrent.futures
import json
import os
import signal
import subprocess
import sys
import threading
import time

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from locking import PACKAGE, nodes_of, quorate
from waiting import wait_for_blocked_clients

from quorate import _calls, aio  # locking.py sets sys.path


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One cluster, shared by the tests that inject no failures. Each test uses its own names."""
    with Cluster(tmp_path_factory.mktemp("queues") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


def queue_of(cluster, name, **options):
    return quorate.Queue(name, nodes_of(cluster), **{"timeout": 30, **options})


def test_a_stock_redis_client_sends_and_consumes(shared):
    node = next(iter(shared.nodes.values()))
    for client in (
        redis.Redis(port=node.resp, protocol=3),
        redis.RedisCluster(host="127.0.0.1", port=node.resp, protocol=3),
    ):
        with client:
            first = client.execute_command("QUEUE.PRODUCE", "by/redis", "a", "HEADER", "type", "x")
            assert client.execute_command("QUEUE.PRODUCEMANY", "by/redis", "b", "c") == [
                first + 1,
                first + 2,
            ]
            taken = client.execute_command("QUEUE.CONSUME", "by/redis", "COUNT", 10)
            assert [message[b"body"] for message in taken] == [b"a", b"b", b"c"]
            assert taken[0][b"headers"] == {b"type": b"x"}
            receipts = [message[b"receipt"] for message in taken]
            assert client.execute_command("QUEUE.ACK", "by/redis", *receipts) == 3
            with pytest.raises(redis.ResponseError, match="LEASELOST|receipt is stale"):
                client.execute_command("QUEUE.ACK", "by/redis", receipts[0])


@pytest.fixture
def requests(monkeypatch):
    """The last word of the path, and the port, of each request that a Python client sends, except
    for its health checks."""
    sent, request = [], _calls.Settings.request

    def note(settings, call, node):
        if not call.is_probe:
            sent.append((call.path.rpartition("/")[2], node.port))
        return request(settings, call, node)

    monkeypatch.setattr(_calls.Settings, "request", note)
    return sent


@pytest.mark.parametrize("partitions", [1, 3])
def test_a_consume_acknowledges_once_and_then_waits(shared, partitions):
    with queue_of(shared, f"next{partitions}") as jobs:
        jobs.configure(partitions=partitions)
        jobs.produce("first")
        first = jobs.consume(wait=20)
        jobs.produce("second", delay=0.2)
        client = shared.running()[0].client(30)
        path, receipts = f"/v1/queues/next{partitions}/consume", [first[0].receipt]
        body = client.post(path, {"wait": "20s", "ack": receipts}).json()
        assert body["messages"][0]["body"] == "second" and "stale" not in body
        assert client.post(path, {"wait": "1h", "ack": receipts}).json()["stale"] == receipts
        client.close()
        jobs.produce("third", delay=0.2)
        third = jobs.consume(wait=20, ack=first)
        assert third[0].text == "third" and not jobs.consume(ack=third)
        assert jobs.info().acknowledged == 2


def test_threads_share_requests_and_each_gets_its_own_result(shared, requests):
    with queue_of(shared, "threads") as jobs, concurrent.futures.ThreadPoolExecutor(20) as pool:
        bodies = [str(number) for number in range(200)]
        sent = dict(zip(pool.map(jobs.produce, bodies), bodies))
        messages = jobs.consume(1000)
        assert len(sent) == 200 and {each.id: each.text for each in messages} == sent
        list(pool.map(quorate.Message.ack, messages))
        assert len(requests) < 300 and jobs.info().acknowledged == 200
        mixed = [pool.submit(jobs.produce, "x", priority=number) for number in range(20)]
        assert [each.exception() is None for each in mixed] == [True] * 10 + [False] * 10
        assert jobs.info().waiting == 10


def test_a_failed_or_cancelled_call_does_not_affect_its_batch(shared, requests):
    async def outcomes(*started):
        return [type(each) for each in await asyncio.gather(*started, return_exceptions=True)]

    async def work():
        async with aio.Queue("tasks", nodes_of(shared), timeout=30) as jobs:
            sends = [asyncio.create_task(jobs.produce(body)) for body in "abc"]
            await asyncio.sleep(0)
            sends[0].cancel()
            assert await asyncio.gather(*sends[1:]) == [2, 3] and len(requests) == 1
            assert await outcomes(jobs.produce("d"), jobs.produce("x", priority=10)) == [
                int,
                quorate.InvalidArgument,
            ]
            one, two, *_ = [each.receipt for each in await jobs.consume(10)]
            assert await outcomes(jobs.ack(one), jobs.ack(one), jobs.ack(one, two)) == [
                list,
                quorate.LeaseLost,
                list,
            ]
            await jobs.configure(messages_max=3)
            sends = [asyncio.create_task(jobs.produce(body)) for body in "ef"]
            assert await next(asyncio.as_completed(sends)) == 5
            await jobs.purge()
            assert sorted(await asyncio.gather(*sends)) == [5, 6]
            await jobs.purge()
            requests.clear()
            await asyncio.gather(jobs.produce("g", key="1"), jobs.produce("h", id="2"))
            assert [path for path, _ in requests].count("produce") == 2

    asyncio.run(work())


def test_the_python_client_moves_to_the_leader_of_its_queue(shared, requests):
    with queue_of(shared, "led") as jobs:
        jobs.produce("x")
        port = shared.nodes[jobs.partitions()[0].node].http
    nodes = sorted(nodes_of(shared), key=lambda node: node.endswith(f":{port}"))
    with quorate.Queue("led", nodes, timeout=30) as jobs:
        assert any(jobs.produce("x") and requests[-1] == ("produce", port) for _ in range(500))


def test_the_slot_map_of_queues_names_their_leaders(shared):
    """The keyspace has one partition, so its own map has only one leader."""
    subprocess.run(
        [BINARY, "keyspace", "create", "single", "--node", nodes_of(shared)[0]], check=True
    )
    client = redis.Redis(port=shared.running()[0].resp)

    def complaint(jobs, slot):
        ports = [
            leader[1]
            for first, last, leader, *_ in client.execute_command("KV.SLOTS", "QUEUES")
            if first <= slot <= last
        ]
        return None if ports == [shared.nodes[jobs.partitions()[0].node].resp] else str(ports)

    with client:
        client.execute_command("KV.USE", "single")
        assert len(client.execute_command("KV.SLOTS")) == 1
        for name in (f"mapped-{number}" for number in range(10)):
            with queue_of(shared, name) as jobs:
                jobs.produce("x")
                shared.wait(lambda: complaint(jobs, redis.crc.key_slot(name.encode())))
        with pytest.raises(redis.ResponseError, match="syntax error"):
            client.execute_command("KV.SLOTS", "KEYS")


def test_a_blocking_consume_waits_for_its_whole_timeout(shared):
    begun = time.monotonic()
    done = subprocess.run(
        [
            BINARY,
            "queue",
            "consume",
            "by/patience",
            "--wait",
            "6s",
            "--timeout",
            "5s",
            "--node",
            ",".join(nodes_of(shared)),
        ],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert (done.returncode, done.stderr) == (1, "quorate: there is no message\n")
    assert time.monotonic() - begun >= 6


def test_the_python_client_supports_every_queue_operation(shared):
    with queue_of(shared, "by/python") as jobs:
        with pytest.raises(quorate.NotFound):
            jobs.info()
        assert jobs.consume() == []
        assert jobs.produce("ä", key="k", headers={"a": "b"}, priority=3, id="7") == 1
        assert jobs.produce("again", id="7") == 1
        assert jobs.produce_many([b"\xff", {"body": "later", "delay": 600}]) == [2, 3]
        first, second = jobs.consume(9)
        assert (first.text, first.key, first.headers, first.priority) == ("ä", b"k", {"a": "b"}, 3)
        assert second.body == b"\xff"
        first.nack()
        (again,) = jobs.consume(9)
        assert (again.id, again.deliveries) == (first.id, 2)
        with pytest.raises(quorate.LeaseLost):
            first.ack()
        again.extend(60)
        assert jobs.ack(again.receipt, first.receipt) == [first.receipt]
        second.ack()
        assert jobs.info().delayed == 1


def test_the_python_client_splits_a_queue_and_sees_its_partitions(shared):
    with queue_of(shared, "by/partitions") as jobs:
        assert jobs.configure(partitions=2, lease=60)
        assert not jobs.configure(paused=False)
        with pytest.raises(quorate.PreconditionFailed):
            jobs.configure(partitions=3)
        with pytest.raises(TypeError):
            jobs.configure(parts=3)
        jobs.produce_many([{"body": str(key), "key": str(key)} for key in range(20)])
        parts = jobs.partitions()
        assert len({part.group for part in parts}) == 2
        assert [part.waiting > 0 for part in parts] == [True, True]
        assert jobs.info().settings.lease == 60
        taken = []
        while messages := jobs.consume(50):
            taken += [message.text for message in messages]
            jobs.ack(*(message.receipt for message in messages))
        assert sorted(map(int, taken)) == list(range(20))


def test_a_consumer_waiting_at_any_node_gets_a_message_at_once(shared, timed):
    for number, node in enumerate(shared.nodes.values()):
        got = []

        def consume():
            with quorate.Queue("waited", [f"127.0.0.1:{node.http}"], timeout=30) as queue:
                got.extend(queue.consume(wait=60))

        waiter = threading.Thread(target=consume)
        waiter.start()
        wait_for_blocked_clients([node], 1)
        with queue_of(shared, "waited") as queue:
            sent = time.monotonic()
            queue.produce(str(number))
        waiter.join(60)
        assert [message.text for message in got] == [str(number)]
        assert time.monotonic() - sent < (10 if timed else 50), "it was not notified"
        got[0].queue.close()


def test_the_command_line_works_as_its_help_says(shared):
    def run(*words, **options):
        command = [BINARY, "queue", *words, "--node", ",".join(nodes_of(shared))]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, **options)

    assert run("produce", "cli", "resize 4711").stdout == "sent 1\n"
    assert run("produce", "cli", "--lines", "--key", "k", input="a\nb\n").stdout == "sent 2\n"
    receipt, body = run("consume", "cli", "--wait", "5s").stdout.rstrip("\n").split("\t")
    assert body == "resize 4711"
    assert run("ack", "cli", receipt).returncode == 0
    late = run("ack", "cli", receipt)
    assert late.returncode == 1 and "stale" in late.stderr
    assert run("consume", "cli", "--ack").stdout == "a\n"
    assert run("list", "cli").stdout.split()[-6:-1] == ["cli", "1", "0", "0", "0"]
    # An unset shell variable expands to an empty value.
    assert "--id is empty" in run("produce", "cli", "x", "--id", "").stderr
    assert run("configure", "cli", "--paused", "yes").stdout == "changed\n"
    empty = run("consume", "cli")
    assert empty.returncode == 1 and "no message" in empty.stderr
    assert run("delete", "cli").returncode == 1
    assert run("purge", "cli").stdout == "removed 1\n"
    assert run("delete", "cli").stdout == "removed\n"
    assert run("info", "cli").returncode == 1


def test_partitions_share_the_load_and_keep_the_order_of_each_key(shared):
    def run(*words):
        command = [BINARY, "queue", *words, "--node", ",".join(nodes_of(shared))]
        return subprocess.run(command, capture_output=True, text=True, timeout=60)

    assert "from 1 to" in run("configure", "parts", "--partitions", "99999").stderr
    refused = run("configure", "parts", "--partitions", "4000")
    assert refused.returncode == 1 and "the number of groups" in refused.stderr
    assert run("configure", "parts", "--partitions", "3").stdout == "created\n"
    assert "remove it first" in run("configure", "parts", "--partitions", "2").stderr
    keys, each = 12, 5
    with queue_of(shared, "parts") as queue:
        ids = queue.produce_many(
            [
                {"body": f"{key} {number}", "key": f"k{key}"}
                for number in range(each)
                for key in range(keys)
            ]
        )
        assert len(set(ids)) == keys * each, "numbers are unique in the whole queue"
        said = json.loads(run("partitions", "parts", "--json").stdout)["partitions"]
        assert len({part["group"] for part in said}) == 3
        assert sum(part["waiting"] for part in said) == keys * each
        assert min(part["waiting"] for part in said) > 0
        assert run("partitions", "parts").stdout.startswith("PARTITION")
        assert queue.info().waiting == keys * each
        peeked = run("peek", "parts", "--limit", "100").stdout
        assert len(peeked.splitlines()) == 1 + keys * each, "a heading, and all messages"
        seen = {key: [] for key in range(keys)}
        while messages := queue.consume(7):
            for message in messages:
                key, number = message.text.split()
                seen[int(key)].append(int(number))
            queue.ack(*(message.receipt for message in messages))
        assert all(numbers == list(range(each)) for numbers in seen.values()), seen
        # A waiting consumer is woken by a message in any partition.
        got = []
        waiter = threading.Thread(target=lambda: got.extend(queue.consume(wait=60)))
        waiter.start()
        wait_for_blocked_clients(shared.nodes.values(), 1)
        with queue_of(shared, "parts") as other:
            other.produce("late", key="k7")
        waiter.join(60)
        assert [message.text for message in got] == ["late"]
        assert run("delete", "parts").returncode == 1, "it has a message"
        assert queue.info().in_flight == 1
        got[0].ack()
    assert run("delete", "parts").stdout == "removed\n"
    assert run("info", "parts").returncode == 1
    assert run("produce", "parts", "x").stdout == "sent 1\n", "a new queue has one partition"


# ---- no message is lost --------------------------------------------------------------------------


class Load:
    """Runs producers and consumers until stop(). complaints() returns the violations."""

    def __init__(self, cluster, producers=4, consumers=4):
        self._cluster, self._stop, self._guard = cluster, threading.Event(), threading.Lock()
        self.sent, self.done, self.failures, self._order = set(), [], [], {}
        self._threads = [
            threading.Thread(target=self._produce, args=(number,)) for number in range(producers)
        ]
        self._threads += [threading.Thread(target=self._consume) for _ in range(consumers)]
        for thread in self._threads:
            thread.start()

    def _produce(self, number):
        try:
            with queue_of(self._cluster, "load", timeout=120) as queue:
                count = 0
                while not self._stop.is_set():
                    body = f"{number}:{count}"
                    queue.produce(body, key=str(number), id=body)
                    self.sent.add(body)
                    count += 1
        except quorate.Error as error:
            self.failures.append(f"producer: {error!r}")

    def _consume(self):
        try:
            with queue_of(self._cluster, "load", timeout=120) as queue:
                while not (self._stop.is_set() and len(self.done) >= len(self.sent)):
                    for message in queue.consume(8, wait=1, lease=5):
                        self._take(message)
        except quorate.Error as error:
            self.failures.append(f"consumer: {error!r}")

    def _take(self, message):
        producer, count = map(int, message.text.split(":"))
        with self._guard:
            if count > self._order.get(producer, -1) + 1:
                self.failures.append(f"{message.text} came after {self._order.get(producer)}")
            self._order[producer] = max(count, self._order.get(producer, -1))
        try:
            message.ack()
            self.done.append(message.text)
        except quorate.LeaseLost:
            pass  # redelivered, or already acknowledged with a lost response

    def stop(self):
        self._stop.set()
        for thread in self._threads:
            thread.join(180)
            assert not thread.is_alive()
        assert not self.failures, self.failures[:5]
        assert len(set(self.done)) == len(self.done), "a message was done with twice"
        assert set(self.done) == self.sent, sorted(self.sent ^ set(self.done))[:5]


def test_no_message_is_lost_or_reordered_while_leaders_are_killed(cluster, rounds):
    with queue_of(cluster, "load", timeout=60) as queue:
        queue.produce("0:0", key="0", id="0:0")
        group = int(
            cluster.running()[0]
            .client(10)
            .insist("GET", "/v1/queues/load")
            .headers["Quorate-Group"]
        )
    load = Load(cluster)
    for _ in range(rounds(3)):
        before = len(load.done)
        cluster.wait(lambda: "" if len(load.done) > before + 100 else "nothing is consumed")
        victim = cluster.leader(group)
        victim.kill()
        after = len(load.done)
        cluster.wait(lambda: "" if len(load.done) > after + 50 else "nothing without the leader")
        victim.start()
        cluster.wait(lambda: "" if victim.ready() else "it does not come back")
    load.stop()


def test_messages_survive_a_kill_of_all_nodes(cluster):
    with queue_of(cluster, "kept", timeout=60) as queue:
        queue.produce_many([str(number) for number in range(500)])
        held = queue.consume(10, lease=600)
        queue.ack(*[message.receipt for message in held[:5]])
        for node in list(cluster.running()):
            node.kill()
        for node in cluster.nodes.values():
            node.start()
        cluster.wait_healthy()
        rest = queue.consume(1000)
        assert [message.text for message in rest] == [str(number) for number in range(10, 500)]
        held[5].ack()
        assert queue.info().in_flight == 494


def test_a_long_queue_spills_to_disk_and_survives_a_kill(tmp_path):
    total, filler = 9_000, "x" * 10_000  # enough to spill to disk
    with Cluster(tmp_path / "cluster", count=1) as cluster:
        node = cluster.start().running()[0]
        with queue_of(cluster, "long", timeout=60) as queue:
            for first in range(0, total, 500):
                queue.produce_many([f"{number} {filler}" for number in range(first, first + 500)])
            assert list((node.data / "spill").iterdir())
            held = queue.consume(5, lease=600)
            node.kill()
            node.start()
            cluster.wait_healthy()
            seen = 5
            while messages := queue.consume(500):
                for message in messages:
                    assert message.text == f"{seen} {filler}"
                    seen += 1
                queue.ack(*(message.receipt for message in messages))
            assert seen == total
            assert queue.ack(*(message.receipt for message in held)) == []
        # A snapshot in progress may still be reading the spill files.
        cluster.wait(lambda: "files are left" if list((node.data / "spill").iterdir()) else "")


# ---- paused workers ------------------------------------------------------------------------------

# Takes a lock and a message, is paused until the lock's lease expires, and then acknowledges.
SLEEPER = r"""
import pathlib, sys, time
sys.path.insert(0, sys.argv[1])
import quorate
with quorate.LockSession(sys.argv[2], lease=2, timeout=60) as session:
    held = session.acquire("worker")
    fence = held.fence  # a name and a number: nothing here looks at the clock
    with quorate.Queue("guarded", sys.argv[2], timeout=60) as queue:
        message, = queue.consume(wait=30, lease=600, fence=fence)
        print(held.token, flush=True)
        while not pathlib.Path(sys.argv[3]).exists():
            time.sleep(0.02)
        for change in (message.ack, message.nack):
            try:
                change(fence=fence)
                print("done", flush=True)
            except quorate.PreconditionFailed as error:
                print(error, flush=True)
"""


def test_an_acknowledgement_with_a_stale_fencing_token_is_refused(cluster, tmp_path):
    """The receipt is still valid. The acknowledgement fails because the lock was lost."""
    script, awake = tmp_path / "sleeper.py", tmp_path / "awake"
    script.write_text(SLEEPER)
    nodes = ",".join(nodes_of(cluster))
    with queue_of(cluster, "guarded", timeout=60) as queue:
        queue.produce("first")
        queue.produce("second")
        sleeper = subprocess.Popen(
            [sys.executable, str(script), PACKAGE, nodes, str(awake)],
            stdout=subprocess.PIPE,
            text=True,
        )
        first = int(sleeper.stdout.readline())
        os.kill(sleeper.pid, signal.SIGSTOP)
        with (
            quorate.LockSession(nodes, lease=10, timeout=60) as session,
            session.acquire("worker", wait=120) as held,
        ):
            assert held.token > first
            (message,) = queue.consume(fence=held)
            assert message.text == "second"
            awake.touch()
            os.kill(sleeper.pid, signal.SIGCONT)
            said, _ = sleeper.communicate(timeout=120)
            message.ack(fence=held)
        for line in said.splitlines():
            assert f"token {first} " in line and f"older than {held.token}" in line, said
        assert len(said.splitlines()) == 2, said
        assert queue.info().in_flight == 1, "the first is still there, and comes again"


def test_error_responses_have_their_codes(shared):
    client = shared.running()[0].client(30)
    assert client.post("/v1/queues/old/produce", {"messages": [{"body": "x"}]}).ok
    for path, body, code in (
        ("old/produce", {"messages": []}, "invalid_argument"),
        ("old/ack", {"receipts": ["1-2-3"]}, "lease_lost"),
        ("none/redrive", {}, "not_found"),
    ):
        answer = client.post(f"/v1/queues/{path}", body)
        assert json.loads(answer.body)["error"]["code"] == code, answer
    client.close()
