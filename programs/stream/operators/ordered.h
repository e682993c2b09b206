// SPDX-License-Identifier: Apache-2.0
// Operators that buffer rows and process them in order (see mini_batch.h). They never retract a
// row.
#pragma once

#include <string>

#include "programs/stream/operators/mini_batch.h"

namespace quorate::stream {

// EventTimeOperator: buffers each row until the watermark passes the row's time. A row that arrives
// behind the watermark is counted as late.
class EventTimeOperator : public MiniBatchOperator {
 public:
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;

 protected:
  explicit EventTimeOperator(const kernel::PlanNode& node) : MiniBatchOperator(node, 1) {}

  // Adds the rows of these records to the list. A record is a row with its time as a prefix.
  static void append_row_views(std::string_view records, Rows& rows);
  // Returns the records that the watermark has passed, sorted by time. The rest stay buffered.
  [[nodiscard]] std::string take_ready(uint64_t hash, std::string_view records);
  [[nodiscard]] Status export_store(const KeyedRecordStore& store,
                                    const ExportRowsCallback& visit) const;
};

// OverOperator implements window functions and ORDER BY in event time. It runs the query over the
// rows that the watermark has passed, with earlier rows of the same key as context.
class OverOperator final : public EventTimeOperator {
 public:
  explicit OverOperator(const kernel::PlanNode& node) : EventTimeOperator(node) {}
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
