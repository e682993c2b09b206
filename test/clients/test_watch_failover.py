# SPDX-License-Identifier: Apache-2.0
"""A watch continues at another node, without a gap, when its node has lost its leader."""

import asyncio
import http.server
import json
import subprocess
import threading
import urllib.parse

import pytest

from cluster import BINARY
from locking import quorate

from quorate import aio

LOST = {"error": {"code": "unavailable", "message": "no leader", "retry": "safe"}}


def put(revision):
    return {"type": "put", "key": f"key{revision}", "value": "v", "cursor": f"1:{revision}"}


@pytest.fixture
def addresses():
    """Two nodes. The one that is asked first sends one change, and is cut off from then on."""
    cut_off = []

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            url = urllib.parse.urlsplit(self.path)
            if url.path != "/v1/kv:watch":
                return self.send_error(404)
            after = urllib.parse.parse_qs(url.query).get("after", ["1:0"])[0]
            events = [{"type": "ready", "cursor": after}, put(int(after[2:]) + 1)]
            if not cut_off:
                cut_off.append(self.server)
                events.append(LOST)
            elif self.server in cut_off:
                events = [LOST]
            body = "".join(json.dumps(event) + "\n" for event in events).encode()
            return self.wfile.write(
                b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
                b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
            )

        def log_message(self, *_):
            pass

    servers = [http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) for _ in range(2)]
    for server in servers:
        threading.Thread(target=server.serve_forever, daemon=True).start()
    yield [f"127.0.0.1:{server.server_port}" for server in servers]
    for server in servers:
        server.shutdown()
        server.server_close()


def test_the_command_line(addresses):
    done = subprocess.run(
        [BINARY, "kv", "watch", "--count", "2", "--node", ",".join(addresses)],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert (done.stdout, done.stderr) == ("put\tkey1\tv\nput\tkey2\tv\n", "")


def test_the_python_client(addresses):
    with quorate.Client(addresses) as client:
        changes = client.watch()
        assert [next(changes).key for _ in range(3)] == [None, b"key1", b"key2"]


def test_the_asyncio_client(addresses):
    async def keys():
        async with aio.Client(addresses) as client:
            changes = client.watch()
            return [(await anext(changes)).key for _ in range(3)]

    assert asyncio.run(keys()) == [None, b"key1", b"key2"]
