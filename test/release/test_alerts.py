# SPDX-License-Identifier: Apache-2.0
"""promtool evaluates every rule of alerts.yaml, once with series that must fire it, and once with
similar series that must not."""
import json
import shutil
import subprocess

import pytest
import yaml

from alerts import RULES

MINUTES = 40
NOW = MINUTES * 60


def nodes(*states):
    return {f'up{{job="quorate",instance="db{n}"}}': states for n, states in enumerate(states)}


def latency(name, labels=""):
    """The second value puts all observations into the fast bucket."""
    return {f'{name}_bucket{{le="0.01"{labels}}}': (0, "+9"),
            f'{name}_bucket{{le="1"{labels}}}': "+9", f'{name}_bucket{{le="+Inf"{labels}}}': "+9"}


# The series of each rule, without the prefix quorate_. A pair has the value that fires the alert,
# and one that does not. "+N" grows by N a minute.
CASES = {
    "NodeDown": nodes((0, 1), 1, 1),
    "NoMajority": nodes(0, (0, 1), 1),
    "AllNodesDown": nodes(0, 0, (0, 1)),
    "NotReady": {"node_ready": (0, 1)},
    "NoLeader": {"node_groups_leaderless": (1, 0)},
    "GroupsExposed": {'groups_at_risk{zone="a"}': (1, 0)},
    "LeaseTooShort": {"node_lease_too_short": (1, 0)},
    "NodeBusy": {"node_busy_micros_total": ("+54000000", "+42000000")},
    "Availability": {"resp_commands_total": "+10000", "resp_failed_total": ("+20", "+5")},
    "TooLarge": {"resp_too_large_total": ("+1", 5)},
    "SlowWrites": latency("http_request_seconds", ',route="PUT /v1/kv/{key}"'),
    "SlowCommands": latency("resp_command_seconds", ',command="get"'),
    "LongCommand": {"node_long_command_ms": (2500, 1500)},
    "SlowDisk": latency("disk_sync_seconds"),
    "Elections": {"node_groups": 1, "node_leader_changes_total": ("+2", "+0.5")},
    "ElectionsPerWeek": {"node_groups": 1, "node_leader_changes_total": ("+1", "+0.25")},
    "CertificateEnds": {"tls_certificate_days": (20, 21)},
    "CertificateEndsNow": {"tls_certificate_days": (2, 3)},
    "ClockSet": {"node_clock_behind_ms": (-6000, 4000), "node_clock_skewed": 0},
    "DeadMessages": {"queue_dead_messages": (1, 0)},
    "JobFailed": {"stream_failed_jobs": (1, 0)},
    "JobRestarts": {"stream_job_failures": (3, 2)},
    "JobWaits": {"stream_job_running": 0, "stream_job_failures": (0, 1)},
    "JobStalled": {"stream_job_stalled": (1, 0)},
    "JobBehind": {"stream_job_lag_rows": ("+1000", 50000)},
    "JobDropsRows": {"stream_job_late_rows_total": ("+1", 5), "stream_job_skipped_lines_total": 0},
    "JobTimeAhead": {"stream_job_watermark_ahead_ms": (3600000, 1000)},
    "CheckpointLate": {"stream_job_checkpoint_age_ms": 70000, "stream_job_running": (1, 0)},
    "FollowerLate": {"node_lag_ms_max": (1500, 500)},
    "FollowerBehind": {"node_lag_entries_max": (60000, 40000)},
    "Damage": {"node_corrupt_entries_total": ("+1", 0)},
    "WritesLost": {"node_replicas_diverged_total": ("+1", 0)},
    "DamageAtStart": {"node_startup_corruptions": (1, 0)},
    "Connections": {"http_connections_refused_total": 0,
                    "resp_connections_refused_total": ("+1", 5)},
    "Memory": {"state_bytes": 90, "state_evictable_bytes": (0, 20), "state_bytes_max": 100},
    "MemoryFull": {"state_bytes": 88, "state_evictable_bytes": (0, 20), "state_bytes_max": 100},
    "WritesThrottled": {"node_throttled_micros_total": ("+12000000", "+3000000")},
    "DiskLow": {"disk_free_bytes": (2e9, 4e9), "state_bytes": 2e9, "disk_bytes": 1e10},
    "DiskFull": {"disk_free_bytes": (1, 3), "disk_reserve_bytes": 2},
    "Backlog": {"queue_waiting_messages": ("+10000", 500000)},
    "TasksWait": {"task_waiting_tasks": 1, "task_running_tasks": (0, 1)},
    "CacheWritesLost": {"cache_lost_writes_total": ("+1", 0)},
    "Retries": {"node_retries_total": ("+1", 5)},
    "BackupOld": {"backup_completed_seconds": (NOW - 27 * 3600, NOW - 25 * 3600)},
    "ArchiveBehind": {"archive_lag_seconds": (1000, 800)},
    "ArchiveMissing": {"archive_missing": (1, 0)},
    # A node whose disk is full sets the limit to 0.
    "ArchiveLogNearlyFull": {"backup_log_bytes": 80, "backup_log_bytes_max": (100, 0)},
    "ArchiveGap": {"archive_gap_seconds": (NOW - 23 * 3600, NOW - 25 * 3600)},
    "StatesUnequal": {"node_checksum_mismatches_total": ("+1", 0)},
    "Halted": {"node_groups_halted": (1, 0)},
}
RECORDS = {"records_processed_total": ("stream_job_rows_total", 7, 7),
           "checkpoint_age_seconds": ("stream_job_checkpoint_age_ms", 7000, 7)}


def promtool_case(series, expression, expected):
    inputs = [{"series": name if name.startswith("up{") else f"quorate_{name}",
               "values": f"0{value}x{MINUTES}" if isinstance(value, str)
               else f"{int(value)}+0x{MINUTES}"} for name, value in series.items()]
    return {"interval": "1m", "input_series": inputs, "promql_expr_test": [
        {"expr": expression, "eval_time": f"{MINUTES}m",
         "exp_samples": [{"labels": "{}", "value": expected}]}]}


def test_each_rule_has_a_case():
    rules = [rule for group in yaml.safe_load(RULES.read_text())["groups"]
             for rule in group["rules"]]
    assert {rule.get("alert") or rule["record"] for rule in rules} == {
        *(f"Quorate{name}" for name in CASES), *RECORDS}


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
def test_each_rule_fires_exactly_when_it_should(tmp_path):
    cases = [promtool_case({name: value}, f"sum({record})", expected)
             for record, (name, value, expected) in RECORDS.items()]
    for alert, series in CASES.items():
        firing = f'count(ALERTS{{alertname="Quorate{alert}",alertstate="firing"}}) or vector(0)'
        for index, expected in enumerate((1, 0)):
            chosen = {name: value[index] if isinstance(value, tuple) else value
                      for name, value in series.items()}
            cases.append(promtool_case(chosen, firing, expected))
    (tmp_path / "cases.yaml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": cases}))
    done = subprocess.run(["promtool", "test", "rules", tmp_path / "cases.yaml"],
                          capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
