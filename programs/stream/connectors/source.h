// SPDX-License-Identifier: Apache-2.0
// Source: reads the rows of a table.
#pragma once

#include <chrono>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/histogram.h"
#include "programs/stream/connectors/decoder.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Share: says which parts of a source, such as Kafka partitions, one of `count` reader threads
// reads. The parts are dealt out in round-robin order.
struct Share {
  size_t index = 0;
  size_t count = 1;
  [[nodiscard]] bool has(uint64_t part) const { return part % count == index; }
};

// Partition: a part of a source that has its own watermark.
struct Partition {
  std::string name;
  kernel::Time time = kernel::kBeginOfTime;  // the latest watermark that was read
  uint64_t lag = 0;                          // rows that are available but not yet read
};

// Making: benchmark metrics of a source that generates its rows.
struct Making {
  std::chrono::nanoseconds processor_time = {};
  // The time from when a row was due until all operators had processed it, in nanoseconds. It is
  // empty if the rate is unlimited.
  Histogram latencies = {};
};

class Source {
 public:
  virtual ~Source() = default;

  // Restricts the source to this share. Returns false if it cannot be split. Call it before
  // resume().
  [[nodiscard]] virtual bool divide(const Share&) { return false; }

  // Waits for rows and passes them to `visit` in one or more batches. A batch has the columns of
  // the table, followed by the watermark of each row. Returns false at the end of input. A source
  // that can block must return periodically without rows, so that checkpoints continue.
  [[nodiscard]] virtual Result<bool> read(const kernel::Visit& visit) = 0;
  // True if read() would not wait.
  [[nodiscard]] virtual bool is_ready() const { return true; }
  // Returns true if the source may wait for input indefinitely.
  [[nodiscard]] virtual bool may_block() const { return false; }
  // Returns the watermark of the source's slowest partition. The table's watermark never exceeds
  // this value, and advances to it even without new rows. An unpartitioned source returns
  // kEndOfTime, which means that there is no such limit.
  [[nodiscard]] virtual kernel::Time limit() const { return kernel::kEndOfTime; }
  // Returns true if the whole source has had no rows for a while. Its watermark is then ignored, so
  // that it does not keep the windows of other reader threads from closing.
  [[nodiscard]] virtual bool is_idle() const { return false; }
  // Returns the number of rows that are available but not yet read, if that is known.
  [[nodiscard]] virtual uint64_t lag() const { return 0; }
  // Returns the partitions that may be holding back the watermark. An unpartitioned source returns
  // none.
  [[nodiscard]] virtual std::vector<Partition> partitions() const { return {}; }
  // Returns the number of unparsable lines that were skipped because of on_error = 'skip'.
  [[nodiscard]] virtual uint64_t skipped() const { return 0; }
  // Returns the lines that the last read() skipped.
  [[nodiscard]] virtual std::vector<SkippedLine> take_skipped() { return {}; }
  // Returns the columns that queries use but that were missing from every input line so far.
  [[nodiscard]] virtual std::vector<std::string> missing_columns() const { return {}; }

  // Returns the CPU time and latency metrics of a generator source, or null for any other source.
  [[nodiscard]] virtual const Making* making() const { return nullptr; }

  // Returns the position of the next read(), for resume() in another process. Fails if the source
  // cannot be replayed.
  [[nodiscard]] virtual Result<std::string> position() const = 0;
  // Restores a position. Call it before the first read(). If the checkpoint was taken with several
  // reader threads, this is called with the position of each, and the source uses only the
  // partitions that it now reads.
  [[nodiscard]] virtual Status resume(std::string_view position) = 0;
  // Called when the checkpoint with this position is complete, so that earlier rows will not be
  // read again.
  [[nodiscard]] virtual Status release(std::string_view) { return Status::success(); }
};

// Opens the source that the option `connector` names: standard input, a file or a generator.
[[nodiscard]] Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                          const kernel::Table& table);

}  // namespace quorate::stream
