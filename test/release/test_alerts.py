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
    return {
        f'{name}_bucket{{le="0.01"{labels}}}': (0, "+9"),
        f'{name}_bucket{{le="1"{labels}}}': "+9",
        f'{name}_bucket{{le="+Inf"{labels}}}': "+9",
    }


def certificate(*days_left):
    return {
        "tls_certificate_expiry_timestamp_seconds": tuple(NOW + days * 86_400 for days in days_left)
    }


# The series of each rule, without the prefix quorate_. A pair has the value that fires the alert,
# and one that does not. "+N" grows by N a minute.
CASES = {
    "NodeDown": nodes((0, 1), 1, 1),
    "NoMajority": nodes(0, (0, 1), 1),
    "AllNodesDown": nodes(0, 0, (0, 1)),
    "NodeNotReady": {"node_ready": (0, 1)},
    "NoLeader": {
        'node_groups_leaderless{instance="cut off"}': 13,
        'node_groups_leaderless{instance="db2"}': (1, 0),
        'node_groups_leaderless{instance="db3"}': 0,
    },
    "QuorumAtRisk": {'groups_at_risk{zone="a"}': (1, 0)},
    "LeaseTooShort": {"node_lease_too_short": (1, 0)},
    "HighErrorRate": {"resp_commands_total": "+10000", "resp_failed_total": ("+20", "+5")},
    "CommandsTooLarge": {"resp_too_large_total": ("+1", 5)},
    "SlowWrites": latency("http_request_seconds", ',route="POST /lock",kind="write"'),
    "SlowCommands": latency("resp_command_seconds", ',command="lock.release"'),
    "LongCommand": {"node_long_command_seconds": (2.5, 1.5)},
    "SlowDisk": latency("disk_sync_seconds"),
    "FrequentElections": {"node_groups": 1, "node_leader_changes_total": ("+2", "+0.5")},
    "FrequentElectionsWeekly": {"node_groups": 1, "node_leader_changes_total": ("+1", "+0.25")},
    "CertificateExpiring": certificate(20, 21),
    "CertificateExpiringCritical": certificate(2, 3),
    "ClockSkew": {"node_clock_offset_seconds": (-6, 4), "node_clock_skewed": 0},
    "DeadMessages": {"queue_dead_messages": (1, 0)},
    "JobFailed": {"stream_failed_jobs": (1, 0)},
    "JobRestarting": {"stream_job_failures": (3, 2)},
    "JobPending": {"stream_job_running": 0, "stream_job_failures": (0, 1)},
    "JobStalled": {"stream_job_stalled": (1, 0)},
    "JobLagging": {"stream_job_lag_rows": ("+1000", 50000)},
    "JobDroppingRows": {
        "stream_job_late_rows_total": ("+1", 5),
        "stream_job_skipped_lines_total": 0,
    },
    "JobWatermarkAhead": {"stream_job_watermark_ahead_seconds": (3600, 1)},
    "CheckpointOverdue": {"stream_job_checkpoint_age_seconds": 70, "stream_job_running": (1, 0)},
    "ReplicationLag": {"node_lag_max_seconds": (1.5, 0.5)},
    "ReplicationBacklog": {"node_lag_entries_max": (60000, 40000)},
    "LogCorruption": {"node_corrupt_entries_total": ("+1", 0)},
    "WritesLost": {"node_replicas_diverged_total": ("+1", 0)},
    "CorruptionAtStartup": {"node_startup_corruptions": (1, 0)},
    "ConnectionsRefused": {
        "http_connections_refused_total": 0,
        "resp_connections_refused_total": ("+1", 5),
    },
    "MemoryHigh": {
        "state_bytes": 90,
        "state_evictable_bytes": (0, 20),
        "state_max_bytes": 100,
        "state_spillable_bytes": 0,
    },
    "MemoryFull": {
        "state_bytes": 88,
        "state_evictable_bytes": 0,
        "state_max_bytes": 100,
        "state_spillable_bytes": (0, 20),
    },
    "Spilling": {"state_spilled_bytes": ("+1000", 1000)},
    "SpillHigh": {"state_spilled_bytes": (81, 79), "state_spilled_max_bytes": 100},
    "WritesThrottled": {"node_throttled_seconds_total": ("+12", "+3")},
    "DiskLow": {
        "disk_free_bytes": (2e9, 4e9),
        "state_bytes": 5e8,
        "state_spilled_bytes": 15e8,
        "disk_bytes": 1e10,
    },
    "DiskFull": {"disk_free_bytes": (1, 3), "disk_reserve_bytes": 2},
    "QueueBacklog": {"queue_waiting_messages": ("+10000", 500000)},
    "TasksPending": {"task_waiting_tasks": 1, "task_running_tasks": (0, 1)},
    "CacheWritesLost": {"cache_lost_writes_total": ("+1", 0)},
    "BackgroundTaskFailing": {"node_retries_total": ("+1", 5)},
    "BackupOverdue": {"backup_completed_timestamp_seconds": (NOW - 27 * 3600, NOW - 25 * 3600)},
    "ArchiveLagging": {"archive_lag_seconds": (1000, 800)},
    "ArchiveMissing": {"archive_missing": (1, 0)},
    # A node whose disk is full sets the limit to 0.
    "ArchiveLogNearlyFull": {"backup_log_bytes": 80, "backup_log_max_bytes": (100, 0)},
    "ArchiveGap": {"archive_gap_timestamp_seconds": (NOW - 23 * 3600, NOW - 25 * 3600)},
    "ChecksumMismatch": {"node_checksum_mismatches_total": ("+1", 0)},
    "GroupHalted": {"node_groups_halted": (1, 0)},
}
RECORDS = {
    "records_processed_total": ("stream_job_rows_total", 7, 7),
    "checkpoint_age_seconds": ("stream_job_checkpoint_age_seconds", 7, 7),
}


def promtool_case(series, expression, expected):
    inputs = [
        {
            "series": name if name.startswith("up{") else f"quorate_{name}",
            "values": f"0{value}x{MINUTES}" if isinstance(value, str) else f"{value:f}+0x{MINUTES}",
        }
        for name, value in series.items()
    ]
    return {
        "interval": "1m",
        "input_series": inputs,
        "promql_expr_test": [
            {
                "expr": expression,
                "eval_time": f"{MINUTES}m",
                "exp_samples": [{"labels": "{}", "value": expected}],
            }
        ],
    }


def test_each_rule_has_a_case():
    rules = [
        rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]
    ]
    assert {rule.get("alert") or rule["record"] for rule in rules} == {
        *(f"Quorate{name}" for name in CASES),
        *RECORDS,
    }


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
def test_each_rule_fires_exactly_when_it_should(tmp_path):
    cases = [
        promtool_case({name: value}, f"sum({record})", expected)
        for record, (name, value, expected) in RECORDS.items()
    ]
    for alert, series in CASES.items():
        firing = f'count(ALERTS{{alertname="Quorate{alert}",alertstate="firing"}}) or vector(0)'
        for index, expected in enumerate((1, 0)):
            chosen = {
                name: value[index] if isinstance(value, tuple) else value
                for name, value in series.items()
            }
            cases.append(promtool_case(chosen, firing, expected))
    (tmp_path / "cases.yaml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": cases}))
    done = subprocess.run(
        ["promtool", "test", "rules", tmp_path / "cases.yaml"],
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
