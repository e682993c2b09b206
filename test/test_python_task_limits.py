# SPDX-License-Identifier: Apache-2.0
"""Python tasks that are coroutines, and their time limits."""
import asyncio
import pathlib
import sys
import threading

import pytest

from cluster import Cluster
from workers import nodes_of

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent / "clients" / "python"))
import quorate  # noqa: E402


@quorate.task
async def double(number):
    await asyncio.sleep(0)
    return 2 * number


@quorate.task(time_limit=0.05)
async def hang():
    await asyncio.sleep(30)


@quorate.task
def plain():
    pass


def test_a_function_that_cannot_be_stopped_has_no_time_limit():
    with pytest.raises(ValueError, match="async def"):
        quorate.task(time_limit=1)(lambda: None)


def test_a_coroutine_is_awaited_and_cancelled_at_its_time_limit(directory):
    limited = plain.of()
    limited.needs["time_limit"] = 600
    with Cluster(directory, 1) as cluster:
        nodes = nodes_of(cluster.start())
        worker = quorate.TaskWorker([double, hang, plain], nodes, cpu=1)
        thread = threading.Thread(target=worker.run)
        thread.start()
        try:
            with quorate.Tasks(nodes) as tasks:
                run = tasks.run("limits")
                run.submit(hang.of(), double.of(21), limited, last=True)
                run.wait()
                results = {result.name: result for result in run.results()}
        finally:
            worker.stop()
            thread.join()
    assert results["double"].value == 42
    assert results["hang"].verdict == "timed_out"
    assert b"TimeoutError" in results["hang"].output
    assert results["plain"].verdict == "failed" and "async def" in results["plain"].message
