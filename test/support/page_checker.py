# SPDX-License-Identifier: Apache-2.0
"""page_checker.py PAGE...: runs the commands of a Markdown page, and compares their output.

docs/internals/testing.md describes the code blocks and the comments that a page can use.

A page runs in one shell with a terminal, as a reader would run it. The shell has its own network,
process and mount namespaces, so it can use the default ports and leaves no process behind.
"""

import dataclasses
import os
import pathlib
import pty
import re
import select
import shlex
import subprocess
import sys
import tempfile
import termios
import textwrap
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = pathlib.Path(os.environ.get("QUORATE_BINARY") or ROOT / "build/release/quorate")
COMMAND_SECONDS_MAX = 500
# How long to wait for output from a background job, or for a retried command to match.
OUTPUT_SECONDS_MAX = float(os.environ.get("QUORATE_PAGE_WAIT", 90))

ELEMENT = re.compile(
    r"^ *<!-- (?P<name>run|file|not run|varies|retry|any order)(?:: (?P<value>.*?))? -->$"
    r"|^(?P<indent> *)```(?P<language>\w*)\n(?P<body>.*?)^(?P=indent)```$",
    re.M | re.S,
)
TIMES_AND_IDS = [
    r"\d{4}-\d\d-\d\d([T ]\d\d[:-]\d\d([:-]\d\d)?(\.\d+)?Z?)?",
    r"\b\d\d:\d\d:\d\d(\.\d+)?\b",
    r"\b1\d{9}(\d{3}){0,3}\b",  # Unix times
    r"(\b\d[\d.]* ?(ns|µs|us|ms|s|min|h|d)\b ?)+",
    r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b",
    r"\b[0-9a-f]{12,}\b",
]
ESCAPE_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
JOB_NOTICE = re.compile(r"(: line \d+: +\d+|\[\d+\][-+ ]) +(Killed|Terminated|Done|Exit).*")
# Only a slow host prints these lines: the progress of a run of tests after every 30 s, and the
# warning of a command that has been retrying for a while.
SLOW_HOST_NOTICE = re.compile(
    r"quorate: after .*: \d+( of \d+)? done.*|(quorate: )?waiting for up to \d.*"
)

NAMESPACES = [
    "unshare",
    *([] if os.getuid() == 0 else ["--map-root-user"]),
    "--net",
    "--pid",
    "--kill-child",
    "--mount-proc",
    "sh",
    "-c",
    'ip link set lo up && exec "$@"',
    "sh",
]
# Reads commands from one descriptor, and writes each exit status to the other.
SHELL_LOOP = (
    "set -m; while IFS= read -r -d '' -u {commands} __command; do "
    'eval "$__command"; echo $? >&{statuses}; done'
)
START_CLUSTER = """
(quorate dev --nodes 3 --dir ../cluster >../cluster.log 2>&1 &)
until grep -qs "ready: " ../cluster.log; do sleep 0.1; done"""


@dataclasses.dataclass
class Step:
    """A command of a page. `output` is None if the page does not show what it prints."""

    line: int
    command: str
    output: list[str] | None = None
    varies: list[str] = dataclasses.field(default_factory=list)
    retry: bool = False
    any_order: bool = False

    def normalize(self, lines):
        for pattern in [*self.varies, *TIMES_AND_IDS]:
            lines = [re.sub(pattern, " # ", line) for line in lines]
        lines = [" ".join(line.split()) for line in lines if line.strip()]
        return sorted(lines) if self.any_order else lines

    def matches(self, printed):
        """In the page's output, a line with only "..." stands for any number of lines."""
        pattern = "".join(
            r"(.*\n)*?" if line == "..." else re.escape(line) + "\n"
            for line in self.normalize(self.output)
        )
        return bool(re.fullmatch(pattern, "".join(f"{line}\n" for line in self.normalize(printed))))


def console_steps(line, body, comments):
    steps = []
    for number, text in enumerate(body.splitlines(), line + 1):
        if text.startswith("$ "):
            steps.append(
                Step(
                    number,
                    text[2:],
                    [],
                    comments.get("varies", []),
                    "retry" in comments,
                    "any order" in comments,
                )
            )
        elif not steps:
            raise ValueError(f"line {number}: a console block must start with '$ '")
        elif steps[-1].command.endswith(("\\", "|")) and not steps[-1].output:
            steps[-1].command += "\n" + text
        else:
            steps[-1].output.append(text)
    return steps


def block_steps(line, language, body, comments):
    if "not run" in comments:
        if language == "console":
            raise ValueError(f"line {line}: a block that is not run must not show output")
        return []
    if "file" in comments:
        name = shlex.quote(comments["file"][0])
        return [Step(line, f"mkdir -p $(dirname {name}); printf %s {shlex.quote(body)} >{name}")]
    if language == "console":
        return console_steps(line, body, comments)
    if language == "sh":
        return [Step(line, f"trap 'trap - ERR; return' ERR\n{body}trap - ERR")]
    if language == "python":
        return [Step(line, f"python3 -c {shlex.quote(body)}")]
    if not language:
        raise ValueError(f"line {line}: the block must name its language")
    return []


def blocks_of(text):
    """Yields the steps of each code block, and of each hidden command, as one list."""
    comments = {}
    for found in ELEMENT.finditer(text):
        line = text.count("\n", 0, found.start()) + 1
        if found["name"] == "run":
            yield [Step(line, found["value"])]
        elif found["name"]:
            comments.setdefault(found["name"], []).append(found["value"])
        else:
            yield block_steps(line, found["language"], textwrap.dedent(found["body"]), comments)
            comments = {}


class Shell:
    """A bash whose output goes to a terminal. `wrapper` is the command that starts it."""

    def __init__(self, directory, environment, wrapper=()):
        self.terminal, device = pty.openpty()
        termios.tcsetwinsize(device, (50, 120))
        commands, self.commands = os.pipe()
        self.statuses, statuses = os.pipe()
        self.script = pathlib.Path(directory).parent / "step.sh"
        self.printed, self.last_output = b"", []
        self.process = subprocess.Popen(
            [*wrapper, "bash", "-c", SHELL_LOOP.format(commands=commands, statuses=statuses)],
            cwd=directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=device,
            stderr=device,
            pass_fds=(commands, statuses),
            start_new_session=True,
        )
        for descriptor in (device, commands, statuses):
            os.close(descriptor)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.process.kill()
        self.process.wait()
        for descriptor in (self.terminal, self.commands, self.statuses):
            os.close(descriptor)

    def read(self, seconds):
        """Collects output, and returns whether there was any within this time."""
        if not select.select([self.terminal], [], [], seconds)[0]:
            return False
        self.printed += os.read(self.terminal, 65536)
        return True

    def run(self, command):
        """Returns the exit status. The command is sourced, so that `return` can end it."""
        self.script.write_text(command + "\n")
        os.write(self.commands, f". {shlex.quote(str(self.script))}\0".encode())
        deadline = time.monotonic() + COMMAND_SECONDS_MAX
        while self.statuses not in select.select([self.statuses, self.terminal], [], [], 1)[0]:
            self.read(0)
            if time.monotonic() > deadline:
                raise TimeoutError(f"this command does not exit: {command}\n{self.lines()}")
        while self.read(0.02):
            pass
        return int(os.read(self.statuses, 16))

    def lines(self):
        """Returns the output as a terminal would show it."""
        text = ESCAPE_SEQUENCE.sub("", self.printed.decode(errors="replace"))
        lines = [line.rstrip("\r").rpartition("\r")[2] for line in text.split("\n")]
        return [
            line
            for line in lines
            if not JOB_NOTICE.search(line) and not SLOW_HOST_NOTICE.fullmatch(line)
        ]

    def check(self, step):
        """Runs a step. Returns a description of its failure, or None."""
        deadline = time.monotonic() + OUTPUT_SECONDS_MAX
        status = self.run(step.command)
        while step.output and not step.matches(self.lines()) and time.monotonic() < deadline:
            if step.retry:
                time.sleep(0.5)
                self.printed = b""
                status = self.run(step.command)
            else:
                self.read(0.5)
        lines = self.last_output = self.lines()
        self.printed = b""
        if (step.output is None or step.matches(lines)) and (step.output or status == 0):
            return None
        return "\n".join(
            [
                f"line {step.line}: $ {step.command}",
                "-- the page shows:",
                *(step.output or []),
                f"-- it exited with {status} and printed:",
                *lines,
            ]
        )


def failures_of(page, folder, environment=None):
    """Runs the page in an empty folder, and yields the failures. Stop at the first one if you do
    not want to wait for those that follow from it."""
    text = pathlib.Path(page).read_text()
    steps = [step for block in blocks_of(text) for step in block]
    if "<!-- no cluster -->" not in text:
        steps.insert(0, Step(0, START_CLUSTER))
    work = pathlib.Path(folder, "work")
    work.mkdir()
    for name in ("bench", "clients", "deploy", "examples"):
        (work / name).symlink_to(ROOT / name)
    path = [BINARY.resolve().parent, os.path.dirname(sys.executable), os.environ["PATH"]]
    # Pages run in threads, while pytest sets and deletes this variable in the main thread.
    inherited = {name: os.environ[name] for name in os.environ if name != "PYTEST_CURRENT_TEST"}
    environment = {
        **inherited,
        "PATH": os.pathsep.join(map(str, path)),
        "HOME": str(folder),
        "PYTHONPATH": str(ROOT / "clients/python"),
        "TERM": "dumb",
        "NO_COLOR": "1",
        "QUORATE_SOURCE": str(ROOT),
        **(environment or {}),
    }
    # Unbuffered, print() writes a line in pieces, and the lines of two programs get mixed.
    environment.pop("PYTHONUNBUFFERED", None)
    with Shell(work, environment, NAMESPACES) as shell:
        yield from filter(None, map(shell.check, steps))


def main(pages):
    count = 0
    for page in pages:
        with tempfile.TemporaryDirectory() as folder:
            for failure in failures_of(page, folder):
                print(f"{page}: {failure}", flush=True)
                count += 1
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
