# SPDX-License-Identifier: Apache-2.0
"""One test for each common bug of replicated task coordinators."""

import pytest

from client import Lost, NotSent


def submit(client, name):
    return client.post("/v1/runs/r/tasks", {"tasks": [{"name": name}]})


def names_at(node):
    """Reads the local state of this node, even if it is stale."""
    client = node.client(10)
    try:
        answer = client.get("/v1/runs/r/tasks?limit=10000&consistency=eventual")
        return [task["name"] for task in answer.json()["tasks"]] if answer.ok else []
    except NotSent, Lost:
        return []
    finally:
        client.close()


def group_of_runs(cluster):
    client = cluster.running()[0].client(10)
    answer = client.insist("PUT", "/v1/runs/r", "{}")
    client.close()
    return int(answer.headers["Quorate-Group"])


def test_a_node_that_was_far_behind_loses_nothing_when_the_leader_dies(cluster):
    """The leader must not count unsent entries towards a majority."""
    group = group_of_runs(cluster)
    leader = cluster.leader(group)
    behind, other = [node for node in cluster.running() if node is not leader]
    behind.kill()
    client = leader.client(30)
    expected = [f"t{number}" for number in range(300)]
    assert all(submit(client, name).ok for name in expected)
    behind.start()
    other.kill()
    assert client.insist("POST", "/v1/runs/r/tasks", '{"tasks": [{"name": "last"}]}').ok
    client.close()
    leader.kill()
    other.start()
    cluster.wait(lambda: "" if len(names_at(behind)) == 301 else "tasks are missing")
    assert names_at(behind) == [*expected, "last"]
    leader.start()


def test_a_minority_accepts_nothing(cluster):
    group = group_of_runs(cluster)
    alone, *others = cluster.running()
    assert cluster.leader(group)
    for node in others:
        node.kill()
    client = alone.client(10)
    with pytest.raises((Lost, NotSent, AssertionError)):
        assert client.post("/v1/runs/r/tasks?timeout=2s", {"tasks": [{"name": "x"}]}).ok
    client.close()
    for node in others:
        node.start()


def test_a_registered_worker_outlives_the_leader(cluster):
    """The registration is in the log, so the next leader knows the worker and gives it tasks."""
    leader = cluster.leader(group_of_runs(cluster))
    client = leader.client(10)
    assert client.call("PUT", "/v1/workers/w", '{"lease": "1h", "labels": ["gpu"]}').ok
    client.close()
    leader.kill()
    client = cluster.running()[0].client(30)
    assert client.insist("POST", "/v1/runs/r/tasks", '{"tasks": [{"name": "x"}]}').ok
    taken = client.insist("POST", "/v1/workers/w/take", '{"number": 1, "wait": "10s"}').json()
    assert [task["name"] for task in taken["tasks"]] == ["x"]
    client.close()
    leader.start()


def test_only_the_result_of_the_newest_attempt_of_a_task_is_recorded(steady):
    """A result belongs to an attempt, and only the newest attempt counts."""
    client = steady.running()[0].client(30)
    attempts = []
    assert submit(client, "x").ok
    for name in ("first", "second"):
        assert client.call("PUT", f"/v1/workers/{name}", '{"lease": "1h"}').ok
        taken = client.post(f"/v1/workers/{name}/take", {"number": 1, "wait": "10s"}).json()
        attempts.append(taken["tasks"][0]["attempt"])
        if name == "first":
            assert client.call("DELETE", "/v1/workers/first").ok
    fates = [
        client.post(
            "/v1/attempts/report", {"results": [{"attempt": attempt, "verdict": verdict}]}
        ).json()["fates"][0]
        for attempt, verdict in zip(attempts, ("failed", "passed"))
    ]
    assert fates == ["superseded", "counted"]
    (task,) = client.get("/v1/runs/r/tasks").json()["tasks"]
    assert (task["verdict"], task["tries"]) == ("passed", 2)
    client.close()


def test_no_node_shows_uncommitted_tasks(cluster):
    """State comes only from the log, so each node has a prefix of the same list."""
    group = group_of_runs(cluster)
    client = cluster.running()[0].client(30)
    for number in range(60):
        if number == 30:
            victim = cluster.leader(group)
            victim.kill()
            victim.start()
            client = cluster.running()[0].client(30)
        client.insist(
            "POST",
            "/v1/runs/r/tasks",
            f'{{"first": {number + 1}, "tasks": [{{"name": "t{number}"}}]}}',
        )
        lists = [names_at(node) for node in cluster.running()]
        longest = max(lists, key=len)
        assert all(names == longest[: len(names)] for names in lists), lists
    client.close()
    cluster.wait(
        lambda: (
            ""
            if {len(names_at(node)) for node in cluster.running()} == {60}
            else "a node is behind"
        )
    )
