// SPDX-License-Identifier: Apache-2.0
// Stream workload: producers append numbered records to a Redis stream, an SQL job filters and maps
// them, and a reader checks that each result arrives exactly once in another stream. The latency of
// a record counts from when it was due until its result is read.
#pragma once

#include <cstdint>
#include <string>

#include "bench/common/load_driver.h"

namespace quorate::bench {

// The job passes negative numbers unchanged. This one shows that the job is running.
inline constexpr int64_t kStreamStartMarker = -1;

struct StreamLoadOptions {
  LoadPlan plan;  // its rate counts records
  std::string name;
  uint32_t producers = 4;
  size_t record_bytes = 100;

  [[nodiscard]] std::string input_key() const { return name + "-in"; }
  [[nodiscard]] std::string output_key() const { return name + "-out"; }
  // Returns the job, which the caller must start and remove.
  [[nodiscard]] std::string script() const;
};

enum StreamOperation : size_t { kAppendRecord, kProcessRecord };

[[nodiscard]] LoadStats run_stream_load(const StreamLoadOptions& options);

}  // namespace quorate::bench
