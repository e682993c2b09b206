// SPDX-License-Identifier: Apache-2.0
// UniqueOperator: the last step before a table in which a row replaces the one with its key.
//
// The rows of windows that end together have no order, so it fails if two of them have the same
// key. A window gives all its rows between two barriers. Only the inputs of a union close theirs at
// different moments; then rows wait here until time has reached their end.
#pragma once

#include <map>
#include <string>
#include <unordered_set>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class UniqueOperator final : public Operator {
 public:
  // The node must outlive the operator.
  explicit UniqueOperator(const kernel::Node& node) : Operator(1), node_(node) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status end_window(Time end) override;
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;
  [[nodiscard]] size_t bytes() const override;
  void clear() override { waiting_.clear(); }

 private:
  [[nodiscard]] Status on_time(Time time) override;
  [[nodiscard]] Status give(Batch& batch);

  const kernel::Node& node_;
  std::unordered_set<std::string> keys_;  // of the rows that were given for this end
  std::string fresh_;                     // batches whose end is not known yet
  std::map<Time, std::string> waiting_;   // batches by their end
};

}  // namespace quorate::stream
