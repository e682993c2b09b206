# SPDX-License-Identifier: Apache-2.0
"""Extracts examples from the reference, for tests that run them in their own environment."""

import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]


def blocks(language, page):
    text = (ROOT / f"docs/reference/{page}.md").read_text()
    found = re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    chosen = [block for marked, block in found if marked == language]
    assert chosen, f"the page shows nothing in {language}"
    return chosen


def check_kafka_examples(shell):
    """`shell` runs a script with the variables BROKERS and NODES, and returns its output."""
    (script,) = (block for block in blocks("sh", "streams-python") if "kafka_samples" in block)
    lines = shell(script).splitlines()
    results = [line.split(" -> ") for line in lines if " -> " in line]
    assert [topic for topic, _ in results] == [
        *["output-data"] * 2,
        "word-count-output",
        *["sensor-aggregates"] * 3,
        *["unique-events"] * 2,
        "click-attribution",
    ], lines
    for shown in ('"n":6', '"temperature":21.5', "purchase", '"time_to_click_ms":2000'):
        assert shown in str(results), lines
