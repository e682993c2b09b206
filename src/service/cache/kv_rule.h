// SPDX-License-Identifier: Apache-2.0
// The caching rule of the key-value machine: the response to a Get may be cached until its key
// expires.
#pragma once

#include <string_view>

#include "coherence/rules.h"
#include "kv/verbs/queries.h"

namespace quorate::service::cache {

// Returns the id under which nodes cache the value of a key. All Redis databases of a keyspace
// share it, because a batch of commands may switch between them.
[[nodiscard]] inline coherence::LineId cache_line_of(kv::KeyspaceId keyspace,
                                                     std::string_view key) {
  return coherence::line_of_key(kv::parent_keyspace(keyspace).value(), key);
}

[[nodiscard]] coherence::CachingRule kv_caching_rule();

}  // namespace quorate::service::cache
