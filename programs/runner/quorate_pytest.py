# SPDX-License-Identifier: Apache-2.0
"""The pytest worker of `quorate test pytest`.

This plugin turns a pytest process into a long-lived worker. It collects the tests as pytest does.
Then it receives one file after another through a pipe, runs it, and reports each test. On exit it
sends a log for the controller, which is quorate_controller.py.

Fixtures stay alive between files. After each test, pytest tears down the fixtures that the next
test does not need. After the last test of a file, this plugin asks for the next file at that point.

If the project has a plugin or hook that is not known to be safe in parallel, the run starts again
as one plain pytest. This plugin then only observes it, and writes its results to a file.

Each message in either direction is a line with one JSON object.

PYTEST_DONT_REWRITE: this module has no assertions, and rewriting it would slow down each start.
"""

import ast
import base64
import collections
import json
import os
import pathlib
import shutil
import socket
import sys
import tempfile
import zlib

import pytest

SETTINGS = json.loads(os.environ.pop("QUORATE_PYTEST"))
FOLDER = os.path.dirname(os.path.abspath(__file__))
ROLE = os.environ.pop("QUORATE_PYTEST_CONTROLLER", None)
# The controller's input for the workers.
START = ast.literal_eval(os.environ.pop("QUORATE_PYTEST_START", "{}"))

if ROLE is not None:
    from quorate_controller import Controller

    for variable in ("WORKER", "WORKER_COUNT", "TESTRUNUID"):
        del os.environ["PYTEST_XDIST_" + variable]

# The modules of the plugins that reach the same verdict in a parallel run.
SAFE_PLUGINS = {
    "_hypothesis_pytestplugin",
    "_pytest",
    "anyio",
    "hypothesis",
    "pytest_asyncio",
    "pytest_cov",
    "pytest_django",
    "pytest_html",
    "pytest_locust",
    "pytest_metadata",
    "pytest_mock",
    "pytest_randomly",
    "pytest_rerunfailures",
    "pytest_timeout",
    "quorate_controller",
    "quorate_pytest",
    "syrupy",
    "xdist",
}
# The hooks that a project may implement. They see neither the whole session nor any result.
SAFE_HOOKS = {
    "pytest_" + name
    for name in """
    addhooks addoption assertrepr_compare collect_directory collect_file collection_modifyitems
    configure fixture_post_finalizer fixture_setup generate_tests ignore_collect itemcollected
    make_parametrize_id markeval_namespace pycollect_makeitem pycollect_makemodule pyfunc_call
    report_header runtest_call runtest_setup runtest_teardown""".split()
}


def _restore_paths():
    """Hides this plugin and its directory from tests and their subprocesses."""
    sys.path[:] = [path for path in sys.path if path != FOLDER]
    for variable, value in SETTINGS["restore"].items():
        if value is None:
            os.environ.pop(variable, None)
        else:
            os.environ[variable] = value


_restore_paths()


def describe_environment(config):
    """Returns what refuse_other_environment() compares, and the folder of the configuration."""
    plugins = config.pluginmanager
    is_in_project = sys.prefix.startswith(f"{config.rootpath}/")
    return {
        "version": pytest.__version__,
        "prefix": sys.prefix if is_in_project else "",
        "plugins": [plugins.get_name(each) for each, _ in plugins.list_plugin_distinfo()],
        "root": str(config.rootpath) if config.inipath else "",
    }


def refuse_other_environment(plugins):
    """Rejects a pytest that differs from the client's: it might skip tests or checks."""
    here = f"quorate: this worker has pytest {pytest.__version__} in {sys.prefix}, but"
    if START.get("version", pytest.__version__) != pytest.__version__:
        raise pytest.UsageError(f"{here} the client has {START['version']}")
    if START.get("prefix", "") not in ("", sys.prefix):
        raise pytest.UsageError(
            f"{here} the client uses {START['prefix']}; a set-up command "
            "in quorate-test.json can create that on the workers"
        )
    missing = [name for name in START.get("plugins", []) if not plugins.has_plugin(name)]
    if missing:
        raise pytest.UsageError(f"{here} not the client's plugins {', '.join(missing)}")


def leave_for_plain_run(config, reason):
    """Ends this process, and leaves a note that makes Quorate run one plain pytest instead."""
    environment = describe_environment(config)
    note = {"reason": reason, "root": environment["root"], "start": ascii(environment)}
    draft = pathlib.Path(FOLDER, f"plain.{os.getpid()}")
    draft.write_text(json.dumps(note), encoding="utf-8")
    draft.replace(draft.with_name("plain"))
    raise pytest.UsageError(f"quorate: the tests cannot run in parallel, because {reason}")


def check_hooks(config):
    """Leaves for a plain run unless every hook that is implemented is known to be safe."""
    plugins = config.pluginmanager
    installed = {
        getattr(plugin, "__name__", "").partition(".")[0]: (
            distribution.project_name,
            plugins.get_name(plugin),
        )
        for plugin, distribution in plugins.list_plugin_distinfo()
    }
    hooks = collections.defaultdict(set)  # by module and file
    for name, hook in vars(plugins.hook).items():
        for each in hook.get_hookimpls() if name.startswith("pytest_") else []:
            module = getattr(each.function, "__module__", None) or each.plugin_name
            file = getattr(getattr(each.function, "__code__", None), "co_filename", module)
            hooks[module.partition(".")[0], file].add(name)
    for (module, file), names in sorted(hooks.items()):
        if module in SAFE_PLUGINS:
            continue
        if module in installed:
            project, entry_point = installed[module]
            leave_for_plain_run(
                config,
                f"the plugin {project} is not known to be safe in parallel; if the tests "
                f"do not need it, pass -p no:{entry_point}",
            )
        # A file that collects the output of pytest-xdist's workers is written for parallel runs.
        is_parallel = "pytest_testnodedown" in names and not names & {
            "pytest_collection",
            "pytest_runtestloop",
        }
        if names - SAFE_HOOKS and not is_parallel:
            leave_for_plain_run(
                config,
                f"the hook {min(names - SAFE_HOOKS)} in {os.path.relpath(file)} is not "
                "known to be safe in parallel",
            )


class Pipe:
    """Lines of JSON to and from the process that distributes the tests."""

    def __init__(self, reading, writing):
        for descriptor in (reading, writing):
            os.set_inheritable(descriptor, False)
        self._input = os.fdopen(reading, encoding="utf-8")
        self._output = writing
        self._process = os.getpid()

    def send(self, kind, **fields):
        if os.getpid() != self._process:  # a test has forked, and the child returned into pytest
            return
        line = json.dumps({"type": kind, **fields}).encode() + b"\n"
        while line:
            line = line[os.write(self._output, line) :]

    def receive(self):
        line = self._input.readline()
        return json.loads(line) if line else {"type": "quit"}


class NextTest:
    """A lazy proxy for the first test of the next file. Accessing it requests that file."""

    def __init__(self, worker):
        self._worker = worker

    def listchain(self):
        nodes = self._worker.next_nodes()
        return nodes[0].listchain() if nodes else []

    def __getattr__(self, name):
        nodes = self._worker.next_nodes()
        if name.startswith("__") or not nodes:
            raise AttributeError(name)
        return getattr(nodes[0], name)


def file_of(node):
    """Returns the file of a node, or None for a directory. Old pytest treats packages as files."""
    while node is not None and (
        isinstance(node, pytest.Package) or not isinstance(node, pytest.File)
    ):
        node = node.parent
    return node


def groups_of(item):
    """The names in @pytest.mark.xdist_group("name"): tests that must share a process."""
    return [
        str([*mark.args, *mark.kwargs.values(), "default"][0])
        for mark in item.iter_markers("xdist_group")
    ]


def group_of(item):
    return [*groups_of(item), ""][0]


def join_groups(items):
    """Moves the tests of all files that share a group into the file with the smallest name."""
    joined, first_files = {}, {}

    def owner_of(file):
        while file in joined:
            file = joined[file]
        return file

    for file, tests in items.items():
        for group in {group for item in tests for group in groups_of(item)}:
            owners = {owner_of(file), owner_of(first_files.setdefault(group, file))}
            joined.update(dict.fromkeys(owners - {min(owners)}, min(owners)))
    before = dict(items)
    items.update({file: [] for file in before})
    for file, tests in before.items():
        items[owner_of(file)] += tests


def shortened(text):
    """Keeps the beginning and the end, as output.h does. A test may write gigabytes."""
    head, tail = 16 * 1024, 48 * 1024
    left_out = len(text) - head - tail
    if left_out <= 0:
        return text
    return f"{text[:head]}\n[... {left_out} characters left out ...]\n{text[-tail:]}"


class Result:
    """Combines the setup, call and teardown reports of one test."""

    def __init__(self):
        self.fields = {
            "outcome": "passed",
            "seconds": 0.0,
            "message": "",
            "detail": "",
            "output": "",
            "place": "",
        }
        self.is_rerun = False  # another attempt follows

    def add(self, report):
        if report.outcome == "rerun":  # by pytest-rerunfailures: only the last attempt counts
            self.__init__()
            self.is_rerun = True
            return
        self.is_rerun = self.is_rerun and getattr(report, "when", "") != "setup"
        self.fields["seconds"] += getattr(report, "duration", 0.0)
        if report.failed:
            self._fail(report)
        elif hasattr(report, "wasxfail") and self.fields["outcome"] != "failed":
            self.fields["outcome"] = "xfailed" if report.skipped else "xpassed"
            self.fields["message"] = str(report.wasxfail)
        elif report.skipped and self.fields["outcome"] != "failed":
            self._skip(report)

    def _skip(self, report):
        self.fields["outcome"] = "skipped"
        if isinstance(report.longrepr, tuple):
            path, line, reason = report.longrepr
            self.fields["message"] = reason.removeprefix("Skipped: ")
            self.fields["place"] = f"{os.path.relpath(path)}:{line}"
        else:
            self.fields["message"] = str(report.longrepr)

    def _fail(self, report):
        text = str(report.longrepr)
        lines = [line for line in text.splitlines() if line[:1] in (">", "E")]
        crash = getattr(report.longrepr, "reprcrash", None)
        if self.fields["outcome"] != "failed":
            when = getattr(report, "when", "collect")
            before = "" if when == "call" else f"error in {when}: "
            message = crash.message if crash else (lines or text.splitlines() or [""])[-1]
            first = (message.splitlines() or [""])[0]
            self.fields["message"] = before + first.removeprefix("E ").strip()
            self.fields["place"] = f"{os.path.relpath(crash.path)}:{crash.lineno}" if crash else ""
            self.fields["detail"] = "\n".join(lines[-10:])
        self.fields["outcome"] = "failed"
        for title, content in [("", text), *getattr(report, "sections", [])]:
            heading = f"---- {title} ----\n" if title else ""
            self.fields["output"] += heading + shortened(content).rstrip("\n") + "\n"


class Log:
    """Everything that the controller needs from this process."""

    def __init__(self):
        self.attempts = []
        self.warnings = {}
        self.coverage = None  # the folder of the data files

    def add(self, config, name, result, reports):
        fields = [
            config.hook.pytest_report_to_serializable(config=config, report=report)
            for report in reports
        ]
        self.attempts.append(
            json.dumps(
                {"name": name, "failed": result["outcome"] == "failed", "reports": fields},
                default=str,
                skipkeys=True,
            )
        )

    def pack(self, config, ids):
        files = sorted(pathlib.Path(self.coverage).iterdir()) if self.coverage else []
        rest = json.dumps(
            {
                "worker": SETTINGS["worker"],
                "ids": ids,
                "warnings": list(self.warnings),
                "output": ascii(config.workeroutput),
                "coverage": [base64.b64encode(file.read_bytes()).decode() for file in files],
            }
        )
        if self.coverage:
            shutil.rmtree(self.coverage, ignore_errors=True)
        text = f'{{"attempts": [{",".join(self.attempts)}], {rest[1:]}'
        return base64.b64encode(zlib.compress(text.encode(), 1)).decode()


class Worker:
    """The plugin's hooks, and the loop over the files that it receives."""

    def __init__(self):
        self.pipe = Pipe(SETTINGS["read"], SETTINGS["write"])
        self.log = Log()
        self.session = None
        self.nodes = {}  # by file: what was found in it without importing it
        self.items = {}  # by file: its tests, once the file is imported
        self.names = {}  # by test: its id, with a number if several tests have that id
        self.problems = {}  # by file or directory: the results of failed or skipped collection
        self.result = Result()
        self.reports = []  # for the running test
        self.command = None
        self.has_asked = False
        self.holds_session = False
        self.failures = 0
        self.has_failed_reports = False
        self.status = None  # the exit code that follows from the test results; None until the end

    # ---- start ----------------------------------------------------------------------------------

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config):
        """pytest-cov erases data files when it starts, so each process needs its own folder."""
        refuse_other_environment(early_config.pluginmanager)
        if getattr(early_config.known_args_namespace, "cov_source", None):
            self.log.coverage = tempfile.mkdtemp(prefix="coverage-", dir=FOLDER)
            os.environ["COVERAGE_FILE"] = os.path.join(self.log.coverage, ".coverage")
        yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config):
        """Makes this process a worker, before other plugins look at the configuration.

        The exit code of the process is 0 unless something has failed that is not a test.
        """
        self._become_worker(config)
        outcome = yield
        if outcome.excinfo is None and outcome.get_result() == self.status:
            outcome.force_result(0)

    @staticmethod
    def _become_worker(config):
        inputs = START.get("inputs", [{}])
        config.workerinput = {
            "workerid": SETTINGS["worker"],
            "workercount": SETTINGS["workers"],
            "testrunuid": SETTINGS["run"],
            "randomly_seed": SETTINGS["seed"],
            "mainargv": sys.argv,
            **inputs[int(SETTINGS["worker"][2:]) % len(inputs)],
            # The log carries the data files, so pytest-cov can act as on a single machine.
            "cov_master_host": socket.gethostname(),
            "cov_master_topdir": os.getcwd(),
        }
        config.workeroutput = {}
        config.option.maxfail = 0
        config.option.usepdb = False
        config.option.no_header = True
        if config.option.basetemp:  # pytest empties this directory, so it cannot be shared
            os.makedirs(config.option.basetemp, exist_ok=True)
            config.option.basetemp = os.path.join(config.option.basetemp, f"worker-{os.getpid()}")
        if hasattr(config.option, "numprocesses"):  # "-n 4" in the project's settings
            config.option.numprocesses = None
            config.option.distload = False
            config.option.dist = "no"
            config.option.tx = []
        if START.get("remote") and "pytest_rerunfailures" in sys.modules:
            # It would connect to the controller on 127.0.0.1, which is another machine.
            sys.modules["pytest_rerunfailures"].HAS_PYTEST_HANDLECRASHITEM = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection(self, session):
        self.session = session
        original = session.genitems
        if not SETTINGS["whole"]:
            session.genitems = lambda node: self._keep(node) if file_of(node) else original(node)
        session.perform_collect()
        session.genitems = original
        check_hooks(session.config)
        self._check_files(session.config, [*session.items, *sum(self.nodes.values(), [])])
        self._name(session.items)
        for item in session.items:
            self.items.setdefault(self._name_of(item), []).append(item)
        join_groups(self.items)
        self.nodes.update(self.items)
        lost = []
        for path in list(self.problems):
            if (session.config.rootpath / path).is_file():
                self.nodes.setdefault(path, [])
            else:
                lost += self.problems[path]
        self.pipe.send("files", files=list(self.nodes), lost=lost)
        return True

    def _check_files(self, config, nodes):
        """Files are distributed by their ids, but those outside the rootdir may have none."""
        paths = {}
        for node in nodes:
            name, path = self._name_of(node), (file_of(node) or node).path
            if not name or paths.setdefault(name, path) != path:
                leave_for_plain_run(
                    config,
                    f"{os.path.relpath(path)} is outside the rootdir of "
                    "pytest, and has no unique id",
                )

    def _name(self, items):
        """Numbers duplicate IDs, because a second result would be mistaken for a retry."""
        counts = collections.Counter()
        for item in items:
            counts[item.nodeid] += 1
            number = counts[item.nodeid]
            self.names[id(item)] = item.nodeid + (f" #{number}" if number > 1 else "")

    @staticmethod
    def _name_of(node):
        return (file_of(node) or node).nodeid

    def _keep(self, node):
        self.nodes.setdefault(self._name_of(node), []).append(node)
        return []

    # ---- the loop -------------------------------------------------------------------------------

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session):
        while self._wait_for_command()["type"] != "quit":
            command, self.command = self.command, None
            self.has_asked = False
            if command["type"] in ("run", "list"):
                (self._run if command["type"] == "run" else self._list)(session, command)
                self.pipe.send("ended")
        self._end_session(session)
        objection = session.shouldfail or session.shouldstop  # set by a plugin
        if objection:
            print(f"\nthe session was stopped: {objection}")
            session.testsfailed += 1
        self.status = 1 if self.has_failed_reports else 0 if session.testscollected else 5
        self.status = -1 if objection else self.status
        return True

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session, exitstatus):
        session.config.workeroutput.update(
            exitstatus=int(exitstatus), shouldfail=False, shouldstop=False
        )
        yield
        if self.status is not None:  # sent here, because pytest_unconfigure may not return
            self.pipe.send("log", log=self.log.pack(session.config, list(self.names.values())))

    def _wait_for_command(self):
        if self.command is None:
            if not self.has_asked:
                self.pipe.send("ready")
            self.command = self.pipe.receive()
        return self.command

    def next_nodes(self):
        """Returns the nodes of the next file.

        If no file is available yet, the command says which fixtures to tear down: all ("idle"), or
        all except those of the session ("hold").
        """
        if not self.has_asked:
            self.has_asked = True
            self.pipe.send("ready")
            self.command = self.pipe.receive()
            self.holds_session = self.command["type"] == "hold"
            if self.command["type"] in ("idle", "hold"):
                self.command = None
        if self.command is None and self.holds_session:
            return [self.session]
        is_file = self.command is not None and self.command["type"] == "run"
        if not is_file:
            return None
        file = self.command["file"]
        nodes = self._chosen(self.command) if file in self.items else self.nodes.get(file)
        return nodes or [self.session]

    def _import(self, session, command):
        """Returns the selected tests of a file. Collection errors are sent as separate results."""
        self.pipe.send("begun")
        file = command["file"]
        self._collect(session, file)
        items = self._chosen(command)
        problems = self.problems.get(file, [])
        if file not in self.nodes:
            failures = [
                each
                for results in self.problems.values()
                for each in results
                if each["outcome"] == "failed"
            ]
            problems = [
                {
                    **Result().fields,
                    "name": file,
                    "outcome": "failed",
                    "message": "pytest finds no test of this file here",
                    "output": "".join(each["output"] for each in failures[:3]),
                }
            ]
        if command["without"] or not command["names"] or len(items) < len(command["names"]):
            for result in problems:
                self.pipe.send("result", **result)
        return items

    def _chosen(self, command):
        items, names = self.items[command["file"]], set(command["names"])
        if not command["without"] and names.difference(self.names[id(item)] for item in items):
            # join_groups() may have moved them to another file.
            items = [item for tests in self.items.values() for item in tests]
        return [
            item
            for item in items
            if not names or (self.names[id(item)] in names) != command["without"]
        ]

    def _list(self, session, command):
        items = self._import(session, command)
        self.pipe.send(
            "found",
            names=[self.names[id(item)] for item in items],
            groups=[group_of(item) for item in items],
        )

    def _run(self, session, command):
        items = self._import(session, command)
        self.pipe.send("found", names=[self.names[id(item)] for item in items])
        if items:
            self._end_old_fixtures(session, items[0])
        for item, following in zip(items, [*items[1:], NextTest(self)]):
            if self._must_stop():
                break
            name = self.names[id(item)]
            self.pipe.send("started", name=name)
            self.result, self.reports = Result(), []
            session.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            self.failures += self.result.fields["outcome"] == "failed"
            self.pipe.send("result", name=name, group=group_of(item), **self.result.fields)
            self.log.add(session.config, name, self.result.fields, self.reports)

    def _must_stop(self):
        """True if this worker has reached the failure limit, or the run has been stopped."""
        return 0 < SETTINGS["failures_max"] <= self.failures or os.path.exists(SETTINGS["stop"])

    def _collect(self, session, file):
        if file not in self.items:
            items = [item for node in self.nodes.get(file, []) for item in session.genitems(node)]
            check_hooks(session.config)  # a test file can load plugins
            session.items = items
            session.config.hook.pytest_collection_modifyitems(
                session=session, config=session.config, items=items
            )
            self.items[file] = items
            self._name(items)

    def _end_old_fixtures(self, session, item):
        """Tears down fixtures that were kept for a file that turned out to have no tests."""
        try:
            session._setupstate.teardown_exact(item)
        except BaseException as error:  # the fixture's tests have already been reported
            self.pipe.send(
                "result",
                name=f"fixtures before {item.nodeid}",
                outcome="failed",
                seconds=0.0,
                message=f"error in teardown: {error!r}",
                detail="",
                output="",
                place="",
            )

    def _end_session(self, session):
        """Tears down the kept session fixtures. Errors are reported as a separate result."""
        try:
            session._setupstate.teardown_exact(None)
        except BaseException as error:  # pytest.fail() does not raise an Exception
            self.pipe.send(
                "result",
                name="fixtures of the session",
                group=SETTINGS["run"],
                outcome="failed",
                seconds=0.0,
                message=f"error in teardown: {error!r}",
                detail="",
                output="",
                place="",
            )

    # ---- reports --------------------------------------------------------------------------------

    def pytest_runtest_logreport(self, report):
        self.result.add(report)
        self.reports.append(report)
        self.has_failed_reports |= report.failed and not hasattr(report, "wasxfail")

    def pytest_collectreport(self, report):
        if not report.passed:
            result, name = Result(), report.nodeid or "."
            result.add(report)
            self.problems.setdefault(name.partition("::")[0], []).append(
                {"name": name, **result.fields}
            )
            self.log.add(self.session.config, name, result.fields, [report])
            self.has_failed_reports |= report.failed

    def pytest_warning_recorded(self, warning_message, when, nodeid):
        if when != "config":  # the controller records those itself
            each = warning_message
            self.log.warnings[
                str(each.message),
                each.category.__name__,
                str(each.filename),
                each.lineno,
                when,
                nodeid,
            ] = None


class Observer:
    """Writes the results of a plain pytest to a file, as messages like those of a Worker."""

    def __init__(self):
        self.file = None
        self.process = os.getpid()
        self.results = {}  # of the running tests; pytest-xdist runs several at a time

    def _write(self, kind, **fields):
        if os.getpid() == self.process:
            self.file = self.file or open(SETTINGS["report"], "w", encoding="utf-8")
            print(json.dumps({"type": kind, **fields}), file=self.file, flush=True)

    def pytest_load_initial_conftests(self, early_config):
        refuse_other_environment(early_config.pluginmanager)

    def pytest_collectreport(self, report):
        if not report.passed:
            result = Result()
            result.add(report)
            self._write("result", name=report.nodeid or ".", **result.fields)

    def pytest_runtest_logstart(self, nodeid):
        self._write("started", name=nodeid)

    def pytest_runtest_logreport(self, report):
        self.results.setdefault(report.nodeid, Result()).add(report)

    def pytest_runtest_logfinish(self, nodeid):
        if nodeid in self.results and not self.results[nodeid].is_rerun:
            self._write("result", name=nodeid, **self.results.pop(nodeid).fields)

    def pytest_unconfigure(self):
        for nodeid, result in self.results.items():
            if result.fields["outcome"] == "failed":
                self._write("result", name=nodeid, **result.fields)
        self._write("ended")


def pytest_addoption(pluginmanager):
    """The first hook that pytest calls."""
    if "report" in SETTINGS:
        pluginmanager.register(Observer(), "quorate_observer")
    elif ROLE is None:
        pluginmanager.register(Worker(), "quorate_worker")
    else:
        pipe = Pipe(SETTINGS["read"], SETTINGS["write"])
        pluginmanager.register(Controller(pipe, SETTINGS, FOLDER, ROLE), "quorate_controller")
