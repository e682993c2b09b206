// SPDX-License-Identifier: Apache-2.0
// The snapshot format of the queue state machine.
//
// It is the format of a table snapshot (table.h), with one addition: if a message's body is stored
// outside the table (in the SpillStore), the body follows the message's record.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "state/machine.h"
#include "state/spill.h"
#include "state/table.h"

namespace quorate::service::queue {

// Freezes the table and the spill. Both must outlive the result.
[[nodiscard]] std::unique_ptr<SnapshotSource> snapshot_of(Table& table, SpillStore& spill);

// Splits a snapshot, which arrives in pieces of any size, into entries. It does not validate them.
class SnapshotParser {
 public:
  struct Entry {
    std::string_view table_entry = {};  // the input for Table::restore_piece()
    SpillHandle body_handle = {};
    std::string_view body_bytes = {};
  };
  using OnEntry = std::function<Status(const Entry&)>;

  // Calls `on_entry` for each entry that ends in `piece`, and stops at its first error. After an
  // error, the caller must call clear().
  [[nodiscard]] Status parse(std::string_view piece, const OnEntry& on_entry);
  void clear() { buffer_.clear(); }

  [[nodiscard]] bool is_between_entries() const { return buffer_.empty(); }

 private:
  std::string buffer_;  // the beginning of an entry that continues in the next piece
};

// Returns the spilled body to which a table entry refers, if any.
[[nodiscard]] SpillHandle spilled_body_of(std::string_view key, std::string_view record);

}  // namespace quorate::service::queue
