#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Repeats the comparisons of the README. Then it writes
bench/results.json, the figures in the README and in docs/reports/performance.md, and a plot.
Commit all four. The machine should be idle.
"""

import argparse
import datetime
import json
import math
import os
import pathlib
import platform
import re
import statistics
import subprocess
import sys
import tempfile
import textwrap
import time

import peers

ROOT = pathlib.Path(__file__).resolve().parent.parent
BINARY = os.environ.get("QUORATE_BINARY") or ROOT / "build/release/quorate"
RESULTS, README = ROOT / "bench/results.json", ROOT / "README.md"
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
    "set_everysec": "SET, 50 clients, Valkey syncing once a second",
}
# The README always shows these rows. Of those with 50 clients and equal syncs, it adds the best and
# the worst.
COMMON_ROWS, OTHER_SETUPS = ("set", "get"), ("set_one_client", "set_everysec")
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
            sys.exit("bench results: a bench has failed, so nothing is written")
        return json.load(file)


def report_of(*command):
    report = json_of(*command)
    if skipped := [row["id"] for row in report["rows"] if row["value"] is None]:
        sys.exit(f"bench results: these rows were skipped: {skipped}")
    return report


def use_peer(name):
    if (folder := peers.fetch(name)) is None:
        sys.exit(f"bench results: {name} must have the version in bench/peers.py")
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


def measure_memory(options, size):
    use_peer("redis")
    # The exit code 1 means that a row has missed its target. It is published all the same.
    runs = [
        json_of(
            sys.executable, ROOT / "bench/kv/memory.py", *size, "--only", *MEMORY_ROWS, codes=(0, 1)
        )
        for _ in range(options.runs)
    ]
    return [
        {
            "what": row,
            **{
                name: round(statistics.median(run[row][name] for run in runs))
                for name in ("bytes", "peer_bytes")
            },
        }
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
        sys.exit("bench results: Kafka or Flink is missing; see --only")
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


def describe_run(quick):
    commit = subprocess.check_output(["git", "-C", ROOT, "rev-parse", "--short", "HEAD"], text=True)
    processor = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    machine = f"{os.cpu_count()} cores of {processor[1] if processor else platform.machine()}"
    return {
        "date": str(datetime.date.today()),
        "commit": commit.strip(),
        "machine": machine,
        "size": "quick" if quick else "full",
        "build": "optimized" if pathlib.Path(BINARY).parent.name == "optimized" else "default",
    }


def measure(options):
    """Returns the results, in which the parts that were not chosen keep their earlier figures."""
    results = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    for name in options.only or PARTS:
        results[name] = {
            **describe_run(options.quick),
            "busy_percent_before": busy_percent(),
            "rows": PARTS[name](options, ["--quick"] * options.quick),
        }
    return {name: results[name] for name in PARTS if name in results}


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
    machines = " and ".join(sorted({part["machine"] for part in results.values()}))
    builds = " and the ".join(sorted({part["build"] for part in results.values()}))
    commits = " and ".join(sorted({part["commit"] for part in results.values()}))
    lines += [
        "",
        f"![The same ratios as a plot](../images/{PLOT.name})",
        "",
        f"These are the medians of [{len(speed_rows(results)[0]['runs'])} runs]"
        f"(../../{RESULTS.relative_to(ROOT)}), with all servers and the load on {machines}. "
        f"They measure the {builds} [build](#two-builds) of commit {commits}.",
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


def draw_plot(results):
    from matplotlib.figure import Figure

    rows = speed_rows(results)[::-1]
    labels, found = [f"{row['what']}\n{row['peer']}" for row in rows], list(map(ratios, rows))
    image = Figure((9, 0.6 + len(rows) / 2), layout="constrained")
    axes = image.subplots()
    axes.plot(list(map(statistics.median, found)), labels, "o", label="median")
    axes.hlines(labels, list(map(min, found)), list(map(max, found)), label="range of the runs")
    axes.axvline(1, color="black", linewidth=1)
    axes.set_xscale("log", base=2)
    axes.xaxis.set_major_formatter("{x:g}")
    axes.set_xlabel("rate of Quorate, divided by that of the other system")
    axes.grid(alpha=0.3)
    axes.legend()
    save_plot(image, PLOT)


def summary_of(results):
    """Returns the README's short table."""
    rows = results["valkey"]["rows"]
    common, others = (
        [VALKEY_ROWS[name] for name in names] for names in (COMMON_ROWS, OTHER_SETUPS)
    )
    ranked = sorted(
        (row for row in rows if row["what"] not in others),
        key=lambda row: statistics.median(ratios(row)),
    )
    notes = {
        ranked[-1]["what"]: f" (the best of {len(ranked)} loads)",
        ranked[0]["what"]: f" (the worst of {len(ranked)} loads)",
    }
    lines = [
        "",
        "| Load from `valkey-benchmark` | Quorate, requests per second | Relative to Valkey |",
        "|---|--:|--:|",
    ]
    for row in rows:
        if row["what"] in (*common, *notes, *others):
            what = re.sub(r"^[A-Z]+\b", r"`\g<0>`", row["what"]) + notes.get(row["what"], "")
            rate = median(run["per_second"] for run in row["runs"])
            lines.append(f"| {what} | {rate} | {median(ratios(row))}× |")
    etcd, flink = (results[name]["rows"][0] for name in ("etcd", "streams"))
    paragraphs = [
        f"These are the medians of {len(rows[0]['runs'])} runs against {VALKEY}. The servers "
        f"shared {results['valkey']['machine']} with the load generator.",
        f"With 64 clients, Quorate stores {median(ratios(etcd))} times as many keys per second as "
        f"{etcd['peer'].removesuffix(', by gRPC')}. In one windowed SQL query over Kafka (Nexmark "
        f"q5), it processes {median(ratios(flink))} times as many events per CPU second as "
        f"{flink['peer']}.",
    ]
    return "\n".join([*lines, *(f"\n{textwrap.fill(text, 110)}" for text in paragraphs), "", ""])


def pages_of(results):
    """Returns the text of each page, with these results in its generated section."""
    return {
        path: TABLE.sub(lambda _, text=text: text, path.read_text(), 1)
        for path, text in ((README, summary_of(results)), (PAGE, table_of(results)))
    }


def main():
    parser = argparse.ArgumentParser(prog="./dev bench results", description=__doc__)
    parser.add_argument("--runs", type=int, default=3, choices=range(1, 100), metavar="N")
    parser.add_argument("--dir", default=ROOT / "build/bench-data", help="the servers' data folder")
    parser.add_argument("--quick", action="store_true", help="a short run; do not commit results")
    parser.add_argument("--only", nargs="+", choices=PARTS, help="measure only these parts again")
    parser.add_argument("--redraw", action="store_true", help="only redraw from bench/results.json")
    options = parser.parse_args()
    if not options.redraw:
        RESULTS.write_text(json.dumps(measure(options), indent=1) + "\n")
    results = json.loads(RESULTS.read_text())
    for path, text in pages_of(results).items():
        path.write_text(text)
    draw_plot(results)
    print(table_of(results))


if __name__ == "__main__":
    main()
