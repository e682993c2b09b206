# SPDX-License-Identifier: Apache-2.0
"""Owners of locks: their leases, and the protocol for acquiring and releasing.

All coroutines run in the lease thread, so they need no mutex. Other threads only read the state of
an Owner or a Grant, and set single attributes such as `is_closed` and `is_released`.
"""

import asyncio
import contextlib
import copy
import dataclasses
import logging
import math
import os
import socket
import threading
import time
import uuid
import weakref
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

from ._async_transport import Transport
from ._calls import Settings, is_forgotten
from ._errors import (
    AlreadyExists,
    Deadlock,
    Error,
    LeaseLost,
    LockBusy,
    NotFound,
    PermissionDenied,
    PreconditionFailed,
    QuotaExceeded,
    ResourceExhausted,
    Unauthenticated,
    Unavailable,
    UnknownOutcome,
)
from ._lease_thread import spawn
from ._lock_calls import AcquireAttempt, LockDomain, LockRequest, lock_path, now
from ._types import (
    Duration,
    Text,
    get_bytes,
    milliseconds,
    positive_seconds,
    put_bytes,
    segment,
    to_bytes,
)

# The holds of an owner by lock name, in the format of the API.
type Holds = dict[bytes, dict[str, Any]]
# A release, or the cleanup of a request whose outcome is unknown. It is repeated until it no longer
# raises a transient error, so it must reuse its idempotency keys.
type PendingRelease = Callable[[Transport], Awaitable[object]]

# After these errors, the lock may still be held.
_TRANSIENT = (Unavailable, UnknownOutcome, ResourceExhausted, Unauthenticated, PermissionDenied)
# After these errors, an acquire may still be waiting or may have been granted.
_UNDECIDED = (Unavailable, UnknownOutcome, LeaseLost, asyncio.CancelledError)
# Only this message tells the end of a wait from the timeouts of an overloaded or leaderless node.
_WAIT_TIMED_OUT = "the lock did not become free in time"
# Seconds that a request may take in addition to its wait for the lock.
_RESPONSE_TIME = 10.0
# An OwnerPool keeps an unused owner for this many seconds. Opening one costs a write.
_IDLE_TIME = 2.0
# Each waiting request needs a descriptor, and a process without descriptors cannot renew leases. So
# an OwnerPool limits its waiting requests, in total and for each lock.
_WAITS_MAX = 128
_WAITS_PER_LOCK_MAX = 8
# Seconds between the attempts of a caller that _WAITS_MAX keeps from waiting in the cluster.
_POLL_INTERVAL = 0.5

_log = logging.getLogger("quorate")


class Transports:
    """The connections of one or more owners. Renewals have their own, so that no other call delays
    them. Their timeouts leave time to try another node before the lease expires."""

    def __init__(self, settings: Settings, lease: Duration) -> None:
        self.lease, self.timeout = positive_seconds(lease, "the lease"), settings.timeout
        urgent = copy.copy(settings)
        urgent.timeout = min(self.lease / 3, settings.timeout)
        urgent.attempt_timeout = min(self.lease / 6, settings.attempt_timeout)
        self.calls, self.renewals = Transport(settings), Transport(urgent)

    def close(self) -> None:
        self.calls.close()
        self.renewals.close()


class Grant:
    """The locks that one acquire has obtained."""

    def __init__(
        self, owner: Owner, caller: object, request: LockRequest, tokens: dict[bytes, int]
    ) -> None:
        self.owner, self.caller, self.request, self.tokens = owner, caller, request, tokens
        self.is_released = False
        self.is_release_requested = False  # by the application
        self.release_errors: list[Error] = []
        self.guard: Callable[[], object] = lambda: None  # a weak reference
        # This returns True if the application has no way to release the locks except the guard.
        self.needs_guard: Callable[[], bool] = lambda: False
        self.broken: frozenset[bytes] = frozenset()  # as a renewal has revealed
        self.superseded: frozenset[bytes] = frozenset()  # a later grant has a larger token

    def loss(self) -> LeaseLost | None:
        """Returns the reason why another owner may hold one of the locks, if there is one."""
        if self.is_released:
            return LeaseLost(f"{self.owner.name} has released the lock")
        if self.broken or self.superseded:
            return LeaseLost(f"the lock was taken from {self.owner.name}")
        return self.owner.loss()

    def mark_broken(self, held: Holds, upgrading: bytes | None) -> bool:
        """Compares with the owner's holds in the cluster, and returns True if it finds a newly
        broken lock. A larger token belongs to a later hold."""
        before = self.broken
        self.broken |= {
            name
            for name, token in self.tokens.items()
            if name not in held or (held[name]["token"] > token and name != upgrading)
        }
        return self.broken != before


class Owner:
    """An owner in the cluster, which lives as long as the lease thread renews it."""

    def __init__(self, transports: Transports, domain: LockDomain, name: str | None) -> None:
        self._transports, self.domain, self._is_named = transports, domain, name is not None
        self.name = (
            f"{socket.gethostname()}:{os.getpid()}:{uuid.uuid4().hex[:8]}" if name is None else name
        )
        self._path = "/v1/lock-owners/" + segment(self.name, "the owner")
        self.on_lost: Callable[[], object] | None = None
        self.on_change: Callable[[Owner], object] = lambda _: None  # it may have become idle
        self.session: Callable[[], object] | None = None  # a weak reference; None in a pool
        self.is_closed = False
        self._process, self._valid_until, self._has_joined = os.getpid(), 0.0, False
        self._grants: set[Grant] = set()
        self._counts: Counter[bytes] = Counter()  # by name, as acquired through this object
        self._pending: deque[PendingRelease] = deque()
        self._flushing, self._acquiring = asyncio.Lock(), asyncio.Lock()
        self._waiters: dict[asyncio.Task[Any], object] = {}  # the caller of each acquire
        self._upgrading: bytes | None = None
        self._renewer: asyncio.Task[None] | None = None
        self._flusher: asyncio.Task[None] | None = None
        self._closer: asyncio.Task[None] | None = None

    # ---- the lease ------------------------------------------------------------------------------

    @property
    def is_inherited(self) -> bool:
        """True in a forked child. The locks belong to the parent, which keeps renewing them."""
        return os.getpid() != self._process

    @property
    def has_grants(self) -> bool:
        return bool(self._grants)

    @property
    def is_idle(self) -> bool:
        return not (self._grants or self._pending or self._waiters)

    def loss(self) -> LeaseLost | None:
        if self.is_inherited:
            return LeaseLost(f"{self.name} belongs to the parent process")
        if self._has_expired():
            return LeaseLost(f"the lease of {self.name} has expired")
        if self.is_closed:
            return LeaseLost(f"{self.name} was closed")
        return None

    def _has_expired(self) -> bool:
        return now() >= self._valid_until

    async def open(self, join: bool = False) -> Owner:
        """A named owner is looked up first, because opening it again would change its lease."""
        lease_ms, send = milliseconds(self._transports.lease), self._transports.calls.send
        name_in_use = AlreadyExists(
            f"another session uses the name {self.name!r}, or used it and its "
            "lease has not expired; set the option 'join' to share the name"
        )
        if self._is_named:
            with contextlib.suppress(NotFound):
                lease_ms = max(lease_ms, (await send(self.domain.read(self._path)))["lease_ms"])
                if not join:
                    raise name_in_use
        # The lease counts from before the request, so a slow start is repeated.
        is_first = True
        while self._has_expired() and not self.is_closed:
            sent_at = now()
            opened = await send(self.domain.write("PUT", self._path, {"lease": f"{lease_ms}ms"}))
            if is_first and self._is_named and not opened["opened"]:
                if not join:
                    raise name_in_use
                self._has_joined = True
            if not is_first and now() >= sent_at + self._transports.lease:
                raise Unavailable("the cluster takes longer to respond than the lease lasts")
            self._valid_until, is_first = sent_at + self._transports.lease, False
        self._renewer = spawn(self._keep_renewing())
        return self

    async def close(self) -> None:
        """Releases all locks. If no node responds, they become free when the lease expires."""
        self.is_closed = True
        self._closer = self._closer or spawn(self._close())
        await self._closer

    async def _close(self) -> None:
        if self._renewer is not None:
            self._renewer.cancel()
        if self._has_joined:
            for grant in list(self._grants):
                self._queue_release(grant)
            await self._flush(self._transports.calls)
        elif not (self._is_named and self._has_expired()):  # another session may have the name
            with contextlib.suppress(Error):
                await self._transports.calls.send(self.domain.write("DELETE", self._path))
        self.on_change(self)

    async def _keep_renewing(self) -> None:
        """An expired lease stays expired. A later response may refer to another owner with the
        same name."""
        lease, broken_seen = self._transports.lease, 0
        while not self.is_closed:
            await asyncio.sleep(max(self._valid_until - now() - lease * 2 / 3, self._retry_pause()))
            if self._has_expired():
                break
            self._release_abandoned()
            sent_at = now()
            try:
                renewed = await self._transports.renewals.send(
                    self.domain.write("POST", self._path + "/renew")
                )
            except LeaseLost:
                break
            except Error:
                continue
            if self._has_expired():
                break
            self._valid_until = sent_at + lease
            # An upgrade whose response was lost looks like a break until its outcome is known.
            if renewed.get("broken", 0) != broken_seen and not self._pending:
                with contextlib.suppress(Error):  # the next renewal triggers the check again
                    await self._find_broken_locks()
                    broken_seen = renewed["broken"]
        if not self.is_closed:
            self._valid_until = 0.0
            self._report_loss()
            self.on_change(self)

    def _release_abandoned(self) -> None:
        """Releases the locks that the application can no longer release, and completes the releases
        that a signal has interrupted."""
        for grant in list(self._grants):
            if grant.is_released:
                self.release_in_background(grant)
            elif grant.guard() is None and grant.needs_guard():
                _log.warning("releasing the abandoned locks %r", grant.request.names)
                self.release_in_background(grant)
        is_dropped = self.session is not None and self.session() is None
        if is_dropped and all(grant.guard() is None for grant in self._grants):
            _log.warning("closing the abandoned LockSession %s", self.name)
            spawn(self.close()).add_done_callback(lambda _: self._transports.close())

    def _retry_pause(self) -> float:
        return min(self._transports.lease / 20, 1.0)

    async def _find_broken_locks(self) -> None:
        grants = set(self._grants)  # taken first, because the response may not cover later ones
        held, _ = await self._read_holds(self._transports.renewals)
        if [grant for grant in grants & self._grants if grant.mark_broken(held, self._upgrading)]:
            self._report_loss()

    def _report_loss(self) -> None:
        """The callback gets its own thread, so that it may block and may release locks."""
        if self.on_lost is not None:
            threading.Thread(target=self.on_lost, daemon=True, name="quorate-on-lost").start()

    async def _read_holds(self, transport: Transport) -> tuple[Holds, int]:
        """Returns the owner's holds, and the ticket of its wait or 0. The wait is taken from the
        first page, because a lock that is granted while the pages are read may be missing from
        them."""
        held: Holds = {}
        page = await transport.send(self.domain.read(self._path))
        ticket = int(page["wait"]["ticket"]) if page["wait"]["state"] == "waiting" else 0
        while page["held"]:
            held.update({get_bytes(lock, "name") or b"": lock for lock in page["held"]})
            page = await transport.send(self.domain.read(self._path, {"after": max(held)}))
        return held, ticket

    # ---- acquiring ------------------------------------------------------------------------------

    async def acquire(self, caller: object, request: LockRequest) -> Grant:
        keys = [to_bytes(name) for name in request.names]
        async with self._exclusively(caller, keys):
            token = await self._request(request)
            self._counts.update(dict.fromkeys(keys, request.count))
            grant = Grant(self, caller, request, dict.fromkeys(keys, token))
            others = [other for other in self._grants if other.tokens.keys() & grant.tokens.keys()]
            self._grants.add(grant)
            try:
                await self._reconcile_tokens(grant, others)
                if loss := self.loss():
                    raise loss
            except BaseException:
                self.release_in_background(grant)
                raise
            return grant

    async def upgrade(self, caller: object, request: LockRequest) -> int:
        key = to_bytes(request.names[0])
        async with self._exclusively(caller, [key]):
            self._upgrading = key
            try:
                token = await self._request(request)
            finally:
                self._upgrading = None
            self._set_token(key, token)
            return token

    async def downgrade(self, caller: object, name: Text) -> int:
        call = self.domain.write(
            "POST", lock_path(name, "/downgrade"), put_bytes({}, "owner", self.name)
        )
        async with self._exclusively(caller, [to_bytes(name)]):
            return int((await self._transports.calls.send(call))["token"])

    @contextlib.asynccontextmanager
    async def _exclusively(self, caller: object, keys: list[bytes]) -> AsyncIterator[None]:
        """Raises RuntimeError if another caller holds one of the locks, or is waiting for any lock.
        The cluster sees both as one owner, so it would not block this caller."""
        callers = [other for task, other in self._waiters.items() if not task.cancelling()]
        callers += [grant.caller for grant in self._grants if grant.tokens.keys() & set(keys)]
        if any(other is not caller for other in callers):
            raise RuntimeError(
                "another thread or task locks with this LockSession: each needs its own "
                "session, or use Client.lock()"
            )
        task = asyncio.current_task()
        assert task is not None
        self._waiters[task] = caller
        try:
            async with self._acquiring:
                yield
        finally:
            del self._waiters[task]
            self.on_change(self)

    async def _reconcile_tokens(self, grant: Grant, others: list[Grant]) -> None:
        """For several locks, the cluster returns only the largest token. A lock that was already
        held keeps its smaller token, and writes must use that, or they would fence off the outer
        critical section. So a larger token proves that an earlier grant has lost the lock."""
        if len(grant.tokens) > 1 and (others or self._has_joined):
            try:
                held, _ = await self._read_holds(self._transports.calls)
            except Error:
                return  # the largest token is valid for all of them
            grant.tokens |= {key: held[key]["token"] for key in grant.tokens if key in held}
        for other in others:
            other.superseded |= {
                key for key, token in grant.tokens.items() if other.tokens.get(key, token) < token
            }

    def _set_token(self, key: bytes, token: int) -> None:
        for grant in self._grants:
            if key in grant.tokens and key not in grant.broken | grant.superseded:
                grant.tokens[key] = token

    async def _request(self, request: LockRequest) -> int:
        """Returns the token. If the outcome is unknown, it is resolved in the background: the wait
        is cancelled, or the locks are released."""
        attempt = _Acquisition(self.domain, self.name, request, self._counts)
        try:
            return await self._send_until_decided(attempt, time.monotonic() + request.wait)
        except (Error, asyncio.CancelledError) as error:
            # The refusal of a retry, for example by a rate limit, says nothing about the original.
            is_decided = not attempt.was_retried or isinstance(error, (LockBusy, Deadlock))
            if is_decided and not isinstance(error, _UNDECIDED):
                raise
            if isinstance(error, LeaseLost) and self.loss() is None:
                self._valid_until = 0.0  # the cluster has ended the owner
            if attempt.may_have_executed:
                self._pending.append(lambda transport: self._undo(attempt, transport))
            self._flush_in_background()
            raise

    async def _send_until_decided(self, attempt: _Acquisition, deadline: float) -> int:
        """After a lost response, the request is retried with the same key, so its wait continues.
        If the node has cancelled the wait because its connection broke, a new wait begins. If the
        cluster has forgotten the key, the outcome is derived from the owner's holds."""
        is_retry = is_key_forgotten = False
        while (loss := self.loss()) is None:
            try:
                if not await self._flush(self._transports.calls):
                    raise Unavailable("no node responds to the release of an earlier lock")
                if is_key_forgotten and (token := await self._resume(attempt, deadline)):
                    return token
                is_retry, is_key_forgotten = is_retry and not is_key_forgotten, False
                attempt.may_have_executed = True
                call, timeout = attempt.call(), attempt.wait + _RESPONSE_TIME
                return int((await self._transports.calls.send(call, timeout))["token"])
            except (PreconditionFailed, UnknownOutcome, Unavailable) as error:
                left = deadline - time.monotonic()
                has_timed_out = error.code == "timeout" and _WAIT_TIMED_OUT in str(error)
                if has_timed_out or (error.reason == "lock_not_free" and not attempt.wait):
                    if left < 1:
                        raise LockBusy(str(error), reason=error.reason) from None
                    attempt.restart(left)
                elif isinstance(error, PreconditionFailed):
                    if not is_retry:
                        raise
                    attempt.restart(max(left, 0))
                    is_retry = False
                elif left <= -self._transports.timeout:
                    raise
                else:
                    is_retry, is_key_forgotten = True, is_key_forgotten or is_forgotten(error)
                    attempt.was_retried = True
                    await asyncio.sleep(0.05)
        raise loss

    async def _resume(self, attempt: _Acquisition, deadline: float) -> int:
        """Returns the token if the locks were granted. Otherwise returns 0 and gives the attempt a
        new key. Sending it again then continues its wait, returns a grant that has happened since,
        or begins a new wait for the remaining time."""
        token, ticket = await self._derive_outcome(attempt, self._transports.calls)
        if token:
            return token
        if (left := deadline - time.monotonic()) > 0:
            attempt.restart(left, ticket)
            return 0
        if ticket:
            raise Unavailable("the wait has not ended yet")
        raise LockBusy(_WAIT_TIMED_OUT)

    async def _derive_outcome(self, attempt: _Acquisition, transport: Transport) -> tuple[int, int]:
        """Returns the token if the locks were granted, and the ticket if the owner still waits."""
        try:
            held, ticket = await self._read_holds(transport)
        except NotFound:
            return 0, 0
        return (0, ticket) if ticket else (attempt.token_in(held), 0)

    async def _undo(self, attempt: _Acquisition, transport: Transport) -> None:
        """An upgrade that was granted is kept (docs/decisions/locks.md)."""
        try:
            outcome = await transport.send(attempt.call(in_background=True))
            token, ticket = (outcome["token"], 0) if outcome["granted"] else (0, outcome["ticket"])
        except (UnknownOutcome, QuotaExceeded, PermissionDenied) as error:
            if isinstance(error, UnknownOutcome) and not is_forgotten(error):
                raise
            token, ticket = await self._derive_outcome(attempt, transport)
        if ticket:
            await transport.send(
                self.domain.write("POST", self._path + "/cancel", {"ticket": ticket})
            )
            wait = await transport.send(self.domain.read(self._path + "/wait"))
            token = (
                wait["token"] if (wait["state"], wait.get("ticket")) == ("granted", ticket) else 0
            )
        if token and attempt.request.is_upgrade:
            self._set_token(to_bytes(attempt.request.names[0]), token)
        elif token:
            self._pending += [
                self._release_of(name, attempt.request.count) for name in attempt.request.names
            ]

    # ---- releasing ------------------------------------------------------------------------------

    async def release(self, grant: Grant) -> bool:
        """Returns False if the cluster reports that the owner no longer held one of the locks. If
        no node responds, the release is completed in the background."""
        self._queue_release(grant)
        if self._may_hold_locks() and not await self._flush(self._transports.calls):
            self._flush_in_background()
        self.on_change(self)
        return not grant.release_errors

    def release_in_background(self, grant: Grant) -> None:
        self._queue_release(grant)
        self._flush_in_background()

    def _may_hold_locks(self) -> bool:
        """The locks of a closed or expired owner need no release, unless another session keeps the
        owner alive."""
        return self._has_joined or self.loss() is None

    def _queue_release(self, grant: Grant) -> None:
        grant.is_released = True
        if grant in self._grants:
            self._grants.remove(grant)
            self._counts -= Counter(dict.fromkeys(grant.tokens, grant.request.count))
            # A lost lock is not released, because a later grant of this owner may hold it again.
            for key in grant.tokens.keys() - grant.broken - grant.superseded:
                self._pending.append(
                    self._release_of(key, grant.request.count, grant.release_errors)
                )

    def _release_of(
        self, name: Text, count: int, errors: list[Error] | None = None
    ) -> PendingRelease:
        """REQUIRES: `_counts` already reflects the release."""
        key, body = to_bytes(name), put_bytes({"count": count}, "owner", self.name)
        call = self.domain.write("POST", lock_path(name, "/release"), body)
        created_at, kept = now(), self._counts[key]

        async def release(transport: Transport) -> None:
            call.age = now() - created_at
            try:
                await transport.send(call)
            except (NotFound, LeaseLost) as error:
                if errors is not None:
                    errors.append(error)
            except UnknownOutcome as error:
                if not is_forgotten(error):
                    raise
                # The holds must show whether the release was applied. For a joined owner they
                # cannot, because they include those of the other session.
                held, _ = await self._read_holds(transport)
                if not self._has_joined and key in held and held[key]["count"] > kept:
                    self._pending.append(self._release_of(name, count))

        return release

    async def _flush(self, transport: Transport) -> bool:
        """Sends the pending releases, and returns True if none is left. Each acquire does this
        first, because a later release could free the lock that it obtains."""
        async with self._flushing:
            while self._pending:
                try:
                    await self._pending[0](transport)
                except _TRANSIENT:
                    return False
                except Error:
                    pass  # the cluster has refused it, so there is nothing to release
                self._pending.popleft()
        return True

    def _flush_in_background(self) -> None:
        async def keep_flushing() -> None:
            while self._may_hold_locks() and not await self._flush(self._transports.renewals):
                if self.loss() is not None:
                    break
                await asyncio.sleep(self._retry_pause())
            self.on_change(self)

        if self._flusher is None or self._flusher.done():
            self._flusher = spawn(keep_flushing())


class _Acquisition(AcquireAttempt):
    """Adds what is needed to derive the outcome from the owner's holds."""

    def __init__(
        self, domain: LockDomain, owner: str, request: LockRequest, counts: Counter[bytes]
    ) -> None:
        super().__init__(domain, owner, request)
        self.request, self.may_have_executed, self.was_retried = request, False, False
        self._counts_before = {key: counts[key] for key in map(to_bytes, request.names)}

    def token_in(self, held: Holds) -> int:
        """Returns the token if the holds show that the request was granted, and otherwise 0. Locks
        are reentrant, so holding one is no proof."""
        for key, before in self._counts_before.items():
            hold = held.get(key, {"mode": None, "count": 0})
            if hold["mode"] != "exclusive" if self.request.is_upgrade else hold["count"] <= before:
                return 0
        return max(int(held[key]["token"]) for key in self._counts_before)


class OwnerPool:
    """Gives each caller its own owner for as long as it holds or requests locks. So the cluster
    excludes the callers from each other, lets each re-enter its locks, and detects deadlocks."""

    def __init__(self, settings: Settings, lease: Duration) -> None:
        self._settings, self._lease = settings, lease
        self._close_count = 0
        self._reset()

    def _reset(self) -> None:
        self._process, self._transports = os.getpid(), Transports(self._settings, self._lease)
        self._owners: set[Owner] = set()
        self._by_caller: dict[object, Owner] = {}
        self._callers: dict[Owner, object] = {}
        self._idle: dict[Owner, asyncio.TimerHandle] = {}
        self._waits = asyncio.Semaphore(_WAITS_MAX)
        self._waits_by_lock = weakref.WeakValueDictionary[str, asyncio.Semaphore]()

    async def acquire(self, caller: object, request: LockRequest) -> Grant:
        if self._process != os.getpid():
            self._reset()
        owner = self._by_caller.get(caller)
        if owner is not None and owner.has_grants and owner.loss() is None:
            # This may be a re-entry or complete a deadlock, so it must not wait behind others here.
            return await owner.acquire(caller, request)
        deadline, close_count = time.monotonic() + request.wait, self._close_count
        async with self._turn(request):
            while True:
                left = max(deadline - time.monotonic(), 0)
                if left and not self._waits.locked():
                    async with self._waits:
                        return await self._acquire_first(caller, request, left, close_count)
                try:
                    return await self._acquire_first(caller, request, 0, close_count)
                except LockBusy:
                    if not left:
                        raise
                await asyncio.sleep(min(left, _POLL_INTERVAL))

    @contextlib.asynccontextmanager
    async def _turn(self, request: LockRequest) -> AsyncIterator[None]:
        """Queues the callers of one lock. A caller whose wait runs out proceeds without a turn,
        because only the cluster can tell a busy lock from an outage."""
        turns = self._waits_by_lock.setdefault(request.path, asyncio.Semaphore(_WAITS_PER_LOCK_MAX))
        with contextlib.ExitStack() as stack:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if request.wait == math.inf else request.wait):
                    await turns.acquire()
                    stack.callback(turns.release)
            yield

    async def _acquire_first(
        self, caller: object, request: LockRequest, wait: float, close_count: int
    ) -> Grant:
        """Acquires for a caller that holds no lock, and therefore has no lease to lose."""
        if close_count != self._close_count:
            raise LeaseLost("the client was closed")
        owner = self._by_caller.get(caller)
        if owner is None or owner.loss() is not None:
            owner = await self._unused_owner()
            self._by_caller[caller], self._callers[owner] = owner, caller
        try:
            return await owner.acquire(caller, dataclasses.replace(request, wait=wait))
        except LeaseLost as error:
            if close_count != self._close_count:
                raise
            raise Unavailable(f"the wait for the lock was interrupted: {error}") from error

    def mark_closed(self) -> bool:
        """Makes all grants report their loss. Returns True if close() has something to do. Any
        thread may call it."""
        self._close_count += 1
        owners = [owner for owner in self._owners.copy() if not owner.is_inherited]
        for owner in owners:
            owner.is_closed = True
        return bool(owners)

    async def close(self) -> None:
        await asyncio.gather(*[owner.close() for owner in self._owners if owner.is_closed])

    async def _unused_owner(self) -> Owner:
        while self._idle:
            owner, timer = self._idle.popitem()
            timer.cancel()
            if owner.loss() is None:
                return owner
            self._retire(owner)
        owner = Owner(self._transports, LockDomain(0), None)
        owner.on_change = self._recycle
        self._owners.add(owner)
        try:
            return await owner.open()
        except BaseException:
            self._owners.discard(owner)  # it holds nothing, and expires
            raise

    def _recycle(self, owner: Owner) -> None:
        is_lost = owner.loss() is not None
        if not (is_lost or owner.is_idle) or owner not in self._owners:
            return
        caller = self._callers.pop(owner, None)
        if self._by_caller.get(caller) is owner:
            del self._by_caller[caller]
        if is_lost:
            self._retire(owner)
        elif owner not in self._idle:
            loop = asyncio.get_running_loop()
            self._idle[owner] = loop.call_later(_IDLE_TIME, self._retire, owner)

    def _retire(self, owner: Owner) -> None:
        if (timer := self._idle.pop(owner, None)) is not None:
            timer.cancel()
        spawn(owner.close()).add_done_callback(lambda _: self._forget(owner))

    def _forget(self, owner: Owner) -> None:
        self._owners.discard(owner)
        if not self._owners:  # even a client that is never closed then leaves no connections
            self._transports.close()
            self._transports = Transports(self._settings, self._lease)
