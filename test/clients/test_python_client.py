# SPDX-License-Identifier: Apache-2.0
"""The Python client: every method, and its behaviour while nodes fail."""

import ast
import asyncio
import json
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from waiting import wait_until

PACKAGE = pathlib.Path(__file__).resolve().parents[2] / "clients/python"
sys.path.insert(0, str(PACKAGE))

import quorate  # noqa: E402
import quorate.aio  # noqa: E402


from cluster import BINARY, STEADY, Cluster  # noqa: E402
from locking import nodes_of  # noqa: E402


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """For tests that kill nothing."""
    with Cluster(tmp_path_factory.mktemp("client") / "cluster", settings=STEADY) as made:
        yield made.start()


def connect(cluster, **options):
    return quorate.Client(nodes_of(cluster), timeout=30, **options)


def test_single_key_operations_work(shared):
    with connect(shared) as db:
        assert db.get("k") is None and not db.exists("k")
        assert db.put("k", "väl") == 1
        item = db.get("k")
        assert (item.key, item.text, item.version, item.ttl) == (b"k", "väl", 1, None)
        with pytest.raises(quorate.AlreadyExists):
            db.put("k", "x", if_absent=True)
        with pytest.raises(quorate.PreconditionFailed):
            db.put("k", "x", if_version=7)
        with pytest.raises(quorate.NotFound):
            db.put("other", "x", if_present=True)
        with pytest.raises(TypeError):
            db.put("k", "x", if_nice=True)
        assert db.put("k", b"\xff\x00", if_version=1, ttl=60) == 2
        assert 50 < db.get("k").ttl <= 60
        assert db.persist("k") and db.get("k").ttl is None
        assert db.touch("k", 0.2)
        end = time.monotonic() + 30
        while db.get("k", "gone") != "gone":
            assert time.monotonic() < end, "it lives on"
        with pytest.raises(ValueError, match="must not be empty"):
            db.get("")
        assert not db.touch("none", 5) and not db.persist("none") and not db.persist("n")
        assert db.increment("n") == 1 and db.increment("n", -5) == -4
        assert db.append("t", "ab") == 2 and db.append("t", b"c") == 3
        assert db.set_range("t", 5, "z") == 6 and db.get("t").value == b"abc\0\0z"
        assert db.delete("t") and not db.delete("t")
        odd = bytes(range(256))
        db.put(odd, odd)
        assert db.get(odd).value == odd


def test_multi_key_operations_work(cluster):
    with connect(cluster) as db:
        items = {b"m/%03d" % n: b"\xfe%d" % n for n in range(250)}
        assert db.put_many(items) == 250
        found = db.get_many(["m/007", "none", b"m/249"])
        assert [item and item.value for item in found] == [b"\xfe7", None, b"\xfe249"]
        assert [item.key for item in db.scan("m/", page_size=7)] == sorted(items)
        assert db.touch_many(["m/007", "none", b"m/249"], ttl=60) == 2
        assert 50 < db.get("m/007").ttl <= 60 and db.get("m/008").ttl is None
        assert db.put_many({}) == db.delete_many([]) == db.touch_many([], ttl=1) == 0
        assert db.get_many([]) == []
        assert db.persist_many(["m/007"]) == 1 and db.get("m/007").ttl is None
        backwards = [item.key for item in db.scan(start="m/240", end="m/245", reverse=True)]
        assert backwards == [b"m/%03d" % n for n in (244, 243, 242, 241, 240)]
        db.put("other", "")
        assert (
            len(list(db.scan("m/", start="m/240"))) == len(list(db.scan("m/", end="m/010"))) == 10
        )
        assert not list(db.scan("m/", start="n")) and db.delete("other")
        assert db.delete_many(["m/000", "m/001", "none"]) == 2
        assert db.delete_prefix("m/") == 248
        assert db.stats().keys == 0


def test_keys_are_found_through_an_index(shared):
    with connect(shared) as db:
        db.put_many({f"p/{n}": json.dumps({"user": {"age": n % 7}}) for n in range(50)})
        assert db.create_index("ages", "user.age") is True
        assert db.create_index("ages", "user.age") is False
        wait_until(lambda: [each.state for each in db.indexes()] == ["ready"])
        found = [item.key.decode() for item in db.find("ages", equals=3, page_size=3)]
        assert found == sorted(f"p/{n}" for n in range(3, 50, 7))
        ages = [
            json.loads(item.value)["user"]["age"]
            for item in db.find("ages", above=1, to=4, reverse=True, page_size=5)
        ]
        assert ages == sorted((n % 7 for n in range(50) if 1 < n % 7 <= 4), reverse=True)
        assert db.delete_index("ages") is True
        assert db.delete_index("ages") is False
        with pytest.raises(quorate.NotFound):
            list(db.find("ages"))
        assert db.delete_prefix("p/") == 50


def test_transactions_and_rate_limits_work(shared):
    with connect(shared) as db:
        free = [quorate.Compare.exists("{u}seat", False)]
        take = [quorate.Op.put("{u}seat", "12A")]
        look = [quorate.Op.get("{u}seat")]
        assert db.txn(free, take, look).held
        second = db.txn(free, take, look)
        assert not second.held and second.answers[0].text == "12A"
        op = quorate.Op
        key, compare = b"{u}\xff", quorate.Compare
        result = db.txn(
            [compare.modified(key, "=", 0), compare.value("{u}seat", "!=", b"\xfe")],
            [
                op.get(key),
                op.touch(key, 9),
                op.put(key, b"\xfe", ttl=60),
                op.append(key, "a"),
                op.increment(key),
                op.persist(key),
                op.delete(key, if_version=2),
            ],
        )
        assert isinstance(result.answers.pop(4), quorate.Error)
        assert result.held and result.answers == [None, False, 1, 2, True, True]
        allowed = [db.rate_limit("r", burst=3, tokens=1, period=86_400).allowed for _ in range(5)]
        assert allowed == [True, True, True, False, False]


def test_a_watch_delivers_each_change_once_while_nodes_die(cluster):
    seen, ready = [], threading.Event()

    def look():
        with connect(cluster) as db:
            for change in db.watch("{w}"):
                if change.kind == "ready":
                    ready.set()
                else:
                    seen.append(change.value)
                if change.value == b"end":
                    return

    watcher = threading.Thread(target=look, daemon=True)
    watcher.start()
    assert ready.wait(30)
    with connect(cluster) as db:
        for number in range(60):
            db.put("{w}k", str(number))
            if number in (20, 40):
                victim = cluster.nodes[1 if number == 20 else 2]
                victim.kill()
                victim.start()
        db.put("{w}k", "end")
    watcher.join(60)
    assert seen == [str(number).encode() for number in range(60)] + [b"end"]


def test_a_watch_leaves_a_paused_node_and_ends_with_its_client(cluster, monkeypatch):
    monkeypatch.setattr(quorate._transport, "WATCH_READ_TIMEOUT", 3600)  # only a probe can tell
    paused, *others = cluster.nodes.values()
    with ThreadPoolExecutor(1) as reader, connect(cluster) as db:
        changes = db.watch("flag")
        assert next(changes).kind == "ready"
        paused.pause()
        try:
            with quorate.Client([f"127.0.0.1:{node.http}" for node in others], timeout=60) as other:
                other.put("flag", "off")
            assert reader.submit(next, changes).result(60).value == b"off"
        finally:
            paused.resume()
        rest = reader.submit(list, changes)
        db.close()
        assert rest.result(60) == []


def test_both_clients_leave_a_paused_node_and_apply_their_writes_once(cluster):
    """The timeouts are so long that only a health check can move a call."""

    async def increment():
        async with quorate.aio.Client(nodes_of(cluster), **patient) as db:
            await db.get("moved")
            paused.pause()
            is_paused.set()
            return await db.increment("moved")

    patient, paused = {"timeout": 300, "attempt_timeout": 300}, cluster.nodes[1]
    is_paused = threading.Event()
    with ThreadPoolExecutor(2) as callers, quorate.Client(nodes_of(cluster), **patient) as db:
        db.get("moved")
        try:
            calls = [callers.submit(asyncio.run, increment())]
            assert is_paused.wait(60)
            calls.append(callers.submit(db.increment, "moved"))
            assert sorted(call.result(60) for call in calls) == [1, 2]
        finally:
            paused.resume()
        cluster.wait_healthy()
        assert db.get("moved").text == "2"


def test_each_increment_is_applied_once_while_nodes_are_killed(cluster):
    with connect(cluster) as db:
        for number in range(1, 61):
            if number % 20 == 0:
                victim = cluster.nodes[number // 20]
                victim.kill()
                victim.start()
            assert db.increment("once") == number


def test_a_request_that_a_node_received_before_it_died_has_an_unknown_outcome():
    listener = socket.create_server(("127.0.0.1", 0))

    def serve():
        link, _ = listener.accept()
        with link:
            for number in (b"1", b"2"):
                asked = b""
                while not asked.endswith(b"\r\n\r\n" + number):
                    asked += link.recv(65536)
                if number == b"1":
                    link.sendall(b'HTTP/1.1 200 OK\r\nContent-Length: 13\r\n\r\n{"version":1}')
            listener.close()  # the pooled connection breaks, and no new one can be opened

    node = threading.Thread(target=serve)
    node.start()
    with quorate.Client(f"127.0.0.1:{listener.getsockname()[1]}", timeout=3) as db:
        assert db.put("k", "1") == 1
        with pytest.raises(quorate.UnknownOutcome):
            db.put("k", "2")
    node.join()


def test_reads_may_have_bounded_staleness(shared):
    with connect(shared, consistency="bounded", bound=5) as db:
        db.put("bounded", "v")
        time.sleep(5)  # a read may miss a write that is younger than the bound
        assert db.get("bounded").text == "v"
        assert [item.key for item in db.scan("bounded")] == [b"bounded"]
    for wrong in ({"consistency": "bounded"}, {"bound": 5}, {"consistency": "stale"}):
        with pytest.raises(ValueError):
            connect(shared, **wrong)


def together(number, work):
    """Runs work(0), work(1), ... in threads, and re-raises an exception from any of them."""
    failures = []

    def run(each):
        try:
            work(each)
        except BaseException as error:  # pylint: disable=broad-except
            failures.append(error)

    threads = [threading.Thread(target=run, args=(each,)) for each in range(number)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
        assert not thread.is_alive()
    if failures:
        raise failures[0]


def test_threads_share_a_client_and_see_only_their_own_responses(shared):
    with connect(shared) as db:

        def use(number):
            for turn in range(100):
                db.put(f"thread/{number}", f"{number}/{turn}")
                assert db.get(f"thread/{number}").text == f"{number}/{turn}"

        together(12, use)


class Interrupted(BaseException):
    """Like KeyboardInterrupt, or the timeout of a job framework."""


@pytest.fixture
def alarm():
    """Provides a function that interrupts the main thread after a number of seconds."""

    def interrupt(*_):
        raise Interrupted

    before = signal.signal(signal.SIGALRM, interrupt)
    yield lambda seconds: signal.setitimer(signal.ITIMER_REAL, seconds)
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, before)


def test_a_call_that_is_interrupted_leaves_no_response_for_the_next(shared, alarm):
    interrupted, quickest = 0, 30.0
    with connect(shared) as db:

        def read():
            for number in range(10):
                assert db.get(f"signal/{number}").text == str(number)

        db.put_many({f"signal/{number}": str(number) for number in range(10)})
        for _ in range(10):
            began = time.monotonic()
            read()
            quickest = min(quickest, time.monotonic() - began)
        for turn in range(200):
            try:
                alarm(quickest * (1 + turn % 20) / 20)
                read()
                alarm(0)
            except Interrupted:
                interrupted += 1
    assert interrupted > 20


# The client must work in the child of a process that has threads, such as its own for heartbeats.
FORKS_WITH_THREADS = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")


@FORKS_WITH_THREADS
def test_a_child_process_does_not_use_its_parents_connections(shared):
    with connect(shared) as db:
        db.put_many({"fork/parent": "parent", "fork/child": "child"})
        child = os.fork()
        name = "parent" if child else "child"
        try:
            # Mixed-up responses would usually just break the connection and cause a retry, so check
            # the pool.
            kept = 0 if child else len(db._transport._idle)  # pylint: disable=protected-access
            wrong = kept + sum(db.get(f"fork/{name}").text != name for _ in range(50))
        except BaseException:  # pylint: disable=broad-except
            wrong = 100
        if not child:
            os._exit(min(wrong, 1))  # pylint: disable=protected-access
        assert os.waitpid(child, 0)[1] == 0 and wrong == 0


@FORKS_WITH_THREADS
def test_a_child_process_does_not_release_its_parents_locks(shared):
    with quorate.LockSession(nodes_of(shared), timeout=30) as session:
        with session.acquire("fork/lock") as held:
            child = os.fork()
            if not child:
                held.release()
                session.close()
                os._exit(0 if held.lost else 1)  # pylint: disable=protected-access
            assert os.waitpid(child, 0)[1] == 0
            assert not held.lost and session.info("fork/lock").holders


def test_node_addresses_are_parsed_and_invalid_ones_are_refused(shared):
    hosts = nodes_of(shared)
    for given in (
        f"http://{hosts[0]}",
        f"http://{hosts[0]}/",
        f" {hosts[0]} , {hosts[1]},",
        [f"http://{host}" for host in hosts],
    ):
        with quorate.Client(given) as db:
            assert db.get("no such key") is None
    for wrong in (
        "127.0.0.1",
        "http://127.0.0.1",
        "localhost:http",
        ":8001",
        "a:0",
        "a:65536",
        "",
        [],
        "a:1 b:1",
        "redis://a:1",
        "http://a:1/v1",
        "::1:8001",
        "http://u:p@a:1",
        "http://a:1,https://b:1",
        8001,
        [8001],
    ):
        with pytest.raises((ValueError, TypeError), match="node|iterable"):
            quorate.Client(wrong)
    with pytest.raises(ValueError, match="use https"):
        quorate.Client("http://a:1", tls=True)
    with pytest.raises(TypeError, match="no such option: tokn"):
        quorate.Client("a:1", tokn="x")
    with pytest.raises(ValueError, match="printable"):
        quorate.Client("a:1", token="x\r\nEvil: 1")


def test_a_deposed_leader_changes_nothing(shared):
    nodes = nodes_of(shared)
    with (
        connect(shared) as db,
        quorate.LockSession(nodes, lease=6, timeout=30) as session,
        quorate.LockSession(nodes, timeout=30) as other,
    ):
        election = quorate.Election(session, "fences/leader")
        with pytest.raises(quorate.LeaseLost, match="does not lead"):
            db.put("fences/k", "early", fence=election)
        election.campaign()
        db.put("fences/k", "leader", fence=election)
        fence = election.fence
        assert db.increment("fences/n", fence=fence) == 1
        assert db.increment("fences/n", fence=fence[:2]) == 2

        assert other.break_lock("fences/leader") == 1
        held = other.acquire("fences/leader", wait=10)
        db.put("fences/k", "next", fence=held)
        with pytest.raises(quorate.PreconditionFailed):
            db.put("fences/k", "late", fence=fence)
        wait_until(lambda: not election.is_leader)  # the session notices at its next renewal
        with pytest.raises(quorate.LeaseLost, match="the lock was taken"):
            db.put("fences/k", "late", fence=election)
        for wrong in ("fences/leader", ("fences/leader",), ("fences/leader", None), 7):
            with pytest.raises(TypeError, match="fence must be"):
                db.put("fences/k", "wrong", fence=wrong)
        assert db.get("fences/k").text == "next"


def test_a_released_lock_cannot_be_used_as_a_fence(shared):
    with connect(shared) as db, quorate.LockSession(nodes_of(shared), timeout=30) as session:
        with session.acquire("fences/lock") as held:
            db.put("fences/l", "in time", fence=held)
        with pytest.raises(quorate.LeaseLost, match="released"):
            db.put("fences/l", "late", fence=held)
        assert db.get("fences/l").text == "in time"


def test_a_lock_session_refuses_a_second_thread_while_a_lock_is_held(shared):
    """The cluster would treat both threads as one owner, and locks are reentrant."""
    with quorate.LockSession(nodes_of(shared), timeout=30) as session:
        inside, refused = [], threading.Event()

        def lock(number):
            try:
                with session.acquire("threads/lock", wait=10):
                    inside.append(number)
                    assert refused.wait(20) and inside == [number]
            except RuntimeError:
                refused.set()
                raise

        with pytest.raises(RuntimeError, match="its own session"):
            together(2, lock)
        assert len(inside) == 1
        with session.acquire("threads/lock"):  # the other thread has released its locks
            pass


def test_an_unreachable_cluster_raises_unavailable():
    with quorate.Client("127.0.0.1:1", timeout=0.3) as db:
        with pytest.raises(quorate.Unavailable):
            db.put("k", "v")


def test_the_client_does_not_follow_a_redirect_to_an_unknown_address():
    other = socket.create_server(("127.0.0.1", 0))
    other.setblocking(False)
    node = socket.create_server(("127.0.0.1", 0))

    def serve():
        for retry in ("safe", "no"):
            body = '{"error":{"code":"not_leader","message":"-","retry":"' + retry + '"}}'
            link, _ = node.accept()
            with link:
                link.recv(65536)
                link.sendall(
                    f"HTTP/1.1 421 X\r\nQuorate-Leader: 127.0.0.1:{other.getsockname()[1]}"
                    f"\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
                )

    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    with quorate.Client(f"127.0.0.1:{node.getsockname()[1]}", token="secret") as db:
        with pytest.raises(quorate.Error):
            db.put("k", "v")
    with pytest.raises(BlockingIOError):
        other.accept()
    thread.join(timeout=10)
    assert not thread.is_alive(), "the second try went elsewhere"


def test_the_readme_uses_only_names_that_the_package_has():
    blocks = re.findall(r"^```python\n(.*?)^```$", (PACKAGE / "README.md").read_text(), re.M | re.S)
    assert len(blocks) >= 2
    for text in blocks:
        tree = ast.parse(text)
        for name in {
            each.attr
            for each in ast.walk(tree)
            if isinstance(each, ast.Attribute)
            and isinstance(each.value, ast.Name)
            and each.value.id == "quorate"
        }:
            assert hasattr(quorate, name), name
        for name in {
            each.attr
            for each in ast.walk(tree)
            if isinstance(each, ast.Attribute)
            and isinstance(each.value, ast.Name)
            and each.value.id == "db"
        }:
            assert hasattr(quorate.Client, name), name


def test_the_environment_gives_defaults_and_arguments_win(directory, tmp_path, monkeypatch):
    token, certs = tmp_path / "root.token", tmp_path / "certs"
    token.write_text("r" * 48 + "\n")
    token.chmod(0o600)
    subprocess.run([BINARY, "certs", "node", "1", "--dir", certs], check=True, capture_output=True)
    settings = {
        "tls.directory": str(certs),
        "access.control": True,
        "access.root_token_file": str(token),
    }
    with Cluster(directory, count=1, settings=settings) as made:
        made.nodes[1].start()
        address = f"127.0.0.1:{made.nodes[1].http}"
        monkeypatch.setenv("QUORATE_NODES", address)
        monkeypatch.setenv("QUORATE_TOKEN", f"@{token}")
        monkeypatch.setenv("QUORATE_TLS_AUTHORITY", str(certs / "ca.pem"))
        with quorate.Client(timeout=60) as db, quorate.Queue("jobs", timeout=60) as jobs:
            db.put("k", "v")
            jobs.produce("one")
        assert subprocess.check_output([BINARY, "kv", "get", "k"]).strip() == b"v"
        for wrong in ({"token": "qt_wrong"}, {"user": "nobody", "password": "x"}):
            with quorate.Client(**wrong) as db, pytest.raises(quorate.Unauthenticated):
                db.get("k")
        for name in ("NODES", "TOKEN", "TLS_AUTHORITY"):
            monkeypatch.setenv(f"QUORATE_{name}", "@wrong")
        with quorate.Client(address, token="r" * 48, tls_authority=str(certs / "ca.pem")) as db:
            assert db.get("k").text == "v"


def test_an_explicit_plain_address_wins_over_the_authority_variable(shared, monkeypatch):
    monkeypatch.setenv("QUORATE_TLS_AUTHORITY", "/nowhere/ca.pem")
    address = f"127.0.0.1:{shared.nodes[1].http}"
    for nodes, options in ((f"http://{address}", {}), (address, {"tls": False})):
        with quorate.Client(nodes, timeout=30, **options) as db:
            assert db.get("absent") is None
