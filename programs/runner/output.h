// SPDX-License-Identifier: Apache-2.0
// TruncatedOutput: keeps the beginning and the end of a test's output. A test may write gigabytes,
// but the first and last lines explain most failures.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace quorate::runner {

class TruncatedOutput {
 public:
  void add(std::string_view bytes);
  [[nodiscard]] std::string text() const;
  [[nodiscard]] bool empty() const { return head_.empty(); }
  void clear() { *this = TruncatedOutput(); }

 private:
  std::string head_;
  std::string tail_;  // may grow to twice its limit, to amortize trimming
  uint64_t total_bytes_ = 0;
};

}  // namespace quorate::runner
