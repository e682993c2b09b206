// SPDX-License-Identifier: Apache-2.0
// The verbs of the cache service. HTTP routes, Redis commands and flags of the command line follow
// from their declarations (verb/rules.h says how).
//
// A region is a keyspace that every node reads through its own memory. Its values are keys of that
// keyspace, so rights over keys are asked for them, and every other way to write a key is seen.
// No verb is in a log: caches.h turns each into commands and queries of keys.
#pragma once

#include <variant>

#include "service/cache/region_verbs.h"
#include "service/cache/value_verbs.h"

namespace quorate::service::cache {

using Command =
    std::variant<Put, Delete, Cas, PutMany, Load, Store, Invalidate, Configure, Drop, CasMany>;
using Query = std::variant<Get, GetMany, Info, ListSettings>;

}  // namespace quorate::service::cache
