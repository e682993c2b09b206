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
import csv
import functools
import hashlib
import json
import os
import pathlib
import re
import shutil
import socket
import sys
import tempfile
import urllib.parse
import zlib

import pytest

SETTINGS = json.loads(os.environ.pop("QUORATE_PYTEST"))
FOLDER = os.path.dirname(os.path.abspath(__file__))
PYTHON = f"{sys.implementation.name} {sys.version_info.major}.{sys.version_info.minor}"
ROLE = os.environ.pop("QUORATE_PYTEST_CONTROLLER", None)
# The controller's input for the workers.
START = ast.literal_eval(os.environ.pop("QUORATE_PYTEST_START", "{}"))
# The field "safe_plugins" of quorate-test.json.
DECLARED_PLUGINS = os.environ.pop("QUORATE_PYTEST_SAFE", "").split(",")
# The directory of the files that were sent to this worker, if a set-up command has run there.
SET_UP_FOLDER = os.environ.pop("QUORATE_SET_UP", None)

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
# The hooks that any plugin may implement. They see neither the whole session nor any result.
SAFE_HOOKS = {
    "pytest_" + name
    for name in """
    addhooks addoption assertrepr_compare collect_directory collect_file collection_modifyitems
    configure fixture_post_finalizer fixture_setup generate_tests ignore_collect itemcollected
    load_initial_conftests make_parametrize_id markeval_namespace pycollect_makeitem
    pycollect_makemodule pyfunc_call report_header runtest_call runtest_setup runtest_teardown
    xdist_setupnodes""".split()
}
# The plugins that were checked to be safe with these further hooks. Most of them register more
# hooks when an option turns their reports on, and the tests then run in one process.
CHECKED_HOOKS = {
    "ctrf": {"pytest_unconfigure"},
    "langsmith": {"pytest_report_teststatus"},
    "pytest_env": set(),
    "pytest_jsonreport": {"pytest_unconfigure"},
    "pytest_split": {"pytest_cmdline_main"},
}
# Matches the ways in which code can find out that it runs under pytest-xdist.
ASKS_FOR_XDIST = rb"""XDIST|workerinput|worker_id|numprocesses|[ _]xdist[ _.\n]|["']x?dist["']"""
# Tests do not use these packages, and their versions differ between otherwise equal environments.
INSTALLERS = ("pip", "uv")
# The exit code with which a single pytest process makes its worker leave the run.
CANNOT_START = 127


def _restore_paths():
    """Hides this plugin and its directory from tests and their subprocesses."""
    sys.path[:] = [path for path in sys.path if path != FOLDER]
    for variable, value in SETTINGS["restore"].items():
        if value is None:
            os.environ.pop(variable, None)
        else:
            os.environ[variable] = value


_restore_paths()
# Both are read before the project's own code can change them.
IMPORT_PATHS = [os.path.abspath(path) for path in sys.path]
PYTHONPATH = [os.path.abspath(path) for path in os.getenv("PYTHONPATH", "").split(":") if path]


def normalized(name):
    return re.sub(r"[-_.]+", "-", name).lower()


def is_below(path, folder):
    return folder is not None and f"{path}/".startswith(f"{folder}/")


def bytes_of(path):
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError:
        return b""


def lines_of(path):
    return bytes_of(path).decode(errors="replace").splitlines()


def digest_of(value):
    content = value if isinstance(value, bytes) else ascii(value).encode()
    return hashlib.sha256(content).hexdigest()[:12]


class Installation:
    """The code that tests can import from outside the project. Each pytest process on a worker
    looks at it, so this class reads the metadata directly, which is faster than importlib."""

    def __init__(self, config):
        self.project = str(config.rootpath) if config.inipath else os.getcwd()
        self.packages = {}  # by name: the version, and a digest of the files if they are comparable
        self.set_up_packages = set()
        self.folders = set(PYTHONPATH)  # with modules that are used in place
        for path in IMPORT_PATHS:
            if path == os.getcwd() or not os.access(path, os.R_OK) or not os.path.isdir(path):
                continue
            for entry in sorted(os.listdir(path)):
                self._add(path, entry)

    def describe(self, config):
        used = {*self.folders, *self._added_paths(config)}
        outside = [path for path in sorted(used) if not is_below(path, self.project)]
        folders = {path: self.digest_of_folder(path) for path in outside}
        return {"python": PYTHON, "packages": self.packages, "folders": folders}

    def _added_paths(self, config):
        """Yields the import paths from pytest's configuration and from conftest.py. Left out are
        those that pytest adds above the project, those inside packages, and temporary ones."""
        if int(pytest.__version__.partition(".")[0]) >= 7:
            yield from map(os.path.abspath, config.getini("pythonpath"))
        skipped = [path for path in [tempfile.gettempdir()] if not is_below(self.project, path)]
        for path in [os.path.abspath(each) for each in sys.path if isinstance(each, str)]:
            is_skipped = any(is_below(path, other) for other in [*skipped, *IMPORT_PATHS, FOLDER])
            if not is_skipped and path != "/" and not is_below(self.project, path):
                yield path

    def digest_of_folder(self, folder):
        """Covers the modules, except those of the project and of virtual environments."""
        digests = []
        for parent, children, files in os.walk(folder):
            if is_below(parent, self.project) or {"pyvenv.cfg", "CACHEDIR.TAG"} & set(files):
                children.clear()
                continue
            children[:] = [name for name in children if name.isidentifier()]
            paths = [os.path.join(parent, name) for name in files if name.endswith((".py", ".so"))]
            digests += [(path, digest_of(bytes_of(path))) for path in paths]
        return digest_of([*sorted(digests), bytes_of(folder)])  # `folder` may be a zip file

    def _add(self, path, entry):
        stem, suffix = os.path.splitext(entry)
        name, version, *_ = *stem.split("-"), ""
        name = normalized(name)
        if suffix == ".pth":
            lines = [line for line in lines_of(f"{path}/{entry}") if line.startswith("/")]
            self.folders.update(map(os.path.abspath, lines))
        elif suffix in (".dist-info", ".egg-info") and version and name not in self.packages:
            self.packages[name] = version + self._describe_files(path, entry)
            if is_below(path, SET_UP_FOLDER):
                self.set_up_packages.add(name)

    def _describe_files(self, path, entry):
        """A version does not identify the code of a package that was built from a local path."""
        metadata = f"{path}/{entry}"
        origin = json.loads(bytes_of(f"{metadata}/direct_url.json") or "{}")
        if origin.get("dir_info", {}).get("editable"):
            folder = urllib.parse.unquote(urllib.parse.urlsplit(origin["url"]).path)
            self.folders.add(folder)
            return f" (editable, in {folder})"
        is_local = bool(origin) and lines_of(f"{metadata}/INSTALLER") != ["conda"]
        # The compiled files of a published package differ between platforms.
        if not is_local and b"Root-Is-Purelib: true" not in bytes_of(f"{metadata}/WHEEL"):
            return ""
        digests = [
            (row[0], digest_of(bytes_of(f"{path}/{row[0]}")) if is_local else row[1])
            for row in csv.reader(lines_of(f"{metadata}/RECORD"))
            if row[1:] and not row[0].startswith(("../", "bin/", entry)) and ".pyc" not in row[0]
        ]
        return f" (files {digest_of(sorted(digests))})" if digests else ""


def describe_environment(config, is_remote):
    """Returns what refuse_other_environment() compares, and the folder of the configuration."""
    plugins = config.pluginmanager
    is_in_project = sys.prefix.startswith(f"{config.rootpath}/")
    return {
        "version": pytest.__version__,
        "prefix": sys.prefix if is_in_project else "",
        "plugins": [plugins.get_name(each) for each, _ in plugins.list_plugin_distinfo()],
        "root": str(config.rootpath) if config.inipath else "",
        **(Installation(config).describe(config) if is_remote else {}),
    }


def find_differences(config):
    """Yields what differs from the client's installation, and was not made by the set-up."""
    here, plugins = Installation(config), config.pluginmanager
    for folder, digest in START.get("folders", {}).items():
        if not is_below(folder, SET_UP_FOLDER) and here.digest_of_folder(folder) != digest:
            yield f"the modules in {folder} are missing or differ from the client's"
    is_set_up = is_below(sys.prefix, SET_UP_FOLDER)
    for name, version in START.get("packages", {}).items():
        found = here.packages.get(name)
        if found == version or name in INSTALLERS or name in here.set_up_packages:
            continue
        if found is not None or not is_set_up:
            yield f"{name} is {found or 'missing'} here, but {version} on the client"
    missing = [name for name in START["plugins"] if not plugins.has_plugin(name)]
    if missing and not is_set_up:
        yield f"this worker lacks the plugins {', '.join(missing)}"
    for plugin, distribution in plugins.list_plugin_distinfo():
        name = plugins.get_name(plugin)
        is_expected = normalized(distribution.project_name) in here.set_up_packages
        if name not in START["plugins"] and not is_expected:
            yield f"the client lacks the plugin {distribution.project_name} (or pass -p no:{name})"
    if "packages" not in START and START["version"] != pytest.__version__:  # a client of 0.4.0
        yield f"pytest is {pytest.__version__} here, but {START['version']} on the client"


def refuse_other_environment(config):
    """Rejects an installation that differs from the client's: other code would be tested."""
    if "QUORATE_WORKER" not in os.environ or "plugins" not in START:
        return
    if START.get("python", PYTHON) != PYTHON:
        raise pytest.UsageError(
            f"quorate: this worker runs pytest with {PYTHON} ({sys.executable}), but the client "
            f"uses {START['python']}. Install that version on the worker, and select it with "
            "--python, or in the set-up command of quorate-test.json"
        )
    differences = list(find_differences(config))
    if START["prefix"] not in ("", sys.prefix):
        differences = [f"the client uses {START['prefix']}"]
    if differences:
        shown = differences[:10] + [f"and {len(differences) - 10} more"] * (len(differences) > 10)
        raise pytest.UsageError(
            f"quorate: the Python environment of this worker, {sys.prefix}, differs from the "
            "client's:\n  " + "\n  ".join(shown) + "\nInstall the same code on the worker, or use "
            "a virtual environment in the project, and let a set-up command in quorate-test.json "
            "create it on the workers"
        )


def write_plain_note(config, name, reason, environment):
    """Saves what Quorate needs to run one plain pytest: see SingleProcessFallback."""
    junit = os.path.expanduser(os.path.expandvars(getattr(config.option, "xmlpath", None) or ""))
    note = {
        "reason": reason,
        "root": environment["root"],
        "start": ascii(environment),
        "junit": junit and os.path.abspath(junit),
    }
    draft = pathlib.Path(FOLDER, f"{name}.{os.getpid()}")
    draft.write_text(json.dumps(note), encoding="utf-8")
    draft.replace(draft.with_name(name))


def leave_for_plain_run(config, reason):
    """Ends this process, and leaves a note that makes Quorate run one plain pytest instead."""
    is_remote = "cluster" in (ROLE or "") or START.get("remote")
    write_plain_note(config, "plain", reason, describe_environment(config, is_remote))
    raise pytest.UsageError(f"quorate: the tests cannot run in parallel, because {reason}")


@functools.cache
def asks_for_xdist(file):
    return bool(re.search(ASKS_FOR_XDIST, bytes_of(file)))


def is_safe_plugin(module, files):
    """`files` has the hooks of an installed plugin, by file. A plugin that asks whether it runs in
    parallel may turn its checks off, as pytest-benchmark does, whatever its hooks are."""
    if not set().union(*files.values()) <= SAFE_HOOKS | CHECKED_HOOKS.get(module, set()):
        return False
    if module in CHECKED_HOOKS:
        return True
    # The question may be in another module of the plugin, beside or below a file with hooks.
    folders = tuple(os.path.dirname(file) + "/" for file in files)
    loaded = [each for name, each in list(sys.modules.items()) if name.partition(".")[0] == module]
    paths = [getattr(each, "__dict__", {}).get("__file__") or "" for each in loaded]
    sources = {*files, *(path for path in paths if path.startswith(folders))}
    return not any(map(asks_for_xdist, sources))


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
    hooks = collections.defaultdict(lambda: collections.defaultdict(set))  # by module and file
    for name, hook in vars(plugins.hook).items():
        for each in hook.get_hookimpls() if name.startswith("pytest_") else []:
            module = getattr(each.function, "__module__", None) or each.plugin_name
            file = getattr(getattr(each.function, "__code__", None), "co_filename", module)
            hooks[module.partition(".")[0]][file].add(name)
    modules = sorted(hooks.keys() - SAFE_PLUGINS)
    unsafe = [
        installed[module]
        for module in modules
        if module in installed
        and not set(map(normalized, installed[module])) & set(map(normalized, DECLARED_PLUGINS))
        and not is_safe_plugin(module, hooks[module])
    ]
    if unsafe:
        projects, entry_points = zip(*unsafe)
        subject = "the plugins {} are" if unsafe[1:] else "the plugin {} is"
        leave_for_plain_run(
            config,
            f"{subject.format(', '.join(projects))} not known to be safe in parallel; pass "
            f"-p no:{' -p no:'.join(entry_points)}, or list a plugin that works with pytest-xdist "
            'under "safe_plugins" in quorate-test.json',
        )
    for module in modules:
        for file, names in sorted(hooks[module].items()) if module not in installed else []:
            check_project_hooks(config, file, names)


def check_project_hooks(config, file, names):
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
        refuse_other_environment(early_config)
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
        try:
            refuse_other_environment(early_config)
        except pytest.UsageError as error:
            print(error, file=sys.stderr)
            sys.exit(CANNOT_START)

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
