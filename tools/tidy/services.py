# SPDX-License-Identifier: Apache-2.0
"""Generic code names no service: it loops over the list of services (service/all).

A file names a service if it includes its headers or uses its number or namespace. It may do so in
the folders and files that have the service's name, in the lists, and where the service is a
foundation.
`meta` is not checked: it is the cluster's own state, on which all nodes and the catalogue of the
other services are built.
"""
import re

from tidy.tree import Finding

# Its enumeration ServiceId numbers all services.
NUMBERS = "src/state/machine.h"
# A path with the name of a service or its plural is part of it. So are paths with these words.
OTHER_WORDS = {
    "kv": {"key", "keyspaces"},
    "cache": {"cached", "caching"},
    "task": {"fleet"},
    "stream": {"jobs"},
}
# The places that connect all services, one for each layer.
LISTS = ("src/service/all/", "src/edge/all/", "src/server/assembly.", "src/main/quorate_main.cc",
         "src/sim/workloads/")
# (service, place): why the code there needs this service and no other.
FOUNDATIONS = {
    ("kv", "src/edge/resp/"): "a command of Redis is a transaction on keys",
    ("kv", "src/service/cache/"): "a cache region holds the keys of a keyspace",
    ("kv", "src/server/cache/"): "the same",
    ("kv", "src/server/services/cache_"): "the same",
    ("kv", "src/cli/backup/"): "a backup restores keys as `kv load` does",
    ("kv", "src/server/pacing/"): "only keys have values that take long to copy",
    ("cache", "src/server/pacing/"): "a command knows which keys it may change by the cache's rule",
    ("cache", "src/node/"): "a write waits until no node serves the old value",
    ("cache", "src/sim/world/"): "a simulated node has the same caches",
}
# Other files that name a service. Lower this when one is gone; it must never grow.
STRANGERS_MAX = 2
PLACE = "tools/tidy/services.py"


def names(file, service):
    pattern = (rf'#include "[\w/]*\b{service}/|\bservice::{service}\b|'
               rf"\bServiceId::k{service.capitalize()}\b")
    return re.search(pattern, re.sub(r"//.*", "", file.text)) is not None


def may_name(path, service):
    own = {service, service + "s"} | OTHER_WORDS.get(service, set())
    places = LISTS + tuple(place for of, place in FOUNDATIONS if of == service)
    return not own.isdisjoint(re.split(r"[/_.]", path)) or path.startswith(places)


def services_of(files):
    numbers = next((file.text for file in files if file.path == NUMBERS), "")
    return [name.lower() for name in re.findall(r"^  k(\w+) = [1-9]", numbers, re.M)
            if name != "Meta"]


def strangers(files):
    """(file, service): the files that name a service for no reason that is listed here."""
    services = services_of(files)
    return [(file, service) for file in files for service in services
            if file.path.startswith("src/") and file.is_cpp and not file.is_test
            and not file.is_bench and not may_name(file.path, service) and names(file, service)]


def check(files, most=STRANGERS_MAX):
    found = strangers(files)
    for file, service in found if len(found) > most else ():
        yield file.finding(1, "services", f"names {service}: ask the list of services instead "
                           f"({len(found)} files name one > {most})")
    if len(found) < most and any(file.path == PLACE for file in files):
        yield Finding(PLACE, 1, "services", f"lower STRANGERS_MAX to {len(found)}")
