# SPDX-License-Identifier: Apache-2.0
"""The README quotes the same figures as their reports. test_benches.py checks those on speed."""

import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]


def text_of(path):
    """Ignores where the lines break."""
    return " ".join((ROOT / path).read_text().split())


def found(pattern, path):
    return re.search(pattern, text_of(path)).groups()


def table_after(start, path):
    """Returns the cells of the first table after `start`, without its header."""
    rest = (ROOT / path).read_text().partition(start)[2]
    lines = re.search(r"(^\|.*\n)+", rest, re.M)[0].splitlines()[2:]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]


def test_the_jobs_in_failovers_are_the_sums_of_the_report():
    report = "docs/reports/compatibility.md"
    rows = table_after("## Jobs during failovers", report)
    sums = [str(sum(int(row[column]) for row in rows)) for column in range(1, 7)]
    lost, stored, twice = zip(sums[:3], sums[3:])
    assert table_after("## Use it instead of Redis", "README.md") == [
        ["Lost", *lost],
        ["Ran twice", *twice],
        ["Stored, but not run", *stored],
    ]
    assert found(r"and Valkey lost (\d+)", report) == lost[1:]


def test_the_power_cuts_are_those_of_the_report():
    report = "docs/reports/verify.md"
    (cuts,) = found(r"Passed: 0 acknowledged writes lost in ([\d,]+) power cuts", report)
    (lost,) = found(r"control: storage.sync = never \|[^*]*\*\*([\d,]+)\*\*", report)
    assert found(r"([\d,]+) simulated power cuts.*? ([\d,]+) lost writes", "README.md") == (
        cuts,
        lost,
    )


def test_the_deliberate_bugs_are_those_of_the_simulator():
    mutants = re.findall(r'^    \{"', (ROOT / "programs/sim/mutants.cc").read_text(), re.M)
    for page in "README.md", "docs/design.md":
        assert found(r"(\d+) deliberate bugs", page) == (str(len(mutants)),), page


def test_the_guarantees_and_situations_are_those_of_the_recorded_table():
    rows = table_after("guarantees --publish writes this", "docs/guarantees.md")
    counts = found(r"(\d+) guarantees.*? (\d+) situations", "README.md")
    assert counts == (str(len(rows)), str(len(rows[0]) - 1))


def test_the_passed_tests_of_redis_are_those_of_the_report():
    pattern = r"passes ([\d,]+) of the ([\d,]+) tests"
    stated = re.findall(pattern, text_of("docs/reports/compatibility.md"))
    assert set(stated) == {found(pattern, "README.md")}


def test_the_version_is_that_of_the_build_and_of_the_changelog():
    version = found(r"project\(quorate VERSION (\S+)", "CMakeLists.txt")
    assert found(r"\[version (\S+)\]", "README.md") == version
    assert found(r"## (\d\S+)", "CHANGELOG.md") == version
