#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Repeats the comparisons with Valkey, etcd, Flink and Redis. Then it writes bench/results.json,
the figures in the README and in docs/reports/performance.md, and a plot. Commit all four. The host
should be idle.
"""

import argparse
import json
import math
import os
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import textwrap
import time

import peers
import recording
from recording import BINARY, ROOT, distinct, host_of

RESULTS, README = recording.COMPARISONS, ROOT / "README.md"
PAGE = ROOT / "docs/reports/performance.md"
PLOT = ROOT / "docs/images/comparisons.svg"
TABLE = re.compile(r"(?<=<!-- \./dev bench results writes this -->\n).*?(?=<!-- end -->)", re.S)
VALKEY = f"Valkey {peers.VERSIONS['valkey']} with two replicas"
# The rows that the pages show, by their names in the benches.
VALKEY_ROWS = {
    "set": "SET, 50 clients",
    "get": "GET, 50 clients",
    "set_spread": "SET, 51 clients spread over all nodes",
    "get_spread": "GET, 51 clients spread over all nodes",
    "set_pipelined": "SET in pipelines of 16",
    "lpush_pipelined": "LPUSH in pipelines of 16",
    "zadd_pipelined": "ZADD in pipelines of 16",
    "eval": "a rate limiter in Lua",
    "set_one_client": "SET, one client",
    "set_cloud_disk": "SET, 50 clients, on an emulated cloud disk that adds 2 ms to each sync",
    "set_everysec": "SET, 50 clients, Valkey syncing once a second",
}
# The README shows these rows, and the worst of all.
README_ROWS = ("set", "get", "set_spread", "set_cloud_disk")
MEMORY_ROWS = [
    "string of 200 B",
    "list of 10 numbers",
    "sorted set of 10",
    "member of a huge sorted set",
    "waiting job of Sidekiq",
    "waiting job of BullMQ",
]
STREAMS = "SQL over Kafka (Nexmark q5), events per CPU second", "Apache Flink {flink}"


# ---- measuring ----------------------------------------------------------------------------------


def json_of(*command, codes=(0,)):
    with tempfile.NamedTemporaryFile() as file:
        if subprocess.run([*command, "--json", file.name], check=False).returncode not in codes:
            raise RuntimeError(f"this benchmark has failed: {command}")
        return json.load(file)


def report_of(*command):
    report = json_of(*command)
    if skipped := [row["id"] for row in report["rows"] if row["value"] is None]:
        raise RuntimeError(f"these rows were skipped: {skipped}")
    return report


def use_peer(name):
    if (folder := peers.fetch(name)) is None:
        raise RuntimeError(f"{name} must have the version in bench/peers.py")
    os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"


def busy_percent():
    def ticks():
        return [int(word) for word in pathlib.Path("/proc/stat").read_text().split()[1:9]]

    before = ticks()
    time.sleep(1)
    spent = [now - then for now, then in zip(ticks(), before)]
    return round(100 * (1 - (spent[3] + spent[4]) / sum(spent)))


def measure_valkey(options, size):
    use_peer("valkey")
    figures = json_of(
        sys.executable,
        ROOT / "bench/kv/valkey.py",
        "--runs",
        str(options.runs),
        "--replicas",
        "2",
        "--only",
        *VALKEY_ROWS,
        "--dir",
        options.dir,
        *size,
    )
    return [
        {
            "what": what,
            "peer": VALKEY,
            "runs": [
                ours | {f"peer_{key}": value for key, value in theirs.items()}
                for ours, theirs in zip(figures[row]["quorate"], figures[row]["valkey"])
            ],
        }
        for row, what in VALKEY_ROWS.items()
    ]


def measure_etcd(options, size):
    use_peer("etcd")
    reports = [
        report_of(
            BINARY, "bench", "dev", "kv", "--only", "etcd_put64_x", "--dir", options.dir, *size
        )
        for _ in range(options.runs)
    ]
    return [
        {
            "what": "puts, 64 clients",
            "peer": f"three nodes of etcd {reports[0]['machine']['etcd']}, by gRPC",
            "runs": [report["rows"][0]["figures"] for report in reports],
        }
    ]


def measure_memory(_options, size):
    use_peer("redis")
    # Memory hardly varies, so one run suffices. The exit code 1 means that a row has missed its
    # target. It is published all the same.
    figures = json_of(
        sys.executable, ROOT / "bench/kv/memory.py", *size, "--only", *MEMORY_ROWS, codes=(0, 1)
    )
    return [
        {"what": row, **{name: round(figures[row][name]) for name in ("bytes", "peer_bytes")}}
        for row in MEMORY_ROWS
    ]


def measure_streams(options, size):
    report = report_of(
        sys.executable,
        ROOT / "bench/streams/measure.py",
        "--only",
        "kafka_q5,flink_q5",
        "--runs",
        str(options.runs),
        *size,
    )
    ours, theirs = (
        [row["value"] for row in report["rows"] if row["id"] == name]
        for name in ("kafka_q5", "flink_q5")
    )
    if not len(ours) == len(theirs) == options.runs:
        raise RuntimeError("Kafka or Flink is missing")
    runs = [
        {
            "per_second": round(one),
            "cpu_us": round(1e6 / one, 3),
            "peer_per_second": round(other),
            "peer_cpu_us": round(1e6 / other, 3),
        }
        for one, other in zip(ours, theirs)
    ]
    return [{"what": STREAMS[0], "peer": STREAMS[1].format(**report["machine"]), "runs": runs}]


PARTS = {
    "valkey": measure_valkey,
    "etcd": measure_etcd,
    "streams": measure_streams,
    "memory": measure_memory,
}


def measure_part(name, options):
    busy = busy_percent()
    conditions = recording.Conditions(options.dir, options.quick)
    rows = PARTS[name](options, ["--quick"] * options.quick)
    conditions.calibrate()
    return {**conditions.describe(), "busy_percent_before": busy, "rows": rows}


def measure(options):
    options.dir.mkdir(parents=True, exist_ok=True)
    parts = recording.Recording(RESULTS, options.dir / "results.json", PARTS)
    chosen = parts.unfinished(options.only) if options.resume else options.only
    if failed := parts.measure(chosen, lambda name: measure_part(name, options)):
        sys.exit(f"bench results: FAILED: {', '.join(failed)}; add --resume to repeat them")
    parts.store()


# ---- the table and the plot ---------------------------------------------------------------------


def rounded(value):
    digits = 1 - math.floor(math.log10(value))
    return f"{round(value, digits):,.{max(digits, 0)}f}"


def median(values):
    return rounded(statistics.median(values))


def ratios(row):
    return [run["per_second"] / run["peer_per_second"] for run in row["runs"]]


def speed_rows(results):
    return [row for part in results.values() for row in part["rows"] if "runs" in row]


def table_of(results):
    lines = [
        "",
        "| load | compared with | relative throughput | requests a second | "
        "CPU time per request | CPU time of the other system |",
        "|---|---|---|---|---|---|",
    ]
    for row in speed_rows(results):
        rate, ours, theirs = (
            median(run[name] for run in row["runs"])
            for name in ("per_second", "cpu_us", "peer_cpu_us")
        )
        lines.append(
            f"| {row['what']} | {row['peer']} | **{median(ratios(row))}** | {rate} | "
            f"{ours} µs | {theirs} µs |"
        )
    parts = results.values()
    lines += [
        "",
        f"![The same ratios as a plot](../images/{PLOT.name})",
        "",
        f"These are the medians of [{len(speed_rows(results)[0]['runs'])} runs]"
        f"(../../{RESULTS.relative_to(ROOT)}), with all servers and the load on {host_of(parts)}. "
        f"They measure the {distinct(parts, 'build')} [build](#two-builds) of commit "
        f"{distinct(parts, 'commit')}.",
        "",
    ]
    if "memory" in results:
        peer = f"Redis {peers.VERSIONS['redis']}"
        lines += [
            f"| memory per item, in bytes | one Quorate node | {peer} | ratio |",
            "|---|---|---|---|",
            *(
                f"| {row['what']} | {row['bytes']} | {row['peer_bytes']} | "
                f"**{row['bytes'] / row['peer_bytes']:.2f}** |"
                for row in results["memory"]["rows"]
            ),
            "",
        ]
    return "\n".join(lines)


def save_plot(image, path):
    """The plot is reproducible: the same results always give an identical file."""
    import matplotlib  # the gate does not install it

    with matplotlib.rc_context({"svg.hashsalt": "quorate", "svg.fonttype": "none"}):
        image.savefig(path, metadata={"Date": None, "Creator": None})


def add_titles(image, title, conditions):
    image.suptitle(title, weight="bold")
    image.supxlabel(textwrap.fill(conditions + ".", round(13 * image.get_figwidth())), size="small")


def draw_plot(results):
    from matplotlib.figure import Figure

    rows = speed_rows(results)[::-1]
    labels, found = [f"{row['what']}\n{row['peer']}" for row in rows], list(map(ratios, rows))
    image = Figure((9, 1.4 + len(rows) / 2), layout="constrained")
    axes = image.subplots()
    axes.plot(list(map(statistics.median, found)), labels, "o", label="median")
    axes.hlines(labels, list(map(min, found)), list(map(max, found)), label="range of the runs")
    axes.axvline(1, color="black", linewidth=1)
    axes.set_xscale("log", base=2)
    axes.xaxis.set_major_formatter("{x:g}")
    axes.set_xlabel("rate of Quorate, divided by that of the other system")
    axes.grid(alpha=0.3)
    axes.legend()
    runs, host = len(rows[0]["runs"]), host_of(results.values())
    conditions = f"{runs} runs, in which all servers and the load share {host}"
    add_titles(image, "Quorate's throughput relative to other systems", conditions)
    save_plot(image, PLOT)


def summary_of(results):
    """Returns the README's short table."""
    rows = results["valkey"]["rows"]
    worst = min(rows, key=lambda row: statistics.median(ratios(row)))
    chosen = [VALKEY_ROWS[name] for name in README_ROWS]
    lines = [
        "",
        "| Load from `valkey-benchmark` | Quorate, requests per second | Relative to Valkey |",
        "|---|--:|--:|",
    ]
    for row in rows:
        if row["what"] in chosen or row is worst:
            what = re.sub(r"^[A-Z]+\b", r"`\g<0>`", row["what"])
            what += f" (our worst of {len(rows)} loads)" * (row is worst)
            rate = median(run["per_second"] for run in row["runs"])
            lines.append(f"| {what} | {rate} | {median(ratios(row))}× |")
    conditions = (
        f"These are the medians of {len(rows[0]['runs'])} runs of three nodes against {VALKEY}, "
        f"with all servers and the load on {recording.machine_of([results['valkey']])}."
    )
    return "\n".join([*lines, "", textwrap.fill(conditions, 110), "", ""])


def pages_of(results):
    """Returns the text of each page, with these results in its generated section."""
    return {
        path: TABLE.sub(lambda _, text=text: text, path.read_text(), 1)
        for path, text in ((README, summary_of(results)), (PAGE, table_of(results)))
    }


def main():
    parser = argparse.ArgumentParser(prog="./dev bench results", description=__doc__)
    parser.add_argument("--runs", type=int, default=3, choices=range(1, 100), metavar="N")
    parser.add_argument(
        "--dir",
        type=pathlib.Path,
        default=ROOT / "build/bench-data",
        help="the servers' data folder",
    )
    parser.add_argument("--quick", action="store_true", help="a short run; do not commit results")
    parser.add_argument(
        "--only", nargs="+", choices=PARTS, default=[*PARTS], help="measure only these parts again"
    )
    parser.add_argument(
        "--resume", action="store_true", help="measure only the parts that are missing or deviate"
    )
    parser.add_argument("--redraw", action="store_true", help="only redraw from bench/results.json")
    options = parser.parse_args()
    if not options.redraw:
        measure(options)
    results = recording.read_unmixed(RESULTS)
    for path, text in pages_of(results).items():
        path.write_text(text)
    draw_plot(results)
    print(table_of(results))
    recording.warn_if_readme_is_mixed()


if __name__ == "__main__":
    main()
