# SPDX-License-Identifier: Apache-2.0
"""Measures how much other load on the machine slows a test down, so that time limits can allow for
it."""

import threading
import time

TICK = 0.01


class Stopwatch:
    """A context manager that measures elapsed time. `seconds` mostly excludes the periods in which
    the machine did not schedule a runnable thread. `pause` is the longest such period."""

    def __init__(self):
        self.seconds, self.pause = 0.0, 0.0
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        last = time.monotonic()
        while not self._ends.wait(TICK):
            now = time.monotonic()
            self.seconds += min(now - last, 2 * TICK)
            self.pause = max(self.pause, now - last)
            last = now

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._ends.set()
        self._thread.join()


def slowness():
    """Returns how many times longer a short computation takes now than on an idle machine."""
    worst = 1.0
    for _ in range(20):
        begun, worked = time.monotonic(), time.thread_time()
        while time.thread_time() - worked < 0.02:
            pass
        worst = max(worst, (time.monotonic() - begun) / 0.02)
    return worst
