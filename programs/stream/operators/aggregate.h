// SPDX-License-Identifier: Apache-2.0
// AggregateOperator: GROUP BY over event time windows. Rows are aggregated in time slices
// ("panes").
//
//   rows ->  |pane|pane|pane|pane|      a pane is as long as the slide
//            [   window     ]           a window merges copies of its panes when it closes
//                 [   window     ]
//
// A tumbling window has only one pane, so its results are computed without a copy. Taking a
// checkpoint moves a pane's groups out of its hash table, and they must be merged back before the
// window is emitted. If there are many, a background thread merges them. New rows are processed
// meanwhile, but the next checkpoint waits for that thread.
//
// A sliding window with many groups closes in steps, and new rows are processed between the steps.
// First, a background thread hash-partitions the groups of each pane (kernel/state.h). Then
// each step merges a few of these partitions across all panes. The results are emitted together
// after the last step. A checkpoint taken in between holds only the panes, so after a restart the
// closing starts over.
#pragma once

#include <future>
#include <limits>
#include <map>
#include <memory>
#include <optional>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class AggregateOperator final : public Operator {
 public:
  // `max_filter_column` enables an optimization for queries that need only the top rows of each
  // window. It is the index of a result column. The operator may drop the rows in which that column
  // is below the window's maximum.
  AggregateOperator(std::shared_ptr<const kernel::GroupBySpec> aggregation,
                    kernel::WindowSpec window, std::optional<size_t> max_filter_column)
      : Operator(1),
        aggregation_(std::move(aggregation)),
        window_(window),
        max_filter_column_(max_filter_column) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status end_window(Time) override {
    if (!window_.is_per_watermark) {
      return Status::success();
    }
    return on_watermark(current_watermark());
  }
  [[nodiscard]] bool has_pending_output() const override { return closing_ || merging_; }
  [[nodiscard]] bool delays_checkpoint() const override { return merging_ || is_partitioning(); }
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;
  [[nodiscard]] Result<std::string> compact_snapshots(
      const SavedState::Key& section, const kernel::SnapshotChain& chain) const override;
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;
  [[nodiscard]] size_t bytes() const override;
  void clear() override {
    Operator::clear();
    closing_.reset();
    merging_.reset();
    panes_.clear();
  }

 private:
  // A sliding window with many groups is closed in steps, so that it does not block new rows. This
  // is the progress of such a window. Rows that arrive meanwhile are not part of it.
  struct ClosingWindow {
    Time begin = 0;
    // The next of the GroupByState::kPartitionCount hash partitions to merge.
    size_t next_partition = 0;
    size_t partitions_per_step = kernel::GroupByState::kPartitionCount;
    int64_t max_value = std::numeric_limits<int64_t>::min();
    kernel::RowBuffer results;
    size_t newest_pane_groups = 0;  // size of the newest pane when partitioning began
    // Valid while the partitioning thread may use the panes.
    std::future<Status> partitioning_done = {};
  };

  // A tumbling window that has closed but is not emitted yet, because a background thread is still
  // merging back the groups that checkpoints moved out of its hash table. New rows for this window
  // count as late.
  struct MergingWindow {
    Time begin = 0;
    kernel::GroupByState groups;
    // Declared last, so that its destructor waits for the thread before `groups` is destroyed.
    std::future<Status> done;
  };

  [[nodiscard]] Status on_watermark(Time time) override;
  [[nodiscard]] Status on_emit_pending_output() override;
  void begin_merging(Time begin);
  // Waits for the thread that merges the groups of a closed tumbling window, and emits the window.
  [[nodiscard]] Status finish_merging();
  [[nodiscard]] Status push_pane(Time begin, Batch& rows);
  void begin_closing(Time begin);
  [[nodiscard]] bool is_partitioning() const {
    return closing_ && closing_->partitioning_done.valid();
  }
  // Waits for the thread that hash-partitions the groups of the closing sliding window.
  [[nodiscard]] Status finish_partitioning();
  [[nodiscard]] Status close_next_partitions();
  [[nodiscard]] Status finish_closing();
  [[nodiscard]] Status finish_closing_if_overlaps(Time pane);
  [[nodiscard]] Status emit_window(ClosingWindow window);
  [[nodiscard]] Status emit_groups(kernel::GroupByState& groups, Time begin);
  [[nodiscard]] kernel::GroupByState& pane(Time begin);
  [[nodiscard]] Time first_open_window_from(Time begin) const;
  [[nodiscard]] Time first_open_window() const;

  const std::shared_ptr<const kernel::GroupBySpec> aggregation_;
  const kernel::WindowSpec window_;
  const std::optional<size_t> max_filter_column_;
  std::map<Time, kernel::GroupByState> panes_;  // by start time
  std::optional<ClosingWindow> closing_;
  std::unique_ptr<MergingWindow> merging_;
  Time closed_until_ = kernel::kBeginOfTime;  // windows that end at or before this time are closed
  RowSampler sampler_;
};

}  // namespace quorate::stream
