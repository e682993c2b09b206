# SPDX-License-Identifier: Apache-2.0
"""Kills nodes and pauses clients. A fenced resource must never accept two holders at once."""

import json
import os
import pathlib
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import BINARY
from locking import PACKAGE, nodes_of, quorate
from proxy import ForgetfulProxy, ForgetfulRedisProxy

LOCK = "guarded"


def leader_of_locks(cluster):
    """Returns the leader of the group that stores the locks."""
    client = cluster.running()[0].client(10)
    answer = client.insist("GET", "/v1/locks:stats")
    client.close()
    assert answer.ok, answer
    return cluster.leader(int(answer.headers["Quorate-Group"]))


class Fenced:
    """A correctly fenced resource. It rejects a writer whose token is smaller than any that it has
    seen. Readers may arrive in any order, so their tokens are compared only with those of
    writers."""

    def __init__(self):
        self._guard = threading.Lock()
        self.newest, self.newest_writer = 0, 0
        self.writes, self.refused, self.complaints = 0, 0, []
        self._inside = {}

    def enter(self, token, shared):
        with self._guard:
            if token < (self.newest_writer if shared else self.newest):
                self.refused += 1
                return False
            self.newest = max(self.newest, token)
            if not shared:
                self.newest_writer = token
            others = [each for each in self._inside.values() if not (shared and each)]
            if others:
                self.complaints.append(f"token {token} came in while {self._inside} were there")
            self._inside[token] = shared
            self.writes += 1
            return True

    def leave(self, token):
        with self._guard:
            self._inside.pop(token, None)


def visit(session, resource, shared):
    with session.acquire(LOCK, shared=shared, wait=60) as held:
        if resource.enter(held.token, shared):
            time.sleep(0.001)
            resource.leave(held.token)


def test_mutual_exclusion_holds_while_leaders_are_killed(cluster, rounds):
    resource, stop, failures = Fenced(), threading.Event(), []

    def work(number):
        try:
            with quorate.LockSession(nodes_of(cluster), lease=10, timeout=60) as session:
                while not stop.is_set():
                    visit(session, resource, number % 3 == 0)
        except quorate.Error as error:
            failures.append(f"worker {number}: {type(error).__name__}: {error}")

    workers = [threading.Thread(target=work, args=(number,)) for number in range(8)]
    for worker in workers:
        worker.start()
    for _ in range(rounds(3)):
        before = resource.writes
        cluster.wait(lambda: "" if resource.writes > before + 100 else "no grants")
        victim = leader_of_locks(cluster)
        victim.kill()
        after = resource.writes
        cluster.wait(lambda: "" if resource.writes > after + 20 else "no grants without it")
        victim.start()
        cluster.wait(lambda: "" if victim.ready() else "it does not come back")
    stop.set()
    for worker in workers:
        worker.join(90)
        assert not worker.is_alive()
    assert not failures, failures
    assert not resource.complaints, resource.complaints
    assert resource.refused == 0, "nobody's lease was lost, so nobody came late"


def test_a_new_leader_grants_a_silent_holder_one_more_lease(cluster):
    lease = 8.0
    for attempt in range(5):
        name, begun = f"silent/{attempt}", time.monotonic()
        client = cluster.running()[0].client(30)
        body = json.dumps({"owner": name, "lease": f"{int(lease * 1000)}ms"})
        assert client.insist("POST", f"/v1/locks/{name}/acquire", body).ok
        client.close()
        time.sleep(lease / 2)
        victim = leader_of_locks(cluster)
        before = time.monotonic()
        victim.kill()
        killed = time.monotonic()
        with quorate.LockSession(nodes_of(cluster), lease=10, timeout=60) as session:
            with session.acquire(name, wait=120):
                granted = time.monotonic()
        victim.start()
        cluster.wait(lambda: "" if victim.ready() else "it does not come back")
        if killed - begun < lease:  # otherwise the lease expired before the kill: retry
            assert granted - before >= lease, "the new leader counted from before its time"
            return
    raise AssertionError("this machine is too slow for the test to say anything")


# Writes with its fencing token, and writes again when it is resumed.
WRITER = r"""
import os, pathlib, sys, time
sys.path.insert(0, sys.argv[1])
import quorate
fence = os.environ["QUORATE_LOCK_NAME"], int(os.environ["QUORATE_LOCK_TOKEN"])
def write(client, value):
    try:
        return client.put("data", value, fence=fence) > 0
    except quorate.PreconditionFailed:
        return False
with quorate.Client(sys.argv[2]) as client:
    assert write(client, sys.argv[3])
    print("wrote", flush=True)
    if sys.argv[3] == "first":
        while not pathlib.Path(sys.argv[4]).exists():
            time.sleep(0.02)
        print("late write", "taken" if write(client, "late") else "refused", flush=True)
        time.sleep(30)
"""


def test_a_paused_client_loses_its_lock_only_after_its_lease(cluster, tmp_path):
    script = tmp_path / "writer.py"
    script.write_text(WRITER)
    nodes, awake = ",".join(nodes_of(cluster)), tmp_path / "awake"
    lease = 4.0

    def guarded(name, *words, lasts=60.0):
        return [
            BINARY,
            "lock",
            "paused",
            "--lease",
            f"{int(lasts * 1000)}ms",
            "--grace",
            "2s",
            "--node",
            nodes,
            *words,
            "--",
            sys.executable,
            str(script),
            PACKAGE,
            nodes,
            name,
            str(awake),
        ]

    first = subprocess.Popen(
        guarded("first", lasts=lease),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert first.stdout.readline() == "wrote\n"
    # The lock outlasts its lease, because the holder renews it.
    time.sleep(lease * 1.5)
    refused = subprocess.run(guarded("second", "--try"), capture_output=True, text=True, timeout=60)
    assert refused.returncode == 1, refused

    os.killpg(first.pid, signal.SIGSTOP)
    stopped = time.monotonic()
    second = subprocess.run(
        guarded("second", "--wait", "60s"), capture_output=True, text=True, timeout=90
    )
    passed = time.monotonic() - stopped
    assert second.returncode == 0 and second.stdout == "wrote\n", second
    # The last renewal was at most a third of the lease before the holder was paused.
    assert passed > lease * 0.6, f"the lock was taken away after {passed:.1f} s"

    awake.touch()
    os.killpg(first.pid, signal.SIGCONT)
    out, errors = first.communicate(timeout=60)
    assert first.returncode == 5, (first.returncode, errors)
    assert "lost" in errors
    assert "late write taken" not in out
    with quorate.Client(nodes) as client:
        assert client.get("data").text == "second"


# A process that takes a lock, writes, is paused until its lease expires, and writes again. It never
# checks the clock, and its fence is only a name and a number.
SLEEPER = r"""
import pathlib, sys, time
sys.path.insert(0, sys.argv[1])
import quorate
with quorate.LockSession(sys.argv[2], lease=2, timeout=60) as session:
    held = session.acquire("slept")
    fence = held.fence
    with quorate.Client(sys.argv[2], timeout=60) as client:
        client.put("slept/data", "first", fence=fence)
        print(held.token, flush=True)
        while not pathlib.Path(sys.argv[3]).exists():
            time.sleep(0.02)
        for change in (lambda: client.put("slept/data", "late", fence=fence),
                       lambda: client.delete("slept/data", fence=fence)):
            try:
                change()
                print("done", flush=True)
            except quorate.PreconditionFailed as error:
                print(error, flush=True)
"""


def test_a_write_of_a_holder_paused_beyond_its_lease_is_refused(cluster, tmp_path):
    script, awake = tmp_path / "sleeper.py", tmp_path / "awake"
    script.write_text(SLEEPER)
    nodes = ",".join(nodes_of(cluster))
    sleeper = subprocess.Popen(
        [sys.executable, str(script), PACKAGE, nodes, str(awake)], stdout=subprocess.PIPE, text=True
    )
    first = int(sleeper.stdout.readline())
    os.kill(sleeper.pid, signal.SIGSTOP)
    with (
        quorate.LockSession(nodes, lease=10, timeout=60) as session,
        quorate.Client(nodes, timeout=60) as client,
    ):
        with session.acquire("slept", wait=120) as held:
            assert held.token > first
            client.put("slept/data", "second", fence=held)
            awake.touch()
            os.kill(sleeper.pid, signal.SIGCONT)
            said, _ = sleeper.communicate(timeout=120)
            assert client.get("slept/data").text == "second"
    for line in said.splitlines():
        assert f"token {first} " in line and f"older than {held.token}" in line, said
    assert len(said.splitlines()) == 2, said


# ---- a paused node, and a cluster that is down ---------------------------------------------------


def waiter_of(cluster, waits_at):
    """Returns the node addresses, starting with the node that will be paused."""
    others = [node for node in cluster.nodes.values() if node is not waits_at]
    return [f"127.0.0.1:{node.http}" for node in [waits_at, *others]]


def holder_of(node, name):
    answer = node.client(30).insist("GET", f"/v1/locks/{name}")
    return answer.json()["holders"] if answer.ok else []


@pytest.mark.parametrize("kind", ["command line", "python"])
def test_a_client_that_waits_at_a_paused_node_still_gets_its_grant(cluster, kind):
    """Other nodes renew the owner's lease, so a missed grant would block the lock forever."""
    still = cluster.followers(1)[0]
    nodes = waiter_of(cluster, still)
    got = []
    with quorate.LockSession(nodes[1:], lease=60, timeout=60) as holder:
        held = holder.acquire("still")

        def wait_by_python():
            with quorate.LockSession(nodes, lease=30, timeout=60) as session:
                with session.acquire("still", wait=300) as mine:
                    got.append(mine.token)

        def wait_by_command():
            done = subprocess.run(
                [
                    BINARY,
                    "lock",
                    "still",
                    "--lease",
                    "30s",
                    "--node",
                    ",".join(nodes),
                    "--",
                    "sh",
                    "-c",
                    "echo $QUORATE_LOCK_TOKEN",
                ],
                capture_output=True,
                text=True,
                timeout=300,
            )
            got.append(int(done.stdout))

        waiter = threading.Thread(target=wait_by_python if kind == "python" else wait_by_command)
        waiter.start()
        cluster.wait(lambda: "" if holder.info("still").waiter_count == 1 else "nobody waits")
        still.pause()
        try:
            token = held.token
            held.release()
            waiter.join(120)
            assert got and got[0] > token, "it holds the lock and does not know it"
        finally:
            still.resume()
            waiter.join(60)


def test_a_wait_survives_the_failure_of_one_node_after_another(cluster):
    """`timeout` limits a single call. The wait and the lease continue across calls."""
    timeout, got = 4.0, []
    first, second = cluster.followers(1)
    nodes = nodes_of(cluster)
    theirs = [f"127.0.0.1:{node.http}" for node in (first, second)]
    with (
        quorate.LockSession(nodes, lease=60, timeout=60) as holder,
        quorate.LockSession(theirs, lease=60, timeout=timeout) as waiter,
    ):
        held = holder.acquire("long")
        waits = threading.Thread(target=lambda: got.append(waiter.acquire("long", wait=300).token))
        waits.start()
        for node in (first, second, first):
            cluster.wait(lambda: "" if holder.info("long").waiter_count == 1 else "-")
            node.kill()
            time.sleep(timeout)
            node.start()
            cluster.wait(lambda node=node: "" if node.ready() else "it does not come back")
        token = held.token
        held.release()
        waits.join(60)
        assert got and got[0] > token


def take_turns(kind, node, proxy):
    """Runs four clients, each of which takes the same lock several times."""
    if kind == "cpp":
        program = pathlib.Path(BINARY).parent / "clients/cpp/examples/example-remote_locks"
        subprocess.run([program, "-", proxy.address], check=True, timeout=120)
        return

    def by_command():
        for _ in range(3):
            subprocess.run(
                [
                    BINARY,
                    "lock",
                    "turns",
                    "--wait",
                    "100s",
                    "--node",
                    proxy.address,
                    "--",
                    "sleep",
                    "0.3",
                ],
                check=True,
                timeout=120,
            )

    def by_python():
        with quorate.LockSession(proxy.address) as session:
            # Listing the session's locks takes two pages, and the second is empty.
            session.acquire("with turns " + session.owner)
            for _ in range(5):
                with session.acquire("turns", wait=100):
                    time.sleep(0.1)
                holders = [one["owner"] for one in holder_of(node, "turns")]
                assert session.owner not in holders, "one release was not enough"

    with ThreadPoolExecutor(4) as threads:
        work = by_python if kind == "python" else by_command
        for each in [threads.submit(work) for _ in range(4)]:
            each.result()


@pytest.mark.parametrize("kind", ["command line", "python", "cpp"])
def test_a_wait_that_outlasts_its_idempotency_key_is_granted_once(cluster, kind):
    """A lock granted twice would never be fully released, and the others would starve."""
    node = cluster.nodes[1]
    # The C++ example holds the lock so briefly that on a fast machine no client would wait.
    with (
        ForgetfulRedisProxy(node, at_once=0.005, keeps=0.02)
        if kind == "cpp"
        else ForgetfulProxy(node)
    ) as proxy:
        take_turns(kind, node, proxy)
        print(f"{proxy.refused} repetitions were refused")
        assert proxy.refused > 5, "no repetition said how old it was"
    assert node.client(30).insist("GET", "/v1/locks/turns").status == 404


class Interrupted(Exception):
    pass


def test_an_interrupted_waiter_is_not_granted_the_lock(cluster):
    def interrupt(*_):
        raise Interrupted

    before = signal.signal(signal.SIGALRM, interrupt)
    try:
        with (
            quorate.LockSession(nodes_of(cluster), lease=60, timeout=30) as holder,
            quorate.LockSession(nodes_of(cluster), lease=3, timeout=30) as waiter,
        ):
            held = holder.acquire("left")
            signal.setitimer(signal.ITIMER_REAL, 1.0)
            with pytest.raises(Interrupted):
                waiter.acquire("left")
            cluster.wait(lambda: "" if holder.info("left").waiter_count == 0 else "it waits on")
            held.release()
            with holder.acquire("left", wait=20), waiter.acquire("another", wait=20):
                pass
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def test_an_unanswered_release_is_retried_while_the_session_lives(cluster):
    with quorate.LockSession(nodes_of(cluster), lease=30, timeout=1) as session:
        held = session.acquire("owed", wait=30)
        for node in cluster.nodes.values():
            node.pause()
        try:
            held.release()
        finally:
            for node in cluster.nodes.values():
                node.resume()
        cluster.wait(lambda: "" if not holder_of(cluster.nodes[1], "owed") else "it is held still")
        assert not session.lost
        session.acquire("owed", wait=30).release()


WORKER = """
for i in $(seq 1200); do
  date > {beat}
  sleep 0.05
done
"""


def test_a_command_is_killed_if_the_cluster_is_down_for_longer_than_the_lease(cluster, tmp_path):
    beat, script = tmp_path / "beat", tmp_path / "job.sh"
    worker = tmp_path / "worker.sh"
    worker.write_text(WORKER.format(beat=beat))
    # One worker is a child of the script and ignores SIGTERM. The other is detached in its own
    # session.
    script.write_text(f"(trap '' TERM; sh {worker}) & setsid sh {worker} & wait")
    process = subprocess.Popen(
        [
            BINARY,
            "lock",
            "whole",
            "--lease",
            "2s",
            "--grace",
            "1s",
            "--node",
            ",".join(nodes_of(cluster)),
            "--",
            "sh",
            str(script),
        ],
        stderr=subprocess.PIPE,
        text=True,
    )
    cluster.wait(lambda: "" if beat.exists() else "the command does not run")
    for node in cluster.nodes.values():
        node.pause()
    try:
        _, errors = process.communicate(timeout=60)
        before = beat.stat().st_mtime_ns
        time.sleep(1)
        assert beat.stat().st_mtime_ns == before, "what the command began goes on without the lock"
    finally:
        for node in cluster.nodes.values():
            node.resume()
    assert process.returncode == 5 and "the lock was lost" in errors, (process.returncode, errors)


def test_a_waiting_command_does_not_run_after_its_lease_has_expired(cluster):
    with quorate.LockSession(nodes_of(cluster), lease=60, timeout=30) as holder:
        holder.acquire("gone")
        process = subprocess.Popen(
            [
                BINARY,
                "lock",
                "gone",
                "--lease",
                "2s",
                "--timeout",
                "1",
                "--node",
                ",".join(nodes_of(cluster)),
                "--",
                "echo",
                "it runs",
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        cluster.wait(lambda: "" if holder.info("gone").waiter_count == 1 else "nobody waits")
        for node in cluster.nodes.values():
            node.kill()
        said, errors = process.communicate(timeout=60)
        assert (process.returncode, said) == (5, ""), errors
        assert "before the command began" in errors
        for node in cluster.nodes.values():
            node.start()
