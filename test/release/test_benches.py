# SPDX-License-Identifier: Apache-2.0
"""Every benchmark row runs at its smallest size, and a benchmark fails if it measures nothing.

These tests do not check the measured values or their targets.
"""

import concurrent.futures
import json
import os
import pathlib
import re
import subprocess
import sys

import pytest

from cluster import BINARY, STEADY, Cluster

BENCH = pathlib.Path(__file__).resolve().parents[2] / "bench"
sys.path += [str(BENCH), str(BENCH / "originals"), str(BENCH / "cluster")]

import http_load  # noqa: E402
import page  # noqa: E402
import published  # noqa: E402
import recording  # noqa: E402
import results  # noqa: E402
import scaling_report  # noqa: E402

# These peers start slowly. If Redis or etcd is not installed, a row still loads our server.
NOT_RUN = {"queue_rabbitmq_x", "queue_nats_x"}
# A fake server that gives a configured response to SET, and stores nothing.
FALSE_REDIS = """#!{python}
import socketserver, sys
RESPONSES = {{b"SET": {response!r}, b"GET": b"$-1"}}
class Client(socketserver.StreamRequestHandler):
    def handle(self):
        while line := self.rfile.readline():
            lines = [self.rfile.readline().strip() for _ in range(2 * int(line[1:]))]
            self.wfile.write(RESPONSES.get(lines[1], b"+OK") + b"\\r\\n")
class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size = True, 128
if "--port" in sys.argv:
    Server(("127.0.0.1", int(sys.argv[2])), Client).serve_forever()
"""


def run_smallest(directory, name, *options, path=os.environ["PATH"]):
    return subprocess.run(
        [
            "setpriv",
            "--pdeathsig",
            "KILL",
            BINARY,
            "bench",
            "dev",
            name,
            "--smallest",
            "--json",
            f"{directory}/{name}.json",
            "--dir",
            directory,
            *options,
        ],
        env={**os.environ, "PATH": path},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.soak
def test_each_benchmark_runs_at_its_smallest_size(directory):
    """The benches mostly wait for elections, so several run at once."""
    usage = subprocess.check_output([BINARY, "bench", "dev", "--help"], text=True)
    names = re.findall(r"^  ([a-z]+)  ", usage, re.M)
    assert {"core", "kv", "redundancy"} < set(names)
    with concurrent.futures.ThreadPoolExecutor(5) as pool:
        ended = list(pool.map(lambda name: run_smallest(directory, name), names))
    failed = [done.stdout + done.stderr for done in ended if done.returncode != 0]
    assert not failed, "\n".join(failed)
    for name in names:
        rows = json.loads(pathlib.Path(directory, f"{name}.json").read_text())["rows"]
        assert (
            rows
            and {row["id"] for row in rows if not row["proof"] and "not in PATH" not in row["note"]}
            <= NOT_RUN
        )


@pytest.mark.parametrize(
    "response, complaint",
    [
        (b"-ERR no room", "SET got an unexpected response: -ERR no room"),
        (b"+OK", "0 values read back, but 50 were expected"),
    ],
    ids=["error", "nothing_stored"],
)
def test_a_benchmark_that_measures_nothing_fails_the_run(directory, response, complaint):
    server = pathlib.Path(directory, "redis-server")
    server.write_text(FALSE_REDIS.format(python=sys.executable, response=response))
    server.chmod(0o755)
    done = run_smallest(
        directory, "kv", "--only", "set50_1", path=directory + os.pathsep + os.environ["PATH"]
    )
    assert done.returncode == 1 and complaint in done.stderr, done.stdout + done.stderr
    assert "\nset50_1" not in done.stdout and not pathlib.Path(directory, "kv.json").exists()


def test_the_embedded_benchmark_includes_only_installed_headers_and_the_harness():
    included = subprocess.check_output(
        ["c++", "-std=c++23", "-MM", "-I.", "-Isrc", "-Iclients/include", "bench/kv/embedded.cc"],
        cwd=BENCH.parent,
        text=True,
    )
    folders = {os.path.dirname(word) for word in included.split() if word.endswith(".h")}
    assert folders == {"clients/include/quorate", "src/base", "bench/common"}


def test_the_numbers_in_the_readme_match_the_recorded_results():
    parts = json.loads(results.RESULTS.read_text())
    for path, text in results.pages_of(parts).items():
        assert results.TABLE.search(text)
        assert path.read_text() == text, "./dev bench results --redraw"
    assert {part["size"] for part in parts.values()} == {"full"}


def test_a_filtered_benchmark_reports_one_table_and_the_background_load(directory):
    done = run_smallest(directory, "redundancy", "--cluster-sizes", "1", "--only", "batch")
    assert done.returncode == 0, done.stdout + done.stderr
    report = json.loads(pathlib.Path(directory, "redundancy.json").read_text())
    assert {(row["id"][:7], row["ok"]) for row in report["rows"]} == {("batch_1", None)}
    assert float(report["machine"]["other_load_percent"]) >= 0


def test_the_comparison_page_matches_its_recorded_results():
    steps = recording.read_steps(recording.ORIGINALS)
    assert page.PAGE.read_text() == page.text_of(steps), "./dev bench originals --redraw"
    assert page.README.read_text() == page.readme_of(steps), "./dev bench originals --redraw"


def test_the_recorded_results_are_complete_and_from_one_host_and_one_commit():
    assert not recording.readme_deviations()
    figures = page.figures_of(recording.read_steps(recording.ORIGINALS))
    for table in published.TABLES.values():
        for row in table.rows:
            assert None not in [ours for _, ours, _ in table.cells(row, figures)], row.what


def test_the_pages_on_growth_match_the_recorded_results_whose_control_is_valid():
    recorded = json.loads(scaling_report.RESULTS.read_text())
    for path, text in scaling_report.pages_of(recorded).items():
        assert "emulated" in scaling_report.BLOCK.search(text)[0]
        assert path.read_text() == text, "./dev bench scaling --redraw"
    assert not scaling_report.is_void(recorded)
    control = {"3": [{"per_second": 100}], "9": [{"per_second": 229}]}
    assert scaling_report.is_void({"rows": {"control": control}})


def test_the_loads_for_any_url_run_and_a_wrong_response_ends_them(directory):
    with Cluster(pathlib.Path(directory, "cluster"), count=1, settings=STEADY) as cluster:
        node = cluster.start().nodes[1]
        urls = [f"http://127.0.0.1:{node.http}"]
        counts = {
            load: http_load.measure(load, urls, 0.05)["operations"] for load in http_load.LOADS
        }
        assert min(counts.values()) >= 50
        assert node.client().get("/v1/locks:stats").json()["grants"] == counts["locks"]
        subprocess.run(
            [
                "curl",
                "-sf",
                f"{urls[0]}/lock",
                "-d",
                json.dumps({"resource": f"{http_load.RUN}-0", "owner": "ada"}),
            ],
            check=True,
        )
        with pytest.raises(AssertionError, match="denied_conflict"):
            http_load.measure("locks", urls, 0.05)


def test_the_results_table_shows_no_figure_without_a_published_counterpart():
    row = published.Row("get", "{}", (None, 35, 35))
    table = published.Table("", published.nodes(1, 3, 5, 7), [row])
    assert page.line_of(table, row, {"1": 1, "3": 2, "7": 3}) == [
        *("get", "", "**2** (35)", "- (35)", ""),
        "not measured",
    ]


def test_the_results_table_labels_a_derived_metric_and_its_missed_target():
    row = published.Row(
        "gain",
        (lambda rate, base: 100 * (rate / base - 1), "rate_{}", "base"),
        (50, 50),
        published.HIGHER,
        "too few cores",
    )
    table = published.Table("", published.nodes(1, 3), [row])
    assert page.line_of(table, row, {"base": 10, "rate_1": 20, "rate_3": 12}) == [
        "gain (derived)",
        "**100** (50)",
        "**20** (50)",
        "**no** (3 nodes): too few cores",
    ]
