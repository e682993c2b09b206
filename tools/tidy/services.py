# SPDX-License-Identifier: Apache-2.0
"""Generic code must not name a service, but loop over the list in server/services/all_services.h.

A file names a service if it includes its headers, or uses its number or its namespace.
"""

import re

# This header defines ServiceId, which numbers all services.
NUMBERS = "src/state/machine.h"
# These folders name no service at all.
GENERIC = (
    "src/verb/",
    "src/node/",
    "src/listener/",
    "src/http/",
    "src/resp/protocol/",
    "clients/http/",
    "programs/cli/",
    "programs/sim/world/",
)
# The hand-written commands of the services are the exception within these folders.
SERVICE_COMMANDS = "programs/cli/commands/"
# A server file may name the service that it is named after. These files may name any service.
LISTS = ("src/server/services/all_", "src/server/node_runtime.")
# Maps (service, place) to the reason why the server's code there needs that service.
FOUNDATIONS = {
    ("kv", "src/server/access/node_authenticator."): "the home of a user is a keyspace",
    ("kv", "src/server/backup/backups."): "a restore obeys the memory limit of keys",
    ("kv", "src/server/config/provisioning_spec."): "the file declares keyspaces",
    (
        "kv",
        "src/server/services/default_keyspace_binder.",
    ): "it tells the API of keys where they are",
    ("kv", "src/server/monitors/long_command_monitor."): "only Redis commands can run for long",
    ("kv", "src/server/monitors/memory_monitor."): "keys are the only data that a node may evict",
    (
        "kv",
        "src/server/monitors/spill_monitor.",
    ): "only the values of keys spill under the memory limit",
    (
        "kv",
        "src/server/services/cache_service_host.",
    ): "a cache region holds the keys of a keyspace",
    ("kv", "src/server/monitors/subscription_monitor."): "subscriptions are stored with the keys",
    ("kv", "src/server/services/resp_"): "a command of Redis is a transaction on keys",
    ("kv", "src/server/console/sampler."): "the same",
}


def names(file, service):
    namespace = r"kv(?=::)" if service == "kv" else f"service::{service}"
    pattern = (
        rf'#include "(service/)?{service}/|\b{namespace}\b|'
        rf"\bServiceId::k{service.capitalize()}\b"
    )
    return re.search(pattern, re.sub(r"//.*", "", file.text)) is not None


def may_name(path, service):
    if not path.startswith("src/server/"):
        return path.startswith(SERVICE_COMMANDS) or not path.startswith(GENERIC)
    places = LISTS + tuple(place for of, place in FOUNDATIONS if of == service)
    return path.startswith(places) or bool({service, service + "s"} & set(re.split(r"[/_.]", path)))


def check(files):
    numbers = next((file.text for file in files if file.path == NUMBERS), "")
    services = [
        name.lower() for name in re.findall(r"^  k(\w+) = [1-9]", numbers, re.M) if name != "Meta"
    ]
    for file in files:
        for service in services if file.is_cpp and not file.is_test else ():
            if not may_name(file.path, service) and names(file, service):
                yield file.finding(
                    1, "services", f"names {service}: ask the list of services instead"
                )
