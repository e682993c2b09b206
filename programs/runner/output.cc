// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/output.h"

#include <algorithm>

#include "base/format.h"

namespace quorate::runner {
namespace {

constexpr size_t kHeadBytes = 16 * 1024;
constexpr size_t kTailBytes = 48 * 1024;

}  // namespace

void TruncatedOutput::add(std::string_view bytes) {
  total_bytes_ += bytes.size();
  const size_t head_space = std::min(kHeadBytes - head_.size(), bytes.size());
  head_.append(bytes.substr(0, head_space));
  bytes.remove_prefix(head_space);
  bytes.remove_prefix(bytes.size() - std::min(bytes.size(), kTailBytes));
  tail_.append(bytes);
  if (tail_.size() > 2 * kTailBytes) {
    tail_.erase(0, tail_.size() - kTailBytes);
  }
}

std::string TruncatedOutput::text() const {
  const size_t tail = std::min(tail_.size(), kTailBytes);
  const uint64_t omitted_bytes = total_bytes_ - head_.size() - tail;
  std::string text = head_;
  if (omitted_bytes > 0) {
    text += str_format("\n[... {} bytes left out ...]\n", omitted_bytes);
  }
  return text.append(tail_, tail_.size() - tail);
}

}  // namespace quorate::runner
