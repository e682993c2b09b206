# SPDX-License-Identifier: Apache-2.0
"""An item is a file that is written and then renamed. WebDAV, unlike a mount, needs no root."""

import os
import sys

import jobs
import stores

JUICEFS = [sys.argv[1], "--no-agent"]


def store(name):
    assert stores.request("PUT", f"/{name}.new", name * 100).status == 201
    assert stores.request("MOVE", f"/{name}.new", Destination=f"/{name}").status == 201


def is_intact(name, _):
    return (
        stores.request("GET", f"/{name}").text == name * 100
        and stores.request("GET", f"/{name}.new").status == 404
    )


if stores.IS_CHECK:
    stores.run(*JUICEFS, "fsck", jobs.URL)
else:
    stores.run(*JUICEFS, "format", "--bucket", os.path.abspath("blocks"), jobs.URL, "files")
stores.serve(
    *JUICEFS,
    "webdav",
    "--no-usage-report",
    "--cache-dir",
    "memory",
    jobs.URL,
    f"{jobs.HOST}:{stores.PORT}",
)
stores.main(store, is_intact)
