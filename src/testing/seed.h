// SPDX-License-Identifier: Apache-2.0
// The seeds of tests that draw random input.
#pragma once

#include <cstdint>
#include <cstdlib>

namespace quorate::testing {

// Returns `fixed`, so that ordinary test runs are reproducible. Soak tests set QUORATE_SEED, which
// is added to all seeds, to explore new inputs.
inline uint64_t seed(uint64_t fixed) {
  const char* const seed_offset_text = std::getenv("QUORATE_SEED");
  return fixed + (seed_offset_text == nullptr ? 0 : std::strtoull(seed_offset_text, nullptr, 10));
}

}  // namespace quorate::testing
