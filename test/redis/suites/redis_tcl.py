# SPDX-License-Identifier: Apache-2.0
"""Runs Redis's own tests of types, keys, transactions, scripts and messages on three nodes.

The tests come from Debian's source package of Redis 7.0, or from a source tree of Redis 7.4. Each
must pass, or be listed with a reason in redis_tcl_differences*.txt. Listed tests are skipped,
because some of them would hang, and count as not passed.
"""

import argparse
import os
import pathlib
import platform
import re
import subprocess
import sys
import tempfile

from cluster import STEADY, Cluster, free_port

HERE = pathlib.Path(__file__).resolve().parent
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache")
UNITS = """type/string type/incr type/list type/list-2 type/list-3 type/set type/zset type/hash
    type/stream type/stream-cgroups keyspace scan sort expire multi bitops bitfield geo hyperloglog
    pubsub pubsubshard tracking scripting functions quit""".split()
# These need DEBUG, a replica, or files that Redis saves.
LEFT_OUT = "-needs:debug -needs:repl -needs:save -needs:pfdebug -large-memory"
SECONDS_WITHOUT_PROGRESS = 300
SETTINGS = {**STEADY, "cluster.partitions": 1}


def fetch_tests():
    """Downloads from the machine's APT mirrors, without changing its APT configuration. Only
    Debian 12 has Redis 7.0, so a later system takes the package from there too."""
    place = CACHE / "quorate/redis-source"
    if not list(place.glob("redis-7*/tests")):
        (place / "lists/partial").mkdir(parents=True, exist_ok=True)
        (place / "sources").mkdir(exist_ok=True)
        etc = pathlib.Path("/etc/apt")
        suite = platform.freedesktop_os_release()["VERSION_CODENAME"]
        for source in [*etc.glob("sources.list"), *etc.glob("sources.list.d/*")]:
            text = re.sub(r"^(Types: |)deb\b(?!-)", r"\1deb-src", source.read_text(), flags=re.M)
            (place / "sources" / source.name).write_text(text.replace(suite, "bookworm"))
        apt = [
            "apt-get",
            "-qq",
            "-o",
            "Dir::Etc::sourcelist=/dev/null",
            "-o",
            f"Dir::Etc::sourceparts={place}/sources",
            "-o",
            f"Dir::State::lists={place}/lists",
            "-o",
            f"Dir::Cache={place}",
        ]
        subprocess.run([*apt, "update"], cwd=place, check=True)
        subprocess.run([*apt, "source", "redis"], cwd=place, check=True)
    return next(place.glob("redis-7*/tests")).parent


def known_differences(version):
    """Returns the names of the tests. In the files, they are indented below their reason."""
    lines = "".join(
        (HERE / f"redis_tcl_differences{suffix}.txt").read_text() for suffix in ("", f"_{version}")
    ).splitlines()
    return [line.strip() for line in lines if line.startswith("  ")]


def run_unit(source, unit, port, skipped):
    """Returns the numbers of passed and skipped tests, and a text for each failure."""
    base_port = free_port() + 32  # the suite itself listens 32 below its base port
    with tempfile.NamedTemporaryFile("w") as skipfile:
        skipfile.write("".join(name + "\n" for name in skipped))
        skipfile.flush()
        done = subprocess.run(
            [
                "tclsh",
                "tests/test_helper.tcl",
                "--host",
                "127.0.0.1",
                "--port",
                str(port),
                "--baseport",
                str(base_port),
                "--ignore-encoding",
                "--ignore-digest",
                "--durable",
                "--tags",
                LEFT_OUT,
                "--skipfile",
                skipfile.name,
                "--single",
                f"unit/{unit}",
                "--timeout",
                str(SECONDS_WITHOUT_PROGRESS),
            ],
            cwd=source,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            env={**os.environ, "TERM": "dumb"},
        )
    output = done.stdout.partition("The End")[0]
    failures = re.findall(r"^\[(?:err|exception|TIMEOUT)\]: (.*\n.*)", output, re.M)
    if not re.search(r"^\[1/1 done\]", output, re.M):
        failures.append("the unit did not end:\n" + output[-600:] + done.stderr[-600:])
    return output.count("\n[ok]: "), output.count("\n[skip]: "), failures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("units", nargs="*", metavar="UNIT", help=f"default: {' '.join(UNITS)}")
    parser.add_argument("--all", action="store_true", help="also run the known differences")
    parser.add_argument("--source", help="take the tests from this source tree of Redis 7.4")
    arguments = parser.parse_args()
    source = arguments.source or fetch_tests()
    skipped = [] if arguments.all else known_differences("7_4" if arguments.source else "7_0")
    passed = listed = failed = 0
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as folder,
        Cluster(folder, settings=SETTINGS) as cluster,
    ):
        cluster.start().wait_settled()
        for number, unit in enumerate(arguments.units or UNITS):
            node = cluster.nodes[1 + number % 3]  # alternate between leader and followers
            if unit == "tracking":  # it tolerates no late or spurious invalidation
                node = cluster.leader(1)
            ok, known, failures = run_unit(source, unit, node.resp, skipped)
            print(
                f"{unit:22}{ok:5} passed {known:4} known differences {len(failures):4} failed",
                flush=True,
            )
            for text in failures:
                print(f"FAILED {unit}: {text[:700]}", flush=True)
            passed, listed, failed = passed + ok, listed + known, failed + len(failures)
        if len(cluster.running()) < 3:
            cluster.print_logs()
            return "a node has stopped"
    total = passed + listed + failed
    print(f"{passed} of {total} tests pass ({passed / max(total, 1):.1%})")
    return 1 if failed or not passed else 0


if __name__ == "__main__":
    sys.exit(main())
