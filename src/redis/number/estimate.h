// SPDX-License-Identifier: Apache-2.0
// Estimates the cardinality of a HyperLogLog, with algorithm 6 of Otmar Ertl, "New cardinality
// estimation algorithms for HyperLogLog sketches" (2017). It only uses operations whose results
// IEEE 754 defines exactly, so all replicas compute the same estimate.
#pragma once

#include <cstdint>
#include <span>

namespace quorate::redis {

// histogram[k] is the number of registers with value k. The last entry is for the maximum value.
[[nodiscard]] int64_t estimate_count(std::span<const uint32_t> histogram, uint32_t registers);

}  // namespace quorate::redis
