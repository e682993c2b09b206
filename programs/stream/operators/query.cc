// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/query.h"

namespace quorate::stream {

std::vector<kernel::RowBuffer>& WindowQueryOperator::find_or_add_window(Time begin) {
  const auto found = open_windows_.find(begin);
  if (found != open_windows_.end()) {
    return found->second;
  }
  return open_windows_.emplace(begin, query_->make_inputs()).first->second;
}

Status WindowQueryOperator::push(size_t input, Batch& batch) {
  const kernel::WindowSpec& window = windows_[input];
  if (!window.is_timed()) {
    return find_or_add_window(0)[input].push(batch);
  }
  Status result;
  batch.split_by_time(window.column, [&](Time time, Batch& rows) {
    const Time begin = time - window.offset;
    if (time == kernel::kBeginOfTime) {
      null_time_rows_ += rows.rows();
    } else if (current_watermark() != kernel::kBeginOfTime &&
               begin <= current_watermark() - window.size) {
      late_rows_ += rows.rows();
    } else if (result.ok()) {
      result = find_or_add_window(begin)[input].push(rows);
    }
  });
  return result;
}

Status WindowQueryOperator::on_watermark(Time time) {
  const kernel::WindowSpec& window = windows_.front();
  if (!window.is_timed() && !window.is_per_watermark && time == kernel::kEndOfTime) {
    // Without time windows, all rows are buffered as window 0, and the query runs at the end of the
    // input. Create that buffer even if no row has arrived: count(*) must still return 0.
    (void)find_or_add_window(0);
  }
  const auto is_complete = [&](Time begin) {
    if (window.is_timed()) {
      return begin <= time - window.size;
    }
    return window.is_per_watermark || time == kernel::kEndOfTime;
  };
  while (!open_windows_.empty() && is_complete(open_windows_.begin()->first)) {
    std::vector<const kernel::RowBuffer*> inputs;
    for (const kernel::RowBuffer& rows : open_windows_.begin()->second) {
      inputs.push_back(&rows);
    }
    RETURN_IF_ERROR(query_->run(inputs, [this](Batch& rows) { return emit(rows); }));
    RETURN_IF_ERROR(emit_window_end(window.is_timed() ? open_windows_.begin()->first + window.size
                                                      : kernel::kEndOfTime));
    open_windows_.erase(open_windows_.begin());
  }
  return Status::success();
}

size_t WindowQueryOperator::bytes() const {
  size_t bytes = 0;
  for (const auto& [begin, inputs] : open_windows_) {
    bytes += bytes_of(inputs);
  }
  return bytes;
}

Result<SavedState> WindowQueryOperator::save(SnapshotScope scope) {
  SavedState state;
  for (auto& [begin, inputs] : open_windows_) {
    for (size_t input = 0; input < inputs.size(); ++input) {
      auto snapshot = inputs[input].snapshot(scope);
      RETURN_IF_ERROR(snapshot);
      state.sections[{begin, input}] = std::move(*snapshot);
    }
  }
  return state;
}

Status WindowQueryOperator::restore(const RestoredState& state) {
  for (const auto& [key, snapshots] : state.sections) {
    const auto& [begin, input] = key;
    if (input >= windows_.size()) {
      return Status(Code::kCorrupted, "the state of a query is damaged");
    }
    RETURN_IF_ERROR(find_or_add_window(begin)[input].import(snapshots, state.conversion(input)));
  }
  return Status::success();
}

}  // namespace quorate::stream
