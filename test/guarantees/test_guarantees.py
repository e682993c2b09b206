# SPDX-License-Identifier: Apache-2.0
"""One test for each guarantee of docs/guarantees.md. The gate runs them in a few situations, and
`./dev verify guarantees` in all."""
import random
import time

import pytest
import redis

from situations import (KEYSPACES, ROLES, SITUATIONS, FiveNodes, HasNoReplica, IsCutOff, Recreated,
                        Refused, Rejected, Restored, SeveralProcesses, Situation, Upgrading,
                        Volatile, combine)
from test_cache_backings import RedisServer
from waiting import wait_until

IN_GATE = Situation, HasNoReplica, Volatile
# The longest round of a test that is about waiting clients. Only the soak checks it.
DELAY_MAX = 1.0
NOT_APPLICABLE = "unsupported here: "
WITHOUT_KEYS = {kind: "it uses no keyspace" for kind in KEYSPACES if kind is not Recreated}


def parameters():
    for kind in SITUATIONS:
        yield pytest.param(kind, id=kind.name, marks=() if kind in IN_GATE else pytest.mark.soak)
    yield pytest.param(None, id="random", marks=pytest.mark.soak)


@pytest.fixture(scope="module", params=parameters())
def situation(request, tmp_path_factory):
    chance = random.SystemRandom()
    kind = request.param or combine(chance.choice(ROLES), chance.choice([FiveNodes, Restored]),
                                    chance.choice(KEYSPACES))
    print("situation:", kind.name)
    directory = tmp_path_factory.mktemp("guarantees")
    made = kind(directory, RedisServer(directory).start())
    with made.resources:
        made.resources.callback(made.store.kill)
        made.start()
        yield made


def guarantee(exceptions=None, is_prompt=False):
    """`exceptions` has the reason for each situation in which the guarantee does not apply."""
    def decorate(check):
        def test(situation, request):
            for kind, reason in (exceptions or {}).items():
                if isinstance(situation, kind):
                    pytest.skip(NOT_APPLICABLE + reason)
            situation.arrange()
            try:
                try:
                    check(situation)
                except (Refused, redis.ConnectionError, redis.ResponseError):
                    if not situation.may_refuse:
                        raise
                situation.prove()
                if is_prompt and request.node.get_closest_marker("soak"):
                    assert situation.may_refuse or situation.longest_round <= DELAY_MAX
            finally:
                situation.reset()
        return test
    return decorate


def send(client, *words):
    client.connection.send_command(*words)


def receive(client):
    return client.connection.read_response(push_request=True)


# ---- keys ---------------------------------------------------------------------------------------

@guarantee({Volatile: "its keys are not replicated", IsCutOff: "a node is lost already"})
def test_no_write_is_lost(s):
    client, keys = s.redis(s.node), []
    for _ in s.rounds():
        keys.append(s.new_name())
        client.set(keys[-1], "value")
    with s.without_a_minority() as survivor:
        reader = s.redis(survivor)
        assert [reader.get(key) for key in keys] == ["value"] * len(keys)


@guarantee()
def test_no_read_is_stale(s):
    key, here, there = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for number in s.rounds():
        there.set(key, number)
        assert here.get(key) == here.get(key) == str(number)
        here.set(key, -number)
        assert there.get(key) == str(-number)


@guarantee({SeveralProcesses: "the test cannot address the leader's process"})
def test_no_old_value_comes_back(s):
    key, client = s.new_name(), s.redis(s.node)
    for number in s.rounds():
        client.set(key, number)
    for _ in range(2):
        s.transfer_leadership()
        assert client.get(key) in (str(number), None if isinstance(s, Volatile) else str(number))
        client.set(key, number := number + 1)


@guarantee({Upgrading: "the leader has the previous release"})
def test_an_expired_key_stays_absent(s):
    writer, reader = s.redis(s.node), s.redis(s.peer)
    for _ in s.rounds(30):
        writer.set(key := s.new_name(), "value", px=20)
        while reader.pttl(key) > 1:
            pass
        send(writer, "PEXPIRE", key, 60_000)
        seen = [reader.get(key) for _ in range(10)]
        receive(writer)
        assert None not in seen or reader.get(key) is None


@guarantee()
def test_a_retry_runs_once(s):
    key, here, there = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for number in s.rounds():
        for client in here, there, here:
            assert client.execute_command("ONCE", f"{key}{number}", "INCR", key) == number + 1


@guarantee({Volatile: "it has no watches"}, is_prompt=True)
def test_a_watch_gets_every_change(s):
    prefix, writer = s.new_name(), s.redis(s.peer)
    events = s.stream(s.node, f"/v1/kv:watch?keyspace={s.keyspace}&prefix={prefix}")
    assert next(events)["type"] == "ready"
    for number in s.rounds():
        keys = [f"{prefix}{number}-{at}" for at in range(3_000 if number == 5 else 3)]
        writer.mset(dict.fromkeys(keys, "value"))
        assert [next(events)["key"] for _ in keys] == keys


# ---- Redis commands and messages ----------------------------------------------------------------

@guarantee()
def test_a_transaction_is_atomic(s):
    name, here, there = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for _ in s.rounds():
        here.execute_command("WATCH", name + "a")
        there.connection.send_packed_command(there.connection.pack_commands(
            [["MULTI"], ["INCR", name + "a"], ["DECR", name + "b"], ["EXEC"]]))
        assert sum(int(value or 0) for value in here.mget(name + "a", name + "b")) == 0
        assert [receive(there) for _ in range(4)][-1] is not None
        replies = [here.execute_command(*words) for words in (["MULTI"], ["PING"], ["EXEC"])]
        assert replies[-1] is None, "WATCH has missed the write"


@guarantee(is_prompt=True)
def test_a_blocking_pop_gets_its_element(s):
    key, consumer, producer = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for number in s.rounds():
        send(consumer, "BLPOP", key, 0)
        time.sleep(0.01)
        producer.rpush(key, number)
        assert receive(consumer) == [key, str(number)]


@guarantee(is_prompt=True)
def test_a_subscriber_gets_each_message_once(s):
    channel, subscriber, publisher = s.new_name(), s.redis(s.node), s.redis(s.peer)
    subscriber.execute_command("SUBSCRIBE", channel)
    for number in s.rounds():
        assert publisher.publish(channel, number) == 1
        assert receive(subscriber) == ["message", channel, str(number)]


@guarantee(is_prompt=True)
def test_a_tracked_key_is_invalidated(s):
    client, writer = s.redis(s.node, protocol=3), s.redis(s.peer)
    client.connection._parser.set_invalidation_push_handler(lambda push: push)
    client.execute_command("CLIENT", "TRACKING", "ON")
    for _ in s.rounds():
        client.get(key := s.new_name())
        writer.set(key, "value")
        assert receive(client) in (["invalidate", [key]], ["invalidate", None])


# ---- locks --------------------------------------------------------------------------------------

def acquire(s, node, lock, owner):
    return s.call(node, f"POST /v1/locks/{lock}/acquire", owner=owner, lease="5m")


@guarantee(WITHOUT_KEYS, is_prompt=True)
def test_a_lock_has_one_holder(s):
    lock, waiter, tokens = s.new_name(), s.redis(s.node), []
    for _ in s.rounds():
        tokens.append(acquire(s, s.peer, lock, lock + "first")["token"])
        send(waiter, "LOCK.ACQUIRE", lock, "EXCLUSIVE", lock + "second", "WAIT", 600_000)
        assert not waiter.connection.can_read(0.02)
        s.call(s.peer, f"POST /v1/locks/{lock}/release", owner=lock + "first")
        tokens.append(receive(waiter))
        with pytest.raises(Rejected, match="not free"):
            acquire(s, s.peer, lock, lock + "third")
        s.call(s.peer, f"POST /v1/locks/{lock}/release", owner=lock + "second")
        assert tokens == sorted(set(tokens))


@guarantee({Volatile: "it has no fences"})
def test_a_fence_rejects_a_former_holder(s):
    name, former, holder = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for number in s.rounds():
        token = acquire(s, s.peer, name, name)["token"]
        holder.execute_command("FENCE", name, token, "SET", name, number)
        with pytest.raises(redis.ResponseError):
            former.execute_command("FENCE", name, token - 1, "SET", name, "late")
        assert holder.get(name) == str(number)
        s.call(s.peer, f"POST /v1/locks/{name}/release", owner=name)


@guarantee(WITHOUT_KEYS, is_prompt=True)
def test_a_lock_watch_shows_the_holder(s):
    prefix = s.new_name()
    acquire(s, s.peer, prefix + "held", prefix)
    events = s.stream(s.node, f"/v1/locks:watch?prefix={prefix}")
    assert [next(events)["type"] for _ in range(2)] == ["lock", "ready"]
    for _ in s.rounds():
        acquire(s, s.peer, prefix + "other", prefix)
        assert next(events)["name"] == prefix + "other"
        s.call(s.peer, f"POST /v1/locks/{prefix}other/release", owner=prefix)
        assert next(events)["name"] == prefix + "other"


# ---- queues -------------------------------------------------------------------------------------

def consume(s, node, queue, wait="10m"):
    return s.call(node, f"POST /v1/queues/{queue}/consume", lease="5m", wait=wait)["messages"]


@guarantee(WITHOUT_KEYS, is_prompt=True)
def test_a_message_is_delivered_until_it_is_acknowledged(s):
    queue, producer = s.new_name(), s.redis(s.peer)
    for number in s.rounds():
        producer.execute_command("QUEUE.PRODUCE", queue, number)
        for action in "nack", "ack":
            [message] = consume(s, s.node, queue)
            assert message["body"] == str(number)
            s.call(s.node, f"POST /v1/queues/{queue}/{action}", receipts=[message["receipt"]])
    assert not consume(s, s.peer, queue, "0s")


@guarantee(WITHOUT_KEYS)
def test_messages_with_one_key_keep_their_order(s):
    queue = s.new_name()
    for _ in s.rounds():
        for node, body in (s.node, "first"), (s.peer, "second"):
            s.call(node, f"POST /v1/queues/{queue}/produce", messages=[{"body": body, "key": "k"}])
        for body in "first", "second":
            [message] = consume(s, s.node, queue)
            assert message["body"] == body and not consume(s, s.peer, queue, "0s")
            s.call(s.node, f"POST /v1/queues/{queue}/ack", receipts=[message["receipt"]])


@guarantee(WITHOUT_KEYS)
def test_a_message_id_is_enqueued_once(s):
    queue = s.new_name()
    for number in s.rounds():
        for node in s.peer, s.node:
            s.call(node, f"POST /v1/queues/{queue}/produce",
                   messages=[{"body": "body", "id": str(number)}])
        assert consume(s, s.peer, queue) and not consume(s, s.peer, queue, "0s")


# ---- the cache ----------------------------------------------------------------------------------

@guarantee()
def test_no_cached_value_is_stale(s):
    key, reader, writer = s.new_name(), s.redis(s.node), s.redis(s.peer)
    for number in s.rounds():
        writer.execute_command("CACHE.PUT", s.keyspace, key, number)
        for _ in range(3):
            assert reader.execute_command("CACHE.GET", s.keyspace, key) == str(number)


@guarantee(is_prompt=True)
def test_one_client_loads_a_missing_value(s):
    load = f"POST /v1/caches/{s.keyspace}/load"
    for _ in s.rounds():
        token = s.call(s.peer, load, key=(key := s.new_name()), lease="5m")["load"]
        assert not s.call(s.node, load, key=key).get("load")
        s.call(s.peer, f"POST /v1/caches/{s.keyspace}/store", key=key, value="v", load=token)
        assert s.call(s.node, load, key=key, wait="10m")["value"] == "v"


@guarantee({**WITHOUT_KEYS, Upgrading: "a backing needs a finalized upgrade",
            IsCutOff: "the test's Redis server is outside the nodes' networks"})
def test_a_backing_gets_every_write(s):
    client = s.redis(s.node)
    for number in s.rounds():
        client.execute_command("CACHE.PUT", s.region, "key", number)
        wait_until(lambda number=number: s.store.client.get("key") == b"%d" % number, 20)


# ---- tasks --------------------------------------------------------------------------------------

def take(s, node, pool, worker, wait):
    instance = s.call(node, f"PUT /v1/workers/{worker}", pool=pool, lease="5m", cpu=8)
    return s.call(node, f"POST /v1/workers/{worker}/take", pool=pool, number=1, wait=wait,
                  **instance)["tasks"]


def report(s, node, pool, task, verdict):
    s.call(node, "POST /v1/attempts/report", pool=pool,
           results=[{"attempt": task["attempt"], "verdict": verdict}])


@guarantee(WITHOUT_KEYS, is_prompt=True)
def test_a_task_has_one_result(s):
    for _ in s.rounds():
        pool = s.new_name()
        s.call(s.peer, "POST /v1/runs/run/tasks", pool=pool, last=True, tasks=[{"name": "t"}])
        [task] = take(s, s.node, pool, "worker", "10m")
        report(s, s.node, pool, task, "passed")
        report(s, s.peer, pool, task, "failed")
        counts = s.call(s.peer, f"GET /v1/runs/run?pool={pool}")
        assert (counts["passed"], counts["failed"]) == (1, 0), counts


@guarantee(WITHOUT_KEYS)
def test_tasks_that_share_a_lock_run_in_turn(s):
    for _ in s.rounds():
        pool = s.new_name()
        s.call(s.peer, "POST /v1/runs/run/tasks", pool=pool, last=True,
               tasks=[{"name": name, "locks": ["database"]} for name in "ab"])
        [first] = take(s, s.peer, pool, "first", "10m")
        assert not take(s, s.node, pool, "second", "0s")
        report(s, s.peer, pool, first, "passed")
        assert take(s, s.node, pool, "third", "10m")
