// SPDX-License-Identifier: Apache-2.0
// WindowQueryOperator: collects the rows of each window, and runs a SQL query over them when the
// window closes.
#pragma once

#include <map>
#include <memory>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class WindowQueryOperator final : public Operator {
 public:
  // `windows` has one entry per input. All windows must have the same duration (`size`).
  WindowQueryOperator(std::shared_ptr<kernel::WindowQuery> query,
                      std::vector<kernel::WindowSpec> windows)
      : Operator(windows.size()), query_(std::move(query)), windows_(std::move(windows)) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status end_window(Time) override {
    if (!windows_.front().is_per_watermark) {
      return Status::success();
    }
    return on_watermark(current_watermark());
  }
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;
  [[nodiscard]] Result<std::string> compact_snapshots(
      const SavedState::Key& section, const kernel::SnapshotChain& chain) const override {
    return compact_row_snapshots(*query_, section.second, chain);
  }
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override {
    for (const auto& [begin, inputs] : open_windows_) {
      RETURN_IF_ERROR(inputs[input].for_each(visit));
    }
    return Status::success();
  }
  [[nodiscard]] size_t bytes() const override;
  void clear() override {
    Operator::clear();
    open_windows_.clear();
  }

 private:
  [[nodiscard]] Status on_watermark(Time time) override;
  [[nodiscard]] std::vector<kernel::RowBuffer>& find_or_add_window(Time begin);

  const std::shared_ptr<kernel::WindowQuery> query_;
  const std::vector<kernel::WindowSpec> windows_;
  std::map<Time, std::vector<kernel::RowBuffer>> open_windows_;  // by window start, then by input
};

}  // namespace quorate::stream
