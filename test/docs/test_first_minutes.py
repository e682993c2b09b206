# SPDX-License-Identifier: Apache-2.0
"""Tests what a new user does first: the command line, curl, and common mistakes."""

import fcntl
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import threading
import time

import pytest

from cluster import BINARY, STEADY, Cluster, GROUPS, free_port


def run(*arguments, stdin=None, within=60):
    return subprocess.run(
        [BINARY, *arguments], input=stdin, capture_output=True, timeout=within, check=False
    )


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One cluster, shared by the tests that inject no failures."""
    with Cluster(tmp_path_factory.mktemp("shared") / "cluster", settings=STEADY) as made:
        yield made.start()


@pytest.fixture
def kv(shared):
    nodes = ",".join(f"127.0.0.1:{n.http}" for n in shared.nodes.values())
    return lambda *words, **more: run("kv", *words, "--node", nodes, **more)


@pytest.fixture
def curl(shared):
    def call(path, *arguments, node=1):
        url = f"http://127.0.0.1:{shared.nodes[node].http}{path}"
        return subprocess.run(
            ["curl", "-s", "--max-time", "30", *arguments, url],
            capture_output=True,
            timeout=60,
            check=True,
        ).stdout

    return call


# ---- the command line ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    "words",
    [
        ["--help"],
        ["help"],
        ["-h"],
        ["help", "--help"],
        ["help", "server"],
        ["server", "--help"],
        ["help", "dev"],
        ["help", "kv"],
        ["kv", "--help"],
        ["help", "cluster"],
        ["kv", "help", "put"],
        ["certs", "node", "--help"],
        ["bench", "keys", "--help"],
    ],
)
def test_help_goes_to_stdout_and_exits_with_0(words):
    done = run(*words)
    assert (done.returncode, done.stderr) == (0, b"")
    assert b"quorate" in done.stdout.lower()
    assert max(len(line) for line in done.stdout.splitlines()) < 200


def test_the_help_first_says_that_quorate_is_compatible_with_redis():
    assert run("help").stdout.startswith(b"Quorate is a Redis-compatible server")


def test_help_names_every_command():
    text = run("--help").stdout.decode()
    for command in ["dev", "server", "kv", "cluster", "version"]:
        assert re.search(rf"^  {command} ", text, re.M)


@pytest.mark.parametrize(
    "words",
    [
        [],
        ["frobnicate"],
        ["kv"],
        ["kv", "frobnicate"],
        ["kv", "get"],
        ["kv", "get", "k", "--frobnicate"],
        ["server", "--frobnicate"],
        ["dev", "--nodes", "many"],
    ],
)
def test_a_usage_error_goes_to_stderr_and_exits_with_2(words):
    done = run(*words)
    assert (done.returncode, done.stdout) == (2, b"")
    assert done.stderr


def test_version_prints_the_release_number():
    assert re.fullmatch(rb"quorate \d+\.\d+\.\d+\S*\n", run("version").stdout)


def test_every_program_prints_the_same_version():
    expected = run("version").stdout.split()[1]
    for program in pathlib.Path(BINARY).parent.glob("quorate*"):
        if program.is_file() and not program.suffix and "test" not in program.name:
            printed = subprocess.check_output([program, "--version"], timeout=60)
            assert printed.split() == [program.name.encode(), expected]


def test_kv_export_names_the_keyspaces_that_it_leaves_out(directory):
    with Cluster(directory, count=1) as made:
        node = "--node", f"127.0.0.1:{made.start().nodes[1].http}"
        assert run("kv", "put", "k", "v", "--keyspace", "db3", *node).returncode == 0
        assert run("kv", "export", "--format", "resp", *node).stderr == b""
        assert run("keyspace", "create", "shop", *node).returncode == 0
        done = run("kv", "export", "--format", "resp", *node)
        assert done.returncode == 0 and b"leaves out the keyspace shop;" in done.stderr
        assert b"shop" not in done.stdout
        assert run("kv", "export", "--keyspace", "shop", *node).stderr == b""


def test_kv_puts_gets_and_deletes_a_key(kv):
    assert kv("put", "greeting", "hello").returncode == 0
    got = kv("get", "greeting")
    assert (got.returncode, got.stdout.rstrip(b"\n")) == (0, b"hello")
    assert kv("delete", "greeting").returncode == 0
    assert kv("get", "greeting").returncode == 1


def test_a_binary_value_round_trips_through_kv_put_and_get(kv):
    value = bytes(range(256)) * 40
    assert kv("put", "bytes", "-", stdin=value).returncode == 0
    assert kv("get", "bytes").stdout == value


@pytest.mark.parametrize(
    "words, advice",
    [
        (["kv", "get", "k", "--tls"], "This port does not use TLS: leave out --tls"),
        (["lock", "a", "--permits", "4", "--", "true"], "--permits must be N/LIMIT, such as 1/4"),
    ],
)
def test_an_error_says_what_to_do(shared, words, advice):
    node = f"127.0.0.1:{shared.nodes[1].http}"
    assert advice in run(*words[:2], "--node", node, *words[2:]).stderr.decode()


def test_using_the_redis_port_for_http_is_reported_at_once(shared):
    done = run("kv", "put", "k", "v", "--node", f"127.0.0.1:{shared.nodes[1].resp}")
    assert done.returncode == 1, "nothing was done"
    assert b"this port is for Redis clients, not for HTTP\nBy default, a node" in done.stderr
    assert b"waiting" not in done.stderr


def test_kv_put_prints_a_hint_when_it_reads_the_value_from_a_terminal(kv, shared):
    terminal, typed = os.openpty()
    os.write(terminal, b"by hand\n\x04")
    done = subprocess.run(
        [BINARY, "kv", "put", "typed", "--node", f"127.0.0.1:{shared.nodes[1].http}"],
        stdin=typed,
        capture_output=True,
        timeout=60,
        check=True,
    )
    os.close(terminal)
    os.close(typed)
    assert b"Ctrl-D to finish" in done.stderr
    assert kv("get", "typed").stdout == b"by hand\n"


def test_queue_info_prints_the_configured_settings(shared):
    node = f"127.0.0.1:{shared.nodes[1].http}"
    assert run("queue", "configure", "shown", "--lease", "5m", "--node", node).returncode == 0
    text = run("queue", "info", "shown", "--node", node).stdout.decode()
    assert re.search(r"^lease +5 min$", text, re.M) and re.search(r"^ttl +none$", text, re.M)


def test_cache_ls_lists_every_keyspace_as_a_cache_region(shared):
    node = "--node", f"127.0.0.1:{shared.nodes[1].http}"
    assert run("keyspace", "create", "plain", *node).returncode == 0
    assert run("cache", "configure", "tuned", "--ttl", "1m", *node).returncode == 0
    lines = run("cache", "list", *node).stdout.decode().splitlines()
    assert [line.split()[:3] for line in lines] == [
        ["REGION", "BACKING", "SETTINGS"],
        ["default", "keyspace", "default"],
        ["plain", "keyspace", "default"],
        ["tuned", "keyspace", "own"],
    ]
    regions = map(json.loads, run("cache", "list", "--json", *node).stdout.splitlines())
    assert [each["region"] for each in regions] == ["default", "plain", "tuned"]
    hint = b"has no cache settings"
    assert hint in run("cache", "info", "plain", *node).stdout
    assert hint not in run("cache", "info", "tuned", *node).stdout


def test_a_response_without_a_custom_format_is_printed_as_a_table(shared):
    node = "--node", f"127.0.0.1:{shared.nodes[1].http}"
    assert run("lock", "open", "ada", *node).returncode == 0
    waited = run("lock", "wait", "ada", *node).stdout.decode()
    assert re.fullmatch(r"state       none\nlease left  \d+ m?s\n", waited), waited
    counts = run("lock", "stats", *node).stdout.decode()
    assert re.search(r"^deadlocks resolved  \d+$", counts, re.M)
    assert json.loads(run("lock", "stats", "--json", *node).stdout)["deadlocks_resolved"] == 0


def test_kv_scans_and_increments_keys(kv):
    for name in ["scan/b", "scan/a", "scan/c"]:
        assert kv("put", name, name.upper()).returncode == 0
    lines = kv("scan", "scan/").stdout.decode().splitlines()
    assert lines == ["scan/a\tSCAN/A", "scan/b\tSCAN/B", "scan/c\tSCAN/C"]
    assert kv("incr", "visits", "5").stdout.strip() == b"5"
    assert kv("incr", "visits").stdout.strip() == b"6"


def test_kv_prints_json(kv):
    assert kv("put", "j", "x").returncode == 0
    assert json.loads(kv("get", "j", "--json").stdout)["value"] == "x"


@pytest.mark.parametrize(
    "words", [["get", "full"], ["scan"], ["export"], ["get", "full", "--json"]]
)
def test_output_that_cannot_be_written_is_an_error(kv, shared, words):
    assert kv("put", "full", "x" * 100_000).returncode == 0
    node = f"127.0.0.1:{shared.nodes[1].http}"
    with open("/dev/full", "wb") as full:
        done = subprocess.run(
            [BINARY, "kv", *words, "--node", node],
            stdout=full,
            stderr=subprocess.PIPE,
            timeout=60,
            check=False,
        )
    assert done.returncode == 1
    assert b"cannot write to standard output: No space left" in done.stderr


@pytest.mark.parametrize(
    "words", [["put", "hollow", "-"], ["put", "hollow"], ["import"], ["put-many"], ["txn"]]
)
def test_a_directory_as_input_is_an_error(kv, shared, tmp_path, words):
    node = f"127.0.0.1:{shared.nodes[1].http}"
    source = os.open(tmp_path, os.O_RDONLY)
    try:
        done = subprocess.run(
            [BINARY, "kv", *words, "--node", node],
            stdin=source,
            capture_output=True,
            timeout=60,
            check=False,
        )
    finally:
        os.close(source)
    assert done.returncode == 1
    assert b"cannot read standard input: Is a directory" in done.stderr
    assert kv("exists", "hollow").returncode == 1


@pytest.mark.parametrize(
    "words, code",
    [
        (["server", "--config", "HERE"], 2),
        (["config", "check", "HERE"], 2),
        (["config", "show", "HERE"], 2),
        (["audit", "verify", "HERE"], 1),
        (
            [
                "server",
                "--http-listen",
                "127.0.0.1:0",
                "--raft-listen",
                "127.0.0.1:0",
                "--resp-listen",
                "",
                "--data",
                "HERE/data",
                "--pid-file",
                "HERE",
            ],
            1,
        ),
    ],
)
def test_a_directory_given_as_a_file_is_named_in_the_error(tmp_path, words, code):
    done = run(*[word.replace("HERE", str(tmp_path)) for word in words])
    assert done.returncode == code, done.stderr
    assert str(tmp_path).encode() in done.stderr and b"terminate" not in done.stderr


def test_a_file_name_after_two_dashes_is_not_a_request_for_help():
    done = run("audit", "verify", "--", "-h")
    assert (done.returncode, done.stdout) == (1, b"")
    assert b"-h" in done.stderr


def test_a_request_that_a_node_received_before_it_died_has_an_unknown_outcome():
    listener = socket.create_server(("127.0.0.1", 0))

    def serve():
        link, _ = listener.accept()
        with link:
            for answers in (True, False):
                asked = b""
                while not asked.endswith(b"}"):
                    asked += link.recv(65536)
                if answers:
                    link.sendall(
                        b'HTTP/1.1 200 OK\r\nContent-Length: 23\r\n\r\n{"count":7,"more":true}'
                    )
            listener.close()  # breaks the kept-alive connection, and refuses new ones

    node = threading.Thread(target=serve)
    node.start()
    done = run(
        "kv",
        "delete-range",
        "--prefix",
        "a",
        "--timeout",
        "1",
        "--node",
        f"127.0.0.1:{listener.getsockname()[1]}",
    )
    node.join()
    assert done.returncode == 4, done
    assert b"deleted 7 before the error" in done.stderr and b"unknown_outcome" in done.stderr


def test_a_node_address_may_be_a_url(directory):
    port = free_port()
    with subprocess.Popen(
        [
            BINARY,
            "server",
            "--data",
            str(directory),
            "--resp-listen",
            "",
            "--http-listen",
            f"[::1]:{port}",
            "--raft-listen",
            "127.0.0.1:0",
        ],
        stderr=subprocess.PIPE,
        text=True,
    ) as server:
        try:
            assert any(" ready " in line for line in server.stderr)
            for node in [f"[::1]:{port}", f"::1:{port}"]:
                done = run("kv", "incr", "n", "--node", node)
                assert done.returncode == 0, done.stderr
        finally:
            server.terminate()
            server.stderr.read()
    shutil.rmtree(directory)


@pytest.mark.parametrize(
    "word, meant",
    [
        ("get", "kv get"),
        ("set", "kv put"),
        ("status", "cluster status"),
        ("produce", "queue produce"),
        ("lok", "lock"),
    ],
)
def test_a_misplaced_subcommand_gets_a_suggestion(word, meant):
    assert f"did you mean {meant}?" in run(word, "k").stderr.decode()


def test_kv_exits_with_3_if_no_node_is_reachable():
    done = run("kv", "put", "k", "v", "--node", f"127.0.0.1:{free_port()}", "--timeout", "1")
    assert done.returncode == 3
    assert b"unavailable" in done.stderr


def test_a_refused_connection_is_reported_at_once():
    done = run("kv", "get", "k", "--node", f"127.0.0.1:{free_port()}", "--timeout", "500ms")
    first = done.stderr.splitlines()[0]
    assert first.startswith(b"waiting for up to 500 ms: ") and b"refused" in first, first


def test_cluster_status_names_all_nodes(shared):
    done = run("cluster", "status", "--groups", "--node", f"127.0.0.1:{shared.nodes[2].http}")
    text = done.stdout.decode()
    assert done.returncode == 0
    assert "3 nodes" in text
    assert text.startswith("The cluster can") and max(map(len, text.splitlines())) <= 100
    for node in shared.nodes.values():
        assert f"127.0.0.1:{node.http}" in text


def test_the_top_command_shows_the_state_and_load_of_every_node(shared):
    ask = ["--node", f"127.0.0.1:{shared.nodes[1].http}", "--count", "1"]
    page = run("top", *ask).stdout.decode()
    assert "3 of 3 nodes respond" in page and page.count(" ready ") == 3

    def one_leader_each():  # a leader may move between two responses
        nodes = json.loads(run("top", *ask, "--json").stdout)["nodes"]
        assert [node["node"] for node in nodes] == [1, 2, 3]
        assert all(node["resident_bytes"] > 0 for node in nodes)
        assert all(node["resp_per_second"] >= 0 for node in nodes)
        leads = [node["leads"] for node in nodes]
        return "" if sum(leads) == GROUPS + 1 else f"they lead {leads}"

    shared.wait(one_leader_each)
    assert run("top", *ask, "--interval", "0").returncode == 2


def test_cluster_transfer_moves_the_leader(shared):
    shared.wait_settled()  # or the balancer may move the leader at the same time
    target = shared.followers(group=1)[0]
    ask = f"127.0.0.1:{shared.leader(group=1).http}"
    done = run("cluster", "transfer", "1", str(target.number), "--node", ask)
    assert done.returncode == 0, done.stderr
    shared.wait(lambda: "" if shared.leader(1) is target else "it did not move")


# ---- HTTP with curl -----------------------------------------------------------------------------


def test_curl_puts_on_one_node_and_gets_from_the_others(curl):
    put = curl("/v1/kv/by/curl", "-X", "PUT", "--data-binary", "a value")
    assert json.loads(put)["version"] == 1
    for node in (1, 2, 3):
        assert curl("/v1/kv/by/curl", node=node) == b"a value"
    assert b"404" in curl("/v1/kv/absent", "-o", "/dev/null", "-w", "%{http_code}")


def test_a_conditional_put_with_curl_succeeds_only_if_its_condition_holds(curl):
    code = ["-o", "/dev/null", "-w", "%{http_code}"]
    assert curl("/v1/kv/cas?if_absent=true", "-X", "PUT", "-d", "1", *code) == b"200"
    assert curl("/v1/kv/cas?if_absent=true", "-X", "PUT", "-d", "2", *code) == b"409"
    assert curl("/v1/kv/cas?if_version=1", "-X", "PUT", "-d", "3", *code) == b"200"
    assert curl("/v1/kv/cas?if_version=1", "-X", "PUT", "-d", "4", *code) == b"412"
    assert curl("/v1/kv/cas") == b"3"


def test_an_increment_retried_with_the_same_idempotency_key_is_applied_once(curl):
    for node in (1, 2, 3):
        answer = curl(
            "/v1/kv/once/increment", "-X", "POST", "-H", "Idempotency-Key: k-1", node=node
        )
        assert json.loads(answer)["value"] == 1


def test_an_error_says_whether_to_retry(curl):
    error = json.loads(curl("/v1/kv/absent"))["error"]
    assert (error["code"], error["retry"]) == ("not_found", "no")
    assert json.loads(curl("/v1/kv/k?ttl=soon", "-X", "PUT"))["error"]["code"] == "invalid_argument"


def test_a_key_with_a_ttl_expires(curl, shared):
    begun = time.monotonic()
    curl("/v1/kv/short?ttl=3s", "-X", "PUT", "-d", "x")
    assert curl("/v1/kv/short") == b"x" or time.monotonic() - begun > 3 * 7 / 8
    shared.wait(lambda: "it lives on" if curl("/v1/kv/short") == b"x" else "")


def test_the_openapi_document_has_the_main_paths_and_a_summary_per_operation(curl):
    api = json.loads(curl("/openapi.json"))
    assert api["openapi"].startswith("3.")
    for path in ["/v1/kv/{key}", "/cluster/status", "/healthz", "/readyz", "/metrics"]:
        assert path in api["paths"]
    for path, methods in api["paths"].items():
        for method, operation in methods.items():
            assert operation["summary"], (path, method)


def test_the_documentation_page_loads_no_external_resources(curl):
    page = curl("/docs", "-f").decode()
    assert "<html" in page.lower()
    assert not re.search(r"""(src|href)=["'](https?:)?//""", page)


SAMPLE = re.compile(r'[a-z_]+(\{([a-z_]+="[^"]*",?)*\})? -?[0-9.e+-]+(Inf|NaN)?')


def test_metrics_can_be_parsed(curl):
    typed = set()
    for line in curl("/metrics", "-f").decode().splitlines():
        if line.startswith("# TYPE "):
            typed.add(line.split()[2])
        elif line and not line.startswith("#"):
            assert SAMPLE.fullmatch(line), line
            name = re.match("[a-z_]+", line)[0]
            assert name in typed or re.sub("_(bucket|sum|count)$", "", name) in typed, line
    assert "quorate_node_ready" in typed


def test_metrics_omit_commands_that_were_never_called(curl):
    text = curl("/metrics").decode()
    assert "quorate_resp_connections" in text
    assert 'command="getex"' not in text


def test_metrics_are_available_as_json(curl, shared):
    port = str(shared.nodes[2].resp)
    for _ in range(3):
        subprocess.run(
            ["redis-cli", "-p", port, "set", "k", "v"], capture_output=True, timeout=30, check=True
        )
    said = json.loads(curl("/cluster/metrics", "-f", node=2))
    assert said["node"] == 2
    metrics = said["metrics"]
    assert metrics["quorate_http_connections"] >= 1
    assert metrics["quorate_node_lag_max_seconds"] >= 0
    took = metrics['quorate_resp_command_seconds{command="set"}']
    assert took["count"] >= 3 and 0 < took["p50"] <= took["p99"] <= took["max"] <= took["sum"] < 90


def test_the_health_and_readiness_endpoints_respond(curl):
    assert curl("/healthz", "-f") == b"ok\n"
    assert curl("/readyz", "-f") == b"ready\n"


# ---- mistakes -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "text, complaint",
    [
        (
            'node = 1\n[http]\nlisen = "127.0.0.1:1"\n',
            "conf:3: there is no key 'http.lisen'; did you mean 'http.listen'?",
        ),
        ("node = 1\n\n[raft\n", "conf:3:"),
        ('[http]\nlisten = "nowhere"\n', "conf:2: 'http.listen' must be an address"),
        ('node = "first"\n', "conf:1: 'node' must be a whole number"),
    ],
)
def test_a_wrong_configuration_is_refused_with_its_line(tmp_path, text, complaint):
    path = tmp_path / "conf"
    path.write_text(text)
    for done in (run("server", "--config", str(path)), run("config", "check", str(path))):
        assert done.returncode == 2
        assert complaint in done.stderr.decode()


def test_a_missing_configuration_file_is_named_in_the_error(tmp_path):
    done = run("server", "--config", str(tmp_path / "absent"))
    assert done.returncode == 2
    assert "absent" in done.stderr.decode()


def second(shared, **changes):
    node = shared.nodes[1]
    words = {
        "node": "1",
        "data": str(node.data),
        "http-listen": f"127.0.0.1:{free_port()}",
        "raft-listen": f"127.0.0.1:{free_port()}",
        "resp-listen": "",
    } | changes
    return run("server", *[w for k, v in words.items() for w in (f"--{k}", v)])


def test_the_fresh_flag_refuses_to_delete_the_data_of_a_running_dev_cluster(tmp_path):
    node = tmp_path / "node1"
    node.mkdir()
    (node / "identity").write_text("dear")
    with open(node / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        done = run("dev", "--dir", str(tmp_path), "--fresh")
    assert done.returncode == 1 and b"a cluster is running in" in done.stderr
    assert (node / "identity").read_text() == "dear"


def test_two_processes_on_one_data_directory_are_refused(shared):
    done = second(shared)
    assert done.returncode == 1
    assert str(shared.nodes[1].data) in done.stderr.decode()
    assert shared.nodes[1].running


def test_the_startup_error_names_the_port_that_is_in_use(shared, tmp_path):
    port = f"127.0.0.1:{shared.nodes[1].http}"
    done = second(shared, data=str(tmp_path / "data"), **{"http-listen": port})
    assert done.returncode == 1
    assert port in done.stderr.decode()


# ---- quorate dev --------------------------------------------------------------------------------


def until_it_says_where_to_look(process):
    text = ""
    for line in process.stdout:
        text += line
        if "Ctrl-C stops" in line:
            break
    assert "127.0.0.1:8001" in text
    return text


def test_a_dev_cluster_prints_its_addresses_and_serves_requests(own_network, tmp_path):
    process = subprocess.Popen(
        [
            *own_network,
            "setpriv",
            "--pdeathsig",
            "TERM",
            BINARY,
            "dev",
            "--nodes",
            "3",
            "--dir",
            str(tmp_path / "dev"),
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    inside = ["nsenter", f"--net=/proc/{process.pid}/ns/net", "--"]
    try:
        text = until_it_says_where_to_look(process)
        put = subprocess.run(
            [
                *inside,
                "curl",
                "-sf",
                "--max-time",
                "30",
                "-X",
                "PUT",
                "-d",
                "hello",
                "http://127.0.0.1:8001/v1/kv/k",
            ],
            capture_output=True,
            timeout=60,
            check=False,
        )
        assert put.returncode == 0, text
        for port in (8002, 8003):
            got = subprocess.run(
                [*inside, BINARY, "kv", "get", "k", "--node", f"127.0.0.1:{port}"],
                capture_output=True,
                timeout=60,
                check=True,
            )
            assert got.stdout.strip() == b"hello"
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=60)
        assert process.returncode == 0
        rest = (tmp_path / "dev/dev.log").read_text()
        # No leadership is transferred to a stopping node, but a transfer in flight may complete.
        at_stop, at_end = (
            sum(map(int, re.findall(rf"info  {word} .*leads=(\d+)", rest)))
            for word in ("stop", "stopped")
        )
        assert 2 * at_end > at_stop > 0, rest
    finally:
        process.kill()
        process.wait(30)


def test_a_dev_cluster_prints_only_its_banner_whose_commands_work(own_network, tmp_path):
    with subprocess.Popen(
        [*own_network, "setpriv", "--pdeathsig", "TERM", BINARY, "dev"],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            text = until_it_says_where_to_look(process)
            assert "node1 |" not in text and "warn" not in text
            log = tmp_path / re.search(r"Log +(\S+)", text)[1]
            assert log.read_text().count(" info  ready ") == 3
            commands = text.partition("second terminal:\n")[2].partition("\n\n")[0].splitlines()
            if not shutil.which("redis-cli") or not shutil.which("curl"):
                raise FileNotFoundError(2, "the banner's commands need it", "redis-cli")
            outputs = [
                subprocess.run(
                    ["nsenter", f"--net=/proc/{process.pid}/ns/net", "sh", "-c", command],
                    cwd=tmp_path,
                    stdout=subprocess.PIPE,
                    text=True,
                    timeout=60,
                    check=True,
                ).stdout
                for command in commands
            ]
            assert outputs[:2] == ["OK\n", "hello"] and "127.0.0.1:8003" in outputs[2]
            notices = (line for line in process.stdout if line.startswith("dev: "))
            assert next(notices).startswith("dev: node 1 was killed by signal 9")
            assert any(line.startswith("dev: node 1 is ready again") for line in notices)
        finally:
            process.kill()


def test_a_dev_cluster_restarts_with_its_previous_number_of_nodes(own_network, tmp_path):
    def run(*words):
        """Runs `quorate dev` until it is ready, and returns its output."""
        with subprocess.Popen(
            [
                *own_network,
                "setpriv",
                "--pdeathsig",
                "TERM",
                BINARY,
                "dev",
                "--dir",
                str(tmp_path / "dev"),
                *words,
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            try:
                text = until_it_says_where_to_look(process)
                process.send_signal(signal.SIGINT)
                process.communicate(timeout=60)
            finally:
                process.kill()
            return text

    assert "ready: 1 node." in run("--nodes", "1")
    assert "ready: 1 node." in run()
    refused = subprocess.run(
        [BINARY, "dev", "--dir", str(tmp_path / "dev"), "--nodes", "3"],
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert refused.returncode == 2 and "has a cluster of 1 node: " in refused.stderr
    assert "ready: 2 nodes." in run("--nodes", "2", "--fresh")


def test_the_listen_backlog_is_the_system_maximum(own_network, tmp_path):
    """The listen backlog must be large: all clients of a failed node reconnect at once."""
    most = ["sh", "-c", 'echo 20000 > /proc/sys/net/core/somaxconn && exec "$@"', "sh"]
    process = subprocess.Popen(
        [
            *own_network,
            *most,
            "setpriv",
            "--pdeathsig",
            "TERM",
            BINARY,
            "dev",
            "--nodes",
            "1",
            "--dir",
            str(tmp_path / "dev"),
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    try:
        until_it_says_where_to_look(process)
        inside = ["nsenter", f"--net=/proc/{process.pid}/ns/net", "--"]
        found = subprocess.run(
            [*inside, "ss", "-ltnH"], capture_output=True, text=True, timeout=30, check=True
        )
        # The columns are state, current backlog, maximum backlog and address.
        queues = {row.split()[3]: row.split()[2] for row in found.stdout.splitlines()}
        assert queues["127.0.0.1:8001"] == queues["127.0.0.1:7001"] == "20000"
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=60)
        assert process.returncode == 0
    finally:
        process.kill()
        process.wait(30)
