# SPDX-License-Identifier: Apache-2.0
"""Both Python clients send their calls to the leaders, at addresses that they may use."""

import asyncio
import inspect
import pathlib
import random
import secrets
import socket
import sys
import types
from concurrent.futures import ThreadPoolExecutor

import pytest

from waiting import wait_until

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "clients/python"))

import quorate
import quorate.aio
from quorate import _async_transport, _calls, _health, _nodes, _transport
from quorate._http import Response
from quorate._keys import Keys
from quorate._leaders import Home, Leaders, home_of
from quorate._nodes import Node, Route

from cluster import STEADY, Cluster
from locking import nodes_of


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("routing") / "cluster", settings=STEADY) as made:
        yield made.start()


@pytest.fixture
def attempts(monkeypatch):
    """The port, and the id of the executing node, of each response that is not to a probe."""
    seen = []

    def record(node, call, response):
        if not call.is_probe:
            seen.append((node.port, int(response.header("quorate-node") or 0)))
        return response

    def attempt(self, node, call, timeout):
        return record(node, call, blocking(self, node, call, timeout))

    async def async_attempt(self, node, call, timeout):
        return record(node, call, await asynchronous(self, node, call, timeout))

    blocking, asynchronous = _transport.Transport._attempt, _async_transport.Transport._attempt
    monkeypatch.setattr(_transport.Transport, "_attempt", attempt)
    monkeypatch.setattr(_async_transport.Transport, "_attempt", async_attempt)
    monkeypatch.setattr(_nodes, "_SEARCH_INTERVAL", 0.5)
    return seen


@pytest.fixture(params=[quorate, quorate.aio], ids=["threads", "asyncio"])
def connect(request):
    """Returns a client, and a function that completes one of its calls."""
    clients = []
    with asyncio.Runner() as runner:

        def finish(result):
            return runner.run(result) if inspect.iscoroutine(result) else result

        def make(nodes, **options):
            clients.append(request.param.Client(nodes, timeout=120, **options))
            return clients[-1], finish

        yield make
        for client in clients:
            finish(client.close())


def use_all_services(db, finish):
    """The names are in all four groups."""
    for name in ("a", "b", "c", "d"):
        finish(db.put(name, "1"))
        finish(db.get(name))
        finish(db.get_many([f"{{{name}}}1", f"{{{name}}}2"]))
        finish(db.queue(name).produce("1"))
        finish(db.tasks(name).run("routed").submit(quorate.Task(secrets.token_hex(), 1)))
    finish(db.cache("routed").put("k", "1"))


def wait_until_direct(cluster, attempts, use):
    def is_direct():
        attempts.clear()
        use()
        return set(attempts) <= {(node.http, node.number) for node in cluster.nodes.values()}

    wait_until(is_direct, 120)
    assert attempts


def test_calls_go_to_the_leaders_among_the_configured_nodes(shared, attempts, connect):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        first, *others = nodes_of(shared)
        db, finish = connect([first, *others, f"127.0.0.1:{silent.getsockname()[1]}"])
        finish(db.cache("routed").configure())
        wait_until_direct(shared, attempts, lambda: use_all_services(db, finish))


def test_other_addresses_are_used_only_with_discovery(shared, attempts, connect):
    db, finish = connect(nodes_of(shared)[:1], discover=True)
    finish(db.cache("routed").configure())
    wait_until_direct(shared, attempts, lambda: use_all_services(db, finish))
    attempts.clear()
    db, finish = connect(nodes_of(shared)[:2])
    for _ in range(5):
        use_all_services(db, finish)
    assert shared.nodes[3].http not in dict(attempts)


def test_the_first_call_does_not_wait_for_a_silent_minority(shared, connect, monkeypatch):
    """No check times out, so a call that waited for one of them would never return."""
    monkeypatch.setattr(_health, "CHECK_TIMEOUT", 3600)
    for transport in (_transport.Transport, _async_transport.Transport):
        monkeypatch.setattr(transport._probe, "__defaults__", (3600,))
    with (
        socket.create_server(("127.0.0.1", 0)) as first,
        socket.create_server(("127.0.0.1", 0)) as second,
    ):
        silent = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in (first, second)]
        db, finish = connect([*silent, *nodes_of(shared)], attempt_timeout=120)
        finish(db.put("first", "1"))


def test_concurrent_first_calls_check_each_address_at_most_once(shared, monkeypatch):
    checked, request = [], _calls.Settings.request

    def note(settings, call, node):
        checked.extend([node] * (call.path == "/readyz"))
        return request(settings, call, node)

    async def get_all():
        async with quorate.aio.Client(nodes, **patient) as db:
            await asyncio.gather(*(db.get("none") for _ in range(20)))

    def get_from_threads():
        with ThreadPoolExecutor(20) as callers, quorate.Client(nodes, **patient) as db:
            list(callers.map(db.get, ["none"] * 20))

    monkeypatch.setattr(_calls.Settings, "request", note)
    monkeypatch.setattr(_health, "monitor_of", lambda *_: None)  # a slow call would check its node
    patient = {"timeout": 120, "attempt_timeout": 120}
    for run in (lambda: asyncio.run(get_all()), get_from_threads):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            nodes = [f"127.0.0.1:{silent.getsockname()[1]}", nodes_of(shared)[0]]
            checked.clear()
            run()
        assert [node.port for node in checked].count(shared.nodes[1].http) == 1


@pytest.mark.parametrize(
    "results, is_decided, chosen",
    [
        (["pending", "foreign"], False, 0),
        (["pending", "foreign", "ours"], False, 0),
        (["pending", "", ""], False, 0),
        (["ours", "pending", "pending"], True, 0),
        (["failed", "ours", "pending"], True, 1),
        (["pending", "foreign", "ours", "ours", "ours"], True, 2),
        (["failed", "failed"], True, 0),
        (["failed", "foreign", "pending", "pending", "pending"], False, 1),
        (["failed", "foreign", "ours", "ours", "pending"], False, 1),
        (["failed", "foreign", "ours", "ours", "ours"], True, 2),
        (["failed", "ours", "ours", "pending", "pending"], True, 1),
    ],
)
def test_a_later_address_is_chosen_only_with_a_majority_or_after_the_earlier_ones_fail(
    results, is_decided, chosen
):
    """Without a decision, `chosen` is the choice after the timeout."""
    nodes = [Node("a", port) for port in range(len(results))]
    route = Route(nodes)
    checks = _health.FirstChecks(route, 3600)
    for node, result in zip(nodes, results, strict=True):
        response = types.SimpleNamespace(header={"quorate-cluster": result}.get)
        if result != "pending":
            checks.record(node, None if result == "failed" else response)
    assert (checks.next_step() is None) == is_decided
    checks.finish()
    assert route.node == nodes[chosen] and not route.awaits_first_node
    assert route.cluster == (results[chosen] if results[chosen] in ("ours", "foreign") else "any")


def test_a_first_node_that_responds_within_its_head_start_is_the_only_one_checked():
    first, _ = nodes = [Node("a", port) for port in (1, 2)]
    checks = _health.FirstChecks(Route(nodes), 3600)
    assert checks.next_step()[0] == [first]
    checks.record(first, Response(200, b""))
    assert checks.next_step() is None
    assert not Route([first]).awaits_first_node


def test_a_call_fails_over_to_a_discovered_node(cluster, attempts, connect):
    db, finish = connect(nodes_of(cluster)[:1], discover=True)

    def reaches_another_node():
        for name in ("a", "b", "c", "d"):
            finish(db.queue(name).produce("1"))
        return len(dict(attempts)) > 1

    wait_until(reaches_another_node, 120)
    cluster.nodes[1].kill()
    finish(db.put("k", "1"))
    assert finish(db.get("k")).text == "1"


def test_a_rejected_certificate_ends_a_call_only_if_all_addresses_have_one():
    settings = _calls.Settings(["a:1", "a:2"], {"timeout": 3600})
    (restarting, untrusted), route = settings.nodes, Route(settings.nodes)
    retry = _calls.Retry(_calls.Call("GET", "/", parse=bool), settings, route, None)
    retry.failed(restarting, _calls.ConnectionLost(False, "refused"))
    retry.failed(untrusted, _calls.CertificateRejected("wrong name"))
    assert route.node == restarting
    with pytest.raises(quorate.Unauthenticated, match="expired"):
        retry.failed(restarting, _calls.CertificateRejected("expired"))


def test_a_lock_session_goes_to_the_leader_of_its_domain(shared, attempts):
    for domain in range(3):
        with quorate.LockSession(nodes_of(shared), domain=domain, lease=600, timeout=120) as locks:
            wait_until_direct(shared, attempts, lambda: locks.acquire("routed").release())


def test_a_few_wrong_guesses_reveal_all_ranges_of_slots():
    leaders, wrong, slots = Leaders(), 0, random.Random(1).choices(range(16384), k=20_000)
    for slot in slots:
        group = str(slot * 36 // 16384)
        wrong += leaders.of(Home(None, slot)) != group
        leaders.record(Home(None, slot), group, group)
    assert wrong < 400
    assert leaders.of(Home(b"other", 0)) is None


def test_a_call_on_several_partitions_does_not_change_the_map_of_slots():
    """Its response names only one of their groups."""
    keys, leaders = Keys({}), Leaders()
    put = keys.put("a", "1", {}, {}).home
    leaders.record(keys.get_many(["a", "b"]).home, "1", "first")
    assert leaders.of(put) == "first"  # most keyspaces have only one partition
    leaders.record(keys.get_many(["{a}1", "{a}2"]).home, "2", "second")
    for call in (keys.get_many(["a", "b"]), keys.delete_range("a", None), keys.stats()):
        leaders.record(call.home, "1", "first")
        assert leaders.of(call.home) == leaders.of(put) == "second"


def test_a_name_has_the_slot_that_redis_cluster_gives_it():
    names = [b"foo", b"x{foo}{y}", b"{}foo", b"{foo", b""]
    assert [home_of(name).slot for name in names] == [12182, 12182, 9500, 13308, 0]


def test_a_leader_gets_calls_only_after_it_has_identified_itself_and_until_it_fails():
    first, second = nodes = [Node("a", port) for port in (1, 2)]
    route, home = Route(nodes), home_of(b"q")
    route.note_leader(home, "5", "2")
    assert route.node_for(home) == first
    route.identify(second, "2")
    assert (route.node_for(home), route.node_for(None)) == (second, first)
    route.avoid(second)
    assert route.node_for(home) == first
    route.restore(second)
    route.leave(second)  # it has responded with an error
    assert route.node_for(home) == first
