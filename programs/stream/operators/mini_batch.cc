// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/mini_batch.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// After a round (micro-batch), the operator pauses for this many times as long as the round took.
// During the pause, rows are buffered for the next round, even if the watermark advances.
constexpr int kRoundPauseFactor = 3;
// A round (micro-batch) starts early, during the pause, once this many rows are buffered and also
// as many as the last round read. Without this limit, rounds would keep growing during a backlog: a
// longer round causes a longer pause, which buffers more rows.
constexpr size_t kRoundRowsMax = 131'072;
// The number of scans for expired keys per TTL period. It is small because each scan reads all
// keys.
constexpr Time kSweepsPerTtl = 4;

}  // namespace

void RowDelta::add(std::string_view row, int64_t count) {
  // On a hash collision with a different row, probe hash + 1, hash + 2 and so on.
  for (uint64_t hash = std::hash<std::string_view>()(row);; ++hash) {
    const size_t position = index_.insert(hash, entries_.size());
    if (position == entries_.size()) {
      entries_.push_back({bytes_.size(), row.size(), count});
      bytes_ += row;
      return;
    }
    if (row_of(entries_[position]) == row) {
      entries_[position].count += count;
      return;
    }
  }
}

std::vector<std::string_view> RowDelta::rows(bool are_retractions) const {
  std::vector<std::string_view> rows;
  for (const Entry& entry : entries_) {
    const int64_t count = are_retractions ? -entry.count : entry.count;
    rows.insert(rows.end(), static_cast<size_t>(std::max<int64_t>(count, 0)), row_of(entry));
  }
  return rows;
}

Status MiniBatchOperator::push(size_t input, Batch& batch) {
  const kernel::RowCodec& codec = node_.codecs[input];
  const std::vector<uint64_t> hashes = kernel::uint64_column_values(batch, codec.columns() - 1);
  const std::vector<bool> retractions = kernel::bool_column_values(batch, codec.columns());
  return codec.encode(batch, [&](size_t row, std::string_view bytes) {
    buffer_row(input, hashes[row], retractions[row] ? "-" : "+", bytes);
  });
}

void MiniBatchOperator::buffer_row(size_t input, uint64_t hash, std::string_view prefix,
                                   std::string_view row) {
  record_buffer_.clear();
  Writer(record_buffer_).varint(prefix.size() + row.size());
  pending_[input].append(hash, record_buffer_.append(prefix).append(row), current_watermark());
  ++buffered_rows_;
}

MiniBatchOperator::KeyDelta MiniBatchOperator::split_changes(std::string_view records) {
  KeyDelta changes;
  for_each_record(records, [&changes](std::string_view record) {
    Writer(record.starts_with('-') ? changes.removed : changes.added).bytes(record.substr(1));
  });
  return changes;
}

Status MiniBatchOperator::apply_delta(const KeyDelta& changes, uint64_t hash,
                                      KeyedRecordStore& store, bool removes_lazily) {
  store.append(hash, changes.added, current_watermark());
  const bool has_all = removes_lazily
                           ? store.remove_lazily(hash, changes.removed, current_watermark())
                           : store.remove(hash, changes.removed, current_watermark());
  if (!has_all) {
    return Status(Code::kInvalidArgument,
                  "cannot find the row to update: this query uses a function or a non-streaming "
                  "table that has returned different results for the same input");
  }
  return Status::success();
}

std::vector<uint64_t> MiniBatchOperator::expired_keys(size_t state_store_index, Time ttl) {
  if (ttl == 0 || current_watermark() == kernel::kBeginOfTime ||
      current_watermark() == kernel::kEndOfTime) {
    return {};
  }
  const auto [last_sweep, is_first] =
      last_sweep_.try_emplace(state_store_index, current_watermark());
  if (!is_first && current_watermark() - last_sweep->second <= ttl / kSweepsPerTtl) {
    return {};
  }
  last_sweep->second = current_watermark();
  return stored_[state_store_index].find_idle_keys(current_watermark() - ttl, current_watermark());
}

Status MiniBatchOperator::run_query(const std::vector<Rows>& inputs,
                                    const kernel::BatchVisitor& visit) {
  std::vector<kernel::RowBuffer> decoded = node_.query->make_inputs();
  std::vector<const kernel::RowBuffer*> views;
  for (size_t input = 0; input < inputs.size(); ++input) {
    RETURN_IF_ERROR(node_.codecs[input].decode(
        inputs[input], [&](Batch& rows) { return decoded[input].push(rows); }));
    views.push_back(&decoded[input]);
    rows_last_round_ += inputs[input].size();
  }
  return node_.query->run(views, visit);
}

Status MiniBatchOperator::emit_rows(const kernel::RowCodec& codec, const Rows& rows,
                                    bool are_retractions) {
  const auto forward = [this](Batch& batch) { return emit(batch); };
  return codec.decode(rows, [&](Batch& batch) {
    return node_.is_updating ? kernel::with_flag(batch, are_retractions, forward) : emit(batch);
  });
}

Status MiniBatchOperator::emit_rows(const RowDelta& difference) {
  if (node_.is_updating) {
    RETURN_IF_ERROR(emit_rows(node_.result_codec, difference.rows(true), true));
  }
  return emit_rows(node_.result_codec, difference.rows(false), false);
}

bool MiniBatchOperator::is_full() const {
  return buffered_rows_ >= std::max(kRoundRowsMax, rows_last_round_);
}

Status MiniBatchOperator::on_watermark(Time time) {
  const bool is_due = pending_.front().empty() || is_full() || Clock::now() >= next_round_at_;
  if (time == kernel::kEndOfTime || (!node_.is_updating && is_due)) {
    return run_mini_batch();
  }
  return Status::success();
}

Status MiniBatchOperator::flush_mini_batch() {
  if (current_watermark() == kernel::kEndOfTime) {
    return Status::success();
  }
  RETURN_IF_ERROR(run_mini_batch());
  return emit_watermark(output_watermark());
}

Status MiniBatchOperator::run_mini_batch() {
  const auto begin = Clock::now();
  if (buffered_rows_ > 0) {
    rows_last_round_ = 0;
  }
  RETURN_IF_ERROR(process_round());
  buffered_rows_ = 0;
  is_first_round_ = false;
  output_watermark_ = current_watermark();
  const auto end = Clock::now();
  next_round_at_ = end + kRoundPauseFactor * (end - begin - per_row_time_);
  return Status::success();
}

// Saved state consists of sections, each identified by two numbers. Section {0, i} holds
// stored_[i], and section {1, i} holds the rows that input i has buffered for the next round.
Result<SavedState> MiniBatchOperator::save(SnapshotScope scope) {
  SavedState state;
  Writer(state.values).u64(static_cast<uint64_t>(output_watermark_));
  for (std::vector<KeyedRecordStore>* const stores : {&stored_, &pending_}) {
    for (size_t i = 0; i < stores->size(); ++i) {
      state.sections[{stores == &pending_ ? 1 : 0, i}] = (*stores)[i].snapshot(scope);
    }
  }
  return state;
}

Status MiniBatchOperator::restore(const RestoredState& state) {
  output_watermark_ = std::max(output_watermark_, static_cast<Time>(Reader(state.values).u64()));
  for (const auto& [key, snapshots] : state.sections) {
    std::vector<KeyedRecordStore>& stores = key.first == 1 ? pending_ : stored_;
    if (key.first > 1) {
      continue;  // a subclass has saved this section and restores it itself
    }
    if (key.second >= stores.size()) {
      return Status(Code::kCorrupted, "the state of a query is damaged");
    }
    RETURN_IF_ERROR(stores[key.second].import(snapshots));
  }
  return Status::success();
}

Result<std::string> MiniBatchOperator::compact_snapshots(const SavedState::Key&,
                                                         const kernel::SnapshotChain& chain) const {
  KeyedRecordStore partitions;
  RETURN_IF_ERROR(partitions.import(chain));
  return partitions.snapshot(SnapshotScope::kAll)();
}

size_t MiniBatchOperator::bytes() const {
  size_t bytes = 0;
  for (const std::vector<KeyedRecordStore>* const stores : {&stored_, &pending_}) {
    for (const KeyedRecordStore& partitions : *stores) {
      bytes += partitions.bytes();
    }
  }
  return bytes;
}

void MiniBatchOperator::clear() {
  Operator::clear();
  pending_.assign(pending_.size(), {});
  stored_.assign(stored_.size(), {});
  buffered_rows_ = 0;
}

}  // namespace quorate::stream
