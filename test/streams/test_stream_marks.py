# SPDX-License-Identifier: Apache-2.0
"""A job is refused if its state does not match its tables, or if another job uses them."""

import re
import subprocess

import pytest
import redis

from cluster import BINARY, STEADY, Cluster
from kafka_broker import Broker
from quorate import streams
from stream_cluster import Workers, quorate, status, submit
from stream_engine import ENGINE, NEEDS_ENGINE
from stream_redis import COPY, SCORES, client, cluster, run
from waiting import wait_until

pytestmark = NEEDS_ENGINE
assert client and cluster  # fixtures

BEST = "SELECT player, sum(points) AS total FROM scores GROUP BY player ORDER BY total DESC LIMIT 1"


def views(**sinks):
    return "".join(
        f"CREATE MATERIALIZED VIEW {name} WITH ({options}) AS {query};"
        for name, (options, query) in sinks.items()
    )


BOARD = SCORES + views(board=("connector = 'sorted_set'", BEST))


class Jobs:
    """Runs one job at a time."""

    def __init__(self, nodes, directory):
        self.cluster, self.directory = nodes, directory
        self.name = None

    def start(self, name, script, *options):
        """Submits a job. For each table that causes a refusal, returns the command that the error
        suggests. The result is empty if the job runs."""
        if self.name:
            assert quorate(self.cluster, "cancel", self.name).returncode == 0
        self.name = name
        quorate(self.cluster, "savepoint", name)  # allows replacing its checkpoint, if it has one
        submit(self.cluster, self.directory, name, script, "--interval", "20ms", *options)
        return self.commands()

    def resume(self):
        assert quorate(self.cluster, "resume", self.name).returncode == 0
        return self.commands()

    def commands(self):
        error = self.pass_checkpoints().get("error") or ""
        commands = dict(re.findall(r"table (\w+): .*`([A-Z]+ stream/mark/.+)`", error))
        assert commands or not error, error
        return commands

    def pass_checkpoints(self):
        first = status(self.cluster, self.name).get("checkpoint", 0)
        return wait_until(
            lambda: (
                (
                    (seen := status(self.cluster, self.name))["state"] == "failed"
                    or seen.get("checkpoint", 0) > first + 2
                )
                and seen
            )
        )

    def save_after(self, rows):
        """Waits until the job has read this many rows. Returns the options to start from there."""
        wait_until(lambda: status(self.cluster, self.name).get("rows") == rows)
        self.pass_checkpoints()
        number = quorate(self.cluster, "savepoint", self.name).stdout.split()[1]
        return "--from", self.name, "--savepoint", number


@pytest.fixture
def jobs(tmp_path, cluster, client):
    with Workers(cluster, tmp_path) as workers:
        workers.start("--slots", "2")
        yield Jobs(cluster, tmp_path)


def test_a_job_refuses_to_resume_from_a_state_older_than_its_output(tmp_path, client, jobs):
    script = COPY + views(
        board=("connector = 'sorted_set'", BEST),
        best=("connector = 'keys'", BEST),
        fields=("connector = 'hash'", BEST),
        sent=("connector = 'queue'", "FROM scores"),
        files=(f"connector = 'file', path = '{tmp_path}/files', rotate = '1 hour'", "FROM scores"),
        single=(f"connector = 'file', path = '{tmp_path}/single'", "FROM scores"),
        last=("connector = 'keys'", "FROM scores"),
    )
    updating = {"board", "best", "fields"}
    assert not jobs.start("all", script)
    saved = []
    for points, player in enumerate("ab", 1):
        client.xadd("scores", {"player": player, "points": points})
        wait_until(
            lambda best=player: (
                client.zrange("board", 0, -1) == [best]
                and client.exists(f"best:{best}")
                and client.exists(f"fields:{best}")
            )
        )
        saved.append(jobs.save_after(points))
    assert not jobs.start("all", script, *saved[1]), "nothing was written since"
    assert quorate(jobs.cluster, "cancel", "all").returncode == 0
    client.xadd("scores", {"player": "c", "points": 3})
    assert set(jobs.start("renamed", script)) == updating
    for options in (saved[0], ()):
        commands = jobs.start("all", script, *options)
        assert set(commands) == updating | {"copy", "sent", "files"}
    assert client.zrange("board", 0, -1) == ["b"] and client.xlen("copy") == 2
    assert (tmp_path / "single").read_text().count("\n") == 2

    client.delete("board")
    client.delete("copy")
    for command in commands.values():
        assert client.execute_command(*command.split()) == 0, "the field exists"
    assert not jobs.start("all", script)
    wait_until(
        lambda: (
            client.zrange("board", 0, -1) == ["c"]
            and client.xlen("copy") == 3
            and (tmp_path / "single").read_text().count("\n") == 3
        )
    )


def test_a_job_cannot_resume_after_another_job_has_taken_over_its_output(client, jobs):
    assert not jobs.start("blue", COPY)
    assert not jobs.start("green", COPY, "--from", "blue")
    client.xadd("scores", {"points": 1})
    jobs.save_after(1)
    assert set(jobs.start("blue", COPY, "--from", "blue")) == {"copy"}
    assert not jobs.start("blue", COPY, "--from", "green")
    assert client.xlen("copy") == 1
    assert not jobs.start("other", COPY), "a stream may have several writers"


def test_a_savepoint_is_refused_if_queue_messages_were_consumed_after_it(client, jobs):
    script = SCORES.replace("'stream'", "'queue'") + views(o=("connector = 'keys'", "FROM scores"))
    assert not jobs.start("reader", script)
    old = jobs.save_after(0)
    client.execute_command("QUEUE.PRODUCE", "scores", '{"player": "a"}')
    jobs.save_after(1)
    assert set(jobs.start("reader", script, *old)) == {"scores"}
    assert not jobs.start("reader", script)


def test_a_second_local_run_refuses_to_write_to_an_existing_sorted_set(tmp_path, cluster, client):
    script = SCORES.replace("'stream'", "'stream', stop = 'latest'") + views(
        board=("connector = 'sorted_set'", BEST)
    )
    for turn, player in enumerate("ab"):
        client.xadd("scores", {"player": player, "points": turn})
        done = run(cluster, tmp_path, script)
        assert (done.returncode, client.zrange("board", 0, -1)) == (turn, ["a"]), done.stderr
    client.delete("board")
    client.execute_command(*re.search("`(HSET .*)`", done.stderr)[1].split())
    assert run(cluster, tmp_path, script).returncode == 0 and client.zrange("board", 0, -1) == ["b"]


def test_a_job_that_failed_on_a_trimmed_stream_can_restart_under_a_new_name(client, jobs):
    """The test does what the error says."""
    script = COPY + views(board=("connector = 'sorted_set'", BEST))
    client.xadd("scores", {"player": "a", "points": 1})
    assert not jobs.start("trimmed", script)
    wait_until(lambda: client.exists("board"))
    with client.pipeline() as transaction:
        for player in "bc":
            transaction.xadd("scores", {"player": player, "points": 1}, maxlen=1, approximate=False)
        transaction.execute()
    assert "under a new name" in wait_until(lambda: status(jobs.cluster, "trimmed").get("error"))
    client.execute_command("KV.MDEL", "board", "copy")
    assert not jobs.start("again", script)
    wait_until(lambda: client.zrange("board", 0, -1) == ["c"] and client.xlen("copy") == 1)


def lead(client, player, points, total=None):
    """Adds points, and waits until the player is alone on the board."""
    client.xadd("scores", {"player": player, "points": points})
    wait_until(
        lambda: client.zrange("board", 0, -1, withscores=True) == [(player, total or points)]
    )


def test_every_api_refuses_a_resubmission_that_would_discard_a_checkpoint(
    tmp_path, cluster, client, jobs
):
    assert not jobs.start("kept", BOARD)
    old = jobs.save_after(0)
    lead(client, "a", 1)
    with client.pipeline(transaction=False) as pipeline:
        pipeline.execute_command("STREAM.CANCEL", "kept")
        pipeline.execute_command("STREAM.SUBMIT", "kept", BOARD)
        with pytest.raises(redis.ResponseError, match="would discard"):
            pipeline.execute()
    for options in (old, ()):
        assert "would discard" in quorate(cluster, "submit", tmp_path / "kept.sql", *options).stderr
    node = f"127.0.0.1:{cluster.running()[0].http}"
    with streams.SubmittedJob("kept", node) as job, pytest.raises(Exception, match="would discard"):
        job.submit(BOARD)
    assert b"would discard" in subprocess.check_output(
        ["curl", "-sF", f"file=@{tmp_path}/kept.sql", f"{node}/jobs/submit?name=kept"]
    )
    assert not jobs.resume()
    lead(client, "a", 2, total=3)


def test_a_job_cannot_take_over_the_output_tables_of_a_running_job(tmp_path, cluster, client, jobs):
    assert not jobs.start("first", BOARD)
    lead(client, "a", 1)
    submit(cluster, tmp_path, "second", BOARD, "--from", "first")
    assert "in use by the job first" in wait_until(lambda: status(cluster, "second").get("error"))
    lead(client, "b", 2)
    first = status(cluster, "first")
    assert first["attempt"] == 1
    assert quorate(cluster, "delete", "second").returncode == 0
    assert not jobs.start("second", BOARD, "--from", "first")
    with pytest.raises(redis.ResponseError, match="(?i)fenc"):  # as from a suspended worker
        client.execute_command(
            "FENCE", "stream/default/first", first["token"], "ZADD", "board", 1, "late"
        )
    assert quorate(cluster, "resume", "first").returncode == 0
    assert "in use by the job second" in wait_until(lambda: status(cluster, "first").get("error"))
    lead(client, "a", 2, total=3)


def test_a_local_run_needs_confirmation_to_reuse_the_output_of_a_cluster_job(
    tmp_path, cluster, client, jobs
):
    assert not jobs.start("earlier", BOARD)
    lead(client, "a", 1)
    assert quorate(cluster, "cancel", "earlier").returncode == 0
    script = BOARD.replace("'stream'", "'stream', stop = 'latest'")
    error = run(cluster, tmp_path, script).stderr
    assert "suspended worker of the earlier job earlier" in error
    client.execute_command(*re.search("`(HSET .*)`", error)[1].split())
    assert "the key board already exists" in run(cluster, tmp_path, script).stderr
    client.delete("board")
    assert run(cluster, tmp_path, script).returncode == 0 and client.zrange("board", 0, -1) == ["a"]


def test_a_job_continues_in_a_restored_cluster(tmp_path, cluster, client, jobs):
    def call(command, node):
        subprocess.run(
            [BINARY, command, tmp_path / "all.qb", "--node", f"127.0.0.1:{node.http}"],
            check=True,
            timeout=120,
        )

    assert not jobs.start("saved", BOARD)
    lead(client, "a", 1)
    call("backup", cluster.nodes[1])
    with (
        Cluster(tmp_path / "target", 1, settings=STEADY) as target,
        Workers(target.start(), tmp_path) as workers,
    ):
        call("restore", target.nodes[1])
        workers.start()
        assert quorate(target, "resume", "saved").returncode == 0
        lead(redis.Redis(port=target.nodes[1].resp, decode_responses=True), "a", 2, total=3)


@pytest.mark.soak
def test_equivalent_key_expressions_count_as_the_same_sink(cluster, client, jobs):
    def board(key):
        return SCORES + views(top=(f"connector = 'sorted_set', key = '{key}'", BEST))

    assert not jobs.start("plain", BOARD)
    lead(client, "a", 1)
    for key in ("''board''", "''bo'' || ''ard''", "lower(''BOARD'')"):
        assert set(jobs.start("spelled", board(key))) == {"top"}
    assert "missing. See: quorate stream status spelled" in quorate(cluster, "list").stdout
    assert not jobs.start("apart", board("''board2''"))
    client.execute_command("KV.MDEL", "board", "board2")
    assert not jobs.start("spelled", board("concat(''b'', ''oard'')"))
    lead(client, "b", 2)
    assert set(jobs.start("plain", BOARD, "--from", "plain")) == {"board"}


def test_an_updating_result_cannot_change_its_destination(client, jobs):
    def totals(options):
        return SCORES + views(board=(f"connector = 'sorted_set'{options}", BEST.split("ORDER")[0]))

    assert not jobs.start("moved", totals(""))
    lead(client, "a", 1)
    for options in (", score = '-total'", ", keyspace = 'other'"):
        with pytest.raises(AssertionError, match="has changed its destination, key or values"):
            jobs.start("moved", totals(options), "--from", "moved")
    assert not jobs.start("moved", totals(""), "--from", "moved")


def test_a_renamed_source_is_not_read_twice(client, jobs):
    def copy(source):
        return (
            f"CREATE TABLE {source} (n BIGINT) WITH (connector = 'stream', stream = 'numbers');"
            + views(copy=("connector = 'stream'", f"SELECT n FROM {source}"))
        )

    client.xadd("numbers", {"n": 1})
    assert not jobs.start("renamed", copy("first"))
    wait_until(lambda: client.exists("copy"))
    with pytest.raises(AssertionError, match="read twice"):
        jobs.start("renamed", copy("second"), "--from", "renamed")
    assert not jobs.start("renamed", copy("first"), "--from", "renamed")
    assert client.xlen("copy") == 1


def test_a_job_fails_if_the_progress_marker_of_its_sink_is_deleted(client, jobs):
    assert not jobs.start("lost", BOARD)
    lead(client, "a", 1)
    client.delete(*client.keys("stream/mark/*"))
    client.xadd("scores", {"player": "b", "points": 2})
    assert "deleted or evicted" in wait_until(lambda: status(jobs.cluster, "lost").get("error"))
    assert set(jobs.start("fresh", BOARD)) == {"board"}
    client.execute_command(*jobs.start("lost", BOARD, "--from", "lost")["board"].split())
    assert not jobs.resume()
    lead(client, "b", 1, total=3)


@pytest.mark.parametrize(
    "case",
    [
        ("allkeys-lru", "''board''", "evicts keys"),
        ("noeviction", "concat(''a'', player)[2:]", "must begin with 'a'"),
    ],
)
def test_a_sorted_set_sink_with_an_unsafe_key_or_eviction_policy_is_refused(
    tmp_path, cluster, client, case
):
    policy, key, said = case
    client.xadd("scores", {"player": "b", "points": 1})
    client.config_set("maxmemory-policy", policy)
    done = run(
        cluster,
        tmp_path,
        SCORES.replace("'stream'", "'stream', stop = 'latest'")
        + views(board=(f"connector = 'sorted_set', key = '{key}'", BEST)),
    )
    client.config_set("maxmemory-policy", "noeviction")
    assert said in done.stderr


def test_the_worker_subcommand_prints_its_options_with_the_help_flag():
    assert b"Options of worker" in subprocess.check_output([ENGINE, "worker", "--help"])


@pytest.mark.soak
def test_a_job_does_not_start_from_a_state_older_than_its_output_topics(tmp_path, client, jobs):
    with Broker(tmp_path / "kafka") as broker:
        topic = f"connector = 'kafka', brokers = '{broker.address}'"
        sinks = {
            "once": (topic, "FROM scores"),
            "best": (f"{topic}, key = 'player'", BEST),
            "often": (f"{topic}, delivery = 'at_least_once'", "FROM scores"),
        }
        for name in sinks:
            broker.create(name)
        assert not jobs.start("topics", SCORES + views(**sinks))
        old = jobs.save_after(0)
        client.xadd("scores", {"player": "a", "points": 1})
        wait_until(lambda: all(map(broker.read, sinks)))
        for options in (old, ()):
            assert set(jobs.start("topics", SCORES + views(**sinks), *options)) == {"once", "best"}
        assert [len(broker.read(name)) for name in sinks] == [1, 1, 1]
