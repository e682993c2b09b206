// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/ordered.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// A period of 65 ms is short enough to be scanned in each round.
constexpr Time kPeriodMicros = 1 << 16;

}  // namespace

void EventTimeOperator::append_row_views(std::string_view records, Rows& rows) {
  for_each_record(
      records, [&rows](std::string_view record) { rows.push_back(record.substr(sizeof(Time))); });
}

Status EventTimeOperator::push(size_t, Batch& batch) {
  const kernel::RowCodec& codec = node_.codecs[0];
  const std::vector<Time> times = batch.times(node_.windows[0].column);
  return codec.encode(batch, [&](size_t row, std::string_view bytes) {
    if (times[row] == kernel::kBeginOfTime) {
      ++null_time_rows_;
    } else if (times[row] + node_.watermark_delay < current_watermark() ||
               (is_input_late_ && node_.drops_late_rows)) {
      ++late_rows_;
    } else {
      buffer_at(times[row] + node_.watermark_delay, bytes);
    }
  });
}

void EventTimeOperator::buffer_at(Time time, std::string_view row) {
  std::string prefix;
  Writer(prefix).u64(static_cast<uint64_t>(time));
  // The odd factor keeps the periods distinct, and spreads them over the hash table.
  buffer_row(0, static_cast<uint64_t>(floor_div(time, kPeriodMicros)) * 0x9E3779B97F4A7C15, prefix,
             row);
}

Result<SavedState> EventTimeOperator::save(SnapshotScope scope) {
  auto state = MiniBatchOperator::save(scope);
  RETURN_IF_ERROR(state);
  Writer(state->values).u64(static_cast<uint64_t>(taken_until_));
  return state;
}

Status EventTimeOperator::restore(const RestoredState& state) {
  Reader values(state.values);
  (void)values.u64();
  const bool is_of_old_release = values.remaining() == 0;
  const Time taken_until =
      is_of_old_release ? kernel::kBeginOfTime : static_cast<Time>(values.u64());
  taken_until_ = std::max(taken_until_, taken_until);
  RestoredState stored = state;
  KeyedRecordStore saved;
  if (const auto section = stored.sections.extract({1, 0})) {
    RETURN_IF_ERROR(saved.import(section.mapped()));
  }
  RETURN_IF_ERROR(MiniBatchOperator::restore(stored));
  const kernel::RowConversion* const conversion = state.conversion(0);
  Rows other_rows;  // in another encoding
  for (const auto& [hash, period] : saved.all()) {
    for_each_record(period.records, [&](std::string_view record) {
      if (time_of(record) < taken_until_) {
        late_rows_ += time_of(record) < taken_until ? 0 : 1;  // a reader thread has not noticed
      } else if (is_of_old_release || conversion != nullptr) {
        other_rows.push_back(record.substr(sizeof(Time)));
      } else {
        buffer_at(time_of(record), record.substr(sizeof(Time)));
      }
    });
  }
  const auto buffer_batch = [this](Batch& batch) {
    const std::vector<Time> times = batch.times(node_.windows[0].column);
    return node_.codecs[0].encode(batch, [&](size_t row, std::string_view bytes) {
      buffer_at(times[row] + node_.watermark_delay, bytes);
    });
  };
  if (conversion == nullptr) {
    return node_.codecs.back().decode(other_rows, buffer_batch);
  }
  return conversion->saved_codec.decode(
      other_rows, [&](Batch& batch) { return conversion->chain.push(batch, buffer_batch); });
}

Status OverOperator::process_round() {
  std::vector<std::pair<uint64_t, std::string>> ready;
  HashIndex index;
  for_each_record(take_ready(), [&](std::string_view record) {
    const uint64_t hash = Reader(record.substr(record.size() - sizeof(hash))).u64();  // last column
    const size_t position = index.insert(hash, ready.size());
    if (position == ready.size()) {
      ready.emplace_back(hash, "");
    }
    Writer(ready[position].second).bytes(record);
  });
  Rows rows;
  for (const auto& [hash, records] : ready) {
    append_row_views(stored_[0].find(hash), rows);
  }
  // Window functions such as lag() need rows that were already emitted. Such rows get negative
  // positions, which tell the query to leave them out of its result.
  auto position = -static_cast<int64_t>(rows.size());
  for (const auto& [hash, records] : ready) {
    append_row_views(records, rows);
  }
  rows_last_round_ += static_cast<size_t>(-position);
  if (!rows.empty()) {
    std::vector<kernel::RowBuffer> input = node_.query->make_inputs();
    RETURN_IF_ERROR(node_.codecs[0].decode(rows, [&](Batch& batch) {
      const int64_t first = std::exchange(position, position + static_cast<int64_t>(batch.rows()));
      return kernel::with_row_numbers(batch, first,
                                      [&](Batch& numbered) { return input[0].push(numbered); });
    }));
    RETURN_IF_ERROR(node_.query->run({&input[0]}, [this](Batch& batch) { return emit(batch); }));
  }
  const kernel::RowRetention& retention = node_.retention;
  for (const auto& [hash, records] : ready) {
    if (retention.keeps_all) {
      stored_[0].append(hash, records, current_watermark());
    } else {
      stored_[0].replace(hash, rows_to_retain(std::string(stored_[0].find(hash)) + records),
                         current_watermark());
    }
  }
  const bool is_time_based =
      !retention.keeps_all && retention.oldest_rows == 0 && retention.newest_rows == 0;
  const Time ttl = node_.ttls[0] == 0 ? 0 : std::max(node_.ttls[0], retention.age_max);
  for (const uint64_t hash : expired_keys(0, is_time_based ? retention.age_max : ttl)) {
    stored_[0].replace(hash, {}, current_watermark());
  }
  return Status::success();
}

Status OverOperator::export_rows(size_t input, const ExportRowsCallback& visit) {
  Rows rows;
  for (const auto& [hash, partition] : stored_[0].all()) {
    append_row_views(partition.records, rows);
  }
  RETURN_IF_ERROR(node_.codecs[0].decode(rows, visit));
  return EventTimeOperator::export_rows(input, visit);
}

Status EventTimeOperator::export_rows(size_t, const ExportRowsCallback& visit) {
  Rows rows;
  for (const auto& [hash, period] : pending_[0].all()) {
    for_each_record(period.records, [&](std::string_view record) {
      if (time_of(record) >= taken_until_) {
        rows.push_back(record.substr(sizeof(Time)));
      }
    });
  }
  return node_.codecs[0].decode(rows, visit);
}

std::string EventTimeOperator::take_ready() {
  const Time watermark = current_watermark();
  if (pending_[0].empty() || watermark <= taken_until_) {
    return {};
  }
  Rows ready;
  std::vector<uint64_t> passed;
  for (const auto& [hash, period] : pending_[0].all()) {
    const Time first = time_of(Reader(period.records).bytes());
    if (floor_div(first, kPeriodMicros) > floor_div(watermark, kPeriodMicros)) {
      continue;
    }
    bool is_passed = true;
    for_each_record(period.records, [&](std::string_view record) {
      const Time time = time_of(record);
      is_passed &= time < watermark;
      if (time >= taken_until_ && time < watermark) {
        ready.push_back(record);
      }
    });
    if (is_passed) {
      passed.push_back(hash);
    }
  }
  taken_until_ = watermark;
  std::stable_sort(ready.begin(), ready.end(), [](std::string_view left, std::string_view right) {
    return time_of(left) < time_of(right);
  });
  std::string sorted;
  for (const std::string_view record : ready) {
    Writer(sorted).bytes(record);
  }
  for (const uint64_t hash : passed) {
    pending_[0].replace(hash, {}, watermark);
  }
  return sorted;
}

// Returns the rows of a partition that the window functions may still need: the first rows, the
// last rows and the recent rows, as set by node_.memory. Rows with equal times are kept or dropped
// together, because their order may depend on further ORDER BY columns.
std::string OverOperator::rows_to_retain(std::string_view records) const {
  const kernel::RowRetention& retention = node_.retention;
  Rows rows;
  append_record_views(records, rows);
  const Time head_end = retention.oldest_rows == 0
                            ? kernel::kBeginOfTime
                            : time_of(rows[std::min(retention.oldest_rows, rows.size()) - 1]);
  const Time tail_begin =
      retention.newest_rows == 0
          ? kernel::kEndOfTime
          : time_of(rows[rows.size() - std::min(retention.newest_rows, rows.size())]);
  std::string kept;
  for (const std::string_view record : rows) {
    const Time time = time_of(record);
    if (time <= head_end || time >= tail_begin || time >= current_watermark() - retention.age_max) {
      Writer(kept).bytes(record);
    }
  }
  return kept;
}

Status LimitOperator::push(size_t, Batch& batch) {
  if (rows_seen_ + buffered_rows_ >= node_.offset + node_.limit) {
    return Status::success();
  }
  return node_.result_codec.encode(
      batch, [this](size_t, std::string_view row) { buffer_row(0, 0, "", row); });
}

Status LimitOperator::process_round() {
  const KeyedRecordStore::KeyRecordsList pending = pending_[0].drain();
  Rows rows;
  for (const auto& [hash, partition] : pending) {
    for_each_record(partition.records, [&](std::string_view row) {
      if (!is_done() && rows_seen_++ >= node_.offset) {
        rows.push_back(row);
      }
    });
  }
  return emit_rows(node_.result_codec, rows, false);
}

Result<SavedState> LimitOperator::save(SnapshotScope scope) {
  auto state = MiniBatchOperator::save(scope);
  RETURN_IF_ERROR(state);
  Writer(state->values).varint(rows_seen_);
  return state;
}

Status LimitOperator::restore(const RestoredState& state) {
  Reader reader(state.values);
  (void)reader.u64();
  rows_seen_ += reader.varint();
  return MiniBatchOperator::restore(state);
}

}  // namespace quorate::stream
