# SPDX-License-Identifier: Apache-2.0
"""A fake of the REST API of Flink's SQL gateway, written from its documentation."""
import http.server
import json
import re
import threading


class Gateway:
    """A job runs until end() or STOP JOB."""

    def __init__(self):
        self.statements = []
        self.settings = {}
        self.jobs = []  # id, name, state
        self.results = {}
        self.refuses = None  # statements that contain this text fail
        self.loses = None  # the next statement with this text runs, but its response is dropped
        self.is_away = False
        self.session = 1
        gateway = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, *_):
                pass

            def handle_any(self):
                size = int(self.headers.get("Content-Length") or 0)
                body = json.loads(self.rfile.read(size) or b"{}")
                status, answer = gateway.answer(self.command, self.path, body)
                if gateway.loses and gateway.loses in body.get("statement", ""):
                    gateway.loses = None
                    self.close_connection = True
                    return
                text = json.dumps(answer).encode()
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            do_GET = do_POST = do_DELETE = handle_any

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    @property
    def url(self):
        return f"http://127.0.0.1:{self.server.server_address[1]}"

    def go_away(self):
        self.is_away = True

    def come_back(self):
        """Simulates a restart, after which the old sessions are unknown."""
        self.session += 1
        self.is_away = False

    def end(self, state="FINISHED"):
        self.jobs = [(job, name, state) for job, name, _ in self.jobs]

    def run(self, statement):
        if self.refuses and self.refuses in statement:
            return None
        if statement == "SHOW JOBS":
            rows = [{"kind": "INSERT", "fields": [*job, f"2026-01-01T00:00:{at:02}"]}
                    for at, job in enumerate(self.jobs)]
            return {"resultType": "PAYLOAD", "results": {"columns": [], "data": rows}}
        self.statements.append(statement)
        if stopped := re.match("STOP JOB '(.*?)'", statement):
            self.jobs = [(job, name, "CANCELED" if job == stopped[1] else state)
                         for job, name, state in self.jobs]
        elif statement.startswith(("INSERT", "EXECUTE")):
            job = f"{len(self.jobs) + 1:032x}"
            self.jobs.append((job, self.settings["pipeline.name"], "RUNNING"))
            return {"resultType": "PAYLOAD", "jobID": job, "results": {"columns": [], "data": []}}
        return {"resultType": "PAYLOAD", "results": {"columns": [], "data": [
            {"kind": "INSERT", "fields": ["OK"]}]}}

    def answer(self, method, path, body):
        session = f"/v1/sessions/session-{self.session}"
        if self.is_away:
            return 503, {"errors": ["Away."]}
        if (method, path) == ("POST", "/v1/sessions"):
            self.settings = body["properties"]
            return 200, {"sessionHandle": f"session-{self.session}"}
        if not path.startswith(session):
            return 500, {"errors": ["Internal server error.", "Session does not exist."]}
        if (method, path) == ("DELETE", session):
            return 200, {"status": "CLOSED"}
        if (method, path) == ("POST", f"{session}/statements"):
            operation = str(len(self.results))
            self.results[operation] = self.run(body["statement"])
            return 200, {"operationHandle": operation}
        if match := re.fullmatch(f"{session}/operations/([0-9]+)/(status|result/0)", path):
            result = self.results[match[1]]
            if match[2] == "status":
                return 200, {"status": "FINISHED" if result else "ERROR"}
            return (200, result) if result else (500, {"errors": [
                "Internal server error.", "<Exception on server side:\norg.apache.Some: x\n"
                "\tat a.b(C.java:1)\nCaused by: org.apache.flink.Bad: no such function\n\tat d>"]})
        return 404, {"errors": ["Not found."]}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()
