// SPDX-License-Identifier: Apache-2.0
// UniqueKeyCheckOperator: checks that keys are unique before rows are upserted into a table.
//
// Rows from windows with the same end time have no defined order, so it is an error if two of them
// have the same key. The keys seen so far are not checkpointed, because no checkpoint is taken
// while a window emits its rows. If this operator follows a UNION ALL, the branches of the union
// close the same window at different times. In that case, their rows are buffered, and checked
// together when the watermark reaches the window's end.
#pragma once

#include <map>
#include <string>
#include <unordered_set>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class UniqueKeyCheckOperator final : public Operator {
 public:
  // `node`, a node of the query plan, must outlive the operator.
  explicit UniqueKeyCheckOperator(const kernel::PlanNode& node) : Operator(1), node_(node) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status end_window(Time end) override;
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;
  [[nodiscard]] size_t bytes() const override;
  void clear() override { by_window_end_.clear(); }

 private:
  [[nodiscard]] Status on_watermark(Time time) override;
  [[nodiscard]] Status emit_unique(Batch& batch);

  const kernel::PlanNode& node_;
  std::unordered_set<std::string> keys_;       // keys emitted for the current window end
  std::string unassigned_batches_;             // batches whose window end is not known yet
  std::map<Time, std::string> by_window_end_;  // batches by window end
};

}  // namespace quorate::stream
