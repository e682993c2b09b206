# SPDX-License-Identifier: Apache-2.0
"""Requests that are cheap by themselves, but meet the state that thousands of other requests have
built up. Each scenario once took time or memory in proportion to the product of two large numbers.
test/redis/test_redis_attacks.py has the same for single Redis commands."""

import collections
import concurrent.futures
import contextlib
import http.client
import json
import os
import socket
import time

import pytest
import redis

from cluster import IS_SANITIZED, STEADY, Cluster
from redis_attacks import BLOCKED_SECONDS_MAX, EXTRA_BYTES_MAX, SECONDS_MAX, longest_block
from redis_random import Connection, encoded
from usage import loop_seconds, most_resident, resident
from waiting import wait_until_read

pytestmark = pytest.mark.soak
SCENARIOS = {}


def scenario(function):
    """Registers a generator that builds up the state, yields, and then sends the attack."""
    SCENARIOS[function.__name__] = function


class Api:
    def __init__(self, node):
        self.node = node
        self.link = http.client.HTTPConnection("127.0.0.1", node.http, timeout=300)

    def call(self, method, path, status=200, **body):
        """Like the client libraries, this retries a request that was refused for overload."""
        deadline = time.monotonic() + self.link.timeout
        while True:
            self.link.request(method, f"/v1/{path}", json.dumps(body) if body else None)
            response = self.link.getresponse()
            text = response.read()
            if response.status != 429 or b'"overloaded"' not in text or time.monotonic() > deadline:
                break
        assert response.status == status, text
        return json.loads(text)

    def acquire(self, owner, *locks, status=200):
        return self.call(
            "POST",
            "locks:acquire",
            status,
            owner=owner,
            locks=locks,
            lease="1h",
            wait="1h",
            background=True,
        )

    def at_once(self, count, path, **body):
        """Sends the request on many connections, so that the commands share a log entry. A "#" in
        the body becomes the connection's number. Counts the errors or reasons of the responses."""
        with contextlib.ExitStack() as stack:
            links = [
                stack.enter_context(contextlib.closing(Api(self.node).link)) for _ in range(count)
            ]
            for number, link in enumerate(links):
                text = json.dumps(body).replace("#", str(number)).encode()
                link.request("POST", f"/v1/{path}", text[:-1], {"Content-Length": len(text)})
            for link in links:
                link.send(b"}")
            errors = [json.load(link.getresponse()).get("error", {}) for link in links]
        return collections.Counter(each.get("reason", each.get("code")) for each in errors)


def shared(name):
    return {"name": name, "mode": "shared"}


def exclusive(name):
    return {"name": name, "mode": "exclusive"}


def crowd_semaphores(api, waiters, first_locks=()):
    semaphores = [{"name": f"s{number}", "permits": 1, "limit": 1_000} for number in range(64)]
    for number in range(1_000):
        api.acquire(f"holder{number}", *semaphores)
    for number in range(waiters):
        for lock in first_locks:
            api.acquire(f"waiter{number}", lock)
        api.acquire(f"waiter{number}", *semaphores)
    return semaphores


@scenario
def a_deadlock_check_behind_the_waiters_of_semaphores(api):
    semaphores = crowd_semaphores(api, 2_000)
    api.acquire("attacker", exclusive("z"))
    api.acquire("other", exclusive("z"))
    yield
    assert not api.acquire("attacker", semaphores[0])["granted"]


@scenario
def hundreds_of_long_deadlock_checks_at_once(api):
    api.acquire("attacker", exclusive("z"))
    semaphores = crowd_semaphores(api, 2_000)
    api.acquire("other", exclusive("z"), *semaphores[:63])
    yield
    assert api.at_once(
        500, "locks:acquire", owner="attacker", locks=semaphores[:1], wait="1h"
    ).keys() == {"deadlock", "overloaded"}


@scenario
def a_chain_of_grants_past_thousands_of_blocked_waiters(api):
    def link(number, permits=1):
        return {"name": f"link{number}", "permits": permits, "limit": 2}

    crowded = [shared(f"c{number}") for number in range(62)]
    api.acquire("holder", link(0, 2))
    api.acquire("blocker", exclusive("taken"))
    for number in range(2_000):
        api.acquire(f"blocked{number}", *crowded, exclusive("taken"))
    for number in range(4_000):
        api.acquire(f"o{number}", link(number), link(number + 1), *crowded * (number % 2))
    yield
    api.call("DELETE", "lock-owners/holder")
    assert api.call("GET", "locks:stats")["waits"] == 2_000


@scenario
def thousands_of_producers_on_a_queue_that_cannot_evict(api):
    api.call("PUT", "queues/q", messages_max=10_000, drops_oldest=True)
    for _ in range(10):
        api.call("POST", "queues/q/produce", messages=[{"body": "m"}] * 1_000)
        api.call("POST", "queues/q/consume", limit=1_000, lease="1h")
    yield
    assert api.at_once(8_000, "queues/q/produce", messages=[{"body": "m"}]).keys() == {
        "resource_exhausted",
        "overloaded",
    }


@scenario
def a_deadlock_search_through_the_waiters_of_semaphores(api):
    crowd_semaphores(api, 2_000, [shared("a")])
    yield
    api.acquire("attacker", exclusive("a"))
    time.sleep(2)


@scenario
def a_deadlock_search_along_a_long_queue(api):
    api.acquire("holder", exclusive("b"))
    for number in range(3_800, 0, -1):
        api.acquire(f"waiter{number:04}", shared("a"))
        api.acquire(f"waiter{number:04}", exclusive("b"))
    yield
    api.acquire("attacker", exclusive("a"))
    time.sleep(2)


@scenario
def a_release_that_grants_half_a_million_locks(api):
    api.acquire("holder", exclusive("g0"), exclusive("g1"))
    for number in range(8_000):
        api.acquire(
            f"waiter{number}",
            shared(f"g{number % 2}"),
            *(shared(f"{number}-{more}") for more in range(63)),
        )
    yield
    api.call("DELETE", "lock-owners/holder")
    assert api.call("GET", "locks:stats")["holds"] == 8_000 * 64


@scenario
def waiters_for_more_locks_than_a_group_can_hold(api):
    api.acquire("holder", *(exclusive(f"g{number}") for number in range(4)))
    for number in range(15_625):
        api.acquire(
            f"waiter{number}",
            shared(f"g{number % 4}"),
            *(shared(f"{number}-{more}") for more in range(63)),
            status=200 if number < 15_624 else 507,
        )
    yield
    api.call("DELETE", "lock-owners/holder")


@scenario
def listing_locks_whose_holders_wait_in_long_queues(api):
    crowded = [f"w{number}" for number in range(64)]
    api.acquire("holder", *map(exclusive, crowded))
    for number in range(1_020):
        for first in range(0, 1_000 * (number >= 1_000), 50):
            api.acquire(f"o{number}", *(shared(f"s/{first + more}") for more in range(50)))
        api.acquire(f"o{number}", *map(shared, crowded))
    yield
    assert len(api.call("GET", "locks:busy?prefix=s/&limit=1000")["rows"]) == 1_000


@scenario
def a_batch_that_must_first_remove_a_million_expired_keys(api):
    api.call("POST", "keyspaces", name="q", keys_max=10_000_000)
    deadline = time.time() + 30
    for first in range(0, 1_500_000, 10_000):
        api.call(
            "POST",
            "kv:put_many?keyspace=q",
            items=[
                {"key": f"k{first + more}", "value": "v", "expires_at_ms": int(deadline * 1_000)}
                for more in range(10_000)
            ],
        )
    time.sleep(deadline - time.time())
    yield
    api.call(
        "POST",
        "kv:put_many?keyspace=q",
        items=[{"key": f"new{number}", "value": "v"} for number in range(10_000)],
    )


@scenario
def listing_jobs_with_the_largest_metrics(api):
    def complete(job, name, status):
        api.call(
            "POST",
            "stream-workers/w/complete",
            status,
            job=job["job"],
            token=job["token"],
            number=1,
            sources=[{"name": name, "rows": 0}] * 8,
        )

    for number in range(1_000):
        api.call("POST", f"jobs/j{number}/submit", script="x")
        job = api.call("POST", "stream-workers/w/take", slots=1_024, lease="1h")["jobs"][-1]
        complete(job, "a" * 490, 200)
    complete(job, "a" * 260_000, 413)
    yield
    jobs = api.call("GET", "jobs")["jobs"]
    assert len(jobs) == 1_000 and len(json.dumps(jobs)) < 2_000_000


@scenario
def a_user_who_opens_hundreds_of_consoles(api):
    yield
    with contextlib.ExitStack() as stack:
        statuses = []
        for _ in range(200):
            link = stack.enter_context(socket.create_connection(("127.0.0.1", api.node.http)))
            link.sendall(b"GET /cluster/live HTTP/1.1\r\nHost: localhost\r\n\r\n")
            statuses.append(link.recv(12, socket.MSG_WAITALL)[-3:])
        assert statuses == [b"200"] * 128 + [b"429"] * 72


@scenario
def a_thousand_clients_that_queue_for_the_same_locks(api):
    yield
    begun = loop_seconds(api.node)
    for number in range(1_500):
        api.acquire(f"o{number}", *(exclusive(f"l{more}") for more in range(64)))
    assert IS_SANITIZED or loop_seconds(api.node) - begun < 3


@scenario
def blocked_pops_on_thousands_of_keys_that_time_out_together(api):
    request = encoded([[b"blpop", *(b"%d" % number for number in range(30_000)), b"3"]])
    with contextlib.ExitStack() as stack:
        links = [
            stack.enter_context(socket.create_connection(("127.0.0.1", api.node.resp)))
            for _ in range(100)
        ]
        for link in links:
            link.sendall(request[:-1])
        wait_until_read(api.node.resp)
        for link in links:
            link.sendall(request[-1:])
        time.sleep(1.5)
        yield
        assert {link.recv(5) for link in links} == {b"*-1\r\n", b"-BUSY"}


@scenario
def a_worker_that_fits_only_the_last_of_many_runs(api):
    for number in range(20_000):
        api.call(
            "POST", f"runs/r{number}/tasks", priority=9, tasks=[{"name": "t", "labels": ["nobody"]}]
        )
    api.call(
        "POST",
        "runs/last/tasks",
        priority=0,
        tasks=[{"name": f"t{number}", "family": f"f{number}"} for number in range(1_000)],
    )
    instance = api.call("PUT", "workers/w", cpu=100)["instance"]
    yield
    assert len(api.call("POST", "workers/w/take", instance=instance, limit=20)["tasks"]) == 20


@scenario
def workers_that_take_a_thousand_tasks_behind_the_largest_number_of_runs(api):
    for number in range(99_000):
        api.call(
            "POST", f"runs/r{number}/tasks", priority=9, tasks=[{"name": "t", "labels": ["nobody"]}]
        )
    instance = api.call("PUT", "workers/w", cpu=1_000)["instance"]
    with contextlib.ExitStack() as stack:
        for number in range(200):
            idle = api.call("PUT", f"workers/idle{number}", cpu=1)
            link = stack.enter_context(contextlib.closing(Api(api.node).link))
            link.request(
                "POST",
                f"/v1/workers/idle{number}/take",
                json.dumps({"instance": idle["instance"], "wait": "60s"}),
            )
        yield
        api.call(
            "POST",
            "runs/last/tasks",
            priority=0,
            tasks=[{"name": f"t{number}"} for number in range(1_000)],
        )
        assert api.call("POST", "workers/w/take", instance=instance, limit=1_000)["tasks"]


@scenario
def idle_workers_that_almost_fit_the_largest_requirements(api):
    names = [f"{number:0255}" for number in range(64)]
    slots = [{"name": name, "count": 1} for name in names]
    with contextlib.ExitStack() as stack:
        for number in range(100):
            api.call("PUT", f"workers/idle{number}", slots=slots, labels=names, lease="1h")
            link = stack.enter_context(contextlib.closing(Api(api.node).link))
            link.request("POST", f"/v1/workers/idle{number}/take", json.dumps({"wait": "60s"}))
        yield
        api.call(
            "POST",
            "runs/r/tasks",
            tasks=[
                {"name": "t", "slots": slots, "labels": [*names[1:], f"missing{number}"]}
                for number in range(200)
            ],
        )
        api.call("POST", "runs/r/tasks", tasks=[{"name": "t", "labels": ["idle99"]}])
        assert len(json.load(link.getresponse())["tasks"]) == 1


@scenario
def the_largest_document_under_all_unique_indexes(api):
    client = redis.Redis(port=api.node.resp)
    for number in range(16):
        api.call("POST", "kv:create_index", index=f"i{number}", field=f"f{number}", unique=True)
    document = '{"f0":1,"list":[' + "0," * 4_000_000 + "0]}"
    client.set("key", document)
    yield
    client.set("key", document)
    api.link.request("PUT", "/v1/kv/key", document)
    assert api.link.getresponse().status == 200


@scenario
def thousands_of_expired_keys_with_the_same_unique_value(api):
    for number in range(16):
        api.call("POST", "kv:create_index", index=f"i{number}", field="f", unique=True)
    yield
    assert api.at_once(
        6_000, "kv:put_many", items=[{"key": "k#", "value": '{"f":1}', "expires_at_ms": 1}]
    ).keys() == {None, "overloaded"}


@scenario
def a_write_that_meets_hundreds_of_large_expired_documents(api):
    api.call("PUT", "keyspaces/default", keys_max=10_000)
    api.call("POST", "kv:create_index", index="i", field="f")
    client, deadline = redis.Redis(port=api.node.resp), time.time() + 20
    for number in range(400):
        client.set(number, "[" + "0," * 500_000 + "0]", pxat=int(deadline * 1_000))
    time.sleep(max(0, deadline - time.time() - 0.2))
    yield
    while time.time() < deadline + 1:
        client.set("key", "value")


@scenario
def deleting_long_keys_from_all_indexes(api):
    for number in range(16):
        api.call("POST", "kv:create_index", index=f"i{number}", field="f")
    for first in range(0, 8_000, 100):
        api.call(
            "POST",
            "kv:put_many",
            items=[{"key": f"{first + more:04000}", "value": '{"f":1}'} for more in range(100)],
        )
    yield
    assert redis.Redis(port=api.node.resp).flushall()


@scenario
def removing_a_worker_to_which_many_short_tasks_were_pushed(api):
    api.call("PUT", "workers/w", cpu=1, lease="1h")
    api.call("POST", "workers/w/take", push=True, limit=0)
    for _ in range(300):
        api.call(
            "POST",
            "runs/r/tasks",
            tasks=[{"name": "t", "family": "f", "cpu": 0, "expected": "1ms"}] * 1_000,
        )
    yield
    api.call("DELETE", "workers/w")


@scenario
def returning_tasks_with_many_dependencies(api):
    first = list(range(1, 1_001))
    api.call("POST", "runs/r/tasks", tasks=[{"name": "t"}] * 1_000)
    api.call("POST", "runs/r/cancel", tasks=first)
    for _ in range(40):
        api.call("POST", "runs/r/tasks", tasks=[{"name": "t", "cpu": 0, "after": first}] * 100)
    api.call("PUT", "workers/w", cpu=1, lease="1h")
    assert len(api.call("POST", "workers/w/take", limit=4_000)["tasks"]) == 4_000
    yield
    api.call("POST", "workers/w/take", limit=0)


@scenario
def cancelling_tasks_on_which_many_others_depend(api):
    first = list(range(1, 1_001))
    api.call("POST", "runs/r/tasks", tasks=[{"name": f"t{number}"} for number in first])
    for part in range(100):
        api.call(
            "POST",
            "runs/r/tasks",
            tasks=[{"name": f"{part}-{number}", "after": first} for number in range(100)],
        )
    yield
    api.call("POST", "runs/r/cancel", tasks=first)


@scenario
def thousands_of_cache_writes_that_are_saved_later(api):
    api.call("PUT", "caches/r", write_back="1h", entries_max=1)
    client = redis.Redis(port=api.node.resp)
    client.execute_command("cache.put", "r", "{t}0", "v")
    yield
    keys = [*range(1, 5_000), *[0] * 5_000]
    with socket.create_connection(("127.0.0.1", api.node.resp)) as link:
        link.sendall(
            encoded(
                [
                    [
                        b"cache.putmany",
                        b"r",
                        *(word for key in keys for word in (b"{t}%d" % key, b"v")),
                    ]
                ]
            )
        )
        time.sleep(2)


@scenario
def a_large_transaction_that_many_monitors_see(api):
    with contextlib.ExitStack() as stack:
        for _ in range(100):
            link = stack.enter_context(socket.create_connection(("127.0.0.1", api.node.resp)))
            link.sendall(b"monitor\r\n")
            assert link.recv(5) == b"+OK\r\n"
        yield
        transaction = redis.Redis(port=api.node.resp).pipeline()
        for _ in range(230):
            transaction.set("key", "v" * 64_000)
        assert transaction.execute() == [True] * 230


@scenario
def the_longest_transaction_beside_thousands_of_monitors(api):
    api.call("POST", "keyspaces", name="other")
    client = redis.Redis(port=api.node.resp)
    client.execute_command("kv.use", "other")
    with contextlib.ExitStack() as stack:
        replies = collections.Counter()
        for _ in range(3_000):
            link = stack.enter_context(socket.create_connection(("127.0.0.1", api.node.resp)))
            link.sendall(b"monitor\r\n")
            replies[link.recv(5)] += 1
        yield
        transaction = client.pipeline()
        for _ in range(10_000):
            transaction.incr("key")
        assert transaction.execute()[-1] == 10_000
        assert replies == {b"+OK\r\n": 100, b"-BUSY": 2_900}


@scenario
def a_large_transaction_that_a_monitor_sees_escaped(api):
    with socket.create_connection(("127.0.0.1", api.node.resp)) as link:
        link.sendall(b"monitor\r\n")
        assert link.recv(5) == b"+OK\r\n"
        yield
        transaction = redis.Redis(port=api.node.resp).pipeline()
        for _ in range(230):
            transaction.set("key", bytes(64_000))
        assert transaction.execute() == [True] * 230


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_node_stays_responsive_in_each_high_load_scenario(directory, keep, name):
    settings = {**STEADY, "cluster.partitions": 1, "storage.sync": "never"}
    with Cluster(directory, count=1, settings=settings) as cluster:
        node = cluster.start().nodes[1]
        api, probe = Api(node), Connection(node.resp)
        steps = SCENARIOS[name](api)
        with probe.socket, contextlib.closing(api.link):
            next(steps)
            bytes_before, begun = resident(node), time.monotonic()
            with concurrent.futures.ThreadPoolExecutor() as pool:
                attack = pool.submit(next, steps, None)
                blocked = longest_block(node, probe, attack.done, 10_000)
            attack.result()
        seconds, extra = time.monotonic() - begun, most_resident(node) - bytes_before
        print(f"\n{name}: {seconds:.2f} s, blocked for {blocked:.3f} s, {extra >> 20} MiB more")
        keep(cluster)
    assert IS_SANITIZED or (
        blocked < BLOCKED_SECONDS_MAX and seconds < SECONDS_MAX and extra < EXTRA_BYTES_MAX
    )


@pytest.mark.unsanitized
@pytest.mark.parametrize(
    "command",
    [
        "exists #",
        "del #",
        "mget #",
        "sadd set #",
        "mset #",
        "eval return 200000 #",
        "multi;exists #;exec",
        "blpop # 0.01",
        "once id del #",
        "unknown #",
    ],
)
def test_an_idle_connection_keeps_no_memory_of_its_largest_command(directory, keep, command):
    """A "#" stands for 200,000 arguments. Thousands of connections would multiply what is kept."""
    commands = [each.replace("#", "key " * 200_000).encode().split() for each in command.split(";")]
    request = encoded([*commands, [b"echo", b"done"]])
    settings = {**STEADY, "cluster.partitions": 1, "storage.sync": "never"}
    with Cluster(directory, count=1, settings=settings) as cluster, contextlib.ExitStack() as stack:
        # By default, freed pages stay resident for a second, and would count as kept.
        cluster.nodes[1].environment["MALLOC_CONF"] = "dirty_decay_ms:0"
        node, growth = cluster.start().nodes[1], []
        for _ in range(30):
            before = resident(node)
            link = stack.enter_context(socket.create_connection(("127.0.0.1", node.resp), 60))
            link.sendall(request)
            with link.makefile("rb") as replies:
                assert b"done\r\n" in replies
                link.sendall(b"ping\r\n")  # a node replies before it frees the request
                assert replies.readline() == b"+PONG\r\n"
            growth.append(resident(node) - before)
        keep(cluster)
    kept = sum(growth[10:]) // 20  # the first requests also fill the node's shared buffers
    print(f"\n{command}: {kept >> 10} KiB for each connection")
    assert kept < len(request)


def test_replicas_stay_identical_when_commands_are_refused_as_overloaded(directory, keep):
    with Cluster(directory, settings={**STEADY, "cluster.partitions": 1}) as cluster:
        api = Api(cluster.start().leader())
        with contextlib.closing(api.link):
            api.call("PUT", "queues/q", messages_max=10_001, drops_oldest=True)
            for _ in range(10):
                api.call("POST", "queues/q/produce", messages=[{"body": "m"}] * 1_000)
                api.call("POST", "queues/q/consume", limit=1_000, lease="1h")
        replaying = cluster.followers()[0]
        replaying.kill()
        outcomes = api.at_once(4_000, "queues/q/produce", messages=[{"body": "#"}])
        assert {None, "overloaded"} <= outcomes.keys()
        replaying.start()
        cluster.wait_healthy(within=300)  # compares the digests
        keep(cluster)


@pytest.mark.unsanitized
def test_flow_control_keeps_failover_fast_when_followers_are_slow(directory, keep):
    with Cluster(directory, settings={**STEADY, "cluster.partitions": 1}) as cluster:
        cluster.start()
        time.sleep(3)  # the leaders are being balanced
        leader, followers = cluster.leader(), cluster.followers()
        client = redis.Redis(port=leader.resp)
        for first in range(0, 200_000, 10_000):
            client.sadd("set", *(f"member{first + more}" for more in range(10_000)))
        # On a shared CPU, this priority gives each follower a third of the leader's time.
        for node in cluster.running():
            os.sched_setaffinity(node.process.pid, [min(os.sched_getaffinity(0))])
        for node in followers:
            os.setpriority(os.PRIO_PROCESS, node.process.pid, os.nice(0) + 5)
        end, count = time.monotonic() + 40, 0
        while time.monotonic() < end:
            client.sort("set", 0, 1, alpha=True, store="first")
            count = client.incr("count")
        assert cluster.leader() is leader
        leader.kill()
        killed = time.monotonic()
        with contextlib.closing(followers[0].client(30)) as survivor:
            cluster.wait(lambda: "" if survivor.put("/v1/kv/k", "v").ok else "no write", within=120)
            seconds = time.monotonic() - killed
            assert int(survivor.get("/v1/kv/count").body) == count
        print(f"\n{count} slow commands, then a failover of {seconds:.1f} s")
        keep(cluster)
        assert seconds < SECONDS_MAX and "flow_control" in leader.log_text()
