# SPDX-License-Identifier: Apache-2.0
"""The interfaces and the machine code of the server have the size that size.ini records.

A decrease must be recorded too, because it would otherwise hide the next increase.
"""

import configparser
import contextlib
import pathlib
import platform
import re
import subprocess

import pytest
import redis

from cluster import BINARY, Cluster

ROOT = pathlib.Path(__file__).resolve().parents[2]
FILE = "test/release/size.ini"
RECORDED = configparser.ConfigParser()
RECORDED.read_string((ROOT / FILE).read_text())
CODE_TOLERANCE = 0.03


def output_of(*command):
    return subprocess.check_output(command, text=True, timeout=60)


def settings():
    return re.findall(r"^\| `([\w.]+)`", output_of(BINARY, "config", "keys"), re.M)


def cli_commands():
    """Returns the commands and subcommands that the shell completes."""
    script = output_of(BINARY, "completion", "bash")
    return [word for words in re.findall(r"words='([a-z][^']*)'", script) for word in words.split()]


def http_operations(client):
    paths = client.get("/openapi.json").json()["paths"]
    return [(method, path) for path, methods in paths.items() for method in methods]


def own_redis_commands(node):
    """Our commands have a dot in their name, or date from a version 0.x, unlike Redis's."""
    with redis.Redis(port=node.resp, protocol=3, decode_responses=True) as client:
        client.response_callbacks.clear()
        return [
            name
            for name, page in client.execute_command("COMMAND", "DOCS").items()
            if "." in name or page["since"].startswith("0.")
        ]


def metrics(client):
    """A node exports some metrics only after rare events, so this adds the names in the sources."""
    assert client.insist("POST", "/jobs/submit", b"SELECT 1").ok  # a job has metrics of its own
    names = set(re.findall(r"^# TYPE (\w+)", client.get("/metrics").body.decode(), re.M))
    for path in (ROOT / "src").rglob("*.cc"):
        if not path.stem.endswith("_test") and path.name != "info.cc":  # INFO has similar names
            names.update(re.findall(r'"(quorate_\w*[a-z0-9])"', path.read_text()))
    return names


def test_the_numbers_of_settings_commands_routes_and_metrics_match_the_baseline(directory):
    with Cluster(directory, count=1) as cluster:
        node = cluster.start().nodes[1]
        with contextlib.closing(node.client(30)) as client:
            found = {
                "settings": settings(),
                "cli_commands": cli_commands(),
                "http_operations": http_operations(client),
                "own_redis_commands": own_redis_commands(node),
                "metrics": metrics(client),
            }
    recorded = RECORDED["interfaces"]
    changes = [
        f"'{name} = {recorded[name]}' to '{name} = {len(items)}'"
        for name, items in found.items()
        if len(items) != recorded.getint(name)
    ]
    assert not changes, f"if this is intended, change in {FILE}: {', '.join(changes)}"


def test_the_binary_code_size_is_within_tolerance_of_the_baseline():
    recorded = RECORDED["machine_code"]
    # A program from Clang also names GCC, which has compiled the C runtime.
    compilers = re.findall(
        r"(GCC|clang)(?:: \(.*\)| version) ([\d.]+)",
        output_of("readelf", "--string-dump=.comment", BINARY),
    )
    build = (
        pathlib.Path(BINARY).parent.name,
        *sorted(set(map(" ".join, compilers))),
        platform.machine(),
    )
    comparable = ("release", recorded["compiler"], recorded["architecture"])
    if build != comparable:
        pytest.skip(f"unsupported here: {FILE} describes the build {comparable}, not {build}")
    size = int(re.search(r"^\.text +(\d+)", output_of("size", "-A", BINARY), re.M)[1])
    growth = size / recorded.getint("bytes") - 1
    assert abs(growth) <= CODE_TOLERANCE, (
        f"the machine code has changed by {growth:+.1%}; if this is intended, change in {FILE}: "
        f"'bytes = {recorded['bytes']}' to 'bytes = {size}'"
    )
