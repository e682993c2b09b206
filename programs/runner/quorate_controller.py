# SPDX-License-Identifier: Apache-2.0
"""The pytest controller of `quorate test pytest`.

Plugins divide their work as pytest-xdist does: workers run tests, and one controller writes reports
and checks the whole session. This plugin makes a pytest process that controller. It calls the hooks
of pytest-xdist, so that other plugins can configure the workers. When all tests have ended, it
replays the logs of the workers. Its exit code is pytest's verdict on the session.
"""

import ast
import base64
import builtins
import contextlib
import io
import json
import os
import platform
import sys
import types
import warnings
import zlib

import pytest

import quorate_pytest

# These plugins implement pytest_testnodedown, but run no checks on the output of workers.
WITHOUT_CHECKS = ("xdist", "pytest_metadata")
SUCCESSES = {
    "passed": "passed",
    "unexpected pass": "passed",
    "skipped": "skipped",
    "expected failure": "skipped",
}


def only_shows(options):
    """Returns whether pytest is asked to show information instead of running tests."""
    names = (
        "collectonly",
        "setuponly",
        "setupplan",
        "showfixtures",
        "show_fixtures_per_test",
        "markers",
        "cacheshow",
        "help",
        "version",
    )
    return any(getattr(options, name, None) for name in names)


class Node:
    """A worker process, with the attributes that plugins expect from pytest-xdist."""

    def __init__(self, config, name, given):
        self.config = config
        self.workerinput = {**given, "workerid": name}
        spec = types.SimpleNamespace(id=name, popen=True, chdir=None, ssh=None, env={})
        info = {
            "version": sys.version,
            "version_info": tuple(sys.version_info),
            "platform": sys.platform,
            "executable": sys.executable,
            "cwd": os.getcwd(),
        }
        self.gateway = types.SimpleNamespace(
            id=name, spec=spec, _rinfo=lambda: types.SimpleNamespace(**info)
        )
        self.workerinfo = {
            **info,
            "id": name,
            "spec": spec,
            "sysplatform": sys.platform,
            "platform": platform.system(),
        }
        self.nodemanager = types.SimpleNamespace(roots=[], testrunuid=given["testrunuid"])


class Controller:
    """The plugin's hooks, and the replay of what the workers did."""

    def __init__(self, pipe, settings, folder, role):
        self.pipe, self.settings, self.folder = pipe, settings, folder
        self.is_remote, self.divides = "cluster" in role, "divide" in role
        self.is_plain = "plain" in role
        self.config = None
        self.nodes = {}
        self.logs = []
        self.given = {
            "workercount": settings["workers"],
            "testrunuid": settings["run"],
            "mainargv": sys.argv,
        }

    # ---- start ----------------------------------------------------------------------------------

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config):
        """pytest-cov chooses its role before the command line is parsed completely."""
        options = early_config.known_args_namespace
        if not only_shows(options):
            options.distload = True
        yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config):
        self.config = config
        if only_shows(config.option):
            config.pluginmanager.unregister(self)
        else:
            if self.is_plain:
                quorate_pytest.leave_for_plain_run(config, "")
            quorate_pytest.check_hooks(config)
            self._refuse_the_impossible(config)
            config.option.maxfail = 0
            config.option.usepdb = False
        yield

    def _refuse_the_impossible(self, config):
        dist = getattr(config.option, "dist", "no")
        plugins = config.pluginmanager
        refusals = [
            (dist == "each", "--dist each is not supported: each test runs once"),
            (
                self.divides and dist in ("loadfile", "loadscope", "loadgroup"),
                f"--divide would separate tests that --dist {dist} keeps together",
            ),
            (
                getattr(config.option, "stepwise", False),
                "--stepwise is not supported: use -x, and then 'quorate test rerun'",
            ),
            (
                plugins.hasplugin("syrupy") and not plugins.hasplugin("xdist"),
                "syrupy needs pytest-xdist to find unused snapshots in a parallel run: install it",
            ),
            (
                self.is_remote and getattr(config.option, "max_suite_reruns", None) is not None,
                "--max-suite-reruns is not supported on a cluster: use --local",
            ),
        ]
        for applies, text in refusals:
            if applies:
                raise pytest.UsageError("quorate: " + text)

    @pytest.hookimpl(tryfirst=True)
    def pytest_configure(self, config):
        config.option.tbstyle = "no"  # Quorate has shown the failures already
        if config.pluginmanager.hasplugin("xdist"):
            config.option.tx = []  # pytest-xdist must not start workers of its own
            config.option.numprocesses = self.settings["workers"]
            config.option.dist = "load" if config.option.dist == "no" else config.option.dist
            config.pluginmanager.register(types.ModuleType("dsession"), "dsession")

    @contextlib.contextmanager
    def _silence(self):
        """Hides pytest's header and progress output, because Quorate prints its own."""
        reporter = self.config.pluginmanager.getplugin("terminalreporter")
        if reporter is None:
            yield
            return
        reporter.summary_stats = reporter.short_test_summary = lambda: None
        reporter._show_progress_info = False
        file, reporter._tw._file = reporter._tw._file, io.StringIO()
        try:
            yield
        finally:
            reporter.ensure_newline()
            reporter._tw._file = file

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_sessionstart(self):
        quorate_pytest.check_hooks(self.config)  # pytest_configure may have registered plugins
        with self._silence():
            yield

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection(self):
        return True

    def _call(self, name, **arguments):
        """Calls a pytest-xdist hook. Without xdist, it exists only if a plugin implements it."""
        hook = getattr(self.config.hook, name, None)
        if hook is not None:
            hook(**arguments)

    def _configure_nodes(self):
        """Returns the input for the workers: one for each slot, or one for all."""
        nodes = [
            Node(self.config, f"gw{slot}", self.given) for slot in range(self.settings["workers"])
        ]
        self._call(
            "pytest_xdist_setupnodes",
            config=self.config,
            specs=[node.gateway.spec for node in nodes],
        )
        inputs = []
        for node in nodes:
            self._call("pytest_xdist_newgateway", gateway=node.gateway)
            self._call("pytest_configure_node", node=node)
            self._call("pytest_testnodeready", node=node)
            self.nodes[node.gateway.id] = node
            inputs.append(
                {
                    name: value
                    for name, value in node.workerinput.items()
                    if name not in self.given and name != "workerid"
                }
            )
        return inputs[:1] if all(each == inputs[0] for each in inputs) else inputs

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session):
        environment = quorate_pytest.describe_environment(self.config, self.is_remote)
        if self.is_remote:
            reason = "workers of release 0.4.0 do not know that your plugins are safe in parallel"
            quorate_pytest.write_plain_note(
                self.config, "plain-for-old-workers", reason, environment
            )
        start = {"inputs": self._configure_nodes(), "remote": self.is_remote, **environment}
        self.pipe.send("files", files=[ascii(start), start["root"]])
        self.pipe.send("ready")
        while self.pipe.receive()["type"] != "quit":  # the client asks which logs are missing
            self.pipe.send(
                "found",
                names=[
                    result["test"]
                    for result, outcome, attempt in self._results()
                    if attempt is None and outcome != "failed" and "::" in result["test"]
                ],
            )
            self.pipe.send("ended")
            self.pipe.send("ready")
        with self._silence():
            is_complete = self._replay(session)
        if not is_complete:
            self._fail_incomplete_checks(session)
        if self.is_remote:
            self._warn_of_other_parameters()
        return True

    # ---- replay ---------------------------------------------------------------------------------

    def _lines(self, name):
        with open(os.path.join(self.folder, name), encoding="utf-8") as file:
            return [line for line in file if line.strip()]

    def _results(self):
        """Yields each result with its outcome and its attempt: (index of the log, reports)."""
        self.logs += [
            json.loads(zlib.decompress(base64.b64decode(line)))
            for line in self._lines("logs")[len(self.logs) :]
        ]
        attempts = {
            (attempt["name"], attempt["failed"]): (number, attempt["reports"])
            for number, log in enumerate(self.logs)
            for attempt in log["attempts"]
        }
        results = [json.loads(line) for line in self._lines("results")]
        # On a cluster, a result has the client's id, whose parameters may differ from the worker's.
        names, renamed = {result["test"] for result in results}, {}
        for (name, failed), attempt in attempts.items():
            if name not in names:
                renamed.setdefault((name.partition("[")[0], failed), []).append(attempt)
        # Only the final attempt is replayed: a test that passed in a retry has not failed.
        for result in results:
            outcome = SUCCESSES.get(result["outcome"], "failed")
            attempt = attempts.get((result["test"], outcome == "failed"))
            others = renamed.get((result["test"].partition("[")[0], outcome == "failed"))
            yield result, outcome, others.pop(0) if attempt is None and others else attempt

    def _replay(self, session):
        """Returns whether the log of every worker that ran a test has arrived."""
        results, logs = list(self._results()), self.logs
        nodes = [self._node_of(log, number) for number, log in enumerate(logs)]
        for node, log in zip(nodes, logs):
            self._call("pytest_xdist_node_collection_finished", node=node, ids=log["ids"])
            session.testscollected = max(session.testscollected, len(log["ids"]))
        is_complete, tests = True, 0
        for result, outcome, attempt in results:
            tests += "::" in result["test"]
            if attempt is not None:
                self._replay_reports(nodes[attempt[0]], attempt[1])
            elif result["outcome"] != "not run":
                is_complete = is_complete and outcome == "failed"
                self._replay_result(result, outcome)
        session.testscollected = max(session.testscollected, tests)
        self._replay_warnings(logs)
        if hasattr(self.config.option, "numprocesses"):
            self.config.option.numprocesses = len(nodes)  # syrupy expects this many outputs
        for node, log in zip(nodes, logs):
            self._store_coverage(node, log["coverage"])
            self._call("pytest_testnodedown", node=node, error=None)
        return is_complete

    def _node_of(self, log, number):
        """Returns a unique Node. Names may repeat after a crash, or on different machines."""
        node = self.nodes.pop(log["worker"], None)
        node = node or Node(self.config, f"{log['worker']}.{number}", self.given)
        node.workeroutput = ast.literal_eval(log["output"])
        return node

    def _replay_reports(self, node, reports):
        hook = self.config.hook
        for fields in reports:
            for name in ("longrepr", "location"):  # JSON has no tuples
                if isinstance(fields.get(name), list):
                    fields[name] = tuple(fields[name])
            report = hook.pytest_report_from_serializable(config=self.config, data=fields)
            if isinstance(report, pytest.CollectReport):
                hook.pytest_collectreport(report=report)
                continue
            report.node, report.worker_id = node, node.gateway.id
            if report.when == "setup":
                hook.pytest_runtest_logstart(nodeid=report.nodeid, location=report.location)
            hook.pytest_runtest_logreport(report=report)
            if report.when == "teardown":
                hook.pytest_runtest_logfinish(nodeid=report.nodeid, location=report.location)

    def _replay_result(self, result, outcome):
        """Builds reports from Quorate's result, for a test whose process died without a log."""
        name, message = result["test"], result["message"]
        file = name.partition("::")[0]
        longrepr = {"failed": message, "skipped": (file, 0, message)}.get(outcome)
        for when in ("setup", "call", "teardown"):
            is_call = when == "call"
            self.config.hook.pytest_runtest_logreport(
                report=pytest.TestReport(
                    name,
                    (file, None, name),
                    {},
                    outcome if is_call else "passed",
                    longrepr if is_call else None,
                    when,
                    duration=result["seconds"] * is_call,
                )
            )

    def _replay_warnings(self, logs):
        """Replays each distinct warning once. All workers have the same collection warnings."""
        for each in dict.fromkeys(tuple(each) for log in logs for each in log["warnings"]):
            text, category, file, line, when, nodeid = each
            kind = getattr(builtins, category, None) or getattr(pytest, category, None)
            if not (isinstance(kind, type) and issubclass(kind, Warning)):
                kind = type(category, (Warning,), {})
            self.config.hook.pytest_warning_recorded.call_historic(
                kwargs={
                    "warning_message": warnings.WarningMessage(text, kind, file, line),
                    "when": when,
                    "nodeid": nodeid,
                    "location": None,
                }
            )

    def _store_coverage(self, node, files):
        """Puts the data files of a worker where pytest-cov combines them."""
        for number, content in enumerate(files):
            base = self.config.pluginmanager.getplugin("_cov").cov_controller.cov.config.data_file
            os.makedirs(os.path.dirname(os.path.abspath(base)), exist_ok=True)
            with open(f"{base}.{os.getpid()}.{node.gateway.id}.{number}", "wb") as file:
                file.write(base64.b64decode(content))

    def _warn_of_other_parameters(self):
        """Parameters may come from the clock, but also from a variable that was withheld."""
        names = {attempt["name"] for log in self.logs for attempt in log["attempts"]}
        renamed = [
            result["test"]
            for result, _, attempt in self._results()
            if attempt is not None and result["test"] not in names
        ]
        if renamed:
            more = f" and {len(renamed) - 1} more" if renamed[1:] else ""
            print(
                f"quorate: {renamed[0]}{more} had other parameters on the workers; if they come "
                "from an environment variable, send it with --env NAME"
            )

    def _fail_incomplete_checks(self, session):
        hook = getattr(self.config.hook, "pytest_testnodedown", None)
        names = {
            each.function.__module__.partition(".")[0]
            for each in (hook.get_hookimpls() if hook else [])
        }.difference(WITHOUT_CHECKS)
        if names:
            session.testsfailed += 1
            print(
                "quorate: the data of a pytest process was lost, so the checks and reports of "
                f"{', '.join(sorted(names))} are incomplete"
            )
