# SPDX-License-Identifier: Apache-2.0
"""An HTTP client for one node. It keeps its connection open and follows the retry hints of
errors."""

import http.client
import json
import socket
import time
import uuid


class NotSent(Exception):
    """The connection could not be opened, so the request had no effect."""


class Lost(Exception):
    """No response arrived, so the request may or may not have taken effect."""


class Answer:
    def __init__(self, status, headers, body):
        self.status, self.headers, self.body = status, headers, body

    @property
    def ok(self):
        return self.status == 200

    def json(self):
        return json.loads(self.body)

    @property
    def retry(self):
        """Returns the server's retry hint: "no", "safe" or "with_key"."""
        try:
            return self.json()["error"]["retry"]
        except ValueError, KeyError, TypeError:
            return "with_key"  # not an error body of Quorate, so assume an unknown outcome

    def __repr__(self):
        return f"{self.status} {self.body[:300]!r}"


class Client:
    """`open_socket` creates the sockets, so that a test can put them into a network namespace."""

    def __init__(self, port, timeout=5.0, open_socket=socket.create_connection):
        self.port, self.timeout, self._open = port, timeout, open_socket
        self.headers = {}  # of every request
        self._connection = None

    def close(self):
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _connected(self):
        if self._connection is None:
            try:
                link = self._open(("127.0.0.1", self.port), self.timeout)
            except OSError as error:
                raise NotSent(str(error)) from error
            self._connection = http.client.HTTPConnection("127.0.0.1", self.port)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._connection.sock = link
        self._connection.sock.settimeout(self.timeout)
        return self._connection

    def call(self, method, path, body=None, headers=None):
        connection = self._connected()
        try:
            connection.request(method, path, body, {**self.headers, **(headers or {})})
            response = connection.getresponse()
            answer = Answer(response.status, response.headers, response.read())
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise Lost(str(error)) from error
        if response.will_close:
            self.close()
        return answer

    def stream(self, path):
        """Returns the JSON lines of a response as they arrive. An error is such a line too."""
        connection = self._connected()
        connection.request("GET", path, headers=self.headers)
        return (json.loads(line) for line in connection.getresponse() if line.strip())

    def insist(self, method, path, body=None, within=60.0):
        """Retries with the same Idempotency-Key while the response is lost or allows a retry, as an
        application would. Returns the last response."""
        headers = {"Idempotency-Key": uuid.uuid4().hex}
        deadline = time.monotonic() + within
        while True:
            try:
                answer = self.call(method, path, body, headers)
                if answer.ok or answer.retry == "no" or time.monotonic() > deadline:
                    return answer
            except NotSent, Lost:
                if time.monotonic() > deadline:
                    raise
            time.sleep(0.05)

    def get(self, path, headers=None):
        return self.call("GET", path, headers=headers)

    def put(self, path, body, headers=None):
        return self.call("PUT", path, body, headers)

    def post(self, path, body=None, headers=None):
        return self.call("POST", path, None if body is None else json.dumps(body), headers)
