# SPDX-License-Identifier: Apache-2.0
"""The published figures of one table must come from one host and one commit."""

import pathlib
import subprocess
import sys

import pytest

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "bench"))

import recording

NAMES = ["first", "second", "third"]
USUAL = {
    "commit": "abc",
    "cpu": "AuthenticAMD/25/1/1 at 2,450 MHz",
    "machine": "2 cores of AMD EPYC",
    "size": "quick",
    "build": "default",
    "calibration": {"loop_ms": 20, "sync_us": 100},
}


@pytest.fixture
def steps(tmp_path, monkeypatch):
    monkeypatch.setattr(recording, "current_commit", lambda: "abc")
    return recording.Recording(tmp_path / "tracked.json", tmp_path / "saved.json", NAMES)


@pytest.mark.parametrize(
    "difference",
    [
        {"commit": "def"},
        {"cpu": "AuthenticAMD/26/2/1 at 2,450 MHz"},
        {"size": "full"},
        {"calibration": {"loop_ms": 31, "sync_us": 100}},
        {"calibration": {"loop_ms": 13, "sync_us": 100}},
        {"calibration": {"loop_ms": 20, "sync_us": 201}},
    ],
    ids=["commit", "cpu", "size", "slow_loop", "fast_loop", "sync"],
)
def test_a_mixture_is_refused_and_only_its_deviating_step_is_repeated(steps, difference):
    steps.tracked.write_text("{}")
    measured = dict.fromkeys(NAMES, USUAL) | {"first": USUAL | difference}
    assert recording.deviations(measured).keys() == {"first"}
    steps.measure(NAMES, measured.get)
    with pytest.raises(SystemExit, match="first: "):
        steps.store()
    assert steps.tracked.read_text() == "{}"
    assert recording.read_steps(steps.saved) == measured
    with pytest.raises(SystemExit, match="first: "):
        recording.read_unmixed(steps.saved)

    assert steps.unfinished(NAMES) == ["first"]
    steps.measure(["first"], lambda _: USUAL | {"calibration": {"loop_ms": 30, "sync_us": 200}})
    steps.store()
    assert list(recording.read_unmixed(steps.tracked)) == NAMES


def test_a_failed_step_keeps_the_others_and_is_not_filled_in_from_an_older_commit(steps):
    recording.write_steps(steps.tracked, dict.fromkeys(NAMES, USUAL | {"commit": "old"}))
    assert steps.measure(NAMES, {"first": USUAL, "third": USUAL}.__getitem__) == ["second"]
    assert steps.unfinished(NAMES) == ["second"]
    with pytest.raises(SystemExit, match="second: it has not been measured at commit abc"):
        steps.store()


def test_only_changes_of_the_code_count_as_another_commit(tmp_path):
    def git(*words):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", "-C", tmp_path, *identity, *words], check=True, capture_output=True)

    def write(text, *names):
        for name in names:
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)

    generated = "README.md", "docs/images/plot.svg", "bench/originals/results.json"
    git("init")
    write("1", "src/node.cc", *generated)
    git("add", ".")
    git("commit", "-m", "first")
    first = recording.current_commit(tmp_path)
    write("2", *generated)
    assert recording.current_commit(tmp_path) == first
    git("commit", "-am", "figures")
    assert recording.current_commit(tmp_path) == first
    write("2", "src/node.cc")
    assert recording.current_commit(tmp_path).startswith(first + "+")
    git("commit", "-am", "code")
    assert not recording.current_commit(tmp_path).startswith(first)
