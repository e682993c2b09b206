// SPDX-License-Identifier: Apache-2.0
// Measures what the hardware alone needs for a replicated write. Benches take this baseline in the
// same run as the result that they compare with it. There are two measurements:
//
// sync:  one process overwrites 4 KiB of a preallocated file and calls fdatasync.
// round: three processes with one file each, over loopback TCP. The first sends `bytes` to the
//        other two, writes and syncs the same amount, and waits until one of them has also
//        synced. There is no log, checksum or state machine, so whatever a consensus round
//        costs above this is the cost of our code.
#pragma once

#include <string>
#include <vector>

namespace quorate::bench {

struct LatencyPercentiles {
  double p50_us = 0;
  double p99_us = 0;
  double p999_us = 0;
  double mean_us = 0;
};

// Each function repeats its measurement `rounds` times. It returns all zeros if a round fails.
// REQUIRES: `directory` exists and is writable.
[[nodiscard]] LatencyPercentiles measure_bare_sync(const std::string& directory, int rounds);
[[nodiscard]] LatencyPercentiles measure_bare_replication(const std::string& directory, int rounds,
                                                          size_t bytes = 128);
[[nodiscard]] LatencyPercentiles percentiles_of(std::vector<double> micros);

}  // namespace quorate::bench
