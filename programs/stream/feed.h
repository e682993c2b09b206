// SPDX-License-Identifier: Apache-2.0
// Feed: a table that is being read, the progress of its event time, and the operators that need its
// rows.
//
// A job that runs in parts (parts.h) has a feed for each table in each part, which reads, and one
// without a source, which knows how far they are and tells the operators of the time.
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
  // The windows of the query say between which rows time must advance, and which rows are late.
  // `place`: of the query in its script, for errors.
  void add(Operator& target, const std::vector<kernel::Window>& windows, const std::string& place);
  // An operator that gets the rows for which a window had closed.
  void add_late(Operator& target, const std::string& place) {
    late_targets_.push_back({&target, place});
  }
  // An operator that gets the lines that cannot be read.
  void add_skipped(Operator& target, const std::string& place) {
    skipped_targets_.push_back({&target, place});
  }
  void open(std::unique_ptr<Source> source, const kernel::Table& table);
  // Must be called before the first read(): time then only progresses by advance().
  void follow() { follows_ = true; }

  // Reads one batch and lets it pass through all operators.
  [[nodiscard]] Status read();
  // When it was last chosen to be read, in the count of the job.
  [[nodiscard]] uint64_t turn() const { return turn_; }
  void set_turn(uint64_t turn) { turn_ = turn; }

  // For a checkpoint: the positions of those that read, and how far time is.
  [[nodiscard]] Result<std::string> save() const;
  // After open(), before the first read().
  [[nodiscard]] Status restore(std::string_view bytes);
  // The checkpoint for which save() gave these bytes is complete.
  [[nodiscard]] Status release(std::string_view bytes);

  // Notifies the operators of the time.
  [[nodiscard]] Status advance(Time time);

  [[nodiscard]] Time time() const { return time_; }
  // The latest event time of the rows that were read; time() may be behind.
  [[nodiscard]] Time reached() const { return reached_; }
  [[nodiscard]] bool has_ended() const { return reached_ == kernel::kEndOfTime; }
  [[nodiscard]] bool has_source() const { return source_ != nullptr; }
  [[nodiscard]] Source& source() const { return *source_; }
  [[nodiscard]] uint64_t rows() const { return rows_; }
  [[nodiscard]] uint64_t lag() const { return source_ == nullptr ? lag_ : source_->lag(); }
  // The partitions that may delay the windows now; of a source that has none, the table.
  [[nodiscard]] std::vector<Partition> partitions() const;
  // How long the feed has read since the last call, without the time that it waited for rows, and
  // that the operators took.
  [[nodiscard]] std::chrono::nanoseconds take_work() { return std::exchange(work_, {}); }
  // Works for a feed that could not be opened, too.
  [[nodiscard]] uint64_t skipped() const {
    return source_ == nullptr ? skipped_ : source_->skipped();
  }

  // ---- without a source

  // Progress: what the readers of this table have done since they were last asked.
  struct Progress {
    std::vector<std::string> positions;
    uint64_t rows = 0;     // more than before
    uint64_t skipped = 0;  // of all time, as the lag
    uint64_t lag = 0;
    std::vector<Partition> partitions;
  };
  void note(Progress progress);
  [[nodiscard]] const std::vector<std::string>& positions() const { return positions_; }
  // The positions that were released since the last call.
  [[nodiscard]] std::vector<std::string> take_released() { return std::exchange(released_, {}); }

 private:
  struct Target {
    Operator* source = nullptr;
    std::string place;
  };
  [[nodiscard]] static Status push_to(const std::vector<Target>& targets, Batch& rows);
  [[nodiscard]] Status each_position(Reader& reader,
                                     const std::function<Status(std::string_view)>& visit) const;
  // Gives the rows their time of arrival, if the table has one.
  [[nodiscard]] Status receive(Batch& rows);
  [[nodiscard]] Status deliver(Batch& rows);
  [[nodiscard]] Status push_skipped();
  // The clock, but not before a time that this job has been at, perhaps on another machine.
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
  Time grain_ = 0;      // every window ends at a multiple of it; 0: there is none
  size_t columns_ = 0;  // of the table; the watermark is behind them
  size_t time_column_ = 0;
  std::vector<size_t> arrival_columns_;  // with the watermark, if the event time is one of them
  bool goes_by_clock_ = false;           // then it is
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
