#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs other projects' test suites with `quorate test` and with their own tools, and compares the
exit codes and each test's verdict: locally, on two workers that cannot see the folder, and while
nodes and workers are killed. It prints one row for each suite.

    ./dev suites                    all of them; builds some, which takes minutes
    ./dev suites jansson attrs      only these
    ./dev suites --times 3 pluggy   only the times of both tools, by turns
"""

import argparse
import itertools
import json
import os
import pathlib
import re
import resource
import shutil
import statistics
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from xml.etree import ElementTree

from cluster import BINARY, Cluster
from runner import Project
from workers import Fleet, nodes_of

SUITES = pathlib.Path(__file__).resolve().parents[2] / "build/suites"

# Writes the outcome of each test as one line.
REPORTER = """
import json, os
def pytest_runtest_logreport(report):
    if report.when == "call" or report.outcome != "passed":
        with open(os.environ["OUTCOMES"], "a") as file:
            expected = hasattr(report, "wasxfail")
            file.write(json.dumps([report.nodeid, report.outcome, expected]) + "\\n")
def pytest_collectreport(report):
    if report.outcome != "passed" and report.nodeid.endswith(".py"):
        with open(os.environ["OUTCOMES"], "a") as file:
            file.write(json.dumps([report.nodeid, report.outcome, False]) + "\\n")
"""


def run(*words, cwd=None, code=0, **environment):
    """Returns the completed process. If `code` is None, any exit code is accepted."""
    done = subprocess.run(
        [str(word) for word in words],
        cwd=cwd,
        text=True,
        check=False,
        capture_output=True,
        env={**os.environ, **environment},
    )
    if code is not None and done.returncode != code:
        sys.exit(f"{' '.join(map(str, words))}\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done


def debian_source(package):
    """Unpacks a Debian source package below SUITES. APT needs a deb-src line."""
    found = [path for path in SUITES.glob(f"{package}-*") if path.is_dir()]
    if not found:
        run("apt-get", "source", "-qq", package, cwd=SUITES)
        found = [path for path in SUITES.glob(f"{package}-*") if path.is_dir()]
    return found[0]


def build(source, *options):
    tree = source / "b"
    if not (tree / "built").exists():
        run("cmake", "-S", source, "-B", tree, "-DCMAKE_BUILD_TYPE=Release", *options)
        run("cmake", "--build", tree, "-j", os.cpu_count())
        (tree / "built").touch()
    return tree


class CtestSuite:
    tool = "ctest"

    def __init__(self, package, *options):
        self.package, self.options = package, options

    def prepare(self):
        self.folder = debian_source(self.package)
        self.tree = build(self.folder, *self.options)
        self.words = ["ctest", self.tree]

    def verdicts_alone(self, scratch):
        report = scratch / "ctest.xml"
        done = run("ctest", "--test-dir", self.tree, "--output-junit", report, code=None)
        names = {"run": "passed", "fail": "failed", "notrun": "skipped", "disabled": "skipped"}
        return done.returncode, {
            case.get("name"): names[case.get("status")]
            for case in ElementTree.parse(report).iter("testcase")
        }

    def other_tool(self):
        return ["ctest", "--test-dir", self.tree, "-j2"]


class GtestSuite:
    tool = "gtest"

    def __init__(self, source, programs, *options):
        self.source, self.programs, self.options = source, programs, options

    def prepare(self):
        if self.source.startswith("/"):
            self.folder = SUITES / pathlib.Path(self.source).name
            if not self.folder.exists():
                shutil.copytree(self.source, self.folder)
        else:
            self.folder = debian_source(self.source)
        tree = build(self.folder, *self.options)
        self.found = sorted(path for path in tree.rglob(self.programs) if os.access(path, os.X_OK))
        self.words = ["gtest", *self.found]

    def verdicts_alone(self, scratch):
        code, verdicts = 0, {}
        for program in self.found:
            report = scratch / "gtest.json"
            prefix = f"{program.name}: " if len(self.found) > 1 else ""
            code |= run(
                program, f"--gtest_output=json:{report}", cwd=self.folder, code=None
            ).returncode
            for suite in json.loads(report.read_text())["testsuites"]:
                for test in suite["testsuite"]:
                    has_run = test["status"] == "RUN" and test["result"] != "SKIPPED"
                    verdicts[f"{prefix}{suite['name']}.{test['name']}"] = (
                        "failed" if test.get("failures") else "passed" if has_run else "skipped"
                    )
        return code, verdicts

    def other_tool(self):
        return ["sh", "-c", " && ".join(map(str, self.found))]


def unpack(archive, folder, *ignored):
    """Makes a git repository of the only folder in an archive, or of a copy of a folder."""
    with tempfile.TemporaryDirectory(dir=SUITES) as scratch:
        if archive.is_dir():
            shutil.copytree(archive, f"{scratch}/copy", copy_function=shutil.copyfile)
        else:
            with tarfile.open(archive) as files:
                files.extractall(scratch, filter="data")
        (inner,) = pathlib.Path(scratch).iterdir()
        run("chmod", "-R", "u+w", inner)
        run("git", "init", "-q", cwd=inner)
        (inner / ".git/info/exclude").write_text("".join(f"{name}\n" for name in ignored))
        inner.rename(folder)


class PytestSuite:
    """Each suite has its own virtualenv, because pytest loads every installed plugin."""

    tool = "pytest"

    def __init__(self, package, *arguments, needs=()):
        self.package, self.arguments, self.needs = package, arguments, needs

    def prepare(self):
        name, version = self.package.split("==")
        self.folder = SUITES / f"{name}-{version}"
        environment = SUITES / f"{name}-{version}.venv"
        self.python = environment / "bin/python"
        self.words = ["pytest", "--python", self.python, "--", *self.arguments]
        if not self.folder.exists():
            run(sys.executable, "-m", "venv", "--without-pip", environment)
            pip = [sys.executable, "-m", "pip", "--python", self.python, "--quiet"]
            run(*pip, "install", "--no-compile", self.package, *PYTEST, *self.needs)
            with tempfile.TemporaryDirectory() as scratch:
                run(
                    *pip,
                    "download",
                    "--no-deps",
                    "--no-binary",
                    name,
                    "--dest",
                    scratch,
                    self.package,
                )
                unpack(next(pathlib.Path(scratch).iterdir()), self.folder, "__pycache__")

    def verdicts_alone(self, scratch):
        outcomes = scratch / "outcomes"
        (scratch / "suite_reporter.py").write_text(REPORTER)
        done = run(
            *self.other_tool(),
            "-p",
            "suite_reporter",
            cwd=self.folder,
            code=None,
            PYTHONPATH=str(scratch),
            OUTCOMES=str(outcomes),
        )
        verdicts = {}
        for line in outcomes.read_text().splitlines():
            test, outcome, was_expected = json.loads(line)
            verdicts[test] = "expected failure" if was_expected and outcome != "passed" else outcome
        return done.returncode, verdicts

    def other_tool(self):
        return [self.python, "-m", "pytest", "-q", "-n", "2", *self.arguments]


class GoSuite:
    tool = "go"
    words = ["go", "-count=1"]

    def __init__(self, module):
        self.module = module

    def prepare(self):
        self.folder = SUITES / self.module.rpartition("/")[2].replace("@", "-")
        if not self.folder.exists():
            found = json.loads(run("go", "mod", "download", "-json", self.module, cwd="/").stdout)
            unpack(pathlib.Path(found["Dir"]), self.folder)

    def verdicts_alone(self, scratch):
        """Parses the human-readable output, to be independent of the format that Quorate reads."""
        done = run(*self.other_tool(), "-v", cwd=self.folder, code=None)
        names, verdicts, tests = {"PASS": "passed", "FAIL": "failed", "SKIP": "skipped"}, {}, []
        for line in done.stdout.splitlines():
            tests += re.findall(r"--- (PASS|FAIL|SKIP): (\S+) \(", line)
            if package := re.match(r"(?:ok  |FAIL)\t(\S+)", line):
                verdicts.update({f"{package[1]}::{name}": names[word] for word, name in tests})
                tests = []
        return done.returncode, verdicts

    def other_tool(self):
        return ["go", "test", "-count=1", "./..."]


class CargoSuite:
    tool = "cargo"
    words = ["cargo"]

    def __init__(self, crate):
        self.crate = crate

    def prepare(self):
        self.folder = SUITES / self.crate.replace("@", "-")
        if not self.folder.exists():
            with tempfile.TemporaryDirectory() as scratch:
                run("cargo", "init", "--lib", "--name", "download", cwd=scratch)
                run("cargo", "add", self.crate.replace("@", "@="), cwd=scratch)
                run("cargo", "vendor", "--versioned-dirs", cwd=scratch)
                unpack(pathlib.Path(scratch, "vendor", self.folder.name), self.folder, "target")

    def verdicts_alone(self, scratch):
        done = run("sh", "-c", '"$@" 2>&1', "sh", *self.other_tool(), cwd=self.folder, code=None)
        names, verdicts, group = {"ok": "passed", "FAILED": "failed", "ignored": "skipped"}, {}, ""
        for line in done.stdout.splitlines():
            if begin := re.match(r" +Running (?:unittests )?(\S+)| +(Doc-tests \S+)", line):
                group = begin[1] or begin[2]
            elif test := re.match(r"test (.+?)(?: - compile.*| - should.*)? \.\.\. (\w+)", line):
                verdicts[f"{group}::{test[1]}"] = names[test[2]]
        return done.returncode, verdicts

    def other_tool(self):
        return ["cargo", "test", "--no-fail-fast"]


class NpmSuite:
    """An npm package that ships its tests. Only the tools that the tests need are installed."""

    def __init__(self, package, tool, *arguments, needs, settings=None):
        self.package, self.tool, self.arguments = package, tool, arguments
        self.needs, self.settings = needs, settings or {}

    def prepare(self):
        self.folder = SUITES / self.package.replace("@", "-")
        self.words = [self.tool, "--", *self.arguments]
        if not self.folder.exists():
            with tempfile.TemporaryDirectory() as scratch:
                run("npm", "pack", self.package, cwd=scratch)
                unpack(next(pathlib.Path(scratch).iterdir()), self.folder, "node_modules")
            path = self.folder / "package.json"
            path.write_text(
                json.dumps(
                    {
                        **json.loads(path.read_text()),
                        "scripts": {},
                        "devDependencies": self.needs,
                        **self.settings,
                    }
                )
            )
        if not (self.folder / "package-lock.json").exists():
            run("npm", "install", "--no-audit", "--no-fund", cwd=self.folder)

    def verdicts_alone(self, scratch):
        report = scratch / "report.json"
        flag = "--json" if self.tool == "jest" else "--reporter=json"
        done = run(*self.other_tool(), flag, f"--outputFile={report}", cwd=self.folder, code=None)
        verdicts = {}
        for file in json.loads(report.read_text())["testResults"]:
            group = os.path.relpath(file["name"], self.folder)
            if file["status"] == "failed" and not file["assertionResults"]:
                verdicts[group] = "failed"
            for test in file["assertionResults"]:
                status = test["status"] if test["status"] in ("passed", "failed") else "skipped"
                add(
                    verdicts,
                    f"{group}::" + " > ".join([*test["ancestorTitles"], test["title"]]),
                    status,
                )
        return done.returncode, verdicts

    def other_tool(self):
        words = ["jest"] if self.tool == "jest" else ["vitest", "run"]
        return [self.folder / "node_modules/.bin" / words[0], *words[1:], *self.arguments]


class TapeSuite(NpmSuite):
    """Each file is a line of `quorate test commands` that writes TAP."""

    def prepare(self):
        super().prepare()
        self.files = sorted(f"test/{path.name}" for path in self.folder.glob("test/*.js"))
        self.words = ["commands", "tests.jsonl"]
        (self.folder / "quorate-test.json").write_text(
            json.dumps({"setup": "npm ci", "lock": ["package-lock.json"], "keep": ["node_modules"]})
        )
        (self.folder / "tests.jsonl").write_text(
            "".join(
                json.dumps({"name": file, "command": ["node", file], "tap": True}) + "\n"
                for file in self.files
            )
        )

    def verdicts_alone(self, scratch):
        code, verdicts = 0, {}
        for file in self.files:
            done = run("node", file, cwd=self.folder, code=None)
            code |= done.returncode
            for word, name in re.findall(r"^(ok|not ok) \d+ (.*)", done.stdout, re.MULTILINE):
                add(verdicts, f"{file}::{name.strip()}", "passed" if word == "ok" else "failed")
        return code, verdicts

    def other_tool(self):
        return ["sh", "-c", 'printf "%s\\n" "$@" | xargs -P 2 -n 1 node', "sh", *self.files]


def add(verdicts, name, verdict):
    """Tests with the same name get numbers, as in Quorate's reports."""
    names = (name if number == 1 else f"{name} #{number}" for number in itertools.count(1))
    verdicts[next(each for each in names if each not in verdicts)] = verdict


PYTEST = ("pytest==9.2.0", "pytest-xdist==3.9.0")
HYPOTHESIS = "hypothesis==6.177.3"
ALL = {
    "jansson": CtestSuite("jansson", "-DJANSSON_BUILD_DOCS=OFF"),
    "cjson": CtestSuite("cjson", "-DENABLE_CJSON_UTILS=ON"),
    "brotli": CtestSuite("brotli"),
    # The main function of sample 9 hides a failure, which the runner reports.
    "googletest": GtestSuite(
        "/usr/src/googletest", "sample*[!9]_unittest", "-Dgtest_build_samples=ON"
    ),
    "yaml-cpp": GtestSuite("yaml-cpp", "yaml-cpp-tests", "-DYAML_CPP_BUILD_TESTS=ON"),
    # Without shared libraries, two targets would write the same archive at the same time.
    "snappy": GtestSuite(
        "snappy", "snappy_unittest", "-DSNAPPY_BUILD_BENCHMARKS=OFF", "-DBUILD_SHARED_LIBS=ON"
    ),
    "attrs": PytestSuite("attrs==26.1.0", "tests", needs=(HYPOTHESIS, "cloudpickle==3.1.3")),
    "pluggy": PytestSuite("pluggy==1.7.0", "testing"),
    "networkx": PytestSuite(
        "networkx==3.6.1", "networkx/classes", "networkx/algorithms/tests", needs=("numpy", "sympy")
    ),
    "aiohappyeyeballs": PytestSuite(
        "aiohappyeyeballs==2.7.1",
        "--cov-fail-under=90",
        needs=("pytest-asyncio==1.5.0", "pytest-cov==7.1.0"),
    ),
    "crispy-forms": PytestSuite(
        "django-crispy-forms==2.7",
        "--ds=tests.test_settings",
        needs=(
            "Django==5.2.20",
            "pytest-django==4.14.0",
            "pytest-randomly==5.1.0",
            "crispy-bootstrap3",
            "crispy-bootstrap4",
        ),
    ),
    "iso8601": PytestSuite(
        "iso8601==2.1.0",
        "--reruns=1",
        "--timeout=600",
        "--html=report.html",
        needs=(
            HYPOTHESIS,
            "pytz",
            "pytest-html==4.2.0",
            "pytest-timeout==2.4.0",
            "pytest-rerunfailures==16.7",
        ),
    ),
    "syrupy": PytestSuite(
        "syrupy==7.0.4",
        "tests/syrupy",
        "tests/examples",
        needs=(HYPOTHESIS, "attrs==26.1.0", "pydantic==2.14.4"),
    ),
    "go-cmp": GoSuite("github.com/google/go-cmp@v0.7.0"),
    "pflag": GoSuite("github.com/spf13/pflag@v1.0.6"),
    "heck": CargoSuite("heck@0.5.0"),
    "semver": CargoSuite("semver@1.0.23"),
    "css-to-react-native": NpmSuite(
        "css-to-react-native@3.2.0",
        "jest",
        needs={"jest": "30.5.2", "@babel/plugin-transform-modules-commonjs": "^7"},
        settings={"babel": {"plugins": ["@babel/plugin-transform-modules-commonjs"]}},
    ),
    "zod": NpmSuite("zod@4.6.7", "vitest", "src/v4/mini", needs={"vitest": "4.1.12"}),
    "minimist": TapeSuite("minimist@1.2.8", "commands", needs={"tape": "^5"}),
}


def verdicts(results):
    """Reduces the outcomes to those that every tool can distinguish."""
    coarse = {"crashed": "failed", "timed out": "failed", "unexpected pass": "passed"}
    return {name: coarse.get(each["outcome"], each["outcome"]) for name, each in results.items()}


def difference(expected, seen):
    names = sorted(
        name for name in expected.keys() | seen.keys() if expected.get(name) != seen.get(name)
    )
    for name in names[:5]:
        print(f"    {name}: {expected.get(name)} alone, {seen.get(name)} here")
    return f"{len(names)} differ" if names else "equal"


def run_while_killing(project, words, fleet):
    """Returns the results, and how many workers and nodes were killed.

    The first worker dies as soon as it has a task; the second one a little after a task has ended.
    A node dies with each. The kernel ends a node with the thread that started it, so the tests run
    on another thread.
    """
    results, kills, ended = {}, 0, -1
    thread = threading.Thread(target=lambda: results.update(project.run(*words)))
    thread.start()
    while thread.is_alive() and kills < 4:
        thread.join(0.05)
        try:
            busy = {each["name"] for each in fleet.get("/v1/workers")["workers"] if each["running"]}
        except OSError:
            continue
        if busy and fleet.ended_tasks() > ended:
            ended = fleet.ended_tasks()
            for victim in (
                next(each for each in fleet.workers if each.name in busy),
                list(fleet.cluster.nodes.values())[kills // 2],
            ):
                victim.kill()
                victim.start()
                kills += 1
    thread.join()
    return results, kills


def compare(name, suite, scratch):
    code, alone = suite.verdicts_alone(scratch)
    project = Project(suite.folder)
    project.environment["XDG_CACHE_HOME"] = str(scratch / "cache")
    project.timeout = 3_600  # a busy machine that kills workers needs minutes for a large suite

    def judge(results):
        if (project.last.returncode == 0) != (code == 0):
            print(project.last.stdout[-2000:])
            return f"exit code {project.last.returncode} instead of {code}"
        return difference(alone, verdicts(results))

    here = judge(project.run(suite.words[0], "--local", *suite.words[1:]))
    with Cluster(scratch / "cluster", 3) as cluster:
        cluster.start()
        project.environment["QUORATE_NODES"] = nodes_of(cluster)
        with Fleet(cluster, scratch, 2, "--cpu", "1").hide(suite.folder) as fleet:
            there = judge(project.run(*suite.words))
            results, kills = run_while_killing(project, suite.words, fleet)
            killed = judge(results)
            cluster.wait_healthy()
            audit = project.call("audit")
    proof = "proved" if audit.returncode == 0 else "NOT PROVED"
    print(
        f"| {name} | {suite.tool} | {len(alone)} | {code} | {here} | {there} | {killed}, "
        f"{kills} kills, {proof} |",
        flush=True,
    )
    return bool(alone) and {here, there, killed} == {"equal"} and audit.returncode == 0


def measure(words, folder, environment):
    """Returns the exit code, the wall time, and the processor time of all its processes."""

    def clocks():
        used = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.monotonic(), used.ru_utime + used.ru_stime

    begin = clocks()
    code = run(*words, cwd=folder, code=None, **environment).returncode
    return code, *(after - before for before, after in zip(begin, clocks()))


def race(name, suite, times, scratch):
    """Prints the median times of `quorate test` and of the usual tool, run alternately."""
    slots = ["--slots", "2"] if suite.tool in ("ctest", "gtest", "pytest", "commands") else []
    ours = [BINARY, "test", suite.words[0], "--local", *slots, *suite.words[1:]]
    environment = {"XDG_CACHE_HOME": str(scratch / "cache")}
    # The first round warms the caches, and lets both tools record the test durations.
    turns = [
        [measure(words, suite.folder, environment) for words in (ours, suite.other_tool())]
        for _ in range(times + 1)
    ][1:]
    row = f"| {name} |"
    for clock in (1, 2):
        here, there = (statistics.median(turn[tool][clock] for turn in turns) for tool in (0, 1))
        ratio = statistics.median(a[clock] / b[clock] for a, b in turns)
        row += f" {here:.1f} s, {there:.1f} s | {ratio:.2f} |"
    are_equal = all((a[0] == 0) == (b[0] == 0) for a, b in turns)
    print(row + ("" if are_equal else " the exit codes differ"), flush=True)
    return are_equal


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="SUITE", help=", ".join(ALL))
    parser.add_argument(
        "--times", type=int, default=0, metavar="N", help="compare only the times, N times"
    )
    arguments = parser.parse_args()
    unknown = set(arguments.names) - set(ALL)
    if unknown:
        parser.error(f"no such suite: {', '.join(sorted(unknown))}")
    print(
        "| suite | wall time: quorate, own tool | ratio | processor time | ratio |\n" + "|---" * 5
        if arguments.times
        else "| suite | tool | tests | exit code | one machine | two workers | with kills |\n"
        + "|---" * 7,
        end="|\n",
        flush=True,
    )
    SUITES.mkdir(parents=True, exist_ok=True)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    # Quorate gets an empty cache folder for each suite, but Go must not build everything again.
    os.environ.setdefault("GOCACHE", str(SUITES / "go-cache"))
    are_equal = True
    for name in arguments.names or ALL:
        ALL[name].prepare()
        with tempfile.TemporaryDirectory(prefix="quorate-suite-") as folder:
            scratch = pathlib.Path(folder)
            are_equal &= (
                race(name, ALL[name], arguments.times, scratch)
                if arguments.times
                else compare(name, ALL[name], scratch)
            )
    return 0 if are_equal else 1


if __name__ == "__main__":
    sys.exit(main())
