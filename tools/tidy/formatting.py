# SPDX-License-Identifier: Apache-2.0
"""C++ files must be formatted by clang-format. Its version is pinned, because versions differ."""

import concurrent.futures
import os
import re
import shutil
import subprocess

from tidy.tree import Finding

PROGRAM = "clang-format-14"
STYLE = ".clang-format"
FILES_PER_CALL = 100


def check(files, root):
    if not os.path.exists(os.path.join(root, STYLE)):
        return
    if shutil.which(PROGRAM) is None:
        yield Finding(STYLE, 1, "format", f"{PROGRAM} is not in PATH: run ./dev tidy")
        return
    paths = [file.path for file in files if file.is_cpp]
    shares = [paths[at : at + FILES_PER_CALL] for at in range(0, len(paths), FILES_PER_CALL)]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for found in pool.map(lambda share: _differences(share, root), shares):
            yield from found


def _differences(paths, root):
    done = subprocess.run(
        [PROGRAM, "--dry-run", "--ferror-limit=1", *paths],
        cwd=root,
        text=True,
        capture_output=True,
        check=False,
    )
    if done.returncode != 0:
        return [Finding(STYLE, 1, "format", f"{PROGRAM} failed: {done.stderr.strip()}")]
    return [
        Finding(path, int(line), "format", "the format differs: run ./dev format --all")
        for path, line in re.findall(r"^(\S+):(\d+):\d+: warning: ", done.stderr, re.M)
    ]
