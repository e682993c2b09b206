# SPDX-License-Identifier: Apache-2.0
"""Runs a local Apache Flink cluster, for comparison in the benches and for tests of its runner."""
import json
import os
import pathlib
import shutil
import subprocess
import sys
import time
import urllib.request
import zipfile

from cluster import free_port

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
FETCHED = pathlib.Path(os.environ.get("QUORATE_FLINK") or ROOT / "build/flink")
VERSION = "2.3.0"
# Libraries that the Python package lacks: the Kafka connector and the parts of the SQL client.
JARS = ("flink-sql-connector-kafka:5.0.0-2.2", f"flink-sql-gateway:{VERSION}",
        f"flink-sql-gateway-api:{VERSION}")
CLASSES = "org.apache.flink"
START_WITHIN = 90
JOB_WITHIN = 600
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
execution.checkpointing.storage: filesystem
execution.checkpointing.dir: file://{directory}/checkpoints
execution.checkpointing.interval: 10 s
"""
OPENED = ("lang", "lang.reflect", "net", "io", "nio", "text", "time", "util", "util.concurrent",
          "util.concurrent.atomic", "util.concurrent.locks")


class Missing(Exception):
    """Flink cannot run on this machine. The message says what is missing."""


def fetch():
    """Downloads Flink's Python package (330 MB) once. It has the libraries of a cluster."""
    home = FETCHED / "pyflink"
    lacking = [tool for tool in ("java", "mvn") if shutil.which(tool) is None]
    if lacking:
        raise Missing("not installed: " + ", ".join(lacking))
    if (FETCHED / "made").exists():
        return home
    FETCHED.mkdir(parents=True, exist_ok=True)
    steps = [[sys.executable, "-m", "pip", "download", "-q", "--no-deps", "--only-binary=:all:",
              f"apache-flink-libraries=={VERSION}"]]
    steps += [["mvn", "-q", "-B", "dependency:copy", f"-Dartifact=org.apache.flink:{jar}",
               f"-DoutputDirectory={home}/lib"] for jar in JARS]
    for step in steps:
        done = subprocess.run(step, cwd=FETCHED, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Missing(f"{step[0]} could not fetch it: {(done.stdout + done.stderr)[-300:]}")
        for package in FETCHED.glob("apache_flink_libraries*.whl"):
            with zipfile.ZipFile(package) as archive:
                archive.extractall(FETCHED)
            package.unlink()
    (FETCHED / "made").touch()
    return home


class Flink:
    """Each task manager has one slot. `options` are for all Java processes."""

    def __init__(self, directory, managers=1, settings="", options=()):
        self.home = fetch()
        self.count, self.options = managers, options
        self.managers = []
        self.directory = directory
        self.conf = directory / "conf"
        self.conf.mkdir(parents=True)
        self.rest = free_port()
        (self.conf / "config.yaml").write_text(
            CONFIG.format(rpc=free_port(), rest=self.rest, directory=directory) + settings)
        self.log = open(directory / "log", "ab")
        self.processes = []
        self.opened = ["--add-exports=java.base/sun.net.util=ALL-UNNAMED",
                       "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED"]
        self.opened += [f"--add-opens=java.base/java.{name}=ALL-UNNAMED" for name in OPENED]

    def java(self, options, program, *arguments, path="lib/*"):
        return ["java", *options, *self.options, "-XX:+UseSerialGC", *self.opened, "-cp", path,
                f"{CLASSES}.{program}", *arguments]

    def start(self, command):
        process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], cwd=self.home,
                                   env=self.environment(), stdout=self.log, stderr=self.log)
        self.processes.append(process)
        return process

    def environment(self):
        return {**os.environ, "FLINK_CONF_DIR": str(self.conf)}

    def __enter__(self):
        sizes = subprocess.run(
            ["java", "-cp", "bin/bash-java-utils.jar:lib/*",
             f"{CLASSES}.runtime.util.bash.BashJavaUtils", "GET_TM_RESOURCE_PARAMS",
             "--configDir", self.conf],
            cwd=self.home, env=self.environment(), capture_output=True, text=True, check=False)
        found = [line.split(":", 1)[1].split() for line in sizes.stdout.splitlines()
                 if line.startswith("BASH_JAVA_UTILS_EXEC_RESULT:")]
        if len(found) != 2:
            raise Missing("Flink did not tell its memory settings: " + sizes.stderr[-300:])
        self.start(self.java(["-Xmx512m"], "runtime.entrypoint.StandaloneSessionClusterEntrypoint",
                             "--configDir", str(self.conf)))
        self.manager_command = self.java(found[0], "runtime.taskexecutor.TaskManagerRunner",
                                         "--configDir", str(self.conf), *found[1])
        self.managers = [self.start(self.manager_command) for _ in range(self.count)]
        deadline = time.monotonic() + START_WITHIN
        while self.free_slots() < self.count:
            if time.monotonic() > deadline:
                self.__exit__()
                raise Missing(f"Flink had no slot within {START_WITHIN} s")
            time.sleep(0.2)
        return self

    def replace_manager(self):
        """Kills the oldest task manager, and starts another one."""
        victim = self.managers.pop(0)
        victim.kill()
        victim.wait()
        self.managers.append(self.start(self.manager_command))

    def gateway(self):
        """Starts the gateway to which jobs are submitted as SQL, and returns its address."""
        port = free_port()
        self.start(self.java(["-Xmx512m"], "table.gateway.SqlGateway",
                             "-Dsql-gateway.endpoint.rest.address=127.0.0.1",
                             f"-Dsql-gateway.endpoint.rest.port={port}"))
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
        for process in self.processes:
            process.kill()
            process.wait()
        self.log.close()

    def processor_time(self):
        """Returns the CPU seconds of the process that runs the jobs."""
        stat = pathlib.Path(f"/proc/{self.managers[0].pid}/stat")
        fields = stat.read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def run(self, script):
        """Runs a script to its end, and returns the processor time that its jobs took."""
        path = self.directory / "job.sql"
        path.write_text("SET 'table.dml-sync' = 'true';\n" + script)
        begin = self.processor_time()
        done = subprocess.run(self.java(["-Xmx512m"], "table.client.SqlClient", "-f", str(path),
                                        path="lib/*:opt/*"),
                              cwd=self.home, env=self.environment(), capture_output=True, text=True,
                              timeout=JOB_WITHIN, check=False)
        if done.returncode != 0 or "[ERROR]" in done.stdout:
            raise RuntimeError("Flink refused the job: " + done.stdout[-500:])
        return self.processor_time() - begin
