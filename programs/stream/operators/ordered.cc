// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/ordered.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// EventTimeOperator stores each row with a prefix: the event time at which the row can be emitted.
Time time_of_record(std::string_view record) { return static_cast<Time>(Reader(record).u64()); }

}  // namespace

void EventTimeOperator::append_row_views(std::string_view records, Rows& rows) {
  for_each_record(
      records, [&rows](std::string_view record) { rows.push_back(record.substr(sizeof(Time))); });
}

Status EventTimeOperator::push(size_t, Batch& batch) {
  const kernel::RowCodec& codec = node_.codecs[0];
  const std::vector<uint64_t> hashes = kernel::uint64_column_values(batch, codec.columns() - 1);
  const std::vector<Time> times = batch.times(node_.windows[0].column);
  return codec.encode(batch, [&](size_t row, std::string_view bytes) {
    if (times[row] == kernel::kBeginOfTime) {
      ++null_time_rows_;
    } else if (times[row] + node_.watermark_delay < current_watermark()) {
      ++late_rows_;
    } else {
      std::string time;
      Writer(time).u64(static_cast<uint64_t>(times[row] + node_.watermark_delay));
      buffer_row(0, hashes[row], time, bytes);
    }
  });
}

Status OverOperator::process_round() {
  std::vector<std::pair<uint64_t, std::string>> ready;
  for (const auto& [hash, rows] : current_watermark() > output_watermark_
                                      ? pending_[0].drain()
                                      : KeyedRecordStore::KeyRecordsList()) {
    if (std::string records = take_ready(hash, rows.records); !records.empty()) {
      ready.emplace_back(hash, std::move(records));
    }
  }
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
  RETURN_IF_ERROR(export_store(stored_[0], visit));
  return EventTimeOperator::export_rows(input, visit);
}

Status EventTimeOperator::export_rows(size_t, const ExportRowsCallback& visit) {
  return export_store(pending_[0], visit);
}

Status EventTimeOperator::export_store(const KeyedRecordStore& store,
                                       const ExportRowsCallback& visit) const {
  Rows rows;
  for (const auto& [hash, partition] : store.all()) {
    append_row_views(partition.records, rows);
  }
  return node_.codecs[0].decode(rows, visit);
}

std::string EventTimeOperator::take_ready(uint64_t hash, std::string_view records) {
  Rows ready;
  std::string not_ready;
  for_each_record(records, [&](std::string_view record) {
    if (time_of_record(record) < current_watermark()) {
      ready.push_back(record);
    } else {
      Writer(not_ready).bytes(record);
    }
  });
  pending_[0].append(hash, not_ready, current_watermark());
  std::stable_sort(ready.begin(), ready.end(), [](std::string_view left, std::string_view right) {
    return time_of_record(left) < time_of_record(right);
  });
  std::string sorted;
  for (const std::string_view record : ready) {
    Writer(sorted).bytes(record);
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
  const Time head_end =
      retention.oldest_rows == 0
          ? kernel::kBeginOfTime
          : time_of_record(rows[std::min(retention.oldest_rows, rows.size()) - 1]);
  const Time tail_begin =
      retention.newest_rows == 0
          ? kernel::kEndOfTime
          : time_of_record(rows[rows.size() - std::min(retention.newest_rows, rows.size())]);
  std::string kept;
  for (const std::string_view record : rows) {
    const Time time = time_of_record(record);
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
