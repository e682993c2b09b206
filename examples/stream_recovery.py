# SPDX-License-Identifier: Apache-2.0
"""The stream processing platform: its recovery test, with its stateful benchmark job.

    python3 examples/stream_recovery.py

The script starts a cluster and two stream workers. The job sums values by key in windows of 10
seconds. Its worker is killed while a window is open. Queues of the cluster take the place of Kafka.
"""

import collections
import json
import subprocess
import sys
import time

from local_cluster import QUORATE, LocalCluster, wait_for
import benchmark_jobs  # local_cluster has added the package quorate to the path

JOB = "sums"
# Twenty seconds of event time, with a record every 10 ms.
RECORDS = [{"key": "ab"[n % 2], "value": n, "timestamp": 10 * n} for n in range(2000)]
RECORDS_BEFORE_KILL = 1500
WINDOW_MILLIS = 10_000


def send(cluster, records):
    for begin in range(0, len(records), 500):
        messages = [{"body": json.dumps(record)} for record in records[begin : begin + 500]]
        cluster.call(1, "/v1/queues/records/produce", {"messages": messages})


def submit(cluster):
    queue = {"connector": "queue"}
    script = cluster.folder / "job.sql"
    script.write_text(benchmark_jobs.job_of("stateful", queue, queue).sql())
    # This command also waits if `./dev up` is still building the stream engine.
    subprocess.run(
        [QUORATE, "stream", "validate", "--cluster", cluster.redis_address(1), script],
        stdout=subprocess.DEVNULL,
        check=True,
    )
    for name in ("worker-1", "worker-2"):
        cluster.start(name, "stream", "worker", "--name", name, "--python", sys.executable)
    cluster.call(1, f"/jobs/submit?name={JOB}", script.read_text())
    print("Started two workers, and submitted the job: queue, key by, window of 10 s, sum, queue.")


def kill_worker(cluster):
    def job():
        status = cluster.call(1, f"/v1/jobs/{JOB}")
        assert status["state"] != "failed", status["error"]
        return status

    wait_for("a checkpoint", lambda: job()["rows"] == RECORDS_BEFORE_KILL)
    victim = job()["worker"]
    print(f"{victim} has read {RECORDS_BEFORE_KILL} records. The second window is half full.")
    cluster.kill(victim)
    killed_at = time.monotonic()
    wait_for("another worker", lambda: job().get("worker", victim) != victim)
    print(
        f"Killed {victim}. After {time.monotonic() - killed_at:.1f} s, {job()['worker']} "
        "continues from its checkpoint."
    )


def check_results(cluster):
    expected = collections.Counter()
    for record in RECORDS:
        expected[record["timestamp"] // WINDOW_MILLIS, record["key"]] += record["value"]
    wait_for(
        "the results",
        lambda: (
            cluster.call(1, "/queue/metrics")["queues"].get("result", {}).get("depth", 0)
            >= len(expected)
        ),
    )
    messages = cluster.call(1, "/v1/queues/result/messages")["messages"]
    rows = sorted(
        (json.loads(message["body"]) for message in messages),
        key=lambda row: (row["window_start"], row["key"]),
    )
    print("\nwindow               key      sum  expected")
    for row, (_, total) in zip(rows, sorted(expected.items())):
        print(
            f"{row['window_start'][11:]} to {row['window_end'][11:]}  {row['key']} "
            f"{row['total']:9} {total:9}"
        )
    assert [row["total"] for row in rows] == [total for _, total in sorted(expected.items())], rows
    print(f"\nEach of the {len(RECORDS)} records was counted exactly once.")


def main(cluster):
    send(cluster, RECORDS[:RECORDS_BEFORE_KILL])
    submit(cluster)
    kill_worker(cluster)
    closing_record = {"key": "a", "value": 0, "timestamp": 10 * WINDOW_MILLIS}
    send(cluster, [*RECORDS[RECORDS_BEFORE_KILL:], closing_record])
    print(
        f"Sent {len(RECORDS) - RECORDS_BEFORE_KILL} more records, and a later one that closes "
        "the window."
    )
    check_results(cluster)


if __name__ == "__main__":
    with LocalCluster() as started:
        main(started)
