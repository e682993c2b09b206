# SPDX-License-Identifier: Apache-2.0
"""quorate test ctest: each property of CTest that changes a verdict, compared with ctest itself."""

import re
import subprocess

import pytest

from runner import Project, outcomes
from stopwatch import Stopwatch

# Each row has a name, a shell command, properties, our verdict and ctest's verdict.
ROWS = [
    ("passes", "true", "", "passed", "Passed"),
    ("fails", "exit 3", "", "failed", "Failed"),
    ("is_too_slow", "sleep 20", "TIMEOUT 1", "timed out", "Timeout"),
    ("timeout_zero_is_none", "sleep 0.1", "TIMEOUT 0", "passed", "Passed"),
    (
        "is_slow_after_a_match",
        "echo go; sleep 20",
        'TIMEOUT_AFTER_MATCH "1;go"',
        "timed out",
        "Timeout",
    ),
    ("crashes", "kill -SEGV $$", "", "crashed", "Exception"),
    ("crash_is_no_expected_failure", "kill -SEGV $$", "WILL_FAIL ON", "crashed", "Exception"),
    (
        "crash_beats_pass_expression",
        "echo ok; kill -ABRT $$",
        "PASS_REGULAR_EXPRESSION ok",
        "crashed",
        "Exception",
    ),
    ("fails_as_expected", "exit 1", "WILL_FAIL ON", "passed", "Passed"),
    ("passes_unexpectedly", "true", "WILL_FAIL ON", "failed", "Failed"),
    ("skips_by_code", "exit 77", "SKIP_RETURN_CODE 77", "skipped", "Skipped"),
    (
        "skips_by_output",
        "echo no gpu; exit 1",
        'SKIP_REGULAR_EXPRESSION "no [a-z]+"',
        "skipped",
        "Skipped",
    ),
    ("fails_by_output", "echo warning: x", "FAIL_REGULAR_EXPRESSION warning", "failed", "Failed"),
    (
        "pass_expression_ignores_the_code",
        "echo done; exit 5",
        'PASS_REGULAR_EXPRESSION "^done"',
        "passed",
        "Passed",
    ),
    (
        "pass_expression_is_missing",
        "echo other",
        "PASS_REGULAR_EXPRESSION done",
        "failed",
        "Failed",
    ),
    (
        "sees_its_environment",
        "test $A-$B-$CTEST_INTERACTIVE_DEBUG_MODE = b-cd-1",
        'ENVIRONMENT "A=b;B=c" ENVIRONMENT_MODIFICATION "B=string_append:d"',
        "passed",
        "Passed",
    ),
    (
        "has_no_resources",
        "test -z $CTEST_RESOURCE_GROUP_COUNT",
        'RESOURCE_GROUPS "2,gpus:1"',
        "passed",
        "Passed",
    ),
    ("runs_in_its_folder", "test $PWD = /usr", "WORKING_DIRECTORY /usr", "passed", "Passed"),
    ("has_no_folder", "true", "WORKING_DIRECTORY /nowhere", "failed", "Not Run"),
    ("lacks_a_file", "true", "REQUIRED_FILES /nowhere/file", "failed", "Not Run"),
    ("is_disabled", "exit 1", "DISABLED ON", "skipped", "Not Run (Disabled)"),
    ("has_a_failed_dependency", "true", "DEPENDS fails", "passed", "Passed"),
    ("sets_up_badly", "exit 1", "FIXTURES_SETUP bad", "failed", "Failed"),
    ("needs_the_bad_setup", "true", "FIXTURES_REQUIRED bad", "failed", "Not Run"),
    ("cleans_up_anyway", "true", "FIXTURES_CLEANUP bad", "passed", "Passed"),
    (
        "starts_a_server",
        "sleep 60 >/dev/null 2>&1 & echo $! > server",
        "FIXTURES_SETUP server",
        "passed",
        "Passed",
    ),
    ("uses_the_server", "kill -0 $(cat server)", "FIXTURES_REQUIRED server", "passed", "Passed"),
    ("stops_the_server", "kill $(cat server)", "FIXTURES_CLEANUP server", "passed", "Passed"),
    ("locks_1", "mkdir lock && sleep 0.3 && rmdir lock", "RESOURCE_LOCK l", "passed", "Passed"),
    ("locks_2", "mkdir lock && sleep 0.3 && rmdir lock", "RESOURCE_LOCK l", "passed", "Passed"),
    ("leaves_a_process", "sleep 4 &", "", "passed", "Passed"),
]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    made = Project(tmp_path_factory.mktemp("ctest"))
    lines = [
        "cmake_minimum_required(VERSION 3.20)",
        "project(rows NONE)",
        "include(CTest)",
        "add_test(NAME is_not_built COMMAND /nowhere/program)",
    ]
    for name, command, properties, _, _ in ROWS:
        folder = ""
        if properties.startswith("WORKING_DIRECTORY"):
            folder, properties = properties, ""
        lines.append(f"add_test(NAME {name} COMMAND sh -c [[{command}]] {folder})")
        if properties:
            lines.append(f"set_tests_properties({name} PROPERTIES {properties})")
    made.write("CMakeLists.txt", "\n".join(lines))
    subprocess.run(
        ["cmake", "-S", made.folder, "-B", made.folder / "build"], check=True, capture_output=True
    )
    return made


def test_ctest_properties_give_the_expected_verdicts(project, timed):
    with Stopwatch() as watch:
        results = project.run("ctest", "build", "-j4", code=1)
    assert not timed or watch.seconds < 15, "no verdict waits for a process that was left behind"
    expected = {name: ours for name, _, _, ours, _ in ROWS}
    assert outcomes(results) == {"is_not_built": "failed", **expected}
    assert "left a process behind" in results["leaves_a_process"]["message"]


def test_real_ctest_gives_the_expected_verdicts_too(project):
    done = subprocess.run(
        ["ctest", "--test-dir", project.folder / "build", "-j4"],
        capture_output=True,
        text=True,
        check=False,
    )
    said = dict(re.findall(r"Test +#\d+: (\w+) (.*)", done.stdout))
    for name, _, _, _, theirs in ROWS:
        assert theirs in said[name], name


def test_a_ctest_selection_includes_its_fixtures(project):
    results = project.run("ctest", "build", "-R", "uses_the_server|^passes$", code=0)
    assert set(results) == {"passes", "starts_a_server", "uses_the_server", "stops_the_server"}


def test_each_test_runs_in_exactly_one_shard(project):
    names = []
    for part in ("1/3", "2/3", "3/3"):
        names += project.run("ctest", "build", "--shard", part, "-E", "slow|leaves", "-j4")
    assert sorted(names) == sorted(
        {name for name, *_ in ROWS if "slow" not in name and "leaves" not in name}
        | {"is_not_built"}
    )


def test_ctest_resources_are_allocated_to_tests(tmp_path):
    project = Project(tmp_path)
    project.write(
        "gpus.json",
        '{"version": {"major": 1, "minor": 0}, "local": [{"gpus": [{"id": "x", "slots": 2}]}]}',
    )
    project.write(
        "CMakeLists.txt",
        """cmake_minimum_required(VERSION 3.20)
project(resources NONE)
enable_testing()
add_test(NAME fits COMMAND sh -c "test $CTEST_RESOURCE_GROUP_0_GPUS = id:x,slots:2")
add_test(NAME is_too_large COMMAND true)
set_tests_properties(fits PROPERTIES RESOURCE_GROUPS gpus:2)
set_tests_properties(is_too_large PROPERTIES RESOURCE_GROUPS gpus:3)
""",
    )
    subprocess.run(
        ["cmake", "-S", tmp_path, "-B", tmp_path / "build"], check=True, capture_output=True
    )
    results = project.run("ctest", "--resource-spec-file", "gpus.json", code=1)
    assert outcomes(results) == {"fits": "passed", "is_too_large": "failed"}
