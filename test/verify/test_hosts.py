# SPDX-License-Identifier: Apache-2.0
"""./dev verify hosts can fail, and a reload of HAProxy keeps its failover."""

import os
import pathlib
import shutil
import subprocess
import sys

import pytest

from hosts_report import BEGIN, Report

ROOT = pathlib.Path(__file__).resolve().parents[2]
PLAN = {
    "rows": {"calls": {"title": "Calls", "bound": 7}},
    "faults": {"paused": "paused", "hung-disk": "hung disk"},
    "victims": [1, 2],
    **dict.fromkeys(["command", "date", "server", "machine"], "-"),
}
FINISHED = {"kind": "finished"}


def pauses(fault, *seconds):
    return [{"kind": "pauses", "fault": fault, "pauses": {"calls": each}} for each in seconds]


def test_a_cell_has_the_longest_pause_of_all_victims():
    report = Report(PLAN, [*pauses("paused", 7, 0.5), *pauses("hung-disk", 1, 15), FINISHED])
    assert not report.failures()
    assert "| Calls | 7 | 7.0 | 15.0 |" in report.text()
    assert BEGIN in (ROOT / "docs/reports/verify.md").read_text()


@pytest.mark.parametrize(
    "events",
    [
        [*pauses("paused", 0.5, 7.1), FINISHED],
        [*pauses("hung-disk", 15.1, 1), FINISHED],
        [{"kind": "failure", "text": "a write is lost"}, FINISHED],
        pauses("paused", 1, 1),
    ],
)
def test_a_long_pause_or_a_lost_write_or_an_unfinished_run_fails(events):
    assert len(Report(PLAN, events).failures()) == 1


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("haproxy"), reason="HAProxy is not installed")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make network namespaces")
def test_haproxy_moves_the_clients_of_a_lost_host_after_a_reload(tmp_path):
    selection = ["--rows", "redis,subscriber", "--faults", "dropped"]
    command = [sys.executable, ROOT / "test/verify/hosts.py", *selection]
    subprocess.run([*command, "--results", tmp_path / "results"], check=True)
