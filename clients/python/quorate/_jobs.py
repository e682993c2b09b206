# SPDX-License-Identifier: Apache-2.0
"""SubmittedJob: a handle for a named stream job in a cluster."""

import base64
import contextlib
import json
import time
import urllib.parse
from collections.abc import Sequence
from typing import Any, TypedDict, Unpack

from ._connected import Connected
from ._errors import Error, JobFailed, TimedOut
from ._info import JobStatus, decode
from ._keys import ClientOptions, json_of
from ._nodes import Nodes
from ._types import Duration, deadline_of, not_empty, positive, positive_duration, segment

_POLL = 0.2


class InitialState(TypedDict, total=False):
    """The options of SubmittedJob.submit() that choose the state with which a job starts."""

    state_of: str | None
    savepoint: int | None
    drop_state: Sequence[str]  # the steps and sources that may lose their state
    keep_state: Sequence[str]  # the steps whose key or fixed table was only rewritten


def listed_names(names: Sequence[str]) -> str:
    return names if isinstance(names, str) else ",".join(names)


class SubmittedJob(Connected):
    def __init__(
        self,
        name: str,
        nodes: Nodes = None,
        *,
        pool: str = "default",
        **options: Unpack[ClientOptions],
    ) -> None:
        super().__init__(nodes, options)
        self.name, self._pool = name, not_empty(pool, "pool").decode()
        self._keys = self._keys.of_object(pool)
        self._path = "/v1/jobs/" + segment(name, "the name of a job")

    def submit(
        self,
        script: str,
        *,
        parallel: int = 1,
        interval: Duration | None = None,
        runner: str | None = None,
        **state: Unpack[InitialState],
    ) -> None:
        """Starts the job with an SQL script. Errors in the script appear in the status. `interval`
        is the time between checkpoints. The job starts from the newest checkpoint or
        the given `savepoint` of the job `state_of`, if that is set. With runner="flink=URL", it
        runs in Apache Flink."""
        state_of, savepoint = state.pop("state_of", None), state.pop("savepoint", None)
        drop_state = listed_names(state.pop("drop_state", ())) or None
        keep_state = listed_names(state.pop("keep_state", ())) or None
        if state:
            raise TypeError(f"submit() has no option {', '.join(state)}")
        body = {
            "script": script,
            "parallel": positive(parallel, "parallel"),
            "from": None if state_of is None else not_empty(state_of, "state_of").decode(),
            "savepoint": None if savepoint is None else positive(savepoint, "savepoint"),
            "interval": None if interval is None else positive_duration(interval, "interval"),
            "runner": runner,
            "drop_state": drop_state,
            "keep_state": keep_state,
        }
        self._post("submit", {name: value for name, value in body.items() if value is not None})

    def status(self) -> JobStatus:
        call = self._keys.read("GET", self._path, json_of, query={"pool": self._pool})
        return decode(JobStatus, self._transport.send(call))

    def wait(self, timeout: Duration | None = None) -> JobStatus:
        """Waits until the job has finished or was cancelled, and returns its status. Raises
        JobFailed if it fails."""
        deadline = deadline_of(timeout)
        while (status := self.status()).state not in ("finished", "cancelled"):
            if status.state == "failed":
                raise JobFailed(status.error)
            if deadline is not None and time.monotonic() >= deadline:
                raise TimedOut("the job has not ended")
            time.sleep(_POLL)
        return status

    def cancel(self, timeout: Duration | None = 120, *, force: bool = False) -> None:
        """Ends the job. For a job in Flink, it waits until the savepoint is recorded, or raises
        TimedOut. `force` ends such a job at once, and is for a Flink that will not come back."""
        deadline = deadline_of(timeout)
        status = decode(JobStatus, self._post("cancel", {"force": True} if force else {}))
        while status.state == "stopping":
            if deadline is not None and time.monotonic() >= deadline:
                raise TimedOut("the job is still stopping: it waits for a worker or for Flink")
            time.sleep(_POLL)
            status = self.status()

    def rescale(self, parallel: int) -> None:
        """Changes how many threads read the sources. The job keeps its state."""
        self._post("rescale", {"parallel": positive(parallel, "parallel")})

    def savepoint(self) -> int:
        """Saves the current state, and returns a number for submit(savepoint=)."""
        return int(self._post("savepoint", {})["savepoint"])

    def delete_savepoint(self, savepoint: int) -> None:
        self._post("savepoint", {"drop": positive(savepoint, "savepoint")})

    def delete(self) -> None:
        """Deletes the job and its state. Raises PreconditionFailed if it has not ended."""
        self._transport.send(self._keys.write("DELETE", self._path, json_of, {"pool": self._pool}))

    def _facts(
        self,
        state_of: str | None,
        savepoint: int | None,
        drop_state: Sequence[str],
        keep_state: Sequence[str],
    ) -> list[tuple[str, bytes]]:
        """Returns what the engine needs to check a script. The worker checks what is missing."""

        def get(path: str, **query: Any) -> Any:
            return self._transport.send(self._keys.read("GET", path, json_of, query=query))

        facts = [("--drop-state", listed_names(drop_state).encode())]
        if keep_state:
            facts.append(("--keep-state", listed_names(keep_state).encode()))
        with contextlib.suppress(Error):
            if state_of is not None:
                saved = get(
                    f"/v1/jobs/{urllib.parse.quote(state_of, safe='')}/state",
                    pool=self._pool,
                    savepoint=savepoint or 0,
                )
                facts.append(
                    (
                        "--from",
                        base64.b64decode(saved.get("state_base64", ""))
                        or saved.get("state", "").encode(),
                    )
                )
            page: dict[str, Any] = {"after": ""}
            while "after" in page:
                page = get("/v1/keyspaces", after=page["after"])
                facts += [
                    ("--volatile", one["name"].encode())
                    for one in page["keyspaces"]
                    if one["volatile"]
                ]
        return facts

    def _post(self, verb: str, body: dict[str, Any]) -> Any:
        text = json.dumps({**body, "pool": self._pool}).encode()
        return self._transport.send(
            self._keys.write("POST", f"{self._path}/{verb}", json_of, None, text)
        )
