# SPDX-License-Identifier: Apache-2.0
"""The coordinator of the Distributed Testing Framework: tasks survive the crash of its leader.

    python3 examples/coordinator_failover.py

The script starts a cluster and a `quorate worker`, and submits tasks through the coordinator's
routes. It also plays a worker of the framework, which gets the task that has no command.
"""

import json
import time

from local_cluster import NODES, LocalCluster, wait_for

COMMANDS = 20


def submit_tasks(cluster):
    # The tests wait for a file, so that none can end before the leader is killed.
    test = f"until [ -e '{cluster.folder}/killed' ]; do sleep 0.05; done"
    for number in range(1, COMMANDS + 1):
        cluster.call(
            1,
            "/api/tasks",
            {
                "task_id": f"test-{number}",
                "type": "test",
                "command": test,
                "priority": number,
                "requirements": {"hardware": ["linux"]},
            },
        )
    cluster.call(1, "/api/tasks", {"task_id": "bert", "type": "benchmark", "batch_size": 8})
    print(f"Submitted {COMMANDS} tests with a command, and a benchmark without one.")


def run_benchmark(cluster, node):
    cluster.call(node, "/api/workers/register", {"worker_id": "gpu-1", "capabilities": ["cuda"]})
    [task] = cluster.call(node, "/v1/workers/gpu-1/take", {"number": 1})["tasks"]
    print(f"The framework's own worker gpu-1 takes {task['payload']}.")
    result = {"attempt": task["attempt"], "verdict": "passed", "value": json.dumps({"ms": 12})}
    cluster.call(node, "/v1/attempts/report", {"results": [result]})


def main(cluster):
    submit_tasks(cluster)
    cluster.start("worker", "worker", "--name", "shell-1", "--cpu", "1")
    [first] = wait_for(
        "a test to start", lambda: cluster.call(1, "/api/tasks?status=running")["tasks"]
    )
    print(f"The quorate worker shell-1 runs {first['task_id']}, which has the highest priority.")

    leader = cluster.leader_for("/v1/runs/tasks")
    node = next(node for node in NODES if node != leader)
    cluster.kill(f"node {leader}")
    killed_at = time.monotonic()
    pending = cluster.call(node, "/statistics")["tasks_pending"]
    print(
        f"Killed node {leader}, the coordinator's leader. After "
        f"{time.monotonic() - killed_at:.1f} s, node {node} reports {pending} pending tasks."
    )
    (cluster.folder / "killed").touch()

    run_benchmark(cluster, node)
    wait_for("the results", lambda: len(cluster.call(node, "/task_results")["results"]) > COMMANDS)
    results = cluster.call(node, "/task_results")["results"]
    for worker in ("shell-1", "gpu-1"):
        statuses = [task["status"] for task in results if task["worker_id"] == worker]
        print(f"{worker} has completed {statuses.count('completed')} of {len(statuses)}.")
    assert all(task["status"] == "completed" for task in results), results
    print(f"All {len(results)} tasks have survived the crash, and are in /task_results.")


if __name__ == "__main__":
    with LocalCluster() as started:
        main(started)
