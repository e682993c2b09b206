# SPDX-License-Identifier: Apache-2.0
"""Waits for a condition, so that a test need not guess how long something takes."""
import time


def wait_until(condition, within=60):
    """Returns the first true result of condition(). Only a failing test waits `within` seconds."""
    deadline = time.monotonic() + within
    while not (result := condition()):
        assert time.monotonic() < deadline, f"the condition was still false after {within} s"
        time.sleep(0.02)
    return result
