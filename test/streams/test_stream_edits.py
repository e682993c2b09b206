# SPDX-License-Identifier: Apache-2.0
"""A job keeps its state through edits and releases, and never drops it without being told to."""
import datetime
import json
import pathlib
import shutil
import subprocess
import sys

import pytest

from checksum import crc32c
from quorate import streams
from stream_cluster import Workers, quorate, status
from stream_edits import EDITS, edited_job, expected_rows
from stream_engine import ENGINE, NEEDS_ENGINE
from stream_python import BEGIN
from stream_redis import add, client, cluster
from waiting import wait_until

pytestmark = NEEDS_ENGINE
assert client and cluster  # fixtures

NUMBERS = "CREATE TABLE t (k BIGINT, n BIGINT, m BIGINT) WITH (connector = 'stream');\n"


@pytest.fixture(scope="module")
def workers(cluster, tmp_path_factory):
    with Workers(cluster, tmp_path_factory.mktemp("workers")) as made:
        made.start("--slots", "2", "--python", sys.executable)
        yield made


def result_rows(client):
    found = []
    for _, row in client.xrange("out"):
        values = (int(row["n"]),) if "n" in row else (int(row["amount"]), int(row["amount_right"]))
        (found.remove if row.get("_deleted") == "true" else found.append)(values)
    return sorted(found)


@pytest.mark.parametrize("kind, name", [
    ("process", None), ("join", "pairs"), ("total", None),
    *[pytest.param(*case, marks=pytest.mark.soak) for case in [
        ("process", "sums"), ("join", None), ("total", "sums"), ("window", None),
        ("window", "sums"), ("apply", None), ("apply", "sums")]]])
def test_everyday_edits_of_a_running_job_keep_its_state(cluster, client, workers, kind, name):
    nodes = f"127.0.0.1:{cluster.running()[0].http}"
    for turn in range(len(EDITS) + 1):
        job = edited_job(kind, name, EDITS[:turn]).submit(
            nodes, state_of="cards" if turn else None, interval=0.02, check=False)
        add(client, "payments", [
            {"card": "a", "amount": n, "shops": '["x", null]',
             "at": str(BEGIN + datetime.timedelta(seconds=n))}
            for n in range(3 * turn + 1, 3 * turn + 4)])
        wait_until(lambda job=job, last=3 * turn + 3: job.status()["state"] == "failed"
                   or job.status()["rows"] > 0 and result_rows(client) == expected_rows(kind, last))
        assert job.status()["state"] != "failed", (EDITS[turn - 1], job.status()["error"])


def submit_sql(cluster, directory, query, *options):
    (directory / "sums.sql").write_text(NUMBERS + query)
    return quorate(cluster, "submit", str(directory / "sums.sql"), "--interval", "20ms", *options)


def totals(view="totals", key="k", value="sum(n)", more=""):
    return (f"CREATE VIEW {view} AS SELECT {key} AS id, {value} AS total FROM t GROUP BY ALL;"
            f"CREATE MATERIALIZED VIEW out WITH (connector = 'keys', value = 'total') "
            f"AS FROM {view};{more}")


def test_an_edit_that_would_lose_state_is_refused(tmp_path, cluster, client, workers):
    """The state is large enough to be in a file, which the submitter does not read."""
    def send(total):
        add(client, "t", [{"k": 0, "n": 1, "m": 0}])
        wait_until(lambda: client.get("out:0") == str(total))

    assert submit_sql(cluster, tmp_path, totals()).returncode == 0
    add(client, "t", [{"k": k, "n": 1} for k in range(8000)])
    send(2)
    http = cluster.running()[0].client()
    wait_until(lambda: "place" in http.get("/v1/jobs/sums/state").json())
    for query, reason in [(totals(key="m"), "has changed"), (totals(value="max(n)"), "has changed"),
                          (totals(view="other"), "was removed or renamed")]:
        done = submit_sql(cluster, tmp_path, query, "--from", "sums")
        assert done.returncode == 1 and f"the step totals {reason}" in done.stderr, done.stderr
        assert "--drop-state totals" in done.stderr
    script = NUMBERS + totals(value="max(n)")
    with pytest.raises(streams.JobFailed, match="the step totals was removed"):
        job = streams.Job("sums")
        job.source("t", {"k": int}, connector="stream").sink("copy", connector="stream")
        job.submit(f"127.0.0.1:{cluster.running()[0].http}", state_of="sums", program=str(ENGINE))
    send(3)
    assert status(cluster, "sums")["attempt"] == 1

    assert http.post("/v1/jobs/sums/submit", {"script": script, "from": "sums"}).ok
    wait_until(lambda: status(cluster, "sums")["state"] == "failed")
    assert "the step totals has changed" in status(cluster, "sums")["error"]
    assert quorate(cluster, "resume", "sums").returncode == 0
    send(4)

    done = submit_sql(cluster, tmp_path, totals(value="2 * count(*)"), "--from", "sums",
                      "--drop-state", "totals")
    assert done.returncode == 0, done.stderr
    send(2)


def test_submit_status_and_cancel_say_what_is_in_the_way(tmp_path, cluster, client):
    http = cluster.running()[0].client()
    assert http.post("/v1/keyspaces", {"name": "pages", "volatile": True}).ok
    done = submit_sql(cluster, tmp_path, totals().replace("'keys'", "'keys', keyspace = 'pages'"))
    assert done.returncode == 1 and "table out is in a volatile keyspace" in done.stderr
    done = submit_sql(cluster, tmp_path, totals(), "--pool", "far")
    assert done.returncode == 0 and "quorate stream worker --pool far" in done.stderr
    for command in "status", "cancel":
        done = quorate(cluster, command, "sums")
        assert done.returncode == 1 and "try --pool far" in done.stderr
    for options, hint in [((), "not completed a checkpoint"),
                          (("--savepoint", "7"), "no such savepoint")]:
        done = submit_sql(cluster, tmp_path, totals(), "--pool", "far", "--from", "sums", *options,
                          "--name", "next")
        assert done.returncode == 1 and hint in done.stderr
    for command in "cancel", "delete":
        assert quorate(cluster, command, "sums", "--pool", "far").returncode == 0


@pytest.mark.parametrize("job", ["release-0.3.0", "release-0.2.0"])
def test_a_job_resumes_from_a_checkpoint_of_an_earlier_release(tmp_path, job):
    """A cluster of the previous release may hold older checkpoints, such as savepoints."""
    def results_of(folder, *options):
        script = (folder / "job.sql").read_text().replace("second = 40", "second = 100000")
        (folder / "job.sql").write_text(script)
        subprocess.run([ENGINE, "run", *options, "job.sql"], cwd=folder, check=True, timeout=120)
        return sorted(json.dumps(json.loads(line)) for line in (folder / "out.json").open())
    saved = pathlib.Path(__file__).with_name(job)
    resumed, fresh = (shutil.copytree(saved, tmp_path / name) for name in ("resumed", "fresh"))
    assert results_of(resumed, "--checkpoints", "state") == results_of(fresh)
    assert (resumed / "out.json").read_text().startswith((saved / "out.json").read_text())


@pytest.mark.parametrize("job", ["release-0.3.0-joins", "release-0.2.0-joins"])
def test_a_checkpoint_with_an_old_plan_of_joins_is_refused_before_any_write(tmp_path, job):
    def files():
        return {path: path.read_bytes() for path in folder.rglob("*")
                if path.is_file() and path.name != "lock"}

    def run(*options):
        return subprocess.run([ENGINE, "run", "--checkpoints", "state", *options, "job.sql"],
                              cwd=folder, capture_output=True, text=True, timeout=120, check=False)
    folder = shutil.copytree(pathlib.Path(__file__).with_name(job), tmp_path / "job")
    script = folder / "job.sql"
    script.write_text(script.read_text().replace("second = 40", "second = 100000"))
    before = files()
    refused = run()
    assert refused.returncode == 1 and files() == before
    assert "run the job with release 0.3.0" in refused.stderr
    assert "--drop-state out" in refused.stderr
    assert run("--drop-state", "out").returncode == 0


@pytest.mark.parametrize("queries, is_portable", [(1, True), (3, False)])
def test_only_keyed_state_loads_with_another_duckdb(tmp_path, queries, is_portable):
    saved = pathlib.Path(__file__).with_name("release-0.3.0") / "job.sql"
    script = "INSERT".join(saved.read_text().split("INSERT")[:queries + 1])
    command = [ENGINE, "run", "--checkpoints", "state", "job.sql"]
    out = tmp_path / "out.json"
    (tmp_path / "job.sql").write_text(script)
    with subprocess.Popen(command, cwd=tmp_path) as job:
        wait_until(lambda: any(int(one.name.split("-")[1].split(".")[0]) > 4
                               for one in tmp_path.glob("state/checkpoint-*")))
        job.kill()
    for path in tmp_path.glob("state/checkpoint-*"):
        body = path.read_bytes()[4:]
        body = body[:2] + body[2:2 + body[1]].upper() + body[2 + body[1]:]  # DuckDB's version
        path.write_bytes(crc32c(body) + body)
    (tmp_path / "job.sql").write_text(script.replace("second = 40", "second = 100000"))
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    if not is_portable:
        assert done.returncode == 1 and "DuckDB" in done.stderr, done.stderr
        return
    assert done.returncode == 0, done.stderr
    resumed = out.read_text()
    subprocess.run([ENGINE, "run", "job.sql"], cwd=tmp_path, check=True)
    assert resumed and sorted(resumed.splitlines()) == sorted(out.read_text().splitlines())
