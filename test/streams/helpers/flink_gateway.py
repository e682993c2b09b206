# SPDX-License-Identifier: Apache-2.0
"""A fake of the REST APIs of Flink's SQL gateway and job manager, both on one port."""

import http.server
import json
import re
import threading


class Gateway:
    """A job runs until end(), or until it is stopped or cancelled."""

    def __init__(self):
        self.statements = []
        self.settings = {}
        self.jobs = []  # id, name, state
        self.latest = {}  # the last checkpoint and savepoint, by job id
        self.error = ""
        self.failed_at = [5]  # the times at which that error has occurred, the newest first
        self.rows = 0
        self.version = "2.3.1"  # of the job manager
        self.results = {}
        self.refuses = None  # statements that contain this text fail
        self.loses = None  # the next statement with this text runs, but its response is dropped
        self.has_rival = False  # an earlier submission of the same job arrives just before each one
        self.is_planning = False  # the statement that starts a job does not end
        self.is_away = False
        self.finishes_before_stop = False  # a job reads its last row just as it is told to stop
        self.session = 1
        self.session_lock = threading.Lock()  # no session opens while a test holds it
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

            do_GET = do_POST = do_DELETE = do_PATCH = handle_any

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

    def end(self, state="FINISHED", only=None):
        self.jobs = [
            (job, name, state if old == "RUNNING" and only in (None, job) else old)
            for job, name, old in self.jobs
        ]

    def run(self, statement):
        if self.refuses and self.refuses in statement:
            return None
        self.statements.append(statement)
        if statement.startswith(("INSERT", "EXECUTE")):
            if self.is_planning:
                return "RUNNING"
            if self.has_rival:  # Flink refuses a second job with the same id
                self.jobs.append(
                    (
                        self.settings["$internal.pipeline.job-id"],
                        self.settings["pipeline.name"],
                        "RUNNING",
                    )
                )
                return None
            job = f"{len(self.jobs) + 1:032x}"
            self.jobs.append((job, self.settings["pipeline.name"], "RUNNING"))
            return {"resultType": "PAYLOAD", "jobID": job, "results": {"columns": [], "data": []}}
        return {
            "resultType": "PAYLOAD",
            "results": {"columns": [], "data": [{"kind": "INSERT", "fields": ["OK"]}]},
        }

    def answer_for_job(self, job, action):
        if action == "?mode=cancel":
            self.end("CANCELED", job)
        elif action == "/stop" and self.finishes_before_stop:
            self.end("FINISHED", job)
        elif action == "/stop" and (job, "RUNNING") in [one[::2] for one in self.jobs]:
            self.latest[job] = {
                "savepoint": {
                    "id": 99,
                    "checkpoint_type": "SYNC_SAVEPOINT",
                    "external_path": f"savepoint-{int(job, 16)}",
                }
            }
            self.end("FINISHED", job)
        errors = [
            {"stacktrace": self.error, "timestamp": at} for at in self.failed_at if self.error
        ]
        return {
            "": {"vertices": [{"name": "Source: a", "metrics": {"read-records": self.rows}}]},
            "/checkpoints": {"latest": self.latest.get(job)},
            f"/savepoints/{job}": {
                "status": {"id": "COMPLETED"},
                "operation": {"location": "savepoint"},
            },
            "/exceptions": {"exceptionHistory": {"entries": errors}},
            "/exceptions?maxExceptions=1": {"exceptionHistory": {"entries": errors[:1]}},
        }.get(action, {})

    def answer(self, method, path, body):
        session = f"/v1/sessions/session-{self.session}"
        if self.is_away:
            return 503, {"errors": ["Away."]}
        if path == "/config":
            return 200, {"refresh-interval": 0, "flink-version": self.version}
        if path == "/v1/info":
            return 200, {"version": "2.3.0"}
        if path == "/jobs/overview":
            return 200, {"jobs": [dict(zip(("jid", "name", "state"), job)) for job in self.jobs]}
        if match := re.fullmatch("/jobs/([0-9a-f]+)(.*)", path):
            return 200, self.answer_for_job(*match.groups())
        if (method, path) == ("GET", session):
            return 200, {
                "properties": {
                    "rest.port": str(self.server.server_address[1]),
                    "execution.checkpointing.dir": "file:///state",
                }
            }
        if (method, path) == ("POST", "/v1/sessions"):
            with self.session_lock:
                self.settings = body["properties"] or self.settings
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
            if result == "RUNNING":
                return 200, {"status": result}
            if match[2] == "status":
                return 200, {"status": "FINISHED" if result else "ERROR"}
            return (
                (200, result)
                if result
                else (
                    500,
                    {
                        "errors": [
                            "Internal server error.",
                            "<Exception on server side:\norg.apache.Some: x\n\tat "
                            "a.b(C.java:1)\nCaused by: org.apache.flink.Bad: no such "
                            "function\n\tat d>",
                        ]
                    },
                )
            )
        return 404, {"errors": ["Not found."]}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()
