// SPDX-License-Identifier: Apache-2.0
// Operators without state that a checkpoint would need.
#pragma once

#include <algorithm>
#include <memory>
#include <utility>

#include "programs/stream/kernel/input.h"
#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

// Hands on what it gets: a source's first operator, and UNION ALL.
class PassOperator final : public Operator {
 public:
  using Operator::Operator;
  [[nodiscard]] Status push(size_t, Batch& batch) override { return emit(batch); }
  [[nodiscard]] Status end_window(Time end) override { return tell_window_end(end); }
};

class MapOperator final : public Operator {
 public:
  explicit MapOperator(std::shared_ptr<kernel::Map> map) : Operator(1), map_(std::move(map)) {}
  [[nodiscard]] Status push(size_t, Batch& batch) override {
    return map_->push(batch, [this](Batch& result) { return emit(result); });
  }
  [[nodiscard]] Status end_window(Time end) override { return tell_window_end(end); }

 private:
  const std::shared_ptr<kernel::Map> map_;
};

// Leaves out the rows that are in no window, because they have no time.
class TimedOperator final : public Operator {
 public:
  explicit TimedOperator(const kernel::Node& node) : Operator(1), node_(node) {}
  [[nodiscard]] Status push(size_t, Batch& batch) override {
    const std::vector<Time> times = batch.times(node_.times[0]);
    if (std::ranges::count(times, kernel::kBeginOfTime) == 0) {
      return emit(batch);
    }
    const std::vector<bool> are_taken_back = node_.is_updating
                                                 ? kernel::flags_in(batch, batch.columns() - 1)
                                                 : std::vector<bool>(times.size());
    std::vector<uint32_t> rows;
    for (uint32_t row = 0; row < times.size(); ++row) {
      if (times[row] != kernel::kBeginOfTime) {
        rows.push_back(row);
      } else {
        timeless_rows_ = are_taken_back[row] ? timeless_rows_ - 1 : timeless_rows_ + 1;
      }
    }
    Status status;
    kernel::pick(batch, std::move(rows), [&](Batch& some) { status = emit(some); });
    return status;
  }
  [[nodiscard]] Status end_window(Time end) override { return tell_window_end(end); }

 private:
  const kernel::Node& node_;
};

// Gives a row once for each sliding window that its pane is part of.
class ExpandOperator final : public Operator {
 public:
  ExpandOperator(kernel::Window window, std::vector<size_t> times)
      : Operator(1), window_(window), times_(std::move(times)) {}
  [[nodiscard]] Status push(size_t, Batch& batch) override {
    for (Time shift = window_.slide - window_.size; shift <= 0; shift += window_.slide) {
      RETURN_IF_ERROR(
          kernel::shifted(batch, times_, shift, [this](Batch& rows) { return emit(rows); }));
    }
    return Status::success();
  }
  [[nodiscard]] Status end_window(Time end) override { return tell_window_end(end); }

 private:
  const kernel::Window window_;
  const std::vector<size_t> times_;
};

}  // namespace quorate::stream
