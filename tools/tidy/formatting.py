# SPDX-License-Identifier: Apache-2.0
"""C++ files must be formatted by clang-format, and Python files formatted and accepted by Ruff."""

import concurrent.futures
import json
import os
import pathlib
import re
import shutil
import subprocess

from tidy.tree import Finding

REQUIREMENTS = pathlib.Path(__file__).with_name("requirements.txt")
VERSIONS = dict(re.findall(r"^(\S+)==(\S+)$", REQUIREMENTS.read_text(), re.M))
FILES_PER_CALL = 100
DIFFERS = "the format differs: run ./dev format --all"


class ProgramError(Exception):
    """A formatter is missing, has another version than the pinned one, or has failed."""


def check(files, root):
    for settings, program, find, paths in (
        (".clang-format", "clang-format", _cpp_findings, [f.path for f in files if f.is_cpp]),
        ("ruff.toml", "ruff", _python_findings, [f.path for f in files if f.is_python]),
    ):
        if not os.path.exists(os.path.join(root, settings)):
            continue
        try:
            _require_pinned_version(program)
            yield from _in_parallel(find, paths, root)
        except ProgramError as error:
            yield Finding(settings, 1, "format", str(error))


def _require_pinned_version(program):
    version = VERSIONS[program]
    if not shutil.which(program) or version not in _run([program, "--version"]).stdout.split():
        raise ProgramError(f"{program} {version} is not in PATH: run ./dev tidy")


def _in_parallel(find, paths, root):
    shares = [paths[at : at + FILES_PER_CALL] for at in range(0, len(paths), FILES_PER_CALL)]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for found in pool.map(lambda share: find(share, root), shares):
            yield from found


def _cpp_findings(paths, root):
    done = _run(["clang-format", "--dry-run", "--ferror-limit=1", *paths], root)
    return [
        Finding(path, int(line), "format", DIFFERS)
        for path, line in re.findall(r"^(\S+):(\d+):\d+: warning: ", done.stderr, re.M)
    ]


def _python_findings(paths, root):
    def reports(*command):
        words = ["ruff", *command, "--no-cache", "--output-format=json", *paths]
        for report in json.loads(_run(words, root, statuses=(0, 1)).stdout):
            path = os.path.relpath(report["filename"], os.path.realpath(root))
            yield path, report["location"]["row"], f"{report['code']}: {report['message']}"

    return [
        *(Finding(path, line, "ruff", message) for path, line, message in reports("check")),
        *(Finding(path, line, "format", DIFFERS) for path, line, _ in reports("format", "--check")),
    ]


def _run(command, root=None, statuses=(0,)):
    done = subprocess.run(command, cwd=root, text=True, capture_output=True, check=False)
    if done.returncode not in statuses:
        raise ProgramError(f"{command[0]} failed: {done.stderr.strip()}")
    return done
