# SPDX-License-Identifier: Apache-2.0
"""Redis streams, hashes and sorted sets as sources and sinks, and the one reader of a queue."""

import collections
import itertools
import re
import signal
import subprocess
import sys

import pytest
import redis

from access import ROOT, token_of
from cluster import BINARY, Cluster
from stream_cluster import Workers, processes_of, quorate, send, status, submit, wait_for
from stream_engine import NEEDS_ENGINE
from stream_redis import COPY, SCORES, add, age_checkpoints, client, cluster, run
from waiting import wait_until

pytestmark = NEEDS_ENGINE
assert client and cluster  # fixtures

BOARD = (
    SCORES
    + """
  CREATE MATERIALIZED VIEW board WITH (connector = 'sorted_set') AS
    SELECT player, sum(points) AS total FROM scores GROUP BY player ORDER BY total DESC LIMIT 3;
  CREATE MATERIALIZED VIEW players WITH (connector = 'hash') AS
    SELECT player, count(*) AS games, sum(points) AS total FROM scores GROUP BY player;"""
)


@pytest.mark.parametrize("fault", ["kill", pytest.param("suspend", marks=pytest.mark.soak)])
def test_two_jobs_read_a_stream_exactly_once_while_workers_fail(tmp_path, cluster, client, fault):
    sent, suspended = [], []
    with Workers(cluster, tmp_path) as workers:
        submit(cluster, tmp_path, "board", BOARD, "--interval", "50ms")
        submit(cluster, tmp_path, "copy", COPY, "--interval", "50ms", "--parallel", "2")
        for turn in range(4):
            workers.start("--slots", "2")
            copied = client.xlen("copy")
            for _ in range(2):  # the worker dies while the second half is on its way
                points = range(len(sent), len(sent) + 1500)
                sent += [{"player": f"p{n % 5 + turn}", "points": str(n)} for n in points]
                add(client, "scores", sent[-1500:])
                wait_until(lambda before=copied: client.xlen("copy") > before)
            # Resume only the stale jobs. Their worker would kill them, so it stays suspended.
            send(suspended[1:], signal.SIGCONT.value)
            if turn < 3 and fault == "suspend":
                suspended = processes_of(workers.running[-1])
                send(suspended, signal.SIGSTOP.value)
            elif turn < 3:
                victim = workers.running.pop()
                victim.kill()
                victim.wait()
        totals = collections.Counter()
        for entry in sent:
            totals[entry["player"]] += int(entry["points"])
        wait_until(
            lambda: (
                client.xlen("copy") >= len(sent)
                and client.zrevrange("board", 0, -1, withscores=True) == totals.most_common(3)
            )
        )
        games = collections.Counter(entry["player"] for entry in sent)
        wait_until(
            lambda: all(
                client.hgetall(f"players:{name}")
                == {"player": name, "games": str(games[name]), "total": str(totals[name])}
                for name in games
            )
        )
        assert [fields for _, fields in client.xrange("copy")] == sent


def test_a_restart_does_not_repeat_the_entries_of_its_checkpoint(tmp_path, cluster, client):
    add(client, "in", [{"n": n} for n in range(5)])
    for turn in range(2):
        done = run(
            cluster,
            tmp_path,
            """
          CREATE TABLE t (n BIGINT) WITH (connector = 'stream', stream = 'in', stop = 'latest');
          CREATE MATERIALIZED VIEW out WITH (connector = 'stream', maxlen = 6) AS FROM t;""",
            "--checkpoints",
            "state",
        )
        assert done.returncode == 0, done.stderr
        client.xadd("out", {"n": f"other {turn}"})
    assert [fields["n"] for _, fields in client.xrange("out")] == [*"01234", "other 0", "other 1"]


@pytest.mark.parametrize("choice, entries", [(0, 10), (1, 5)])
def test_a_job_refuses_to_resume_if_its_count_of_written_entries_was_deleted(
    tmp_path, cluster, client, choice, entries
):
    def run_job():
        return run(
            cluster,
            tmp_path,
            """
          CREATE TABLE t (n BIGINT) WITH (connector = 'stream', stream = 'in', stop = 'latest');
          CREATE MATERIALIZED VIEW out WITH (connector = 'stream') AS FROM t WHERE n >= 0;""",
            "--checkpoints",
            "state",
            "--interval",
            "3600000",
        )

    # The first page makes the first checkpoint, so the last one has the rows of the second.
    add(client, "in", [{"n": n} for n in [0, *[-1] * 2100, *range(1, 6)]])
    client.hset("{out}:written", mapping={old: f"1 {old + 1}" for old in range(1000)})
    assert run_job().returncode == 0 and client.xlen("out") == 6
    assert client.hlen("{out}:written") == 1000 and not client.hexists("{out}:written", "0")
    assert client.ttl("{out}:written") == -1
    client.delete(*client.keys("*written*"))
    done = run_job()
    assert done.returncode == 1 and client.xlen("out") == 6, done.stderr
    client.execute_command(*re.findall("`(HSET .*?)`", done.stderr)[choice].split())
    assert run_job().returncode == 0 and client.xlen("out") == 1 + entries


@pytest.mark.parametrize("choice", ["write", "skip"])
def test_rows_are_not_resent_after_deduplication_expired(tmp_path, cluster, client, choice):
    """A second queue simulates one whose deduplication record for the job has expired."""

    def run_job(options):
        return run(
            cluster,
            tmp_path,
            f"""
          CREATE MATERIALIZED VIEW out WITH (connector = 'queue'{options})
            AS FROM range(5) t(n);""",
            "--checkpoints",
            "state",
            "--interval",
            "3600000",
        )

    assert run_job("").returncode == 0
    age_checkpoints(tmp_path / "state", 8)
    assert "cannot tell whether its last rows were written" in run_job("").stderr
    client.execute_command("QUEUE.PRODUCE", choice, "first")
    assert run_job(f", queue = '{choice}', if_unconfirmed = '{choice}'").returncode == 0
    count = 5 if choice == "write" else 0
    assert str(client.execute_command("QUEUE.PEEK", choice)).count('{"n":') == count


def replace(client, ids):
    with client.pipeline() as transaction:
        transaction.delete("scores")
        for one in ids:
            transaction.xadd("scores", {"points": -1}, id=one)
        transaction.execute()


@pytest.mark.parametrize(
    "remove, is_lost",
    [
        (lambda client, ids: replace(client, ids), True),
        (lambda client, ids: replace(client, [1, 2, 3]), True),
        (lambda client, ids: replace(client, [1, 2, 3, *ids[3:]]), True),
        (lambda client, ids: replace(client, ["*"] * 3000), True),
        (lambda client, ids: client.xdel("scores", ids[2]), False),
        (lambda client, ids: client.xtrim("scores", minid=ids[3], approximate=False), False),
        (lambda client, ids: client.xdel("scores", ids[1]), False),
        (lambda client, ids: client.xtrim("scores", minid=ids[4], approximate=False), True),
        (lambda client, ids: client.xdel("scores", ids[4]), True),
        (lambda client, ids: client.delete("scores"), True),
    ],
)
def test_a_job_fails_if_unread_entries_are_gone(tmp_path, cluster, client, remove, is_lost):
    """The job has read the first three entries when it stops."""
    with Workers(cluster, tmp_path) as workers:
        workers.start()
        ids = add(client, "scores", [{"points": n} for n in range(3)])
        submit(cluster, tmp_path, "copy", COPY)
        wait_until(lambda: client.xlen("copy") == 3)
        assert quorate(cluster, "cancel", "copy").returncode == 0
        ids += add(client, "scores", [{"points": n} for n in range(3, 6)])
        remove(client, ids)
        assert quorate(cluster, "resume", "copy").returncode == 0
        if is_lost:
            assert "before the job read them" in wait_for(cluster, "copy", "failed")["error"]
        else:
            wait_until(lambda: client.xlen("copy") >= 6)
        assert client.xlen("copy") == (3 if is_lost else 6)


def test_a_job_may_start_at_an_id_that_no_entry_had(tmp_path, cluster, client):
    client.xadd("scores", {"points": 1}, id=1)
    client.execute_command("XSETID", "scores", "5-0")
    with Workers(cluster, tmp_path) as workers:
        workers.start()
        submit(cluster, tmp_path, "copy", COPY.replace("'stream'", "'stream', start = 'latest'", 1))
        wait_until(lambda: status(cluster, "copy").get("checkpoint"))
        client.xadd("scores", {"points": 2})
        assert wait_until(lambda: client.xrange("copy"))[0][1] == {"points": "2"}


def test_a_job_does_not_fill_the_slow_log(tmp_path, cluster, client):
    settings = client.config_get("slowlog-*")
    client.config_set("slowlog-log-slower-than", 0, "slowlog-max-len", 10_000)
    with Workers(cluster, tmp_path) as workers:
        workers.start()
        submit(cluster, tmp_path, "copy", COPY)
        for count in range(1, 6):
            client.xadd("scores", {"points": count})
            wait_until(lambda count=count: client.xlen("copy") == count)
    commands = [str(entry["command"]) for entry in client.slowlog_get(-1)]
    client.config_set(*itertools.chain(*settings.items()))
    assert sum("redis.call" in command for command in commands) == 1


def test_an_unreadable_entry_is_named_by_its_id(tmp_path, cluster, client):
    ids = add(client, "a:1", [{"n": 1}, {"n": "x"}])
    script = """CREATE TABLE t (n INT)
                  WITH (connector = 'stream', stream = 'a:1', stop = 'latest', on_error = '{}');
                FROM t;"""
    assert f"a:1:{ids[1]}: " in run(cluster, tmp_path, script.format("fail")).stderr
    done = run(cluster, tmp_path, script.format("skip") + "FROM t_skipped;")
    assert f'"a:1:{ids[1]}"' in done.stdout, done.stderr


def test_cancel_prints_the_state_of_the_job(tmp_path, cluster):
    submit(cluster, tmp_path, "copy", COPY)
    assert quorate(cluster, "cancel", "copy").stdout == "cancelled\n"


def test_a_later_entry_does_not_hide_the_deletion_of_an_unread_entry(tmp_path, cluster, client):
    """The function runs between the first page of entries and the second."""
    ids = add(client, "in", [{"n": n} for n in range(20_000)])
    done = run(
        cluster,
        tmp_path,
        f"""
CREATE FUNCTION f(n BIGINT) RETURNS BIGINT LANGUAGE python AS $$
import redis
def f(n):
    if n == 0:
        with redis.Redis(port={cluster.running()[0].resp}) as client:
            client.xdel("in", "{ids[-2]}")
            client.xadd("in", {{"n": -1}})
    return n
$$;
CREATE TABLE t (n BIGINT) WITH (connector = 'stream', stream = 'in', stop = 'latest');
SELECT max(f(n)) FROM t;""",
    )
    assert done.returncode == 1 and "before the job read them" in done.stderr, done.stderr


def test_a_new_job_begins_with_the_oldest_entry_of_a_capped_stream(tmp_path, cluster, client):
    """The function trims the stream after the job has opened it, and before its first read."""
    add(client, "z", [{"n": n} for n in range(5)])
    done = run(
        cluster,
        tmp_path,
        f"""
CREATE FUNCTION f(n BIGINT) RETURNS BIGINT LANGUAGE python AS $$
import redis
def f(n):
    return redis.Redis(port={cluster.running()[0].resp}).xtrim("z", 2, approximate=False)
$$;
CREATE TABLE a (n BIGINT) WITH (connector = 'generator', values = 'n', rows = 1);
CREATE TABLE z (n BIGINT) WITH (connector = 'stream', stop = 'latest');
SELECT f(n) AS trimmed FROM a;
FROM z;""",
    )
    assert done.stdout.split() == ['{"trimmed":3}', '{"n":3}', '{"n":4}'], done.stderr


@pytest.mark.parametrize("connector", ["stream", "hash"])
def test_rows_replayed_from_a_checkpoint_keep_their_original_columns(
    tmp_path, cluster, client, connector
):
    """A restart writes these rows again, even if the script has other columns by then."""
    add(client, "in", [{"n": n} for n in range(2100)])  # the last checkpoint has the second page
    for columns in ("n, 2 AS old", "n, 3 AS new, 4 AS more"):
        done = run(
            cluster,
            tmp_path,
            f"""
          CREATE TABLE t (n BIGINT) WITH (connector = 'stream', stream = 'in', stop = 'latest');
          CREATE MATERIALIZED VIEW o WITH (connector = '{connector}') AS
            SELECT {columns} FROM t;""",
            "--checkpoints",
            "state",
            "--interval",
            "3600000",
        )
        assert done.returncode == 0, done.stderr
    last = client.hgetall("o:2099") or client.xrevrange("o", count=1)[0][1]
    assert last == {"n": "2099", "old": "2"} and client.xlen("o") in (0, 2100)


def test_typed_values_round_trip_through_redis_stream_and_hash_fields(tmp_path, cluster, client):
    entry = {
        "id": "7",
        "text": 'a,"b"\n1',
        "digits": "007",
        "empty": "",
        "ok": "true",
        "x": "1.5",
        "tags": '["a","b"]',
        "seen": "2026-01-01 10:00:00",
    }
    client.xadd("in", {**entry, "unused": b"\xff"}, id="5000-1")
    client.hset("h:7", "stale", 1)
    done = run(
        cluster,
        tmp_path,
        """
      CREATE TABLE t (id INT, text VARCHAR, digits VARCHAR, empty VARCHAR, ok BOOLEAN, x DOUBLE,
                      tags VARCHAR[], seen TIMESTAMP, missing INT,
                      entry AS (_key), added AS (_timestamp))
        WITH (connector = 'stream', stream = 'in', stop = 'latest');
      CREATE MATERIALIZED VIEW s WITH (connector = 'stream') AS FROM t;
      CREATE MATERIALIZED VIEW h WITH (connector = 'hash', ttl = 1000) AS FROM t;
      CREATE MATERIALIZED VIEW z
        WITH (connector = 'sorted_set', key = 'concat(''z:'', id)', member = 'digits',
              score = 'x') AS FROM t;""",
    )
    assert done.returncode == 0, done.stderr
    entry.update(entry="5000-1", added="1970-01-01 00:00:05")
    assert client.xrange("s")[0][1] == client.hgetall("h:7") == entry
    assert client.ttl("h:7") > 0 and client.zrange("z:7", 0, -1, withscores=True) == [("007", 1.5)]


def test_large_entries_are_read_in_smaller_pages(tmp_path, cluster, client):
    add(client, "big", [{"text": "x" * 1_000_000}] * 20)
    done = run(
        cluster,
        tmp_path,
        """
      CREATE TABLE big (text VARCHAR) WITH (connector = 'stream', stop = 'latest');
      SELECT length(text) AS n FROM big;""",
    )
    assert done.stdout == '{"n":1000000}\n' * 20, done.stderr


@pytest.mark.parametrize(
    "script, said",
    [
        (
            "CREATE MATERIALIZED VIEW z WITH (connector = 'sorted_set') AS SELECT 'a', "
            "9007199254740993",
            "too large to be stored exactly",
        ),
        (
            "CREATE MATERIALIZED VIEW z WITH (connector = 'sorted_set') AS SELECT 'a', "
            "'nan'::DOUBLE",
            "must not be NaN",
        ),
        (
            "CREATE MATERIALIZED VIEW s WITH (connector = 'stream') AS SELECT NULL::INT",
            "needs a field",
        ),
        (
            "CREATE MATERIALIZED VIEW text WITH (connector = 'sorted_set') AS SELECT 'a', 1",
            "WRONGTYPE",
        ),
        ("CREATE MATERIALIZED VIEW text WITH (connector = 'stream') AS SELECT 1", "WRONGTYPE"),
        ("CREATE TABLE text (n INT) WITH (connector = 'stream'); FROM text", "WRONGTYPE"),
        ("CREATE TABLE h (n INT) WITH (connector = 'hash'); FROM h", "cannot be used as a source"),
        (
            "CREATE TABLE a (n INT) WITH (connector = 'queue'); FROM a;"
            "CREATE TABLE b (n INT) WITH (connector = 'queue', queue = 'a'); FROM b",
            "reads the queue a",
        ),
    ],
)
def test_an_invalid_job_is_refused_with_a_reason(tmp_path, cluster, client, script, said):
    client.set("text", "x")
    done = run(cluster, tmp_path, script)
    assert done.returncode == 1 and said in done.stderr, done.stderr


def counting(queue, result, value="n"):
    return f"""CREATE TABLE e (n BIGINT) WITH (connector = 'queue', queue = '{queue}');
               CREATE TABLE {result} (k VARCHAR, n BIGINT) WITH (connector = 'keys', value = 'n');
               INSERT INTO {result} SELECT 'all', count({value}) FROM e;"""


def test_only_one_job_may_read_a_queue(tmp_path, cluster, client):
    with Workers(cluster, tmp_path) as workers:
        workers.start("--slots", "2")
        submit(cluster, tmp_path, "a", counting("shared", "a"))
        wait_until(lambda: client.get("a:all") == "0")
        submit(cluster, tmp_path, "b", counting("shared", "b"))
        for _ in range(20):
            client.execute_command("QUEUE.PRODUCEMANY", "shared", *['{"n": 1}'] * 10)
        assert "is read by stream/default/a" in wait_for(cluster, "b", "failed")["error"]
        wait_until(lambda: client.get("a:all") == "200")
        assert quorate(cluster, "cancel", "a").returncode == 0
        submit(cluster, tmp_path, "c", counting("shared", "c"))
        wait_until(lambda: client.get("c:all") == "0")
        client.execute_command("QUEUE.PRODUCE", "shared", '{"n": 1}')
        wait_until(lambda: client.get("c:all") == "1")


def test_a_resubmitted_job_does_not_renew_the_lock_on_its_previous_queue(tmp_path, cluster, client):
    def holder(queue):
        fields = client.execute_command("LOCK.INFO", f"stream/queue/{queue}") or []
        return str(fields).partition("stream/default/moving")[2].partition("'")[0]

    with Workers(cluster, tmp_path) as workers:
        workers.start()
        for queue in ("first", "second"):
            submit(cluster, tmp_path, "moving", counting(queue, queue))
            wait_until(lambda name=queue: client.get(f"{name}:all") == "0" and holder(name))
            assert quorate(cluster, "cancel", "moving").returncode == 0
            assert quorate(cluster, "delete", "moving").returncode == 0
        assert holder("first") != holder("second"), "one lease would cover both claims"


def test_a_job_restart_moves_no_messages_to_the_dead_letter_queue(tmp_path, cluster, client):
    client.execute_command("QUEUE.CONFIGURE", "fragile", "DELIVERIES", 1)
    client.execute_command("QUEUE.PRODUCEMANY", "fragile", *['{"n": 1}'] * 100)
    with Workers(cluster, tmp_path) as workers:
        workers.start("--python", sys.executable)
        submit(
            cluster,
            tmp_path,
            "fragile",
            f"""
CREATE FUNCTION f(n BIGINT) RETURNS BIGINT LANGUAGE python AS $$
import os
def f(n):
    if not os.path.exists("{tmp_path}/crashed"):
        os.mkdir("{tmp_path}/crashed")
        os._exit(1)
    return n
$$;"""
            + counting("fragile", "f", "f(n)"),
        )
        wait_until(lambda: client.get("f:all") == "100", within=30)
        assert status(cluster, "fragile")["attempt"] > 1


def test_an_export_reports_that_it_cannot_write(tmp_path, cluster, client):
    with Workers(cluster, tmp_path) as workers:
        workers.start()
        submit(cluster, tmp_path, "copy", COPY)
        wait_until(lambda: status(cluster, "copy").get("checkpoint"))
        (tmp_path / "state/job.sql").mkdir(parents=True)
        done = subprocess.run(
            [
                BINARY,
                "stream",
                "export",
                "copy",
                "--to",
                tmp_path / "state",
                "--cluster",
                workers.nodes,
            ],
            capture_output=True,
            text=True,
            check=False,
        )
    assert done.returncode == 1 and "cannot write" in done.stderr and client.ping()


def test_a_job_has_only_the_rights_of_its_token(tmp_path, monkeypatch):
    (tmp_path / "root.token").write_text(ROOT)
    (tmp_path / "root.token").chmod(0o600)
    settings = {"access.control": True, "access.root_token_file": str(tmp_path / "root.token")}
    with Cluster(tmp_path / "cluster", 1, settings=settings) as secured:
        node = secured.nodes[1]
        node.start()
        secured.wait(lambda: "" if node.ready() else "the node is not ready")
        names = itertools.count()

        def run_with(script, *grants):
            monkeypatch.setenv(
                "QUORATE_TOKEN",
                token_of(node, f"job{next(names)}", *(f"--grant={grant}" for grant in grants)),
            )
            return run(secured, tmp_path, script)

        copy = """
          CREATE TABLE t (n INT) WITH (connector = 'stream', stream = 'in', stop = 'latest');
          CREATE MATERIALIZED VIEW out WITH (connector = 'stream') AS FROM t;"""
        with redis.Redis(port=node.resp, password=ROOT) as root:
            root.xadd("in", {"n": 1})
            grants = ["reader:kv:in", "writer:kv:out", "writer:kv:{out}"]
            for lacking in (grants[1:], grants[::2], [*grants[:2], "reader:kv:{out}"]):
                done = run_with(copy, *lacking)
                assert done.returncode == 1 and root.xlen("out") == 0, done.stderr
            done = run_with(copy, *grants)
            assert done.returncode == 0 and root.xlen("out") == 1, done.stderr

            # Without the option keyspace, both connectors use the home keyspace of the token.
            subprocess.run(
                [
                    BINARY,
                    "keyspace",
                    "create",
                    "shop",
                    "--token",
                    ROOT,
                    "--node",
                    f"127.0.0.1:{node.http}",
                ],
                check=True,
                timeout=60,
            )
            token = token_of(node, "shop", "--grant=writer", "--keyspace=shop")
            monkeypatch.setenv("QUORATE_TOKEN", token)
            with redis.Redis(port=node.resp, password=token) as shop:
                shop.xadd("in", {"n": 2})
                done = run(secured, tmp_path, copy)
                assert [entry for _, entry in shop.xrange("out")] == [{b"n": b"2"}], done.stderr
            assert root.xlen("out") == 1

            root.execute_command("QUEUE.PRODUCE", "q", '{"n": 1}')
            done = run_with(
                "CREATE TABLE q (n INT) WITH (connector = 'queue'); FROM q LIMIT 1;",
                "writer:queue:q",
                "writer:lock:stream/",
            )
            assert "quorate queue configure q --deliveries-max 0" in done.stderr
