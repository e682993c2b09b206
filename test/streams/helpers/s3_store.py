# SPDX-License-Identifier: Apache-2.0
"""An in-memory fake of the part of S3 that checkpoints use. It verifies request signatures."""

import hashlib
import hmac
import http.server
import re
import threading
import urllib.parse
from xml.sax.saxutils import escape

KEY_ID, SECRET, REGION = "AKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG", "eu-central-1"


def signature(method, path, query, headers, body):
    """Computes the expected AWS Signature Version 4 of a request."""
    digest = hashlib.sha256(body).hexdigest()
    time, signed = headers["x-amz-date"], "host;x-amz-content-sha256;x-amz-date"
    canonical = "\n".join(
        [
            method,
            path,
            query,
            f"host:{headers['host']}",
            f"x-amz-content-sha256:{digest}",
            f"x-amz-date:{time}",
            "",
            signed,
            digest,
        ]
    )
    scope = f"{time[:8]}/{REGION}/s3/aws4_request"
    text = "\n".join(
        ["AWS4-HMAC-SHA256", time, scope, hashlib.sha256(canonical.encode()).hexdigest()]
    )
    key = ("AWS4" + SECRET).encode()
    for part in (time[:8], REGION, "s3", "aws4_request"):
        key = hmac.new(key, part.encode(), hashlib.sha256).digest()
    return (
        f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope}, SignedHeaders={signed}, "
        f"Signature={hmac.new(key, text.encode(), hashlib.sha256).hexdigest()}"
    )


class Store:
    def __init__(self):
        self.objects = {}
        self.written = 0
        self.page = 1000  # maximum number of objects per listing
        self.lock = threading.Lock()
        store = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, *_):
                pass

            def reply(self, status, body=b""):
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def handle_any(self):
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                path, _, query = self.path.partition("?")
                headers = {name.lower(): value for name, value in self.headers.items()}
                if headers.get("authorization") != signature(
                    self.command, path, query, headers, body
                ):
                    return self.reply(403, b"<Error><Code>SignatureDoesNotMatch</Code></Error>")
                with store.lock:
                    return self.reply(
                        *store.answer(
                            self.command,
                            urllib.parse.unquote(path),
                            urllib.parse.parse_qs(query),
                            body,
                        )
                    )

            do_GET = do_PUT = do_DELETE = handle_any

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def answer(self, method, path, query, body):
        if method == "PUT":
            self.objects[path] = body
            self.written += 1
            return 200, b""
        if method == "DELETE":
            self.objects.pop(path, None)
            return 204, b""
        if "list-type" in query:
            bucket = re.match("/[^/]+/?", path)[0].rstrip("/") + "/"
            names = [
                name[len(bucket) :]
                for name in sorted(self.objects)
                if name.startswith(bucket + query["prefix"][0])
            ]
            after = query.get("continuation-token", [""])[0].removeprefix("after & ")
            names = [name for name in names if name > after]
            keys = "".join(
                f"<Contents><Key>{escape(name)}</Key></Contents>" for name in names[: self.page]
            )
            if len(names) > self.page:
                token = escape("after & " + names[self.page - 1])
                keys += f"<NextContinuationToken>{token}</NextContinuationToken>"
            return 200, f"<ListBucketResult>{keys}</ListBucketResult>".encode()
        return (200, self.objects[path]) if path in self.objects else (404, b"<Error/>")

    @property
    def environment(self):
        return {
            "AWS_ACCESS_KEY_ID": KEY_ID,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_REGION": REGION,
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.server.server_address[1]}",
        }

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()
