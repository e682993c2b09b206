# SPDX-License-Identifier: Apache-2.0
"""Runs the test suites of Redis applications, each on one Redis and on three nodes.

The suites expect port 6379 and flush that server, so each run gets its own network namespace:

    unshare --map-root-user --net --mount \\
        python redis_own_suites.py NAME Redis|Quorate FOLDER [OPTION...]

writes the verdicts and the output of the suite into FOLDER. The options go to the suite's tool.
"""

import json
import os
import pathlib
import re
import subprocess
import sys
from xml.etree import ElementTree

from redis_flows import SOURCES, cached, interpreter
from redis_servers import Nodes, OneRedis, redis_7_4

SUITE_WITHIN = 3_600
ASYNQ = "github.com/hibiken/asynq"


def run_logged(words, cwd, log):
    with open(log, "w") as output:
        subprocess.run(
            ["setpriv", "--pdeathsig", "KILL", *words],
            cwd=cwd,
            stdout=output,
            stderr=output,
            stdin=subprocess.DEVNULL,
            timeout=SUITE_WITHIN,
            check=False,
        )


class PytestSuite:
    """`sources`: the package whose source archive has the tests, unless they are installed."""

    def __init__(self, *arguments, sources=None, requirements="requirements.txt"):
        self.arguments, self.sources, self.requirements = arguments, sources, requirements

    def prepare(self):
        self.python, self.folder = interpreter(self.requirements), None
        self.programs = self.python.parent
        if self.sources:
            pinned = next(
                line
                for line in (SOURCES / self.requirements).read_text().split()
                if line.startswith(f"{self.sources}==")
            )
            self.folder = cached(
                self.sources,
                [],
                f'"$PYTHON" -m pip download --quiet --no-deps --no-binary {self.sources} {pinned}',
                "tar --extract --strip-components=1 --file *.tar.gz",
            )

    def verdicts(self, scratch, options):
        report = scratch / "report.xml"
        run_logged(
            [
                "env",
                f"PATH={self.programs}:{os.environ['PATH']}",
                self.python,
                "-m",
                "pytest",
                "-v",
                f"--junitxml={report}",
                *self.arguments,
                *options,
            ],
            self.folder or scratch,
            scratch / "suite.log",
        )
        names = {"failure": "failed", "error": "failed", "skipped": "skipped"}
        return {
            f"{case.get('classname')}.{case.get('name')}": next(
                (names[part.tag] for part in case if part.tag in names), "passed"
            )
            for case in ElementTree.parse(report).iter("testcase")
        }


class JuiceFsSuite(PytestSuite):
    """The tests need only pytest, and the program in PATH."""

    def prepare(self):
        self.python, self.folder = sys.executable, None
        self.programs = interpreter("requirements-juicefs.txt").parent


class GoSuite:
    """`prepare` must compile the tests of each package into `folder`."""

    def verdicts(self, scratch, options):
        names, verdicts = {"PASS": "passed", "FAIL": "failed", "SKIP": "skipped"}, {}
        for program in sorted(self.folder.glob("*.test")):
            log = scratch / f"{program.stem}.log"
            run_logged([program, "-test.v", *options], scratch, log)
            for word, name in re.findall(r"--- (PASS|FAIL|SKIP): (\S+) \(", log.read_text()):
                timeless = re.sub(r"\(\w{3}_\w{3}_+\d+_[\d:]{8}_.*\)", "(now)", name)
                verdicts[f"{program.stem}.{timeless}"] = names[word]
        return verdicts


class AsynqSuite(GoSuite):
    def prepare(self):
        version = re.search(rf"{ASYNQ} (\S+)", (SOURCES / "go.mod").read_text())[1]
        self.folder = cached(
            "asynq-tests",
            [],
            f"go mod download {ASYNQ}@{version}",
            f'cp -r --no-preserve=mode "$(go env GOMODCACHE)/{ASYNQ}@{version}/." .',
            "go test -vet=off -c . ./internal/rdb",
        )


class DaprSuite(GoSuite):
    def prepare(self):
        # The suites import the SDKs of two clouds, which are not worth optimising.
        self.folder = cached(
            "dapr",
            ["dapr/go.mod", "dapr/go.sum", "dapr/dapr_test.go"],
            "go test -vet=off -gcflags='github.com/...=-N -l' -c",
        )


# These options keep pytest from loading Quorate's own pytest.ini and conftest.py.
STANDALONE = (
    "--config-file=/dev/null",
    f"--rootdir={SOURCES}",
    "--noconftest",
    "-p",
    "no:cacheprovider",
)
SUITES = {
    "huey": PytestSuite(
        "--pyargs",
        "huey.tests.test_storage",
        "huey.tests.test_helpers",
        "huey.tests.test_wrappers",
        "-k",
        "not Sqlite and not File",
    ),
    "asynq": AsynqSuite(),
    "rq": PytestSuite("tests", sources="rq", requirements="requirements-rq.txt"),
    "redis-py": PytestSuite(
        *(
            f"tests/test_{name}.py"
            for name in (
                "commands pipeline pubsub scripting function lock monitor encoding hash"
            ).split()
        ),
        "-m",
        "not onlycluster and not redismod",
        "-o",
        "filterwarnings=",
        sources="redis",
    ),
    "dapr": DaprSuite(),
    "langgraph": PytestSuite(
        *STANDALONE, SOURCES / "langgraph_suite.py", requirements="requirements-langgraph.txt"
    ),
    "juicefs": JuiceFsSuite(*STANDALONE, SOURCES / "juicefs_suite.py"),
}


def explained(name):
    """Returns the tests of a suite that differences.txt lists as known differences."""
    lines = (SOURCES / "differences.txt").read_text().splitlines()
    return {line.split(" ", 1)[1] for line in lines if line.startswith(f"{name} ")}


def verdicts_on(server, name, scratch):
    SUITES[name].prepare()  # both download, so they run before the network is isolated
    redis_7_4()
    folder = scratch / server
    folder.mkdir()
    subprocess.run(
        [
            "setpriv",
            "--pdeathsig",
            "KILL",
            "unshare",
            "--map-root-user",
            "--net",
            "--mount",
            sys.executable,
            __file__,
            name,
            server,
            folder,
        ],
        check=True,
    )
    return json.loads((folder / "verdicts.json").read_text())


def main(name, server, folder, *options):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    folder = pathlib.Path(folder).resolve()
    SUITES[name].prepare()
    with {"Redis": OneRedis, "Quorate": Nodes}[server](folder, first_port=6379) as servers:
        if server == "Quorate":
            servers.put_follower_first()
        verdicts = SUITES[name].verdicts(folder, options)
        (folder / "verdicts.json").write_text(json.dumps(verdicts, indent=0))
        assert all(each.running for each in servers.servers), "a server has died"


if __name__ == "__main__":
    main(*sys.argv[1:])
