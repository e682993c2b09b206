// SPDX-License-Identifier: Apache-2.0
// CacheOptions: the settings of a node's cache.
#pragma once

#include <string_view>

#include "coherence/exclusion.h"
#include "coherence/lines.h"
#include "coherence/rules.h"
#include "state/machine.h"

namespace quorate::node {

using TouchedKeys = coherence::TouchedLines;

struct CacheOptions {
  // The rules for answers that other nodes may cache. None: caching is off.
  coherence::Rules rules;
  // If not null, other threads of the program read this node's memory. Then it also caches the
  // answers of groups that it leads.
  coherence::Exclusion* shared = nullptr;

  // Returns the keys that a command may change. Without rules, these are all keys.
  [[nodiscard]] TouchedKeys touched_by(state::ServiceId service, std::string_view body) const {
    TouchedKeys touched{.everything = rules.empty()};
    rules.add_touched(service, body, touched);
    return touched;
  }
};

}  // namespace quorate::node
