// SPDX-License-Identifier: Apache-2.0
#include "resp/cursors.h"

namespace quorate::resp {

uint64_t ScanCursors::remember(std::string position) {
  if (entries_.size() == size_max_) {
    by_cursor_.erase(entries_.back().cursor);
    entries_.pop_back();
  }
  entries_.push_front({next_, std::move(position)});
  by_cursor_.emplace(next_, entries_.begin());
  return next_++;
}

std::optional<std::string> ScanCursors::find(uint64_t cursor) {
  const auto found = by_cursor_.find(cursor);
  if (found == by_cursor_.end()) {
    return std::nullopt;
  }
  entries_.splice(entries_.begin(), entries_, found->second);
  return found->second->position;
}

}  // namespace quorate::resp
