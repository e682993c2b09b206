# SPDX-License-Identifier: Apache-2.0
"""A program that crashes logs its version and a stack trace, and still dies by the signal."""

import ctypes
import hashlib
import pathlib
import re
import signal

import pytest

from access import ROOT, secured, token_of
from cluster import BINARY, STOP_WITHIN, Cluster
from crashes import check_crash_report, sent, wait_for_line, without_core_file

# A sanitizer adds its own report, and exits with a code instead of the signal.
pytestmark = pytest.mark.unsanitized


def crash(node, number, thread=None):
    """Sends the signal to a thread, by default the event loop. Returns the report."""
    pid = without_core_file(node.process).pid
    assert ctypes.CDLL(None).tgkill(pid, thread or pid, number) == 0
    assert node.process.wait(STOP_WITHIN) == -number
    version = re.search(r" start version=(\S+)", node.log_text())[1]
    heading = f"quorate {version} crashed: signal={number.name} pid={pid}\n"
    assert heading in node.log_text()
    return node.log_text().partition(heading)[2]


@pytest.mark.parametrize("number", [signal.SIGSEGV, signal.SIGABRT], ids=lambda each: each.name)
def test_a_node_logs_its_version_and_the_names_of_its_functions(directory, number):
    with Cluster(directory, count=1) as cluster:
        report = crash(cluster.start().nodes[1], number)
        assert re.search(r"^  #\d+ 0x\w+ quorate::server::server_main\(", report, re.M), report
        assert "script" not in report


def test_the_crash_of_a_thread_that_blocks_all_signals_is_reported(directory):
    with Cluster(directory, count=1, settings={"loop.io_threads": 1}) as cluster:
        node = cluster.start().nodes[1]
        threads = pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()
        (thread,) = (each for each in threads if (each / "comm").read_text() == "quorate-io-0\n")
        report = crash(node, signal.SIGBUS, int(thread.name))
        assert "#1 " in report and "server_main" not in report, report


def test_a_node_names_the_running_script_and_its_user(directory, tmp_path):
    script = b"while true do end"
    with Cluster(directory, count=1, settings=secured(tmp_path)) as cluster:
        node = cluster.nodes[1]
        node.token = ROOT
        cluster.start()
        token = token_of(node, "mallory", "--grant", "reader:kv:")
        # When one script reaches its time limit, the next one starts.
        with sent(node, f"AUTH {token}\r\n".encode() + b'EVAL_RO "%s" 0\r\n' % script * 50):
            wait_for_line(cluster, node, " long_command ")
            report = crash(node, signal.SIGSEGV)
        digest = hashlib.sha1(script).hexdigest()
        assert report.startswith(f"  running script={digest} user=mallory\n"), report


@pytest.mark.parametrize(
    "command",
    [["quorate", "config", "check"], ["quorate-stream", "run"], ["quorate-wal-dump"]],
    ids=lambda command: command[0],
)
def test_each_program_reports_a_crash(command, tmp_path):
    program = pathlib.Path(BINARY).with_name(command[0])
    if not program.exists():
        pytest.skip(f"{program} has not been built")
    check_crash_report([program, *command[1:]], tmp_path)
