// SPDX-License-Identifier: Apache-2.0
// Joins that are not limited to a window. Each matching pair is emitted once, when both rows have
// arrived.
#pragma once

#include <chrono>
#include <memory>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

// JoinOperator joins two streams. The new rows of each side are joined with all stored rows of the
// other side, and are then stored too. Each run of the join reads all stored rows, so new rows are
// buffered for a while and joined together.
class JoinOperator final : public Operator {
 public:
  // `node.windows` gives the event time column and the retention of each side. If
  // `node.buffers_left` is set, a left row is joined only once the watermark has passed it. All
  // matching right rows have arrived by then, so each left row is joined just once. `node` must
  // outlive the operator.
  explicit JoinOperator(const kernel::PlanNode& node)
      : Operator(2),
        node_(node),
        query_(node.query),
        windows_(node.windows),
        stored_(query_->make_inputs()),
        pending_(query_->make_inputs()) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status flush_deferred() override;
  // Buffered rows are normally joined when the watermark advances. If the inputs have no watermark,
  // this periodic call joins the rows, which would otherwise wait until the source becomes idle.
  [[nodiscard]] Status flush_mini_batch() override {
    if (current_watermark() != kernel::kBeginOfTime) {
      return Status::success();
    }
    return flush_deferred();
  }
  [[nodiscard]] size_t bytes() const override { return bytes_of(stored_) + bytes_of(pending_); }
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;
  [[nodiscard]] Result<std::string> compact_snapshots(
      const SavedState::Key& section, const kernel::SnapshotChain& chain) const override {
    return compact_row_snapshots(*query_, section.second, chain);
  }
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override {
    return stored_[input].for_each(visit);
  }
  void clear() override {
    Operator::clear();
    stored_ = query_->make_inputs();
    pending_ = query_->make_inputs();
  }

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status on_watermark(Time time) override;
  // Holds back the output watermark while rows are buffered here. If the watermark ran ahead, a
  // downstream join could discard stored rows that the buffered rows still have to match.
  [[nodiscard]] Time output_watermark() const override {
    return minus_delay(joined_until_, node_.watermark_delay);
  }
  [[nodiscard]] static Time minus_delay(Time time, Time length) {
    if (time == kernel::kBeginOfTime || time == kernel::kEndOfTime) {
      return time;
    }
    return time - length;
  }
  [[nodiscard]] Status join();
  [[nodiscard]] Status join_pending();
  [[nodiscard]] Status join_behind_watermark();
  [[nodiscard]] Status run(const kernel::RowBuffer& left, const kernel::RowBuffer& right);
  // Moves the rows of this side that are older than `time` from `rows` to `older_rows`.
  [[nodiscard]] Status move_rows_before(Time time, size_t side, kernel::RowBuffer& rows,
                                        kernel::RowBuffer& older_rows) const;
  // A temporal join matches each left row with the version of the right row that was valid at the
  // time. Returns these versions, computed from the stored changes of the right table.
  [[nodiscard]] Result<kernel::RowBuffer> compute_row_versions() const;
  [[nodiscard]] Status evict_expired();
  // For an ASOF join: `expired_rows` holds the expired rows of the right input. The newest row of
  // each key goes back into the state, because future left rows can still match that row.
  [[nodiscard]] Status keep_newest_per_key(const kernel::RowBuffer& expired_rows);

  const kernel::PlanNode& node_;
  const std::shared_ptr<kernel::WindowQuery> query_;
  const std::vector<kernel::WindowSpec> windows_;
  // For each side, the stored rows that future rows may match.
  std::vector<kernel::RowBuffer> stored_;
  std::vector<kernel::RowBuffer> pending_;  // by side: rows that have not been joined yet
  std::vector<Time> evicted_until_ = {kernel::kBeginOfTime, kernel::kBeginOfTime};
  Time joined_until_ = kernel::kBeginOfTime;
  Clock::time_point next_run_at_;
  size_t rows_since_run_ = 0;  // rows since the last run
};

// LookupOperator runs a clause that processes each row independently: a join with ordinary tables,
// or UNNEST. Each run reads these tables again, so rows are buffered between runs, as in
// JoinOperator. The buffer is flushed before a checkpoint, so there is no state to save.
class LookupOperator final : public Operator {
 public:
  // Buffering must not make a row late for a downstream window. All windows of the query end at
  // multiples of `granularity`, so the buffer is flushed before the watermark passes each multiple.
  LookupOperator(const kernel::PlanNode& node, Time granularity)
      : Operator(1),
        is_ordered_(node.is_ordered),
        is_volatile_(node.is_volatile),
        query_(is_ordered_ ? node.ordered_query : node.query),
        granularity_(granularity),
        rows_(query_->make_inputs()) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status flush_deferred() override;
  [[nodiscard]] Status flush_mini_batch() override { return flush_deferred(); }
  [[nodiscard]] Status end_window(Time end) override;
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;

 private:
  [[nodiscard]] Status on_watermark(Time time) override;
  [[nodiscard]] Time output_watermark() const override { return output_watermark_; }
  [[nodiscard]] Status run();

  const bool is_ordered_;
  const bool is_volatile_;
  const std::shared_ptr<kernel::WindowQuery> query_;
  const Time granularity_;
  std::vector<kernel::RowBuffer> rows_;
  Time output_watermark_ = kernel::kBeginOfTime;
  std::chrono::steady_clock::time_point next_run_at_;
};

}  // namespace quorate::stream
