#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Prints the line coverage of the unit tests in build/coverage, by folder.

The unit tests of programs/sim run one seed of every plan, so the simulator counts too. It fails if
a folder that the layer table calls pure is below 90 %, or if src/resp as a whole is below 80 %.
"""

import argparse
import collections
import concurrent.futures
import fnmatch
import json
import os
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
BUILD = ROOT / "build/coverage"
PURE_PERCENT_MIN = 90
RESP_PERCENT_MIN = 80
TEST_CODE = re.compile(r"_test\.(cc|h)$|testing\.h$|^src/testing/")


def lines_of_object(notes):
    """Returns (file, line, was executed) for the lines of our code in one object."""
    report = subprocess.run(
        ["gcov", "--json-format", "--stdout", notes], cwd=BUILD, check=True, capture_output=True
    ).stdout
    files = (
        (os.path.relpath(BUILD / file["file"], ROOT), file["lines"])
        for file in json.loads(report)["files"]
    )
    return [
        (name, line["line_number"], line["count"] != 0)
        for name, lines in files
        if name.startswith(("src/", "programs/", "clients/")) and not TEST_CODE.search(name)
        for line in lines
    ]


def executed_lines():
    """A header line appears in many objects. It counts as executed if any of them executed it."""
    objects = subprocess.run(
        ["ninja", "-C", BUILD, "-t", "targets", "all"], check=True, text=True, capture_output=True
    ).stdout
    notes = [BUILD / f"{name}.gcno" for name in re.findall(r"^(\S+)\.o: CXX_COMP", objects, re.M)]
    files = collections.defaultdict(dict)
    with concurrent.futures.ProcessPoolExecutor() as pool:
        for lines in pool.map(lines_of_object, filter(pathlib.Path.exists, notes)):
            for name, number, is_executed in lines:
                files[name][number] = files[name].get(number) or is_executed
    return files


def kinds_of_layers():
    """Maps each folder of the layer table to its kind."""
    table = (ROOT / "docs/internals/layers.md").read_text().partition("| folders | may include")[2]
    rows = [row.split("|") for row in table.partition("\n\n")[0].splitlines()[2:]]
    return {name: row[-2] for row in rows for name in re.findall("`(.*?)`", row[1])}


def is_pure(folder, kinds):
    """A folder without a row inherits the row of its parent."""
    while folder:
        for name in (folder, re.sub(r"^service/\w+", "service/*", folder)):
            if name in kinds:
                return "pure" in kinds[name]
        folder = os.path.dirname(folder)
    return False


def print_missed(files, pattern):
    for name in sorted(fnmatch.filter(files, pattern)):
        text = (ROOT / name).read_text().splitlines()
        for number in sorted(number for number, hit in files[name].items() if not hit):
            print(f"{name}:{number}: {text[number - 1].strip()}")


def main():
    parser = argparse.ArgumentParser(prog="./dev coverage", description=__doc__)
    parser.add_argument(
        "--missed",
        metavar="FOLDER",
        help="instead, list the lines of this folder that the last run has missed",
    )
    options = parser.parse_args()
    files = executed_lines()
    if not any(any(lines.values()) for lines in files.values()):
        return "coverage: no test has run in build/coverage"
    if options.missed:
        return print_missed(files, f"*{options.missed.strip('/')}/*")
    folders = collections.defaultdict(list)
    for name, lines in files.items():
        folders[os.path.dirname(name).removeprefix("src/")] += lines.values()
    kinds, too_low = kinds_of_layers(), []
    print(f"{'folder':28}{'lines':>7}  executed")
    for folder, lines in sorted(each for each in folders.items() if each[1]):
        percent, pure = 100 * sum(lines) // len(lines), is_pure(folder, kinds)
        print(f"{folder:28}{len(lines):7}  {percent:6} %{'  pure' * pure}")
        if pure and percent < PURE_PERCENT_MIN:
            too_low.append(f"{folder} is below {PURE_PERCENT_MIN} %")
    resp = [
        hit
        for name, lines in files.items()
        if name.startswith("src/resp/")
        for hit in lines.values()
    ]
    percent = 100 * sum(resp) // max(len(resp), 1)
    print(f"{'resp with its subfolders':28}{len(resp):7}  {percent:6} %")
    if percent < RESP_PERCENT_MIN:
        too_low.append(f"src/resp is below {RESP_PERCENT_MIN} %")
    return f"coverage: {', '.join(too_low)}" if too_low else 0


if __name__ == "__main__":
    sys.exit(main())
