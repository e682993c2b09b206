// SPDX-License-Identifier: Apache-2.0
// Zipf: generates Zipf-distributed random numbers below a bound, to model the skewed key popularity
// that most caches see.
#pragma once

#include <algorithm>
#include <cmath>
#include <cstddef>
#include <vector>

#include "base/prng.h"

namespace quorate::bench {

class Zipf {
 public:
  explicit Zipf(size_t count, double skew = 0.99) {
    double sum = 0;
    for (size_t rank = 1; rank <= count; ++rank) {
      sum += 1 / std::pow(static_cast<double>(rank), skew);
      cumulative_weights_.push_back(sum);
    }
  }
  [[nodiscard]] size_t sample(Prng& prng) const {
    constexpr uint64_t kSteps = uint64_t{1} << 53;
    const double at = static_cast<double>(prng.below(kSteps)) / static_cast<double>(kSteps) *
                      cumulative_weights_.back();
    const auto found = std::upper_bound(cumulative_weights_.begin(), cumulative_weights_.end(), at);
    return std::min(static_cast<size_t>(found - cumulative_weights_.begin()),
                    cumulative_weights_.size() - 1);
  }

 private:
  std::vector<double> cumulative_weights_;
};

}  // namespace quorate::bench
