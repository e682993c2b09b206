// SPDX-License-Identifier: Apache-2.0
// Test support: copies the meta group's state through a snapshot.
#pragma once

#include <string>
#include <string_view>

#include "base/prng.h"
#include "meta/state.h"

namespace quorate::meta {

// Copies the state through a snapshot, in pieces of random sizes.
inline Status copy_via_snapshot(State& from, State& to, uint64_t seed) {
  Prng prng(seed);
  const auto source = from.freeze();
  std::string image;
  while (source->next(prng.below(200), image)) {
  }
  to.restore_begin();
  for (size_t at = 0; at < image.size();) {
    const size_t size = std::min<size_t>(1 + prng.below(100), image.size() - at);
    RETURN_IF_ERROR(to.restore_piece(std::string_view(image).substr(at, size)));
    at += size;
  }
  return to.restore_end();
}

}  // namespace quorate::meta
