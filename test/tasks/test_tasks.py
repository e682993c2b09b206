# SPDX-License-Identifier: Apache-2.0
"""Black-box tests of task runs, with failures of worker processes, nodes and connections."""

import asyncio
import json
import os
import pathlib
import signal
import subprocess
import threading

import pytest

from cluster import BINARY, STEADY, Cluster
from locking import nodes_of, quorate
from workers import Fleet, Worker

from quorate import aio  # locking.py sets sys.path


def shell(script, **options):
    return quorate.command("sh", "-c", script, **options)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One cluster, shared by the tests that inject no failures. Each test uses its own names."""
    with Cluster(tmp_path_factory.mktemp("tasks") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


@pytest.fixture(scope="module")
def workers(shared, tmp_path_factory):
    with Fleet(shared, tmp_path_factory.mktemp("workers")) as fleet:
        yield fleet


def tasks_of(cluster, **options):
    return quorate.Tasks(nodes_of(cluster), **{"timeout": 60, **options})


def run_cli(cluster, *words, **options):
    command = [BINARY, *words, "--node", ",".join(nodes_of(cluster))]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, **options)


def test_a_custom_worker_receives_the_payload_and_reports_a_value(shared):
    payload = {"given": [2**80, "café", None, True, [], {}]}
    worker = shared.running()[0].client(30)
    with tasks_of(shared, pool="own") as tasks:
        run = tasks.run("echo")
        with pytest.raises(TypeError, match="complex"):
            run.submit(quorate.Task("echo", {"given": 1j}))
        with pytest.raises(quorate.TooLarge, match="store its data"):
            run.submit(quorate.Task("echo", {"given": "x" * 300_000}))
        run.submit(quorate.Task("echo", payload), last=True)
        worker.call("PUT", "/v1/workers/own", json.dumps({"pool": "own"}))
        (lease,) = worker.post("/v1/workers/own/take", {"pool": "own", "number": 1}).json()["tasks"]
        assert worker.post(
            "/v1/attempts/report",
            {
                "pool": "own",
                "results": [
                    {"attempt": lease["attempt"], "verdict": "passed", "value": lease["payload"]}
                ],
            },
        ).ok
        assert [repr(result.value) for result in run.follow()] == [repr(payload)]
    worker.close()


@pytest.mark.usefixtures("workers")
def test_a_failed_task_is_retried_up_to_its_limit(shared, tmp_path):
    def fail(times, path):
        return shell(f"echo try | tee -a {path}; test $(wc -l <{path}) -gt {times}", retries=3)

    with tasks_of(shared) as tasks:
        run = tasks.run("flaky", suite="s")
        assert run.submit(fail(2, tmp_path / "x"), fail(9, tmp_path / "y")) == [1, 2]
        assert run.submit(shell("sleep 0.2"), last=True) == [3]
        ends = {result.number: result for result in run.follow()}
        assert (ends[1].verdict, ends[1].attempts, ends[1].flaky) == ("passed", 3, True)
        assert (ends[2].verdict, ends[2].attempts) == ("failed", 4)
        assert ends[3].duration >= 0.2
        end = run.wait()
        assert (end.outcome, end.counts.flaky, end.counts.failed) == ("failed", 1, 1)
        (failed,) = run.results("failed")
        with pytest.raises(quorate.TaskFailed, match="failed"):
            failed.value
        assert failed.output == b"try\n"
        run.delete()
        with pytest.raises(quorate.NotFound):
            run.info()
        assert (tmp_path / "y").read_text() == "try\n" * 4


@pytest.mark.usefixtures("workers")
def test_a_command_gets_its_input_and_returns_its_exit_code_and_long_output(shared):
    script = 'cat; echo "$GREETING"; pwd; seq 1000; exit 3'
    with tasks_of(shared) as tasks:
        run = tasks.run("long-output")
        run.submit(shell(script, env={"GREETING": "hi"}, cwd="/usr", input=b"\xff\n"), last=True)
        run.wait()
        (result,) = run.results()
    assert result.exit_code == 3
    assert result.output.split() == [b"\xff", b"hi", b"/usr", *(b"%d" % n for n in range(1, 1001))]


def test_the_async_client_submits_awaits_and_cancels_runs(shared, workers):
    async def work():
        async with aio.Tasks(nodes_of(shared), timeout=60) as tasks:
            run = tasks.run("aio")
            await run.submit(shell("echo 1"), shell("echo 2"), last=True)
            assert (await run.wait()).passed
            assert [result.output async for result in run.results()] == [b"1\n", b"2\n"]
            run = tasks.run("aio-2")
            await run.submit(shell("true"))
            with pytest.raises(quorate.TimedOut):
                await run.wait(timeout=0.1)
            assert await run.cancel_all(reason="enough") in (0, 1)
            assert (await run.wait()).outcome == "cancelled"
            assert len(await tasks.workers()) >= 2

    asyncio.run(work())
    assert workers


def test_waiting_for_a_run_can_outlast_the_request_timeout(shared):
    run_cli(shared, "runs", "submit", "long", "--pool", "none", input="make check\n")
    waiting = [
        subprocess.Popen(
            [
                BINARY,
                "runs",
                verb,
                "long",
                "--pool",
                "none",
                "--timeout",
                "5s",
                "--node",
                ",".join(nodes_of(shared)),
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        for verb in ("wait", "follow")
    ]
    with pytest.raises(subprocess.TimeoutExpired):
        waiting[0].wait(8)
    assert waiting[1].poll() is None
    assert run_cli(shared, "runs", "cancel", "long", "--pool", "none").returncode == 0
    for process in waiting:
        out, error = process.communicate(timeout=60)
        assert process.returncode == 1 and out.endswith("cancelled: 1 cancelled\n"), (out, error)


def test_the_command_line_works_as_its_help_says(shared):
    commands = "make check\n\n# a comment\nmake lint\n"
    submitted = run_cli(
        shared, "runs", "submit", "cli", "--retries", "2", "--pool", "none", input=commands
    )
    assert submitted.stdout == "submitted 2\n", submitted
    shown = run_cli(shared, "runs", "info", "cli", "--pool", "none").stdout
    assert shown == "cli: sealed\n2 tasks: 2 waiting\n2 tasks wait: the pool none has no worker\n"
    assert run_cli(shared, "runs", "list", "cli").stdout.split()[7:13] == [
        "cli",
        "none",
        "sealed",
        "2",
        "2",
        "0",
    ]
    assert (
        "waiting    make lint" in run_cli(shared, "runs", "results", "cli", "--pool", "none").stdout
    )
    assert run_cli(shared, "runs", "audit", "cli", "--pool", "none").returncode == 1
    assert run_cli(shared, "runs", "cancel", "cli", "2", "--pool", "none").stdout == "cancelled 1\n"
    assert (
        run_cli(shared, "runs", "cancel", "cli", "--pool", "none", "--reason", "late").stdout
        == "cancelled 1\n"
    )
    waited = run_cli(shared, "runs", "wait", "cli", "--pool", "none")
    assert (waited.returncode, waited.stdout) == (1, "cancelled: 2 cancelled\n")
    followed = run_cli(shared, "runs", "follow", "cli", "--pool", "none")
    assert followed.returncode == 1 and followed.stdout.count("cancelled  make") == 2, followed
    assert run_cli(shared, "runs", "audit", "cli", "--pool", "none").stdout.endswith("audit ok\n")
    again = run_cli(shared, "runs", "retry", "cli", "2", "--pool", "none").stdout.strip()
    assert run_cli(shared, "runs", "delete", "cli", "--pool", "none").stdout == "removed\n"
    assert run_cli(shared, "runs", "results", again, "--pool", "none").stdout.split() == (
        "1 waiting make lint the pool none has no worker".split()
    )
    assert run_cli(shared, "runs", "info", "cli", "--pool", "none").returncode == 1


def test_a_task_event_stream_resumes_at_any_node_without_gaps_or_duplicates(shared):
    """A client that reconnects to the server-sent events sees each completion once."""
    clients = [node.client(30) for node in shared.running()]
    clients[0].call("PUT", "/v1/workers/sse", json.dumps({"cpu": 9, "pool": "sse"}))
    clients[0].post(
        "/v1/runs/sse/tasks",
        {"pool": "sse", "tasks": [{"name": str(number)} for number in range(5)], "last": True},
    )
    taken = (
        clients[1]
        .post("/v1/workers/sse/take", {"pool": "sse", "number": 1, "limit": 5, "wait": "5s"})
        .json()["tasks"]
    )
    assert [lease["name"] for lease in taken] == list("01234")
    seen, last = [], "0"
    for number, lease in enumerate(taken):
        client = clients[number % 3]
        assert client.post(
            "/v1/attempts/report",
            {"pool": "sse", "results": [{"attempt": lease["attempt"], "verdict": "passed"}]},
        ).json() == {"fates": ["counted"]}
        with subprocess.Popen(
            [
                "curl",
                "-sN",
                "-H",
                "Accept: text/event-stream",
                "-H",
                f"Last-Event-ID: {last}",
                f"http://127.0.0.1:{client.port}/v1/runs/sse/follow?pool=sse&only_ends=true",
            ],
            stdout=subprocess.PIPE,
            text=True,
        ) as stream:
            for line in stream.stdout:
                if line.startswith("id: "):
                    last = line[4:].strip()
                if line.startswith("data: ") and "task" in line:
                    seen.append(json.loads(line[6:])["name"])
                    break
            stream.kill()
    assert seen == list("01234")
    end = clients[2].get("/v1/runs/sse/follow?pool=sse&after=" + last).body.decode().splitlines()
    assert json.loads(end[-1])["outcome"] == "passed"
    for client in clients:
        client.close()


def test_an_invalid_request_is_refused_and_changes_nothing(shared):
    client = shared.running()[0].client(30)
    good = {"name": "a"}
    for tasks, said in (
        ([5], "must be an object"),
        ([{}], "name"),
        ([{"name": ""}], "name"),
        ([good, {**good, "after": ["x"]}], "each of 'after' must be a whole"),
        ([good, {**good, "after": [-1]}], "each of 'after' must be a whole"),
        ([good, {**good, "after": [2]}], "must come before it"),
        ([good, {**good, "slots": [{"name": "gpu", "count": 0}]}], "count"),
        ([{**good, "cpus": 2}], "unknown field 'cpus'"),
    ):
        answer = client.post("/v1/runs/wrong/tasks", {"tasks": tasks})
        assert answer.status == 400 and said in answer.json()["error"]["message"], answer
    assert client.get("/v1/runs/wrong").status == 404
    for path, body in (
        ("attempts/report", {"results": [{"attempt": "1-2", "verdict": "passed"}]}),
        ("attempts/report", {"results": [{"attempt": "1-2-3", "verdict": "none"}]}),
        ("workers/w/take", {"limit": 5_000}),
        ("runs/r/cancel", {"tasks": [0]}),
    ):
        assert client.post("/v1/" + path, body).status == 400, path
    client.close()


def test_the_coordinator_routes_store_workers_and_refuse_invalid_requests(shared):
    client = shared.running()[0].client(30)
    worker = {
        "worker_id": "worker-1",
        "host": "h",
        "port": 9001,
        "capabilities": ["cuda"],
        "status": "idle",
    }
    assert client.post("/api/workers/register", worker).json()["worker_id"] == "worker-1"
    task = {
        "task_id": "task-1",
        "type": "benchmark",
        "priority": 1,
        "worker_requirements": {"capabilities": ["cuda"]},
    }
    for _ in range(2):
        assert client.post("/api/tasks/submit", task).ok
    status = {"worker_id": "worker-1", "status": "running", "cpu_usage": 80.5}
    assert client.post("/api/workers/status", status).ok
    assert client.post("/api/workers/status", {**status, "worker_id": "nobody"}).status == 404
    tasks = client.get("/api/tasks").json()["tasks"]
    assert [(each["task_id"], each["status"]) for each in tasks] == [("task-1", "pending")]
    for path, body in (
        ("workers/register", {**worker, "capabilities": {"hardware": True}}),
        ("workers/register", {**worker, "capabilities": [1]}),
        ("workers/status", {**status, "status": 1}),
        ("workers/status", {**status, "capabilities": []}),
        ("workers/status", {**status, "status": "big", "log": "x" * 4075}),
        ("tasks/submit", {**task, "type": "another"}),
        ("tasks/submit", {"task_id": "2", "worker_requirements": {"memory": 8}}),
    ):
        assert client.post("/api/" + path, body).status in (400, 409, 413), body
    (shown,) = [
        each for each in client.get("/v1/workers").json()["workers"] if each["name"] == "worker-1"
    ]
    assert (shown["status"], shown["labels"], shown["attributes"]) == (
        "running",
        ["cuda"],
        {"host": "h", "port": "9001", "cpu_usage": "80.5"},
    )
    listed = subprocess.check_output([BINARY, "workers", "list", "--node", nodes_of(shared)[1]])
    assert b"worker-1 default idle running cuda" in b" ".join(listed.split())
    assert client.call("DELETE", "/v1/workers/worker-1").ok
    client.close()


def test_the_coordinator_routes_survive_closed_runs_and_a_crash(directory):
    def submit(name):
        assert client.post("/api/tasks/submit", {"task_id": name}).ok

    def listed(query=""):
        return [each["task_id"] for each in client.get("/api/tasks" + query).json()["tasks"]]

    with Cluster(directory, count=1, settings=STEADY) as single:
        node = single.start().nodes[1]
        client = node.client(30)
        assert listed() == [] and client.get("/api/tasks/a").status == 404
        for name in ("a", "b/1", "c"):
            submit(name)
        assert client.post("/v1/runs/tasks/cancel", {"tasks": [3]}).ok
        assert listed("?after=1&limit=1") == ["b/1"] and listed("?status=cancelled") == ["c"]
        assert client.call("PUT", "/v1/runs/tasks-closed-1").status == 400
        for path, body, name in (("cancel", {}, "a"), ("tasks", {"last": True}, "d")):
            assert client.post("/v1/runs/tasks/" + path, body).ok
            submit(name)
            assert listed() == [name]
        assert client.post("/api/workers/register", {"worker_id": "w"}).ok
        assert client.post("/api/workers/status", {"worker_id": "w", "status": "offline"}).ok
        client.close()
        node.kill()
        client = single.start().nodes[1].client(30)
        assert client.get("/v1/workers").json()["workers"][0]["status"] == "offline"
        tasks = [client.get("/api/tasks/" + name).json() for name in ("a", "b/1", "d")]
        assert [each["status"] for each in tasks] == ["pending", "cancelled", "pending"]
        assert client.post("/api/tasks/a/cancel").ok  # its run was closed meanwhile
        assert [client.get("/api/tasks/" + name).json()["status"] for name in "ad"] == [
            "cancelled",
            "pending",
        ]
        client.close()


# ---- each task completes exactly once ------------------------------------------------------------


def test_killed_leaders_and_workers_lose_no_task(cluster, directory, rounds):
    """Each task has exactly one result, from its valid attempt, whichever process is killed."""
    count = 50 * rounds(3)
    group = int(
        cluster.running()[0]
        .client(10)
        .insist("PUT", "/v1/runs/load", "{}")
        .headers["Quorate-Group"]
    )
    ends, failures = [], []

    def follow():
        try:
            with tasks_of(cluster, timeout=120) as tasks:
                ends.extend(tasks.run("load").follow())
        except quorate.Error as error:
            failures.append(error)

    follower = threading.Thread(target=follow)
    follower.start()
    with Fleet(cluster, directory, 3) as fleet, tasks_of(cluster, timeout=120) as tasks:
        run = tasks.run("load")
        for number in range(count):
            run.submit(shell(f"sleep 0.1; echo {number}"), last=number == count - 1)
            if number % 50 == 20:
                worker = fleet.workers[number // 50 % 3]
                worker.kill()
                worker.start()
            if number % 50 == 40:
                victim = cluster.leader(group)
                victim.kill()
                victim.start()
        assert run.wait(timeout=180).outcome == "passed"
        follower.join(60)
        assert not failures and not follower.is_alive(), failures
        assert sorted(result.number for result in ends) == list(range(1, count + 1))
        assert [int(result.output) for result in run.results()] == list(range(count))
    audit = run_cli(cluster, "runs", "audit", "load")
    assert audit.returncode == 0 and f"{count} submitted, {count} counted once" in audit.stdout


def test_the_task_of_a_paused_worker_does_not_count_twice(cluster, directory):
    calls, ends = pathlib.Path(directory, "calls"), pathlib.Path(directory, "ends")
    with Fleet(cluster, directory, 1) as fleet, tasks_of(cluster) as tasks:
        run, first = tasks.run("slept"), fleet.workers[0].process
        run.submit(shell(f"echo 7 >>{calls}; until test -e {ends}; do sleep 0.02; done"), last=True)
        cluster.wait(lambda: "" if calls.exists() else "nobody has begun")
        first.send_signal(signal.SIGSTOP)
        os.waitpid(first.pid, os.WUNTRACED)  # its threads do not stop at once
        ends.touch()
        fleet.workers.append(Worker(cluster, fleet.directory / "workers", "second").start())
        assert run.wait(timeout=60).outcome == "passed"
        first.send_signal(signal.SIGCONT)
        cluster.wait(lambda: "" if run.info().counts.superseded == 1 else "its result did not come")
        (result,) = run.results()
        assert (result.worker, result.attempts) == ("second", 2)
        assert calls.read_text().split() == ["7", "7"]
    assert "1 late result not counted" in run_cli(cluster, "runs", "audit", "slept").stdout


def test_a_cluster_that_is_killed_whole_keeps_its_runs(cluster):
    with tasks_of(cluster) as tasks:
        run = tasks.run("kept", priority=7)
        run.submit(*[shell("true")] * 3000, last=True)
        for node in list(cluster.running()):
            node.kill()
        for node in cluster.nodes.values():
            node.start()
        cluster.wait_healthy()
        info = run.info()
        assert (info.tasks, info.counts.waiting, info.priority) == (3000, 3000, 7)
        assert len(list(run.results("running"))) == 0 and len(list(run.results())) == 3000
        assert run.cancel_all() == 3000
        assert run.wait(timeout=60).counts.cancelled == 3000
