# SPDX-License-Identifier: Apache-2.0
"""Python tasks: isolation between child processes, futures, and the Executor."""
import asyncio
import concurrent.futures
import datetime
import decimal
import json
import os
import pathlib
import pickle
import signal
import socket
import subprocess
import sys
import threading
import uuid
import zlib

import pytest

from cluster import STEADY, Cluster
from locking import PACKAGE, nodes_of, quorate
from task_functions import (Declined, crash, double, echo, fan_out, hold_the_interpreter,
                            raise_error, say, total, wait_for, where, worker_of)

from quorate import values  # locking.py sets sys.path  # isort: skip

WITHIN = 120


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One node with a worker of two processes."""
    with Cluster(tmp_path_factory.mktemp("python") / "cluster", 1, settings=STEADY) as made:
        made.start()
        with worker_of(made, "task_functions", "--pickle", "--cpu", "2", "--slots", "gpu=1"):
            yield made


def executor_of(cluster, **options):
    return quorate.Executor(nodes_of(cluster), timeout=60, **options)


@pytest.fixture
def executor(shared):
    made = quorate.connect(nodes_of(shared), timeout=60)
    yield made
    made.shutdown(wait=False, cancel_futures=True)


def wait_until_gone(cluster, pids):
    def alive():
        states = []
        for pid in pids.read_text().split():
            try:
                states.append(pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2][1])
            except OSError:
                continue
        return "".join(states).replace("Z", "")
    cluster.wait(alive)


def wait_for_file(cluster, path):
    cluster.wait(lambda: "" if path.exists() else f"there is no {path}")


# ---- processes ----------------------------------------------------------------------------------

@pytest.mark.parametrize("how, message", [
    ("exit", "exited with code 9"), ("quit", "exited with code 0"), ("segv", "signal 11"),
    ("group", "signal 9"), ("keeper", "watched over it")])
def test_a_crash_fails_its_own_task_and_counts_as_a_try(executor, tmp_path, how, message):
    bystander = total.submit([1, 2], after_file=str(tmp_path / "go"))
    crashing = crash.using(retries=1).submit(how)
    with pytest.raises(quorate.TaskFailed, match=message) as caught:
        crashing.result(WITHIN)
    assert caught.value.verdict == "crashed" and crashing.details().tries == 2
    assert how == "keeper" or b"last words" in crashing.details().output
    assert how != "segv" or b"in string_at" in crashing.details().output
    (tmp_path / "go").touch()
    assert bystander.result(WITHIN) == 3 and bystander.details().tries == 1


def test_a_time_limit_ends_a_task_that_holds_the_interpreter(executor):
    future = hold_the_interpreter.using(time_limit=0.2).submit(600)
    assert future.exception(WITHIN).verdict == "timed_out"
    assert future.details().message == "it did not end within 0.2 s"
    assert double.submit(21).result(WITHIN) == 42


def test_a_task_that_is_cancelled_ends_with_all_its_descendants(shared, executor, tmp_path):
    future = hold_the_interpreter.submit(600, str(tmp_path / "pids"))
    wait_for_file(shared, tmp_path / "pids")
    assert future.running() and not future.cancel()
    with quorate.Tasks(nodes_of(shared), timeout=60) as tasks:
        assert tasks.run(future.run).cancel(future.place) == 1
    assert concurrent.futures.wait([future], WITHIN).done and future.cancelled()
    wait_until_gone(shared, tmp_path / "pids")
    assert where.using(cpu=2, slots={"gpu": 1}).submit().result(WITHIN), "its room is free again"


def test_tasks_end_when_their_worker_is_killed(shared, tmp_path):
    executor = executor_of(shared, pool="killed")
    with worker_of(shared, "task_functions", "--pool", "killed", "--cpu", "1") as worker:
        future = executor.submit(hold_the_interpreter, 600, str(tmp_path / "pids"))
        wait_for_file(shared, tmp_path / "pids")
        os.killpg(worker.pid, signal.SIGKILL)
        wait_until_gone(shared, tmp_path / "pids")
    with quorate.Tasks(nodes_of(shared), pool="killed", timeout=60) as tasks:
        tasks.run(future.run).cancel()
    executor.shutdown()


@pytest.mark.soak
def test_a_held_interpreter_does_not_stop_the_heartbeat(shared):
    with worker_of(shared, "task_functions", "--pool", "held", "--lease", "2"), \
            executor_of(shared, pool="held") as executor:
        future = executor.submit(hold_the_interpreter, 6)
        assert future.result(WITHIN) == "done" and future.details().tries == 1


def test_processes_stay_warm_and_know_their_task(executor):
    futures = list(map(lambda _: where.submit(), range(6)))
    seen = [future.result(WITHIN) for future in futures]
    assert len({pid for pid, _, _ in seen}) <= 2
    assert [each[1:] for each in seen] == [(future.run, future.place) for future in futures]


def test_what_a_task_prints_is_its_output(executor):
    short, long = say.submit(0), say.submit(100_000)
    concurrent.futures.wait([short, long], WITHIN)
    assert short.details().output == b"first\na child: \xff\nC at last"
    output = long.details().output
    assert output.startswith(b"first\n") and output.endswith(b"filler\nC at last")
    assert b" bytes left out ...]" in output and len(output) <= 64 << 10


def test_children_do_not_share_the_connections_of_their_worker(shared):
    ours, theirs = socket.socketpair()
    prepared = []

    @quorate.task
    def use():
        with pytest.raises(OSError):
            theirs.send(b"x")
        return prepared

    worker = quorate.TaskWorker([use], nodes_of(shared), pool="forks", cpu=1, timeout=60,
                                initializer=lambda: prepared.append("once"))
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        with ours, theirs, executor_of(shared, pool="forks") as executor:
            assert [executor.submit(use).result(WITHIN) for _ in range(2)] == [["once"]] * 2
    finally:
        worker.stop()
        thread.join()


# ---- arguments, values and exceptions -----------------------------------------------------------

def test_arguments_and_values_keep_their_types(executor):
    given = (datetime.datetime(2026, 1, 2, 3, 4, 5, 6, datetime.timezone.utc), datetime.date.max,
             datetime.time(1, 2), datetime.timedelta(-1, 2, 3), decimal.Decimal("1.10"), b"\xff",
             uuid.UUID(int=7), pathlib.Path("a/b"), {1: (2,), (3, 4): {5}}, frozenset([1]), 2 ** 80,
             {"$date": "no date"}, {"$input": 0}, "caf\udce9", float("inf"), None, True, [], {},
             datetime.datetime(2026, 10, 25, 2, 30, fold=1), datetime.time(2, 30, fold=1))
    assert echo.submit(**{"$dict": [["a", 1]]}).result(WITHIN) == ((), {"$dict": [["a", 1]]})
    assert repr(echo.submit(*given, self=1).result(WITHIN)) == repr((given, {"self": 1}))
    with pytest.raises(TypeError, match="a Declined cannot be an argument"):
        echo.submit([Declined("visa", 51)])
    with pytest.raises(quorate.TooLarge, match="store its data"):
        echo.submit("x" * 300_000)
    with pytest.raises(ValueError, match="store it, and return where it is"):
        executor.submit(os.urandom, 300_000).result(WITHIN)
    assert double.submit("x" * 100_000).result(WITHIN) == "x" * 200_000


def test_an_exception_has_its_type_and_its_traceback(executor):
    declined, reset, hidden = map(raise_error.submit, ("declined", "connection", "hidden"))
    error = declined.exception(WITHIN)
    assert (type(error), str(error), error.code) == (Declined, "visa was declined", 51)
    assert "in raise_error" in str(error.__cause__) and "task 1 (raise_error) on " in str(
        error.__cause__)
    assert reset.exception(WITHIN).errno == 104
    assert (declined.details().tries, reset.details().tries) == (1, 3), "retry_on"
    with pytest.raises(quorate.TaskFailed, match="Hidden: nobody can import it"):
        hidden.result(WITHIN)


@pytest.mark.parametrize("pickled", [False, True])
@pytest.mark.parametrize("code", [
    "open('/nowhere/x')", "os.rename('/nowhere/a', '/nowhere/b')", "{}[(1, 'a')]",
    "json.loads('{')", "b'\\xff'.decode()", "compile('a b', 'f.py', 'exec')", "import nowhere",
    "decimal.Decimal('x')",
    "subprocess.run('false', check=True)", "next(iter(()))", "zlib.decompress(b'a')",
    "import urllib.error as e; raise e.HTTPError('u', 404, 'no', {}, None)",
    "import configparser; configparser.ConfigParser().get('a', 'b')",
    "import xml.etree.ElementTree as t; t.fromstring('<')",
    "import httpx as h; h.Response(500, request=h.Request('GET', 'http://a')).raise_for_status()",
    "import yaml; yaml.safe_load('{')", "raise ValueError(threading.Lock())"])
def test_exceptions_of_other_programs_survive_the_way(code, pickled):
    with pytest.raises(Exception) as caught:
        exec(code)  # pylint: disable=exec-used
    sent = values.encode_error(caught.value, pickled)
    error = values.decode_error(sent, pickled, "there", quorate.TaskFailed("unknown"))
    assert isinstance(error, caught.type) and str(error) == str(caught.value)
    assert type(error) is caught.type or (not pickled and ("yaml" in code or "urllib" in code))
    for name in ("errno", "filename2", "returncode", "code", "lineno", "pos"):
        assert getattr(error, name, None) == getattr(caught.value, name, None), name


@pytest.mark.parametrize("pickled", [False, True])
def test_a_group_of_exceptions_keeps_its_members(pickled):
    group = ExceptionGroup("all", [KeyError(1), ExceptionGroup("some", [Declined("visa", 51)])])
    sent = values.encode_error(group, pickled)
    error = values.decode_error(sent, pickled, "there", quorate.TaskFailed("unknown"))
    assert repr(error) == repr(group) and error.exceptions[1].exceptions[0].code == 51


class Bomb:
    def __init__(self, path):
        self.path = path

    def __reduce__(self):
        return os.mkdir, (str(self.path),)


def test_nobody_unpickles_who_has_not_agreed_to(shared, tmp_path):
    bomb = zlib.compress(pickle.dumps(Bomb(tmp_path / "exploded")))
    text = quorate.types.put_bytes({}, "value", bomb)
    payloads = [{"pickle": text["value_base64"]},
                {"function": "echo", "args": [{"$input": 0}], "inputs": [text]},
                {"function": "os.mkdir", "args": [str(tmp_path / "exploded")]}, [], "no call"]
    with worker_of(shared, "task_functions", "--pool", "wary", "--cpu", "1"), \
            quorate.Tasks(nodes_of(shared), pool="wary", timeout=60) as tasks:
        run = tasks.run("bombs")
        run.submit(*(quorate.work.Work("bomb", payload, {"labels": ["task:echo"]})
                     for payload in payloads), last=True)
        assert run.wait(WITHIN).counts["failed"] == len(payloads)
    with pytest.raises(pickle.UnpicklingError):
        values.decode_value(bomb, may_unpickle=False)
    call = json.dumps([["os", "mkdir"], [str(tmp_path / "exploded")], {}]).encode()
    for form in (bomb, call):
        forged = json.dumps({"text": "", "traceback": "",
                             "whole": values.base64.b64encode(form).decode()}).encode()
        otherwise = quorate.TaskFailed("unknown")
        assert values.decode_error(forged, False, "", otherwise) is otherwise
    assert not (tmp_path / "exploded").exists()


# ---- futures ------------------------------------------------------------------------------------

def test_futures_are_arguments_of_other_calls(executor, tmp_path):
    first = total.submit([1, 2], after_file=str(tmp_path / "go"))
    doubled = [double.submit(first), double.submit(number=10)]
    last = executor.submit(lambda parts: parts["sum"] + 1, {"sum": total.submit(doubled)})
    assert doubled[0].details().why == "task 1 must end first"
    (tmp_path / "go").touch()
    assert last.result(WITHIN) == 27
    with pytest.raises(TypeError, match="takes JSON"):
        double.submit(last)

    failed = raise_error.submit("declined")
    follower, cleanup = double.submit(double.submit(failed)), double.using(after=[failed]).submit(1)
    error = follower.exception(WITHIN)
    assert error.verdict == "not_run" and isinstance(error.__cause__.__cause__, Declined)
    assert cleanup.result(WITHIN) == 2


def test_a_call_waits_here_for_futures_that_the_cluster_cannot_follow(shared, executor, tmp_path,
                                                                      monkeypatch):
    monkeypatch.setattr(quorate.executor, "_OTHERS_MOST", 2)
    with executor_of(shared) as other:
        foreign = other.submit(total, [5], after_file=str(tmp_path / "go"))
        many = total.submit([foreign, *map(double.submit, range(4))])
        chain = [double.submit(foreign)]
        for _ in range(600):
            chain.append(double.submit(chain[-1]))
        assert not many.place and chain[0].cancel()
        assert chain[-1].exception(WITHIN).verdict == "not_run"
        (tmp_path / "go").touch()
        assert many.result(WITHIN) == 17


def test_an_executor_goes_on_after_its_run_has_ended(shared):
    with executor_of(shared, plan={"seal_after": 0.05}) as executor, \
            quorate.Tasks(nodes_of(shared), timeout=60) as tasks:
        first = executor.submit(double, 1)
        assert tasks.run(first.run).wait(WITHIN).passed
        second = executor.submit(double, first)
        assert second.result(WITHIN) == 4 and second.run != first.run
        again = tasks.run(second.run).retry(second.place)
        assert [result.value for result in again.follow()] == [4]


def test_a_task_can_submit_tasks(executor):
    assert fan_out.submit(3).result(WITHIN) == [0, 2, 4]


def test_a_call_that_no_worker_can_run_says_why_and_can_be_cancelled(executor, caplog, monkeypatch,
                                                                     shared):
    monkeypatch.setattr(quorate.executor, "_WAIT", 0.05)
    future = quorate.task(name="dubble")(abs).submit(1)
    shared.wait(lambda: "" if "no worker has the function dubble" in caplog.text else "no warning")
    assert not future.running() and future.cancel() and future.cancelled()
    assert list(concurrent.futures.as_completed([future], WITHIN)) == [future]


def test_a_python_worker_leaves_commands_to_others(shared, executor):
    assert double.submit(1).result(WITHIN) == 2  # the worker has started
    with quorate.Tasks(nodes_of(shared), timeout=60) as tasks:
        run = tasks.run("command")
        run.submit(quorate.command("true"), last=True)
        why = "the workers of the pool run only their own functions"
        assert run.info()["waits"] == [{"why": why, "stuck": True, "tasks": 1}]
        run.cancel()


def test_asyncio_awaits_futures(executor):
    async def work():
        loop = asyncio.get_running_loop()
        return await asyncio.gather(loop.run_in_executor(executor, pow, 2, 5), double.submit(4))

    assert asyncio.run(asyncio.wait_for(work(), WITHIN)) == [32, 8]


def test_a_map_that_is_left_cancels_the_rest(shared, tmp_path):
    with executor_of(shared, needs={"cpu": 2}) as executor:
        paths = [tmp_path, tmp_path / "go", tmp_path / "never", tmp_path / "never"]
        results = executor.map(wait_for, paths)
        next(results)
        results.close()
        (tmp_path / "go").touch()


PROGRAM = """
import concurrent.futures, dataclasses, math, quorate

@dataclasses.dataclass
class Root:
    value: float

class Negative(ArithmeticError):
    pass

def root(number):
    if number < 0:
        raise Negative(number)
    return Root(math.sqrt(number))

if __name__ == "__main__":
    executor = EXECUTOR
    print(list(executor.map(root, range(7), chunksize=3)))
    futures = [executor.submit(root, number) for number in (4, -1)]
    for future in sorted(concurrent.futures.as_completed(futures), key=futures.index):
        try:
            print(future.result() == Root(2.0))
        except Negative as error:
            print(repr(error), "raise Negative(number)" in str(error.__cause__))
    executor.submit(root, 9).add_done_callback(lambda last: print(last.result()))
"""


DEFINITIONS = """
import abc, concurrent.futures, dataclasses, enum, functools, quorate, threading, typing

RATE, seen = 1, []

class Priced(abc.ABC):
    made = 0
    def price(self):
        seen.append(self)
        return RATE

class Item(Priced, typing.Generic[typing.AnyStr]):
    pass

class Refused(Priced, Exception):
    pass

class Color(enum.Enum):
    RED = 1
    def price(self):
        return RATE

@dataclasses.dataclass(slots=True)
class Point:
    x: int

class Pair(typing.NamedTuple):
    x: int

@functools.lru_cache(maxsize=None)
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

def make(point):
    Priced.made += 1
    item = Item()
    seen.append(threading.Lock())
    return item, Color.RED, [Point(point.x), Pair(2), Item, make, fibonacci]

def refuse():
    raise Refused()

with EXECUTOR as executor:
    made, refused = executor.submit(make, Point(1)), executor.submit(refuse)
    print(executor.submit(fibonacci, 80).result())
    print(repr(executor.submit(abs, threading.Lock()).exception()))
item, color, others = made.result()
RATE = 2
print(Priced.made, item.price(), refused.exception().price(), color.price(), len(seen))
print(type(item) is Item, others == [Point(1), Pair(2), Item, make, fibonacci])
"""


@pytest.mark.parametrize("program, end", [(PROGRAM, "Root(value=3.0)\n"),
                                          (DEFINITIONS, "0 2 2 2 2\nTrue True\n")],
                         ids=["calls", "definitions"])
def test_a_program_needs_one_other_line(shared, tmp_path, program, end):
    def output_of(executor):
        (tmp_path / "program.py").write_text(program.replace("EXECUTOR", executor))
        return subprocess.run([sys.executable, tmp_path / "program.py"], text=True, check=True,
                              stdout=subprocess.PIPE, timeout=WITHIN,
                              env={**os.environ, "PYTHONPATH": PACKAGE,
                                   "QUORATE_NODES": nodes_of(shared)[0]}).stdout

    expected = output_of("concurrent.futures.ProcessPoolExecutor(2)")
    assert output_of("quorate.Executor()") == expected and expected.endswith(end)


def test_each_call_has_its_own_copy_of_a_class(executor):
    class Scale:
        factor = 1

        def get(self):
            if not hasattr(Scale, "known"):
                Scale.known = Scale.factor
            return Scale.known

    for Scale.factor in range(5):  # more calls than processes
        assert executor.submit(Scale().get).result(WITHIN) == Scale.factor
    made = executor.submit(Scale)
    passed_on = executor.submit(lambda scale: scale, made)
    Scale.factor = 7
    check = executor.submit(lambda a, b: (type(a) is type(b) is Scale, a.get()), made, passed_on)
    assert check.result(WITHIN) == (True, 7) and type(passed_on.result(WITHIN)) is Scale
    assert Scale.factor == 7 and not hasattr(Scale, "known")


def test_what_an_executor_cannot_do_is_explained(executor):
    main = {"__name__": "__main__", "LOCK": threading.Lock(), "pickle": pickle}
    exec("def locked(): return LOCK.locked()\n"  # pylint: disable=exec-used
         "def dump(): return pickle.dumps(dump)", main)
    locked = executor.submit(main["locked"])
    assert "locked uses the global variable LOCK" in str(locked.exception(WITHIN))
    assert executor.submit(abs, locked).exception(WITHIN).verdict == "not_run"
    assert "is not on the worker" in str(executor.submit(main["dump"]).exception(WITHIN))
    with pytest.raises(pickle.UnpicklingError, match="main of the main program"):
        values.decode_value(zlib.compress(b"c__main__\nmain\n."), may_unpickle=True)
    with pytest.raises(TypeError, match="no max_workers"):
        quorate.Executor(2)


@pytest.mark.soak
def test_futures_end_once_while_nodes_and_workers_are_killed(cluster):
    words = ("task_functions", "--cpu", "2", "--lease", "2")
    with quorate.Executor(nodes_of(cluster), timeout=WITHIN) as executor:
        sums = [executor.submit(total, [])]

        def add(numbers):
            for number in numbers:
                sums.append(executor.submit(total, [sums[-1], executor.submit(double, number)]))

        for victim in [*cluster.nodes.values()] * 2:
            with worker_of(cluster, *words):
                add(range(50))
                victim.kill()
                victim.start()
                add(range(50, 100))
                sums[-40].result(WITHIN)
        with worker_of(cluster, *words):
            assert sums[-1].result(WITHIN) == 6 * 9900
