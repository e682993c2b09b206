# SPDX-License-Identifier: Apache-2.0
"""Extracts the examples from a page of the guide, and runs them."""
import os
import pathlib
import re
import subprocess

from cluster import BINARY

ROOT = pathlib.Path(__file__).resolve().parents[2]


def blocks(language, page="locks"):
    text = (ROOT / f"docs/reference/{page}.md").read_text()
    found = re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    chosen = [block for marked, block in found if marked == language]
    assert chosen, f"the page shows nothing in {language or 'shell'}"
    return chosen


def at(cluster, text):
    """Replaces the default addresses in the text with those of this cluster."""
    for number, node in cluster.nodes.items():
        text = text.replace(f"127.0.0.1:800{number}", f"127.0.0.1:{node.http}")
        text = text.replace(f"-p 700{number}", f"-p {node.resp}")
    return text


# Without these options, both programs exit with 0 when a server refuses a request.
STRICT = """
curl() { command curl --fail-with-body "$@"; }
redis-cli() { command redis-cli -e "$@"; }
"""


def run_commands(cluster, directory, page, first=""):
    (directory / "quorate").symlink_to(BINARY)
    nodes = ",".join(f"127.0.0.1:{node.http}" for node in cluster.nodes.values())
    script = first + STRICT + "set -ex\n" + "".join(blocks("", page))
    done = subprocess.run(["bash", "-c", at(cluster, script)], cwd=directory, capture_output=True,
                          text=True, timeout=120,
                          env={**os.environ, "QUORATE_NODES": nodes,
                               "PATH": f"{directory}:{os.environ['PATH']}"})
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    return done.stdout


def check_kafka_examples(shell):
    """`shell` runs a script with the variables BROKERS and NODES, and returns its output."""
    script, = (block for block in blocks("sh", "streams-python") if "kafka_samples" in block)
    lines = shell(script).splitlines()
    results = [line.split(" -> ") for line in lines if " -> " in line]
    assert [topic for topic, _ in results] == [
        *["output-data"] * 2, "word-count-output", *["sensor-aggregates"] * 3,
        *["unique-events"] * 2, "click-attribution"], lines
    for shown in ('"n":6', '"temperature":21.5', "purchase", '"time_to_click_ms":2000'):
        assert shown in str(results), lines
