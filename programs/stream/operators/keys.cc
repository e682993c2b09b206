// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/keys.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// Reports are part of entries in the log of the cluster.
constexpr size_t kTextBytesMax = 200;

}  // namespace

std::string shortened(std::string text) {
  if (text.size() > kTextBytesMax) {
    size_t end = kTextBytesMax;
    while ((static_cast<unsigned char>(text[end]) & 0xC0) == 0x80) {
      --end;
    }
    text.resize(end);
  }
  return text;
}

void Keys::add(const std::string& key, uint64_t rows) {
  all_ += rows;
  if (const auto known = rows_.find(key); known != rows_.end()) {
    known->second += rows;
  } else if (rows_.size() < kKeysMax) {
    rows_.emplace(key, rows);
  }
}

void Keys::add(const Keys& other) {
  uint64_t counted = 0;
  for (const auto& [key, rows] : other.rows_) {
    add(key, rows);
    counted += rows;
  }
  all_ += other.all_ - counted;
}

Keys::Hot Keys::hottest() const {
  if (all_ < kRowsLeast) {
    return {};
  }
  const auto hottest = std::max_element(
      rows_.begin(), rows_.end(),
      [](const auto& left, const auto& right) { return left.second < right.second; });
  return {hottest->first, hottest->second * 100 / all_};
}

}  // namespace quorate::stream
