#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the targets of build/fuzz/quorate-fuzz, and reports their failures and coverage."""

import argparse
import collections
import concurrent.futures
import functools
import json
import os
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
BUILD = ROOT / "build" / "fuzz"
PROGRAM = BUILD / "quorate-fuzz"
# The timeout for one input. It allows for the sanitizers and a busy machine.
SECONDS_FOR_INPUT = 30

Run = collections.namedtuple("Run", "ok output processor_seconds")


@functools.cache
def llvm_tool(name):
    """Returns the path of the tool that belongs to the compiler of the fuzzers."""
    compiler = re.search(
        r"^CMAKE_CXX_COMPILER:\w+=(.*)", (BUILD / "CMakeCache.txt").read_text(), re.MULTILINE
    )[1]
    return pathlib.Path(compiler).resolve().with_name(name)


def start(target, *arguments, profile=os.devnull):
    environment = {
        **os.environ,
        "LLVM_PROFILE_FILE": str(profile),
        "ASAN_SYMBOLIZER_PATH": llvm_tool("llvm-symbolizer"),
        "UBSAN_OPTIONS": "print_stacktrace=1",
        **({"QUORATE_FUZZ": target} if target else {}),
    }
    with subprocess.Popen(
        [PROGRAM, *arguments],
        cwd=ROOT,
        env=environment,
        text=True,
        errors="replace",
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as process:
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
    return Run(status == 0, output, usage.ru_utime + usage.ru_stime)


def corpus_of(target):
    folder = BUILD / "corpus" / target
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def fuzz(target, seconds):
    """Runs one target and prints its result. Returns whether it found no failure."""
    found = BUILD / f"found-{target}"
    found.unlink(missing_ok=True)
    done = start(
        target,
        corpus_of(target),
        f"-max_total_time={seconds}",
        "-max_len=1500",
        f"-timeout={SECONDS_FOR_INPUT}",
        "-rss_limit_mb=4096",
        "-print_final_stats=1",
        f"-exact_artifact_path={found}",
        f"-report_slow_units={SECONDS_FOR_INPUT}",
    )
    if done.ok:
        runs = re.search(r"number_of_executed_units: (\d+)", done.output)[1]
        print(
            f"ok     {target}: {int(runs):,} inputs in {seconds} s, "
            f"with {done.processor_seconds:.0f} s of processor time",
            flush=True,
        )
        return True
    progress = re.compile(r"#\d+\t|INFO:|\s*NEW_FUNC")
    lines = [line for line in done.output.splitlines() if not progress.match(line)]
    report = [f"FAILED fuzzer {target}", *(line[:200] for line in lines[:40])]
    if found.exists():
        report += [
            f"Repeat it by: QUORATE_FUZZ={target} {PROGRAM.relative_to(ROOT)} "
            f"{found.relative_to(ROOT)}",
            "With the fix, add this line to test/fuzz/testdata/found.txt:",
            f"{target} {found.read_bytes().hex()}",
        ]
    print("\n".join(report), flush=True)
    return False


def print_coverage(targets):
    profiles = [BUILD / f"{target}.profraw" for target in targets]
    for target, profile in zip(targets, profiles):
        start(target, corpus_of(target), "-runs=0", profile=profile)
    merged = BUILD / "all.profdata"
    subprocess.run([llvm_tool("llvm-profdata"), "merge", "-o", merged, *profiles], check=True)
    report = subprocess.run(
        [llvm_tool("llvm-cov"), "export", "-summary-only", f"-instr-profile={merged}", PROGRAM],
        check=True,
        capture_output=True,
    ).stdout
    covered, lines = collections.Counter(), collections.Counter()
    for file in json.loads(report)["data"][0]["files"]:
        folder = re.search(r"\b(?:src|programs)/(.+)/[^/]+$", file["filename"])
        if folder and not re.search(r"_test\.|/cli[^/]*$", file["filename"]):
            covered[folder[1]] += file["summary"]["lines"]["covered"]
            lines[folder[1]] += file["summary"]["lines"]["count"]
    print(f"\n{'folder':28}{'lines':>7}  reached")
    for folder in sorted(name for name in lines if covered[name]):
        print(f"{folder:28}{lines[folder]:7}  {100 * covered[folder] // lines[folder]:5} %")


def main():
    parser = argparse.ArgumentParser(prog="./dev fuzz", description=__doc__)
    parser.add_argument("targets", nargs="*")
    parser.add_argument("--seconds", type=int, default=60, help="time per target; 0: do not fuzz")
    parser.add_argument("--coverage", action="store_true")
    parser.add_argument("--jobs", type=int, default=1)
    options = parser.parse_args()
    known = re.findall(r"^\w+$", start(None).output, re.M)  # without libFuzzer's own messages
    if not known:
        sys.exit(f"{PROGRAM} does not start")
    if unknown := set(options.targets) - set(known):
        parser.error(f"there is no target {min(unknown)}; there are: {' '.join(known)}")
    targets = options.targets or known
    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        results = list(
            pool.map(
                lambda target: fuzz(target, options.seconds), targets if options.seconds > 0 else []
            )
        )
    if options.coverage:
        print_coverage(targets)
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
