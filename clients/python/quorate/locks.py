# SPDX-License-Identifier: Apache-2.0
"""LockSession: an owner of locks, which lives as long as this process renews its lease."""

import json
import os
import socket
import threading
import time
import traceback
import uuid
from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict, cast
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from urllib.parse import urlencode

from .calls import Call, Connecting, Lost, Watchdog, Settings, is_forgotten
from .claims import Claim, Holds, now
from .debts import TRANSIENT, Debt, Debts
from .errors import (
    AlreadyExists,
    Error,
    LeaseLost,
    NotFound,
    PreconditionFailed,
    TimedOut,
    Unavailable,
    UnknownOutcome,
)
from .held import Held
from .keys import json_of, once_only
from .nodes import Nodes
from .transport import Transport
from .types import (
    Text,
    many,
    milliseconds,
    put_bytes,
    seconds,
    segment,
    take_bytes,
    to_bytes,
    whole,
)

if TYPE_CHECKING:
    from typing import Self, Unpack

# Seconds that a request may take in addition to its wait for the lock.
_SLACK = 10.0


class Caller(NamedTuple):
    """The thread or task that makes a call, and the event that interrupts its wait."""

    who: object
    stop: threading.Event | None = None


def _this_thread() -> Caller:
    return Caller(threading.get_ident())


class Owning(TypedDict, total=False):
    """The options for the owner of a session."""

    owner: str | None
    join: bool
    on_lost: Callable[[], object] | None
    domain: int


class SessionOptions(Connecting, Owning, total=False):
    """The connection options of a Client, plus the options for the owner."""


class States:
    """Tracks the locks that a watch has reported, to report only differences after a reconnect."""

    def __init__(self) -> None:
        self._told: dict[bytes, dict[str, Any]] = {}  # by name, the last event of each
        self._seen: set[bytes] = set()

    def begin(self) -> None:
        """Starts a new connection, on which the node first sends all locks in use."""
        self._seen = set()

    def take(self, event: dict[str, Any]) -> list[dict[str, Any]]:
        """Returns the events that the caller sees for an event from the node."""
        kind, name = event["type"], take_bytes(event, "name") or b""
        if kind == "ready":
            gone = [known for known in self._told if known not in self._seen]
            for known in gone:
                del self._told[known]
            return [*(put_bytes({"type": "free"}, "name", known) for known in gone), event]
        if kind == "free":
            self._told.pop(name, None)
        elif kind == "lock":
            self._seen.add(name)
            if self._told.get(name) == event:
                return []
            self._told[name] = event
        return [] if kind == "progress" else [event]


class LockSession:
    """An owner of locks, kept alive by a thread until it is closed. A context manager.

    `lease` is the number of seconds for which the owner keeps its locks after its last renewal, and
    thus how long others wait if this process dies. `on_lost` is called in the session's thread when
    a lock is lost: after each break, which the session notices within a third of the lease, and a
    last time when the lease expires by the local clock or according to the cluster. You can also
    poll `lost` on the session and on its locks.

    A session is for one thread, because an owner waits for one lock at a time and may re-enter its
    locks. Threads that must exclude each other need a session each. A thread that requests a lock
    held by another thread of the same session gets a RuntimeError.

    `owner` sets the name of the owner. If another session has that name, the call raises
    AlreadyExists, because the two would share their locks; a dead process keeps its name until its
    lease expires. With `join=True`, the session deliberately shares the name and the locks of the
    other one. When the owner ends, it ends for both.
    """

    def __init__(
        self, nodes: Nodes = None, *, lease: float = 10.0, **options: Unpack[SessionOptions]
    ) -> None:
        owner, self._on_lost = options.get("owner"), options.get("on_lost")
        self.owner = owner or f"{socket.gethostname()}:{os.getpid()}:{uuid.uuid4().hex[:8]}"
        self.lease, self.domain = seconds(lease), whole(options.get("domain", 0), "domain")
        connecting = cast(
            Connecting,
            {
                name: value
                for name, value in options.items()
                if name not in Owning.__optional_keys__
            },
        )
        self.settings = Settings(nodes, connecting)
        self._transport = Transport(self.settings)
        self._heart = Transport(
            Settings(
                nodes,
                {
                    **connecting,
                    "timeout": min(lease / 3, self.settings.timeout),
                    "try_timeout": min(lease / 6, self.settings.try_timeout),
                },
            )
        )
        self._process = os.getpid()
        self._lost, self._closing = threading.Event(), threading.Event()
        self._wake = threading.Event()  # wakes the thread for pending releases, or to exit
        self._good_until = 0.0
        self._taken: Counter[bytes] = Counter()  # hold counts by name, as acquired by this session
        self._held: set[Held] = set()  # all unreleased ones
        self._guard, self._debts = threading.Lock(), Debts()
        self.caller: Callable[[], Caller] = _this_thread
        self._waiter: object = None  # the thread or task that is acquiring
        self._calls = 0  # its number of calls in progress
        self._upgrading: bytes | None = None
        self._broken_seen = 0
        self._joined = self._open(owner is not None, options.get("join", False))
        self._thread = threading.Thread(target=self._keep, daemon=True, name="quorate-lease")
        self._thread.start()

    # ---- the session and its lease ---------------------------------------------------------------

    @property
    def lost(self) -> bool:
        """True once the lease may have expired, and with it all locks."""
        return self._lost.is_set() or self.is_inherited or now() >= self._good_until

    @property
    def is_inherited(self) -> bool:
        """True in a forked child. The locks belong to the parent, which keeps renewing them."""
        return os.getpid() != self._process

    def close(self) -> None:
        """Releases all locks. If no node is reachable, they become free when the lease expires."""
        if self._closing.is_set() or self.is_inherited:
            return
        self._closing.set()
        self._wake.set()
        self._thread.join()
        try:
            if self._joined:
                self._debts.pay(self._transport)
                for name, count in list(self._taken.items()):
                    self.release(name, count, quiet=True)
            else:
                self._call("DELETE", self._owner_path(""))
        except Error:
            pass
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _open(self, named: bool, join: bool) -> bool:
        """Opens the owner, and returns True if another session had already opened it. It is looked
        up first, because opening it again would change its lease."""
        lease_ms = milliseconds(self.lease)
        taken = AlreadyExists(
            f"another session uses the name {self.owner!r}, or used it and its "
            "lease has not expired; set the option 'join' to share the name"
        )
        if named:
            try:
                theirs = self._get(self._owner_path(""))["lease_ms"]
                if not join:
                    raise taken
                lease_ms = max(lease_ms, theirs)
            except NotFound:
                pass
        sent = now()
        opened = self._call("PUT", self._owner_path(""), {"lease": f"{lease_ms}ms"})["opened"]
        if named and not opened and not join:
            raise taken
        self._good_until = sent + self.lease
        return named and not opened

    def _keep(self) -> None:
        while True:
            self._wake.wait(self._pause())
            self._wake.clear()
            if self._closing.is_set():
                break
            sent, broken, is_heard = now(), self._broken_seen, False
            try:
                renewed = self._heart.ask(self._change("POST", self._owner_path("/renew")))
                renewed_until = sent + self.lease
                broken, is_heard = renewed.get("broken", 0), True
            except LeaseLost:
                break
            except Error:
                renewed_until = self._good_until
            # An expired lease stays expired: a later response may refer to an owner that this
            # session's own acquire has created again.
            if now() >= self._good_until:
                break
            self._good_until = max(self._good_until, renewed_until)
            # An upgrade whose response was lost looks like a break until its outcome is known.
            if (
                is_heard
                and self._debts.pay(self._heart, wait=False)
                and broken != self._broken_seen
                and self._look_for_broken(broken)
            ):
                self._tell_lost()
        self._heart.close()
        if not self._closing.is_set():
            self._lost.set()
            self._tell_lost()

    def _tell_lost(self) -> None:
        if self._on_lost is not None:
            try:
                self._on_lost()
            except BaseException:  # the thread must keep renewing the other locks
                traceback.print_exc()

    def _look_for_broken(self, broken: int) -> bool:
        """Returns True if a Held lock was broken. `broken` is the owner's total number of breaks.
        If no node responds, the next renewal triggers this check again."""
        with self._guard:
            asked = set(self._held)  # taken first: the response may not cover later grants
        try:
            held = self._tokens_of_all(self._heart)
        except Error:
            return False
        self._broken_seen = broken
        with self._guard:
            return any([one.learn_held(held, self._upgrading) for one in asked & self._held])

    def _tokens_of_all(self, transport: Transport) -> dict[bytes, int]:
        """Returns the tokens of all locks that the owner holds, by name."""
        return {name: lock["token"] for name, lock in self._look(transport)[0].items()}

    def _look(self, transport: Transport) -> tuple[Holds, int]:
        """Returns the owner's holds, and the ticket of its wait or 0. The wait is taken from the
        first page, because a lock that is granted while the pages are read may be missing from
        them."""
        held: Holds = {}
        ticket: int | None = None
        while True:
            path = self._owner_path("", {"after": max(held)} if held else {})
            owner = transport.ask(Call("GET", path, parse=json_of))
            if ticket is None:
                wait = owner["wait"]
                ticket = int(wait["ticket"]) if wait["state"] == "waiting" else 0
            if not owner["held"]:
                return held, ticket
            held.update({take_bytes(lock, "name") or b"": lock for lock in owner["held"]})

    def _pause(self) -> float:
        """Returns the time until the next renewal: a third of the lease after the last one, or
        sooner after a failure or with pending releases."""
        left, soon = self._good_until - now(), min(self.lease / 20, 1.0)
        return soon if self._debts else max(min(left - self.lease * 2 / 3, self.lease / 3), soon)

    def _owe(self, debt: Debt) -> None:
        self._debts.add(debt)
        self._wake.set()

    # ---- one thread per session ------------------------------------------------------------------

    @contextmanager
    def _entering(self, keys: list[bytes]) -> Iterator[object]:
        """Raises RuntimeError if another thread or task holds one of the locks, or is waiting for
        any lock. The cluster sees both as one owner, so it would let this caller in instead of
        blocking it."""
        if self.is_inherited:
            raise RuntimeError("this LockSession was opened by the parent process: open another")
        who = self.caller().who
        with self._guard:
            if (self._calls and self._waiter != who) or any(
                one.who != who and one.covers(key) for one in self._held for key in keys
            ):
                raise RuntimeError(
                    "another thread or task locks with this LockSession: each needs "
                    "a session of its own"
                )
            self._waiter = who
            self._calls += 1
        try:
            yield who
        finally:
            with self._guard:
                self._calls -= 1

    def interrupt(self, stop: threading.Event) -> None:
        """Ends the wait of the Caller that has this event."""
        stop.set()
        self._transport.interrupt()

    # ---- locks ----------------------------------------------------------------------------------

    def acquire(self, name: Text, *, shared: bool = False, wait: float | None = None) -> Held:
        """Acquires the lock. `wait` is the maximum wait in seconds; None means a day, and 0 means
        no waiting. Raises TimedOut if the lock does not become free in time, and Deadlock if
        waiting would deadlock."""
        mode = {"mode": "shared" if shared else "exclusive"}
        return self._acquire([name], self._lock_path(name, "/acquire"), mode, wait)

    def lock(self, name: Text, *, shared: bool = False, wait: float | None = None) -> Held:
        """An alias of acquire(): with session.lock("x") as held: ..."""
        return self.acquire(name, shared=shared, wait=wait)

    def acquire_many(
        self, names: Sequence[Text], *, shared: Sequence[Text] = (), wait: float | None = None
    ) -> Held:
        """Acquires `names` exclusively and `shared` in shared mode, all or none. Clients that take
        all their locks with one such call do not deadlock."""
        names, shared = many(names, "names"), many(shared, "shared")
        items = [put_bytes({}, "name", name) for name in names]
        items += [put_bytes({"mode": "shared"}, "name", name) for name in shared]
        path = "/v1/locks:acquire" + self._query()
        return self._acquire([*names, *shared], path, {"locks": items}, wait)

    def acquire_permits(
        self, name: Text, *, limit: int, permits: int = 1, wait: float | None = None
    ) -> Held:
        """Acquires `permits` of a semaphore that has `limit` permits in total."""
        body = {"permits": permits, "limit": limit}
        return self._acquire([name], self._lock_path(name, "/acquire"), body, wait, permits)

    def upgrade(self, name: Text, *, wait: float | None = None) -> int:
        """Converts a shared lock to an exclusive one, ahead of all waiters. Returns the new token,
        which later writes must use; Held.token changes, too."""
        key = to_bytes(name)

        def token_in(held: Holds) -> int:
            lock = held.get(key, {})
            return int(lock["token"]) if lock.get("mode") == "exclusive" else 0

        with self._guard:
            self._upgrading = key
        try:
            claim = self._claim(self._lock_path(name, "/upgrade"), {}, wait, token_in, True)
            token = self._take(claim, lambda token: self._know_token(key, token))
            self._know_token(key, token)
            return token
        finally:
            with self._guard:
                self._upgrading = None

    def downgrade(self, name: Text) -> int:
        """Converts an exclusive lock to a shared one, and keeps the token."""
        return int(self._call("POST", self._lock_path(name, "/downgrade"), self._who())["token"])

    def release(self, name: Text, count: int = 1, *, quiet: bool = False) -> int | None:
        """Releases the lock, and returns how often it is still held. Returns None if no node
        responds; the session's thread then retries the release. With `quiet`, a lock that is
        already gone is not an error."""
        self._lower(to_bytes(name), whole(count, "count"))
        debt = self._debt(name, count)
        try:
            return cast(int, debt(self._transport))
        except TRANSIENT:
            self._owe(debt)
            return None
        except Error:
            if not quiet:
                raise
            return 0

    # ---- the locks of all owners -----------------------------------------------------------------

    def info(self, name: Text) -> dict[str, Any]:
        """Returns the holders and waiters in the format of the HTTP route. Raises NotFound if there
        are none."""
        return cast(dict[str, Any], self._get(self._lock_path(name, "")))

    def locks(self, prefix: Text = b"") -> Iterator[dict[str, Any]]:
        """Yields the locks in use, sorted by name, in the format of the HTTP route."""
        query, more = {"prefix": to_bytes(prefix)}, True
        while more:
            page = self._get("/v1/locks" + self._query(query))
            yield from page["locks"]
            more = page["more"]
            query["after"] = (take_bytes(page["locks"][-1], "name") or b"") if more else b""

    def break_lock(self, name: Text, owner: str | None = None) -> int:
        """Takes the lock from all its holders, or from one, without their consent. Use it only if
        you know that they are dead. Returns the number of holders that lost it."""
        body = {} if owner is None else put_bytes({}, "owner", owner)
        return int(self._call("POST", self._lock_path(name, "/break"), body)["count"])

    def watch(self, prefix: Text = b"") -> Generator[dict[str, Any]]:
        """Yields an event of type "lock" for each lock in use, then "ready". After that it yields
        "lock" whenever a lock has changed, and "free" when it is no longer in use. Intermediate
        states may be skipped. The watch survives failovers, and raises Unavailable only after
        `timeout` seconds without any node."""
        states, watchdog = States(), Watchdog(self.settings.timeout)
        while True:
            try:
                states.begin()
                for event in self._transport.lines(self.watch_call(prefix)):
                    watchdog.reset()
                    yield from states.take(event)
                    watchdog.reset()
            except (Lost, Unavailable) as error:
                watchdog.failed(error)
            time.sleep(0.05)

    # ---- requests and retries --------------------------------------------------------------------

    def watch_call(self, prefix: Text) -> Call[Any]:
        query = self._query({"prefix": to_bytes(prefix), "format": "lines"})
        return Call("GET", "/v1/locks:watch" + query, parse=json_of)

    def _acquire(
        self,
        names: list[Text],
        path: str,
        body: Mapping[str, Any],
        wait: float | None,
        count: int = 1,
    ) -> Held:
        def give_back(_: int) -> None:
            for name in names:
                self._debts.add(self._debt(name, count))

        def token_in(held: Holds) -> int:
            is_granted = all(key in held and held[key]["count"] > had[key] for key in keys)
            return max(int(held[key]["token"]) for key in keys) if is_granted else 0

        keys = [to_bytes(name) for name in names]
        with self._entering(keys) as who:
            had = {key: self._taken[key] for key in keys}
            token = self._take(self._claim(path, {**body, "lease": 0}, wait, token_in), give_back)
            self._taken.update({key: count for key in keys})
            tokens = self._own_tokens(keys, token)
            held = Held(self, names, tokens, count)
            held.who = who
            with self._guard:
                for one in self._held if len(names) == 1 else ():
                    one.learn_grant(tokens, token)
                self._held.add(held)
            return held

    def _own_tokens(self, keys: list[bytes], token: int) -> dict[bytes, int]:
        """For several locks, the cluster returns only the largest token. A lock that was already
        held keeps its smaller token, and writes must use that, or they would fence off the outer
        critical section."""
        with self._guard:
            is_entered = any(one.covers(key) for one in self._held for key in keys)
        theirs: dict[bytes, int] = {}
        if len(keys) > 1 and (is_entered or self._joined):
            try:
                theirs = self._tokens_of_all(self._transport)
            except Error:
                pass  # fall back to the largest token, which is valid for all of them
        return {key: theirs.get(key, token) for key in keys}

    def _lower(self, key: bytes, count: int) -> None:
        self._taken[key] -= count or self._taken[key]
        self._taken += Counter()  # removes the locks whose count is 0

    def forget(self, held: Held, gone: set[bytes], count: int) -> None:
        """Forgets a Held that is being released. `gone` names its locks that were broken."""
        with self._guard:
            self._held.discard(held)
        for key in gone:
            self._lower(key, count)

    def _know_token(self, key: bytes, token: int) -> None:
        with self._guard:
            for one in self._held:
                one.learn_token(key, token)

    def _query(self, query: Mapping[str, Any] | None = None) -> str:
        known = {**(query or {}), **({"domain": self.domain} if self.domain else {})}
        return "?" + urlencode(known) if known else ""

    def _lock_path(self, name: Text, verb: str) -> str:
        return "/v1/locks/" + segment(name, "the name of a lock") + verb + self._query()

    def _owner_path(self, verb: str, query: Mapping[str, Any] | None = None) -> str:
        return "/v1/lock-owners/" + segment(self.owner, "the owner") + verb + self._query(query)

    def _who(self) -> dict[str, Any]:
        return put_bytes({}, "owner", self.owner)

    def _get(self, path: str) -> Any:
        return self._transport.ask(Call("GET", path, parse=json_of))

    def _call(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        return self._transport.ask(self._change(method, path, body))

    def _change(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Call[Any]:
        data = json.dumps(body).encode() if body is not None else b""
        return Call(method, path, data, once_only(), parse=json_of)

    def _debt(self, name: Text, count: int) -> Debt:
        """Returns an idempotent function that sends a release. _taken must already reflect it."""
        call = self._change(
            "POST", self._lock_path(name, "/release"), {**self._who(), "count": count}
        )
        key, since, kept = to_bytes(name), now(), self._taken[to_bytes(name)]

        def release(transport: Transport) -> int:
            call.age = now() - since
            try:
                return int(transport.ask(call)["left"])
            except UnknownOutcome as error:
                if not is_forgotten(error):
                    raise
            # The key is forgotten, so the holds must show whether the release was applied. For a
            # joined owner they cannot, because they include those of the other session.
            left = int(self._look(transport)[0].get(key, {"count": 0})["count"])
            return left if self._joined or left <= kept else self._debt(name, count)(transport)

        return release

    def _claim(
        self,
        path: str,
        body: Mapping[str, Any],
        wait: float | None,
        token_in: Callable[[Holds], int],
        is_upgrade: bool = False,
    ) -> Claim:
        most = 86_400.0 if wait is None else milliseconds(wait) / 1000
        return Claim(path, {**self._who(), **body}, most, token_in, is_upgrade)

    def _take(self, claim: Claim, on_late_grant: Callable[[int], None]) -> int:
        """Returns the token. If the outcome is unknown, the session's thread resolves it later: it
        cancels the wait, or calls `on_late_grant` with the token."""
        try:
            return self._insist(claim)
        except BaseException as error:  # includes a signal that interrupts the wait
            is_unknown = isinstance(error, (Unavailable, UnknownOutcome))
            if not isinstance(error, Error) or (is_unknown and not isinstance(error, TimedOut)):
                self._owe(lambda transport: self._end(claim, on_late_grant, transport))
            raise

    def _insist(self, claim: Claim) -> int:
        """Sends the claim until it has an outcome, and returns the token. After a lost response it
        is retried with the same key, so its wait continues. If the node has cancelled the wait
        because its connection broke, a new wait begins. If the cluster has forgotten the key, the
        outcome is derived from the owner's state."""
        deadline, repeated, stop = time.monotonic() + claim.wait, False, self.caller().stop
        forgotten = False
        while True:
            try:
                if not self._debts.pay(self._transport):
                    raise Unavailable("no node responds to release what was held before")
                left = max(deadline - time.monotonic(), 0.0)
                if forgotten:
                    if token := self._resume(claim, left):
                        return token
                    forgotten = repeated = False
                call = claim.call()
                call.stop = stop
                return int(self._transport.ask(call, left + _SLACK)["token"])
            except TimedOut:
                raise
            except PreconditionFailed as error:
                left = deadline - time.monotonic()
                if claim.wait == 0 and error.reason == "lock_not_free":
                    raise TimedOut(str(error)) from error
                if not repeated or left <= 0:
                    raise
                claim.begin(left)
                repeated = False
            except (UnknownOutcome, Unavailable) as error:
                is_stopped = stop is not None and stop.is_set()
                if is_stopped or time.monotonic() >= deadline + self.settings.timeout:
                    raise
                repeated, forgotten = True, forgotten or is_forgotten(error)
                time.sleep(0.05)
            if self.lost:
                raise LeaseLost(f"the lease of {self.owner} is over")

    def _resume(self, claim: Claim, left: float) -> int:
        """Returns the token if the claim was granted. Otherwise returns 0 and gives the claim a new
        key. Sending it again then continues its wait, returns a grant that has happened since, or
        begins a new wait for the remaining time."""
        token, ticket = self._fate(claim, self._transport)
        if token:
            return token
        if left <= 0:
            raise (
                Unavailable("the wait ends")
                if ticket
                else TimedOut("the lock did not become free in time")
            )
        claim.begin(left, ticket)
        return 0

    def _fate(self, claim: Claim, transport: Transport) -> tuple[int, int]:
        """Returns the token if the claim was granted, and the ticket of its wait if it still
        waits."""
        try:
            held, ticket = self._look(transport)
            return (0, ticket) if ticket else (claim.token_in(held), 0)
        except NotFound:
            return 0, 0

    def _outcome(self, claim: Claim, transport: Transport) -> dict[str, Any]:
        try:
            return cast(dict[str, Any], transport.ask(claim.call(background=True)))
        except UnknownOutcome as error:
            if not is_forgotten(error):
                raise
        token, ticket = self._fate(claim, transport)
        return {"granted": bool(token), "token": token, "ticket": ticket}

    def _end(
        self, claim: Claim, on_late_grant: Callable[[int], None], transport: Transport
    ) -> None:
        outcome = self._outcome(claim, transport)
        if not outcome["granted"]:
            if not (ticket := outcome["ticket"]):
                return
            cancel = self._change("POST", self._owner_path("/cancel"), {"ticket": ticket})
            if transport.ask(cancel)["cancelled"]:
                return
            outcome = transport.ask(Call("GET", self._owner_path("/wait"), parse=json_of))
            if outcome["state"] != "granted" or outcome["ticket"] != ticket:
                return
        on_late_grant(outcome["token"])
