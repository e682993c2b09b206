# SPDX-License-Identifier: Apache-2.0
"""The public names follow their conventions, and the names of 0.3.0 are refused."""

import hashlib
import json
import pathlib
import re
import shutil
import subprocess

import httpx
import pytest
import redis

from cluster import BINARY, Cluster

ROOT = pathlib.Path(__file__).resolve().parents[2]


def quorate(*words):
    return subprocess.run(
        [BINARY, *words],
        capture_output=True,
        text=True,
        timeout=60,
        stdin=subprocess.DEVNULL,
        check=False,
    )


@pytest.fixture(scope="module", name="node")
def a_node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("names") / "cluster", count=1) as cluster:
        yield cluster.start().nodes[1]


@pytest.fixture(name="http")
def an_http_client(node):
    with httpx.Client(base_url=f"http://127.0.0.1:{node.http}", timeout=30) as client:
        yield client


@pytest.fixture(name="send")
def a_redis_connection(node):
    with redis.Redis(port=node.resp, socket_timeout=30) as client:
        client.response_callbacks.clear()
        yield lambda line: client.execute_command(*line.split())


# ---- the command line ---------------------------------------------------------------------------


def renamed_commands():
    """Returns pairs such as ("queue ls", "queue list") from the table in the changelog."""
    pairs = []
    for former, current in re.findall(
        r"^\| command \| (.*) \| (.*) \|$", (ROOT / "CHANGELOG.md").read_text(), re.M
    ):
        pairs += zip(re.findall("`(.*?)`", former), re.findall("`(.*?)`", current), strict=True)
    return pairs


def test_the_command_line_has_one_word_for_deleting_and_one_for_listing():
    script = quorate("completion", "bash").stdout
    names = " ".join(re.findall(r"words='([a-z][^']*)'", script))
    words = set(re.split("[ -]", names))
    assert {"delete", "list"} <= words
    assert not words & {"del", "rm", "remove", "drop", "destroy", "erase", "ls"}


def test_a_former_command_is_refused_with_its_new_name():
    assert len(renamed_commands()) > 30
    for former, current in renamed_commands():
        done = quorate(*former.split(), "x")
        meant = current.split()[-1]
        assert done.returncode == 2, (former, done)
        assert re.search(rf"did you mean (quorate )?{meant}\?", done.stderr), (former, done)


def test_no_page_or_message_recommends_a_former_command():
    pattern = "|".join(former for former, _ in renamed_commands())
    found = subprocess.run(
        [
            "grep",
            "-rInE",
            f"quorate ({pattern})([^a-z-]|$)",
            "README.md",
            "docs",
            "deploy",
            "examples",
            "programs",
            "src",
            "web/src",
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (found.stdout, found.stderr) == ("", "")


def test_an_audit_log_of_an_older_release_verifies_after_its_beginning_was_removed(tmp_path):
    chains, lines = ["0" * 64], []
    for number, field in enumerate(["deed", "deed", "action"], 1):
        action, outcome = ("remove lines up to 1", chains[1]) if number == 2 else ("start", "")
        body = json.dumps(
            {
                "line": number,
                "at_ms": 1,
                "node": 1,
                "caller": "",
                "peer": "",
                field: action,
                "outcome": outcome,
            },
            separators=",:",
        )[:-1]
        chains.append(hashlib.sha256((chains[-1] + body).encode()).hexdigest())
        lines.append(f'{body},"chain":"{chains[-1]}"}}\n')
    (tmp_path / "audit.log").write_text("".join(lines[1:]))
    assert "lines 2 to 3" in quorate("audit", "verify", tmp_path).stdout


# ---- Redis commands and routes ------------------------------------------------------------------


@pytest.mark.parametrize(
    "former, current",
    [
        ("CACHE.SET", "CACHE.CONFIGURE"),
        ("TASK.SET", "TASK.CONFIGURE"),
        ("STREAM.LS", "STREAM.LIST"),
        ("STREAM.REMOVE", "STREAM.DROP"),
    ],
)
def test_a_former_redis_command_is_refused_with_its_new_name(send, former, current):
    with pytest.raises(redis.ResponseError, match=f"unknown command .*{current}"):
        send(f"{former} name")
    assert current.lower().encode() in send("COMMAND LIST")


def test_the_former_routes_and_options_are_refused(http, send):
    for path in "caches/default/put", "caches/default/get", "queues/former/messages":
        assert http.post(f"/v1/{path}", json={"key": "k"}).status_code in (404, 405), path
    assert http.post("/v1/kv/k/touch?ttl=1h&when=if_ending").status_code == 400
    with pytest.raises(redis.ResponseError, match="unknown command"):
        send("QUEUE.SET former DELIVERIES 7")


def test_the_routes_for_backups_and_stream_workers_are_marked_as_internal(http):
    for path, methods in http.get("/openapi.json").json()["paths"].items():
        if path.startswith(("/cluster/backup", "/cluster/restore", "/v1/stream-workers/")):
            assert all(each.get("x-internal") for each in methods.values()), path


# ---- metrics ------------------------------------------------------------------------------------


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
def test_the_metrics_follow_the_conventions_of_prometheus(http, send):
    for line in (
        "SET a 1",
        "EVAL return 0",
        "LOCK.ACQUIRE a EXCLUSIVE ada",
        "QUEUE.PRODUCE a 1",
        "CACHE.PUT default a 1",
        "CACHE.GET default a",
        "TASK.REGISTER worker",
    ):
        send(line)
    http.post("/jobs/submit", content="SELECT 1").raise_for_status()
    http.post("/cluster/backups").raise_for_status()
    http.put("/cluster/backup/archives/a", json={"indexes": []}).raise_for_status()
    page = http.get("/metrics").text
    # A node exports some metrics only after rare events, so this adds the names in the sources.
    for path in (ROOT / "src/server").rglob("*.cc"):
        for name in re.findall(r'"(quorate_\w+)"', path.read_text()):
            if f"# TYPE {name} " not in page:
                kind = "counter" if name.endswith("_total") else "gauge"
                page += f"# HELP {name} Rare.\n# TYPE {name} {kind}\n{name} 0\n"
    done = subprocess.run(
        ["promtool", "check", "metrics"],
        input=page,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    # promtool does not know these units, and accepts a unit in the middle of a name.
    assert not re.findall(r"# TYPE \w+_(?:micros|millis|nanos|percent|bytes_max)[_ ].*", page)
