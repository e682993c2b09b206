# SPDX-License-Identifier: Apache-2.0
"""Proxies between a client and a node. They inject failures that real nodes produce too rarely."""

import http.client
import http.server
import itertools
import json
import select
import socket
import threading
import time
import urllib.parse
import uuid


class Proxy:
    """Forwards requests while `works` is set, and rejects them otherwise. A context manager."""

    def __init__(self, node):
        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def handle_one_request(self):
                proxy.take(self)

            def take_http(self):
                self.raw_requestline = self.rfile.readline(65537)
                if not self.raw_requestline or not self.parse_request():
                    self.close_connection = True
                    return
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                proxy.serve(self, body)

            def answer(self, status, body):
                self.wfile.write(
                    b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)
                )

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            def handle_error(self, *_):
                """Ignores the error, since these tests expect clients to disconnect."""

        proxy = self
        self.node, self.works = node, True
        self._server = Server(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        """Rejects new connections, and also requests on existing ones."""
        self.works = False
        self._server.shutdown()
        self._server.server_close()

    def take(self, client):
        client.take_http()

    def serve(self, client, body):
        if self.works:
            self.pass_on(client, body, dict(client.headers))
        else:
            client.answer(403, error("permission_denied", "no"))

    def pass_on(self, client, body, headers):
        response = self.send(client, body, headers).getresponse()
        client.answer(response.status, response.read())

    def send(self, client, body, headers):
        connection = http.client.HTTPConnection("127.0.0.1", self.node.http, timeout=300)
        connection.request(client.command, client.path, body, headers)
        return connection


class ForgetfulProxy(Proxy):
    """Simulates lost responses whose idempotency keys have expired by the time of the retry.

    If a lock is not granted at once, the proxy closes the client's connection while the wait
    continues on the server. A retry that states its age is rejected, and any other retry is
    executed again. If the client queries the state of its wait, the response is delayed, so the
    lock has often been granted meanwhile. Each release takes `keeps` seconds, and every third one
    loses its response in the same way.
    """

    def __init__(self, node, at_once=0.1, keeps=0.0):
        super().__init__(node)
        self.at_once, self.keeps = at_once, keeps
        self.forgotten, self.refused = set(), 0
        self.releases = itertools.count(1)  # next() on it is thread-safe

    def serve(self, client, body):
        headers = dict(client.headers)
        key = headers.get("Idempotency-Key")
        if key in self.forgotten:
            if "Idempotency-Age" in headers:
                self.refused += 1
                client.answer(504, error("unknown_outcome", "no", "forgotten"))
                return
            headers["Idempotency-Key"] = uuid.uuid4().hex
        if "acquire" not in client.path:
            time.sleep(self.keeps if "release" in client.path else 0)
            response = self.send(client, body, headers).getresponse()
            answer = response.read()
            if client.path.startswith("/v1/lock-owners/") and client.command == "GET":
                owner = urllib.parse.unquote(urllib.parse.urlsplit(client.path).path.split("/")[3])
                self.grow_old(owner, json.loads(answer).get("wait", {}).get("state") == "waiting")
            if "release" in client.path and next(self.releases) % 3 == 0:
                self.forget(client, key)
            else:
                client.answer(response.status, answer)
            return
        connection = self.send(client, body, headers)
        while not select.select([connection.sock], [], [], self.at_once)[0]:
            # An idempotency key can only expire if its request was executed.
            if self.is_waiting(json.loads(body)["owner"]):
                self.forget(client, key)
                break
        response = connection.getresponse()
        answer = response.read()
        if not client.close_connection:
            client.answer(response.status, answer)

    def forget(self, client, key):
        self.forgotten.add(key)
        client.close_connection = True
        client.connection.shutdown(socket.SHUT_RDWR)

    def grow_old(self, owner, waited):
        """If the response describes a pending wait, delays it for a while so that the wait can
        end."""
        end = time.monotonic() + 0.2
        while waited and self.is_waiting(owner) and time.monotonic() < end:
            time.sleep(0.002)

    def is_waiting(self, owner):
        owner = urllib.parse.quote(owner, safe="")
        connection = http.client.HTTPConnection("127.0.0.1", self.node.http, timeout=300)
        connection.request("GET", f"/v1/lock-owners/{owner}/wait")
        wait = json.loads(connection.getresponse().read())
        connection.close()
        return wait.get("state") == "waiting"


class ForgetfulRedisProxy(ForgetfulProxy):
    """A ForgetfulProxy for the Redis protocol, over which the C++ client sends LOCK.CALL."""

    def take(self, client):
        words = read_resp(client.rfile)[1]
        client.close_connection = not words
        if words == [b"CLUSTER", b"SLOTS"]:
            client.wfile.write(b"-ERR no way leads around this proxy\r\n")
        elif words:
            self.serve(client, words)

    def serve(self, client, words):
        key = words[1] if words[0] == b"ONCE" else None
        if key in self.forgotten:
            if words[2] == b"AGE":
                self.refused += 1
                client.wfile.write(b"-UNKNOWN it may be done already [forgotten]\r\n")
                return
            words[1] = uuid.uuid4().hex.encode()
        verb = words[-3] if b"LOCK.CALL" in words else None
        owner = json.loads(words[-1]).get("owner") if verb else None
        time.sleep(self.keeps if verb == b"release" else 0)
        with socket.create_connection(("127.0.0.1", self.node.resp), timeout=300) as node:
            node.sendall(
                b"*%d\r\n" % len(words)
                + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
            )
            while verb == b"acquire" and not select.select([node], [], [], self.at_once)[0]:
                if self.is_waiting(owner):
                    self.forget(client, key)
                    break
            reply = read_resp(node.makefile("rb"))[0]
        self.grow_old(owner, verb == b"owner" and b"\r\nwaiting\r\n" in reply)
        if verb == b"release" and next(self.releases) % 3 == 0:
            self.forget(client, key)
        if not client.close_connection:
            client.wfile.write(reply)


def read_resp(file):
    """Returns the raw bytes of one command or reply, and the strings in it."""
    raw, texts = file.readline(), []
    size = int(raw[1:]) if raw[:1] in (b"*", b"$") else -1
    if raw[:1] == b"$" and size >= 0:
        text = file.read(size + 2)
        return raw + text, [text[:-2]]
    for _ in range(size):
        more, inner = read_resp(file)
        raw, texts = raw + more, texts + inner
    return raw, texts


def error(code, retry, reason=None):
    return json.dumps(
        {"error": {"code": code, "reason": reason, "message": code, "retry": retry, "details": {}}}
    ).encode()
