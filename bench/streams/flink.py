# SPDX-License-Identifier: Apache-2.0
"""Runs a local Apache Flink cluster: for the benches, for tests, and for `./dev up --flink`.

flink.py install        downloads Flink
flink.py DIRECTORY      runs two task managers and a gateway, on Flink's usual ports
"""

import contextlib
import json
import os
import pathlib
import re
import select
import shutil
import signal
import subprocess
import sys
import time
import urllib.request

from cluster import free_port
from usage import cpu_seconds

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
FETCHED = pathlib.Path(os.environ.get("QUORATE_FLINK") or ROOT / "build/flink")
PYTHON = FETCHED / "bin/python"
VERSION = "2.3.0"
CLASSES = "org.apache.flink"
# Libraries that the Python package lacks: the Kafka connector, the parts of the SQL client, DuckDB.
JARS = (
    f"{CLASSES}:flink-sql-connector-kafka:5.0.0-2.2",
    f"{CLASSES}:flink-sql-gateway:{VERSION}",
    f"{CLASSES}:flink-sql-gateway-api:{VERSION}",
    "org.duckdb:duckdb_jdbc:2.0.0.1",
)
OUR_SOURCES = ROOT / "programs/stream/flink/java"
START_WITHIN = 90
JOB_WITHIN = 600
PROGRESS_SECONDS = 10
PROGRESS_LINES = rb"\s*((Downloading|Using cached) .* MB\)|Building wheels|Installing collected)"
# A killed task manager is noticed when two heartbeats in a row cannot be delivered. The timeout,
# for one that is only slow, keeps its default of 50 s.
LOCAL_SETTINGS = """
taskmanager.numberOfTaskSlots: 2
heartbeat.interval: 1 s
"""
# By default, Flink lets any web page upload a jar and read the responses.
CONFIG = """
jobmanager.rpc.address: 127.0.0.1
jobmanager.rpc.port: {rpc}
jobmanager.bind-host: 127.0.0.1
jobmanager.memory.process.size: 1024m
taskmanager.bind-host: 127.0.0.1
taskmanager.host: 127.0.0.1
taskmanager.numberOfTaskSlots: 1
taskmanager.memory.process.size: 2048m
rest.address: 127.0.0.1
rest.bind-address: 127.0.0.1
rest.port: {rest}
web.submit.enable: false
web.access-control-allow-origin: http://127.0.0.1
execution.checkpointing.storage: filesystem
execution.checkpointing.dir: file://{directory}/checkpoints
execution.checkpointing.interval: 10 s
io.tmp.dirs: {directory}/tmp
"""
# The SQL client and the gateway look for YARN's classes. On Java 25, verifying those fails without
# Hadoop, with an error that Flink does not catch.
SQL_OPTIONS = ["-Xmx512m", "-Xverify:none"]
OPENED = (
    "lang",
    "lang.reflect",
    "net",
    "io",
    "nio",
    "text",
    "time",
    "util",
    "util.concurrent",
    "util.concurrent.atomic",
    "util.concurrent.locks",
)


class Missing(Exception):
    """Flink cannot run on this machine. The message says what is missing."""


def install_step(title, *words):
    """Shows the downloads of pip, and the elapsed time whenever a step is silent for a while."""
    print(f"flink: {title}", file=sys.stderr, flush=True)
    begin, output = time.monotonic(), b""
    with subprocess.Popen(
        words, cwd=FETCHED, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0
    ) as step:
        while True:
            if not select.select([step.stdout], [], [], PROGRESS_SECONDS)[0]:
                print(f"flink:   {time.monotonic() - begin:.0f} s", file=sys.stderr, flush=True)
            elif line := step.stdout.readline():
                output += line
                if re.match(PROGRESS_LINES, line):
                    print(f"flink:   {line.decode().strip()[:70]}", file=sys.stderr, flush=True)
            else:
                break
    if step.returncode != 0:
        raise Missing(f"{title} failed: {output[-300:].decode(errors='replace')}")


def fetch():
    """Installs Flink's jars (about 400 MB) once, and returns their parent folder."""
    packages = FETCHED / "lib/python{}.{}/site-packages".format(*sys.version_info)
    libraries = packages / "pyflink/lib"
    lacking = [tool for tool in ("java", "javac", "mvn") if shutil.which(tool) is None]
    if lacking:
        raise Missing("not installed: " + ", ".join(lacking))
    if not (libraries / f"flink-dist-{VERSION}.jar").exists():
        FETCHED.mkdir(parents=True, exist_ok=True)
        install_step(f"creating {FETCHED}", sys.executable, "-m", "venv", ".")
        install_step(
            f"installing Apache Flink {VERSION}, about 300 MB",
            PYTHON,
            "-u",
            "-m",
            "pip",
            "install",
            "--progress-bar",
            "off",
            f"apache-flink-libraries=={VERSION}",
        )
    for jar in JARS:
        name = "-".join(jar.split(":")[1:]) + ".jar"
        if not (libraries / name).exists():
            install_step(
                f"downloading {name}",
                "mvn",
                "-q",
                "-B",
                "dependency:copy",
                f"-Dartifact={jar}",
                f"-DoutputDirectory={libraries}",
            )
    ours = libraries / "quorate-flink.jar"
    changed = max(source.stat().st_mtime for source in OUR_SOURCES.rglob("*"))
    if not ours.exists() or ours.stat().st_mtime < changed:
        install_step(f"compiling {ours.name}", OUR_SOURCES / "build", libraries)
    return libraries.parent


class Flink:
    """`settings` are lines that extend or override CONFIG. `options` are for all Java processes."""

    def __init__(self, directory, managers=1, settings="", options=()):
        self.home = fetch()
        self.count, self.options = managers, options
        self.managers = []
        self.directory = directory
        self.conf = directory / "conf"
        self.conf.mkdir(parents=True, exist_ok=True)
        shutil.rmtree(directory / "tmp", ignore_errors=True)
        (directory / "tmp").mkdir()
        text = CONFIG.format(rpc=free_port(), rest=free_port(), directory=directory)
        config = dict(line.split(": ", 1) for line in (text + settings).splitlines() if line)
        (self.conf / "config.yaml").write_text("".join(f"{k}: {v}\n" for k, v in config.items()))
        self.rest = int(config["rest.port"])
        self.slots = managers * int(config["taskmanager.numberOfTaskSlots"])
        self.log = open(directory / "log", "ab")
        self.processes = []
        self.opened = [
            "--add-exports=java.base/sun.net.util=ALL-UNNAMED",
            "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
        ]
        self.opened += [f"--add-opens=java.base/java.{name}=ALL-UNNAMED" for name in OPENED]

    def java(self, options, program, *arguments, path="lib/*"):
        # DuckDB's driver unpacks its library into java.io.tmpdir, where a killed process leaves it.
        return [
            "java",
            *options,
            *self.options,
            "-XX:+UseSerialGC",
            *self.opened,
            f"-Djava.io.tmpdir={self.directory}/tmp",
            "-cp",
            path,
            f"{CLASSES}.{program}",
            *arguments,
        ]

    def start(self, command):
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            cwd=self.home,
            env=self.environment(),
            stdout=self.log,
            stderr=self.log,
            start_new_session=True,
        )
        self.processes.append(process)
        return process

    def kill(self, process):
        """Also kills the Python processes that it has started."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        self.processes.remove(process)

    def environment(self):
        """Functions run in the Python that runs this program, with its packages."""
        path = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
        return {**os.environ, "FLINK_CONF_DIR": str(self.conf), "PATH": path}

    def __enter__(self):
        sizes = subprocess.run(
            [
                "java",
                "-cp",
                "bin/bash-java-utils.jar:lib/*",
                f"{CLASSES}.runtime.util.bash.BashJavaUtils",
                "GET_TM_RESOURCE_PARAMS",
                "--configDir",
                self.conf,
            ],
            cwd=self.home,
            env=self.environment(),
            capture_output=True,
            text=True,
            check=False,
        )
        found = [
            line.split(":", 1)[1].split()
            for line in sizes.stdout.splitlines()
            if line.startswith("BASH_JAVA_UTILS_EXEC_RESULT:")
        ]
        if len(found) != 2:
            raise Missing("Flink did not tell its memory settings: " + sizes.stderr[-300:])
        self.job_manager = self.start(
            self.java(
                ["-Xmx512m"],
                "runtime.entrypoint.StandaloneSessionClusterEntrypoint",
                "--configDir",
                str(self.conf),
            )
        )
        self.manager_command = self.java(
            found[0],
            "runtime.taskexecutor.TaskManagerRunner",
            "--configDir",
            str(self.conf),
            *found[1],
        )
        self.managers = [self.start(self.manager_command) for _ in range(self.count)]
        deadline = time.monotonic() + START_WITHIN
        while self.free_slots() < self.slots:
            if time.monotonic() > deadline:
                self.__exit__()
                raise Missing(f"Flink had no slot within {START_WITHIN} s")
            time.sleep(0.2)
        return self

    def replace_manager(self, manager=None):
        """Kills a task manager, by default the oldest one, and starts another one."""
        manager = manager or self.managers[0]
        self.managers.remove(manager)
        self.kill(manager)
        self.managers.append(self.start(self.manager_command))

    def restart(self):
        """Kills the job manager and the task managers, which forget all jobs, and starts them."""
        for process in [self.job_manager, *self.managers]:
            self.kill(process)
        self.__enter__()

    def replace_dead_managers(self):
        for manager in [one for one in self.managers if one.poll() is not None]:
            print("A task manager of Flink has ended; starting another one", flush=True)
            self.replace_manager(manager)

    def gateway(self, port=None):
        """Starts the gateway to which jobs are submitted as SQL, and returns its address."""
        port = port or free_port()
        self.start(
            self.java(
                SQL_OPTIONS,
                "table.gateway.SqlGateway",
                "-Dsql-gateway.endpoint.rest.address=127.0.0.1",
                f"-Dsql-gateway.endpoint.rest.port={port}",
            )
        )
        deadline = time.monotonic() + START_WITHIN
        while True:
            try:
                urllib.request.urlopen(f"http://127.0.0.1:{port}/v1/info", timeout=5).close()
                return f"http://127.0.0.1:{port}"
            except OSError:
                if time.monotonic() > deadline:
                    raise Missing(f"no gateway within {START_WITHIN} s") from None
                time.sleep(0.2)

    def ask(self, path):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.rest}{path}", timeout=300) as answer:
            return json.load(answer)

    def free_slots(self):
        try:
            return self.ask("/overview")["slots-available"]
        except OSError:
            return 0

    def finished_jobs(self):
        return self.ask("/overview")["jobs-finished"]

    def __exit__(self, *_):
        for process in list(self.processes):
            self.kill(process)
        self.log.close()

    def processor_time(self):
        """Returns the CPU seconds of the process that runs the jobs."""
        return cpu_seconds(self.managers[0])

    def run(self, script):
        """Runs a script to its end, and returns the processor time that its jobs took."""
        path = self.directory / "job.sql"
        path.write_text("SET 'table.dml-sync' = 'true';\n" + script)
        begin = self.processor_time()
        done = subprocess.run(
            self.java(SQL_OPTIONS, "table.client.SqlClient", "-f", str(path), path="lib/*:opt/*"),
            cwd=self.home,
            env=self.environment(),
            capture_output=True,
            text=True,
            timeout=JOB_WITHIN,
            check=False,
        )
        if done.returncode != 0 or "[ERROR]" in done.stdout:
            raise RuntimeError("Flink refused the job: " + done.stdout[-500:])
        return self.processor_time() - begin


def serve(directory):
    with Flink(directory, 2, LOCAL_SETTINGS + "rest.port: 8081\n") as cluster:
        print(
            f"Flink is ready: --runner flink={cluster.gateway(8083)}\n"
            f"Its web interface is at http://127.0.0.1:{cluster.rest}",
            flush=True,
        )
        while True:
            time.sleep(1)
            cluster.replace_dead_managers()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        if sys.argv[1] == "install":
            fetch()
        else:
            serve(pathlib.Path(sys.argv[1]).resolve())
    except Missing as lack:
        sys.exit(f"Flink cannot start: {lack}")
