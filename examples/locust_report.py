# SPDX-License-Identifier: Apache-2.0
"""The synchronization system with the Locust test: repeats the test of its report, with a crash.

    python3 examples/locust_report.py [SECONDS]

The script starts a cluster, and runs locustfile.py against node 1: 50 users for 30 seconds. Halfway
through, it kills another node. It needs `locust` in PATH.
"""

import json
import pathlib
import shutil
import subprocess
import sys
import time

from local_cluster import LocalCluster, wait_for

USERS = 50
# The requests and the mean response time in milliseconds, by route.
REPORT = {
    "GET /cache": (747, 3),
    "POST /cache": (78, 6),
    "POST /lock": (433, 38),
    "POST /unlock": (433, 59),
    "POST /queue/produce": (422, 8),
    "GET /queue/consume": (119, 5),
}


def run_locust(cluster, seconds):
    """Returns Locust's statistics, by route."""
    print(f"{USERS} Locust users call node 1 for {seconds} s.", flush=True)
    with (
        open(cluster.folder / "locust.log", "wb") as log,
        subprocess.Popen(
            [
                "locust",
                "-f",
                pathlib.Path(__file__).with_name("locustfile.py"),
                "--headless",
                "--host",
                f"http://{cluster.address(1)}",
                "--users",
                str(USERS),
                "--spawn-rate",
                "10",
                "--run-time",
                f"{seconds}s",
                "--stop-timeout",
                "60",
                "--json",
                "--only-summary",
            ],
            stdout=subprocess.PIPE,
            stderr=log,
        ) as locust,
    ):
        wait_for(
            "a message from Locust",
            lambda: locust.poll() is not None or cluster.call(1, "/queue/metrics")["queues"],
        )
        if locust.returncode:
            sys.exit((cluster.folder / "locust.log").read_text())
        time.sleep(seconds / 2)
        nodes = [node for node in cluster.call(1, "/cluster/status")["nodes"] if node["id"] != 1]
        victim = max(nodes, key=lambda node: node["leaders"])
        cluster.kill(f"node {victim['id']}")
        print(
            f"Killed node {victim['id']}, which led {victim['leaders']} Raft groups.\n", flush=True
        )
        return {f"{row['method']} {row['name']}": row for row in json.load(locust.stdout)}


def main(cluster, seconds):
    routes = run_locust(cluster, seconds)
    print(f"{'':20} requests  failures  mean, ms     in the report: requests  mean, ms")
    for name, row in sorted(routes.items()):
        mean = row["total_response_time"] / row["num_requests"]
        print(
            f"{name:20} {row['num_requests']:8} {row['num_failures']:9} {mean:9.1f} "
            f"{REPORT[name][0]:27} {REPORT[name][1]:9}"
        )
    failures = sum(row["num_failures"] for row in routes.values())
    print(
        f"\nFailed requests: {failures}. A request can fail only if it is in flight at the crash.\n"
        "The means include the pause for the election."
    )

    queues = cluster.call(1, "/v1/queues")["queues"]
    # The queues may have a few more: Locust does not count the last requests before it stops.
    produce = routes["POST /queue/produce"]
    sent = produce["num_requests"] - produce["num_failures"]
    consumed, waiting = (
        sum(queue[count] for queue in queues) for count in ("acknowledged", "waiting")
    )
    lost = max(sent - consumed - waiting, 0)
    print(
        f"Locust counted {sent} accepted messages. {consumed} were consumed and {waiting} are "
        f"waiting, so {lost} were lost."
    )
    assert failures <= USERS and lost == 0


if __name__ == "__main__":
    if shutil.which("locust") is None:
        sys.exit("this example needs Locust: pip install locust")
    with LocalCluster() as started:
        main(started, int(sys.argv[1]) if len(sys.argv) > 1 else 30)
