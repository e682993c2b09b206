# SPDX-License-Identifier: Apache-2.0
"""Runs each example of the command-line help on a cluster. It must succeed and print output."""

import os
import re
import shutil
import subprocess

import pytest

from cluster import BINARY, STEADY, Cluster
from workers import Worker, nodes_of

TOPICS = [
    "kv",
    "lock",
    "queue",
    "cache",
    "runs",
    "workers",
    "exec",
    "keyspace",
    "cluster",
    "top",
    "backup",
    "user",
    "token",
]
# Other tests run the examples of these.
ELSEWHERE = {
    "tour",
    "dev",
    "stream",
    "worker",
    "restore",
    "server",
    "config",
    "certs",
    "audit",
    "init",
    "bench",
    "test",
    "completion",
    "version",
    "help",
}
# These need other machines.
NOT_HERE = {"cluster delete-node", "cluster replace-node"}
# These run until they are interrupted.
ENDLESS = (
    "quorate kv watch",
    "quorate lock watch",
    "quorate top --node",
    "quorate backup follow /var/backups/quorate --keep",
)

# Setup scripts that run before the examples of a command.
RECEIPT = """quorate queue purge jobs
quorate queue produce jobs 'resize 4711'
receipt=$(quorate queue consume jobs | cut -f 1)"""
RUN = """quorate runs delete nightly-17
printf 'true\\ntrue\\ntrue\\nfalse\\n' | quorate runs submit nightly-17
quorate runs wait nightly-17"""
OWNER = "quorate lock open worker-7"
BEFORE = {
    "kv get": "quorate kv put greeting hello",
    "kv delete": "quorate kv put lock me",
    "kv cas": "quorate kv put seat free; quorate kv delete config leader\n"
    "for _ in 1 2 3 4 5 6 7; do quorate kv put config '{}'; done",
    "kv exists": "quorate kv put ready yes",
    "kv ttl": "quorate kv put session:42 x",
    "kv touch": "quorate kv put session:42 x --ttl 1m",
    "kv persist": "quorate kv put session:42 x --ttl 1m",
    "kv get-many": "quorate kv put-many a=1 b=2 c=3",
    "kv scan": "quorate kv put-many user:1=ada 2024-02=x",
    "kv find": "quorate kv create-index mails mail; quorate kv create-index ages age\n"
    """quorate kv put ada '{"age":36,"mail":"ada@example.org"}'
               until ! quorate kv indexes | grep -v ready; do sleep 0.1; done""",
    "kv create-index": "quorate keyspace create users; quorate kv delete-index ages",
    "kv delete-index": "quorate kv create-index ages user.age",
    "kv indexes": "quorate keyspace create users\n"
    "quorate kv create-index mails mail --keyspace users",
    "kv watch": "read -r ready < <(\n"
    '  curl -sgN -m 60 "${QUORATE_NODES%%,*}/v1/kv:watch?prefix={u7}" 2>/dev/null)\n'
    "cursor=$(echo \"$ready\" | grep -o '[0-9]\\+:[0-9]\\+')",
    "lock upgrade": "quorate lock break report",
    "lock downgrade": "quorate lock acquire report --owner ci-42",
    "lock release": "quorate lock acquire deploy --owner ci-42",
    "lock list": "quorate lock acquire backups/nightly --owner ci-42",
    "lock info": "quorate lock acquire backups/nightly --owner ci-42",
    "lock owner": "quorate lock open ci-42",
    "lock renew": OWNER,
    "lock close": OWNER,
    "lock cancel": OWNER,
    "lock wait": OWNER,
    "queue consume": "quorate queue produce jobs 1; quorate queue produce jobs 2",
    "queue list": "quorate queue produce mails/new 1",
    "queue info": RECEIPT,
    "queue partitions": RECEIPT,
    "queue peek": RECEIPT,
    "queue ack": RECEIPT,
    "queue nack": RECEIPT,
    "queue extend": RECEIPT,
    "queue purge": RECEIPT,
    "queue redrive": RECEIPT,
    "queue reset-fence": RECEIPT,
    "queue delete": "quorate queue purge jobs",
    "cache cas": "quorate cache delete default user-7; quorate cache put default user-7 ada",
    "cache store": "quorate cache delete default user-7\nload=$(quorate cache load default user-7)",
    "cache get": "quorate cache put default user-7 ada",
    "cache get-many": "quorate cache put default user-7 ada",
    "cache load": "quorate cache put default user-7 ada",
    "cache delete-region": "quorate cache configure sessions",
    "runs list": RUN,
    "runs info": RUN,
    "runs results": RUN,
    "runs audit": RUN,
    "runs cancel": RUN,
    "runs delete": RUN,
    "runs retry": RUN,
    "runs wait": "quorate runs submit convert commands.txt",
    "runs follow": "quorate runs submit convert commands.txt",
    "keyspace create": "quorate keyspace delete orders; quorate keyspace delete sessions",
    "keyspace info": "quorate keyspace create orders",
    "keyspace configure": "quorate keyspace create orders",
    "keyspace delete": "quorate keyspace create orders",
    "backup verify": "quorate backup monday.qb; quorate backup follow archive --once",
    "backup forget": "name=$(quorate backup follow other --once | sed -n 's/.*the name //p')",
    "user delete": "quorate user add ada --replace --grant reader --password-stdin < password",
    "token delete": "quorate token create ci --grant reader",
}
# Substitutions for values that the cluster generates, and for paths and hosts of other machines.
INSTEAD = [
    ("1-17-42", "$receipt"),
    ("--load 17", "--load $load"),
    ("3:120", "$cursor"),
    ("5f0c2a91b7d3", "$name"),
    ("/var/backups/quorate", "archive"),
    ("'{...}'", "'{}'"),
    ("--survivor --node 10.0.0.1:8001", "--survivor --node ${QUORATE_NODES%%,*}"),
    (r"\b(10\.0\.0\.[12]|a|b):800[12]", "$QUORATE_NODES"),
]

END = "----"  # before the output of each example

PROGRAMS = [
    "start",
    "login",
    "backup.sh",
    "transfer",
    "serve",
    "tidy_up",
    "train.sh",
    "flac",
    "make",
    "convert",
]
FILES = {
    "items.jsonl": '{"key":"a","value":"1"}\n',
    "users.jsonl": '{"key":"user:1","value":"1"}\n',
    "mail.json": "{}",
    "commands.txt": "true\n",
    "password": "correct horse\n",
    "a.png": "",
    "dir": "a",
    "book.json": '{"compare":[{"key":"{u7}:seat","exists":false}],'
    '"then":[{"op":"put","key":"{u7}:seat","value":"12A"}]}',
}


def help_of(*words):
    return subprocess.run(
        [BINARY, "help", *words], capture_output=True, text=True, timeout=60, check=True
    ).stdout


def pages(topic):
    """Returns the help page of each command of a topic, keyed by a name such as "kv put"."""
    overview = help_of(topic)
    if "COMMAND [ARGUMENTS]" not in overview:
        return {topic: overview}
    listed = overview.partition("\nUsage")[2].partition("\nFlags")[0]
    names = re.findall(r"^  ([a-z][\w-]*) ", listed, re.M)
    return {f"{topic} {name}": help_of(topic, name) for name in names}


def examples(page):
    body = page.partition("\nFlags")[0].partition("\n")[2]
    return [
        line.strip()
        for line in body.splitlines()
        if re.match(r"  (?! )(.*\| |.*=\S+ )?quorate ", line)
    ]


@pytest.fixture(scope="module", name="shell")
def a_shell(tmp_path_factory):
    """Yields a function that runs a script, with a worker and the files that the examples use."""
    folder = tmp_path_factory.mktemp("help")
    for name, text in FILES.items():
        (folder / name).write_text(text)
    for name in PROGRAMS:
        (folder / name).write_text(f"#!/bin/sh\necho {name}\n")
        (folder / name).chmod(0o700)
    (folder / "quorate").symlink_to(BINARY)
    zones = {1: "us-east", 2: "us-west", 3: "eu-west"}
    with Cluster(
        folder / "cluster", settings={**STEADY, "cluster.groups": 12, "zone": zones.get}
    ) as cluster:
        cluster.start()
        environment = {
            **os.environ,
            "QUORATE_NODES": nodes_of(cluster),
            "QUORATE_LOCK_TOKEN": "1",
            "PATH": f"{folder}:{os.environ['PATH']}",
        }
        worker = Worker(cluster, folder / "worker", "build-3", "--cpu", "4", "--slots", "gpu=1")
        worker.start()

        def run(text):
            return subprocess.run(
                ["bash", "-c", text],
                cwd=folder,
                env=environment,
                timeout=60,
                capture_output=True,
                text=True,
                check=False,
            )

        try:
            run("until quorate workers list | grep build-3; do sleep 0.1; done")
            yield run
        finally:
            worker.kill()


def test_the_help_tests_cover_every_top_level_command():
    named = set(re.findall(r"^  ([a-z]+) ", help_of(), re.M))
    assert named == ELSEWHERE | set(TOPICS)


@pytest.mark.parametrize("topic", sorted((ELSEWHERE | set(TOPICS)) - {"help"}))
def test_the_lines_of_the_help_fit_on_a_terminal(topic):
    """Only commands may be longer, because people copy them."""
    long = [
        line
        for line in help_of(topic).splitlines()
        if len(line) > 80 and not re.match("  (quorate|cmake) ", line)
    ]
    assert not long, "\n".join(long)


@pytest.mark.parametrize("command", ["audit verify", "backup verify", "certs list", "kv get"])
def test_the_help_flag_works_after_a_subcommand(command):
    printed = subprocess.check_output([BINARY, *command.split(), "--help"], text=True, timeout=60)
    assert printed.startswith(f"quorate {command.split()[0]} ")


def wrong_examples(shell, path, lines):
    """Runs the examples of one page in order, and yields those that fail."""
    lines = [line for line in lines if "redis" not in line]  # see test_redis_moving.py
    script = f"{{ {BEFORE.get(path, ':')}\n}} >&2\n"
    for line in lines:
        limit = "timeout 1 " if line.startswith(ENDLESS) else ""
        for pattern, text in INSTEAD:
            line = re.sub(pattern, lambda _, text=text: text, line)
        script += f'echo {END}; {limit}{line}\necho "[$?]"\n'
    done = shell(script)
    shown = done.stdout.split(f"{END}\n")[1:]
    assert len(shown) == len(lines), done
    for line, text in zip(lines, shown):
        good = r".*\[124\]\n" if line.startswith(ENDLESS) else r".+\[0\]\n"
        if not re.fullmatch(good, text, re.DOTALL):
            yield f"$ {line}\n{text}{done.stderr}"


@pytest.mark.parametrize("topic", TOPICS)
def test_each_help_page_has_examples_that_run_successfully(shell, topic):
    wrong = []
    for path, page in pages(topic).items():
        lines = examples(page)
        if not lines and page.splitlines()[0] != f"quorate {path}":  # it has arguments
            wrong.append(f"{path}: the help has no example")
        wrong.extend(wrong_examples(shell, path, lines) if path not in NOT_HERE else [])
    assert not wrong, "\n".join(wrong)


def test_the_bench_command_runs_the_benchmark_binary_or_says_how_to_build_it(tmp_path):
    """A stub script replaces quorate-bench."""
    shutil.copy(BINARY, tmp_path / "quorate")
    command = [tmp_path / "quorate", "bench", "keys", "--json"]
    missing = subprocess.run(command, env={"PATH": ""}, capture_output=True, text=True, check=False)
    assert missing.returncode == 2 and "./dev build bench" in missing.stderr
    assert b"--report" in subprocess.check_output([*command[:3], "--help"], env={"PATH": ""})
    (tmp_path / "quorate-bench.pending").write_text('#!/bin/sh\necho pending "$@"\n')
    (tmp_path / "quorate-bench.pending").chmod(0o755)
    assert subprocess.check_output(command, text=True) == "pending keys --json\n"
    (tmp_path / "quorate-bench").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "quorate-bench").chmod(0o755)
    assert subprocess.check_output(command, text=True) == "keys --json\n"
