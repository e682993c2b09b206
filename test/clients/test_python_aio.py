# SPDX-License-Identifier: Apache-2.0
"""The asyncio client has the same methods as the blocking one, and handles cancellation."""

import asyncio
import inspect
import json
import os
import subprocess
import time

import pytest

from cluster import BINARY, STEADY, Cluster
from locking import nodes_of, quorate
from waiting import wait_for_blocked_clients

from quorate import aio  # locking.py sets sys.path  # isort: skip


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("aio") / "cluster", settings=STEADY) as made:
        yield made.start()


def run(work):
    asyncio.run(asyncio.wait_for(work, 120))


def connect(cluster, **options):
    return aio.Client(nodes_of(cluster), **{"timeout": 30, **options})


def verbs(kind):
    """Names and parameters of all public methods. Types may differ, parameters may not."""
    return {
        name: [
            (each.name, each.kind, each.default)
            for each in inspect.signature(method).parameters.values()
        ]
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if not name.startswith("_")
    }


@pytest.mark.parametrize("name", aio.__all__)
def test_the_sync_and_async_clients_have_the_same_methods(name):
    assert verbs(getattr(aio, name)) == verbs(getattr(quorate, name))


def test_the_async_client_reads_and_writes_keys(shared):
    async def work():
        async with connect(shared) as db:
            assert await db.get("a/k") is None and await db.get("a/k", 7) == 7
            assert await db.put("a/k", "v", ttl=60) == 1
            with pytest.raises(quorate.AlreadyExists):
                await db.put("a/k", "x", if_absent=True)
            assert await db.persist("a/k") and not await db.persist("a/none")
            assert await db.increment("a/n", 5) == 5 and await db.append("a/k", "w") == 2
            assert await db.set_range("a/k", 1, "x") == 2 and (await db.get("a/k")).text == "vx"
            assert await db.put_many({f"a/m{n}": str(n) for n in range(9)}) == 9
            assert [item.text async for item in db.scan("a/m", page_size=4)] == list("012345678")
            assert [item.text for item in await db.get_many(["a/m3", "a/m1"])] == ["3", "1"]
            assert await db.delete("a/m0") and await db.delete_many(["a/m1", "a/none"]) == 1
            assert await db.touch_many(["a/m2"], ttl=60) == 1 and await db.touch("a/m3", 60)
            assert (await db.txn(then=[quorate.Op.put("a/t", "1")])).held
            assert await db.exists("a/t")
            rated = [await db.rate_limit("a/r", burst=1, tokens=1, period=3600) for _ in range(2)]
            assert [each.allowed for each in rated] == [True, False]
            await db.put_many({f"a/j{n}": json.dumps({"age": n}) for n in range(3)})
            assert await db.create_index("a_ages", "age")
            while (await db.indexes())[0].state != "ready":
                await asyncio.sleep(0.05)
            assert [item.key async for item in db.find("a_ages", above=0)] == [b"a/j1", b"a/j2"]
            assert await db.delete_index("a_ages") and (await db.stats()).keys > 0
            assert await db.delete_prefix("a/") > 10

    run(work())


def test_a_cancelled_call_does_not_pass_its_response_to_another_task(shared):
    """The response to a cancelled call must not be delivered to the next call."""

    async def work():
        async with connect(shared) as db:
            await db.put_many({f"task/{number}": str(number) for number in range(8)})
            cancelled, quickest = 0, 30.0
            for _ in range(10):
                began = time.monotonic()
                await db.get("task/0")
                quickest = min(quickest, time.monotonic() - began)

            async def read(number):
                nonlocal cancelled
                for turn in range(60):
                    limit = (0.5 + turn % 5) * quickest if turn % 2 else 30
                    try:
                        item = await asyncio.wait_for(db.get(f"task/{number}"), limit)
                        assert item.text == str(number)
                    except TimeoutError:
                        cancelled += 1

            await asyncio.gather(*map(read, range(8)))
            assert cancelled > 0

    run(work())


def test_a_client_may_outlive_its_event_loop(shared):
    db = connect(shared)
    for turn in range(3):
        run(db.put("loops", str(turn)))
    run(db.close())


def test_a_watch_goes_on_while_a_node_dies(cluster):
    async def work():
        async with connect(cluster) as db:
            watch = db.watch("{w}")
            assert (await watch.__anext__()).kind == "ready"
            for number in range(20):
                await db.put("{w}k", str(number))
                if number == 10:
                    cluster.nodes[1].kill()
                    cluster.nodes[1].start()
            assert [(await watch.__anext__()).value for _ in range(20)] == [
                b"%d" % number for number in range(20)
            ]
            await watch.aclose()

    run(work())


def test_the_async_client_sends_and_consumes_messages(shared):
    async def work():
        async with aio.Queue("aio", nodes_of(shared), timeout=30) as queue:
            waiting = asyncio.create_task(queue.consume(wait=30))
            await asyncio.to_thread(wait_for_blocked_clients, shared.nodes.values(), 1)
            assert await queue.produce("first", key="k", headers={"a": "b"})
            (message,) = await waiting
            assert (message.text, message.key, message.headers) == ("first", b"k", {"a": "b"})
            await message.extend(60)
            await message.nack()
            (message,) = await queue.consume(wait=30)
            assert message.deliveries == 2
            await message.ack()
            assert await queue.consume() == [] and (await queue.info()).in_flight == 0

    run(work())


def test_the_async_client_supports_locks_and_elections(shared):
    async def work():
        nodes = nodes_of(shared)
        async with (
            aio.LockSession(nodes, timeout=30) as mine,
            connect(shared) as db,
            aio.LockSession(nodes, timeout=30) as other,
        ):
            async with mine.acquire("aio/lock") as held:
                await db.put("aio/k", "v", fence=held)
                with pytest.raises(quorate.LockBusy):
                    await other.acquire("aio/lock", wait=0)
                waiting = asyncio.create_task(waits(other))
                while not (await mine.info("aio/lock")).waiters:
                    await asyncio.sleep(0.02)
                waiting.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await waiting
                while (await mine.info("aio/lock")).waiters:
                    await asyncio.sleep(0.02)
            async with aio.ReadWriteLock(mine, "aio/lock").write(wait=30):
                pass
            async with aio.Semaphore(other, "aio/slots", limit=2).acquire(2):
                pass
            async with aio.Election(mine, "aio/leader") as election:
                await db.put("aio/k", "leader", fence=election)
                assert (await election.leader()).token == election.term
            with pytest.raises(quorate.LeaseLost):
                await db.put("aio/k", "late", fence=election)
            shared.wait_caught_up()  # a watch shows what its node has applied
            events = mine.watch("aio/")
            assert (await events.__anext__()).kind == "ready"
            await events.aclose()

    async def waits(session):
        async with session.acquire("aio/lock"):
            raise AssertionError("it is held")

    run(work())


@pytest.mark.parametrize("key", ["a", "b", "c", "d"])  # in all groups, so at different leaders
def test_a_large_gather_uses_a_bounded_number_of_connections(shared, key):
    async def work():
        async with connect(shared, timeout=100) as db:
            before = len(os.listdir("/proc/self/fd"))
            numbers = asyncio.gather(*(db.increment(f"{{{key}}}gather") for _ in range(500)))
            peak = 0
            while not numbers.done():
                peak = max(peak, len(os.listdir("/proc/self/fd")) - before)
                await asyncio.sleep(0)
            assert sorted(await numbers) == list(range(1, 501)) and peak <= 64

    run(work())


def test_slow_calls_share_the_checks_of_their_node(shared):
    async def work():
        async with connect(shared, timeout=100, attempt_timeout=100) as db:
            before, peak = len(os.listdir("/proc/self/fd")), 0
            for node in shared.nodes.values():
                node.pause()
            try:
                reads = asyncio.gather(*(db.get("none") for _ in range(100)))
                for _ in range(50):
                    await asyncio.sleep(0.05)
                    peak = max(peak, len(os.listdir("/proc/self/fd")) - before)
            finally:
                for node in shared.nodes.values():
                    node.resume()
            assert await reads == [None] * 100 and peak <= 64

    run(work())


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_forked_child_leaves_the_connections_of_its_parent_usable(shared):
    async def work():
        async with aio.Client(nodes_of(shared)[:1], timeout=300, attempt_timeout=300) as db:
            await db.put("forked", "parent")
            if not (child := os.fork()):
                try:
                    asyncio.run(db.put("forked", "child"))
                finally:
                    os._exit(0)
            os.waitpid(child, 0)
            assert (await db.get("forked")).text == "child"

    run(work())


def test_a_lock_session_refuses_a_second_asyncio_task_while_a_lock_is_held(shared):
    async def work():
        async with aio.LockSession(nodes_of(shared), timeout=30) as session:
            refused = asyncio.Event()

            async def lock():
                try:
                    async with session.acquire("aio/tasks"):
                        await refused.wait()
                except RuntimeError:
                    refused.set()
                    raise

            results = await asyncio.gather(lock(), lock(), return_exceptions=True)
            assert sorted(type(result).__name__ for result in results) == [
                "NoneType",
                "RuntimeError",
            ]

    run(work())


def test_the_sync_and_async_clients_support_tls_and_authentication(directory, tmp_path):
    token = tmp_path / "root.token"
    token.write_text("r" * 48 + "\n")
    token.chmod(0o600)
    for words in (["node", "1"], ["client", "app"]):
        subprocess.run(
            [BINARY, "certs", *words, "--dir", tmp_path / "certs"],
            check=True,
            timeout=30,
            capture_output=True,
        )
    certs = {
        name: str(tmp_path / "certs" / file)
        for name, file in (
            ("tls_authority", "ca.pem"),
            ("tls_certificate", "client-app.pem"),
            ("tls_key", "client-app.key"),
        )
    }
    settings = {
        "tls.directory": str(tmp_path / "certs"),
        "tls.clients": "required",
        "access.control": True,
        "access.root_token_file": str(token),
    }

    async def work(address):
        async with aio.Client(address, token="r" * 48, timeout=30, **certs) as db:
            assert (await db.get("tls")).value == b"x" * 300_000
        async with aio.Client(address, token="r" * 48, timeout=30, **certs) as db:
            watch = db.watch("tls")
            assert (await watch.__anext__()).kind == "ready"
            await watch.aclose()

    with Cluster(directory, count=1, settings=settings) as made:
        made.nodes[1].start()
        address = f"https://127.0.0.1:{made.nodes[1].http}"
        with quorate.Client(address, token="r" * 48, timeout=30, **certs) as db:
            db.put("tls", b"x" * 300_000)
            assert db.get("tls").value == b"x" * 300_000
            changes = db.watch("tls")
            assert next(changes).kind == "ready"
            changes.close()
        run(work(address))
        # All three lead to the same node, but its certificate does not name the first. The third
        # takes over if the second times out on a stalled machine.
        hosts = ("127.1", "127.0.0.1", "localhost")
        several = [f"https://{host}:{made.nodes[1].http}" for host in hosts]
        run(work(several))
        with quorate.Client(several, token="r" * 48, timeout=30, **certs) as db:
            assert db.exists("tls")
        with quorate.Client(several, token="r" * 48, timeout=30, **certs) as db:
            assert next(db.watch("tls")).kind == "ready"
        with quorate.Client(address, timeout=5, **certs) as db:
            with pytest.raises(quorate.Unauthenticated):
                db.get("tls")
        # The system does not trust the test's CA.
        with quorate.Client(address, tls=True, timeout=5) as db:
            with pytest.raises(quorate.Unauthenticated, match="certificate"):
                db.get("tls")
            with pytest.raises(quorate.Unauthenticated, match="certificate"):
                next(db.watch("tls"))
