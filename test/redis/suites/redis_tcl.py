# SPDX-License-Identifier: Apache-2.0
"""Runs Redis's own tests of types, keys, transactions, scripts and messages on three nodes.

The tests come from Debian's newest source package of Redis, or from a source tree. Each must pass,
or be listed with a reason in redis_tcl_differences.txt. Listed tests are skipped, because some of
them would hang, and count as not passed.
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
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
UNITS = """type/string type/incr type/list type/list-2 type/list-3 type/set type/zset type/hash
    type/hash-field-expire type/stream type/stream-cgroups keyspace scan sort expire multi bitops
    bitfield geo hyperloglog pubsub pubsubshard tracking scripting functions quit""".split()
# These need DEBUG, a replica, or files that Redis saves.
LEFT_OUT = "-needs:debug -needs:repl -needs:save -needs:pfdebug -large-memory"
SECONDS_WITHOUT_PROGRESS = 300
SETTINGS = {**STEADY, "cluster.partitions": 1}


def fetch_tests():
    """Downloads from the machine's Debian mirror, without changing its APT configuration. APT takes
    the highest version, and the newest one is in unstable or experimental."""
    place = CACHE / "quorate/redis-source"
    (place / "lists/partial").mkdir(parents=True, exist_ok=True)
    suite = platform.freedesktop_os_release()["VERSION_CODENAME"]
    query = ["apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI) $(RELEASE)"]
    targets = map(str.split, subprocess.check_output(query, text=True).splitlines())
    mirror = next(uri for uri, release in targets if release == suite)
    (place / "sources.list").write_text(
        "".join(
            f"deb-src [signed-by={KEYRING}] {mirror} {name} main\n"
            for name in ("unstable", "experimental")
        )
    )
    options = [
        f"-oDir::Etc::sourcelist={place}/sources.list",
        "-oDir::Etc::sourceparts=/dev/null",
        f"-oDir::State::lists={place}/lists",
        f"-oDir::Cache={place}",
    ]
    subprocess.run(["apt-get", "-qq", *options, "update"], check=True)
    fetch = ["apt-get", "-qq", *options, "source", "redis"]
    files = subprocess.check_output([*fetch, "--print-uris"], cwd=place / "lists", text=True)
    source = place / f"redis-{re.search(r' redis_(\S+)\.orig\.', files)[1]}"
    if not source.exists():
        subprocess.run(fetch, cwd=place, check=True)
    return source


def known_differences():
    """Returns the names of the tests. In the file, they are indented below their reason."""
    lines = (HERE / "redis_tcl_differences.txt").read_text().splitlines()
    return [line.strip() for line in lines if line.startswith("  ")]


def runnable_unit(source, unit):
    """Redis runs most tests of field TTLs only on its own server, so this writes a copy of that
    unit without the tags that say so, and without its choices of encoding and of lazy expiry."""
    if unit != "type/hash-field-expire":
        return unit
    folder = pathlib.Path(source, "tests/unit")
    text = (folder / f"{unit}.tcl").read_text()
    text = text.replace('{tags {"external:skip needs:debug"}}', "{}", 1)
    text = re.sub(r"r (config set hash-max-listpack-\w+|debug set-active-expire) \d+", "", text)
    (folder / f"{unit}-external.tcl").write_text(text)
    return f"{unit}-external"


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
                f"unit/{runnable_unit(source, unit)}",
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
    parser.add_argument("--source", help="take the tests from this source tree of Redis")
    arguments = parser.parse_args()
    source = arguments.source or fetch_tests()
    print(f"the tests of {pathlib.Path(source).name}", flush=True)
    skipped = [] if arguments.all else known_differences()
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
                f"{unit:24}{ok:5} passed {known:4} known differences {len(failures):4} failed",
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
