// SPDX-License-Identifier: Apache-2.0
// Journal: the old records of a Table's entries in the order of their changes, so that the changes
// can be undone, the newest first.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "state/namespaces.h"

namespace quorate::state {

class Journal {
 public:
  struct Old {
    std::string_view key;
    std::optional<std::string_view> record;  // none: the key was absent
  };

  void add(std::string_view key, std::optional<std::string_view> record) {
    const size_t bytes = key.size() + record.value_or("").size();
    // No block grows, because moving hundreds of megabytes would stop the loop.
    if (blocks_.empty() || blocks_.back().capacity() - blocks_.back().size() < bytes) {
      blocks_.emplace_back().reserve(bytes < kBlockBytes ? kBlockBytes : bytes);
    }
    blocks_.back().append(key).append(record.value_or(""));
    sizes_.push_back({static_cast<uint32_t>(key.size()),
                      record.has_value() ? static_cast<uint32_t>(record->size()) : kAbsent});
    bytes_ += bytes + sizeof(Sizes);
  }
  // The views are valid until the next change of the journal. REQUIRES: size() > 0.
  [[nodiscard]] Old last() const {
    const Sizes sizes = sizes_.back();
    const std::string_view block = blocks_.back();
    const std::string_view both = block.substr(block.size() - sizes.bytes());
    return {both.substr(0, sizes.key),
            sizes.record == kAbsent ? std::nullopt : std::optional(both.substr(sizes.key))};
  }
  void remove_last() {
    blocks_.back().resize(blocks_.back().size() - sizes_.back().bytes());
    bytes_ -= sizes_.back().bytes() + sizeof(Sizes);
    sizes_.pop_back();
    while (blocks_.size() > 1 && blocks_.back().empty()) {
      blocks_.pop_back();
    }
  }
  // Keeps one small block for the next changes.
  void clear() {
    blocks_.resize(!blocks_.empty() && blocks_.front().capacity() < 2 * kBlockBytes ? 1 : 0);
    for (std::string& block : blocks_) {
      block.clear();
    }
    sizes_.clear();
    bytes_ = 0;
  }

  [[nodiscard]] size_t size() const { return sizes_.size(); }
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

 private:
  static constexpr size_t kBlockBytes = 64 * 1024;
  static constexpr uint32_t kAbsent = UINT32_MAX;
  struct Sizes {
    uint32_t key;
    uint32_t record;
    [[nodiscard]] size_t bytes() const { return size_t{key} + (record == kAbsent ? 0 : record); }
  };

  std::vector<std::string> blocks_;
  std::deque<Sizes> sizes_;
  uint64_t bytes_ = 0;
};

}  // namespace quorate::state
