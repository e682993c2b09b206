# SPDX-License-Identifier: Apache-2.0
"""`quorate tour` succeeds, and leaves no files or processes behind."""

import os
import pathlib
import pty
import re
import select
import signal
import socket
import subprocess
import time

import pytest

from cluster import BINARY, Cluster
from waiting import wait_until

WITHIN = 180


@pytest.fixture
def place(tmp_path):
    """The tour's environment. Its temporary directory must be empty afterwards."""
    screen = ("DISPLAY", "WAYLAND_DISPLAY")
    yield {
        **{name: value for name, value in os.environ.items() if name not in screen},
        "TMPDIR": str(tmp_path),
        "QUORATE_LOG_LEVEL": "nonsense",
    }
    assert not list(tmp_path.iterdir())


def servers_of(place):
    """Returns the processes that use the tour's temporary directory."""
    found = []
    for each in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = each.read_bytes().decode(errors="replace")
        except OSError:
            continue
        if f"{place['TMPDIR']}/" in words:
            found.append(each.parent.name)
    return found


def test_the_tour_kills_a_node_and_loses_nothing(place):
    done = subprocess.run(
        [BINARY, "tour", "--quick"],
        env=place,
        capture_output=True,
        text=True,
        timeout=WITHIN,
        check=False,
    )
    assert done.returncode == 0, done
    acknowledged = re.search(r"killed node [123]; (\d+) increments acknowledged", done.stdout)[1]
    assert f"$ quorate kv get tour/counter\n    {acknowledged}\n" in done.stdout
    assert "\033" not in done.stdout
    # The first and the last table show that each node is alive, is ready and may stop.
    healthy = re.findall(r"^ +[123]\*? +active +yes +yes +yes .* \d+\.\d+\.\d+", done.stdout, re.M)
    assert len(healthy) == 6, done.stdout
    assert not servers_of(place)


def test_the_tour_uses_only_the_ports_that_it_is_given(place):
    with socket.create_server(("127.0.0.1", 8951)):
        done = subprocess.run(
            [BINARY, "tour", "--quick", "--port-offset", "950"],
            env=place,
            capture_output=True,
            text=True,
            timeout=WITHIN,
            check=False,
        )
    assert done.returncode != 0 and "a port is in use" in done.stdout + done.stderr, done


def test_the_tour_removes_its_data_from_an_existing_cluster(place, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("tour") / "cluster") as cluster:
        cluster.start()
        nodes = ",".join(f"127.0.0.1:{node.http}" for node in cluster.nodes.values())

        def ask(*words):
            return subprocess.run(
                [BINARY, *words, "--node", nodes],
                env=place,
                text=True,
                capture_output=True,
                timeout=WITHIN,
                check=True,
            ).stdout

        ask("kv", "put", "mine", "stays")
        assert "A node dies" not in ask("tour", "--quick")
        assert ask("kv", "scan") == "mine\tstays\n"
        assert "tour" not in ask("queue", "list")
        assert all(node.process.poll() is None for node in cluster.nodes.values())


class Terminal:
    """Runs the tour in a pseudo-terminal."""

    def __init__(self, place):
        self.side, its = pty.openpty()
        self.tour = subprocess.Popen(
            [BINARY, "tour"], env=place, stdin=its, stdout=its, stderr=its, start_new_session=True
        )
        os.close(its)
        self.text = ""  # output that until() has not consumed yet

    def until(self, wanted):
        """Consumes and returns the output up to `wanted`."""
        end = time.monotonic() + WITHIN
        while wanted not in self.text and time.monotonic() < end:
            if select.select([self.side], [], [], 1)[0]:
                self.text += os.read(self.side, 4096).decode(errors="replace")
        before, found, self.text = self.text.partition(wanted)
        assert found, before
        return before

    def type(self, keys):
        os.write(self.side, keys)

    def end(self):
        code = self.tour.wait(WITHIN)
        os.close(self.side)
        return code


def test_enter_continues_the_tour_and_q_quits_it(place):
    terminal = Terminal(place)
    assert "have a leader" not in terminal.until("$ quorate cluster status")
    terminal.type(b"\n")
    terminal.until("have a leader")
    terminal.until("$ redis-cli")
    terminal.type(b"q\n")
    assert terminal.end() == 0
    assert not servers_of(place)


def test_the_tour_opens_the_console_on_a_desktop(place, tmp_path_factory):
    folder = tmp_path_factory.mktemp("browser")
    opened = folder / "opened"
    browser = folder / "xdg-open"
    browser.write_text(f'#!/bin/sh\necho "$1" > {opened}.new && mv {opened}.new {opened}\n')
    browser.chmod(0o755)
    terminal = Terminal({**place, "DISPLAY": ":0", "PATH": f"{folder}:{place['PATH']}"})
    page = re.search(r"live at (http://\S+)\.\s", terminal.until("$ quorate cluster status"))[1]
    assert wait_until(lambda: opened.exists() and opened.read_text(), WITHIN).strip() == page
    terminal.type(b"q\n")
    assert terminal.end() == 0


def test_an_interrupted_tour_cleans_up(place):
    terminal = Terminal(place)
    terminal.until("$ quorate cluster status")
    terminal.tour.send_signal(signal.SIGINT)
    assert terminal.end() == -signal.SIGINT
    assert not servers_of(place)
