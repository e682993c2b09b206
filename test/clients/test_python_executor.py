# SPDX-License-Identifier: Apache-2.0
"""Runs CPython's own executor tests against quorate.Executor.

They are part of a Python that is built from source, and of Debian's libpython3.11-testsuite.
"""
import concurrent.futures.process
import importlib
import unittest

import pytest

from cluster import STEADY, Cluster
from locking import nodes_of, quorate
from task_functions import worker_of

pytestmark = pytest.mark.soak

WORKERS = 5
# Classes, with their modules since 3.11.5, and the tests of each that apply to any executor.
MIXINS = {"WaitTests": ("test_wait", None), "AsCompletedTests": ("test_as_completed", None),
          "ExecutorTest": ("executor", None), "ExecutorShutdownTest": ("test_shutdown", None),
          "ProcessPoolExecutorTest": ("test_process_pool",
                                      {"test_map_chunksize", "test_traceback"})}
# These construct an executor of the standard library, or expect the output of a task in the client.
LOCAL = {"test_max_workers_negative", "test_interpreter_shutdown", "test_hang_gh83386",
         "test_submit_after_interpreter_shutdown", "test_hang_gh94440"}


def mixin_of(name):
    for module in ("", "." + MIXINS[name][0]):
        try:
            return getattr(importlib.import_module("test.test_concurrent_futures" + module), name)
        except (ImportError, AttributeError):
            continue
    return pytest.skip("this Python does not have its own tests")


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("executor") / "cluster", settings=STEADY) as made:
        with worker_of(made.start(), "--pickle", "--cpu", str(WORKERS)):
            with quorate.Executor(nodes_of(made)) as executor:  # these tests have time limits
                list(executor.map(lambda name: mixin_of(name) and None, [*MIXINS] * WORKERS))
            yield made


@pytest.mark.parametrize("name", MIXINS)
def test_cpython_accepts_it(request, monkeypatch, name):
    mixin, chosen = mixin_of(name), MIXINS[name][1]
    nodes = nodes_of(request.getfixturevalue("shared"))
    monkeypatch.setattr(concurrent.futures.process, "_RemoteTraceback",
                        quorate.values.RemoteTraceback)

    class Case(mixin, unittest.TestCase):
        worker_count = WORKERS

        def setUp(self):
            self.executor = quorate.Executor(nodes)
            self.addCleanup(self.executor.shutdown)

    names = set(chosen or unittest.TestLoader().getTestCaseNames(Case)) - LOCAL
    result = unittest.TextTestRunner(verbosity=2).run(unittest.TestSuite(map(Case, sorted(names))))
    assert result.wasSuccessful() and result.testsRun > 1
