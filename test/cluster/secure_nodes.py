# SPDX-License-Identifier: Apache-2.0
"""Nodes that run with TLS and access control, as `quorate init` configures them."""

import contextlib
import http.client
import json
import os
import re
import socket
import subprocess

from cluster import BINARY, SETTINGS, Cluster, Node
from strangers import HTTP, RESP, TLS


class SecureNode(Node):
    """A node that runs with the files from `quorate init`."""

    def __init__(self, number, directory, host, settings):
        super().__init__(number, directory, host)
        self.files, self.settings = directory / "init" / f"node-{number}", settings
        self.token = (self.files / "root.token").read_text().strip()
        self.environment = {"OPENSSL_CONF": os.devnull}  # the system may restrict key exchanges

    def command(self):
        settings = {
            "config": self.files / "quorate.conf",
            "data": self.data,
            "tls.directory": self.files,
            **SETTINGS,
            **self.settings,
            "access.root_token_file": self.files / "root.token",
        }
        return [
            BINARY,
            "server",
            *(f"--{re.sub('[._]', '-', key)}={value}" for key, value in settings.items()),
        ]

    def get(self, path, **request):
        """Uses a new connection. Returns the body, or None after a failure."""
        link = http.client.HTTPSConnection(self.host, HTTP, timeout=10, context=TLS)
        with contextlib.closing(link), contextlib.suppress(OSError):
            link.request("GET", path, **request)
            response = link.getresponse()
            return response.read() if response.status == 200 else None

    def ready(self):
        return self.get("/readyz") is not None

    def status(self):
        body = self.get("/cluster/status", headers={"Authorization": f"Bearer {self.token}"})
        return body and json.loads(body)

    def connect(self, port):
        return socket.create_connection((self.host, port), 30)

    def log_in(self):
        link = TLS.wrap_socket(self.connect(RESP))
        assert ask(link, f"AUTH {self.token}") == b"+OK\r\n"
        return link


@contextlib.contextmanager
def secure_cluster(directory, count, settings):
    # The generated ports are fixed, so each test process uses its own loopback addresses.
    hosts = [
        f"127.{100 + os.getpid() // 256 % 100}.{os.getpid() % 256}.{11 + index}"
        for index in range(count)
    ]
    with Cluster(directory, count=0) as cluster:
        subprocess.run(
            [BINARY, "init", *hosts, "--dir", cluster.directory / "init"],
            check=True,
            capture_output=True,
            timeout=60,
        )
        for number, host in enumerate(hosts, 1):
            cluster.nodes[number] = SecureNode(number, cluster.directory, host, settings)
        yield cluster.start()


def ask(link, command):
    link.sendall(f"{command}\r\n".encode())
    return link.recv(1_000)
