# SPDX-License-Identifier: Apache-2.0
"""Fixtures for all tests, and how the gate differs from the soak (docs/internals/testing.md)."""

import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading

import pytest

from cluster import BINARY, ENVIRONMENT, IS_SANITIZED, SETTINGS, STEADY, Cluster

# The assertions of these helpers show their operands when they fail, as those of a test do.
pytest.register_assert_rewrite("backups", "flink_site", "redis_data", "stream_cluster")

# Makes the loops of soak tests longer, for a nightly run on a dedicated machine.
LONG = os.environ.get("QUORATE_LONG") == "1"
# Each pytest-xdist process runs one file at a time. The slowest files start first, so that none of
# them is still running when the other processes are idle.
LONGEST = (
    "test_long_commands",
    "test_stream_jobs",
    "test_stream_random",
    "test_stream_python",
    "test_guide",
    "test_stream_failures",
    "test_stream_edits",
    "test_runner_session",
    "test_locks_failures",
    "test_archive",
    "test_stream_plans",
    "test_redis_messages",
    "test_stream_edges",
    "test_runner_pytest",
    "test_cache_backings",
    "test_partitions",
    "test_redis_following",
    "test_python_examples",
    "test_skip",
    "test_stream_nexmark",
    "test_stream_redis",
    "test_membership",
    "test_redis_volatile",
    "test_revocation",
    "test_guarantees",
    "test_stream_marks",
    "test_redis_random",
    "test_stream_steps",
    "test_redis",
)
# By default, a new node fills two 64 MiB log segments with zeros. That reduces latency, which the
# gate does not measure, and is costly for the 700 nodes that it starts.
GATE_SETTINGS = {"storage.segment_bytes": "1MiB"}
# An idle connection of redis-py would make each graceful stop take 7.5 s.
GATE_ENVIRONMENT = {"QUORATE_RESP_DRAIN_TIME": "0s"}
MEMORY = "/dev/shm"
MEMORY_BYTES_MIN = 3 << 30
# Seconds. On an idle machine, every test of the gate takes less than a tenth of this.
HANGS_AFTER = 600
# ./dev test --all sets REQUIRE_PROGRAMS. A skip is then a failure, unless its reason has this
# prefix, which says that no installation would help.
UNSUPPORTED = "unsupported here:"
# A test that tries to start one of these programs is skipped if it is missing.
OPTIONAL_PROGRAMS = ("curl", "redis-cli", "redis-benchmark", "redis-server", "zsh")
ASAN_OPTIONS = ":".join(
    [
        "verify_asan_link_order=0",  # allows the library that machine.py preloads
        # GCC's UBSan writes only to stderr, so it aborts, and this reports the stack.
        "handle_abort=1",
        "detect_leaks=0",  # would double the time of each command; the unit tests look for leaks
        "quarantine_size_mb=32",  # dozens of nodes run at once
        "malloc_context_size=8",
    ]
)


def is_gate(config):
    return config.option.markexpr == "not soak"


def place_in_memory():
    """Returns a tmpfs directory that has enough space and allows executables, or None."""
    if not os.access(MEMORY, os.W_OK):
        return None
    found = os.statvfs(MEMORY)
    has_room = found.f_bavail * found.f_frsize >= MEMORY_BYTES_MIN
    return MEMORY if has_room and not found.f_flag & os.ST_NOEXEC else None


def pytest_configure(config):
    # A shell ignores SIGINT in background jobs, and child processes would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Otherwise each pytest that a test starts compiles its plugins again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    # Child processes must find this Python, with its pinned packages, and not the system's.
    os.environ["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    os.environ.pop("VIRTUAL_ENV", None)
    if not os.access(BINARY, os.X_OK):
        raise pytest.UsageError(f"{BINARY} is not there; ./dev build makes it")
    # Killing a process does not lose the page cache, so a real disk would not make these tests
    # stricter. It would only make them depend on the disk's speed and on other programs.
    config.place = place_in_memory() if is_gate(config) else None
    if config.place:
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", config.place)  # the root of tmp_path
    if is_gate(config):
        SETTINGS.update(GATE_SETTINGS)
        ENVIRONMENT.update(GATE_ENVIRONMENT)


@pytest.fixture(scope="module", autouse=True)
def sanitizer_reports():
    """Fails if a process has written a report. Many tests would not notice that a node has died."""
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setenv("ASAN_OPTIONS", f"log_path={folder}/a:{ASAN_OPTIONS}")
        patch.setenv("UBSAN_OPTIONS", f"log_path={folder}/u:abort_on_error=1")
        patch.setenv("TSAN_OPTIONS", f"log_path={folder}/t", prepend=":")
        yield
        logs = [path.read_text(errors="replace") for path in pathlib.Path(folder).iterdir()]
        if reports := [log for log in logs if "SUMMARY: " in log]:
            pytest.fail(f"{len(reports)} sanitizer reports, such as:\n{reports[0]}", pytrace=False)


@pytest.fixture
def own_network():
    """The words that run a command in its own network namespace, where it may use fixed ports."""
    wrap = ["unshare", "--net", "--", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    probe = subprocess.run([*wrap, "true"], capture_output=True, timeout=30, check=False)
    if probe.returncode != 0:
        pytest.skip(
            f"{UNSUPPORTED} cannot create a network namespace (root can): "
            + probe.stderr.decode().strip()
        )
    return wrap


def pytest_collection_modifyitems(items):
    if IS_SANITIZED:
        items[:] = [item for item in items if not item.get_closest_marker("unsanitized")]
    ranks = {name: rank for rank, name in enumerate(LONGEST)}
    items.sort(key=lambda item: ranks.get(item.path.stem, len(ranks)))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Fails a test of the gate that hangs, so that the run ends and names it."""
    if item.get_closest_marker("soak"):
        return (yield)
    ended = threading.Event()

    def watch():
        while not ended.wait(HANGS_AFTER):  # repeat, since the teardown may hang too
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    signal.signal(signal.SIGUSR1, lambda *_: pytest.fail(f"it has not ended in {HANGS_AFTER} s"))
    threading.Thread(target=watch, daemon=True).start()
    try:
        return (yield)
    finally:
        ended.set()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    error = call.excinfo and call.excinfo.value
    lacks_program = isinstance(error, FileNotFoundError) and error.filename in OPTIONAL_PROGRAMS
    if lacks_program:
        report.outcome = "skipped"
        report.longrepr = (str(item.path), item.location[1], f"{error.filename} is not installed")
    if report.skipped and os.environ.get("REQUIRE_PROGRAMS"):
        if UNSUPPORTED not in (reason := report.longrepr[2]):
            report.outcome, report.longrepr = "failed", f"this test must not skip: {reason}"
    item.failed = getattr(item, "failed", False) or report.failed
    return report


@pytest.fixture(autouse=True)
def seed(request):
    """Seeds the module `random`, with a fixed number in the gate and a new one in the soak."""
    number = 1
    if request.node.get_closest_marker("soak"):
        number = int(os.environ.get("QUORATE_SEED") or random.SystemRandom().randrange(1 << 32))
        print(f"to repeat: QUORATE_SEED={number} pytest -m soak 'test/{request.node.nodeid}'")
    random.seed(number)


@pytest.fixture(params=["quick", pytest.param("full", marks=pytest.mark.soak)])
def rounds(request):
    """rounds(full, quick=1) returns an iteration count. A test that uses this fixture exists twice:
    with `quick` iterations in the gate, and with `full` iterations in the soak."""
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
    """A temporary directory, which is kept if the test fails."""
    place = None if request.node.get_closest_marker("disk") else request.config.place
    path = tempfile.mkdtemp(prefix="quorate-test-", dir=place)
    yield path
    if not request.node.failed:
        shutil.rmtree(path, ignore_errors=True)


@pytest.fixture
def keep(request):
    """A function to call with a cluster at the end of a test. If the test failed, the cluster's
    logs are printed."""

    def at_end(cluster):
        cluster.keeps = request.node.failed

    return at_end


@pytest.fixture
def cluster(directory, keep):
    """A healthy cluster of three nodes."""
    with Cluster(directory) as made:
        yield made.start()
        keep(made)


@pytest.fixture
def steady(directory, keep):
    """Like `cluster`, for a test that injects no faults and must not be interrupted by an
    election."""
    with Cluster(directory, settings=STEADY) as made:
        yield made.start()
        keep(made)
