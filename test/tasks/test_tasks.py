# SPDX-License-Identifier: Apache-2.0
"""Black-box tests of task runs, with failures of worker processes, nodes and connections."""
import json
import multiprocessing
import os
import pathlib
import signal
import subprocess
import sys
import threading

import pytest

from cluster import BINARY, STEADY, Cluster
from locking import PACKAGE, nodes_of, quorate
from proxy import Proxy

from quorate import aio  # locking.py sets sys.path  # isort: skip

# A worker process. Each function call appends a line to the file `calls`.
WORKER = r"""
import pathlib, signal, sys, time
sys.path.insert(0, sys.argv[1])
import quorate

def note(text):
    with open(sys.argv[3], "a") as calls:
        calls.write(text + "\n")

@quorate.task
def double(number, pause=0.0):
    note(str(number))
    time.sleep(pause)
    return 2 * number

@quorate.task
def double_after(number, path):
    note(str(number))
    while not pathlib.Path(path).exists():
        time.sleep(0.02)
    return 2 * number

@quorate.task
def fail(times, path):
    '''Fails so many times.'''
    note(path)
    if pathlib.Path(sys.argv[3]).read_text().split().count(path) <= times:
        raise RuntimeError("not yet")

@quorate.task
def leave():
    sys.exit("enough")

@quorate.task
def misname():
    raise OSError("no file caf\udce9")

worker = quorate.TaskWorker([double, double_after, fail, leave, misname], sys.argv[2], cpu=4,
                            lease=2, timeout=60,
                            **({"name": sys.argv[4]} if len(sys.argv) > 4 else {}))
signal.signal(signal.SIGTERM, lambda *_: worker.stop())
worker.run()
"""


@quorate.task
def double(number, pause=0.0):
    raise NotImplementedError("the workers have it")


@quorate.task
def double_after(number, path):
    raise NotImplementedError("the workers have it")


@quorate.task(retries=3)
def fail(times, path):
    raise NotImplementedError("the workers have it")


@quorate.task
def leave():
    raise NotImplementedError("the workers have it")


@quorate.task
def misname():
    raise NotImplementedError("the workers have it")


def handles_sigterm(process):
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    caught = int(status.partition("SigCgt:")[2].split()[0], 16)
    return bool(caught >> (signal.SIGTERM - 1) & 1)


class Workers:
    """A set of worker processes. replace() restarts those that were killed."""

    def __init__(self, cluster, directory, count):
        self.calls = pathlib.Path(directory) / "calls"
        self.calls.touch()
        self._script = pathlib.Path(directory) / "worker.py"
        self._script.write_text(WORKER)
        self._cluster, self._nodes = cluster, ",".join(nodes_of(cluster))
        self.processes = [self.start() for _ in range(count)]

    def start(self, *name):
        return subprocess.Popen(["setpriv", "--pdeathsig", "KILL", sys.executable, self._script,
                                 PACKAGE, self._nodes, self.calls, *name])

    def kill(self, at=0):
        self.processes[at].kill()
        self.processes[at].wait()

    def replace(self, at=0):
        self.kill(at)
        self.processes[at] = self.start()

    def stop(self):
        for process in self.processes:
            self._cluster.wait(lambda at=process: "" if handles_sigterm(at) else "it starts yet")
            process.terminate()
        return [process.wait(60) for process in self.processes]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One cluster, shared by the tests that inject no failures. Each test uses its own names."""
    with Cluster(tmp_path_factory.mktemp("tasks") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


@pytest.fixture(scope="module")
def workers(shared, tmp_path_factory):
    made = Workers(shared, tmp_path_factory.mktemp("workers"), 2)
    with tasks_of(shared) as tasks:
        shared.wait(lambda: "" if len(tasks.workers()) >= 2 else "a worker has not registered")
    yield made
    assert made.stop() == [0, 0]


def tasks_of(cluster, **options):
    return quorate.Tasks(nodes_of(cluster), **{"timeout": 60, **options})


def run_cli(cluster, *words, **options):
    command = [BINARY, *words, "--node", ",".join(nodes_of(cluster))]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, **options)


def test_a_function_may_fail_in_any_way(shared, workers):
    """A failure affects only its own task, not the worker or the results of other tasks."""
    with tasks_of(shared) as tasks:
        run = tasks.run("ways-to-fail")
        run.submit(*[leave.of()] * 10, misname.of(), double.of(21), last=True)
        assert run.wait(60).outcome == "failed"
        *left, misnamed, passed = run.results()
        assert {result.message for result in left} == {"SystemExit: enough"}
        assert misnamed.message == r"OSError: no file caf\udce9"
        assert passed.value == 42


def test_functions_run_on_workers(shared, workers):
    with tasks_of(shared) as tasks:
        assert tasks.map("map", [double.of(number) for number in range(2500)]) == [
            2 * number for number in range(2500)]
        run = tasks.run("flaky", suite="s")
        assert run.submit(fail.of(2, "x"), fail.of(9, "y")) == [1, 2]
        assert run.submit(double.of(1, pause=0.2), last=True) == [3]
        ends = {result.place: result for result in run.follow()}
        assert (ends[1].verdict, ends[1].tries, ends[1].flaky) == ("passed", 3, True)
        assert (ends[2].verdict, ends[2].tries) == ("failed", 4)
        assert ends[2].message == "RuntimeError: not yet" and ends[3].seconds >= 0.2
        end = run.wait()
        assert (end.outcome, end.counts["flaky"], end.counts["failed"]) == ("failed", 1, 1)
        failed, = run.results("failed")
        assert ends[3].value == 2
        with pytest.raises(RuntimeError, match="not yet"):
            failed.value  # pylint: disable=pointless-statement
        assert b"Traceback" in failed.output
        run.drop()
        with pytest.raises(quorate.NotFound):
            run.info()
        assert workers.calls.read_text().split().count("y") == 4


def test_asyncio(shared, workers):
    import asyncio

    async def work():
        async with aio.Tasks(nodes_of(shared), timeout=60) as tasks:
            assert await tasks.map("aio", [double.of(1), double.of(2)]) == [2, 4]
            run = tasks.run("aio-2")
            await run.submit(double.of(3))
            with pytest.raises(quorate.TimedOut):
                await run.wait(timeout=0.1)
            assert await run.cancel(reason="enough") in (0, 1)
            assert (await run.wait()).outcome == "cancelled"
            assert len(await tasks.workers()) >= 2

    asyncio.run(work())
    assert workers


def test_commands_wait_for_a_run_longer_than_the_limit_of_a_request(shared):
    run_cli(shared, "runs", "submit", "long", "--pool", "none", input="make check\n")
    waiting = [subprocess.Popen([BINARY, "runs", verb, "long", "--pool", "none", "--timeout", "5s",
                                 "--node", ",".join(nodes_of(shared))],
                                stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
               for verb in ("wait", "follow")]
    with pytest.raises(subprocess.TimeoutExpired):
        waiting[0].wait(8)
    assert waiting[1].poll() is None
    assert run_cli(shared, "runs", "cancel", "long", "--pool", "none").returncode == 0
    for process in waiting:
        out, error = process.communicate(timeout=60)
        assert process.returncode == 1 and out.endswith("cancelled: 1 cancelled\n"), (out, error)


def test_the_command_line_works_as_its_help_says(shared):
    commands = "make check\n\n# a comment\nmake lint\n"
    submitted = run_cli(shared, "runs", "submit", "cli", "--retries", "2", "--pool", "none",
                        input=commands)
    assert submitted.stdout == "submitted 2\n", submitted
    shown = run_cli(shared, "runs", "show", "cli", "--pool", "none").stdout
    assert shown == "cli: sealed\n2 tasks: 2 waiting\n2 tasks wait: the pool none has no worker\n"
    assert run_cli(shared, "runs", "ls", "cli").stdout.split()[7:13] == [
        "cli", "none", "sealed", "2", "2", "0"]
    assert "waiting    make lint" in run_cli(shared, "runs", "results", "cli", "--pool",
                                             "none").stdout
    assert run_cli(shared, "runs", "audit", "cli", "--pool", "none").returncode == 1
    assert run_cli(shared, "runs", "cancel", "cli", "2", "--pool", "none").stdout == "cancelled 1\n"
    assert run_cli(shared, "runs", "cancel", "cli", "--pool", "none", "--reason",
                   "late").stdout == "cancelled 1\n"
    waited = run_cli(shared, "runs", "wait", "cli", "--pool", "none")
    assert (waited.returncode, waited.stdout) == (1, "cancelled: 2 cancelled\n")
    followed = run_cli(shared, "runs", "follow", "cli", "--pool", "none")
    assert followed.returncode == 1 and followed.stdout.count("cancelled  make") == 2, followed
    assert run_cli(shared, "runs", "audit", "cli", "--pool", "none").stdout.endswith("audit ok\n")
    again = run_cli(shared, "runs", "retry", "cli", "2", "--pool", "none").stdout.strip()
    assert run_cli(shared, "runs", "rm", "cli", "--pool", "none").stdout == "removed\n"
    assert run_cli(shared, "runs", "results", again, "--pool", "none").stdout.split() == (
        "1 waiting make lint the pool none has no worker".split())
    assert run_cli(shared, "runs", "show", "cli", "--pool", "none").returncode == 1


def test_events_resume_at_any_node(shared):
    """A client that reconnects to the server-sent events sees each completion once."""
    clients = [node.client(30) for node in shared.running()]
    clients[0].call("PUT", "/v1/workers/sse", json.dumps({"cpu": 9, "pool": "sse"}))
    clients[0].post("/v1/runs/sse/tasks", {
        "pool": "sse", "tasks": [{"name": str(number)} for number in range(5)], "last": True})
    taken = clients[1].post("/v1/workers/sse/take",
                            {"pool": "sse", "number": 1, "limit": 5, "wait": "5s"}).json()["tasks"]
    assert [lease["name"] for lease in taken] == list("01234")
    seen, last = [], "0"
    for number, lease in enumerate(taken):
        client = clients[number % 3]
        assert client.post("/v1/attempts/report", {"pool": "sse", "results": [
            {"attempt": lease["attempt"], "verdict": "passed"}]}).json() == {"fates": ["counted"]}
        with subprocess.Popen(
                ["curl", "-sN", "-H", "Accept: text/event-stream", "-H", f"Last-Event-ID: {last}",
                 f"http://127.0.0.1:{client.port}/v1/runs/sse/follow?pool=sse&only_ends=true"],
                stdout=subprocess.PIPE, text=True) as stream:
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


def test_what_is_wrong_is_said_and_changes_nothing(shared):
    client = shared.running()[0].client(30)
    good = {"name": "a"}
    for tasks, said in (([5], "must be an object"), ([{}], "name"), ([{"name": ""}], "name"),
                        ([good, {**good, "after": ["x"]}], "each of 'after' must be a whole"),
                        ([good, {**good, "after": [-1]}], "each of 'after' must be a whole"),
                        ([good, {**good, "after": [2]}], "must come before it"),
                        ([good, {**good, "slots": [{"name": "gpu", "count": 0}]}], "count"),
                        ([{**good, "cpus": 2}], "unknown field 'cpus'")):
        answer = client.post("/v1/runs/wrong/tasks", {"tasks": tasks})
        assert answer.status == 400 and said in answer.json()["error"]["message"], answer
    assert client.get("/v1/runs/wrong").status == 404
    for path, body in (("attempts/report", {"results": [{"attempt": "1-2", "verdict": "passed"}]}),
                       ("attempts/report", {"results": [{"attempt": "1-2-3", "verdict": "none"}]}),
                       ("workers/w/take", {"limit": 5_000}), ("runs/r/cancel", {"tasks": [0]})):
        assert client.post("/v1/" + path, body).status == 400, path
    client.close()


def test_the_paths_of_older_coordinators(shared):
    client = shared.running()[0].client(30)
    worker = {"worker_id": "worker-1", "host": "h", "port": 9001, "capabilities": ["cuda"],
              "status": "idle"}
    assert client.post("/api/workers/register", worker).json() == {"id": "worker-1",
                                                                   "success": True}
    task = {"task_id": "task-1", "type": "benchmark", "priority": 1,
            "worker_requirements": {"capabilities": ["cuda"]}}
    for _ in range(2):
        assert client.post("/api/tasks/submit", task).ok
    status = {"worker_id": "worker-1", "status": "running", "cpu_usage": 80.5}
    assert client.post("/api/workers/status", status).ok
    assert client.post("/api/workers/status", {**status, "worker_id": "nobody"}).status == 404
    tasks = client.get("/api/tasks").json()["tasks"]
    assert [(each["name"], each["state"]) for each in tasks] == [("task-1", "waiting")]
    assert client.call("DELETE", "/v1/workers/worker-1").ok
    client.close()


# ---- each task completes exactly once ------------------------------------------------------------

def test_killed_leaders_and_workers_lose_no_task(cluster, directory, rounds):
    """Each task has exactly one result, from its valid attempt, whichever process is killed."""
    workers, count = Workers(cluster, directory, 3), 50 * rounds(3)
    group = int(cluster.running()[0].client(10).insist(
        "PUT", "/v1/runs/load", "{}").headers["Quorate-Group"])
    ends, failures = [], []

    def follow():
        try:
            with tasks_of(cluster, timeout=120) as tasks:
                ends.extend(tasks.run("load").follow())
        except quorate.Error as error:
            failures.append(error)

    follower = threading.Thread(target=follow)
    follower.start()
    with tasks_of(cluster, timeout=120) as tasks:
        run = tasks.run("load")
        for number in range(count):
            run.submit(double.of(number, pause=0.1), last=number == count - 1)
            if number % 50 == 20:
                workers.replace(number // 50 % 3)
            if number % 50 == 40:
                victim = cluster.leader(group)
                victim.kill()
                victim.start()
        assert run.wait(timeout=180).outcome == "passed"
        follower.join(60)
        assert not failures and not follower.is_alive(), failures
        assert sorted(result.place for result in ends) == list(range(1, count + 1))
        assert [result.value for result in run.results()] == [2 * n for n in range(count)]
    audit = run_cli(cluster, "runs", "audit", "load")
    assert audit.returncode == 0 and f"{count} submitted, {count} counted once" in audit.stdout
    assert workers.stop() == [0, 0, 0]


def test_a_worker_that_slept_does_not_count_twice(cluster, directory):
    workers, ends = Workers(cluster, directory, 1), pathlib.Path(directory) / "ends"
    with tasks_of(cluster) as tasks:
        run = tasks.run("slept")
        run.submit(double_after.of(7, str(ends)), last=True)
        cluster.wait(lambda: "" if workers.calls.read_text() else "nobody has begun")
        os.kill(workers.processes[0].pid, signal.SIGSTOP)
        os.waitpid(workers.processes[0].pid, os.WUNTRACED)  # its threads do not stop at once
        ends.touch()
        workers.processes.append(workers.start())
        assert run.wait(timeout=60).outcome == "passed"
        os.kill(workers.processes[0].pid, signal.SIGCONT)
        cluster.wait(lambda: "" if run.info()["superseded"] == 1 else "its result did not come")
        result, = run.results()
        assert (result.value, result.tries) == (14, 2)
        assert workers.calls.read_text().split() == ["7", "7"]
    assert "1 late results were not counted" in run_cli(cluster, "runs", "audit", "slept").stdout
    assert workers.stop() == [0, 0]


@pytest.mark.parametrize("trouble", ["away", "refused"])
def test_a_worker_ends_although_nobody_takes_its_last_result(shared, trouble):
    began, goes_on = multiprocessing.Event(), multiprocessing.Event()

    @quorate.task(name=f"last-{trouble}")
    def work():
        began.set()
        goes_on.wait()

    with Proxy(shared.nodes[1]) as proxy, tasks_of(shared) as tasks:
        tasks.run(f"last-{trouble}").submit(work.of(), last=True)
        worker = quorate.TaskWorker([work], proxy.address, cpu=1, lease=2, timeout=60)
        running = threading.Thread(target=worker.run, daemon=True)
        running.start()
        assert began.wait(60)
        proxy.works = False
        if trouble == "away":
            proxy.close()
        worker.stop()
        goes_on.set()
        running.join(20)
        assert not running.is_alive()


class LostTasks(Proxy):
    """Drops the responses that contain tasks, once `loses` is set."""

    def __init__(self, node):
        super().__init__(node)
        self.loses, self.lost = threading.Event(), threading.Event()

    def pass_on(self, client, body, headers):
        response = self.send(client, body, headers).getresponse()
        answer = response.read()
        if self.loses.is_set() and json.loads(answer or "{}").get("tasks"):
            self.lost.set()
            client.rfile.read()  # until the worker disconnects
        else:
            client.answer(response.status, answer)


def test_a_task_that_comes_while_its_worker_stops_is_done_by_another(shared):
    began, goes_on = multiprocessing.Event(), multiprocessing.Event()

    @quorate.task(name="stopped-long")
    def long():
        began.set()
        goes_on.wait()

    @quorate.task(name="stopped-short")
    def short():
        pass

    with LostTasks(shared.nodes[1]) as proxy, tasks_of(shared) as tasks:
        first = quorate.TaskWorker([long, short], proxy.address, cpu=2, timeout=60, name="first")
        second = quorate.TaskWorker([short], nodes_of(shared)[0], cpu=1, timeout=60, name="second")
        running = [threading.Thread(target=one.run, daemon=True) for one in (first, second)]
        running[0].start()
        kept, run = tasks.run("stopped-long"), tasks.run("stopped-short")
        kept.submit(long.of(), last=True)
        assert began.wait(60)
        proxy.loses.set()
        run.submit(short.of(), last=True)
        assert proxy.lost.wait(60)
        first.stop()
        running[1].start()
        try:
            assert run.wait(timeout=30).outcome == "passed", "it waits for the end of the long one"
        finally:
            second.stop()
            goes_on.set()
        assert kept.wait(timeout=60).outcome == "passed"
        for one in running:
            one.join(60)


def test_a_cluster_that_is_killed_whole_keeps_its_runs(cluster):
    with tasks_of(cluster) as tasks:
        run = tasks.run("kept", priority=7)
        run.submit(*(double.of(number) for number in range(3000)), last=True)
        for node in list(cluster.running()):
            node.kill()
        for node in cluster.nodes.values():
            node.start()
        cluster.wait_healthy()
        info = run.info()
        assert (info["tasks"], info["waiting"], info["priority"]) == (3000, 3000, 7)
        assert len(list(run.results("running"))) == 0
        assert run.cancel() == 3000
        assert run.wait(timeout=60).counts["cancelled"] == 3000
