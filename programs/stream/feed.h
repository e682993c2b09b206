// SPDX-License-Identifier: Apache-2.0
// Feed: reads a table, tracks its watermark, and passes both to the operators that use the table.
//
// In a parallel job (parts.h), each reader thread has a feed for each table. The main job has a
// feed without a source, which tracks the progress of the readers and advances the watermark of its
// operators.
#pragma once

#include <chrono>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/stream/connectors/source.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class Feed {
 public:
  // Adds an operator that receives the rows. `windows` are those of its query: they decide where
  // the watermark must advance within a batch, and which rows are late. `place` is the position of
  // the query in its script, for errors.
  void add(Operator& target, const std::vector<kernel::Window>& windows, const std::string& place);
  // Adds an operator that receives the rows whose window has already closed.
  void add_late(Operator& target, const std::string& place) {
    late_targets_.push_back({&target, place});
  }
  // Adds an operator that receives the unparsable lines.
  void add_skipped(Operator& target, const std::string& place) {
    skipped_targets_.push_back({&target, place});
  }
  void open(std::unique_ptr<Source> source, const kernel::Table& table);
  // Makes the watermark advance only through advance(). Call it before the first read().
  void follow() { follows_ = true; }

  // Reads one batch and lets it pass through all operators.
  [[nodiscard]] Status read();
  // The job's sequence number at which this feed was last read, for round-robin scheduling.
  [[nodiscard]] uint64_t turn() const { return turn_; }
  void set_turn(uint64_t turn) { turn_ = turn; }

  // Serializes the watermark and the positions of all readers for a checkpoint.
  [[nodiscard]] Result<std::string> save() const;
  // REQUIRES: open() has been called, and read() has not.
  [[nodiscard]] Status restore(std::string_view bytes);
  // Notifies the source that the checkpoint with these bytes from save() is complete.
  [[nodiscard]] Status release(std::string_view bytes);

  // Advances the watermark of the operators.
  [[nodiscard]] Status advance(Time time);

  [[nodiscard]] Time time() const { return time_; }
  // Returns the watermark of the rows read so far. time(), the one that operators have seen, may be
  // behind it.
  [[nodiscard]] Time reached() const { return reached_; }
  [[nodiscard]] bool has_ended() const { return reached_ == kernel::kEndOfTime; }
  [[nodiscard]] bool has_source() const { return source_ != nullptr; }
  [[nodiscard]] Source& source() const { return *source_; }
  [[nodiscard]] uint64_t rows() const { return rows_; }
  [[nodiscard]] uint64_t lag() const { return source_ == nullptr ? lag_ : source_->lag(); }
  // Returns the partitions that may be holding back the watermark. An unpartitioned source counts
  // as one partition.
  [[nodiscard]] std::vector<Partition> partitions() const;
  // Returns the time spent reading since the last call, excluding waits for input and the time of
  // the operators.
  [[nodiscard]] std::chrono::nanoseconds take_work() { return std::exchange(work_, {}); }
  // Returns the number of skipped lines. Also works if the source could not be opened.
  [[nodiscard]] uint64_t skipped() const {
    return source_ == nullptr ? skipped_ : source_->skipped();
  }

  // ---- For a feed without a source

  // Progress: the combined report of this table's readers.
  struct Progress {
    std::vector<std::string> positions;
    uint64_t rows = 0;     // since the previous report
    uint64_t skipped = 0;  // a running total
    uint64_t lag = 0;
    std::vector<Partition> partitions;
  };
  void note(Progress progress);
  [[nodiscard]] const std::vector<std::string>& positions() const { return positions_; }
  // Returns the positions that were released since the last call.
  [[nodiscard]] std::vector<std::string> take_released() { return std::exchange(released_, {}); }

 private:
  struct Target {
    Operator* source = nullptr;
    std::string place;
  };
  [[nodiscard]] static Status push_to(const std::vector<Target>& targets, Batch& rows);
  [[nodiscard]] Status each_position(Reader& reader,
                                     const std::function<Status(std::string_view)>& visit) const;
  // Fills in the arrival time column, if the table has one, and delivers the rows.
  [[nodiscard]] Status receive(Batch& rows);
  [[nodiscard]] Status deliver(Batch& rows);
  [[nodiscard]] Status push_skipped();
  // Returns the wall clock. If arrival time is the event time, the result is never behind the
  // watermark, which may come from a machine with a faster clock.
  [[nodiscard]] Time arrival_time() const;
  [[nodiscard]] Status push(Batch& rows);
  [[nodiscard]] Status push_late(Batch& rows);
  [[nodiscard]] bool is_late(Time time) const;

  std::unique_ptr<Source> source_;
  std::string table_;
  std::vector<Target> targets_;
  std::vector<Target> late_targets_;
  std::vector<Target> skipped_targets_;
  std::vector<kernel::Window> windows_;
  Time grain_ = 0;      // every window ends at a multiple of this; 0: no windows
  size_t columns_ = 0;  // number of table columns; the watermark column follows them
  size_t time_column_ = 0;
  std::vector<size_t> arrival_columns_;  // includes the watermark column if goes_by_clock_
  bool goes_by_clock_ = false;           // the event time is the arrival time
  Time time_ = kernel::kBeginOfTime;
  Time reached_ = kernel::kBeginOfTime;
  bool follows_ = false;
  uint64_t turn_ = 0;
  uint64_t rows_ = 0;
  std::vector<std::string> positions_;
  std::vector<std::string> released_;
  uint64_t skipped_ = 0;
  uint64_t lag_ = 0;
  std::vector<Partition> partitions_;
  std::chrono::nanoseconds work_ = {};
};

}  // namespace quorate::stream
