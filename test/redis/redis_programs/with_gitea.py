# SPDX-License-Identifier: Apache-2.0
"""Gitea keeps its sessions, cache, queues and locks in Redis. An item is a login."""

import base64
import json
import os
import pathlib
import sys

import jobs
import stores

GITEA = [sys.argv[1], "--work-path", os.getcwd(), "--config", os.path.abspath("app.ini")]
pathlib.Path("app.ini").write_text(f"""
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_ADDR = {jobs.HOST}
HTTP_PORT = {stores.PORT}
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2$10$50
[cron.update_checker]
ENABLED = false
[log]
LEVEL = warn
[session]
PROVIDER = redis
PROVIDER_CONFIG = {jobs.URL}
[cache]
ADAPTER = redis
HOST = {jobs.URL}
[queue]
TYPE = redis
CONN_STR = {jobs.URL}
[global_lock]
SERVICE_TYPE = redis
SERVICE_CONN_STR = {jobs.URL}
""")


def api(method, path, **fields):
    response = stores.request(
        method,
        f"/api/v1{path}",
        json.dumps(fields),
        Authorization="Basic " + base64.b64encode(b"ada:lovelace").decode(),
        Content_Type="application/json",
    )
    assert response.status < 300, response.text
    return json.loads(response.text)


def is_logged_in(_, cookie):
    return stores.request("GET", "/notifications/new", Cookie=cookie).status == 200


def log_in(name):
    cookie = stores.request(
        "POST",
        "/user/login",
        "user_name=ada&password=lovelace",
        Content_Type="application/x-www-form-urlencoded",
    ).cookie
    assert is_logged_in(name, cookie)
    return cookie


if not stores.IS_CHECK:
    stores.run(*GITEA, "migrate")
    stores.run(
        *GITEA,
        "admin",
        "user",
        "create",
        "--username",
        "ada",
        "--password",
        "lovelace",
        "--email",
        "ada@example.com",
        "--must-change-password=false",
    )
stores.serve(*GITEA, "web")
stores.main(log_in, is_logged_in)
assert not is_logged_in("", "i_like_gitea=0123456789abcdef")
# A new issue reaches the search index through a queue, and renaming a repository takes a lock.
api("POST", "/user/repos", name="notes")
api("POST", "/repos/ada/notes/issues", title="engine")
jobs.until(lambda: api("GET", "/repos/ada/notes/issues?q=engine"))
api("PATCH", "/repos/ada/notes", name="renamed")
