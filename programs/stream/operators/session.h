// SPDX-License-Identifier: Apache-2.0
// SessionOperator: buffers rows until their session has ended, and then emits them with the
// session's start and end. All rows of a session are emitted before the watermark advances again.
//
// A SQL query splits the rows of a key into sessions. That is far more expensive than buffering, so
// the operator tracks the time span of each key's earliest session, and runs the query only for
// keys whose span has ended. Keys whose hashes collide share a span, which may delay the output of
// a session but cannot change it.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <unordered_map>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class SessionOperator final : public Operator {
 public:
  // `window.column` is the time column and `window.size` is the session gap. The key by which rows
  // are grouped into sessions is in column `window.column + 1`.
  SessionOperator(std::shared_ptr<kernel::WindowQuery> query, kernel::WindowSpec window,
                  bool is_ordered)
      : Operator(1),
        query_(std::move(query)),
        window_(window),
        is_ordered_(is_ordered),
        rows_(query_->make_inputs()) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;
  [[nodiscard]] Result<std::string> compact_snapshots(
      const SavedState::Key& section, const kernel::SnapshotChain& chain) const override {
    return compact_row_snapshots(*query_, section.second, chain);
  }
  [[nodiscard]] Status export_rows(size_t, const ExportRowsCallback& visit) override {
    return rows_.front().for_each(visit);
  }
  [[nodiscard]] size_t bytes() const override { return bytes_of(rows_); }
  void clear() override {
    Operator::clear();
    rows_.front().clear();
    earliest_sessions_.clear();
  }

 private:
  struct TimeRange {
    Time begin = 0;
    Time end = 0;  // time of the last row plus the gap
  };

  [[nodiscard]] Status on_watermark(Time time) override;
  [[nodiscard]] Status buffer_rows(Batch& batch);
  [[nodiscard]] Status close_sessions(Time time);
  void track_session(uint64_t key, Time time);
  // Finds the keys whose earliest session has ended by `time`, and moves all their rows into
  // `closed`.
  [[nodiscard]] Status take_closed(Time time, kernel::RowBuffer& closed);
  [[nodiscard]] Status emit_or_rebuffer_sessions(Batch& sessions, Time time,
                                                 std::map<Time, std::string>& batches_by_end);

  const std::shared_ptr<kernel::WindowQuery> query_;
  const kernel::WindowSpec window_;
  // If true, sessions are emitted in the order of their end times, with a call of end_window()
  // downstream after each end time.
  const bool is_ordered_;
  std::vector<kernel::RowBuffer> rows_;  // one element: the rows of open sessions
  // The earliest open session of each key, by hash.
  std::unordered_map<uint64_t, TimeRange> earliest_sessions_;
  Time closed_until_ = kernel::kBeginOfTime;  // sessions that end before this time are closed
};

}  // namespace quorate::stream
