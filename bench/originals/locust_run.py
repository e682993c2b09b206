# SPDX-License-Identifier: Apache-2.0
"""The load of the Locust test: 50 Locust users send their requests to one node."""

import csv
import pathlib
import re
import subprocess
import time

from cluster import Cluster

ROOT = pathlib.Path(__file__).resolve().parents[2]
LOCUST = ROOT / "build/venv-locust/bin/locust"
COLUMNS = {
    "requests": "Request Count",
    "failures": "Failure Count",
    "rate": "Requests/s",
    "mean": "Average Response Time",
    "min": "Min Response Time",
    "max": "Max Response Time",
    **{f"p{part}": f"{part}%" for part in (50, 75, 90, 95, 99)},
}


def rows_of(path):
    return list(csv.DictReader(path.read_text().splitlines()))


def run_locust(node):
    """Returns figures such as "POST /lock mean". A failed request ends the bench."""
    client = node.client()
    before = client.get("/v1/locks:stats").json()["grants"]
    subprocess.run(
        [
            LOCUST,
            "-f",
            ROOT / "examples/locustfile.py",
            "--headless",
            "--users",
            "50",
            "--spawn-rate",
            "10",
            "--run-time",
            "30s",
            "--host",
            f"http://127.0.0.1:{node.http}",
            "--only-summary",
            "--stop-timeout",
            "10",  # a user that is stopped must release its lock
            "--csv",
            node.directory / "locust",
        ],
        check=True,
    )
    figures = {
        f"{row['Type']} {row['Name']} {name}".strip(): float(row[column])
        for row in rows_of(node.directory / "locust_stats.csv")
        for name, column in COLUMNS.items()
    }
    grants = client.get("/v1/locks:stats").json()["grants"] - before
    assert grants >= figures["POST /unlock requests"] > 0, "a lock was released but never granted"
    return figures


def rates_over_time(node):
    """Locust writes its total about once a second."""
    totals = [
        int(row["Total Request Count"])
        for row in rows_of(node.directory / "locust_stats_history.csv")
    ]
    intervals = ((begin, min(begin + 5, len(totals) - 1)) for begin in range(0, 30, 5))
    return {
        f"rate until {begin + 5}": (totals[end] - totals[begin]) / (end - begin)
        for begin, end in intervals
    }


def metric_of(cluster, name):
    return [
        float(
            re.search(rf"^quorate_{name} (\S+)", node.client().get("/metrics").body.decode(), re.M)[
                1
            ]
        )
        for node in cluster.nodes.values()
    ]


def measure_published_load(cluster, node):
    counters = {"cpu": ("process_cpu_seconds_total", 100), "mbit": ("net_sent_bytes_total", 8e-6)}
    before = {name: metric_of(cluster, metric) for name, (metric, _) in counters.items()}
    begin = time.monotonic()
    figures = run_locust(node)
    seconds = time.monotonic() - begin
    for name, (metric, scale) in counters.items():
        used = max(now - then for now, then in zip(metric_of(cluster, metric), before[name]))
        figures[name] = used * scale / seconds
    figures["memory"] = max(metric_of(cluster, "process_resident_bytes")) / 2**20
    return figures | rates_over_time(node)


def measure(directory, _quick):
    with Cluster(directory / "cluster") as cluster:
        node = cluster.start().wait_settled().leader()
        command = "cache configure default --entries-max 100 --eviction lru"
        command += f" --node 127.0.0.1:{node.http}"
        subprocess.run([node.binary, *command.split()], check=True)
        figures = measure_published_load(cluster, node)
    return {f"locust {name}": value for name, value in figures.items()}
