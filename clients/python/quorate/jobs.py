# SPDX-License-Identifier: Apache-2.0
"""SubmittedJob: a stream job of a cluster, by its name."""
from __future__ import annotations

import json
import time
import urllib.parse
from typing import TYPE_CHECKING, Any, Dict, Optional

from .connected import Connected
from .errors import TimedOut
from .keys import Options, json_of
from .nodes import Nodes
from .types import deadline_of

if TYPE_CHECKING:
    from typing_extensions import Unpack

_POLL = 0.2


class JobFailed(Exception):
    """Its text is the error of the job, with the traceback if a function has raised one."""


class SubmittedJob(Connected):
    def __init__(self, name: str, nodes: Nodes = "127.0.0.1:8001", *, pool: str = "default",
                 **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self.name, self._pool = name, pool
        self._path = "/v1/jobs/" + urllib.parse.quote(name, safe="")

    def submit(self, script: str, *, parallel: int = 1, state_of: Optional[str] = None,
               savepoint: Optional[int] = None) -> None:
        """Starts the job with a script of SQL. A mistake in it shows in the status. It begins with
        the state of the job `state_of`: the newest one, or that of a `savepoint`."""
        body = {"script": script, "parallel": parallel, "from": state_of, "savepoint": savepoint}
        self._post("submit", {name: value for name, value in body.items() if value is not None})

    def status(self) -> Dict[str, Any]:
        """All that the cluster knows of the job, for example "state" and "error"."""
        return self._transport.ask(
            self._keys.read("GET", self._path, json_of, query={"pool": self._pool}))

    def wait(self, timeout: Optional[float] = None) -> Dict[str, Any]:
        """The status when the job has finished or was cancelled; JobFailed if it has failed."""
        deadline = deadline_of(timeout)
        while (status := self.status())["state"] not in ("finished", "cancelled"):
            if status["state"] == "failed":
                raise JobFailed(status["error"])
            if deadline is not None and time.monotonic() >= deadline:
                raise TimedOut("the job has not ended")
            time.sleep(_POLL)
        return status

    def cancel(self) -> None:
        self._post("cancel", {})

    def rescale(self, parallel: int) -> None:
        """Changes how many threads read the sources. The job keeps its state."""
        self._post("rescale", {"parallel": parallel})

    def savepoint(self) -> int:
        """Keeps the state as it is now, and returns a number for submit(savepoint=)."""
        return int(self._post("savepoint", {})["savepoint"])

    def drop_savepoint(self, savepoint: int) -> None:
        self._post("savepoint", {"drop": savepoint})

    def drop(self) -> None:
        """Forgets the job with its state; PreconditionFailed if it has not ended."""
        self._transport.ask(self._keys.write("DELETE", self._path, json_of, {"pool": self._pool}))

    def _post(self, verb: str, body: Dict[str, Any]) -> Any:
        text = json.dumps({**body, "pool": self._pool}).encode()
        return self._transport.ask(
            self._keys.write("POST", f"{self._path}/{verb}", json_of, None, text))
