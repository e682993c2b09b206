# SPDX-License-Identifier: Apache-2.0
"""Runs `quorate test` in a temporary project, and parses its results."""

import json
import os
import subprocess

from cluster import BINARY


class Project:
    """A folder with tests. It has its own cache for the history of earlier runs."""

    timeout = 300  # timeout of one call, in seconds

    def __init__(self, folder):
        self.folder = folder
        self.last = None  # the process of the last run()
        self.environment = {**os.environ, "XDG_CACHE_HOME": str(folder / "cache")}
        # The project's pytest must not appear to be a worker of the pytest that runs this test.
        for name in [name for name in self.environment if name.startswith("PYTEST_XDIST_")]:
            del self.environment[name]

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def call(self, *words, timeout=None):
        return subprocess.run(
            [BINARY, "test", *map(str, words)],
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout or self.timeout,
            check=False,
        )

    def run(self, *words, code=None):
        """Returns the results of the JSON report, indexed by test name."""
        report = self.folder / "report.jsonl"
        at = words.index("--") if "--" in words else len(words)
        done = self.last = self.call(*words[:at], "--json", report, *words[at:])
        assert code is None or done.returncode == code, done.stdout + done.stderr
        assert report.exists(), done.stdout + done.stderr
        lines = report.read_text().splitlines()
        report.unlink()
        results = [json.loads(line) for line in lines]
        assert len({each["test"] for each in results}) == len(results), "a test counts twice"
        return {each["test"]: each for each in results}


def outcomes(results):
    return {
        name: "flaky" if each.get("flaky") else each["outcome"] for name, each in results.items()
    }
