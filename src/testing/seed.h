// SPDX-License-Identifier: Apache-2.0
// The seeds of tests that draw random input.
#pragma once

#include <cstdint>
#include <cstdlib>

namespace quorate::testing {

// Returns `fixed`, so that each run of the gate draws the same input. The soak sets QUORATE_SEED to
// move all seeds by that number, and so searches where nobody has looked.
inline uint64_t seed(uint64_t fixed) {
  const char* const fresh = std::getenv("QUORATE_SEED");
  return fixed + (fresh == nullptr ? 0 : std::strtoull(fresh, nullptr, 10));
}

}  // namespace quorate::testing
