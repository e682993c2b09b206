#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures Quorate under the loads of the five systems that it implements, and prints its figures
beside the published ones. It saves each step in the folder of --dir. The host should be idle.
"""

import argparse
import contextlib
import ctypes
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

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
import recording  # noqa: E402
from recording import BINARY  # noqa: E402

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
    "concord-writes": bench("embedded", "--only", "synced"),
    "concord-reads": bench("embedded", "--only", "reads_3"),
    "concord-tail": bench("embedded", "--only", "tail_synced"),
    "concord-elixir": elixir_client.measure,
    "mesi": bench("services", "--only", "nodes1,nodes3"),
    "locust": locust_run.measure,
    "coordinator-operations": bench(
        "redundancy", "--cluster-sizes", "1,3,5", "--runs", "1", "--only", "operations"
    ),
    "coordinator-usage": bench(
        "redundancy",
        "--cluster-sizes",
        "1,3,5,7",
        "--only",
        "memory,usage,clients_3,clients_5,batch_3,failover,recovery_3,recovery_5",
    ),
    "coordinator-regions": bench("regions", "--only", "r2_,r30_,r70_"),
    "streams-kafka": kafka_jobs.measure,
    "streams-checkpoints": kafka_jobs.measure_checkpoints,
}
# With --quick, these long steps run only once.
LONG_STEPS = {"concord-tail", "coordinator-usage", "coordinator-regions", "streams-checkpoints"}


def idle_or_own_seconds():
    """Like the function of this name in bench/common/report.cc, for steps of any kind."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    idle_and_iowait = pathlib.Path("/proc/stat").read_text().split()[4:6]
    return sum(map(int, idle_and_iowait)) / os.sysconf("SC_CLK_TCK") + sum(os.times()[:4])


def medians_of(runs):
    """Returns the median of each figure. Every run must have measured the same figures."""
    names = sorted(set().union(*runs))
    return {name: float(f"{statistics.median(run[name] for run in runs):.4g}") for name in names}


def measure_step(name, options):
    conditions = recording.Conditions(options.dir, options.quick)
    begin, before, runs = time.monotonic(), idle_or_own_seconds(), []
    for _ in range(1 if options.quick and name in LONG_STEPS else options.runs):
        with tempfile.TemporaryDirectory(dir=options.dir) as directory:
            runs.append(STEPS[name](pathlib.Path(directory), options.quick))
        conditions.calibrate()
    seconds = time.monotonic() - begin
    share = (idle_or_own_seconds() - before) / seconds / os.cpu_count()
    others = max(0, round(100 * (1 - share)))
    if others > page.BUSY_PERCENT:
        print(f"WARNING: other programs used {others} % of the CPUs during {name}")
    return {
        **conditions.describe(),
        "seconds": round(seconds),
        "other_load_percent": others,
        "runs": len(runs),
        "figures": medians_of(runs),
    }


def measure(options):
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)  # orphans count as our own load
    os.environ["PATH"] = f"{pathlib.Path(BINARY).parent}{os.pathsep}{os.environ['PATH']}"
    options.dir.mkdir(parents=True, exist_ok=True)
    steps = recording.Recording(recording.ORIGINALS, options.dir / "originals.json", STEPS)
    chosen = [name for name in STEPS if name.startswith(tuple(options.only))]
    failed = steps.measure(
        steps.unfinished(chosen) if options.resume else chosen,
        lambda name: measure_step(name, options),
    )
    measured = {name: step for name, step in steps.current_steps().items() if name in chosen}
    print(f"\n{page.tables_of(measured)}")
    if failed:
        sys.exit(f"bench originals: FAILED: {', '.join(failed)}; add --resume to repeat them")
    if options.write:
        steps.store()


def redraw():
    results = recording.read_unmixed(recording.ORIGINALS)
    page.PAGE.write_text(page.text_of(results))
    page.README.write_text(page.readme_of(results))
    plots.draw_all(results, ROOT / "docs/images")
    print(
        f"Wrote {page.PAGE.relative_to(ROOT)}. Check that its text, and that of "
        "docs/reports/originals.md and README.md, still agrees with the figures."
    )
    recording.warn_if_readme_is_mixed()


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
        choices=sorted({*STEPS, *(name.partition("-")[0] for name in STEPS)}),
        default=[*STEPS],
        metavar="NAME",
        help="these systems or steps: %(choices)s",
    )
    parser.add_argument(
        "--resume", action="store_true", help="measure only the steps that are missing or deviate"
    )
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
    if not options.redraw:
        measure(options)
    if options.write or options.redraw:
        redraw()


if __name__ == "__main__":
    main()
