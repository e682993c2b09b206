// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/mini_batch.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// After a round (micro-batch), the operator pauses for this many times as long as the round took.
// During the pause, rows are buffered for the next round, even if the watermark advances.
constexpr int kRestPerRound = 3;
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

std::vector<std::string_view> RowDelta::rows(bool are_taken_back) const {
  std::vector<std::string_view> rows;
  for (const Entry& entry : entries_) {
    const int64_t count = are_taken_back ? -entry.count : entry.count;
    rows.insert(rows.end(), static_cast<size_t>(std::max<int64_t>(count, 0)), row_of(entry));
  }
  return rows;
}

Status MiniBatchOperator::push(size_t input, Batch& batch) {
  const kernel::RowCodec& format = node_.formats[input];
  const std::vector<uint64_t> hashes = kernel::numbers_in(batch, format.columns() - 1);
  const std::vector<bool> are_taken_back = kernel::flags_in(batch, format.columns());
  return format.encode(batch, [&](size_t row, std::string_view bytes) {
    wait(input, hashes[row], are_taken_back[row] ? "-" : "+", bytes);
  });
}

void MiniBatchOperator::wait(size_t input, uint64_t hash, std::string_view head,
                             std::string_view row) {
  record_.clear();
  Writer(record_).varint(head.size() + row.size());
  waiting_[input].append(hash, record_.append(head).append(row), now());
  ++arrived_;
}

MiniBatchOperator::KeyDelta MiniBatchOperator::changes_in(std::string_view records) {
  KeyDelta changes;
  each_record(records, [&changes](std::string_view record) {
    Writer(record.starts_with('-') ? changes.removed : changes.added).bytes(record.substr(1));
  });
  return changes;
}

Status MiniBatchOperator::apply(const KeyDelta& changes, uint64_t hash, KeyedRecordStore& kept,
                                bool is_lazy) {
  kept.append(hash, changes.added, now());
  const bool has_all = is_lazy ? kept.remove_lazily(hash, changes.removed, now())
                               : kept.remove(hash, changes.removed, now());
  if (!has_all) {
    return Status(Code::kInvalidArgument,
                  "cannot find the row to update: this query uses a function or a non-streaming "
                  "table that has returned different results for the same input");
  }
  return Status::success();
}

std::vector<uint64_t> MiniBatchOperator::expired(size_t kept, Time ttl) {
  if (ttl == 0 || now() == kernel::kBeginOfTime || now() == kernel::kEndOfTime) {
    return {};
  }
  const auto [last_sweep, is_first] = last_sweep_.try_emplace(kept, now());
  if (!is_first && now() - last_sweep->second <= ttl / kSweepsPerTtl) {
    return {};
  }
  last_sweep->second = now();
  return kept_[kept].idle_since(now() - ttl, now());
}

Status MiniBatchOperator::run(const std::vector<Rows>& inputs, const kernel::BatchVisitor& visit) {
  std::vector<kernel::RowBuffer> decoded = node_.query->make_inputs();
  std::vector<const kernel::RowBuffer*> views;
  for (size_t input = 0; input < inputs.size(); ++input) {
    RETURN_IF_ERROR(node_.formats[input].decode(
        inputs[input], [&](Batch& rows) { return decoded[input].push(rows); }));
    views.push_back(&decoded[input]);
    reread_ += inputs[input].size();
  }
  return node_.query->run(views, visit);
}

Status MiniBatchOperator::give(const kernel::RowCodec& format, const Rows& rows,
                               bool are_taken_back) {
  const auto hand_on = [this](Batch& batch) { return emit(batch); };
  return format.decode(rows, [&](Batch& batch) {
    return node_.is_updating ? kernel::with_flag(batch, are_taken_back, hand_on) : emit(batch);
  });
}

Status MiniBatchOperator::give(const RowDelta& difference) {
  if (node_.is_updating) {
    RETURN_IF_ERROR(give(node_.result, difference.rows(true), true));
  }
  return give(node_.result, difference.rows(false), false);
}

bool MiniBatchOperator::is_full() const { return arrived_ >= std::max(kRoundRowsMax, reread_); }

Status MiniBatchOperator::on_time(Time time) {
  const bool is_due = waiting_.front().empty() || is_full() || Clock::now() >= next_;
  if (time == kernel::kEndOfTime || (!node_.is_updating && is_due)) {
    return run_round();
  }
  return Status::success();
}

Status MiniBatchOperator::update() {
  if (now() == kernel::kEndOfTime) {
    return Status::success();
  }
  RETURN_IF_ERROR(run_round());
  return tell_time(done_to());
}

Status MiniBatchOperator::run_round() {
  const auto begin = Clock::now();
  if (arrived_ > 0) {
    reread_ = 0;
  }
  RETURN_IF_ERROR(round());
  arrived_ = 0;
  is_first_ = false;
  done_to_ = now();
  const auto end = Clock::now();
  next_ = end + kRestPerRound * (end - begin);
  return Status::success();
}

// Saved state consists of sections, each identified by two numbers. Section {0, i} holds kept_[i],
// and section {1, i} holds the rows that input i has buffered for the next round.
Result<SavedState> MiniBatchOperator::save(SnapshotScope scope) {
  SavedState state;
  Writer(state.values).u64(static_cast<uint64_t>(done_to_));
  for (std::vector<KeyedRecordStore>* const all : {&kept_, &waiting_}) {
    for (size_t i = 0; i < all->size(); ++i) {
      state.sections[{all == &waiting_ ? 1 : 0, i}] = (*all)[i].snapshot(scope);
    }
  }
  return state;
}

Status MiniBatchOperator::restore(const RestoredState& state) {
  done_to_ = std::max(done_to_, static_cast<Time>(Reader(state.values).u64()));
  for (const auto& [key, pieces] : state.sections) {
    std::vector<KeyedRecordStore>& all = key.first == 1 ? waiting_ : kept_;
    if (key.first > 1) {
      continue;  // a subclass has saved this section and restores it itself
    }
    if (key.second >= all.size()) {
      return Status(Code::kCorrupted, "the state of a query is damaged");
    }
    RETURN_IF_ERROR(all[key.second].import(pieces));
  }
  return Status::success();
}

Result<std::string> MiniBatchOperator::join_pieces(const SavedState::Key&,
                                                   const kernel::SnapshotChain& pieces) const {
  KeyedRecordStore partitions;
  RETURN_IF_ERROR(partitions.import(pieces));
  return partitions.snapshot(SnapshotScope::kAll)();
}

size_t MiniBatchOperator::bytes() const {
  size_t bytes = 0;
  for (const std::vector<KeyedRecordStore>* const all : {&kept_, &waiting_}) {
    for (const KeyedRecordStore& partitions : *all) {
      bytes += partitions.bytes();
    }
  }
  return bytes;
}

void MiniBatchOperator::clear() {
  Operator::clear();
  waiting_.assign(waiting_.size(), {});
  kept_.assign(kept_.size(), {});
  arrived_ = 0;
}

}  // namespace quorate::stream
