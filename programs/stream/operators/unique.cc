// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/unique.h"

#include "base/codec.h"
#include "programs/stream/kernel/row_file_writer.h"

namespace quorate::stream {

Status UniqueKeyCheckOperator::push(size_t, Batch& batch) {
  if (node_.is_ordered) {
    return kernel::append_batch(batch, unassigned_batches_);
  }
  return emit_unique(batch);
}

Status UniqueKeyCheckOperator::end_window(Time end) {
  keys_ = std::unordered_set<std::string>();
  if (!unassigned_batches_.empty()) {
    by_window_end_[end] += std::exchange(unassigned_batches_, {});
  }
  return Status::success();
}

Status UniqueKeyCheckOperator::on_watermark(Time time) {
  for (; !by_window_end_.empty() && by_window_end_.begin()->first <= time;
       by_window_end_.erase(by_window_end_.begin())) {
    RETURN_IF_ERROR(kernel::for_each_batch(by_window_end_.begin()->second,
                                           [this](Batch& rows) { return emit_unique(rows); }));
    keys_ = std::unordered_set<std::string>();
  }
  return Status::success();
}

Status UniqueKeyCheckOperator::emit_unique(Batch& batch) {
  RETURN_IF_ERROR(node_.sink_key->push(batch, [this](Batch& keys) {
    Status status;
    keys.for_each_text(0, [&](std::string_view key) {
      if (status.ok() && !keys_.emplace(key).second) {
        status = duplicate_key_error(key);
      }
    });
    return status;
  }));
  return emit(batch);
}

Result<SavedState> UniqueKeyCheckOperator::save(SnapshotScope) {
  SavedState state;
  Writer writer(state.values);
  for (const auto& [end, batches] : by_window_end_) {
    writer.u64(static_cast<uint64_t>(end));
    writer.bytes(batches);
  }
  return state;
}

Status UniqueKeyCheckOperator::restore(const RestoredState& state) {
  Reader reader(state.values);
  while (reader.ok() && reader.remaining() > 0) {
    const auto end = static_cast<Time>(reader.u64());
    by_window_end_[end] += reader.bytes();
  }
  if (!reader.ok()) {
    return Status(Code::kCorrupted, "the state of a query is damaged");
  }
  return Status::success();
}

size_t UniqueKeyCheckOperator::bytes() const {
  size_t bytes = 0;
  for (const auto& [end, batches] : by_window_end_) {
    bytes += batches.size();
  }
  return bytes;
}

}  // namespace quorate::stream
