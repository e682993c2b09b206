# SPDX-License-Identifier: Apache-2.0
"""A worker that cannot renew its lease ends the tasks that hold locks, and no others."""

import json
import time

import pytest

from cluster import Cluster
from proxy import Proxy, error
from waiting import wait_until
from workers import Fleet, processes_with


class Cuttable(Proxy):
    def serve(self, client, body):
        if self.works:
            self.pass_on(client, body, dict(client.headers))
        else:
            client.answer(503, error("unavailable", "yes"))


def submit(cluster, *tasks):
    """Each task is a shell command and its other fields."""
    tasks = [
        {"name": str(number), "payload": json.dumps({"command": command}), **fields}
        for number, (command, fields) in enumerate(tasks)
    ]
    assert (
        cluster.running()[0].client(30).post("/v1/runs/r/tasks", {"last": True, "tasks": tasks}).ok
    )


def results(fleet):
    wait_until(lambda: fleet.get("/v1/runs/r/end?wait=5s")["ended"])
    return [
        (task["verdict"], task["tries"], task.get("flaky", False))
        for task in fleet.get("/v1/runs/r/tasks")["tasks"]
    ]


def test_a_worker_that_is_cut_off_ends_only_its_tasks_with_locks(tmp_path, timed):
    # The first attempt ignores SIGINT, and holds a file lock in a session of its own.
    locked = (
        f"cd {tmp_path}; trap '' INT; if [ $QUORATE_WORKER = w1 ]; then setsid flock file "
        f"sh -c 'touch locked; sleep 1000; : {tmp_path}/first' & sleep 1000; "
        "else flock -n file true || touch overlap; fi"
    )
    free = f"touch {tmp_path}/free; until [ -e {tmp_path}/end ]; do sleep 0.05; done"
    with Cluster(tmp_path / "cluster", 1) as cluster, Cuttable(cluster.start().nodes[1]) as proxy:
        fleet = Fleet(cluster, tmp_path, 2, "--cpu", "2")
        first, second = fleet.workers
        first.command[first.command.index("--node") + 1] = proxy.address
        for worker in fleet.workers:
            worker.command[worker.command.index("--lease") + 1] = "6s"
        with fleet:
            second.stop()
            submit(cluster, (locked, {"locks": ["l"]}), (free, {"labels": ["w1"]}))
            wait_until(lambda: (tmp_path / "locked").exists() and (tmp_path / "free").exists())
            second.start()
            proxy.works = False
            wait_until(lambda: not processes_with(f"{tmp_path}/first"))
            wait_until(lambda: fleet.get("/v1/runs/r")["passed"] == 1)
            assert processes_with(f"{tmp_path}/free")
            assert not timed or not (tmp_path / "overlap").exists()
            (tmp_path / "end").touch()
            proxy.works = True
            ended = results(fleet)
            assert ended[0] == ("passed", 2, False) and ended[1][0] == "passed"


def test_a_task_with_a_lock_runs_again_after_an_outage_that_its_worker_survives(tmp_path):
    """A restarted node renews every lease, so only the worker knows that the task has ended."""
    command = f"mkdir {tmp_path}/began || exit 0; sleep 1000; : {tmp_path}/first"
    with Cluster(tmp_path / "cluster", 1) as cluster, Fleet(cluster.start(), tmp_path, 1) as fleet:
        submit(cluster, (command, {"locks": ["l"]}))
        wait_until((tmp_path / "began").exists)
        cluster.nodes[1].kill()
        wait_until(lambda: not processes_with(f"{tmp_path}/first"))
        cluster.start()
        ((verdict, _, is_flaky),) = results(fleet)
        assert verdict == "passed" and not is_flaky


@pytest.mark.soak
def test_a_failover_ends_no_task_with_a_lock(cluster, tmp_path):
    """The node that hangs is the first one that the worker knows. Then each node fails once."""
    command = f"touch {tmp_path}/began; until [ -e {tmp_path}/end ]; do sleep 0.05; done"
    fleet = Fleet(cluster, tmp_path, 1)
    (worker,) = fleet.workers
    worker.command[worker.command.index("--lease") + 1] = "10s"
    with fleet:
        submit(cluster, (command, {"locks": ["l"]}))
        wait_until((tmp_path / "began").exists)
        cluster.nodes[1].pause()
        time.sleep(10)  # the lease
        cluster.nodes[1].resume()
        for node in cluster.nodes.values():
            cluster.wait_healthy()
            node.kill()
            node.start()
        cluster.wait_healthy()
        (tmp_path / "end").touch()
        assert results(fleet) == [("passed", 1, False)]
