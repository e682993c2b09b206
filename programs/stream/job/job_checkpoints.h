// SPDX-License-Identifier: Apache-2.0
// JobCheckpoints: captures the checkpoints of a Dataflow, commits them to its sinks and sources,
// and compacts their files. All calls must be made between two batches, when no rows are in flight.
#pragma once

#include <chrono>
#include <future>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "programs/stream/checkpoint/checkpoint_chain.h"
#include "programs/stream/checkpoint/checkpointer.h"
#include "programs/stream/job/dataflow.h"
#include "programs/stream/plan/edit.h"

namespace quorate::stream {

class JobCheckpoints {
 public:
  // The writer thread records its work as `step`.
  JobCheckpoints(Dataflow& dataflow, std::unique_ptr<CheckpointStorage> storage,
                 std::chrono::milliseconds interval, Activity::Step step)
      : plan_(dataflow.plan()),
        dataflow_(dataflow),
        checkpointer_(std::move(storage), interval, step) {}

  [[nodiscard]] Result<std::optional<StoredCheckpoint>> newest() { return checkpointer_.newest(); }
  [[nodiscard]] Status restore(const StoredCheckpoint& checkpoint, const StateTransfer& transfer);
  // Captures a checkpoint, which another thread then writes. REQUIRES: the previous one is
  // committed.
  [[nodiscard]] Status begin();
  // Commits the checkpoint in flight if it is complete; with `wait`, blocks until it is. The sinks
  // then write the output rows that were held back and stored in the checkpoint. The sources may
  // discard earlier input, which will never be replayed; a queue source, for example, acknowledges
  // its messages.
  [[nodiscard]] Status commit(bool wait);

  [[nodiscard]] const Checkpointer& checkpointer() const { return checkpointer_; }

 private:
  struct CompactedCheckpoint {
    CheckpointName name;
    size_t bytes = 0;  // size of the compacted state
  };

  [[nodiscard]] Result<Checkpointer::Serializer> save();
  [[nodiscard]] std::string save_table_versions();  // must precede Sink::seal()
  void start_compaction();
  [[nodiscard]] Result<CompactedCheckpoint> compact_files(
      const std::vector<CheckpointName>& files) const;

  const JobPlan& plan_;
  Dataflow& dataflow_;
  std::string description_;  // the encoded StateDescription, from the first checkpoint on
  CheckpointChain chain_;    // owned by the writer thread while a checkpoint is in flight
  // The part of the newest checkpoint that precedes the operator state: the source positions and
  // the rows for the sinks. commit() needs it once the checkpoint is complete.
  std::shared_ptr<const std::string> header_;
  // SourceDispatcher::rows() at the last checkpoint, by table.
  std::map<std::string, uint64_t> rows_at_checkpoint_;
  Checkpointer checkpointer_;  // declared after the members that its thread uses
  // Compaction in progress; uses the store of checkpointer_.
  std::future<Result<CompactedCheckpoint>> compaction_;
};

}  // namespace quorate::stream
