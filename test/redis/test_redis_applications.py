# SPDX-License-Identifier: Apache-2.0
"""Several applications share a cluster, each in its home keyspace, and the operator's commands
respect those keyspaces."""

import itertools
import math
import pathlib
import re
import select
import shutil
import socket
import subprocess
import time

import httpx
import pytest
import redis

from cluster import BINARY, STEADY, Cluster, free_port
from redis_link import Link, until
from redis_servers import private, wait

ROOT = pathlib.Path(__file__).resolve().parents[2]
TOKEN = "r" * 48
# The cluster has one group, so no isolation can come from the placement of the keyspaces.
DECLARATIONS = """
[keyspace.cache]
keys_max = 200
eviction = "allkeys-lfu"

[keyspace.jobs]
notify_keyspace_events = "KEA"

[keyspace.shop]
notify_keyspace_events = "KEA"

[user.default]
password = "old"
keyspace = "shop"
grants = ["admin"]
""" + "".join(
    f"""
[user.{name}]
password = "{name}-password"
keyspace = "{name}"
grants = ["{role}"]
"""
    for name, role in (("cache", "writer"), ("jobs", "writer"), ("shop", "admin"))
)


def guarded(directory, declarations, count):
    return Cluster(
        directory / "cluster",
        count,
        {
            **STEADY,
            "cluster.groups": 1,
            "cluster.partitions": 1,
            "access.control": True,
            "access.root_token_file": private(directory / "root.token", TOKEN),
            "declarations": private(directory / "declarations.conf", declarations),
        },
    )


def start(cluster):
    before = {node: node.log_text().count(" declared ") for node in cluster.nodes.values()}
    for node in before:
        node.start()
    cluster.wait(
        lambda: (
            ""
            if all(node.log_text().count(" declared ") > count for node, count in before.items())
            else "not declared"
        ),
        120,
    )
    assert not any("refused=1" in node.log_text() for node in before)
    return cluster


def quorate(cluster, *words):
    done = subprocess.run(
        [BINARY, *words, "--node", f"127.0.0.1:{cluster.nodes[1].http}", "--token", TOKEN],
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == 0, done
    return done.stdout


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with guarded(tmp_path_factory.mktemp("applications"), DECLARATIONS, 3) as made:
        yield start(made)


@pytest.fixture
def log_in(shared):
    links = []

    def connect(user, *commands, node=1):
        login = f"auth {TOKEN}" if user == "root" else f"auth {user} {user}-password"
        links.append(Link(shared.nodes[node], login, *commands))
        return links[-1]

    for name in ("root", "cache", "jobs", "shop"):
        connect(name, "flushall")
    yield connect
    for link in links:
        link.close()


def is_silent(link):
    """True if the connection has no message before the reply to a PING."""
    return link.ask("ping") in ("PONG", ["pong", ""])


# ---- home keyspaces ------------------------------------------------------------------------------


def test_a_url_selects_a_keyspace_with_sixteen_databases(shared, log_in):
    for name in ("jobs", "shop"):
        for db in range(16):
            url = f"redis://{name}:{name}-password@127.0.0.1:{shared.nodes[1 + db % 3].resp}/{db}"
            assert redis.from_url(url, protocol=2 + db % 2).set("k", f"{name}{db}", nx=True)
    jobs = log_in("jobs", "select 15")
    assert jobs.ask("get k") == "jobs15" and jobs.ask("select 16").startswith("-ERR DB index")
    assert jobs.ask("info keyspace").count("keys=1,") == 16
    assert jobs.ask("""eval "redis.call('select', 3) return redis.call('get', 'k')" 0""") == "jobs3"
    assert jobs.ask("copy k copied db 2") == 1 and jobs.ask("move k 2") == 0
    assert quorate(shared, "kv", "get", "copied", "--keyspace", "jobs:db2") == "jobs15"
    assert (
        quorate(shared, "kv", "export", "--keyspace", "jobs", "--format", "resp").count("SELECT")
        == 15
    )
    assert jobs.ask("flushall") == "OK" and "keys=" not in jobs.ask("info keyspace")
    assert log_in("shop").ask("info keyspace").count("keys=1,") == 16
    assert "keys=" not in log_in("root").ask("info keyspace")


def test_a_token_or_a_legacy_password_selects_its_own_keyspace(shared, log_in):
    token = quorate(shared, "token", "create", "t", "--grant", "reader", "--keyspace", "jobs")
    log_in("jobs", "set k jobs")
    log_in("shop", "set k shop")
    link = Link(shared.nodes[1])
    for secret, value in (
        (token.strip(), "jobs"),
        ("old", "shop"),
        (TOKEN, None),
        ("default old", "shop"),
        (f"default {token.strip()}", "jobs"),
    ):
        assert [link.ask(f"auth {secret}"), link.ask("get k")] == ["OK", value], secret
    assert link.ask("auth wrong").startswith("-WRONGPASS") and link.ask("get k") == "jobs"
    lost = quorate(shared, "token", "create", "lost", "--grant", "reader", "--keyspace", "none")
    assert link.ask(f"auth {lost.strip()}") == "-NOTFOUND there is no keyspace 'none'"
    assert link.ask("get k") == "jobs"


def test_a_cache_keyspace_evicts_its_own_keys_and_never_those_of_another(shared, log_in):
    jobs, cache = log_in("jobs"), log_in("cache")
    jobs.ask("mset " + " ".join(f"job{number} 1" for number in range(500)))
    for db in (0, 7):
        cache.ask(f"select {db}")
        cache.ask("mset " + " ".join(f"page{number} 1" for number in range(500)))
    shared.wait(
        lambda: (
            ""
            if sum(map(int, re.findall(r"keys=(\d+)", cache.ask("info keyspace")))) == 200
            else "it has not evicted"
        )
    )
    assert jobs.ask("dbsize") == 500
    assert cache.ask("config get maxmemory-policy")[1] == "allkeys-lfu"
    assert jobs.ask("config get maxmemory-policy")[1] == "noeviction"


def test_no_command_reads_or_changes_another_keyspace(shared, log_in):
    """Sends every command of the table, with the names of the other keyspace's keys."""
    victims = [
        log_in(
            "jobs",
            f"select {db}",
            "set secret treasure",
            "rpush list treasure",
            "hset hash treasure treasure",
        )
        for db in (0, 1)
    ]
    listener = log_in("jobs", "psubscribe *")
    root = redis.Redis(port=shared.nodes[1].resp, password=TOKEN, protocol=2)
    names = [name.decode().replace("|", " ") for name in root.command_list()]
    waits = (
        "monitor",
        "quit",
        "reset",
        "client reply",
        "subscribe",
        "psubscribe",
        "ssubscribe",
        "multi",
        "kv.watch",
        "kv.use",
    )
    tails = [
        "",
        "*",
        "0",
        "secret",
        "list 0 -1",
        "list 0.01",
        "hash",
        "secret list",
        "secret 1",
        "1 secret",
        "hash 0",
        "jobs secret",
    ]
    for first in ((), ("kv.use jobs",), ("kv.use jobs:db1",), ("kv.use default",)):
        link = log_in("shop", *first)
        for name in (name for name in names if name not in waits):
            for tail in tails if not name.startswith("b") else [t for t in tails if t[-2:] != " 0"]:
                reply = str(link.ask(f"{name} {tail}"))
                assert "treasure" not in reply, (first, name, tail)
                if first and "arguments" not in reply and name in ("keys", "scan", "dbsize"):
                    assert reply.startswith("-"), (first, name, tail)
    for victim in victims:
        assert sorted(victim.ask("keys *")) == ["hash", "list", "secret"]
    assert is_silent(listener)


def test_scripts_and_functions_stay_in_their_keyspace(log_in):
    jobs, shop = log_in("jobs", "set secret treasure"), log_in("shop")
    sha = jobs.ask("""script load "return 1" """)
    jobs.ask(
        """function load replace "#!lua name=own\\n"""
        """redis.register_function('f', function() return 1 end)" """
    )
    assert shop.ask(f"script exists {sha}") == [0] and shop.ask("function list") == []
    assert shop.ask("script flush") == shop.ask("function flush") == "OK"
    assert jobs.ask(f"evalsha {sha} 0") == jobs.ask("fcall f 0") == 1
    assert shop.ask("""eval "return redis.call('get', 'secret')" 0""") is None
    for call in ("'kv.use', 'jobs'", "'select', 16", "'select', 999986", "'_get', 'pops'"):
        assert shop.ask(f'eval "return redis.call({call})" 0').startswith("-ERR"), call
    for command in ("script kill", "function kill"):
        assert shop.ask(command).startswith("-NOPERM")
        assert log_in("root").ask(command).startswith("-NOTBUSY")


def test_a_lua_script_can_use_server_as_an_alias_of_redis(log_in):
    assert log_in("jobs").ask("""eval "return server.call('incr', 'n')" 0""") == 1


def test_messages_notifications_invalidations_and_pops_stay_in_their_keyspace(log_in):
    def listeners(user):
        popper = log_in(user, "select 1", node=2)
        popper.send("blpop queue 0")
        return (
            log_in(user, "subscribe news"),
            log_in(user, "ssubscribe news"),
            log_in(user, "psubscribe __keyspace@1__:key"),
            log_in(user, "hello 3", "client tracking on bcast prefix key"),
            log_in(user, "hello 3", "client tracking on", "select 1", "get key"),
            popper,
        )

    def act(user, value):
        writer = log_in(user, "select 1")
        assert writer.ask(f"publish news {value}") == writer.ask(f"spublish news {value}") == 1
        assert writer.ask(f"set key {value}") == "OK" and writer.ask(f"rpush queue {value}") == 1

    def expect(links, value):
        assert [link.read()[-1] for link in links] == [value, value, "set", ["key"], ["key"], value]

    ours, theirs = listeners("shop"), listeners("jobs")
    act("jobs", "theirs")
    expect(theirs, "theirs")
    assert all(map(is_silent, ours[:-1]))
    act("shop", "ours")
    expect(ours, "ours")
    intruder = log_in("shop", "kv.use jobs")
    for command in (
        "subscribe news",
        "psubscribe *",
        "publish news a",
        "pubsub channels",
        "blpop queue 1",
        "kv.watch",
        "monitor",
        "slowlog get",
        "config get pops",
    ):
        assert intruder.ask(command).startswith("-NOPERM"), command


# ---- the declaration file ------------------------------------------------------------------------


def test_declared_keyspaces_and_users_follow_the_configuration_file(tmp_path):
    page = (ROOT / "docs/reference/redis-applications.md").read_text()
    text = re.search(r"```toml\n(.*?)```", page, re.DOTALL)[1]
    text = text.replace("/etc/quorate/jobs.password", private(tmp_path / "jobs", "first one\n"))
    with guarded(tmp_path, text, 1) as cluster:
        node = start(cluster).nodes[1]
        Link(node, 'auth jobs "first one"', "set job 1")
        assert Link(node, 'auth web "change this password"').ask("keys *").startswith("-NOPERM")
        assert "at most 268435456" in quorate(cluster, "keyspace", "info", "cache")
        before = quorate(cluster, "keyspace", "list", "--json")
        node.stop()
        assert quorate(start(cluster), "keyspace", "list", "--json") == before
        node.stop()
        private(tmp_path / "jobs", "second one")
        private(tmp_path / "declarations.conf", text.replace("256MiB", "1MiB"))
        link = Link(start(cluster).nodes[1])
        assert link.ask('auth jobs "first one"').startswith("-WRONGPASS")
        assert [link.ask('auth jobs "second one"'), link.ask("get job")] == ["OK", "1"]
        assert (node.data / "audit.log").read_text().count("declare user jobs") == 2
        assert "at most 1048576" in quorate(cluster, "keyspace", "info", "cache")


@pytest.mark.parametrize(
    "text, error",
    [
        ('[keyspace.a]\nevicton = "allkeys-lru"', "no key 'evicton'"),
        ('[keyspace.a]\neviction = "lru"', "'eviction' must be"),
        ('[keyspace.a]\nbytes_max = "much"', "must be a size"),
        ("[keyspace.a]\n[keyspace.a]", "appears twice"),
        ("[keyspace.db1]", "is a database"),
        ("[users.a]", "a section must be"),
        ("keys_max = 1", "must be in a section"),
        ('[user.a]\ngrants = ["writer"]', "either 'password' or"),
        ('[user.a]\npassword = "long enough"', "'grants' is missing"),
        ('[user.a]\npassword = "short"\ngrants = []', "from 8 to 1024"),
        ("[user.a]\npassword = unquoted\ngrants = []", "in quotes"),
        ('[user.a]\npassword = "long enough"\ngrants = ["boss"]', "not a role"),
        (
            '[user.a]\npassword = "long enough"\ngrants = ["admin"]\nkeyspace = ""',
            "must not be empty",
        ),
        (
            '[keyspace.jobs]\n[user.a]\npassword = "long enough"\ngrants = ["writer"]\nkeyspace '
            '= "job"',
            "the keyspace is not declared",
        ),
        ('[user.a]\npassword_file = "/etc/passwd"\ngrants = []', "accessible to all users"),
    ],
)
def test_a_node_refuses_to_start_with_an_invalid_declarations_file(tmp_path, text, error):
    flags = [
        "--declarations",
        private(tmp_path / "file", text),
        "--data",
        tmp_path / "data",
        "--access-control",
        "true",
        "--access-root-token-file",
        private(tmp_path / "token", TOKEN),
    ]
    for command in (["config", "check"], ["server"]):
        done = subprocess.run(
            [BINARY, *command, *flags], capture_output=True, text=True, timeout=60
        )
        assert done.returncode == 2 and error in done.stderr and "unquoted" not in done.stderr


# ---- the operator's commands ---------------------------------------------------------------------


def test_a_non_admin_user_can_read_config_and_lists_only_its_own_connections(log_in):
    jobs = log_in("jobs", "client setname here")
    log_in("jobs", "client setname there", node=2)
    assert jobs.ask("config get databases") == ["databases", "16"]
    assert jobs.ask("config set pops once").startswith("-NOPERM")
    lines = jobs.ask("client list")
    assert set(re.findall(r"user=(\w+)", lines)) == {"jobs"} and "name=there" in lines
    assert "user=shop" in log_in("root").ask("client list")


def test_the_slow_log_shows_a_keyspace_to_its_administrator(log_in):
    root, shop = log_in("root"), log_in("shop", "client setname till")
    assert shop.ask("config set slowlog-log-slower-than 0").startswith("-ERR")
    assert root.ask("config set slowlog-log-slower-than 0") == root.ask("slowlog reset") == "OK"
    log_in("jobs", "set secret treasure")
    for command in ("set a " + "x" * 130, "get a", "keys a*", "multi", "incr n", "del n", "exec"):
        shop.ask(command)
    assert root.ask("config set slowlog-log-slower-than -1") == "OK"
    shop.ask("set unlogged 1")
    entries = shop.ask("slowlog get -1")
    assert [entry[3] for entry in entries] == [
        ["(batch)", "incr n", "del n"],
        ["multi"],
        ["keys", "a*"],
        ["get", "a"],
        ["set", "a", "x" * 128 + "... (2 more bytes)"],
    ]
    assert entries[0][5] == "till" and shop.ask("slowlog get 1") == entries[:1]
    assert log_in("jobs").ask("slowlog get").startswith("-NOPERM")
    assert shop.ask("slowlog reset") == "OK" and shop.ask("slowlog len") == 0
    assert [entry[3] for entry in root.ask("slowlog get")] == [
        ["set", "secret", "treasure"],
        ["slowlog", "reset"],
    ]
    assert root.ask("config set slowlog-max-len 0") == "OK" and root.ask("slowlog len") == 0


def test_only_an_administrator_of_the_cluster_reads_all_slow_logs(shared):
    url = f"http://127.0.0.1:{shared.nodes[1].http}/cluster/slowlog"
    assert httpx.get(url, auth=("shop", "shop-password"), timeout=60).status_code == 403
    logs = httpx.get(url, headers={"Authorization": f"Bearer {TOKEN}"}, timeout=60).json()
    assert logs["nodes"][0].keys() == {"node", "commands"}


def test_a_monitor_sees_its_keyspace_and_no_password(shared, log_in):
    assert log_in("jobs").ask("monitor").startswith("-NOPERM")
    everything = log_in("root", "kv.use shop", "monitor")
    monitor = log_in("shop", "monitor")
    log_in("jobs", "set secret treasure")
    log_in("shop", "select 2", 'set a "1\\n\\xff"', "multi", "get b", "exec")
    seen = [monitor.read() for _ in range(5)]
    assert re.fullmatch(r'\d+\.\d{6} \[2 127.0.0.1:\d+\] "set" "a" "1\\n\\xff"', seen[1])
    assert [line.split('"')[1] for line in seen] == ["select", "set", "multi", "get", "exec"]
    log_in("shop", "auth shop shop-password", "get last")
    lines = "".join(iter(lambda: "" if "last" in (line := everything.read()) else line, ""))
    assert '"auth" "(redacted)"' in lines and "password" not in lines and "secret" not in lines
    root = log_in("root", "kv.use shop", "acl setuser brief on >long-enough ~* +@all")
    quorate(shared, "user", "add", "brief", "--replace", "--grant", "admin", "--keyspace", "shop")
    brief = Link(shared.nodes[1], "auth brief long-enough", "monitor")
    assert root.ask("acl deluser brief nobody") == 1
    wait(lambda: root.ask("get a") or "user=brief" not in root.ask("client list"), "it stays")
    brief.read_to_the_end()


def test_client_pause_blocks_the_writers_of_all_nodes(log_in):
    root, writer, reader = log_in("root"), log_in("jobs", node=2), log_in("jobs", node=3)
    assert log_in("shop").ask("client pause 1").startswith("-NOPERM")
    assert root.ask("client pause 600000 write") == "OK"
    writer.send("set a 1", "get a")
    assert [reader.ask("get a") for _ in range(20)] == [None] * 20
    assert log_in("root", node=3).ask("client unpause") == "OK"
    assert [writer.read(), writer.read()] == ["OK", "1"]
    assert root.ask("client pause 100") == "OK" and reader.ask("get a") == "1"


def test_a_paused_write_is_discarded_if_its_client_disconnects(log_in):
    root, writer = log_in("root", "kv.use jobs"), log_in("jobs", "client setname impatient")
    assert root.ask("client pause 600000 write") == "OK"
    try:
        writer.send("incr n")
        writer.close()
        wait(lambda: "impatient" not in root.ask("client list"), "it stays", 30)
    finally:
        root.ask("client unpause")
    assert root.ask("incr n") == 1


@pytest.mark.parametrize("command", ["set a 1", "monitor"])
def test_a_user_that_is_deleted_while_it_waits_gets_nothing(shared, log_in, command):
    root = log_in("root", "kv.use shop", "acl setuser eve on >eve-password ~* +@all")
    quorate(shared, "user", "add", "eve", "--replace", "--grant", "admin", "--keyspace", "shop")
    eve = log_in("eve", *["monitor"] * (command == "monitor"))
    assert root.ask("client pause 600000 write") == "OK"
    eve.send(*[command] * (command != "monitor"))
    assert root.ask("acl deluser eve") == 1
    time.sleep(2)  # rights are cached for a second
    assert root.ask("client unpause") == "OK" and root.ask("get secret") is None
    eve.send("get a")
    assert eve.read().startswith("-NOAUTH")


def test_a_login_does_not_carry_watched_keys_into_another_keyspace(log_in):
    link = log_in("shop", "watch secret")
    assert "keys are watched" in link.ask("auth jobs jobs-password")
    assert "keys are watched" in link.ask("hello 2 auth jobs jobs-password")


@pytest.mark.soak
def test_a_flood_of_wrong_passwords_from_the_same_address_does_not_block_a_login(shared, log_in):
    root = log_in("root", "acl setuser late on >late-password ~* +@all")
    *flood, late = [Link(shared.nodes[1]) for _ in range(45)]
    for number, link in enumerate(flood):
        link.send(f"auth {'late' if number < 6 else number} guess{number}")
    assert late.ask("auth late late-password") == "OK"
    assert all(link.read().startswith("-WRONGPASS") for link in flood)
    assert root.ask("acl deluser late") == 1


def test_a_full_queue_of_logins_does_not_reveal_a_cached_password(tmp_path):
    with guarded(tmp_path, DECLARATIONS, 1) as cluster:
        node = start(cluster).nodes[1]
        jobs = Link(node, "auth jobs jobs-password")
        Link(node, "auth shop shop-password").close()
        refusals, end = [], math.inf
        for number in itertools.takewhile(lambda _: time.monotonic() < end, range(5_000)):
            with socket.create_connection(("127.0.0.1", node.resp)) as guesser:
                guesser.sendall(b"auth jobs guess%d\r\nauth jobs jobs-password\r\n" % number)
                assert jobs.ask("ping") == "PONG"
                has_reply = select.select([guesser], [], [], 0.01 if number > 256 else 0)[0]
                if has_reply and b"too many passwords" in (replies := guesser.recv(1_000)):
                    refusals.append(replies)
                    end = min(end, time.monotonic() + 1.5)  # until `jobs` has been checked again
        assert sum(b"+OK" in replies for replies in refusals) < len(refusals) / 2
        assert Link(node).ask("auth shop shop-password") == "OK"


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_new_user_can_log_in_at_once(log_in, node):
    link = log_in("root", f"acl setuser new{node} on >password-1 ~* +@all", node=node)
    assert link.ask(f"auth new{node} password-1") == "OK"
    log_in("root", f"acl deluser new{node}")


@pytest.mark.parametrize("right, keys", [("read", "%R~a*"), ("write", "%W~a*")])
def test_acl_list_shows_only_the_commands_that_a_user_may_run(log_in, right, keys):
    root = log_in("root", "kv.use jobs", f"acl setuser {right} on >password-1 ~a* +@{right}")
    assert f"user {right} on {keys} &a* -@all +@{right}" in root.ask("acl list")


def test_acl_commands_manage_users_or_refuse(shared, log_in):
    root = log_in("root", "kv.use jobs")
    assert root.ask("acl setuser ada on >password-1 ~app:* &app:* +@all -@dangerous") == "OK"
    assert "user ada on ~app:* &app:* +@all -@admin -@dangerous" in root.ask("acl list")
    assert "ada" in root.ask("acl users") and "~app:*" in root.ask("acl getuser ada")
    ada = Link(shared.nodes[1], "auth ada password-1", "set app:a 1")
    assert log_in("jobs").ask("get app:a") == "1"
    for command in ("set b 1", "keys app:*", "acl list", "acl setuser ada", "acl deluser jobs"):
        assert ada.ask(command).startswith("-NOPERM"), command
    for rules in (
        "ada ~more:*",
        "ada >password-2",
        "new on nopass",
        "new >password-1",
        "new on >password-1 ~a*b",
        "new on >password-1 +get",
        "new on >password-1 &a*",
    ):
        assert root.ask(f"acl setuser {rules}").startswith("-ERR"), rules
    assert root.ask("acl getuser new") is None
    assert root.ask("acl setuser ada resetpass >password-2") == "OK"
    until(shared, ada, "get app:a", "-NOAUTH Authentication required.")
    assert Link(shared.nodes[1], "auth ada password-2").ask("get app:a") == "1"


def test_any_user_can_list_categories_and_generate_a_password(log_in):
    jobs = log_in("jobs")
    assert all(jobs.ask(f"acl cat {name}") for name in jobs.ask("acl cat"))
    assert "flushall" in jobs.ask("acl cat dangerous") and "get" not in jobs.ask("acl cat write")
    assert re.fullmatch("[0-9a-f]{1024}", jobs.ask("acl genpass 4093"))
    assert jobs.ask("acl genpass") != jobs.ask("acl genpass")
    assert jobs.ask("acl genpass 0").startswith("-ERR") and jobs.ask("acl cat x").startswith("-ERR")


def test_redis_cli_finds_the_hot_key_at_any_node(shared, log_in):
    cache = log_in("cache", "mset hot 1 cold 1 cool 1")
    cache.send(*["get hot"] * 500)
    assert [cache.read() for _ in range(500)] == ["1"] * 500
    for node in shared.nodes.values():
        said = subprocess.check_output(
            [
                "redis-cli",
                "-p",
                str(node.resp),
                "--user",
                "cache",
                "--pass",
                "cache-password",
                "--hotkeys",
            ],
            text=True,
        )
        assert re.findall(r"keyname: \W*(\w+)", said)[0] == "hot", said
    counts = [cache.ask("object freq cold") for _ in range(200)]
    assert counts[-1] <= counts[0] and cache.ask("object freq missing") is None
    assert "LFU" in log_in("jobs", "set a 1").ask("object freq a")


def test_an_expired_key_has_no_frequency_even_before_it_is_removed(log_in):
    for node in (1, 2, 3) * 3:
        cache, exists = log_in("cache", "set brief 1 px 30", node=node), 1
        while exists:
            cache.send("exists brief", "object freq brief")
            exists, frequency = cache.read(), cache.read()
        assert frequency is None


@pytest.mark.parametrize("node", [1, 2, 3])
@pytest.mark.parametrize("is_transaction", [False, True])
def test_info_counts_each_command_of_a_pipeline(shared, log_in, node, is_transaction):
    link = log_in("root", "config resetstat", node=node)
    script = "redis.call('get', 'missing') redis.call('del', 'a') return {err='MY_CODE x'}"
    commands = ["set a 1", "get a", "get missing", "lpop a", f'eval "{script}" 0'] * 50
    if is_transaction:
        commands = ["multi", *commands, "exec"]
    link.send(*commands)
    for _ in commands:
        link.read()
    info = redis.Redis(port=shared.nodes[node].resp, password=TOKEN, protocol=2).info("all")
    assert [info[f"cmdstat_{name}"]["calls"] for name in ("set", "get", "lpop")] == [50, 150, 50]
    assert (info["keyspace_hits"], info["keyspace_misses"]) == (50, 100)
    assert info["cmdstat_lpop"]["failed_calls"] == info["errorstat_WRONGTYPE"]["count"] == 50
    assert info["errorstat_MY_CODE"]["count"] == 50


def test_slow_scripts_of_a_pipeline_do_not_share_their_time_limit(log_in):
    """The commands that a group runs together have one time limit, and see the same time."""
    link = log_in("root")
    link.send(*["""eval "for i = 1, 2e7 do end return redis.call('time')" 0"""] * 2)
    assert link.read() != link.read()


def test_info_has_the_fields_that_redis_exporter_dashboards_and_alerts_use(shared, log_in):
    client = redis.Redis(port=shared.nodes[1].resp, password=TOKEN, protocol=2)
    before = client.info()
    assert not {
        "uptime_in_seconds",
        "connected_clients",
        "maxclients",
        "used_memory",
        "maxmemory",
        "used_memory_peak_human",
        "total_system_memory",
        "keyspace_hits",
        "evicted_keys",
        "keyspace_misses",
        "rejected_connections",
        "connected_slaves",
        "rdb_last_save_time",
        "mem_fragmentation_ratio",
    } - set(before)
    client.set("brief", "x" * 10_000, px=1)
    client.echo("x" * 20_000)
    assert log_in("root", "set text a").ask("lpop text").startswith("-WRONGTYPE")
    wait(lambda: client.info()["expired_keys"] > before["expired_keys"], "no key has expired")
    after = client.info()
    assert after["total_net_input_bytes"] - before["total_net_input_bytes"] > 30_000
    assert after["total_net_output_bytes"] - before["total_net_output_bytes"] > 20_000
    assert after["errorstat_WRONGTYPE"]["count"] >= 1
    assert client.memory_stats()["keys.count"] == 1 and client.memory_usage("text") > 0


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("prometheus-redis-exporter"), reason="it is not installed")
def test_redis_exporter_has_the_metrics_of_its_dashboard_and_alerts(shared, log_in):
    log_in("root", "set a 1", "set b 1 ex 600")
    port = free_port()
    with subprocess.Popen(
        [
            "prometheus-redis-exporter",
            "-redis.password",
            TOKEN,
            "-redis.addr",
            f"127.0.0.1:{shared.nodes[1].resp}",
            "-include-system-metrics",
            "-web.listen-address",
            f"127.0.0.1:{port}",
        ]
    ) as exporter:
        try:
            with httpx.Client(transport=httpx.HTTPTransport(retries=8), timeout=60) as http:
                text = http.get(f"http://127.0.0.1:{port}/metrics").text
        finally:
            exporter.kill()
    assert {
        "redis_up 1",
        'redis_exporter_last_scrape_error{err=""} 0',
        'redis_db_keys{db="db0"} 2',
        'redis_db_keys_expiring{db="db0"} 1',
    } <= set(text.splitlines())
    assert not set(
        """uptime_in_seconds connected_clients blocked_clients config_maxclients
        memory_used_bytes memory_max_bytes total_system_memory_bytes mem_fragmentation_ratio
        commands_total commands_processed_total commands_duration_seconds_total keyspace_hits_total
        keyspace_misses_total net_input_bytes_total net_output_bytes_total expired_keys_total
        evicted_keys_total rejected_connections_total connected_slaves instance_info slowlog_length
        rdb_last_save_timestamp_seconds""".split()
    ) - set(re.findall(r"^redis_(\w+)", text, re.M))
