# SPDX-License-Identifier: Apache-2.0
"""`quorate bench` measures a running cluster, checks the work, and leaves nothing behind.

No test here looks at a rate. To see a check fail, a test tampers with the objects of a run.
"""

import contextlib
import json
import os
import pathlib
import re
import signal
import subprocess

import pytest
import redis

from cluster import BINARY, SETTINGS, STEADY, Cluster
from waiting import wait_until

LOADS = ["keys", "locks", "queues", "cache", "tasks", "streams"]
# A light load, and a timeout that outlasts any stall of the host.
LIGHT = ["--rate", "200", "--clients", "6", "--warm-up", "0", "--timeout", "5m"]
SHORT = [*LIGHT, "--duration", "200ms"]
ENDLESS = [*LIGHT, "--duration", "1h"]
HAS_ENGINE = pathlib.Path(BINARY).with_name("quorate-stream").exists()
needs_engine = pytest.mark.skipif(not HAS_ENGINE, reason="quorate-stream is not built")


class Shell:
    """Runs commands against one cluster, with a state directory of its own."""

    def __init__(self, directory, **variables):
        self.variables = {"XDG_STATE_HOME": str(directory), "PATH": os.environ["PATH"], **variables}

    def changed(self, **variables):
        return Shell(self.variables["XDG_STATE_HOME"], **{**self.variables, **variables})

    @contextlib.contextmanager
    def start(self, *words, stdin=subprocess.DEVNULL):
        with subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", BINARY, *map(str, words)],
            env=self.variables,
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *words):
        with self.start(*words) as process:
            output, errors = process.communicate(timeout=600)
        return subprocess.CompletedProcess(words, process.returncode, output, errors)

    def output(self, *words):
        done = self.run(*words)
        assert done.returncode == 0, done
        return done.stdout

    @contextlib.contextmanager
    def measuring(self, *words):
        """Yields the process and the name of its objects, once it has begun to measure."""
        with self.start("bench", *words, "--json") as process:
            seen = ""
            while "\nmeasuring" not in seen:
                line = process.stderr.readline()
                assert line, seen + process.stdout.read()
                seen += line
            yield process, re.findall(r"bench-[0-9a-f]{8}", seen)[-1]

    def stream_worker(self):
        return self.start("stream", "worker")

    def objects(self):
        """Returns the listings that mention a run."""
        kinds = ["keyspace", "cache", "lock", "queue", "runs", "workers", "stream"]
        listings = [self.output(kind, "list") for kind in kinds]
        listings += [
            self.output("kv", "scan", ""),
            self.run("kv", "get", "stream/mark/tables").stdout,
        ]
        return [listing for listing in listings if "bench-" in listing]


def only_load(process):
    [run] = json.loads(process.communicate(timeout=600)[0])["runs"]
    [load] = run["loads"]
    return load


def failed_check(process):
    [text] = [check["text"] for check in only_load(process)["checks"] if not check["passed"]]
    assert process.returncode == 1
    return text


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("bench"), count=1, settings=STEADY) as cluster:
        yield cluster.start().nodes[1]


@pytest.fixture
def shell(node, tmp_path):
    return Shell(tmp_path, QUORATE_NODES=f"127.0.0.1:{node.http}")


@contextlib.contextmanager
def production_cluster(directory, count, subnet):
    """Yields a shell with the root token, and the processes of nodes from `quorate init`. Their
    ports are fixed, so each cluster has its own loopback addresses."""
    hosts = [f"127.{subnet}.{os.getpid() % 256}.{n + 1}" for n in range(count)]
    made, local = directory / "cluster", Shell(directory)
    local.output("init", *hosts, "--dir", made)
    settings = [f"--{re.sub('[._]', '-', key)}={value}" for key, value in SETTINGS.items()]
    with contextlib.ExitStack() as stack:
        nodes = []
        for folder in sorted(made.glob("node-*/")):
            files = ["--config", folder / "quorate.conf", "--data", folder / "data"]
            files += ["--tls-directory", folder, "--access-root-token-file", folder / "root.token"]
            log = stack.enter_context(open(folder / "log", "w"))
            command = ["setpriv", "--pdeathsig", "KILL", BINARY, "server", *files, *settings]
            nodes.append(stack.enter_context(subprocess.Popen(command, stderr=log, env={})))
            stack.callback(nodes[-1].kill)
        root = local.changed(
            QUORATE_NODES=f"{hosts[-1]}:8001",
            QUORATE_TLS_AUTHORITY=str(made / "ca.pem"),
            QUORATE_TOKEN=(made / "root.token").read_text().strip(),
        )

        def is_ready():
            status = json.loads(root.run("cluster", "status", "--json").stdout)
            ready = [node for node in status.get("nodes", []) if node["ready"] and node["resp"]]
            return len(ready) == count and all(group["leader"] for group in status["groups"])

        wait_until(is_ready, 120, 0.1)
        yield root, nodes


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    with production_cluster(tmp_path_factory.mktemp("production"), 1, 98) as (shell, _):
        yield shell


def with_grants(root, name, *grants):
    flags = ["--grant", ",".join(grants), "--deny", "dangerous"]
    return root.changed(QUORATE_TOKEN=root.output("token", "create", name, *flags).strip())


# ---- a run ---------------------------------------------------------------------------------------


@needs_engine
def test_all_loads_run_with_tls_and_leave_only_the_other_data(root, tmp_path):
    root.output("kv", "put", "bench", "mine")
    with root.stream_worker():
        done = root.run("bench", "all", *SHORT, "--json", "--report", tmp_path / "report.html")
    assert done.returncode == 0 and "will slow the cluster's other clients" in done.stderr, done
    results = json.loads(done.stdout)
    [run] = results["runs"]
    assert [load["name"] for load in run["loads"]] == LOADS and run["cluster"]["tls"]
    assert all(load["checks"] and load["operations"] for load in run["loads"])
    assert not any(load["published"]["rows"] for load in run["loads"])  # these loads are lighter
    assert root.objects() == [] and root.output("kv", "get", "bench").strip() == "mine"
    page = (tmp_path / "report.html").read_text()
    assert json.loads(re.search(r'id="results">(.*?)</script>', page)[1]) == results
    assert root.variables["QUORATE_TOKEN"] not in page


def test_a_writer_on_the_prefix_can_measure_keys_and_locks(root):
    flags = ["--password-stdin", "--grant", "writer:mine/", "--deny", "dangerous"]
    with root.start("user", "add", "ada", *flags, stdin=subprocess.PIPE) as process:
        assert process.communicate("a long password", 120) and process.returncode == 0
    writer = root.changed(QUORATE_TOKEN="", QUORATE_USER="ada", QUORATE_PASSWORD="a long password")
    summary = writer.output("bench", "all", *SHORT, "--prefix", "mine/")
    assert set(re.findall(r"^([a-z]+) +[a-z]+ +[\d,]+ ", summary, re.M)) == {"keys", "locks"}
    assert re.findall(r"^Left out (\w+):", summary, re.M) == LOADS[2:]
    assert root.output("kv", "scan", "mine/") == ""
    refused = writer.run("bench", "queues", *SHORT, "--prefix", "mine/")
    assert refused.returncode == 1 and "'quorate help bench' lists the grants" in refused.stderr
    assert "needs the grant admin:queue:mine/" in refused.stderr
    assert "measuring" not in refused.stderr


def test_locks_in_several_domains_need_their_grant_in_all_domains(root):
    words = ["bench", "locks", *SHORT, "--partitions", "all"]
    refused = with_grants(root, "one-domain", "writer:lock:bench-").run(*words)
    assert refused.returncode == 1 and "measuring" not in refused.stderr
    grant = ["--grant", "writer:lock:bench-", "--keyspace", "*"]
    assert "writer:lock:bench- with --keyspace '*'" in refused.stderr
    root.changed(QUORATE_TOKEN=root.output("token", "create", "domains", *grant).strip()).output(
        *words
    )


@pytest.mark.soak
def test_a_reader_is_told_the_grant_of_each_load(root):
    done = with_grants(root, "reader", "reader").run("bench", "all", *SHORT, "--timeout", "30s")
    assert done.returncode == 1 and re.findall(r"^Left out (\w+):", done.stderr, re.M) == LOADS


@pytest.mark.parametrize("load", ["queues", "tasks", pytest.param("streams", marks=needs_engine)])
def test_the_grants_in_the_help_are_sufficient(root, load):
    line = re.search(rf"^  {load} +(\w+:.*)", root.output("help", "bench"), re.M)[1]
    user = with_grants(root, load, *line.split(" and "))
    with root.stream_worker() if load == "streams" else contextlib.nullcontext():
        user.output("bench", load, *SHORT)
    assert root.objects() == []


def test_a_missing_stream_worker_is_reported_before_any_load(shell):
    done = shell.run("bench", "streams", "--pool", "empty")
    assert done.returncode == 1 and "start one with 'quorate stream worker'" in done.stderr


@pytest.mark.parametrize(
    "words, complaint",
    [
        ("locks --size 100", "--size does not apply to locks"),
        ("queues --clients 8 --objects 10", "at least three times --objects"),
        ("tasks --only submit --consistency bounded", "applies only to the step query"),
        ("keys --duration 0s", "--duration must be at least 1ms"),
        ("keys --only query", "--only must be one of: put, get"),
        ("keys --size 64k --objects 100000", "--objects times --size must be at most 256 MiB"),
        ("keys --cluster-sizes 1 --node a:1", "cannot have --node"),
        ("lock", "did you mean locks?"),
    ],
)
def test_a_flag_that_cannot_be_obeyed_is_refused(shell, words, complaint):
    done = shell.run("bench", *words.split())
    assert done.returncode == 2 and complaint in done.stderr and "measuring" not in done.stderr


# ---- the end of a run ----------------------------------------------------------------------------


def test_an_interrupted_run_reports_and_removes_its_objects(shell):
    with shell.measuring("queues", *ENDLESS) as (process, _):
        assert shell.objects() != []
        process.send_signal(signal.SIGINT)
        assert only_load(process)["checks"][0]["passed"]
    assert process.returncode == -signal.SIGINT and shell.objects() == []


def test_a_run_that_is_interrupted_in_the_warm_up_reports_no_rates(shell):
    with shell.start("bench", "all", *ENDLESS, "--warm-up", "1h", "--json") as process:
        assert any(line.startswith("warming up") for line in process.stderr)
        process.send_signal(signal.SIGINT)
        results = json.loads(process.communicate(timeout=600)[0])
    [run] = results["runs"]
    assert results["interruption"] == "The run was interrupted before anything was measured."
    assert [load["operations"] for load in run["loads"]] == [[]]
    assert [load["name"] for load in run["left_out"]] == LOADS[1:]


def test_the_run_after_a_killed_one_offers_to_remove_its_objects(shell):
    with shell.measuring("cache", *ENDLESS, "--objects", "10") as (_, name):
        assert "no run has left" in shell.output("bench", "clean")  # this one is still running
    assert f"The run {name} was killed" in shell.run("bench", "locks", *SHORT).stderr
    assert shell.objects() != []
    keyboard, terminal = os.openpty()
    os.write(keyboard, b"y\n")
    command = ["setsid", "--ctty", "--wait", BINARY, "bench", "locks", *SHORT]
    done = subprocess.run(
        command, env=shell.variables, stdin=terminal, capture_output=True, text=True, check=True
    )
    os.close(keyboard)
    os.close(terminal)
    assert "Remove them? [y/N]" in done.stderr
    assert shell.objects() == []


def test_clean_removes_the_objects_of_a_killed_run(shell):
    with shell.measuring("tasks", *ENDLESS, "--only", "query", "--objects", "10") as (_, name):
        pass
    assert json.loads(shell.output("bench", "clean", "--json")) == {"removed": [name]}
    assert shell.objects() == []


def test_clean_removes_the_locks_of_a_killed_run(shell, node):
    with shell.measuring("locks", *ENDLESS) as (_, name):
        # The clients may hold no lock when they are killed.
        held = {"owner": f"{name}-lock-owner-100", "lease": "1h"}
        assert node.client(120).post(f"/v1/locks/{name}-lock-100/acquire", held).ok
    assert json.loads(shell.output("bench", "clean", "--json")) == {"removed": [name]}
    assert f"{name}-lock-100" not in shell.output("lock", "list")


@pytest.mark.soak
def test_clean_continues_after_a_run_that_it_may_not_remove(root):
    names = []
    for load in ["queues", "keys", "queues"]:
        with root.measuring(load, *ENDLESS, "--objects", "1") as (_, name):
            names.append(name)
    done = with_grants(root, "cleaner", "writer:kv:bench-").run("bench", "clean", "--json")
    root.output("bench", "clean")
    assert done.returncode == 1 and json.loads(done.stdout) == {"removed": [names[1]]}


@pytest.mark.soak
def test_the_files_of_a_killed_temporary_cluster_are_found_and_removed(shell, tmp_path):
    disk = tmp_path / "a disk"
    with shell.start("bench", "locks", *ENDLESS, "--cluster-sizes", "1", "--dir", disk) as process:
        assert any(line.startswith("measuring") for line in process.stderr)
        assert "no run has left" in shell.output("bench", "clean")
    [left] = disk.iterdir()
    assert left.name in shell.run("bench", "locks", *SHORT).stderr
    shell.output("bench", "clean")
    assert list(disk.iterdir()) == []


# ---- the checks ----------------------------------------------------------------------------------


def tamper_until_exit(process, tamper):
    wait_until(lambda: (tamper(), process.poll() is not None)[1], 300)


@pytest.mark.parametrize("load", ["keys", "cache"])
def test_a_stale_value_fails_the_run(shell, node, load):
    words = ["--only", "get"] if load == "keys" else []
    with shell.measuring(load, *ENDLESS, "--objects", "1", *words) as (process, name):
        client = node.client(120)
        path = f"/v1/kv/{name}/0" + (f"?keyspace={name}-cache" if load == "cache" else "")
        old_value = client.get(path).body
        # Nothing overwrites the key in the step get, so it is deleted instead.
        method, body = ("PUT", old_value) if load == "cache" else ("DELETE", None)
        tamper_until_exit(process, lambda: client.call(method, path, body))
        assert failed_check(process) == f"a read of {name}/0 returned a stale or wrong value"


def test_two_holders_of_a_lock_fail_the_run(shell, node):
    """While the clients are paused, the lock is broken and granted to one after the other."""
    flags = ["--clients", "20", "--objects", "1", "--duration", "1h", "--timeout", "5m"]
    with shell.measuring("locks", *flags) as (process, name):
        client = node.client(120)

        def break_lock():
            process.send_signal(signal.SIGSTOP)
            for _ in range(5):
                client.post(f"/v1/locks/{name}-lock-0/break", {})
            process.send_signal(signal.SIGCONT)

        tamper_until_exit(process, break_lock)
        assert failed_check(process) == f"the lock {name}-lock-0 had two conflicting holders"


def test_a_lost_message_fails_the_run(shell, node):
    with shell.measuring("queues", *ENDLESS, "--objects", "1") as (process, name):
        client, queue = node.client(120), f"/v1/queues/{name}-0"
        assert client.put(queue, b'{"paused":true}').ok
        wait_until(lambda: client.get(queue).json()["waiting"] > 0)
        assert client.call("DELETE", f"{queue}/messages").ok
        assert client.put(queue, b'{"paused":false}').ok
        process.send_signal(signal.SIGINT)
        assert re.fullmatch(r"\d+ of \d+ messages were lost", failed_check(process))


def test_a_wrong_count_of_tasks_fails_the_run(shell, node):
    with shell.measuring("tasks", *ENDLESS, "--only", "submit") as (process, name):
        extra = {"pool": name, "tasks": [{"name": "extra"}]}
        client = node.client(120)
        wait_until(lambda: client.get(f"/v1/runs/{name}-0?pool={name}").ok)
        assert client.post(f"/v1/runs/{name}-0/tasks", extra).ok
        process.send_signal(signal.SIGINT)
        counts = re.search(r"has (\d+) tasks, but (\d+) were submitted", failed_check(process))
        assert int(counts[1]) == int(counts[2]) + 1


@needs_engine
@pytest.mark.parametrize(
    "fault, complaint", [("repeat", "record 1 has two results"), ("end", "records were lost")]
)
def test_a_repeated_or_missing_result_fails_the_run(shell, node, fault, complaint):
    with shell.stream_worker(), shell.measuring("streams", *ENDLESS) as (process, name):
        client = redis.Redis(port=node.resp, socket_timeout=120)
        wait_until(lambda: client.xlen(f"{name}-in") > 2)
        if fault == "repeat":
            client.xadd(f"{name}-out", {"number": 1, "doubled": 2})
        else:
            # The job stops, and the marker that follows the last result is forged.
            shell.output("stream", "cancel", name)
            appended = client.xlen(f"{name}-in")
            wait_until(lambda: client.xlen(f"{name}-in") > appended + 10)
            client.xadd(f"{name}-out", {"number": -2, "doubled": -4})
            process.send_signal(signal.SIGINT)
        assert complaint in failed_check(process)


# ---- failures and timing -------------------------------------------------------------------------


@pytest.mark.soak
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "paused"])
@pytest.mark.parametrize("load", LOADS)
def test_a_run_continues_when_a_leader_fails(tmp_path, load, fault):
    steps = {"keys": ["--only", "put"], "tasks": ["--only", "submit"]}.get(load, [])
    if load in LOADS[:4]:
        steps += ["--partitions", "all"]
    with production_cluster(tmp_path, 3, 99) as (root, nodes), contextlib.ExitStack() as stack:
        everywhere = root.variables["QUORATE_NODES"].replace(".3:", ".{}:")
        root = root.changed(QUORATE_NODES=",".join(map(everywhere.format, (1, 2, 3))))
        if load == "streams":
            stack.enter_context(root.stream_worker())
        flags = [*steps, "--rate", "500", "--duration", "8s", "--route", "any"]
        with root.measuring(load, *flags) as (process, _):
            groups = json.loads(root.output("cluster", "status", "--json"))["groups"]
            victim = nodes[groups[1]["leader"] - 1]
            victim.send_signal(fault)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(5)
            victim.send_signal(signal.SIGCONT)
            result = only_load(process)
        assert process.returncode == 0, result["checks"]
        assert result["elections"]
        if fault == signal.SIGSTOP and load != "tasks":  # their pool may have another leader
            assert result["longest_pause_ms"] > 100
        assert result["errors"] + result["unknown_outcomes"] > 0
        assert sum(point["per_second"] for point in result["operations"][0]["timeline"][-10:]) > 0
        assert root.objects() == []


@pytest.mark.soak
@pytest.mark.parametrize(
    "load, fault, listed",
    [("queues", signal.SIGKILL, [1]), ("keys", signal.SIGSTOP, [1, 2, 3])],
    ids=["the-only-one-is-killed", "the-first-one-is-paused"],
)
def test_the_checks_and_the_clean_up_outlive_a_listed_node(tmp_path, load, fault, listed):
    with production_cluster(tmp_path, 3, 99) as (root, nodes):
        address = root.variables["QUORATE_NODES"].replace(".3:", ".{}:")
        user = root.changed(QUORATE_NODES=",".join(map(address.format, listed)))
        flags = ["--rate", "200", "--clients", "8", "--duration", "4s", "--timeout", "3s"]
        with user.measuring(load, *flags) as (process, _):
            nodes[0].send_signal(fault)
            result = only_load(process)
        assert process.returncode == 0 and 1 in result["down_nodes"], result["checks"]
        assert root.objects() == []


@pytest.mark.soak
def test_latency_at_a_fixed_rate_counts_from_when_a_request_was_due(shell, node):
    """Only one request is in flight during the pause, but 200 of 500 become due."""
    flags = ["--only", "put", "--clients", "1", "--rate", "100", "--warm-up", "0"]
    with shell.measuring("keys", *flags) as (process, _):
        node.pause()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(2)
        node.resume()
        result = only_load(process)
    assert result["operations"][0]["latency_ms"]["p90"] > 1000
    assert result["longest_pause_ms"] > 1900


@pytest.mark.soak
def test_a_load_generator_without_cpu_time_is_reported(shell):
    with shell.measuring("keys", "--only", "get", "--duration", "3s") as (process, _):
        # It shares one CPU with a busy loop, at the lowest priority.
        with subprocess.Popen(["sh", "-c", "while :; do :; done"]) as hog:
            for pid in hog.pid, process.pid:
                os.sched_setaffinity(pid, {0})
            os.setpriority(os.PRIO_PROCESS, process.pid, 19)
            try:
                warnings = only_load(process)["warnings"]
            finally:
                hog.kill()
    assert "the load generator was the bottleneck" in warnings[0]


@pytest.mark.soak
def test_temporary_clusters_are_compared_and_removed(tmp_path):
    shell = Shell(tmp_path, QUORATE_NODES="127.0.0.1:1", QUORATE_TOKEN="of-another-cluster")
    disk = tmp_path / "disk"
    summary = shell.output("bench", "all", *SHORT, "--cluster-sizes", "1,3", "--dir", disk)
    assert re.search(r"1 NODE +3 NODES", summary) and len(summary.splitlines()) <= 24
    assert "Left out" not in summary or not HAS_ENGINE
    assert list(disk.iterdir()) == [] and not any(path.is_file() for path in tmp_path.rglob("*"))
