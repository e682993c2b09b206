# SPDX-License-Identifier: Apache-2.0
"""Runs the guide's pipes through age and rclone, against a real S3-compatible server."""

import os
import pathlib
import re
import subprocess

import pytest

from backups import contents, http_to
from cluster import BINARY, Cluster
from minio_server import PASSWORD, USER, Minio
from workers import nodes_of

ROOT = pathlib.Path(__file__).resolve().parents[2]


@pytest.mark.soak
def test_a_backup_is_encrypted_uploaded_and_restored(directory, tmp_path):
    minio = Minio(directory)
    remote = {
        "TYPE": "s3",
        "PROVIDER": "Minio",
        "ENDPOINT": f"http://{minio.address}",
        "ACCESS_KEY_ID": USER,
        "SECRET_ACCESS_KEY": PASSWORD,
    }
    environment = {
        "PATH": f"{os.path.dirname(BINARY)}:{minio.path}",
        "HOME": str(tmp_path),
        **{f"RCLONE_CONFIG_S3_{name}": value for name, value in remote.items()},
    }

    def shell(script, cluster):
        return subprocess.run(
            ["bash", "-eo", "pipefail", "-c", script],
            cwd=tmp_path,
            timeout=300,
            env={**environment, "QUORATE_NODES": nodes_of(cluster)},
            check=False,
        )

    guide = (ROOT / "docs/reference/backup.md").read_text()
    upload, check, download = re.findall(r"^.*rclone r?cat .*$", guide, re.M)
    with minio, Cluster(f"{directory}/source") as source, http_to(source.start()) as http:
        for number in range(24):  # enough for an upload in several parts
            assert http.put(f"/v1/kv/{number}", content=os.urandom(1 << 20)).is_success
        assert minio.request("PUT", "/backups").is_success
        keys = "age-keygen -o backup.key; age-keygen -y backup.key > backup.pub"
        assert shell(f"{keys}; {upload}; {check}", source).returncode == 0
        with Cluster(f"{directory}/target", count=1) as target:
            assert shell(download, target.start()).returncode == 0
            assert contents(target) == contents(source)
