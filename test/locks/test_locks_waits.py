# SPDX-License-Identifier: Apache-2.0
"""Waiting for locks on the command line while nodes stop or responses are delayed."""

import os
import signal
import subprocess
import threading
import time

import pytest

from cluster import BINARY, free_port
from locking import nodes_of, quorate
from proxy import ForgetfulProxy, Proxy


def lock(*words, nodes):
    return subprocess.Popen(
        [BINARY, "lock", *words[:1], "--node", ",".join(nodes), *words[1:]],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def end_of(process, within=60):
    try:
        said, error = process.communicate(timeout=within)
    finally:
        process.kill()
    return process.returncode, said + error


def wait_for_waiter(cluster, session, name):
    cluster.wait(lambda: "" if session.info(name).waiter_count == 1 else "nobody waits")


@pytest.mark.parametrize("verb", ["acquire", "upgrade"])
def test_a_wait_goes_on_when_its_node_stops(cluster, verb):
    stops = cluster.followers(1)[0]
    others = [node for node in cluster.nodes.values() if node is not stops]
    nodes = [f"127.0.0.1:{node.http}" for node in (stops, *others)]
    with quorate.LockSession(nodes[1:], lease=60, timeout=60) as holder:
        held = holder.acquire("moved", shared=verb == "upgrade")
        words = ["moved", "--owner", "me", "--lease", "60s"]
        if verb == "upgrade":
            assert end_of(lock("acquire", *words, "--shared", nodes=nodes))[0] == 0
            words = ["moved", "me"]
        waits = lock(verb, *words, "--wait", "100s", nodes=nodes)
        wait_for_waiter(cluster, holder, "moved")
        stops.stop()
        threading.Timer(1, held.release).start()
        code, said = end_of(waits)
        assert code == 0 and "token" in said, said


def test_a_conflicting_semaphore_limit_is_refused_although_a_node_is_down(cluster):
    nodes = [f"127.0.0.1:{free_port()}", *nodes_of(cluster)]
    with quorate.LockSession(nodes[1:], lease=60) as holder:
        holder.acquire_permits("pool", limit=5)
        code, said = end_of(lock("pool", "--permits", "1/4", "--", "true", nodes=nodes))
        assert code == 1 and "semaphore with the limit 5" in said, said


class LateAnswers(Proxy):
    """Grants reach the client only when `released` is set."""

    def __init__(self, node):
        super().__init__(node)
        self.granted, self.released = threading.Event(), threading.Event()

    def pass_on(self, client, body, headers):
        response = self.send(client, body, headers).getresponse()
        answer = response.read()
        if "acquire" in client.path and b"background" not in body:
            self.granted.set()
            self.released.wait(60)
        client.answer(response.status, answer)


def test_sigterm_during_an_acquire_releases_the_lock_that_was_just_granted(cluster):
    """The owner stays alive in the outer command. The inner command tries to cancel for at most a
    second, which a slow cluster may miss. In that case the test tries again."""
    with quorate.LockSession(nodes_of(cluster), owner="outer", lease=60) as outer:
        outer.acquire("kept")
        for turn in range(20):
            with LateAnswers(cluster.nodes[1]) as proxy:
                ended = lock(
                    f"inner{turn}", "--owner", "outer", "--", "true", nodes=[proxy.address]
                )
                assert proxy.granted.wait(60)
                os.kill(ended.pid, signal.SIGTERM)
                told = time.monotonic()
                end_of(ended)
                was_quick = time.monotonic() - told < 1
                proxy.released.set()
            if was_quick:
                break
        assert was_quick
        with pytest.raises(quorate.NotFound):
            outer.info(f"inner{turn}")
        assert outer.info("kept").holders


def test_permits_are_released_once_even_if_idempotency_keys_expire(cluster):
    with (
        ForgetfulProxy(cluster.nodes[1]) as proxy,
        quorate.LockSession(proxy.address, lease=60) as session,
    ):
        permits = [session.acquire_permits("pool", limit=9) for _ in range(9)]
        for left in reversed(range(9)):
            permits.pop().release()
            assert session.acquire("other", wait=30).release() is None, "no release is pending"
            used = session.info("pool").used if left else 0
            assert used == left
        assert proxy.refused > 3
