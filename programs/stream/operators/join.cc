// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/join.h"

#include <algorithm>

#include "base/codec.h"
#include "programs/stream/kernel/batch.h"

namespace quorate::stream {
namespace {

// The join buffers new rows and runs a DuckDB query over them from time to time. This is the pause
// between two runs, as a multiple of the last run's duration. Joining thus takes about a quarter of
// the job's time.
constexpr int kJoinPauseFactor = 3;
// The join buffers new rows between its runs. It runs early once their number reaches both this
// limit and the number of stored rows. Without this rule, a backlog would make the pauses grow: a
// longer pause means more buffered rows, a longer run, and so an even longer pause.
constexpr size_t kWaitingRowsMax = 32'768;
constexpr size_t kLookupRowsMax = 131'072;

Status append(const kernel::RowBuffer& rows, kernel::RowBuffer& target) {
  return rows.for_each([&](Batch& batch) { return target.push(batch); });
}

}  // namespace

Status JoinOperator::push(size_t input, Batch& batch) {
  rows_since_run_ += batch.rows();
  if (!node_.is_interval_join) {
    // Stored rows expire by event time, and NULL counts as the earliest possible time.
    // evict_expired() will therefore discard such rows early, so count them as lost.
    if (!node_.buffers_left && windows_[input].size > 0) {
      null_time_rows_ += static_cast<uint64_t>(
          std::ranges::count(batch.times(windows_[input].column), kernel::kBeginOfTime));
    }
    return pending_[input].push(batch);
  }
  // An interval join drops rows behind the watermark, since their matches may be gone already.
  std::vector<uint32_t> rows;
  const std::vector<Time> times = batch.times(windows_[input].column);
  for (uint32_t row = 0; row < times.size(); ++row) {
    if ((times[row] >= current_watermark() && !is_input_late_) ||
        times[row] == kernel::kBeginOfTime) {
      rows.push_back(row);
    }
  }
  if (node_.counts_late_rows) {
    late_rows_ += times.size() - rows.size();
  }
  Status status;
  kernel::select_rows(batch, std::move(rows),
                      [&](Batch& subset) { status = pending_[input].push(subset); });
  return status;
}

Status JoinOperator::on_watermark(Time time) {
  const bool is_full =
      rows_since_run_ >= std::max(kWaitingRowsMax, stored_[0].count() + stored_[1].count());
  const bool is_idle = pending_[0].count() + pending_[1].count() == 0;
  if (time == kernel::kEndOfTime || is_full || is_idle || Clock::now() >= next_run_at_) {
    return join();
  }
  return Status::success();
}

Status JoinOperator::flush_deferred() {
  RETURN_IF_ERROR(join());
  return emit_watermark(output_watermark());
}

Status JoinOperator::join() {
  const auto begin = Clock::now();
  rows_since_run_ = 0;
  joined_until_ = current_watermark();
  if (node_.buffers_left) {
    RETURN_IF_ERROR(join_behind_watermark());
  } else {
    RETURN_IF_ERROR(join_pending());
  }
  RETURN_IF_ERROR(evict_expired());
  const auto end = Clock::now();
  next_run_at_ = end + kJoinPauseFactor * (end - begin);
  return Status::success();
}

Status JoinOperator::run(const kernel::RowBuffer& left, const kernel::RowBuffer& right) {
  if (left.count() == 0) {
    return Status::success();
  }
  return query_->run({&left, &right}, [this](Batch& rows) { return emit(rows); });
}

Status JoinOperator::join_pending() {
  // Join new left rows with all right rows, then old left rows with new right rows. This yields
  // each pair exactly once.
  RETURN_IF_ERROR(append(pending_[1], stored_[1]));
  RETURN_IF_ERROR(run(pending_[0], stored_[1]));
  if (pending_[1].count() > 0) {
    RETURN_IF_ERROR(run(stored_[0], pending_[1]));
  }
  RETURN_IF_ERROR(append(pending_[0], stored_[0]));
  for (kernel::RowBuffer& side : pending_) {
    side.clear();
  }
  return Status::success();
}

Status JoinOperator::join_behind_watermark() {
  RETURN_IF_ERROR(append(pending_[1], stored_[1]));
  pending_[1].clear();
  std::vector<kernel::RowBuffer> ready = query_->make_inputs();
  RETURN_IF_ERROR(move_rows_before(minus_delay(current_watermark(), node_.watermark_delay), 0,
                                   pending_[0], ready[0]));
  if (!node_.versions_query || ready[0].count() == 0) {
    return run(ready[0], stored_[1]);
  }
  const auto right = compute_row_versions();
  RETURN_IF_ERROR(right);
  return run(ready[0], *right);
}

Result<kernel::RowBuffer> JoinOperator::compute_row_versions() const {
  kernel::RowBuffer changes = std::move(node_.versions_query->make_inputs().front());
  RETURN_IF_ERROR(stored_[1].for_each([&](Batch& batch) {
    return kernel::with_row_numbers(batch, static_cast<int64_t>(changes.count()),
                                    [&](Batch& rows) { return changes.push(rows); });
  }));
  kernel::RowBuffer result = std::move(query_->make_inputs().back());
  RETURN_IF_ERROR(
      node_.versions_query->run({&changes}, [&](Batch& rows) { return result.push(rows); }));
  return result;
}

Status JoinOperator::move_rows_before(Time time, size_t side, kernel::RowBuffer& rows,
                                      kernel::RowBuffer& older_rows) const {
  return rows.remove(
      [&](const Batch& batch) {
        std::vector<uint32_t> old;
        const std::vector<Time> times = batch.times(windows_[side].column);
        for (uint32_t row = 0; row < times.size(); ++row) {
          if (times[row] < time) {
            old.push_back(row);
          }
        }
        return old;
      },
      older_rows);
}

// Discards the rows that have exceeded their retention. This scans all rows, so it only runs after
// the watermark has advanced by a quarter of the retention.
Status JoinOperator::evict_expired() {
  for (size_t side = 0; side < stored_.size(); ++side) {
    const Time retention = windows_[side].size;
    if (retention == 0 || current_watermark() == kernel::kBeginOfTime ||
        current_watermark() == kernel::kEndOfTime ||
        (evicted_until_[side] != kernel::kBeginOfTime &&
         current_watermark() - retention < evicted_until_[side] + retention / 4)) {
      continue;
    }
    std::vector<kernel::RowBuffer> expired_rows = query_->make_inputs();
    evicted_until_[side] = current_watermark() - retention;
    if (side == 1 && node_.versions_query) {
      // In a temporal join, a version of a right row stays valid until the next version. So keep
      // each key's newest expired version. Store it before the unexpired versions, to preserve time
      // order.
      auto recent = compute_row_versions();
      RETURN_IF_ERROR(recent);
      RETURN_IF_ERROR(move_rows_before(evicted_until_[side], side, *recent, expired_rows[side]));
      stored_[side].clear();
      RETURN_IF_ERROR(keep_newest_per_key(expired_rows[side]));
      return append(*recent, stored_[side]);
    }
    RETURN_IF_ERROR(
        move_rows_before(evicted_until_[side], side, stored_[side], expired_rows[side]));
    if (side == 1 && node_.newest_rows_query) {
      RETURN_IF_ERROR(keep_newest_per_key(expired_rows[side]));
    }
  }
  return Status::success();
}

Status JoinOperator::keep_newest_per_key(const kernel::RowBuffer& expired_rows) {
  if (expired_rows.count() == 0) {
    return Status::success();
  }
  std::vector<kernel::RowBuffer> rows_with_keys = node_.newest_rows_query->make_inputs();
  RETURN_IF_ERROR(expired_rows.for_each([&](Batch& batch) {
    return node_.map->push(batch, [&](Batch& rows) { return rows_with_keys.front().push(rows); });
  }));
  return node_.newest_rows_query->run({&rows_with_keys.front()},
                                      [this](Batch& rows) { return stored_[1].push(rows); });
}

// Saves two checkpoint sections for each side of the join: {0, side} has the rows stored for future
// matches, and {1, side} has the rows that have not been joined yet.
Result<SavedState> JoinOperator::save(SnapshotScope scope) {
  SavedState state;
  Writer writer(state.values);
  for (const Time time : evicted_until_) {
    writer.u64(static_cast<uint64_t>(time));
  }
  for (size_t side = 0; side < stored_.size(); ++side) {
    auto stored = stored_[side].snapshot(scope);
    RETURN_IF_ERROR(stored);
    auto pending = pending_[side].snapshot(scope);
    RETURN_IF_ERROR(pending);
    state.sections[{0, side}] = std::move(*stored);
    state.sections[{1, side}] = std::move(*pending);
  }
  return state;
}

Status JoinOperator::restore(const RestoredState& state) {
  Reader reader(state.values);
  for (Time& time : evicted_until_) {
    time = std::max(time, static_cast<Time>(reader.u64()));
  }
  for (const auto& [key, snapshots] : state.sections) {
    if (key.second >= stored_.size()) {
      return Status(Code::kCorrupted, "the state of a join is damaged");
    }
    RETURN_IF_ERROR((key.first == 0 ? stored_ : pending_)[key.second].import(
        snapshots, state.conversion(key.second)));
  }
  return Status::success();
}

Status LookupOperator::push(size_t, Batch& batch) {
  // Late rows run by themselves, so that exactly their results are passed on as late.
  if (std::exchange(is_input_late_, false)) {
    RETURN_IF_ERROR(flush_deferred());
    is_input_late_ = true;
  }
  const auto buffer_rows = [this](Batch& rows) { return rows_.front().push(rows); };
  const auto first = static_cast<int64_t>(rows_.front().count());
  if (is_ordered_) {
    RETURN_IF_ERROR(kernel::with_row_numbers(batch, first, buffer_rows));
  } else {
    RETURN_IF_ERROR(buffer_rows(batch));
  }
  const bool is_due = is_volatile_ || is_input_late_ || rows_.front().count() >= kLookupRowsMax ||
                      std::chrono::steady_clock::now() >= next_run_at_;
  if (!is_due) {
    return Status::success();
  }
  return run();
}

Status LookupOperator::on_watermark(Time time) {
  const bool may_wait = rows_.front().count() > 0 && time != kernel::kEndOfTime &&
                        (granularity_ == 0 || floor_div(time, granularity_) ==
                                                  floor_div(output_watermark_, granularity_));
  if (may_wait) {
    return Status::success();
  }
  output_watermark_ = time;
  return run();
}

Status LookupOperator::flush_deferred() {
  RETURN_IF_ERROR(run());
  output_watermark_ = current_watermark();
  return emit_watermark(output_watermark_);
}

Status LookupOperator::end_window(Time end) {
  RETURN_IF_ERROR(run());
  return emit_window_end(end);
}

Result<SavedState> LookupOperator::save(SnapshotScope) {
  RETURN_IF_ERROR(run());
  return SavedState();
}

Status LookupOperator::run() {
  if (rows_.front().count() == 0) {
    return Status::success();
  }
  const auto begin = std::chrono::steady_clock::now();
  RETURN_IF_ERROR(query_->run({&rows_.front()}, [this](Batch& rows) { return emit(rows); }));
  rows_.front().clear();
  const auto end = std::chrono::steady_clock::now();
  next_run_at_ = end + kJoinPauseFactor * (end - begin);
  return Status::success();
}

}  // namespace quorate::stream
