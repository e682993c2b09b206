# SPDX-License-Identifier: Apache-2.0
"""Black-box tests of locks over HTTP, with Redis clients and from Python."""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import threading
import time
import types

import pytest
import redis

from client import Client
from cluster import BINARY, STEADY, Cluster
from locking import PACKAGE, nodes_of, quorate, quorate_lock
from machine import Machine, build


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One cluster, shared by the tests that inject no failures. Each test uses its own names."""
    with Cluster(tmp_path_factory.mktemp("locks") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


# Seconds allowed for a cancelled wait to end on a busy machine. Calls time out after 30 s.
SOON = 20


def session(cluster, **options):
    return quorate.LockSession(nodes_of(cluster), **{"timeout": 30, **options})


def post(node, path, body, timeout=30.0):
    client = Client(node.http, timeout)
    try:
        return client.call("POST", path, json.dumps(body))
    finally:
        client.close()


def wait_for_waiter(cluster, lock):
    with contextlib.closing(Client(cluster.running()[0].http)) as client:
        cluster.wait(
            lambda: (
                ""
                if client.get(f"/v1/locks/{lock}").json()["waiters"]
                else f"no client waits for {lock}"
            )
        )


def in_threads(jobs):
    threads = [threading.Thread(target=job) for job in jobs]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
        assert not thread.is_alive()


# ---- fencing in every interface -----------------------------------------------------------------

KEY = "fenced/all/key"


def refused_by_python(db, late, reason):
    changes = (
        lambda: db.put(KEY, "x", fence=late),
        lambda: db.put(KEY, "x", if_version=1, fence=late),
        lambda: db.delete(KEY, fence=late),
        lambda: db.increment(KEY, fence=late),
        lambda: db.append(KEY, "x", fence=late),
        lambda: db.txn(then=[quorate.Op.delete(KEY)], fence=late),
    )
    for change in changes:
        with pytest.raises(quorate.PreconditionFailed, match=reason):
            change()


def refused_by_redis(node, late, reason):
    with redis.Redis(port=node.resp) as client:
        for words in (["SET", KEY, "x"], ["DEL", KEY]):
            with pytest.raises(redis.ResponseError, match="PRECONDITION.*" + reason):
                client.execute_command("FENCE", late[0], late[1], *words)


def put_by_command(node, fence, *words):
    command = [
        BINARY,
        "kv",
        *words,
        "--node",
        f"127.0.0.1:{node.http}",
        "--fence",
        f"{fence[0]}={fence[1]}",
    ]
    return subprocess.run(command, capture_output=True, text=True, timeout=60)


def test_every_protocol_refuses_a_write_with_a_stale_fencing_token(shared):
    node = next(iter(shared.nodes.values()))
    with (
        session(shared) as first,
        session(shared) as second,
        quorate.Client(nodes_of(shared)) as db,
    ):
        with first.acquire("fenced/all") as held:
            late = held.fence
            db.put(KEY, "first", fence=held)
        with second.acquire("fenced/all") as held:
            assert db.txn(then=[quorate.Op.get(KEY)], fence=held).held
            reason = f"the token {late[1]} of the lock '{late[0]}' is older than {held.token}"
            refused_by_python(db, late, reason)
            refused_by_redis(node, late, reason)
            cas = ["cas", KEY, "x", "--if-version", "1"]
            for words in (["put", KEY, "x"], ["delete", KEY], cas):
                refused = put_by_command(node, late, *words)
                assert refused.returncode == 1 and reason in refused.stderr, refused
            written = put_by_command(node, held.fence, *cas)
            assert written.returncode == 0, written
            assert db.get(KEY).text == "x"


@pytest.mark.parametrize(
    "write, reset",
    [
        (["SET", "reset/key", "x"], ["kv", "reset-fence"]),
        (["QUEUE.PRODUCE", "reset/queue", "x"], ["queue", "reset-fence", "reset/queue"]),
    ],
)
def test_an_administrator_resets_a_fence_that_a_wrong_token_has_blocked(shared, write, reset):
    node = shared.running()[0]

    def passes(token, domain):
        try:
            return bool(client.execute_command("FENCE", "reset", token, "DOMAIN", domain, *write))
        except redis.ResponseError as error:
            assert "fenced off" in str(error)
            return False

    with redis.Redis(port=node.resp) as client:
        assert passes(1 << 62, domain=0) and passes(1 << 62, domain=3)
        assert not passes(7, domain=3)
        for _ in range(2):
            subprocess.run(
                [BINARY, *reset, "reset", "--domain", "3", "--node", f"127.0.0.1:{node.http}"],
                timeout=60,
                check=True,
            )
        assert passes(7, domain=3)
        assert not passes(6, domain=3) and not passes(7, domain=0)


def test_the_top_command_counts_held_locks_and_waiters(shared):
    def told():
        looked = subprocess.run(
            [BINARY, "top", "--count", "1", "--json", "--node", ",".join(nodes_of(shared))],
            capture_output=True,
            text=True,
            timeout=60,
        )
        return json.loads(looked.stdout)["locks"]

    with session(shared) as holder, session(shared) as waiter:
        with holder.acquire("seen from above"):
            before = told()
            waits = threading.Thread(target=lambda: waiter.acquire("seen from above").release())
            waits.start()
            shared.wait(lambda: "" if told()["waiting"] > before["waiting"] else "nobody waits")
            assert told()["held"] >= 1
        waits.join(60)
        shared.wait(lambda: "" if told()["waiting"] == 0 else "somebody waits still")


# ---- HTTP ---------------------------------------------------------------------------------------


def test_a_waiter_at_any_node_is_granted_when_the_holder_releases(shared):
    first, second, third = shared.nodes.values()
    held = post(first, "/v1/locks/hand/acquire", {"owner": "a"})
    assert held.ok and held.json()["granted"]
    assert post(second, "/v1/locks/hand/acquire", {"owner": "b"}).status == 412
    answers = []
    waiter = threading.Thread(
        target=lambda: answers.append(
            post(third, "/v1/locks/hand/acquire", {"owner": "b", "wait": "20s"})
        )
    )
    waiter.start()
    shared.wait(lambda: "" if Client(first.http).get("/v1/locks/hand").json()["waiters"] else "-")
    assert not answers
    assert post(second, "/v1/locks/hand/release", {"owner": "a"}).ok
    waiter.join(20)
    assert answers[0].json()["token"] > held.json()["token"]
    assert post(first, "/v1/locks/hand/release", {"owner": "b"}).ok
    assert Client(first.http).get("/v1/locks/hand").status == 404


def test_an_http_client_that_disconnects_leaves_the_wait_queue(shared):
    first, second, _ = shared.nodes.values()
    assert post(first, "/v1/locks/hung/acquire", {"owner": "a", "lease": "5m"}).ok
    impatient = Client(second.http, 0.5)
    with pytest.raises(Exception):
        impatient.call("POST", "/v1/locks/hung/acquire", json.dumps({"owner": "b", "wait": "60s"}))
    shared.wait(
        lambda: (
            ""
            if Client(first.http).get("/v1/locks/hung").json()["waiter_count"] == 0
            else "the wait goes on"
        ),
        within=50,
    )  # well before its timeout
    post(first, "/v1/locks/hung/release", {"owner": "a"})


def test_an_acquire_repeated_at_another_node_replaces_the_waiting_request(shared):
    first, second, third = shared.nodes.values()
    assert post(first, "/v1/locks/again/acquire", {"owner": "a", "lease": "5m"}).ok
    answers = {}

    def ask(node):
        answers[node] = post(node, "/v1/locks/again/acquire", {"owner": "b", "wait": "30s"})

    calls = [threading.Thread(target=ask, args=(node,)) for node in (second, third)]
    calls[0].start()
    shared.wait(lambda: "" if Client(first.http).get("/v1/locks/again").json()["waiters"] else "-")
    calls[1].start()
    calls[0].join(SOON)
    assert answers[second].json()["error"]["message"] == (
        "a newer request of the same owner has replaced this one"
    )
    assert post(first, "/v1/locks/again/release", {"owner": "a"}).ok
    calls[1].join(SOON)
    assert answers[third].json()["granted"]
    assert post(first, "/v1/locks/again/release", {"owner": "b"}).json()["left"] == 0


def test_a_release_that_is_refused_as_overloaded_is_sent_again(shared, monkeypatch):
    transport = quorate._async_transport.Transport
    send, refusals = transport.send, [quorate.ResourceExhausted("overloaded")] * 2

    async def refusing(self, call, *more):
        if refusals and "/release" in call.path:
            raise refusals.pop()
        return await send(self, call, *more)

    monkeypatch.setattr(transport, "send", refusing)
    with session(shared) as first, session(shared) as second:
        first.acquire("overloaded").release()
        second.acquire("overloaded", wait=SOON).release()
    assert not refusals


def test_a_watch_tells_who_holds_a_lock(shared):
    first, second, _ = shared.nodes.values()
    process = subprocess.Popen(
        [
            BINARY,
            "lock",
            "watch",
            "w/",
            "--json",
            "--count",
            "3",
            "--node",
            f"127.0.0.1:{first.http}",
        ],
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert post(second, "/v1/locks/w/x/acquire", {"owner": "me", "lease": "5m"}).ok
        assert json.loads(process.stdout.readline())["owner"] == "me"
        waiting = threading.Thread(
            target=lambda: post(second, "/v1/locks/w/x/acquire", {"owner": "you", "wait": "20s"})
        )
        waiting.start()
        assert json.loads(process.stdout.readline())["waiters"] == 1
        assert post(second, "/v1/locks/w/x/release", {"owner": "me"}).ok
        event = json.loads(process.stdout.readline())
        assert event["owner"] == "you" or event["type"] == "lock"
        waiting.join(20)
        assert process.wait(20) == 0
        post(second, "/v1/locks/w/x/release", {"owner": "you"})
    finally:
        process.kill()


def test_deadlocks_made_on_purpose_are_all_found_and_no_others(shared):
    """In each of twelve cycles of two to four owners, exactly one request fails."""
    for round_number in range(12):
        size = 2 + round_number % 3
        names = [f"dead/{round_number}/{at}" for at in range(size)]
        owners = [session(shared) for _ in names]
        results, ready = [], threading.Barrier(size)

        def run(at, owners=owners, names=names, results=results, ready=ready):
            mine = owners[at].acquire(names[at], wait=20)
            ready.wait(30)
            try:
                theirs = owners[at].acquire(names[(at + 1) % len(names)], wait=20)
                results.append("granted")
                theirs.release()
            except quorate.Deadlock as error:
                assert " waits for " in str(error)
                results.append("deadlock")
            mine.release()

        in_threads([lambda at=at: run(at) for at in range(size)])
        assert sorted(results) == ["deadlock"] + ["granted"] * (size - 1), results
        for owner in owners:
            owner.close()


# ---- Redis clients ------------------------------------------------------------------------------


def test_locks_work_over_the_redis_protocol(shared):
    node, other, _ = shared.nodes.values()
    a = redis.Redis(port=node.resp, decode_responses=True, socket_timeout=30)
    b = redis.Redis(port=other.resp, decode_responses=True, socket_timeout=30)
    token = a.execute_command("LOCK.ACQUIRE", "resp", "EXCLUSIVE", "a", "LEASE", 300_000)
    assert b.execute_command("LOCK.ACQUIRE", "resp", "EXCLUSIVE", "b") is None
    begun = time.monotonic()
    assert b.execute_command("LOCK.ACQUIRE", "resp", "SHARED", "b", "WAIT", 300) is None
    assert 0.25 < time.monotonic() - begun < SOON
    old = redis.Redis(port=node.resp, decode_responses=True, socket_timeout=30, protocol=2)
    info = old.execute_command("LOCK.INFO", "resp")
    assert info[info.index("holder_count") + 1] == 1
    new = redis.Redis(port=node.resp, decode_responses=True, socket_timeout=30, protocol=3)
    assert new.execute_command("LOCK.INFO", "resp")["holders"][0]["owner"] == "a"
    tokens = []
    waiter = threading.Thread(
        target=lambda: tokens.append(
            b.execute_command("LOCK.ACQUIRE", "resp", "SHARED", "b", "WAIT", 20_000)
        )
    )
    waiter.start()
    wait_for_waiter(shared, "resp")
    assert a.execute_command("LOCK.RELEASE", "resp", "a", "TOKEN", token) == 0
    waiter.join(20)
    assert tokens[0] > token
    assert b.execute_command("LOCK.CLOSE", "b") == 1
    docs = old.execute_command("COMMAND DOCS", "lock.acquire")
    assert "lock.acquire" in str(docs)


def test_a_redis_client_that_disconnects_leaves_the_wait_queue(shared):
    node = shared.nodes[1]
    a = redis.Redis(port=node.resp, decode_responses=True, socket_timeout=30)
    a.execute_command("LOCK.ACQUIRE", "left", "EXCLUSIVE", "a", "LEASE", 300_000)
    impatient = redis.Redis(port=node.resp, socket_timeout=0.5, retry=None)
    with pytest.raises(redis.exceptions.TimeoutError):
        impatient.execute_command("LOCK.ACQUIRE", "left", "EXCLUSIVE", "b", "WAIT", 60_000)
    impatient.close()
    shared.wait(
        lambda: (
            ""
            if Client(node.http).get("/v1/locks/left").json()["waiter_count"] == 0
            else "the wait goes on"
        ),
        within=50,
    )  # well before its timeout
    a.execute_command("LOCK.CLOSE", "a")


def test_the_lock_of_redis_py_works_unchanged(shared):
    """SET NX PX and the three scripts of redis-py, through different nodes."""
    clients = [redis.Redis(port=n.resp, socket_timeout=30) for n in shared.nodes.values()]
    inside, most, turns = [], [0], [0]

    def work(client):
        for _ in range(10):
            with client.lock("{py}lock", timeout=60, blocking_timeout=60, sleep=0.005):
                inside.append(1)
                most[0] = max(most[0], len(inside))
                turns[0] += 1
                inside.pop()

    in_threads([lambda client=client: work(client) for client in clients])
    assert (most[0], turns[0]) == (1, 30)

    one = clients[0].lock("{py}one", timeout=200)
    assert one.acquire(blocking=False)
    assert not clients[1].lock("{py}one", timeout=200).acquire(blocking=False)
    assert one.extend(200) and 200_000 < clients[0].pttl("{py}one") <= 400_000
    assert one.extend(100, replace_ttl=True) and clients[0].pttl("{py}one") <= 100_000
    assert one.reacquire() and 100_000 < clients[0].pttl("{py}one") <= 200_000
    clients[1].set("{py}one", "somebody else")
    with pytest.raises(redis.exceptions.LockNotOwnedError):
        one.release()
    assert clients[2].get("{py}one") == b"somebody else"


# ---- Python -------------------------------------------------------------------------------------


def test_the_python_client_acquires_and_releases_locks(shared):
    with session(shared) as a, session(shared) as b:
        with a.acquire("py/x") as held:
            assert held.token > 0 and not held.lost
            held.check()
            with pytest.raises(quorate.LockBusy):
                b.acquire("py/x", wait=0)
            begun = time.monotonic()
            with pytest.raises(quorate.LockBusy):
                b.acquire("py/x", wait=0.5)
            assert 0.4 < time.monotonic() - begun < SOON
            with a.acquire("py/x"):
                assert a.info("py/x").holders[0].count == 2
        assert held.lost
        with pytest.raises(quorate.LeaseLost, match="released the lock"):
            held.check()
        with b.acquire("py/x", wait=0) as later:
            assert later.token > held.token
        rw = quorate.ReadWriteLock(a, "py/rw"), quorate.ReadWriteLock(b, "py/rw")
        with rw[0].read(), rw[1].read():
            with pytest.raises(quorate.LockBusy):
                b.upgrade("py/rw", wait=0)
        with a.acquire_many(["py/1", "py/2"], shared=["py/3"]):
            with b.acquire("py/3", shared=True, wait=0):
                pass
            with pytest.raises(quorate.LockBusy):
                b.acquire_many(["py/2", "py/4"], wait=0)
        with a.acquire("py/d"):
            a.downgrade("py/d")
            b.acquire("py/d", shared=True, wait=0).release()


def test_the_owner_of_a_force_released_lock_is_notified_and_keeps_its_other_locks(shared):
    told = threading.Event()
    with session(shared, lease=6, on_lost=told.set) as a:
        broken, kept = a.acquire_many(["py/b1", "py/b2"]), a.acquire("py/b3")
        assert quorate_lock(shared, "break", "py/b2").returncode == 0
        assert told.wait(SOON) and broken.lost and not kept.lost and not a.lost
        with pytest.raises(quorate.LeaseLost, match="the lock was taken"):
            broken.check()
        with a.acquire("py/b2"):
            with pytest.raises(quorate.LeaseLost):
                broken.release()
            assert a.info("py/b2").holders, "what was taken anew is not given back with it"
        with pytest.raises(quorate.NotFound):
            a.info("py/b1")


def test_a_stale_handle_does_not_release_a_lock_that_was_acquired_again(shared):
    with session(shared, lease=60) as a, session(shared) as b:
        old = a.acquire("py/anew")
        b.break_lock("py/anew")
        with a.acquire("py/anew"):
            assert old.lost
            with pytest.raises(quorate.LeaseLost):
                old.release()
            with pytest.raises(quorate.LockBusy):
                b.acquire("py/anew", wait=0)


def test_a_joined_session_does_not_release_a_lock_reacquired_after_a_forced_release(shared):
    told = threading.Event()
    with session(shared, owner="py/both", lease=60) as a, session(shared) as other:
        with session(shared, owner="py/both", lease=6, join=True, on_lost=told.set) as b:
            old = b.acquire("py/joined")
            other.break_lock("py/joined")
            assert told.wait(SOON)
            a.acquire("py/joined")
            with pytest.raises(quorate.LeaseLost):
                old.release()
        with pytest.raises(quorate.LockBusy):
            other.acquire("py/joined", wait=0)


def test_a_cancelled_wait_does_not_release_the_permit_of_a_joined_session(shared, monkeypatch):
    """The cluster keeps only the last wait of an owner, and another session begins a new one."""
    from quorate import _async_transport, aio  # locking.py has put the package on the path

    send = _async_transport.Transport.send

    async def send_and_replace_the_wait(transport, call, timeout=None):
        result = await send(transport, call, timeout)
        if call.path.endswith("/cancel"):
            body = {"owner": "py/pair", "wait": "600s", "background": True}
            assert post(shared.nodes[1], "/v1/locks/py-busy/acquire", body).ok
            assert post(shared.nodes[1], "/v1/locks/py-busy/release", {"owner": other.owner}).ok
        return result

    async def cancel_a_wait():
        options = {"owner": "py/pair", "lease": 600, "join": True, "timeout": 60}
        joined = await aio.LockSession(nodes_of(shared), **options).__aenter__()
        waiting = asyncio.ensure_future(joined.acquire_permits("py-pair", limit=2))
        await asyncio.to_thread(wait_for_waiter, shared, "py-pair")
        waiting.cancel()
        await asyncio.wait([waiting])
        await joined.acquire("py-flushed", wait=60)  # it first completes the undo
        assert "py/pair" in [holder.owner for holder in (await joined.info("py-pair")).holders]
        await joined.close()

    monkeypatch.setattr(_async_transport.Transport, "send", send_and_replace_the_wait)
    with session(shared, owner="py/pair", lease=600) as a, session(shared, lease=600) as other:
        for holder in (a, other):
            holder.acquire_permits("py-pair", limit=2)
        other.acquire("py-busy")
        asyncio.run(cancel_a_wait())


def test_releasing_several_locks_releases_those_that_are_still_held(shared):
    with session(shared, lease=60) as a, session(shared) as b:
        several = a.acquire_many(["py/s1", "py/s2"])
        b.break_lock("py/s1")
        with pytest.raises(quorate.LeaseLost):
            several.release()
        b.acquire("py/s2", wait=0).release()


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_a_failing_on_lost_callback_does_not_affect_other_locks(shared):
    told = threading.Event()

    def fail():
        told.set()
        sys.exit("the program's own mistake")

    with session(shared, lease=6, on_lost=fail) as a, session(shared) as b:
        kept = a.acquire("py/f1")
        a.acquire_many(["py/f2", "py/f3"])
        for name in ("py/f2", "py/f3"):  # renewal must survive the first failure
            told.clear()
            b.break_lock(name)
            assert told.wait(SOON), name
        assert not kept.lost
        kept.check()


def test_a_lock_keeps_its_token_when_it_is_reentered_together_with_other_locks(shared):
    with session(shared) as a, a.acquire("py/own1") as outer, a.acquire("py/own2") as other:
        assert other.token > outer.token
        with a.acquire_many(["py/own1", "py/own2", "py/own3"]) as several:
            assert several.token == outer.token
        assert not outer.lost and not other.lost


def test_locks_of_other_owners_can_be_inspected_and_force_released(shared):
    with session(shared) as a, session(shared) as b:
        b.acquire_many(["see/x"], shared=[b"see/\xff"])
        listed = list(a.locks("see/"))
        assert [lock.mode for lock in listed] == ["exclusive", "shared"]
        shared.wait_caught_up()  # a watch sees only what its node has applied
        events = a.watch("see/")
        told = [next(events) for _ in range(3)]
        assert [event.kind for event in told] == ["lock", "lock", "ready"]
        assert a.break_lock("see/x", "nobody") == 0 and a.break_lock("see/x") == 1
        gone = next(events)
        assert (gone.kind, gone.name) == ("free", "see/x")
        events.close()
        with pytest.raises(quorate.NotFound):
            a.info("see/x")


def test_a_session_keeps_its_semaphore_permits_when_its_lock_is_force_released(shared):
    told = threading.Event()
    with session(shared, lease=6, on_lost=told.set) as a:
        twice = [a.acquire_permits("py/pool", limit=4) for _ in range(2)]
        a.acquire("py/b4")
        assert quorate_lock(shared, "break", "py/b4").returncode == 0
        assert told.wait(SOON) and not any(held.lost for held in twice)
        for held in twice:
            held.release()
        with pytest.raises(quorate.NotFound):
            a.info("py/pool")


def test_an_upgrade_updates_the_token_of_the_held_lock(shared):
    with session(shared) as a, a.acquire("py/up", shared=True) as held:
        before = held.token
        token = a.upgrade("py/up")
        assert token > before and held.token == token and held.fence == ("py/up", token, 0)


def test_an_owner_name_that_is_in_use_is_refused_unless_the_session_joins_it(shared):
    with session(shared, owner="py/worker", lease=30) as a, a.acquire("py/mine") as held:
        with pytest.raises(quorate.AlreadyExists, match="uses the name"):
            session(shared, owner="py/worker")
        with session(shared, owner="py/worker", lease=1, join=True) as b:
            assert b.acquire("py/mine").token == held.token
            b.acquire("py/more")
        (holder,) = a.info("py/mine").holders
        assert holder.count == 1, "who joined has given back its own"
        with pytest.raises(quorate.NotFound):
            a.info("py/more")
        assert a.acquire("py/more").token and not held.lost
    with session(shared, owner="py/worker") as again:
        again.acquire("py/more", wait=0).release()


SLEEPER = """
import sys
sys.path.insert(0, sys.argv[1])
import quorate
with quorate.LockSession(sys.argv[2], lease=600) as session, session.acquire("py/slept") as held:
    print(held.lost, flush=True)
    sys.stdin.readline()
    print(held.lost, flush=True)
print("the block has ended without an error")
"""


def test_a_client_suspended_for_longer_than_its_lease_loses_its_locks(shared, tmp_path):
    asleep = types.SimpleNamespace(directory=tmp_path, environment=dict(os.environ))
    machine = Machine(asleep, build(tmp_path))
    sleeper = subprocess.Popen(
        [sys.executable, "-c", SLEEPER, PACKAGE, nodes_of(shared)[0]],
        env=asleep.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert sleeper.stdout.readline() == "False\n"
    machine.sleep(601)
    output, errors = sleeper.communicate("\n", timeout=60)
    assert output == "True\n" and "LeaseLost" in errors


def test_the_python_lock_recipes_work(shared):
    with session(shared) as a, session(shared) as b:
        slots = [quorate.Semaphore(s, "py/slots", 3) for s in (a, b)]
        with slots[0].acquire(2):
            with pytest.raises(quorate.LockBusy):
                slots[1].acquire(2, wait=0)
            slots[1].acquire(1, wait=0).release()
        elections = [quorate.Election(s, "py/leader") for s in (a, b)]
        assert elections[0].leader() is None
        term = elections[0].campaign()
        leader = elections[1].leader()
        assert elections[0].is_leader and (leader.owner, leader.token) == (a.owner, term)
        terms = []
        waiter = threading.Thread(target=lambda: terms.append(elections[1].campaign()))
        waiter.start()
        wait_for_waiter(shared, "py/leader")
        elections[0].resign()
        waiter.join(20)
        assert terms[0] > term and elections[1].is_leader and not elections[0].is_leader
        assert elections[1].campaign() == elections[1].term == terms[0], "it leads already"
        elections[1].resign()
        assert elections[1].term is None and elections[0].leader() is None

    numbers = []

    def come(at):
        with quorate.Client(nodes_of(shared), timeout=30) as client:
            barrier = quorate.Barrier(client, "py/barrier", 3)
            for _ in range(2):
                time.sleep(0.05 * at)
                numbers.append(barrier.wait(timeout=30))

    in_threads([lambda at=at: come(at) for at in range(3)])
    assert sorted(numbers) == [0, 0, 1, 1, 2, 2]

    with quorate.Client(nodes_of(shared), timeout=30) as client:
        alone = quorate.Barrier(client, "py/alone", 2)
        for _ in range(3):  # repeated calls count as one party
            with pytest.raises(quorate.TimedOut):
                alone.wait(timeout=0.01)
        assert quorate.Barrier(client, "py/alone", 2).wait(timeout=30) == 1
        assert alone.wait(timeout=30) == 0


# ---- rights -------------------------------------------------------------------------------------


def test_permissions_are_checked_per_lock_name(directory, tmp_path):
    token_file = tmp_path / "root.token"
    token_file.write_text("r" * 48 + "\n")
    token_file.chmod(0o600)
    settings = {"access.control": True, "access.root_token_file": str(token_file)}
    cluster = Cluster(directory, 1, settings)
    with cluster:
        node = cluster.nodes[1]
        node.start()
        root = {"Authorization": "Bearer " + "r" * 48}
        client = Client(node.http, 20)
        cluster.wait(lambda: "" if node.ready() else "not ready")
        user = {
            "password": "correct horse battery",
            "grants": [{"service": "lock", "prefix": "team/", "rights": ["read", "write"]}],
        }
        cluster.wait(
            lambda: (
                ""
                if client.call("PUT", "/access/users/ada", json.dumps(user), root).ok
                else "no user"
            )
        )
        ada = {"Authorization": "Basic YWRhOmNvcnJlY3QgaG9yc2UgYmF0dGVyeQ=="}

        def status(method, path, body, headers):
            return client.call(method, path, json.dumps(body) if body else None, headers).status

        mine = {"owner": "team/1"}
        cluster.wait(
            lambda: (
                ""
                if status("GET", "/v1/locks?prefix=team/", None, ada) == 200
                else "ada is not known yet"
            )
        )
        assert status("POST", "/v1/locks/team/x/acquire", mine, ada) == 200
        assert status("POST", "/v1/locks/other/acquire", mine, ada) == 403
        assert status("POST", "/v1/locks/team/y/acquire", {"owner": "root"}, ada) == 403
        assert status("POST", "/v1/locks/team/x/break", {}, ada) == 403
        assert status("GET", "/v1/locks", None, ada) == 403
        assert status("GET", "/v1/locks/team/x", None, {}) == 401
        assert status("POST", "/v1/locks/other/acquire", {"owner": "root"}, root) == 200
        assert status("DELETE", "/v1/lock-owners/root", None, ada) == 403
        assert status("POST", "/v1/locks/team/x/break", {}, root) == 200
