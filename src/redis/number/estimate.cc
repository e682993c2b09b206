// SPDX-License-Identifier: Apache-2.0
#include "redis/number/estimate.h"

#include <cmath>
#include <numbers>

namespace quorate::redis {
namespace {

// sigma() and tau() are the HyperLogLog correction terms from Ertl's paper (see estimate.h), for
// registers that are zero and for those at their maximum. Each series is summed until the sum stops
// changing.
double sigma(double fraction) {
  double sum = fraction;
  for (double weight = 1, previous_sum = -1; sum != previous_sum; weight *= 2) {
    fraction *= fraction;
    previous_sum = sum;
    sum += fraction * weight;
  }
  return sum;
}

double tau(double fraction) {
  double sum = fraction == 0 ? 0 : 1 - fraction;
  for (double weight = 0.5, previous_sum = 0; sum != previous_sum; weight /= 2) {
    fraction = std::sqrt(fraction);
    previous_sum = sum;
    sum -= (1 - fraction) * (1 - fraction) * weight;
  }
  return sum / 3;
}

}  // namespace

int64_t estimate_count(std::span<const uint32_t> histogram, uint32_t registers) {
  if (histogram.front() == registers) {
    return 0;
  }
  const double register_count = registers;
  double sum = register_count * tau((register_count - histogram.back()) / register_count);
  for (size_t value = histogram.size() - 2; value > 0; --value) {
    sum = (sum + histogram[value]) / 2;
  }
  sum += register_count * sigma(histogram.front() / register_count);
  const double numerator = std::numbers::log2e / 2 * register_count * register_count;
  if (numerator < sum * 0x1p62) {
    return std::llround(numerator / sum);
  }
  return INT64_MAX;
}

}  // namespace quorate::redis
