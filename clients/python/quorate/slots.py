# SPDX-License-Identifier: Apache-2.0
"""Slot: two processes that run one task of a worker at a time.

    worker ---- keeper ---- child ---- whatever the task starts

The child runs the tasks and is reused for the next one. The keeper runs no user code and has one
thread, so it can always enforce the time limit, read the output, and safely fork a new child. It
kills all its descendants when the child crashes, times out or is stopped, and when the worker is
gone. On Linux it is their subreaper, so none escapes by starting its own session.
"""
from __future__ import annotations

import contextlib
import faulthandler
import gc
import math
import os
import pickle
import select
import signal
import socket
import stat
import sys
import threading
import time
import traceback
from dataclasses import dataclass
from typing import Any, Callable, List, NoReturn, Optional

_CHUNK = 1 << 20
# The cluster keeps 64 KiB of the output of a task.
_HEAD, _TAIL = 16 << 10, 47 << 10
# Seconds for a child to print its stack after a timeout, and for killed processes to exit.
_TO_PRINT, _TO_END = 0.5, 5.0
_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36


@dataclass
class Outcome:
    """How an attempt has ended."""
    verdict: str
    message: str = ""
    value: bytes = b""
    is_final: bool = False
    code: int = 0
    output: bytes = b""
    output_size: int = 0


Perform = Callable[[Any], Outcome]


class Slot:
    """The worker's side of a slot. One thread calls run() and close(); any thread may call
    stop()."""

    def __init__(self, perform: Perform) -> None:
        self._perform, self._sending = perform, threading.Lock()
        self._start()

    def run(self, attempt: str, job: Any, limit: float) -> Outcome:
        """Runs perform(job) in the child. `limit` is the time limit in seconds, or 0 for none."""
        try:
            self._send((attempt, job, limit))
        except OSError:  # the idle keeper was killed
            self._restart()
            self._send((attempt, job, limit))
        try:
            outcome: Outcome = self._line.receive_one()
            return outcome
        except EOFError:
            self._restart()
            return Outcome("crashed", "the process that watched over it was killed")

    def stop(self, attempt: str) -> None:
        """Ends the attempt, if it runs here."""
        with contextlib.suppress(OSError):
            self._send((attempt, None, 0))

    def close(self) -> None:
        """Returns when all its processes have ended."""
        with contextlib.suppress(OSError):
            self._line.socket.shutdown(socket.SHUT_RDWR)
        self._line.socket.close()
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self._keeper, 0)

    def _send(self, message: Any) -> None:
        with self._sending:
            self._line.send(message)

    def _restart(self) -> None:
        with self._sending:
            self.close()
            self._start()

    def _start(self) -> None:
        ours, theirs = socket.socketpair()
        worker = os.getpid()
        _flush()
        keeper = os.fork()
        if keeper == 0:
            _be(lambda: _Keeper(_Line(theirs), self._perform, worker).serve())
        theirs.close()
        self._keeper, self._line = keeper, _Line(ours)


class _Line:
    """A connection between two of these processes that carries length-prefixed pickles."""

    def __init__(self, connected: socket.socket, blocks: bool = True) -> None:
        self.socket, self.unsent, self._received = connected, b"", bytearray()
        connected.setblocking(blocks)

    def send(self, message: Any) -> None:
        data = pickle.dumps(message)
        self.unsent += len(data).to_bytes(8, "little") + data
        self.flush()

    def flush(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while self.unsent:
                self.unsent = self.unsent[self.socket.send(self.unsent):]

    def receive(self) -> List[Any]:
        """Reads once, and returns the messages that this completes."""
        try:
            data = self.socket.recv(64 << 10)
        except ConnectionError as error:
            raise EOFError from error
        if not data:
            raise EOFError
        self._received += data
        messages = []
        while len(self._received) >= (end := 8 + int.from_bytes(self._received[:8], "little")):
            messages.append(pickle.loads(self._received[8:end]))
            del self._received[:end]
        return messages

    def receive_one(self) -> Any:
        while not (messages := self.receive()):
            pass
        return messages[0]


class _Output:
    """The head and the tail of a task's output."""

    def __init__(self) -> None:
        self._kept, self.size = bytearray(), 0

    def add(self, data: bytes) -> None:
        self._kept += data
        self.size += len(data)
        del self._kept[_HEAD:-_TAIL]

    def text(self) -> bytes:
        missing = self.size - len(self._kept)
        gap = b"\n[... %d bytes left out ...]\n" % missing if missing else b""
        return bytes(self._kept[:_HEAD] + gap + self._kept[_HEAD:])


class _Keeper:
    def __init__(self, worker: _Line, perform: Perform, worker_pid: int) -> None:
        self._worker, self._perform, self._worker_pid = worker, perform, worker_pid
        _leave_worker(worker.socket.fileno())
        self._output_from, self._output_to = os.pipe()
        self._signals_from, self._signals_to = os.pipe()
        for descriptor in (self._output_from, self._signals_from, self._signals_to):
            os.set_blocking(descriptor, False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._signals_to, warn_on_full_buffer=False)
        self._pid = 0                        # the child's process id, or 0
        self._child: Optional[_Line] = None  # also None once the child has closed its end
        self._attempt = ""                   # the running attempt
        self._limit, self._deadline = 0.0, math.inf
        self._output = _Output()

    def serve(self) -> None:
        try:
            # EOF is not enough to detect the worker's death: another fork may keep its socket open.
            while os.getppid() == self._worker_pid:
                self._turn()
        except (EOFError, ConnectionError):
            pass  # the worker is gone
        finally:
            self._end_child()

    def _turn(self) -> None:
        poll = select.poll()
        for descriptor in (self._worker.socket.fileno(), self._output_from, self._signals_from):
            poll.register(descriptor, select.POLLIN)
        child = self._child.socket.fileno() if self._child else -1
        if self._child:
            poll.register(child, select.POLLIN | (select.POLLOUT if self._child.unsent else 0))
        ready = dict(poll.poll(1000 * min(max(self._deadline - time.monotonic(), 0), 1)))
        if self._output_from in ready:
            self._read_output()
        if child in ready:
            self._hear_child()
        if self._signals_from in ready:
            os.read(self._signals_from, _CHUNK)
            self._notice_crash()
        if time.monotonic() >= self._deadline:
            self._end_in_time()
        if self._worker.socket.fileno() in ready:
            for attempt, job, limit in self._worker.receive():
                if job is not None:
                    self._begin(attempt, job, limit)
                elif attempt == self._attempt:
                    self._end_child()
                    self._finish(Outcome("lost", "it was stopped"))

    def _begin(self, attempt: str, job: Any, limit: float) -> None:
        if self._child is None:
            self._end_child()
            self._start_child()
        assert self._child is not None
        self._attempt, self._limit, self._output = attempt, limit, _Output()
        self._deadline = time.monotonic() + (limit or math.inf)
        with contextlib.suppress(ConnectionError):  # SIGCHLD reports a dead child
            self._child.send(job)

    def _finish(self, outcome: Outcome) -> None:
        self._read_output()
        outcome.output, outcome.output_size = self._output.text(), self._output.size
        if self._attempt:
            self._worker.send(outcome)
        self._attempt, self._deadline = "", math.inf

    def _read_output(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self._output.add(os.read(self._output_from, _CHUNK))

    def _hear_child(self) -> None:
        assert self._child is not None
        try:
            self._child.flush()
            outcomes = self._child.receive()
        except BlockingIOError:
            return
        except (EOFError, ConnectionError):
            self._child.socket.close()
            self._child = None
            return
        for outcome in outcomes:
            self._finish(outcome)

    def _notice_crash(self) -> None:
        code = self._reap()
        if code is None:
            return
        self._end_child()
        how = (f"exited with code {code}" if code >= 0 else
               f"was killed by signal {-code} ({signal.strsignal(-code)})")
        shown = code if code >= 0 else 128 - code
        self._finish(Outcome("crashed", f"its process {how}", code=shown))

    def _end_in_time(self) -> None:
        os.kill(self._pid, signal.SIGUSR2)  # the child prints its stack and exits
        until = time.monotonic() + _TO_PRINT
        while self._reap() is None and time.monotonic() < until:
            self._read_output()
            time.sleep(0.002)
        self._end_child()
        self._finish(Outcome("timed_out", f"it did not end within {self._limit:g} s"))

    def _reap(self) -> Optional[int]:
        """Reaps all descendants that have exited. If the child is among them, returns its exit
        code, which is negative for a signal."""
        code = None
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                code = os.waitstatus_to_exitcode(ended[1]) if ended[0] == self._pid else code
        return code

    def _end_child(self) -> None:
        """Kills the child and all its descendants. Orphans are reparented to the keeper, which
        kills them in the next round."""
        if self._child is not None:
            self._child.socket.close()
        if self._pid:
            with contextlib.suppress(OSError):
                os.killpg(self._pid, signal.SIGKILL)
        self._pid, self._child = 0, None
        until = time.monotonic() + _TO_END
        with contextlib.suppress(ChildProcessError):
            while time.monotonic() < until:
                if os.waitpid(-1, os.WNOHANG)[0] == 0:
                    _kill_children()
                    time.sleep(0.002)

    def _start_child(self) -> None:
        ours, theirs = socket.socketpair()
        self._pid = os.fork()
        if self._pid == 0:
            ours.close()
            _be(lambda: self._be_child(_Line(theirs)))
        theirs.close()
        with contextlib.suppress(OSError):
            os.setpgid(self._pid, self._pid)  # the child does so too; either may come first
        self._child = _Line(ours, blocks=False)

    def _be_child(self, keeper: _Line) -> None:
        pid = os.getpid()
        os.setpgid(0, 0)
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGCHLD, signal.SIGHUP, signal.SIGTERM, signal.SIGUSR2):
            signal.signal(number, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        nothing = os.open(os.devnull, os.O_RDONLY)
        for source, target in ((nothing, 0), (self._output_to, 1), (self._output_to, 2)):
            os.dup2(source, target)
        self._worker.socket.close()
        for descriptor in (nothing, self._output_from, self._output_to, self._signals_from,
                           self._signals_to):
            os.close(descriptor)
        sys.stdout, sys.stderr = (
            open(number, "w", buffering=1, encoding="utf-8", errors="backslashreplace",
                 closefd=False) for number in (1, 2))
        faulthandler.enable(2)
        faulthandler.register(signal.SIGUSR2, 2, chain=True)
        with contextlib.suppress(EOFError):
            while True:
                outcome = self._perform(keeper.receive_one())
                _flush()
                if os.getpid() != pid:
                    return  # the task has forked, and both processes have returned
                keeper.send(outcome)


def _be(life: Callable[[], None]) -> NoReturn:
    """Runs `life` and exits. A forked process must never return into its parent's code, or run its
    exit handlers."""
    try:
        life()
        os._exit(0)  # pylint: disable=protected-access
    except BaseException:  # pylint: disable=broad-except
        traceback.print_exc()
    finally:
        os._exit(1)  # pylint: disable=protected-access


def _leave_worker(line: int) -> None:
    """Detaches a forked process from the worker."""
    os.setsid()  # Ctrl-C, or a signal to the group of the worker, must not end the tasks
    gc.freeze()  # the objects of the worker are not finalized here, and their pages stay shared
    for number in signal.valid_signals():
        if callable(signal.getsignal(number)):
            signal.signal(number, signal.SIG_DFL)
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    # Processes that share a connection, for example to a database, would read each other's
    # responses. Each socket is replaced instead of closed, because the object that owns it still
    # uses its descriptor.
    with socket.socket() as unconnected:
        for descriptor in map(int, os.listdir("/dev/fd")):
            if descriptor > 2 and descriptor not in (line, unconnected.fileno()) \
                    and _is_connection(descriptor):
                os.dup2(unconnected.fileno(), descriptor, inheritable=False)


def _is_connection(descriptor: int) -> bool:
    try:
        if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            return False
        with socket.socket(fileno=os.dup(descriptor)) as copy:
            return copy.type == socket.SOCK_STREAM
    except OSError:
        return False


def _kill_children() -> None:
    keeper = os.getpid()
    for name in filter(str.isdigit, os.listdir("/proc") if sys.platform == "linux" else ()):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as file:
            if int(file.read().rpartition(b")")[2].split()[1]) == keeper:
                os.kill(int(name), signal.SIGKILL)


def _libc() -> Any:
    try:
        import ctypes  # pylint: disable=import-outside-toplevel  # not every Python has it
        return ctypes.CDLL(None) if sys.platform == "linux" else None
    except (ImportError, OSError):
        return None


_LIBC = _libc()


def _prctl(option: int, value: int) -> None:
    if _LIBC is not None:
        _LIBC.prctl(option, int(value), 0, 0, 0)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__):
        if stream is not None:
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
    if _LIBC is not None:
        _LIBC.fflush(None)  # the buffers of printf()
