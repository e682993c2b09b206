// SPDX-License-Identifier: Apache-2.0
#include "redis/row_buffer.h"

#include <algorithm>
#include <bit>

namespace quorate::redis {

void RowBuffer::add(std::string_view prefix, NameParts parts, std::string_view value) {
  constexpr size_t kBlockBytesMin = 1'000;
  constexpr size_t kBlockBytesMax = 64 * 1024;
  size_t name_bytes = prefix.size();
  for (const std::string_view part : parts) {
    name_bytes += part.size();
  }
  const size_t row_bytes = name_bytes + value.size();
  if (blocks_.empty() || blocks_.front().capacity() - blocks_.front().size() < row_bytes) {
    blocks_.emplace_front().reserve(
        std::max(row_bytes, std::clamp(bytes_, kBlockBytesMin, kBlockBytesMax)));
  }
  std::string& block = blocks_.front();
  Row row{0, block.data() + block.size(), static_cast<uint32_t>(name_bytes),
          static_cast<uint32_t>(value.size())};
  block.append(prefix);
  for (const std::string_view part : parts) {
    block.append(part);
  }
  block.append(value);
  row.name().copy(reinterpret_cast<char*>(&row.abbreviated_key), sizeof(row.abbreviated_key),
                  prefix.size());
  // big-endian numbers compare as their bytes do.
  row.abbreviated_key = std::byteswap(row.abbreviated_key);
  is_sorted_ = is_sorted_ && (rows_.empty() || rows_.back() < row);
  rows_.push_back(row);
  bytes_ += row_bytes;
}

void RowBuffer::sort(Call& call) {
  if (is_sorted_) {
    return;
  }
  constexpr size_t kComparisonsPerStep = 8;
  constexpr size_t kComparisonsPerYield = 512;
  call.maybe_yield((size() + bytes_ / 256) * std::bit_width(size()) / kComparisonsPerStep);
  size_t comparisons = 0;
  std::sort(rows_.begin(), rows_.end(), [&](const Row& a, const Row& b) {
    comparisons += 1 + a.name_bytes / 256;
    if (comparisons >= kComparisonsPerYield) {
      call.maybe_yield_prepaid(comparisons / kComparisonsPerStep);
      comparisons = 0;
    }
    return a < b;
  });
  is_sorted_ = true;
}

}  // namespace quorate::redis
