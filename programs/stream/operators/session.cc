// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/session.h"

#include <algorithm>

#include "base/codec.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/row_file_writer.h"

namespace quorate::stream {
namespace {

// Limits how often the operator searches for ended sessions: at most this many times per session
// gap of event time. The limit is low because each search reads all buffered rows.
constexpr Time kSweepsPerGap = 4;

// Returns true if a session that ends at `end` is complete at the watermark `time`. The comparison
// is strict, because a row at exactly `end` would still belong to the session and is not late yet.
bool is_closed(Time end, Time time) { return end < time; }

}  // namespace

// A late row counts if its session is open. Sessions that have ended are closed first, so that this
// does not depend on when they were last searched for.
Status SessionOperator::push(size_t, Batch& batch) {
  if (!std::exchange(is_input_late_, false)) {
    return buffer_rows(batch);
  }
  const std::vector<Time> times = batch.times(window_.column);
  const std::vector<uint64_t> keys = kernel::hashes(batch, window_.column + 1);
  if (std::ranges::any_of(keys, [this](uint64_t key) {
        const auto found = earliest_sessions_.find(key);
        return found != earliest_sessions_.end() &&
               is_closed(found->second.end, current_watermark());
      })) {
    RETURN_IF_ERROR(close_sessions(current_watermark()));
  }
  std::vector<uint32_t> rows;
  for (uint32_t row = 0; row < times.size(); ++row) {
    const auto open = earliest_sessions_.find(keys[row]);
    const Time end = times[row] + window_.size;
    if (!is_closed(end, current_watermark()) ||
        (open != earliest_sessions_.end() && end >= open->second.begin)) {
      track_session(keys[row], times[row]);
      rows.push_back(row);
    }
  }
  late_rows_ += times.size() - rows.size();
  Status status;
  kernel::select_rows(batch, std::move(rows),
                      [&](Batch& subset) { status = rows_.front().push(subset); });
  return status;
}

// Rows without a timestamp belong to no session, and are dropped.
Status SessionOperator::buffer_rows(Batch& batch) {
  const std::vector<Time> times = batch.times(window_.column);
  const std::vector<uint64_t> keys = kernel::hashes(batch, window_.column + 1);
  std::vector<uint32_t> rows;
  for (uint32_t row = 0; row < times.size(); ++row) {
    if (times[row] != kernel::kBeginOfTime) {
      track_session(keys[row], times[row]);
      rows.push_back(row);
    }
  }
  null_time_rows_ += times.size() - rows.size();
  if (rows.size() == times.size()) {
    return rows_.front().push(batch);
  }
  Status status;
  kernel::select_rows(batch, std::move(rows),
                      [&](Batch& subset) { status = rows_.front().push(subset); });
  return status;
}

void SessionOperator::track_session(uint64_t key, Time time) {
  const Time end = time + window_.size;
  const auto [found, is_new] = earliest_sessions_.try_emplace(key, TimeRange{time, end});
  TimeRange& earliest = found->second;
  if (is_new || time > earliest.end) {
    // Only the earliest session of each key is tracked. A row of a later session can be ignored for
    // now, because it is buffered again once the earliest session has been emitted.
    return;
  }
  if (end < earliest.begin) {
    earliest = {time, end};
  } else {
    earliest = {std::min(earliest.begin, time), std::max(earliest.end, end)};
  }
}

Status SessionOperator::on_watermark(Time time) {
  const bool too_soon = time != kernel::kEndOfTime && closed_until_ != kernel::kBeginOfTime &&
                        time < closed_until_ + window_.size / kSweepsPerGap;
  if (too_soon) {
    return Status::success();
  }
  return close_sessions(time);
}

Status SessionOperator::close_sessions(Time time) {
  std::vector<kernel::RowBuffer> closed = query_->make_inputs();
  RETURN_IF_ERROR(take_closed(time, closed.front()));
  if (closed.front().count() == 0) {
    // No buffered session has ended. Do not advance closed_until_: sessions that end before it
    // count as already emitted, so rows that a reader thread still holds for them would be dropped
    // as late.
    return Status::success();
  }
  std::map<Time, std::string> batches_by_end;
  RETURN_IF_ERROR(query_->run({&closed.front()}, [&](Batch& sessions) {
    return emit_or_rebuffer_sessions(sessions, time, batches_by_end);
  }));
  for (const auto& [end, batches] : batches_by_end) {
    RETURN_IF_ERROR(kernel::for_each_batch(batches, [this](Batch& rows) { return emit(rows); }));
    RETURN_IF_ERROR(emit_window_end(end));
  }
  closed_until_ = time;
  return Status::success();
}

Status SessionOperator::take_closed(Time time, kernel::RowBuffer& closed) {
  const auto has_ended = [time](const auto& span) { return is_closed(span.second.end, time); };
  if (std::ranges::none_of(earliest_sessions_, has_ended)) {
    return Status::success();
  }
  RETURN_IF_ERROR(rows_.front().remove(
      [&](const Batch& batch) {
        std::vector<uint32_t> rows;
        const std::vector<uint64_t> keys = kernel::hashes(batch, window_.column + 1);
        for (uint32_t row = 0; row < keys.size(); ++row) {
          if (has_ended(*earliest_sessions_.find(keys[row]))) {
            rows.push_back(row);
          }
        }
        return rows;
      },
      closed));
  std::erase_if(earliest_sessions_, has_ended);
  return Status::success();
}

Status SessionOperator::emit_or_rebuffer_sessions(Batch& sessions, Time time,
                                                  std::map<Time, std::string>& batches_by_end) {
  Status result;
  sessions.split_by_time(window_.column + 3, [&](Time end, Batch& rows) {
    if (!result.ok()) {
      return;
    }
    if (end == kernel::kBeginOfTime) {
      null_time_rows_ += rows.rows();
    } else if (is_closed(end, closed_until_)) {
      // These rows are late: the sessions that end before closed_until_ were already emitted.
      late_rows_ += rows.rows();
    } else if (is_closed(end, time)) {
      if (is_ordered_) {
        result = kernel::append_batch(rows, batches_by_end[end]);
      } else {
        result = emit(rows);
      }
    } else {
      // Only an earlier session of this key has ended. This one is open, so buffer its rows again.
      result =
          kernel::without_window(rows, [this](Batch& open_rows) { return buffer_rows(open_rows); });
    }
  });
  return result;
}

Result<SavedState> SessionOperator::save(SnapshotScope scope) {
  SavedState state;
  Writer(state.values).u64(static_cast<uint64_t>(closed_until_));
  auto snapshot = rows_.front().snapshot(scope);
  RETURN_IF_ERROR(snapshot);
  state.sections[{0, 0}] = std::move(*snapshot);
  return state;
}

Status SessionOperator::restore(const RestoredState& state) {
  closed_until_ = std::max(closed_until_, static_cast<Time>(Reader(state.values).u64()));
  std::vector<kernel::RowBuffer> restored_rows = query_->make_inputs();
  for (const auto& [key, snapshots] : state.sections) {
    RETURN_IF_ERROR(restored_rows.front().import(snapshots, state.conversion(0)));
  }
  return restored_rows.front().for_each([this](Batch& batch) { return buffer_rows(batch); });
}

}  // namespace quorate::stream
