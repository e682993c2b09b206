// SPDX-License-Identifier: Apache-2.0
#include "redis/cursors.h"

namespace quorate::redis {
namespace {

constexpr size_t kCursorOverheadBytes = 256;

// Connections with only a few open cursors have the same rank, so age decides between them.
std::pair<int64_t, uint64_t> eviction_key_of(const std::set<uint64_t>& open_cursors) {
  constexpr int64_t kCursorsPerRank = 16;
  return {-(std::ssize(open_cursors) / kCursorsPerRank), *open_cursors.begin()};
}

}  // namespace

uint64_t ScanCursors::create_cursor(uint64_t connection, std::string position) {
  while (open_bytes_ > open_bytes_max_) {
    const uint64_t victim = eviction_order_.begin()->second;
    set_open(victim, false);
    entries_.erase(victim);
  }
  entries_.emplace(next_cursor_, Entry{connection, std::move(position)});
  set_open(next_cursor_, true);
  return next_cursor_++;
}

std::optional<std::string> ScanCursors::use_cursor(uint64_t cursor) {
  const auto found = entries_.find(cursor);
  if (found == entries_.end()) {
    return std::nullopt;
  }
  if (found->second.is_open) {
    set_open(cursor, false);
    used_cursors_.push_back(cursor);
  }
  if (used_cursors_.size() > limits::kRespUsedCursorsMax) {
    entries_.erase(used_cursors_.front());
    used_cursors_.pop_front();
  }
  return found->second.position;
}

void ScanCursors::set_open(uint64_t cursor, bool is_open) {
  Entry& entry = entries_.at(cursor);
  entry.is_open = is_open;
  std::set<uint64_t>& open_cursors = open_by_connection_[entry.connection];
  if (!open_cursors.empty()) {
    eviction_order_.erase(eviction_key_of(open_cursors));
  }
  if (is_open) {
    open_cursors.insert(cursor);
    open_bytes_ += entry.position.size() + kCursorOverheadBytes;
  } else {
    open_cursors.erase(cursor);
    open_bytes_ -= entry.position.size() + kCursorOverheadBytes;
  }
  if (open_cursors.empty()) {
    open_by_connection_.erase(entry.connection);
  } else {
    eviction_order_.insert(eviction_key_of(open_cursors));
  }
}

}  // namespace quorate::redis
