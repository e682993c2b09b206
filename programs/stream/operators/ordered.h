// SPDX-License-Identifier: Apache-2.0
// Operators that buffer rows and process them in order (see rounds.h). They never retract a row.
#pragma once

#include <string>

#include "programs/stream/operators/rounds.h"

namespace quorate::stream {

// OverOperator implements window functions and ORDER BY in event time. It buffers a row until the
// watermark has passed it. Then it runs the query over that row and the earlier rows of its key
// that are still needed. A row behind the watermark is late.
class OverOperator final : public RoundOperator {
 public:
  explicit OverOperator(const kernel::Node& node) : RoundOperator(node, 1) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override;

 private:
  [[nodiscard]] Status round() override;
  // Returns the records that the watermark has passed, sorted by time. The rest stay buffered.
  [[nodiscard]] std::string take_ready(uint64_t hash, std::string_view records);
  // Returns the records that window functions still need as context for future rows.
  [[nodiscard]] std::string needed(std::string_view records) const;
};

// LimitOperator implements LIMIT and OFFSET.
class LimitOperator final : public RoundOperator {
 public:
  explicit LimitOperator(const kernel::Node& node) : RoundOperator(node, 0) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] bool is_done() const override { return passed_ >= node_.offset + node_.limit; }
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;

 private:
  [[nodiscard]] Status round() override;
  // Once the limit is reached, signals the end of input to downstream operators. The operator's
  // copy in a reader thread (parts.h) only buffers rows, and must never signal that, even with
  // LIMIT 0. The test passed_ > 0 excludes that copy.
  [[nodiscard]] Time done_to() const override {
    return is_done() && passed_ > 0 ? kernel::kEndOfTime : done_to_;
  }

  uint64_t passed_ = 0;  // rows that were emitted or skipped by OFFSET
};

}  // namespace quorate::stream
