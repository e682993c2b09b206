# SPDX-License-Identifier: Apache-2.0
"""Fixtures for all tests, and how the gate differs from the soak (docs/internals/testing.md)."""
import os
import random
import shutil
import signal
import sys
import tempfile
import threading

import pytest

from cluster import BINARY, SETTINGS, STEADY, Cluster

# Long loops in the soak, for a night on a machine of one's own.
LONG = os.environ.get("QUORATE_LONG") == "1"
# Each process of pytest-xdist runs one file after the other. The longest come first, so that none
# of them is left for the end, when the other processes have nothing to do.
LONGEST = ("test_benches", "test_stream_failures", "test_stream_jobs", "test_locks_failures",
           "test_archive", "test_membership", "test_zones", "test_partitions", "test_outages",
           "test_fleet", "test_runner_pytest", "test_cache_backings", "test_workers", "test_queues",
           "test_tasks", "test_cache", "test_redis", "test_restarts", "test_stream_cluster",
           "test_processes", "test_python_examples")
# By default, each new node fills two log segments of 64 MiB with zeros, and polls before it sleeps.
# Both shorten latency, which the gate does not measure, and the gate starts some 700 nodes.
GATE_SETTINGS = {"storage.segment_bytes": "1MiB", "loop.spin": "0s"}
MEMORY = "/dev/shm"
MEMORY_BYTES_MIN = 3 << 30
# No test of the gate takes a tenth of this on an idle machine.
HANGS_AFTER = 600


def is_gate(config):
    return config.option.markexpr == "not soak"


def place_in_memory():
    """A directory in memory that has room and may contain programs, or None."""
    if not os.access(MEMORY, os.W_OK):
        return None
    found = os.statvfs(MEMORY)
    has_room = found.f_bavail * found.f_frsize >= MEMORY_BYTES_MIN
    return MEMORY if has_room and not found.f_flag & os.ST_NOEXEC else None


def pytest_configure(config):
    # A shell starts what runs in its background with interrupts ignored, which programs inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Otherwise each pytest that a test starts compiles its plugins again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    # Programs that look for Python find this one, with its fixed packages, and not the machine's.
    os.environ["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    os.environ.pop("VIRTUAL_ENV", None)
    if not os.access(BINARY, os.X_OK):
        raise pytest.UsageError(f"{BINARY} is not there; ./dev build makes it")
    # A killed process loses no page that it has written, so a real disk shows these tests nothing
    # more. It only makes them depend on its speed, and on other programs that use it.
    config.place = place_in_memory() if is_gate(config) else None
    if config.place:
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", config.place)  # the root of tmp_path
    if is_gate(config):
        SETTINGS.update(GATE_SETTINGS)


def pytest_collection_modifyitems(items):
    ranks = {name: rank for rank, name in enumerate(LONGEST)}
    items.sort(key=lambda item: ranks.get(item.path.stem, len(ranks)))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Fails a test of the gate that hangs, so that the run ends and names it."""
    if item.get_closest_marker("soak"):
        return (yield)
    ended = threading.Event()

    def watch():
        while not ended.wait(HANGS_AFTER):  # its clean-up may hang too
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
    signal.signal(signal.SIGUSR1, lambda *_: pytest.fail(f"it has not ended in {HANGS_AFTER} s"))
    threading.Thread(target=watch, daemon=True).start()
    try:
        return (yield)
    finally:
        ended.set()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    item.failed = getattr(item, "failed", False) or report.failed
    return report


@pytest.fixture(autouse=True)
def seed(request):
    """Seeds the module `random`: always alike in the gate, with a fresh number in the soak."""
    number = 1
    if request.node.get_closest_marker("soak"):
        number = int(os.environ.get("QUORATE_SEED") or random.SystemRandom().randrange(1 << 32))
        print(f"to repeat: QUORATE_SEED={number} pytest -m soak 'test/{request.node.nodeid}'")
    random.seed(number)


@pytest.fixture(params=["quick", pytest.param("full", marks=pytest.mark.soak)])
def rounds(request):
    """rounds(full, quick=1): how often a loop goes round. A test that uses this fixture exists
    twice: with `quick` rounds in the gate, and with `full` rounds in the soak."""
    if request.param == "quick":
        return lambda full, quick=1: quick
    return lambda full, quick=1: full * 20 if LONG else full


@pytest.fixture(params=["untimed", pytest.param("timed", marks=pytest.mark.soak)])
def timed(request):
    """Whether upper limits on time apply. A test that uses this fixture exists twice: without them
    in the gate, and with them in the soak."""
    return request.param == "timed"


@pytest.fixture
def directory(request):
    """Kept if the test fails."""
    place = None if request.node.get_closest_marker("disk") else request.config.place
    path = tempfile.mkdtemp(prefix="quorate-test-", dir=place)
    yield path
    if not request.node.failed:
        shutil.rmtree(path, ignore_errors=True)


@pytest.fixture
def keep(request):
    """Called with a cluster at the end of its test: its logs are printed if the test failed."""
    def at_end(cluster):
        cluster.keeps = request.node.failed
    return at_end


@pytest.fixture
def cluster(directory, keep):
    """Three nodes, healthy."""
    with Cluster(directory) as made:
        yield made.start()
        keep(made)


@pytest.fixture
def steady(directory, keep):
    """The same, for a test that breaks nothing and must not be interrupted by an election."""
    with Cluster(directory, settings=STEADY) as made:
        yield made.start()
        keep(made)
