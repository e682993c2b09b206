# SPDX-License-Identifier: Apache-2.0
"""The pytest worker of `quorate test pytest`.

This plugin turns a pytest process into a worker that stays alive. It finds the test files, but
imports none of them. Then it receives one file after the other through a pipe, runs it, and reports
each test.

Fixtures stay alive between files. pytest decides after each test which fixtures the next test still
needs. After the last test of a file this plugin asks for the next file at exactly that moment.

Each message in either direction is a line with one JSON object.
"""
import json
import os
import socket
import sys

import pytest

SETTINGS = json.loads(os.environ.pop("QUORATE_PYTEST"))


def _restore_paths():
    """Tests and their processes must not see how this file was found."""
    folder = os.path.dirname(os.path.abspath(__file__))
    sys.path[:] = [path for path in sys.path if path != folder]
    if SETTINGS["pythonpath"] is None:
        os.environ.pop("PYTHONPATH", None)
    else:
        os.environ["PYTHONPATH"] = SETTINGS["pythonpath"]


_restore_paths()


class Pipe:
    """Lines of JSON to and from the process that distributes the tests."""

    def __init__(self, reading, writing):
        for descriptor in (reading, writing):
            os.set_inheritable(descriptor, False)
        self._input = os.fdopen(reading, encoding="utf-8")
        self._output = writing
        self._process = os.getpid()

    def send(self, kind, **fields):
        if os.getpid() != self._process:  # a test has forked, and the child came back to pytest
            return
        line = json.dumps({"type": kind, **fields}).encode() + b"\n"
        while line:
            line = line[os.write(self._output, line):]

    def receive(self):
        line = self._input.readline()
        return json.loads(line) if line else {"type": "quit"}


class NextTest:
    """Stands for the first test of the next file, which is known only when somebody asks."""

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
    """The file that a node lies in; None for folders. In old versions a package is a file, too."""
    while node is not None and (isinstance(node, pytest.Package)
                                or not isinstance(node, pytest.File)):
        node = node.parent
    return node


def group_of(item):
    """The name in @pytest.mark.xdist_group("name"): tests that must not run at the same time."""
    mark = item.get_closest_marker("xdist_group")
    names = [*mark.args, *mark.kwargs.values(), "default"] if mark else [""]
    return str(names[0])


def shortened(text):
    """The beginning and the end, as other tests have them. A test may write gigabytes."""
    head, tail = 16 * 1024, 48 * 1024
    left_out = len(text) - head - tail
    if left_out <= 0:
        return text
    return f"{text[:head]}\n[... {left_out} characters left out ...]\n{text[-tail:]}"


class Result:
    """What the reports of one test add up to."""

    def __init__(self):
        self.fields = {"outcome": "passed", "seconds": 0.0, "message": "", "detail": "",
                       "output": "", "place": ""}

    def add(self, report):
        if report.outcome == "rerun":  # by pytest-rerunfailures: only the last attempt counts
            self.__init__()
            return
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


class Worker:
    """The plugin's hooks, and the loop over the files that it receives."""

    def __init__(self):
        self.pipe = Pipe(SETTINGS["read"], SETTINGS["write"])
        self.session = None
        self.nodes = {}   # by file: what was found in it without importing it
        self.items = {}   # by file: its tests, once it was imported
        self.result = Result()
        self.lost = []    # reports of folders and files that could not be collected
        self.command = None
        self.has_asked = False
        self.holds_session = False
        self.failures = 0

    # ---- start ----------------------------------------------------------------------------------

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config):
        """Before all plugins look at it: this is a worker, like one of pytest-xdist."""
        config.workerinput = {
            "workerid": SETTINGS["worker"], "workercount": SETTINGS["workers"],
            "testrunuid": SETTINGS["run"], "randomly_seed": SETTINGS["seed"],
            "mainargv": sys.argv, "cov_master_host": socket.gethostname(),
            "cov_master_topdir": str(config.rootpath), "cov_master_rsync_roots": []}
        config.workeroutput = {}
        config.option.maxfail = 0
        config.option.usepdb = False
        if hasattr(config.option, "numprocesses"):  # "-n 4" in the project's settings
            config.option.numprocesses = None
            config.option.dist = "no"
            config.option.tx = []
        yield

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self, config):
        # "-p no:terminal" would make pytest refuse the options of the reporter.
        reporter = config.pluginmanager.getplugin("terminalreporter")
        if reporter is not None:
            config.pluginmanager.unregister(reporter)

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection(self, session):
        self.session = session
        original = session.genitems
        if not SETTINGS["whole"]:
            session.genitems = lambda node: self._keep(node) if file_of(node) else original(node)
        session.perform_collect()
        session.genitems = original
        for item in session.items:
            self.items.setdefault(self._name_of(item), []).append(item)
        self.nodes.update(self.items)
        self.pipe.send("files", files=list(self.nodes), lost=self.lost)
        self.lost = []
        return True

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
        return True

    def _wait_for_command(self):
        if self.command is None:
            if not self.has_asked:
                self.pipe.send("ready")
            self.command = self.pipe.receive()
        return self.command

    def next_nodes(self):
        """The nodes of the file that comes next.

        If there is none for now, all fixtures end ("idle"), or all but those of the session
        ("hold"), because more files may come.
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
        return self.nodes.get(self.command["file"]) if is_file else None

    def _import(self, session, file):
        """The tests of a file. What went wrong is reported as a result of its own."""
        self.pipe.send("begun")
        items = self._items_of(session, file)
        for report in self.lost:
            self.pipe.send("result", **report)
        self.lost = []
        return items

    def _list(self, session, command):
        items = self._import(session, command["file"])
        self.pipe.send("found", names=[item.nodeid for item in items],
                       groups=[group_of(item) for item in items])

    def _run(self, session, command):
        items = self._import(session, command["file"])
        if command["names"]:
            names = set(command["names"])
            items = [item for item in items if (item.nodeid in names) != command["without"]]
        self.pipe.send("found", names=[item.nodeid for item in items])
        if items:
            self._end_old_fixtures(session, items[0])
        for item, following in zip(items, [*items[1:], NextTest(self)]):
            if self._must_stop():
                break
            self.pipe.send("started", name=item.nodeid)
            self.result = Result()
            session.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            self.failures += self.result.fields["outcome"] == "failed"
            self.pipe.send("result", name=item.nodeid, group=group_of(item), **self.result.fields)

    def _must_stop(self):
        """The run ends after so many failures: of this worker, or of all of them."""
        return 0 < SETTINGS["failures_max"] <= self.failures or os.path.exists(SETTINGS["stop"])

    def _items_of(self, session, file):
        if file not in self.items:
            items = [item for node in self.nodes.get(file, []) for item in session.genitems(node)]
            session.items = items
            session.config.hook.pytest_collection_modifyitems(
                session=session, config=session.config, items=items)
            self.items[file] = items
        return self.items[file]

    def _end_old_fixtures(self, session, item):
        """The file that was announced may have had no tests, and this one needs other fixtures."""
        try:
            session._setupstate.teardown_exact(item)
        except BaseException as error:  # of a fixture, whose tests have their results already
            self.pipe.send("result", name=f"fixtures before {item.nodeid}",
                           outcome="failed", seconds=0.0, message=f"error in teardown: {error!r}",
                           detail="", output="", place="")

    def _end_session(self, session):
        """The last test has its result already, if the fixtures of the session were kept."""
        try:
            session._setupstate.teardown_exact(None)
        except BaseException as error:  # such as that of pytest.fail()
            self.pipe.send("result", name="fixtures of the session", group=SETTINGS["run"],
                           outcome="failed", seconds=0.0, message=f"error in teardown: {error!r}",
                           detail="", output="", place="")

    # ---- reports --------------------------------------------------------------------------------

    def pytest_runtest_logreport(self, report):
        self.result.add(report)

    def pytest_collectreport(self, report):
        if not report.passed:
            result = Result()
            result.add(report)
            self.lost.append({"name": report.nodeid or ".", **result.fields})


def pytest_addoption(pluginmanager):
    """The first hook that pytest calls."""
    pluginmanager.register(Worker(), "quorate_worker")
