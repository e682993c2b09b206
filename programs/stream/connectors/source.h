// SPDX-License-Identifier: Apache-2.0
// Source: reads the rows of a table.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/histogram.h"
#include "programs/stream/connectors/decoder.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Says which parts of a source, such as Kafka partitions, one of `count` reader threads
// reads. The parts are dealt out in round-robin order.
struct ReaderAssignment {
  size_t index = 0;
  size_t count = 1;
  [[nodiscard]] bool owns(uint64_t partition) const { return partition % count == index; }
};

// A part of a source that has its own watermark.
struct PartitionWatermark {
  std::string name;
  kernel::Time time = kernel::kBeginOfTime;  // the latest watermark that was read
  uint64_t lag = 0;                          // rows that are available but not yet read
};

// GeneratorStats: benchmark metrics of a source that generates its rows.
struct GeneratorStats {
  std::chrono::nanoseconds cpu_time = {};
  // The time from a row's scheduled generation until all operators had processed the row, in
  // nanoseconds. The histogram is empty if the generator's rate is unlimited.
  Histogram latencies = {};
};

class Source {
 public:
  virtual ~Source() = default;

  // Each reader thread has its own Source. Makes this one read only its share of the input, such as
  // some Kafka partitions. Returns false if the source cannot be split. Must be called before
  // resume().
  [[nodiscard]] virtual bool assign(const ReaderAssignment&) { return false; }

  // Waits for rows and passes them to `visit` in one or more batches. A batch has the columns of
  // the table, followed by the watermark of each row. Returns false at the end of input. A source
  // that can block must return periodically without rows, so that checkpoints continue.
  [[nodiscard]] virtual Result<bool> read(const kernel::BatchVisitor& visit) = 0;
  // Limits the number of lines or messages of each later read().
  void set_rows_max(size_t rows) {
    ASSERT(rows > 0 && rows <= kernel::kBatchRowsMax);
    rows_max_ = rows;
  }
  // Returns when the first message that was read since the last call had been sent, if it is known.
  [[nodiscard]] std::optional<kernel::Time> take_send_time() {
    return std::exchange(send_time_, std::nullopt);
  }
  // True if read() would not wait.
  [[nodiscard]] virtual bool is_ready() const { return true; }
  // Returns true if the source may wait for input indefinitely.
  [[nodiscard]] virtual bool may_block() const { return false; }
  // Returns the watermark of the source's slowest partition, which is the upper limit for the
  // table's watermark. The table's watermark advances to this limit even if no new rows arrive. An
  // unpartitioned source has no limit, and returns kEndOfTime.
  [[nodiscard]] virtual kernel::Time watermark_limit() const { return kernel::kEndOfTime; }
  // Returns a wall-clock time such that everything that was sent before it has been read.
  [[nodiscard]] virtual kernel::Time caught_up_at() const { return kernel::kBeginOfTime; }
  // Returns true if the whole source has had no rows for a while. Its watermark is then ignored, so
  // that it does not keep the windows of other reader threads from closing.
  [[nodiscard]] virtual bool is_idle() const { return false; }
  // Returns the time without rows after which the source is idle.
  [[nodiscard]] virtual std::chrono::seconds idle_timeout() const { return {}; }
  // Returns the number of rows that are available but not yet read, if that is known.
  [[nodiscard]] virtual uint64_t lag() const { return 0; }
  // Called after a read() without rows. Returns true if that was not for lack of input.
  [[nodiscard]] virtual bool is_blocked() const { return false; }
  // Returns the partitions that may be holding back the watermark. An unpartitioned source returns
  // none.
  [[nodiscard]] virtual std::vector<PartitionWatermark> partitions() const { return {}; }
  // Returns the number of unparsable lines that were skipped because of on_error = 'skip'.
  [[nodiscard]] virtual uint64_t skipped_count() const { return 0; }
  // Returns the lines that the last read() skipped.
  [[nodiscard]] virtual std::vector<SkippedLine> take_skipped() { return {}; }
  // Returns the columns that queries use but that were missing from every input line so far.
  [[nodiscard]] virtual std::vector<std::string> missing_columns() const { return {}; }

  // Returns the CPU time and latency metrics of a generator source, or null for any other source.
  [[nodiscard]] virtual const GeneratorStats* generator_stats() const { return nullptr; }

  // Returns the position of the next read(), for resume() in another process. Fails if the source
  // cannot be replayed.
  [[nodiscard]] virtual Result<std::string> position() const = 0;
  // Restores a position from a checkpoint. Must be called before the first read(). A checkpoint has
  // one position per reader thread, and resume() is called once for each position. The source
  // ignores the partitions that are not in its current share.
  [[nodiscard]] virtual Status resume(std::string_view position) = 0;
  // Passes on the table's watermark in the checkpoint. Must be called before the first read().
  void set_saved_watermark(kernel::Time time) { saved_watermark_ = time; }
  // Fails if the source has no position to start from. Called after all calls of resume().
  [[nodiscard]] virtual Status check_start() const { return Status::success(); }
  // Called if the checkpoint is that of the end of all input. Is there more input now?
  [[nodiscard]] virtual bool has_grown() { return false; }
  // Notifies the source that the checkpoint with this position is complete. The job will never need
  // the rows before this position again.
  [[nodiscard]] virtual Status release(std::string_view) { return Status::success(); }

 protected:
  [[nodiscard]] size_t rows_max() const { return rows_max_; }
  [[nodiscard]] kernel::Time saved_watermark() const { return saved_watermark_; }
  void record_send_time(std::optional<kernel::Time> time) {
    if (!send_time_) {
      send_time_ = time;
    }
  }

 private:
  size_t rows_max_ = kernel::kBatchRowsMax;
  std::optional<kernel::Time> send_time_;
  kernel::Time saved_watermark_ = kernel::kBeginOfTime;
};

// Opens the source that the option `connector` names: standard input, a file or a generator.
[[nodiscard]] Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                          const kernel::ConnectorTable& table);

}  // namespace quorate::stream
