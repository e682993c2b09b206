# SPDX-License-Identifier: Apache-2.0
"""Client.lock() from threads and asyncio tasks, and locks that are cancelled, closed or lost."""

import asyncio
import contextvars
import gc
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import STEADY, Cluster
from locking import nodes_of, quorate
from waiting import wait_until

from quorate import _lease_thread, _lock_owner, aio  # locking.py sets sys.path  # isort: skip

# No lease expires during a test, so a lock is free only if it was released.
LONG = {"timeout": 60, "lock_lease": 3600}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("locks") / "cluster", count=1, settings=STEADY) as made:
        yield nodes_of(made.start())


@pytest.fixture
def db(nodes):
    with quorate.Client(nodes, **LONG) as client:
        yield client


@pytest.fixture
def observer(nodes):
    with quorate.LockSession(nodes, timeout=60, lease=3600) as session:
        yield session


def run(work):
    asyncio.run(asyncio.wait_for(work, 120))


def in_thread(work):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result(60)


def test_a_thread_reenters_its_lock_and_excludes_other_threads(db):
    lock = db.lock("threads", wait=0)
    with lock as outer, db.lock("threads") as inner:
        assert inner.token == outer.token
        with pytest.raises(quorate.LockBusy) as busy:
            in_thread(lock.acquire)
        with pytest.raises(RuntimeError, match="has not acquired"):
            in_thread(lock.release)
    assert not isinstance(busy.value, quorate.Unavailable)
    assert in_thread(lambda: (lock.acquire().token, lock.release())[0]) > outer.token


def test_two_requests_in_one_thread_of_a_pool_exclude_each_other(db):
    """FastAPI enters and leaves a dependency in any thread of its pool, each in a new context."""
    first, second = db.lock("pooled"), db.lock("pooled", wait=0)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(contextvars.Context().run, first.__enter__).result()
        with pytest.raises(quorate.LockBusy):
            pool.submit(contextvars.Context().run, second.__enter__).result()
    first.__exit__(None, None, None)
    with second:
        pass


def test_a_deadlock_between_two_tasks_is_detected(nodes):
    async def lock_both(db, first, second, both_hold):
        async with db.lock(first):
            await both_hold.wait()
            async with db.lock(second):
                pass

    async def work():
        async with aio.Client(nodes, **LONG) as db:
            both_hold = asyncio.Barrier(2)
            tasks = [lock_both(db, *names, both_hold) for names in (("a", "b"), ("b", "a"))]
            results = await asyncio.gather(*tasks, return_exceptions=True)
            assert {type(result) for result in results} == {type(None), quorate.Deadlock}

    run(work())


def test_a_hundred_holders_and_a_hundred_waiters_need_only_one_more_thread(nodes):
    async def hold(db, name, done):
        async with db.lock(name):
            await done.wait()

    async def work():
        before, done = threading.active_count(), asyncio.Event()
        async with aio.Client(nodes, **LONG) as db, aio.LockSession(nodes, timeout=60) as session:
            tasks = asyncio.gather(*(hold(db, f"many/{n % 100}", done) for n in range(200)))
            while sum([lock.waiter_count async for lock in session.locks("many/")]) < 100:
                await asyncio.sleep(0.1)
            assert threading.active_count() <= before + 1
            done.set()
            await tasks

    run(work())


@pytest.mark.parametrize("kind", ["client", "session"])
def test_a_task_that_is_cancelled_at_each_await_keeps_no_lock(nodes, observer, kind):
    """A deadline of anyio cancels a task again and again, also while it cleans up."""

    async def hold(lock):
        async with lock:
            await asyncio.Event().wait()

    async def work():
        async with aio.Client(nodes, **LONG) as db, aio.LockSession(nodes, lease=3600) as session:
            for number in range(40):
                lock = db.lock if kind == "client" else session.acquire
                task = asyncio.create_task(hold(lock(f"cancelled/{number}")))
                await asyncio.sleep(number / 4000)
                while task.cancel():
                    await asyncio.sleep(0)
            for number in range(40):
                observer.acquire(f"cancelled/{number}", wait=30).release()

    run(work())


def test_closing_a_session_or_a_client_ends_its_leadership_and_its_locks(db, nodes, observer):
    session = quorate.LockSession(nodes, lease=3600)
    election = quorate.Election(session, "closed/leader")
    election.campaign()
    guard = db.lock("closed/lock").acquire()
    session.close()
    db.close()
    assert not election.is_leader and session.lost and guard.lost
    assert not list(observer.locks("closed/"))
    for fence in (election, guard):
        with pytest.raises(quorate.LeaseLost):
            db.put("closed", "late", fence=fence)


def test_a_block_whose_lock_was_broken_raises_lease_lost_unless_it_has_another_error(db, observer):
    with pytest.raises(quorate.LeaseLost), db.lock("broken"):
        observer.break_lock("broken")
    with pytest.raises(ZeroDivisionError), db.lock("broken"):
        observer.break_lock("broken")
        raise ZeroDivisionError


def test_on_lost_can_release_a_lock_and_close_its_session(nodes, observer):
    closed = threading.Event()

    def on_lost():
        session.close()
        closed.set()

    session = quorate.LockSession(nodes, lease=6, timeout=60, on_lost=on_lost)
    session.acquire("callback")
    observer.break_lock("callback")
    assert closed.wait(60)


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_forked_child_is_another_owner_than_its_parent(db):
    with db.lock("forked"):
        if not (child := os.fork()):
            try:
                with db.lock("forked/child"), pytest.raises(quorate.LockBusy):
                    db.lock("forked", wait=0).acquire()
                db.close()
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0


def test_an_unused_owner_is_closed(db):
    with db.lock("unused"):
        pass
    wait_until(lambda: not db._owners._owners)


def is_held(observer, name):
    gc.collect()
    return bool(list(observer.locks(name)))


def test_an_election_admits_one_thread_and_resigns_after_its_outermost_block(observer):
    with quorate.Election(observer, "nested") as election:
        with pytest.raises(RuntimeError, match="another thread"):
            in_thread(election.__enter__)
        with election:
            pass
        assert election.is_leader and is_held(observer, "nested")
    assert not is_held(observer, "nested")


def test_an_election_admits_one_task_and_resigns_after_its_outermost_block(nodes):
    async def work():
        async with aio.LockSession(nodes, timeout=60, lease=3600) as session:
            async with aio.Election(session, "nested-aio") as election:
                with pytest.raises(RuntimeError, match="another thread"):
                    await asyncio.create_task(election.__aenter__())
                async with election:
                    pass
                assert election.is_leader
            assert await election.leader() is None

    run(work())


def test_generators_that_share_a_lock_object_each_release_their_own_hold(db, observer):
    lock = db.lock("generators", shared=True)

    def dependency():
        with lock as guard:
            yield guard

    requests = [dependency(), dependency()]
    guards = [contextvars.Context().run(next, request) for request in requests]
    contextvars.Context().run(next, requests[0], None)
    assert [guard.lost for guard in guards] == [True, False]
    contextvars.Context().run(next, requests[1], None)
    assert not is_held(observer, "generators")


def test_waiters_beyond_the_limits_stay_in_the_client_and_get_their_locks(
    nodes, observer, monkeypatch
):
    monkeypatch.setattr(_lock_owner, "_WAITS_MAX", 3, raising=False)
    monkeypatch.setattr(_lock_owner, "_WAITS_PER_LOCK_MAX", 2, raising=False)

    async def use(db, name, wait=None):
        async with db.lock(name, wait=wait):
            pass

    def waiters():
        return sorted(lock.waiter_count for lock in observer.locks("limited/"))

    async def work():
        async with aio.Client(nodes, **LONG) as db:
            async with db.lock("limited/0"), db.lock("limited/1"):
                tasks = asyncio.gather(*(use(db, f"limited/{n // 10}") for n in range(20)))
                while sum(waiters()) < 3:
                    await asyncio.sleep(0.1)
                await asyncio.create_task(use(db, "limited/free"))
                with pytest.raises(quorate.LockBusy):
                    await asyncio.create_task(use(db, "limited/0", wait=0.1))
                await use(db, "limited/0")  # a re-entry
                assert waiters() == [1, 2]
            await tasks

    run(work())


def test_a_lock_that_nobody_can_release_is_released_and_a_reachable_one_is_kept(nodes, observer):
    async def cancelled(lock):
        await lock.acquire()
        raise asyncio.CancelledError

    with quorate.Client(nodes, timeout=60, lock_lease=9) as db:
        db.lock("kept/thread").acquire()
        kept = [
            in_thread(db.lock("kept/guard").acquire),
            quorate.LockSession(nodes, timeout=60, lease=9).acquire("kept/session"),
        ]
        lock = db.lock("abandoned/thread")
        in_thread(lock.acquire)
        task_lock = aio.Client(nodes, timeout=60, lock_lease=9).lock("abandoned/task")
        with pytest.raises(asyncio.CancelledError):
            asyncio.run(cancelled(task_lock))
        quorate.LockSession(nodes, timeout=60, lease=9).acquire("abandoned/session")
        wait_until(lambda: not is_held(observer, "abandoned/"))
        assert len(list(observer.locks("kept/"))) == 3
        for guard in kept:
            guard.release()


def test_a_block_that_a_signal_interrupts_at_its_entry_or_exit_keeps_no_lock(
    nodes, observer, monkeypatch
):
    def interrupt_after(*arguments):
        original(*arguments)
        raise KeyboardInterrupt

    def interrupt_before(*_):
        raise KeyboardInterrupt

    original = _lease_thread.run
    with quorate.Client(nodes, timeout=60, lock_lease=9) as db:
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(_lease_thread, "run", interrupt_after)
            with db.lock("interrupted/entry"):
                pass
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            with db.lock("interrupted/exit") as guard:
                patch.setattr(_lease_thread, "run", interrupt_before)
        wait_until(lambda: not is_held(observer, "interrupted/"))
        assert guard.lost
