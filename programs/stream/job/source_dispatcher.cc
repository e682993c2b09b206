// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/source_dispatcher.h"

#include <algorithm>
#include <array>
#include <numeric>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/kernel/batch.h"

namespace quorate::stream {
namespace {

constexpr std::chrono::milliseconds kTargetBatchDuration(500);
// A read has at most this many times the rows of the previous one, which may have been lucky.
constexpr size_t kBatchGrowthMax = 4;

Status push_slice(Batch& rows, size_t begin, size_t end,
                  const std::function<Status(Batch&)>& push) {
  if (begin == 0 && end == rows.rows()) {
    return push(rows);
  }
  Status status;
  kernel::slice(rows, begin, end, [&](Batch& slice) { status = push(slice); });
  return status;
}

}  // namespace

Status SourceDispatcher::push_to(const std::vector<Target>& targets, Batch& rows, bool is_late) {
  for (const Target& target : targets) {
    RETURN_IF_ERROR(
        kernel::error_at(target.location, target.input_operator->receive(0, rows, is_late)));
  }
  return Status::success();
}

void SourceDispatcher::add_target(Operator& target, const std::vector<kernel::WindowSpec>& windows,
                                  const std::string& location) {
  targets_.push_back({&target, location});
  for (const kernel::WindowSpec& window : windows) {
    window_granularity_ = std::gcd(window_granularity_, window.slide);
    windows_.push_back(window);
  }
}

void SourceDispatcher::track_activity(const std::string& table, Activity& thread_activity,
                                      Activity& input_activity) {
  read_step_ = thread_activity.add_step("the source " + table);
  input_step_ = input_activity.add_step("the source " + table);
}

void SourceDispatcher::open(std::unique_ptr<Source> source, const kernel::ConnectorTable& table,
                            LateRowUse late_row_use) {
  source_ = std::move(source);
  late_row_use_ = late_row_use;
  clock_delay_ = table.follows_clock ? table.watermark_delay : std::nullopt;
  table_ = table.name;
  column_count_ = table.columns.size();
  for (size_t i = 0; i < column_count_; ++i) {
    if (table.columns[i].name == table.event_time) {
      time_column_ = i;
    }
    if (table.columns[i].name == table.arrival_column) {
      arrival_columns_.push_back(i);
    }
  }
  uses_arrival_time_ = !table.arrival_column.empty() && table.arrival_column == table.event_time;
  if (uses_arrival_time_) {
    arrival_columns_.push_back(column_count_);
  }
}

Status SourceDispatcher::read() {
  ASSERT(!has_ended());
  using Clock = std::chrono::steady_clock;
  const uint64_t lines_before = rows_ + skipped_lines();
  const bool will_block = !source_->is_ready();
  const Clock::time_point begin = Clock::now();
  Clock::duration delivery_time = {};
  // True if a query failed rather than the source. Such an error already names its place in the
  // script, so it gets no table name as a prefix.
  bool is_query_error = false;
  const auto visit = [&](Batch& rows) {
    rows_ += rows.rows();
    const Clock::time_point started_at = Clock::now();
    Status status = stamp_and_deliver(rows);
    delivery_time += Clock::now() - started_at;
    is_query_error = !status.ok();
    return status;
  };
  const auto has_more = read_step_.run([&] { return source_->read(visit); });
  if (is_query_error) {
    RETURN_IF_ERROR(has_more.status());
  } else {
    RETURN_IF_ERROR(with_table_name(table_, has_more.status()));
  }
  if (!will_block) {
    read_time_ += Clock::now() - begin - delivery_time;
  }
  track_blocked_input(!*has_more || rows_ + skipped_lines() > lines_before);
  RETURN_IF_ERROR(push_skipped());
  // Advance the watermark even if no rows have arrived. At the end of input, it becomes kEndOfTime.
  // Until then, it follows the clock if the table uses arrival time, and otherwise the source's
  // slowest partition. An unpartitioned source reports kEndOfTime for that, which is ignored.
  Time limit = kernel::kEndOfTime;
  if (*has_more) {
    if (uses_arrival_time_) {
      limit = arrival_time();
    } else {
      limit = source_->watermark_limit();
    }
  }
  if (*has_more && limit == kernel::kEndOfTime) {
    limit = kernel::kBeginOfTime;
  }
  if (clock_delay_) {
    if (const Time time = source_->caught_up_at(); time != kernel::kBeginOfTime) {
      limit = std::max(limit, time - *clock_delay_);
    }
  }
  if (limit <= read_watermark_) {
    return Status::success();
  }
  read_watermark_ = limit;
  if (is_watermark_external_) {
    return Status::success();
  }
  return advance_watermark(limit);
}

// The wait is published only once it has lasted long enough. The job may stop reading this source
// for a while in favour of others, and that must not turn a short wait into a stall.
void SourceDispatcher::track_blocked_input(bool has_progress) {
  if (has_progress || !source_->is_blocked()) {
    blocked_since_.reset();
    input_step_.end_wait();
    return;
  }
  const Activity::Clock::time_point now = Activity::Clock::now();
  blocked_since_ = blocked_since_.value_or(now);
  if (now - *blocked_since_ >= StallDetector::kTimeout) {
    input_step_.begin_wait(*blocked_since_);
  }
}

void SourceDispatcher::adapt_batch_size(uint64_t rows, std::chrono::nanoseconds time,
                                        size_t concurrency) {
  size_t rows_in_budget = kernel::kBatchRowsMax;
  if (time.count() > 0) {
    rows_in_budget = static_cast<size_t>(static_cast<int64_t>(rows) * kTargetBatchDuration / time);
  }
  rows_per_read_ = std::clamp(std::min(rows_in_budget, kBatchGrowthMax * rows_per_read_),
                              concurrency, kernel::kBatchRowsMax);
  source_->set_rows_max(rows_per_read_);
}

Time SourceDispatcher::arrival_time() const {
  if (uses_arrival_time_ && !has_ended()) {
    return std::max(clock_time(), read_watermark_);
  }
  return clock_time();
}

Status SourceDispatcher::stamp_and_deliver(Batch& rows) {
  if (arrival_columns_.empty()) {
    return deliver(rows);
  }
  Status status;
  kernel::with_timestamp(rows, arrival_columns_, arrival_time(),
                         [&](Batch& stamped) { status = deliver(stamped); });
  return status;
}

Status SourceDispatcher::push_skipped() {
  const std::vector<SkippedLine> lines = source_->take_skipped();
  for (size_t begin = 0; !skipped_targets_.empty() && begin < lines.size();) {
    kernel::TextBatchBuilder texts(3);
    size_t row = 0;
    for (; row < kernel::kBatchRowsMax && begin < lines.size(); ++row, ++begin) {
      texts.set(0, row, lines[begin].location);
      texts.set(1, row, lines[begin].line);
      texts.set(2, row, lines[begin].error);
    }
    Batch rows = texts.batch(row);
    RETURN_IF_ERROR(push_to(skipped_targets_, rows));
  }
  return Status::success();
}

Status SourceDispatcher::deliver(Batch& rows) {
  std::vector<Time> watermarks = rows.times(column_count_);  // the watermark after each row
  const Time limit = uses_arrival_time_ ? kernel::kEndOfTime : source_->watermark_limit();
  Time newest = watermark_;
  for (Time& watermark : watermarks) {
    watermark = newest = std::max(newest, std::min(watermark, limit));
  }
  if (is_watermark_external_) {
    read_watermark_ = std::max(read_watermark_, newest);
    return push(rows);
  }
  const std::vector<bool> is_behind = find_rows_behind(rows, watermarks);
  if (is_behind.empty() || late_row_use_.is_kept) {
    return deliver_in_slices(rows, watermarks, is_behind);
  }
  // All steps drop these rows, so their order does not matter, and they can go first, together.
  std::array<std::vector<uint32_t>, 2> indexes;
  std::vector<Time> other_watermarks;
  for (uint32_t row = 0; row < is_behind.size(); ++row) {
    indexes[is_behind[row] ? 0 : 1].push_back(row);
    if (!is_behind[row]) {
      other_watermarks.push_back(watermarks[row]);
    }
  }
  Status status;
  kernel::select_rows(rows, indexes[0], [&](Batch& late) { status = push(late, true); });
  RETURN_IF_ERROR(status);
  kernel::select_rows(rows, indexes[1], [&](Batch& others) {
    status = deliver_in_slices(others, other_watermarks, {});
  });
  return status;
}

std::vector<bool> SourceDispatcher::find_rows_behind(const Batch& rows,
                                                     const std::vector<Time>& watermarks) const {
  std::vector<bool> is_behind;
  if (!late_row_use_.is_dropped && !late_row_use_.has_session) {
    return is_behind;
  }
  const std::vector<Time> times = rows.times(time_column_);
  for (size_t row = 0; row < times.size(); ++row) {
    if (times[row] < (row == 0 ? watermark_ : watermarks[row - 1]) &&
        times[row] != kernel::kBeginOfTime) {
      is_behind.resize(times.size());
      is_behind[row] = true;
    }
  }
  return is_behind;
}

// If a row advances the watermark far enough that a window may close, the batch is split after that
// row, and the operators get the new watermark before the remaining rows. Rows behind the watermark
// have slices of their own. So batch boundaries do not affect which rows are late.
Status SourceDispatcher::deliver_in_slices(Batch& rows, const std::vector<Time>& watermarks,
                                           const std::vector<bool>& is_behind) {
  const auto may_close_window = [this](Time from, Time to) {
    return window_granularity_ > 0 && to > from &&
           (from == kernel::kBeginOfTime ||
            floor_div(to, window_granularity_) != floor_div(from, window_granularity_));
  };
  // Fast path: skip the check of each row below.
  if (!watermarks.empty() && is_behind.empty() &&
      !may_close_window(watermark_, watermarks.back())) {
    RETURN_IF_ERROR(push(rows));
    return advance_watermark(watermarks.back());
  }
  Time time = watermark_;
  size_t begin = 0;
  for (size_t row = 0; row < watermarks.size(); ++row) {
    const bool ends_window =
        may_close_window(std::exchange(time, watermarks[row]), watermarks[row]) ||
        row + 1 == watermarks.size();
    if (!ends_window && (is_behind.empty() || is_behind[row] == is_behind[row + 1])) {
      continue;
    }
    RETURN_IF_ERROR(push_slice(rows, std::exchange(begin, row + 1), row + 1, [&](Batch& slice) {
      return push(slice, !is_behind.empty() && is_behind[row]);
    }));
    if (ends_window || late_row_use_.has_session) {
      RETURN_IF_ERROR(advance_watermark(time));
    }
  }
  return Status::success();
}

Status SourceDispatcher::push(Batch& rows, bool is_behind) {
  if (is_behind && late_row_use_.is_dropped) {
    RETURN_IF_ERROR(push_to(late_targets_, rows));
  } else if (!late_targets_.empty()) {
    RETURN_IF_ERROR(push_late(rows));
  }
  return push_to(targets_, rows, is_behind);
}

Status SourceDispatcher::push_late(Batch& rows) {
  const std::vector<Time> times = rows.times(time_column_);
  for (size_t begin = 0; begin < times.size(); ++begin) {
    size_t end = begin;
    while (end < times.size() && is_late(times[end])) {
      ++end;
    }
    if (end > begin) {
      RETURN_IF_ERROR(push_slice(rows, begin, end,
                                 [this](Batch& late) { return push_to(late_targets_, late); }));
      begin = end;
    }
  }
  return Status::success();
}

// Returns true if a row with this event time is late for at least one query. With sliding
// windows, a row belongs to several windows of a query, and is late once all of them have closed.
bool SourceDispatcher::is_late(Time time) const {
  const Time watermark = std::max(watermark_, restored_watermark_);
  if (watermark == kernel::kBeginOfTime || time == kernel::kBeginOfTime) {
    return false;
  }
  if (late_row_use_.is_dropped && time < watermark) {
    return true;
  }
  return std::ranges::any_of(windows_, [&](const kernel::WindowSpec& window) {
    const Time rest = ((time % window.slide) + window.slide) % window.slide;
    return time - rest + window.size <= watermark;
  });
}

Result<std::string> SourceDispatcher::save() const {
  std::string bytes;
  Writer writer(bytes);
  writer.u64(static_cast<uint64_t>(watermark_));
  writer.varint(rows_);
  writer.varint(source_ == nullptr ? positions_.size() : 1);
  if (source_ != nullptr) {
    const auto position = source_->position();
    RETURN_IF_ERROR(position);
    writer.bytes(*position);
  }
  for (const std::string& position : positions_) {
    writer.bytes(position);
  }
  return bytes;
}

Status SourceDispatcher::for_each_position(
    Reader& reader, const std::function<Status(std::string_view)>& visit) const {
  for (size_t left = reader.count(1); left > 0; --left) {
    RETURN_IF_ERROR(visit(reader.bytes()));
  }
  if (!reader.done()) {
    return Status(Code::kCorrupted, "the state of a source is damaged");
  }
  return Status::success();
}

Status SourceDispatcher::restore(std::string_view bytes) {
  ASSERT(rows_ == 0 && positions_.empty(), "a table is restored once, before its first read");
  Reader reader(bytes);
  watermark_ = read_watermark_ = static_cast<Time>(reader.u64());
  rows_ = reader.varint();
  return for_each_position(reader, [this](std::string_view position) {
    if (source_ == nullptr) {
      positions_.emplace_back(position);
      return Status::success();
    }
    source_->set_saved_watermark(watermark_);
    return source_->resume(position);
  });
}

Status SourceDispatcher::release(std::string_view bytes) {
  Reader reader(bytes);
  (void)reader.u64();
  (void)reader.varint();
  return for_each_position(reader, [this](std::string_view position) {
    if (source_ == nullptr) {
      released_positions_.emplace_back(position);
      return Status::success();
    }
    return source_->release(position);
  });
}

void SourceDispatcher::record_progress(Progress progress) {
  positions_ = std::move(progress.positions);
  rows_ += progress.rows;
  skipped_lines_ = progress.skipped;
  lag_ = progress.lag;
  partitions_ = std::move(progress.partitions);
}

std::vector<PartitionWatermark> SourceDispatcher::partitions() const {
  auto partitions = source_ == nullptr ? partitions_ : source_->partitions();
  if (partitions.empty() && watermark_ != kernel::kBeginOfTime && !has_ended()) {
    partitions.push_back({"", watermark_, lag()});
  }
  return partitions;
}

Status SourceDispatcher::advance_watermark(Time time) {
  ASSERT(time >= watermark_, "a watermark never goes back");
  watermark_ = time;
  read_watermark_ = std::max(read_watermark_, time);
  for (const auto* targets : {&targets_, &late_targets_, &skipped_targets_}) {
    for (const Target& target : *targets) {
      RETURN_IF_ERROR(
          kernel::error_at(target.location, target.input_operator->advance_watermark(0, time)));
    }
  }
  return Status::success();
}

}  // namespace quorate::stream
