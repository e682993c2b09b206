#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Downloads current versions of Redis, Valkey and etcd once, and prints their folders as a PATH.

Debian 12 has only Redis 7.0 and etcd 3.4. If a download tool is missing, the benches use the server
that is in PATH, and print its version.
"""

import os
import pathlib
import shutil
import subprocess
import sys

CACHE = pathlib.Path(
    os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache", "quorate/peers"
)
VERSIONS = {"redis": "8.8.0", "valkey": "9.1.0", "etcd": "3.7.4", "minio": "2025.01.20"}
ETCD = "go.etcd.io/etcd/server/v3"
# The required tool, and the command that installs the program into bin/. `go install` rejects
# etcd's module, because it has replace directives.
RECIPES = {
    "redis": (
        "micromamba",
        "micromamba create -q -y -p ./env -c conda-forge redis-server={0} && "
        "mkdir bin && ln -s ../env/bin/redis-server bin/",
    ),
    "valkey": (
        "micromamba",
        "micromamba create -q -y -p ./env -c conda-forge valkey-server={0} && "
        "mkdir bin && ln -s ../env/bin/valkey-server "
        "../env/bin/valkey-benchmark bin/",
    ),
    # The test of backups needs an S3 server, and the tools that the guide uses with it.
    "minio": (
        "micromamba",
        "micromamba create -q -y -p ./env -c conda-forge minio-server={0} "
        "rclone age && ln -s env/bin bin",
    ),
    "etcd": ("go", f"go mod init peer && go get {ETCD}@v{{0}} && go build -o bin/etcd {ETCD}"),
}


def fetch(name):
    folder = CACHE / f"{name}-{VERSIONS[name]}"
    tool, command = RECIPES[name]
    if any(folder.glob("bin/*")):
        return folder / "bin"
    if shutil.which(tool) is None:
        print(f"bench: {name} {VERSIONS[name]} is not fetched without {tool}", file=sys.stderr)
        return None
    print(f"bench: fetching {name} {VERSIONS[name]} into {folder}", file=sys.stderr)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    subprocess.run(
        command.format(VERSIONS[name]), shell=True, cwd=folder, check=True, stdout=sys.stderr
    )
    return folder / "bin"


if __name__ == "__main__":
    print(*filter(None, map(fetch, sys.argv[1:])), os.environ["PATH"], sep=os.pathsep)
