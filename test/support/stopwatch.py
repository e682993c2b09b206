# SPDX-License-Identifier: Apache-2.0
"""For bounds of seconds: what other work of the machine adds to them."""
import threading
import time

TICK = 0.01


class Stopwatch:
    """A context. `seconds` grows with the time that passes, but hardly while the machine has no
    time for a thread that wants to run for a moment. `pause`: the longest time that it had none."""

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
    """How many times longer a bit of work takes here than on a machine that does nothing else."""
    worst = 1.0
    for _ in range(20):
        begun, worked = time.monotonic(), time.thread_time()
        while time.thread_time() - worked < 0.02:
            pass
        worst = max(worst, (time.monotonic() - begun) / 0.02)
    return worst
