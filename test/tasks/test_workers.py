# SPDX-License-Identifier: Apache-2.0
"""`quorate worker` and `quorate exec`: remote commands behave like local ones."""

import contextlib
import json
import os
import pathlib
import platform
import re
import shutil
import signal
import socket
import subprocess
import time

import pytest

from cluster import BINARY, Cluster
from proxy import Proxy
from waiting import wait_until
from workers import Fleet, processes_with


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster") / "cluster", 1) as made:
        yield made.start()


@pytest.fixture
def fleet(shared, tmp_path):
    with Fleet(shared, tmp_path, 2) as made:
        yield made


def test_a_remote_command_behaves_like_a_local_one(fleet, tmp_path):
    done = fleet.exec(
        "--",
        "sh",
        "-c",
        "echo out $GREETING; echo err >&2; pwd; exit 7",
        cwd=tmp_path,
        GREETING="hello",
    )
    assert done.returncode == 7
    assert done.stdout == f"out hello\n{tmp_path}\n" and done.stderr == "err\n"
    assert fleet.exec("--", "true").returncode == 0
    assert fleet.exec("--", "sh", "-c", "kill -9 $$").returncode == 137


def test_the_name_of_a_run_is_no_part_of_its_secret_key(fleet):
    assert fleet.exec("--", "true").returncode == 0
    names = [run["name"] for run in fleet.get("/v1/runs?prefix=exec-")["runs"]]
    log = b"".join(path.read_bytes() for path in (fleet.cluster.nodes[1].data / "wal").iterdir())
    keys = re.findall(rb'"key":"(\w+)"', log)
    assert names and keys
    assert not any(name.removeprefix("exec-").encode() in key for name in names for key in keys)


def test_each_failure_has_a_message_and_an_exit_code(fleet):
    missing = fleet.exec("--", "no-such-program")
    assert missing.returncode == 127 and "cannot run no-such-program" in missing.stderr
    slow = fleet.exec("--time-limit", "300ms", "--", "sleep", "30")
    assert slow.returncode == 124 and "did not end within 0.3 s" in slow.stderr
    wrong = fleet.exec("--needs", "cpu=many", "--", "true")
    assert wrong.returncode == 125 and "--needs must be" in wrong.stderr
    assert "QUORATE_TOKEN" not in fleet.exec("--", "env", QUORATE_TOKEN="secret").stdout


def test_exec_names_the_directory_that_the_worker_lacks(fleet, tmp_path):
    done = fleet.exec("--dir", tmp_path / "absent", "--", "true")
    assert done.returncode == 127
    assert f"its working directory does not exist: {tmp_path}/absent" in done.stderr


def test_a_remote_command_gets_the_intended_standard_input(fleet):
    def pipe(*words, data=b"a\xff\n"):
        return subprocess.run(
            [BINARY, "exec", *words],
            input=data,
            capture_output=True,
            env=fleet.environment,
            timeout=60,
            check=False,
        )

    assert pipe("--stdin", "--", "cat").stdout == b"a\xff\n"
    most = bytes(range(256)) * 512
    assert pipe("--stdin", "--", "cat", data=most).stdout == most
    refused = pipe("--stdin", "--", "cat", data=most + b"x")
    assert refused.returncode == 125 and b"at most 128 KiB" in refused.stderr
    forgotten = pipe("--", "cat")
    assert forgotten.stdout == b"" and b"use --stdin to forward it" in forgotten.stderr
    loop = f"seq 3 | while read each; do '{BINARY}' exec -- echo $each; done"
    done = subprocess.run(
        ["sh", "-c", loop], capture_output=True, env=fleet.environment, timeout=60, check=True
    )
    assert (done.stdout, done.stderr) == (b"1\n2\n3\n", b"")


def test_a_command_without_a_worker_says_what_is_missing(fleet):
    absent = fleet.exec("--pool", "nobody", "--wait", "4s", "--", "true")
    assert absent.returncode == 125
    assert "the pool nobody has no worker; 'quorate worker' starts one" in absent.stderr
    assert "no worker became available in time" in absent.stderr
    large = fleet.exec("--needs", "cpu=99", "--wait", "4s", "--", "true")
    assert large.returncode == 125 and "with enough free resources" in large.stderr
    assert fleet.exec("--wait", "30s", "--", "sleep", "1").returncode == 0


def test_the_output_comes_while_the_command_runs(fleet, tmp_path):
    seen = tmp_path / "seen"
    script = (
        f"echo first; for _ in $(seq 400); do [ -e {seen} ] && exec echo last; sleep 0.05; "
        "done; echo nobody has seen it"
    )
    running = fleet.start_exec("--", "sh", "-c", script)
    assert running.stdout.readline() == "first\n"
    seen.touch()
    assert running.communicate()[0] == "last\n"
    size = 3_000_000
    done = fleet.exec("--", "head", "-c", size, "/dev/zero")
    assert len(done.stdout) == size, "the whole output comes from the worker"


def test_an_interrupt_ends_the_command(fleet, tmp_path, timed):
    mark = f"{tmp_path}/runs"
    running = fleet.start_exec(
        "--", "sh", "-c", f"echo go; (sleep 1000; : {mark}) & sleep 1001; : {mark}"
    )
    assert running.stdout.readline() == "go\n"
    began = time.monotonic()
    running.send_signal(signal.SIGINT)
    assert running.wait(20) == 130
    assert not timed or time.monotonic() - began < 5
    wait_until(lambda: not processes_with(mark))


class Unheard(Proxy):
    """Forwards submissions, but withholds their responses for a few seconds."""

    begun = None

    def pass_on(self, client, body, headers):
        response = self.send(client, body, headers).getresponse()
        answer = response.read()
        if client.command == "POST" and client.path.endswith("/tasks"):
            self.begun = self.begun or time.monotonic()
            if time.monotonic() < self.begun + 3:
                client.close_connection = True
                return
        client.answer(response.status, answer)


def test_a_command_whose_submission_has_no_response_runs_once(fleet, shared, tmp_path):
    with Unheard(shared.nodes[1]) as proxy:
        done = fleet.exec(
            "--node",
            proxy.address,
            "--timeout",
            "1s",
            "--",
            "sh",
            "-c",
            f"echo once >> {tmp_path}/effects",
        )
        assert done.returncode == 0, done.stderr
        assert (tmp_path / "effects").read_text() == "once\n"
        assert time.monotonic() > proxy.begun + 3


def test_concurrent_remote_commands_each_return_their_output(fleet):
    numbers = "\n".join(map(str, range(40)))
    done = subprocess.run(
        ["xargs", "-P", "8", "-I", "{}", BINARY, "exec", "--", "sh", "-c", "echo {}; exit 0"],
        input=numbers,
        capture_output=True,
        text=True,
        env=fleet.environment,
        timeout=120,
        check=True,
    )
    assert sorted(done.stdout.split(), key=int) == list(map(str, range(40)))


def test_make_runs_its_commands_through_quorate_exec(fleet, tmp_path):
    (tmp_path / "Makefile").write_text(
        "all: a b\n\tcat a b > $@\n"
        f"a b:\n\t{BINARY} exec -- sh -c 'echo $@ by $$QUORATE_WORKER > $@'\n"
        f"bad:\n\t{BINARY} exec -- sh -c 'exit 3'\n"
    )
    done = subprocess.run(
        ["make", "-k", "-j4", "all", "bad"],
        cwd=tmp_path,
        env=fleet.environment,
        text=True,
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 2 and "Error 3" in done.stderr
    assert re.fullmatch("a by w[12]\nb by w[12]\n", (tmp_path / "all").read_text())


@pytest.mark.skipif(not shutil.which("ctest"), reason="there is no ctest")
def test_ctest_runs_its_tests_through_quorate_exec(fleet, tmp_path):
    launcher = f'"{BINARY}" "exec" "--"'
    (tmp_path / "CTestTestfile.cmake").write_text(
        f'add_test(good {launcher} "sh" "-c" "test $MODE = fast && echo fine")\n'
        'set_tests_properties(good PROPERTIES ENVIRONMENT "MODE=fast" '
        'PASS_REGULAR_EXPRESSION "fine")\n'
        f'add_test(bad {launcher} "false")\n'
    )
    done = subprocess.run(
        ["ctest", "-j4"],
        cwd=tmp_path,
        env=fleet.environment,
        text=True,
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert "50% tests passed, 1 tests failed out of 2" in done.stdout, done.stdout


@pytest.fixture(name="nextest")
def nextest_program():
    """Returns the installed cargo-nextest, or a cached download from conda-forge."""
    if installed := shutil.which("cargo-nextest"):
        return installed
    if missing := [tool for tool in ("cargo", "micromamba") if not shutil.which(tool)]:
        pytest.skip(f"not on this machine: cargo-nextest; to fetch it: {', '.join(missing)}")
    fetched = pathlib.Path(__file__).resolve().parents[2] / "build/nextest"
    if not (fetched / "bin/cargo-nextest").exists():
        command = [
            "micromamba",
            "create",
            "-y",
            "-q",
            "-p",
            fetched,
            "--override-channels",
            "-c",
            "conda-forge",
            "cargo-nextest",
        ]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=170, check=False)
        except subprocess.TimeoutExpired:
            pytest.skip("micromamba fetched nothing in time")
        if done.returncode != 0:  # a failed download is not a failure of Quorate
            pytest.skip(f"micromamba could not fetch cargo-nextest: {done.stderr.strip()[-300:]}")
    return fetched / "bin/cargo-nextest"


@pytest.mark.soak
def test_nextest_runs_its_tests_through_quorate_exec(fleet, nextest, tmp_path):
    (tmp_path / "src").mkdir()
    (tmp_path / "Cargo.toml").write_text('[package]\nname = "sample"\nedition = "2021"\n')
    (tmp_path / "src/lib.rs").write_text("""
#[test] fn is_on_a_worker() { assert!(std::env::var("QUORATE_WORKER").is_ok()); }
#[test] fn fails() { assert_eq!(1, 2); }
#[test] #[ignore] fn is_ignored() {}
""")
    runner = f"CARGO_TARGET_{platform.machine().upper()}_UNKNOWN_LINUX_GNU_RUNNER"
    done = subprocess.run(
        [nextest, "nextest", "run", "--no-fail-fast", "--offline"],
        cwd=tmp_path,
        env={**fleet.environment, runner: f"{BINARY} exec --"},
        text=True,
        capture_output=True,
        timeout=300,
        check=False,
    )
    assert "2 tests run: 1 passed, 1 failed, 1 skipped" in done.stderr, done.stderr
    assert "left: 1" in done.stderr and re.search("FAIL .*fails", done.stderr)


def test_workers_run_tasks_submitted_over_plain_http(fleet, tmp_path):
    """Uses the requests that the guide shows with curl."""
    tasks = [
        {"name": "1", "payload": json.dumps({"command": ["sh", "-c", "echo $0", "one"]})},
        {"name": "2", "payload": json.dumps({"command": "pwd && exit 3", "folder": str(tmp_path)})},
        {"name": "3", "payload": "make check"},
    ]
    node = fleet.cluster.nodes[1]
    answer = node.client().post("/v1/runs/any/tasks", {"last": True, "tasks": tasks})
    assert answer.ok, answer
    assert fleet.get("/v1/runs/any/end?wait=20s")["outcome"] == "failed"
    first, second, third = fleet.get("/v1/runs/any/tasks?details=true")["tasks"]
    assert (first["verdict"], first["output"]) == ("passed", "one\n")
    assert (second["verdict"], second["code"]) == ("failed", 3)
    assert second["output"] == f"{tmp_path}\n"
    assert "not a JSON object" in third["message"]


def test_a_cancelled_task_keeps_its_lock_until_its_process_has_ended(fleet, tmp_path):
    held = tmp_path / "held"
    slow = f"trap 'sleep 1; rmdir {held}; exit' INT; mkdir {held}; while :; do sleep 0.1; done"
    tasks = [
        {"name": command, "locks": ["l"], "payload": json.dumps({"command": command})}
        for command in (slow, f"mkdir {held}")
    ]
    client = fleet.cluster.nodes[1].client()
    assert client.post("/v1/runs/locked/tasks", {"last": True, "tasks": tasks}).ok
    wait_until(held.exists)
    assert client.post("/v1/runs/locked/cancel", {"tasks": [1]}).ok
    assert fleet.get("/v1/runs/locked/end?wait=20s")["ended"]
    assert [task["verdict"] for task in fleet.get("/v1/runs/locked/tasks")["tasks"]] == [
        "cancelled",
        "passed",
    ]


def test_resource_requirements_of_tasks_are_respected(shared, tmp_path):
    with Fleet(shared, tmp_path, 1, "--cpu", "4", "--slots", "gpu=1", "--pool", "gpus") as fleet:
        mark = tmp_path / "busy"
        script = f"mkdir {mark} && sleep 0.3 && rmdir {mark}"
        running = [
            fleet.start_exec("--pool", "gpus", "--needs", "gpu=1", "--", "sh", "-c", script)
            for _ in range(4)
        ]
        assert [each.wait(30) for each in running] == [0] * 4, "two of them had the same gpu"


def test_a_worker_that_is_told_to_stop_finishes_its_tasks(shared, tmp_path):
    told, seen = tmp_path / "told", tmp_path / "seen"
    with Fleet(shared, tmp_path, 1, "--cpu", "2", "--lease", "60s") as fleet:
        script = (
            f"echo go; until [ -e {told} ]; do sleep 0.05; done; "
            f"echo done; until [ -e {seen} ]; do sleep 0.05; done"
        )
        running = fleet.start_exec("--", "sh", "-c", script)
        assert running.stdout.readline() == "go\n"
        worker = fleet.workers[0]
        worker.process.send_signal(signal.SIGTERM)
        wait_until(lambda: "finishing 1 running" in worker.log.read_text())
        told.touch()
        assert running.stdout.readline() == "done\n"
        seen.touch()
        assert worker.process.wait(20) == 0 and running.wait(20) == 0
        assert not [
            each
            for each in fleet.get("/v1/workers")["workers"]
            if (each["pool"], each["name"]) == ("default", worker.name)
        ]


def test_a_heartbeat_does_not_register_a_worker_that_has_left(shared, tmp_path):
    class SlowFarewell(Proxy):
        def serve(self, client, body):
            response = self.send(client, body, dict(client.headers)).getresponse()
            time.sleep(1.5 if client.command == "DELETE" else 0)  # longer than a heartbeat interval
            client.answer(response.status, response.read())

    fleet = Fleet(shared, tmp_path, 1, "--pool", "leaving")
    (worker,) = fleet.workers
    with SlowFarewell(shared.nodes[1]) as proxy:
        worker.command[worker.command.index("--node") + 1] = proxy.address
        with fleet:
            assert worker.stop() == 0
            assert not fleet.get("/v1/workers?pool=leaving")["workers"]


def environment_of(pid):
    """Returns the environment of a process, or "" if it has exited."""
    try:
        return pathlib.Path(f"/proc/{pid}/environ").read_text(errors="replace")
    except OSError:
        return ""


def test_a_task_cannot_read_the_token_of_its_worker(shared, tmp_path):
    fleet = Fleet(shared, tmp_path, 1)
    (worker,) = fleet.workers
    secret = os.urandom(8).hex()
    worker.command = [
        "env",
        f"QUORATE_TOKEN={secret}",
        f"QUORATE_PASSWORD={secret}",
        *worker.command,
    ]
    with fleet:
        family = "$$ $PPID $(cat /proc/$PPID/task/*/children)"
        done = fleet.exec(
            "--",
            "sh",
            "-c",
            f"for each in {family}; do "
            "cat /proc/$each/environ /proc/$each/cmdline; done | tr -d '\\0'",
        )
    assert "QUORATE_WORKER=w1" in done.stdout and "--lease" in done.stdout
    assert secret not in done.stdout


def test_idle_connections_to_a_worker_do_not_block_output_delivery(shared, tmp_path):
    with Fleet(shared, tmp_path, 1, "--pool", "idle") as fleet, contextlib.ExitStack() as idle:
        assert fleet.exec("--pool", "idle", "--", "true").returncode == 0
        host, port = fleet.get("/v1/workers?pool=idle")["workers"][0]["address"].split(":")
        for _ in range(100):
            idle.enter_context(socket.create_connection((host, port)))
        done = fleet.exec("--pool", "idle", "--", "seq", "300000")  # too large to store
    assert done.stdout.split() == [str(number) for number in range(1, 300_001)]


def test_a_killed_worker_leaves_no_process_and_its_task_runs_elsewhere(fleet, tmp_path):
    mark = f"{tmp_path}/life"
    # The script starts a process in its own session, so signals to the command's process group miss
    # it. The first command runs until its worker dies.
    script = (
        f"setsid sh -c 'sleep 1000; : {mark}' & echo $QUORATE_WORKER; "
        f"mkdir {tmp_path}/first 2>/dev/null && sleep 1000; echo end"
    )
    running = fleet.start_exec("--", "sh", "-c", script)
    first = running.stdout.readline().strip()
    wait_until(lambda: processes_with(mark))
    next(each for each in fleet.workers if each.name == first).kill()
    wait_until(
        lambda: (
            not any(
                f"QUORATE_WORKER={first}" in environment_of(pid) for pid in processes_with(mark)
            )
        )
    )
    output, errors = running.communicate(timeout=60)
    assert running.returncode == 0
    assert output.endswith("end\n") and first not in output
    assert "the worker was lost; the command runs again on" in errors


def test_the_client_gets_the_output_tail_from_the_cluster_if_the_worker_dies(fleet):
    """The client's output is not read, so most of it is still on the worker when that dies."""
    ended = fleet.ended_tasks()
    running = fleet.start_exec("--", "seq", "3000000")
    assert os.read(running.stdout.fileno(), 2) == b"1\n"
    wait_until(lambda: fleet.ended_tasks() > ended)
    for worker in fleet.workers:
        worker.kill()
    output, errors = running.communicate(timeout=60)
    before, after = re.split(r"\n\[\.\.\. \d+ bytes left out \.\.\.\]\n", output)
    first, last = before.split(), after.split("\n", 1)[1].split()
    assert first[:-1] == [str(n) for n in range(2, len(first) + 1)]
    assert last == [str(n) for n in range(3000001 - len(last), 3000001)] and len(last) > 5000
    assert running.returncode == 0 and "bytes of the output are missing" in errors


def test_a_worker_that_is_told_to_stop_delivers_the_output_first(fleet):
    ended = fleet.ended_tasks()
    running = fleet.start_exec("--", "seq", "3000000")
    assert os.read(running.stdout.fileno(), 2) == b"1\n"
    wait_until(lambda: fleet.ended_tasks() > ended)
    for worker in fleet.workers:
        worker.process.send_signal(signal.SIGTERM)
    read = []  # read slowly but steadily: the worker disconnects a stalled reader

    def have_left():
        read.append(os.read(running.stdout.fileno(), 1 << 16).decode())
        return not fleet.get("/v1/workers")["workers"]

    wait_until(have_left)
    output, errors = running.communicate(timeout=60)
    output = "".join(read) + output
    assert (running.returncode, errors) == (0, "")
    assert output == "".join(f"{number}\n" for number in range(2, 3000001))
    assert [worker.process.wait(20) for worker in fleet.workers] == [0, 0]


def test_output_truncated_on_the_worker_is_fetched_from_the_cluster(shared, tmp_path):
    with Fleet(shared, tmp_path, 1, "--cpu", "1", "--keep-output", "20k") as fleet:
        script = "echo begin; sleep 0.5; seq 5000; seq 5001 9000 >&2; exit 3"
        done = fleet.exec("--", "sh", "-c", script)
        shown = done.stdout + done.stderr
        assert shown.split() == ["begin", *map(str, range(1, 9001))]
        assert done.returncode == 3


def test_a_result_survives_the_death_of_its_worker(shared, tmp_path):
    """The cluster is down when the task ends. The worker is killed, and reports after restart."""
    with Fleet(shared, tmp_path, 1, "--lease", "60s") as fleet:
        count, away = tmp_path / "count", tmp_path / "away"
        running = fleet.start_exec(
            "--",
            "sh",
            "-c",
            f"echo x >> {count}; echo go; until [ -e {away} ]; do sleep 0.05; done; exit 3",
        )
        assert running.stdout.readline() == "go\n"
        node = shared.nodes[1]
        node.pause()
        away.touch()
        journal = fleet.workers[0].directory / fleet.workers[0].name / "journal"
        wait_until(lambda: '"verdict":"failed"' in journal.read_text())
        fleet.workers[0].kill()
        node.resume()
        fleet.workers[0].start()
        assert running.wait(60) == 3
        assert count.read_text() == "x\n", "it ran twice"


def test_work_continues_when_the_only_seed_node_is_down(cluster, tmp_path):
    def status_requests():
        page = given.client(30).get("/metrics").body.decode()
        return int(
            re.search(r'_requests_total{route="[^"]*/cluster/status",status="2xx"} (\d+)', page)[1]
        )

    given, other, _ = cluster.nodes.values()
    gone = tmp_path / "gone"
    fleet = Fleet(cluster, tmp_path, 1)
    command = fleet.workers[0].command
    command[command.index("--node") + 1] = f"127.0.0.1:{given.http}"
    fleet.environment["QUORATE_NODES"] = f"127.0.0.1:{given.http}"
    with fleet:
        seen = status_requests()
        running = fleet.start_exec(
            "--", "sh", "-c", f"echo go; until [ -e {gone} ]; do sleep 0.05; done; echo end"
        )
        assert running.stdout.readline() == "go\n"
        # The worker and the client each ask for the addresses of the other nodes. They repeat that
        # each second until a response has arrived in time.
        wait_until(lambda: status_requests() > seen)
        while (requests := status_requests()) > seen:
            seen = requests
            time.sleep(4)
        given.kill()
        gone.touch()
        fleet.environment["QUORATE_NODES"] = f"127.0.0.1:{other.http}"
        assert fleet.exec("--", "echo", "next").stdout == "next\n"
        output, errors = running.communicate(timeout=30)
        assert (running.returncode, output) == (0, "end\n"), errors
