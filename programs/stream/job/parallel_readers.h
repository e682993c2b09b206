// SPDX-License-Identifier: Apache-2.0
// ParallelReaders: runs a JobPlan and a Dataflow on each thread of a ReaderPool, and merges their
// state into the Dataflow of the main job. reader_pool.h explains why the result is correct.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "programs/stream/job/dataflow.h"
#include "programs/stream/job/reader_pool.h"

namespace quorate::stream {

class ParallelReaders {
 public:
  explicit ParallelReaders(Dataflow& dataflow)
      : dataflow_(dataflow), idle_tables_(dataflow.plan().statements()) {}

  // Starts the threads at the positions of the main job. They pause while their sinks together
  // buffer more than `buffered_bytes_max`.
  [[nodiscard]] Status start(StallDetector& stall_detector, size_t buffered_bytes_max);
  // Merges what the threads have read since the last call, and advances the watermarks.
  [[nodiscard]] Status collect();
  // Lets the sources release the job's last checkpoint. The result of the job must be complete,
  // because this call discards any rows that the threads have read since.
  void finish();

 private:
  [[nodiscard]] Status merge(const std::vector<ReaderOutput>& outputs);
  [[nodiscard]] Status advance_watermarks(const std::vector<ReaderOutput>& outputs);

  Dataflow& dataflow_;
  std::map<std::string, WatermarkCombiner> reader_watermarks_;  // by table
  IdleTables idle_tables_;
  CollectRequest request_;  // for the next collection
  std::unique_ptr<ReaderPool> pool_;
};

}  // namespace quorate::stream
