// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/ordered.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// OverOperator stores each row with a prefix: the event time at which the row can be emitted.
Time time_of_record(std::string_view record) { return static_cast<Time>(Reader(record).u64()); }

void list_rows(std::string_view records, std::vector<std::string_view>& rows) {
  each_record(records,
              [&rows](std::string_view record) { rows.push_back(record.substr(sizeof(Time))); });
}

}  // namespace

Status OverOperator::push(size_t, Batch& batch) {
  const kernel::RowCodec& format = node_.formats[0];
  const std::vector<uint64_t> hashes = kernel::numbers_in(batch, format.columns() - 1);
  const std::vector<Time> times = batch.times(node_.windows[0].column);
  return format.encode(batch, [&](size_t row, std::string_view bytes) {
    if (times[row] == kernel::kBeginOfTime) {
      ++timeless_rows_;
    } else if (times[row] + node_.delay < now()) {
      ++late_rows_;
    } else {
      std::string time;
      Writer(time).u64(static_cast<uint64_t>(times[row] + node_.delay));
      wait(0, hashes[row], time, bytes);
    }
  });
}

Status OverOperator::round() {
  std::vector<std::pair<uint64_t, std::string>> ready;
  for (const auto& [hash, rows] :
       now() > done_to_ ? waiting_[0].drain() : KeyedRecordStore::List()) {
    if (std::string records = take_ready(hash, rows.records); !records.empty()) {
      ready.emplace_back(hash, std::move(records));
    }
  }
  Rows rows;
  for (const auto& [hash, records] : ready) {
    list_rows(kept_[0].find(hash), rows);
  }
  // Window functions such as lag() need rows that were already emitted. Such rows get negative
  // positions, which tell the query to leave them out of its result.
  auto position = -static_cast<int64_t>(rows.size());
  for (const auto& [hash, records] : ready) {
    list_rows(records, rows);
  }
  reread_ += static_cast<size_t>(-position);
  if (!rows.empty()) {
    std::vector<kernel::RowBuffer> input = node_.query->make_inputs();
    RETURN_IF_ERROR(node_.formats[0].decode(rows, [&](Batch& batch) {
      const int64_t first = std::exchange(position, position + static_cast<int64_t>(batch.rows()));
      return kernel::with_numbers(batch, first, [&](Batch& some) { return input[0].push(some); });
    }));
    RETURN_IF_ERROR(node_.query->run({&input[0]}, [this](Batch& batch) { return emit(batch); }));
  }
  const kernel::RowRetention& memory = node_.memory;
  for (const auto& [hash, records] : ready) {
    if (memory.has_all) {
      kept_[0].append(hash, records, now());
    } else {
      kept_[0].replace(hash, needed(std::string(kept_[0].find(hash)) + records), now());
    }
  }
  const bool goes_by_time = !memory.has_all && memory.first == 0 && memory.last == 0;
  const Time ttl = node_.ttls[0] == 0 ? 0 : std::max(node_.ttls[0], memory.length);
  for (const uint64_t hash : expired(0, goes_by_time ? memory.length : ttl)) {
    kept_[0].replace(hash, {}, now());
  }
  return Status::success();
}

Status OverOperator::show(size_t, const ShowRows& visit) {
  Rows rows;
  for (const KeyedRecordStore* const partitions : {&kept_[0], &waiting_[0]}) {
    for (const auto& [hash, partition] : partitions->all()) {
      list_rows(partition.records, rows);
    }
  }
  return node_.formats[0].decode(rows, visit);
}

std::string OverOperator::take_ready(uint64_t hash, std::string_view records) {
  Rows ready;
  std::string later;
  each_record(records, [&](std::string_view record) {
    if (time_of_record(record) < now()) {
      ready.push_back(record);
    } else {
      Writer(later).bytes(record);
    }
  });
  waiting_[0].append(hash, later, now());
  std::stable_sort(ready.begin(), ready.end(), [](std::string_view one, std::string_view other) {
    return time_of_record(one) < time_of_record(other);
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
std::string OverOperator::needed(std::string_view records) const {
  const kernel::RowRetention& memory = node_.memory;
  Rows all;
  list_records(records, all);
  const Time first_to = memory.first == 0
                            ? kernel::kBeginOfTime
                            : time_of_record(all[std::min(memory.first, all.size()) - 1]);
  const Time last_from = memory.last == 0
                             ? kernel::kEndOfTime
                             : time_of_record(all[all.size() - std::min(memory.last, all.size())]);
  std::string kept;
  for (const std::string_view record : all) {
    const Time time = time_of_record(record);
    if (time <= first_to || time >= last_from || time >= now() - memory.length) {
      Writer(kept).bytes(record);
    }
  }
  return kept;
}

Status LimitOperator::push(size_t, Batch& batch) {
  if (passed_ + arrived_ >= node_.offset + node_.limit) {
    return Status::success();
  }
  return node_.result.encode(batch, [this](size_t, std::string_view row) { wait(0, 0, "", row); });
}

Status LimitOperator::round() {
  const KeyedRecordStore::List waiting = waiting_[0].drain();
  Rows rows;
  for (const auto& [hash, partition] : waiting) {
    each_record(partition.records, [&](std::string_view row) {
      if (!is_done() && passed_++ >= node_.offset) {
        rows.push_back(row);
      }
    });
  }
  return give(node_.result, rows, false);
}

Result<SavedState> LimitOperator::save(SnapshotScope scope) {
  auto state = MiniBatchOperator::save(scope);
  RETURN_IF_ERROR(state);
  Writer(state->values).varint(passed_);
  return state;
}

Status LimitOperator::restore(const RestoredState& state) {
  Reader reader(state.values);
  (void)reader.u64();
  passed_ += reader.varint();
  return MiniBatchOperator::restore(state);
}

}  // namespace quorate::stream
