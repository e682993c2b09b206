// SPDX-License-Identifier: Apache-2.0
// ScanCursors: maps the cursors of SCAN to positions.
//
// A Redis cursor is a 64-bit number, but our scans need the last returned key in order to continue.
// So each node has an LRU cache that maps its cursors to such positions. SCAN rejects an unknown
// cursor, because continuing at a guessed position could skip keys.
#pragma once

#include <cstdint>
#include <list>
#include <optional>
#include <string>
#include <unordered_map>

#include "base/limits.h"

namespace quorate::resp {

class ScanCursors {
 public:
  explicit ScanCursors(size_t size_max = limits::kRespCursorsMax) : size_max_(size_max) {}

  // Sets the number of the next cursor. A node uses a different number after each restart, so that
  // a client's old cursor is not mistaken for a new one.
  void begin_at(uint64_t cursor) { next_ = cursor; }
  // Stores a scan position, and returns a new cursor for it. The cursor is never 0, which ends a
  // SCAN.
  [[nodiscard]] uint64_t remember(std::string position);
  [[nodiscard]] std::optional<std::string> find(uint64_t cursor);

 private:
  struct Entry {
    uint64_t cursor;
    std::string position;
  };

  const size_t size_max_;
  uint64_t next_ = 1;
  std::list<Entry> entries_;  // the most recently used one first
  std::unordered_map<uint64_t, std::list<Entry>::iterator> by_cursor_;
};

}  // namespace quorate::resp
