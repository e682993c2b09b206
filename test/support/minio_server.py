# SPDX-License-Identifier: Apache-2.0
"""Runs MinIO, a real S3-compatible server, which bench/peers.py fetches."""

import contextlib
import hashlib
import hmac
import pathlib
import re
import shutil
import subprocess
import sys
import time

import httpx
import pytest

from cluster import free_port
from waiting import wait_until

ROOT = pathlib.Path(__file__).resolve().parents[2]
USER, PASSWORD = "operator", "a long secret"


class Minio:
    def __init__(self, directory):
        self.path = subprocess.run(
            [sys.executable, ROOT / "bench/peers.py", "minio"],
            check=True,
            stdout=subprocess.PIPE,
            text=True,
        ).stdout.strip()
        if shutil.which("minio", path=self.path) is None:
            pytest.skip("not on this machine: minio, or micromamba to fetch it")
        self.address = f"127.0.0.1:{free_port()}"
        self.folder = pathlib.Path(directory) / "s3"
        self.process = None

    def __enter__(self):
        def is_ready():
            with contextlib.suppress(httpx.TransportError):
                return self.request("GET", "/").is_success
            return False

        self.process = subprocess.Popen(
            ["minio", "server", "--quiet", "--address", self.address, self.folder],
            env={
                "PATH": self.path,
                "HOME": str(self.folder.parent),
                "MINIO_ROOT_USER": USER,
                "MINIO_ROOT_PASSWORD": PASSWORD,
                "MINIO_BROWSER": "off",
                "MINIO_UPDATE": "off",
            },
        )
        try:
            wait_until(is_ready)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def request(self, method, path, body="", service="s3"):
        """Sends a request of the root user, with AWS Signature Version 4."""

        def digest(text):
            return hashlib.sha256(text.encode()).hexdigest()

        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {
            "content-type": "application/x-www-form-urlencoded",
            "host": self.address,
            "x-amz-content-sha256": digest(body),
            "x-amz-date": now,
        }
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/{service}/aws4_request"
        canonical = "\n".join(
            [method, path, "", *map(":".join, headers.items()), "", names, digest(body)]
        )
        key = f"AWS4{PASSWORD}".encode()
        for part in *scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest(canonical)}":
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={USER}/{scope}, "
            f"SignedHeaders={names}, Signature={key.hex()}"
        )
        return httpx.request(
            method,
            f"http://{self.address}{path}",
            content=body,
            headers=headers,
            timeout=60,
            trust_env=False,
        )

    def temporary_credentials(self):
        """Returns the environment variables for credentials from the security token service."""
        text = self.request("POST", "/", "Action=AssumeRole&Version=2011-06-15", "sts").text
        fields = {
            "AWS_ACCESS_KEY_ID": "AccessKeyId",
            "AWS_SECRET_ACCESS_KEY": "SecretAccessKey",
            "AWS_SESSION_TOKEN": "SessionToken",
        }
        return {
            "AWS_ENDPOINT_URL": f"http://{self.address}",
            "AWS_REGION": "us-east-1",
            **{name: re.search(f"<{tag}>(.*?)<", text)[1] for name, tag in fields.items()},
        }
