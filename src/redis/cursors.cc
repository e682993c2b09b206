// SPDX-License-Identifier: Apache-2.0
#include "redis/cursors.h"

namespace quorate::redis {
namespace {

constexpr size_t kCursorOverheadBytes = 256;

// Connections with only a few open cursors have the same rank, so age decides between them.
std::pair<int64_t, uint64_t> eviction_key_of(const std::set<uint64_t>& open) {
  constexpr int64_t kCursorsPerRank = 16;
  return {-(std::ssize(open) / kCursorsPerRank), *open.begin()};
}

}  // namespace

uint64_t ScanCursors::remember(uint64_t connection, std::string position) {
  while (open_bytes_ > open_bytes_max_) {
    const uint64_t victim = eviction_order_.begin()->second;
    set_open(victim, false);
    entries_.erase(victim);
  }
  entries_.emplace(next_, Entry{connection, std::move(position)});
  set_open(next_, true);
  return next_++;
}

std::optional<std::string> ScanCursors::find(uint64_t cursor) {
  const auto found = entries_.find(cursor);
  if (found == entries_.end()) {
    return std::nullopt;
  }
  if (found->second.is_open) {
    set_open(cursor, false);
    used_.push_back(cursor);
  }
  if (used_.size() > limits::kRespUsedCursorsMax) {
    entries_.erase(used_.front());
    used_.pop_front();
  }
  return found->second.position;
}

void ScanCursors::set_open(uint64_t cursor, bool is_open) {
  Entry& entry = entries_.at(cursor);
  entry.is_open = is_open;
  std::set<uint64_t>& open = open_by_connection_[entry.connection];
  if (!open.empty()) {
    eviction_order_.erase(eviction_key_of(open));
  }
  if (is_open) {
    open.insert(cursor);
    open_bytes_ += entry.position.size() + kCursorOverheadBytes;
  } else {
    open.erase(cursor);
    open_bytes_ -= entry.position.size() + kCursorOverheadBytes;
  }
  if (open.empty()) {
    open_by_connection_.erase(entry.connection);
  } else {
    eviction_order_.insert(eviction_key_of(open));
  }
}

}  // namespace quorate::redis
