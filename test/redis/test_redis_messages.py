# SPDX-License-Identifier: Apache-2.0
"""Tests pub/sub, client tracking and SENTINEL on three nodes, also while nodes are killed."""

import contextlib
import json
import re
import socket
import threading
import time
import urllib.request

import pytest
import redis
import redis.sentinel

from cluster import GROUPS, STEADY, WITH_SENTINEL, Cluster
from redis_flows import FLOW_WITHIN, LIBRARIES, Program
from redis_link import Link, until
from waiting import wait_until

ONE_PARTITION = {"cluster.partitions": 1}
ROOT = "r" * 48


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A cluster with four partitions, shared by the tests that inject no failures."""
    with Cluster(tmp_path_factory.mktemp("messages") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


def home_leader(cluster):
    """Returns the default keyspace's leader, once all nodes agree on it, and the other nodes."""
    leaders = set()

    def look():
        leaders.clear()
        leaders.update(node.status()["groups"][1].get("leader") for node in cluster.running())
        is_agreed = len(leaders) == 1 and leaders <= {node.number for node in cluster.running()}
        return "" if is_agreed else f"they name {leaders}"

    cluster.wait(look)
    leader = cluster.nodes[leaders.pop()]
    return leader, [node for node in cluster.running() if node is not leader]


# ---- subscribers --------------------------------------------------------------------------------


def test_a_read_after_a_subscription_sees_the_write_whose_message_it_has_missed(directory):
    """Celery waits for a result in this way, over two connections."""
    with Cluster(directory, settings={**STEADY, **ONE_PARTITION}) as cluster:
        leader, followers = home_leader(cluster.start().wait_settled())
        worker, subscriber, reader = (Link(leader, "get result") for _ in range(3))
        for node in followers:
            node.pause()  # keeps the write in flight
        worker.send("multi", "set result 42", "publish result 42", "exec")
        assert reader.ask("ping") == reader.ask("ping")  # the node has now read that connection
        subscriber.send("subscribe result")
        assert reader.ask("ping") == reader.ask("ping")
        reader.send("get result")
        assert Link(leader).ask("ping") == "PONG"
        for node in followers:
            node.resume()
        assert [worker.read() for _ in range(4)][-1] == ["OK", 0]
        assert reader.read() == "42"


def test_a_subscription_does_not_prolong_a_read_at_a_node_without_a_quorum(directory, timed):
    settings = {
        **ONE_PARTITION,
        "cluster.replication": 5,
        "consensus.minority_reads": lambda number: number == 1,
    }
    with Cluster(directory, count=5, settings=settings) as cluster:
        lenient, strict, *others = cluster.start().nodes.values()
        lenient.client().insist("PUT", "/v1/kv/result", b"42")
        cluster.wait_healthy()
        for node in others:
            node.kill()
        wait_until(
            lambda: (
                "Quorate-Possibly-Old"
                in lenient.client(30).get("/v1/kv/result?timeout=500ms").headers
            )
        )
        begin, subscribers, readers = time.monotonic(), [], []
        for node in lenient, strict:
            subscribers.append(Link(node, "ping"))
            subscribers[-1].send("subscribe result")
            readers.append(Link(node, "ping", "ping"))  # the node has now read the subscription
            readers[-1].send("get result")
        assert readers[0].read() == "42"
        assert time.monotonic() - begin < 2 or not timed
        readers[1].read_to_the_end()
        assert time.monotonic() - begin < 13 or not timed


def test_messages_reach_the_subscribers_of_all_nodes(shared):
    plain = Link(shared.nodes[1], "subscribe news")
    pattern = Link(shared.nodes[2], "hello 3", "psubscribe n*")
    shard = Link(shared.nodes[3], "ssubscribe news")
    sender = Link(shared.nodes[3])
    assert sender.ask("publish news 1") == 2
    assert sender.ask("spublish news 2") == 1
    assert plain.read() == ["message", "news", "1"]
    assert pattern.read() == ["pmessage", "n*", "news", "1"]
    assert shard.read() == ["smessage", "news", "2"]
    assert plain.ask("ping") == ["pong", ""] and pattern.ask("ping") == "PONG"
    assert "Can't execute 'get'" in plain.ask("get a") and pattern.ask("get absent") is None
    listed = sender.ask("client list type pubsub").splitlines()
    assert sorted(line[line.index(" sub=") :][:20] for line in listed) == [
        " sub=0 psub=0 ssub=1",
        " sub=0 psub=1 ssub=0",
        " sub=1 psub=0 ssub=0",
    ]
    assert len({line.split()[0] for line in listed}) == 3
    assert plain.ask("reset") == "RESET"
    pattern.close()
    until(shared, sender, "publish news 3", 0)
    assert plain.ask("subscribe " + "x" * 5000).startswith("-TOOLARGE")


def test_a_subscriber_gets_exactly_the_messages_whose_publish_counted_it(shared):
    counted, stop = [], threading.Event()

    def publish():
        link, number = Link(shared.nodes[1]), 0
        while not stop.is_set():
            link.send(*(f"publish race {number + n}" for n in range(4)))
            counted.extend([number + n for n in range(4) if link.read() == 1])
            number += 4

    publisher = threading.Thread(target=publish)
    publisher.start()
    got = []
    try:
        for node in shared.nodes.values():
            link = Link(node)
            for _ in range(10):
                assert link.ask("subscribe race") == ["subscribe", "race", 1]
                got.append(int(link.read()[2]))
                link.send("unsubscribe")
                while (said := link.read())[0] == "message":
                    got.append(int(said[2]))
                assert said == ["unsubscribe", "race", 0]
    finally:
        stop.set()
        publisher.join()
    assert got == counted


@pytest.mark.parametrize("body", ["set {w}done 1", "exists {w}done"])
@pytest.mark.parametrize(
    "between, is_touched",
    [
        (["set {w}lock 1", "del {w}lock"], True),
        (["sadd {w}lock a", "spop {w}lock"], True),
        (["set {w}lock 1", "pexpireat {w}lock 1"], True),
        (["set {w}other 1", "del {w}other {w}lock"], False),
        (["select 1", "set {w}lock 1", "del {w}lock"], False),
    ],
)
def test_watch_detects_a_key_that_was_created_and_deleted(shared, body, between, is_touched):
    for node in shared.running():
        watcher = Link(node, "watch {w}lock")
        Link(shared.nodes[1], *between)
        assert [watcher.ask("multi"), watcher.ask(body)] == ["OK", "QUEUED"]
        assert (watcher.ask("exec") is None) == is_touched


def test_watch_detects_a_change_that_is_older_than_the_history(shared):
    watcher = Link(shared.nodes[2], "watch {w}lock")
    other = Link(shared.nodes[1], "set {w}lock 1", "del {w}lock")
    for _ in range(40):
        assert other.ask("setrange {w}filler 300000 x") == 300_001
        assert other.ask("del {w}filler") == 1
    assert [watcher.ask("multi"), watcher.ask("set {w}done 1")] == ["OK", "QUEUED"]
    assert watcher.ask("exec") is None


def test_a_command_may_be_pipelined_after_the_last_unsubscribe(shared):
    with socket.create_connection(("127.0.0.1", shared.nodes[1].resp), timeout=30) as link:
        link.sendall(b"SUBSCRIBE brief\r\nUNSUBSCRIBE\r\nSET brief 1\r\nQUIT\r\n")
        assert link.makefile("rb").read().endswith(b":0\r\n+OK\r\n+OK\r\n")


def test_keyspace_notifications_enabled_on_one_node_apply_on_the_others(shared):
    first, second = Link(shared.nodes[1]), Link(shared.nodes[2])
    assert first.ask("config set notify-keyspace-events KEA hash-max-ziplist-value 7") == "OK"
    assert second.ask("config get notify*") == ["notify-keyspace-events", "AKE"]
    assert first.ask("config get hash-max-listpack-value")[1] == "7"
    assert "immutable" in first.ask("config set appendfsync no")
    assert "one of the following" in first.ask("config set maxmemory-policy sometimes")
    second.ask("subscribe __keyevent@0__:expired")
    first.ask("set brief 1 px 1")
    assert second.read() == ["message", "__keyevent@0__:expired", "brief"]
    assert first.ask('config set notify-keyspace-events ""') == "OK"


def test_a_script_or_a_transaction_publishes_only_in_the_partition_of_the_channel(shared):
    link = Link(shared.running()[1], "subscribe ordered")
    client = redis.Redis(port=shared.running()[0].resp)
    script = "redis.call('set', KEYS[1], 1) return redis.pcall('publish', 'ordered', KEYS[1])"
    ways = {
        "only publish": lambda key: client.eval(script, 1, key),
        "hash to the same slot": lambda key: (
            client.pipeline().set(key, 1).publish("ordered", key).execute()
        ),
    }
    for error, send in ways.items():
        keys = [f"{error} {number}" for number in range(40)]
        for key in keys:
            try:
                send(key)
                assert link.read() == ["message", "ordered", key]
            except redis.ResponseError as refusal:
                assert error in str(refusal)
        assert 0 < sum(client.delete(key) for key in keys) < len(keys)
        send("{ordered}key")
        assert link.read() == ["message", "ordered", "{ordered}key"]
    link.close()


def test_a_large_write_disconnects_no_subscriber(shared):
    links = [Link(node, "subscribe {big}") for node in shared.running()]
    client = redis.Redis(port=shared.running()[0].resp)
    for _ in range(7):
        client.rpush("{big}list", bytes(8_000_000))
    pipeline = client.pipeline().publish("{big}", "before").copy("{big}list", "{big}copy")
    assert pipeline.execute() == [len(links), True]
    client.delete("{big}list", "{big}copy")
    assert client.publish("{big}", "after") == len(links)
    for link in links:
        assert [link.read()[2], link.read()[2]] == ["before", "after"]
        link.close()


def test_a_subscriber_that_does_not_read_is_disconnected(shared):
    slow = Link(shared.nodes[1], "subscribe flood")
    sender = redis.Redis(port=shared.nodes[1].resp, socket_timeout=60)
    assert any(sender.publish("flood", "x" * (1 << 20)) == 0 for _ in range(100))
    slow.read_to_the_end()


def test_a_slow_watch_client_gets_every_event_when_it_resumes_reading(shared):
    node = shared.nodes[2]
    link = Link(node, "kv.watch prefix {slow}")
    url = f"http://127.0.0.1:{node.http}/v1/kv:watch?prefix=%7Bslow%7D"
    with urllib.request.urlopen(url, timeout=60) as lines:
        writer = redis.Redis(port=node.resp, socket_timeout=60)
        # These are more bytes than the sockets can buffer. The history keeps only the last 16 large
        # writes, and a watch that falls further behind ends with "compacted".
        keys = [f"{{slow}}{number}" for number in range(15)]
        for key in keys:
            writer.set(key, "x" * 1_000_000)
        pushes = (event[2] for event in iter(link.read, None) if event[0] == "put")
        events = (event["key"] for event in map(json.loads, lines) if event["type"] == "put")
        assert [(next(pushes), next(events)) for _ in keys] == list(zip(keys, keys))


def test_a_congested_pipeline_goes_on_when_its_client_reads_again(shared):
    node, megabyte = shared.nodes[1], 1 << 20
    redis.Redis(port=node.resp, socket_timeout=60).set("congested", "x" * megabyte)
    slow, other = Link(node), Link(node)
    slow.send(*["getex congested ex 1000"] * 100)

    def unread():
        return max(map(int, re.findall(r"omem=(\d+)", other.ask("client list"))))

    shared.wait(lambda: "" if unread() >= 64 * megabyte else "not congested")
    assert [len(slow.read()) for _ in range(100)] == [megabyte] * 100


def test_no_message_is_lost_or_doubled_when_the_leader_is_killed(directory, keep):
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        leader, others = home_leader(cluster.start().wait_settled())
        links = [Link(node, "subscribe numbers") for node in others]
        sender = Link(others[0])
        assert "redis_mode:standalone" in sender.ask("info server")
        for begin in range(0, 600, 100):
            sender.send(*(f"publish numbers {n}" for n in range(begin, begin + 100)))
            if begin == 300:
                leader.kill()
            assert [sender.read() for _ in range(100)] == [2] * 100
        for link in links:
            assert [int(link.read()[2]) for _ in range(600)] == list(range(600))
            assert link.ask("unsubscribe") == ["unsubscribe", "numbers", 0]
        keep(cluster)


@pytest.mark.parametrize("victim", ["leader", "follower"])
def test_the_subscribers_of_a_killed_node_are_dropped_and_no_others(directory, timed, victim):
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        leader, others = home_leader(cluster.start().wait_settled())
        killed = leader if victim == "leader" else others[0]
        assert killed.client(60).post("/v1/keyspaces", {"name": "fast", "volatile": True}).ok
        setups = [(), ("kv.use fast",)]
        links = {
            node: [Link(node, *setup, "subscribe news") for setup in setups]
            for node in cluster.nodes.values()
        }
        senders = [Link(others[1], *setup) for setup in setups]
        killed.kill()
        killed_at = time.monotonic()
        until(cluster, senders[0], "pubsub numsub news", ["news", 2])
        # A volatile keyspace loses all subscriptions with its leader.
        wait_until(lambda: senders[1].ask("pubsub numsub news") in (["news", 0], ["news", 2]))
        assert not timed or time.monotonic() - killed_at < 2
        assert senders[0].ask("publish news 1") == 2
        assert [links[node][0].read()[2] for node in cluster.running()] == ["1", "1"]


def test_the_subscribers_of_a_node_that_returns_as_a_new_process_are_dropped(directory, timed):
    """The other nodes are paused meanwhile, so they never see the port refuse a connection."""
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        leader, (restarted, other) = home_leader(cluster.start().wait_settled())
        with contextlib.closing(Link(restarted, "subscribe old")):
            leader.pause()
            other.pause()
            restarted.kill()
        restarted.start()
        wait_until(lambda: restarted.status() is not None)
        leader.resume()
        other.resume()
        resumed_at = time.monotonic()
        cluster.wait_healthy()
        link, sender = Link(restarted, "subscribe new"), Link(other)
        until(cluster, sender, "pubsub numsub old new", ["old", 0, "new", 1])
        assert not timed or time.monotonic() - resumed_at < 5
        assert sender.ask("publish new 1") == 1 and link.read()[2] == "1"


@pytest.mark.soak
def test_socket_io_fetches_the_sockets_of_all_servers_after_a_kill(cluster, tmp_path):
    nodes = list(cluster.nodes.values())
    with Program(LIBRARIES["socket.io"](), tmp_path) as program:
        servers = program.start("restart", [node.resp for node in nodes])
        wait_until(lambda: "connected" in program.logs())
        nodes[0].kill()
        nodes[0].start()
        assert servers.wait(FLOW_WITHIN) == 0, program.logs()


@pytest.mark.soak
def test_an_election_does_not_restart_the_wait_for_a_silent_node(directory):
    with Cluster(directory, settings=ONE_PARTITION) as cluster:
        leader, (silent, other) = home_leader(cluster.start().wait_settled())
        links = [Link(node, "subscribe news") for node in (leader, other, silent)]
        sender = Link(other)
        silent.pause()
        paused_at = time.monotonic()
        time.sleep(7)
        moved = leader.client(60).post("/cluster/transfer", {"group": 1, "to": other.number})
        assert moved.ok, moved
        until(cluster, sender, "pubsub numsub news", ["news", 2])
        assert 8.5 < time.monotonic() - paused_at < 13
        assert sender.ask("publish news 1") == 2
        assert [link.read()[2] for link in links[:2]] == ["1", "1"]
        silent.resume()


@pytest.mark.soak
def test_subscriptions_need_no_log_writes_when_idle_and_expire_with_their_node(steady):
    steady.wait_settled()
    time.sleep(11)  # make the leaders older than their timeout for silent nodes
    links = [Link(node, "subscribe idle") for node in steady.nodes.values()]
    sender = Link(steady.nodes[1])

    def commits():
        return [group["commit"] for group in steady.nodes[1].status()["groups"][1 : GROUPS + 1]]

    until(steady, sender, "pubsub numsub idle", ["idle", 3])
    steady.wait_healthy()
    before = commits()
    time.sleep(12)
    assert commits() == before
    assert sender.ask("publish idle 1") == 3
    steady.nodes[3].pause()
    until(steady, sender, "pubsub numsub idle", ["idle", 2])
    steady.nodes[3].resume()
    links[2].read_to_the_end()
    again = Link(steady.nodes[3], "subscribe idle")
    assert sender.ask("publish idle 2") == 3 and again.read()[2] == "2"
    assert steady.nodes[3].stop() == 0
    assert sender.ask("publish idle 3") == 2


# ---- tracking -----------------------------------------------------------------------------------


def test_a_tracked_key_is_invalidated_by_a_write_at_any_node(shared):
    writer = Link(shared.nodes[1])
    reader = Link(shared.nodes[2], "hello 3", "client tracking on optin")
    target = Link(shared.nodes[3])
    number = target.ask("client id")
    target.ask("subscribe __redis__:invalidate")
    prefixed = Link(shared.nodes[3], f"client tracking on bcast prefix t: redirect {number}")
    assert prefixed.ask("client getredir") == number
    assert [reader.ask(each) for each in ("get {t}a", "client caching yes", "get t:{t}")] == [
        None,
        "OK",
        None,
    ]
    writer.ask("set {t}a 1")
    writer.ask("rpush t:{t} 1")
    assert reader.read() == ["invalidate", ["t:{t}"]]
    assert target.read() == ["message", "__redis__:invalidate", ["t:{t}"]]


@pytest.mark.parametrize("volatile", [False, True])
def test_a_tracking_client_is_notified_when_its_keyspace_is_dropped(shared, volatile):
    name, admin = f"dropped{volatile:d}", shared.nodes[1].client(60)
    assert admin.post("/v1/keyspaces", {"name": name, "volatile": volatile}).ok
    readers = [
        Link(node, "hello 3", f"kv.use {name}", f"client tracking on {mode}", "get missing")
        for node in shared.nodes.values()
        for mode in ("", "bcast prefix m")
    ]
    assert admin.call("DELETE", f"/v1/keyspaces/{name}").ok
    assert [reader.read() for reader in readers] == [["invalidate", None]] * len(readers)


def test_an_invalidation_reaches_a_client_whose_command_begins_to_block(shared):
    writer, reader = Link(shared.nodes[1]), Link(shared.nodes[2], "hello 3", "client tracking on")
    for number in range(10):
        reader.ask("get {b}key")
        writer.send(f"set {{b}}key {number}")
        reader.send("blpop {b}list 0")
        assert reader.read() == ["invalidate", ["{b}key"]]
        assert [writer.read(), writer.ask("rpush {b}list x")] == ["OK", 1]
        assert reader.read() == ["{b}list", "x"]


def test_a_tracked_read_that_races_with_a_write_is_current_or_gets_invalidated(shared):
    """A read races with a write. The client's cache must end up with the last value."""
    writer = Link(shared.nodes[1])
    readers = [Link(node, "hello 3", "client tracking on") for node in shared.nodes.values()]
    for number in range(40):
        writer.send(f"set raced {number}")
        for reader in readers:
            reader.send("get raced")
        assert writer.read() == "OK"
        for reader in readers:
            while isinstance(value := reader.read(), list):
                pass  # an invalidation from the previous round
            if value != str(number):
                assert reader.read() == ["invalidate", ["raced"]]


# ---- SENTINEL and rights ------------------------------------------------------------------------


def put_user(node, prefix, service="kv", rights=("read", "write")):
    user = {
        "password": "correct horse battery",
        "grants": [{"service": service, "prefix": prefix, "rights": rights}],
    }
    urllib.request.urlopen(
        urllib.request.Request(
            f"http://127.0.0.1:{node.http}/access/users/ada",
            json.dumps(user).encode(),
            {"Authorization": f"Bearer {ROOT}"},
            method="PUT",
        ),
        timeout=60,
    ).close()


@pytest.fixture
def guarded(directory, tmp_path, keep):
    """One node with access control."""
    token = tmp_path / "root.token"
    token.write_text(ROOT)
    token.chmod(0o600)
    settings = {
        **STEADY,
        **WITH_SENTINEL,
        "access.control": True,
        "access.root_token_file": str(token),
    }
    with Cluster(directory, count=1, settings=settings) as cluster:
        cluster.nodes[1].start()
        cluster.wait(lambda: "" if cluster.nodes[1].ready() else "not ready")
        yield cluster
        keep(cluster)


def test_commands_without_keys_need_a_grant_in_the_keyspace(guarded):
    put_user(guarded.nodes[1], "x", "lock", ["read"])
    ada = Link(guarded.nodes[1])
    until(guarded, ada, 'auth ada "correct horse battery"', "OK")
    for command in (
        "function list withcode",
        "function dump",
        "function stats",
        "script exists a",
        "pubsub numpat",
        "kv.txn then 1 ping",
    ):
        assert str(ada.ask(command)).startswith("-NOPERM"), command
    assert ada.ask("ping") == "PONG"


def test_a_prefix_reader_cannot_list_functions_or_fill_the_script_cache(guarded):
    node = guarded.nodes[1]
    put_user(node, "a/", "kv", ["read"])
    link = Link(node)
    until(guarded, link, 'auth ada "correct horse battery"', "OK")
    assert link.ask("script exists a") == [0]
    ada = redis.Redis(port=node.resp, username="ada", password="correct horse battery")
    root = redis.Redis(port=node.resp, password=ROOT)
    comment = " --" + "x" * 1_000_000
    with pytest.raises(redis.OutOfMemoryError, match="8 MiB"):
        for number in range(70):
            ada.script_load(f"return {number}{comment}")
    assert root.evalsha(root.script_load(f"return 100{comment}"), 0) == 100
    assert ada.eval(f"return 101{comment}", 0) == 101
    root.script_flush()
    assert ada.evalsha(ada.script_load(f"return 102{comment}"), 0) == 102
    for command in ("function list withcode", "function dump"):
        assert str(link.ask(command)).startswith("-NOPERM"), command


def test_channels_use_the_same_permissions_as_keys(guarded):
    node = guarded.nodes[1]
    put_user(node, "app/")
    root, ada, cache = Link(node, f"auth {ROOT}"), Link(node), Link(node)
    assert Link(node, port=node.sentinel).ask("sentinel masters").startswith("-NOAUTH")
    for link in (ada, cache):
        until(guarded, link, 'auth ada "correct horse battery"', "OK")
    for command in ("subscribe app/a b", "psubscribe ap*", "config set pops once"):
        assert ada.ask(command).startswith("-NOPERM"), command
    assert "not exist" in cache.ask(f"client tracking on redirect {root.ask('client id')}")
    cache.ask("hello 3")
    cache.ask("client tracking on bcast")
    root.ask("mset {app/}secret 1 app/{app/} 1")
    assert cache.read() == ["invalidate", ["app/{app/}"]]
    login = {"username": "ada", "password": "correct horse battery"}
    found = redis.sentinel.Sentinel([("127.0.0.1", node.sentinel)], sentinel_kwargs=login, **login)
    assert found.master_for("mymaster").get("app/{app/}") == b"1"
    assert ada.ask("psubscribe app/*") == ["psubscribe", "app/*", 1]
    watcher = Link(node, 'auth ada "correct horse battery"', port=node.sentinel)
    assert watcher.ask("subscribe +switch-master") == ["subscribe", "+switch-master", 1]
    put_user(node, "other/")
    ada.read_to_the_end()


@pytest.mark.parametrize("the_last_leads", [True, False])
def test_sentinel_clients_fail_over_when_the_master_is_killed(directory, keep, the_last_leads):
    settings = {**ONE_PARTITION, **WITH_SENTINEL, "consensus.quiet_after": "1s"}
    with Cluster(directory, settings=settings) as cluster:
        leader, others = home_leader(cluster.start().wait_settled())
        watcher = Link(others[0], "subscribe +switch-master", port=others[0].sentinel)
        by_pattern = Link(others[1], "psubscribe *", port=others[1].sentinel)
        sentinel = redis.sentinel.Sentinel(
            [("127.0.0.1", node.sentinel) for node in (leader, *others)],
            min_other_sentinels=2,
            sentinel_kwargs={"retry": None},
            socket_timeout=60,
        )
        client = sentinel.master_for("mymaster")
        assert client.set("kept", 1)
        leader.kill()
        _, _, old, _, new = watcher.read()[2].split()
        assert int(old) == leader.resp and int(new) in [node.resp for node in others]
        assert by_pattern.read()[:3] == ["pmessage", "*", "+switch-master"]
        assert client.get("kept") == b"1"
        # Without a majority, a node reports no master, even if it was the leader of an idle group.
        leader, (follower,) = home_leader(cluster)
        last, victim = (leader, follower) if the_last_leads else (follower, leader)
        time.sleep(2 if the_last_leads else 0)  # without requests, the group becomes idle
        victim.kill()
        until(
            cluster,
            Link(last, port=last.sentinel),
            "sentinel get-master-addr-by-name mymaster",
            None,
        )
        keep(cluster)
