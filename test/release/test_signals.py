# SPDX-License-Identifier: Apache-2.0
"""SIGINT and SIGTERM end every long-running command, whether or not its cluster responds."""

import contextlib
import os
import pathlib
import signal
import socket
import subprocess

import pytest

from cluster import BINARY, STEADY, Cluster
from redis_random import real_redis
from waiting import wait_until

GENERATOR = """CREATE TABLE numbers (number BIGINT)
  WITH (connector = 'generator', rows_per_second = 10, values = 'n');
SELECT * FROM numbers;
"""
# HTTP and RESP stand for the addresses of a node, REDIS for that of a Redis, and DIR for an empty
# directory.
CLIENTS = [
    "worker --dir DIR --node HTTP",
    "exec --pool idle --node HTTP -- true",
    "test commands tests --pool idle --node HTTP",
    "lock DIR --node HTTP -- sleep 1000",
    "lock watch watched --node HTTP",
    "kv watch watched --node HTTP",
    "queue consume empty --wait 1h --node HTTP",
    "kv import redis://REDIS --follow --node HTTP",
    "top --node HTTP",
    "backup follow DIR --node HTTP",
    "stream worker --cluster RESP",
]
STANDALONE = [
    "stream run job.sql",
    "test commands tests --local",
    "tour",
    "dev --nodes 1 --dir DIR",
    "server --data DIR",
    "server --data DIR --processes 2",
]
STOP_SIGNALS = pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("signals") / "cluster", count=1, settings=STEADY) as made:
        yield made.start()


@pytest.fixture(scope="module")
def redis_port(tmp_path_factory):
    with real_redis(tmp_path_factory.mktemp("redis")) as port:
        yield port


def open_files(pid):
    names = []
    for descriptor in pathlib.Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            names.append(os.readlink(descriptor))
    return names


def has_started(process, output):
    """True once the command has printed something, or has set up a connection or its signals."""
    assert process.poll() is None, output.read_text()
    return output.stat().st_size > 0 or any(
        "socket:" in name or "signalfd" in name for name in open_files(process.pid)
    )


@contextlib.contextmanager
def running(line, folder, prefix=(), **places):
    (folder / "job.sql").write_text(GENERATOR)
    (folder / "tests").write_text("sleep 1000\n")
    for name, value in {"DIR": folder / "dir", **places}.items():
        line = line.replace(name, str(value))
    output = folder / "output"
    with (
        open(output, "w") as file,
        subprocess.Popen(
            [*prefix, BINARY, *line.split()],
            cwd=folder,
            stdin=subprocess.PIPE,
            stdout=file,
            stderr=file,
            start_new_session=True,
        ) as process,
    ):
        try:
            yield process, output
        finally:
            process.kill()


def expect_to_stop(process, output, number):
    process.send_signal(number)
    try:
        process.wait(60)
    except subprocess.TimeoutExpired:
        pytest.fail(f"still running a minute after {number.name}:\n{output.read_text()}")
    interrupted = 130 if "test" in process.args else 128 + number  # as `quorate test --help` says
    assert process.returncode in (0, 1, 2, 3, -number, interrupted), output.read_text()


@STOP_SIGNALS
@pytest.mark.parametrize("line", CLIENTS)
def test_a_signal_ends_a_client_of_a_cluster(cluster, redis_port, tmp_path, line, number):
    node = cluster.nodes[1]
    with running(
        line,
        tmp_path,
        HTTP=f"127.0.0.1:{node.http}",
        RESP=f"127.0.0.1:{node.resp}",
        REDIS=f"127.0.0.1:{redis_port}",
    ) as (process, output):
        wait_until(lambda: has_started(process, output))
        expect_to_stop(process, output, number)


@STOP_SIGNALS
@pytest.mark.parametrize("line", CLIENTS)
def test_a_signal_ends_a_client_whose_cluster_is_down(tmp_path, line, number):
    """The first connection shows that the command has begun to wait. Later ones are refused."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with running(line, tmp_path, HTTP=address, RESP=address, REDIS=address) as started:
            process, output = started
            listener.accept()[0].close()
            listener.close()
            expect_to_stop(process, output, number)


@STOP_SIGNALS
@pytest.mark.parametrize("line", STANDALONE)
def test_a_signal_ends_a_command_that_needs_no_cluster(own_network, tmp_path, line, number):
    with running(line, tmp_path, own_network) as (process, output):
        wait_until(lambda: has_started(process, output))
        expect_to_stop(process, output, number)


@pytest.mark.parametrize("size", ["4g", "4GB", "4GiB", "4_096MiB", "4294967296"])
def test_each_spelling_of_a_size_works_in_all_programs(cluster, tmp_path, size):
    (tmp_path / "one.sql").write_text("SELECT 1;")
    for words in (
        ["config", "check", "--data", "data", "--memory-state-max", size],
        ["stream", "run", "one.sql", "--memory", size],
    ):
        subprocess.run([BINARY, *words], cwd=tmp_path, timeout=60, check=True)
    address = f"127.0.0.1:{cluster.nodes[1].http}"
    with running(f"worker --dir DIR --pool {size} --memory {size} --node {address}", tmp_path):
        wait_until(
            lambda: subprocess.run(
                [BINARY, "workers", "list", "--pool", size, "--json", "--node", address],
                capture_output=True,
                text=True,
                timeout=60,
            ).stdout.count(str(4 << 30))
        )
