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
  size_t expected = 0;
  if (is_dividing()) {
    expected = closing_->groups;
  } else if (panes_.empty()) {
    expected = 0;
  } else {
    expected = panes_.rbegin()->second.groups();
  }
  const bool is_shared = window_.slide < window_.size;
  return panes_.try_emplace(begin, aggregation_, expected, is_shared).first->second;
}

Status AggregateOperator::push(size_t, Batch& batch) {
  sample_.choose(batch.rows(), [&](size_t row) {
    if (std::string key = kernel::key_of(*aggregation_, batch, row); !key.empty()) {
      note_key(std::move(key));
    }
  });
  if (!window_.is_timed()) {
    return pane(0).push(batch);
  }
  Status result;
  batch.split(window_.column, [&](Time time, Batch& rows) {
    if (time == kernel::kBeginOfTime) {
      timeless_rows_ += rows.rows();
    } else if (result.ok()) {
      result = push_pane(time - window_.offset, rows);
    }
  });
  return result;
}

Status AggregateOperator::push_pane(Time begin, Batch& rows) {
  // A row is late only if all windows that contain it have closed. The last of these is the window
  // that starts at `begin`, the start of the row's time slice.
  if (begin < open_from(begin)) {
    late_rows_ += rows.rows();
    return Status::success();
  }
  RETURN_IF_ERROR(close_before_change(begin));
  return pane(begin).push(rows);
}

// Returns the start of the first window that has rows and is not closed.
Time AggregateOperator::first_open() const {
  return open_from(panes_.begin()->first - window_.size + window_.slide);
}

// Returns the start of the first open window among begin, begin + slide, begin + 2 * slide and so
// on.
Time AggregateOperator::open_from(Time begin) const {
  if (closed_to_ == kernel::kBeginOfTime || begin > closed_to_ - window_.size) {
    return begin;
  }
  const Time slides = (closed_to_ - window_.size - begin) / window_.slide + 1;
  return begin + slides * window_.slide;
}

Status AggregateOperator::on_time(Time time) {
  if (!window_.is_timed()) {
    if (window_.is_whole ? panes_.empty() : time != kernel::kEndOfTime) {
      return Status::success();
    }
    RETURN_IF_ERROR(finish(pane(0), 0));
    panes_.clear();
    return Status::success();
  }
  while (!panes_.empty() && first_open() <= time - window_.size) {
    // Large windows close in the background, one at a time. If one is still closing, finish it now.
    if (is_behind()) {
      // Close the previous window, and at once send its end time downstream as the watermark.
      // During a backlog some window is always closing, so the watermark would otherwise never
      // advance.
      const Time end = (closing_ ? closing_->begin : gathering_->begin) + window_.size;
      RETURN_IF_ERROR(close_now());
      RETURN_IF_ERROR(tell_time(end));
      continue;
    }
    const Time begin = first_open();
    closed_to_ = std::max(closed_to_, begin + window_.size);
    if (window_.slide < window_.size) {
      begin_closing(begin);
      if (!is_dividing()) {
        RETURN_IF_ERROR(close_part());
      }
    } else if (pane(begin).is_scattered()) {
      begin_gathering(begin);
    } else {
      RETURN_IF_ERROR(finish(pane(begin), begin));
      panes_.erase(begin);
    }
  }
  closed_to_ = time;
  if (time != kernel::kEndOfTime) {
    return Status::success();
  }
  return close_now();
}

void AggregateOperator::begin_gathering(Time begin) {
  gathering_ = std::make_unique<MergingWindow>(MergingWindow{begin, std::move(pane(begin)), {}});
  panes_.erase(begin);
  gathering_->done =
      std::async(std::launch::async, [groups = &gathering_->groups] { return groups->gather(); });
}

Status AggregateOperator::finish_gathered() {
  const std::unique_ptr<MergingWindow> window = std::move(gathering_);
  RETURN_IF_ERROR(window->done.get());
  return finish(window->groups, window->begin);
}

// A large window is closed in steps, after a background thread has prepared its groups for merging.
// This does the next step. If the background thread is not done yet, this waits only for a
// millisecond, so that the job can go on processing rows.
Status AggregateOperator::on_catch_up() {
  const std::future<Status>& work = closing_ ? closing_->divided : gathering_->done;
  if (work.valid() && work.wait_for(std::chrono::milliseconds(1)) != std::future_status::ready) {
    return Status::success();
  }
  if (closing_) {
    return close_part();
  }
  return finish_gathered();
}

void AggregateOperator::begin_closing(Time begin) {
  closing_.emplace(ClosingWindow{.begin = begin, .results = kernel::results_of(*aggregation_)});
  size_t rows = 0;
  std::vector<kernel::GroupByState*> panes;
  const auto end = panes_.lower_bound(begin + window_.size);
  for (auto pane = panes_.lower_bound(begin); pane != end; ++pane) {
    rows += pane->second.rows();
    panes.push_back(&pane->second);
  }
  const size_t steps = rows / kernel::GroupByState::kRowsPerStep + 1;
  // A small window is merged in a single step, without another thread.
  if (rows < panes.size() * kernel::GroupByState::kRowsToDivide || steps == 1) {
    return;
  }
  closing_->step = std::max<size_t>(kernel::GroupByState::kParts / steps, 1);
  closing_->groups = panes_.rbegin()->second.groups();
  closing_->divided = std::async(std::launch::async, [panes = std::move(panes)] {
    for (kernel::GroupByState* const pane : panes) {
      RETURN_IF_ERROR(pane->divide());
    }
    return Status::success();
  });
}

Status AggregateOperator::finish_dividing() {
  if (!is_dividing()) {
    return Status::success();
  }
  return closing_->divided.get();
}

Status AggregateOperator::close_part() {
  RETURN_IF_ERROR(finish_dividing());
  ClosingWindow& window = *closing_;
  const size_t part = window.part;
  window.part = std::min(part + window.step, kernel::GroupByState::kParts);
  kernel::GroupByState groups(aggregation_);
  const auto end = panes_.lower_bound(window.begin + window_.size);
  for (auto pane = panes_.lower_bound(window.begin); pane != end; ++pane) {
    RETURN_IF_ERROR(groups.merge(pane->second, part, window.part));
  }
  const auto keep = [&window](Batch& rows) { return window.results.push(rows); };
  RETURN_IF_ERROR(groups.finish([&](Batch& rows) {
    return largest_ ? kernel::rows_with_max(rows, *largest_, window.largest, keep) : keep(rows);
  }));
  if (window.part < kernel::GroupByState::kParts) {
    return Status::success();
  }
  return give(*std::exchange(closing_, std::nullopt));
}

Status AggregateOperator::give(ClosingWindow window) {
  // Later windows start after this window's first pane (time slice), so drop that pane and all
  // earlier ones.
  panes_.erase(panes_.begin(), panes_.upper_bound(window.begin));
  RETURN_IF_ERROR(window.results.each([&](Batch& rows) {
    return kernel::with_window(rows, window.begin, window.begin + window_.size,
                               [this](Batch& result) { return emit(result); });
  }));
  return tell_window_end(window.begin + window_.size);
}

Status AggregateOperator::close_now() {
  if (gathering_) {
    RETURN_IF_ERROR(finish_gathered());
  }
  while (closing_) {
    RETURN_IF_ERROR(close_part());
  }
  return Status::success();
}

// Called before rows are added to the time slice `pane`. If a window that contains this slice is
// still being closed, finishes closing it first. The new rows are late for that window and must not
// be counted in it.
Status AggregateOperator::close_before_change(Time pane) {
  if (!closing_ || pane >= closing_->begin + window_.size) {
    return Status::success();
  }
  RETURN_IF_ERROR(close_now());
  return tell_time(now());
}

Status AggregateOperator::finish(kernel::GroupByState& groups, Time begin) {
  RETURN_IF_ERROR(groups.finish([&](Batch& rows) {
    return kernel::with_window(rows, begin, begin + window_.size,
                               [this](Batch& result) { return emit(result); });
  }));
  return tell_window_end(window_.is_timed() ? begin + window_.size : kernel::kEndOfTime);
}

Status AggregateOperator::show(size_t, const ShowRows& visit) {
  RETURN_IF_ERROR(finish_dividing());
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
  for (auto pane = is_dividing() ? panes_.end() : panes_.begin(); pane != panes_.end(); ++pane) {
    bytes += pane->second.bytes();
  }
  return bytes;
}

Result<SavedState> AggregateOperator::save(SnapshotScope scope) {
  if (gathering_) {
    RETURN_IF_ERROR(finish_gathered());
    RETURN_IF_ERROR(tell_time(now()));
  }
  RETURN_IF_ERROR(finish_dividing());
  SavedState state;
  Writer writer(state.values);
  writer.u64(static_cast<uint64_t>(closed_to_));
  if (closing_) {
    writer.u64(static_cast<uint64_t>(closing_->begin));
  }
  for (auto& [begin, groups] : panes_) {
    state.sections[{begin, 0}] = groups.snapshot(scope);
  }
  return state;
}

Result<std::string> AggregateOperator::join_pieces(const SavedState::Key&,
                                                   const kernel::SnapshotChain& pieces) const {
  kernel::GroupByState groups(aggregation_);
  RETURN_IF_ERROR(groups.import(pieces));
  return groups.snapshot(SnapshotScope::kAll)();
}

Status AggregateOperator::restore(const RestoredState& state) {
  Reader reader(state.values);
  closed_to_ = std::max(closed_to_, static_cast<Time>(reader.u64()));
  for (const auto& [key, pieces] : state.sections) {
    RETURN_IF_ERROR(close_before_change(key.first));
    RETURN_IF_ERROR(pane(key.first).import(pieces));
  }
  // A large window closes in several steps, and the checkpoint was taken between two of them. The
  // partial results were not saved, so closing starts over.
  if (reader.left() > 0) {
    begin_closing(static_cast<Time>(reader.u64()));
  }
  return Status::success();
}

}  // namespace quorate::stream
