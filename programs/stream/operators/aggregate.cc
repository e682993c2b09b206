// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/aggregate.h"

#include <algorithm>
#include <chrono>
#include <utility>
#include <vector>

#include "base/codec.h"

namespace quorate::stream {

kernel::GroupByState& AggregateOperator::pane(Time begin) {
  const auto found = panes_.find(begin);
  if (found != panes_.end()) {
    return found->second;
  }
  // Size the hash table of the new pane (time slice) for as many groups as the newest pane has.
  // While a window closes, a background thread may be using the panes. In that case, use the count
  // that was saved earlier.
  size_t expected_groups = 0;
  if (is_partitioning()) {
    expected_groups = closing_->newest_pane_groups;
  } else if (panes_.empty()) {
    expected_groups = 0;
  } else {
    expected_groups = panes_.rbegin()->second.group_count();
  }
  const bool is_shared = window_.slide < window_.size;
  return panes_.try_emplace(begin, aggregation_, expected_groups, is_shared).first->second;
}

Status AggregateOperator::push(size_t, Batch& batch) {
  sampler_.sample(batch.rows(), [&](size_t row) {
    if (std::string key = kernel::format_key(*aggregation_, batch, row); !key.empty()) {
      record_sampled_key(std::move(key));
    }
  });
  if (!window_.is_timed()) {
    return pane(0).push(batch);
  }
  Status result;
  batch.split_by_time(window_.column, [&](Time time, Batch& rows) {
    if (time == kernel::kBeginOfTime) {
      null_time_rows_ += rows.rows();
    } else if (result.ok()) {
      result = push_pane(time - window_.offset, rows);
    }
  });
  return result;
}

Status AggregateOperator::push_pane(Time begin, Batch& rows) {
  // A row is late only if all windows that contain it have closed. The last of these is the window
  // that starts at `begin`, the start of the row's time slice.
  if (begin < first_open_window_from(begin)) {
    late_rows_ += rows.rows();
    return Status::success();
  }
  RETURN_IF_ERROR(finish_closing_if_overlaps(begin));
  return pane(begin).push(rows);
}

// Returns the start of the first window that has rows and is not closed.
Time AggregateOperator::first_open_window() const {
  return first_open_window_from(panes_.begin()->first - window_.size + window_.slide);
}

// Returns the start of the first open window among begin, begin + slide, begin + 2 * slide and so
// on.
Time AggregateOperator::first_open_window_from(Time begin) const {
  if (closed_until_ == kernel::kBeginOfTime || begin > closed_until_ - window_.size) {
    return begin;
  }
  const Time slides = (closed_until_ - window_.size - begin) / window_.slide + 1;
  return begin + slides * window_.slide;
}

Status AggregateOperator::on_watermark(Time time) {
  if (!window_.is_timed()) {
    if (window_.is_per_watermark ? panes_.empty() : time != kernel::kEndOfTime) {
      return Status::success();
    }
    RETURN_IF_ERROR(emit_groups(pane(0), 0));
    panes_.clear();
    return Status::success();
  }
  while (!panes_.empty() && first_open_window() <= time - window_.size) {
    // Large windows close in the background, one at a time. If one is still closing, finish it now.
    if (has_pending_output()) {
      // Close the previous window, and at once send its end time downstream as the watermark.
      // During a backlog some window is always closing, so the watermark would otherwise never
      // advance.
      const Time end = (closing_ ? closing_->begin : merging_->begin) + window_.size;
      RETURN_IF_ERROR(finish_closing());
      RETURN_IF_ERROR(emit_watermark(end));
      continue;
    }
    const Time begin = first_open_window();
    closed_until_ = std::max(closed_until_, begin + window_.size);
    if (window_.slide < window_.size) {
      begin_closing(begin);
      if (!is_partitioning()) {
        RETURN_IF_ERROR(close_next_partitions());
      }
    } else if (pane(begin).needs_consolidation()) {
      begin_merging(begin);
    } else {
      RETURN_IF_ERROR(emit_groups(pane(begin), begin));
      panes_.erase(begin);
    }
  }
  closed_until_ = time;
  if (time != kernel::kEndOfTime) {
    return Status::success();
  }
  return finish_closing();
}

void AggregateOperator::begin_merging(Time begin) {
  merging_ = std::make_unique<MergingWindow>(MergingWindow{begin, std::move(pane(begin)), {}});
  panes_.erase(begin);
  merging_->done = std::async(std::launch::async,
                              [groups = &merging_->groups] { return groups->consolidate(); });
}

Status AggregateOperator::finish_merging() {
  const std::unique_ptr<MergingWindow> window = std::move(merging_);
  RETURN_IF_ERROR(window->done.get());
  return emit_groups(window->groups, window->begin);
}

// A large window is closed in steps, after a background thread has prepared its groups for merging.
// This does the next step. If the background thread is not done yet, this waits only for a
// millisecond, so that the job can go on processing rows.
Status AggregateOperator::on_emit_pending_output() {
  const std::future<Status>& work = closing_ ? closing_->partitioning_done : merging_->done;
  if (work.valid() && work.wait_for(std::chrono::milliseconds(1)) != std::future_status::ready) {
    return Status::success();
  }
  if (closing_) {
    return close_next_partitions();
  }
  return finish_merging();
}

void AggregateOperator::begin_closing(Time begin) {
  closing_.emplace(
      ClosingWindow{.begin = begin, .results = kernel::make_result_buffer(*aggregation_)});
  size_t rows = 0;
  std::vector<kernel::GroupByState*> panes;
  const auto end = panes_.lower_bound(begin + window_.size);
  for (auto pane = panes_.lower_bound(begin); pane != end; ++pane) {
    rows += pane->second.rows();
    panes.push_back(&pane->second);
  }
  const size_t steps = rows / kernel::GroupByState::kRowsPerStep + 1;
  // A small window is merged in a single step, without another thread.
  if (rows < panes.size() * kernel::GroupByState::kSplitMergeRowsMin || steps == 1) {
    return;
  }
  closing_->partitions_per_step =
      std::max<size_t>(kernel::GroupByState::kPartitionCount / steps, 1);
  closing_->newest_pane_groups = panes_.rbegin()->second.group_count();
  closing_->partitioning_done = std::async(std::launch::async, [panes = std::move(panes)] {
    for (kernel::GroupByState* const pane : panes) {
      RETURN_IF_ERROR(pane->partition());
    }
    return Status::success();
  });
}

Status AggregateOperator::finish_partitioning() {
  if (!is_partitioning()) {
    return Status::success();
  }
  return closing_->partitioning_done.get();
}

Status AggregateOperator::close_next_partitions() {
  RETURN_IF_ERROR(finish_partitioning());
  ClosingWindow& window = *closing_;
  const size_t partition = window.next_partition;
  window.next_partition =
      std::min(partition + window.partitions_per_step, kernel::GroupByState::kPartitionCount);
  kernel::GroupByState groups(aggregation_);
  const auto end = panes_.lower_bound(window.begin + window_.size);
  for (auto pane = panes_.lower_bound(window.begin); pane != end; ++pane) {
    RETURN_IF_ERROR(groups.merge(pane->second, partition, window.next_partition));
  }
  const auto collect = [&window](Batch& rows) { return window.results.push(rows); };
  RETURN_IF_ERROR(groups.finish([&](Batch& rows) {
    return max_filter_column_
               ? kernel::rows_with_max(rows, *max_filter_column_, window.max_value, collect)
               : collect(rows);
  }));
  if (window.next_partition < kernel::GroupByState::kPartitionCount) {
    return Status::success();
  }
  return emit_window(*std::exchange(closing_, std::nullopt));
}

Status AggregateOperator::emit_window(ClosingWindow window) {
  // Later windows start after this window's first pane (time slice), so drop that pane and all
  // earlier ones.
  panes_.erase(panes_.begin(), panes_.upper_bound(window.begin));
  RETURN_IF_ERROR(window.results.for_each([&](Batch& rows) {
    return kernel::with_window(rows, window.begin, window.begin + window_.size,
                               [this](Batch& result) { return emit(result); });
  }));
  return emit_window_end(window.begin + window_.size);
}

Status AggregateOperator::finish_closing() {
  if (merging_) {
    RETURN_IF_ERROR(finish_merging());
  }
  while (closing_) {
    RETURN_IF_ERROR(close_next_partitions());
  }
  return Status::success();
}

// Called before rows are added to the time slice `pane`. If a window that contains this slice is
// still being closed, finishes closing it first. The new rows are late for that window and must not
// be counted in it.
Status AggregateOperator::finish_closing_if_overlaps(Time pane) {
  if (!closing_ || pane >= closing_->begin + window_.size) {
    return Status::success();
  }
  RETURN_IF_ERROR(finish_closing());
  return emit_watermark(current_watermark());
}

Status AggregateOperator::emit_groups(kernel::GroupByState& groups, Time begin) {
  RETURN_IF_ERROR(groups.finish([&](Batch& rows) {
    return kernel::with_window(rows, begin, begin + window_.size,
                               [this](Batch& result) { return emit(result); });
  }));
  return emit_window_end(window_.is_timed() ? begin + window_.size : kernel::kEndOfTime);
}

Status AggregateOperator::export_rows(size_t, const ExportRowsCallback& visit) {
  RETURN_IF_ERROR(finish_partitioning());
  for (auto& [begin, groups] : panes_) {
    RETURN_IF_ERROR(groups.finish([&, pane = begin](Batch& rows) {
      return window_.is_timed() ? kernel::with_window(rows, pane, pane + window_.slide, visit)
                                : visit(rows);
    }));
  }
  return Status::success();
}

size_t AggregateOperator::bytes() const {
  size_t bytes = 0;
  for (auto pane = is_partitioning() ? panes_.end() : panes_.begin(); pane != panes_.end();
       ++pane) {
    bytes += pane->second.bytes();
  }
  return bytes;
}

Result<SavedState> AggregateOperator::save(SnapshotScope scope) {
  if (merging_) {
    RETURN_IF_ERROR(finish_merging());
    RETURN_IF_ERROR(emit_watermark(current_watermark()));
  }
  RETURN_IF_ERROR(finish_partitioning());
  SavedState state;
  Writer writer(state.values);
  writer.u64(static_cast<uint64_t>(closed_until_));
  if (closing_) {
    writer.u64(static_cast<uint64_t>(closing_->begin));
  }
  for (auto& [begin, groups] : panes_) {
    state.sections[{begin, 0}] = groups.snapshot(scope);
  }
  return state;
}

Result<std::string> AggregateOperator::compact_snapshots(const SavedState::Key&,
                                                         const kernel::SnapshotChain& chain) const {
  kernel::GroupByState groups(aggregation_);
  RETURN_IF_ERROR(groups.import(chain));
  return groups.snapshot(SnapshotScope::kAll)();
}

Status AggregateOperator::restore(const RestoredState& state) {
  Reader reader(state.values);
  closed_until_ = std::max(closed_until_, static_cast<Time>(reader.u64()));
  for (const auto& [key, snapshots] : state.sections) {
    RETURN_IF_ERROR(finish_closing_if_overlaps(key.first));
    RETURN_IF_ERROR(pane(key.first).import(snapshots));
  }
  // A large window closes in several steps, and the checkpoint was taken between two of them. The
  // partial results were not saved, so closing starts over.
  if (reader.remaining() > 0) {
    begin_closing(static_cast<Time>(reader.u64()));
  }
  return Status::success();
}

}  // namespace quorate::stream
