#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures Quorate under the loads of the five systems that it replaces, and prints the main
figures beside the published ones. It saves all figures after each step, and then writes all tables,
both into the folder of --dir. The machine should be idle.
"""

import argparse
import contextlib
import ctypes
import datetime
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
import traceback

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [
    str(ROOT / folder)
    for folder in (
        "bench",
        "bench/streams",
        "examples",
        "test/support",
        "test/streams/helpers",
        "clients/python",
    )
]

import elixir_client  # noqa: E402
import kafka_jobs  # noqa: E402
import locust_run  # noqa: E402
import page  # noqa: E402
import plots  # noqa: E402
from results import BINARY, describe_run  # noqa: E402

PR_SET_CHILD_SUBREAPER = 36


def bench(*words):
    """Returns a step that runs `./dev bench` with these arguments."""

    def run(directory, quick):
        report = directory / "report.json"
        subprocess.run(
            [
                BINARY,
                "bench",
                "dev",
                *words,
                *["--quick"] * quick,
                "--dir",
                directory,
                "--json",
                report,
            ],
            check=True,
        )
        return {row["id"]: row["value"] for row in json.loads(report.read_text())["rows"]}

    return run


# Each step gets a directory and the flag --quick, and returns its figures by name.
STEPS = {
    "concord-reads": bench("embedded", "--only", "reads,local"),
    "concord-synced": bench("embedded", "--only", "bare,synced"),
    "concord-unsynced": bench("embedded", "--only", "unsynced"),
    "concord-tail": bench("embedded", "--only", "tail"),
    "concord-elixir": elixir_client.measure,
    "mesi-services": bench(
        "services",
        "--only",
        "nodes1_stage,nodes1_saturated,nodes3_stage,nodes3_saturated,nodes3_hits",
    ),
    "mesi-latency": bench("services", "--only", "nodes1_paced,nodes3_paced,nodes3_failure"),
    "mesi-scaling": bench("services", "--only", "nodes5,nodes7,nodes9"),
    "locust": locust_run.measure,
    "coordinator-operations": bench(
        "redundancy", "--cluster-sizes", "1,3,5,7", "--runs", "1", "--only", "operations"
    ),
    "coordinator-usage": bench(
        "redundancy",
        "--cluster-sizes",
        "1,3,5,7",
        "--only",
        "memory,usage,pool_3,clients_3,clients_5,batch_3,failover,recovery_3,recovery_5",
    ),
    "coordinator-compaction": bench("redundancy", "--only", "compaction"),
    "coordinator-regions": bench("regions", "--only", "r2_,r30_,r70_"),
    "streams-kafka": kafka_jobs.measure,
    "streams-flink": kafka_jobs.measure_flink,
    "streams-checkpoints": kafka_jobs.measure_checkpoints,
}


def idle_or_own_seconds():
    """Like the function of this name in bench/common/report.cc, for steps of any kind."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    idle_and_iowait = pathlib.Path("/proc/stat").read_text().split()[4:6]
    return sum(map(int, idle_and_iowait)) / os.sysconf("SC_CLK_TCK") + sum(os.times()[:4])


def medians_of(runs):
    """Returns the median of each figure. Every run must have measured the same figures."""
    names = set().union(*runs)
    return {name: float(f"{statistics.median(run[name] for run in runs):.4g}") for name in names}


def measure_step(name, options):
    begin, before, runs = time.monotonic(), idle_or_own_seconds(), []
    for _ in range(options.runs):
        with tempfile.TemporaryDirectory(dir=options.dir) as directory:
            runs.append(STEPS[name](pathlib.Path(directory), options.quick))
    seconds = time.monotonic() - begin
    share = (idle_or_own_seconds() - before) / seconds / os.cpu_count()
    others = max(0, round(100 * (1 - share)))
    if others > page.BUSY_PERCENT:
        print(f"WARNING: other programs used {others} % of the processors during {name}")
    return {
        **describe_run(options.quick),
        "seconds": round(seconds),
        "other_load_percent": others,
        "runs": options.runs,
        "figures": medians_of(runs),
    }


def save(results, path):
    path.write_text(json.dumps(results, indent=1, sort_keys=True) + "\n")


def measure(results, names, options):
    """Runs the steps. Returns those that failed, which a file also lists for --resume."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)  # orphans count as our own load
    os.environ["PATH"] = f"{pathlib.Path(BINARY).parent}{os.pathsep}{os.environ['PATH']}"
    pending, saved = options.dir / "originals-pending.json", options.dir / "originals.json"
    if options.resume:
        if not pending.exists():
            sys.exit("bench originals: there is no interrupted run to resume")
        names, options.quick, options.runs = json.loads(pending.read_text())
        results |= json.loads(saved.read_text())
    save(results, saved)
    begin, left = time.monotonic(), list(names)
    pending.write_text(json.dumps([left, options.quick, options.runs]))
    for done, name in enumerate(names):
        elapsed = datetime.timedelta(seconds=round(time.monotonic() - begin))
        print(f"\n==== step {done + 1} of {len(names)}: {name} ({elapsed} so far)", flush=True)
        try:
            results[name] = measure_step(name, options)
        except Exception:  # the other steps can still run
            traceback.print_exc()
            continue
        save(results, saved)
        left.remove(name)
        pending.write_text(json.dumps([left, options.quick, options.runs]))
    return left


def publish(measured):
    """Writes the tracked files. The steps that were not measured keep their figures."""
    results = json.loads(page.RESULTS.read_text()) | measured
    save(results, page.RESULTS)
    page.PAGE.write_text(page.text_of(results))
    page.README.write_text(page.readme_of(results))
    plots.draw_all(page.figures_of(results), ROOT / "docs/images")
    print(
        f"Wrote {page.PAGE.relative_to(ROOT)}. Check that the verdicts of its overview, of "
        "docs/reports/originals.md and of README.md still hold."
    )


def main():
    parser = argparse.ArgumentParser(prog="./dev bench originals", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="use short loads")
    parser.add_argument(
        "--runs",
        type=int,
        default=3,
        choices=range(1, 100),
        metavar="N",
        help="take the median of N runs (default: 3)",
    )
    parser.add_argument(
        "--only",
        nargs="+",
        choices=sorted({*page.HEADLINES, *STEPS}),
        default=[*page.HEADLINES],
        metavar="NAME",
        help="these systems or steps: %(choices)s",
    )
    parser.add_argument("--resume", action="store_true", help="continue an interrupted run")
    parser.add_argument(
        "--write",
        action="store_true",
        help="also store the figures in bench/originals/results.json, and redraw",
    )
    parser.add_argument(
        "--redraw", action="store_true", help="only write the pages and plots from that file"
    )
    parser.add_argument(
        "--dir",
        type=lambda path: pathlib.Path(path).resolve(),
        default=ROOT / "build/bench-data",
        help="where the servers keep their data",
    )
    options = parser.parse_args()
    if options.redraw:
        publish({})
        return
    options.dir.mkdir(parents=True, exist_ok=True)
    results = {}
    failed = measure(
        results, [name for name in STEPS if name.startswith(tuple(options.only))], options
    )
    for system in dict.fromkeys(name.partition("-")[0] for name in results):
        print(f"\n{system}\n{page.headlines_of(system, page.figures_of(results))}")
    (options.dir / "originals.md").write_text(page.tables_of(results))
    print(f"All tables are in {options.dir / 'originals.md'}.")
    if options.write:
        publish(results)
    if failed:
        sys.exit(f"bench originals: FAILED: {', '.join(failed)}; --resume repeats these steps")


if __name__ == "__main__":
    main()
