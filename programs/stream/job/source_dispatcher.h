// SPDX-License-Identifier: Apache-2.0
// SourceDispatcher: reads a table, tracks its watermark, and passes the rows and the watermark to
// the operators that use the table.
//
// In a parallel job (reader_pool.h), each reader thread has a feed for each table. The main job
// also has a feed for each table, but that feed reads nothing. It tracks the progress of the reader
// threads, and advances the watermark of the main job's operators.
#pragma once

#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/stream/connectors/source.h"
#include "programs/stream/job/idleness.h"
#include "programs/stream/operators/operator.h"
#include "programs/stream/plan/job_plan.h"

namespace quorate::stream {

class SourceDispatcher {
 public:
  // Adds an operator that receives the table's rows. `windows` are the time windows of the
  // operator's query. The feed needs them to detect late rows, and to advance the watermark in the
  // middle of a batch when a window ends there. `location` is the query's position in the script,
  // for error messages.
  void add_target(Operator& target, const std::vector<kernel::WindowSpec>& windows,
                  const std::string& location);
  // Adds an operator that receives the rows that are too late for a window or another step.
  void add_late_target(Operator& target, const std::string& location) {
    late_targets_.push_back({&target, location});
  }
  // Adds an operator that receives the unparsable lines.
  void add_skipped_target(Operator& target, const std::string& location) {
    skipped_targets_.push_back({&target, location});
  }
  // The dispatcher records its reads in `thread_activity`, and in `input_activity` that they return
  // nothing although there is unread input. Both must outlive it.
  void track_activity(const std::string& table, Activity& thread_activity,
                      Activity& input_activity);
  void open(std::unique_ptr<Source> source, const kernel::ConnectorTable& table,
            LateRowUse late_row_use);
  // Stops read() from passing watermarks to the operators; only advance_watermark() does so
  // afterwards. Reader threads use this, because the main job decides their watermark. Call it
  // before read().
  void use_external_watermark() { is_watermark_external_ = true; }

  // Reads one batch and lets it pass through all operators.
  [[nodiscard]] Status read();
  // Limits the following reads, so that slow Python functions finish each batch in about half a
  // second, and checkpoints go on. `time` is how long they took for the last read, of `rows` rows.
  // A batch keeps at least `concurrency` rows.
  void adapt_batch_size(uint64_t rows, std::chrono::nanoseconds time, size_t concurrency);
  // The job numbers its reads, and last_read_sequence() is the number of its last read from this
  // feed. Among equally urgent feeds, the job picks the feed that it read least recently.
  [[nodiscard]] uint64_t last_read_sequence() const { return last_read_sequence_; }
  void set_last_read_sequence(uint64_t sequence) { last_read_sequence_ = sequence; }

  // Serializes the watermark and the positions of all readers for a checkpoint.
  [[nodiscard]] Result<std::string> save() const;
  // Restores the watermark and the read positions from the bytes of save().
  // REQUIRES: open() has been called, and read() has not.
  [[nodiscard]] Status restore(std::string_view bytes);
  // Tells the source that a checkpoint is complete, so that the input read before it will never be
  // replayed. A queue source then acknowledges its messages. `bytes` is what save() returned for
  // that checkpoint.
  [[nodiscard]] Status release(std::string_view bytes);

  // Advances the watermark of the operators.
  [[nodiscard]] Status advance_watermark(Time time);

  // A restored step can be ahead of a source that an edit has added. The rows before its watermark
  // `time` then count as late, although other steps may still use them.
  void set_restored_watermark(Time time) { restored_watermark_ = time; }

  [[nodiscard]] Time restored_watermark() const { return restored_watermark_; }
  [[nodiscard]] Time watermark() const { return watermark_; }
  // Returns the watermark of the rows read so far. In a reader thread (see
  // use_external_watermark()), this watermark can be ahead of watermark(), the watermark that the
  // operators have received.
  [[nodiscard]] Time read_watermark() const { return read_watermark_; }
  // Returns read_watermark() with the idleness of the source. REQUIRES: has_source().
  [[nodiscard]] InputWatermark input_watermark() const {
    return {read_watermark_, !source_->is_ready() && source_->is_idle(), source_->idle_timeout()};
  }
  [[nodiscard]] bool has_ended() const { return read_watermark_ == kernel::kEndOfTime; }
  [[nodiscard]] bool has_source() const { return source_ != nullptr; }
  [[nodiscard]] Source& source() const { return *source_; }
  [[nodiscard]] uint64_t rows() const { return rows_; }
  [[nodiscard]] uint64_t lag() const { return source_ == nullptr ? lag_ : source_->lag(); }
  // Returns the partitions that may be holding back the watermark. An unpartitioned source counts
  // as one partition.
  [[nodiscard]] std::vector<PartitionWatermark> partitions() const;
  // Returns the time spent reading since the last call, excluding waits for input and the time of
  // the operators.
  [[nodiscard]] std::chrono::nanoseconds take_read_time() { return std::exchange(read_time_, {}); }
  // Returns the number of unparsable lines that were skipped. Safe to call without an open source.
  [[nodiscard]] uint64_t skipped_lines() const {
    if (source_ == nullptr) {
      return skipped_lines_;
    }
    return source_->skipped_count();
  }

  // ---- For the main job's feed in a parallel job, which has no source of its own

  // Progress: what the reader threads have reported about this table, summed over all of them.
  struct Progress {
    std::vector<std::string> positions;
    uint64_t rows = 0;     // since the previous report
    uint64_t skipped = 0;  // a running total
    uint64_t lag = 0;
    std::vector<PartitionWatermark> partitions;
  };
  void record_progress(Progress progress);
  [[nodiscard]] const std::vector<std::string>& positions() const { return positions_; }
  // Returns the source positions of the checkpoints completed since the last call. Input before
  // these positions will never be replayed. The job passes them to its reader threads, so that a
  // queue source, for example, can acknowledge its messages.
  [[nodiscard]] std::vector<std::string> take_released_positions() {
    return std::exchange(released_positions_, {});
  }

 private:
  struct Target {
    Operator* input_operator = nullptr;
    std::string location;
  };
  [[nodiscard]] static Status push_to(const std::vector<Target>& targets, Batch& rows,
                                      bool is_late = false);
  [[nodiscard]] Status for_each_position(
      Reader& reader, const std::function<Status(std::string_view)>& visit) const;
  // Fills in the arrival time column, if the table has one, and delivers the rows.
  [[nodiscard]] Status stamp_and_deliver(Batch& rows);
  [[nodiscard]] Status deliver(Batch& rows);
  [[nodiscard]] Status deliver_in_slices(Batch& rows, const std::vector<Time>& watermarks,
                                         const std::vector<bool>& is_behind);
  // Returns for each row whether it is behind the watermark of the rows before it. The result is
  // empty if none is, or if no step needs to know.
  [[nodiscard]] std::vector<bool> find_rows_behind(const Batch& rows,
                                                   const std::vector<Time>& watermarks) const;
  [[nodiscard]] Status push_skipped();
  void track_blocked_input(bool has_progress);
  // Returns the value for the _arrival column, normally the wall clock time. If _arrival is the
  // event time, the result is at least the current watermark, so that new rows are never late. The
  // watermark can be ahead of the clock after restoring a checkpoint from a machine whose clock was
  // ahead.
  [[nodiscard]] Time arrival_time() const;
  [[nodiscard]] Status push(Batch& rows, bool is_behind = false);
  [[nodiscard]] Status push_late(Batch& rows);
  [[nodiscard]] bool is_late(Time time) const;

  std::unique_ptr<Source> source_;
  std::string table_;
  std::vector<Target> targets_;
  std::vector<Target> late_targets_;
  std::vector<Target> skipped_targets_;
  std::vector<kernel::WindowSpec> windows_;
  Time window_granularity_ = 0;  // every window ends at a multiple of this; 0: no windows
  size_t column_count_ = 0;      // number of table columns; the watermark column follows them
  size_t time_column_ = 0;
  // The indexes of the columns that the feed fills with the time at which it read the row (the
  // arrival time). If that is also the event time, the watermark column is among them.
  std::vector<size_t> arrival_columns_;
  bool uses_arrival_time_ = false;   // the event time is the arrival time
  std::optional<Time> clock_delay_;  // set if the watermark follows the clock
  LateRowUse late_row_use_;
  Time watermark_ = kernel::kBeginOfTime;
  Time read_watermark_ = kernel::kBeginOfTime;
  Time restored_watermark_ = kernel::kBeginOfTime;
  bool is_watermark_external_ = false;
  uint64_t last_read_sequence_ = 0;
  uint64_t rows_ = 0;
  std::vector<std::string> positions_;
  std::vector<std::string> released_positions_;
  uint64_t skipped_lines_ = 0;
  uint64_t lag_ = 0;
  std::vector<PartitionWatermark> partitions_;
  std::chrono::nanoseconds read_time_ = {};
  size_t rows_per_read_ = 0;  // the limit that adapt_batch_size() has set
  Activity::Step read_step_;
  Activity::Step input_step_;
  std::optional<Activity::Clock::time_point> blocked_since_;
};

}  // namespace quorate::stream
