# SPDX-License-Identifier: Apache-2.0
"""`quorate test` go, cargo, jest, vitest and list must fail whenever the tool itself fails.

In CI, scripts replay recorded output of the tools. The soak tests use the real tools.
"""

import json
import os
import pathlib
import shutil
import subprocess

import pytest

from runner import outcomes
from tool_fixtures import anywhere, node, project, remote
from tool_projects import PROJECTS

__all__ = ["anywhere", "node", "project", "remote"]  # imported fixtures

RECORDED = pathlib.Path(__file__).parent / "recorded"
REPLAY = """#!/bin/sh
echo "$*" >> calls
for word; do case $word in --outputFile*) exec > "${word#*=}";; esac; done
sed "s|/project|$PWD|g" "$RECORDING"
exit $CODE
"""


def replay(project, tool, text, code):
    project.write(f"bin/{tool}", REPLAY).chmod(0o755)
    project.environment.update(
        PATH=f"{project.folder}/bin:{os.environ['PATH']}",
        CODE=str(code),
        RECORDING=str(project.write("recording", text)),
    )


def check_results(tool, results):
    assert outcomes(results) == PROJECTS[tool][1]
    (bad,) = (each for name, each in results.items() if name.endswith("bad"))
    assert "wrong sum" in bad["message"] and bad["place"].rpartition(":")[2] in ("4", "9"), bad


@pytest.mark.parametrize("tool", PROJECTS)
def test_the_output_of_each_test_tool_is_parsed_into_results(project, tool):
    replay(project, tool, (RECORDED / f"{tool}.txt").read_text(), 1)
    check_results(tool, project.run(tool, code=1))


PASSED = {
    "go": "".join(
        json.dumps({"Package": "m", **event}) + "\n"
        for event in (
            {"Action": "run", "Test": "TestIt"},
            {"Action": "pass", "Test": "TestIt"},
            {"Action": "pass"},
        )
    ),
    "cargo": "   Doc-tests p\nrunning 1 test\ntest it ... ok\ntest result: ok. 1 passed\n",
    "jest": json.dumps(
        {
            "testResults": [
                {"name": "/project/a.js", "assertionResults": [{"title": "it", "status": "passed"}]}
            ]
        }
    ),
}


@pytest.mark.parametrize("tool", PASSED)
def test_a_run_passes_only_if_the_tool_exits_with_0_and_its_output_is_complete(project, tool):
    for text, code, expected in (
        (PASSED[tool], 0, 0),
        (PASSED[tool], 1, 1),
        (PASSED[tool][:-32], 0, 1),
        ("", 0, 1 if tool == "jest" else 2),
    ):
        replay(project, tool, text, code)
        done = project.call(tool)
        assert done.returncode == expected, (text, code, done.stdout)


def test_go_test_is_given_all_packages_or_only_the_failed_ones(project):
    replay(project, "go", (RECORDED / "go.txt").read_text(), 1)
    project.write("go.mod", "")
    assert project.call().returncode == 1
    project.call("go", "-run", "Sum", "-update", "-j3")
    project.call("--last-failed")
    assert (project.folder / "calls").read_text().splitlines() == [
        "test -json ./...",
        "test -json -p=3 ./... -run Sum -update",
        "test -json -p=3 m/a m/broken m/main m/panics m/untested_broken -run Sum -update",
    ]


@pytest.mark.parametrize(
    "words, said",
    [
        (["go", "-json=false"], "does not take -json=false"),
        (["jest", "--listTests"], "runs no test"),
        (["cargo", "it", "--shard", "2/2"], "shard 2/2 has no test"),
    ],
)
def test_options_that_would_run_no_test_are_refused_with_a_reason(project, words, said):
    done = project.call(*words)
    assert done.returncode == 2 and said in done.stderr, done.stderr


@pytest.mark.parametrize(
    "end, verdicts, said",
    [
        (
            "FAILED\nfailures:\n\nfailures:\n    a\n\ntest result: FAILED. 0 passed; 1 failed\n",
            {"Doc-tests p::a": "failed"},
            "",
        ),
        ("", {"Doc-tests p::a": "crashed", "Doc-tests p": "crashed"}, "no result for 2 tests"),
    ],
)
def test_a_cargo_test_cannot_fake_its_result_by_printing_ok(project, end, verdicts, said):
    replay(
        project,
        "cargo",
        f"   Doc-tests p\nrunning {1 if end else 3} tests\ntest a ... ok\n"
        f"{end}error: test failed\n",
        101,
    )
    assert outcomes(project.run("cargo", "-j1", code=1)) == verdicts
    assert said in project.last.stdout


ONE_FAILED = (
    PASSED["jest"].replace("passed", "failed").replace('"name"', '"status": "failed", "name"')
)


@pytest.mark.parametrize(
    "line, name",
    [
        ('Jest: Coverage for lines (50%) does not meet "global" threshold (90%)', "vitest"),
        ('quorate-error {"file": "", "text": "a threshold"}', "vitest"),
        ('quorate-error {"file": "$PWD/a.js", "text": "a threshold"}', "a.js"),
    ],
)
def test_a_failed_test_does_not_hide_other_failures(project, line, name):
    replay(project, "vitest", ONE_FAILED, 1)
    project.write("line", line.replace("$PWD", str(project.folder)) + "\n")
    project.write("bin/vitest", REPLAY.replace("\n", "\ncat line\n", 1))
    results = project.run("vitest", code=1)
    assert outcomes(results) == {"a.js::it": "failed", name: "failed"}
    assert "threshold" in results[name]["output"]


def test_the_full_jest_suite_runs_once_the_previously_failed_tests_pass(project):
    replay(project, "jest", ONE_FAILED, 1)
    project.run("jest", code=1)
    replay(project, "jest", PASSED["jest"], 0)
    project.write("bin/jest", REPLAY.replace("exit $CODE", 'test "$1" = a.js'))
    assert outcomes(project.run("--last-failed", code=1)) == {
        "a.js::it": "passed",
        "jest": "failed",
    }


@pytest.mark.parametrize(
    "files, said",
    [
        ({"go.mod": "", "Cargo.toml": ""}, "for go and for cargo"),
        ({"package.json": '{"scripts": {"test": "eslint . && jest"}}'}, "'npm test' does more"),
        (
            {"package.json": '{"scripts": {"test": "vitest run --watch"}}'},
            "test vitest -- --watch'",
        ),
        (
            {"quorate-test.json": '{"test": ["commands", "nothing"]}', "go.mod": ""},
            "cannot read nothing",
        ),
        ({"quorate-test.json": '{"tests": []}'}, "tests is unknown"),
        ({}, "Usage:"),
    ],
)
def test_project_autodetection_explains_why_it_cannot_run_a_project(project, files, said):
    for name, text in files.items():
        project.write(name, text)
    done = project.call()
    assert done.returncode == 2 and said in done.stderr, done.stderr


# ---- reports of other commands ------------------------------------------------------------------


def write_list(project, **commands):
    project.write(
        "tests",
        "".join(json.dumps({"name": name, **fields}) + "\n" for name, fields in commands.items()),
    )


JUNIT = """<?xml version="1.0"?><testsuites><testsuite name="s" failures="1">
<testcase classname="a.B" name="good" time="1,000.5"><flakyFailure message="once"/></testcase>
<testcase classname="a.B" name="bad"><failure message="1 &lt; 2"><![CDATA[<stack>]]></failure>
</testcase><testcase name="later"><skipped/></testcase></testsuite>
<testsuite name="empty" errors="1"/></testsuites>"""


def test_junit_reports_are_imported_unless_stale_or_truncated(anywhere):
    anywhere.write("source.xml", JUNIT)
    anywhere.write("old/TEST-a.xml", '<testsuite><testcase name="it"/></testsuite>')
    write_list(
        anywhere,
        new={"command": "mkdir -p m/out; cp source.xml m/out/TEST-a.xml", "junit": "m/**/TEST-*"},
        old={"command": "true", "junit": "old/*.xml"},
        cut={"command": "head -c 200 source.xml > cut.xml", "junit": "cut.xml"},
        checks={"command": "cp TEST-a.xml b; exit 1", "junit": "b", "cwd": "old"},
    )
    results = anywhere.run("commands", "tests", code=1)
    assert outcomes(results) == {
        "new::a.B.good": "passed",
        "new::a.B.bad": "failed",
        "new::later": "skipped",
        "new::empty": "failed",
        "old": "failed",
        "cut": "failed",
        "checks::it": "passed",
        "checks": "failed",
    }
    assert results["new::a.B.good"]["seconds"] == 1000.5
    assert results["new::a.B.bad"]["message"] == "1 < 2"
    assert results["new::a.B.bad"]["output"] == "<stack>\n"


@pytest.mark.parametrize(
    "command, code",
    [
        ("touch a.xml", 1),
        ("touch -m a.xml", 1),
        ("chmod 600 a.xml", 1),
        ("cp a.xml b; rm a.xml; cp b a.xml", 0),
        ("echo >> a.xml", 0),
    ],
)
def test_an_old_report_is_not_accepted_because_of_its_timestamps(project, command, code):
    os.utime(project.write("a.xml", '<testsuite><testcase name="it"/></testsuite>'), (1, 1))
    write_list(project, old={"command": command, "junit": "*.xml"})
    project.run("commands", "tests", code=code)


def test_failures_in_nested_or_namespaced_junit_elements_are_detected(project):
    project.write(
        "in",
        """<testsuite xmlns:j="u"><testcase name="a"><testcase name="b"><failure/>
        </testcase></testcase><j:testcase name="c"><j:failure/></j:testcase>
        <group><testcase name="d"><result><Error/></result></testcase></group></testsuite>""",
    )
    write_list(project, x={"command": "rm -f out.xml; cp -p in out.xml", "junit": "out.xml"})
    for _ in range(2):  # the second report has the same mtime as the first
        assert outcomes(project.run("commands", "tests", code=1)) == {
            f"x::{name}": "failed" for name in "abcd"
        }


TAP = """TAP version 14
    ok 1 - inner
    1..1
ok 1 - outer \\# one
not ok 2 - bad
  ---
  duration_ms: 1500
  text: |
    ok 9 - only a text
  ...
ok 3 # SKIP not today
not ok 4 - later # todo soon
1..4
"""


def test_tap_output_without_its_plan_line_fails(project):
    project.write("all", TAP)
    write_list(
        project,
        **{
            name: {"command": command, "tap": True}
            for name, command in {
                "all": "cat all; echo 'not ok 5' >&2",
                "short": "echo 1..2; echo ok",
                "bails": "echo 1..1; echo ok; echo 'Bail out! no database'",
                "none": "true",
                "skips": "echo '1..0 # SKIP no database'",
            }.items()
        },
    )
    results = project.run("commands", "tests", code=1)
    assert outcomes(results) == {
        "all::outer # one > inner": "passed",
        "all::outer # one": "passed",
        "all::bad": "failed",
        "all::3": "skipped",
        "all::later": "expected failure",
        "short::1": "passed",
        "short": "failed",
        "bails::1": "passed",
        "bails": "failed",
        "none": "failed",
        "skips": "skipped",
    }
    assert results["all::bad"]["seconds"] == 1.5
    assert {name.partition("::")[0] for name in project.run("--last-failed")} == {
        "all",
        "short",
        "bails",
        "none",
    }


@pytest.mark.parametrize(
    "text",
    [
        "1..1\nok\n  ---\nnot ok\n",
        "1..1\nok\n  ---\nBail out!\n",
        "1..1\nok\n  ---\n    not ok\n",
        "1..1\n    1..3\n    ok\nok\n",
        "1..1\n    ok\nok\n",
        "1..1\nok\n    1..1\n    ok\n",
    ],
)
def test_tap_with_an_open_block_or_missing_subtests_fails(project, text):
    project.write("text", text)
    write_list(project, it={"command": "cat text", "tap": True})
    project.run("commands", "tests", code=1)


def test_a_passing_retry_does_not_hide_a_bad_exit_code_or_a_missing_test(anywhere):
    def second_time(name, then):
        first = "echo 1..1; echo not ok 1 it; exit 1"
        return {"command": f"if mkdir {name}; then {first}; fi; echo 1..1; {then}", "tap": True}

    write_list(
        anywhere,
        flaky=second_time("a", "echo ok 1 it"),
        hides=second_time("b", "echo ok 1 it; exit 1"),
        renames=second_time("c", "echo ok 1 other"),
    )
    assert outcomes(anywhere.run("commands", "tests", "--retries", "1", code=1)) == {
        "flaky::it": "flaky",
        "hides::it": "flaky",
        "hides": "failed",
        "renames::it": "failed",
        "renames::other": "passed",
    }


def test_a_remote_command_can_report_thousands_of_test_results(remote):
    write_list(
        remote,
        many={
            "tap": True,
            "command": """echo 1..9001
        head -c 108000 /dev/urandom | base64 -w 16 | sed 's/^/ok - /'; echo not ok - last""",
        },
    )
    results = outcomes(remote.run("commands", "tests", code=1))
    assert results["many::last"] == "failed" and len(results) == 9001


# ---- workers without preparation ----------------------------------------------------------------


def test_the_setup_runs_once_for_each_run(remote, tmp_path):
    remote.write(
        "quorate-test.json",
        json.dumps(
            {
                "setup": f"echo $(cat lock) >> {tmp_path}/setups; mkdir -p a/env; cp lock a/env",
                "lock": ["lock"],
                "keep": ["env"],
                "omit": ["a/env"],
            }
        ),
    )
    remote.write("a/env/of_the_client", "")
    remote.write("tests", "cmp lock a/env/lock && test ! -e a/env/of_the_client && rm a/env/lock\n")
    remote.fleet.workers[1].stop()
    for lock in ("one", "one", "two"):
        remote.write("lock", lock)
        remote.run("commands", "tests", code=0)
    assert (tmp_path / "setups").read_text() == "one\none\ntwo\n"


def git(project, *words):
    subprocess.run(["git", *words], cwd=project.folder, check=True)


def test_sources_in_a_folder_named_like_an_output_of_the_setup_are_always_sent(remote):
    remote.write(
        "quorate-test.json", json.dumps({"setup": "mkdir env", "lock": ["tests"], "keep": ["env"]})
    )
    remote.write(
        "tests", "test -d env && grep good src/env/tracked src/env/new -c | grep -c :1 | grep 2\n"
    )
    remote.write("src/env/tracked", "good")
    git(remote, "init", "-q")
    git(remote, "add", "src")
    remote.fleet.workers[1].stop()
    for text, code in (("good", 0), ("bad", 1)):
        remote.write("src/env/new", text)
        remote.run("commands", "tests", code=code)


@pytest.mark.parametrize(
    "tool, file",
    [
        ("go", "gen/a_test.go"),
        ("go", "gen/testdata/case"),
        ("cargo", "gen/tests/a.rs"),
        ("jest", "gen/a.test.js"),
        ("jest", "gen/listed.js"),
    ],
)
def test_workers_get_test_files_that_git_ignores(remote, tool, file):
    replay(remote, tool, PASSED[tool], 0)
    remote.write(
        f"bin/{tool}",
        REPLAY.replace(
            "\n",
            f"""
        case $1 in list) exit 1;; --listTests) exec echo $PWD/gen/listed.js;; esac
        test -e {file} -a ! -e gen/secret || CODE=1\n""",
            1,
        ),
    )
    remote.write(".gitignore", "gen\n")
    remote.write(file, "")
    remote.write("gen/secret", "")
    remote.write("quorate-test.json", json.dumps({"omit": ["gen"]}))
    git(remote, "init", "-q")
    remote.run(tool, "--env", "CODE,RECORDING", code=0)


@pytest.mark.parametrize("file", ["cases/bad", ".env", "src/env/bad"])
def test_the_user_decides_whether_other_ignored_files_are_sent(remote, file):
    remote.write(".gitignore", "cases\n.env\n__pycache__\n")
    for name in (file, "__pycache__/a.pyc", "env/of_the_client"):
        remote.write(name, "")
    remote.write("tests", f"test ! -e {file}\n")
    git(remote, "init", "-q")
    for choice, code in (({}, 3), ({"omit": ["**"], "send": [file]}, 1), ({"omit": [file]}, 0)):
        remote.write(
            "quorate-test.json",
            json.dumps({"setup": "mkdir env", "lock": ["tests"], "keep": ["env"], **choice}),
        )
        done = remote.call("commands", "tests")
        assert done.returncode == code, done.stdout
        assert (f"would not be sent: {file}. " in done.stdout) == (code == 3)


@pytest.mark.soak
def test_workers_get_a_conftest_that_git_ignores(remote):
    remote.write(".gitignore", "conftest.py\n")
    remote.write("conftest.py", "def pytest_runtest_setup(): assert 0\n")
    remote.write("test_a.py", "def test_a(): pass\n")
    git(remote, "init", "-q")
    assert outcomes(remote.run("pytest", code=1)) == {"test_a.py::test_a": "failed"}


@pytest.mark.parametrize("target", ["../shared", "ignored"])
def test_a_link_to_files_that_are_not_sent_is_refused(remote, target):
    remote.write(f"{target}/case", "")
    remote.write(".gitignore", "ignored\n")
    remote.write("tests", "true\n")
    (remote.folder / "cases").symlink_to(target)
    git(remote, "init", "-q")
    done = remote.call("commands", "tests")
    assert done.returncode == 3 and "cases leads to" in done.stdout, done.stdout


def test_a_worker_whose_setup_fails_is_excluded_from_the_run(remote):
    remote.write("quorate-test.json", json.dumps({"setup": "echo no compiler; exit 3"}))
    remote.write("tests", "true\n")
    done = remote.call("commands", "tests")
    assert done.returncode == 3 and "No worker in the pool can run" in done.stdout, done.stdout
    for name in ("w1", "w2"):
        assert (
            f"Excluding worker {name}: the set-up 'echo no compiler; exit 3' has failed"
            in done.stdout
        )
    assert done.stdout.count("\n    no compiler\n") == 2


def test_a_worker_that_lacks_the_test_tool_is_excluded_from_the_run(remote):
    replay(remote, "jest", "", 127)
    done = remote.call("jest", "--env", "CODE,RECORDING")
    assert done.returncode == 3, done.stdout
    assert "Excluding worker w1: the tool cannot start" in done.stdout, done.stdout


def test_files_that_tests_create_are_copied_back(remote, tmp_path):
    remote.write("out/sent", "as it was")
    meet = f"(cd {tmp_path}; touch $QUORATE_WORKER; until ls w1 w2; do sleep 0.05; done)"
    make = (
        "mkdir -p a/b; seq 500000 > a/b/large.log; echo $QUORATE_WORKER > out/who.txt; "
        "ln -s /etc/passwd out/link; touch out/empty other"
    )
    remote.write("tests", f"{meet}; {make}; true\n{meet}; {make}; false\n")
    done = remote.call("commands", "tests", "--collect", "**/*.log", "--collect", "out")
    assert done.returncode == 1 and "Collected 4 files" in done.stdout, done.stdout
    files = {
        str(path.relative_to(remote.folder)): path.read_text()
        for path in remote.folder.rglob("*")
        if path.is_file()
    }
    assert {files.pop("out/who.txt"), files.pop("out/who.2.txt")} == {"w1\n", "w2\n"}
    assert files.keys() == {"tests", "out/sent", "out/empty", "a/b/large.log"}
    assert files["a/b/large.log"].split() == [str(number) for number in range(1, 500_001)]
    assert remote.call("commands", "tests", "--collect", "../*").returncode == 2


# ---- the real tools -----------------------------------------------------------------------------


@pytest.fixture(scope="module")
def node_modules(tmp_path_factory):
    if not shutil.which("npm"):
        pytest.skip("there is no npm")
    folder = tmp_path_factory.mktemp("npm")
    subprocess.run(
        [
            "npm",
            "install",
            "--no-audit",
            "--no-fund",
            "--prefix",
            folder,
            "jest@30.5.2",
            "vitest@4.1.12",
            "@vitest/coverage-v8@4.1.12",
        ],
        check=True,
    )
    return folder / "node_modules"


def write_project(project, request, tool, files):
    if tool in ("jest", "vitest"):
        (project.folder / "node_modules").symlink_to(request.getfixturevalue("node_modules"))
        project.write("package.json", "{}")
        project.write("vitest.config.mjs", "export default { test: { globals: true } };\n")
    elif not shutil.which(tool):
        pytest.skip(f"there is no {tool}")
    project.environment.setdefault("GOCACHE", os.path.expanduser("~/.cache/go-build"))
    project.write(".gitignore", "target\n")
    subprocess.run(["git", "init", "-q"], cwd=project.folder, check=True)
    for name, text in files.items():
        project.write(name, text)


@pytest.mark.soak
@pytest.mark.parametrize("tool", PROJECTS)
def test_each_real_test_tool_gives_the_expected_verdicts(anywhere, request, tool):
    write_project(anywhere, request, tool, PROJECTS[tool][0])
    results = anywhere.run(tool, *(["--", "--test-threads=2"] if tool == "cargo" else []), code=1)
    check_results(tool, results)
    assert "one command" not in anywhere.last.stderr
    (slow,) = (each for name, each in results.items() if name.lower().endswith("slow"))
    assert slow["seconds"] >= 0.15


@pytest.mark.soak
def test_workers_install_the_dependencies_of_a_uv_project(remote):
    if not shutil.which("uv"):
        pytest.skip("there is no uv")
    remote.write(
        "pyproject.toml",
        '[project]\nname = "p"\nversion = "1"\ndependencies = ["pytest==9.2.0", "six==1.16.0"]\n',
    )
    remote.write("test_a.py", "def test_it(): import six\n")
    remote.environment.pop("VIRTUAL_ENV", None)
    subprocess.run(["uv", "sync"], cwd=remote.folder, env=remote.environment, check=True)
    for _ in range(2):
        assert outcomes(remote.run(code=0)) == {"test_a.py::test_it": "passed"}
    remote.write("quorate-test.json", '{"setup": ""}')
    remote.write(".gitignore", ".venv\n")
    subprocess.run(["git", "init", "-q"], cwd=remote.folder, check=True)
    done = remote.call()
    assert done.returncode == 3 and ".venv/bin/pytest: not found" in done.stdout, done.stdout


HALF_COVERED = {
    "m.js": "export function used() {}\nexport function unused() {}\n",
    "a.test.js": "import { used } from './m.js';\ntest('it', () => { used(); });\n",
    "b.test.js": "test('it', () => {});\n",
}


@pytest.mark.soak
@pytest.mark.parametrize(
    "case",
    [
        (
            "vitest",
            HALF_COVERED,
            ["--coverage", "--coverage.thresholds.functions=100"],
            "threshold",
        ),
        (
            "jest",
            {
                name: text.replace("export function ", "exports.x = () => 0; function ")
                .replace("import { used } from './m.js'", "require('./m.js')")
                .replace("used(); ", "")
                for name, text in HALF_COVERED.items()
            },
            ["--coverage", '--coverageThreshold={"global":{"functions":100}}'],
            "threshold",
        ),
        (
            "vitest",
            {
                "a.test.js": "test('it', async () => { Promise.reject(new Error('nobody')); "
                "await new Promise((done) => setTimeout(done, 50)); });"
            },
            [],
            "nobody",
        ),
        ("jest", {"a.test.js": "test('it', () => { process.exit(0); });"}, [], "no new report"),
        (
            "vitest",
            {
                "a.test.js": "test('it', () => {});",
                "vitest.config.mjs": """export default {
        test: { globals: true, reporters: [{ onTestRunEnd() {
          console.log('too slow'); process.exitCode = 1; } }] } };""",
            },
            [],
            "too slow",
        ),
        (
            "vitest",
            {
                "a.test.js": "describe('d', () => { beforeAll(() => { throw Error('no db'); }); "
                "test('it', () => {}); });"
            },
            [],
            "no db",
        ),
        ("jest", {}, [], "No tests found"),
        ("vitest", {}, [], "No test files found"),
        (
            "cargo",
            {
                "Cargo.toml": PROJECTS["cargo"][0]["Cargo.toml"],
                "tests/own.rs": "fn main() {}",
                "src/lib.rs": "",
                "examples/e.rs": "fn main() { missing() }",
            },
            [],
            "missing",
        ),
        (
            "go",
            {
                "go.mod": "module m\n",
                "a_test.go": 'package p\nimport ("fmt"; "testing")\n'
                'func TestIt(t *testing.T) { fmt.Printf("%d", "vet") }',
            },
            [],
            "wrong type",
        ),
    ],
)
def test_a_failure_outside_of_all_tests_fails_the_run(anywhere, request, case):
    tool, files, words, said = case
    write_project(anywhere, request, tool, files)
    done = anywhere.call(tool, *words)
    assert done.returncode == 1 and said in done.stdout, done.stdout + done.stderr
