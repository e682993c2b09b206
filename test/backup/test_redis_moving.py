# SPDX-License-Identifier: Apache-2.0
"""Keys of every type survive migration from and to a real Redis, backups and archives, and are
visible over HTTP and on the command line. A Redis client reads them all for the comparison."""

import json
import random
import subprocess
import sys

import pytest
import redis

from backups import SHAPES, catch_up, follow, http_to, moment, run, wait_until_archived
from cluster import BINARY, GROUPS, STEADY, Cluster, free_port
from guide import ROOT
from redis_data import FAR, LIBRARY, assert_same, every_kind, everything, send, writing
from redis_random import ONE_GROUP, load_families, random_commands, real_redis, run_all
from waiting import wait_until

sys.path.insert(0, str(ROOT / "clients/python"))

import quorate


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("moving") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


@pytest.fixture
def ours(shared):
    send(shared.nodes[1].resp, "FLUSHALL", "FUNCTION FLUSH")
    return shared


# ---- from and to Redis ---------------------------------------------------------------------------


def test_an_import_and_an_export_move_all_data_from_redis_and_back(ours, tmp_path):
    with real_redis(tmp_path) as old, real_redis(tmp_path) as new:
        send(old, *every_kind())
        imported = run(ours, "kv", "import", f"redis://127.0.0.1:{old}")
        assert b"both sides are the same" in imported.stdout, imported
        exported = run(ours, "kv", "export", "--format", "resp")
        piped = subprocess.run(
            ["redis-cli", "-p", str(new), "--pipe"],
            input=exported.stdout,
            capture_output=True,
            timeout=60,
            check=False,
        )
        assert b"errors: 0" in piped.stdout, (exported.stderr, piped)
        assert_same(everything(ours.nodes[2].resp), everything(old))
        assert_same(everything(new), everything(old))
        assert send(ours.nodes[3].resp, "FCALL answer 0") == [42]
        for port in (ours.nodes[1].resp, new):
            ((_, _, idle, _),) = send(port, "XPENDING stream busy - + 1")[0]
            assert abs(idle - send(old, "XPENDING stream busy - + 1")[0][0][2]) < 60_000


def test_an_import_overwrites_only_on_request_and_reports_skipped_keys(ours, tmp_path):
    port = ours.nodes[1].resp
    with real_redis(tmp_path) as old:
        url = f"redis://127.0.0.1:{old}"
        send(old, "RPUSH a 1 2", "SELECT 2", "SET b theirs")
        send(port, "SELECT 2", "SADD b ours")
        done = run(ours, "kv", "import", url)
        assert done.returncode == 1 and b"the key b of db2 exists" in done.stderr, done
        assert send(port, "EXISTS a") == [0]
        large = b"x" * (3 << 20)
        send(
            old,
            ("SET", "long", large * 3),
            ("SET", "k" * 5_000, 1),
            ("SET", "", 1),
            ("RPUSH", "part", "fine", large, large * 4),
            ("RPUSH", "heavy", *[large] * 6),
        )
        done = run(ours, "kv", "import", url, "--force", "--json", "--timeout", "60s")
        assert done.returncode == 1 and json.loads(done.stdout)["failed"] == 4, done
        assert all(name in done.stderr for name in (b"'long'", b"'part'", b"'kkk", b"''"))
        assert send(port, "LRANGE a 0 -1", "EXISTS part", "LLEN heavy", "SELECT 2", "GET b") == [
            [b"1", b"2"],
            0,
            6,
            b"OK",
            b"theirs",
        ]
        assert run(ours, "kv", "get", "heavy").stdout == (large + b"\n") * 6


def test_an_import_fails_if_a_source_key_changes_while_it_is_copied(ours, tmp_path):
    with real_redis(tmp_path) as old, writing(old, lambda n: [("HINCRBY", "busy", "n", 1)]):
        wait_until(lambda: send(old, "EXISTS busy") == [1])

        def differs():
            done = run(ours, "kv", "import", f"redis://127.0.0.1:{old}", "--force")
            return done.returncode == 1 and b"'busy': its contents differ" in done.stderr

        wait_until(differs)


def test_one_database_moves_into_a_keyspace_by_tls_and_with_a_password(ours, tmp_path):
    subprocess.run([BINARY, "certs", "node", "1", "--dir", tmp_path], check=True)
    (certificate,) = tmp_path.glob("node*.pem")
    (authority,) = set(tmp_path.glob("*.pem")) - {certificate}
    secure = free_port()
    assert run(ours, "keyspace", "create", "moved").returncode == 0
    with real_redis(
        tmp_path,
        "--tls-port",
        str(secure),
        "--tls-auth-clients",
        "no",
        "--tls-cert-file",
        certificate,
        "--databases",
        "32",
        "--tls-key-file",
        certificate.with_suffix(".key"),
    ) as old:
        send(
            old,
            "ACL SETUSER ada on >p@ss/ ~* +@all",
            "SET a 1",
            "SELECT 20",
            "SADD s x",
            "CONFIG SET requirepass secret",
        )
        url = f"rediss://ada:p%40ss%2F@127.0.0.1:{secure}"
        trusting = ["--redis-authority", str(authority)]
        for words, error in (
            ([url + "/20"], b"certificate verify failed"),
            ([url.replace("p%40", "q"), *trusting], b"WRONGPASS"),
            ([f"rediss://127.0.0.1:{secure}", *trusting], b"REDISCLI_AUTH"),
            ([url, *trusting], b"database 20 needs a keyspace"),
            ([url + "/x"], b"give redis://"),
        ):
            done = run(ours, "kv", "import", *words)
            assert done.returncode != 0 and error in done.stderr and b"%2F" not in done.stderr, done
        done = run(ours, "kv", "import", url + "/20", "--keyspace", "moved", *trusting)
        assert done.returncode == 0, done
    assert everything(ours.nodes[1].resp, first=("KV.USE", "moved")) == {
        (0, b"s"): (b"set", {b"x"}, -1)
    }


# ---- HTTP, the command line, Python --------------------------------------------------------------


def test_each_collection_type_can_be_read_in_pages_over_http(ours):
    numbers = [str(n) for n in range(2_100)]
    send(
        ours.nodes[1].resp,
        "SELECT 7",
        ("RPUSH", "list", *numbers),
        ("SADD", "set", *numbers),
        ("HSET", "hash", *(word for n in numbers for word in (n, "v"))),
        ("ZADD", "zset", *(word for n in numbers for word in (n, n))),
        *(f"XADD stream 1-{n} f v" for n in numbers),
        "ZADD odd inf x",
        ("SADD", "raw", b"\xff"),
    )
    lines = {"list": "{}", "set": "{}", "hash": "{}\tv", "zset": "{0}\t{0}", "stream": "1-{}\tf\tv"}
    with http_to(ours) as http:
        for kind, line in lines.items():
            printed = run(ours, "kv", "get", kind, "--keyspace", "db7").stdout.decode().splitlines()
            order = sorted if kind in ("set", "hash") else list
            assert order(printed) == order(line.format(n) for n in numbers), kind
            page = http.get(f"/v1/kv/{kind}?keyspace=db7&limit=3").json()
            assert (page["type"], page["count"]) == (kind, 2_100) and "value" not in page
            assert len(page["elements"]) == 3 and page["next"]
            for query in ("cursor=x", "limit=0", "cursor=-1"):
                assert http.get(f"/v1/kv/{kind}?keyspace=db7&{query}").status_code == 400
        page = http.get("/v1/kv/odd?keyspace=db7").json()
        assert page["elements"] == [{"value": "x", "score": "inf"}] and "next" not in page
        assert http.get("/v1/kv/raw?keyspace=db7").json()["elements"] == [{"value_base64": "/w=="}]


def test_a_watch_says_that_it_omits_the_value_if_part_of_a_large_string_changes(ours):
    send(ours.nodes[2].resp, "SETRANGE journal 5000 x")
    with quorate.Client(f"127.0.0.1:{ours.nodes[1].http}") as client:
        changes = client.watch("journal")
        assert next(changes).kind == "ready"
        send(ours.nodes[2].resp, "APPEND journal y")
        change = next(changes)
        assert (change.kind, change.value, change.value_omitted) == ("put", None, True)
        assert client.get_many(["journal"])[0].value == bytes(5000) + b"xy"


def test_string_apis_report_the_type_and_size_of_a_collection_but_no_value(ours):
    with quorate.Client(f"127.0.0.1:{ours.nodes[1].http}") as client:
        changes = client.watch("jobs")
        assert next(changes).kind == "ready"
        send(ours.nodes[2].resp, "RPUSH jobs a b")
        change = next(changes)
        assert (change.value, change.type, change.count) == (None, "list", 2)
        for item in (*client.scan("jobs"), *client.get_many(["jobs"])):
            assert (item.value, item.type, item.count) == (None, "list", 2)
        with pytest.raises(quorate.PreconditionFailed):
            client.get("jobs")
    assert run(ours, "kv", "scan").stdout == b"jobs\t(list of 2)\n"
    assert b"use --format resp" in run(ours, "kv", "export").stderr
    assert run(ours, "cache", "get", "default", "jobs").returncode == 1


def test_a_json_export_reports_omitted_databases_and_preserves_expiry_times(ours, tmp_path):
    port, end = ours.nodes[1].resp, 200_000_000_000_123
    send(port, f"SET a 1 PXAT {end}", "SELECT 3", "SET b 2")
    assert b"db3 has keys too" in run(ours, "kv", "export").stderr
    assert run(ours, "kv", "export", str(tmp_path / "a"), "--prefix", "a").returncode == 0
    send(port, "FLUSHALL")
    assert run(ours, "kv", "import", str(tmp_path / "a")).returncode == 0
    assert send(port, "PEXPIRETIME a") == [end]


def test_a_redis_database_is_listed_as_a_keyspace_once_it_has_keys(ours):
    def listed():
        with http_to(ours) as http:
            return [
                each["name"]
                for each in http.get("/v1/keyspaces").json()["keyspaces"]
                if "database" in each
            ]

    assert run(ours, "kv", "put", "a", "1", "--keyspace", "db12").returncode == 0
    assert send(ours.nodes[1].resp, "EXISTS a", "SELECT 12", "GET a") == [0, b"OK", b"1"]
    wait_until(lambda: listed() == ["db12"])
    for words in (["create", "db1"], ["delete", "db12"], ["configure", "db15", "--keys-max", "1"]):
        assert b"is a database" in run(ours, "keyspace", *words).stderr
    for name in ("db0", "db16", "db01"):
        assert b"no keyspace" in run(ours, "kv", "get", "a", "--keyspace", name).stderr
    assert run(ours, "cache", "list").returncode == 0


def test_the_http_commands_endpoint_refuses_unsupported_or_unauthorized_commands(
    directory, tmp_path
):
    token = tmp_path / "root.token"
    token.write_text("r" * 48)
    token.chmod(0o600)
    settings = {"access.control": True, "access.root_token_file": str(token)}
    grant = {"service": "kv", "scope": "default", "prefix": "app/", "rights": ["read", "write"]}
    with Cluster(directory, count=1, settings=settings) as cluster:
        cluster.nodes[1].start()
        wait_until(cluster.nodes[1].ready)
        with http_to(cluster) as http:
            made = http.post(
                "/access/tokens",
                headers={"Authorization": "Bearer " + "r" * 48},
                json={"name": "app", "ttl": "1h", "grants": [grant]},
            )
            http.headers["Authorization"] = "Bearer " + made.json()["token"]

            def status(line):
                body = b"".join(redis.Connection().pack_command(*line.split()))
                return http.post("/v1/kv:commands?keyspace=db1", content=body).status_code

            assert status("RPUSH app/a 1") == 200
            assert http.get("/v1/kv/app/a?keyspace=db1").json()["count"] == 1
            assert http.get("/v1/kv/other?keyspace=db1").status_code == 403
            for line in (
                "RPUSH other 1",
                "LRANGE other 0 1",
                "SCRIPT LOAD return",
                "CONFIG SET pops once",
                "XGROUP CREATE other g 0 MKSTREAM",
            ):
                assert status(line) == 403, line
            for line in (
                "EVAL return 0",
                "_set pops once",
                "FLUSHALL",
                "DEL app/a other",
                "RPUSH",
                "CONFIG SET",
                "SELECT 2",
            ):
                assert status(line) == 400, line
            assert http.get("/v1/keyspaces/default/changes?after=0").status_code == 403
            listed = http.get("/v1/keyspaces?placement=true").json()["keyspaces"]
            assert all(set(each["placement"][0]) == {"group", "leader"} for each in listed)
            for body in (b"x", b"*1\r\n", b"*0\r\n", b"*-1\r\n", b"*1\r\n:1\r\n"):
                assert http.post("/v1/kv:commands", content=body).status_code == 400


# ---- backups -------------------------------------------------------------------------------------


# This key fills several pages of a backup, and each step renames it.
MOVING = [
    ("RPUSH", "{w}moving0", *[b"%05d" % (n + more) * 1_000 for n in range(100)])
    for more in range(0, 1_800, 100)
]


def busy_step(n):
    moving = f"{{w}}moving{n % 2}"
    chameleon = [("SET", "{w}any", n), ("SADD", "{w}any", n), ("HSET", "{w}any", n, n)][n % 3]
    return [
        ("SET", "{w}step", n),
        ("RENAME", f"{{w}}moving{1 - n % 2}", moving),
        ("LSET", moving, n * 997 % 1_800, n),
        ("LMOVE", moving, moving, "LEFT", "RIGHT"),
        ("SADD", "{w}set", n),
        ("SREM", "{w}set", n // 2),
        ("HSET", "{w}hash", n % 200, n),
        ("ZINCRBY", "{w}zset", 0.1, n % 50),
        ("PEXPIREAT", "{w}zset", FAR + n),
        ("XADD", "{w}stream", "MAXLEN", 20, f"{n}-1", "n", n),
        *([("XGROUP", "CREATE", "{w}stream", "g", 0)] if n == 1 else []),
        ("XREADGROUP", "GROUP", "g", n % 3, "STREAMS", "{w}stream", ">"),
        ("XACK", "{w}stream", "g", f"{n // 2}-1"),
        ("DEL", "{w}any"),
        chameleon,
        ("PUBLISH", "{w}news", n),
    ]


@pytest.mark.soak
def test_data_backed_up_under_load_matches_redis_after_the_same_commands(directory, tmp_path):
    archive, file = tmp_path / "archive", tmp_path / "one.qb"
    with Cluster(f"{directory}/source", count=1, settings=STEADY) as source:
        port = source.start().nodes[1].resp

        def advance():
            begin = int(send(port, "GET {w}step")[0] or 0)
            wait_until(lambda: int(send(port, "GET {w}step")[0] or 0) > begin + 30)
            return begin

        send(port, *MOVING, *every_kind())
        with writing(port, busy_step):
            advance()
            assert run(source, "backup", str(file)).returncode == 0
            with follow(source, archive) as archiver:
                try:
                    wait_until(lambda: list(archive.glob("base-*.qb")))
                    advance()
                    least, at, most = advance(), moment(source), advance()
                    wait_until_archived(source, archive, at)
                finally:
                    archiver.kill()
    with real_redis(tmp_path) as judge:
        send(judge, *MOVING, *every_kind())
        done = 0
        for groups, words in ((2, [str(file)]), (GROUPS, [str(archive), "--at", at])):
            with Cluster(
                f"{directory}/{groups}", count=1, settings={"cluster.partitions": groups}
            ) as target:
                said = run(target.start(), "restore", *words)
                assert said.returncode == 0, said
                step = int(send(target.nodes[1].resp, "GET {w}step")[0])
                send(judge, *(each for n in range(done + 1, step + 1) for each in busy_step(n)))
                assert_same(everything(target.nodes[1].resp), everything(judge))
                done = step
        assert least + 30 < done <= most


@SHAPES
def test_a_restore_keeps_scripts_settings_and_times_of_delivery(directory, tmp_path, shape):
    archive = tmp_path / "archive"
    settings = ["CONFIG GET notify-keyspace-events", "CONFIG GET maxmemory-policy"]
    with (
        Cluster(f"{directory}/source", count=1) as source,
        Cluster(f"{directory}/target", count=1, settings=shape) as target,
    ):
        port, other = source.start().nodes[1].resp, target.start().nodes[1].resp
        sha, *_ = send(
            port,
            ("SCRIPT", "LOAD", "return 7"),
            "CONFIG SET notify-keyspace-events Ex",
            "XADD s 1-1 a b",
            "XGROUP CREATE s g 0",
            "XREADGROUP GROUP g c STREAMS s >",
        )
        catch_up(source, archive)
        assert run(source, "keyspace", "create", "jobs", "--partitions", "2").returncode == 0
        send(
            port,
            "CONFIG SET maxmemory-policy allkeys-lru",
            "SELECT 9",
            "SADD a:1 x",
            "SADD a:2 x",
            "SADD b x",
            "SELECT 0",
            "KV.USE jobs",
            "RPUSH q 1",
            "ZADD z 1 m",
            ("FUNCTION", "LOAD", LIBRARY),
        )
        catch_up(source, archive)
        said = run(target, "restore", str(archive))
        assert said.returncode == 0 and b"ok, 6 stored" in said.stdout, said
        for first in ((), ("KV.USE", "jobs")):
            assert_same(everything(other, True, first), everything(port, True, first))
        assert send(other, ("EVALSHA", sha, 0), *settings) == [7, *send(port, *settings)]

        send(other, "SELECT 9", "DEL a:1", "DEL b", "SADD a:2 new")
        said = run(target, "restore", str(archive), "--keyspace", "db9", "--prefix", "a:")
        assert b"1 stored, 1 kept with the current value" in said.stdout, said
        assert send(other, "SELECT 9", "SCARD a:1", "SCARD a:2", "SCARD b")[1:] == [1, 2, 0]


# ---- randomly generated states -------------------------------------------------------------------


def lasting(port):
    """Removes all TTLs, so that no key expires between two reads."""
    for db in range(16):
        keys = send(port, f"SELECT {db}", "KEYS *")[1]
        send(port, f"SELECT {db}", *(("PERSIST", key) for key in keys))
    return port


def test_the_state_after_random_commands_is_restored_exactly(ours, directory, tmp_path, rounds):
    port, seed = ours.nodes[1].resp, random.getrandbits(32)
    streams = [name for name in load_families()[0] if "stream" in name]
    with Cluster(directory, count=1) as target:
        other = target.start().nodes[1].resp
        for number in range(rounds(60)):
            # This stream has a pending entry above its last id.
            send(
                port,
                "FLUSHALL",
                "XADD odd 5-1 f v",
                "XGROUP CREATE odd g 0",
                "XREADGROUP GROUP g c STREAMS odd >",
                "XTRIM odd MAXLEN 0",
                "XSETID odd 1-0",
                "XADD odd 2-0 f v",
            )
            chance = random.Random(seed + number)
            run_all(port, random_commands(chance, 500) + random_commands(chance, 300, *streams))
            expected = everything(lasting(port))
            send(other, "FLUSHALL")
            # With --no-queues, the keys are copied by commands instead of being installed.
            flags = ["--no-queues"][number % 2 :]
            backup = str(tmp_path / f"{number}.qb")
            assert run(ours, "backup", backup).returncode == 0
            said = run(target, "restore", backup, "--force", *flags)
            assert said.returncode == 0, (seed + number, said)
            assert_same(everything(other), expected)


@pytest.mark.soak
def test_a_transaction_at_a_quota_is_done_whole_or_not_at_all(directory):
    chance = random.Random(15)
    with Cluster(directory, count=1, settings=ONE_GROUP) as cluster:
        port = cluster.start().nodes[1].resp
        run_all(port, random_commands(chance, 100))
        assert (
            run(
                cluster, "keyspace", "configure", "default", "--keys-max", "5", "--bytes-max", "500"
            ).returncode
            == 0
        )
        before, refused = everything(lasting(port)), 0
        for _ in range(50):
            commands = [[b"MULTI"], *random_commands(chance, 4), [b"EXEC"]]
            reply = run_all(port, commands)[-1]
            after = everything(lasting(port))
            assert b"\r\n-OOM" not in reply, commands
            if reply.startswith(b"-OOM"):
                refused += 1
                assert_same(after, before)
            before = after
        assert 5 < refused < 45


def test_a_transaction_with_an_oversized_reply_fails_and_deletes_nothing(ours):
    port = ours.nodes[1].resp
    send(port, *[("RPUSH", "buffer", "x" * (1 << 20))] * 16)
    replies = run_all(
        port,
        [
            line.encode().split()
            for line in ("MULTI", "LRANGE buffer 0 -1", "DEL buffer", "EXEC", "LLEN buffer")
        ],
    )
    assert replies[-2].startswith(b"-TOOLARGE") and replies[-1] == b":16\r\n", replies


def test_a_restore_into_a_live_cluster_never_shows_a_part_of_a_key(ours, tmp_path):
    port, backup, key = ours.nodes[1].resp, str(tmp_path / "all.qb"), "whole}:list"
    send(port, "FLUSHALL", *[("RPUSH", key, *["x" * 500] * 1_000)] * 20, ("PEXPIREAT", key, FAR))
    assert run(ours, "backup", backup).returncode == 0

    def interrupted_restore(meanwhile, *flags):
        """Calls `meanwhile` with the process, while the list is being built."""
        before = send(port, "DBSIZE")
        with subprocess.Popen(
            [
                BINARY,
                "restore",
                backup,
                "--prefix",
                "whole",
                *flags,
                "--node",
                f"127.0.0.1:{ours.nodes[1].http}",
            ]
        ) as process:
            while send(port, "DBSIZE") == before and process.poll() is None:
                pass
            meanwhile(process)

    interrupted_restore(lambda process: process.kill(), "--force")
    assert send(port, ("LLEN", key), ("PEXPIRETIME", key)) == [20_000, FAR]
    send(port, "FLUSHALL")
    interrupted_restore(lambda process: send(port, ("DEL", key), ("RPUSH", key, "new")))
    assert send(port, ("LLEN", key), "DBSIZE") == [1, 1]
    send(port, "FLUSHALL")
    interrupted_restore(lambda process: process.kill())
    assert run(ours, "restore", backup, "--prefix", "whole").returncode == 0
    assert send(port, ("LLEN", key), ("PEXPIRETIME", key)) == [20_000, FAR]
    send(port, "FLUSHALL")


def test_a_restore_continues_after_a_refused_key(ours, directory, tmp_path):
    send(ours.nodes[1].resp, ("RPUSH", "large", "x" * 10_000), "SELECT 1", "RPUSH small x")
    assert run(ours, "backup", str(tmp_path / "all.qb")).returncode == 0
    with Cluster(directory, count=1, settings=ONE_GROUP) as target:
        port = target.start().nodes[1].resp
        assert (
            run(target, "keyspace", "configure", "default", "--bytes-max", "1000").returncode == 0
        )
        said = run(target, "restore", str(tmp_path / "all.qb"), "--force")
        assert said.returncode == 1 and b"1 key could not be restored" in said.stderr, said
        assert b"first failure: large" in said.stderr, said
        assert send(port, "SELECT 1", "LLEN small")[1] == 1
