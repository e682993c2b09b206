# SPDX-License-Identifier: Apache-2.0
"""Black-box tests of `quorate lock`: running a command under a lock, and the subcommands."""

import json
import os
import re
import signal
import subprocess
import threading
import time
import types

import pytest

from client import Client
from cluster import BINARY, STEADY, Cluster
from locking import command_of, nodes_of, quorate, quorate_lock
from machine import Machine, build

# Seconds allowed for a cancelled wait to end on a busy machine.
SOON = 20


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One cluster, shared by all tests. Each test uses its own names."""
    with Cluster(tmp_path_factory.mktemp("locks") / "cluster", settings=STEADY) as made:
        yield made.start().wait_settled()


def ask(cluster, path):
    client = Client(next(iter(cluster.nodes.values())).http, 30)
    try:
        return client.get(path)
    finally:
        client.close()


def wait_for_waiter(cluster, name):
    """Blocks until the lock has one waiter."""

    def look():
        answer = ask(cluster, f"/v1/locks/{name}")
        return "" if answer.ok and answer.json()["waiter_count"] == 1 else "nobody waits"

    cluster.wait(look)


# ---- a command under a lock ---------------------------------------------------------------------


def test_a_command_runs_under_its_lock(shared, tmp_path):
    script = 'echo "$QUORATE_LOCK_TOKEN $QUORATE_LOCK_NAME"; exit 7'
    done = quorate_lock(shared, "cli/run", "--", "sh", "-c", script)
    assert done.returncode == 7, done.stderr
    token, name = done.stdout.split()
    assert int(token) > 0 and name == "cli/run"
    assert quorate_lock(shared, "cli/run", "--", "no-such-command-here").returncode == 127
    assert quorate_lock(shared, "cli/run", "--", "sh", "-c", "kill -9 $$").returncode == 137

    # Ten processes read and increment a counter. Without the lock, updates would be lost.
    path = tmp_path / "count"
    path.write_text("0")
    add = f"n=$(cat {path}); sleep 0.02; echo $((n + 1)) > {path}"
    threads = [
        threading.Thread(target=quorate_lock, args=(shared, "cli/count", "--", "sh", "-c", add))
        for _ in range(10)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert path.read_text().strip() == "10"
    assert quorate_lock(shared, "list", "cli/").stdout.count("\n") == 1, "all are given back"


def test_a_lock_wait_can_outlast_the_request_timeout(shared):
    for owner in "a", "b":
        taken = quorate_lock(
            shared, "acquire", "cli/long", "--shared", "--owner", owner, "--lease", "5m"
        )
        assert taken.returncode == 0, taken
    timeouts = "--wait", "6s", "--timeout", "5s"
    begun = time.monotonic()
    waiting = [
        subprocess.Popen(command_of(shared, *words, *timeouts), stderr=subprocess.PIPE, text=True)
        for words in (("acquire", "cli/long", "--owner", "c"), ("upgrade", "cli/long", "a"))
    ]
    for process in waiting:
        error = process.communicate(timeout=60)[1]
        assert process.returncode == 1 and "quorate: timeout: " in error, error
        assert "held by a and 1 more" in error, error
        assert time.monotonic() - begun >= 6


def test_a_command_does_not_run_without_its_lock(shared):
    taken = quorate_lock(shared, "acquire", "cli/busy", "--owner", "me", "--lease", "5m")
    assert taken.returncode == 0, taken
    refused = quorate_lock(shared, "cli/busy", "--try", "--", "echo", "ran")
    assert (refused.returncode, refused.stdout) == (1, "")
    assert refused.stderr.endswith("the lock is not free; held by me\n"), refused
    begun = time.monotonic()
    refused = quorate_lock(shared, "cli/busy", "--wait", "700ms", "--", "echo", "ran")
    assert (refused.returncode, refused.stdout) == (1, ""), refused.stderr
    assert 0.6 < time.monotonic() - begun < SOON
    listed = quorate_lock(shared, "list", "cli/busy").stdout
    assert "exclusive" in listed and "me" in listed
    assert re.search(
        r": 1 holder, 0 waiters\n  holds  exclusive  me  token \d+  for \d+\.\d s\n",
        quorate_lock(shared, "info", "cli/busy").stdout,
    )
    assert "cli/busy" in quorate_lock(shared, "owner", "me").stdout
    assert quorate_lock(shared, "release", "cli/busy", "somebody").returncode == 1
    assert quorate_lock(shared, "break", "cli/busy").stdout == "taken from 1 holder\n"
    assert quorate_lock(shared, "info", "cli/busy").returncode == 1
    assert quorate_lock(shared, "stats").returncode == 0
    assert quorate_lock(shared, "cli/busy", "--lease", "soon", "--", "true").returncode == 2


def test_signals_reach_the_command(shared):
    command = [
        BINARY,
        "lock",
        "cli/signal",
        "--node",
        ",".join(nodes_of(shared)),
        "--",
        "sh",
        "-c",
        "trap 'echo told; exit 9' TERM; echo ready; while :; do sleep 0.05; done",
    ]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout.readline() == "ready\n"
    process.terminate()
    assert process.stdout.readline() == "told\n"
    assert process.wait(20) == 9
    assert quorate_lock(shared, "info", "cli/signal").returncode == 1, "it was given back"


def test_a_waiter_that_is_terminated_leaves_the_queue(shared):
    with quorate.LockSession(nodes_of(shared), lease=60) as session, session.acquire("cli/full"):
        waiter = subprocess.Popen(command_of(shared, "cli/full", "--lease", "1h", "--", "true"))
        wait_for_waiter(shared, "cli/full")
        owner = ask(shared, "/v1/locks/cli/full").json()["waiters"][0]["owner"]
        waiter.terminate()
        assert waiter.wait(SOON) == -signal.SIGTERM, "it ends as any program does"
        assert ask(shared, "/v1/locks/cli/full").json()["waiter_count"] == 0
        assert ask(shared, f"/v1/lock-owners/{owner}").status == 404, "nor is its owner left behind"


def test_a_command_does_not_begin_if_the_lock_was_lost_since_the_grant(shared, tmp_path):
    """`quorate lock` is paused from before the grant until another owner has the lock."""
    ran = tmp_path / "ran"
    with quorate.LockSession(nodes_of(shared), lease=60) as session:
        held = session.acquire("cli/late")
        command = command_of(shared, "cli/late", "--lease", "2s", "--", "touch", ran)
        guard = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        wait_for_waiter(shared, "cli/late")
        guard.send_signal(signal.SIGSTOP)
        token = held.token
        held.release()
        with session.acquire("cli/late", wait=60) as again:
            assert again.token > token + 1, "the guard was granted it in between"
            guard.send_signal(signal.SIGCONT)
            _, errors = guard.communicate(timeout=60)
    assert not ran.exists()
    assert guard.returncode == 5 and "before the command began" in errors, (guard, errors)


def test_a_machine_that_slept_through_its_lease_has_lost_the_lock(shared, tmp_path):
    asleep = types.SimpleNamespace(directory=tmp_path, environment=dict(os.environ))
    machine = Machine(asleep, build(tmp_path))
    guard = subprocess.Popen(
        command_of(
            shared, "cli/slept", "--lease", "10m", "--", "sh", "-c", "echo ready; exec sleep 600"
        ),
        env=asleep.environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert guard.stdout.readline() == "ready\n"
    machine.sleep(700)
    try:
        _, errors = guard.communicate(timeout=SOON)
        assert guard.returncode == 5 and "the lock was lost" in errors, (guard, errors)
    finally:
        guard.kill()


def test_a_nested_command_reenters_the_lock_as_the_same_owner(shared):
    """The inner command releases only its own hold, and leaves the outer lease unchanged."""
    inner = f"{BINARY} lock nest --node {','.join(nodes_of(shared))}"
    mine = '--owner "$QUORATE_LOCK_OWNER"'
    script = (
        f"{inner} {mine} --lease 1s -- true || exit 20; "
        f"{inner} {mine} --lease 1s -- sh -c 'exit 9'; [ $? = 9 ] || exit 21; "
        f"{inner} --try -- true 2>/dev/null && exit 22; sleep 2; "
        f"{BINARY} lock info nest --json --node {','.join(nodes_of(shared))}"
    )
    outer = quorate_lock(shared, "nest", "--lease", "30s", "--", "sh", "-c", script)
    assert outer.returncode == 0, outer
    (holder,) = json.loads(outer.stdout)["holders"]
    assert holder["count"] == 1
    assert quorate_lock(shared, "info", "nest").returncode == 1, "the outer one gave it back"


@pytest.mark.parametrize("flags", [[], ["--owner", "cli-broken"]], ids=["its own", "named"])
def test_a_forced_release_is_reported_when_the_command_ends(shared, flags):
    name = f"cli/broken/{len(flags)}"
    breaks = " ".join(command_of(shared, "break", name))
    done = quorate_lock(shared, name, *flags, "--", "sh", "-c", f"{breaks}; exit 7")
    assert (done.returncode, done.stdout) == (7, "taken from 1 holder\n"), done.stderr
    assert "taken away" in done.stderr
    assert quorate_lock(shared, name, *flags, "--", "true").stderr == ""


def test_a_command_is_terminated_when_its_lock_is_force_released(shared):
    """The outer command keeps running, because its own lock was not broken."""
    name = "cli/breaks"
    breaks = " ".join(command_of(shared, "break", name))
    inner = " ".join(command_of(shared, name, "--lease", "6s", "--owner", '"$QUORATE_LOCK_OWNER"'))
    # `quorate lock` checks its locks every two seconds.
    script = f"{inner} -- sh -c '{breaks}; sleep 60'; echo $?; sleep 3; echo on"
    outer = quorate_lock(shared, "cli/around", "--lease", "6s", "--", "sh", "-c", script)
    assert (outer.returncode, outer.stdout) == (0, "taken from 1 holder\n5\non\n"), outer
    assert "the lock was lost; the command was sent SIGTERM" in outer.stderr


def test_a_command_runs_under_several_locks_or_not_at_all(shared):
    look = " ".join(command_of(shared, "list", "cli/two/"))
    done = quorate_lock(shared, "cli/two/a", "cli/two/b", "--", "sh", "-c", look)
    assert done.returncode == 0 and done.stdout.count("exclusive") == 2, done
    assert quorate_lock(shared, "list", "cli/two/").stdout.count("exclusive") == 0
    assert quorate_lock(shared, "acquire", "cli/two/b", "--owner", "me").returncode == 0
    refused = quorate_lock(shared, "cli/two/a", "cli/two/b", "--try", "--", "echo", "ran")
    assert (refused.returncode, refused.stdout) == (1, ""), refused
    assert "cli/two/b is held by me" in refused.stderr
    assert quorate_lock(shared, "info", "cli/two/a").returncode == 1, "all or none"
    forgotten = quorate_lock(shared, "run", "cli/two/a", "cli/two/c", "--")
    assert forgotten.returncode == 2 and "no command" in forgotten.stderr, forgotten


def test_a_nested_command_with_more_locks_keeps_the_outer_token(shared):
    """With a larger token, the inner command would fence off the outer one."""
    inner = " ".join(
        command_of(shared, "cli/own/a", "cli/own/b", "--owner", '"$QUORATE_LOCK_OWNER"')
    )
    script = f"echo $QUORATE_LOCK_TOKEN; {inner} -- sh -c 'echo $QUORATE_LOCK_TOKEN'"
    outer = quorate_lock(shared, "cli/own/a", "--", "sh", "-c", script)
    assert outer.returncode == 0, outer
    mine, again = outer.stdout.split()
    assert mine == again
    assert quorate_lock(shared, "list", "cli/own/").stdout.count("exclusive") == 0


def test_the_cli_upgrades_and_downgrades_a_lock(shared):
    for owner in ("ada", "bob"):
        assert (
            quorate_lock(shared, "acquire", "cli/up", "--shared", "--owner", owner).returncode == 0
        )
    refused = quorate_lock(shared, "upgrade", "cli/up", "ada")
    assert refused.returncode == 1 and "the lock is not free" in refused.stderr, refused
    assert quorate_lock(shared, "release", "cli/up", "bob").returncode == 0
    raised = quorate_lock(shared, "upgrade", "cli/up", "ada", "--wait", "5s").stdout
    assert re.fullmatch(r"token \d+\n", raised)
    assert quorate_lock(shared, "cli/up", "--shared", "--try", "--", "true").returncode == 1
    assert quorate_lock(shared, "downgrade", "cli/up", "ada").stdout == raised
    assert quorate_lock(shared, "cli/up", "--shared", "--try", "--", "true").returncode == 0
    refused = quorate_lock(shared, "release", "cli/up", "ada", "--token", "0")
    assert refused.returncode != 0 and "the token must not be 0" in refused.stderr, refused
    assert quorate_lock(shared, "release", "cli/up", "ada").returncode == 0


def test_a_command_does_not_release_other_locks_of_its_owner(shared):
    assert (
        quorate_lock(shared, "acquire", "by/hand", "--owner", "ci", "--lease", "5m").returncode == 0
    )
    for words in ([], ["--permits", "2/4"]):
        name = "cli/named" + "".join(words)
        assert quorate_lock(shared, name, *words, "--owner", "ci", "--", "true").returncode == 0
        assert ask(shared, f"/v1/locks/{name}").status == 404
    held = ask(shared, "/v1/lock-owners/ci").json()
    assert [each["name"] for each in held["held"]] == ["by/hand"] and held["lease_ms"] == 300_000
    assert quorate_lock(shared, "release", "by/hand", "ci").returncode == 0


def test_a_command_that_would_wait_for_its_own_lock_gets_an_error(shared):
    inner = f"{BINARY} lock self --wait 200ms --node {','.join(nodes_of(shared))} -- true"
    outer = quorate_lock(shared, "self", "--", "sh", "-c", inner)
    assert outer.returncode == 1 and '--owner "$QUORATE_LOCK_OWNER"' in outer.stderr, outer


def test_a_lock_named_like_a_subcommand_needs_an_explicit_run(shared):
    for name in "info", "list", "ls":
        refused = quorate_lock(shared, name, "--", "echo", "ran")
        assert refused.returncode == 2, refused
        assert f"quorate lock run {name} -- COMMAND" in refused.stderr
        assert quorate_lock(shared, "run", name, "--", "echo", "ran").stdout == "ran\n"
    forgotten = quorate_lock(shared, "nightly", "./backup.sh")
    assert "quorate lock nightly -- COMMAND" in forgotten.stderr, forgotten
    told = subprocess.run([BINARY, "lock", "--help"], capture_output=True, text=True, timeout=60)
    assert "quorate lock NAME -- COMMAND" in told.stdout and "lock run list --" in told.stdout
