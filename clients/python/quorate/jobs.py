# SPDX-License-Identifier: Apache-2.0
"""SubmittedJob: a handle for a named stream job in a cluster."""
from __future__ import annotations

import json
import time
import urllib.parse
from typing import TYPE_CHECKING, Any, Dict, Optional, TypedDict

from .connected import Connected
from .errors import TimedOut
from .keys import Options, json_of
from .nodes import Nodes
from .types import deadline_of, duration

if TYPE_CHECKING:
    from typing_extensions import Unpack

_POLL = 0.2


class JobFailed(Exception):
    """A job has failed. The message is its error, including the traceback of a Python function."""


class InitialState(TypedDict, total=False):
    """The options of SubmittedJob.submit() that choose the state with which a job starts."""
    state_of: Optional[str]
    savepoint: Optional[int]


class SubmittedJob(Connected):
    def __init__(self, name: str, nodes: Nodes = None, *, pool: str = "default",
                 **options: Unpack[Options]) -> None:
        super().__init__(nodes, options)
        self.name, self._pool = name, pool
        self._path = "/v1/jobs/" + urllib.parse.quote(name, safe="")

    def submit(self, script: str, *, parallel: int = 1, interval: Optional[float] = None,
               runner: Optional[str] = None, **state: Unpack[InitialState]) -> None:
        """Starts the job with an SQL script. Errors in the script appear in the status. `interval`
        is the number of seconds between checkpoints. The job starts from the newest checkpoint or
        the given `savepoint` of the job `state_of`, if that is set. With runner="flink=URL", it
        runs in Apache Flink."""
        state_of, savepoint = state.pop("state_of", None), state.pop("savepoint", None)
        if state:
            raise TypeError(f"submit() has no option {', '.join(state)}")
        body = {"script": script, "parallel": parallel, "from": state_of, "savepoint": savepoint,
                "interval": None if interval is None else duration(interval), "runner": runner}
        self._post("submit", {name: value for name, value in body.items() if value is not None})

    def status(self) -> Dict[str, Any]:
        """Returns the status of the job, including "state" and "error"."""
        return self._transport.ask(
            self._keys.read("GET", self._path, json_of, query={"pool": self._pool}))

    def wait(self, timeout: Optional[float] = None) -> Dict[str, Any]:
        """Waits until the job has finished or was cancelled, and returns its status. Raises
        JobFailed if it fails."""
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
        """Saves the current state, and returns a number for submit(savepoint=)."""
        return int(self._post("savepoint", {})["savepoint"])

    def drop_savepoint(self, savepoint: int) -> None:
        self._post("savepoint", {"drop": savepoint})

    def drop(self) -> None:
        """Removes the job and its state. Raises PreconditionFailed if it has not ended."""
        self._transport.ask(self._keys.write("DELETE", self._path, json_of, {"pool": self._pool}))

    def _post(self, verb: str, body: Dict[str, Any]) -> Any:
        text = json.dumps({**body, "pool": self._pool}).encode()
        return self._transport.ask(
            self._keys.write("POST", f"{self._path}/{verb}", json_of, None, text))
