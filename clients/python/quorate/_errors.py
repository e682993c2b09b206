# SPDX-License-Identifier: Apache-2.0
"""One exception class for each error code of the server."""

from typing import Any


class Error(Exception):
    """The cluster rejected a call, or could not be reached. Some errors have a more specific
    `reason`, such as "keyspace_dropped"; every node lists the reasons at /docs."""

    code = "internal"

    def __init__(
        self, message: str, details: dict[str, Any] | None = None, *, reason: str | None = None
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.details = details or {}


class NotFound(Error):
    code = "not_found"


class AlreadyExists(Error):
    code = "already_exists"


class PreconditionFailed(Error):
    code = "precondition_failed"


class InvalidArgument(Error):
    code = "invalid_argument"


class TooLarge(Error):
    code = "too_large"


class ResourceExhausted(Error):
    """A queue is full, or the cluster is overloaded. A later retry may succeed."""

    code = "resource_exhausted"


class QuotaExceeded(Error):
    """A quota or a capacity is used up; nothing was done."""

    code = "quota_exceeded"


class Unavailable(Error):
    """No node responded, or there was no leader, until the timeout. The call had no effect."""

    code = "unavailable"


class TimedOut(Error):
    """The cluster works, but the event that the call has waited for did not happen in time."""

    code = "timeout"


class LockBusy(TimedOut):
    """Another owner has held the lock for as long as the call could wait."""


class UnknownOutcome(Error):
    """The response did not arrive: the write may have been done."""

    code = "unknown_outcome"


class Deadlock(Error):
    """Waiting would have deadlocked; the message describes the cycle. Nothing was locked."""

    code = "deadlock"


class LeaseLost(Error):
    """The lock, or the message of a queue, is no longer yours."""

    code = "lease_lost"


class Unauthenticated(Error):
    code = "unauthenticated"


class PermissionDenied(Error):
    code = "permission_denied"


class Corrupted(Error):
    code = "corrupted"


class TaskFailed(Error):
    """A task has no value. `verdict` says why, for example failed, timed_out or not_run."""

    code = "task_failed"

    def __init__(self, message: str, verdict: str = "failed") -> None:
        super().__init__(message)
        self.verdict = verdict


class JobFailed(Error):
    """A stream job has failed. The message is its error, including the traceback of a Python
    function."""

    code = "job_failed"


_BY_CODE: dict[str, type[Error]] = {
    each.code: each
    for each in (
        NotFound,
        AlreadyExists,
        PreconditionFailed,
        InvalidArgument,
        TooLarge,
        ResourceExhausted,
        QuotaExceeded,
        Unavailable,
        UnknownOutcome,
        Deadlock,
        LeaseLost,
        Unauthenticated,
        PermissionDenied,
        Corrupted,
    )
}


def error_of(code: str, message: str, details: dict[str, Any] | None = None) -> Error:
    """A node that reports a timeout could not serve the call, so that is an outage."""
    error = (Unavailable if code == "timeout" else _BY_CODE.get(code, Error))(message, details)
    error.code = code
    return error
