// SPDX-License-Identifier: Apache-2.0
// The operators that work in rounds, and whose rows are final because they go by an order.
#pragma once

#include <string>

#include "programs/stream/operators/rounds.h"

namespace quorate::stream {

// OverOperator holds a row until event time has passed it. Then the query runs over it and the
// earlier rows that its key still needs. A row that comes after that time is late.
class OverOperator final : public RoundOperator {
 public:
  explicit OverOperator(const kernel::Node& node) : RoundOperator(node, 1) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override;

 private:
  [[nodiscard]] Status round() override;
  // Returns the records that time has passed in its order, and lets the others wait again.
  [[nodiscard]] std::string take_ready(uint64_t hash, std::string_view records);
  // Those of the records that later rows need.
  [[nodiscard]] std::string needed(std::string_view records) const;
};

// LimitOperator gives the first rows.
class LimitOperator final : public RoundOperator {
 public:
  explicit LimitOperator(const kernel::Node& node) : RoundOperator(node, 0) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] bool is_done() const override { return passed_ >= node_.offset + node_.limit; }
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;

 private:
  [[nodiscard]] Status round() override;
  // After its last row, the input of those behind it has ended. A part of a job passes no rows, and
  // must not end anything.
  [[nodiscard]] Time done_to() const override {
    return is_done() && passed_ > 0 ? kernel::kEndOfTime : done_to_;
  }

  uint64_t passed_ = 0;  // rows that were given or left out
};

}  // namespace quorate::stream
