// SPDX-License-Identifier: Apache-2.0
#include "redis/number/estimate.h"

#include <cmath>
#include <numbers>

namespace quorate::redis {
namespace {

// sigma() and tau() are the HyperLogLog correction terms from Ertl's paper (see estimate.h), for
// registers that are zero and for those at their maximum. Each series is summed until the sum stops
// changing.
double sigma(double share) {
  double sum = share;
  for (double weight = 1, before = -1; sum != before; weight *= 2) {
    share *= share;
    before = sum;
    sum += share * weight;
  }
  return sum;
}

double tau(double share) {
  double sum = share == 0 ? 0 : 1 - share;
  for (double weight = 0.5, before = 0; sum != before; weight /= 2) {
    share = std::sqrt(share);
    before = sum;
    sum -= (1 - share) * (1 - share) * weight;
  }
  return sum / 3;
}

}  // namespace

int64_t estimate_count(std::span<const uint32_t> histogram, uint32_t registers) {
  if (histogram.front() == registers) {
    return 0;
  }
  const double all = registers;
  double sum = all * tau((all - histogram.back()) / all);
  for (size_t value = histogram.size() - 2; value > 0; --value) {
    sum = (sum + histogram[value]) / 2;
  }
  sum += all * sigma(histogram.front() / all);
  const double scaled = std::numbers::log2e / 2 * all * all;
  if (scaled < sum * 0x1p62) {
    return std::llround(scaled / sum);
  }
  return INT64_MAX;
}

}  // namespace quorate::redis
