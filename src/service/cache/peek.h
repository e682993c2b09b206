// SPDX-License-Identifier: Apache-2.0
// Peek: a read of a region that only looks into the memory of this node, on any thread of a program
// that embeds the node. What it finds is the newest value, as every answer of Caches.
#pragma once

#include <string>
#include <string_view>

#include "coherence/front.h"
#include "service/cache/regions.h"

namespace quorate::service::cache {

enum class Peeked : uint8_t {
  kNothing,  // the memory does not tell: Caches has to be asked
  kAbsent,   // there is no value
  kFound,
};

// `scratch` is room for the request, so that a hit need not allocate any.
[[nodiscard]] Peeked peek(coherence::Front& front, const Region& region, std::string_view key,
                          std::string& scratch, std::string& value);

}  // namespace quorate::service::cache
