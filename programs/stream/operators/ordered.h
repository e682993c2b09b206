// SPDX-License-Identifier: Apache-2.0
// Operators that buffer rows and process them in order (see mini_batch.h). They never retract a
// row.
#pragma once

#include <string>

#include "programs/stream/operators/mini_batch.h"

namespace quorate::stream {

// EventTimeOperator: buffers each row until the watermark passes the row's time. A row that arrives
// behind the watermark is counted as late.
//
// pending_ holds the rows by periods of event time. A period is deleted when the watermark has
// passed all of it, and is never rewritten, so a checkpoint needs only the new rows.
class EventTimeOperator : public MiniBatchOperator {
 public:
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;

 protected:
  EventTimeOperator(const kernel::PlanNode& node, size_t store_count)
      : MiniBatchOperator(node, store_count) {}

  // A record is a row with its time as a prefix.
  [[nodiscard]] static Time time_of(std::string_view record) {
    return static_cast<Time>(Reader(record).u64());
  }
  // Adds the rows of these records to the list.
  static void append_row_views(std::string_view records, Rows& rows);
  // Returns the records that the watermark has passed since the last call, sorted by time.
  [[nodiscard]] std::string take_ready();

 private:
  void buffer_at(Time time, std::string_view row);

  Time taken_until_ = kernel::kBeginOfTime;  // earlier rows in pending_ have been processed
};

// OverOperator implements window functions and ORDER BY in event time. It runs the query over the
// rows that the watermark has passed, with earlier rows of the same key as context.
class OverOperator final : public EventTimeOperator {
 public:
  explicit OverOperator(const kernel::PlanNode& node) : EventTimeOperator(node, 1) {}
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;

 private:
  [[nodiscard]] Status process_round() override;
  // Returns the rows that must be kept because the window functions of future rows, such as lag(),
  // may read them.
  [[nodiscard]] std::string rows_to_retain(std::string_view records) const;
};

// LimitOperator implements LIMIT and OFFSET.
class LimitOperator final : public MiniBatchOperator {
 public:
  explicit LimitOperator(const kernel::PlanNode& node) : MiniBatchOperator(node, 0) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] bool is_done() const override { return rows_seen_ >= node_.offset + node_.limit; }
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;

 private:
  [[nodiscard]] Status process_round() override;
  // Signals the end of input to downstream operators once the limit is reached. Reader threads have
  // their own copies of this operator (reader_pool.h), which only buffer rows and must never signal
  // the end. With LIMIT 0, is_done() is true even in those copies, so rows_seen_ > 0 is checked
  // too.
  [[nodiscard]] Time output_watermark() const override {
    return is_done() && rows_seen_ > 0 ? kernel::kEndOfTime : output_watermark_;
  }

  uint64_t rows_seen_ = 0;  // rows that were emitted or skipped by OFFSET
};

}  // namespace quorate::stream
