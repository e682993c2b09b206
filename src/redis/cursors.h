// SPDX-License-Identifier: Apache-2.0
// ScanCursors: maps the cursors of SCAN to positions.
//
// A Redis cursor is a 64-bit number, but our scans need the last returned key in order to continue.
// So each node stores the positions of its cursors, and each leader those of its scripts. SCAN
// rejects an unknown cursor, because continuing at a guessed position could skip keys.
//
// A cursor is "open" until a SCAN continues from it. So a scan has one open cursor, however many
// pages it reads. Used cursors are only kept for retries, and never displace an open one. If
// abandoned scans fill the memory, the connection with the most open cursors loses its oldest.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "base/limits.h"

namespace quorate::redis {

class ScanCursors {
 public:
  explicit ScanCursors(size_t open_bytes_max = limits::kRespCursorBytesMax)
      : open_bytes_max_(open_bytes_max) {}

  // Sets the number of the next cursor. A node uses a different number after each restart, so that
  // a client's old cursor is not mistaken for a new one.
  void set_next_cursor(uint64_t cursor) { next_cursor_ = cursor; }
  // Stores a scan position, and returns a new cursor for it. The cursor is never 0, which ends a
  // SCAN.
  [[nodiscard]] uint64_t create_cursor(uint64_t connection, std::string position);
  // Returns the position of a cursor, which counts as used from then on.
  [[nodiscard]] std::optional<std::string> use_cursor(uint64_t cursor);

 private:
  struct Entry {
    uint64_t connection;
    std::string position;
    bool is_open = false;
  };

  void set_open(uint64_t cursor, bool is_open);

  const size_t open_bytes_max_;
  size_t open_bytes_ = 0;
  uint64_t next_cursor_ = 1;
  std::map<uint64_t, Entry> entries_;
  std::deque<uint64_t> used_cursors_;  // in the order of their first use
  std::map<uint64_t, std::set<uint64_t>> open_by_connection_;
  // The rank and the oldest open cursor of each connection. The first one is evicted next.
  std::set<std::pair<int64_t, uint64_t>> eviction_order_;
};

}  // namespace quorate::redis
