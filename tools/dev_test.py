# SPDX-License-Identifier: Apache-2.0
"""Tests ./dev and its tools in a small repository. Ninja is real; the other programs are stubs."""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest

import build

ROOT = pathlib.Path(__file__).resolve().parent.parent
COPIED = (
    "dev",
    ".ci/run",
    "CMakePresets.json",
    "tools/packages.txt",
    "tools/build.py",
    "tools/soak.py",
    "tools/summary.py",
    "tools/pending",
    "tools/toolchain",
    "tools/tidy/layers.py",
    "tools/tidy/tree.py",
    "docs/internals/layers.md",
    "test/quick.txt",
)
TIMEOUT = 120  # seconds; only a test that fails waits that long

# A target X waits while the file X.hold exists, and fails if X.broken exists.
COMPILER = """
echo $$ >"$TREE/$1.pid"
while [ -e "$TREE/$1.hold" ]; do sleep 0.05; done
if [ -e "$TREE/$1.broken" ]; then echo "a.cc:1: error: broken"; exit 1; fi
if [ -e "$TREE/$1.doubtful" ]; then echo "a.cc:1:1: warning: doubtful"; fi
echo "built $1" >>"$TREE/calls"
cp "$TREE/bin/program" "$1"
"""
NINJA = """
rule compile
  command = compiler $out
  description = Building CXX object $out
build quorate: compile
build quorate-bench: compile
build quorate-dev: compile
build quorate-sim: compile
build quorate-stream: compile
build service_queue_test: compile
build base_test raft_test wal_test rpc_test state_test redis_test kv_test: phony
build benches: phony quorate-bench
build tests: phony quorate quorate-sim quorate-stream service_queue_test
build build.ninja: phony
"""
# A stub for quorate, quorate-sim and pytest. If X.out exists, program X prints it and fails.
PROGRAM = """
name="${0##*/}"
echo "$name $*" >>"$TREE/calls"
[ "$1" != dev ] || exec sleep 1000
[ "$1" != --list ] || exec echo locks
for last; do :; done
case "$last" in *.xml) cp "$TREE/$name.xml" "$last" ;; esac
if [ -e "$TREE/$name.out" ]; then cat "$TREE/$name.out"; exit 1; fi
"""
# Offers every package, except those in the file `unknown`.
APT_CACHE = """
shift
for name; do
  version=1.0
  if grep -qsx "$name" "$TREE/unknown"; then version="(none)"; fi
  printf '%s:\\n  Installed: (none)\\n  Candidate: %s\\n' "$name" "$version"
done
"""
# Finds no header and no library, unless the file `headers` exists.
GCC = """
case "$*" in
  *-print-sysroot) ;;
  *-dumpfullversion) echo 16.1.0 ;;
  *) [ -e "$TREE/headers" ] && echo "$TREE/headers" ;;
esac
"""
CMAKE = """
if [ "$1" = --version ]; then echo "cmake version 4.10.0"; exit; fi
echo "cmake $*" >>"$TREE/calls"
cp "$TREE/rules" "build/$2/build.ninja"
"""
# Installs the programs of the folder `offered`.
MICROMAMBA = """
echo "micromamba $*" >>"$TREE/calls"
mkdir -p "$4/conda-meta" && cp -r "$TREE/offered/." "$4/bin"
"""
PROGRAMS = {
    "bin/dpkg-query": 'grep -qx "$3" "$TREE/missing" || echo installed',
    "bin/apt-get": 'echo "apt-get $*" >>"$TREE/calls"',
    "bin/apt-cache": APT_CACHE,
    "bin/id": "echo 0",
    "bin/c++": GCC,
    "bin/cmake": CMAKE,
    "bin/go": "echo go version go1.27.1 linux/amd64",
    "bin/ctest": 'echo "ctest $*" >>"$TREE/calls"',
    "bin/npm": "mkdir -p node_modules",
    "bin/chromium": "",
    "bin/node": "echo v26.1.0",
    "bin/compiler": COMPILER,
    "bin/program": PROGRAM,
    "build/formatters/bin/clang-format": 'echo clang-format "$@"',
    "build/formatters/bin/ruff": 'echo ruff "$@"',
    "build/venv/bin/pytest": PROGRAM,
    "programs/stream/duckdb/fetch": 'echo "$TREE/programs"',
}
PASSED = '<testsuite><testcase classname="a" name="good"/></testsuite>'
FAILED = """<testsuite><testcase classname="a" name="good"/>
<testcase classname="a" name="left_out"><skipped/></testcase>
<testcase classname="a" name="bad"><failure/></testcase></testsuite>"""


def is_running(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


class Tree(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = pathlib.Path(folder.name).resolve()
        for name in COPIED:
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.root / name)
        for name, text in PROGRAMS.items():
            self.script(name, text)
        for name in (
            "calls",
            "missing",
            "test/requirements.txt",
            "tools/tidy/requirements.txt",
            "build/formatters/requirements",
            "build/venv/requirements",
            "build/venv-locust/requirements",
            "web/package-lock.json",
        ):
            self.write(name)
        self.write("rules", NINJA)
        self.write("quorate.xml", PASSED)
        self.write("pytest.xml", PASSED)
        self.git("init", "-q")
        self.git("commit", "-q", "--allow-empty", "-m", "begin")
        self.environment = {
            "PATH": f"{self.root}/bin:{os.path.dirname(sys.executable)}:{os.environ['PATH']}",
            "TREE": self.root,
            "HOME": self.root,
            "QUORATE_JOBS": "2",
        }

    def git(self, *words):
        subprocess.run(
            ["git", "-c", "user.name=a", "-c", "user.email=a@b", *words], cwd=self.root, check=True
        )

    def write(self, name, text=""):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def read(self, name):
        return (self.root / name).read_text() if (self.root / name).exists() else ""

    def script(self, name, text):
        self.write(name, f"#!/bin/sh\n{text}\n")
        (self.root / name).chmod(0o755)

    def hide(self, *programs):
        """Replaces PATH by a folder that has all its programs except these."""
        folder = self.root / "fewer"
        folder.mkdir()
        found = {
            path.name: path
            for place in reversed(self.environment["PATH"].split(":"))
            for path in pathlib.Path(place).glob("*")
        }
        for name in found.keys() - programs:
            (folder / name).symlink_to(found[name])
        self.environment["PATH"] = str(folder)

    def call(self, *words):
        done = subprocess.run(
            words,
            cwd=self.root,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            timeout=TIMEOUT,
        )
        return done.returncode, done.stdout

    def start(self, log, *words):
        """Starts a command as a terminal would: in a process group that an interrupt can stop."""
        with open(self.root / log, "w") as output:
            process = subprocess.Popen(
                words,
                cwd=self.root,
                env=self.environment,
                stdout=output,
                stderr=output,
                start_new_session=True,
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
            )
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        return process

    def wait(self, condition):
        end = time.monotonic() + TIMEOUT
        while not condition():
            self.assertLess(time.monotonic(), end, self.read("calls"))
            time.sleep(0.02)

    def pid_of(self, name):
        self.wait(lambda: self.read(f"{name}.pid"))
        return int(self.read(f"{name}.pid"))


class Format(Tree):
    def setUp(self):
        super().setUp()
        self.git("add", ".")
        self.git("commit", "-q", "-m", "tools")

    def test_format_succeeds_if_there_is_nothing_to_format(self):
        self.assertEqual(self.call("./dev", "format"), (0, ""))

    def test_format_uses_the_pinned_formatters_and_skips_generated_files(self):
        self.script("bin/ruff", "exit 1")
        for name in ("src/a.cc", "src/gen/b.cc", "c.txt", "d.py"):
            self.write(name)
        self.assertEqual(
            self.call("./dev", "format"),
            (0, "clang-format -i src/a.cc\nruff format --quiet --no-cache d.py\n"),
        )


class Help(Tree):
    def test_each_command_has_its_own_help_text(self):
        usage = self.call("./dev", "help")[1]
        commands = set(re.findall(r"(?m)^  ([a-z]+) ", usage))
        self.assertIn("soak", commands)
        for command in commands:
            self.assertIn(f"./dev {command}", self.call("./dev", command, "--help")[1])


class Setup(Tree):
    BOOST = "libboost1.81-dev\nlibboost1.83-dev\nlibboost-dev\n"

    def test_setup_installs_the_first_alternative_package_that_is_available(self):
        self.write("missing", self.BOOST)
        for unknown, chosen in (("", "libboost1.81-dev"), ("libboost1.81-dev", "libboost1.83-dev")):
            self.write("unknown", unknown)
            self.assertEqual(self.call("./dev", "setup", "build")[0], 0)
            self.assertTrue(self.read("calls").endswith(f"=300 {chosen}\n"), self.read("calls"))

    def test_an_installed_alternative_counts_only_if_it_has_the_headers(self):
        self.write("missing", "libboost1.81-dev\nlibboost1.83-dev\n")
        for _ in range(2):
            self.assertEqual(self.call("./dev", "setup", "build")[0], 0)
            self.write("headers")
        self.assertEqual(self.read("calls").count("=300 libboost1.81-dev\n"), 1)

    def test_a_system_without_a_package_is_pointed_to_the_container(self):
        self.write("missing", self.BOOST + "zlib1g-dev\n")
        self.write("unknown", self.BOOST)
        code, output = self.call("./dev", "build")
        self.assertEqual((code, self.read("calls")), (1, "apt-get update -q\n"))
        self.assertRegex(output, "(?s)libboost1.81-dev or libboost1.83-dev.*Debian container")

    def test_a_system_without_apt_builds_if_it_has_the_libraries(self):
        self.hide("apt-get", "apt-cache", "dpkg-query")
        code, output = self.call("./dev", "build")
        self.assertEqual(code, 1)
        self.assertRegex(output, "(?s)no apt-get.*libzstd-dev.*Debian container")
        self.write("headers")
        self.assertEqual(self.call("./dev", "build")[0], 0)

    def test_missing_optional_tools_are_a_warning_without_root(self):
        self.write("missing", "mold\nccache\nredis-tools\ncurl\n")
        self.script("bin/id", "echo 1000")
        self.hide("sudo", "mold", "ccache", "redis-cli", "curl")
        code, output = self.call("./dev", "build")
        self.assertEqual(code, 0, output)
        self.assertIn("warning: continuing without ccache curl mold redis-tools", output)
        self.assertEqual(self.call("./dev", "setup", "optional")[0], 1)

    def test_the_installation_of_optional_tools_is_attempted_once(self):
        self.write("missing", "mold\n")
        self.hide("mold")
        for _ in range(2):
            self.assertEqual(self.call("./dev", "build")[0], 0)
        self.assertEqual(self.read("calls").count("=300 mold\n"), 1)


class Toolchain(Tree):
    TOOLS = ".cache/quorate/tools"

    def test_an_old_tool_is_refused_before_anything_is_installed_or_built(self):
        self.write("missing", "libssl-dev\n")
        self.hide("micromamba")
        for program, version, said, package in (
            ("c++", '[ "$1" = -print-sysroot ] || echo 12.2.0', "GCC 16", "gxx_impl_linux-.*=16"),
            ("c++", "echo /conda/sysroot/16", "GCC 16", "gxx_impl_linux-.*=16"),
            ("cmake", "echo cmake version 3.31.6", "CMake 4.4", "cmake=4.4"),
            ("python3", "echo Python 3.9.2", "Python 3.15", "python=3.15"),
        ):
            with self.subTest(version):
                self.script(f"build/bin/{program}", version)
                code, output = self.call("./dev", "up")
                (self.root / "build/bin" / program).unlink()
                self.assertEqual((code, self.read("calls")), (1, ""))
                self.assertIn(f"{said} or later is required", output)
                self.assertRegex(output, f"micromamba create .* -c conda-forge {package}\n$")

    def test_an_old_tool_does_not_stop_a_command_that_does_not_need_it(self):
        self.script("bin/go", "echo go version go1.19.8 linux/amd64")
        self.hide("micromamba")
        self.assertEqual(self.call("./dev", "test")[0], 0)
        code, output = self.call("./dev", "test", "--all")
        self.assertEqual(code, 1)
        self.assertIn("Go 1.27 or later is required, but PATH has 1.19.8", output)

    def test_micromamba_installs_the_old_tools_once_and_only_they_are_used(self):
        self.script("bin/micromamba", MICROMAMBA)
        self.script("bin/cmake", "echo cmake version 3.25.1")
        self.script("bin/node", "echo v18.20.4")
        for name, text in (("cmake", CMAKE), ("node", "echo v26.1.0"), ("openssl", "")):
            self.script(f"offered/{name}", text)
        for _ in range(2):
            self.assertEqual(self.call("./dev", "build")[0], 0)
            shutil.rmtree(self.root / "build/bin")  # as in another clone
        self.assertEqual(
            self.read("calls").splitlines(),
            [
                f"micromamba create -y -p {self.root / self.TOOLS} -c conda-forge "
                "cmake=4.4 nodejs=26 --quiet",
                "cmake --preset release -DQUORATE_DUCKDB=",
                "built quorate",
            ],
        )
        self.call("./dev", "build")
        self.assertEqual(sorted(os.listdir(self.root / "build/bin")), ["cmake", "node"])

    def test_the_compiler_of_conda_uses_the_libraries_of_the_system(self):
        self.script("bin/c++", "exit 1")
        for name in ("c++", "g++", "cc", "gcc"):
            path = f"{self.TOOLS}/bin/{os.uname().machine}-conda-linux-gnu-{name}"
            self.script(path, f'echo "$*" >>"$TREE/options"; {GCC}')
        self.assertEqual(self.call("./dev", "build")[0], 0)
        self.assertRegex(self.read("options"), "^-specs=builtin.specs .* --sysroot=/ ")
        # Otherwise ccache would take it for another compiler in each clone.
        wrapper, compiler = self.root / "build/bin/gcc", self.root / path
        self.assertEqual(wrapper.stat().st_mtime, compiler.stat().st_mtime)

    def test_cmake_refuses_an_old_tool_with_the_same_command(self):
        self.write(
            "old.cmake", f"include({ROOT}/cmake/versions.cmake)\nquorate_require(A 3.9 3.15)"
        )
        code, output = self.call(shutil.which("cmake"), "-P", "old.cmake")
        self.assertEqual(code, 1)
        self.assertIn("requires A 3.15 or later, but found 3.9", output)
        self.assertIn(self.call("tools/toolchain", "--command")[1], output)


class Build(Tree):
    def test_the_server_needs_only_the_packages_of_the_build(self):
        self.write("missing", "libssl-dev\nlibrdkafka-dev\nspin\n")
        self.assertEqual(self.call("./dev", "build")[0], 0)
        self.assertRegex(self.read("calls"), r"apt-get install .*=300 libssl-dev\n")

    def test_build_reconfigures_only_after_a_change_and_keeps_duckdb(self):
        for words in ([], [], ["stream"], []):
            self.assertEqual(self.call("./dev", "build", *words)[0], 0)
        self.assertEqual(
            self.read("calls").splitlines(),
            [
                "cmake --preset release -DQUORATE_DUCKDB=",
                "built quorate",
                f"cmake --preset release -DQUORATE_DUCKDB={self.root}/programs",
                "built quorate-stream",
            ],
        )

    def test_build_shows_the_errors_of_the_compiler(self):
        self.write("quorate.broken")
        code, output = self.call("./dev", "build")
        self.assertEqual(code, 1)
        self.assertIn("a.cc:1: error: broken", output)

    def test_a_second_build_waits_for_the_first(self):
        self.write("quorate.hold")
        first = self.start("first", "./dev", "build")
        self.pid_of("quorate")
        second = self.start("second", "./dev", "build")
        self.wait(lambda: "waiting for another build" in self.read("second"))
        (self.root / "quorate.hold").unlink()
        self.assertEqual((first.wait(), second.wait()), (0, 0))
        self.assertEqual(self.read("calls").count("built quorate"), 1)

    def test_the_remaining_time_is_estimated_from_compile_costs_and_not_the_file_count(self):
        small = build.MARK + "small"
        progress = build.Progress("quorate", {small: 1, "large": 9}, now=0)
        progress.take(small, now=10)
        self.assertEqual(
            progress.text(now=10), "dev: building quorate: 10% (1 of 2), about 90 s left"
        )
        self.assertIn("about 80 s left", progress.text(now=20))

    def test_the_speed_of_an_earlier_build_gives_an_estimate_at_once(self):
        progress = build.Progress("quorate", {"large": 90}, now=0, speed=2)
        self.assertIn("about 45 s left", progress.text(now=0))


class Up(Tree):
    def test_the_other_programs_are_built_after_the_cluster_has_started(self):
        self.start("up", "./dev", "up")
        self.wait(lambda: "quorate-bench is ready" in self.read("up"))
        self.assertRegex(
            self.read("calls"),
            "(?s)quorate-dev dev --nodes 3.*built quorate\n.*built quorate-stream",
        )

    def test_an_existing_quorate_runs_the_cluster(self):
        self.assertEqual(self.call("./dev", "build")[0], 0)
        self.start("up", "./dev", "up")
        self.wait(lambda: " dev --nodes 3" in self.read("calls"))
        self.assertNotIn("quorate-dev", self.read("calls"))

    def start_pending_command(self):
        self.write("quorate.hold")
        self.write("build/release/dev.speed", "1000")
        up = self.start("up", "./dev", "up")
        self.pid_of("quorate")
        command = self.start("command", "build/release/quorate", "kv", "get", "a")
        self.wait(lambda: re.search("(?s)not built yet.*about .* left", self.read("command")))
        return up, command

    def test_a_command_that_is_not_built_shows_the_remaining_time_and_then_runs(self):
        _, command = self.start_pending_command()
        self.assertEqual(self.call("build/release/quorate", "help")[0], 2)
        (self.root / "quorate.hold").unlink()
        self.assertEqual(command.wait(TIMEOUT), 0)
        self.assertIn("quorate kv get a\n", self.read("calls"))

    def test_a_waiting_command_fails_if_its_build_fails(self):
        _, command = self.start_pending_command()
        self.write("quorate.broken")
        (self.root / "quorate.hold").unlink()
        self.assertEqual(command.wait(TIMEOUT), 2)
        self.assertIn("could not be built", self.read("command"))

    def test_a_waiting_command_fails_if_the_cluster_is_killed(self):
        up, command = self.start_pending_command()
        up.kill()
        self.assertEqual(command.wait(TIMEOUT), 2)
        self.assertIn("its build has stopped", self.read("command"))

    def test_the_cluster_survives_a_failed_build_of_the_stream_engine(self):
        self.write("quorate-stream.broken")
        up = self.start("up", "./dev", "up")
        self.wait(lambda: "could not be built (log: " in self.read("up"))
        self.assertIn("error: broken", self.read("up"))
        self.assertIsNone(up.poll())

    def test_an_interrupt_stops_the_build_in_the_background(self):
        self.write("quorate-stream.hold")
        up = self.start("up", "./dev", "up")
        compiler = self.pid_of("quorate-stream")
        self.assertEqual(os.getpriority(os.PRIO_PROCESS, compiler), 19)
        os.killpg(up.pid, signal.SIGINT)
        self.wait(lambda: not is_running(compiler))

    def test_the_build_in_the_background_yields_and_continues(self):
        self.write("quorate-stream.hold")
        self.start("up", "./dev", "up")
        compiler = self.pid_of("quorate-stream")
        self.assertEqual(self.call("./dev", "sim", "--list")[0], 0)
        self.wait(lambda: not is_running(compiler))
        (self.root / "quorate-stream.hold").unlink()
        self.wait(lambda: "quorate-stream is ready" in self.read("up"))


class Gate(Tree):
    def test_testing_a_folder_builds_and_runs_only_its_own_test_program(self):
        self.write("src/service/queue/queue_test.cc")
        for folder in ("src/service/queue/", "service/queue"):
            self.assertEqual(self.call("./dev", "test", folder)[0], 0)
        _, built, first, second = self.read("calls").splitlines()
        self.assertEqual((built, first), ("built service_queue_test", second))
        self.assertRegex(first, r"^ctest .* -R \^service_queue\[\.\].* -LE soak$")

    def test_the_quick_tests_end_with_their_count_and_name_the_rest(self):
        code, output = self.call("./dev", "test")
        self.assertEqual(code, 0)
        self.assertRegex(output, r"\./dev test --all runs the rest.*\n4 passed, 0 failed\n$")
        self.assertIn(" test/streams/", self.read("calls"))
        self.assertNotIn("built service_queue_test", self.read("calls"))

    def test_each_quick_test_exists(self):
        for entry in re.sub("#.*", "", self.read("test/quick.txt")).split():
            path, _, name = entry.partition("::")
            self.assertIn(f"def {name}(" if name else "def test_", (ROOT / path).read_text(), entry)

    def test_a_failed_download_of_duckdb_skips_the_streams_but_fails_ci(self):
        self.script("programs/stream/duckdb/fetch", "exit 1")
        code, output = self.call("./dev", "test")
        self.assertEqual(code, 0, output)
        self.assertIn("streams were NOT tested", output.partition("==== summary")[2])
        self.assertIn(" test/redis/", self.read("calls"))
        self.assertNotIn("stream", self.read("calls"))
        self.assertEqual(self.call("./dev", "test", "--all")[0], 1)

    def test_the_last_lines_name_each_failure_and_nothing_is_retried(self):
        self.write("quorate.xml", FAILED)
        self.write("quorate.out")
        self.write("quorate-sim.out", "FAILED seed 7 plan locks: two holders\n")
        self.script("bin/npm", 'mkdir -p node_modules; [ "$1" != run ]')
        code, output = self.call("./dev", "test", "--all")
        self.assertEqual(
            (code, output.splitlines()[-4:]),
            (
                1,
                [
                    "FAILED web",
                    "FAILED unit: a.bad",
                    "FAILED simulator: seed 7 plan locks: two holders",
                    "4 passed, 3 failed",
                ],
            ),
        )
        self.assertEqual(self.read("calls").count("quorate test ctest"), 1)
        self.assertEqual(self.read("calls").count("quorate-sim --seeds"), 1)

    def test_a_failure_of_a_step_in_the_background_fails_the_gate(self):
        self.script("bin/npm", 'mkdir -p node_modules; [ "$1" != test ] || ! echo "✖ a view"')
        code, output = self.call("./dev", "test", "--all")
        self.assertEqual((code, output.splitlines()[-2]), (1, "FAILED browser: a view"))
        self.assertEqual(self.read("calls").count("quorate-sim --seeds"), 2)

    def test_a_compiler_warning_fails_only_ci(self):
        self.write("quorate.doubtful")
        self.assertEqual(self.call("./dev", "build")[0], 0)
        (self.root / "build/release/quorate").unlink()
        code, output = self.call("./dev", "test", "--all")
        self.assertEqual(code, 1)
        self.assertIn("the compiler has printed warnings", output)

    def test_no_test_runs_after_a_failed_build(self):
        self.write("quorate-sim.broken")
        code, output = self.call("./dev", "test", "--all")
        self.assertEqual(
            (code, output.splitlines()[-2:]), (1, ["FAILED build", "0 passed, 1 failed"])
        )

    def test_the_clean_clone_has_the_same_path_each_time_and_is_removed(self):
        self.script("dev", 'echo "$0"')
        self.git("add", "dev")
        self.git("commit", "-q", "-m", "dev")
        first, second = self.call(".ci/run"), self.call(".ci/run")
        self.assertEqual(first, second)
        self.assertFalse(pathlib.Path(first[1].splitlines()[-1]).parent.exists())


class Soak(Tree):
    SOAK = ("python3", "tools/soak.py")

    def test_soak_prints_how_to_repeat_each_failure(self):
        self.script(
            "dev",
            """case "$1" in
            sim) echo "FAILED seed 7 plan locks: two holders" ;;
            pytest) echo "FAILED test/test_a.py::test_b[c d] - assert 0" ;;
            test) echo "1/9 Test  #3: raft.log.a ....***Failed  0.1 sec"
                  echo "2/9 Test  #4: raft.log.b ....***Skipped 0.1 sec" ;;
            esac; exit 1""",
        )
        code, output = self.call(*self.SOAK, "sim", "black-box", "asan", "alone")
        lines = output.partition("==== soak")[2].splitlines()
        self.assertEqual(
            [line.partition("repeat: ")[2] for line in lines if "repeat" in line],
            [
                "./dev sim --seed 7 --plan locks",
                "./dev pytest --soak 'test/test_a.py::test_b[c d]'",
                "./dev test --preset asan raft.log.a",
                "./dev build alone",
            ],
        )
        self.assertEqual((code, lines[-1]), (1, "0 passed, 4 failed, 0 unfinished, 0 not reached"))

    def test_soak_continues_with_fresh_seeds(self):
        self.script("dev", 'echo "$*" >>"$TREE/calls"')
        soak = self.start("soak", *self.SOAK, "sim")
        self.wait(lambda: len(set(self.read("calls").splitlines())) >= 3)
        soak.terminate()
        self.assertEqual(soak.wait(), 0)

    def test_soak_stops_on_time_and_does_not_count_skipped_parts_as_passed(self):
        self.script("dev", "exec sleep 1000")
        code, output = self.call(*self.SOAK, "--minutes", "0.02", "alone", "asan")
        self.assertEqual(code, 1)
        self.assertRegex(output, "not reached +0 s  asan\n0 passed, 0 failed")

    def test_soak_kills_a_process_that_has_left_its_session(self):
        self.script("dev", 'setsid sleep 1000 & echo $! >"$TREE/orphan.pid"')
        self.assertEqual(self.call(*self.SOAK, "alone")[0], 0)
        self.assertFalse(is_running(self.pid_of("orphan")))


if __name__ == "__main__":
    unittest.main()
