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

// Share: the rows of a source that one of several readers reads.
struct Share {
  size_t index = 0;
  size_t count = 1;
  [[nodiscard]] bool has(uint64_t part) const { return part % count == index; }
};

// Partition: a part of a source whose event time goes on by itself.
struct Partition {
  std::string name;
  kernel::Time time = kernel::kBeginOfTime;  // the latest watermark that was read
  uint64_t lag = 0;                          // rows that are there and were not read
};

// Making: what it cost to make rows, for measurements.
struct Making {
  std::chrono::nanoseconds processor_time = {};
  // From the moment at which a row was due until all operators had it, in nanoseconds. Empty: rows
  // are made as fast as they are read.
  Histogram latencies = {};
};

class Source {
 public:
  virtual ~Source() = default;

  // Before resume(): read only this share. False: the source cannot be divided.
  [[nodiscard]] virtual bool divide(const Share&) { return false; }

  // Waits for rows and hands them to `visit`, in a few batches: the columns of the table, then
  // the watermark of each row. False: the end. A source that may wait for long returns without rows
  // now and then, so that checkpoints go on.
  [[nodiscard]] virtual Result<bool> read(const kernel::Visit& visit) = 0;
  // True if read() would not wait.
  [[nodiscard]] virtual bool is_ready() const { return true; }
  // The source may wait for rows without end.
  [[nodiscard]] virtual bool may_block() const { return false; }
  // The watermarks of rows count up to here: another part of the source is not further yet. If no
  // rows come, time goes on to here. kEndOfTime: there are no parts.
  [[nodiscard]] virtual kernel::Time limit() const { return kernel::kEndOfTime; }
  // True if the whole source has been silent for a while; then it delays no other one.
  [[nodiscard]] virtual bool is_idle() const { return false; }
  // Counts rows that are there and were not read, as far as that is known.
  [[nodiscard]] virtual uint64_t lag() const { return 0; }
  // Those that may delay the windows now. None: the source is not divided.
  [[nodiscard]] virtual std::vector<Partition> partitions() const { return {}; }
  // Rows that could not be read and were skipped because of the option on_error = 'skip'.
  [[nodiscard]] virtual uint64_t skipped() const { return 0; }
  // Those of them that the last read() has skipped.
  [[nodiscard]] virtual std::vector<SkippedLine> take_skipped() { return {}; }
  // Columns that queries use and that were in none of the lines that this process has read.
  [[nodiscard]] virtual std::vector<std::string> missing_columns() const { return {}; }

  // None: the source reads rows that others have made.
  [[nodiscard]] virtual const Making* making() const { return nullptr; }

  // Returns where the next read() begins, for resume() in another process. Fails if these rows
  // cannot be read again.
  [[nodiscard]] virtual Result<std::string> position() const = 0;
  // Before the first read(). Readers that share a source get the positions of all that did so
  // before them, one after the other.
  [[nodiscard]] virtual Status resume(std::string_view position) = 0;
  // The checkpoint with this position is complete: earlier rows will not be read again.
  [[nodiscard]] virtual Status release(std::string_view) { return Status::success(); }
};

// Opens the source that the option `connector` names.
[[nodiscard]] Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                          const kernel::Table& table);

}  // namespace quorate::stream
