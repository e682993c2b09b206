# SPDX-License-Identifier: Apache-2.0
"""One test for each guarantee of docs/guarantees.md. The gate runs them in a few situations, and
`./dev verify guarantees` in all."""

import contextlib
import json
import pathlib
import random
import re
import signal
import socket
import time

import pytest
import redis

from redis_attacks import SLOW_SCRIPTS
from situations import (
    ERRORS,
    SITUATIONS,
    DiskHangs,
    Failover,
    HasNoReplica,
    Leads,
    LocalReads,
    LosesLeader,
    LosesPower,
    Partitioned,
    Recreated,
    Refused,
    Rejected,
    Secured,
    SeveralProcesses,
    Situation,
    Volatile,
    cluster_of,
    combine,
    draw_combination,
    escape,
    raise_error,
)
from stream_cluster import Workers
from stream_engine import ENGINE
from waiting import wait_until
from workers import Worker

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs/guarantees.md"
IN_GATE = Situation, HasNoReplica, Volatile
# The longest round of a test that is about waiting clients. The gate does not check it.
DELAY_MAX = 1.0
NOT_APPLICABLE = "unsupported here: it does not apply: "
NO_KEYSPACE = "Locks, queues and tasks belong to no keyspace"
OWN_KEYSPACE = "A region with a backing has its own keyspace"
QUEUES_ONLY = dict.fromkeys((Volatile, LocalReads), NO_KEYSPACE)
WITHOUT_KEYS = {**QUEUES_ONLY, Partitioned: NO_KEYSPACE}
DURABLE_ONLY = {Volatile: "A volatile keyspace does not offer this"}
ONE_PARTITION = {Partitioned: "The test uses one partition, as in the default situation"}
NO_READS = {LocalReads: "The test reads nothing that a node would cache"}
SHORT_LEASE = 1  # seconds


def parameters():
    for kind in SITUATIONS:
        marks = [pytest.mark.xdist_group(kind.__name__)]
        marks += [] if kind in IN_GATE else [pytest.mark.soak]
        yield pytest.param(kind, id=kind.name, marks=marks)
    yield pytest.param(None, id="random", marks=pytest.mark.soak)


class Stage:
    """Runs the cluster that the tests of one situation share."""

    def __init__(self, kind, directories):
        self.kind, self.directories, self.current, self.addition = kind, directories, None, None

    def enter(self, addition):
        """`addition` is a class that the test adds to the situation, or None."""
        if addition is not self.addition:
            self.close()
        if not self.current:
            kind = combine(addition, self.kind) if addition else self.kind
            self.current, self.addition = kind(self.directories.mktemp("guarantees")), addition
            self.current.start()
        return self.current

    def close(self, has_failed=False):
        if situation := self.current:
            self.current = None
            if situation.cluster:
                situation.cluster.keeps = has_failed
            situation.cleanup.close()
            situation.resources.close()


@pytest.fixture(scope="module", params=parameters())
def stage(request, tmp_path_factory):
    made = Stage(request.param or draw_combination(), tmp_path_factory)
    yield made
    made.close()


def run_to_end(situation, check):
    """A test judges the errors that say something about its guarantee. After any other error that a
    fault explains, it starts over with new names, while the fault lasts."""
    while True:
        situation.forget_connections()
        with situation.cleanup, situation.allowing_errors():
            return check(situation)


def run_once(situation, check, delay_max, event):
    """Returns false if the test has passed, but does not count."""
    situation.arrange()
    try:
        run_to_end(situation, check)
    finally:
        for node in situation.cluster.nodes.values():
            if node is not situation.faulty_node or not isinstance(situation, Failover):
                assert node.running, f"node {node.number} has stopped: {node.log_text()[-200:]}"
    situation.prove()
    if event and situation.has_events():
        assert situation.events > 0, f"the test has not met {event}"
    if delay_max and not situation.may_refuse:
        assert situation.longest_round <= delay_max, "a waiting client was served late"
    situation.reset()
    return situation.kept_roles()


def guarantee(exceptions=None, is_prompt=False, event=None, addition=None):
    """`exceptions` has the reason for each situation in which the guarantee does not apply. `event`
    names what the test must cause, if the situation has events."""

    def decorate(check):
        def test(stage, request):
            for kind, reason in (exceptions or {}).items():
                if issubclass(stage.kind, kind):
                    pytest.skip(NOT_APPLICABLE + reason)
            print(f"to repeat: QUORATE_SITUATION='{stage.kind.name}' pytest -m soak -k random")
            is_gate = request.config.option.markexpr == "not soak"
            delay_max = DELAY_MAX if is_prompt and not is_gate else None
            # Power cuts need root and loop devices, so the gate kills nodes instead.
            keeps_power = addition is LosesPower and (is_gate or not stage.kind.has_events())
            try:
                situation = stage.enter(None if keeps_power else addition)
                assert any(
                    run_once(situation, check, delay_max, None if keeps_power else event)
                    for _ in range(10)
                ), "the leader keeps moving"
            except BaseException:
                stage.close(has_failed=True)  # so that the next test does not fail because of it
                raise

        return test

    return decorate


def test_the_page_links_each_guarantee_to_its_test():
    linked = re.findall(r"Test: \[([\w ]+)\]\(\S+/test_guarantees.py\)", PAGE.read_text())
    tests = [name for name, test in globals().items() if getattr(test, "__name__", "") == "test"]
    assert ["test_" + name.replace(" ", "_") for name in linked] == tests and len(tests) <= 40


def send(client, *words):
    client.connection.send_command(*words)


def receive(client):
    return client.connection.read_response(push_request=True)


def expect_error(pattern, client, *words):
    """Any other error is raised, since it may say that the client's node is cut off."""
    with pytest.raises(redis.ResponseError) as caught:
        client.execute_command(*words)
    if not re.search(pattern, str(caught.value)):
        raise caught.value


# ---- keys ---------------------------------------------------------------------------------------


@guarantee(DURABLE_ONLY, event="a power cut", addition=LosesPower)
def test_no_write_is_lost(s):
    acknowledged = []
    for _ in s.rounds():
        with s.allowing_errors():
            s.here.set(key := s.new_name(), "value")
            acknowledged.append(key)
    with s.after_a_crash() as survivor:
        reader = s.redis(survivor)
        assert [key for key in acknowledged if reader.get(key) != "value"] == []


@guarantee(ONE_PARTITION)
def test_no_read_is_stale(s):
    key, here, there = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for number in s.rounds():
        there.set(key, number)
        assert here.get(key) == here.get(key) == str(number)
        here.set(key, -number)
        assert there.get(key) == str(-number)


@guarantee(
    {
        Leads: "The test pauses the leader, so the exception would apply",
        DiskHangs: "The test pauses the leader, which would leave no majority",
        **ONE_PARTITION,
    }
)
def test_no_old_value_comes_back(s):
    key, here, there = s.new_name(), s.redis(s.node), s.redis(s.peer)
    path = escape(f"/v1/kv/{key}?keyspace={s.keyspace}")
    for number in s.rounds():
        there.set(key, number)
    leader = s.leader_of(key)
    client, busy = (there, here) if leader is s.node else (here, there)
    # The write waits behind a script when its leader stops responding.
    send(busy, "EVAL", "for i = 1, 3e7 do end", 1, key)
    time.sleep(0.02)
    send(client, "SET", key, "old")
    time.sleep(0.02)
    with s.separating(leader) as node:
        with contextlib.suppress(*ERRORS):
            receive(client)
        assert s.http(node).insist("PUT", path, "new").ok
    with contextlib.suppress(*ERRORS):
        receive(busy)
    for _ in range(3):
        answer = s.http(s.peer).insist("GET", path)
        is_emptied = isinstance(s, Volatile) and answer.status == 404
        assert answer.body == b"new" or is_emptied, "the overwritten value has come back"
        s.transfer_leaderships()


@guarantee(ONE_PARTITION)
def test_an_expired_key_stays_absent(s):
    """The TTL is extended at the last moment, while a reader keeps looking."""
    writer, readers = s.redis(s.node), [s.redis(s.node), s.redis(s.peer)]
    for number in s.rounds(100):
        reader = readers[number % 2]
        writer.set(key := s.new_name(), "value", px=15)
        while reader.pttl(key) > 1:
            pass
        time.sleep(random.random() / 1000)
        send(writer, "PEXPIRE", key, 60_000)
        seen = [reader.get(key) for _ in range(10)]
        receive(writer)
        assert None not in seen or reader.get(key) is None, "the expired key has come back"


@guarantee({**ONE_PARTITION, **NO_READS}, event="a lost reply")
def test_a_retry_runs_once(s):
    """Each round loses the reply to an increment, and the next round retries that increment."""
    key = s.new_name()

    def increment(number):
        return "ONCE", f"{key}{number}", "INCR", key

    def retry(number):
        while True:
            with s.allowing_errors():
                return [client.execute_command(*increment(number)) for client in (s.here, s.there)]

    for number in s.rounds():
        assert retry(number) == [number + 1] * 2
        with s.allowing_errors():
            send(client := s.redis(s.node), *increment(number + 1))
            assert client.connection.can_read(s.timeout_at(s.node)), "the node is silent"
            client.close()
            s.events += s.there.get(key) == str(number + 2)
    assert retry(number + 1) == [number + 2] * 2 and s.there.get(key) == str(number + 2)


@guarantee({**DURABLE_ONLY, **NO_READS}, is_prompt=True)
def test_a_watch_gets_every_change(s):
    """Some rounds leave a backlog, while other watches are idle."""
    prefix, writer = s.new_name(), s.redis(s.peer)
    events, *idle = (
        s.watch(s.node, f"/v1/kv:watch?keyspace={s.keyspace}&prefix={prefix}{at}/")
        for at in range(21)
    )
    assert all(next(each)["type"] == "ready" for each in (events, *idle))
    for number in s.rounds():
        keys = [f"{prefix}0/{number}-{at}" for at in range(5_000 if 5 <= number < 9 else 3)]
        for begin in range(0, len(keys), 500):
            writer.mset(dict.fromkeys(keys[begin : begin + 500], "value"))
        assert [next(events)["key"] for _ in keys] == keys
    writer.set(f"{prefix}7/", "value")
    assert next(idle[6])["type"] == "put"


# ---- Redis commands and messages ----------------------------------------------------------------


@guarantee(ONE_PARTITION)
def test_a_transaction_is_atomic(s):
    name = s.new_name()

    def total(client):
        return sum(int(value or 0) for value in client.mget(name + "a", name + "b"))

    for _ in s.rounds():
        with s.allowing_errors():
            s.here.execute_command("WATCH", name + "a")
            s.there.connection.send_packed_command(
                s.there.connection.pack_commands(
                    [["MULTI"], ["INCR", name + "a"], ["DECR", name + "b"], ["EXEC"]]
                )
            )
            assert total(s.here) == 0
            assert [receive(s.there) for _ in range(4)][-1] is not None
            replies = [s.here.execute_command(*words) for words in (["MULTI"], ["PING"], ["EXEC"])]
            assert replies[-1] is None, "WATCH has missed the write"
    assert total(s.there) == 0


@guarantee({**ONE_PARTITION, **NO_READS})
def test_a_slow_command_stops_no_node(s):
    client = s.redis(s.node)
    idle_loop, expiring_keys = SLOW_SCRIPTS[:2]
    for _ in s.rounds(3):
        for script in expiring_keys, idle_loop, idle_loop:
            client.eval(script, 1, "{k}")


def pop_without_reading(s, key):
    """Returns the socket of a consumer that has popped an element, which is too large for its
    receive buffer. So its machine never acknowledges the whole reply."""
    s.there.rpush(key, element := "x" * (1 << 18))
    consumer = s.cleanup.enter_context(socket.socket())
    consumer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
    consumer.settimeout(s.timeout_at(s.node))
    consumer.connect(("127.0.0.1", s.node.resp))
    consumer.sendall(f"KV.USE {s.keyspace}\r\nBLPOP {key} 0\r\n".encode())
    received = b""
    while b"xxx" not in received:
        received += (piece := consumer.recv(100))
        assert piece, received
    return consumer, element


@guarantee({**ONE_PARTITION, **NO_READS}, is_prompt=True, event="a dead consumer")
def test_a_blocking_pop_gets_its_element(s):
    key, abandoned_key, waiting = s.new_name(), s.new_name(), None
    if s.has_events():
        dying_consumer, abandoned_element = pop_without_reading(s, abandoned_key)

    def begin_to_wait():
        send(client := s.here, "BLPOP", key, 0)
        time.sleep(0.01)
        return client

    def next_element():
        nonlocal waiting
        while True:
            with s.allowing_errors():
                client, waiting = waiting or begin_to_wait(), None
                element = int(receive(client)[1])
                waiting = begin_to_wait()
                return element

    waiting = begin_to_wait()
    for number in s.rounds():
        s.there.rpush(key, number)
        while (element := next_element()) != number:
            assert element < number and s.may_refuse, "only a fault may repeat an element"
    if s.has_events():
        dying_consumer.close()
        s.events += 1
        popped = s.there.blpop(abandoned_key, 30)
        assert popped and popped[1] == abandoned_element, "the element is lost"


@guarantee(NO_READS, is_prompt=True)
def test_a_subscriber_gets_each_message_once(s):
    channel, subscriber, publisher = s.new_name(), s.redis(s.node), s.redis(s.peer)
    subscriber.execute_command("SUBSCRIBE", channel)
    for number in s.rounds():
        assert publisher.publish(channel, number) == 1
        assert receive(subscriber) == ["message", channel, str(number)]


@guarantee({SeveralProcesses: "Two connections may reach different processes", **NO_READS})
def test_a_subscription_is_not_overtaken(s):
    subscriber, publisher = s.redis(s.node), s.redis(s.node)
    for _ in s.rounds(30):
        send(subscriber, "SUBSCRIBE", s.new_name(), channel := s.new_name())
        assert publisher.ping() and publisher.ping()  # the node has now read the other connection
        assert publisher.publish(channel, "hello") == 1, "PUBLISH has overtaken SUBSCRIBE"
        assert [receive(subscriber) for _ in range(3)][-1] == ["message", channel, "hello"]


def start_tracking(s, on_invalidation):
    client = s.redis(s.node, protocol=3)
    client.connection._parser.set_invalidation_push_handler(on_invalidation)
    client.execute_command("CLIENT", "TRACKING", "ON")
    return client


@guarantee(is_prompt=True)
def test_a_tracked_key_is_invalidated(s):
    client, writer = start_tracking(s, lambda push: push), s.redis(s.peer)
    client.get(key := s.new_name())
    for _ in s.rounds():
        writer.set(key, "value")
        assert receive(client) in (["invalidate", [key]], ["invalidate", None])
        client.get(key := s.new_name())


@guarantee()
def test_a_tracking_client_sees_its_own_write(s):
    invalidated = []
    client = start_tracking(s, lambda push: invalidated.append(push[1]))
    for _ in s.rounds(30):
        invalidated.clear()
        client.get(key := s.new_name())
        client.set(key, "value")
        while client.connection.can_read(0):
            receive(client)
        assert [key] in invalidated or None in invalidated, "the reply came before the invalidation"


# ---- locks --------------------------------------------------------------------------------------


def acquire(s, node, lock, owner, **options):
    return s.call(node, f"POST /v1/locks/{lock}/acquire", owner=owner, **{"lease": "5m", **options})


@contextlib.contextmanager
def outliving_a_holder(s):
    """A holder stops renewing before the block. Its lock passes on, but only after its lease."""
    if not s.has_events():
        yield
        return
    lock, begun = s.new_name(), time.monotonic()
    old_token = acquire(s, s.peer, lock, lock + "dead", lease=f"{SHORT_LEASE}s")["token"]
    yield
    assert acquire(s, s.node, lock, lock + "heir", wait="50s")["token"] > old_token
    assert time.monotonic() - begun >= SHORT_LEASE, "the lock has passed on during the lease"
    with pytest.raises(Rejected):
        s.call(s.node, f"POST /v1/locks/{lock}/release", owner=lock + "dead")
    s.events += 1


@guarantee(WITHOUT_KEYS, is_prompt=True, event="an expired lease")
def test_a_lock_has_one_holder(s):
    lock, waiter, tokens = s.new_name(), s.redis(s.node), []

    def begin_to_wait():
        tokens.append(acquire(s, s.peer, lock, lock + "first")["token"])
        send(waiter, "LOCK.ACQUIRE", lock, "EXCLUSIVE", lock + "second", "WAIT", 600_000)
        if waiter.connection.can_read(0.02):
            pytest.fail(f"a second holder has the token {receive(waiter)}")  # or raises an error

    begin_to_wait()
    with outliving_a_holder(s):
        for _ in s.rounds():
            s.call(s.peer, f"POST /v1/locks/{lock}/release", owner=lock + "first")
            tokens.append(receive(waiter))
            with pytest.raises(Rejected, match="not free"):
                acquire(s, s.peer, lock, lock + "third")
            s.call(s.peer, f"POST /v1/locks/{lock}/release", owner=lock + "second")
            begin_to_wait()
            assert tokens == sorted(set(tokens))


@guarantee({**DURABLE_ONLY, **ONE_PARTITION, **NO_READS})
def test_a_fence_rejects_a_former_holder(s):
    name, former, holder = s.new_name(), s.redis(s.node), s.redis(s.peer)
    token = acquire(s, s.peer, name, name)["token"]
    for number in s.rounds():
        s.call(s.peer, f"POST /v1/locks/{name}/release", owner=name)
        old_token, token = token, acquire(s, s.peer, name, name)["token"]
        holder.execute_command("FENCE", name, token, "SET", name, number)
        expect_error("PRECONDITION", former, "FENCE", name, old_token, "SET", name, "late")
        assert holder.get(name) == str(number)


@guarantee(WITHOUT_KEYS)
def test_a_deadlock_is_refused(s):
    here, there = s.redis(s.node), s.redis(s.peer)
    for _ in s.rounds():
        first, second = s.new_name(), s.new_name()  # each is a lock, and the owner that holds it
        for name in first, second:
            acquire(s, s.peer, name, name)
        send(there, "LOCK.ACQUIRE", second, "EXCLUSIVE", first, "WAIT", 600_000)
        wait_until(lambda lock=second: s.call(s.peer, f"GET /v1/locks/{lock}")["waiter_count"])
        expect_error("DEADLOCK", here, "LOCK.ACQUIRE", first, "EXCLUSIVE", second, "WAIT", 600_000)
        here.execute_command("LOCK.RELEASE", second, second)
        assert receive(there)


@guarantee(WITHOUT_KEYS, is_prompt=True)
def test_a_lock_watch_shows_the_holder(s):
    def watch_held_lock(prefix):
        events = s.watch(s.node, f"/v1/locks:watch?prefix={prefix}")
        assert [next(events)["type"] for _ in range(2)] == ["lock", "ready"]
        return events

    prefix = s.new_name()
    acquire(s, s.peer, prefix + "held", prefix)
    if not s.may_refuse:
        s.wait_ready()
    events = watch_held_lock(prefix)
    for _ in s.rounds():
        acquire(s, s.peer, prefix + "other", prefix)
        assert (event := next(events))["name"] == prefix + "other", event
        s.call(s.peer, f"POST /v1/locks/{prefix}other/release", owner=prefix)
        assert (event := next(events))["name"] == prefix + "other", event
    acquire(s, s.peer, newest := s.new_name(), prefix)
    watch_held_lock(newest)


# ---- queues -------------------------------------------------------------------------------------


def consume(s, node, queue, wait="10m", lease="5m"):
    return s.call(node, f"POST /v1/queues/{queue}/consume", lease=lease, wait=wait)["messages"]


def deliver(s, queue, body, action="ack"):
    """Consumes the only message that may be delivered now, and settles it. During a fault, a
    consume with an unknown outcome may take the message, or a lease may expire. Then it returns."""
    lease = "5s" if s.faulty_node else "5m"
    while True:
        [message] = consume(s, s.node, queue, lease=lease)
        repeated = consume(s, s.peer, queue, "0s", lease)
        assert message["body"] == body and (s.may_refuse or not repeated)
        assert all(each["body"] == body for each in repeated)
        try:
            s.call(s.node, f"POST /v1/queues/{queue}/{action}", receipts=[message["receipt"]])
            return
        except Rejected:
            if not s.may_refuse:
                raise


@contextlib.contextmanager
def outliving_a_consumer(s):
    """A consumer dies before the block. Its message returns, but only after its lease."""
    if not s.has_events():
        yield
        return
    queue, begun = s.new_queue(), time.monotonic()
    s.there.execute_command("QUEUE.PRODUCE", queue, "abandoned")
    [first] = consume(s, s.peer, queue, lease=f"{SHORT_LEASE}s")
    yield
    [second] = consume(s, s.node, queue, "50s")
    assert time.monotonic() - begun >= SHORT_LEASE, "the message has returned during the lease"
    assert second["body"] == "abandoned"
    with pytest.raises(Rejected):
        s.call(s.node, f"POST /v1/queues/{queue}/ack", receipts=[first["receipt"]])
    s.events += 1


@guarantee(QUEUES_ONLY, is_prompt=True, event="an expired lease")
def test_a_message_is_delivered_until_it_is_acknowledged(s):
    queue = s.new_queue()
    with outliving_a_consumer(s):
        for number in s.rounds():
            s.call(s.peer, f"POST /v1/queues/{queue}/produce", messages=[{"body": str(number)}])
            for action in "nack", "ack":
                deliver(s, queue, str(number), action)
    assert not consume(s, s.peer, queue, "0s")


@guarantee(QUEUES_ONLY)
def test_messages_with_one_key_keep_their_order(s):
    queue = s.new_queue()
    for _ in s.rounds():
        for node, body in (s.node, "first"), (s.peer, "second"):
            s.call(node, f"POST /v1/queues/{queue}/produce", messages=[{"body": body, "key": "k"}])
        for body in "first", "second":
            deliver(s, queue, body)


@guarantee(QUEUES_ONLY)
def test_a_message_id_is_enqueued_once(s):
    queue = s.new_queue()
    for number in s.rounds():
        for node in s.peer, s.node:
            s.call(
                node,
                f"POST /v1/queues/{queue}/produce",
                messages=[{"body": "body", "id": str(number)}],
            )
        deliver(s, queue, "body")
        assert not consume(s, s.peer, queue, "0s")


# ---- the cache ----------------------------------------------------------------------------------


@guarantee(ONE_PARTITION)
def test_no_cached_value_is_stale(s):
    key, reader, writer = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for number in s.rounds():
        writer.execute_command("CACHE.PUT", s.keyspace, key, number)
        for _ in range(3):
            assert reader.execute_command("CACHE.GET", s.keyspace, key) == str(number)


@guarantee(ONE_PARTITION, is_prompt=True)
def test_one_client_loads_a_missing_value(s):
    load = f"POST /v1/caches/{s.keyspace}/load"
    for _ in s.rounds():
        token = s.call(s.peer, load, key=(key := s.new_name()), lease="5m").get("load")
        assert not s.call(s.node, load, key=key).get("load")
        if not token and s.errors:
            continue  # an attempt with an unknown outcome has taken the lease
        s.call(s.peer, f"POST /v1/caches/{s.keyspace}/store", key=key, value="v", load=token)
        assert s.call(s.node, load, key=key, wait="10m")["value"] == "v"


@guarantee(dict.fromkeys((*WITHOUT_KEYS, Recreated), OWN_KEYSPACE), event="a moved leader")
def test_a_backing_gets_every_write(s):
    def put():
        s.here.execute_command("CACHE.PUT", s.region, "key", value := s.new_name().encode())
        return lambda: s.saved_value(s.peer, "key") == value

    def is_excused(term):
        return isinstance(s, LosesLeader) and term == s.first_term < s.group()["term"]

    for _ in s.rounds():
        term, is_saved = s.group()["term"], put()
        wait_until(lambda term=term, is_saved=is_saved: is_saved() or is_excused(term), 20)
    if s.has_events():  # the leader moves while it has values that are not saved yet
        s.heal()
        s.store.process.send_signal(signal.SIGSTOP)
        put()
        time.sleep(0.1)
        term, is_saved = s.group()["term"], put()
        s.transfer_leaderships()
        s.store.process.send_signal(signal.SIGCONT)
        s.events += wait_until(lambda: s.group()["term"] > term)
        wait_until(is_saved, 20)


# ---- tasks --------------------------------------------------------------------------------------


def take(s, node, pool, worker, wait):
    instance = s.call(node, f"PUT /v1/workers/{worker}", pool=pool, lease="5m", cpu=8)
    return s.call(
        node, f"POST /v1/workers/{worker}/take", pool=pool, number=1, wait=wait, **instance
    )["tasks"]


def report(s, node, pool, task, verdict):
    s.call(
        node,
        "POST /v1/attempts/report",
        pool=pool,
        results=[{"attempt": task["attempt"], "verdict": verdict}],
    )


@guarantee(WITHOUT_KEYS, is_prompt=True)
def test_a_task_has_one_result(s):
    for _ in s.rounds():
        pool = s.new_name()
        s.call(s.peer, "POST /v1/runs/run/tasks", pool=pool, last=True, tasks=[{"name": "t"}])
        events = s.http(s.node).stream(escape(f"/v1/runs/run/follow?pool={pool}&only_ends=true"))
        [task] = take(s, s.node, pool, "worker", "10m")
        report(s, s.node, pool, task, "passed")
        report(s, s.peer, pool, task, "failed")
        counts = s.call(s.peer, f"GET /v1/runs/run?pool={pool}")
        assert (counts["passed"], counts["failed"]) == (1, 0), counts
        *ended_tasks, run = map(raise_error, events)
        assert [each["verdict"] for each in ended_tasks] == [run["outcome"]] == ["passed"], run


def start_task_worker(s, node, pool, name):
    # Only a worker that is cut off should lose its lease.
    worker = Worker(
        cluster_of(node),
        s.directory / pool / name,
        name,
        "--pool",
        pool,
        lease="6s" if s.is_cut_off(node) else "10m",
    )
    s.cleanup.callback(worker.kill)
    with s.reaching(node):
        worker.start()


@guarantee(WITHOUT_KEYS)
def test_tasks_that_share_a_lock_run_in_turn(s):
    pool = s.new_name()
    folder, loses_lease = s.directory / pool, s.is_cut_off(s.node)

    def submit(worker, command):
        payload = json.dumps({"command": command, "folder": str(folder)})
        s.call(
            s.peer,
            "POST /v1/runs/run/tasks",
            pool=pool,
            tasks=[{"name": worker, "labels": [worker], "locks": ["database"], "payload": payload}],
        )

    start_task_worker(s, s.node, pool, "first")
    start_task_worker(s, s.peer, pool, "second")
    submit("first", "flock file sh -c 'touch began; until [ -e end ]; do sleep 0.05; done'")
    wait_until((folder / "began").exists)
    submit("second", "flock -n file true || touch overlap; touch ended")
    for _ in s.rounds():
        time.sleep(0.05)
    if not loses_lease:
        (folder / "end").touch()
    wait_until((folder / "ended").exists)
    assert not (folder / "overlap").exists(), "both tasks ran at the same time"


# ---- streams ------------------------------------------------------------------------------------

JOB = """
CREATE TABLE events (n BIGINT) WITH (connector = 'stream', stream = 'NAMEin', keyspace = 'SPACE');
CREATE MATERIALIZED VIEW copy WITH (connector = 'stream', stream = 'NAMEout', keyspace = 'SPACE')
  AS FROM events;
CREATE MATERIALIZED VIEW total
  WITH (connector = 'keys', key = '''NAMEtotal''', value = 'n', keyspace = 'SPACE')
  AS SELECT count(*) AS n FROM events;
"""


def start_stream_worker(s, node, pool):
    workers = s.cleanup.enter_context(Workers(cluster_of(node), s.directory))
    with s.reaching(node):
        workers.start("--pool", pool, "--checkpoints", s.directory / "checkpoints")
    return workers.running[0]


@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
@guarantee(DURABLE_ONLY)
def test_a_stream_job_counts_each_event_once(s):
    """The first worker is killed, unless it is cut off with its node."""
    name, client = s.new_name(), s.redis(s.peer)
    job, is_cut_off = name.strip("{}"), s.is_cut_off(s.node)
    first = start_stream_worker(s, s.node, job)
    s.call(
        s.node,
        f"POST /v1/jobs/{job}/submit",
        pool=job,
        script=JOB.replace("NAME", name).replace("SPACE", s.keyspace),
    )
    for number in s.rounds():
        client.xadd(name + "in", {"n": number})
        if number == 1:
            wait_until(lambda: client.get(name + "total") == "2")
        time.sleep(0.1)
    if not is_cut_off:
        first.kill()
    start_stream_worker(s, s.peer, job)
    client.xadd(name + "in", {"n": (last := number + 1)})
    wait_until(lambda: int(client.get(name + "total")) > last < client.xlen(name + "out"))
    assert [int(row["n"]) for _, row in client.xrange(name + "out")] == list(range(last + 1))
    assert client.get(name + "total") == str(last + 1)


# ---- backups ------------------------------------------------------------------------------------


def restore_key(s, source, key, *flags):
    client = s.redis(s.peer)
    client.delete(key)
    s.run(s.peer, "restore", source, "--keyspace", s.keyspace, "--prefix", key, *flags)
    return client.get(key)


@guarantee(DURABLE_ONLY)
def test_a_backup_has_every_write(s):
    writer = s.redis(s.peer)
    for _ in s.rounds(3):
        writer.set(key := s.new_name(), "value")
        s.run(s.node, "backup", backup := s.directory / f"{key}.qb")
        assert restore_key(s, backup, key) == "value"
        backup.unlink()


@guarantee(DURABLE_ONLY)
def test_an_archive_restores_any_time(s):
    key, writer = s.new_name(), s.redis(s.peer)
    archive = s.directory / key

    def now_ms():
        return s.http(s.peer).insist("GET", "/cluster/backup/position").json()["at_ms"]

    name = s.run(s.node, "backup", "follow", archive, "--once").split("the name ")[1].split()[0]
    s.cleanup.callback(s.run, s.peer, "backup", "forget", name)
    for number in s.rounds(3):
        writer.set(key, number)
        at_ms = now_ms() + 20  # the clocks of the leaders may differ a little
        wait_until(lambda at_ms=at_ms: now_ms() > at_ms + 20)
        writer.set(key, "later")
        s.run(s.node, "backup", "follow", archive, "--once")
        assert restore_key(s, archive, key, "--at", f"@{at_ms / 1000:.3f}") == str(number)


# ---- access control -----------------------------------------------------------------------------


def create_reader(s, prefix):
    """Returns an access token, once every process of the client's node knows it."""
    token = s.call(
        s.peer,
        "POST /access/tokens",
        name=prefix.strip("{}"),
        grants=[{"rights": ["read"], "prefix": prefix}],
    )["token"]
    wait_until(lambda: all(s.http(s.node, token).get("/v1/keyspaces").ok for _ in range(20)))
    return token


@guarantee(addition=Secured)
def test_a_request_needs_permission(s):
    own, other = s.new_name(), s.new_name()
    token, root = create_reader(s, own), s.redis(s.node)
    client, http = s.redis(s.node, token=token), s.http(s.node, token)
    for number in s.rounds():
        for key in own, other:
            root.set(key, number)
            assert root.get(key) == str(number)  # with local reads, the node now has a copy
        assert client.get(own) == str(number)
        for words in (
            ["SET", own, 0],
            ["GET", other],
            ["CACHE.GET", s.keyspace, other],
            ["EVAL_RO", f"return redis.call('get', '{other}')", 0],
            ["BLPOP", own, 0],
            ["SUBSCRIBE", other],
            ["LOCK.ACQUIRE", own, "EXCLUSIVE", own],
            ["QUEUE.PRODUCE", own, 0],
            ["TASK.SUBMIT", own, "task", "payload"],
        ):
            expect_error("(?i)permission|may not|can't access", client, *words)
        for path in f"/v1/kv/{other}?keyspace={s.keyspace}", f"/v1/kv:watch?prefix={other}":
            assert http.get(escape(path)).status == 403
            assert s.http(s.node, "a wrong token").get(escape(path)).status == 401


@guarantee(addition=Secured)
def test_a_revoked_permission_stops_working(s):
    key = s.new_name()
    token = create_reader(s, key)
    s.redis(s.peer).set(key, "secret")
    reader, subscriber = s.redis(s.node, token=token), s.redis(s.node, token=token)
    subscriber.execute_command("SUBSCRIBE", key)
    events = s.watch(s.node, f"/v1/kv:watch?prefix={key}", token)
    assert next(events)["type"] == "ready" and reader.get(key) == "secret"
    with s.changing():
        s.call(s.peer, "DELETE /access/tokens/" + key.strip("{}"))
        with pytest.raises(ERRORS):
            wait_until(lambda: reader.get(key) != "secret")
        with pytest.raises(redis.ConnectionError):
            receive(subscriber)
        with pytest.raises((Refused, Rejected)):
            next(events)
