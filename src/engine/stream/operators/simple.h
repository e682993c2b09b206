// SPDX-License-Identifier: Apache-2.0
// Operators without state.
#pragma once

#include <memory>
#include <utility>

#include "engine/stream/kernel/plan.h"
#include "engine/stream/operators/operator.h"

namespace quorate::stream {

// Hands on what it gets: a source's first operator, and UNION ALL.
class PassOperator final : public Operator {
 public:
  using Operator::Operator;
  [[nodiscard]] Status push(size_t, Batch& batch) override { return emit(batch); }
};

class MapOperator final : public Operator {
 public:
  explicit MapOperator(std::shared_ptr<kernel::Map> map) : Operator(1), map_(std::move(map)) {}
  [[nodiscard]] Status push(size_t, Batch& batch) override {
    return map_->push(batch, [this](Batch& result) { return emit(result); });
  }

 private:
  const std::shared_ptr<kernel::Map> map_;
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

 private:
  const kernel::Window window_;
  const std::vector<size_t> times_;
};

}  // namespace quorate::stream
