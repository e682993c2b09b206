# SPDX-License-Identifier: Apache-2.0
"""Sends every kind of write over every interface, and checks that everything that depends on keys
sees it: notifications, client tracking, watches, indexes, quotas and the coherent cache."""

import contextlib
import json
import subprocess
import uuid
from typing import NamedTuple

import httpx
import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from locking import nodes_of, quorate

OLD, NEW = '{"n":1}', '{"n":2}'
END_CHANNEL = "end-of-messages"


class Write(NamedTuple):
    """One kind of write, as each interface spells it. KEY is a placeholder for the key."""

    before: str | None
    after: str | None
    event: str  # the expected keyspace notification
    change: str | None  # the expected watch event
    redis: list | None = None
    kv: list | None = None
    http: tuple | None = None  # method, path after /v1/kv, body
    operation: dict | None = None  # in a transaction over HTTP
    cli: list | None = None
    python: tuple | None = None  # method, arguments


# A TTL of one millisecond makes the effect of a touch visible: the key disappears.
WRITES = {
    "put": Write(
        OLD,
        NEW,
        "set",
        "put",
        ["SET", "KEY", NEW],
        ["KV.PUT", "KEY", NEW],
        ("PUT", "/KEY", NEW),
        {"op": "put", "value": NEW},
        ["put", "KEY", NEW],
        ("put", "KEY", NEW),
    ),
    "put_many": Write(
        OLD,
        NEW,
        "set",
        "put",
        ["MSET", "KEY", NEW],
        ["KV.MPUT", 1, "KEY", NEW],
        ("POST", ":put_many", {"items": [{"key": "KEY", "value": NEW}]}),
        None,
        ["put-many", f"KEY={NEW}"],
        ("put_many", {"KEY": NEW}),
    ),
    "increment": Write(
        "9",
        "10",
        "incrby",
        "put",
        ["INCR", "KEY"],
        ["KV.INCR", "KEY", 1],
        ("POST", "/KEY/increment", None),
        {"op": "increment"},
        ["incr", "KEY"],
        ("increment", "KEY"),
    ),
    "append": Write(
        " ",
        " " + NEW,
        "append",
        "put",
        ["APPEND", "KEY", NEW],
        None,
        ("POST", "/KEY/append", NEW),
        {"op": "append", "value": NEW},
        ["append", "KEY", NEW],
        ("append", "KEY", NEW),
    ),
    "set_range": Write(
        OLD,
        NEW,
        "setrange",
        "put",
        ["SETRANGE", "KEY", 0, NEW],
        None,
        ("POST", "/KEY/set_range?offset=0", NEW),
        {"op": "set_range", "offset": 0, "value": NEW},
        ["set-range", "KEY", "0", NEW],
        ("set_range", "KEY", 0, NEW),
    ),
    "touch": Write(
        OLD,
        None,
        "expire",
        "expire",
        ["PEXPIRE", "KEY", 1],
        None,
        ("POST", "/KEY/touch?ttl=1ms", None),
        {"op": "touch", "ttl": "1ms"},
        ["touch", "KEY", "--ttl", "1ms"],
        ("touch", "KEY", 0.001),
    ),
    "touch_many": Write(
        OLD,
        None,
        "expire",
        "expire",
        None,
        ["KV.MTOUCH", 1, "KEY"],
        ("POST", ":touch_many", {"keys": ["KEY"], "ttl": "1ms"}),
        None,
        ["touch-many", "KEY", "--ttl", "1ms"],
        ("touch_many", ["KEY"], 0.001),
    ),
    "persist": Write(
        OLD,
        OLD,
        "persist",
        None,
        ["PERSIST", "KEY"],
        ["KV.MTOUCH", "PERSIST", "KEY"],
        ("POST", "/KEY/touch?persist=true", None),
        {"op": "touch", "persist": True},
        ["persist", "KEY"],
        ("persist", "KEY"),
    ),
    "delete": Write(
        OLD,
        None,
        "del",
        "delete",
        ["DEL", "KEY"],
        ["KV.DEL", "KEY"],
        ("DELETE", "/KEY", None),
        {"op": "delete"},
        ["delete", "KEY"],
        ("delete", "KEY"),
    ),
    "delete_many": Write(
        OLD,
        None,
        "del",
        "delete",
        ["DEL", "KEY", "none"],
        ["KV.MDEL", "KEY", "none"],
        ("POST", ":delete_many", {"keys": ["KEY", "none"]}),
        None,
        ["delete", "KEY", "none"],
        ("delete_many", ["KEY", "none"]),
    ),
    "delete_range": Write(
        OLD,
        None,
        "del",
        "delete",
        None,
        None,
        ("POST", ":delete_range", {"prefix": "KEY"}),
        None,
        ["delete-range", "--prefix", "KEY"],
        ("delete_prefix", "KEY"),
    ),
}


class Refused(Exception):
    """The server rejected a write."""


class Space:
    """One keyspace, with a method for each interface. A rejected write raises Refused."""

    def __init__(self, cluster, name, **quota):
        self.cluster, self.name, self.node = cluster, name, cluster.nodes[1]
        with quorate.Client(nodes_of(cluster), timeout=30) as admin:
            admin.create_keyspace(name, **quota)
        self.db = quorate.Client(nodes_of(cluster), keyspace=name, timeout=30)
        self.link = self.connect()

    def connect(self):
        link = redis.Connection(
            port=self.node.resp, socket_timeout=10, decode_responses=True, protocol=2
        )
        ask(link, "KV.USE", self.name)
        return link

    def plain(self, words):
        return ask(self.link, *words)

    def multi(self, *commands):
        ask(self.link, "MULTI")
        for words in commands:
            ask(self.link, *words)
        return ask(self.link, "EXEC")

    def lua(self, words):
        key = [word for word in words if str(word).startswith("key-")]
        return ask(self.link, "EVAL", "return redis.call(unpack(ARGV))", len(key), *key, *words)

    def kv_txn(self, words):
        return ask(self.link, "KV.TXN", "THEN", len(words), *words)

    def http(self, request):
        method, path, body = request
        response = httpx.request(
            method,
            f"http://127.0.0.1:{self.node.http}/v1/kv{path}",
            headers={"Quorate-Keyspace": self.name},
            timeout=30,
            content=json.dumps(body) if isinstance(body, dict) else body,
        )
        if response.status_code != 200:
            raise Refused(response.text)
        return response.json()

    def cli(self, words):
        done = subprocess.run(
            [
                BINARY,
                "kv",
                *words,
                "--keyspace",
                self.name,
                "--node",
                ",".join(nodes_of(self.cluster)),
            ],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        if done.returncode != 0:
            raise Refused(done.stderr)

    def python(self, call):
        try:
            getattr(self.db, call[0])(*call[1:])
        except quorate.Error as error:
            raise Refused(str(error)) from error

    def http_txn(self, *operations):
        return self.http(("POST", ":txn", {"then": operations}))

    def cli_txn(self, *operations):
        self.cli(["txn", json.dumps({"then": operations})])

    def python_txn(self, *operations):
        self.python(("txn", [], [python_op(**operation) for operation in operations]))

    def send(self, write, field, interface, key):
        words = getattr(write, field)
        if field == "operation":
            words = {**words, "key": key}
        getattr(self, interface)(json.loads(json.dumps(words).replace("KEY", key)))


def python_op(op, key, persist=False, ttl=None, **fields):
    """Converts an operation from the format of the HTTP API."""
    if ttl is not None:
        fields["ttl"] = int(ttl.removesuffix("ms")) / 1000
    return getattr(quorate.Op, "persist" if persist else op)(key, **fields)


def ask(link, *words):
    link.send_command(*words)
    try:
        return link.read_response()
    except redis.ResponseError as error:
        raise Refused(str(error)) from error


RESP_INTERFACES = ("plain", "multi", "lua", "kv_txn")
PATHS = [
    *((field, interface) for field in ("redis", "kv") for interface in RESP_INTERFACES),
    ("http", "http"),
    ("cli", "cli"),
    ("python", "python"),
    *(("operation", interface) for interface in ("http_txn", "cli_txn", "python_txn")),
]


def cases(*kinds):
    return pytest.mark.parametrize(
        "write, field, interface",
        [
            pytest.param(WRITES[kind], field, interface, id=f"{kind}-{field}-{interface}")
            for kind in kinds
            for field, interface in PATHS
            if getattr(WRITES[kind], field)
        ],
    )


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("writes") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


@pytest.fixture(scope="module")
def space(shared):
    made = Space(shared, "observed")
    made.db.create_index("numbers", "n")
    made.plain(["CONFIG", "SET", "notify-keyspace-events", "KA"])
    return made


@pytest.fixture(scope="module")
def full(shared):
    made = Space(shared, "full", keys_max=1)
    made.db.put("only", "1")
    return made


@pytest.fixture(scope="module")
def unique(shared):
    made = Space(shared, "unique")
    made.db.create_index("numbers", "n", unique=True)
    made.db.put("owner", NEW)
    return made


@pytest.fixture
def key():
    return f"key-{uuid.uuid4().hex}"


@contextlib.contextmanager
def tracking(space):
    """Yields a connection that tracks its reads, and the one that receives its invalidations."""
    reader, target = space.connect(), space.connect()
    try:
        ask(reader, "CLIENT", "TRACKING", "ON", "REDIRECT", ask(target, "CLIENT", "ID"))
        ask(target, "SUBSCRIBE", "__redis__:invalidate")
        yield reader, target
    finally:
        reader.disconnect()
        target.disconnect()


def messages_so_far(space, subscriber):
    """The subscriber must also have subscribed to END_CHANNEL."""
    space.plain(["PUBLISH", END_CHANNEL, ""])
    return [
        message for _, _, message in iter(subscriber.read_response, ["message", END_CHANNEL, ""])
    ]


def indexed_number(space, key):
    numbers = [
        number
        for number in (1, 2)
        if key.encode() in (item.key for item in space.db.find("numbers", equals=number))
    ]
    return numbers[0] if numbers else None


def size_of(key, value):
    return 0 if value is None else len(key) + len(value)


@cases(*WRITES)
def test_every_kind_of_write_updates_caches_watches_indexes_and_stats(
    space, key, write, field, interface
):
    space.db.put(key, write.before, ttl=3600)
    bytes_before = space.db.stats().bytes
    with contextlib.ExitStack() as stack:
        caches = [
            stack.enter_context(quorate.Cache(space.name, [node], timeout=30))
            for node in nodes_of(space.cluster)
        ]
        assert [cache.get(key) for cache in caches] == [write.before.encode()] * len(caches)
        subscriber, watcher = space.connect(), space.connect()
        stack.callback(subscriber.disconnect)
        stack.callback(watcher.disconnect)
        ask(subscriber, "SUBSCRIBE", f"__keyspace@0__:{key}")
        ask(subscriber, "SUBSCRIBE", END_CHANNEL)
        assert ask(watcher, "KV.WATCH", "PREFIX", key)[0] == "ready"
        reader, invalidations = stack.enter_context(tracking(space))
        ask(reader, "GET", key)

        space.send(write, field, interface, key)

        assert messages_so_far(space, subscriber)[:1] == [write.event]
        assert invalidations.read_response()[2] == [key]
        if write.change is not None:
            change = next(each for each in iter(watcher.read_response, None) if key in each)
            assert change[0] == write.change
        after = None if write.after is None else write.after.encode()
        assert [cache.get(key) for cache in caches] == [after] * len(caches)
    assert indexed_number(space, key) == {OLD: 1, NEW: 2}.get((write.after or "").strip())
    growth = size_of(key, write.after) - size_of(key, write.before)
    assert space.db.stats().bytes == bytes_before + growth


@cases("put", "put_many", "increment", "append", "set_range")
def test_a_quota_refuses_a_new_key(full, key, write, field, interface):
    with pytest.raises(Refused, match="quota of keys"):
        full.send(write, field, interface, key)
    assert not full.db.exists(key)


@cases("put", "put_many", "append", "set_range")
def test_a_unique_index_refuses_a_duplicate(unique, key, write, field, interface):
    with pytest.raises(Refused, match="is unique"):
        unique.send(write, field, interface, key)
    assert not unique.db.exists(key)


@pytest.mark.parametrize("interface", ["http_txn", "cli_txn", "python_txn", "multi"])
def test_a_move_that_a_unique_index_refuses_keeps_the_value(unique, key, interface):
    move = [{"op": "put", "key": key, "value": NEW}, {"op": "delete", "key": "owner"}]
    if interface == "multi":
        move = [["KV.PUT", key, NEW], ["KV.DEL", "owner"]]
    with pytest.raises(Refused, match="the transaction was undone"):
        getattr(unique, interface)(*move)
    assert unique.db.get("owner").text == NEW


@pytest.mark.parametrize("command", ["GET", "KV.GET", "KV.MGET"])
@pytest.mark.parametrize("interface", RESP_INTERFACES)
def test_every_read_command_registers_its_key_for_client_tracking(
    space, key, command, interface, monkeypatch
):
    space.db.put(key, OLD)
    with tracking(space) as (reader, invalidations):
        monkeypatch.setattr(space, "link", reader)
        getattr(space, interface)([command, key])
        space.db.put(key, NEW)
        assert invalidations.read_response()[2] == [key]


def test_a_failed_nx_write_does_not_abort_the_rest_of_its_transaction(space, key):
    first, refused, last = space.multi(
        ["KV.PUT", key, "1", "NX"], ["KV.PUT", key, "5", "NX"], ["KV.INCR", key, 1]
    )
    assert (first[:2], str(refused), last[:4]) == (
        ["version", 1],
        "EXISTS the key exists",
        ["value", 2, "version", 2],
    )


def test_a_write_returns_the_keys_revision_when_notifications_are_enabled(space, key):
    subscriber = space.connect()
    ask(subscriber, "SUBSCRIBE", f"__keyspace@0__:{key}")
    revision = space.http(("POST", f"/{key}/increment?ttl=1h", None))["revision"]
    assert space.plain(["KV.PUT", key, "x", "IFREVISION", revision])[:2] == ["version", 2]
    subscriber.disconnect()


def test_a_flush_sends_no_notifications(shared, key):
    flushed = Space(shared, "flushed")
    flushed.plain(["CONFIG", "SET", "notify-keyspace-events", "KA"])
    flushed.db.put(key, OLD)
    subscriber = flushed.connect()
    ask(subscriber, "SUBSCRIBE", f"__keyspace@0__:{key}")
    ask(subscriber, "SUBSCRIBE", END_CHANNEL)
    flushed.plain(["FLUSHDB"])
    assert messages_so_far(flushed, subscriber) == []
    subscriber.disconnect()
