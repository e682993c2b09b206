# SPDX-License-Identifier: Apache-2.0
"""Shared code of the Python programs. README.md describes the modes of a program."""

import itertools
import os
import pathlib
import secrets
import sys
import time
import zlib

from redis import Redis, Sentinel

HOST = "127.0.0.1"
URL = os.environ["URL"]
PORTS = [int(port) for port in os.environ["PORTS"].split()]
SENTINELS = [(HOST, port) for port in PORTS] if os.environ.get("BY_SENTINEL") else []
KEEPS_RESULTS = not os.environ.get("WITHOUT_RESULTS")
TIMEOUT = 3 if SENTINELS else 60


def connect():
    if not SENTINELS:
        return Redis.from_url(URL, socket_timeout=TIMEOUT)
    sentinel = Sentinel(SENTINELS, sentinel_kwargs={"socket_timeout": 1, "retry": None})
    return sentinel.master_for("mymaster", socket_timeout=TIMEOUT)


def with_checksum(name, text):
    return f"{text}{zlib.crc32((name + text).encode()):08x}"


def run(name, payload=""):
    if payload and payload != with_checksum(name, payload[:-8]):
        name = "damaged"
    ran = pathlib.Path(os.environ["RAN"])
    with ran.open("a") as file:
        file.write(name + "\n")
    if name == "broken" or (name == "flaky" and ran.read_text().count(name) == 1):
        raise ValueError(name)
    return name.upper()


def until(look):
    while not (found := look()):
        time.sleep(0.05)
    return found


def produce(enqueue):
    for line in sys.stdin:
        try:
            enqueue(line.strip())
            print("+" + line, end="", flush=True)
        except Exception as error:
            print("-" + line, end="", flush=True)
            print(repr(error), file=sys.stderr)
            time.sleep(0.2)


def fill(enqueue):
    for number in itertools.count():
        enqueue(f"job{number}", with_checksum(f"job{number}", secrets.token_urlsafe(15_000)))
        print(f"+job{number}", flush=True)


def main(work, flow, enqueue, enqueue_large=None):
    {
        "work": work,
        "flow": flow,
        "produce": lambda: produce(enqueue),
        "fill": lambda: fill(enqueue_large),
    }[sys.argv[1]]()
