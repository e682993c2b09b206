# SPDX-License-Identifier: Apache-2.0
"""Runs a local Apache Flink cluster: for the benches, for tests, and for `./dev up --flink`.

    flink.py install        downloads Flink
    flink.py DIRECTORY      runs two task managers and a gateway, on Flink's usual ports
"""
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import time
import urllib.request

from cluster import free_port

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
FETCHED = pathlib.Path(os.environ.get("QUORATE_FLINK") or ROOT / "build/flink")
PYTHON = FETCHED / "bin/python"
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
io.tmp.dirs: {directory}/tmp
python.executable: {python}
python.client.executable: {python}
"""
OPENED = ("lang", "lang.reflect", "net", "io", "nio", "text", "time", "util", "util.concurrent",
          "util.concurrent.atomic", "util.concurrent.locks")


class Missing(Exception):
    """Flink cannot run on this machine. The message says what is missing."""


def install_step(*words):
    done = subprocess.run(words, cwd=FETCHED, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Missing(f"{words[0]} could not fetch it: {(done.stdout + done.stderr)[-300:]}")


def fetch():
    """Installs PyFlink (about 1 GB) once, with the libraries of a cluster. Returns its folder."""
    packages = FETCHED / "lib/python{}.{}/site-packages".format(*sys.version_info)
    home = packages / "pyflink"
    lacking = [tool for tool in ("java", "mvn") if shutil.which(tool) is None]
    if lacking:
        raise Missing("not installed: " + ", ".join(lacking))
    python_jar = f"flink-python-{VERSION}.jar"
    if not (home / "lib" / python_jar).exists():
        print(f"installing Apache Flink {VERSION} in {FETCHED}", file=sys.stderr)
        FETCHED.mkdir(parents=True, exist_ok=True)
        install_step(sys.executable, "-m", "venv", ".")
        install_step(PYTHON, "-m", "pip", "install", f"apache-flink=={VERSION}")
        for jar in JARS:
            install_step("mvn", "-q", "-B", "dependency:copy", f"-Dartifact={CLASSES}:{jar}",
                         f"-DoutputDirectory={home}/lib")
        os.link(home / "opt" / python_jar, home / "lib" / python_jar)
    (packages / "quorate.pth").write_text(f"{ROOT}/clients/python\n")
    return home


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
        text = CONFIG.format(rpc=free_port(), rest=free_port(), directory=directory, python=PYTHON)
        config = dict(line.split(": ", 1) for line in (text + settings).splitlines() if line)
        (self.conf / "config.yaml").write_text("".join(f"{k}: {v}\n" for k, v in config.items()))
        self.rest = int(config["rest.port"])
        self.slots = managers * int(config["taskmanager.numberOfTaskSlots"])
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
                                   env=self.environment(), stdout=self.log, stderr=self.log,
                                   start_new_session=True)
        self.processes.append(process)
        return process

    def kill(self, process):
        """Also kills the Python processes that it has started."""
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        self.processes.remove(process)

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
        while self.free_slots() < self.slots:
            if time.monotonic() > deadline:
                self.__exit__()
                raise Missing(f"Flink had no slot within {START_WITHIN} s")
            time.sleep(0.2)
        return self

    def replace_manager(self):
        """Kills the oldest task manager, and starts another one."""
        self.kill(self.managers.pop(0))
        self.managers.append(self.start(self.manager_command))

    def gateway(self, port=None):
        """Starts the gateway to which jobs are submitted as SQL, and returns its address."""
        port = port or free_port()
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
        for process in list(self.processes):
            self.kill(process)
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


def serve(directory):
    with Flink(directory, 2, "taskmanager.numberOfTaskSlots: 2\nrest.port: 8081\n") as cluster:
        print(f"Flink is ready: --runner flink={cluster.gateway(8083)}\n"
              f"Its web interface is at http://127.0.0.1:{cluster.rest}", flush=True)
        signal.pause()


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
