# SPDX-License-Identifier: Apache-2.0
"""A job is refused if its state is older than its sinks, or than a queue that it reads."""
import re

import pytest

from kafka_broker import Broker
from test_stream_cluster import Workers, pytestmark, quorate, status, wait_until
from test_stream_jobs import submit
from test_stream_redis import COPY, SCORES, client, cluster, run

assert pytestmark and client and cluster  # the condition for skipping, and fixtures

BEST = "SELECT player, sum(points) AS total FROM scores GROUP BY player ORDER BY total DESC LIMIT 1"


def views(**sinks):
    return "".join(f"CREATE MATERIALIZED VIEW {name} WITH ({options}) AS {query};"
                   for name, (options, query) in sinks.items())


class Jobs:
    """Runs one job at a time."""

    def __init__(self, nodes, directory):
        self.cluster, self.directory = nodes, directory
        self.name = None

    def start(self, name, script, *options):
        """Returns the command for each table that the job is refused for. Empty: the job runs."""
        if self.name:
            assert quorate(self.cluster, "cancel", self.name).returncode == 0
        self.name = name
        submit(self.cluster, self.directory, name, script, "--interval", "20ms", *options)
        error = self.pass_checkpoints().get("error") or ""
        commands = dict(re.findall(r"table (\w+): `(DEL \S+)`", error))
        assert commands or not error, error
        return commands

    def pass_checkpoints(self):
        first = status(self.cluster, self.name).get("checkpoint", 0)
        return wait_until(lambda: ((seen := status(self.cluster, self.name))["state"] == "failed"
                                   or seen.get("checkpoint", 0) > first + 2) and seen)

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


def test_a_job_does_not_start_behind_its_sinks(tmp_path, client, jobs):
    script = COPY + views(
        board=("connector = 'sorted_set'", BEST), best=("connector = 'keys'", BEST),
        fields=("connector = 'hash'", BEST), sent=("connector = 'queue'", "FROM scores"),
        files=(f"connector = 'file', path = '{tmp_path}/files', rotate = '1 hour'", "FROM scores"),
        single=(f"connector = 'file', path = '{tmp_path}/single'", "FROM scores"),
        last=("connector = 'keys'", "FROM scores"))
    updating = {"board", "best", "fields"}
    assert not jobs.start("all", script)
    saved = []
    for points, player in enumerate("ab", 1):
        client.xadd("scores", {"player": player, "points": points})
        wait_until(lambda best=player: client.zrange("board", 0, -1) == [best]
                   and client.exists(f"best:{best}") and client.exists(f"fields:{best}"))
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
        assert client.execute_command(*command.split()) == 1
    assert not jobs.start("all", script)
    wait_until(lambda: client.zrange("board", 0, -1) == ["c"] and client.xlen("copy") == 3
               and (tmp_path / "single").read_text().count("\n") == 3)


def test_only_one_job_continues_from_a_state(client, jobs):
    assert not jobs.start("blue", COPY)
    assert not jobs.start("green", COPY, "--from", "blue")
    client.xadd("scores", {"points": 1})
    jobs.save_after(1)
    assert set(jobs.start("blue", COPY, "--from", "blue")) == {"copy"}
    assert not jobs.start("blue", COPY, "--from", "green")
    assert client.xlen("copy") == 1
    assert not jobs.start("other", COPY), "a stream may have several writers"


def test_a_savepoint_does_not_skip_the_messages_of_a_queue(client, jobs):
    script = SCORES.replace("'stream'", "'queue'") + views(o=("connector = 'keys'", "FROM scores"))
    assert not jobs.start("reader", script)
    old = jobs.save_after(0)
    client.execute_command("QUEUE.PRODUCE", "scores", '{"player": "a"}')
    jobs.save_after(1)
    assert set(jobs.start("reader", script, *old)) == {"scores"}
    assert not jobs.start("reader", script)


def test_a_second_local_run_leaves_no_stale_member(tmp_path, cluster, client):
    script = (SCORES.replace("'stream'", "'stream', stop = 'latest'")
              + views(board=("connector = 'sorted_set'", BEST)))
    for turn, player in enumerate("ab"):
        client.xadd("scores", {"player": player, "points": turn})
        done = run(cluster, tmp_path, script)
        assert (done.returncode, client.zrange("board", 0, -1)) == (turn, ["a"]), done.stderr
    assert "`DEL stream/mark/sorted_set/board`" in done.stderr


def test_an_aggregate_can_start_again_after_entries_were_trimmed(client, jobs):
    """The test does what the errors say."""
    script = SCORES + views(board=("connector = 'sorted_set'", BEST))
    client.xadd("scores", {"player": "a", "points": 1})
    assert not jobs.start("trimmed", script)
    wait_until(lambda: client.exists("board"))
    with client.pipeline() as transaction:
        for player in "bc":
            transaction.xadd("scores", {"player": player, "points": 1}, maxlen=1, approximate=False)
        transaction.execute()
    assert "without its state" in wait_until(lambda: status(jobs.cluster, "trimmed").get("error"))
    client.delete("board")
    client.execute_command(*jobs.start("trimmed", script)["board"].split())
    assert not jobs.start("trimmed", script)
    wait_until(lambda: client.zrange("board", 0, -1) == ["c"])


@pytest.mark.soak
def test_a_job_does_not_start_behind_its_topics(tmp_path, client, jobs):
    with Broker(tmp_path / "kafka") as broker:
        topic = f"connector = 'kafka', brokers = '{broker.address}'"
        sinks = {"once": (topic, "FROM scores"), "best": (f"{topic}, key = 'player'", BEST),
                 "often": (f"{topic}, delivery = 'at_least_once'", "FROM scores")}
        for name in sinks:
            broker.create(name)
        assert not jobs.start("topics", SCORES + views(**sinks))
        old = jobs.save_after(0)
        client.xadd("scores", {"player": "a", "points": 1})
        wait_until(lambda: all(map(broker.read, sinks)))
        for options in (old, ()):
            assert set(jobs.start("topics", SCORES + views(**sinks), *options)) == {"once", "best"}
        assert [len(broker.read(name)) for name in sinks] == [1, 1, 1]
